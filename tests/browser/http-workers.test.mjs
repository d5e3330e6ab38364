// HTTP workers on two brokers whose stores an earlier release wrote, and whose oldest segments have expired.

import assert from "node:assert/strict";
import { execFile, execFileSync, spawn } from "node:child_process";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { after, test } from "node:test";
import { promisify } from "node:util";
import { receive } from "../../target/npm/skylark-mq/http/index.js";
import { open } from "./http-support.mjs";
import { binary, folder, reserveAddress, root, serve, waitFor } from "./support.mjs";

const KEYS = { accessKey: "mailer", secretKey: "mailer-secret" };
/** Reports each job. With `HANG`, the worker stops in its sixth job. */
const MAILER = `import itertools, os, signal
count = itertools.count()

def send_email(email: dict) -> None:
    if "HANG" in os.environ and next(count) == 5:
        print("hung", flush=True)
        signal.pause()
    print(email["id"], flush=True)
`;

const home = folder();
execFileSync("tar", ["xzf", join(root, "tests/golden/stores/two-brokers-a8bb29c.tgz"), "-C", home.path]);
const [namesrv, a, b, door] = await Promise.all([0, 1, 2, 3].map(reserveAddress));
const servers = {
  ns: await start("ns", `namesrv --listen ${namesrv}`),
  a: await start("a", `broker --namesrv ${namesrv} --listen ${a} --front-door ${door} --front-door-listen ${door}`),
  b: await startB(),
};
after(() => Promise.all(Object.values(servers).map((server) => server.kill())).then(home.remove));
await waitFor("both brokers", () => cli("topic create emails -b broker-a -b broker-b").catch(() => false));
for (const topic of ["wake", "backlog", "left", "outage"]) await cli(`topic create ${topic}`);
await cli("topic create remote -b broker-b");
await cli(`user create mailer --password ${KEYS.secretKey}`);
await cli("user grant mailer --topic * --actions pub,sub");
await cli("user grant mailer --group * --actions sub");

/**
 * @param {string} name
 * @param {string} command
 */
function start(name, command) {
  const dir = join(home.path, name);
  return serve(home, [...command.split(" "), "--dir", dir, "--config", `${dir}.conf`]);
}

function startB() {
  return start("b", `broker --namesrv ${namesrv} --listen ${b}`);
}

/** @param {string} command */
function cli(command) {
  return promisify(execFile)(binary(), `${command} -n ${namesrv} --access-key admin --secret-key SECRET1`.split(" "));
}

/**
 * @param {import("node:test").TestContext} t
 * @param {string} address
 */
function connect(t, address) {
  return open(t, `http://${address}`, { token: undefined, ...KEYS });
}

/**
 * Makes one request. Without an `Idempotency-Key`, a message stays on the broker that gets it.
 *
 * @param {string} address
 * @param {string} path
 * @param {string} [body]
 */
async function post(address, path, body) {
  const headers = { authorization: `Basic ${btoa(`${KEYS.accessKey}:${KEYS.secretKey}`)}` };
  return (await fetch(`http://${address}/topics/${path}`, { method: "POST", headers, body, redirect: "error" })).json();
}

/**
 * Starts the manual's worker with a shorter lease.
 *
 * @param {import("node:test").TestContext} t
 * @param {Record<string, string>} [env]
 */
function startWorker(t, env) {
  const [, program] = /```python\n(.*?)```/s.exec(readFileSync(join(root, "docs/clients/http.md"), "utf8"));
  writeFileSync(join(home.path, "worker.py"), program.replace("leaseMs=60_000", "leaseMs=3000"));
  writeFileSync(join(home.path, "mailer.py"), MAILER);
  // -S hides all installed packages.
  const child = spawn("python3", ["-S", "worker.py"], {
    cwd: home.path,
    env: { PATH: process.env.PATH, SKYLARK_URL: `http://${door}`, SKYLARK_KEYS: Object.values(KEYS).join(":"), ...env },
    stdio: ["ignore", "pipe", "inherit"],
  });
  const [lines, kill] = [[], () => child.kill("SIGKILL")];
  t.after(kill);
  createInterface({ input: child.stdout }).on("line", (line) => lines.push(line));
  return { lines, kill };
}

/** Expires each broker's first segment, with a message of `emails` in it. */
async function expireSegments() {
  const configure = (key, value) => cli(`admin updateBrokerConfig -c DefaultCluster -k ${key} -v ${value}`);
  for (const address of [a, b]) {
    await post(address, "emails", '{"id":"expired"}');
    for (let count = 0; count < 20; count++) await post(address, "later", "x".repeat(60_000));
  }
  await configure("fileReservedTime", 0);
  const hasExpired = (name) => !existsSync(join(home.path, name, "commitlog", "0".repeat(20)));
  await waitFor("the expiry", async () => {
    await cli("admin deleteExpiredCommitLog -c DefaultCluster");
    return hasExpired("a") && hasExpired("b");
  });
  await configure("fileReservedTime", 72);
}

