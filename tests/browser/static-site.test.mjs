// The playground as a static site: a plain web server hosts its files under a sub-path, and no Skylark server runs.

import assert from "node:assert/strict";
import { once } from "node:events";
import { existsSync, readFileSync } from "node:fs";
import { createServer } from "node:http";
import { extname, join } from "node:path";
import { test } from "node:test";
import { launch, live, openPage, root } from "./support.mjs";

const SITE = process.env.SKYLARK_WWW ?? join(root, "target/www");
const PREFIX = "/tools/skylark/";
/** @type {Record<string, string>} */
const TYPES = { ".css": "text/css", ".html": "text/html", ".js": "text/javascript", ".wasm": "application/wasm" };

test("the playground runs an in-tab cluster and the Lab from a sub-path of a static host", async (t) => {
  /** @type {string[]} */
  const notFound = [];
  const host = createServer((request, response) => {
    const { pathname } = new URL(request.url ?? "/", "http://host");
    const file = join(SITE, pathname.slice(PREFIX.length) || "index.html");
    if (pathname.startsWith(PREFIX) && existsSync(file)) {
      response.setHeader("content-type", TYPES[extname(file)] ?? "text/plain").end(readFileSync(file));
    } else {
      notFound.push(pathname);
      response.writeHead(404).end();
    }
  });
  await once(host.listen(0, "127.0.0.1"), "listening");
  t.after(() => host.close());
  const browser = await launch();
  t.after(() => browser.close());

  const { page, faults } = await openPage(browser, `http://127.0.0.1:${host.address().port}${PREFIX}`);
  await page.getByTestId("cluster-tab").click();
  await live(page);
  assert.match(await page.getByTestId("status").innerText(), /Running in this tab/);
  await page.getByTestId("place-lab").click();
  await page.getByTestId("lab-map").waitFor();
  assert.deepEqual({ notFound, faults }, { notFound: [], faults: [] });
});
