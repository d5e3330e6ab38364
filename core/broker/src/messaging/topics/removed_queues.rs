//! Postpones the removal of a topic's read queues until their messages are consumed.
//!
//! Invariant: a request never lowers the read queue count below a queue that is still written, or has unconsumed messages or history.
//! The broker records the requested count in [`REQUESTED_QUEUES`], and lowers the actual one as the queues empty.

use skylark_core::prelude::*;
use skylark_core::time::Now;
use skylark_core::topic_attributes::set_attribute;
use skylark_core::wire::body::transfer::{REQUESTED_QUEUES, requested_queues};
use skylark_core::wire::names::is_system_group;
use skylark_core::wire::types::TopicConfig;
use skylark_store::Store;

use crate::Broker;
use crate::state::tables::topics::Topic;

impl<S: Store> Broker<S> {
    /// Creates or updates a topic for an operator. The configuration replaces an earlier request to remove queues.
    pub(crate) fn set_requested_topic(&mut self, now: Now, mut config: TopicConfig) {
        let requested = config.read_queues;
        if let Some(topic) = self.tables.topics.get(&config.name) {
            let is_history = self.is_history(topic.policy.retention());
            let has_history = |id: u32| {
                let bounds = self.known_bounds(topic.key, id);
                is_history && bounds.min < bounds.max
            };
            let is_needed = |id: &i32| {
                *id < config.write_queues || self.count_unconsumed(topic, *id as u32) > 0 || has_history(*id as u32)
            };
            config.read_queues = (requested..topic.config.read_queues).rfind(is_needed).map_or(requested, |id| id + 1);
        }
        let pending = if config.read_queues > requested { requested.to_string() } else { String::new() };
        set_attribute(&mut config.attributes, REQUESTED_QUEUES, &pending);
        self.set_topic(now, config);
    }

    /// Removes the queues whose removal was postponed, as far as they are consumed by now.
    pub(crate) fn remove_consumed_queues(&mut self, now: Now) {
        let is_pending = |config: &&TopicConfig| requested_queues(config) < config.read_queues;
        let topics = self.tables.topics.iter().take_while(|_| !self.is_slave());
        for config in topics.filter(is_pending).cloned().collect::<Vec<_>>() {
            self.set_requested_topic(now, TopicConfig { read_queues: requested_queues(&config), ..config });
        }
    }

    /// Returns an application topic that has unconsumed messages beyond its read queues, and the read queue count that
    /// includes them. An earlier release can leave such messages, and so can more write queues than read queues.
    pub(crate) fn find_hidden_queues(&self) -> Option<(&str, u32)> {
        self.tables.topics.after(None).find_map(|topic| {
            let name = &*topic.config.name;
            let is_hidden = |id: &u32| {
                !self.is_system_topic(name)
                    && !topic.policy.is_lite()
                    && !self.is_moved_queue(name, *id)
                    && self.count_unconsumed(topic, *id) > 0
            };
            let last = (topic.config.read_queues as u32..self.log.queues().queue_count(topic.key)).rfind(is_hidden)?;
            Some((name, last + 1))
        })
    }

    /// Returns the number of messages in a queue that the topic's slowest group has yet to consume. Without a group, that
    /// is all of them. The count includes messages that are not visible yet.
    pub(crate) fn count_unconsumed(&self, topic: &Topic, id: u32) -> u64 {
        let name = &*topic.config.name;
        let offsets = &self.tables.offsets;
        let start = self.known_bounds(topic.key, id).min;
        let end = self.log.queues().next_offset(topic.key, id);
        if start >= end {
            return 0;
        }
        let groups = offsets.groups_of_topic(name).filter(|group| !is_system_group(group));
        let committed = groups.filter_map(|group| Some(*offsets.queue_offsets(group, name)?.get(&id).unwrap_or(&0)));
        end.saturating_sub(start.max(committed.min().unwrap_or(0).max(0) as u64))
    }
}
