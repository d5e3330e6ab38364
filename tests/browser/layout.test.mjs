// The console's frame and what every view has in common: URLs, titles, accessibility, themes, languages and size.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { gzipSync } from "node:zlib";
import { assertAccessible, goTo, openConsole } from "./console-support.mjs";
import { launch, live, RELEASE_TIER, startServer } from "./support.mjs";

const MAX_SCRIPT_BYTES = 120_000;

let server;
let browser;
before(async () => {
  [server, browser] = await Promise.all([startServer(), launch()]);
  const { page, close } = await openConsole(browser, server);
  await page.getByRole("button", { name: "Load sample traffic" }).click();
  await page.getByText(/demo-billing has \d+ dead letter/).waitFor();
  await close();
});
after(async () => {
  await browser?.close();
  await server?.stop();
});

/** Each view, with an element that shows that its data has loaded. */
const VIEWS = [
  [{ place: "overview" }, '[data-testid="throughput"] canvas'],
  [{ place: "map" }, '[data-node^="group:demo-"]'],
  [{ place: "topics" }, 'tr[data-id="demo-orders"]'],
  [{ place: "topics", topic: "demo-orders" }, "tbody tr"],
  [{ place: "groups" }, 'tr[data-id="demo-billing"]'],
  [{ place: "groups", item: "demo-analytics" }, "tbody tr"],
  [{ place: "groups", item: "demo-billing", tab: "dlq" }, "tbody tr"],
  [{ place: "messages" }, "input"],
  [{ place: "cluster" }, "tbody tr"],
  [{ place: "access" }, ".card"],
  [{ place: "commands" }, '[data-testid="cli"]'],
  [{ place: "learn" }, "a[href*=lesson]"],
  [{ place: "lab" }, "[data-node]"],
  [
    { place: "messages", topic: "demo-orders", broker: "broker-a", queue: 0, offset: 0, tab: "storage" },
    "[data-field]",
  ],
  [{ place: "manual" }, ".manual"],
  [{ place: "editor" }, '[data-role="leader"]'],
];

const LOOKS = [
  { colorScheme: "light", locale: "en-US", viewport: { width: 1400, height: 900 } },
  { colorScheme: "dark", locale: "zh-CN", viewport: { width: 360, height: 740 } },
  { colorScheme: "dark", locale: "en-US", viewport: { width: 360, height: 740 } },
  { colorScheme: "light", locale: "zh-CN", viewport: { width: 1400, height: 900 } },
];

// The first two cover both themes, languages and widths. The soak test adds the others.
for (const look of LOOKS.slice(0, process.env.SKYLARK_SOAK ? undefined : 2)) {
  const name = `${look.colorScheme}, ${look.locale}, ${look.viewport.width} px`;
  test(`every view is accessible, has its own title, and uses no other host (${name})`, async () => {
    const { page, faults, close } = await openConsole(browser, server, {}, look);
    const titles = [];
    for (const [route, loaded] of VIEWS) {
      await goTo(page, route);
      await page.waitForFunction((last) => document.title !== last, titles.at(-1));
      await page.locator("main").locator(loaded).first().waitFor();
      titles.push(await page.title());
      await assertAccessible(page, JSON.stringify(route));
    }
    assert.equal(new Set(titles).size, VIEWS.length, titles.join("\n"));
    const urls = await page.evaluate(() => performance.getEntriesByType("resource").map(({ name }) => name));
    assert.deepEqual([...new Set(urls.map((url) => new URL(url).host))], [server.namesrv]);
    assert.deepEqual(faults, []);
    await close();
  });
}

test("on a phone the header is one row, and the drawer leads to every view", async () => {
  const { page, close } = await openConsole(browser, server, {}, { viewport: { width: 360, height: 740 } });
  const { height } = await page.getByRole("banner").boundingBox();
  assert.ok(height <= 56, `the header is ${height} px high`);
  await page.getByTestId("menu").click();
  const drawer = page.getByTestId("drawer");
  await drawer.getByTestId("theme-toggle").waitFor();
  await assertAccessible(page, "the drawer");
  await drawer.getByRole("link", { name: "Brokers" }).click();
  await drawer.waitFor({ state: "detached" });
  await page.getByRole("heading", { level: 1, name: "Brokers" }).waitFor();
  await close();
});

