// The reverse proxy of docs/operate/deploy.md: nginx with deploy/nginx/skylark.conf in front of a Raft group. Run this file through
// proxy.test.mjs, which gives it a network of its own.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { connect as connectHttp2 } from "node:http2";
import { get } from "node:https";
import { networkInterfaces } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { chromium } from "playwright-core";
import { connect } from "../../../target/npm/skylark-mq/index.js";
import { messageRow, sendInPage } from "../console-support.mjs";
import { CHROMIUM_OPTIONS } from "../engines/index.mjs";
import * as support from "../support.mjs";

assert.deepEqual(Object.keys(networkInterfaces()), ["lo"], "run this file through proxy.test.mjs");

const BASE = "https://mq.example.org/mq/";
const CONFIG = join(support.root, "deploy/nginx/skylark.conf");
const IPS = ["10.0.0.1", "10.0.0.2", "10.0.0.3"];
const TOKEN = "0123456789abcdef";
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

/**
 * Starts a Raft node with the flags in the header of the nginx configuration.
 *
 * @param {number} id
 */
function startNode(id) {
  const flags = /^#\s+(--front-door .*)$/m.exec(readFileSync(CONFIG, "utf8"))?.[1].replace("0.0.0.0", IPS[id]);
  const peers = IPS.map((ip, peer) => `n${peer}-${ip}:40911`).join(";");
  const raft = `--enable-dleger-commit-log true --d-leger-group g --d-leger-peers ${peers} --d-leger-self-id n${id}`;
  const args = `broker --insecure --listen ${IPS[id]}:10911 ${raft} ${flags} --dir`.split(" ");
  return support.serve(home, [...args, join(home.path, `n${id}`)], { SKYLARK_TOKEN: TOKEN });
}

async function findLeader() {
  const isLeader = async (ip) =>
    /^skylark_master\{.* 1$/m.test(await (await fetch(`http://${ip}:10911/metrics`)).text());
  return (
    (await support.waitFor(
      "a leader",
      async () => (await Promise.all(IPS.map((ip) => isLeader(ip).catch(() => false)))).indexOf(true) + 1,
    )) - 1
  );
}

/**
 * Starts nginx with a main configuration that includes the shipped file.
 *
 * @param {string} [directives] Additional directives for the http block.
 */
async function startNginx(directives = "") {
  const paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((name) => `${name}_temp_path temp;`).join(" ");
  const http = `access_log access.log; proxy_bind 10.0.0.9; ${paths} ${directives} include "${CONFIG}";`;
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

for (const ip of [...IPS, "10.0.0.9"]) execFileSync("ip", ["address", "add", ip, "dev", "lo"]);
const namesrv = await support.serve(support.folder(), ["namesrv"]);
let nodes = await Promise.all([0, 1, 2].map(startNode));
await findLeader();
let nginx = await startNginx();
const args = CHROMIUM_OPTIONS.args.map((arg) => arg.replace("EXCLUDE localhost", "$&, EXCLUDE mq.example.org"));
const browser = await chromium.launch({ ...CHROMIUM_OPTIONS, args });
const url = `${BASE}?gateway#token=${TOKEN}`;
after(async () => {
  await Promise.all([browser.close(), namesrv.stop(), ...nodes.map((node) => node.kill()), ...[...children].map(stop)]);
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

test("the playground works under the prefix, and reconnects after all nodes restart", async (t) => {
  const address = `https://mq.example.org/mq#token=${TOKEN}`;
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
  assert.deepEqual(new Set(sockets.map((socket) => socket.split("?")[0])), new Set(["wss://mq.example.org/mq/ws"]));

  // The proxy's 502 must not be mistaken for a rejected token, after which the page would stop retrying.
  const rejected = page.waitForResponse((response) => response.status() === 502);
  await Promise.all(nodes.map((node) => node.kill()));
  await rejected;
  nodes = await Promise.all([0, 1, 2].map(startNode));
  await support.live(page);
});

test("a page sends and streams over HTTP after a failover", async (t) => {
  const { page, close } = await support.openPage(browser, `${BASE}livez`, { ignoreHTTPSErrors: true });
  t.after(close);
  const roundTrip = async ({ body, headers }) => {
    if (!(await fetch("topics/news", { method: "POST", body, headers })).ok) return false;
    let events = "";
    const response = await fetch("topics/news?from=first", { headers });
    for await (const text of response.body.pipeThrough(new TextDecoderStream())) {
      events += text;
      if (events.includes('"before"') && events.includes(`"${body}"`)) return true;
    }
    return false;
  };
  const headers = { Authorization: `Bearer ${TOKEN}` };
  await support.waitFor("a round trip", () => page.evaluate(roundTrip, { body: "before", headers }));
  const leader = await findLeader();
  await nodes[leader].kill();
  await support.waitFor("a round trip", () => page.evaluate(roundTrip, { body: "after", headers }));
});

test("a page follows 64 topics on one stream, with a long URL and a header of a token's maximum size", async (t) => {
  const { page, close } = await support.openPage(browser, `${BASE}livez`, { ignoreHTTPSErrors: true });
  t.after(close);
  const countMessages = async (headers) => {
    const topic = `${"t".repeat(100)}/${"l".repeat(64)}`;
    await fetch(`topics/${topic}`, { method: "POST", body: "x", headers });
    const members = Array.from({ length: 64 }, (_, n) => [`follow.${n}`, `${topic}?last=1&before=end`]);
    const response = await fetch(`topics/?${new URLSearchParams(members)}`, { headers });
    return (await response.text()).match(/"body":"x"/g)?.length;
  };
  const headers = { Authorization: `Bearer ${TOKEN}`, "X-Padding": "x".repeat(16 << 10) };
  await support.waitFor("all messages", async () => (await page.evaluate(countMessages, headers)) === 64);
});

test("a gRPC call reaches a broker, which requires users behind a proxy", async (t) => {
  const session = connectHttp2(BASE, { ca });
  t.after(() => session.destroy());
  const path = "/apache.rocketmq.v2.MessagingService/Heartbeat";
  const call = session.request({ ":method": "POST", ":path": path, "content-type": "application/grpc" });
  const [headers] = await once(call.end(), "response");
  assert.match(headers["grpc-message"], /needs a user/);
});

test("the proxy requires the token from programs, hides the metrics and does not log the token", async () => {
  await assert.rejects(connect(`${BASE}?gateway`, { ca }), /403/);
  assert.doesNotMatch(await (await fetch(`http://${IPS[await findLeader()]}:8443/metrics`)).text(), /skylark_/);
  const logs = ["access.log", "error.log"].map((name) => readFileSync(join(home.path, name), "utf8")).join("");
  assert.ok(logs.includes("/mq/") && !logs.includes(TOKEN), logs);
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
