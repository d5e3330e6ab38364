// The packed npm package as others use it: installed into an empty directory.

import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { cpSync, existsSync, readFileSync, readdirSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, join } from "node:path";
import { after, before, test } from "node:test";
import { installPackage, installTool } from "./install.mjs";
import { java, launch, root, startServer } from "./support.mjs";

const VITE = "node_modules/vite/bin/vite.js";

let home;
let server;
before(async () => {
  home = installPackage();
  // A WebSocket from elsewhere, as a program may supply it.
  const ws = dirname(createRequire(import.meta.url).resolve("ws/package.json"));
  cpSync(ws, join(home.path, "node_modules/ws"), { recursive: true });
  cpSync(join(import.meta.dirname, "smoke.mjs"), join(home.path, "smoke.mjs"));
  server = await startServer();
});
after(async () => {
  await server?.stop();
  home?.remove();
});

/** Runs a step of smoke.mjs in the folder and returns what it printed. It must end by itself: nothing may keep it alive. */
async function smoke(...args) {
  const child = spawn(process.execPath, ["smoke.mjs", ...args], { cwd: home.path, stdio: ["ignore", "pipe", "pipe"] });
  let out = "";
  let words = "";
  child.stdout.on("data", (data) => (out += data));
  child.stderr.on("data", (data) => (words += data));
  const timer = setTimeout(() => child.kill("SIGKILL"), 60_000);
  const [code, signal] = await new Promise((resolve) => child.on("close", (...end) => resolve(end)));
  clearTimeout(timer);
  assert.equal(signal, null, `${args[0]} did not end by itself; it printed: ${out}\n${words}`);
  assert.equal(code, 0, `${args[0]} failed: ${words}`);
  return JSON.parse(out);
}


function assertSmoke(seen) {
  assert.deepEqual(seen.bodies, ["message 0", "message 1", "message 2", "bytes \u0000\u0001ÿ"]);
  assert.deepEqual(seen.tags, ["TagA", "TagA", "TagA", "TagA"]);
  assert.deepEqual(seen.keys, ["k0", "x"]);
  assert.equal(seen.statuses.join(), "SEND_OK,SEND_OK,SEND_OK,SEND_OK,SEND_OK");
  assert.deepEqual(seen.again, seen.bodies.slice(-1), "the message that was not acked comes again, and no other");
  assert.deepEqual(seen.more, [], "messages came again though they were acked");
  assert.equal(seen.aborted, "mine", "a wait did not end with its signal's reason");
  const { message, ...refused } = seen.refused;
  assert.deepEqual(refused, { name: "RefusedError", skylark: true, code: 17, retryable: true });
  assert.match(message, /no-such-topic/);
}

for (const entry of ["skylark-mq", "skylark-mq/inline"]) {
  test(`Node, ${entry}`, async () => {
    assertSmoke(await smoke("talk", entry, server.namesrv));
  });

  test(`importing ${entry} has no effect`, async () => {
    assert.deepEqual(await smoke("import", entry), { globals: [], handles: [] });
  });
}

test("a WebSocket that the program supplies", async () => {
  assertSmoke(await smoke("talk", "skylark-mq", server.namesrv, "ws"));
});

test("a bad address and one where nobody answers: typed errors with the address in them", async () => {
  const errors = await smoke("bad-address", "skylark-mq", server.namesrv);
  assert.equal(errors.nonsense.name, "UsageError");
  assert.match(errors.nonsense.message, /nonsense/);
  assert.equal(errors.nobody.name, "ConnectionError");
  assert.match(errors.nobody.message, /127\.0\.0\.1:1\b/);
});

test("a Java consumer reads what the npm package sent", async () => {
  const sent = await smoke("send", "skylark-mq", server.namesrv, "npm-to-java");
  assert.equal(sent.count, 100);
  const args = ["--namesrv", server.namesrv, "--topic", "npm-to-java", "--group", "g", "--expect", "100", "--print", "true"];
  const consumer = java("v5", "consume", ...args);
  await consumer.ended;
  const bodies = consumer.reports.filter((report) => report.kind === "message").map((report) => report.body);
  assert.deepEqual(bodies.sort(), Array.from({ length: 100 }, (_, i) => `npm ${i}`).sort());
});

