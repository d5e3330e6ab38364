//! Determines which messages are held, from the holds and their groups' committed offsets. A queue without a committed
//! offset is held from its first message. A hold also covers its group's retries.

use skylark_core::config::Hold;
use skylark_core::ids::QueueOffset;
use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::record::{Record, properties};
use skylark_core::wire::body::GroupConfig;
use skylark_core::wire::light::LiteTopic;
use skylark_core::wire::names::{BRIDGE_GROUP_PREFIX, RETRY_PREFIX, retried_topic};
use skylark_core::wire::request::QueueRef;
use skylark_store::Store;
use skylark_store::consume_queue::TopicKey;

use crate::Broker;
use crate::consume::source::Source;
use crate::limits::state::HoldCounts;

fn is_listed(hold: &Hold, topic: &str) -> bool {
    hold.topics.iter().any(|held| held == topic)
}

impl<S: Store> Broker<S> {
    /// Returns the numbers of refused sends and dropped messages since startup.
    #[must_use]
    pub fn hold_counts(&self) -> &HoldCounts {
        &self.retention.counts
    }

    /// Returns whether a hold's group has yet to commit any message of its topics.
    #[must_use]
    pub fn has_held_messages(&self) -> bool {
        self.active_holds().any(|hold| {
            let mut queues = self.held_topics(hold).into_iter().flat_map(|held| self.held_queues(held));
            queues.any(|(source, end)| self.uncommitted_from(&hold.group, &source) < end)
        })
    }

    pub(crate) fn has_holds(&self) -> bool {
        self.active_holds().next().is_some()
    }

    /// Returns the topics of a hold, and the retry topics that inherit it.
    pub(crate) fn held_topics<'a>(&'a self, hold: &'a Hold) -> Vec<&'a str> {
        let own = self.tables.topics.get(&format!("{RETRY_PREFIX}{}", hold.group)).map(|topic| &*topic.config.name);
        let popped = self.tables.offsets.topics(&hold.group).into_iter().filter(|name| Some(*name) != own);
        let retries = popped.chain(own).filter(|name| self.inherits_hold(hold, name) && !is_listed(hold, name));
        hold.topics.iter().map(String::as_str).chain(retries).collect()
    }

    pub(crate) fn is_held_by(&self, hold: &Hold, topic: &str) -> bool {
        is_listed(hold, topic) || self.inherits_hold(hold, topic)
    }

    /// Returns whether the topic `name` can have retries of held messages. Another group can own the name of a retry
    /// topic, and would never release the hold.
    fn inherits_hold(&self, hold: &Hold, name: &str) -> bool {
        let Some(rest) = name.strip_prefix(RETRY_PREFIX) else { return false };
        let has_offset = self.tables.offsets.queue_offsets(&hold.group, name).is_some();
        if rest == hold.group {
            has_offset || self.retry_owners(name).is_empty()
        } else {
            has_offset && retried_topic(name, &hold.group).is_some_and(|topic| is_listed(hold, topic))
        }
    }

    /// Returns the distance from a group's oldest held message to the end of the log, as of the last retention run.
    pub(crate) fn held_bytes(&self, group: &str) -> u64 {
        let Some(floor) = self.retention.floor(group) else { return 0 };
        if floor >= self.log.start() || self.log.kept().is_empty() || self.retention.is_refusing {
            return self.log.end().0.saturating_sub(floor.max(self.log.start()).0);
        }
        // The hold keeps no segment, so only its own topics count.
        let bytes = |topic: &str| {
            let logged = self.log.queues().topic_key(topic).map_or(Some(0), |key| self.log.topic_size(key));
            logged.unwrap_or(self.log.size()) + self.log.kept().bytes_in(topic, floor..self.log.released())
        };
        self.active_holds().filter(|hold| hold.group == group).flat_map(|hold| self.held_topics(hold)).map(bytes).sum()
    }

    /// Returns the offset from which an ordinary queue is held, or `None` if no hold covers it.
    pub(crate) fn held_from(&self, topic: TopicKey, queue_id: u32) -> Option<QueueOffset> {
        let name = || self.log.queues().topic_name(topic);
        let holds = self.active_holds().filter(|hold| self.is_held_by(hold, name()));
        holds.map(|hold| self.uncommitted_from(&hold.group, &Source::Queue(topic, queue_id))).min()
    }

    /// Returns the offset from which a light queue is held, or `None` if no hold covers it.
    pub(crate) fn light_held_from(&self, queue: &str) -> Option<QueueOffset> {
        self.light_holds(queue).map(|hold| self.uncommitted_from(&hold.group, &Source::Light(queue.into()))).min()
    }

