//! Tracks the log's watermarks: the positions up to which it is written, flushed, replicated and committed. Holds each
//! producer ack until the required watermarks have passed its message.

use alloc::collections::VecDeque;

use skylark_core::config::FlushMode;
use skylark_core::ids::LogPos;
use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_store::Store;

use super::Log;

/// A log position below which every byte has reached a given level of durability.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Watermark {
    /// Written to storage; survives a process crash.
    Written,
    /// Flushed; survives a power failure.
    Flushed,
    /// Acknowledged by the required number of slaves.
    Replicated,
    /// Committed by the Raft group; survives a leader change.
    Committed,
}

/// The durability levels that guarantee more than [`Watermark::Written`].
const BEYOND_WRITTEN: [Watermark; 3] = [Watermark::Flushed, Watermark::Replicated, Watermark::Committed];

/// A set of durability levels that a record must reach, such as flushed and replicated. Each level has a watermark: the
/// log position up to which all records have reached that level. A record satisfies the set once it is below all of the
/// set's watermarks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatermarkSet(u8);

impl WatermarkSet {
    /// Returns the watermarks that a message must reach before it is visible on a broker without Raft.
    pub(super) fn visible_with(mode: FlushMode) -> Self {
        match mode {
            FlushMode::Sync if !planted(Bug::ShowBeforeFlush) => Self::WRITTEN.with(Watermark::Flushed),
            _ => Self::WRITTEN,
        }
    }

    /// The set that contains only [`Watermark::Written`].
    pub const WRITTEN: Self = Self(1 << Watermark::Written as u8);

    /// Returns the set with `watermark` added.
    #[must_use]
    pub const fn with(self, watermark: Watermark) -> Self {
        Self(self.0 | 1 << watermark as u8)
    }

    pub const fn contains(self, watermark: Watermark) -> bool {
        self.0 & 1 << watermark as u8 != 0
    }
}

/// The result of waiting for appended records to become as durable as required, for example flushed or replicated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckOutcome {
    /// The records reached every required level of durability, such as flushed or replicated.
    Reached,
    /// The deadline expired before the records reached this level of durability, such as flushed or replicated.
    TimedOut(Watermark),
    /// Storage failed or the log was truncated, so the records may or may not survive.
    Unknown,
}

#[derive(Debug)]
struct Waiter<A> {
    end: LogPos,
    deadline: Instant,
    value: A,
}

/// The acknowledgments that are waiting for their records to be written, flushed, replicated or committed.
#[derive(Debug)]
pub struct AckQueue<A> {
    /// The pending acks, with one queue per durability requirement, such as "flushed and replicated". Each queue is in
    /// log order.
    queues: Vec<(WatermarkSet, VecDeque<Waiter<A>>)>,
    /// Pending acks whose records were removed by a log truncation.
    truncated: VecDeque<Waiter<A>>,
    truncations: u64,
}

impl<A> Default for AckQueue<A> {
    fn default() -> Self {
        Self { queues: Vec::new(), truncated: VecDeque::new(), truncations: 0 }
    }
}

impl<A> AckQueue<A> {
    /// Returns the earliest time at which a pending ack times out. An ack has no timeout if it waits only for the log
    /// write, and not for a flush or replication. If the storage has `failed`, all acks are due immediately.
    pub fn deadline(&self, failed: bool) -> Option<Instant> {
        if failed {
            return self.queues.iter().any(|(_, queue)| !queue.is_empty()).then_some(Instant(0));
        }
        let queues = self.queues.iter().filter(|(watermarks, _)| *watermarks != WatermarkSet::WRITTEN);
        queues.filter_map(|(_, queue)| queue.front()).map(|ack| ack.deadline).min()
    }

    /// Returns whether any pending ack requires the given durability level, such as `Flushed`.
    pub fn is_awaited(&self, watermark: Watermark) -> bool {
        self.queues.iter().any(|(watermarks, queue)| watermarks.contains(watermark) && !queue.is_empty())
    }

    /// Handles a truncation of the log to `end`. Fails the pending acks of all records after `end`, because other
    /// records may later occupy those positions.
    pub fn truncate(&mut self, end: LogPos) {
        self.truncations += 1;
        for (_, queue) in &mut self.queues {
            let retained = queue.partition_point(|ack| ack.end <= end);
            self.truncated.extend(queue.drain(retained..));
        }
    }
}

impl<S: Store, A> Log<S, A> {
    /// Returns the log position up to which all records have reached the given durability level, such as flushed or
    /// replicated.
    pub fn watermark(&self, watermark: Watermark) -> LogPos {
        match watermark {
            Watermark::Written => self.commit_log.written(),
            Watermark::Flushed => self.commit_log.flushed(),
            Watermark::Replicated => self.replicated,
            Watermark::Committed => self.committed,
        }
    }

