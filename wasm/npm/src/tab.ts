// skylark-mq/tab: a cluster inside of this page or process. A NameServer and a broker run in a worker, and speak RocketMQ's
// protocol over MessagePorts. In a browser the messages are kept in IndexedDB, and all tabs of an origin that start a cluster
// of one name share it: the broker runs in one of them, as tab-worker.ts explains. The file preset.ts starts clusters of several brokers.

import { type StoreLimits, storeLimitsOf } from "./bridge/options.js";
import type { BridgeStatus, TabBridgeOptions } from "./bridge/types.js";
import { text } from "./check.js";
import { ClientPorts } from "./client-ports.js";
import { ClusterId } from "./cluster-id.js";
import type { Hello } from "./connect-types.js";
import { type Crew, hire } from "./crew.js";
import { disposable } from "./dispose.js";
import { SkylarkError, tell, UsageError } from "./errors.js";
import { OwnClients, storeReplaced } from "./own-clients.js";
import { watchSuspension } from "./page-lifecycle.js";
import { startPreset } from "./preset.js";
import { TabBridge } from "./tab/bridge.js";
import { type SharedSettings, sharedSettingsOf, warnIfOverridden } from "./tab/settings.js";
import type { Client, ConnectOptions, Port } from "./types.js";
import { namesOf, warnUnknown } from "./unknown-options.js";

export type { BridgedTopic, BridgeOptions, BridgeStatus, TabBridgeOptions } from "./bridge/types.js";

/**
 * Where the messages are: "relaxed" is IndexedDB, where an acknowledged message survives the end of tab and browser;
 * "strict" also survives a loss of power; `false` is memory.
 */
export type Persist = "relaxed" | "strict" | false;

/** How a tab cluster of one broker shall be. */
export interface TabClusterOptions {
  /** "single" is one broker, as without it. For the others, see {@link PresetOptions}. */
  preset?: "single" | undefined;
  /** The cluster's name, and the kept store's. Default: "TabCluster". */
  name?: string | undefined;
  /** Create a topic at its first send. Default: true. */
  autoCreateTopic?: boolean | undefined;
  /** Default: "strict" in a browser, and `false` where nothing can be kept, as in Node. */
  persist?: Persist | undefined;
  /** Copies topics to and from a remote cluster whenever the network allows. Pass the same value in every tab. */
  bridge?: TabBridgeOptions | undefined;
  /** The maximum size of the broker's log in bytes. At the limit, the broker deletes the oldest messages that no group is owed; for unsent ones, see `bridge.whenFull`. Default: no limit. */
  maxLogBytes?: number | undefined;
  /** With false, the broker deletes unread messages instead of refusing sends, near the quota and at `maxLogBytes`. Pass the same value in every tab. Default: true. */
  keepUnread?: boolean | undefined;
  /** Hears what happens to the cluster, also while it starts. */
  on?: ((event: TabEvent) => void) | undefined;
}

/** What happens to a tab cluster. */
export type TabEvent =
  /** The store is read again after a hard end: so many bytes of so many. */
  | { readonly kind: "opening"; readonly read: number; readonly total: number }
  /** Another tab has the cluster and has not answered yet. */
  | { readonly kind: "waiting" }
  /** The broker runs in this tab now, or in another one. */
  | { readonly kind: "owner"; readonly owner: boolean }
  /** What was kept here is gone: the browser or a person deleted it. The cluster is a new one, and empty. */
  | { readonly kind: "cleared" }
  /** Another has taken the store over: the broker of this tab has stopped acknowledging. */
  | { readonly kind: "fenced" }
  /** There is no more room: sends are refused, reads go on; `false`: there is room again. */
  | { readonly kind: "full"; readonly full: boolean }
  /** With `bridge.whenFull: "dropOldest"`, the broker has deleted `count` unsent messages of `topic`. */
  | { readonly kind: "dropped"; readonly topic: string; readonly count: number }
  /** `group` can no longer get `count` messages of `topic`. `group` is empty if no group got the messages. */
  | {
      readonly kind: "lost";
      readonly group: string;
      readonly topic: string;
      readonly count: number;
      readonly message: string;
    }
  /** Part of what was kept is damaged. What is whole is served. */
  | { readonly kind: "damaged"; readonly message: string }
  /** `cluster.bridge` has changed. `status` is undefined after the last tab with a bridge has closed. */
  | { readonly kind: "bridge"; readonly status: BridgeStatus | undefined };

