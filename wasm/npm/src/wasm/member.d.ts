// The module of a broker or NameServer that is one of several in a tab. The contract with wasm/src/cluster_node.rs; see
// client.d.ts for how it is kept.

import type { HubEvent } from "./broker.js";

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

export { default, onPanic } from "./broker.js";
