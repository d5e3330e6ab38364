// The edges that report to this cluster. The brokers decide an edge's health, and the page adds its rate.

import type { Edge, EdgeHealth } from "skylark-mq/admin";
import type { Route } from "../route-format.ts";

export interface EdgeSummary extends Edge {
  /** Copied messages per second between the last two reports, or null until the page has seen two. */
  readonly rate: number | null;
}

/** The tone of each health, the most urgent first. */
export const EDGE_TONES = {
  offline: "bad",
  failing: "bad",
  behind: "warn",
  unknown: "neutral",
  healthy: "good",
} as const satisfies Record<EdgeHealth, string>;

export const EDGE_HEALTHS = Object.keys(EDGE_TONES) as readonly EdgeHealth[];

type Identity = Pick<Edge, "name" | "user" | "subject">;

/** Returns a unique ID. Edges of different users or subjects can have the same name. */
export const edgeId = ({ name, user, subject }: Identity): string =>
  [name, user, subject].map(encodeURIComponent).join("/");

export const edgeRoute = ({ name, user, subject }: Identity): Route => ({ place: "edges", item: name, user, subject });

const collator = new Intl.Collator("en", { numeric: true });

/** Returns the edges with their rates, in natural order: shop-2 precedes shop-10. */
export function addRates(edges: readonly Edge[], previous: readonly EdgeSummary[]): readonly EdgeSummary[] {
  const known = new Map(previous.map((edge) => [edgeId(edge), edge]));
  const sorted = edges.toSorted((a, b) => collator.compare(a.name, b.name));
  return sorted.map((edge) => {
    const last = known.get(edgeId(edge));
    // The counter restarts with the bridge.
    if (last === undefined || edge.health === "offline" || edge.copied < last.copied) return { ...edge, rate: null };
    const elapsedMs = edge.lastContactAt.getTime() - last.lastContactAt.getTime();
    return { ...edge, rate: elapsedMs < 1_000 ? last.rate : (1_000 * (edge.copied - last.copied)) / elapsedMs };
  });
}
