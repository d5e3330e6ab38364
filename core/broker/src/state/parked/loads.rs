//! Tracks the storage reads that serve cache misses, and the requests that wait for those reads.

use core::fmt;

use skylark_core::ids::LogPos;
use skylark_core::ids::{Call, LoadId};
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_store::{CacheMiss, StoreRequest};

/// The broker skips prefetching while at least this many reads from storage are in flight.
const PREFETCH_LIMIT: usize = 64;

/// A request that waits for data to be loaded from storage. `F` is the callback that resumes the request.
pub struct LoadWaiter<F> {
    pub call: Call,
    /// The consumer group, if the waiting request is a pop. The broker drops the request if the consumer leaves that
    /// group.
    pub pop_group: Option<String>,
    pub resume: F,
}

impl<F> fmt::Debug for LoadWaiter<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.call.fmt(f)
    }
}

/// All loads in progress.
#[derive(Debug)]
pub struct Loads<F> {
    last_id: u64,
    in_progress: OrdMap<LoadId, (CacheMiss, Vec<LoadWaiter<F>>)>,
    /// Records that are corrupt locally and may be repaired from a replica, each with its deadline and waiters.
    repairs: OrdMap<RecordRange, (Instant, Vec<LoadWaiter<F>>)>,
}

/// A record in the CommitLog: its position and its size in bytes.
pub type RecordRange = (LogPos, usize);

impl<F> Default for Loads<F> {
    fn default() -> Self {
        Self { last_id: 0, in_progress: OrdMap::new(), repairs: OrdMap::new() }
    }
}

impl<F> Loads<F> {
    /// Returns the storage read that fetches the `missing` data, and registers `waiter` to resume when that read
    /// completes. Returns `None` if the same read is already in progress; `waiter` then waits for that one.
    pub fn start(&mut self, missing: CacheMiss, waiter: Option<LoadWaiter<F>>) -> Option<StoreRequest> {
        if let Some((_, waiters)) = self.in_progress.values_mut().find(|(loading, _)| *loading == missing) {
            waiters.extend(waiter);
            return None;
        }
        self.last_id += 1;
        let load_id = LoadId(self.last_id);
        self.in_progress.insert(load_id, (missing.clone(), waiter.into_iter().collect()));
        Some(StoreRequest::Load { id: load_id, miss: missing })
    }

    /// Returns whether a load for this cache miss is in progress.
    pub fn is_loading(&self, missing: &CacheMiss) -> bool {
        self.in_progress.values().any(|(loading, _)| loading == missing)
    }

    /// Returns whether a prefetch may start, which requires fewer than `PREFETCH_LIMIT` storage reads in progress.
    pub fn can_prefetch(&self) -> bool {
        self.in_progress.len() < PREFETCH_LIMIT
    }

    /// Removes a completed load and returns its cache miss and waiters.
    pub fn finish(&mut self, load_id: LoadId) -> Option<(CacheMiss, Vec<LoadWaiter<F>>)> {
        self.in_progress.remove(&load_id)
    }

    /// Drops the waiters for which `is_canceled` returns `true`.
    pub fn cancel(&mut self, mut is_canceled: impl FnMut(&LoadWaiter<F>) -> bool) {
        for (_, waiters) in self.in_progress.values_mut() {
            waiters.retain(|waiter| !is_canceled(waiter));
        }
        for (_, waiters) in self.repairs.values_mut() {
            waiters.retain(|waiter| !is_canceled(waiter));
        }
    }

    /// Suspends a request until the broker has repaired a corrupt record from a replica. If the record is already
    /// waiting for repair, it keeps its existing deadline and `deadline` is ignored.
    pub fn await_repair(&mut self, range: RecordRange, deadline: Instant, waiter: Option<LoadWaiter<F>>) {
        self.repairs.entry(range).or_insert_with(|| (deadline, Vec::new())).1.extend(waiter);
    }

    /// Returns the log position of the first corrupt record that is waiting for an intact copy from a replica.
    pub fn first_awaited_repair(&self) -> Option<LogPos> {
        self.repairs.keys().next().map(|(at, _)| *at)
    }

    /// Stops tracking the first corrupt record for which `is_done` returns `true`. Returns the record's range and the
    /// requests that were waiting for its repair.
    pub fn finish_repair(
        &mut self,
        is_done: impl Fn(RecordRange, Instant) -> bool,
    ) -> Option<(RecordRange, Vec<LoadWaiter<F>>)> {
        let range = *self.repairs.iter().find(|(range, (deadline, _))| is_done(**range, *deadline))?.0;
        self.repairs.remove(&range).map(|(_, waiters)| (range, waiters))
    }
}
