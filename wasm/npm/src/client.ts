// One client over one driver of the wasm module: what the module reports finds the promise, the consumer or the
// caller that waits for it.
//
// Must stay true: every promise that was handed out settles, at the latest when the client closes or the module
// breaks. The module calls in here while it is not busy, so anything may be called from here; only `dial` may come
// within a command.

import { onAbort } from "./abort.js";
import { WasmAdmin } from "./admin.js";
import { Calls } from "./calls.js";
import { CodecLoader } from "./codecs.js";
import { WasmConsumer } from "./consumer.js";
import type { AnyConsumerOptions } from "./consumer-source.js";
import { disposable } from "./dispose.js";
import { errorFrom, type Failure, SkylarkError, tell, TimeoutError, UsageError } from "./errors.js";
import type { JobWorker, JobWorkerOptions } from "./job-types.js";
import { startWorker } from "./job-worker.js";
import type { ParsedHooks } from "./hooked-producer.js";
import { type Client as Glue, listeners } from "./load.js";
import { readMessages, type ReceivedMessage, Sent } from "./message.js";
import type { KeptOutbox } from "./outbox/index.js";
import { deferIfHidden, onPageWake } from "./page-timers.js";
import { Parcel } from "./parcel.js";
import { WasmProducer } from "./producer.js";
import { isInHandler } from "./runner.js";
import { CLOSE_TIMEOUT_MS, closeTimeout, Deadline, releaseHandler } from "./shutdown.js";
import type { TokenSource } from "./token.js";
import type { AdminRequest, Driver, DriverOptions, Host } from "./wasm/client.js";
import type {
  Admin, Client, ClientEvent, ClientState, CloseOptions, Consumer, Delivery, LiteGroupConsumer, Message, Producer, ProducerOptions, QueueRef, SendResult,
} from "./types.js";

/** The consumer numbers of messages that are no consumer's: found by a query, answers to requests, transactions whose end a broker asks for. */
const [QUERY, REPLIES, CHECKS, KEYS] = [0xffffffff, 0xfffffffe, 0xfffffffd, 0xfffffffc];
/** The call number under which the module reports the result of `refreshToken`. */
const REFRESH_CALL = 0;

/** Its `then` schedules a microtask, which takes less time in Node than `queueMicrotask`. */
const RESOLVED = Promise.resolve();

interface Waiting<T> {
  resolve(value: T): void;
  reject(error: unknown): void;
}

/** Converts the response to an admin request. The parcel is a view of the module's memory, so it cannot be read later. */
export type Read<T> = (parcel: Parcel, found: readonly ReceivedMessage[]) => T;

/** An admin request that has no response yet. */
interface Ask extends Waiting<unknown> {
  readonly read: Read<unknown> | undefined;
}

/** A send that a producer has prepared. */
export interface Outgoing<T> {
  /** Passes it to the module and returns the number of the call. */
  start(driver: Driver): number;
  /** Copies the body, because the send has to wait and the caller may change its buffer meanwhile. */
  keep(): void;
  /** What the caller gets, given a result for each message. */
  answer(results: SendResult[]): T;
}

interface Send extends Waiting<unknown> {
  readonly what: Outgoing<unknown>;
  /** Its number, once it is under way. */
  call: number | undefined;
}

export class WasmClient implements Client {
  declare readonly [Symbol.asyncDispose]: () => Promise<void>;
  readonly admin: Admin = new WasmAdmin(this);
  readonly closed: Promise<void>;
  readonly #driver: Driver;
  readonly #sends = new Calls<Send>();
  /** Sends that wait for earlier ones to end, because the limit is reached. They start in their order. */
  readonly #line = new Set<Send>();
  readonly #asks = new Map<number, Ask>();
  /** The consumers that have subscribed, by their number in the module. */
  readonly #consumers = new Map<number, WasmConsumer>();
  /** All consumers that have not closed. */
  readonly #open = new Set<WasmConsumer>();
  readonly #over: Waiting<void>;
  /** `close` was called. */
  #closing = false;
  /** The client is closing and its handlers have finished, so it refuses new sends. */
  #draining = false;
  /** The number of accepted operations that are not in `#sends` or `#line`. See `track`. */
  #tracked = 0;
  #transacting = 0;
  #isOutboxClosing = false;
  readonly #deadline = new Deadline(() => this.#leave());
  /** The request that `state` started in order to reconnect. */
  #probe: Promise<unknown> | undefined;
  /** The module accepts no more commands. */
  #left = false;
  #ended = false;

