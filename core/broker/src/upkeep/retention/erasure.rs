//! Gives the bytes of deleted and expired messages a deadline, however little the log grows (DUR-14).
//!
//! A master closes its newest segment once that is older than `fileReservedTime`, so that it can expire. The segments of a
//! JavaScript broker do not expire. It deletes an old one if the log may have such bytes, and keeps all other messages.

use skylark_core::ids::LogPos;
use skylark_core::record::Record;
use skylark_core::time::{Now, Unix};
use skylark_store::Store;

use crate::Broker;
use crate::state::log::{AppendError, PlannedDeletion};

#[derive(Debug, Default)]
pub(super) struct Erasure {
    /// The start of the segment whose age counts, and the time of its first record.
    opened: Option<(LogPos, Unix)>,
    /// The start of a segment whose closing waits for a preallocation.
    pub closing: Option<LogPos>,
}

impl<S: Store> Broker<S> {
    /// Closes or plans to delete a segment that is old enough.
    pub(super) fn plan_erasure(&mut self, now: Now, plan: &mut PlannedDeletion) {
        let expires = self.config.retention.expires;
        let newest = self.segment_start(self.log.end());
        // Only a retention permits the format of kept messages.
        let can_keep = self.tables.topics.has_retentions() && self.replicas_can_keep() && !self.is_slave();
        if !expires && !can_keep {
            return;
        }
        let segment = if expires { newest } else { self.log.start() };
        let Some(age) = self.opened_at(now, segment).map(|at| now.wall - at) else { return };
        if age < self.config.retention.reserved_ms().max(self.config.retention.min_open_ms)
            || !expires && !self.may_have_dead_bytes(age)
        {
            return;
        }
        if segment == newest {
            self.retention.erasure.closing = Some(segment);
            self.close_segment(now);
        } else {
            plan.for_age = plan.for_age.max(self.log.segment_end(segment));
        }
    }

    /// Returns the time at which a segment got its first record, unless that record must be loaded first.
    fn opened_at(&mut self, now: Now, segment: LogPos) -> Option<Unix> {
        let at = match self.retention.erasure.opened {
            _ if segment >= self.log.visible() => now.wall,
            Some((known, at)) if known == segment => at,
            // The store time of a moved message would make a new segment look old.
            Some(_) if self.config.retention.expires => now.wall,
            _ => {
                let slice = self.log.record_at(segment).map_err(|missing| self.load(missing)).ok()?;
                let stored_at = slice.and_then(|slice| Some(Record::parse(slice.as_ref()).ok()?.0.stored_at));
                stored_at.map_or(now.wall, |at| at.min(now.wall))
            }
        };
        self.retention.erasure.opened = Some((segment, at));
        Some(at)
    }

    /// Returns whether a log whose first record is `age` ms old may have deleted or expired messages.
    fn may_have_dead_bytes(&self, age: i64) -> bool {
        let tables = self.committed_tables();
        let queues = self.log.queues();
        tables.deleted.positions().any(|(_, at)| at > self.log.start())
            || tables.topics.after(None).filter(|topic| topic.policy.reserve_ms.is_some_and(|ms| ms < age)).any(
                |topic| (0..queues.queue_count(topic.key)).any(|id| !queues.logged_range(topic.key, id).is_empty()),
            )
    }

    /// Closes the segment that is due. If that is impossible, a later run tries again.
    pub(super) fn close_segment(&mut self, now: Now) {
        let segment = self.retention.erasure.closing.take();
        let can_close = segment == Some(self.segment_start(self.log.end()))
            && !(self.is_slave() || self.stopping || self.log.has_failed() || self.is_transferring_leadership())
            && self.log.has_room_for_segment();
        if can_close && self.log.close_segment(&self.config, now.wall) == Err(AppendError::Preallocating) {
            self.retention.erasure.closing = segment;
        }
    }
}
