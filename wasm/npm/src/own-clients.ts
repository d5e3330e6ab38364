// The clients that a cluster in this page made itself, and closes before it ends.

import type { WasmClient } from "./client.js";
import { loadClient } from "./client-module.js";
import { connectWith } from "./connect.js";
import { ConnectionError } from "./errors.js";
import type { Client, ConnectOptions, Port } from "./types.js";

export function storeReplaced(): Error {
  return new ConnectionError("client closed: the cluster's store was deleted or replaced; connect again", -1, "TAB_CLUSTER", true);
}

export class OwnClients {
  readonly #clients = new Set<WasmClient>();

  /** Makes a client, which has a port for itself. */
  async connect(open: () => Port, options: ConnectOptions | undefined): Promise<Client> {
    const port = open() as MessagePort;
    const close = (): void => {
      // The port of an embedded broker has no such method.
      port.postMessage?.("the client closed");
      port.close();
    };
    try {
      const client = await connectWith(loadClient, port, options);
      this.#clients.add(client);
      void client.closed.catch(() => undefined).then(() => this.#clients.delete(client)).then(close);
      return client;
    } catch (error) {
      close();
      throw error;
    }
  }

  /** Ends all at once; they say why. */
  abandon(why: Error): void {
    for (const client of this.#clients) client.abandon(why);
  }

  async close(): Promise<void> {
    await Promise.all([...this.#clients].map((client) => client.close().catch(() => undefined)));
  }
}
