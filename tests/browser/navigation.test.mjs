// A page that the browser keeps in its back/forward cache must not block the next page with its Web Locks or
// IndexedDB transactions.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { launchEngine } from "./engines/index.mjs";
import { servePackage, waitFor } from "./support.mjs";

const files = await servePackage();
after(files.close);

/** Runs in a page. */
async function start() {
  const { startTabCluster } = await import("/tab.js");
  globalThis.events = [];
  addEventListener("pageshow", ({ persisted }) => persisted && events.push("restored"));
  globalThis.cluster = await new Promise((resolve, reject) => {
    const on = ({ kind }) => kind === "waiting" && reject(new Error("the previous page still holds the store's lock"));
    startTabCluster({ on }).then(resolve, reject);
  });
  const on = ({ kind, error }) => kind === "unsent" && events.push(error.codeName);
  const client = await cluster.connect({ outbox: true, timeout: 15_000, on });
  const producer = client.producer();
  globalThis.send = async () => Number((await producer.send({ topic: "t", body: "x" }, { by: "k" })).offset);
  // Keep transactions in progress, so that the navigation interrupts one.
  for (let count = 0; count < 3; count++) {
    void (async () => {
      for (;;) await producer.send({ topic: "background", body: "x" });
    })();
  }
}

// WebKit caches a page even while it holds a Web Lock.
test("webkit: a tab cluster and an outbox continue after a navigation, and after going back", async (t) => {
  const browser = await launchEngine("webkit");
  t.after(() => browser.close());
  const page = await (await browser.newContext()).newPage();
  let lastOffset = -1;
  const checkSend = async () => {
    const offset = await page.evaluate(() => send());
    assert.ok(offset > lastOffset, "the pages share one store");
    lastOffset = offset;
    assert.ok(!(await page.evaluate(() => events)).includes("OUTBOX_STALLED"));
  };
  for (const name of ["first", "second"]) {
    await page.goto(`${files.address}?${name}`);
    await page.evaluate(start);
    await checkSend();
  }
  await page.goBack();
  await waitFor("the cached page", () => page.evaluate(() => globalThis.events?.includes("restored")));
  await checkSend();
});
