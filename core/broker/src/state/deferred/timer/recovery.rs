//! Recovers the timer state from its files at startup, and rebuilds it when a timer log entry is corrupt.
//!
//! The files are loaded in parts while the broker already serves requests. No timer message is delivered until recovery
//! is complete.

use alloc::collections::VecDeque;

use super::{SCAN_BYTES, SLOTS_READ, TimerState, TimerWheel};
use skylark_core::ids::LogPos;
use skylark_core::prelude::*;
use skylark_core::record::FILLER_MAGIC;
use skylark_store::timer::{self, Extent, SLOT, SLOTS, Slot, TimerLoad, TimerLogUnit, UNIT};

/// Maximum number of timer messages that a Java broker adds to its timer log in one batch. It finishes a batch before
/// it starts the next (`TimerMessageStore`).
const JAVA_BATCH: usize = 11;

/// The commit log positions of the last messages that an Apache (Java) broker added to this store's timer log. Recovery
/// uses them to find out which timer messages that broker handled after its last checkpoint.
///
/// The Java broker handles timer messages in batches. If a message is already overdue, the broker writes no timer log
/// entry and delivers the message on another thread. That delivery is guaranteed only once the batch has finished.
/// Recovery therefore treats a message without an entry as delivered only if the message precedes the last batch.
#[derive(Debug, Default)]
pub(super) struct JavaProgress {
    last: VecDeque<LogPos>,
    /// The entries that are not in the list of their second, because the broker had a lower `timerPrecisionMs`.
    unlinked: Vec<TimerLogUnit>,
}

impl JavaProgress {
    fn push(&mut self, record: LogPos) {
        if self.last.len() == JAVA_BATCH {
            self.last.pop_front();
        }
        self.last.push_back(record);
    }

    /// Returns whether the timer message at log position `record` was already handled by a Java broker that used this
    /// store earlier. Handled means added to the timer log or delivered.
    pub(super) fn covers(&self, record: LogPos) -> bool {
        self.last.contains(&record) || (self.last.len() == JAVA_BATCH && self.last.iter().all(|last| record < *last))
    }
}

impl TimerWheel {
    /// Returns the part of the timer files that recovery must load next.
    pub(super) fn next_load(&self) -> Option<TimerLoad> {
        match self.state {
            TimerState::Starting => Some(TimerLoad::Extent),
            TimerState::Wheel(from, _) => Some(TimerLoad::Wheel { from, count: SLOTS_READ.min(SLOTS - from) }),
            TimerState::Log(at, end) => {
                let rest = (end - at).min(self.segment - at % self.segment);
                Some(TimerLoad::Log { at, len: rest.min(SCAN_BYTES) as usize })
            }
            _ => None,
        }
    }

    /// Continues recovery with `bytes`, the result of the timer log or timer wheel read that `part` describes.
    pub(super) fn on_part_loaded(&mut self, part: TimerLoad, bytes: Vec<u8>) {
        match (&mut self.state, part) {
            (TimerState::Starting, TimerLoad::Extent) => {
                let extent = Extent::decode(&bytes);
                self.segment = extent.segment;
                self.first = extent.first;
                self.state = match self.checkpoint {
                    Some(checkpoint)
                        if checkpoint.digest.is_some() && (extent.first..=extent.end).contains(&checkpoint.end) =>
                    {
                        self.tail_at = checkpoint.end;
                        TimerState::Wheel(0, 0)
                    }
                    Some(checkpoint) if checkpoint.digest.is_none() => TimerState::Log(extent.first, extent.end),
                    _ => TimerState::Corrupt(self.read_time()),
                };
                self.maybe_finish_log_scan(false);
            }
            (TimerState::Wheel(next, digest), TimerLoad::Wheel { from, count }) if from == *next => {
                let read = self.checkpoint.map_or(0, |checkpoint| checkpoint.read_time_ms);
                let mut total = *digest;
                for (time, slot) in bytes
                    .as_chunks::<SLOT>()
                    .0
                    .iter()
                    .filter_map(|slot| Slot::decode(slot))
                    .filter(|(time, _)| *time >= read)
                {
                    total = total.wrapping_add(slot.digest(time));
                    self.wheel.insert(time, slot);
                }
                self.state = TimerState::Wheel(from + count, total);
                if from + count >= SLOTS {
                    self.finish_wheel_load(total);
                }
            }
            (TimerState::Log(next, _), TimerLoad::Log { at, .. }) if at == *next => self.scan_log(at, &bytes),
            (TimerState::Running, TimerLoad::Log { at, .. }) => {
                if let Some(scan) = &mut self.scan {
                    scan.window = (at, bytes);
                }
            }
            _ => {}
        }
    }

