// The public types of a broker that runs in a server or in a Durable Object.

import type { BridgeOptions, BridgeStatus } from "../bridge/types.js";
import type { SkylarkError } from "../errors.js";
import type { Operator } from "../operator/types.js";
import type { Client, ConnectOptions } from "../types.js";

/** The options that `openBroker` and `BrokerObject` share. */
export interface BrokerOptions {
  /** The keys and permissions for the tokens of remote clients. Without it, the broker accepts no sockets. */
  tokens?: TokenOptions | undefined;
  /** Copies topics to and from a remote cluster. */
  bridge?: BridgeOptions | undefined;
  /**
   * The maximum size of the log in bytes, at least 9 MiB, or 0 for no limit. At the limit, the broker deletes the oldest
   * messages that no group or bridge still needs. Default: 0 in a server, and 512 MiB in a Durable Object.
   */
  maxLogBytes?: number | undefined;
  /** The number of log bytes to cache in memory. Default: 64 MiB in a server, and 4 MiB in a Durable Object. */
  residentBytes?: number | undefined;
  /** Broker settings by their keys, such as `{ subjectBytesPerSecond: 8388608 }`. Each must be changeable at runtime. */
  settings?: Readonly<Record<string, string | number | boolean>> | undefined;
  /**
   * Returns an archive from which to create the store, such as `() => createReadStream("backup.skylark")`. It is called
   * only if the store does not exist yet. If the import fails, the broker does not start, and the next start tries again.
   */
  initialArchive?: (() => ArchiveSource | Promise<ArchiveSource>) | undefined;
  /** Receives the broker's events. By default, `lost`, `damaged` and `failed` events are printed. */
  on?: ((event: BrokerEvent) => void) | undefined;
}

/** The bytes of an archive from `export` or `skylark store export`. */
export type ArchiveSource = Uint8Array | ReadableStream<Uint8Array> | AsyncIterable<Uint8Array>;

/** The keys and the role for tokens (JWTs). Set `secret`, or `jwks` with `issuer`, or all three. */
export interface TokenOptions {
  /** The key for HS256: random text of at least 32 bytes. */
  secret?: string | undefined;
  /** The public keys for RS256, ES256 and EdDSA: a JSON Web Key Set, or its `https` URL. */
  jwks?: string | URL | { readonly keys: readonly object[] } | undefined;
  /** The required `iss` claim. */
  issuer?: string | undefined;
  /** The required `aud` claim. If unset, a token must have no audience. */
  audience?: string | undefined;
  /** Further claims that a token must have, such as `"azp=web,is_anonymous!=true"`. */
  requiredClaims?: string | undefined;
  /** The claims that together identify a user, such as `"tid,oid"`. Default: `"sub"`. */
  subjectClaims?: string | undefined;
  /** The user whose permissions apply to all token holders, and whom `disconnectSubject` names. Default: `"tokens"`. */
  role?: string | undefined;
  /**
   * The role's permissions, which replace its stored ones at each start. Anything that no policy allows is denied. To
   * manage the role with the operator instead, set `role` and omit this option.
   */
  policies?: readonly TokenPolicy[] | undefined;
  /** The maximum number of sockets for one subject. A client usually has two. Default: 32. */
  maxConnections?: number | undefined;
}

/** Allows or denies actions on a resource. */
export interface TokenPolicy {
  /** A resource pattern such as `"Topic:inbox/${sub}"`, `"Topic:rooms/${grant}"` or `"Group:${sub}__*"`. */
  resource: string;
  actions: readonly ("Pub" | "Sub" | "Create" | "Update" | "Delete" | "Get" | "List" | "All")[];
  /** Default: `"Allow"`. */
  decision?: "Allow" | "Deny" | undefined;
}

/** An event of a broker. */
export type BrokerEvent =
  /** Recovery has read `read` of `total` log bytes. Only a long recovery reports this. */
  | { readonly kind: "opening"; readonly read: number; readonly total: number }
  /** The disk or the log is full and the broker refuses sends, or space is available again. */
  | { readonly kind: "full"; readonly full: boolean }
  /** With `bridge.whenFull: "dropOldest"`, the broker has deleted `count` unsent messages of `topic`. */
  | { readonly kind: "dropped"; readonly topic: string; readonly count: number }
  /** `group` can no longer get `count` messages of `topic`. `group` is empty if no group got the messages. */
  | {
      readonly kind: "lost";
      readonly group: string;
      readonly topic: string;
      readonly count: number;
      readonly message: string;
    }
  /** Recovery found corrupt data. */
  | { readonly kind: "damaged"; readonly message: string }
  /** The bridge's status has changed. */
  | { readonly kind: "bridge"; readonly status: BridgeStatus }
  /** The broker has closed itself after an error that it cannot recover from. */
  | { readonly kind: "failed"; readonly error: SkylarkError };

/** The options of a client in the broker's process. */
export type LocalConnectOptions = Pick<
  ConnectOptions,
  "signal" | "clientId" | "timeout" | "on" | "trace" | "hooks" | "codecsWasm"
>;

/** The server side of a WebSocket, from the `ws` package, Deno, Bun or Cloudflare Workers. */
export interface ServerSocket {
  send(data: Uint8Array<ArrayBuffer>): unknown;
  close(code?: number, reason?: string): unknown;
}

/** Receives the events of a socket that has no `addEventListener`, as in Bun. Other sockets do not need it. */
export interface SocketHandler {
  /** Passes on a message from the socket. */
  message(data: unknown): void;
  /** Reports that the socket has closed. */
  close(): void;
}

/** A running broker with its NameServer. */
export interface Broker extends AsyncDisposable {
  /** The bridge's current status, if the broker has a bridge. */
  readonly bridge: BridgeStatus | undefined;
  /**
   * Serves a WebSocket. `request` is its upgrade request or that request's URL, which names the server that the client
   * wants. The client needs a token or a user's access key. Throws a `UsageError` if the broker has no `tokens` option.
   */
  accept(socket: ServerSocket, request: string | { readonly url?: string | undefined }): SocketHandler;
  /**
   * Serves a request of the HTTP API. The part of its path before `/topics/` is ignored. A request needs a token or an
   * access key, so the broker needs the `tokens` option.
   */
  fetch(request: Request): Promise<Response>;
  /** Connects a client in this process. It needs no token and has all permissions. */
  connect(options?: LocalConnectOptions): Promise<Client>;
  /** Returns the operations of `skylark-mq/admin`, with all permissions. They load on first use. */
  operator(): Promise<Operator>;
  /** Returns an archive of the store as it is now, for `initialArchive` or `skylark store import`. */
  export(): ReadableStream<Uint8Array>;
  /** Closes the clients from `connect`, the bridge and all sockets, saves the broker's state and releases the storage. */
  close(): Promise<void>;
}
