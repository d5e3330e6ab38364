// The parts that the diagrams of the Lab and the map share: sizing, keyboard focus and the contents of nodes.

import ArrowLeftRight from "lucide-solid/icons/arrow-left-right";
import Database from "lucide-solid/icons/database";
import Inbox from "lucide-solid/icons/inbox";
import Send from "lucide-solid/icons/send";
import Signpost from "lucide-solid/icons/signpost";
import { type Accessor, createSignal, type JSX, onCleanup, onMount } from "solid-js";
import { Dynamic } from "solid-js/web";
import type { Area, Size } from "./geometry.ts";
import "./diagram.css";
import "./node.css";

export const ICONS = {
  namesrv: Signpost,
  broker: Database,
  producer: Send,
  consumer: Inbox,
  bridge: ArrowLeftRight,
} as const;

/** Tracks the size of an element, which is zero until the caller is mounted. */
export function createSize(frame: () => HTMLElement): Accessor<Size> {
  const [size, setSize] = createSignal({ width: 0, height: 0 });
  onMount(() => {
    const measure = (): void => void setSize({ width: frame().offsetWidth, height: frame().clientHeight });
    // The layout can change the height, which must not happen while the observer's callback runs.
    const observer = new ResizeObserver(() => requestAnimationFrame(measure));
    measure();
    observer.observe(frame());
    onCleanup(() => observer.disconnect());
  });
  return size;
}

/** Moves the focus between the `data-node` elements of a scene with the arrow keys, Home and End. */
export function moveFocus(event: KeyboardEvent & { readonly currentTarget: HTMLElement }): void {
  const nodes = [...event.currentTarget.querySelectorAll<HTMLElement>("[data-node]")];
  const at = nodes.indexOf(event.target as HTMLElement);
  const to = { ArrowRight: at + 1, ArrowDown: at + 1, ArrowLeft: at - 1, ArrowUp: at - 1, Home: 0, End: -1 }[event.key];
  if (at < 0 || to === undefined || event.altKey || event.metaKey) return;
  event.preventDefault();
  nodes.at(to % nodes.length)?.focus();
}

export function place({ x, y, width, height }: Area): JSX.CSSProperties {
  return { left: `${Math.round(x)}px`, top: `${Math.round(y)}px`, width: `${width}px`, height: `${height}px` };
}

export function NodeText(props: {
  readonly icon: typeof Send;
  readonly name: string;
  readonly note: string;
}): JSX.Element {
  return (
    <>
      <Dynamic component={props.icon} class="diagram-node-icon" size={16} aria-hidden="true" />
      <span class="diagram-node-text">
        <b>{props.name}</b> <span class="diagram-node-note">{props.note}</span>
      </span>
    </>
  );
}

/** A Raft term inside a ring, of which `filled` percent is drawn. */
export function Dial(props: { readonly label: string; readonly term: number; readonly filled: number }): JSX.Element {
  return (
    <span class="diagram-dial">
      <svg viewBox="0 0 40 40" aria-hidden="true">
        <circle cx="20" cy="20" r="18" />
        <circle
          cx="20"
          cy="20"
          r="18"
          pathLength="100"
          data-timer={props.filled}
          stroke-dashoffset={100 - props.filled}
        />
      </svg>
      <small>{props.label}</small> <b data-term>{props.term}</b>{" "}
    </span>
  );
}
