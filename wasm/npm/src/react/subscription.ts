// The hook that passes messages to a handler.

import type { BroadcastOptions, Client, ConsumerOptions, Delivery, Gap, LiteReaderOptions } from "../types.js";
import { stateListeners } from "./client.js";
import { useTask } from "./task.js";

/** The options of `client.consumer`. `lite` may be undefined while the client is, as in `client?.subject`. */
export type UseSubscriptionOptions =
  | Omit<ConsumerOptions, "signal">
  | Omit<BroadcastOptions, "signal">
  | (Omit<LiteReaderOptions, "signal" | "lite"> & { lite: string | undefined });

/** The result of `useSubscription`. */
export interface Subscription {
  /** Whether the consumer has started and has not stopped. */
  readonly ready: boolean;
  /** Why the consumer cannot read. It retries after a lost connection or permission, and then clears the error. */
  readonly error?: Error | undefined;
}

const NOT_READY: Subscription = { ready: false };

/**
 * Calls `handler` for each message while the component is mounted, as `consumer.run` does. All callbacks see the
 * latest props and state. The hook resubscribes when the client, the topic or an option's value changes, except for
 * `from` and functions.
 *
 * The hook cannot reset state that your handler sets, so give the component the user's ID as its `key`.
 */
export function useSubscription(
  client: Client | undefined,
  topic: string,
  options: UseSubscriptionOptions,
  handler: (message: Delivery) => unknown,
): Subscription {
  const latest = { options, handler };
  const subscription = useTask<Subscription, typeof latest>(
    async ({ signal, props, publish }) => {
      if (!client) return;
      const gap = options.gap && ((gap: Gap) => props().options.gap?.(gap));
      const trouble: ConsumerOptions["trouble"] = (error) => props().options.trouble?.(error);
      const current = { ...props().options, gap, trouble, signal } as ConsumerOptions;
      await consume(client, topic, current, (message) => props().handler(message), publish);
    },
    latest,
    [client, topic, JSON.stringify({ ...options, from: undefined })],
  );
  return subscription ?? NOT_READY;
}

/** Runs a consumer until it stops, and reports each change of its state. */
export async function consume(
  client: Client,
  topic: string,
  options: ConsumerOptions | LiteReaderOptions,
  handler: (message: Delivery) => unknown,
  report: (subscription: Subscription) => void,
): Promise<void> {
  let ready = false;
  const trouble: ConsumerOptions["trouble"] = (error) => {
    report({ ready, error });
    options.trouble?.(error);
  };
  try {
    const consumer = client.consumer(topic, { ...options, trouble } as ConsumerOptions);
    const onReady = (): void => {
      ready = true;
      report({ ready, error: consumer.trouble });
    };
    // `run` rejects with the same error as `ready`.
    consumer.ready.then(onReady, () => undefined);
    await consumer.run(handler);
    report(NOT_READY);
  } catch (error) {
    report({ ready: false, error: error as Error });
  }
  stateListeners.get(client)?.();
}
