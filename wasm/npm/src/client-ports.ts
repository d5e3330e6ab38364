// The ports through which clients reach a tab cluster. Only connection requests pass through the page; each connection
// is a separate channel between a client and a worker.

import { announceClient } from "./client-presence.js";
import type { ClusterId, ClusterIdRequest } from "./cluster-id.js";
import type { Hello } from "./connect-types.js";
import type { Port } from "./types.js";
import type { Ended } from "./way.js";

interface PortState {
  /** The host that the client reached at each address. */
  readonly hosts: Map<string, string>;
  readonly announcements: Map<string, () => void>;
}

export class ClientPorts {
  readonly #clusterId: ClusterId;
  readonly #route: (request: Hello) => string;
  readonly #ports = new Map<MessagePort, PortState>();

  /** `route` passes a connection request to a worker, and returns the worker's host name. */
  constructor(clusterId: ClusterId, route: (request: Hello) => string) {
    this.#clusterId = clusterId;
    this.#route = route;
  }

  /** Returns a port for one client. */
  open(): Port {
    const { port1, port2 } = new MessageChannel();
    const state: PortState = { hosts: new Map(), announcements: new Map() };
    this.#ports.set(port2, state);
    // As on a connection, a string closes the port.
    port2.onmessage = ({ data }: MessageEvent<Hello | ClusterIdRequest | string>): void => {
      if (typeof data === "string") this.#forget(port2);
      else if ("replyTo" in data) void this.#clusterId.reply(data);
      else {
        if (this.#clusterId.isPersistent && data.clientId && !state.announcements.has(data.clientId)) {
          state.announcements.set(data.clientId, announceClient(data.clientId));
        }
        state.hosts.set(data.address, this.#route(data));
      }
    };
    // Only some runtimes fire this event.
    port2.addEventListener("close", () => this.#forget(port2));
    return port1;
  }

  /** Closes the clients' connections to a worker that was terminated. Browsers do not report that to the peer. */
  disconnect(host: string): void {
    for (const [port, { hosts }] of this.#ports) {
      for (const [address, reached] of hosts) {
        if (reached === host) port.postMessage({ ended: address } satisfies Ended);
      }
    }
  }

  #forget(port: MessagePort): void {
    for (const end of this.#ports.get(port)?.announcements.values() ?? []) end();
    this.#ports.delete(port);
    port.close();
  }

  close(): void {
    for (const port of this.#ports.keys()) this.#forget(port);
    this.#clusterId.release();
  }
}
