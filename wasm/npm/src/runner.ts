// Runs the handlers of `run` and `runBatch`: concurrency, batching, time limits and the consume hook.

import { duration, maybe, whole } from "./check.js";
import { SkylarkError, TimeoutError, tell, UsageError } from "./errors.js";
import type { Hooks } from "./hooks.js";
import { ReceivedMessage } from "./message.js";
import { RUN_BATCH_OPTIONS, RUN_OPTIONS } from "./option-names.js";
import { after } from "./shutdown.js";
import type { BatchContext, Delivery, RunBatchOptions, RunOptions } from "./types.js";
import { warnUnknown } from "./unknown-options.js";

/** The interval at which handlers without a time limit are checked, in ms. */
const CHECK_INTERVAL_MS = 10_000;
/** The number of checks that one handler call must outlast before it is reported. The call has then run for 60 s. */
const SLOW_CHECKS = 7;

/** The key of the internal option that computes a worker's retry delays. */
export const BACKOFF = Symbol();

export type RunFields = RunOptions & { [BACKOFF]?: (attempt: number, error: unknown) => number | undefined };

type Batch = readonly [ReceivedMessage, ...ReceivedMessage[]];

/** The consumer, as a runner sees it. */
export interface MessageSource {
  /** Takes a message if one is available now. */
  poll(): ReceivedMessage | undefined;
  /** Waits for a message and takes it. The result is `done` once the consumer has stopped. */
  take(): Promise<IteratorResult<ReceivedMessage, undefined>>;
  /** Waits up to `ms` for more messages. Resolves with false if the messages that were taken should not wait longer. */
  arrival(ms: number): Promise<boolean>;
  /** Reports that this many taken messages have been processed. */
  processed(count: number): void;
  /** Emits a `trouble` event. */
  warn(error: SkylarkError): void;
}

/** One slot of the concurrency limit. */
interface Slot {
  messages: Batch | undefined;
  /** The number of checks that the current handler call has outlasted. */
  checks: number;
}

interface Settings {
  readonly call: (messages: Batch) => unknown;
  readonly failed: (error: unknown, messages: Batch) => unknown;
  readonly size: number;
  readonly wait: number;
}

let handlerDepth = 0;

/** Returns true while the synchronous part of a handler runs. */
export function isInHandler(): boolean {
  return handlerDepth > 0;
}

export class Runner {
  readonly #source: MessageSource;
  readonly #hook: Hooks["consume"];
  readonly #settings: Settings;
  readonly #slots: readonly Slot[];
  readonly #delay: number | undefined;
  readonly #backoff: RunFields[typeof BACKOFF];
  readonly #timeout: number | undefined;
  /** Resolves when the last batch has been collected. Collecting one batch at a time keeps the batches full. */
  #collected: Promise<unknown> = Promise.resolve();

  static single(
    source: MessageSource,
    hook: Hooks["consume"],
    handler: (message: Delivery) => unknown,
    options: RunOptions,
  ): Runner {
    const { failed = logFailure } = options;
    checkFunctions(handler, failed);
    const unknown = Object.keys(options).find((name) => !RUN_OPTIONS.includes(name));
    if (unknown !== undefined) {
      const expected = RUN_OPTIONS.join(", ");
      throw new UsageError(`unknown run option ${unknown}: expected ${expected}; pass other options to consumer()`);
    }
    return new Runner(source, hook, options, {
      call: (messages) => handler(messages[0]),
      failed: (error, messages) => failed(error, messages[0]),
      size: 1,
      wait: 0,
    });
  }

  static batched(
    source: MessageSource,
    hook: Hooks["consume"],
    handler: (messages: readonly Delivery[], context: BatchContext) => unknown,
    options: RunBatchOptions,
  ): Runner {
    const { size = 100, wait = 100, failed = logBatchFailure } = options;
    checkFunctions(handler, failed);
    warnUnknown("runBatch", options, RUN_BATCH_OPTIONS);
    return new Runner(source, hook, options, {
      // The handler gets a copy, because it may sort or empty the array.
      call: (messages) => handler([...messages], new LazyContext(messages)),
      failed,
      size: positive(size, "size"),
      wait: duration(wait, "wait"),
    });
  }

