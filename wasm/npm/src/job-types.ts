// The public types of workers.

import type { CloseOptions, Consumer, ConsumerOptions, RunOptions } from "./consumer-types.js";

/** Options for `client.worker`. */
export interface JobWorkerOptions
  extends Pick<ConsumerOptions, "tags" | "sql" | "signal" | "trouble">,
    Pick<RunOptions, "timeout" | "failed"> {
  /**
   * The consumer group. Each job goes to one of its workers whose `tags` or `sql` match, and waits until one does.
   * Default: `skylark-jobs-TOPIC`.
   */
  group?: string | undefined;
  /** The number of jobs that run at the same time, from 1 to 10,000. Default: 1. */
  concurrency?: number | undefined;
  /**
   * The number of retries of a job that fails or crashes its worker, before it becomes a dead letter. Default: the group's
   * setting, which is 16 unless you change it.
   */
  retries?: number | undefined;
  /**
   * Returns the delay after a handler has thrown `error`, in ms. Attempts are counted from 1. Default: a delay that grows
   * from 10 seconds to 2 hours.
   */
  backoff?: ((attempt: number, error: unknown) => number) | undefined;
  /**
   * The time for which the worker keeps its jobs while its event loop is blocked, in ms, from 1 second to 24 hours. It
   * does not limit a job that awaits. Default: 10 minutes.
   */
  lease?: number | undefined;
}

/** Runs the jobs of one topic until it is closed. */
export interface JobWorker extends Pick<Consumer, "ready" | "state" | "trouble" | "pause" | "resume">, AsyncDisposable {
  /** Takes no new jobs, returns the unstarted ones, and waits for the running ones. By default, it has no timeout. */
  close(options?: CloseOptions): Promise<void>;
}
