// Workers and deduplication keys on the test broker. tests/browser/jobs.test.mjs covers crashes and deploys.

import assert from "node:assert/strict";
import { test } from "node:test";
import { folder, SkylarkError, TimeoutError, UsageError } from "./package.mjs";

const { startTestBroker } = await import(new URL("testing/index.js", folder));
const { defineTopic } = await import(new URL("typed/index.js", folder));

const [topic, group] = ["jobs", "workers"];

async function setUp(t) {
  const broker = await startTestBroker({ idleTimeout: 60_000 });
  t.after(() => broker.close());
  const client = await broker.connect();
  const producer = client.producer();
  const send = (body, options) => producer.send({ topic, body }, options);
  const dead = async () => (await broker.deadLetters(group)).map((letter) => letter.text()).sort();
  return { broker, client, producer, send, dead };
}

test("a worker starts at the first job, and retries after exactly its backoff", async (t) => {
  const { broker, client, send, dead } = await setUp(t);
  await send("fails");
  await send("hopeless");
  const [starts, delays] = [[], [2000, 11_000, 21_600_000]];
  const handler = (job) => {
    if (job.text() === "hopeless") return job.nack({ invalid: true, error: "no such user" });
    starts.push(Number(broker.now));
    throw new RangeError();
  };
  const backoff = (attempt, error) => (error instanceof RangeError ? (delays[attempt - 1] ?? 0) : 0);
  client.worker(topic, handler, { group, retries: 3, backoff, failed: () => undefined });
  await broker.advance("1s");
  assert.deepEqual(await dead(), ["hopeless"]);
  await broker.advance("47h");
  assert.deepEqual(
    starts.slice(1).map((at, index) => at - starts[index]),
    delays,
  );
  assert.deepEqual(await dead(), ["fails", "hopeless"]);
});

test("close waits for the running jobs, and the next worker gets the others unchanged", async (t) => {
  const { broker, client, send } = await setUp(t);
  for (let n = 0; n < 100; n++) await send(`${n}`);
  const [finish, seen] = [[], []];
  const record = (job) => seen.push(`${job.text()}/${job.reconsumeTimes}`);
  const worker = await new Promise((full) => {
    const handler = (job) => new Promise((done) => finish.push(done) && record(job) === 40 && full(started));
    const started = client.worker(topic, handler, { group, concurrency: 40 });
  });
  const closed = worker.close();
  assert.equal(worker.state, "closing");
  for (const done of finish) done();
  await closed;
  assert.equal(seen.length, 40);
  client.worker(topic, record, { group, concurrency: 7 });
  await broker.advance("1m");
  assert.deepEqual(seen.sort(), Array.from({ length: 100 }, (_, n) => `${n}/0`).sort());
});

test("a typed worker gets valid data, and an invalid job becomes a dead letter", async (t) => {
  const { broker, client, send, dead } = await setUp(t);
  const validate = (value) => (typeof value === "number" ? { value } : { issues: [{ message: "not a number" }] });
  const [jobs, seen] = [defineTopic(topic, { "~standard": { version: 1, vendor: "test", validate } }), []];
  await jobs.send(client, 7, { delay: 1234.5 });
  await send("true");
  jobs.worker(client, (job) => seen.push(job.data), { group, invalid: () => undefined });
  await broker.advance("5s");
  assert.deepEqual([seen, await dead()], [[7], ["true"]]);
});

test("in the default group, each job waits for a worker that matches it", async (t) => {
  const { broker, client, producer } = await setUp(t);
  for (const tag of ["a", "b", "c", "a", "b", "c"]) await producer.send({ topic, tag, body: tag });
  const seen = [];
  const start = async (tags) => (await broker.connect()).worker(topic, (job) => seen.push(tags + job.text()), { tags });
  await Promise.all(["a", "b"].map(start));
  await broker.advance("1h");
  assert.deepEqual(seen.splice(0).sort(), ["aa", "aa", "bb", "bb"]);
  const { problems, notes } = await (await broker.operator()).diagnose();
  const found = [...problems, ...notes].filter(({ subject }) => subject === "skylark-jobs-jobs");
  assert.deepEqual(
    found.map(({ kind }) => kind),
    ["group-unmatched"],
  );
  client.worker(topic, (job) => seen.push(job.text()));
  await broker.advance("1m");
  assert.deepEqual(seen, ["c", "c"]);
});

test("a worker without `retries` uses its group's, and a retry keeps its priority", async (t) => {
  const { broker, client, producer, dead } = await setUp(t);
  const operator = await broker.operator();
  await operator.apply({ topics: { [topic]: { type: "PRIORITY", queues: 4 } }, groups: { [group]: { retries: 1 } } });
  await producer.send({ topic, body: "urgent", priority: 3 });
  const seen = [];
  const handler = (job) => {
    seen.push(job.text());
    if (job.text() === "urgent") throw new Error("fails");
  };
  const first = client.worker(topic, handler, { group, backoff: () => 60_000, failed: () => undefined });
  await broker.advance("1s");
  await first.close();
  await Promise.all(Array.from({ length: 50 }, () => producer.send({ topic, body: "routine", priority: 1 })));
  await broker.advance("2m");
  client.worker(topic, handler, { group, failed: () => undefined });
  await broker.advance("1s");
  assert.deepEqual([seen.slice(0, 3), await dead()], [["urgent", "urgent", "routine"], ["urgent"]]);
});

test("invalid worker options are refused at once", async (t) => {
  const { client } = await setUp(t);
  for (const options of [{ group: 5 }, { concurrency: 0 }, { lease: 10 }, { backoff: 5 }, { timeout: 0 }]) {
    assert.throws(() => client.worker(topic, () => undefined, { group, ...options }), UsageError);
  }
});

test("a dedupKey reaches the consumer, and the result reports a duplicate and other content", async (t) => {
  const { broker, client, send } = await setUp(t);
  const [outcomes, keys] = [[], []];
  for (const body of ["a", "a", "b"]) {
    const { duplicate, contentDiffers } = await send(body, { dedupKey: "order-7" });
    outcomes.push(`${duplicate} ${contentDiffers}`);
  }
  assert.deepEqual(outcomes, ["false false", "true false", "true true"]);
  client.worker(topic, (job) => keys.push(job.dedupKey), { group });
  await broker.idle();
  assert.deepEqual(keys, ["order-7"]);
});

test("instanceof recognizes the errors of another copy of the package", async () => {
  const copy = await import(new URL("errors.js?copy", folder));
  const error = new copy.UsageError("x");
  assert.deepEqual(
    [SkylarkError, UsageError, TimeoutError].map((kind) => error instanceof kind),
    [true, true, false],
  );
  assert.ok(!(new Error() instanceof SkylarkError || null instanceof SkylarkError));
});
