// Parses the NameServer addresses that a program passes to `connect`, and selects the URL for each server.

import { type Endpoint, endpointOf } from "./address.js";
import { UsageError } from "./errors.js";

/** A separator counts only before a scheme, because a path or token may contain the same characters. */
const URL_SEPARATOR = /\s*[;,]\s*(?=(?:wss?|https?|tcp):\/\/)/i;

export type NonEmpty<T> = readonly [T, ...T[]];

export function isTcp(url: string): boolean {
  return /^tcp:/i.test(url);
}

/** Returns one URL per NameServer. */
export function parseAddresses(given: string | readonly string[]): NonEmpty<string> {
  const entries: readonly unknown[] = typeof given === "string" ? [given] : given;
  const [first, ...others] = entries.every((entry) => typeof entry === "string") ? entries.flatMap(split) : [];
  if (first === undefined) {
    throw new UsageError(
      'cannot connect: invalid address list; pass one or more URLs such as "ws://127.0.0.1:9876/ws"',
    );
  }
  if (others.some((url) => protocolOf(url) !== protocolOf(first))) {
    throw new UsageError("cannot connect: the addresses mix protocols; use only ws://, only wss:// or only tcp://");
  }
  return [first, ...others];
}

function split(list: string): string[] {
  // RocketMQ's usual form has no scheme after the first address: tcp://a:9876;b:9876.
  return list.split(URL_SEPARATOR).flatMap((url) => {
    if (!isTcp(url)) return [url];
    const hosts = url.split(/[;,]/).map((host) => host.trim());
    return hosts.filter((host) => host !== "").map((host) => (isTcp(host) ? host : `tcp://${host}`));
  });
}

function protocolOf(url: string): string {
  return isTcp(url) ? "tcp" : /^(?:wss|https):/i.test(url) ? "wss" : "ws";
}

/** Opens WebSockets to the NameServers and brokers of one cluster. */
export class WebSocketRoutes {
  readonly endpoints: NonEmpty<Endpoint>;
  /** Provides the URLs of brokers: the first endpoint, or the gateway that most recently accepted a connection. */
  #forBrokers: Endpoint;

  constructor([first, ...others]: NonEmpty<string>, resolve: ((address: string) => string) | undefined) {
    const endpoints: [Endpoint, ...Endpoint[]] = [endpointOf(first, resolve)];
    for (const url of others) {
      const endpoint = endpointOf(url, resolve);
      const twin = endpoints.find(({ namesrv }) => namesrv === endpoint.namesrv);
      if (twin === undefined) {
        endpoints.push(endpoint);
      } else if (twin.urlOf(twin.namesrv) !== endpoint.urlOf(twin.namesrv)) {
        throw new UsageError(
          `cannot connect: two different URLs name ${twin.namesrv}; give each NameServer its own host or port`,
        );
      }
    }
    this.endpoints = endpoints;
    this.#forBrokers = endpoints[0];
  }

  /** Calls `open` with the URL of the server at `address` (host:port), and returns the socket. */
  dial(address: string, open: (url: string) => object): object {
    const endpoint = this.endpoints.find(({ namesrv }) => namesrv === address);
    const socket: Partial<EventTarget> = open((endpoint ?? this.#forBrokers).urlOf(address));
    if (endpoint?.isGateway) {
      socket.addEventListener?.("open", () => {
        this.#forBrokers = endpoint;
      });
    }
    return socket;
  }
}
