// `skylark gateway`: pages and programs use a cluster through one address.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { WebSocket } from "ws";
import { assertAccessible, openConsole, row } from "./console-support.mjs";
import { connectHere, launch, openPage, startGateway, startServer, waitFor } from "./support.mjs";

const [server, browser] = await Promise.all([startServer(), launch()]);
const gateway = await startGateway(server, "--allow", "127.0.0.0/8");
after(async () => {
  await browser.close();
  await gateway.stop();
  await server.stop();
});

test("a program sends and consumes through a gateway", async () => {
  const client = await connectHere(gateway);
  const sent = await client.producer().send({ topic: "through", body: "x".repeat(300_000) });
  const consumer = client.consumer("through", { group: "g", from: "first" });
  const { value } = await consumer.next();
  assert.deepEqual([value.text().length, value.offset], [300_000, sent.offset]);
  await client.close();
});

test("one-way messages are stored although their client closes at once", async () => {
  for (const [way, place] of Object.entries({ direct: server, gateway })) {
    const client = await connectHere(place);
    const topic = `one-way-${way}`;
    await client.admin.createTopic(topic, { readQueues: 1, writeQueues: 1 });
    const producer = client.producer();
    await Promise.all(Array.from({ length: 2000 }, () => producer.send({ topic, body: "x" }, { oneway: true })));
    await client.close();
    const reader = await connectHere(server);
    await waitFor(`all messages (${way})`, async () => Number((await reader.admin.topicStats(topic))[0]?.max) === 2000);
    await reader.close();
  }
});

test("the playground works through a gateway", async () => {
  const { page, faults, close } = await openConsole(browser, gateway, { place: "cluster" });
  await row(page, server.broker).getByText("Up", { exact: true }).waitFor();
  await page.getByTestId("server-menu").click();
  assert.match(await page.getByTestId("server-address").innerText(), new RegExp(`^skylark gateway at ${gateway.address}$`));
  assert.deepEqual(faults, []);
  await close();
});

test("the playground names the --allow flag that a broker needs, and does not call the broker down", async () => {
  const strict = await startGateway(server);
  const { page, faults, close } = await openConsole(browser, strict);
  const notice = await page.getByTestId("unreachable").innerText();
  assert.match(notice, /^This page cannot reach broker broker-a .*restart skylark gateway with this flag added:\s+--allow 127\.0\.0\.1/s);
  assert.doesNotMatch(await page.locator("main").innerText(), /\bdown\b|no master|TLS/i);
  await assertAccessible(page, "unreachable broker");
  assert.deepEqual(faults, []);
  await close();
  await strict.stop();
});

test("the playground does not blame the token when the gateway's NameServer is down", async () => {
  const stopped = await startServer();
  const orphan = await startGateway(stopped);
  await stopped.stop();
  const { page, close } = await openPage(browser, orphan.playground);
  assert.match(await page.getByTestId("connection-screen").innerText(), new RegExp(`the gateway cannot connect to ${stopped.namesrv}`));
  await close();
  await orphan.stop();
});

test("a broker in a network that was not allowed is not reached, and the reason names the flag", async (t) => {
  const strict = await startGateway(server);
  const events = [];
  const client = await connectHere(strict, { on: (event) => events.push(event), timeout: 500 });
  t.after(() => client.close().finally(() => strict.stop()));
  await assert.rejects(client.producer().send({ topic: "through", body: "x" }), { name: /^(Connection|Timeout)Error$/ });
  const told = await waitFor("the reason", () => events.find(({ reason }) => reason));
  assert.match(told.reason, /--allow 127\.0\.0\.1/);
});

test("nothing but brokers of the cluster is reached, and a page needs the token", async () => {
  const open = (query) =>
    new Promise((resolve) => {
      const socket = new WebSocket(`ws://${gateway.address}/ws?${query}`);
      socket.onerror = () => undefined;
      socket.onclose = ({ code, reason }) => resolve(`${code} ${reason}`);
    });
  assert.match(await open(`token=${gateway.token}&to=${server.namesrv}`), /^4004 the gateway rejected \S+: no broker with that address is registered/);
  assert.match(await open(`token=wrong&to=${server.broker}`), /^1006/);
});
