// Numbers a topic's queues and their owners as RocketMQ's architecture diagrams do: queues from 0 across all brokers, and
// consumers from 1.

import type { TopicRoute } from "skylark-mq";
import type { ConsumerGroup } from "skylark-mq/admin";
import { queueId } from "../../data/queue-owners.ts";

/** Consecutive queues of one broker. */
export interface QueueRange {
  readonly broker: string;
  /** The ID of the first queue on its broker. */
  readonly id: number;
  /** The numbers of the first and the last queue across all brokers. */
  readonly first: number;
  readonly last: number;
  /** The consumer's number, or null if no consumer has claimed the queues. */
  readonly owner: number | "several" | null;
  readonly lag: number;
}

/** Returns one range for each read queue. `owners` has the client ID for each `queueId`. */
export function numberQueues(
  topic: string,
  route: TopicRoute["queues"],
  group: ConsumerGroup | undefined,
  owners: ReadonlyMap<string, string>,
): readonly QueueRange[] {
  const numbers = new Map(group?.members.map(({ clientId }, index) => [clientId, index + 1]));
  const lags = new Map(group?.queues.map(({ queue, lag }) => [queueId(queue), lag]));
  return route
    .toSorted((a, b) => a.broker.localeCompare(b.broker, "en", { numeric: true }))
    .flatMap(({ broker, read }) => Array.from({ length: read }, (_, id) => ({ broker, id })))
    .map((queue, number) => {
      const [key, range] = [queueId({ topic, ...queue }), { ...queue, first: number, last: number }];
      if (group?.broadcasting) return { ...range, owner: "several", lag: 0 };
      return { ...range, owner: numbers.get(owners.get(key) ?? "") ?? null, lag: lags.get(key) ?? 0 };
    });
}

/** Fits a broker's queues into `limit` ranges. If necessary, it merges neighbors with one owner, and then the last ones. */
export function groupQueues(queues: readonly QueueRange[], limit: number): readonly QueueRange[] {
  return queues.length <= limit ? queues : mergeQueues(queues, limit);
}

/** Returns a text such as "Q0, Q1, Q4–Q7" for the queues of one consumer. */
export function listQueues(queues: readonly QueueRange[]): string {
  return (queues.length <= 4 ? queues : mergeQueues(queues, Infinity))
    .map(({ first, last }) => (first === last ? `Q${first}` : `Q${first}–Q${last}`))
    .join(", ");
}

function mergeQueues(queues: readonly QueueRange[], limit: number): readonly QueueRange[] {
  const ranges: QueueRange[] = [];
  for (const queue of queues) {
    const open = ranges.at(-1);
    if (open && open.last + 1 === queue.first && (open.owner === queue.owner || ranges.length === limit)) {
      const owner = open.owner === queue.owner ? open.owner : "several";
      ranges[ranges.length - 1] = { ...open, last: queue.last, owner, lag: open.lag + queue.lag };
    } else ranges.push(queue);
  }
  return ranges;
}
