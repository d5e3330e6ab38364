//! The file-based store. It uses Apache RocketMQ's directory layout, so it opens a Java broker's store in place.
//!
//! ```text
//! commitlog/<20 digits>                         log segments; full length, blocks preallocated ahead of the end
//! consumequeue/<topic>/<queue>/<20 digits>      ConsumeQueue entries; sparse, rebuilt if missing
//! consumequeue/case.<mask>/<topic>/...          a topic whose name is taken on a case-insensitive file system
//! consumequeue/deleted.ends                     the last entry of each queue whose files were freed
//! index/<17 digits>                             key index; full length, sparse, rebuilt if missing
//! kept/<part ID>                                the records that have outlived their segments
//! skylark/disk-limit                            the broker's disk usage limit, for exports and imports
//! skylark/flushed                               how far the log is flushed
//! skylark/index                                 how far the key index is valid
//! skylark/light/<20 digits>                     the light index; rebuilt if missing
//! skylark/reserve                               space that the store frees when the disk is full
//! skylark/sums/<topic>/<queue>                  checksums of full ConsumeQueue pages, 4 bytes each
//! config/topics.json, consumerOffset.json ...   tables; previous version in .bak, checksums in .crc
//! timerlog/<20 digits>, timerwheel              pending timer messages; rebuilt if corrupt
//! checkpoint                                    how far the log and the queues are valid
//! lock, abort                                   process lock; marker that a clean shutdown removes
//! parted-1, parted-2 ...                        diverged log segments that a slave has quarantined
//! ```
//!
//! [`open`] runs the core's `Recovery` over these files and returns two handles to shared state. The broker reads
//! through [`LogReader`] under its lock. The driver executes requests through [`FileStore`] outside that lock, from any
//! thread. The core decides which requests to issue and when.
//!
//! Invariants:
//! - After a failed flush, nothing more is written (DUR-5).
//! - A request completes only after its system calls have returned.

#[cfg(unix)]
pub mod apache_pops;
#[cfg(unix)]
pub mod archive;
mod consume_queue;
mod dir;
#[cfg(unix)]
pub mod disk_limit;
#[cfg(feature = "testing")]
#[path = "../tests/kit/faulty.rs"]
pub mod faulty;
mod flush_mark;
pub mod fs;
mod index;
mod kept;
mod key_filter;
mod light;
#[cfg(unix)]
mod mmap;
#[cfg(unix)]
mod namesrv;
#[cfg(unix)]
mod os;
#[cfg(unix)]
mod page_cache;
#[cfg(target_os = "linux")]
mod prefetch;
mod queue_ends;
mod queue_pages;
#[cfg(unix)]
pub mod replace;
pub mod resync;
mod retention;
mod segments;
mod shortage;
mod summaries;
mod tables;
#[cfg(test)]
mod tests;
mod timer;
mod topic_dirs;
pub mod verify;

use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use skylark_core::ids::LogPos;
use skylark_core::planted::{Bug, planted};
use skylark_core::record::DelayLevels;
use skylark_core::time::Unix;
use skylark_store::checkpoint::{Checkpoint, CheckpointFile, index_time, set_index_time, upgrade};
use skylark_store::index::IndexLayout;
use skylark_store::light::seek::LightLoad;
use skylark_store::recovery::{
    RecoveredStore, Recovery, RecoveryProgress, RecoveryStep, StoreInventory, UnsupportedVersion,
};
use skylark_store::{
    CacheMiss, Capacity, ReadResult, Store, StoreCompletion, StoreError, StoreRequest, StoreRequestKind, Table,
};

pub use dir::OpenError;
use dir::{StoreDir, io as io_error};
use flush_mark::FlushMark;
use fs::{File, FileSystem};
use kept::KeptFiles;
#[cfg(unix)]
pub use namesrv::NamesrvStore;
#[cfg(unix)]
pub use os::{OsFile, OsFileSystem, evict};
pub use shortage::Shortage;

/// Default size of a log segment, in bytes. Java: `mappedFileSizeCommitLog`.
pub const SEGMENT: u64 = 1 << 30;
/// Minimum and maximum segment size, in bytes. A segment size must be a multiple of the minimum.
pub const SEGMENT_RANGE: (u64, u64) = (64 << 10, 2 << 30);

