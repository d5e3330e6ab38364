// Starts, supervises and stops a tab cluster's bridge from the page.
//
// The bridge has a worker of its own. Bundlers then give it separate files, a failed download can be repeated (browsers
// cache a failed `import()`), and neither a panic nor a hidden tab's throttled timers affect the other parts.
//
// Invariant: the worker runs only while this tab owns the cluster, and never outlives the store that it started with.

import { checkBridgeOptions, splitMapping } from "../bridge/options.js";
import type { BridgedTopic, BridgeStatus, TabBridgeOptions } from "../bridge/types.js";
import type { FromBridge, ToBridge } from "../bridge-worker.js";
import { wayTo } from "../connect.js";
import type { Hello } from "../connect-types.js";
import { type Crew, hire } from "../crew.js";
import { UsageError } from "../errors.js";
import { lazyTokens, type ProvideToken } from "../token.js";

/** The tab cluster that a bridge belongs to. */
export interface BridgeOwner {
  /** Passes a connection request to the broker's worker. */
  link(hello: Hello): void;
  onStatus(status: BridgeStatus): void;
}

/** The delay before a failed worker is restarted, in ms. It doubles after each failure. */
const FIRST_RETRY_MS = 1000;
const MAX_RETRY_MS = 30_000;

export class TabBridge {
  readonly options: TabBridgeOptions;
  readonly #remote: string;
  readonly #provideToken: ProvideToken | undefined;
  /** Undefined while the bridge is stopped. */
  #owner: BridgeOwner | undefined;
  /** Undefined while the bridge is stopped or waits for a retry. */
  #worker: Promise<Crew<ToBridge, FromBridge>> | undefined;
  #retryTimer: ReturnType<typeof setTimeout> | undefined;
  #retryMs = FIRST_RETRY_MS;

  /** Validates the `bridge` option of `startTabCluster`. Does not use the network. */
  static async create(given: unknown): Promise<TabBridge> {
    const options = checkBridgeOptions(given);
    for (const name of ["resolve", "WebSocket"] as const) {
      if (options[name] === undefined) continue;
      throw new UsageError(
        `invalid option bridge.${name}: a tab cluster's bridge runs in a worker, which cannot call it; remove it, and add ?gateway to the URL if the brokers are not reachable`,
      );
    }
    const { shown } = await wayTo(options.to, { tls: options.tls, ca: options.ca });
    return new TabBridge(options, shown);
  }

  private constructor(options: TabBridgeOptions, remote: string) {
    this.options = options;
    this.#remote = remote;
    this.#provideToken = options.token === undefined ? undefined : lazyTokens(options.token);
  }

  /** Returns the status of a bridge whose worker is not running. `error` is the reason, unless it is still starting. */
  idleStatus(error?: string): BridgeStatus {
    const describe = (direction: "out" | "in"): BridgedTopic[] =>
      (this.options[direction] ?? []).map((mapping) => ({
        direction,
        ...splitMapping(mapping),
        ...(error === undefined ? { state: "connecting" } : { state: "stopped", error }),
        copied: 0,
        skipped: 0,
        deadLettered: 0,
        lost: 0,
      }));
    return { name: this.options.name, remote: this.#remote, topics: [...describe("out"), ...describe("in")] };
  }

  /** Starts the bridge, or restarts it for a new store. */
  start(owner: BridgeOwner): void {
    this.stop();
    this.#owner = owner;
    this.#retryMs = FIRST_RETRY_MS;
    globalThis.addEventListener?.("online", this.#wake);
    this.#startWorker();
  }

  /** Stops the bridge at once. Nothing is lost, because the destination of each topic records the progress. */
  stop(): void {
    this.#owner = undefined;
    globalThis.removeEventListener?.("online", this.#wake);
    this.#stopWorker();
  }

  readonly #wake = (): void => {
    if (this.#worker === undefined) this.#startWorker();
    else this.#worker.then((worker) => worker.post({ wake: true }), ignore);
  };

  #startWorker(): void {
    this.#stopWorker();
    const starting = hire<ToBridge, FromBridge>(
      () => new Worker(new URL("../bridge-worker.js", import.meta.url), { type: "module" }),
      () => new URL("../bridge-worker.js", import.meta.url),
    );
    this.#worker = starting;
    const fail = (reason: string): void => {
      if (this.#worker === starting) this.#onFailure(reason, false);
    };
    starting
      .then((worker) => {
        worker.listen((message) => {
          if (this.#worker === starting) this.#onMessage(worker, message);
        }, fail);
        const { token, ...start } = this.options;
        worker.post({ start, usesToken: token !== undefined });
      })
      .catch((error: Error) => fail(error.message));
  }

  #stopWorker(): void {
    clearTimeout(this.#retryTimer);
    this.#worker?.then((worker) => worker.terminate(), ignore);
    this.#worker = undefined;
  }

  #onMessage(worker: Crew<ToBridge, FromBridge>, message: FromBridge): void {
    if ("link" in message) this.#owner?.link(message.link);
    else if ("status" in message) this.#owner?.onStatus(message.status);
    else if ("failed" in message) this.#onFailure(message.failed, message.isPermanent);
    else this.#provideToken?.((token, isToken) => worker.post({ token, isToken }));
  }

  #onFailure(reason: string, isPermanent: boolean): void {
    this.#stopWorker();
    if (!isPermanent) this.#retryTimer = setTimeout(() => this.#startWorker(), this.#retryMs);
    this.#retryMs = Math.min(2 * this.#retryMs, MAX_RETRY_MS);
    const isOffline = (globalThis.navigator as Navigator | undefined)?.onLine === false;
    const cause = isOffline && !isPermanent ? "its files cannot be downloaded while the browser is offline" : reason;
    this.#owner?.onStatus(this.idleStatus(`the bridge is not running: ${cause}`));
  }
}

/** `#startWorker` has already reported a worker that could not be created. */
function ignore(): undefined {
  return undefined;
}