/** A cluster inside of this page or process. */
export interface TabCluster extends AsyncDisposable {
  /** Where the messages are. */
  readonly persisted: Persist;
  /** The broker runs in this tab, not in another one. */
  readonly owner: boolean;
  /** False from `kill` until `start`. */
  readonly running: boolean;
  /** The latest status of the bridge, in every tab. Undefined if the cluster has no bridge. */
  readonly bridge: BridgeStatus | undefined;
  /** A client of it. It ends when the cluster's messages are deleted or replaced: nothing it knows goes on then. */
  connect(options?: ConnectOptions): Promise<Client>;
  /** A port for one client elsewhere, say in another worker: transfer it there and give it to `connect`. */
  port(): Port;
  /**
   * All messages, topics and progress in a file, which `import` and `skylark store import` read. What is sent meanwhile is
   * not in it.
   */
  export(): Promise<Blob>;
  /** Replaces everything by what `export` or `skylark store export` wrote. A file that is not whole changes nothing. */
  import(file: Blob): Promise<void>;
  /** Deletes all messages, topics and groups, in all tabs. */
  erase(): Promise<void>;
  /** Ends this tab's worker at once, as a crash would. Another tab of the cluster takes over, if one is open. */
  kill(): void;
  /** Starts the worker again after `kill`. Clients reconnect by themselves. */
  start(): Promise<void>;
  /** Closes the clients that `connect` made, saves what is to be kept, then ends the worker. */
  close(): Promise<void>;
}

/**
 * "masters": two masters, each with queues of its own. "async": two masters, each with a slave that copies it a moment later. "sync":
 * the same, and a message is acknowledged once the slave has it too. "raft": three brokers that elect their master, and another one
 * when that is gone.
 */
export type Preset = "masters" | "async" | "sync" | "raft";

/** The options of a tab cluster with several brokers. */
export interface PresetOptions {
  preset: Preset;
  /** The number of masters or Raft groups, from 1 to 4. Default: 2, and 1 for "raft". */
  masters?: number | undefined;
  /** Default: `false`. Otherwise each broker has its own database, and the cluster stops in any other tab that runs it. */
  persist?: Persist | undefined;
  /** The cluster's name. Default: "TabCluster". */
  name?: string | undefined;
  /** Create a topic at its first send. Default: true. */
  autoCreateTopic?: boolean | undefined;
  /** What else all brokers have in common, as in `broker.conf`. */
  settings?: Readonly<Record<string, string | number | boolean>> | undefined;
  /** Hears what happens to the brokers, also while they start. */
  on?: ((event: BrokerEvent) => void) | undefined;
}

/** What happens to a broker. */
export type BrokerEvent =
  /** It started or ended, or has another role now. */
  | { readonly kind: "changed"; readonly broker: TabBroker }
  /** It cannot copy its master, or take part in its group; the sentence says why, and what to do. */
  | { readonly kind: "trouble"; readonly broker: TabBroker; readonly message: string };

/** One of several brokers in this page. */
export interface TabBroker {
  /** Masters and slaves, and the members of a group, share one. */
  readonly name: string;
  /** 0 for a master; or which member of its group it is, from 0. */
  readonly id: number;
  readonly address: string;
  readonly role: "master" | "slave" | "leader" | "follower";
  readonly running: boolean;
  /** Ends it at once. Without `persist`, its messages are gone, but for those that others have. */
  kill(): void;
  /** Ends it in good order: a leader hands that over first. */
  stop(): Promise<void>;
  /** Starts it again. A member of a group then copies what its leader has before this resolves. */
  start(): Promise<void>;
}

/** A cluster of several brokers in this page or process. */
export interface TabBrokers extends AsyncDisposable {
  readonly brokers: readonly TabBroker[];
  /** The two NameServers. Clients need one of them. */
  readonly nameServers: readonly Pick<TabBroker, "address" | "running" | "kill" | "stop" | "start">[];
  /** False after another tab has started the same persistent cluster, which stops all nodes here. */
  readonly owner: boolean;
  /** Deletes all messages, topics and groups, and starts all nodes again. Clients must connect again. */
  erase(): Promise<void>;
  /** A client of it. */
  connect(options?: ConnectOptions): Promise<Client>;
  /** A port for one client elsewhere, say in another worker: transfer it there and give it to `connect`. */
  port(): Port;
  /** Closes the clients that `connect` made, then ends all brokers. */
  close(): Promise<void>;
}

