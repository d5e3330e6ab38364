// The playground on this server's cluster, with the official Java client at the other end.

import assert from "node:assert/strict";
import { test } from "node:test";
import { deflateSync } from "node:zlib";
import {
  connectHere, findInPage, groupLine, java, javaSend, live, openPage, selectTopic, sendInPage, sendRaw, stage, startServer, tailRow, waitFor,
} from "./support.mjs";

const set = stage();

test("a message that Java sent appears in the live tail, unless the tail is paused", async () => {
  const { page, faults, close } = await openPage(set.browser, set.server.playground);
  await live(page);
  await javaSend(set.server, "from-java", 1, "v4");
  await selectTopic(page, "from-java");
  await page.getByTestId("tail").waitFor({ state: "attached" });
  await tailRow(page, "from-java:0:").waitFor();

  // Message 2 is new with this run, and has the tag "Aa".
  await javaSend(set.server, "from-java", 3);
  const row = tailRow(page, "from-java:2:");
  await row.waitFor();
  assert.match(await row.innerText(), /Aa/);

  await page.getByTestId("tail-pause").click();
  await javaSend(set.server, "from-java", 5);
  await waitFor("the queues to show all nine messages", async () => (await sumOfMaxOffsets(page)) === 9);
  assert.equal(await tailRow(page, "from-java:4:").count(), 0, "a paused tail moves");
  await page.getByTestId("tail-pause").click();
  await tailRow(page, "from-java:4:").waitFor();
  assert.deepEqual(faults, []);
  await close();
});

test("the five arrows of the picture are lit by what happens", async () => {
  const { page, faults, close } = await openPage(set.browser, set.server.playground);
  await page.addInitScript(() => {
    window.lit = new Set();
    const see = ({ addedNodes }) => addedNodes.forEach((node) => node.className === "dot" && window.lit.add(node.closest(".edge").innerText.trim()));
    new MutationObserver((changes) => changes.forEach(see)).observe(document, { childList: true, subtree: true });
  });
  await page.reload();
  await live(page);
  // The page detects a send as the difference between two samples, so wait until it has taken the first.
  await page.locator(".producers .node-figure").filter({ hasText: /\d/ }).waitFor();
  await sendInPage(page, { topic: "lit", body: "on its way" });
  await selectTopic(page, "lit");
  await tailRow(page, "on its way").waitFor();
  const arrows = ["① find route", "② send", "③ find route", "④ pull", "⑤ register"];
  await waitFor("all arrows", async () => (await page.evaluate(() => [...window.lit].sort().join())) === arrows.join());
  assert.deepEqual(faults, []);
  await close();
});

async function sumOfMaxOffsets(page) {
  const cells = await page.getByTestId("queue-table").locator("tbody tr td.strong").allInnerTexts();
  return cells.map(Number).reduce((sum, max) => sum + max, 0);
}

test("a message sent in the page reaches a Java consumer as it was written", async () => {
  const { page, faults, close } = await openPage(set.browser, set.server.playground);
  await live(page);
  const body = 'Grüße, 你好 🦀 — "quoted" \\ <b>not markup</b>\nsecond line';
  await sendInPage(page, { topic: "from-page", body: "first" });
  const args = ["--namesrv", set.server.namesrv, "--topic", "from-page", "--group", "readers", "--expect", "2", "--print", "true"];
  const consumers = { v4: java("v4", "consume", ...args), v5: java("v5", "consume", ...args.with(5, "readers-5")) };
  for (const consumer of Object.values(consumers)) await consumer.report((report) => report.kind === "ready");
  await sendInPage(page, { topic: "from-page", tag: "TagA", keys: "k1 k2", body });
  for (const [version, consumer] of Object.entries(consumers)) {
    const message = await consumer.report((report) => report.kind === "message" && report.tag === "TagA");
    assert.equal(message.body, body, version);
    assert.equal(message.keys, "k1 k2", version);
    await consumer.report((report) => report.kind === "message" && report.body === "first");
    await consumer.stop();
  }
  assert.equal(await page.locator(".row b, .row-body b").count(), 0, "a body became markup (SEC-15)");
  assert.deepEqual(faults, []);
  await close();
});

