// Stores the outbox in a SQLite file, for Node, Deno and Bun. The file is locked while it is open, so no other process
// can change it.
//
// Each user has three spaces: the records' headers as JSON and their bodies, both by id, and the keys "nextId" and
// "sender", as JSON. Refused messages have three more, under "refused" and the user. This is a stored format.

import type { Letter } from "../producer.js";
import { openSqliteFile } from "../sqlite/drivers.js";
import type { Key, SqliteStorage, Transaction } from "../sqlite/index.js";
import {
  canPin,
  type OutboxEntry,
  type OutboxRecord,
  type OutboxStore,
  type OutboxSummary,
  type PinChange,
  type SenderState,
} from "./store.js";

/** A record without its body, which has a row of its own so that listing and pinning do not touch it. */
interface Header extends Omit<OutboxRecord, "letter"> {
  readonly letter: Omit<Letter, "body">;
  readonly bodyBytes: number;
}

export class SqliteStore implements OutboxStore {
  readonly #storage: SqliteStorage;
  readonly #path: string;
  readonly #user: string;
  /** The names of the spaces. */
  readonly #headers: string;
  readonly #bodies: string;
  readonly #state: string;
  /** The number of records, if it is known. Counting takes time in proportion to it. */
  #size: number | undefined;

  /** Each `user` has a separate outbox in the file. */
  static async open(path: string, user: string): Promise<SqliteStore> {
    return new SqliteStore(await openSqliteFile(path), path, user);
  }

  private constructor(storage: SqliteStorage, path: string, user: string) {
    this.#path = path;
    this.#user = user;
    this.#storage = storage;
    this.#headers = `outbox headers ${user}`;
    this.#bodies = `outbox bodies ${user}`;
    this.#state = `outbox state ${user}`;
  }

  /** Returns the store of the user's refused messages. Closing either store closes the file. */
  forRefused(): SqliteStore {
    return new SqliteStore(this.#storage, this.#path, `refused ${this.#user}`);
  }

  async append(records: readonly OutboxRecord[], options: { max: number; durable: boolean }): Promise<number[]> {
    const accepted = records.slice(0, Math.max(0, options.max - this.#count()));
    if (accepted.length === 0) return [];
    const first = this.#read<number>(this.#state, "nextId") ?? 1;
    const transaction = this.#storage.begin();
    for (const [index, record] of accepted.entries()) {
      const { body, ...letter } = record.letter;
      const header: Header = { ...record, letter, bodyBytes: body.length };
      transaction.put(this.#headers, first + index, encode(header));
      transaction.put(this.#bodies, first + index, body);
    }
    transaction.put(this.#state, "nextId", encode(first + accepted.length));
    await this.#commit(transaction, accepted.length, options.durable);
    return accepted.map((_, index) => first + index);
  }

  async list(afterId: number, limit: number): Promise<OutboxEntry[]> {
    return this.#storage.keys(this.#headers, { first: afterId + 1, limit }).map((id) => {
      const { by, bodyBytes } = this.#read(this.#headers, id) as Header;
      return { id: Number(id), by, bodyBytes };
    });
  }

  async get(id: number): Promise<OutboxRecord | undefined> {
    const header = this.#read<Header>(this.#headers, id);
    const body = this.#storage.get(this.#bodies, id) ?? new Uint8Array();
    return header && { ...header, letter: { ...header.letter, body } };
  }

  async pin(changes: readonly PinChange[]): Promise<Set<number>> {
    const pinned = new Set<number>();
    const transaction = this.#storage.begin();
    for (const change of changes) {
      const header = this.#read<Header>(this.#headers, change.id);
      if (header === undefined || !canPin(header.pin, change)) continue;
      transaction.put(this.#headers, change.id, encode({ ...header, pin: change.pin }));
      pinned.add(change.id);
    }
    await transaction.commit(true);
    return pinned;
  }

  async remove(id: number): Promise<void> {
    if (this.#storage.get(this.#headers, id) === undefined) return;
    const transaction = this.#storage.begin();
    transaction.delete(this.#headers, id);
    transaction.delete(this.#bodies, id);
    await this.#commit(transaction, -1, false);
  }

  async summarize(): Promise<OutboxSummary> {
    const [id] = this.#storage.keys(this.#headers, { limit: 1 });
    const header = id === undefined ? undefined : this.#read<Header>(this.#headers, id);
    return { size: this.#count(), first: header && { id: Number(id), at: header.at } };
  }

  async claim(owner: string, newOutboxId: string): Promise<string> {
    const outboxId = this.#read<SenderState>(this.#state, "sender")?.outboxId ?? newOutboxId;
    const transaction = this.#storage.begin();
    transaction.put(this.#state, "sender", encode({ outboxId, owner } satisfies SenderState));
    await transaction.commit(true);
    return outboxId;
  }

  async owner(): Promise<string | undefined> {
    return this.#read<SenderState>(this.#state, "sender")?.owner;
  }

  close(): void {
    this.#storage.close();
  }

  async erase(): Promise<void> {
    const storage = await openSqliteFile(this.#path);
    try {
      const transaction = storage.begin();
      for (const space of [this.#headers, this.#bodies, this.#state]) {
        for (const key of storage.keys(space)) transaction.delete(space, key);
      }
      await transaction.commit(true, false);
    } finally {
      storage.close();
    }
  }

  #count(): number {
    this.#size ??= this.#storage.count(this.#headers);
    return this.#size;
  }

  async #commit(transaction: Transaction, addedRecords: number, durable: boolean): Promise<void> {
    this.#size = this.#count() + addedRecords;
    try {
      await transaction.commit(durable, addedRecords > 0);
    } catch (error) {
      this.#size = undefined;
      throw error;
    }
  }

  #read<T>(space: string, key: Key): T | undefined {
    const bytes = this.#storage.get(space, key);
    return bytes && JSON.parse(new TextDecoder().decode(bytes));
  }
}

function encode(value: unknown): Uint8Array {
  return new TextEncoder().encode(JSON.stringify(value));
}
