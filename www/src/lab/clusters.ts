// The clusters that the Lab offers: the five ways to deploy RocketMQ, and three examples.

import type { Settings } from "./run.ts";

/** What an acknowledged message survives, which depends on how many have it before its sender hears so. */
export type Promised = "alone" | "flushed" | "copied" | "doubled" | "majority";

const common: Settings = { topics: 1, consumers: 2, sync: 1 };

export const CLUSTERS = {
  single: { ...common, brokers: 1 },
  several: { ...common, brokers: 3 },
  copied: { ...common, brokers: 2, slaves: 1 },
  doubled: { ...common, brokers: 2, slaves: 1, in_sync: 2 },
  raft: { ...common, brokers: 1, members: 3 },
  orders: { ...common, brokers: 3, queues: 2, ordered: 1 },
  routes: { ...common, namesrvs: 3, brokers: 2 },
  // Without retries by the producer, only the bridge could cause a duplicate at the center.
  edge: { topics: 1, brokers: 1, consumers: 1, retries: 0, ntp: 1, edges: 1, uplink: 64, uplink_latency: 40 },
} as const satisfies Readonly<Record<string, Settings>>;

export type ClusterName = keyof typeof CLUSTERS;

/** What can be set for a cluster of one's own, with the least and the most. */
export const OWN = {
  namesrvs: [1, 9, 1],
  brokers: [1, 9, 3],
  queues: [1, 16, 4],
  producers: [1, 99, 1],
  consumers: [0, 99, 2],
} as const satisfies Readonly<Record<string, readonly [least: number, most: number, usual: number]>>;

export function promised(settings: Settings): Promised {
  if ((settings["members"] ?? 0) > 0) return "majority";
  if ((settings["in_sync"] ?? 0) > 1) return "doubled";
  if ((settings["slaves"] ?? 0) > 0) return "copied";
  return settings["sync"] === 1 ? "flushed" : "alone";
}
