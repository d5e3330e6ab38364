// Starts and stops the sample traffic. It runs in the page, and continues after a reload of the same tab.

import { type Accessor, createEffect, createSignal, onCleanup } from "solid-js";
import { describe, type Session } from "./session.ts";

export interface Demo {
  readonly isRunning: Accessor<boolean>;
  /** Why the sample traffic stopped, or "". */
  readonly error: Accessor<string>;
  start(): void;
  stop(): void;
}

const KEY = "skylark.sampleTraffic";

export function createDemo(session: Session): Demo {
  // The traffic belongs to the cluster that it was started for, and must not follow the user to the other one.
  const [target, setTarget] = createSignal(sessionStorage.getItem(KEY) ?? "");
  const [error, setError] = createSignal("");
  const isRunning = (): boolean => target() === session.choice();
  const aim = (choice: string): void => {
    sessionStorage.setItem(KEY, choice);
    setError("");
    setTarget(choice);
  };
  createEffect(() => {
    const client = session.client();
    if (client === null || !isRunning()) return;
    const stop = new AbortController();
    onCleanup(() => stop.abort());
    const finish = (failure?: unknown): void => {
      if (stop.signal.aborted) return;
      aim("");
      setError(describe(failure));
    };
    import("./sample-traffic.ts")
      .then(async ({ runSampleTraffic }) => runSampleTraffic(client, (await session.commands()).operator, stop.signal))
      .then(finish, finish);
  });
  return { isRunning, error, start: () => aim(session.choice()), stop: () => aim("") };
}
