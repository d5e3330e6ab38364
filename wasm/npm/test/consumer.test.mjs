// Consumers of a tab cluster in one process: what is acknowledged, what comes again, and who of a group gets what.

import assert from "node:assert/strict";
import { Readable, Writable } from "node:stream";
import { pipeline } from "node:stream/promises";
import { after, before, test } from "node:test";
import { connect, folder, startTabCluster, take, UsageError } from "./package.mjs";

let cluster;
let client;
before(async () => {
  cluster = await startTabCluster({ name: "consumers" });
  client = await cluster.connect();
});
after(() => cluster.close());

test("asking for the next message acknowledges; what was in hand comes again (DEL-4)", async () => {
  await client.admin.createTopic("acked", { readQueues: 1, writeQueues: 1 });
  const producer = client.producer();
  for (let i = 0; i < 5; i++) await producer.send({ topic: "acked", body: `${i}` });
  const options = { group: "acks", from: "first" };
  const first = await take(client.consumer("acked", options), 3);
  assert.deepEqual(first.map((message) => message.text()), ["0", "1", "2"]);
  const second = await take(client.consumer("acked", options), 3);
  assert.deepEqual(second.map((message) => message.text()), ["2", "3", "4"]);
});

test("a stream that reads ahead acknowledges nothing (DEL-4)", async () => {
  await client.admin.createTopic("piped", { readQueues: 1, writeQueues: 1 });
  const producer = client.producer();
  for (let i = 0; i < 40; i++) await producer.send({ topic: "piped", body: `${i}` });
  const write = async (message) => {
    await new Promise(setImmediate);
    if (message.text() === "3") throw new Error("disk full");
    message.ack();
  };
  const writable = () => new Writable({ objectMode: true, write: (message, _, done) => void write(message).then(() => done(), done) });
  async function* relay(source) {
    await new Promise(setImmediate);
    for await (const message of source) yield message;
  }
  const pipes = {
    pipeline: (consumer) => pipeline(consumer, writable()),
    generator: (consumer) => pipeline(consumer, relay, writable()),
    readable: (consumer) => pipeline(Readable.from(consumer), writable()),
    web: (consumer) => ReadableStream.from(consumer).pipeTo(new WritableStream({ write }, { highWaterMark: 16 })),
  };
  for (const [group, pipe] of Object.entries(pipes)) {
    const consumer = client.consumer("piped", { group, from: "first" });
    await assert.rejects(pipe(consumer), { message: "disk full" });
    await consumer.close();
    const [next] = await take(client.consumer("piped", { group, from: "first" }), 1);
    assert.ok(Number(next.text()) <= 3, `${group} continues at ${next.text()}`);
  }
});

