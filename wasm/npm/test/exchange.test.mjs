// Beyond sending and consuming: transactions, requests, messages taken back, other places in a queue, filters, shares.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { connect, folder, startTabCluster, take, UsageError } from "./package.mjs";

let cluster;
let client;
let other;
before(async () => {
  cluster = await startTabCluster();
  [client, other] = await Promise.all([cluster.connect(), cluster.connect()]);
});
after(() => cluster.close());

const texts = (messages) => messages.map((message) => message.text());

test("consumers receive of a transaction what its work has confirmed", async () => {
  const producer = client.producer({ group: "payers" });
  const answer = await producer.transaction({ topic: "paid", body: "yes" }, async ({ status }) => `${status}, and written down`);
  assert.equal(answer, "SEND_OK, and written down");
  const failing = producer.transaction({ topic: "paid", body: "no" }, () => Promise.reject(new Error("no money")));
  await assert.rejects(failing, { message: "no money" });
  await producer.send({ topic: "paid", body: "last" });
  assert.deepEqual(texts(await take(client.consumer("paid", { group: "paid", from: "first" }), 2)).sort(), ["last", "yes"]);
  await assert.rejects(producer.transaction({ topic: "paid", body: "x" }), UsageError);
});

test("a transaction whose client has ended is decided by another producer of the group", async () => {
  const impatient = await startTabCluster({ preset: "masters", settings: { transactionTimeOut: 300, transactionCheckInterval: 300 } });
  const [gone, heir] = await Promise.all([impatient.connect(), impatient.connect()]);
  let id;
  const working = gone.producer({ group: "heirs" }).transaction({ topic: "left", body: "7" }, async ({ messageId }) => {
    id = messageId;
    await gone.close({ timeout: 0 });
  });
  await assert.rejects(working, { codeName: "COMMIT_UNCONFIRMED" });
  const asked = new Promise((resolve) => {
    heir.producer({ group: "heirs", check: async (message) => (resolve([message.text(), message.topic, message.messageId]), true) });
  });
  assert.deepEqual(await asked, ["7", "left", id]);
  assert.deepEqual(texts(await take(heir.consumer("left", { group: "left", from: "first" }), 1)), ["7"]);
  await impatient.close();
});

test("a request is answered, or its sender is told that nobody did", async () => {
  await client.admin.createTopic("sums");
  const consumer = other.consumer("sums", { group: "adders" });
  await consumer.ready;
  const working = consumer.run(async (message) => {
    if (message.text() !== "silence") await message.reply(`${message.text()} = 4`);
  });
  const producer = client.producer();
  const answers = await Promise.all(["2+2", "1+3"].map((body) => producer.request({ topic: "sums", body })));
  assert.deepEqual(texts(answers), ["2+2 = 4", "1+3 = 4"]);
  const late = producer.request({ topic: "sums", body: "silence" }, { timeout: 50 });
  await assert.rejects(late, ({ name, message }) => name === "TimeoutError" && /no reply in 50 ms/.test(message));
  await assert.rejects(producer.request({ topic: "sums", body: "silence" }, { signal: AbortSignal.timeout(20) }), { name: "TimeoutError" });
  await consumer.close();
  await working;
  await producer.send({ topic: "plain", body: "x" });
  const [plain] = await take(client.consumer("plain", { group: "plain", from: "first" }), 1);
  await assert.rejects(plain.reply("y"), /not sent with producer\.request/);
});

test("a message that waits for its time is taken back", async () => {
  const producer = client.producer();
  const sent = await producer.send({ topic: "late", body: "never", delay: 60_000 });
  await producer.recall("late", sent.recallHandle);
  await assert.rejects(producer.recall("late", "?"), UsageError);
  assert.equal((await producer.send({ topic: "late", body: "now" })).recallHandle, undefined);
});

