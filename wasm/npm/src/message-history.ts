// Finds out what happened to a message: its trace records, and its outcome in each consumer group.

import * as args from "./operator/args.js";
import { type Backend, call } from "./operator/calls.js";
import type { MessageOutcomes, MessagePosition, MessageTrace, TraceRecord } from "./operator/types.js";
import { decodeMessage, readRecords } from "./stored-message.js";
import type { Message } from "./types.js";

const TRACE_TOPIC = "RMQ_SYS_TRACE_TOPIC";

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
  const position = args.position(message);
  const pairs = Object.entries({ TAGS: message.tag ?? "", ...message.properties });
  const properties = pairs.map((pair) => `${pair.join("\u0001")}\u0002`).join("");
  const request = {
    ...position,
    routeOf: position.topic,
    messageId: args.name(message.messageId, "messageId"),
    properties,
  };
  const { groups, ...rest } = await call<MessageOutcomes>(backend, "outcomes", request, { signal });
  const withDates = groups.map((outcome) => ({ ...outcome, retries: outcome.retries.map((ms) => new Date(ms)) }));
  return { groups: withDates, ...rest };
}
