// The bridge of a tab cluster in Chromium, with a native broker as the center.

import assert from "node:assert/strict";
import { test } from "node:test";
import {
  assertOnceInOrder,
  center,
  downloads,
  office,
  operator,
  sendOrders,
  setUp,
  waitForTopic,
} from "./bridge-support.mjs";
import { waitFor } from "./support.mjs";

const BRIDGE_FILES = ["/bridge-worker.js", "/bridge/index.js", "/wasm/bridge.js", "/wasm/bridge.wasm"];

test("messages taken offline reach the center exactly once although the tab is closed twice", async (t) => {
  const { network, openTab, goOnline, count, delivered } = await setUp(t, "closed");
  let page = await openTab();
  await sendOrders(page, 0, 600);
  await page.close();

  page = await openTab();
  await sendOrders(page, 600, 1000);
  const topic = await waitForTopic(
    page,
    "out",
    ({ lag, error }) => lag === 1000 && /backend is unreachable/.test(error),
  );
  assert.equal(topic.state, "offline");
  assert.equal(await count(), 0);
  network.budget = 600_000;
  await goOnline(page);
  await waitFor("a stalled transfer", async () => network.budget === 0 && (await count()) > 0);
  await page.close();
  assert.ok((await count()) < 1000);

  network.budget = Number.POSITIVE_INFINITY;
  page = await openTab();
  await delivered(page, 1000);
  // The center still has the closed tab's connection, and now receives the rest of its requests.
  network.deliverLate();
  await sendOrders(page, 1000, 1007);
  assertOnceInOrder(await delivered(page, 1007), 1007);
  assert.equal((await waitForTopic(page, "out", () => true)).exactlyOnce, true);
});

test("the center lists a tab as an edge until an operator forgets it", async (t) => {
  const { network, openTab } = await setUp(t, "listed");
  network.isUp = true;
  const page = await openTab();
  const list = async () => (await operator.listEdges({ name: "listed" })).edges;
  await waitFor("the edge's report", async () => (await list())[0]?.health === "healthy");
  await page.close();
  await waitFor("an offline edge", async () => (await list())[0].health === "offline", 60_000);
  const [edge] = await list();
  assert.deepEqual([edge.user, edge.subject, edge.topics.length], ["web-user", "listed", 2]);
  assert.ok(edge.lastContactAt instanceof Date);
  assert.deepEqual(await operator.forgetEdge(edge), { servers: edge.brokers, failures: [] });
  assert.deepEqual(await list(), []);
});

test("only the owner runs the bridge, every tab has its status, and the next owner takes over", async (t) => {
  const { network, bridge, prices, openTab, delivered } = await setUp(t, "tabs");
  network.isUp = true;
  const publish = (body) => office.producer().send({ topic: prices, body });
  await publish("before the start");
  const first = await openTab();
  const second = await openTab({ bridge: { ...bridge, whenFull: "dropOldest" } });
  await sendOrders(second, 0, 20);
  await waitForTopic(second, "out", ({ copied }) => copied === 20);
  await waitForTopic(second, "in", ({ copied }) => copied === 1);
  assert.deepEqual([first, second].map(hasBridgeWorker), [true, false]);
  assert.ok(await second.evaluate(() => events.findLast(({ kind }) => kind === "bridge").status === cluster.bridge));
  assert.deepEqual(await first.evaluate(() => warnings), []);
  assert.match(
    await second.evaluate(() => warnings.join()),
    /ignoring this tab's bridge option while another tab owns/,
  );

  await second.evaluate(() => navigator.locks.request("skylark TabCluster", { steal: true }, () => undefined));
  await waitFor("the takeover from a fenced tab", () => !hasBridgeWorker(first) && hasBridgeWorker(second));
  await second.close();
  await waitFor("the takeover from a closed tab", () => hasBridgeWorker(first));
  await first.evaluate(() => document.dispatchEvent(new Event("freeze")));
  await waitFor("the end of a frozen tab's bridge", () => !hasBridgeWorker(first));
  await publish("after the takeover");
  await first.evaluate(() => document.dispatchEvent(new Event("resume")));
  await waitFor("the restart after the freeze", () => hasBridgeWorker(first));
  await sendOrders(first, 20, 40);
  assertOnceInOrder(await delivered(first, 40), 40);
  const received = await first.evaluate(async () => {
    const bodies = [];
    for await (const message of client.consumer("prices", { group: "page", from: "first" })) {
      bodies.push(message.text());
      if (bodies.at(-1) === "after the takeover") break;
    }
    return bodies;
  });
  assert.deepEqual(received, ["before the start", "after the takeover"]);
});

