// Runs the files, commands and code of the numbered steps in docs/start/web-apps.md on both servers, with the packed
// tarball. Each server's tests run in order.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { installPackage } from "./install.mjs";
import { bundle } from "./react/bundle.mjs";
import { connectHere, folder, launch, reserveAddress, root, serve, servePackage, startServerIn } from "./support.mjs";
import { sendUnreadable } from "./unreadable.mjs";

const [project, node] = [installPackage(), process.execPath];
const installed = join(project.path, "node_modules/skylark-mq");
const browser = await launch();
after(() => browser.close().then(project.remove));
Object.assign(process.env, { TOKEN_SECRET: randomBytes(32).toString("hex"), BACKEND_PASSWORD: "BACKEND_PASSWORD" });

test("the guide runs on the native server", (t) =>
  runGuide(t, ({ home, namesrv, broker, config, origin }) =>
    startServerIn(home, namesrv, broker, "--config", config, "--origin", origin),
  ));

test("the guide runs on the development server", (t) =>
  runGuide(t, ({ home, namesrv, broker, config }) => {
    const flags = ["--port", namesrv.split(":")[1], "--broker-port", broker.split(":")[1], "--dir", home.path];
    return serve(
      home,
      [join(project.path, "node_modules/.bin/skylark-mq"), "up", "--config", config, ...flags],
      {},
      node,
    );
  }));

/**
 * @param {import("node:test").TestContext} t
 * @param {(options: object) => ReturnType<typeof serve>} startServer
 */
async function runGuide(t, startServer) {
  const [home, cwd] = [folder(), mkdtempSync(join(project.path, "app-"))];
  const [namesrv, broker] = await Promise.all([reserveAddress(), reserveAddress()]);
  const guide = readFileSync(join(root, "docs/start/web-apps.md"), "utf8").replaceAll("127.0.0.1:9876", namesrv);
  const blocks = Array.from(guide.matchAll(/^```\w+\n(.*?)^```/gms), ([, code]) => code);
  assert.equal(blocks.length, 10, "the test must run each block of the guide");
  const [settings, , definitions, commands, tokenCode, fetchCode, connectCode, inboxCode, roomCode, removalCode] =
    blocks;

  const inboxPage = `${fetchCode}
  const showNotice = (textContent) => document.body.append(Object.assign(document.createElement("p"), { textContent }));
  const show = (_, text) => showNotice(text);
  ${connectCode} ${inboxCode}
  showNotice("closed");`;
  const roomPage = `${fetchCode} ${roomCode}
  import { createRoot } from "react-dom/client";
  createRoot(document.body.appendChild(document.createElement("div"))).render(<Room userId="ann" roomId="general" />);`;
  const scripts = {
    "/inbox.js": await bundle(save("inbox.js", inboxPage), installed),
    "/room.js": await bundle(save("room.jsx", roomPage), installed),
  };
  const { issueToken } = await import(save("token.js", tokenCode));
  /** @type {string[] | null} The user's rooms, or null after signing out. */
  let rooms = ["general"];
  const files = await servePackage(({ url }, response) => {
    if (url === "/token") return rooms ? response.end(issueToken("ann", rooms)) : response.writeHead(401).end();
    return url in scripts && response.setHeader("content-type", "text/javascript").end(scripts[url]);
  }, installed);

  const config = save("skylark.conf", settings.replace("TOKEN_SECRET", process.env.TOKEN_SECRET));
  /** @type {string[]} */
  const errors = [];
  const [inbox, room] = await Promise.all([browser.newPage(), browser.newPage()]);
  for (const page of [inbox, room]) page.on("pageerror", (error) => errors.push(error.message));
  const start = () => startServer({ home, namesrv, broker, config, origin: new URL(files.address).origin });
  let server = await start();
  save("skylark.json", definitions);
  const env = { ...process.env, NAMESRV_ADDR: namesrv, npm_config_offline: "true" };
  const apply = () => execFileSync("sh", ["-ec", commands], { cwd, env, encoding: "utf8" });
  assert.match(apply(), /^created topic inbox/);
  const backend = await import(save("removal.js", removalCode));
  t.after(async () => {
    await Promise.all([inbox.close(), room.close(), backend.client.close()]);
    files.close();
    await server.stop();
  });

  await t.test("the pages connect to a server that was down when they loaded", async () => {
    await server.kill();
    const failures = [inbox, room].map((page) => page.waitForEvent("console", (line) => /retrying/.test(line.text())));
    await Promise.all([load(inbox, "/inbox.js"), load(room, "/room.js")]);
    await Promise.all([...failures, shows(room, "connecting")]);
    server = await start();
    await Promise.all([say("first"), notify("first")]);
    assert.deepEqual(errors, []);
  });

  await t.test("the pages continue after an unreadable message, and the inbox resumes after it", async () => {
    await sendUnreadable(broker, "ADMIN_PASSWORD", "inbox", "ann");
    await sendUnreadable(broker, "ADMIN_PASSWORD", "rooms", "general");
    await Promise.all([
      say("second"),
      notify("second"),
      shows(inbox, "could not be read"),
      shows(room, "(unreadable)"),
    ]);
    await load(inbox, "/inbox.js");
    await notify("third");
    assert.deepEqual(await inbox.locator("p").allInnerTexts(), ["third"]);
  });

  await t.test("a removed member loses the room and keeps the inbox", async () => {
    rooms = [];
    await backend.onRemoved("ann", "general");
    await shows(inbox, "Removed from general");
    await room.getByTitle(/permission/i).waitFor();
  });

  await t.test("a revocation survives a repeated setup", async () => {
    const token = issueToken("bob", ["general"]);
    await backend.onRemoved("bob", "general");
    assert.equal(apply(), "no changes\n");
    await assert.rejects(connectHere({ playground: `ws://${namesrv}/ws` }, { token }), /its subject was disconnected/);
  });

  await t.test("the pages close their clients when the session has ended", async () => {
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
    writeFileSync(join(cwd, name), text);
    return join(cwd, name);
  }

  /** @type {(page: import("playwright-core").Page, script: string) => Promise<void>} */
  async function load(page, script) {
    await page.goto(files.address);
    await page.evaluate((script) => void import(script), script);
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
}

/** @type {(page: import("playwright-core").Page, text: string) => Promise<void>} */
function shows(page, text) {
  return page.getByText(text).first().waitFor();
}
