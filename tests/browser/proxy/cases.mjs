// The reverse proxy of docs/operate/deploy.md: nginx with deploy/nginx/skylark.conf in front of a gateway. Run this file through
// proxy.test.mjs, which gives it a network of its own.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { get } from "node:https";
import { networkInterfaces } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { after, test } from "node:test";
import { chromium } from "playwright-core";
import { connect } from "../../../target/npm/skylark-mq/index.js";
import { messageRow, sendInPage } from "../console-support.mjs";
import { CHROMIUM_OPTIONS } from "../engines/index.mjs";
import * as support from "../support.mjs";

assert.deepEqual(Object.keys(networkInterfaces()), ["lo"], "run this file through proxy.test.mjs");

const BASE = "https://mq.example.org/mq/";
const CONFIG = join(support.root, "deploy/nginx/skylark.conf");
const home = support.folder();

/** @type {Set<import("node:child_process").ChildProcess>} */
const children = new Set();
process.on("exit", () => {
  for (const child of children) child.kill("SIGKILL");
});

/** @param {import("node:child_process").ChildProcess} child */
async function stop(child) {
  child.kill("SIGTERM");
  await once(child, "exit");
  children.delete(child);
}

/** Starts the gateway with the command in the header of the nginx configuration. */
async function startGateway() {
  const line = /^#\s+skylark (gateway .*)$/m.exec(readFileSync(CONFIG, "utf8"))?.[1] ?? "";
  assert.ok(readFileSync(join(support.root, "docs/operate/deploy.md"), "utf8").includes(`skylark ${line}\n`), line);
  const args = line.replace(/--dir \S+/, "--json --dir").split(" ");
  const child = spawn(support.binary(), [...args, home.path], { stdio: ["ignore", "pipe", "inherit"] });
  children.add(child);
  const [ready] = await Promise.race([once(createInterface({ input: child.stdout }), "line"), once(child, "exit")]);
  return { child, fragment: new URL(JSON.parse(ready).playground).hash };
}

/**
 * Starts nginx with a main configuration that includes the shipped file.
 *
 * @param {string} [directives] Additional directives for the http block.
 */
async function startNginx(directives = "") {
  const paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((name) => `${name}_temp_path temp;`).join(" ");
  const http = `access_log access.log; ${paths} ${directives} include "${CONFIG}";`;
  const main = `daemon off; master_process off; pid nginx.pid; error_log error.log; events {} http { ${http} }`;
  writeFileSync(join(home.path, "nginx.conf"), main);
  const child = spawn("nginx", ["-p", home.path, "-c", "nginx.conf", "-e", "stderr"], { stdio: "inherit" });
  children.add(child);
  await support.waitFor("nginx", () => statusOf("livez").catch(() => false));
  return child;
}

/**
 * @param {string} path
 * @returns {Promise<number | undefined>}
 */
async function statusOf(path) {
  const [response] = await once(get(BASE + path, { ca, agent: false }), "response");
  return response.resume().statusCode;
}

mkdirSync(join(home.path, "tls"));
const request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=proxy";
const files = "-addext subjectAltName=DNS:mq.example.org -out tls/mq.example.org.pem -keyout tls/mq.example.org.key";
execFileSync("openssl", `${request} ${files}`.split(" "), { cwd: home.path, stdio: "pipe" });
const ca = readFileSync(join(home.path, "tls/mq.example.org.pem"));

const server = await support.startServerIn(support.folder(), "127.0.0.1:9876", "127.0.0.1:10911");
let gateway = await startGateway();
let nginx = await startNginx();
const args = CHROMIUM_OPTIONS.args.map((arg) => arg.replace("EXCLUDE localhost", "$&, EXCLUDE mq.example.org"));
const browser = await chromium.launch({ ...CHROMIUM_OPTIONS, args });
const url = `${BASE}?gateway${gateway.fragment}`;
after(async () => {
  await Promise.all([browser.close(), server.stop(), ...[...children].map(stop)]);
  home.remove();
});

test("the npm package sends and consumes through the proxy", async (t) => {
  const client = await connect(url, { ca, timeout: 20_000 });
  t.after(() => client.close());
  // The body exceeds nginx's default limit for HTTP request bodies.
  const body = Uint8Array.from({ length: 2 << 20 }, () => Math.random() * 256);
  await client.producer().send({ topic: "large", body });
  const { value } = await client.consumer("large", { group: "g", from: "first" }).next();
  assert.ok(Buffer.from(value.body).equals(body));
});

test("the playground works under the prefix, and reconnects after the gateway restarts", async (t) => {
  const address = `https://mq.example.org/mq${gateway.fragment}`;
  const { page, faults, close } = await support.openPage(browser, "about:blank", { ignoreHTTPSErrors: true });
  t.after(close);
  /** @type {string[]} */
  const sockets = [];
  page.on("websocket", (socket) => sockets.push(socket.url()));
  await page.goto(address);
  await support.live(page);
  await sendInPage(page, { topic: "orders", body: "through the proxy" });
  await messageRow(page, "through the proxy").waitFor();
  await page.screenshot({ path: join(support.target, "screenshots", "proxy.png") });
  assert.deepEqual(faults, []);
  assert.ok(sockets.some((socket) => socket.includes("to=127.0.0.1%3A10911")));
  assert.deepEqual(new Set(sockets.map((socket) => socket.split("?")[0])), new Set(["wss://mq.example.org/mq/ws"]));

  // The proxy's 502 must not be mistaken for a rejected token, after which the page would stop retrying.
  const rejected = page.waitForResponse((response) => response.status() === 502);
  await stop(gateway.child);
  await rejected;
  gateway = await startGateway();
  await support.live(page);
});

test("the proxy requires the token from programs, hides the metrics and does not log the token", async () => {
  await assert.rejects(connect(`${BASE}?gateway`, { ca }), /403/);
  assert.deepEqual([await statusOf("readyz"), await statusOf("metrics")], [200, 404]);
  const logs = ["access.log", "error.log"].map((name) => readFileSync(join(home.path, name), "utf8")).join("");
  assert.ok(logs.includes("/mq/") && !logs.includes(gateway.fragment.replace("#token=", "")), logs);
});

test("the npm package sends the URL's credentials to a proxy that requires them", async () => {
  await stop(nginx);
  writeFileSync(join(home.path, "users"), "alice:{PLAIN}p@ss\n");
  nginx = await startNginx("auth_basic skylark; auth_basic_user_file users;");
  /** @param {string} credentials */
  const connectAs = (credentials) => connect(url.replace("//", `//${credentials}@`), { ca, timeout: 20_000 });
  await assert.rejects(connectAs("alice:wrong"), ({ message }) => /401/.test(message) && !/wrong/.test(message));
  const client = await connectAs("alice:p%40ss");
  await client.producer().send({ topic: "orders", body: "x" });
  await client.close();
});
