// The diagram with its overlays: download and replay progress, and errors.

import { type JSX, Show } from "solid-js";
import { f } from "../../i18n/index.ts";
import { download } from "../../lab/download.ts";
import type { Player } from "../../lab/player.ts";
import { BridgePanel } from "./bridge.tsx";
import { describeError } from "./describe.ts";
import { LabDiagram } from "./diagram.tsx";
import type { Highlight } from "./highlight.ts";
import { text } from "./strings.ts";
import "./lab.css";
import "./scene.css";
import "./faults.css";

export function Scene(props: {
  readonly player: Player;
  readonly highlight?: Highlight | null | undefined;
  /** Shown while the simulator loads. */
  readonly placeholder?: JSX.Element;
}): JSX.Element {
  const { player } = props;
  const error = (): string => {
    const [fault, violation] = [player.fault(), player.state()?.violation];
    if (violation !== undefined) return `${text().errors.violation} ${violation}`;
    return fault === null ? "" : describeError(fault);
  };
  return (
    <div class="lab-view">
      <Show
        when={player.state()}
        fallback={
          <Show when={player.fault() === null}>
            {props.placeholder}
            <Loading player={player} />
          </Show>
        }
      >
        {(state) => (
          <>
            <Show when={state().bridge}>
              {(bridge) => (
                <BridgePanel state={state()} bridge={bridge()} highlight={props.highlight} onCommand={player.act} />
              )}
            </Show>
            <LabDiagram player={player} state={state()} highlight={props.highlight} />
            <Show when={player.replay()}>
              {(part) => <progress class="lab-replay" value={part()} aria-label={text().loading.replay} />}
            </Show>
          </>
        )}
      </Show>
      <p class="lab-error" role="alert" data-testid="lab-fault">
        {error()}
      </p>
    </div>
  );
}

function Loading(props: { readonly player: Player }): JSX.Element {
  const part = (): number | null => {
    const { bytes, total, isComplete } = download();
    if (isComplete) return props.player.replay();
    return total === null ? null : bytes / total;
  };
  return (
    <div class="lab-loading" data-testid="lab-loading">
      <span id="lab-loading">{download().isComplete ? text().loading.start : text().loading.download}</span>
      <Show when={part()} fallback={<progress aria-labelledby="lab-loading" />}>
        {(value) => <progress value={value()} aria-labelledby="lab-loading" />}
      </Show>
      <span>{download().bytes === 0 || download().isComplete ? "" : f().bytes(download().bytes)}</span>
    </div>
  );
}
