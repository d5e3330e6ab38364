// The backend of the point-of-sale app: it serves the page and issues the registers' tokens. Orders and prices travel
// between the page and Skylark, and never pass through this process.
//
// The token endpoint is a demo that trusts any register. Replace it with your own device enrollment.

import { createHash, createHmac } from "node:crypto";
import { once } from "node:events";
import { readdirSync, readFileSync } from "node:fs";
import { createServer } from "node:http";
import { extname } from "node:path";
import { parseArgs } from "node:util";
import { AUDIENCE, CONFIG, ISSUER, loadSecrets, provision } from "./setup.mjs";

/** @typedef {{ status: number, body?: string | Buffer, type?: string }} Reply */

const TOKEN_SECONDS = 300;
const PACKAGE = new URL(".", import.meta.resolve("skylark-mq"));
/** The package's directories whose scripts the page imports. */
const DIRECTORIES = ["bridge", "outbox", "tab"];
/** The package's wasm modules that the page needs, with their scripts. */
const MODULES = /^(client|broker|bridge)\.(js|wasm)$/;
const TYPES = new Map([
  [".html", "text/html; charset=utf-8"],
  [".css", "text/css"],
  [".js", "text/javascript"],
  [".mjs", "text/javascript"],
  [".json", "application/json"],
  [".wasm", "application/wasm"],
]);

const { values: flags } = parseArgs({
  options: { port: { type: "string", default: "3000" }, namesrv: { type: "string", default: "127.0.0.1:9876" } },
});
const { tokenSecret, adminPassword } = loadSecrets();
const files = loadFiles();

const server = createServer((request, response) => {
  const { status, body, type = "text/plain" } = route(request);
  response.writeHead(status, { "cache-control": "no-store", "content-type": type }).end(body);
});
await once(server.listen(Number(flags.port), "127.0.0.1"), "listening");
const origin = `http://127.0.0.1:${/** @type {import("node:net").AddressInfo} */ (server.address()).port}`;
await provision(flags.namesrv, adminPassword, () => {
  console.log(`Waiting for Skylark at ${flags.namesrv}. Start it in this directory:`);
  console.log(`  skylark up --config ${CONFIG} --dir data/store --origin ${origin}`);
});
console.log(`Ready. Open ${origin}`);

/**
 * @param {import("node:http").IncomingMessage} request
 * @returns {Reply}
 */
function route({ method, url = "/", headers }) {
  if (!URL.canParse(url, origin)) return { status: 400 };
  const { pathname, searchParams } = new URL(url, origin);
  if (method === "POST" && pathname === "/token") {
    const register = searchParams.get("register") ?? "";
    // Other sites must not obtain a token.
    if (headers.origin !== origin) return { status: 403, body: `open the app at ${origin}` };
    if (!/^register-\w{8}$/.test(register)) return { status: 400, body: "invalid register ID" };
    return { status: 200, body: issueToken(register) };
  }
  const body = files.get(pathname);
  return body === undefined ? { status: 404 } : { status: 200, body, type: TYPES.get(extname(pathname) || ".html") };
}

/**
 * Returns an HS256 token. Its subject is the register and not the cashier, because the central cluster tracks a
 * bridge's progress per subject.
 *
 * @param {string} register
 */
function issueToken(register) {
  const header = { alg: "HS256", typ: "JWT" };
  const claims = { sub: register, iss: ISSUER, aud: AUDIENCE, exp: Math.ceil(Date.now() / 1000) + TOKEN_SECONDS };
  const signed = [header, claims].map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
  return `${signed}.${createHmac("sha256", tokenSecret).update(signed).digest("base64url")}`;
}

/** Returns the contents of the app's files by URL path. */
function loadFiles() {
  /** @type {Map<string, string | Buffer>} */
  const files = new Map([["/config.json", JSON.stringify({ center: `ws://${flags.namesrv}/ws?gateway` })]]);
  /** @type {(path: string, directory: URL, pattern: RegExp) => void} */
  const add = (path, directory, pattern) => {
    for (const name of readdirSync(directory).filter((name) => pattern.test(name))) {
      files.set(name === "index.html" ? path : path + name, readFileSync(new URL(name, directory)));
    }
  };
  add("/", new URL("public/", import.meta.url), /\.(html|css|m?js)$/);
  add("/skylark-mq/", PACKAGE, /\.js$/);
  for (const name of DIRECTORIES) add(`/skylark-mq/${name}/`, new URL(`${name}/`, PACKAGE), /\.js$/);
  add("/skylark-mq/wasm/", new URL("wasm/", PACKAGE), MODULES);

  // The service worker gets the list of files and their hash, so a change of any file makes browsers update their copy.
  const hash = createHash("sha256");
  for (const body of files.values()) hash.update(body);
  const release = JSON.stringify({ version: hash.digest("hex"), paths: [...files.keys()] });
  files.set("/offline.js", String(files.get("/offline.js")).replace('"RELEASE"', JSON.stringify(release)));
  return files;
}
