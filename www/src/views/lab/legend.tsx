// The legend of the diagram, with the measured rate of each kind of traffic.

import { createMemo, createSignal, For, type JSX, onCleanup, Show } from "solid-js";
import { f } from "../../i18n/index.ts";
import type { LabState, Move } from "../../lab/engine.ts";
import { Often } from "../../lab/often.ts";
import type { Player } from "../../lab/player.ts";
import { text } from "./strings.ts";
import { raftOf, replicaGroups } from "./topology.ts";

const MOVES: readonly Move[] = [
  "send",
  "copy",
  "fetch",
  "bridge",
  "deliver",
  "back",
  "heartbeat",
  "vote",
  "grant",
  "register",
  "route",
];
const REFRESH_MS = 500;
/** A rate that is measured over a shorter time depends mostly on chance. */
const MIN_OBSERVED_MS = 1_000;
/** A shorter interval is that of the retries during a fault, and would stay in the legend after the fault. */
const MIN_INTERVAL_SECONDS = 10;

export function Legend(props: { readonly player: Player; readonly state: LabState }): JSX.Element {
  const meter = new Often();
  const [refreshedAt, setRefreshedAt] = createSignal(0);
  /** The stretch of simulated time that has played without a jump. */
  let observed = { from: 0, to: 0 };
  onCleanup(
    props.player.watch((moves, from, to) => {
      meter.add(moves, from, to);
      observed = { from: from === observed.to ? observed.from : from, to };
      if (performance.now() - refreshedAt() >= REFRESH_MS) setRefreshedAt(performance.now());
    }),
  );

  const isRaft = createMemo(() => props.state.nodes.some((node) => raftOf(node) !== undefined));
  const hasReplicas = createMemo(() => (replicaGroups(props.state.nodes)[0]?.length ?? 0) > 1);
  const occurs = (kind: Move): boolean => {
    const { poison = 0, nack = 0 } = props.player.run().settings;
    if (kind === "heartbeat" || kind === "vote" || kind === "grant") return isRaft();
    if (kind === "fetch" || kind === "bridge") return props.state.bridge !== undefined;
    if (kind === "back") return poison + nack > 0;
    return kind !== "copy" || hasReplicas();
  };
  const figure = (kind: Move): string => {
    refreshedAt();
    if (kind === "register" || kind === "route") {
      const seconds = meter.every(kind);
      return seconds === null || seconds < MIN_INTERVAL_SECONDS ? "" : text().legend.every(seconds);
    }
    // Raft's own frames and its entry markers are not messages, so their rate cannot be compared with the others.
    const isRaftTraffic = isRaft() && ["copy", "heartbeat", "vote", "grant"].includes(kind);
    const rate = isRaftTraffic || observed.to - observed.from < MIN_OBSERVED_MS ? 0 : meter.perSecond(kind);
    return rate === 0 ? "" : `${f().rate(rate)}/s`;
  };
  const hasFault = (fault: string): boolean => props.state.broken.some(([, , kind]) => kind === fault);

  return (
    <ul class="diagram-legend" aria-label={text().legend.label}>
      <For each={MOVES.filter(occurs)}>
        {(kind) => (
          <li>
            <i data-move={kind} /> {text().legend[kind]} <b data-often={kind}>{figure(kind)}</b>
          </li>
        )}
      </For>
      <Show when={isRaft()}>
        <li>
          <i data-key="timer" /> {text().legend.timer}
        </li>
        <li>
          <i data-key="committed" />
          <i data-key="uncommitted" /> {text().legend.entries}
        </li>
      </Show>
      <Show when={!isRaft()}>
        <li>
          <i data-key="flushed" />
          <i data-key="unflushed" /> {text().legend.bytes}
        </li>
      </Show>
      <Show when={hasFault("cut")}>
        <li>
          <i data-key="cut" /> {text().legend.cut}
        </li>
      </Show>
      <Show when={hasFault("slow")}>
        <li>
          <i data-key="slow" /> {text().legend.slow}
        </li>
      </Show>
    </ul>
  );
}
