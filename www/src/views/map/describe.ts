// Describes a running cluster as a diagram, in the current language. Each node is a link to its page.

import type { NodeState } from "../../data/demo-nodes.ts";
import { worstTopic } from "../../data/monitor/bridges.ts";
import type { BrokerNode } from "../../data/monitor/brokers.ts";
import { brokerRoute, href, topicRoute } from "../../data/route.ts";
import { f } from "../../i18n/index.ts";
import {
  type BrokerSet,
  brokerName,
  type DiagramModel,
  type DiagramNode,
  namesrvLinks,
  numberedName,
  type Site,
  type Zone,
} from "../../ui/diagram/model.ts";
import { diagramText, formatRate } from "../../ui/diagram/strings.ts";
import { describeLag } from "../brokers/node.tsx";
import { s as brokerText, describeAvailability } from "../brokers/strings.ts";
import { s as edgeText } from "../edges/strings.ts";
import { statusOf } from "../groups/status.tsx";
import { s as groupText } from "../groups/strings.ts";
import { s as overviewText } from "../overview/strings.ts";
import { demoNodeAt } from "./demo-sets.ts";
import { brokerId, trafficLinks } from "./links.ts";
import type { Card, MapSet, Model } from "./model.ts";
import { listQueues, type QueueRange } from "./queues.ts";
import { s } from "./strings.ts";

const EDGES_NAMED = 10;

/** `demo` has the nodes that the page can kill and start. `noGroups` is the text for a cluster without groups. */
export function describeCluster(model: Model, demo: readonly NodeState[], noGroups: string): DiagramModel {
  const { cards, topic } = model;
  const powerOf = (address: string): DiagramNode["power"] => {
    const node = demoNodeAt(demo, address);
    return node && (node.running ? "kill" : "start");
  };
  const zone = (id: keyof typeof cards, kind: DiagramNode["kind"], title?: string): Zone => ({
    id,
    title,
    nodes: cards[id].map((card) => ({
      ...clientNode(card, kind),
      power: card.kind === "namesrv" ? powerOf(card.address) : undefined,
    })),
  });
  // The note of a single replica set goes in the title of the brokers.
  const only = model.sets.length === 1 ? model.sets[0] : undefined;
  const sets = model.sets.map(
    (set): BrokerSet => ({
      id: `set:${set.name}`,
      note: set.nodes.length > 1 && set !== only ? describeSet(set) : undefined,
      health: set.health,
      nodes: set.nodes.map((node) => ({ ...brokerNode(node, set), power: powerOf(node.address) })),
      queues: set.queues.map((range, slot) => queueNode(range, slot, model)),
      queueSlots: set.queueSlots,
    }),
  );
  const brokers = model.sets.flatMap(({ nodes }) => nodes);
  const up = brokerText().up(brokers.filter(({ state }) => state !== "down").length, brokers.length);
  const { zones } = diagramText();
  const isUsed = ({ nodes }: Zone): boolean => nodes.length > 0;
  const groups = [
    { ...zone("consumers", "consumer", topic?.group?.group), note: formatRate(topic?.group?.rate) },
    zone("groups", "consumer", s().zones[cards.consumers.length > 0 ? "otherGroups" : "groups"]),
    zone("offline", "consumer", s().zones.offline),
  ].filter(isUsed);
  const site: Site = {
    id: "cluster",
    namesrvs: zone("namesrvs", "namesrv"),
    sources: [zone("producers", "producer", zones.producers), zone("edges", "bridge", s().zones.edges)].filter(isUsed),
    brokers: {
      id: "brokers",
      title: zones.brokers,
      note: (only && describeSet(only)) || up,
      health: only?.health,
      empty: sets.length === 0 ? brokerText().none : "",
    },
    sets,
    sinks: [
      ...(groups.length > 0 ? groups : [{ ...zone("groups", "consumer", s().zones.groups), empty: noGroups }]),
      ...[zone("bridges", "bridge", s().zones.bridges)].filter(isUsed),
    ],
  };
  const links = namesrvLinks(site).filter(({ from }) => from !== "offline");
  return { sites: [site], links: [...links, ...trafficLinks(model)] };
}

function clientNode(card: Card, kind: DiagramNode["kind"]): DiagramNode {
  const [name, note, detail = ""] = describeCard(card);
  const figures = [formatRate(card.rate), formatLag(card.lag)].filter(Boolean);
  return {
    id: card.id,
    kind,
    name,
    note,
    health: card.health,
    figures: kind === "consumer" || kind === "bridge" ? figures : undefined,
    isLagging: card.kind === "group" && card.group.diagnosis.isLagging,
    details: [detail, ...figures],
    owner: card.kind === "consumer" ? card.number : undefined,
    isStack: card.kind === "more" || card.kind === "fleet",
    href: href(card.to),
  };
}

