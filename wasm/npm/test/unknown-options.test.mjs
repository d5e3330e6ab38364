// Unknown options produce one warning each, with a suggestion, and never an error.

import assert from "node:assert/strict";
import { after, beforeEach, mock, test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { startTabCluster, take } from "./package.mjs";

const cluster = await startTabCluster();
after(() => cluster.close());
const client = await cluster.connect();
const producer = client.producer();
const topic = "options";
const message = { topic, body: "x" };
await client.admin.createTopic(topic, { readQueues: 1, writeQueues: 1 });

const warnings = [];
const warn = mock.method(console, "warn", (text) => warnings.push(text));
beforeEach(() => warnings.splice(0));

test("each call names an unknown option once and suggests a replacement", { timeout: 60_000 }, async ({ signal }) => {
  const cases = [
    [() => cluster.connect({ username: "ann" }), /connect option "username"; did you mean "accessKey"/],
    [() => cluster.connect({ clientID: "a" }), /connect option "clientID"; did you mean "clientId"/],
    [() => cluster.connect({ hooks: { sned() {} } }), /hooks option "sned"; .*send/],
    [() => client.producer({ retires: 1 }), /producer option "retires"; did you mean "retries"/],
    [() => producer.send({ ...message, tags: "A" }), /message field "tags"; did you mean "tag"/],
    [() => producer.send({ ...message, key: "ann" }), /message field "key"; use "by" in the options of send/],
    [() => producer.sendBatch([{ ...message, headers: {} }]), /message field "headers"; did you mean "properties"/],
    [() => producer.send(message, { delay: 1 }), /send option "delay"; set "delay" in the message/],
    [() => producer.send(message, { headers: {} }), /send option "headers"; set "properties" in the message/],
    [() => producer.sendBatch([message], { oneway: true }), /sendBatch option "oneway"; .* options of send\(\)/],
    [() => producer.request(message, { timeout: 1, ttl: 1 }).catch(() => 0), /"ttl"; expected one of: timeout, signal/],
    [() => client.admin.createTopic("other", { numPartitions: 1 }), /createTopic option .* "readQueues"/],
    [() => client.admin.topics({ singal: 1 }), /admin.topics option "singal"; did you mean "signal"/],
  ];
  for (const [call, expected] of cases) {
    await call();
    await call();
    // The first warning waits for the suggestions to load.
    while (warnings.length === 0) await setImmediate(undefined, { signal });
    assert.equal(warnings.length, 1, `${expected}: ${warnings}`);
    assert.match(warnings.pop(), expected);
  }
});

test("undefined options and the fields of a forwarded message produce no warning", async () => {
  await producer.send({ ...message, unset: undefined });
  const [received] = await take(client.consumer(topic, { group: "forward", from: "first" }), 1);
  const { queue: _queue, properties: _properties, ...fields } = received.toJSON();
  await producer.send(fields);
  assert.deepEqual(warnings, []);
});

test("a send succeeds if console.warn throws", async () => {
  warn.mock.mockImplementationOnce(() => assert.fail("warnings are errors"));
  assert.equal((await producer.send({ ...message, extra: 1 })).status, "SEND_OK");
});

// This test exhausts the process's limit, so it must stay last.
test("generated field names do not flood the log", async () => {
  await producer.sendBatch(Array.from({ length: 200 }, (_, index) => ({ ...message, [`field${index}`]: 1 })));
  assert.ok(warnings.length <= 50);
  assert.match(warnings.at(-1), /further unknown options are not reported/);
});
