// `Commands.operator` on Skylark's servers.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { randomBytes } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { pathToFileURL } from "node:url";
import { promisify } from "node:util";
import { deflateSync, gunzipSync } from "node:zlib";
import { WebSocket } from "ws";
import {
  allPages,
  createTopic,
  makeDeadLetters,
  numbered,
  openCommands,
  sendAll,
  testCommonOperations,
  texts,
} from "./operator-support.mjs";
import {
  builtPackage,
  connectHere,
  folder,
  root,
  sendRaw,
  startCluster,
  startGateway,
  startServer,
  waitFor,
} from "./support.mjs";

const { connect } = await import(pathToFileURL(join(builtPackage(), "index.js")));
const server = await startServer();
const client = await connectHere(server, { timeout: 20_000 });
const commands = await openCommands(server.playground);
const { operator } = commands;
const single = { commands, operator, client };
after(async () => {
  await client.close();
  await server.stop();
});

testCommonOperations("Skylark", single);

test("pages of two brokers omit and repeat nothing, although many messages share a store time", async (t) => {
  const masters = await startCluster("masters");
  const pair = { client: await connectHere(masters), operator: (await openCommands(masters.playground)).operator };
  t.after(() => pair.client.close().then(() => masters.stop()));
  await createTopic(pair, "spread", 3);
  const [producer, bodies] = [pair.client.producer(), numbered(600)];
  for (let start = 0; start < bodies.length; start += 50) {
    await producer.sendBatch(bodies.slice(start, start + 50).map((body) => ({ topic: "spread", body })));
  }
  const pages = await allPages((cursor) => pair.operator.listMessages("spread", { limit: 37, cursor }));
  const messages = pages.flatMap((page) => page.messages);
  const times = messages.map(({ storedAt }) => storedAt.getTime());
  assert.equal(new Set(messages.map(({ queue }) => queue.broker)).size, 2);
  assert.ok(new Set(times).size < times.length / 2);
  assert.deepEqual(
    times,
    times.toSorted((a, b) => b - a),
  );
  assert.deepEqual(texts(messages).sort(), bodies.toSorted());

  // This connection cannot reach the second broker until `isCut` is cleared.
  const [, cut] = (await pair.operator.describeTopic("spread")).brokers;
  let isCut = true;
  const resolve = (address) => {
    if (isCut && address === cut.address) throw new Error("the link is down");
    return `ws://${address}/ws?token=${masters.token}`;
  };
  const partial = (await openCommands(masters.playground, { resolve })).operator;
  const first = await partial.listMessages("spread", { limit: 20 });
  assert.deepEqual(
    first.failures.map(({ server }) => server),
    [cut.broker],
  );
  assert.match(first.failures[0].message, /the link is down/);
  await assert.rejects(partial.deleteTopic("spread"), /nothing was changed/);
  isCut = false;
  const rest = await partial.listMessages("spread", { limit: 1000, cursor: first.older });
  assert.deepEqual(texts([...first.messages, ...rest.messages]).sort(), bodies.toSorted());
  assert.deepEqual((await partial.listMessages("spread", { cursor: first.newer })).messages, []);

  await partial.applyTopic(await partial.planTopic("spread", { perm: 2 }, { brokers: [cut.broker] }));
  const readable = await allPages((cursor) => partial.listMessages("spread", { limit: 1000, cursor }));
  const expected = messages.filter(({ queue }) => queue.broker !== cut.broker);
  assert.deepEqual(texts(readable.flatMap((page) => page.messages)), texts(expected));
  assert.match(readable[0].failures[0].message, /NO_PERMISSION/);
});

test("a page of 1,000 queues reads only the queues that it needs, over one connection per server", async () => {
  await createTopic(single, "many", 1000);
  const bodies = numbered(1000);
  await sendAll(client, "many", bodies);
  let [sockets, requests] = [0, 0];
  class CountingSocket extends WebSocket {
    constructor(url) {
      super(url);
      sockets += 1;
    }
    send(data) {
      requests += 1;
      super.send(data);
    }
    // Lets the pool keep the connection between calls.
    unref() {
      this.once("open", () => this._socket.unref());
    }
  }
  const counted = (await openCommands(server.playground, { WebSocket: CountingSocket })).operator;
  const first = await counted.listMessages("many");
  const second = await counted.listMessages("many", { cursor: first.older });
  assert.deepEqual(texts([...first.messages, ...second.messages]), bodies.slice(-100).reverse());
  assert.equal(sockets, 2);
  assert.ok(requests < 200, `${requests} requests`);
});

