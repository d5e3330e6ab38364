// The button that leads from another view to the map.

import type { JSX } from "solid-js";
import { href } from "../../data/route.ts";
import { ICONS } from "../../layout/navigation.tsx";
import { s } from "../../layout/strings.ts";

export function MapLink(props: { readonly topic?: string; readonly primary?: boolean }): JSX.Element {
  return (
    <a
      class="button"
      classList={{ primary: props.primary }}
      href={href({ place: "map", topic: props.topic })}
      data-testid="open-map"
    >
      <ICONS.map size={15} /> {s().places.map}
    </a>
  );
}
