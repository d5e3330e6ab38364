// Finds out what happened to a message: its trace records, and its outcome in each consumer group.

import { SkylarkError } from "./errors.js";
import { DLQ_PREFIX } from "./message-pages.js";
import * as args from "./operator-args.js";
import { type Backend, call, type KnownBroker, mapConcurrently, mergeFailures } from "./operator-calls.js";
import type {
  ConsumerGroup,
  GroupQueue,
  MessageOutcome,
  MessageOutcomes,
  MessagePosition,
  MessageTrace,
  PartialResult,
  TopicDescription,
  TraceRecord,
} from "./operator-types.js";
import { decodeMessage, lightOffset, messageIdOf, readRecords } from "./stored-message.js";
import type { Message, QueueRef } from "./types.js";

const TRACE_TOPIC = "RMQ_SYS_TRACE_TOPIC";
const CONCURRENT_GROUPS = 8;

/** A consumer group as the wasm module reports it. */
export interface GroupState extends ConsumerGroup {
  /** The topics whose filter expression is SQL92. */
  readonly sqlTopics: readonly string[];
}

type TracedMessage = MessagePosition & Pick<Message, "messageId" | "tag"> & Partial<Pick<Message, "properties">>;

/** The fields of one trace record, with the message that carried it. */
interface TraceLine {
  readonly fields: readonly string[];
  readonly carrier: Message;
}

export async function traceMessage(
  backend: Backend,
  messageId: string,
  signal: AbortSignal | undefined,
): Promise<MessageTrace> {
  const scope = { topic: TRACE_TOPIC, routeOf: TRACE_TOPIC };
  const route = await call<{ exists: boolean }>(backend, "hasRoute", scope, { signal });
  if (!route.exists) return { enabled: false, records: [], failures: route.failures };
  const { messages, failures } = await readRecords(backend, "query", { ...scope, key: messageId }, signal);
  const lines: TraceLine[] = [];
  // The index returns a message once for each time that it lists the key.
  for (const record of new Map(messages.map((found) => [found.offsetMessageId, found])).values()) {
    const carrier = await decodeMessage(record, backend.codecs);
    if (carrier.bodyError !== null) continue;
    for (const line of carrier.text().split("\u0002")) {
      const fields = line.split("\u0001");
      // The record of a batch lists all of its IDs.
      if (fields[fields[0] === "SubAfter" ? 2 : 5]?.split(",").includes(messageId)) lines.push({ fields, carrier });
    }
  }
  const records = lines.flatMap((line) => parseTrace(line, lines) ?? []);
  const order = ({ type }: TraceRecord) => ["Pub", "EndTransaction", "SubBefore", "SubAfter"].indexOf(type);
  records.sort((a, b) => a.at.getTime() - b.at.getTime() || order(a) - order(b));
  return { enabled: true, records, failures };
}

/** Parses a record in the format of the Java client's `TraceDataEncoder`. */
function parseTrace({ fields, carrier }: TraceLine, all: readonly TraceLine[]): TraceRecord | undefined {
  const [type] = fields;
  const number = (field: string | undefined) => Number(field) || 0;
  const date = (ms: number) => (ms > 0 && ms < 8.64e15 ? new Date(ms) : carrier.bornAt);
  const common = { at: date(number(fields[1])), group: fields[3] ?? "", clientHost: carrier.bornHost };
  switch (type) {
    case "Pub":
      return { type, ...common, duration: number(fields[10]), success: fields[13] !== "false" };
    case "SubBefore":
      return { type, ...common, reconsumeTimes: number(fields[6]) };
    case "EndTransaction":
      return { type, ...common, transactionState: fields[11] ?? "" };
    case "SubAfter": {
      // Old clients write the time and the group only in the `SubBefore` record with the same request ID.
      const isStart = ({ fields: other }: TraceLine) =>
        other[0] === "SubBefore" && other[4] === fields[1] && (!fields[8] || other[3] === fields[8]);
      const start = all.find(isStart)?.fields;
      const duration = number(fields[3]);
      return {
        type,
        at: date(number(fields[7]) || (start ? number(start[1]) + duration : 0)),
        group: fields[8] || (start?.[3] ?? ""),
        clientHost: carrier.bornHost,
        duration,
        success: fields[4] === "true",
        ...(start && { reconsumeTimes: number(start[6]) }),
      };
    }
    default:
      return undefined;
  }
}

