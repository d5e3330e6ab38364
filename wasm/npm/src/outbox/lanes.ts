// Stores each message of an outbox exactly once, with conditional sends. The outbox has one lane on each broker.
//
// Invariants:
// - A record is durably pinned to a broker and a range of lane indexes before it is sent there.
// - A record is in doubt if a broker may have stored it: its send had no final response, or another sender pinned it.
//   It is sent again only after its lane has been reopened, which fences earlier sends, and the range does not have it.
// - A sender uses a lane only if the store still named it as the owner after the lane was opened. A former owner that
//   resumes therefore cannot send what its successor has sent.
//
// If a duplicate is the only alternative to a message that never leaves, the message is sent at least once.

import { RefusedError, SkylarkError } from "../errors.js";
import { newId } from "../request.js";
import type { QueueRef, SendResult } from "../types.js";
import { isSamePin, type OutboxRecord, type OutboxStore, type Pin, type PinChange } from "./store.js";
import { type Attempt, type LaneEntry, resourceOf, resultOf, type Transport } from "./transport.js";

/** The number of lane indexes that a pin covers. It is part of the stored format. */
const PIN_SPAN = 1024;
/** The number of entries in one read. */
const PAGE_ENTRIES = 64;
/** The time for which a broker that offers no lane gets unconditional sends before it is asked again, in ms. */
const UNAVAILABLE_MS = 60_000;
/** The time for which a refusal that concerns a whole topic also applies to the topic's other messages, in ms. */
const REFUSAL_MS = 500;
/** The time for which a message in doubt waits for its broker before it may go to another one, in ms. */
const DOUBT_MS = 300_000;
/** The time for which another broker must respond meanwhile, which shows that the client's own network works, in ms. */
const PROOF_MS = 10_000;
/** The size of a tag, keys and properties that leaves enough of the 32,767 bytes for those of a lane. */
const MAX_HEAD_BYTES = 31_000;

/** The refusals that concern a topic or a broker, and not one message. */
const TOPIC_REFUSALS = ["TOPIC_NOT_EXIST", "NO_PERMISSION", "SERVICE_NOT_AVAILABLE", "SYSTEM_BUSY"];
/** The refusals of a broker that has no lanes, or has reached its limit of lanes. */
const NO_LANE = ["REQUEST_CODE_NOT_SUPPORTED", "LMQ_QUOTA_EXCEEDED"];
/** The refusals to open a lane whose entries are not durable yet. */
const NOT_DURABLE = ["FLUSH_DISK_TIMEOUT", "FLUSH_SLAVE_TIMEOUT", "SLAVE_NOT_AVAILABLE"];

export interface LanesHost {
  isStopped(): boolean;
  /** Reports that another sender has claimed the store. */
  onFenced(): void;
}

/** The message was not stored, because its lane closed. It can be sent again at once. */
export class LaneClosedError extends SkylarkError {
  constructor() {
    super("the outbox's lane closed before the message was stored", -1, "LANE_CONFLICT", true);
  }
}

/** The store cannot save the owner or a pin, for example because it is full. */
class NotPinnedError extends SkylarkError {
  constructor(cause: unknown) {
    const reason = cause instanceof SkylarkError ? cause.message : `${String(cause)}; free storage space`;
    super(`cannot update the outbox: ${reason}`, -1, "NOT_KEPT", true, { cause });
  }
}

/** A lane from the time that it is opened until a request fails. */
interface Session {
  readonly broker: string;
  readonly outboxId: string;
  readonly start: number;
  /** The lane's end when it was opened. */
  readonly end: number;
  /** The index of the next append. */
  next: number;
  /** The entries before `end` that were read, by page number. */
  readonly pages: Map<number, Promise<LaneEntry[]>>;
}

/** The lane indexes at which a broker may have stored a message. `to` is exclusive. */
interface Doubt {
  readonly pin: Pin;
  readonly from: number;
  readonly to: number;
  /** When the doubt arose, in ms since 1970. */
  readonly since: number;
  /** Since when another broker has been responding, by `performance.now`. */
  provenSince?: number | undefined;
}