  /** The name of this client among the members of its groups. */
  readonly id: string;
  /** What waits for the network, if there is an outbox. */
  outbox: KeptOutbox | undefined;
  subject: string | undefined;
  tokens: TokenSource | undefined;
  /** The last warning about tokens. Repeated attempts usually fail for the same reason. */
  #tokenWarning: string | undefined;
  /** The last call of `refreshToken`. The module handles one at a time. */
  #refreshing: Promise<void> = RESOLVED;
  /** The addresses that have accepted a connection. */
  readonly #reached = new Set<string>();
  /** The validated `hooks` option. */
  hooks: ParsedHooks = {};
  readonly codecs = new CodecLoader();
  /** By producer group: the functions that say how transactions ended. */
  readonly checks = new Map<string, NonNullable<ProducerOptions["check"]>>();
  /** How transactions of this client ended, by the ids of their messages, until a broker has confirmed it; undefined while they run. */
  readonly transactions = new Map<string, boolean | undefined>();
  /** By the id of a request: takes its answer. */
  readonly requests = new Map<string, (answer: Message) => void>();
  #talker: WasmProducer | undefined;
  /** Stops to listen for the network. */
  readonly #deaf: () => void;

  /** The listener for events, if the program gave one. */
  readonly #on: ((event: ClientEvent) => void) | undefined;

