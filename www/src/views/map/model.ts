// Decides what the map shows. Every broker appears. Clients and edges beyond a limit are grouped, and a grouped card has
// the sums and the worst health of its members.
//
// A card keeps its slot from one model to the next, unless an item in worse health needs it. Groups without consumers
// have a zone of their own, so that they never displace a running group.

import type { EdgeHealth, Problem, ProducerList, ReportedBridge } from "skylark-mq/admin";
import { bridgeGroups, centerTopic, localTopic, worstTopic } from "../../data/monitor/bridges.ts";
import type { ReplicaSet } from "../../data/monitor/brokers.ts";
import { EDGE_HEALTHS, EDGE_TONES, type EdgeSummary, edgeId, edgeRoute } from "../../data/monitor/edges.ts";
import type { SeriesKey } from "../../data/monitor/history.ts";
import type { GroupSummary } from "../../data/monitor/index.ts";
import { groupRoute, type Route, topicRoute } from "../../data/route-format.ts";
import type { Settings } from "../../lab/run.ts";
import type { Health } from "../../ui/diagram/model.ts";
import { groupQueues, type QueueRange } from "./queues.ts";

/** The maximum number of cards in each zone. */
export const LIMITS = { namesrvs: 3, producers: 3, edges: 4, bridges: 4, consumers: 9, groups: 9, offline: 3 } as const;
/** The maximum number of queue ranges of one broker, in a cluster with at most `FEW_SETS` broker names or with more. */
const MAX_RANGES = { few: 16, many: 4 };
const FEW_SETS = 3;
const SEVERITY = { up: 0, faulty: 1, down: 2 } as const;
const HEALTH_OF_TONE = { good: "up", neutral: "up", warn: "faulty", bad: "down" } as const;
const CLIENTS: Route = { place: "cluster", tab: "clients" };
const WITHOUT_MASTER = ["no-master", "no-leader", "no-quorum", "broker-missing"];
const NAMESRV: Route = { place: "commands", command: "getNamesrvConfig" };

export type Zone = keyof typeof LIMITS;

export interface Snapshot {
  readonly namesrvs: readonly string[];
  readonly stoppedNamesrvs?: readonly string[];
  readonly sets: readonly ReplicaSet[];
  readonly producers: ProducerList["producers"];
  readonly groups: readonly GroupSummary[];
  readonly edges: readonly EdgeSummary[];
  readonly bridges: readonly ReportedBridge[];
  readonly issues: readonly Problem[];
  /** The chosen topic, and the group whose consumers are shown. */
  readonly topic?:
    | { readonly name: string; readonly group: GroupSummary | undefined; readonly queues: readonly QueueRange[] }
    | undefined;
  rate(key: SeriesKey, broker?: string): number | null;
}

/** A node other than a broker. */
export type Card = {
  readonly id: string;
  readonly to: Route;
  readonly health: Health;
  /** The names of the brokers that it has links to. */
  readonly brokers?: readonly string[];
  readonly rate?: number | null;
  readonly lag?: number | null;
} & (
  | { readonly kind: "namesrv"; readonly number: number; readonly address: string }
  | { readonly kind: "producer"; readonly name: string; readonly count: number }
  | { readonly kind: "unlisted" }
  | { readonly kind: "group"; readonly group: GroupSummary }
  | {
      readonly kind: "consumer";
      readonly number: number;
      readonly clientId: string;
      readonly queues: readonly QueueRange[];
    }
  | { readonly kind: "edge"; readonly edge: EdgeSummary }
  | { readonly kind: "fleet"; readonly status: EdgeHealth; readonly edges: readonly EdgeSummary[] }
  | { readonly kind: "bridge"; readonly bridge: ReportedBridge }
  | { readonly kind: "more"; readonly rest: readonly Card[]; readonly troubled: number }
);

export interface MapSet extends ReplicaSet {
  readonly health: Health;
  readonly issues: readonly Problem[];
  /** Incoming messages per second. */
  readonly rate: number | null;
  readonly queues: readonly QueueRange[];
  /** The number of ranges to reserve space for, which does not depend on the queues' owners. */
  readonly queueSlots: number;
}

export interface Model extends Pick<Snapshot, "topic" | "rate"> {
  readonly cards: Readonly<Record<Zone, readonly Card[]>>;
  readonly sets: readonly MapSet[];
}

