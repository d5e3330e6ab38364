//! The contents of one write transaction and their layout in storage.
//!
//! Log chunks are stored unchanged, and ConsumeQueue entries are stored in pages. Tables and the store header are
//! stored under their names. Every value ends with a checksum, except log chunks, whose records have their own (STO-2).
//!
//! Invariant: a transaction commits only if this writer still owns the store. The stored header must have the same
//! incarnation (the store's random id) and epoch (incremented on each open) as the writer's.

use std::sync::Arc;

use js_sys::Array;
use skylark_core::ids::LogPos;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_store::chunks::{StoreHeader, append_checksum, copy_range, strip_checksum};
use skylark_store::consume_queue::UNIT;
use skylark_store::kept::KeptWrite;
use skylark_store::light::LightWrite;
use skylark_store::{StoreCompletion, StoreError, Table, UnitRun};
use wasm_bindgen::JsValue;

use crate::store::storage::{Connection, LOG, QUEUES, StorageError, TABLES, Transaction, chunk_key};

/// Number of ConsumeQueue entries per value in the `queues` space.
pub(crate) const PAGE_UNITS: u64 = 512;
/// The changes to write in one transaction.
#[derive(Default)]
pub(crate) struct WriteBatch {
    /// Chunks to write. Holding the `Arc` keeps each chunk in memory until it is stored.
    pub(crate) puts: OrdMap<LogPos, Arc<Vec<u8>>>,
    /// Start positions of the log chunks that were replaced when chunks were merged or the log was truncated. The
    /// transaction that writes `puts` must also delete these chunks.
    pub(crate) deletes: OrdSet<LogPos>,
    /// Retention has removed the chunks that start below this position.
    pub(crate) expired_below: Option<LogPos>,
    /// The start of a stored chunk to shorten, and its new end.
    pub(crate) truncated: Option<(LogPos, LogPos)>,
    pub(crate) units: Vec<UnitRun>,
    pub(crate) light: Vec<LightWrite>,
    pub(crate) tables: OrdMap<Table, Vec<u8>>,
    pub(crate) window: Option<super::window::WindowPage>,
    /// The ConsumeQueue pages to delete, as (topic, queue id, first page to keep).
    pub(crate) queue_trims: Vec<(String, u32, u64)>,
    pub(crate) kept: Option<KeptWrite>,
    pub(crate) strict: bool,
    /// Completions to report once the transaction has completed.
    pub(crate) completions: Vec<StoreCompletion>,
}

impl WriteBatch {
    /// Adds the changes of a later batch.
    pub(crate) fn append(&mut self, later: Self) {
        self.expired_below = self.expired_below.max(later.expired_below);
        self.truncated = self.truncated.or(later.truncated);
        self.puts.extend(later.puts);
        self.puts.retain(|at, _| !later.deletes.contains(at) && Some(*at) >= self.expired_below);
        self.deletes.extend(later.deletes);
        self.units.extend(later.units);
        self.light.extend(later.light);
        self.tables.extend(later.tables);
        self.window = later.window.or(self.window.take());
        self.queue_trims.extend(later.queue_trims);
        self.kept = later.kept.or(self.kept.take());
        self.strict |= later.strict;
        self.completions.extend(later.completions);
    }
}

/// The stored header that a writer expects.
#[derive(Clone, Copy)]
pub(crate) enum Fence {
    /// Any header with this incarnation and epoch.
    Claimed(StoreHeader),
    /// Exactly this header of the previous writer. The store was too full for a new epoch when it was opened.
    Unclaimed(StoreHeader),
}

impl Fence {
    /// Returns the stored header if it shows that another writer has used the store, or an empty one if it is missing.
    pub(crate) fn other_writer(self, stored: Option<&[u8]>) -> Option<StoreHeader> {
        let stored = stored.and_then(|bytes| StoreHeader::decode(bytes).ok()).unwrap_or_default();
        let is_own = match self {
            Self::Claimed(own) => (stored.incarnation, stored.epoch) == (own.incarnation, own.epoch),
            Self::Unclaimed(previous) => stored == previous,
        };
        (!is_own).then_some(stored)
    }
}

/// Writes `batch` and `header` in one transaction and returns `None`. If another writer has opened the store in the
/// meantime, changes nothing and returns that writer's header. Without a header, `batch` must only delete.
pub(crate) async fn write_batch(
    conn: &Connection,
    batch: &WriteBatch,
    header: Option<StoreHeader>,
    fence: Fence,
) -> Result<Option<StoreHeader>, StorageError> {
    let tx = if header.is_some() { conn.begin_write(batch.strict) } else { conn.begin_delete() }?;
    let stored_header = tx.get(TABLES, HEADER_KEY.into())?;
    // Start the writes without waiting for `stored_header`. If that header turns out to show that another writer has
    // opened the store, the code below aborts the transaction.
    if let Some(header) = header {
        tx.put(TABLES, &HEADER_KEY.into(), &header.encode())?;
    }
    for (at, bytes) in &batch.puts {
        tx.put(LOG, &chunk_key(*at), bytes)?;
    }
    for at in &batch.deletes {
        tx.delete(LOG, chunk_key(*at))?;
    }
    if let Some(end) = batch.expired_below {
        tx.delete_range(LOG, &chunk_key(LogPos(0)), &chunk_key(end))?;
    }
    for (table, bytes) in &batch.tables {
        tx.put(TABLES, &table.name().into(), &append_checksum(bytes.clone()))?;
    }
    if let Some(write) = &batch.kept {
        super::kept::write(&tx, write)?;
    }
    if let Some(page) = &batch.window {
        page.write(&tx)?;
    }
    for (topic, queue_id, page) in &batch.queue_trims {
        tx.delete_range(QUEUES, &page_key(topic, *queue_id, 0), &page_key(topic, *queue_id, *page))?;
    }
    if let Some(other) = fence.other_writer(stored_header.await?.as_deref()) {
        return Ok(Some(other));
    }
    if let Some((at, end)) = batch.truncated {
        truncate_log(&tx, &[at], end).await?;
    }
    write_units(&tx, &batch.units).await?;
    for write in &batch.light {
        super::light::write(&tx, write).await?;
    }
    tx.complete().await?;
    Ok(None)
}