/// Options for [`open`].
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Size of a log segment, in bytes. `None` uses the existing store's size, or [`SEGMENT`] for a new store.
    pub segment_size: Option<u64>,
    /// Layout of the index files. `None` uses Apache RocketMQ's default.
    pub index: Option<IndexLayout>,
    /// Whether to preallocate log space by writing zeros, which makes synchronous flushes cheaper.
    pub zero_fill: bool,
    /// The broker's delay levels.
    pub delay_levels: DelayLevels,
    /// Whether the broker is a Raft node. `None` detects this from the store directory, for offline tools.
    pub raft: Option<bool>,
}

/// The result of [`open`].
#[derive(Debug)]
pub struct OpenedStore<F: FileSystem> {
    /// The read handle, for the broker.
    pub log: LogReader<F>,
    /// Executes the broker's storage requests, such as writes and flushes.
    pub backend: FileStore<F>,
    /// The recovered state, for the broker.
    pub recovered: RecoveredStore,
}

/// The broker's handle to the store, for log reads and capacity checks.
#[derive(Clone, Debug)]
pub struct LogReader<F: FileSystem>(Arc<Shared<F>>);

/// The driver's handle to the store, which executes [`StoreRequest`]s.
#[derive(Clone, Debug)]
pub struct FileStore<F: FileSystem>(Arc<Shared<F>>);

#[derive(Debug)]
struct Shared<F: FileSystem> {
    log: segments::Segments<F>,
    /// An offline tool does not update the flush mark.
    mark: Option<FlushMark<F>>,
    units: Mutex<consume_queue::ConsumeQueueFiles<F>>,
    index: Mutex<index::KeyIndex<F>>,
    light: Mutex<light::LightFiles<F>>,
    /// Serializes table writes. Holds whether [`StoreRequest::UpgradeFormat`] has run.
    tables: Mutex<bool>,
    is_raft: bool,
    timer: Mutex<timer::TimerFiles<F>>,
    levels: DelayLevels,
    failed: AtomicBool,
    /// Whether this process has given the checkpoint the format of a store with kept records.
    has_kept_format: AtomicBool,
    /// The parts whose files a verification did not find. `kept/used` still counts them.
    lost_parts: Mutex<std::collections::BTreeSet<skylark_store::kept::PartId>>,
    summaries: Mutex<summaries::Summaries>,
    store_dir: StoreDir<F>,
}

