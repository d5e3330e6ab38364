// Large transfers over a slow link, on every transport. With SKYLARK_SOAK=1: 4 MiB at 1 Mbit/s with default options.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, connect as dial } from "node:net";
import { after, describe, test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { WebSocket } from "ws";
import { connectHere, startGateway, startServer } from "./support.mjs";

const { size, rate, timeout } = process.env.SKYLARK_SOAK
  ? { size: 4 << 20, rate: 125_000, timeout: undefined }
  : { size: 1 << 20, rate: 300_000, timeout: 1_500 };

const server = await startServer();
const gateway = await startGateway(server, "--allow", "127.0.0.0/8");
const direct = await connectHere(server, { timeout: 20_000 });
after(async () => {
  await direct.close();
  await gateway.stop();
  await server.stop();
});

/**
 * Starts a relay to `address` that carries `bytesPerSecond` in each direction. Like a proxy, it accepts all input at
 * once, so the sender cannot observe the progress. `edit` transforms the server's bytes.
 * @param {import("node:test").TestContext} t
 * @param {string} address
 * @param {number} bytesPerSecond
 * @param {(bytes: Buffer) => Buffer} edit
 * @returns {Promise<string>} The relay's address.
 */
async function startRelay(t, address, bytesPerSecond, edit = (bytes) => bytes) {
  const [host, port] = address.split(":");
  const step = Math.ceil(bytesPerSecond / 20);
  /** @type {(from: import("node:net").Socket, to: import("node:net").Socket, map: typeof edit) => void} */
  const forward = (from, to, map) => {
    let queue = Promise.resolve();
    from.on("data", (data) => {
      const bytes = map(data);
      queue = queue.then(async () => {
        for (let at = 0; at < bytes.length && to.writable; at += step) {
          const part = bytes.subarray(at, at + step);
          await pause((1000 * part.length) / bytesPerSecond);
          to.write(part);
        }
      });
    });
    from.on("error", () => from.destroy()).on("close", () => void queue.then(() => to.end()));
  };
  const relay = createServer((near) => {
    const far = dial(Number(port), host);
    forward(near, far, (bytes) => bytes);
    forward(far, near, edit);
  });
  await once(relay.listen(0, "127.0.0.1"), "listening");
  t.after(() => void relay.close());
  return `127.0.0.1:${relay.address().port}`;
}

/**
 * Connects over a slow link. Returns the client and the list of its `connected` events.
 * @param {import("node:test").TestContext} t
 * @param {string} transport
 * @param {number} bytesPerSecond
 */
async function connectSlowly(t, transport, bytesPerSecond) {
  const url = new URL(transport === "gateway" ? gateway.playground : server.playground);
  if (transport === "gateway") {
    url.host = await startRelay(t, url.host, bytesPerSecond);
  } else {
    // Routes must name the broker's relay. Both addresses have ephemeral ports, and so the same length.
    const broker = await startRelay(t, server.broker, bytesPerSecond);
    const reroute = (bytes) => Buffer.from(bytes.toString("latin1").replaceAll(server.broker, broker), "latin1");
    url.host = await startRelay(t, server.namesrv, bytesPerSecond, reroute);
  }
  /** @type {string[]} */
  const connected = [];
  const client = await connectHere(
    { playground: transport === "tcp" ? `tcp://${url.host}` : url.href },
    {
      timeout,
      on: (event) => event.kind === "connected" && connected.push(event.address),
      // Like a browser, the `ws` package reports only complete messages.
      WebSocket: transport === "standard" || transport === "gateway" ? WebSocket : undefined,
    },
  );
  return { client, connected };
}

/** @param {string} topic */
async function countStored(topic) {
  const [{ max }] = await direct.admin.topicStats(topic);
  return Number(max);
}

describe("on a slow link", { concurrency: true }, () => {
  for (const transport of ["node", "tcp", "standard", "gateway"]) {
    test(`a large send and the send behind it are stored once (${transport})`, async (t) => {
      const topic = `upload-${transport}`;
      await direct.admin.createTopic(topic, { readQueues: 1, writeQueues: 1 });
      const { client, connected } = await connectSlowly(t, transport, rate);
      t.after(() => client.close());
      const producer = client.producer();
      await Promise.all([new Uint8Array(size), "small"].map((body) => producer.send({ topic, body })));
      assert.deepEqual([await countStored(topic), connected.length], [2, 2]);
    });

    test(`requests wait for a large response without closing the connection (${transport})`, async (t) => {
      const topic = `download-${transport}`;
      await direct.admin.createTopic(topic, { readQueues: 1, writeQueues: 1 });
      await direct.producer().send({ topic, body: new Uint8Array(size) });
      const { client, connected } = await connectSlowly(t, transport, rate);
      t.after(() => client.close());
      const consumer = client.consumer(topic, { group: topic, from: "first" });
      await consumer.ready;
      const [{ value }] = await Promise.all([consumer.next(), client.admin.topicStats(topic)]);
      assert.deepEqual([value.body.length, connected.length], [size, 2]);
    });
  }

  for (const transport of ["node", "standard", "gateway"]) {
    test(`the server's progress reports keep an upload alive below 512 kbit/s (${transport})`, async (t) => {
      const topic = `crawl-${transport}`;
      await direct.admin.createTopic(topic, { readQueues: 1, writeQueues: 1 });
      const { client } = await connectSlowly(t, transport, 8_000);
      t.after(() => client.close());
      await client.producer().send({ topic, body: new Uint8Array(32_000) });
      assert.equal(await countStored(topic), 1);
    });
  }
});
