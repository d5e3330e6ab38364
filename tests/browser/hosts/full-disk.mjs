// Tests of the SQLite stores on a full disk. hosts.test.mjs runs them in Node, in a mount namespace of their own.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { randomBytes, randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync, statfsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { connect } from "skylark-mq";
import { openBroker } from "skylark-mq/server";
import { WebSocketServer } from "ws";
import { OPEN_ACCESS, read, tokenFor } from "./clients.mjs";

const MIB = 1 << 20;
const BODY = randomBytes(MIB / 4);
const FULL = /(disk|storage) is (too )?full/;

describe("a full disk", { concurrency: true, timeout: 120_000 }, () => {
  test("a broker accepts sends again once its bridge has sent the backlog", async (t) => {
    const [center, events] = [await startCenter(t), []];
    const edge = await openEdge(t, mountDisk(24), center, { on: (event) => events.push(event) });
    const isFull = () => events.findLast(({ kind }) => kind === "full")?.full;
    const error = await sendUntilRefused(edge.send);
    assert.match(error.message, /no more space for topic \[orders\]: bridge \[shop\]/);
    assert.equal(isFull(), true);

    center.isReachable = true;
    await waitFor(() => isFull() === false);
    await edge.send();
    await center.expect(edge.sent);
  });

  test("dropOldest accepts every send, and reports each dropped message while offline", async (t) => {
    const center = await startCenter(t);
    let dropped = 0;
    const on = (event) => {
      if (event.kind === "dropped" && event.topic === "orders") dropped += event.count;
    };
    const edge = await openEdge(t, mountDisk(24), center, { on, whenFull: "dropOldest" });
    while (edge.sent.length * BODY.length < 32 * MIB) await edge.send();
    await waitFor(async () => {
      const queues = await edge.client.admin.topicStats("orders");
      return dropped > 0 && dropped === queues.reduce((sum, { min }) => sum + Number(min), 0);
    });
  });

  test("a broker whose disk another program fills refuses sends, reopens and sends its backlog", async (t) => {
    const [center, disk] = [await startCenter(t), mountDisk(160)];
    const first = await openEdge(t, disk, center);
    while (first.sent.length < 12) await first.send();
    fill(disk);
    assert.match((await sendUntilRefused(first.send)).message, FULL);
    // The lock must survive the change of the journal mode.
    await assert.rejects(openBroker({ storage: join(disk, "edge.db") }), { codeName: "STORAGE_LOCKED" });
    await first.broker.close();
    fill(disk);

    center.isReachable = true;
    const second = await openEdge(t, disk, center);
    await center.expect(first.sent);
    await assert.rejects(second.send(), FULL);
    rmSync(join(disk, "filler"));
    await waitFor(() => second.send().then(Boolean, () => false));
  });

  test("a broker that has just started deletes its oldest messages above 85% disk usage", async (t) => {
    const disk = mountDisk(256);
    // This limit only makes the segments small.
    const options = { storage: join(disk, "broker.db"), maxLogBytes: 32 * MIB };
    const first = await openBroker(options);
    const { send, sent } = sender(await first.connect({ timeout: 30_000 }));
    while (sent.length < 24) await send();
    await first.close();
    const { bavail, bsize } = statfsSync(disk);
    execFileSync("fallocate", ["-l", String(bavail * bsize - 32 * MIB), join(disk, "filler")]);

    // A Durable Object also runs only briefly each time.
    await waitFor(async () => {
      const settings = { cleanResourceInterval: 100, cleanFileForciblyEnable: true };
      const broker = await openBroker({ storage: options.storage, settings });
      t.after(() => broker.close());
      const { admin } = await broker.connect({ timeout: 30_000 });
      const hasDeleted = async () => (await admin.topicStats("orders")).some(({ min }) => min > 0);
      const stopAt = Date.now() + 5000;
      await waitFor(async () => Date.now() > stopAt || (await hasDeleted()));
      return hasDeleted().finally(() => broker.close());
    });
  });

  test("an outbox that has filled the disk drains after a restart, and accepts messages again", async (t) => {
    const [center, disk] = [await startCenter(t), mountDisk(8)];
    const open = () => connect(center.url, { token: tokenFor("a"), outbox: { storage: join(disk, "outbox.db") } });
    const first = await open();
    t.after(() => first.close());
    const { send, sent } = sender(first, { until: "kept" });
    const error = await sendUntilRefused(send);
    assert.equal(error.codeName, "NOT_KEPT");
    assert.match(error.message, /disk is full; free disk space$/);
    await first.close();
    fill(disk);

    center.isReachable = true;
    const second = await open();
    t.after(() => second.close());
    await center.expect(sent);
    await waitFor(() => second.outbox.size === 0);
    await sender(second, { until: "kept" }).send();
  });
});

/** Mounts a tmpfs, which disappears with the namespace. */
function mountDisk(mebibytes) {
  const path = mkdtempSync("disk-");
  execFileSync("mount", ["-t", "tmpfs", "-o", `size=${mebibytes}m`, "tmpfs", path]);
  return path;
}

function fill(disk) {
  const block = Buffer.alloc(MIB);
  assert.throws(() => {
    for (;;) writeFileSync(join(disk, "filler"), block, { flag: "a" });
  }, /ENOSPC/);
}

/** Starts a broker that closes all sockets until `isReachable` is set. */
async function startCenter(t) {
  const broker = await openBroker({ storage: `${randomUUID()}.db`, ...OPEN_ACCESS });
  const client = await broker.connect({ timeout: 30_000 });
  await client.admin.createTopic("orders");
  const server = new WebSocketServer({ host: "127.0.0.1", port: 0 });
  await once(server, "listening");
  const center = {
    url: `ws://127.0.0.1:${server.address().port}/?gateway`,
    isReachable: false,
    async expect(keys) {
      assert.ok(keys.length > 0);
      assert.deepEqual(await read(client, "orders", (message) => message.keys[0], keys.length), keys);
    },
  };
  server.on("connection", (socket, request) => {
    if (center.isReachable) broker.accept(socket, request);
    else socket.terminate();
  });
  t.after(async () => {
    center.isReachable = false;
    await broker.close();
    server.close();
  });
  return center;
}

async function openEdge(t, disk, center, { on, whenFull } = {}) {
  const bridge = { name: "shop", to: center.url, token: tokenFor("shop"), out: ["orders"], whenFull };
  const broker = await openBroker({ storage: join(disk, "edge.db"), bridge, on });
  t.after(() => broker.close());
  const client = await broker.connect({ timeout: 30_000 });
  return { broker, client, ...sender(client) };
}

/** Returns a function that sends one message, and the keys of the acknowledged messages. */
function sender(client, options) {
  const [producer, sent] = [client.producer(), []];
  const send = async () => {
    const key = `k${sent.length}`;
    await producer.send({ topic: "orders", body: BODY, keys: [key] }, { by: "one", ...options });
    return sent.push(key);
  };
  return { send, sent };
}

async function sendUntilRefused(send) {
  try {
    for (;;) await send();
  } catch (error) {
    return error;
  }
}

async function waitFor(condition) {
  const deadline = Date.now() + 60_000;
  while (!(await condition())) {
    assert.ok(Date.now() < deadline, `timed out waiting for ${condition}`);
    await setTimeout(20);
  }
}
