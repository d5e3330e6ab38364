// Decides whether and when the client repeats a request.

import type { HttpError } from "./error.js";

/** Returns whether the server refused the token itself. */
export function isTokenRefused({ code }: HttpError): boolean {
  return code === "unauthorized" || code === "token_expired";
}

/** Returns whether the same request would be refused again. */
export function isPermanent({ code }: HttpError): boolean {
  return ["bad_request", "forbidden", "conflict", "too_large", "lite_topic_limit", "lease_lost"].includes(code);
}

/** Returns whether the topic is not on the server. A call then fails, and a subscription waits for the topic. */
export function isMissing({ code }: HttpError): boolean {
  return code === "not_found" || code === "moved";
}

/** Returns the delay before the next attempt, in milliseconds. */
export function backoff(failures: number, error: HttpError): number {
  const limit = Math.min(200 * 2 ** failures, isMissing(error) ? 30_000 : 5000);
  return (error.retryAfter ?? 0) + (limit * (1 + Math.random())) / 2;
}

/**
 * Calls `callback` after `ms`, and returns a function that cancels the call.
 *
 * In a hidden page, Chromium runs a timer only once a minute if it ends a chain of five timers. A timer that is set by a
 * message event starts a new chain.
 */
export function schedule(ms: number, callback: () => void): () => void {
  let timer: ReturnType<typeof setTimeout> | undefined;
  let isCanceled = false;
  const channel = "document" in globalThis && new MessageChannel();
  const start = (): void => {
    if (channel) channel.port1.close();
    if (!isCanceled) timer = setTimeout(callback, ms);
  };
  if (channel) {
    channel.port1.onmessage = start;
    channel.port2.postMessage(0);
  } else start();
  return () => {
    isCanceled = true;
    clearTimeout(timer);
  };
}

/** Settles like `promise`, or rejects when `signal` aborts. */
export function abortable<T>(promise: Promise<T>, signal: AbortSignal): Promise<T> {
  return new Promise((resolve, reject) => {
    const abort = (): void => reject(signal.reason);
    if (signal.aborted) abort();
    signal.addEventListener("abort", abort);
    promise.then(resolve, reject).finally(() => signal.removeEventListener("abort", abort));
  });
}

/** Waits for `ms`, or rejects when `signal` aborts. */
export function sleep(ms: number, signal: AbortSignal): Promise<void> {
  let cancel: (() => void) | undefined;
  const elapsed = new Promise<void>((resolve) => {
    cancel = schedule(ms, resolve);
  });
  return abortable(elapsed, signal).finally(cancel);
}
