/**
 * A client of at most 5 kB that sends and receives messages over HTTP, without wasm. It needs a native server.
 *
 * @module
 */

import { HttpError } from "./error.js";
import { readEvents } from "./events.js";
import { isTokenRefused, schedule } from "./retry.js";
import { Stream } from "./stream.js";
import { Transport, topicPath } from "./transport.js";
import type { HistoryOptions, HistoryPage, HttpClient, HttpClientOptions, SendOptions, SendResult } from "./types.js";

export type * from "./types.js";
export { HttpError };

/**
 * Creates a client. It makes no request until the first call, so the server may be away.
 *
 * @param url The URL of `skylark up`, a broker or a front door, with any path prefix of a reverse proxy.
 */
export function createClient(url: string | URL, options: HttpClientOptions = {}): HttpClient {
  const { protocol, origin, pathname } = new URL(url, globalThis.location?.href);
  if (!/^https?:$/.test(protocol)) throw new TypeError("the URL must start with http:// or https://");
  checkOptions(options, "token, onError, timeout, silenceTimeout");
  for (const ms of [options.timeout, options.silenceTimeout]) {
    if (ms !== undefined && !(ms > 0 && ms < 2 ** 31)) throw new RangeError("a timeout must be 1 to 2^31 - 1 ms");
  }
  const close = (reason?: HttpError): void => {
    globalThis.removeEventListener?.("online", stream.restart);
    transport.close(reason ?? new HttpError("closed", "the client is closed; create a new client"));
    stream.close(reason);
  };
  const transport = new Transport(`${origin}${pathname.replace(/\/$/, "")}/topics/`, options, close);
  const stream = new Stream(transport, options);
  globalThis.addEventListener?.("online", stream.restart);
  return {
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
}

function checkOptions(options: object, names: string): void {
  const unknown = Object.keys(options).find((name) => !names.split(", ").includes(name));
  if (unknown) throw new TypeError(`unknown option ${unknown}; the options are ${names}`);
}

async function send(
  transport: Transport,
  topic: string,
  body: string | BufferSource | Blob,
  options: SendOptions,
): Promise<SendResult> {
  checkOptions(options, "sub, tag, keys, orderKey, delayMs, properties, dedupKey, signal");
  if (!(typeof body === "string" || body instanceof Blob || body?.byteLength >= 0)) {
    throw new TypeError("the body must be a string, bytes or a Blob; use JSON.stringify for other values");
  }
  const { keys, properties = {}, dedupKey, signal: outer, ...rest } = options;
  const named = Object.entries(properties).map(([name, value]) => [`property.${name}`, value]);
  const path = topicPath(topic, { ...rest, key: keys, ...Object.fromEntries(named) });
  // `randomUUID` exists only in secure contexts.
  const key = dedupKey ?? crypto.getRandomValues(new Uint32Array(4)).join("-");
  // Each character of a header is one byte. The server removes the quotes, which preserve spaces at the ends.
  const headers = new Headers({ "idempotency-key": String.fromCharCode(...new TextEncoder().encode(`"${key}"`)) });
  // The Blob is a copy, so the caller may reuse its buffer.
  const init = {
    method: "POST",
    headers,
    body: typeof body === "string" || body instanceof Blob ? body : new Blob([body]),
  };
  // A frozen broker never responds, and its successor needs a new request. The limit allows for 5 kB/s.
  let limit = 8000 + new Blob([init.body]).size / 5;
  return await transport.call(async (signal) => {
    const attempt = new AbortController();
    const abort = (): void => attempt.abort(signal.reason);
    signal.addEventListener("abort", abort);
    const cancel = schedule(limit, () => {
      limit *= 2;
      attempt.abort(new HttpError("timeout", "no response"));
    });
    try {
      return await (await transport.request(path, attempt.signal, init)).json();
    } finally {
      cancel();
      signal.removeEventListener("abort", abort);
    }
  }, outer);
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
