// A page without the operator's token is a user: it signs its requests, and its secret is kept nowhere (SEC-5, SEC-13).

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { launchEngine } from "./engines/index.mjs";
import { folder, servePackage, startServer } from "./support.mjs";

const SECRET = "a secret";
const SETTINGS = `authenticationEnabled=true\ninitAuthenticationUser={"username":"admin","password":"${SECRET}"}\n`;

let home;
let files;
let server;
let browser;
before(async () => {
  home = folder();
  const settings = join(home.path, "broker.conf");
  writeFileSync(settings, SETTINGS);
  files = await servePackage();
  server = await startServer("--origin", new URL(files.address).origin, "-c", settings);
  browser = await launchEngine();
});
after(async () => {
  await browser?.close();
  files?.close();
  await server?.stop();
  home?.remove();
});

/** Sends a message from a page and reads it there, or says why that does not go. */
function sendAndRead(page, accessKey, secretKey) {
  return page.evaluate(async ([url, user]) => {
    const { connect } = await import("/index.js");
    try {
      const client = await connect(url, user);
      // Longer than one piece on the way to the socket.
      const { status } = await client.producer().send({ topic: "signed", body: `${"x".repeat(2_000_000)}é` });
      for await (const message of client.consumer("signed", { group: "readers", from: "first" })) {
        await client.close();
        return `${status} ${message.text().length}`;
      }
    } catch (error) {
      return error.message;
    }
  }, [`ws://${server.namesrv}/ws`, { accessKey, secretKey }]);
}

test("a page signs in as a user, and nobody else gets in", async () => {
  const context = await browser.newContext();
  const page = await context.newPage();
  await page.goto(files.address);
  assert.match(await sendAndRead(page, "admin", "another"), /check signature failed/);
  assert.match(await sendAndRead(page), /username cannot be null/);
  assert.match(await sendAndRead(page, "admin"), /pass both accessKey and secretKey/);
  assert.equal(await sendAndRead(page, "admin", SECRET), "SEND_OK 2000001");
  const saved = await page.evaluate(() => JSON.stringify([location.href, document.cookie, localStorage, sessionStorage]));
  assert.ok(!saved.includes(SECRET), saved);
  await context.close();
});
