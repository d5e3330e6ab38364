// Runs transactions on a SQLite file, also when its disk is full.
//
// A write-ahead log (WAL) needs free disk space for every page that a transaction writes, even if the database has
// unused pages. A rollback journal needs space only for the pages whose contents the transaction replaces. The database
// therefore uses a WAL only while the disk has ample space. A reserve file provides the space for the last checkpoint
// and for the journal, so that deletions and progress can still be committed.
//
// With a WAL, SQLite overwrites deleted data with zeros, and a timer then empties the WAL, which has the old pages. With
// a rollback journal, SQLite leaves freed pages as they are, because the journal would need space for all of them.

import { nextTask } from "../next-task.js";
import { type CommitOptions, type Database, type DiskSpace, isDiskFull, type SqlValue } from "./index.js";

/** Below this much free space, the database switches to a rollback journal. It switches back at twice as much. */
const MIN_FREE_FOR_WAL = 64 << 20;
/** The size of the reserve file. SQLite checkpoints its WAL at 4 MB. */
const RESERVE_BYTES = 5 << 20;
/** On a small disk, the reserve file takes at most this fraction. */
const MAX_RESERVE_FRACTION = 1 / 16;
/** Maximum time from a commit until the data that it deleted has left the files, in ms. */
const ERASE_DELAY_MS = 60_000;
const BLOCK_BYTES = 64 << 10;
/** SQLite's default for `max_page_count`. */
const MAX_PAGES = 0xffff_fffe;

/** The methods that the databases of `node:sqlite` and `bun:sqlite` share. */
export interface Driver {
  exec(sql: string): void;
  prepare(sql: string): Statement;
  close(): void;
}

interface Statement {
  all(...values: SqlValue[]): Record<string, unknown>[];
  /** Only Bun has this method. It keeps the file locked until all statements are finalized. */
  finalize?(): void;
}

export interface FileSystem {
  mkdirSync(path: string, options: { recursive: true }): void;
  writeFileSync(path: string, data: string | Uint8Array, options: { flag: string; mode: number }): void;
  realpathSync(path: string): string;
  statSync(path: string, options: { throwIfNoEntry: false }): { size: number } | undefined;
  statfsSync(path: string): { bsize: number; blocks: number; bfree: number; bavail: number };
}

export class FileDatabase implements Database {
  readonly name: string;
  readonly #driver: Driver;
  /** The connection that locks the file with the suffix `-lock`. */
  readonly #lock: Driver;
  readonly #fs: FileSystem;
  readonly #reservePath: string;
  readonly #statements = new Map<string, Statement>();
  #usesWal: boolean | undefined;
  #isDurable: boolean | undefined;
  #isReserveComplete = false;
  #eraseTimer: ReturnType<typeof setTimeout> | undefined;

  constructor(path: string, driver: Driver, lock: Driver, fs: FileSystem) {
    this.name = path;
    this.#driver = driver;
    this.#lock = lock;
    this.#fs = fs;
    this.#reservePath = `${path}-reserve`;
  }

  query(sql: string, ...values: SqlValue[]): Record<string, unknown>[] {
    const statement = this.#statements.get(sql) ?? this.#driver.prepare(sql);
    this.#statements.set(sql, statement);
    return statement.all(...values);
  }

  transact(statements: () => void, { durable, isRefusable }: CommitOptions): Promise<void> {
    const disk = this.#measureDisk();
    const minFree = (this.#usesWal === false ? 2 : 1) * MIN_FREE_FOR_WAL;
    try {
      this.#setJournal(disk === undefined || disk.free >= minFree);
      this.#run(statements, durable);
    } catch (error) {
      if (!isDiskFull(error)) throw error;
      this.#runWithReserve(statements, isRefusable);
    } finally {
      this.#fillReserve(disk);
    }
    this.#scheduleErasure();
    // The commit blocked the event loop. Let the requests that arrived meanwhile share the next one.
    return new Promise(nextTask);
  }

  #scheduleErasure(): void {
    if (this.#eraseTimer !== undefined) return;
    this.#eraseTimer = setTimeout(() => {
      this.#eraseTimer = undefined;
      try {
        this.#driver.exec("PRAGMA wal_checkpoint(TRUNCATE)");
      } catch {
        // The next commit reports a failure of the disk, and starts another attempt.
      }
    }, ERASE_DELAY_MS);
    unref(this.#eraseTimer);
  }

