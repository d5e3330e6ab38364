// A list of cluster events.

import { Index, type JSX, Show } from "solid-js";
import { useCluster } from "../../data/context.ts";
import type { ClusterEvent } from "../../data/monitor/events.ts";
import { f } from "../../i18n/index.ts";
import { UserText } from "../../ui/display.tsx";
import { describeEvent } from "../../ui/events.ts";
import { s } from "./strings.ts";
import "./overview.css";

export function Events(props: { readonly events: readonly ClusterEvent[] }): JSX.Element {
  const { monitor } = useCluster();
  return (
    <Show when={props.events.length > 0} fallback={<p class="loading">{s().noEvents}</p>}>
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll the list. */}
      <ol class="events" tabindex="0" aria-label={s().events}>
        <Index each={props.events}>
          {(event) => (
            <li>
              <time>{f().moment(event().at, monitor.now())}</time> <UserText text={describeEvent(event())} />
            </li>
          )}
        </Index>
      </ol>
    </Show>
  );
}
