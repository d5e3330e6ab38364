// Parses the command line of `skylark-mq up`.

import { readFileSync } from "node:fs";
import { resolve } from "node:path";
import { parseArgs } from "node:util";
import { UsageError } from "../errors.js";
import type { TokenOptions } from "../server/types.js";
import { decodeText } from "../vendor/encoding.js";

export const LIMITATIONS = `This server is for development. Unlike the native server (\`skylark up\`), it has no gRPC,
TLS, /metrics, replication, bridge, Lab or lessons.`;

export const HELP = `Run a NameServer, a broker and the console on 127.0.0.1

Usage: skylark-mq up [OPTIONS]
       skylark-mq apply [OPTIONS] <FILE>    Set up topics and users on a running server
       skylark-mq dlq <list|resend> ...     List or resend its dead letters

Options:
  -c, --config <FILE>       The native server's settings file
      --port <PORT>         Port of the NameServer and the console; 0 picks a free port [default: 9876]
      --broker-port <PORT>  Port of the broker [default: 10911, or a free port with --port 0]
      --dir <DIR>           Data directory [default: .skylark]
      --memory              Keep the data in memory
      --origin <URL>        Allow pages from this origin, in addition to localhost; can be repeated
      --tokens <FILE>       Require a token (JWT) on WebSockets. TCP clients keep full access
      --json                Print the addresses as one line of JSON when ready
  -h, --help                Print help

With authentication, skylark/token in the data directory has an access token that gives full access.

The file for --tokens holds the tokens option of skylark-mq/server, as JSON:
  { "secret": "RANDOM TEXT OF AT LEAST 32 BYTES",
    "policies": [{ "resource": "Topic:rooms/\${grant}", "actions": ["Pub", "Sub"] }] }

${LIMITATIONS}`;

const FLAGS = {
  config: { type: "string", short: "c", multiple: true },
  port: { type: "string", default: "9876" },
  "broker-port": { type: "string" },
  dir: { type: "string" },
  memory: { type: "boolean", default: false },
  origin: { type: "string", multiple: true },
  tokens: { type: "string" },
  json: { type: "boolean", default: false },
  help: { type: "boolean", short: "h" },
} as const;

export interface Options {
  /** The path of a settings file. */
  readonly config: string | undefined;
  readonly port: number;
  readonly brokerPort: number;
  /** An absolute path, or `undefined` to keep the data in memory. */
  readonly dir: string | undefined;
  readonly origins: readonly URL[];
  readonly tokens: TokenOptions | undefined;
  readonly json: boolean;
}

/** Returns the options, or throws an error for the user. */
export function parseOptions(args: string[]): Options | "help" {
  const [command, ...flags] = args;
  if (command === undefined || ["help", "--help", "-h"].includes(command)) return "help";
  if (command !== "up") throw new UsageError(`unknown command "${command}"; the commands are "up", "apply" and "dlq"`);
  const { values } = parseArgs({ args: flags, options: FLAGS });
  if (values.help) return "help";
  if (values.dir === "") throw new UsageError('invalid --dir "": expected the path of a directory');
  if (values.memory && values.dir) throw new UsageError("--memory conflicts with --dir; pass only one of them");
  const [config, secondConfig] = values.config ?? [];
  if (secondConfig !== undefined) throw new UsageError("--config is repeated; merge the files into one");
  if (config !== undefined && values.tokens !== undefined) {
    throw new UsageError("--config conflicts with --tokens; set tokenSecret and tokenRole in the settings file");
  }
  const port = parsePort("--port", values.port);
  const brokerPort = parsePort("--broker-port", values["broker-port"] ?? (port === 0 ? "0" : "10911"));
  if (port !== 0 && port === brokerPort) throw new UsageError(`--port and --broker-port are both ${port}; change one`);
  return {
    config,
    port,
    brokerPort,
    dir: values.memory ? undefined : resolve(values.dir ?? ".skylark"),
    origins: (values.origin ?? []).map(parseOrigin),
    tokens: values.tokens === undefined ? undefined : readJson<TokenOptions>("--tokens", values.tokens),
    json: values.json,
  };
}

function parsePort(flag: string, text: string): number {
  if (/^\d+$/.test(text) && Number(text) <= 65_535) return Number(text);
  throw new UsageError(`invalid ${flag} "${text}": expected a number from 0 to 65535`);
}

function parseOrigin(text: string): URL {
  if (/^https?:\/\/[^/*?#@]+\/?$/i.test(text) && URL.canParse(text)) return new URL(text);
  throw new UsageError(`invalid --origin "${text}": expected one origin without a path, such as http://app.test:3000`);
}

/** Reads the file that the flag or setting `name` refers to. The broker validates its fields. */
export function readJson<T>(name: string, path: string): T {
  // TextDecoder removes the byte order mark that some Windows editors write.
  const text = readText(name, path);
  try {
    return JSON.parse(text);
  } catch {
    // A SyntaxError quotes the file, which may hold a secret.
    throw new UsageError(`cannot read ${name} ${path}: it is not JSON`);
  }
}

export function readText(name: string, path: string): string {
  try {
    return decodeText(readFileSync(path));
  } catch (error) {
    throw new UsageError(`cannot read ${name} ${path}: ${(error as Error).message}`);
  }
}
