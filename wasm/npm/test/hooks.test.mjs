// The send hook wraps every kind of send exactly once.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { startTabCluster, take, UsageError } from "./package.mjs";

const cluster = await startTabCluster();
after(() => cluster.close());

test("the send hook runs once for each kind of send and can add properties", async () => {
  const calls = [];
  const send = async (messages, next) => {
    const result = await next(messages.map((message) => ({ ...message, properties: { traceparent: "00-1" } })));
    calls.push(messages.map(({ body }) => body).join("+"));
    return result;
  };
  const client = await cluster.connect({ hooks: { send } });
  const topic = "hooked";
  await client.admin.createTopic(topic, { readQueues: 1, writeQueues: 1 });
  const producer = client.producer({ compress: 1 });
  assert.equal((await producer.send({ topic, body: "single" })).offset, 0n);
  await producer.send({ topic, body: "chosen" }, { queue: ([first]) => first });
  const batch = ["a", "b"].map((body) => ({ topic, body }));
  assert.equal((await producer.sendBatch(batch, { queue: ([first]) => first })).length, 2);
  assert.equal(await producer.transaction({ topic, body: "transaction" }, () => 7), 7);
  await producer.send({ topic, body: "oneway" }, { oneway: true });
  const reply = producer.request({ topic, body: "request" }, { timeout: 30_000 });

  const received = await take(client.consumer(topic, { group: "hooked", from: "first" }), 7);
  await received.find((message) => message.text() === "request").reply("reply");
  assert.equal((await reply).text(), "reply");
  assert.deepEqual(calls, ["single", "chosen", "a+b", "transaction", "oneway", "request"]);
  assert.deepEqual(new Set(received.map(({ properties }) => properties.traceparent)), new Set(["00-1"]));
});

test("errors pass through the send hook in both directions", async () => {
  const seen = [];
  const send = (messages, next) => {
    if (messages[0].body === "veto") throw new RangeError("vetoed");
    return next(messages[0].body === "none" ? [] : messages).catch((error) => {
      seen.push(error);
      throw error;
    });
  };
  const producer = (await cluster.connect({ hooks: { send } })).producer();
  await assert.rejects(producer.send({ topic: "t", body: "veto" }), RangeError);
  await assert.rejects(producer.send({ topic: "t", body: "none" }), /pass an array of one message to next/);
  await assert.rejects(producer.send({ topic: "t", body: 5 }), (error) => error === seen.at(-1));
  await assert.rejects(producer.send(null), /missing topic/);
});

test("connect rejects hooks that are not functions", async () => {
  for (const hooks of [{ send: 1 }, { consume: "x" }, () => undefined]) {
    await assert.rejects(cluster.connect({ hooks }), UsageError);
  }
});
