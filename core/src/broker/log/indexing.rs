//! The index of keys follows what is visible.
//!
//! The medium keeps it. It is given the keys of what was appended lately and reads its own log for all others; here is only how
//! far it shall be, and when. Who asks for a key is elsewhere: [`crate::broker`]'s `query`.

use alloc::vec::Vec;

use super::Log;
use crate::ids::LogPos;
use crate::record::Draft;
use crate::record::properties::Known;
use crate::store::index::{Fresh, Key, keys};
use crate::store::{Disk, Store, StoreError};
use crate::time::Instant;

/// The index follows after this time, and is tried again after it, ms.
const FOLLOW_MS: u64 = 1000;
/// So many keys are given to the medium at once; twice as many are not kept: it reads its log.
const KEYS: usize = 64 << 10;

/// How far the index is.
#[derive(Debug)]
pub struct Indexing {
    /// How far the step that is under way leads.
    under_way: Option<LogPos>,
    /// All messages below are in it, as far as is known; the medium knows better after a start.
    done: LogPos,
    due: Option<Instant>,
    refused: bool,
    /// The keys of all that was appended from a position on.
    fresh: Vec<Key>,
    from: Option<LogPos>,
}

impl Indexing {
    /// Nothing is known: the medium is asked at once, if there is a log.
    pub fn new(now: Instant) -> Self {
        Self { under_way: None, done: LogPos(0), due: Some(now), refused: false, fresh: Vec::new(), from: None }
    }

    /// A message with these properties is appended at `at`, to a topic with this [`keys::prefix`].
    pub fn appended(&mut self, at: LogPos, prefix: i32, draft: &Draft<'_>, known: &Known<'_>) {
        if self.fresh.len() >= 2 * KEYS {
            self.forget();
        }
        self.from.get_or_insert(at);
        keys::add(prefix, draft.sys_flag, known, (at, draft.store), &mut self.fresh);
    }

    /// Something was appended whose keys are not here: the medium reads its log.
    pub fn forget(&mut self) {
        (self.fresh, self.from) = (Vec::new(), None);
    }

    /// The keys of what lies below `upto` and was not given away yet.
    fn take_fresh(&mut self, upto: LogPos) -> Option<Fresh> {
        let from = self.from.filter(|from| *from < upto)?;
        self.from = Some(upto);
        // The next list probably gets as long as this one, and would be copied each time that it grows.
        let mut rest = Vec::with_capacity(if self.fresh.len() >= KEYS { KEYS + KEYS / 8 } else { 0 });
        rest.extend(self.fresh.drain(self.fresh.partition_point(|key| key.at < upto)..));
        Some(Fresh { from, keys: core::mem::replace(&mut self.fresh, rest) })
    }
}

impl<S: Store, A> Log<S, A> {
    /// The index's next step, if it is due.
    pub(super) fn poll_index(&mut self, now: Instant) -> Option<Disk> {
        let upto = self.visible();
        let indexing = &mut self.indexing;
        if self.failed || indexing.under_way.is_some() || upto <= indexing.done {
            return None;
        }
        let due = *indexing.due.get_or_insert_with(|| now.plus_ms(FOLLOW_MS));
        let soon = self.stopping || indexing.fresh.len() >= KEYS;
        if due > now && (indexing.refused || !soon) {
            return None;
        }
        indexing.due = None;
        self.indexing.under_way = Some(upto);
        Some(Disk::Index { upto, fresh: self.indexing.take_fresh(upto) })
    }

    /// A step is over.
    pub(super) fn indexed(&mut self, now: Instant, result: &Result<Option<Vec<u8>>, StoreError>) {
        let Some(upto) = self.indexing.under_way.take() else { return };
        let before = self.indexing.done;
        if let Ok(far) = result {
            let far = far.as_deref().and_then(|bytes| bytes.first_chunk());
            self.indexing.done = far.map_or(upto, |far| LogPos(u64::from_be_bytes(*far)));
        }
        let done = self.indexing.done;
        // A step that came no further is one that was refused.
        self.indexing.refused = result.is_err() || done < upto && done == before;
        // More than one step's work: on at once.
        let more = (done < upto).then_some(now);
        self.indexing.due = if self.indexing.refused { Some(now.plus_ms(FOLLOW_MS)) } else { more };
    }

    /// When the next step is due, if one is.
    pub(super) fn index_deadline(&self) -> Option<Instant> {
        let idle = self.indexing.under_way.is_none() && !self.failed && self.visible() > self.indexing.done;
        self.indexing.due.filter(|_| idle)
    }

    /// The index has come as far as it will.
    pub(super) fn is_indexed(&self) -> bool {
        self.indexing.under_way.is_none() && (self.indexing.done >= self.visible() || self.indexing.refused)
    }
}
