// Sends messages: arguments laid out for the module. Everything about sending (which queue, retries, ids, limits)
// is the core's.

import { duration, maybe, text, time, whole } from "./check.js";
import { SkylarkError, UsageError } from "./errors.js";
import { IDEMPOTENCY_KEY, pack } from "./message.js";
import { BATCH_OPTIONS, MESSAGE_FIELDS, PRODUCER_OPTIONS, REQUEST_OPTIONS, SEND_OPTIONS } from "./option-names.js";
import type { Outgoing, WasmClient } from "./client.js";
import type {
  Message, OutgoingMessage, Producer, ProducerOptions, QueueRef, RequestOptions, SendOptions, SendResult,
} from "./types.js";
import { warnUnknown } from "./unknown-options.js";
import type { Driver, Head } from "./wasm/client.js";

const encoder = new TextEncoder();
/** Names of properties that tell the module how to send a message: the key that chooses the queue; the group of the transaction that the
 * message begins; that the body is compressed. */
const HALF = "\u0003half";
export const ZLIB = "\u0003zlib";
export const BY = "\u0003by";

/** How long the list of a topic's queues is used before it is asked for again, ms. The module does the same. */
const LISTED = 30_000;

/** A topic that a first message makes has so many queues on each broker. */
const NEW_QUEUES = 4;

/** A function of the program that chooses one of a topic's queues. */
type Chooser = (queues: readonly QueueRef[]) => QueueRef | undefined;

/** A message as the module takes it, with the queue that it must go to, if any. */
export interface Letter {
  readonly head: Head;
  readonly body: Uint8Array;
  readonly broker: string | undefined;
  readonly queue: number;
}

/** One message on its way to the module. */
class Single implements Outgoing<SendResult> {
  readonly #producer: number;
  readonly #oneway: boolean;
  #letter: Letter;

  constructor(producer: number, letter: Letter, oneway: boolean) {
    this.#producer = producer;
    this.#letter = letter;
    this.#oneway = oneway;
  }

