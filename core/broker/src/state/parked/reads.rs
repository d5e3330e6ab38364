//! The table in which pulls, pops and lite pops wait for a message (long polling).
//!
//! Invariant: every parked read has a deadline, and is removed exactly once: when a message arrives, when the deadline
//! passes, or when its consumer leaves.

use core::fmt::Debug;

use skylark_core::ids::{Call, ConnId};
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::prelude::*;
use skylark_core::time::Instant;

/// A request that can wait for a message.
pub trait Read {
    /// The things that a read can wait for, such as queues.
    type Key: Ord + Debug;

    fn call(&mut self) -> &mut Call;

    fn keys(&self) -> impl Iterator<Item = Self::Key>;
}

/// Identifies a parked read. A read that is parked later has a higher number.
pub type ReadId = u64;

/// Parked reads, indexed by key, by connection and by deadline.
#[derive(Debug)]
pub struct ParkedReads<T: Read> {
    next_id: ReadId,
    reads: OrdMap<ReadId, (Instant, T)>,
    by_key: OrdMap<T::Key, OrdSet<ReadId>>,
    by_conn: OrdSet<(ConnId, ReadId)>,
    deadlines: OrdSet<(Instant, ReadId)>,
}

impl<T: Read> Default for ParkedReads<T> {
    fn default() -> Self {
        let reads = OrdMap::new();
        let by_key = OrdMap::new();
        Self { next_id: 0, reads, by_key, by_conn: OrdSet::new(), deadlines: OrdSet::new() }
    }
}

impl<T: Read> ParkedReads<T> {
    pub fn len(&self) -> usize {
        self.reads.len()
    }

    /// Returns the id that the next parked read will get.
    pub fn next_id(&self) -> ReadId {
        self.next_id
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    pub fn park(&mut self, deadline: Instant, mut read: T) {
        let id = self.next_id;
        self.next_id += 1;
        read.call().suspended = true;
        for key in read.keys() {
            self.by_key.entry(key).or_default().insert(id);
        }
        self.by_conn.insert((read.call().conn, id));
        self.deadlines.insert((deadline, id));
        self.reads.insert(id, (deadline, read));
    }

    /// Returns the reads that wait for `key`, oldest first.
    pub fn waiting(&self, key: &T::Key) -> impl Iterator<Item = (ReadId, &T)> + use<'_, T> {
        self.by_key.get(key).into_iter().flatten().filter_map(|id| Some((*id, &self.reads.get(id)?.1)))
    }

    /// Returns the keys that have waiting reads, in ascending order from `first`.
    pub fn keys_from(&self, first: T::Key) -> impl Iterator<Item = &T::Key> {
        self.by_key.range(first..).map(|(key, _)| key)
    }

    /// Moves a read's deadline to `at`, unless it is earlier.
    pub fn shorten(&mut self, id: ReadId, at: Instant) {
        if let Some((deadline, _)) = self.reads.get_mut(&id).filter(|(deadline, _)| *deadline > at) {
            self.deadlines.remove(&(core::mem::replace(deadline, at), id));
            self.deadlines.insert((at, id));
        }
    }

    /// Makes a read wait until `at` instead of for `key`.
    pub fn wake_at(&mut self, id: ReadId, key: &T::Key, at: Instant) {
        self.shorten(id, at);
        self.unindex(id, key);
    }

    fn unindex(&mut self, id: ReadId, key: &T::Key) {
        if self.by_key.get_mut(key).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
            self.by_key.remove(key);
        }
    }

    pub fn take(&mut self, id: ReadId) -> Option<T> {
        let (deadline, mut read) = self.reads.remove(&id)?;
        self.deadlines.remove(&(deadline, id));
        self.by_conn.remove(&(read.call().conn, id));
        read.keys().for_each(|key| self.unindex(id, &key));
        Some(read)
    }

    /// Removes the oldest read that waits for `key`, if its id is below `before`.
    pub fn take_oldest(&mut self, key: &T::Key, before: ReadId) -> Option<T> {
        self.take(*self.by_key.get(key)?.first().filter(|id| **id < before)?)
    }

    /// Removes one read whose deadline has passed.
    pub fn take_due(&mut self, now: Instant) -> Option<T> {
        self.take(self.deadlines.first().filter(|(at, _)| *at <= now)?.1)
    }

    /// Removes the reads that `is_selected` accepts, among those of `conn` or else among all.
    pub fn take_selected(&mut self, conn: Option<ConnId>, is_selected: &dyn Fn(&T) -> bool) -> Vec<T> {
        let (first, last) = conn.map_or((ConnId(0), ConnId(u64::MAX)), |conn| (conn, conn));
        let ids = self.by_conn.range((first, 0)..=(last, ReadId::MAX)).map(|(_, id)| *id);
        let ids: Vec<ReadId> = ids.filter(|id| self.reads.get(id).is_some_and(|(_, read)| is_selected(read))).collect();
        ids.into_iter().filter_map(|id| self.take(id)).collect()
    }
}
