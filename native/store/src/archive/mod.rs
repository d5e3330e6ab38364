//! Exports a store to a single file and imports it again. The file format is defined in `skylark_store::archive`.

mod checkpointed;
mod expired;
mod import;
mod online;
pub mod user_names;

use std::collections::BTreeSet;
use std::fmt;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use skylark_core::auth::Users;
use skylark_core::ids::LogPos;
use skylark_core::wire::body::OffsetTable;
use skylark_core::wire::body::catalog::CatalogFile;
use skylark_core::wire::body::settings::SettingTable;
use skylark_core::wire::body::{RaftMeta, TopicConfigTable};
use skylark_store::archive::{
    ArchiveError, ArchiveHeader, Eraser, RangeScan, SECTION_SIZE, Section, Writer, scan_range,
};
use skylark_store::consume_queue::{ConsumeQueues, CqUnit, UNIT};
use skylark_store::kept::{PartId, part};
use skylark_store::light::LightQueues;
use skylark_store::{SavedTables, StoreError, Table, UnitRun};

pub use self::import::{Imported, import, import_with_users, read_through};
pub use self::online::{export_online, read_users};
use super::dir::OpenError;
use super::disk_limit::{DiskGuard, LimitExceeded};
use super::fs::FileSystem;
use super::kept::KeptFiles;
use super::{OpenedStore, OsFileSystem, SEGMENT_RANGE, Shared, consume_queue, segments};

/// Number of bytes to skip after a read error.
const SECTOR: usize = 4096;
/// Number of bytes after which a large file is flushed. The kernel's own writeback would delay a broker's flushes for seconds.
pub const FLUSH_BYTES: u64 = 16 << 20;
/// A scan removes each range of this size from the page cache again, unless it was cached. It exceeds the kernel's readahead.
const CACHE_WINDOW: u64 = 32 << 20;

/// An error from [`export`] or [`import()`].
#[derive(Debug)]
pub enum TransferError {
    /// The store cannot be opened or read.
    Open(OpenError),
    /// The archive is invalid.
    Archive(ArchiveError),
    /// The target directory is not empty.
    NotEmpty(PathBuf),
    /// The target directory is a mount point, which a rename cannot replace.
    MountPoint(PathBuf),
    /// The archive has this unsupported segment size, in bytes.
    Segment(u64),
    /// An I/O error on the archive file.
    File(io::Error),
    /// An I/O error on the store.
    Store(io::Error),
    /// The store of a running broker has no valid checkpoint.
    NoCheckpoint,
    /// The store belongs to a running Raft node that lacks committed entries or tables.
    Lagging,
    /// The running broker replaced the end of its log during the export.
    Changed,
    /// The output would fill the disk of a store.
    DiskLimit(LimitExceeded),
    /// The export has open segments that the running broker deleted to free space.
    Overtaken,
}

impl fmt::Display for TransferError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Open(error) => error.fmt(f),
            Self::Archive(error) => write!(f, "the file {error}"),
            Self::MountPoint(path) => write!(
                f,
                "{} is a mount point, which an import cannot replace; pass a new directory inside it to --dir",
                path.display()
            ),
            Self::NotEmpty(path) => {
                write!(
                    f,
                    "{} exists and is not empty; remove it, or choose another directory with --dir",
                    path.display()
                )
            }
            Self::Segment(size) => write!(
                f,
                "the archive has an unsupported segment size of {size} bytes; the size must be a multiple of {}K, up to {}G",
                SEGMENT_RANGE.0 >> 10,
                SEGMENT_RANGE.1 >> 30
            ),
            Self::File(error) => write!(f, "cannot read or write the archive file: {error}"),
            Self::Store(error) if super::store_error(error) == StoreError::Full => {
                write!(f, "not enough disk space for the store; free up space, or choose another directory with --dir")
            }
            Self::Store(error) => write!(f, "cannot read or write the store: {error}"),
            Self::NoCheckpoint => {
                write!(f, "the store has no valid checkpoint; stop the broker, and export the store without --online")
            }
            Self::Lagging => write!(f, "this Raft node lacks committed data; export the leader's store instead"),
            Self::DiskLimit(error) => error.fmt(f),
            Self::Overtaken => write!(
                f,
                "the broker's disk is nearly full, and the export would keep deleted segments from freeing their space; free disk space, and repeat the export"
            ),
            Self::Changed => write!(f, "the broker replaced the end of its log during the export; repeat the export"),
        }
    }
}