test("a consumer goes on from another place", async () => {
  await client.admin.createTopic("again", { readQueues: 1, writeQueues: 1 });
  const sent = await client.producer().sendBatch(["a", "b", "c", "d"].map((body) => ({ topic: "again", body })));
  const consumer = client.consumer("again", { group: "readers", from: "first" });
  const read = async (count) => {
    const bodies = [];
    while (bodies.length < count) bodies.push((await consumer.next()).value.text());
    return bodies.join("");
  };
  assert.equal(await read(4), "abcd");
  const { queue } = sent[0];
  for (const [place, rest] of [["first", "abcd"], [sent[2].offset, "cd"], [new Date(0), "abcd"]]) {
    consumer.seek(queue, place);
    assert.equal(await read(rest.length), rest, `${place}`);
  }
  assert.throws(() => consumer.seek({ ...queue, id: 9 }, "first"), /not assigned to this consumer/);
  assert.throws(() => consumer.seek(queue, "middle"), /"first", "last" or a valid Date/);
  await consumer.close();
});

test("a condition in SQL chooses messages by their properties", async () => {
  const producer = client.producer();
  for (const [body, price] of [["melon", "9"], ["apple", "2"], ["pear", "3"]]) {
    await producer.send({ topic: "fruit", body, tag: "fruit", properties: { price } }, { by: "one queue" });
  }
  const cheap = client.consumer("fruit", { group: "thrifty", from: "first", sql: "price < 5 AND TAGS = 'fruit'" });
  assert.deepEqual(texts(await take(cheap, 2)), ["apple", "pear"]);
  assert.throws(() => client.consumer("fruit", { group: "x", sql: "a = 1", tags: "b" }), UsageError);
  assert.throws(() => client.consumer("fruit", { group: "x", sql: "" }), /the SQL expression is empty/);
});

test("the members share the queues as they want", async () => {
  await client.admin.createTopic("shares", { readQueues: 4, writeQueues: 4 });
  const ids = (consumer) => consumer.assigned.map(({ id }) => id).join("");
  const halves = (queues, members, me) => queues.filter(({ id }) => id % members.length === members.indexOf(me));
  for (const allocate of ["circle", halves]) {
    const options = { group: `shared by ${typeof allocate}`.replaceAll(" ", "-"), allocate };
    const consumers = [client.consumer("shares", options), other.consumer("shares", options)];
    while (consumers.map(ids).sort().join() !== "02,13") await new Promise((resolve) => setTimeout(resolve, 5));
    await Promise.all(consumers.map((consumer) => consumer.close()));
  }
  assert.throws(() => client.consumer("shares", { group: "x", allocate: "mine" }), /"average", "circle", "hash", "pop" or a function/);
});

test("a consumer is told that its group's members subscribe to different things", async () => {
  await client.admin.createTopic("disputed", { readQueues: 2, writeQueues: 2 });
  const troubled = new Promise((resolve) => {
    void cluster.connect({ on: (event) => event.kind === "trouble" && resolve(event) }).then((late) => {
      // A consumer with its own allocation cannot switch to pop.
      late.consumer("disputed", { group: "arguing", tags: "blue", allocate: (queues) => queues });
    });
  });
  const first = client.consumer("disputed", { group: "arguing", tags: "red" });
  await first.ready;
  const { error, group } = await troubled;
  assert.deepEqual([group, error.codeName], ["arguing", "GROUP_DISAGREES"]);
  assert.match(error.message, /disputed: red/);
  await first.close();
});

test("who pops takes messages of any queue, and a slow member holds up nobody", async () => {
  await client.admin.createTopic("popped", { readQueues: 4, writeQueues: 4 });
  const options = { group: "poppers", allocate: "pop", from: "first", retries: 0, prefetch: 1 };
  const slow = client.consumer("popped", options);
  await slow.ready;
  assert.deepEqual(slow.assigned.map(({ id }) => id), [-1]);
  const producer = other.producer();
  await producer.send({ topic: "popped", body: "held" });
  const { value: held } = await slow.next();
  const quick = other.consumer("popped", options);
  await quick.ready;
  const bodies = ["a", "b", "c", "d", "e", "f"];
  for (const body of bodies) await producer.send({ topic: "popped", body });
  assert.deepEqual(texts(await take(quick, bodies.length)).sort(), bodies);
  held.nack();
  const dead = client.consumer("%DLQ%poppers", { group: "undertakers", from: "first" });
  assert.deepEqual(texts(await take(dead, 1)), ["held"]);
  await slow.close();
  assert.throws(() => client.consumer("popped", { ...options, ordered: true }), /a pop consumer does not support `ordered`/);
});

