// An ordered map of byte strings in one SQLite table. The broker's store and the outbox use it outside browsers.
// docs/internals/file-formats.md specifies the format, and drivers.ts opens the database in each runtime.
//
// Invariants:
// - A transaction is applied completely or not at all, and nothing reads its writes before the commit.
// - A database in a newer format is never modified.

import { SkylarkError } from "../errors.js";

/** The version of the table's layout. The values have format versions of their own. */
const FORMAT = 1;
/** Maximum size of a row's value in bytes. A Durable Object refuses rows above 2 MB. */
const PART_BYTES = 1_000_000;
/** The space for facts about the database itself, such as `FORMAT`. */
export const META = "meta";
/** Number of digits of `Number.MAX_SAFE_INTEGER`. */
const DIGITS = 16;

/** Numbers are integers from 0 to 2^53 - 1. Keys of one type sort in ascending order. */
export type Key = number | string | readonly [name: string, id: number, index: number];

/** Selects the keys from `first` to `last`, inclusive. */
export interface KeyRange {
  readonly first?: Key;
  readonly last?: Key;
  /** Maximum number of keys. */
  readonly limit?: number;
}

/** The size and the free space of a disk, in bytes. */
export interface DiskSpace {
  readonly total: number;
  readonly free: number;
}

export interface CommitOptions {
  /** Whether this commit and all earlier ones must survive a power failure. */
  readonly durable: boolean;
  /** Whether the caller can refuse the data. Such a commit does not use up the space that is reserved for a full disk. */
  readonly isRefusable: boolean;
}

export type SqlValue = string | number | Uint8Array;

/** An open SQLite database that no other connection can use. */
export interface Database {
  /** The name for error messages. */
  readonly name: string;
  /** Runs one statement and returns its rows. */
  query(sql: string, ...values: SqlValue[]): Record<string, unknown>[];
  /** Runs `statements` in one transaction, before it returns. It may roll them back and run them again. */
  transact(statements: () => void, options: CommitOptions): Promise<void>;
  /** Returns `undefined` if the runtime cannot measure the disk. */
  diskSpace(): DiskSpace | undefined;
  close(): void;
}

/** A set of named, ordered maps, called spaces. */
export class SqliteStorage {
  readonly name: string;
  #database: Database | undefined;

  /** Takes ownership of `database`, and creates the table if it is missing. */
  static async open(database: Database): Promise<SqliteStorage> {
    const storage = new SqliteStorage(database);
    try {
      await storage.#checkFormat(database);
      return storage;
    } catch (error) {
      storage.close();
      throw error;
    }
  }

  private constructor(database: Database) {
    this.name = database.name;
    this.#database = database;
  }

  async #checkFormat(database: Database): Promise<void> {
    if (database.query("SELECT 1 FROM sqlite_master WHERE name = 'skylark'").length === 0) {
      const columns = "space TEXT NOT NULL, key TEXT NOT NULL, part INTEGER NOT NULL, value BLOB";
      const create = (): void => {
        database.query(`CREATE TABLE skylark (${columns}, PRIMARY KEY (space, key, part))`);
        insert(database, META, encodeKey("format"), new TextEncoder().encode(String(FORMAT)));
      };
      return database.transact(create, { durable: true, isRefusable: false });
    }
    const format = Number(new TextDecoder().decode(this.get(META, "format")));
    if (format === FORMAT) return;
    const reason =
      format > FORMAT
        ? `a newer version of Skylark wrote it (format ${format}); use that version`
        : 'its table "skylark" has no format version; use another database';
    throw storageError(`cannot open ${this.name}: ${reason}`);
  }

  get(space: string, key: Key): Uint8Array | undefined {
    const sql = "SELECT value FROM skylark WHERE space = ? AND key = ? ORDER BY part";
    const rows = this.#open().query(sql, space, encodeKey(key));
    return rows.length === 0 ? undefined : concat(rows.map(({ value }) => toBytes(value)));
  }

  /** Returns keys in ascending order, without reading their values. */
  keys(space: string, { first, last, limit = -1 }: KeyRange = {}): Key[] {
    const sql = "SELECT key FROM skylark WHERE space = ? AND key >= ? AND key <= ? AND part = 0 ORDER BY key LIMIT ?";
    const [from, to] = [first === undefined ? "" : encodeKey(first), last === undefined ? "~" : encodeKey(last)];
    const rows = this.#open().query(sql, space, from, to, limit);
    return rows.map(({ key }) => decodeKey(key as string));
  }

  /** Returns the number of keys. It takes time in proportion to that number. */
  count(space: string): number {
    const [row] = this.#open().query("SELECT count(*) AS keys FROM skylark WHERE space = ? AND part = 0", space);
    return Number(row?.keys);
  }

  /** Starts a transaction. It has no effect unless it is committed. */
  begin(): Transaction {
    return new Transaction(this, () => this.#open());
  }

  diskSpace(): DiskSpace | undefined {
    return this.#database?.diskSpace();
  }

  /** Releases the database. Commits that have already started still complete. */
  close(): void {
    this.#database?.close();
    this.#database = undefined;
  }

  #open(): Database {
    if (this.#database === undefined) throw storageError(`cannot use ${this.name}: it is closed`);
    return this.#database;
  }
}

