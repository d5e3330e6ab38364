// Reading the end of a lite topic: `from: { last }` and skylark-mq/history.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { folder, startTabCluster, take } from "./package.mjs";

const { history } = await import(new URL("history/index.js", folder));
const { openCommands } = await import(new URL("commands.js", folder));
const cluster = await startTabCluster();
after(() => cluster.close());
const client = await cluster.connect({ timeout: 20_000 });
const producer = client.producer();
await client.admin.createTopic("rooms");

/** @type {(lite: string, bodies: Iterable<string>, topic?: string) => Promise<unknown>} */
const send = (lite, bodies, topic = "rooms") => producer.sendBatch([...bodies].map((body) => ({ topic, lite, body })));
/** @param {import("skylark-mq").Message[]} messages */
const joined = (messages) => messages.map((message) => message.text()).join("");

test("a reader starts at the last messages, and continues with new ones", async () => {
  for (const [last, stored, expected] of [
    [2, "abc", "bc!"],
    [9, "abc", "abc!"],
    [0, "abc", "!"],
    [1, "", "!"],
  ]) {
    const lite = `last-${last}`;
    if (stored) await send(lite, stored);
    const reader = client.consumer("rooms", { lite, broadcast: true, from: { last } });
    await reader.ready;
    await send(lite, "!");
    assert.equal(joined(await take(reader, expected.length)), expected);
  }
});

test("history pages backward to the first message", async () => {
  const bodies = Array.from({ length: 100 }, (_, index) => `${index},`);
  await send("pages", bodies);
  for (const [limit, count] of [
    [undefined, 2],
    [33, 4],
    [1000, 1],
  ]) {
    const pages = [];
    do {
      pages.unshift(await history(client, "rooms", { lite: "pages", limit, before: pages[0]?.messages[0].cursor }));
    } while (pages[0].more);
    assert.deepEqual([pages.length, joined(pages.flatMap((page) => page.messages))], [count, bodies.join("")]);
  }
  assert.equal(joined((await history(client, "rooms", { lite: "pages", before: "999", limit: 1 })).messages), "99,");
  for (const options of [{ lite: "empty" }, { lite: "empty", before: "2" }, { lite: "pages", before: "1" }]) {
    assert.deepEqual(await history(client, "rooms", options), { messages: [], more: false });
  }
});

test("removed messages end the history, and are no gap for a reader of the last ones", async () => {
  const [topic, lite, gaps] = ["removed", "a", []];
  await client.admin.createTopic(topic);
  await send(lite, "abcd", topic);
  await (await openCommands(cluster.port())).operator.deleteTopic(topic);
  await client.admin.createTopic(topic);
  await send(lite, "ef", topic);
  const { messages, more } = await history(client, topic, { lite, limit: 3 });
  assert.deepEqual([joined(messages), more], ["ef", false]);
  assert.deepEqual((await history(client, topic, { lite, before: messages[0].cursor, limit: 1 })).messages, []);
  const reader = client.consumer(topic, { lite, broadcast: true, from: { last: 4 }, gap: (gap) => gaps.push(gap) });
  assert.deepEqual([joined(await take(reader, 2)), gaps], ["ef", []]);
});

test("invalid options, a missing topic and an abort are errors", async () => {
  const lite = "a";
  assert.throws(() => client.consumer("rooms", { lite, broadcast: true, from: { last: -1 } }), /invalid from.last/);
  assert.throws(() => client.consumer("rooms", { group: "g", from: { last: 1 } }), /start position must be/);
  await assert.rejects(history(client, "rooms"), /invalid lite/);
  await assert.rejects(history(client, "rooms", { lite, limit: 1001 }), /invalid limit/);
  await assert.rejects(history(client, "rooms", { lite, before: "first" }), /invalid before/);
  await assert.rejects(history(client, "missing", { lite }), { name: "RefusedError" });
  const controller = new AbortController();
  const page = history(client, "rooms", { lite, signal: controller.signal });
  controller.abort(new Error("left"));
  await assert.rejects(page, /left/);
});
