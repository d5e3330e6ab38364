//! Schedules log flushes, ConsumeQueue writes, and the checkpoint that records how far both are durable.
//!
//! Invariant: a checkpoint is written only after everything that it covers is flushed and saved.

use super::{Log, Watermark};
use skylark_core::config::BrokerConfig;
use skylark_core::ids::LogPos;
use skylark_core::output::ServerEvent;
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now, earliest};
use skylark_store::checkpoint::Checkpoint;
use skylark_store::corruption::{self, CorruptRange};
use skylark_store::{Capacity, Store, StoreRequest, Table};

/// Delay before a failed ConsumeQueue or checkpoint write is retried, in ms.
const RETRY_MS: u64 = 1000;
/// Maximum time that ConsumeQueue entries stay unsaved, in ms.
const UNITS_MS: u64 = 1000;
/// The broker saves ConsumeQueue entries as soon as this many are unsaved, without waiting for `UNITS_MS`.
const UNITS_BATCH: usize = 64 << 10;
/// The time in ms, and the log growth in bytes, after which a checkpoint is due.
const CHECKPOINT_INTERVAL: (u64, u64) = (60_000, 256 << 20);
/// The same in a browser, where every page load is a recovery from the last checkpoint. ConsumeQueue entries are saved only
/// with a checkpoint there, because each save rewrites whole pages.
const BROWSER_CHECKPOINT_INTERVAL: (u64, u64) = (30_000, 4 << 20);
/// In a browser, a checkpoint is due within this many ms once the log has grown by this many bytes.
const BROWSER_EARLY_CHECKPOINT: (u64, u64) = (2000, 256 << 10);

/// Tracks log flushes, ConsumeQueue writes and checkpoint writes: which are in flight, and when each is next due.
#[derive(Debug)]
pub struct FlushState {
    flush_due: Option<Instant>,
    /// The checkpoint for the log flush in flight. It may be written only after that flush has completed and the
    /// ConsumeQueues are saved.
    flushing: Option<Checkpoint>,
    /// A pending checkpoint whose log data is already flushed. The broker may write it once the ConsumeQueues are saved
    /// too.
    flushed: Option<Checkpoint>,
    /// Whether a ConsumeQueue write is in flight.
    writing_units: bool,
    /// The checkpoint to write after the current ConsumeQueue write completes.
    next_checkpoint: Option<Checkpoint>,
    units_due: Option<Instant>,
    /// The checkpoint that is being written.
    writing_checkpoint: Option<Checkpoint>,
    checkpoint_due: Instant,
    checkpoint_ms: u64,
    checkpoint_bytes: u64,
    in_browser: bool,
    /// According to the last durable checkpoint, all records before this log position have their ConsumeQueue entries
    /// on disk.
    pub checkpointed: LogPos,
    /// Whether the store has no checkpoint. One is due until it is written, because recovery would take a torn tail for
    /// corruption (STO-3).
    is_missing: bool,
    /// Whether the list of corrupt ranges has changed since the last checkpoint.
    corruption_changed: bool,
    /// Whether the next startup must rebuild the ConsumeQueues, because they have no entries for messages that were
    /// repaired from a replica, or because the light index is corrupt.
    rebuild: bool,
    /// Earliest time for the next ConsumeQueue or checkpoint write after a failure.
    retry_at: Option<Instant>,
    /// Whether the broker belongs to a Raft group.
    is_raft: bool,
    /// Log data below this position is flushed as soon as it is written, without waiting for the flush interval.
    flush_target: LogPos,
    /// The start of the last segment for which [`Log::checkpoint_each_segment`] has requested a checkpoint.
    last_segment: LogPos,
}

