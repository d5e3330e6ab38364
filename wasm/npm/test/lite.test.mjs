// Lite topics in a tab cluster: sends, readers and lite groups.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { after, test } from "node:test";
import { folder, liteName, startTabCluster, take } from "./package.mjs";

const { openCommands } = await import(new URL("commands.js", folder));
const cluster = await startTabCluster();
after(() => cluster.close());
const client = await cluster.connect({ timeout: 20_000 });
const commands = await openCommands(cluster.port());
const producer = client.producer();
const [{ cluster: clusterName }] = (await client.admin.clusters()).brokers;
const topic = "inbox";
const plan = await commands.operator.planTopic(topic, { attributes: { "message.type": "LITE" } }, { create: true });
await commands.operator.applyTopic(plan);

const send = (lite, ...bodies) => Promise.all(bodies.map((body) => producer.send({ topic, lite, body })));
const read = (lite, options) => client.consumer(topic, { lite, broadcast: true, ...options });
const next = async (consumer) => (await consumer.next()).value;
const texts = (messages) => messages.map((message) => message.text());

test("liteName keeps a plain ID and hashes any other", async () => {
  for (const id of ["ann", "a_b-1", "-", "x".repeat(64)]) assert.equal(await liteName(id), id);
  for (const id of ["ann@example.org", "_a", "a_", "a__b", "ann\n", "é", "x".repeat(65)]) {
    assert.equal(await liteName(id), `_${createHash("sha256").update(id).digest("hex").slice(0, 40)}`);
  }
  await assert.rejects(liteName(""), /invalid user ID/);
  await assert.rejects(liteName(undefined), /invalid user ID/);
});

test("each reader receives its lite topic in order, and resumes at a saved offset", async () => {
  await Promise.all([send("ann", "a0", "a1"), send("bob", "b0")]);
  await producer.sendBatch(["a2", "a3"].map((body) => ({ topic, lite: "ann", body })));
  const [all, rest, other] = await Promise.all([
    take(read("ann", { from: "first" }), 4),
    take(read("ann", { from: 2n }), 2),
    take(read("bob", { from: "first" }), 1),
  ]);
  assert.deepEqual([all, rest, other].map(texts), [["a0", "a1", "a2", "a3"], ["a2", "a3"], ["b0"]]);
  assert.deepEqual(
    all.map((message) => [message.topic, message.lite, message.offset, message.subject]),
    [0n, 1n, 2n, 3n].map((offset) => [topic, "ann", offset, undefined]),
  );
});

test("a reader waits for a new lite topic, can seek, and receives what a hook redirects", async () => {
  const redirect = (messages, next) => next(messages.map((message) => ({ ...message, lite: `${message.lite}-2` })));
  const hooked = await cluster.connect({ hooks: { send: redirect } });
  const reader = read("new-2");
  await reader.ready;
  await hooked.producer().send({ topic, lite: "new", body: "hello" });
  assert.equal((await next(reader)).text(), "hello");
  reader.seek(reader.assigned[0], 0n);
  assert.deepEqual(texts(await take(reader, 1)), ["hello"]);
});

test("a position beyond the end is reported as a gap before the next message", async () => {
  await send("restored", "old");
  const seen = [];
  const gap = (event) => {
    seen.push([event.topic, event.lite, event.from, event.to]);
    void send("restored", "new");
  };
  for await (const message of read("restored", { from: 9n, gap })) {
    seen.push(message.text());
    if (message.text() === "new") break;
  }
  assert.deepEqual(seen, [[topic, "restored", 9n, 1n], "new"]);
});

test("a cursor resumes after its message, or at the first newer one if that message is gone", async () => {
  for (const body of ["a", "b"]) await send("cursor", body);
  const [first] = await take(read("cursor", { from: "first" }), 1);
  const gaps = [];
  const resume = async (from) => texts(await take(read("cursor", { from, gap: ({ to }) => gaps.push(to) }), 1));
  assert.deepEqual([await resume(first.cursor), await resume("1"), gaps], [["b"], ["b"], []]);
  assert.deepEqual([await resume(`1@${first.storedAt - 1}`), gaps], [["a"], [0n]]);
});

test("removed messages are reported as a gap, after the buffered messages", async () => {
  const lite = { topic: "removed", lite: "ann" };
  await client.admin.createTopic(lite.topic);
  await producer.sendBatch(["0", "1", "2", "3", "4"].map((body) => ({ ...lite, body })));
  const seen = [];
  const gap = ({ from, to }) => seen.push(`gap from ${from} to ${to}`);
  const reader = client.consumer(lite.topic, { lite: "ann", broadcast: true, from: "first", prefetch: 3, gap });
  const first = await next(reader);
  await commands.operator.deleteTopic(lite.topic);
  await client.admin.createTopic(lite.topic);
  await producer.send({ ...lite, body: "5" });
  first.ack();
  // When this second reader has its message, the first one has pulled again and knows of the gap.
  await take(client.consumer(lite.topic, { lite: "ann", broadcast: true, from: "first" }), 1);
  while (seen.at(-1) !== "5") {
    const message = await next(reader);
    seen.push(message.text());
  }
  assert.deepEqual(seen, ["1", "2", "gap from 3 to 5", "5"]);
  await reader.close();
});

