//! Collects the evidence from which `skylark_admin::diagnosis` and the alert rules judge a consumer group.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `report` | a group's lag, failures and waiting retries |
//! | `loads` | the storage reads that a report needs |
//! | `inspect` | the state of one message |
//! | `remedies` | skipping a message, and removing a subscription |
//!
//! Invariant: a failed delivery counts once, when its consumer reports it or else when its invisible time ends.

mod inspect;
mod loads;
mod remedies;
mod report;
pub mod state;

use super::consume::failure::Failure;
use super::tables::offsets::in_flight::GroupQueue;
use super::tables::topics::RETRY;
use super::{Broker, HandlerResult};
use skylark_core::ids::ConnId;
use skylark_core::ordered::OrdSet;
use skylark_core::record::failure::Cause;
use skylark_core::wire::body::activity::DeliveryError;
use skylark_core::wire::names::{BRIDGE_GROUP_PREFIX, is_system_group};
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::QueueRef;
use skylark_store::Store;

/// The time without a read after which a subscription is unused, in ms. A daily job stays in use, and a forgotten group
/// does not outlast the default retention.
const UNUSED_AFTER_MS: i64 = 48 * 3_600_000;
/// The time for which a store time is kept without a request for it, in ms.
const STORE_TIME_MS: u64 = 300_000;

impl<S: Store> Broker<S> {
    pub(super) fn count_failure(&mut self, group: &str, failure: &Failure) {
        let (cause, consumer, text) = (failure.cause.name().into(), failure.consumer.clone(), failure.error.clone());
        self.statistics.outcomes.record(group, 0, Some(DeliveryError { at: self.now.wall.0, cause, consumer, text }));
    }

    /// Counts a delivery whose invisible time has ended, unless its consumer has reported it.
    pub(super) fn count_expiry(&mut self, group: &str, failure: Option<&Failure>) {
        if let Some(failure) = failure.filter(|it| !it.cause.is_reported()) {
            self.count_failure(group, failure);
        }
    }

    /// Counts a failure that an ordered or broadcasting consumer retries by itself.
    pub(super) fn report_failure(
        &mut self,
        conn: ConnId,
        group: &str,
        (queue, offset): (QueueRef<'_>, i64),
        (report, delay_ms): (&str, i64),
    ) -> HandlerResult<S::LogSlice> {
        let (key, id, _) = self.resolve_queue(queue)?;
        if self.is_member(conn, group) {
            let failure = self.expiry_on(conn, group).with(Cause::parse_report(Some(report)));
            self.count_failure(group, &failure);
            if self.clients.locks.contains(group, (key, id)) {
                let head = self.observations.head(self.now.mono, (group.into(), queue.topic.into(), id), offset);
                head.retry = Some((self.now.wall + delay_ms, failure.error));
            }
        }
        Ok(Some(Reply::Done))
    }

    /// Returns the number of a group's consumers. HTTP workers have no identity, so they count as one.
    pub(super) fn consumer_count(&self, group: &str) -> usize {
        let members = self.clients.groups.consumers(group).map_or(0, |members| members.client_ids().len());
        members + usize::from(self.observations.workers.contains_key(group))
    }

    pub(super) fn is_member(&self, conn: ConnId, group: &str) -> bool {
        self.clients.groups.consumers(group).is_some_and(|members| members.client_of(conn).is_some())
    }

    /// Returns whether this broker remembers how `group` reads `topic`.
    pub(super) fn tracks_subscription(&self, group: &str, topic: &str) -> bool {
        !(self.is_slave() || topic.starts_with(RETRY) || is_system_group(group) || self.is_broadcasting(group))
    }

    fn is_broadcasting(&self, group: &str) -> bool {
        self.clients.groups.consumers(group).is_some_and(super::clients::groups::ConsumerGroup::is_broadcasting)
    }

    pub(super) fn record_subscription(&mut self, group: &str, topic: &str, kind: &str, expression: &str) {
        if self.tracks_subscription(group, topic) {
            self.tables.offsets.record_use(self.now.wall, (group, topic), kind == "SQL92", expression);
        }
    }

    fn holds(&self, group: &str, topic: &str) -> bool {
        self.active_holds().any(|hold| hold.group == group && hold.topics.iter().any(|held| held == topic))
    }

    /// Returns whether nothing suggests that `group` still needs the messages of `topic`.
    pub(super) fn is_unused(&self, group: &str, topic: &str) -> bool {
        let (offsets, members) = (&self.tables.offsets, self.clients.groups.consumers(group));
        if topic.starts_with(RETRY) {
            let mut topics = offsets.topics(group).into_iter().filter(|topic| !topic.starts_with(RETRY)).peekable();
            return members.is_none() && topics.peek().is_some() && topics.all(|topic| self.is_unused(group, topic));
        }
        let used_at = offsets.subscriptions.get(group, topic).map_or(self.statistics.started.wall.0, |it| it.used_at);
        self.now.wall.0.saturating_sub(used_at) >= UNUSED_AFTER_MS
            && members.is_none_or(|members| members.subscription(topic).is_none())
            && offsets.queue_offsets(group, topic).is_some()
            && !group.starts_with(BRIDGE_GROUP_PREFIX)
            && !self.holds(group, topic)
    }

    /// Notes the message at which each ordered queue stands. Runs every 10 s.
    pub(super) fn observe_groups(&mut self) {
        let (offsets, now, seen) = (&self.tables.offsets, self.now.mono, &mut self.observations);
        seen.workers.retain(|_, until| *until > now);
        let mut queues = OrdSet::<GroupQueue>::new();
        let name = |key| self.log.queues().topic_name(key).into();
        queues.extend(self.clients.locks.held().map(|(group, (key, id), _)| (group.into(), name(key), id)));
        queues.extend(offsets.ordered_queues().cloned());
        queues.retain(|(group, ..)| self.clients.groups.consumers(group).is_some() || seen.workers.contains_key(group));
        seen.heads.retain(|queue, _| queues.contains(queue));
        for queue in queues {
            let (group, topic, id) = &queue;
            let (committed, head) = (offsets.get(group, topic, *id).unwrap_or(0), seen.heads.get(&queue));
            // A consumer can report a failure before it commits the previous message.
            if head.is_some_and(|it| it.retry.is_some() && it.offset >= committed)
                || offsets.has_pending_reset(group, topic, *id)
            {
                continue;
            }
            if offsets.fetched(group, topic, *id) > committed {
                seen.head(now, queue, committed);
            } else {
                seen.heads.remove(&queue);
            }
        }
        seen.store_times.retain(|_, time| now.ms_since(time.used_at) < STORE_TIME_MS);
    }
}
