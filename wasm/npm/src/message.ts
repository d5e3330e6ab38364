// Received messages, and the results of sends, as callers see them. Properties and text are decoded when they are asked for: most
// consumers look at few.

import { duration, maybe, text } from "./check.js";
import { type CodecLoader, codecOf, decompress, decompressionReason } from "./codecs.js";
import { BodyError, UsageError } from "./errors.js";
import { LITE_TOPIC, SUBJECT } from "./lite-name.js";
import type { Parcel } from "./parcel.js";
import type { Delivery, Message, NackOptions, QueueRef, SendResult, SendStatus } from "./types.js";

const decoder = new TextDecoder();

/** The property that carries it. */
export const IDEMPOTENCY_KEY = "IDEMPOTENCY_KEY";

/** What a message calls when it is acknowledged or given back. */
export interface Receiver {
  /** The message was acknowledged. */
  done(queue: number, offset: number): void;
  /** The message was given back and is to be delivered again. */
  again(queue: number, offset: number, delay: number | undefined, error: string, isInvalid: boolean): void;
  /** The message was returned, and its lite topic pauses. */
  suspend(queue: number, offset: number, delay: number): void;
  /** Whether the consumer is a member of a lite group. */
  readonly canSuspend: boolean;
  /** The message is answered. */
  reply(message: Message, body: Uint8Array | string): Promise<void>;
  /** Aborts the controller when the consumer loses the message, until `unwatch` is called. */
  watch(controller: AbortController): void;
  unwatch(controller: AbortController): void;
  /** Whether the consumer has lost the message. */
  readonly isEnded: boolean;
}

/** Bodies of at most this many bytes that arrive together share buffers. */
const SMALL = 4 << 10;
/** The length of such a buffer. A program that keeps one small message keeps all that share its buffer. */
const SHARED = 32 << 10;

/**
 * Copies the bodies of one batch of messages out of the WebAssembly module's memory. Small bodies share an ArrayBuffer, because allocating one
 * for each message takes about as long as decoding the message. `ReceivedMessage.body` copies a shared body when the program reads it.
 */
class Bodies {
  readonly #bytes: Uint8Array;
  #from = 0;
  /** A copy of a part of `#bytes` that starts at `#from`. It contains the body that the last call of `next` located. */
  buffer = new Uint8Array(0);

  /** `bytes` are the module's, which uses them for something else later. */
  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
  }

  /** Makes `buffer` contain the next body, which has this start and length in the module's bytes, and returns its offset in `buffer`. */
  next(from: number, length: number): number {
    if (length > SMALL || from + length > this.#from + this.buffer.length) {
      this.#from = from;
      // Unlike `slice`, the constructor does not fill the buffer with zeros first.
      this.buffer = new Uint8Array(this.#bytes.subarray(from, from + (length > SMALL ? length : SHARED)));
    }
    return from - this.#from;
  }
}

/** The fields that consecutive messages usually have in common. */
interface Common {
  readonly topic: string;
  readonly bornHost: string;
  readonly storeHost: string;
  /** Why the body cannot be read. */
  readonly trouble: string | undefined;
}

/** Reads all messages of a parcel. `place` is the number by which the module knows their queue. */
export function readMessages(
  place: number, queue: QueueRef, parcel: Parcel, bytes: Uint8Array, receiver: Receiver | undefined, codecs: CodecLoader,
): ReceivedMessage[] {
  const bodies = new Bodies(bytes);
  const messages: ReceivedMessage[] = [];
  let common: Common | undefined;
  while (!parcel.isEmpty) {
    if (parcel.number() === 0 || common === undefined) {
      common = { topic: parcel.text(), bornHost: host(parcel.text()), storeHost: host(parcel.text()), trouble: parcel.text() || undefined };
      if (common.trouble !== undefined && codecOf(common.trouble) !== undefined) codecs.request();
    }
    messages.push(new ReceivedMessage(place, queue, common, parcel, bodies, receiver));
  }
  return messages;
}

