// Sends messages: arguments laid out for the module. Everything about sending (which queue, retries, ids, limits)
// is the core's.

import { duration, maybe, text, time, whole } from "./check.js";
import { SkylarkError, UsageError } from "./errors.js";
import { LITE_TOPIC, parseLiteName } from "./lite-name.js";
import { IDEMPOTENCY_KEY, pack } from "./message.js";
import { BATCH_OPTIONS, hasOnlyCommonFields, MESSAGE_FIELDS, PRODUCER_OPTIONS, REQUEST_OPTIONS, SEND_OPTIONS, TRANSACTION_OPTIONS } from "./option-names.js";
import { abortable, guard, type Outgoing, type WasmClient } from "./client.js";
import { SendOrder } from "./send-order.js";
import type {
  Message, OutgoingMessage, Producer, ProducerOptions, QueueRef, RequestOptions, SendOptions, SendResult, TransactionOptions,
} from "./types.js";
import { warnUnknown } from "./unknown-options.js";
import type { Driver, Head } from "./wasm/client.js";

const encoder = new TextEncoder();
/** Names of properties that tell the module how to send a message: the key that chooses the queue; the group of the transaction that the
 * message begins; that the body is compressed. */
const HALF = "\u0003half";
export const ZLIB = "\u0003zlib";
export const BY = "\u0003by";
const DEDUP = "\u0003dedup";

/** How long the list of a topic's queues is used before it is asked for again, ms. The module does the same. */
const LISTED = 30_000;

/** A topic that a first message makes has so many queues on each broker. */
const NEW_QUEUES = 4;

/** A batch of at most this many bytes always fits into one request. */
const MAX_BATCH_BYTES = 4 << 20;
/** An upper bound on the bytes that the module adds to each message of a batch. */
const ENTRY_OVERHEAD = 128;

