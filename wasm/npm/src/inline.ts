// skylark-mq/inline: the same, with the wasm module inside the script, for bundles of one file and places that
// cannot fetch. Larger by a third of the module.

import { connectWith, LAZY_PARTS } from "./connect.js";
import * as hooks from "./hooked-producer.js";
import { bytesOf, type Client as Glue, type Load, start } from "./load.js";
import * as sign from "./sign.js";
import * as tls from "./tls.js";
import type { Client, ConnectOptions, Port, TokenClient, TokenConnectOptions, TokenProvider } from "./types.js";
import { base64 } from "./wasm/client.inline.js";
import * as glue from "./wasm/client.js";

let started: Promise<Glue> | undefined;

const load: Load = () => (started ??= start(glue, bytesOf(base64)));

/** Connects as the user that a token identifies. The client's `subject` is then the name of that user's lite topic. */
export function connect(url: string | readonly string[], options: TokenConnectOptions & { token: string | TokenProvider }): Promise<TokenClient>;
/**
 * As `connect` of "skylark-mq".
 * @example
 * import { connect } from "skylark-mq/inline";
 *
 * const client = await connect("ws://127.0.0.1:9876/ws");
 * console.log(await client.admin.topics());
 * await client.close();
 */
export function connect(url: string | readonly string[] | Port, options?: ConnectOptions | TokenConnectOptions): Promise<Client>;
export function connect(url: string | readonly string[] | Port, options?: ConnectOptions | TokenConnectOptions): Promise<Client> {
  // A service worker cannot use `import()`.
  return connectWith(load, url, options, { ...LAZY_PARTS, hooks: async () => hooks, sign: async () => sign, tls: async () => tls });
}

export { BodyError, ConnectionError, RefusedError, SkylarkError, TimeoutError, UsageError } from "./errors.js";
export { liteName } from "./lite-name.js";
export type * from "./types.js";
