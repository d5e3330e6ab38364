// The figures of the playground and of a tab's store, for `cargo xtask bench browser`. Prints one JSON object per line,
// with the median of the rounds.

import { readdirSync, readFileSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { gzipSync } from "node:zlib";
import { serveSite } from "./site-support.mjs";
import { folder, launch, launchIn, servePackage } from "./support.mjs";

const ROUNDS = Number(process.argv[2] ?? 3);
/** 1.6 Mbit/s. */
const BYTES_PER_MS = 200;
const ROUND_TRIP_MS = 150;
const PACKET_BYTES = 8192;
/** A single round is the smoke test, which only checks that the measurements work. */
const IS_SMOKE_TEST = ROUNDS === 1;
/** The demo compiles its modules and fills its caches in its first seconds. */
const WARM_UP_MS = IS_SMOKE_TEST ? 0 : 10_000;
/** A tab writes a checkpoint every 30 s. */
const WINDOW_MS = IS_SMOKE_TEST ? 2000 : 30_000;
/** The unit of the CPU times in /proc. */
const TICK_MS = 10;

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
      "welcome screen, a running cluster": '[data-testid="lab-quorum"]',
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

/** Returns the CPU time and the bytes written to disk of the processes that this one has started, at any depth. */
function browserUsage() {
  const read = (pid, file) => {
    try {
      return readFileSync(`/proc/${pid}/${file}`, "utf8");
    } catch {
      // The process has exited.
      return "";
    }
  };
  const processes = readdirSync("/proc")
    .filter(Number)
    .map((pid) => ({ pid, stat: read(pid, "stat").split(") ").at(-1).split(" ") }));
  const descendants = (parent) =>
    processes.filter(({ stat }) => stat[1] === parent).flatMap((child) => [child, ...descendants(child.pid)]);
  const total = { cpuMs: 0, bytes: 0 };
  for (const { pid, stat } of descendants(String(process.pid))) {
    // User and system time. Like `write_bytes`, they include the children that have exited.
    for (const ticks of stat.slice(11, 15)) total.cpuMs += TICK_MS * Number(ticks);
    total.bytes += Number(/^write_bytes: (\d+)/m.exec(read(pid, "io"))?.[1] ?? 0);
  }
  return total;
}

/** Measures the Raft demo while the first example sends one message a second. */
async function measureRaftDemo() {
  const [site, home] = [await serveSite(), folder()];
  const context = await launchIn(home.path);
  const page = await context.newPage();
  await page.setViewportSize({ width: 1400, height: 900 });
  await page.goto(`${site.url}#place=editor&mode=raft`);
  await page.locator('[data-role="leader"]').first().waitFor();
  await page.getByTestId("run").click();
  await page
    .getByText(/queue \d+: Hello at/)
    .first()
    .waitFor();
  await pause(WARM_UP_MS);
  const before = browserUsage();
  await pause(WINDOW_MS);
  const after = browserUsage();
  record("Raft demo, CPU use", (100 * (after.cpuMs - before.cpuMs)) / WINDOW_MS);
  record("Raft demo, disk writes in ten minutes", ((after.bytes - before.bytes) / 1e6) * (600_000 / WINDOW_MS));
  await context.close();
  home.remove();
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
for (let round = 0; round < ROUNDS; round++) await measureRaftDemo();
for (const [name, values] of samples) {
  console.log(JSON.stringify({ name, value: values.sort((a, b) => a - b)[values.length >> 1] }));
}
process.exit(0);