test("broadcast consumers need no group, and leave none behind", async () => {
  await client.admin.createTopic("news");
  await producer.send({ topic: "news", body: "extra" });
  const readers = [0, 1].map(() => take(client.consumer("news", { broadcast: true, from: "first" }), 1));
  assert.deepEqual((await Promise.all(readers)).map(texts), [["extra"], ["extra"]]);
  assert.deepEqual(await client.admin.topicGroups("news"), []);
});

test("a lite group keeps each lite topic in order, suspends one, and changes its set", async () => {
  await send("s1", "1a", "1b");
  const member = client.consumer(topic, { group: "workers", lite: ["s1", "s1"] });
  const first = await next(member);
  first.suspend(200);
  const again = await next(member);
  assert.deepEqual([first.text(), again.text(), again.reconsumeTimes], ["1a", "1a", 0]);
  assert.equal((await next(member)).text(), "1b");

  member.setLiteTopics(["s3", "s2"]);
  assert.deepEqual(member.liteTopics, ["s2", "s3"]);
  await send("s2", "2a", "2b");
  (await next(member)).suspend(60_000);
  await send("s1", "not subscribed");
  await send("s3", "3a", "3b");
  assert.deepEqual(texts(await take(member, 2)), ["3a", "3b"]);
});

test("an exclusive group revokes a lite topic from the older member", async () => {
  const attributes = `+lite.bind.topic=${topic},+lite.sub.model=Exclusive`;
  await commands.run("updateSubGroup", { clusterName, groupName: "exclusive", attributes });
  let older;
  const revoked = new Promise((revoked) => {
    older = client.consumer(topic, { group: "exclusive", lite: ["e1", "e2"], revoked });
  });
  await older.ready;
  const newer = (await cluster.connect()).consumer(topic, { group: "exclusive", lite: ["e1"] });
  assert.deepEqual([await revoked, older.liteTopics], ["e1", ["e2"]]);
  await send("e1", "moved");
  assert.deepEqual(texts(await take(newer, 1)), ["moved"]);
  await older.close();
});

test("a wildcard group processes many lite topics concurrently, each in order", async () => {
  await client.admin.createTopic("jobs");
  const attributes = "+lite.bind.topic=jobs,+lite.sub.wildcard=true";
  await commands.run("updateSubGroup", { clusterName, groupName: "all", attributes });
  const names = Array.from({ length: 100 }, (_, index) => `job${index}`);
  await Promise.all(names.flatMap((lite) => ["0", "1"].map((body) => producer.send({ topic: "jobs", lite, body }))));
  const member = client.consumer("jobs", { group: "all", lite: "*" });
  const seen = Object.fromEntries(names.map((name) => [name, ""]));
  let count = 0;
  const handler = async (message) => {
    seen[message.lite] += message.text();
    if (++count === 2 * names.length) void member.close();
  };
  await member.run(handler, { concurrency: 8 });
  assert.deepEqual(new Set(Object.values(seen)), new Set(["01"]));
  assert.throws(() => member.setLiteTopics(["a"]), /not an array/);
});

test("invalid options name the cause and the remedy", async () => {
  const consumers = [
    [{}, /missing topic or group/],
    [{ lite: "a" }, /add broadcast: true/],
    [{ lite: "a@b", broadcast: true }, /liteName\(\)/],
    [{ lite: undefined, broadcast: true }, /lite is undefined/],
    [{ lite: "a", broadcast: true, from: 5 }, /BigInt\(from\)/],
    [{ lite: "a", broadcast: true, from: "5@" }, /cursor/],
    [{ lite: "a", broadcast: true, from: -1n }, /offset from 0/],
    [{ lite: "a", broadcast: true, gap: true }, /gap: expected a function/],
    [{ broadcast: true, from: 5n }, /requires lite/],
    [{ lite: ["a"] }, /require a group/],
    [{ group: "g", lite: ["a"], tags: "A" }, /tags does not apply to a lite group/],
  ];
  for (const [options, message] of consumers) {
    assert.throws(() => client.consumer(topic, options), { name: "UsageError", message });
  }
  const body = "x";
  await assert.rejects(send("", body), /invalid lite topic name/);
  await assert.rejects(send(liteName("a"), body), /await liteName/);
  await assert.rejects(producer.send({ topic, body }, { lite: "a" }), /lite is a message field/);
  await assert.rejects(producer.sendBatch(["a", "b"].map((lite) => ({ topic, lite, body }))), /same .*lite topic/);
  await assert.rejects(producer.send({ topic, body }), { name: "RefusedError", message: /lite/i });
  await send("plain", body);
  const [message] = await take(read("plain", { from: "first" }), 1);
  assert.throws(() => message.suspend(1), /not delivered to a lite group/);
});
