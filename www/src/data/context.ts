// The cluster that the console shows, as views get it from the context.

import type { User } from "skylark-mq/admin";
import { type Accessor, createContext, onCleanup, useContext } from "solid-js";
import { createDemo, type Demo } from "./demo.ts";
import { followRoute } from "./demo-route.ts";
import { createMonitor, type Monitor } from "./monitor/index.ts";
import { createOwnUser } from "./own-user.ts";
import { createSession, type Session } from "./session.ts";

export interface Cluster {
  readonly session: Session;
  readonly monitor: Monitor;
  readonly demo: Demo;
  readonly ownUser: Accessor<readonly User[]>;
}

export function createCluster(): Cluster {
  const session = createSession();
  onCleanup(session.close);
  followRoute(session);
  const monitor = createMonitor(session);
  return { session, monitor, demo: createDemo(session), ownUser: createOwnUser(session, monitor) };
}

export const ClusterContext = createContext<Cluster>();

export function useCluster(): Cluster {
  const cluster = useContext(ClusterContext);
  if (!cluster) throw new Error("useCluster must be called inside ClusterContext");
  return cluster;
}