impl FlushState {
    /// Creates the flush state, with no write or flush in flight.
    ///
    /// `checkpointed` is the log position up to which the ConsumeQueues are already durable. `checkpoint` is the next
    /// checkpoint to write. It must wait until all ConsumeQueue entries are saved.
    pub fn new(
        now: Now,
        checkpoint: Checkpoint,
        checkpointed: LogPos,
        is_missing: bool,
        config: &BrokerConfig,
    ) -> Self {
        let (checkpoint_ms, checkpoint_bytes) =
            if config.in_browser { BROWSER_CHECKPOINT_INTERVAL } else { CHECKPOINT_INTERVAL };
        Self {
            flush_due: None,
            flushing: None,
            flushed: Some(checkpoint),
            writing_units: false,
            next_checkpoint: None,
            units_due: None,
            writing_checkpoint: None,
            checkpoint_due: now.mono.plus_ms(if checkpointed < checkpoint.queues { 0 } else { checkpoint_ms }),
            checkpoint_ms,
            checkpoint_bytes,
            in_browser: config.in_browser,
            checkpointed,
            is_missing,
            corruption_changed: false,
            rebuild: false,
            retry_at: None,
            is_raft: checkpoint.raft,
            flush_target: LogPos(0),
            last_segment: LogPos(0),
        }
    }
}

impl<S: Store, A> Log<S, A> {
    /// Requests that the log be flushed up to `end` as soon as that data is written, even if no ack waits for the
    /// flush.
    pub fn request_flush(&mut self, end: LogPos) {
        self.flush.flush_target = self.flush.flush_target.max(end);
    }

    pub(super) fn poll_flush(&mut self, now: Instant, config: &BrokerConfig) -> Option<StoreRequest> {
        if self.commit_log.flushed() >= self.commit_log.written() {
            self.flush.flush_due = None;
        } else if self.flush.flush_due.is_none() && !self.commit_log.is_flushing() {
            self.flush.flush_due = Some(now.plus_ms(config.flush_interval));
        }
        let due = self.flush.flush_due.is_some_and(|at| at <= now);
        // With sync flush, consumers also wait for the flush of a record that no ack waits for, such as a retry.
        let is_awaited = self.visibility.contains(Watermark::Flushed)
            || self.acks.is_awaited(Watermark::Flushed)
            || self.flush.flush_target > self.commit_log.flushed();
        let wanted = self.stopping || self.retention.wants_checkpoint() || is_awaited;
        if self.failed || !(due || wanted) {
            return None;
        }
        let flush = self.commit_log.poll_flush()?;
        self.flush.flush_due = None;
        if !self.light.is_sealed() && self.is_checkpoint_due(now, self.visible()) {
            self.light.seal();
        }
        self.flush.flushing = self.snapshot();
        Some(flush)
    }

    /// Handles a completed log flush. The checkpoint that was prepared when the flush started can now be written.
    pub(super) fn on_flushed(&mut self) {
        self.flush.flushed = self.flush.flushing.take();
        self.snapshot_if_flushed();
    }

    /// Prepares the next checkpoint from the current state. Does nothing if a message that consumers can see is still
    /// unflushed.
    pub(super) fn snapshot_if_flushed(&mut self) {
        if self.commit_log.flushed() >= self.visible() {
            self.flush.flushed = self.snapshot();
        }
    }

    /// Returns a checkpoint that covers all messages now visible to consumers. It becomes valid once those messages are
    /// flushed and their ConsumeQueue entries are saved. Returns `None` if the light index does not cover exactly those
    /// messages; it is sealed early only when a checkpoint is due.
    fn snapshot(&self) -> Option<Checkpoint> {
        let timestamp = self.last_dispatched_at.0;
        let visible = self.visible();
        self.light.is_sealed().then(|| Checkpoint {
            log_time_ms: timestamp,
            queues_time_ms: timestamp,
            flushed: visible,
            queues: visible,
            digest: self.queues.digest(),
            raft: self.flush.is_raft,
            light: self.light.checkpoint(),
            dedup_bytes: self.dedup.bytes_before(visible),
        })
    }

    /// Returns whether it is time for a checkpoint at the log position `at`.
    fn is_checkpoint_due(&self, now: Instant, at: LogPos) -> bool {
        self.stopping
            || self.flush.is_missing
            || at.0.saturating_sub(self.flush.checkpointed.0) >= self.flush.checkpoint_bytes
            || self.flush.checkpoint_due <= now
    }

