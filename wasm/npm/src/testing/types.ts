// The public types of skylark-mq/testing.

import type { DeadLetter, Operator } from "../operator/types.js";
import type { LocalConnectOptions } from "../server/types.js";
import type { Client } from "../types.js";

/** The options of `startTestBroker`. */
export interface TestBrokerOptions {
  /**
   * The real time for which `idle` and `advance` wait for the work of one virtual instant, in milliseconds. They then
   * reject with a `TimeoutError` whose `codeName` is "IDLE_TIMEOUT". Default: 4,000, which is below Vitest's limit.
   */
  idleTimeout?: number | undefined;
  /** Broker settings by their keys, such as `{ transactionCheckMax: 3 }`. Each must be changeable at runtime. */
  settings?: Readonly<Record<string, string | number | boolean>> | undefined;
}

/**
 * An in-memory broker that shares a virtual clock with its clients.
 *
 * Besides `advance`, only the protocol's own waits move the clock: a failed send's backoff, up to five seconds while a
 * consumer starts or closes, and one second in the first `idle` or `advance` after a rebalance among several members.
 * The `timeout` options of `run`, `runBatch`, `request` and `close` limit the test's own code, so they use its timers.
 */
export interface TestBroker extends AsyncDisposable {
  /** The virtual time. It starts at `Date.now()`, rounded up to a whole second. */
  readonly now: Date;
  /** Connects a client, which has all permissions. */
  connect(options?: LocalConnectOptions): Promise<Client>;
  /** Serves a request of the HTTP API, and ignores its credentials. Long polls and leases run in virtual time. */
  fetch(request: Request): Promise<Response>;
  /**
   * Waits until consumers have handled every message that is due. That includes the asynchronous work of handlers,
   * `for await` bodies and transaction checks. Partial batches start at once. It does not wait for paused consumers,
   * held messages, or the work of an open transaction. Calls of `idle` and `advance` must not overlap.
   */
  idle(): Promise<void>;
  /**
   * Moves the clock forward, and waits as `idle` does at each deadline on the way. `duration` is a whole number of
   * milliseconds, or text such as "90s" or "5h" with the unit ms, s, m, h or d. The maximum is 366 days.
   *
   * The clock skips quiet periods, unless the test has used a transaction, a lite group, a pop consumer, a broadcast
   * retry, or an ordered retry after more than a minute. Every heartbeat then runs, so a call takes real time in
   * proportion to its duration.
   */
  advance(duration: number | string): Promise<void>;
  /** Returns all dead letters of a consumer group, oldest first. */
  deadLetters(group: string): Promise<DeadLetter[]>;
  /** Returns the operations of `skylark-mq/admin`, for example to configure a group or to resend dead letters. */
  operator(): Promise<Operator>;
  /** Closes the broker and its clients at once, and aborts the signals of running handlers. */
  close(): Promise<void>;
}
