// A simulated cluster with all its controls, in one viewport. The Lab and the lessons each add a side panel.

import { createMemo, type JSX, Show } from "solid-js";
import type { Player } from "../../lab/player.ts";
import { LoadControls, TimeControls } from "./controls.tsx";
import { Counters } from "./counters.tsx";
import { nodeNames } from "./describe.ts";
import { EventLog } from "./events.tsx";
import type { Highlight } from "./highlight.ts";
import { LabLegend } from "./legend.tsx";
import { Scene } from "./scene.tsx";
import { Timeline } from "./timeline.tsx";

export interface StageProps {
  readonly player: Player;
  /** The left end of the toolbar. */
  readonly header?: JSX.Element;
  /** A panel above the event log. On a narrow screen it precedes the diagram. */
  readonly side?: JSX.Element;
  /** Notes above the event log. On a narrow screen they follow the diagram. */
  readonly notes?: JSX.Element;
  readonly highlight?: Highlight | null | undefined;
}

export function Stage(props: StageProps): JSX.Element {
  const { player } = props;
  const names = createNodeNames(player);
  return (
    <div
      class="lab-stage"
      data-testid="lab"
      data-hash={player.state()?.hash}
      data-side={"side" in props ? "" : undefined}
    >
      <div class="lab-toolbar">
        <div class="lab-header">{props.header}</div>
        <LoadControls player={player} highlight={props.highlight} />
      </div>
      <div class="lab-column">
        <Show when={"side" in props}>
          <div class="lab-card lab-side">{props.side}</div>
        </Show>
        <Show when={"notes" in props}>
          <div class="lab-card lab-notes">{props.notes}</div>
        </Show>
        <EventLog player={player} names={names()} />
      </div>
      <div class="lab-card lab-main">
        <Scene player={player} highlight={props.highlight} />
        <Show when={player.state()}>{(state) => <LabLegend player={player} state={state()} />}</Show>
      </div>
      <div class="lab-card lab-playback">
        <TimeControls player={player} highlight={props.highlight} />
        <Timeline player={player} names={names()} highlight={props.highlight} />
      </div>
      <div class="lab-card lab-totals">
        <Counters state={player.state()} highlight={props.highlight} />
      </div>
    </div>
  );
}

/** Returns the names of a player's nodes. The result changes only when the cluster does. */
export function createNodeNames(player: Player): () => readonly string[] {
  return createMemo(() => nodeNames(player.state() ?? { nodes: [] }), [], { equals: (a, b) => a.join() === b.join() });
}
