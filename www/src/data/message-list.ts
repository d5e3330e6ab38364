// Reads lists of messages: a page of a topic, its live tail, or the matches of a key. Reading creates nothing in the
// cluster. A list keeps only a summary of each message, so its memory does not depend on the size of the bodies.

import type { Client, Message } from "skylark-mq";
import type { MessageOptions, MessagePosition, Operator, ServerFailure } from "skylark-mq/admin";
import { preview, readBody } from "./body.ts";
import { delay } from "./delay.ts";
import { positionId } from "./message-route.ts";

export const PAGE_SIZE = 50;
export const TAIL_SIZE = 100;
/** A filtered tail skips to the newest messages when it is this many messages behind. */
const MAX_FILTERED_BACKLOG = 20_000;
/** The maximum number of messages that a broker returns for a key. */
export const MAX_MATCHES_PER_TOPIC = 64;
/** A search stops after the topic with which it reaches this number of matches. */
export const MAX_MATCHES = 1_000;
const CONCURRENT_TOPICS = 8;
/** Brokers index a message up to this long after they store it. */
const INDEX_DELAY_MS = 1_500;

export interface MessageSummary
  extends MessagePosition,
    Pick<Message, "messageId" | "offsetMessageId" | "storedAt" | "tag" | "keys" | "lite" | "bornAt" | "bornHost"> {
  readonly preview: string;
  readonly size: number;
  readonly bodyError: string | null;
}

export function summarize(message: Message): MessageSummary {
  const { queue, offset, messageId, offsetMessageId, storedAt, tag, keys, lite, bornAt, bornHost } = message;
  const { bytes, error } = readBody(message);
  const body = { preview: preview(bytes), size: bytes.length, bodyError: error };
  return { queue, offset, messageId, offsetMessageId, storedAt, tag, keys, lite, bornAt, bornHost, ...body };
}

export type Filters = Pick<MessageOptions, "queue" | "lite" | "tag" | "contains" | "property">;

export interface PageQuery extends Filters, Pick<MessageOptions, "until" | "since"> {
  /** The cursor to read from, toward older or newer messages. At most one is set. */
  readonly older?: string | undefined;
  readonly newer?: string | undefined;
}

export interface ListPage {
  readonly rows: readonly MessageSummary[];
  readonly scanned: number;
  readonly remaining: number;
  /** The cursors of the adjacent pages, or null at that end of the topic. */
  readonly older: string | null;
  readonly newer: string | null;
  readonly failures: readonly ServerFailure[];
}

/** Scans until the page is full or the topic ends, and reports the page after each step. */
export async function readPage(
  operator: Operator,
  topic: string,
  { older, newer, ...options }: PageQuery,
  onProgress: (page: ListPage) => void,
  signal: AbortSignal,
): Promise<void> {
  const isNewest = older === undefined && options.until === undefined;
  let page: ListPage | null = null;
  let cursor = newer ?? older;
  do {
    const found: readonly MessageSummary[] = page?.rows ?? [];
    const step = await operator.listMessages(topic, { ...options, cursor, limit: PAGE_SIZE - found.length, signal });
    signal.throwIfAborted();
    const rows = step.messages.map(summarize);
    const scanned: number = (page?.scanned ?? 0) + step.scanned;
    const progress = { scanned, remaining: step.remaining, failures: step.failures };
    const first: Pick<ListPage, "older" | "newer"> = page ?? step;
    page =
      newer === undefined
        ? { ...progress, rows: [...found, ...rows], older: step.older, newer: isNewest ? null : first.newer }
        : { ...progress, rows: [...rows, ...found], older: first.older, newer: step.remaining > 0 ? step.newer : null };
    onProgress(page);
    // A step that examines nothing has only queues of failed brokers left.
    cursor = step.scanned === 0 ? undefined : ((newer === undefined ? page.older : page.newer) ?? undefined);
  } while (cursor !== undefined && page.rows.length < PAGE_SIZE);
}

