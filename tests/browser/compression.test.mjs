// The npm package reads LZ4 and ZSTD bodies as Apache's Java client writes them.

import assert from "node:assert/strict";
import { cpSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { pathToFileURL } from "node:url";
import { gunzipSync } from "node:zlib";
import { folder, packageStage, root, sendRaw, startServer, waitFor } from "./support.mjs";

const { vectors } = JSON.parse(readFileSync(join(root, "tests/golden/compression-vectors.json"), "utf8"));
const ITEMS = Array.from({ length: 100 }, (_, id) => ({ id, item: "blå" }));

const { files, browser } = await packageStage();
const server = await startServer("--origin", new URL(files.address).origin);
after(() => server.stop());
const url = `ws://${server.namesrv}/ws`;

/**
 * @param {string} codec
 * @param {string} content
 * @returns {{ sysFlag: number, body: Buffer }}
 */
function vector(codec, content) {
  const { sysFlag, gzippedBody } = vectors.find((vector) => vector.codec === codec && vector.content === content);
  return { sysFlag, body: gunzipSync(Buffer.from(gzippedBody, "base64")) };
}

/**
 * Connects with a fresh copy of the package, which has not loaded the decoder yet.
 *
 * @param {import("node:test").TestContext} t
 * @param {{ entry?: string, without?: string, options?: object }} [setup] `without` names a file to leave out.
 */
async function connectFresh(t, { entry = "index.js", without, options } = {}) {
  const copy = folder();
  const filter = (path) => !/(broker|server|admin)\.wasm$/.test(path);
  cpSync(join(root, "target/npm/skylark-mq"), copy.path, { recursive: true, filter });
  if (without !== undefined) rmSync(join(copy.path, without));
  const { connect } = await import(pathToFileURL(join(copy.path, entry)));
  const client = await connect(url, { timeout: 20_000, ...options });
  t.after(() => client.close().then(copy.remove));
  return client;
}

/** Stores the records in a new topic, and returns them as a consumer receives them. */
async function roundTrip(client, topic, records) {
  await client.admin.createTopic(topic, { readQueues: 1, writeQueues: 1 });
  for (const record of records) await sendRaw(server, { topic, ...record });
  const received = [];
  for await (const message of client.consumer(topic, { group: topic, from: "first" })) {
    if (received.push(message) === records.length) break;
  }
  return received;
}

for (const entry of ["index.js", "inline.js"]) {
  test(`${entry} delivers LZ4, ZSTD and plain bodies in order`, async (t) => {
    const plain = { body: Buffer.from(JSON.stringify(ITEMS)) };
    const records = [plain, vector("LZ4", "json"), ...Array(40).fill(plain), vector("ZSTD", "json")];
    const received = await roundTrip(await connectFresh(t, { entry }), entry.replace(".", "-"), records);
    for (const [index, message] of received.entries()) {
      assert.equal(message.offset, BigInt(index));
      assert.equal(message.toJSON().body, plain.body.toString());
      assert.deepEqual(message.body, new Uint8Array(plain.body));
    }
  });
}

for (const codec of ["LZ4", "ZSTD"]) {
  test(`${codec}: an oversized or corrupt body is an error that has the stored bytes (SEC-9)`, async (t) => {
    const valid = vector(codec, "json");
    const truncated = { ...valid, body: valid.body.subarray(0, 100) };
    const atLimit = vector(codec, "atLimit");
    const twoFrames = { ...valid, body: Buffer.concat([atLimit.body, valid.body]) };
    const records = [vector(codec, "overLimit"), twoFrames, truncated, atLimit];
    const received = await roundTrip(await connectFresh(t), `limit-${codec}`, records);
    for (const [index, reason] of [/exceeds 16777216 bytes/, /exceeds/, /cannot decompress the body/].entries()) {
      const raw = new Uint8Array(records[index].body);
      assert.throws(() => received[index].body, { codeName: "BODY_UNREADABLE", message: reason, raw });
    }
    assert.ok(Buffer.alloc(16 << 20).equals(received[3].body));
  });
}

test("query results wait for the decoder", async (t) => {
  const topic = "others";
  const compressed = vector("ZSTD", "json");
  await roundTrip(await connectFresh(t), topic, [{ ...compressed, properties: "KEYS\u0001k\u0002" }]);
  const { admin } = await connectFresh(t);
  const found = await waitFor("the key index", async () => (await admin.queryMessages(topic, "k"))[0]);
  assert.deepEqual(found.json(), ITEMS);
});

test("without the decoder's script, the error names the remedy, and codecsWasm replaces the script", async (t) => {
  const without = "wasm/codecs.inline.js";
  const [unreadable] = await roundTrip(await connectFresh(t, { without }), "missing", [vector("LZ4", "json")]);
  assert.throws(() => unreadable.text(), /cannot load the LZ4 decoder.*codecsWasm/s);

  const codecsWasm = new WebAssembly.Module(readFileSync(join(root, "target/npm/skylark-mq/wasm/codecs.wasm")));
  const client = await connectFresh(t, { without, options: { codecsWasm } });
  assert.deepEqual((await roundTrip(client, "compiled", [vector("LZ4", "json")]))[0].json(), ITEMS);
});

test("a page downloads the decoder only when it receives such a body", async (t) => {
  const { admin } = await connectFresh(t);
  await admin.createTopic("page", { readQueues: 1, writeQueues: 1 });
  await sendRaw(server, { topic: "page", body: Buffer.from("1") });
  const page = await (await browser.newContext()).newPage();
  const downloads = () =>
    page.evaluate(
      () => performance.getEntriesByType("resource").filter(({ name }) => name.includes("wasm/codecs")).length,
    );
  await page.goto(files.address);
  const next = () => page.evaluate(async () => (await globalThis.consumer.next()).value.json());
  await page.evaluate(async (url) => {
    const { connect } = await import("/index.js");
    globalThis.consumer = (await connect(url, { timeout: 20_000 })).consumer("page", { group: "page", from: "first" });
  }, server.playground);
  assert.deepEqual([await next(), await downloads()], [1, 0]);
  await sendRaw(server, { topic: "page", ...vector("LZ4", "json") });
  assert.deepEqual([await next(), await downloads()], [ITEMS, 2]);
});
