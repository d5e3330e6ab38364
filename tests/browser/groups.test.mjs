// The console's Consumer groups view, on two masters with a slave each.

import assert from "node:assert/strict";
import { after, afterEach, test } from "node:test";
import { assertAccessible, goTo, openConsole, row, submitDialog } from "./console-support.mjs";
import {
  createGroup,
  disableGroup,
  expectText,
  explainLag,
  resendOne,
  runCommands,
  shownCommands,
} from "./groups-support.mjs";
import { createTopic, makeDeadLetters, numbered, openCommands, sendAll } from "./operator-support.mjs";
import { connectHere, launch, live, openPage, startCluster, waitFor } from "./support.mjs";

const [server, browser] = await Promise.all([startCluster("async"), launch()]);
const client = await connectHere(server);
const { operator } = await openCommands(server.playground);
const cluster = { client, operator };
const { page, faults } = await openConsole(browser, server);
after(async () => {
  await browser.close();
  await client.close();
  await server.stop();
});
afterEach(async () => {
  await page.keyboard.press("Escape");
  assert.deepEqual(faults.splice(0), []);
});

const byId = (id) => page.getByTestId(id);
const dialog = page.getByRole("dialog");
const openGroup = (item, tab = "lag") => goTo(page, { place: "groups", item, tab });
const lagOf = async (group) => (await operator.describeGroup(group)).lag;
const pendingOf = async (group) => (await operator.listDeadLetters(group, { limit: 1 })).pending;
const storedIn = async (topic) =>
  (await operator.describeTopic(topic)).queues.reduce((sum, { maxOffset }) => sum + maxOffset, 0);

/** Waits for resent messages to reach a group's retry topic, which they do after a delay. */
async function expectRetries(group, count) {
  await waitFor(`${count} retries`, async () => (await storedIn(`%RETRY%${group}`)) >= count);
  assert.equal(await storedIn(`%RETRY%${group}`), count);
}

// This consumer pulls every message and commits none. It starts first, so that it has samples when its test runs.
await createTopic(cluster, "reports", 1);
await sendAll(client, "reports", numbered(20));
const blocked = client.consumer("reports", { group: "blocked", from: "first" });
await blocked.next();

test("one click from the Overview shows why a group lags and since when", () => explainLag(page, cluster));

test("three clicks from the Overview resend one dead letter, to its own group only", () => resendOne(page, cluster));

test("a dead letter shows its reason as text, and links to its message", async () => {
  await openGroup("export", "dlq");
  await expectText(page.locator("tr", { hasText: "key-2" }).getByTestId("reason"), /Handler error: <b>no stock/);
  const reason = page.locator("tr", { hasText: "key-2" }).getByTestId("reason").locator("bdi").first();
  const overflow = await reason.evaluate((text) => {
    text.append(" for an item of this order".repeat(8));
    const range = new Range();
    range.selectNodeContents(text);
    return range.getBoundingClientRect().right - text.closest("td").getBoundingClientRect().right;
  });
  assert.ok(overflow <= 0, "a long reason is cut off");
  await page.locator("tr", { hasText: "key-2" }).locator("[data-column=time] a").click();
  await byId("message-id").waitFor();
  await expectText(page.locator("main"), /invoice 2/);
});

test("a queue's lag age is that of its next message, not of the last consumed one", async () => {
  await createTopic(cluster, "ages", 2);
  const sendTo = (id) => client.producer().send({ topic: "ages", body: "x" }, { queue: (queues) => queues[id] });
  await sendTo(1);
  await operator.applyGroup(await operator.planGroup("aged", {}, { create: true }));
  await operator.applyReset(await operator.planReset("aged", "latest", { topics: ["ages"] }));
  await sendTo(0);
  const waitingMs = async () => (await operator.diagnoseGroups({ group: "aged" })).groups[0].diagnosis.waitingMs;
  await waitFor("an older message in queue 0", async () => (await waitingMs()) > 2_000);
  await sendTo(1);
  await openGroup("aged");
  await waitFor("a lower age in queue 1", async () => {
    const ages = await byId("queues").locator("td[data-column=age]").allInnerTexts();
    return Number.parseInt(ages[1], 10) < Number.parseInt(ages[0], 10);
  });
  await operator.deleteGroup("aged");
});

