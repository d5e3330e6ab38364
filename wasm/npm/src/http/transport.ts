// Makes authenticated requests to `/topics/`, and retries the calls that have a time limit.

import { HttpError } from "./error.js";
import { abortable, backoff, isMissing, isPermanent, isTokenRefused, schedule, sleep } from "./retry.js";
import type { HttpClientOptions } from "./types.js";

/** After a disconnect, the server refuses the tokens of the same second. This many retries outlast that second. */
const TOKEN_RETRIES = 4;

/** Returns the part of a URL after `/topics/`. An array repeats its parameter. */
export function topicPath(topic: string, parameters: Record<string, unknown>): string {
  if (typeof topic !== "string" || !/^[\w|%-]+(\/[\w-]+)?$/.test(topic)) {
    throw new TypeError(
      `invalid topic ${JSON.stringify(topic)}: use TOPIC or TOPIC/LITE, with letters, digits, - and _`,
    );
  }
  const query = new URLSearchParams();
  for (const [name, values] of Object.entries(parameters)) {
    for (const value of [values ?? []].flat()) query.append(name, String(value));
  }
  return `${encodeURI(topic)}?${query}`;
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

  /** Makes one request, and throws unless it succeeds. */
  async request(path: string, signal: AbortSignal, init?: RequestInit): Promise<Response> {
    const token = await this.token(signal);
    const used = this.#token;
    const headers = new Headers(init?.headers);
    if (token) headers.set("authorization", `Bearer ${token}`);
    const response = await fetch(this.#base + path, { ...init, headers, signal });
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

  /** Repeats `attempt` until it succeeds, fails permanently or reaches the time limit. */
  async call<T>(attempt: (signal: AbortSignal) => Promise<T>, outer?: AbortSignal): Promise<T> {
    this.checkOpen();
    outer?.throwIfAborted();
    const { timeout = 30_000, token } = this.#options;
    const controller = new AbortController();
    const { signal } = controller;
    const abort = (): void => controller.abort(outer?.reason);
    let cause: HttpError | undefined;
    const cancel = schedule(timeout, () => {
      const message = `the call timed out after ${timeout} ms (${cause?.message ?? "no complete response"}); a send may have taken effect`;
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

  checkOpen(): void {
    if (this.#closed) throw this.#closed;
  }

  close(reason: HttpError): void {
    this.#closed ??= reason;
    for (const call of this.#calls) call.abort(reason);
  }
}
