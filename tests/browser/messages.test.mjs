// The console's message browser, live tail, search and message page.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, afterEach, test } from "node:test";
import { deflateSync } from "node:zlib";
import {
  assertAccessible,
  findInPage,
  goTo,
  listSummary,
  messageRow,
  openConsole,
  openTopic,
  row,
} from "./console-support.mjs";
import { createTopic, numbered, openCommands, sendAll } from "./operator-support.mjs";
import { connectHere, folder, javaSend, launch, live, sendRaw, startServerIn, waitFor } from "./support.mjs";

const home = folder();
let server = await startServerIn(home, "127.0.0.1:0", "127.0.0.1:0");
const browser = await launch();
const client = await connectHere(server, { timeout: 20_000 });
const { operator } = await openCommands(server.playground);
const cluster = { client, operator };
const { page, context, faults } = await openConsole(
  browser,
  server,
  {},
  { permissions: ["clipboard-read", "clipboard-write"] },
);
afterEach(() => assert.deepEqual(faults.splice(0), []));
after(async () => {
  await browser.close();
  await client.close();
  await server.stop();
});

const bodies = () => messageRow(page).locator('[data-column="body"]').allInnerTexts();
const hasText = (id, text) => page.getByTestId(id).filter({ hasText: text }).waitFor();
const position = ({ queue: { topic, broker, id }, offset }) => ({
  place: "messages",
  topic,
  broker,
  queue: id,
  offset,
});

async function expectBodies(expected) {
  const matches = async () => `${await bodies()}` === `${expected}`;
  await waitFor("the rows", matches).catch(async () => assert.deepEqual(await bodies(), expected));
  await listSummary(page);
}

async function openMessage(sent) {
  await goTo(page, position(sent));
  await hasText("message-id", sent.messageId);
}

/** Sends the bodies in batches, which is fast but does not interleave the queues. */
async function sendMany(topic, all) {
  for (let start = 0; start < all.length; start += 500) {
    await client.producer().sendBatch(all.slice(start, start + 500).map((body) => ({ topic, body })));
  }
}

/** Opens a console whose requests can be held back, as on a link that stalls. */
async function openStallingConsole() {
  const opened = await openConsole(browser, server, { place: "messages" });
  await opened.page.addInitScript(() => {
    const { send } = WebSocket.prototype;
    const held = [];
    globalThis.stallOn = null;
    globalThis.release = () => {
      globalThis.stallOn = null;
      for (const [socket, data] of held.splice(0)) send.call(socket, data);
    };
    WebSocket.prototype.send = function (data) {
      const stalls = held.length > 0 || globalThis.stallOn?.(new TextDecoder().decode(data));
      stalls ? held.push([this, data.slice()]) : send.call(this, data);
    };
  });
  await opened.page.reload();
  return opened;
}

const items = numbered(120, "item ");
await createTopic(cluster, "feed", 4);
const sentItems = await sendAll(client, "feed", items, (index) => ({
  tag: index % 3 === 0 ? "red" : "blue",
  keys: [`item-${index}`, `ten-${Math.floor(index / 10)}`],
}));
const newestFirst = items.toReversed();

test("browsing merges all queues, newest first, and pages through every message", async () => {
  await goTo(page, { place: "messages" });
  await page.getByTestId("shortcuts").getByRole("link", { name: "feed" }).click();
  await expectBodies(newestFirst.slice(0, 50));
  assert.equal(await listSummary(page), "50 messages, newest first · 70 older");
  await page.getByTestId("older").last().click();
  await expectBodies(newestFirst.slice(50, 100));
  await page.getByTestId("older").last().click();
  await expectBodies(newestFirst.slice(100));
  assert.equal(await page.getByTestId("older").last().getAttribute("aria-disabled"), "true");
  await page.getByTestId("newer").last().click();
  await expectBodies(newestFirst.slice(50, 100));
  await page.reload();
  await expectBodies(newestFirst.slice(50, 100));
  await page.getByTestId("newest").last().click();
  await expectBodies(newestFirst.slice(0, 50));
});

