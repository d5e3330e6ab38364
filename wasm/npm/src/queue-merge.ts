// Reads one page from many queues in the order of store time.
//
// A cursor holds an offset in each queue, so consecutive pages omit and repeat nothing, whatever the store times are. It
// also holds a bound on the store time of each queue's next message, so a page reads only the queues that can contribute.

import { SkylarkError, UsageError } from "./errors.js";
import { type Backend, call, countOffsets, type KnownBroker, mapConcurrently } from "./operator/calls.js";
import type { ServerFailure } from "./operator/types.js";
import { pulledOffset, readRecords, type StoredRecord } from "./stored-message.js";

/** The offsets from `start` up to, but not including, `end`. */
export interface OffsetRange {
  readonly start: number;
  readonly end: number;
}

/** A queue to read. */
export interface Source extends KnownBroker {
  readonly id: number;
  /** The offsets of all stored messages. */
  readonly stored: OffsetRange;
  /** The offsets to read, in ascending order. */
  readonly ranges: readonly OffsetRange[];
  readonly lastStoredAt: Date | null;
}

export interface MergeRequest<T> {
  readonly topic: string;
  readonly sources: readonly Source[];
  /** The brokers whose queues are missing from `sources`. */
  readonly failures: readonly ServerFailure[];
  readonly cursor: string | undefined;
  /** Without a cursor, the latest store time to read, in Unix milliseconds. */
  readonly until?: number | undefined;
  readonly limit: number;
  /** Whether `select` is likely to reject messages. */
  readonly isFiltered: boolean;
  readonly signal: AbortSignal | undefined;
  /** Returns the page's item for a record, if any, and the number of bytes that it decoded. */
  select(record: StoredRecord): Promise<{ item: T | undefined; bytes: number }>;
}

export interface MergedPage<T> {
  readonly messages: readonly T[];
  readonly scanned: number;
  readonly remaining: number;
  readonly older: string | null;
  readonly newer: string;
  readonly failures: readonly ServerFailure[];
}

/** A queue's broker, ID, position and rank. JSON writes an unknown (infinite) rank as null. */
type Mark = readonly [broker: string, id: number, position: number, rank: number | null];

interface Cursor {
  readonly topic: string;
  readonly isForward: boolean;
  /** The store time at which the first page began. It positions the queues that have no mark. */
  readonly origin: number;
  readonly marks: readonly Mark[];
}

interface Reader {
  readonly source: Source;
  readonly initialPosition: number;
  /** The boundary between the examined messages and the rest: older ones have lower offsets. */
  position: number;
  /** An upper bound on the rank of the next message, which is exact while `buffer` is not empty. */
  rank: number;
  /** Messages that were pulled but not examined, with the next one last. */
  buffer: StoredRecord[];
  /** The number of messages that are left to examine. */
  remaining: number;
  pulls: number;
  /** The largest number of messages to pull at once. */
  maxBatch: number;
}

/** The limits of one page: the messages that it examines, and the bytes that it pulls and that it decodes. */
const MAX_SCANNED = 2000;
const MAX_BYTES = 32 << 20;
/** Brokers' default limits for one pull. */
const BATCH_MESSAGES = 32;
const BATCH_BYTES = 256 << 10;
const CONCURRENT_PULLS = 16;

export async function mergeQueues<T>(backend: Backend, request: MergeRequest<T>): Promise<MergedPage<T>> {
  return new Merge(backend, request).run();
}

class Merge<T> {
  readonly #backend: Backend;
  readonly #request: MergeRequest<T>;
  readonly #cursor: Cursor;
  /** The first error of each broker that failed during this page. */
  readonly #errors = new Map<string, SkylarkError>();
  #pulledBytes = 0;
  /** The size of the largest record so far, or 0 before the first. */
  #largest = 0;

  constructor(backend: Backend, request: MergeRequest<T>) {
    this.#backend = backend;
    this.#request = request;
    const { topic, cursor, until, sources, failures } = request;
    const newest = sources.reduce((time, { lastStoredAt }) => Math.max(time, lastStoredAt?.getTime() ?? 0), 0);
    const origin = until ?? (failures.length > 0 ? Math.max(newest, Date.now()) : newest);
    this.#cursor = cursor === undefined ? { topic, isForward: false, origin, marks: [] } : parseCursor(cursor, topic);
  }

