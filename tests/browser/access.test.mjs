// The page for everyone: no axe violation in any colours and language, and everything by keyboard alone.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { test } from "node:test";
import { connectHere, findInPage, groupLine, live, openPage, selectTopic, sendInPage, stage, startServer, tailRow } from "./support.mjs";

const axe = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");

const set = stage();

async function assertAccessible(page, what) {
  // The picture of a moment: nothing may be between two colours while contrast is measured.
  await page.evaluate(() => Promise.all(document.getAnimations().map((animation) => animation.effect?.getTiming().iterations === Infinity ? null : animation.finished.catch(() => null))));
  await page.evaluate(axe);
  const violations = await page.evaluate(async () => {
    const result = await globalThis.axe.run(document, { resultTypes: ["violations"] });
    return result.violations.map(({ id, help, nodes }) => `${id}: ${help}: ${nodes.map((node) => node.target.join(" ")).join(", ")}`);
  });
  assert.deepEqual(violations, [], what);
}

for (const colorScheme of ["light", "dark"]) {
  for (const locale of ["en-US", "zh-CN"]) {
    // Two combinations cover both color schemes and both languages. The soak test adds the other two.
    if (!process.env.SKYLARK_SOAK && (colorScheme === "light") !== (locale === "en-US")) continue;
    test(`axe finds nothing, ${colorScheme}, ${locale}`, async () => {
      const { page, close } = await openPage(set.browser, set.server.playground, { colorScheme, locale });
      await live(page);
      await assertAccessible(page, "at first");
      await sendInPage(page, { topic: "access", tag: "TagA", keys: "k", body: '{"json": true}' });
      await selectTopic(page, "access");
      await tailRow(page, "json").first().waitFor();
      await assertAccessible(page, "with messages");
      await tailRow(page, "json").first().click();
      await page.getByRole("dialog").waitFor();
      await assertAccessible(page, "with a message open");
      await page.keyboard.press("Escape");
      const client = await connectHere(set.server);
      const reader = client.consumer("access", { group: "readers", from: "first" });
      await reader.next();
      await reader.close();
      await client.close();
      await groupLine(page, "readers", /no members|无人/).click();
      await findInPage(page, "k");
      await page.getByTestId("found-row").first().waitFor();
      await assertAccessible(page, "with a group and a search open");
      await page.getByTestId("tail-pause").click();
      await page.getByTestId("send-topic").fill("not a topic!");
      await page.getByTestId("send-button").click();
      await page.getByTestId("send-fault").waitFor();
      await assertAccessible(page, "paused, with a fault");
      await page.keyboard.press("Escape");
      await page.getByTestId("cluster-tab").click();
      await live(page);
      await page.getByTestId("topic-list").waitFor();
      await page.getByTestId("kept-used").waitFor();
      await page.getByTestId("kept-erase").click();
      await assertAccessible(page, "with the cluster in this tab");
      await page.getByTestId("cluster-server").click();
      await live(page);
      await page.getByTestId("place-groups").click();
      await page.getByTestId("why").waitFor();
      await assertAccessible(page, "all groups");
      for (const [place, shown] of [["cluster", "settings"], ["topics", "topic-facts"], ["messages", "messages"], ["clients", "clients"], ["lab", "lab-map"], ["learn", "lessons"]]) {
        await page.getByTestId(`place-${place}`).click();
        await page.getByTestId(shown).waitFor();
        await assertAccessible(page, place);
      }
      await page.getByTestId("place-commands").click();
      await page.getByTestId("run").click();
      await page.getByTestId("answer").locator("table").waitFor();
      await assertAccessible(page, "a command with its answer");
      await close();
    });
  }
}

