// A client and a tab cluster in one process: everything from `send` to the broker's log and back, without a server.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { Worker } from "node:worker_threads";
import { connect, folder, RefusedError, startTabCluster, take, UsageError } from "./package.mjs";

let cluster;
let client;
before(async () => {
  cluster = await startTabCluster({ name: "here" });
  client = await cluster.connect();
});
after(() => cluster.close());

test("a message arrives as it was sent", async () => {
  const producer = client.producer({ group: "senders" });
  const sent = await producer.send({
    topic: "whole", body: new Uint8Array([0, 1, 255]), tag: "TagA", keys: ["k1", "k2"], properties: { colour: "blå", __proto__x: "y" },
  });
  assert.equal(sent.status, "SEND_OK");
  assert.equal(sent.queue.topic, "whole");
  assert.equal(sent.offset, 0n);
  const [message] = await take(client.consumer("whole", { group: "readers", from: "first" }), 1);
  assert.deepEqual([...message.body], [0, 1, 255]);
  assert.equal(message.tag, "TagA");
  assert.deepEqual(message.keys, ["k1", "k2"]);
  assert.equal(message.properties.colour, "blå");
  assert.equal(message.properties.__proto__x, "y");
  assert.equal(message.messageId, sent.messageId);
  assert.equal(message.offsetMessageId, sent.offsetMessageId);
  assert.deepEqual(message.queue, sent.queue);
  assert.equal(message.offset, 0n);
  assert.equal(message.storeHost, "10.0.0.1:10911");
  assert.match(message.bornHost, /^10\.0\.0\.2:\d+$/);
  assert.equal(message.reconsumeTimes, 0);
  assert.ok(message.bornAt <= message.storedAt && Date.now() - message.storedAt.getTime() < 60_000);
});

test("an id that another client chose moves nothing else", async () => {
  const extFields = {
    producerGroup: "others", topic: "foreign", defaultTopic: "TBW102", defaultTopicQueueNums: "1", queueId: "0", sysFlag: "0",
    bornTimestamp: String(Date.now()), flag: "0", properties: "UNIQ_KEY\u0001two\nlines\u0002", reconsumeTimes: "0",
  };
  const header = Buffer.from(JSON.stringify({ code: 10, flag: 0, language: "JAVA", opaque: 1, version: 0, extFields }));
  const lengths = Buffer.alloc(8);
  lengths.writeInt32BE(4 + header.length + 1);
  lengths.writeInt32BE(header.length, 4);
  const frame = Uint8Array.from(Buffer.concat([lengths, header, Buffer.from("x")])).buffer;

  const { port1, port2 } = new MessageChannel();
  const port = cluster.port();
  port.postMessage({ address: "10.0.0.1:10911", port: port2 }, [port2]);
  await new Promise((resolve) => {
    // First comes `null`: the broker listens.
    port1.onmessage = ({ data }) => (data === null ? port1.postMessage(frame) : resolve());
  });
  const [message] = await take(client.consumer("foreign", { group: "readers", from: "first" }), 1);
  assert.equal(message.messageId, "two\nlines");
  assert.equal(message.storeHost, "10.0.0.1:10911");
  port1.close();
  port.close();
});

test("what was sent one way just before a client closes arrives", async () => {
  const own = await cluster.connect();
  const producer = own.producer();
  await producer.send({ topic: "last_words", body: "0" }, { oneway: true });
  const sent = Array.from({ length: 31 }, (_, i) => producer.send({ topic: "last_words", body: String(i + 1) }, { oneway: true }));
  await Promise.all([...sent, own.close()]);
  const messages = await take(client.consumer("last_words", { group: "readers", from: "first" }), 32);
  assert.equal(new Set(messages.map((message) => message.text())).size, 32);
});

test("a boolean or an empty string is not a number", () => {
  for (const compress of [false, true, ""]) assert.throws(() => client.producer({ compress }), /invalid compress: expected an integer/);
});

