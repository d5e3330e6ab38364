// The cluster in this tab: started when it is first wanted, and what becomes of its messages.
//
// It is kept when the person looks at the server meanwhile. Whether it is kept in this browser or in memory is the person's
// choice, and remembered. Connections to it are session.ts.

import { type Accessor, batch, createSignal } from "solid-js";
import type { Persist, TabCluster, TabEvent } from "skylark-mq/tab";

export interface TabState {
  readonly persisted: Persist;
  /** The broker runs in this tab, not in another one. */
  readonly owner: boolean;
}

export interface Tab {
  /** Null while the cluster starts. */
  readonly state: Accessor<TabState | null>;
  /** What the person must know, the last of each kind; `dismiss` hears that it was read. */
  readonly news: Accessor<Exclude<TabEvent["kind"], "owner" | "opening" | "bridge" | "dropped" | "lost"> | null>;
  dismiss(): void;
  /** How much of the store has been read again, 0 to 1, while it opens. */
  readonly opening: Accessor<number | null>;
  /** Bytes that all data of this site take here, or null where that is not told. */
  readonly used: Accessor<number | null>;
  readonly wanted: Accessor<Persist>;
  /** Starts the cluster anew, kept or in memory. What is kept stays for the next time. */
  want(persist: Persist): Promise<void>;
  /** The running cluster. */
  cluster(): Promise<TabCluster>;
  forget(): void;
}

/** Persistence needs Web Locks, which browsers provide only over HTTPS and on localhost. */
export const CAN_PERSIST: boolean = "locks" in navigator;

const KEY = "skylark.persist";
const MEASURE_MS = 3_000;

export function createTab(): Tab {
  const [wanted, setWanted] = createSignal<Persist>(!CAN_PERSIST || localStorage.getItem(KEY) === "memory" ? false : "relaxed");
  const [state, setState] = createSignal<TabState | null>(null);
  const [news, setNews] = createSignal<ReturnType<Tab["news"]>>(null);
  const [opening, setOpening] = createSignal<number | null>(null);
  const [used, setUsed] = createSignal<number | null>(null);
  let running: Promise<TabCluster> | null = null;
  let full = false;

  async function start(): Promise<TabCluster> {
    const { startTabCluster } = await import("skylark-mq/tab");
    let cluster: TabCluster | undefined;
    const show = (): void => {
      if (cluster) batch(() => (setOpening(null), setState({ persisted: cluster?.persisted ?? false, owner: cluster?.owner ?? false })));
    };
    const on = (event: TabEvent): void => {
      if (event.kind === "opening") setOpening(event.total > 0 ? event.read / event.total : null);
      else if (event.kind === "owner") {
        if (news() === "waiting") setNews(null);
        show();
      } else if (event.kind === "full") {
        full = event.full;
        setNews(full ? "full" : null);
      } else if (event.kind !== "bridge" && event.kind !== "dropped" && event.kind !== "lost") {
        setNews(event.kind);
        show();
      }
    };
    cluster = await startTabCluster({ persist: wanted(), on });
    show();
    void measure();
    return cluster;
  }

  async function measure(): Promise<void> {
    const estimate = await navigator.storage?.estimate().catch(() => null);
    setUsed(estimate?.usage ?? null);
  }
  setInterval(() => void (state() !== null && document.visibilityState === "visible" && measure()), MEASURE_MS);

  return {
    state,
    news,
    dismiss: () => setNews(full ? "full" : null),
    opening,
    used,
    wanted,
    async want(persist) {
      localStorage.setItem(KEY, persist === false ? "memory" : "kept");
      setWanted(persist);
      const before = running;
      running = null;
      setState(null);
      await before?.then((cluster) => cluster.close(), () => undefined);
    },
    cluster: () => (running ??= start()),
    forget() {
      running = null;
      setState(null);
    },
  };
}
