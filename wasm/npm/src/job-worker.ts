// Starts a worker, which is a pop consumer with a lease and a handler. The wasm module decides when each job starts.

import { duration, whole } from "./check.js";
import { type ConsumerFields, WORKER } from "./consumer-source.js";
import { UsageError } from "./errors.js";
import { WORKER_OPTIONS } from "./option-names.js";
import { BACKOFF, checkRunOptions, type RunFields } from "./runner.js";
import type { Client, ConsumerOptions, Delivery, JobWorker, JobWorkerOptions } from "./types.js";
import { warnUnknown } from "./unknown-options.js";

const LEASE_MS = 600_000;
/** Brokers recognize a default group by this prefix and its topic. */
const GROUP_PREFIX = "skylark-jobs-";

export function startWorker(
  client: Client,
  topic: string,
  handler: (job: Delivery) => unknown,
  options: JobWorkerOptions = {},
): JobWorker {
  if (typeof handler !== "function" || typeof options !== "object" || options === null) {
    throw new UsageError('cannot start a worker: call worker("emails", handler), and pass any options as an object');
  }
  warnUnknown("worker", options, WORKER_OPTIONS);
  const { group = GROUP_PREFIX + topic, tags, sql, signal, trouble, retries, timeout, failed, backoff } = options;
  if (backoff !== undefined && typeof backoff !== "function") {
    throw new UsageError("invalid backoff: expected a function, such as (attempt) => 1000 * 2 ** attempt");
  }
  const concurrency = whole(options.concurrency ?? 1, "concurrency");
  const run: RunFields = { concurrency, timeout, failed, [BACKOFF]: backoff ?? (() => undefined) };
  checkRunOptions(run);
  const limits = { concurrency, lease: duration(options.lease ?? LEASE_MS, "lease") };
  const fields: ConsumerFields = { group, tags, sql, signal, trouble, retries, allocate: "pop", [WORKER]: limits };
  const consumer = client.consumer(topic, fields as ConsumerOptions);
  consumer.run(handler, run).catch((error: unknown) => {
    if (!signal?.aborted) console.error(`the worker for topic "${topic}" has stopped:`, error);
  });
  return consumer;
}
