// skylark-mq/cloudflare: a persistent broker in a Durable Object.
//
// The platform ends an object without notice, and bills it while it has timers or sockets. The broker therefore runs
// only while it has work, and an alarm starts it again.
//
// Invariant: an alarm is set whenever the store may hold a deferred message or a message that the bridge has not sent.
// While the broker runs, that alarm is at most `WATCHDOG_MS` away.

import { DurableObject } from "cloudflare:workers";
import type { BridgedTopic } from "./bridge/types.js";
import { resolveStorageLimits } from "./cloudflare-limits.js";
import { loadModules } from "./cloudflare-modules.js";
import { UsageError } from "./errors.js";
import type { Operator } from "./operator/types.js";
import { BROKER_OPTIONS, EmbeddedBroker } from "./server/broker.js";
import { API_PATH } from "./server/http.js";
import type { BrokerOptions, LocalConnectOptions, ServerSocket } from "./server/types.js";
import { type DurableObjectSql, openDurableObjectSql } from "./sqlite/drivers.js";
import type { Client } from "./types.js";
import { warnUnknown } from "./unknown-options.js";

/** These limits keep one busy broker within the 128 MB of an isolate. */
const SOCKET_LIMITS = { sockets: 2048, unauthenticated: 256, inputBytes: 24 << 20, outputBytes: 24 << 20 };
const SETTINGS = {
  maxTopics: 1000,
  maxGroups: 2000,
  maxLightQueues: 50_000,
  maxOffsets: 50_000,
  maxLiteOffsets: 50_000,
  maxLiteSubscriptionCount: 20_000,
  maxInFlight: 50_000,
  maxHeldPulls: 20_000,
  maxClientBytes: 16 << 20,
};
const RESIDENT_BYTES = 4 << 20;
const WINDOW_BYTES = 4 << 20;

/** The interval of the alarm that restarts a crashed broker. It also keeps the platform from evicting a busy one. */
const WATCHDOG_MS = 30_000;
const IDLE_TIMEOUT_MS = 10_000;
/** A bridge that has copied nothing for this long no longer keeps the broker running. */
const BRIDGE_STALL_MS = 60_000;
/** The range of the delay between a bridge's attempts. */
const [MIN_RETRY_MS, MAX_RETRY_MS] = [2000, 600_000];

/** The options of a `BrokerObject`. */
export interface BrokerObjectOptions extends BrokerOptions {
  /** The time without clients and without work after which the broker stops, in ms. Default: 10,000. */
  idleTimeout?: number | undefined;
  /**
   * The plan's limit on the object's storage in bytes, which the broker treats as the size of its disk. Default: 1 GB as
   * on the Free plan, or 10 GB if `maxLogBytes` is 0 or above 512 MiB.
   */
  storageBytes?: number | undefined;
}

interface ObjectStorage extends DurableObjectSql {
  setAlarm(at: number): Promise<void>;
  deleteAlarm(): Promise<void>;
}

type SocketPair = new () => Record<0 | 1, ServerSocket & { accept(): void }>;

/**
 * A Durable Object that runs one broker on its SQLite storage. Extend the class and implement `options`.
 *
 * The broker starts with the first client or alarm, and stops when it has been idle for `idleTimeout`. It does not use
 * WebSocket hibernation.
 */
export abstract class BrokerObject<Env = unknown> extends DurableObject<Env> {
  #broker: EmbeddedBroker | undefined;
  /** Settles after the latest start or stop. Each of them waits for the previous one. */
  #transition: Promise<unknown> = Promise.resolve();
  /** The number of calls that are using the broker. */
  #users = 0;
  #lastUsedAt = 0;
  #isStopping = false;

  /** Returns the broker's options. It is called each time the broker starts. */
  protected abstract options(): BrokerObjectOptions | Promise<BrokerObjectOptions>;

