// The page's own address: how it reaches the server it came from, and which topic it shows.
//
// The token arrives in the fragment, which no server log sees. It is kept for this tab only and taken out of the address
// bar, so that it is in no bookmark, no history entry and no screenshot. The chosen topic stays there, for a reload and for
// whoever is given the address.

const KEY = "skylark.token";

/** Moves a token from the fragment to the tab's storage; returns the token this tab has, or null. */
export function takeToken(location: Location, history: History, storage: Storage): string | null {
  const fragment = new URLSearchParams(location.hash.slice(1));
  const fresh = fragment.get("token");
  if (fresh !== null) {
    storage.setItem(KEY, fresh);
    fragment.delete("token");
    const rest = fragment.toString();
    history.replaceState(history.state, "", location.pathname + location.search + (rest === "" ? "" : `#${rest}`));
  }
  const token = storage.getItem(KEY);
  return token === "" ? null : token;
}

/** The topic that the address names, or null. */
export function namedTopic(location: Location): string | null {
  return new URLSearchParams(location.hash.slice(1)).get("topic");
}

/** Puts the topic into the address, and leaves what else it says. */
export function nameTopic(location: Location, history: History, topic: string): void {
  const fragment = new URLSearchParams(location.hash.slice(1));
  fragment.set("topic", topic);
  history.replaceState(history.state, "", `#${fragment}`);
}

export function socketUrl(location: Location, token: string): string {
  const scheme = location.protocol === "https:" ? "wss:" : "ws:";
  // A page that a gateway shows reaches all servers through it.
  const gateway = new URLSearchParams(location.search).has("gateway") ? "gateway=&" : "";
  return `${scheme}//${location.host}${basePath(location)}ws?${gateway}token=${encodeURIComponent(token)}`;
}

/** Returns the page's directory: "/", or a reverse proxy's path prefix such as "/mq/". */
function basePath(location: Location): string {
  return location.pathname.replace(/[^/]*$/, "");
}

/**
 * A browser does not tell why a WebSocket failed. Asking the server for its page does: true when it answers at all, and
 * so refused the token; false when nobody answers.
 */
export async function answers(location: Location, signal: AbortSignal): Promise<boolean> {
  try {
    const response = await fetch(location.pathname, { method: "HEAD", cache: "no-store", signal });
    // A reverse proxy responds with 502 or 504 while the server is down.
    return response.status < 500;
  } catch {
    return false;
  }
}
