// A preset starts even if its workers load more slowly than a client's default timeout of 3 s.

import assert from "node:assert/strict";
import { test } from "node:test";
import { launchEngine } from "./engines/index.mjs";
import { servePackage } from "./support.mjs";

test("a preset starts when its module takes 4 s to download", async (t) => {
  let isSlow = true;
  const files = await servePackage((request, response) => {
    if (!isSlow || !request.url.endsWith("/broker.wasm")) return false;
    setTimeout(() => {
      isSlow = false;
      response.writeHead(307, { location: `${request.url}?again` }).end();
    }, 4000);
    return true;
  });
  t.after(files.close);
  const browser = await launchEngine();
  t.after(() => browser.close());
  const page = await (await browser.newContext()).newPage();
  await page.goto(files.address);
  const running = await page.evaluate(async () => {
    const { brokers } = await (await import("/tab.js")).startTabCluster({ preset: "masters" });
    return brokers.map(({ running }) => running);
  });
  assert.deepEqual(running, [true, true]);
});
