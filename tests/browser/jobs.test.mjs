// Runs the code of docs/clients/jobs.md in real processes, on a Raft group and a single broker (JOB-1, JOB-2).

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { promisify } from "node:util";
import { binary, builtPackage, folder, reserveAddress, root, serve, waitFor } from "./support.mjs";

const JOBS = 10_000;
const TIMEOUT_MS = 180_000;
const MAILER = `
import { appendFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
export async function sendEmail({ ms, kills }, { key }) {
  if (ms > 0) await setTimeout(ms);
  if (kills) process.kill(process.pid, "SIGKILL");
  appendFileSync("done.log", \`\${key} \${process.pid}\\n\`);
}`;

async function startCluster(t, dir) {
  const start = async (args) => {
    const server = await serve(dir, args);
    t.after(() => server.kill());
    return server;
  };
  const { namesrv } = await start(["namesrv", "--listen", await reserveAddress()]);
  const broker = async (name, settings) => {
    const file = join(dir.path, `${name}.conf`);
    writeFileSync(file, `namesrvAddr=${namesrv}\nmappedFileSizeCommitLog=16777216\n${settings.join("\n")}\n`);
    return start(["broker", "-c", file, "--dir", join(dir.path, name), "--listen", await reserveAddress()]);
  };
  const ids = ["n0", "n1", "n2"];
  const peers = await Promise.all(ids.map(async (id) => `${id}-${await reserveAddress()}`));
  const raft = ["brokerName=raft", "enableDLegerCommitLog=true", "dLegerGroup=raft", `dLegerPeers=${peers.join(";")}`];
  const nodes = await Promise.all(ids.map((id) => broker(id, [...raft, `dLegerSelfId=${id}`])));
  await broker("single", ["brokerName=single"]);
  const run = async (line) => (await promisify(execFile)(binary(), [...line.split(" "), "-n", namesrv])).stdout;
  await waitFor("a healthy cluster", () => run("status --expect raft,single").catch(() => false), TIMEOUT_MS);
  await run("topic create emails --queues 2");
  return { namesrv, nodes, run };
}

function installGuide(dir) {
  const guide = readFileSync(join(root, "docs/clients/jobs.md"), "utf8");
  for (const [, name, code] of guide.matchAll(/```js\n\/\/ (\S+)\n(.*?)```/gs)) writeFileSync(join(dir, name), code);
  writeFileSync(join(dir, "mailer.mjs"), MAILER);
  mkdirSync(join(dir, "node_modules"));
  symlinkSync(builtPackage(), join(dir, "node_modules/skylark-mq"));
}

test("the guide's jobs survive deploys, killed workers, a failover and jobs that kill their process", async (t) => {
  const dir = folder();
  const { namesrv, nodes, run } = await startCluster(t, dir);
  installGuide(dir.path);
  process.env.SKYLARK_URL = `tcp://${namesrv}`;
  const { client, enqueue } = await import(pathToFileURL(join(dir.path, "enqueue.mjs")));
  t.after(() => client.close());
  const add = (from, count) => {
    const ids = Array.from({ length: count }, (_, n) => from + n);
    return Promise.all(ids.map((id) => enqueue({ id, ms: id % 500 === 7 ? 1500 : id % 5 === 0 ? 30 : 0 })));
  };
  const log = join(dir.path, "done.log");
  const lines = () => (existsSync(log) ? readFileSync(log, "utf8").split("\n").slice(0, -1) : []);
  const finished = () => new Set(lines().map((line) => line.split(" ")[0])).size;
  const hasWorked = (worker) => lines().some((line) => line.endsWith(` ${worker.pid}`));
  const workers = new Set();
  const startWorker = () => {
    const worker = spawn(process.execPath, ["worker.mjs"], { cwd: dir.path, stdio: ["ignore", "ignore", "inherit"] });
    workers.add(worker);
    worker.on("exit", (_, signal) => workers.delete(worker) && signal === "SIGKILL" && startWorker());
    return worker;
  };
  const killAll = () => {
    for (const worker of workers) if (workers.delete(worker)) worker.kill("SIGKILL");
  };
  t.after(killAll);

  let current = startWorker();
  for (let deploy = 0; deploy < 10; deploy++) {
    const added = add((deploy * JOBS) / 10, JOBS / 10);
    await waitFor("the worker's first job", () => hasWorked(current), TIMEOUT_MS);
    const old = current;
    current = startWorker();
    old.kill("SIGTERM");
    assert.deepEqual(await once(old, "exit"), [0, null]);
    await added;
  }
  await waitFor("all jobs", () => finished() === JOBS, TIMEOUT_MS);
  assert.equal(lines().length, JOBS, "a deploy repeated a job");

  startWorker();
  startWorker();
  const killers = ["first", "second", "third"];
  for (let round = 0; round < 10; round++) {
    await add(JOBS + (round * JOBS) / 10, JOBS / 10);
    if (round % 3 === 1) await enqueue({ id: killers[(round - 1) / 3], ms: 20, kills: true });
    if (round % 3 === 2) [...workers][0].kill("SIGKILL");
    if (round !== 3) continue;
    const roles = await Promise.all(nodes.map(({ broker }) => run(`admin brokerStatus -b ${broker}`)));
    await nodes[roles.findIndex((status) => status.includes("LEADER"))].kill();
  }
  const dead = [];
  void client
    .consumer("%DLQ%skylark-jobs-emails", { broadcast: true, from: "first" })
    .run((letter) => dead.push(letter));
  await waitFor("all jobs and dead letters", () => finished() === 2 * JOBS && dead.length >= 3, TIMEOUT_MS);
  const causes = dead.map(({ dedupKey, properties }) => `${dedupKey} ${properties.DLQ_CAUSE}`).sort();
  assert.deepEqual(
    causes,
    killers.map((id) => `email-${id} disconnected`),
  );
  t.diagnostic(`${lines().length - 2 * JOBS} of ${JOBS} jobs completed twice under the faults`);
  killAll();
  t.after(() => dir.remove());
});
