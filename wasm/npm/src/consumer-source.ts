// Determines from a consumer's options what it reads, and rejects the options that do not apply to that source.

import { time, whole } from "./check.js";
import { UsageError } from "./errors.js";
import { parseLiteName, parseLiteNames } from "./lite-name.js";
import type { BroadcastOptions, ConsumerOptions, LiteGroupOptions, LiteReaderOptions } from "./types.js";

/** The group of consumers that have none. Brokers store nothing for it. */
const READER_GROUP = "SKYLARK_READER";

/** The key of the internal option that makes a consumer a worker. */
export const WORKER = Symbol();

export type AnyConsumerOptions = ConsumerOptions | BroadcastOptions | LiteReaderOptions | LiteGroupOptions;

/** The fields of all kinds of consumer options. */
export type ConsumerFields = Omit<ConsumerOptions, "group" | "lite" | "from"> &
  Pick<LiteGroupOptions, "revoked"> &
  Pick<LiteReaderOptions, "group" | "from"> & {
    lite?: string | readonly string[] | undefined;
    [WORKER]?: { concurrency: number; lease: number };
  };

export interface Source {
  readonly kind: "topic" | "lite" | "liteGroup" | "liteWildcard";
  readonly group: string;
  /** The names of the lite topics, sorted. */
  readonly names: readonly string[];
  /** "first", "last" or a time in ms since 1970. */
  readonly from: string | number;
  /** The start offset in a lite topic. It overrides `from`. */
  readonly offset: number | undefined;
  /** The store time of the message before `offset`, in ms since 1970. */
  readonly stored?: number | undefined;
  /** The number of messages before "last" at which a reader of a lite topic starts. */
  readonly tail?: number;
}

export function parseSource(topic: string, options: ConsumerFields): Source {
  if (typeof topic !== "string" || typeof options !== "object" || options === null) throw missingGroup();
  const { group, lite, broadcast, from = "last" } = options;
  for (const name of ["gap", "revoked", "trouble"] as const) {
    if (options[name] !== undefined && typeof options[name] !== "function") {
      throw new UsageError(`invalid option ${name}: expected a function`);
    }
  }
  if (group !== undefined && typeof group !== "string") throw missingGroup();
  if (lite === "*" || Array.isArray(lite)) return parseLiteGroup(options);
  rejectOptions(options, ["revoked"], "a consumer outside a lite group");
  const { offset, stored } = parseCursor(from);
  const start = { from: offset === undefined ? (time(from) as string | number) : "first", offset, stored };
  if (typeof start.from === "object" && lite !== undefined) {
    Object.assign(start, { from: "last", tail: whole((from as { last?: number } | null)?.last, "from.last") });
  }
  if (lite === undefined) {
    if (group === undefined && !broadcast) throw missingGroup();
    // Reading the whole topic instead would deliver every user's messages.
    if (group === undefined && "lite" in options) throw invalid("lite is undefined; client.subject requires a token");
    if (offset !== undefined) throw invalid("from is an offset, which requires lite; call seek to move in a queue");
    if (group === undefined) rejectOptions(options, ["allocate"], "a consumer without a group");
    return { kind: "topic", group: group ?? READER_GROUP, names: [], ...start };
  }
  const name = parseLiteName(lite);
  if (!broadcast) {
    throw invalid(`lite names one lite topic; add broadcast: true to read it, or pass lite: ["${name}"] with a group`);
  }
  // A number would be taken as a time, and an offset is always a time before the first message.
  if (typeof from === "number") {
    throw invalid("from is a number; pass BigInt(from) for an offset, or a Date for a time");
  }
  if (typeof start.from === "string" && start.from !== "first" && start.from !== "last") {
    throw invalid(`from is "${from}"; pass "first", "last" or a message's cursor`);
  }
  rejectOptions(options, ["ordered", "allocate"], "a reader of a lite topic");
  return { kind: "lite", group: group ?? READER_GROUP, names: [name], ...start };
}

function parseLiteGroup(options: ConsumerFields): Source {
  const { group, lite, broadcast } = options;
  if (group === undefined || broadcast) {
    throw invalid("several lite topics require a group without broadcast; otherwise create one reader for each");
  }
  rejectOptions(options, ["tags", "sql", "from", "ordered", "allocate", "prefetchBytes", "gap"], "a lite group");
  const names = lite === "*" ? [] : parseLiteNames(lite);
  return { kind: lite === "*" ? "liteWildcard" : "liteGroup", group, names, from: "last", offset: undefined };
}

/** Parses an offset or a cursor, which is "OFFSET" or "OFFSET@STORED". Applications store this format. */
function parseCursor(from: unknown): Pick<Source, "offset" | "stored"> {
  if (typeof from === "bigint") return { offset: parseOffset(from) };
  const [, offset, stored] = (typeof from === "string" && /^(\d+)(?:@(\d+))?$/.exec(from)) || [];
  return { offset: offset ? parseOffset(BigInt(offset)) : undefined, stored: stored ? Number(stored) : undefined };
}

function parseOffset(offset: bigint): number {
  if (offset >= 0n && offset <= Number.MAX_SAFE_INTEGER) return Number(offset);
  throw new UsageError(`invalid from: expected an offset from 0 to 2^53 - 1, got ${offset}`);
}

function rejectOptions(
  options: ConsumerFields,
  names: readonly (keyof ConsumerFields & string)[],
  consumer: string,
): void {
  const name = names.find((name) => options[name] !== undefined && options[name] !== false);
  if (name !== undefined) throw invalid(`the option ${name} does not apply to ${consumer}; remove it`);
}

function missingGroup(): UsageError {
  return invalid('missing topic or group; call consumer("orders", { group: "billing" }), or set broadcast: true');
}

function invalid(reason: string): UsageError {
  return new UsageError(`cannot create a consumer: ${reason}`);
}
