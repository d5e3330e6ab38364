// Chooses the log size and the storage quota of a Durable Object.
//
// Invariant: an existing store keeps its defaults.

import { UsageError } from "./errors.js";
import { type DurableObjectSql, openDurableObjectSql } from "./sqlite/drivers.js";
import { META } from "./sqlite/index.js";

interface StorageLimits {
  maxLogBytes: number;
  storageBytes: number;
}

const FREE_PLAN: StorageLimits = { maxLogBytes: 512 << 20, storageBytes: 1e9 };
/** The log is limited because the broker keeps an index entry in memory for every 16 KiB of it. */
const PAID_PLAN: StorageLimits = { maxLogBytes: 1 << 30, storageBytes: 10e9 };
const MIN_STORAGE_BYTES = 32 << 20;
/** The key that marks a database with the defaults for the Free plan. A store without it has those of the paid plan. */
const FREE_PLAN_KEY = "freePlanDefaults";
/** A broker's store has keys in at least one of these spaces. */
const STORE_SPACES = ["tables", "log"];

/** Returns the limits in `options`, with defaults for those that are unset. */
export async function resolveStorageLimits(
  storage: DurableObjectSql,
  options: { readonly [Name in keyof StorageLimits]?: number | undefined },
): Promise<StorageLimits> {
  const defaults = await loadDefaults(storage);
  const { maxLogBytes = defaults.maxLogBytes } = options;
  const isLogLarge = maxLogBytes === 0 || maxLogBytes > FREE_PLAN.maxLogBytes;
  const { storageBytes = (isLogLarge ? PAID_PLAN : defaults).storageBytes } = options;
  if (!Number.isSafeInteger(storageBytes) || storageBytes < MIN_STORAGE_BYTES) {
    throw new UsageError("invalid option storageBytes: expected a whole number of bytes, at least 32 MiB");
  }
  if (defaults === PAID_PLAN && options.storageBytes === undefined) {
    console.warn(
      "skylark-mq: the broker assumes a quota of 10 GB for this existing object; set storageBytes to your plan's limit",
    );
  }
  return { maxLogBytes, storageBytes };
}

async function loadDefaults(storage: DurableObjectSql): Promise<StorageLimits> {
  const database = await openDurableObjectSql(storage, PAID_PLAN.storageBytes);
  if (database.get(META, FREE_PLAN_KEY) !== undefined) return FREE_PLAN;
  const hasStore = STORE_SPACES.some((space) => database.keys(space, { limit: 1 }).length > 0);
  if (hasStore || storage.sql.databaseSize > FREE_PLAN.maxLogBytes) return PAID_PLAN;
  const transaction = database.begin();
  transaction.put(META, FREE_PLAN_KEY, new Uint8Array());
  await transaction.commit(true);
  return FREE_PLAN;
}
