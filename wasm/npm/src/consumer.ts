// Messages of one subscription as an async iterator, or for a handler. Asking for the next message acknowledges those handed out
// before it, unless they were settled or held. How many may wait here, which queues are read and what is committed is the core's affair.
//
// A consumer that stops, for whatever reason, hands out no more messages. It leaves its group when the handlers of `run` have finished. After
// that nothing can be acknowledged, and messages that were not are delivered to the group again.

import { duration, maybe, text, time, whole } from "./check.js";
import type { WasmClient } from "./client.js";
import { type SkylarkError, tell, UsageError } from "./errors.js";
import { ReceivedMessage, type Receiver } from "./message.js";
import { disposable } from "./dispose.js";
import type { Consumer, ConsumerOptions, Delivery, Message, QueueRef, RunOptions } from "./types.js";

type Next = IteratorResult<ReceivedMessage, undefined>;

interface Waiter {
  resolve(result: Next): void;
  reject(error: unknown): void;
  /** Asking for the next message does not acknowledge this one. */
  readonly holds: boolean;
}

const DONE: IteratorReturnResult<undefined> = { done: true, value: undefined };
/** The most acknowledgements that are passed to the module in one call. */
const TOGETHER = 64;
/** How long a closing consumer waits for its handlers, ms. There is a limit because a handler may itself wait for the consumer to close. */
const PATIENCE = 5_000;

export class WasmConsumer implements Consumer, Receiver {
  declare readonly [Symbol.asyncDispose]: () => Promise<void>;
  readonly ready: Promise<void>;
  /** Resolves when the group was left. */
  readonly closed: Promise<void>;
  readonly id: number;
  readonly #client: WasmClient;
  readonly #topic: string;
  readonly #group: string;
  readonly #signal: AbortSignal | undefined;
  readonly #retries: number | undefined;
  readonly #allocate: Exclude<ConsumerOptions["allocate"], string | undefined> | undefined;
  readonly #broadcast: boolean;
  #joined!: () => void;
  #never!: (error: unknown) => void;
  #over!: () => void;
  #assigned: readonly QueueRef[] = [];
  #trouble: SkylarkError | undefined;
  /** Came and not handed out; the next one is at #head. */
  #ready: ReceivedMessage[] = [];
  #head = 0;
  /** Messages that were handed out and are acknowledged when the next one is asked for. */
  #inHand: ReceivedMessage[] = [];
  /** Queue numbers and offsets of acknowledged messages that the module has not been told of. */
  readonly #done = new Float64Array(2 * TOGETHER);
  #doneCount = 0;
  #waiters: Waiter[] = [];
  /** The number of handlers of `run` that are running, and the promise that resolves when none is. */
  #working = 0;
  #resting: { readonly over: Promise<void>; readonly end: () => void } | undefined;
  #paused = false;
  /** No more messages are handed out. */
  #stopped = false;
  /** Messages can no longer be acknowledged or given back. */
  #left = false;
  /** What the iteration throws, once, before it is done. */
  #failure: { readonly error: unknown } | undefined;

