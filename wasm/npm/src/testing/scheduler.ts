// Runs the tasks of a test broker, and decides when its clock moves.
//
// Heartbeats and long polls take most of the real time of a long advance. The broker schedules delayed messages and
// ordinary retries by the wall clock, so the scheduler skips a quiet period by moving only that clock.
//
// Invariant: without work, the scheduler has nothing in Node's event loop, so it does not keep the process alive.

import { TimeoutError, UsageError } from "../errors.js";
import type { ObservedClients } from "./clients.js";
import type { VirtualClock } from "./clock.js";
import type { RealTime } from "./real-time.js";

/** The virtual time in which a group completes a rebalance, in ms. An ordered consumer retries a lock after this time. */
const REBALANCE_MS = 1000;
/** The maximum virtual time that passes while consumers start or close, in ms. */
const TRANSITION_MS = 5000;
/** The quiet time before a skip, and between a skip and the end of an advance, in ms. It covers the broker's sweeps. */
const QUIET_MS = 70_000;
/** The time between a skip and the next delivery, in ms. The broker notices a changed wall clock within 10 s. */
const RESCAN_MS = 15_000;

export class Scheduler {
  /** Returns the time until the broker delivers its next delayed message, if it has one. */
  nextDeliveryMs: () => number | undefined = () => 0;
  readonly #clock: VirtualClock;
  readonly #clients: ObservedClients;
  readonly #real: RealTime;
  #isScheduled = false;
  #isAdvancing = false;
  #isStopped = false;
  #transitionEnd: number | undefined;

  constructor(clock: VirtualClock, clients: ObservedClients, real: RealTime) {
    this.#clock = clock;
    this.#clients = clients;
    this.#real = real;
  }

  /** Runs pending work in the background. */
  schedule(): void {
    if (this.#isScheduled || this.#isAdvancing) return;
    this.#isScheduled = true;
    void this.#real.yield().then(() => {
      this.#isScheduled = false;
      if (!this.#isAdvancing && this.#step()) this.schedule();
    });
  }

  /** Moves the clock by `ms`, and finishes all work at each deadline before it moves to the next. */
  async advance(ms: number, timeout: number): Promise<void> {
    if (this.#isAdvancing) throw new UsageError("another call of advance() or idle() is in progress; await it first");
    this.#isAdvancing = true;
    try {
      const start = this.#clock.elapsed;
      // Let the clients submit the commands that the test has just given.
      await this.#real.yield();
      await this.#catchUp(timeout);
      let end = start + Math.max(ms, this.#clients.isRebalancing ? REBALANCE_MS : 0);
      this.#clients.isRebalancing = false;
      while (this.#clock.elapsed < end) {
        const isQuiet = this.#fastForward(Math.min(end, this.#clock.elapsed + QUIET_MS));
        if (isQuiet) end -= this.#skip(end - this.#clock.elapsed - QUIET_MS);
        await this.#real.yield();
        await this.#settle(timeout);
      }
      await this.#catchUp(timeout);
    } finally {
      this.#isAdvancing = false;
      this.schedule();
    }
  }

  checkOpen(): void {
    if (this.#isStopped) throw new UsageError("the test broker is closed; await all calls before close()");
  }

  stop(): void {
    this.#isStopped = true;
  }

  /** Runs heartbeats and empty polls until `end`, without yielding. Stops and returns false if a client has an event. */
  #fastForward(end: number): boolean {
    const [clock, clients] = [this.#clock, this.#clients];
    clients.hasEvents = false;
    while (!clients.hasEvents) {
      if (!clock.runDue() && !clock.tick(end)) return true;
    }
    return false;
  }

  /** Skips up to `limit` ms in which no message becomes due. Returns the skipped time. */
  #skip(limit: number): number {
    if (this.#clients.hasMonotonicDelays) return 0;
    const ms = Math.max(0, Math.min(limit, (this.nextDeliveryMs() ?? Number.POSITIVE_INFINITY) - RESCAN_MS));
    this.#clock.skip(ms);
    return ms;
  }

  /** Handles every available message, even if its consumer is pausing between two pulls. */
  async #catchUp(timeout: number): Promise<void> {
    await this.#settle(timeout);
    do this.#clients.wake();
    while (await this.#settle(timeout));
  }

  /** Waits until no task is queued and no handler runs. Returns true if a client received messages. */
  async #settle(timeout: number): Promise<boolean> {
    const deadline = this.#real.now() + timeout;
    let hasReceived = false;
    for (let isFlushed = false; ;) {
      this.checkOpen();
      if (this.#step()) {
        isFlushed = false;
      } else if (this.#clients.hasReceived) {
        this.#clients.hasReceived = false;
        hasReceived = true;
        // A client imports this module before it starts a transaction check.
        await import("../transaction.js");
      } else if (!isFlushed) {
        this.#clients.flush();
        isFlushed = true;
      } else if (this.#clients.running() !== undefined) {
        this.#real.pause();
        isFlushed = false;
      } else {
        return hasReceived;
      }
      if (this.#real.now() > deadline) throw this.#timeoutError(timeout);
      await this.#real.yield();
    }
  }

  /** Does the next piece of work. Returns false if there is none. */
  #step(): boolean {
    const [clock, clients] = [this.#clock, this.#clients];
    if (clock.runDue()) return true;
    if (this.#isStopped) return false;
    if (clients.needsWake) {
      clients.wake();
      return true;
    }
    // No message is in flight, so a call that is still pending waits for a timer. Move the clock, or the test would hang.
    if (clients.hasRequests) return clock.tick(Number.POSITIVE_INFINITY);
    if (!clients.hasConsumer("starting", "closing")) {
      this.#transitionEnd = undefined;
      return false;
    }
    this.#transitionEnd ??= clock.elapsed + TRANSITION_MS;
    return clients.running() === undefined && clock.tick(this.#transitionEnd);
  }

  #timeoutError(timeout: number): TimeoutError {
    const message =
      `the test broker is not idle after ${timeout} ms: ${this.#clients.running() ?? "message delivery"} is still ` +
      "running; check for a handler that waits for a fake timer or the test, or sends in a cycle, or raise idleTimeout";
    return new TimeoutError(message, -1, "IDLE_TIMEOUT", false);
  }
}
