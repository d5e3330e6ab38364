import assert from "node:assert/strict";
import { test } from "node:test";
import type { BridgedTopic, Replication, ReportedBridge, ReportedMember, ReportedSample } from "skylark-mq/admin";
import { mergeBridges, worstTopic } from "../src/data/monitor/bridges.ts";
import { quorum, type Reading, replicaSets, unresponsiveSince } from "../src/data/monitor/brokers.ts";
import { mergeEvents } from "../src/data/monitor/events.ts";
import { History } from "../src/data/monitor/history.ts";

const sample = (at: number, count: number, more: Partial<ReportedSample> = {}): ReportedSample => ({
  at,
  in: count,
  out: count,
  lag: 0,
  topics: { orders: count },
  groups: {},
  truncated: false,
  ...more,
});

test("a failover to a broker with other counters draws no spike", () => {
  const history = new History();
  for (let second = 0; second <= 30; second += 2) {
    const [address, base] = second < 15 ? ["a:1", 0] : ["b:1", 590_000];
    history.addCounter("broker-a", address, ["in"], second * 1_000, base + 24 * second);
  }
  history.advance("broker-a", 30_000, 0);
  const rates = history.values("in", history.times(30_000)).map((rate) => Math.round(rate ?? Number.NaN));
  // The two seconds between the last reading of one broker and the first of the next are not counted.
  assert.deepEqual(rates, [24, 24, 19, 19, 24, 24]);
});

test("a counter that falls or restarts adds nothing", () => {
  const history = new History();
  const add = (at: number, total: number): void => history.addCounter("a", "group:g 4", ["out"], at, total);
  add(0, 1_000);
  add(5_000, 1_050);
  add(10_000, 0);
  history.restartCounters("group:g ");
  add(15_000, 9_000);
  add(20_000, 9_050);
  assert.deepEqual(history.values("out", [5_000, 10_000, 15_000, 20_000]), [10, null, null, 10]);
});

test("series sum all brokers, and end where every responding broker has a sample", () => {
  const history = new History();
  history.addReported("a", [sample(5_000, 50), sample(10_000, 50)]);
  history.addReported("b", [sample(5_000, 25)]);
  history.advance("a", 10_000, 0);
  history.advance("b", 5_000, 0);
  assert.deepEqual(history.times(60_000), [5_000]);
  assert.deepEqual(history.values("in:orders", [5_000]), [15]);
  assert.deepEqual(history.values("in", [5_000], "b"), [5]);
  assert.deepEqual(history.times(60_000, "a"), [5_000, 10_000], "a broker's own rate does not wait for a dead one");
  history.advance("a", 10_000, 60_000);
  assert.deepEqual(history.times(60_000), [5_000, 10_000], "a dead broker must not freeze the charts");
});

test("a group that a full report omits is unknown, not zero, unless the page has read it", () => {
  const history = new History();
  history.addReported("a", [sample(5_000, 0), sample(10_000, 0, { truncated: true })]);
  history.addReported("a", [sample(15_000, 0, { truncated: true })]);
  history.setLag("a", 14_000, new Map([["g", 7]]));
  assert.deepEqual(history.values("lag:g", [5_000, 10_000, 15_000]), [0, null, 7]);
});

test("samples older than an hour are dropped", () => {
  const history = new History();
  history.addReported("a", [sample(5_000, 5), sample(10_000, 5)]);
  history.advance("a", 3_605_000, 0);
  assert.deepEqual(history.values("in", [5_000, 10_000]), [null, 1]);
});

const reading = (id: number, address: string, replication: Replication | null = null): Reading => ({
  cluster: "c",
  name: "broker-a",
  id,
  address,
  info: { commitLogMaxOffset: `${1_000 - id}` },
  error: "",
  replication,
});
const member = (id: string, role: ReportedMember["role"], up: boolean): ReportedMember => ({
  id,
  role,
  up,
  address: null,
  peerAddress: `${id}:40911`,
  lagBytes: 0,
  lastContactAt: null,
});
const departed = (id: number, address: string) => ({ cluster: "c", name: "broker-a", id, address, at: 77 });