/// Opens and recovers the store in `dir`, creating the directory if necessary. Recovery calls `progress` very often, so
/// the callback should rate-limit its output.
pub fn open<F: FileSystem>(
    files: F,
    dir: &Path,
    options: Options,
    mut progress: impl FnMut(RecoveryProgress),
) -> Result<OpenedStore<F>, OpenError> {
    let standalone = options.raft == Some(false);
    let (store_dir, segment, segment_starts) =
        StoreDir::open_locked(files, dir, (options.segment_size, SEGMENT), standalone)?;
    let files = &store_dir.files;
    let checkpoint = tables::read_checkpoint(files, dir).map_err(io_error("read the checkpoint in", dir))?;
    KeptFiles(files, dir).check_present(checkpoint.as_deref())?;
    let log_dir = dir.join("commitlog");
    let mut log = segments::Segments::open(files.clone(), log_dir.clone(), segment, &segment_starts, options.zero_fill)
        .map_err(io_error("open the log in", &log_dir))?;
    let is_raft_node = options.raft == Some(true);
    if let Some(CheckpointFile::Valid(saved, _)) =
        checkpoint.as_deref().filter(|_| is_raft_node).map(Checkpoint::decode)
    {
        log.remove_unused_after_gap(saved.queues).map_err(io_error("remove unused segments in", &log_dir))?;
    }
    // A Raft node must not claim entries that it has lost. Without the checkpoint, recovery finds the real end of the
    // log and rebuilds the queues, and the node then fetches the missing entries from the leader.
    let is_short =
        is_raft_node && checkpoint.as_ref().is_some_and(|bytes| ends_before_checkpoint(&log, segment, bytes));
    let checkpoint = checkpoint.filter(|_| !is_short);
    let queue_dir = dir.join("consumequeue");
    let mut units = consume_queue::ConsumeQueueFiles::new(files.clone(), queue_dir.clone(), dir.join("skylark/sums"))
        .after_crash(!store_dir.clean);
    let queues = units.inventory().map_err(io_error("read the consume queues in", &queue_dir))?;
    let light_dir = dir.join(light::DIR);
    let mut light = light::LightFiles::new(files.clone(), dir, segment);
    let extent = light.extent().map_err(io_error("read the light index in", &light_dir))?;
    let inventory = StoreInventory {
        segment,
        log: log.extent(),
        checkpoint: checkpoint.clone(),
        queues,
        light: extent,
        clean: store_dir.clean,
    };
    let mark_path = dir.join(flush_mark::NAME);
    let flushed = flush_mark::read(files, dir).map_err(io_error("read", &mark_path))?;
    let is_raft = options.raft.unwrap_or(store_dir.has_raft_state);
    let mut recovery = Recovery::new(inventory)
        .map_err(|UnsupportedVersion(version)| dir::unsupported_version(dir, version))?
        .with_levels(options.delay_levels.clone())
        .with_seed(RandomState::new().hash_one(0))
        // A Raft node truncates its log instead, and fetches the rest from its leader.
        .with_flush_mark(flushed.filter(|_| !is_raft).unwrap_or_default())
        .with_raft(is_raft);
    let mut buffer = Vec::new();
    loop {
        match recovery.step() {
            RecoveryStep::Load(miss) => load(&mut recovery, miss, &log, (&mut units, &mut light), &mut buffer),
            RecoveryStep::Save(runs, blocks) => match units.write(&runs).and_then(|()| light.write(&blocks)) {
                Ok(()) => recovery.handle_saved(),
                Err(error) if segments::is_disk_full(&error) && recovery.handle_disk_full() => {}
                Err(error) => return Err(io_error("write the consume queues in", dir)(error)),
            },
            RecoveryStep::Finished => break,
        }
        progress(recovery.progress());
    }
    let mut recovered = recovery.finish();
    // The index cannot be ahead of the log, even if a corrupt checkpoint claims so.
    let index_flushed_at =
        checkpoint.as_deref().map_or(Unix(0), index_time).min(Unix(recovered.checkpoint.log_time_ms));
    let info =
        index::RecoveryInfo { log: recovered.first..recovered.end, clean: store_dir.clean, flushed: index_flushed_at };
    let layout = options.index.unwrap_or(IndexLayout::APACHE);
    let index = index::KeyIndex::new(files.clone(), dir.to_owned(), layout, info);
    light.flush().map_err(io_error("flush the light index in", &light_dir))?;
    persist_recovery(files, dir, &mut log, &mut units, &mut recovered, (checkpoint, index_flushed_at))?;
    recovered.report.has_lost_tail = is_short;
    let mark = options.raft.map_or(Ok(None), |_| FlushMark::open(files, dir, flushed, &mut recovered));
    let mark = mark.map_err(io_error("update", &mark_path))?;
    let summaries =
        KeptFiles(files, dir).restore(&mut recovered).map_err(io_error("read the kept messages in", dir))?;
    let corrupt = recovered.report.corrupt.iter().map(|d| d.at.0..d.at.0 + d.len).collect();
    log.on_recovered(recovered.end, recovered.report.scanned_from, corrupt);
    // Open the store even if the disk is full, so that existing messages can be read.
    if let Err(error) = log
        .preallocate_first(recovered.end.plus(1))
        .or_else(|e| if segments::is_disk_full(&e) { Ok(()) } else { Err(e) })
    {
        return Err(io_error("preallocate log space in", &log_dir)(error));
    }
    if let Some(shortage) = log.shortage() {
        tracing::warn!(why = %shortage, "failed to preallocate log space");
    }
    let shared = Arc::new(Shared {
        log,
        mark,
        units: Mutex::new(units),
        index: Mutex::new(index),
        light: Mutex::new(light),
        tables: Mutex::new(false),
        is_raft: recovered.checkpoint.raft,
        timer: Mutex::new(timer::TimerFiles::new(store_dir.files.clone(), dir)),
        levels: options.delay_levels,
        failed: AtomicBool::new(false),
        has_kept_format: AtomicBool::new(false),
        lost_parts: Mutex::default(),
        summaries: Mutex::new(summaries),
        store_dir,
    });
    Ok(OpenedStore { log: LogReader(shared.clone()), backend: FileStore(shared), recovered })
}

