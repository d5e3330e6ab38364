// Counts dead letters without reading them.

import { type Backend, call, countOffsets } from "./operator/calls.js";
import type { DeadLetterCount, DeadLetterCounts, PartialResult } from "./operator/types.js";
import type { OffsetRange, Source } from "./queue-merge.js";

export const DLQ_PREFIX = "%DLQ%";

interface DeadLetterQueue extends Source {
  readonly dismissed: readonly OffsetRange[];
  readonly group: string;
  readonly pending: readonly OffsetRange[];
}

export function deadLetterQueues(
  backend: Backend,
  request: object,
  signal: AbortSignal | undefined,
): Promise<{ queues: DeadLetterQueue[] } & PartialResult> {
  return call(backend, "deadLetterQueues", request, { signal });
}

export function count(queues: readonly DeadLetterQueue[]): DeadLetterCount {
  const dismissed = countOffsets(queues.flatMap((queue) => queue.dismissed));
  return {
    ...(dismissed > 0 && { dismissed }),
    pending: countOffsets(queues.flatMap(({ pending }) => pending)),
    total: countOffsets(queues.map(({ stored }) => stored)),
  };
}

export async function countDeadLetters(backend: Backend, signal: AbortSignal | undefined): Promise<DeadLetterCounts> {
  const { queues, ...rest } = await deadLetterQueues(backend, {}, signal);
  const groups = [...new Set(queues.map(({ group }) => group))].sort().map((group) => {
    const own = queues.filter((queue) => queue.group === group);
    const newest = Math.max(...own.map(({ lastStoredAt }) => lastStoredAt?.getTime() ?? 0));
    return { group, ...count(own), lastStoredAt: newest > 0 ? new Date(newest) : null };
  });
  return { groups, ...rest };
}
