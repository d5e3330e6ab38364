// Dots that travel along links. The browser's compositor moves them, without script, layout or paint.

import { onCleanup } from "solid-js";
import { type Curve, distance, pointOn } from "./geometry.ts";
import type { Link } from "./model.ts";

/** Sends a dot from one node to another after a delay in ms. `kind` selects its color. */
export type Launch = (from: string, to: string, kind: string, delay?: number) => void;

export const TRAVEL_MS = 600;
/** A dot moves at 30 frames per second, because each frame costs a browser without a GPU a redraw. */
const FRAMES = 18;
/** The most dots that a link gets per pulse. They leave one after the other. */
const DOTS_PER_PULSE = 4;
/** The positions of an animation's keyframes on each curve. */
const STOPS = [0, 0.25, 0.5, 0.75, 1];
const reducedMotion = matchMedia("(prefers-reduced-motion: reduce)");

export function launchDot(layer: HTMLElement, kind: string, curves: readonly Curve[], delay: number): void {
  if (document.hidden || curves.length === 0) return;
  const dot = layer.appendChild(document.createElement("i"));
  dot.setAttribute("data-key", kind);
  dot.animate(keyframesOf(curves), { duration: TRAVEL_MS, delay, easing: `steps(${FRAMES})` }).onfinish = () =>
    dot.remove();
}

/**
 * Animates links of which only the rate is known. The number of dots grows with the logarithm of the rate. All links
 * pulse together, so that with light traffic the browser draws no frames between two pulses.
 */
export function pulse(links: () => readonly Link[], launch: Launch): void {
  const timer = setInterval(() => {
    if (reducedMotion.matches) return;
    for (const { from, to, kind, rate } of links()) {
      const count = rate ? Math.min(DOTS_PER_PULSE, 1 + 2 * Math.log10(Math.max(1, rate))) : 0;
      for (let dot = 0; dot < Math.floor(count); dot++) launch(from, to, kind, dot * TRAVEL_MS);
    }
  }, DOTS_PER_PULSE * TRAVEL_MS);
  onCleanup(() => clearInterval(timer));
}

/** Returns keyframes for a constant speed. With reduced motion, the dot stands still near the sender. */
function keyframesOf(curves: readonly Curve[]): Keyframe[] {
  const points = reducedMotion.matches
    ? curves.slice(0, 1).flatMap((curve) => [pointOn(curve, 0.6), pointOn(curve, 0.6)])
    : curves.flatMap((curve) => STOPS.map((t) => pointOn(curve, t)));
  let length = 0;
  const stops = points.map((point, index) => {
    length += distance(points[index - 1] ?? point, point);
    return { ...point, at: length };
  });
  return stops.map(({ x, y, at }) => ({
    transform: `translate(${x}px, ${y}px)`,
    opacity: 1,
    offset: length > 0 ? at / length : null,
  }));
}