    pub(super) fn finish_wheel_load(&mut self, digest: u64) {
        let checkpoint = self.checkpoint.unwrap_or_default();
        if checkpoint.digest == Some(digest) {
            self.digest = digest;
            self.state = TimerState::Running;
            return;
        }
        self.wheel.clear();
        self.state = TimerState::Log(self.first, checkpoint.end);
        self.maybe_finish_log_scan(false);
    }

    /// Adds the timer log entries in `bytes` to their time slots in the timer wheel. `start` is the position of `bytes`
    /// in the timer log.
    fn scan_log(&mut self, start: u64, bytes: &[u8]) {
        let TimerState::Log(mut at, end) = self.state else { return };
        let read = self.read_time();
        let mut stopped = bytes.is_empty();
        while at < end && !stopped {
            let rest = self.segment - at % self.segment;
            let remaining = bytes.get((at - start) as usize..).unwrap_or_default();
            let filler = remaining.get(12..16).is_some_and(|magic| *magic == FILLER_MAGIC.to_be_bytes());
            if filler || rest < UNIT as u64 {
                at += rest;
                break;
            }
            if remaining.len() < UNIT && (remaining.len() as u64) < end - at {
                break;
            }
            match TimerLogUnit::decode(remaining) {
                Some(unit) => {
                    let time = timer::slot_for(&unit);
                    let is_java = self.checkpoint.is_some_and(|it| it.digest.is_none());
                    if is_java && self.wheel.get(&time).is_some_and(|slot| unit.prev != Some(slot.last)) {
                        self.java.unlinked.push(unit);
                    } else if time >= read {
                        self.link(at, &unit);
                    }
                    if is_java {
                        self.java.push(unit.at);
                    }
                    at += UNIT as u64;
                }
                None => stopped = true,
            }
        }
        self.state = TimerState::Log(at.min(end), end);
        self.maybe_finish_log_scan(stopped);
    }

    /// Finishes the timer log scan if it has reached the end of the log. Also finishes it if `stopped` is set, which
    /// means that the scan found an invalid entry.
    fn maybe_finish_log_scan(&mut self, stopped: bool) {
        let TimerState::Log(at, end) = self.state else { return };
        if !stopped && at < end {
            return;
        }
        if at < end && self.checkpoint.is_some_and(|checkpoint| checkpoint.digest.is_some()) {
            self.state = TimerState::Corrupt(self.read_time());
            return;
        }
        self.state = TimerState::Running;
        self.tail_at = at;
        self.truncate = true;
        self.clear = true;
        for unit in core::mem::take(&mut self.java.unlinked) {
            self.append(&unit);
        }
    }

    /// Marks the timer log as corrupt, which triggers a rebuild. Delivery resumes at the earliest slot that is still in
    /// the timer wheel. This skips no message, because a slot stays in the wheel until all its messages are delivered.
    pub(super) fn mark_corrupt(&mut self) {
        let live = self.wheel.keys().next().copied().filter(|_| matches!(self.state, TimerState::Running));
        self.state = TimerState::Corrupt(live.unwrap_or(self.read_time()));
    }

    /// Discards the timer log and starts rebuilding it from the messages in the timer topic. `read` is a Unix time in
    /// ms. The messages in timer wheel slots before that time were already delivered.
    pub(super) fn start_rebuild(&mut self, read: i64) {
        let queue = self.queue;
        self.rebuild =
            Some(self.rebuild.map_or((queue, read), |(end_offset, before)| (end_offset.max(queue), before.min(read))));
        self.wheel.clear();
        self.changed.clear();
        self.near.clear();
        self.recalled.clear();
        self.tail.clear();
        self.digest = 0;
        self.scan = None;
        self.java = JavaProgress::default();
        self.tail_at = self.first;
        self.queue = 0;
        self.truncate = true;
        self.clear = true;
        self.state = TimerState::Running;
    }
}
