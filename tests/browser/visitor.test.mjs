// A visitor's way from the first page through a lesson to a script, and the map's links in each deployment.

import assert from "node:assert/strict";
import { test } from "node:test";
import { isDeepStrictEqual } from "node:util";
import { editorOf } from "./editor-support.mjs";
import { serveSite } from "./site-support.mjs";
import { launch, openPage, waitFor } from "./support.mjs";

const WIDE = { width: 1400, height: 900 };
const NARROW = { width: 390, height: 844 };
/** The number of brokers that take sends in each deployment: at first, and after one of them is killed. */
const WRITERS = { raft: [1, 1], masters: [3, 2], async: [2, 1], sync: [2, 1], single: [1, 0] };
const TIMEOUT_MS = 60_000;

/** Sends and consumes, and prints the messages that each master has stored and delivered since the previous line. */
const script = (mode) => `import { connect } from "skylark-mq";
const client = await connect("ws://127.0.0.1:9876/ws", { timeout: 5000 });
const topic = "visits";
await client.admin.createTopic(topic, { readQueues: 1, writeQueues: 1 });
client.consumer(topic, { group: "readers", from: "first" }).run(() => {});
const producer = client.producer({ group: "writers" });
const totals = new Map();
for (let round = 0; ; round++) {
  for (let n = 0; n < 6; n++) await producer.send({ topic, body: "hello" }).catch(() => {});
  await new Promise((resolve) => setTimeout(resolve, 500));
  const counts = { send: [], deliver: [] };
  const { brokers } = await client.admin.clusters().catch(() => ({ brokers: [] }));
  for (const { id, address } of brokers.flatMap(({ addresses }) => addresses)) {
    const info = await client.admin.brokerInfo(address).catch(() => ({}));
    const before = totals.get(address) ?? info;
    totals.set(address, info);
    if (id === 0 && +info.msgPutTotalTodayNow > +before.msgPutTotalTodayNow) counts.send.push(address);
    if (+info.msgGetTotalTodayNow > +before.msgGetTotalTodayNow) counts.deliver.push(address);
  }
  console.log("${mode}", JSON.stringify(counts));
}`;

/** Returns the drawn links. An end is the node on whose border the path really ends, whatever the attributes claim. */
function drawnLinks(page) {
  return page.locator(".diagram").evaluate((diagram) => {
    const nodes = [...diagram.querySelectorAll("[data-node]")];
    const endOf = (path, length, id) => {
      const { x, y } = path.getPointAtLength(length).matrixTransform(path.getScreenCTM());
      const node = nodes.find(({ dataset }) => dataset.node === id);
      const { left, right, top, bottom } = node.getBoundingClientRect();
      const isOnBorder = Math.abs(Math.max(left - x, x - right, top - y, y - bottom)) < 2;
      const address = /[\d.]+:\d+/.exec(node.title)?.[0];
      return { id, isOnBorder, address, isDown: node.dataset.health === "down" };
    };
    return [...diagram.querySelectorAll("[data-from]")].map((path) => ({
      kind: path.dataset.kind,
      rate: Number(path.dataset.rate),
      from: endOf(path, 0, path.dataset.from),
      to: endOf(path, path.getTotalLength(), path.dataset.to),
    }));
  });
}

/** Asserts that each link touches its two nodes, and that no link with traffic touches a node that is down. */
async function assertGeometry(page) {
  const links = await drawnLinks(page);
  const isWrong = ({ from, to, rate }) =>
    [from, to].some(({ isOnBorder, isDown }) => !isOnBorder || (isDown && rate > 0));
  assert.deepEqual(links.filter(isWrong), []);
  assert.ok(links.length >= 3);
}

async function resize(page, viewport) {
  await page.setViewportSize(viewport);
  await page.locator(viewport === NARROW ? ".diagram[data-narrow]" : ".diagram:not([data-narrow])").waitFor();
}

/** Waits until `count` brokers store messages, and the links with traffic are those that the counters call for. */
async function expectLinks(page, mode, count) {
  let [counted, drawn] = [];
  const agree = async () => {
    const lines = (await page.getByTestId("output").innerText()).matchAll(new RegExp(`^${mode} (.*)`, "gm"));
    const { send, deliver } = JSON.parse([...lines].at(-1)?.[1] ?? "{}");
    const busy = (await drawnLinks(page)).filter(({ rate }) => rate > 0);
    const ends = (kind, end) => busy.flatMap((link) => (link.kind === kind ? link[end].address : [])).sort();
    counted = { send: send?.sort(), deliver: deliver?.sort() };
    drawn = { send: ends("send", "to"), deliver: ends("deliver", "from") };
    return send?.length === count && deliver.length >= count && isDeepStrictEqual(drawn, counted);
  };
  await waitFor("links that match the counters", agree, TIMEOUT_MS).catch((error) =>
    assert.fail(`${error.message}: ${JSON.stringify({ count, counted, drawn })}`),
  );
  await assertGeometry(page);
  return counted.send;
}

test("a visitor completes a lesson, edits a script, and sees the traffic avoid a killed master", async (t) => {
  const [site, browser] = await Promise.all([serveSite(), launch()]);
  t.after(() => browser.close().finally(site.close));
  const { page, faults } = await openPage(browser, site.url, { viewport: WIDE });
  const names = () => page.locator('.diagram-node[data-kind="broker"] .diagram-node-text b').allInnerTexts();

  await page.locator('[data-role="leader"]').waitFor();
  const simulated = await names();
  assert.deepEqual(simulated, ["broker-a-0", "broker-a-1", "broker-a-2"]);
  await assertGeometry(page);

  await page.getByTestId("welcome-lesson").click();
  await page.getByTestId("lesson-begin").click();
  await page.getByTestId("lab-rate").selectOption("20");
  for (const action of ["kill", "start"]) {
    await page.getByTestId("lesson-forward").click();
    await page.locator(`[data-highlight] + [data-action="${action}"]`).click();
    await assertGeometry(page);
  }
  await page.getByTestId("lesson-forward").click();
  await page.getByTestId("lesson-done").waitFor();

  await page.getByRole("link", { name: "Build", exact: true }).click();
  const editor = editorOf(page);
  for (const [mode, [before, after]] of Object.entries(WRITERS)) {
    await t.test(mode, async () => {
      await resize(page, WIDE);
      await page.getByTestId("mode").selectOption(mode);
      await editor.run(script(mode));
      const [victim] = await expectLinks(page, mode, before);
      if (mode === "raft") assert.deepEqual(await names(), simulated);
      for (const node of await page.locator(".diagram-node").all()) {
        const { y, height } = await node.boundingBox();
        assert.ok(y + height <= WIDE.height, `${await node.innerText()} is below the window`);
      }

      await editor.power(`[data-kind="broker"][title*="${victim}"]`, "kill");
      await page.locator(`.diagram-node[data-kind="broker"][data-health="down"][title*="${victim}"]`).waitFor();
      await assertGeometry(page);
      assert.ok(!(await expectLinks(page, mode, after)).includes(victim));
      await resize(page, NARROW);
      await expectLinks(page, mode, after);
    });
  }
  assert.deepEqual(faults, []);
});
