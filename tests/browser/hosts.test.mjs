// `skylark-mq/server` and `skylark-mq/cloudflare` in Node, Deno, Bun and workerd.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { hash, randomBytes } from "node:crypto";
import { once } from "node:events";
import { cpSync, mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, it } from "node:test";
import { promisify } from "node:util";
import { WebSocket } from "ws";
import { OPEN_ACCESS, publicKeyTokens, read, SECRET, tokenFor } from "./hosts/clients.mjs";
import { newHome, project, startHost } from "./hosts/processes.mjs";
import { installRuntime } from "./install.mjs";
import { binary, connectHere, folder, RELEASE_TIER, root, startServer, startServerIn, waitFor } from "./support.mjs";

const RUNTIMES = /** @type {const} */ (["node", "deno", "bun", "workerd"]);
const MIB = 1 << 20;
const run = promisify(execFile);
const { issuer, jwks, tokens } = publicKeyTokens();
// An installation blocks the event loop, so it must not run beside the concurrent tests.
for (const runtime of RUNTIMES) installRuntime(runtime);

// The limit stops a test that hangs. On `describe`, it would limit the duration of all tests together.
const test = (name, body) => it(name, { timeout: 240_000 }, body);

describe("hosts", { concurrency: 3 }, () => {
  // The longest test starts first, so that the others run while it waits.
  test("the tests in hosts/full-disk.mjs pass in Node", async () => {
    const cwd = newHome("full-disk.mjs", "clients.mjs");
    const env = { PATH: process.env.PATH, NODE_NO_WARNINGS: "1" };
    const user = process.getuid?.() === 0 ? [] : ["--map-root-user"];
    const args = [...user, "--mount", process.execPath, "full-disk.mjs"];
    const running = run("unshare", args, { cwd, env, timeout: 200_000 });
    const { stdout } = await running.catch((error) => assert.fail(`${error.stdout}${error.stderr}`));
    assert.match(stdout, /^ℹ pass [1-9]/m);
  });

  test("a Durable Object stays within 128 MB with a backlog and with large messages", async (t) => {
    const host = await start(t, "workerd", OPEN_ACCESS);
    const client = await connect(t, host);
    const stopSampling = await sampleHeap(t, host);
    const producer = client.producer();
    await client.admin.createTopic("backlog");
    const [small, large] = [randomBytes(16 << 10), randomBytes(4 * MIB)];
    const sendSmall = () => producer.send({ topic: "backlog", body: small });
    for (let round = 0; round < 24; round++) await Promise.all(Array.from({ length: 128 }, sendSmall));
    const middle = new Date(Date.now() + 1);
    await waitFor("the clock to advance", () => Date.now() > middle);
    await Promise.all(Array.from({ length: 8 }, () => producer.send({ topic: "backlog", body: large })));
    const isIntact = ({ body }) => small.equals(body) || large.equals(body);
    assert.deepEqual(await read(client, "backlog", isIntact), Array(24 * 128 + 8).fill(true));

    // A search by time needs more chunks than the cache holds.
    const late = client.consumer("backlog", { group: "late", from: middle });
    assert.equal((await late.next()).value.body.length, large.length);
    await late.close();

    const [heapBytes, { wasmBytes, rowBytes }] = [await stopSampling(), await host.get("/state")];
    t.diagnostic(`80 MiB through workerd: ${wasmBytes} bytes of wasm memory, peak heap ${heapBytes} bytes`);
    assert.ok(wasmBytes > 4 * MIB && wasmBytes < 64 * MIB, `${wasmBytes} bytes`);
    // The limit applies to the shipped module, which is much smaller than the development build.
    if (RELEASE_TIER) assert.ok(wasmBytes + heapBytes < 128e6, `${wasmBytes} + ${heapBytes} bytes`);
    assert.equal(rowBytes, 1e6);
  });

  test("a revocation by a Durable Object's operator survives kill -9", async (t) => {
    const first = await start(t, "workerd", OPEN_ACCESS);
    assert.equal((await first.get("/revoke")).servers.length, 1);
    await first.kill();
    const second = await start(t, "workerd", OPEN_ACCESS, first.home);
    await assert.rejects(connect(t, second), /its subject was disconnected/);
    await connect(t, second, { token: tokenFor("bob") });
  });

  for (const runtime of RUNTIMES) {
    test(`${runtime} verifies tokens and keeps every acknowledged message after kill -9`, async (t) => {
      const options = { ...OPEN_ACCESS, tokens: { ...OPEN_ACCESS.tokens, issuer, jwks } };
      const host = await start(t, runtime, options);
      const subjects = tokens.map(async (token) => (await connect(t, host, { token })).subject);
      assert.deepEqual(await Promise.all(subjects), ["RS256", "ES256", "EdDSA"]);
      const foreign = tokenFor("alice", 600, { skylark: { plan: "pro" } });
      assert.equal((await connect(t, host, { token: foreign })).subject, "alice");
      await assert.rejects(connect(t, host, { token: undefined }), { codeName: "NO_PERMISSION" });
      for (const token of [tokenFor("alice"), ...tokens]) {
        await assert.rejects(connect(t, host, { token: token.slice(0, -3) }), /signature is wrong|not a JWT/);
      }

      const client = await connect(t, host);
      await client.admin.createTopic("orders");
      const producer = client.producer({ retries: 0 });
      const acknowledged = [];
      const send = async (size, count) => {
        for (let sent = 0; sent < count; sent++) {
          const body = randomBytes(size);
          await producer.send({ topic: "orders", body });
          acknowledged.push(hash("sha256", body));
        }
      };
      // These producers have sends in flight at the kill.
      const endless = Promise.allSettled([20_000, ...Array(8).fill(100)].map((size) => send(size, Infinity)));
      await Promise.all([send(4 * MIB, 2), send(100, 20)]);
      await host.kill();
      await Promise.all([endless, client.close({ timeout: 0 }).catch(() => undefined)]);

      const restarted = await connect(t, await start(t, runtime, options, host.home));
      const stored = await read(restarted, "orders", ({ body }) => hash("sha256", body));
      assert.deepEqual(
        acknowledged.filter((digest) => !stored.includes(digest)),
        [],
      );
      assert.equal(new Set(stored).size, stored.length);
    });
  }

  test("an alarm starts a stopped Durable Object to deliver a delayed message", async (t) => {
    const host = await start(t, "workerd", { ...OPEN_ACCESS, idleTimeout: 100 });
    const client = await connect(t, host);
    await client.admin.createTopic("later");
    assert.ok((await host.get("/state")).alarm > Date.now(), "an alarm would restart a crashed broker");
    const deliverAt = new Date(Date.now() + 4000);
    await client.producer().send({ topic: "later", body: "due", deliverAt });
    await client.close();
    await waitFor("the broker to stop without an alarm", async () => (await host.get("/state")).alarm === null);
    const stoppedAt = new Date();
    const [storedAt] = await read(await connect(t, host), "later", (message) => message.storedAt, 1);
    assert.ok(deliverAt <= storedAt && storedAt < stoppedAt, `delivered at ${storedAt.toISOString()}`);
  });

  test("a Durable Object keeps its alarm through more failed starts than the platform retries", async (t) => {
    const test = { maxAlarmMs: 100, failedStarts: 8 };
    const host = await start(t, "workerd", { ...OPEN_ACCESS, idleTimeout: 100, test });
    const client = await connect(t, host);
    await client.admin.createTopic("later");
    await client.producer().send({ topic: "later", body: "pending", delay: 3_600_000 });
    await client.close();
    await waitFor("a start after the failures", async () => (await host.get("/state")).starts > 1 + test.failedStarts);
  });

  test("a Durable Object stops although its watchdog alarm fires within idleTimeout", async (t) => {
    const host = await start(t, "workerd", { ...OPEN_ACCESS, idleTimeout: 1500, test: { maxAlarmMs: 100 } });
    await (await connect(t, host)).close();
    await waitFor("the broker to stop", async () => (await host.get("/state")).alarm === null);
  });

  test("a new Durable Object's defaults fit the Free plan, and an existing one keeps its limits", async (t) => {
    const limits = async (options, home) => {
      const host = await start(
        t,
        "workerd",
        { ...OPEN_ACCESS, settings: { cleanResourceInterval: 100 }, ...options },
        home,
      );
      const client = await connect(t, host);
      await client.admin.createTopic("orders");
      const [{ queue }] = await client.admin.topicStats("orders");
      const info = await waitFor("a measurement of the disk", async () => {
        const info = await client.admin.brokerInfo(queue.broker);
        return info.commitLogDirCapacity && info;
      });
      await client.close();
      await host.kill();
      return [Number(info.maxLogBytes ?? 0), /Total : (.*?),/.exec(info.commitLogDirCapacity)[1]];
    };
    const [home, large] = [newHome("worker.mjs"), { test: { extraBytes: 600 * MIB } }];
    assert.deepEqual(await limits(large, newHome("worker.mjs")), [1024 * MIB, "9.3 GiB"]);
    assert.deepEqual(await limits({}, home), [512 * MIB, "953.6 MiB"]);
    assert.deepEqual(await limits(large, home), [512 * MIB, "953.6 MiB"], "later growth does not raise the limits");
    assert.deepEqual(await limits({ maxLogBytes: 0 }, home), [0, "9.3 GiB"]);
    assert.deepEqual(await limits({ test: { isUnmarked: true } }, home), [1024 * MIB, "9.3 GiB"], "an older store");
    assert.deepEqual(await limits({}, home), [1024 * MIB, "9.3 GiB"], "its next start");
  });

  test("a Durable Object deletes its oldest messages to stay within storageBytes", async (t) => {
    const settings = { cleanFileForciblyEnable: true };
    const host = await start(t, "workerd", { ...OPEN_ACCESS, storageBytes: 32 * MIB, settings });
    const client = await connect(t, host);
    await client.admin.createTopic("big");
    const [producer, body] = [client.producer(), randomBytes(MIB / 2)];
    for (let sent = 0; sent < 80; sent++) await producer.send({ topic: "big", body });
    const { databaseSize } = await host.get("/state");
    assert.ok(databaseSize < 32 * MIB, `${databaseSize} bytes`);
  });

  test("a new Durable Object starts from the archive of another, under the same broker name", async (t) => {
    const source = await start(t, "workerd", OPEN_ACCESS);
    const client = await connect(t, source);
    await client.admin.createTopic("orders");
    const { queue } = await client.producer().send({ topic: "orders", body: "restored" });
    const archiveUrl = `http://${new URL(source.url).host}/archive`;
    const restored = await connect(t, await start(t, "workerd", { ...OPEN_ACCESS, test: { archiveUrl } }));
    assert.deepEqual(await read(restored, "orders", (order) => [order.text(), order.queue]), [["restored", queue]]);
  });

  for (const runtime of /** @type {const} */ (["node", "workerd"])) {
    test(`the bridge in ${runtime} copies both ways, and sends its backlog without a client`, async (t) => {
      const directory = folder();
      let center = await startServerIn(directory, "127.0.0.1:0", "127.0.0.1:0");
      t.after(() => center.kill().then(directory.remove));
      const to = `ws://${center.namesrv}/ws`;
      const central = await connect(t, { url: to }, { token: undefined });
      await Promise.all(["orders", "prices"].map((topic) => central.admin.createTopic(topic)));
      await central.producer().send({ topic: "prices", body: "espresso 2.40" });

      const bridge = { name: "shop", to, out: ["orders"], in: ["prices"] };
      const idle = runtime === "workerd" ? { idleTimeout: 200 } : {};
      const host = await start(t, runtime, { ...OPEN_ACCESS, ...idle, bridge });
      const client = await connect(t, host);
      await Promise.all(["orders", "prices"].map((topic) => client.admin.createTopic(topic)));
      assert.deepEqual(await read(client, "prices", (price) => price.text(), 1), ["espresso 2.40"]);

      await central.close();
      await center.kill();
      const orders = Array.from({ length: 50 }, (_, number) => `order ${number}`);
      const producer = client.producer();
      await Promise.all(orders.map((body) => producer.send({ topic: "orders", body }, { by: "till" })));
      await client.close();
      if (runtime === "workerd") await waitFor("a retry by alarm", async () => (await host.get("/state")).starts > 1);
      center = await startServerIn(directory, center.namesrv, center.broker);
      const restarted = await connect(t, { url: to }, { token: undefined });
      assert.deepEqual(await read(restarted, "orders", (order) => order.text(), orders.length), orders);
      if (runtime === "workerd") await waitFor("the last stop", async () => (await host.get("/state")).alarm === null);
      assert.equal((await read(restarted, "orders", () => 0)).length, orders.length);
      await restarted.close();
    });
  }

  test("a Durable Object is the center of a native broker's bridge", async (t) => {
    const policies = [
      { resource: "Topic:orders", actions: ["Pub"] },
      { resource: "Topic:prices", actions: ["Sub"] },
    ];
    const open = await start(t, "workerd", OPEN_ACCESS);
    const admin = await connect(t, open);
    await Promise.all(["orders", "prices"].map((topic) => admin.admin.createTopic(topic)));
    await admin.producer().send({ topic: "prices", body: "espresso 2.40" });
    await open.kill();

    // The bridge gets only the permissions that the manual names.
    const center = await start(t, "workerd", { tokens: { secret: SECRET, policies } }, open.home);
    const tokenFile = join(center.home, "token");
    writeFileSync(tokenFile, tokenFor("shop"));
    const bridge = { name: "shop", to: center.url, out: "orders", in: "prices", "token-file": tokenFile };
    const edge = await startServer(...Object.entries(bridge).flatMap(([name, value]) => [`--bridge-${name}`, value]));
    t.after(() => edge.stop());
    const till = await connect(t, { url: `ws://${edge.namesrv}/ws` }, { token: undefined });
    await Promise.all(["orders", "prices"].map((topic) => till.admin.createTopic(topic)));
    await till.producer().send({ topic: "orders", body: "2 espressos" });
    assert.deepEqual(await read(till, "prices", (price) => price.text(), 1), ["espresso 2.40"]);
    await waitFor("the bridge's commit", async () => {
      const queues = await till.admin.consumeStats("SKYLARK_BRIDGE_shop", "orders").catch(() => []);
      return queues.some((queue) => queue.consumer === 1n);
    });
    await center.kill();
    const reader = await connect(t, await start(t, "workerd", OPEN_ACCESS, open.home));
    assert.deepEqual(await read(reader, "orders", (order) => [order.text(), order.subject]), [["2 espressos", "shop"]]);
  });

  test("the manual's server receives an order, and a second process cannot open its store", async (t) => {
    const [home, env] = [newHome(), { TOKEN_SECRET: SECRET }];
    const host = await startHost(t, "node", home, env);
    await run(process.execPath, ["send.mjs", host.url, tokenFor("alice")], { cwd: home });
    await waitFor("the order", () => host.lines.includes("2 espressos"));
    const second = run(process.execPath, ["broker.mjs"], { cwd: home, env });
    await assert.rejects(second, /data\/broker.db: it is already open in this or another process/);
    const old = run(process.execPath, ["--no-experimental-sqlite", "broker.mjs"], { cwd: home, env });
    await assert.rejects(old, /UsageError: .*has no node:sqlite; use Node 26 or later/);
  });

  test("the manual's Durable Object counts an order", async (t) => {
    const home = newHome();
    const host = await startHost(t, "workerd", home, { TOKEN_SECRET: SECRET });
    await run(process.execPath, ["send.mjs", host.url, tokenFor("alice")], { cwd: home });
    assert.equal(await host.get("/count"), 1);
  });

  test("the point-of-sale example's script loads in a CommonJS project", async () => {
    const cwd = mkdtempSync(join(project.path, "example-"));
    cpSync(join(root, "examples/point-of-sale"), cwd, { recursive: true });
    writeFileSync(join(cwd, "package.json"), '{"type": "commonjs"}');
    await assert.rejects(run(process.execPath, ["set-price.mjs"], { cwd }), /usage: .* products: espresso/);
  });

  test("the tests in hosts/in-process.mjs pass in Node", async () => {
    const cwd = newHome("in-process.mjs", "clients.mjs");
    const env = { ROOT: root, SKYLARK_BIN: binary(), NODE_NO_WARNINGS: "1" };
    const running = run(process.execPath, ["in-process.mjs"], { cwd, env, timeout: 200_000 });
    const { stdout } = await running.catch((error) => assert.fail(`${error.stdout}${error.stderr}`));
    assert.match(stdout, /^ℹ pass [1-9]/m);
  });

  test("a JavaScript broker applies the rules for claims and rooms", async (t) => {
    const policies = [
      { resource: "Topic:*", actions: ["Create", "Get"] },
      { resource: `Topic:rooms/\${grant}`, actions: ["Pub"] },
    ];
    const tokens = { secret: SECRET, requiredClaims: "azp=web", subjectClaims: "uid", policies };
    const host = await start(t, "workerd", { tokens });
    await assert.rejects(connect(t, host), /azp claim .* tokens.requiredClaims/);
    const token = tokenFor("alice", 600, { azp: "web", uid: "7", skylark: { write: ["rooms/a"] } });
    const client = await connect(t, host, { token });
    assert.equal(client.subject, "7");
    await client.admin.createTopic("rooms");
    await client.producer().send({ topic: "rooms", lite: "a", body: "x" });
    await assert.rejects(client.producer().send({ topic: "rooms", lite: "b", body: "x" }), {
      codeName: "NO_PERMISSION",
    });
  });

  test("the entry points for pages do not load the hosts' code", () => {
    for (const entry of ["index.js", "inline.js", "tab.js", "tab-worker.js", "commands.js"]) {
      // Only a client whose outbox has the `storage` option loads the SQLite modules.
      assert.deepEqual(importsOf(entry, /from "(\.[\w./-]+\.js)"/g, /^(server|cloudflare|sqlite)/), []);
      assert.deepEqual(importsOf(entry, /"(\.[\w./-]+\.js)"/g, /^(server|cloudflare)/), []);
    }
    assert.deepEqual(importsOf("server.js", /from "(\.[\w./-]+\.js)"/g, /^(sqlite|bridge)\/index/), [
      "sqlite/index.js",
    ]);
  });
});