export async function messageOutcomes(
  backend: Backend,
  message: TracedMessage,
  signal: AbortSignal | undefined,
): Promise<MessageOutcomes> {
  const { topic } = args.position(message);
  args.name(message.messageId, "messageId");
  const description = await call<TopicDescription>(backend, "describeTopic", { topic, routeOf: topic }, { signal });
  const { brokers, groups, failures } = description;
  // Without the message's broker, every outcome would be a guess.
  if (!brokers.some(({ broker }) => broker === message.queue.broker)) return { groups: [], failures };
  const results = await mapConcurrently(groups, CONCURRENT_GROUPS, async ({ group }) => {
    try {
      return await groupOutcome(backend, message, group, brokers, signal);
    } catch (error) {
      signal?.throwIfAborted();
      if (!(error instanceof SkylarkError)) throw error;
      // A user may have access to only some of the groups.
      return { outcomes: [], failures: [{ server: message.queue.broker, message: error.message }] };
    }
  });
  return { groups: results.flatMap(({ outcomes }) => outcomes), failures: mergeFailures(description, ...results) };
}

async function groupOutcome(
  backend: Backend,
  message: TracedMessage,
  group: string,
  known: readonly KnownBroker[],
  signal: AbortSignal | undefined,
): Promise<PartialResult & { outcomes: MessageOutcome[] }> {
  const { topic } = message.queue;
  const copies = async (copyTopic: string) => {
    const query = { known, topic: copyTopic, key: message.messageId, unique: true };
    const { messages, failures } = await readRecords(backend, "query", query, signal);
    const own = messages.filter((record) => messageIdOf(record) === message.messageId);
    return { failures, records: own.map(({ queue, offset, storeTime }) => ({ queue, offset, storeTime })) };
  };
  const [state, dead, pulled, shared, unique] = await Promise.all([
    call<GroupState>(backend, "describeGroup", { known, group }, { signal }),
    copies(DLQ_PREFIX + group),
    copies(`%RETRY%${group}`),
    copies(`%RETRY%${group}_${topic}`),
    copies(`%RETRY%%${group.length}%${group}_${topic}`),
  ]);
  const popped = unique.records.length > 0 ? unique : shared;
  /** Returns the number of messages before a position that the group has not consumed, or -1 if it has passed it. */
  const aheadOf = async ({ queue, offset }: MessagePosition): Promise<number> => {
    const isSame = ({ queue: other }: { queue: QueueRef }) =>
      other.topic === queue.topic && other.broker === queue.broker && other.id === queue.id;
    const read = () =>
      call<{ queues: GroupQueue[] }>(backend, "groupQueues", { known, group, topic: queue.topic }, { signal });
    const position = state.queues.find(isSame) ?? (await read()).queues.find(isSame);
    return Math.max(-1, Number(offset) - (position?.offset ?? 0));
  };
  const isLiteGroup = state.brokers.some(({ settings }) => settings.attributes["lite.bind.topic"] === topic);
  const lite = message.properties?.__LITE_TOPIC;
  const aheadInLiteTopic = async (): Promise<number> => {
    const offset = lightOffset(message.properties ?? {}, `%LMQ%$${topic}$${lite}`) ?? 0;
    const request = { known: known.filter(({ broker }) => broker === message.queue.broker), group, lite };
    const committed = await call<{ offset: number }>(backend, "liteOffset", request, { signal });
    return Math.max(-1, offset - committed.offset);
  };
  const retries = [...pulled.records, ...popped.records].sort((a, b) => a.storeTime - b.storeTime);
  const lastRetry = retries.at(-1);
  const deadAt = Math.max(0, ...dead.records.map(({ storeTime }) => storeTime));
  let outcome: MessageOutcome["state"];
  let ahead = 0;
  if (deadAt > 0 && deadAt >= (lastRetry?.storeTime ?? 0)) outcome = "deadLettered";
  else if (lastRetry !== undefined) outcome = (await aheadOf(lastRetry)) < 0 ? "consumed" : "retrying";
  else if (isFilteredOut(state, message)) outcome = "filtered";
  else if (state.broadcasting || (isLiteGroup && message.properties === undefined)) outcome = "unknown";
  else if (isLiteGroup && lite === undefined) outcome = "filtered";
  else {
    ahead = await (isLiteGroup ? aheadInLiteTopic() : aheadOf(message));
    outcome = ahead < 0 ? "consumed" : "pending";
  }
  const result = {
    group,
    state: outcome,
    ahead: Math.max(ahead, 0),
    retries: retries.map(({ storeTime }) => new Date(storeTime)),
    deadLetteredAt: deadAt > 0 ? new Date(deadAt) : null,
  };
  return { outcomes: [result], failures: mergeFailures(state, dead, pulled, popped) };
}

function isFilteredOut({ subscriptions, sqlTopics }: GroupState, { queue, tag }: TracedMessage): boolean {
  const expression = Object.hasOwn(subscriptions, queue.topic) ? subscriptions[queue.topic]?.trim() : undefined;
  if (!expression || expression === "*" || sqlTopics.includes(queue.topic)) return false;
  return !expression.split("||").some((allowed) => allowed.trim() === tag);
}
