// The playground's first page works in every engine. The playground's other tests need Playwright, and so Chromium.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { ENGINE, launchEngine } from "./engines/index.mjs";
import { connectHere, startServer, waitFor } from "./support.mjs";

/** @import { Browser, Page } from "./engines/index.mjs" */

const server = await startServer();
after(() => server.stop());

test("the first page sends a message and shows it, on the server and in a tab cluster", async (t) => {
  const browser = await launchEngine();
  t.after(() => browser.close());
  const page = await openPlayground(browser);
  for (const cluster of ["server", "tab"]) {
    const mode = cluster === "tab" ? "&mode=single" : "";
    await page.evaluate((mode) => location.assign(`#place=topics&action=send${mode}`), mode);
    await waitForText(page, "#root", cluster === "tab" ? /Demo cluster/ : /This server/);
    await waitForText(page, '[data-testid="status"][data-state="live"]', /./);
    await waitForText(page, '[role="dialog"] [data-testid="submit"]', /./);
    await fill(page, '[data-testid="send-topic"]', cluster);
    await fill(page, '[data-testid="send-body"]', `sent to the ${cluster}`);
    await click(page, '[role="dialog"] [data-testid="submit"]');
    await waitForText(page, '[data-testid="send-id"]', /./);
    await click(page, '[data-testid="send-close"]');
    await waitForText(page, '[data-testid="message-list"]', new RegExp(`sent to the ${cluster}`));
  }
  const client = await connectHere(server);
  t.after(() => client.close());
  const { value: message } = await client.consumer("server", { group: "readers", from: "first" }).next();
  assert.equal(message.text(), "sent to the server");
});

// `cargo xtask test` runs this file on hosts whose only browser is Firefox.
if (ENGINE !== "firefox") test("the first page starts in WebKit when the locale is not a language tag", checkLocale);

async function checkLocale(t) {
  const browser = await launchEngine("webkit", { locale: "C.UTF-8" });
  t.after(() => browser.close());
  const page = await openPlayground(browser);
  assert.deepEqual(await page.evaluate(() => navigator.languages), ["C"]);
}

/**
 * @param {Browser} browser
 * @returns {Promise<Page>}
 */
async function openPlayground(browser) {
  const page = await (await browser.newContext()).newPage();
  await page.goto(server.playground);
  await waitForText(page, '[data-testid="status"][data-state="live"]', /./);
  return page;
}

/** @type {(page: Page, selector: string, pattern: RegExp) => Promise<unknown>} */
function waitForText(page, selector, pattern) {
  const read = () => page.evaluate((selector) => document.querySelector(selector)?.textContent ?? "", selector);
  return waitFor(`${selector} to match ${pattern}`, async () => pattern.test(await read()));
}

/** @type {(page: Page, selector: string) => Promise<void>} */
async function click(page, selector) {
  await waitForText(page, `${selector}:not(:disabled)`, /./);
  await page.evaluate((selector) => document.querySelector(selector).click(), selector);
}

/** @type {(page: Page, selector: string, value: string) => Promise<void>} */
function fill(page, selector, value) {
  return page.evaluate(
    ({ selector, value }) => {
      const field = document.querySelector(selector);
      field.value = value;
      field.dispatchEvent(new Event("input", { bubbles: true }));
    },
    { selector, value },
  );
}
