//! Collects the records of a queue that match a filter, for pulls and pops.
//!
//! Invariants:
//! - A scan never returns a record at or above the queue's `max` offset. A message raises `max` only once it is durable
//!   enough for consumers to see it.
//! - The next offset of a scan skips the entries that the filter rejected.

use core::ops::Range;

use crate::Broker;
use crate::state::clients::filter::Filter;
use crate::state::log::READ_AHEAD_RECORDS;
use skylark_core::ids::QueueOffset;
use skylark_core::prelude::*;
use skylark_core::record;
use skylark_store::consume_queue::{CqUnit, TopicKey};
use skylark_store::corruption::CorruptRange;
use skylark_store::{CacheMiss, ReadResult, Store};

/// Maximum number of queue entries that one scan visits, including filtered ones. Equals Java's `maxFilterMessageSize`
/// divided by the entry size of 20 bytes.
const MAX_SCAN_UNITS: u64 = 800;
/// Number of batches that one load has at most.
const READ_AHEAD_BATCHES: usize = 16;
/// Number of queue entries read at a time.
const SCAN_BATCH: usize = 64;
/// Maximum number of bytes that the SQL92 filter examines in one scan. The last message may exceed the limit.
pub(super) const MAX_FILTER_BYTES: usize = 8 << 20;

/// The most that one scan collects. The first match is always included, whatever its size.
#[derive(Clone, Copy)]
pub(crate) struct ScanLimits {
    pub messages: usize,
    pub bytes: usize,
}

impl ScanLimits {
    pub const ONE: Self = Self { messages: 1, bytes: usize::MAX };

    /// Returns the first offset of the window after that of `offset`. A load ends with its window, so that a reader who
    /// catches up with a prefetch asks for the same load.
    fn next_window(self, offset: QueueOffset) -> QueueOffset {
        let len = self.messages.saturating_mul(READ_AHEAD_BATCHES).min(READ_AHEAD_RECORDS).next_power_of_two();
        (offset | (len as u64 - 1)).saturating_add(1)
    }
}

/// The result of scanning a queue.
pub(crate) struct PullBatch<L> {
    pub slices: Vec<L>,
    pub next: QueueOffset,
    pub corrupt: Vec<CorruptRange>,
    /// Whether the scan found no message because those before `next` are no longer served.
    pub is_gap: bool,
    /// The offset after the deleted records that precede `slices`. The store deletes segments before the broker raises
    /// the queues' minimum offsets.
    pub deleted_end: Option<QueueOffset>,
}

impl<L> PullBatch<L> {
    /// Returns a batch without messages that continues at `next`.
    pub fn empty(next: QueueOffset) -> Self {
        Self { slices: Vec::new(), next, corrupt: Vec::new(), is_gap: false, deleted_end: None }
    }
}

impl<S: Store> Broker<S> {
    /// Scans a queue from `from` and collects matching records. A cache miss ends the scan early. A miss at
    /// `from` is returned as `Err`, so that the caller can load the data and retry.
    pub(crate) fn scan_queue(
        &self,
        (topic, queue_id): (TopicKey, u32),
        from: QueueOffset,
        limits: ScanLimits,
        filter: &Filter,
    ) -> Result<PullBatch<S::LogSlice>, CacheMiss> {
        let queues = self.log.queues();
        self.scan(
            from..queues.bounds(topic, queue_id).max,
            limits,
            filter,
            &mut |offset, count, units| queues.read(topic, queue_id, offset, count, units),
            |bytes, unit, offset| record::header_matches(bytes, unit.at, queue_id, offset),
        )
    }

    /// Starts to load the window after that of a reader's `next` offset, so that the disk works while the reader does.
    pub(super) fn prefetch_queue(
        &mut self,
        queue: (TopicKey, u32),
        next: QueueOffset,
        messages: usize,
        filter: &Filter,
    ) {
        // The scan ends after its first match.
        let limits = ScanLimits { messages, bytes: 0 };
        let from = limits.next_window(next);
        let is_useful = self.log.store().loads_records()
            && messages > 1
            && from < self.log.queues().bounds(queue.0, queue.1).max
            && !matches!(filter, Filter::Sql(_));
        if is_useful
            && let Err(missing @ (CacheMiss::Records(_) | CacheMiss::Units { .. })) =
                self.scan_queue(queue, from, limits, filter)
        {
            self.load_ahead(missing);
        }
    }

