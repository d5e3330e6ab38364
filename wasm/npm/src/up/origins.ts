// Keeps other web sites from using the server (SEC-11). Unlike native/src/server/http, this server trusts every page on
// localhost, because a program that serves such a page could also connect over TCP. An allowed origin never replaces
// authentication, because a proxy can rewrite the header.

import type { IncomingHttpHeaders } from "node:http";

/** Matches `HOST` or `HOST:PORT` if DNS cannot point the host elsewhere. */
const LOOPBACK = /^(localhost|127\.0\.0\.1|\[::1\])(:\d+)?$/i;

/** Returns the reason to refuse a request, if any. `allowed` has the origins from --origin. */
export function checkOrigin(headers: IncomingHttpHeaders, allowed: readonly URL[]): string | undefined {
  const { host = "", origin } = headers;
  // This prevents DNS rebinding.
  if (!LOOPBACK.test(host) && !allowed.some(({ hostname }) => hostname === host.replace(/:\d+$/, ""))) {
    return `the host ${JSON.stringify(host)} is not allowed; use 127.0.0.1, or pass its URL with --origin`;
  }
  if (origin === undefined) {
    const isCrossSite = /^(cross|same)-site$/.test(String(headers["sec-fetch-site"]));
    const isNavigation = headers["sec-fetch-dest"] === "document";
    return isCrossSite && !isNavigation ? "cross-site requests are not allowed" : undefined;
  }
  if (LOOPBACK.test(origin.replace(/^https?:\/\//, "")) || allowed.some((url) => url.origin === origin))
    return undefined;
  return `the origin ${JSON.stringify(origin)} is not allowed; serve your page from localhost, or pass its origin with --origin`;
}