impl std::error::Error for TransferError {}

impl From<OpenError> for TransferError {
    fn from(error: OpenError) -> Self {
        Self::Open(error)
    }
}

impl From<ArchiveError> for TransferError {
    fn from(error: ArchiveError) -> Self {
        Self::Archive(error)
    }
}

/// Position and length in bytes of each log range that holds no valid record.
pub(super) type CorruptRanges = Vec<(LogPos, u64)>;

/// Scans a log and calls `visit` with the position and bytes of each range of valid records. Returns the corrupt
/// ranges.
pub(super) fn scan_log<F: FileSystem, E>(
    log: &segments::Segments<F>,
    ArchiveHeader { segment, first, end, .. }: ArchiveHeader,
    mut visit: impl FnMut(LogPos, &[u8]) -> Result<(), E>,
) -> Result<CorruptRanges, E> {
    let mut at = first;
    let mut read_len = SECTION_SIZE;
    let mut bytes = Vec::new();
    let mut corrupt = CorruptRanges::new();
    let mut window = first..first;
    let mut was_cached = true;
    while at < end {
        let rest = segment - at.0 % segment;
        if at >= window.end {
            if !was_cached {
                log.evict(window);
            }
            window = at..at.plus(rest.min(CACHE_WINDOW - at.0 % CACHE_WINDOW)).min(end);
            was_cached = log.is_cached(at, window.end.0 - at.0);
            window.start = LogPos(at.0 - at.0 % CACHE_WINDOW).max(first);
        }
        let max = rest.min(end.0 - at.0);
        bytes.resize(max.min(read_len as u64) as usize, 0);
        let scanned = match log.load(at, &mut bytes) {
            Ok(()) => scan_range(&bytes, at, segment, bytes.len() as u64 == max),
            Err(_) if bytes.len() > SECTOR => RangeScan::NeedMore(SECTOR),
            Err(_) => RangeScan::Invalid(bytes.len()),
        };
        read_len = SECTION_SIZE;
        let step = match scanned {
            RangeScan::NeedMore(more) => {
                read_len = more;
                continue;
            }
            RangeScan::Invalid(len) => {
                match corrupt.last_mut() {
                    Some((from, before)) if from.plus(*before) == at => *before += len as u64,
                    _ => corrupt.push((at, len as u64)),
                }
                len as u64
            }
            RangeScan::Records(len) => {
                visit(at, &bytes[..len])?;
                len as u64
            }
            RangeScan::SegmentEnd(len) => {
                visit(at, &bytes[..len])?;
                rest
            }
        };
        at = at.plus(step);
    }
    Ok(corrupt)
}

/// The result of an export.
#[derive(Debug)]
pub struct Exported {
    /// Size of the log, in bytes.
    pub log: u64,
    /// A warning for each corrupt item that was skipped.
    pub warnings: Vec<String>,
}

/// Writes an archive of `store` to `out`. The store must not be written to meanwhile. `progress` receives the number of
/// log bytes exported and the total.
pub fn export<F: FileSystem>(
    store: &OpenedStore<F>,
    out: &mut impl Write,
    guard: DiskGuard,
    mut progress: impl FnMut(u64, u64),
) -> Result<Exported, TransferError> {
    let OpenedStore { recovered, backend, .. } = store;
    let Shared { log, units, .. } = &*backend.0;
    let header = ArchiveHeader {
        segment: recovered.segment,
        first: recovered.first,
        end: recovered.end,
        light: recovered.light.is_used(),
        kept: !recovered.queues.kept.is_empty(),
    };
    let saved = read_tables(|table, accept| Ok(backend.table(table, accept)?))?;
    let mut units = units.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let ends = queue_ends(&recovered.queues, &mut units, saved.raft.as_ref())?;
    write_archive(header, saved, (log, &backend.0.kept()), (ends, &recovered.light), out, guard, |done, total| {
        progress(done, total);
        Ok(())
    })
}

/// The table files of the store that is being exported.
#[derive(Default)]
struct SourceTables {
    archived: Vec<(Table, Vec<u8>)>,
    /// The Raft state, if the store belongs to a Raft node.
    raft: Option<RaftMeta>,
    warnings: Vec<String>,
}

