//! The second phase of recovery: scanning the log and classifying invalid data.

use skylark_core::ids::LogPos;
use skylark_core::planted::{Bug, planted};
use skylark_core::record::Record;
use skylark_core::record::delivery::{Delivery, START_TAG};

use super::check::{Probe, QueueSlot, next_candidate, probe};
use super::{MAX_DELIVERIES, Recovery, SECTOR, Stage, Undispatched, WINDOW};
use crate::consume_queue::{CqUnit, MAX_GAP};
use crate::corruption::{self, CorruptRange};
use crate::index::keys::scan_records;
use crate::trailer::TailScan;

impl Recovery {
    /// Restores the deduplication window from `at` on, and then starts the scan at the checkpoint.
    pub(super) fn continue_window(&mut self, at: LogPos) {
        if at < self.trusted_end.min(self.inventory.log.end) {
            self.stage = Stage::Window(at);
        } else {
            self.stage = Stage::Log;
            self.read_len = WINDOW;
            self.check_scan_end();
        }
    }

    pub(super) fn window_read_len(&self, at: LogPos) -> usize {
        let segment = self.inventory.segment;
        (self.read_len as u64).min(segment - at.0 % segment).min(self.trusted_end.0 - at.0) as usize
    }

    /// Adds the records in `bytes` to the deduplication window. `bytes` is empty if the read has failed.
    pub(super) fn scan_window(&mut self, at: LogPos, bytes: &[u8]) {
        let requested = self.window_read_len(at);
        let dedup = &mut self.dedup;
        let progress = scan_records(bytes, at, self.inventory.segment, bytes.len() < self.read_len, |record| {
            dedup.add(record.prepared_offset, record.position, record.stored_at);
        });
        self.read_len = progress.needed.max(WINDOW);
        self.continue_window(if bytes.is_empty() { at.plus(requested as u64) } else { progress.next });
    }

    /// Returns the highest position up to which the log is known to have been flushed.
    fn durable_end(&self) -> LogPos {
        if planted(Bug::DamageIsTornTail) {
            return LogPos(0);
        }
        if planted(Bug::TornTailIsDamage) {
            return self.inventory.log.end;
        }
        // A program that ignores the mark may have shortened the log, so the mark counts only if there is data to lose.
        let mark = if self.has_garbage_after(LogPos(0)) { self.flush_mark } else { LogPos(0) };
        let recorded = self.tail.map_or(LogPos(0), |tail| tail.flushed).max(mark);
        self.checkpoint.map_or(recorded, |c| c.flushed.max(recorded))
    }

    pub(super) fn segment_rest(&self) -> u64 {
        self.inventory.segment - self.pos.0 % self.inventory.segment
    }

    /// Returns the log position at which recovery stops searching for a valid record after it has found an invalid one.
    fn search_limit(&self) -> LogPos {
        if self.checkpoint.is_some() { self.durable_end() } else { self.inventory.log.end }
    }

    /// Finishes the log scan if it has reached the end of the log.
    ///
    /// After an invalid record, the scan searches for the next valid one. This function also ends that search at
    /// `search_limit`. It then reports the invalid bytes as corruption if they had been flushed, and otherwise treats
    /// them as a torn tail.
    pub(super) fn check_scan_end(&mut self) {
        if let Some(invalid_from) = self.invalid_from
            && self.pos >= self.search_limit()
        {
            self.invalid_from = None;
            let durable = self.durable_end();
            if durable > invalid_from {
                // The log is known to be flushed up to `durable`, which is always a record boundary. Report the invalid
                // bytes before that position as corrupt, and resume the scan there.
                self.report_corrupt(invalid_from, durable);
                self.pos = durable;
                self.read_len = WINDOW;
            } else {
                self.end_at_torn_tail(invalid_from);
            }
        }
        if self.stage == Stage::Log && self.invalid_from.is_none() && self.pos >= self.inventory.log.end {
            self.check_missing_tail();
            self.finish_scan();
        }
    }

