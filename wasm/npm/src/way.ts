// Turns an address into a function that opens connections: over WebSockets, TCP, or a tab cluster's port.
//
// Invariant: this file and its imports have no `import()` of a literal path, because the bridge's worker uses them. Vite
// 5 to 7 build a worker as one classic script, and refuse such imports.

import { isTcp, type NonEmpty, parseAddresses, WebSocketRoutes } from "./address-list.js";
import type { Hello, WayOptions } from "./connect-types.js";
import { UsageError } from "./errors.js";
import type { NodeTlsOptions } from "./tls.js";
import type { Port, WebSocketConstructor } from "./types.js";

/** The virtual address of a tab cluster's NameServer. */
export const TAB_NAMESRV = "10.0.0.1:9876";

const BROWSER_ADVICE =
  "; in a browser, check that the URL has the server's token and that the server allows this origin (--origin)";

/** The means to reach one cluster. */
export interface Way {
  /** The host:port of each NameServer. */
  readonly namesrvs: NonEmpty<string>;
  /** The first address, without its token. It names the outbox, so appending a NameServer keeps the pending messages. */
  readonly shown: string;
  /** A suffix for connection errors that lists likely causes, because browsers do not report the cause. */
  readonly advice: string;
  /** Whether the cluster is a tab cluster. */
  readonly isLocal?: boolean;
  dial(address: string): object;
  /** Opens a connection that does not sign requests. Set only if `dial` signs them. */
  dialUnsigned?(address: string): object;
}

/** Provides the modules that only Node needs. */
export interface NodeTransports {
  websocket(): Promise<typeof import("./websocket.js")>;
  tcp(): Promise<typeof import("./tcp.js")>;
  tls(): Promise<typeof import("./tls.js")>;
}

/** The message on a tab cluster's port that reports that the server at an address has stopped. */
export interface Ended {
  readonly ended: string;
}

export interface Runtime {
  readonly process?: { readonly versions?: { readonly node?: string } };
  readonly navigator?: { readonly userAgent?: string };
}

/** Returns the way to the NameServers at one or more URLs. Opens no connection. */
export async function throughNetwork(
  to: string | readonly string[],
  options: WayOptions,
  node: NodeTransports,
): Promise<Way> {
  const urls = parseAddresses(to);
  if (isTcp(urls[0])) return (await node.tcp()).throughTcp(urls, options, () => nodeTls(options, node));
  return throughWebSockets(urls, options, node);
}

async function throughWebSockets(urls: NonEmpty<string>, options: WayOptions, node: NodeTransports): Promise<Way> {
  const routes = new WebSocketRoutes(urls, options.resolve);
  const [{ namesrv, shown }, ...others] = routes.endpoints;
  const isBuiltIn = options.WebSocket === undefined && isNode();
  if (wantsTls(options)) (await node.tls()).warnIfIgnored(options, shown, isBuiltIn);
  const open = isBuiltIn
    ? await (await node.websocket()).dialer(shown.startsWith("wss:") ? await nodeTls(options, node) : undefined)
    : opener(options.WebSocket);
  return {
    namesrvs: [namesrv, ...others.map((other) => other.namesrv)],
    shown,
    advice: BROWSER_ADVICE,
    dial: (address) => routes.dial(address, open),
  };
}

function wantsTls({ tls, ca }: WayOptions): boolean {
  return Boolean(tls) || (ca ?? undefined) !== undefined;
}

async function nodeTls(options: WayOptions, node: NodeTransports): Promise<NodeTlsOptions | undefined> {
  return wantsTls(options) ? (await node.tls()).parseTls(options) : undefined;
}

function opener(given: WebSocketConstructor | undefined): (url: string) => object {
  const Socket = given ?? (globalThis as { WebSocket?: WebSocketConstructor }).WebSocket;
  if (Socket === undefined) {
    throw new UsageError(
      'cannot connect: this runtime has no WebSocket; import one from "ws" and call connect(url, { WebSocket })',
    );
  }
  return (url) => new Socket(url);
}

/** Returns false in Bun, Deno, Cloudflare Workers and Electron's pages, although they have some of Node's modules. */
function isNode(): boolean {
  const { process, navigator } = globalThis as Runtime;
  return process?.versions?.node !== undefined && navigator?.userAgent?.startsWith("Node.js") === true;
}

/** Returns the way to a tab cluster. Each connection is a new channel, whose other end is posted on `given`. */
export function throughPort(given: Port, clientId?: string): Way {
  // A broker in this thread opens the connections itself.
  const dial = (given as Partial<Way> | null)?.dial;
  if (typeof dial === "function") return { namesrvs: [TAB_NAMESRV], shown: "the embedded broker", advice: "", dial };
  const port = given as MessagePort;
  if (typeof (port as { postMessage?: unknown } | null)?.postMessage !== "function") {
    throw new UsageError(
      'cannot connect: invalid address; pass a string such as "ws://127.0.0.1:9876/ws", or a MessagePort from a tab cluster',
    );
  }
  // The latest connection to each address. Browsers may not report that a peer's worker has ended, so the cluster does.
  const links = new Map<string, MessagePort>();
  port.onmessage = ({ data }: MessageEvent<Ended>) => {
    links.get(data.ended)?.dispatchEvent(new MessageEvent("message", { data: "the broker stopped" }));
    links.delete(data.ended);
  };
  // In Node, a port with a listener keeps the process running.
  (port as { unref?: () => void }).unref?.();
  return {
    namesrvs: [TAB_NAMESRV],
    shown: "the tab cluster",
    isLocal: true,
    advice: "",
    dial: (address) => {
      const link = new MessageChannel();
      port.postMessage({ address, port: link.port2, clientId } satisfies Hello, [link.port2]);
      links.set(address, link.port1);
      return link.port1;
    },
  };
}
