//! Opens a persistent store: claims it for writing, then runs the core's recovery on its contents.
//!
//! Transactions are atomic, so the store's header records the exact end of the log. An invalid record before
//! that position is corruption, and there is no data after it.
//!
//! Each store has a random id, its incarnation. The web app keeps a copy of the id, the canary, outside IndexedDB. A
//! canary without a store means that the store was deleted. The new store then gets a new id, so old offsets are not
//! reused (STO-8).
//!
//! Invariants:
//! - The first write increments the epoch in the header, which fences all earlier writers. A full store opens without
//!   writing.
//! - A store in a newer format is never modified (STO-7).

use std::cell::RefCell;
use std::rc::Rc;

use js_sys::Math;
use skylark_core::config::BrokerConfig;
use skylark_core::ids::LogPos;
use skylark_core::output::Resync;
use skylark_store::checkpoint::{self, Checkpoint};
use skylark_store::chunks::{Chunks, StoreHeader, append_checksum, copy_range, strip_checksum};
use skylark_store::consume_queue::UNIT;
use skylark_store::dedup::DedupWindow;
use skylark_store::light::seek::LightLoad;
use skylark_store::recovery::{
    QueueInventory, RecoveredStore, Recovery, RecoveryStep, StoreInventory, UnsupportedVersion,
};
use skylark_store::{CacheMiss, SavedTables, StoreError, Table, UnitRun};
use wasm_bindgen::JsValue;

use crate::driver::now;
use crate::events::{Listener, StoreEvent};
use crate::store::storage::{Connection, LOG, Location, QUEUES, StorageError, TABLES, chunk_position};
use crate::store::write_batch::{
    Fence, HEADER_KEY, PAGE_UNITS, page_key, parse_page_key, read_units, to_store_error, truncate_log, write_units,
};
use crate::store::{PersistentStore, compaction, full, light, window};

/// Default size of a log segment in bytes. Retention deletes whole segments.
pub(crate) const SEGMENT: u64 = 16 << 20;
/// Interval between recovery progress events, in milliseconds.
const PROGRESS_INTERVAL_MS: i64 = 100;

/// An opened store with its recovered state and tables.
pub(crate) struct OpenedStore {
    pub(crate) store: PersistentStore,
    pub(crate) recovered: RecoveredStore,
    pub(crate) tables: SavedTables,
}

/// The settings of a persistent store.
pub(crate) struct StoreOptions {
    pub(crate) location: Location,
    /// Whether every transaction waits until its data is on disk.
    pub(crate) strict: bool,
    /// The store's id when the web app last opened it. A different id means that the store was deleted in the meantime.
    pub(crate) canary: Option<u64>,
    /// The segment size in bytes, if the store is new.
    pub(crate) segment: u64,
    /// Number of log bytes cached in memory.
    pub(crate) resident_bytes: u64,
    /// Whether other brokers may have copies of the log.
    pub(crate) is_replicated: bool,
    /// The part of a diverged log to discard first.
    pub(crate) resync: Option<Resync>,
}

/// Opens a store for writing, and fences any previous writer so that its writes fail.
pub(crate) async fn open(
    options: StoreOptions,
    config: &BrokerConfig,
    listener: Listener,
) -> Result<OpenedStore, String> {
    let location = &options.location;
    let failed = |error| location.open_error(error);
    let newer_version = |UnsupportedVersion(version)| location.newer_version_error(Some(version));
    let (conn, slot) = connect(location).await?;
    let claimed = compaction::retry_if_full(&conn, async || claim(&conn, options.segment).await).await;
    let (mut header, fence) = claimed.map_err(failed)?.map_err(newer_version)?;
    if options.canary.is_some_and(|previous| previous != header.incarnation) {
        listener.emit(&StoreEvent::Cleared);
    }
    let mut keys: Vec<_> = conn.keys(LOG).await.map_err(failed)?.iter().map(chunk_position).collect();
    if let Some(resync) = options.resync {
        discard_diverged(&conn, &mut header, &mut keys, resync).await.map_err(failed)?;
    }
    let has_reserve = conn.keys(TABLES).await.map_err(failed)?.contains(&full::RESERVE_KEY.into());
    if config.in_browser && !has_reserve {
        // A store over its quota deletes segments before it can update its header.
        let first = keys.first().copied().unwrap_or(LogPos(header.end.0.next_multiple_of(header.segment)));
        if header.end > LogPos(0) && first > header.start && first.0.is_multiple_of(header.segment) {
            header.start = first;
            header.end = first.max(header.end);
        }
    }
    let (recovered, tables) = recover(&conn, header, &keys, config, &listener).await.map_err(failed)?;
    let mut recovered = recovered.map_err(newer_version)?;
    super::kept::restore(&conn, &mut recovered).await.map_err(failed)?;
    recovered.queues.kept.limit_cache(options.resident_bytes as usize);
    let chunks = Chunks::restore(options.resident_bytes, header.start, &keys, recovered.end);
    let header = StoreHeader { end: recovered.end, light: header.light || recovered.light.is_used(), ..header };
    let store = PersistentStore::new(options, config.acks_after_flush(), conn, (header, fence), chunks, listener);
    *slot.borrow_mut() = Some(Box::new(store.disconnect_handler()));
    store.open_reserve(has_reserve).await;
    report_corruption(&store, &recovered);
    Ok(OpenedStore { store, recovered, tables })
}

