//! Derives from the free space how far the log may grow. Neither backend can preallocate space.

use skylark_core::ids::{LoadId, LogPos};
use skylark_core::retention::{DiskSpace, DiskUsage};
use skylark_store::{Store, StoreCompletion, StoreError, StoreRequestKind};

use super::storage::Location;
use super::{PersistentStore, StoreState};
use crate::events::Shortage;

/// Maximum number of extra bytes that a preallocation reserves for the log, beyond the position that was requested.
const PREALLOCATE_BYTES: u64 = 64 << 20;
/// Bytes of the quota reserved for tables and the browser's own metadata.
const RESERVED_BYTES: f64 = (4 << 20) as f64;
/// Maximum bytes of browser storage quota used per byte of log data, including the browser's own journal.
const OVERHEAD: f64 = 1.25;
/// The number of bytes by which the log may still grow in a full store. They come from its reserve.
///
/// A bridge needs them for its lane markers. Sends cannot use them, because a broker with a hold keeps 64 KiB unused.
const BYTES_WHEN_FULL: u64 = 60 << 10;
/// The same for a store that reports [`Store::is_over_quota`], where they also take retries, dead letters and deferred
/// messages. The broker then keeps 192 KiB unused.
const BYTES_OVER_QUOTA: u64 = 188 << 10;

/// The default `maxMessageSize`.
const LARGEST_MESSAGE_BYTES: u64 = 4 << 20;

impl StoreState {
    /// Returns whether a send may not fit. A small quota never has all the space that the broker wants to preallocate.
    pub(super) fn is_nearly_full(&self) -> bool {
        self.quota_low && self.capacity_end < self.next_position().plus(LARGEST_MESSAGE_BYTES)
    }

    /// Returns the position of the next write, which is in the next segment if the log ends with a filler.
    fn next_position(&self) -> LogPos {
        self.header.end.plus(self.chunks.resident_len(self.header.end) as u64)
    }

    /// Moves the remaining capacity past the padding of a segment that has just ended, because padding takes no space.
    pub(super) fn skip_padding(&mut self) {
        let next = self.next_position();
        if self.capacity_end < next {
            self.capacity_end = next.plus(self.capacity_end.0.saturating_sub(self.header.end.0));
        }
    }
}

impl PersistentStore {
    /// Updates the quota state, and reports whether the store is full.
    pub(super) fn update_quota_state(&self, change: impl FnOnce(&mut StoreState)) {
        let mut state = self.0.state.borrow_mut();
        change(&mut state);
        // On SQLite, retention first tries to free space, and the broker reports the disk as full if that fails.
        let full = state.quota_exceeded || state.is_nearly_full() && !self.is_sqlite();
        drop(state);
        self.0.listener.set_shortage(Shortage::Storage, full);
    }

    pub(super) fn is_sqlite(&self) -> bool {
        matches!(self.0.location, Location::Sqlite(_))
    }

    /// Returns whether the broker frees space when the store exceeds a browser's quota.
    pub(super) fn has_quota_retention(&self) -> bool {
        !self.is_sqlite() && !self.0.is_replicated
    }

    /// Returns the position up to which the log may grow if the store is full now.
    pub(super) fn end_when_full(&self, state: &StoreState) -> LogPos {
        state.next_position().plus(if self.has_quota_retention() { BYTES_OVER_QUOTA } else { BYTES_WHEN_FULL })
    }

    /// Returns the position up to which the log fits in `space`.
    fn limit(&self, space: Option<DiskSpace>) -> LogPos {
        let state = self.0.state.borrow();
        let free = if state.reserve.is_missing { 0.0 } else { space.map_or(f64::INFINITY, |space| space.free as f64) };
        let usable = ((free - RESERVED_BYTES) / OVERHEAD).clamp(0.0, (1_u64 << 40) as f64) as u64;
        let floor = state.capacity_end.min(self.end_when_full(&state));
        state.committed.end.plus(usable).max(floor).max(state.header.end)
    }

    /// Lowers the capacity if another program has taken disk space, so that sends do not use up SQLite's reserve file.
    pub(super) fn shrink_capacity(&self) {
        let Location::Sqlite(storage) = &self.0.location else { return };
        let limit = self.limit(storage.disk_space());
        let mut state = self.0.state.borrow_mut();
        state.capacity_end = state.capacity_end.min(limit);
    }

    /// Handles a request to preallocate log space. A failure makes retention delete the oldest segments at once.
    pub(super) async fn preallocate(self, target: LogPos, spare: u64) {
        self.recover_from_quota().await;
        let space = self.0.location.disk_space().await;
        let limit = self.limit(space.map(|space| DiskSpace { free: space.free.saturating_sub(spare), ..space }));
        self.update_quota_state(|state| {
            state.capacity_end = limit.min(target.plus(PREALLOCATE_BYTES)).max(state.header.end);
            state.quota_low = limit < target;
        });
        // A browser only estimates its quota, and frees deleted data late.
        let result = if limit < target && self.is_sqlite() { Err(StoreError::Full) } else { Ok(None) };
        self.report_completion(StoreCompletion::Stored { kind: StoreRequestKind::Preallocate, result });
    }

    pub(super) async fn measure(self, load_id: LoadId) {
        // A database can be full although its disk is not. A browser's store reports that with `is_over_quota`.
        let quota_exceeded = self.0.state.borrow().quota_exceeded && !self.is_over_quota();
        let mut log = self.0.location.disk_space().await;
        if let Some(space) = log.as_mut().filter(|_| quota_exceeded) {
            *space = DiskSpace { total: (space.total - space.free).max(1), free: 0 };
        }
        self.report_completion(StoreCompletion::Measured {
            id: load_id,
            usage: DiskUsage { log, queues: log, ..DiskUsage::default() },
        });
    }
}
