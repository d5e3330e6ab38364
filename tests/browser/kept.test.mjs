// A cluster in a tab keeps what it took: over a reload, from tab to tab, and when it cannot it says so.
//
// On the npm package alone, served with an empty page. Each test has a browser context, and so a storage, of its own.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { binary, chromiumTest, folder, launchIn, packageStage, waitFor } from "./support.mjs";

const { files, browser } = await packageStage();

/** A new page with a running cluster: `cluster`, `client` and `events` are there in the page. */
async function tab(context, options = {}) {
  const page = await context.newPage();
  await page.goto(files.address);
  await start(page, options);
  return page;
}

function start(page, options = {}) {
  return page.evaluate(async (options) => {
    const { startTabCluster } = await import("/tab.js");
    globalThis.events = [];
    globalThis.cluster = await startTabCluster({ ...options, on: (event) => events.push(event) });
    globalThis.open = async () => {
      globalThis.client = await cluster.connect();
      globalThis.producer = client.producer();
    };
    await open();
    globalThis.take = async (topic, group, count) => {
      const taken = [];
      const consumer = client.consumer(topic, { group, from: "first" });
      for await (const message of consumer) {
        taken.push({ body: message.text(), at: `${message.queue.broker} ${message.queue.id} ${message.offset}` });
        // The question for the next acknowledges this one.
        if (taken.length === count) {
          void consumer.next().catch(() => undefined);
          break;
        }
      }
      return taken;
    };
  }, options);
}

/** Sends `count` messages, all at once, and answers what became of each: where it is, or why not. */
const send = (page, topic, count, body = "message") =>
  page.evaluate(
    ([topic, count, body]) => {
      const sends = Array.from({ length: count }, (_, i) => producer.send({ topic, body: `${body} ${i}` }));
      return Promise.all(sends.map((sent) => sent.then((r) => `${r.queue.broker} ${r.queue.id} ${r.offset}`, (error) => `${error}`)));
    },
    [topic, count, body],
  );

const take = (page, topic, group, count) => page.evaluate(([topic, group, count]) => take(topic, group, count), [topic, group, count]);
const kinds = (page) => page.evaluate(() => events.map((event) => event.kind));
const event = (page, kind) => waitFor(`the event ${kind}`, async () => (await kinds(page)).includes(kind));
const sorted = (list) => list.map(({ body, at }) => `${body} ${at}`).sort();

for (const persist of ["relaxed", "strict"]) {
  test(`a reload keeps messages, topics and progress, ${persist}`, async () => {
    const context = await browser.newContext();
    const page = await tab(context, { persist });
    assert.deepEqual(await page.evaluate(() => [cluster.persisted, cluster.owner]), [persist, true]);
    const before = await send(page, "kept", 100);
    const first = await take(page, "kept", "readers", 60);
    // Offsets are saved each second; what is sent afterwards stays for the next.
    await page.evaluate(() => cluster.close());
    await page.reload();
    await start(page, { persist });
    const rest = await take(page, "kept", "readers", 40);
    assert.equal(new Set(sorted([...first, ...rest])).size, 100, "each message once");
    const next = await send(page, "kept", 8);
    assert.equal(new Set([...before, ...next]).size, 108, "an offset was given out twice (ORD-1)");
    assert.ok(!(await kinds(page)).includes("cleared"));
    await context.close();
  });
}

test("a topic with a retention outlives other traffic and a reload", async () => {
  const [context, options] = [await browser.newContext(), { maxLogBytes: 10 << 20 }];
  const page = await tab(context, options);
  await page.evaluate(async () => {
    const { operator } = await (await import("/commands.js")).openCommands(cluster.port());
    const audit = { queues: 1, attributes: { "reserve.time": "720" } };
    await operator.apply({ topics: { audit, clicks: { queues: 1 } } });
  });
  for (const first of [0, 30]) {
    await page.evaluate(async (first) => {
      const sender = client.producer({ timeout: 30_000 });
      for (let number = first; number < first + 30; number++) {
        await sender.send({ topic: "audit", body: `entry ${number}`, keys: `k${number}` });
        await sender.send({ topic: "clicks", body: new Uint8Array(512 << 10) });
      }
    }, first);
    await page.reload();
    await start(page, options);
    const oldest = (topic) => page.evaluate(async (topic) => Number((await client.admin.topicStats(topic))[0].min), topic);
    assert.ok((await oldest("clicks")) > first);
    assert.equal(await oldest("audit"), 0);
    for (const [offset, { body, at }] of (await take(page, "audit", `g${first}`, first + 30)).entries()) {
      assert.deepEqual([body, Number(at.split(" ").at(-1))], [`entry ${offset}`, offset]);
    }
    assert.equal(await page.evaluate(async () => (await client.admin.queryMessages("audit", "k0"))[0]?.text()), "entry 0");
  }
  await context.close();
});

