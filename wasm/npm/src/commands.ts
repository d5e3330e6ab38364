// skylark-mq/admin: the commands of `skylark admin`, which are those of mqadmin, for pages and programs. A module of its own, so that clients
// do not carry it.

import { loadAdmin } from "./admin-module.js";
import { text } from "./check.js";
import { CodecLoader } from "./codecs.js";
import { wayTo } from "./connect.js";
import type { WayOptions } from "./connect-types.js";
import { ConnectionPool, exchangeOnce } from "./connections.js";
import { UsageError } from "./errors.js";
import { createOperator } from "./operator/index.js";
import { type CommandFailure, throwIfFailed } from "./operator/calls.js";
import type { Operator } from "./operator/types.js";
import { CONNECT_OPTIONS } from "./option-names.js";
import { isCloudflareWorker } from "./runtime.js";
import { namesOf, warnUnknown } from "./unknown-options.js";
import type * as Glue from "./wasm/admin.js";
import type { ConnectOptions, Port } from "./types.js";

/** A command and what it takes. */
export interface Command {
  /** As in `skylark admin NAME`. */
  readonly name: string;
  /** What it does. */
  readonly about: string;
  /** Its flags. `value` says what kind of value a flag has; it is empty for one that is only there or not. */
  readonly flags: readonly { readonly name: string; readonly value: string; readonly about: string; readonly required: boolean }[];
  /** What it does cannot be undone: the flag that names what is lost. Otherwise null. */
  readonly destroys: string | null;
}

/** How to run a command. */
export interface RunCommandOptions {
  /** Changes nothing, and answers with what would be sent to whom. */
  readonly dryRun?: boolean | undefined;
  /** Hears what a person should know beside the answer. Default: `console.warn`. */
  readonly note?: ((sentence: string) => void) | undefined;
}

/** Runs commands on a cluster. Calls share one connection per server, which closes after 6 seconds without use. */
export interface Commands {
  /** Typed operations on topics, consumer groups, dead letters, messages and users. */
  readonly operator: Operator;
  /** All commands, for a menu or a form. */
  readonly all: readonly Command[];
  /**
   * Runs a command with flags by their long names, as in `run("consumerProgress", { groupName: "billing" })`. Resolves with what
   * `skylark admin NAME ... -o json` prints.
   */
  run(name: string, flags?: Readonly<Record<string, string | number | boolean | Date | undefined>>, options?: RunCommandOptions): Promise<unknown>;
}

/**
 * Opens the commands for the cluster at an address, as `connect` takes it.
 * @example
 * import { openCommands } from "skylark-mq/admin";
 *
 * const commands = await openCommands("ws://127.0.0.1:9876/ws");
 * console.log(await commands.run("topicList"));
 * console.log(await commands.run("updateKvConfig", { namespace: "mine", key: "a", value: "b" }, { dryRun: true }));
 */
export async function openCommands(
  to: string | readonly string[] | Port, options: WayOptions & Pick<ConnectOptions, "timeout" | "wasm" | "codecsWasm"> = {},
): Promise<Commands> {
  // Programs share one options object between `connect` and this function.
  warnUnknown("openCommands", options, CONNECT_OPTIONS.filter((name) => name !== "token"));
  const way = await wayTo(to, options);
  const glue = await loadAdmin(options.wasm as WebAssembly.Module | undefined);
  // A broker itself waits 10 s for a consumer.
  const timeout = options.timeout ?? 12_000;
  const all = JSON.parse(glue.commands()) as Command[];
  const times = new Set(all.flatMap(({ flags }) => flags.filter(({ value }) => value === "TIME").map(({ name }) => name)));
  const pool = new ConnectionPool((address) => way.dial(address), timeout);
  const exchange: Glue.Exchange = async (address, frame, isIsolated) => {
    if (isIsolated) return exchangeOnce((way.dialUnsigned ?? way.dial)(address), frame, timeout);
    // In Cloudflare Workers, only the request that opened a socket can use it.
    return isCloudflareWorker() ? exchangeOnce(way.dial(address), frame, timeout) : pool.exchange(address, frame);
  };
  const codecs = new CodecLoader();
  codecs.compiled = options.codecsWasm as WebAssembly.Module | undefined;
  return {
    operator: createOperator({ glue, namesrvs: way.namesrvs, exchange, codecs }),
    all: Object.freeze(all),
    async run(name, flags = {}, runOptions = {}) {
      const { dryRun = false, note = console.warn } = runOptions;
      warnUnknown("commands.run", runOptions, namesOf<RunCommandOptions>({ dryRun: true, note: true }));
      const given = Object.entries(flags).filter(([, value]) => value !== undefined);
      const words = given.flatMap(([flag, value]) => [flag, times.has(flag) ? moment(value, flag) : text(typeof value === "boolean" ? String(value) : value, flag)]);
      const said = await glue.run(text(name, "name"), words, [...way.namesrvs], dryRun, exchange);
      const { answer, planned, notes, ...failure } = JSON.parse(said) as { answer: unknown; planned: string[]; notes: string[] } & CommandFailure;
      throwIfFailed(failure);
      notes.forEach((sentence) => note(sentence));
      return dryRun && planned.length > 0 ? planned : answer;
    },
  };
}

const UNITS = { ms: 1, s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 };

/** A time as the program `skylark` reads it: a moment, or how long ago. Milliseconds since 1970; -1 stands for the end. */
function moment(value: unknown, flag: string): string {
  const written = value instanceof Date ? value.toISOString() : text(value, flag);
  const [, count, unit] = /^(\d+)(ms|s|m|h|d)$/.exec(written) ?? [];
  if (unit !== undefined) return String(Date.now() - Number(count) * UNITS[unit as keyof typeof UNITS]);
  const ms = written === "now" ? Date.now() : /^(-1|\d+)$/.test(written) ? Number(written) : Date.parse(written);
  if (!Number.isNaN(ms)) return String(ms);
  throw new UsageError(`invalid ${flag} "${written}": expected a Date, Unix time in ms, "now", or an age such as "15m"`);
}

export { ConnectionError, RefusedError, SkylarkError, TimeoutError, UsageError } from "./errors.js";
export type * from "./operator/types.js";
export type * from "./diagnosis-types.js";
export type { BridgedTopic } from "./bridge/types.js";