/** The lanes of one sender. */
export class OutboxLanes {
  readonly #store: OutboxStore;
  readonly #transport: Transport;
  readonly #host: LanesHost;
  readonly #writer = newId();
  #outboxId: Promise<string> | undefined;
  /** This map and the next two are indexed by broker name. */
  readonly #sessions = new Map<string, Session>();
  readonly #openings = new Map<string, { readonly resource: string; readonly session: Promise<Session> }>();
  readonly #unavailableUntil = new Map<string, number>();
  /** Indexed by broker name and resource. */
  readonly #refusals = new Map<string, { readonly error: SkylarkError; readonly until: number }>();
  /** Indexed by record id. */
  readonly #doubts = new Map<number, Doubt>();
  /** The pins that are no longer in doubt, by record id. */
  readonly #resolved = new Map<number, Pin>();
  /** The pins that wait for the store's current transaction to end, and will share the next one. */
  #batch: { readonly changes: PinChange[]; readonly pinned: Promise<Set<number>> } | undefined;
  #pinning: Promise<unknown> = Promise.resolve();

  constructor(store: OutboxStore, transport: Transport, host: LanesHost) {
    this.#store = store;
    this.#transport = transport;
    this.#host = host;
  }

  /** Returns the broker that may have stored the record. If there is one, `resolve` must succeed before `send`. */
  doubtfulBroker(id: number, { pin }: OutboxRecord): string | undefined {
    if (pin !== undefined && pin.writer !== this.#writer && !isSamePin(pin, this.#resolved.get(id))) {
      this.#doubts.set(id, { pin, from: pin.from, to: pin.from + PIN_SPAN, since: pin.at });
    }
    return this.#doubts.get(id)?.pin.broker;
  }

  /** Releases the state of a record that has left the store. */
  forget(id: number): void {
    this.#doubts.delete(id);
    this.#resolved.delete(id);
  }

  /**
   * Makes one attempt to send a record. `followers` returns later records that have not been sent and will probably go
   * to the same broker. They share the record's pin, which saves a flush for each of them.
   */
  async send(id: number, attempt: Attempt, followers: () => readonly number[]): Promise<SendResult> {
    try {
      const target = fitsLane(attempt.record) ? await this.#selectTarget(attempt) : undefined;
      if (target !== undefined) {
        const pin = await this.#pin(id, attempt.record, target.session, followers);
        return await this.#append(id, attempt, target.queue, target.session, pin);
      }
    } catch (error) {
      // Only sending frees the space of a full store.
      if (!(error instanceof NotPinnedError)) throw error;
    }
    if (this.#host.isStopped()) throw new LaneClosedError();
    return this.#transport.send(attempt);
  }

  /** Makes one attempt to end a doubt. Resolves to the send's result, or to `undefined` if the record must be sent. */
  async resolve(id: number, attempt: Attempt): Promise<SendResult | undefined> {
    const doubt = this.#doubts.get(id);
    if (doubt === undefined) return undefined;
    let result: SendResult | undefined;
    try {
      result = await this.#find(id, attempt, doubt);
    } catch (error) {
      if (!(await this.#shouldGiveUp(attempt, doubt, error))) throw error;
    }
    this.#doubts.delete(id);
    this.#resolved.set(id, doubt.pin);
    return result;
  }

  /** Selects a queue and opens its broker's lane. Resolves to `undefined` if the broker offers no lane. */
  async #selectTarget(attempt: Attempt): Promise<{ queue: QueueRef; session: Session } | undefined> {
    const tried = new Set<string>();
    for (let queue = await this.#transport.select(attempt); ;) {
      try {
        const refusal = this.#refusals.get(`${queue.broker} ${resourceOf(attempt.record)}`);
        if (refusal !== undefined && performance.now() < refusal.until) throw refusal.error;
        const session = await this.#session(attempt, queue.broker).catch((error: unknown) => {
          // A server that does not know lanes may deny the request. The send shows whether the user may publish.
          if (isFinalRefusal(error) || (error as SkylarkError).codeName === "NO_PERMISSION") return undefined;
          throw error;
        });
        return session && { queue, session };
      } catch (error) {
        // The client now avoids a broker that has failed, unless the message's key or queue requires that broker.
        tried.add(queue.broker);
        queue = await this.#transport.select(attempt);
        if (tried.has(queue.broker)) throw error;
      }
    }
  }

