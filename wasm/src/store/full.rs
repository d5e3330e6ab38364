//! Keeps a store working while writes do not fit (STO-1).
//!
//! Accepted messages are retried until they fit, or until a tab restarts its broker without them. Writes of tables and
//! queue entries fail, as on a full disk, and the broker repeats them. Deletions get their own transaction.
//!
//! A browser reveals its quota only by refusing a write, and then refuses even the smallest one. An IndexedDB store
//! therefore keeps a reserve, and deletes it to free space for the writes that let the log drain: offsets, retries,
//! dead letters, lane markers and copies of deferred messages. The store counts as full until it has the reserve again.
//!
//! Invariant: freeing space never deletes the database, so a reload at any point finds the tables.

use std::mem;

use gloo_timers::future::TimeoutFuture;
use js_sys::Math;
use skylark_core::ids::LogPos;
use skylark_store::chunks::StoreHeader;
use skylark_store::kept::KeptWrite;
use skylark_store::{Store, StoreCompletion, StoreError, StoreRequestKind};

use super::storage::{Connection, StorageError, TABLES};
use super::write_batch::{WriteBatch, write_batch};
use super::{PersistentStore, compaction};
use crate::events::StoreEvent;

/// The key of the reserve in the `tables` space.
pub(super) const RESERVE_KEY: &str = "reserve";
/// Chromium keeps a value of this size in a file of its own, and frees that file at once.
const RESERVE_BYTES: usize = 512 << 10;
/// The key of a second value that must fit too, so that a store does not leave the full state for one message.
const MARGIN_KEY: &str = "margin";
const RETRY_MS: u32 = 500;
/// Sends in flight may use this many bytes of the reserve. Consumers need the rest to drain the store.
const MAX_IN_FLIGHT_BYTES: u64 = 128 << 10;
/// The number of compactions that follow a deletion, unless the reserve fits earlier.
const COMPACTIONS_PER_DELETION: u32 = 6;
/// While small writes fit, the first attempt to restore the reserve that compacts without a deletion.
const FIRST_IDLE_COMPACTION: u32 = 16;

#[derive(Default)]
pub(super) struct Reserve {
    pub(super) is_missing: bool,
    /// The end of the log when this writer deleted the reserve.
    released_at: LogPos,
    /// The failed attempts to restore the reserve since writes last stopped fitting.
    attempts: u32,
    compactions_left: u32,
}

impl Reserve {
    pub(super) fn on_committed(&mut self, batch: &WriteBatch) {
        if batch.expired_below.is_some() || matches!(batch.kept, Some(KeptWrite::Delete(_))) {
            self.compactions_left = COMPACTIONS_PER_DELETION;
        }
    }

    /// Counts a failed attempt to restore the reserve, and returns whether a compaction is due. Each one rewrites
    /// megabytes, so those that follow no deletion back off.
    fn count_attempt(&mut self, is_exceeded: bool) -> bool {
        let follows_deletion = self.compactions_left > 0;
        self.attempts += 1;
        self.compactions_left = self.compactions_left.saturating_sub(1);
        follows_deletion || self.attempts.is_power_of_two() && (is_exceeded || self.attempts >= FIRST_IDLE_COMPACTION)
    }
}

impl PersistentStore {
    /// Creates the reserve of a newly opened store, or uses it if the store is full.
    pub(super) async fn open_reserve(&self, exists: bool) {
        self.0.state.borrow_mut().reserve.is_missing = !exists && !self.is_sqlite();
        if self.0.state.borrow().quota_exceeded {
            self.save_header();
        } else {
            self.recover_from_quota().await;
        }
        self.update_quota_state(|state| {
            state.quota_low = state.reserve.is_missing;
            // The previous writer may have ended just after a deletion.
            if state.header.start > LogPos(0) {
                state.reserve.compactions_left = COMPACTIONS_PER_DELETION;
            }
        });
    }

    /// Handles a batch that did not fit.
    pub(super) async fn on_full(&self, mut batch: WriteBatch) {
        let mut has_reserve = false;
        self.update_quota_state(|state| {
            batch.append(mem::take(&mut state.pending));
            state.pending = batch;
            if !mem::replace(&mut state.quota_exceeded, true) {
                state.reserve.attempts = 0;
            }
            if !self.is_sqlite() {
                has_reserve = !mem::replace(&mut state.reserve.is_missing, true);
                state.capacity_end = state.capacity_end.min(self.end_when_full(state));
                state.quota_low = true;
                if has_reserve {
                    state.reserve.released_at = state.header.end;
                }
            }
        });
        let Ok(conn) = self.connection().await else { return };
        let in_flight = {
            let state = self.0.state.borrow();
            state.reserve.released_at.0.saturating_sub(state.committed.end.0)
        };
        if has_reserve {
            _ = delete(&conn, RESERVE_KEY).await;
        }
        let allowed = if has_reserve { MAX_IN_FLIGHT_BYTES } else { 0 };
        if in_flight > allowed && self.is_over_quota() {
            // These unacknowledged messages would use up the reserve, or never fit. Only a restart discards them.
            self.close();
            return self.emit(&StoreEvent::Failed { why: "full", message: self.full_message() });
        }
        if !has_reserve {
            self.commit_deletions(&conn).await;
            self.fail_metadata_writes();
        }
        if !self.0.state.borrow().pending.completions.is_empty() {
            TimeoutFuture::new(RETRY_MS).await;
        }
    }

