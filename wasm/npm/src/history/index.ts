// skylark-mq/history: pages backward through a lite topic.

import type { WasmConsumer } from "../consumer.js";
import { TimeoutError, UsageError } from "../errors.js";
import type { Client, Consumer, Delivery, LiteReaderOptions, Message } from "../types.js";
import { namesOf, warnUnknown } from "../unknown-options.js";

const MAX_LIMIT = 1000;
const TIMEOUT_MS = 60_000;
const OPTIONS = namesOf<HistoryOptions>({ lite: true, before: true, limit: true, signal: true });

/** Options for `history`. */
export interface HistoryOptions {
  /** The name of the lite topic. */
  lite: string;
  /** The cursor of the message before which the page ends. Default: the page ends with the newest message. */
  before?: string | undefined;
  /** The maximum number of messages, from 1 to 1,000. Default: 50. */
  limit?: number | undefined;
  /** Cancels the call when it aborts. */
  signal?: AbortSignal | undefined;
}

/** A message of a `HistoryPage`. */
export interface HistoryMessage extends Message {
  /** Pass this as `before` to get earlier messages, or as a reader's `from` to get later ones. */
  readonly cursor: string;
}

/** Consecutive messages of a lite topic. */
export interface HistoryPage {
  /** The messages, oldest first. */
  readonly messages: readonly HistoryMessage[];
  /** Whether the broker has earlier messages. */
  readonly more: boolean;
}

/**
 * Reads a page of a lite topic's retained messages. Unlike a reader, it does not retry: it rejects if the topic is
 * missing, the permission is denied, the connection fails, or a minute has passed.
 */
export async function history(client: Client, topic: string, options: HistoryOptions): Promise<HistoryPage> {
  const { lite, before, limit = 50, signal } = options ?? {};
  warnUnknown("history", options, OPTIONS);
  if (typeof lite !== "string") throw new UsageError("invalid lite: expected the name of one lite topic");
  if (!Number.isInteger(limit) || limit < 1 || limit > MAX_LIMIT) {
    throw new UsageError(`invalid limit: expected an integer from 1 to ${MAX_LIMIT}, got ${limit}`);
  }
  if (before !== undefined && (typeof before !== "string" || !/^\d+(@\d+)?$/.test(before))) {
    throw new UsageError("invalid before: expected the cursor of a message");
  }
  signal?.throwIfAborted();
  const call = new AbortController();
  const abort = (): void => call.abort(signal?.reason);
  signal?.addEventListener("abort", abort);
  const late = "cannot read the history within a minute; retry with a lower limit";
  const timer = setTimeout(() => call.abort(new TimeoutError(late, 10002, "ACCESS_BROKER_TIMEOUT", true)), TIMEOUT_MS);
  const trouble = (error: unknown): void => call.abort(error);
  const open: Open = (more) => client.consumer(topic, { lite, broadcast: true, signal: call.signal, trouble, ...more });
  try {
    // A cursor starts with the offset that follows its message.
    const end = Math.min(await endOffset(open), before === undefined ? Infinity : Number.parseInt(before, 10) - 1);
    // One additional message shows whether there are more.
    const messages = end > 0 ? await readRange(open, Math.max(0, end - limit - 1), end) : [];
    return { messages: messages.slice(-limit), more: messages.length > limit };
  } finally {
    clearTimeout(timer);
    signal?.removeEventListener("abort", abort);
    call.abort();
  }
}

/** Starts a reader that closes when the call ends. */
type Open = (options: Omit<LiteReaderOptions, "lite" | "broadcast">) => Consumer;

async function endOffset(open: Open): Promise<number> {
  const reader = open({}) as WasmConsumer;
  reader.pause();
  await reader.ready;
  return reader.position;
}

/** Returns the retained messages from offset `start` up to, but not including, `end`. */
function readRange(open: Open, start: number, end: number): Promise<Delivery[]> {
  const messages: Delivery[] = [];
  return new Promise((resolve, reject) => {
    const reader = open({
      from: BigInt(start),
      // The held messages fill this limit, so that the reader fetches nothing after the range.
      prefetch: end - start,
      prefetchBytes: 2 ** 31 - 1,
      gap: ({ from, to }) => {
        if (to <= from || to >= end) resolve(messages);
      },
    });
    const collect = async (): Promise<void> => {
      for await (const message of reader) {
        message.hold();
        if (message.offset < end) messages.push(message);
        if (message.offset >= end - 1) return resolve(messages);
      }
      throw new UsageError("operation canceled: the client was closed");
    };
    collect().catch(reject);
  });
}
