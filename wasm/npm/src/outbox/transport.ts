// The requests that the outbox sends through its client. Each method makes one attempt.

import type { WasmClient } from "../client.js";
import { LITE_TOPIC } from "../lite-name.js";
import { loggable, unpack } from "../message.js";
import { type Letter, WasmProducer } from "../producer.js";
import type { QueueRef, SendResult } from "../types.js";
import type { LaneStep } from "../wasm/client.js";
import type { OutboxRecord } from "./store.js";

/** The body for steps that send no message. The module validates the message, and refuses an empty body. */
const PLACEHOLDER = new Uint8Array(1);

/** The indexes of a lane's first readable entry and of its next entry. */
export interface LaneState {
  readonly start: number;
  readonly end: number;
}

/** A message that a broker stored in a lane. The optional fields repeat the response to its send. */
export interface LaneEntry {
  readonly index: number;
  /** The message ID. */
  readonly key: string;
  readonly queueId?: number;
  readonly queueOffset?: number;
  readonly msgId?: string;
  readonly recallHandle?: string;
}

/** The message on whose behalf a request is sent. Its topic provides the broker's address and the permission. */
export interface Attempt {
  readonly record: OutboxRecord;
  readonly timeoutMs: number;
}

export interface Transport {
  /** Sends the message without a condition. */
  send(attempt: Attempt): Promise<SendResult>;
  /** Validates the message, except for its body, and selects its queue. */
  select(attempt: Attempt): Promise<QueueRef>;
  /** Opens a lane. Each earlier `append` of this transport takes effect before, or never. */
  open(attempt: Attempt, broker: string, lane: string, writer: string): Promise<LaneState>;
  /** Reads up to `count` entries, and at least one if one exists. */
  read(attempt: Attempt, broker: string, lane: string, index: number, count: number): Promise<LaneEntry[]>;
  /** Sends the message on the condition that it becomes the lane's entry `index`. */
  append(attempt: Attempt, queue: QueueRef, lane: string, index: number, messageId: string): Promise<SendResult>;
}

export class ClientTransport implements Transport {
  readonly #client: WasmClient;
  readonly #signal: AbortSignal;
  /** Indexed by timeout and group. */
  readonly #producers = new Map<string, WasmProducer>();

  constructor(client: WasmClient, signal: AbortSignal) {
    this.#client = client;
    this.#signal = signal;
  }

  async send(attempt: Attempt): Promise<SendResult> {
    return this.#producer(attempt).submit(attempt.record.letter, this.#signal);
  }

  async select(attempt: Attempt): Promise<QueueRef> {
    const { letter } = withoutBody(attempt.record);
    return (await this.#run<SendResult>(attempt, letter, { op: "select" })).queue;
  }

  open(attempt: Attempt, broker: string, lane: string, id: string): Promise<LaneState> {
    return this.#request(attempt, broker, { op: "open", resource: resourceOf(attempt.record), lane, id });
  }

  async read(attempt: Attempt, broker: string, lane: string, index: number, count: number): Promise<LaneEntry[]> {
    const step = { op: "read", resource: resourceOf(attempt.record), lane, index, count } as const;
    return (await this.#request<{ entries: LaneEntry[] }>(attempt, broker, step)).entries;
  }

  append(attempt: Attempt, queue: QueueRef, lane: string, index: number, id: string): Promise<SendResult> {
    const letter = { ...attempt.record.letter, broker: queue.broker, queue: queue.id };
    return this.#run(attempt, letter, { op: "append", lane, index, id });
  }

  async #request<T>(attempt: Attempt, broker: string, step: LaneStep): Promise<T> {
    const letter = { ...withoutBody(attempt.record).letter, broker, queue: 0 };
    return JSON.parse(new TextDecoder().decode(await this.#run<Uint8Array>(attempt, letter, step)));
  }

  /** Resolves to a `SendResult`, or to the response's body for "open" and "read". */
  async #run<T>(attempt: Attempt, { head, body, broker, queue }: Letter, step: LaneStep): Promise<T> {
    const producer = this.#producer(attempt).id;
    return this.#client.send(this.#signal, {
      start: (driver) => driver.laneStep(producer, head, body, broker, queue, step),
      keep: () => undefined,
      answer: ([result]) => result as T,
    });
  }

  #producer({ record: { group }, timeoutMs: timeout }: Attempt): WasmProducer {
    const key = `${timeout} ${group}`;
    // The sender does the retrying, with longer timeouts and delays than the producer would use.
    const producer = this.#producers.get(key) ?? new WasmProducer(this.#client, { group, timeout, retries: 0 });
    this.#producers.set(key, producer);
    return producer;
  }
}

/** Returns a record that serves every request except `send` and `append`. */
export function withoutBody(record: OutboxRecord): OutboxRecord {
  return { ...record, letter: { ...record.letter, body: PLACEHOLDER } };
}

/** Returns what the user needs `Pub` on: the topic, or "parent/name" for a lite topic. */
export function resourceOf({ letter: { head } }: OutboxRecord): string {
  const lite = unpack(head.properties ?? "")[LITE_TOPIC];
  return lite === undefined ? head.topic : `${head.topic}/${lite}`;
}

/** Reconstructs the result of a send whose response was lost. */
export function resultOf(entry: LaneEntry, topic: string, broker: string): SendResult {
  const { key, queueId = 0, queueOffset = -1, msgId = "", recallHandle } = entry;
  return Object.freeze(
    loggable({
      status: "SEND_OK" as const,
      messageId: key,
      offsetMessageId: msgId,
      queue: Object.freeze({ topic, broker, id: queueId }),
      offset: BigInt(queueOffset),
      ...(recallHandle ? { recallHandle } : {}),
    }),
  );
}
