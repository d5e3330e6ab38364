// Tests of `skylark-mq/server` that need the broker in their own process. hosts.test.mjs runs them in Node.

import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { randomBytes, randomUUID } from "node:crypto";
import { on, once } from "node:events";
import { createReadStream, readFileSync, statSync, writeFileSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { gunzipSync } from "node:zlib";
import { connect, liteName } from "skylark-mq";
import { openBroker } from "skylark-mq/server";
import { WebSocket, WebSocketServer } from "ws";
import { OPEN_ACCESS, read, SECRET, tokenFor } from "./clients.mjs";

const MIB = 1 << 20;
const [AUTHENTICATE, PULL, SUCCESS, NO_PERMISSION, FLOW_CONTROL] = [190_005, 11, 0, 16, 215];
const INBOX = {
  secret: SECRET,
  policies: [
    // biome-ignore lint/suspicious/noTemplateCurlyInString: this is the syntax of a policy.
    { resource: "Topic:inbox/${sub}", actions: ["Sub"] },
    { resource: "Topic:orders", actions: ["Pub"] },
  ],
};

test("a token holder has only the role's permissions", async (t) => {
  const { broker, url } = await serve(t, { tokens: INBOX });
  const local = await broker.connect();
  await Promise.all(["inbox", "orders"].map((topic) => local.admin.createTopic(topic)));
  for (const user of ["auth0|12", "auth0|1"]) {
    await local.producer().send({ topic: "inbox", lite: await liteName(user), body: `for ${user}` });
  }
  const client = await closing(t, connect(url, { token: tokenFor("auth0|1") }));
  const { value } = await client.consumer("inbox", { lite: client.subject, broadcast: true, from: "first" }).next();
  assert.equal(value.text(), "for auth0|1");

  const denied = { codeName: "NO_PERMISSION" };
  const other = client.consumer("inbox", { lite: await liteName("auth0|12"), broadcast: true, from: "first" });
  const reading = other.next();
  while (!other.trouble) await setImmediate();
  assert.equal(other.trouble.codeName, denied.codeName);
  await other.close();
  assert.equal((await reading).done, true);
  await assert.rejects(client.producer().send({ topic: "inbox", body: "x" }), denied);
  await assert.rejects(client.admin.queryMessages("inbox", "key"), denied);
  await assert.rejects(client.admin.createTopic("mine"), denied);
  await client.producer().send({ topic: "orders", body: "x" });
  assert.deepEqual(await read(local, "orders", (order) => order.subject), ["auth0|1"]);
  await assert.rejects(connect(url.replace("?gateway", ""), { token: tokenFor("a") }), /lacks "\?gateway"/);
  await assert.rejects(connect(url, { accessKey: "tokens", secretKey: "guess" }), denied);
});

test("users and revocations survive a restart, and the option replaces the role's policies", async (t) => {
  const [storage, denied] = [newPath(), { codeName: "NO_PERMISSION" }];
  const tokens = { ...INBOX, role: "web", maxConnections: 4 };
  const issue = () => tokenFor("bob", 600, { iat: Date.now() / 1000 });
  const [revoked, keys] = [issue(), { accessKey: "backend", secretKey: "password" }];
  const first = await serve(t, { storage, tokens });
  const [operator, local] = await Promise.all([first.broker.operator(), first.broker.connect()]);
  await Promise.all(["inbox", "orders"].map((topic) => local.admin.createTopic(topic)));
  await operator.createUser("backend", { password: "password" });
  await operator.grant("backend", ["Topic:inbox"], ["Pub"]);
  const bob = await closing(t, connect(first.url, { token: issue }));
  const inbox = bob.consumer("inbox", { lite: "bob", broadcast: true, from: "first" });
  for (const body of ["before", "after"]) {
    if (body === "after") await operator.disconnectSubject("web", "bob");
    await local.producer().send({ topic: "inbox", lite: "bob", body });
    assert.equal((await inbox.next()).value.text(), body);
  }
  await bob.close();
  await first.broker.close();
  await assert.rejects(first.broker.operator(), /the broker is closed/);

  // Without policies, the role keeps those of the previous start.
  for (const policies of [INBOX.policies.slice(0, 1), undefined]) {
    const { broker, url } = await serve(t, { storage, tokens: { ...tokens, policies } }, { maxPayload: MIB });
    await assert.rejects(connect(url, { token: revoked }), /its subject was disconnected/);
    await assert.rejects(connect(url, { ...keys, secretKey: "wrong" }), denied);
    await assert.rejects(connect(url.replace("?gateway", ""), keys), /lacks "\?gateway"/);
    const clients = await Promise.all([keys, keys, keys, { token: issue }].map((it) => closing(t, connect(url, it))));
    for (const client of clients) await assert.rejects(client.producer().send({ topic: "orders", body: "x" }), denied);
    const backend = await closing(t, connect(url, keys));
    await backend.producer().send({ topic: "inbox", lite: "ann", body: randomBytes(MIB) });
    await Promise.all([backend, ...clients].map((client) => client.close()));
    await broker.close();
  }
});

test("a socket can refresh its token, has at most 64 reads in flight, and closes at expiry", async (t) => {
  const { broker, url } = await serve(t, OPEN_ACCESS);
  const local = await broker.connect();
  await local.admin.createTopic("quiet");
  const address = JSON.stringify(await local.admin.route("quiet")).match(/10\.[\d.]+:10911/)[0];
  const { socket, send, next } = await openRaw(`${url}&to=${address}`);
  const offsets = { queueId: "0", queueOffset: "0", commitOffset: "0", subVersion: "0", subscription: "*" };
  const wait = { sysFlag: "6", suspendTimeoutMillis: "60000", maxMsgNums: "1" };
  const pull = () => send(PULL, "", { consumerGroup: "SKYLARK_READER", topic: "quiet", ...offsets, ...wait });
  pull();
  assert.equal((await next()).code, NO_PERMISSION);
  send(AUTHENTICATE, tokenFor("alice"));
  for (let count = 0; count < 65; count++) pull();
  assert.deepEqual([(await next()).code, (await next()).code], [SUCCESS, FLOW_CONTROL]);
  send(AUTHENTICATE, tokenFor("bob"));
  assert.match((await next()).remark, /its subject differs/);
  const closed = once(socket, "close");
  send(AUTHENTICATE, tokenFor("alice", 1.5));
  assert.match(String((await closed)[1]), /the token has expired/);
});

test("incomplete requests of one subject close only the socket that exceeds the limit", async (t) => {
  const { url } = await serve(t, OPEN_ACCESS);
  const upload = async (user) => {
    const raw = await openRaw(url);
    raw.send(AUTHENTICATE, tokenFor(user));
    assert.equal((await raw.next()).code, SUCCESS);
    const start = Buffer.alloc(10 * MIB);
    start.writeUInt32BE(12 * MIB);
    start.writeUInt32BE(100, 4);
    raw.socket.send(start);
    raw.socket.ping();
    return Promise.race(["pong", "close"].map((event) => once(raw.socket, event).then(() => event)));
  };
  assert.deepEqual([await upload("alice"), await upload("alice"), await upload("bob")], ["pong", "close", "pong"]);
});

test("a broker without tokens refuses sockets", async (t) => {
  const { broker } = await serve(t, {});
  const reasons = [];
  const socket = { send: assert.fail, close: (_, reason) => reasons.push(reason) };
  assert.throws(() => broker.accept(socket, "/?gateway"), /UsageError: .*set the broker's tokens option/);
  assert.deepEqual(reasons, ["this broker accepts no sockets"]);
});

test("invalid options are refused with their names, and leave the file unlocked", async (t) => {
  const storage = newPath();
  for (const [options, message] of [
    [{ storage: undefined }, /option storage/],
    [{ storage: ":memory:" }, /option storage: ":memory:" is not supported/],
    [{ tokens: { ...INBOX, policies: [{ resource: "Topic:a", actions: ["Write"] }] } }, /tokens.policies.*Write/],
    [{ tokens: { ...INBOX, role: "a b" } }, /tokens.role: expected/],
    [{ settings: { authenticationEnabled: false } }, /authenticationEnabled is not a broker setting that can/],
    [{ settings: { maxTopics: "many" } }, /settings.maxTopics: expected/],
    [{ maxLogBytes: 1000 }, /raise maxLogBytes to at least 9 MiB/],
    [{ residentBytes: -1 }, /option residentBytes/],
    [{ bridge: { name: "a b" } }, /option bridge.name/],
  ]) {
    await assert.rejects(openBroker({ storage, ...options }), { name: "UsageError", message });
  }
  const broker = await closing(t, openBroker({ storage }));
  await assert.rejects(openBroker({ storage }), { codeName: "STORAGE_LOCKED" });
  assert.equal(statSync(storage).mode & 0o777, 0o600);
  // Reading the file releases this process's POSIX locks on it.
  readFileSync(storage);
  const probe = `new (require("node:sqlite").DatabaseSync)(process.argv[1]).exec("BEGIN EXCLUSIVE")`;
  const other = spawnSync(process.execPath, ["-e", probe, `${storage}-lock`], { encoding: "utf8" });
  assert.match(other.stderr, /database is locked/);
  await broker.close();
  await assert.rejects(broker.connect(), /the broker is closed/);
});

test("a newer format or another kind of file is refused and not modified", async () => {
  const [newer, text] = [newPath(), newPath()];
  await (await openBroker({ storage: newer })).close();
  const database = new DatabaseSync(newer);
  database.exec("UPDATE skylark SET value = CAST('2' AS BLOB) WHERE space = 'meta'");
  database.close();
  writeFileSync(text, "some notes\n".repeat(100));
  for (const [storage, message] of [
    [newer, /a newer version of Skylark wrote it \(format 2\)/],
    [text, /not a database/],
  ]) {
    const before = readFileSync(storage);
    await assert.rejects(openBroker({ storage }), { codeName: "STORAGE", message });
    assert.ok(before.equals(readFileSync(storage)));
  }
});

test("maxLogBytes bounds the file, and a cache smaller than a message serves every kind of read", async (t) => {
  const options = { storage: newPath(), maxLogBytes: 16 * MIB, residentBytes: 0 };
  const body = randomBytes(MIB / 2);
  const writer = await closing(t, openBroker(options));
  const producer = (await writer.connect({ timeout: 30_000 })).producer();
  const times = [];
  for (let number = 0; number < 80; number++) {
    times.push(new Date());
    await producer.send({ topic: "big", body, keys: ["all", `k${number}`] }, { by: "one" });
  }
  await writer.close();
  assert.ok(statSync(options.storage).size < 20 * MIB);

  const broker = await closing(t, openBroker(options));
  const client = await broker.connect({ timeout: 30_000 });
  const offsets = await read(client, "big", (message) => body.equals(message.body) && Number(message.offset));
  assert.ok(offsets.length > 10 && offsets.length < 33, `${offsets.length} messages remain`);
  assert.deepEqual(offsets, [...times.keys()].slice(-offsets.length));
  assert.equal((await client.admin.queryMessages("big", "k71")).length, 1);
  assert.equal((await client.admin.queryMessages("big", "all", { max: 4 })).length, 4);
  const { value } = await client.consumer("big", { group: "late", from: times[75] }).next();
  assert.ok([74n, 75n].includes(value.offset));
});

test("deleted data leaves the database and its write-ahead log within a minute", async (t) => {
  const { openSqliteFile } = await import(new URL("sqlite/drivers.js", import.meta.resolve("skylark-mq/server")).href);
  t.mock.timers.enable({ apis: ["setTimeout"] });
  const path = newPath();
  const storage = await openSqliteFile(path);
  t.after(() => storage.close());
  const commit = (change) => {
    const transaction = storage.begin();
    change(transaction);
    return transaction.commit(true);
  };
  const isStored = () => [path, `${path}-wal`].some((file) => readFileSync(file).includes("secret"));
  await commit((transaction) => transaction.put("log", 0, Buffer.from("secret".repeat(20_000))));
  t.mock.timers.tick(60_000);
  await commit((transaction) => transaction.put("log", 1, Buffer.from("secret")));
  await commit((transaction) => transaction.deleteRange("log", 0, 2));
  assert.ok(isStored());
  t.mock.timers.tick(60_000);
  assert.ok(!isStored());
});

test("a topic with a retention outlives other traffic, a reopening and an import", async (t) => {
  const options = { storage: newPath(), maxLogBytes: 10 * MIB, residentBytes: 0 };
  const audit = { queues: 1, attributes: { "reserve.time": "720" } };
  const [file, body, sent] = [`${randomUUID()}.skylark`, randomBytes(MIB / 2), []];
  const identify = ({ offset, messageId }) => [offset, messageId];
  const imported = { ...options, storage: newPath(), initialArchive: () => createReadStream(file) };
  for (const store of [options, options, imported]) {
    const broker = await closing(t, openBroker(store));
    if (sent.length === 0) await (await broker.operator()).apply({ topics: { audit, clicks: { queues: 1 } } });
    const client = await broker.connect({ timeout: 30_000 });
    const producer = client.producer();
    for (let round = 0; round < 30; round++) {
      const message = { topic: "audit", lite: "ann", body: "signed in", keys: `k${sent.length}` };
      sent.push(identify(await producer.send(message)));
      await producer.send({ topic: "clicks", body });
    }
    assert.ok((await client.admin.topicStats("clicks"))[0].min > sent.length - 30);
    assert.deepEqual(await read(client, "audit", identify), sent);
    assert.deepEqual((await client.admin.queryMessages("audit", "k0")).map(identify), [sent[0]]);
    const { value } = await client.consumer("audit", { lite: "ann", broadcast: true, from: "first" }).next();
    assert.deepEqual(identify(value), sent[0]);
    await writeFile(file, broker.export());
    await broker.close();
    assert.ok(statSync(store.storage).size < 16 * MIB);
  }
});

test("the native broker imports an export, and closing the broker cancels one", async (t) => {
  const broker = await closing(t, openBroker({ storage: newPath() }));
  const client = await broker.connect();
  const { queue } = await client.producer().send({ topic: "orders", body: "exported" });
  const unread = broker.export();
  await broker.connect();
  await writeFile("store.skylark", broker.export());
  const { stderr } = spawnSync(process.env.SKYLARK_BIN, ["store", "import", "store.skylark", "--dir", "imported"]);
  assert.match(String(stderr), new RegExp(`--name ${queue.broker},`));
  assert.ok(readFileSync("imported/commitlog/00000000000000000000").includes("exported"));
  await broker.close();
  await assert.rejects(Array.fromAsync(unread), /export failed: the broker is closed/);
});

test("initialArchive creates a store with the broker's name, and never replaces one", async (t) => {
  const source = await closing(t, openBroker({ storage: newPath() }));
  const producer = (await source.connect({ timeout: 30_000 })).producer();
  // The import of these messages takes more than one transaction.
  const message = { topic: "orders", body: randomBytes(3 * MIB) };
  const { queue } = await producer.send(message);
  await producer.send(message);
  const [file, storage] = [`${randomUUID()}.skylark`, newPath()];
  await writeFile(file, source.export());

  const open = (initialArchive, maxLogBytes) => openBroker({ storage, initialArchive, maxLogBytes });
  for (const [archive, error, maxLogBytes] of [
    [file, /initialArchive: expected a function/],
    [() => file, /initialArchive: expected a function/],
    [() => createReadStream("missing"), /ENOENT/],
    [() => readFileSync(file), /needs 33554432 bytes, but maxLogBytes is 10485760/, 10 * MIB],
    [() => readFileSync(file).subarray(0, -1), /is truncated/],
  ]) {
    await assert.rejects(open(archive, maxLogBytes), error);
  }
  for (const archive of [() => createReadStream(file), () => assert.fail("the store exists")]) {
    const restored = await closing(t, open(archive));
    const brokerOf = (order) => message.body.equals(order.body) && order.queue.broker;
    const client = await restored.connect({ timeout: 30_000 });
    assert.deepEqual(await read(client, "orders", brokerOf), [queue.broker, queue.broker]);
    await restored.close();
  }
});

test("a SQLite store of the first release opens intact (STO-9)", async (t) => {
  execFileSync("tar", ["-xzf", join(process.env.ROOT, "tests/golden/stores/sqlite-670590d.tgz")]);
  const broker = await closing(t, openBroker({ storage: "golden/broker.db" }));
  const client = await broker.connect();
  const orders = Array.from({ length: 600 }, (_, number) => `order ${number} 订单`);
  assert.deepEqual(await read(client, "orders", (order) => order.text()), orders);
  const { value: next } = await client.consumer("orders", { group: "billing" }).next();
  assert.equal(next.text(), orders[200]);
  assert.deepEqual(await read(client, "large", (message) => message.text() === "0123456789".repeat(250_000)), [true]);
  const { value: lite } = await client.consumer("inbox", { lite: "alice", broadcast: true, from: "first" }).next();
  assert.equal(lite.text(), "hello");
  assert.deepEqual(await read(client, "later", (message) => message.text(), 1), ["due"]);
});

test("a SQLite store of format 2 opens with its lite topics intact (STO-9)", async (t) => {
  const storage = newPath();
  writeFileSync(storage, gunzipSync(readFileSync(join(process.env.ROOT, "tests/golden/stores/sqlite-1e6fb9d.db.gz"))));
  const broker = await closing(t, openBroker({ storage, settings: { fileReservedTime: 876_000 } }));
  const client = await broker.connect();
  for (const lite of ["ann", "bob"]) {
    let count = 0;
    for await (const message of client.consumer("inbox", { lite, broadcast: true, from: "first" })) {
      count += 1;
      assert.equal(message.text(), `${lite} ${count} 订单`);
      if (count === 100) break;
    }
    assert.equal(count, 100);
  }
});

/** Resolves with a broker or client, and closes it when the test ends. */
async function closing(t, opening) {
  const opened = await opening;
  t.after(() => opened.close());
  return opened;
}

function newPath() {
  return `${randomUUID()}.db`;
}

/** Opens a broker behind a WebSocket server until the test ends. */
async function serve(t, options, limits = {}) {
  const broker = await openBroker({ storage: newPath(), ...options });
  const server = new WebSocketServer({ host: "127.0.0.1", port: 0, ...limits }).on("connection", broker.accept);
  await once(server, "listening");
  t.after(async () => {
    await broker.close();
    server.close();
  });
  return { broker, url: `ws://127.0.0.1:${server.address().port}/mq?gateway` };
}

/** Opens a socket that sends single requests. `next` returns the header of the next response. */
async function openRaw(url) {
  const socket = new WebSocket(url);
  const messages = on(socket, "message");
  await once(socket, "open");
  let [opaque, input] = [0, Buffer.alloc(0)];
  const send = (code, body, extFields = {}) => {
    const header = JSON.stringify({ code, language: "OTHER", version: 409, opaque: ++opaque, flag: 0, extFields });
    const lengths = Buffer.alloc(8);
    lengths.writeUInt32BE(4 + header.length + body.length);
    lengths.writeUInt32BE(header.length, 4);
    socket.send(Buffer.concat([lengths, Buffer.from(header + body)]));
  };
  const next = async () => {
    while (input.length === 0) [input] = (await messages.next()).value;
    const header = JSON.parse(input.toString("utf8", 8, 8 + input.readUInt32BE(4)));
    input = input.subarray(4 + input.readUInt32BE());
    return header;
  };
  return { socket, send, next };
}
