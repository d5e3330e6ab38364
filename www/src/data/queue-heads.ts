// Finds out since when each queue's next message has waited. A group's offsets date only the last consumed message.

import type { GroupQueue, Operator } from "skylark-mq/admin";
import { queueId } from "./queue-owners.ts";

/** Each queue costs the download of one message, so only those with the largest lag are read. */
const MAX_QUEUES = 32;

/** The message at each queue's committed offset, by `queueId`. `storedAt` is in Unix ms. */
export type QueueHeads = ReadonlyMap<string, { readonly offset: number; readonly storedAt: number }>;

/** Reads the heads that `known` lacks. A head that cannot be read is left out. */
export async function readQueueHeads(
  operator: Operator,
  queues: readonly GroupQueue[],
  known: QueueHeads | null,
  signal: AbortSignal,
): Promise<QueueHeads> {
  const lagging = queues.filter(({ lag }) => lag > 0).sort((a, b) => b.lag - a.lag);
  const heads = lagging.slice(0, MAX_QUEUES).map(async ({ queue, offset }) => {
    const head = known?.get(queueId(queue));
    if (head?.offset === offset) return [[queueId(queue), head] as const];
    const message = await operator.getMessage({ queue, offset }, { signal }).catch(() => null);
    return message ? [[queueId(queue), { offset, storedAt: message.storedAt.getTime() }] as const] : [];
  });
  return new Map((await Promise.all(heads)).flat());
}
