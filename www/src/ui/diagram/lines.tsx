// The lines between nodes. All lines of one style are a single path, because a large cluster has thousands.

import { For, Index, type JSX } from "solid-js";
import type { Point } from "./geometry.ts";
import { type Curve, pathOf, pointOn } from "./routing.ts";

/** The line styles, in painting order. `closed` is a pair of nodes without a connection. */
const STYLES = ["namesrv", "client", "closed", "send", "deliver", "bridge", "replication", "slow", "cut"] as const;
/** With more lines than this, they are drawn fainter. */
const MANY_LINKS = 60;

export type LineStyle = (typeof STYLES)[number];

export interface Line {
  readonly style: LineStyle;
  readonly curves: readonly Curve[];
}

export function Lines(props: { readonly lines: readonly Line[] }): JSX.Element {
  const of = (style: LineStyle): readonly Line[] => props.lines.filter((line) => line.style === style);
  const path = (style: LineStyle): string =>
    of(style)
      .map(({ curves }) => pathOf(curves))
      .join("");
  // Only a direct link gets a mark, because a longer one can share its middle with other links.
  const marks = (): readonly Point[] =>
    of("cut").flatMap(({ curves: [first, second] }) => (first && !second ? pointOn(first, 0.5) : []));
  return (
    <svg class="diagram-links" data-many={props.lines.length > MANY_LINKS ? "" : undefined} aria-hidden="true">
      <For each={STYLES}>{(style) => <path data-link={style} d={path(style)} />}</For>
      <Index each={marks().length > MANY_LINKS ? [] : marks()}>
        {(mark) => (
          <g class="diagram-cut-mark" transform={`translate(${mark().x} ${mark().y})`}>
            <circle r="9" />
            <path d="M-3.5 -3.5L3.5 3.5M3.5 -3.5L-3.5 3.5" />
          </g>
        )}
      </Index>
    </svg>
  );
}
