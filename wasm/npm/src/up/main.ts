#!/usr/bin/env node
// The package's executable. Its `up` command starts the development server, reports its addresses, and stops it on a signal.

import process from "node:process";
import { SkylarkError } from "../errors.js";
import type { BrokerEvent } from "../server/types.js";
import { apply } from "./apply.js";
import { type Config, readConfig } from "./config.js";
import { dlq } from "./dlq.js";
import { HELP, LIMITATIONS, type Options, parseOptions } from "./options.js";
import { startServer } from "./server.js";

async function up(options: Options, config: Config | undefined): Promise<void> {
  // The listeners stay, because Ctrl-C arrives twice: from the terminal and from npx.
  const signaled = new Promise((resolve) => {
    for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(signal, resolve);
  });
  // The server's files are for this account only.
  process.umask(0o077);
  const { dir } = options;
  const { namesrv, broker, playground, close } = await startServer(options, config, report);
  const summary = `Skylark is ready. Press Ctrl-C to stop it.

  Console     ${playground}
  WebSocket   ws://${namesrv}/ws${options.tokens ? ` (needs a token; tcp://${namesrv} does not)` : ""}
  NameServer  ${namesrv} (for RocketMQ's TCP clients)
  Broker      ${broker}
  Data        ${dir ?? "in memory, and lost when the server stops"}

${LIMITATIONS}`;
  const json = JSON.stringify({ namesrv, broker, playground, dir: dir ?? null });
  console.log(options.json ? json : summary);
  await signaled;
  await close();
}

function report(event: BrokerEvent): void {
  if (event.kind === "failed") exit(1, `the broker has stopped: ${event.error.message}`);
  if (event.kind === "lost" || event.kind === "damaged") console.error(`warning: ${event.message}`);
  if (event.kind === "full" && event.full) console.error("warning: the broker refuses sends; free some disk space");
}

function exit(code: number, message: string): never {
  console.error(`error: ${message}`);
  process.exit(code);
}

const REMOTE_COMMANDS = new Map([
  ["apply", apply],
  ["dlq", dlq],
]);

async function run(args: string[]): Promise<void> {
  const command = REMOTE_COMMANDS.get(args[0] ?? "");
  if (command !== undefined) {
    // Exit without waiting for the idle connections to close.
    return void process.stdout.write(`${await command(args.slice(1))}\n`, () => process.exit());
  }
  const options = parseOptions(args);
  if (options === "help") return console.log(HELP);
  const config = options.config === undefined ? undefined : await readConfig(options.config);
  await up(options, config).catch((error: Error) => exit(1, error.message));
}

await run(process.argv.slice(2)).catch((error: Error) => {
  if (error instanceof SkylarkError && error.name !== "UsageError") exit(1, error.message);
  const [, , name = ""] = process.argv;
  exit(2, `${error.message}\nFor usage, run \`npx skylark-mq ${REMOTE_COMMANDS.has(name) ? name : "up"} --help\`.`);
});