/// Truncates or resets the log, and deletes the checkpoint and the saved window, which recovery then rebuilds.
async fn discard_diverged(
    conn: &Connection,
    header: &mut StoreHeader,
    keys: &mut Vec<LogPos>,
    resync: Resync,
) -> Result<(), StorageError> {
    let (kept_end, start, end) = match resync {
        Resync::TruncateAfter(end) => (end, header.start, end),
        Resync::ResetTo(at) => (LogPos(0), at, at),
    };
    header.start = start;
    header.end = end;
    let tx = conn.begin_write(true)?;
    truncate_log(&tx, keys, kept_end).await?;
    keys.retain(|at| *at < kept_end);
    tx.delete(TABLES, Table::Checkpoint.name().into())?;
    tx.delete_range(TABLES, &0.into(), &f64::MAX.into())?;
    tx.put(TABLES, &HEADER_KEY.into(), &header.encode())?;
    tx.complete().await
}

/// A slot for the disconnect handler, which is available only after the store has been created.
type OnDisconnect = Rc<RefCell<Option<Box<dyn Fn()>>>>;

async fn connect(location: &Location) -> Result<(Connection, OnDisconnect), String> {
    let slot = OnDisconnect::default();
    let on_lost = Rc::clone(&slot);
    let on_lost = move || {
        if let Some(on_lost) = on_lost.borrow().as_ref() {
            on_lost();
        }
    };
    let conn = location.connect(on_lost).await.map_err(|error| location.open_error(error))?;
    Ok((conn.ok_or_else(|| location.newer_version_error(None))?, slot))
}

/// Claims the store by writing a new epoch, which fences all previous writers. Returns the new header.
/// Writes nothing if the checkpoint or the header has a newer format version.
async fn claim(
    conn: &Connection,
    segment: u64,
) -> Result<Result<(StoreHeader, Fence), UnsupportedVersion>, StorageError> {
    let tx = conn.begin_write(true)?;
    let checkpoint = tx.get(TABLES, Table::Checkpoint.name().into())?.await?;
    if let Some(checkpoint::CheckpointFile::UnsupportedVersion(version)) =
        checkpoint.as_deref().and_then(strip_checksum).map(Checkpoint::decode)
    {
        return Ok(Err(UnsupportedVersion(version)));
    }
    let stored_header = tx.get(TABLES, HEADER_KEY.into())?.await?;
    let random = || (Math::random() * 2_f64.powi(48)) as u64 + 1;
    let previous = stored_header.as_deref().map(StoreHeader::decode);
    let header = match previous {
        Some(Ok(header)) => StoreHeader { epoch: header.epoch + 1, ..header },
        Some(Err(Some(version))) => return Ok(Err(UnsupportedVersion(version))),
        // The header is corrupt, so the previous writer's epoch (its fencing token) is unknown. Use the current time as
        // the new epoch, because no earlier writer can have used that value. The header also held the end of the log,
        // which recovery will find again.
        Some(Err(None)) => {
            StoreHeader { incarnation: random(), epoch: now().wall.0 as u64, segment, ..StoreHeader::default() }
        }
        None => {
            // Remove anything left by an incomplete import.
            tx.clear()?;
            StoreHeader { incarnation: random(), epoch: 1, segment, ..StoreHeader::default() }
        }
    };
    tx.put(TABLES, &HEADER_KEY.into(), &header.encode())?;
    match (tx.complete().await, previous) {
        (Err(StorageError::Full), Some(Ok(previous))) => Ok(Ok((header, Fence::Unclaimed(previous)))),
        (result, _) => result.map(|()| Ok((header, Fence::Claimed(header)))),
    }
}