  /** Returns a broker's open lane, or `undefined` if the broker has no lanes or has reached its limit. */
  async #session(attempt: Attempt, broker: string): Promise<Session | undefined> {
    for (;;) {
      const session = this.#sessions.get(broker);
      if (session !== undefined || performance.now() < (this.#unavailableUntil.get(broker) ?? 0)) return session;
      const resource = resourceOf(attempt.record);
      const opening = this.#openings.get(broker) ?? {
        resource,
        session: this.#open(attempt, broker).finally(() => this.#openings.delete(broker)),
      };
      this.#openings.set(broker, opening);
      try {
        return await opening.session;
      } catch (error) {
        if (!(error instanceof RefusedError)) throw error;
        if (NO_LANE.includes(error.codeName)) this.#unavailableUntil.set(broker, performance.now() + UNAVAILABLE_MS);
        // A missing permission or route for another message's topic says nothing about this one.
        else if (opening.resource === resource || NOT_DURABLE.includes(error.codeName)) throw error;
      }
    }
  }

  async #open(attempt: Attempt, broker: string): Promise<Session> {
    const outboxId = await this.#claim();
    if (this.#host.isStopped()) throw new LaneClosedError();
    const { start, end } = await this.#transport
      .open(attempt, broker, laneName(outboxId), this.#writer)
      .catch((error) => {
        throw error instanceof RefusedError && NOT_DURABLE.includes(error.codeName) ? retryable(error) : error;
      });
    await this.#checkOwner();
    const session = { broker, outboxId, start, end, next: end, pages: new Map() };
    this.#sessions.set(broker, session);
    return session;
  }

  #close(session: Session): void {
    if (this.#isOpen(session)) this.#sessions.delete(session.broker);
  }

  #isOpen(session: Session): boolean {
    return this.#sessions.get(session.broker) === session;
  }

