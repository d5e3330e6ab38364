// `Commands.operator` on a tab cluster, whose connections are MessagePorts.

import assert from "node:assert/strict";
import { test } from "node:test";
import { folder, startTabCluster } from "./package.mjs";

const { openCommands } = await import(new URL("commands.js", folder));

test("an operation continues after a broker that it has a connection to is killed", async (t) => {
  const cluster = await startTabCluster({ preset: "masters" });
  t.after(() => cluster.close());
  const { operator } = await openCommands(cluster.port());
  const { servers } = await operator.applyTopic(await operator.planTopic("orders", {}, { create: true }));
  assert.equal(servers.length, 2);
  const [killed, survivor] = cluster.brokers;
  await killed.kill();
  const { brokers, failures } = await operator.describeTopic("orders");
  assert.deepEqual(
    brokers.map(({ broker }) => broker),
    [survivor.name],
  );
  assert.deepEqual(
    failures.filter(({ message }) => /timed out/.test(message)),
    [],
  );
});

test("the operations on one broker return typed results", async (t) => {
  const cluster = await startTabCluster({ preset: "masters" });
  t.after(() => cluster.close());
  const { operator } = await openCommands(cluster.port());
  const client = await cluster.connect();
  await operator.applyTopic(await operator.planTopic("orders", {}, { create: true }));
  const [{ address }] = (await operator.describeTopic("orders")).brokers;

  assert.deepEqual((await operator.updateBrokerSettings(address, { maxGroups: "77" })).servers, [address]);
  assert.equal((await operator.getBrokerSettings(address)).maxGroups, "77");
  await assert.rejects(operator.updateBrokerSettings(address, { maxGroups: "1\nother=2" }), /expected one line/);

  const { now, startedAt, events } = await operator.getBrokerHistory(address, { since: new Date(0) });
  assert.ok(typeof startedAt === "number" && startedAt <= now);
  assert.ok(events.some(({ kind, subject }) => kind === "topicCreated" && subject === "orders"));
  assert.deepEqual(await operator.listDepartedBrokers(), []);

  const { offsetMessageId } = await client.producer().send({ topic: "orders", body: "paid" });
  assert.equal((await operator.getMessageById(offsetMessageId.toLowerCase())).text(), "paid");
  assert.equal(await operator.getMessageById("0".repeat(32)), null);
  await client.close();
});

test("an error keeps its reason on the way to another tab", async () => {
  const { errorFrom, failureOf, RefusedError } = await import(new URL("errors.js", folder));
  const sent = new RefusedError("no", 1, "SYSTEM_BUSY", true, { reason: "topic_quota", storedOn: "broker-a" });
  const { name, reason, storedOn } = errorFrom(structuredClone(failureOf(sent)));
  assert.deepEqual([name, reason, storedOn], ["RefusedError", "topic_quota", "broker-a"]);
});