test("a dead Raft leader stays in its group, with its node ID and address", () => {
  const members = [member("n0", "follower", false), member("n1", "leader", true), member("n2", "follower", true)];
  const report = (nodeId: string): Replication => ({ mode: "raft", nodeId, term: 2, leader: "n1", members });
  const [set] = replicaSets([reading(0, "b:1", report("n1")), reading(3, "c:1", report("n2"))], [departed(0, "a:1")]);
  assert.ok(set);
  assert.deepEqual(
    set.nodes.map(({ nodeId, address, state, downSince }) => [nodeId, address, state, downSince]),
    [
      ["n0", "a:1", "down", 77],
      ["n1", "b:1", "up", null],
      ["n2", "c:1", "up", null],
    ],
  );
  assert.equal(set.master?.address, "b:1");
  assert.deepEqual(quorum(set), { voters: 3, up: 2, tolerated: 0 });
});

test("a registered master that the page cannot reach is not down", () => {
  const [set] = replicaSets([{ ...reading(0, "a:1"), info: null, error: "refused" }], []);
  assert.deepEqual([set?.master?.state, set?.master?.error], ["unreachable", "refused"]);
});

test("a broker that stopped responding is down, unless its Raft leader still reaches it", () => {
  const silent = { ...reading(1, "a:1"), info: null, error: "timed out", silentSince: 55 };
  const nodeOf = (...others: Reading[]): unknown => {
    const node = replicaSets([silent, ...others], [])[0]?.nodes.find(({ address }) => address === "a:1");
    return node && [node.state, unresponsiveSince(node)];
  };
  const leader = (isUp: boolean): Reading => {
    const members = [member("n0", "follower", isUp), member("n1", "leader", true)];
    return reading(0, "b:1", { mode: "raft", nodeId: "n1", term: 2, leader: "n1", members });
  };
  assert.deepEqual(nodeOf(), ["down", 55]);
  assert.deepEqual(nodeOf(leader(false)), ["down", 55]);
  assert.deepEqual(nodeOf(leader(true)), ["unreachable", null]);
});

test("a slave without its master, and a broker that registered again", () => {
  const [set] = replicaSets([reading(1, "b:1")], [departed(0, "a:1"), departed(1, "b:1")]);
  assert.deepEqual(
    set?.nodes.map(({ role, state }) => `${role} ${state}`),
    ["master down", "slave up"],
  );
  assert.equal(set?.master, null);
});

test("an event that several nodes report is listed once", () => {
  const leader = { kind: "leader", broker: "a", subject: "n1", detail: "2" } as const;
  const created = { kind: "topicCreated", subject: "orders", detail: "" } as const;
  const events = mergeEvents(
    [{ ...leader, at: 90_000 }],
    [
      { ...leader, at: 1_000 },
      { ...leader, at: 80_000 },
      { ...leader, broker: "b", at: 2_000 },
      { ...created, broker: "a", at: 3_000 },
      { ...created, broker: "b", at: 3_010 },
    ],
  );
  assert.deepEqual(
    events.map(({ at }) => at),
    [3_000, 2_000, 1_000],
  );
});

test("a bridge's running report wins over an outdated one, and its worst topic is the issue", () => {
  const counts = { copied: 0, skipped: 0, deadLettered: 0, lost: 0 };
  const bridge = (...states: BridgedTopic["state"][]): ReportedBridge => ({
    name: "shop",
    remote: "",
    topics: states.map((state) => ({ direction: "out", source: state, destination: state, state, ...counts })),
  });
  const issuesOf = (...reports: ReportedBridge[]) =>
    mergeBridges(reports).flatMap((one) => worstTopic(one)?.source ?? []);
  assert.deepEqual(issuesOf(bridge("stopped"), bridge("synced"), bridge("stopped")), []);
  assert.deepEqual(issuesOf(bridge("copying", "offline", "paused")), ["paused"]);
});
