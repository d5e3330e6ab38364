//! The results of the operations on topics and lite topics.

use skylark_core::ordered::OrdMap;
use skylark_core::wire::body::QueueStats;
use skylark_core::wire::body::lite::{ListedLiteTopic, LiteLag, LiteTopicPage};
use skylark_core::wire::body::storage::TopicStorage;
use skylark_core::wire::types::TopicConfig;

use crate::json::{Dictionary, Queue, json_types};
use crate::operator::topic::READ_WRITE;
use crate::operator::{TopicState, TopicUpdate};

/// A topic on all brokers.
pub struct TopicDescription {
    pub states: Vec<TopicState>,
    /// The storage for each of `states`, or `None` where the broker does not report it.
    pub storage: Vec<Option<TopicStorage>>,
    /// The lag of each consumer group.
    pub groups: OrdMap<String, u64>,
}

/// A topic's name, and its change on each broker.
pub struct TopicPlan<'a>(pub &'a str, pub Vec<TopicUpdate>);

impl TopicDescription {
    fn queues(&self) -> Vec<(&TopicState, &(i32, QueueStats))> {
        self.states.iter().flat_map(|state| state.queues.iter().map(move |queue| (state, queue))).collect()
    }
}

json_types! {
    /// A topic's settings on one broker.
    Interface("TopicSettings") for TopicConfig as it => {
        /// The number of queues that consumers read, from 1 to 65,535. A new topic has 8.
        readQueues: it.read_queues,
        /// The number of queues that producers write, from 1 to 65,535. A new topic has 8.
        writeQueues: it.write_queues,
        /// The permission: 6 for read and write, 4 for read only, 2 for write only, 0 for neither.
        perm: it.perm & READ_WRITE,
        /// RocketMQ's `order` flag.
        order: it.order,
        /// Attributes such as `message.type`. In a change, an empty value removes an attribute, and omitted ones are kept.
        attributes: Dictionary::from(&it.attributes),
    }

    /// A topic on all brokers.
    Interface("TopicDescription extends PartialResult") for TopicDescription as it => {
        /// The brokers that have the topic, sorted by name.
        brokers: it.states.iter().zip(&it.storage).collect::<Vec<_>>(),
        /// The queues, sorted by broker and ID.
        queues: it.queues(),
        /// The consumer groups that read the topic, sorted by name, each with its lag in this topic.
        groups: it.groups.iter().collect::<Vec<_>>(),
    }

    Inline for (&TopicState, &Option<TopicStorage>) as (state, storage) => {
        broker: &state.broker.name,
        address: &state.broker.address,
        settings: &state.config,
        /// Null if the broker does not report it, like Apache's.
        storage: storage,
    }

    Inline for (&String, &u64) as (group, lag) => {
        group: group,
        lag: lag,
    }

    /// A topic's size and effective retention on one broker.
    Interface("TopicStorage") for TopicStorage as it => {
        /// The size of the stored messages, or null while the broker counts them after a restart.
        bytes: it.bytes,
        /// The part of `bytes` that has outlived its log segments.
        keptBytes: it.kept_bytes,
        /// The store time of the oldest served message, or null if there is none.
        oldestStoredAt: it.oldest_stored_at,
        /// The age limit in effect, or null if there is none.
        retentionMs: it.retention_ms,
        /// The size limit in effect, or null if there is none.
        retentionBytes: it.retention_bytes,
        /// Whether the limits are the topic's own or the broker's default.
        retentionSource as r#""topic" | "broker""#: if it.is_own_retention { "topic" } else { "broker" },
        /// The reason why the broker cannot honor the topic's retention, which the result's `warnings` explain.
        retentionProblem as r#""system-topic" | "replica-unsupported" | "replica-incomplete" | "log-limit" | "retention-unknown" | null"#: &it.retention_problem,
        /// The broker's limit for all topics together, or null if only its disk limits them.
        maxLogBytes: it.max_log_bytes,
        /// The consumer groups whose uncommitted messages are kept beyond the limits.
        holds: &it.holds,
    }

    /// The range of messages in one queue.
    Interface("TopicQueue") for (&TopicState, &(i32, QueueStats)) as (state, (id, stats)) => {
        /// The queue.
        queue: Queue(&state.config.name, &state.broker.name, *id),
        /// The offset of the oldest message.
        minOffset: stats.min,
        /// The offset that the next message gets.
        maxOffset: stats.max,
        /// The store time of the newest message, or null if there is none.
        lastStoredAt: stats.last_update,
    }

    /// A planned creation or change of a topic.
    Interface("TopicPlan extends PartialResult") for TopicPlan<'_> as TopicPlan(topic, updates) => {
        /// The topic's name.
        topic: topic,
        /// The change on each broker, including those on which `after` equals `before`.
        brokers: updates,
        /// The number of messages in removed read queues on brokers that remove them at once, as Apache's does.
        unreadableMessages: updates.iter().map(|update| update.unreadable_messages).sum::<u64>(),
    }

    Handwritten("SettingsChange<TopicSettings>") for TopicUpdate as it => {
        broker: &it.broker.name,
        before: &it.before,
        after: &it.after,
    }

    /// The range of messages in one lite topic.
    Interface("LiteTopic") for ListedLiteTopic as it => {
        /// The name within its topic.
        name: &it.name,
        /// The offset of the oldest message.
        minOffset: it.min,
        /// The offset that the next message gets.
        maxOffset: it.max,
        /// The store time of the newest message, or null if there is none.
        lastStoredAt: it.last_stored,
    }

    /// A page of lite topics. A broker limits the work for one page, so a page can be short or empty although more follow.
    Interface("LiteTopicPage extends PartialResult") for LiteTopicPage as it => {
        /// The lite topics.
        liteTopics: &it.lite_topics,
        /// The number of lite topics that the topic has, whatever their prefix.
        total: it.total,
        /// The cursor of the next page, or null after the last one.
        next: it.cursor.map(|cursor| cursor.to_string()),
    }

    /// A lite group's lag in one lite topic.
    Interface("LiteTopicLag") for LiteLag as it => {
        /// The lite topic's name.
        name: &it.lite,
        /// The number of messages after the committed offset.
        lag: it.lag,
        /// The store time of the oldest of them, or null if it is unknown.
        oldestAt: it.oldest_unconsumed,
    }
}
