//! Saves the timer log, the wheel and the timer checkpoint.

use core::mem::take;

use super::{FLUSH_MS, TimerFlush, TimerWheel};
use crate::state::deferred::RETRY_MS;
use skylark_core::ids::LogPos;
use skylark_core::ordered::OrdSet;
use skylark_core::prelude::*;
use skylark_core::record::delay::{PRECISION_MS, slot_of};
use skylark_core::time::{Instant, Now};
use skylark_core::wire::types::DataVersion;
use skylark_store::timer::{DEFAULT, Slot, TimerCheckpoint, TimerLogUnit, TimerWrite, next_position};
use skylark_store::{StoreRequest, Table, timer};

impl TimerWheel {
    pub(super) fn mark_dirty(&mut self, now: Now) {
        self.has_new_mark = true;
        self.dirty.get_or_insert(now.mono.plus_ms(FLUSH_MS));
    }

    pub fn is_flushed(&self) -> bool {
        self.dirty.is_none() && self.flush.is_none()
    }

    /// Returns whether a write of the timer files or the checkpoint is in progress.
    pub fn is_writing(&self) -> bool {
        self.flush.as_ref().is_some_and(|flush| flush.writing_files || flush.writing_checkpoint)
    }

    pub fn flush_deadline(&self) -> Option<Instant> {
        self.dirty.filter(|_| self.flush.is_none()).map(|due| due.max(self.retry_at))
    }

    /// Prepares the timer files for shutdown:
    ///
    /// - Removes already delivered entries from the current and earlier timer wheel slots, so that a Java broker does
    ///   not deliver them again.
    /// - Ensures that the last timer log entry points to the newest timer message. A Java broker that opens this store
    ///   resumes reading the timer topic after the message in that entry.
    pub fn prepare_shutdown(&mut self, now: Now) {
        let scanned = self.scan.as_ref().map_or(i64::MAX, |scan| scan.time.saturating_sub(PRECISION_MS));
        let last_started = slot_of(now.wall.0).min(self.loaded).min(scanned);
        let started: Vec<i64> = self.wheel.range(..=last_started).map(|(time, _)| *time).collect();
        for time in started {
            self.set_slot(time, None);
            self.mark_dirty(now);
        }
        let undelivered: Vec<TimerLogUnit> =
            self.near.values().filter(|unit| timer::slot_for(unit) <= last_started).copied().collect();
        // A recall request takes effect when its slot starts. Save it again if the slot is unfinished, or the recalled
        // message would be delivered after the restart.
        let unfinished: OrdSet<i64> = undelivered.iter().map(timer::slot_for).collect();
        let recalls = self.recalled.values().filter(|recall| unfinished.contains(&recall.slot));
        let recalls: Vec<TimerLogUnit> = recalls.filter_map(|recall| recall.unit).collect();
        for unit in undelivered.into_iter().chain(recalls) {
            self.append(&unit);
        }
        let Some((at, size)) = self.newest.filter(|(at, _)| self.last.map_or(self.enqueued, |last| last != *at)) else {
            return;
        };
        // A Java broker resumes after the message that the last timer log entry refers to, so append a placeholder
        // entry for the newest timer message. Give the entry a time in the past, before every slot in the wheel, so
        // that it is never delivered.
        let started = slot_of(now.wall.0);
        let base_time_ms = self.wheel.keys().next().map_or(started, |time| started.min(*time)) - PRECISION_MS;
        next_position(self.end(), self.segment, &mut self.tail);
        let unit = TimerLogUnit { prev: None, magic: DEFAULT, base_time_ms, delay: 0, at, size, topic_hash: 0 };
        self.tail.extend_from_slice(&unit.encode());
        self.mark_dirty(now);
    }

    /// Handles the completion of the write in progress: either the timer files or the checkpoint.
    pub fn on_written(&mut self, now: Now, ok: bool) {
        let Some(flush) = &mut self.flush else { return };
        if take(&mut flush.writing_files) {
            if ok {
                self.tail.drain(..flush.log_len);
                self.tail_at += flush.log_len as u64;
                return;
            }
            self.truncate = self.truncate || flush.truncate;
            self.clear = self.clear || flush.clear;
            self.changed.extend(core::mem::take(&mut flush.slots));
        } else if ok {
            self.checkpoint = Some(flush.checkpoint);
        }
        self.flush = None;
        if !ok {
            self.retry_at = now.mono.plus_ms(RETRY_MS);
            self.dirty = self.dirty.or(Some(self.retry_at));
        }
    }

    /// Returns the next storage request that persists the timer's state. The timer log entries and timer wheel slots
    /// are written first. The timer checkpoint is written last, once the CommitLog has flushed all messages that the
    /// checkpoint depends on.
    pub fn poll(&mut self, now: Now, stopping: bool, (flushed, end): (LogPos, LogPos)) -> Option<StoreRequest> {
        #[cfg(feature = "raft")]
        if self.is_stale() {
            return None;
        }
        if let Some(flush) = &mut self.flush {
            if flush.writing_files || flush.writing_checkpoint || flush.required_flush_pos > flushed {
                return None;
            }
            if flush.during_rebuild {
                // The timer log is incomplete while it is being rebuilt, so do not write a new checkpoint yet.
                self.flush = None;
                return None;
            }
            flush.writing_checkpoint = true;
            let bytes = flush.checkpoint.encode();
            return Some(StoreRequest::WriteTable { table: Table::TimerCheck, bytes });
        }
        self.dirty.take_if(|due| self.retry_at <= now.mono && (*due <= now.mono || stopping))?;
        let started = slot_of(now.wall.0) + if stopping { PRECISION_MS } else { 0 };
        self.version += 1;
        let checkpoint = TimerCheckpoint {
            read_time_ms: self.mark(started).slot,
            end: self.end(),
            queue_offset: self.queue,
            version: DataVersion { state_version: 0, timestamp: now.wall.0, counter: self.version },
            digest: Some(self.digest),
        };
        let slots = take(&mut self.changed);
        let write = TimerWrite {
            truncate: take(&mut self.truncate),
            clear_wheel: take(&mut self.clear),
            at: self.tail_at,
            log: self.tail.clone(),
            slots: slots.iter().map(|time| (Slot::index(*time), Slot::encode(*time, self.wheel.get(time)))).collect(),
        };
        self.flush = Some(TimerFlush {
            checkpoint,
            required_flush_pos: end,
            during_rebuild: self.rebuild.is_some(),
            writing_files: true,
            writing_checkpoint: false,
            log_len: write.log.len(),
            slots,
            truncate: write.truncate,
            clear: write.clear_wheel,
        });
        Some(StoreRequest::Timer { write })
    }
}
