// `skylark-mq apply`: the equivalent of `skylark apply` for machines without the native binary.

import process from "node:process";
import { parseArgs } from "node:util";
import { UsageError } from "../errors.js";
import { readText } from "./options.js";
import { openOperator, REMOTE_FLAGS, REMOTE_HELP } from "./remote.js";

const HELP = `Create or update the topics, consumer groups and users that a JSON file defines

Usage: skylark-mq apply [OPTIONS] <FILE>

Options:
${REMOTE_HELP}
The command is safe to repeat, and deletes nothing. An example file:
  { "topics": { "orders": { "retention": "24h" } },
    "users": { "backend": { "passwordEnv": "BACKEND_PASSWORD", "allow": { "Topic:orders": ["Pub"] } } } }`;

/** Runs the command, and returns its output. */
export async function apply(args: string[]): Promise<string> {
  const { values, positionals } = parseArgs({ args, options: REMOTE_FLAGS, allowPositionals: true });
  if (values.help) return HELP;
  const [path, extra] = positionals;
  if (path === undefined || extra !== undefined) throw new UsageError("expected one file, such as skylark.json");
  const file = Buffer.from(readText("the definitions in", path));
  const operator = await openOperator(values.namesrv);
  const { changes, warnings = [] } = await operator.apply(file, { env: process.env });
  for (const warning of warnings) console.error(warning);
  return changes.join("\n") || "no changes";
}
