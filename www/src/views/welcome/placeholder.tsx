// A still picture of the Raft group, shown until the simulator has downloaded.

import { For, type JSX } from "solid-js";
import { text } from "./strings.ts";

const NODES = [
  ["NameServer", 210, 20],
  ["Producer", 48, 95],
  ["Leader", 210, 95],
  ["Consumer", 372, 95],
  ["Follower", 145, 175],
  ["Follower", 275, 175],
] as const;

export function Placeholder(): JSX.Element {
  return (
    <svg
      class="welcome-placeholder"
      viewBox="0 0 420 195"
      role="img"
      aria-label={text().demo}
      data-testid="welcome-diagram"
    >
      <path d="M48 95L210 20L372 95M210 20V95" stroke-dasharray="3 4" />
      <path d="M48 95H372M145 175L210 95L275 175" />
      <For each={NODES}>
        {([name, x, y]) => (
          <g data-name={name}>
            <rect x={x - 46} y={y - 17} width="92" height="34" rx="8" />
            <text x={x} y={y + 4} text-anchor="middle">
              {name}
            </text>
          </g>
        )}
      </For>
    </svg>
  );
}
