// The diagram with its overlays: the Raft group's status, download and replay progress, and errors.

import { createMemo, type JSX, Show } from "solid-js";
import { f } from "../../i18n/index.ts";
import { download } from "../../lab/download.ts";
import type { LabState } from "../../lab/engine.ts";
import type { Player } from "../../lab/player.ts";
import { BridgePanel } from "./bridge.tsx";
import { describeError } from "./describe.ts";
import { Diagram } from "./diagram.tsx";
import type { Highlight } from "./highlight.ts";
import { text } from "./strings.ts";
import { groupStatus, raftOf, replicaGroups } from "./topology.ts";
import "./lab.css";
import "./diagram.css";
import "./node.css";
import "./faults.css";

export function Scene(props: {
  readonly player: Player;
  readonly highlight?: Highlight | null | undefined;
  /** Shown while the simulator loads. */
  readonly placeholder?: JSX.Element;
}): JSX.Element {
  const { player } = props;
  const error = (): string => {
    const [fault, violation] = [player.fault(), player.state()?.violation];
    if (violation !== undefined) return `${text().errors.violation} ${violation}`;
    return fault === null ? "" : describeError(fault);
  };
  return (
    <div class="lab-view">
      <Show
        when={player.state()}
        fallback={
          <Show when={player.fault() === null}>
            {props.placeholder}
            <Loading player={player} />
          </Show>
        }
      >
        {(state) => (
          <>
            <QuorumStatus state={state()} />
            <Show when={state().bridge}>
              {(bridge) => (
                <BridgePanel state={state()} bridge={bridge()} highlight={props.highlight} onCommand={player.act} />
              )}
            </Show>
            <Diagram player={player} state={state()} highlight={props.highlight} />
            <Show when={player.replay()}>
              {(part) => <progress class="lab-replay" value={part()} aria-label={text().loading.replay} />}
            </Show>
          </>
        )}
      </Show>
      <p class="lab-error" role="alert" data-testid="lab-fault">
        {error()}
      </p>
    </div>
  );
}

function Loading(props: { readonly player: Player }): JSX.Element {
  const part = (): number | null => {
    const { bytes, total, isComplete } = download();
    if (isComplete) return props.player.replay();
    return total === null ? null : bytes / total;
  };
  return (
    <div class="lab-loading" data-testid="lab-loading">
      <span id="lab-loading">{download().isComplete ? text().loading.start : text().loading.download}</span>
      <Show when={part()} fallback={<progress aria-labelledby="lab-loading" />}>
        {(value) => <progress value={value()} aria-labelledby="lab-loading" />}
      </Show>
      <span>{download().bytes === 0 || download().isComplete ? "" : f().bytes(download().bytes)}</span>
    </div>
  );
}

/** Shows whether the Raft group can commit. Of several groups, it shows the one in the worst state. */
function QuorumStatus(props: { readonly state: LabState }): JSX.Element {
  const worst = createMemo(() => {
    const groups = replicaGroups(props.state.nodes).filter((group) => group.some((node) => raftOf(node) !== undefined));
    const statuses = groups.map((group) => ({
      ...groupStatus(props.state, group),
      name: groups.length > 1 ? `${group[0]?.name}: ` : "",
    }));
    return statuses.sort(
      (a, b) => a.reachable - b.reachable || Number(a.kind === "serving") - Number(b.kind === "serving"),
    )[0];
  });
  return (
    <Show when={worst()}>
      {(status) => (
        <p
          class="lab-quorum"
          data-testid="lab-quorum"
          data-status={status().kind}
          data-degraded={status().reachable < status().size ? "" : undefined}
        >
          {status().reachable < status().size || status().kind !== "serving" ? status().name : ""}
          {text().quorum[status().kind](status().reachable, status().size)}
        </p>
      )}
    </Show>
  );
}