    /// Returns whether any pending response is waiting for its records to reach the given durability level, such as
    /// flushed or replicated.
    pub fn is_awaited(&self, watermark: Watermark) -> bool {
        self.acks.is_awaited(watermark)
    }

    /// Returns the number of truncations since startup. A record may be gone if it has changed since the append.
    pub fn truncations(&self) -> u64 {
        self.acks.truncations
    }

    /// # Panics
    /// Unless the log's positions are in order.
    pub fn assert_invariants(&self) {
        let flushed = self.commit_log.flushed();
        let written = self.commit_log.written();
        let positions = [self.start(), self.released(), written, self.end()];
        assert!(positions.is_sorted(), "start, released, written and end are {positions:?}");
        assert!(flushed <= written, "flushed {flushed:?}, written {written:?}");
        assert!(self.committed <= self.end(), "committed {:?}, end {:?}", self.committed, self.end());
        let is_in_log = |(_, queue): &(_, VecDeque<Waiter<A>>)| queue.back().is_none_or(|ack| ack.end <= self.end());
        assert!(self.acks.queues.iter().all(is_in_log), "an ack waits for a record beyond the end of the log");
    }

    fn min_watermark(&self, watermarks: WatermarkSet) -> LogPos {
        let all = BEYOND_WRITTEN.into_iter().filter(|watermark| watermarks.contains(*watermark));
        all.map(|watermark| self.watermark(watermark)).fold(self.commit_log.written(), LogPos::min)
    }

    /// Returns the position below which messages are visible to consumers.
    pub fn visible(&self) -> LogPos {
        self.min_watermark(self.visibility).max(self.min_visible.min(self.commit_log.written()))
    }

    /// Changes the condition for visibility on a broker without Raft.
    pub fn set_flush_mode(&mut self, mode: FlushMode) {
        self.min_visible = self.visible();
        self.visibility = WatermarkSet::visible_with(mode);
        self.request_flush(self.end());
        self.dispatch_visible();
    }

    /// Records that the log is replicated to slaves, or committed by Raft, up to `position`. `watermark` selects which
    /// of the two. Only [`Log::truncate`] moves these positions backward.
    pub fn advance_watermark(&mut self, watermark: Watermark, position: LogPos) {
        match watermark {
            Watermark::Replicated => self.replicated = self.replicated.max(position),
            Watermark::Committed => self.committed = self.committed.max(position),
            // These two positions advance only when the store completes a write or a flush.
            Watermark::Written | Watermark::Flushed => {}
        }
        self.dispatch_visible();
        self.snapshot_if_flushed();
    }

    /// Queues an ack that waits until the log up to `end` has reached every durability level in `watermarks`, such as
    /// flushed or replicated. When that happens or `deadline` passes, [`Log::next_ack`] returns `value` with the
    /// outcome.
    #[inline]
    pub fn enqueue_ack(&mut self, watermarks: WatermarkSet, end: LogPos, deadline: Instant, value: A) {
        let queues = &mut self.acks.queues;
        let at = queues.iter().position(|(set, _)| *set == watermarks).unwrap_or_else(|| {
            queues.push((watermarks, VecDeque::new()));
            queues.len() - 1
        });
        queues[at].1.push_back(Waiter { end, deadline, value });
    }

    /// Removes and returns a pending ack whose outcome is decided: its data became durable enough, or the wait timed
    /// out or failed.
    pub fn next_ack(&mut self, now: Instant) -> Option<(A, AckOutcome)> {
        if let Some(ack) = self.acks.truncated.pop_front() {
            return Some((ack.value, AckOutcome::Unknown));
        }
        for at in 0..self.acks.queues.len() {
            let (watermarks, queue) = &self.acks.queues[at];
            let Some(first) = queue.front() else { continue };
            let missing = || {
                BEYOND_WRITTEN
                    .into_iter()
                    .find(|watermark| watermarks.contains(*watermark) && self.watermark(*watermark) < first.end)
            };
            let outcome = match () {
                () if self.failed => AckOutcome::Unknown,
                () if first.end <= self.min_watermark(*watermarks) => AckOutcome::Reached,
                () if *watermarks != WatermarkSet::WRITTEN && first.deadline <= now => {
                    AckOutcome::TimedOut(missing().unwrap_or(Watermark::Flushed))
                }
                () => continue,
            };
            return self.acks.queues[at].1.pop_front().map(|ack| (ack.value, outcome));
        }
        None
    }
}
