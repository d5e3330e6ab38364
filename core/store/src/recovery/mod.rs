//! Store recovery, which finds the end of the log and makes the ConsumeQueues consistent with it.
//!
//! [`Recovery`] is a sans-I/O state machine. The driver calls [`Recovery::step`], performs the I/O, and passes the
//! result to a `handle_*` method. After [`RecoveryStep::Finished`] it calls [`Recovery::finish`]. Recovery writes only
//! the queue files, which can always be rebuilt, so it can be interrupted at any step and restarted (STO-6).
//!
//! Recovery trusts the queue files up to the checkpoint's position. It scans the log from there and adds each record to
//! its queue again. If there is no valid checkpoint, or its digest does not match the queue files, recovery scans the
//! whole log and rebuilds all queues (STO-4).
//!
//! Recovery classifies an invalid record by whether it had been flushed (STO-3). The checkpoint records how far the log
//! was flushed, and so does the flush trailer, a marker that follows a write. Recovery takes the highest such position
//! from the checkpoint, from the trailers after the record, and from the backend's flush mark.
//! - A record above that position is a torn tail (an incomplete write). The log ends before it.
//! - A record below that position is corrupt. Recovery reports the range, resumes at the next valid record, and drops
//!   no later data.
//! - Without a valid checkpoint, the record also counts as corrupt if any valid record follows it.
//!
//! The light index is restored first. It is rebuilt whenever the queues are, and an invalid block causes a rebuild too.
//!
//! A known corrupt range stays in the recovery report until retention deletes it or a scan finds it valid.

pub(super) mod check;
mod queue_ends;
mod scan;
#[cfg(test)]
mod tests;

use alloc::collections::VecDeque;
use core::ops::Range;

use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::ordered::OrdSet;
use skylark_core::prelude::*;
use skylark_core::record::DelayLevels;
use skylark_core::record::delivery::Delivery;
use skylark_core::time::Unix;

use super::checkpoint::{self, Checkpoint};
use super::consume_queue::{ConsumeQueues, CqUnit, MAX_QUEUES, TopicKey};
use super::corruption::CorruptRange;
use super::dedup::{DedupWindow, MAX_RESTORED_BYTES};
use super::light::replay::Replay;
use super::light::{LightQueues, LightWrite};
use super::trailer::TailScan;
use super::{CacheMiss, StoreError, UnitRun};
pub use check::{Probe, QueueSlot, probe};
use queue_ends::EndSearch;

/// Read size of the log scan, in bytes.
const WINDOW: usize = 1 << 20;
/// Read size in bytes after a larger read has failed. If this read also fails, the sector is skipped.
const SECTOR: usize = 4096;
/// Number of unsaved ConsumeQueue entries that triggers a save.
const SAVE_THRESHOLD: usize = 64 << 10;
/// Maximum number of unsaved ConsumeQueue entries to keep in memory while the disk is full (about 100 MB).
const MAX_UNSAVED: usize = 4 << 20;
/// Maximum number of deliveries that recovery reports. The limit exceeds what fits between two checkpoints, so only a
/// scan of the whole log reaches it, and the saved delivery progress covers the older deliveries.
const MAX_DELIVERIES: usize = 1 << 21;

/// Exclusive upper limit for queue offsets. The file position of a larger offset could overflow.
pub const MAX_OFFSET: u64 = i64::MAX as u64 / 32;

/// The unverified contents of a store, as listed by the backend.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreInventory {
    /// Size of a log segment, in bytes.
    pub segment: u64,
    /// A range that covers all stored log data. It starts at the first segment and may extend beyond the real end of
    /// the log. Only zeros follow it.
    pub log: Range<LogPos>,
    /// The content of the checkpoint file, or of its backup if the file is missing.
    pub checkpoint: Option<Vec<u8>>,
    /// The queues that have files, in any order.
    pub queues: Vec<QueueInventory>,
    /// A range that covers the stored light index.
    pub light: Range<u64>,
    /// Whether the last shutdown was clean, which means that there is no `abort` file.
    pub clean: bool,
}