  constructor(client: WasmClient, topic: string, options: ConsumerOptions) {
    if (typeof topic !== "string" || typeof options?.group !== "string") {
      throw new UsageError('cannot create a consumer: missing topic or group; call consumer("orders", { group: "billing" })');
    }
    const { group, tags = "*", sql, from = "last", prefetch, broadcast = false, ordered = false, retries, allocate = "average", signal } = options;
    signal?.throwIfAborted();
    if (sql !== undefined && options.tags !== undefined) throw new UsageError("cannot create a consumer: both tags and sql are set; use only sql, and filter on TAGS");
    this.#client = client;
    this.#topic = topic;
    this.#allocate = typeof allocate === "function" ? allocate : undefined;
    this.#group = group;
    this.#broadcast = Boolean(broadcast);
    this.#signal = signal;
    this.#retries = maybe(whole, retries, "retries");
    this.ready = new Promise((resolve, reject) => {
      this.#joined = resolve;
      this.#never = reject;
    });
    // Without this, a rejection would end the process of a program that does not use `ready`.
    this.ready.catch(() => undefined);
    this.closed = new Promise((resolve) => {
      this.#over = resolve;
    });
    const filter = sql === undefined ? text(tags ?? "*", "tags") : text(sql, "sql");
    const allocation = typeof allocate === "function" ? "own" : text(allocate, "allocate");
    this.id = client.driver.subscribe(
      group, topic, filter, sql !== undefined, time(from) as string | number, maybe(whole, prefetch, "prefetch"), Boolean(broadcast),
      Boolean(ordered), allocation,
    );
    signal?.addEventListener("abort", this.#abort);
    disposable(this, () => this.close());
  }

  get assigned(): readonly QueueRef[] {
    return this.#assigned;
  }

  get trouble(): SkylarkError | undefined {
    return this.#trouble;
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  next(): Promise<Next> {
    // Setting the length to 0 instead would make the array allocate again for each message.
    for (let message; (message = this.#inHand.pop()) !== undefined; ) ReceivedMessage.passed(message);
    return this.#next(false);
  }

  async return(): Promise<IteratorReturnResult<undefined>> {
    await this.close();
    return DONE;
  }

  async run(handler: (message: Delivery) => unknown, options?: RunOptions): Promise<void> {
    const { concurrency = 1, delay, failed = complain } = options ?? {};
    if (typeof handler !== "function" || typeof failed !== "function") throw new UsageError("invalid handler or failed callback: expected a function");
    const unknown = Object.keys(options ?? {}).find((name) => !["concurrency", "delay", "failed"].includes(name));
    if (unknown !== undefined) {
      throw new UsageError(`unknown run option ${unknown}: expected concurrency, delay or failed; pass other options to consumer()`);
    }
    if (whole(concurrency, "concurrency") < 1) throw new UsageError("invalid concurrency: expected at least 1");
    maybe(duration, delay, "delay");
    const work = async (): Promise<void> => {
      for (let next = await this.#next(true); !next.done; next = await this.#next(true)) {
        const message = next.value;
        this.#working += 1;
        try {
          await handler(message);
          ReceivedMessage.passed(message);
        } catch (error) {
          message.nack({ delay });
          tell(failed, error, message);
        }
        this.#working -= 1;
        if (this.#working === 0) this.#resting?.end();
      }
    };
    await Promise.all(Array.from({ length: concurrency }, work));
  }

  pause(): void {
    this.#paused = true;
  }

  resume(): void {
    this.#paused = false;
    this.#handOut();
  }

  seek(queue: QueueRef, to: bigint | "first" | "last" | Date): void {
    const { topic, broker, id } = queue ?? {};
    const offset = typeof to === "bigint" || typeof to === "number" ? Number(to) : undefined;
    const from = offset === undefined ? (time(to) as string | number) : "first";
    this.tellDone();
    this.#client.run((driver) => driver.seek(this.id, text(topic, "queue.topic"), text(broker, "queue.broker"), whole(id, "queue.id"), offset, from));
    this.#drop((of) => of.topic === topic && of.broker === broker && of.id === id);
  }

  /** The queues that this member takes, by the program's function. */
  share(queues: readonly QueueRef[], members: readonly string[]): readonly QueueRef[] {
    try {
      const share: unknown = this.#allocate?.(queues, members, this.#client.id) ?? [];
      if (!Array.isArray(share)) throw new TypeError("expected an array of queues, returned synchronously");
      return (share as QueueRef[]).map(({ topic, broker, id }) => ({ topic, broker, id }));
    } catch (cause) {
      this.hamper(new UsageError(`no queues assigned for topic "${this.#topic}": the allocate function failed: ${String(cause)}`));
      return [];
    }
  }

  async reply(message: Message, body: Uint8Array | string): Promise<void> {
    const { reply } = await import("./request.js");
    return reply(this.#client, message, body);
  }

  close(): Promise<void> {
    if (!this.#stopped) {
      this.stop();
      const rest = this.rest();
      if (rest === undefined) this.#leave();
      else void rest.then(() => this.#leave());
    }
    return this.closed;
  }

  /** Resolves when no handler of `run` is running, or after `PATIENCE`. Returns undefined if none is running now. */
  rest(): Promise<void> | undefined {
    if (this.#working > 0 && this.#resting === undefined) {
      let end!: () => void;
      const over = new Promise<void>((resolve) => {
        const timer = setTimeout(resolve, PATIENCE);
        end = () => (clearTimeout(timer), resolve());
      });
      this.#resting = { over, end };
    }
    return this.#working > 0 ? this.#resting?.over : undefined;
  }

  #leave(): void {
    if (this.#left) return;
    this.tellDone();
    this.#left = true;
    this.#client.settling?.unsubscribe(this.id);
  }

  /** Messages came. */
  receive(messages: readonly ReceivedMessage[]): void {
    this.#trouble = undefined;
    if (this.#stopped) return;
    this.#ready.push(...messages);
    this.#handOut();
  }

  done(queue: number, offset: number): void {
    if (this.#left) return;
    this.#done[2 * this.#doneCount] = queue;
    this.#done[2 * this.#doneCount + 1] = offset;
    this.#doneCount += 1;
    // Acknowledgements of the same turn of the event loop are passed on together.
    if (this.#doneCount === TOGETHER) this.tellDone();
    else if (this.#doneCount === 1) setTimeout(this.tellDone);
  }

  again(queue: number, offset: number, delay: number | undefined): void {
    if (!this.#left) this.#client.settling?.nack(this.id, queue, offset, delay, this.#retries);
  }

  /** The queues are others now. */
  assign(queues: readonly QueueRef[]): void {
    this.#joined();
    this.#assigned = Object.freeze(queues);
    this.#client.tell({ kind: "assigned", topic: this.#topic, group: this.#group, queues });
    // Whoever came or left may subscribe otherwise. Where the question is refused, nothing is known.
    if (!this.#broadcast) this.#compare().catch(() => undefined);
    // What another member reads now is not handed out here any more. Queues of the group's retry topic are never told.
    const ours = new Set(queues.map(({ broker, id }) => `${id} ${broker}`));
    this.#drop(({ topic, broker, id }) => topic === this.#topic && !ours.has(`${id} ${broker}`) && !ours.has(`-1 ${broker}`));
  }

  /** Tells when the group's members do not subscribe alike: then some messages reach none of them. */
  async #compare(): Promise<void> {
    const { disagreement = [] } = await this.#client.admin.groupMembers(this.#group);
    if (disagreement.length === 0 || this.#stopped) return;
    const what = `subscription conflict in consumer group "${this.#group}": messages can be lost; use the same subscription for all consumers`;
    this.hamper(new UsageError(`${what} (${disagreement.join("; ")})`, -1, "GROUP_DISAGREES"));
  }

  /** Forgets messages that were not handed out. */
  #drop(which: (queue: QueueRef) => boolean): void {
    this.#ready = this.#ready.slice(this.#head).filter(({ queue }) => !which(queue));
    this.#head = 0;
  }

  /** It cannot read for now. */
  hamper(error: SkylarkError): void {
    this.#trouble = error;
    this.#client.tell({ kind: "trouble", topic: this.#topic, group: this.#group, error });
  }

  /** It is over: left, or with the error that made it so. */
  finish(error?: SkylarkError): void {
    if (error !== undefined && !this.#stopped) this.#failure = { error };
    this.stop();
    this.#left = true;
    this.#over();
  }

  readonly #abort = (): void => {
    this.#failure = { error: this.#signal?.reason };
    void this.close();
  };

  /** Passes the collected acknowledgements to the module. */
  readonly tellDone = (): void => {
    const count = this.#doneCount;
    this.#doneCount = 0;
    if (count > 0 && !this.#left) this.#client.settling?.ack(this.id, this.#done.subarray(0, 2 * count));
  };

  #next(holds: boolean): Promise<Next> {
    if (this.#stopped) return this.#last();
    if (!this.#paused && this.#waiters.length === 0) {
      const message = this.#take(holds);
      if (message !== undefined) return Promise.resolve({ done: false, value: message });
    }
    // The module reads more messages after it has been told of these acknowledgements.
    this.tellDone();
    return new Promise((resolve, reject) => this.#waiters.push({ resolve, reject, holds }));
  }

  #take(holds: boolean): ReceivedMessage | undefined {
    const message = this.#ready[this.#head];
    if (message === undefined) return undefined;
    this.#head += 1;
    if (this.#head === this.#ready.length) {
      this.#ready = [];
      this.#head = 0;
    }
    if (!holds) this.#inHand.push(message);
    return message;
  }

  #handOut(): void {
    while (!this.#paused) {
      const waiter = this.#waiters[0];
      const message = waiter === undefined ? undefined : this.#take(waiter.holds);
      if (message === undefined) return;
      this.#waiters.shift()?.resolve({ done: false, value: message });
    }
  }

  /** Lets go of messages and of everyone who waits for one. */
  stop(): void {
    if (this.#stopped) return;
    this.#stopped = true;
    this.#signal?.removeEventListener("abort", this.#abort);
    this.#never(this.#failure?.error ?? new UsageError("cannot join the consumer group: the consumer was closed"));
    this.#assigned = [];
    this.#ready = [];
    this.#head = 0;
    this.#inHand = [];
    for (const { resolve, reject } of this.#waiters.splice(0)) void this.#last().then(resolve, reject);
  }

  /** What `next` answers after the end. */
  #last(): Promise<IteratorReturnResult<undefined>> {
    const failure = this.#failure;
    if (failure === undefined) return Promise.resolve(DONE);
    this.#failure = undefined;
    return Promise.reject(failure.error);
  }
}

function complain(error: unknown, { topic, messageId }: Delivery): void {
  console.error(`handler failed for message ${messageId} of topic "${topic}":`, error);
}