    /// Returns the record at an offset, or `None` if it is deleted or corrupt.
    pub(super) fn scan_one(
        &self,
        (topic, id): (TopicKey, u32),
        offset: QueueOffset,
    ) -> Result<Option<S::LogSlice>, CacheMiss> {
        let queues = self.log.queues();
        let mut batch = self.scan(
            offset.max(queues.bounds(topic, id).min)..offset + 1,
            ScanLimits::ONE,
            &Filter::All,
            &mut |offset, count, units| queues.read(topic, id, offset, count, units),
            |bytes, unit, offset| record::header_matches(bytes, unit.at, id, offset),
        )?;
        Ok(batch.slices.pop())
    }

    /// Scans the offsets `from..end` as [`Self::scan_queue`] describes. `read_units` appends up to a given number of
    /// entries, starting at a given offset. `is_expected` checks that a record is the one that its entry refers to.
    pub(super) fn scan(
        &self,
        Range { start: from, end }: Range<QueueOffset>,
        limits: ScanLimits,
        filter: &Filter,
        read_units: &mut impl FnMut(QueueOffset, usize, &mut Vec<CqUnit>) -> Result<(), CacheMiss>,
        is_expected: impl Fn(&[u8], &CqUnit, QueueOffset) -> bool,
    ) -> Result<PullBatch<S::LogSlice>, CacheMiss> {
        let mut batch = PullBatch::empty(from);
        let ahead = end.min(limits.next_window(from)).saturating_sub(from);
        let end = end.min(from.saturating_add(MAX_SCAN_UNITS));
        let mut bytes = 0;
        let mut work = 0;
        let mut units: Vec<CqUnit> = Vec::with_capacity(SCAN_BATCH.min(limits.messages));
        while batch.next < end {
            units.clear();
            if let Err(missing) = read_units(batch.next, SCAN_BATCH.min((end - batch.next) as usize), &mut units) {
                return if batch.next == from { Err(missing) } else { Ok(batch) };
            }
            if units.is_empty() {
                break;
            }
            for unit in &units {
                if unit.size == 0
                    && let Some(missing) = self.log.repair_blocking_gap()
                {
                    return if batch.next == from { Err(missing) } else { Ok(batch) };
                }
                if unit.size > 0 && filter.matches(unit.tags) {
                    let full = batch.slices.len() == limits.messages || bytes + unit.size as usize > limits.bytes;
                    if full && !batch.slices.is_empty() {
                        return Ok(batch);
                    }
                    match self.log.read(unit.at, unit.size as usize) {
                        ReadResult::Ready(slice) if is_expected(slice.as_ref(), unit, batch.next) => {
                            let (is_match, cost) = apply_sql_filter(filter, slice.as_ref());
                            if is_match {
                                batch.slices.push(slice);
                                bytes += unit.size as usize;
                            }
                            work += cost;
                        }
                        ReadResult::Missing(missing) if batch.next == from => {
                            let mut next = Vec::new();
                            _ = read_units(from, ahead as usize, &mut next);
                            return Err(self
                                .log
                                .read_ahead(missing, next.into_iter().filter(|unit| filter.matches(unit.tags))));
                        }
                        ReadResult::Trimmed if batch.slices.is_empty() => batch.deleted_end = Some(batch.next + 1),
                        ReadResult::Missing(_) | ReadResult::Trimmed => return Ok(batch),
                        // Skip a corrupt record and report its range. The next match arm silently skips a record that
                        // does not match its entry.
                        ReadResult::Corrupt => batch.corrupt.push(CorruptRange { at: unit.at, len: unit.size.into() }),
                        ReadResult::Ready(_) => {}
                    }
                }
                batch.next += 1;
                if work >= MAX_FILTER_BYTES {
                    return Ok(batch);
                }
            }
        }
        Ok(batch)
    }
}

/// Returns whether a record passes the SQL92 filter, if there is one, and the approximate number of bytes examined.
fn apply_sql_filter(filter: &Filter, bytes: &[u8]) -> (bool, usize) {
    let Filter::Sql(sql) = filter else { return (true, 0) };
    let Ok((record, _)) = record::Record::parse(bytes) else { return (false, bytes.len()) };
    (sql.matches(record.properties), sql.cost(record.properties))
}

#[cfg(test)]
mod tests {
    use super::ScanLimits;

    #[test]
    fn windows_have_a_fixed_place_and_divide_a_page_of_entries() {
        let next = |messages, offset| ScanLimits { messages, bytes: 0 }.next_window(offset);
        assert_eq!([0, 255, 256].map(|offset| next(32, offset)), [256, 256, 512]);
        assert_eq!([1, 3, usize::MAX].map(|messages| next(messages, 0)), [16, 64, 256]);
    }
}
