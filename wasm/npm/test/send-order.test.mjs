// A producer keeps the order of its calls, also when a send needs an asynchronous step or several requests.

import assert from "node:assert/strict";
import { getEventListeners } from "node:events";
import { after, test } from "node:test";
import { startTabCluster, take } from "./package.mjs";

const cluster = await startTabCluster();
after(() => cluster.close());
const client = await cluster.connect({ timeout: 30_000 });
const topic = "order";
await client.admin.createTopic(topic, { readQueues: 4, writeQueues: 4 });
const message = { topic, body: "x" };
const large = () => Array.from({ length: 5 }, () => ({ topic, body: new Uint8Array(1 << 20) }));

/** Asserts that the results are consecutive messages of one queue. */
function assertConsecutive(results) {
  const [first, ...others] = results.flat();
  assert.deepEqual(
    others.map(({ queue, offset }) => [queue.id, offset]),
    others.map((_, index) => [first.queue.id, first.offset + BigInt(index + 1)]),
  );
}

test("all parts of a large batch go to one queue", async () => {
  assertConsecutive(await client.producer().sendBatch(large()));
});

test("sends and batches keep their order with compression, queue functions and parts", async () => {
  const producer = client.producer({ compress: 100 });
  const by = "ann";
  const first = await producer.send(message, { by });
  const queue = (queues) => queues[first.queue.id];
  const results = await Promise.all([
    producer.send({ topic, body: "x".repeat(1000) }, { by }),
    producer.sendBatch([message], { by }),
    producer.send(message, { queue }),
    producer.send(message, { by }),
    producer.sendBatch([message, message], { queue }),
    producer.sendBatch(large(), { by }),
    producer.send(message, { queue: first.queue }),
  ]);
  assertConsecutive([first, ...results]);
});

test("a failed or aborted send does not reorder the others", async () => {
  const producer = client.producer({ compress: 100 });
  const by = "bob";
  const controller = new AbortController();
  const first = producer.send({ topic, body: "x".repeat(1 << 20) }, { by });
  const failed = assert.rejects(producer.send(message, { queue: () => undefined }), /the queue function must return/);
  const aborted = assert.rejects(producer.send(message, { by, signal: controller.signal }), { name: "AbortError" });
  const last = producer.send(message, { by });
  controller.abort();
  await Promise.all([failed, aborted]);
  assertConsecutive([await first, await last]);
});

test("a transaction with `by` goes to the key's queue", async () => {
  await client.admin.createTopic("keyed", { readQueues: 4, writeQueues: 4 });
  const producer = client.producer();
  const keyed = { topic: "keyed", body: "x" };
  const { queue } = await producer.send(keyed, { by: "ann" });
  for (let count = 0; count < 3; count++) await producer.transaction(keyed, () => undefined, { by: "ann" });
  const received = await take(client.consumer("keyed", { group: "keyed", from: "first" }), 4);
  assert.deepEqual(
    received.map((message) => message.queue),
    Array(4).fill(queue),
  );
});

test("sends that share a signal share one listener, which aborts them all", async () => {
  const producer = client.producer();
  const controller = new AbortController();
  const { signal } = controller;
  const sendMany = () => Array.from({ length: 50 }, () => producer.send(message, { signal }));
  const sent = sendMany();
  assert.equal(getEventListeners(signal, "abort").length, 1);
  await Promise.all(sent);
  await producer.send(message);
  assert.equal(getEventListeners(signal, "abort").length, 0);

  const aborted = sendMany();
  controller.abort();
  await Promise.all(aborted.map((send) => assert.rejects(send, { name: "AbortError" })));
});