test("a page of large messages ends early, and the next page continues", async () => {
  await createTopic(single, "large", 2);
  const body = (index) => Buffer.concat([Buffer.of(index), Buffer.alloc(index % 4 === 0 ? 10 : 4_000_000, 7)]);
  const producer = client.producer();
  for (let index = 0; index < 14; index++) await producer.send({ topic: "large", body: body(index) });
  const pages = await allPages((cursor) => operator.listMessages("large", { cursor }));
  const sizes = pages.map(({ messages }) => messages.reduce((sum, message) => sum + message.body.length, 0));
  assert.ok(pages.length > 1 && Math.max(...sizes) < 37 << 20, String(sizes));
  const messages = pages.flatMap((page) => page.messages).reverse();
  assert.deepEqual(
    messages.map((message, index) => body(index).equals(message.body)),
    Array(14).fill(true),
  );
});

test("a filtered scan is bounded, and can be continued and canceled", async () => {
  await createTopic(single, "haystack", 1);
  await client.producer().sendBatch(["needle", ...numbered(2500)].map((body) => ({ topic: "haystack", body })));
  const pages = await allPages((cursor) => operator.listMessages("haystack", { contains: "NEEDLE", cursor }));
  assert.deepEqual(
    pages.map(({ scanned, remaining, messages }) => [scanned, remaining, texts(messages)]),
    [
      [2000, 501, []],
      [501, 0, ["needle"]],
    ],
  );
  const controller = new AbortController();
  const scan = operator.listMessages("haystack", { contains: "needle", signal: controller.signal });
  controller.abort(new Error("canceled by the user"));
  await assert.rejects(scan, /canceled by the user/);
});

test("bodies are decompressed, and an unreadable body does not fail its page", async () => {
  const { vectors } = JSON.parse(readFileSync(join(root, "tests/golden/compression-vectors.json"), "utf8"));
  const vector = (codec) => {
    const { sysFlag, gzippedBody } = vectors.find((entry) => entry.codec === codec && entry.content === "json");
    return { sysFlag, body: gunzipSync(Buffer.from(gzippedBody, "base64")) };
  };
  const random = randomBytes(100_000);
  const zlib = (body) => ({ sysFlag: 0x301, body });
  const unreadable = [zlib(Buffer.from("not zlib")), zlib(deflateSync(Buffer.alloc(17 << 20)))];
  await createTopic(single, "packed", 1);
  for (const record of [vector("LZ4"), vector("ZSTD"), zlib(deflateSync(random)), ...unreadable]) {
    await sendRaw(server, { topic: "packed", ...record });
  }
  const [oversized, corrupt, inflated, zstd, lz4] = (await operator.listMessages("packed")).messages;
  assert.deepEqual([lz4.json().length, zstd.json().length, inflated.bodyError], [100, 100, null]);
  assert.ok(random.equals(inflated.body));
  assert.match(oversized.bodyError, /exceeds 16777216 bytes/);
  assert.match(corrupt.bodyError, /cannot decompress the body as zlib/);
  assert.equal(Buffer.from(corrupt.body).toString(), "not zlib");
  assert.throws(() => corrupt.text(), { codeName: "BODY_UNREADABLE" });
});

test("a canceled resend records its progress, so the next one resends only the rest", async () => {
  await createTopic(single, "refunds", 1);
  await client.producer().sendBatch(numbered(30).map((body) => ({ topic: "refunds", body })));
  await makeDeadLetters(single, "refunds", "payments", 30);
  const controller = new AbortController();
  const onProgress = (resent) => resent >= 5 && controller.abort();
  const first = await operator.resendDeadLetters("payments", "pending", { signal: controller.signal, onProgress });
  assert.deepEqual(first, { selected: 30, resent: 6, failures: [] });
  const reports = [];
  await operator.resendDeadLetters("payments", "pending", { onProgress: (...report) => reports.push(report) });
  assert.deepEqual(
    reports,
    numbered(25).map((_, resent) => [resent, 24]),
  );
  const { pending, total } = (await operator.countDeadLetters()).groups.find(({ group }) => group === "payments");
  assert.deepEqual([pending, total], [0, 30]);
});