/// Reads the tables through `read`, which works like [`super::FileStore::table`].
fn read_tables(
    mut read: impl FnMut(Table, &mut dyn FnMut(&[u8]) -> bool) -> Result<Option<String>, TransferError>,
) -> Result<SourceTables, TransferError> {
    let mut saved = SourceTables::default();
    // The other tables must be at least as new as the catalog.
    let mut catalog = None;
    saved.warnings.extend(read(Table::Catalog, &mut |bytes| {
        catalog = CatalogFile::decode(bytes).ok();
        catalog.is_some()
    })?);
    saved.archived.extend(catalog.map(|file| (Table::Catalog, file.for_archive().encode())));
    let mut recent = Vec::new();
    saved.warnings.extend(read(Table::RecentTopics, &mut |bytes| {
        recent = bytes.to_vec();
        TopicConfigTable::decode(bytes).is_ok()
    })?);
    let mut recent_offsets = Vec::new();
    saved.warnings.extend(read(Table::RecentOffsets, &mut |bytes| {
        recent_offsets = bytes.to_vec();
        OffsetTable::decode(bytes).is_ok()
    })?);
    // Reverse the order in which a broker saves the tables, so that an online export never sees the topic table without
    // a deleted topic and the deletion table without its deletion.
    for &table in Table::BROKER_TABLES.iter().rev().filter(|table| table.is_archived() && **table != Table::Catalog) {
        let mut content = None;
        saved.warnings.extend(read(table, &mut |bytes| {
            let merged = match table {
                Table::Topics => TopicConfigTable::merge_files(bytes, &recent),
                Table::ConsumerOffsets => OffsetTable::merge_files(bytes, &recent_offsets),
                _ => None,
            };
            content =
                SavedTables::default().read(table, bytes).is_ok().then(|| merged.unwrap_or_else(|| bytes.to_vec()));
            content.is_some()
        })?);
        saved.archived.extend(content.map(|content| (table, content)));
    }
    saved.archived.reverse();
    let mut users = Users::default();
    saved.warnings.extend(read(Table::Users, &mut |bytes| Users::decode(bytes).map(|found| users = found).is_ok())?);
    if let Some((_, topics)) = saved.archived.iter_mut().find(|(table, _)| *table == Table::Topics) {
        user_names::add(topics, &users);
    }
    read(Table::Replica, &mut |bytes| {
        saved.raft = RaftMeta::decode(bytes).ok();
        saved.raft.is_some()
    })?;
    // A Raft node of an earlier release has its runtime settings only in `replica.json`.
    let file = saved.archived.iter().find(|(table, _)| *table == Table::Settings);
    let mut settings = file.and_then(|(_, bytes)| SettingTable::decode(bytes).ok()).unwrap_or_default();
    if saved.raft.as_ref().is_some_and(|meta| settings.merge(&meta.settings)) {
        saved.archived.retain(|(table, _)| *table != Table::Settings);
        saved.archived.push((Table::Settings, settings.encode()));
    }
    Ok(saved)
}

/// Returns each queue's last entry, because the log does not show where a queue ends once its messages are deleted.
fn queue_ends<F: FileSystem>(
    queues: &ConsumeQueues,
    units: &mut consume_queue::ConsumeQueueFiles<F>,
    raft: Option<&RaftMeta>,
) -> Result<Vec<UnitRun>, TransferError> {
    let max = |topic: &str, queue_id| queues.topic_key(topic).map_or(0, |key| queues.bounds(key, queue_id).max);
    let run =
        |topic: &str, queue_id, from, bytes| UnitRun { topic: topic.into(), queue_id, from, bytes, checksums: vec![] };
    let mut runs = Vec::new();
    for (topic, count) in queues.topics() {
        for queue_id in 0..count {
            let Some(from) = max(topic, queue_id).checked_sub(1) else { continue };
            let entry = units.read(topic, queue_id, from, 1).map_err(TransferError::Store)?;
            // A replica has no entry for a queue that it knows only from kept records.
            runs.extend((entry != [0; UNIT]).then(|| run(topic, queue_id, from, entry)));
        }
    }
    // A Raft node has no entry for a queue that retention had emptied before the node copied the log. Any entry that
    // points below the start of the log can stand in for it.
    let deleted = CqUnit { at: LogPos(0), size: 1, tags: 0 };
    let emptied = raft
        .iter()
        .flat_map(|meta| &meta.empty_queues)
        .filter(|empty| empty.light_name().is_none() && empty.next > max(&empty.topic, empty.queue));
    runs.extend(emptied.map(|empty| run(&empty.topic, empty.queue, empty.next - 1, deleted.encode().into())));
    Ok(runs)
}

