// The page without a network: after the first visit it opens all the same, and what needs no server works.

import assert from "node:assert/strict";
import { test } from "node:test";
import { chooseCluster, goTo } from "./console-support.mjs";
import { launch, live, openPage, startServer, waitFor } from "./support.mjs";

test("after the first visit the page needs no server for a cluster in its tab, the Lab and the lessons", async () => {
  const [server, browser] = await Promise.all([startServer(), launch()]);
  const { page, context, close } = await openPage(browser, server.playground, { serviceWorkers: "allow" });
  await live(page);
  const countMissing = () => page.evaluate(async () => {
    const files = await (await fetch("files.json")).json();
    const kept = await (await caches.open("skylark-page")).keys();
    return [...files, "lab.wasm"].filter((name) => !kept.some(({ url }) => url.endsWith(name))).length;
  });
  // The page downloads its files one at a time, so the test fails only if they stop arriving.
  for (let missing = await countMissing(); missing > 0; missing = await countMissing()) {
    await waitFor(`one of ${missing} files to be cached`, async () => (await countMissing()) < missing);
  }
  await page.reload();
  await server.stop();
  await context.setOffline(true);
  await page.reload();
  // The page remembers that this origin has a server, so it does not present itself as a static site.
  assert.match(await page.getByTestId("connection-screen").innerText(), /Cannot reach .*Open the playground/s);
  await page.getByTestId("open-playground").first().click();
  await page.getByTestId("place-lab").click();
  await page.getByTestId("lab-map").waitFor();
  await goTo(page, { place: "learn", lesson: "raft" });
  await page.locator('main[data-view="learn"]').getByTestId("lab-map").waitFor();
  await chooseCluster(page, "tab");
  await page.getByTestId("stat-brokers").waitFor();
  await goTo(page, { place: "editor" });
  await page.getByTestId("run").click();
  await page.getByTestId("output").getByText("Hello at").first().waitFor();
  await close();
  await browser.close();
});