/// Passes a table file in `dir` and then its backup to `accept`, until `accept` returns `true`. Returns a warning if the
/// newest version is corrupt.
pub fn read_table<F: FileSystem>(
    files: &F,
    dir: &Path,
    table: Table,
    accept: impl FnMut(&[u8]) -> bool,
) -> Result<Option<String>, OpenError> {
    tables::read(files, dir, table, accept).map_err(dir::io("read", &tables::path(dir, table)))
}

/// Returns the segment size of the store in `dir`. Returns `None` if it has no log yet, or one that [`open`] rejects.
pub fn existing_segment_size<F: FileSystem>(files: &F, dir: &Path) -> Option<u64> {
    dir::list_segments(files, dir, None, 0).ok().map(|(size, _)| size).filter(|size| *size > 0)
}

/// Returns whether the log of a Raft node was deleted, shortened or zeroed up to the position from which recovery would
/// scan it. That position follows an entry marker, whose last byte is never zero, or the padding of a segment.
fn ends_before_checkpoint<F: FileSystem>(log: &segments::Segments<F>, segment: u64, checkpoint: &[u8]) -> bool {
    let CheckpointFile::Valid(Checkpoint { queues: LogPos(position), .. }, _) = Checkpoint::decode(checkpoint) else {
        return false;
    };
    let extent = log.extent();
    let mut last_byte = [0];
    if position <= extent.start.0 {
        false
    } else if position.is_multiple_of(segment) {
        extent.end.0 + segment <= position
    } else {
        extent.end.0 < position
            || match log.load(LogPos(position - 1), &mut last_byte) {
                Ok(()) => last_byte == [0],
                Err(error) => error.kind() == io::ErrorKind::NotFound,
            }
    }
}

/// Reads the data that `miss` identifies, and passes the result to `recovery`.
fn load<F: FileSystem>(
    recovery: &mut Recovery,
    miss: CacheMiss,
    log: &segments::Segments<F>,
    (units, light): (&mut consume_queue::ConsumeQueueFiles<F>, &mut light::LightFiles<F>),
    buffer: &mut Vec<u8>,
) {
    match miss {
        CacheMiss::Log { at, len } => {
            buffer.resize(len, 0);
            let loaded = log.load(at, buffer).map(|()| &buffer[..]);
            recovery.handle_loaded(loaded.map_err(|e| store_error(&e)));
        }
        CacheMiss::Units { topic, queue_id, from, count, .. } => {
            let loaded = units.read(&topic, queue_id, from, count);
            recovery.handle_loaded(loaded.as_deref().map_err(|e| StoreError::Failed(e.to_string())));
        }
        CacheMiss::Light(LightLoad::Bytes { at, len }) => {
            recovery.handle_loaded(light.read(at, len).as_deref().map_err(store_error));
        }
        // Recovery needs nothing else.
        _ => recovery.handle_loaded(Ok(&[])),
    }
}

