// The backend of the notification app: it serves the page, signs users in, and issues their tokens. Messages travel
// between the page and Skylark, and never pass through this process.
//
// The sign-in is a demo that accepts any name without a password. Replace it with your app's own.

import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { extname } from "node:path";
import { parseArgs } from "node:util";
import { loadSecrets, provision } from "./setup.mjs";
import { issueToken } from "./tokens.mjs";

/** @typedef {{ status: number, body?: string | Buffer, headers?: Record<string, string> }} Reply */

const CONFIG = "data/skylark.conf";
const MAX_SESSIONS = 10_000;
const MAX_NAME_LENGTH = 100;
const PAGE = new URL("public/", import.meta.url);
const PACKAGE = new URL(".", import.meta.resolve("skylark-mq"));
const TYPES = new Map([
  [".html", "text/html; charset=utf-8"],
  [".css", "text/css"],
  [".js", "text/javascript"],
  [".wasm", "application/wasm"],
]);

const { values: flags } = parseArgs({
  options: {
    port: { type: "string", default: "3000" },
    skylark: { type: "string", default: "ws://127.0.0.1:9876/ws" },
    "token-seconds": { type: "string", default: "60" },
  },
});
const tokenSeconds = Number(flags["token-seconds"]);
if (!Number.isInteger(tokenSeconds) || tokenSeconds < 1) throw new Error("--token-seconds must be a positive integer");
const { tokenSecret, adminPassword } = loadSecrets(CONFIG);
/** @type {Map<string, string>} The user of each session, oldest first. */
const sessions = new Map();

const server = createServer(async (request, response) => {
  const { status, body, headers } = await route(request).catch(() => /** @type {Reply} */ ({ status: 400 }));
  response.writeHead(status, { "cache-control": "no-store", ...headers }).end(body);
});
await once(server.listen(Number(flags.port), "127.0.0.1"), "listening");
const origin = `http://127.0.0.1:${/** @type {import("node:net").AddressInfo} */ (server.address()).port}`;
await provision(flags.skylark, adminPassword, () => {
  console.log(`Waiting for Skylark at ${flags.skylark}. Start it in this directory:`);
  console.log(`  skylark up --config ${CONFIG} --dir data/store --origin ${origin}`);
});
console.log(`Ready. Open ${origin}`);

/**
 * @param {import("node:http").IncomingMessage} request
 * @returns {Promise<Reply>}
 */
async function route({ method, url = "/", headers }) {
  const { pathname, searchParams } = new URL(url, origin);
  const session = /(?:^|; )notifications=([\w-]+)/.exec(headers.cookie ?? "")?.[1] ?? "";
  const user = sessions.get(session);
  // Other sites must not sign a visitor in or out, or obtain a token.
  if (method !== "GET" && headers.origin !== origin) return { status: 403, body: `Open the app at ${origin}.` };
  switch (`${method} ${pathname}`) {
    case "GET /session":
      return { status: 200, body: JSON.stringify({ user, skylark: flags.skylark }) };
    case "POST /session":
      return signIn(searchParams.get("user") ?? "");
    case "DELETE /session":
      sessions.delete(session);
      return { status: 204 };
    case "POST /token":
      return user === undefined ? { status: 401 } : { status: 200, body: issueToken(user, tokenSecret, tokenSeconds) };
    default:
      return serveFile(pathname === "/" ? "/index.html" : pathname);
  }
}

/**
 * @param {string} user
 * @returns {Reply}
 */
function signIn(user) {
  if (user === "" || user.length > MAX_NAME_LENGTH) {
    return { status: 400, body: `Enter a name of 1 to ${MAX_NAME_LENGTH} characters.` };
  }
  if (sessions.size >= MAX_SESSIONS) sessions.delete(sessions.keys().next().value ?? "");
  const session = randomUUID();
  sessions.set(session, user);
  return { status: 204, headers: { "set-cookie": `notifications=${session}; HttpOnly; SameSite=Strict` } };
}

/**
 * Serves a file of the page, or below /skylark-mq/, of the package.
 *
 * @param {string} path
 * @returns {Promise<Reply>}
 */
async function serveFile(path) {
  const [, inPackage, name] = /^\/(skylark-mq\/)?((?:wasm\/)?\w[\w.-]*)$/.exec(path) ?? [];
  const type = TYPES.get(extname(path));
  const body = name && type && (await readFile(new URL(name, inPackage ? PACKAGE : PAGE)).catch(() => undefined));
  return body && type ? { status: 200, body, headers: { "content-type": type } } : { status: 404 };
}
