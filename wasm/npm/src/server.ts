// skylark-mq/server: a persistent broker inside a program in Node, Deno or Bun.

import { UsageError } from "./errors.js";
import { BROKER_OPTIONS, EmbeddedBroker, SERVER_SOCKET_LIMITS } from "./server/broker.js";
import type { Broker, BrokerOptions } from "./server/types.js";
import { openSqliteFile } from "./sqlite/drivers.js";
import { warnUnknown } from "./unknown-options.js";

/** The options of `openBroker`. */
export interface ServerOptions extends BrokerOptions {
  /** The path of the SQLite file that holds the store. The file and its directory are created if they are missing. */
  storage: string;
}

/**
 * Opens a store and starts a broker on it. The broker acknowledges a send once the message is on disk, and keeps the
 * process running until `close`. Needs Node 26 or later, Deno or Bun.
 *
 * Only one broker can have a store open. A second one fails with the `codeName` "STORAGE_LOCKED".
 */
export async function openBroker(options: ServerOptions): Promise<Broker> {
  const storage = options?.storage;
  if (typeof storage !== "string" || storage === "") {
    throw new UsageError('invalid option storage: expected the path of a SQLite file, such as "data/broker.db"');
  }
  warnUnknown("openBroker", options, ["storage", ...BROKER_OPTIONS]);
  return EmbeddedBroker.open(options, { openStorage: () => openSqliteFile(storage), sockets: SERVER_SOCKET_LIMITS });
}

export type { BridgedTopic, BridgeOptions, BridgeStatus } from "./bridge/types.js";
export type * from "./server/types.js";
