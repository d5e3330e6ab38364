//! Remembers which parts of a broker's timer topic held pending records, so that a later run skips the others.
//!
//! Apache's broker also stores every pop and ack in this topic, so most of its records are delivered ones.
//!
//! Invariant: a record that a checkpoint shows as delivered is never pending again.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use skylark_core::record::Record;
use skylark_store::timer::TimerCheckpoint;

use crate::commands::migrate::inventory::Stamp;

/// The number of delivered records that cost less to read than another pull.
const MIN_GAP: i64 = 8;
/// Maximum number of saved ranges. Beyond it, ranges include larger gaps.
const MAX_RANGES: usize = 1 << 16;

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::commands::migrate) struct TimerScan {
    /// The part of the queue that has been read.
    pub(super) read: Stamp,
    /// The start, the end and the latest `TIMER_OUT_MS` of each range with pending records, in order.
    ranges: Vec<(i64, i64, i64)>,
    /// The base-2 logarithm of the factor by which the gaps within a range may exceed [`MIN_GAP`].
    #[serde(skip)]
    coarseness: u32,
}

impl TimerScan {
    pub(super) fn after(read: Stamp) -> Self {
        Self { read, ..Self::default() }
    }

    /// Returns the ranges that may still have pending records.
    pub(super) fn pending(&self, checkpoint: TimerCheckpoint) -> impl Iterator<Item = Range<i64>> {
        let is_pending = move |(_, end, out_ms): &&(i64, i64, i64)| {
            *out_ms >= checkpoint.read_time_ms || *end as u64 > checkpoint.queue_offset
        };
        self.ranges.iter().filter(is_pending).map(|(start, end, _)| *start..*end)
    }

    /// Adds the next record, with its `TIMER_OUT_MS` if it is pending.
    pub(super) fn add(&mut self, record: &Record<'_>, out_ms: Option<i64>) {
        let end = record.queue_offset + 1;
        if end > self.read.end {
            self.read.end = end;
            self.read.stored_at = record.stored_at.0;
        }
        if let Some(out_ms) = out_ms {
            self.add_pending(record.queue_offset, out_ms);
        }
    }

    fn add_pending(&mut self, offset: i64, out_ms: i64) {
        self.push((offset, offset + 1, out_ms));
        while self.ranges.len() > MAX_RANGES {
            self.coarseness += 1;
            for range in std::mem::take(&mut self.ranges) {
                self.push(range);
            }
        }
    }

    fn push(&mut self, range @ (start, end, out_ms): (i64, i64, i64)) {
        match self.ranges.last_mut().filter(|last| start - last.1 <= MIN_GAP << self.coarseness) {
            Some(last) => {
                last.1 = end;
                last.2 = last.2.max(out_ms);
            }
            None => self.ranges.push(range),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ranges_that_may_be_pending_are_read_again() {
        let mut scan = TimerScan::default();
        for (offset, out_ms) in [(0, 9_000), (3, 1_000), (100, 1_000), (200, 5_000), (300, 1_000)] {
            scan.add_pending(offset, out_ms);
        }
        let checkpoint = TimerCheckpoint { read_time_ms: 5_000, queue_offset: 300, ..TimerCheckpoint::default() };
        assert_eq!(scan.pending(checkpoint).collect::<Vec<_>>(), [0..4, 200..201, 300..301]);
    }

    #[test]
    fn many_ranges_merge_without_losing_a_record() {
        let offsets: Vec<_> = (0..MAX_RANGES as i64).flat_map(|pair| [pair * 1_000, pair * 1_000 + 50]).collect();
        let mut scan = TimerScan::default();
        for offset in &offsets {
            scan.add_pending(*offset, 1);
        }
        let ranges: Vec<_> = scan.pending(TimerCheckpoint::default()).collect();
        assert_eq!(ranges, offsets.chunks(2).map(|pair| pair[0]..pair[1] + 1).collect::<Vec<_>>());
    }
}
