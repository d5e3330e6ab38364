// Adds what the page knows about the demo's nodes to what the cluster reports. A killed node must stay on the map, even
// if no NameServer remembers it or none is running.

import type { NodeState } from "../../data/demo-nodes.ts";
import type { BrokerNode, ReplicaSet } from "../../data/monitor/brokers.ts";

const hostOf = (address: string): string | undefined => address.split(":")[0];

/** Returns the node that serves an address. */
export function demoNodeAt(nodes: readonly NodeState[], address: string): NodeState | undefined {
  return nodes.find((node) => node.role === "single" || hostOf(node.address) === hostOf(address));
}

export function withDemoNodes(sets: readonly ReplicaSet[], demo: readonly NodeState[]): readonly ReplicaSet[] {
  const brokers = demo.filter(({ role }) => role !== "namesrv" && role !== "single");
  const names = [...new Set([...brokers, ...sets].map(({ name }) => name))];
  return names.map((name) => {
    const set = sets.find((set) => set.name === name);
    const own = brokers.filter((broker) => broker.name === name).map((broker) => describe(broker, set));
    const nodes = (own.length > 0 ? own : (set?.nodes ?? [])).map(
      (node): BrokerNode => (demoNodeAt(demo, node.address)?.running === false ? { ...node, state: "down" } : node),
    );
    const master = nodes.find(({ state, role }) => state !== "down" && ["master", "leader"].includes(role)) ?? null;
    return { cluster: "", mode: "unknown", term: null, ...set, name, nodes, master };
  });
}

function describe({ name, id, address, role }: NodeState, set: ReplicaSet | undefined): BrokerNode {
  const reported = set?.nodes.find((node) => hostOf(node.address) === hostOf(address));
  const nodeId = role === "leader" || role === "follower" ? `n${id}` : null;
  const unknown = { id, error: "", downSince: null, lagBytes: null, diskUsed: null, info: null };
  return { ...unknown, state: "up", ...reported, name, address, nodeId, role: role as BrokerNode["role"] };
}