test("a tab without a bridge downloads none of it, and hands the cluster to a tab that has one", async (t) => {
  const { openTab, goOnline, delivered } = await setUp(t, "mixed");
  downloads.requested.length = 0;
  const plain = await openTab({});
  await sendOrders(plain, 0, 10);
  assert.deepEqual(await plain.evaluate(() => [cluster.owner, cluster.bridge]), [true, undefined]);
  assert.ok(!BRIDGE_FILES.some((path) => downloads.requested.includes(path)));

  const other = await openTab({});
  const bridged = await openTab();
  await waitForTopic(plain, "out", ({ lag }) => lag === 10);
  const owners = await Promise.all([plain, other, bridged].map((page) => page.evaluate(() => cluster.owner)));
  assert.deepEqual(owners, [false, false, true]);
  assert.ok(BRIDGE_FILES.every((path) => downloads.requested.includes(path)));
  await goOnline(bridged);
  await sendOrders(plain, 10, 20);
  assertOnceInOrder(await delivered(plain, 20), 20);

  await bridged.evaluate(() => cluster.close());
  await plain.waitForFunction(() => cluster.bridge === undefined);
  await waitFor("the end of the bridge's worker", () => !hasBridgeWorker(bridged));
  assert.deepEqual(await bridged.evaluate(() => warnings), []);
});

test("the bridge continues under its name after the store is imported, erased or cleared", async (t) => {
  const { context, origin, network, openTab, delivered } = await setUp(t, "reset");
  network.isUp = true;
  const page = await openTab();
  const devtools = await context.newCDPSession(page);
  const resets = [
    () => page.evaluate(async () => cluster.import(await cluster.export())),
    () => page.evaluate(() => cluster.erase()),
    () => devtools.send("Storage.clearDataForOrigin", { origin, storageTypes: "indexeddb" }),
  ];
  let sent = 20;
  await sendOrders(page, 0, sent);
  await delivered(page, sent);
  for (const reset of resets) {
    await page.evaluate(() => events.splice(0).length);
    await reset();
    await page.waitForFunction(() => events.some(({ kind }) => kind === "owner"));
    await page.evaluate(async () => {
      globalThis.client = await cluster.connect({ timeout: 20_000 });
    });
    // An empty store assigns the offsets of the delivered messages again.
    await sendOrders(page, sent, sent + 10);
    sent += 10;
    const numbers = (await delivered(page, sent)).map((message) => message.json().number);
    assert.deepEqual(
      numbers.sort((a, b) => a - b),
      [...Array(sent).keys()],
    );
  }
});

test("the broker holds messages up to maxLogBytes while the bridge cannot be downloaded", async (t) => {
  const { network, bridge, openTab, goOnline, delivered } = await setUp(t, "capped");
  network.isUp = true;
  downloads.blocked = new Set(["/bridge-worker.js", "/wasm/bridge.wasm"]);
  const page = await openTab({ bridge: { ...bridge, ...center.admin }, maxLogBytes: 9 << 20, persist: false });
  await waitForTopic(page, "out", ({ error }) => /not running: cannot load the worker script/.test(error));
  const { accepted, refusal } = await page.evaluate(async () => {
    const producer = client.producer({ retries: 0 });
    for (let accepted = 0; accepted < 20; accepted++) {
      const body = JSON.stringify({ number: accepted, note: "x".repeat(1 << 20) });
      const refusal = await producer.send({ topic: "orders", body }, { by: "one" }).catch(({ message }) => message);
      if (typeof refusal === "string") return { accepted, refusal };
    }
    return {};
  });
  assert.match(refusal, /maxLogBytes/);
  assert.ok(accepted >= 4);
  assert.ok(await page.evaluate(() => events.some(({ kind, full }) => kind === "full" && full)));

  downloads.blocked.delete("/bridge-worker.js");
  await goOnline(page);
  await waitForTopic(page, "out", ({ error }) => /not running: cannot load .*bridge\.wasm/.test(error));
  downloads.blocked.clear();
  await goOnline(page);
  assertOnceInOrder(await delivered(page, accepted), accepted);
});

test("dropOldest reports the messages that it drops while the center is unreachable", async (t) => {
  const { bridge, openTab } = await setUp(t, "dropping");
  const page = await openTab({ bridge: { ...bridge, whenFull: "dropOldest" }, maxLogBytes: 9 << 20 });
  const deleted = await page.evaluate(async () => {
    const producer = client.producer();
    for (let sent = 0; sent < 12; sent++) {
      await producer.send({ topic: "orders", body: new Uint8Array(1 << 20) }, { by: "one" });
    }
    return (await client.admin.topicStats("orders")).reduce((sum, { min }) => sum + Number(min), 0);
  });
  assert.ok(deleted > 0);
  await page.waitForFunction((deleted) => {
    const drops = events.filter(({ kind, topic }) => kind === "dropped" && topic === "orders");
    return drops.reduce((sum, { count }) => sum + count, 0) === deleted;
  }, deleted);
});

function hasBridgeWorker(page) {
  return page.workers().some((worker) => worker.url().endsWith("/bridge-worker.js"));
}
