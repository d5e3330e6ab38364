// Several brokers: in workers of a page, and on a server as the playground shows them.

import assert from "node:assert/strict";
import { test } from "node:test";
import { openConsole, row } from "./console-support.mjs";
import { chromiumTest, connectHere, packageStage, startCluster, waitFor } from "./support.mjs";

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
    // An election on a busy machine can outlast a send's timeout.
    const send = (body) =>
      producer.send({ topic: "orders", body }).catch((error) => (error.retryable ? send(body) : Promise.reject(error)));
    for (let round = 0; round < 2; round++) {
      const bodies = Array.from({ length: 300 }, (_, i) => `${round} ${i}`);
      const sends = bodies.map((body) => send(body).then(() => sent.push(body)));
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

chromiumTest("the console shows a Raft group's leader, and its followers in sync after a burst of messages", async () => {
  const server = await startCluster("raft");
  const [client, { page, faults, close }] = await Promise.all([connectHere(server), openConsole(browser, server, { place: "cluster" })]);
  const producer = client.producer();
  await Promise.all(Array.from({ length: 50 }, (_, n) => producer.send({ topic: "orders", body: `replicated ${n}` })));
  await client.close();
  const count = (text) => page.getByTestId("set-broker-a").getByText(text, { exact: true }).count();
  await waitFor("one leader and two followers in sync", async () => {
    return (await count("Leader")) === 1 && (await count("Follower")) === 2 && (await count("In sync")) === 2;
  });
  await row(page, server.brokers[0].address).getByRole("link").first().click();
  assert.match(await page.getByTestId("broker-facts").innerText(), /CommitLog size.*Not yet flushed/s);
  assert.deepEqual(faults, []);
  await close();
  await server.stop();
});