test("the body, tag, queue and time filters are in the URL, which has no token (SEC-11)", async () => {
  await openTopic(page, "feed");
  await page.getByTestId("filter-contains").fill("ITEM 1");
  await page.getByTestId("filter-tag").fill("red");
  const matching = items.filter((body, index) => index % 3 === 0 && body.startsWith("item 1")).reverse();
  await expectBodies(matching);
  await page.getByTestId("filter-queue").selectOption("broker-a / 2");
  const inQueue = matching.filter((body) => sentItems[items.indexOf(body)].queue.id === 2);
  await expectBodies(inQueue);
  await page.reload();
  await expectBodies(inQueue);
  assert.equal(
    new URL(page.url()).hash,
    "#place=topics&topic=feed&tab=messages&contains=ITEM+1&tag=red&broker=broker-a&queue=2",
  );

  await page.getByTestId("clear-filters").click();
  await page.getByTestId("filter-until").fill("2020-01-01T00:00");
  await hasText("empty", "No messages match");
  const { messages } = await operator.listMessages("feed", { limit: 120 });
  const until = messages[90].storedAt;
  await goTo(page, { place: "topics", topic: "feed", until: until.toISOString() });
  await expectBodies(
    messages
      .filter(({ storedAt }) => storedAt <= until)
      .map((message) => message.text())
      .slice(0, 50),
  );
});

test("a body scan and a search of all topics show progress and can be canceled", async () => {
  await createTopic(cluster, "haystack", 1);
  await sendMany("haystack", ["the needle", ...numbered(4_499, "hay ")]);
  await Promise.all(numbered(20, "svc-").map((topic) => client.admin.createTopic(topic)));
  const own = await openStallingConsole();
  const status = own.page.getByTestId("list-status");
  const cancelAt = async (progress) => {
    await status.filter({ hasText: progress }).waitFor();
    await own.page.getByRole("progressbar").waitFor();
    await own.page.getByTestId("cancel").click();
    await own.page.evaluate(() => globalThis.release());
    assert.match(await listSummary(own.page), /^Canceled\./);
  };
  await own.page.getByPlaceholder("All topics (22)").waitFor();
  await own.page.evaluate(() => {
    globalThis.stallOn = (request) => request.includes("svc-9");
  });
  await own.page.getByTestId("search-key").fill("item-3");
  await own.page.keyboard.press("Enter");
  await cancelAt(/Searched [1-9]\d* of 22 topics/);

  await own.page.evaluate(() => {
    globalThis.stallOn = () => /scanned 2,000/.test(document.querySelector("[data-testid=list-status]")?.textContent);
  });
  await goTo(own.page, { place: "messages", topic: "haystack", contains: "needle" });
  await cancelAt("0 matches · scanned 2,000 of 4,500 messages");
  await own.page.getByTestId("older").last().click();
  await messageRow(own.page, "the needle").waitFor();
  assert.equal(await listSummary(own.page), "1 match · scanned 2,500 of 2,500 messages");
  await own.close();
});

test("a message is found by key or ID, has its own URL, and Back returns to the results", async () => {
  assert.equal(await findInPage(page, "ten-4", "feed"), "10 messages");
  assert.deepEqual(await bodies(), items.slice(40, 50).reverse());
  assert.equal(await findInPage(page, "absent", "feed"), "0 messages");
  await hasText("empty", "No message in feed has the key or ID “absent”.");
  const sent = sentItems[7];
  for (const key of [sent.messageId, sent.offsetMessageId, " item-7 "]) {
    assert.equal(await findInPage(page, key), "1 message", key);
    assert.deepEqual(await bodies(), ["item 7"]);
  }
  assert.equal(await page.title(), "item-7 · Messages · Skylark");
  await messageRow(page).click();
  await hasText("message-id", sent.messageId);
  assert.equal(await page.title(), `Message broker-a/${sent.queue.id}@${sent.offset} · feed · Skylark`);
  const second = await context.newPage();
  await second.goto(page.url());
  assert.equal(await second.getByTestId("body").innerText(), "item 7");
  await second.close();
  await page.goBack();
  await expectBodies(["item 7"]);
  await goTo(page, { ...position(sent), offset: 999 });
  await hasText("empty", "Message not found");
});

test("a body that cannot be decompressed says why, and hides no other message (SEC-9)", async () => {
  const messages = [
    { body: Buffer.from("first"), shown: "first" },
    { sysFlag: 0x101, body: Buffer.from("x"), shown: "LZ4" },
    { sysFlag: 0x201, body: Buffer.from("x"), shown: "ZSTD" },
    { sysFlag: 0x401, body: Buffer.from("x"), shown: "unknown compression" },
    { sysFlag: 0x301, body: Buffer.from("not zlib"), shown: /as zlib|as compressed/ },
    { sysFlag: 0x301, body: deflateSync(Buffer.alloc((16 << 20) + 1)), shown: "exceeds 16777216 bytes" },
    { sysFlag: 0x301, body: deflateSync("compressed and valid"), shown: "compressed and valid" },
    { body: Buffer.from("born outside the calendar"), bornAt: "9000000000000000000", shown: "outside the calendar" },
  ];
  await createTopic(cluster, "corrupt", 1);
  for (const message of messages)
    await sendRaw(server, { topic: "corrupt", properties: "KEYS\u0001raw\u0002", ...message });
  await waitFor("the key index", async () => (await findInPage(page, "raw", "corrupt")) === "8 messages");
  for (const { shown } of messages) await messageRow(page, shown).waitFor();
  await openTopic(page, "corrupt");
  for (const { shown } of messages) {
    await messageRow(page, shown).getByRole("link").click();
    await hasText("body-card", shown);
    await page.goBack();
  }
});

