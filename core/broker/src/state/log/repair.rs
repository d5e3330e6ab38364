//! Tracks corrupt records that a replica may be able to repair (STO-3). A read of such a record waits, as it would for
//! slow storage.
//!
//! If no replica has an intact copy, reads skip the record, as on a standalone broker, and the repair is retried
//! periodically.

use super::Log;
use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::ordered::OrdSet;
use skylark_core::output::ServerEvent;
use skylark_core::record::{DelayLevels, Record};
use skylark_core::time::Instant;
use skylark_store::consume_queue::{CqUnit, TopicKey};
use skylark_store::corruption::CorruptRange;
use skylark_store::recovery::QueueSlot;
use skylark_store::{CacheMiss, ReadResult, Store, StoreError, StoreRequest};

/// Interval between repair rounds, in ms. Each round requests every corrupt record from a replica.
const ROUND_MS: u64 = 60_000;
/// Maximum number of corrupt records that the broker remembers as unrepairable. Once the limit is reached, reads skip
/// all corrupt records without waiting for a repair.
const MAX_LOST: usize = 1024;

/// A ConsumeQueue entry that recovery skipped because its record was corrupt.
#[derive(Debug)]
struct MissingUnit {
    topic: TopicKey,
    queue_id: u32,
    offset: QueueOffset,
    unit: CqUnit,
}

/// The state of record repairs.
#[derive(Debug, Default)]
pub struct Repairs {
    /// Whether other brokers replicate this log.
    pub(super) has_replicas: bool,
    in_flight: Option<CorruptRange>,
    /// The ConsumeQueue entry to restore when the repair in flight completes.
    unit: Option<MissingUnit>,
    /// Positions of the records for which no replica had an intact copy at the last attempt.
    lost: OrdSet<LogPos>,
    /// The state of the periodic job that repairs known corrupt ranges, as (log position reached in the current run,
    /// start time of the next run).
    round: (LogPos, Instant),
}

impl<S: Store, A> Log<S, A> {
    /// Enables the repair of corrupt records from replicas.
    pub fn enable_repairs(&mut self) {
        self.repairs.has_replicas = true;
    }

    /// Reads `len` bytes at `at`. The range must come from a ConsumeQueue entry or a record. If the record is corrupt
    /// but a replica may have an intact copy, the result is a cache miss, so that the caller waits for the repair.
    pub fn read(&self, at: LogPos, len: usize) -> ReadResult<S::LogSlice> {
        match self.store.read(at, len) {
            ReadResult::Corrupt if self.repairs.can_repair(at) => ReadResult::Missing(CacheMiss::Log { at, len }),
            ReadResult::Trimmed => self.kept().read(at, len),
            read => read,
        }
    }

    /// Returns whether the record at `at` is corrupt and a replica may have an intact copy.
    pub fn is_repairable(&self, at: LogPos, len: usize) -> bool {
        self.repairs.can_repair(at)
            && match self.store.read(at, len) {
                ReadResult::Corrupt => true,
                // `Missing` only means that the store has not loaded the record yet, so the record may still be
                // corrupt. Check the known corrupt ranges, which include those found before the last restart.
                ReadResult::Missing(_) => self.is_known_corrupt(at),
                ReadResult::Ready(_) | ReadResult::Trimmed => false,
            }
    }

    /// Returns whether `at` is in a known corrupt range.
    pub fn is_known_corrupt(&self, at: LogPos) -> bool {
        self.corrupt_ranges.iter().any(|range| range.at <= at && at < range.end())
    }

    /// Makes all records that were marked as unrepairable eligible for repair again. Called when a replica becomes
    /// reachable.
    pub fn retry_lost_records(&mut self) {
        self.repairs.lost.clear();
        self.repairs.round = (LogPos(0), Instant(0));
    }

    /// Returns the first corrupt log range or part that a replica may still repair, or `None` if there is none.
    ///
    /// If a ConsumeQueue has no entry for an offset, that message may be in this range, so the read must wait for the
    /// repair. The range is returned as a `CacheMiss`, which a read can wait on.
    pub fn repair_blocking_gap(&self) -> Option<CacheMiss> {
        let first = self.corrupt_ranges.iter().find(|range| self.is_repairable(range.at, 1));
        first.map(|range| CacheMiss::Log { at: range.at, len: 1 }).or_else(|| self.part_blocking_gap())
    }

