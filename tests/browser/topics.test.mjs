// The console's Topics view, on two masters with a slave each. With SKYLARK_SOAK=1, the long list has 5,000 topics.

import assert from "node:assert/strict";
import { after, afterEach, test } from "node:test";
import {
  assertAccessible,
  goTo,
  listSummary,
  messageRow,
  openConsole,
  openTopic,
  row,
  runShownCommands,
  sendInPage,
  submitDialog,
} from "./console-support.mjs";
import { createTopic, numbered, openCommands, sendAll } from "./operator-support.mjs";
import { connectHere, java, launch, startCluster, startServer, waitFor } from "./support.mjs";

const [server, browser] = await Promise.all([startCluster("async"), launch()]);
const client = await connectHere(server, { timeout: 20_000 });
const { operator } = await openCommands(server.playground);
const cluster = { client, operator };
const { page, faults } = await openConsole(browser, server);
const dialog = page.getByRole("dialog");
afterEach(() => assert.deepEqual(faults.splice(0), []));
after(async () => {
  await browser.close();
  await client.close();
  await server.stop();
});

const settings = async (topic) => (await operator.describeTopic(topic)).brokers.map(({ settings }) => settings);
const queueCounts = async (topic) => (await settings(topic)).map((at) => [at.readQueues, at.writeQueues]);
const stored = async (topic) => (await operator.listMessages(topic, { limit: 1_000 })).messages.toReversed();
const countStored = async (topic) =>
  (await client.admin.topicStats(topic)).reduce((sum, at) => sum + Number(at.max), 0);
const diff = async () => (await dialog.locator(".diff tbody tr").allInnerTexts()).map((line) => line.split("\t"));
const hasText = (locator, text) => locator.filter({ hasText: text }).waitFor();

async function openDialog(topic, action) {
  await openTopic(page, topic, "settings");
  await page.getByTestId(action).click();
  await dialog.waitFor();
}

/** Commits the start of every queue for a new group, so that it has lag without a connected consumer. */
async function createGroup(group, topic) {
  await operator.applyGroup(await operator.planGroup(group, {}, { create: true }));
  await operator.applyReset(await operator.planReset(group, "earliest", { topics: [topic] }));
}

test("changing a topic's permission takes four clicks from the Overview and keeps its other settings", async () => {
  await createTopic(cluster, "wide", 16, { order: true, attributes: { "message.type": "NORMAL" } });
  await sendAll(client, "wide", numbered(64));
  const before = await settings("wide");
  await goTo(page, { place: "overview" });
  await page.locator(".sidebar").getByRole("link", { name: "Topics" }).click();
  await row(page, "wide").getByRole("link", { name: "Edit wide" }).click();
  assert.equal(await dialog.getByTestId("queues").inputValue(), "16");
  await dialog.getByTestId("perm-4").click();
  assert.deepEqual(await diff(), [["Permission", "Read-write", "Read-only"]]);
  assert.match(await dialog.getByTestId("warning").innerText(), /Producers will be unable to send/);
  await submitDialog(page);
  assert.deepEqual(
    await settings("wide"),
    before.map((old) => ({ ...old, perm: 4 })),
  );
  assert.equal((await stored("wide")).length, 64);
  await hasText(page.locator(".view-title .badge"), "Read-only");
  assert.equal(await page.title(), "wide · Topics · Skylark");
  assert.doesNotMatch(page.url(), /action|token/);

  await openTopic(page, "wide", "storage");
  const storage = page.getByTestId("topic-storage");
  await hasText(storage, /broker-b.*3 days \(broker default\)/);
  const retention = { attributes: { "reserve.time": "720", "reserve.bytes": `${10 * 2 ** 30}` } };
  await assert.rejects(
    operator.planTopic("wide", retention, { brokers: ["broker-a"] }),
    /one retention on all brokers/,
  );
  await operator.applyTopic(await operator.planTopic("wide", retention));
  await hasText(storage, /broker-a.*Size[\d.]+ KiB.*\d\d:\d\d:\d\d.*30 days or 10 GiB/);
  await hasText(storage, /broker-b.*30 days or 10 GiB/);

  await openDialog("wide", "edit");
  await dialog.getByTestId("more").click();
  await dialog.getByTestId("attributes").fill("message.type=NORMAL\nreserve.time=2");
  await hasText(dialog.getByTestId("warning"), /is shorter.*To undo the change, run: .* --retention 30d/);
  await submitDialog(page);
});

