// The cluster's recent events, merged from all servers.

import type { ReportedEvent } from "skylark-mq/admin";

export interface ClusterEvent extends Omit<ReportedEvent, "kind"> {
  /** The page adds "brokerDown", and "master" for a failover of brokers that report no events. */
  readonly kind: ReportedEvent["kind"] | "brokerDown" | "master";
  readonly broker: string;
}

/** Events of edges have this limit separately, so that a large fleet cannot displace a failover. */
const MAX_EVENTS = 200;
/** Servers record the same event at slightly different times. */
const DUPLICATE_MS = 10_000;
const CLUSTER_WIDE = /^(topic|group|offsetReset|bridge|edge)/;

export const isEdgeEvent = ({ kind }: ClusterEvent): boolean => kind.startsWith("edge");

function isDuplicate(a: ClusterEvent, b: ClusterEvent): boolean {
  if (a.kind !== b.kind || a.subject !== b.subject || a.detail !== b.detail) return false;
  if (a.broker !== b.broker && !CLUSTER_WIDE.test(a.kind)) return false;
  // A term has one leader, however late a node learns of it.
  return a.kind === "leader" || Math.abs(a.at - b.at) < DUPLICATE_MS;
}

/** Returns the newest events of both lists, newest first. Returns `known` itself if nothing is new. */
export function mergeEvents(known: readonly ClusterEvent[], added: readonly ClusterEvent[]): readonly ClusterEvent[] {
  const all = [...known];
  for (const event of added) {
    const index = all.findIndex((other) => isDuplicate(event, other));
    // The earliest report is the most accurate. A node that was down learns of a leader only when it returns.
    if (index < 0) all.push(event);
    else if (event.at < (all[index]?.at ?? 0)) all[index] = event;
  }
  if (all.every((event, index) => event === known[index])) return known;
  const counts = { edge: 0, other: 0 };
  return all
    .sort((a, b) => b.at - a.at)
    .filter((event) => ++counts[isEdgeEvent(event) ? "edge" : "other"] <= MAX_EVENTS);
}
