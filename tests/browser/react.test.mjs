// examples/react works with React's development build, in which StrictMode runs every effect twice.

import assert from "node:assert/strict";
import { join } from "node:path";
import { after, test } from "node:test";
import { build } from "rolldown";
import { connectHere, folder, launch, servePackage, startServer, startServerIn, waitFor } from "./support.mjs";

const { output } = await build({
  input: join(import.meta.dirname, "react/page.tsx"),
  external: ["skylark-mq"],
  transform: { define: { "process.env.NODE_ENV": '"development"' } },
  output: { paths: { "skylark-mq": "/index.js" } },
  write: false,
});
const files = await servePackage(
  (request, response) =>
    request.url === "/page.js" && response.setHeader("content-type", "text/javascript").end(output[0].code),
);
const origin = ["--origin", new URL(files.address).origin];
const [server, browser] = await Promise.all([startServer(...origin), launch()]);
const client = await connectHere(server);
after(async () => {
  await Promise.all([browser.close(), client.close()]);
  files.close();
  await server.stop();
});

test("the example shows each order once, and follows the connection through a server restart", async (t) => {
  const directory = folder();
  let own = await startServerIn(directory, "127.0.0.1:0", "127.0.0.1:0", ...origin);
  t.after(() => own.kill().then(directory.remove));
  const sender = await connectHere(own, { timeout: 20_000 });
  t.after(() => sender.close());
  await sender.admin.createTopic("orders");
  const { page, errors } = await openPage(t);
  const state = (name) => page.getByRole("status").getByText(name, { exact: true }).waitFor();
  const order = async (body) => {
    await sender.producer().send({ topic: "orders", body });
    await page.getByRole("listitem").getByText(body).waitFor();
  };

  await page.evaluate((url) => fixture.renderApp(url), urlOf(own));
  await state("connected");
  await page.locator('ul[aria-busy="false"]').waitFor({ state: "attached" });
  await order("first");
  await own.kill();
  await state("disconnected");
  own = await startServerIn(directory, own.namesrv, own.broker, ...origin);
  await state("connected");
  await order("second");
  assert.deepEqual(await page.getByRole("listitem").allInnerTexts(), ["first", "second"]);
  await sender.close();
  assert.deepEqual(errors, []);
});

test("the example reports an invalid URL, and connects when the URL changes", async (t) => {
  const { page, errors } = await openPage(t);
  await page.evaluate(() => fixture.renderApp("nonsense"));
  assert.match(await page.getByRole("alert").innerText(), /UsageError.*nonsense/);
  assert.equal(await page.getByRole("status").innerText(), "failed");
  await page.evaluate((url) => fixture.renderApp(url), urlOf(server));
  // The topic does not exist on this server.
  await page.getByRole("status").getByText("degraded").waitFor();
  assert.equal(await page.getByRole("alert").count(), 0);
  assert.deepEqual(errors, []);
});

for (const key of ["subscriptionKey", "clientKey"]) {
  test(`a new ${key} remounts the worker while its handler is busy, and each job runs once`, async (t) => {
    const topic = key;
    await client.admin.createTopic(topic, { readQueues: 1, writeQueues: 1 });
    for (const body of ["slow", "next"]) await client.producer().send({ topic, body });
    const { page, errors } = await openPage(t);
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
    assert.deepEqual(errors, []);
  });
}

/**
 * Opens a page whose global `fixture` is react/page.tsx. `errors` collects exceptions, unhandled rejections and React's
 * warnings.
 *
 * @param {import("node:test").TestContext} t
 * @returns {Promise<{ page: import("playwright-core").Page, errors: string[] }>}
 */
async function openPage(t) {
  const page = await browser.newPage();
  t.after(() => page.close());
  /** @type {string[]} */
  const errors = [];
  page.on("pageerror", (error) => errors.push(error.message));
  page.on("console", (message) => {
    if (message.type() === "error" && message.location().url.endsWith("/page.js")) errors.push(message.text());
  });
  await page.goto(files.address);
  await page.evaluate(async () => {
    globalThis.fixture = await import("/page.js");
  });
  return { page, errors };
}

/** @type {(server: { namesrv: string, token: string }) => string} */
function urlOf({ namesrv, token }) {
  return `ws://${namesrv}/ws?token=${token}`;
}
