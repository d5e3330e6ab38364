// The Edges view: the fleet, or the edge that the URL names. All text in an edge's report is untrusted.

import { type JSX, Show } from "solid-js";
import { route } from "../../data/route.ts";
import { EdgeDetail } from "./edge.tsx";
import { EdgeList } from "./list.tsx";
import "./edges.css";

export default function Edges(): JSX.Element {
  return (
    <Show when={route().item} fallback={<EdgeList />} keyed>
      {(name) => <EdgeDetail name={name} />}
    </Show>
  );
}