  /** Serves a client's WebSocket, or a request of the HTTP API. Responds with status 426 to any other request. */
  async fetch(request: Request): Promise<Response> {
    if (request.headers.get("Upgrade")?.toLowerCase() !== "websocket") {
      if (!new URL(request.url).pathname.includes(API_PATH)) return upgradeRequired();
      return this.#use(async (running) => running.fetch(request));
    }
    return this.#use(async (running) => {
      const { 0: webSocket, 1: socket } = new (globalThis as unknown as { WebSocketPair: SocketPair }).WebSocketPair();
      socket.accept();
      running.accept(socket, request);
      return new Response(null, { status: 101, webSocket } as ResponseInit);
    });
  }

  /** Starts the broker if it is not running. The broker owns the object's alarm, so a subclass must not set one. */
  async alarm(): Promise<void> {
    const isStopping = this.#isStopping;
    // The platform drops an alarm whose handler keeps failing, so set the next one first and do not throw.
    await this.#storage.setAlarm(Date.now() + WATCHDOG_MS);
    // A broker that is stopping sets the alarm that it needs.
    if (isStopping) return;
    await this.#enqueue(() => this.#start()).catch((error: unknown) => {
      console.error(`skylark-mq: the broker did not start, and retries in ${WATCHDOG_MS / 1000} s:`, error);
    });
  }

  /** Calls `use` with a client that has all permissions, and closes the client when the result has settled. */
  protected withClient<T>(use: (client: Client) => T | Promise<T>, options?: LocalConnectOptions): Promise<T> {
    return this.#use(async (running) => {
      const connected = await running.connect(options);
      try {
        return await use(connected);
      } finally {
        await connected.close();
      }
    });
  }

  /** Calls `use` with the operations of `skylark-mq/admin`. The broker keeps running until the result has settled. */
  protected withOperator<T>(use: (operator: Operator) => T | Promise<T>): Promise<T> {
    return this.#use(async (running) => use(await running.operator()));
  }

  /** Calls `use` with an archive of the store. `use` must read the stream before its result settles. */
  protected withArchive<T>(use: (archive: ReadableStream<Uint8Array>) => T | Promise<T>): Promise<T> {
    return this.#use(async (running) => use(running.export()));
  }

  get #storage(): ObjectStorage {
    return (this.ctx as { storage: ObjectStorage }).storage;
  }

  async #use<T>(action: (running: EmbeddedBroker) => Promise<T>): Promise<T> {
    this.#users++;
    try {
      return await action(await this.#enqueue(() => this.#start()));
    } finally {
      this.#users--;
      this.#lastUsedAt = Date.now();
    }
  }

  #enqueue<T>(transition: () => Promise<T>): Promise<T> {
    const result = this.#transition.then(transition);
    this.#transition = result.catch(() => undefined);
    return result;
  }

  async #start(): Promise<EmbeddedBroker> {
    if (this.#broker?.isClosed === false) return this.#broker;
    // A broker that has failed may still be closing.
    await this.#broker?.close().catch(() => undefined);
    const options = await this.options();
    warnUnknown("BrokerObject", options, ["idleTimeout", "storageBytes", ...BROKER_OPTIONS]);
    const { idleTimeout = IDLE_TIMEOUT_MS, residentBytes = RESIDENT_BYTES } = options;
    if (typeof idleTimeout !== "number" || !(idleTimeout >= 100)) {
      throw new UsageError("invalid option idleTimeout: expected milliseconds (100 or more)");
    }
    const { maxLogBytes, storageBytes } = await resolveStorageLimits(this.#storage, options);
    const running = await EmbeddedBroker.open(
      { ...options, maxLogBytes, residentBytes, settings: { ...SETTINGS, ...options.settings } },
      {
        openStorage: () => openDurableObjectSql(this.#storage, storageBytes),
        isLogLimitImplied: options.maxLogBytes === undefined,
        sockets: SOCKET_LIMITS,
        windowBytes: WINDOW_BYTES,
        modules: await loadModules(),
      },
    );
    this.#broker = running;
    this.#lastUsedAt = Date.now();
    this.#stopWhenIdle(running, idleTimeout);
    await this.#storage.setAlarm(Date.now() + WATCHDOG_MS);
    return running;
  }

  #stopWhenIdle(running: EmbeddedBroker, idleTimeout: number): void {
    let [progress, progressAt] = [0, Date.now()];
    const check = (): void => {
      // After a failure, the watchdog alarm starts a new broker.
      if (running.isClosed) return void clearInterval(timer);
      const [now, topics] = [Date.now(), running.bridge?.topics ?? []];
      const handled = topics.reduce((sum, topic) => sum + topic.copied + topic.skipped + topic.deadLettered, 0);
      const { hasUnsentMessages, hasRemoteClients } = running;
      const outbound = topics.filter(({ direction }) => direction === "out");
      // Until the bridge reports the age of a backlog, it has not found that backlog yet.
      const isCopying =
        topics.some(({ state }) => state === "copying" || state === "connecting") ||
        (hasUnsentMessages && outbound.every(({ ageMs }) => ageMs === undefined));
      const isUsed = this.#users > 0 || hasRemoteClients;
      if (handled !== progress || isUsed) [progress, progressAt] = [handled, now];
      const delivery = running.nextDeliveryMs() ?? Number.POSITIVE_INFINITY;
      if (isUsed || delivery < idleTimeout || (isCopying && now - progressAt < BRIDGE_STALL_MS)) this.#lastUsedAt = now;
      if (now - this.#lastUsedAt < idleTimeout) return;
      clearInterval(timer);
      const wakeAt = now + Math.min(delivery, hasUnsentMessages ? bridgeRetryMs(outbound) : Number.POSITIVE_INFINITY);
      this.#isStopping = true;
      this.#enqueue(async () => {
        await running.close().finally(() => {
          this.#isStopping = false;
        });
        await (Number.isFinite(wakeAt) ? this.#storage.setAlarm(wakeAt) : this.#storage.deleteAlarm());
      }).catch((error: unknown) => console.error("skylark-mq: the broker did not stop cleanly:", error));
    };
    const timer = setInterval(check, Math.min(idleTimeout / 2, 1000));
  }
}

function upgradeRequired(): Response {
  return new Response("expected a WebSocket request\n", { status: 426, headers: { Upgrade: "websocket" } });
}

/** Returns the time until the bridge's next attempt, which grows with the age of the oldest unsent message. */
function bridgeRetryMs(outbound: readonly BridgedTopic[]): number {
  const ages = outbound.flatMap(({ ageMs }) => ageMs ?? []);
  return ages.length === 0 ? WATCHDOG_MS : Math.min(Math.max(Math.max(...ages) / 2, MIN_RETRY_MS), MAX_RETRY_MS);
}

export type { BridgedTopic, BridgeOptions, BridgeStatus } from "./bridge/types.js";
export type {
  ArchiveSource,
  BrokerEvent,
  BrokerOptions,
  LocalConnectOptions,
  TokenOptions,
  TokenPolicy,
} from "./server/types.js";