test("traces tell what became of a message", async () => {
  const traced = await cluster.connect({ trace: true });
  const { messageId } = await traced.producer({ group: "sellers" }).send({ topic: "traced", body: "x", tag: "red" });
  const consumer = traced.consumer("traced", { group: "readers", from: "first" });
  (await consumer.next()).value.ack();
  await consumer.close();
  await traced.close();
  const [trace] = await take(client.consumer("RMQ_SYS_TRACE_TOPIC", { group: "tracers", from: "first" }), 1);
  assert.ok(trace.keys.includes(messageId));
  const records = trace.text().split("\u0002").map((record) => record.split("\u0001"));
  assert.deepEqual(records.map(([kind]) => kind), ["Pub", "SubBefore", "SubAfter", ""]);
  assert.deepEqual(records[0].slice(3, 7), ["sellers", "traced", messageId, "red"]);
});

test("compressed bodies keep their order and are received as they were", async () => {
  await client.admin.createTopic("long", { readQueues: 1, writeQueues: 1 });
  const producer = client.producer({ compress: 1_000 });
  const bodies = ["long ".repeat(100_000), "short", "again ".repeat(1_000)];
  await Promise.all(bodies.map((body, n) => producer.send({ topic: "long", body, idempotencyKey: `${n}` })));
  const received = await take(client.consumer("long", { group: "long", from: "first" }), 3);
  assert.deepEqual(texts(received), bodies);
  assert.deepEqual(received.map(({ idempotencyKey }) => idempotencyKey), ["0", "1", "2"]);
});

test("a dedupKey returns the first result, and is refused where it cannot work", async () => {
  const [producer, message] = [client.producer(), { topic: "once", body: "x" }];
  assert.deepEqual(await producer.send(message, { dedupKey: "é" }), await other.producer().send(message, { dedupKey: "é" }));
  for (const dedupKey of ["", "\ud800", "é".repeat(128)]) await assert.rejects(producer.send(message, { dedupKey }), /invalid dedupKey/);
  await assert.rejects(producer.sendBatch([message], { dedupKey: "k" }), UsageError);
});

test("a batch that is too large for one request goes in several", async () => {
  const body = new Uint8Array(1 << 20);
  const batch = Array.from({ length: 9 }, () => ({ topic: "large", body }));
  const sent = await client.producer().sendBatch(batch);
  assert.equal(new Set(sent.map(({ messageId }) => messageId)).size, 9);
  const tooLarge = client.producer().sendBatch([...batch, { topic: "large", body: new Uint8Array(5 << 20) }]);
  await assert.rejects(tooLarge, { codeName: "MESSAGE_TOO_LARGE" });
  const stats = await client.admin.topicStats("large");
  assert.equal(stats.reduce((sum, { max }) => sum + max, 0n), 9n, "nothing of the refused batch was stored");
});

test("a function of the program chooses the queue", async () => {
  await client.admin.createTopic("own", { readQueues: 3, writeQueues: 3 });
  const producer = client.producer();
  const body = new Uint8Array(1);
  const sending = Array.from({ length: 30 }, (_, n) => {
    body[0] = n;    // as programs do that use one buffer for all
    return producer.send({ topic: "own", body }, { queue: (queues) => queues[n % queues.length] });
  });
  assert.deepEqual((await Promise.all(sending)).map(({ queue, offset }) => [queue.id, Number(offset)]), sending.map((_, n) => [n % 3, Math.floor(n / 3)]));
  const messages = await take(client.consumer("own", { group: "own", from: "first" }), 30);
  for (const { queue, offset, body } of messages) assert.equal(body[0], Number(offset) * 3 + queue.id);
  const batch = await producer.sendBatch([{ topic: "own", body: "a" }, { topic: "own", body: "b" }], { queue: (queues) => queues.at(-1) });
  assert.deepEqual(batch.map(({ queue }) => queue.id), [2, 2]);
  assert.equal((await producer.send({ topic: "made-by-this", body }, { queue: (queues) => queues.at(-1) })).queue.id, 3);
  const wrong = producer.send({ topic: "own", body }, { queue: (queues) => queues[3] });
  await assert.rejects(wrong, { name: "UsageError", message: /must return one of the 3 queues/ });
});