/// A queue that has files in the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueInventory {
    pub topic: String,
    pub queue_id: u32,
    /// A range that covers the offsets of all entries in the queue's files. It may be wider than necessary. The files
    /// hold only zeros outside it.
    pub units: Range<QueueOffset>,
}

/// The next action that the caller must perform to continue recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecoveryStep {
    /// The caller must read this data from storage and pass it to [`Recovery::handle_loaded`]. Unwritten bytes must
    /// read as zeros.
    Load(CacheMiss),
    /// The caller must write these ConsumeQueue entries and light index blocks, and then call
    /// [`Recovery::handle_saved`]. No flush is needed.
    Save(Vec<UnitRun>, LightWrite),
    /// Recovery is complete. Call [`Recovery::finish`].
    Finished,
}

/// The progress of a recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecoveryProgress {
    /// Number of log bytes scanned so far.
    pub scanned: u64,
    /// Upper bound on the number of log bytes to scan.
    pub total: u64,
    /// Number of queues examined so far.
    pub queues: usize,
    /// Total number of queues.
    pub queues_total: usize,
}

/// Entries in a queue file that have no record in the log and must be zeroed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StaleUnits {
    pub topic: String,
    pub queue_id: u32,
    /// The queue offsets of the ConsumeQueue entries to overwrite with zeros.
    pub units: Range<QueueOffset>,
}

/// A summary of a recovery, for operators.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// Whether the last shutdown was clean.
    pub clean: bool,
    /// The position at which the log scan started.
    pub scanned_from: LogPos,
    /// Number of messages that recovery added to ConsumeQueues while scanning the log.
    pub messages: u64,
    /// Whether all queues were rebuilt from the log.
    pub rebuilt: bool,
    /// Whether a torn record was truncated from the end of the log.
    pub torn: bool,
    /// Whether the backend of a Raft node knows that the log was once flushed beyond its current end.
    pub has_lost_tail: bool,
    /// The corrupt ranges of the flushed log (STO-3), in log order, including those that were detected before this
    /// recovery.
    pub corrupt: Vec<CorruptRange>,
    /// Number of intact records that fit in no queue because their topic, queue id or offset is invalid.
    pub invalid_records: u64,
}

/// The result of a recovery.
///
/// Before it writes new data, the driver must take these steps in order:
///
/// 1. Overwrite the ranges in `must_zero` and `stale` with zeros.
/// 2. Flush (STO-5).
/// 3. Write `checkpoint`, unless [`RecoveredStore::defers_checkpoint`] returns `true`.
#[derive(Debug)]
pub struct RecoveredStore {
    /// Size of a log segment, in bytes.
    pub segment: u64,
    /// The first retained log position.
    pub first: LogPos,
    /// The end of the log, where the next record is appended.
    pub end: LogPos,
    /// Position of the last message, if there is one.
    pub last: Option<LogPos>,
    /// The ConsumeQueues, complete up to log position `end`. If a topic has a queue here but is missing from the topic
    /// table, the broker must recreate the topic.
    ///
    /// If the disk was full during recovery, some queue entries exist only in memory.
    pub queues: ConsumeQueues,
    /// The light queues, as complete as `queues`.
    pub light: LightQueues,
    /// Messages that are not in their ConsumeQueues yet, because Raft may not have committed them. See
    /// [`Recovery::with_raft`].
    pub undispatched: Vec<Undispatched>,
    /// The deliveries of deferred messages in the scanned part of the log, each with the end position of its record.
    pub deliveries: VecDeque<(LogPos, Delivery)>,
    pub dedup: DedupWindow,
    /// A range after the end of the log that the backend must zero, because it holds garbage that could be mistaken for
    /// records.
    pub must_zero: Option<Range<LogPos>>,
    /// Entries in the ConsumeQueue files that have no record in the log. The backend must zero them, so that they are
    /// not mistaken for valid entries.
    pub stale: Vec<StaleUnits>,
    /// The checkpoint to write once everything is flushed.
    pub checkpoint: Checkpoint,
    /// Set by the driver if the store has no checkpoint, and the disk had no space for one.
    pub lacks_checkpoint: bool,
    pub report: RecoveryReport,
}

