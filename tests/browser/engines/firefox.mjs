// Drives Firefox over WebDriver BiDi.

import { existsSync } from "node:fs";
import puppeteer from "puppeteer-core";
import { startRefusingProxy } from "./proxy.mjs";

/** @import { Browser, Context, Page } from "./index.mjs" */

const FIREFOX = process.env.FIREFOX ?? "/usr/bin/firefox-esr";
/** Long enough for a loaded host. */
const TIMEOUT_MS = 120_000;

/** @returns {Promise<Browser>} */
export async function launchFirefox(prefs = {}) {
  if (!existsSync(FIREFOX)) {
    throw new Error(`${FIREFOX} not found; set FIREFOX to its path (on Debian: apt-get install firefox-esr)`);
  }
  const proxy = await startRefusingProxy();
  const browser = await puppeteer.launch({
    browser: "firefox",
    executablePath: FIREFOX,
    timeout: TIMEOUT_MS,
    extraPrefsFirefox: {
      ...prefs,
      // Firefox never uses a proxy for loopback addresses.
      "network.proxy.type": 1,
      "network.proxy.http": "127.0.0.1",
      "network.proxy.http_port": proxy.port,
      "network.proxy.ssl": "127.0.0.1",
      "network.proxy.ssl_port": proxy.port,
      "network.proxy.allow_bypass": false,
      "network.proxy.failover_direct": false,
      "network.dns.disabled": true,
      "network.trr.mode": 5,
      "network.captive-portal-service.enabled": false,
      "network.connectivity-service.enabled": false,
    },
  });
  return {
    newContext: async () => adaptContext(await browser.createBrowserContext()),
    close: () => browser.close().finally(proxy.close),
  };
}

/**
 * @param {import("puppeteer-core").BrowserContext} inner
 * @returns {Context}
 */
function adaptContext(inner) {
  /** @type {Context} */
  const context = {
    async newPage() {
      const page = await inner.newPage();
      page.setDefaultTimeout(TIMEOUT_MS);
      return {
        goto: (url) => page.goto(url),
        reload: () => page.reload(),
        goBack: () => page.goBack(),
        bringToFront: () => page.bringToFront(),
        evaluate: /** @type {Page["evaluate"]} */ (page.evaluate.bind(page)),
        context: () => context,
        close: () => page.close(),
      };
    },
    close: () => inner.close(),
  };
  return context;
}
