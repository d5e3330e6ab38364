// Decides what needs an operator's attention.

import type { Edge } from "skylark-mq/admin";
import { bridgeGroups, worstTopic } from "./bridges.ts";
import { type BrokerNode, quorum, type Reading, type ReplicaSet } from "./brokers.ts";
import { EDGE_TONES } from "./edges.ts";
import type { GroupSummary } from "./index.ts";
import type { Bridge, BridgedTopic, Loss } from "./reports.ts";

/** Brokers refuse messages when the disk is 90% full. */
export const DISK_WARNING = 0.85;

export type Issue = { readonly severity: "bad" | "warn" } & (
  | { readonly kind: "noBrokers" }
  | { readonly kind: "groupsUnknown"; readonly error: string }
  | { readonly kind: "noMaster"; readonly set: ReplicaSet }
  | { readonly kind: "down" | "unreachable" | "disk" | "logFull"; readonly set: ReplicaSet; readonly node: BrokerNode }
  | { readonly kind: "bridge"; readonly bridge: Bridge; readonly topic: BridgedTopic }
  | { readonly kind: "edges"; readonly health: "offline" | "failing" | "behind"; readonly edges: readonly Edge[] }
  | { readonly kind: "loss"; readonly broker: Reading; readonly loss: Loss }
  | { readonly kind: "lag" | "deadLetters" | "conflict"; readonly group: GroupSummary }
);

/** Returns the issues, the most severe first. */
export function findIssues(
  sets: readonly ReplicaSet[],
  groups: readonly GroupSummary[],
  groupsError: string,
  bridges: readonly Bridge[],
  readings: readonly Reading[] = [],
  edges: readonly Edge[] = [],
): readonly Issue[] {
  const issues: Issue[] = sets.length === 0 ? [{ kind: "noBrokers", severity: "bad" }] : [];
  for (const set of sets) {
    const hasMaster = set.master !== null && (set.mode !== "raft" || quorum(set).tolerated >= 0);
    if (!hasMaster) issues.push({ kind: "noMaster", severity: "bad", set });
    for (const node of set.nodes) {
      if (node.state === "down" && hasMaster) issues.push({ kind: "down", severity: "bad", set, node });
      if (node.state === "unreachable") issues.push({ kind: "unreachable", severity: "warn", set, node });
      if (node.info?.logFull === "true") issues.push({ kind: "logFull", severity: "bad", set, node });
      if ((node.diskUsed ?? 0) >= DISK_WARNING) issues.push({ kind: "disk", severity: "warn", set, node });
    }
  }
  // An unavailable broker also makes the groups' requests fail, and is already listed.
  if (groupsError !== "" && issues.every(({ kind }) => kind === "disk")) {
    issues.push({ kind: "groupsUnknown", severity: "warn", error: groupsError });
  }
  for (const broker of readings) {
    for (const loss of broker.losses ?? []) issues.push({ kind: "loss", severity: "bad", broker, loss });
  }
  for (const bridge of bridges) {
    const topic = worstTopic(bridge);
    if (topic !== undefined) issues.push({ kind: "bridge", severity: "warn", bridge, topic });
  }
  for (const health of ["offline", "failing", "behind"] as const) {
    const affected = edges.filter((edge) => edge.health === health);
    if (affected.length > 0) issues.push({ kind: "edges", severity: EDGE_TONES[health], health, edges: affected });
  }
  // A bridge's own state explains the lag of its group.
  const reported = bridgeGroups([...bridges, ...edges]);
  for (const group of groups) {
    if (group.diagnosis.isLagging && !reported.has(group.group)) issues.push({ kind: "lag", severity: "warn", group });
    if (group.conflict !== null) issues.push({ kind: "conflict", severity: "warn", group });
    if (group.deadLetters > 0) issues.push({ kind: "deadLetters", severity: "warn", group });
  }
  return issues.sort((a, b) => Number(b.severity === "bad") - Number(a.severity === "bad"));
}
