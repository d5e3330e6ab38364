// skylark-mq/react works with React's development build, in which StrictMode runs every effect twice.

import assert from "node:assert/strict";
import { join } from "node:path";
import { after, afterEach, beforeEach, test } from "node:test";
import { createElement } from "react";
import { renderToString } from "react-dom/server";
import { provision } from "../../examples/private-chat/setup.mjs";
import { bundle, importBundle } from "./react/bundle.mjs";
import {
  connectHere,
  folder,
  launch,
  reserveAddress,
  servePackage,
  startServer,
  startServerIn,
  waitFor,
} from "./support.mjs";
import { startTokenServer } from "./token-support.mjs";

const script = await bundle(join(import.meta.dirname, "react/page.tsx"));
const { List } = await importBundle(join(import.meta.dirname, "react/list.tsx"));
const { openCommands } = await import("../../target/npm/skylark-mq/commands.js");
const { useClient } = await import("../../target/npm/skylark-mq/react/index.js");
const files = await servePackage(
  (request, response) =>
    request.url === "/page.js" && response.setHeader("content-type", "text/javascript").end(script),
);
const origin = ["--origin", new URL(files.address).origin];
const [server, secured, browser] = await Promise.all([startServer(...origin), startTokenServer(...origin), launch()]);
const client = await connectHere(server);
const admin = await secured.connect(secured.admin);
after(async () => {
  await Promise.all([browser.close(), client.close(), admin.close()]);
  files.close();
  await Promise.all([server.stop(), secured.stop()]);
});

const page = await browser.newPage();
/** @type {string[]} Exceptions, unhandled rejections and React's warnings. */
const errors = [];
page.on("pageerror", (error) => errors.push(error.message));
page.on("console", (message) => {
  if (message.type() === "error" && message.location().url.endsWith("/page.js")) errors.push(message.text());
});
await page.goto(files.address);
await page.evaluate(async () => {
  globalThis.fixture = await import("/page.js");
});
beforeEach(() => page.evaluate(() => fixture.reset()));
afterEach(async () => {
  await page.evaluate(() => fixture.unmount());
  assert.deepEqual(errors.splice(0), []);
});

test("a list waits for a server that is down at first, and continues after a restart", async (t) => {
  const [directory, namesrv] = [folder(), await reserveAddress()];
  let own = await startServerIn(directory, namesrv, "127.0.0.1:0", ...origin);
  t.after(() => own.kill().then(directory.remove));
  const sender = await connectHere(own, { timeout: 20_000 });
  t.after(() => sender.close());
  await sender.admin.createTopic("orders");
  await own.kill();

  await render({ url: urlOf(own), topic: "orders" });
  assert.match(await page.getByRole("alert").innerText(), /ConnectionError/);
  await state("connecting");
  own = await startServerIn(directory, namesrv, own.broker, ...origin);
  await page.locator('ul[aria-busy="false"]').waitFor({ state: "attached" });
  await sender.producer().send({ topic: "orders", body: "1" });
  await shows(1);
  await own.kill();
  await state("disconnected");
  own = await startServerIn(directory, namesrv, own.broker, ...origin);
  await state("connected");
  await sender.producer().send({ topic: "orders", body: "2" });
  await shows(1, 2);
  await sender.close();
});

test("the hooks report an invalid URL and a missing topic, and recover when the props change", async () => {
  await render({ url: "nonsense", topic: "missing" });
  assert.match(await page.getByRole("alert").innerText(), /UsageError.*nonsense/);
  await state("failed");
  await render({ url: urlOf(server), topic: "missing" });
  await state("degraded");
  assert.match(await page.getByRole("alert").innerText(), /missing/);
  await render({ url: urlOf(server), topic: "missing", options: { lite: undefined } });
  await state("connected");
  assert.match(await page.getByRole("alert").innerText(), /lite is undefined/);
});

test("a list loads older messages up to its limit, drops duplicates, and survives a decoding error", async () => {
  await send("pages", 1, 2, "not JSON", 4, 5, 6);
  await render({ ...inboxOf("pages"), options: { lite: "pages", last: 2, max: 5 } });
  await shows(5, 6);
  const older = page.getByRole("button");
  await older.evaluate((button) => [button.click(), button.click()]);
  await shows("BodyError", 4, 5, 6);
  await older.click();
  await shows(2, "BodyError", 4, 5, 6);
  assert.equal(await older.count(), 0);
  for (const body of ["7", "7", "8"])
    await admin.producer().send({ topic: "inbox", lite: "pages", body, idempotencyKey: body });
  await shows(4, 5, 6, 7, 8);

  await render({ ...inboxOf("pages"), options: { lite: "pages", last: 5 } });
  await shows(5, 6, 7, 8);
  await older.click();
  await shows(1, 2, "BodyError", 4, 5, 6, 7, 8);
  assert.equal(await older.count(), 0);
});

