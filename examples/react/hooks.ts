// React hooks for skylark-mq. They need React 19.2 or later, and work under StrictMode.

import { useEffect, useEffectEvent, useState } from "react";
import { type Client, type ClientState, type ConsumerOptions, connect, type Delivery, SkylarkError } from "skylark-mq";

const RETRY_MS = 1_000;

export interface Connection {
  /** Undefined until the first connection succeeds. After that, the client reconnects by itself. */
  readonly client?: Client;
  readonly state: ClientState | "connecting" | "failed";
  /** Why the last attempt to connect failed, or why the client stopped. */
  readonly error?: unknown;
}

/** Connects while the component is mounted. Call it once, near the root, and pass the client down. */
export function useClient(url: string): Connection {
  const [connection, setConnection] = useState<Connection>({ state: "connecting" });

  useEffect(() => {
    const unmounted = new AbortController();
    const { signal } = unmounted;
    let client: Client | undefined;
    let retry: ReturnType<typeof setTimeout> | undefined;

    const publishState = (): void => {
      if (client && !signal.aborted) setConnection({ client, state: client.state });
    };
    const open = async (): Promise<void> => {
      try {
        client = await connect(url, { signal, on: publishState });
        if (signal.aborted) return await client.close();
        publishState();
        await client.closed;
        publishState();
      } catch (error) {
        if (signal.aborted) return;
        const willRetry = !client && error instanceof SkylarkError && error.retryable;
        setConnection({ state: willRetry ? "connecting" : "failed", error });
        if (willRetry) retry = setTimeout(open, RETRY_MS);
      }
    };
    void open();

    return () => {
      unmounted.abort();
      clearTimeout(retry);
      setConnection({ state: "connecting" });
      // Running handlers finish first, and their messages are acknowledged.
      void client?.close();
    };
  }, [url]);

  return connection;
}

export interface SubscriptionOptions extends Pick<ConsumerOptions, "group" | "tags" | "broadcast"> {
  readonly from?: "first" | "last";
}

export interface Subscription {
  /** Whether the consumer has joined its group. */
  readonly ready: boolean;
  /** Why the consumer could not be created, or why it stopped. */
  readonly error?: unknown;
}

/**
 * Calls `handler` for each message while the component is mounted. A message is acknowledged when the handler's promise
 * resolves. The handler sees the latest props and state, and a new handler or options object does not resubscribe.
 */
export function useSubscription(
  client: Client | undefined,
  topic: string,
  { group, tags, broadcast, from }: SubscriptionOptions,
  handler: (message: Delivery) => unknown,
): Subscription {
  const [subscription, setSubscription] = useState<Subscription>({ ready: false });
  const onMessage = useEffectEvent(handler);

  useEffect(() => {
    if (!client) return;
    let isMounted = true;
    const publish = (next: Subscription): void => {
      if (isMounted) setSubscription(next);
    };
    const fail = (error: unknown): void => publish({ ready: false, error });
    try {
      // After a remount, this consumer waits until the previous one has finished its running handler.
      const consumer = client.consumer(topic, { group, tags, broadcast, from });
      consumer.ready.then(() => publish({ ready: true }), fail);
      consumer.run((message) => onMessage(message)).catch(fail);
      return () => {
        publish({ ready: false });
        isMounted = false;
        void consumer.close();
      };
    } catch (error) {
      return fail(error);
    }
  }, [client, topic, group, tags, broadcast, from]);

  return subscription;
}
