// Dots that travel along links. The browser's compositor moves them, without any script.

import { onCleanup } from "solid-js";
import { type Curve, distance, pointOn } from "./routing.ts";

/** The positions of an animation's keyframes on its curve. */
const STOPS = Array.from({ length: 9 }, (_, index) => index / 8);
export const reducedMotion = matchMedia("(prefers-reduced-motion: reduce)");

export interface Dots {
  readonly layer: HTMLElement;
  /** Sends one dot along consecutive curves. `kind` selects its color. */
  launch(kind: string, curves: readonly Curve[], timing: KeyframeAnimationOptions): void;
}

export function createDots(): Dots {
  const layer = document.createElement("div");
  layer.className = "diagram-traffic";
  // A resize moves the links away from the dots that are in flight.
  const resizes = new ResizeObserver(() => layer.replaceChildren());
  resizes.observe(layer);
  onCleanup(() => resizes.disconnect());
  return {
    layer,
    launch(kind, curves, timing) {
      const dot = layer.appendChild(document.createElement("i"));
      dot.setAttribute("data-move", kind);
      dot.animate(keyframesOf(curves), timing).onfinish = () => dot.remove();
    },
  };
}

/** Returns keyframes for a constant speed. With reduced motion, the dot stands still near the sender. */
function keyframesOf(curves: readonly Curve[]): Keyframe[] {
  const points = curves.flatMap((curve) => (reducedMotion.matches ? [0.3, 0.3] : STOPS).map((t) => pointOn(curve, t)));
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