export interface Tail {
  readonly rows: readonly MessageSummary[];
  readonly cursor: string;
  /** The number of messages that the tail did not examine because they arrived faster than it could read. */
  readonly skipped: number;
  readonly isBehind: boolean;
  readonly failures: readonly ServerFailure[];
}

/** Reads the messages after `tail`, or the newest ones if it is null, and keeps the newest `TAIL_SIZE`. */
export async function advanceTail(
  operator: Operator,
  topic: string,
  filters: Filters,
  tail: Tail | null,
  signal: AbortSignal,
): Promise<Tail> {
  const read = (cursor?: string) => operator.listMessages(topic, { ...filters, cursor, limit: TAIL_SIZE, signal });
  let page = await read(tail?.cursor);
  let { rows, skipped } = tail ?? { rows: [], skipped: 0 };
  let backlog = tail === null ? 0 : page.remaining;
  if (backlog > (filters.tag || filters.contains || filters.property ? MAX_FILTERED_BACKLOG : TAIL_SIZE)) {
    const behind = page.scanned + backlog;
    page = await read();
    [rows, skipped, backlog] = [[], skipped + Math.max(0, behind - page.scanned), 0];
  }
  return {
    rows: [...page.messages.map(summarize), ...rows].slice(0, TAIL_SIZE),
    cursor: page.newer,
    skipped,
    isBehind: backlog > 0 && page.scanned > 0,
    failures: page.failures,
  };
}

export interface Matches {
  readonly rows: readonly MessageSummary[];
  /** The number of topics that have been searched, including those that failed. */
  readonly searched: number;
  readonly total: number;
  /** Whether a limit may have left out matches. */
  readonly isTruncated: boolean;
  readonly failures: readonly { readonly topic: string; readonly error: unknown }[];
}

/** Searches the topics for a key or a producer's message ID, and reports the matches after each topic. */
export async function searchTopics(
  client: Client,
  topics: readonly string[],
  key: string,
  onProgress: (matches: Matches) => void,
  signal: AbortSignal,
): Promise<void> {
  const search = async (): Promise<Matches> => {
    let matches: Matches = { rows: [], searched: 0, total: topics.length, isTruncated: false, failures: [] };
    const pending = topics.values();
    const work = async (): Promise<void> => {
      for (const topic of pending) {
        try {
          const found = await client.admin.queryMessages(topic, key, { max: MAX_MATCHES_PER_TOPIC, signal });
          const added = new Map(found.map((message) => [positionId(message), summarize(message)]));
          const rows = added.size === 0 ? matches.rows : [...matches.rows, ...added.values()].sort(newestFirst);
          const isTruncated = found.length === MAX_MATCHES_PER_TOPIC || rows.length >= MAX_MATCHES;
          matches = { ...matches, rows, isTruncated: matches.isTruncated || isTruncated };
        } catch (error) {
          matches = { ...matches, failures: [...matches.failures, { topic, error }] };
        }
        signal.throwIfAborted();
        matches = { ...matches, searched: matches.searched + 1 };
        onProgress(matches);
        if (matches.rows.length >= MAX_MATCHES) return;
      }
    };
    onProgress(matches);
    await Promise.all(Array.from({ length: CONCURRENT_TOPICS }, work));
    return matches;
  };
  const indexedAt = performance.now() + INDEX_DELAY_MS;
  const { rows, failures } = await search();
  if (rows.length > 0 || failures.length === topics.length || performance.now() > indexedAt) return;
  await delay(indexedAt - performance.now(), signal);
  await search();
}

/** Within one millisecond, the position in the broker's log decides. The offset message ID ends with that position. */
function newestFirst(a: MessageSummary, b: MessageSummary): number {
  return b.storedAt.getTime() - a.storedAt.getTime() || (a.offsetMessageId < b.offsetMessageId ? 1 : -1);
}
