// The module of the tab cluster's worker: a NameServer and a broker. The contract with wasm/src/single_node.rs; see
// client.d.ts for how it is kept.

/** Settings of a tab cluster. */
export interface HubOptions {
  cluster: string;
  autoCreateTopic: boolean;
  /** Random bits. */
  seed: bigint;
  /** The database that keeps the messages; without one they live in memory. */
  store: string | undefined;
  /** Every transaction is strict. */
  strict: boolean;
  /** The incarnation of the store that was here the last time. */
  canary: string | undefined;
  /** Keeps the messages of these topics until the group has committed them. */
  hold?: { readonly group: string; readonly topics: readonly string[] } | undefined;
  /** The cap on the log's size in bytes. 0 means no cap. */
  maxLogBytes?: number | undefined;
  /** Whether the cap is the host's default, which evicts no unread message. */
  isLogLimitImplied?: boolean | undefined;
  whenLogFull?: "refuse" | "dropOldest" | undefined;
  /** The number of log bytes that are cached in memory. */
  residentBytes?: number | undefined;
  /** Broker settings that can change at runtime. */
  settings?: readonly { readonly key: string; readonly value: string }[] | undefined;
  /** The settings that `readSettings` has selected from a file. */
  fileSettings?: HubOptions["settings"];
  /** `TokenRules` in wasm/src/access.rs. */
  tokens?: object | undefined;
  /** The port of 127.0.0.1 that the broker advertises in place of its virtual address. */
  loopbackPort?: number | undefined;
}

/** The services that a server or a Durable Object provides in place of a browser's. */
export interface Platform {
  /** An open `SqliteStorage`. */
  readonly storage: object;
  /** Returns two connected ports. */
  openChannel(): readonly [object, object];
}

/** What happens to a store. */
export type HubEvent =
  | { readonly kind: "opening"; readonly read: number; readonly total: number }
  | { readonly kind: "cleared" }
  | { readonly kind: "full"; readonly full: boolean }
  | { readonly kind: "dropped"; readonly topic: string; readonly count: number }
  | {
      readonly kind: "lost";
      readonly group: string;
      readonly topic: string;
      readonly count: number;
      readonly message: string;
    }
  | { readonly kind: "damaged"; readonly message: string }
  | { readonly kind: "locksWanted"; readonly holder: string }
  /** The end: links go on, and nothing is acknowledged any more. */
  | { readonly kind: "failed"; readonly why: "fenced" | "cleared" | "full" | "failed"; readonly message: string };

/** A NameServer and a broker. */
export class SingleNode {
  private constructor();
  /** Opens the store and starts both. Rejects with a sentence. */
  static open(options: HubOptions, on: (event: HubEvent) => void, platform?: Platform, verifier?: object): Promise<SingleNode>;
  /** The store's incarnation; nothing for one in memory. */
  incarnation(): string | undefined;
  /** Takes a link to a host:port, or refuses it on the link itself. */
  accept(address: string, port: object): void;
  /** Accepts a connection that must present credentials. `port` is a `SocketPort`. */
  acceptSocket(address: string, port: object, inputBytes: number): void;
  isAuthenticationEnabled(): boolean;
  /** Only the server module has this method. */
  http(bytes: number, subjectRequests: number, isOpen: boolean): HttpApi | undefined;
  /** Whether the broker has any user besides the token role. */
  hasAccessKeys(): boolean;
  /** Returns the time until the broker has work to do for a deferred message, if one is pending. */
  nextDeliveryMs(): number | undefined;
  /** Whether any popped message is unacknowledged. */
  hasPoppedMessages(): boolean;
  /** Returns whether the hold's group has yet to commit any message of its topics. */
  hasHeldMessages(): boolean;
  /** Releases the queue locks of a client whose page is gone. */
  releaseLocks(clientId: string): void;
  /** Gives the store as a file, in pieces. Rejects with a sentence. */
  export(push: (bytes: Uint8Array<ArrayBuffer>) => void | Promise<void>): Promise<void>;
  /** Closes all links and the store at once. */
  shut(): void;
  /** Saves everything first. The hub is gone with it. */
  stop(): Promise<void>;
  free(): void;
}

/** A file on its way in. Rejects with sentences. */
export class Import {
  private constructor();
  /** Into a store that nobody has open, and that is emptied; without one the file is only looked through. */
  static begin(store: string | undefined): Promise<Import>;
  /** Starts an import into a `SqliteStorage`. Resolves with `undefined` if it already has a store. */
  static beginIfEmpty(storage: object, maxLogBytes: number): Promise<Import | undefined>;
  push(bytes: Uint8Array): Promise<void>;
  /** Only then it counts. The import is gone with it. */
  finish(): Promise<void>;
  free(): void;
}

/** Deletes a store that nobody has open. */
export function erase(store: string): Promise<void>;

/** Where panics are told, as sentences. */
export function onPanic(listener: (message: string) => void): void;

/** Starts the module. */
export default function init(options: { module_or_path: Response | BufferSource | WebAssembly.Module }): Promise<unknown>;

/** See wasm/src/http/mod.rs. */
export interface HttpApi {
  serve(exchange: object): HttpTask;
  shutDown(): void;
}

export interface HttpTask {
  received(chunk: Uint8Array | undefined): void;
  failed(isTimeout: boolean): void;
  /** Cancels the request. */
  free(): void;
}

// A broker or NameServer that is one of several in a tab. The contract with wasm/src/cluster_node.rs.

export interface MemberOptions {
  /** Keys and values as in `broker.conf`. Undefined for a NameServer. */
  settings: [string, string][] | undefined;
  /** The name of the broker's database. Undefined for an in-memory store. */
  store: string | undefined;
  strict: boolean;
  /** Whether the whole cluster is starting, so that no consumer holds a queue lock. */
  isFirstStart: boolean;
  /** Random bits. */
  seed: bigint;
}

/** What happens to the broker. */
export type MemberEvent =
  | HubEvent
  | { readonly kind: "resync"; readonly resync: object }
  | { readonly kind: "role"; readonly leads: boolean; readonly term: number }
  /** The slave with this host copies this master's log from now on. */
  | { readonly kind: "copied"; readonly by: string }
  | { readonly kind: "trouble"; readonly message: string };

/** A NameServer or a broker. */
export class ClusterNode {
  private constructor();
  /** Rejects with a message. `dial` is to bring a port together with a host:port. */
  static start(options: MemberOptions, dial: (address: string, port: MessagePort) => void, on: (event: MemberEvent) => void): Promise<ClusterNode>;
  /** Restarts the broker after its `resync` event. The result replaces this node. */
  resync(resync: object): Promise<ClusterNode>;
  /** Releases the queue locks of a client that is gone. */
  releaseLocks(clientId: string): void;
  /** Takes a link to a host:port from another host, or from a client, or refuses it on the link itself. */
  accept(address: string, port: MessagePort, from: string | undefined): void;
  /** Ends all links with a host that is gone. */
  forget(host: string): void;
  /** Ends in good order. The member is gone with it. */
  stop(): Promise<void>;
  free(): void;
}
