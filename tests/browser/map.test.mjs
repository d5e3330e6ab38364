// The live map and the Edges view, on real clusters.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { assertAccessible, openConsole, row, runShownCommands, submitDialog } from "./console-support.mjs";
import { expectText } from "./groups-support.mjs";
import { exploreTopic, reportEdge } from "./map-support.mjs";
import { openCommands } from "./operator-support.mjs";
import { connectHere, launch, startCluster, startServer } from "./support.mjs";

const browser = await launch();
after(() => browser.close());

async function open(t, server, route) {
  const { page, faults, close } = await openConsole(browser, server, route);
  t.after(() => close().then(() => server.stop()));
  return { page, faults, heading: (name) => page.getByRole("heading", { level: 1, name, exact: true }).waitFor() };
}

test("the map numbers a topic's queues across brokers, and its nodes link to their pages", async (t) => {
  const cluster = await startCluster("masters");
  const client = await connectHere(cluster);
  t.after(() => client.close());
  const { page, faults, heading } = await open(t, cluster);
  await exploreTopic(page, { client, operator: (await openCommands(cluster.playground)).operator });
  await assertAccessible(page, "a topic on the map");

  await page.locator('[data-kind="broker"]').last().click();
  await heading("broker-b");
  await page.goBack();
  await page.locator('[data-node="group:mappers"]').waitFor();
  await page.getByLabel("Animate traffic").focus();
  for (const key of ["Tab", "ArrowLeft", "Enter"]) await page.keyboard.press(key);
  await heading("mappers");
  assert.deepEqual(faults, []);
});

test("a frozen leader is replaced without moving a node, and the Lab opens the same topology", async (t) => {
  const cluster = await startCluster("raft");
  const { page } = await open(t, cluster, { place: "map" });
  await expectText(page.getByTestId("map"), /Raft group · 3 of 3 up/);
  const [brokers, leader] = [page.locator('[data-kind="broker"]'), page.locator('[data-role="leader"]')];
  const positions = () => brokers.evaluateAll((all) => all.map(({ dataset, style }) => dataset.node + style.cssText));
  const [before, title] = [await positions(), await leader.getAttribute("title")];
  const { pid, address } = cluster.brokers.find(({ address }) => title.includes(address));

  const frozenAt = performance.now();
  process.kill(pid, "SIGSTOP");
  await leader
    .filter({ hasNotText: address })
    .waitFor()
    .finally(() => process.kill(pid, "SIGKILL"));
  t.diagnostic(`the map showed the new leader ${Math.round(performance.now() - frozenAt)} ms after the old one froze`);
  await expectText(brokers.filter({ hasText: address }), /Down/);
  assert.deepEqual(await positions(), before);

  const namesrvs = await page.locator('[data-kind="namesrv"]').count();
  await page.getByTestId("open-lab").click();
  await page.getByTestId("lab-quorum").getByText("Quorum: 3 of 3").waitFor();
  await expectText(page.getByTestId("lab-from-map"), /has the topology of your cluster/);
  assert.deepEqual([await brokers.count(), await page.locator('[data-kind="namesrv"]').count()], [3, namesrvs]);
});

test("the Edges view filters a fleet, shows a report as text, and forgets an edge", async (t) => {
  const center = await startServer();
  const shop = await startServer(
    "--bridge-name",
    "shop",
    "--bridge-to",
    `tcp://${center.namesrv}`,
    "--bridge-out",
    "sales",
  );
  t.after(() => shop.stop());
  for (const socket of await Promise.all([
    reportEdge(center.broker, "kiosk", { state: "paused", error: "<img src=x> \u202Erefused" }),
    ...[1, 2, 3].map((n) => reportEdge(center.broker, `van-${n}`, { state: "copying", lag: n, ageMs: 86_400_000 })),
  ])) {
    t.after(() => socket.destroy());
  }
  const { page, faults, heading } = await open(t, center, { place: "map" });
  const names = page.locator('[data-column="name"] a');
  await expectText(page.getByTestId("attention"), /3 edges are lagging\s+van-1, van-2, van-3/);
  await page.locator('[data-node="fleet:behind"]').click();
  await page.getByRole("button", { name: "Lag", exact: true }).click();
  await expectText(names, /^van-3\nvan-2\nvan-1$/);
  await page.getByTestId("health-all").check();
  await expectText(row(page, "shop//"), /Healthy/);
  await assertAccessible(page, "the fleet");
  await page.getByTestId("filter").fill("refused");

  await names.click();
  await expectText(page.getByTestId("edge"), /<img src=x> \\u202Erefused/);
  assert.match(await runShownCommands(page), /kiosk/);
  await assertAccessible(page, "an edge");
  await page.getByTestId("forget").click();
  await submitDialog(page);
  await heading("Edges");
  await expectText(names, /^van-1\nvan-2\nvan-3\nshop$/);
  await expectText(page.getByTestId("events"), /Edge kiosk was forgotten/);
  assert.deepEqual(faults, []);
});
