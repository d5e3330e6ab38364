// Takes the screenshots in docs/images. It is not part of the test suite, because the charts need minutes of traffic.

import { join } from "node:path";
import { test } from "node:test";
import { goTo, openConsole } from "./console-support.mjs";
import { editorOf } from "./editor-support.mjs";
import { serveSite } from "./site-support.mjs";
import { connectHere, launch, openPage, root, startCluster, startServer, waitFor } from "./support.mjs";

const VIEWPORT = { width: 1400, height: 1010 };

async function save(page, name) {
  await page.evaluate(() => document.activeElement.blur());
  await page.mouse.move(0, 0);
  await page.screenshot({ path: join(root, "docs/images", name) });
}

/** Starts an edge that sells two items per second until the test ends. */
async function startShop(t, cluster, name) {
  const edge = await startServer(
    "--bridge-name",
    name,
    "--bridge-to",
    `tcp://${cluster.namesrv}`,
    "--bridge-out",
    "sales",
  );
  const client = await connectHere(edge);
  const producer = client.producer();
  const timer = setInterval(() => producer.send({ topic: "sales", body: "one apple" }).catch(() => undefined), 500);
  t.after(async () => {
    clearInterval(timer);
    await client.close();
    await edge.stop();
  });
}

test("the editor beside the map", async (t) => {
  const [site, browser] = await Promise.all([serveSite(), launch()]);
  t.after(() => browser.close().then(site.close));
  const { page } = await openPage(browser, `${site.url}#place=editor`, { viewport: { width: 1400, height: 900 } });
  const editor = editorOf(page);
  await editor.run();
  await editor.output(/(Hello.*){5}/s);
  await editor.power('[data-role="leader"]', "kill");
  await editor.output(/(Hello.*){20}/s);
  await save(page, "editor.png");
});

test("the map of a Raft group with two edges", async (t) => {
  const [cluster, browser] = await Promise.all([startCluster("raft"), launch()]);
  t.after(() => browser.close().then(() => cluster.stop()));
  const { page } = await openConsole(browser, cluster, { place: "map" }, { viewport: { width: 1400, height: 760 } });
  await page.getByRole("button", { name: "Load sample traffic" }).click();
  for (const name of ["shop-berlin", "shop-lyon"]) await startShop(t, cluster, name);
  await page.locator('[data-node^="edge:"][title*="/s"]').nth(1).waitFor({ timeout: 120_000 });
  await save(page, "map.png");
});

test("the Overview and the Lab after a failover", async (t) => {
  const [cluster, browser] = await Promise.all([startCluster("raft"), launch()]);
  t.after(() => browser.close().then(() => cluster.stop()));
  const { page } = await openConsole(browser, cluster, {}, { viewport: VIEWPORT });
  const lagReaches = (count) => {
    const lag = async () => Number((await page.getByTestId("stat-lag").locator("b").innerText()).replace(/\D/g, ""));
    return waitFor(`a lag of ${count}`, async () => (await lag()) >= count, 300_000);
  };
  await page.getByRole("button", { name: "Load sample traffic" }).click();
  await lagReaches(1_400);
  process.kill(cluster.brokers.find(({ role }) => role === "leader").pid, "SIGKILL");
  await lagReaches(2_200);
  await save(page, "playground-light.png");
  await page.getByTestId("language-toggle").click();
  await save(page, "playground-zh.png");
  await page.getByTestId("language-toggle").click();
  await page.getByTestId("theme-toggle").click();
  await goTo(page, { place: "groups", item: "demo-analytics" });
  await page.locator("tbody tr").first().waitFor();
  await page.locator("canvas").first().waitFor();
  await save(page, "playground-dark.png");
  await page.getByTestId("theme-toggle").click();
  await page.getByRole("button", { name: "Stop sample traffic" }).click();

  await page.setViewportSize({ width: 1400, height: 860 });
  await goTo(page, { place: "lab" });
  await page.getByTestId("lab-cluster").selectOption("raft");
  const acknowledged = async () =>
    Number((await page.locator('[data-figure="acked"] dd').innerText()).replace(/\D/g, ""));
  const sends = async (count) => {
    const target = (await acknowledged()) + count;
    await waitFor("acknowledged messages", async () => (await acknowledged()) >= target, 120_000);
  };
  await sends(200);
  await page.locator("[data-node]").filter({ hasText: "Leader" }).click();
  await page.locator('[data-act="kill"]').click();
  await sends(150);
  await save(page, "lab.png");
});
