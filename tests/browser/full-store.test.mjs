// A tab store at the browser's quota frees its space and keeps everything that is still needed (STO-1).
//
// Each app also keeps a database of its own open, so the browser never frees the space by closing the origin's storage.

import assert from "node:assert/strict";
import { after, describe } from "node:test";
import { chromiumTest, ENGINE, folder, launchIn, RELEASE_TIER, servePackage, waitFor } from "./support.mjs";

/** The smaller quota holds part of one segment, and the larger one several segments. */
const QUOTAS_MB = RELEASE_TIER ? [5, 40] : [5];
const RECOVERY_MS = 60_000;

// A private window's quota cannot be set.
const home = folder();
const context = ENGINE === "chromium" ? await launchIn(home.path) : undefined;
after(async () => {
  await context?.close();
  home.remove();
});

async function startApp() {
  globalThis.own = await new Promise((resolve) => {
    indexedDB.open("app").onsuccess = ({ target }) => resolve(target.result);
  });
  const events = [];
  const { startTabCluster } = await import("/tab.js");
  const cluster = await startTabCluster({ keepUnread: true, on: (event) => events.push(event) });
  const client = await cluster.connect({ timeout: 10_000 });
  const noise = (length = 50_000) => crypto.getRandomValues(new Uint8Array(length));
  const trySend = (timeout = 1000) =>
    client
      .producer({ timeout })
      .send({ topic: "orders", body: noise() }, { by: "one queue" })
      .then(
        ({ offset }) => ({ offset: Number(offset) }),
        ({ message }) => ({ refusal: message }),
      );
  Object.assign(globalThis, { events, cluster, client, noise, trySend });
}

/** Opens an app on an origin of its own. */
async function openApp(t, megabytes) {
  const [files, page] = [await servePackage(), await context.newPage()];
  t.after(() => page.close().then(files.close));
  const devtools = await context.newCDPSession(page);
  const origin = new URL(files.address).origin;
  await devtools.send("Storage.overrideQuotaForOrigin", { origin, quotaSize: megabytes * 1e6 });
  const run = (script, argument) => page.evaluate(script, argument);
  const assertNoAlarm = async () =>
    assert.deepEqual(
      await run(() => globalThis.events?.filter(({ kind }) => /damaged|cleared|lost/.test(kind)) ?? []),
      [],
    );
  const app = {
    run,
    async reload() {
      await assertNoAlarm();
      await page.goto(files.address);
      await run(startApp);
      await assertNoAlarm();
    },
    /** Sends until the unread messages fill the quota. */
    fill: () =>
      run(async () => {
        while (!/oldest messages.*quota/.test((await trySend()).refusal));
      }),
    /** Consumes the orders. The handler rejects those with a tag. */
    consume: (options) =>
      run((options) => {
        const reject = ({ tag }) => tag && Promise.reject(new Error("invalid order"));
        void client.consumer("orders", { group: "app", from: "first", retries: 0, ...options }).run(reject);
      }, options),
    recover: () => waitFor("free space", async () => (await run(() => trySend())).offset, RECOVERY_MS),
    /** Returns the tags of the first messages of a topic. */
    tags: (topic, count) =>
      run(
        async ([topic, count]) => {
          const tags = [];
          for await (const { tag } of client.consumer(topic, { group: "inspector", from: "first" })) {
            if (tags.push(tag) === count) return tags.sort();
          }
        },
        [topic, count],
      ),
  };
  await app.reload();
  await run(() => client.admin.createTopic("orders"));
  return app;
}

describe("a full store", { concurrency: 2 }, () => {
  for (const megabytes of QUOTAS_MB) {
    chromiumTest(`of ${megabytes} MB keeps its dead letters, and recovers twice`, async (t) => {
      const app = await openApp(t, megabytes);
      // An ordered consumer sends the dead letter itself, and the broker copies that of any other consumer.
      for (const [tag, ordered] of Object.entries({ first: false, second: true })) {
        await app.run((tag) => client.producer().send({ topic: "orders", tag, body: noise(65_000) }), tag);
        await app.fill();
        await app.reload();
        await app.consume({ ordered });
        await app.recover();
        await app.reload();
      }
      assert.deepEqual(await app.tags("%DLQ%app", 2), ["first", "second"]);
    });

    chromiumTest(`of ${megabytes} MB keeps its pending delayed messages`, async (t) => {
      const app = await openApp(t, megabytes);
      await app.run(async () => {
        await client.producer().send({ topic: "later", tag: "timer", body: noise(), delay: 3_600_000 });
        await client.producer().send({ topic: "later", tag: "level", body: "x", delayLevel: 17 });
      });
      await app.fill();
      await app.consume();
      await app.recover();
      await app.reload();
      await app.run(() => cluster.close());
      // Restart the broker two hours later.
      await app.run(() => {
        globalThis.Worker = class extends Worker {
          constructor(url, options) {
            const source = "const { now } = Date; Date.now = () => now() + 7_200_000;";
            const imports = [`data:text/javascript,${source}`, url].map((it) => `import ${JSON.stringify(it)};`);
            super(URL.createObjectURL(new Blob(imports, { type: "text/javascript" })), options);
          }
        };
      });
      await app.run(startApp);
      assert.deepEqual(await app.tags("later", 2), ["level", "timer"]);
    });

    chromiumTest(`of ${megabytes} MB keeps its topics and offsets in reloads while it frees space`, async (t) => {
      const app = await openApp(t, megabytes);
      await app.run(() => client.admin.createTopic("empty", { readQueues: 7, writeQueues: 7 }));
      await app.fill();
      const read = () =>
        app.run(async () => {
          const sum = (list, key) => list.reduce((total, one) => total + Number(one[key]), 0);
          const [queues, progress] = [await client.admin.topicStats("orders"), await client.admin.consumeStats("app")];
          const emptyQueues = (await client.admin.topicStats("empty")).length;
          return {
            start: sum(queues, "min"),
            end: sum(queues, "max"),
            committed: sum(progress, "consumer"),
            emptyQueues,
          };
        });
      await app.consume();
      const deleted = async () =>
        app.run(async () => (await client.admin.topicStats("orders")).some(({ min }) => min > 0));
      await waitFor("a deletion", deleted, RECOVERY_MS);
      const before = await read();
      // Each page lives longer than the previous one, so the reloads interrupt different steps.
      for (let timeout = 100, isFull = true; isFull; timeout *= 2) {
        await app.reload();
        const { start, end, committed, emptyQueues } = await read();
        assert.deepEqual([end, emptyQueues], [before.end, 7]);
        assert.ok(start >= before.start && committed >= start, JSON.stringify({ start, committed, before }));
        const { offset, refusal } = await app.run((timeout) => trySend(timeout), timeout);
        // A send that has timed out may still be stored.
        isFull = /quota/.test(refusal);
        if (refusal === undefined) assert.equal(offset, before.end);
        assert.ok(timeout < RECOVERY_MS, refusal);
      }
      assert.ok((await app.recover()) >= before.end);
    });
  }

  chromiumTest("can be replaced by an import, and erased", async (t) => {
    const app = await openApp(t, QUOTAS_MB[0]);
    await app.run(async () => {
      for (let count = 0; count < 20; count++) await trySend(10_000);
      globalThis.archive = await cluster.export();
    });
    for (const [replace, count] of [
      [() => cluster.import(globalThis.archive), 20],
      [() => cluster.erase(), 0],
    ]) {
      await app.fill();
      await app.run(replace);
      await app.reload();
      assert.equal((await app.run(() => trySend(30_000))).offset, count);
    }
  });
});
