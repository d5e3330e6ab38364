// The Lab's logic without a browser: links, traffic rates, the timeline's history, quorums, log bars and drawn links.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { LabNode, LabState, Moves, RaftState, Sample } from "../src/lab/engine.ts";
import { addSamples, EMPTY_HISTORY, INTERVALS, intervalsOf, truncate } from "../src/lab/history.ts";
import { Often } from "../src/lab/often.ts";
import { beginning, lines, read, type Shared, write } from "../src/lab/run.ts";
import { isUplinkCut } from "../src/lab/uplink.ts";
import { trafficLinks } from "../src/views/lab/links.ts";
import { groupStatus, logCells, newestIndex } from "../src/views/lab/topology.ts";

const shared: Shared = {
  run: {
    seed: 7,
    settings: { brokers: 2, in_sync: 2 },
    acts: [
      { at: 5_000, line: "send 0 4 0" },
      { at: 15_000, line: "rate 20" },
      { at: 15_000, line: "clock 2 -60000" },
    ],
  },
  time: 20_500,
  version: "0.1.0",
  hash: "00ff12ab34cd56ef",
};

test("a link encodes a run in characters that need no escaping", () => {
  const text = write(shared);
  assert.equal(new URLSearchParams({ run: text }).toString(), `run=${text}`);
  assert.deepEqual(read(text), shared);
  for (const invalid of [
    "",
    "x",
    "0-1-0*x.brokers.2*20.ff",
    text.replace("rate", "<b>"),
    text.replace("rate.20", "rate.2e3"),
  ]) {
    assert.equal(read(invalid), null, invalid);
  }
});

test("a run yields the same commands wherever its replay pauses", () => {
  assert.equal(beginning(shared.run), "begin 7 brokers 2 in_sync 2");
  const all = ["advance 5000", "send 0 4 0", "advance 10000", "rate 20", "clock 2 -60000", "advance 5500"];
  assert.deepEqual(lines(shared.run, 0, 20_500).lines, all);
  const first = lines(shared.run, 0, 15_000);
  assert.deepEqual([...first.lines, ...lines(shared.run, 15_000, 20_500, first.next).lines], all);
});

test("messages are measured as a rate, and periodic traffic as an interval", () => {
  const often = new Often();
  let now = 0;
  const advance = (ms: number, ...moves: Moves): void => {
    often.add(moves, now, now + ms);
    now += ms;
  };
  for (let n = 0; n < 40; n++) advance(100, [3, 1, "send", 2, now + 50]);
  assert.equal(often.perSecond("send"), 20);
  advance(1_500, [3, 1, "send", 30, now + 1_500]);
  assert.equal(often.perSecond("send"), 20, "with a long step");
  advance(2_000);
  assert.equal(often.perSecond("send"), 0, "without traffic");
  const start = now;
  const periodic = (at: number): void =>
    advance(
      start + at - now,
      [1, 0, "register", 1, start + at],
      [3, 0, "route", 1, start + at - 200],
      [3, 0, "route", 1, start + at],
    );
  [1_000, 31_000].forEach(periodic);
  assert.deepEqual([often.every("register"), often.every("route")], [null, null]);
  periodic(61_010);
  assert.deepEqual([often.every("register"), often.every("route")], [30, 30]);
  periodic(110_000);
  assert.equal(often.every("register"), 30, "after a restart");
  now += 60_000;
  [171_000, 190_000].forEach(periodic);
  assert.equal(often.every("register"), 30, "after a jump");
});

test("the history keeps every count of a long run in a bounded number of intervals", () => {
  // One hour at 20 messages per second, with 3 failures in the tenth minute.
  const samples = Array.from({ length: 14_400 }, (_, n): Sample => [250 * (n + 1), 5 * (n + 1), n >= 2_300 ? 3 : 0, 0]);
  const history = addSamples(EMPTY_HISTORY, samples);
  assert.ok(history.samples.length <= INTERVALS);
  assert.equal(history.intervalMs, 32_000);
  assert.deepEqual([...new Set(intervalsOf(history).map(({ acked }) => acked))], [640]);
  assert.deepEqual(
    intervalsOf(history).flatMap(({ failed }, n) => (failed > 0 ? [[n, failed]] : [])),
    [[17, 3]],
  );
  assert.equal(addSamples(history, samples.slice(0, 5_000)), history, "a replay adds nothing");
  assert.equal(truncate(history, 100_000).samples.length, 3);
  assert.deepEqual(addSamples(truncate(history, 100_000), samples.slice(400)), history);
});

