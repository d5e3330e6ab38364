// Parses the events that a Skylark server writes: lines end with LF, and the data is one line of JSON.
//
// eventsource-parser does not fit. It has no callback for an ID without data, with which a keep-alive moves a filtered
// subscription forward, and a page without a bundler cannot resolve its import.

import type { Gap, Message } from "./types.js";

/** An event, or a keep-alive without data. */
export type ServerEvent = { id: string } & (
  | { event?: undefined; data?: Omit<Message, "cursor"> }
  | { event: "start" | "done"; data: { more?: boolean } }
  | { event: "gap"; data: Gap }
  | { event: "end" | "warning"; data: { error: string; message: string } }
);

/** Reads a response to its end. For each chunk, `onChunk` gets the complete events and whether a partial one follows. */
export async function readEvents(
  response: Response,
  onChunk: (events: ServerEvent[], isPartial: boolean) => void,
): Promise<void> {
  if (!response.body || !response.headers.get("content-type")?.startsWith("text/event-stream")) {
    throw new TypeError("the response is not an event stream");
  }
  const reader = response.body.getReader();
  const decoder = new TextDecoder();
  let fields: Record<string, unknown> = {};
  let rest = "";
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const events: ServerEvent[] = [];
    // Only the new text is searched, so a large message takes linear time.
    const lines = decoder.decode(chunk.value, { stream: true }).split("\n");
    lines[0] = rest + lines[0];
    rest = lines.pop() ?? "";
    for (const line of lines) {
      const [, name, value = ""] = /^(id|event|data): (.*)/s.exec(line) ?? [];
      if (name) fields[name] = name === "data" ? JSON.parse(value) : value;
      if (line) continue;
      if (fields.id) events.push(fields as ServerEvent);
      fields = {};
    }
    onChunk(events, rest !== "");
  }
}