test("without a word to anyone a reload loses nothing that was acknowledged", async () => {
  const context = await browser.newContext();
  const page = await tab(context);
  const sent = await send(page, "sudden", 500);
  await page.reload();
  await start(page);
  const all = await take(page, "sudden", "g", 500);
  assert.deepEqual(all.map(({ at }) => at).sort(), sent.sort());
  await context.close();
});

test("a second tab uses the cluster of the first, and takes it over when that closes", async () => {
  const context = await browser.newContext();
  const one = await tab(context);
  const two = await tab(context);
  assert.deepEqual(await two.evaluate(() => [cluster.persisted, cluster.owner]), ["strict", false]);
  await send(one, "shared", 20, "one");
  await send(two, "shared", 20, "two");
  const [ones, twos] = [await take(one, "shared", "g1", 40), await take(two, "shared", "g2", 40)];
  assert.deepEqual(sorted(ones), sorted(twos));
  await one.close();
  await waitFor("the second tab to own the cluster", () => two.evaluate(() => cluster.owner));
  // The client of the second tab connects again by itself.
  const sent = await waitFor("sends to succeed again", async () => {
    const [sent] = await send(two, "shared", 1, "three");
    return sent.startsWith("broker-") && sent;
  });
  assert.ok(!twos.some(({ at }) => at === sent), "an offset was given out twice (ORD-1)");
  assert.ok((await take(two, "shared", "g3", 41)).length === 41);
  await context.close();
});

test("a change of owner stores no send twice (DEL-18)", async () => {
  const context = await browser.newContext();
  const [one, two] = [await tab(context), await tab(context)];
  const order = (page) => page.evaluate(async () => (await producer.send({ topic: "once", body: "7" }, { dedupKey: "7" })).messageId);
  const first = await order(one);
  await two.evaluate(() => {
    const patient = client.producer({ timeout: 60_000 });
    globalThis.count = 1;
    globalThis.senders = Array.from({ length: 64 }, async () => {
      while (!cluster.owner) await patient.send({ topic: "once", body: `${count++}` });
    });
  });
  await waitFor("sends to succeed", () => two.evaluate(() => count > 200));
  await one.close();
  const count = await two.evaluate(() => Promise.all(senders).then(() => count));
  assert.equal(await order(two), first);
  const ends = await two.evaluate(async () => {
    const end = async (queue) => Number((await producer.send({ topic: "once", body: "end" }, { queue })).offset);
    return Promise.all((await producer.queues("once")).map(end));
  });
  assert.equal(ends.reduce((sum, end) => sum + end), count);
  await context.close();
});

test("who loses the lock stops, and the store goes on with the next (STO-8)", async () => {
  const context = await browser.newContext();
  const one = await tab(context, { name: "fenced" });
  await send(one, "t", 10);
  const two = await tab(context, { name: "fenced" });
  await two.evaluate(() => navigator.locks.request("skylark fenced", { steal: true }, () => undefined));
  await event(one, "fenced");
  await waitFor("one of them to own the cluster", async () => {
    const owners = await Promise.all([one, two].map((page) => page.evaluate(() => cluster.owner)));
    return owners.filter(Boolean).length === 1;
  });
  for (const page of [one, two]) await waitFor("sends to succeed", async () => (await send(page, "t", 1))[0].startsWith("broker-"));
  await context.close();
});

test("a store that was cleared begins again under another name, and says so (STO-8)", async () => {
  const context = await browser.newContext();
  const page = await tab(context);
  const before = await send(page, "t", 10);
  await page.evaluate(() => cluster.close());
  await page.evaluate(() => new Promise((resolve) => (indexedDB.deleteDatabase("skylark TabCluster").onsuccess = resolve)));
  await page.reload();
  await start(page);
  assert.ok((await kinds(page)).includes("cleared"));
  const after = await send(page, "t", 10);
  assert.notEqual(before[0].split(" ")[0], after[0].split(" ")[0], "queues of the new store are other queues");
  await context.close();
});

