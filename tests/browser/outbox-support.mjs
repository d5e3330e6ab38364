// Fixtures for the outbox tests: a controllable network, tabs with an outbox, and a view of what a broker stored.

import { once } from "node:events";
import { connect, createServer } from "node:net";
import { after } from "node:test";
import { setTimeout as delay } from "node:timers/promises";
import { connectHere, packageStage, startServer, waitFor } from "./support.mjs";

export const { files, browser } = await packageStage();
const server = await startServer("--origin", new URL(files.address).origin);
const reader = await connectHere(server, { timeout: 30_000 });
after(async () => {
  await reader.close();
  await server.stop();
});

/**
 * @typedef {object} Network A relay between the pages and the server.
 * @property {boolean} isUp While false, new connections are refused.
 * @property {number} uplinkBytesPerSecond
 * @property {string[]} urls The URLs of the NameServer and the broker.
 */

/**
 * Creates a browser context, a network that is down, and a topic with one queue.
 *
 * @param {import("node:test").TestContext} t
 * @param {string} topic
 */
export async function setUp(t, topic) {
  const context = await browser.newContext();
  t.after(() => context.close());
  const network = await startNetwork(t);
  await reader.admin.createTopic(topic, { readQueues: 1, writeQueues: 1 });

  /** Opens a page with the globals `client`, `events`, `send` and `reconnect`. */
  const openTab = async (/** @type {object} */ options = {}, /** @type {(() => unknown) | undefined} */ prepare) => {
    const page = await context.newPage();
    await page.goto(files.address);
    if (prepare !== undefined) await page.evaluate(prepare);
    await page.evaluate(
      async ({ urls: [namesrv, broker], topic, options }) => {
        const { connect } = await import("/index.js");
        globalThis.events = [];
        const on = (event) => events.push(event);
        globalThis.reconnect = async (overrides) => {
          globalThis.client = await connect(namesrv, { outbox: true, resolve: () => broker, on, ...overrides });
          const producer = client.producer();
          globalThis.send = (body, until) => producer.send({ topic, body }, { by: "key", until });
        };
        await reconnect(options);
      },
      { urls: network.urls, topic, options },
    );
    return page;
  };

  /** Returns the bodies in the topic, in order and including duplicates. */
  const storedBodies = async () => {
    const [{ max }] = await reader.admin.topicStats(topic);
    const consumer = reader.consumer(topic, { group: `reader-${crypto.randomUUID()}`, from: "first" });
    const bodies = [];
    while (bodies.length < max) bodies.push((await consumer.next()).value.text());
    await consumer.close();
    return bodies;
  };
  return { context, network, openTab, storedBodies };
}

/** @param {import("./engines/index.mjs").Page} page */
export function waitUntilEmpty(page) {
  return waitFor("an empty outbox", () => page.evaluate(() => client.outbox.size === 0), 60_000);
}

/**
 * @param {import("./engines/index.mjs").Page} page
 * @param {string} [codeName] Default: any cause.
 */
export function waitForUnsent(page, codeName) {
  const hasEvent = (name) => events.some(({ kind, error }) => kind === "unsent" && (!name || error.codeName === name));
  return waitFor(`an unsent event ${codeName ?? ""}`, () => page.evaluate(hasEvent, codeName));
}

/**
 * @param {import("node:test").TestContext} t
 * @returns {Promise<Network>}
 */
async function startNetwork(t) {
  /** @type {Network} */
  const network = { isUp: false, uplinkBytesPerSecond: Number.POSITIVE_INFINITY, urls: [] };
  const sockets = new Set();
  for (const address of [server.namesrv, server.broker]) {
    const { hostname, port } = new URL(`tcp://${address}`);
    const relay = createServer({ allowHalfOpen: true }, async (page) => {
      if (!network.isUp) return void page.destroy();
      const upstream = connect(Number(port), hostname);
      for (const socket of [page, upstream]) sockets.add(socket.on("error", () => undefined));
      upstream.pipe(page);
      // Like a real network, the relay still delivers what a page sent before it closed the connection.
      let delivered = Promise.resolve();
      page.on("data", (chunk) => {
        delivered = delivered.then(async () => {
          await delay((1000 * chunk.length) / network.uplinkBytesPerSecond, undefined, { ref: false });
          upstream.write(chunk);
        });
      });
      page.on("end", () => delivered.then(() => upstream.end()));
    });
    await once(relay.listen(0, "127.0.0.1"), "listening");
    t.after(() => {
      for (const socket of sockets) socket.destroy();
      relay.close();
    });
    network.urls.push(`ws://127.0.0.1:${relay.address().port}/ws?token=${server.token}`);
  }
  return network;
}