/** How the worker shall start. */
export interface Start {
  readonly cluster: string;
  readonly autoCreateTopic: boolean;
  readonly persist: Persist;
  /** Name of the database, the lock and the channel. */
  readonly store: string;
  /** The incarnation of the store that was here the last time. */
  readonly canary?: string | undefined;
  readonly limits: StoreLimits;
  readonly settings: SharedSettings;
  /** The status of this tab's bridge before it starts. Undefined if the tab has no bridge. */
  readonly bridge: BridgeStatus | undefined;
}

/** What only the worker with the broker can do. */
export type Order = { readonly do: "erase" } | { readonly do: "export" } | { readonly do: "import"; readonly file: Blob };

/** What the worker is told. */
export type ToWorker =
  | { readonly start: Start }
  | { readonly link: Hello }
  | { readonly order: Order; readonly id: number }
  | { readonly bridge: BridgeStatus }
  | { readonly stop: true };

/** What it says. */
export type FromWorker =
  | { readonly ready: { readonly owner: boolean; readonly persist: Persist; readonly incarnation?: string | undefined; readonly settings: SharedSettings | undefined; readonly bridge: BridgeStatus | undefined } }
  | { readonly event: TabEvent }
  | { readonly answer: number; readonly value?: Blob | undefined; readonly failed?: string | undefined }
  | { readonly stopped: true }
  | { readonly failed: string };

/**
 * Starts a cluster of several brokers. Resolves when it serves.
 * @example
 * import { startTabCluster } from "skylark-mq/tab";
 *
 * const cluster = await startTabCluster({ preset: "masters" });
 * console.log(cluster.brokers.map(({ name, role }) => `${name}: ${role}`));
 * await cluster.close();
 */
export function startTabCluster(options: PresetOptions): Promise<TabBrokers>;
/**
 * Starts a cluster of one broker, or takes part in the one of another tab. Resolves when it serves.
 * @example
 * import { startTabCluster } from "skylark-mq/tab";
 *
 * const cluster = await startTabCluster();
 * const client = await cluster.connect();
 * const { offset } = await client.producer().send({ topic: "notes", body: "in this tab" });
 * console.log(offset);
 * await client.close();
 * await cluster.close();
 */
export function startTabCluster(options?: TabClusterOptions): Promise<TabCluster>;
export async function startTabCluster(options: TabClusterOptions | PresetOptions = {}): Promise<TabCluster | TabBrokers> {
  if (options.persist && !canKeep()) {
    throw new UsageError("cannot persist: IndexedDB or Web Locks is unavailable; serve the page from HTTPS or localhost, or use persist: false to store messages in memory");
  }
  return options.preset === undefined || options.preset === "single" ? startSingle(options as TabClusterOptions) : startPreset(options as PresetOptions);
}

const OPTION_NAMES = namesOf<TabClusterOptions>({ preset: true, name: true, autoCreateTopic: true, persist: true, bridge: true, maxLogBytes: true, keepUnread: true, on: true });

async function startSingle(options: TabClusterOptions): Promise<TabCluster> {
  warnUnknown("startTabCluster", options, OPTION_NAMES);
  const { autoCreateTopic = true, on } = options;
  const name = text(options.name ?? "TabCluster", "name");
  const persist = options.persist ?? (canKeep() ? "strict" : false);
  const bridge = options.bridge === undefined ? undefined : await TabBridge.create(options.bridge);
  const limits = storeLimitsOf({ bridge: bridge?.options, maxLogBytes: options.maxLogBytes });
  const settings = sharedSettingsOf(bridge?.options, limits.maxLogBytes, options.keepUnread);
  const start = { cluster: name, autoCreateTopic, persist, store: `skylark ${name}`, limits, settings, bridge: bridge?.idleStatus() };
  const cluster = new WorkerCluster(start, bridge, on);
  await cluster.ready;
  return cluster;
}

function canKeep(): boolean {
  const { navigator, indexedDB } = globalThis as { navigator?: { locks?: unknown }; indexedDB?: unknown };
  return indexedDB !== undefined && navigator?.locks !== undefined && typeof BroadcastChannel === "function";
}

// The canary: which store was here the last time. It is kept where a browser that makes room, or a person who deletes
// databases, does not look; in a worker there is no such place, and a cleared store is then taken for a first start.

