//! Closes a segment before it is full.
//!
//! The filler then pads most of the segment. A long padding is neither preallocated nor sent to a replica, and is no lag.

use skylark_core::config::BrokerConfig;
use skylark_core::ids::LogPos;
use skylark_core::prelude::*;
use skylark_core::record::{NewRecord, sys_flag};
use skylark_core::time::Unix;
use skylark_store::commit_log::FILLER_LEN;
use skylark_store::{Capacity, Store};

use super::preallocate::MIN_AHEAD_BYTES;
use super::{AppendError, Log};

/// The topic of the record that follows a closed segment. The record is in no queue, like that of a rolled-back transaction.
const SEGMENT_TOPIC: &str = "rmq_sys_SEGMENT";
/// The space for that record and for the end of its Raft entry.
const OPENING_BYTES: usize = 4096;
/// The free disk space that a closing needs at most, if the padding takes none.
const MIN_FREE_BYTES: u64 = 256 << 20;

impl<S: Store, A> Log<S, A> {
    /// Returns the end of the segment that contains `at`.
    pub fn segment_end(&self, at: LogPos) -> LogPos {
        LogPos(at.0 - at.0 % self.segment_size()).plus(self.segment_size())
    }

    /// Returns whether a new segment fits without a deletion for space.
    pub fn has_room_for_segment(&self) -> bool {
        let min_free =
            (2 * self.segment_size()).min(if self.store.skips_padding() { MIN_FREE_BYTES } else { u64::MAX });
        let size = self.segment_end(self.end()).0 - self.start().0 + self.segment_size();
        (self.cap.limit == 0 || size <= self.cap.limit)
            && !self.retention.full
            && !self.store.is_over_quota()
            && self.disk_space()[0].is_none_or(|disk| disk.free >= min_free)
    }

    /// Ends the newest segment, and starts the next one with a record, because retention keeps the segment of the last one.
    pub fn close_segment(&mut self, config: &BrokerConfig, now: Unix) -> Result<(), AppendError> {
        self.check_appendable(0)?;
        self.check_capacity_after_filler(self.end(), OPENING_BYTES)?;
        self.commit_log.end_segment(|_| Capacity::Ready).map_err(|capacity| self.on_no_capacity(0, capacity))?;
        let record = NewRecord::internal(SEGMENT_TOPIC, config.host, now);
        let mut bytes = Vec::new();
        NewRecord { sys_flag: sys_flag::TRANSACTION_ROLLBACK, ..record }.write(self.end(), &mut bytes);
        self.append_replicated(config, &bytes).map(drop).map_err(|_| AppendError::Failed)
    }

    /// Checks that the log can take a filler at `at`, and `len` bytes in the next segment.
    pub fn check_capacity_after_filler(&mut self, at: LogPos, len: usize) -> Result<(), AppendError> {
        if self.store.capacity(at.plus(FILLER_LEN)) == Capacity::Ready {
            self.skip_padding(at);
        }
        match self.store.capacity(self.segment_end(at).plus(len as u64 + FILLER_LEN)) {
            Capacity::Ready => Ok(()),
            capacity => Err(self.on_no_capacity(len, capacity)),
        }
    }

    /// Records the padding of a filler at `at`, unless the usual preallocation covers it.
    pub(super) fn skip_padding(&mut self, at: LogPos) {
        let end = self.segment_end(at);
        if end.0 - at.0 > MIN_AHEAD_BYTES / 2 {
            self.padding = at..end;
        }
    }

    /// Returns the distance from `end` at which a replica lacks `bytes` bytes other than padding.
    pub fn padded_lag(&self, end: LogPos, bytes: u64) -> u64 {
        let is_recent = (self.padding.end..self.padding.end.plus(bytes)).contains(&end);
        if is_recent { bytes + (self.padding.end.0 - self.padding.start.0) } else { bytes }
    }
}
