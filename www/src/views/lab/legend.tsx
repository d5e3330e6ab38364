// The legend of a simulated cluster, with the measured rate of each kind of traffic.

import { createMemo, type JSX } from "solid-js";
import type { LabState } from "../../lab/engine.ts";
import type { Player } from "../../lab/player.ts";
import { Legend, type LegendKey } from "../../ui/diagram/legend.tsx";
import { formatRate } from "../../ui/diagram/strings.ts";
import { text } from "./strings.ts";
import { raftOf, replicaGroups } from "./topology.ts";
import { createMeter } from "./traffic.ts";

const MESSAGES = ["send", "deliver", "copy", "fetch", "bridge", "back"] as const;
/** A shorter interval is that of the retries during a fault, and would stay in the legend after the fault. */
const MIN_INTERVAL_SECONDS = 10;

export function LabLegend(props: { readonly player: Player; readonly state: LabState }): JSX.Element {
  const meter = createMeter(props.player);
  const isRaft = createMemo(() => props.state.nodes.some((node) => raftOf(node) !== undefined));
  const keys = (): readonly LegendKey[] => {
    const { nodes, bridge, broken } = props.state;
    const { poison = 0, nack = 0 } = props.player.run().settings;
    const when = (isShown: boolean, ...keys: LegendKey[]): LegendKey[] => (isShown ? keys : []);
    return [
      ...when((replicaGroups(nodes)[0]?.length ?? 0) > 1, "copy"),
      ...when(bridge !== undefined, "fetch", "bridge"),
      ...when(poison + nack > 0, "back"),
      ...when(isRaft(), "heartbeat", "vote", "grant", "timer", "entries"),
      ...when(!isRaft(), "bytes"),
      ...(["cut", "slow"] as const).filter((fault) => broken.some(([, , kind]) => kind === fault)),
    ];
  };
  const figure = (key: LegendKey): string => {
    if (key === "register" || key === "route") {
      const seconds = meter()?.every(key) ?? 0;
      return seconds < MIN_INTERVAL_SECONDS ? "" : text().every(seconds);
    }
    // Raft's entry markers are not messages, so the rate of its replication cannot be compared with the others.
    const kind = MESSAGES.find((kind) => kind === key && !(kind === "copy" && isRaft()));
    return formatRate((kind && meter()?.perSecond(kind)) || null);
  };
  return <Legend keys={keys()} figure={figure} />;
}
