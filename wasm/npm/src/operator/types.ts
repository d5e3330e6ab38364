// The public types of `Commands.operator`, except the generated ones in results.ts.

import type { BridgedTopic } from "../bridge/types.js";
import type {
  ClusterDiagnosis,
  DiagnosedGroupList,
  DiagnosisOptions,
  GroupDiagnosisOptions,
} from "../diagnosis-types.js";
import type { Message, QueueRef } from "../types.js";
import type { BrokerHistory, DepartedBroker } from "./reports.js";
import type {
  ConsumerGroup,
  DeadLetterCount,
  DeferredMessage,
  GroupMember,
  GroupPlan,
  GroupSettings,
  LiteTopicLag,
  LiteTopicPage,
  MessageOutcome,
  MessageStorage,
  ResetMoves,
  TopicDescription,
  TopicPlan,
  TopicSettings,
  User,
} from "./results.js";

export type * from "./reports.js";
export type * from "./results.js";

/**
 * The typed operations behind `skylark topic`, `group`, `dlq`, `edge` and `user`.
 *
 * An operation continues if a broker fails, and lists that broker in the `failures` of its result. It rejects if its
 * arguments are invalid, if no NameServer responds, or if every broker fails. An aborted operation rejects with the
 * signal's reason. Reading creates no topic, group or offset. A plan changes nothing until it is applied.
 */
export interface Operator {
  /**
   * Creates or updates topics, groups and users, as `skylark apply` does, and describes each change. It is safe to repeat,
   * and deletes nothing. Pass an object or a file's bytes. `env` has the variables that `passwordEnv` names.
   */
  apply(
    definitions: Definitions | ImportedJson<Definitions> | Uint8Array,
    options?: { readonly env?: Readonly<Record<string, string | undefined>> | undefined },
  ): Promise<PartialResult & { readonly changes: readonly string[] }>;
  /** Checks the whole cluster, as `skylark status` does. */
  diagnose(options?: DiagnosisOptions): Promise<ClusterDiagnosis>;

  /** Reads the settings that are in force on the broker at `address`. */
  getBrokerSettings(address: string, options?: OperatorOptions): Promise<Readonly<Record<string, string>>>;
  /** Changes settings of the broker at `address`, as `skylark admin updateBrokerConfig -b` does. */
  updateBrokerSettings(address: string, settings: Readonly<Record<string, string>>): Promise<ChangeResult>;
  /** Reads the recent traffic and events of the broker at `address`. Rejects on Apache's broker. */
  getBrokerHistory(address: string, options?: BrokerHistoryOptions): Promise<BrokerHistory>;
  /** Lists the brokers that have left the cluster and are not retired. Rejects on Apache's NameServer. */
  listDepartedBrokers(options?: OperatorOptions): Promise<readonly DepartedBroker[]>;

  /** Describes a topic. The result has no `brokers` if the topic does not exist. */
  describeTopic(topic: string, options?: OperatorOptions): Promise<TopicDescription>;
  /**
   * Plans a change of the given settings on each broker that has the topic. With `create`, the plan also creates the
   * topic on the other brokers, except that a topic of type LITE stays on one broker. Without it, the call rejects if
   * the topic does not exist.
   */
  planTopic(topic: string, change: Partial<TopicSettings>, options?: PlanOptions): Promise<TopicPlan>;
  /** Applies a plan. Rejects and changes nothing if the topic's settings have changed since the plan was made. */
  applyTopic(plan: TopicPlan): Promise<ChangeResult>;
  /** Deletes a topic with its messages. Rejects and changes nothing if a broker is unavailable. */
  deleteTopic(topic: string): Promise<ChangeResult>;
  /** Reads a page of a topic's lite topics, in no particular order. Rejects on Apache's broker, which cannot list them. */
  listLiteTopics(topic: string, options?: LiteTopicOptions): Promise<LiteTopicPage>;

