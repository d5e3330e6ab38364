// Runs a bridge between an embedded broker and a remote cluster. Only hosts that have a bridge load this file.
//
// Invariant: as in way.ts, no import of this file has an `import()` of a literal path.

import { errorFrom, type Failure, redact, SkylarkError, tell, withTlsOptions } from "../errors.js";
import { bytes, start } from "../load.js";
import * as tcp from "../tcp.js";
import * as tls from "../tls.js";
import { lazyTokens, type ProvideToken } from "../token.js";
import * as glue from "../wasm/bridge.js";
import { type NodeTransports, throughNetwork, type Way } from "../way.js";
import * as websocket from "../websocket.js";
import type { BridgedTopic, BridgeOptions, BridgeStatus } from "./types.js";

/** The broker that a bridge runs next to. */
export interface BridgeHost {
  /** The host:port of the local NameServer. */
  readonly namesrv: string;
  /** Opens a connection to a local server, and returns a MessagePort or an object with the same interface. */
  dialLocal(address: string): unknown;
  /** Receives the first status and each change. Changes of counters are reported at most twice a second. */
  onStatus(status: BridgeStatus): void;
  /** Called if the wasm module panics. The bridge has then stopped, and cannot run again in this realm. */
  onFailure?(error: SkylarkError): void;
  /** Replaces the `token` option, for a host whose token function is in another thread. */
  readonly provideToken?: ProvideToken | undefined;
  /** The maximum number of message bytes in flight. */
  readonly windowBytes?: number | undefined;
  /** The bytes or the compiled form of `skylark-mq/wasm/bridge.wasm`. By default, the bridge fetches that file. */
  readonly wasm?: object | undefined;
}

export interface RunningBridge {
  /** The current status. After `close`, the last one. */
  readonly status: BridgeStatus;
  /** Retries failed connections now, for example because the network is back. */
  wake(): void;
  /** Stops the bridge at once. Nothing is lost, because the destination of each topic records the progress. */
  close(): void;
}

const STATUS_INTERVAL_MS = 500;
const TRANSPORTS: NodeTransports = { websocket: async () => websocket, tcp: async () => tcp, tls: async () => tls };

/** The bridges in this realm, which share one instance of the module. */
const running = new Set<WasmBridge>();
let loading: Promise<void> | undefined;
let panic: SkylarkError | undefined;

/**
 * Starts a bridge. `options` is a result of `checkBridgeOptions`. Needs neither the remote cluster nor a token to
 * resolve. If the wasm module cannot be fetched, rejects with a retryable error.
 */
export async function runBridge(options: BridgeOptions, host: BridgeHost): Promise<RunningBridge> {
  const way = await throughNetwork(options.to, options, TRANSPORTS);
  loading ??= loadModule(host.wasm as WebAssembly.Module | undefined).catch((error: unknown) => {
    loading = undefined;
    throw error;
  });
  await loading;
  if (panic !== undefined) throw panic;
  return new WasmBridge(options, host, way);
}

async function loadModule(compiled: WebAssembly.Module | undefined): Promise<void> {
  await start(glue, compiled ?? (await bytes(() => new URL("../wasm/bridge.wasm", import.meta.url))));
  // Replace the listener that `start` set, so that a panic of the bridge does not stop the broker or the clients.
  glue.onPanic((message) => {
    panic = new SkylarkError(`the bridge panicked: ${message}; report this bug`, -1, "PANIC", false);
    for (const bridge of running) bridge.fail(panic);
  });
}

class WasmBridge implements RunningBridge {
  readonly #host: BridgeHost;
  readonly #timer: ReturnType<typeof setInterval>;
  /** Undefined once the bridge has stopped. */
  #driver: glue.BridgeDriver | undefined;
  #status: BridgeStatus;
  /** The JSON of the status that the host received last. */
  #reported = "";

  constructor(options: BridgeOptions, host: BridgeHost, way: Way) {
    this.#host = host;
    const provideToken = host.provideToken ?? (options.token === undefined ? undefined : lazyTokens(options.token));
    const [seed = 0n] = crypto.getRandomValues(new BigUint64Array(1));
    const settings: glue.BridgeSettings = {
      name: options.name,
      local: host.namesrv,
      remote: [...way.namesrvs],
      remoteLabel: way.shown,
      outbound: options.out?.join() ?? "",
      inbound: options.in?.join() ?? "",
      accessKey: options.accessKey || undefined,
      secretKey: options.secretKey || undefined,
      usesToken: provideToken !== undefined,
      windowBytes: host.windowBytes,
      keepaliveInterval: options.keepaliveInterval,
      seed,
    };
    try {
      this.#driver = new glue.BridgeDriver(settings, {
        dial: (address, isLocal) => (isLocal ? host.dialLocal(address) : way.dial(address)),
        tokenNeeded: () => provideToken?.((text, isToken) => this.#driver?.provideToken(text, isToken)),
        // The host's listener may close the bridge, which is not possible during a call into the driver.
        statusChanged: () => queueMicrotask(() => this.#report()),
        warn: (message) => console.warn(`skylark-mq: bridge ${options.name}: ${message}`),
      });
    } catch (failure) {
      throw failure instanceof Error ? failure : errorFrom(failure as Failure);
    }
    this.#driver.wake();
    this.#status = parseStatus(this.#driver.status());
    this.#timer = setInterval(() => this.#report(), STATUS_INTERVAL_MS);
    running.add(this);
    queueMicrotask(() => this.#report());
  }

  get status(): BridgeStatus {
    if (this.#driver !== undefined) this.#status = parseStatus(this.#driver.status());
    return this.#status;
  }

  wake(): void {
    this.#driver?.wake();
  }

  close(): void {
    const driver = this.#detach();
    driver?.close();
    driver?.free();
  }

  /** Handles a panic, after which the driver must not be called. */
  fail(error: SkylarkError): void {
    this.#detach();
    tell(() => this.#host.onFailure?.(error));
  }

  #detach(): glue.BridgeDriver | undefined {
    const driver = this.#driver;
    this.#driver = undefined;
    clearInterval(this.#timer);
    running.delete(this);
    return driver;
  }

  #report(): void {
    const json = this.#driver?.status();
    if (json === undefined || json === this.#reported) return;
    this.#reported = json;
    this.#status = parseStatus(json);
    tell(() => this.#host.onStatus(this.#status));
  }
}

function parseStatus(json: string): BridgeStatus {
  const status = JSON.parse(json) as BridgeStatus;
  return { ...status, topics: status.topics.map(describeTopic) };
}

function describeTopic(topic: BridgedTopic): BridgedTopic {
  if (topic.error === undefined) return topic;
  return { ...topic, error: withTlsOptions(redact(topic.error)) };
}
