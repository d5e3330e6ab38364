// Tracks the size of the element that a diagram is drawn in.

import { type Accessor, batch, createSignal, onCleanup, onMount } from "solid-js";

/** The width that is assumed until the element is mounted, or while it is hidden. */
const DEFAULT_WIDTH = 360;

export function createSize(element: () => HTMLElement): Readonly<Record<"width" | "height", Accessor<number>>> {
  const [width, setWidth] = createSignal(DEFAULT_WIDTH);
  const [height, setHeight] = createSignal(0);
  onMount(() => {
    const measure = (): void =>
      batch(() => {
        setWidth(element().offsetWidth || DEFAULT_WIDTH);
        setHeight(element().clientHeight);
      });
    // The layout can change the height, which must not happen while the observer's callback runs.
    const observer = new ResizeObserver(() => requestAnimationFrame(measure));
    measure();
    observer.observe(element());
    onCleanup(() => observer.disconnect());
  });
  return { width, height };
}