impl RecoveredStore {
    /// Returns whether `checkpoint` becomes valid only after the broker has saved state that recovery derived from the
    /// log: ConsumeQueue entries that did not fit on the disk, or the progress of deliveries.
    pub fn defers_checkpoint(&self) -> bool {
        self.queues.unsaved() + self.light.unsaved() > 0
            || self.deliveries.front().is_some_and(|(end, _)| *end <= self.checkpoint.queues)
    }

    /// Returns an empty store. If `on_disk` is `false`, all ConsumeQueue entries stay in memory (see
    /// [`ConsumeQueues::new`]).
    pub fn empty(segment: u64, on_disk: bool) -> Self {
        Self::empty_from(LogPos(0), segment, on_disk)
    }

    /// Returns an empty store whose log starts at `at`, which must be the start of a segment.
    pub fn empty_from(at: LogPos, segment: u64, on_disk: bool) -> Self {
        Self {
            segment,
            first: at,
            end: at,
            last: None,
            queues: ConsumeQueues::new(on_disk),
            light: LightQueues::new(segment, at, on_disk),
            undispatched: Vec::new(),
            deliveries: VecDeque::new(),
            dedup: DedupWindow::default(),
            must_zero: None,
            stale: Vec::new(),
            checkpoint: Checkpoint::default(),
            lacks_checkpoint: false,
            report: RecoveryReport { clean: true, ..RecoveryReport::default() },
        }
    }
}

/// A message that is in the commit log but not yet in its ConsumeQueue, so consumers cannot see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Undispatched {
    /// The entry to add to the queue.
    pub unit: CqUnit,
    pub topic: TopicKey,
    pub queue_id: u32,
    pub offset: QueueOffset,
    /// Store time of the message.
    pub stored: Unix,
}

/// The error for a store whose format version only a newer release supports. The store must not be modified (STO-7).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnsupportedVersion(pub u32);

#[derive(Debug, PartialEq, Eq)]
enum Stage {
    QueueEnds(EndSearch),
    /// Recovery reads the log before `trusted_end` from this position, to restore the deduplication window.
    Window(LogPos),
    Log,
    /// Recovery found an invalid record and must decide whether it is a torn write or corruption. It searches from this
    /// position for flush trailers, small markers that record how far the log was flushed.
    Trailers(LogPos),
    Finished,
}

/// The recovery state machine.
#[derive(Debug)]
pub struct Recovery {
    inventory: StoreInventory,
    checkpoint: Option<Checkpoint>,
    stage: Stage,
    /// Recovery trusts the ConsumeQueue entries of records below this log position, and scans the log from here on.
    trusted_end: LogPos,
    queues: ConsumeQueues,
    light: LightQueues,
    /// The read of the stored light index, which precedes the current stage.
    replay: Option<Replay>,
    seed: u64,
    /// For each queue in `inventory`: the offset after the last non-zero entry found so far in its ConsumeQueue files.
    written_ends: Vec<QueueOffset>,
    /// Indexes into `inventory.queues` of the queues whose offset range was restored from their files.
    restored: OrdSet<usize>,
    /// The current position of the log scan.
    pos: LogPos,
    /// Number of bytes to read at `pos`.
    read_len: usize,
    /// Start of the invalid range, while the scan is searching for the next valid record.
    invalid_from: Option<LogPos>,
    /// Whether a large read has just failed, so that the next read covers only one sector.
    sector_retry: bool,
    /// Whether the last save failed because the disk was full.
    disk_full: bool,
    /// Whether the queues are being rebuilt, in which case no entry in their files is trusted.
    rebuild: bool,
    /// The result of searching the end of the log for flush trailers, the markers that record how far the log was
    /// flushed. `None` until the search has run. It starts at the first invalid record after the checkpoint's flushed
    /// position.
    tail: Option<TailScan>,
    /// See [`Self::with_flush_mark`].
    flush_mark: LogPos,
    last_stored: i64,
    last: Option<LogPos>,
    levels: DelayLevels,
    raft: bool,
    undispatched: Vec<Undispatched>,
    deliveries: VecDeque<(LogPos, Delivery)>,
    dedup: DedupWindow,
    report: RecoveryReport,
}

