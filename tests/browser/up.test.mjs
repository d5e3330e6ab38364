// `npx skylark-mq up`, from the packed tarball in an empty directory.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { createHmac, randomBytes, randomUUID } from "node:crypto";
import { once } from "node:events";
import { existsSync, readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { get } from "node:http";
import { connect as dial } from "node:net";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { after, test } from "node:test";
import { WebSocket } from "ws";
import { connect } from "../../target/npm/skylark-mq/index.js";
import { goTo, listSummary, messageRow, openTopic, row, sendInPage } from "./console-support.mjs";
import { installPackage } from "./install.mjs";
import { java, javaSend, launch, live, openPage, servePackage, waitFor } from "./support.mjs";

const UPGRADE = {
  connection: "upgrade",
  upgrade: "websocket",
  "sec-websocket-version": "13",
  "sec-websocket-key": randomBytes(16).toString("base64"),
};
const CLIENT = { timeout: 20_000 };
const BIN = "node_modules/.bin/skylark-mq";
const NODE = [process.execPath, BIN];

/** @type {Set<number>} */
const processGroups = new Set();
const killAll = () => {
  for (const id of processGroups) process.kill(-id, "SIGKILL");
  processGroups.clear();
};
process.on("exit", killAll);
const project = installPackage();
const [shared, browser] = await Promise.all([
  up(["npx", "--offline", "skylark-mq"], "--origin", "https://app.test"),
  launch(),
]);
after(async () => {
  await Promise.all([browser.close(), shared.stop()]);
  killAll();
  project.remove();
});

/**
 * Runs a command in its own process group, so that `stop` signals it as a terminal does.
 *
 * @param {string[]} command
 */
function run([program, ...args]) {
  const child = spawn(program, args, { cwd: project.path, detached: true });
  processGroups.add(child.pid);
  const output = { stdout: "", stderr: "" };
  for (const name of Object.keys(output)) {
    child[name].on("data", (data) => {
      output[name] += data;
    });
  }
  const exited = once(child, "close").then(([code]) => {
    processGroups.delete(child.pid);
    return code;
  });
  return { child, output, exited, stop: (signal = "SIGINT") => process.kill(-child.pid, signal) && exited };
}

/**
 * Starts a server on free ports.
 *
 * @param {string[]} command
 * @param {string[]} flags
 */
async function up(command, ...flags) {
  const server = run([...command, "up", "--port", "0", ...flags]);
  const { output, child } = server;
  await waitFor("the server", () => output.stdout.endsWith("\n") || child.exitCode !== null, 60_000);
  assert.equal(child.exitCode, null, output.stderr);
  const [namesrv, broker] = new Set(output.stdout.match(/127\.0\.0\.1:\d+/g));
  const [playground] = /http:[^\s"]+/.exec(output.stdout);
  return { ...server, namesrv, broker, playground, url: `ws://${namesrv}/ws` };
}

/** @type {(dir: string) => string} */
const tokenIn = (dir) => readFileSync(join(project.path, dir, "skylark/token"), "utf8").trim();

/**
 * @param {string[]} flags
 * @param {number} code
 * @param {RegExp} message
 */
async function assertFails(flags, code, message) {
  const { exited, output } = run([...NODE, "up", "--port", "0", ...flags]);
  assert.equal(await exited, code, output.stderr);
  assert.match(output.stderr, message);
  assert.doesNotMatch(output.stderr, /^\s+at /m);
}

/** @type {(address: string, path: string, headers?: object) => Promise<number>} */
async function statusOf(address, path, headers = {}) {
  const request = get(`http://${address}`, { path, headers, agent: false });
  const [response] = await Promise.race([once(request, "response"), once(request, "upgrade")]);
  response.socket.destroy();
  return response.statusCode;
}

/** @type {(consumer: AsyncIterable<{ ack(): void, text(): string }>) => Promise<string | undefined>} */
async function readOne(consumer) {
  for await (const message of consumer) {
    message.ack();
    return message.text();
  }
}

test("it serves Apache's Java producer and push consumer, and the console shows their messages", async () => {
  await javaSend(shared, "orders", 8);
  const flags = ["--topic", "orders", "--group", "billing", "--expect", "9", "--print", "true"];
  // The last message comes only after the console has loaded.
  flags.push("--idle-ms", "120000");
  const consumer = java("v5", "consume", "--namesrv", shared.namesrv, ...flags);
  assert.equal(shared.playground, `http://${shared.namesrv}/`);
  // Without authentication, the console ignores a token that another server left.
  const { page, faults, close } = await openPage(browser, `${shared.playground}#token=of-an-earlier-server`);
  await live(page);
  await openTopic(page, "orders");
  assert.match(await listSummary(page), /^8 messages/);
  const { keys } = await consumer.report(({ kind }) => kind === "message");
  await messageRow(page, keys.split(" ")[0]).first().waitFor();

  await sendInPage(page, { topic: "orders", body: "from the console" });
  await consumer.report(({ body }) => body === "from the console");
  await consumer.stop();
  assert.equal(consumer.reports.filter(({ kind }) => kind === "message").length, 9);
  await goTo(page, { place: "groups" });
  await row(page, "billing").waitFor();
  await goTo(page, { place: "lab" });
  await page.getByText("does not include the simulator").waitFor();
  assert.deepEqual(faults, []);
  await close();
});

test("the tarball has the license of ws, and no second copy of a wasm module", async () => {
  const installed = join(project.path, "node_modules/skylark-mq/up");
  assert.ok(existsSync(join(installed, "ws/LICENSE")));
  assert.doesNotMatch(readdirSync(installed, { recursive: true }).join(), /\.wasm|\.inline/);
  assert.equal(await statusOf(shared.namesrv, "/assets/codecs.inline-a1_b-2c3.js"), 200);
});

test("a page on localhost sends over WebSocket and HTTP without setup", async (t) => {
  const files = await servePackage();
  t.after(files.close);
  const { page, close } = await openPage(browser, files.address);
  const [status, sent] = await page.evaluate(async (address) => {
    const client = await (await import("/index.js")).connect(`ws://${address}/ws`, { timeout: 20_000 });
    const { status } = await client.producer().send({ topic: "notes", body: "hello" });
    const response = await fetch(`http://${address}/topics/notes`, { method: "POST", body: "hi" });
    return [status, await response.json()];
  }, shared.namesrv);
  assert.equal(status, "SEND_OK");
  assert.equal(sent.topic, "notes");
  await close();
});

test("both ports refuse other sites and rebound host names (SEC-11)", async () => {
  for (const address of [shared.namesrv, shared.broker]) {
    for (const origin of ["http://localhost:5173", "http://[::1]:3000", "https://app.test"]) {
      assert.equal(await statusOf(address, "/ws", { ...UPGRADE, origin }), 101, origin);
    }
    for (const headers of [
      ...["https://other.test", "http://app.test", "http://localhost.other.test", "null"].map((origin) => ({ origin })),
      { host: "other.test" },
      { "sec-fetch-site": "cross-site" },
    ]) {
      assert.equal(await statusOf(address, "/ws", { ...UPGRADE, ...headers }), 403, JSON.stringify(headers));
      assert.equal(await statusOf(address, "/", headers), 403, JSON.stringify(headers));
    }
  }
  await waitFor("the warning", () => /"https:\/\/other.test" is not allowed.*--origin/.test(shared.output.stderr));
});

test("invalid paths and bytes affect only their own connection", async () => {
  for (const path of ["/assets/../../main.js", "/assets/%2e%2e/index.html", "/assets/none.js", "//"]) {
    assert.equal(await statusOf(shared.namesrv, path), 404, path);
  }
  for (const byte of [0, 1, 0x16, 0xff]) {
    const socket = dial(Number(shared.broker.split(":")[1]), "127.0.0.1");
    socket.write(Buffer.alloc(64, byte));
    assert.match(await text(socket), /^$|^HTTP\/1.1 400/);
  }
  assert.equal(await statusOf(shared.namesrv, "/readyz"), 200);
});

test("with SQLite, messages survive a kill, offsets survive Ctrl-C, and the directory is locked", async () => {
  const bodies = [randomBytes(1 << 20).toString("hex"), "second"];
  const first = await up(NODE, "--dir", "my data", "--json");
  assert.equal(JSON.parse(first.output.stdout).dir, join(project.path, "my data"));
  await assertFails(["--dir", "my data"], 1, /my data: it is in use.*--dir/);
  const sender = await connect(`${first.url}?gateway`, CLIENT);
  for (const body of bodies) await sender.producer().send({ topic: "kept", body }, { by: "one" });
  await sender.close();
  await first.stop("SIGKILL");
  for (const body of bodies) {
    const server = await up(NODE, "--dir", "my data");
    const client = await connect(server.url, CLIENT);
    assert.ok((await readOne(client.consumer("kept", { group: "readers", from: "first" }))) === body);
    await client.close();
    assert.equal(await server.stop(), 0);
  }
});

test("with --memory, it says what it lacks, and stops although a client is connected", async (t) => {
  const server = await up(NODE, "--memory");
  const client = await connect(server.url, CLIENT);
  t.after(() => client.close());
  assert.equal(await server.stop("SIGTERM"), 0);
  assert.match(server.output.stdout, /in memory.*no gRPC/s);
});

test("with --tokens, WebSocket clients get only their rooms, and TCP and the console keep full access", async (t) => {
  const secret = randomUUID();
  const policies = [{ resource: `Topic:rooms/\${grant}`, actions: ["Pub", "Sub"] }];
  writeFileSync(join(project.path, "tokens.json"), JSON.stringify({ secret, policies }));
  const server = await up(NODE, "--memory", "--tokens", "tokens.json");
  const claims = { sub: "alice", exp: Math.floor(Date.now() / 1000) + 600, skylark: { write: ["rooms/general"] } };
  const signed = [{ alg: "HS256" }, claims]
    .map((part) => Buffer.from(JSON.stringify(part)).toString("base64url"))
    .join(".");
  const token = `${signed}.${createHmac("sha256", secret).update(signed).digest("base64url")}`;
  const backend = await connect(`tcp://${server.namesrv}`, CLIENT);
  t.after(() => backend.close());
  await backend.admin.createTopic("rooms");
  const alice = await connect(server.url, { ...CLIENT, token });
  t.after(() => alice.close());
  const send = (lite) => alice.producer().send({ topic: "rooms", lite, body: "hello" });
  await send("general");
  await assert.rejects(send("staff"), { codeName: "NO_PERMISSION" });
  await assert.rejects(connect(server.url, CLIENT), { codeName: "NO_PERMISSION" });
  const { page, close } = await openPage(browser, `${server.playground}&place=topics&topic=rooms&tab=messages`);
  await messageRow(page, "hello").waitFor();
  await close();
  assert.equal(await server.stop(), 0);
});

test("with --config, it applies the native server's settings, and names those without effect", async (t) => {
  const lines = [
    "\ufeffBROKER_NAME = 'shop' # as in production",
    "tls.server.mode=enforcing",
    "bridge.to=tls://center.test",
    "authenticationEnabled=true",
    'initAuthenticationUser={"username":"admin","password":"secret"}',
    "maxMessageSize=1M",
  ];
  writeFileSync(join(project.path, "up.conf"), lines.join("\r\n"), "utf16le");
  const server = await up(["env", "SKYLARK_MAX_MESSAGE_SIZE=128K", ...NODE], "--dir", "shop", "--config", "up.conf");
  for (const url of [server.url, `tcp://${server.namesrv}`]) {
    await assert.rejects(connect(url, CLIENT), { codeName: "NO_PERMISSION" });
    const client = await connect(url, { ...CLIENT, accessKey: "admin", secretKey: "secret" });
    t.after(() => client.close());
    const send = (body) => client.producer().send({ topic: "notes", body });
    await send(randomBytes(100 << 10));
    await send("hello");
    await assert.rejects(send(randomBytes(200 << 10)), { codeName: "MESSAGE_ILLEGAL" });
    assert.match(JSON.stringify(await client.admin.clusters()), /"shop"/);
  }
  const { page, close } = await openPage(
    browser,
    `${server.playground}#token=${tokenIn("shop")}&place=topics&topic=notes&tab=messages`,
  );
  await messageRow(page, "hello").first().waitFor();
  await close();
  assert.equal(await server.stop(), 0);
  const ignored = server.output.stderr.match(/up.conf.*(?= has no effect)/g);
  assert.deepEqual(ignored, ["up.conf:2: tls.server.mode", "up.conf:3: bridge.to"]);

  writeFileSync(join(project.path, "up.conf"), "brokerNme=a\ntokenSecret=short");
  await assertFails(["--config", "up.conf"], 2, /:1: .*mean brokerName.*:2: tokenSecret has invalid value \[\.\.\.]/s);
  writeFileSync(join(project.path, "up.conf"), "authenticationEnabled=true");
  await assertFails(["--memory", "--config", "up.conf"], 1, /no user exists; set initAuthenticationUser/);
});

test("with authentication, only the stored token gives full access, whatever the Origin is (SEC-11)", async (t) => {
  const settings = 'authenticationEnabled=true\ninitAuthenticationUser={"username":"admin","password":"secret"}';
  writeFileSync(join(project.path, "users.conf"), settings);
  const flags = ["--dir", "users", "--config", "users.conf"];
  const server = await up(NODE, ...flags, "--json");
  const { origin } = new URL(JSON.parse(server.output.stdout).playground);
  const stored = tokenIn("users");
  const withToken = `${origin}/#token=${stored}`;
  assert.match(stored, /^private\.[\da-f]{32}$/);
  assert.ok(!`${server.output.stdout}${server.output.stderr}`.includes(stored));
  assert.equal(statSync(join(project.path, "users/skylark/token")).mode & 0o777, 0o600);

  // A proxy such as Vite's with rewriteWsOrigin gives every page the console's origin.
  class RewrittenSocket extends WebSocket {
    constructor(url) {
      super(url, { origin });
    }
  }
  const options = { ...CLIENT, WebSocket: RewrittenSocket };
  for (const address of [server.namesrv, server.broker]) {
    for (const query of ["", "?gateway"]) {
      await assert.rejects(connect(`ws://${address}/ws${query}`, options), { codeName: "NO_PERMISSION" });
    }
    for (const token of ["", "short", "0".repeat(32), "%C3%A9".repeat(32)]) {
      assert.equal(await statusOf(address, `/ws?token=${token}`, { ...UPGRADE, origin }), 403, token);
    }
  }
  const client = await connect(withToken, options);
  t.after(() => client.close());
  await client.producer().send({ topic: "notes", body: "with the token" });
  await client.close();

  const { page, close } = await openPage(browser, origin);
  t.after(close);
  await page.getByText("Sign in as one of its users").waitFor();
  for (const text of ["wrong", withToken]) {
    await page.getByTestId("token").fill(text);
    await page.keyboard.press("Enter");
    if (text === "wrong") await page.getByText("The server did not accept the token").waitFor();
  }
  await live(page);
  await openTopic(page, "notes");
  await messageRow(page, "with the token").waitFor();

  const other = await openPage(browser, origin);
  t.after(other.close);
  await other.page.getByTestId("open-sign-in").click();
  await other.page.getByTestId("access-key").fill("admin");
  await other.page.getByTestId("secret-key").fill("secret");
  await other.page.keyboard.press("Enter");
  await live(other.page);
  await openTopic(other.page, "notes");
  await messageRow(other.page, "with the token").waitFor();
  assert.equal(await server.stop(), 0);

  const restarted = await up(NODE, ...flags);
  assert.equal(tokenIn("users"), stored);
  assert.equal(await restarted.stop(), 0);
});

test("errors name the cause and the remedy", async () => {
  const port = shared.namesrv.split(":")[1];
  await assertFails(["--port", port, "--broker-port", "0"], 1, /it is in use.* --port/);
  await assertFails(["--broker-port", port], 1, /it is in use.* --broker-port/);
  await assertFails(["--dir", "package.json"], 1, /cannot open the data directory.*--dir/);
  await assertFails(["--port", "65536"], 2, /from 0 to 65535/);
  await assertFails(["--origin", "*"], 2, /invalid --origin/);
  await assertFails(["--tokens", "none.json"], 2, /cannot read --tokens none.json/);
  await assertFails(["--host"], 2, /--host.*--help/s);
  const help = run([...NODE, "up", "--help"]);
  assert.equal(await help.exited, 0);
  assert.match(help.output.stdout, /Usage: skylark-mq up/);
});

test("dlq lists and resends the dead letters of a worker", async (t) => {
  const dlq = async (line, code = 0) => {
    const { exited, output } = run([...NODE, "dlq", ...line.split(" "), "-n", shared.namesrv]);
    assert.equal(await exited, code, output.stderr);
    return output.stdout + output.stderr;
  };
  const client = await connect(shared.url, CLIENT);
  t.after(() => client.close());
  const [group, done, failures] = ["skylark-jobs-mails", [], new Set(["bounced", "blocked"])];
  for (const body of failures) await client.producer(CLIENT).send({ topic: "mails", body });
  client.worker("mails", (job) => {
    return failures.delete(job.text())
      ? job.nack({ invalid: true, error: `was ${job.text()}` })
      : done.push(job.text());
  });
  await waitFor("two dead letters", async () => /skylark-jobs-mails +2/.test(await dlq("list")), 60_000);
  assert.match(await dlq(`list ${group}`), /mails +\d +\w+ +was bounced +bounced/);
  assert.match(await dlq(`resend ${group} --all --dry-run`), /Would resend 2 dead letters/);
  assert.match(await dlq(`resend ${group} --reason blocked`), /Resent 1 dead letter to/);
  await waitFor("the resent job", () => done.length > 0, 60_000);
  assert.deepEqual([done, JSON.parse(await dlq(`list ${group} --json`)).total], [["blocked"], 1]);
  assert.match(await dlq(`resend ${group}`, 2), /pass either --all/);
  assert.match(await dlq("list mailers", 1), /group mailers does not exist/);
});

test("on the embedded broker, a job that kills the process becomes a dead letter", async () => {
  const app = `
    import { openBroker } from "skylark-mq/server";
    const client = await (await openBroker({ storage: "crashes.db" })).connect({ timeout: 20_000 });
    if (process.argv[2]) await client.producer({ timeout: 20_000 }).send({ topic: "jobs", body: "crash" });
    client.worker("jobs", () => process.kill(process.pid, "SIGKILL"), { retries: 1 });
    for await (const letter of client.consumer("%DLQ%skylark-jobs-jobs", { broadcast: true, from: "first" })) {
      process.stdout.write(letter.text(), () => process.exit());
    }`;
  writeFileSync(join(project.path, "crashes.mjs"), app);
  for (let starts = 0; ; starts++) {
    assert.ok(starts <= 3, "the job crashes more starts than its retries allow");
    const { exited, output } = run([NODE[0], "crashes.mjs", ...(starts === 0 ? ["send"] : [])]);
    if ((await exited) !== null) return assert.deepEqual([output.stdout, starts > 0], ["crash", true], output.stderr);
  }
});
