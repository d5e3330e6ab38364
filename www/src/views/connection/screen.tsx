// The frame of the screens that replace a view while there is no cluster to show.

import { type JSX, onCleanup } from "solid-js";
import { createTitle } from "../../ui/page.tsx";

export function Screen(props: {
  readonly icon: JSX.Element;
  readonly title: string;
  readonly text: JSX.Element;
  readonly children: JSX.Element;
}): JSX.Element {
  // The editor keeps its title while this screen takes the place of its map.
  const covered = document.title;
  let own = "";
  createTitle(() => {
    own = props.title;
    return [own];
  });
  onCleanup(() => {
    if (own && document.title.startsWith(own)) document.title = covered;
  });
  return (
    <section class="card connection-screen" data-testid="connection-screen">
      <div class="empty-icon">{props.icon}</div>
      <h1>{props.title}</h1>
      <p class="muted">{props.text}</p>
      {props.children}
    </section>
  );
}
