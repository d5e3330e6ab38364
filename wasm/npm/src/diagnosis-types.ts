// The public types of the diagnosis, which `skylark status` shares.

import type { ConsumerGroup, MessagePosition, OperatorOptions, PartialResult } from "./operator/types.js";

/** The options of `diagnose`. */
export interface DiagnosisOptions extends OperatorOptions {
  /** Brokers that should be registered, in addition to those that the cluster remembers. */
  readonly expect?: readonly { readonly name: string; readonly address?: string }[] | undefined;
}

/** The result of `diagnose`. A server that cannot be checked is one of its problems. */
export interface ClusterDiagnosis {
  /** `unknown` means that no fault was found, but that a server could not be checked. */
  readonly status: "healthy" | "unknown" | "degraded" | "unavailable";
  /** The findings that lower the status, worst first. */
  readonly problems: readonly Problem[];
  /** The findings that a healthy cluster can have, warnings first. */
  readonly notes: readonly Problem[];
}

/** A finding. Treat its strings as untrusted text. */
export interface Problem {
  /** The best status that a cluster with this finding can have. */
  readonly status: ClusterDiagnosis["status"];
  /** `info` needs no attention. */
  readonly severity: "error" | "warning" | "info";
  /** A stable identifier, such as `no-master` or `group-failing`. Later releases add kinds. */
  readonly kind: string;
  /** A server's address, or the name of a broker, cluster, bridge or group. */
  readonly subject: string;
  /** The finding, in English. */
  readonly message: string;
  /** The next step, in English. */
  readonly remedy: string;
  /** The broker's name. */
  readonly broker?: string;
  /** The Raft member's ID. */
  readonly member?: string;
  /** The consumer group. */
  readonly group?: string;
  /** The topic of a loss. */
  readonly topic?: string;
  /** The cause of a loss, or the health of edges. */
  readonly cause?: string;
  /** The `SkylarkError.reason` with which a server has refused the check. */
  readonly reason?: string;
  /** The number of lost or waiting messages, dead letters or edges. For a loss, 0 means unknown. */
  readonly count?: number;
  /** The evidence about a failing, blocked or lagging group. */
  readonly diagnosis?: GroupDiagnosis;
}

/** The options of `diagnoseGroups`. */
export interface GroupDiagnosisOptions extends OperatorOptions {
  /** Lists only this group, if it exists. */
  readonly group?: string | undefined;
}

/** The result of `diagnoseGroups`. */
export interface DiagnosedGroupList extends PartialResult {
  /** The groups, sorted by name. */
  readonly groups: readonly DiagnosedGroup[];
}

/** A consumer group with its diagnosis. */
export interface DiagnosedGroup extends ConsumerGroup {
  /** Whether the group fails or lags, and why. */
  readonly diagnosis: GroupDiagnosis;
}

/** The state of a consumer group. A null figure is unknown. */
export interface GroupDiagnosis {
  /** The main fact about the group. The causes from `bridge` to `behind` explain its lag. */
  readonly cause:
    | "failing"
    | "blocked"
    | "disabled"
    | "bridge"
    | "noConsumers"
    | "hotQueue"
    | "stalled"
    | "catchingUp"
    | "idleConsumers"
    | "slow"
    | "behind"
    | "unknown"
    | "unused"
    | "retrying"
    | "keepingUp"
    | "none";
  /** Whether a message has waited for over 10 s, or waits while no consumer is connected. */
  readonly isLagging: boolean;
  /** Whether the group has a member, or an HTTP worker has received recently. */
  readonly hasConsumers: boolean;
  /** Whether a broker's figures are missing, which makes each figure a minimum. */
  readonly isPartial: boolean;
  /** The age of the oldest message that is neither committed nor popped. */
  readonly waitingMs: number | null;
  /** The change of the lag in the last minute. */
  readonly lagChange: number | null;
  /** The deliveries of about the last 40 s, and how many of them failed. Apache's broker does not count failures. */
  readonly recent: { readonly deliveries: number; readonly failures: number } | null;
  /** A topic that fails while another one does not. Unless the whole group fails, `recent` covers only this topic. */
  readonly failingTopic?: string | null;
  /** The number of failed messages that wait for their next attempt. */
  readonly retrying: number | null;
  /** The latest three distinct errors, newest first. Only Skylark's clients report a `text`. */
  readonly errors: readonly {
    readonly failedAt: Date;
    readonly cause: string;
    readonly consumer: string;
    readonly text: string;
  }[];
  /** The message that most likely holds the group back, if there is one. */
  readonly head: MessagePosition | null;
  /** The topics in which the group has offsets, but has read nothing for two days. */
  readonly unusedTopics: readonly string[];
}
