// The public types of the diagnosis, which `skylark status` shares.

import type { ConsumerGroup, GroupDiagnosis } from "./operator/results.js";
import type { OperatorOptions, PartialResult } from "./operator/types.js";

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
