// The token that gives the console full access when authentication is enabled (SEC-11). As on the native server, it is
// stored in the data directory.

import { randomBytes, timingSafeEqual } from "node:crypto";
import { mkdir, readFile, rm, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";

const TOKEN_FILE = "skylark/token";
const VALID_TOKEN = /^[\w-]{16,}$/;
/** A server that prints its token, of any release, replaces one with this prefix, so no log has such a token. */
const PRIVATE_PREFIX = "private.";

/** Returns the token that is stored in `dir`. Generates and stores one if there is none. */
export async function loadAccessToken(dir: string | undefined, isPrinted: boolean): Promise<string> {
  const prefix = isPrinted ? "" : PRIVATE_PREFIX;
  const token = prefix + randomBytes(16).toString("hex");
  if (dir === undefined) return token;
  const path = join(dir, TOKEN_FILE);
  const stored = (await readFile(path, "utf8").catch(() => "")).trim();
  if (stored.startsWith(prefix) && VALID_TOKEN.test(stored.slice(prefix.length))) return stored;
  try {
    await mkdir(dirname(path), { recursive: true });
    // An existing file would keep its permissions.
    await rm(path, { force: true });
    await writeFile(path, token, { mode: 0o600, flag: "wx" });
  } catch (error) {
    const remedy = `make ${path} writable, or the token changes at the next start`;
    console.error(`warning: cannot save the access token: ${(error as Error).message}; ${remedy}`);
  }
  return token;
}

/** Compares the tokens in constant time. */
export function isSameToken(given: string, expected: string): boolean {
  const [left, right] = [Buffer.from(given), Buffer.from(expected)];
  return left.length === right.length && timingSafeEqual(left, right);
}