const raft = (changes: Partial<RaftState>): RaftState => ({
  role: "follower",
  term: 2,
  elapsed: 0,
  timeout: 1_000,
  last: 10,
  commit: 10,
  terms: [[1, 2]],
  ...changes,
});
const broker = (node: number, changes: Partial<RaftState> = {}): LabNode => ({
  node,
  kind: "broker",
  name: "a",
  runs: true,
  raft: raft(changes),
});

test("a leader that is cut off from its followers does not count as serving", () => {
  const group = [broker(0, { role: "leader" }), broker(1), broker(2)];
  const status = (...cuts: (readonly [number, number])[]): string => {
    const { kind, reachable } = groupStatus(
      { broken: cuts.map(([a, b]) => [a, b, "cut"] as const) } as unknown as LabState,
      group,
    );
    return `${kind} ${reachable}`;
  };
  assert.equal(status(), "serving 3");
  assert.equal(status([0, 1]), "serving 2");
  assert.equal(status([0, 1], [0, 2]), "electing 2");
  assert.equal(status([0, 1], [0, 2], [1, 2]), "noQuorum 1");
});

test("log bars show each entry's term and end at the most up-to-date log", () => {
  const cells = logCells(
    raft({
      last: 9,
      commit: 8,
      terms: [
        [7, 1],
        [8, 3],
      ],
    }),
    10,
    5,
  ).map(({ term, state }) => `${term} ${state}`);
  assert.deepEqual(cells, ["0 committed", "1 committed", "3 committed", "3 uncommitted", "0 missing"]);
  assert.equal(
    newestIndex([broker(0, { last: 90, terms: [[1, 1]] }), broker(1, { last: 40 }), broker(2, { last: 39 })]),
    40,
  );
});

const EDGE: readonly LabNode[] = (
  [
    ["namesrv", "center"],
    ["broker", "center"],
    ["producer", "edge"],
    ["consumer", "center"],
    ["namesrv", "edge"],
    ["broker", "edge"],
    ["bridge", "edge"],
  ] as const
).map(([kind, site], node) => ({ node, kind, site, runs: true }));

test("a link ends at the broker that carries its traffic, and a stopped broker has only closed links", () => {
  const clients = (["producer", "consumer"] as const).map((kind, index) => ({ node: 3 + index, kind, runs: true }));
  const nodes = [{ ...broker(0), runs: false }, broker(1), broker(2, { role: "leader" }), ...clients];
  const links = [
    [0, 3],
    [1, 2],
    [1, 3],
    [1, 4],
    [2, 3],
    [2, 4],
  ];
  const often = new Often();
  often.add(
    [
      [3, 0, "send", 5, 0],
      [3, 2, "send", 20, 0],
      [2, 4, "deliver", 10, 0],
    ],
    0,
    1_000,
  );
  assert.deepEqual(
    trafficLinks({ nodes, links, broken: [] } as unknown as LabState, often.perLink()).map(
      ({ from, to, kind, rate, fault = "open" }) => `${from} ${to} ${kind} ${rate} ${fault}`,
    ),
    ["2 0 copy 0 closed", "2 1 copy 0 open", "3 2 send 20 open", "2 4 deliver 10 open"],
  );
});

test("the uplink is cut only if the bridge cannot reach the center's broker", () => {
  const isCut = (...broken: LabState["broken"]): boolean =>
    isUplinkCut({ nodes: EDGE, broken } as Partial<LabState> as LabState);
  assert.equal(isCut([1, 6, "cut"]), true);
  assert.equal(isCut([1, 6, "slow"], [0, 6, "cut"], [5, 6, "cut"], [1, 3, "cut"]), false);
});
