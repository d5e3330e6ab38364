// Sends the messages of an outbox. It depends on neither IndexedDB nor tabs.
//
// Invariants:
// - A message is removed only after SEND_OK, or after the host has saved it as refused. With any other status, the
//   broker has the message but can still lose it.
// - A message with an ordering key is sent only after the previous message with that key has been removed.
// - Only the bodies of messages in flight are in memory.
// - A message in doubt (see lanes.ts) delays only the later messages with its ordering key.

import { ConnectionError, SkylarkError, TimeoutError } from "../errors.js";
import type { SendResult } from "../types.js";
import { LaneClosedError, OutboxLanes } from "./lanes.js";
import type { OutboxEntry, OutboxRecord, OutboxStore } from "./store.js";
import { type Attempt, type Transport, withoutBody } from "./transport.js";

const MAX_IN_FLIGHT = 256;
/** The number of attempts in progress after a lane has closed. Each stored message raises it by one. */
const MIN_WINDOW = 8;
/** The maximum number of later messages with the same ordering key that share a message's pin. */
const MAX_FOLLOWERS = 64;
/** A message that is larger than this is sent alone. */
const MAX_IN_FLIGHT_BYTES = 256 * 1024;
/** The assumed size of a request without its body. */
const HEADER_BYTES = 512;
/** The timeout of a first attempt allows for an uplink of 64 kbit/s. */
const MIN_BYTES_PER_SECOND = 8000;
/** Repeated timeouts lengthen an attempt by at most this factor. */
const MAX_TIMEOUT_FACTOR = 64;
const RETRY_DELAY_MS = { min: 250, max: 10_000 };
/** Without a lane, every resend after a status other than SEND_OK stores a duplicate, so these delays are much longer. */
const RESEND_DELAY_MS = { min: 1000, max: 300_000 };
const LIST_LIMIT = 256;

export interface SenderHost {
  /** The timeout for records without one, in ms. */
  readonly timeout: number;
  readonly transport: Transport;
  /** Returns false once the client rejects all sends because it is closing. */
  canSend(): boolean;
  /** Durably saves a message that was permanently rejected, before it leaves the store. */
  keepRefused(record: OutboxRecord, error: SkylarkError): Promise<void>;
  /** Reports the final outcome of a message. */
  onSettled(record: OutboxRecord, outcome: SendResult | SkylarkError): void;
  onRemoved(): void;
  /** Reports why a message is delayed. */
  onUnsent(error: SkylarkError): void;
  /** Reports that the sender has stopped because another one has claimed the store. */
  onFenced(): void;
  onStoreFailure(cause: unknown): void;
}

interface Pending extends OutboxEntry {
  failures: number;
  timeoutFactor: number;
  /** The result of an earlier attempt, once the message has been found in its lane. */
  found?: SendResult | undefined;
}

/** The messages that a broker without a lane stored without SEND_OK. They are resent one at a time until it recovers. */
interface Unconfirmed {
  readonly messages: Set<Pending>;
  resends: number;
  /** Whether a resend is scheduled or in progress. */
  isProbing: boolean;
}

/** The sender's state for one period in which this tab holds the lock. */
export class OutboxSender {
  readonly #store: OutboxStore;
  readonly #host: SenderHost;
  readonly #settled: Set<number>;
  readonly #lanes: OutboxLanes;
  /** The messages of each ordering key, in id order. Only the first one can be sent. */
  readonly #byKey = new Map<string, Pending[]>();
  /** Messages that wait only for capacity. */
  readonly #ready = new Set<Pending>();
  /** Like `#ready`, for messages whose lane closed. They go first. */
  readonly #interrupted = new Set<Pending>();
  /** The delay that all messages in doubt at a broker share, so that they also share the next request. */
  readonly #doubtDelays = new Map<string, Promise<void>>();
  /** Indexed by broker name. */
  readonly #unconfirmed = new Map<string, Unconfirmed>();
  /** Resends that are ready or in flight, and the broker that each one tests. */
  readonly #probes = new Map<Pending, string>();
  /** The functions that end the current delays early. `true` marks a delay that `wake` ends. */
  readonly #delays = new Map<() => void, boolean>();
  #pendingCount = 0;
  #lastListedId = 0;
  #isListing = false;
  #needsListing = false;
  #inFlight = 0;
  #inFlightBytes = 0;
  /** The number of messages that count as in flight while they wait for their next attempt. */
  #backingOff = 0;
  /** Limits the attempts in progress, because a refused message makes the broker refuse all that follow it. */
  #window = MAX_IN_FLIGHT;
  /** Applies to all messages, so that each one does not have to time out on a very slow link. */
  #timeoutFactor = 1;
  #isStopped = false;

