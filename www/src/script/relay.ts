// Connects a script's clients to the demo cluster. Only bytes pass, and the page can close every connection, which a
// terminated worker does not do by itself.

/** The maximum number of open clients and connections of one script. */
const MAX_PORTS = 512;

export class Relay {
  readonly #closers = new Set<(reason: string) => void>();

  /** Links the port of a script's client to a port that the cluster gave out. */
  addClient(script: MessagePort, cluster: MessagePort): void {
    this.#link(script, cluster, ({ data, ports: [connection] }) => {
      if (!connection) return;
      const { port1, port2 } = new MessageChannel();
      const forward = ({ data: bytes }: MessageEvent): void => {
        if (bytes instanceof ArrayBuffer) port1.postMessage(bytes, [bytes]);
      };
      if (!this.#link(connection, port1, forward)) return;
      cluster.postMessage({ address: String(data?.address), clientId: String(data?.clientId), port: port2 }, [port2]);
    });
  }

  close(): void {
    for (const close of this.#closers) close("the script was stopped");
  }

  /** On each of these ports, a string is the reason for closing it. */
  #link(script: MessagePort, cluster: MessagePort, forward: (event: MessageEvent) => void): boolean {
    const close = (reason: string): void => {
      this.#closers.delete(close);
      for (const port of [script, cluster]) {
        port.postMessage(reason);
        port.onmessage = null;
        port.close();
      }
    };
    script.onmessage = (event) => (typeof event.data === "string" ? close("closed") : forward(event));
    cluster.onmessage = ({ data }) => (typeof data === "string" ? close(data) : script.postMessage(data));
    if (this.#closers.add(close).size > MAX_PORTS)
      close(`a script can have ${MAX_PORTS} connections; close unused clients`);
    return this.#closers.has(close);
  }
}
