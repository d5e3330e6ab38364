// A broker and its NameServer on SQLite, with the bridge, the sockets and the local clients. server.ts,
// cloudflare.ts and up/ supply the storage and the limits of their platform.

import type { RunningBridge } from "../bridge/index.js";
import { checkBridgeOptions, storeLimitsOf } from "../bridge/options.js";
import type { BridgeOptions, BridgeStatus } from "../bridge/types.js";
import { disposable } from "../dispose.js";
import { SkylarkError, tell, UsageError } from "../errors.js";
import type { Broker as Bindings } from "../load.js";
import { nextTask } from "../next-task.js";
import type { Operator } from "../operator/types.js";
import { OwnClients } from "../own-clients.js";
import { type SqliteStorage, storageError } from "../sqlite/index.js";
import type { Client, Port } from "../types.js";
import { namesOf, warnUnknown } from "../unknown-options.js";
import type * as glue from "../wasm/server.js";
import { TAB_NAMESRV } from "../way.js";
import { openChannel, type PortLike } from "./channel.js";
import { HttpRequests } from "./http.js";
import { importInitialArchive } from "./import.js";
import { type CompiledModules, readBridgeModule, startServerModule } from "./module.js";
import { refuse, type SocketLimits, Sockets } from "./socket.js";
import { TokenVerifier } from "./tokens.js";
import type { Broker, BrokerEvent, BrokerOptions, LocalConnectOptions, ServerSocket } from "./types.js";

const CLOSED = "the broker is closed";

/** The limits in Node, Deno and Bun. */
export const SERVER_SOCKET_LIMITS: SocketLimits = {
  sockets: 15_360,
  unauthenticated: 1024,
  inputBytes: 256 << 20,
  outputBytes: 256 << 20,
};

export const BROKER_OPTIONS = namesOf<BrokerOptions>({
  tokens: true,
  bridge: true,
  maxLogBytes: true,
  residentBytes: true,
  settings: true,
  initialArchive: true,
  on: true,
});
const CONNECT_OPTIONS = namesOf<LocalConnectOptions>({
  signal: true,
  clientId: true,
  timeout: true,
  on: true,
  trace: true,
  hooks: true,
  codecsWasm: true,
});

/** The properties of a runtime that a broker depends on. */
export interface Platform {
  /** Resolves with `undefined` to keep the messages in memory. */
  openStorage(): Promise<SqliteStorage | undefined>;
  /** The port of 127.0.0.1 on which the caller listens for the broker, if any. */
  readonly loopbackPort?: number;
  /** The settings from a native server's file. With them, the `tokens` option supplies only keys and a socket limit. */
  readonly fileSettings?: Readonly<Record<string, string>> | undefined;
  /** Whether `maxLogBytes` is the platform's default, and not the application's choice. */
  readonly isLogLimitImplied?: boolean;
  readonly sockets: SocketLimits;
  /** The maximum number of message bytes that the bridge has in flight. */
  readonly windowBytes?: number;
  readonly modules?: CompiledModules;
}

/** The brokers in this realm, which share one instance of the wasm module. */
const running = new Set<EmbeddedBroker>();
let loading: Promise<Bindings> | undefined;
let panic: SkylarkError | undefined;

export class EmbeddedBroker implements Broker {
  declare [Symbol.asyncDispose]: () => Promise<void>;
  readonly #platform: Platform;
  readonly #storage: SqliteStorage | undefined;
  readonly #verifier: TokenVerifier | undefined;
  /** Undefined if authentication is disabled. */
  #sockets: Sockets | undefined;
  #operator: Operator | undefined;
  #http = new HttpRequests();
  readonly #on: (event: BrokerEvent) => void;
  readonly #clients = new OwnClients();
  /** The exports in progress, each with a function that cancels it. */
  readonly #exports = new Map<Promise<void>, () => void>();
  /** Undefined once the broker has begun to stop. */
  #node: glue.SingleNode | undefined;
  #bridge: RunningBridge | undefined;
  #closing: Promise<void> | undefined;

  static async open(options: BrokerOptions, platform: Platform): Promise<EmbeddedBroker> {
    const { on = printErrors, tokens } = options;
    if (typeof on !== "function") throw new UsageError("invalid option on: expected a function");
    const bridge = options.bridge === undefined ? undefined : checkBridgeOptions(options.bridge);
    const verifier = tokens === undefined ? undefined : await TokenVerifier.open(tokens);
    const settings = nodeOptions({ ...options, bridge }, verifier, platform);
    const broker = new EmbeddedBroker(platform, await platform.openStorage(), verifier, on);
    try {
      await broker.#start(options, settings, bridge);
      return broker;
    } catch (error) {
      await broker.close();
      throw toError(error);
    }
  }

