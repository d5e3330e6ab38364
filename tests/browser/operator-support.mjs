// Helpers for the tests of `Commands.operator`, and the tests that must pass on both Skylark and Apache RocketMQ.

import assert from "node:assert/strict";
import { join } from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { builtPackage, waitFor } from "./support.mjs";

export const { openCommands } = await import(pathToFileURL(join(builtPackage(), "commands.js")));

export const texts = (messages) => messages.map((message) => message.text());
export const numbered = (count, prefix = "m") => Array.from({ length: count }, (_, index) => `${prefix}${index}`);

/** Creates a topic on every broker, and waits until the NameServer has its route. */
export async function createTopic({ operator, client }, topic, queues, settings = {}) {
  const plan = await operator.planTopic(
    topic,
    { readQueues: queues, writeQueues: queues, ...settings },
    { create: true },
  );
  const { servers, failures } = await operator.applyTopic(plan);
  assert.deepEqual(failures, []);
  const isRouted = async () => (await client.admin.route(topic).catch(() => null))?.queues.length === servers.length;
  await waitFor(`the route of ${topic}`, isRouted);
}

/** Sends the bodies one after the other, so that their order is known. */
export async function sendAll(client, topic, bodies, fields = () => ({})) {
  const [producer, results] = [client.producer(), []];
  for (const [index, body] of bodies.entries()) results.push(await producer.send({ topic, body, ...fields(index) }));
  return results;
}

/** Follows the `older` cursors, and returns all pages. */
export async function allPages(read) {
  const pages = [await read(undefined)];
  while (pages.at(-1).older !== null) pages.push(await read(pages.at(-1).older));
  return pages;
}

/** Rejects `count` messages of a topic without retries, and waits until they are dead letters. */
export async function makeDeadLetters({ operator, client }, topic, group, count) {
  const consumer = client.consumer(topic, { group, from: "first", retries: 0 });
  for (let rejected = 0; rejected < count; rejected++) (await consumer.next()).value.nack({ error: "<b>no stock" });
  const counted = async () => (await operator.countDeadLetters()).groups.find((entry) => entry.group === group);
  await waitFor(`the dead letters of ${group}`, async () => (await counted())?.total === count);
  await consumer.close();
}

