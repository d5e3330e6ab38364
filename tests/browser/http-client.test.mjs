// `skylark-mq/http` and combined streams, against real brokers.

import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { connect, createServer } from "node:net";
import { join } from "node:path";
import { after, test } from "node:test";
import { gzipSync } from "node:zlib";
import { build } from "rolldown";
import { readEvents } from "../../target/npm/skylark-mq/http/events.js";
import { follow, open, startBrokers, tokenOf } from "./http-support.mjs";
import { builtPackage, folder, launch, openPage, serve, servePackage, waitFor } from "./support.mjs";

const files = await servePackage();
const cluster = await startBrokers("--origin", files.address.slice(0, -1));
const { url, door } = cluster;
after(() => cluster.stop().finally(files.close));
const FIRST = { from: "first" };

/**
 * Starts a proxy for broker-a. `onData` decides what happens to each chunk from the broker.
 *
 * @param {import("node:test").TestContext} t
 * @param {(data: Buffer, client: import("node:net").Socket) => unknown} onData
 */
async function startProxy(t, onData) {
  const proxy = createServer((client) => {
    const server = connect(Number(new URL(url).port), "127.0.0.1");
    client.pipe(server).on("data", (data) => onData(data, client));
    client.on("error", () => server.destroy());
    server.on("error", () => client.destroy()).on("end", () => client.end());
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  t.after(() => proxy.close());
  return `http://127.0.0.1:${proxy.address().port}`;
}

test("a page's bundle of the client has at most 5,000 bytes, minified and gzipped", async (t) => {
  const home = folder();
  t.after(home.remove);
  const input = join(home.path, "page.js");
  writeFileSync(
    input,
    `export { createClient, HttpError } from ${JSON.stringify(join(builtPackage(), "http/index.js"))}`,
  );
  const { output } = await build({ input, write: false, output: { minify: true } });
  const { length } = gzipSync(output[0].code);
  t.diagnostic(`${length} bytes`);
  assert.ok(length <= 5000, `${length} bytes`);
  assert.deepEqual([output.length, output[0].imports], [1, []]);
  assert.doesNotMatch(output[0].code, /receipt/);
});

test("events survive any chunk boundary, and a partial event is dropped", async () => {
  const bytes = Buffer.from(': keep-alive\nid: 1\n\nid: 2\ndata: "é\u2028😀"\n\nid: 3\ndata: 3\n');
  const body = ReadableStream.from([...bytes].map((byte) => Uint8Array.of(byte)));
  const events = [];
  await readEvents(new Response(body, { headers: { "content-type": "text/event-stream" } }), (it) =>
    events.push(...it),
  );
  assert.deepEqual(events, [{ id: "1" }, { id: "2", data: "é\u2028😀" }]);
});

test("a send whose response is lost is stored once, with all its fields", async (t) => {
  let responses = 0;
  const client = open(t, await startProxy(t, (data, to) => (responses++ === 0 ? to.destroy() : to.write(data))));
  const fields = { tag: "a+b", keys: ["k1", "k2"], orderKey: "o", properties: { "x&y": "ü =" } };
  const sub = "auth0|1";
  const { messageId } = await client.send("open", Uint8Array.of(255), { sub, ...fields });
  assert.ok(responses > 1);
  for (const body of ["first", "repeat"]) await client.send("open", body, { sub, dedupKey: "订单" });
  const { messages } = await client.history("open", { sub });
  assert.deepEqual(messages, [
    { ...messages[0], ...fields, messageId, bodyBase64: "/w==", subject: "alice" },
    { ...messages[1], body: "first" },
  ]);
});

test("a reader starts at the last messages, pages backward and resumes from a cursor", async (t) => {
  const client = open(t, door);
  assert.deepEqual(await client.history("open/pages"), { messages: [], more: false });
  const bodies = Array.from({ length: 45 }, (_, n) => `${n}`);
  for (const body of bodies) await client.send("open/pages", body);
  const newer = await client.history("open/pages", { limit: 40 });
  const older = await client.history("open/pages", { limit: 5, before: newer.messages[0].offset });
  assert.deepEqual([newer.more, older.more], [true, false]);
  assert.deepEqual(
    [...older.messages, ...newer.messages].map(({ body }) => body),
    bodies,
  );
  const last = follow(client, "open/pages", { from: { last: 2 } });
  await last.received(2);
  const { cursor } = last.subscription;
  await client.send("open/pages", "new", { tag: "t" });
  assert.deepEqual(await last.received(3), ["43", "44", "new"]);
  for (const options of [{ after: cursor }, { after: newer.messages[39].cursor }, { from: new Date(0), tags: ["t"] }]) {
    assert.deepEqual(await follow(client, "open/pages", options).received(1), ["new"]);
  }
});

test("a position that no longer exists is reported as a gap", async (t) => {
  const client = open(t, url);
  const create = () => cluster.cli("topic create open-gap --type LITE -b broker-a");
  await create();
  for (const body of ["read", "lost"]) await client.send("open-gap/a", body);
  const [{ cursor }] = (await client.history("open-gap/a")).messages;
  await cluster.cli("topic delete open-gap --yes");
  await create();
  await client.send("open-gap/a", "new");
  const gaps = [];
  assert.deepEqual(await follow(client, "open-gap/a", { after: cursor, onGap: (it) => gaps.push(it) }).received(1), [
    "new",
  ]);
  assert.deepEqual(gaps, [{ queue: 0, from: 1, to: 2 }]);
  const { messages, more } = await client.history("open-gap/a");
  assert.deepEqual([messages.length, more], [1, false]);
});

test("a handler's error neither repeats its message nor opens another stream", async (t) => {
  const client = open(t, url);
  for (const body of ["not json", "1"]) await client.send("open/json", body);
  const { mock } = t.mock.method(globalThis, "fetch");
  const values = [];
  client.subscribe("open/json", ({ body }) => values.push(JSON.parse(body)), FIRST);
  client.subscribe("open/json", async ({ body }) => values.push(JSON.parse(await body)), FIRST);
  await waitFor("both handlers", () => values.length === 2);
  assert.deepEqual([client.errors.map(({ code }) => code), mock.callCount()], [["handler", "handler"], 1]);
});

for (const [name, base] of Object.entries({ broker: url, door })) {
  test(`${name}: a forbidden, invalid or missing topic is reported while the others continue`, async (t) => {
    const client = open(t, base);
    const refused = [follow(client, "secret"), follow(client, "open", { from: { last: 1 } })];
    const [missing, good] = [follow(client, `open-${name}`), follow(client, `open/${name}`, FIRST)];
    assert.deepEqual(await Promise.all(refused.map((it) => it.ended())), ["forbidden", "bad_request"]);
    await client.send(`open/${name}`, "good");
    await good.received(1);
    await waitFor("the error", () =>
      client.errors.some((it) => it.code === "not_found" && it.topic === `open-${name}`),
    );
    await cluster.cli(`topic create open-${name} -b broker-a`);
    await client.send(`open-${name}`, "late");
    assert.deepEqual([await missing.received(1), await good.received(1)], [["late"], ["good"]]);
  });
}

test("a front door merges the large messages of two brokers, and outlasts one of them", async (t) => {
  const client = open(t, door);
  const topics = ["open/x", "open/y", "open-b/x", "open-b/y"];
  for (const topic of topics) await client.send(topic, topic.repeat(30_000));
  const readers = topics.map((topic) => follow(client, topic, FIRST));
  for (const [n, topic] of topics.entries()) assert.deepEqual(await readers[n].received(1), [topic.repeat(30_000)]);
  assert.deepEqual(client.errors, []);

  const direct = open(t, url);
  follow(direct, "open-b/x");
  await follow(direct, "open/x").started();
  assert.equal((await waitFor("the error", () => direct.errors[0])).code, "moved");

  await cluster.kill(1);
  await waitFor("the error", () => client.errors.some(({ topic }) => topic === "open-b/x"));
  await client.send("open/x", "during");
  assert.deepEqual((await readers[0].received(2)).slice(1), ["during"]);
  await cluster.start(1);
  await client.send("open-b/x", "after");
  assert.deepEqual((await readers[2].received(2)).slice(1), ["after"]);
});

test("a subscription follows its topic to a second broker, and through the restart of each", async (t) => {
  const client = open(t, door);
  await cluster.cli("topic create open-both --queues 1 -b broker-a");
  const reader = follow(client, "open-both");
  await reader.started();
  await cluster.cli("topic create open-both --queues 1 -b broker-b");
  const sent = [];
  const send = async () => {
    const body = String(sent.length);
    sent.push(body);
    return (await client.send("open-both", body)).broker;
  };
  const sendToBoth = async () => {
    for (const name of ["broker-a", "broker-b"]) await waitFor(name, async () => (await send()) === name);
    assert.deepEqual((await reader.received(sent.length)).toSorted(), sent.toSorted());
  };
  await sendToBoth();
  await cluster.kill(1);
  await waitFor("the warning", () => client.errors.some(({ message }) => message.includes("[broker-b] are delayed")));
  await cluster.start(1);
  await sendToBoth();
  await cluster.kill(0);
  await cluster.start(0);
  await sendToBoth();
});

test("a NameServer redirects to the broker of the first topic that has one", async (t) => {
  const home = folder();
  const listen = ["--listen", "127.0.0.1:0"];
  const { namesrv, stop } = await serve(folder(), ["namesrv", ...listen]);
  const broker = await serve(home, ["broker", ...listen, "--namesrv", namesrv, "--dir", join(home.path, "store")]);
  t.after(() => broker.stop().finally(stop));
  const client = open(t, `http://${namesrv}`, { token: undefined });
  await waitFor("the broker", () => client.send("news", "x").catch(() => false));
  follow(client, "missing");
  assert.deepEqual(await follow(client, "news", FIRST).received(1), ["x"]);
});

test("limits and invalid arguments are refused with their cause", async (t) => {
  const client = open(t, url);
  await cluster.cli("topic create open-wide --queues 63 -b broker-a");
  const readers = ["open-wide", "open/fits", "open/extra"].map((topic) => follow(client, topic));
  assert.equal(await readers[2].ended(), "conflict");
  await readers[1].started();
  assert.throws(() => follow(client, "open/.."), /invalid topic/);
  assert.throws(() => follow(client, "open", { lite: "a" }), /unknown option lite/);
  assert.throws(() => follow(client, "open", { tags: ["x".repeat(12_000)] }), RangeError);
  await assert.rejects(client.send("open/a", {}), /JSON.stringify/);
  await assert.rejects(client.send("secret", "x"), { code: "forbidden" });
  for (const [path, hint, headers] of [
    [`?${Array.from({ length: 65 }, (_, n) => `follow.${n}=open`).join("&")}`, /at most 64/],
    ["?follow.a%0A=open", /letters and digits/],
    ["?follow.a=open&follow.a=open", /twice/],
    ["?follow.a=open", /lastEventId/, { "last-event-id": "a:0" }],
    ["open/a?last=1001", /0 to 1000/],
    ["open/a?last=1&from=first", /remove one/],
    ["open/a?before=1", /add the parameter last/],
    ["open/a?last=1&before=-1", /offset/],
  ]) {
    assert.match((await (await fetch(`${url}/topics/${path}`, { headers })).json()).message, hint);
  }
});

test("an expired token is renewed, and a sign-out closes the client", async (t) => {
  const tokens = [tokenOf("bob", { exp: Math.floor(Date.now() / 1000) + 2 }), tokenOf("bob"), null];
  const client = open(t, url, { token: () => tokens.shift() });
  const reader = follow(client, "open/renew", FIRST);
  await waitFor("the renewal", () => tokens.length === 1);
  await client.send("open/renew", "x");
  await reader.received(1);
  await assert.rejects(client.refreshToken(), { code: "signed_out" });
  assert.equal(await reader.ended(), "signed_out");
  await assert.rejects(client.send("open/renew", "y"), { code: "signed_out" });
});

test("a silent stream is replaced, and a silent call ends by timeout, signal or close", async (t) => {
  let isSilent = false;
  const proxy = await startProxy(t, (data, to) => isSilent || to.write(data));
  const client = open(t, proxy, { silenceTimeout: 700, timeout: 100 });
  const reader = follow(client, "open/silent");
  await reader.started();
  isSilent = true;
  await open(t, url).send("open/silent", "missed");
  await assert.rejects(client.send("open/a", "x"), { code: "timeout" });
  await assert.rejects(client.history("open/a", { signal: AbortSignal.timeout(1) }), { name: "TimeoutError" });
  await waitFor("the timeout", () => client.errors.some(({ code }) => code === "timeout"));
  isSilent = false;
  assert.deepEqual(await reader.received(1), ["missed"]);
  const pending = client.send("open/a", "x");
  client.close();
  await assert.rejects(pending, { code: "closed" });
});

test("a page without chained timers recovers from token failures and a restart", async (t) => {
  const browser = await launch();
  t.after(() => browser.close());
  const { page } = await openPage(browser, files.address);
  const start = async ({ url, token }) => {
    // This is stricter than Chromium's throttling: a timer that is set by a timer or its microtasks never runs.
    const native = setTimeout;
    let isInTimer = false;
    const run = async (callback) => {
      isInTimer = true;
      callback();
      for (let turn = 0; turn < 100; turn++) await undefined;
      isInTimer = false;
    };
    globalThis.setTimeout = (callback, ms) => (isInTimer ? 0 : native(run, ms, callback));
    const { createClient } = await import("/http/index.js");
    let calls = 0;
    const client = createClient(url, { token: () => (calls++ < 2 ? Promise.reject(new Error("away")) : token) });
    Object.assign(globalThis, { client, bodies: [] });
    client.subscribe("open/page", ({ body }) => globalThis.bodies.push(body), { from: "first" });
  };
  const received = (text) => waitFor(text, async () => (await page.evaluate("bodies.join()")) === text);
  await open(t, url).send("open/page", "before");
  await page.evaluate(start, { url, token: tokenOf("carol") });
  await received("before");
  await cluster.kill(0);
  await Promise.all([page.evaluate('client.send("open/page", "after")'), cluster.start(0)]);
  await received("before,after");
});
