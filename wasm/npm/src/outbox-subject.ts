// Derives a token's subject as a server does, because an outbox opens without a network.

import { text } from "./check.js";
import { UsageError } from "./errors.js";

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

/** A name with dots is a claim of its own, such as a URL, or else a path. */
function claim(claims: unknown, name: string): unknown {
  const field = (value: unknown, key: string): unknown => (value as Record<string, unknown> | undefined)?.[key];
  return field(claims, name) ?? name.split(".").reduce(field, claims);
}
