// Requests that are messages: a consumer of the topic answers, and the broker passes the answer on to the client that asked. The properties
// are those of RocketMQ's clients, so each side may be one of them. Also taking a message back.

import { duration } from "./check.js";
import { abortable, type WasmClient } from "./client.js";
import { TimeoutError, UsageError } from "./errors.js";
import { letterOf } from "./producer.js";
import type { Message, OutgoingMessage, RequestOptions } from "./types.js";

/** The property that makes the module send a message as an answer. */
const REPLY = "\u0003reply";

/** The functions that cancel each client's pending requests. */
const pending = new WeakMap<WasmClient, Set<(error: unknown) => void>>();

/** Returns the set of functions to call when the client closes. A reaction on `client.closed` per request would never be freed. */
function cancelersOf(client: WasmClient): Set<(error: unknown) => void> {
  const known = pending.get(client);
  if (known !== undefined) return known;
  const cancelers = new Set<(error: unknown) => void>();
  const cancelAll = (error: unknown): void => cancelers.forEach((cancel) => cancel(error));
  client.closed.then(() => cancelAll(new UsageError("request canceled: the client was closed")), cancelAll);
  pending.set(client, cancelers);
  return cancelers;
}

export async function request(client: WasmClient, message: OutgoingMessage, options: RequestOptions): Promise<Message> {
  const { signal } = options;
  // A timer takes no more, which is 24 days.
  const timeout = Math.min(duration(options.timeout ?? 3_000, "timeout"), 2 ** 31 - 1);
  signal?.throwIfAborted();
  const id = newId();
  const properties = { ...message.properties, CORRELATION_ID: id, REPLY_TO_CLIENT: client.id, TTL: String(timeout) };
  let timer: ReturnType<typeof setTimeout> | undefined;
  const cancelers = cancelersOf(client);
  let cancel: (error: unknown) => void = () => undefined;
  const answer = new Promise<Message>((resolve, reject) => {
    cancel = reject;
    cancelers.add(cancel);
    client.requests.set(id, resolve);
    const late = `request timed out: no reply in ${timeout} ms; check that a consumer of "${message.topic}" is running and calls message.reply`;
    timer = setTimeout(() => reject(new TimeoutError(late, 10006, "REQUEST_TIMEOUT", true)), timeout);
  });
  try {
    const sent = client.talker.submit(letterOf({ ...message, properties }), signal);
    // Only a failure of the send ends the wait.
    const either = Promise.race([answer, sent.then(() => answer)]);
    return await (signal === undefined ? either : abortable(either, signal));
  } finally {
    answer.catch(() => undefined);
    clearTimeout(timer);
    client.requests.delete(id);
    cancelers.delete(cancel);
  }
}

/** 32 random hexadecimal digits. */
export function newId(): string {
  return Array.from(crypto.getRandomValues(new Uint32Array(4)), (part) => part.toString(16).padStart(8, "0")).join("");
}

export async function reply(client: WasmClient, message: Message, body: Uint8Array | string): Promise<void> {
  const { CLUSTER, CORRELATION_ID, REPLY_TO_CLIENT, TTL } = message.properties;
  if (CLUSTER === undefined || CORRELATION_ID === undefined || REPLY_TO_CLIENT === undefined) {
    throw new UsageError("cannot reply: this message was not sent with producer.request");
  }
  const topic = `${CLUSTER}_REPLY_TOPIC`;
  const properties = { CORRELATION_ID, REPLY_TO_CLIENT, TTL: TTL ?? "", [REPLY]: "1" };
  // The broker that has the request is connected to the client that sent it.
  await client.talker.submit(letterOf({ topic, body, properties }, { topic, broker: message.queue.broker, id: 0 }));
}

export async function recall(client: WasmClient, topic: string, handle: string): Promise<void> {
  let broker: string | undefined;
  try {
    [, , broker] = atob(handle.replace(/-/g, "+").replace(/_/g, "/")).split(" ");
  } catch {
    // Said below.
  }
  if (broker === undefined) throw new UsageError("cannot recall: invalid handle; pass the recallHandle from the send result");
  await client.ask({ op: "recall", topic, broker, key: handle });
}
