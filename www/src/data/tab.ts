// The cluster in this tab: started when it is first wanted, and what becomes of its messages.
//
// It is kept when the person looks at the server meanwhile. Whether it is kept in this browser or in memory is the person's
// choice, and remembered. Connections to it are session.ts.

import { type Accessor, batch, createSignal } from "solid-js";
import type { BrokerEvent, Persist, TabBrokers, TabCluster, TabEvent } from "skylark-mq/tab";
import { actOnNode, type Mode, type NodeAction, type NodeState, nodeStates, parseMode } from "./demo-nodes.ts";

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
  /** Each mode has its own data. */
  readonly mode: Accessor<Mode>;
  readonly nodes: Accessor<readonly NodeState[]>;
  /** The last problem that a broker reported, or "". */
  readonly trouble: Accessor<string>;
  /** While another tab runs this deployment, the function that moves it to this tab. */
  readonly takeOver: Accessor<(() => void) | null>;
  act(address: string, action: NodeAction): Promise<void>;
  /** Allows the cluster to start. Until a view needs it, its download would only delay the first screen. */
  activate(): void;
  /** Starts the cluster anew, kept or in memory. What is kept stays for the next time. */
  want(persist: Persist, mode: Mode): void;
  /** The running cluster. */
  cluster(): Promise<TabCluster | TabBrokers>;
  forget(): void;
}

/** Persistence needs Web Locks, which browsers provide only over HTTPS and on localhost. */
export const CAN_PERSIST: boolean = "locks" in navigator;

const KEY = "skylark.persist";
const MODE_KEY = "skylark.mode";
const MEASURE_MS = 3_000;
const MAX_LOG_BYTES = 128 << 20;

/** Returns the mode that the user chose last, if any. */
export const savedMode = (): Mode | undefined => parseMode(sessionStorage.getItem(MODE_KEY) ?? localStorage.getItem(MODE_KEY));

export function createTab(): Tab {
  const [wanted, setWanted] = createSignal<Persist>(!CAN_PERSIST || localStorage.getItem(KEY) === "memory" ? false : "strict");
  const [state, setState] = createSignal<TabState | null>(null);
  const [news, setNews] = createSignal<ReturnType<Tab["news"]>>(null);
  const [opening, setOpening] = createSignal<number | null>(null);
  const [used, setUsed] = createSignal<number | null>(null);
  let running: Promise<TabCluster | TabBrokers> | null = null;
  let full = false;
  const [mode, setMode] = createSignal(savedMode() ?? "single");
  const [nodes, setNodes] = createSignal<readonly NodeState[]>([]);
  const [trouble, setTrouble] = createSignal("");
  const [takeOver, setTakeOver] = createSignal<(() => void) | null>(null);
  let lock = new AbortController();
  let activate = (): void => undefined;
  /** Resolves when a view needs the cluster, and the previous one has closed. */
  let mayStart = new Promise<void>((resolve) => (activate = resolve));
  let generation = 0;
  let refresh = (): void => undefined;

  function close(): void {
    const before = running;
    [running, full] = [null, false];
    generation++;
    lock.abort();
    lock = new AbortController();
    batch(() => (setState(null), setNodes([]), setNews(null), setTrouble(""), setTakeOver(null)));
    if (before) mayStart = before.then((cluster) => cluster.close()).catch(() => undefined);
  }

  async function start(): Promise<TabCluster | TabBrokers> {
    const [own, preset, persist] = [generation, mode(), wanted()];
    await mayStart;
    if (own !== generation) throw new Error("the demo cluster was replaced");
    const { signal } = lock;
    const [{ lockDemo }, { startTabCluster }] = await Promise.all([import("./demo-lock.ts"), import("skylark-mq/tab")]);
    signal.throwIfAborted();
    if (preset !== "single" && persist) await lockDemo(preset, signal, (take) => setTakeOver(() => take));
    setTakeOver(null);
    let cluster: TabCluster | TabBrokers | undefined;
    const show = (): void => batch(() => {
      if (!cluster || own !== generation) return;
      setOpening(null);
      setState({ persisted: "persisted" in cluster ? cluster.persisted : persist, owner: cluster.owner });
      setNodes(nodeStates(cluster));
    });
    refresh = show;
    const onBroker = (event: BrokerEvent): void => {
      // The map already shows that a node is down, which its peers report too.
      const isExpected = cluster?.owner === false || nodes().some(({ running }) => !running) && /connect/.test(event.kind === "trouble" ? event.message : "");
      if (event.kind === "trouble" && own === generation && !isExpected) setTrouble(`${event.broker.address}: ${event.message}`);
      show();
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
    const settings = { maxLogBytes: persist ? MAX_LOG_BYTES : 0 };
    cluster = await (preset === "single"
      ? startTabCluster({ persist, on })
      : startTabCluster({ preset, masters: preset === "masters" ? 3 : undefined, persist, settings, on: onBroker }));
    show();
    void measure();
    return cluster;
  }

  async function act(address: string, action: NodeAction): Promise<void> {
    if (running === null) return;
    setTrouble("");
    const done = actOnNode(await running, address, action);
    refresh();
    await done.finally(refresh);
  }

  // Any tab would take over the single master, so all of them kill and start it together.
  const isShared = (): boolean => mode() === "single" && wanted() !== false && state() !== null;
  const otherTabs = new BroadcastChannel("skylark.demo");
  otherTabs.onmessage = ({ data }: MessageEvent<NodeAction>) => void (isShared() && act("", data).catch(() => undefined));

  async function measure(): Promise<void> {
    const estimate = await navigator.storage?.estimate().catch(() => null);
    setUsed(estimate?.usage ?? null);
  }
  setInterval(() => void (state() !== null && document.visibilityState === "visible" && measure()), MEASURE_MS);

  return {
    state,
    news,
    dismiss: () => (setTrouble(""), setNews(full ? "full" : null)),
    opening,
    used,
    wanted,
    mode,
    nodes,
    trouble,
    takeOver,
    activate: () => activate(),
    act(address, action) {
      if (isShared()) otherTabs.postMessage(action);
      return act(address, action);
    },
    want(persist, next) {
      for (const storage of [sessionStorage, localStorage]) storage.setItem(MODE_KEY, next);
      setMode(next);
      localStorage.setItem(KEY, persist === false ? "memory" : "kept");
      setWanted(persist);
      close();
    },
    cluster: () => (running ??= start()),
    forget() {
      // Nodes that were killed stay down until the user starts them.
      if (nodes().every((node) => node.running)) close();
    },
  };
}