/// Deletes all log data after `end`.
pub(crate) async fn truncate_log(tx: &Transaction, keys: &[LogPos], end: LogPos) -> Result<(), StorageError> {
    let split = keys.partition_point(|key| *key < end);
    for key in &keys[split..] {
        tx.delete(LOG, chunk_key(*key))?;
    }
    let Some(last) = keys[..split].last() else { return Ok(()) };
    if let Some(bytes) = tx.get(LOG, chunk_key(*last))?.await?
        && last.plus(bytes.len() as u64) > end
    {
        tx.put(LOG, &chunk_key(*last), &bytes[..(end.0 - last.0) as usize])?;
    }
    Ok(())
}

/// Writes ConsumeQueue entries to their pages. A page that is only partly overwritten is read first.
pub(crate) async fn write_units(tx: &Transaction, runs: &[UnitRun]) -> Result<(), StorageError> {
    for run in runs {
        let mut from = run.from;
        let mut bytes = &run.bytes[..];
        while !bytes.is_empty() {
            let page = from / PAGE_UNITS;
            let skip = (from % PAGE_UNITS) as usize * UNIT;
            let (current, rest) = bytes.split_at(bytes.len().min(PAGE_UNITS as usize * UNIT - skip));
            let key = page_key(&run.topic, run.queue_id, page);
            let mut content = Vec::new();
            if skip > 0 || current.len() < PAGE_UNITS as usize * UNIT {
                let existing = tx.get(QUEUES, key.clone())?.await?;
                content.extend_from_slice(existing.as_deref().and_then(strip_checksum).unwrap_or_default());
            }
            content.resize(content.len().max(skip + current.len()), 0);
            content[skip..skip + current.len()].copy_from_slice(current);
            tx.put(QUEUES, &key, &append_checksum(content))?;
            from += (current.len() / UNIT) as u64;
            bytes = rest;
        }
    }
    Ok(())
}

/// Reads ConsumeQueue entries, returning zeros for those never written. Fails if a page has a checksum mismatch
/// (STO-2).
pub(crate) async fn read_units(
    conn: &Connection,
    topic: &str,
    queue_id: u32,
    from: u64,
    count: usize,
) -> Result<Vec<u8>, StoreError> {
    let end = from + count as u64;
    let mut pages = Vec::new();
    for page in from / PAGE_UNITS..end.div_ceil(PAGE_UNITS) {
        let checksummed = conn.get(QUEUES, page_key(topic, queue_id, page)).await.map_err(to_store_error)?;
        let corrupt = || StoreError::Failed("a ConsumeQueue page is corrupt".into());
        let bytes = checksummed
            .as_deref()
            .map_or(Ok(&[][..]), |checksummed| strip_checksum(checksummed).ok_or_else(corrupt))?;
        pages.push((LogPos(page * PAGE_UNITS * UNIT as u64), bytes.to_vec()));
    }
    Ok(copy_range(LogPos(from * UNIT as u64), count * UNIT, pages.iter().map(|(at, bytes)| (*at, &bytes[..]))))
}

/// Key of the store header in the `tables` space.
pub(crate) const HEADER_KEY: &str = "head";

pub(crate) fn page_key(topic: &str, queue_id: u32, page: u64) -> JsValue {
    Array::of3(&topic.into(), &queue_id.into(), &(page as f64).into()).into()
}

/// Parses a page key into topic, queue id and page number.
pub(crate) fn parse_page_key(key: &JsValue) -> Option<(String, u32, u64)> {
    let key = Array::from(key);
    Some((key.get(0).as_string()?, key.get(1).as_f64()? as u32, key.get(2).as_f64()? as u64))
}

pub(crate) fn to_store_error(error: StorageError) -> StoreError {
    match error {
        StorageError::Full => StoreError::Full,
        StorageError::Failed(reason) => StoreError::Failed(reason),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retried_batch_does_not_restore_merged_or_expired_chunks() {
        let chunk = |at, len| (LogPos(at), Arc::new(vec![0; len]));
        let mut batch = WriteBatch { puts: [chunk(0, 10), chunk(110, 10)].into(), ..WriteBatch::default() };
        batch.append(WriteBatch {
            puts: [chunk(100, 30)].into(),
            deletes: [LogPos(110)].into(),
            expired_below: Some(LogPos(100)),
            ..WriteBatch::default()
        });
        assert_eq!((batch.puts, batch.deletes), ([chunk(100, 30)].into(), [LogPos(110)].into()));
    }
}
