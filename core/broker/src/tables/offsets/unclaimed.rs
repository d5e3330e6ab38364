//! Tracks *unclaimed* messages: those that a pop has passed over, because only another filter of its group wants them.
//!
//! They are part of the in-flight table, so they hold back the committed offset, and are saved and replicated with it.

use super::ConsumerOffsets;
use super::in_flight::{GroupQueue, UNCLAIMED};
use skylark_core::time::{Instant, Unix};

/// Maximum number of cursors in one queue. A filter without one examines the queue's unclaimed messages again.
const MAX_CURSORS: usize = 512;

impl ConsumerOffsets {
    /// Records that the messages at `offsets` are unclaimed, and that the group's next pop starts at `next`.
    pub fn record_unclaimed(&mut self, queue: &GroupQueue, next: i64, offsets: &[i64], times: (Unix, Instant)) {
        self.record_pop(queue, next, offsets, times, None);
        let Some(state) = self.in_flight.table.get_mut(queue) else { return };
        state.has_unclaimed = true;
        for offset in offsets {
            if let Some(message) = state.messages.get_mut(offset) {
                (message.redeliveries, message.is_suspended) = (UNCLAIMED, true);
            }
        }
    }

    /// Returns the unclaimed offsets that the filter `reader` has not rejected, and the next offset to pop.
    pub fn unclaimed_for(&self, queue: &GroupQueue, reader: u64) -> Option<(impl Iterator<Item = i64>, i64)> {
        let state = self.in_flight.table.get(queue).filter(|state| state.has_unclaimed)?;
        let messages = state.messages.range(state.cursors.get(&reader).copied().unwrap_or(0)..);
        Some((messages.filter(|(_, message)| message.is_unclaimed()).map(|(offset, _)| *offset), state.next))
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
        state.messages.range(..end).filter(|(_, message)| message.is_unclaimed()).count() as u64
    }
}