test("disabling a group keeps its other settings", () => disableGroup(page, cluster));

test("an invalid setting is refused in its field, and the edit's command makes the same change", async () => {
  const read = await createGroup(cluster, "tuned", { consumeBroadcastEnable: false });
  const before = await read();
  await openGroup("tuned", "settings");
  await expectText(row(page, "consumeBroadcastEnable"), /\bNo\b/);
  assert.match(await runCommands(await shownCommands(page)), /retryMaxTimes/);
  await byId("edit").click();
  await byId("retryMaxTimes").fill("-1");
  await expectText(dialog, /Enter a whole number from 0/);
  assert.equal(await byId("submit").getAttribute("aria-disabled"), "true");
  const change = { retryMaxTimes: 5, retryQueueNums: 2, consumeTimeoutMinute: 9 };
  for (const [key, value] of Object.entries(change)) await byId(key).fill(`${value}`);
  await byId("consumeMessageOrderly").check();
  await runCommands(await shownCommands(page));
  assert.deepEqual(
    await read(),
    before.map((settings) => ({ ...settings, ...change, consumeMessageOrderly: true })),
  );
});

test("the list shows lag and dead letters, keeps its order, and keeps its state in the URL", async () => {
  await goTo(page, { place: "groups" });
  await expectText(row(page, "couriers"), /couriers\s+Offline\s+parcels\s+0\s.*\s30\s+0$/s);
  await expectText(row(page, "export").locator("[data-column=deadLetters]"), /^2$/);
  assert.match(await runCommands(await shownCommands(page)), /couriers/);
  // A table sorts again when it gains a row, so the test waits for the newest group.
  await row(page, "tuned").waitFor();
  const order = () => page.locator("tbody tr").evaluateAll((rows) => rows.map(({ dataset }) => dataset.id));
  await page.getByRole("button", { name: "Lag", exact: true }).click();
  const sorted = await order();
  assert.deepEqual(sorted.slice(0, 2), ["couriers", "blocked"]);
  await sendAll(client, "reports", numbered(20));
  await expectText(row(page, "blocked").locator("[data-column=lag]"), /^40$/);
  assert.deepEqual(await order(), sorted);

  await byId("filter").fill("parcel");
  assert.deepEqual(await order(), ["couriers"]);
  await row(page, "couriers").getByRole("link", { name: "couriers" }).click();
  await byId("tab-settings").click();
  await page.reload();
  await live(page);
  await byId("settings").waitFor();
  assert.equal(await page.title(), "couriers · Consumer groups · Skylark");
  await page.goBack();
  await page.goBack();
  assert.equal(await byId("filter").inputValue(), "parcel");
});

test("consumers are listed with their versions, subscriptions and queues", async () => {
  await openGroup("blocked", "consumers");
  await expectText(byId("consumers").locator("tbody"), /@\S+\s+127\.0\.0\.1:\d+\s+\w+\s+\d+\.\d+\.\d+$/);
  await expectText(byId("subscriptions").locator("tbody"), /^reports\s+All messages$/);
  const clientId = await byId("consumers").locator("[data-column=clientId]").innerText();
  await byId("tab-lag").click();
  const owners = byId("queues").locator("tr", { hasText: "reports" }).locator("[data-column=owner]");
  await waitFor("both owners", async () => (await owners.allInnerTexts()).join() === `${clientId},${clientId}`);
  assert.match(await runCommands(await shownCommands(page)), /reports/);
});

test("conflicting subscriptions and broadcasting are explained", async (t) => {
  const other = await connectHere(server);
  t.after(() => other.close());
  other.consumer("reports", { group: "screens", broadcast: true });
  // A consumer that selects its own queues cannot leave messages to another filter.
  other.consumer("parcels", { group: "mixed", from: "last", tags: "small", allocate: (queues) => queues });
  for (const group of ["screens", "mixed"]) {
    await waitFor(group, async () => (await operator.describeGroup(group).catch(() => undefined))?.members.length);
  }
  const second = client.consumer("parcels", { group: "mixed", from: "last" });
  t.after(() => second.close());
  await openGroup("mixed", "consumers");
  await expectText(byId("conflict"), /different subscriptions/);
  await openGroup("screens");
  await expectText(byId("diagnosis"), /is broadcasting/);
  await byId("reset").click();
  await expectText(dialog, /cannot report or reset/);
  assert.equal(await byId("submit").getAttribute("aria-disabled"), "true");
});

