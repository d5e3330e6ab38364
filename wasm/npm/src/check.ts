// What callers pass, looked at before it reaches the wasm module: its glue believes that everything is of its type, and
// a number where it expects text ends the module.

import { UsageError } from "./errors.js";

/** Text. A number is meant as text: an order's number is what people find messages by. */
export function text(value: unknown, field: string): string {
  if (typeof value === "string") return value;
  if (typeof value === "bigint" || Number.isFinite(value)) return String(value);
  throw new UsageError(`invalid ${field}: expected a string, got ${kindOf(value)}`);
}

/** A whole number from 0 on. */
export function whole(value: unknown, field: string): number {
  const number = typeof value === "object" || typeof value === "boolean" || value === "" ? NaN : Number(value);
  if (Number.isInteger(number) && number >= 0 && number < 2 ** 31) return number;
  throw new UsageError(`invalid ${field}: expected an integer from 0 to 2^31 - 1, got ${typeof value === "number" ? value : kindOf(value)}`);
}

/** Milliseconds, also without end. */
export function duration(value: unknown, field: string): number {
  if (typeof value === "number" && value >= 0) return value;
  throw new UsageError(`invalid ${field}: expected milliseconds (0 or more), got ${typeof value === "number" ? value : kindOf(value)}`);
}

/** What may be left out. */
export function maybe<T>(check: (value: unknown, field: string) => T, value: unknown, field: string): T | undefined {
  return value === undefined || value === null ? undefined : check(value, field);
}

/** A Date as milliseconds, also one of another window or test runner; anything else as it is. */
export function time(value: unknown): unknown {
  const date = value as Partial<Date> | null | undefined;
  return typeof date?.getTime === "function" ? date.getTime() : value;
}

function kindOf(value: unknown): string {
  if (Array.isArray(value)) return "an array";
  return value === null || value === undefined ? "no value" : `type ${typeof value}`;
}