test("a click on Send counts although the first topic appears during it", async () => {
  const own = await startServer();
  const { page, faults, close } = await openPage(set.browser, own.playground);
  await live(page);
  const box = await page.getByTestId("send-button").boundingBox();
  await page.mouse.move(box.x + box.width / 2, box.y + box.height / 2);
  await page.mouse.down();
  const client = await connectHere(own);
  await client.admin.createTopic("appears");
  await client.close();
  await page.getByTestId("queue-table").waitFor();
  await page.mouse.up();
  await page.getByTestId("send-result").waitFor();
  assert.deepEqual(faults, []);
  await close();
  await own.stop();
});

test("the page shows the cluster, the topic's queues and their offsets", async () => {
  const { page, faults, close } = await openPage(set.browser, set.server.playground);
  await live(page);
  await sendInPage(page, { topic: "counted", body: "{n}", count: 50 });
  await selectTopic(page, "counted");
  await waitFor("the queues to show 50 messages", async () => (await sumOfMaxOffsets(page)) === 50);
  assert.match(await page.getByTestId("cluster-panel").innerText(), new RegExp(set.server.broker.replaceAll(".", "\\.")));
  await page.getByTestId("throughput").locator("canvas").waitFor();
  assert.deepEqual(faults, []);
  await close();
});

test("the page shows who consumes the topic, who of them is connected and how far behind they are", async () => {
  const { page, faults, close } = await openPage(set.browser, set.server.playground);
  await live(page);
  await sendInPage(page, { topic: "grouped", body: "{n}", count: 10 });
  await selectTopic(page, "grouped");
  await page.getByTestId("groups").getByText("No group consumes this topic").waitFor();

  const client = await connectHere(set.server);
  const billing = client.consumer("grouped", { group: "billing", from: "first" });
  const screens = client.consumer("grouped", { group: "screens", broadcast: true });
  await groupLine(page, "billing", "1 member").waitFor();
  await groupLine(page, "screens", "broadcast").waitFor();
  // Asking for the fourth acknowledges the third.
  for (let taken = 0; taken < 4; taken++) await billing.next();
  await Promise.all([billing.close(), screens.close()]);
  await groupLine(page, "billing", "no members").filter({ hasText: "7 behind" }).click();
  const behind = await page.getByTestId("groups").locator("tbody td:last-child").allInnerTexts();
  assert.equal(behind.map(Number).reduce((sum, n) => sum + n, 0), 7);
  await groupLine(page, "screens", "").waitFor({ state: "detached" });

  const rest = client.consumer("grouped", { group: "billing", from: "first" });
  for (let taken = 0; taken < 7; taken++) await rest.next();
  void rest.next().catch(() => undefined);
  await groupLine(page, "billing", "1 member").filter({ hasText: "up to date" }).waitFor();
  await client.close();
  assert.deepEqual(faults, []);
  await close();
});

test("messages of the topic are found by a key and by their id", async () => {
  const { page, faults, close } = await openPage(set.browser, set.server.playground);
  await live(page);
  await sendInPage(page, { topic: "searched", keys: "order-{n} shop", body: "order {n}", count: 3 });
  const id = await page.getByTestId("send-result").locator("dd").first().innerText();
  await selectTopic(page, "searched");
  const found = page.getByTestId("found-row");

  assert.equal(await findInPage(page, "order-2"), "1 message");
  assert.match(await found.innerText(), /order 2/);
  await waitFor("all three to be found", async () => (await findInPage(page, " shop ")).startsWith("3 messages"));
  assert.equal(await found.count(), 3);
  assert.equal(await findInPage(page, id), "1 message");
  await found.click();
  assert.match(await page.getByRole("dialog").innerText(), new RegExp(id));
  await page.keyboard.press("Escape");
  assert.match(await findInPage(page, "order-9"), /No message of searched .*order-9/);
  assert.equal(await found.count(), 0);
  assert.deepEqual(faults, []);
  await close();
});