test("axe finds nothing on a narrow screen and without the token", async () => {
  const phone = await openPage(set.browser, set.server.playground, { viewport: { width: 360, height: 740 } });
  await live(phone.page);
  await sendInPage(phone.page, { topic: "narrow", keys: "k", body: "wide ".repeat(100) });
  await selectTopic(phone.page, "narrow");
  await findInPage(phone.page, "k");
  await assertAccessible(phone.page, "narrow");
  for (const place of ["cluster", "topics", "groups", "messages", "clients", "commands", "lab", "learn", "live"]) {
    await phone.page.getByTestId(`place-${place}`).click();
    await phone.page.locator(place === "live" ? ".page" : ".place").waitFor();
    const wide = await phone.page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
    assert.ok(wide <= 0, `${place} is ${wide} px wider than a phone`);
  }
  await phone.close();
  const address = new URL(set.server.playground);
  address.hash = "";
  const stranger = await openPage(set.browser, address.href);
  await stranger.page.locator('[data-testid="status"][data-state="token"]').waitFor();
  await assertAccessible(stranger.page, "without the token");
  await stranger.close();
});

test("no field and no choice sticks out of its panel, however wide the page is", async () => {
  const { page, close } = await openPage(set.browser, set.server.playground);
  await page.getByTestId("cluster-tab").click();
  await live(page);
  await page.getByTestId("kept-panel").waitFor();
  for (const width of [360, 760, 1120]) {
    await page.setViewportSize({ width, height: 860 });
    const outside = await page.evaluate(() => {
      const right = (element) => element.getBoundingClientRect().right;
      const sticksOut = (element) => {
        const panel = element.closest(".card");
        return right(element) > right(panel) - parseFloat(getComputedStyle(panel).paddingRight) + 1;
      };
      const all = [...document.querySelectorAll(".card :is(.segmented, input:not([hidden]), select, textarea)")];
      return all.filter(sticksOut).map((element) => element.outerHTML.slice(0, 80));
    });
    assert.deepEqual(outside, [], `${width} px wide`);
  }
  await close();
});

/** Presses Tab until the focus is on this element (or in it), and checks that one can see where it is. */
async function tabTo(page, testid, key = "Tab") {
  for (let presses = 0; presses < 80; presses++) {
    await page.keyboard.press(key);
    const state = await page.evaluate((id) => {
      const focused = document.activeElement;
      const style = getComputedStyle(focused);
      const seen = style.outlineStyle !== "none" || style.boxShadow !== "none";
      return { here: focused.closest(`[data-testid="${id}"]`) !== null, seen, name: focused.outerHTML.slice(0, 200) };
    }, testid);
    assert.ok(state.seen, `one cannot see that the focus is on ${state.name}`);
    if (state.here) return;
  }
  assert.fail(`80 presses of ${key} do not reach ${testid}`);
}

