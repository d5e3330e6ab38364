// The outbox of a client: saves messages, and coordinates the tabs that share them.
//
// Clients share an outbox if they have the same origin, cluster and user. The tab that holds the outbox's lock runs the
// sender and broadcasts the outcomes. While messages are pending, the other tabs ping that tab, and take the lock if it
// does not respond. An outbox in a SQLite file belongs to one client at a time, and needs none of that.

import { text, whole } from "../check.js";
import { abortable, type WasmClient } from "../client.js";
import { requestClusterId } from "../cluster-id.js";
import { errorFrom, type Failure, failureOf, SkylarkError, tell, UsageError } from "../errors.js";
import { LITE_TOPIC, liteName } from "../lite-name.js";
import { IDEMPOTENCY_KEY, loggable, unpack } from "../message.js";
import { deferIfHidden } from "../page-timers.js";
import { BY, type Letter, marked } from "../producer.js";
import { newId } from "../request.js";
import type { Outbox, OutboxOptions, Port, RefusedMessage, SendResult } from "../types.js";
import { IndexedDbStore } from "./idb.js";
import { type Lock, SenderLock, SoleLock } from "./lock.js";
import { keepRefused, listRefused } from "./refused.js";
import { OutboxSender, type SenderHost } from "./sender.js";
import type { OutboxRecord, OutboxStore, OutboxSummary } from "./store.js";
import { subjectOf } from "./subject.js";
import { ClientTransport } from "./transport.js";

/** The interval of the checks that run while messages are pending, in ms. */
const TICK_MS = 1000;
/** The number of unanswered pings after which a tab takes the lock. */
const MAX_MISSED_PINGS = 4;
/** A message's outcome can arrive after its removal, so a message counts as deleted only after this many checks. */
const MAX_TICKS_MISSING = 3;

/** The settings of the client that owns the outbox. */
export interface OutboxOwner {
  readonly accessKey?: string | undefined;
  /** The client's request timeout, in ms. */
  readonly timeout?: number | undefined;
  /** The port to the tab cluster, if the client uses one. */
  readonly port?: Port | undefined;
}

/** A message between the tabs that share an outbox. */
type Broadcast =
  | { readonly kind: "changed" | "wake" | "ping" | "discarded" }
  /** The sender is running. `unsent` lists the current causes of delay. */
  | { readonly kind: "status"; readonly unsent: readonly Failure[] }
  | { readonly kind: "stored"; readonly ticket: string | undefined; readonly result: SendResult }
  | { readonly kind: "refused"; readonly ticket: string | undefined; readonly failure: Failure };

/** A `send` call whose promise has not settled. */
interface Call {
  readonly record: OutboxRecord;
  /** Set once the record is saved. */
  id?: number;
  ticksMissing: number;
  resolve(result?: SendResult): void;
  reject(error: unknown): void;
}

export class KeptOutbox implements Outbox {
  size = 0;
  oldest: Date | undefined;
  readonly #client: WasmClient;
  readonly #store: OutboxStore;
  readonly #refused: OutboxStore;
  readonly #max: number;
  readonly #host: SenderHost;
  readonly #channel: BroadcastChannel | undefined;
  readonly #lock: Lock;
  /** Aborts when `close` releases the channel and the store. */
  readonly #closed = new AbortController();
  /** Calls that wait for a broker's result, indexed by ticket. */
  readonly #calls = new Map<string, Call>();
  /** The causes of delay that were reported since the last stored message, indexed by code name. */
  readonly #unsent = new Map<string, Failure>();
  readonly #settled = new Set<number>();
  #unsaved: Call[] = [];
  #saving: Promise<void> | undefined;
  #sender: OutboxSender | undefined;
  #isRefreshing = false;
  #needsRefresh = false;
  #tickTimer: ReturnType<typeof setTimeout> | undefined;
  #missedPings = 0;
  /** The lowest id in the store at the last refresh, or 0 if it is unknown. */
  #firstId = 0;
  /** The number of refused messages when they were last counted. */
  #refusedCount = 0;
  #isClosed = false;