  private constructor(
    platform: Platform,
    storage: SqliteStorage | undefined,
    verifier: TokenVerifier | undefined,
    on: (event: BrokerEvent) => void,
  ) {
    this.#platform = platform;
    this.#storage = storage;
    this.#verifier = verifier;
    this.#on = on;
    disposable(this, () => this.close());
    // Programs pass these methods as callbacks.
    this.accept = this.accept.bind(this);
    this.fetch = this.fetch.bind(this);
  }

  async #start(options: BrokerOptions, settings: glue.HubOptions, bridge: BridgeOptions | undefined): Promise<void> {
    const { modules, windowBytes } = this.#platform;
    loading ??= EmbeddedBroker.#loadModule(modules).catch((error: unknown) => {
      loading = undefined;
      throw error;
    });
    const wasm = await loading;
    if (panic !== undefined) throw panic;
    if (this.#storage !== undefined) await importInitialArchive(wasm, this.#storage, options);
    const platform = this.#storage && { storage: this.#storage, openChannel };
    this.#node = await wasm.SingleNode.open(settings, (event) => this.#onStoreEvent(event), platform, this.#verifier);
    if (this.#node.isAuthenticationEnabled()) {
      this.#sockets = new Sockets(this.#verifier?.maxConnections ?? 0, this.#platform.sockets);
    }
    // Only the development server listens by itself, and it checks each request's origin.
    const isOpen = this.#platform.loopbackPort !== undefined;
    this.#http = new HttpRequests(
      this.#node.http(this.#platform.sockets.inputBytes, this.#verifier?.maxConnections ?? 0, isOpen),
    );
    running.add(this);
    if (bridge === undefined) return;
    const { runBridge } = await import("../bridge/index.js");
    this.#bridge = await runBridge(bridge, {
      namesrv: TAB_NAMESRV,
      dialLocal: (address) => this.dial(address),
      onStatus: (status) => tell(this.#on, { kind: "bridge", status }),
      onFailure: (error) => this.#fail(error),
      windowBytes,
      wasm: modules?.bridge ?? (await readBridgeModule()),
    });
  }

  static async #loadModule(compiled: CompiledModules | undefined): Promise<Bindings> {
    const wasm = await startServerModule(compiled);
    // Replace the listener that `startServerModule` set, so that a panic of the broker does not stop clients of other clusters.
    wasm.onPanic((message) => {
      panic = new SkylarkError(`the broker panicked: ${message}; restart, and report this bug`, -1, "PANIC", false);
      for (const broker of running) {
        // The module must not be called again.
        broker.#node = undefined;
        broker.#http.abandon();
        broker.#fail(panic);
      }
    });
    return wasm;
  }

  get bridge(): BridgeStatus | undefined {
    return this.#bridge?.status;
  }

  /** Whether remote clients need a token or an access key. */
  get isAuthenticationEnabled(): boolean {
    return this.#sockets !== undefined;
  }

  get hasRemoteClients(): boolean {
    return (this.#sockets?.size ?? 0) + this.#http.size > 0;
  }

  /** Whether the bridge has a backlog. The bridge's own status can be late, for example for a new topic. */
  get hasUnsentMessages(): boolean {
    return this.#node?.hasHeldMessages() ?? false;
  }

  get isClosed(): boolean {
    return this.#closing !== undefined;
  }

  /** Returns the time until the broker has work to do for a deferred message, or `undefined` if none is pending. */
  nextDeliveryMs(): number | undefined {
    return this.#node?.nextDeliveryMs();
  }

  accept(socket: ServerSocket, request: Parameters<Broker["accept"]>[1]): ReturnType<Broker["accept"]> {
    const [node, url] = [this.#node, typeof request === "string" ? request : request?.url];
    if (typeof socket?.send !== "function" || typeof url !== "string") {
      throw new UsageError("cannot accept the socket: expected a WebSocket and its upgrade request or URL");
    }
    if (this.#sockets === undefined) {
      refuse(socket, "this broker accepts no sockets");
      throw new UsageError("cannot accept the socket: remote clients need tokens; set the broker's tokens option");
    }
    if (node === undefined || this.isClosed) return refuse(socket, CLOSED);
    return this.#sockets.accept(socket, url, (address, port) => {
      port.canSign = node.hasAccessKeys();
      node.acceptSocket(address, port, this.#platform.sockets.inputBytes);
    });
  }

  fetch(request: Request): Promise<Response> {
    return this.#http.fetch(request);
  }

  async connect(options: LocalConnectOptions = {}): Promise<Client> {
    if (this.isClosed) throw new UsageError(`cannot connect: ${CLOSED}`);
    warnUnknown("connect", options, CONNECT_OPTIONS);
    const known = Object.entries(options).filter(([name]) => CONNECT_OPTIONS.includes(name));
    const wasm = this.#platform.modules?.client;
    return this.#clients.connect(() => this.#dialer(), { ...Object.fromEntries(known), wasm });
  }

  async operator(): Promise<Operator> {
    if (this.isClosed) throw new UsageError(`cannot open the operator: ${CLOSED}`);
    const [{ openCommands }, wasm] = await Promise.all([import("../commands.js"), this.#platform.modules?.loadAdmin()]);
    this.#operator ??= (await openCommands(this.#dialer(), { wasm })).operator;
    return this.#operator;
  }

  #dialer(): Port {
    return { dial: (address: string) => this.dial(address), close: () => undefined } as unknown as Port;
  }

  /** Opens a trusted connection to the NameServer or the broker. */
  dial(address: string): PortLike {
    if (this.#node === undefined) throw new Error(CLOSED);
    const [near, far] = openChannel();
    this.#node.accept(address, far);
    return near;
  }

  export(): ReadableStream<Uint8Array> {
    if (this.#node === undefined || this.isClosed) throw new UsageError(`cannot export: ${CLOSED}`);
    let fail: (error: unknown) => void = () => undefined;
    const { readable, writable } = new TransformStream<Uint8Array, Uint8Array>({
      start(controller) {
        fail = (error) => controller.error(toError(error));
      },
    });
    const writer = writable.getWriter();
    const exported = this.#node.export((part) => writer.write(part));
    const done = exported.then(() => writer.close()).catch(fail);
    this.#exports.set(done, () => fail(`export failed: ${CLOSED}`));
    void done.then(() => this.#exports.delete(done));
    return readable;
  }

  close(): Promise<void> {
    this.#closing ??= this.#stop();
    return this.#closing;
  }

  async #stop(): Promise<void> {
    try {
      this.#http.shutDown();
      await this.#clients.close();
      this.#bridge?.close();
      for (const cancel of this.#exports.values()) cancel();
      await Promise.all(this.#exports.keys());
      const node = this.#node;
      this.#node = undefined;
      // The sockets stay open during the last flush, so that its sends are acknowledged.
      await node?.stop();
      if (this.#http.size > 0) await new Promise<void>((resolve) => nextTask(resolve));
    } finally {
      running.delete(this);
      this.#http.close();
      this.#sockets?.close(CLOSED);
      this.#storage?.close();
    }
  }

  #onStoreEvent(event: glue.HubEvent): void {
    if (event.kind === "failed") this.#fail(storageError(event.message));
    else if (event.kind !== "cleared" && event.kind !== "locksWanted") tell(this.#on, event);
  }

  #fail(error: SkylarkError): void {
    // The caller is a wasm module, which must return first.
    queueMicrotask(() => {
      this.#clients.abandon(error);
      const report = (): void => tell(this.#on, { kind: "failed", error });
      this.close().then(report, report);
    });
  }
}

function nodeOptions(options: BrokerOptions, verifier: TokenVerifier | undefined, platform: Platform): glue.HubOptions {
  const { residentBytes, settings = {} } = options;
  if (
    residentBytes !== undefined &&
    !(Number.isInteger(residentBytes) && residentBytes >= 0 && residentBytes <= 2 ** 31)
  ) {
    throw new UsageError("invalid option residentBytes: expected a whole number of bytes, at most 2 GiB");
  }
  if (typeof settings !== "object" || settings === null) {
    throw new UsageError("invalid option settings: expected an object such as { maxTopics: 100 }");
  }
  const [seed = 0n] = crypto.getRandomValues(new BigUint64Array(1));
  return {
    cluster: "DefaultCluster",
    autoCreateTopic: true,
    seed,
    store: undefined,
    strict: true,
    canary: undefined,
    ...storeLimitsOf(options),
    isLogLimitImplied: platform.isLogLimitImplied,
    residentBytes,
    loopbackPort: platform.loopbackPort,
    settings: toList(settings),
    fileSettings: toList(platform.fileSettings ?? {}),
    tokens: platform.fileSettings === undefined ? verifier?.rules : undefined,
  };
}

function toList(settings: object): glue.HubOptions["settings"] {
  return Object.entries(settings).map(([key, value]) => ({ key, value: String(value) }));
}

/** Converts an exception of the wasm module, which throws text for storage errors and a `RangeError` for bad options. */
function toError(error: unknown): unknown {
  if (typeof error === "string") return storageError(error);
  return error instanceof RangeError ? new UsageError(error.message) : error;
}

function printErrors(event: BrokerEvent): void {
  if (event.kind === "lost" || event.kind === "damaged") console.error(`skylark-mq: ${event.message}`);
  if (event.kind === "failed") console.error(`skylark-mq: the broker has stopped: ${event.error.message}`);
}