async fn recover(
    conn: &Connection,
    header: StoreHeader,
    keys: &[LogPos],
    config: &BrokerConfig,
    listener: &Listener,
) -> Result<(Result<RecoveredStore, UnsupportedVersion>, SavedTables), StorageError> {
    let mut tables = SavedTables::default();
    for table in Table::BROKER_TABLES.iter().copied().filter(|table| *table != Table::Checkpoint) {
        let checksummed = conn.get(TABLES, table.name().into()).await?;
        // Treat a table that fails its checksum as missing. If it is the topic table, recovery recreates the topics
        // from the log.
        if let Some(bytes) = checksummed.as_deref().and_then(strip_checksum)
            && let Err(error) = tables.read(table, bytes)
        {
            listener.emit(&StoreEvent::Damaged { message: &format!("table {} is corrupt: {error}", table.name()) });
        }
    }
    if header.epoch == 1 && keys.is_empty() {
        let checkpoint = Checkpoint { raft: config.raft.enabled, ..Checkpoint::default() };
        return Ok((Ok(RecoveredStore { checkpoint, ..RecoveredStore::empty(header.segment, true) }), tables));
    }
    let has_end = header.end > LogPos(0);
    let mut end = header.end;
    if let Some(last) = keys.last().filter(|_| !has_end) {
        end = conn.chunks(*last, *last).await?.first().map_or(end, |(at, bytes)| at.plus(bytes.len() as u64));
    }
    let start = if has_end { header.start } else { keys.first().copied().unwrap_or_default() };
    let checkpoint = conn.get(TABLES, Table::Checkpoint.name().into()).await?;
    let mut saved_window = DedupWindow::default();
    let checkpoint = match checkpoint.as_deref().and_then(strip_checksum).map(Checkpoint::decode) {
        Some(checkpoint::CheckpointFile::UnsupportedVersion(version)) => {
            return Ok((Err(UnsupportedVersion(version)), tables));
        }
        Some(checkpoint::CheckpointFile::Valid(mut stored, corruption)) => {
            saved_window = window::load(conn, &mut stored).await?;
            Some(Checkpoint { flushed: stored.flushed.max(header.end), ..stored }.encode(&corruption))
        }
        _ => has_end.then(|| Checkpoint { flushed: header.end, ..Checkpoint::default() }.encode(&[])),
    };
    let queue_keys = conn.keys(QUEUES).await?;
    let inventory = StoreInventory {
        segment: header.segment,
        log: start..end,
        checkpoint,
        queues: stored_queues(&queue_keys),
        light: light::extent(&queue_keys),
        clean: true,
    };
    let recovery = match Recovery::new(inventory) {
        Ok(recovery) => recovery
            .with_seed(header.incarnation)
            .with_levels(config.delay_levels.clone())
            .with_raft(config.raft.enabled)
            .with_window(saved_window),
        Err(newer) => return Ok((Err(newer), tables)),
    };
    let recovered = run_recovery(conn, recovery, keys, listener).await?;
    match apply_recovery(conn, keys, &recovered).await {
        // The stored log is valid as it is, so the next recovery reaches the same result.
        Err(StorageError::Full) if recovered.must_zero.is_none() => {}
        result => result?,
    }
    Ok((Ok(recovered), tables))
}

/// Returns the queues that have stored pages, given the keys of the `queues` space.
fn stored_queues(keys: &[JsValue]) -> Vec<QueueInventory> {
    let mut queues: Vec<QueueInventory> = Vec::new();
    for key in keys {
        let Some((topic, queue_id, page)) = parse_page_key(key) else { continue };
        // Keys are sorted by topic, queue id and page.
        match queues.last_mut() {
            Some(last) if last.topic == topic && last.queue_id == queue_id => last.units.end = (page + 1) * PAGE_UNITS,
            _ => queues.push(QueueInventory { topic, queue_id, units: page * PAGE_UNITS..(page + 1) * PAGE_UNITS }),
        }
    }
    queues
}