    /// Returns the holds that cover a light queue.
    pub(crate) fn light_holds(&self, queue: &str) -> impl Iterator<Item = &Hold> {
        let names_queue = move |held: &String| {
            held.split_once('/')
                .is_some_and(|(parent, name)| LiteTopic::from_queue(queue) == Some(LiteTopic { parent, name }))
        };
        self.active_holds().filter(move |hold| hold.topics.iter().any(names_queue))
    }

    pub(crate) fn has_hold(&self, group: &str, topic: &str) -> bool {
        self.active_holds().any(|hold| hold.group == group && self.is_held_by(hold, topic))
    }

    /// Returns the held topic that covers a message which is sent to `topic` with the properties `text`.
    pub(crate) fn held_topic(&self, topic: &str, text: &str) -> Option<&String> {
        self.active_holds().flat_map(|hold| &hold.topics).find(|held| match held.split_once('/') {
            Some((parent, name)) => parent == topic && properties::get(text, properties::LITE_TOPIC) == Some(name),
            None => *held == topic,
        })
    }

    /// Returns whether a message is held in its queue or in its lite topic.
    pub(crate) fn is_record_held(&self, record: &Record<'_>) -> bool {
        let in_queue = || {
            let from = self.held_from(self.log.queues().topic_key(record.topic)?, record.queue_id as u32)?;
            Some(record.queue_offset as QueueOffset >= from)
        };
        let in_lite_topic = || {
            let name = properties::get(record.properties, properties::LITE_TOPIC)?;
            let queue = LiteTopic { parent: record.topic, name }.queue();
            Some(properties::light_offset(record.properties, &queue)? >= self.light_held_from(&queue)?)
        };
        self.has_holds() && (in_queue() == Some(true) || in_lite_topic() == Some(true))
    }

    /// Returns the offset of the first message that a group has not committed. For a light queue, retention may have
    /// deleted that message.
    pub(crate) fn uncommitted_from(&self, group: &str, source: &Source) -> QueueOffset {
        let first = match source {
            Source::Queue(topic, id) => self.log.queues().bounds(*topic, *id).min,
            Source::Light(name) => self.log.light_state(name).map_or(0, |state| state.base),
        };
        match (self.committed_in(group, source), source) {
            (0, Source::Queue(topic, id)) if planted(Bug::HoldNeedsCommit) => self.log.queues().bounds(*topic, *id).max,
            (committed, _) => first.max(committed),
        }
    }

    /// Returns a group's committed offset in a queue, or 0 if it has none.
    pub(crate) fn committed_in(&self, group: &str, source: &Source) -> QueueOffset {
        let offsets = &self.tables.offsets;
        match source {
            Source::Queue(topic, id) => {
                offsets.get(group, self.log.queues().topic_name(*topic), *id).unwrap_or(0) as u64
            }
            Source::Light(name) => offsets.light.get(group, name).map_or(0, |position| position.offset),
        }
    }

    /// Returns the queues of a held topic, each with its end offset.
    pub(crate) fn held_queues(&self, held: &str) -> Vec<(Source, QueueOffset)> {
        if let Some((parent, name)) = held.split_once('/') {
            let queue = LiteTopic { parent, name }.queue();
            return self
                .log
                .light_state(&queue)
                .map(|state| (Source::Light(queue.into()), state.max))
                .into_iter()
                .collect();
        }
        let queues = self.log.queues();
        let Some(key) = queues.topic_key(held) else { return Vec::new() };
        let ids = (0..queues.queue_count(key)).filter(|id| !self.is_moved_queue(held, *id));
        ids.map(|id| (Source::Queue(key, id), queues.bounds(key, id).max)).collect()
    }

    /// Removes the obstacles to a bridge's commit, because a commit that never succeeds would fill the log.
    pub(crate) fn prepare_bridge_commit(&mut self, group: &str, queue: QueueRef<'_>) {
        // The operator has configured this group, so `autoCreateSubscriptionGroup` and `maxGroups` do not apply.
        if self.config.hold.as_ref().is_some_and(|hold| hold.group == group) && self.tables.groups.get(group).is_none()
        {
            self.tables.groups.put(self.now.wall, GroupConfig::new(group));
        }
        // After an offset reset, commits are ignored until the group pulls. A bridge never pulls as its group.
        if group.starts_with(BRIDGE_GROUP_PREFIX) {
            self.tables.offsets.take_reset(group, queue.topic, queue.queue_id as u32);
        }
    }
}