export function buildModel(snapshot: Snapshot, previous?: Model): Model {
  const { sets, topic } = snapshot;
  const maxRanges = MAX_RANGES[sets.length > FEW_SETS ? "many" : "few"];
  const series: SeriesKey = topic ? `in:${topic.name}` : "in";
  const fit = (zone: Zone, cards: readonly Card[], to: Route): readonly Card[] =>
    fitCards(zone, cards, to, previous?.cards[zone] ?? []);
  const namesrvs = snapshot.namesrvs.map(
    (address, index): Card => ({
      kind: "namesrv",
      id: `namesrv:${address}`,
      to: NAMESRV,
      health: snapshot.stoppedNamesrvs?.includes(address) ? "down" : "up",
      number: index + 1,
      address,
    }),
  );
  const groups = groupCards(snapshot);
  const offline = groups.filter(
    (card) => card.kind === "group" && card.group.members.length === 0 && !card.group.diagnosis.hasConsumers,
  );
  const allGroups: Route = topic ? topicRoute(topic.name, "groups") : { place: "groups" };
  return {
    cards: {
      namesrvs: fit("namesrvs", namesrvs, NAMESRV),
      producers: fit("producers", producerCards(snapshot), CLIENTS),
      edges: edgeCards(snapshot),
      bridges: fit("bridges", bridgeCards(snapshot), { place: "overview" }),
      consumers: fit("consumers", consumerCards(snapshot), groupRoute(topic?.group?.group ?? "")),
      groups: fit(
        "groups",
        groups.filter((card) => !offline.includes(card)),
        allGroups,
      ),
      offline: fit("offline", offline, allGroups),
    },
    sets: sets.map((set) => {
      const issues = snapshot.issues.filter(({ broker }) => broker === set.name);
      const queues = topic?.queues.filter(({ broker }) => broker === set.name) ?? [];
      return {
        ...set,
        issues,
        health: worst(issues.map(({ kind }) => (WITHOUT_MASTER.includes(kind) ? "down" : "faulty"))),
        rate: snapshot.rate(series, set.name),
        queues: groupQueues(queues, maxRanges),
        queueSlots: Math.min(queues.length, maxRanges),
      };
    }),
    topic,
    rate: snapshot.rate,
  };
}

/** Returns the cluster in the Lab's terms. The Lab has one replication mode, so the largest replica set decides it. */
export function labTopology({ namesrvs, sets, producers, groups, edges, bridges, topic }: Snapshot): Settings {
  const [largest] = sets.toSorted((a, b) => b.nodes.length - a.nodes.length);
  const replicas = largest?.nodes.length ?? 1;
  const online = groups.filter(({ members, topics }) => members.length > 0 && (!topic || topics.includes(topic.name)));
  return {
    namesrvs: namesrvs.length,
    brokers: sets.length,
    ...(largest?.mode === "raft" ? { members: replicas } : { slaves: replicas - 1 }),
    ...(largest?.mode === "sync" && replicas > 1 && { in_sync: 2 }),
    ...(topic && { queues: topic.queues.reduce((count, { id }) => Math.max(count, id + 1), 1) }),
    producers: producers.length,
    groups: online.length,
    consumers: online.flatMap(({ members }) => members).length,
    edges: edges.length + bridges.length,
  };
}

function producerCards({ producers }: Snapshot): readonly Card[] {
  // A producer can send without a heartbeat, and the brokers do not list it then.
  if (producers.length === 0) return [{ kind: "unlisted", id: "unlisted", to: CLIENTS, health: "up" }];
  const counts = new Map<string, number>();
  for (const { group } of producers) counts.set(group, (counts.get(group) ?? 0) + 1);
  return [...counts].map(([name, count]) => ({
    kind: "producer",
    id: `producer:${name}`,
    to: { ...CLIENTS, q: name },
    health: "up",
    name,
    count,
  }));
}

function groupCards({ groups, bridges, edges, issues, topic }: Snapshot): readonly Card[] {
  const hidden = bridgeGroups([...bridges, ...edges]);
  const troubled = new Set(issues.map(({ group }) => group));
  const isExpanded = ({ group, members }: GroupSummary): boolean => group === topic?.group?.group && members.length > 0;
  return groups
    .filter((group) => !hidden.has(group.group) && !isExpanded(group) && (!topic || group.topics.includes(topic.name)))
    .map((group) => {
      const queues = group.queues.filter(({ queue }) => !topic || queue.topic === topic.name);
      const brokers = queues.length > 0 ? queues.map(({ queue }) => queue) : group.brokers;
      return {
        kind: "group",
        id: `group:${group.group}`,
        to: groupRoute(group.group),
        health: ["failing", "blocked", "stalled"].includes(group.diagnosis.cause)
          ? "down"
          : troubled.has(group.group) || group.diagnosis.isPartial
            ? "faulty"
            : "up",
        brokers: [...new Set(brokers.map(({ broker }) => broker))],
        // The brokers report one rate for all topics of a group.
        rate: topic && group.topics.length > 1 ? null : group.rate,
        lag: group.broadcasting ? null : total(queues, "lag"),
        group,
      };
    });
}