test("a buffer that is used again does not change what was sent", async () => {
  const producer = client.producer({ compress: 100 });
  const body = new Uint8Array(10);
  const sent = [1, 2, 3].map((number) => producer.send({ topic: "reused", body: body.fill(number) }));
  await Promise.all(sent);
  const messages = await take(client.consumer("reused", { group: "readers", from: "first" }), 3);
  assert.deepEqual(messages.map((message) => message.body[0]).sort(), [1, 2, 3]);
});

test("text goes and comes as UTF-8, in order within a queue", async () => {
  await client.admin.createTopic("texts", { readQueues: 1, writeQueues: 1 });
  const producer = client.producer();
  const bodies = Array.from({ length: 500 }, (_, i) => `文本 ${i}`);
  const sent = await Promise.all(bodies.map((body) => producer.send({ topic: "texts", body })));
  assert.deepEqual(sent.map(({ offset }) => offset), bodies.map((_, i) => BigInt(i)));
  assert.equal(new Set(sent.map(({ messageId }) => messageId)).size, 500);
  const messages = await take(client.consumer("texts", { group: "readers", from: "first", prefetch: 16 }), 500);
  assert.deepEqual(messages.map((message) => message.text()), bodies);
});

test("a batch is stored in order, with a result for each message", async () => {
  await client.admin.createTopic("batches", { readQueues: 1, writeQueues: 1 });
  const bodies = Array.from({ length: 32 }, (_, i) => `b${i}`);
  const results = await client.producer().sendBatch(bodies.map((body) => ({ topic: "batches", body, tag: "T" })));
  assert.deepEqual(results.map(({ offset }) => offset), bodies.map((_, i) => BigInt(i)));
  const messages = await take(client.consumer("batches", { group: "readers", from: "first" }), 32);
  assert.deepEqual(messages.map((message) => message.text()), bodies);
  assert.deepEqual(messages.map(({ messageId }) => messageId), results.map(({ messageId }) => messageId));
  assert.deepEqual(messages.map(({ offsetMessageId }) => offsetMessageId), results.map(({ offsetMessageId }) => offsetMessageId));
});

test("a one-way send resolves without an answer, and arrives", async () => {
  assert.equal(await client.producer().send({ topic: "oneway", body: "x" }, { oneway: true }), undefined);
  const [message] = await take(client.consumer("oneway", { group: "readers", from: "first" }), 1);
  assert.equal(message.text(), "x");
});

test("a message waits as long as it was told to, and never less", async () => {
  const producer = client.producer();
  const at = Date.now();
  await producer.send({ topic: "waiting", body: "level", delayLevel: 1 });
  await producer.send({ topic: "waiting", body: "date", deliverAt: new Date(at + 700) });
  await producer.send({ topic: "waiting", body: "delay", delay: 300 });
  await producer.send({ topic: "waiting", body: "past", deliverAt: new Date(at - 1) });
  const messages = await take(client.consumer("waiting", { group: "readers", from: "first" }), 4);
  const wanted = { past: 0, delay: 300, date: 700, level: 1_000 };
  for (const message of messages) {
    assert.ok(message.storedAt.getTime() >= at + wanted[message.text()], `${message.text()} came too early`);
  }
  assert.deepEqual(messages.map((message) => message.text()).sort(), Object.keys(wanted).sort());
  await assert.rejects(producer.sendBatch([{ topic: "waiting", body: "x", delay: 5 }]), UsageError);
  for (const wrong of [{ delayLevel: 1.5 }, { delay: -1 }, { deliverAt: new Date(NaN) }, { delay: 1, delayLevel: 1 }]) {
    await assert.rejects(producer.send({ topic: "waiting", body: "x", ...wrong }), UsageError);
  }
});

test("a chosen queue is the one", async () => {
  const broker = (await client.admin.clusters()).brokers[0].name;
  await client.admin.createTopic("chosen", { readQueues: 4, writeQueues: 4 });
  for (const id of [3, 1, 3]) {
    const { queue } = await client.producer().send({ topic: "chosen", body: "x" }, { queue: { topic: "chosen", broker, id } });
    assert.deepEqual(queue, { topic: "chosen", broker, id });
  }
});

