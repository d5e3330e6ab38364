// The figures that need a browser or Node, for `cargo xtask bench browser`: one JSON text a line. The argument is the length of one
// measurement, in seconds. `ceiling` is what the runtime takes without Skylark: its own store, with 256 messages in a transaction, or
// its own WebSocket, with 64 messages in a frame.
//
// The broker in a tab with 1,024 sends in flight, which share transactions; and the npm client in a page and in Node against a native
// server with 64 in flight, both ways. Messages have 1 KiB. Each figure is the median of several rounds, after one in which the
// runtime compiles. The client and the plain WebSocket take turns, because the speed of a machine changes from second to second.
//
// The last line reports the script time per frame of the playground's Lab, as `frameMs`.

import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { json } from "node:stream/consumers";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { Worker } from "node:worker_threads";
import { frames } from "./echo.mjs";
import { labOf } from "./lab-support.mjs";
import { CHROMIUM, folder, launch, launchIn, openPage, servePackage, startServer, target, waitFor } from "./support.mjs";

const seconds = Number(process.argv[2] ?? 2);
/** The script of a page that Playwright does not control, and what takes its results. */
const job = { html: "", done: () => undefined };
const files = await servePackage((request, response) => {
  if (request.method === "POST") void json(request).then((found) => (response.end(), job.done(found)));
  else if (request.url === "/alone") response.setHeader("content-type", "text/html").end(job.html);
  else return false;
  return true;
});
const home = folder();
const context = await launchIn(home.path);
const page = await context.newPage();
await page.goto(files.address);

/**
 * The medians of messages a second: `send`, and with an `echo` also `receive` and the plain WebSocket's `out` and `back`. In a page this runs on
 * its own, so it uses nothing from outside.
 */
async function exchange({ name, persist, url, echo, window, rounds, seconds, base }, frames) {
  const { startTabCluster } = await import(`${base}/tab.js`);
  const { connect } = await import(`${base}/index.js`);
  const cluster = url === undefined ? await startTabCluster({ persist, name: `bench ${persist}` }) : undefined;
  const client = await (cluster === undefined ? connect(url) : cluster.connect());
  const producer = client.producer();
  const body = crypto.getRandomValues(new Uint8Array(1024));
  const rate = (count, since) => count / ((performance.now() - since) / 1000);
  // Reading the clock takes 1 us in Chromium. The plain WebSocket reads it once for 64 messages, and so does the client.
  const isOver = (count, since) => count % 64 === 0 && performance.now() - since > seconds * 1000;
  const rates = { send: [], out: [], receive: [], back: [] };
  async function send(topic) {
    let [sent, over, since] = [0, false, performance.now()];
    const one = async () => {
      while (!over) {
        await producer.send({ topic, body });
        if (isOver(++sent, since)) over = true;
      }
    };
    await Promise.all(Array.from({ length: window }, one));
    rates.send.push(rate(sent, since));
    return sent;
  }
  async function receive(topic, sent) {
    let [read, since] = [0, performance.now()];
    const consumer = client.consumer(topic, { group: topic, from: "first", prefetch: 4096 });
    for await (const _ of consumer) if (++read === sent || isOver(read, since)) break;
    rates.receive.push(rate(read, since));
  }
  for (let round = 0; round <= rounds; round++) {
    // Each round has its own topic, so that the server delivers each message for the first time.
    const topic = `${name}${round}`;
    await client.admin.createTopic(topic, { readQueues: 4, writeQueues: 4 });
    const sent = await send(topic);
    if (echo === undefined) continue;
    rates.out.push(window * (await frames({ url: echo, bytes: window * 1024, seconds })));
    await receive(topic, sent);
    rates.back.push(window * (await frames({ url: echo, bytes: 4, seconds })));
  }
  await client.close();
  await cluster?.close();
  return Object.fromEntries(Object.entries(rates).map(([what, all]) => [what, all.slice(1).sort((a, b) => a - b)[rounds >> 1]]));
}

const measure = (options) => page.evaluate(exchange, { ...options, name: "tab", rounds: 3, base: "" });

/** Messages a second that IndexedDB takes when nothing else is done with them. */
const bare = (durability) =>
  page.evaluate(async ({ durability, window, seconds }) => {
    const opening = indexedDB.open(`bare ${durability}`);
    opening.onupgradeneeded = () => opening.result.createObjectStore("log");
    await new Promise((resolve) => (opening.onsuccess = resolve));
    const chunk = new Uint8Array(window * (1024 + 200));
    for (let at = 0; at < chunk.length; at += 1024) crypto.getRandomValues(chunk.subarray(at, at + 1024));
    let [chunks, since] = [0, performance.now()];
    for (; performance.now() - since < seconds * 1000; chunks++) {
      const writing = opening.result.transaction("log", "readwrite", { durability });
      writing.objectStore("log").put(chunk, chunks);
      await new Promise((resolve, reject) => Object.assign(writing, { oncomplete: resolve, onabort: reject }));
    }
    const rate = (chunks * window) / ((performance.now() - since) / 1000);
    opening.result.close();
    return rate;
  }, { durability, window: 256, seconds });

