// Warns about options that a call ignores. Programs that pass such options must keep running, so nothing here throws.

/** The maximum number of warnings per process. It also bounds the memory for objects with generated keys. */
const MAX_WARNINGS = 50;

/** The fields that only received messages have. A program that forwards a message may leave them in. */
const RECEIVED_FIELDS = new Set(
  "offset messageId offsetMessageId bornAt storedAt bornHost storeHost reconsumeTimes".split(" "),
);

const reported = new Set<string>();

/** Lists the keys of `T`. The compiler rejects an argument with a missing or additional key. */
export function namesOf<T>(names: Record<keyof T, true>): readonly string[] {
  return Object.keys(names);
}

/**
 * Warns once for each property of `given` that is not in `known`. `what` names the call, such as "consumer", or is
 * "message" for the fields of a message.
 */
export function warnUnknown(what: string, given: unknown, known: readonly string[]): void {
  if (typeof given !== "object") return;
  try {
    // This loop runs for every message. Unlike `Object.keys`, it does not allocate.
    for (const name in given) {
      if (!known.includes(name)) report(what, given as Record<string, unknown>, name, known);
    }
  } catch {
    // A getter or a proxy threw.
  }
}

function report(what: string, given: Record<string, unknown>, name: string, known: readonly string[]): void {
  if (reported.size >= MAX_WARNINGS || (what === "message" && RECEIVED_FIELDS.has(name))) return;
  const subject = `${what} ${what === "message" ? "field" : "option"} "${name}"`;
  if (reported.has(subject) || !Object.hasOwn(given, name) || given[name] === undefined) return;
  reported.add(subject);
  const last = reported.size === MAX_WARNINGS ? " (further unknown options are not reported)" : "";
  import("./option-suggestions.js")
    .then(
      ({ suggest }) => `; ${suggest(name, known)}`,
      () => "",
    )
    .then((suggestion) => console.warn(`skylark-mq: ignoring unknown ${subject}${suggestion}${last}`))
    // A replaced `console.warn` may throw.
    .catch(() => undefined);
}