test("a reset previews its effect, applies that preview, and is marked on the charts", async () => {
  await openGroup("couriers");
  await byId("reset").click();
  await expectText(byId("preview"), /Replays 4 messages and skips 0\./);
  await byId("to-latest").check();
  await expectText(byId("preview"), /Replays 0 messages and skips 30\./);
  const skipAll = await shownCommands(page);
  await byId("to-timestamp").check();
  await byId("time").fill("");
  await expectText(dialog, /Enter a complete date and time/);
  assert.equal(await byId("submit").getAttribute("aria-disabled"), "true");
  await byId("time").fill("2001-02-03T04:05:06");
  await expectText(byId("preview"), /Replays 4 messages and skips 0\./);
  await runCommands(await shownCommands(page), { flags: "--dry-run" });
  assert.equal(await lagOf("couriers"), 30);
  await submitDialog(page);
  assert.equal(await lagOf("couriers"), 34);
  await expectText(byId("stat-lag"), /\b34\b/);
  await byId("lag-chart")
    .getByRole("img", { name: /Reset: couriers/ })
    .waitFor();
  await goTo(page, { place: "groups" });
  assert.equal(await row(page, "couriers").locator("[data-column=lag]").innerText(), "34");
  await runCommands(skipAll, { flags: "--yes" });
  assert.equal(await lagOf("couriers"), 0);
});

test("the rate counts commits, not pulls", async () => {
  await openGroup("blocked");
  await expectText(byId("diagnosis"), /connected but commit no offsets/);
  await expectText(byId("stat-rate"), /\s0 msg\/s/);
  const summary = await byId("rate-chart").getByRole("img").getAttribute("aria-label");
  assert.match(summary, /Committed: latest 0 msg\/s, peak 0 msg\/s/);
});

test("dead letters are paged, and a selection can span pages", async () => {
  await createTopic(cluster, "photos", 1);
  const bodies = [...numbered(29), "<img src=x>"];
  await sendAll(client, "photos", bodies);
  await makeDeadLetters(cluster, "photos", "thumbnails", 30);
  await openGroup("thumbnails", "dlq");
  const boxes = page.locator("tbody input");
  await expectText(byId("counts"), /^30 pending, 0 resent$/);
  assert.equal(await boxes.count(), 25);
  assert.match(await runCommands(await shownCommands(page)), /photos/);
  const firstPage = await page.locator("td[data-column=body]").allInnerTexts();
  await boxes.first().check();
  await byId("older").click();
  await waitFor("the second page", async () => (await boxes.count()) === 5);
  const secondPage = await page.locator("td[data-column=body]").allInnerTexts();
  assert.deepEqual([...firstPage, ...secondPage].sort(), bodies.toSorted());
  await boxes.first().check();
  await byId("resend-selected").click();
  await expectText(dialog, /Resend 2 dead letters\?/);
  assert.match(await runCommands(await shownCommands(page), { flags: "--dry-run" }), /\b2 dead letters/);
  await submitDialog(page);
  assert.equal(await pendingOf("thumbnails"), 28);

  await byId("show-all").check();
  const resent = page.locator("tbody tr", { hasText: "Resent" }).first();
  await resent.getByTestId("resend").click();
  await expectText(dialog, /already received from an earlier resend/);
  assert.match(await runCommands(await shownCommands(page), { flags: "--dry-run" }), /\b1 dead letter/);
  await dialog.getByRole("button", { name: "Cancel" }).click();
  await expectRetries("thumbnails", 2);
});