test("an old group continues at its offsets on both brokers", async (t) => {
  const [client, bodies] = [connect(t, door), []];
  for (let jobs; jobs?.length !== 0;) {
    jobs = await receive(client, "orders", { group: "billing", max: 32, waitMs: bodies.length < 800 ? 20_000 : 0 });
    await Promise.all(jobs.map((job) => job.ack()));
    bodies.push(...jobs.map(({ body }) => body));
  }
  assert.deepEqual([bodies.length, new Set(bodies).size], [800, 800]);
});

test("two Python workers share 100 jobs through a front door, and killing one loses none", async (t) => {
  // The group's hold would keep the segments.
  await cli("group delete billing --yes");
  await expireSegments();
  const ids = Array.from({ length: 100 }, (_, id) => String(id));
  const sent = await Promise.all(ids.map((id) => post([a, b][id % 2], "emails", JSON.stringify({ id }))));
  assert.deepEqual(new Set(sent.map(({ broker }) => broker)), new Set(["broker-a", "broker-b"]));

  const victim = startWorker(t, { HANG: "1" });
  await waitFor("the first worker to hold jobs", () => victim.lines.includes("hung"));
  const survivor = startWorker(t);
  await waitFor("the second worker", () => survivor.lines.length > 0);
  victim.kill();
  const done = () => new Set([...victim.lines.slice(0, 5), ...survivor.lines]);
  await waitFor("all jobs", () => done().size >= ids.length);
  assert.deepEqual(done(), new Set(ids));
  assert.deepEqual(
    victim.lines.filter((id) => survivor.lines.includes(id)),
    [],
  );

  assert.equal(JSON.parse((await cli("group describe mailers --json")).stdout).state, "online");
  await post(door, "emails", "not JSON");
  await waitFor("the failure", async () => /JSONDecodeError/.test((await cli("group describe mailers --json")).stdout));
});

test("a message on the other broker wakes a long poll, and any server accepts its receipt", async (t) => {
  for (const [receiver, sender] of [
    [a, b],
    [b, a],
    [door, b],
  ]) {
    const client = connect(t, receiver);
    const polling = receive(client, "wake", { group: "wake", waitMs: 60_000, signal: AbortSignal.timeout(20_000) });
    assert.deepEqual(await receive(client, "wake", { group: "wake", waitMs: 200 }), []);
    const { broker, messageId } = await post(sender, "wake", "job");
    const [job] = await polling;
    assert.deepEqual([job.broker, job.messageId, job.attempt], [broker, messageId, 1]);
    await job.extend();
    for (const at of [receiver, a, b, door])
      assert.deepEqual(await post(at, `wake/groups/wake/ack?receipt=${job.receipt}`), {});
  }
});

test("a backlog on one broker does not starve the other", async (t) => {
  await Promise.all(Array.from({ length: 40 }, () => post(a, "backlog", "many")));
  await post(b, "backlog", "one");
  const client = connect(t, a);
  for (let count = 0; (await receive(client, "backlog", { group: "backlog" }))[0].body !== "one"; count++) {
    assert.ok(count < 30, "the other broker's job waits for the backlog");
  }
});

test("a client that leaves a front door during a long poll takes no job from either broker", async (t) => {
  const [client, group] = [connect(t, door), "left"];
  await assert.rejects(receive(client, "left", { group, signal: AbortSignal.timeout(200) }), { name: "TimeoutError" });
  assert.deepEqual(await receive(client, "left", { group, waitMs: 200 }), []);
  for (const address of [a, b]) {
    await post(address, "left", "job");
    assert.equal((await receive(client, "left", { group }))[0]?.attempt, 1);
  }
});

test("access keys follow the redirects of a NameServer and of a broker without the topic", async (t) => {
  for (const address of [namesrv, a, door]) {
    const client = connect(t, address);
    const { messageId } = await client.send("remote", "job");
    const [job] = await receive(client, "remote", { group: "remote" });
    assert.equal(job.messageId, messageId);
    await job.ack();
  }
});

test("while a broker is down, workers get a warning and the other broker's jobs", async (t) => {
  const [client, group] = [connect(t, door), "outage"];
  await post(b, "outage", "held");
  const [held] = await receive(client, "outage", { group, leaseMs: 1000 });
  await servers.b.kill();
  for (const address of [a, door]) {
    const { messages, warnings } = await post(address, "outage/groups/outage/receive?waitMs=200");
    assert.deepEqual([messages, warnings?.map((it) => `${it.broker} ${it.error}`)], [[], ["broker-b unavailable"]]);
    assert.equal((await post(address, `outage/groups/outage/ack?receipt=${held.receipt}`)).error, "unavailable");
  }
  await receive(client, "outage", { group, waitMs: 200 });
  assert.equal(client.errors[0]?.code, "unavailable");
  await post(a, "outage", "available");
  assert.equal((await receive(client, "outage", { group }))[0].body, "available");
  servers.b = await startB();
  const next = async () => (await receive(client, "outage", { group, waitMs: 500 }))[0];
  assert.equal((await waitFor("the held job", next)).messageId, held.messageId);
});