function consumerCards({ topic }: Snapshot): readonly Card[] {
  if (!topic?.group) return [];
  const { group, members, broadcasting, diagnosis } = topic.group;
  return members.map(({ clientId }, index) => {
    const queues = topic.queues.filter(({ owner }) => broadcasting || owner === index + 1);
    const lag = broadcasting ? null : total(queues, "lag");
    return {
      kind: "consumer",
      id: `consumer:${index + 1}`,
      to: groupRoute(group, "consumers"),
      health: diagnosis.cause === "failing" || (diagnosis.isLagging && lag) ? "faulty" : "up",
      brokers: [...new Set(queues.map(({ broker }) => broker))],
      lag,
      number: index + 1,
      clientId,
      queues,
    };
  });
}

function bridgeCards({ bridges, sets, topic }: Snapshot): readonly Card[] {
  return bridges
    .map((bridge) => ({ ...bridge, topics: bridge.topics.filter((one) => !topic || localTopic(one) === topic.name) }))
    .filter(({ topics }) => topics.length > 0)
    .map((bridge) => ({
      kind: "bridge",
      id: `bridge:${bridge.name}`,
      to: { place: "overview" },
      health: worstTopic(bridge) ? "down" : "up",
      brokers: sets.map(({ name }) => name),
      lag: total(bridge.topics, "lag"),
      bridge,
    }));
}

/** Returns a card for each edge of a small fleet, or for each health in a large one. */
function edgeCards({ edges, topic }: Snapshot): readonly Card[] {
  const shown = edges.flatMap((edge): EdgeSummary[] => {
    if (!topic) return [edge];
    const topics = edge.topics.filter((one) => centerTopic(one) === topic.name);
    const rate = topics.length === edge.topicCount ? edge.rate : null;
    return topics.length > 0 ? [{ ...edge, rate, lag: total(topics, "lag") ?? 0 }] : [];
  });
  const healthOf = (status: EdgeHealth): Health => HEALTH_OF_TONE[EDGE_TONES[status]];
  // The last report of an offline edge says nothing about its current lag.
  const figures = (edges: readonly EdgeSummary[]): Figures =>
    combine(edges.map((edge) => (edge.health === "offline" ? { brokers: edge.brokers } : edge)));
  if (shown.length <= LIMITS.edges) {
    return shown.map((edge) => ({
      ...figures([edge]),
      kind: "edge",
      id: `edge:${edgeId(edge)}`,
      to: edgeRoute(edge),
      health: healthOf(edge.health),
      edge,
    }));
  }
  // The healthy edges come first, so that their card stays in place when trouble begins or ends.
  return EDGE_HEALTHS.toReversed().flatMap((status): Card[] => {
    const edges = shown.filter(({ health }) => health === status);
    const to: Route = { place: "edges", health: status };
    return edges.length === 0
      ? []
      : [{ ...figures(edges), kind: "fleet", id: `fleet:${status}`, to, health: healthOf(status), status, edges }];
  });
}

/** Keeps the cards that matter most within a zone's limit, and groups the rest in a card that links to `to`. */
function fitCards(zone: Zone, cards: readonly Card[], to: Route, previous: readonly Card[]): readonly Card[] {
  if (cards.length <= LIMITS[zone]) return cards;
  const wasShown = (card: Card): boolean => previous.some(({ id }) => id === card.id);
  const priority = (card: Card): number => SEVERITY[card.health];
  const weight = (card: Card): number => (card.health === "up" ? card.rate : card.lag) ?? 0;
  const ranked = cards.toSorted(
    (a, b) => priority(b) - priority(a) || Number(wasShown(b)) - Number(wasShown(a)) || weight(b) - weight(a),
  );
  const rest = ranked.splice(LIMITS[zone] - 1);
  const slots = ranked.map((_, slot) => ranked.find(({ id }) => id === previous[slot]?.id));
  const added = ranked.filter((card) => !slots.includes(card));
  const troubled = rest.map(({ health }) => health).filter((health) => health !== "up");
  return [
    ...slots.flatMap((card) => card ?? added.splice(0, 1)),
    {
      ...combine(rest),
      kind: "more",
      id: `more:${zone}`,
      to,
      health: worst(troubled),
      rest,
      troubled: troubled.length,
    },
  ];
}

type Figures = Pick<Card, "brokers" | "rate" | "lag">;

function combine(items: readonly Figures[]): Figures {
  const brokers = [...new Set(items.flatMap(({ brokers = [] }) => brokers))];
  return { brokers, rate: total(items, "rate"), lag: total(items, "lag") };
}

/** Returns the sum of the known values, or null if there are none. */
export function total(items: readonly Figures[], key: "rate" | "lag"): number | null {
  const known = items.flatMap((item) => item[key] ?? []);
  return known.length === 0 ? null : known.reduce((sum, value) => sum + value);
}

function worst(healths: readonly Health[]): Health {
  return healths.reduce((a, b) => (SEVERITY[b] > SEVERITY[a] ? b : a), "up");
}