test("a body that cannot be unpacked says why, and all other messages are shown (SEC-9)", async () => {
  const { page, faults, close } = await openPage(set.browser, set.server.playground);
  await live(page);
  const readable = (body) => ({ sysFlag: 0, body: Buffer.from(body), shown: body });
  const messages = [
    readable("first"),
    { sysFlag: 0x101, body: Buffer.from("x"), shown: "LZ4" },
    { sysFlag: 0x201, body: Buffer.from("x"), shown: "ZSTD" },
    { sysFlag: 0x401, body: Buffer.from("x"), shown: "unknown compression type" },
    { sysFlag: 0x301, body: Buffer.from("not zlib"), shown: "flagged it as zlib" },
    { sysFlag: 0x301, body: deflateSync(Buffer.alloc((16 << 20) + 1)), shown: "exceeds 16777216 bytes" },
    { sysFlag: 0x301, body: deflateSync("packed and good"), shown: "packed and good" },
    // A time that no calendar has.
    { ...readable("last"), bornAt: "9000000000000000000" },
  ];
  for (const message of messages) await sendRaw(set.server, { topic: "unreadable", properties: "KEYS\u0001packed\u0002", ...message });
  await selectTopic(page, "unreadable");
  for (const { shown } of messages) await tailRow(page, shown).waitFor();
  await waitFor("all to be found", async () => (await findInPage(page, "packed")).startsWith("8 messages"));

  for (const list of ["tail-row", "found-row"]) {
    for (const { shown } of messages) {
      await page.getByTestId(list).filter({ hasText: shown }).click();
      const sheet = page.getByTestId("message");
      assert.ok((await sheet.innerText()).includes(shown), `${list}: ${shown}`);
      await page.getByTestId("message-close").click();
      await sheet.waitFor({ state: "detached" });
    }
  }
  await sendInPage(page, { topic: "unreadable", body: "still alive" });
  await tailRow(page, "still alive").waitFor();
  assert.deepEqual(faults, []);
  await close();
});

test("a reload keeps the chosen topic, and its address has no token (SEC-11)", async () => {
  const { page, faults, close } = await openPage(set.browser, set.server.playground);
  await live(page);
  for (const topic of ["chosen-1", "chosen-2", "chosen-3"]) await sendInPage(page, { topic, body: topic });
  await selectTopic(page, "chosen-2");
  await page.reload();
  await live(page);
  await tailRow(page, "chosen-2").waitFor();
  assert.equal(await page.locator('[data-topic="chosen-2"]').getAttribute("aria-selected"), "true");
  assert.equal(new URL(page.url()).hash, "#topic=chosen-2");
  // Another address for this tab: the page does not load again.
  await page.evaluate(() => (location.hash = "#topic=chosen-3"));
  await tailRow(page, "chosen-3").waitFor();
  assert.deepEqual(faults, []);
  await close();
});

test("a topic that appears does not write into the topic field while a person is in it", async () => {
  const own = await startServer();
  const [mine, theirs] = [await openPage(set.browser, own.playground), await openPage(set.browser, own.playground)];
  await live(mine.page);
  const field = mine.page.getByTestId("send-topic");
  const before = await field.inputValue();
  await field.focus();
  await live(theirs.page);
  await sendInPage(theirs.page, { topic: "late", body: "x" });
  await mine.page.getByTestId("topic-list").locator('[data-topic="late"]').waitFor();
  assert.equal(await field.inputValue(), before);
  await mine.page.getByTestId("send-tag").focus();
  await waitFor("the form to follow the topic again", async () => (await field.inputValue()) === "late");
  await Promise.all([mine.close(), theirs.close()]);
  await own.stop();
});

test("language and colours change at once and are remembered", async () => {
  const { page, faults, close } = await openPage(set.browser, set.server.playground);
  await live(page);
  const ink = () => page.evaluate(() => getComputedStyle(document.body).color);
  const light = await ink();
  await page.getByTestId("theme-toggle").click();
  assert.notEqual(await ink(), light);
  await page.getByTestId("language-toggle").click();
  assert.equal(await page.locator("html").getAttribute("lang"), "zh-CN");
  const heading = await page.locator("main h2").first().innerText();
  assert.match(heading, /\p{Script=Han}/u);
  await page.reload();
  await live(page);
  assert.equal(await page.locator("html").getAttribute("lang"), "zh-CN");
  assert.notEqual(await ink(), light);
  assert.deepEqual(faults, []);
  await close();
});

test("without the token the page says where to find it", async () => {
  const address = new URL(set.server.playground);
  address.hash = "";
  const { page, close } = await openPage(set.browser, address.href);
  await page.locator('[data-testid="status"][data-state="token"]').waitFor();
  assert.match(await page.locator("main").innerText(), /skylark up/);
  await close();
});

test("the page says that nobody answers when the server has stopped", async () => {
  const own = await startServer();
  const { page, close } = await openPage(set.browser, own.playground);
  await live(page);
  await own.stop();
  await page.locator('[data-testid="status"][data-state="waiting"]').waitFor({ timeout: 30_000 });
  assert.match(await page.locator("main").innerText(), new RegExp(new URL(own.playground).host.replaceAll(".", "\\.")));
  await close();
});
