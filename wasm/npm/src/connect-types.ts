// Internal types that appear in the declarations of public entry points. They are separate from connect.ts, whose
// declarations refer to types that only the sources have.

import type { ConnectOptions, Port } from "./types.js";

/** The options that determine how the client reaches a cluster. */
export type WayOptions = Pick<
  ConnectOptions,
  "WebSocket" | "resolve" | "accessKey" | "secretKey" | "tls" | "ca" | "clientId"
>;

/** The message that a client sends on a tab cluster's port to open a connection. */
export interface Hello {
  readonly address: string;
  readonly port: Port;
  readonly clientId?: string | undefined;
}
