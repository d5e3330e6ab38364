// Gets tokens from the application, and checks their form. Servers verify them, and the core decides when to renew.
//
// Invariants:
// - All tokens that a source returns have the same subject. Core checks this only after a server has accepted a token,
//   but an outbox belongs to its user from the first token on, even without a network.
// - No error message contains a token.

import { SkylarkError, UsageError } from "./errors.js";
import type { TokenProvider } from "./token-types.js";

/** The time limit for the token function, in ms. The core applies the same limit to its own requests. */
const PROVIDER_TIMEOUT_MS = 10_000;
/** Servers refuse longer tokens. */
const MAX_TOKEN_BYTES = 16_384;
/** The maximum length of a provider's error in a message. */
const MAX_CAUSE_LENGTH = 200;
/** The core gives its own errors the same prefix. */
const FAILURE_PREFIX = "the token provider failed: ";
const JWT = /^[\w-]+\.([\w-]+)\.[\w-]*$/;
/** Matches a JWT or a part of one. Its header and payload are JSON objects, whose base64 form starts with `eyJ`. */
const JWT_IN_TEXT = /eyJ[\w.-]*/g;

interface Token {
  readonly jwt: string;
  readonly claims: { readonly sub: string };
}

export class TokenSource {
  /** The claims of the first token. No server has verified them. */
  readonly claims: Token["claims"];
  readonly #provider: TokenProvider;
  /** The first token, until the core asks for it. */
  #first: string | undefined;
  #calls = 0;
  /** The token of the latest call that has returned. A slower, earlier call must not bring back older grants. */
  #latest = { call: 0, jwt: "" };
  /** Called when the provider returns `null`. */
  onSignedOut: (() => void) | undefined;

  /** Gets the first token. `given` is the `token` option. */
  static async open(given: unknown, signal: AbortSignal | undefined): Promise<TokenSource> {
    if (typeof given === "function") {
      const provider = given as TokenProvider;
      return new TokenSource(provider, await withinLimit(request(provider), signal));
    }
    const token = checkToken(given);
    return new TokenSource(() => token.jwt, token);
  }

  private constructor(provider: TokenProvider, first: Token) {
    this.#provider = provider;
    this.#first = first.jwt;
    this.claims = first.claims;
  }

  /** Passes a current token to `respond`, or the reason that there is none. */
  provide(respond: (text: string, isToken: boolean) => void): void {
    this.#next().then(
      (token) => respond(token, true),
      (error: SkylarkError) => respond(error.message.slice(FAILURE_PREFIX.length), false),
    );
  }

  /** Calls the provider now. */
  refresh(): Promise<string> {
    this.#first = undefined;
    return withinLimit(this.#next(), undefined);
  }

  async #next(): Promise<string> {
    const first = this.#first;
    this.#first = undefined;
    if (first !== undefined) return first;
    const call = ++this.#calls;
    const { jwt, claims } = await request(this.#provider, this.onSignedOut);
    if (claims.sub !== this.claims.sub)
      throw tokenError("it returned another user's token; close this client and connect again");
    if (call > this.#latest.call) this.#latest = { call, jwt };
    return this.#latest.jwt;
  }
}

/** Passes a current token to `respond`, or the reason that there is none. */
export type ProvideToken = (respond: (text: string, isToken: boolean) => void) => void;

/** Like `TokenSource`, but gets the first token only on demand, so that its caller can start without a network. */
export function lazyTokens(given: string | TokenProvider): ProvideToken {
  let opening: Promise<TokenSource> | undefined;
  return (respond) => {
    opening ??= TokenSource.open(given, undefined);
    opening.then(
      (source) => source.provide(respond),
      (error: SkylarkError) => {
        opening = undefined;
        respond(error.message.replace(FAILURE_PREFIX, ""), false);
      },
    );
  };
}

/** Parses a `token` option that is not a function. Throws a `UsageError` if it is not a JWT. */
export function checkToken(given: unknown): Token {
  const token = parse(given);
  if (typeof token !== "string") return token;
  throw new UsageError(`invalid token: expected a JWT or a function that returns one, got ${token}`);
}

function withinLimit<T>(token: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  return new Promise((resolve, reject) => {
    const fail = (error: unknown): void => {
      stop();
      reject(error);
    };
    const abort = (): void => fail(signal?.reason);
    const late = `it returned no token within ${PROVIDER_TIMEOUT_MS / 1000} s; check the service that it calls`;
    const timer = setTimeout(() => fail(tokenError(late)), PROVIDER_TIMEOUT_MS);
    const stop = (): void => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", abort);
    };
    if (signal?.aborted) abort();
    else signal?.addEventListener("abort", abort);
    token.then(resolve, reject).finally(stop);
  });
}

async function request(provider: TokenProvider, onSignedOut?: () => void): Promise<Token> {
  let value: unknown;
  try {
    value = await provider();
  } catch (cause) {
    throw tokenError(describeError(cause), { cause });
  }
  if (value === null) {
    onSignedOut?.();
    throw new SkylarkError(
      `${FAILURE_PREFIX}the user is signed out; connect after the next sign-in`,
      -1,
      "TOKEN",
      false,
    );
  }
  const token = parse(value);
  if (typeof token === "string") throw tokenError(`expected a JWT, got ${token}`);
  return token;
}

/** Returns the token, or a description of `value` that does not quote it. */
function parse(value: unknown): Token | string {
  if (typeof value !== "string") return describeValue(value);
  const jwt = value.trim();
  const payload = JWT.exec(jwt)?.[1];
  if (payload === undefined) return describeText(jwt);
  if (jwt.length > MAX_TOKEN_BYTES) return `${jwt.length} bytes; remove claims to stay within ${MAX_TOKEN_BYTES} bytes`;
  let claims: Token["claims"] | null;
  try {
    const bytes = Uint8Array.from(atob(payload.replace(/-/g, "+").replace(/_/g, "/")), (char) => char.charCodeAt(0));
    claims = JSON.parse(new TextDecoder().decode(bytes));
  } catch {
    return "text whose payload is not a JSON object; check how the token is encoded";
  }
  return typeof claims?.sub === "string" && claims.sub !== ""
    ? { jwt, claims }
    : "one without a sub claim; set sub to the user's ID";
}

function describeValue(value: unknown): string {
  if (value === undefined || value === null) return "no value; check that the user is signed in";
  const { text, then } = value as { text?: unknown; then?: unknown };
  if (typeof text === "function") return "a Response; use the result of response.text()";
  return typeof then === "function" ? "a Promise; await it" : `a value of type ${typeof value}; use a string`;
}

function describeText(text: string): string {
  if (text === "") return "an empty string; check that the user is signed in";
  if (text.startsWith("<")) return "an HTML page; check the token endpoint's URL and response.ok";
  if (/^[{["]/.test(text)) return "JSON; parse it and use the field that holds the token";
  if (/^Bearer /i.test(text)) return 'an Authorization header; remove "Bearer "';
  return "other text; a JWT has three base64url parts, and a server's access token belongs in the URL";
}

function describeError(cause: unknown): string {
  const message = (cause as { message?: unknown } | null | undefined)?.message ?? cause;
  if (typeof message !== "string") return "it threw a value without a message";
  return message.replace(JWT_IN_TEXT, "...").slice(0, MAX_CAUSE_LENGTH);
}

function tokenError(reason: string, options?: ErrorOptions): SkylarkError {
  return new SkylarkError(FAILURE_PREFIX + reason, -1, "TOKEN", true, options);
}
