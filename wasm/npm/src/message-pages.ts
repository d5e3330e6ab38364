// Reads the messages of topics and dead-letter queues for the operator API.

import { maybe, text, whole } from "./check.js";
import { UsageError } from "./errors.js";
import { unpack } from "./message.js";
import * as args from "./operator/args.js";
import { type Backend, call, DLQ_PREFIX, mapConcurrently } from "./operator/calls.js";
import type {
  DeadLetter,
  DeadLetterCount,
  DeadLetterOptions,
  DeadLetterPage,
  MessageOptions,
  MessagePage,
  MessagePosition,
  MessageStorage,
  StoredMessage,
  TopicDescription,
} from "./operator/types.js";
import { type MergeRequest, mergeQueues, type OffsetRange, type Source } from "./queue-merge.js";
import { decodeMessage, readRecords, type StoredRecord } from "./stored-message.js";

const CONCURRENT_QUEUES = 16;
const JSON_ESCAPE = /\\(u[\da-fA-F]{4}|["\\/bfnrt])/g;

type Queues = Pick<MergeRequest<unknown>, "topic" | "sources" | "failures">;
type DeadLetterQueues = {
  queues: (Source & Record<"dismissed" | "pending", readonly OffsetRange[]>)[];
  count: DeadLetterCount;
};

/** Returns the queues of a topic that consumers can read. */
function readableQueues({ brokers, queues }: TopicDescription): Source[] {
  return brokers.flatMap(({ broker, address, settings }) => {
    const own = queues.filter(({ queue }) => queue.broker === broker);
    // A broker lists more than its write queues only if it reads them, as it does removed queues until they are consumed.
    const readable =
      own.length > settings.writeQueues ? own : own.filter(({ queue }) => queue.id < settings.readQueues);
    return readable.map(({ queue, minOffset, maxOffset, lastStoredAt }) => {
      const stored = { start: minOffset, end: maxOffset };
      return { broker, address, id: queue.id, stored, ranges: [stored], lastStoredAt };
    });
  });
}

export async function listMessages(backend: Backend, topic: string, options: MessageOptions): Promise<MessagePage> {
  const { signal } = options;
  const limit = args.pageLimit(options.limit);
  const cursor = maybe(text, options.cursor, "cursor");
  const until = maybe(args.timestamp, options.until, "until");
  const since = maybe(args.timestamp, options.since, "since");
  const [property, value] = maybe(text, options.property, "property")?.split(/=(.*)/s) ?? [];
  const tag = maybe(text, options.tag, "tag") || undefined;
  const contains = maybe(text, options.contains, "contains")?.toLowerCase() || undefined;
  const lite = maybe(args.name, options.lite, "lite");
  if (lite !== undefined && options.queue !== undefined) {
    throw new UsageError("the options lite and queue exclude each other; pass one of them");
  }
  const queues =
    lite === undefined
      ? await topicQueues(backend, topic, options)
      : await call<Queues>(backend, "liteQueue", { topic, routeOf: topic, lite }, { signal });
  const isWanted = (record: StoredRecord): boolean => {
    const properties = unpack(record.properties);
    const hasProperty =
      !property || (value === undefined ? Object.hasOwn(properties, property) : properties[property] === value);
    return hasProperty && (tag === undefined || properties.TAGS === tag) && record.storeTime >= (since ?? 0);
  };
  const clip = async (source: Source): Promise<Source> => {
    if (since === undefined) return source;
    const request = { known: [source], queue: { topic: queues.topic, id: source.id }, timestamp: since };
    // If the broker has failed, its pull reports that.
    const found = await call<{ offset: number }>(backend, "offsetAt", request, { signal }).catch(() => null);
    return {
      ...source,
      ranges: [{ start: Math.max(source.stored.start, found?.offset ?? 0), end: source.stored.end }],
    };
  };
  const sources = await mapConcurrently(queues.sources, CONCURRENT_QUEUES, clip);
  const select = async (record: StoredRecord) => {
    if (!isWanted(record)) return { item: undefined, bytes: 0 };
    const message = await decodeMessage(record, backend.codecs);
    const matches = contains === undefined || (message.bodyError === null && hasText(message.text(), contains));
    return { item: matches ? message : undefined, bytes: message.body.length };
  };
  const isFiltered = Boolean(tag || contains || property);
  return mergeQueues(backend, { ...queues, sources, cursor, until, limit, isFiltered, signal, select });
}

function hasText(body: string, lowercase: string): boolean {
  const has = (form: string): boolean => form.toLowerCase().includes(lowercase);
  return (
    has(body) || (body.includes("\\") && has(body.replace(JSON_ESCAPE, (sequence) => JSON.parse(`"${sequence}"`))))
  );
}

async function topicQueues(backend: Backend, topic: string, { queue, signal }: MessageOptions): Promise<Queues> {
  const only = queue && { broker: args.name(queue.broker, "queue.broker"), id: whole(queue.id, "queue.id") };
  const scope = { topic, routeOf: topic, selected: only && [only.broker] };
  const description = await call<TopicDescription>(backend, "topicQueues", scope, { signal });
  const sources = readableQueues(description).filter(({ id }) => only === undefined || id === only.id);
  if (only !== undefined && sources.length === 0) {
    throw new UsageError(`topic ${topic} has no readable queue ${only.id} on ${only.broker}; select another queue`);
  }
  return { topic, sources, failures: description.failures };
}

/** Reads from the master, or else from a replica. A replica may lag, so it cannot show that a message is absent. */
function withReplicas<T>(read: (useReplicas: boolean) => Promise<T | null>): Promise<T | null> {
  return read(false).catch(async (error) => (await read(true).catch(() => null)) ?? Promise.reject(error));
}

export function getMessage(
  backend: Backend,
  position: MessagePosition,
  signal: AbortSignal | undefined,
): Promise<StoredMessage | null> {
  return withReplicas((useReplicas) => readMessage(backend, position, useReplicas, signal));
}

async function readMessage(
  backend: Backend,
  position: MessagePosition,
  useReplicas: boolean,
  signal: AbortSignal | undefined,
): Promise<StoredMessage | null> {
  const { topic, broker, id, offset } = args.position(position);
  const description = await call<TopicDescription>(
    backend,
    "topicQueues",
    { topic, selected: [broker], useReplicas },
    { signal },
  );
  const source = readableQueues(description).find((queue) => queue.id === id);
  if (source === undefined || offset < source.stored.start || offset >= source.stored.end) return null;
  const pull = { known: [source], queue: { topic, broker, id }, start: offset, end: offset + 1 };
  const record = (await readRecords(backend, "pull", pull, signal)).messages.find((found) => found.offset === offset);
  return record === undefined ? null : decodeMessage(record, backend.codecs);
}

export async function getMessageStorage(
  backend: Backend,
  position: MessagePosition,
  signal: AbortSignal | undefined,
): Promise<MessageStorage | null> {
  const { offset, ...queue } = args.position(position);
  return withReplicas(async (useReplicas) => {
    const bodies: Uint8Array[] = [];
    const result = await call<MessageStorage>(
      backend,
      "storage",
      { queue, offset, selected: [queue.broker], useReplicas },
      { signal, bodies },
    );
    return bodies[0] === undefined ? null : { ...result, record: bodies[0] };
  });
}

export async function listDeadLetters(
  backend: Backend,
  group: string,
  options: DeadLetterOptions,
): Promise<DeadLetterPage> {
  const { signal, pendingOnly = false } = options;
  const [limit, cursor] = [args.pageLimit(options.limit), maybe(text, options.cursor, "cursor")];
  const filter = {
    key: maybe(text, options.key, "key") || undefined,
    reason: maybe(text, options.reason, "reason") || undefined,
    since: maybe(args.timestamp, options.since, "since"),
    until: maybe(args.timestamp, options.until, "until"),
  };
  const request = { group, pendingOnly: Boolean(pendingOnly), ...filter };
  const { queues, count, failures } = await call<DeadLetterQueues>(backend, "deadLetterQueues", request, { signal });
  const select = async (record: StoredRecord) => {
    const { queue, offset, originalTopic } = record;
    const source = queues.find(({ broker, id }) => broker === queue.broker && id === queue.id);
    const covers = ({ start, end }: OffsetRange): boolean => start <= offset && offset < end;
    const dismissed = source?.dismissed.some(covers) ?? false;
    const resent = !dismissed && !source?.pending.some(covers);
    const message = await decodeMessage(record, backend.codecs);
    const originalMessageId = message.properties.ORIGIN_MESSAGE_ID ?? message.messageId;
    const item: DeadLetter = Object.assign(message, { resent, dismissed, originalTopic, originalMessageId });
    return { item, bytes: message.body.length };
  };
  const topic = DLQ_PREFIX + group;
  const page = await mergeQueues(backend, {
    topic,
    sources: queues,
    failures,
    cursor,
    limit,
    isFiltered: false,
    signal,
    select,
  });
  const positions = ({ broker, id, ranges }: Source): MessagePosition[] =>
    ranges.flatMap(({ start, end }) =>
      Array.from({ length: end - start }, (_, n) => ({ queue: { topic, broker, id }, offset: start + n })),
    );
  const isFiltered = Object.values(filter).some((condition) => condition !== undefined);
  return {
    messages: page.messages,
    ...(isFiltered && { matches: queues.flatMap(positions) }),
    older: page.older,
    ...count,
    failures: page.failures,
  };
}
