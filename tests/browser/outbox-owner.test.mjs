// An outbox belongs to one user of one cluster, and uses the settings of its client and producers.

import assert from "node:assert/strict";
import { test } from "node:test";
import { browser, files, setUp, waitForUnsent, waitUntilEmpty } from "./outbox-support.mjs";

test("each user has a separate outbox", async (t) => {
  const { network, openTab, storedBodies } = await setUp(t, "users");
  const alice = { accessKey: "alice", secretKey: "secret of alice" };
  const page = await openTab(alice);
  await page.evaluate(() => send("alice", "kept").then(() => client.close()));
  network.isUp = true;
  for (const user of [{ accessKey: "bob", secretKey: "secret of bob" }, {}]) {
    await page.evaluate(async (user) => {
      await reconnect(user);
      await send(user.accessKey ?? "anonymous");
      await client.close();
    }, user);
  }
  assert.deepEqual(await storedBodies(), ["bob", "anonymous"]);
  await page.evaluate((user) => reconnect(user), alice);
  await waitUntilEmpty(page);
  assert.deepEqual(await storedBodies(), ["bob", "anonymous", "alice"]);
});

test("each tab cluster has a separate outbox, which it finds again after a restart", async (t) => {
  const context = await browser.newContext();
  t.after(() => context.close());
  const page = await context.newPage();
  await page.goto(files.address);
  const sizes = await page.evaluate(async () => {
    const { startTabCluster } = await import("/tab.js");
    const kinds = [{}, { name: "other" }, { persist: false }, { persist: false }, { preset: "masters" }];
    const sizes = [];
    for (const isRestart of [false, true]) {
      const clusters = [];
      for (const [index, kind] of kinds.entries()) {
        // Messages for a topic that does not exist stay in the outbox.
        clusters.push(await startTabCluster({ ...kind, autoCreateTopic: false }));
        const client = await clusters[index].connect({ outbox: true, timeout: 30_000 });
        sizes.push(client.outbox.size);
        for (let count = 0; !isRestart && count <= index; count++) {
          await client.producer().send({ topic: "missing", body: "x" }, { until: "kept" });
        }
      }
      await Promise.all(clusters.map((cluster) => cluster.close()));
    }
    return sizes;
  });
  assert.deepEqual(sizes, [0, 0, 0, 0, 0, 1, 2, 3, 4, 5]);
});

test("the outbox uses the timeout of the producer", async (t) => {
  const { network, openTab } = await setUp(t, "timeouts");
  network.isUp = true;
  const page = await openTab({ timeout: 60_000 });
  await page.evaluate(() => send("connects to the broker"));
  network.uplinkBytesPerSecond = 1;
  await page.evaluate(() =>
    client.producer({ timeout: 123 }).send({ topic: "timeouts", body: "x" }, { until: "kept" }),
  );
  await waitForUnsent(page, "ACCESS_BROKER_TIMEOUT");
});
