// Stores the outbox in IndexedDB.
//
// Version 0.1.0 used one database per address, for all users and tab clusters. That legacy database is drained in
// place: its records are listed before all others, and nothing is added to it. Because no record is copied, a crash
// cannot lose or reorder one.
//
// The senders' state has a database of its own. Tabs that run an earlier release open the messages' database at
// version 1, and take every row in it for a message.

import { watchSuspension } from "../page-lifecycle.js";
import {
  canPin,
  type OutboxEntry,
  type OutboxRecord,
  type OutboxStore,
  type OutboxSummary,
  type PinChange,
  type SenderState,
} from "./store.js";

const MESSAGES = "messages";
/** The name of the object store that holds the senders' state, and the key of its only row. */
const SENDER = "sender";
/** Ids in the legacy database count from 1. All other ids are greater than this. */
const MAX_LEGACY_ID = 2 ** 40;

export class IndexedDbStore implements OutboxStore {
  readonly #current: Database;
  readonly #sender: Database;
  #legacy: Database | undefined;

  /** Without `createsOnRead`, the database does not exist until the first append. */
  constructor(name: string, createsOnRead = true) {
    this.#current = new Database(name, MESSAGES, createsOnRead);
    this.#sender = new Database(`${name} ${SENDER}`, SENDER, true);
  }

  /** Includes the records of the legacy database, if it exists. */
  includeLegacy(name: string): void {
    this.#legacy = new Database(name, MESSAGES, false);
  }