test("a large or binary body is copied and downloaded in full, and text cannot change its direction", async () => {
  const large = `{"id":12345678901234567890,"fill":"${"x".repeat(4_000_000)}","last":true}`;
  const binary = Buffer.from([0xff, 0xfe, 0x00, 0x41]);
  const sent = await sendAll(client, "bodies", [large, binary, "שלום invoice\u202Efdp.exe"], () => ({
    tag: "a\u202Eb",
  }));
  const clipboard = async () => {
    await page.getByTestId("body-copy").click();
    await page.locator('[data-testid="body-copy"][aria-label="Copied"]').waitFor();
    return page.evaluate(() => navigator.clipboard.readText());
  };
  const download = async () => {
    const [file] = await Promise.all([page.waitForEvent("download"), page.getByTestId("body-download").click()]);
    return readFileSync(await file.path());
  };
  const shown = () => page.getByTestId("body").textContent();
  await openMessage(sent[0]);
  assert.ok((await shown()).startsWith('{\n  "id": 12345678901234567890,\n'));
  await page.getByTestId("body-more").click();
  assert.equal((await shown()).length, 256 * 1024);
  assert.ok((await clipboard()) === large && (await download()).equals(Buffer.from(large)));

  await openMessage(sent[1]);
  assert.match(await shown(), /^00000000 {2}ff fe 00 41 +\.\.\.A$/);
  assert.deepEqual([await clipboard(), await download()], [binary.toString("base64"), binary]);

  await openMessage(sent[2]);
  assert.equal(await shown(), "שלום invoice\\u202Efdp.exe");
  assert.equal(await page.getByTestId("body").evaluate((body) => getComputedStyle(body).direction), "rtl");
  assert.doesNotMatch(await page.locator("main").textContent(), /\u202E/);
  await openTopic(page, "bodies");
  await messageRow(page, "invoice\\u202Efdp.exe").waitFor();
  assert.doesNotMatch(await page.locator("main").textContent(), /\u202E/);
});

test("a message's journey lists each group's current state, with its retries and the trace", async () => {
  await createTopic(cluster, "orders", 1);
  await operator.applyGroup(await operator.planGroup("absent", {}, { create: true }));
  await operator.applyReset(await operator.planReset("absent", "earliest", { topics: ["orders"] }));
  const traced = await connectHere(server, { trace: true });
  const [sent] = await sendAll(traced, "orders", ['{"order":1}'], () => ({ properties: { region: "eu" } }));
  const [billing, shipping] = ["billing", "shipping"].map((group) =>
    traced.consumer("orders", { group, from: "first", retries: 1 }),
  );
  (await shipping.next()).value.ack();
  for (let delivery = 0; delivery < 2; delivery++) (await billing.next()).value.nack({ delay: 1_000 });
  await traced.close();

  await openMessage(sent);
  await hasText("journey", "dead-letter queue");
  assert.deepEqual((await page.getByTestId("journey").locator("li > span").allInnerTexts()).slice(1), [
    "Stored on broker-a in queue 0",
    "billing · Moved to the dead-letter queue",
    "shipping · Offset passed",
    "absent · Waiting",
  ]);
  await page.getByTestId("journey").getByText("History (1)").click();
  await page.getByTestId("journey").locator("li", { hasText: "billing" }).getByText("Retry 1").waitFor();
  await hasText("properties", "regioneu");
  await hasText("trace", /Sent.*Processedbilling[\d.:]+Failed/s);
  await assertAccessible(page, "message");

  await openTopic(page, "%DLQ%billing");
  await messageRow(page).click();
  await page.getByRole("link", { name: "Find the original" }).click();
  await messageRow(page).click();
  await hasText("offset-message-id", sent.offsetMessageId);
});