  /** Describes all consumer groups except system groups, sorted by name. Sends about two requests per group and broker. */
  listGroups(options?: OperatorOptions): Promise<GroupList>;
  /** Like `listGroups`, but also finds out whether each group fails or lags, and why. */
  diagnoseGroups(options?: GroupDiagnosisOptions): Promise<DiagnosedGroupList>;
  /** Describes a consumer group. */
  describeGroup(group: string, options?: OperatorOptions): Promise<GroupDescription>;
  /**
   * Plans a change of the given settings on each broker that has the group. With `create`, the plan also creates the
   * group on the other brokers. Without it, the call rejects if the group does not exist.
   */
  planGroup(group: string, change: Partial<GroupSettings>, options?: PlanOptions): Promise<GroupPlan>;
  /** Applies a plan. Rejects and changes nothing if the group's settings have changed since the plan was made. */
  applyGroup(plan: GroupPlan): Promise<ChangeResult>;
  /** Plans a reset of a group's offsets to the start or end of each queue, or to the first message at or after a time. */
  planReset(group: string, to: "earliest" | "latest" | Date, options?: ResetOptions): Promise<ResetPlan>;
  /**
   * Moves each queue of the plan to its planned offset, so a message that arrived after the plan was made is not skipped.
   * Consumers can keep running. The result lists the queues that were reset.
   */
  applyReset(plan: ResetPlan): Promise<ResetPlan>;
  /**
   * Deletes a group with its offsets, retries and dead letters. Rejects and changes nothing if a broker is unavailable,
   * or if a consumer is connected, because it would recreate the group.
   */
  deleteGroup(group: string): Promise<ChangeResult>;
  /**
   * Finds the first message in a queue that a group has not committed or acknowledged, or else the queue's end. If
   * `skipMessage` would make an Apache or earlier client receive later messages again, `repeats` is their number.
   */
  nextPosition(
    group: string,
    queue: QueueRef,
    options?: OperatorOptions,
  ): Promise<MessagePosition & { readonly repeats?: number }>;
  /** Moves a group's next message in a queue to its dead letters. Rejects if that is no longer the one at `position`. */
  skipMessage(group: string, position: MessagePosition): Promise<ChangeResult>;
  /** Removes a group's offsets in one topic. Rejects if a consumer subscribes to it, or if a broker is unavailable. */
  unsubscribeGroup(group: string, topic: string): Promise<ChangeResult>;
  /** Lists the 20 lite topics in which a lite group lags most. `topic` is the group's `lite.bind.topic`. */
  listLiteLag(group: string, topic: string, options?: OperatorOptions): Promise<LiteLagList>;
  /** Lists the connected producers, sorted by group and client ID. A producer is listed after its first heartbeat. */
  listProducers(options?: OperatorOptions): Promise<ProducerList>;

  /** Lists the edges whose bridges connect to this cluster. Apache's brokers know no edges. */
  listEdges(options?: EdgeListOptions): Promise<EdgeList>;
  /** Removes an edge from the list. Its messages and progress stay, and its next report lists it again. */
  forgetEdge(edge: Pick<Edge, "name" | "user" | "subject">): Promise<ChangeResult>;

  /** Counts the dead letters of each group that has any, without reading them. */
  countDeadLetters(options?: OperatorOptions): Promise<DeadLetterCounts>;
  /** Reads a page of a group's dead letters, newest first. */
  listDeadLetters(group: string, options?: DeadLetterOptions): Promise<DeadLetterPage>;
  /**
   * Delivers dead letters again, to this group only: all pending ones, or the given ones even if they were resent before.
   * Aborting stops after the current message, and the call then resolves with the number that were resent.
   * If a broker fails, call it again on the same `Commands` object. That repeats only the message that was in flight.
   */
  resendDeadLetters(
    group: string,
    selection: "pending" | readonly MessagePosition[],
    options?: ResendOptions,
  ): Promise<ResendResult>;
  /** Marks dead letters as no longer pending, without delivering them. They stay stored, and can still be resent. */
  dismissDeadLetters(group: string, selection: "pending" | readonly MessagePosition[]): Promise<DismissResult>;

  /** Reads a page of a topic's messages, merged from all queues by store time, newest first. */
  listMessages(topic: string, options?: MessageOptions): Promise<MessagePage>;
  /** Reads one message. Resolves with null if the queue has no message at that offset. */
  getMessage(position: MessagePosition, options?: OperatorOptions): Promise<StoredMessage | null>;
  /** Reads the message that has this `offsetMessageId`. Resolves with null if no broker returns it. */
  getMessageById(offsetMessageId: string, options?: OperatorOptions): Promise<StoredMessage | null>;
  /** Reads a message's ConsumeQueue entry, record, neighbors and replicas. Needs `Get` on the topic. Resolves with null like `getMessage`. */
  getMessageStorage(position: MessagePosition, options?: OperatorOptions): Promise<MessageStorage | null>;
  /** Finds the messages with a key or ID that have not reached their topic. Needs `Get` on the cluster. */
  findDeferredMessages(key: string, options?: DeferredOptions): Promise<DeferredMessageList>;
  /** Reads the trace records that clients reported for a message. */
  traceMessage(messageId: string, options?: OperatorOptions): Promise<MessageTrace>;
  /** Finds out what each consumer group of the message's topic has done with it. */
  messageOutcomes(
    message: MessagePosition & Pick<Message, "messageId" | "tag"> & Partial<Pick<Message, "properties">>,
    options?: OperatorOptions,
  ): Promise<MessageOutcomes>;

