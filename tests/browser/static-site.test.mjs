// The playground as a static site: a plain web server hosts its files under a sub-path, and no Skylark server runs.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { chromium } from "playwright-core";
import { goTo } from "./console-support.mjs";
import { editorOf } from "./editor-support.mjs";
import { CHROMIUM_OPTIONS } from "./engines/index.mjs";
import { serveSite } from "./site-support.mjs";
import { live, openPage, waitFor } from "./support.mjs";

const args = CHROMIUM_OPTIONS.args.map((arg) => arg.replace("--host-resolver-rules=", "$&MAP pages.test 127.0.0.1, "));
const browser = await chromium.launch({ ...CHROMIUM_OPTIONS, args });
after(() => browser.close());

for (const [hostname, hasFallback] of [
  ["127.0.0.1", false],
  ["pages.test", true],
]) {
  test(`a static site at ${hostname} opens on the welcome screen and uses the demo cluster`, async (t) => {
    const site = await serveSite({ hasFallback });
    t.after(site.close);
    const { page, faults, close } = await openPage(browser, "about:blank");
    t.after(close);
    await page.addInitScript(() => {
      const check = () => /token/i.test(document.body?.textContent ?? "") && console.error("the page mentions a token");
      new MutationObserver(check).observe(document, { childList: true, characterData: true, subtree: true });
    });
    await page.goto(site.url.replace("127.0.0.1", hostname));
    await page.locator('main[data-view="welcome"] h1').waitFor();
    await goTo(page, { place: "overview" });
    await live(page);
    await page.reload();
    await page.getByTestId("stat-brokers").waitFor();
    assert.equal(new URL(page.url()).hash, "#place=overview&mode=single");
    assert.equal(await page.getByTestId("open-server").count(), 0);
    await page.getByTestId("entry-learn").click();
    await page.getByTestId("place-lab").click();
    await page.locator("[data-node]").first().waitFor();
    assert.deepEqual({ unknown: site.unknown, faults }, { unknown: [], faults: [] });
  });
}

test("the editor runs on a host that redirects .html URLs, with and without a cached redirect", async (t) => {
  const site = await serveSite({ hasCleanUrls: true });
  t.after(site.close);
  const { page, close } = await openPage(browser, `${site.url}index.html#place=editor`, { serviceWorkers: "allow" });
  t.after(close);
  const editor = editorOf(page);
  const run = async (text) => {
    await editor.run(`console.log("${text}");`);
    await editor.output(new RegExp(text));
  };
  await run("first visit");

  const files = await (await fetch(`${site.url}files.json`)).json();
  const frame = files.find((name) => name.includes("sandbox-frame"));
  const isCached = (name) => page.evaluate(async (name) => (await caches.match(name)) !== undefined, name);
  for (const name of files) await waitFor(`${name} to be cached`, () => isCached(name));
  await run("cached by this version");

  // The cache of a returning visitor holds the response as the host sent it.
  const isRedirected = await page.evaluate(async (frame) => {
    const cache = await caches.open("skylark-page");
    await cache.put(frame, await fetch(frame, { cache: "no-store" }));
    return (await cache.match(frame)).redirected;
  }, frame);
  assert.ok(isRedirected);
  site.close();
  await page.reload();
  await run("cached by an earlier version");
});

test("a token that another server left on the origin does not hide the welcome screen", async (t) => {
  const site = await serveSite({ hasFallback: true });
  t.after(site.close);
  const { page, close } = await openPage(browser, `${site.url}#token=of-an-earlier-server`);
  t.after(close);
  await page.locator('main[data-view="welcome"] h1').waitFor();
});