  private constructor(
    source: MessageSource,
    hook: Hooks["consume"],
    { concurrency = 1, delay, timeout, [BACKOFF]: backoff }: Omit<RunFields, "failed">,
    settings: Settings,
  ) {
    this.#source = source;
    this.#hook = hook;
    this.#settings = settings;
    this.#slots = Array.from({ length: positive(concurrency, "concurrency") }, () => ({
      messages: undefined,
      checks: 0,
    }));
    this.#delay = maybe(duration, delay, "delay");
    this.#backoff = backoff;
    checkRunOptions({ timeout });
    this.#timeout = timeout ?? undefined;
  }

  /** The messages whose handlers are running. */
  get running(): ReceivedMessage[] {
    return this.#slots.flatMap((slot) => slot.messages ?? []);
  }

  /** Runs handlers until `closed` resolves. Then rejects if the consumer was stopped by an error or a signal. */
  async run(closed: Promise<void>): Promise<void> {
    let failure: { readonly error: unknown } | undefined;
    const fail = (error: unknown): void => {
      failure ??= { error };
    };
    // A long job is normal for a worker, and blocks no other.
    const timer =
      (this.#timeout ?? this.#backoff) === undefined
        ? setInterval(() => this.#reportSlow(), CHECK_INTERVAL_MS)
        : undefined;
    (timer as { unref?: () => void } | undefined)?.unref?.();
    const loops = Promise.all(this.#slots.map((slot) => this.#loop(slot).catch(fail)));
    await closed;
    clearInterval(timer);
    // A handler that outlasted the shutdown may never return.
    if (this.#slots.every((slot) => slot.messages === undefined)) await loops;
    if (failure !== undefined) throw failure.error;
  }

  /** Aborts the signals of the running handlers. */
  abort(reason: Error): void {
    for (const message of this.running) ReceivedMessage.abort(message, reason);
  }

  async #loop(slot: Slot): Promise<void> {
    const source = this.#source;
    for (;;) {
      let messages: Batch | undefined;
      if (this.#settings.size > 1) {
        messages = await this.#nextBatch();
      } else {
        const message = source.poll() ?? (await source.take()).value;
        messages = message === undefined ? undefined : [message];
      }
      if (messages === undefined) return;
      slot.messages = messages;
      slot.checks = 0;
      try {
        await (this.#timeout === undefined ? this.#call(messages) : this.#callWithin(this.#timeout, messages));
        for (const message of messages) ReceivedMessage.passed(message);
      } catch (error) {
        for (const message of messages) message.nack({ delay: this.#delayAfter(message, error), error });
        // A handler that stops because the consumer canceled it has not failed.
        const isCanceled =
          error instanceof SkylarkError && messages.some((m) => ReceivedMessage.isLost(m) && m.signal.reason === error);
        if (!isCanceled) tell(this.#settings.failed, error, messages);
        // A handler that throws synchronously must not keep the loop from yielding.
        await undefined;
      }
      slot.messages = undefined;
      source.processed(messages.length);
    }
  }

  #delayAfter(message: ReceivedMessage, error: unknown): number | undefined {
    const failures = Math.max(0, message.reconsumeTimes - (Number(message.properties.INTERRUPTIONS) || 0));
    try {
      return maybe(duration, this.#backoff?.(failures + 1, error), "backoff") ?? this.#delay;
    } catch (cause) {
      console.error("the backoff function failed, so the default delay applies:", cause);
      return undefined;
    }
  }

  #nextBatch(): Promise<Batch | undefined> {
    const batch = this.#collected.then(() => this.#collect());
    this.#collected = batch.catch(() => undefined);
    return batch;
  }

  async #collect(): Promise<Batch | undefined> {
    const first = (await this.#source.take()).value;
    if (first === undefined) return undefined;
    const batch = [first];
    const deadline = performance.now() + this.#settings.wait;
    while (batch.length < this.#settings.size) {
      const message = this.#source.poll();
      if (message !== undefined) batch.push(message);
      else if (!(await this.#source.arrival(deadline - performance.now()))) break;
    }
    // Another member may already process the messages of a queue that was lost during the wait.
    const [head, ...tail] = batch.filter((message) => !ReceivedMessage.isLost(message));
    this.#source.processed(batch.length - (head === undefined ? 0 : 1 + tail.length));
    return head === undefined ? this.#collect() : [head, ...tail];
  }

  #call(messages: Batch): unknown {
    if (this.#hook === undefined) return this.#callHandler(messages);
    return this.#hook(messages, async () => void (await this.#callHandler(messages)));
  }

  #callHandler(messages: Batch): unknown {
    handlerDepth += 1;
    try {
      return this.#settings.call(messages);
    } finally {
      handlerDepth -= 1;
    }
  }

  #callWithin(timeout: number, messages: Batch): Promise<unknown> {
    return new Promise((resolve, reject) => {
      const cancel = after(timeout, () => {
        const message = `the handler did not finish within ${timeout} ms; raise the timeout option if it needs longer`;
        const error = new TimeoutError(message, -1, "HANDLER_TIMEOUT", true);
        reject(error);
        for (const message of messages) ReceivedMessage.abort(message, error);
      });
      void (async () => this.#call(messages))().then(resolve, reject).finally(cancel);
    });
  }

  #reportSlow(): void {
    for (const slot of this.#slots) {
      if (slot.messages === undefined || ++slot.checks !== SLOW_CHECKS) continue;
      const what = `the handler of message ${slot.messages[0].messageId} has run for more than 60 s`;
      this.#source.warn(new SkylarkError(`${what}; set the timeout option to limit it`, -1, "HANDLER_SLOW", true));
    }
  }
}

/** Creates the batch's signal on first use, because most handlers never read it. */
class LazyContext implements BatchContext {
  readonly #messages: Batch;
  #signal: AbortSignal | undefined;

  constructor(messages: Batch) {
    this.#messages = messages;
  }

  get signal(): AbortSignal {
    if (this.#signal !== undefined) return this.#signal;
    const controller = new AbortController();
    for (const { signal } of this.#messages) {
      if (signal.aborted) controller.abort(signal.reason);
      signal.addEventListener("abort", () => controller.abort(signal.reason));
    }
    this.#signal = controller.signal;
    return this.#signal;
  }
}

export function checkRunOptions({ timeout, failed = logFailure }: RunOptions): void {
  checkFunctions(logFailure, failed);
  if (maybe(duration, timeout, "timeout") === 0) {
    throw new UsageError("invalid timeout: expected more than 0 ms; omit it for no limit");
  }
}

function checkFunctions(handler: unknown, failed: unknown): void {
  if (typeof handler !== "function" || typeof failed !== "function") {
    throw new UsageError("invalid handler or failed callback: expected a function");
  }
}

function positive(value: number, name: string): number {
  const count = whole(value, name);
  if (count < 1) throw new UsageError(`invalid ${name}: expected at least 1`);
  return count;
}

function logFailure(error: unknown, { topic, messageId }: Delivery): void {
  console.error(`handler failed for message ${messageId} of topic "${topic}":`, error);
}

function logBatchFailure(error: unknown, messages: readonly Delivery[]): void {
  console.error(`handler failed for a batch of ${messages.length} from topic "${messages[0]?.topic}":`, error);
}