function recall(store: string): string | undefined {
  try {
    return localStorage.getItem(`${store} incarnation`) ?? undefined;
  } catch {
    return undefined;
  }
}

function remember(store: string, incarnation: string | undefined): void {
  try {
    if (incarnation !== undefined) localStorage.setItem(`${store} incarnation`, incarnation);
  } catch {
    // As above.
  }
}

/** The host name of the cluster's only worker. */
const WORKER_HOST = "worker";

class WorkerCluster implements TabCluster {
  declare readonly [Symbol.asyncDispose]: () => Promise<void>;
  readonly ready: Promise<void>;
  readonly #start: Start;
  readonly #on: (event: TabEvent) => void;
  readonly #ports: ClientPorts;
  readonly #bridge: TabBridge | undefined;
  #bridgeStatus: BridgeStatus | undefined;
  readonly #clients = new OwnClients();
  readonly #orders = new Map<number, { resolve(value: Blob | undefined): void; reject(error: unknown): void }>();
  readonly #unwatch: (() => void) | undefined;
  /** Undefined while the page is suspended. */
  #crew: Crew<ToWorker, FromWorker> | undefined;
  #started!: { resolve(): void; reject(error: unknown): void };
  #persisted: Persist;
  #owner = false;
  #isKilled = false;
  #incarnation: string | undefined;
  #closing: Promise<void> | undefined;
  #stopped: () => void = () => undefined;
  #broken: SkylarkError | undefined;