test("resending all dead letters shows progress, can be canceled, and continues without duplicates", async () => {
  // The route holds back each resend (request code 36) after the first, until the test releases it.
  const slow = await openPage(browser, "about:blank");
  let release;
  const released = new Promise((resolve) => {
    release = resolve;
  });
  // The two brokers have a socket each, and share the count.
  let sent = 0;
  await slow.page.routeWebSocket(/./, (socket) => {
    const upstream = socket.connectToServer();
    let queue = Promise.resolve();
    socket.onMessage((data) => {
      const isHeld = data.includes('"code":36,') && sent++ > 0;
      queue = queue.then(() => isHeld && released).then(() => upstream.send(data));
    });
  });
  await slow.page.goto(`${server.playground}&place=groups&item=thumbnails&tab=dlq`);
  await slow.page.getByTestId("resend-all").click();
  await expectText(slow.page.getByRole("dialog"), /Resend 28 dead letters\?/);
  await slow.page.getByTestId("submit").click();
  await expectText(slow.page.getByTestId("progress"), /Resent 1 of 28/);
  await slow.page.getByRole("button", { name: "Cancel" }).click();
  release();
  const toast = await expectText(slow.page.getByTestId("toasts"), /Canceled after resending \d of 28/);
  const left = 28 - Number(/resending (\d)/.exec(toast)[1]);
  assert.equal(await pendingOf("thumbnails"), left);
  await slow.close();

  await openGroup("thumbnails", "dlq");
  await expectText(byId("counts"), new RegExp(`^${left} pending`));
  await byId("resend-all").click();
  assert.match(await runCommands(await shownCommands(page), { flags: "--dry-run" }), new RegExp(`\\b${left} dead`));
  await submitDialog(page);
  await expectText(byId("empty"), /All dead letters have been resent/);
  await expectRetries("thumbnails", 30);
});

test("a group is created, and deleted only after its consequence is stated and its name typed", async () => {
  await goTo(page, { place: "groups", action: "create" });
  for (const [name, error] of [
    ["two words", /Use 1 to 120 letters/],
    ["export", /already exists/],
  ]) {
    await byId("name").fill(name);
    await byId("submit").click();
    await expectText(dialog.getByRole("alert"), error);
    assert.equal(await byId("name").inputValue(), name);
  }
  await byId("name").fill("-dashed");
  const create = await shownCommands(page);
  await submitDialog(page);
  await expectText(byId("settings"), /Stored on broker-a, broker-b/);
  await byId("delete").click();
  await runCommands(await shownCommands(page), { flags: "--yes" });
  await expectText(byId("empty"), /-dashed does not exist/);
  assert.match(await runCommands(create), /Created group -dashed/);

  await openGroup("blocked");
  await byId("delete").click();
  await expectText(byId("in-use"), /Stop the group's 1 connected consumer first/);
  await openGroup("thumbnails");
  await byId("delete").click();
  // The group has offsets in its retry queues only if its consumer rebalanced before it closed.
  const { queues } = await operator.describeGroup("thumbnails");
  const consequence = `Queue offsets\\s+${queues.length}\\s+Pending retries\\s+30\\s+Dead letters\\s+30`;
  await expectText(byId("consequence"), new RegExp(consequence));
  await byId("submit").click();
  await expectText(dialog.getByRole("alert"), /type thumbnails/);
  assert.equal((await operator.describeGroup("thumbnails")).exists, true);
  await byId("confirm").fill("thumbnails");
  await submitDialog(page);
  await byId("groups").waitFor();
  assert.equal((await operator.describeGroup("thumbnails")).exists, false);
  assert.equal(await storedIn("photos"), 30);
});

test("the views and dialogs are accessible on a phone, in Chinese and in the dark theme", async () => {
  const options = { locale: "zh-CN", colorScheme: "dark", viewport: { width: 360, height: 740 } };
  const phone = await openConsole(browser, server, { place: "groups" }, options);
  for (const [route, shown, button] of [
    [{}, "groups"],
    [{ item: "blocked" }, "queues", "reset"],
    [{ item: "blocked", tab: "consumers" }, "consumers"],
    [{ item: "export", tab: "settings" }, "settings", "edit"],
    [{ item: "export", tab: "dlq" }, "resend", "resend"],
  ]) {
    await goTo(phone.page, { place: "groups", ...route });
    await phone.page.getByTestId(shown).first().waitFor();
    await assertAccessible(phone.page, shown);
    if (button === undefined) continue;
    await phone.page.getByTestId(button).first().click();
    await assertAccessible(phone.page, button);
    await phone.page.keyboard.press("Escape");
  }
  assert.deepEqual(phone.faults, []);
  await phone.close();
});