test("brokers with different settings keep them, except for the edited one", async () => {
  await createTopic(cluster, "uneven", 2, { attributes: { "message.type": "NORMAL" } });
  const wider = { readQueues: 6, writeQueues: 6 };
  await operator.applyTopic(await operator.planTopic("uneven", wider, { brokers: ["broker-b"] }));
  await openDialog("uneven", "edit");
  assert.equal(await dialog.getByTestId("queues").getAttribute("placeholder"), "Differs by broker");
  await dialog.getByTestId("perm-2").click();
  assert.match(await dialog.getByTestId("warning").innerText(), /Consumers will be unable to read/);
  await submitDialog(page);
  assert.deepEqual(await queueCounts("uneven"), [
    [2, 2],
    [6, 6],
  ]);

  await openDialog("uneven", "edit");
  await dialog.getByTestId("brokers").selectOption("broker-a");
  assert.equal(await dialog.getByTestId("queues").inputValue(), "2");
  await dialog.getByTestId("queues").fill("0");
  await hasText(dialog.locator(".field"), "Enter a whole number from 1 to 65,535");
  await dialog.getByTestId("queues").fill("3");
  await dialog.getByTestId("more").click();
  await dialog.getByTestId("attributes").fill("message.type=FIFO");
  await submitDialog(page);
  assert.deepEqual(
    (await settings("uneven")).map((at) => [at.readQueues, at.perm, at.attributes["message.type"]]),
    [
      [3, 2, "FIFO"],
      [6, 2, "NORMAL"],
    ],
  );
});

test("removed queues stay readable until their messages are consumed", async () => {
  await createTopic(cluster, "cut", 4);
  await createGroup("cutters", "cut");
  await sendAll(client, "cut", numbered(16));
  await openDialog("cut", "edit");
  await dialog.getByTestId("queues").fill("1");
  await hasText(dialog.getByTestId("consequence"), "stay readable until their messages are consumed");
  await submitDialog(page);
  assert.deepEqual(await queueCounts("cut"), [
    [1, 1],
    [1, 1],
  ]);
  assert.equal((await stored("cut")).length, 16);

  const consumed = new Set();
  const consumer = client.consumer("cut", { group: "cutters" });
  const running = consumer.run((message) => void consumed.add(message.text()));
  await waitFor("all messages", () => consumed.size === 16);
  await consumer.close();
  await running;
  await waitFor("the removal", async () => (await operator.describeTopic("cut")).queues.length === 2);
});

test("a topic's page shows its queues and groups, and deleting it states what is lost", async () => {
  await goTo(page, { place: "topics", action: "create" });
  await dialog.getByTestId("name").fill("wide");
  await dialog.getByTestId("queues").fill("2");
  await dialog.getByTestId("submit").click();
  await hasText(dialog.getByTestId("error"), "already exists");
  assert.deepEqual(await queueCounts("wide"), [
    [16, 16],
    [16, 16],
  ]);
  await dialog.getByTestId("name").fill("doomed");
  await submitDialog(page);
  await hasText(page.getByTestId("empty"), "No messages");
  await createGroup("mourners", "doomed");
  await sendAll(client, "doomed", numbered(12));
  await messageRow(page).first().waitFor();

  await page.getByTestId("tab-groups").click();
  await hasText(row(page, "mourners").locator('[data-column="lag"]'), "12");
  await page.getByTestId("tab-queues").click();
  await page.reload();
  await row(page, "broker-b / 1").waitFor();
  assert.deepEqual(await page.locator('td[data-column="maxOffset"]').allInnerTexts(), ["3", "3", "3", "3"]);
  await page.getByTestId("topic-rate").locator("canvas").waitFor();
  await row(page, "broker-b / 1").click();
  assert.equal(await listSummary(page), "3 messages, newest first");

  await page.getByTestId("delete").click();
  assert.match(await dialog.getByTestId("consequence").innerText(), /deletes 12 messages.*1 consumer group.*mourners/s);
  await dialog.getByTestId("submit").click();
  await hasText(dialog.getByTestId("error"), "type doomed");
  assert.equal((await settings("doomed")).length, 2);
  await dialog.getByTestId("confirm").fill("doomed");
  await submitDialog(page);
  assert.deepEqual(await settings("doomed"), []);
  await row(page, "wide").waitFor();
  await row(page, "doomed").waitFor({ state: "detached" });
});

test("a message sent from the console reaches Java consumers unchanged and stays text (SEC-15)", async () => {
  const body = 'Grüße, 你好 🦀 "quoted" \\ <b>not markup</b>\nsecond line';
  await sendInPage(page, { topic: "from-page", tag: "TagA", keys: "k1 k2", body });
  const consume = async (version) => {
    const options = ["--topic", "from-page", "--group", `readers-${version}`, "--expect", "1", "--print", "true"];
    const consumer = java(version, "consume", "--namesrv", server.namesrv, ...options);
    const message = await consumer.report(({ kind }) => kind === "message");
    assert.deepEqual([message.body, message.tag, message.keys], [body, "TagA", "k1 k2"], version);
    await consumer.stop();
  };
  await Promise.all(["v4", "v5"].map(consume));
  await messageRow(page, "<b>not markup</b>").click();
  assert.equal(await page.getByTestId("body").innerText(), body);
  assert.equal(await page.getByTestId("body").locator("*").count(), 0);
  await hasText(page.getByTestId("journey"), /Stored on.*Replicated to/s);
});

