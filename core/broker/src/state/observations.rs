//! The in-memory observations behind a group's activity.

use crate::state::tables::offsets::in_flight::GroupQueue;
use skylark_core::ids::QueueOffset;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Unix};

/// A group's queue, and whether the offset is the next one to fetch instead of the committed one.
pub type Cursor = (GroupQueue, bool);

#[derive(Debug, Default)]
pub struct Observations {
    /// The message at which each ordered queue stands.
    pub heads: OrdMap<GroupQueue, ObservedHead>,
    /// The offset at which each unordered queue of a pulling member stands, and the time since which it does.
    pub stalls: OrdMap<GroupQueue, (i64, Instant)>,
    /// The last known store time at each cursor with lag. The store may drop a page between two scrapes.
    pub store_times: OrdMap<Cursor, StoreTime>,
    /// The offsets whose store times have yet to be loaded.
    pub wanted: OrdMap<Cursor, QueueOffset>,
    /// The number of further storage reads that the last request may cause.
    pub loads_left: usize,
    /// The groups with HTTP workers, each with the time by which a live worker receives again.
    pub workers: OrdMap<String, Instant>,
    /// The time of the last request that drove a drain.
    #[cfg(not(target_family = "wasm"))]
    pub drain_driven_at: Option<Instant>,
}

#[derive(Debug)]
pub struct ObservedHead {
    pub offset: i64,
    pub since: Instant,
    /// The time of the next attempt and the error, if the consumer has reported a failure.
    pub retry: Option<(Unix, String)>,
    /// Whether an operator has skipped the message, and its consumer may not know that yet.
    pub is_skipped: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct StoreTime {
    pub offset: QueueOffset,
    pub at: Unix,
    pub used_at: Instant,
}

impl Observations {
    /// Returns the head of a queue, after replacing one at another offset.
    pub fn head(&mut self, now: Instant, queue: GroupQueue, offset: i64) -> &mut ObservedHead {
        let new = || ObservedHead { offset, since: now, retry: None, is_skipped: false };
        let head = self.heads.entry(queue).or_insert_with(new);
        if head.offset != offset {
            *head = new();
        }
        head
    }

    pub fn heads_of(&self, group: &str) -> impl Iterator<Item = (&GroupQueue, &ObservedHead)> {
        self.heads.range((group.into(), String::new(), 0)..).take_while(move |(queue, _)| queue.0 == group)
    }
}