test("the keyboard alone sends, browses and opens a message, and Back restores the focus", async () => {
  const tabTo = async (target) => {
    await target.waitFor();
    for (let presses = 0; !(await target.evaluate((element) => element === document.activeElement)); presses++) {
      assert.ok(presses < 60, `Tab does not reach ${target}`);
      await page.keyboard.press("Tab");
    }
    assert.notEqual(await target.evaluate((element) => getComputedStyle(element).outlineStyle), "none");
    await page.keyboard.press("Enter");
  };
  await goTo(page, { place: "topics", q: "svc-19" });
  await tabTo(page.getByRole("link", { name: "svc-19", exact: true }));
  await tabTo(page.getByTestId("send"));
  await page.locator('[data-testid="send-body"]:focus').waitFor();
  await page.keyboard.press("Control+A");
  await page.keyboard.type("typed");
  await page.keyboard.press("Control+Enter");
  await page.getByTestId("send-result").waitFor();
  await page.keyboard.press("Escape");
  await page.locator('[data-testid="send"]:focus').waitFor();
  await tabTo(messageRow(page, "typed").getByRole("link"));
  await hasText("body", "typed");
  await page.goBack();
  await messageRow(page, "typed").locator("a:focus").waitFor();
});

test("the message views are accessible on a phone", async () => {
  const narrow = { colorScheme: "dark", locale: "zh-CN", viewport: { width: 360, height: 740 } };
  const phone = await openConsole(browser, server, {}, narrow);
  for (const [route, ready] of [
    [{ place: "messages" }, "shortcuts"],
    [{ place: "messages", topic: "corrupt" }, "message-list"],
    [position(sentItems[0]), "journey"],
  ]) {
    await goTo(phone.page, route);
    await phone.page.getByTestId(ready).waitFor();
    await assertAccessible(phone.page, ready);
  }
  await phone.close();
});

test("the live tail keeps its rows while the topic has no route, as after a restart", async () => {
  await createTopic(cluster, "unrouted", 1);
  await sendAll(client, "unrouted", ["kept"]);
  await goTo(page, { place: "topics", topic: "unrouted", tail: "on" });
  await messageRow(page, "kept").waitFor();
  await hasText("stat-messages", /^Messages1/);
  await operator.deleteTopic("unrouted");
  await page.getByText("Topic unrouted does not exist").waitFor();
  assert.deepEqual(await bodies(), ["kept"]);
});

test("the live tail runs only on request, changes nothing, is bounded, survives a restart and stops on leaving", async () => {
  await createTopic(cluster, "tailed", 4);
  await sendAll(client, "tailed", ["before"]);
  const inventory = async () => ({
    topics: await client.admin.topics(),
    groups: (await operator.listGroups()).groups.map(({ group }) => group),
    delivered: (await client.admin.brokerInfo("broker-a")).msgGetTotalTodayNow,
  });
  const before = await inventory();
  assert.ok(Number(before.delivered) > 0);
  await openTopic(page, "tailed");
  await expectBodies(["before"]);
  await javaSend(server, "tailed", 3, "v4");
  await hasText("stat-messages", /^Messages4/);
  assert.deepEqual(await bodies(), ["before"]);
  await page.getByTestId("tail").click();
  await messageRow(page, "tailed:2:").filter({ hasText: "Aa" }).waitFor();

  await page.getByTestId("tail-pause").click();
  await sendMany("tailed", numbered(500, "burst "));
  await hasText("stat-messages", /^Messages504/);
  assert.equal(await messageRow(page).count(), 4);
  await page.getByTestId("tail-pause").click();
  await messageRow(page, "burst 499").waitFor();
  assert.equal(await messageRow(page).count(), 100);
  await hasText("tail-note", "Skipped 400 messages");
  assert.deepEqual(await inventory(), before);

  const received = new Set();
  const record = ({ payload }) => {
    for (const body of ["after the restart", "after leaving"]) if (payload.includes(body)) received.add(body);
  };
  page.on("websocket", (socket) => socket.on("framereceived", record));
  await server.kill();
  await hasText("tail-state", "Reconnecting");
  server = await startServerIn(home, server.namesrv, server.broker);
  await sendAll(client, "tailed", ["after the restart"]);
  await live(page);
  await messageRow(page, "after the restart").waitFor();
  await hasText("tail-note", "Skipped 400 messages");

  await goTo(page, { place: "topics", q: "tailed" });
  const count = row(page, "tailed").locator('[data-column="messages"]');
  await count.waitFor();
  await sendAll(client, "tailed", ["after leaving"]);
  await count.filter({ hasText: "506" }).waitFor();
  assert.deepEqual([...received], ["after the restart"]);
  assert.deepEqual(
    faults.splice(0).filter((fault) => !/WebSocket|net::ERR_/.test(fault)),
    [],
  );
});
