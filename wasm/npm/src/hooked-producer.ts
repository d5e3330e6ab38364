// Runs the send hook around the calls of a producer. A client without a send hook does not use this class,
// and one without hooks does not load this file.

import { UsageError } from "./errors.js";
import type { Hooks } from "./hooks.js";
import { HOOK_NAMES } from "./option-names.js";
import type {
  Message,
  OutgoingMessage,
  Producer,
  QueueRef,
  RequestOptions,
  SendOptions,
  SendResult,
  TransactionOptions,
} from "./types.js";
import { warnUnknown } from "./unknown-options.js";

type SendHook = NonNullable<Hooks["send"]>;

export interface ParsedHooks extends Pick<Hooks, "consume"> {
  /** Adds the send hook to a producer. */
  readonly wrap?: ((producer: Producer) => Producer) | undefined;
}

/** Validates the `hooks` option. The returned functions are bound to the given object, which may be a class instance. */
export function parseHooks(given: Hooks): ParsedHooks {
  const { send, consume } = given;
  if (typeof given !== "object" || [send, consume].some((hook) => hook !== undefined && typeof hook !== "function")) {
    throw new UsageError("invalid option hooks: expected an object with the functions send, consume or both");
  }
  if (send === undefined || consume === undefined) warnUnknown("hooks", given, HOOK_NAMES);
  return {
    wrap: send && ((producer) => new HookedProducer(producer, send.bind(given))),
    consume: consume?.bind(given),
  };
}

class HookedProducer implements Producer {
  readonly #producer: Producer;
  readonly #hook: SendHook;

  constructor(producer: Producer, hook: SendHook) {
    this.#producer = producer;
    this.#hook = hook;
  }

  send(
    message: OutgoingMessage,
    options?: SendOptions & { oneway?: false | undefined; until?: "stored" | undefined },
  ): Promise<SendResult>;
  send(message: OutgoingMessage, options: SendOptions & ({ oneway: true } | { until: "kept" })): Promise<void>;
  send(message: OutgoingMessage, options?: SendOptions): Promise<unknown> {
    return this.#wrapOne(message, (hooked) => this.#producer.send(hooked, options as { oneway: true }));
  }

  sendBatch(
    messages: readonly OutgoingMessage[],
    options?: Omit<SendOptions, "oneway" | "until" | "dedupKey">,
  ): Promise<SendResult[]> {
    return this.#wrap(messages, (hooked) => this.#producer.sendBatch(hooked, options));
  }

  transaction<T>(
    message: OutgoingMessage,
    work: (sent: SendResult) => T | Promise<T>,
    options?: TransactionOptions,
  ): Promise<T> {
    return this.#wrapOne(message, (hooked) => this.#producer.transaction(hooked, work, options));
  }

  request(message: OutgoingMessage, options?: RequestOptions): Promise<Message> {
    return this.#wrapOne(message, (hooked) => this.#producer.request(hooked, options));
  }

  queues(topic: string): Promise<readonly QueueRef[]> {
    return this.#producer.queues(topic);
  }

  recall(topic: string, handle: string): Promise<void> {
    return this.#producer.recall(topic, handle);
  }

  #wrapOne<T>(message: OutgoingMessage, send: (message: OutgoingMessage) => Promise<T>): Promise<T> {
    return this.#wrap([message], async (hooked) => {
      if (!Array.isArray(hooked) || hooked.length !== 1) {
        throw new UsageError("invalid send hook: this call sends one message; pass an array of one message to next");
      }
      return send(hooked[0]);
    });
  }

  async #wrap<T>(
    messages: readonly OutgoingMessage[],
    next: (messages: readonly OutgoingMessage[]) => Promise<T>,
  ): Promise<T> {
    // The producer rejects malformed arguments with a better error than a hook would.
    const isWellFormed =
      Array.isArray(messages) && messages.length > 0 && messages.every((message) => typeof message?.topic === "string");
    return isWellFormed ? this.#hook(messages, next) : next(messages);
  }
}