/** Buffers writes until `commit`, because a Durable Object's transactions cannot span an `await`. */
export class Transaction {
  readonly #storage: SqliteStorage;
  readonly #database: () => Database;
  /** The new values by space and encoded key. `undefined` deletes the key. */
  readonly #writes = new Map<string, Map<string, Uint8Array | undefined>>();
  /** The ranges to delete before the writes are applied. `end` is exclusive. */
  readonly #deletions: { space: string; start: string; end: string }[] = [];

  constructor(storage: SqliteStorage, database: () => Database) {
    this.#storage = storage;
    this.#database = database;
  }

  /** Returns the value that `key` would have after the commit. */
  get(space: string, key: Key): Uint8Array | undefined {
    const [encoded, writes] = [encodeKey(key), this.#writesIn(space)];
    if (writes.has(encoded)) return writes.get(encoded);
    const isDeleted = this.#deletions.some((it) => it.space === space && it.start <= encoded && encoded < it.end);
    return isDeleted ? undefined : this.#storage.get(space, key);
  }

  /** `value` must not change before the commit. */
  put(space: string, key: Key, value: Uint8Array): void {
    this.#writesIn(space).set(encodeKey(key), value);
  }

  delete(space: string, key: Key): void {
    this.#writesIn(space).set(encodeKey(key), undefined);
  }

  /** Deletes the keys from `start` up to, but not including, `end`. */
  deleteRange(space: string, start: Key, end: Key): void {
    this.#deleteEncoded(space, encodeKey(start), encodeKey(end));
  }

  clear(space: string): void {
    this.#deleteEncoded(space, "", "~");
  }

  /**
   * Applies the writes before it returns, and resolves when they are stored. See `CommitOptions` for the parameters.
   * If the disk is full, the error's `codeName` is "STORAGE_FULL".
   */
  async commit(durable: boolean, isRefusable = false): Promise<void> {
    const database = this.#database();
    try {
      await database.transact(() => this.#apply(database), { durable, isRefusable });
    } catch (cause) {
      const reason = cause instanceof Error ? cause.message : String(cause);
      const isFull = isDiskFull(cause);
      const message = `cannot write to ${database.name}: ${reason}; ${isFull ? "free disk space" : "check the disk"}`;
      throw new SkylarkError(message, -1, isFull ? "STORAGE_FULL" : "STORAGE", true, { cause });
    }
  }

  #apply(database: Database): void {
    for (const { space, start, end } of this.#deletions) {
      database.query("DELETE FROM skylark WHERE space = ? AND key >= ? AND key < ?", space, start, end);
    }
    for (const [space, writes] of this.#writes) {
      for (const [key, value] of writes) {
        const parts = value === undefined ? 0 : insert(database, space, key, value);
        database.query("DELETE FROM skylark WHERE space = ? AND key = ? AND part >= ?", space, key, parts);
      }
    }
  }

  #deleteEncoded(space: string, start: string, end: string): void {
    const writes = this.#writesIn(space);
    for (const key of writes.keys()) {
      if (start <= key && key < end) writes.delete(key);
    }
    this.#deletions.push({ space, start, end });
  }

  #writesIn(space: string): Map<string, Uint8Array | undefined> {
    const writes = this.#writes.get(space) ?? new Map();
    this.#writes.set(space, writes);
    return writes;
  }
}

/** Returns whether SQLite threw `error` because the disk is full. */
export function isDiskFull(error: unknown): boolean {
  return /SQLITE_FULL|disk is full/.test(String(error));
}

export function storageError(message: string, cause?: unknown): SkylarkError {
  return new SkylarkError(message, -1, "STORAGE", false, cause === undefined ? undefined : { cause });
}

/** Writes the rows of a value, and returns their number. */
function insert(database: Database, space: string, key: string, value: Uint8Array): number {
  const sql =
    "INSERT INTO skylark VALUES (?, ?, ?, ?) ON CONFLICT (space, key, part) DO UPDATE SET value = excluded.value";
  const parts = Math.max(1, Math.ceil(value.length / PART_BYTES));
  for (let part = 0; part < parts; part++) {
    database.query(sql, space, key, part, value.subarray(part * PART_BYTES, (part + 1) * PART_BYTES));
  }
  return parts;
}

/** Returns text that sorts like the key. Its first character gives the key's type. */
function encodeKey(key: Key): string {
  const digits = (number: number): string => String(number).padStart(DIGITS, "0");
  if (typeof key === "number") return `#${digits(key)}`;
  return typeof key === "string" ? `$${key}` : `@${key[0]} ${digits(key[1])} ${digits(key[2])}`;
}

function decodeKey(text: string): Key {
  if (text.startsWith("#")) return Number(text.slice(1));
  if (text.startsWith("$")) return text.slice(1);
  const id = -2 * DIGITS - 1;
  return [text.slice(1, id - 1), Number(text.slice(id, id + DIGITS)), Number(text.slice(-DIGITS))];
}

/** Drivers return a blob as a Uint8Array or an ArrayBuffer, and some store an empty one as NULL. */
function toBytes(blob: unknown): Uint8Array {
  return ArrayBuffer.isView(blob) ? (blob as Uint8Array) : new Uint8Array((blob ?? []) as ArrayBuffer);
}

function concat(parts: readonly Uint8Array[]): Uint8Array {
  if (parts.length === 1 && parts[0] !== undefined) return parts[0];
  const bytes = new Uint8Array(parts.reduce((length, part) => length + part.length, 0));
  let at = 0;
  for (const part of parts) {
    bytes.set(part, at);
    at += part.length;
  }
  return bytes;
}