  /** Lists users with their permissions, sorted by name. A user that differs between brokers appears once per variant. */
  listUsers(options?: OperatorOptions): Promise<UserList>;
  /**
   * Creates a user on every server that stores users. Like the other changes of users and permissions, it rejects if it
   * misses a server. The error names the servers, and repeating the call completes the change.
   */
  createUser(user: string, settings: Pick<UserChange, "type"> & { readonly password: string }): Promise<ChangeResult>;
  /** Changes the given settings of a user. Refuses to disable or demote the last enabled super user. */
  updateUser(user: string, change: UserChange): Promise<ChangeResult>;
  /** Deletes a user with all permissions. Refuses to delete the last enabled super user. */
  deleteUser(user: string): Promise<ChangeResult>;
  /**
   * Closes the connections of a token subject, and refuses its tokens whose `iat` is missing or not later than now. Needs
   * a super user, or `Delete` on `Namespace:ROLE`.
   */
  disconnectSubject(role: string, subject: string): Promise<ChangeResult>;
  /** Adds actions to a user's permissions on resources such as `Topic:orders`, `Group:billing-*` or `*`. */
  grant(
    user: string,
    resources: readonly string[],
    actions: readonly Action[],
    options?: GrantOptions,
  ): Promise<ChangeResult>;
  /** Removes actions from a user's permissions on resources. Rejects if the user has none of them. */
  revoke(user: string, resources: readonly string[], actions: readonly Action[]): Promise<ChangeResult>;
}

/** The options that every read accepts. */
export interface OperatorOptions {
  /** Cancels the operation. */
  readonly signal?: AbortSignal | undefined;
}

/** A server that an operation could not read or change. */
export interface ServerFailure {
  /** A broker's name, `NameServer HOST:PORT`, or a part of a search such as `group billing`. */
  readonly server: string;
  /** The cause. */
  readonly message: string;
}

/** A result that may lack the data of some servers. */
export interface PartialResult {
  /** The servers that are missing from the result. */
  readonly failures: readonly ServerFailure[];
  /** Other things that the user should know, such as a NameServer that was skipped. Absent if there are none. */
  readonly warnings?: readonly string[];
}

/** The result of a change. */
export interface ChangeResult extends PartialResult {
  /** The names of the servers that have the change. */
  readonly servers: readonly string[];
}

/** The options of `getBrokerHistory`. */
export interface BrokerHistoryOptions extends OperatorOptions {
  /** Returns only the samples and events after this time. */
  readonly since?: Date | undefined;
}

/** The contents of a file for `skylark apply`. Each field maps names to definitions. */
export interface Definitions {
  /** The topics. */
  readonly topics?: Readonly<Record<string, TopicDefinition>> | undefined;
  /** The consumer groups. */
  readonly groups?: Readonly<Record<string, GroupDefinition>> | undefined;
  /** The users and roles. */
  readonly users?: Readonly<Record<string, UserDefinition>> | undefined;
}

/** The type that TypeScript gives `T` in an imported JSON file, where every string has the type `string`. */
export type ImportedJson<T> = T extends string ? string : { readonly [K in keyof T]: ImportedJson<T[K]> };

/** A topic in `Definitions`. An omitted field keeps its current value. */
export interface TopicDefinition {
  /** The message type. */
  readonly type?: "NORMAL" | "FIFO" | "DELAY" | "TRANSACTION" | "LITE" | "PRIORITY" | undefined;
  /** The number of queues on each broker, if the topic is new. Default: 8. */
  readonly queues?: number | undefined;
  /** The age limit of messages, in whole hours, such as "24h", "7d" or "forever". "default" unsets it. */
  readonly retention?: string | undefined;
  /** The size of the newest messages that each broker keeps, such as "10G". "default" unsets it. */
  readonly retentionSize?: string | undefined;
  /** The time without a new message after which a lite topic is deleted, such as "30m" or "never". */
  readonly liteExpiration?: string | undefined;
  /** Further attributes. An empty value removes one. */
  readonly attributes?: Readonly<Record<string, string>> | undefined;
}

