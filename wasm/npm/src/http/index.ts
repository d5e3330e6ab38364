/**
 * A client of at most 5 kB that sends and receives messages over HTTP, without wasm.
 *
 * @module
 */

import { HttpError } from "./error.js";
import { readEvents } from "./events.js";
import { checkClientOptions, checkOptions } from "./options.js";
import { isTokenRefused } from "./retry.js";
import { Stream } from "./stream.js";
import { TRANSPORT, Transport, toByteString, topicPath } from "./transport.js";
import type { HistoryOptions, HistoryPage, HttpClient, HttpClientOptions, SendOptions, SendResult } from "./types.js";

export { receive } from "./jobs.js";
export type * from "./types.js";
export { HttpError };

/**
 * Creates a client. It makes no request until the first call, so the server may be away.
 *
 * @param url The URL of `skylark up`, a broker or a front door, with any path prefix of a reverse proxy.
 */
export function createClient(url: string | URL, options: HttpClientOptions = {}): HttpClient {
  const base = new URL(url, globalThis.location?.href);
  checkClientOptions(base, options);
  const close = (reason?: HttpError): void => {
    globalThis.removeEventListener?.("online", stream.restart);
    transport.close(reason ?? new HttpError("closed", "the client is closed; create a new client"));
    stream.close(reason);
  };
  const transport = new Transport(`${base.origin}${base.pathname.replace(/\/$/, "")}/topics/`, options, close);
  const stream = new Stream(transport, options);
  globalThis.addEventListener?.("online", stream.restart);
  const client: HttpClient = {
    send: (topic, body, sendOptions = {}) => send(transport, topic, body, sendOptions),
    history: (topic, historyOptions = {}) => history(transport, topic, historyOptions),
    subscribe(topic, onMessage, subscribeOptions = {}) {
      checkOptions(subscribeOptions, "sub, from, after, tags, broker, onStart, onGap, onEnd");
      return stream.subscribe(topic, onMessage, subscribeOptions);
    },
    async refreshToken() {
      transport.discardToken();
      await transport.call((signal) => transport.token(signal));
      stream.restart();
    },
    close: () => close(),
  };
  return Object.assign(client, { [TRANSPORT]: transport });
}

async function send(
  transport: Transport,
  topic: string,
  body: string | BufferSource | Blob,
  options: SendOptions,
): Promise<SendResult> {
  checkOptions(options, "sub, tag, keys, orderKey, delayMs, priority, properties, dedupKey, signal");
  if (!(typeof body === "string" || body instanceof Blob || body?.byteLength >= 0)) {
    throw new TypeError("the body must be a string, bytes or a Blob; use JSON.stringify for other values");
  }
  const { keys, properties = {}, dedupKey, signal, ...rest } = options;
  const named = Object.entries(properties).map(([name, value]) => [`property.${name}`, value]);
  const path = topicPath(topic, { ...rest, key: keys, ...Object.fromEntries(named) });
  // `randomUUID` exists only in secure contexts.
  const key = dedupKey ?? crypto.getRandomValues(new Uint32Array(4)).join("-");
  // The server removes the quotes, which preserve spaces at the ends.
  const headers = new Headers({ "idempotency-key": toByteString(`"${key}"`) });
  // The Blob is a copy, so the caller may reuse its buffer.
  const copy = typeof body === "string" || body instanceof Blob ? body : new Blob([body]);
  return await transport.post(path, { headers, body: copy }, signal);
}

async function history(transport: Transport, topic: string, options: HistoryOptions): Promise<HistoryPage> {
  checkOptions(options, "sub, before, limit, signal");
  const path = topicPath(topic, { sub: options.sub, last: options.limit ?? 50, before: options.before ?? "end" });
  return await transport.call(async (signal) => {
    const page: HistoryPage = { messages: [], more: false };
    let error: HttpError | undefined = new HttpError("network", "the stream was interrupted");
    await readEvents(await transport.request(path, signal), (events) => {
      for (const { id, event, data } of events) {
        if (event === "start") page.more = data.more === true;
        else if (event === "gap") page.more = false;
        else if (event === "done") error = undefined;
        else if (event === "end") error = new HttpError(data.error, data.message);
        else if (!event && data) page.messages.push({ ...data, cursor: id });
      }
    });
    if (!error) return page;
    if (isTokenRefused(error)) transport.discardToken();
    throw error;
  }, options.signal);
}