    pub(super) fn poll_units(&mut self, now: Instant) -> Option<StoreRequest> {
        if self.flush.retry_at.is_some_and(|at| at > now) {
            return None;
        }
        self.flush.retry_at = None;
        let (early_ms, early_bytes) = BROWSER_EARLY_CHECKPOINT;
        if self.flush.in_browser && self.visible() >= self.flush.checkpointed.plus(early_bytes) {
            self.flush.checkpoint_due = self.flush.checkpoint_due.min(now.plus_ms(early_ms));
        }
        let is_writing = self.flush.writing_units || self.flush.writing_checkpoint.is_some();
        if !is_writing
            && self.light.needs_checkpoint()
            && self.commit_log.flushed() >= self.visible()
            && self.is_checkpoint_due(now, self.visible())
        {
            self.light.seal();
            self.snapshot_if_flushed();
        }
        let unsaved = self.queues.unsaved().max(self.light.unsaved());
        if unsaved > 0 && self.flush.units_due.is_none() {
            self.flush.units_due =
                Some(now.plus_ms(if self.flush.in_browser { self.flush.checkpoint_ms } else { UNITS_MS }));
        }
        // A checkpoint requires a saved ConsumeQueue entry for every record that it covers. Every flushed record
        // already has an entry, in memory or on disk. So once the in-memory entries are saved, a checkpoint can cover
        // all flushed records.
        let checkpoint = self.flush.flushed.filter(|flushed| {
            let has_changed = flushed.queues > self.flush.checkpointed || flushed.light != self.light.durable();
            (has_changed || self.flush.corruption_changed || self.flush.is_missing)
                && self.is_checkpoint_due(now, flushed.queues)
        });
        let due = unsaved >= UNITS_BATCH || self.flush.units_due.is_some_and(|at| at <= now) || self.stopping;
        if is_writing || !(checkpoint.is_some() || due && unsaved > 0 || self.light.has_garbage()) {
            return None;
        }
        let runs = self.queues.poll_save();
        let flush = checkpoint.is_some();
        self.flush.writing_units = true;
        self.flush.next_checkpoint = checkpoint;
        self.flush.units_due = None;
        Some(StoreRequest::WriteUnits { runs, light: self.light.poll_save(), flush })
    }

    pub(super) fn on_units_saved(&mut self, now: Now, succeeded: bool) {
        self.flush.writing_units = false;
        let checkpoint = self.flush.next_checkpoint.take();
        self.light.on_saved(succeeded);
        if !succeeded {
            self.queues.on_save_failed();
            return self.back_off_saves(now);
        }
        self.queues.on_saved();
        if let Some(checkpoint) = checkpoint {
            self.flush.writing_checkpoint = Some(checkpoint);
            self.flush.checkpoint_due = now.mono.plus_ms(self.flush.checkpoint_ms);
            self.flush.corruption_changed = false;
            // If a rebuild is needed, flip one bit of the ConsumeQueue checksum. The next startup sees the mismatch and
            // rebuilds the ConsumeQueues.
            let digest = checkpoint.digest ^ u64::from(self.flush.rebuild);
            let bytes = Checkpoint { digest, ..checkpoint }.encode(&self.corrupt_ranges);
            self.requests.push_back(StoreRequest::WriteTable { table: Table::Checkpoint, bytes });
        }
    }

    pub(super) fn finish_checkpoint(&mut self, now: Now, succeeded: bool) {
        if let Some(checkpoint) = self.flush.writing_checkpoint.take().filter(|_| succeeded) {
            self.flush.checkpointed = checkpoint.queues;
            self.flush.is_missing = false;
            self.light.on_checkpoint(checkpoint.light);
            self.on_checkpoint_written(now, true);
        } else {
            self.flush.corruption_changed = !self.corrupt_ranges.is_empty() || self.flush.rebuild;
            self.back_off_saves(now);
        }
    }

    /// Backs off after a failed save, so that a full disk does not cause a busy loop.
    fn back_off_saves(&mut self, now: Now) {
        self.flush.retry_at = Some(now.mono.plus_ms(RETRY_MS));
        self.on_checkpoint_written(now, false);
        self.check_store_failure();
    }

    /// Marks the log as failed if the store reports a permanent failure. Called after a save to storage fails.
    pub fn check_store_failure(&mut self) {
        if self.store.capacity(self.end()) == Capacity::Failed {
            self.on_store_failed();
        }
    }

