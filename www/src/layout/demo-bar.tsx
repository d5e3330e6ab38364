// The bar that marks every view of the demo cluster. It has the cluster's views and controls.

import AppWindow from "lucide-solid/icons/app-window";
import { For, type JSX, Show } from "solid-js";
import { playgroundHref } from "../data/demo-route.ts";
import { common } from "../ui/strings.ts";
import { ClusterStatus } from "./cluster-status.tsx";
import { DemoControls } from "./demo-controls.tsx";
import type { View } from "./navigation.tsx";
import { s } from "./strings.ts";

const PLACES = ["editor", "overview", "map", "topics", "groups", "messages", "cluster", "commands", "storage"] as const;

export default function DemoBar(props: { readonly current: View }): JSX.Element {
  return (
    <section class="demo-bar" aria-label={common().demo} data-testid="demo-bar">
      <b title={s().demoHint}>
        <AppWindow size={16} /> {common().demo}
      </b>
      <Show when={props.current !== "learn"}>
        <nav class="tabs" aria-label={s().demoViews}>
          <For each={PLACES}>
            {(place) => (
              <a
                href={playgroundHref(place)}
                aria-current={props.current === place ? "page" : undefined}
                data-testid={`place-${place}`}
              >
                {s().places[place]}
              </a>
            )}
          </For>
        </nav>
      </Show>
      <ClusterStatus />
      <div class="demo-controls">
        <DemoControls />
      </div>
    </section>
  );
}
