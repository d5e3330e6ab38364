// Facts about a simulated cluster that follow from its state: replica groups, links, quorums and log contents.

import type { LabNode, LabState, RaftState } from "../../lab/engine.ts";
import type { LogCell } from "../../ui/diagram/model.ts";

export type Role = RaftState["role"] | "master" | "slave";

/** Returns the brokers that share a name: a master with its slave, or a Raft group. */
export function replicaGroups(nodes: readonly LabNode[]): readonly (readonly LabNode[])[] {
  const names = new Set(nodes.flatMap(({ name }) => name ?? []));
  return [...names].map((name) => nodes.filter((node) => node.name === name));
}

export function replicasOf({ nodes }: LabState, { name }: LabNode): readonly LabNode[] {
  return name === undefined ? [] : nodes.filter((node) => node.name === name);
}

/** Returns a node's Raft state, which for a stopped node is the state at the moment that it stopped. */
export function raftOf(node: LabNode): RaftState | undefined {
  return (node.final ?? node).raft;
}

/** Returns the role of a broker. A stopped Raft node has none. */
export function roleOf(node: LabNode): Role | null {
  if (raftOf(node) !== undefined) return node.raft?.role ?? null;
  const { role } = node.final ?? node;
  if (role === undefined) return null;
  return role === "SLAVE" ? "slave" : "master";
}

export function hasLinkFault({ broken }: LabState, fault: "cut" | "slow", one: number, other?: number): boolean {
  const joins = (a: number, b: number): boolean => a === one && (other === undefined || b === other);
  return broken.some(([a, b, kind]) => kind === fault && (joins(a, b) || joins(b, a)));
}

/** Returns the nodes whose links are all cut. */
export function isolatedNodes({ nodes, broken }: LabState): ReadonlySet<number> {
  const cuts = nodes.map(() => 0);
  for (const [a, b, fault] of broken) {
    if (fault === "cut") for (const id of [a, b]) cuts[id] = (cuts[id] ?? 0) + 1;
  }
  return new Set(cuts.flatMap((count, id) => (count >= nodes.length - 1 ? id : [])));
}

export type LinkKind = "replication" | "client" | "namesrv";

/** Returns the kind of link between two nodes, or null if such nodes never connect. */
export function linkKind(a: LabNode, b: LabNode): LinkKind | null {
  const hasBridge = a.kind === "bridge" || b.kind === "bridge";
  if (a.site !== b.site && !hasBridge) return null;
  if (a.site !== b.site && (a.kind === "broker" || b.kind === "broker")) return "replication";
  if (a.kind === b.kind) return a.kind === "broker" && a.name === b.name ? "replication" : null;
  if (a.kind === "namesrv" || b.kind === "namesrv") return "namesrv";
  return a.kind === "broker" || b.kind === "broker" ? "client" : null;
}

export type GroupStatus =
  | { readonly kind: "serving"; readonly leader: LabNode; readonly reachable: number; readonly size: number }
  | { readonly kind: "electing" | "noQuorum"; readonly reachable: number; readonly size: number };

/** Returns whether a Raft group has a leader that reaches a quorum, could elect one, or has no quorum. */
export function groupStatus(state: LabState, group: readonly LabNode[]): GroupStatus {
  const active = group.filter((node) => node.runs && !node.paused && node.raft?.role !== "halted");
  const reach = ({ node }: LabNode): number =>
    active.filter((peer) => peer.node === node || !hasLinkFault(state, "cut", node, peer.node)).length;
  const size = group.length;
  const term = Math.max(...active.map((node) => node.raft?.term ?? 0));
  const leader = active.find(
    (node) => node.raft?.role === "leader" && node.raft.term === term && reach(node) > size / 2,
  );
  if (leader !== undefined) return { kind: "serving", leader, reachable: reach(leader), size };
  const reachable = Math.max(0, ...active.map(reach));
  return { kind: reachable > size / 2 ? "electing" : "noQuorum", reachable, size };
}

/** Returns `count` consecutive log entries of a Raft node, ending at index `end`. */
export function logCells(raft: RaftState, end: number, count: number): readonly LogCell[] {
  return Array.from({ length: count }, (_, cell) => {
    const index = Math.max(end, count) - count + 1 + cell;
    if (index > raft.last) return { term: 0, state: "missing" };
    const term = raft.terms.findLast(([first]) => first <= index)?.[1] ?? 0;
    return { term, state: index <= raft.commit ? "committed" : "uncommitted" };
  });
}

/** Returns the last index of the most up-to-date log in a group. Raft compares the last term first, then the index. */
export function newestIndex(group: readonly LabNode[]): number {
  const lastTerm = (raft: RaftState): number => raft.terms.at(-1)?.[1] ?? 0;
  const logs = group.flatMap((node) => raftOf(node) ?? []);
  return logs.sort((a, b) => lastTerm(b) - lastTerm(a) || b.last - a.last)[0]?.last ?? 0;
}
