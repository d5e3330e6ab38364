// Opens a SQLite database with the driver that the runtime has: `node:sqlite` in Node and Deno, `bun:sqlite` in Bun,
// or the storage of a Durable Object.

import { SkylarkError, UsageError } from "../errors.js";
import { builtin } from "../node-link.js";
import { type Driver, FileDatabase, type FileSystem } from "./file.js";
import { SqliteStorage, storageError } from "./index.js";

/** The size to which SQLite truncates its write-ahead log or its journal after use, in bytes. */
const WAL_BYTES = 16 << 20;

/** The part of a Durable Object's `ctx.storage` that holds the database. */
export interface DurableObjectSql {
  readonly sql: {
    exec(sql: string, ...values: unknown[]): { toArray(): Record<string, unknown>[] };
    readonly databaseSize: number;
  };
  transactionSync(statements: () => void): void;
}

/**
 * Opens or creates the database at `path`, and locks it until it is closed or the process ends. If it is already open,
 * in this process or another, the error's `codeName` is "STORAGE_LOCKED".
 */
export async function openSqliteFile(path: string): Promise<SqliteStorage> {
  if (path === ":memory:")
    throw new UsageError('invalid option storage: ":memory:" is not supported; pass a file path');
  const Driver = await loadDriver();
  const fs = await builtin<FileSystem>("node:fs");
  const { dirname, resolve } = await builtin<Record<"dirname" | "resolve", (path: string) => string>>("node:path");
  let driver: Driver | undefined;
  let lock: Driver | undefined;
  try {
    const file = resolve(path);
    fs.mkdirSync(dirname(file), { recursive: true });
    createPrivate(fs, file);
    // A process loses its POSIX locks on a file when it closes any descriptor of it, as reading or copying the database
    // does. An empty file that the application has no reason to open therefore has a second lock.
    const lockPath = `${fs.realpathSync(file)}-lock`;
    createPrivate(fs, lockPath);
    lock = new Driver(lockPath);
    lock.exec("PRAGMA journal_mode = MEMORY; BEGIN EXCLUSIVE");
    driver = new Driver(file);
    // In this locking mode, the connection keeps the lock of its first write. The operating system releases the lock.
    driver.exec("PRAGMA locking_mode = EXCLUSIVE; BEGIN EXCLUSIVE; COMMIT");
    // macOS needs `fullfsync` to flush the disk's cache.
    driver.exec(`PRAGMA fullfsync = ON; PRAGMA journal_size_limit = ${WAL_BYTES}`);
  } catch (cause) {
    driver?.close();
    lock?.close();
    throw openError(path, cause);
  }
  return SqliteStorage.open(new FileDatabase(resolve(path), driver, lock, fs));
}

/**
 * Opens the database of a Durable Object. The platform runs at most one instance of the object, and does not report its
 * quota, which is `total` bytes.
 */
export function openDurableObjectSql(storage: DurableObjectSql, total: number): Promise<SqliteStorage> {
  let sql: DurableObjectSql["sql"];
  try {
    sql = storage.sql;
    sql.exec("SELECT 1").toArray();
  } catch (cause) {
    const remedy = "list its class under new_sqlite_classes in the Worker's migrations";
    throw storageError(`cannot open the Durable Object's storage: it has no SQLite database; ${remedy}`, cause);
  }
  return SqliteStorage.open({
    name: "the Durable Object's storage",
    query: (statement, ...values) => sql.exec(statement, ...values).toArray(),
    // Every commit is durable: the platform's output gate holds back all outgoing messages until the data is stored.
    transact: async (statements) => storage.transactionSync(statements),
    diskSpace: () => ({ total, free: Math.max(0, total - sql.databaseSize) }),
    close: () => undefined,
  });
}

async function loadDriver(): Promise<new (path: string) => Driver> {
  type Class = new (path: string) => Driver;
  const { versions } = (globalThis as { process?: { versions?: { node?: string; bun?: string } } }).process ?? {};
  try {
    if (versions?.bun === undefined) return (await builtin<{ DatabaseSync: Class }>("node:sqlite")).DatabaseSync;
    // A variable keeps bundlers for other runtimes from resolving the module.
    const name = "bun:sqlite";
    return ((await import(/* @vite-ignore */ /* webpackIgnore: true */ name)) as { Database: Class }).Database;
  } catch {
    const runtime = versions?.node === undefined ? "this runtime" : `Node ${versions.node}`;
    throw new UsageError(`cannot open a SQLite file: ${runtime} has no node:sqlite; use Node 26 or later, Deno or Bun`);
  }
}

/** Creates a file that only its owner can read. An existing file is not opened: closing it would release its locks. */
function createPrivate(fs: FileSystem, path: string): void {
  try {
    fs.writeFileSync(path, "", { flag: "wx", mode: 0o600 });
  } catch (error) {
    if ((error as { code?: string }).code !== "EEXIST") throw error;
  }
}

function openError(path: string, cause: unknown): SkylarkError {
  const reason = cause instanceof Error ? cause.message : String(cause);
  if (!/database is locked/.test(reason)) {
    return storageError(
      `cannot open ${path}: ${reason}; pass the path of a writable SQLite file or of a new file`,
      cause,
    );
  }
  const message = `cannot open ${path}: it is already open in this or another process; close it there, or use another file`;
  return new SkylarkError(message, -1, "STORAGE_LOCKED", true, { cause });
}