test("Back, reload and an unknown URL lead to the right object", async () => {
  const { page, faults, close } = await openConsole(browser, server, { place: "topics", topic: "demo-orders" });
  const heading = (name) => page.getByRole("heading", { level: 1, name, exact: true }).waitFor();
  await heading("demo-orders");
  await goTo(page, { topic: "demo-orders", place: "groups", item: "demo-billing" });
  await heading("demo-billing");
  await page.reload();
  await heading("demo-billing");
  await goTo(page, { topic: "demo-orders", place: "cluster", item: server.broker });
  await heading("broker-a");
  await page.goBack();
  await heading("demo-billing");
  await goTo(page, { place: "live" });
  await heading("Overview");
  assert.ok(!page.url().includes(server.token));
  assert.deepEqual(faults, []);
  await close();
});

test("the keyboard alone leads from the Overview to a dead letter, with the focus always visible", async () => {
  const { page, close } = await openConsole(browser, server);
  const tabTo = async (target) => {
    await target.waitFor();
    for (let presses = 0; presses < 60; presses++) {
      await page.keyboard.press("Tab");
      const [isVisible, html] = await page.evaluate(() => {
        const focused = document.activeElement;
        return [getComputedStyle(focused).outlineStyle !== "none", focused.outerHTML.slice(0, 200)];
      });
      assert.ok(isVisible, `the focus is invisible on ${html}`);
      if (await target.evaluate((element) => element === document.activeElement)) return;
    }
    assert.fail(`Tab does not reach ${target}`);
  };
  await tabTo(page.getByRole("button", { name: "Skip to content" }));
  await page.keyboard.press("Enter");
  await tabTo(page.getByTestId("attention").locator('[data-kind="dead-letters"]'));
  await page.keyboard.press("Enter");
  const resend = page.locator("tbody").getByRole("button").first();
  await tabTo(resend);
  await page.keyboard.press("Enter");
  await page.getByRole("dialog").getByTestId("submit").waitFor();
  await page.keyboard.press("Escape");
  await page.waitForFunction((button) => button === document.activeElement, await resend.elementHandle());
  await close();
});

test("the language and the theme change at once and are remembered", async () => {
  const { page, faults, close } = await openConsole(browser, server);
  const color = () => page.evaluate(() => getComputedStyle(document.body).color);
  const light = await color();
  await page.getByTestId("theme-toggle").click();
  await page.getByTestId("language-toggle").click();
  for (const step of [() => undefined, () => page.reload().then(() => live(page))]) {
    await step();
    await page.getByRole("heading", { level: 1, name: "概览" }).waitFor();
    assert.equal(await page.locator("html").getAttribute("lang"), "zh-CN");
    assert.notEqual(await color(), light);
  }
  assert.deepEqual(faults, []);
  await close();
});

// A development build has the glue of all wasm modules in each one.
if (RELEASE_TIER) test("the Overview needs less than 120 KB of compressed script", checkScriptSize);

async function checkScriptSize(t) {
  const { page, close } = await openConsole(browser, server);
  await page.getByTestId("throughput").locator("canvas").waitFor();
  const urls = await page.evaluate(() => performance.getEntriesByType("resource").map(({ name }) => name));
  const scripts = await Promise.all(urls.filter((url) => url.endsWith(".js")).map((url) => fetch(url)));
  const bodies = await Promise.all(scripts.map((response) => response.arrayBuffer()));
  const size = bodies.reduce((sum, body) => sum + gzipSync(new Uint8Array(body)).length, 0);
  t.diagnostic(`${size} bytes in ${bodies.length} scripts`);
  assert.ok(bodies.length > 0 && size < MAX_SCRIPT_BYTES, `${size} bytes`);
  await close();
}
