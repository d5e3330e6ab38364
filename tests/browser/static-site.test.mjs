// The playground as a static site: a plain web server hosts its files under a sub-path, and no Skylark server runs.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { chromium } from "playwright-core";
import { goTo } from "./console-support.mjs";
import { CHROMIUM_OPTIONS } from "./engines/index.mjs";
import { serveSite } from "./site-support.mjs";
import { live, openPage } from "./support.mjs";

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
    await page.getByTestId("cluster-selector").click();
    await page.getByTestId("cluster-tab").waitFor();
    assert.equal(await page.getByTestId("cluster-server").count(), 0);
    await page.keyboard.press("Escape");
    await page.getByTestId("place-lab").click();
    await page.locator("[data-node]").first().waitFor();
    assert.deepEqual({ unknown: site.unknown, faults }, { unknown: [], faults: [] });
  });
}

test("a token that another server left on the origin does not hide the welcome screen", async (t) => {
  const site = await serveSite({ hasFallback: true });
  t.after(site.close);
  const { page, close } = await openPage(browser, `${site.url}#token=of-an-earlier-server`);
  t.after(close);
  await page.locator('main[data-view="welcome"] h1').waitFor();
});