/// Persists the result of recovery before any new data is written (STO-5).
fn persist_recovery<F: FileSystem>(
    files: &F,
    dir: &Path,
    log: &mut segments::Segments<F>,
    units: &mut consume_queue::ConsumeQueueFiles<F>,
    recovered: &mut RecoveredStore,
    (checkpoint, index_flushed_at): (Option<Vec<u8>>, Unix),
) -> Result<(), OpenError> {
    let log_dir = dir.join("commitlog");
    let queue_dir = dir.join("consumequeue");
    let maybe_unflushed =
        log.trailer(recovered.end).unwrap_or_default().max(recovered.report.scanned_from)..recovered.end;
    let corrupt_end = recovered.report.corrupt.iter().map(|corrupt| corrupt.at.plus(corrupt.len)).max();
    if let Some(mut range) = recovered.must_zero.take().filter(|_| !planted(Bug::CutComesBack)) {
        // The range may hold the only trailer that shows that a corrupt record was flushed. Without one, a recovery
        // before the next checkpoint would truncate the log at that record (STO-3).
        if let Some(flushed) = corrupt_end.filter(|flushed| *flushed <= range.start) {
            range.start =
                log.write_trailer(range.start, flushed).map_err(io_error("write a flush trailer in", &log_dir))?;
        }
        let had_garbage = log.zero(range).map_err(io_error("truncate the incomplete end of the log in", &log_dir))?;
        recovered.report.torn |= had_garbage;
    }
    for stale in &recovered.stale {
        units.clear(stale).map_err(io_error("clear stale consume queue entries in", &queue_dir))?;
    }
    let mut bytes = recovered.checkpoint.encode(&recovered.report.corrupt);
    set_index_time(&mut bytes, index_flushed_at);
    let stored = checkpoint.unwrap_or_default();
    let unchanged = stored == bytes || stored == skylark_store::checkpoint::with_kept_format(&bytes);
    // Skip the flush only after a clean shutdown. After a crash, there may be unflushed data even if the checkpoint is
    // unchanged.
    if recovered.report.clean && unchanged {
        return Ok(());
    }
    if !recovered.report.clean && !planted(Bug::BelieveMemory) {
        log.rewrite(maybe_unflushed).map_err(io_error("rewrite the end of the log in", &log_dir))?;
    }
    log.flush_from(recovered.report.scanned_from).map_err(io_error("flush the log in", &log_dir))?;
    units.flush().map_err(io_error("flush the consume queues in", &queue_dir))?;
    if unchanged {
        return Ok(());
    }
    if recovered.defers_checkpoint() {
        // The next batch overwrites the trailer, so the old checkpoint must show that corrupt records were flushed.
        let flushed = corrupt_end.unwrap_or_default().min(recovered.checkpoint.flushed);
        bytes = match Checkpoint::decode(&stored) {
            CheckpointFile::Valid(old, corrupt) if old.flushed < flushed => {
                Checkpoint { flushed, ..old }.encode(&corrupt)
            }
            // Without any checkpoint, a torn tail would count as corruption. The wrong digest repeats the rebuild.
            CheckpointFile::Unknown if recovered.light.unsaved() == 0 => {
                Checkpoint { digest: !recovered.checkpoint.digest, ..recovered.checkpoint }
                    .encode(&recovered.report.corrupt)
            }
            _ => return Ok(()),
        };
        set_index_time(&mut bytes, index_time(&stored));
    }
    match tables::write(files, dir, Table::Checkpoint, &bytes) {
        // A full disk is not fatal here: without the checkpoint, the next recovery repeats this work.
        Err(error) if segments::is_disk_full(&error) => {
            recovered.lacks_checkpoint = matches!(Checkpoint::decode(&stored), CheckpointFile::Unknown);
            Ok(())
        }
        result => result.map_err(io_error("write the checkpoint in", dir)),
    }
}

/// Returns a message for each noteworthy finding of a recovery.
pub fn recovery_warnings(recovered: &RecoveredStore) -> Vec<String> {
    let report = &recovered.report;
    let end = recovered.end.0;
    let mut warnings = Vec::new();
    if !report.clean {
        let scanned = end.saturating_sub(report.scanned_from.0);
        warnings.push(format!(
            "the store was not shut down cleanly; recovery scanned {scanned} bytes of the log and added {} messages to their queues",
            report.messages
        ));
    } else if report.rebuilt {
        warnings.push(format!("rebuilt the consume queues from {} messages in the commit log", report.messages));
    }
    if report.torn {
        warnings
            .push(format!("truncated an incomplete record at the end of the log; the log now ends at offset {end}"));
    }
    for corrupt in &report.corrupt {
        let offset = corrupt.at.0 % recovered.segment;
        warnings.push(format!(
            "corruption: commitlog/{} has {} bytes of unreadable data at offset {offset}; messages in this range are skipped",
            segments::segment_name(corrupt.at.0 - offset),
            corrupt.len
        ));
    }
    warnings.extend(kept::describe_gaps(recovered));
    if recovered.queues.unsaved() > 0 {
        warnings.push(format!(
            "the disk is full: {} consume queue entries could not be saved; they remain readable in memory and will be saved once disk space is freed",
            recovered.queues.unsaved()
        ));
    }
    if report.invalid_records > 0 {
        warnings.push(format!(
            "{} records have an invalid topic, queue id or queue offset; they remain in the log but are not in any queue",
            report.invalid_records
        ));
    }
    warnings
}

