// What these tests share: a server process, the official Java client, a browser, the built npm package behind an address,
// and waiting for what a page shows.
//
// Every server gets free loopback ports and a folder of its own, and is stopped by its process id. The Java client is the
// one of tests/java, prepared as tests/src/java.rs does it: the two share the folder and the stamp.

import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, readFileSync, readdirSync, rmSync, statSync } from "node:fs";
import { tmpdir } from "node:os";
import { extname, join, resolve } from "node:path";
import { createServer } from "node:http";
import { createServer as createListener, connect as dial } from "node:net";
import { createInterface } from "node:readline";
import { after, afterEach, before, test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { chromium } from "playwright-core";
import { buildOnce } from "./build-once.mjs";
import { CHROMIUM_OPTIONS, ENGINE, launchEngine } from "./engines/index.mjs";

export { CHROMIUM, ENGINE } from "./engines/index.mjs";

export const root = resolve(import.meta.dirname, "../..");
export const target = process.env.CARGO_TARGET_DIR ? resolve(root, process.env.CARGO_TARGET_DIR) : join(root, "target");
/** Whether the release tier is running, in which tests use the shipped artifacts and their complete matrices. */
export const RELEASE_TIER = !["0", undefined].includes(process.env.SKYLARK_RELEASE_TIER);
const START_MS = 30_000;
const ANY_PORT = "127.0.0.1:0";

// What a failed test left running would keep the run from ending: it is killed when all else has ended long ago.
const children = new Set();
const killChildren = () => children.forEach((child) => child.kill("SIGKILL"));
after(() => void setTimeout(killChildren, 20_000).unref());
process.on("exit", killChildren);

/** The faults of each open page. A failed test reports them with the page's text, which a timeout alone does not explain. */
const openPages = new Map();
afterEach(async (t) => {
  for (const [page, faults] of t.error ? openPages : []) {
    const text = await page.locator("body").innerText({ timeout: 2000 }).catch(String);
    t.diagnostic(JSON.stringify({ failed: t.name, url: page.url(), faults: faults.slice(-5), text: text.slice(0, 1000) }));
  }
});

/** Asks `ready` every 20 ms until it gives something true. */
export async function waitFor(what, ready, ms = 20_000) {
  for (const end = performance.now() + ms; ; await pause(20)) {
    const value = await ready();
    if (value) return value;
    assert.ok(performance.now() < end, `waited ${ms} ms in vain for ${what}`);
  }
}

/** A new folder; `remove` it when the test has passed. */
export function folder() {
  const path = mkdtempSync(join(tmpdir(), "skylark-"));
  const remove = (tries = 10) => {
    try {
      rmSync(path, { recursive: true, force: true, maxRetries: 5, retryDelay: 100 });
    } catch (error) {
      // Processes of a browser that has ended may still write. `rmSync` does not look for new files when it tries again.
      if (error.code !== "ENOTEMPTY" || tries === 0) throw error;
      remove(tries - 1);
    }
  };
  return { path, remove: () => remove() };
}

/** The program under test: SKYLARK_BIN, or the one that was built last. */
export function binary() {
  if (process.env.SKYLARK_BIN) return process.env.SKYLARK_BIN;
  const built = ["release", "checked", "debug"].map((profile) => join(target, profile, "skylark")).filter(existsSync);
  assert.ok(built.length > 0, "there is no program skylark: run `cargo build --bin skylark`, or name it in SKYLARK_BIN");
  return built.sort((a, b) => statSync(b).mtimeMs - statSync(a).mtimeMs)[0];
}

/** The simulator as a program: SKYLARK_SIM, or the one that `cargo xtask sim` built. */
export function simulator() {
  const path = process.env.SKYLARK_SIM ?? join(target, "checked/skylark-sim");
  assert.ok(existsSync(path), "there is no simulator: run `cargo xtask sim --help`");
  return path;
}

/** Starts `skylark up` on free ports over a folder of its own. */
export function startServer(...more) {
  const home = folder();
  return serve(home, ["up", "--dir", join(home.path, "store"), "--namesrv", ANY_PORT, "--broker", ANY_PORT, ...more]);
}

/**
 * Returns an address that stays reserved until this process exits, like `reserve_address` in tests/src. Node.js cannot
 * bind a socket without using it, so the reservation is the local end of an idle connection.
 */
export async function reserveAddress() {
  const peer = createListener((socket) => socket.unref()).listen(0, "127.0.0.1").unref();
  await once(peer, "listening");
  const socket = dial({ host: "127.0.0.1", port: peer.address().port, localAddress: "127.0.0.1" });
  await once(socket, "connect");
  return `127.0.0.1:${socket.unref().localPort}`;
}

/** The same at these addresses: for one that is started again over the folder of the last one. */
export async function startServerIn(home, namesrv, broker, ...more) {
  [namesrv, broker] = await Promise.all([namesrv, broker].map((it) => (it === ANY_PORT ? reserveAddress() : it)));
  return serve(home, ["up", "--dir", join(home.path, "store"), "--namesrv", namesrv, "--broker", broker, ...more]);
}

/** Starts `skylark gateway` to a server's cluster. */
export function startGateway(server, ...more) {
  return serve(folder(), ["gateway", "--namesrv", server.namesrv, "--listen", "127.0.0.1:0", ...more]);
}

/** Starts `skylark cluster` with a preset. `brokers` says who they are. */
export function startCluster(preset) {
  const home = folder();
  return serve(home, ["cluster", "--preset", preset, "--dir", join(home.path, "cluster"), "--namesrv", "127.0.0.1:0"]);
}

/** The launcher that applies the systemd unit's seccomp filters. It is built with the native tests. */
export const CONFINE = join(target, "debug/confine");
const isConfined = (program) => program === binary() && !process.env.SKYLARK_UNCONFINED && existsSync(CONFINE);

/** Starts the server command in `args`, with the additional environment variables in `env`. */
export async function serve(home, args, env = {}, program = binary()) {
  const [file, ...rest] = [...(isConfined(program) ? [CONFINE] : []), program, ...args, "--json"];
  const child = spawn(file, rest, { env: { ...process.env, ...env }, stdio: ["ignore", "pipe", "pipe"] });
  children.add(child);
  let words = "";
  child.stderr.on("data", (data) => (words += data));
  const ended = once(child, "exit");
  const lines = createInterface({ input: child.stdout });
  const first = await Promise.race([once(lines, "line"), ended.then(() => null), pause(START_MS, null, { ref: false })]);
  if (first === null) child.kill("SIGKILL");
  assert.ok(first, `the server did not start:\n${words}`);
  const { namesrv, broker, brokers, playground: printed, gateway } = JSON.parse(first[0]);
  // A server with users does not print its token.
  const stored = join(args[args.indexOf("--dir") + 1], "skylark/token");
  const token = env.SKYLARK_TOKEN ?? (existsSync(stored) && readFileSync(stored, "utf8").trim());
  const playground = printed && token && !printed.includes("#") ? `${printed}#token=${token}` : printed;
  return {
    pid: child.pid,
    address: gateway,
    namesrv,
    broker,
    brokers,
    playground,
    token: playground && new URLSearchParams(new URL(playground).hash.slice(1)).get("token"),
    /** Ends it at once, and leaves its folder. */
    async kill() {
      child.kill("SIGKILL");
      await ended;
    },
    /** Ends it gracefully; fails if it panicked meanwhile. */
    async stop() {
      if (child.exitCode === null && child.signalCode === null) child.kill("SIGTERM");
      await ended;
      assert.ok(!words.includes("panicked"), `the server panicked:\n${words}`);
      assert.equal(child.exitCode, 0, `the server ended badly (${child.signalCode}):\n${words}`);
      home.remove();
    },
  };
}

/** By name: the folder of the classes, the profile, and the folder of the sources. The same as in tests/src/java.rs. */
const JAVA = {
  v4: ["4.9.8", "-Pv4", "main"],
  v5: ["5.3.3", "-Pv5", "main"],
  acl: ["acl-5.3.3", "-Pacl5", "acl"],
  soak: ["soak-5.3.3", "-Psoak", "soak"],
  broker: ["broker-5.5.0", "-Pbroker,latest", "broker"],
};
const JAVA_PROJECT = join(root, "tests/java");

/** Builds a Java part if its sources changed, and returns where its classes are. */
function prepareJava(name) {
  const [place, profile, part] = JAVA[name];
  const build = join(target, "java", place);
  const sources = join(JAVA_PROJECT, "src", part, "java/skylark/tests");
  const paths = [join(JAVA_PROJECT, "pom.xml"), ...readdirSync(sources).sort().map((file) => join(sources, file))];
  const text = paths.map((path) => readFileSync(path, "utf8")).join("");
  buildOnce(build, text, () => {
    const args = ["--quiet", "--batch-mode", profile, `-Dskylark.build=${build}`, "compile"];
    const made = spawnSync("mvn", args, { cwd: JAVA_PROJECT, encoding: "utf8" });
    assert.equal(made.status, 0, `mvn could not build the Java part ${place}: ${made.error ?? made.stdout}`);
  });
  return build;
}

/** Starts Apache's NameServer and broker 5.5.0. */
export async function apacheBroker() {
  const dir = folder();
  const run = java("broker", "--dir", join(dir.path, "store"), "--serve", "true", "--segment", `${64 << 20}`);
  const serving = run.report(({ kind }) => kind === "serves").catch((error) => (killChildren(), Promise.reject(error)));
  const [namesrv, broker] = (await serving).addresses.split(" ");
  return { namesrv, broker, stop: async () => (await run.stop(), dir.remove()) };
}

/**
 * Runs the Java client. `reports` grows with each line that it prints; `report(test)` waits for one that passes;
 * `ended` gives its exit code.
 */
export function java(profile, ...args) {
  const build = prepareJava(profile);
  const home = folder();
  const options = ["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", `-Duser.home=${home.path}`];
  options.push(`-Drocketmq.client.logRoot=${home.path}`, "-Drocketmq.client.logLevel=WARN", "-Drocketmq.log.level=WARN");
  const child = spawn("java", [...options, "-cp", `${build}/classes:${build}/lib/*`, "skylark.tests.Main", ...args], {
    stdio: ["ignore", "pipe", "inherit"],
  });
  children.add(child);
  const reports = [];
  createInterface({ input: child.stdout }).on("line", (line) => reports.push(JSON.parse(line)));
  const ended = once(child, "close").then(([code]) => (home.remove(), code));
  return {
    reports,
    ended,
    report: async (test) => {
      const found = () => reports.find(test);
      await waitFor("a report of the Java client", () => found() || child.exitCode !== null, 60_000);
      // The last lines may be read after the exit was seen.
      await (child.exitCode === null || ended);
      assert.ok(found(), `the Java client ended without it: ${JSON.stringify(reports)}`);
      return found();
    },
    stop: async () => {
      child.kill("SIGTERM");
      await ended;
    },
  };
}

/** Sends messages 0 to count-1 of tests/java's Content to the topic. */
export async function javaSend(server, topic, count, profile = "v5") {
  const run = java(profile, "send", "--namesrv", server.namesrv, "--topic", topic, "--count", `${count}`, "--mode", "sync");
  assert.equal(await run.ended, 0, JSON.stringify(run.reports));
}

/**
 * Sends one message over a socket, as no client of this repository would: `sysFlag` says how the body is packed, whether
 * or not it is.
 */
export async function sendRaw(server, { topic, body, sysFlag = 0, bornAt = Date.now(), properties = "" }) {
  const extFields = {
    producerGroup: "raw", topic, defaultTopic: "TBW102", defaultTopicQueueNums: "1", queueId: "0", sysFlag: `${sysFlag}`,
    bornTimestamp: `${bornAt}`, flag: "0", properties, reconsumeTimes: "0", unitMode: "false", batch: "false",
  };
  (await requestRaw(server.broker, 10, extFields, body)).destroy();
}

/** Sends one request on a new connection, asserts that it succeeds, and returns the open socket. */
export async function requestRaw(address, code, extFields, body) {
  const header = Buffer.from(JSON.stringify({ code, language: "OTHER", version: 409, opaque: 1, flag: 0, extFields }));
  const lengths = Buffer.alloc(8);
  lengths.writeUInt32BE(4 + header.length + body.length);
  lengths.writeUInt32BE(header.length, 4);
  const at = address.lastIndexOf(":");
  const socket = dial(Number(address.slice(at + 1)), address.slice(0, at));
  socket.write(Buffer.concat([lengths, header, body]));
  let answer = Buffer.alloc(0);
  for await (const bytes of socket.iterator({ destroyOnReturn: false })) {
    answer = Buffer.concat([answer, bytes]);
    if (answer.length >= 4 && answer.length >= 4 + answer.readUInt32BE()) break;
  }
  const said = answer.subarray(8, 8 + (answer.readUInt32BE(4) & 0xffffff)).toString();
  assert.equal(JSON.parse(said).code, 0, said);
  return socket;
}

/** Declares a test that needs Playwright's full API or the DevTools protocol. Other engines do not have the test. */
export function chromiumTest(name, run) {
  if (ENGINE === "chromium") test(name, run);
}

export function launch() {
  return chromium.launch(CHROMIUM_OPTIONS).then(closeAtEnd);
}

/** A browser that keeps what pages keep, in a folder. */
export function launchIn(path) {
  return chromium.launchPersistentContext(path, CHROMIUM_OPTIONS).then(closeAtEnd);
}

/** Closes the browser with the remaining child processes, because one that a failed test left open blocks the run. */
function closeAtEnd(browser) {
  children.add({ kill: () => browser.close().catch(() => undefined) });
  return browser;
}

/** For a whole file: one server and one browser, there while its tests run. */
export function stage() {
  const set = {};
  before(async () => {
    set.server = await startServer();
    set.browser = await launch();
  });
  after(async () => {
    await set.browser?.close();
    await set.server?.stop();
  });
  return set;
}

const TYPES = { ".html": "text/html", ".js": "text/javascript", ".wasm": "application/wasm" };

export function builtPackage() {
  const built = join(root, "target/npm/skylark-mq");
  assert.ok(existsSync(join(built, "tab.js")), `there is no package in ${built}: run \`cargo xtask build-web\``);
  return built;
}

/** A client of the built npm package, in this process. */
export async function connectHere(server, options = {}) {
  const { connect } = await import(pathToFileURL(join(builtPackage(), "index.js")));
  return connect(server.playground, options);
}

/** Serves the built npm package on a free port, with an empty page at /, and the pages of examples/ beside it. */
export async function servePackage(other = () => false, built = builtPackage()) {
  const files = createServer((request, response) => {
    if (other(request, response)) return;
    const { pathname } = new URL(request.url, "http://x");
    const place = extname(pathname) === ".html" ? join(root, "examples") : built;
    const path = join(place, pathname);
    if (pathname === "/") return response.setHeader("content-type", "text/html").end("<!doctype html><title>x</title>");
    if (!path.startsWith(place) || !existsSync(path)) return response.writeHead(404).end();
    response.setHeader("content-type", TYPES[extname(path)] ?? "text/plain").end(readFileSync(path));
  });
  await once(files.listen(0, "127.0.0.1"), "listening");
  return { address: `http://127.0.0.1:${files.address().port}/`, close: () => (files.closeAllConnections(), files.close()) };
}

/** For a whole file: the npm package behind an address and one browser of `ENGINE`, until its tests have ended. */
export async function packageStage() {
  const files = await servePackage();
  const browser = await launchEngine();
  after(async () => {
    await browser.close();
    files.close();
  });
  return { files, browser };
}

/** A page of its own context. `faults` collects what went wrong in it: exceptions, errors on the console, broken policy. */
export async function openPage(browser, address, options = {}) {
  // A page that keeps its files for later asks for them while a test looks at something else. offline.test.mjs allows it.
  const context = await browser.newContext({ serviceWorkers: "block", locale: "en-US", colorScheme: "light", viewport: { width: 1280, height: 860 }, ...options });
  const page = await context.newPage();
  const faults = [];
  openPages.set(page, faults);
  page.on("close", () => openPages.delete(page));
  page.on("pageerror", (error) => faults.push(`exception: ${error.message}`));
  page.on("console", (message) => message.type() === "error" && faults.push(`console: ${message.text()}`));
  await page.addInitScript(() => {
    addEventListener("securitypolicyviolation", (event) => console.error(`policy: ${event.violatedDirective} ${event.blockedURI}`));
  });
  await page.goto(address);
  return { page, context, faults, close: () => context.close() };
}

/** Waits until the page says that it is connected to the chosen cluster. */
export function live(page) {
  return page.locator('[data-testid="status"][data-state="live"]').waitFor();
}
