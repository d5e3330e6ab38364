//! Schedules updates of the key index. Indexing is asynchronous, so consumers can read a message before it is indexed.
//!
//! The store maintains the index. The broker passes it the keys of recently appended messages, and the store reads all
//! other keys from the log. Queries by key are handled in `admin::query`.

use super::Log;
use skylark_core::ids::LogPos;
use skylark_core::prelude::*;
use skylark_core::record::NewRecord;
use skylark_core::record::properties::SystemProperties;
use skylark_core::time::Instant;
use skylark_store::index::{IndexKey, PendingKeys, keys};
use skylark_store::{Store, StoreError, StoreRequest};

/// Delay before new messages are indexed, and before a failed update is retried, in ms.
const INDEX_DELAY_MS: u64 = 1000;
/// Number of buffered message keys that triggers an update of the key index. A larger value does not increase send
/// throughput.
///
/// If the buffer reaches twice this number, the broker drops it, and the store reads the keys from the log instead.
const BATCH_KEYS: usize = 64 << 10;

/// Tracks how much of the log the message key index covers, and schedules index updates.
#[derive(Debug)]
pub struct IndexState {
    /// The log position that the index update in flight should reach.
    in_flight: Option<LogPos>,
    /// Log position below which all messages are known to be in the key index. It is 0 at startup, until the store
    /// reports how much of the log its index files cover.
    indexed: LogPos,
    due: Option<Instant>,
    failed: bool,
    /// The buffered index keys of all messages at or after log position `from`.
    pending_keys: Vec<IndexKey>,
    from: Option<LogPos>,
}

impl IndexState {
    /// Creates the indexing state and schedules an index update immediately. The store's response to that update tells
    /// the broker how much of the log is already indexed.
    pub fn new(now: Instant) -> Self {
        Self {
            in_flight: None,
            indexed: LogPos(0),
            due: Some(now),
            failed: false,
            pending_keys: Vec::new(),
            from: None,
        }
    }

    /// Buffers the index keys of a record appended at `at`. `prefix` is the hash of `topic#`, from [`keys::prefix`].
    pub fn on_append(&mut self, at: LogPos, prefix: i32, record: &NewRecord<'_>, props: &SystemProperties<'_>) {
        if self.pending_keys.len() >= 2 * BATCH_KEYS {
            self.clear_keys();
        }
        self.from.get_or_insert(at);
        keys::add(prefix, record.sys_flag, props, (at, record.stored_at), &mut self.pending_keys);
    }

    /// Drops the message keys that are buffered in memory for the key index. The next index update reads those keys
    /// from the log instead.
    pub fn clear_keys(&mut self) {
        self.pending_keys = Vec::new();
        self.from = None;
    }

    /// Removes and returns the buffered index keys of the messages before log position `target`.
    fn take_keys(&mut self, target: LogPos) -> Option<PendingKeys> {
        let from = self.from.filter(|from| *from < target)?;
        self.from = Some(target);
        // Preallocate: the next batch is probably as large as this one.
        let mut rest =
            Vec::with_capacity(if self.pending_keys.len() >= BATCH_KEYS { BATCH_KEYS + BATCH_KEYS / 8 } else { 0 });
        rest.extend(self.pending_keys.drain(self.pending_keys.partition_point(|key| key.at < target)..));
        Some(PendingKeys { from, keys: core::mem::replace(&mut self.pending_keys, rest) })
    }
}

impl<S: Store, A> Log<S, A> {
    /// Returns a store request that adds new messages to the key index, or `None` if no update is due.
    pub(super) fn poll_index(&mut self, now: Instant) -> Option<StoreRequest> {
        let target = self.visible();
        let index = &mut self.index;
        if self.failed || index.in_flight.is_some() || target <= index.indexed {
            return None;
        }
        let due = *index.due.get_or_insert_with(|| now.plus_ms(INDEX_DELAY_MS));
        let is_urgent = self.stopping || index.pending_keys.len() >= BATCH_KEYS;
        if due > now && (index.failed || !is_urgent) {
            return None;
        }
        index.due = None;
        self.index.in_flight = Some(target);
        Some(StoreRequest::Index { end: target, pending: self.index.take_keys(target) })
    }

    /// Handles a completed index update.
    pub(super) fn on_indexed(&mut self, now: Instant, result: &Result<Option<Vec<u8>>, StoreError>) {
        let Some(target) = self.index.in_flight.take() else { return };
        let previous = self.index.indexed;
        if let Ok(reached) = result {
            let reached = reached.as_deref().and_then(|bytes| bytes.first_chunk());
            self.index.indexed = reached.map_or(target, |reached| LogPos(u64::from_be_bytes(*reached)));
        }
        let indexed = self.index.indexed;
        // An update that made no progress counts as failed.
        self.index.failed = result.is_err() || indexed < target && indexed == previous;
        // If the index has not reached `target` yet, schedule the next index update immediately.
        let continue_at = (indexed < target).then_some(now);
        self.index.due = if self.index.failed { Some(now.plus_ms(INDEX_DELAY_MS)) } else { continue_at };
    }

    /// Returns the time of the next index update, if one is needed.
    pub(super) fn index_deadline(&self) -> Option<Instant> {
        let idle = self.index.in_flight.is_none() && !self.failed && self.visible() > self.index.indexed;
        self.index.due.filter(|_| idle)
    }

    /// Returns whether the key index is up to date, so that shutdown need not wait for it.
    ///
    /// Returns `false` while an index update is in flight. Otherwise returns `true` if the index covers all messages
    /// that consumers can read, or if the last update failed.
    pub(super) fn is_indexed(&self) -> bool {
        self.index.in_flight.is_none() && (self.index.indexed >= self.visible() || self.index.failed)
    }
}
