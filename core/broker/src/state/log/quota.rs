//! Frees space in a store whose browser quota is used up.
//!
//! Retention then runs often, and deletes one segment at a time. It may also end and delete the newest segment, because
//! a quota can be smaller than a segment. Claims decide as for any other deletion, and unread messages do not yield
//! to a refused write.

use super::Log;
use skylark_core::ids::LogPos;
use skylark_store::{Capacity, Store};

/// Interval between retention runs, in ms.
pub(super) const INTERVAL_MS: u64 = 1000;
/// A smaller log is not what has filled the quota, unless it is the rest of a larger one.
const MIN_DELETED_BYTES: u64 = 256 << 10;

impl<S: Store, A> Log<S, A> {
    /// Returns the start of the log that the quota asks for, if any.
    pub(super) fn plan_for_quota(&self) -> Option<LogPos> {
        let min_size = if self.start() == LogPos(0) { MIN_DELETED_BYTES } else { 1 };
        (self.store.is_over_quota() && self.size() >= min_size).then(|| self.start().plus(self.segment_size()))
    }

    /// Returns the position below which every record is visible, so that retention can find all claims.
    pub fn claims_end(&self) -> LogPos {
        let segment_end = LogPos(self.visible().0.next_multiple_of(self.segment_size()));
        let is_complete = self.visible() == self.end() || self.retention.ended_at == Some(self.visible());
        if is_complete && self.store.is_over_quota() { segment_end } else { self.visible() }
    }

    /// Returns whether the newest segment is too small to be worth copying its deferred messages.
    pub fn is_newest_segment_small(&self) -> bool {
        self.end().0 % self.segment_size() < MIN_DELETED_BYTES
    }

    /// Ends the newest segment before its deletion. The filler needs no space, because it is deleted too.
    pub fn end_newest_segment(&mut self) {
        self.retention.ended_at = Some(self.end());
        _ = self.commit_log.end_segment(|_| Capacity::Ready);
    }
}
