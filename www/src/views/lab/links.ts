// Decides which links a simulated cluster shows: those that carry or await messages, and those with a fault.

import type { LabNode, LabState, Site } from "../../lab/engine.ts";
import type { Link } from "../../ui/diagram/model.ts";
import { linkKind, replicaGroups, roleOf } from "./topology.ts";

/** More clients of one kind than this share the links of their zone. */
const MAX_LINKED_CLIENTS = 12;
/** Orders the two ends of a link in the direction of its requests or messages. */
const DIRECTION = { producer: 0, broker: 2, bridge: 3, consumer: 3, namesrv: 4 } as const;

export const zoneId = (kind: LabNode["kind"], site: Site = "center"): string => `${site}:${kind}s`;

const isServing = (node: LabNode): boolean => node.runs && ["master", "leader"].includes(roleOf(node) ?? "");

/** Returns a function that maps two nodes to the ends of the link that shows the traffic between them. */
export function linkEnds({ nodes }: LabState): (from: number, to: number) => readonly [from: string, to: string] {
  const crowded = (["producer", "consumer"] as const).filter(
    (kind) => nodes.filter((node) => node.kind === kind).length > MAX_LINKED_CLIENTS,
  );
  const endOf = (id: number, other: number): string => {
    const [node, peer] = [nodes[id], nodes[other]];
    if (node === undefined) return "";
    const isLookup = node.site === peer?.site && [node.kind, peer?.kind].includes("namesrv");
    return isLookup || crowded.some((kind) => kind === node.kind) ? zoneId(node.kind, node.site) : `${id}`;
  };
  return (from, to) => [endOf(from, to), endOf(to, from)];
}

/** `rates` is the result of `Often.perLink`, if the rates are known. */
export function trafficLinks(state: LabState, rates: ReadonlyMap<string, number> | undefined): readonly Link[] {
  const endsOf = linkEnds(state);
  const links = new Map<string, Link>();
  const add = (one: LabNode | undefined, other: LabNode | undefined, fault?: Link["fault"]): void => {
    if (one === undefined || other === undefined || linkKind(one, other) === null) return;
    const rank = (node: LabNode): number =>
      (node.site === "edge" ? -10 : 0) + DIRECTION[node.kind] - Number(node.kind === "broker" && isServing(node));
    const [source, target] = rank(one) <= rank(other) ? [one, other] : [other, one];
    const kind = kindOf(source, target);
    const rate = fault && fault !== "slow" ? 0 : rates && (rates.get(`${source.node} ${target.node} ${kind}`) ?? 0);
    // Clients also connect to replicas, but only for heartbeats.
    const isStandby = kind !== "copy" && [source, target].some((node) => node.kind === "broker" && !isServing(node));
    if (!fault && (target.kind === "namesrv" || (isStandby && !rate) || !source.runs || !target.runs)) return;
    const [from, to] = fault ? [`${source.node}`, `${target.node}`] : endsOf(source.node, target.node);
    const others = fault ? 0 : (links.get(`${from} ${to}`)?.rate ?? 0);
    links.set(`${from} ${to}`, { from, to, kind, rate: rate === undefined ? null : rate + others, fault });
  };
  for (const group of replicaGroups(state.nodes)) {
    // Followers talk to each other only during an election.
    const hasLeader = group.some(isServing);
    for (const [index, a] of group.entries()) {
      for (const b of group.slice(index + 1).filter((b) => !hasLeader || isServing(a) || isServing(b))) {
        const isConnected = a.runs && b.runs && state.links.some(([low, high]) => low === a.node && high === b.node);
        add(a, b, isConnected ? undefined : "closed");
      }
    }
  }
  for (const [a, b] of state.links) {
    if (state.nodes[a]?.kind !== state.nodes[b]?.kind) add(state.nodes[a], state.nodes[b]);
  }
  for (const fault of ["slow", "cut"] as const) {
    for (const [a, b, kind] of state.broken) if (kind === fault) add(state.nodes[a], state.nodes[b], fault);
  }
  return [...links.values()];
}

function kindOf(source: LabNode, target: LabNode): Link["kind"] {
  if (target.kind === "namesrv") return source.kind === "broker" ? "register" : "route";
  if (target.kind !== "broker") return target.kind === "bridge" ? "fetch" : "deliver";
  return source.kind === "broker" ? "copy" : source.kind === "bridge" ? "bridge" : "send";
}
