// A tab cluster that holds the only copy of its messages: at the browser's quota, and across reloads.

import assert from "node:assert/strict";
import { test } from "node:test";
import { launchFirefox } from "./engines/firefox.mjs";
import { chromiumTest, folder, launchIn, packageStage, RELEASE_TIER, waitFor } from "./support.mjs";

const { files, browser } = await packageStage();

async function load(page, options = {}) {
  await page.goto(files.address);
  await page.evaluate(async (options) => {
    const events = [];
    const cluster = await (await import("/tab.js")).startTabCluster({ ...options, on: (event) => events.push(event) });
    const client = await cluster.connect({ timeout: 10_000 });
    const send = (body, timeout) => client.producer({ timeout }).send({ topic: "edits", body }, { by: "note" });
    const received = [];
    const consume = () =>
      void client
        .consumer("edits", { group: "apply", from: "first", ordered: true })
        .run(({ offset }) => received.push(Number(offset)));
    const noise = () => crypto.getRandomValues(new Uint8Array(50_000));
    Object.assign(globalThis, { events, cluster, client, send, received, consume, noise });
  }, options);
}

const send = (page) => page.evaluate(() => globalThis.send("x").then(({ offset }) => Number(offset), String));
const received = (page) => page.evaluate(() => globalThis.received);
const arrival = (page, offset) => waitFor(`offset ${offset}`, async () => (await received(page)).includes(offset));
const alarms = (page) =>
  page.evaluate(() =>
    events.filter(({ kind }) => /damaged|cleared|lost|trouble/.test(kind)).map(({ kind, message }) => message ?? kind),
  );

/** Earlier releases kept no reserve, and wrote until the browser refused even the smallest value. */
async function fillLikeEarlierRelease() {
  cluster.kill();
  const db = await new Promise((resolve) =>
    Object.assign(indexedDB.open("skylark TabCluster"), { onsuccess: ({ target }) => resolve(target.result) }),
  );
  const tx = db.transaction("tables", "readwrite");
  for (const key of ["reserve", "checkpoint"]) tx.objectStore("tables").delete(key);
  await new Promise((oncomplete) => Object.assign(tx, { oncomplete }));
  db.close();
}

const FULL_STORES = [
  [8, "was filled by an earlier release"],
  [8, "stays open"],
  [40, "is reloaded"],
  [40, "was filled by an earlier release"],
];

for (const [megabytes, history] of FULL_STORES.slice(0, RELEASE_TIER ? undefined : 1)) {
  chromiumTest(
    `a full store of ${megabytes} MB that ${history} exports, drains and frees its space (STO-1)`,
    async (t) => {
      const home = folder();
      const context = await launchIn(home.path);
      t.after(() => context.close().then(home.remove));
      const page = await context.newPage();
      const devtools = await context.newCDPSession(page);
      const setQuota = (size) =>
        devtools.send("Storage.overrideQuotaForOrigin", {
          origin: new URL(files.address).origin,
          quotaSize: size * 1e6,
        });
      await setQuota(megabytes);
      await load(page);
      const acknowledged = await page.evaluate(async () => {
        let count = 0;
        // The sends in flight exceed the store's reserve.
        const fill = async () => {
          while (!events.some(({ full }) => full))
            await globalThis.send(noise(), 1000).then(
              () => count++,
              () => undefined,
            );
        };
        await Promise.all(Array.from({ length: 40 }, fill));
        return count;
      });

      if (history.includes("earlier")) {
        await page.evaluate(fillLikeEarlierRelease);
        await setQuota(megabytes / 2);
      }
      if (history !== "stays open") await load(page);
      const sendLarge = () =>
        page.evaluate(() => globalThis.send(noise(), 1000).then(({ offset }) => Number(offset), String));
      await waitFor("retention to keep the unread messages", async () =>
        /no consumer has read.*edits.*quota/.test(await sendLarge()),
      );
      const count = await page.evaluate(async () =>
        Math.max(...(await client.admin.topicStats("edits")).map(({ max }) => Number(max))),
      );
      assert.ok(count >= Math.max(acknowledged, 10 * megabytes), `${count} of ${acknowledged} messages are stored`);
      assert.ok((await page.evaluate(async () => (await cluster.export()).size)) > count * 50_000);

      await page.evaluate(() => consume());
      await arrival(page, count - 1);
      assert.deepEqual((await received(page)).slice(0, count), [...Array(count).keys()]);
      const next = await waitFor("free space", async () => Number(await sendLarge()), 60_000);
      assert.ok(next >= count, "an offset was used twice");
      await arrival(page, next);
      assert.deepEqual(await alarms(page), []);
      await load(page);
      assert.ok((await send(page)) > next);
      await page.evaluate(async () => cluster.import(await cluster.export()));
      assert.deepEqual(await alarms(page), []);
    },
  );
}