test("tags select", async () => {
  const producer = client.producer();
  for (const tag of ["A", "B", "C", "A"]) await producer.send({ topic: "tagged", body: tag, tag });
  const messages = await take(client.consumer("tagged", { group: "readers", from: "first", tags: "A || C" }), 3);
  assert.deepEqual(messages.map(({ tag }) => tag).sort(), ["A", "A", "C"]);
});

test("an abort ends a wait with the signal's reason, and closes the consumer", async () => {
  const abort = new AbortController();
  const consumer = client.consumer("whole", { from: "last", group: "aborted", signal: abort.signal });
  const next = consumer.next();
  abort.abort("mine");
  await assert.rejects(next, (reason) => reason === "mine");
  assert.deepEqual(await consumer.next(), { done: true, value: undefined });
  assert.throws(() => client.consumer("whole", { group: "aborted", signal: AbortSignal.abort("before") }), (reason) => reason === "before");
});

test("an aborted send rejects with the signal's reason", async () => {
  const abort = new AbortController();
  const sending = client.producer().send({ topic: "whole", body: "x" }, { signal: abort.signal });
  abort.abort();
  await assert.rejects(sending, { name: "AbortError" });
});

test("every admin call ends with its signal's reason", async () => {
  const { admin } = client;
  const calls = (options) => [
    () => admin.clusters(options), () => admin.topics(options), () => admin.route("whole", options), () => admin.topicConfigs("b", options),
    () => admin.topicStats("whole", options), () => admin.createTopic("never", options), () => admin.consumeStats("g", "whole", options),
    () => admin.topicGroups("whole", options), () => admin.groupMembers("g", options), () => admin.brokerInfo("b", options),
    () => admin.queryMessages("whole", "k", options),
  ];
  for (const call of calls({ signal: AbortSignal.abort("before") })) await assert.rejects(call, (reason) => reason === "before", `${call}`);
  const abort = new AbortController();
  const asking = admin.topics({ signal: abort.signal });
  abort.abort("meanwhile");
  await assert.rejects(asking, (reason) => reason === "meanwhile");
  assert.ok(!(await admin.topics({ signal: new AbortController().signal })).includes("never"));
});

test("admin calls show the cluster", async () => {
  const { admin } = client;
  const { brokers } = await admin.clusters();
  assert.equal(brokers.length, 1);
  const [{ name: broker }] = brokers;
  assert.deepEqual(brokers[0], { name: broker, cluster: "here", addresses: [{ id: 0, address: "10.0.0.1:10911" }] });

  await admin.createTopic("looked-at", { readQueues: 3, writeQueues: 2 });
  assert.ok((await admin.topics()).includes("looked-at"));
  const route = await admin.route("looked-at");
  assert.deepEqual(route.queues, [{ broker, read: 3, write: 2, perm: 6 }]);
  assert.deepEqual(route.brokers, brokers);
  const config = (await admin.topicConfigs(broker)).find(({ topic }) => topic === "looked-at");
  assert.deepEqual(config, { topic: "looked-at", readQueues: 3, writeQueues: 2, perm: 6, order: false });

  const queue = { topic: "looked-at", broker, id: 1 };
  const { offset } = await client.producer().send({ topic: "looked-at", body: "x" }, { queue });
  const stats = await admin.topicStats("looked-at");
  const full = stats.find(({ queue: { id } }) => id === 1);
  assert.deepEqual([full.queue, full.min, full.max], [queue, 0n, offset + 1n]);
  assert.ok(Date.now() - full.lastUpdate.getTime() < 60_000);
  assert.equal(stats.find(({ queue: { id } }) => id === 0).lastUpdate, null);

  const consumer = client.consumer("looked-at", { group: "lookers", from: "first" });
  await consumer.next();
  void consumer.next();
  await consumer.close();
  const progress = await admin.consumeStats("lookers", "looked-at");
  assert.deepEqual(progress.find(({ queue: { id } }) => id === 1), { queue, broker: 1n, consumer: 1n });

  assert.deepEqual(await admin.topicGroups("looked-at"), ["lookers"]);
  assert.deepEqual(await admin.groupMembers("lookers"), { clients: [], broadcast: false });
  const watcher = client.consumer("looked-at", { group: "onlookers", broadcast: true });
  void watcher.next();
  await watcher.ready;
  assert.deepEqual(await admin.topicGroups("looked-at"), ["lookers", "onlookers"]);
  const { clients, broadcast } = await admin.groupMembers("onlookers");
  assert.deepEqual([clients.length, broadcast], [1, true]);
  await watcher.close();

  const { messageId } = await client.producer().send({ topic: "looked-at", body: "found", keys: ["k1", "k2"] });
  const found = await admin.queryMessages("looked-at", "k2");
  assert.deepEqual(found.map((message) => [message.text(), message.keys]), [["found", ["k1", "k2"]]]);
  assert.equal((await admin.queryMessages("looked-at", messageId, { unique: true, from: new Date(0) })).length, 1);
  assert.deepEqual(await admin.queryMessages("looked-at", "k2", { to: 1 }), []);
  assert.deepEqual(await admin.queryMessages("looked-at", "k"), []);
  await assert.rejects(() => admin.queryMessages("looked-at", "k1 k2"), UsageError);

  const info = await admin.brokerInfo(broker);
  assert.equal(typeof info.brokerVersionDesc, "string");
});

