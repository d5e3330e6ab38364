// Several brokers: in workers of a page, and on a server as the playground shows them.

import assert from "node:assert/strict";
import { test } from "node:test";
import { chromiumTest, live, openPage, packageStage, picturePath, sendInPage, startCluster, waitFor } from "./support.mjs";

const { files, browser } = await packageStage();

test("a group in a tab loses the worker of its leader, and nothing that was acknowledged", async () => {
  const page = await (await browser.newContext()).newPage();
  await page.goto(files.address);
  const { sent, seen, leaders } = await page.evaluate(async () => {
    const { startTabCluster } = await import("/tab.js");
    const cluster = await startTabCluster({ preset: "raft" });
    const client = await cluster.connect();
    const producer = client.producer();
    const [sent, leaders] = [[], []];
    for (let round = 0; round < 2; round++) {
      const bodies = Array.from({ length: 300 }, (_, i) => `${round} ${i}`);
      const sends = bodies.map((body) => producer.send({ topic: "orders", body }).then(() => sent.push(body)));
      if (round === 1) {
        // In the middle of the sends.
        await Promise.race(sends);
        const leader = cluster.brokers.find(({ role }) => role === "leader");
        leaders.push(leader.address);
        leader.kill();
      }
      await Promise.all(sends);
    }
    const seen = new Set();
    for await (const message of client.consumer("orders", { group: "readers", from: "first" })) {
      seen.add(message.text());
      if (seen.size === sent.length) break;
    }
    // A broker's worker tells of its role a moment after it has begun to serve.
    const next = () => cluster.brokers.find(({ role, running }) => running && role === "leader");
    while (next() === undefined) await new Promise((again) => setTimeout(again, 20));
    leaders.push(next().address);
    await cluster.close();
    return { sent, seen: [...seen], leaders };
  });
  assert.equal(sent.length, 600);
  assert.deepEqual(seen.sort(), sent.sort());
  assert.ok(leaders[0] !== leaders[1], `${leaders}`);
  await page.context().close();
});

chromiumTest("the playground shows who leads a group, and how far the others are", async () => {
  const server = await startCluster("raft");
  const { page, faults, close } = await openPage(browser, server.playground);
  await live(page);
  const list = page.getByTestId("broker-list");
  await sendInPage(page, { topic: "orders", body: "copied {n}", count: 50 });
  await waitFor("one leader and two followers that have all", async () => {
    const badges = await list.locator(".badge").allInnerTexts();
    const copies = await page.getByTestId("behind").allInnerTexts();
    return badges.filter((badge) => badge === "leader").length === 1 && badges.length === 3 && copies.length === 2 && copies.every((copy) => copy === "up to date");
  });
  assert.match(await list.innerText(), /, of which .+ are flushed/);
  assert.equal(await page.locator(".machine").count(), 3);
  await page.screenshot({ path: picturePath("group.png"), fullPage: true });
  assert.deepEqual(faults, []);
  await close();
  await server.stop();
});

chromiumTest("the playground draws masters and their slaves, and says what an async master may lose", async () => {
  const server = await startCluster("async");
  const { page, faults, close } = await openPage(browser, server.playground);
  await live(page);
  const machines = (master) => page.locator(`.machine[data-master="${master}"]`).count();
  await waitFor("two masters and two slaves", async () => (await machines(true)) === 2 && (await machines(false)) === 2);
  await waitFor("what both masters may lose", async () => (await page.getByTestId("ahead").allInnerTexts()).length === 2);
  assert.match(await page.getByTestId("ahead").first().innerText(), /disk is lost/);
  await page.screenshot({ path: picturePath("async.png"), fullPage: true });
  assert.deepEqual(faults, []);
  await close();
  await server.stop();
});
