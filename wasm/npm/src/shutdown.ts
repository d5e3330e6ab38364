// Timers and counters for a graceful shutdown.

import { duration } from "./check.js";
import { CLOSE_OPTIONS } from "./option-names.js";
import type { CloseOptions } from "./types.js";
import { warnUnknown } from "./unknown-options.js";

/** The default time for which `close` waits for handlers and sends, in ms. */
export const CLOSE_TIMEOUT_MS = 30_000;

/** The longest delay that `setTimeout` accepts. A longer one would fire immediately. */
const MAX_DELAY_MS = 2 ** 31 - 1;

/** Returns the `timeout` of a `close` call, if it has one. */
export function closeTimeout(options: CloseOptions | undefined): number | undefined {
  // Programs pass `close` as a listener, so the argument can be an event or the name of a signal.
  if (typeof options !== "object" || options === null) return undefined;
  if (Object.getPrototypeOf(options) === Object.prototype) warnUnknown("close", options, CLOSE_OPTIONS);
  return options.timeout === undefined ? undefined : duration(options.timeout, "timeout");
}

/** Calls `callback` after `ms`, which may be `Infinity`. Returns a function that cancels the call. */
export function after(ms: number, callback: () => void): () => void {
  const timer = setTimeout(callback, Math.min(ms, MAX_DELAY_MS));
  return () => clearTimeout(timer);
}

/**
 * Returns the result of a `close` call that a handler made. The shutdown waits for that handler, which may in turn await
 * the result, so the result resolves after five seconds at the latest.
 */
export function releaseHandler(closed: Promise<void>): Promise<void> {
  const result = new Promise<void>((resolve, reject) => {
    void closed.then(resolve, reject).finally(after(5_000, resolve));
  });
  result.catch(() => undefined);
  return result;
}

/** Calls a function once, when the earliest of the timeouts that were added expires. */
export class Deadline {
  readonly #expire: () => void;
  #cancels: (() => void)[] | undefined = [];

  constructor(expire: () => void) {
    this.#expire = expire;
  }

  add(ms: number): void {
    this.#cancels?.push(
      after(ms, () => {
        this.cancel();
        this.#expire();
      }),
    );
  }

  cancel(): void {
    for (const cancel of this.#cancels ?? []) cancel();
    this.#cancels = undefined;
  }
}

/**
 * A promise that a program may use without handling its rejection. React's StrictMode closes each consumer before it is
 * ready, which must not turn `consumer.ready.then(...)` into an unhandled rejection.
 */
export class OptionalPromise {
  readonly promise: Promise<void>;
  #resolve: () => void = () => undefined;
  #reject: (error: unknown) => void = () => undefined;
  /** The promises that `then` has derived while the result was pending. */
  #derived: Promise<unknown>[] | undefined = [];

  constructor() {
    this.promise = this.#watch(
      new Promise<void>((resolve, reject) => {
        this.#resolve = resolve;
        this.#reject = reject;
      }),
    );
  }

  get isPending(): boolean {
    return this.#derived !== undefined;
  }

  resolve(): void {
    this.#derived = undefined;
    this.#resolve();
  }

  reject(error: unknown): void {
    for (const promise of this.#derived ?? []) void Promise.prototype.then.call(promise, undefined, () => undefined);
    this.#derived = undefined;
    this.#reject(error);
  }

  #watch<T>(promise: Promise<T>): Promise<T> {
    if (this.#derived === undefined) return promise;
    this.#derived.push(promise);
    const then = promise.then.bind(promise);
    const value = (...handlers: Parameters<typeof then>): Promise<unknown> => this.#watch(then(...handlers));
    // biome-ignore lint/suspicious/noThenProperty: the object is a promise, and this wraps its own method.
    return Object.defineProperty(promise, "then", { value, configurable: true, writable: true });
  }
}