impl Recovery {
    /// Starts recovering the store that `inventory` describes.
    pub fn new(mut inventory: StoreInventory) -> Result<Self, UnsupportedVersion> {
        // Memory use grows with the largest queue id, so ignore invalid ids.
        inventory.queues.retain(|queue| queue.queue_id < MAX_QUEUES);
        let (checkpoint, corrupt) = match inventory.checkpoint.as_deref().map(Checkpoint::decode) {
            Some(checkpoint::CheckpointFile::Valid(this, corrupt)) => (Some(this), corrupt),
            Some(checkpoint::CheckpointFile::UnsupportedVersion(version)) => return Err(UnsupportedVersion(version)),
            Some(checkpoint::CheckpointFile::Unknown) | None => (None, Vec::new()),
        };
        let mut this = Self {
            trusted_end: inventory.log.start,
            checkpoint,
            stage: Stage::Finished,
            queues: ConsumeQueues::new(true),
            light: LightQueues::new(inventory.segment, inventory.log.start, true),
            replay: None,
            seed: 0,
            written_ends: Vec::new(),
            restored: OrdSet::new(),
            pos: inventory.log.start,
            read_len: WINDOW,
            invalid_from: None,
            sector_retry: false,
            disk_full: false,
            rebuild: false,
            tail: None,
            flush_mark: LogPos(0),
            last_stored: checkpoint.map_or(0, |c| c.log_time_ms),
            last: None,
            report: RecoveryReport { clean: inventory.clean, corrupt, ..RecoveryReport::default() },
            levels: DelayLevels::default(),
            raft: false,
            undispatched: Vec::new(),
            deliveries: VecDeque::new(),
            dedup: DedupWindow::default(),
            inventory,
        };
        // The checkpoint is of no use if it does not describe the stored light index.
        let stored = &this.inventory.light;
        let matches_index = |checkpoint: &Checkpoint| {
            checkpoint.light.map_or(stored.is_empty(), |light| stored.start <= light.start || light.start == light.end)
        };
        match checkpoint.filter(matches_index) {
            Some(checkpoint) => {
                this.trusted_end = checkpoint.queues.max(this.inventory.log.start);
                this.replay = checkpoint.light.map(|light| Replay::resume(&mut this.light, light, checkpoint.queues));
                this.start_end_search(false);
            }
            None => this.rebuild(),
        }
        Ok(this)
    }

    /// Sets the broker's delay levels, if they differ from the defaults. Recovery needs them because the ConsumeQueue
    /// entry of a delay-level message stores the message's due time.
    #[must_use]
    pub fn with_levels(self, levels: DelayLevels) -> Self {
        Self { levels, ..self }
    }

    /// Sets whether the broker is a Raft node. If so, messages after the checkpoint may be uncommitted, and recovery
    /// returns them in [`RecoveredStore::undispatched`] instead of adding them to the queues.
    #[must_use]
    pub fn with_raft(self, raft: bool) -> Self {
        Self { raft, ..self }
    }

    /// Sets the position that the backend recorded after its last flush. Unlike a trailer, it covers the last batch.
    #[must_use]
    pub fn with_flush_mark(self, flush_mark: LogPos) -> Self {
        Self { flush_mark, ..self }
    }

    /// Sets the start of the deduplication window, if the backend has saved it. The checkpoint's `dedup_bytes` must
    /// cover only the rest.
    #[must_use]
    pub fn with_window(self, dedup: DedupWindow) -> Self {
        if self.rebuild { self } else { Self { dedup, ..self } }
    }

