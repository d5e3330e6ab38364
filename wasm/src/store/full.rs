//! Keeps a store working while writes do not fit (STO-1).
//!
//! Accepted messages are retried until they fit, or until a tab restarts its broker without them. Writes of tables and
//! queue entries fail, as on a full disk, and the broker repeats them. Deletions get their own transaction.
//!
//! A browser reveals its quota only by refusing a write, and then refuses even the smallest one. An IndexedDB store
//! therefore keeps a reserve, and deletes it to free space for offsets and lane markers. The store counts as full until
//! it has the reserve again.

use std::mem;
use std::rc::Rc;

use gloo_timers::future::TimeoutFuture;
use js_sys::Math;
use skylark_core::ids::LogPos;
use skylark_store::chunks::StoreHeader;
use skylark_store::kept::KeptWrite;
use skylark_store::{Store, StoreCompletion, StoreError, StoreRequestKind};
use wasm_bindgen::JsValue;

use super::capacity::BYTES_WHEN_FULL;
use super::storage::{Connection, Location, SPACES, StorageError, TABLES};
use super::write_batch::{Fence, HEADER_KEY, WriteBatch, write_batch};
use super::{PersistentStore, idb};
use crate::events::StoreEvent;

/// The key of the reserve in the `tables` space.
pub(super) const RESERVE_KEY: &str = "reserve";
/// Chromium keeps a value of this size in a file of its own, and frees that file at once.
const RESERVE_BYTES: usize = 512 << 10;
/// The key of a second value that must fit too, so that a store does not leave the full state for one message.
const MARGIN_KEY: &str = "margin";
const RETRY_MS: u32 = 500;
/// Chromium frees a deleted database when it closes the origin's storage, 2 s after the last connection.
pub(super) const RELEASE_MS: u32 = 3000;
/// The number of failed attempts to restore the reserve after which a deletion has had its effect.
const ATTEMPTS_AFTER_DELETION: u32 = 3;