  /**
   * `settled` holds the ids of messages that have a final outcome but are still in the store. It outlives the sender,
   * so that a store that cannot remove a message does not cause endless duplicates.
   */
  constructor(store: OutboxStore, host: SenderHost, settled: Set<number>) {
    this.#store = store;
    this.#host = host;
    this.#settled = settled;
    this.#lanes = new OutboxLanes(store, host.transport, {
      isStopped: () => this.#isStopped,
      onFenced: () => {
        if (this.#isStopped) return;
        this.stop();
        host.onFenced();
      },
    });
    this.poll();
  }

  /** Looks for new messages in the store. */
  poll(): void {
    this.#needsListing = true;
    if (!this.#isListing) this.#list().catch((cause) => this.#fail(cause));
  }

  /** Retries failed messages now, because the network may be back. */
  wake(): void {
    for (const [end, isWakeable] of this.#delays) if (isWakeable) end();
  }

  /** Starts no more attempts. Attempts in flight still report their outcome. */
  stop(): void {
    this.#isStopped = true;
    for (const end of this.#delays.keys()) end();
  }

  async #list(): Promise<void> {
    this.#isListing = true;
    while (this.#needsListing && !this.#isStopped) {
      this.#needsListing = false;
      // Legacy records can become visible late, with low ids.
      if (this.#pendingCount === 0) this.#lastListedId = 0;
      const entries = await this.#store.list(this.#lastListedId, LIST_LIMIT);
      this.#needsListing ||= entries.length === LIST_LIMIT;
      for (const entry of entries) this.#enqueue({ ...entry, failures: 0, timeoutFactor: 1 });
      this.#dispatch();
    }
    this.#isListing = false;
  }

  #enqueue(message: Pending): void {
    this.#lastListedId = message.id;
    this.#pendingCount++;
    const queue = message.by === undefined ? undefined : this.#byKey.get(message.by);
    if (queue !== undefined) {
      queue.push(message);
      return;
    }
    if (message.by !== undefined) this.#byKey.set(message.by, [message]);
    this.#ready.add(message);
  }

  #dequeue({ id, by }: Pending): void {
    this.#lanes.forget(id);
    if (--this.#pendingCount === 0) this.poll();
    if (by === undefined) return;
    const queue = this.#byKey.get(by);
    queue?.shift();
    if (queue?.[0] === undefined) this.#byKey.delete(by);
    else this.#ready.add(queue[0]);
  }

  /** Starts as many ready messages as the limits allow. */
  #dispatch(): void {
    for (const messages of [this.#interrupted, this.#ready]) {
      for (const message of messages) {
        const bytes = message.bodyBytes + HEADER_BYTES;
        const isFull =
          this.#inFlight >= Math.min(MAX_IN_FLIGHT, this.#window + this.#backingOff) ||
          this.#inFlightBytes + bytes > MAX_IN_FLIGHT_BYTES;
        if (this.#isStopped || (isFull && this.#inFlight > 0)) return;
        messages.delete(message);
        this.#inFlight++;
        this.#inFlightBytes += bytes;
        this.#process(message).then(
          () => {
            this.#inFlight--;
            this.#inFlightBytes -= bytes;
            this.#endProbe(message);
            this.#dispatch();
          },
          (cause) => this.#fail(cause),
        );
      }
    }
  }

  /** Makes one attempt, then removes the message or schedules its next attempt. Rejects if the store fails. */
  async #process(message: Pending): Promise<void> {
    const { id, found } = message;
    // Another tab may have sent the message, or the browser may have deleted it.
    const record = this.#settled.has(id) ? undefined : await this.#store.get(id);
    if (this.#isStopped) return;
    if (record !== undefined) {
      if (found === undefined && this.#resolveIfInDoubt(message, record)) return;
      const send = (attempt: Attempt): Promise<SendResult> =>
        this.#lanes.send(id, attempt, () => this.#followers(message));
      const outcome = found ?? (await this.#attempt(message, record, send));
      if (outcome instanceof SkylarkError) {
        // A client that closes fails its sends with errors that say nothing about the message.
        if (this.#isStopped || !this.#host.canSend()) return this.stop();
        if (outcome instanceof LaneClosedError) {
          this.#window = MIN_WINDOW;
          this.#interrupted.add(message);
          return;
        }
        const broker = outcome.storedOn;
        if (broker !== undefined) {
          this.#host.onUnsent(outcome);
          if (!this.#resolveIfInDoubt(message, record)) this.#resendLater(message, broker);
          return;
        }
        // The message is still valid when its user is signed out.
        if (outcome.retryable || outcome.codeName === "TOKEN") return this.#retryLater(message, outcome);
        await this.#host.keepRefused(record, outcome);
      } else {
        this.#window = Math.min(this.#window + 1, MAX_IN_FLIGHT);
        this.#resendAll(outcome.queue.broker);
      }
      this.#settled.add(id);
      this.#host.onSettled(record, outcome);
    }
    await this.#store.remove(id);
    this.#settled.delete(id);
    this.#dequeue(message);
    this.#host.onRemoved();
  }

  /** Returns the ids of the next messages with the same ordering key, up to the size of the messages in flight. */
  #followers({ by }: Pending): number[] {
    let bytes = 0;
    const next = by === undefined ? [] : (this.#byKey.get(by)?.slice(1, 1 + MAX_FOLLOWERS) ?? []);
    const fits = ({ bodyBytes }: Pending): boolean => {
      bytes += bodyBytes;
      return bytes <= MAX_IN_FLIGHT_BYTES;
    };
    return next.filter(fits).map(({ id }) => id);
  }

  /** Returns true if a broker may have stored the message. The message becomes ready again once that is known. */
  #resolveIfInDoubt(message: Pending, record: OutboxRecord): boolean {
    const broker = this.#lanes.doubtfulBroker(message.id, record);
    if (broker !== undefined) void this.#resolve(message, withoutBody(record), broker);
    return broker !== undefined;
  }

  async #resolve(message: Pending, record: OutboxRecord, broker: string): Promise<void> {
    for (let failures = 0; ; failures++) {
      const outcome = await this.#attempt(message, record, (attempt) => this.#lanes.resolve(message.id, attempt));
      if (this.#isStopped || !this.#host.canSend()) return this.stop();
      if (!(outcome instanceof SkylarkError)) {
        message.found = outcome;
        this.#interrupted.add(message);
        return this.#dispatch();
      }
      this.#host.onUnsent(outcome);
      const delay =
        this.#doubtDelays.get(broker) ??
        this.#backOff(RETRY_DELAY_MS, failures, true).then(() => void this.#doubtDelays.delete(broker));
      this.#doubtDelays.set(broker, delay);
      await delay;
    }
  }

  /** Runs `request` with a timeout that suits the network. */
  async #attempt<T>(
    message: Pending,
    record: OutboxRecord,
    request: (attempt: Attempt) => Promise<T>,
  ): Promise<T | SkylarkError> {
    const base = Math.max(1, record.timeout ?? this.#host.timeout);
    const factor = Math.max(message.timeoutFactor, this.#timeoutFactor);
    // A timed-out request is still delivered, so its timeout must include the upload of everything in flight.
    const uploadMs = 1000 * Math.floor(this.#inFlightBytes / MIN_BYTES_PER_SECOND);
    // Rounding up to a power of two bounds the number of distinct timeouts, each of which needs its own producer.
    const timeout = base * factor * 2 ** Math.ceil(Math.log2(1 + uploadMs / base));
    const reportSlow = (): void => {
      const reason = `no acknowledgment within ${2 * base} ms: the network is slow or down; the outbox keeps trying`;
      this.#host.onUnsent(new TimeoutError(reason, -1, "OUTBOX_SLOW", true));
    };
    const slowTimer = timeout > 2 * base ? setTimeout(reportSlow, Math.min(2 * base, 2 ** 31 - 1)) : undefined;
    const startedAt = performance.now();
    try {
      const result = await request({ record, timeoutMs: timeout });
      if (performance.now() - startedAt < timeout / 8) this.#timeoutFactor = Math.max(1, this.#timeoutFactor / 2);
      return result;
    } catch (error) {
      if (error instanceof TimeoutError) {
        message.timeoutFactor = Math.min(2 * factor, MAX_TIMEOUT_FACTOR);
        this.#timeoutFactor = Math.max(this.#timeoutFactor, message.timeoutFactor);
      }
      if (error instanceof SkylarkError) return error;
      return new SkylarkError(`cannot send from the outbox: ${String(error)}`, -1, "OUTBOX", true, { cause: error });
    } finally {
      clearTimeout(slowTimer);
    }
  }

  async #retryLater(message: Pending, error: SkylarkError): Promise<void> {
    // Reopening a lane after an idle connection has closed is routine.
    if (error.codeName !== "LANE_CONFLICT" || message.failures > 1) this.#host.onUnsent(error);
    const retry = this.#backOff(RETRY_DELAY_MS, message.failures++, true).then(() => {
      this.#ready.add(message);
      this.#dispatch();
    });
    // Without a network, other messages would fail too, so this one keeps its capacity during the delay. A message that
    // a broker refuses for now, for example because its topic does not exist yet, must not delay the others.
    if (!(error instanceof ConnectionError || error instanceof TimeoutError)) return;
    this.#backingOff++;
    this.#dispatch();
    await retry;
    this.#backingOff--;
  }

  #resendLater(message: Pending, broker: string): void {
    const group = this.#unconfirmed.get(broker) ?? { messages: new Set(), resends: 0, isProbing: false };
    this.#unconfirmed.set(broker, group);
    group.messages.add(message);
    if (this.#probes.get(message) === broker) {
      this.#probes.delete(message);
      group.isProbing = false;
    }
    if (group.isProbing) return;
    group.isProbing = true;
    void this.#backOff(RESEND_DELAY_MS, group.resends++, false).then(() => {
      if (this.#unconfirmed.get(broker) === group) this.#startProbe(broker, group);
      this.#dispatch();
    });
  }

  /** Resends one message to find out whether the broker has recovered. */
  #startProbe(broker: string, group: Unconfirmed): void {
    const [message] = group.messages;
    if (message === undefined) {
      this.#unconfirmed.delete(broker);
      return;
    }
    group.messages.delete(message);
    this.#probes.set(message, broker);
    this.#ready.add(message);
  }

  /** Starts the next resend if this one revealed nothing about its broker, for example because it went to another. */
  #endProbe(message: Pending): void {
    const broker = this.#probes.get(message);
    if (broker === undefined) return;
    this.#probes.delete(message);
    const group = this.#unconfirmed.get(broker);
    if (group !== undefined) this.#startProbe(broker, group);
  }

  /** Resends the unconfirmed messages of a broker that has recovered. */
  #resendAll(broker: string): void {
    const group = this.#unconfirmed.get(broker);
    if (group === undefined) return;
    this.#unconfirmed.delete(broker);
    for (const message of group.messages) this.#ready.add(message);
    for (const [message, probed] of this.#probes) if (probed === broker) this.#probes.delete(message);
  }

  /** Waits for an exponentially growing time with jitter, or until the sender stops. */
  #backOff({ min, max }: typeof RETRY_DELAY_MS, failures: number, isWakeable: boolean): Promise<void> {
    return new Promise((resolve) => {
      const end = (): void => {
        clearTimeout(timer);
        this.#delays.delete(end);
        resolve();
      };
      const timer = setTimeout(end, Math.min(min * 2 ** failures, max) * (0.75 + Math.random() / 2));
      this.#delays.set(end, isWakeable);
    });
  }

  #fail(cause: unknown): void {
    if (this.#isStopped) return;
    this.stop();
    this.#host.onStoreFailure(cause);
  }
}
