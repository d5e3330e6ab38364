// Describes a live cluster's topology in a URL, and fits it to what the simulator can run.

import { CLUSTERS, OWN } from "./clusters.ts";
import type { Settings } from "./run.ts";

/** The minimum and maximum of each setting that a topology can have. */
const RANGES = { ...OWN, groups: [1, 9], slaves: [0, 1], in_sync: [0, 2], members: [0, 5], edges: [0, 1] } as const;

export function formatTopology(settings: Settings): string {
  return Object.entries(settings).flat().join(".");
}

/** Returns the closest cluster that the Lab supports, and whether it is smaller. Returns null for invalid text. */
export function parseTopology(text: string): { readonly settings: Settings; readonly isReduced: boolean } | null {
  if (!/^([a-z_]+\.\d+(\.|$))+$/.test(text)) return null;
  const wanted = new Map([...text.matchAll(/(\w+)\.(\d+)/g)].map(([, name = "", value]) => [name, Number(value)]));
  const fitted: Record<string, number> = { topics: 1, sync: 1 };
  for (const [name, [min, max]] of Object.entries(RANGES)) {
    const value = wanted.get(name);
    if (value !== undefined) fitted[name] = Math.max(min, Math.min(max, value));
  }
  const { edges, ...center } = fitted;
  // The simulator runs an edge only with a center of one broker.
  const hasEdge = edges && center.brokers === 1 && !center.slaves && !center.members;
  const settings: Settings = hasEdge ? { ...center, namesrvs: 1, producers: 1, groups: 1, ...CLUSTERS.edge } : center;
  return { settings, isReduced: [...wanted].some(([name, value]) => value > (settings[name] ?? 0)) };
}
