// Messages of one subscription as an async iterator, or for a handler. Asking for the next message acknowledges those handed out
// before it, unless they were settled or held, or a stream asks. How many may wait here, which queues are read and what is committed is the core's affair.
//
// A consumer that stops hands out no more messages, and returns those that it has buffered. It leaves its group when its handlers have
// finished or the shutdown times out. After that nothing can be acknowledged, and the group receives the unacknowledged messages again.

import { onAbort } from "./abort.js";
import { maybe, text, time, whole } from "./check.js";
import type { WasmClient } from "./client.js";
import { type ConsumerFields, parseSource, type Source, WORKER } from "./consumer-source.js";
import { SkylarkError, tell, UsageError } from "./errors.js";
import { GapQueue } from "./gaps.js";
import { Lease, type Lessee } from "./lease.js";
import { parseLiteNames } from "./lite-name.js";
import { loggable, ReceivedMessage } from "./message.js";
import { disposable } from "./dispose.js";
import { CONSUMER_OPTIONS } from "./option-names.js";
import { ReadAheadDetector } from "./read-ahead.js";
import { isInHandler, type MessageSource, Runner } from "./runner.js";
import { after, CLOSE_TIMEOUT_MS, closeTimeout, Deadline, OptionalPromise, releaseHandler } from "./shutdown.js";
import type {
  BatchContext, CloseOptions, Consumer, ConsumerOptions, ConsumerState, Delivery, Message, QueueRef, RunBatchOptions, RunOptions,
} from "./types.js";
import { warnUnknown } from "./unknown-options.js";
import type { Driver } from "./wasm/client.js";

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
/**
 * The time for which a loop's current message delays the handover of an unordered queue, in ms. The limit is shorter than for a handler, because
 * the application may have stopped asking for messages.
 */
const LOOP_HANDOVER_MS = 3_000;
/** The time within which the application must settle or hold the first message of a stream, in ms. */
const STREAM_ACK_MS = 30_000;
/** The interval between checks of a subscription conflict, in ms. */
const RECHECK_MS = 10_000;

export class WasmConsumer implements Consumer, Lessee {
  declare readonly [Symbol.asyncDispose]: () => Promise<void>;
  readonly ready: Promise<void>;
  /** Resolves when the group was left. */
  readonly closed: Promise<void>;
  /** The consumer's number in the module. Undefined while it waits for a closing consumer of the same group and topic. */
  #id: number | undefined;
  readonly #client: WasmClient;
  readonly #topic: string;
  readonly #group: string;
  readonly #signal: AbortSignal | undefined;
  readonly #ignoreSignal: (() => void) | undefined;
  readonly #retries: number | undefined;
  readonly #allocate: Exclude<ConsumerOptions["allocate"], string | undefined> | undefined;
  readonly #options: Pick<ConsumerFields, "broadcast" | "ordered" | "allocate" | "revoked" | "trouble">;
  readonly #kind: Source["kind"];
  readonly isLiteMember: boolean;
  readonly isWorker: boolean;
  #liteTopics: readonly string[];
  readonly #gaps: GapQueue;
  readonly #joined = new OptionalPromise();
  #over!: () => void;
  #assigned: readonly QueueRef[] = [];
  /** The error that the module reported. */
  #trouble: SkylarkError | undefined;
  /** An error in the consumer's configuration, which this class detects. */
  #misuse: SkylarkError | undefined;
  #recheck: ReturnType<typeof setTimeout> | undefined;
  /** The lease of each queue that has delivered messages, by the queue's number. */
  readonly #leases = new Map<number, Lease>();
  /** Came and not handed out; the next one is at #head. */
  #ready: ReceivedMessage[] = [];
  #head = 0;
  /** Messages that were handed out and are acknowledged when the next one is asked for. */
  #inHand: ReceivedMessage[] = [];
  /** Queue numbers and offsets of acknowledged messages that the module has not been told of. */
  readonly #done = new Float64Array(2 * TOGETHER);
  #doneCount = 0;
  readonly readAhead = new ReadAheadDetector();
  #expectsAck = false;
  #waiters: Waiter[] = [];
  /** The number of messages that runners have taken and not finished. */
  #working = 0;
  readonly #runners: Runner[] = [];
  /** Callbacks of the runners that wait for more messages to fill a batch. */
  readonly #collectors = new Set<(more: boolean) => void>();
  readonly #deadline = new Deadline(() => this.leave());
  /** Whether the shutdown waits for the current message of a loop. */
  #waitsForLoop = false;
  #isClosed = false;
  #paused = false;
  /** No more messages are handed out. */
  #stopped = false;
  /** Messages can no longer be acknowledged or given back. */
  #left = false;
  /** What the iteration throws, once, before it is done. */
  #failure: { readonly error: unknown } | undefined;