/** Declares the tests that every broker must pass. `cluster` has `commands`, `operator` and `client`. */
export function testCommonOperations(label, cluster) {
  const { commands, operator, client } = cluster;

  test(`${label}: a message's storage has its record, and its neighbors among many with the same store time`, async () => {
    const producer = client.producer();
    for (const topic of ["stored", "beside"]) await createTopic(cluster, topic, 1);
    const surround = () => producer.sendBatch(numbered(300).map((body) => ({ topic: "beside", body })));
    await surround();
    const sent = await producer.send({ topic: "stored", tag: "a", body: "the body" });
    const [{ queue }] = await surround();
    await waitFor("the queue's entries", () => operator.getMessage({ queue, offset: 599 }));
    const { entry, record, fields, neighbors, replicas, failures } = await operator.getMessageStorage(sent);
    let end = 0;
    const take = (length) => {
      end += length;
      return Buffer.from(record.subarray(end - length, end));
    };
    const bytes = Object.fromEntries(fields.map(({ name, length }) => [name, take(length)]));
    assert.deepEqual([end, entry.size, entry.tagsCode, failures], [record.length, record.length, 97, []]);
    assert.deepEqual(
      [`${bytes.body}`, `${bytes.topic}`, Number(bytes.commitLogOffset.readBigInt64BE())],
      ["the body", "stored", entry.commitLogOffset],
    );
    assert.deepEqual(
      neighbors.map(({ offset }) => offset),
      [296, 297, 298, 299, 300, 301, 302, 303],
    );
    assert.equal(replicas[0].hasRecord, true);
    const middle = await operator.getMessageStorage({ queue, offset: 200 });
    assert.deepEqual(
      middle.neighbors.map(({ offset }) => offset),
      [196, 197, 198, 199, 201, 202, 203, 204],
    );
    assert.equal(await operator.getMessageStorage({ ...sent, offset: 1 }), null);
  });

  test(`${label}: a topic change keeps the other settings, and a shrink counts the messages that it hides`, async () => {
    await createTopic(cluster, "wide", 16, { attributes: { "message.type": "NORMAL" } });
    await sendAll(client, "wide", numbered(32));
    const settings = {
      readQueues: 16,
      writeQueues: 16,
      perm: 6,
      order: false,
      attributes: { "message.type": "NORMAL" },
    };
    const shrink = await operator.planTopic("wide", { readQueues: 8, writeQueues: 8 });
    assert.equal(shrink.unreadableMessages, label === "Apache" ? 16 : 0);
    const plan = await operator.planTopic("wide", { perm: 4 });
    assert.deepEqual([plan.brokers[0].before, plan.brokers[0].after], [settings, { ...settings, perm: 4 }]);
    await operator.applyTopic(plan);
    await assert.rejects(operator.applyTopic(shrink), /nothing was changed.*have changed since the plan/);
    const { brokers, queues } = await operator.describeTopic("wide");
    assert.deepEqual(brokers[0].settings, { ...settings, perm: 4 });
    assert.deepEqual(
      queues.map(({ queue, maxOffset, lastStoredAt }) => [queue.id, maxOffset, lastStoredAt instanceof Date]),
      numbered(16).map((_, id) => [id, 2, true]),
    );
    assert.deepEqual((await operator.deleteTopic("wide")).failures, []);
    assert.deepEqual((await operator.describeTopic("wide")).brokers, []);
    await assert.rejects(operator.planTopic("wide", { perm: 6 }), /topic wide not found/);
  });

  test(`${label}: a group change keeps the omitted settings`, async () => {
    const [{ cluster: clusterName }] = (await client.admin.clusters()).brokers;
    const flags = { groupName: "tuned", clusterName, retryMaxTimes: 3, whichBrokerWhenConsumeSlowly: 7 };
    await commands.run("updateSubGroup", flags);
    const [before] = await commands.run("getConsumerConfig", { groupName: "tuned" });
    await operator.applyGroup(await operator.planGroup("tuned", { consumeEnable: false }));
    const [after] = await commands.run("getConsumerConfig", { groupName: "tuned" });
    assert.deepEqual(after, { ...before, consumeEnable: false });
    assert.equal((await operator.describeGroup("tuned")).brokers[0].settings.retryMaxTimes, 3);
    await operator.deleteGroup("tuned");
    assert.equal((await operator.describeGroup("tuned")).exists, false);
  });

  test(`${label}: a reset applies the planned offsets, and skips no later message`, async () => {
    await createTopic(cluster, "ledger", 2);
    await operator.applyGroup(await operator.planGroup("auditors", {}, { create: true }));
    await sendAll(client, "ledger", numbered(10));
    const plan = await operator.planReset("auditors", "latest", { topics: ["ledger"] });
    assert.deepEqual([plan.replayed, plan.skipped], [0, 10]);
    await sendAll(client, "ledger", numbered(4));
    assert.deepEqual(await operator.applyReset(plan), plan);
    assert.deepEqual((await operator.describeTopic("ledger")).groups, [{ group: "auditors", lag: 4 }]);
    assert.equal((await operator.planReset("auditors", new Date(1))).replayed, 10);
    await operator.applyReset(await operator.planReset("auditors", "earliest"));
    assert.equal((await operator.listGroups()).groups.find(({ group }) => group === "auditors").lag, 14);
  });

  test(`${label}: pages merge all queues, newest first, and reading creates nothing`, async () => {
    await createTopic(cluster, "feed", 4);
    const bodies = numbered(120, "Item ");
    const sent = await sendAll(client, "feed", bodies, (index) => ({ tag: index % 3 === 0 ? "red" : "blue" }));
    const inventory = async () => [[...(await client.admin.topics())].sort(), await operator.listGroups()];
    const before = await inventory();
    const read = async (options) => {
      const pages = await allPages((cursor) => operator.listMessages("feed", { limit: 25, cursor, ...options }));
      return pages.flatMap(({ messages }) => messages);
    };
    const all = await read({});
    assert.deepEqual(texts(all), bodies.toReversed());
    assert.deepEqual(texts(await read({ tag: "red" })), bodies.filter((_, index) => index % 3 === 0).reverse());
    assert.deepEqual(texts(await read({ contains: "iTEM 11" })), bodies.filter((body) => / 11/.test(body)).reverse());
    const { queue, storedAt: until } = all[60];
    assert.deepEqual(texts(await read({ queue })), texts(all.filter((message) => message.queue.id === queue.id)));
    assert.deepEqual(texts(await read({ until })), texts(all.filter(({ storedAt }) => storedAt <= until)));
    const message = await operator.getMessage(sent[7]);
    assert.deepEqual([message.text(), message.messageId, message.tag], ["Item 7", sent[7].messageId, "blue"]);
    assert.equal(await operator.getMessage({ queue, offset: 1000 }), null);
    assert.deepEqual((await operator.listMessages("absent")).messages, []);
    assert.deepEqual((await operator.listDeadLetters("absent")).messages, []);
    assert.equal((await operator.describeGroup("absent")).exists, false);
    assert.deepEqual(await operator.traceMessage(sent[7].messageId), { enabled: false, records: [], failures: [] });
    assert.deepEqual(await inventory(), before);
    assert.deepEqual((await operator.describeTopic("feed")).groups, []);
  });

  test(`${label}: the newer cursor returns each new message once`, async () => {
    await createTopic(cluster, "tailed", 3);
    await sendAll(client, "tailed", ["old"]);
    let page = await operator.listMessages("tailed");
    const [bodies, seen] = [numbered(25), []];
    await sendAll(client, "tailed", bodies);
    for (const remaining of [15, 5, 0, 0]) {
      page = await operator.listMessages("tailed", { cursor: page.newer, limit: 10 });
      assert.equal(page.remaining, remaining);
      seen.unshift(...texts(page.messages));
    }
    assert.deepEqual(seen, bodies.toReversed());
  });

  test(`${label}: a cluster without bridges has no edges`, async () => {
    assert.deepEqual(await operator.listEdges(), { edges: [], failures: [] });
  });

  test(`${label}: a producer is listed once, with a readable version`, async () => {
    await createTopic(cluster, "produced", 1);
    await client.producer({ group: "sellers" }).transaction({ topic: "produced", body: "x" }, () => undefined);
    const find = async () => (await operator.listProducers()).producers.filter(({ group }) => group === "sellers");
    await waitFor("the producer's heartbeat", async () => (await find()).length > 0);
    const [{ address, version }, ...others] = await find();
    assert.deepEqual([version, others], ["5.3.3", []]);
    assert.match(address, /^[\d.]+:\d+$/);
  });

  test(`${label}: a selected dead letter is resent to its own group only`, async () => {
    await createTopic(cluster, "orders", 1);
    const sent = await sendAll(client, "orders", numbered(5));
    await makeDeadLetters(cluster, "orders", "billing", 5);
    const pages = await allPages((cursor) => operator.listDeadLetters("billing", { limit: 2, cursor }));
    const dead = pages.flatMap(({ messages }) => messages);
    assert.deepEqual(texts(dead).sort(), numbered(5));
    const chosen = dead.find((message) => message.text() === "m2");
    assert.deepEqual([chosen.originalTopic, chosen.messageId, chosen.resent], ["orders", sent[2].messageId, false]);
    assert.ok([sent[2].messageId, sent[2].offsetMessageId].includes(chosen.originalMessageId));
    const outcome = async () => (await operator.messageOutcomes(sent[2])).groups.find((at) => at.group === "billing");
    await waitFor("the index of dead letters", async () => (await outcome())?.state === "deadLettered");

    const result = await operator.resendDeadLetters("billing", [chosen, chosen]);
    assert.deepEqual(result, { selected: 1, resent: 1, failures: [] });
    const pending = () => operator.listDeadLetters("billing", { pendingOnly: true });
    await waitFor("the resend log", async () => (await pending()).pending === 4);
    assert.deepEqual(texts((await pending()).messages).sort(), ["m0", "m1", "m3", "m4"]);
    const { messages, total } = await operator.listDeadLetters("billing");
    assert.deepEqual([texts(messages.filter(({ resent }) => resent)), total], [["m2"], 5]);
    await waitFor("the retry", async () => (await outcome()).state === "retrying");
    assert.equal((await operator.describeTopic("orders")).queues[0].maxOffset, 5);

    const consumer = client.consumer("orders", { group: "billing" });
    const { value: retried } = await consumer.next();
    assert.equal(retried.text(), "m2");
    const { members, subscriptions } = await operator.describeGroup("billing");
    assert.deepEqual([members.map(({ version }) => version), subscriptions], [["5.3.3"], { orders: "*" }]);
    await assert.rejects(operator.deleteGroup("billing"), /has \d+ connected consumer/);
    retried.ack();
    await consumer.close();
    await waitFor("the commit", async () => (await outcome()).state === "consumed");
  });
}
