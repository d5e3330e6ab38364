// Validates a bridge's options, and derives the broker's settings from them. A broker must hold unsent messages even if
// the bridge's wasm module cannot be loaded, so this file checks the syntax of names. The module checks the remaining
// rules of core/bridge/src/config.rs.

import { parseAddresses } from "../address-list.js";
import { UsageError } from "../errors.js";
import { TLS_OPTIONS } from "../option-names.js";
import { checkToken } from "../token.js";
import { namesOf, warnUnknown } from "../unknown-options.js";
import type { BridgeOptions } from "./types.js";

/** The broker's settings that bound its log. */
export interface StoreLimits {
  /** Retention keeps the messages of `topics` that `group` has not committed. */
  readonly hold: { readonly group: string; readonly topics: string[] } | undefined;
  /** 0 means no limit. */
  readonly maxLogBytes: number;
  readonly whenLogFull: "refuse" | "dropOldest";
}

const OPTION_NAMES = namesOf<BridgeOptions>({
  name: true,
  to: true,
  out: true,
  in: true,
  token: true,
  accessKey: true,
  secretKey: true,
  whenFull: true,
  keepaliveInterval: true,
  tls: true,
  ca: true,
  resolve: true,
  WebSocket: true,
});
const TOPIC = /^[\w%|-]{1,127}(\/[\w-]{1,64})?$/;
/** The optional start position at the end of a mapping. */
const START = /@(earliest|latest|\d+(ms|[smhd]))$/;

/** Returns a copy of the `bridge` option without unknown properties. Throws a `UsageError` if the option is invalid. */
export function checkBridgeOptions(given: unknown): BridgeOptions {
  if (typeof given !== "object" || given === null) throw invalid("bridge", "an object such as { name, to, out, in }");
  warnUnknown("bridge", given, OPTION_NAMES);
  warnUnknown("tls", (given as BridgeOptions).tls, TLS_OPTIONS);
  const known = OPTION_NAMES.map((name) => [name, (given as Record<string, unknown>)[name]]);
  const options = Object.fromEntries(known) as BridgeOptions;
  const { name, to, token, accessKey, secretKey, whenFull, keepaliveInterval: keepalive } = options;
  if (typeof name !== "string" || !/^[\w-]{1,64}$/.test(name)) {
    throw invalid("bridge.name", '1 to 64 letters, digits, "-" or "_"');
  }
  if (typeof to !== "string" && !Array.isArray(to)) {
    throw invalid("bridge.to", 'a URL such as "wss://mq.example.org/ws?gateway"');
  }
  if (whenFull !== undefined && whenFull !== "refuse" && whenFull !== "dropOldest") {
    throw invalid("bridge.whenFull", '"refuse" or "dropOldest"');
  }
  if (keepalive !== undefined && !(Number.isInteger(keepalive) && keepalive >= 1000 && keepalive <= 110_000)) {
    throw invalid("bridge.keepaliveInterval", "milliseconds from 1000 to 110000");
  }
  if ((accessKey || secretKey) && [accessKey, secretKey].some((key) => typeof key !== "string" || key === "")) {
    throw invalid("bridge.accessKey", "both accessKey and secretKey as strings, or neither");
  }
  if (token !== undefined && accessKey) throw invalid("bridge.token", "either token or accessKey, but both are set");
  if (token !== undefined && typeof token !== "function") checkToken(token);
  const [out, inbound] = [checkMappings(options.out, "bridge.out"), checkMappings(options.in, "bridge.in")];
  if (out.length + inbound.length === 0) throw invalid("bridge", "at least one topic in out or in");
  return { ...options, to: parseAddresses(to), out, in: inbound };
}

/** Returns the broker's settings. `bridge` is a result of `checkBridgeOptions`. Throws if `maxLogBytes` is invalid. */
export function storeLimitsOf(options: {
  readonly bridge?: BridgeOptions | undefined;
  readonly maxLogBytes?: number | undefined;
}): StoreLimits {
  const { bridge, maxLogBytes = 0 } = options;
  if (!Number.isSafeInteger(maxLogBytes) || maxLogBytes < 0) {
    throw invalid("maxLogBytes", "a whole number of bytes, or 0 for no limit");
  }
  const topics = [...new Set(bridge?.out?.map((mapping) => splitMapping(mapping).source))];
  const hold = bridge && topics.length > 0 ? { group: `SKYLARK_BRIDGE_${bridge.name}`, topics } : undefined;
  return { hold, maxLogBytes, whenLogFull: bridge?.whenFull ?? "refuse" };
}

/** Splits an entry of `out` or `in` into its two topics. */
export function splitMapping(mapping: string): { source: string; destination: string } {
  const [source = "", destination = source] = mapping.replace(START, "").split(":");
  return { source, destination };
}

function checkMappings(given: unknown, option: string): string[] {
  if (given === undefined) return [];
  if (!Array.isArray(given) || given.some((entry) => typeof entry !== "string")) {
    throw invalid(option, 'an array of topics such as ["orders"]');
  }
  const seen = new Set<string>();
  for (const mapping of given as string[]) {
    const topics = mapping.replace(START, "").split(":");
    if (topics.length > 2 || !topics.every((topic) => TOPIC.test(topic))) {
      const forms = '"topic", "source:destination" or "topic/lite", optionally with "@latest" or an age such as "@24h"';
      throw invalid(option, `${forms}, got ${JSON.stringify(mapping)}`);
    }
    const { source, destination } = splitMapping(mapping);
    if (seen.has(`${source}:${destination}`)) throw invalid(option, `each entry once, got "${mapping}" twice`);
    seen.add(`${source}:${destination}`);
  }
  return [...given];
}

function invalid(option: string, expected: string): UsageError {
  return new UsageError(`invalid option ${option}: expected ${expected}`);
}
