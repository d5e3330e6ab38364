//! Tracks a queue's delivered but unacked messages, and the offset that can be committed.
//!
//! Invariants:
//! - [`AckWindow::commit_offset`] never passes an offset that was delivered but not acked (DEL-4).
//! - A message is tracked only once, even if the broker sends it twice.

use alloc::collections::VecDeque;

use skylark_core::planted::{Bug, planted};
use skylark_core::time::Unix;

/// An unacked message.
#[derive(Debug)]
struct Entry<T> {
    offset: u64,
    bytes: usize,
    message: T,
}

/// The messages of one queue that have been delivered but not yet acked.
#[derive(Debug)]
pub(crate) struct AckWindow<T> {
    /// The next offset to pull. Every earlier offset was either delivered or filtered out.
    position: u64,
    /// The unacked messages, in offset order.
    unacked: VecDeque<Entry<T>>,
    bytes: usize,
    /// The offset and store time of the last known message before `position`.
    pub(super) last_read: Option<(i64, Unix)>,
}

impl<T> AckWindow<T> {
    /// Creates a tracker with no unacked messages. `position` is the first offset to pull.
    pub(crate) const fn new(position: u64) -> Self {
        Self { position, unacked: VecDeque::new(), bytes: 0, last_read: None }
    }

    /// Returns the next offset to pull.
    pub(crate) const fn position(&self) -> u64 {
        self.position
    }

    /// Returns the number of unacked messages.
    pub(crate) fn len(&self) -> usize {
        self.unacked.len()
    }

    /// Returns the total size of the unacked messages.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the number of offsets between the offset to commit and the next offset to pull. If the client crashes
    /// after a commit, at most this many messages are redelivered.
    pub(crate) fn span(&self) -> u64 {
        self.position - self.commit_offset()
    }

    /// Tracks a message until it is acked. Returns `false` and does nothing if `offset` is below the next offset to
    /// pull, as it is for a duplicate.
    pub(crate) fn insert(&mut self, offset: u64, bytes: usize, message: T) -> bool {
        if offset < self.position {
            return false;
        }
        self.unacked.push_back(Entry { offset, bytes, message });
        self.bytes += bytes;
        self.position = offset + 1;
        true
    }

    /// Moves the pull position forward to `to`, skipping offsets that were filtered out or deleted. Never moves it
    /// backward.
    pub(crate) fn advance(&mut self, to: u64) {
        self.position = self.position.max(to);
    }

    /// Acks and returns the message at `offset`. Returns `None` if the window does not hold it, because it was already
    /// acked or was delivered before the queue was reassigned.
    pub(crate) fn ack(&mut self, offset: u64) -> Option<T> {
        // Most messages are acked in order, which needs no search.
        let is_first = self.unacked.front()?.offset == offset;
        let Entry { bytes, message, .. } =
            if is_first { self.unacked.pop_front() } else { self.unacked.remove(self.find(offset)?) }?;
        self.bytes -= bytes;
        Some(message)
    }

    /// Returns the unacked messages, oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.unacked.iter().map(|entry| &entry.message)
    }

    /// Returns the unacked messages, oldest first.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.unacked.iter_mut().map(|entry| &mut entry.message)
    }

    /// Returns the unacked message at `offset`.
    pub(crate) fn get_mut(&mut self, offset: u64) -> Option<&mut T> {
        let at = self.find(offset)?;
        self.unacked.get_mut(at).map(|entry| &mut entry.message)
    }

    fn find(&self, offset: u64) -> Option<usize> {
        self.unacked.binary_search_by_key(&offset, |entry| entry.offset).ok()
    }

    /// Returns the offset to commit: the smallest unacked offset, or the pull position if all messages are acked.
    pub(crate) fn commit_offset(&self) -> u64 {
        self.unacked.front().filter(|_| !planted(Bug::CommitTooFar)).map_or(self.position, |first| first.offset)
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn commit_offset_is_smallest_unacked_offset() {
        let mut w = AckWindow::new(10);
        for offset in [10, 11, 13] {
            assert!(w.insert(offset, 100, ()));
        }
        w.advance(15);
        assert_eq!((w.commit_offset(), w.position(), w.len(), w.bytes(), w.span()), (10, 15, 3, 300, 5));
        assert!(w.ack(11).is_some());
        assert_eq!(w.commit_offset(), 10);
        assert!(w.ack(10).is_some());
        assert_eq!(w.commit_offset(), 13);
        assert!(w.ack(13).is_some());
        assert_eq!((w.commit_offset(), w.bytes()), (15, 0));
        assert!(w.ack(13).is_none(), "a second ack finds nothing");
    }

    #[test]
    fn already_read_offset_is_rejected() {
        let mut w = AckWindow::new(5);
        assert!(!w.insert(4, 1, ()));
        assert!(w.insert(5, 1, ()));
        assert!(!w.insert(5, 1, ()));
        assert_eq!((w.len(), w.bytes()), (1, 1));
    }

    proptest! {
        /// DEL-4: for any order of deliveries, skips and acks, the commit offset never passes an unacked offset.
        #[test]
        fn commit_never_passes_an_unacked_offset(
            start in 0_u64..50,
            steps in proptest::collection::vec((0_u8..3, 0_u64..120), 0..200),
        ) {
            let mut window = AckWindow::new(start);
            let mut unacked = BTreeSet::new();
            let mut delivered = BTreeSet::new();
            let mut last = start;
            for (kind, n) in steps {
                match kind {
                    0 => {
                        let offset = window.position() + n % 3;
                        prop_assert!(window.insert(offset, 7, offset));
                        prop_assert!(delivered.insert(offset));
                        unacked.insert(offset);
                    }
                    1 => window.advance(n),
                    _ => prop_assert_eq!(window.ack(n).is_some(), unacked.remove(&n)),
                }
                let commit = window.commit_offset();
                prop_assert!(unacked.iter().all(|offset| commit <= *offset));
                prop_assert!(commit <= window.position());
                prop_assert!(commit >= last, "the commit offset never decreases without a reset");
                prop_assert!(delivered.range(..commit).all(|offset| !unacked.contains(offset)));
                prop_assert_eq!(window.bytes(), unacked.len() * 7);
                last = commit;
            }
        }
    }
}