  #runWithReserve(statements: () => void, isRefusable: boolean): void {
    this.#isReserveComplete = false;
    if (this.#reserveSize() > 0) this.#fs.writeFileSync(this.#reservePath, "", { flag: "w", mode: 0o600 });
    this.#setJournal(false);
    // SQLite raises this limit to the current size, so the transaction can use only the database's unused pages.
    if (isRefusable) this.#driver.exec("PRAGMA max_page_count = 1");
    try {
      this.#run(statements, true);
    } finally {
      this.#driver.exec(`PRAGMA max_page_count = ${MAX_PAGES}`);
    }
  }

  #setJournal(usesWal: boolean): void {
    if (usesWal === this.#usesWal) return;
    // PERSIST keeps the journal's disk space between transactions.
    this.#driver.exec(`PRAGMA journal_mode = ${usesWal ? "WAL" : "PERSIST"}`);
    this.#driver.exec(`PRAGMA secure_delete = ${usesWal ? "ON" : "FAST"}`);
    [this.#usesWal, this.#isDurable] = [usesWal, undefined];
  }

  #run(statements: () => void, durable: boolean): void {
    // With a rollback journal, a power failure can corrupt the database unless every commit is flushed.
    const isDurable = durable || !this.#usesWal;
    if (isDurable !== this.#isDurable) this.#driver.exec(`PRAGMA synchronous = ${isDurable ? "FULL" : "NORMAL"}`);
    this.#isDurable = isDurable;
    this.#driver.exec("BEGIN");
    try {
      statements();
      this.#driver.exec("COMMIT");
    } catch (error) {
      try {
        this.#driver.exec("ROLLBACK");
      } catch {
        // After some errors, such as a full disk, SQLite has already rolled back.
      }
      throw error;
    }
  }

  /** Grows the reserve file as far as the disk allows. */
  #fillReserve(disk: DiskSpace | undefined): void {
    if (this.#isReserveComplete) return;
    const target = Math.min(RESERVE_BYTES, (disk?.total ?? Number.POSITIVE_INFINITY) * MAX_RESERVE_FRACTION);
    // Random bytes take space on a compressing file system too.
    const block = crypto.getRandomValues(new Uint8Array(BLOCK_BYTES));
    try {
      for (let size = this.#reserveSize(); size < target; size += BLOCK_BYTES) {
        this.#fs.writeFileSync(this.#reservePath, block, { flag: "a", mode: 0o600 });
      }
      this.#isReserveComplete = true;
    } catch {
      // The disk is full. The next transaction tries again.
    }
  }

  #reserveSize(): number {
    return this.#fs.statSync(this.#reservePath, { throwIfNoEntry: false })?.size ?? 0;
  }

  diskSpace(): DiskSpace | undefined {
    const disk = this.#measureDisk();
    try {
      // The file never shrinks, but SQLite reuses the pages of deleted rows.
      const sql = "SELECT freelist_count * page_size AS bytes FROM pragma_freelist_count, pragma_page_size";
      return disk && { total: disk.total, free: disk.free + Number(this.query(sql)[0]?.bytes) };
    } catch {
      // The next read or write reports the error.
      return undefined;
    }
  }

  #measureDisk(): DiskSpace | undefined {
    try {
      const { bsize, blocks, bfree, bavail } = this.#fs.statfsSync(this.name);
      return { total: (blocks - bfree + bavail) * bsize, free: bavail * bsize };
    } catch {
      // Deno measures the disk only with --allow-sys=statfs.
      return undefined;
    }
  }

  close(): void {
    clearTimeout(this.#eraseTimer);
    for (const statement of this.#statements.values()) statement.finalize?.();
    this.#driver.close();
    this.#lock.close();
  }
}

/** Lets the process exit while `timer` is pending. Deno's timers can be numbers. */
function unref(timer: unknown): void {
  if (typeof timer === "number") (globalThis as { Deno?: { unrefTimer(id: number): void } }).Deno?.unrefTimer(timer);
  else (timer as { unref?(): void }).unref?.();
}
