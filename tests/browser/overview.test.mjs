// The Overview and Brokers views, with real broker processes that are killed.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { after, before, test } from "node:test";
import { assertAccessible, goTo, openConsole, row, submitDialog } from "./console-support.mjs";
import { expectText } from "./groups-support.mjs";
import { connectHere, launch, live, startCluster, startServer, waitFor } from "./support.mjs";

let browser;
before(async () => {
  browser = await launch();
});
after(() => browser?.close());

const text = async (locator) => (await locator.innerText()).replace(/\s+/g, " ");
/** Returns the chart's text alternative, which lists each series' peak and the markers. */
const chartSummary = (page, id) => page.getByTestId(id).getByRole("img").getAttribute("aria-label");

test("a dead Raft leader stays visible, and the charts continue through the failover and a reload", async (t) => {
  const cluster = await startCluster("raft");
  t.after(() => cluster.stop());
  const client = await connectHere(cluster);
  t.after(() => client.close());
  const { page, close } = await openConsole(browser, cluster);
  t.after(close);
  const producer = client.producer();
  const send = (count) =>
    Promise.all(Array.from({ length: count }, () => producer.send({ topic: "orders", body: "x" })));
  const peak = async () => Number(/In: latest [^,]+, peak ([\d.]+)/.exec(await chartSummary(page, "throughput"))[1]);

  await send(200);
  await waitFor("the traffic in the chart", async () => (await peak()) >= 20);
  await page
    .getByTestId("stat-brokers")
    .filter({ hasText: /3\s+of 3/ })
    .waitFor();
  const leader = cluster.brokers.find(({ role }) => role === "leader");
  process.kill(leader.pid, "SIGKILL");

  const issue = page.getByTestId("attention").locator('[data-kind="member-down"]').filter({ hasText: "is the leader" });
  await t.test("the Overview names the dead node and the new leader, also after a reload", async () => {
    await issue.waitFor();
    await page.reload();
    await live(page);
    await issue.waitFor();
    assert.match(await text(issue), new RegExp(`^broker-a n\\d \\(${leader.address}\\) is down`));
    assert.match(
      await text(issue),
      /n\d \(127\.0\.0\.1:\d+\) is the leader in term \d+\. 2 of 3 up · no fault tolerance/,
    );
    assert.match(await text(page.getByTestId("stat-brokers")), /2 of 3/);
    assert.equal(await page.getByTestId("status").locator("[data-tone]").getAttribute("data-tone"), "bad");
    assert.match(await text(page.getByTestId("events")), /became the leader of broker-a in term/);
  });

  await t.test("the chart keeps its history, marks the failover, and has no spike", async () => {
    await waitFor("the marker", async () => (await chartSummary(page, "throughput")).includes("Failover: broker-a"));
    // The 200 messages fall into one or two samples of 5 s.
    assert.ok((await peak()) >= 20 && (await peak()) <= 40, await chartSummary(page, "throughput"));
    await page.getByTestId("throughput").locator(".u-over").hover();
    await page.getByTestId("throughput").locator("time").waitFor();
    await assertAccessible(page, "the Overview");
  });

  await t.test("one click shows each node with its address, role and state", async () => {
    await issue.click();
    assert.match(await text(row(page, leader.address)), /was leader Down since \d\d:\d\d:\d\d/);
    const set = page.getByTestId("set-broker-a");
    assert.match(await text(set), /Leader n\d · Term \d+ 2 of 3 up · no fault tolerance/);
    assert.equal(await set.getByText("Leader", { exact: true }).count(), 1);
    assert.equal(await set.getByText("Follower", { exact: true }).count(), 1);
    await assertAccessible(page, "the Brokers view");
  });

  await t.test("a group without a quorum is reported", async () => {
    const address = await page
      .locator("tr", { has: page.getByText("Follower", { exact: true }) })
      .getAttribute("data-id");
    process.kill(cluster.brokers.find((broker) => broker.address === address).pid, "SIGKILL");
    await page.getByText("1 of 3 up · no quorum").waitFor();
    await goTo(page, { place: "overview" });
    await page.getByTestId("attention").getByText("broker-a has no leader").waitFor();
  });
});

test("a dead master and a dead slave are reported, and a decommissioned broker can be removed", async (t) => {
  const cluster = await startCluster("async");
  t.after(() => cluster.stop());
  const { page, close } = await openConsole(browser, cluster, { place: "cluster" });
  t.after(close);
  const find = (name, role) => cluster.brokers.find((broker) => broker.name === name && broker.role === role);
  const [master, slave] = [find("broker-a", "master"), find("broker-b", "slave")];
  await row(page, slave.address).getByText("In sync").waitFor();
  assert.match(await text(page.getByTestId("set-broker-a")), /Replication: asynchronous 2 of 2 up .* disk is lost/);
  for (const { pid } of [master, slave]) process.kill(pid, "SIGKILL");
  for (const { address } of [master, slave]) await row(page, address).getByText("Down").waitFor();

  await goTo(page, { place: "overview" });
  await page.getByTestId("attention").getByText("broker-a has no master").waitFor();
  await page.getByTestId("attention").getByText(`broker-b (${slave.address}) is down`).waitFor();
  assert.match(await text(page.getByTestId("stat-brokers")), /2 of 4/);

  await goTo(page, { place: "cluster", item: slave.address });
  await page.getByRole("button", { name: "Remove from list" }).click();
  await row(page, master.address).waitFor();
  assert.equal(await row(page, slave.address).count(), 0);
});

