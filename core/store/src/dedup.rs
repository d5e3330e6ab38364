//! The deduplication window: the log positions of recent idempotent sends, by fingerprint.
//!
//! The first record of such a send holds its fingerprint, so replicas and recovery derive the window from the log. Like
//! the key index, the window chains its entries by hash slot and is only a hint: the caller verifies the record.
//!
//! Entries join their chains only in [`DedupWindow::link`], so a broker that sees no retry only appends to a queue.

use alloc::collections::VecDeque;
use core::ops::Range;

use skylark_core::ids::LogPos;
use skylark_core::prelude::*;
use skylark_core::time::Unix;

/// Maximum number of sends in the window. They take 28 MiB.
const MAX_ENTRIES: usize = 1 << 20;
/// Maximum number of log bytes before the checkpoint that recovery reads to restore the window.
pub const MAX_RESTORED_BYTES: u64 = 1 << 30;

/// The low bits of a fingerprint that can stand for the content of a message.
const CONTENT_BITS: u32 = 26;

/// A 63-bit hash of a send, stored in the record header's `preparedTransactionOffset`. It is negative, unlike the other
/// values of that field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint(pub i64);

impl Fingerprint {
    pub fn new(hash: i64) -> Self {
        Self(hash | i64::MIN)
    }

    /// Returns the fingerprint of a message with this ID and the given content. It replaces those with other content.
    #[must_use]
    pub fn with_content(self, content: Self) -> Self {
        Self(self.id() << CONTENT_BITS | content.0 & ((1 << CONTENT_BITS) - 1))
    }

    fn id(self) -> i64 {
        self.0 >> CONTENT_BITS
    }
}

#[derive(Clone, Copy, Debug)]
struct DedupEntry {
    fingerprint: Fingerprint,
    at: LogPos,
    /// The store time in Unix seconds.
    stored: u32,
    /// The number of the previous entry in the same slot.
    previous: u32,
}

#[derive(Debug, Default)]
pub struct DedupWindow {
    /// In log order.
    entries: VecDeque<DedupEntry>,
    /// The number of the first entry. Numbers wrap around; a stale one only leads a search into another chain.
    first: u32,
    /// The count of entries, from the first, that are in their chains.
    linked: usize,
    /// The number of each slot's newest entry. The length is zero or a power of two.
    slots: Vec<u32>,
    /// Keeps a sender from choosing the slots of its keys.
    pub seed: u64,
    /// The count of entries that were dropped before they expired, because the window was full.
    pub evicted: u64,
}

impl DedupWindow {
    /// Adds a record if `header`, its `preparedTransactionOffset`, is a fingerprint.
    #[inline]
    pub fn add(&mut self, header: i64, at: LogPos, stored: Unix) {
        if header >= 0 {
            return;
        }
        if self.entries.len() == MAX_ENTRIES {
            self.evicted += 1;
            self.remove_first();
        }
        self.entries.push_back(DedupEntry {
            fingerprint: Fingerprint(header),
            at,
            stored: seconds(stored),
            previous: 0,
        });
    }

    /// Makes all entries visible to [`Self::find`].
    pub fn link(&mut self) {
        if self.slots.len() < self.entries.len() {
            self.slots = vec![self.first.wrapping_sub(1); self.entries.len().next_power_of_two()];
            self.linked = 0;
        }
        for index in self.linked..self.entries.len() {
            let slot = self.slot(self.entries[index].fingerprint);
            let number = self.first.wrapping_add(index as u32);
            self.entries[index].previous = core::mem::replace(&mut self.slots[slot], number);
        }
        self.linked = self.entries.len();
    }

    /// Returns the position of the newest linked entry that has `fingerprint`.
    #[inline]
    pub fn find(&self, fingerprint: Fingerprint) -> Option<LogPos> {
        self.find_by(fingerprint, |other| other == fingerprint).map(|entry| entry.at)
    }

    /// Returns the newest linked fingerprint that differs from this one only in its [content](Fingerprint::with_content).
    pub fn latest(&self, fingerprint: Fingerprint) -> Option<Fingerprint> {
        self.find_by(fingerprint, |other| other.id() == fingerprint.id()).map(|entry| entry.fingerprint)
    }

    #[inline]
    fn find_by(&self, fingerprint: Fingerprint, is_match: impl Fn(Fingerprint) -> bool) -> Option<&DedupEntry> {
        let mut end = Some(self.linked).filter(|linked| *linked > 0)?;
        let mut number = self.slots[self.slot(fingerprint)];
        loop {
            end = Some(number.wrapping_sub(self.first) as usize).filter(|index| *index < end)?;
            let entry = &self.entries[end];
            if is_match(entry.fingerprint) {
                return Some(entry);
            }
            number = entry.previous;
        }
    }

