// The cost of many requests and of many consumers. With SKYLARK_SOAK=1: 100,000 requests and 2,000 consumers.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { WebSocket } from "ws";
import { connectHere, startServer, waitFor } from "./support.mjs";

const SOAK = Boolean(process.env.SKYLARK_SOAK);
const OPTIONS = { timeout: 30_000 };
const CPU = "process_cpu_seconds_total";
const MIB = 2 ** 20;

setFlagsFromString("--expose-gc");
/** @type {() => void} */
const collectGarbage = runInNewContext("gc");

/** Returns the bytes that this process holds after garbage collection, including wasm memory. */
async function liveBytes() {
  // Buffers are freed only after the collection that finds them unreachable.
  for (let round = 0; round < 3; round++) {
    collectGarbage();
    await nextTurn();
  }
  const { heapUsed, external } = process.memoryUsage();
  return heapUsed + external;
}

/**
 * Reads one of the server's metrics.
 * @param {{ broker: string, token: string }} server
 * @param {string} name
 */
async function metric(server, name) {
  const text = await (await fetch(`http://${server.broker}/metrics?token=${server.token}`)).text();
  const value = new RegExp(`^${name}(?:\\{.*\\})? (.+)$`, "m").exec(text)?.[1];
  assert.ok(value !== undefined, `the server has no metric ${name}`);
  return Number(value);
}

/**
 * Like `metric`, but first waits until the server's cached metrics have been renewed.
 * @param {{ broker: string, token: string }} server
 * @param {string} name
 */
async function freshMetric(server, name) {
  const cached = await metric(server, CPU);
  await waitFor("new metrics", async () => (await metric(server, CPU)) !== cached);
  return metric(server, name);
}

/**
 * Calls `task` `count` times, at most 50 at once.
 * @template T
 * @param {number} count
 * @param {() => Promise<T>} task
 * @returns {Promise<void>}
 */
async function repeat(count, task) {
  for (let done = 0; done < count; done += 50) {
    await Promise.all(Array.from({ length: Math.min(50, count - done) }, task));
  }
}

test("memory stays flat over requests and replies", async (t) => {
  const [count, body] = SOAK ? [100_000, new Uint8Array(1 << 10)] : [1_000, new Uint8Array(16 << 10)];
  const server = await startServer();
  t.after(() => server.stop());
  const [requester, responder] = await Promise.all([connectHere(server, OPTIONS), connectHere(server, OPTIONS)]);
  await responder.admin.createTopic("rpc");
  const consumer = responder.consumer("rpc", { group: "rpc" });
  const running = consumer.run((message) => message.reply(body), { concurrency: 50 });
  await consumer.ready;
  const producer = requester.producer();
  const request = () => producer.request({ topic: "rpc", body: "?" }, OPTIONS);
  await repeat(count / 4, request);
  const before = await liveBytes();
  await repeat(count, request);
  const after = await liveBytes();
  await Promise.all([requester.close(), responder.close(), running]);
  t.diagnostic(`${(before / MIB).toFixed(1)} MiB before and ${(after / MIB).toFixed(1)} MiB after ${count} requests`);
  assert.ok(after - before < 4 * MIB, `memory grew by ${after - before} bytes`);
});

test("joining a broadcast group costs the same whatever its size", async (t) => {
  const count = SOAK ? 2_000 : 120;
  const server = await startServer();
  t.after(() => server.stop());
  const owner = await connectHere(server, OPTIONS);
  await owner.admin.createTopic("news", { readQueues: 1, writeQueues: 1 });

  const clients = [];
  /** Connects a consumer, and returns it with the traffic of its connections. */
  const join = async () => {
    const traffic = { writes: 0, bytes: 0 };
    class CountingSocket extends WebSocket {
      /** @param {string} url */
      constructor(url) {
        super(url);
        this.on("message", (data) => {
          traffic.bytes += data.byteLength;
        });
      }
      /** @param {ArrayBuffer} data */
      send(data) {
        traffic.writes += 1;
        super.send(data);
      }
    }
    const client = await connectHere(server, { ...OPTIONS, WebSocket: CountingSocket });
    clients.push(client);
    const consumer = client.consumer("news", { group: "readers", broadcast: true });
    await consumer.ready;
    // The broker responds in order, so this response follows those of all requests that joining has caused.
    await client.admin.topicStats("news");
    return { consumer, ...traffic };
  };

  const members = [await join()];
  for (const size of [count / 4, count / 2, (3 * count) / 4, count - 1]) {
    await repeat(size - members.length, async () => members.push(await join()));
    if (SOAK) t.diagnostic(`${size} consumers: ${await freshMetric(server, CPU)} s of server CPU`);
  }
  members.push(await join());
  const [first, last] = [members[0], members[count - 1]];
  await owner.producer().send({ topic: "news", body: "hello" });
  for (const { consumer } of members) assert.equal((await consumer.next()).value.text(), "hello");
  const memory = await freshMetric(server, "skylark_anonymous_memory_bytes");

  const cpuBeforeClose = await metric(server, CPU);
  await Promise.all([owner, ...clients].map((client) => client.close()));
  await waitFor("the connections to close", async () => (await metric(server, "process_open_fds")) < 100);
  const closeCpu = (await metric(server, CPU)) - cpuBeforeClose;
  t.diagnostic(`first join: ${first.writes} writes, ${first.bytes} bytes; last: ${last.writes}, ${last.bytes}`);
  t.diagnostic(`server: ${(memory / MIB).toFixed(1)} MiB, ${closeCpu.toFixed(2)} s of CPU to close all`);
  assert.ok(last.bytes < 2 * first.bytes, `the last join received ${last.bytes} bytes, and the first ${first.bytes}`);
  assert.ok(memory < 50 * MIB, `the server uses ${memory} bytes`);
});