    /// Sets the seed for hashing the names of light queues.
    #[must_use]
    pub fn with_seed(mut self, seed: u64) -> Self {
        self.light.set_seed(seed);
        Self { seed, ..self }
    }

    /// Returns the next action. The driver must complete it before calling this method again.
    pub fn step(&mut self) -> RecoveryStep {
        match self.replay.as_ref().and_then(Replay::next_load) {
            Some(load) => return RecoveryStep::Load(CacheMiss::Light(load)),
            None => self.replay = None,
        }
        match &self.stage {
            Stage::QueueEnds(search) => RecoveryStep::Load(search.next_load(&self.inventory)),
            Stage::Finished | Stage::Log if self.needs_save() => {
                RecoveryStep::Save(self.queues.poll_save(), self.light.poll_save())
            }
            Stage::Window(at) => RecoveryStep::Load(CacheMiss::Log { at: *at, len: self.window_read_len(*at) }),
            Stage::Log => {
                let len = (self.read_len as u64).min(self.segment_rest()) as usize;
                RecoveryStep::Load(CacheMiss::Log { at: self.pos, len })
            }
            Stage::Trailers(from) => {
                RecoveryStep::Load(CacheMiss::Log { at: *from, len: self.trailer_read_len(*from) })
            }
            Stage::Finished => RecoveryStep::Finished,
        }
    }

    fn unsaved(&self) -> usize {
        self.queues.unsaved() + self.light.unsaved()
    }

    fn needs_save(&self) -> bool {
        let unsaved = self.unsaved();
        if self.disk_full {
            unsaved >= MAX_UNSAVED
        } else {
            unsaved >= SAVE_THRESHOLD || self.stage == Stage::Finished && unsaved > 0
        }
    }

    /// Handles the result of a [`RecoveryStep::Load`].
    pub fn handle_loaded(&mut self, loaded: Result<&[u8], StoreError>) {
        if let Some(replay) = &mut self.replay {
            if !replay.handle_loaded(&mut self.light, loaded.ok()) {
                self.rebuild();
            }
            return;
        }
        match (&self.stage, loaded) {
            (Stage::QueueEnds(_), Ok(bytes)) => self.on_units_loaded(bytes),
            (Stage::QueueEnds(search), Err(_)) if search.deleted_only => self.skip_unreadable_queue(search.queue),
            // If a queue file cannot be read, rebuild all queues from the log.
            (Stage::QueueEnds(_), Err(_)) => self.rebuild(),
            (Stage::Window(at), loaded) => self.scan_window(*at, loaded.unwrap_or_default()),
            (Stage::Log, Ok(bytes)) => {
                self.scan(bytes);
                self.check_scan_end();
            }
            (Stage::Log, Err(_)) => {
                self.on_read_error();
                self.check_scan_end();
            }
            (Stage::Trailers(from), loaded) => self.on_tail_loaded(*from, loaded.ok()),
            (Stage::Finished, _) => {}
        }
    }

    /// Handles a completed [`RecoveryStep::Save`].
    pub fn handle_saved(&mut self) {
        self.queues.on_saved();
        self.light.on_saved(true);
        self.disk_full = false;
    }

    /// Handles a [`RecoveryStep::Save`] that failed because the disk is full. The entries stay in memory for the broker
    /// to save later, so existing messages remain readable. Returns `false` if there are too many to keep in memory.
    #[must_use]
    pub fn handle_disk_full(&mut self) -> bool {
        self.queues.on_save_failed();
        self.light.on_saved(false);
        self.disk_full = true;
        self.unsaved() < MAX_UNSAVED
    }

