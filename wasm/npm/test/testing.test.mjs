// skylark-mq/testing in Node's runner. tests/browser/test-runners.test.mjs covers Vitest and the guide's example.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { test } from "node:test";
import { folder, TimeoutError, UsageError } from "./package.mjs";

const globals = () => [Date, Date.now, performance.now, setTimeout, setImmediate, queueMicrotask, MessageChannel];
const originalGlobals = globals();
const { startTestBroker } = await import(new URL("testing/index.js", folder));

const topic = "orders";
const group = "billing";
const silent = { failed: () => undefined };
const realWork = () => readFile(new URL(import.meta.url));

/**
 * Starts a broker. `handler` logs each message as "BODY@SECONDS", and fails for the body "bad".
 *
 * @param {import("node:test").TestContext} t
 * @param {object} [options]
 */
async function setUp(t, options) {
  const broker = await startTestBroker({ idleTimeout: 60_000, ...options });
  t.after(() => broker.close());
  const [client, sender] = [await broker.connect(), await broker.connect()];
  const [producer, start, log] = [sender.producer(), broker.now, []];
  const send = (body, fields, options) => producer.send({ topic, body, ...fields }, options);
  const handler = async (message) => {
    await realWork();
    log.push(`${message.text()}@${(broker.now - start) / 1000}`);
    if (message.text() === "bad") throw new Error("declined");
  };
  const dead = async () => (await broker.deadLetters(group)).map((message) => message.text());
  return { broker, client, send, handler, log, dead, start };
}

test("advance takes a delayed message through all retries to the dead-letter queue", async (t) => {
  const { broker, client, send, handler, log, dead, start } = await setUp(t);
  client.consumer(topic, { group }).run(handler, silent);
  await send("bad", { delay: 60_000 });
  assert.deepEqual(await dead(), []);
  await broker.advance("5h");
  const minutes = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 20, 30, 60, 120];
  let seconds = 0;
  for (const delay of [60, 10, 30, ...minutes.map((count) => count * 60)]) {
    seconds += delay;
    assert.equal(log.shift(), `bad@${seconds}`);
  }
  assert.equal(broker.now - start, 5 * 3_600_000);
  const [message] = await broker.deadLetters(group);
  assert.deepEqual([message.originalTopic, message.properties.DLQ_ERROR], [topic, "Error: declined"]);
  await (await broker.operator()).resendDeadLetters(group, "pending");
  await broker.advance("1s");
  assert.deepEqual(log, ["bad@18001"]);
});

test("delayed messages arrive exactly when they are due", async (t) => {
  const { broker, client, send, handler, log, start } = await setUp(t);
  client.consumer(topic, { group }).run(handler);
  await send("days", { deliverAt: new Date(start.getTime() + 250_000_000) });
  await send("level", { delayLevel: 17 });
  await send("delay", { delay: 600_000 });
  await broker.advance(599_999);
  assert.deepEqual(log, []);
  await broker.advance("1ms");
  assert.deepEqual(log, ["delay@600"]);
  await broker.advance("366d");
  await send("last");
  await broker.idle();
  assert.deepEqual(log, ["delay@600", "level@3600", "days@250000", "last@31623000"]);
});

for (const [name, options, expected] of [
  ["an ordered consumer", { ordered: true }, ["bad@0", "bad@300", "bad@600", "good@600"]],
  ["a lite group", { lite: ["ann"] }, ["bad@0", "bad@300", "bad@600", "good@600"]],
  ["a pop consumer", { allocate: "pop" }, ["bad@0", "good@0", "bad@300", "bad@600"]],
]) {
  test(`${name} retries on the virtual clock`, async (t) => {
    const { broker, client, send, handler, log, dead } = await setUp(t);
    await client.admin.createTopic(topic);
    const consumer = client.consumer(topic, { group, retries: 2, ...options });
    consumer.run(handler, { ...silent, delay: 300_000 });
    await consumer.ready;
    for (const body of ["bad", "good"])
      await (options.lite ? send(body, { lite: "ann" }) : send(body, {}, { by: "ann" }));
    await broker.advance("11m");
    assert.deepEqual([log, await dead()], [expected, ["bad"]]);
  });
}

test("the clock stands still while consumers wait for their topics", async (t) => {
  const { broker, client, handler, log, start } = await setUp(t);
  client.consumer("missing", { group: "other" });
  client.consumer(topic, { group }).run(handler);
  await client.producer().send({ topic, body: "a" });
  await broker.idle();
  assert.deepEqual([log, broker.now], [["a@0"], start]);
});

test("idle delivers to a pop consumer that pauses between two polls", async (t) => {
  const { broker, client, send, handler, log } = await setUp(t);
  await client.admin.createTopic(topic);
  client.consumer(topic, { group, allocate: "pop" }).run(handler);
  await broker.advance("15s");
  await send("a");
  await broker.idle();
  assert.deepEqual(log, ["a@15"]);
});

test("advance waits for the checks of an abandoned transaction", async (t) => {
  const { broker, client, handler, log } = await setUp(t, { settings: { transactionCheckInterval: 300_000 } });
  client.consumer(topic, { group }).run(handler);
  const crashed = await broker.connect();
  await new Promise((started) => {
    const producer = crashed.producer({ group: "shop", check: () => undefined });
    producer.transaction({ topic, body: "paid" }, () => new Promise(started));
  });
  await crashed.close({ timeout: 0 });
  const answers = [undefined, true];
  client.producer({ group: "shop", check: () => realWork().then(() => answers.shift()) });
  await broker.advance("11m");
  assert.deepEqual([answers, log], [[], ["paid@600"]]);
});