chromiumTest("a store that is cleared under a running cluster: nothing more is acknowledged by it (STO-8)", async () => {
  const context = await browser.newContext();
  const page = await tab(context);
  const [old] = await send(page, "t", 1);
  const devtools = await context.newCDPSession(page);
  await devtools.send("Storage.clearDataForOrigin", { origin: new URL(files.address).origin, storageTypes: "indexeddb" });
  await event(page, "cleared");
  assert.match(await page.evaluate(() => client.closed.catch((error) => `${error}`)), /connect again/);
  await page.evaluate(() => open());
  const [sent] = await send(page, "t", 1);
  assert.notEqual(sent.split(" ")[0], old.split(" ")[0]);
  await context.close();
});

chromiumTest("with the quota used up sends are refused in a sentence, reads go on, and it resumes (STO-1)", async () => {
  // A private window's quota cannot be set.
  const home = folder();
  const context = await launchIn(home.path);
  const page = await context.newPage();
  await page.goto(files.address);
  const devtools = await context.newCDPSession(page);
  const quota = (quotaSize) => devtools.send("Storage.overrideQuotaForOrigin", { origin: new URL(files.address).origin, quotaSize });
  await quota(16 << 20);
  await start(page);
  // What compresses takes no room.
  const body = randomBytes(60_000).toString("base64");
  const kept = new Set();
  const refusal = await waitFor("a refusal", async () => {
    const sent = await send(page, "full", 10, body);
    sent.filter((each) => each.startsWith("broker-")).forEach((each) => kept.add(each));
    return sent.find((each) => each.includes("storage quota is exceeded"));
  }, 40_000);
  assert.match(refusal, /delete this cluster or other data/);
  await event(page, "full");
  const read = new Set((await take(page, "full", "g", kept.size)).map(({ at }) => at));
  assert.ok(kept.size > 10 && [...kept].every((at) => read.has(at)), "what was acknowledged is read");
  await quota(1 << 30);
  await waitFor("sends to succeed again", async () => (await send(page, "full", 1))[0].startsWith("broker-"), 60_000);
  await context.close();
  home.remove();
});

test("erase leaves nothing, for all tabs", async () => {
  const context = await browser.newContext();
  const one = await tab(context);
  const two = await tab(context);
  await send(one, "gone", 5);
  await two.evaluate(() => cluster.erase());
  for (const page of [one, two]) {
    await page.evaluate(() => client.closed.catch(() => open()));
    assert.ok(!(await page.evaluate(() => client.admin.topics())).includes("gone"));
    assert.ok(!(await kinds(page)).includes("cleared"), "that was no accident");
  }
  for (const page of [one, two]) assert.match((await send(page, "new", 1))[0], /^broker-/);
  await context.close();
});

test("memory keeps nothing, and the same page may have it beside a kept one", async () => {
  const context = await browser.newContext();
  const page = await tab(context, { persist: false });
  assert.equal(await page.evaluate(() => cluster.persisted), false);
  await send(page, "t", 3);
  assert.deepEqual(await page.evaluate(async () => (await indexedDB.databases()).map(({ name }) => name)), []);
  await start(page, { name: "other" });
  assert.equal(await page.evaluate(() => cluster.persisted), "strict");
  await context.close();
});

test("an owner that was frozen while another took the store acknowledges nothing when it wakes (STO-8)", async () => {
  const context = await browser.newContext();
  const page = await context.newPage();
  await page.goto(files.address);
  // Two brokers over one store, as no lock would allow it: the first does not know of the second.
  const seen = await page.evaluate(async () => {
    const glue = await import("/wasm/broker.js");
    await glue.default({ module_or_path: fetch("/wasm/broker.wasm") });
    const { connect } = await import("/index.js");
    const told = [];
    const open = async () => {
      const options = { cluster: "c", autoCreateTopic: true, seed: 7n, store: "two", strict: false, canary: undefined };
      const hub = await glue.SingleNode.open(options, (event) => event.kind !== "opening" && told.push(event));
      const { port1, port2 } = new MessageChannel();
      port2.onmessage = ({ data }) => hub.accept(data.address, data.port);
      return (await connect(port1)).producer({ retries: 0 });
    };
    const first = await open();
    const kept = await first.send({ topic: "t", body: "kept" });
    const second = await open();
    const lost = await first.send({ topic: "t", body: "never acknowledged" }).then(() => "acknowledged", (error) => `${error}`);
    const next = await second.send({ topic: "t", body: "next" }, { queue: kept.queue });
    return { told, lost, offsets: [kept.offset, next.offset].map(Number), broker: [kept.queue.broker, next.queue.broker] };
  });
  // Its own checkpoint may find the store taken before this message does; then the message is refused at once.
  assert.match(seen.lost, /the store failed before this message was durable|the store failed and accepts no more messages/);
  assert.deepEqual(seen.told.map(({ kind, why }) => `${kind} ${why}`), ["failed fenced"]);
  assert.deepEqual(seen.offsets, [0, 1], "the store goes on where it was");
  assert.equal(...seen.broker);
  await context.close();
});