test("everything by keyboard alone", async () => {
  const { page, faults, close } = await openPage(set.browser, set.server.playground);
  const { keyboard } = page;
  await live(page);

  // The choice of the cluster is one stop; arrows choose.
  await tabTo(page, "cluster-server");
  await keyboard.press("ArrowRight");
  await live(page);
  assert.equal(await page.getByTestId("cluster-tab").getAttribute("aria-checked"), "true");

  await tabTo(page, "language-toggle");
  await keyboard.press("Enter");
  assert.equal(await page.locator("html").getAttribute("lang"), "zh-CN");
  await keyboard.press("Enter");
  await tabTo(page, "theme-toggle");
  await keyboard.press("Space");

  // Two topics, each by a message.
  for (const topic of ["keys-1", "keys-2"]) {
    await tabTo(page, "send-topic", topic === "keys-1" ? "Tab" : "Shift+Tab");
    await keyboard.press("Control+A");
    await keyboard.type(topic);
    await keyboard.press("Tab");
    await keyboard.type("TagK");
    await tabTo(page, "send-keys");
    await keyboard.type("key");
    await tabTo(page, "send-body");
    await keyboard.press("Control+A");
    await keyboard.type(`typed for ${topic}`);
    await keyboard.press("Control+Enter");
    await page.locator(`[data-testid="topic-list"] [data-topic="${topic}"][aria-selected="true"]`).waitFor();
  }
  await tailRow(page, "typed for keys-2").waitFor();

  // The list of topics is one stop; arrows move in it, Enter chooses.
  await tabTo(page, "topic-list", "Shift+Tab");
  await keyboard.press("Home");
  await keyboard.press("Enter");
  assert.equal(await page.locator('[data-topic="keys-1"]').getAttribute("aria-selected"), "true");
  await tailRow(page, "typed for keys-1").waitFor();

  // A message opens and closes, and the focus comes back to it.
  await tabTo(page, "tail-row");
  await keyboard.press("Enter");
  await page.getByRole("dialog").waitFor();
  assert.match(await page.getByRole("dialog").innerText(), /typed for keys-1/);
  await keyboard.press("Escape");
  await page.getByRole("dialog").waitFor({ state: "hidden" });
  assert.ok(await page.evaluate(() => document.activeElement.matches('[data-testid="tail-row"]')), "the focus is lost");

  // The search opens, finds and closes; what it found is one stop.
  await tabTo(page, "find-open", "Shift+Tab");
  await keyboard.press("Enter");
  assert.ok(await page.getByTestId("find-key").evaluate((field) => field === document.activeElement), "the search has no focus");
  await keyboard.type("key");
  await keyboard.press("Enter");
  await page.getByTestId("found-row").waitFor();
  await tabTo(page, "found-row");
  await keyboard.press("Enter");
  await page.getByRole("dialog").waitFor();
  await keyboard.press("Escape");
  await tabTo(page, "find-open", "Shift+Tab");
  await keyboard.press("Enter");
  await page.getByTestId("find-key").waitFor({ state: "detached" });

  await tabTo(page, "tail-pause");
  await keyboard.press("Space");
  assert.match(await page.getByTestId("tail-pause").innerText(), /Resume/);
  assert.deepEqual(faults, []);
  await close();
});

test("of hundreds of topics a part is drawn, and all are reached by keyboard", async () => {
  const own = await startServer();
  const client = await connectHere(own);
  const name = (n) => `topic-${`${n}`.padStart(3, "0")}`;
  await Promise.all(Array.from({ length: 450 }, (_, n) => client.admin.createTopic(name(n), { readQueues: 1, writeQueues: 1 })));
  await client.close();
  const { page, faults, close } = await openPage(set.browser, own.playground);
  const { keyboard } = page;
  await live(page);
  const rows = page.getByTestId("topic-list").locator("[data-topic]");
  const focused = () => page.evaluate(() => document.activeElement.dataset.topic);
  const more = page.getByRole("button", { name: /^Show more/ });
  await more.filter({ hasText: "250" }).waitFor();
  assert.equal(await rows.count(), 200);
  const suggested = page.locator("datalist option");
  assert.ok((await suggested.count()) <= 50, `${await suggested.count()} topics are suggested`);
  await page.getByTestId("send-topic").fill("c-39");
  assert.deepEqual(await suggested.evaluateAll((all) => all.map(({ value }) => value)), Array.from({ length: 10 }, (_, n) => name(390 + n)));

  await tabTo(page, "topic-list", "Shift+Tab");
  await keyboard.press("End");
  assert.equal(await focused(), name(199));
  await keyboard.press("Tab");
  await keyboard.press("Enter");
  assert.equal(await focused(), name(200));
  assert.equal(await rows.count(), 400);
  await more.press("Enter");
  assert.equal(await focused(), name(400));
  await more.waitFor({ state: "detached" });
  await keyboard.press("End");
  await keyboard.press("Enter");
  await page.locator(`[data-topic="${name(449)}"][aria-selected="true"]`).waitFor();

  // A reload draws a part again, and the chosen topic with it.
  await page.reload();
  await page.locator(`[data-topic="${name(449)}"][aria-selected="true"]`).waitFor();
  assert.equal(await rows.count(), 201);
  await assertAccessible(page, "with hundreds of topics");
  assert.deepEqual(faults, []);
  await close();
  await own.stop();
});
