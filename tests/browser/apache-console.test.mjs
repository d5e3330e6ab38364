// The console and `Commands.operator` on Apache RocketMQ's broker, through the gateway. All tests share one JVM.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { findInPage, listSummary, messageRow, openConsole, submitDialog } from "./console-support.mjs";
import { disableGroup, expectText, explainLag, resendOne } from "./groups-support.mjs";
import { exploreTopic } from "./map-support.mjs";
import { createTopic, numbered, openCommands, sendAll, testCommonOperations } from "./operator-support.mjs";
import { apacheBroker, connectHere, folder, launch, serve, startGateway, waitFor } from "./support.mjs";

const [apache, browser] = await Promise.all([apacheBroker(), launch()]);
const gateway = await startGateway(apache, "--allow", "127.0.0.0/8");
const client = await connectHere(gateway, { timeout: 20_000 });
const commands = await openCommands(gateway.playground);
const { operator } = commands;
after(async () => {
  await browser.close();
  await client.close();
  await gateway.stop();
  await apache.stop();
});

testCommonOperations("Apache", { commands, operator, client });

test("on Apache, browsing and editing a topic change one setting and leave no group or topic behind", async () => {
  await createTopic({ operator, client }, "browsed", 16);
  const bodies = numbered(64, "item ");
  await sendAll(client, "browsed", bodies, (index) => ({ keys: `key-${index}` }));
  const inventory = async () => {
    const configs = await client.admin.topicConfigs(apache.broker);
    const { groups } = await operator.listGroups();
    return [configs.map(({ topic }) => topic).sort(), groups.map(({ group }) => group)];
  };
  const before = await inventory();
  const { page, faults, close } = await openConsole(browser, gateway, { place: "topics", topic: "browsed" });

  assert.equal(await listSummary(page), "50 messages, newest first · 14 older");
  const shown = await messageRow(page).locator('[data-column="body"]').allInnerTexts();
  assert.deepEqual(shown, bodies.toReversed().slice(0, 50));
  await page.getByTestId("tail").click();
  await messageRow(page, "item 0").waitFor();
  await sendAll(client, "browsed", ["while tailing"]);
  await messageRow(page, "while tailing").waitFor();

  await page.getByTestId("edit").click();
  await page.getByTestId("perm-4").check();
  await submitDialog(page);
  const [{ settings }] = (await operator.describeTopic("browsed")).brokers;
  assert.deepEqual([settings.readQueues, settings.writeQueues, settings.perm], [16, 16, 4]);

  await waitFor("the key index", async () => (await findInPage(page, "key-7")) === "1 message");
  await messageRow(page, "item 7").click();
  await page.getByText("No consumer group subscribes to this topic.").waitFor();
  assert.equal(await findInPage(page, await page.getByTestId("message-id").innerText(), "browsed"), "1 message");
  assert.deepEqual(await inventory(), before);
  assert.deepEqual(faults, []);
  await close();
});

for (const [name, task] of [
  ["one click shows why a group lags and since when", explainLag],
  ["three clicks resend one dead letter, to its own group only", resendOne],
  ["disabling a group keeps its other settings", disableGroup],
  ["the map shows a topic's queues with their owners, and creates nothing", exploreTopic],
]) {
  test(`on Apache, ${name}`, async () => {
    const { page, faults, close } = await openConsole(browser, gateway);
    await task(page, { operator, client });
    assert.deepEqual(faults, []);
    await close();
  });
}

test("on Apache without metadata providers, the Access view names the settings that add them", async () => {
  const { page, close } = await openConsole(browser, gateway, { place: "access" });
  await expectText(page.locator("main"), /cannot list users[\s\S]*authenticationMetadataProvider=org\.apache/);
  assert.equal(await page.getByTestId("create").isDisabled(), true);
  await close();
});

test("on Apache, the page derives rates itself, and keeps a broker that left the NameServer", async () => {
  await createTopic({ operator, client }, "metered", 2);
  const { page, close } = await openConsole(browser, gateway);
  // After a slow poll, the page pauses for up to 15 s. This event ends the pause.
  await page.evaluate(() => setInterval(() => document.dispatchEvent(new Event("visibilitychange")), 1000));
  // A rate is the difference of two samples, so messages sent before the first sample do not count. Keep sending.
  await waitFor("the rates", async () => {
    await sendAll(client, "metered", numbered(10));
    const [total, topics] = await Promise.all(["stat-in", "top-topics"].map((id) => page.getByTestId(id).innerText()));
    return /[1-9]/.test(total) && /metered\s+[\d.]*[1-9]/.test(topics);
  });

  const home = folder();
  const args = ["--name", "second", "--namesrv", apache.namesrv, "--listen", "127.0.0.1:0", "--dir", home.path];
  const second = await serve(home, ["broker", ...args]);
  await expectText(page.getByTestId("stat-brokers"), /\b2 of 2/);
  await second.kill();
  await page.getByTestId("attention").getByText("second has no master").click();
  await expectText(page.locator(`tr[data-id="${second.broker}"]`), /Down/);
  await expectText(page.locator(`tr[data-id="${apache.broker}"]`), /Up[\s\S]*RocketMQ 5\.5\.0/);
  home.remove();
  await close();
});