/** Starts a broker with `options` in a new directory, or again in `home`. */
async function start(t, runtime, options, home = newHome("broker.mjs", "worker.mjs")) {
  return { ...(await startHost(t, runtime, home, { OPTIONS: JSON.stringify(options) })), home };
}

/** Connects a client, which is closed when the test ends. */
async function connect(t, { url }, options = {}) {
  const client = await connectHere({ playground: url }, { token: tokenFor("alice"), timeout: 30_000, ...options });
  t.after(() => client.close({ timeout: 0 }).catch(() => undefined));
  return client;
}

/**
 * Polls workerd's inspector for the size of the JavaScript heap and of all ArrayBuffers, garbage included.
 *
 * @returns {Promise<() => Promise<number>>} A function that stops polling, and returns the peak in bytes.
 */
async function sampleHeap(t, host) {
  const { port } = JSON.parse(host.lines.find((line) => line.includes("listen-inspector")));
  const inspector = new WebSocket(`ws://127.0.0.1:${port}/main`);
  t.after(() => inspector.terminate());
  await once(inspector, "open");
  let [peak, id] = [0, 0];
  inspector.on("message", (data) => {
    const { result } = JSON.parse(data);
    if (result?.totalSize) peak = Math.max(peak, result.totalSize + result.backingStorageSize);
  });
  const timer = setInterval(() => inspector.send(JSON.stringify({ id: ++id, method: "Runtime.getHeapUsage" })), 20);
  t.after(() => clearInterval(timer));
  return async () => {
    clearInterval(timer);
    return waitFor("a sample of the heap", () => peak);
  };
}

/** Returns the files that `entry` reaches through the imports that `pattern` finds, if their names match `filter`. */
function importsOf(entry, pattern, filter) {
  const files = new Set([entry]);
  for (const file of files) {
    // The generated bindings import none of the package's modules.
    if (file.startsWith("wasm/")) continue;
    const code = readFileSync(join(project.path, "node_modules/skylark-mq", file), "utf8");
    for (const [, name] of code.replace(/^ *(\/?\*|\/\/).*/gm, "").matchAll(pattern)) files.add(join(file, "..", name));
  }
  return [...files].filter((name) => filter.test(name));
}
