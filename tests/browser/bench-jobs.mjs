// Sends jobs and then runs them, 64 at a time, with one system's Node.js client. Prints both rates as JSON.
// Usage: node bench-jobs.mjs Skylark|BullMQ|JetStream HOST:PORT COUNT

import { execFileSync } from "node:child_process";
import { mkdirSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { buildOnce } from "./build-once.mjs";

// support.mjs would start the test runner, whose hooks slow down every promise.
const target = process.env.CARGO_TARGET_DIR ?? join(import.meta.dirname, "../../target");
const PEERS = ["bullmq@5.58.0", "nats@2.29.3"];
const CONCURRENCY = 64;
const BODY = "x".repeat(128);
const [system, address, count] = [process.argv[2], process.argv[3], Number(process.argv[4])];

function requirePeer(name) {
  const dir = join(target, "job-peers");
  mkdirSync(dir, { recursive: true });
  buildOnce(dir, PEERS.join(), () => execFileSync("npm", ["install", "--prefix", dir, "--ignore-scripts", ...PEERS]));
  return createRequire(join(dir, "package.json"))(name);
}

/** Each system's `work` starts a worker, and returns a function that waits until the server has its acks. */
const systems = {
  async Skylark() {
    const { connect } = await import(pathToFileURL(join(target, "npm/skylark-mq/index.js")));
    const client = await connect(`tcp://${address}`);
    const producer = client.producer({ timeout: 30_000 });
    return {
      send: () => producer.send({ topic: "jobs", body: BODY }),
      work(done) {
        const worker = client.worker("jobs", async (job) => done(job.text()), { group: "g", concurrency: CONCURRENCY });
        return () => worker.close();
      },
    };
  },
  async BullMQ() {
    const { Queue, Worker } = requirePeer("bullmq");
    const [host, port] = address.split(":");
    const options = { connection: { host, port: Number(port) } };
    const queue = new Queue("jobs", options);
    return {
      send: () => queue.add("job", BODY, { removeOnComplete: true }),
      work(done) {
        const worker = new Worker("jobs", async (job) => done(job.data), { ...options, concurrency: CONCURRENCY });
        return () => worker.close();
      },
    };
  },
  async JetStream() {
    const connection = await requirePeer("nats").connect({ servers: address });
    const [manager, stream] = [await connection.jetstreamManager(), connection.jetstream()];
    await manager.streams.add({ name: "jobs", subjects: ["jobs"], storage: "file" });
    await manager.consumers.add("jobs", { durable_name: "g", ack_policy: "explicit" });
    return {
      send: () => stream.publish("jobs", BODY),
      async work(done) {
        const callback = (job) => {
          job.ack();
          done(job.string());
        };
        await (await stream.consumers.get("jobs", "g")).consume({ max_messages: 1000, callback });
        return () => connection.flush();
      },
    };
  },
};

async function rate(run) {
  const start = performance.now();
  await run();
  return (1000 * count) / (performance.now() - start);
}

const { send, work } = await systems[system]();
let [unsent, unfinished] = [count, count];
const sender = async () => {
  while (unsent-- > 0) await send();
};
const sends = await rate(() => Promise.all(Array.from({ length: CONCURRENCY }, sender)));
const jobs = await rate(async () => {
  let finish;
  await new Promise((resolve) => {
    finish = work(() => void (--unfinished === 0 && resolve()));
  });
  await (await finish)();
});
console.log(JSON.stringify({ sends, jobs }));
process.exit();
