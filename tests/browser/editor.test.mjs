// The editor beside the demo cluster: a visitor's whole task, the sandbox, and the examples.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:net";
import { after, test } from "node:test";
import { assertAccessible, submitDialog } from "./console-support.mjs";
import { assertExamplesRun, codeBlocks } from "./editor-examples.mjs";
import { byId, editorOf, encode } from "./editor-support.mjs";
import { launchEngine } from "./engines/index.mjs";
import { serveSite } from "./site-support.mjs";
import { launch, openPage, RELEASE_TIER, startServer, waitFor } from "./support.mjs";

const [site, chromium] = await Promise.all([serveSite(), launch()]);
after(() => chromium.close().finally(site.close));

/** Sends until the leader is gone and 20 more sends have succeeded, and then waits for every acknowledged message. */
const COUNTING = `// 统计
import { connect } from "skylark-mq";
import { startTabCluster } from "skylark-mq/tab";
const { brokers } = await startTabCluster({ preset: "raft" });
const client = await connect("ws://demo");
const producer = client.producer({ group: "shop" });
const [acked, received] = [[], new Set()];
const pause = () => new Promise((resolve) => setTimeout(resolve, 50));
for (const topic of ["orders", "audit"]) await client.admin.createTopic(topic, { readQueues: 1, writeQueues: 1 });
client.consumer("orders", { group: "billing", from: "first", ordered: true }).run((it) => received.add(it.messageId));
for (let n = 0, left = 20; left > 0; n++, await pause()) {
  const sent = await producer.send({ topic: "orders", body: "order " + n }).catch(() => undefined);
  if (n < 5) await producer.send({ topic: "audit", body: "x" });
  if (sent?.status !== "SEND_OK") continue;
  if (acked.push(sent.messageId) === 10) console.log("sending");
  if (brokers.some(({ running }) => !running)) left--;
}
while (!acked.every((id) => received.has(id))) await pause();
console.log("all arrived");`;

/** Tries each way to storage and to the test's own server, and prints the outcomes. */
const probes = (address) => `
const url = "http://${address}/";
const settle = (target) => new Promise((resolve, reject) => Object.assign(target, { onopen: resolve, onsuccess: resolve, onload: resolve, onmessage: resolve, onerror: reject }));
const blob = (code) => URL.createObjectURL(new Blob([code]));
const probes = {
  localStorage: () => localStorage.length,
  parent: () => parent.document,
  indexedDB: () => settle(indexedDB.open("skylark TabCluster")),
  caches: () => caches.keys(),
  fetch: () => fetch(url, { mode: "no-cors" }),
  xhr: () => { const request = new XMLHttpRequest(); request.open("GET", url, false); request.send(); },
  webSocket: () => settle(new WebSocket("ws://${address}/")),
  eventSource: () => settle(new EventSource(url)),
  importScripts: () => importScripts(url),
  import: () => import(url),
  font: () => new FontFace("a", "url(" + url + ")").load(),
  webRtc: () => new RTCPeerConnection(),
  worker: () => settle(new Worker(blob("importScripts('" + url + "'); postMessage(1)"))).catch((event) => { event.preventDefault(); throw event; }),
  broker: async () => (await (await import("skylark-mq")).connect("ws://${address}/ws")).admin.brokerInfo("${address}"),
};
const allowed = [];
for (const [name, probe] of Object.entries(probes)) try { await probe(); allowed.push(name); } catch {}
console.log("origin", origin, "allowed", allowed);`;

async function assertConfined(t, page) {
  let connections = 0;
  const server = createServer((socket) => {
    connections++;
    socket.destroy();
  }).listen(0, "127.0.0.1");
  t.after(() => server.close());
  await once(server, "listening");
  const editor = editorOf(page);
  await editor.run(probes(`127.0.0.1:${server.address().port}`));
  assert.equal((await editor.output(/origin .*\]/))[0], "origin null allowed []");
  assert.equal(connections, 0);
}