/** A consumer group in `Definitions`. An omitted field keeps its current value. */
export interface GroupDefinition {
  /** The group's `retryMaxTimes`. */
  readonly retries?: number | undefined;
  /** Attributes. An empty value removes one. */
  readonly attributes?: Readonly<Record<string, string>> | undefined;
}

/** A user or a token role in `Definitions`. */
export interface UserDefinition {
  /** The name of the variable that holds the password. A role needs none. */
  readonly passwordEnv?: string | undefined;
  /** The allowed actions by resource, such as `{ "Topic:orders": ["Pub"] }`. */
  readonly allow?: Readonly<Record<string, readonly Action[]>> | undefined;
  /** The denied actions by resource. */
  readonly deny?: Readonly<Record<string, readonly Action[]>> | undefined;
}

/** The options of `planTopic` and `planGroup`. */
export interface PlanOptions extends OperatorOptions {
  /** Whether to create the topic or group on brokers that lack it. Default: false. */
  readonly create?: boolean | undefined;
  /** The names of the brokers to change. Default: all. */
  readonly brokers?: readonly string[] | undefined;
}

/** The options of `listLiteTopics`. With a `cursor`, pass the same `prefix` as before. */
export interface LiteTopicOptions extends OperatorOptions {
  /** Lists only the lite topics whose name starts with this text. */
  readonly prefix?: string | undefined;
  /** The maximum number of lite topics, from 1 to 1,000. Default: 50. */
  readonly limit?: number | undefined;
  /** The `next` cursor of the previous page. */
  readonly cursor?: string | undefined;
}

/** The result of `listLiteLag`. */
export interface LiteLagList extends PartialResult {
  /** The lite topics, by descending lag. */
  readonly liteTopics: readonly LiteTopicLag[];
}

/** The planned change of a topic's or group's settings on one broker. */
export interface SettingsChange<Settings> {
  /** The broker's name. */
  readonly broker: string;
  /** The current settings, or null if the plan creates the topic or group. */
  readonly before: Settings | null;
  /** The settings after the change. */
  readonly after: Settings;
}

/** The result of `listGroups`. */
export interface GroupList extends PartialResult {
  /** The groups. */
  readonly groups: readonly ConsumerGroup[];
}

/** The result of `listProducers`. */
export interface ProducerList extends PartialResult {
  /** The producers, each with the name of its producer group. */
  readonly producers: readonly (GroupMember & { readonly group: string })[];
}

/** The result of `describeGroup`. */
export interface GroupDescription extends ConsumerGroup, PartialResult {
  /** Whether any broker that responded knows the group. */
  readonly exists: boolean;
}

/** The options of `planReset`. */
export interface ResetOptions extends OperatorOptions {
  /** The topics to reset. Default: all topics of the group. */
  readonly topics?: readonly string[] | undefined;
}

/** A planned or completed reset of a group's offsets. */
export interface ResetPlan extends ResetMoves, PartialResult {
  /** The group's name. */
  readonly group: string;
  /** The target that was passed to `planReset`. */
  readonly to: "earliest" | "latest" | Date;
}

/** The result of `countDeadLetters`. */
export interface DeadLetterCounts extends PartialResult {
  /** The groups that have dead letters, sorted by name, each with the store time of its newest one. */
  readonly groups: readonly (DeadLetterCount & { readonly group: string; readonly lastStoredAt: Date | null })[];
}

/** The options of `listDeadLetters`. With a filter, each call reads all dead letters that it could match. */
export interface DeadLetterOptions extends OperatorOptions {
  /** The maximum number of dead letters, from 1 to 1,000. Default: 50. */
  readonly limit?: number | undefined;
  /** The `older` cursor of the previous page. */
  readonly cursor?: string | undefined;
  /** Whether to omit dead letters that have been resent or dismissed. Default: false. */
  readonly pendingOnly?: boolean | undefined;
  /** Returns only dead letters with this key or message ID. */
  readonly key?: string | undefined;
  /** Returns only dead letters whose cause or error contains this text, ignoring ASCII case. */
  readonly reason?: string | undefined;
  /** Returns only those that became dead letters at or after this time. */
  readonly since?: Date | undefined;
  /** Returns only those that became dead letters at or before this time. */
  readonly until?: Date | undefined;
}

