// The diagram of a simulated cluster. Selecting a node opens its fault popover.

import { createEffect, createMemo, createSignal, type JSX, on, Show } from "solid-js";
import type { LabState } from "../../lab/engine.ts";
import type { Player } from "../../lab/player.ts";
import { Diagram } from "../../ui/diagram/index.tsx";
import { type DiagramModel, namesrvLinks } from "../../ui/diagram/model.ts";
import { nodeNames } from "./describe.ts";
import { FaultPopover } from "./faults.tsx";
import { type Highlight, nodeHighlightOf } from "./highlight.ts";
import { linkEnds, trafficLinks } from "./links.ts";
import { describeSites } from "./sites.ts";
import { text } from "./strings.ts";
import { animate, createMeter } from "./traffic.ts";

export function LabDiagram(props: {
  readonly player: Player;
  readonly state: LabState;
  readonly highlight?: Highlight | null | undefined;
}): JSX.Element {
  const [open, setOpen] = createSignal<{ readonly id: number; readonly anchor: HTMLElement } | null>(null);
  /** The latest state whose nodes are not those of the state before it. */
  const cluster = createMemo(() => props.state, undefined, {
    equals: ({ nodes: a }, { nodes: b }) =>
      a.length === b.length && a.every((node, id) => node.kind === b[id]?.kind && node.name === b[id]?.name),
  });
  createEffect(on(cluster, () => setOpen(null), { defer: true }));
  const names = createMemo(() => nodeNames(cluster()));
  const endsOf = createMemo(() => linkEnds(cluster()));
  const meter = createMeter(props.player);
  const rates = createMemo(() => meter()?.perLink());
  const model = createMemo((): DiagramModel => {
    const { highlight, state } = props;
    const sites = describeSites(state, names(), highlight && "node" in highlight ? highlight.node : undefined);
    return { sites, links: [...sites.flatMap(namesrvLinks), ...trafficLinks(state, rates())] };
  });

  return (
    <>
      <Diagram
        model={model()}
        label={text().diagram}
        testid="lab-map"
        fills
        selected={open()?.id.toString()}
        onSelect={(id, anchor) => setOpen(open()?.id === Number(id) ? null : { id: Number(id), anchor })}
        onPower={({ id, power }) => props.player.act(`${power} ${id}`)}
        traffic={(launch) => animate(props.player, launch, (from, to) => endsOf()(from, to))}
      />
      <Show when={open()} keyed>
        {({ id, anchor }) => (
          <Show when={props.state.nodes[id]}>
            {(node) => (
              <FaultPopover
                state={props.state}
                node={node()}
                names={names()}
                anchor={anchor}
                isNarrow={anchor.closest("[data-narrow]") !== null}
                highlight={nodeHighlightOf(props.highlight, id)}
                onClose={() => setOpen(null)}
                onCommand={(line) => {
                  anchor.focus({ preventScroll: true });
                  setOpen(null);
                  props.player.act(line);
                }}
              />
            )}
          </Show>
        )}
      </Show>
    </>
  );
}
