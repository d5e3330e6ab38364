// The public types of consumers and of graceful shutdown.

import type { SkylarkError } from "./errors.js";
import type { Delivery, QueueRef } from "./types.js";

/** Options for `client.consumer`. */
export interface ConsumerOptions {
  /** The consumer group. Its members share the topic's queues, and the brokers store its offsets. */
  group: string;
  /** Filters messages by tag: "*" (default), or tags joined by "||", such as "A || B". */
  tags?: string | undefined;
  /**
   * Filters messages by their properties instead of `tags`: `price > 5 AND TAGS = 'fruit'`. Requires the broker setting
   * `enablePropertyFilter`.
   */
  sql?: string | undefined;
  /**
   * The start position of a group that has no offsets in the topic: at the first message, after the last one, or at a
   * time. A group that has offsets reads a new queue from its first message. Default: "first", or "last" with `broadcast`.
   */
  from?: "last" | "first" | Date | undefined;
  /** Closes the consumer when it aborts. The iteration, or `run`, then throws the signal's reason. */
  signal?: AbortSignal | undefined;
  /** The maximum number of unacknowledged messages per queue, buffered or in progress. Default: 1,000. */
  prefetch?: number | undefined;
  /**
   * The maximum total size of the unacknowledged messages after decompression, in bytes. Each assigned queue gets an
   * equal share, which its last message can exceed. Default: 100 MiB.
   */
  prefetchBytes?: number | undefined;
  /**
   * Reads every queue regardless of other members, and commits no offsets, so each start follows `from`. All members of
   * a group must agree on this option. Default: false.
   */
  broadcast?: boolean | undefined;
  /**
   * Processes one message per queue at a time, in one member at a time, so that messages with the same `by` key are
   * consumed in order. A failed message is retried after a second, before the next one. Default: false.
   */
  ordered?: boolean | undefined;
  /**
   * The maximum number of redeliveries of a failed message. The broker then moves it to the topic "%DLQ%" + group, and
   * a broadcast consumer skips it. Default: 16, and no limit with `ordered`.
   */
  retries?: number | undefined;
  /**
   * The allocation strategy, which all members must agree on. "average" (default) assigns adjacent queues,
   * "circle" assigns round-robin, and "hash" moves few queues when the membership changes. A function receives the
   * sorted queues, the sorted client IDs of all members and this member's ID, and returns this member's queues.
   *
   * "pop" assigns no queues. Each member takes up to `prefetch` messages from each broker, at most 32, and keeps them
   * from other members until it has processed them. For jobs, use `client.worker`. In `assigned`, the queue ID -1
   * stands for all queues of a broker.
   */
  allocate?:
    | "average"
    | "circle"
    | "hash"
    | "pop"
    | ((queues: readonly QueueRef[], members: readonly string[], me: string) => readonly QueueRef[])
    | undefined;
  /**
   * Called when the consumer's position in a queue is gone, usually because messages expired before it read them. The
   * call comes after the earlier messages were delivered, and before the later ones. Default: `console.warn`.
   */
  gap?: ((gap: Gap) => void) | undefined;
  /**
   * Called with the new value of `consumer.trouble`, which is `undefined` after a recovery. A consumer that has lost its
   * permission reports the code name "NO_PERMISSION", and retries until it is closed.
   */
  trouble?: ((error: SkylarkError | undefined) => void) | undefined;
  /** To consume lite topics, see `LiteReaderOptions` and `LiteGroupOptions`. */
  lite?: undefined;
}

/** A jump in a consumer's position. */
export interface Gap {
  /** The topic. */
  readonly topic: string;
  /** The lite topic, if the consumer reads one. */
  readonly lite: string | undefined;
  /** The queue. */
  readonly queue: QueueRef;
  /** The offset that the consumer tried to read. */
  readonly from: bigint;
  /**
   * The offset at which reading continues. If it is greater than `from`, the messages in between have expired. If it is
   * 0 in a lite topic, the whole lite topic has expired, with any unread messages, and its next message may have any
   * offset. Otherwise `from` was beyond the end, for example because the broker was restored from a backup.
   */
  readonly to: bigint;
}

