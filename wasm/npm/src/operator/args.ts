// Validates the arguments of the operator API. The wasm module would read a wrong type as "no change".

import { text, time } from "../check.js";
import { UsageError } from "../errors.js";
import type { GroupSettings, MessagePosition, TopicSettings, UserChange } from "./types.js";

type Check = (value: unknown, field: string) => unknown;

const MAX_INT = 2 ** 31 - 1;
const ACTIONS: readonly unknown[] = ["Pub", "Sub", "Create", "Update", "Delete", "Get", "List", "All"];

function invalid(field: string, expected: string, value: unknown): UsageError {
  const shown = typeof value === "string" ? JSON.stringify(value) : String(value);
  return new UsageError(`invalid ${field}: expected ${expected}, got ${shown}`);
}

export function name(value: unknown, field: string): string {
  const given = text(value, field);
  if (given.trim() === "") throw new UsageError(`invalid ${field}: it must not be empty`);
  return given;
}

export function names(values: unknown, field: string): string[] {
  if (!Array.isArray(values) || values.length === 0) {
    throw new UsageError(`invalid ${field}: expected an array with at least one item`);
  }
  return values.map((value) => name(value, field));
}

export function integer(value: unknown, field: string, min: number, max: number): number {
  if (typeof value === "number" && Number.isInteger(value) && value >= min && value <= max) return value;
  throw invalid(field, `an integer from ${min} to ${max}`, value);
}

/** Returns a Date in Unix milliseconds. Times before 1970 become 0. */
export function timestamp(value: unknown, field: string, expected = "a valid Date"): number {
  const ms = time(value);
  if (typeof value !== "object" || typeof ms !== "number" || Number.isNaN(ms)) throw invalid(field, expected, value);
  return Math.max(ms, 0);
}

export function pageLimit(limit: unknown): number {
  return integer(limit ?? 50, "limit", 1, 1000);
}

export function position(given: MessagePosition): { topic: string; broker: string; id: number; offset: number } {
  const { queue, offset } = (given ?? {}) as Partial<MessagePosition>;
  return {
    topic: name(queue?.topic, "queue.topic"),
    broker: name(queue?.broker, "queue.broker"),
    id: integer(queue?.id, "queue.id", 0, MAX_INT),
    offset: integer(typeof offset === "bigint" ? Number(offset) : offset, "offset", 0, Number.MAX_SAFE_INTEGER),
  };
}

export function actions(values: unknown): string[] {
  const given = names(values, "actions");
  const unknown = given.find((action) => !ACTIONS.includes(action));
  if (unknown !== undefined) throw invalid("action", `one of ${ACTIONS.join(", ")}`, unknown);
  return given;
}

function oneOf(...allowed: readonly unknown[]): Check {
  return (value, field) => {
    if (!allowed.includes(value)) throw invalid(field, allowed.join(" or "), value);
    return value;
  };
}

function range(min: number, max: number): Check {
  return (value, field) => integer(value, field, min, max);
}

export const boolean = oneOf(true, false);

function attributes(given: unknown, field: string): unknown {
  if (typeof given !== "object" || given === null || Array.isArray(given)) throw invalid(field, "an object", given);
  for (const [key, value] of Object.entries(given)) {
    if (!/^[^,=]+$/.test(key) || typeof value !== "string" || /[,=]/.test(value)) {
      throw new UsageError(`invalid attribute "${key}": its name and value must be strings without "," or "="`);
    }
  }
  return given;
}

/** Returns a function that validates a change. It rejects unknown settings, so that a typo does not look like success. */
function settings<T>(checks: Readonly<Record<keyof T & string, Check>>): (change: Partial<T>) => Partial<T> {
  return (change) => {
    if (typeof change !== "object" || change === null) throw invalid("settings", "an object", change);
    for (const [field, value] of Object.entries(change)) {
      if (!Object.hasOwn(checks, field)) {
        throw new UsageError(`unknown setting "${field}"; valid settings: ${Object.keys(checks).join(", ")}`);
      }
      if (value !== undefined) checks[field as keyof typeof checks](value, field);
    }
    return change;
  };
}

export const topicChange = settings<TopicSettings>({
  readQueues: range(1, 65_535),
  writeQueues: range(1, 65_535),
  perm: oneOf(0, 2, 4, 6),
  order: boolean,
  attributes,
});

export const groupChange = settings<GroupSettings>({
  consumeEnable: boolean,
  consumeBroadcastEnable: boolean,
  consumeMessageOrderly: boolean,
  retryMaxTimes: range(0, MAX_INT),
  retryQueueNums: range(0, 65_535),
  consumeTimeoutMinute: range(1, MAX_INT),
  attributes,
});

const userChange = settings<UserChange>({ password: name, type: oneOf("normal", "super"), enabled: boolean });

/** Returns the flags of mqadmin's user commands for a change. */
export function userFlags(user: string, change: UserChange): object {
  const { password, type, enabled } = userChange(change);
  if (password === undefined && type === undefined && enabled === undefined) {
    throw new UsageError("no setting given; pass password, type or enabled");
  }
  return {
    username: name(user, "user"),
    password: password === undefined ? undefined : text(password, "password"),
    userType: type && { normal: "Normal", super: "Super" }[type],
    userStatus: enabled === undefined ? undefined : enabled ? "enable" : "disable",
  };
}

/** Returns the settings of a broker as text. A request has one line for each. */
export function brokerSettings(settings: unknown): Record<string, string> {
  const entries = typeof settings === "object" && settings !== null ? Object.entries(settings) : [];
  if (entries.length === 0) throw new UsageError("invalid settings: expected an object with at least one setting");
  for (const [key, value] of entries) {
    if (/[\r\n]/.test(key + text(value, key))) throw invalid(key, "one line", value);
  }
  return Object.fromEntries(entries.map(([key, value]) => [key, String(value)]));
}
