//! Decides which messages the broker still owes, and to whom (DUR-8).
//!
//! | Owed to | Messages |
//! |---|---|
//! | A group with offsets in the topic, or with a hold on it | Those that it has not committed, and its retries |
//! | The first reader of a topic that has never had one | All |
//! | The readers of a lite topic in which no group has an offset | All, because the broker cannot know who has read them |
//! | An operator | Dead letters that are neither resent nor dismissed, and transactions that have used up their checks |
//!
//! The empty group stands for the last three. `retention::pending` keeps the deferred messages.

use skylark_core::ids::{ConnId, QueueOffset};
use skylark_core::prelude::*;
use skylark_core::record::{Record, properties};
use skylark_core::wire::light::LiteTopic;
use skylark_core::wire::names::{READER_GROUP, is_system_group};
use skylark_store::Store;

use crate::Broker;
use crate::limits::state::Claim;
use crate::state::source::Source;
use crate::state::tables::topics::{DLQ, REPLY_TOPIC, RETRY};

/// The topic through which Apache's proxies exchange the heartbeats of their consumers.
const HEARTBEAT_TOPIC: &str = "DefaultHeartBeatSyncerTopic";
/// The only system topic whose messages wait for an operator.
const UNRESOLVED_TRANSACTIONS: &str = "TRANS_CHECK_MAX_TIME_TOPIC";

impl<S: Store> Broker<S> {
    /// Returns whether any message of a topic can be owed.
    pub(crate) fn can_be_owed(&self, topic: &str) -> bool {
        match topic.strip_prefix(RETRY).or_else(|| topic.strip_prefix(DLQ)) {
            Some(group) => self.is_owed_group(group),
            None if topic == UNRESOLVED_TRANSACTIONS => true,
            None => self.is_user_topic(topic) && topic != HEARTBEAT_TOPIC && !topic.ends_with(REPLY_TOPIC),
        }
    }

    pub(crate) fn is_owed_group(&self, group: &str) -> bool {
        !is_system_group(group) && !self.is_broadcasting(group)
    }

    /// Returns the groups to which the ordinary queues of a topic are owed.
    pub(crate) fn owed_groups<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = &'a str> {
        let groups = self.tables.offsets.groups_of_queues(topic).chain(self.retry_group_without_offset(topic));
        groups.filter(|group| self.is_owed_group(group))
    }

    /// Returns whether a topic has a consumer group or a hold.
    pub(crate) fn has_consumers(&self, topic: &str) -> bool {
        !self.tables.offsets.groups_of_topic(topic).all(is_system_group)
            || self.retry_group_without_offset(topic).is_some()
            || !self.holders(topic).is_empty()
    }

    /// Returns whether the ordinary queues of a topic are owed without a group.
    pub(crate) fn awaits_first_reader(&self, topic: &str) -> bool {
        // Reading a dead letter does not resolve it.
        let was_read = !topic.starts_with(DLQ) && self.tables.offsets.has_had_reader(topic);
        !was_read && !self.has_consumers(topic) && !self.follows_apache()
    }

    /// Returns whether this broker is the slave of an Apache master, which does not record who has read a topic.
    fn follows_apache(&self) -> bool {
        self.replication.master.as_ref().is_some_and(|master| master.serves_parts == Some(false))
    }

    pub(crate) fn has_lite_topics(&self, topic: &str) -> bool {
        self.log.light_count(Some(topic)) > 0
            || self.tables.topics.get(topic).is_some_and(|it| it.policy.has_lite_since)
    }

    /// Returns whether a pull shows that its topic has a reader that keeps its own position. A token holder does not
    /// count, because an end user must not be able to make messages expire.
    pub(crate) fn is_broadcast_reader(&self, conn: ConnId, group: &str) -> bool {
        let is_reader = if group == READER_GROUP { self.subject_of(conn).is_none() } else { !is_system_group(group) };
        is_reader && (group == READER_GROUP || self.is_broadcasting(group)) && !self.is_slave()
    }

    /// Returns the first offset of a queue that is owed to `group`, whatever the topic's retention.
    pub(crate) fn owed_from(&self, group: &str, source: &Source) -> QueueOffset {
        let mut from = self.uncommitted_from(group, source);
        let owner = source.topic_name(self.log.queues()).strip_prefix(DLQ).filter(|_| group.is_empty());
        let resolved = owner.and_then(|owner| self.limits.resolved.ranges.get(&(owner.into(), source.queue_id())));
        for (start, end) in resolved.into_iter().flatten() {
            if *start > from {
                break;
            }
            from = from.max(*end);
        }
        from
    }

    /// Returns to whom a record of a topic with lite topics is owed, apart from the groups of the topic's own queues.
    /// A group comes with the record's lite topic and its offset there.
    pub(crate) fn lite_claim(&self, record: &Record<'_>) -> Option<(String, Option<(Source, QueueOffset)>)> {
        let Some(name) = properties::get(record.properties, properties::LITE_TOPIC) else {
            return self.awaits_first_reader(record.topic).then(Default::default);
        };
        let queue = LiteTopic { parent: record.topic, name }.queue();
        let offset = properties::light_offset(record.properties, &queue)?;
        self.live_light_state(&queue).filter(|state| offset >= state.base)?;
        let light = &self.tables.offsets.light;
        let mut groups = light.readers(&queue).iter().filter(|group| self.is_owed_group(group)).peekable();
        if groups.peek().is_none() {
            return (!self.follows_apache()).then(Default::default);
        }
        let group = groups.find(|group| light.get(group, &queue).is_some_and(|position| position.offset <= offset))?;
        Some((String::from(&**group), Some((Source::Light(queue.into()), offset))))
    }

    /// Returns whether the settings let a shortage of space delete the messages of a claim. `whenLogFull=dropOldest`
    /// lets it delete those of any claim.
    pub(crate) fn can_evict(&self, Claim { group, topic, is_hold, is_history }: &Claim) -> bool {
        let has_limit = self.config.max_log_bytes > 0 && !self.config.is_log_limit_implied;
        let has_no_group = || group.is_empty() && self.is_user_topic(topic) && !self.has_consumers(topic);
        !is_hold && !is_history && (self.config.retention.evicts_owed() || has_limit && has_no_group())
    }
}
