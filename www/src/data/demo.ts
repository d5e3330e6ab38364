// Starts and stops the sample traffic. It runs in the page, and continues after a reload of the same tab.

import { type Accessor, createEffect, createSignal, onCleanup } from "solid-js";
import type { Mode } from "./demo-nodes.ts";
import { navigate } from "./route.ts";
import { describe, type Session } from "./session.ts";
import { savedMode } from "./tab.ts";

export interface Demo {
  readonly isRunning: Accessor<boolean>;
  /** Why the sample traffic stopped, or "". */
  readonly error: Accessor<string>;
  start(): void;
  stop(): void;
  /** Switches to the cluster in the browser, starts the sample traffic there, and opens the map. */
  explore(): void;
  /** Switches to the cluster in the browser. A first visit gets a Raft group, like the one on the welcome screen. */
  open(mode?: Mode): void;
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
      .then(({ runSampleTraffic }) => runSampleTraffic(client, stop.signal))
      .then(finish, finish);
  });
  const open = (mode = savedMode() ?? (session.tab.state() ? "single" : "raft")): void => {
    if (mode !== session.tab.mode()) session.keep(session.tab.wanted(), mode);
    session.choose("tab");
  };
  return {
    open,
    isRunning,
    error,
    start: () => aim(session.choice()),
    stop: () => aim(""),
    explore() {
      open();
      aim("tab");
      navigate({ place: "map" });
    },
  };
}
