// RocketMQ's own port, for Node: Apache's servers have no other.

import type { NonEmpty } from "./address-list.js";
import type { WayOptions } from "./connect-types.js";
import { UsageError } from "./errors.js";
import { builtin, NodeLink, type Socket } from "./node-link.js";
import type { NodeTlsOptions } from "./tls.js";
import type { Runtime, Way } from "./way.js";

/** Returns the way to the NameServers at tcp:// URLs. */
export async function throughTcp(urls: NonEmpty<string>, options: WayOptions, tls: () => Promise<NodeTlsOptions | undefined>): Promise<Way> {
  if (options.resolve !== undefined) {
    throw new UsageError("cannot connect: the resolve option does not apply to tcp://; remove it");
  }
  if ((globalThis as Runtime).process?.versions?.node === undefined) {
    throw new UsageError("cannot connect: tcp:// requires Node; use the ws:// URL of a Skylark server or gateway");
  }
  const [first, ...others] = urls;
  const namesrvs = [tcpAddress(first), ...others.map(tcpAddress)] as const;
  return { namesrvs, shown: `tcp://${namesrvs[0]}`, advice: "", dial: await dialer(await tls()) };
}

function tcpAddress(url: string): string {
  const { hostname, port } = URL.canParse(url) ? new URL(url) : { hostname: "", port: "" };
  if (hostname === "" || port === "") {
    throw new UsageError(`cannot connect: "${url}" has no host or port; use a URL such as tcp://127.0.0.1:9876`);
  }
  return `${hostname}:${port}`;
}

/** Opens connections to host:port, with TLS if `tls` is given. */
async function dialer(tls: NodeTlsOptions | undefined): Promise<(address: string) => object> {
  const net = await builtin<{ connect(options: object): Socket }>(tls === undefined ? "node:net" : "node:tls");
  return (address) => {
    const [, name = "", port] = /^(.*):(\d+)$/.exec(address) ?? [];
    const host = name.replace(/^\[|\]$/g, "");
    // `tls.connect` sends the server name (SNI) only on request, and the name must not be an IP address.
    const sni = tls === undefined || /^[\d.]+$|:/.test(host) ? {} : { servername: host };
    const socket = net.connect({ host, port: Number(port), ...sni, ...tls });
    socket.setNoDelay(true);
    return new TcpLink(socket, tls === undefined ? "connect" : "secureConnect");
  };
}

class TcpLink extends NodeLink {
  readonly #socket: Socket;
  #isOpen = false;

  /** `ready` is the event after which the socket may carry requests. */
  constructor(socket: Socket, ready: "connect" | "secureConnect") {
    super();
    this.#socket = socket;
    socket.on(ready as "connect", () => {
      this.#isOpen = true;
      this.opened();
    });
    socket.on("data", (data) => this.came(data));
    socket.on("error", (error) => this.failed(error));
    socket.on("close", () => this.closed());
  }

  /** The number of bytes that wait to be written, as for a browser's WebSocket. */
  get bufferedAmount(): number {
    return this.#socket.writableLength;
  }

  send(bytes: ArrayBuffer): void {
    this.#socket.write(new Uint8Array(bytes));
  }

  unref(): void {
    this.#socket.unref();
  }

  close(): void {
    if (!this.#isOpen) this.#socket.destroy();
    else this.end(this.#socket);
  }
}
