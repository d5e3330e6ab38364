// The live map without a browser: grouping, queue numbers, links, and the topology for the Lab.

import assert from "node:assert/strict";
import { test } from "node:test";
import { replicaSets } from "../src/data/monitor/brokers.ts";
import { addRates, type EdgeSummary } from "../src/data/monitor/edges.ts";
import { type ClusterEvent, mergeEvents } from "../src/data/monitor/events.ts";
import type { GroupSummary } from "../src/data/monitor/index.ts";

import { formatTopology, parseTopology } from "../src/lab/from-map.ts";
import { trafficLinks } from "../src/views/map/links.ts";
import { buildModel, LIMITS, labTopology, type Snapshot } from "../src/views/map/model.ts";
import { groupQueues, listQueues, numberQueues } from "../src/views/map/queues.ts";

const times = <T>(count: number, make: (index: number) => T): T[] => Array.from({ length: count }, (_, n) => make(n));
const member = (n: number) => ({ clientId: `c${n}`, address: "", language: "JAVA", version: "5.3.3" });

const group = (n: number, lag = 0): GroupSummary => ({
  group: `g${n}`,
  brokers: [],
  members: times(2, member),
  topics: ["t"],
  subscriptions: {},
  broadcasting: false,
  conflict: null,
  lag,
  queues: [
    { queue: { topic: "t", broker: "b0", id: 0 }, offset: 0, maxOffset: lag, lag, inFlight: 0, lastConsumedAt: null },
  ],
  rate: 1,
  deadLetters: 0,
  waitingSince: null,
  diagnosis: {
    cause: lag > 0 ? "slow" : "none",
    isLagging: lag > 0,
    hasConsumers: false,
    isPartial: false,
    waitingMs: null,
    lagChange: null,
    recent: null,
    failingTopic: null,
    retrying: 0,
    errors: [],
    head: null,
    unusedTopics: [],
  },
});

const edge = (n: number): EdgeSummary => ({
  name: `shop-${n}`,
  user: "",
  subject: "",
  health: n < 10 ? "offline" : n < 15 ? "behind" : "healthy",
  lastContactAt: new Date(0),
  brokers: ["b0"],
  version: "0.1.0",
  state: "copying",
  lag: 2,
  copied: 50,
  lost: 0,
  deadLettered: 0,
  topicCount: 0,
  topics: [],
  rate: null,
});

function cluster(names: number, replicas: number, groups: readonly GroupSummary[], edgeCount = 0): Snapshot {
  const reading = { cluster: "c", info: {}, error: "", replication: null };
  const readings = times(names, (n) =>
    times(replicas, (id) => ({ ...reading, name: `b${n}`, id, address: `h${n}:${id}` })),
  );
  const [sets, edges] = [replicaSets(readings.flat(), []), times(edgeCount, edge)];
  const producers = times(names, (n) => ({ ...member(n), group: `p${n}` }));
  const issues = groups
    .filter(({ lag }) => lag)
    .map(
      ({ group }) =>
        ({
          status: "healthy",
          severity: "warning",
          kind: "group-lagging",
          subject: group,
          group,
          message: "",
          remedy: "",
        }) as const,
    );
  return { namesrvs: ["a:1", "b:1"], sets, producers, groups, edges, bridges: [], issues, rate: () => 5 };
}

const large = (...lagging: number[]): Snapshot =>
  cluster(
    30,
    1,
    times(500, (n) => group(n, lagging.includes(n) ? n : 0)),
    1_000,
  );
const route = (brokers: number, read: number) =>
  times(brokers, (n) => ({ broker: `b${n}`, read, write: read, perm: 6 }));

test("grouping 500 groups and 1,000 edges keeps every total and all trouble visible", () => {
  const { cards, sets } = buildModel(large(...times(10, (n) => 100 + n)));
  assert.equal(sets.length, 30);
  assert.deepEqual(
    cards.groups.map(({ id }) => id),
    [...times(LIMITS.groups - 1, (n) => `group:g${109 - n}`), "more:groups"],
  );
  const rest = cards.groups.at(-1);
  assert.ok(rest?.kind === "more");
  assert.deepEqual([rest.rest.length, rest.troubled, rest.health, rest.rate, rest.lag], [492, 2, "faulty", 492, 201]);
  assert.deepEqual(
    cards.edges.map(({ to, health, lag }) => `${to.health} ${health} ${lag}`),
    ["healthy up 1970", "behind faulty 10", "offline down null"],
  );
});

test("a group that starts to lag takes one slot, and keeps it after it recovers", () => {
  const first = buildModel(large());
  const second = buildModel(large(400), first);
  const ids = ({ cards }: typeof first): string[] => cards.groups.map(({ id }) => id);
  assert.deepEqual(
    ids(second).filter((id, slot) => id !== ids(first)[slot]),
    ["group:g400"],
  );
  assert.deepEqual(ids(buildModel(large(), second)), ids(second));
});

