// Fixtures for the tests of a tab cluster's bridge: a center that accepts tokens, a faulty network, and tabs.

import assert from "node:assert/strict";
import { once } from "node:events";
import { connect, createServer } from "node:net";
import { after } from "node:test";
import { launch, servePackage, waitFor } from "./support.mjs";
import { startTokenServer } from "./token-support.mjs";

/** The paths that pages have requested, and those that the file server refuses. */
export const downloads = { requested: [], blocked: new Set() };
const files = await servePackage(({ url }, response) => {
  downloads.requested.push(url);
  return downloads.blocked.has(url) && response.destroy();
});
const origin = new URL(files.address).origin;
export const [center, browser] = await Promise.all([startTokenServer("--origin", origin), launch()]);
export const office = await center.connect(center.admin);
after(async () => {
  await browser.close();
  await office.close();
  await center.stop();
  files.close();
});
const { openCommands } = await import("../../target/npm/skylark-mq/commands.js");
export const { operator } = await openCommands(center.url, center.admin);
await operator.grant("web-user", ["Topic:orders-*"], ["Pub"]);
await operator.grant("web-user", ["Topic:prices-*"], ["Sub"]);

/**
 * Creates a browser profile, a network that is down, and the center's topics. The tabs' topics are `orders` and `prices`.
 *
 * @param {import("node:test").TestContext} t
 * @param {string} name The bridge's name, and the suffix of the center's topics.
 */
export async function setUp(t, name) {
  const context = await browser.newContext();
  t.after(() => context.close());
  const network = await startNetwork(t);
  const [orders, prices] = [`orders-${name}`, `prices-${name}`];
  await office.admin.createTopic(orders, { readQueues: 4, writeQueues: 4 });
  await office.admin.createTopic(prices, { readQueues: 1, writeQueues: 1 });
  const bridge = { name, to: network.url, out: [`orders:${orders}`], in: [`${prices}:prices`] };
  await context.exposeFunction("fetchToken", () => {
    if (!network.isUp) throw new Error("the backend is unreachable");
    return center.token(name);
  });

  /** Opens a page with the globals `cluster`, `client`, `events` and `warnings`. */
  const openTab = async (options = { bridge }) => {
    const page = await context.newPage();
    await page.goto(files.address);
    await page.evaluate(async (options) => {
      const { startTabCluster } = await import("/tab.js");
      Object.assign(globalThis, { events: [], warnings: [] });
      console.warn = (warning) => warnings.push(warning);
      if (options.bridge && !options.bridge.accessKey) options.bridge.token = () => fetchToken();
      globalThis.cluster = await startTabCluster({ ...options, on: (event) => events.push(event) });
      globalThis.client = await cluster.connect({ timeout: 20_000 });
    }, options);
    return page;
  };
  const goOnline = (page) => {
    network.isUp = true;
    return page.evaluate(() => dispatchEvent(new Event("online")));
  };
  const count = async () => (await office.admin.topicStats(orders)).reduce((sum, { max }) => sum + Number(max), 0);

  /** Waits until `page` reports no backlog, and returns the center's orders, including duplicates. */
  const delivered = async (page, expected) => {
    await waitFor(`${expected} orders at the center`, async () => (await count()) >= expected, 60_000);
    await waitForTopic(page, "out", ({ state }) => state === "synced");
    const consumer = office.consumer(orders, { group: "reader", broadcast: true, from: "first" });
    const messages = [];
    for (let left = await count(); left > 0; left--) messages.push((await consumer.next()).value);
    await consumer.close();
    return messages;
  };
  return { context, origin, network, bridge, prices, openTab, goOnline, count, delivered };
}

/** Sends the orders numbered `from` to `to - 1`, of about 1 KB each. Order `n` belongs to customer `n % 7`. */
export function sendOrders(page, from, to) {
  const send = async ([from, to]) => {
    const producer = client.producer();
    const sends = Array.from({ length: to - from }, (_, index) => {
      const body = JSON.stringify({ number: from + index, note: "x".repeat(1000) });
      return producer.send({ topic: "orders", body }, { by: `customer-${(from + index) % 7}` });
    });
    await Promise.all(sends);
  };
  return page.evaluate(send, [from, to]);
}

/** Asserts that `messages` are the orders 0 to `count - 1`, once each, and each customer's in order in one queue. */
export function assertOnceInOrder(messages, count) {
  const numbers = messages.map((message) => message.json().number);
  assert.equal(numbers.length, count);
  for (let customer = 0; customer < 7; customer++) {
    const isCustomers = (number) => number % 7 === customer;
    assert.deepEqual(numbers.filter(isCustomers), [...Array(count).keys()].filter(isCustomers));
    assert.ok(new Set(messages.filter((_, at) => isCustomers(numbers[at])).map(({ queue }) => queue.id)).size <= 1);
  }
}

/** Waits until the page's status of the topic in `direction` satisfies `isReached`, and returns that status. */
export async function waitForTopic(page, direction, isReached) {
  let topic;
  const check = async () => {
    topic = (await page.evaluate(() => cluster.bridge))?.topics.find((topic) => topic.direction === direction);
    return topic !== undefined && isReached(topic);
  };
  await waitFor(isReached, check, 30_000).catch(({ message }) => assert.fail(`${message}: ${JSON.stringify(topic)}`));
  return topic;
}

/**
 * Starts a relay to the center. While `isUp` is false, it refuses connections. After `budget` bytes from the pages, their
 * open connections stall in both directions, until `deliverLate` passes the pages' remaining bytes to the center.
 *
 * @param {import("node:test").TestContext} t
 */
async function startNetwork(t) {
  const { hostname, port } = new URL(center.url);
  const sockets = [];
  const late = [];
  const relay = createServer((page) => {
    if (!network.isUp) return void page.destroy();
    const upstream = connect(Number(port), hostname);
    for (const socket of [page, upstream]) sockets.push(socket.setNoDelay().on("error", () => undefined));
    let isStalled = false;
    upstream.on("data", (chunk) => isStalled || page.write(chunk));
    upstream.on("close", () => page.destroy());
    page.on("data", (chunk) => {
      const passed = isStalled ? 0 : Math.min(chunk.length, network.budget);
      network.budget -= passed;
      upstream.write(chunk.subarray(0, passed));
      isStalled ||= passed < chunk.length;
      if (isStalled) late.push([upstream, chunk.subarray(passed)]);
    });
    page.on("close", () => isStalled || upstream.end());
  });
  await once(relay.listen(0, "127.0.0.1"), "listening");
  t.after(() => {
    for (const socket of sockets) socket.destroy();
    relay.close();
  });
  const network = {
    url: `ws://127.0.0.1:${relay.address().port}/ws?gateway`,
    isUp: false,
    budget: Number.POSITIVE_INFINITY,
    deliverLate() {
      for (const [upstream, bytes] of late.splice(0)) upstream.write(bytes);
    },
  };
  return network;
}