test("what a broker or NameServer refuses has its code", async () => {
  const strict = await startTabCluster({ autoCreateTopic: false });
  const asker = await strict.connect();
  for (const call of [() => asker.admin.route("nowhere"), () => asker.producer().send({ topic: "nowhere", body: "x" })]) {
    await assert.rejects(call, (error) => error instanceof RefusedError && error.message.includes("nowhere"));
  }
  await strict.close();
});

test("wrong arguments are the caller's to mend", async () => {
  const producer = client.producer();
  const wrong = [
    [() => producer.send({ topic: "with space", body: "x" }), /topic/],
    [() => producer.send({ topic: "t", body: "" }), /body/],
    [() => producer.send({ topic: "t", body: 5 }), /a string, Uint8Array or ArrayBuffer/],
    [() => producer.send({ topic: "t", body: "x", properties: { a: "b\u0002c\u0001d" } }), /U\+0001/],
    [() => producer.send({ topic: "t", body: "x", properties: { UNIQ_KEY: "1" } }), /UNIQ_KEY/],
    [() => producer.send({ topic: "t", body: "x", tag: "A||B" }), /tag/],
    [() => producer.send({ topic: "t", body: "x" }, { queue: { topic: "u", broker: "b", id: 0 } }), /queue of topic "u"/],
    [() => producer.send({ topic: "t", body: new Uint8Array(5 << 20) }), /bytes/],
    [() => producer.send({ body: "x" }), /missing topic/],
    [() => producer.sendBatch([]), /empty/],
    [() => producer.sendBatch([{ topic: "t", body: "x" }, { body: "x" }]), /missing topic/],
    [async () => client.consumer("t"), /missing topic or group/],
    [async () => client.consumer(undefined, { group: "g" }), /missing topic or group/],
    [async () => client.consumer("t", { group: "" }), /group/],
    [async () => client.consumer("t", { group: "g", from: new Date(NaN) }), /Date/],
    [async () => client.consumer("t", { group: "g", prefetch: 0 }), /prefetch/],
    [async () => client.producer({ group: "a b" }), /group/],
  ];
  for (const [call, message] of wrong) {
    await assert.rejects(call, (error) => error instanceof UsageError && !error.retryable && message.test(error.message), `${call}`);
  }
});

