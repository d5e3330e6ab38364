// An edge's health and last contact, for the list and for its own view.

import type { Edge } from "skylark-mq/admin";
import type { JSX } from "solid-js";
import { useCluster } from "../../data/context.ts";
import { EDGE_TONES } from "../../data/monitor/edges.ts";
import { f } from "../../i18n/index.ts";
import { Badge } from "../../ui/display.tsx";
import { common } from "../../ui/strings.ts";
import { s } from "./strings.ts";

export function HealthBadge(props: { readonly edge: Edge }): JSX.Element {
  return (
    <Badge tone={EDGE_TONES[props.edge.health]} dot>
      {s().healths[props.edge.health]}
    </Badge>
  );
}

export function LastContact(props: { readonly edge: Edge }): JSX.Element {
  const { monitor } = useCluster();
  return (
    <time title={f().dateTime(props.edge.lastContactAt)}>
      {common().ago(f().span(Math.max(0, monitor.now() - props.edge.lastContactAt.getTime())))}
    </time>
  );
}

export const describeLag = ({ lag }: Edge): string => (lag === undefined ? "–" : f().count(lag));
export const describeAge = ({ ageMs }: Edge): string => (ageMs === undefined ? "–" : f().span(ageMs));
