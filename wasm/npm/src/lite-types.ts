// The public types of consumers that need no group, and of lite groups.

import type { Consumer, ConsumerOptions, Delivery } from "./types.js";

/** The options that apply to every consumer that reads by offset. */
type ReadOptions = Pick<
  ConsumerOptions,
  "tags" | "sql" | "signal" | "prefetch" | "prefetchBytes" | "retries" | "gap" | "trouble"
>;

/** Options for a consumer that reads a whole topic without a group. The broker stores nothing about it. */
export interface BroadcastOptions extends ReadOptions, Pick<ConsumerOptions, "from"> {
  /** Required, because only a broadcast consumer can omit `group`. */
  broadcast: true;
  /** Omitted. */
  group?: undefined;
  /** Omitted. To read one lite topic, see `LiteReaderOptions`. */
  lite?: never;
}

/**
 * Options for a reader of one lite topic. Every reader receives all messages in order, and keeps its own position. The
 * broker stores nothing about it.
 */
export interface LiteReaderOptions extends ReadOptions {
  /** The name of the lite topic, such as `client.subject`. */
  lite: string;
  /** Required. To share lite topics among the members of a group, see `LiteGroupOptions`. */
  broadcast: true;
  /** Not needed. If set, it only identifies the reader in events. */
  group?: string | undefined;
  /**
   * The start position: after the last message (default), at the first retained message, at a time, or at an offset. To
   * resume, save `message.cursor` and pass it here. A string of digits is an offset. `{ last: 50 }` starts at the last
   * 50 retained messages, counted before any filter.
   */
  from?: "last" | "first" | Date | bigint | { last: number } | (string & {}) | undefined;
}

/**
 * Options for a member of a lite group. The group receives each message once, and the next message of a lite topic only
 * after the previous one is settled.
 */
export interface LiteGroupOptions extends Pick<ConsumerOptions, "signal" | "prefetch" | "retries" | "trouble"> {
  /** A consumer group whose attribute `lite.bind.topic` names the topic. */
  group: string;
  /** The lite topics to subscribe to, or "*" in a group that has the attribute `lite.sub.wildcard`. */
  lite: readonly string[] | "*";
  /** Not supported. To read a lite topic without a group, see `LiteReaderOptions`. */
  broadcast?: false | undefined;
  /** Called when an exclusive group has given a lite topic to a newer member. The name has then left `liteTopics`. */
  revoked?: ((lite: string) => void) | undefined;
}

/** A member of a lite group. */
export interface LiteGroupConsumer<M extends LiteDelivery = LiteDelivery> extends Consumer<M> {
  /** The lite topics that this member subscribes to, sorted. Empty in a wildcard group. */
  readonly liteTopics: readonly string[];
  /** Replaces the lite topics that this member subscribes to. Throws in a wildcard group. */
  setLiteTopics(names: readonly string[]): void;
}

/** A message that a member of a lite group received. */
export interface LiteDelivery extends Delivery {
  /** The name of the message's lite topic. */
  readonly lite: string;
  /**
   * Returns the message and pauses its lite topic for `delay` ms, while other lite topics continue. Unlike `nack`, this
   * does not count as a retry.
   */
  suspend(delay: number): void;
}
