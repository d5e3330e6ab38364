// The `wait` option of `connect`.

import { abortable } from "./client.js";
import { SkylarkError } from "./errors.js";
import { deferIfHidden, onPageWake } from "./page-timers.js";
import { after } from "./shutdown.js";
import type { ConnectOptions, TokenConnectOptions } from "./types.js";

const MIN_BACKOFF_MS = 500;
const MAX_BACKOFF_MS = 5_000;

/** Repeats `connect` until it succeeds, its error is permanent, or the signal aborts. */
export async function retryConnect<T>(
  connect: () => Promise<T>,
  { signal, token }: ConnectOptions | TokenConnectOptions,
): Promise<T> {
  let reported: string | undefined;
  for (let backoff = MIN_BACKOFF_MS; ; backoff = Math.min(2 * backoff, MAX_BACKOFF_MS)) {
    try {
      return await connect();
    } catch (error) {
      if (!(error instanceof SkylarkError && error.retryable)) throw error;
      // Only a function can replace a refused token.
      if (error.codeName === "TOKEN" && typeof token !== "function") throw error;
      if (error.codeName !== reported) console.warn(`skylark-mq: ${error.message}; retrying`);
      reported = error.codeName;
    }
    let cancels: (() => void)[] = [];
    const pause = new Promise<void>((resolve) => {
      const delay = backoff * (1 - Math.random() / 2);
      cancels = [onPageWake(resolve), after(delay, () => deferIfHidden(resolve) || resolve())];
    });
    try {
      await (signal ? abortable(pause, signal) : pause);
    } finally {
      for (const cancel of cancels) cancel();
    }
  }
}