for (const engine of RELEASE_TIER ? ["chromium", "firefox"] : ["chromium"]) {
  test(`${engine}: a script survives the leader's death, and its data and its link survive the page`, async (t) => {
    const browser = await launchEngine(engine);
    t.after(() => browser.close());
    const page = await (await browser.newContext()).newPage();
    const editor = editorOf(page);
    await page.goto(`${site.url}#place=editor&mode=single`);
    await editor.select("mode", "raft");
    await editor.run(COUNTING);
    await editor.output(/sending/);
    await editor.expect(byId("map"), /shop.*billing/s);
    await editor.power('[data-role="leader"]', "kill");
    await editor.output(/all arrived/);
    await editor.click(byId("share"));
    const [link] = await editor.expect(byId("link"), /.+/);

    await editor.goTo("place=messages&topic=orders&broker=broker-a&queue=0&offset=2");
    await editor.click(byId("tab-storage"));
    const assertStored = async (replicas) => {
      await editor.expect('[data-field="body"]', /6f 72 64 65 72 20 32\s+order 2/);
      await editor.expect('[data-field="commitLogOffset"] samp', /^(.+)\n\1$/);
      await editor.expect(`${byId("neighbors")} b`, /^(orders\naudit\n){4}orders$/);
      await editor.expect('[data-state="present"] .badge', new RegExp(`^(Has the record\\n?){${replicas}}$`));
    };
    await assertStored(2);
    await page.reload();
    await assertStored(3);
    await editor.goTo("place=editor");
    assert.match(await editor.code(), /^\/\/ 统计/);
    await page.close();

    const other = await (await browser.newContext()).newPage();
    const visitor = editorOf(other);
    await other.goto(link);
    await visitor.expect('[data-role="leader"]');
    assert.match(await visitor.code(), /^\/\/ 统计/);
    assert.deepEqual(await visitor.texts("iframe"), [], "the script ran without a click");
    await visitor.run();
    await visitor.output(/sending/);
    await assertConfined(t, other);
  });
}

test("on a server's console, a script has no token and no network, and its errors name their line", async (t) => {
  const server = await startServer();
  const { page, close } = await openPage(chromium, server.playground);
  t.after(() => close().then(server.stop));
  const editor = editorOf(page);
  await editor.expect(`${byId("status")}[data-state="live"]`);
  assert.ok((await page.evaluate(() => JSON.stringify(localStorage))).includes(server.token));
  await editor.goTo("place=editor&mode=single");
  await assertConfined(t, page);

  const connect = 'import { connect } from "skylark-mq";\nconst client = await connect("x");\n';
  for (const [script, error] of [
    ["1;\nlet = = 2;", /SyntaxError.*line 2/s],
    ['\n\nimport "left-pad";', /cannot import "left-pad".*line 3/s],
    ["interface A {\n  a: string;\n}\nconst a: A = null!;\na.a;", /TypeError.*line 5/s],
    ["setTimeout(() => {\n null.x });", /TypeError.*line 2/s],
    [`${connect}await client.admin.topicStats("absent");`, /absent.*line 3/s],
  ]) {
    await editor.run(script);
    await editor.output(error);
  }
  await editor.run(`${connect}await client.admin.createTopic("t");
    await client.consumer("t", { group: "looping" }).ready;
    for (;;) console.log("<b>busy</b>");`);
  await editor.output(/<b>busy<\/b>\s+Some output was omitted/);
  await editor.expect('[data-node="group:looping"]', /1 consumer/);
  const worker = page.workers().findLast((it) => it.url().startsWith("blob:"));
  await Promise.all([once(worker, "close"), editor.click(byId("stop"))]);
  await page.locator('[data-node="group:looping"]', { hasText: "1 consumer" }).waitFor({ state: "detached" });

  for (const [script, error] of [
    [encode(COUNTING).slice(0, -9), /damaged/],
    [encode(" ".repeat(1 << 20)), /too large/],
    ["%25", /damaged/],
    ["A".repeat(9000), /too large/],
  ]) {
    await editor.goTo(`place=editor&script=${script}`);
    await editor.expect(byId("error"), error);
  }
});

