// Derives the nodes of a preset, and their settings, from the options of `startTabCluster`.

import { text } from "./check.js";
import { UsageError } from "./errors.js";
import type { Preset, PresetOptions, TabBroker } from "./tab.js";
import { namesOf, warnUnknown } from "./unknown-options.js";

export interface NodeLayout {
  readonly name: string;
  readonly id: number;
  readonly host: string;
  /** The role at startup. */
  readonly role: TabBroker["role"];
  /** Undefined for a NameServer. */
  readonly settings?: [string, string][];
  /** The name of the broker's database, if it is persistent. */
  readonly store?: string | undefined;
}

export interface Layout {
  readonly name: string;
  /** The name of the Web Lock of a persistent cluster. */
  readonly lock: string | undefined;
  readonly strict: boolean;
  readonly nameServers: readonly NodeLayout[];
  readonly brokers: readonly NodeLayout[];
}

/** Must match wasm/src/cluster_node.rs. */
const REPLICATION_PORT = 10912;
const NAMESRV_HOSTS = ["10.0.2.1", "10.0.2.2"];
const BROKER_NAMES = ["broker-a", "broker-b", "broker-c", "broker-d"];
const REPLICAS: Readonly<Record<Preset, number>> = { masters: 1, async: 2, sync: 2, raft: 3 };
const OPTION_NAMES = namesOf<PresetOptions>({
  preset: true,
  name: true,
  masters: true,
  persist: true,
  autoCreateTopic: true,
  settings: true,
  on: true,
});

export function layOutPreset(options: PresetOptions): Layout {
  const { preset, masters = preset === "raft" ? 1 : 2, persist, autoCreateTopic = true, settings } = options;
  if (!Object.hasOwn(REPLICAS, preset)) {
    const known = ["single", ...Object.keys(REPLICAS)].map((name) => `"${name}"`).join(", ");
    throw new UsageError(`unknown preset ${JSON.stringify(preset)}: expected one of ${known}`);
  }
  for (const name of ["bridge", "maxLogBytes"].filter((name) => Reflect.get(options, name) !== undefined)) {
    throw new UsageError(
      `invalid option ${name}: preset "${preset}" does not support it; omit it or use preset "single"`,
    );
  }
  if (!Number.isInteger(masters) || masters < 1 || masters > BROKER_NAMES.length) {
    throw new UsageError(`invalid option masters: expected a whole number from 1 to ${BROKER_NAMES.length}`);
  }
  warnUnknown("startTabCluster", options, OPTION_NAMES);
  const cluster = text(options.name ?? "TabCluster", "name");
  const lock = persist ? `skylark-${preset} ${cluster}` : undefined;
  const namesrvAddr = NAMESRV_HOSTS.map((host) => `${host}:9876`).join(";");
  const common = { brokerClusterName: cluster, autoCreateTopicEnable: autoCreateTopic, ...settings, namesrvAddr };
  const brokers = BROKER_NAMES.slice(0, masters).flatMap((name, index) => {
    const hosts = Array.from({ length: REPLICAS[preset] }, (_, id) => `10.0.0.${index * REPLICAS[preset] + id + 1}`);
    const dLegerPeers = hosts.map((host, id) => `n${id}-${host}:${REPLICATION_PORT}`).join(";");
    return hosts.map((host, id): NodeLayout => {
      const role = preset === "raft" ? "follower" : id === 0 ? "master" : "slave";
      const own = {
        follower: { enableDLegerCommitLog: true, dLegerGroup: name, dLegerPeers, dLegerSelfId: `n${id}` },
        master: { brokerRole: preset === "sync" ? "SYNC_MASTER" : "ASYNC_MASTER" },
        slave: { brokerRole: "SLAVE", brokerId: id },
      }[role];
      const all = Object.entries({ ...common, brokerName: name, bindAddress: host, ...own });
      const store = lock && `${lock} ${name} ${id}`;
      return { name, id, host, role, store, settings: all.map(([key, value]) => [key, String(value)]) };
    });
  });
  const nameServers = NAMESRV_HOSTS.map((host, id): NodeLayout => ({ name: "NameServer", id, host, role: "master" }));
  return { name: cluster, lock, strict: persist === "strict", nameServers, brokers };
}
