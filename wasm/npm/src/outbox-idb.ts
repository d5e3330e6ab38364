// Stores the outbox in IndexedDB.
//
// Version 0.1.0 used one database per address, for all users and tab clusters. That legacy database is drained in
// place: its records are listed before all others, and nothing is added to it. Because no record is copied, a crash
// cannot lose or reorder one.

import type { OutboxEntry, OutboxRecord, OutboxStore, OutboxSummary } from "./outbox-store.js";
import { watchSuspension } from "./page-lifecycle.js";

const OBJECT_STORE = "messages";
/** Ids in the legacy database count from 1. All other ids are greater than this. */
const MAX_LEGACY_ID = 2 ** 40;

export class IndexedDbStore implements OutboxStore {
  readonly #current: Database;
  #legacy: Database | undefined;

  constructor(name: string) {
    this.#current = new Database(name, true);
  }

  /** Includes the records of the legacy database, if it exists. */
  includeLegacy(name: string): void {
    this.#legacy = new Database(name, false);
  }

  async append(records: readonly OutboxRecord[], options: { max: number; durable: boolean }): Promise<number[]> {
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

  close(): void {
    this.#legacy?.close();
    this.#current.close();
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

/** A connection that reopens on demand. Browsers close connections in background tabs and when site data is cleared. */
class Database {
  readonly #name: string;
  readonly #canCreate: boolean;
  /** Resolves to `undefined` if the database does not exist and must not be created. */
  #connection: Promise<IDBDatabase | undefined> | undefined;
  readonly #transactions = new Set<IDBTransaction>();
  readonly #unwatch = watchSuspension((isSuspended) => this.#onSuspension(isSuspended));
  /** Defined while the page is suspended. Resolves when it resumes. */
  #suspension: Promise<void> | undefined;
  #resume: () => void = () => undefined;
  #isClosed = false;

  constructor(name: string, canCreate: boolean) {
    this.#name = name;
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
        if (database === undefined) return undefined;
        if (this.#suspension !== undefined) await this.#suspension;
        const transaction = database.transaction(OBJECT_STORE, mode, { durability });
        const result = issue(transaction.objectStore(OBJECT_STORE));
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

  close(): void {
    this.#isClosed = true;
    this.#unwatch();
    this.#resume();
    this.#disconnect();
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
        const store = request.result.createObjectStore(OBJECT_STORE, { autoIncrement: true });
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
