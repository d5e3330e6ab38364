// The results of the admin commands `brokerHistory` and `departedBrokers`, which only Skylark's servers support.
// All times are Unix ms.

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

export interface ReportedMember {
  readonly id: string;
  readonly address: string | null;
  readonly peerAddress: string | null;
  readonly role: "leader" | "follower" | "candidate" | "learner" | "slave";
  readonly up: boolean | null;
  readonly lagBytes: number | null;
  readonly lastContactAt: number | null;
}

export interface Replication {
  readonly mode: "none" | "async" | "sync" | "raft";
  readonly nodeId: string | null;
  readonly term: number | null;
  readonly leader: string | null;
  readonly members: readonly ReportedMember[];
}

export interface BridgedTopic {
  readonly direction: "out" | "in";
  readonly source: string;
  readonly destination: string;
  readonly state: "synced" | "copying" | "connecting" | "offline" | "paused" | "conflict" | "stopped";
  readonly lag?: number;
  readonly ageMs?: number;
  readonly error?: string;
  readonly copied: number;
  readonly deadLettered: number;
  readonly lost: number;
}

export interface Bridge {
  readonly name: string;
  readonly remote: string;
  readonly topics: readonly BridgedTopic[];
}

export interface BrokerHistory {
  readonly now: number;
  readonly startedAt: number;
  readonly samples: readonly ReportedSample[];
  readonly events: readonly ReportedEvent[];
  readonly topics: Readonly<Record<string, readonly [queues: number, messages: number, end: number]>>;
  readonly replication: Replication;
  /** Absent if there are none. */
  readonly bridges?: readonly Bridge[];
}

/** A broker that was registered with the NameServer and no longer is. */
export interface DepartedBroker {
  readonly cluster: string;
  readonly name: string;
  readonly id: number;
  readonly address: string;
  readonly at: number;
}