test("what is exported is imported elsewhere, byte for byte; a damaged file changes nothing", async () => {
  const contexts = [await browser.newContext(), await browser.newContext()];
  const [one, two] = await Promise.all(contexts.map((context) => tab(context)));
  const sent = await send(one, "moved", 300, "x".repeat(1000));
  assert.equal((await take(one, "moved", "readers", 100)).length, 100);
  await one.evaluate(() => client.close());
  await waitFor("the progress to be saved", async () => (await exported(one)).includes("readers"));
  const file = await exported(one);

  await send(two, "before", 5);
  const damaged = Buffer.from(file);
  damaged[damaged.length >> 1] ^= 1;
  for (const [bad, why] of [[damaged, /is corrupt \(detected at byte/], [file.subarray(0, -1), /is truncated/], [Buffer.from("text, no store"), /is not a store archive/]]) {
    assert.match(await imported(two, bad), why);
  }
  assert.equal((await take(two, "before", "g", 5)).length, 5, "a file that is refused changes nothing");

  assert.equal(await imported(two, file), "done");
  assert.ok(logOf(await exported(two)).equals(logOf(file)), "an import, exported");
  await two.evaluate(() => client.closed.catch(() => open()));
  const rest = await take(two, "moved", "readers", 200);
  assert.equal(rest.length, 200);
  const place = ({ at }) => at.split(" ").slice(1).join(" ");
  const places = new Set(sent.map((at) => place({ at })));
  assert.ok(rest.every((message) => places.has(place(message))));
  const again = await send(two, "moved", 1);
  assert.ok(!places.has(place({ at: again[0] })), "an offset was given out twice (ORD-1)");
  await Promise.all(contexts.map((context) => context.close()));
});

test("a tab's store becomes a server's and comes back, byte for byte", async () => {
  const context = await browser.newContext();
  const page = await tab(context);
  await send(page, "there", 200, "x".repeat(2000));
  const file = await exported(page);
  const home = folder();
  const [there, back, store] = ["there.skylark", "back.skylark", "store"].map((name) => join(home.path, name));
  writeFileSync(there, file);
  for (const args of [["import", "--dir", store, there], ["verify", "--dir", store], ["export", "--dir", store, back]]) {
    const done = spawnSync(binary(), ["store", ...args], { encoding: "utf8" });
    assert.equal(done.status, 0, `skylark store ${args[0]}: ${done.stderr}`);
  }
  const returned = readFileSync(back);
  assert.ok(logOf(returned).equals(logOf(file)));
  assert.equal(await imported(page, returned), "done");
  await page.evaluate(() => client.closed.catch(() => open()));
  assert.equal((await take(page, "there", "g", 200)).length, 200);
  home.remove();
  await context.close();
});

/** The file that the page's cluster exports. */
const exported = async (page) =>
  Buffer.from(
    await page.evaluate(async () => {
      const bytes = new Uint8Array(await (await cluster.export()).arrayBuffer());
      return Array.from({ length: Math.ceil(bytes.length / 0x6000) }, (_, i) => btoa(String.fromCharCode(...bytes.subarray(i * 0x6000, (i + 1) * 0x6000)))).join("");
    }),
    "base64",
  );

/** The log in an exported file, however it was cut. What a broker adds to the tables at its start is its own. */
function logOf(file) {
  const parts = [];
  for (let at = 40; at < file.length; at += 9 + file.readUInt32BE(at + 1)) {
    if (file[at] === 2) parts.push(file.subarray(at + 13, at + 5 + file.readUInt32BE(at + 1)));
  }
  assert.ok(parts.length > 0);
  return Buffer.concat(parts);
}

/** Has the page's cluster import a file; "done", or why not. */
const imported = (page, file) =>
  page.evaluate(async (text) => {
    const bytes = Uint8Array.from(atob(text), (char) => char.charCodeAt(0));
    return cluster.import(new Blob([bytes])).then(() => "done", (error) => error.message);
  }, file.toString("base64"));
