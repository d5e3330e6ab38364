// The outbox in a SQLite file, in Node, Deno and Bun (DEL-14).

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { after, test } from "node:test";
import { pathToFileURL } from "node:url";
import { installRuntime } from "./install.mjs";
import { readAll, startNetwork } from "./outbox-network.mjs";
import { builtPackage, connectHere, folder, startServer, startServerIn } from "./support.mjs";

const FLAGS = {
  node: ["--no-warnings"],
  deno: ["run", "--cached-only", "--no-config", "--allow-net=127.0.0.1", "--allow-read", "--allow-write"],
  bun: ["run", "--no-install"],
};

const home = folder();
let server = await startServerIn(home, "127.0.0.1:0", "127.0.0.1:0");
after(() => server.stop());

/** Creates a topic, a network that is down, and a function that starts the program with the same file each time. */
async function setUp(
  /** @type {import("node:test").TestContext} */ t,
  /** @type {string} */ topic,
  runtime = "node",
  currentServer = () => server,
) {
  const network = await startNetwork(t, currentServer());
  const withReader = async (use) => {
    const reader = await connectHere(currentServer(), { timeout: 30_000 });
    return use(reader).finally(() => reader.close());
  };
  await withReader((reader) => reader.admin.createTopic(topic, { readQueues: 4, writeQueues: 4 }));
  const start = (messages = [], options = {}) => {
    const entry = pathToFileURL(join(builtPackage(), "index.js")).href;
    const job = { entry, urls: network.urls, storage: join(home.path, `${topic}.db`), messages, options };
    const args = [...FLAGS[runtime], join(import.meta.dirname, "outbox-script.mjs"), JSON.stringify(job)];
    const env = { HOME: home.path, DENO_NO_UPDATE_CHECK: "1", DO_NOT_TRACK: "1" };
    const child = spawn(installRuntime(runtime), args, { env, stdio: ["ignore", "pipe", "inherit"] });
    const exited = once(child, "exit").then(([code]) => code);
    const kill = () => child.kill("SIGKILL") && exited;
    t.after(kill);
    const line = Promise.race([once(createInterface(child.stdout), "line").then(([line]) => line), exited]);
    return { line, exited, kill };
  };
  const storedBodies = () =>
    withReader(async (reader) => (await readAll(reader, topic)).map((message) => message.text().trimEnd()));
  return { network, start, storedBodies };
}

test("each message is stored once and in order, across cut links and kills of the process and the broker", async (t) => {
  const { network, start, storedBodies } = await setUp(t, "faults");
  const kinds = { a: { by: "a" }, b: { by: "b", idempotencyKey: "same" }, lite: { lite: "name" }, any: {} };
  const bodiesOf = (kind) => Array.from({ length: 60 }, (_, index) => `${kind} ${index}`);
  const messages = Object.entries(kinds).flatMap(([kind, fields]) =>
    bodiesOf(kind).map((body) => ({ topic: "faults", body, ...fields })),
  );
  messages.unshift(
    { topic: "faults", body: "delayed", delay: 1 },
    { topic: "faults", body: "large", padding: 4 << 20 },
  );
  let program = start(messages);
  assert.equal(await program.line, "saved");
  network.isUp = true;
  const restartProgram = async () => {
    await program.kill();
    program = start();
  };
  const restartBroker = async () => {
    await server.kill();
    server = await startServerIn(home, server.namesrv, server.broker);
  };
  for (const fault of [undefined, restartProgram, undefined, restartBroker, restartProgram]) {
    const cut = await network.loseAck(fault === restartBroker ? 3 : 0);
    await fault?.();
    cut();
  }
  assert.equal(await program.exited, 0);
  const stored = await storedBodies();
  assert.deepEqual(stored.toSorted(), messages.map(({ body }) => body).toSorted());
  for (const kind of ["a", "b", "lite"]) {
    assert.deepEqual(
      stored.filter((body) => body.startsWith(`${kind} `)),
      bodiesOf(kind),
    );
  }
});

for (const runtime of Object.keys(FLAGS)) {
  test(`${runtime}: one process has the file at a time, and the next one continues`, async (t) => {
    const { network, start, storedBodies } = await setUp(t, runtime, runtime);
    network.isUp = true;
    const lost = network.loseAck();
    const first = start(
      ["1", "2"].map((body) => ({ topic: runtime, body, by: "key" })),
      { timeout: 60_000 },
    );
    await lost;
    assert.match(await start().line, /^STORAGE_LOCKED: cannot open .*already open/);
    await first.kill();
    assert.equal(await start().exited, 0);
    assert.deepEqual(await storedBodies(), ["1", "2"]);
  });
}

test("a broker at its limit of lanes still gets the messages", async (t) => {
  const config = join(home.path, "limited.conf");
  writeFileSync(config, "maxTransientLanes=0");
  const limited = await startServer("--config", config);
  t.after(() => limited.stop());
  const { network, start, storedBodies } = await setUp(t, "limited", "node", () => limited);
  network.isUp = true;
  const lost = network.loseAck();
  const program = start(["1", "2"].map((body) => ({ topic: "limited", body, by: "key" })));
  (await lost)();
  assert.equal(await program.exited, 0);
  assert.deepEqual(await storedBodies(), ["1", "1", "2"]);
});

test("each user has a separate outbox in the file", async (t) => {
  const { network, start, storedBodies } = await setUp(t, "users");
  const alice = { accessKey: "alice", secretKey: "secret of alice" };
  const first = start([{ topic: "users", body: "alice", by: "key" }], alice);
  await first.line;
  await first.kill();
  network.isUp = true;
  await start([{ topic: "users", body: "anonymous", by: "key" }]).exited;
  await start([], alice).exited;
  assert.deepEqual(await storedBodies(), ["anonymous", "alice"]);
});

test("erase deletes the pending messages", async (t) => {
  const { network, start, storedBodies } = await setUp(t, "erased");
  assert.equal(await start([{ topic: "erased", body: "old" }], { erase: true }).exited, 0);
  network.isUp = true;
  assert.equal(await start([{ topic: "erased", body: "new" }]).exited, 0);
  assert.deepEqual(await storedBodies(), ["new"]);
});

test("a refused message stays until it is discarded, and later messages pass it", async (t) => {
  const { network, start, storedBodies } = await setUp(t, "refusals");
  network.isUp = true;
  const tooLate = { topic: "refusals", body: "refused", by: "key", properties: { TIMER_DELAY_SEC: "999999999" } };
  assert.equal(await start([tooLate, { topic: "refusals", body: "later", by: "key" }]).exited, 0);
  assert.deepEqual(await storedBodies(), ["later"]);
  assert.match(await start([], { discard: true }).line, /^discarded refused: .*timer/i);
  assert.equal(await start([], { discard: true }).line, "saved");
});
