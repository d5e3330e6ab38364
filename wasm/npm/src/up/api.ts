// Serves a request of Node's HTTP server with the broker's `fetch`.

import type { IncomingMessage, ServerResponse } from "node:http";
import { Readable } from "node:stream";
import { pipeline } from "node:stream/promises";
import type { ReadableStream } from "node:stream/web";
import type { Broker } from "../server/types.js";

export async function serveApi(broker: Broker, incoming: IncomingMessage, outgoing: ServerResponse): Promise<void> {
  const left = new AbortController();
  outgoing.on("close", () => outgoing.writableFinished || left.abort());
  // A Request cannot have the method TRACE, and the API refuses PUT in the same way.
  const method = incoming.method === "TRACE" ? "PUT" : incoming.method;
  const body = method === "POST" ? incoming.iterator({ destroyOnReturn: false }) : null;
  const init = { method, headers: incoming.headers, body, duplex: "half", signal: left.signal };
  try {
    const response = await broker.fetch(new Request(`http://localhost${incoming.url}`, init as unknown as RequestInit));
    // A client that is still uploading may not read a refusal before it has finished.
    incoming.removeAllListeners("readable").resume();
    response.headers.forEach((value, name) => void outgoing.setHeader(name, value));
    outgoing.statusCode = response.status;
    await pipeline(response.body === null ? [] : Readable.fromWeb(response.body as ReadableStream), outgoing);
  } catch {
    outgoing.destroy();
  }
}