test("the Send dialog sets properties, ordering and delay, and keeps its input after a failure", async () => {
  await createTopic(cluster, "options", 4, { perm: 4 });
  await openDialog("options", "send");
  await dialog.getByTestId("more").click();
  const input = { body: "step {n}", keys: "k-{n}", count: "20", properties: "region=eu={n}", shardingKey: "customer" };
  for (const [name, value] of Object.entries(input)) await dialog.getByTestId(`send-${name}`).fill(value);
  await dialog.getByTestId("send-delay").fill("soon");
  await page.keyboard.press("Control+Enter");
  await hasText(dialog.getByTestId("error"), "Enter a number of seconds");
  await dialog.getByTestId("send-delay").fill("");
  await page.keyboard.press("Control+Enter");
  await dialog.getByTestId("error").filter({ hasNotText: "seconds" }).waitFor();
  assert.equal(await countStored("options"), 0);

  await operator.applyTopic(await operator.planTopic("options", { perm: 6 }));
  await waitFor("the writable route", async () =>
    (await client.admin.route("options")).queues.every((at) => at.perm & 2),
  );
  await page.keyboard.press("Control+Enter");
  await hasText(dialog.getByTestId("send-result"), "Sent 20 messages");
  const messages = await stored("options");
  assert.deepEqual(
    messages.map((message) => [message.text(), message.keys[0], message.properties.region, Number(message.offset)]),
    numbered(20).map((_, index) => [`step ${index + 1}`, `k-${index + 1}`, `eu=${index + 1}`, index]),
  );
  await dialog.getByTestId("send-link").click();
  assert.equal(await page.getByTestId("body").innerText(), "step 20");

  await openDialog("options", "send");
  await dialog.getByTestId("send-delay").fill("0.5");
  await page.keyboard.press("Control+Enter");
  await hasText(dialog.getByTestId("send-result"), "Scheduled for delivery at");
  const delayed = await waitFor("the delayed message", async () => (await stored("options"))[20]);
  assert.equal(delayed.properties.TIMER_DELAY_MS, "500");
  await dialog.getByTestId("send-link").click();
  await messageRow(page, "step {n}").waitFor();
});

test("canceling a repeated send reports exactly how many messages were stored", async () => {
  await createTopic(cluster, "stopped", 1);
  await openDialog("stopped", "send");
  await dialog.getByTestId("more").click();
  await dialog.getByTestId("send-shardingKey").fill("one at a time");
  await dialog.getByTestId("send-count").fill("10000");
  await dialog.getByTestId("submit").click();
  await hasText(dialog.getByTestId("send-progress"), /Sent [1-9]/);
  await dialog.getByRole("button", { name: "Cancel" }).click();
  const [, sent] = /Stopped after ([\d,]+) of 10,000/.exec(await dialog.getByTestId("send-result").innerText());
  assert.equal(await countStored("stopped"), Number(sent.replace(",", "")));
});

test("the CLI equivalents do what the dialogs and lists do", async () => {
  const topic = "-by|cli";
  await goTo(page, { place: "topics", action: "create" });
  await dialog.getByTestId("name").fill(topic);
  await dialog.getByTestId("queues").fill("3");
  await dialog.getByTestId("type").selectOption("NORMAL");
  await runShownCommands(dialog);
  await openDialog(topic, "edit");
  await dialog.getByTestId("queues").fill("2");
  await dialog.getByTestId("more").click();
  await dialog.getByTestId("order").check();
  await dialog.getByTestId("attributes").fill("");
  await runShownCommands(dialog, "--yes");
  const expected = { readQueues: 2, writeQueues: 2, perm: 6, order: true, attributes: {} };
  assert.deepEqual(await settings(topic), [expected, expected]);

  await openDialog(topic, "send");
  await dialog.getByTestId("more").click();
  const body = "--it's $(text) \u202e\n`quoted`";
  const input = { body, tag: "-t", keys: "-k k2", properties: "a=b c" };
  for (const [name, value] of Object.entries(input)) await dialog.getByTestId(`send-${name}`).fill(value);
  await runShownCommands(dialog);
  const [message] = await stored(topic);
  assert.deepEqual(
    [message.text(), message.tag, message.keys, message.properties.a],
    [body, "-t", ["-k", "k2"], "b c"],
  );

  for (const [route, ready, output] of [
    [{ place: "topics" }, row(page, topic), topic],
    [{ place: "topics", topic, tab: "queues" }, row(page, "broker-b / 1"), "broker-b"],
    [{ place: "topics", topic, tab: "settings" }, page.getByTestId("topic-settings"), "broker-b"],
    [{ place: "topics", topic, tag: "-t" }, messageRow(page), "quoted"],
    [{ place: "messages", q: "-k" }, messageRow(page), "quoted"],
    [{ place: "messages", q: message.messageId }, messageRow(page), "quoted"],
    [{ place: "messages", q: message.offsetMessageId }, messageRow(page), "quoted"],
    [
      { place: "messages", topic, ...message.queue, queue: message.queue.id, offset: 0 },
      page.getByTestId("body"),
      "quoted",
    ],
  ]) {
    await goTo(page, { place: "overview" });
    await page.getByTestId("stat-brokers").waitFor();
    await goTo(page, route);
    await ready.first().waitFor();
    assert.ok((await runShownCommands(page)).includes(output), JSON.stringify(route));
  }
  await openDialog(topic, "delete");
  await runShownCommands(dialog, "--yes");
  assert.deepEqual(await settings(topic), []);
});