test("idle waits for a chain of a loop, a partial batch and a handler, with mocked timers", async (t) => {
  t.mock.timers.enable();
  const { broker, client, send, handler, log } = await setUp(t);
  void (async () => {
    for await (const message of client.consumer("first", { group: "loop" })) {
      await realWork();
      await send(message.text(), { topic: "second" });
    }
  })();
  client.consumer("second", { group: "batch" }).runBatch(([message]) => realWork().then(() => send(message.text())));
  client.consumer(topic, { group }).run(handler);
  await send("a", { topic: "first" });
  await broker.idle();
  assert.deepEqual(log, ["a@0"]);
});

test("idle waits for the asynchronous validator of a typed loop", async (t) => {
  const { defineTopic } = await import(new URL("typed/index.js", folder));
  const { broker, client, send, dead } = await setUp(t);
  const validate = (value) => realWork().then(() => (value > 0 ? { value } : { issues: [{ message: "too small" }] }));
  const amounts = defineTopic(topic, { "~standard": { version: 1, vendor: "test", validate } });
  const seen = [];
  void (async () => {
    for await (const { data } of amounts.consumer(client, { group })) seen.push(data);
  })();
  await Promise.all([send("0"), send("7")]);
  await broker.idle();
  assert.deepEqual([seen, await dead()], [[7], ["0"]]);
});

for (const ordered of [false, true]) {
  test(`idle handles every message while members join and leave (ordered: ${ordered})`, async (t) => {
    const { broker, client, send, handler, log } = await setUp(t);
    await client.admin.createTopic(topic);
    const handlesAll = async () => {
      await Promise.all(Array.from({ length: 16 }, () => send("a")));
      await broker.idle();
      assert.equal(log.splice(0).length, 16);
    };
    const members = [];
    for (let count = 0; count < 4; count++) {
      members.push(await broker.connect());
      const consumer = members[count].consumer(topic, { group, ordered });
      consumer.run(handler);
      await consumer.ready;
      await handlesAll();
    }
    for (const member of members.slice(1)) {
      await member.close();
      await handlesAll();
    }
  });
}

test("deadLetters returns more than one page, oldest first", async (t) => {
  const { broker, client, send, dead } = await setUp(t);
  const bodies = Array.from({ length: 1100 }, (_, index) => String(index));
  await client.admin.createTopic(topic);
  await Promise.all(bodies.map((body) => send(body, {}, { by: "ann" })));
  client.consumer(topic, { group, from: "first", retries: 0 }).run((message) => message.nack());
  await broker.idle();
  assert.deepEqual(await dead(), bodies);
});

test("calls complete without idle, and a test can keep a message while time passes", async (t) => {
  const { broker, client, send } = await setUp(t);
  const next = client.consumer(topic, { group }).next();
  await broker.idle();
  await send("a");
  assert.equal((await next).value.text(), "a");
  await broker.advance("1m");
  await client.admin.createTopic("closed", { perm: 4 });
  await assert.rejects(send("a", { topic: "closed" }), { name: "RefusedError" });
  await client.close();
});

test("idle names a handler that never ends, and close does not wait for it", async (t) => {
  const { broker, client, send } = await setUp(t, { idleTimeout: 50 });
  await send("a");
  const consumer = client.consumer(topic, { group, from: "first" });
  const signal = await new Promise((started) => consumer.run(({ signal }) => new Promise(() => started(signal))));
  const error = await broker.idle().catch((error) => error);
  assert.ok(error instanceof TimeoutError);
  assert.match(error.message, /a handler for topic "orders" in group "billing" is still running/);
  await broker.close();
  assert.deepEqual([signal.aborted, client.state], [true, "closed"]);
});

test("idle rejects if handlers send in a cycle", async (t) => {
  const { broker, client, send } = await setUp(t, { idleTimeout: 50 });
  await send("a");
  client.consumer(topic, { group, from: "first" }).run(() => send("a"), silent);
  await assert.rejects(broker.idle(), { codeName: "IDLE_TIMEOUT", message: /cycle/ });
});

test("two brokers share neither messages nor a clock, and change no globals", async (t) => {
  const [first, second] = await Promise.all([setUp(t), setUp(t)]);
  for (const [body, { client, send, handler }] of Object.entries({ first, second })) {
    client.consumer(topic, { group }).run(handler);
    await send(body, { delay: 60_000 });
  }
  await Promise.all([first.broker.advance("1h"), second.broker.advance("59s")]);
  assert.deepEqual([first.log, second.log], [["first@60"], []]);
  await first.broker.close();
  await second.broker.advance("1s");
  assert.deepEqual(second.log, ["second@60"]);
  assert.deepEqual(globals(), originalGlobals);
});

test("invalid calls are refused", async (t) => {
  const { broker } = await setUp(t);
  for (const duration of ["5", "5 hours", "367d", -1, 0.5, Number.NaN, undefined]) {
    await assert.rejects(broker.advance(duration), /invalid duration/);
  }
  for (const options of [{ idleTimeout: "1s" }, { settings: 1 }, { settings: { unknown: 1 } }]) {
    await assert.rejects(startTestBroker(options), UsageError);
  }
  await Promise.all([broker.idle(), assert.rejects(broker.idle(), /in progress/)]);
  await broker.close();
  for (const call of [broker.idle, broker.connect, broker.operator]) await assert.rejects(call(), /is closed/);
});