/// Converts an I/O error. A lack of inodes is not [`StoreError::Full`], which makes the broker delete unexpired messages.
fn store_error(error: &io::Error) -> StoreError {
    if segments::is_disk_full(error) && Shortage::of(error).is_none() {
        StoreError::Full
    } else {
        StoreError::Failed(error.to_string())
    }
}

impl<F: FileSystem> Store for LogReader<F> {
    type LogSlice = <F::File as File>::Slice;

    fn loads_records(&self) -> bool {
        true
    }

    fn read(&self, at: LogPos, len: usize) -> ReadResult<Self::LogSlice> {
        self.0.log.read(at, len)
    }

    fn verified_len(&self, at: LogPos, max: usize) -> usize {
        self.0.log.readable_len(at, max)
    }

    fn skips_padding(&self) -> bool {
        true
    }

    fn capacity(&self, end: LogPos) -> Capacity {
        if self.0.failed.load(Ordering::Acquire) { Capacity::Failed } else { self.0.log.capacity(end) }
    }

    fn shortage(&self) -> Option<&'static str> {
        self.0.log.shortage().map(Shortage::message)
    }
}

impl<F: FileSystem> FileStore<F> {
    /// Executes a request, blocking until the I/O is complete. Safe to call from any thread at any time.
    pub fn execute(&self, request: StoreRequest) -> StoreCompletion {
        let shared = &*self.0;
        match request {
            StoreRequest::Write { at, mut bytes, flushed } => {
                let result = shared.unless_failed(|s| s.write_log(at, &mut bytes, flushed)).map(|()| Some(bytes));
                StoreCompletion::Stored { kind: StoreRequestKind::Write(at), result: shared.fail_on_error(result) }
            }
            StoreRequest::Flush => {
                let result = shared.unless_failed(Shared::flush_log).map(|()| None);
                StoreCompletion::Stored { kind: StoreRequestKind::Flush, result: shared.fail_on_error(result) }
            }
            StoreRequest::Truncate { from, to } => {
                let result = shared.unless_failed(|s| s.truncate_log(from, to)).map(|()| None);
                StoreCompletion::Stored { kind: StoreRequestKind::Truncate, result: shared.fail_on_error(result) }
            }
            StoreRequest::Repair { at, bytes } => {
                let result = shared.unless_failed(|s| s.log.repair(at, &bytes)).map(|done| (!done).then_some(bytes));
                StoreCompletion::Stored { kind: StoreRequestKind::Repair, result: shared.fail_on_error(result) }
            }
            StoreRequest::Preallocate { from, end: upto, spare } => {
                shared.log.skip_to(from);
                let result = shared.preallocate(upto, spare).map(|()| None);
                StoreCompletion::Stored { kind: StoreRequestKind::Preallocate, result }
            }
            StoreRequest::WriteUnits { runs, light, flush } => {
                let mut units = shared.units.lock().unwrap_or_else(PoisonError::into_inner);
                let result = shared.unless_failed(|s| {
                    retention::with_reserve(s, || s.light().write(&light).and_then(|()| units.write(&runs)))
                });
                let result = match result {
                    Ok(()) if flush => shared.flush_queues(&mut units),
                    other => other,
                };
                StoreCompletion::Stored { kind: StoreRequestKind::WriteUnits, result: result.map(|()| None) }
            }
            StoreRequest::WriteTable { table, bytes } => {
                let result = shared.unless_failed(|s| s.write_table(table, bytes));
                StoreCompletion::Stored { kind: StoreRequestKind::WriteTable(table), result: result.map(|()| None) }
            }
            StoreRequest::UpgradeFormat => {
                let result = shared.unless_failed(Shared::upgrade_format);
                StoreCompletion::Stored { kind: StoreRequestKind::UpgradeFormat, result: result.map(|()| None) }
            }
            StoreRequest::Load { id, miss: CacheMiss::Light(load) } => {
                StoreCompletion::Loaded { id, result: light::load(shared, &load).map_err(|e| store_error(&e)) }
            }
            StoreRequest::Index { end: upto, pending } => {
                let result = shared.unless_failed(|s| s.index().update(&s.log, upto, pending.as_ref()));
                if let Err(StoreError::Failed(reason)) = &result {
                    tracing::warn!(why = %reason, "failed to update the key index; will retry");
                }
                StoreCompletion::Stored {
                    kind: StoreRequestKind::Index,
                    result: result.map(|at| Some(at.0.to_be_bytes().into())),
                }
            }
            StoreRequest::Load { id, miss: CacheMiss::Index { topic, key, start, end, max, catch_up_to: upto } } => {
                let can_update = !shared.failed.load(Ordering::Acquire);
                let found = shared.index().find(&shared.log, (&topic, &key), (start, end), max, (upto, can_update));
                StoreCompletion::Loaded {
                    id,
                    result: found.map(|matches| matches.encode()).map_err(|e| store_error(&e)),
                }
            }
            StoreRequest::Timer { write } => {
                let mut timer = shared.timer.lock().unwrap_or_else(PoisonError::into_inner);
                StoreCompletion::Stored {
                    kind: StoreRequestKind::Timer,
                    result: shared.unless_failed(|_| timer.save(&write)).map(|()| None),
                }
            }
            StoreRequest::Load { id, miss: CacheMiss::Timer(timer_load) } => {
                let mut timer = shared.timer.lock().unwrap_or_else(PoisonError::into_inner);
                StoreCompletion::Loaded { id, result: timer.load(timer_load).map_err(|e| store_error(&e)) }
            }
            StoreRequest::Load { id, miss: CacheMiss::Log { at, len } } => {
                shared.log.fetch_record(at, len);
                StoreCompletion::Loaded { id, result: Ok(Vec::new()) }
            }
            StoreRequest::Load { id, miss: CacheMiss::Records(records) } => {
                shared.log.fetch_records(&records);
                StoreCompletion::Loaded { id, result: Ok(Vec::new()) }
            }
            StoreRequest::Load { id, miss: CacheMiss::Units { topic, queue_id, from, count, checksum } } => {
                let loaded = queue_pages::load(shared, (&topic, queue_id), from, count, checksum);
                StoreCompletion::Loaded { id, result: loaded.map_err(|e| store_error(&e)) }
            }
            StoreRequest::Kept(write) => StoreCompletion::Stored {
                kind: StoreRequestKind::Kept,
                result: shared.unless_failed(|s| retention::write_parts(s, &write)).map(|()| None),
            },
            StoreRequest::Load { id, miss: CacheMiss::Kept(load) } => {
                StoreCompletion::Loaded { id, result: retention::load_part(shared, load).map_err(|e| store_error(&e)) }
            }
            StoreRequest::MeasureUsage { id } => StoreCompletion::Measured { id, usage: retention::measure(shared) },
            StoreRequest::DeleteSegments { new_start: upto, queues } => {
                let result = shared.unless_failed(|s| retention::delete_below(s, upto, &queues));
                if let Err(StoreError::Failed(reason)) = &result {
                    tracing::warn!(why = %reason, upto = upto.0, "failed to delete old log segments; will retry");
                }
                StoreCompletion::SegmentsDeleted { result }
            }
        }
    }

