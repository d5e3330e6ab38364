//! Guards the queues that hold the history of a drained broker when a topic's number of queues changes.
//!
//! Invariants (DUR-12):
//! - An incoming queue becomes readable only with the offsets of the topic's groups at its end.
//! - A queue with history stays readable until retention has emptied it.

use skylark_core::ordered::OrdSet;
use skylark_core::prelude::*;
use skylark_core::topic_attributes::set_attribute;
use skylark_core::wire::body::transfer::{HISTORY_QUEUES, INCOMING_QUEUES, IncomingQueue, history_queues};
use skylark_core::wire::names::is_system_group;
use skylark_core::wire::types::TopicConfig;
use skylark_store::Store;

use crate::Broker;

impl<S: Store> Broker<S> {
    /// Adjusts a topic's new configuration, and the offsets in the incoming queues that it includes.
    pub(super) fn guard_history_queues(&mut self, config: &mut TopicConfig) {
        let Some(key) = self.tables.topics.get(&config.name).map(|topic| topic.key) else { return };
        let has_messages = |id: &i32| !self.log.queues().range(key, *id as u32).is_empty();
        if let Some(last) = (config.read_queues..history_queues(&config.attributes)).rfind(has_messages) {
            config.read_queues = last + 1;
        }
        let count = config.read_queues.max(config.write_queues) as u32;
        let (included, others): (Vec<_>, Vec<_>) =
            IncomingQueue::list(&config.attributes).partition(|queue| queue.id < count);
        let ids: Vec<_> = included.iter().map(|queue| queue.id).collect();
        let Some(last) = ids.iter().max() else { return };
        let others = IncomingQueue::format(others.into_iter());
        let count = *last as i32 + 1;
        let count = count.max(history_queues(&config.attributes));
        self.skip_history(&config.name, &ids);
        set_attribute(&mut config.attributes, INCOMING_QUEUES, &others);
        set_attribute(&mut config.attributes, HISTORY_QUEUES, &count.to_string());
    }

    /// Moves the topic's groups to the end of some queues, because they have consumed those messages on the drained broker.
    pub(crate) fn skip_history(&mut self, topic: &str, ids: &[u32]) {
        let key = self.log.topic(topic);
        let offsets = &self.tables.offsets;
        let mut groups: OrdSet<&str> =
            offsets.groups_of_topic(topic).filter(|group| offsets.queue_offsets(group, topic).is_some()).collect();
        groups.extend(self.holders(topic));
        for group in groups.into_iter().filter(|it| !is_system_group(it)).map(String::from).collect::<Vec<_>>() {
            for id in ids {
                self.tables.offsets.commit(&group, topic, *id, self.log.queues().next_offset(key, *id) as i64);
            }
        }
    }
}