    async fn commit_deletions(&self, conn: &Connection) {
        let (batch, header, fence) = {
            let state = self.0.state.borrow();
            let kept = state.pending.kept.as_ref().filter(|write| matches!(write, KeptWrite::Delete(_))).cloned();
            let batch = WriteBatch { expired_below: state.pending.expired_below, kept, ..WriteBatch::default() };
            let start = state.header.start;
            let end = state.committed.end;
            (batch, StoreHeader { start, end: end.max(start), ..state.committed }, state.fence)
        };
        // A browser has no space for the header, so `open` also derives the start of the log from the chunks.
        let saved = self.is_sqlite().then_some(header);
        if batch.expired_below.is_none() && batch.kept.is_none()
            || !matches!(write_batch(conn, &batch, saved, fence).await, Ok(None))
        {
            return;
        }
        let mut state = self.0.state.borrow_mut();
        state.committed = header;
        state.pending.expired_below = None;
        state.reserve.on_committed(&batch);
        state.pending.kept.take_if(|_| batch.kept.is_some());
        let is_empty = state.header.start == state.header.end;
        let is_done = |completion: &mut StoreCompletion| match completion {
            StoreCompletion::Stored { kind: StoreRequestKind::Write(_) | StoreRequestKind::Flush, .. } => is_empty,
            StoreCompletion::Stored { kind: StoreRequestKind::Kept, .. } => batch.kept.is_some(),
            other => matches!(other, StoreCompletion::SegmentsDeleted { .. }),
        };
        let done: Vec<_> = state.pending.completions.extract_if(.., is_done).collect();
        drop(state);
        for completion in done {
            self.report_completion(completion);
        }
    }

    fn fail_metadata_writes(&self) {
        let mut failed = Vec::new();
        {
            let pending = &mut self.0.state.borrow_mut().pending;
            (pending.tables, pending.units, pending.light, pending.window, pending.kept) = Default::default();
            pending.completions.retain(|completion| {
                use StoreRequestKind::{Kept, WriteTable, WriteUnits};
                let StoreCompletion::Stored { kind: kind @ (Kept | WriteTable(_) | WriteUnits), .. } = *completion
                else {
                    return true;
                };
                failed.push(StoreCompletion::Stored { kind, result: Err(StoreError::Full) });
                false
            });
            pending.strict &= !pending.completions.is_empty();
        }
        for completion in failed {
            self.report_completion(completion);
        }
    }

    /// Tries to restore a missing reserve, and otherwise asks the browser to free the space of deleted values.
    pub(super) async fn recover_from_quota(&self) {
        let (is_exceeded, is_written, start) = {
            let state = self.0.state.borrow();
            if !state.reserve.is_missing
                || state.committed.end < state.reserve.released_at && self.has_quota_retention()
            {
                return;
            }
            (state.quota_exceeded, state.committed.end == state.header.end, state.committed.start)
        };
        let Ok(conn) = self.connection().await else { return };
        if is_exceeded {
            // The header comes first, because `open` trusts its start of the log once the reserve exists.
            self.save_header();
        } else if is_written && self.write_reserve(&conn).await.is_ok() {
            return self.update_quota_state(|state| {
                // The remaining compactions run when the store is next full.
                state.reserve = Reserve { compactions_left: state.reserve.compactions_left, ..Reserve::default() };
            });
        }
        let is_due = self.0.state.borrow_mut().reserve.count_attempt(is_exceeded);
        if is_due && let Connection::IndexedDb(conn) = &*conn {
            _ = compaction::compact(conn, start).await;
        }
    }

    /// Starts a transaction, which also saves the epoch and the start of the log if they did not fit earlier.
    fn save_header(&self) {
        self.0.state.borrow_mut().pending.strict = true;
        self.start_writer();
    }

    async fn write_reserve(&self, conn: &Connection) -> Result<(), StorageError> {
        // Browsers compress values.
        let noise: Vec<u8> =
            (0..RESERVE_BYTES / 4).flat_map(|_| (Math::random().to_bits() as u32).to_ne_bytes()).collect();
        let tx = conn.begin_write(false)?;
        tx.put(TABLES, &RESERVE_KEY.into(), &noise)?;
        if self.0.state.borrow().header.end == LogPos(0) {
            return tx.complete().await;
        }
        tx.put(TABLES, &MARGIN_KEY.into(), &noise)?;
        tx.complete().await?;
        delete(conn, MARGIN_KEY).await
    }
}

async fn delete(conn: &Connection, key: &str) -> Result<(), StorageError> {
    let tx = conn.begin_delete()?;
    tx.delete(TABLES, key.into())?;
    tx.complete().await
}