test("messages that retention took from a group need attention", async (t) => {
  const server = await startServer("--max-log-bytes", "10M", "--clean-file-forcibly-enable", "true");
  t.after(() => server.stop());
  const client = await connectHere(server);
  const producer = client.producer();
  await producer.send({ topic: "orders", body: "first" });
  const consumer = client.consumer("orders", { group: "billing", from: "first" });
  await consumer.next();
  await consumer.close();
  for (let n = 0; n < 12; n++) await producer.send({ topic: "orders", body: randomBytes(1 << 20) });
  await client.close();
  const { page, close } = await openConsole(browser, server);
  t.after(close);
  await expectText(
    page.locator("[data-kind=messages-lost]"),
    /billing lost \d+ messages of orders.*reached maxLogBytes/s,
  );
});

test("one broker with sample traffic", async (t) => {
  const server = await startServer();
  t.after(() => server.stop());
  const { page, faults, close } = await openConsole(browser, server);
  t.after(close);

  await t.test("the Overview of an empty cluster offers sample traffic, and then lists its problems", async () => {
    await page.getByRole("button", { name: "Load sample traffic" }).click();
    const attention = page.getByTestId("attention");
    await attention.getByText(/demo-billing has \d+ dead letter/).waitFor();
    await attention.getByText(/demo-analytics lags by/).waitFor();
    await page.getByTestId("top-topics").getByText("demo-orders").waitFor();
    // The group counts as lagging before its first commit, and again once its backlog is 10 s old.
    await expectText(page.getByTestId("top-groups").getByRole("listitem").first(), /^demo-analytics/);
    for (const id of ["stat-brokers", "stat-lag", "stat-dead-letters", "attention"]) {
      const { y, height } = await page.getByTestId(id).boundingBox();
      assert.ok(y + height <= page.viewportSize().height, `${id} is below the fold`);
    }
  });

  await t.test("the search finds lag, dlq and user", async () => {
    const search = async (query, expected) => {
      await page.keyboard.press("/");
      await page.getByTestId("search-text").fill(query);
      await expectText(page.getByRole("option"), expected);
    };
    await search("lag", /^Consumer groups\s+View\n(.*\n)*demo-analytics\s+Lag \d+/);
    await page.keyboard.press("Escape");
    await search("user", /^Access\s+View\nAdd user\s+Action/);
    await page.keyboard.press("Escape");
    await search("dlq", /^Consumer groups\s+View\ndemo-billing\s+Dead letters \d+/);
    await page.keyboard.press("ArrowDown");
    await page.keyboard.press("Enter");
    await page.waitForURL(/#place=groups&item=demo-billing&tab=dlq$/);
  });

  await t.test("a resent sample dead letter is consumed", async () => {
    const first = page.locator("tbody tr").last();
    const key = /order-\d+/.exec(await first.innerText())[0];
    await first.getByRole("button").click();
    await submitDialog(page);
    const client = await connectHere(server);
    await waitFor("the commit of the retry", async () => {
      const queues = await client.admin.consumeStats("demo-billing", "%RETRY%demo-billing");
      return queues.some(({ consumer }) => consumer > 0n);
    });
    assert.equal((await client.admin.queryMessages("%DLQ%demo-billing", key)).length, 1);
    await client.close();
  });

  await t.test("the Clients tab lists producers and consumers with readable versions", async () => {
    await goTo(page, { place: "cluster", tab: "clients" });
    const clients = page.getByTestId("clients").locator("tbody tr");
    assert.match(await text(clients.filter({ hasText: "demo-shop" })), /^Producer .* \d\.\d+\.\d+$/);
    assert.match(await text(clients.filter({ hasText: "demo-ledger" })), /^Consumer .* \d\.\d+\.\d+$/);
    await page.getByRole("button", { name: "Stop sample traffic" }).click();
    await clients.filter({ hasText: "demo-ledger" }).waitFor({ state: "detached" });
  });

  await t.test("a broker has its own URL and title, and a setting is edited from its current value", async () => {
    await goTo(page, { place: "cluster" });
    await row(page, server.broker).getByRole("link").click();
    await page.getByTestId("broker-facts").waitFor();
    assert.equal(await page.title(), "broker-a · Brokers · Skylark");
    await page.getByTestId("tab-settings").click();
    await page.getByTestId("filter").fill("fileReservedTime");
    await page.reload();
    await page.getByRole("button", { name: "Edit fileReservedTime" }).click();
    const value = page.getByLabel("Value", { exact: true });
    const hours = await value.inputValue();
    await value.fill("1");
    assert.match(await text(page.getByTestId("diff")), new RegExp(`fileReservedTime ${hours} 1$`));
    await assertAccessible(page, "the dialog");
    await page.getByTestId("submit").click();
    await page.getByRole("alert").getByText("To continue, type fileReservedTime").waitFor();
    await page.getByTestId("confirm").fill("fileReservedTime");
    await submitDialog(page);
    await row(page, "fileReservedTime").getByText("1", { exact: true }).waitFor();
    await page.getByTestId("tab-stats").click();
    await row(page, "bootTimestamp").waitFor();
  });
  assert.deepEqual(faults, []);
});