    /// Checks whether the log files end before the last position that is known to have been flushed. If so, reports the
    /// missing data as corrupt. Also moves the log end up to that position, so that no position is reused (ORD-1).
    fn check_missing_tail(&mut self) {
        let durable = self.durable_end();
        if durable <= self.inventory.log.end {
            return;
        }
        // When padding fills the rest of a segment, the flushed position (`durable`) moves to the start of the next
        // segment. That segment's file may not exist yet, which is not corruption.
        let segment = self.inventory.segment;
        let has_last_segment = durable.0.is_multiple_of(segment) && self.inventory.log.end.0 + segment > durable.0;
        if !has_last_segment {
            self.report_corrupt(self.pos.min(self.inventory.log.end), durable);
        }
        self.pos = self.pos.max(durable);
    }

    fn end_at_torn_tail(&mut self, at: LogPos) {
        self.report.torn = self.has_garbage_after(at);
        self.pos = if planted(Bug::CutTooMuch) { self.report.scanned_from } else { at };
        self.finish_scan();
    }

    /// Returns whether recovery found garbage in the log after `end`. Zeros and flush trailers do not count as garbage.
    pub(super) fn has_garbage_after(&self, end: LogPos) -> bool {
        self.tail.is_some_and(|tail| tail.garbage_end > end)
    }

    /// Handles invalid bytes at log position `pos`, which are either a corrupt record or the end of the log. For a
    /// corrupt record, starts a search for the next valid record. Returns whether that search is in progress.
    ///
    /// Before recovery accepts `pos` as the end, it scans the rest of the log once for flush trailers, which are
    /// markers that record how far the log was flushed. If a trailer shows that the log was flushed beyond `pos`, the
    /// record is corrupt.
    fn start_search(&mut self) -> bool {
        if self.invalid_from.is_some() {
            return true;
        }
        let above_watermark = self.pos >= self.durable_end();
        if above_watermark && self.tail.is_none() {
            self.tail = Some(TailScan::default());
            self.stage = Stage::Trailers(self.pos);
            self.advance_trailer_search(self.pos);
        } else if above_watermark && self.checkpoint.is_some() {
            self.end_at_torn_tail(self.pos);
        } else {
            self.invalid_from = Some(self.pos);
        }
        self.invalid_from.is_some()
    }

    /// Returns the number of bytes to read at `from` while searching for flush trailers. A flush trailer is a small
    /// marker after the end of the log that records how far the log was flushed.
    pub(super) fn trailer_read_len(&self, from: LogPos) -> usize {
        let max = if self.sector_retry { SECTOR } else { WINDOW } as u64;
        let segment = self.inventory.segment;
        max.min(segment - from.0 % segment).min(self.inventory.log.end.0 - from.0) as usize
    }

    pub(super) fn on_tail_loaded(&mut self, from: LogPos, loaded: Option<&[u8]>) {
        let requested = self.trailer_read_len(from);
        let to = from.plus(requested as u64);
        let sector_retry = core::mem::take(&mut self.sector_retry);
        let tail = self.tail.get_or_insert_default();
        match loaded {
            Some(bytes) => {
                let last = to == self.inventory.log.end || to.0.is_multiple_of(self.inventory.segment);
                let consumed = tail.search(bytes, from, last);
                self.advance_trailer_search(from.plus(consumed as u64));
            }
            None if !sector_retry && requested > SECTOR => self.sector_retry = true,
            None => {
                tail.garbage_end = to;
                self.advance_trailer_search(to);
            }
        }
    }

    fn advance_trailer_search(&mut self, position: LogPos) {
        self.stage = if position < self.inventory.log.end { Stage::Trailers(position) } else { Stage::Log };
    }

    fn report_corrupt(&mut self, from: LogPos, to: LogPos) {
        self.light.on_corruption(to);
        corruption::add(&mut self.report.corrupt, CorruptRange { at: from, len: to.0.saturating_sub(from.0) });
    }