function brokerNode(node: BrokerNode, set: MapSet): DiagramNode {
  const words = brokerText();
  const [isDown, isMaster] = [node.state === "down", node === set.master];
  const has = (prefix: string): boolean =>
    set.issues.some(({ kind, subject }) => subject === node.address && kind.startsWith(prefix));
  const fault =
    (has("disk-") && `${words.disk} ${f().percent(node.diskUsed)}`) ||
    (has("log-full") && s().logFull) ||
    (set.nodes.length === 1 && hasLoss(set) && s().loss) ||
    (node.state === "unreachable" ? words.states.unreachable : "");
  const lag = node.lagBytes === null || isDown ? "" : describeLag(node);
  // A Raft node's broker ID changes with each election, but its node ID does not.
  const replica = node.nodeId?.replace(/^n(?=\d+$)/, "") ?? node.id ?? set.nodes.indexOf(node);
  return {
    id: brokerId(node),
    kind: "broker",
    name: brokerName(node.name, replica, set.nodes.length),
    note: isDown ? words.states.down : words.roles[node.role],
    health: isDown ? "down" : fault ? "faulty" : "up",
    role: isDown ? undefined : node.role,
    fault,
    figures: [node.address, lag],
    details: [node.nodeId ?? "", node.address, isMaster ? formatRate(set.rate) : lag && `${words.replicaLag}: ${lag}`],
    raft: set.term && !isDown ? { term: set.term, timer: isMaster ? 100 : 0 } : undefined,
    href: href(brokerRoute(node.address)),
  };
}

function queueNode({ broker, id, first, last, owner, lag }: QueueRange, slot: number, { topic }: Model): DiagramNode {
  const span = (start: number): string => (first === last ? `${start}` : `${start}–${start + last - first}`);
  const several = topic?.group?.broadcasting ? s().allConsumers : s().several;
  const name = topic?.name ?? "";
  return {
    id: `queue:${broker}/${slot}`,
    kind: "queue",
    name: `Queue-${span(first)}`,
    note: typeof owner === "number" ? numberedName("consumer", owner) : owner === null ? "–" : several,
    health: "up",
    details: [s().queueId(broker, span(id)), topic?.group ? formatLag(lag) : ""],
    owner: typeof owner === "number" ? owner : undefined,
    href: href(first === last ? { ...topicRoute(name), broker, queue: `${id}` } : topicRoute(name, "queues")),
  };
}

function describeCard(card: Card): readonly [name: string, note: string, detail?: string] {
  switch (card.kind) {
    case "namesrv":
      return card.health === "down"
        ? [numberedName("namesrv", card.number), brokerText().states.down, card.address]
        : [numberedName("namesrv", card.number), card.address];
    case "producer":
      return [card.name, s().producers(card.count)];
    case "unlisted":
      return [s().unlisted, s().unlistedNote, s().unlistedDetail];
    case "group": {
      const { group, members, deadLetters } = card.group;
      const status = statusOf(card.group);
      const consumers = s().consumers(members.length);
      if (status !== "active") return [group, groupText().statuses[status], consumers];
      return [group, deadLetters ? s().deadLetters(deadLetters) : consumers];
    }
    case "consumer":
      return [numberedName("consumer", card.number), listQueues(card.queues) || s().noQueues, card.clientId];
    case "edge":
      return [card.edge.name, edgeText().healths[card.edge.health]];
    case "fleet": {
      const names = card.edges.slice(0, EDGES_NAMED).map(({ name }) => name);
      if (card.edges.length > EDGES_NAMED) names.push("…");
      return [edgeText().count(card.edges.length), edgeText().healths[card.status], names.join(", ")];
    }
    case "bridge": {
      const fault = worstTopic(card.bridge);
      return [card.bridge.name, fault ? overviewText().bridge.states[fault.state] : card.bridge.remote];
    }
    case "more":
      return [
        s().more(f().count(card.rest.length)),
        card.troubled > 0 ? s().troubled(card.troubled) : overviewText().viewAll,
      ];
  }
}

const hasLoss = ({ issues }: MapSet): boolean => issues.some(({ kind }) => kind === "messages-lost");

function describeSet(set: MapSet): string {
  const words = brokerText();
  if (set.health === "down") return set.mode === "raft" ? words.noLeader : words.noMaster;
  if (hasLoss(set)) return s().loss;
  return set.mode === "none" ? "" : `${words.modes[set.mode]} · ${describeAvailability(set)}`;
}

function formatLag(lag: number | null | undefined): string {
  return typeof lag === "number" ? s().lag(f().compact(lag)) : "";
}