    fn slot(&self, fingerprint: Fingerprint) -> usize {
        ((fingerprint.id() as u64).wrapping_mul(self.seed | 1) >> 40) as usize & (self.slots.len() - 1)
    }

    /// Removes the entries that were stored before `time`, and frees the memory that a burst has left.
    pub fn expire(&mut self, time: Unix) {
        while self.entries.front().is_some_and(|entry| entry.stored < seconds(time)) {
            self.remove_first();
        }
        if self.entries.len() < self.entries.capacity() / 8 {
            self.entries.shrink_to(self.entries.len().next_power_of_two());
            self.relink();
        }
    }

    /// Removes the entries at or after `end`.
    pub fn truncate(&mut self, end: LogPos) {
        self.entries.truncate(self.entries.partition_point(|entry| entry.at < end));
        self.relink();
    }

    fn relink(&mut self) {
        self.slots = Vec::new();
        if core::mem::take(&mut self.linked) > 0 {
            self.link();
        }
    }

    fn remove_first(&mut self) {
        self.entries.pop_front();
        self.first = self.first.wrapping_add(1);
        self.linked = self.linked.saturating_sub(1);
    }

    /// Encodes the entries whose records start in `range`, for a backend that is slow to read its log.
    pub fn encode(&self, range: Range<LogPos>, out: &mut Vec<u8>) {
        let first = self.entries.partition_point(|entry| entry.at < range.start);
        for entry in self.entries.range(first..).take_while(|entry| entry.at < range.end) {
            out.extend(
                [entry.fingerprint.0, entry.at.0 as i64, entry.stored.into()].map(i64::to_be_bytes).as_flattened(),
            );
        }
    }

    /// Adds the entries that [`Self::encode`] wrote.
    pub fn add_encoded(&mut self, bytes: &[u8]) {
        for entry in bytes.as_chunks().0.as_chunks::<3>().0 {
            let [fingerprint, at, seconds] = entry.map(i64::from_be_bytes);
            self.add(fingerprint, LogPos(at as u64), Unix(seconds.saturating_mul(1000)));
        }
    }

    /// Returns how many log bytes before `end` recovery must read to restore the window.
    pub fn bytes_before(&self, end: LogPos) -> u64 {
        self.entries.front().map_or(0, |entry| end.0.saturating_sub(entry.at.0))
    }
}

fn seconds(time: Unix) -> u32 {
    (time.0 / 1000) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fingerprint(n: u64) -> Fingerprint {
        Fingerprint::new(n.wrapping_mul(0x9E37_79B9_7F4A_7C15) as i64)
    }

    #[test]
    fn encoded_range_restores_its_entries() {
        let mut window = DedupWindow::default();
        let mut restored = DedupWindow::default();
        let mut bytes = Vec::new();
        (1..4).for_each(|n| window.add(-n, LogPos(n as u64), Unix(7000)));
        window.encode(LogPos(2)..LogPos(3), &mut bytes);
        assert_eq!(bytes, [-2_i64, 2, 7].map(i64::to_be_bytes).as_flattened());
        restored.add_encoded(&bytes);
        restored.expire(Unix(7000));
        restored.link();
        assert_eq!([-1, -2, -3].map(|n| restored.find(Fingerprint(n))), [None, Some(LogPos(2)), None]);
    }

    #[test]
    fn window_is_bounded_by_count_time_and_the_end_of_the_log() {
        let mut window = DedupWindow { first: u32::MAX - 5, ..DedupWindow::default() };
        let max = MAX_ENTRIES as u64;
        for n in 0..max + 10 {
            window.add(fingerprint(n).0, LogPos(n), Unix(n as i64));
            if n % 1000 == 0 {
                window.link();
            }
        }
        let found = |window: &DedupWindow, all: [u64; 2]| all.map(|n| window.find(fingerprint(n)) == Some(LogPos(n)));
        assert_eq!((found(&window, [9, 10]), window.evicted), ([false, true], 10));
        window.truncate(LogPos(max));
        assert_eq!(found(&window, [max - 1, max]), [true, false]);
        window.expire(Unix(1_000_500));
        assert_eq!(found(&window, [999_999, 1_000_000]), [false, true]);
        assert_eq!((window.entries.capacity(), window.bytes_before(LogPos(1_000_007))), (1 << 16, 7));
    }
}
