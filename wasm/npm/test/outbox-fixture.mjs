// Runs the outbox's sender in virtual time, with a store in memory and a model of brokers with lanes.

import assert from "node:assert/strict";
import { ConnectionError, folder, RefusedError } from "./package.mjs";

const { OutboxSender } = await import(new URL("outbox/sender.js", folder));
const { canPin } = await import(new URL("outbox/store.js", folder));
const { setImmediate } = globalThis;

const RETRYABLE = ["TOPIC_NOT_EXIST", "NO_PERMISSION", "SERVICE_NOT_AVAILABLE", "SYSTEM_ERROR"];
export const refusal = (/** @type {string} */ name) => new RefusedError(name, 1, name, RETRYABLE.includes(name));
/** Returns the client's error for a message that was stored, but not flushed or replicated. */
export const unconfirmed = (/** @type {string} */ name, /** @type {string} */ broker) =>
  new RefusedError(name, 1, name, true, { storedOn: broker });
export const disconnected = () => new ConnectionError("the connection closed", 10001, "CONNECT_BROKER", true);
export const sleep = (/** @type {number} */ ms) => new Promise((resolve) => setTimeout(resolve, ms));

/** @typedef {{ name: string, topic?: string, by?: string, bytes?: number, timeout?: number }} TestMessage */

/**
 * Creates a store with the given messages, and takes over the clock.
 *
 * @param {import("node:test").TestContext} t
 * @param {TestMessage[]} messages
 */
export function createOutbox(t, messages) {
  t.mock.timers.enable({ apis: ["setTimeout", "Date"] });
  t.mock.method(performance, "now", () => Date.now());
  const records = new Map(
    messages.map(({ topic = "T", ...message }, index) => [
      index + 1,
      { ...message, letter: { head: { topic } }, at: 0 },
    ]),
  );
  const store = {
    state: undefined,
    flushes: 0,
    list: async (afterId, limit) =>
      [...records]
        .filter(([id]) => id > afterId)
        .slice(0, limit)
        .map(([id, { by, bytes = 1 }]) => ({ id, by, bodyBytes: bytes })),
    get: async (id) => records.get(id),
    remove: async (id) => void records.delete(id),
    pin: async (changes) => {
      store.flushes++;
      const allowed = changes.filter((change) => records.has(change.id) && canPin(records.get(change.id).pin, change));
      for (const { id, pin } of allowed) records.set(id, { ...records.get(id), pin });
      return new Set(allowed.map(({ id }) => id));
    },
    claim: async (owner, outboxId) => {
      store.state = { outboxId, ...store.state, owner };
      return store.state.outboxId;
    },
    owner: async () => store.state?.owner,
  };
  const unsent = new Set();
  /** The outcome of each message, by name. */
  const outcomes = new Map();
  const startSender = (/** @type {object} */ transport) => {
    const host = {
      timeout: 3000,
      transport,
      isFenced: false,
      canSend: () => true,
      keepRefused: async () => undefined,
      onSettled: ({ name }, outcome) => outcomes.set(name, outcome),
      onRemoved: () => undefined,
      onUnsent: ({ codeName }) => unsent.add(codeName),
      onFenced: () => Object.assign(host, { isFenced: true }),
      onStoreFailure: assert.ifError,
    };
    const sender = new OutboxSender(store, host, new Set());
    t.after(() => sender.stop());
    return { sender, host };
  };
  const advance = async (/** @type {number} */ seconds, stepMs = 1000) => {
    for (let ms = 0; ms < 1000 * seconds; ms += stepMs) {
      await new Promise(setImmediate);
      t.mock.timers.tick(stepMs);
    }
  };
  return { store, records, unsent, outcomes, startSender, advance };
}

/** A cluster whose brokers have one lane each. Tests change the fields to inject faults. */
export class Cluster {
  /** The names of the stored messages of all brokers, in order. */
  stored = [];
  /** The number of requests of each kind. */
  requests = { send: 0, open: 0, read: 0, append: 0 };
  isOffline = false;
  /** Runs when a request arrives. An exception refuses the request. */
  before = (_kind, _record, _broker) => undefined;
  /** Runs after a request has taken effect. An exception replaces the response. */
  after = (_kind, _record, _broker) => undefined;

  /** @param {string[]} names */
  constructor(...names) {
    this.brokers = Object.fromEntries(
      names.map((name) => [name, { name, isUp: true, status: "SEND_OK", end: 5000, entries: [], holder: undefined }]),
    );
  }

  /** Returns the transport of a new client. */
  connect() {
    const client = {};
    let turn = 0;
    const select = async ({ record: { by, letter } }) => {
      const brokers = Object.values(this.brokers);
      const candidates = brokers.some(({ isUp }) => isUp) ? brokers.filter(({ isUp }) => isUp) : brokers;
      const index = by === undefined ? turn++ : by.charCodeAt(0);
      return { topic: letter.head.topic, broker: candidates[index % candidates.length].name, id: 0 };
    };
    return {
      select,
      send: async (attempt) => {
        const queue = await select(attempt);
        return this.#serve("send", attempt, queue.broker, ({ status }) => {
          this.stored.push(attempt.record.name);
          if (status !== "SEND_OK") throw unconfirmed(status, queue.broker);
          return { status, queue };
        });
      },
      open: (attempt, name) =>
        this.#serve("open", attempt, name, (broker) => {
          if (broker.status !== "SEND_OK") throw refusal(broker.status);
          broker.holder = client;
          return { start: broker.entries[0]?.index ?? broker.end, end: broker.end };
        }),
      read: (attempt, name, _lane, from, count) =>
        // A broker may return fewer entries than the client asked for.
        this.#serve("read", attempt, name, ({ entries }) =>
          entries.filter(({ index }) => index >= from).slice(0, Math.min(count, 50)),
        ),
      append: (attempt, queue, _lane, index, key) =>
        this.#serve("append", attempt, queue.broker, (broker) => {
          if (broker.holder !== client || broker.end !== index) throw refusal("LANE_CONFLICT");
          const queueOffset = this.stored.push(attempt.record.name) - 1;
          broker.entries.push({ index: broker.end++, key, queueId: 0, queueOffset, msgId: `id ${queueOffset}` });
          if (broker.status !== "SEND_OK") throw unconfirmed(broker.status, queue.broker);
          return { status: broker.status, messageId: key, queue, offset: BigInt(queueOffset) };
        }),
    };
  }

  async #serve(kind, { record }, name, handle) {
    const broker = this.brokers[name];
    if (this.isOffline || !broker.isUp) {
      // The client knows that it has not sent an append on a closed connection.
      throw kind === "append" ? refusal("LANE_CONFLICT") : disconnected();
    }
    this.requests[kind]++;
    try {
      this.before(kind, record, broker);
    } catch (error) {
      if (kind === "append") broker.holder = undefined;
      await this.after(kind, record, broker);
      throw error;
    }
    const [outcome] = await Promise.allSettled([(async () => handle(broker))()]);
    await this.after(kind, record, broker);
    if (outcome.status === "rejected") throw outcome.reason;
    return outcome.value;
  }
}