test("the topic views and dialogs are accessible", async () => {
  const narrow = { colorScheme: "dark", locale: "zh-CN", viewport: { width: 360, height: 740 } };
  const phone = await openConsole(browser, server, {}, narrow);
  for (const own of [page, phone.page]) {
    await goTo(own, { place: "topics" });
    await row(own, "cut").waitFor();
    await assertAccessible(own, "list");
    await goTo(own, { place: "topics", topic: "cut", tab: own === page ? "queues" : "groups" });
    await own.locator('[data-testid="queue-list"], [data-testid="topic-groups"]').waitFor();
    await assertAccessible(own, "topic");
    for (const action of own === page ? ["send", "delete"] : ["edit"]) {
      await own.getByTestId(action).click();
      if (action !== "delete") await own.getByTestId("more").click();
      if (action === "edit") await own.getByTestId("queues").fill("1");
      await assertAccessible(own, action);
      await own.keyboard.press("Escape");
    }
  }
  await phone.close();
});

test("without one master, the list and an edit name the broker that they miss", async () => {
  await createTopic(cluster, "halved", 1);
  await sendAll(client, "halved", numbered(4));
  process.kill(server.brokers.find(({ name, role }) => name === "broker-b" && role === "master").pid, "SIGKILL");
  await openTopic(page, "halved");
  await hasText(page.getByTestId("partial"), "broker-b");
  assert.equal(await messageRow(page).count(), 2);
  await page.getByTestId("edit").click();
  await dialog.getByTestId("perm-4").click();
  await dialog.getByTestId("submit").click();
  await hasText(dialog.getByTestId("error"), /applied on broker-a only.*broker-b/);
  assert.equal((await settings("halved"))[0].perm, 4);
  const isExpected = (fault) => fault.includes("WebSocket");
  assert.deepEqual(
    faults.splice(0).filter((fault) => !isExpected(fault)),
    [],
  );
});

test("an empty cluster takes its first message in one click, and a busy topic is found among many", async () => {
  const count = process.env.SKYLARK_SOAK ? 5_000 : 300;
  const single = await startServer();
  const own = await openConsole(browser, single, { place: "topics", action: "send" });
  await own.page.getByTestId("submit").click();
  await own.page.getByTestId("send-result").waitFor();
  await own.page.keyboard.press("Escape");
  await messageRow(own.page, "Hello, Skylark!").waitFor();

  const admin = await connectHere(single, { timeout: 60_000 });
  const names = numbered(count, "svc-").values();
  const create = async () => {
    for (const name of names) await admin.admin.createTopic(name, { readQueues: 1, writeQueues: 1 });
  };
  await Promise.all(Array.from({ length: 100 }, create));
  await sendAll(admin, "svc-277", numbered(30));
  await goTo(own.page, { place: "topics" });
  await hasText(own.page.getByTestId("topic-count"), `${(count + 1).toLocaleString("en-US")} topics`);
  const shown = () => own.page.locator('td[data-column="name"] a').allInnerTexts();
  assert.deepEqual(await shown(), numbered(50, "svc-"));
  await own.page.getByTestId("filter").fill("C-277");
  await row(own.page, "svc-277").locator('[data-column="rate"]').filter({ hasText: /[1-9]/ }).waitFor();
  await own.page.getByRole("button", { name: "In (msg/s)" }).click();
  await own.page.reload();
  assert.equal(await own.page.getByTestId("filter").inputValue(), "C-277");
  await own.page.getByTestId("filter").fill("");
  assert.equal((await shown())[0], "svc-277");
  await own.page.getByTestId("filter").fill("TBW");
  assert.deepEqual(await shown(), []);
  await own.page.getByTestId("show-system").check();
  assert.deepEqual(await shown(), ["TBW102"]);
  assert.deepEqual(own.faults, []);
  await own.close();
  await admin.close();
  await single.stop();
});
