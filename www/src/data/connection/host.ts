// Detects what serves the page: a NameServer, a gateway, or a static host without a Skylark server.

export interface Host {
  readonly kind: "namesrv" | "gateway" | "static";
  /** Whether the server accepts signed requests in place of the token. */
  readonly acceptsUsers: boolean;
  /** Whether the server is `skylark-mq up`, which serves neither the simulator nor the service worker. */
  readonly isDev: boolean;
  /** Whether the server needs no token, which is true only of `skylark-mq up` without authentication. */
  readonly isOpen: boolean;
}

export const STATIC_HOST: Host = { kind: "static", acceptsUsers: false, isDev: false, isOpen: false };

/** The page's directory: "/", or a prefix such as "/mq/" behind a reverse proxy or on a static host. */
export const basePath: string = location.pathname.replace(/[^/]*$/, "");

/** Returns a storage key for this directory, because one origin can serve several clusters under different paths. */
export function scopedKey(name: string): string {
  return basePath === "/" ? name : `${name}:${basePath}`;
}

const HOST_KEY = scopedKey("skylark.host");
/** The response header with which a Skylark server identifies itself, such as "gateway; users". */
const HEADER = "Skylark-Server";
const PROBE_TIMEOUT_MS = 10_000;

/**
 * Asks the page's host what it is. Returns null if the host does not respond. The request is for the page itself, which
 * every host has, so it causes no error in the browser's console.
 */
export async function probeHost(): Promise<Host | null> {
  try {
    const signal = AbortSignal.timeout(PROBE_TIMEOUT_MS);
    const response = await fetch(location.pathname, { method: "HEAD", cache: "no-store", signal });
    // A reverse proxy responds with 502, 503 or 504 while the server is down.
    return response.status >= 502 ? null : parseHost(response.headers.get(HEADER) ?? "");
  } catch {
    return null;
  }
}

/** Returns the host that the URL implies, for a server that is down or whose header a proxy removes. */
export function assumedServer(): Host {
  return parseHost(new URLSearchParams(location.search).has("gateway") ? "gateway" : "namesrv");
}

/** Returns the host of the last visit, which still applies when the service worker opens the page offline. */
export function rememberedHost(): Host | null {
  const stored = localStorage.getItem(HOST_KEY);
  return stored === null ? null : parseHost(stored);
}

export function rememberHost({ kind, acceptsUsers, isDev, isOpen }: Host): void {
  const parts = [kind, acceptsUsers && "users", isDev && "dev", isOpen && "open"];
  localStorage.setItem(HOST_KEY, parts.filter(Boolean).join("; "));
}

function parseHost(text: string): Host {
  const [kind, ...options] = text.split(/;\s*/);
  return kind === "namesrv" || kind === "gateway"
    ? {
        kind,
        acceptsUsers: options.includes("users"),
        isDev: options.includes("dev"),
        isOpen: options.includes("open"),
      }
    : STATIC_HOST;
}
