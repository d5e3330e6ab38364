// Keeps the demo cluster's deployment and the URL in step, so that Back, a reload and a link show the same cluster.

import { createComputed, createMemo, createSignal, untrack } from "solid-js";
import { type Mode, parseMode } from "./demo-nodes.ts";
import { href, type Place, type Route, route, setLinkMode, updateRoute } from "./route.ts";
import { showsCluster } from "./route-format.ts";
import type { Session } from "./session.ts";
import { savedMode } from "./tab.ts";

/** A first visit gets a Raft group, like the one on the first page. */
const FIRST_MODE = "raft";

const [editorRoute, setEditorRoute] = createSignal<Route>({ place: "editor" });

/** Returns the link to a view of the playground. The editor returns to the script that the user left. */
export const playgroundHref = (place: Place): string => href(place === "editor" ? editorRoute() : { place });

export function followRoute({ choice, tab, keep }: Session): void {
  const isInPlayground = createMemo(() => choice() === "tab");
  let shown: Mode | undefined;
  createComputed(() => {
    const current = route();
    const { place, example, script, draft } = current;
    if (place === "editor") setEditorRoute({ place, example, script, draft });
    if (!isInPlayground()) return setLinkMode(undefined);
    const last = shown ?? savedMode();
    // Without a server, the first page is Learn.
    if (!showsCluster(current) || place === "home") return setLinkMode(last ?? FIRST_MODE);
    // A console URL without a deployment keeps showing the data of the single master.
    const mode = parseMode(current.mode) ?? last ?? (["editor", "learn"].includes(place) ? FIRST_MODE : "single");
    shown = mode;
    setLinkMode(mode);
    untrack(() => {
      if (mode !== tab.mode()) keep(tab.wanted(), mode);
      if (current.mode === undefined) updateRoute({ mode });
      tab.activate();
    });
  });
}
