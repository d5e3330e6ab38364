// Helpers for the tests of the Consumer groups and Access views, and the tasks that must also work on Apache RocketMQ.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { goTo, row, submitDialog } from "./console-support.mjs";
import { createTopic, makeDeadLetters, numbered, sendAll } from "./operator-support.mjs";
import { binary, waitFor } from "./support.mjs";

/** Opens the Overview, runs a task from there, and returns the number of clicks that it took. */
export async function countClicks(page, task) {
  await goTo(page, { place: "overview" });
  await page.getByTestId("attention").waitFor();
  const clicks = await page.evaluateHandle(() => {
    const events = [];
    addEventListener("pointerdown", (event) => events.push(event), true);
    return events;
  });
  await task();
  return clicks.evaluate((events) => events.length);
}

/** Returns the CLI equivalent of the open dialog, or else of the view. */
export function shownCommands(page) {
  return page.getByTestId("cli").last().innerText();
}

/** Runs displayed commands in a shell and returns their output. `flags` are added to each, such as `--yes`. */
export async function runCommands(text, { flags = "", env = {}, input = "" } = {}) {
  const script = `set -e; skylark() { "$PROGRAM" "$1" "$2" ${flags} "\${@:3}"; }\n${text}`;
  const run = promisify(execFile)("bash", ["-c", script], { env: { ...process.env, ...env, PROGRAM: binary() } });
  run.child.stdin.on("error", () => undefined).end(input);
  return (await run).stdout;
}

/** Waits until a locator's text matches, and fails with the text if it does not. */
export async function expectText(locator, pattern) {
  let text = "";
  const matches = async () => {
    text = (await locator.allInnerTexts()).join("\n");
    return pattern.test(text);
  };
  await waitFor(`${pattern}`, matches).catch(() => assert.match(text, pattern));
  return text;
}

/** Consumes and acknowledges `count` messages, then disconnects. Returns their bodies. */
async function consume(client, topic, group, count) {
  const consumer = client.consumer(topic, { group, from: "first" });
  const bodies = [];
  while (bodies.length < count) {
    const { value } = await consumer.next();
    bodies.push(value.text());
    value.ack();
  }
  await consumer.close();
  return bodies;
}

/** Creates a group's settings, and returns a function that reads them from each broker. */
export async function createGroup({ operator }, group, settings) {
  await operator.applyGroup(await operator.planGroup(group, settings, { create: true }));
  return async () => (await operator.describeGroup(group)).brokers.map((broker) => broker.settings);
}

async function clickIssue(page, text) {
  await page.getByTestId("attention").getByRole("link", { name: text }).click();
}

/** Finds why a group lags and since when. `cluster` has `operator` and `client`. */
export async function explainLag(page, cluster) {
  await createTopic(cluster, "parcels", 2);
  await sendAll(cluster.client, "parcels", numbered(4));
  await consume(cluster.client, "parcels", "couriers", 4);
  await sendAll(cluster.client, "parcels", numbered(30));
  const clicks = await countClicks(page, async () => {
    await clickIssue(page, /couriers.* 30 /);
    await expectText(page.getByTestId("diagnosis"), /No consumer is connected[\s\S]*waited since \d\d:\d\d:\d\d/);
  });
  assert.equal(clicks, 1);
  await expectText(page.getByTestId("stat-lag"), /\b30\b/);
  const lags = await page.getByTestId("queues").locator("td[data-column=lag]").allInnerTexts();
  assert.equal(
    lags.reduce((sum, text) => sum + Number(text), 0),
    30,
  );
}

/** Resends one of three dead letters, and checks that only its group receives it. */
export async function resendOne(page, cluster) {
  const { client, operator } = cluster;
  await createTopic(cluster, "invoices", 1);
  await sendAll(client, "invoices", numbered(3, "invoice "), (index) => ({ keys: `key-${index}` }));
  await consume(client, "invoices", "archive", 3);
  await makeDeadLetters(cluster, "invoices", "export", 3);
  const deadLetter = page.getByTestId("dead-letters").locator("tr", { hasText: "key-1" });
  const clicks = await countClicks(page, async () => {
    // The group can also be listed for its lag, until its offsets are committed.
    await clickIssue(page, /export has 3 dead letters/);
    await expectText(deadLetter, /key-1\s+invoices\s+0\s[\s\S]+invoice 1\s+Pending/);
    await deadLetter.getByTestId("resend").click();
    await expectText(page.getByRole("dialog"), /Resend 1 dead letter\?[\s\S]*Only export receives this message/);
    await submitDialog(page);
  });
  assert.equal(clicks, 3);
  await expectText(page.getByTestId("counts"), /^2 pending, 1 resent$/);
  await expectText(page.getByTestId("tab-dlq"), /Dead letters 2$/);
  assert.equal(await deadLetter.count(), 0);

  assert.deepEqual(await consume(client, "invoices", "export", 1), ["invoice 1"]);
  const { queues } = await operator.describeTopic("invoices");
  assert.equal(
    queues.reduce((sum, { maxOffset }) => sum + maxOffset, 0),
    3,
  );
  // The other group's lag proves nothing: Apache's broker can apply the group's first offset commit after its last.
  const { queues: others } = await operator.describeGroup("archive");
  const retries = others.filter(({ queue, maxOffset }) => queue.topic !== "invoices" && maxOffset > 0);
  assert.deepEqual(retries, []);
  assert.ok((await operator.listGroups()).groups.every(({ group }) => !group.includes("resent")));
}

/** Disables a group, and checks that its other settings stay. */
export async function disableGroup(page, cluster) {
  const read = await createGroup(cluster, "ledger", { retryMaxTimes: 3, consumeTimeoutMinute: 7 });
  const before = await read();
  await goTo(page, { place: "groups" });
  await row(page, "ledger").getByRole("link", { name: "ledger" }).click();
  await page.getByTestId("edit").click();
  assert.equal(await page.getByTestId("retryMaxTimes").inputValue(), "3");
  assert.equal(await page.getByTestId("submit").getAttribute("aria-disabled"), "true");
  await page.getByTestId("consumeEnable").uncheck();
  await expectText(page.getByTestId("diff").locator("tbody"), /^Consumption enabled\s+Yes\s+No$/);
  await submitDialog(page);
  assert.deepEqual(
    await read(),
    before.map((settings) => ({ ...settings, consumeEnable: false, retryMaxTimes: 3 })),
  );
  await expectText(page.locator(".view-title"), /Disabled/);
}
