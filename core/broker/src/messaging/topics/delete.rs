//! Deletes a topic or a consumer group together with its pop retry topics. `tables::deleted` records the deletions.

use skylark_core::ids::{Call, LogPos};
use skylark_core::ordered::OrdSet;
use skylark_core::prelude::*;
use skylark_core::time::Now;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Refusal;
use skylark_store::{QueueToTrim, Store, Table};

use crate::state::history::events::EventKind;
#[cfg(feature = "raft")]
use crate::state::replication::raft::pending::Row;
use crate::state::tables::Tables;
use crate::state::tables::deleted::MAX_DELETED;
use crate::{Broker, HandlerResult};

impl<S: Store> Broker<S> {
    /// Deletes a topic, its pop retry topics and all consumer offsets in them. Deleting a topic that does not exist
    /// succeeds.
    pub(crate) fn delete_topic(&mut self, now: Now, call: Call, name: &str) -> HandlerResult<S::LogSlice> {
        if !self.remove_topic(now, name)? || self.is_raft_node() {
            self.wait_for_topic(now, call, false);
        } else {
            self.writer.wait(Table::DeletedTopics, call);
        }
        Ok(None)
    }

    /// Like [`Self::delete_topic`], but without a response. Returns whether anything was deleted.
    pub(crate) fn remove_topic(&mut self, now: Now, name: &str) -> Result<bool, Refusal> {
        if name.is_empty() || self.is_system_topic(name) {
            let reason = format!("cannot delete topic [{}]: it is a system topic", name.escape_debug());
            return Err(Refusal::new(Code::INVALID_PARAMETER, reason));
        }
        let names = self.with_retry_topics(name);
        let new = names.iter().filter(|name| !self.tables.deleted.contains(name)).count();
        if self.tables.deleted.len() + new > MAX_DELETED {
            let reason = format!(
                "cannot delete the topic: the broker has reached its limit of {MAX_DELETED} deleted topics whose messages are still in the commit log; retry after retention removes those messages"
            );
            return Err(Refusal::new(Code::SYSTEM_BUSY, reason));
        }
        if !names.is_empty() {
            self.drop_topics(now, &names);
        }
        Ok(!names.is_empty())
    }

    /// Returns a topic and its pop retry topics, as far as they exist.
    pub(crate) fn with_retry_topics(&self, name: &str) -> OrdSet<String> {
        let mut names = self.owned_retry_topics(self.tables.offsets.groups_of_topic(name).map(|group| (group, name)));
        names.insert(name.into());
        names.retain(|name| self.tables.topics.get(name).is_some());
        names
    }

    pub(crate) fn delete_group(&mut self, now: Now, group: &str, with_offsets: bool) {
        if self.tables.groups.get(group).is_some() {
            self.record_change(EventKind::GroupDeleted, group, "");
        }
        self.tables.groups.remove(now.wall, group);
        self.statistics.outcomes.remove(group);
        self.clients.readers.remove(group, None);
        self.sync_lite_groups([group]);
        if with_offsets {
            self.delete_group_offsets(now, group);
        }
    }

    /// Deletes a consumer group's offsets and its pop retry topics. Otherwise a new group with the same name would
    /// receive the old retries.
    pub(crate) fn delete_group_offsets(&mut self, now: Now, group: &str) {
        let topics = self.tables.offsets.topics(group);
        let names = self.owned_retry_topics(topics.into_iter().map(|topic| (group, topic)));
        self.tables.offsets.remove_group(group);
        #[cfg(feature = "raft")]
        self.replicate_row(Row::GroupOffsetsRemoved(group.into()));
        if !names.is_empty() && self.tables.deleted.len() + names.len() <= MAX_DELETED {
            self.drop_topics(now, &names);
        }
    }

    /// Removes the named topics and all consumer offsets in them. Skips names that do not exist.
    pub(crate) fn drop_topics(&mut self, now: Now, names: &OrdSet<String>) {
        for name in names {
            let Some(key) = self.tables.topics.remove(now.wall, name) else { continue };
            // Use each queue's next offset, so that the deletion also covers messages that are in the log but not yet
            // visible to consumers.
            let queues = self.log.queues();
            let next = (0..queues.queue_count(key)).map(|id| queues.next_offset(key, id));
            self.tables.deleted.add(name, self.log.end(), next);
            self.tables.offsets.remove_topic(name);
            self.on_parent_deleted(name);
            self.report_topic_removal(name);
            self.forget_topic_metrics(name);
            self.record_change(EventKind::TopicDeleted, name, "");
            #[cfg(feature = "raft")]
            if let Some(leader) = self.replication.raft.as_mut().and_then(|node| node.serving.as_mut()) {
                leader.mark_deleted(&self.tables, name);
                leader.mark(Row::TopicRemoved(name.clone()));
            }
        }
        self.writer.mark_changed(Table::DeletedTopics);
        self.trim_deleted();
    }

    /// Raises the minimum offset of each queue of a deleted topic to the offset recorded at deletion. This also hides
    /// messages that were in the log at that time but not yet in their ConsumeQueue. Trimming cannot be undone, so a Raft
    /// node considers only committed deletions.
    pub(crate) fn trim_deleted(&mut self) {
        let deleted = &self.replication.committed_tables().unwrap_or(&self.tables).deleted;
        self.log.delete_lite_topics(deleted.positions());
        for (topic, queue_id, min) in deleted.queues() {
            let Some(key) = self.log.queues().topic_key(topic) else { continue };
            self.log.trim(key, queue_id, min);
        }
    }

    /// Marks the queues whose files the store may free once the log starts at `new_start`.
    pub(crate) fn mark_deleted_queues(&self, new_start: LogPos, queues: &mut [QueueToTrim]) {
        let Tables { topics, deleted, .. } = &self.tables;
        for QueueToTrim { topic, is_deleted, .. } in queues {
            *is_deleted = topics.get(topic).is_none()
                && !self.is_system_topic(topic)
                && !deleted.was_deleted_after(topic, new_start);
        }
    }

    /// Forgets the deleted topics whose messages have left the log.
    pub(crate) fn prune_deleted(&mut self) {
        for Tables { deleted, topics, .. } in
            self.replication.committed_tables_mut().into_iter().chain([&mut self.tables])
        {
            if deleted.prune(self.log.queues(), self.log.start(), |name| topics.get(name).is_some()) {
                self.writer.mark_changed(Table::DeletedTopics);
            }
        }
    }
}