test("every example runs, and the storage lesson can be completed", async (t) => {
  const { page, faults, close } = await openPage(chromium, `${site.url}#place=editor&mode=masters`);
  t.after(close);
  const editor = editorOf(page);
  await assertExamplesRun(editor, "masters");
  await assertAccessible(page);

  await editor.goTo("place=learn&lesson=storage");
  for (const control of [
    byId("send-samples"),
    '[data-field="commitLogOffset"]',
    '[data-field="body"]',
    'a[href*="lesson-payments"]',
  ])
    await editor.click(control);
  await editor.expect('[data-field="topic"]', /lesson-payments/);
  await editor.expect(byId("lesson-done"));
  await assertAccessible(page);

  await editor.goTo("place=map");
  await editor.power('[data-kind="namesrv"]', "kill");
  await editor.expect(byId("attention"), /NameServer 10.0.2.1:9876 is unreachable/);

  assert.deepEqual(faults, []);
});

for (const mode of RELEASE_TIER ? ["single", "async", "sync", "raft"] : []) {
  test(`${mode}: every example runs, and leaves no unintended warning`, async (t) => {
    const { page, faults, close } = await openPage(chromium, `${site.url}#place=editor&mode=${mode}`);
    t.after(close);
    await assertExamplesRun(editorOf(page), mode);
    assert.deepEqual(faults, []);
  });
}

test("the JavaScript guide's complete examples run, or name the import that is missing", async (t) => {
  const { page, faults, close } = await openPage(chromium, `${site.url}#place=editor&mode=single`);
  t.after(close);
  const editor = editorOf(page);
  const examples = codeBlocks("docs/clients/javascript.md").filter((code) => code.startsWith("import "));
  const hash = createHash("sha256").update("ann@example.org").digest("hex").slice(0, 32);
  const outputs = [/hello 0n/, /cannot import "zod"/, new RegExp(`_${hash}\\w* 0n hello`), /\[\] \[\]/];
  assert.equal(examples.length, outputs.length);
  for (const [index, example] of examples.entries()) {
    await editor.run(example);
    await editor.output(outputs[index]);
  }
  assert.deepEqual(faults, []);
});

