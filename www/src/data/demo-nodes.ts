// The deployment modes of the demo cluster, and its nodes as the page that runs them knows them.

import type { TabBroker, TabBrokers, TabCluster } from "skylark-mq/tab";

/** These names appear in URLs, and are those of the package's presets. */
export const MODES = ["single", "masters", "async", "sync", "raft"] as const;
export type Mode = (typeof MODES)[number];

export const parseMode = (text: string | null | undefined): Mode | undefined => MODES.find((mode) => mode === text);

/** The topic that shows how six queues spread over three masters. */
export const SPREAD_TOPIC = "orders";

/** Returns the route parameters that select a mode in a view with the map. */
export const modeRoute = (mode: Mode): Record<string, string | undefined> => ({
  mode,
  topic: mode === "masters" ? SPREAD_TOPIC : undefined,
  group: undefined,
});

export interface NodeState {
  readonly address: string;
  readonly running: boolean;
  readonly name: string;
  readonly id: number;
  /** "single" is one worker with a broker and its NameServer. Only that broker knows its name and address. */
  readonly role: TabBroker["role"] | "namesrv" | "single";
}

export type NodeAction = "kill" | "stop" | "start";

export function nodeStates(cluster: TabCluster | TabBrokers): readonly NodeState[] {
  if (!("brokers" in cluster)) return [{ address: "", running: cluster.running, name: "", id: 0, role: "single" }];
  return [
    ...cluster.nameServers.map(
      ({ address, running }, id): NodeState => ({ address, running, name: "NameServer", id, role: "namesrv" }),
    ),
    ...cluster.brokers.map(({ address, running, name, id, role }) => ({ address, running, name, id, role })),
  ];
}

export async function actOnNode(cluster: TabCluster | TabBrokers, address: string, action: NodeAction): Promise<void> {
  if (!("brokers" in cluster)) return action === "start" ? cluster.start() : cluster.kill();
  return [...cluster.nameServers, ...cluster.brokers].find((node) => node.address === address)?.[action]();
}