  async run(): Promise<MergedPage<T>> {
    const { sources, limit, isFiltered, signal } = this.#request;
    const marks = new Map(this.#cursor.marks.map((mark) => [queueKey(mark[0], mark[1]), mark]));
    const open = (source: Source) => this.#open(source, marks.get(queueKey(source.broker, source.id)));
    const readers = (await mapConcurrently(sources, CONCURRENT_PULLS, open)).filter((reader) => reader !== undefined);
    const items: T[] = [];
    let [scanned, decodedBytes] = [0, 0];
    while (items.length < limit && scanned < MAX_SCANNED && decodedBytes < MAX_BYTES) {
      signal?.throwIfAborted();
      const active = readers.filter((reader) => this.#isActive(reader));
      if (active.length === 0) break;
      const next = active.reduce((best, reader) => (this.#compare(reader, best) < 0 ? reader : best));
      const record = next.buffer.pop();
      if (record === undefined) {
        if (this.#pulledBytes >= MAX_BYTES) break;
        await this.#refill(active, isFiltered ? MAX_SCANNED - scanned : limit - items.length);
        continue;
      }
      this.#move(next, pulledOffset(record, this.#request.topic) + (this.#cursor.isForward ? 1 : 0));
      const { item, bytes } = await this.#request.select(record);
      if (item !== undefined) items.push(item);
      scanned += 1;
      decodedBytes += bytes;
    }
    const [error] = this.#errors.values();
    if (error && scanned === 0 && sources.every(({ broker }) => this.#errors.has(broker))) throw error;
    return this.#page(readers, items, scanned);
  }

  /** Finds a queue's position. Returns undefined if its broker fails. */
  async #open(source: Source, mark: Mark | undefined): Promise<Reader | undefined> {
    const { isForward, origin } = this.#cursor;
    const { stored, lastStoredAt } = source;
    const newest = lastStoredAt?.getTime() ?? Number.POSITIVE_INFINITY;
    const startsAtEnd = this.#request.cursor === undefined && this.#request.until === undefined;
    let position = mark?.[2];
    let rank = mark?.[3] ?? Number.POSITIVE_INFINITY;
    if (position === undefined && (startsAtEnd || newest <= origin || stored.start === stored.end)) {
      position = stored.end;
    } else if (position === undefined) {
      const args = { ...this.#target(source), timestamp: origin + 1 };
      const search = () => call<{ offset: number }>(this.#backend, "offsetAt", args, { signal: this.#request.signal });
      position = (await this.#attempt(source, search))?.offset;
      if (position === undefined) return undefined;
    }
    // A failover or a recreated topic can shorten a queue.
    position = Math.min(position, stored.end);
    if (!isForward && position === stored.end) rank = newest;
    const remaining = countFrom(source.ranges, position, isForward);
    const maxBatch = BATCH_MESSAGES;
    return { source, initialPosition: position, position, rank, buffer: [], remaining, pulls: 0, maxBatch };
  }

  #isActive({ source, remaining, buffer }: Reader): boolean {
    return buffer.length > 0 || (remaining > 0 && !this.#errors.has(source.broker));
  }

  /** Orders readers by their next messages. Equal store times are ordered by their position in the commit log. */
  #compare(a: Reader, b: Reader): number {
    if (a.rank !== b.rank) return a.rank > b.rank ? -1 : 1;
    const [first, second] = [a.buffer.at(-1), b.buffer.at(-1)];
    if (first === undefined || second === undefined) {
      // Breaking the tie takes a pull. If none is allowed, the page continues with the messages that it has.
      const order = Number(first !== undefined) - Number(second !== undefined);
      return this.#pulledBytes < MAX_BYTES ? order : -order;
    }
    const isEarlier = first.offsetMessageId.slice(-16) < second.offsetMessageId.slice(-16);
    return isEarlier === this.#cursor.isForward ? -1 : 1;
  }

  #move(reader: Reader, position: number): void {
    const { isForward } = this.#cursor;
    reader.position = position;
    reader.remaining = countFrom(reader.source.ranges, position, isForward);
    const next = reader.buffer.at(-1);
    if (next !== undefined) reader.rank = isForward ? -next.storeTime : next.storeTime;
  }

  /** Pulls from the queues that are likely to be needed next. `wanted` is the number of messages left to examine. */
  async #refill(active: readonly Reader[], wanted: number): Promise<void> {
    // The first pull fetches a single message, to learn the size of messages.
    const fitting = (bytes: number) => (this.#largest === 0 ? 1 : Math.max(1, Math.floor(bytes / this.#largest)));
    const empty = active.filter(({ buffer }) => buffer.length === 0).sort((a, b) => this.#compare(a, b));
    const pulls = empty.slice(0, Math.min(CONCURRENT_PULLS, fitting(4 * BATCH_BYTES))).map((reader) => {
      const share = Math.ceil(wanted / active.length) * 2 ** reader.pulls;
      return this.#pull(reader, Math.min(share, wanted, reader.maxBatch, fitting(BATCH_BYTES)));
    });
    await Promise.all(pulls);
  }

  async #pull(reader: Reader, count: number): Promise<void> {
    const { source } = reader;
    const { isForward } = this.#cursor;
    const { start, end } = nextBatch(source.ranges, reader.position, count, isForward);
    const pulled = await this.#attempt(source, async () => {
      const args = { ...this.#target(source), start, end };
      const result = await readRecords(this.#backend, "pull", args, this.#request.signal);
      if (result.next > start) return result;
      const message = `cannot read queue ${source.id} from offset ${start}, because the queue has changed; try again`;
      throw new SkylarkError(message, -1, "COMMAND_FAILED", true);
    });
    if (pulled === undefined) return;
    reader.pulls += 1;
    for (const { body, properties } of pulled.messages) {
      const size = body.length + properties.length + 100;
      this.#pulledBytes += size;
      this.#largest = Math.max(this.#largest, size);
    }
    if (!isForward && pulled.next < end) {
      // The broker cut the response short, so it lacks the newest messages, which are needed first.
      reader.maxBatch = Math.min(pulled.next - start, count - 1);
      return;
    }
    const records = pulled.messages.filter((record) => {
      const offset = pulledOffset(record, this.#request.topic);
      return offset >= start && offset < end;
    });
    reader.buffer = isForward ? records.reverse() : records;
    // A batch is empty if its messages have expired.
    const afterBatch = isForward ? Math.min(pulled.next, source.stored.end) : start;
    this.#move(reader, records.length > 0 ? reader.position : afterBatch);
  }

  #target({ broker, address, id }: Source): object {
    return { known: [{ broker, address }], queue: { topic: this.#request.topic, broker, id } };
  }

  /** Runs a request unless its broker has failed, and records a failure. */
  async #attempt<U>({ broker }: Source, request: () => Promise<U>): Promise<U | undefined> {
    try {
      return this.#errors.has(broker) ? undefined : await request();
    } catch (error) {
      this.#request.signal?.throwIfAborted();
      if (!(error instanceof SkylarkError)) throw error;
      if (!this.#errors.has(broker)) this.#errors.set(broker, error);
      return undefined;
    }
  }

  #page(readers: readonly Reader[], items: T[], scanned: number): MergedPage<T> {
    const { isForward } = this.#cursor;
    const opened = new Set(readers.map(({ source }) => queueKey(source.broker, source.id)));
    // A queue that is unavailable keeps its mark.
    const kept = this.#cursor.marks.filter(([broker, id]) => !opened.has(queueKey(broker, id)));
    const onward = JSON.stringify({
      ...this.#cursor,
      marks: [
        ...readers.map(({ source, position, rank }): Mark => [source.broker, source.id, position, rank]),
        ...kept,
      ],
    } satisfies Cursor);
    const initial = readers.map(({ source, initialPosition }) => [source.broker, source.id, initialPosition] as const);
    const back = JSON.stringify({
      ...this.#cursor,
      isForward: !isForward,
      marks: [...initial, ...kept].map(([broker, id, position]): Mark => [broker, id, position, null]),
    } satisfies Cursor);
    const remaining = readers.reduce((sum, reader) => sum + reader.remaining, 0);
    const hasEarlier = ({ source, initialPosition }: Reader) => countFrom(source.ranges, initialPosition, false) > 0;
    // A caller that follows the cursors must reach the end even if a broker refuses every pull.
    const canContinue = readers.some((reader) => this.#isActive(reader)) || (remaining > 0 && scanned > 0);
    const hasOlder = isForward ? readers.some(hasEarlier) : canContinue;
    const [older, newer] = isForward ? [back, onward] : [onward, back];
    const failures = [...this.#errors].map(([server, { message }]) => ({ server, message }));
    return {
      messages: isForward ? items.reverse() : items,
      scanned,
      remaining,
      older: hasOlder ? older : null,
      newer,
      failures: [...this.#request.failures, ...failures],
    };
  }
}

function queueKey(broker: string, id: number): string {
  return `${id} ${broker}`;
}

/** Returns the nonempty parts of `ranges` that lie after `position`, or before it. */
function rangesFrom(ranges: readonly OffsetRange[], position: number, isForward: boolean): OffsetRange[] {
  const clip = ({ start, end }: OffsetRange) =>
    isForward ? { start: Math.max(start, position), end } : { start, end: Math.min(end, position) };
  return ranges.map(clip).filter(({ start, end }) => start < end);
}

function countFrom(ranges: readonly OffsetRange[], position: number, isForward: boolean): number {
  return countOffsets(rangesFrom(ranges, position, isForward));
}

/** Returns up to `count` consecutive offsets next to `position`. There must be at least one. */
function nextBatch(ranges: readonly OffsetRange[], position: number, count: number, isForward: boolean): OffsetRange {
  const { start, end } = rangesFrom(ranges, position, isForward).at(isForward ? 0 : -1) as OffsetRange;
  return isForward ? { start, end: Math.min(end, start + count) } : { start: Math.max(start, end - count), end };
}

function parseCursor(text: string, topic: string): Cursor {
  try {
    const cursor = JSON.parse(text) as Cursor;
    const isMark = ([, , position, rank]: Mark) => Number.isInteger(position) && Number.isFinite(rank ?? 0);
    if (cursor.topic === topic && Number.isInteger(cursor.origin) && cursor.marks.every(isMark)) return cursor;
  } catch {
    // Reported below.
  }
  throw new UsageError(`invalid cursor: pass the older or newer cursor of an earlier page of ${topic}`);
}