    pub fn progress(&self) -> RecoveryProgress {
        let examined = match &self.stage {
            Stage::QueueEnds(search) => search.queue,
            _ => self.inventory.queues.len(),
        };
        RecoveryProgress {
            scanned: self.pos.0 - self.report.scanned_from.0.min(self.pos.0),
            total: self.inventory.log.end.0.max(self.pos.0) - self.report.scanned_from.0.min(self.pos.0),
            queues: examined,
            queues_total: self.inventory.queues.len(),
        }
    }

    /// Returns the result. Call this after [`RecoveryStep::Finished`].
    pub fn finish(mut self) -> RecoveredStore {
        let end = self.pos;
        debug_assert!(self.trusted_end <= end, "recovery truncates the checkpointed log at {end:?}");
        debug_assert!(self.report.corrupt.iter().all(|range| range.at < end), "a skipped range is beyond {end:?}");
        let stale = self.stale().collect();
        let stored = self.last_stored;
        self.light.seal();
        self.light.on_checkpoint(self.checkpoint.and_then(|checkpoint| checkpoint.light));
        self.light.on_corruption(self.report.corrupt.last().map_or(LogPos(0), |range| range.end()));
        let dispatched = if self.raft { self.report.scanned_from } else { end };
        RecoveredStore {
            segment: self.inventory.segment,
            first: self.inventory.log.start,
            end,
            last: self.last.filter(|last| (self.inventory.log.start..end).contains(last)),
            must_zero: self.has_garbage_after(end).then_some(end..self.inventory.log.end),
            stale,
            checkpoint: Checkpoint {
                log_time_ms: stored,
                queues_time_ms: stored,
                flushed: dispatched,
                queues: dispatched,
                digest: self.queues.digest(),
                raft: self.raft,
                light: self.light.checkpoint(),
                dedup_bytes: self.dedup.bytes_before(dispatched),
            },
            lacks_checkpoint: false,
            undispatched: self.undispatched,
            deliveries: self.deliveries,
            dedup: self.dedup,
            report: core::mem::take(&mut self.report),
            queues: self.queues,
            light: self.light,
        }
    }

    /// Discards the queue state and starts a scan of the whole log.
    fn rebuild(&mut self) {
        self.dedup = DedupWindow::default();
        self.queues = ConsumeQueues::new(true);
        self.light = LightQueues::new(self.inventory.segment, self.inventory.log.start, true);
        self.light.set_seed(self.seed);
        let stored = self.inventory.light.clone();
        let checkpointed = self.checkpoint.and_then(|c| c.light);
        self.replay = (checkpointed.is_some() || !stored.is_empty())
            .then(|| Replay::salvage(&mut self.light, stored, checkpointed.map_or(0, |light| light.end)));
        self.trusted_end = self.inventory.log.start;
        self.rebuild = true;
        self.report.rebuilt = self.inventory.log.start < self.inventory.log.end;
        self.start_scan();
    }

    /// Ends the log scan.
    ///
    /// If the scan rebuilt the ConsumeQueues, it found no end offset for queues that have no messages left in the log.
    /// This method starts reading those end offsets from the ConsumeQueue files. It skips the files of all other
    /// queues, because a torn entry there could be mistaken for the entry of a deleted message.
    fn finish_scan(&mut self) {
        self.stage = Stage::Finished;
        if self.rebuild && self.inventory.log.start > LogPos(0) {
            self.start_end_search(true);
        }
    }

    fn start_scan(&mut self) {
        self.pos = self.trusted_end;
        self.read_len = WINDOW;
        self.report.scanned_from = self.trusted_end;
        // Drop the corrupt ranges that retention has deleted, and those that the scan will check again.
        self.report.corrupt.retain(|range| range.at < self.trusted_end && range.end() > self.inventory.log.start);
        self.light.on_corruption(self.report.corrupt.last().map_or(LogPos(0), |range| range.end()));
        let bytes = self.checkpoint.map_or(0, |checkpoint| checkpoint.dedup_bytes.min(MAX_RESTORED_BYTES));
        self.continue_window(LogPos(self.trusted_end.0.saturating_sub(bytes)).max(self.inventory.log.start));
    }
}
