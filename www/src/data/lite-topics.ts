// Reads the lite topics of a topic.

import type { ConsumerGroup, LiteTopic, Operator, ServerFailure, TopicDescription } from "skylark-mq/admin";
import type { Accessor } from "solid-js";
import { poll } from "./poll.ts";
import type { Session } from "./session.ts";

/** A topic can have millions of lite topics, so a list stops at this number. */
const MAX_ROWS = 1_000;
const COUNT_POLL_MS = 5_000;

export interface LiteTopicList {
  readonly rows: readonly LiteTopic[];
  readonly total: number;
  /** Whether more lite topics may have the prefix. */
  readonly hasMore: boolean;
  readonly failures: readonly ServerFailure[];
}

export function hasLiteType(description: TopicDescription | null): boolean {
  return description?.brokers.some(({ settings }) => settings.attributes["message.type"] === "LITE") ?? false;
}

/** Polls the number of a topic's lite topics. It is null if the broker does not report it. */
export function countLiteTopics(session: Session, topic: string): Accessor<number | null> {
  const { value } = poll(
    session,
    () => topic,
    ({ operator }, name, signal) => operator.listLiteTopics(name, { limit: 1, signal }),
    COUNT_POLL_MS,
  );
  return () => value()?.total ?? null;
}

/** Reads pages until the list is full or complete, and reports the list after each page. */
export async function readLiteTopics(
  operator: Operator,
  topic: string,
  prefix: string,
  onProgress: (list: LiteTopicList) => void,
  signal: AbortSignal,
): Promise<void> {
  const rows = new Map<string, LiteTopic>();
  let cursor: string | undefined;
  do {
    const page = await operator.listLiteTopics(topic, { prefix, cursor, limit: MAX_ROWS - rows.size, signal });
    for (const row of page.liteTopics) rows.set(row.name, row);
    cursor = page.next ?? undefined;
    onProgress({ rows: [...rows.values()], total: page.total, hasMore: page.next !== null, failures: page.failures });
  } while (cursor !== undefined && rows.size < MAX_ROWS);
}

/** Returns the topic that a lite consumer group is bound to, or undefined for another group. */
export function liteParent({ brokers }: ConsumerGroup): string | undefined {
  return brokers.map(({ settings }) => settings.attributes["lite.bind.topic"]).find(Boolean);
}
