// Runs the settings, commands and code of the numbered steps in docs/start/web-apps.md. The tests run in order.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { bundle, importBundle } from "./react/bundle.mjs";
import { binary, folder, launch, reserveAddress, root, servePackage, startServerIn } from "./support.mjs";
import { sendUnreadable } from "./unreadable.mjs";

const home = folder();
const [namesrv, broker] = await Promise.all([reserveAddress(), reserveAddress()]);
const guide = readFileSync(join(root, "docs/start/web-apps.md"), "utf8").replaceAll("127.0.0.1:9876", namesrv);
const blocks = Array.from(guide.matchAll(/^```\w+\n(.*?)^```/gms), ([, code]) => code);
assert.equal(blocks.length, 9, "the test must run each block of the guide");
const [settings, , commands, tokenCode, fetchCode, connectCode, inboxCode, roomCode, removalCode] = blocks;
Object.assign(process.env, { TOKEN_SECRET: randomBytes(32).toString("hex"), BACKEND_PASSWORD: "BACKEND_PASSWORD" });

const INBOX_PAGE = `${fetchCode}
  const showNotice = (textContent) => document.body.append(Object.assign(document.createElement("p"), { textContent }));
  const show = (_, text) => showNotice(text);
  ${connectCode} ${inboxCode}
  showNotice("closed");`;
const ROOM_PAGE = `${fetchCode} ${roomCode}
  import { createRoot } from "react-dom/client";
  createRoot(document.body.appendChild(document.createElement("div"))).render(<Room userId="ann" roomId="general" />);`;
const scripts = {
  "/inbox.js": await bundle(save("inbox.js", INBOX_PAGE)),
  "/room.js": await bundle(save("room.jsx", ROOM_PAGE)),
};
const { issueToken } = await importBundle(save("token.js", tokenCode));
/** @type {string[] | null} The user's rooms, or null after signing out. */
let rooms = ["general"];
const files = await servePackage(({ url }, response) => {
  if (url === "/token") return rooms ? response.end(issueToken("ann", rooms)) : response.writeHead(401).end();
  return url in scripts && response.setHeader("content-type", "text/javascript").end(scripts[url]);
});

const config = save("skylark.conf", settings.replace("TOKEN_SECRET", process.env.TOKEN_SECRET));
const browser = await launch();
/** @type {string[]} */
const errors = [];
const [inbox, room] = await Promise.all([browser.newPage(), browser.newPage()]);
for (const page of [inbox, room]) page.on("pageerror", (error) => errors.push(error.message));
const start = () => startServerIn(home, namesrv, broker, "--config", config, "--origin", new URL(files.address).origin);
let server = await start();
const env = { ...process.env, NAMESRV_ADDR: namesrv, SKYLARK_BIN: binary() };
execFileSync("sh", ["-ec", `skylark() { "$SKYLARK_BIN" "$@"; }\n${commands}`], { env, stdio: "pipe" });
const backend = await importBundle(save("removal.js", removalCode));
after(async () => {
  await Promise.all([browser.close(), backend.client.close()]);
  files.close();
  await server.stop();
});

test("the pages connect to a server that was down when they loaded", async () => {
  await server.kill();
  const failures = [inbox, room].map((page) => page.waitForEvent("console", (line) => /retrying/.test(line.text())));
  await Promise.all([load(inbox, "/inbox.js"), load(room, "/room.js")]);
  await Promise.all([...failures, shows(room, "connecting")]);
  server = await start();
  await Promise.all([say("first"), notify("first")]);
  assert.deepEqual(errors, []);
});

test("the pages continue after an unreadable message, and the inbox resumes after it", async () => {
  await sendUnreadable(broker, "ADMIN_PASSWORD", "inbox", "ann");
  await sendUnreadable(broker, "ADMIN_PASSWORD", "rooms", "general");
  await Promise.all([say("second"), notify("second"), shows(inbox, "could not be read"), shows(room, "(unreadable)")]);
  await load(inbox, "/inbox.js");
  await notify("third");
  assert.deepEqual(await inbox.locator("p").allInnerTexts(), ["third"]);
});

test("a removed member loses the room and keeps the inbox", async () => {
  rooms = [];
  await backend.onRemoved("ann", "general");
  await shows(inbox, "Removed from general");
  await room.getByTitle(/permission/i).waitFor();
});

test("the pages close their clients when the session has ended", async () => {
  rooms = null;
  // The disconnect makes the pages ask for a token.
  await backend.onRemoved("ann", "everything");
  await Promise.all([shows(inbox, "closed"), shows(room, "closed")]);
  assert.equal(await inbox.getByText("everything").count(), 0);
  assert.equal(await room.locator("body").innerText(), "closed");
  assert.deepEqual(errors, []);
});

/** @type {(name: string, text: string) => string} Returns the file's path. */
function save(name, text) {
  writeFileSync(join(home.path, name), text);
  return join(home.path, name);
}

/** @type {(page: import("playwright-core").Page, script: string) => Promise<void>} */
async function load(page, script) {
  await page.goto(files.address);
  await page.evaluate((script) => void import(script), script);
}

/** @type {(page: import("playwright-core").Page, text: string) => Promise<void>} */
function shows(page, text) {
  return page.getByText(text).first().waitFor();
}

/** @param {string} text */
async function say(text) {
  await room.getByLabel("Message").fill(text);
  await room.keyboard.press("Enter");
  await shows(room, `ann: ${text}`);
}

/** @param {string} body */
async function notify(body) {
  await backend.client.producer({ timeout: 20_000 }).send({ topic: "inbox", lite: "ann", body });
  await shows(inbox, body);
}
