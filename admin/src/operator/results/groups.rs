//! The results of the operations on consumer groups.

use skylark_core::wire::body::GroupConfig;
use skylark_core::wire::names::RETRY_PREFIX;

use crate::json::{Dictionary, Queue, json_types};
use crate::operator::{GroupState, GroupUpdate, Member, QueueLag, QueueReset};

/// A group's name, and its change on each broker.
pub struct GroupPlan<'a>(pub &'a str, pub Vec<GroupUpdate>);

json_types! {
    /// A consumer group's settings on one broker. A change also keeps the settings that are not listed here.
    Interface("GroupSettings") for GroupConfig as it => {
        /// Whether the group may consume.
        consumeEnable: it.consume_enable,
        /// Whether the group may consume in broadcast mode.
        consumeBroadcastEnable: it.broadcast_enable,
        /// Whether the group consumes in order.
        consumeMessageOrderly: it.orderly,
        /// The number of retries before a message becomes a dead letter.
        retryMaxTimes: it.retry_max,
        /// The number of queues in the group's retry topic.
        retryQueueNums: it.retry_queues,
        /// The time limit for consuming one message, in minutes.
        consumeTimeoutMinute: it.consume_timeout_minute,
        /// Attributes. In a change, an empty value removes an attribute, and omitted ones are kept.
        attributes: Dictionary::from(&it.attributes),
    }

    /// A consumer group, merged from all brokers.
    Interface("ConsumerGroup") for GroupState as it => {
        /// The group's name.
        group: &it.name,
        /// The settings on each broker that has the group. Empty if the user may not list groups.
        brokers: it.configs.iter().collect::<Vec<_>>(),
        /// The connected consumers, sorted by client ID.
        members: it.members.iter().collect::<Vec<_>>(),
        /// The topics that the group subscribes to or has offsets in, without retry topics.
        topics: it.topics().into_iter().collect::<Vec<_>>(),
        /// The filter expression of each topic that the connected consumers subscribe to, without retry topics.
        subscriptions: Dictionary(it.subscriptions.iter().filter(|(topic, _)| !topic.starts_with(RETRY_PREFIX)).collect()),
        /// Whether each consumer receives every message.
        broadcasting: it.is_broadcasting,
        /// A warning if consumers have different subscriptions, and otherwise null.
        conflict: &it.conflict,
        /// The total lag, including retries. Null for a broadcasting group, whose consumers keep their own offsets.
        lag: it.lag(),
        /// The group's position in each queue, sorted by topic, broker and ID. Retry topics come last.
        queues: &it.queues,
    }

    Inline for (&String, &GroupConfig) as (broker, config) => {
        broker: broker,
        settings: config,
    }

    /// A connected consumer or producer.
    Interface("GroupMember") for (&String, &Member) as (id, member) => {
        /// The client's ID.
        clientId: id,
        /// The client's `HOST:PORT`, as a broker sees it.
        address: member.address.trim_start_matches('/'),
        /// The language that the client reports, such as `JAVA`.
        language: &member.language,
        /// The RocketMQ version that the client reports, such as `5.3.3`.
        version: &member.version,
    }

    /// A consumer group's position in one queue.
    Interface("GroupQueue") for QueueLag as it => {
        /// The queue.
        queue: Queue(&it.topic, &it.broker, it.queue),
        /// The committed offset.
        offset: it.offsets.consumer,
        /// The offset that the queue's next message gets.
        maxOffset: it.offsets.broker,
        /// The number of messages after the committed offset.
        lag: it.lag(),
        /// The number of messages that were delivered but are not committed yet.
        inFlight: it.in_flight(),
        /// The store time of the last consumed message, or null if there is none.
        lastConsumedAt: it.offsets.last_timestamp,
    }

    /// A planned creation or change of a consumer group.
    Interface("GroupPlan extends PartialResult") for GroupPlan<'_> as GroupPlan(group, updates) => {
        /// The group's name.
        group: group,
        /// The change on each broker, including those on which `after` equals `before`.
        brokers: updates,
    }

    /// The offsets that a reset changes.
    Interface("ResetMoves") for &[QueueReset] as it => {
        /// Each queue with its offset when the plan was made, and its new offset.
        queues: it.iter().collect::<Vec<_>>(),
        /// The number of messages that the group consumes again.
        replayed: QueueReset::count_moves(it).0,
        /// The number of messages that the group skips.
        skipped: QueueReset::count_moves(it).1,
    }

    Inline for QueueReset as it => {
        queue: Queue(&it.topic, &it.broker, it.queue),
        from: it.from,
        to: it.to,
    }

    Handwritten("SettingsChange<GroupSettings>") for GroupUpdate as it => {
        broker: &it.broker.name,
        before: &it.before,
        after: &it.after,
    }
}