test("a number is sent as text where text belongs, and other types are refused by name", async () => {
  await client.admin.createTopic("numbers", { readQueues: 1, writeQueues: 1 });
  const producer = client.producer({ group: 7 });
  await producer.send({ topic: "numbers", body: new Uint8Array([120]).buffer, keys: 1001, tag: 5, properties: { n: 1n } });
  await producer.sendBatch([{ topic: "numbers", body: "y", keys: [1002, "k"], tag: 5 }]);
  const found = await client.admin.queryMessages("numbers", 1001);
  assert.deepEqual(found.map((message) => [message.text(), message.keys, message.tag, message.properties.n]), [["x", ["1001"], "5", "1"]]);
  await take(client.consumer("numbers", { group: "numbers", from: "first", tags: 5 }), 2);

  const { admin } = client;
  const wrong = {
    tag: [() => producer.send({ topic: "t", body: "x", tag: ["a"] })],
    keys: [() => producer.send({ topic: "t", body: "x", keys: { id: 1 } }), () => producer.sendBatch([{ topic: "t", body: "x", keys: [undefined] }])],
    "a b": [() => producer.send({ topic: "t", body: "x", keys: "a b" }), () => producer.send({ topic: "t", body: "x", keys: ["k", "a b"] })],
    '"p"': [() => producer.send({ topic: "t", body: "x", properties: { p: {} } })],
    "deliverAt": [() => producer.send({ topic: "t", body: "x", deliverAt: "2030-01-31T08:00:00Z" })],
    "queue.broker": [() => producer.send({ topic: "t", body: "x" }, { queue: { topic: "t", broker: {}, id: 0 } })],
    "queue.id": [() => producer.send({ topic: "t", body: "x" }, { queue: { topic: "t", broker: "b", id: "x" } })],
    group: [async () => client.producer({ group: {} }), () => admin.consumeStats({}), () => admin.groupMembers(["g"])],
    timeout: [async () => client.producer({ timeout: "soon" })],
    retries: [async () => client.producer({ retries: -1 })],
    tags: [async () => client.consumer("t", { group: "g", tags: ["a", "b"] })],
    prefetch: [async () => client.consumer("t", { group: "g", prefetch: 1.5 })],
    clientId: [() => cluster.connect({ clientId: {} })],
    topic: [() => admin.route({}), () => admin.topicStats(true), () => admin.topicGroups(undefined), () => admin.createTopic(["t"])],
    broker: [() => admin.brokerInfo({}), () => admin.topicConfigs(["b"]), () => admin.createTopic("t", { broker: {} })],
    readQueues: [() => admin.createTopic("t", { readQueues: "many" })],
    key: [() => admin.queryMessages("t", {}), () => admin.queryMessages("t", undefined)],
    from: [() => admin.queryMessages("t", "k", { from: new Date(NaN) })],
    array: [() => producer.sendBatch("x")],
    "missing topic": [() => producer.send(null), () => producer.send("x")],
  };
  for (const [field, calls] of Object.entries(wrong)) {
    for (const call of calls) {
      await assert.rejects(call, (error) => error instanceof UsageError && error.message.includes(field), `${call}`);
    }
  }
  assert.equal((await producer.send({ topic: "numbers", body: "the client goes on" })).status, "SEND_OK");
});

test("what is handed out can be logged as JSON", async () => {
  const logged = (value) => JSON.parse(JSON.stringify(value));
  const sent = await client.producer().send({ topic: "logged", body: "hello", tag: "A", keys: "k" });
  assert.deepEqual(logged(sent), { ...sent, offset: "0" });
  const consumer = client.consumer("logged", { group: "loggers", from: "first" });
  const { value: message } = await consumer.next();
  const { topic, offset, body, tag, keys, storedAt } = logged(message);
  assert.deepEqual([topic, offset, body, tag, keys, storedAt], ["logged", "0", "hello", "A", ["k"], message.storedAt.toISOString()]);
  await consumer.close();
  const { admin } = client;
  assert.equal(logged(await admin.topicStats("logged")).find(({ queue }) => queue.id === sent.queue.id).max, "1");
  assert.equal(typeof logged(await admin.consumeStats("loggers"))[0].consumer, "string");
  assert.match(logged(await admin.route("nowhere at all").catch((error) => error)).message, /nowhere at all/);
});

