// The legend of a diagram.

import { For, type JSX } from "solid-js";
import { diagramText } from "./strings.ts";

export type LegendKey = keyof ReturnType<typeof diagramText>["keys"];

/** The numbers that the links have in RocketMQ's architecture diagram. */
const STEPS: Partial<Record<LegendKey, readonly number[]>> = { route: [1, 3], send: [2], deliver: [4], register: [5] };
const SWATCHES: Partial<Record<LegendKey, readonly string[]>> = {
  entries: ["committed", "uncommitted"],
  bytes: ["flushed", "unflushed"],
};

/** Lists the five steps, and then `keys`. */
export function Legend(props: {
  readonly keys?: readonly LegendKey[];
  readonly figure?: (key: LegendKey) => string;
}): JSX.Element {
  return (
    <ul class="diagram-legend" aria-label={diagramText().legend}>
      <For each={[...(Object.keys(STEPS) as LegendKey[]), ...(props.keys ?? [])]}>
        {(key) => (
          <li>
            {STEPS[key]?.map((step) => <Step step={step} />) ??
              (SWATCHES[key] ?? [key]).map((swatch) => <i data-key={swatch} />)}{" "}
            {diagramText().keys[key]} <b data-often={key}>{props.figure?.(key)}</b>
          </li>
        )}
      </For>
    </ul>
  );
}

export function Step(props: { readonly step: number }): JSX.Element {
  return (
    <span class="diagram-step" data-step={props.step}>
      {props.step}
    </span>
  );
}
