// The URL of a stored message. Its parameters are part of the compatibility policy.

import type { MessagePosition } from "skylark-mq/admin";
import type { Route } from "./route-format.ts";

export function messageRoute({ queue, offset }: MessagePosition): Route {
  return { place: "messages", topic: queue.topic, broker: queue.broker, queue: `${queue.id}`, offset: `${offset}` };
}

/** Returns the position that a route names, or null if it names none. */
export function parsePosition({ topic, broker, queue = "", offset = "" }: Route): MessagePosition | null {
  if (!topic || !broker || !/^\d+$/.test(queue) || !/^\d+$/.test(offset)) return null;
  return { queue: { topic, broker, id: Number(queue) }, offset: BigInt(offset) };
}

/** Returns a string that identifies a position, in the format that the CLI prints. */
export function positionId({ queue, offset }: MessagePosition): string {
  return `${queue.topic}/${queue.broker}/${queue.id}@${offset}`;
}

/** Returns the view in which one dead letter can be resent or dismissed. */
export function deadLetterRoute(group: string, messageId: string): Route {
  return { place: "groups", item: group, tab: "dlq", show: "all", key: messageId };
}
