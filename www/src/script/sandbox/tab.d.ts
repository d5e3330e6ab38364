// The types of skylark-mq/tab in the sandbox, where the cluster is the demo cluster.

import type { BrokerEvent, Preset, TabBroker, TabBrokers } from "../../../../target/npm/skylark-mq/tab.js";

export type { BrokerEvent, Preset, TabBroker, TabBrokers };

export interface DemoBroker extends Omit<TabBroker, "role"> {
  /** "single" is the only broker of its cluster. Its name and address are empty. */
  readonly role: TabBroker["role"] | "single";
}

export interface DemoCluster extends Pick<TabBrokers, "connect" | "port" | "nameServers"> {
  /** The brokers on the map. */
  readonly brokers: readonly DemoBroker[];
  /** Closes the clients that `connect` created. The demo cluster keeps running. */
  close(): Promise<void>;
}

export interface DemoOptions {
  /** The deployment that the script needs. The call fails if the demo cluster has another one. Default: any. */
  preset?: Preset | "single" | undefined;
  /** Called when a broker starts, stops or changes its role. */
  on?: ((event: Extract<BrokerEvent, { kind: "changed" }>) => void) | undefined;
}

/** Returns the demo cluster that the map shows. Outside the playground, this function starts a new cluster. */
export function startTabCluster(options?: DemoOptions): Promise<DemoCluster>;
