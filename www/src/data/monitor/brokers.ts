// Combines what the NameServer and the brokers report into one list of brokers, including those that are down.

import type { DepartedBroker, Replication, ReportedBridge, ReportedMember } from "skylark-mq/admin";

/** One poll of a registered broker. */
export interface Reading {
  readonly cluster: string;
  readonly name: string;
  readonly id: number;
  readonly address: string;
  /** The broker's runtime statistics, or null if the request failed. */
  readonly info: Readonly<Record<string, string>> | null;
  readonly error: string;
  /** The typed cause of `error`. */
  readonly reason?: string | undefined;
  /** When a broker that had answered this page stopped responding, in Unix ms. */
  readonly silentSince?: number | undefined;
  /** Null for a broker that does not report it, such as Apache's. */
  readonly replication: Replication | null;
  readonly bridges?: readonly ReportedBridge[];
}

/** One broker process. */
export interface BrokerNode {
  readonly name: string;
  /** The address for clients. For a Raft node that never registered, its node ID or peer address. */
  readonly address: string;
  /** The ID in the NameServer's routes, where 0 is the master or leader. */
  readonly id: number | null;
  /** The Raft node ID, such as "n0". */
  readonly nodeId: string | null;
  readonly role: ReportedMember["role"] | "master";
  /**
   * "unreachable" means that the broker is registered and may be up, but this page's requests to it fail with `error`.
   * A broker that answered this page and then stopped is "down", even while it is still registered.
   */
  readonly state: "up" | "down" | "unreachable";
  readonly error: string;
  /** The typed cause of `error`. */
  readonly reason?: string | undefined;
  readonly downSince: number | null;
  /** The number of log bytes by which a replica trails its master or leader. */
  readonly lagBytes: number | null;
  /** The used fraction of the log's disk. */
  readonly diskUsed: number | null;
  readonly info: Readonly<Record<string, string>> | null;
}

/** The brokers that share a name: a master with its slaves, or a Raft group. */
export interface ReplicaSet {
  readonly cluster: string;
  readonly name: string;
  readonly mode: Replication["mode"] | "unknown";
  readonly term: number | null;
  readonly nodes: readonly BrokerNode[];
  /** The master or leader, unless it is down. */
  readonly master: BrokerNode | null;
}

/** Parses a number from runtime statistics, in which -1 means unknown. */
export function infoNumber(info: Readonly<Record<string, string>> | null, key: string): number | null {
  const value = Number.parseFloat(info?.[key] ?? "");
  return Number.isFinite(value) && value >= 0 ? value : null;
}

/** Returns the time at which a broker stopped responding, if it is down but still registered. Otherwise null. */
export function unresponsiveSince({ state, error, downSince }: BrokerNode): number | null {
  return state === "down" && error !== "" ? downSince : null;
}

/** Returns the number of a Raft group's voters, how many are up, and how many more can fail (negative without a quorum). */
export function quorum({ nodes }: ReplicaSet): { voters: number; up: number; tolerated: number } {
  const voters = nodes.filter(({ role }) => role !== "learner");
  const up = voters.filter(({ state }) => state !== "down").length;
  return { voters: voters.length, up, tolerated: up - (Math.floor(voters.length / 2) + 1) };
}

export function replicaSets(readings: readonly Reading[], departed: readonly DepartedBroker[]): readonly ReplicaSet[] {
  const gone = departed.filter(({ address }) => readings.every((reading) => reading.address !== address));
  const clusters = new Map([...gone, ...readings].map(({ name, cluster }) => [name, cluster]));
  return [...clusters]
    .sort(([a], [b]) => a.localeCompare(b, "en", { numeric: true }))
    .map(([name, cluster]) => {
      const isMember = (broker: { readonly name: string }): boolean => broker.name === name;
      return { name, cluster, ...replicaSet(name, readings.filter(isMember), gone.filter(isMember)) };
    });
}

