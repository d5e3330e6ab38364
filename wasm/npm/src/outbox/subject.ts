// Derives a token's subject as a server does, because an outbox opens without a network.

import { text } from "../check.js";
import { UsageError } from "../errors.js";

/** Returns the values of the claims in `names`, joined by "/". `names` is the option `outbox.subjectClaims`. */
export function subjectOf(claims: object, names: unknown = "sub"): string {
  const values = text(names, "outbox.subjectClaims")
    .split(",")
    .map((name) => {
      const value = claim(claims, name.trim());
      if (typeof value === "string" && value !== "") return value;
      throw new UsageError(`cannot open the outbox: the token has no claim "${name}"; check outbox.subjectClaims`);
    });
  return values.join("/");
}

/** A dot in `path` is part of a name, such as a URL, or selects a member. */
function claim(claims: unknown, path: string): unknown {
  let found: unknown;
  for (const [key, value] of Object.entries(claims ?? {})) {
    if (key === path) return value;
    if (path.startsWith(`${key}.`)) found ??= claim(value, path.slice(key.length + 1));
  }
  return found;
}
