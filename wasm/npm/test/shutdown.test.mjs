// Graceful shutdown, and the ownership of a message while its handler runs.

import assert from "node:assert/strict";
import { once } from "node:events";
import { after, before, test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { folder, startTabCluster, take } from "./package.mjs";

let cluster;
let admin;
before(async () => {
  cluster = await startTabCluster({ name: "shutdown" });
  admin = await cluster.connect();
});
after(() => cluster.close());

/** Creates a topic with one queue that holds these messages. */
async function fill(topic, ...bodies) {
  await admin.admin.createTopic(topic, { readQueues: 1, writeQueues: 1 });
  for (const body of bodies) await admin.producer().send({ topic, body });
  return { group: topic, from: "first" };
}

function deferred() {
  let resolve;
  const promise = new Promise((given) => {
    resolve = given;
  });
  return Object.assign(promise, { resolve });
}

async function until(isTrue) {
  while (!(await isTrue())) await nextTurn();
}

const stored = async (topic) => Number((await admin.admin.topicStats(topic))[0].max);
const committed = async (topic) => Number((await admin.admin.consumeStats(topic, topic))[0].consumer);

test("client.close lets handlers finish and send, and commits their messages", async () => {
  const options = await fill("jobs", "a", "b", "c");
  await fill("results");
  const client = await cluster.connect();
  const [producer, gate, failures] = [client.producer({ compress: 1 }), deferred(), []];
  let started = 0;
  const handler = async (message) => {
    started += 1;
    await gate;
    await producer.send({ topic: "results", body: message.body });
  };
  const consumer = client.consumer("jobs", options);
  const running = consumer.run(handler, { concurrency: 2, failed: (error) => failures.push(error) });
  await until(() => started === 2);
  const closed = client.close();
  assert.deepEqual([client.state, consumer.state], ["closing", "closing"]);
  gate.resolve();
  await Promise.all([closed, running]);
  assert.deepEqual([failures, started, await stored("results"), await committed("jobs")], [[], 2, 2, 2]);
  assert.deepEqual([client.state, consumer.state], ["closed", "closed"]);
  await assert.rejects(producer.send({ topic: "results", body: "late" }), /the client is closed/);
});

test("client.close completes every accepted send and transaction, and refuses new ones", async () => {
  await fill("accepted");
  const client = await cluster.connect();
  const [plain, compressing, gate] = [client.producer(), client.producer({ compress: 1 }), deferred()];
  const message = { topic: "accepted", body: "x".repeat(100) };
  const sends = Array.from({ length: 1_500 }, () => plain.send(message));
  sends.push(compressing.send(message), compressing.sendBatch([message]));
  sends.push(plain.send(message, { queue: (queues) => queues[0] }));
  sends.push(plain.transaction(message, () => gate.then(() => plain.send(message))));
  const closed = client.close();
  await assert.rejects(
    plain.transaction(message, () => undefined),
    /the client is closed/,
  );
  gate.resolve();
  await Promise.all([closed, ...sends]);
  assert.equal(await stored("accepted"), 1_505);
});

test("a shutdown that times out aborts the handler, and the group receives its message again", async () => {
  const options = await fill("endless", "a");
  const consumer = admin.consumer("endless", options);
  const started = deferred();
  const running = consumer.run((message) => {
    started.resolve(message);
    return deferred();
  });
  const { signal } = await started;
  await Promise.all([consumer.close({ timeout: 10 }), running]);
  assert.equal(signal.reason.codeName, "CLOSED");
  const [again] = await take(admin.consumer("endless", options), 1);
  assert.deepEqual([again.text(), again.reconsumeTimes], ["a", 0]);
});

test("a handler that stops because its signal aborted is not reported as failed", async () => {
  const consumer = admin.consumer("canceled", await fill("canceled", "a"));
  const [started, failures] = [deferred(), []];
  const handler = async ({ signal }) => {
    started.resolve();
    await once(signal, "abort");
    throw signal.reason;
  };
  const running = consumer.run(handler, { failed: (error) => failures.push(error) });
  await started;
  await Promise.all([consumer.close({ timeout: 0 }), running]);
  assert.deepEqual(failures, []);
});

test("close with a timeout waits for the current message of a loop", async () => {
  const consumer = admin.consumer("looped", await fill("looped", "a", "b"));
  let closed;
  for await (const _message of consumer) {
    closed = consumer.close({ timeout: 60_000 });
    await admin.admin.clusters();
  }
  await closed;
  assert.equal(await committed("looped"), 1);
});

test("run rejects with the signal's reason only after its handlers have finished", async () => {
  const stop = new AbortController();
  const consumer = admin.consumer("aborted", { ...(await fill("aborted", "a")), signal: stop.signal });
  let isFinished = false;
  const handler = async () => {
    stop.abort(new Error("stop"));
    await admin.admin.clusters();
    isFinished = true;
  };
  await assert.rejects(consumer.run(handler, { concurrency: 2 }), /stop/);
  assert.ok(isFinished);
  assert.equal(await committed("aborted"), 1);
});

test("a handler that exceeds its time limit is aborted and fails, and the next message is processed", async () => {
  const consumer = admin.consumer("limited", await fill("limited", "hangs", "next"));
  const [next, failures] = [deferred(), []];
  const handler = (message) => (message.text() === "next" ? next.resolve() : deferred());
  const failed = (error, message) => failures.push([error.codeName, message.signal.reason === error]);
  void consumer.run(handler, { timeout: 20, failed });
  await next;
  assert.deepEqual(failures, [["HANDLER_TIMEOUT", true]]);
  await consumer.close();
});

test("a handler that runs for a minute is reported", async (t) => {
  const events = [];
  const client = await cluster.connect({ on: (event) => events.push(event) });
  const consumer = client.consumer("slow", await fill("slow", "a"));
  const [started, gate] = [deferred(), deferred()];
  t.mock.timers.enable({ apis: ["setInterval"] });
  void consumer.run(() => {
    started.resolve();
    return gate;
  });
  await started;
  t.mock.timers.tick(200_000);
  gate.resolve();
  await client.close();
  const errors = events.filter(({ kind }) => kind === "trouble").map(({ error }) => error.codeName);
  assert.deepEqual(errors, ["HANDLER_SLOW"]);
});

test("a message's signal aborts when its queue is lost, and its late ack is ignored", async () => {
  const consumer = admin.consumer("rewound", await fill("rewound", "a"));
  const { value: first } = await consumer.next();
  const aborted = once(first.signal, "abort");
  consumer.seek(first.queue, "first");
  await aborted;
  assert.equal(first.signal.reason.codeName, "QUEUE_LOST");
  const { value: second } = await consumer.next();
  first.ack();
  assert.equal(second.signal.aborted, false);
  await consumer.close();
  assert.equal(await committed("rewound"), 0);
});

for (const ordered of [false, true]) {
  test(`a queue moves to a new member only after its handler has finished (ordered: ${ordered})`, async () => {
    const topic = `moved-${ordered}`;
    const options = { ...(await fill(topic, "a", "b")), ordered };
    const [old, young] = [await cluster.connect({ clientId: "2" }), await cluster.connect({ clientId: "1" })];
    const [gate, log] = [deferred(), []];
    void old.consumer(topic, options).run(async (message) => {
      log.push(`old starts ${message.text()}`);
      await gate;
      log.push(`old ends ${message.text()}`);
    });
    await until(() => log.length === 1);
    const consumer = young.consumer(topic, options);
    void consumer.run((message) => log.push(`new ${message.text()}`));
    await (ordered ? until(async () => (await admin.admin.groupMembers(topic)).clients.length === 2) : consumer.ready);
    const closed = old.close();
    gate.resolve();
    await closed;
    await until(() => log.length === 3);
    assert.deepEqual(log, ["old starts a", "old ends a", "new b"]);
    await young.close();
  });
}

test("a consumer can be created again while the closed one finishes its handler", async () => {
  const options = await fill("remounted", "a", "b");
  const [gate, log] = [deferred(), []];
  const first = admin.consumer("remounted", options);
  void first.run((message) => log.push(`first ${message.text()}`) && gate);
  await until(() => log.length === 1);
  void first.close();
  // React's StrictMode closes this one before it is ready. That must cause no unhandled rejection.
  const discarded = admin.consumer("remounted", options);
  void discarded.ready.then(() => log.push("ready")).then(() => log.push("chained"));
  void discarded.close();
  const second = admin.consumer("remounted", options);
  void second.run((message) => log.push(`second ${message.text()}`));
  assert.equal(second.state, "starting");
  gate.resolve();
  await until(() => log.length === 2);
  assert.deepEqual(log, ["first a", "second b"]);
  await second.close();
});

test("trouble and state recover without a message", async () => {
  const recovered = deferred();
  const client = await cluster.connect({ on: (event) => event.kind === "recovered" && recovered.resolve(event) });
  assert.equal(client.state, "connected");
  const consumer = client.consumer("not-yet", { group: "waiting" });
  await until(() => consumer.trouble);
  assert.deepEqual([client.state, consumer.state], ["degraded", "troubled"]);
  await client.admin.createTopic("not-yet");
  assert.deepEqual(await recovered, { kind: "recovered", topic: "not-yet", group: "waiting" });
  await consumer.ready;
  assert.deepEqual([client.state, consumer.state, consumer.trouble], ["connected", "running", undefined]);
  await client.close();
});

test("a paused pop consumer returns its buffered messages to the group", async () => {
  const options = { ...(await fill("popped", "a", "b", "c")), allocate: "pop" };
  const other = await cluster.connect();
  const paused = other.consumer("popped", options);
  (await paused.next()).value.ack();
  paused.pause();
  const rest = await take(admin.consumer("popped", options), 2);
  assert.deepEqual(rest.map((message) => `${message.text()}${message.reconsumeTimes}`).sort(), ["b0", "c0"]);
  await other.close();
});

test("runBatch delivers full batches, and a partial batch after the wait", async () => {
  const consumer = admin.consumer("batched", await fill("batched", ..."1234567"));
  const batches = [];
  const handler = (messages, { signal }) => {
    assert.equal(signal.aborted, false);
    batches.push(messages.map((message) => message.text()).join(""));
  };
  void consumer.runBatch(handler, { size: 3, wait: 20, concurrency: 2 });
  await until(() => batches.length === 3);
  await consumer.close();
  assert.deepEqual([batches, await committed("batched")], [["123", "456", "7"], 7]);
});

test("close processes a partial batch, and a failed batch retries only its unacknowledged messages", async () => {
  const options = { ...(await fill("partial", "done", "failed")), retries: 0 };
  const consumer = admin.consumer("partial", options);
  const failures = [];
  const handler = ([first]) => {
    first.ack();
    throw new Error("no");
  };
  const failed = (error, messages) => failures.push([error.message, messages.length]);
  const running = consumer.runBatch(handler, { wait: 3_600_000, failed });
  await consumer.ready;
  // On the same connection, the first response follows the commit of the start offset, and the second follows the pull.
  await stored("partial");
  await stored("partial");
  await Promise.all([consumer.close(), running]);
  const [dead] = await take(admin.consumer("%DLQ%partial", { group: "reader", from: "first" }), 1);
  assert.deepEqual([failures, dead.text(), await committed("partial")], [[["no", 2]], "failed", 2]);
});

test("the consume hook wraps handlers and sees their errors", async () => {
  const log = [];
  const consume = (messages, next) => {
    log.push(`before ${messages[0].text()}`);
    return next().finally(() => log.push("after"));
  };
  const client = await cluster.connect({ hooks: { consume } });
  const consumer = client.consumer("hooked", await fill("hooked", "a"));
  void consumer.run(() => Promise.reject(new Error("no")), { failed: (error) => log.push(error.message) });
  await until(() => log.length === 3);
  assert.deepEqual(log, ["before a", "after", "no"]);
  await client.close();
});

test("close frees the memory of the messages that the client has buffered", async () => {
  const options = await fill("buffered", ...Array(4).fill(new Uint8Array(1 << 20)));
  const { memory } = await (await import(new URL("wasm/client.js", folder))).default();
  const closed = [];
  async function cycle() {
    const client = await cluster.connect();
    await client.consumer("buffered", { ...options, broadcast: true }).next();
    await client.close();
    // A program may keep its closed client, so the garbage collector cannot be what frees the memory.
    closed.push(client);
    return memory.buffer.byteLength;
  }
  for (let round = 0; round < 5; round++) await cycle();
  const before = await cycle();
  for (let round = 0; round < 30; round++) await cycle();
  assert.ok((await cycle()) - before < 8 << 20);
});