async fn run_recovery(
    conn: &Connection,
    mut recovery: Recovery,
    keys: &[LogPos],
    listener: &Listener,
) -> Result<RecoveredStore, StorageError> {
    let mut last_progress_at = now().wall;
    loop {
        match recovery.step() {
            RecoveryStep::Load(CacheMiss::Log { at, len }) => {
                let end = at.plus(len as u64);
                let first = keys[..keys.partition_point(|key| *key <= at)].last().copied().unwrap_or(at);
                match conn.chunks(first, LogPos(end.0.saturating_sub(1).max(first.0))).await {
                    Ok(chunks) => {
                        let chunks = chunks.iter().map(|(at, bytes)| (*at, &bytes[..]));
                        recovery.handle_loaded(Ok(&copy_range(at, len, chunks)));
                    }
                    Err(error) => recovery.handle_loaded(Err(to_store_error(error))),
                }
            }
            RecoveryStep::Load(CacheMiss::Units { topic, queue_id, from, count, .. }) => {
                let loaded = read_units(conn, &topic, queue_id, from, count).await;
                recovery.handle_loaded(loaded.as_deref().map_err(StoreError::clone));
            }
            RecoveryStep::Load(CacheMiss::Light(LightLoad::Bytes { at, len })) => {
                recovery.handle_loaded(light::read(conn, at, len).await.as_deref().map_err(StoreError::clone));
            }
            // Recovery needs nothing else.
            RecoveryStep::Load(_) => {
                recovery.handle_loaded(Ok(&[]));
            }
            RecoveryStep::Save(runs, blocks) => {
                let save = async {
                    let tx = conn.begin_write(false)?;
                    write_units(&tx, &runs).await?;
                    light::write(&tx, &blocks).await?;
                    tx.complete().await
                };
                match save.await {
                    Ok(()) => recovery.handle_saved(),
                    Err(StorageError::Full) if recovery.handle_disk_full() => {}
                    Err(error) => return Err(error),
                }
            }
            RecoveryStep::Finished => return Ok(recovery.finish()),
        }
        let progress = recovery.progress();
        if now().wall.0 - last_progress_at.0 >= PROGRESS_INTERVAL_MS {
            last_progress_at = now().wall;
            listener.emit(&StoreEvent::Opening { read: progress.scanned as f64, total: progress.total as f64 });
        }
    }
}

/// Writes the corrections from startup recovery to storage: truncates the log, clears stale ConsumeQueue entries and
/// saves the checkpoint. Must run before any new write (STO-5).
async fn apply_recovery(conn: &Connection, keys: &[LogPos], recovered: &RecoveredStore) -> Result<(), StorageError> {
    let tx = conn.begin_write(true)?;
    if recovered.must_zero.is_some() {
        truncate_log(&tx, keys, recovered.end).await?;
    }
    for stale in &recovered.stale {
        let from = stale.units.start;
        let end = stale.units.end;
        let next = from.div_ceil(PAGE_UNITS) * PAGE_UNITS;
        let bytes = vec![0; (next.min(end) - from) as usize * UNIT];
        let run = UnitRun { topic: stale.topic.clone(), queue_id: stale.queue_id, from, bytes, checksums: Vec::new() };
        write_units(&tx, &[run]).await?;
        for page in next / PAGE_UNITS..end.div_ceil(PAGE_UNITS) {
            tx.delete(QUEUES, page_key(&stale.topic, stale.queue_id, page))?;
        }
    }
    if !recovered.defers_checkpoint() {
        let checkpoint = append_checksum(recovered.checkpoint.encode(&recovered.report.corrupt));
        tx.put(TABLES, &Table::Checkpoint.name().into(), &checkpoint)?;
    }
    tx.complete().await
}

/// Emits an event for each corrupt range that recovery found.
fn report_corruption(store: &PersistentStore, recovered: &RecoveredStore) {
    for corruption in &recovered.report.corrupt {
        let message = format!(
            "{} bytes at log position {} are corrupt; the messages in that range are lost, but other messages are unaffected",
            corruption.len, corruption.at.0
        );
        store.emit(&StoreEvent::Damaged { message: &message });
    }
}