/** Options for `consumer.run`. */
export interface RunOptions {
  /** The maximum number of handlers that run at the same time. Default: 1. */
  concurrency?: number | undefined;
  /** The delay before a failed message is redelivered, in ms. See `NackOptions`. */
  delay?: number | undefined;
  /**
   * The time limit of one handler call, in ms. At the limit, `message.signal` aborts, the call counts as failed, and
   * the consumer stops waiting for it. Default: no limit.
   */
  timeout?: number | undefined;
  /** Receives the error of each failed handler call. Default: `console.error`. */
  failed?: ((error: unknown, message: Delivery) => void) | undefined;
}

/** Options for `consumer.runBatch`. */
export interface RunBatchOptions extends Omit<RunOptions, "failed"> {
  /** The maximum number of messages in a batch. Default: 100. */
  size?: number | undefined;
  /** The time for which a batch waits for more messages after its first one, in ms. Default: 100. */
  wait?: number | undefined;
  /** Receives the error of each failed handler call. Default: `console.error`. */
  failed?: ((error: unknown, messages: readonly Delivery[]) => void) | undefined;
}

/** The second argument of a batch handler. */
export interface BatchContext {
  /** Aborts when the signal of any message in the batch aborts. */
  readonly signal: AbortSignal;
}

/** Options for `client.close` and `consumer.close`. */
export interface CloseOptions {
  /**
   * The time to wait for running handlers and accepted sends, in ms. When the time is up, the handlers' signals abort
   * and their messages are redelivered to the group. Default: 30,000, but a worker's jobs have no limit.
   *
   * If this option is set, `close` also waits for a `for await` loop to finish its current message.
   */
  timeout?: number | undefined;
}

/**
 * The state of a client. "disconnected" means that no server is connected. "degraded" means that a server is connected
 * but a consumer has `trouble`.
 */
export type ClientState = "connected" | "degraded" | "disconnected" | "closing" | "closed";

/** The state of a consumer. It is "starting" until `ready` resolves, and "troubled" while `trouble` is set. */
export type ConsumerState = "starting" | "running" | "paused" | "troubled" | "closing" | "closed";

/**
 * A subscription to a topic, as an async iterator. Requesting the next message acknowledges the previous ones, unless
 * they were settled or held. Leaving a `for await` loop closes the consumer, and the current message is redelivered.
 */
export interface Consumer<M extends Delivery = Delivery>
  extends AsyncIterableIterator<M, undefined, undefined>,
    AsyncDisposable {
  /**
   * Calls `handler` for each message. A message is acknowledged when the handler returns or its promise resolves,
   * unless the handler held it. If the handler throws, the message is redelivered later. Resolves when the consumer
   * has closed, or then rejects with the reason of the consumer's `signal`.
   */
  run(handler: (message: M) => unknown, options?: RunOptions): Promise<void>;
  /**
   * Like `run`, but calls `handler` with up to `size` messages. If the handler throws, every message of the batch that
   * it has not acknowledged is redelivered. With `ordered`, a batch has at most one message per queue.
   */
  runBatch(
    handler: (messages: readonly M[], context: BatchContext) => unknown,
    options?: RunBatchOptions,
  ): Promise<void>;
  /**
   * Resolves when the consumer has joined its group. The group receives every message that is sent to this member's
   * queues from then on. While the topic does not exist, the consumer waits and sets `trouble`.
   */
  readonly ready: Promise<void>;
  /** Stops delivering and fetching until `resume`. A pop consumer returns its buffered messages to the group. */
  pause(): void;
  /** Continues after `pause`. */
  resume(): void;
  /**
   * Continues reading an assigned queue at an offset, the first retained message, the end, or a time, and commits that
   * position.
   */
  seek(queue: QueueRef, to: bigint | "first" | "last" | Date): void;
  /**
   * Stops fetching, waits for running handlers, commits the offsets and leaves the group. Repeated calls are allowed. A
   * handler that closes its own consumer should not await the result, because `close` waits for that handler.
   */
  close(options?: CloseOptions): Promise<void>;
  /** The queues that are assigned to this member. They change when members join or leave. */
  readonly assigned: readonly QueueRef[];
  /** The error that currently prevents reading, such as a missing topic. The consumer keeps retrying. */
  readonly trouble: SkylarkError | undefined;
  /** The consumer's current state, for health checks. */
  readonly state: ConsumerState;
}
