// The npm package works in Firefox and WebKit. `cargo xtask soak browsers` runs the package's other browser tests there.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { launchEngine } from "./engines/index.mjs";
import { servePackage, startServer } from "./support.mjs";

const files = await servePackage();
const server = await startServer("--origin", new URL(files.address).origin);
after(async () => {
  files.close();
  await server.stop();
});

for (const engine of /** @type {const} */ (["firefox", "webkit"])) {
  test(`${engine}: a WebSocket client, the outbox and a persistent tab cluster`, async (t) => {
    const browser = await launchEngine(engine);
    t.after(() => browser.close());
    const page = await (await browser.newContext()).newPage();
    await page.goto(files.address);

    const url = `ws://${server.namesrv}/ws?token=${server.token}`;
    const received = await page.evaluate(
      async ({ url, topic }) => {
        const { connect } = await import("/index.js");
        const [direct, queued] = [await connect(url), await connect(url, { outbox: true })];
        await direct.producer().send({ topic, body: "direct" });
        await queued.producer().send({ topic, body: "from the outbox" }, { until: "kept" });
        const consumer = direct.consumer(topic, { group: topic, from: "first" });
        const bodies = [(await consumer.next()).value.text(), (await consumer.next()).value.text()];
        await consumer.close();
        await Promise.all([direct.close(), queued.close()]);
        return bodies.sort();
      },
      { url, topic: engine },
    );
    assert.deepEqual(received, ["direct", "from the outbox"]);

    const persisted = await page.evaluate(async () => {
      const cluster = await (await import("/tab.js")).startTabCluster();
      await (await cluster.connect()).producer().send({ topic: "stored", body: "before the navigation" });
      return cluster.persisted;
    });
    assert.equal(persisted, "strict");
    await page.goto(`${files.address}?second`);
    const stored = await page.evaluate(async () => {
      const client = await (await (await import("/tab.js")).startTabCluster()).connect();
      return (await client.consumer("stored", { group: "readers", from: "first" }).next()).value.text();
    });
    assert.equal(stored, "before the navigation");
  });
}