  constructor(start: Start, bridge: TabBridge | undefined, on: (event: TabEvent) => void = () => undefined) {
    this.#bridge = bridge;
    this.#start = start;
    this.#on = on;
    this.#persisted = start.persist;
    this.#ports = new ClientPorts(new ClusterId(start.cluster, start.persist !== false), (link) => {
      if (this.#isKilled) link.port.postMessage("the broker is not running");
      this.#crew?.post({ link }, [link.port]);
      return WORKER_HOST;
    });
    this.ready = new Promise((resolve, reject) => {
      this.#started = { resolve, reject };
    });
    // Whoever does not look at it is not to be killed by it.
    this.ready.catch(() => undefined);
    // A suspended worker would keep the store's lock. The browser can suspend the worker before it reads a message, so
    // it is terminated, as in a reload, and replaced when the page resumes.
    this.#unwatch = start.persist === false ? undefined : watchSuspension((isSuspended) => {
      if (isSuspended) this.#terminate(suspended());
      else if (!this.#isKilled) void this.#startWorker();
    });
    void this.#startWorker();
    disposable(this, () => this.close());
  }

  async #startWorker(): Promise<void> {
    try {
      this.#crew = await hire<ToWorker, FromWorker>(
        () => new Worker(new URL("./tab-worker.js", import.meta.url), { type: "module" }),
        () => new URL("./tab-worker.js", import.meta.url),
      );
    } catch (error) {
      return this.#fail(error as SkylarkError);
    }
    if (this.#isKilled) return this.#terminate(killed());
    const fail = (why: string): void => this.#fail(new SkylarkError(`the tab cluster stopped: ${why}`, -1, "TAB_CLUSTER", false));
    this.#crew.listen((message) => ("failed" in message && !("answer" in message) ? fail(message.failed) : this.#onMessage(message)), fail);
    const canary = this.#start.persist === false ? undefined : recall(this.#start.store);
    this.#crew.post({ start: { ...this.#start, canary } });
    // After a suspension, clients still have connections to the previous worker.
    this.#ports.disconnect(WORKER_HOST);
  }

  #onMessage(message: FromWorker): void {
    if ("ready" in message) {
      const { owner, persist, incarnation, settings, bridge } = message.ready;
      warnIfOverridden(this.#start.settings, settings);
      this.#setBridgeRunning(owner && this.#closing === undefined);
      this.#owner = owner;
      this.#persisted = persist;
      remember(this.#start.store, incarnation);
      if (this.#incarnation !== undefined && this.#incarnation !== incarnation) this.#begin();
      this.#incarnation = incarnation;
      this.#started.resolve();
      this.#showBridge(bridge);
      this.#on({ kind: "owner", owner });
    } else if ("event" in message) {
      if (message.event.kind === "fenced") {
        this.#owner = false;
        this.#setBridgeRunning(false);
      }
      if (message.event.kind === "bridge") this.#showBridge(message.event.status);
      else this.#on(message.event);
    } else if ("answer" in message) {
      const order = this.#orders.get(message.answer);
      this.#orders.delete(message.answer);
      if (message.failed === undefined) order?.resolve(message.value);
      else order?.reject(new SkylarkError(message.failed, -1, "TAB_CLUSTER", true));
    } else if ("stopped" in message) this.#stopped();
  }

  #setBridgeRunning(isRunning: boolean): void {
    if (!isRunning) return this.#bridge?.stop();
    this.#bridge?.start({
      link: (link) => this.#crew?.post({ link }, [link.port]),
      // The worker reports the status to all tabs, including this one.
      onStatus: (bridge) => this.#crew?.post({ bridge }),
    });
  }

  #showBridge(status: BridgeStatus | undefined): void {
    if (JSON.stringify(status) === JSON.stringify(this.#bridgeStatus)) return;
    this.#bridgeStatus = status;
    tell(this.#on, { kind: "bridge", status });
  }

  #fail(error: SkylarkError): void {
    this.#broken = error;
    this.#release(error);
    this.#started.reject(error);
  }

  /** Terminates the worker permanently. */
  #release(error: SkylarkError): void {
    this.#unwatch?.();
    this.#terminate(error);
    this.#ports.close();
  }

  /** Terminates the worker, and rejects its pending operations with `error`. */
  #terminate(error: SkylarkError): void {
    this.#setBridgeRunning(false);
    this.#crew?.terminate();
    this.#crew = undefined;
    this.#owner = false;
    this.#stopped();
    for (const order of this.#orders.values()) order.reject(error);
    this.#orders.clear();
  }

  get persisted(): Persist {
    return this.#persisted;
  }

  get owner(): boolean {
    return this.#owner;
  }

  get bridge(): BridgeStatus | undefined {
    return this.#bridgeStatus;
  }

  get running(): boolean {
    return !this.#isKilled;
  }

  kill(): void {
    this.#isKilled = true;
    this.#terminate(killed());
    this.#started.reject(killed());
    this.#ports.disconnect(WORKER_HOST);
  }

  async start(): Promise<void> {
    this.#open();
    if (!this.#isKilled) throw new UsageError("the tab cluster is already running");
    this.#isKilled = false;
    if (this.#persisted === false) this.#begin();
    await new Promise<void>((resolve, reject) => {
      this.#started = { resolve, reject };
      void this.#startWorker();
    });
  }

  async export(): Promise<Blob> {
    return (await this.#order({ do: "export" })) as Blob;
  }

  async import(file: Blob): Promise<void> {
    // A Blob of another realm, such as an iframe, is not an instance of this realm's class.
    if (!/^\[object (Blob|File)\]$/.test(Object.prototype.toString.call(file))) throw new UsageError("cannot import: expected a Blob or File from export()");
    await this.#order({ do: "import", file });
  }

  async erase(): Promise<void> {
    await this.#order({ do: "erase" });
  }

  /** Other messages are here now. What clients know of the old ones, routes and offsets, must not be continued (STO-8). */
  #begin(): void {
    this.#clients.abandon(storeReplaced());
  }

  #order(order: Order): Promise<Blob | undefined> {
    this.#open();
    const id = ++lastOrder;
    return new Promise((resolve, reject) => {
      if (this.#crew === undefined) throw this.#isKilled ? killed() : suspended();
      this.#orders.set(id, { resolve, reject });
      this.#crew.post({ order, id });
    });
  }

  connect(options?: ConnectOptions): Promise<Client> {
    return this.#clients.connect(() => this.port(), options);
  }

  port(): Port {
    this.#open();
    return this.#ports.open();
  }

  #open(): void {
    if (this.#broken !== undefined) throw this.#broken;
    if (this.#closing !== undefined) throw new UsageError("the tab cluster is closed; start a new one");
  }

  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #close(): Promise<void> {
    await this.#clients.close();
    this.#setBridgeRunning(false);
    await new Promise<void>((resolve) => {
      this.#stopped = resolve;
      if (this.#crew === undefined) resolve();
      else this.#crew.post({ stop: true });
    });
    this.#release(new UsageError("operation canceled: the tab cluster was closed"));
  }
}

function killed(): SkylarkError {
  return new SkylarkError("the tab cluster was killed; start it again", -1, "TAB_CLUSTER", true);
}

function suspended(): SkylarkError {
  return new SkylarkError("operation interrupted: the page was suspended; retry", -1, "TAB_CLUSTER", true);
}

let lastOrder = 0;