function replicaSet(
  name: string,
  readings: readonly Reading[],
  departed: readonly DepartedBroker[],
): Omit<ReplicaSet, "name" | "cluster"> {
  const master = readings.find(({ id }) => id === 0);
  // The node with the highest term knows best, and among those the leader.
  const rank = (one: Replication): number => 2 * (one.term ?? 0) + Number(one === master?.replication);
  const [report] = readings.flatMap(({ replication }) => replication ?? []).sort((a, b) => rank(b) - rank(a));
  const isRaft = report?.mode === "raft";
  const logEnd = infoNumber(master?.info ?? null, "commitLogMaxOffset");
  const unknown = { name, nodeId: null, error: "", downSince: null, lagBytes: null, diskUsed: null, info: null };

  let nodes: BrokerNode[] = [
    ...readings.map(({ id, address, info, error, reason, silentSince, replication }): BrokerNode => {
      const end = infoNumber(info, "commitLogMaxOffset");
      return {
        ...unknown,
        id,
        address,
        info,
        error,
        ...(reason && { reason }),
        nodeId: replication?.nodeId ?? null,
        role: id === 0 ? "master" : "slave",
        state: info !== null ? "up" : silentSince === undefined ? "unreachable" : "down",
        downSince: silentSince ?? null,
        // The brokers are read at slightly different times, so a replica can appear to be ahead.
        lagBytes: id === 0 || logEnd === null || end === null ? null : Math.max(0, logEnd - end),
        diskUsed: infoNumber(info, "commitLogDiskRatio"),
      };
    }),
    ...departed.map(
      ({ id, address, at }): BrokerNode => ({
        ...unknown,
        id,
        address,
        role: id === 0 ? "master" : "slave",
        state: "down",
        downSince: at,
      }),
    ),
  ];
  if (isRaft) {
    const unmatched = new Set(nodes);
    const take = (matches: (node: BrokerNode) => boolean): BrokerNode | undefined => {
      const node = [...unmatched].findLast(matches);
      if (node) unmatched.delete(node);
      return node;
    };
    const members = report.members.toSorted((a, b) => a.id.localeCompare(b.id, "en", { numeric: true }));
    const matched = members.map(
      ({ id, address }) => take((node) => node.nodeId === id) ?? take((node) => node.address === address),
    );
    // If one node lacks an address and one address lacks a node, they belong together.
    if (matched.filter((node) => !node).length === 1 && unmatched.size === 1) {
      matched[matched.indexOf(undefined)] = take(() => true);
    }
    nodes = members.map((member, index): BrokerNode => {
      const node = matched[index];
      const isUp = node?.state === "up" || (member.up ?? node?.state === "unreachable");
      return {
        ...(node ?? { ...unknown, id: null, address: member.address ?? member.peerAddress ?? member.id }),
        nodeId: member.id,
        role: member.role,
        state: !isUp ? "down" : node?.error ? "unreachable" : "up",
        downSince: isUp ? null : (node?.downSince ?? member.lastContactAt),
        lagBytes: isUp && member.role !== "leader" ? (member.lagBytes ?? node?.lagBytes ?? null) : null,
      };
    });
    // A departed address that matches no node was removed from the group, or belongs to a node listed above.
    nodes.push(...[...unmatched].filter(({ state }) => state === "up"));
  } else {
    nodes.sort((a, b) => (a.id ?? 0) - (b.id ?? 0) || a.address.localeCompare(b.address));
  }
  // Apache's broker does not report its role, and a slave does not know whether its master waits for it.
  const role = master?.info?.brokerRole;
  const replicated = role === "SYNC_MASTER" ? "sync" : role?.endsWith("SYNC_MASTER") ? "async" : "unknown";
  const reported = master?.replication?.mode ?? "none";
  return {
    mode: isRaft ? "raft" : reported !== "none" ? reported : nodes.length > 1 ? replicated : "none",
    term: report?.term ?? null,
    nodes,
    master: nodes.find((node) => node.state !== "down" && node.role === (isRaft ? "leader" : "master")) ?? null,
  };
}
