// The figures of the playground and of a tab's store, for `cargo xtask bench browser`. Prints one JSON object per line,
// with the median of the rounds.

import { setTimeout as pause } from "node:timers/promises";
import { gzipSync } from "node:zlib";
import { serveSite } from "./site-support.mjs";
import { folder, launch, launchIn, servePackage } from "./support.mjs";

const ROUNDS = Number(process.argv[2] ?? 3);
/** 1.6 Mbit/s. */
const BYTES_PER_MS = 200;
const ROUND_TRIP_MS = 150;
const PACKET_BYTES = 8192;

const samples = new Map();
const record = (name, value) => samples.set(name, [...(samples.get(name) ?? []), value]);

/** The server limits the link, because the browser's own throttling does not cover all workers. */
async function measureFirstScreen() {
  const compressed = new Map();
  let [isSlow, idleAt] = [false, 0];
  const site = await serveSite({
    async send(response, bytes, file) {
      if (!compressed.has(file)) compressed.set(file, gzipSync(bytes));
      const body = response.req.method === "HEAD" ? Buffer.alloc(0) : compressed.get(file);
      response.setHeader("content-encoding", "gzip").setHeader("cache-control", "max-age=600");
      if (!isSlow) return response.end(body);
      await pause(ROUND_TRIP_MS);
      idleAt = Math.max(idleAt, performance.now());
      for (let at = 0; at < body.length && !response.destroyed; at += PACKET_BYTES) {
        const packet = body.subarray(at, at + PACKET_BYTES);
        idleAt += packet.length / BYTES_PER_MS;
        await pause(Math.max(0, idleAt - performance.now()));
        response.write(packet);
      }
      response.end();
    },
  });
  const browser = await launch();
  const screens = {
    "": {
      "welcome screen, a diagram": '[data-testid="welcome-diagram"], [data-node]',
      "welcome screen, a running cluster": "[data-node]",
    },
    "#place=editor": {
      "editor, the code": ".editor-code",
      "editor, a Raft leader on the map": '[data-role="leader"]',
    },
  };
  // The first round only fills `compressed`.
  for (let round = 0; round <= ROUNDS; round++, isSlow = true) {
    for (const [fragment, stages] of Object.entries(screens)) {
      const page = await browser.newPage();
      await page.goto(site.url + fragment, { waitUntil: "commit" });
      for (const [name, selector] of Object.entries(stages)) {
        const time = await page.waitForFunction(
          (selector) => document.querySelector(selector) && performance.now(),
          selector,
          { timeout: 120_000, polling: 50 },
        );
        if (isSlow) record(name, (await time.jsonValue()) / 1000);
      }
      await page.close();
    }
  }
  await browser.close();
  site.close();
}

/** Returns the rate of sends of 1 KiB, one at a time, relative to that of puts. The two take turns. */
async function compareSends(durability) {
  const cluster = await (await import("/tab.js")).startTabCluster({ name: durability, persist: durability });
  const producer = (await cluster.connect()).producer();
  const request = Object.assign(indexedDB.open(durability), {
    onupgradeneeded: () => request.result.createObjectStore("log"),
  });
  await new Promise((onsuccess) => Object.assign(request, { onsuccess }));
  const body = () => crypto.getRandomValues(new Uint8Array(1024));
  const put = (key) =>
    new Promise((oncomplete) =>
      Object.assign(request.result.transaction("log", "readwrite", { durability }), { oncomplete })
        .objectStore("log")
        .put(body(), key),
    );
  const times = [0, 0];
  for (let turn = 0; turn < 14; turn++) {
    const start = performance.now();
    for (let count = 0; count < 300; count++)
      await (turn % 2 ? producer.send({ topic: "bench", body: body() }) : put(300 * turn + count));
    // The first turns compile the code.
    if (turn >= 4) times[turn % 2] += performance.now() - start;
  }
  await cluster.close();
  return times[0] / times[1];
}

/** Returns the time that the store takes to open, and then adds `count` messages. The cluster stays open. */
async function openAndFill({ name, count }) {
  const { startTabCluster } = await import("/tab.js");
  const start = performance.now();
  const cluster = await startTabCluster({ name });
  const elapsed = performance.now() - start;
  const producer = (await cluster.connect({ timeout: 30_000 })).producer();
  const send = () => producer.send({ topic: "bench", body: crypto.getRandomValues(new Uint8Array(1024)) });
  for (let sent = 0; sent < count; sent += 1000) await Promise.all(Array.from({ length: 1000 }, send));
  return elapsed;
}

async function measureStore(files) {
  const home = folder();
  const context = await launchIn(home.path);
  const page = await context.newPage();
  await page.goto(files.address);
  for (const durability of ["relaxed", "strict"]) {
    record(`tab sends one at a time, ${durability}`, await page.evaluate(compareSends, durability));
  }
  const times = [];
  for (const count of [10_000, 100_000]) {
    await page.evaluate(openAndFill, { name: `n${count}`, count });
    await page.reload();
    times.push(await page.evaluate(openAndFill, { name: `n${count}`, count: 0 }));
  }
  record("reopening 10,000 messages in a tab", times[0] / 1000);
  record("reopening 100,000 messages in a tab", times[1] / times[0]);
  await context.close();
  home.remove();
}

await measureFirstScreen();
const files = await servePackage();
for (let round = 0; round < ROUNDS; round++) await measureStore(files);
for (const [name, values] of samples) {
  console.log(JSON.stringify({ name, value: values.sort((a, b) => a - b)[values.length >> 1] }));
}
process.exit(0);
