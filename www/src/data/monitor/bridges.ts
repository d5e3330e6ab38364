// Combines the brokers' reports about bridges.

import type { BridgedTopic, ReportedBridge } from "skylark-mq/admin";

/** The prefix of a bridge's consumer group, which has offsets but never a consumer. */
export const BRIDGE_GROUP_PREFIX = "SKYLARK_BRIDGE_";

/** The states that need attention, the most severe first. */
const FAULTS = ["stopped", "conflict", "paused", "offline"] as const;

/** Returns each bridge once. A bridge reports to every master, so a master that it cannot reach has an outdated report. */
export function mergeBridges(reports: readonly ReportedBridge[]): readonly ReportedBridge[] {
  const bridges = new Map<string, ReportedBridge>();
  for (const bridge of reports) {
    const known = bridges.get(bridge.name);
    if (known === undefined || worstTopic(known)?.state === "stopped") bridges.set(bridge.name, bridge);
  }
  return [...bridges.values()].sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
}

/** Returns the names of the consumer groups of bridges or edges. */
export function bridgeGroups(bridges: readonly { readonly name: string }[]): ReadonlySet<string> {
  return new Set(bridges.map(({ name }) => BRIDGE_GROUP_PREFIX + name));
}

/** Returns the topic with the most severe fault, if any topic has one. */
export function worstTopic({ topics }: ReportedBridge): BridgedTopic | undefined {
  return FAULTS.flatMap((fault) => topics.filter(({ state }) => state === fault))[0];
}

/** Returns an error without the remedies that follow its cause. */
export function causeOf(error: string): string {
  return error.replace(/; .*/s, "");
}

export function isUp({ state }: BridgedTopic): boolean {
  return state === "synced" || state === "copying";
}

/** Returns the topic on this cluster, or the parent of a lite topic. */
export function localTopic({ direction, source, destination }: BridgedTopic): string {
  return (direction === "out" ? source : destination).replace(/\/.*/, "");
}

/** Like `localTopic`, for a topic that an edge reports to this cluster. */
export function centerTopic(topic: BridgedTopic): string {
  return localTopic({ ...topic, direction: topic.direction === "out" ? "in" : "out" });
}
