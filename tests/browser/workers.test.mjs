// A pool of worker processes whose members get SIGTERM in the middle of their work and are replaced.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { after, test } from "node:test";
import { pathToFileURL } from "node:url";
import { builtPackage, startServer, waitFor } from "./support.mjs";

const RESTARTS = process.env.SKYLARK_SOAK ? 50 : 3;
const POOL_SIZE = 3;
const BACKLOG = 60;

const packageUrl = pathToFileURL(join(builtPackage(), "index.js")).href;
const { connect } = await import(packageUrl);
const server = await startServer();
const url = `ws://${server.namesrv}/ws`;
const client = await connect(url, { timeout: 20_000 });
const running = new Set();
after(async () => {
  for (const child of running) child.kill("SIGKILL");
  await client.close();
  await server.stop();
});

function startWorker(topic, mode) {
  const script = join(import.meta.dirname, "workers/worker.mjs");
  const child = spawn(process.execPath, [script, packageUrl, url, topic, mode], {
    stdio: ["ignore", "pipe", "inherit"],
  });
  running.add(child);
  const worker = { started: 0, stop };
  child.stdout.on("data", () => worker.started++);
  const exited = once(child, "exit");
  async function stop() {
    child.kill("SIGTERM");
    assert.deepEqual(await exited, [0, null]);
    running.delete(child);
  }
  return worker;
}

async function count(topic) {
  const queues = await client.admin.topicStats(topic).catch((error) => {
    assert.equal(error.codeName, "TOPIC_NOT_EXIST");
    return [];
  });
  return queues.reduce((sum, { max }) => sum + Number(max), 0);
}

for (const mode of ["shared", "ordered", "pop"]) {
  test(`a worker pool finishes every job exactly once across ${RESTARTS} restarts (${mode})`, async (t) => {
    const topic = `jobs-${mode}`;
    await Promise.all([client.admin.createTopic(topic), client.admin.createTopic(`${topic}-done`)]);
    const results = [];
    const reader = client.consumer(`${topic}-done`, { group: `${topic}-reader`, from: "first" });
    void reader.run((message) => results.push(Number(message.text())));
    const producer = client.producer();
    let jobs = 0;
    const untilWorking = (worker) => {
      const before = worker.started;
      return waitFor("a worker to start a job", async () => {
        if (worker.started > before) return true;
        // A new worker may own only empty queues while the others have a backlog, so always add one job.
        // The pool can be faster than these sends, so the backlog may never reach its size.
        do await producer.send({ topic, body: String(jobs++) });
        while (worker.started === before && jobs - results.length < BACKLOG);
        return worker.started > before;
      });
    };

    const pool = Array.from({ length: POOL_SIZE }, () => startWorker(topic, mode));
    for (let restart = 0; restart < RESTARTS; restart++) {
      const index = restart % POOL_SIZE;
      await untilWorking(pool[index]);
      await pool[index].stop();
      pool[index] = startWorker(topic, mode);
    }
    for (const worker of pool) await untilWorking(worker);
    await waitFor("all jobs to finish", () => new Set(results).size === jobs, 120_000);
    await Promise.all(pool.map((worker) => worker.stop()));
    assert.deepEqual([await count(`${topic}-done`), await count(`%DLQ%${topic}`)], [jobs, 0]);
    await reader.close();
    t.diagnostic(`${jobs} jobs`);
  });
}