    /// Passes the table file's content and then its backup to `accept`, until `accept` returns `true`. Returns a
    /// warning if the newest version is corrupt (STO-2).
    pub fn table(&self, table: Table, accept: impl FnMut(&[u8]) -> bool) -> Result<Option<String>, OpenError> {
        let _guard = self.0.tables.lock().unwrap_or_else(PoisonError::into_inner);
        let StoreDir { files, path, .. } = &self.0.store_dir;
        tables::read(files, path, table, accept).map_err(io_error("read", &tables::path(path, table)))
    }

    /// Returns whether the newest version of a table has been deleted.
    pub fn is_table_deleted(&self, table: Table) -> Result<bool, OpenError> {
        let StoreDir { files, path, .. } = &self.0.store_dir;
        tables::is_deleted(files, path, table).map_err(io_error("read", &tables::path(path, table)))
    }

    /// Marks the store as cleanly shut down. Call this after the broker has stopped and everything is flushed. Does
    /// nothing if the store has failed, so that the next start performs crash recovery. The directory lock is released
    /// when every `FileStore` and [`LogReader`] is dropped.
    pub fn close(&self) -> io::Result<()> {
        if self.0.failed.load(Ordering::Acquire) {
            return Ok(());
        }
        self.0.index().save()?;
        self.0.store_dir.close_cleanly()
    }
}

