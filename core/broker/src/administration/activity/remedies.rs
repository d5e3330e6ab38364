//! An operator's remedies for a consumer group: skipping a blocking message, and removing an unused subscription.

use skylark_core::ids::{Call, ConnId};
use skylark_core::prelude::*;
use skylark_core::record::Record;
use skylark_core::record::failure::Cause;
use skylark_core::wire::codes::Code;
use skylark_core::wire::names::BRIDGE_GROUP_PREFIX;
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::request::{Group, QueueRef, Request};
use skylark_core::wire::types::ReadMode;
use skylark_store::{Store, Table};

use crate::state::failure::Failure;
use crate::state::tables::deleted::MAX_DELETED;
use crate::state::tables::offsets::in_flight::GroupQueue;
use crate::{Broker, HandlerResult};

impl<S: Store> Broker<S> {
    /// Makes a group's first uncommitted message in a queue a dead letter, and moves the group past it.
    pub(super) fn skip_message(
        &mut self,
        call: Call,
        queue: &GroupQueue,
        record: &Record<'_>,
    ) -> HandlerResult<S::LogSlice> {
        let (group, topic, id) = queue;
        let offset = record.queue_offset;
        let now = self.now;
        let refuse =
            |reason: &str| Err(Refusal::new(Code::ILLEGAL_OPERATION, format!("cannot skip the message: {reason}")));
        let min = self.known_bounds(self.existing_topic(topic)?.key, *id).min as i64;
        let first = self.tables.offsets.get(group, topic, *id).unwrap_or(0).max(min);
        // Beside consumers that pop, a member that pulls has a position of its own.
        let is_next = offset == first
            || self.observations.stalls.get(queue).is_some_and(|(at, _)| *at == offset)
                && self.tables.offsets.pull_start(group, topic, *id) == Some(offset);
        if self.tables.groups.get(group).is_none() {
            return refuse("the group does not exist on this broker");
        } else if self.is_broadcasting(group)
            || self.lite_progress(group, topic).is_some()
            || group.starts_with(BRIDGE_GROUP_PREFIX)
        {
            return refuse("bridges, lite groups and broadcasting groups keep their position elsewhere");
        } else if !is_next {
            return refuse(&format!("the group's next message is at offset {first}; check that one first"));
        }
        let popped = self.tables.offsets.in_flight_message(queue, offset).cloned();
        let head = self.observations.heads.get(queue).filter(|head| head.offset == offset);
        let last = popped.as_ref().and_then(|it| it.failure.clone()).unwrap_or_else(|| Failure::expired("").into());
        let error = head.and_then(|head| head.retry.as_ref()).map_or(&last.error, |(_, error)| error);
        let failure = last.with((Cause::Skipped, error));
        if !self.append_dead_letter(now, group, record, 1, Some(&failure)) {
            return refuse("the broker cannot store its dead letter now; check `skylark status`, and retry");
        }
        self.tables.offsets.count_reset();
        if let Some(message) = popped {
            self.tables.offsets.acknowledge(queue, offset, message.popped_at);
        } else if let Some(conn) = self.skipping_puller(queue) {
            self.tables.offsets.try_advance(self.config.max_offsets, group, topic, *id, offset + 1)?;
            let queue = QueueRef { topic, queue_id: *id as i32 };
            self.send_oneway(conn, &Request::Group(Group::Skip { group, queue, offset }));
        } else {
            self.tables.offsets.reset(self.config.max_offsets, group, topic, *id, offset + 1)?;
            // A blocked consumer with a full buffer does not pull. Apache's clients follow the request, and Skylark's
            // start over when their next lock renewal fails.
            _ = self.send_client_reset((group, topic), (now.wall.0, true), &[(*id, offset + 1)]);
            self.observations.head(now.mono, queue.clone(), offset).is_skipped = true;
            let queues = self.log.queues();
            let pulls: Vec<_> = self.parked.pulls.take_selected(None, &|pull| {
                *pull.group == **group && pull.source.topic_name(queues) == topic && pull.source.queue_id() == *id
            });
            self.wake_pulls(now, pulls);
        }
        self.on_queue_unblocked(now, queue);
        self.save_offsets(call)
    }

    /// Returns the member that has pulled a queue's first uncommitted message, if it can drop that message alone.
    fn skipping_puller(&self, (group, topic, id): &GroupQueue) -> Option<ConnId> {
        let conn = self.puller_of(&(group.as_str().into(), self.log.queues().topic_key(topic)?, *id))?;
        let mode = self.clients.groups.consumers(group)?.profile_of(conn)?.mode;
        let offsets = &self.tables.offsets;
        let is_pulled = offsets.pull_offset(group, topic, *id) > offsets.pull_start(group, topic, *id);
        (mode != ReadMode::Unknown && is_pulled).then_some(conn)
    }

    /// Returns whether a skip makes a member start over after the message, although it may have finished later ones.
    pub(super) fn skip_repeats(&self, queue @ (group, topic, id): &GroupQueue) -> bool {
        let key = self.log.queues().topic_key(topic);
        self.consumer_count(group) > 0
            && self.skipping_puller(queue).is_none()
            && !key.is_some_and(|key| self.clients.locks.contains(group, (key, *id)))
    }

    fn save_offsets(&mut self, call: Call) -> HandlerResult<S::LogSlice> {
        self.sync_table_versions();
        self.writer.save_now(&[Table::ConsumerOffsets]);
        self.reply_when_durable(call, Table::ConsumerOffsets)
    }

    /// Removes a group's offsets and pop retries for one topic.
    pub(crate) fn remove_subscription(&mut self, call: Call, group: &str, topic: &str) -> HandlerResult<S::LogSlice> {
        let refuse =
            |reason| Err(Refusal::new(Code::ILLEGAL_OPERATION, format!("cannot remove the offsets: {reason}")));
        if self.clients.groups.consumers(group).is_some_and(|members| members.subscription(topic).is_some()) {
            return refuse("a connected consumer subscribes to the topic; stop it first");
        } else if self.has_hold(group, topic) {
            return refuse("the group holds the topic; remove it from the attribute retention.hold first");
        } else if self.lite_progress(group, topic).is_some() {
            return refuse("they are in lite topics; delete the group instead");
        }
        let retries = self.owned_retry_topics([(group, topic)].into_iter());
        self.tables.offsets.count_reset();
        self.tables.offsets.remove_subscription(group, topic);
        self.clients.readers.remove(group, Some(topic));
        #[cfg(feature = "raft")]
        self.replicate_row(crate::state::replication::raft::pending::Row::SubscriptionRemoved((
            group.into(),
            topic.into(),
        )));
        if !retries.is_empty() && self.tables.deleted.len() + retries.len() <= MAX_DELETED {
            self.drop_topics(self.now, &retries);
        }
        self.forget_losses(&|loss| loss.group == group && loss.topic == topic);
        self.save_offsets(call)
    }
}
