// Creates a SQLite store from an archive.

import { UsageError } from "../errors.js";
import type { Broker } from "../load.js";
import type { SqliteStorage } from "../sqlite/index.js";
import type { BrokerOptions } from "./types.js";

/** The maximum number of bytes that one call copies into wasm memory, which never shrinks. */
const CHUNK_BYTES = 1 << 20;
const INVALID = "invalid option initialArchive: expected a function that returns a Uint8Array or a stream of bytes";

/** Imports `initialArchive` unless `storage` already has a store. */
export async function importInitialArchive(
  wasm: Broker,
  storage: SqliteStorage,
  options: BrokerOptions,
): Promise<void> {
  const { initialArchive, maxLogBytes = 0 } = options;
  if (initialArchive === undefined) return;
  if (typeof initialArchive !== "function") throw new UsageError(INVALID);
  const target = await wasm.Import.beginIfEmpty(storage, maxLogBytes);
  if (target === undefined) return;
  try {
    const source = await initialArchive();
    const chunks = Symbol.asyncIterator in Object(source) ? (source as AsyncIterable<unknown>) : [source];
    for await (const chunk of chunks) {
      if (!(chunk instanceof Uint8Array)) throw new UsageError(INVALID);
      for (let at = 0; at < chunk.length; at += CHUNK_BYTES) await target.push(chunk.subarray(at, at + CHUNK_BYTES));
    }
  } catch (error) {
    target.free();
    throw error;
  }
  await target.finish();
}
