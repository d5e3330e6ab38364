// Decides which links carry the messages of a running cluster. Brokers report their rates by broker name, so a link
// ends at the process that serves that name now. A broker that is down has no links to clients.

import { type BrokerNode, infoNumber } from "../../data/monitor/brokers.ts";
import type { Link } from "../../ui/diagram/model.ts";
import { type Card, type MapSet, type Model, total } from "./model.ts";

export const brokerId = ({ name, nodeId, address }: BrokerNode): string => `broker:${name}/${nodeId ?? address}`;

export function trafficLinks(model: Model): readonly Link[] {
  const { producers, consumers, groups, edges, bridges } = model.cards;
  // Brokers do not report a rate for each producer, so several producers share the links of their zone.
  const sender = (producers.length === 1 && producers[0]?.id) || "producers";
  return model.sets.flatMap((set) => {
    const links = [...replicaLinks(set), ...[...consumers, ...groups].flatMap((card) => pullLinks(card, set, model))];
    if (set.master === null) return links;
    const master = brokerId(set.master);
    if (!model.topic || set.queueSlots > 0) links.push({ from: sender, to: master, kind: "send", rate: set.rate });
    for (const card of [...edges, ...bridges].filter(({ brokers }) => brokers?.includes(set.name))) {
      const [from, to] = edges.includes(card) ? [card.id, master] : [master, card.id];
      // An edge reports one rate for all brokers.
      const rate = card.rate && card.rate / (card.brokers?.length ?? 1);
      links.push({ from, to, kind: "bridge", rate, fault: card.health === "down" ? "closed" : undefined });
    }
    return links;
  });
}

function replicaLinks({ nodes, master, rate }: MapSet): readonly Link[] {
  const source = master ?? nodes[0];
  return nodes.flatMap((replica): Link[] => {
    if (source === undefined || replica === source) return [];
    const link = { from: brokerId(source), to: brokerId(replica), kind: "copy" } as const;
    return [master === null || replica.state === "down" ? { ...link, rate: 0, fault: "closed" } : { ...link, rate }];
  });
}

/** Consumers read from the master. When it fails, they read from a replica until they get a new route. */
function pullLinks(card: Card, set: MapSet, model: Model): readonly Link[] {
  const running = set.nodes.filter(({ state }) => state !== "down");
  // The rate of a broker name is divided by the deliveries that each of its processes reports.
  const deliveries = ({ info }: BrokerNode): number => infoNumber(info, "getTransferredTps") ?? 0;
  const all = running.reduce((sum, node) => sum + deliveries(node), 0);
  const rate = pullRate(card, set, model);
  return running.flatMap((node): Link[] => {
    const share = all > 0 ? deliveries(node) / all : Number(node === set.master);
    const link = { from: brokerId(node), to: card.id, kind: "deliver", rate: rate && rate * share } as const;
    return link.rate || (node === set.master && card.brokers?.includes(set.name)) ? [link] : [];
  });
}

function pullRate(card: Card, set: MapSet, model: Model): number | null {
  if (card.kind === "more") {
    const rates = card.rest.map((one) => ({ rate: pullRate(one, set, model) }));
    return total(rates, "rate");
  }
  const group = card.kind === "group" ? card.group : model.topic?.group;
  // Brokers report one rate for all topics of a group, and none for a broadcasting group.
  if (!group || group.broadcasting || (model.topic && group.topics.length > 1)) return null;
  const rate = model.rate(`out:${group.group}`, set.name);
  if (rate === null || card.kind !== "consumer") return rate;
  // They also report no rate for each consumer, so a consumer gets the share of its queues.
  const count = (queues: MapSet["queues"] = []): number => queues.filter(({ broker }) => broker === set.name).length;
  return (rate * count(card.queues)) / Math.max(1, count(model.topic?.queues));
}