test("a stream that acknowledges nothing fails", async (t) => {
  const consumer = client.consumer("piped", { group: "forgetful", from: "first" });
  const reader = ReadableStream.from(consumer).getReader();
  await reader.read();
  t.mock.method(console, "error", () => undefined);
  const timers = t.mock.method(globalThis, "setTimeout");
  await reader.read();
  timers.mock.calls.find(({ arguments: [, ms] }) => ms === 30_000).arguments[0]();
  await assert.rejects(reader.read(), { name: "UsageError", message: /call ack\(\) in the stream's last stage/ });
});

test("createTopic keeps the settings that it is not given", async () => {
  const settings = async () => {
    const [{ name }] = (await client.admin.clusters()).brokers;
    const { readQueues, writeQueues, perm } = (await client.admin.topicConfigs(name)).find(({ topic }) => topic === "wide");
    return [readQueues, writeQueues, perm];
  };
  await client.admin.createTopic("wide", { writeQueues: 16 });
  await client.producer().send({ topic: "wide", body: "x" }, { queue: (queues) => queues[11] });
  await client.admin.createTopic("wide", { perm: 4 });
  await client.admin.createTopic("wide");
  assert.deepEqual(await settings(), [16, 16, 4]);
  await client.admin.createTopic("wide", { readQueues: 2, writeQueues: 2 });
  assert.deepEqual(await settings(), [12, 2, 4], "the queue with an unread message stays");
});

test("an iteration that throws leaves its message unacknowledged and the consumer closed", async () => {
  await client.producer().send({ topic: "thrown", body: "x" });
  const consumer = client.consumer("thrown", { group: "throwers", from: "first" });
  await assert.rejects(async () => {
    for await (const message of consumer) throw new Error(message.text());
  }, { message: "x" });
  assert.deepEqual(await consumer.next(), { done: true, value: undefined });
  const [again] = await take(client.consumer("thrown", { group: "throwers", from: "first" }), 1);
  assert.equal(again.text(), "x");
});

test("a live consumer receives what is sent after it came", async () => {
  await client.admin.createTopic("live", { readQueues: 2, writeQueues: 2 });
  const consumer = client.consumer("live", { group: "live", from: "last" });
  const next = consumer.next();
  await assigned(consumer, 2);
  assert.deepEqual(consumer.assigned.map(({ id }) => id), [0, 1]);
  await client.producer().send({ topic: "live", body: "now" });
  assert.equal((await next).value.text(), "now");
  await consumer.close();
  assert.deepEqual(consumer.assigned, []);
});

test("what another member reads now is not handed out any more, though it was fetched before", async () => {
  await client.admin.createTopic("shared", { readQueues: 2, writeQueues: 2 });
  const producer = client.producer();
  const [{ name: broker }] = (await client.admin.clusters()).brokers;
  const queue = (id) => ({ queue: { topic: "shared", broker, id } });
  await producer.sendBatch(["0", "1", "2", "3"].map((body) => ({ topic: "shared", body })), queue(0));
  const here = client.consumer("shared", { group: "sharers", from: "first" });
  assert.equal((await here.next()).value.text(), "0");
  assert.equal((await here.next()).value.text(), "1");

  await committed("sharers", { topic: "shared", broker, id: 0 }, 1n);

  // Queues go to members by the order of their names.
  const first = await cluster.connect({ clientId: "0" });
  const there = first.consumer("shared", { group: "sharers", from: "first" });
  await assigned(here, 1);
  await producer.send({ topic: "shared", body: "mine" }, queue(1));
  assert.equal((await here.next()).value.text(), "mine");
  const texts = (await take(there, 3)).map((message) => message.text());
  assert.deepEqual(texts, ["1", "2", "3"], "what was acknowledged before the other came is not read again");
  await first.close();
  await here.close();
});

test("pause holds messages back and resume hands them out", async () => {
  await client.admin.createTopic("paused", { readQueues: 1, writeQueues: 1 });
  const consumer = client.consumer("paused", { group: "paused", from: "first" });
  consumer.pause();
  let came = false;
  const next = consumer.next().then((result) => {
    came = true;
    return result;
  });
  await client.producer().send({ topic: "paused", body: "held" });
  // A second group sees the message, so it could have come.
  await take(client.consumer("paused", { group: "watcher", from: "first" }), 1);
  assert.equal(came, false);
  consumer.resume();
  assert.equal((await next).value.text(), "held");
  await consumer.close();
});

test("prefetch bounds what waits here", async () => {
  await client.admin.createTopic("bounded", { readQueues: 1, writeQueues: 1 });
  const producer = client.producer();
  await Promise.all(Array.from({ length: 200 }, (_, i) => producer.send({ topic: "bounded", body: `${i}` })));
  const messages = await take(client.consumer("bounded", { group: "bounded", from: "first", prefetch: 1 }), 200);
  assert.deepEqual(messages.map((message) => message.text()), Array.from({ length: 200 }, (_, i) => `${i}`));
});

test("a message is settled by itself: done, held, or given back to come again", async () => {
  await client.admin.createTopic("settled", { readQueues: 1, writeQueues: 1 });
  const producer = client.producer();
  for (const body of ["a", "b", "c", "d"]) await producer.send({ topic: "settled", body });
  const consumer = client.consumer("settled", { group: "settlers", from: "first" });
  const next = async () => (await consumer.next()).value;
  const a = await next();
  a.hold();
  const b = await next();
  const since = performance.now();
  b.nack({ delay: 1_000 });
  const c = await next();
  c.ack();
  c.nack();    // too late: it is done
  assert.equal((await next()).text(), "d");
  const again = await next();
  assert.equal(again.text(), "b", "only what was given back comes again");
  assert.equal(again.reconsumeTimes, 1);
  assert.ok(performance.now() - since >= 999);
  again.ack();
  await consumer.close();
  const [first] = await take(client.consumer("settled", { group: "settlers" }), 1);
  assert.equal(first.text(), "a", "what is held keeps the group's progress before it");
});

test("a handler gets messages side by side, and what it cannot consume ends among the dead letters and blocks nothing", async () => {
  await client.admin.createTopic("handled", { readQueues: 1, writeQueues: 1 });
  const producer = client.producer();
  await producer.sendBatch(["poison", ..."123456789"].map((body) => ({ topic: "handled", body })));
  const consumer = client.consumer("handled", { group: "handlers", from: "first", retries: 1 });
  const [done, failures] = [[], []];
  let [working, most] = [0, 0];
  const handler = async (message) => {
    most = Math.max(most, ++working);
    await new Promise((resolve) => setTimeout(resolve, 5));
    working -= 1;
    if (message.text() === "poison") throw new Error("no");
    done.push(message.text());
  };
  const running = consumer.run(handler, { concurrency: 4, delay: 1_000, failed: (error, { reconsumeTimes }) => failures.push([error.message, reconsumeTimes]) });
  const [dead] = await take(client.consumer("%DLQ%handlers", { group: "undertakers", from: "first" }), 1);
  assert.equal(dead.text(), "poison");
  assert.deepEqual(failures, [["no", 0], ["no", 1]]);
  assert.deepEqual(done.sort(), [..."123456789"]);
  assert.equal(most, 4);
  await consumer.close();
  await running;
  const other = client.consumer("handled", { group: "handlers" });
  await assert.rejects(other.run(), UsageError);
  await assert.rejects(other.run(handler, { retries: 1 }), /unknown run option retries/);
});

test("what is sent by one key is consumed in its order, by one member at a time, though a message fails", async () => {
  await client.admin.createTopic("in-order", { readQueues: 3, writeQueues: 3 });
  const producer = client.producer();
  const keys = ["a", "abc", "customer-7"];
  const seen = new Map(keys.map((key) => [key, []]));
  const [working, clients] = [new Set(), []];
  let failed = false;
  const handler = async (message) => {
    const [key, number] = message.text().split(" ");
    assert.ok(!working.has(message.queue.id), "one of a queue at a time");
    working.add(message.queue.id);
    await new Promise((resolve) => setTimeout(resolve, 1));
    working.delete(message.queue.id);
    if (key === "a" && number === "20" && !failed) {
      failed = true;
      throw new Error("not now");
    }
    seen.get(key).push(Number(number));
  };
  const count = 60;
  for (let number = 0; number < count; number++) {
    await Promise.all(keys.map((by) => producer.send({ topic: "in-order", body: `${by} ${number}` }, { by })));
    if (number % 20 === 0) {
      const own = await cluster.connect();
      clients.push(own);
      void own.consumer("in-order", { group: "orderly", from: "first", ordered: true }).run(handler, { concurrency: 3, failed: () => undefined });
    }
  }
  const done = () => keys.every((key) => new Set(seen.get(key)).size === count);
  while (!done()) await new Promise((resolve) => setTimeout(resolve, 5));
  for (const key of keys) {
    // What was in hand when a member joined may come again; nothing comes before what was sent before it.
    const first = [...new Set(seen.get(key))];
    assert.deepEqual(first, first.toSorted((a, b) => a - b), key);
  }
  assert.ok(failed);
  for (const own of clients) await own.close();
});

test("handlers at work when their consumer closes finish, and what they held is not acknowledged", async () => {
  await client.admin.createTopic("closing", { readQueues: 1, writeQueues: 1 });
  const producer = client.producer();
  await producer.sendBatch(["0", "1", "2", "3"].map((body) => ({ topic: "closing", body })));
  const consumer = client.consumer("closing", { group: "leavers", from: "first" });
  const done = [];
  const running = consumer.run(async (message) => {
    if (done.push(message.text()) === 3) void consumer.close();
    await new Promise((resolve) => setTimeout(resolve, 20));
    if (message.text() === "2") message.hold();
  }, { concurrency: 3 });
  await running;
  await consumer.closed;
  const [next] = await take(client.consumer("closing", { group: "leavers" }), 1);
  assert.equal(next.text(), "2");
  const waits = client.consumer("closing", { group: "leavers" });
  await waits.run(() => waits.close());    // one that waits for its own consumer ends too
});

test("a consumer that is ready misses nothing, also where it has no queue", async () => {
  await client.admin.createTopic("told", { readQueues: 1, writeQueues: 1 });
  const consumer = client.consumer("told", { group: "listeners" });
  await consumer.ready;
  await client.producer().send({ topic: "told", body: "x" });
  assert.equal((await consumer.next()).value.text(), "x");
  const other = await cluster.connect();
  const second = other.consumer("told", { group: "listeners" });
  await second.ready;
  while (consumer.assigned.length + second.assigned.length !== 1) await new Promise((resolve) => setTimeout(resolve, 1));
  await other.close();
  await consumer.close();
  const early = client.consumer("never-there", { group: "listeners" });
  await early.close();
  await assert.rejects(early.ready, UsageError);
});

test("who wants to know hears of connections, of queues, and of a topic that is not there", async () => {
  const events = [];
  let tell;
  const [heard, on] = [() => new Promise((resolve) => (tell = resolve)), (event) => (events.push(event), tell?.())];
  const own = await connect(cluster.port(), { on });
  const has = async (is) => {
    while (!events.some(is)) await heard();
    return events.find(is);
  };
  await has(({ kind, address }) => kind === "connected" && address === "10.0.0.1:9876");
  const consumer = own.consumer("mistyped", { group: "listeners" });
  const { error, topic } = await has(({ kind }) => kind === "trouble");
  assert.deepEqual([topic, error], ["mistyped", consumer.trouble]);
  assert.match(error.message, /no registered broker hosts topic 'mistyped'.*create the topic/);
  await own.admin.createTopic("mistyped", { readQueues: 2, writeQueues: 2 });
  const { group, queues } = await has(({ kind }) => kind === "assigned");
  assert.deepEqual([group, queues.length], ["listeners", 2]);
  await own.close();
});

test("members that join cause no more repeats than there are messages in hand", async () => {
  const [count, members] = [4_000, 3];
  await client.admin.createTopic("shared", { readQueues: 6, writeQueues: 6 });
  const producer = client.producer();
  for (let at = 0; at < count; at += 500) {
    await Promise.all(Array.from({ length: 500 }, (_, n) => producer.send({ topic: "shared", body: String(at + n) })));
  }
  const seen = new Map();
  const [clients, readers] = [[], []];
  const read = async (consumer) => {
    for await (const message of consumer) {
      seen.set(message.text(), (seen.get(message.text()) ?? 0) + 1);
      if (seen.size % 7 === 0) await new Promise((resolve) => setTimeout(resolve, 1));
      if (seen.size === count) break;
    }
  };
  for (let member = 0; member < members; member++) {
    const own = await cluster.connect();
    clients.push(own);
    const consumer = own.consumer("shared", { group: "growing", from: "first" });
    readers.push(read(consumer));
    while (seen.size < (count * (member + 1)) / 5) await new Promise((resolve) => setTimeout(resolve, 1));
  }
  await Promise.race(readers);
  const repeats = [...seen.values()].reduce((sum, times) => sum + times - 1, 0);
  assert.equal(seen.size, count);
  assert.ok(repeats <= 32, `${repeats} messages came twice`);
  for (const own of clients) await own.close();
});

test("sends above what may be under way wait for their turn", async () => {
  await client.admin.createTopic("many", { readQueues: 1, writeQueues: 1 });
  const producer = client.producer();
  const body = new Uint8Array(2);
  const sending = Array.from({ length: 5_000 }, (_, n) => {
    body.set([n >> 8, n]);    // as programs do that use one buffer for all
    return producer.send({ topic: "many", body });
  });
  const sent = await Promise.all(sending);
  assert.deepEqual(sent.map(({ offset }) => offset), sent.map((_, n) => BigInt(n)), "in their order");
  const messages = await take(client.consumer("many", { group: "counters", from: "first" }), sent.length);
  assert.deepEqual(messages.map((message) => message.body[0] * 256 + message.body[1]), sent.map((_, n) => n));
  const abort = new AbortController();
  const sends = Array.from({ length: 2_000 }, () => producer.send({ topic: "many", body: "x" }, { signal: abort.signal }));
  const other = producer.send({ topic: "many", body: "another's" });
  abort.abort("enough");
  const ends = await Promise.allSettled(sends);
  assert.ok(ends.every(({ status, reason }) => status === "rejected" && reason === "enough"));
  assert.equal((await other).status, "SEND_OK");
  assert.equal((await producer.send({ topic: "many", body: "last" })).status, "SEND_OK");
});

test("what has one key goes to one queue", async () => {
  await client.admin.createTopic("keyed", { readQueues: 4, writeQueues: 4 });
  const producer = client.producer();
  const queues = new Map();
  for (const by of ["a", "abc", "customer-7", "a", "abc"]) {
    const { queue } = await producer.send({ topic: "keyed", body: by }, { by });
    assert.equal(queues.get(by) ?? queue.id, queue.id);
    queues.set(by, queue.id);
  }
  // As Java's clients choose: the hash of the key, modulo the number of queues.
  assert.deepEqual([...queues.values()], [1, 2, 0]);
  const [one, two] = await producer.sendBatch([{ topic: "keyed", body: "1" }, { topic: "keyed", body: "2" }], { by: "a" });
  assert.deepEqual([one.queue.id, two.queue.id], [1, 1]);
});

test("two members of a group share the queues, and one takes over when the other leaves", async () => {
  await client.admin.createTopic("paired", { readQueues: 4, writeQueues: 4 });
  const other = await cluster.connect();
  const a = client.consumer("paired", { group: "pair", from: "first" });
  const b = other.consumer("paired", { group: "pair", from: "first" });
  await Promise.all([assigned(a, 2), assigned(b, 2)]);
  const ids = [...a.assigned, ...b.assigned].map(({ id }) => id).sort();
  assert.deepEqual(ids, [0, 1, 2, 3]);
  await other.close();
  await assigned(a, 4);
  await a.close();
});

test("members that broadcast read everything each, and leave nothing behind", async () => {
  await client.admin.createTopic("watched", { readQueues: 4, writeQueues: 4 });
  for (let i = 0; i < 12; i++) await client.producer().send({ topic: "watched", body: `${i}` });
  const options = { group: "watchers", from: "first", broadcast: true };
  for (let run = 0; run < 2; run++) {
    const seen = await take(client.consumer("watched", options), 12);
    assert.deepEqual(new Set(seen.map((message) => message.text())), new Set(Array.from({ length: 12 }, (_, i) => `${i}`)));
  }
  assert.ok(!(await client.admin.topics()).includes("%RETRY%watchers"));
  assert.throws(() => {
    client.consumer("watched", options);
    client.consumer("texts", { group: "watchers" });
  }, UsageError);
});

/** Waits until a consumer has so many queues. */
async function assigned(consumer, count) {
  while (consumer.assigned.length !== count) await new Promise((resolve) => setImmediate(resolve));
}

/** Waits until a group's progress in a queue has reached the broker: where another member begins. */
async function committed(group, queue, offset) {
  const is = (entry) => entry.queue.id === queue.id && entry.queue.broker === queue.broker && entry.consumer === offset;
  while (!(await client.admin.consumeStats(group, queue.topic)).some(is)) await new Promise((resolve) => setTimeout(resolve, 20));
}

test("messages that come together keep their own fields and bodies, also around those that the client filters out", async () => {
  const topic = "mixed";
  await client.admin.createTopic(topic, { readQueues: 1, writeQueues: 1 });
  const other = await cluster.connect();
  const producers = [client.producer(), client.producer({ compress: 100 }), other.producer()];
  const wanted = [];
  for (let i = 0; i < 60; i++) {
    // Both tags have the same hash, so the broker delivers both.
    const tag = i % 4 === 0 ? "BB" : "Aa";
    const [body, note] = [new Uint8Array([1, 3_000, 4_096, 4_097, 40_000][i % 5]).fill(i), `blå \u{1F600} ${i}`];
    const { messageId, offsetMessageId, offset } = await producers[i % 3].send({ topic, tag, body, properties: { note } });
    if (tag === "Aa") wanted.push({ topic, messageId, offsetMessageId, offset, body, note });
  }
  await other.close();
  const messages = await take(client.consumer(topic, { group: topic, from: "first", tags: "Aa" }), wanted.length);
  for (const [at, message] of messages.entries()) {
    const { topic, messageId, offsetMessageId, offset } = { ...message };
    assert.deepEqual({ topic, messageId, offsetMessageId, offset, body: message.body, note: message.properties.note }, wanted[at]);
  }
});

test("a message's id is the one that its properties show", async () => {
  const { uniqueKey, unpack } = await import(new URL("message.js", folder));
  const items = ["", "UNIQ_KEY\x01a", "UNIQ_KEY\x01b", "UNIQ_KEY\x01", "MY_UNIQ_KEY\x01c", "note\x01UNIQ_KEY\x01d"];
  for (const packed of items.flatMap((first) => items.map((second) => `${first}\x02${second}`))) {
    assert.equal(uniqueKey(packed), unpack(packed).UNIQ_KEY, JSON.stringify(packed));
  }
});
