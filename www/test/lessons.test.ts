// The lessons without a browser: progress, guidance, and the consistency of their text.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import type { LabNode, LabState } from "../src/lab/engine.ts";
import type { Run } from "../src/lab/run.ts";
import { CARD_NAMES } from "../src/learn/cards.ts";
import { CELLS, type Check, SAYINGS, type Saying } from "../src/learn/checks.ts";
import { queueOf } from "../src/learn/hash.ts";
import { LESSONS, type Lesson } from "../src/learn/lessons.ts";
import { advance, NOT_STARTED } from "../src/learn/progress.ts";
import type { LessonText } from "../src/views/lessons/content.ts";
import { en as lessonsEn } from "../src/views/lessons/lessons.en.ts";
import { zh as lessonsZh } from "../src/views/lessons/lessons.zh.ts";
import { en as questionsEn } from "../src/views/lessons/questions.en.ts";
import { zh as questionsZh } from "../src/views/lessons/questions.zh.ts";

const read = (path: string): string => readFileSync(new URL(`../../../${path}`, import.meta.url), "utf8");

/** Returns a run whose commands were all given at 1 s. */
function runOf(...lines: readonly string[]): Run {
  return { seed: 7, settings: {}, acts: lines.map((line) => ({ at: 1_000, line })) };
}

function stateOf(...nodes: readonly Omit<LabNode, "node">[]): LabState {
  return { time: 2_000, nodes: nodes.map((node, id) => ({ ...node, node: id })) } as Partial<LabState> as LabState;
}

test("a key maps to the same queue as in the Java client", () => {
  // tests/scenarios.txt checks the same keys with the Java client.
  assert.deepEqual(
    ["order-1", "order-2", "订单", "ann"].map((key) => queueOf(key, 4)),
    [2, 1, 3, 1],
  );
});

test("a step completes when its value has increased while the cluster stayed in the required state", () => {
  const steps: Lesson["steps"] = [
    { isReached: ({ lost }) => lost === 0, increase: [({ acked }) => acked, 20] },
    { isReached: ({ lost }) => lost > 0 },
  ];
  let progress = NOT_STARTED;
  const observe = (acked: number, lost: number): number => {
    progress = advance({ settings: {}, rate: 0, steps }, progress, { acked, lost } as LabState, runOf());
    return progress.completed;
  };
  assert.equal(observe(5, 0), 0);
  assert.equal(observe(24, 0), 0);
  assert.equal(observe(30, 1), 0, "leaving the state restarts the count");
  assert.equal(observe(31, 0), 0);
  assert.equal(observe(10, 0), 0, "a rewind restarts the count");
  assert.equal(observe(30, 0), 1);
  assert.equal(observe(52, 3), 2);
  assert.equal(observe(99, 3), 2);
});

test("killing a follower does not complete the election step, and the lesson points to its restart", () => {
  const [step] = LESSONS.raft.steps;
  const leader = { kind: "broker", runs: true, role: "LEADER" } as const;
  const state = stateOf(leader, { kind: "broker", runs: false, final: { role: "FOLLOWER" } });
  assert.equal(step.isReached(state), false);
  assert.deepEqual(step.nextAction(state), { node: 1, action: "start" });
  assert.equal(step.isReached(stateOf(leader, { kind: "broker", runs: false, final: { role: "LEADER" } })), true);
});

test("killing a broker does not count as a power failure", () => {
  const step = LESSONS.routes.steps[2];
  const state = stateOf({ kind: "namesrv", runs: true, brokers: 2 }, { kind: "broker", runs: false });
  assert.equal(step.isReached(state, runOf("power 1")), true);
  assert.equal(step.isReached(state, runOf("power 1", "start 1", "kill 1")), false);
  assert.deepEqual(step.nextAction(state, runOf("kill 1")), { node: 1, action: "start" });
});

test("a consumer that is shutting down is no longer highlighted", () => {
  const [step] = LESSONS.keys.steps;
  const state = stateOf({ kind: "consumer", runs: true }, { kind: "consumer", runs: true });
  assert.deepEqual(step.nextAction(state, runOf()), { node: 0, action: "stop" });
  assert.equal(step.nextAction(state, runOf("stop 0")), null);
});

test("the steps name controls exactly as they are labeled", () => {
  for (const [language, lessons] of Object.entries({ en: lessonsEn, zh: lessonsZh })) {
    const files = [
      `lab/strings.${language}.ts`,
      "lessons/strings.ts",
      "lessons/storage.tsx",
      "../ui/diagram/strings.ts",
    ];
    const source = files.map((file) => read(`www/src/views/${file}`)).join("");
    const labels = source.replaceAll(/\$\{peer\}/g, "broker-a-1").replaceAll("`", '"');
    for (const { instruction } of Object.values<LessonText>(lessons).flatMap(({ steps }) => steps)) {
      const names = [...instruction.matchAll(/\*\*(.+?)\*\*/g)].map(([, name]) => name);
      assert.notDeepEqual(names, [], `"${instruction}" names no control`);
      for (const name of names) assert.ok(labels.includes(`"${name}"`), `no control is labeled "${name}"`);
    }
  }
});

test("every test that a question cites exists", () => {
  const statements: readonly Saying[] = Object.values(SAYINGS).flatMap((card) => Object.values(card));
  const checks: readonly Check[] = [...Object.values(CELLS).flat(2), ...statements.map(({ check }) => check)];
  assert.ok(checks.length > 30);
  for (const [file, name] of checks) {
    assert.match(read(file), new RegExp(`#\\[test\\]\\s+fn ${name}\\(`), `${file} has no test ${name}`);
  }
});

test("a table has the same shape in both languages, and a row for each cited test", () => {
  for (const name of CARD_NAMES) {
    const [en, zh] = [questionsEn, questionsZh].map(({ cards }) => cards[name].table?.map((row) => row.length));
    assert.deepEqual(zh, en, name);
    const cited = CELLS[name];
    if (cited !== undefined) assert.equal(en?.length, 1 + cited.length, name);
  }
});
