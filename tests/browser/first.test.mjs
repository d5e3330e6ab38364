// The first view: little script, and soon there.

import assert from "node:assert/strict";
import { test } from "node:test";
import { gzipSync } from "node:zlib";
import { live, openPage, stage } from "./support.mjs";

const MOST_BYTES = 95_000;

const set = stage();

test("the first view needs less than 95 KB of compressed script", async (context) => {
  const { page, close } = await openPage(set.browser, set.server.playground);
  await live(page);
  const scripts = await page.evaluate(() => performance.getEntriesByType("resource").map(({ name }) => name).filter((name) => name.endsWith(".js")));
  const texts = await Promise.all(scripts.map(async (url) => (await fetch(url)).arrayBuffer()));
  const size = texts.reduce((sum, text) => sum + gzipSync(new Uint8Array(text)).length, 0);
  assert.ok(scripts.length > 0 && size < MOST_BYTES, `${scripts.length} scripts with ${size} bytes`);
  // Again, with the files at hand. A busy machine says little about time, so that is only told.
  await page.reload();
  await live(page);
  const paint = await page.evaluate(() => performance.getEntriesByName("first-contentful-paint")[0]?.startTime);
  context.diagnostic(`${size} bytes of script; with them at hand, something is drawn after ${Math.round(paint)} ms`);
  await close();
});