    /// Returns the position of the next corrupt record to request from a replica. After the last corrupt range, returns
    /// `None` for `ROUND_MS` milliseconds, and then starts again at the first range.
    pub fn next_corrupt(&mut self, now: Instant) -> Option<LogPos> {
        let round = &mut self.repairs.round;
        if self.corrupt_ranges.is_empty() || round.1 > now {
            return None;
        }
        let next = self.corrupt_ranges.iter().map(|range| range.at).find(|at| *at >= round.0);
        if next.is_none() {
            *round = (LogPos(0), now.plus_ms(ROUND_MS));
        }
        next
    }

    /// Starts overwriting a corrupt record with a replica's copy. Returns `Ok(false)` if the range is not corrupt,
    /// another repair is in flight, or the log has failed. Returns a cache miss if a ConsumeQueue page must be loaded
    /// first.
    pub fn repair(&mut self, at: LogPos, record: &[u8], levels: &DelayLevels) -> Result<bool, CacheMiss> {
        let target = CorruptRange { at, len: record.len() as u64 };
        let is_corrupt = self.corrupt_ranges.iter().any(|existing| existing.at <= at && target.end() <= existing.end());
        // `corrupt_ranges` has a size limit and may omit this record, so also check the record itself.
        let is_corrupt = is_corrupt || self.is_repairable(at, record.len());
        if !is_corrupt || self.is_repairing() || self.failed {
            return Ok(false);
        }
        if let Ok((record, _)) = Record::parse(record)
            && let QueueSlot::At(queue_id, offset) = QueueSlot::of(&record)
        {
            let topic = self.queues.intern(record.topic);
            let existing = self.queues.unit(topic, queue_id, offset)?;
            if existing.is_none_or(|unit| unit.at != at) {
                // Recovery could not read the corrupt record, so the ConsumeQueue file has no entry for it. Restore the
                // entry in memory, and rebuild the file at the next startup.
                let unit = CqUnit { at, size: target.len as u32, tags: record.tag_code(levels) };
                self.repairs.unit = Some(MissingUnit { topic, queue_id, offset, unit });
                self.light.on_repair(unit, record.topic, record.properties);
                self.rebuild_on_restart();
            }
        }
        self.repairs.in_flight = Some(target);
        self.repairs.round.0 = target.end();
        self.requests.push_back(StoreRequest::Repair { at, bytes: record.into() });
        Ok(true)
    }

    /// Marks the record at `at` as unrepairable, so that reads skip it.
    pub fn mark_lost(&mut self, at: LogPos) {
        if self.repairs.lost.len() < MAX_LOST {
            self.repairs.lost.insert(at);
        }
        self.postpone_repair(at);
    }

    /// Leaves the record at `at` for the next round of background repairs.
    pub fn postpone_repair(&mut self, at: LogPos) {
        self.repairs.round.0 = self.repairs.round.0.max(at.plus(1));
    }

    /// Returns whether a repair write is in flight.
    pub fn is_repairing(&self) -> bool {
        self.repairs.in_flight.is_some()
    }

    pub(super) fn on_repaired<T>(&mut self, result: Result<Option<T>, StoreError>) {
        let unit = self.repairs.unit.take();
        match (self.repairs.in_flight.take(), result) {
            (Some(CorruptRange { at, len }), Ok(None)) => {
                self.repairs.lost.remove(&at);
                if let Some(MissingUnit { topic, queue_id, offset, unit }) = unit {
                    self.queues.fill_gap(topic, queue_id, offset, unit);
                }
                self.clear_corruption(CorruptRange { at, len });
                self.events.push_back(ServerEvent::Repaired { at, len });
            }
            (_, Err(error)) => self.fail(error),
            // The store could not overwrite the corrupt record. Reads skip it until `retry_lost_records` allows another
            // repair attempt.
            (Some(CorruptRange { at, .. }), Ok(_)) => self.mark_lost(at),
            (None, Ok(_)) => {}
        }
    }
}

impl Repairs {
    /// Stops tracking the unrepairable records before the new log start.
    pub fn trim(&mut self, start: LogPos) {
        self.lost.remove_below(&start);
    }

    fn can_repair(&self, at: LogPos) -> bool {
        self.has_replicas && self.lost.len() < MAX_LOST && !self.lost.contains(&at)
    }
}
