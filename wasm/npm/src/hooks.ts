// The public types of hooks, which wrap sends and handlers for tracing, metrics and logging.

import type { Delivery, OutgoingMessage } from "./types.js";

/** Functions that wrap every send and every handler call of one client. */
export interface Hooks {
  /**
   * Wraps each call of `send`, `sendBatch`, `transaction` and `request`. Call `next` with the messages to send, for
   * example copies with additional properties, and return its result. `next` resolves with the result of the wrapped
   * call, so it includes the work of a transaction and the wait for a reply. With an outbox, the hook runs once,
   * before the message is saved.
   *
   * Messages are sent in the order of the `next` calls. To keep the order of the sends, call `next` before the first
   * `await`.
   */
  send?:
    | (<T>(
        messages: readonly OutgoingMessage[],
        next: (messages: readonly OutgoingMessage[]) => Promise<T>,
      ) => Promise<T>)
    | undefined;
  /**
   * Wraps each handler call of `run` (one message) and `runBatch`. `next` calls the handler, and rejects if the
   * handler throws. If the hook rejects, the handler counts as failed. The hook does not run for `for await` loops.
   */
  consume?: ((messages: readonly Delivery[], next: () => Promise<void>) => Promise<void>) | undefined;
}
