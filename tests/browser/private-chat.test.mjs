// examples/private-chat, started as its README says. The tests run in order and share the users' devices.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { join } from "node:path";
import { after, test } from "node:test";
import { loadSecrets, provision } from "../../examples/private-chat/setup.mjs";
import { assertAccessible } from "./console-support.mjs";
import { folder, launch, reserveAddress, root, serve, waitFor } from "./support.mjs";

const { openCommands } = await import("../../target/npm/skylark-mq/commands.js");
const home = folder();
// The backend needs Skylark's address before Skylark starts.
const namesrv = await reserveAddress();
const url = `ws://${namesrv}/ws`;
const script = join(root, "examples/private-chat/server.mjs");
const backend = spawn(process.execPath, [script, "--port", "0", "--skylark", url, "--token-seconds", "5"], {
  cwd: home.path,
  stdio: ["ignore", "pipe", "inherit"],
});
process.once("exit", () => backend.kill());
let output = "";
backend.stdout.on("data", (data) => {
  output += data;
});
const printed = (pattern) => waitFor(`the backend to print ${pattern}`, () => pattern.exec(output)?.[1]);
const command = (await printed(/skylark (up .*)\n/)).split(" ").map((word) => word.replace(/^data/, `${home.path}/$&`));
const [server, browser] = await Promise.all([
  serve(home, [...command, "--namesrv", namesrv, "--broker", "127.0.0.1:0"]),
  launch(),
]);
after(async () => {
  await browser.close();
  backend.kill();
  await server.stop();
});
const origin = await printed(/Ready\. Open (.*)\n/);
const BOB = "bob@example.org";
const [alice, laptop, phone] = await Promise.all([signIn("alice"), signIn(BOB), signIn(BOB, 390)]);

test("a notification reaches every device of its user, as text, and no other user", async () => {
  const markup = '<img src="x" onerror="document.title = 1"> & more';
  await notify(alice, BOB, markup);
  await notify(laptop, "alice", "for alice");
  await Promise.all([shows(laptop, markup), shows(phone, markup), shows(alice, "for alice")]);
  assert.deepEqual(await Promise.all([alice, laptop, phone].map(entries)), [["for alice"], [markup], [markup]]);
  assert.equal(await phone.page.locator("#inbox b").innerText(), "alice");
  assert.ok(await phone.page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
  await assertAccessible(phone.page, "the inbox");
});

test("a device receives what arrived while it was away, once and in order", async () => {
  const before = await entries(phone);
  await phone.page.goto("about:blank");
  await notify(alice, BOB, "missed 1");
  await notify(alice, BOB, "missed 2");
  await phone.page.goto(origin);
  await shows(phone, "missed 2");
  assert.deepEqual(await entries(phone), ["missed 2", "missed 1", ...before]);
});

test("delivery continues on the same connections after the token has expired", async () => {
  await laptop.page.reload();
  await notify(laptop, BOB, "before the expiry");
  await shows(laptop, "before the expiry");
  const sockets = [...laptop.sockets];
  const expiry = Math.max(...laptop.tokens.map(expiryOf));
  await waitFor("the expiry of every token so far", () => Date.now() > expiry);
  await notify(alice, BOB, "after the expiry");
  await shows(laptop, "after the expiry");
  assert.ok(expiryOf(laptop.tokens.at(-1)) > expiry);
  assert.ok(sockets.length > 0 && sockets.every((socket) => !socket.isClosed() && !socket.url().includes("eyJ")));
  assert.equal(laptop.sockets.length, sockets.length);
});

test("a device is told when notifications expired while it was away", async () => {
  await shows(phone, "after the expiry");
  const before = await entries(phone);
  await phone.page.goto("about:blank");
  await notify(alice, BOB, "expires");
  // Deleting the topic removes the lite topics as their expiry does, which takes at least a minute.
  const { adminPassword } = loadSecrets(join(home.path, "data/skylark.conf"));
  const { operator } = await openCommands(url, { accessKey: "admin", secretKey: adminPassword });
  await operator.deleteTopic("inbox");
  await provision(url, adminPassword);
  await alice.page.reload();
  await notify(alice, BOB, "retained");
  await phone.page.goto(origin);
  await shows(phone, "retained");
  const notice = "Some notifications expired before this device received them.";
  assert.deepEqual(await entries(phone), ["retained", notice, ...before]);
});

test("a page stops receiving when its user signs out or its session ends", async () => {
  await phone.page.getByRole("button", { name: "Sign out" }).click();
  await laptop.context.clearCookies();
  for (const { page } of [phone, laptop]) await page.getByRole("button", { name: "Sign in" }).waitFor();
  await notify(alice, BOB, "too late");
  await notify(alice, "alice", "still signed in");
  await shows(alice, "still signed in");
  for (const device of [phone, laptop]) {
    assert.deepEqual(await entries(device), []);
    assert.equal(await device.page.evaluate(() => localStorage.length), 0);
    assert.equal(await device.page.evaluate(async () => (await fetch("/token", { method: "POST" })).status), 401);
    assert.deepEqual(device.sockets, []);
  }
  assert.deepEqual(
    [alice, laptop, phone].flatMap(({ errors }) => errors),
    [],
  );
});

/** Opens a device. `sockets` are those of its current document. */
async function signIn(user, width = 1280) {
  const context = await browser.newContext({ viewport: { width, height: 800 } });
  const page = await context.newPage();
  const device = { context, page, sockets: [], tokens: [], errors: [] };
  page.on("framenavigated", () => device.sockets.splice(0));
  page.on("websocket", (socket) => device.sockets.push(socket));
  page.on("pageerror", (error) => device.errors.push(error.message));
  page.on("response", async (response) => {
    const token = response.url().endsWith("/token") && response.ok() && (await response.text().catch(() => ""));
    if (token) device.tokens.push(token);
  });
  await page.goto(origin);
  await page.getByLabel("Name").fill(user);
  await page.getByRole("button", { name: "Sign in" }).click();
  await page.getByRole("status").getByText("Live").waitFor();
  return device;
}

async function notify({ page }, to, text) {
  await page.getByLabel("To", { exact: true }).fill(to);
  await page.getByLabel("Message").fill(text);
  await page.getByRole("button", { name: "Send" }).click();
  assert.equal(await page.locator("#compose output:not(:empty)").innerText(), `Sent to ${to}.`);
}

function shows({ page }, text) {
  return page.locator("#inbox").getByText(text, { exact: true }).waitFor();
}

function entries({ page }) {
  return page.locator("#inbox p, #inbox .notice").allTextContents();
}

function expiryOf(token) {
  return 1000 * JSON.parse(Buffer.from(token.split(".")[1], "base64url")).exp;
}