test("a closed client says so, and its consumers end", async () => {
  const short = await cluster.connect();
  const consumer = short.consumer("whole", { from: "last", group: "short" });
  const next = consumer.next();
  const producer = short.producer();
  await short.close();
  await short.close();
  await short.closed;
  assert.deepEqual(await next, { done: true, value: undefined });
  await assert.rejects(producer.send({ topic: "whole", body: "x" }), UsageError);
  await assert.rejects(short.admin.topics(), UsageError);
  assert.throws(() => short.consumer("whole", { group: "g" }), UsageError);
  await consumer.close();
});

test("`await using` closes, also where the symbol is a polyfill's", async () => {
  const disposed = await cluster.connect();
  await disposed[Symbol.asyncDispose]();
  await disposed.closed;
});

test("a port takes the cluster to another thread", async () => {
  const script = `
    import { parentPort, workerData } from "node:worker_threads";
    const { connect } = await import(workerData.entry);
    const client = await connect(workerData.port);
    const { status } = await client.producer().send({ topic: "elsewhere", body: "from a worker" });
    await client.close();
    parentPort.postMessage(status);
  `;
  const port = cluster.port();
  const worker = new Worker(new URL(`data:text/javascript,${encodeURIComponent(script)}`), {
    workerData: { entry: new URL("index.js", folder).href, port }, transferList: [port],
  });
  const status = await new Promise((resolve, reject) => worker.on("message", resolve).on("error", reject));
  assert.equal(status, "SEND_OK");
  await worker.terminate();
  const [message] = await take(client.consumer("elsewhere", { group: "readers", from: "first" }), 1);
  assert.equal(message.text(), "from a worker");
});

test("a server that is away for a moment fails no send, and a consumer says what may be wrong", async () => {
  const hub = cluster.port();
  const open = new Set();
  let away = false;
  /** A WebSocket that leads into the tab cluster. */
  class Socket {
    constructor(url) {
      if (away) return void queueMicrotask(() => this.onerror({}));
      const { port1, port2 } = new MessageChannel();
      this.port = port1;
      open.add(this);
      port1.onmessage = ({ data }) => (data === null ? this.onopen({}) : this.onmessage?.({ data }));
      hub.postMessage({ address: new URL(url).host, port: port2 }, [port2]);
    }
    send(piece) {
      this.port.postMessage(piece);
    }
    close() {
      this.port?.close();
    }
  }
  const client = await connect("ws://10.0.0.1:9876/ws", { WebSocket: Socket });
  const producer = client.producer({ timeout: 60_000 });
  await producer.send({ topic: "restarted", body: "0" });
  const consumer = client.consumer("restarted", { group: "restarted", from: "first" });
  assert.equal((await consumer.next()).value.text(), "0");
  away = true;
  for (const socket of open) socket.onclose({});
  const sending = producer.send({ topic: "restarted", body: "1" });
  while (consumer.trouble === undefined) await new Promise((resolve) => setImmediate(resolve));
  assert.match(consumer.trouble.message, /token.*--origin/);
  away = false;
  assert.equal((await sending).status, "SEND_OK");
  await client.close();
  hub.close();
});

test("a page that was held up takes the answers that came meanwhile, and keeps its connections", async () => {
  const client = await connect(cluster.port(), { timeout: 300 });
  const topics = client.admin.topics();
  await new Promise((resolve) => setImmediate(resolve));
  const until = performance.now() + 1000;
  while (performance.now() < until);
  assert.ok(Array.isArray(await topics));
  await client.close();
});

test("nothing is reached outside of a tab cluster", async () => {
  const { port1, port2 } = new MessageChannel();
  const port = cluster.port();
  const refused = new Promise((resolve) => (port1.onmessage = ({ data }) => resolve(data)));
  port.postMessage({ address: "127.0.0.1:22", port: port2 }, [port2]);
  assert.match(await refused, /outside the in-browser cluster/);
  port1.close();
  port.close();
});