/** A message in a dead-letter queue. Its `reconsumeTimes` is the number of failed deliveries. */
export interface DeadLetter extends StoredMessage {
  /** Whether it has been resent. */
  readonly resent: boolean;
  /** Whether it has been dismissed and not resent. */
  readonly dismissed: boolean;
  /** The topic that the producer sent it to. */
  readonly originalTopic: string;
  /** The ID of the original message: the `offsetMessageId` or `messageId`, whichever the broker recorded. */
  readonly originalMessageId: string;
}

/** A page of dead letters, with the group's counts. */
export interface DeadLetterPage extends DeadLetterCount, PartialResult {
  /** The dead letters, newest first. */
  readonly messages: readonly DeadLetter[];
  /** With a filter, the positions of the matches on all pages. */
  readonly matches?: readonly MessagePosition[];
  /** The cursor of the next page, or null if this is the last. */
  readonly older: string | null;
}

/** The options of `resendDeadLetters`. */
export interface ResendOptions extends OperatorOptions {
  /** Called as the resend advances. */
  readonly onProgress?: ((resent: number, selected: number) => void) | undefined;
}

/** The result of `resendDeadLetters`. */
export interface ResendResult extends PartialResult {
  /** The number of selected dead letters. */
  readonly selected: number;
  /** The number that were resent. It is lower after a failure or cancellation, or if some have expired. */
  readonly resent: number;
}

/** The result of `dismissDeadLetters`. */
export interface DismissResult extends PartialResult {
  /** The number of dismissed dead letters. */
  readonly dismissed: number;
}

/** The options of `findDeferredMessages`. */
export interface DeferredOptions extends OperatorOptions {
  /** Finds only the messages for this topic. */
  readonly topic?: string | undefined;
}

/** The result of `findDeferredMessages`. */
export interface DeferredMessageList extends PartialResult {
  /** The messages. */
  readonly messages: readonly DeferredMessage[];
}

/** The position of a stored message. Every `Message` is one. */
export interface MessagePosition {
  /** The queue. */
  readonly queue: QueueRef;
  /** The offset in the queue. */
  readonly offset: bigint | number;
}

/** A message that was read from a queue, with its complete, decompressed body. */
export interface StoredMessage extends Message {
  /** The reason that the body cannot be decompressed, or null. If it is set, `body` has the stored bytes, and `text` throws. */
  readonly bodyError: string | null;
}

/** The options of `listMessages`. With a `cursor`, pass the same `queue`, `lite` and filters as before. */
export interface MessageOptions extends OperatorOptions {
  /** The maximum number of messages, from 1 to 1,000. Default: 50. */
  readonly limit?: number | undefined;
  /** The `older` or `newer` cursor of an earlier page. */
  readonly cursor?: string | undefined;
  /** Reads only this queue. */
  readonly queue?: Pick<QueueRef, "broker" | "id"> | undefined;
  /** Reads only this lite topic, instead of `queue`. Each message still has its position in the topic's queues. */
  readonly lite?: string | undefined;
  /** Starts at the newest message that was stored at or before this time. Ignored if there is a `cursor`. */
  readonly until?: Date | undefined;
  /** Returns only messages that were stored at or after this time. */
  readonly since?: Date | undefined;
  /** Returns only messages with this property: `NAME=VALUE`, or `NAME` for any value. */
  readonly property?: string | undefined;
  /** Returns only messages with this tag. */
  readonly tag?: string | undefined;
  /** Returns only messages whose body contains this text, ignoring case. JSON escapes also match in decoded form. */
  readonly contains?: string | undefined;
}

/**
 * A page of messages. A call stops after it has examined 2,000 messages or 32 MiB of bodies, so a page can be short or
 * empty although more messages follow.
 */
export interface MessagePage extends PartialResult {
  /** The messages, newest first. */
  readonly messages: readonly StoredMessage[];
  /** The number of messages that the call examined, including those that the filters rejected. */
  readonly scanned: number;
  /** The number of messages that remain to be examined in the direction of this call. */
  readonly remaining: number;
  /** The cursor of the messages before this page, or null if there are none. */
  readonly older: string | null;
  /** The cursor of the messages after this page, including future ones. It returns the oldest of them first, so polling omits none. */
  readonly newer: string;
}