impl<F: FileSystem> Shared<F> {
    /// Runs `action`, or returns an error if the store has already failed.
    fn unless_failed<T>(&self, action: impl FnOnce(&Self) -> io::Result<T>) -> Result<T, StoreError> {
        if self.failed.load(Ordering::Acquire) {
            return Err(StoreError::Failed(
                "the store is read-only after an earlier I/O error; restart the broker".into(),
            ));
        }
        action(self).map_err(|e| store_error(&e))
    }

    fn write_log(&self, at: LogPos, batch: &mut Vec<u8>, flushed: LogPos) -> io::Result<()> {
        self.log.write(at, batch, flushed)?;
        if let Some(mark) = &self.mark {
            mark.on_written(at, batch);
        }
        Ok(())
    }

    fn flush_log(&self) -> io::Result<()> {
        match &self.mark {
            Some(mark) => mark.flush(|| self.log.flush()),
            None => self.log.flush(),
        }
    }

    fn truncate_log(&self, from: LogPos, to: LogPos) -> io::Result<()> {
        if let Some(mark) = &self.mark {
            mark.truncate(to)?;
        }
        self.log.truncate(from, to)
    }

    fn preallocate(&self, end: LogPos, spare: u64) -> Result<(), StoreError> {
        let known_shortage = self.log.shortage();
        let result = self.unless_failed(|s| s.log.preallocate(end, spare));
        let Err(StoreError::Failed(reason)) = &result else { return result };
        let shortage = self.log.shortage();
        if shortage.is_none() || shortage != known_shortage {
            tracing::warn!(why = %reason, upto = end.0, "failed to preallocate log space");
        }
        // Preallocation that writes zeros also flushes the segment file. If that flush failed, earlier log writes may be
        // lost, so mark the store as failed (DUR-5).
        if shortage.is_none() && self.log.writes_zeros() { self.fail_on_error(result) } else { result }
    }

    fn flush_queues(&self, units: &mut consume_queue::ConsumeQueueFiles<F>) -> Result<(), StoreError> {
        let mut shortage = None;
        let result = self.unless_failed(|s| {
            units.flush().and_then(|()| s.light().flush()).inspect_err(|error| shortage = Shortage::of(error))
        });
        // A file that could not be opened stays dirty, so the next flush covers it.
        if shortage.is_some() { result } else { self.fail_on_error(result) }
    }

    fn index(&self) -> MutexGuard<'_, index::KeyIndex<F>> {
        self.index.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn kept(&self) -> KeptFiles<'_, F> {
        KeptFiles(&self.store_dir.files, &self.store_dir.path)
    }

    fn summaries(&self) -> MutexGuard<'_, summaries::Summaries> {
        self.summaries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn light(&self) -> MutexGuard<'_, light::LightFiles<F>> {
        self.light.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write_table(&self, table: Table, mut bytes: Vec<u8>) -> io::Result<()> {
        if table == Table::Checkpoint {
            set_index_time(&mut bytes, self.index().flushed());
        }
        let is_upgraded = self.tables.lock().unwrap_or_else(PoisonError::into_inner);
        // The broker may have prepared this checkpoint before the first light queue existed.
        if table == Table::Checkpoint && *is_upgraded {
            bytes = upgrade(&bytes, self.is_raft).unwrap_or(bytes);
        }
        retention::with_reserve(self, || tables::write(&self.store_dir.files, &self.store_dir.path, table, &bytes))
    }

    fn upgrade_format(&self) -> io::Result<()> {
        let StoreDir { files, path, .. } = &self.store_dir;
        let mut is_upgraded = self.tables.lock().unwrap_or_else(PoisonError::into_inner);
        *is_upgraded = true;
        // Write the file even if it has the format, because an earlier attempt may have failed before it was durable.
        let stored = tables::read_checkpoint(files, path)?.unwrap_or_default();
        tables::write(files, path, Table::Checkpoint, &upgrade(&stored, self.is_raft).unwrap_or(stored))
    }

    /// Marks the store as failed if `result` is an error. After such an error, the log may have an unwritten range or
    /// the kernel may have dropped dirty pages, so no more writes are accepted (DUR-5).
    fn fail_on_error<T>(&self, result: Result<T, StoreError>) -> Result<T, StoreError> {
        if result.is_err() && !planted(Bug::AckAfterFailedFlush) {
            self.failed.store(true, Ordering::Release);
        }
        result
    }
}
