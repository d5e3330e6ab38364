// Validates values with any validator that implements Standard Schema.
// biome-ignore-all lint/complexity/noThisInStatic: `instanceof` must distinguish a subclass from its parent

import { SkylarkError } from "../errors.js";

/** The maximum number of issues in an error's message. */
const MAX_DESCRIBED_ISSUES = 5;

/** A validator that implements version 1 of Standard Schema, such as a schema of Zod, Valibot or ArkType. */
export interface Schema<Input = unknown, Output = Input> {
  /** The interface that the standard defines. */
  readonly "~standard": {
    /** The version of the standard. */
    readonly version: 1;
    /** Validates a value. */
    readonly validate: (value: unknown) => SchemaResult<Output> | Promise<SchemaResult<Output>>;
    /** Exists only for type inference. */
    readonly types?: { readonly input: Input; readonly output: Output } | undefined;
  };
}

/** The result of a validation. */
export type SchemaResult<Output> =
  { readonly value: Output; readonly issues?: undefined } | { readonly issues: readonly SchemaIssue[] };

/** One reason that a value is invalid. */
export interface SchemaIssue {
  /** The validator's description. */
  readonly message: string;
  /** The keys that lead to the invalid part of the value. */
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

/** A message is not JSON, or does not match its topic's schema. The code name is "INVALID_MESSAGE". */
export class ValidationError extends SkylarkError {
  override name = "ValidationError";
  /** All reasons. The message names the first five. */
  readonly issues: readonly SchemaIssue[];

  constructor(topic: string, issues: readonly SchemaIssue[]) {
    // Some validators return subclasses of Array, whose `slice` and `map` construct the subclass.
    const all = [...issues];
    const reasons = all.slice(0, MAX_DESCRIBED_ISSUES).map(describe).join("; ");
    super(`invalid message for topic "${topic}": ${reasons}`, -1, "INVALID_MESSAGE", false);
    this.issues = all;
  }

  /** Also recognizes the errors of another copy of the package. */
  static override [Symbol.hasInstance](value: unknown): boolean {
    if (super[Symbol.hasInstance](value)) return true;
    return this === ValidationError && value instanceof SkylarkError && value.name === "ValidationError";
  }
}

function describe({ message, path = [] }: SchemaIssue): string {
  const keys = Array.from(path, (segment) => String(typeof segment === "object" ? segment.key : segment));
  return keys.length === 0 ? message : `${keys.join(".")}: ${message}`;
}

/** Returns the schema's output for `value`, or throws a `ValidationError`. */
export function validate<Output>(topic: string, schema: Schema<unknown, Output>, value: unknown): MaybePromise<Output> {
  return andThen(schema["~standard"].validate(value), (result) => {
    if (result.issues) throw new ValidationError(topic, result.issues);
    return result.value;
  });
}

export type MaybePromise<T> = T | Promise<T>;

/** Calls `next` without yielding if `value` is ready, so that a synchronous validator changes no order of events. */
export function andThen<T, U>(value: MaybePromise<T>, next: (value: T) => MaybePromise<U>): MaybePromise<U> {
  return isPromise(value) ? value.then(next) : next(value);
}

export function isPromise<T>(value: MaybePromise<T>): value is Promise<T> {
  return typeof (value as Partial<Promise<T>> | undefined)?.then === "function";
}