  start(driver: Driver): number {
    const { head: { topic, tag, keys, properties }, body, broker, queue } = this.#letter;
    return driver.send(this.#producer, topic, body, tag, keys, properties, broker, queue, this.#oneway);
  }

  keep(): void {
    this.#letter = copied(this.#letter);
  }

  answer(results: SendResult[]): SendResult {
    return (this.#oneway ? undefined : results[0]) as SendResult;
  }
}

export class WasmProducer implements Producer {
  readonly #client: WasmClient;
  readonly #id: number;
  readonly #group: string;
  readonly #compress: number | undefined;
  /** Resolves when the last message whose body may be compressed has left. Compressing takes time, and what was sent first leaves first. */
  #last: Promise<unknown> | undefined;
  /** The queues that functions of the program choose from, by topic. */
  readonly #listed = new Map<string, { readonly queues: Promise<readonly QueueRef[]>; readonly until: number }>();

  constructor(client: WasmClient, options: ProducerOptions) {
    const { group, timeout, retries, compress, check } = options;
    warnUnknown("producer", options, PRODUCER_OPTIONS);
    this.#client = client;
    this.#group = text(group ?? "SKYLARK_JS", "group");
    this.#compress = maybe(whole, compress, "compress");
    if (check !== undefined && typeof check !== "function") throw new UsageError("invalid check: expected a function");
    const limits = [maybe(duration, timeout, "timeout"), maybe(whole, retries, "retries")] as const;
    this.#id = client.run((driver) => driver.producer(this.#group, ...limits, check !== undefined));
    if (check !== undefined) client.checks.set(this.#group, check);
  }

  send(message: OutgoingMessage, options?: SendOptions & { oneway?: false | undefined; until?: "stored" | undefined }): Promise<SendResult>;
  send(message: OutgoingMessage, options: SendOptions & ({ oneway: true } | { until: "kept" })): Promise<void>;
  send(message: OutgoingMessage, options: SendOptions = {}): Promise<SendResult | void> {
    try {
      const { signal, oneway = false, until = "stored", by, queue } = options;
      warnUnknown("send", options, SEND_OPTIONS);
      if (typeof queue === "function") return this.#sendToChosenQueue(message, options, queue);
      const letter = letterOf(message, queue, by);
      const outbox = this.#client.outbox;
      if (outbox === undefined && until !== "stored") {
        throw new UsageError('cannot send: until: "kept" requires an outbox; connect with { outbox: true }');
      }
      const leave = (letter: Letter): Promise<SendResult | void> =>
        outbox !== undefined && !oneway ? outbox.send(this.#group, letter, until, signal) : this.submit(letter, signal, Boolean(oneway));
      return this.#compress === undefined ? leave(letter) : this.#sendCompressed(letter, this.#compress, leave);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /** Sends to the queue that a function of the program chooses. */
  async #sendToChosenQueue(message: OutgoingMessage, options: SendOptions, choose: Chooser): Promise<SendResult | void> {
    const copy = { ...message, body: bytesOf(message?.body).slice() };
    const queue = await this.#choose(message.topic, choose);
    return this.send(copy, { ...options, queue } as SendOptions & { oneway: true });
  }

  /** Compresses a body of at least so many bytes before the message leaves. The caller may change its buffer meanwhile. */
  async #sendCompressed(given: Letter, least: number, leave: (letter: Letter) => Promise<SendResult | void>): Promise<SendResult | void> {
    const letter = copied(given);
    // In an object, so that the next message does not wait for the result of this one.
    const left = Promise.all([letter.body.length < least ? letter : deflated(letter), this.#last]).then(([ready]) => ({ sent: leave(ready) }));
    this.#last = left.catch(() => undefined);
    return (await left).sent;
  }

  /** Sends a message past the outbox. */
  submit(letter: Letter, signal?: AbortSignal, oneway = false): Promise<SendResult> {
    return this.#client.send(signal, new Single(this.#id, letter, oneway));
  }

  async sendBatch(messages: readonly OutgoingMessage[], options: Omit<SendOptions, "oneway" | "until"> = {}): Promise<SendResult[]> {
    const { signal, by } = options;
    warnUnknown("sendBatch", options, BATCH_OPTIONS);
    if (!Array.isArray(messages)) throw new UsageError("invalid batch: expected an array of messages");
    if (typeof options.queue === "function") {
      const copies = messages.map((message: OutgoingMessage) => ({ ...message, body: bytesOf(message?.body).slice() }));
      return this.sendBatch(copies, { ...options, queue: await this.#choose(copies[0]?.topic, options.queue) });
    }
    const { queue } = options;
    const heads = messages.map((message) => headOf(message, queue, by));
    const [broker, id] = placeOf(queue);
    let bodies = messages.map(({ body }) => bytesOf(body));
    const results: SendResult[] = [];
    let [from, count] = [0, messages.length];
    do {
      const [first, end] = [from, from + count];
      try {
        results.push(...(await this.#client.send<SendResult[]>(signal, {
          start: (driver) => driver.sendBatch(this.#id, heads.slice(first, end), bodies.slice(first, end), broker, id),
          keep: () => void (bodies = bodies.map((body) => body.slice())),
          answer: (results) => results,
        })));
        from = end;
      } catch (error) {
        // More than fits into one request goes in smaller parts.
        if (!(error instanceof UsageError && error.codeName === "BATCH_TOO_LARGE") || count === 1) throw error;
        count = Math.ceil(count / 2);
      }
    } while (from < messages.length);
    return results;
  }

  async transaction<T>(message: OutgoingMessage, work: (sent: SendResult) => T | Promise<T>): Promise<T> {
    if (typeof work !== "function") throw new UsageError("invalid transaction callback: expected a function");
    const letter = copied(marked(letterOf(message), HALF, this.#group));
    const { transact } = await import("./transaction.js");
    return transact(this.#client, this.#group, () => this.submit(letter), work);
  }

  async request(message: OutgoingMessage, options: RequestOptions = {}): Promise<Message> {
    warnUnknown("request", options, REQUEST_OPTIONS);
    const own = { ...message, body: bytesOf(message?.body).slice() };
    const { request } = await import("./request.js");
    return request(this.#client, own, options);
  }

  async queues(topic: string): Promise<readonly QueueRef[]> {
    const { queues } = await this.#client.admin.route(topic);
    const open = queues.filter(({ perm }) => (perm & 2) !== 0).sort((a, b) => (a.broker < b.broker ? -1 : 1));
    return Object.freeze(open.flatMap(({ broker, write }) => Array.from({ length: write }, (_, id) => Object.freeze({ topic, broker, id }))));
  }

  /** Lets a function of the program choose a queue. */
  async #choose(topic: unknown, choose: Chooser): Promise<QueueRef> {
    const name = text(topic, "topic");
    let listed = this.#listed.get(name);
    if (listed === undefined || listed.until < performance.now()) {
      const last = listed?.queues;
      // What was known holds while no NameServer answers, as it does for all other sends.
      const queues = this.queues(name).catch((error: unknown) => (isUnknown(error) ? this.#future(name, error) : (last ?? Promise.reject(error))));
      listed = { queues, until: performance.now() + LISTED };
      this.#listed.set(name, listed);
      listed.queues.catch(() => this.#listed.delete(name));
    }
    const queues = await listed.queues;
    const queue = choose(queues);
    if (queue?.broker === undefined) throw new UsageError(`cannot send: the queue function must return one of the ${queues.length} queues passed to it`);
    return queue;
  }

  /** The queues of a topic that its first message makes, where brokers allow that. */
  async #future(topic: string, error: unknown): Promise<readonly QueueRef[]> {
    const queues = await this.queues("TBW102").catch(() => { throw error; });
    return queues.filter(({ id }) => id < NEW_QUEUES).map(({ broker, id }) => ({ topic, broker, id }));
  }

  async recall(topic: string, handle: string): Promise<void> {
    const { recall } = await import("./request.js");
    return recall(this.#client, text(topic, "topic"), text(handle, "handle"));
  }
}

const isUnknown = (error: unknown): boolean => error instanceof SkylarkError && error.codeName === "TOPIC_NOT_EXIST";

/** The same message with a compressed body, if that is shorter. */
async function deflated(letter: Letter): Promise<Letter> {
  const stream = new Blob([letter.body.slice()]).stream().pipeThrough(new CompressionStream("deflate"));
  const body = new Uint8Array(await new Response(stream).arrayBuffer());
  if (body.length >= letter.body.length) return letter;
  return { ...marked(letter, ZLIB, "1"), body };
}

/** The same message with a body that the caller cannot change. */
function copied(letter: Letter): Letter {
  return { ...letter, body: letter.body.slice() };
}

/** The same message with one more property. */
export function marked(letter: Letter, name: string, value: string): Letter {
  const properties = (letter.head.properties ?? "") + (pack({ [name]: value }) ?? "");
  return { ...letter, head: { ...letter.head, properties } };
}

/** Checks a message and lays it out for the module. */
export function letterOf(message: OutgoingMessage, queue?: QueueRef, by?: string): Letter {
  const [broker, id] = placeOf(queue);
  return { head: headOf(message, queue, by), body: bytesOf(message.body), broker, queue: id };
}

function headOf(message: OutgoingMessage, queue: QueueRef | undefined, by: string | undefined): Head {
  const { topic, tag, keys, properties, idempotencyKey } = (message ?? {}) as OutgoingMessage;
  if (typeof topic !== "string") throw new UsageError('invalid message: missing topic; call send({ topic: "orders", body: "hello" })');
  if ("by" in message || "queue" in message) {
    const option = "by" in message ? "by" : "queue";
    throw new UsageError(`invalid message: ${option} is a send option; call send(message, { ${option} })`);
  }
  warnUnknown("message", message, MESSAGE_FIELDS);
  if (queue && queue.topic !== topic) {
    throw new UsageError(`cannot send a message of topic "${topic}" to a queue of topic "${queue.topic}"`);
  }
  const wait = waits(message);
  let all = properties;
  const [chosenBy, idempotent] = [maybe(text, by, "by"), maybe(text, idempotencyKey, "idempotencyKey")];
  if (chosenBy !== undefined) all = { ...all, [BY]: chosenBy };
  if (idempotent !== undefined) all = { ...all, [IDEMPOTENCY_KEY]: idempotent };
  if (wait !== undefined) all = { ...all, ...wait };
  return { topic, tag: maybe(text, tag, "tag"), keys: maybe(keysOf, keys, "keys"), properties: pack(all) };
}

/** Keys as they cross, with blanks between. */
function keysOf(given: unknown): string {
  const keys = (Array.isArray(given) ? given : [given]).map((key) => text(key, "keys"));
  const wrong = keys.find((key) => /\s/.test(key));
  if (wrong !== undefined) {
    throw new UsageError(`invalid key "${wrong}": contains whitespace; pass multiple keys as an array`);
  }
  return keys.join(" ");
}

/** The queue that was chosen, as the module wants it. */
function placeOf(queue: QueueRef | undefined): [broker: string | undefined, id: number] {
  return queue ? [text(queue.broker, "queue.broker"), whole(queue.id, "queue.id")] : [undefined, -1];
}

/** The property that makes the broker hold a message back. */
function waits({ delay, deliverAt, delayLevel }: OutgoingMessage): Record<string, string> | undefined {
  if (delay === undefined && deliverAt === undefined && delayLevel === undefined) return undefined;
  const wanted = Object.entries({ TIMER_DELAY_MS: delay, TIMER_DELIVER_MS: time(deliverAt), DELAY: delayLevel });
  const given = wanted.filter(([, value]) => value !== undefined);
  if (given.length > 1) throw new UsageError("invalid message: conflicting delays; set only one of delay, deliverAt and delayLevel");
  for (const [, value] of given) {
    if (!Number.isSafeInteger(value) || Number(value) < 0) {
      throw new UsageError("invalid delay: expected a non-negative integer for delay (ms) or delayLevel, or a valid Date for deliverAt");
    }
  }
  return Object.fromEntries(given.map(([name, value]) => [name, String(value)]));
}

function bytesOf(body: unknown): Uint8Array {
  if (typeof body === "string") return encoder.encode(body);
  // Only a plain Uint8Array is used as it is: `slice` of a subclass, such as Node's Buffer, may return a view instead of a copy.
  if ((body as object | undefined)?.constructor === Uint8Array) return body as Uint8Array;
  // Told by what they can do: a buffer of another window or test runner is of another class.
  if (ArrayBuffer.isView(body)) return new Uint8Array(body.buffer, body.byteOffset, body.byteLength);
  if (Object.prototype.toString.call(body) === "[object ArrayBuffer]") return new Uint8Array(body as ArrayBuffer);
  throw new UsageError("invalid body: expected a string, Uint8Array or ArrayBuffer; encode other values, for example with JSON.stringify");
}
