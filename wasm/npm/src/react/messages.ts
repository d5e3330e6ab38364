// The hook that keeps a bounded list of a topic's messages.

import { UsageError } from "../errors.js";
import { type HistoryMessage, history } from "../history/index.js";
import type { Client, Gap, LiteReaderOptions, Message } from "../types.js";
import { consume, type Subscription } from "./subscription.js";
import { type Task, useTask } from "./task.js";

/** Options for `useMessages`. */
export interface UseMessagesOptions<T = string> {
  /** The lite topic. If the property is omitted, the list has the whole topic's new messages, and no older ones. */
  lite?: string | undefined;
  /** The number of messages to load at the start, and in each call of `loadOlder`: 1 to 1,000. Default: 50. */
  last?: number | undefined;
  /** The maximum length of the list. In a full list, a new message evicts the oldest. Default: 1,000. */
  max?: number | undefined;
  /** Converts each message once, for example with a typed topic's `parse`. Default: `message.text()`. */
  decode?: ((message: Message) => T | Promise<T>) | undefined;
}

/** A message in a list. Render `value`, because reading the body of a malformed message throws. */
export interface MessageItem<T = string> {
  /** A React key. The list keeps only the first of a sender's messages with the same `idempotencyKey`. */
  readonly key: string;
  /** The message. */
  readonly message: HistoryMessage;
  /** The result of `decode`, or undefined if it threw. */
  readonly value?: T;
  /** The error that `decode` threw. */
  readonly error?: unknown;
}

/** The result of `useMessages`. */
export interface MessageList<T = string> extends Subscription {
  /** The messages, oldest first. */
  readonly items: readonly MessageItem<T>[];
  /** The latest gap. If it is set, messages may be missing from the list. */
  readonly gap?: Gap | undefined;
  /** Whether older messages may exist and the list is not full. */
  readonly hasOlder: boolean;
  /** Whether `loadOlder` is running. Further calls do nothing until it finishes. */
  readonly loadingOlder: boolean;
  /** Prepends older messages. It never rejects: a failure sets `error` until the next call. */
  readonly loadOlder: () => Promise<void>;
}

const MAX_PAGE = 1_000;
const EMPTY: MessageList<never> = {
  items: [],
  ready: false,
  hasOlder: false,
  loadingOlder: false,
  loadOlder: async () => undefined,
};

/**
 * Returns the last messages of a lite topic, and appends new ones. The list is empty from the first render in which the
 * client, the topic, `lite`, `last` or `max` differs.
 */
export function useMessages<T = string>(
  client: Client | undefined,
  topic: string,
  options: UseMessagesOptions<T> = {},
): MessageList<T> {
  const { lite, last = 50, max = 1_000 } = options;
  if (!Number.isInteger(last) || last < 1 || last > MAX_PAGE) {
    throw new UsageError(`invalid last: expected an integer from 1 to ${MAX_PAGE}, got ${last}`);
  }
  if (!Number.isInteger(max) || max < 1) throw new UsageError(`invalid max: expected a positive integer, got ${max}`);
  const list = useTask<MessageList<T>, UseMessagesOptions<T>>(
    async (task) => client && runList(client, topic, Math.min(last, max), max, task),
    options,
    [client, topic, "lite" in options, lite, last, max],
  );
  return list ?? EMPTY;
}

function runList<T>(
  client: Client,
  topic: string,
  last: number,
  max: number,
  task: Task<MessageList<T>, UseMessagesOptions<T>>,
): Promise<void> {
  const { signal, props, publish } = task;
  const { lite } = props();
  let list: MessageList<T> = { ...EMPTY, loadOlder };
  /** The oldest item that the broker still has, if `loadOlder` has reached it. */
  let firstRetained: MessageItem<T> | undefined;
  let readError: Error | undefined;

  function update(change: Partial<MessageList<T>>): void {
    const { items, ready } = { ...list, ...change };
    const [oldest] = items;
    const isAtStart = oldest === undefined || oldest === firstRetained || oldest.message.offset === 0n;
    list = { ...list, ...change, hasOlder: ready && lite !== undefined && !isAtStart && items.length < max };
    publish(list);
  }

  async function toItem(message: HistoryMessage): Promise<MessageItem<T>> {
    // The key includes the sender, so that one user cannot hide another's message.
    const key = JSON.stringify([message.subject, message.idempotencyKey]);
    const { decode } = props();
    try {
      return { key, message, value: decode ? await decode(message) : (message.text() as T) };
    } catch (error) {
      return { key, message, error };
    }
  }

  async function append(message: HistoryMessage): Promise<void> {
    const item = await toItem(message);
    if (!list.items.some(({ key }) => key === item.key)) update({ items: [...list.items, item].slice(-max) });
  }

  async function loadOlder(): Promise<void> {
    const [oldest] = list.items;
    if (!oldest || !lite || !list.hasOlder || list.loadingOlder) return;
    update({ loadingOlder: true, error: readError });
    try {
      const { messages, more } = await history(client, topic, {
        lite,
        before: oldest.message.cursor,
        limit: last,
        signal,
      });
      const older = await Promise.all(messages.map(toItem));
      const seen = new Set<string>();
      const items = [...older, ...list.items].filter(({ key }) => !seen.has(key) && seen.add(key));
      if (!more) firstRetained = items[0];
      update({ items: items.slice(-max), loadingOlder: false });
    } catch (error) {
      update({ loadingOlder: false, error: readError ?? (error as Error) });
    }
  }

  // The client refuses `lite: undefined`, which would otherwise read every user's messages.
  const source = "lite" in props() ? { lite, from: { last } } : {};
  const options = { ...source, broadcast: true, signal, gap: (gap: Gap) => update({ gap }) };
  return consume(client, topic, options as LiteReaderOptions, append, (subscription) => {
    readError = subscription.error;
    update(subscription);
  });
}
