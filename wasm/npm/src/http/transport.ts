// Makes authenticated requests to `/topics/`, and retries the calls that have a time limit.

import { HttpError } from "./error.js";
import { isPrivate } from "./options.js";
import { abortable, backoff, isMissing, isPermanent, isTokenRefused, schedule, sleep } from "./retry.js";
import type { HttpClientOptions } from "./types.js";

/** After a disconnect, the server refuses the tokens of the same second. This many retries outlast that second. */
const TOKEN_RETRIES = 4;
const MAX_REDIRECTS = 4;

/** The key of a client's transport, which is the same in every copy of the package. */
export const TRANSPORT: unique symbol = Symbol.for("skylark-mq.http.transport");

/** Returns the part of a URL after `/topics/`. */
export function topicPath(topic: string, parameters: Record<string, unknown>): string {
  if (typeof topic !== "string" || !/^[\w|%-]+(\/[\w-]+)?$/.test(topic)) {
    throw new TypeError(
      `invalid topic ${JSON.stringify(topic)}: use TOPIC or TOPIC/LITE, with letters, digits, - and _`,
    );
  }
  return `${encodeURI(topic)}?${toSearchParams(parameters)}`;
}

/** Builds a query. An array repeats its parameter. */
export function toSearchParams(parameters: Record<string, unknown>): URLSearchParams {
  const query = new URLSearchParams();
  for (const [name, values] of Object.entries(parameters)) {
    for (const value of [values ?? []].flat()) query.append(name, String(value));
  }
  return query;
}

/** Encodes text as UTF-8 with one character for each byte, as headers and `btoa` require. */
export function toByteString(text: string): string {
  return String.fromCharCode(...new TextEncoder().encode(text));
}

/** Converts a failure of `fetch`, or of reading its response. */
export function toHttpError(cause: unknown): HttpError {
  if (cause instanceof HttpError) return cause;
  const message = `the request failed (${cause}); if this persists, check the URL and the server's --origin`;
  return new HttpError("network", message, { cause });
}

/** The requests and the token of one client. */
export class Transport {
  readonly #base: string;
  readonly #options: HttpClientOptions;
  readonly #onSignOut: (reason: HttpError) => void;
  readonly #calls = new Set<AbortController>();
  readonly #requests = new WeakMap<AbortSignal, Request>();
  #token: Promise<string | undefined> | undefined;
  #closed: HttpError | undefined;

  constructor(base: string, options: HttpClientOptions, onSignOut: (reason: HttpError) => void) {
    this.#base = base;
    this.#options = options;
    this.#onSignOut = onSignOut;
  }

  /** Makes the next request call the token function. Returns whether there is one. */
  discardToken(): boolean {
    this.#token = undefined;
    return typeof this.#options.token === "function";
  }

  /** Returns the current token. Concurrent requests share one call of the token function. */
  async token(signal: AbortSignal): Promise<string | undefined> {
    this.#token ??= this.#fetchToken();
    const token = this.#token;
    try {
      return await abortable(token, signal);
    } catch (error) {
      // A call that failed or timed out is repeated. One that only lost its caller stays in use.
      if (this.#token === token && error instanceof HttpError) this.discardToken();
      throw error;
    }
  }

  async #fetchToken(): Promise<string | undefined> {
    const source = this.#options.token;
    if (source === undefined) return source;
    try {
      const token = await (typeof source === "function" ? source() : source);
      if (typeof token === "string" && /^[!-~]+$/.test(token.trim())) return token.trim();
      if (token !== null) throw new TypeError("expected a token as a string, or null after a sign-out");
    } catch (cause) {
      throw new HttpError("token", `cannot get a token: ${cause}`, { cause });
    }
    const reason = new HttpError("signed_out", "the user has signed out; create a new client after the next sign-in");
    this.#onSignOut(reason);
    throw reason;
  }

  /** Makes a POST request with retries, and returns its JSON. The server may hold the request for `waitMs`. */
  post<T>(
    path: string,
    init: { headers?: Headers; body?: string | Blob },
    outer?: AbortSignal,
    waitMs = 0,
  ): Promise<T> {
    // A frozen broker never responds, and its successor needs a new request. The limit allows for 5 kB/s.
    let limit = 8000 + new Blob([init.body ?? ""]).size / 5;
    const postOnce = async (signal: AbortSignal): Promise<T> => {
      const attempt = new AbortController();
      const abort = (): void => attempt.abort(signal.reason);
      signal.addEventListener("abort", abort);
      const cancel = schedule(limit + waitMs, () => {
        limit *= 2;
        attempt.abort(new HttpError("timeout", "no response"));
      });
      try {
        return await (await this.request(path, attempt.signal, { ...init, method: "POST" })).json();
      } finally {
        cancel();
        signal.removeEventListener("abort", abort);
      }
    };
    return this.call(postOnce, outer, waitMs);
  }