test("completion and hover text load on demand, and comments follow the language", async (t) => {
  const { page, faults, close } = await openPage(chromium, `${site.url}#place=editor&mode=single`, { locale: "zh-CN" });
  t.after(close);
  const editor = editorOf(page);
  assert.match(await editor.code(), /\/\/ 在这里/);
  const downloads = await page.evaluate(() => performance.getEntriesByType("resource").map(({ name }) => name));
  assert.doesNotMatch(downloads.join(), /assist|strip-types/);

  await page.locator(".cm-content").getByText("producer", { exact: true }).hover();
  await page.locator('[data-assist="ready"]').waitFor();
  await page.locator(".cm-content").getByText("createTopic").hover();
  await page.locator(".cm-tooltip-hover", { hasText: /createTopic\(topic: string.*Creates a topic/ }).waitFor();
  await page.locator(".cm-content").press("ControlOrMeta+End");
  await page.keyboard.type("client.pro");
  await page.locator(".cm-completionInfo", { hasText: "Sends messages" }).waitFor();
  await page.getByRole("option", { name: "producer" }).click();
  await page.keyboard.type("().");
  await page.getByRole("option", { name: "sendBatch" }).waitFor();
  assert.match(await editor.code(), /client\.producer\(\)\.$/);
  await page.keyboard.type("send({ ");
  await page.keyboard.press("Control+Space");
  await page.getByRole("option", { name: "deliverAt" }).waitFor();
  await assertAccessible(page);
  assert.deepEqual(faults, []);
});

test("no edit overwrites another draft, an example, or the draft of an earlier release", async (t) => {
  const url = `${site.url}#place=editor&mode=single`;
  const { page, context, faults, close } = await openPage(chromium, `${site.url}#place=manual`);
  t.after(close);
  await page.evaluate(() => localStorage.setItem("skylark.script", "// mine"));
  await page.goto(url);
  const editor = editorOf(page);
  const shows = (it, pattern) => waitFor(`${pattern}`, async () => pattern.test(await it.code()));
  await shows(editor, /^\/\/ mine$/);

  await editor.select("example", "order");
  await shows(editor, /order-steps/);
  await page.locator(".cm-content").press("ControlOrMeta+z");
  await editor.type("// my order");
  await editor.select("example", "order");
  await shows(editor, /order-steps/);
  await editor.goTo(`place=editor&script=${encode("// theirs")}`);
  await shows(editor, /theirs/);
  await editor.type("// my link");
  await page.goBack();
  await shows(editor, /theirs/);
  await page.goForward();
  await shows(editor, /my link/);

  const tab = await context.newPage();
  await tab.goto(url);
  const other = editorOf(tab);
  await shows(other, /my link/);
  await other.type("// second tab");
  await page.waitForFunction(() => Object.values(localStorage).includes("// second tab"));
  await editor.type("// first tab");
  await page.getByText("Another tab has changed this draft").waitFor();
  await tab.close();

  await page.reload();
  await shows(editor, /first tab/);
  const drafts = page.locator('optgroup[label="Your drafts"] option');
  const ids = await drafts.evaluateAll((all) => all.map(({ value }) => value));
  const texts = ["// first tab", "// second tab", "// my order", "// mine"];
  assert.equal(ids.length, texts.length);
  for (const [index, id] of ids.entries()) {
    await editor.select("example", id);
    await shows(editor, new RegExp(`^${texts[index]}$`));
  }

  await editor.select("example", ids[2]);
  await page.getByTestId("delete-draft").click();
  await submitDialog(page);
  await shows(editor, /order-steps/);
  assert.equal(await drafts.count(), 3);
  await page.goBack();
  await editor.expect(byId("error"), /does not have that draft/);
  assert.deepEqual(faults, []);
});

const NODE_COUNTS = RELEASE_TIER ? { single: 2, masters: 5, async: 6, sync: 6, raft: 5 } : { single: 2 };

for (const [mode, count] of Object.entries(NODE_COUNTS)) {
  test(`${mode}: the data survives the death of every node, each view shows it, and Reset erases it`, async (t) => {
    const { page, faults, close } = await openPage(chromium, `${site.url}#place=editor&example=order&mode=${mode}`);
    t.after(close);
    const editor = editorOf(page);
    await editor.run();
    await editor.output(/(shipped.*){3}/s);
    await editor.click(byId("stop"));
    for (const [action, health] of [
      ["kill", "down"],
      ["start", "up"],
    ]) {
      const buttons = page.locator(`[data-action="${action}"]`);
      await buttons.nth(count - 1).waitFor();
      for (let left = count; left > 0; left = mode === "single" ? 0 : left - 1) {
        await buttons.nth(left - 1).click();
        await buttons.nth(left - 1).waitFor({ state: "detached" });
      }
      await page
        .locator(`[data-health="${health}"] + [data-action]`)
        .nth(count - 1)
        .waitFor();
      if (action === "kill") await editor.expect(byId("attention"), /The console is disconnected/);
    }
    await editor.expect(byId("status"), /Healthy/);
    for (const [route, text] of [
      ["topics&topic=order-steps", /order-3 shipped/],
      ["groups", /tracking/],
      ["cluster", /broker-/],
      ["overview", /order-steps/],
      ["storage", /Messages\s+9/],
      ["map", /tracking/],
    ]) {
      await editor.goTo(`place=${route}`);
      await editor.expect(`main[data-view="${route.split("&")[0]}"]`, text);
    }
    await editor.click(byId("reset"));
    await submitDialog(page);
    await page.locator('[data-frame="groups"]', { hasText: "None" }).waitFor();
    await page.reload();
    await page.locator('[data-frame="groups"]', { hasText: "None" }).waitFor();
    assert.deepEqual(faults, []);
  });
}