test("a message's trace and outcomes show what each group did with it", async (t) => {
  await createTopic(single, "traced", 1);
  const [tracing, bystander] = [await connectHere(server, { trace: true }), await connectHere(server)];
  t.after(() => bystander.close());
  await sendAll(client, "traced", ["earlier"]);
  const sent = await tracing.producer({ group: "sellers" }).send({ topic: "traced", body: "x", tag: "red" });
  const consumer = tracing.consumer("traced", { group: "readers", from: "first" });
  for (let count = 0; count < 2; count++) (await consumer.next()).value.ack();
  await tracing.close();
  await bystander.consumer("traced", { group: "picky", from: "last", tags: "blue || green" }).ready;
  await operator.applyGroup(await operator.planGroup("idle", {}, { create: true }));
  await operator.applyReset(await operator.planReset("idle", "earliest", { topics: ["traced"] }));

  const { enabled, records } = await operator.traceMessage(sent.messageId);
  assert.equal(enabled, true);
  assert.deepEqual(
    records.map(({ type, group, success, reconsumeTimes }) => [type, group, success, reconsumeTimes]),
    [
      ["Pub", "sellers", true, undefined],
      ["SubBefore", "readers", undefined, 0],
      ["SubAfter", "readers", true, 0],
    ],
  );
  const message = await operator.getMessage(sent);
  const outcomes = async () => (await operator.messageOutcomes(message)).groups;
  await waitFor("all groups", async () => (await outcomes())[1]?.status === "filtered");
  assert.deepEqual(
    (await outcomes()).map(({ group, state, ahead }) => [group, state, ahead]),
    [
      ["idle", "pending", 1],
      ["picky", "filtered", 0],
      ["readers", "consumed", 0],
    ],
  );
});

test("a trace includes transactions, and the shorter records of old clients", async () => {
  const lines = [
    ["EndTransaction", 1000, "region", "payers", "paid", "ID1", "", "", "host", 2, "tx", "COMMIT_MESSAGE", false],
    ["SubBefore", 2000, "region", "readers", "request", "ID1", 3, ""],
    ["SubAfter", "request", "ID1", 40, false, "", 4],
    ["SubBefore", 2000, "region", "readers", "request", "ID2", 0, ""],
  ];
  const body = lines.map((fields) => `${fields.join("\u0001")}\u0002`).join("");
  await client.producer().send({ topic: "RMQ_SYS_TRACE_TOPIC", keys: ["ID1", "ID2"], body });
  const { records } = await operator.traceMessage("ID1");
  assert.deepEqual(
    records.map(({ clientHost: _, ...record }) => record),
    [
      { type: "EndTransaction", at: new Date(1000), group: "payers", transactionState: "COMMIT_MESSAGE" },
      { type: "SubBefore", at: new Date(2000), group: "readers", reconsumeTimes: 3 },
      { type: "SubAfter", at: new Date(2040), group: "readers", duration: 40, success: false, reconsumeTimes: 3 },
    ],
  );
});

test("invalid arguments are rejected with their cause", async () => {
  await createTopic(single, "strict", 4);
  const { newer } = await operator.listMessages("strict");
  const foreign = { queue: { topic: "strict", broker: "broker-a", id: 0 }, offset: 0 };
  const calls = [
    [() => operator.planTopic("strict", { readQueueNums: 2 }), /unknown setting "readQueueNums"/],
    [() => operator.planTopic("strict", { readQueues: "2" }), /invalid readQueues: expected an integer/],
    [() => operator.planTopic("strict", { writeQueues: 8 }), /8 write queues but only 4 read queues/],
    [() => operator.planGroup("", {}), /invalid group/],
    [() => operator.planReset("readers", new Date(Number.NaN)), /invalid reset target/],
    [() => operator.applyTopic({ topic: "strict", brokers: [] }), /invalid plan/],
    [() => operator.listMessages("other", { cursor: newer }), /invalid cursor/],
    [() => operator.listMessages("strict", { limit: 0 }), /from 1 to 1000/],
    [() => operator.resendDeadLetters("billing", [foreign]), /not a dead letter of group billing/],
    [() => operator.grant("alice", ["Topic:strict"], ["Publish"]), /invalid action/],
  ];
  for (const [call, message] of calls) await assert.rejects(call, { name: "UsageError", message });
});

