// Calls the operations in wasm/src/operator, and converts their results and errors.

import { onAbort } from "../abort.js";
import type { CodecLoader } from "../codecs.js";
import { RefusedError, SkylarkError, UsageError } from "../errors.js";
import type { OffsetRange } from "../queue-merge.js";
import type * as Glue from "../wasm/admin.js";
import type { PartialResult, ServerFailure } from "./types.js";

export const DLQ_PREFIX = "%DLQ%";

/** The error that the module reports instead of a result. */
export interface CommandFailure {
  readonly failure?: string;
  readonly usage?: boolean;
  readonly refusal?: { readonly code: number; readonly codeName: string; readonly reason?: string };
}

/** A broker whose address is known, so that an operation need not ask the NameServers. */
export interface KnownBroker {
  readonly broker: string;
  readonly address: string;
}

export interface CallOptions {
  readonly signal?: AbortSignal | undefined;
  /** Receives the bodies of the messages in the result. */
  readonly bodies?: Uint8Array[];
  /** Whether times in the result stay in Unix ms. */
  readonly hasUnixTimes?: boolean;
  /** Receives the progress of a resend, and returns true to stop it. */
  readonly progress?: (resent: number, selected: number) => boolean;
}

/** The module and the connections of one cluster. */
export interface Backend {
  readonly glue: typeof Glue;
  readonly namesrvs: readonly string[];
  readonly exchange: Glue.Exchange;
  readonly codecs: CodecLoader;
}

export function throwIfFailed({ failure, usage, refusal }: CommandFailure): void {
  if (failure === undefined) return;
  if (refusal !== undefined) throw new RefusedError(failure, refusal.code, refusal.codeName, false, refusal);
  throw usage === true ? new UsageError(failure) : new SkylarkError(failure, -1, "COMMAND_FAILED", false);
}

/** Runs an operation. After an abort, it sends no further request. */
export async function call<T>(
  { glue, namesrvs, exchange }: Backend,
  operation: string,
  args: object,
  { signal, bodies = [], hasUnixTimes, progress = () => false }: CallOptions = {},
): Promise<T & PartialResult> {
  signal?.throwIfAborted();
  const send: Glue.Exchange = async (address, frame, isIsolated) => {
    signal?.throwIfAborted();
    return exchange(address, frame, isIsolated);
  };
  const json = await new Promise<string>((resolve, reject) => {
    const unregister = signal && onAbort(signal, () => reject(signal.reason));
    const running = glue.operate(operation, JSON.stringify(args, wellFormed), [...namesrvs], send, bodies, progress);
    running.then(resolve, reject).finally(unregister);
  });
  const result = JSON.parse(json, hasUnixTimes ? undefined : reviveTime) as T & PartialResult & CommandFailure;
  throwIfFailed(result);
  return result;
}

/** Replaces lone surrogates, which the module's JSON parser rejects. */
function wellFormed(_key: string, value: unknown): unknown {
  return typeof value === "string" ? value.replace(/\p{Surrogate}/gu, "\ufffd") : value;
}

/** Converts fields such as `lastStoredAt`. Brokers report a missing time as 0 or -1. */
function reviveTime(key: string, value: unknown): unknown {
  if (typeof value !== "number" || !key.endsWith("At")) return value;
  return value > 0 ? new Date(value) : null;
}

/** Returns the failures of several results, with the first failure of each server. */
export function mergeFailures(...results: readonly PartialResult[]): ServerFailure[] {
  const all = results.flatMap(({ failures }) => failures);
  return all.filter(({ server }, index) => all.findIndex((other) => other.server === server) === index);
}

/** Maps `items` with at most `limit` calls in progress. */
export async function mapConcurrently<T, U>(
  items: readonly T[],
  limit: number,
  map: (item: T) => Promise<U>,
): Promise<U[]> {
  const results: U[] = [];
  const entries = items.entries();
  const work = async (): Promise<void> => {
    for (const [index, item] of entries) results[index] = await map(item);
  };
  await Promise.all(Array.from({ length: limit }, work));
  return results;
}

export function countOffsets(ranges: readonly OffsetRange[]): number {
  return ranges.reduce((sum, { start, end }) => sum + end - start, 0);
}
