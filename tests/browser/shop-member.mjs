// The second member of the default group in shop-load.mjs. Its turn selects a mode and a filter. A worker crashes on some
// jobs, and every member leaves after a while.

import { connect } from "../../target/npm/skylark-mq/index.js";

const { urls, connect: connectOptions, topic, turn } = JSON.parse(process.argv[2]);
const LIFETIME_MS = 15_000;

const client = await connect(urls, connectOptions);
const leave = () => client.close({ timeout: 2000 }).finally(() => process.exit(0));
process.once("SIGTERM", leave).once("disconnect", () => process.exit(0));
setTimeout(leave, LIFETIME_MS);

const isWorker = turn % 2 === 0;
const tags = turn % 3 === 2 ? undefined : "key1 || key2";
const handler = (job) => {
  if (isWorker && job.reconsumeTimes === 0 && job.text().endsWith("21")) process.kill(process.pid, "SIGKILL");
  return new Promise((resolve) => process.send(job.text(), resolve));
};
if (isWorker) client.worker(topic, handler, { tags, concurrency: 4 });
else void client.consumer(topic, { group: `skylark-jobs-${topic}`, tags, from: "first" }).run(handler);