test("where nothing can be kept there is no outbox", async () => {
  await assert.rejects(connect(cluster.port(), { outbox: true }), /cannot open the outbox/);
  await assert.rejects(client.producer().send({ topic: "t", body: "x" }, { until: "kept" }), /connect with \{ outbox: true \}/);
});

test("who sends by key is told when keys have other queues", async () => {
  const { openCommands } = await import(new URL("commands.js", folder));
  const commands = await openCommands(cluster.port());
  const moved = [];
  const sender = await connect(cluster.port(), { on: (event) => event.kind === "moved" && moved.push(event) });
  const producer = sender.producer();
  await producer.send({ topic: "moving", body: "x" }, { by: "customer" });
  await commands.run("updateTopic", { topic: "moving", clusterName: "TabCluster", readQueueNums: 5, writeQueueNums: 5 });
  // The first consumer of a topic that the client has created makes it look for the topic's queues.
  await take(sender.consumer("moving", { group: "readers", from: "first" }), 1);
  await producer.send({ topic: "moving", body: "x" }, { by: "customer" });
  assert.deepEqual(moved.map(({ topic, queues }) => [topic, queues.map(({ id }) => id)]), [["moving", [0, 1, 2, 3, 4]]]);
  await sender.close();
});

test("the commands of skylark admin run from JavaScript", async () => {
  const { openCommands } = await import(new URL("commands.js", folder));
  const commands = await openCommands(cluster.port());
  const done = await commands.run("updateTopic", { topic: "managed", clusterName: "TabCluster", readQueueNums: 3, writeQueueNums: 3 });
  assert.match(done.done, /topic managed now has 3 read and 3 write queues/);
  const status = await commands.run("topicStatus", { topic: "managed" });
  assert.deepEqual(status.map(({ queue, max }) => `${queue} ${max}`), ["0 0", "1 0", "2 0"]);
  // A flag that is misspelt or missing must not become a default that does harm.
  await assert.rejects(commands.run("deleteAcl", { subject: "User:x", resource: "Topic:orders" }), /deleteAcl has no flag --resource/);
  await assert.rejects(commands.run("resetOffsetByTime", { group: "g", topic: "managed" }), /missing required flag --timestamp/);
  await assert.rejects(commands.run("resetOffsetByTime", { group: "g", topic: "managed", timestamp: "soon" }), /such as "15m"/);
  await commands.run("updateSubGroup", { groupName: "managers", clusterName: "TabCluster" });
  const reset = await commands.run("resetOffsetByTime", { group: "managers", topic: "managed", timestamp: "15m", force: false });
  assert.deepEqual(reset.map(({ offset }) => offset), [0, 0, 0]);
  const planned = await commands.run("deleteTopic", { topic: "managed", clusterName: "TabCluster" }, { dryRun: true });
  assert.match(planned[0], /^would send DELETE_TOPIC_IN_BROKER to /);
  const notes = [];
  await commands.run("updateTopic", { topic: "again", clusterName: "TabCluster", readQueueNums: 1 }, { note: (sentence) => notes.push(sentence) });
  assert.equal(notes.length, 0);
  await assert.rejects(commands.run("topicStatus"), (error) => error instanceof UsageError && /missing required flag --topic/.test(error.message));
  await assert.rejects(commands.run("nonsense"), /unknown command "nonsense"/);
  await assert.rejects(commands.run("topicStatus", { topic: "nowhere" }), /refused/);
  const { destroys, flags } = commands.all.find(({ name }) => name === "deleteTopic");
  assert.deepEqual([destroys, flags.filter(({ required }) => required).map(({ name }) => name)], ["topic", ["clusterName", "topic"]]);
});