  /** `advice` is what else may be wrong when there is no connection. */
  constructor(
    glue: Glue, options: DriverOptions, dial: (address: string) => object, advice: string, on: ((event: ClientEvent) => void) | undefined,
  ) {
    this.#on = on;
    let over: Waiting<void> | undefined;
    this.closed = new Promise((resolve, reject) => {
      over = { resolve, reject };
    });
    // Whoever does not look at it is not to be killed by it.
    this.closed.catch(() => undefined);
    this.#over = over as unknown as Waiting<void>;
    this.id = options.clientId;
    this.#driver = guard(() => new glue.Driver(options, this.#host(dial, advice)));
    listeners.add(this.#broke);
    this.#deaf = onPageWake(() => {
      this.settling?.wake();
      this.outbox?.wake();
    });
    disposable(this, () => this.close());
  }

  /** Calls the listener in a later microtask, because it may give commands while the module is still in the call that led here. */
  tell(event: ClientEvent): void {
    const on = this.#on;
    if (on !== undefined) queueMicrotask(() => tell(on, event));
  }

  /** The driver, for commands. Throws when the client is closed. */
  get driver(): Driver {
    if (this.#left) throw closedError();
    return this.#driver;
  }

  get state(): ClientState {
    if (this.#closing) return this.#ended ? "closed" : "closing";
    if (this.#driver.isConnected()) return [...this.#open].some(({ trouble }) => trouble !== undefined) ? "degraded" : "connected";
    // An idle client reconnects only when it has a request to send.
    this.#probe ??= this.reach().catch(() => undefined).then(() => (this.#probe = undefined));
    return "disconnected";
  }

  /** Resolves when a NameServer has responded. A token's role usually lacks the permission to list the cluster. */
  reach(signal?: AbortSignal): Promise<unknown> {
    return this.ask({ op: this.tokens === undefined ? "clusters" : "connect" }, signal);
  }

  refreshToken(): Promise<void> {
    const refresh = async (): Promise<void> => {
      if (this.tokens === undefined) throw new UsageError("cannot refresh the token: connect with the token option");
      this.admit();
      // Only signing out is not retryable.
      const token = await this.tokens.refresh().catch((error: SkylarkError) => (error.retryable ? Promise.reject(error) : this.closed));
      if (token === undefined) return;
      this.driver.refreshToken(token);
      await new Promise((resolve, reject) => this.#asks.set(REFRESH_CALL, { read: undefined, resolve, reject }));
    };
    return (this.#refreshing = this.#refreshing.then(refresh, refresh));
  }

  /** Throws if the client accepts no new sends. A closing client accepts them while its handlers run. */
  admit(): void {
    if (this.#draining || this.#left) throw closedError();
  }

  /** Makes `close` wait for an accepted operation that has not reached `send` yet, or that continues after it. */
  track(operation: Promise<unknown> | undefined): void {
    const done = (): void => {
      this.#tracked -= 1;
      this.advanceClose();
    };
    this.#tracked += 1;
    Promise.resolve(operation).then(done, done);
  }

  /** Runs a transaction. `close` waits for it as for a handler. Only a handler may start one while the client is closing. */
  async transact<T>(transaction: () => Promise<T>): Promise<T> {
    if (this.#closing && !this.#hasBusyConsumer()) throw closedError();
    this.#transacting += 1;
    try {
      return await transaction();
    } finally {
      this.#transacting -= 1;
      this.advanceClose();
    }
  }

  #hasBusyConsumer(): boolean {
    return [...this.#open].some(({ isBusy }) => isBusy);
  }

  /** Gives the module a command. What it refuses is thrown as an error of this package. */
  run<T>(command: (driver: Driver) => T): T {
    return guard(() => command(this.driver));
  }

  /** The driver, for acknowledging messages: that stays possible while handlers finish. */
  get settling(): Driver | undefined {
    return this.#left ? undefined : this.#driver;
  }

  /** Sends requests and answers, past the outbox. */
  get talker(): WasmProducer {
    return (this.#talker ??= new WasmProducer(this, { group: "SKYLARK_REPLY" }));
  }

  producer(options: ProducerOptions = {}): Producer {
    this.admit();
    const producer = guard(() => new WasmProducer(this, options));
    return this.hooks.wrap?.(producer) ?? producer;
  }

  consumer(topic: string, options: AnyConsumerOptions): LiteGroupConsumer {
    if (this.#closing) throw closedError();
    const consumer = guard(() => new WasmConsumer(this, topic, options, [...this.#open]));
    this.#open.add(consumer);
    // The overloads of `Client.consumer` hide the parts that apply only to lite groups.
    return consumer as Consumer as LiteGroupConsumer;
  }

  worker(topic: string, handler: (job: Delivery) => unknown, options?: JobWorkerOptions): JobWorker {
    return startWorker(this, topic, handler, options);
  }

  subscribed(id: number, consumer: WasmConsumer): void {
    this.#consumers.set(id, consumer);
  }

  forget(consumer: WasmConsumer): void {
    this.#open.delete(consumer);
  }

  close(options?: CloseOptions): Promise<void> {
    const timeout = closeTimeout(options);
    // The default timeout starts when the running jobs have finished.
    const workers = [...this.#open].filter((consumer) => consumer.isWorker && timeout === undefined);
    if (workers.length > 0) void Promise.all(workers.map((worker) => worker.closed)).then(() => this.#deadline.add(CLOSE_TIMEOUT_MS));
    else if (timeout !== undefined || !this.#closing) this.#deadline.add(timeout ?? CLOSE_TIMEOUT_MS);
    // `#closing` is set last, so that `advanceClose` waits until every consumer knows the timeout.
    for (const consumer of [...this.#open]) consumer.drain(timeout);
    this.#closing = true;
    this.advanceClose();
    return isInHandler() && !this.#left ? releaseHandler(this.closed) : this.closed;
  }

  /** Continues the shutdown: waits for the handlers, then for the accepted sends, and then closes the module's client. */
  advanceClose(): void {
    if (!this.#closing || this.#left) return;
    if (!this.#draining) {
      if (this.#transacting > 0 || this.#hasBusyConsumer()) return;
      this.#draining = true;
    }
    if (this.#tracked > 0) return;
    if (this.outbox !== undefined && !this.#isOutboxClosing) {
      this.#isOutboxClosing = true;
      return this.track(this.outbox.close());
    }
    if (this.#sends.size === 0 && this.#line.size === 0) this.#leave();
  }

  #leave(): void {
    if (this.#left) return;
    this.#deadline.cancel();
    // Prevents `consumer.leave` from calling this method again.
    this.#tracked += 1;
    for (const consumer of [...this.#open]) consumer.leave();
    this.#left = true;
    this.outbox?.close();
    // Only a shutdown that timed out has unfinished sends.
    const late = new TimeoutError("the client closed before the send completed, so the message may not be stored; raise the timeout of close()", -1, "CLOSED", true);
    for (const send of [...this.#sends.takeAll(), ...this.#line]) {
      if (send.call !== undefined) this.#driver.cancel(send.call);
      send.reject(late);
    }
    this.#line.clear();
    this.#driver.close();
  }

  /** Closes without a word to anyone. */
  abandon(error: unknown): void {
    this.#closing = true;
    this.#end(error);
  }

  /** Starts a send, or lets it wait for its turn. Creates one promise and none for each function on the way, since there is a send for each message. */
  send<T>(signal: AbortSignal | undefined, what: Outgoing<T>): Promise<T> {
    let send: Send | undefined;
    const results = new Promise<T>((resolve, reject) => {
      signal?.throwIfAborted();
      send = { what, call: undefined, resolve: resolve as Waiting<unknown>["resolve"], reject };
      if (this.#line.size > 0 || !this.#begin(send)) {
        what.keep();
        this.#line.add(send);
      }
    });
    if (!signal) return results;
    return abortable(results, signal, () => {
      if (send === undefined || this.#line.delete(send) || send.call === undefined || !this.#sends.take(send.call)) return;
      this.#driver.cancel(send.call);
      // In a later microtask, because the same signal may abort the sends that wait.
      queueMicrotask(() => this.#goOn());
    });
  }

  /** Starts a send. Returns false if the limit is reached. */
  #begin(send: Send): boolean {
    try {
      send.call = guard(() => send.what.start(this.driver));
    } catch (error) {
      if (error instanceof SkylarkError && error.codeName === "OVERLOADED" && this.#sends.size > 0) return false;
      throw error;
    }
    this.#sends.add(send.call, send);
    return true;
  }

  /** Starts waiting sends, as many as the limit allows, after others have ended. */
  #goOn(): void {
    for (const send of this.#line) {
      try {
        if (!this.#begin(send)) return;
      } catch (error) {
        send.reject(error);
      }
      this.#line.delete(send);
    }
    this.advanceClose();
  }

  /** Sends an admin request. The promise resolves with the return value of `read`. */
  async ask<T>(request: AdminRequest, signal?: AbortSignal, read?: Read<T>): Promise<T> {
    signal?.throwIfAborted();
    const call = guard(() => this.driver.admin(request));
    const answer = new Promise<unknown>((resolve, reject) => this.#asks.set(call, { read, resolve, reject })) as Promise<T>;
    return !signal ? answer : abortable(answer, signal, () => void this.#asks.delete(call));
  }

  #host(dial: (address: string) => object, advice: string): Host {
    const known = new Map<number, QueueRef>();
    // The module introduces a queue before it uses its number.
    const queueOf = (number: number): QueueRef => known.get(number) as QueueRef;
    let found: ReceivedMessage[] = [];
    return {
      dial: (address) => this.#watch(address, dial(address)),
      flush: () => this.#consumers.forEach((consumer) => consumer.tellDone()),
      turnLater: () => void RESOLVED.then(this.#turn),
      deferTimer: () => deferIfHidden(() => this.#ended || this.#driver.fireTimer()),
      // `#end` closes the connections, which must wait until the module has returned from its current turn.
      closed: () => void RESOLVED.then(() => this.#end()),
      queue: (number, topic, broker, id) => void known.set(number, Object.freeze({ topic, broker, id })),
      forgetQueue: (consumer, number) => {
        known.delete(number);
        this.#consumers.get(consumer)?.forgetQueue(number);
      },
      tokenNeeded: () => this.tokens?.provide((text, isToken) => {
        // A closing client still needs tokens, to commit its offsets.
        if (!this.#ended) this.#driver.provideToken(text, isToken);
      }),
      tokenFailed: ({ message }) => {
        // Until the subject is known, `connect` reports the error.
        if (this.subject === undefined || this.#closing) return;
        if (message !== this.#tokenWarning) tell(console.warn, `skylark-mq: ${message}`);
        this.#tokenWarning = message;
      },
      sent: (texts, numbers) => {
        const parcel = new Parcel(texts, numbers);
        const read = (): SendResult => new Sent(parcel, queueOf(parcel.number()));
        while (!parcel.isEmpty) {
          const send = this.#sends.take(parcel.number());
          const results = parcel.each(read);
          send?.resolve(send.what.answer(results));
        }
        this.#goOn();
      },
      sendFailed: (call, failure) => {
        this.#sends.take(call)?.reject(errorFrom(failure));
        this.#goOn();
      },
      laneResponded: (call, body) => {
        this.#sends.take(call)?.resolve(body.slice());
        this.#goOn();
      },
      answered: (call, texts, numbers) => {
        const ask = take(this.#asks, call);
        const answer = ask?.read?.(new Parcel(texts, numbers), found);
        ask?.resolve(found.length === 0 ? answer : (this.codecs.loading?.then(() => answer) ?? answer));
        found = [];
      },
      askFailed: (call, failure) => take(this.#asks, call)?.reject(errorFrom(failure)),
      messages: (consumer, queue, texts, numbers, bodies) => {
        const receiver = this.#consumers.get(consumer);
        if (receiver === undefined && consumer < CHECKS) return;
        const batch = readMessages(queue, queueOf(queue), new Parcel(texts, numbers), bodies, receiver?.leaseOf(queue, queueOf(queue)), this.codecs);
        if (consumer === QUERY) return void found.push(...batch);
        this.codecs.whenLoaded(() => {
          if (receiver !== undefined) receiver.receive(batch);
          else if (consumer === REPLIES) batch.forEach((answer) => this.requests.get(answer.properties["CORRELATION_ID"] ?? "")?.(answer));
          else void import("./transaction.js").then(({ tellEnd }) => batch.forEach((message) => void tellEnd(this, message)));
        });
      },
      allocate: (consumer, queues, members) => {
        const numbers = new Map(Array.from(queues, (number) => [nameOf(queueOf(number)), number]));
        const share = this.#consumers.get(consumer)?.share(Array.from(queues, queueOf), members) ?? [];
        this.#driver.take(consumer, Float64Array.from(share.flatMap((queue) => numbers.get(nameOf(queue)) ?? [])));
      },
      assigned: (consumer, topics, brokers, queues) => {
        const refs = queues.map((id, at) => Object.freeze({ topic: topics[at] ?? "", broker: brokers[at] ?? "", id }));
        if (consumer === KEYS) this.tell({ kind: "moved", topic: refs[0]?.topic ?? "", queues: refs });
        else this.#consumers.get(consumer)?.assign(refs);
      },
      trouble: (consumer, failure) => {
        // A server that has accepted a connection allows this origin.
        const wasReached = failure.message.split(/:? /).some((word) => this.#reached.has(word));
        const message = failure.kind === "connection" && !wasReached ? failure.message + advice : failure.message;
        this.#consumers.get(consumer)?.hamper(errorFrom({ ...failure, message }));
      },
      recovered: (consumer) => this.#consumers.get(consumer)?.hamper(undefined),
      revoking: (consumer, queue) => this.#consumers.get(consumer)?.revoke(queue),
      lost: (consumer, queue) => this.#consumers.get(consumer)?.lose(queue),
      gap: (consumer, number, from, to) => {
        const queue = queueOf(number);
        this.codecs.whenLoaded(() => this.#consumers.get(consumer)?.addGap(queue, BigInt(from), BigInt(to)));
      },
      leaseLost: (consumer, queue, offset, isSkipped) => this.#consumers.get(consumer)?.loseJob(queueOf(queue), BigInt(offset), isSkipped),
      warn: (text) => tell(console.warn, `skylark-mq: ${text}`),
      liteRevoked: (consumer, name) => this.#consumers.get(consumer)?.revokeLite(name),
      unsubscribed: (consumer) => take(this.#consumers, consumer)?.finish(),
    };
  }

  /** Reports when a connection opens and closes, if the runtime tells. */
  #watch(address: string, link: object): object {
    let isOpen = false;
    const opened = (): void => {
      if (!isOpen) this.tell({ kind: "connected", address });
      this.#reached.add(address);
      isOpen = true;
    };
    const closed = (event: object): void => {
      const { reason } = event as Partial<CloseEvent>;
      if (isOpen) this.tell({ kind: "disconnected", address, ...(reason ? { reason } : {}) });
      isOpen = false;
    };
    const target = link as Partial<EventTarget>;
    // Browsers run microtasks between listeners. Listen after the driver does, so that `state` is current in `on`.
    queueMicrotask(() => {
      target.addEventListener?.("open", opened);
      // A port has no `open` event; its first message shows that the other end listens.
      if ("postMessage" in link) target.addEventListener?.("message", opened, { once: true });
      target.addEventListener?.("close", closed);
    });
    return link;
  }

  readonly #turn = (): void => {
    if (!this.#ended) this.#driver.turn();
  };

  readonly #broke = (error: SkylarkError): void => {
    this.#closing = this.#left = true;
    this.#end(error, true);
  };

  #end(error?: unknown, broken = false): void {
    if (this.#ended) return;
    this.#ended = this.#left = true;
    listeners.delete(this.#broke);
    this.#deaf();
    this.outbox?.close();
    // A module that broke is not to be touched again.
    if (!broken) {
      this.#driver.shut();
      this.#driver.free();
    }
    this.#deadline.cancel();
    const why = error ?? new UsageError("operation canceled: the client was closed");
    for (const waiting of [...this.#sends.takeAll(), ...this.#asks.values(), ...this.#line]) waiting.reject(why);
    for (const consumer of [...this.#open]) consumer.finish(error instanceof SkylarkError ? error : undefined);
    this.#line.clear();
    this.#asks.clear();
    this.#consumers.clear();
    if (error === undefined) this.#over.resolve();
    else this.#over.reject(error);
  }
}

function closedError(): UsageError {
  return new UsageError("the client is closed; connect again");
}

/** A queue as a key. */
function nameOf({ topic, broker, id }: QueueRef): string {
  return `${id} ${broker} ${topic}`;
}

/** Runs a command of the module, whose refusals are Failures. */
export function guard<T>(command: () => T): T {
  try {
    return command();
  } catch (error) {
    throw isFailure(error) ? errorFrom(error) : error;
  }
}

function isFailure(error: unknown): error is Failure {
  return typeof error === "object" && error !== null && "kind" in error && "codeName" in error;
}

function take<T>(map: Map<number, T>, key: number): T | undefined {
  const value = map.get(key);
  map.delete(key);
  return value;
}

/** The promise, or the signal's reason if it aborts first; then `giveUp` is called. */
export function abortable<T>(promise: Promise<T>, signal: AbortSignal, giveUp: () => void = () => undefined): Promise<T> {
  return new Promise((resolve, reject) => {
    const abort = (): void => {
      giveUp();
      reject(signal.reason);
    };
    if (signal.aborted) abort();
    promise.then(resolve, reject).finally(onAbort(signal, abort));
  });
}