test("no render has the client or the messages of the previous user", async () => {
  await Promise.all([send("ann", '"ann"'), send("ben", '"ben"')]);
  const sockets = [];
  page.on("websocket", (socket) => sockets.push(socket));
  for (const user of ["ann", "ben", "ann"]) {
    await render(inboxOf(user));
    await shows(user);
  }
  // The user changes again while the client is connecting.
  await render(inboxOf("ben"));
  await render({ ...inboxOf("ben"), user: null });
  await state("closed");
  const renders = await page.evaluate(() =>
    fixture.renders.map(({ user, client, values }) => ({ user, seen: client ? [client.subject, ...values] : values })),
  );
  assert.deepEqual(
    renders.filter(({ user, seen }) => seen.some((name) => name !== user)),
    [],
  );
  await waitFor("all connections to close", () => sockets.every((socket) => socket.isClosed()));
});

test("the client uses the latest token function, and closes when it returns null", async () => {
  await send("cy", 1);
  await render({ ...inboxOf("cy"), token: secured.token("cy", -600) });
  await page.getByRole("alert").waitFor();
  await render(inboxOf("cy"));
  await shows(1);
  await render({ ...inboxOf("cy"), token: null });
  await page.evaluate(() =>
    fixture.renders
      .at(-1)
      .client.refreshToken()
      .catch(() => undefined),
  );
  await state("closed");
  await shows();
  await render({ ...inboxOf("di"), token: null });
  await state("closed");
  assert.equal(await page.getByRole("alert").count(), 0);
});

test("a page that was rendered on the server hydrates and connects", async () => {
  await send("eve", 1);
  const html = renderToString(createElement(List, inboxOf("eve")));
  assert.match(html, /connecting/);
  await page.evaluate(([html, props]) => fixture.hydrateList(html, props), [html, inboxOf("eve")]);
  await shows(1);
});

test("a list reports a gap when its lite topic is gone, and continues", async () => {
  await send("fay", 1, 2);
  await render(inboxOf("fay"));
  await shows(1, 2);
  // Deleting the topic removes its lite topics as their expiry does, which takes at least a minute.
  await (await openCommands(secured.url, secured.admin)).operator.deleteTopic("inbox");
  await provision(secured.url, secured.admin.secretKey);
  await send("fay", 3);
  await page.getByText("gap", { exact: true }).waitFor();
  await shows(1, 2, 3);
});

test("invalid options throw during the render", () => {
  const render = (props) => () => renderToString(createElement(List, props));
  assert.throws(render({ options: { last: 0 } }), /invalid last/);
  assert.throws(render({ options: { max: Infinity } }), /invalid max/);
  assert.throws(() => useClient(secured.url, { token: () => null }), /pass the user's ID/);
});

for (const key of ["subscriptionKey", "clientKey"]) {
  test(`a new ${key} remounts the worker while its handler is busy, and each job runs once`, async () => {
    const topic = key;
    await client.admin.createTopic(topic, { readQueues: 1, writeQueues: 1 });
    for (const body of ["slow", "next"]) await client.producer().send({ topic, body });
    const props = { url: urlOf(server), topic, clientKey: 0, subscriptionKey: 0 };
    const render = (props) => page.evaluate((props) => fixture.renderWorker(props), props);

    await render(props);
    await page.waitForFunction(() => fixture.log.includes("start slow"));
    await render({ ...props, [key]: 1 });
    // A new client joins the group at once and waits for the queue. A new subscription waits for the old one to close.
    if (key === "clientKey") await page.locator("output").getByText("ready").waitFor();
    else assert.equal(await page.locator("output").innerText(), "starting");
    await page.evaluate(() => fixture.finishSlowJob());
    await page.waitForFunction(() => fixture.log.includes("end next"));
    await page.locator("output").getByText("ready").waitFor();

    await page.evaluate(() => fixture.unmount());
    await waitFor("the group to be empty", async () => (await client.admin.groupMembers(topic)).clients.length === 0);
    assert.equal((await client.admin.consumeStats(topic, topic))[0].consumer, 2n);
    assert.deepEqual(await page.evaluate(() => fixture.log), ["start slow", "end slow", "start next", "end next"]);
  });
}

/** @param {import("./react/list.js").ListProps} props */
function render(props) {
  return page.evaluate((props) => fixture.renderList(props), props);
}

/** @param {string} name */
function state(name) {
  return page.getByRole("status").getByText(name, { exact: true }).waitFor();
}

/** @param {unknown[]} values */
function shows(...values) {
  return waitFor(
    `the list [${values}]`,
    async () => `${await page.getByRole("listitem").allInnerTexts()}` === `${values}`,
  );
}

/** @param {string} user */
function inboxOf(user) {
  return { url: secured.url, topic: "inbox", user, token: secured.token(user), options: { lite: user } };
}

/** @type {(lite: string, ...bodies: unknown[]) => Promise<void>} */
async function send(lite, ...bodies) {
  for (const body of bodies) await admin.producer().send({ topic: "inbox", lite, body: String(body) });
}

/** @type {(server: { namesrv: string, token: string }) => string} */
function urlOf({ namesrv, token }) {
  return `ws://${namesrv}/ws?token=${token}`;
}
