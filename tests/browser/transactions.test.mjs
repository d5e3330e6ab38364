// `transaction()` resolves only if its message is delivered (DEL-5).

import assert from "node:assert/strict";
import { test } from "node:test";
import { connectHere, folder, startServer, startServerIn, waitFor } from "./support.mjs";

/**
 * Returns the flags for a broker that checks a transaction every 100 ms, at most `maxChecks` times.
 * @param {number} maxChecks
 */
function frequentChecks(maxChecks) {
  return ["--transaction-time-out=100", "--transaction-check-interval=100", `--transaction-check-max=${maxChecks}`];
}

/**
 * Returns the number of messages in a topic, or 0 if it does not exist.
 * @param {import("skylark-mq").Client} client
 * @param {string} topic
 */
async function countMessages(client, topic) {
  const queues = await client.admin.topicStats(topic).catch(() => []);
  return queues.reduce((sum, { max }) => sum + Number(max), 0);
}

test("another producer of the group is not asked about a running transaction", async (t) => {
  const server = await startServer(...frequentChecks(1_000));
  const [sender, other, crashed] = await Promise.all([0, 1, 2].map(() => connectHere(server)));
  t.after(() => Promise.all([sender.close(), other.close()]).then(() => server.stop()));
  await other.producer({ group: "shop", check: () => false }).transaction({ topic: "orders", body: "x" }, () => {});

  // The checks for a transaction whose sender has closed count the broker's rounds.
  let rounds = 0;
  other.producer({ group: "clock", check: () => void rounds++ });
  const abandoned = crashed.producer({ group: "clock" }).transaction({ topic: "orders", body: "x" }, () => {
    return crashed.close({ timeout: 0 });
  });
  await assert.rejects(abandoned, { codeName: "COMMIT_UNCONFIRMED", retryable: false });
  await other.producer({ group: "clock" }).transaction({ topic: "orders", body: "x" }, () => {});

  const producer = sender.producer({ group: "shop", check: () => false });
  const work = () => {
    const start = rounds;
    return waitFor("five rounds of checks", () => rounds >= start + 5);
  };
  await Promise.all(Array.from({ length: 10 }, () => producer.transaction({ topic: "orders", body: "x" }, work)));
  assert.equal(await countMessages(sender, "orders"), 12);
});

test("a transaction rejects if the broker has abandoned it", async (t) => {
  const server = await startServer(...frequentChecks(1));
  const client = await connectHere(server);
  t.after(() => client.close().then(() => server.stop()));
  const work = () => waitFor("the check limit", () => countMessages(client, "TRANS_CHECK_MAX_TIME_TOPIC"));
  const transaction = client.producer().transaction({ topic: "orders", body: "x" }, work);
  await assert.rejects(transaction, { codeName: "COMMIT_TOO_LATE", retryable: false });
  assert.equal(await countMessages(client, "orders"), 0);
});

test("a commit is retried while the broker restarts", async (t) => {
  const home = folder();
  const first = await startServerIn(home, "127.0.0.1:0", "127.0.0.1:0");
  const client = await connectHere({ playground: `tcp://${first.namesrv}` });
  let restarting;
  t.after(() => client.close().then(async () => (await restarting).stop()));
  await client.producer().transaction({ topic: "orders", body: "x" }, async () => {
    await first.kill();
    restarting = startServerIn(home, first.namesrv, first.broker);
  });
  await restarting;
  await waitFor("the committed message", async () => (await countMessages(client, "orders")) === 1, 5_000);
});
