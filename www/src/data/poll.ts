// Repeats a request while the page is visible.

import type { Commands } from "skylark-mq/admin";
import { type Accessor, batch, createEffect, createMemo, createSignal, onCleanup, untrack } from "solid-js";
import { describe, type Session } from "./session.ts";

const DEFAULT_INTERVAL_MS = 2_000;
/** The pause after a request is at least this many times its duration, which limits the load on a large cluster. */
const PAUSE_FACTOR = 3;
const MAX_PAUSE_MS = 15_000;

/** The minimum pause between two runs, in ms. A function lets it grow with the cluster. */
type Interval = number | (() => number);

/** Runs a task repeatedly, one run at a time, until `signal` aborts. Returns a function that requests a run at once. */
export function repeat(task: () => Promise<void>, interval: Interval, signal: AbortSignal): () => void {
  let isRequested = true;
  let wake = (): void => undefined;
  const request = (): void => {
    isRequested = true;
    wake();
  };
  document.addEventListener("visibilitychange", () => wake(), { signal });
  signal.addEventListener("abort", () => wake());
  void (async () => {
    while (!signal.aborted) {
      const started = performance.now();
      if (isRequested || document.visibilityState === "visible") {
        isRequested = false;
        await task().catch(reportError);
      }
      if (isRequested || signal.aborted) continue;
      const intervalMs = typeof interval === "number" ? interval : interval();
      const pause = Math.max(intervalMs, Math.min(MAX_PAUSE_MS, PAUSE_FACTOR * (performance.now() - started)));
      await new Promise<void>((resolve) => {
        wake = resolve;
        setTimeout(resolve, pause);
      });
    }
  })();
  return request;
}

export interface Polled<T> {
  /** The latest result, or null before the first one for this key. It is kept while requests fail. */
  readonly value: Accessor<T | null>;
  /** The message of the latest request's error, or "". */
  readonly error: Accessor<string>;
  /** The latest request's error, or null. */
  readonly failure: Accessor<unknown>;
  /** Repeats the request now. Call it after a change. */
  refresh(): void;
}

/** Polls `request` while the caller is mounted and `key` is not null. A new key or cluster discards the result. */
export function poll<K, T>(
  session: Session,
  key: Accessor<K | null>,
  request: (commands: Commands, key: K, signal: AbortSignal) => Promise<T>,
  interval: Interval = DEFAULT_INTERVAL_MS,
): Polled<T> {
  const [value, setValue] = createSignal<T | null>(null);
  const [failure, setFailure] = createSignal<unknown>(null);
  const show = (result: T | null): void =>
    batch(() => {
      setValue(() => result);
      setFailure(null);
    });
  const currentKey = createMemo(key);
  let refresh = (): void => undefined;
  createEffect(() => {
    session.choice();
    currentKey();
    show(null);
  });
  createEffect(() => {
    const subject = currentKey();
    if (session.client() === null || subject === null) return;
    const stop = new AbortController();
    onCleanup(() => stop.abort());
    const task = async (): Promise<void> => {
      try {
        const result = await request(await session.commands(), subject, stop.signal);
        if (!stop.signal.aborted) show(result);
      } catch (error) {
        if (!stop.signal.aborted) setFailure(() => error);
      }
    };
    refresh = untrack(() => repeat(task, interval, stop.signal));
  });
  return { value, failure, error: createMemo(() => describe(failure())), refresh: () => refresh() };
}
