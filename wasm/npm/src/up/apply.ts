// `skylark-mq apply`: the equivalent of `skylark apply` for machines without the native binary.

import process from "node:process";
import { parseArgs } from "node:util";
import { openCommands } from "../commands.js";
import { UsageError } from "../errors.js";
import { readBytes } from "./options.js";

const HELP = `Create or update the topics, consumer groups and users that a JSON file defines

Usage: skylark-mq apply [OPTIONS] <FILE>

Options:
  -n, --namesrv <ADDRESS>  HOST:PORT or URL of the NameServer [env: NAMESRV_ADDR] [default: 127.0.0.1:9876]
  -h, --help               Print help

If the server has users, set ROCKETMQ_ACCESS_KEY and ROCKETMQ_SECRET_KEY to those of a super user.
The command is safe to repeat, and deletes nothing. An example file:
  { "topics": { "orders": { "retention": "24h" } },
    "users": { "backend": { "passwordEnv": "BACKEND_PASSWORD", "allow": { "Topic:orders": ["Pub"] } } } }`;

const FLAGS = { namesrv: { type: "string", short: "n" }, help: { type: "boolean", short: "h" } } as const;

/** Runs the command, and returns its output. */
export async function apply(args: string[]): Promise<string> {
  const { values, positionals } = parseArgs({ args, options: FLAGS, allowPositionals: true });
  if (values.help) return HELP;
  const [path, extra] = positionals;
  if (path === undefined || extra !== undefined) throw new UsageError("expected one file, such as skylark.json");
  const file = readBytes("the definitions in", path);
  const { NAMESRV_ADDR, ROCKETMQ_ACCESS_KEY: accessKey, ROCKETMQ_SECRET_KEY: secretKey } = process.env;
  const addresses = (values.namesrv ?? (NAMESRV_ADDR || "127.0.0.1:9876")).match(/[^;,\s]+/g) ?? [];
  const urls = addresses.map((address) => (address.includes("://") ? address : `tcp://${address}`));
  const { operator } = await openCommands(urls, { accessKey, secretKey });
  const { changes, warnings = [] } = await operator.apply(file, { env: process.env });
  for (const warning of warnings) console.error(warning);
  return changes.join("\n") || "no changes";
}
