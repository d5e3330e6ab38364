//! Admin requests to a broker, and the requests that a broker sends to clients on behalf of admin tools.

use super::macros::{Body, family};
use crate::time::Unix;

family! {
    /// A request from an admin tool, or one that a broker forwards to a client.
    Admin<'a> {
        /// Creates or updates several topics (code 18).
        UpdateTopics = UPDATE_AND_CREATE_TOPIC_LIST {
            /// `{"topicConfigList":[..]}`.
            topics: Body<'a> = "",
        },
        /// Deletes a topic and its queues (code 215).
        DeleteTopic = DELETE_TOPIC_IN_BROKER {
            topic: &'a str = "topic",
        },
        /// Gets a topic's configuration (code 351).
        TopicConfig = GET_TOPIC_CONFIG {
            topic: &'a str = "topic",
        },
        /// Lists the groups that consume a topic (code 300).
        TopicGroups = QUERY_TOPIC_CONSUME_BY_WHO {
            topic: &'a str = "topic",
        },
        /// Lists the broker's system topics (code 305).
        SystemTopics = GET_SYSTEM_TOPIC_LIST_FROM_BROKER,
        /// Updates broker settings (code 25).
        UpdateConfig = UPDATE_BROKER_CONFIG {
            /// Properties text with one `key=value` per line.
            properties: Body<'a> = "",
        },
        /// Gets all broker settings as properties text (code 26).
        Config = GET_BROKER_CONFIG,
        /// Lists a consumer group's connections and subscriptions (code 203).
        ConsumerConnections = GET_CONSUMER_CONNECTION_LIST {
            group: &'a str = "consumerGroup",
        },
        /// Lists a producer group's connections (code 204).
        ProducerConnections = GET_PRODUCER_CONNECTION_LIST {
            group: &'a str = "producerGroup",
        },
        /// Lists all producers (code 328).
        Producers = GET_ALL_PRODUCER_INFO,
        /// Resets a group's consumer offsets (code 222).
        ResetOffset = INVOKE_BROKER_TO_RESET_OFFSET {
            group: &'a str = "group",
            topic: &'a str = "topic",
            /// The queue to reset, or -1 for all queues.
            queue_id: Option<i32> = "queueId",
            /// The new offset, or -1 to use `timestamp`.
            offset: Option<i64> = "offset",
            /// Resets to the first message stored at or after this time. A negative value resets to the end of the
            /// queue.
            timestamp: i64 = "timestamp",
            /// Whether the reset may also move an offset forward.
            force: bool = "isForce",
        },
        /// Collects the current offsets from a consumer group's members (code 223).
        MemberOffsets = INVOKE_BROKER_TO_GET_CONSUMER_STATUS {
            group: &'a str = "group",
            topic: &'a str = "topic",
            /// If set, the broker queries only the group member with this client id.
            client: Option<&'a str> = "clientAddr",
        },
        /// Notifies a client of an offset reset (code 220).
        ResetClient = RESET_CONSUMER_CLIENT_OFFSET {
            group: &'a str = "group",
            topic: &'a str = "topic",
            /// The timestamp from the `ResetOffset` request that caused this notification.
            timestamp: i64 = "timestamp",
            /// The `force` flag from the `ResetOffset` request that caused this notification.
            force: bool = "isForce",
            /// The new offset of each queue, as JSON.
            offsets: Body<'a> = "",
        },
        /// Gets a client's current offsets (code 221, sent by a broker).
        ClientOffsets = GET_CONSUMER_STATUS_FROM_CLIENT {
            group: &'a str = "group",
            topic: &'a str = "topic",
            /// The client that the admin tool asked about, copied from its `MemberOffsets` request.
            client: Option<&'a str> = "clientAddr",
        },
        /// Gets a consumer's running info (code 307). The broker forwards the request to the consumer.
        RunningInfo = GET_CONSUMER_RUNNING_INFO {
            group: &'a str = "consumerGroup",
            /// The consumer's client id.
            client: &'a str = "clientId",
            /// Whether to include thread stack traces.
            stacks: bool = "jstackEnable",
        },
        /// Makes a consumer process one message immediately (code 309). The broker forwards the request to the
        /// consumer.
        ConsumeDirectly = CONSUME_MESSAGE_DIRECTLY {
            group: &'a str = "consumerGroup",
            /// The consumer's client id.
            client: Option<&'a str> = "clientId",
            /// The message's `offsetMsgId`, which encodes its broker address and physical offset.
            message: Option<&'a str> = "msgId",
            /// The broker name.
            broker: Option<&'a str> = "brokerName",
            /// The message's topic.
            topic: Option<&'a str> = "topic",
            /// The topic's system flags.
            topic_flags: Option<i32> = "topicSysFlag",
            /// The group's system flags.
            group_flags: Option<i32> = "groupSysFlag",
            /// The encoded message. Present only when the broker forwards the request to the consumer.
            record: Body<'a> = "",
        },
        /// Gets the time range of each queue and the group's position in it (code 303).
        TimeSpan = QUERY_CONSUME_TIME_SPAN {
            topic: &'a str = "topic",
            group: &'a str = "group",
        },
        /// Gets, for each queue of a topic, the lowest committed offset across all consumer groups (code 308). If the
        /// offset of `group` is higher than that minimum, the result for the queue is `i64::MAX` instead.
        CorrectionOffset = QUERY_CORRECTION_OFFSET {
            /// A comma-separated list of groups to ignore.
            filter: Option<&'a str> = "filterGroups",
            /// The consumer group whose offsets are compared with the lowest offsets of all groups.
            group: &'a str = "compareGroup",
            topic: &'a str = "topic",
        },
        /// Copies one group's consumer offsets to another group (code 314).
        CloneOffsets = CLONE_GROUP_OFFSET {
            /// The source group.
            from: &'a str = "srcGroup",
            /// The destination group.
            to: &'a str = "destGroup",
            /// If set, only the offsets in this topic are copied.
            topic: Option<&'a str> = "topic",
            /// Whether to copy offsets for all of the source group's topics. If `false` and that group is connected,
            /// only the topics that it currently subscribes to are copied.
            offline: bool = "offline",
        },
        /// Gets a statistic by minute, hour and day (code 315).
        Statistics = VIEW_BROKER_STATS_DATA {
            /// The name of the statistic.
            name: &'a str = "statsName",
            /// The subject of the statistic, such as a topic name.
            key: &'a str = "statsKey",
        },
        /// Deletes ConsumeQueue files that point before the start of the log (code 306).
        CleanQueues = CLEAN_EXPIRED_CONSUMEQUEUE,
        /// Deletes the queues of topics that no longer exist (code 316).
        CleanTopics = CLEAN_UNUSED_TOPIC,
        /// Gets the offsets and lag of all consumer groups (code 317).
        AllConsumeStats = GET_BROKER_CONSUME_STATS {
            /// Whether to include only groups that consume in order.
            order: bool = "isOrder",
        },
        /// Lists ConsumeQueue entries (code 321).
        Queue = QUERY_CONSUME_QUEUE {
            topic: &'a str = "topic",
            queue_id: i32 = "queueId",
            /// The queue offset of the first entry.
            index: i64 = "index",
            /// Maximum number of entries.
            count: i32 = "count",
            /// An optional consumer group. If set, the response includes that group's subscription and filter.
            group: Option<&'a str> = "consumerGroup",
        },
        /// Lists the topics that a group consumes (code 343).
        GroupTopics = QUERY_TOPICS_BY_CONSUMER {
            group: &'a str = "group",
        },
        /// Gets a group's subscription to a topic (code 345).
        GroupSubscription = QUERY_SUBSCRIPTION_BY_CONSUMER {
            group: &'a str = "group",
            topic: &'a str = "topic",
        },
        /// Gets all consumer offsets (code 43).
        AllOffsets = GET_ALL_CONSUMER_OFFSET,
        /// Gets the delivery offset of each delay level (code 45).
        DelayOffsets = GET_ALL_DELAY_OFFSET,
        /// Gets the timer wheel checkpoint (code 60).
        TimerCheckPoint = GET_TIMER_CHECK_POINT,
        /// Counts pending timer messages by topic (code 61).
        TimerMetrics = GET_TIMER_METRICS,
        /// Resumes transaction checks of a half message that was discarded to `TRANS_CHECK_MAX_TIME_TOPIC` (code 323).
        ResumeCheck = RESUME_CHECK_HALF_MESSAGE {
            /// The message's topic.
            topic: Option<&'a str> = "topic",
            /// The offset message id.
            message: &'a str = "msgId",
        },
        /// Gets a master's replication address, or announces that address to a slave (code 906).
        HaInfo = EXCHANGE_BROKER_HA_INFO {
            /// The master's replication address. Present if the request announces that address to a slave.
            ha: Option<&'a str> = "masterHaAddress",
        },
        /// Gets a broker's replication status (code 907).
        HaStatus = GET_BROKER_HA_STATUS,
        /// Gets a broker's recent traffic, lag and events (Skylark's own code 190003).
        History = GET_BROKER_HISTORY {
            /// If set, the response has only the samples and events after this time.
            since: Option<Unix> = "timestamp",
        },
        /// Removes entries from a broker's list of lost messages (Skylark's own code 190015).
        AcknowledgeLosses = ACKNOWLEDGE_LOSSES {
            /// Later losses stay in the list.
            until: Unix = "timestamp",
        },
        /// Gets a [`DrainStatus`](crate::wire::body::drain::DrainStatus) (code 190035).
        DrainStatus = GET_DRAIN_STATUS {
            /// A [`DrainQuery`](crate::wire::body::drain::DrainQuery), or empty to omit the obligations.
            query: Body<'a> = "",
        },
        /// Runs a [`DrainStep`](crate::wire::body::drain::DrainStep) (code 190036).
        DrainStep = RUN_DRAIN_STEP { step: Body<'a> = "" },
        /// Gets a topic's records after a [`ReadCursor`](crate::wire::body::drain::ReadCursor) (code 190037).
        ReadRecords = READ_RECORDS { topic: &'a str = "topic", cursor: Body<'a> = "" },
        /// Stores records of a draining broker, unless they are already stored (code 190038).
        ImportRecords = IMPORT_RECORDS {
            source: &'a str = "source",
            /// The start time of the drain, or `None` for lite messages and history, which keep their store times.
            drain: Option<i64> = "drain",
            records: Body<'a> = "",
        },
        /// Adds the entries of a [`LossTable`](crate::wire::body::losses::LossTable) to the broker's list (code 190039).
        ReportLosses = REPORT_LOSSES { losses: Body<'a> = "" },
        /// Lists or reads a master's kept records for a slave (Skylark's own code 190040).
        KeptParts = GET_KEPT_PARTS { request: Body<'a> = "" },
        /// Gets a [`TopicStorage`](crate::wire::body::storage::TopicStorage) (code 190041).
        TopicStorage = GET_TOPIC_STORAGE { topic: &'a str = "topic" },
        /// Sets the first offset of a queue, unless it has had a message (code 190042).
        StartQueue = START_QUEUE { topic: &'a str = "topic", queue_id: i32 = "queueId", offset: i64 = "offset" },
        /// Sets the master flush offset on a slave (code 908).
        ResetFlushed = RESET_MASTER_FLUSH_OFFSET {
            /// The log position up to which the master has flushed.
            offset: i64 = "masterFlushOffset",
        },
    }
}