fn write_archive<F: FileSystem>(
    header: ArchiveHeader,
    SourceTables { archived, mut warnings, .. }: SourceTables,
    (log, kept): (&segments::Segments<F>, &KeptFiles<'_, F>),
    (ends, light): (Vec<UnitRun>, &LightQueues),
    out: &mut impl Write,
    mut guard: DiskGuard,
    mut progress: impl FnMut(u64, u64) -> Result<(), TransferError>,
) -> Result<Exported, TransferError> {
    let total = header.end.0 - header.first.0;
    let parts = kept.list().map_err(TransferError::Store)?;
    guard.check(total + parts.iter().map(|id| u64::from(id.len)).sum::<u64>()).map_err(TransferError::DiskLimit)?;
    let eraser = Eraser::new(&archived);
    let (mut writer, encoded_header) = Writer::new(&header, &archived);
    out.write_all(&encoded_header).map_err(TransferError::File)?;
    let mut put = |section: Section| {
        let bytes = writer.section(&section);
        let rest_of_log = if let Section::Log(at, _) = section { header.end.0 - at.0 } else { 0 };
        guard.check(rest_of_log.max(bytes.len() as u64)).map_err(TransferError::DiskLimit)?;
        out.write_all(&bytes).map_err(TransferError::File)
    };
    archived.into_iter().try_for_each(|(table, content)| put(Section::Table(table, content)))?;
    if header.kept {
        let put_part = |id, bytes| progress(0, total).and_then(|()| put(Section::Kept(id, bytes)));
        warnings.extend(export_parts(kept, header, parts, put_part)?);
    }
    // With the ends before the log, an import can build the queues while it writes the log.
    ends.into_iter().try_for_each(|run| put(Section::Units(run)))?;
    light.export().try_for_each(|part| put(Section::Light(part)))?;
    let corrupt = scan_log(log, header, |at, records| {
        progress(at.0 - header.first.0, total)?;
        put(eraser.log_section(at, records))
    })?;
    put(Section::End)?;
    progress(total, total)?;
    let describe = |(at, len): (LogPos, u64)| {
        format!("corruption: skipped {len} bytes of the log at offset {} that hold no valid record", at.0)
    };
    warnings.extend(corrupt.into_iter().map(describe));
    Ok(Exported { log: total, warnings })
}

/// Exports the parts that precede the log. A running broker may merge or delete them meanwhile, so the newest ones go first:
/// a deletion then cannot leave a gap. Returns a warning for each corrupt part, of which it exports the valid records.
fn export_parts<F: FileSystem>(
    kept: &KeptFiles<'_, F>,
    header: ArchiveHeader,
    mut parts: BTreeSet<PartId>,
    mut put: impl FnMut(PartId, Vec<u8>) -> Result<(), TransferError>,
) -> Result<Vec<String>, TransferError> {
    let mut done = BTreeSet::new();
    let mut warnings = Vec::new();
    // A listing can miss a part that is merged at that moment, so repeat it until it has nothing new.
    loop {
        for id in parts.into_iter().rev().filter(|id| id.from < header.first) {
            let Some(bytes) = super::fs::ignore_not_found(kept.read(id)).map_err(TransferError::Store)? else {
                continue;
            };
            done.insert((id.topic_hash, id.from, id.to.min(header.first)));
            let valid = if part::is_intact(id, &bytes) {
                Some((id, bytes))
            } else {
                warnings.push(format!("corruption: kept/{id} is corrupt; exported only its valid records"));
                part::rebuild(id, &bytes)
            };
            let exported = valid.and_then(|(id, bytes)| part::before(id, header.first, bytes));
            exported.map_or(Ok(()), |(id, bytes)| put(id, bytes))?;
        }
        parts = kept.list().map_err(TransferError::Store)?;
        parts.retain(|id| id.from < header.first && !done.contains(&(id.topic_hash, id.from, id.to.min(header.first))));
        if parts.is_empty() {
            return Ok(warnings);
        }
    }
}

/// Flushes the parent directory of `path`, so that its creation or renaming is durable.
pub fn sync_parent_dir(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    OsFileSystem::default().sync_dir(parent)
}

#[cfg(test)]
mod tests;