if (RELEASE_TIER) {
  test("in Firefox, unread messages yield to new ones near the quota, only if the cluster allows it", async (t) => {
    async function fill(options) {
      const firefox = await launchFirefox({ "dom.quotaManager.temporaryStorage.fixedLimit": 400 << 10 });
      t.after(firefox.close);
      const page = await (await firefox.newContext()).newPage();
      await load(page, options);
      await page.evaluate(async () => {
        while (!events.some(({ kind }) => /full|lost/.test(kind))) await globalThis.send(noise(), 1000).catch(String);
      });
      return page;
    }
    // The first cluster is older and has been full for longer, so it would delete first.
    const [keeping, yielding] = [await fill({}), await fill({ keepUnread: false })];
    await waitFor("the loss report", async () => /unconsumed messages/.test(await alarms(yielding)), 120_000);
    await waitFor("free space", async () => Number(await send(yielding)), 60_000);
    await keeping.evaluate(() => consume());
    await arrival(keeping, 0);
    await waitFor("free space", async () => Number(await send(keeping)), 60_000);
    assert.deepEqual(await alarms(keeping), []);
  });

  test("in Firefox, a full store opens, drains and reports its free space", async (t) => {
    const firefox = await launchFirefox({ "dom.quotaManager.temporaryStorage.fixedLimit": 20 << 10 });
    t.after(firefox.close);
    const page = await (await firefox.newContext()).newPage();
    await load(page);
    const count = await page.evaluate(async () => {
      let count = 0;
      while (!/quota/.test(await globalThis.send(noise(), 1000).then(() => count++, String)));
      return count;
    });
    await load(page);
    await page.evaluate(() => consume());
    await arrival(page, count - 1);
    await waitFor("free space", () => page.evaluate(() => events.some(({ full }) => full === false)), 60_000);
    assert.ok((await send(page)) >= count);
    assert.deepEqual(await alarms(page), []);
  });
}

for (const preset of RELEASE_TIER ? ["single", "sync", "raft"] : ["single"]) {
  test(`${preset}: after a reload, an ordered consumer continues after its last acknowledged message`, async (t) => {
    const context = await browser.newContext();
    t.after(() => context.close());
    const page = await context.newPage();
    for (let round = 0; round < 3; round++) {
      await load(page, { preset, persist: "relaxed" });
      if (round === 0) await page.evaluate(() => client.admin.createTopic("edits"));
      const offset = await send(page);
      await page.evaluate(() => consume());
      await arrival(page, offset);
      assert.deepEqual(await received(page), [round]);
      // Transactions run in order, so these sends outlast the save of the offset, but not a periodic commit.
      await page.evaluate(async () => {
        for (let count = 0; count < 100; count++) await client.producer().send({ topic: "other", body: "x" });
      });
    }
  });
}

