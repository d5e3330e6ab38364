// The token that gives the console full access when authentication is enabled (SEC-11). As on the native server, it is
// stored in the data directory, and never printed.

import { randomBytes, timingSafeEqual } from "node:crypto";
import { existsSync } from "node:fs";
import { mkdir, readFile, rm, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";

const TOKEN_FILE = "skylark/token";
/** Exists while the stored token has never been printed. */
const UNPRINTED_FILE = "skylark/token.unprinted";
const VALID_TOKEN = /^[\w-]{16,}$/;

/** Returns the token that is stored in `dir`. Generates and stores one if there is none. */
export async function loadAccessToken(dir: string | undefined): Promise<string> {
  const token = randomBytes(16).toString("hex");
  if (dir === undefined) return token;
  const path = join(dir, TOKEN_FILE);
  const stored = (await readFile(path, "utf8").catch(() => "")).trim();
  if (VALID_TOKEN.test(stored) && existsSync(join(dir, UNPRINTED_FILE))) return stored;
  try {
    await mkdir(dirname(path), { recursive: true });
    // An existing file would keep its permissions.
    await rm(path, { force: true });
    await writeFile(path, token, { mode: 0o600, flag: "wx" });
    await writeFile(join(dir, UNPRINTED_FILE), "");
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
