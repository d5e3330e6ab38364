// Generated from the `json_types!` in admin/src. To update it, run:
// UPDATE=1 cargo test -p skylark-admin typescript

import type { QueueRef } from "../types.js";
import type { Action, MessagePosition, PartialResult, SettingsChange } from "./types.js";

/** An entry of a ConsumeQueue, which points to a record in the CommitLog. */
export interface ConsumeQueueEntry {
  readonly queue: QueueRef;
  readonly offset: number;
  readonly commitLogOffset: number;
  /** The record's size in bytes. */
  readonly size: number;
  /** The hash of the message's tag. */
  readonly tagsCode: number;
}

/** A consumer group, merged from all brokers. */
export interface ConsumerGroup {
  /** The group's name. */
  readonly group: string;
  /** The settings on each broker that has the group. Empty if the user may not list groups. */
  readonly brokers: readonly {
    readonly broker: string;
    readonly settings: GroupSettings;
  }[];
  /** The connected consumers, sorted by client ID. */
  readonly members: readonly GroupMember[];
  /** The topics that the group subscribes to or has offsets in, without retry topics. */
  readonly topics: readonly string[];
  /** The filter expression of each topic that the connected consumers subscribe to, without retry topics. */
  readonly subscriptions: Readonly<Record<string, string>>;
  /** Whether each consumer receives every message. */
  readonly broadcasting: boolean;
  /** A warning if consumers have different subscriptions, and otherwise null. */
  readonly conflict: string | null;
  /** The total lag, including retries. Null for a broadcasting group, whose consumers keep their own offsets. */
  readonly lag: number | null;
  /** The group's position in each queue, sorted by topic, broker and ID. Retry topics come last. */
  readonly queues: readonly GroupQueue[];
}

/** The number of a group's dead letters. */
export interface DeadLetterCount {
  /** The number of dead letters that are neither resent nor dismissed. */
  readonly pending: number;
  /** The number of stored dead letters. A resent one stays stored until retention removes it. */
  readonly total: number;
  /** The number of dismissed dead letters. */
  readonly dismissed: number;
}

