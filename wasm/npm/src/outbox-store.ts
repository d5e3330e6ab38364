// The interface between the outbox and its storage.

import type { Letter } from "./producer.js";

/** A pending message. This is a stored format: fields can be added only as optional fields. */
export interface OutboxRecord {
  /** The producer group. */
  readonly group: string;
  readonly letter: Letter;
  /** The ordering key. Messages with the same key are sent one at a time, in id order. */
  readonly by: string | undefined;
  /** When the message was saved, in ms since 1970. */
  readonly at: number;
  /** The `timeout` option of the producer, in ms. */
  readonly timeout?: number | undefined;
  /** Identifies the `send` call that waits for the broker's result, if one does. */
  readonly ticket?: string | undefined;
}

/** The fields that let the sender schedule a message without holding its body in memory. */
export interface OutboxEntry {
  readonly id: number;
  readonly by: string | undefined;
  readonly bodyBytes: number;
}

export interface OutboxSummary {
  readonly size: number;
  /** The record with the lowest id. */
  readonly first: { readonly id: number; readonly at: number } | undefined;
}

/**
 * An ordered set of records that several clients can have open at once. Ids increase and are never reused, even after
 * the storage has been deleted. After a method rejects, a later call can still succeed.
 */
export interface OutboxStore {
  /**
   * Atomically appends as many of the records as fit within a total of `max`, and returns their ids. With `durable`,
   * the records survive a power failure once the promise resolves.
   */
  append(records: readonly OutboxRecord[], options: { max: number; durable: boolean }): Promise<number[]>;
  /** Lists up to `limit` records whose ids are greater than `afterId`, in id order. */
  list(afterId: number, limit: number): Promise<OutboxEntry[]>;
  get(id: number): Promise<OutboxRecord | undefined>;
  remove(id: number): Promise<void>;
  summarize(): Promise<OutboxSummary>;
  /** Releases the storage. Calls that have already started still complete. */
  close(): void;
}