/** Compares in a browser that Playwright does not control. It has its pages report each frame of a WebSocket, which takes longer than the client. */
async function compareAlone(options) {
  const found = new Promise((resolve) => (job.done = resolve));
  job.html = `<!doctype html><title>bench</title><script type="module">
    const found = await (${exchange})(${JSON.stringify(options)}, ${frames}).catch((error) => ({ error: String(error) }));
    await fetch("/found", { method: "POST", body: JSON.stringify({ found }) });
  </script>`;
  const own = folder();
  const args = ["--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--no-first-run", `--user-data-dir=${own.path}`];
  const browser = spawn(CHROMIUM, [...args, new URL("/alone", files.address).href], { stdio: "ignore" });
  const ended = once(browser, "exit");
  const answer = await Promise.race([found, ended.then(() => ({ found: { error: "Chromium ended" } }))]);
  browser.kill();
  await ended;
  own.remove();
  if (answer.found.error !== undefined) throw new Error(answer.found.error);
  return answer.found;
}

/** Calls a function, given as its text, in a new thread of Node. It is passed to such threads itself, so it uses nothing from outside. */
async function inThread(source, options) {
  const [{ Worker }, { once }] = await Promise.all([import("node:worker_threads"), import("node:events")]);
  const code = `const { parentPort, workerData } = require("node:worker_threads");
    void (${source})(workerData).then((found) => parentPort.postMessage(found));`;
  const worker = new Worker(code, { eval: true, workerData: options });
  const [found] = await once(worker, "message");
  await worker.terminate();
  return found;
}

/**
 * Compares in a thread of Node that has not loaded Playwright, which makes each promise slower. The plain WebSocket gets a new thread each time,
 * because Node's sends half as much after a few measurements in one thread, which would flatter the client.
 */
function compareHere(options) {
  const plain = `(options) => (${inThread})(${JSON.stringify(String(frames))}, options)`;
  return inThread(`(options) => (${exchange})(options, ${plain})`, options);
}

/** Returns the median CPU time, in ms, that the Lab's scripts use per frame with 200 nodes. */
async function labFrameTime(playground) {
  const [FRAMES_PER_SAMPLE, SAMPLES] = [6, 15];
  const browser = await launch();
  const { page } = await openPage(browser, playground.replace("#", "#place=lab&"));
  await page.getByTestId("lab-map").waitFor();
  await page.getByTestId("lab-cluster").selectOption("single");
  const consumed = async () => Number((await page.locator('[data-figure="done"] dd').innerText()).replace(/\D/g, ""));
  await waitFor("the first messages", async () => (await consumed()) > 20);
  await labOf(page).customize({ namesrvs: 3, brokers: 9, producers: 89, consumers: 99 });
  await page.locator('[data-node="199"]').waitFor();
  await waitFor("messages in the large cluster", async () => (await consumed()) > 50);
  // Measure the CPU time of the page's thread, which depends less on the host's load than elapsed time does.
  const cdp = await page.context().newCDPSession(page);
  await cdp.send("Performance.setTimeDomain", { timeDomain: "threadTicks" });
  await cdp.send("Performance.enable");
  const scriptMs = async () => (await cdp.send("Performance.getMetrics")).metrics.find(({ name }) => name === "ScriptDuration").value * 1000;
  const samples = [];
  while (samples.length < SAMPLES) {
    const before = await scriptMs();
    await page.evaluate(async (count) => {
      for (let frame = 0; frame < count; frame++) await new Promise(requestAnimationFrame);
    }, FRAMES_PER_SAMPLE);
    samples.push(((await scriptMs()) - before) / FRAMES_PER_SAMPLE);
  }
  await browser.close();
  return samples.sort((a, b) => a - b)[SAMPLES >> 1];
}

const print = (name, rate, ceiling) => console.log(JSON.stringify({ name, rate, ceiling }));
for (const persist of ["relaxed", "strict"]) {
  const ceiling = await bare(persist);
  print(`broker in a tab, 1,024 in flight, ${persist}`, (await measure({ persist, window: 1024, seconds })).send, ceiling);
}
// The browser is closed because it continues to write to its database, which would slow down the following measurements.
await context.close();
const server = await startServer("--flush", "async", "--origin", new URL(files.address).origin);
const WINDOW = 64;
const echo = new Worker(new URL("./echo.mjs", import.meta.url), { workerData: WINDOW * 1024 });
const [echoUrl] = await once(echo, "message");
const options = { url: server.playground, echo: echoUrl, window: WINDOW, rounds: 3, seconds };
const here = () => compareHere({ ...options, name: "node", base: pathToFileURL(join(target, "npm/skylark-mq")).href });
for (const [where, run] of [["Chromium", () => compareAlone({ ...options, name: "page", base: "" })], ["Node", here]]) {
  // What was stored before is written to the disk first, so that this takes no time from the measurement.
  spawnSync("sync");
  const { send, receive, out, back } = await run();
  print(`npm client in ${where}, send`, send, out);
  print(`npm client in ${where}, receive`, receive, back);
}
await echo.terminate();
console.log(JSON.stringify({ frameMs: await labFrameTime(server.playground) }));
await server.stop();
files.close();
home.remove();
process.exit(0);
