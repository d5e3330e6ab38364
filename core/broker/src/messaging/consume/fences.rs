//! Keeps an ordered group from reading a key's newer messages before its older ones, if the key has changed queues.
//!
//! A *fence* is the time at which a topic's keys moved. An ordered group reads past a fence only after it has finished the
//! earlier messages of every queue. Those can be on other brokers, so the driver checks that.
//!
//! Invariant: a message waits only for messages with an earlier store time, so fences cause no deadlock.

use skylark_core::catalog::HAS_CATALOG;
use skylark_core::ids::QueueOffset;
use skylark_core::ordered::OrdMap;
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::record::queue_offset;
use skylark_core::time::{Now, Unix};
use skylark_core::topic_attributes::TopicType;
use skylark_core::wire::body::transfer::fences;
use skylark_core::wire::request::Boundary;
use skylark_store::consume_queue::TopicKey;
use skylark_store::{CacheMiss, Store};

use super::scan::PullBatch;
use crate::Broker;
use crate::state::parked::fences::FenceCheck;
use crate::state::parked::pops::{HeldPop, PopKind};
use crate::state::parked::pulls::HeldPull;
use crate::state::source::Source;
use crate::state::tables::topics::Topic;

/// The time for which a request waits at a fence, in ms. A pull consumer then repeats it with its latest commit.
pub(super) const RETRY_MS: u64 = 200;
/// The time for which the result of a check is valid, in ms. It is short, because a consumer can seek.
const RESULT_MS: u64 = 1000;
/// The end of a read that no fence limits.
const UNLIMITED: QueueOffset = i64::MAX as QueueOffset;

impl<L: AsRef<[u8]>> PullBatch<L> {
    /// Drops the part of the batch that is past the offset of a fence.
    pub(super) fn stop_at(&mut self, fence: QueueOffset) {
        if HAS_CATALOG && self.next > fence && !self.is_gap && self.deleted_end.is_none() {
            self.slices.retain(|slice| queue_offset(slice.as_ref()) < fence as i64);
            self.next = fence;
        }
    }
}

impl<S: Store> Broker<S> {
    /// Returns the offset at which a pull must stop. The pull must wait if that is its own `offset`.
    pub(super) fn fence_for_pull(&mut self, pull: &HeldPull, offset: i64) -> Result<QueueOffset, CacheMiss> {
        let Source::Queue(key, id) = pull.source else { return Ok(UNLIMITED) };
        let Some(Topic { config, policy, .. }) = self.fenced_topic(key) else { return Ok(UNLIMITED) };
        let is_ordered = config.order
            || policy.message_type == Some(TopicType::Fifo)
            || self.clients.locks.has_any(self.now.mono, &pull.group);
        // Only a group that shares all queues among its members can finish them.
        let members = self.clients.groups.consumers(&pull.group);
        let reads_all = members.is_some_and(|it| !it.is_broadcasting() && it.subscription(&config.name).is_some());
        if is_ordered && reads_all { self.next_fence(&pull.group, (key, id), offset) } else { Ok(UNLIMITED) }
    }

    /// Like [`Self::fence_for_pull`], for one queue of a pop.
    pub(super) fn fence_for_pop(
        &mut self,
        pop: &HeldPop,
        queue: (TopicKey, u32),
        offset: i64,
    ) -> Result<QueueOffset, CacheMiss> {
        let is_fenced = pop.order.is_some() && pop.kind != PopKind::Peek && self.fenced_topic(queue.0).is_some();
        if is_fenced { self.next_fence(&pop.group, queue, offset) } else { Ok(UNLIMITED) }
    }

    #[inline]
    fn fenced_topic(&self, key: TopicKey) -> Option<&Topic> {
        if !HAS_CATALOG || !self.config.checks_fences {
            return None;
        }
        self.tables.topics.get(self.log.queues().topic_name(key)).filter(|topic| topic.policy.has_fences)
    }

    fn next_fence(&mut self, group: &str, (key, id): (TopicKey, u32), offset: i64) -> Result<QueueOffset, CacheMiss> {
        let stored = self.log.queues().range(key, id);
        let offset = QueueOffset::try_from(offset).ok().filter(|it| (stored.start..=stored.end).contains(it));
        let (Some(topic), Some(offset)) = (self.fenced_topic(key), offset) else { return Ok(UNLIMITED) };
        let previous = if offset > stored.start { self.log.stored_at(key, id, offset - 1)? } else { None };
        let ahead: Vec<_> = fences(&topic.config.attributes).filter(|fence| previous < Some(*fence)).collect();
        if ahead.is_empty() || stored.is_empty() {
            return Ok(UNLIMITED);
        }
        if offset == stored.end {
            // Other queues may wait for the commit, which a long poll would delay.
            let is_committed = self.tables.offsets.get(group, &topic.config.name, id) >= Some(offset as i64);
            return Ok(if is_committed { UNLIMITED } else { offset });
        }
        let next = self.log.stored_at(key, id, offset)?.or(previous);
        let (reached, later) = ahead.split_at(ahead.partition_point(|fence| Some(*fence) <= next));
        if let Some(&at) = reached.last() {
            let check = FenceCheck {
                group: group.into(),
                topic: topic.config.name.clone(),
                at,
                is_retained: self.now.wall - at <= topic.policy.retention().max_age_ms(self.default_retention_ms()),
                epoch: self.tables.offsets.epoch,
            };
            if !self.parked.fences.is_passed(self.now.mono, &check) && !self.has_committed_past(group, topic, at) {
                if self.parked.fences.request(check) {
                    self.out.push_back(Output::Event(ServerEvent::FenceReached));
                }
                return Ok(offset);
            }
        }
        let Some(&fence) = later.first() else { return Ok(UNLIMITED) };
        let end = self.log.offset_at((key, id), fence, Boundary::Lower, &mut OrdMap::new())?;
        Ok((end as QueueOffset).max(offset + 1))
    }

    /// Returns whether a group has committed a message from after a fence, so that it has passed that fence before.
    fn has_committed_past(&self, group: &str, Topic { config, key, .. }: &Topic, fence: Unix) -> bool {
        let last_committed = |id| {
            let offset = self.tables.offsets.get(group, &config.name, id)?.checked_sub(1)?;
            let offset = QueueOffset::try_from(offset).ok().filter(|it| self.log.queues().range(*key, id).contains(it));
            self.log.stored_at(*key, id, offset?).ok()?
        };
        (0..config.read_queues as u32).any(|id| last_committed(id) >= Some(fence))
    }

    /// Returns the checks that the driver must run after [`ServerEvent::FenceReached`].
    pub fn take_fence_checks(&mut self) -> Vec<FenceCheck> {
        self.parked.fences.take_requested()
    }

    /// Lets a group read on, because it has finished the messages before a fence on every broker.
    pub fn handle_fence_passed(&mut self, now: Now, check: FenceCheck) {
        self.parked.fences.pass(now.mono, check, now.mono.plus_ms(RESULT_MS));
    }
}
