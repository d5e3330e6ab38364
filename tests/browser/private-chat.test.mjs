// examples/private-chat, started as its README says. The tests run in order and share the users' pages.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { join } from "node:path";
import { after, test } from "node:test";
import { loadSecrets } from "../../examples/private-chat/setup.mjs";
import { assertAccessible } from "./console-support.mjs";
import { connectHere, folder, launch, reserveAddress, root, serve, waitFor } from "./support.mjs";
import { sendUnreadable } from "./unreadable.mjs";

const { history } = await import("../../target/npm/skylark-mq/history/index.js");
const home = folder();
// The backend needs Skylark's address before Skylark starts.
const [namesrv, broker] = await Promise.all([reserveAddress(), reserveAddress()]);
const url = `ws://${namesrv}/ws`;
const script = join(root, "examples/private-chat/server.mjs");
const backend = spawn(process.execPath, [script, "--port", "0", "--skylark", url], {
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
const start = () => serve(home, [...command, "--namesrv", namesrv, "--broker", broker]);
let server = await start();
const browser = await launch();
after(async () => {
  await browser.close();
  backend.kill();
  await server.stop();
});
const origin = await printed(/Ready\. Open (.*)\n/);
/** @type {Map<Page, Buffer[]>} Everything that each page has received from Skylark. */
const frames = new Map();
/** @type {string[]} */
const errors = [];
const BOB = "bob@example.org";
const [alice, bob, carol] = await Promise.all([signIn("alice"), signIn(BOB), signIn("carol", 390)]);
const MARKUP = '<img src="x" onerror="document.title = 1"> & more';
const UNREADABLE = "This message could not be read.";
const rooms = {};

test("three users chat in two rooms, and each sees only their own rooms", async () => {
  rooms.design = await createRoom(alice, "Design", BOB);
  await say(alice, MARKUP);
  await shows(bob, MARKUP);
  rooms.launch = await createRoom(alice, "Launch", BOB, "carol");
  await say(carol, "hello");
  await enter(bob, "Launch");
  await Promise.all([alice, bob, carol].map((page) => shows(page, "hello")));
  assert.deepEqual(await carol.getByRole("link").allInnerTexts(), ["Launch"]);
  assert.equal(await bob.locator("#messages b").innerText(), "carol");
  assert.equal((await post(carol, `/members?room=${rooms.design}&user=carol`)).status(), 403);
  await assertAccessible(alice, "the owner's page");
  await assertAccessible(carol, "a member's page on a phone");
});

test("a direct message reaches only its recipient", async () => {
  await carol.getByLabel("To", { exact: true }).fill(BOB);
  await submit(carol, "Direct message", "just for you");
  await bob.locator("#inbox").getByText("just for you").waitFor();
  assert.equal(await alice.getByText("just for you").count(), 0);
});

test("the chat continues after a broker restart, also in a page that loaded during the outage", async () => {
  await server.kill();
  await alice.getByText("Reconnecting").waitFor();
  await Promise.all([carol.waitForEvent("console", (line) => /retrying/.test(line.text())), carol.reload()]);
  await alice.getByLabel("Remove carol").click();
  await alice.getByRole("alert").getByText("carol is still a member").waitFor();
  const sent = say(bob, "still there?");
  server = await start();
  await sent;
  await say(carol, "yes");
  await Promise.all([alice, bob, carol].map((page) => shows(page, "hello", "still there?", "yes")));
});

test("a removed member receives nothing more from the room, even with an old token", async (t) => {
  const token = await (await post(bob, "/token")).text();
  const { exp, iat } = JSON.parse(Buffer.from(token.split(".")[1], "base64url"));
  assert.ok(exp - iat > 120, "a token outlasts the timer throttling of a hidden tab");
  // This client never fetches a new token.
  const stale = await connectHere({ playground: url }, { token });
  t.after(() => stale.close({ timeout: 0 }));
  const received = [];
  const reader = stale.consumer("rooms", { lite: rooms.launch, broadcast: true, from: "first" });
  reader.run((message) => received.push(message.text())).catch(() => undefined);
  await waitFor("the room's messages", () => received.length === 3);

  await alice.getByLabel(`Remove ${BOB}`).click();
  await alice.getByLabel(`Remove ${BOB}`).waitFor({ state: "detached" });
  await say(alice, "top secret");
  await shows(carol, "hello", "still there?", "yes", "top secret");
  await bob.locator("#inbox").getByText(`alice removed ${BOB} from Launch.`).waitFor();
  await shows(bob, MARKUP);
  assert.deepEqual(await bob.getByRole("link").allInnerTexts(), ["Design"]);

  const assertRefused = () =>
    assert.rejects(
      connectHere({ playground: url }, { token }).then((client) => client.close()),
      { codeName: "TOKEN" },
    );
  await assertRefused();
  await server.kill();
  server = await start();
  await assertRefused();
  const fresh = await connectAs(t, bob);
  await assert.rejects(history(fresh, "rooms", { lite: rooms.launch }), {
    codeName: "NO_PERMISSION",
  });
  await assert.rejects(fresh.producer().send({ topic: "rooms", lite: rooms.launch, body: "x" }), {
    codeName: "NO_PERMISSION",
  });

  await enter(alice, "Design");
  await say(bob, "this room works");
  await Promise.all([alice, bob].map((page) => shows(page, MARKUP, "this room works")));
  assert.deepEqual(received, ["hello", "still there?", "yes"]);
  assert.deepEqual(
    [carol, bob].map((page) => Buffer.concat(frames.get(page)).includes("top secret")),
    [true, false],
  );
});

test("a room continues after an unreadable message, and loads older messages after a reload", async (t) => {
  await sendUnreadable(broker, loadSecrets(join(home.path, "data/skylark.conf")).adminPassword, "rooms", rooms.design);
  const producer = (await connectAs(t, alice)).producer();
  const bodies = Array.from({ length: 30 }, (_, index) => `message ${index}`);
  for (const body of bodies) await producer.send({ topic: "rooms", lite: rooms.design, body });
  await shows(bob, MARKUP, "this room works", UNREADABLE, ...bodies);
  await bob.reload();
  await shows(bob, ...bodies);
  const older = bob.locator("#messages").getByRole("button");
  await older.click();
  await shows(bob, MARKUP, "this room works", UNREADABLE, ...bodies);
  assert.equal(await older.count(), 0);
});

test("a page shows no messages after its user signs out or its session ends", async () => {
  await carol.getByRole("button", { name: "Sign out" }).click();
  await bob.context().clearCookies();
  // The change makes Bob's page call the backend.
  await submit(alice, "New member", "dave");
  for (const page of [carol, bob]) {
    await page.getByRole("button", { name: "Sign in" }).waitFor();
    assert.equal(await page.locator("li").count(), 0);
    assert.equal((await post(page, "/token")).status(), 401);
  }
  assert.deepEqual(errors, []);
});

/** @typedef {import("playwright-core").Page} Page */

/** @type {(user: string, width?: number) => Promise<Page>} */
async function signIn(user, width = 1400) {
  const page = await browser.newPage({ viewport: { width, height: 800 } });
  frames.set(page, []);
  page.on("websocket", (socket) => socket.on("framereceived", ({ payload }) => frames.get(page).push(payload)));
  page.on("pageerror", (error) => errors.push(error.message));
  // Only one user fills in the form, because it costs a second page load.
  const usesForm = user === BOB;
  if (!usesForm) await post(page, `/session?user=${user}`);
  await page.goto(origin);
  if (usesForm) {
    await page.getByLabel("Name").fill(user);
    await page.getByRole("button", { name: "Sign in" }).click();
  }
  await page.getByRole("status").getByText("Live").waitFor();
  return page;
}

/** @type {(page: Page, name: string, ...members: string[]) => Promise<string>} Returns the room's ID. */
async function createRoom(page, name, ...members) {
  await submit(page, "New room", name);
  await page.getByRole("heading", { name }).waitFor();
  for (const member of members) await submit(page, "New member", member);
  return new URL(page.url()).hash.slice(1);
}

/** @type {(page: Page, name: string) => Promise<void>} */
async function enter(page, name) {
  await page.getByRole("link", { name }).click();
  await page.getByRole("heading", { name }).waitFor();
}

/** @type {(page: Page, label: string, text: string) => Promise<void>} */
async function submit(page, label, text) {
  const input = page.getByLabel(label, { exact: true });
  await input.fill(text);
  await input.press("Enter");
  await waitFor(`the page to submit "${text}"`, async () => (await input.inputValue()) === "");
}

/** @type {(page: Page, text: string) => Promise<void>} */
function say(page, text) {
  return submit(page, "Message", text);
}

/** @type {(page: Page, ...texts: string[]) => Promise<void>} Waits until the open room has exactly these messages. */
async function shows(page, ...texts) {
  await waitFor(
    `the messages [${texts}]`,
    async () => `${await page.locator("#messages p").allTextContents()}` === `${texts}`,
  );
}

/** @type {(page: Page, path: string) => Promise<import("playwright-core").APIResponse>} */
function post(page, path) {
  return page.request.post(origin + path, { headers: { origin } });
}

/** @type {(t: import("node:test").TestContext, page: Page) => Promise<import("skylark-mq").Client>} */
async function connectAs(t, page) {
  const client = await connectHere(
    { playground: url },
    { token: await (await post(page, "/token")).text(), timeout: 20_000 },
  );
  t.after(() => client.close());
  return client;
}
