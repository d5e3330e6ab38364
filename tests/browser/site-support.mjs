// The playground as a static site: a plain web server hosts its files under a sub-path.

import { once } from "node:events";
import { existsSync, readFileSync } from "node:fs";
import { createServer } from "node:http";
import { extname, join } from "node:path";
import { root } from "./support.mjs";

const SITE = process.env.SKYLARK_WWW ?? join(root, "target/www");
const PREFIX = "/tools/skylark/";
const TYPES = { ".css": "text/css", ".html": "text/html", ".js": "text/javascript", ".wasm": "application/wasm" };

/**
 * With `hasFallback`, an unknown path gets index.html. With `hasCleanUrls`, NAME.html redirects to NAME, as it does with
 * `npx serve` and Cloudflare Pages. `send` writes a file's bytes to the response.
 */
export async function serveSite({
  hasFallback = false,
  hasCleanUrls = false,
  send = (response, bytes) => response.end(bytes),
} = {}) {
  const unknown = [];
  const host = createServer((request, response) => {
    const { pathname } = new URL(request.url, "http://host");
    if (hasCleanUrls && pathname.endsWith(".html")) {
      return void response.writeHead(301, { location: pathname.replace(/(index)?\.html$/, "") }).end();
    }
    const path = join(SITE, pathname.slice(PREFIX.length) || "index.html");
    const requested = hasCleanUrls && extname(path) === "" ? `${path}.html` : path;
    const isFound = pathname.startsWith(PREFIX) && existsSync(requested);
    if (!isFound) unknown.push(pathname);
    if (!isFound && !hasFallback) return void response.writeHead(404).end();
    const file = isFound ? requested : join(SITE, "index.html");
    send(response.setHeader("content-type", TYPES[extname(file)] ?? "text/plain"), readFileSync(file), file);
  });
  await once(host.listen(0, "127.0.0.1"), "listening");
  const url = `http://127.0.0.1:${host.address().port}${PREFIX}`;
  return { url, unknown, close: () => host.close().closeAllConnections() };
}
