// The interface between the outbox and its storage.

import type { Letter } from "../producer.js";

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
  /** The broker that may have received the message. */
  readonly pin?: Pin | undefined;
}

/** Names the part of a lane that has the message, if a broker has stored it. This is a stored format. */
export interface Pin {
  /** The id of the sender that wrote the pin. */
  readonly writer: string;
  readonly broker: string;
  /** The lowest lane index that the message can have. */
  readonly from: number;
  /** When the pin was written, in ms since 1970. */
  readonly at: number;
}

export interface PinChange {
  readonly id: number;
  readonly pin: Pin;
  /** The pin of another sender that may be overwritten. */
  readonly replaces?: Pin | undefined;
}

/** The state that the senders of an outbox share. This is a stored format. */
export interface SenderState {
  /** 32 random hex digits, from which the lane's name and the message IDs are derived. */
  readonly outboxId: string;
  /** The id of the latest sender. */
  readonly owner: string;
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
  /** Applies the changes that `canPin` allows to records that exist, durably. Returns the ids of those records. */
  pin(changes: readonly PinChange[]): Promise<Set<number>>;
  remove(id: number): Promise<void>;
  summarize(): Promise<OutboxSummary>;
  /** Durably makes a sender the owner. Returns the outbox's id, which becomes `newOutboxId` if there is none yet. */
  claim(owner: string, newOutboxId: string): Promise<string>;
  owner(): Promise<string | undefined>;
  /** Releases the storage. Calls that have already started still complete. */
  close(): void;
  /** Deletes the records and the senders' state, after `close`. */
  erase(): Promise<void>;
}

/** Returns false if another sender has pinned the record since the change's sender read it. */
export function canPin(stored: Pin | undefined, { pin, replaces }: PinChange): boolean {
  return stored === undefined || stored.writer === pin.writer || isSamePin(stored, replaces);
}

export function isSamePin(pin: Pin, other: Pin | undefined): boolean {
  return pin.writer === other?.writer && pin.broker === other.broker && pin.from === other.from && pin.at === other.at;
}
