// Errors, in one place: the classes that callers catch, and how what the wasm module reports becomes one.
//
// A caller's mistake is a UsageError and is thrown where it is made. Aborting is not an error of ours: it
// throws the signal's own reason.

const BRAND = Symbol.for("skylark-mq.error");

/** What the wasm module reports: whose fault (`kind`), a RocketMQ code, its name, and a sentence. */
export interface Failure {
  readonly kind: "connection" | "timeout" | "refused" | "usage" | "other";
  readonly code: number;
  readonly codeName: string;
  readonly message: string;
  readonly retryable: boolean;
  readonly reason?: string | undefined;
  readonly storedOn?: string | undefined;
}

/** Anything that goes wrong in this package. */
export class SkylarkError extends Error {
  override name = "SkylarkError";
  /** A broker's response code, or one of the numbers that RocketMQ's clients use for themselves (10001…). */
  readonly code: number;
  /** The code's name, such as "TOPIC_NOT_EXIST". */
  readonly codeName: string;
  /** The same call may succeed later without a change. */
  readonly retryable: boolean;
  /** The cause, if `codeName` does not identify it, such as "bad_signature". Later releases add reasons. */
  declare readonly reason?: string;
  /** The broker that has stored the message of a failed send, but can still lose it. */
  declare readonly storedOn?: string;

  constructor(message: string, code: number, codeName: string, retryable: boolean, options?: ErrorOptions & { reason?: string | undefined; storedOn?: string | undefined }) {
    super(message, options);
    this.code = code;
    this.codeName = codeName;
    this.retryable = retryable;
    if (options?.reason) this.reason = options.reason;
    if (options?.storedOn) this.storedOn = options.storedOn;
  }

  /** A bundler can give each part of an application its own copy of these classes. */
  static override [Symbol.hasInstance](value: unknown): boolean {
    if (Function.prototype[Symbol.hasInstance].call(this, value)) return true;
    const name = (value as Record<symbol, unknown> | undefined)?.[BRAND];
    return name !== undefined && (this === SkylarkError || ({ ConnectionError, TimeoutError, RefusedError, UsageError, BodyError } as Record<string, unknown>)[name as string] === this);
  }

  static {
    Object.defineProperty(this.prototype, BRAND, { get(this: Error) { return this.name; } });
  }

  /** For logs: an Error's own fields do not hold its message. */
  toJSON(): object {
    const { name, message, code, codeName, retryable } = this;
    return { name, message, code, codeName, retryable, ...detailsOf(this) };
  }
}

/** No connection: it could not be opened, or it broke before the answer came. */
export class ConnectionError extends SkylarkError {
  override name = "ConnectionError";
}

/** No answer in time. What was asked may have happened. */
export class TimeoutError extends SkylarkError {
  override name = "TimeoutError";
}

/** A broker or NameServer understood and refused; `code` is its response code. */
export class RefusedError extends SkylarkError {
  override name = "RefusedError";
}

/** The call was wrong: a bad argument, a client that is closed, a runtime without WebSocket. */
export class UsageError extends SkylarkError {
  override name = "UsageError";

  constructor(message: string, code = -1, codeName = "USAGE") {
    super(message, code, codeName, false);
  }
}

/** A message's body cannot be decompressed ("BODY_UNREADABLE") or is not JSON ("BODY_NOT_JSON"). */
export class BodyError extends SkylarkError {
  override name = "BodyError";
  readonly #raw: Uint8Array;

  constructor(message: string, codeName: string, raw: Uint8Array, options?: ErrorOptions & { reason?: string | undefined }) {
    super(message, -1, codeName, false, options);
    this.#raw = raw;
  }

  /** The bytes that could not be decoded. For "BODY_UNREADABLE", they are the compressed body as the broker stored it. */
  get raw(): Uint8Array {
    return this.#raw;
  }
}

/** Calls a listener of the program. If it throws, the error is printed and does not end the process. */
export function tell<T extends readonly unknown[]>(listener: (...told: T) => unknown, ...told: T): void {
  try {
    listener(...told);
  } catch (error) {
    console.error("a callback passed to skylark-mq threw:", error);
  }
}

/** Returns those of the optional fields that are set. */
function detailsOf({ reason, storedOn }: Pick<Failure, "reason" | "storedOn">): Pick<Failure, "reason" | "storedOn"> {
  return { ...(reason && { reason }), ...(storedOn && { storedOn }) };
}

/** The opposite of `errorFrom`: what of an error can be told to another tab. */
export function failureOf(error: SkylarkError): Failure {
  const { code, codeName, message, retryable, name } = error;
  const kinds = { ConnectionError: "connection", TimeoutError: "timeout", RefusedError: "refused", UsageError: "usage" } as const;
  return { kind: kinds[name as keyof typeof kinds] ?? "other", code, codeName, message, retryable, ...detailsOf(error) };
}

/** The error for a failure that the wasm module reported. */
export function errorFrom(failure: Failure): SkylarkError {
  const { kind, code, codeName, retryable } = failure;
  const message = redact(failure.message);
  switch (kind) {
    case "connection": return new ConnectionError(withTlsOptions(message), code, codeName, retryable, failure);
    case "timeout": return new TimeoutError(message, code, codeName, retryable, failure);
    case "refused": return new RefusedError(message, code, codeName, retryable, failure);
    case "usage": return new UsageError(message, code, codeName);
    case "other": return new SkylarkError(message, code, codeName, retryable, failure);
  }
}

/** Names this package's options in the core's advice to enable TLS. */
export function withTlsOptions(message: string): string {
  // A server may close the connection without an alert if the client certificate is missing.
  return message.replace(
    "requires TLS, enable TLS",
    "requires TLS, use wss:// or the tls option; for mutual TLS, set the tls.cert and tls.key options",
  );
}

/** Removes the token and a proxy's credentials from URLs, which some runtimes quote in their errors (SEC-11). */
export function redact(message: string): string {
  return message.replace(/([?&]token=)[^\s&'"]+/g, "$1...").replace(/(wss?:\/\/)[^\s/@]+@/g, "$1");
}