/** The result of `traceMessage`. */
export interface MessageTrace extends PartialResult {
  /** Whether the cluster has the topic `RMQ_SYS_TRACE_TOPIC`. Clients must also enable tracing. */
  readonly enabled: boolean;
  /** The records, oldest first. */
  readonly records: readonly TraceRecord[];
}

/** One event in a message's trace. */
export interface TraceRecord {
  /** The event: a send, the start or end of a delivery, or the end of a transaction. */
  readonly type: "Pub" | "SubBefore" | "SubAfter" | "EndTransaction";
  /** The time on the client's clock. */
  readonly at: Date;
  /** The producer or consumer group. */
  readonly group: string;
  /** The client's `HOST:PORT`, as a broker saw it. */
  readonly clientHost: string;
  /** Whether the send or delivery succeeded. Set for `Pub` and `SubAfter`. */
  readonly success?: boolean;
  /** The duration of the send or delivery in milliseconds. Set for `Pub` and `SubAfter`. */
  readonly duration?: number;
  /** The number of earlier deliveries. Set for `SubBefore`, and for a `SubAfter` whose `SubBefore` was found. */
  readonly reconsumeTimes?: number;
  /** `COMMIT_MESSAGE`, `ROLLBACK_MESSAGE` or `UNKNOW`. Set for `EndTransaction`. */
  readonly transactionState?: string;
}

/** The result of `messageOutcomes`. */
export interface MessageOutcomes extends PartialResult {
  /** The outcome in each group, sorted by name. */
  readonly groups: readonly MessageOutcome[];
}

/** The options of `listEdges`. */
export interface EdgeListOptions extends OperatorOptions {
  /** Lists only the edges with this name. */
  readonly name?: string | undefined;
}

/** The result of `listEdges`. */
export interface EdgeList extends PartialResult {
  /** The edges of all brokers, sorted by name. Each edge is listed once. */
  readonly edges: readonly Edge[];
}

/**
 * - `healthy`: the edge is connected and keeps up.
 * - `unknown`: the broker has just restarted or failed over, and the edge has not reconnected yet.
 * - `behind`: the oldest unsent message is older than the broker's `edgeBehindMs`.
 * - `failing`: the edge is connected, but cannot copy one of its mappings.
 * - `offline`: the edge has disconnected or stopped reporting.
 */
export type EdgeHealth = "healthy" | "unknown" | "behind" | "failing" | "offline";

/**
 * An edge's last report, with the totals, the oldest message and the worst state of its mappings. The name, the user and
 * the subject together identify an edge. Treat its strings as untrusted text.
 */
export interface Edge
  extends Pick<BridgedTopic, "state" | "lag" | "ageMs" | "error" | "copied" | "deadLettered" | "lost"> {
  /** The name of the edge's bridge. */
  readonly name: string;
  /** The bridge's user or token role. Empty without authentication. */
  readonly user: string;
  /** The subject of the bridge's token. Empty without a token. */
  readonly subject: string;
  /** The broker's assessment. */
  readonly health: EdgeHealth;
  /** The time of the last report, on the broker's clock. */
  readonly lastContactAt: Date;
  /** The names of the brokers that know the edge. */
  readonly brokers: readonly string[];
  /** The bridge's Skylark version. */
  readonly version: string;
  /** The number of mappings. */
  readonly topicCount: number;
  /** The mappings that fit in the report, worst first. The direction `out` is from the edge to this cluster. */
  readonly topics: readonly BridgedTopic[];
}

/** An action that a permission allows or denies. `All` stands for all others. */
export type Action = "Pub" | "Sub" | "Create" | "Update" | "Delete" | "Get" | "List" | "All";

/** The result of `listUsers`. */
export interface UserList extends PartialResult {
  /** The users. */
  readonly users: readonly User[];
}

/** The settings of a user to change. */
export interface UserChange {
  /** The password, which clients pass as `secretKey`. */
  readonly password?: string | undefined;
  /** The type. A new user is `normal`. */
  readonly type?: User["type"] | undefined;
  /** Whether the user is enabled. */
  readonly enabled?: boolean | undefined;
}

/** The options of `grant`. */
export interface GrantOptions {
  /** Denies the actions instead of allowing them. A resource has either an allowing or a denying entry. */
  readonly deny?: boolean | undefined;
  /** Limits all of the user's actions on the resources to these addresses or CIDR ranges. Default: unchanged. */
  readonly sourceIps?: readonly string[] | undefined;
}
