// The chat's backend: it serves the page, signs users in, manages rooms and issues tokens. Users' messages travel
// between the page and Skylark, and never pass through this process.
//
// The sign-in is a demo that accepts any name without a password. Replace it with your app's own.

import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { extname } from "node:path";
import { parseArgs } from "node:util";
import { connect, liteName } from "skylark-mq";
import { openCommands } from "skylark-mq/admin";
import { RequestError, Rooms } from "./rooms.mjs";
import { loadSecrets, provision, ROLE } from "./setup.mjs";
import { issueToken } from "./tokens.mjs";

/** @typedef {{ status: number, body?: string | Buffer, headers?: Record<string, string> }} Reply */

const CONFIG = "data/skylark.conf";
const MAX_SESSIONS = 10_000;
const MAX_NAME_LENGTH = 60;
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
    "token-seconds": { type: "string", default: "300" },
  },
});
const tokenSeconds = Number(flags["token-seconds"]);
if (!Number.isInteger(tokenSeconds) || tokenSeconds < 1) throw new Error("--token-seconds must be a positive integer");
const { tokenSecret, adminPassword } = loadSecrets(CONFIG);
/** @type {Map<string, string>} The user of each session, oldest first. */
const sessions = new Map();

const admin = { accessKey: "admin", secretKey: adminPassword };
const { operator } = await openCommands(flags.skylark, admin);
/** @type {import("skylark-mq").Producer | undefined} */
let producer;
const rooms = new Rooms({
  revokeTokens: (user) => operator.disconnectSubject(ROLE, user),
  notify: async (user, body) => producer?.send({ topic: "inbox", lite: await liteName(user), body }),
});

const server = createServer(async (request, response) => {
  const { status, body, headers } = await route(request).catch(errorReply);
  response
    .writeHead(status, { "content-type": "text/plain; charset=utf-8", "cache-control": "no-store", ...headers })
    .end(body);
});
await once(server.listen(Number(flags.port), "127.0.0.1"), "listening");
const origin = `http://127.0.0.1:${/** @type {import("node:net").AddressInfo} */ (server.address()).port}`;
await provision(flags.skylark, adminPassword, () => {
  console.log(`Waiting for Skylark at ${flags.skylark}. Start it in this directory:`);
  console.log(`  skylark up --config ${CONFIG} --dir data/store --origin ${origin}`);
  console.log(`Or start the development server:\n  npx skylark-mq up --config ${CONFIG} --dir data/dev`);
});
producer = (await connect(flags.skylark, admin)).producer({ timeout: 60_000 });
console.log(`Ready. Open ${origin}`);

/**
 * @param {import("node:http").IncomingMessage} request
 * @returns {Promise<Reply>}
 */
async function route({ method, url = "/", headers }) {
  const { pathname, searchParams } = new URL(url, origin);
  const session = /(?:^|; )chat=([\w-]+)/.exec(headers.cookie ?? "")?.[1] ?? "";
  const user = sessions.get(session);
  // Other sites must not sign a visitor in or out, or obtain a token.
  if (method !== "GET" && headers.origin !== origin) return { status: 403, body: `Open the app at ${origin}.` };
  switch (`${method} ${pathname}`) {
    case "GET /session":
      return { status: 200, body: JSON.stringify({ user, skylark: flags.skylark }) };
    case "POST /session":
      return signIn(parseName(searchParams.get("user")));
    case "DELETE /session":
      sessions.delete(session);
      return { status: 204 };
  }
  if (method === "GET" && pathname !== "/rooms") return serveFile(pathname === "/" ? "/index.html" : pathname);
  if (user === undefined) return { status: 401, body: "Your session has ended. Sign in again." };
  const room = searchParams.get("room") ?? "";
  switch (`${method} ${pathname}`) {
    case "POST /token": {
      const grants = rooms.of(user).map(({ id }) => `rooms/${id}`);
      return { status: 200, body: issueToken(user, tokenSecret, tokenSeconds, grants) };
    }
    case "GET /rooms":
      return { status: 200, body: JSON.stringify(rooms.of(user)) };
    case "POST /rooms":
      return { status: 201, body: rooms.create(user, parseName(searchParams.get("name"))) };
    case "POST /members":
      rooms.add(user, room, parseName(searchParams.get("user")));
      return { status: 204 };
    case "DELETE /members":
      await rooms.remove(user, room, parseName(searchParams.get("user")));
      return { status: 204 };
    default:
      return { status: 404 };
  }
}

/**
 * @param {unknown} error
 * @returns {Reply}
 */
function errorReply(error) {
  if (error instanceof RequestError) return { status: error.status, body: error.message };
  console.error(error);
  return { status: 500, body: "The request failed. See the backend's log." };
}

/** @param {string | null} value */
function parseName(value) {
  const name = value?.trim();
  if (name && name.length <= MAX_NAME_LENGTH && !/\p{Cc}/u.test(name)) return name;
  throw new RequestError(400, `Enter a name of 1 to ${MAX_NAME_LENGTH} printable characters.`);
}

/**
 * @param {string} user
 * @returns {Reply}
 */
function signIn(user) {
  if (sessions.size >= MAX_SESSIONS) sessions.delete(sessions.keys().next().value ?? "");
  const session = randomUUID();
  sessions.set(session, user);
  return { status: 204, headers: { "set-cookie": `chat=${session}; HttpOnly; SameSite=Strict` } };
}

/**
 * Serves a file of the page, or below /skylark-mq/, of the package.
 *
 * @param {string} path
 * @returns {Promise<Reply>}
 */
async function serveFile(path) {
  const [, inPackage, name] = /^\/(skylark-mq\/)?((?:\w+\/)?\w[\w.-]*)$/.exec(path) ?? [];
  const type = TYPES.get(extname(path));
  const body = name && type && (await readFile(new URL(name, inPackage ? PACKAGE : PAGE)).catch(() => undefined));
  return body && type ? { status: 200, body, headers: { "content-type": type } } : { status: 404 };
}