  /** Makes one request, and throws unless it succeeds. */
  async request(path: string, signal: AbortSignal, init?: RequestInit): Promise<Response> {
    const token = await this.token(signal);
    const used = this.#token;
    const headers = new Headers(init?.headers);
    if (token) headers.set("authorization", `Bearer ${token}`);
    const { accessKey, secretKey } = this.#options;
    if (accessKey) headers.set("authorization", `Basic ${btoa(toByteString(`${accessKey}:${secretKey}`))}`);
    // An automatic redirect removes the credentials. Tokens still use it, because browsers hide a manual one.
    const redirect = accessKey ? "manual" : "follow";
    const response = await this.#fetch(this.#base + path, { ...init, headers, signal, redirect });
    const { ok, status, redirected } = response;
    if (ok) return response;
    if (status === 401 && redirected) {
      throw new HttpError("moved", "a redirect removed the token; use the URL of the broker or of a front door");
    }
    if ((status === 401 || status === 403) && this.#token === used) this.discardToken();
    const body = await response.json().catch(() => undefined);
    throw new HttpError(
      body?.error ?? (status >= 500 || status === 408 || status === 429 ? "unavailable" : "bad_request"),
      body?.message ?? `the response has status ${status}; check the URL and any proxy`,
      { retryAfter: 1000 * Number(response.headers.get("retry-after")) || 0 },
    );
  }

  /** Calls `fetch`, and follows the redirects that keep the credentials private. */
  async #fetch(url: string, init: RequestInit & { signal: AbortSignal }, redirects = 0): Promise<Response> {
    const custom = this.#options.fetch;
    const request = custom && new Request(url, init);
    // In Node.js, a Request stops following its signal once it is garbage collected.
    if (request) this.#requests.set(init.signal, request);
    const response = await (request ? abortable(Promise.resolve(custom(request)), init.signal) : fetch(url, init));
    const location = response.status === 307 && response.headers.get("location");
    if (!location || redirects >= MAX_REDIRECTS) return response;
    await response.body?.cancel();
    const next = new URL(location, url);
    if (isPrivate(next)) return this.#fetch(next.href, init, redirects + 1);
    throw new HttpError(
      "moved",
      `a redirect to ${next.origin} would expose the secret key; use https:// or a front door`,
    );
  }

  /** Repeats `attempt` until it succeeds, fails permanently or reaches the time limit, which `waitMs` extends. */
  async call<T>(attempt: (signal: AbortSignal) => Promise<T>, outer?: AbortSignal, waitMs = 0): Promise<T> {
    this.checkOpen();
    outer?.throwIfAborted();
    const { token } = this.#options;
    const timeout = Math.min((this.#options.timeout ?? 30_000) + waitMs, 2 ** 31 - 1);
    const controller = new AbortController();
    const { signal } = controller;
    const abort = (): void => controller.abort(outer?.reason);
    let cause: HttpError | undefined;
    const cancel = schedule(timeout, () => {
      const message = `the call timed out after ${timeout} ms (${cause?.message ?? "no complete response"}); it may have taken effect`;
      controller.abort(new HttpError("timeout", message, { cause }));
    });
    outer?.addEventListener("abort", abort);
    this.#calls.add(controller);
    try {
      for (let failures = 0, renewals = 0; ; failures++) {
        try {
          return await attempt(signal);
        } catch (error) {
          signal.throwIfAborted();
          cause = toHttpError(error);
        }
        // A new token may have the missing permission.
        const limit = isTokenRefused(cause) ? TOKEN_RETRIES : Number(cause.code === "forbidden");
        if (limit ? typeof token !== "function" || renewals++ >= limit : isPermanent(cause) || isMissing(cause))
          throw cause;
        await sleep(backoff(failures, cause), signal);
      }
    } finally {
      cancel();
      // This releases any response that was not read to its end.
      abort();
      outer?.removeEventListener("abort", abort);
      this.#calls.delete(controller);
    }
  }

  /** Passes an error to `onError`. */
  readonly report = async (error: HttpError): Promise<void> => {
    try {
      await (this.#options.onError ?? console.warn)(error);
    } catch (cause) {
      console.warn(cause);
    }
  };

  checkOpen(): void {
    if (this.#closed) throw this.#closed;
  }

  close(reason: HttpError): void {
    this.#closed ??= reason;
    for (const call of this.#calls) call.abort(reason);
  }
}