/** A message that a broker has accepted, but has not delivered to its topic. */
export interface DeferredMessage {
  /** The ID that the producer gave it. */
  readonly messageId: string;
  /** The topic that it is for. */
  readonly topic: string;
  /** The time at which the broker accepted it. */
  readonly storedAt: Date;
  /** The broker's name. */
  readonly broker: string;
  /** `discarded` means that its transaction stayed open through all of the broker's checks. */
  readonly state: "scheduled" | "uncommitted" | "recalled" | "rolledBack" | "discarded" | "unknown";
  /** The delivery time, or null if it has none or it is unknown. */
  readonly dueAt: Date | null;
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
  readonly recent: {
    readonly deliveries: number;
    readonly failures: number;
  } | null;
  /** A topic that fails while another one does not. Unless the whole group fails, `recent` covers only this topic. */
  readonly failingTopic: string | null;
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

/** A connected consumer or producer. */
export interface GroupMember {
  /** The client's ID. */
  readonly clientId: string;
  /** The client's `HOST:PORT`, as a broker sees it. */
  readonly address: string;
  /** The language that the client reports, such as `JAVA`. */
  readonly language: string;
  /** The RocketMQ version that the client reports, such as `5.3.3`. */
  readonly version: string;
}

/** A planned creation or change of a consumer group. */
export interface GroupPlan extends PartialResult {
  /** The group's name. */
  readonly group: string;
  /** The change on each broker, including those on which `after` equals `before`. */
  readonly brokers: readonly SettingsChange<GroupSettings>[];
}

/** A consumer group's position in one queue. */
export interface GroupQueue {
  /** The queue. */
  readonly queue: QueueRef;
  /** The committed offset. */
  readonly offset: number;
  /** The offset that the queue's next message gets. */
  readonly maxOffset: number;
  /** The number of messages after the committed offset. */
  readonly lag: number;
  /** The number of messages that were delivered but are not committed yet. */
  readonly inFlight: number;
  /** The store time of the last consumed message, or null if there is none. */
  readonly lastConsumedAt: Date | null;
}

/** A consumer group's settings on one broker. A change also keeps the settings that are not listed here. */
export interface GroupSettings {
  /** Whether the group may consume. */
  readonly consumeEnable: boolean;
  /** Whether the group may consume in broadcast mode. */
  readonly consumeBroadcastEnable: boolean;
  /** Whether the group consumes in order. */
  readonly consumeMessageOrderly: boolean;
  /** The number of retries before a message becomes a dead letter. */
  readonly retryMaxTimes: number;
  /** The number of queues in the group's retry topic. */
  readonly retryQueueNums: number;
  /** The time limit for consuming one message, in minutes. */
  readonly consumeTimeoutMinute: number;
  /** Attributes. In a change, an empty value removes an attribute, and omitted ones are kept. */
  readonly attributes: Readonly<Record<string, string>>;
}

/** The range of messages in one lite topic. */
export interface LiteTopic {
  /** The name within its topic. */
  readonly name: string;
  /** The offset of the oldest message. */
  readonly minOffset: number;
  /** The offset that the next message gets. */
  readonly maxOffset: number;
  /** The store time of the newest message, or null if there is none. */
  readonly lastStoredAt: Date | null;
}

/** A lite group's lag in one lite topic. */
export interface LiteTopicLag {
  /** The lite topic's name. */
  readonly name: string;
  /** The number of messages after the committed offset. */
  readonly lag: number;
  /** The store time of the oldest of them, or null if it is unknown. */
  readonly oldestAt: Date | null;
}

/** A page of lite topics. A broker limits the work for one page, so a page can be short or empty although more follow. */
export interface LiteTopicPage extends PartialResult {
  /** The lite topics. */
  readonly liteTopics: readonly LiteTopic[];
  /** The number of lite topics that the topic has, whatever their prefix. */
  readonly total: number;
  /** The cursor of the next page, or null after the last one. */
  readonly next: string | null;
}

/** The outcome of a message in one consumer group. */
export interface MessageOutcome {
  /** The group's name. */
  readonly group: string;
  /**
   * - `waiting`: the broker has not delivered it.
   * - `inFlight`: a consumer has it, and has not committed or acknowledged it.
   * - `failed`: a delivery has failed, and another one follows.
   * - `deadLettered`: its latest copy is in the dead-letter queue.
   * - `filtered`: the group's filter excludes it.
   * - `beforeStart`: the group began to read after it.
   * - `passed`: the group's offset has passed it and its retries. A reset that skips it has the same effect.
   * - `unknown`: the group is broadcasting, or a broker or a permission is missing.
   */
  readonly status:
    | "unknown"
    | "waiting"
    | "inFlight"
    | "failed"
    | "deadLettered"
    | "filtered"
    | "beforeStart"
    | "passed";
  /** A coarser form of `status`. `consumed` means only that the group's offset has passed the message. */
  readonly state: "pending" | "consumed" | "filtered" | "retrying" | "deadLettered" | "unknown";
  /** The number of messages ahead of it in its queue, if it is pending. Otherwise 0. */
  readonly ahead: number;
  /** The time at which the next delivery is due, or null. */
  readonly nextAttemptAt: Date | null;
  /** The last consumer's error, or null if the broker has none. */
  readonly error: string | null;
  /** The store time of each retry, oldest first. A retry appears when its delay has passed. */
  readonly retries: readonly Date[];
  /** The latest time at which it became a dead letter, or null. */
  readonly deadLetteredAt: Date | null;
}

/** The result of `getMessageStorage`. */
export interface MessageStorage extends PartialResult {
  readonly entry: ConsumeQueueEntry;
  /** The record as the CommitLog stores it. */
  readonly record: Uint8Array;
  /** The record's fields in order, each with its length in bytes. */
  readonly fields: readonly {
    readonly name: string;
    readonly length: number;
  }[];
  /** Up to four records before and four after this one, in log order. */
  readonly neighbors: readonly ConsumeQueueEntry[];
  /** The number of topics that `neighbors` omits: those that the user may not read, and all but the first 200. */
  readonly unsearchedTopics: number;
  /** The registered brokers of this name. `hasRecord` is null if the request failed with `error`. */
  readonly replicas: readonly {
    readonly address: string;
    readonly hasRecord: boolean | null;
    readonly error: string | null;
  }[];
}

/** An entry of a user's ACL. */
export interface Permission {
  /** A pattern such as `Topic:orders-*`. */
  readonly resource: string;
  /** The actions. */
  readonly actions: readonly Action[];
  /** Whether the entry allows the actions or denies them. */
  readonly allow: boolean;
  /** The client addresses or CIDR ranges that the entry applies to. Empty for any address. */
  readonly sourceIps: readonly string[];
  /** Whether the entry applies only if no other entry matches. `grant` and `revoke` do not change such entries. */
  readonly fallback: boolean;
}

/** The offsets that a reset changes. */
export interface ResetMoves {
  /** Each queue with its offset when the plan was made, and its new offset. */
  readonly queues: readonly {
    readonly queue: QueueRef;
    readonly from: number;
    readonly to: number;
  }[];
  /** The number of messages that the group consumes again. */
  readonly replayed: number;
  /** The number of messages that the group skips. */
  readonly skipped: number;
}

/** A topic on all brokers. */
export interface TopicDescription extends PartialResult {
  /** The brokers that have the topic, sorted by name. */
  readonly brokers: readonly {
    readonly broker: string;
    readonly address: string;
    readonly settings: TopicSettings;
    /** Null if the broker does not report it, like Apache's. */
    readonly storage: TopicStorage | null;
  }[];
  /** The queues, sorted by broker and ID. */
  readonly queues: readonly TopicQueue[];
  /** The consumer groups that read the topic, sorted by name, each with its lag in this topic. */
  readonly groups: readonly {
    readonly group: string;
    readonly lag: number;
  }[];
}

/** A planned creation or change of a topic. */
export interface TopicPlan extends PartialResult {
  /** The topic's name. */
  readonly topic: string;
  /** The change on each broker, including those on which `after` equals `before`. */
  readonly brokers: readonly SettingsChange<TopicSettings>[];
  /** The number of messages in removed read queues on brokers that remove them at once, as Apache's does. */
  readonly unreadableMessages: number;
}

/** The range of messages in one queue. */
export interface TopicQueue {
  /** The queue. */
  readonly queue: QueueRef;
  /** The offset of the oldest message. */
  readonly minOffset: number;
  /** The offset that the next message gets. */
  readonly maxOffset: number;
  /** The store time of the newest message, or null if there is none. */
  readonly lastStoredAt: Date | null;
}

/** A topic's settings on one broker. */
export interface TopicSettings {
  /** The number of queues that consumers read, from 1 to 65,535. A new topic has 8. */
  readonly readQueues: number;
  /** The number of queues that producers write, from 1 to 65,535. A new topic has 8. */
  readonly writeQueues: number;
  /** The permission: 6 for read and write, 4 for read only, 2 for write only, 0 for neither. */
  readonly perm: number;
  /** RocketMQ's `order` flag. */
  readonly order: boolean;
  /** Attributes such as `message.type`. In a change, an empty value removes an attribute, and omitted ones are kept. */
  readonly attributes: Readonly<Record<string, string>>;
}

/** A topic's size and effective retention on one broker. */
export interface TopicStorage {
  /** The size of the stored messages, or null while the broker counts them after a restart. */
  readonly bytes: number | null;
  /** The part of `bytes` that has outlived its log segments. */
  readonly keptBytes: number;
  /** The store time of the oldest served message, or null if there is none. */
  readonly oldestStoredAt: Date | null;
  /** The age limit in effect, or null if there is none. */
  readonly retentionMs: number | null;
  /** The size limit in effect, or null if there is none. */
  readonly retentionBytes: number | null;
  /** Whether the limits are the topic's own or the broker's default. */
  readonly retentionSource: "topic" | "broker";
  /** The reason why the broker cannot honor the topic's retention, which the result's `warnings` explain. */
  readonly retentionProblem:
    | "system-topic"
    | "replica-unsupported"
    | "replica-incomplete"
    | "log-limit"
    | "retention-unknown"
    | null;
  /** The broker's limit for all topics together, or null if only its disk limits them. */
  readonly maxLogBytes: number | null;
  /** The consumer groups whose uncommitted messages are kept beyond the limits. */
  readonly holds: readonly string[];
}

/** A user, as one or more brokers have it. */
export interface User {
  /** The username, which clients pass as `accessKey`. */
  readonly user: string;
  /** A super user has all permissions. */
  readonly type: "normal" | "super";
  /** Servers refuse all requests of a disabled user. */
  readonly enabled: boolean;
  /** The permissions, sorted by resource. */
  readonly permissions: readonly Permission[];
  /** The names of the brokers that have this variant of the user. */
  readonly brokers: readonly string[];
}
