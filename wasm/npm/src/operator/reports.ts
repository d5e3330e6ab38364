// The results of `getBrokerHistory` and `listDepartedBrokers`, in the form in which the servers report them.

import type { BridgedTopic } from "../bridge/types.js";

/** A broker's traffic in one interval. */
export interface ReportedSample {
  /** The end of the interval. */
  readonly at: number;
  readonly in: number;
  readonly out: number;
  readonly lag: number;
  readonly topics: Readonly<Record<string, number>>;
  readonly groups: Readonly<Record<string, readonly [lag: number, consumed: number]>>;
  /** Whether the broker left out topics or groups that had traffic or lag. */
  readonly truncated: boolean;
}

/** An event on a broker. */
export interface ReportedEvent {
  readonly at: number;
  readonly kind:
    | "started"
    | "leader"
    | "replicaUp"
    | "replicaDown"
    | "offsetReset"
    | "topicCreated"
    | "topicUpdated"
    | "topicDeleted"
    | "groupDeleted"
    | "bridgeUp"
    | "bridgeDown"
    | "edgeHealthy"
    | "edgeBehind"
    | "edgeFailing"
    | "edgeOffline"
    | "edgeForgotten"
    | "logFull"
    | "logAvailable"
    | "messagesDropped"
    | "messagesLost"
    | "diskFull"
    | "diskAvailable";
  readonly subject: string;
  readonly detail: string;
}

/** A replica, as a broker sees it. */
export interface ReportedMember {
  readonly id: string;
  readonly address: string | null;
  readonly peerAddress: string | null;
  readonly role: "leader" | "follower" | "candidate" | "learner" | "slave";
  readonly up: boolean | null;
  readonly lagBytes: number | null;
  readonly lastContactAt: number | null;
}

/** A broker's mode of replication, and its replicas. */
export interface Replication {
  readonly mode: "none" | "async" | "sync" | "raft";
  readonly nodeId: string | null;
  readonly term: number | null;
  readonly leader: string | null;
  readonly members: readonly ReportedMember[];
}

/** A bridge that runs in a broker. */
export interface ReportedBridge {
  readonly name: string;
  readonly remote: string;
  readonly topics: readonly BridgedTopic[];
}

/** A broker's recent past. All times in it are Unix ms on the broker's clock. */
export interface BrokerHistory {
  readonly now: number;
  readonly startedAt: number;
  readonly samples: readonly ReportedSample[];
  readonly events: readonly ReportedEvent[];
  readonly topics: Readonly<Record<string, readonly [queues: number, messages: number, end: number]>>;
  readonly replication: Replication;
  /** Absent if there are none. */
  readonly bridges?: readonly ReportedBridge[];
}

/** A broker that was registered with the NameServer and no longer is. */
export interface DepartedBroker {
  readonly cluster: string;
  readonly name: string;
  readonly id: number;
  readonly address: string;
  /** The time at which it left, in Unix ms. */
  readonly at: number;
}