#[derive(Default)]
pub(super) struct Reserve {
    pub(super) is_missing: bool,
    /// Whether the database is closed for [`PersistentStore::rebuild`].
    pub(super) is_rebuilding: bool,
    /// The end of the log when this writer deleted the reserve.
    released_at: LogPos,
    /// The origin's usage in bytes above which the browser has not freed the deleted chunks.
    expected_usage: Option<u64>,
    attempts: u32,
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
        self.update_quota_state(|state| state.quota_low = state.reserve.is_missing);
    }

    /// Handles a batch that did not fit.
    pub(super) async fn on_full(&self, mut batch: WriteBatch) {
        let mut has_reserve = false;
        self.update_quota_state(|state| {
            batch.append(mem::take(&mut state.pending));
            (state.pending, state.quota_exceeded) = (batch, true);
            if !self.is_sqlite() {
                has_reserve = !mem::replace(&mut state.reserve.is_missing, true);
                state.capacity_end = state.capacity_end.min(state.header.end.plus(BYTES_WHEN_FULL));
                state.quota_low = true;
                if has_reserve {
                    state.reserve.released_at = state.header.end;
                }
            }
        });
        let Ok(conn) = self.connection().await else { return };
        let is_stuck = self.0.state.borrow().committed.end < self.0.state.borrow().reserve.released_at;
        if has_reserve {
            _ = delete(&conn, RESERVE_KEY).await;
        } else if is_stuck && self.is_over_quota() {
            // These unacknowledged messages would keep the newest segment forever. Only a restart discards them.
            self.close();
            return self.emit(&StoreEvent::Failed { why: "full", message: self.full_message() });
        } else {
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
            let (start, end) = (state.header.start, state.committed.end);
            (batch, StoreHeader { start, end: end.max(start), ..state.committed }, state.fence)
        };
        // A browser has no space for the header, so `open` also derives the start of the log from the chunks.
        let saved = Some(header).filter(|_| self.is_sqlite());
        if batch.expired_below.is_none() && batch.kept.is_none()
            || !matches!(write_batch(conn, &batch, saved, fence).await, Ok(None))
        {
            return;
        }
        let mut state = self.0.state.borrow_mut();
        (state.committed, state.pending.expired_below) = (header, None);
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

    /// Tries to restore a missing reserve, unless accepted messages still wait for space.
    pub(super) async fn recover_from_quota(&self) {
        let is_due = {
            let state = self.0.state.borrow();
            state.reserve.is_missing && state.committed.end == state.header.end
        };
        if !is_due {
            return;
        }
        let Ok(conn) = self.connection().await else { return };
        if self.write_reserve(&conn).await.is_ok() {
            if self.0.state.borrow().quota_exceeded {
                self.save_header();
            }
            return self
                .update_quota_state(|state| (state.reserve, state.quota_exceeded) = (Reserve::default(), false));
        }
        let usage = self.usage().await;
        let must_rebuild = {
            let state = &mut *self.0.state.borrow_mut();
            let is_drained = state.header.end == state.header.start;
            state.reserve.attempts += 1;
            is_drained
                && state.reserve.attempts >= ATTEMPTS_AFTER_DELETION
                && state.reserve.expected_usage.take().is_some_and(|expected| usage > Some(expected))
        };
        if must_rebuild {
            self.0.state.borrow_mut().reserve.is_rebuilding = true;
            // After an error, the next connection finds the old database, or reports that the store was cleared.
            _ = self.rebuild(&conn).await;
            self.0.state.borrow_mut().reserve.is_rebuilding = false;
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

    async fn usage(&self) -> Option<u64> {
        self.0.location.disk_space().await.map(|space| space.total - space.free)
    }

    /// Records that the log of a store over its quota is about to be deleted up to `new_start`.
    pub(super) async fn expect_free_space(&self, new_start: LogPos) {
        if self.is_over_quota()
            && let Some(usage) = self.usage().await
        {
            let state = &mut *self.0.state.borrow_mut();
            let deleted = new_start.min(state.committed.end).0.saturating_sub(state.committed.start.0);
            let before = state.reserve.expected_usage.unwrap_or(usage);
            (state.reserve.expected_usage, state.reserve.attempts) = (Some(before - deleted.min(before) / 2), 0);
        }
    }

    /// Deletes the database of a drained store, and writes its remaining values to a new one. Chromium frees small
    /// deleted values only as later writes compact its files, which never happens over the quota.
    async fn rebuild(&self, conn: &Connection) -> Result<(), StorageError> {
        let Location::IndexedDb(name) = &self.0.location else { return Ok(()) };
        // A crash between the two databases must lose no message.
        if !super::kept::list(conn).await?.is_empty() {
            return Ok(());
        }
        let mut values = Vec::new();
        for space in SPACES {
            // The pages of the deduplication window refer to deleted records.
            for key in conn.keys(space).await?.into_iter().filter(|key| space != TABLES || key.is_string()) {
                values.extend(conn.get(space, key.clone()).await?.map(|value| (space, key, value)));
            }
        }
        let stored = conn.get(TABLES, HEADER_KEY.into()).await?;
        let header = {
            let state = self.0.state.borrow();
            if state.failed.is_some() || state.fence.other_writer(stored.as_deref()).is_some() {
                return Ok(());
            }
            state.committed
        };
        values.push((TABLES, HEADER_KEY.into(), header.encode()));
        conn.close();
        idb::erase(name).await?;
        while self.0.state.borrow().failed.is_none() {
            match self.restore(&values, header).await {
                Err(StorageError::Full) => TimeoutFuture::new(RELEASE_MS).await,
                result => return result,
            }
        }
        Ok(())
    }

    /// Writes `values` to a new database, unless another writer has created a store there.
    async fn restore(&self, values: &[(&str, JsValue, Vec<u8>)], header: StoreHeader) -> Result<(), StorageError> {
        let Some(conn) = self.0.location.connect(self.disconnect_handler()).await? else { return Ok(()) };
        let tx = conn.begin_write(true)?;
        if tx.get(TABLES, HEADER_KEY.into())?.await?.is_none() {
            values.iter().try_for_each(|(space, key, value)| tx.put(space, key, value))?;
            tx.complete().await?;
            let mut state = self.0.state.borrow_mut();
            (state.conn, state.fence) = (Some(Rc::new(conn)), Fence::Claimed(header));
        }
        Ok(())
    }
}

async fn delete(conn: &Connection, key: &str) -> Result<(), StorageError> {
    let tx = conn.begin_delete()?;
    tx.delete(TABLES, key.into())?;
    tx.complete().await
}