test("Vite without any settings builds a page with a cluster in its tab", () => {
  writeFileSync(join(home.path, "index.html"), '<!doctype html><script type="module" src="./page.js"></script>');
  writeFileSync(join(home.path, "page.js"), 'import { startTabCluster } from "skylark-mq/tab"; await startTabCluster();');
  const made = spawnSync(process.execPath, [join(root, VITE), "build"], { cwd: home.path, encoding: "utf8" });
  assert.equal(made.status, 0, made.stderr);
  assert.ok(readdirSync(join(home.path, "dist/assets")).some((name) => /^broker-.*\.wasm$/.test(name)), made.stdout);
});

// Unlike Vite 8, their development server moves the package's scripts away from its other files, and their build refuses
// dynamic imports in a worker.
for (const [version, command] of [[5, "dev"], [5, "preview"], [7, "dev"], [7, "preview"]]) {
  test(`vite ${command} of Vite ${version} without any settings serves a page with a tab cluster and its bridge`, async () => {
    const vite = installTool(`vite-${version}`, `vite@${version}`, VITE);
    writeFileSync(join(home.path, "index.html"), '<!doctype html><title></title><script type="module" src="./dev.js"></script>');
    writeFileSync(join(home.path, "dev.js"), DEV.replace("CENTER", `ws://${server.namesrv}/ws`));
    const made = command === "preview" && spawnSync(process.execPath, [vite, "build"], { cwd: home.path, encoding: "utf8" });
    if (made) assert.equal(made.status, 0, made.stderr);
    const child = spawn(process.execPath, [vite, command, "--host", "127.0.0.1", "--port", "0"], { cwd: home.path, stdio: ["ignore", "pipe", "inherit"] });
    const browser = await launch();
    try {
      const address = await new Promise((found, ended) => {
        let said = "";
        child.on("close", () => ended(new Error(`Vite ended: ${said}`)));
        child.stdout.on("data", (data) => {
          said += data;
          const url = said.replaceAll(/\x1b\[\d+m/g, "").match(/http:\S+\//);
          if (url) found(url[0]);
        });
      });
      const page = await browser.newPage();
      await page.goto(address);
      await page.waitForFunction(() => document.title);
      assert.equal(await page.title(), "got x, offline, lag 1");
    } finally {
      await browser.close();
      child.kill();
    }
  });
}

const DEV = `
import { connect } from "skylark-mq";
import { startTabCluster } from "skylark-mq/tab";

async function main() {
  // The center does not allow this origin, so the message stays in the backlog.
  const cluster = await startTabCluster({ persist: false, bridge: { name: "vite", to: "CENTER", out: ["t"] } });
  const client = await connect(cluster.port());
  await client.producer().send({ topic: "t", body: "x" });
  const { value } = await client.consumer("t", { group: "g", from: "first" }).next();
  setInterval(() => {
    const [{ state, lag, error }] = cluster.bridge.topics;
    if (state === "stopped") document.title = error;
    if (state === "offline" && lag > 0) document.title = "got " + value.text() + ", offline, lag " + lag;
  }, 20);
}
main().catch((error) => (document.title = String(error)));
`;

test("a bundle that is one classic script holds the wasm module", async () => {
  // Vite 7 brings it.
  const esbuild = join(dirname(dirname(dirname(installTool("vite-7", "vite@7", VITE)))), "esbuild/bin/esbuild");
  writeFileSync(join(home.path, "one.js"), 'import { connect } from "skylark-mq"; connect("ws://127.0.0.1:1/ws").catch((error) => (document.title = error.message));');
  const made = spawnSync(process.execPath, [esbuild, "one.js", "--bundle", "--format=iife", "--outfile=bundle.js"], { cwd: home.path, encoding: "utf8" });
  assert.equal(made.status, 0, made.stderr);
  const browser = await launch();
  try {
    const page = await browser.newPage();
    await page.addScriptTag({ path: join(home.path, "bundle.js") });
    await page.waitForFunction(() => document.title);
    // What the module says when nobody is there.
    assert.match(await page.title(), /no NameServer is reachable/);
  } finally {
    await browser.close();
  }
});

test("the package has types, no dependency and no install script", () => {
  const place = join(home.path, "node_modules/skylark-mq");
  const manifest = JSON.parse(readFileSync(join(place, "package.json"), "utf8"));
  assert.deepEqual(Object.keys(manifest.dependencies ?? {}), [], "SEC-17");
  assert.ok(!Object.keys(manifest.scripts ?? {}).some((name) => /install|prepare/.test(name)), "SEC-17");
  writeFileSync(join(home.path, "use.ts"), USE);
  const tsc = join(root, "node_modules/.bin/tsc");
  const args = ["--noEmit", "--strict", "--exactOptionalPropertyTypes", "--target", "es2022", "--lib", "es2022,esnext.disposable,dom"];
  const checked = spawnSync(tsc, [...args, "--types", "", "--module", "nodenext", "use.ts"], { cwd: home.path, encoding: "utf8" });
  assert.equal(checked.status, 0, `${checked.error ?? checked.stdout}`);

  // A program of Node has no types of the web, and there MessagePort is only a value.
  writeFileSync(join(home.path, "node.ts"), USE_IN_NODE);
  const types = ["--types", "node", "--typeRoots", join(root, "node_modules/@types")];
  const node = ["--noEmit", "--strict", "--target", "es2022", "--lib", "es2023,esnext.disposable", ...types, "--module", "nodenext", "node.ts"];
  const again = spawnSync(tsc, node, { cwd: home.path, encoding: "utf8" });
  assert.equal(again.status, 0, `${again.error ?? again.stdout}`);
});

const USE_IN_NODE = `
import type { MessagePort } from "node:worker_threads";
import { connect } from "skylark-mq";
import { startTabCluster } from "skylark-mq/tab";

const port: MessagePort = (await startTabCluster()).port();
await connect(port);
// @ts-expect-error: a number is no address
await connect(42);
`;

const USE = `
import { connect, SkylarkError, type Message } from "skylark-mq";
import { startTabCluster } from "skylark-mq/tab";

export async function use(signal: AbortSignal): Promise<bigint> {
  await using client = await connect("ws://127.0.0.1:9876/ws", { signal });
  const sent = await client.producer().send({ topic: "T", body: "hello", tag: "A", keys: ["k"] });
  await using consumer = client.consumer("T", { group: "g", tags: "A || B", from: "first", signal });
  for await (const message of consumer) show(message);
  return sent.offset;
}

function show(message: Message): string {
  return \`\${message.text()} \${message.queue.id} \${message.bornAt.toISOString()}\`;
}

export const isOurs = (error: unknown): error is SkylarkError => error instanceof SkylarkError && error.retryable;
export const tab = async (): Promise<void> => (await startTabCluster()).close();
`;

test("the paths in the README and the links of the manual lead to files in the package", () => {
  const installed = join(home.path, "node_modules/skylark-mq");
  const readme = readFileSync(join(installed, "README.md"), "utf8");
  assert.doesNotMatch(readme, /\]\((?!https:|#)/, "the registry's page cannot resolve a relative link");
  const pages = new Set(Array.from(readme.matchAll(/`(docs\/\S+)`/g), ([, path]) => join(installed, path)));
  for (const page of pages) {
    assert.ok(page.startsWith(installed) && existsSync(page), `${page} is not in the package`);
    for (const [, link] of readFileSync(page, "utf8").matchAll(/\]\(([\w./-]+\.md)[#)]/g)) pages.add(join(dirname(page), link));
  }
  for (const file of ["README.md", "server.mjs", "public/index.html"]) {
    assert.ok(existsSync(join(installed, "examples/private-chat", file)), `the tutorial's app lacks ${file}`);
  }
  assert.ok(pages.size > 1);
});
