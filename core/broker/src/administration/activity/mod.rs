//! Collects the evidence from which `skylark_admin::diagnosis` and the alert rules judge a consumer group.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `report` | a group's lag, failures and waiting retries |
//! | `loads` | the storage reads that a report needs |
//! | `inspect` | the state of one message |
//! | `remedies` | skipping a message, and removing a subscription |

mod inspect;
mod loads;
mod remedies;
mod report;

use skylark_core::ids::ConnId;
use skylark_core::ordered::OrdSet;
use skylark_core::record::failure::Cause;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::QueueRef;
use skylark_store::Store;

use crate::state::tables::offsets::in_flight::GroupQueue;
use crate::{Broker, HandlerResult};

/// The time for which a store time is kept without a request for it, in ms.
const STORE_TIME_MS: u64 = 300_000;

impl<S: Store> Broker<S> {
    /// Counts a failure that an ordered or broadcasting consumer retries by itself.
    pub(crate) fn report_failure(
        &mut self,
        conn: ConnId,
        group: &str,
        (queue, offset): (QueueRef<'_>, i64),
        (report, delay_ms): (&str, i64),
    ) -> HandlerResult<S::LogSlice> {
        let (key, id, _) = self.resolve_queue(queue)?;
        if self.is_member(conn, group) {
            let failure = self.expiry_on(conn, group).with(Cause::parse_report(Some(report)));
            self.count_failure(group, queue.topic, &failure);
            if self.clients.locks.contains(group, (key, id)) {
                let head = self.observations.head(self.now.mono, (group.into(), queue.topic.into(), id), offset);
                head.retry = Some((self.now.wall + delay_ms, failure.error));
            }
        }
        Ok(Some(Reply::Done))
    }

    /// Returns the number of a group's consumers. HTTP workers have no identity, so they count as one.
    pub(crate) fn consumer_count(&self, group: &str) -> usize {
        let members = self.clients.groups.consumers(group).map_or(0, |members| members.client_ids().len());
        members + usize::from(self.observations.workers.contains_key(group))
    }

    /// Notes the unordered queues in which a member has pulled messages that it has not committed.
    fn observe_stalls(&mut self) {
        let earlier = core::mem::take(&mut self.observations.stalls);
        for key in self.clients.claims.keys().chain(self.clients.pullers.keys()) {
            let group = &*key.0;
            let topic = self.log.queues().topic_name(key.1);
            let id = key.2;
            let Some(offset) = self.tables.offsets.pull_start(group, topic, id) else { continue };
            if self.tables.offsets.pull_offset(group, topic, id) > Some(offset)
                && self.puller_of(key).is_some()
                && !self.clients.locks.contains(group, (key.1, id))
            {
                let queue = (group.into(), topic.into(), id);
                let stall = earlier.get(&queue).filter(|(earlier, _)| *earlier == offset).copied();
                self.observations.stalls.insert(queue, stall.unwrap_or((offset, self.now.mono)));
            }
        }
    }

    /// Notes the message at which each queue stands. Runs every 10 s.
    pub(crate) fn observe_groups(&mut self) {
        self.observe_stalls();
        let offsets = &self.tables.offsets;
        let now = self.now.mono;
        let seen = &mut self.observations;
        seen.workers.retain(|_, until| *until > now);
        let mut queues = OrdSet::<GroupQueue>::new();
        let name = |key| self.log.queues().topic_name(key).into();
        queues.extend(self.clients.locks.held().map(|(group, (key, id), _)| (group.into(), name(key), id)));
        queues.extend(offsets.ordered_queues().cloned());
        queues.retain(|(group, ..)| self.clients.groups.consumers(group).is_some() || seen.workers.contains_key(group));
        seen.heads.retain(|queue, _| queues.contains(queue));
        for queue in queues {
            let (group, topic, id) = &queue;
            let committed = offsets.get(group, topic, *id).unwrap_or(0);
            let head = seen.heads.get(&queue);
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