  /** `others` are the client's consumers that have not closed. */
  constructor(client: WasmClient, topic: string, options: ConsumerFields, others: readonly WasmConsumer[]) {
    const { kind, group, names, from, offset, stored, tail = 0 } = parseSource(topic, options);
    const { tags = "*", sql, prefetch, broadcast = false, ordered = false, retries, allocate = "average", signal } = options;
    warnUnknown("consumer", options, CONSUMER_OPTIONS);
    signal?.throwIfAborted();
    if (sql !== undefined && options.tags !== undefined) throw new UsageError("cannot create a consumer: both tags and sql are set; use only sql, and filter on TAGS");
    this.#client = client;
    this.#topic = topic;
    this.#allocate = typeof allocate === "function" ? allocate : undefined;
    this.#group = group;
    this.#signal = signal;
    this.#retries = maybe(whole, retries, "retries");
    this.#kind = kind;
    const worker = options[WORKER];
    this.isWorker = worker !== undefined;
    this.isLiteMember = kind === "liteGroup" || kind === "liteWildcard";
    this.#liteTopics = names;
    this.#options = { broadcast, ordered, allocate: this.isLiteMember ? "pop" : allocate, revoked: options.revoked, trouble: options.trouble };
    this.#gaps = new GapQueue(options.gap, {
      isBuffered: (message) => this.#ready.includes(message as ReceivedMessage, this.#head),
      resume: () => this.#handOut(),
    });
    this.ready = this.#joined.promise;
    this.closed = new Promise((resolve) => {
      this.#over = resolve;
    });
    const filter = sql === undefined ? text(tags ?? "*", "tags") : text(sql, "sql");
    const allocation = typeof allocate === "function" ? "own" : text(allocate, "allocate");
    const limits = [maybe(whole, prefetch, "prefetch"), maybe(whole, options.prefetchBytes, "prefetchBytes")] as const;
    const subscribe = (): void => {
      const id = client.run((driver) => driver.subscribe(
        group, topic, filter, sql !== undefined, from, ...limits, Boolean(broadcast), Boolean(ordered), allocation, kind, [...this.#liteTopics], offset, stored, tail,
        this.#retries, options.from === undefined, worker?.concurrency ?? 0, worker?.lease,
      ));
      client.subscribed((this.#id = id), this);
      if (this.#paused) this.pause();
    };
    const isReader = kind === "lite" || options.group === undefined;
    const closing = isReader ? undefined : others.find((other) => other.#group === group && other.#topic === topic && other.#stopped && !other.#left);
    if (closing === undefined) subscribe();
    else void closing.closed.then(() => this.#stopped || subscribe()).catch((error: SkylarkError) => this.finish(error));
    this.#ignoreSignal = signal ? onAbort(signal, this.#abort) : undefined;
    disposable(this, () => this.close());
  }

  get assigned(): readonly QueueRef[] {
    return this.#assigned;
  }

  /** The next offset that a reader of a lite topic will fetch. */
  get position(): number {
    return this.#client.driver.position(this.#id ?? 0);
  }

  get liteTopics(): readonly string[] {
    return this.#liteTopics;
  }

  setLiteTopics(names: readonly string[]): void {
    if (this.#kind !== "liteGroup") throw new UsageError("cannot set the lite topics: the consumer's lite option is not an array; create another consumer");
    if (this.#stopped) throw new UsageError("cannot set the lite topics: the consumer is closed");
    const [id, parsed] = [this.#id, parseLiteNames(names)];
    if (id !== undefined) this.#client.run((driver) => driver.setLiteTopics(id, [...parsed]));
    this.#liteTopics = parsed;
    this.#release(this.#drop((queue) => !parsed.includes(queue.topic.slice(queue.topic.lastIndexOf("$") + 1))));
  }

  /** Handles the broker's notice that another member has taken over a lite topic. */
  revokeLite(name: string): void {
    const { revoked } = this.#options;
    this.#liteTopics = Object.freeze(this.#liteTopics.filter((other) => other !== name));
    if (revoked !== undefined) queueMicrotask(() => tell(revoked, name));
  }

  get trouble(): SkylarkError | undefined {
    return this.#trouble ?? this.#misuse;
  }

  get state(): ConsumerState {
    if (this.#stopped) return this.#isClosed ? "closed" : "closing";
    if (this.trouble !== undefined) return "troubled";
    return this.#joined.isPending ? "starting" : this.#paused ? "paused" : "running";
  }

  /** Whether a handler or a loop that the shutdown waits for is still processing a message. */
  get isBusy(): boolean {
    return !this.#left && (this.#working > 0 || (this.#waitsForLoop && this.#inHand.length > 0));
  }

  [Symbol.asyncIterator](): this {
    // Without a group's offsets, an early acknowledgment loses nothing.
    if (this.#kind !== "lite" && !this.#options.broadcast) this.readAhead.onIterate();
    return this;
  }

  next(): Promise<Next> {
    this.readAhead.onRequest();
    if (this.readAhead.isStream) this.#expectAck(this.#inHand.splice(0)[0]);
    // Setting the length to 0 instead would make the array allocate again for each message.
    for (let message; (message = this.#inHand.pop()) !== undefined; ) ReceivedMessage.passed(message);
    if (this.#stopped) this.#leaveIfIdle();
    return this.#next(false);
  }

  /** Fails the iteration if the application neither settles nor holds the first message that a stream has read. */
  #expectAck(first: ReceivedMessage | undefined): void {
    if (first === undefined || this.#expectsAck) return;
    this.#expectsAck = true;
    const check = (): void => {
      if (!ReceivedMessage.isUnattended(first)) return;
      const error = new UsageError(
        `a stream reads the consumer of topic "${this.#topic}" ahead, so no message is acknowledged automatically; call ack() in the stream's last stage, and hold() first if that can take ${STREAM_ACK_MS / 1000} s`,
      );
      tell(console.error, `skylark-mq: ${error.message}`);
      this.#failure ??= { error };
      void this.close();
    };
    const cancel = after(STREAM_ACK_MS, check);
    void this.closed.then(cancel);
  }

  async return(): Promise<IteratorReturnResult<undefined>> {
    this.#inHand = [];
    await this.close();
    return DONE;
  }

  async run(handler: (message: Delivery) => unknown, options?: RunOptions): Promise<void> {
    const runner = Runner.single(this.#source, this.#client.hooks.consume, handler, options ?? {});
    this.#command((driver, id) => driver.setConcurrency(id, Number(options?.concurrency ?? 1)));
    return this.#start(runner);
  }

  async runBatch(handler: (messages: readonly Delivery[], context: BatchContext) => unknown, options?: RunBatchOptions): Promise<void> {
    return this.#start(Runner.batched(this.#source, this.#client.hooks.consume, handler, options ?? {}));
  }

  async #start(runner: Runner): Promise<void> {
    this.#runners.push(runner);
    await runner.run(this.closed);
    // No runner has received the failure if all handlers outlasted the shutdown.
    await this.#last();
  }

  readonly #source: MessageSource = {
    poll: () => (this.#stopped || this.#paused || this.#waiters.length > 0 ? undefined : this.#take(true)),
    take: () => this.#next(true),
    arrival: (ms) => new Promise((resolve) => {
      if (this.#stopped || ms <= 0) return resolve(false);
      this.tellDone();
      const cancel = after(ms, () => wake(false));
      const wake = (more: boolean): void => {
        cancel();
        this.#collectors.delete(wake);
        resolve(more);
      };
      this.#collectors.add(wake);
    }),
    processed: (count) => {
      this.#working -= count;
      if (this.#stopped) this.#leaveIfIdle();
    },
    warn: (error) => this.#client.tell({ kind: "trouble", topic: this.#topic, group: this.#group, error }),
  };

  pause(): void {
    this.#paused = true;
    this.#command((driver, id) => driver.pause(id, true));
    if (this.#options.allocate === "pop") this.#release(this.#drop(() => true));
  }

  resume(): void {
    if (this.#stopped) return;
    this.#paused = false;
    this.#command((driver, id) => driver.pause(id, false));
    this.#handOut();
  }

  seek(queue: QueueRef, to: bigint | "first" | "last" | Date): void {
    const { topic, broker, id } = queue ?? {};
    const offset = typeof to === "bigint" || typeof to === "number" ? Number(to) : undefined;
    const from = offset === undefined ? (time(to) as string | number) : "first";
    this.tellDone();
    // The module has no consumer 0, so it reports that the queue is not assigned.
    this.#client.run((driver) => driver.seek(this.#id ?? 0, text(topic, "queue.topic"), text(broker, "queue.broker"), whole(id, "queue.id"), offset, from));
    for (const [number, { queue: other }] of this.#leases) {
      if (other.topic === topic && other.broker === broker && other.id === id) this.lose(number);
    }
  }

  /** The queues that this member takes, by the program's function. */
  share(queues: readonly QueueRef[], members: readonly string[]): readonly QueueRef[] {
    try {
      const share: unknown = this.#allocate?.(queues, members, this.#client.id) ?? [];
      if (!Array.isArray(share)) throw new TypeError("expected an array of queues, returned synchronously");
      const copies = (share as QueueRef[]).map(({ topic, broker, id }) => ({ topic, broker, id }));
      if (this.#misuse?.codeName === "USAGE") this.#setMisuse(undefined);
      return copies;
    } catch (cause) {
      this.#setMisuse(new UsageError(`no queues assigned for topic "${this.#topic}": the allocate function failed: ${String(cause)}`));
      return [];
    }
  }

  async reply(message: Message, body: Uint8Array | string): Promise<void> {
    const replied = import("./request.js").then(({ reply }) => reply(this.#client, message, body));
    this.#client.track(replied);
    return replied;
  }

  close(options?: CloseOptions): Promise<void> {
    const timeout = closeTimeout(options);
    this.drain(timeout);
    return isInHandler() && this.isBusy ? releaseHandler(this.closed) : this.closed;
  }

  /** Starts the shutdown. A later call with a `timeout` can shorten it. */
  drain(timeout: number | undefined): void {
    if (timeout !== undefined || !this.#stopped) this.#deadline.add(timeout ?? (this.isWorker ? Infinity : CLOSE_TIMEOUT_MS));
    if (this.isWorker && timeout === undefined && !this.#stopped) {
      const text = `skylark-mq: the worker for topic "${this.#topic}" is still waiting for its jobs; pass a timeout to close(), and do not await it in a handler`;
      void this.closed.then(after(CLOSE_TIMEOUT_MS, () => tell(console.warn, text)));
    }
    this.#waitsForLoop ||= timeout !== undefined;
    this.#stop();
    this.#leaveIfIdle();
  }

  #leaveIfIdle(): void {
    if (!this.isBusy) this.leave();
  }

  /** Ends the shutdown: commits, leaves the group, and aborts the handlers that still run. */
  leave(): void {
    if (this.#left) return;
    this.tellDone();
    if (this.#id === undefined) return this.finish();
    this.#command((driver, id) => driver.unsubscribe(id));
    this.#abandon();
    this.#client.advanceClose();
  }

  #abandon(): void {
    this.#left = true;
    this.#deadline.cancel();
    this.#inHand = [];
    const reason = new SkylarkError("the consumer closed before the message was acknowledged; the group will receive it again", -1, "CLOSED", false);
    for (const lease of this.#leases.values()) lease.end(reason);
    for (const runner of this.#runners.splice(0)) runner.abort(reason);
    this.#leases.clear();
  }

  /** Calls the module, unless the consumer has not joined its group or has left it. */
  #command(command: (driver: Driver, id: number) => void): void {
    const driver = this.#client.settling;
    if (!this.#left && this.#id !== undefined && driver !== undefined) command(driver, this.#id);
  }

  /** Returns the lease for the messages that arrive from a queue now. */
  leaseOf(number: number, queue: QueueRef): Lease {
    let lease = this.#leases.get(number);
    if (lease === undefined) this.#leases.set(number, (lease = new Lease(this, queue)));
    return lease;
  }

  forgetQueue(number: number): void {
    this.#leases.delete(number);
  }

  addGap(queue: QueueRef, from: bigint, to: bigint): void {
    const lite = this.#kind === "lite" ? this.#liteTopics[0] : undefined;
    this.#gaps.add(Object.freeze(loggable({ topic: this.#topic, lite, queue, from, to })), this.#ready.at(-1));
    // Otherwise the gap is reported when the application asks for the next message.
    const isIdle = this.#waiters.length > 0 || (this.#inHand.length === 0 && this.#working === 0);
    if (this.#stopped ? !this.#options.broadcast : isIdle) this.#gaps.reportDue();
  }

  /** Messages came. */
  receive(messages: readonly ReceivedMessage[]): void {
    if (messages[0] === undefined || ReceivedMessage.isLost(messages[0])) return;
    if (this.#stopped || (this.#paused && this.#options.allocate === "pop")) return this.#release(messages);
    this.#ready.push(...messages);
    this.#handOut();
  }

  /** Returns the buffered messages of a queue that moves to another member. The module waits for the others. */
  revoke(number: number): void {
    const queue = this.#leases.get(number)?.queue;
    this.tellDone();
    this.#release(this.#drop((other) => other === queue));
    this.wakeCollectors(false);
    const current = this.#inHand.filter((message) => message.queue === queue);
    if (current.length === 0 || this.#options.ordered) return;
    const timer = setTimeout(() => {
      const unfinished = current.filter((message) => this.#inHand.includes(message));
      this.#release(unfinished);
      for (const message of unfinished) ReceivedMessage.abort(message, lostError(message.queue));
    }, LOOP_HANDOVER_MS);
    (timer as { unref?: () => void }).unref?.();
  }

  /** Drops the buffered messages of a queue that the consumer no longer holds, and aborts the others. */
  lose(number: number): void {
    const lease = this.#leases.get(number);
    if (lease === undefined) return;
    this.#leases.delete(number);
    this.#drop((other) => other === lease.queue);
    lease.end(lostError(lease.queue));
  }

  /** Drops or aborts one message that the consumer no longer holds, and reports the loss. */
  loseJob(queue: QueueRef, offset: bigint, isSkipped: boolean): void {
    const job = `the ${isSkipped ? "message" : "job"} at offset ${offset} of queue ${queue.id} of topic "${queue.topic}" on ${queue.broker}`;
    const error = isSkipped
      ? new SkylarkError(`an operator has skipped ${job}, which is now a dead letter`, -1, "MESSAGE_SKIPPED", false)
      : new SkylarkError(`lost the lease of ${job}, which may run again; check the connection, or use a worker with a longer lease`, -1, "LEASE_LOST", true);
    const isLost = (message: ReceivedMessage): boolean => message.queue === queue && message.offset === offset;
    [this.#ready, this.#head] = [this.#ready.slice(this.#head).filter((message) => !isLost(message)), 0];
    const running = this.#runners.flatMap((runner) => runner.running).filter(isLost);
    ReceivedMessage.release(running);
    for (const message of running) ReceivedMessage.abort(message, error);
    tell(console.warn, `skylark-mq: ${error.message}`);
    this.#source.warn(error);
  }

  #release(messages: readonly ReceivedMessage[]): void {
    if (messages.length > 0) this.#command((driver, id) => driver.release(id, ReceivedMessage.release(messages)));
  }

  done(queue: number, offset: number): void {
    if (this.#left) return;
    this.#done[2 * this.#doneCount] = queue;
    this.#done[2 * this.#doneCount + 1] = offset;
    this.#doneCount += 1;
    // Acknowledgements of the same turn of the event loop are passed on together.
    if (this.#doneCount === TOGETHER) this.tellDone();
    else if (this.#doneCount === 1) this.isWorker ? void Promise.resolve().then(this.tellDone) : setTimeout(this.tellDone);
  }

  again(queue: number, offset: number, delay: number | undefined, error: string, isInvalid: boolean): void {
    this.#command((driver, id) => driver.nack(id, queue, offset, delay, this.#retries, error, isInvalid));
  }

  suspend(queue: number, offset: number, delay: number): void {
    this.#command((driver, id) => driver.suspend(id, queue, offset, delay));
  }

  /** The queues are others now. */
  assign(queues: readonly QueueRef[]): void {
    if (this.#stopped) return;
    this.#joined.resolve();
    this.#assigned = Object.freeze(queues);
    this.#client.tell({ kind: "assigned", topic: this.#topic, group: this.#group, queues });
    // Whoever came or left may subscribe otherwise. Where the question is refused, nothing is known.
    // Broadcast consumers skip the check, because listing all members on each join makes joining a large group quadratic.
    if (!this.#options.broadcast && !this.isLiteMember) this.#compare().catch(() => undefined);
  }

  /** Tells when the group's members do not subscribe alike: then some messages reach none of them. */
  async #compare(): Promise<void> {
    const { disagreement = [] } = await this.#client.admin.groupMembers(this.#group);
    if (this.#stopped) return;
    if (disagreement.length === 0) return this.#misuse?.codeName === "GROUP_DISAGREES" ? this.#setMisuse(undefined) : undefined;
    const what = `subscription conflict in consumer group "${this.#group}": messages can be lost; use the same subscription for all consumers`;
    const message = `${what} (${disagreement.join("; ")})`;
    if (message !== this.#misuse?.message) this.#setMisuse(new UsageError(message, -1, "GROUP_DISAGREES"));
    // The conflict can end without a change in this member's queues.
    clearTimeout(this.#recheck);
    this.#recheck = setTimeout(() => this.#stopped || this.#compare().catch(() => undefined), RECHECK_MS);
    (this.#recheck as { unref?: () => void }).unref?.();
  }

  /** Removes buffered messages and returns them. */
  #drop(which: (queue: QueueRef) => boolean): ReceivedMessage[] {
    const buffered = this.#ready.slice(this.#head);
    this.#ready = buffered.filter(({ queue }) => !which(queue));
    this.#head = 0;
    return buffered.filter(({ queue }) => which(queue));
  }

  /** Records the error that the module reported, or with `undefined`, that its cause is gone. */
  hamper(error: SkylarkError | undefined): void {
    this.#trouble = error;
    this.#tellTrouble(error);
  }

  #setMisuse(error: SkylarkError | undefined): void {
    this.#misuse = error;
    this.#tellTrouble(error);
  }

  #tellTrouble(error: SkylarkError | undefined): void {
    const [listener, trouble] = [this.#options.trouble, this.trouble];
    if (listener !== undefined) queueMicrotask(() => tell(listener, trouble));
    if (error !== undefined) this.#source.warn(error);
    else if (this.trouble === undefined) this.#client.tell({ kind: "recovered", topic: this.#topic, group: this.#group });
  }

  /** It is over: left, or with the error that made it so. */
  finish(error?: SkylarkError): void {
    if (error !== undefined && !this.#stopped) this.#failure = { error };
    this.#left = this.#isClosed = true;
    this.#stop();
    this.#abandon();
    this.#over();
    this.#client.forget(this);
  }

  readonly #abort = (): void => {
    this.#failure = { error: this.#signal?.reason };
    void this.close();
  };

  /** Passes the collected acknowledgements to the module. */
  readonly tellDone = (): void => {
    const count = this.#doneCount;
    this.#doneCount = 0;
    if (count > 0) this.#command((driver, id) => driver.ack(id, this.#done.subarray(0, 2 * count)));
  };

  #next(holds: boolean): Promise<Next> {
    if (this.#stopped) return this.#last();
    if (!this.#paused && this.#waiters.length === 0) {
      const message = this.#take(holds);
      if (message !== undefined) return Promise.resolve({ done: false, value: message });
    }
    // The module reads more messages after it has been told of these acknowledgements.
    if (!this.isWorker) this.tellDone();
    return new Promise((resolve, reject) => this.#waiters.push({ resolve, reject, holds }));
  }

  #take(holds: boolean): ReceivedMessage | undefined {
    if (this.#gaps.reportDue()) return undefined;
    const message = this.#ready[this.#head];
    if (message === undefined) return undefined;
    this.#head += 1;
    if (this.#head === this.#ready.length) {
      this.#ready = [];
      this.#head = 0;
    }
    if (holds) this.#working += 1;
    else this.#inHand.push(message);
    return message;
  }

  #handOut(): void {
    while (!this.#paused) {
      const waiter = this.#waiters[0];
      const message = waiter === undefined ? undefined : this.#take(waiter.holds);
      if (message === undefined) break;
      this.#waiters.shift()?.resolve({ done: false, value: message });
    }
    this.wakeCollectors(true);
  }

  wakeCollectors(more: boolean): void {
    if (this.#collectors.size > 0) for (const wake of [...this.#collectors]) wake(more);
  }

  /** Lets go of messages and of everyone who waits for one. */
  #stop(): void {
    if (this.#stopped) return;
    this.#stopped = true;
    this.#ignoreSignal?.();
    this.#joined.reject(this.#failure?.error ?? new UsageError("cannot join the consumer group: the consumer was closed"));
    this.#assigned = [];
    clearTimeout(this.#recheck);
    this.#command((driver, id) => driver.beginClose(id));
    this.#release(this.#drop(() => true));
    // A group commits its position after a gap, so no later consumer would report it.
    if (!this.#options.broadcast) this.#gaps.reportDue();
    this.wakeCollectors(false);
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

function lostError({ topic, broker, id }: QueueRef): SkylarkError {
  return new SkylarkError(`the consumer no longer holds this message of queue ${id} of topic "${topic}" on ${broker}; stop processing it`, -1, "QUEUE_LOST", true);
}