test("queues are numbered across brokers, and merge into ranges beyond a limit", () => {
  const owners = new Map(times(6, (n) => [`t/b${Math.floor(n / 2)}/${n % 2}`, n < 3 ? "c0" : "c1"]));
  const queues = numberQueues("t", route(3, 2).reverse(), group(0, 7), owners);
  const { cards, sets } = buildModel({ ...cluster(3, 1, [group(0)]), topic: { name: "t", group: group(0), queues } });
  assert.deepEqual(
    cards.consumers.map((card) => card.kind === "consumer" && `${listQueues(card.queues)} ${card.brokers} ${card.lag}`),
    ["Q0, Q1, Q2 b0,b1 7", "Q3, Q4, Q5 b1,b2 0"],
  );
  assert.deepEqual(sets[1]?.queues[1], { broker: "b1", id: 1, first: 3, last: 3, owner: 2, lag: 0 });

  const alternating = new Map(times(1_000, (n) => [`t/b0/${n}`, `c${Math.floor(n / 100) % 2}`]));
  const ranges = groupQueues(numberQueues("t", route(1, 1_000), group(0), alternating), 3);
  assert.equal(listQueues(ranges), "Q0–Q99, Q100–Q199, Q200–Q999");
  assert.equal(ranges.map(({ owner }) => owner).join(), "1,2,several");
});

test("offline groups never displace a running group", () => {
  const offline = times(20, (n) => ({ ...group(n, 5), members: [] }));
  const model = buildModel(cluster(1, 1, [...offline, group(99)]));
  assert.deepEqual(
    [model.cards.groups.map(({ id }) => id), model.cards.offline.length],
    [["group:g99"], LIMITS.offline],
  );
  assert.deepEqual(
    trafficLinks(model).flatMap(({ kind, to }) => (kind === "deliver" ? to : [])),
    ["group:g99"],
  );
});

test("a master that is down has no traffic, although its name still has a rate", () => {
  const snapshot = cluster(2, 2, [group(0)]);
  const linksWith = (getTransferredTps: string): string[] => {
    const sets = snapshot.sets.map((set, index) => {
      const nodes = set.nodes.map(
        (node) => ({ ...node, info: { getTransferredTps }, state: node.id === 0 ? "down" : "up" }) as const,
      );
      return index === 0 ? { ...set, nodes, master: null } : set;
    });
    return trafficLinks(buildModel({ ...snapshot, sets })).map(
      ({ kind, from, to, rate }) => `${kind} ${from} ${to} ${rate}`,
    );
  };
  assert.deepEqual(linksWith("0.000"), [
    "copy broker:b0/h0:0 broker:b0/h0:1 0",
    "copy broker:b1/h1:0 broker:b1/h1:1 5",
    "deliver broker:b1/h1:0 group:g0 5",
    "send producers broker:b1/h1:0 5",
  ]);
  assert.ok(linksWith("4.000").includes("deliver broker:b0/h0:1 group:g0 5"));
});

test("the Lab gets the same topology, or the closest one within its limits", () => {
  const open = (snapshot: Snapshot) => parseTopology(formatTopology(labTopology(snapshot)));
  const settings = { topics: 1, sync: 1, namesrvs: 2, brokers: 2, slaves: 1, producers: 2, groups: 3, consumers: 6 };
  assert.deepEqual(open(cluster(2, 2, times(3, group))), { settings, isReduced: false });
  const reduced = { ...settings, brokers: 9, slaves: 0, producers: 30, groups: 9, consumers: 99 };
  assert.deepEqual(open(large()), { settings: reduced, isReduced: true });
  assert.equal(open(cluster(1, 1, [], 100))?.settings.edges, 1);
  assert.equal(parseTopology("brokers.x"), null);
});

test("an edge's rate comes from two reports of the same edge and the same run", () => {
  const next = { ...edge(20), copied: 150, lastContactAt: new Date(50_000) };
  const rated = addRates([next, { ...next, subject: "other" }], [edge(20)]);
  assert.deepEqual([rated[0]?.rate, rated[1]?.rate], [2, null]);
  assert.equal(addRates([next], rated)[0]?.rate, 2);
  assert.equal(addRates([{ ...next, copied: 0 }], rated)[0]?.rate, null);
});

test("the events of 1,000 edges do not displace a failover", () => {
  const failover: ClusterEvent = { at: 0, kind: "leader", broker: "b0", subject: "n1", detail: "2" };
  const offline = times(1_000, (n): ClusterEvent => ({ ...failover, at: n + 1, kind: "edgeOffline", subject: `${n}` }));
  assert.equal(mergeEvents([failover], offline).at(-1), failover);
});
