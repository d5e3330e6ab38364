// Runs page functions in Chromium, Firefox and WebKit through one interface, which is a subset of Playwright's.
//
// Playwright needs its own patched builds of Firefox and WebKit, so those two engines are driven through the standard
// protocols instead. A test that uses only this interface runs unchanged in all three. Every browser is configured to
// reach only loopback addresses.

import { chromium } from "playwright-core";

/**
 * @typedef {"chromium" | "firefox" | "webkit"} Engine
 *
 * @typedef {object} Page A browser tab.
 * @property {(url: string) => Promise<unknown>} goto
 * @property {() => Promise<unknown>} reload
 * @property {() => Promise<unknown>} goBack
 * @property {() => Promise<void>} bringToFront
 * @property {<A, R>(run: (argument: A) => R, argument?: A) => Promise<Awaited<R>>} evaluate Runs a function in the page.
 *   The argument and the result must survive JSON. Several calls can be in progress at once.
 * @property {() => Context} context
 * @property {() => Promise<void>} close
 *
 * @typedef {object} Context A set of tabs that share storage and Web Locks, isolated from other contexts.
 * @property {() => Promise<Page>} newPage
 * @property {() => Promise<void>} close
 *
 * @typedef {object} Browser
 * @property {() => Promise<Context>} newContext
 * @property {() => Promise<void>} close Closes the browser and all its contexts.
 */

/** @type {readonly Engine[]} */
export const ENGINES = ["chromium", "firefox", "webkit"];

/** The engine that the package's browser tests run in. `cargo xtask soak browsers` sets `SKYLARK_ENGINE`. */
export const ENGINE = /** @type {Engine} */ (process.env.SKYLARK_ENGINE ?? "chromium");

export const CHROMIUM = process.env.CHROMIUM ?? "/usr/bin/chromium";

export const CHROMIUM_OPTIONS = {
  executablePath: CHROMIUM,
  headless: true,
  args: [
    "--disable-dev-shm-usage",
    "--disable-gpu",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*, EXCLUDE localhost",
  ],
};

/**
 * Starts a browser.
 *
 * @param {Engine} engine
 * @param {{ locale?: string }} [options] `locale` is the POSIX locale of the process. Only WebKit uses it, and derives
 *   `navigator.language` from it.
 * @returns {Promise<Browser>}
 */
export async function launchEngine(engine = ENGINE, options = {}) {
  switch (engine) {
    case "chromium":
      return /** @type {Browser} */ (await chromium.launch(CHROMIUM_OPTIONS));
    case "firefox":
      return (await import("./firefox.mjs")).launchFirefox();
    case "webkit":
      return (await import("./webkit.mjs")).launchWebKit(options.locale ?? "en_US.UTF-8");
    default:
      throw new Error(`unknown browser engine "${engine}"; set SKYLARK_ENGINE to one of ${ENGINES.join(", ")}`);
  }
}
