// Animates the frames that the simulated network delivered, as dots that travel along the links. A busy link shows only
// a sample of its frames, so that the dots stay apart.

import { type JSX, onCleanup } from "solid-js";
import type { Move } from "../../lab/engine.ts";
import type { Player } from "../../lab/player.ts";
import { createDots } from "../../ui/diagram/dots.ts";
import { distance, type Router, reverse } from "../../ui/diagram/routing.ts";

const TRAVEL_MS = 600;
/** The minimum distance between two dots on a link, in pixels. */
const SPACING = 26;
/** The average number of new dots per batch of frames is at most this. */
const MAX_DOTS = 8;
/** Elections are rare and brief, so their dots are never skipped. */
const ELECTION: readonly Move[] = ["vote", "grant"];

export function Traffic(props: { readonly player: Player; readonly router: Router }): JSX.Element {
  const dots = createDots();
  /** The earliest time for the next dot, by sender and receiver. */
  const freeAt = new Map<string, number>();

  const stopWatching = props.player.watch((moves) => {
    if (document.hidden) return;
    const now = performance.now();
    // A heartbeat comes last, so that it is the one to be skipped on a link that also carries entries.
    const ordered = moves.toSorted((a, b) => Number(a[2] === "heartbeat") - Number(b[2] === "heartbeat"));
    for (const [from, to, kind] of ordered) {
      const [curve, link] = [props.router(from, to), `${from} ${to}`];
      const isSkipped = (freeAt.get(link) ?? 0) > now || Math.random() * moves.length > MAX_DOTS;
      if (curve === undefined || (isSkipped && !ELECTION.includes(kind))) continue;
      const length = distance(curve.start, curve.end);
      freeAt.set(link, now + (TRAVEL_MS * SPACING) / Math.max(SPACING, length));
      // At normal speed a request and its response are in one batch. The vote leaves when the request's dot arrives.
      const delay = kind === "grant" && props.player.speed() >= 0.1 ? TRAVEL_MS : 0;
      dots.launch(kind, from > to ? reverse([curve]) : [curve], { duration: TRAVEL_MS, delay });
    }
  });
  onCleanup(stopWatching);
  return dots.layer;
}