    /// Requests a checkpoint whenever a new segment has become visible. Only segments that a checkpoint covers can be
    /// deleted, and a disk that held messages have filled may have no space left for a checkpoint.
    pub fn checkpoint_each_segment(&mut self, now: Now) {
        let visible = self.visible();
        let segment = self.segment_size();
        let newest = LogPos(visible.0.saturating_sub(1) / segment * segment);
        if newest > self.flush.last_segment && newest >= self.flush.checkpointed {
            self.request_flush(visible);
            // An earlier checkpoint would not cover the segment that has just ended.
            if self.commit_log.flushed() > newest {
                self.flush.last_segment = newest;
                self.request_checkpoint(now);
            }
        }
    }

    /// Returns whether a checkpoint covers the visible records below `end`, and otherwise requests one.
    pub fn ensure_checkpoint(&mut self, now: Now, end: LogPos) -> bool {
        let is_covered = self.flush.checkpointed >= end.min(self.visible());
        if !is_covered {
            self.request_flush(self.visible());
            self.request_checkpoint(now);
        }
        is_covered
    }

    /// Makes the next checkpoint due immediately.
    pub(super) fn request_checkpoint(&mut self, now: Now) {
        self.flush.checkpoint_due = now.mono;
    }

    /// Records corrupt ranges that a read found. Each is reported once and listed in later checkpoints (STO-3).
    pub fn record_corruption(&mut self, ranges: Vec<CorruptRange>) {
        for range in ranges {
            // A kept record is reported with its part.
            if range.end() > self.start() && corruption::add(&mut self.corrupt_ranges, range) {
                self.flush.corruption_changed = true;
                self.events.push_back(ServerEvent::Corruption { at: range.at, len: range.len });
            }
        }
    }

    /// Drops the corrupt ranges before the new log start.
    pub fn trim_corrupt_ranges(&mut self, start: LogPos) {
        self.corrupt_ranges.retain(|range| range.end() > start);
        self.repairs.trim(start);
    }

    /// Makes the next startup rebuild the ConsumeQueues from the log.
    pub(super) fn rebuild_on_restart(&mut self) {
        self.flush.rebuild = true;
    }

    /// Makes the next startup rebuild the light index from the log.
    pub(super) fn on_light_index_corrupt(&mut self) {
        self.flush.corruption_changed |= !core::mem::replace(&mut self.flush.rebuild, true);
    }

    /// Removes a repaired range from the corrupt ranges. The next checkpoint records the change.
    pub(super) fn clear_corruption(&mut self, repaired: CorruptRange) {
        corruption::remove(&mut self.corrupt_ranges, repaired);
        self.flush.corruption_changed = true;
    }

    /// Returns the known corrupt ranges of the log.
    pub fn corrupt_ranges(&self) -> &[CorruptRange] {
        &self.corrupt_ranges
    }

    /// Returns whether the saved ConsumeQueues and checkpoint cover every message that consumers can read, with no
    /// write to either in flight.
    pub(super) fn is_saved(&self) -> bool {
        let state = &self.flush;
        let is_idle = !state.writing_units && state.writing_checkpoint.is_none() && !state.corruption_changed;
        is_idle && self.queues.unsaved() == 0 && !self.light.needs_checkpoint() && state.checkpointed == self.visible()
    }

    pub(super) fn flush_deadline(&self) -> Option<Instant> {
        let state = &self.flush;
        let flush = state.flush_due.filter(|_| !self.failed && !self.commit_log.is_flushing());
        let idle = !state.writing_units && state.writing_checkpoint.is_none();
        let units = state.units_due.filter(|_| idle);
        let flushed = self.commit_log.flushed() >= self.visible();
        let needs_checkpoint = flushed
            && (self.visible() > state.checkpointed || state.corruption_changed || self.light.needs_checkpoint());
        let checkpoint = (idle && needs_checkpoint).then_some(state.checkpoint_due);
        let saves = earliest(&[units, checkpoint, state.retry_at]);
        let saves = saves.map(|at| at.max(state.retry_at.unwrap_or(at)));
        earliest(&[flush, saves])
    }
}
