// Messages that the operator API reads from queues and from the key index.

import { type CodecLoader, decompress, decompressionReason, MAX_BODY_BYTES } from "./codecs.js";
import { BodyError } from "./errors.js";
import { LITE_TOPIC, SUBJECT } from "./lite-name.js";
import { IDEMPOTENCY_KEY, unpack } from "./message.js";
import { type Backend, call } from "./operator/calls.js";
import type { PartialResult, StoredMessage } from "./operator/types.js";
import type { QueueRef } from "./types.js";

/** A message as its broker stores it. */
export interface StoredRecord {
  readonly queue: QueueRef;
  readonly offset: number;
  readonly offsetMessageId: string;
  readonly bornTime: number;
  readonly storeTime: number;
  readonly bornHost: string;
  readonly storeHost: string;
  readonly reconsumeTimes: number;
  readonly sysFlag: number;
  /** The properties in their wire format. */
  readonly properties: string;
  /** For a dead letter, the topic that the producer sent it to. */
  readonly originalTopic: string;
  readonly body: Uint8Array;
}

interface Records extends PartialResult {
  readonly messages: readonly StoredRecord[];
  /** After a pull, the offset to continue from. */
  readonly next: number;
}

const COMPRESSED_FLAG = 0x1;
const CODEC_MASK = 0x700;
const CODECS: Readonly<Record<number, "zlib" | "LZ4" | "ZSTD">> = { 0: "zlib", 256: "LZ4", 512: "ZSTD", 768: "zlib" };

export async function readRecords(
  backend: Backend,
  operation: "pull" | "query",
  args: object,
  signal: AbortSignal | undefined,
): Promise<Records> {
  const bodies: Uint8Array[] = [];
  const result = await call<Records>(backend, operation, args, { signal, bodies });
  const messages = result.messages.map((record, index) => ({ ...record, body: bodies[index] as Uint8Array }));
  return { ...result, messages };
}

/** Returns a message's offset in a light queue such as `%LMQ%$inbox$alice`, or undefined if it is not in that queue. */
function lightOffset(properties: Readonly<Record<string, string>>, queue: string): number | undefined {
  const index = properties.INNER_MULTI_DISPATCH?.split(",").indexOf(queue) ?? -1;
  return index < 0 ? undefined : Number(properties.INNER_MULTI_QUEUE_OFFSET?.split(",")[index]);
}

/** Returns the offset of a record in the queue of `topic` that it was pulled from. */
export function pulledOffset(record: StoredRecord, topic: string): number {
  return topic === record.queue.topic ? record.offset : (lightOffset(unpack(record.properties), topic) ?? -1);
}

export async function decodeMessage(record: StoredRecord, codecs: CodecLoader): Promise<StoredMessage> {
  return new DecodedMessage(record, await decodeBody(record, codecs));
}

/** Returns the decompressed body, or a description of the failure. */
async function decodeBody({ sysFlag, body }: StoredRecord, codecs: CodecLoader): Promise<Uint8Array | string> {
  if ((sysFlag & COMPRESSED_FLAG) === 0) return body;
  const codec = CODECS[sysFlag & CODEC_MASK];
  if (codec === undefined) return "the body uses an unknown compression algorithm; check the producer";
  if (codec === "zlib") return inflate(body).catch(() => "cannot decompress the body as zlib; check the producer");
  codecs.request();
  await codecs.loading;
  return decompress(codec, body);
}

async function inflate(stored: Uint8Array): Promise<Uint8Array | string> {
  // Small pieces keep a runtime that decompresses each piece at once from exceeding the limit by much.
  let read = 0;
  const pieces = new ReadableStream<BufferSource>({
    pull(controller) {
      if (read >= stored.length) controller.close();
      else controller.enqueue(stored.slice(read, read + 16_384));
      read += 16_384;
    },
  });
  const reader = pieces.pipeThrough(new DecompressionStream("deflate")).getReader();
  const parts: Uint8Array[] = [];
  let length = 0;
  for (let part = await reader.read(); !part.done; part = await reader.read()) {
    parts.push(part.value);
    length += part.value.length;
    if (length > MAX_BODY_BYTES) {
      await reader.cancel();
      return `the decompressed body exceeds ${MAX_BODY_BYTES} bytes; send smaller messages`;
    }
  }
  const body = new Uint8Array(length);
  let offset = 0;
  for (const part of parts) {
    body.set(part, offset);
    offset += part.length;
  }
  return body;
}

class DecodedMessage implements StoredMessage {
  readonly topic: string;
  readonly queue: QueueRef;
  readonly offset: bigint;
  readonly messageId: string;
  readonly offsetMessageId: string;
  readonly lite: string | undefined;
  readonly subject: string | undefined;
  readonly tag: string | undefined;
  readonly keys: readonly string[];
  readonly idempotencyKey: string;
  readonly dedupKey: string | undefined;
  readonly body: Uint8Array;
  readonly bodyError: string | null;
  readonly properties: Readonly<Record<string, string>>;
  readonly bornAt: Date;
  readonly storedAt: Date;
  readonly bornHost: string;
  readonly storeHost: string;
  readonly reconsumeTimes: number;
  readonly #reason: string | undefined;

  /** `body` is the decompressed body, or the reason that there is none. */
  constructor(record: StoredRecord, body: Uint8Array | string) {
    this.properties = unpack(record.properties);
    this.topic = record.queue.topic;
    this.queue = record.queue;
    this.offset = BigInt(record.offset);
    this.messageId = this.properties.UNIQ_KEY ?? record.offsetMessageId;
    this.offsetMessageId = record.offsetMessageId;
    this.lite = this.properties[LITE_TOPIC];
    this.subject = this.properties[SUBJECT];
    this.tag = this.properties.TAGS;
    this.keys = this.properties.KEYS?.split(" ").filter((key) => key !== "") ?? [];
    this.idempotencyKey = this.properties[IDEMPOTENCY_KEY] ?? this.messageId;
    this.dedupKey = this.properties.__DEDUP_KEY;
    this.body = typeof body === "string" ? record.body : body;
    this.bodyError = typeof body === "string" ? body : null;
    const codec = CODECS[record.sysFlag & CODEC_MASK];
    this.#reason = codec === "LZ4" || codec === "ZSTD" ? decompressionReason() : undefined;
    this.bornAt = new Date(record.bornTime);
    this.storedAt = new Date(record.storeTime);
    this.bornHost = record.bornHost;
    this.storeHost = record.storeHost;
    this.reconsumeTimes = record.reconsumeTimes;
  }

  text(): string {
    if (this.bodyError === null) return new TextDecoder().decode(this.body);
    const message = `cannot read message ${this.messageId}: ${this.bodyError}`;
    throw new BodyError(message, "BODY_UNREADABLE", this.body, { reason: this.#reason });
  }

  json<T = unknown>(): T {
    const text = this.text();
    try {
      return JSON.parse(text) as T;
    } catch (cause) {
      const message = `cannot parse message ${this.messageId} as JSON: ${(cause as Error).message}`;
      throw new BodyError(message, "BODY_NOT_JSON", this.body, { cause });
    }
  }

  /** Returns the fields for a log, with the offset and the body as text. */
  toJSON(): object {
    return { ...this, offset: String(this.offset), body: this.bodyError === null ? this.text() : null };
  }
}
