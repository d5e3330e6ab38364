// Reads the native server's settings file. admin/src/settings_file has the parser, and selects the settings to honor.

import process from "node:process";
import { loadAdmin } from "../admin-module.js";
import { UsageError } from "../errors.js";
import type { TokenOptions } from "../server/types.js";
import { readJson, readText } from "./options.js";

type Settings = Readonly<Record<string, string>>;

export interface Config {
  readonly settings: Settings;
  /** The keys that verify tokens, if the file has any. */
  readonly tokens: TokenOptions | undefined;
}

/** Reads the file for --config, and prints a warning for each setting that has no effect. */
export async function readConfig(path: string): Promise<Config> {
  const parsed = (await loadAdmin(undefined)).readSettings(readText("--config", path), path, process.env);
  const { values, warnings, errors }: { values: Settings; warnings: string[]; errors: string[] } = JSON.parse(parsed);
  if (errors.length > 0) throw new UsageError(errors.join("\nerror: "));
  for (const warning of warnings) console.error(`warning: ${warning}`);
  return { settings: values, tokens: tokenOptions(values) };
}

function tokenOptions(settings: Settings): TokenOptions | undefined {
  const { tokenSecret, tokenJwks, tokenIssuer, tokenRole, maxSubjectConnections } = settings;
  // Without a role, the broker refuses to start and explains why.
  if (!(tokenSecret || tokenJwks) || !tokenRole) return undefined;
  const isFile = tokenJwks && !tokenJwks.includes("://");
  return {
    secret: tokenSecret || undefined,
    jwks: isFile ? readJson<{ keys: object[] }>("tokenJwks", tokenJwks) : tokenJwks || undefined,
    issuer: tokenIssuer || undefined,
    role: tokenRole,
    maxConnections: maxSubjectConnections ? Number(maxSubjectConnections) : undefined,
  };
}