export class ReceivedMessage implements Delivery {
  readonly topic: string;
  readonly queue: QueueRef;
  readonly offset: bigint;
  readonly messageId: string;
  readonly offsetMessageId: string;
  readonly bornHost: string;
  readonly storeHost: string;
  readonly reconsumeTimes: number;
  readonly #packed: string;
  /** Contains the body, and possibly the bodies of other messages. */
  #buffer: Uint8Array;
  /** The offset of the body in `#buffer`. */
  #from: number;
  #length: number;
  /** Why the client module did not decode the body. Undefined once `#buffer` holds the decoded body. */
  #trouble: string | undefined;
  /** The offset as the module takes it. Converting a bigint back is slow. */
  readonly #offset: number;
  readonly #born: number;
  readonly #stored: number;
  #properties: Readonly<Record<string, string>> | undefined;
  /** The number by which the module knows the queue. */
  readonly #place: number;
  /** Undefined after the message was settled. */
  #receiver: Receiver | undefined;
  readonly #answers: Receiver | undefined;
  #held = false;
  /** Created when the application first reads `signal`. */
  #controller: AbortController | undefined;

  /** Reads the message's fields from a parcel. */
  constructor(place: number, queue: QueueRef, common: Common, parcel: Parcel, bodies: Bodies, receiver: Receiver | undefined) {
    this.#offset = parcel.number();
    this.#born = parcel.number();
    this.#stored = parcel.number();
    this.reconsumeTimes = parcel.number();
    const start = parcel.number();
    this.#length = parcel.number();
    this.#from = bodies.next(start, this.#length);
    this.#buffer = bodies.buffer;
    this.offsetMessageId = parcel.text();
    this.#packed = parcel.text();
    this.messageId = uniqueKey(this.#packed) ?? this.offsetMessageId;
    this.offset = BigInt(this.#offset);
    this.queue = queue;
    this.topic = common.topic;
    this.bornHost = common.bornHost;
    this.storeHost = common.storeHost;
    this.#trouble = common.trouble;
    this.#place = place;
    this.#receiver = this.#answers = receiver;
  }

  ack(): void {
    this.#settle()?.done(this.#place, this.#offset);
  }

  nack({ delay, error, invalid }: NackOptions = {}): void {
    const after = maybe(duration, delay, "delay");
    this.#settle()?.again(this.#place, this.#offset, after, errorText(error), Boolean(invalid));
  }

  suspend(delay: number): void {
    if (!this.#answers?.canSuspend) throw new UsageError("cannot suspend: this message was not delivered to a lite group; call nack({ delay })");
    const after = duration(delay, "delay");
    this.#settle()?.suspend(this.#place, this.#offset, after);
  }

  hold(): void {
    this.#held = true;
  }

  async reply(body: Uint8Array | string): Promise<void> {
    if (this.#answers === undefined) throw new UsageError("cannot reply: this message was not delivered to a consumer");
    return this.#answers.reply(this, body);
  }

  /** Acknowledges the message, unless the program holds it. Called when its consumer is asked for the next one. */
  static passed(message: ReceivedMessage): void {
    if (!message.#held) message.ack();
  }

  /** Returns true if the application has neither settled the message nor holds it. */
  static isUnattended(message: ReceivedMessage): boolean {
    return message.#receiver !== undefined && !message.#held && !ReceivedMessage.isLost(message);
  }

  /** Aborts the message's signal. */
  static abort(message: ReceivedMessage, reason: Error): void {
    (message.#controller ??= new AbortController()).abort(reason);
  }

  /** Returns true if the consumer no longer holds the message's queue. */
  static isLost(message: ReceivedMessage): boolean {
    return message.#answers?.isEnded ?? false;
  }

  /** Detaches unsettled messages from their consumer, and returns their queue numbers and offsets for `Driver.release`. */
  static release(messages: readonly ReceivedMessage[]): Float64Array {
    const unsettled = messages.filter((message) => message.#receiver?.isEnded === false);
    for (const message of unsettled) message.#receiver = undefined;
    return Float64Array.from(unsettled.flatMap((message) => [message.#place, message.#offset]));
  }

  get signal(): AbortSignal {
    if (this.#controller === undefined) {
      this.#controller = new AbortController();
      this.#receiver?.watch(this.#controller);
    }
    return this.#controller.signal;
  }

  #settle(): Receiver | undefined {
    const receiver = this.#receiver;
    if (this.#controller !== undefined) receiver?.unwatch(this.#controller);
    this.#receiver = undefined;
    return receiver;
  }

  get body(): Uint8Array {
    this.#check();
    if (this.#length < this.#buffer.length) [this.#buffer, this.#from] = [this.#buffer.slice(this.#from, this.#from + this.#length), 0];
    return this.#buffer;
  }

  text(): string {
    this.#check();
    return decoder.decode(this.#buffer.subarray(this.#from, this.#from + this.#length));
  }

  json<T = unknown>(): T {
    const text = this.text();
    try {
      return JSON.parse(text) as T;
    } catch (cause) {
      throw new BodyError(`cannot parse ${this.#name()} as JSON: ${(cause as Error).message}`, "BODY_NOT_JSON", this.body, { cause });
    }
  }

  /** Throws if the body cannot be read. */
  #check(): void {
    if (this.#trouble === undefined) return;
    const failure = this.#decompress();
    if (failure === undefined) return;
    const reason = codecOf(this.#trouble) && decompressionReason();
    throw new BodyError(`cannot read ${this.#name()}: ${failure}`, "BODY_UNREADABLE", this.#buffer.slice(this.#from, this.#from + this.#length), { reason });
  }

  /** Decodes a body that the client module left compressed. Returns the reason if the body is unreadable. */
  #decompress(): string | undefined {
    if (this.#trouble === undefined) return undefined;
    const codec = codecOf(this.#trouble);
    if (codec === undefined) return this.#trouble;
    const body = decompress(codec, this.#buffer.subarray(this.#from, this.#from + this.#length));
    if (typeof body === "string") return body;
    [this.#buffer, this.#from, this.#length, this.#trouble] = [body, 0, body.length, undefined];
    return undefined;
  }

  #name(): string {
    return `message ${this.messageId} (topic "${this.topic}", queue ${this.queue.broker}/${this.queue.id}, offset ${this.offset})`;
  }

  get properties(): Readonly<Record<string, string>> {
    this.#properties ??= unpack(this.#packed);
    return this.#properties;
  }

  get tag(): string | undefined {
    return this.properties["TAGS"];
  }

  get lite(): string | undefined {
    return this.properties[LITE_TOPIC];
  }

  get subject(): string | undefined {
    return this.properties[SUBJECT];
  }

  get idempotencyKey(): string {
    return this.properties[IDEMPOTENCY_KEY] ?? this.messageId;
  }

  get dedupKey(): string | undefined {
    return this.properties["__DEDUP_KEY"];
  }

  get keys(): readonly string[] {
    return this.properties["KEYS"]?.split(" ").filter((key) => key !== "") ?? [];
  }

  get cursor(): string {
    return `${this.#offset + 1}@${this.#stored}`;
  }

  get bornAt(): Date {
    return new Date(this.#born);
  }

  get storedAt(): Date {
    return new Date(this.#stored);
  }

  /** For logs: the body as text, and nothing in its place when it cannot be read. */
  toJSON(): object {
    const { topic, queue, messageId, offsetMessageId, tag, keys, properties, bornAt, storedAt, bornHost, storeHost, reconsumeTimes } = this;
    const body = this.#decompress() === undefined ? this.text() : null;
    const offset = String(this.offset);
    return { topic, queue, offset, messageId, offsetMessageId, tag, keys, body, properties, bornAt, storedAt, bornHost, storeHost, reconsumeTimes };
  }
}

/** Makes a result that JSON.stringify takes, which throws at a bigint: offsets become text. Nobody sees the method. */
export function loggable<T extends object>(result: T): T {
  return Object.defineProperty(result, "toJSON", { value: plain });
}

function plain(this: object): object {
  return Object.fromEntries(Object.entries(this).map(([name, value]) => [name, typeof value === "bigint" ? String(value) : value]));
}

/** Where a message was stored. A class, so that all results share the `toJSON` of the prototype: defining one on each result takes a twelfth
 * of a send. */
export class Sent implements SendResult {
  readonly status: SendStatus;
  readonly messageId: string;
  readonly offsetMessageId: string;
  readonly queue: QueueRef;
  readonly offset: bigint;
  declare readonly recallHandle?: string;
  declare readonly duplicate?: boolean;
  declare readonly contentDiffers?: boolean;

  /** Reads the fields from a parcel. */
  constructor(parcel: Parcel, queue: QueueRef) {
    this.status = "SEND_OK";
    const offset = parcel.number();
    this.messageId = parcel.text();
    this.offsetMessageId = parcel.text();
    this.queue = queue;
    this.offset = BigInt(offset);
    const recallHandle = parcel.text();
    if (recallHandle !== "") this.recallHandle = recallHandle;
    const dedup = parcel.number();
    // These are not enumerable, so that the result of a repeated send equals the first.
    if (dedup > 0) Object.defineProperties(this, { duplicate: { value: dedup > 1 }, contentDiffers: { value: dedup > 2 } });
    Object.freeze(this);
  }

  static {
    loggable(this.prototype);
  }
}

/** Properties as they cross from and to the module: name U+0001 value U+0002, repeated. */
export function unpack(packed: string): Readonly<Record<string, string>> {
  // No prototype: a property may be called anything.
  const properties = Object.create(null) as Record<string, string>;
  for (const pair of packed.split("\u0002")) {
    const at = pair.indexOf("\u0001");
    // What has no name or no value does not count.
    if (at > 0 && at + 1 < pair.length) properties[pair.slice(0, at)] = pair.slice(at + 1);
  }
  return Object.freeze(properties);
}

const UNIQ_KEY = "UNIQ_KEY\u0001";

/** Returns `unpack(packed).UNIQ_KEY` without decoding the other properties. */
export function uniqueKey(packed: string): string | undefined {
  let key: string | undefined;
  for (let at = packed.indexOf(UNIQ_KEY), end; at >= 0; at = packed.indexOf(UNIQ_KEY, end)) {
    end = packed.indexOf("\u0002", at);
    if (end < 0) end = packed.length;
    if (at === 0 || packed[at - 1] === "\u0002") key = packed.slice(at + UNIQ_KEY.length, end) || key;
  }
  return key;
}

/** The opposite of `unpack`. What else a name or value may not be is checked in the module. */
export function pack(properties: Readonly<Record<string, string>> | undefined): string | undefined {
  if (properties === undefined || properties === null) return undefined;
  let packed = "";
  for (const [name, given] of Object.entries(properties)) {
    const value = text(given, `property "${name}"`);
    if (SEPARATOR.test(name + value)) {
      throw new UsageError(`invalid property "${name}": U+0001 and U+0002 are reserved as separators`);
    }
    packed += `${name}\u0001${value}\u0002`;
  }
  return packed;
}

const SEPARATOR = /[\u0001\u0002]/;

/** A host:port in its usual form. The module writes all eight parts of an address of version 6. */
function host(text: string): string {
  return text.startsWith("[") ? new URL(`host://${text}`).host : text;
}

/** Returns the start of an error's text. Any value can be thrown, including one that has no text. */
function errorText(error: unknown): string {
  try {
    return String(error ?? "").slice(0, 512);
  } catch {
    return "";
  }
}
