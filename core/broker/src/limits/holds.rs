//! Determines which messages are held. A hold makes its topics owed to its group from their first message on, and no
//! retention ends that. It also covers the group's retries.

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
use crate::limits::state::HoldCounts;
use crate::state::source::Source;
use crate::state::tables::offsets::light::parent_of;

fn is_listed(hold: &Hold, topic: &str) -> bool {
    hold.topics.iter().any(|held| held == topic)
}

impl<S: Store> Broker<S> {
    /// Returns the numbers of refused sends and dropped messages since startup.
    #[must_use]
    pub fn hold_counts(&self) -> &HoldCounts {
        &self.limits.counts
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

    /// Returns the groups that hold a topic, or a lite topic that is named as `parent/name`.
    pub(crate) fn holders(&self, topic: &str) -> Vec<&str> {
        if !self.has_holds() {
            return Vec::new();
        }
        let holds = &self.tables.groups.holds;
        let mut groups: Vec<&str> = holds.groups_of(topic).collect();
        let own = self.config.hold.iter().filter(|hold| self.is_held_by(hold, topic));
        groups.extend(own.map(|hold| &*hold.group));
        if let Some(namesake) = topic.strip_prefix(RETRY_PREFIX) {
            let owners = self.tables.offsets.groups_of_topic(topic).chain([namesake]);
            let inheriting =
                owners.filter_map(|group| holds.of_group(group)).filter(|it| self.inherits_hold(it, topic));
            groups.extend(inheriting.map(|hold| &*hold.group));
        }
        groups
    }

    pub(crate) fn holds_of(&self, group: &str) -> impl Iterator<Item = &Hold> + use<'_, S> {
        let own = self.config.hold.as_ref().filter(|hold| hold.group == group);
        own.into_iter().chain(self.tables.groups.holds.of_group(group))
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
        let Some(floor) = self.limits.floor(group) else { return 0 };
        if floor >= self.log.start() || self.log.kept().is_empty() || self.limits.is_refusing {
            return self.log.end().0.saturating_sub(floor.max(self.log.start()).0);
        }
        // The hold keeps no segment, so only its own topics count.
        let bytes = |topic: &str| {
            let logged = self.log.queues().topic_key(topic).map_or(Some(0), |key| self.log.topic_size(key));
            logged.unwrap_or(self.log.size()) + self.log.kept().bytes_in(topic, floor..self.log.released())
        };
        self.holds_of(group).flat_map(|hold| self.held_topics(hold)).map(bytes).sum()
    }

    /// Returns the offset from which an ordinary queue is served despite its topic's retention, if any.
    pub(crate) fn held_from(&self, topic: TopicKey, queue_id: u32) -> Option<QueueOffset> {
        let name = self.log.queues().topic_name(topic);
        let mut groups = self.holders(name);
        if self.is_in_recovery(name) {
            groups.extend(self.owed_groups(name));
        }
        groups.into_iter().map(|group| self.uncommitted_from(group, &Source::Queue(topic, queue_id))).min()
    }

    /// Like [`Self::held_from`], for a light queue.
    pub(crate) fn light_held_from(&self, queue: &str) -> Option<QueueOffset> {
        let mut groups = self.light_holders(queue);
        if self.is_in_recovery(parent_of(queue)) {
            groups.extend(self.tables.offsets.light.readers(queue).iter().map(|group| &**group));
        }
        groups.into_iter().map(|group| self.uncommitted_from(group, &Source::Light(queue.into()))).min()
    }

    /// Returns whether a topic's shortened retention can still be undone. Its groups skip nothing meanwhile, so that an
    /// undo leaves no loss.
    pub(crate) fn is_in_recovery(&self, topic: &str) -> bool {
        let topics = &self.tables.topics;
        let recovery = topics.has_retentions().then(|| topics.get(topic)?.policy.recovery).flatten();
        recovery.is_some_and(|recovery| recovery.until > self.now.wall.0)
    }

    /// Returns the groups that hold a light queue.
    pub(crate) fn light_holders(&self, queue: &str) -> Vec<&str> {
        let lite = LiteTopic::from_queue(queue).filter(|_| self.has_holds());
        lite.map_or_else(Vec::new, |LiteTopic { parent, name }| self.holders(&format!("{parent}/{name}")))
    }

    pub(crate) fn has_hold(&self, group: &str, topic: &str) -> bool {
        self.holds_of(group).any(|hold| self.is_held_by(hold, topic))
    }

    /// Returns the held topic that covers a message which is sent to `topic` with the properties `text`.
    pub(crate) fn held_topic(&self, topic: &str, text: &str) -> Option<String> {
        let lite = properties::get(text, properties::LITE_TOPIC).map(|name| format!("{topic}/{name}"));
        [topic.into()].into_iter().chain(lite).find(|held: &String| !self.holders(held).is_empty())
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
        in_queue() == Some(true) || in_lite_topic() == Some(true)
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