test("a send is stored once across reloads, also if checkpoints have passed it", async (t) => {
  const context = await browser.newContext();
  t.after(() => context.close());
  const page = await context.newPage();
  for (let round = 0; round < 3; round++) {
    await load(page);
    const offsets = await page.evaluate(async (round) => {
      const offsets = [];
      for (let key = 0; key <= round; key++) {
        offsets.push(
          Number((await client.producer().send({ topic: "once", body: "x" }, { dedupKey: `k${key}`, by: "a" })).offset),
        );
      }
      await cluster.close();
      return offsets;
    }, round);
    assert.deepEqual(offsets, [0, 1, 2].slice(0, round + 1));
  }
});

test("an ordered queue passes to another tab when its consumer's tab closes", async (t) => {
  const context = await browser.newContext();
  t.after(() => context.close());
  const [owner, other] = [await context.newPage(), await context.newPage()];
  for (const page of [owner, other]) await load(page);
  await send(other);
  await other.evaluate(() => consume());
  await arrival(other, 0);
  await other.close();
  await owner.evaluate(() => consume());
  await arrival(owner, await send(owner));
});

for (const preset of RELEASE_TIER ? ["async", "raft"] : []) {
  test(`${preset}: a replica catches up from a reopened store of two segments, and a second tab takes over`, async (t) => {
    const context = await browser.newContext();
    t.after(() => context.close());
    const [first, second] = [await context.newPage(), await context.newPage()];
    const options = { preset, masters: 1, persist: "relaxed" };
    await load(first, options);
    await first.evaluate(async () => {
      await globalThis.send("x");
      cluster.brokers.find(({ role }) => /slave|follower/.test(role)).kill();
      for (let count = 0; count < 400; count++) await globalThis.send(noise());
    });
    await load(second, options);
    assert.deepEqual(await first.evaluate(() => [cluster.owner, cluster.brokers.some(({ running }) => running)]), [
      false,
      false,
    ]);
    const isReplicated = (offset) =>
      second.evaluate(async (offset) => {
        globalThis.commands ??= await (await import("/commands.js")).openCommands(cluster.port());
        const { queue } = (await client.admin.topicStats("edits")).find(({ max }) => max > 0);
        globalThis.queue = queue;
        const storage = await commands.operator.getMessageStorage({ queue, offset });
        return storage?.replicas.filter(({ hasRecord }) => hasRecord).length === cluster.brokers.length;
      }, offset);
    await waitFor("the replica to catch up", () => isReplicated(400));
    assert.deepEqual(await alarms(second), []);

    // A slave discards its log for the longer one of a master that has lost its store. A Raft node copies the log again.
    await second.evaluate(async (name) => {
      cluster.brokers[0].kill();
      const slave = cluster.brokers.find(({ role }) => role === "slave");
      slave?.kill();
      await new Promise((onsuccess) => Object.assign(indexedDB.deleteDatabase(name), { onsuccess }));
      await cluster.brokers[0].start();
      for (let count = 0; slave && count < 420; count++) await globalThis.send(noise());
      await slave?.start();
    }, `skylark-${preset} TabCluster broker-a 0`);
    const offset = await waitFor("a send", async () => Number(await send(second)));
    await waitFor("the replicas to agree", () => isReplicated(offset), 60_000);
    const bodyWithoutMaster = (offset) =>
      second.evaluate(async (offset) => {
        for (const broker of cluster.brokers.filter(({ role }) => role === "master")) broker.kill();
        return commands.operator.getMessage({ queue: globalThis.queue, offset }).then(
          (message) => message?.text(),
          () => "",
        );
      }, offset);
    assert.equal(await waitFor("the message", () => bodyWithoutMaster(offset)), "x");
  });
}

chromiumTest("a tab cluster starts on a page that requires Trusted Types", async (t) => {
  const page = await browser.newPage();
  t.after(() => page.close());
  const headers = {
    "content-type": "text/html",
    "content-security-policy": "require-trusted-types-for 'script'; trusted-types skylark-mq",
  };
  await page.route(files.address, (route) => route.fulfill({ headers, body: "" }));
  await load(page);
  assert.equal(await send(page), 0);
});