  #claim(): Promise<string> {
    if (this.#host.isStopped()) throw new LaneClosedError();
    this.#outboxId ??= this.#store.claim(this.#writer, newId()).catch((cause) => {
      this.#outboxId = undefined;
      throw new NotPinnedError(cause);
    });
    return this.#outboxId;
  }

  async #checkOwner(): Promise<void> {
    if ((await this.#store.owner()) === this.#writer) return;
    this.#host.onFenced();
    throw new LaneClosedError();
  }

  /** Returns a stored pin of this sender for the session's next indexes. */
  async #pin(id: number, record: OutboxRecord, session: Session, followers: () => readonly number[]): Promise<Pin> {
    if (record.pin?.writer === this.#writer && covers(record.pin, session)) return record.pin;
    const pin = { writer: this.#writer, broker: session.broker, from: session.next, at: Date.now() };
    if (this.#batch === undefined) {
      const changes: PinChange[] = [];
      const pinned = this.#pinning.then(() => {
        this.#batch = undefined;
        return this.#store.pin(changes);
      });
      this.#batch = { changes, pinned };
      this.#pinning = pinned.catch(() => undefined);
    }
    this.#batch.changes.push({ id, pin, replaces: record.pin }, ...followers().map((id) => ({ id, pin })));
    const pinned = await this.#batch.pinned.catch((cause) => Promise.reject(new NotPinnedError(cause)));
    // Another sender has pinned or removed the record, which the next attempt will see.
    if (!pinned.has(id)) throw new LaneClosedError();
    return pin;
  }

  async #append(id: number, attempt: Attempt, queue: QueueRef, session: Session, pin: Pin): Promise<SendResult> {
    if (this.#host.isStopped() || !this.#isOpen(session) || !covers(pin, session)) throw new LaneClosedError();
    const index = session.next++;
    const doubt = (): unknown => this.#doubts.set(id, { pin, from: index, to: index + 1, since: Date.now() });
    const messageId = messageIdOf(session.outboxId, id, attempt.record);
    try {
      return await this.#transport.append(attempt, queue, laneName(session.outboxId), index, messageId);
    } catch (error) {
      this.#close(session);
      if (error instanceof RefusedError && error.codeName === "LANE_CONFLICT") {
        // A lane that closes before it has stored anything could do so forever, so that case needs a delay.
        throw index === session.end ? retryable(error) : new LaneClosedError();
      }
      const isTopicRefusal = error instanceof RefusedError && TOPIC_REFUSALS.includes(error.codeName);
      if (isTopicRefusal) this.#noteRefusal(`${queue.broker} ${resourceOf(attempt.record)}`, error);
      else doubt();
      throw error;
    }
  }

  /** Each refusal closes the lane, so a backlog for a missing topic would otherwise keep all other messages out. */
  #noteRefusal(key: string, error: SkylarkError): void {
    const now = performance.now();
    for (const [other, { until }] of this.#refusals) if (until <= now) this.#refusals.delete(other);
    this.#refusals.set(key, { error, until: now + REFUSAL_MS });
  }

  /** Looks for a record in its lane. Entries that retention has deleted cannot be found. */
  async #find(id: number, attempt: Attempt, { pin, from, to }: Doubt): Promise<SendResult | undefined> {
    // If a successor wrote the pin, a session of this sender is too old to show the successor's sends.
    if (pin.writer !== this.#writer) await this.#claim().then(() => this.#checkOwner());
    const session = await this.#session(attempt, pin.broker);
    if (session === undefined) return undefined;
    const messageId = messageIdOf(session.outboxId, id, attempt.record);
    for (let index = Math.max(from, session.start); index < Math.min(to, session.end);) {
      const page = Math.floor(index / PAGE_ENTRIES);
      const entries = session.pages.get(page) ?? this.#readPage(attempt, session, page);
      session.pages.set(page, entries);
      const entry = (await entries).find(({ key }) => key === messageId);
      if (entry !== undefined) return resultOf(entry, attempt.record.letter.head.topic, pin.broker);
      index = (page + 1) * PAGE_ENTRIES;
    }
    return undefined;
  }

  async #readPage(attempt: Attempt, session: Session, page: number): Promise<LaneEntry[]> {
    const entries: LaneEntry[] = [];
    const end = Math.min((page + 1) * PAGE_ENTRIES, session.end);
    try {
      for (let index = Math.max(page * PAGE_ENTRIES, session.start); index < end;) {
        const part = await this.#transport.read(
          attempt,
          session.broker,
          laneName(session.outboxId),
          index,
          end - index,
        );
        entries.push(...part);
        index = Math.max(index, part.at(-1)?.index ?? end) + 1;
      }
      return entries;
    } catch (error) {
      this.#close(session);
      throw error;
    }
  }

  /**
   * Decides whether a message stops waiting for a broker that may have it. That helps only if another broker would take
   * the message, so a client that is offline, or whose cluster has one broker, never gives up.
   */
  async #shouldGiveUp(attempt: Attempt, doubt: Doubt, error: unknown): Promise<boolean> {
    // The clock may have been set back.
    if (Math.abs(Date.now() - doubt.since) < DOUBT_MS || this.#host.isStopped()) return false;
    if (error instanceof NotPinnedError || isFinalRefusal(error)) return true;
    try {
      const { broker } = await this.#transport.select(attempt);
      if (broker === doubt.pin.broker) return false;
      await this.#transport.read(attempt, broker, laneName(await this.#claim()), 0, 1).catch((error: unknown) => {
        if (!isFinalRefusal(error)) throw error;
      });
    } catch {
      doubt.provenSince = undefined;
      return false;
    }
    doubt.provenSince ??= performance.now();
    return performance.now() - doubt.provenSince >= PROOF_MS;
  }
}

function laneName(outboxId: string): string {
  return `outbox-${outboxId}`;
}

function covers({ broker, from }: Pin, session: Session): boolean {
  return broker === session.broker && from <= session.next && session.next < from + PIN_SPAN;
}

function fitsLane({ letter: { head } }: OutboxRecord): boolean {
  return new TextEncoder().encode(`${head.tag}${head.keys}${head.properties}`).length <= MAX_HEAD_BYTES;
}

function isFinalRefusal(error: unknown): boolean {
  return error instanceof RefusedError && !error.retryable;
}

function retryable({ message, code, codeName, reason, storedOn }: SkylarkError): RefusedError {
  return new RefusedError(message, code, codeName, true, { reason, storedOn });
}

/**
 * Derives the message ID that names a record in its lane. It is part of the stored format. As in every RocketMQ message
 * ID, bytes 10 to 13 are the milliseconds since the start of the month, which lookups by ID rely on.
 */
function messageIdOf(outboxId: string, id: number, { at }: OutboxRecord): string {
  const hex = (value: number, digits: number): string => value.toString(16).padStart(digits, "0").slice(-digits);
  const date = new Date(at);
  const ms = date.getTime() - Date.UTC(date.getUTCFullYear(), date.getUTCMonth());
  return `${outboxId.slice(0, 12)}${hex(id, 12).slice(0, 8)}${hex(ms, 8)}${hex(id, 4)}`.toUpperCase();
}