  async append(records: readonly OutboxRecord[], options: { max: number; durable: boolean }): Promise<number[]> {
    this.#current.allowCreation();
    const legacySize = (await this.#legacy?.transact("readonly", (store) => store.count()))?.result ?? 0;
    const write = (store: IDBObjectStore): IDBRequest<IDBValidKey>[] => {
      const added: IDBRequest<IDBValidKey>[] = [];
      const count = store.count();
      count.onsuccess = () => {
        const capacity = Math.max(0, options.max - legacySize - count.result);
        for (const record of records.slice(0, capacity)) added.push(store.add(record));
        store.transaction.commit();
      };
      return added;
    };
    const added = await this.#current.transact("readwrite", write, options.durable ? "strict" : "default");
    return (added ?? []).map((request) => Number(request.result));
  }

  async list(afterId: number, limit: number): Promise<OutboxEntry[]> {
    const entries: OutboxEntry[] = [];
    for (const database of afterId < MAX_LEGACY_ID ? [this.#legacy, this.#current] : [this.#current]) {
      const remaining = limit - entries.length;
      if (remaining === 0) break;
      entries.push(
        ...((await database?.transact("readonly", (store) => listEntries(store, afterId, remaining))) ?? []),
      );
    }
    return entries;
  }

  async get(id: number): Promise<OutboxRecord | undefined> {
    return (await this.#databaseOf(id)?.transact("readonly", (store) => store.get(id)))?.result;
  }

  async pin(changes: readonly PinChange[]): Promise<Set<number>> {
    const pinned: number[] = [];
    for (const database of [this.#legacy, this.#current]) {
      const own = changes.filter(({ id }) => this.#databaseOf(id) === database);
      if (own.length === 0) continue;
      pinned.push(...((await database?.transact("readwrite", (store) => pinRecords(store, own), "strict")) ?? []));
    }
    return new Set(pinned);
  }

  async remove(id: number): Promise<void> {
    await this.#databaseOf(id)?.transact("readwrite", (store) => {
      store.delete(id);
      // Without an explicit commit, a tab that is suspended now would block the transactions of all other tabs.
      store.transaction.commit();
    });
  }

  async summarize(): Promise<OutboxSummary> {
    const [legacy, current] = await Promise.all(
      [this.#legacy, this.#current].map((database) =>
        database?.transact("readonly", (store) => ({
          count: store.count(),
          ids: store.getAllKeys(null, 1),
          records: store.getAll(null, 1) as IDBRequest<OutboxRecord[]>,
        })),
      ),
    );
    const oldest = legacy?.count.result ? legacy : current;
    const record = oldest?.records.result[0];
    return {
      size: (legacy?.count.result ?? 0) + (current?.count.result ?? 0),
      first: record && { id: Number(oldest?.ids.result[0]), at: record.at },
    };
  }

  async claim(owner: string, newOutboxId: string): Promise<string> {
    let outboxId = newOutboxId;
    const write = (store: IDBObjectStore): void => {
      const request = store.get(SENDER) as IDBRequest<SenderState | undefined>;
      request.onsuccess = () => {
        outboxId = request.result?.outboxId ?? newOutboxId;
        store.put({ outboxId, owner } satisfies SenderState, SENDER);
        store.transaction.commit();
      };
    };
    await this.#sender.transact("readwrite", write, "strict");
    return outboxId;
  }

  async owner(): Promise<string | undefined> {
    const request = await this.#sender.transact("readonly", (store) => store.get(SENDER));
    return (request?.result as SenderState | undefined)?.owner;
  }

  close(): void {
    this.#sender.close();
    this.#legacy?.close();
    this.#current.close();
  }

  /** Keeps the legacy database, which all users share. */
  async erase(): Promise<void> {
    await Promise.all([this.#current.delete(), this.#sender.delete()]);
  }

  #databaseOf(id: number): Database | undefined {
    return id <= MAX_LEGACY_ID ? this.#legacy : this.#current;
  }
}

/** Fills the returned array while the transaction runs. A cursor keeps only one body in memory at a time. */
function listEntries(store: IDBObjectStore, afterId: number, limit: number): OutboxEntry[] {
  const entries: OutboxEntry[] = [];
  const request = store.openCursor(IDBKeyRange.lowerBound(afterId, true));
  request.onsuccess = () => {
    const cursor = request.result;
    if (cursor === null) return;
    const { by, letter } = cursor.value as OutboxRecord;
    entries.push({ id: Number(cursor.key), by, bodyBytes: letter.body.length });
    if (entries.length < limit) cursor.continue();
  };
  return entries;
}

/** Fills the returned array with the ids of the changed records while the transaction runs. */
function pinRecords(store: IDBObjectStore, changes: readonly PinChange[]): number[] {
  const pinned: number[] = [];
  for (const change of changes) {
    const request = store.get(change.id) as IDBRequest<OutboxRecord | undefined>;
    request.onsuccess = () => {
      if (request.result !== undefined && canPin(request.result.pin, change)) {
        store.put({ ...request.result, pin: change.pin }, change.id);
        pinned.push(change.id);
      }
      if (change === changes.at(-1)) store.transaction.commit();
    };
  }
  return pinned;
}

/** A connection that reopens on demand. Browsers close connections in background tabs and when site data is cleared. */
class Database {
  readonly #name: string;
  readonly #objectStore: string;
  #canCreate: boolean;
  /** Resolves to `undefined` if the database does not exist and must not be created. */
  #connection: Promise<IDBDatabase | undefined> | undefined;
  readonly #transactions = new Set<IDBTransaction>();
  readonly #unwatch = watchSuspension((isSuspended) => this.#onSuspension(isSuspended));
  /** Defined while the page is suspended. Resolves when it resumes. */
  #suspension: Promise<void> | undefined;
  #resume: () => void = () => undefined;
  #isClosed = false;

  constructor(name: string, objectStore: string, canCreate: boolean) {
    this.#name = name;
    this.#objectStore = objectStore;
    this.#canCreate = canCreate;
  }

  /**
   * Runs `issue` in a transaction, and resolves to its return value after the commit, or to `undefined` if the database
   * does not exist. A failed transaction is repeated once, on a new connection.
   */
  async transact<T>(
    mode: IDBTransactionMode,
    issue: (store: IDBObjectStore) => T,
    durability: IDBTransactionDurability = "default",
  ): Promise<T | undefined> {
    for (let isRetry = false; ; isRetry = true) {
      if (this.#isClosed) throw new Error("the outbox is closed");
      this.#connection ??= this.#open();
      const connection = this.#connection;
      try {
        const database = await connection;
        if (database === undefined) {
          // Another tab can create the database later.
          if (this.#connection === connection) this.#connection = undefined;
          return undefined;
        }
        if (this.#suspension !== undefined) await this.#suspension;
        const transaction = database.transaction(this.#objectStore, mode, { durability });
        const result = issue(transaction.objectStore(this.#objectStore));
        this.#transactions.add(transaction);
        await new Promise((resolve, reject) => {
          transaction.oncomplete = resolve;
          transaction.onabort = () => reject(transaction.error);
        }).finally(() => this.#transactions.delete(transaction));
        return result;
      } catch (error) {
        if (this.#connection === connection) this.#disconnect();
        if (isRetry) throw error;
      }
    }
  }

  allowCreation(): void {
    if (!this.#canCreate) this.#disconnect();
    this.#canCreate = true;
  }

  close(): void {
    this.#isClosed = true;
    this.#unwatch();
    this.#resume();
    this.#disconnect();
  }

  delete(): Promise<unknown> {
    return new Promise((resolve, reject) => {
      const request = indexedDB.deleteDatabase(this.#name);
      request.onsuccess = resolve;
      request.onerror = () => reject(request.error);
    });
  }

  /** A suspended page cannot finish its transactions, and they would block those of all other pages. */
  #onSuspension(isSuspended: boolean): void {
    if (!isSuspended) {
      this.#suspension = undefined;
      this.#resume();
      return;
    }
    this.#suspension = new Promise((resolve) => {
      this.#resume = resolve;
    });
    for (const transaction of this.#transactions) {
      try {
        transaction.abort();
      } catch {
        // The transaction is already committing, which does not need this page.
      }
    }
  }

  #disconnect(): void {
    // This callback runs after those of earlier `transact` calls, so their transactions still start.
    this.#connection?.then((database) => database?.close()).catch(() => undefined);
    this.#connection = undefined;
  }

  async #open(): Promise<IDBDatabase | undefined> {
    if (!this.#canCreate) {
      // Older browsers lack `databases`. There, the aborted upgrade below detects a missing database.
      const existing = await indexedDB.databases?.();
      if (existing?.every(({ name, version }) => name !== this.#name || !version)) return undefined;
    }
    return new Promise((resolve, reject) => {
      const request = indexedDB.open(this.#name, 1);
      request.onupgradeneeded = () => {
        if (!this.#canCreate) {
          resolve(undefined);
          request.transaction?.abort();
          return;
        }
        // An explicit key advances the key generator. Starting from the clock keeps a recreated database from reusing
        // an id: the late acknowledgment of a deleted message would otherwise remove a new one.
        const store = request.result.createObjectStore(this.#objectStore, { autoIncrement: true });
        const start = MAX_LEGACY_ID + Date.now() * 1000;
        store.add(null, start);
        store.delete(start);
      };
      request.onsuccess = () => {
        // An open connection would block `deleteDatabase`.
        request.result.onversionchange = () => request.result.close();
        resolve(request.result);
      };
      request.onerror = (event) => {
        // Firefox otherwise reports the error to `window.onerror`.
        event.preventDefault();
        reject(request.error);
      };
    });
  }
}
