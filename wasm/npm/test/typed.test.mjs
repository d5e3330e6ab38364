// skylark-mq/typed with three validators and every kind of consumer. typed-types.ts checks the types.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { type } from "arktype";
import * as v from "valibot";
import { z } from "zod";
import { folder, startTabCluster, take } from "./package.mjs";

const { defineTopic } = await import(new URL("typed/index.js", folder));
const cluster = await startTabCluster();
after(() => cluster.close());
const client = await cluster.connect({ timeout: 20_000 });
const producer = client.producer();

/** Each schema converts the ID, so that its output differs from its input. */
const SCHEMAS = {
  zod: z.object({ id: z.string().transform(Number) }),
  valibot: v.object({ id: v.pipe(v.string(), v.transform(Number)) }),
  arktype: type({ id: "string.numeric.parse" }),
  async: z.object({ id: z.string().transform(async (id) => Number(id)) }),
};

/**
 * Creates a topic with two invalid messages and then a valid one.
 *
 * @param {string} name
 * @param {import("skylark-mq/typed").Schema} schema
 */
async function fill(name, schema) {
  await client.admin.createTopic(name, { readQueues: 1, writeQueues: 1 });
  for (const body of ["{", '{"id":1}']) await producer.send({ topic: name, lite: "a", body });
  const topic = defineTopic(name, schema);
  await topic.send(client, { id: "7" }, { lite: "a", tag: "new", dedupKey: "7" });
  return topic;
}

for (const [name, schema] of Object.entries(SCHEMAS)) {
  test(`${name}: sends are validated, and a reader reports and skips invalid messages`, async () => {
    const [topic, errors] = [await fill(name, schema), []];
    await assert.rejects(topic.send(producer, { id: 1 }), { name: "ValidationError", message: /": id: .*string/ });
    await producer.sendBatch([await topic.message({ id: "8" }, { lite: "a" })]);
    const invalid = (error, message) => errors.push([error.codeName, error.issues.length, message.text()]);
    // With a prefetch of 1, a message that waited for a retry would block the reader.
    const reader = topic.consumer(client, { lite: "a", broadcast: true, from: "first", prefetch: 1, invalid });
    const [first, second] = await take(reader, 2);
    assert.deepEqual([first.data, first.tag, await topic.parse(second)], [{ id: 7 }, "new", { id: 8 }]);
    assert.deepEqual(errors, [
      ["INVALID_MESSAGE", 1, "{"],
      ["INVALID_MESSAGE", 1, '{"id":1}'],
    ]);
  });
}

const GROUPS = {
  pull: [{ from: "first" }, "run", SCHEMAS.zod],
  batch: [{ from: "first" }, "runBatch", SCHEMAS.async],
  ordered: [{ from: "first", ordered: true }, "runBatch", SCHEMAS.valibot],
  pop: [{ from: "first", allocate: "pop" }, "run", SCHEMAS.arktype],
  lite: [{ lite: ["a"] }, "run", SCHEMAS.async],
};

for (const [group, [options, method, schema]] of Object.entries(GROUPS)) {
  test(`${group} group: an invalid message becomes a dead letter with its reason, without retries`, async (t) => {
    const warn = t.mock.method(console, "warn", () => undefined);
    await client.admin.createTopic(`%DLQ%${group}`, { readQueues: 1, writeQueues: 1 });
    const consumer = (await fill(group, schema)).consumer(client, { group, ...options });
    const handled = await new Promise((resolve) => consumer[method](resolve));
    assert.deepEqual(
      [handled].flat().map(({ data }) => data),
      [{ id: 7 }],
    );
    const dead = await take(client.consumer(`%DLQ%${group}`, { broadcast: true, from: "first" }), 2);
    const reasons = dead.map(({ properties }) => `${properties.DLQ_CAUSE} ${properties.DLQ_ERROR}`);
    assert.match(reasons[0], /^invalid .*expected JSON/);
    assert.match(reasons[1], /^invalid .*id: .*string/);
    assert.equal(warn.mock.callCount(), 2);
    await consumer.close();
  });
}

test("a message is retried if its validator throws", async (t) => {
  t.mock.method(console, "error", () => undefined);
  const lookup = t.mock.fn(
    () => true,
    () => assert.fail("the database is away"),
    { times: 1 },
  );
  await producer.send({ topic: "lookup", body: "1" });
  const topic = defineTopic("lookup", v.pipe(v.number(), v.check(lookup)));
  const [message] = await take(topic.consumer(client, { group: "lookup", from: "first", ordered: true }), 1);
  assert.deepEqual([message.data, message.reconsumeTimes], [1, 1]);
});

test("a value that does not survive JSON, and wrong arguments, are refused", async () => {
  const dates = defineTopic("dates", z.date());
  for (const value of [new Date(), 1n, undefined]) {
    await assert.rejects(dates.send(client, value), { codeName: "INVALID_MESSAGE" });
  }
  await assert.rejects(dates.send({}), /call send\(client, data\)/);
  assert.throws(() => defineTopic("t", { id: z.string() }), /Standard Schema/);
});

test("a topic parses a message of the HTTP client", async () => {
  assert.deepEqual(await defineTopic("t", SCHEMAS.zod).parse({ body: '{"id":"7"}' }), { id: 7 });
});
