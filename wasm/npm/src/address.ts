// Where things are: what a caller gives to `connect`, turned into a NameServer's host:port and a URL for every
// address that routes name.
//
// The address that `skylark up` or `skylark gateway` prints is a page's (http, the token in its fragment): it is understood too, so
// that it can be pasted. A token never shows in an error.

import { UsageError } from "./errors.js";

export interface Endpoint {
  /** The NameServer, host:port. */
  readonly namesrv: string;
  /** For people: the URL without its token and credentials. */
  readonly shown: string;
  /** Whether the URL is a gateway's, which also carries the connections to brokers. */
  readonly isGateway: boolean;
  /** The WebSocket URL for an address in a route. */
  urlOf(address: string): string;
}

const EXAMPLE = 'pass a NameServer URL such as "ws://127.0.0.1:9876/ws", or the URL that `skylark up` prints';

export function endpointOf(given: string, resolve?: (address: string) => string): Endpoint {
  let url: URL;
  try {
    url = new URL(given);
  } catch {
    throw new UsageError(`cannot connect: "${given}" is not a URL; ${EXAMPLE}`);
  }
  const secure = url.protocol === "wss:" || url.protocol === "https:";
  if ((!secure && url.protocol !== "ws:" && url.protocol !== "http:") || url.hostname === "") {
    throw new UsageError(`cannot connect: unsupported protocol "${url.protocol}"; ${EXAMPLE}`);
  }
  const scheme = secure ? "wss:" : "ws:";
  // A page's WebSocket is in the page's directory, which a reverse proxy may have put under a prefix.
  const isPage = url.pathname === "/" || (url.protocol.startsWith("http") && /\/(index\.html)?$/.test(url.pathname));
  const path = isPage ? new URL("ws", url).pathname : url.pathname;
  // These credentials are for a proxy at this host, so they are not sent to other addresses.
  const user = url.username === "" && url.password === "" ? "" : `${url.username}:${url.password}@`;
  const token = new URLSearchParams(url.hash.slice(1)).get("token");
  const query = token === null ? url.search : `?${new URLSearchParams({ token }).toString()}`;
  const namesrv = `${url.hostname}:${url.port || (secure ? "443" : "80")}`;
  // A gateway connects to the cluster's servers by itself, and is told to which.
  const derived = (address: string): string =>
    url.searchParams.has("gateway") && address !== namesrv
      ? `${scheme}//${user}${url.host}${path}${query}${query === "" ? "?" : "&"}to=${encodeURIComponent(address)}`
      : `${scheme}//${address === namesrv ? user : ""}${address}${path}${query}`;
  return {
    namesrv,
    shown: `${scheme}//${namesrv}${path}`,
    isGateway: url.searchParams.has("gateway"),
    urlOf: (address) => (address !== namesrv && resolve ? resolve(address) : derived(address)),
  };
}