  /** `address` is the server's URL without its token. */
  static async open(
    client: WasmClient,
    address: string,
    options: OutboxOptions,
    { accessKey, timeout = 3000, port }: OutboxOwner = {},
  ): Promise<KeptOutbox> {
    const max = whole(options.max ?? 10_000, "outbox.max");
    const sub = client.tokens && subjectOf(client.tokens.claims, options.subjectClaims);
    if (sub !== undefined) {
      client.subject = await liteName(sub);
      client.driver.expectSubject(client.subject);
    }
    const user = sub === undefined ? (accessKey ?? "") : { sub };
    if (options.storage !== undefined) {
      const path = text(options.storage, "outbox.storage");
      const store = await (await import("./sqlite.js")).SqliteStore.open(path, JSON.stringify(user));
      const summary = await store.summarize().catch((cause) => {
        store.close();
        throw storageError(`cannot read the outbox in ${path}`, cause);
      });
      const outbox = new KeptOutbox(client, store, store.forRefused(), undefined, max, timeout);
      outbox.#applySummary(summary);
      await outbox.#countRefused();
      return outbox;
    }
    if (!globalThis.indexedDB || !globalThis.BroadcastChannel || !globalThis.navigator?.locks) {
      throw new UsageError(
        "cannot open the outbox: IndexedDB or Web Locks is unavailable; serve the page from HTTPS or localhost, or outside a browser set outbox.storage to the path of a SQLite file",
      );
    }
    // A tab cluster has no users.
    const scope = port === undefined ? [address, user] : [await requestClusterId(port, timeout)];
    const name = `skylark-outbox ${JSON.stringify(scope)}`;
    const legacyName = `skylark-outbox ${address}`;
    const store = new IndexedDbStore(name);
    try {
      // Version 0.1.0 had no tokens, so its messages cannot belong to a token's user.
      const ownsLegacy = sub === undefined;
      // A tab that still runs version 0.1.0 holds the legacy lock and sends the legacy messages itself.
      const isLegacyFree =
        ownsLegacy && (await navigator.locks.request(legacyName, { mode: "shared", ifAvailable: true }, Boolean));
      if (isLegacyFree) store.includeLegacy(legacyName);
      const summary = await store.summarize();
      const outbox = new KeptOutbox(client, store, new IndexedDbStore(`${name} refused`, false), name, max, timeout);
      outbox.#applySummary(summary);
      await outbox.#countRefused();
      if (ownsLegacy && !isLegacyFree) outbox.#includeLegacyLater(store, legacyName);
      return outbox;
    } catch (cause) {
      store.close();
      throw new UsageError(
        `cannot open the outbox: ${String(cause)}; omit outbox where IndexedDB is blocked, as in some private windows`,
      );
    }
  }

  /** `name` identifies the lock and the channel, if other tabs can share the store. */
  private constructor(
    client: WasmClient,
    store: OutboxStore,
    refused: OutboxStore,
    name: string | undefined,
    max: number,
    timeout: number,
  ) {
    this.#client = client;
    this.#store = store;
    this.#refused = refused;
    this.#max = max;
    this.#host = {
      timeout,
      canSend: () => isOpen(client),
      transport: new ClientTransport(client, this.#closed.signal),
      keepRefused: (record, error) => this.#keepRefused(record, error),
      onSettled: (record, outcome) => this.#onSettled(record, outcome),
      onRemoved: () => this.#broadcast({ kind: "changed" }),
      onUnsent: (error) => this.#reportUnsent(error),
      onFenced: () => this.#lock.resign(),
      onStoreFailure: (cause) => {
        this.#reportUnsent(storageError("cannot read or update the outbox", cause));
        this.#lock.resign();
      },
    };
    if (name === undefined) {
      this.#lock = new SoleLock((isHeld) => this.#onLockChange(isHeld));
      return;
    }
    this.#channel = new BroadcastChannel(name);
    this.#channel.onmessage = ({ data }: MessageEvent<Broadcast>) => this.#onBroadcast(data);
    this.#lock = new SenderLock(name, (isHeld) => this.#onLockChange(isHeld));
  }

  /** Saves a message. With `until: "kept"`, resolves without a result once the message is durable in the store. */
  async send(
    group: string,
    letter: Letter,
    until: "kept" | "stored",
    signal: AbortSignal | undefined,
    timeout?: number,
  ): Promise<SendResult | undefined> {
    signal?.throwIfAborted();
    if (this.#isClosed) throw new UsageError("the client is closed; connect again");
    const properties = unpack(letter.head.properties ?? "");
    const keyed = properties[IDEMPOTENCY_KEY] === undefined ? marked(letter, IDEMPOTENCY_KEY, newId()) : letter;
    const ticket = until === "kept" ? undefined : newId();
    const copy = { ...keyed, body: keyed.body.slice() };
    const lite = properties[LITE_TOPIC];
    const by = lite === undefined ? properties[BY] : `${letter.head.topic}/${lite}`;
    const record: OutboxRecord = { group, letter: copy, by, at: Date.now(), timeout, ticket };
    const result = new Promise<SendResult | undefined>((resolve, reject) => {
      const call = { record, ticksMissing: 0, resolve, reject };
      // Another tab can send the message before this tab learns that it was saved.
      if (ticket !== undefined) this.#calls.set(ticket, call);
      this.#unsaved.push(call);
    });
    // The microtask lets all sends of this turn of the event loop share one transaction.
    this.#saving ??= Promise.resolve().then(() => this.#saveAll());
    return signal ? abortable(result, signal) : result;
  }

  list(): Promise<RefusedMessage[]> {
    return listRefused(this.#refused).catch((cause) => {
      throw storageError("cannot read the outbox", cause);
    });
  }

