//! Tracks *unclaimed* messages: those that a pop has passed over, because only another filter of its group wants them.
//!
//! They are part of the in-flight table, so they hold back the committed offset, and are saved and replicated with it.
//! Only the first few of a queue have an entry, which expires when the broker must check the message. The others are ranges
//! of offsets in the queue's *overflow*, so that any number of them can wait.

use super::ConsumerOffsets;
use super::in_flight::{GroupQueue, InFlightMessage, InFlightQueue, UNCLAIMED};
use skylark_core::time::{Instant, Unix};
use skylark_core::wire::body::tables::InFlightRange;

/// Maximum number of cursors in one queue. A filter without one examines the queue's unclaimed messages again.
const MAX_CURSORS: usize = 512;
/// Maximum number of a queue's unclaimed messages that have an entry.
const MAX_ENTRIES: usize = 256;
/// The number of ranges above which an overflow is fragmented.
const MAX_RANGES: usize = if cfg!(test) { 500 } else { 50_000 };

/// The state of every message in an overflow.
pub(super) static OVERFLOW: InFlightMessage = InFlightMessage {
    popped_at: Unix(0),
    expires_at: Instant(0),
    redeliveries: UNCLAIMED,
    is_suspended: true,
    failure: None,
};

pub(super) fn is_overflow(range: &InFlightRange) -> bool {
    range.redeliveries == UNCLAIMED && range.popped_at == OVERFLOW.popped_at
}

impl InFlightQueue {
    /// Gives the free entries to the first messages of the overflow, whose check is then due. Returns their number.
    pub(super) fn refill_from_overflow(&mut self) -> usize {
        if self.overflow.len() == 0 {
            return 0;
        }
        let used = self.messages.values().filter(|message| message.is_unclaimed()).count();
        let count = MAX_ENTRIES.saturating_sub(used).min(self.overflow.len());
        for _ in 0..count {
            let Some(offset) = self.overflow.first() else { break };
            self.remove(offset);
            self.messages.insert(offset, OVERFLOW.clone());
        }
        count
    }
}

impl ConsumerOffsets {
    /// Records that the messages at `offsets` are unclaimed, and that the group's next pop starts at `next`.
    pub fn record_unclaimed(&mut self, queue: &GroupQueue, next: i64, offsets: &[i64], times: (Unix, Instant)) {
        self.record_pop(queue, next, offsets, times, None);
        let Some(state) = self.in_flight.table.get_mut(queue) else { return };
        state.has_unclaimed = true;
        let has_room = state.overflow.len() == 0 && state.messages.len() <= MAX_ENTRIES;
        for offset in offsets {
            if has_room && let Some(message) = state.messages.get_mut(offset) {
                message.redeliveries = UNCLAIMED;
                message.is_suspended = true;
            } else if state.messages.remove(offset).is_some() {
                self.in_flight.count -= 1;
                state.overflow.insert(*offset..offset + 1);
            }
        }
    }

    /// Returns whether a queue's unclaimed messages take too much memory, because finished messages lie between them.
    pub fn is_fragmented(&self, queue: &GroupQueue) -> bool {
        self.in_flight.table.get(queue).is_some_and(|state| state.overflow.range_count() > MAX_RANGES)
    }

    /// Makes the check of a queue's unclaimed messages due.
    pub fn expire_unclaimed(&mut self, queue: &GroupQueue) {
        let Some(state) = self.in_flight.table.get_mut(queue) else { return };
        for message in state.messages.values_mut().filter(|message| message.is_unclaimed()) {
            message.expires_at = Instant(0);
        }
        state.due = Instant(0);
        self.in_flight.due = Instant(0);
    }

    /// Returns the unclaimed offsets that the filter `reader` has not rejected, and the next offset to pop.
    pub fn unclaimed_for(&self, queue: &GroupQueue, reader: u64) -> Option<(impl Iterator<Item = i64>, i64)> {
        let state = self.in_flight.table.get(queue).filter(|state| state.has_unclaimed)?;
        let from = state.cursors.get(&reader).copied().unwrap_or(0);
        let entries = state.messages.range(from..).filter(|(_, message)| message.is_unclaimed());
        let mut entries = entries.map(|(offset, _)| *offset).peekable();
        let mut overflow = state.overflow.within(from..i64::MAX).flatten().peekable();
        let merged = core::iter::from_fn(move || {
            entries.next_if(|entry| overflow.peek().is_none_or(|other| entry < other)).or_else(|| overflow.next())
        });
        Some((merged, state.next))
    }

    /// Records that the filter `reader` wants none of the unclaimed messages below `offset`.
    pub fn reject_unclaimed(&mut self, queue: &GroupQueue, reader: u64, offset: i64) {
        if let Some(state) = self.in_flight.table.get_mut(queue).filter(|state| state.has_unclaimed) {
            state.cursors.insert(reader, offset);
            if state.cursors.len() > MAX_CURSORS {
                state.cursors.pop_first();
            }
        }
    }

    /// Returns the number of unclaimed messages that all of `readers` have rejected.
    pub fn count_rejected(&self, queue: &GroupQueue, readers: impl Iterator<Item = u64>) -> u64 {
        let Some(state) = self.in_flight.table.get(queue).filter(|state| state.has_unclaimed) else { return 0 };
        let end = readers.map(|reader| state.cursors.get(&reader).copied().unwrap_or(0)).min().unwrap_or(0);
        self.count_unclaimed(queue, end)
    }

    /// Returns the number of unclaimed messages below the offset `end`.
    pub fn count_unclaimed(&self, queue: &GroupQueue, end: i64) -> u64 {
        let Some(state) = self.in_flight.table.get(queue).filter(|state| state.has_unclaimed) else { return 0 };
        state.messages.range(..end).filter(|(_, message)| message.is_unclaimed()).count() as u64
            + state.overflow.count(0..end) as u64
    }
}