test("a signed-in super user manages users, but cannot remove the last super user", async (t) => {
  const home = folder();
  const settings = join(home.path, "broker.conf");
  const initial = JSON.stringify({ username: "root", password: "root secret" });
  writeFileSync(settings, `authenticationEnabled=true\nauthorizationEnabled=true\ninitAuthenticationUser=${initial}\n`);
  const secured = await startServer("-c", settings);
  t.after(() => secured.stop().then(home.remove));
  const signIn = async (accessKey, secretKey) =>
    (await openCommands(`tcp://${secured.namesrv}`, { accessKey, secretKey })).operator;
  await assert.rejects((await signIn("root", "wrong")).listUsers(), { name: "RefusedError" });
  const admin = await signIn("root", "root secret");
  const alice = async () => (await admin.listUsers()).users.find(({ user }) => user === "alice");

  const { servers } = await admin.createUser("alice", { password: "first" });
  assert.deepEqual((await admin.createUser("alice", { password: "first" })).servers, servers);
  await assert.rejects(admin.createUser("alice", { password: "second" }), /The user is existed/);
  await admin.grant("alice", ["topic:orders"], ["Pub", "Sub"]);
  await admin.grant("alice", ["Topic:orders"], ["Get"]);
  await admin.revoke("alice", ["Topic:orders"], ["Pub"]);
  const permission = { resource: "Topic:orders", actions: ["Sub", "Get"], allow: true, sourceIps: [], fallback: false };
  assert.deepEqual((await alice()).permissions, [permission]);
  await assert.rejects((await signIn("alice", "first")).listUsers(), { codeName: "NO_PERMISSION" });

  await admin.applyTopic(await admin.planTopic("orders", {}, { create: true }));
  const { queue } = (await admin.describeTopic("orders")).queues[0];
  const producer = await connect(`tcp://${secured.namesrv}`, { accessKey: "root", secretKey: "root secret" });
  await producer.producer().send({ topic: "orders", body: "private" }, { queue });
  const secret = await producer.producer().send({ topic: "salaries", body: "secret" });
  await producer.close();
  const reader = await signIn("alice", "first");
  await assert.rejects(reader.listMessages("orders"), { codeName: "NO_PERMISSION" });
  await admin.grant("alice", ["Group:TOOLS_CONSUMER"], ["Sub"]);
  assert.deepEqual(texts((await reader.listMessages("orders")).messages), ["private"]);
  const neighborsFor = async (user) =>
    (await user.getMessageStorage({ queue, offset: 0 })).neighbors.map((it) => it.queue.topic);
  await waitFor("the neighbor", async () => (await neighborsFor(admin)).includes("salaries"));
  assert.deepEqual(await neighborsFor(reader), []);
  await assert.rejects(reader.getMessageStorage(secret), { codeName: "NO_PERMISSION" });

  await admin.updateUser("alice", { type: "super", enabled: false });
  for (const change of [{ enabled: false }, { type: "normal" }]) {
    await assert.rejects(admin.updateUser("root", change), /root is the only enabled super user/);
  }
  await assert.rejects(admin.deleteUser("root"), /root is the only enabled super user/);
  await admin.deleteUser("alice");
  assert.equal(await alice(), undefined);
});

test("a failure names the flag that the gateway lacks", async (t) => {
  const gateway = await startGateway(server);
  t.after(() => gateway.stop());
  await assert.rejects((await openCommands(gateway.playground)).operator.listGroups(), /--allow [^;]+$/);
});

test("idle connections do not keep a process alive", async () => {
  const script = `
    const { openCommands } = await import(${JSON.stringify(pathToFileURL(join(builtPackage(), "commands.js")))});
    for (const url of process.argv.slice(1)) await (await openCommands(url)).operator.listGroups();
    console.log(process.getActiveResourcesInfo().filter((name) => /TCP|Timeout/.test(name)).length);`;
  const args = ["--input-type=module", "--eval", script, server.playground, `tcp://${server.namesrv}`];
  assert.equal((await promisify(execFile)(process.execPath, args)).stdout, "0\n");
});

test("a resend that loses its leader continues on the next one without repeating its last batch", async (t) => {
  const cluster = await startCluster("raft");
  const own = { client: await connectHere(cluster), operator: (await openCommands(cluster.playground)).operator };
  t.after(() => own.client.close().then(() => cluster.stop()));
  await createTopic(own, "orders", 1);
  await sendAll(own.client, "orders", numbered(60));
  await makeDeadLetters(own, "orders", "billing", 60);
  const [{ address }] = (await own.operator.describeTopic("orders")).brokers;
  const { pid } = cluster.brokers.find((broker) => broker.address === address);
  const onProgress = (resent) => resent === 25 && process.kill(pid, "SIGKILL");
  const first = await own.operator.resendDeadLetters("billing", "pending", { onProgress });
  assert.deepEqual([first.resent >= 25 && first.resent < 60, first.failures.length], [true, 1]);

  let resent = first.resent;
  await waitFor("a resend on the new leader", async () => {
    const result = await own.operator.resendDeadLetters("billing", "pending").catch(() => null);
    resent += result?.resent ?? 0;
    return result?.failures.length === 0;
  });
  assert.equal(resent, 60);
  assert.equal((await own.operator.listDeadLetters("billing")).pending, 0);
});
