// Routing. The URL's fragment holds the whole view state, so every view can be shared, reloaded and reached with Back.

import { createSignal } from "solid-js";
import { formatRoute, parseRoute, type Route, showsCluster } from "./route-format.ts";

export { brokerRoute, groupRoute, type Place, type Route, topicRoute } from "./route-format.ts";

const [current, setCurrent] = createSignal(parseRoute(location.hash));
const urlRoute = (): string => formatRoute(parseRoute(location.hash));
/** The URL's route when this module last read or wrote it. */
let seen = urlRoute();
const refresh = (): void => {
  seen = urlRoute();
  setCurrent(parseRoute(location.hash));
};
addEventListener("hashchange", refresh);

/** The current route. */
export const route: () => Route = current;

const [linkMode, setMode] = createSignal<string>();

/** Makes links lead to this deployment of the demo cluster, or to the server if `mode` is undefined. */
export const setLinkMode: (mode: string | undefined) => void = setMode;

/** Returns the URL fragment of a route. The link stays on the current cluster, unless `to` has the key `mode`. */
export function href(to: Route): string {
  return formatRoute(showsCluster(to) && !("mode" in to) ? { ...to, mode: linkMode() } : to);
}

/** Goes to a route and adds an entry to the browser's history. */
export function navigate(to: Route): void {
  if (href(to) !== location.hash) history.pushState(null, "", href(to));
  refresh();
}

/** Changes parameters of the current route without adding a history entry, as a filter field does. */
export function updateRoute(changes: Readonly<Record<string, string | undefined>>): void {
  // The URL changes before `hashchange` fires. The changes are meant for the previous route, and must not overwrite the new one.
  if (urlRoute() !== seen) {
    refresh();
    return;
  }
  const next = { ...parseRoute(location.hash), ...changes };
  // Safari throws after 100 calls in 10 s. The view must still follow its input then.
  try {
    history.replaceState(history.state, "", formatRoute(next));
  } catch {}
  seen = urlRoute();
  setCurrent(parseRoute(formatRoute(next)));
}