  async discard(id: number): Promise<void> {
    if (!Number.isSafeInteger(id)) throw new UsageError("invalid id: expected the id of a message from outbox.list()");
    await this.#refused.remove(id).catch((cause) => {
      throw storageError("cannot discard the message", cause);
    });
    await this.#countRefused();
    this.#broadcast({ kind: "discarded" });
  }

  /** Retries now, because the network may be back. */
  wake(): void {
    this.#broadcast({ kind: "wake" });
  }

  /**
   * Stops sending and releases the lock. Saves the messages that `send` has accepted, and then releases the channel and
   * the database. Pending messages stay for the next client of the same cluster and user. Never rejects.
   */
  async close(): Promise<void> {
    const isFirstCall = !this.#isClosed;
    this.#isClosed = true;
    this.#lock.close();
    clearTimeout(this.#tickTimer);
    // Always yields. If the wasm module has failed, the client drops its sends meanwhile, so none is canceled in it.
    await this.#saving;
    if (!isFirstCall) return;
    this.#closed.abort();
    this.#channel?.close();
    this.#refused.close();
    this.#store.close();
    const error = new UsageError("send not acknowledged: the client was closed; the message stays in the outbox");
    for (const call of this.#calls.values()) call.reject(error);
    this.#calls.clear();
  }

  async erase(): Promise<void> {
    // The outbox of a client that has failed can still be erased.
    await this.#client.close({ timeout: 0 }).catch(() => undefined);
    await this.close();
    try {
      await this.#store.erase();
      await this.#refused.erase();
    } catch (cause) {
      throw storageError("cannot erase the outbox", cause);
    }
  }

  #includeLegacyLater(store: IndexedDbStore, name: string): void {
    const include = (): void => {
      if (this.#isClosed) return;
      store.includeLegacy(name);
      this.#onBroadcast({ kind: "changed" });
    };
    // The request rejects when the outbox closes.
    navigator.locks.request(name, { mode: "shared", signal: this.#closed.signal }, include).catch(() => undefined);
  }

  /** Saves one batch at a time, so that a repeated transaction cannot reorder messages. */
  async #saveAll(): Promise<void> {
    while (this.#unsaved.length > 0) {
      const calls = this.#unsaved;
      this.#unsaved = [];
      const records = calls.map(({ record }) => record);
      const durable = records.some(({ ticket }) => ticket === undefined);
      let ids: number[] = [];
      let failure: SkylarkError | undefined;
      try {
        ids = await this.#store.append(records, { max: this.#max - this.#refusedCount, durable });
        this.#broadcast({ kind: "changed" });
      } catch (cause) {
        failure = storageError("cannot save the message to the outbox", cause);
      }
      for (const [index, call] of calls.entries()) {
        const id = ids[index];
        if (id === undefined) {
          this.#takeCall(call.record.ticket);
          call.reject(failure ?? fullError(this.#max));
        } else if (call.record.ticket === undefined) call.resolve();
        else call.id = id;
      }
    }
    this.#saving = undefined;
  }

  #onLockChange(isHeld: boolean): void {
    this.#sender?.stop();
    this.#sender = isHeld ? new OutboxSender(this.#store, this.#host, this.#settled) : undefined;
    this.#missedPings = 0;
    if (!isHeld) return;
    // Tell the other tabs at once, so that they do not take the lock too.
    this.#broadcast({ kind: "status", unsent: [] });
    void this.#refresh();
  }

  async #keepRefused(record: OutboxRecord, error: SkylarkError): Promise<void> {
    const { id, message } = await keepRefused(this.#refused, record, error);
    if (record.ticket === undefined) {
      const remedy = "outbox.list() returns it until you call outbox.discard()";
      tell(console.warn, `skylark-mq: a message for topic "${message.topic}" was refused: ${error.message}; ${remedy}`);
    }
    this.#client.tell({ kind: "refused", id, message, error });
  }

  async #countRefused(): Promise<void> {
    // The next write reports a failure of the storage.
    this.#refusedCount = (await this.#refused.summarize().catch(() => undefined))?.size ?? this.#refusedCount;
  }

  #onSettled({ ticket }: OutboxRecord, outcome: SendResult | SkylarkError): void {
    if (outcome instanceof SkylarkError) this.#broadcast({ kind: "refused", ticket, failure: failureOf(outcome) });
    else this.#broadcast({ kind: "stored", ticket, result: { ...outcome } });
  }

  /** Sends to the other tabs and to this one. */
  #broadcast(message: Broadcast): void {
    if (this.#closed.signal.aborted) return;
    this.#channel?.postMessage(message);
    this.#onBroadcast(message);
  }

  #onBroadcast(message: Broadcast): void {
    switch (message.kind) {
      case "wake":
      case "changed":
        if (message.kind === "wake") this.#sender?.wake();
        this.#sender?.poll();
        void this.#refresh();
        break;
      case "ping":
        if (this.#lock.isHeld) this.#broadcast({ kind: "status", unsent: [...this.#unsent.values()] });
        break;
      case "status":
        this.#missedPings = 0;
        for (const failure of message.unsent) this.#reportUnsent(errorFrom(failure));
        break;
      case "stored":
        this.#unsent.clear();
        this.#takeCall(message.ticket)?.resolve(Object.freeze(loggable(message.result)));
        break;
      case "refused":
        this.#takeCall(message.ticket)?.reject(errorFrom(message.failure));
        void this.#countRefused();
        break;
      case "discarded":
        void this.#countRefused();
        break;
    }
  }

  #takeCall(ticket: string | undefined): Call | undefined {
    if (ticket === undefined) return undefined;
    const call = this.#calls.get(ticket);
    this.#calls.delete(ticket);
    return call;
  }

  /** Emits `unsent` once for each cause, until a message is stored again. */
  #reportUnsent(error: SkylarkError): void {
    if (this.#isClosed || this.#unsent.has(error.codeName)) return;
    this.#unsent.set(error.codeName, failureOf(error));
    this.#client.tell({ kind: "unsent", error });
  }

  /** Updates `size` and `oldest`. Calls that arrive during a read share the next read. */
  async #refresh(): Promise<void> {
    this.#needsRefresh = true;
    this.#scheduleTick();
    if (this.#isRefreshing) return;
    this.#isRefreshing = true;
    while (this.#needsRefresh && !this.#isClosed) {
      this.#needsRefresh = false;
      try {
        this.#applySummary(await this.#store.summarize());
      } catch (cause) {
        this.#firstId = 0;
        this.#reportUnsent(storageError("cannot read the outbox", cause));
      }
    }
    this.#isRefreshing = false;
  }

  #applySummary({ size, first }: OutboxSummary): void {
    this.#firstId = first?.id ?? Number.POSITIVE_INFINITY;
    if (size === 0) this.#unsent.clear();
    else this.#scheduleTick();
    if (size === this.size && first?.at === this.oldest?.getTime()) return;
    this.size = size;
    this.oldest = first && new Date(first.at);
    this.#client.tell({ kind: "outbox", size, oldest: this.oldest });
  }

  #scheduleTick(): void {
    const tick = (): void => this.#tick();
    if (!this.#isClosed) this.#tickTimer ??= setTimeout(() => deferIfHidden(tick) || tick(), TICK_MS);
  }

  #tick(): void {
    this.#tickTimer = undefined;
    if (this.#isClosed || (this.size === 0 && this.#calls.size === 0)) return;
    if (!this.#lock.isHeld && this.#channel !== undefined) this.#checkSender();
    // While a read is in progress, `#firstId` can be older than the calls.
    if (!this.#isRefreshing) this.#rejectDeleted();
    this.#onBroadcast({ kind: "changed" });
  }

  /** Counts pings instead of time, so that a tab that was itself suspended does not take the lock when it resumes. */
  #checkSender(): void {
    if (this.#missedPings++ < MAX_MISSED_PINGS) {
      this.#broadcast({ kind: "ping" });
      return;
    }
    this.#missedPings = 0;
    const reason = "the tab that sends the outbox's messages does not respond; this tab takes over";
    this.#reportUnsent(new SkylarkError(reason, -1, "OUTBOX_STALLED", true));
    this.#lock.steal();
  }

  /** Rejects the calls whose messages left the store without an outcome. */
  #rejectDeleted(): void {
    for (const [ticket, call] of this.#calls) {
      if (call.id === undefined || call.id >= this.#firstId || ++call.ticksMissing < MAX_TICKS_MISSING) continue;
      const reason =
        "send not acknowledged: the message is no longer in the outbox, probably because the site's data was cleared; send it again";
      this.#takeCall(ticket)?.reject(new SkylarkError(reason, -1, "NOT_KEPT", true));
    }
  }
}

function isOpen(client: WasmClient): boolean {
  try {
    return client.run(() => true);
  } catch {
    return false;
  }
}

function storageError(what: string, cause: unknown): SkylarkError {
  // Errors of the SQLite store already name the remedy.
  const reason = cause instanceof SkylarkError ? cause.message : `${String(cause)}; free storage space and retry`;
  return new SkylarkError(`${what}: ${reason}`, -1, "NOT_KEPT", true, { cause });
}

function fullError(max: number): SkylarkError {
  const reason = `cannot send: the outbox is full (${max} messages); retry later, discard refused messages or raise outbox.max`;
  return new SkylarkError(reason, -1, "OUTBOX_FULL", true);
}