    /// Scans `bytes` for records. They were read from the log at `self.pos`.
    pub(super) fn scan(&mut self, bytes: &[u8]) {
        let requested = core::mem::replace(&mut self.read_len, WINDOW);
        let sector_retry = core::mem::take(&mut self.sector_retry);
        let mut i = 0;
        while i < bytes.len() && self.stage == Stage::Log {
            if self.invalid_from.is_some() && self.pos >= self.search_limit() {
                return;
            }
            let rest = self.segment_rest();
            match probe(&bytes[i..], self.pos, rest) {
                Probe::Record(record) => {
                    if let Some(invalid_from) = self.invalid_from.take() {
                        self.report_corrupt(invalid_from, self.pos);
                    }
                    self.dispatch(&record);
                    i += record.size();
                    self.pos = self.pos.plus(record.size() as u64);
                }
                Probe::Filler if self.invalid_from.is_none() => {
                    self.pos = self.pos.plus(rest);
                    return;
                }
                Probe::NeedMore(need) if i > 0 || (need > requested && !sector_retry) => {
                    self.read_len = need.max(WINDOW);
                    return;
                }
                _ => i += self.skip_invalid(&bytes[i..]),
            }
        }
    }

    /// Handles bytes at `self.pos` that are not a valid record. If they may be the end of the log, returns 0.
    /// Otherwise, advances to the next position at which a record could start, and returns the number of bytes skipped.
    fn skip_invalid(&mut self, bytes: &[u8]) -> usize {
        if !self.start_search() {
            return 0;
        }
        let limit = self.search_limit().0.saturating_sub(self.pos.0).max(1) as usize;
        let step = next_candidate(bytes).min(limit);
        self.pos = self.pos.plus(step as u64);
        step
    }

    /// Handles a failed read at `pos`: retries with a one-sector read, and skips the sector if that read also fails.
    pub(super) fn on_read_error(&mut self) {
        if self.read_len > SECTOR {
            self.read_len = SECTOR;
            self.sector_retry = true;
            return;
        }
        if !self.start_search() {
            return;
        }
        self.pos = self.pos.plus((SECTOR as u64).min(self.segment_rest()));
    }

    fn dispatch(&mut self, record: &Record<'_>) {
        self.last_stored = self.last_stored.max(record.stored_at.0);
        self.last = self.last.max(Some(self.pos));
        self.dedup.add(record.prepared_offset, self.pos, record.stored_at);
        let (queue_id, offset) = match QueueSlot::of(record) {
            QueueSlot::At(queue_id, offset) => (queue_id, offset),
            QueueSlot::Unqueued => return,
            QueueSlot::Invalid => {
                self.report.invalid_records += 1;
                return;
            }
        };
        let topic = self.queues.intern(record.topic);
        let unit = CqUnit {
            at: self.pos,
            size: record.size() as u32,
            tags: if planted(Bug::TagsLost) { 0 } else { record.tag_code(&self.levels) },
        };
        if let Some(delivery) = Delivery::of(record) {
            if self.deliveries.len() == MAX_DELIVERIES {
                self.deliveries.pop_front();
            }
            self.deliveries.push_back((unit.end(), delivery));
        }
        if !planted(Bug::LightEntriesLost) {
            self.light.reserve(self.pos, record.topic, &[record.properties]);
        }
        if self.raft {
            self.report.messages += 1;
            // With Raft, the message enters its ConsumeQueue only once it is known to be committed, so reserve its
            // queue offset now. Otherwise, after a rebuild, the queue would appear to have no messages in the log, and
            // recovery would take its end offset from the queue files.
            if !planted(Bug::HeldOffsetsAgain) {
                self.queues.advance_next_offset(topic, queue_id, offset + 1);
            }
            return self.undispatched.push(Undispatched { unit, topic, queue_id, offset, stored: record.stored_at });
        }
        self.light.dispatch(unit, record.stored_at);
        self.light.release(self.pos);
        // If the log starts at 0, retention has deleted nothing. So if a queue's first record has an offset above 0,
        // the earlier messages are missing, not expired. Fill their offsets with gap entries.
        if self.inventory.log.start == LogPos(0)
            && offset <= MAX_GAP
            && unit.tags != START_TAG
            && self.queues.bounds(topic, queue_id).max == 0
        {
            for gap in 0..offset {
                self.queues.push(topic, queue_id, gap, CqUnit::GAP);
            }
        }
        if self.queues.push(topic, queue_id, offset, unit) {
            self.report.messages += u64::from(unit.tags != START_TAG);
        } else if offset >= self.queues.bounds(topic, queue_id).max {
            self.report.invalid_records += 1;
        }
    }
}