/** The messages of a batch, as the module takes them. */
interface Batch {
  readonly heads: Head[];
  bodies: Uint8Array[];
}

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
  readonly id: number;
  readonly #group: string;
  readonly #timeout: number | undefined;
  readonly #compress: number | undefined;
  readonly #order = new SendOrder();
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
    this.#timeout = limits[0];
    this.id = client.run((driver) => driver.producer(this.#group, ...limits, check !== undefined));
    if (check !== undefined) client.checks.set(this.#group, check);
  }

  send(message: OutgoingMessage, options?: SendOptions & { oneway?: false | undefined; until?: "stored" | undefined }): Promise<SendResult>;
  send(message: OutgoingMessage, options: SendOptions & ({ oneway: true } | { until: "kept" })): Promise<void>;
  send(message: OutgoingMessage, options?: SendOptions): Promise<SendResult | void> {
    try {
      this.#client.admit();
      const { signal, oneway = false, until = "stored", by, queue, dedupKey } = options ?? {};
      if (options !== undefined) checkOptions("send", options, SEND_OPTIONS);
      let letter = letterOf(message, typeof queue === "function" ? undefined : queue, by);
      const outbox = this.#client.outbox;
      if (dedupKey !== undefined) {
        if (outbox !== undefined) throw new UsageError("cannot send with dedupKey: an outbox repeats sends itself; remove the option");
        if (!/^[^\p{Cc}\p{Cs}]+$/u.test(text(dedupKey, "dedupKey")) || encoder.encode(dedupKey).length > 255) {
          throw new UsageError("invalid dedupKey: use 1 to 255 bytes of valid Unicode, without control characters");
        }
        letter = marked(letter, DEDUP, dedupKey);
      }
      if (outbox === undefined && until !== "stored") {
        throw new UsageError('cannot send: until: "kept" requires an outbox; connect with { outbox: true }');
      }
      const leave = (letter: Letter): Promise<SendResult | void> => {
        if (outbox === undefined || oneway) return this.submit(letter, signal, Boolean(oneway));
        if (letter.broker !== undefined && message.lite !== undefined) throw new UsageError("a message for a lite topic cannot be sent to a chosen queue");
        guard(() => this.#client.settling?.checkSend(this.id, letter.head, letter.body));
        return outbox.send(this.#group, letter, until, signal, this.#timeout);
      };
      const compresses = this.#compress !== undefined && letter.body.length >= this.#compress;
      if (!compresses && typeof queue !== "function" && this.#order.pending === undefined) return leave(letter);
      const sent = this.#order.enqueue(this.#prepare(copied(letter), compresses, queue), leave);
      this.#client.track(this.#order.pending);
      return signal ? abortable(sent, signal) : sent;
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /** Runs the asynchronous steps before a send: calls the queue function, and compresses the body. */
  async #prepare(letter: Letter, compresses: boolean, choose: SendOptions["queue"]): Promise<Letter> {
    if (typeof choose === "function") {
      const [broker, queue] = placeOf(await this.#choose(letter.head.topic, choose));
      letter = { ...letter, broker, queue };
    }
    return compresses ? deflated(letter) : letter;
  }

  /** Sends a message past the outbox. */
  submit(letter: Letter, signal?: AbortSignal, oneway = false): Promise<SendResult> {
    return this.#client.send(signal, new Single(this.id, letter, oneway));
  }

  async sendBatch(messages: readonly OutgoingMessage[], options: Omit<SendOptions, "oneway" | "until" | "dedupKey"> = {}): Promise<SendResult[]> {
    const { signal, by } = options;
    this.#client.admit();
    checkOptions("sendBatch", options, BATCH_OPTIONS);
    if (!Array.isArray(messages)) throw new UsageError("invalid batch: expected an array of messages");
    const { queue } = options;
    const fixed = typeof queue === "function" ? undefined : queue;
    const batch = { heads: messages.map((message) => headOf(message, fixed, by)), bodies: messages.map(({ body }) => bytesOf(body)) };
    const fits = maxSize(batch) <= MAX_BATCH_BYTES;
    if (fits && typeof queue !== "function" && this.#order.pending === undefined) return this.#submitBatch(batch, fixed, signal);
    batch.bodies = batch.bodies.map((body) => body.slice());
    const chosen = typeof queue === "function" ? this.#choose(batch.heads[0]?.topic, queue) : fixed;
    const sent = fits
      ? this.#order.enqueue(chosen, (to) => this.#submitBatch(batch, to, signal))
      : this.#order.exclusive(chosen, (to) => this.#submitInParts(batch, to, signal));
    this.#client.track(this.#order.pending);
    return signal ? abortable(sent, signal) : sent;
  }

  /** Sends a batch in one request. */
  #submitBatch(batch: Batch, queue: QueueRef | undefined, signal: AbortSignal | undefined): Promise<SendResult[]> {
    const [broker, id] = placeOf(queue);
    return this.#client.send<SendResult[]>(signal, {
      start: (driver) => driver.sendBatch(this.id, batch.heads, batch.bodies, broker, id),
      keep: () => void (batch.bodies = batch.bodies.map((body) => body.slice())),
      answer: (results) => results,
    });
  }

  /** Sends a batch in as many requests as it needs. All parts go to the queue that stored the first one. */
  async #submitInParts({ heads, bodies }: Batch, queue: QueueRef | undefined, signal: AbortSignal | undefined): Promise<SendResult[]> {
    let results: SendResult[] = [];
    for (let count = heads.length; results.length < heads.length; ) {
      const [first, end] = [results.length, results.length + count];
      const part = { heads: heads.slice(first, end), bodies: bodies.slice(first, end) };
      try {
        results = results.concat(await this.#submitBatch(part, results[0]?.queue ?? queue, signal));
      } catch (error) {
        if (!(error instanceof UsageError && error.codeName === "BATCH_TOO_LARGE") || count === 1) throw error;
        count = Math.ceil(count / 2);
      }
    }
    return results;
  }

  async transaction<T>(message: OutgoingMessage, work: (sent: SendResult) => T | Promise<T>, options?: TransactionOptions): Promise<T> {
    checkOptions("transaction", options, TRANSACTION_OPTIONS);
    if (typeof work !== "function") throw new UsageError("invalid transaction callback: expected a function");
    const letter = copied(marked(letterOf(message, undefined, options?.by), HALF, this.#group));
    return this.#client.transact(async () => {
      const { transact } = await import("./transaction.js");
      return transact(this.#client, this.#group, () => this.submit(letter), work);
    });
  }

  async request(message: OutgoingMessage, options: RequestOptions = {}): Promise<Message> {
    this.#client.admit();
    checkOptions("request", options, REQUEST_OPTIONS);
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
    checkTopic(name, queue);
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

/** Ignoring a misplaced `lite` would send the message to every reader of the topic, so that is an error instead of a warning. */
function checkOptions(call: string, options: object | undefined, known: readonly string[]): void {
  if ((options as Pick<OutgoingMessage, "lite"> | undefined)?.lite !== undefined) {
    throw new UsageError(`invalid ${call} option: lite is a message field; write { topic, lite, body }`);
  }
  if (call !== "send" && (options as SendOptions | undefined)?.dedupKey !== undefined) {
    throw new UsageError(`invalid ${call} option: only send() takes a dedupKey; send the messages with send(), or remove the option`);
  }
  warnUnknown(call, options, known);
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
  const { topic, lite, tag, keys, properties, idempotencyKey, priority } = (message ?? {}) as OutgoingMessage;
  if (typeof topic !== "string") throw new UsageError('invalid message: missing topic; call send({ topic: "orders", body: "hello" })');
  if ("by" in message || "queue" in message) {
    const option = "by" in message ? "by" : "queue";
    throw new UsageError(`invalid message: ${option} is a send option; call send(message, { ${option} })`);
  }
  if (!hasOnlyCommonFields(message)) warnUnknown("message", message, MESSAGE_FIELDS);
  if (queue) checkTopic(topic, queue);
  const wait = waits(message);
  let all = properties;
  const [chosenBy, idempotent] = [maybe(text, by, "by"), maybe(text, idempotencyKey, "idempotencyKey")];
  if (chosenBy !== undefined) all = { ...all, [BY]: chosenBy };
  if (idempotent !== undefined) all = { ...all, [IDEMPOTENCY_KEY]: idempotent };
  if (lite !== undefined) all = { ...all, [LITE_TOPIC]: parseLiteName(lite) };
  if (priority !== undefined) all = { ...all, _SYS_MSG_PRIORITY_: String(whole(priority, "priority")) };
  if (wait !== undefined) all = { ...all, ...wait };
  return { topic, tag: maybe(text, tag, "tag"), keys: maybe(keysOf, keys, "keys"), properties: pack(all) };
}

function checkTopic(topic: string, queue: QueueRef): void {
  if (queue.topic !== topic) throw new UsageError(`cannot send a message of topic "${topic}" to a queue of topic "${queue.topic}"`);
}

/** Returns an upper bound on the encoded size of a batch. A UTF-16 code unit takes at most 3 bytes in UTF-8. */
function maxSize({ heads, bodies }: Batch): number {
  let size = 0;
  for (const { tag = "", keys = "", properties = "" } of heads) size += ENTRY_OVERHEAD + 3 * (tag.length + keys.length + properties.length);
  for (const body of bodies) size += body.length;
  return size;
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
  const wanted = Object.entries({ TIMER_DELAY_MS: typeof delay === "number" && delay > 0 ? Math.ceil(delay) : delay, TIMER_DELIVER_MS: time(deliverAt), DELAY: delayLevel });
  const given = wanted.filter(([, value]) => value !== undefined);
  if (given.length > 1) throw new UsageError("invalid message: conflicting delays; set only one of delay, deliverAt and delayLevel");
  for (const [, value] of given) {
    if (!Number.isSafeInteger(value) || Number(value) < 0) {
      throw new UsageError("invalid delay: expected a non-negative integer for delay (ms) or delayLevel, or a valid Date for deliverAt, which may be in the past");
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
