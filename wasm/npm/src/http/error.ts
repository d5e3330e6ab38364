// The error of `skylark-mq/http`.
// biome-ignore-all lint/complexity/noThisInStatic: `instanceof` must distinguish a subclass from its parent

const BRAND = Symbol.for("skylark-mq/http");

/** A failed call, stream or handler. An invalid argument throws a `TypeError` or `RangeError` instead. */
export class HttpError extends Error {
  override name = "HttpError";
  /**
   * The server's `error` field, such as `forbidden`, or one of the client's codes: `network`, `timeout`, `token`,
   * `handler`, `gap`, `signed_out` and `closed`.
   */
  readonly code: string;
  /** The topic, if the error concerns one subscription. */
  declare readonly topic?: string;
  /** The time for which the server asks the client to wait, in milliseconds. */
  declare readonly retryAfter?: number;

  constructor(code: string, message: string, details?: { cause?: unknown; topic?: string; retryAfter?: number }) {
    super(message);
    this.code = code;
    Object.assign(this, details);
    Object.defineProperty(this, BRAND, {});
  }

  /** Also recognizes the errors of another copy of the package. */
  static override [Symbol.hasInstance](value: unknown): boolean {
    return this === HttpError ? BRAND in Object(value) : super[Symbol.hasInstance](value);
  }
}
