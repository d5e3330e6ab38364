// The lines between the nodes of a simulated cluster.

import { createMemo, type JSX } from "solid-js";
import type { LabState } from "../../lab/engine.ts";
import { type Line, type LineStyle, Lines } from "../../ui/diagram/lines.tsx";
import type { Router } from "../../ui/diagram/routing.ts";
import { linkKind, replicaGroups } from "./topology.ts";

export function Links(props: { readonly state: LabState; readonly router: Router }): JSX.Element {
  // Every state has new arrays, usually with the same links.
  const key = createMemo(() => JSON.stringify([props.state.links, props.state.broken]));
  const linked = createMemo(() => ({ key: key(), state: props.state }), undefined, {
    equals: (a, b) => a.key === b.key,
  });
  const lines = createMemo(() => linesOf(linked().state, props.router));
  return <Lines lines={lines()} />;
}

function linesOf({ nodes, links, broken }: LabState, router: Router): readonly Line[] {
  const lines = new Map<string, Line>();
  const add = (a: number, b: number, style?: LineStyle): void => {
    const [one, other, curve] = [nodes[a], nodes[b], router(a, b)];
    const kind = one && other ? linkKind(one, other) : null;
    if (kind !== null && curve !== undefined) lines.set(`${a} ${b}`, { style: style ?? kind, curves: [curve] });
  };
  for (const group of replicaGroups(nodes)) {
    for (const { node: a } of group) for (const { node: b } of group) if (a < b) add(a, b, "closed");
  }
  for (const [a, b] of links) add(a, b);
  for (const style of ["slow", "cut"] as const) {
    for (const [a, b, fault] of broken) if (fault === style) add(a, b, style);
  }
  return [...lines.values()];
}
