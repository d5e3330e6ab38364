//! Exports a store to a single file and imports it again. The file format is defined in `skylark_store::archive`.
//!
//! An import builds the store in a staging directory next to the target and opens it there as a broker would, which
//! verifies every record and builds the queues. Only then is the staging directory renamed to the target, so a corrupt
//! archive leaves no files behind.

mod checkpointed;
mod expired;
mod online;
pub mod user_names;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fmt, fs};

use skylark_core::auth::Users;
use skylark_core::ids::LogPos;
use skylark_core::record::raft_marker::RAFT_TOPIC;
use skylark_core::record::{DelayLevels, Record};
use skylark_core::time::Unix;
use skylark_core::wire::body::OffsetTable;
use skylark_core::wire::body::catalog::CatalogFile;
use skylark_core::wire::body::losses::LossTable;
use skylark_core::wire::body::settings::SettingTable;
use skylark_core::wire::body::{RaftMeta, TopicConfigTable};
use skylark_store::archive::{
    ArchiveError, ArchiveHeader, Eraser, RangeScan, Reader, SECTION_SIZE, Section, Writer, scan_range,
};
use skylark_store::checkpoint::Checkpoint;
use skylark_store::consume_queue::{ConsumeQueues, CqUnit, UNIT};
use skylark_store::kept::{PartId, part};
use skylark_store::light::{LightCheckpoint, LightQueues};
use skylark_store::recovery::{RecoveredStore, RecoveryProgress};
use skylark_store::{SavedTables, StoreError, Table, UnitRun};

use self::expired::ExpiredMessages;
pub use self::online::{export_online, read_users};
use super::dir::{OpenError, StoreDir};
use super::disk_limit::{DiskGuard, LimitExceeded};
use super::fs::FileSystem;
use super::kept::KeptFiles;
use super::light::LightFiles;
use super::{
    OpenedStore, Options, OsFileSystem, SEGMENT_RANGE, Shared, consume_queue, open, recovery_warnings, segments, tables,
};

/// Number of bytes to skip after a read error.
const SECTOR: usize = 4096;
/// Number of bytes after which a large file is flushed. The kernel's own writeback would delay a broker's flushes for seconds.
pub const FLUSH_BYTES: u64 = 64 << 20;

/// An error from [`export`] or [`import`].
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
    while at < end {
        let rest = segment - at.0 % segment;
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
    let corrupt = scan_log(log, header, |at, records| {
        progress(at.0 - header.first.0, total)?;
        put(eraser.log_section(at, records))
    })?;
    ends.into_iter().try_for_each(|run| put(Section::Units(run)))?;
    light.export().try_for_each(|part| put(Section::Light(part)))?;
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

/// The result of [`import`].
#[derive(Debug)]
pub struct Imported {
    /// Number of messages in the queues.
    pub messages: u64,
    /// Size of the log, in bytes.
    pub log: u64,
    /// Warnings about corruption that the source store had, and about messages that retention will delete.
    pub warnings: Vec<String>,
    /// The generated name of the JavaScript broker that wrote the archive.
    pub broker_name: Option<String>,
    /// Whether the exported store had users, which an archive omits.
    pub had_users: bool,
}

/// Flushes the parent directory of `path`, so that its creation or renaming is durable.
pub fn sync_parent_dir(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    OsFileSystem::default().sync_dir(parent)
}

/// Creates a store in `dir` from the archive in `input`, for a broker with these delay levels. `dir` must be empty or
/// not exist. `progress` receives the name of the current phase, the number of log bytes processed, and the total.
pub fn import(
    dir: &Path,
    input: &mut impl Read,
    delay_levels: DelayLevels,
    guard: DiskGuard,
    progress: impl FnMut(&str, u64, u64),
) -> Result<Imported, TransferError> {
    import_with_users(dir, input, None, delay_levels, guard, progress)
}

/// Like [`import`], and gives the store the file of `users`.
pub fn import_with_users(
    dir: &Path,
    input: &mut impl Read,
    users: Option<&[u8]>,
    delay_levels: DelayLevels,
    guard: DiskGuard,
    mut progress: impl FnMut(&str, u64, u64),
) -> Result<Imported, TransferError> {
    let empty = |path: &Path| fs::read_dir(path).map_or(!path.exists(), |mut entries| entries.next().is_none());
    // Remove any trailing slash, which would put the staging directory inside `dir`. Resolve symlinks, because a
    // directory cannot be renamed over one.
    let dir: &Path = &fs::canonicalize(dir).unwrap_or_else(|_| dir.components().collect());
    let device = |path: &Path| fs::metadata(path).ok().map(|metadata| metadata.dev());
    if device(dir).is_some_and(|own| dir.parent().and_then(device) != Some(own)) {
        return Err(TransferError::MountPoint(dir.to_owned()));
    }
    let mut staging = dir.as_os_str().to_owned();
    staging.push(".import");
    let staging = PathBuf::from(staging);
    for path in [dir, &staging] {
        if !empty(path) {
            return Err(TransferError::NotEmpty(path.to_owned()));
        }
    }
    let result = build(&staging, input, delay_levels, guard, &mut progress).and_then(|imported| {
        if let Some(users) = users {
            tables::write(&OsFileSystem::default(), &staging, Table::Users, users).map_err(TransferError::Store)?;
        }
        fs::rename(&staging, dir).map_err(TransferError::Store)?;
        sync_parent_dir(dir).map_err(TransferError::Store)?;
        Ok(imported)
    });
    if result.is_err() {
        // If this fails, the next import reports the leftover directory.
        let _ = fs::remove_dir_all(&staging);
    }
    result
}

/// Verifies the archive in `input`, and returns the size of its log. `progress` receives the number of log bytes read and the
/// total.
pub fn read_through(input: &mut impl Read, mut progress: impl FnMut(u64, u64)) -> Result<u64, TransferError> {
    let mut total = 0;
    for_each_section(input, |header, section| {
        total = header.end.0 - header.first.0;
        if let Section::Log(at, _) = section {
            progress(at.0 - header.first.0, total);
        }
        Ok(())
    })?;
    Ok(total)
}

fn for_each_section(
    input: &mut impl Read,
    mut visit: impl FnMut(ArchiveHeader, Section) -> Result<(), TransferError>,
) -> Result<(), TransferError> {
    let mut reader = Reader::new();
    let mut buffer = vec![0; 256 << 10];
    while let count @ 1.. = input.read(&mut buffer).map_err(TransferError::File)? {
        reader.push(&buffer[..count]);
        while let Some(section) = reader.next_section()? {
            reader.header().map_or(Ok(()), |header| visit(header, section))?;
        }
    }
    Ok(reader.finish()?)
}

fn build(
    dir: &Path,
    input: &mut impl Read,
    delay_levels: DelayLevels,
    mut guard: DiskGuard,
    progress: &mut impl FnMut(&str, u64, u64),
) -> Result<Imported, TransferError> {
    let mut importer: Option<Importer> = None;
    let mut broker_name = None;
    let mut users = Vec::new();
    for_each_section(input, |header, mut section| {
        if let Section::Table(Table::Topics, bytes) = &mut section {
            broker_name = take_broker_name(bytes);
            users = user_names::take(bytes);
        }
        let importer = match &mut importer {
            Some(importer) => importer,
            importer => importer.insert(Importer::new(dir, header)?),
        };
        guard.check(importer.remaining_bytes()).map_err(TransferError::DiskLimit)?;
        importer.write_section(section).map_err(TransferError::Store)?;
        progress("importing", importer.written_end.0 - header.first.0, header.end.0 - header.first.0);
        Ok(())
    })?;
    let Some(mut importer) = importer else { return Err(ArchiveError::Truncated.into()) };
    let ends = std::mem::take(&mut importer.ends);
    let log = importer.header.end.0 - importer.header.first.0;
    let segment_times = std::mem::take(&mut importer.segment_times);
    let raft_records = importer.raft_records;
    let has_log = importer.header.end > LogPos(0);
    let mut warnings = std::mem::take(&mut importer.warnings);
    warnings.extend(importer.expired.warnings());
    let on_scanned = |scanned| progress("checking", scanned, log);
    let mut recovered =
        if let Some(recovered) = importer.finish(&delay_levels, on_scanned).map_err(TransferError::Store)? {
            recovered
        } else {
            let on_progress = |recovery: RecoveryProgress| progress("checking", recovery.scanned, recovery.total);
            let OpenedStore { recovered, backend, .. } =
                open(OsFileSystem::default(), dir, Options { delay_levels, ..Options::default() }, on_progress)?;
            backend.close().map_err(TransferError::Store)?;
            recovered
        };
    restore_segment_times(dir, segment_times).map_err(TransferError::Store)?;
    user_names::save(dir, &users).map_err(TransferError::Store)?;
    // A store without a log has no segment size yet, so the broker must remain free to choose it.
    let first_segment = dir.join("commitlog").join(segments::segment_name(0));
    if !has_log && first_segment.exists() {
        fs::remove_file(first_segment).map_err(TransferError::Store)?;
    }
    recovered.report.rebuilt = false;
    warnings.extend(recovery_warnings(&recovered));
    for (topic, queue_id, end) in ends {
        let max = recovered.queues.topic_key(&topic).map_or(0, |key| recovered.queues.bounds(key, queue_id).max);
        if max < end {
            warnings.push(format!(
                "the last messages in queue {queue_id} of topic {topic} are corrupt, so the imported queue ends at offset {max} instead of {end}"
            ));
        }
    }
    Ok(Imported {
        messages: recovered.report.messages.saturating_sub(raft_records)
            + recovered.queues.kept.count_messages(recovered.first),
        log,
        warnings,
        broker_name,
        had_users: !users.is_empty(),
    })
}

/// Removes and returns the name that a JavaScript broker exports as the first member of its topic table.
fn take_broker_name(topics: &mut Vec<u8>) -> Option<String> {
    let (name, rest) = str::from_utf8(topics).ok()?.strip_prefix(r#"{"brokerName":""#)?.split_once("\",")?;
    let name = skylark_core::settings::name(name).ok()?;
    *topics = ["{", rest].concat().into_bytes();
    Some(name)
}

/// Sets the modification time of each segment, from which retention calculates its age.
fn restore_segment_times(dir: &Path, times: BTreeMap<u64, Unix>) -> io::Result<()> {
    times.into_iter().filter(|(_, time)| time.0 > 0).try_for_each(|(start, time)| {
        let file = fs::File::open(dir.join("commitlog").join(segments::segment_name(start)))?;
        file.set_modified(UNIX_EPOCH + Duration::from_millis(time.0.cast_unsigned()))
    })
}

/// Writes the sections of an archive into a new store directory.
struct Importer {
    store_dir: StoreDir<OsFileSystem>,
    log: segments::Segments<OsFileSystem>,
    units: consume_queue::ConsumeQueueFiles<OsFileSystem>,
    light: LightFiles<OsFileSystem>,
    header: ArchiveHeader,
    written_end: LogPos,
    /// Number of records written so far.
    records: u64,
    /// The number of those that mark a Raft entry, and are no messages.
    raft_records: u64,
    /// The latest store time in each segment, by the segment's start position.
    segment_times: BTreeMap<u64, Unix>,
    /// The end offset of each queue in the archive.
    ends: Vec<(String, u32, u64)>,
    /// The end of the last Raft entry in the log.
    entries_end: LogPos,
    /// The end of the last Raft entry that the checkpoint of the source store covered.
    checkpointed: LogPos,
    expired: ExpiredMessages,
    warnings: Vec<String>,
}

impl Importer {
    fn new(dir: &Path, header: ArchiveHeader) -> Result<Self, TransferError> {
        let (min, max) = SEGMENT_RANGE;
        if !(min..=max).contains(&header.segment) || !header.segment.is_multiple_of(min) {
            return Err(TransferError::Segment(header.segment));
        }
        let (store_dir, ..) =
            StoreDir::open_locked(OsFileSystem::default(), dir, (Some(header.segment), header.segment), false)?;
        let mut log = segments::Segments::open(store_dir.files, dir.join("commitlog"), header.segment, &[], false)
            .map_err(TransferError::Store)?;
        log.on_recovered(header.first, header.first, Vec::new());
        let units =
            consume_queue::ConsumeQueueFiles::new(store_dir.files, dir.join("consumequeue"), dir.join("skylark/sums"));
        let first = header.first;
        Ok(Self {
            light: LightFiles::new(store_dir.files, dir, header.segment),
            store_dir,
            log,
            units,
            header,
            written_end: first,
            records: 0,
            raft_records: 0,
            segment_times: BTreeMap::new(),
            ends: Vec::new(),
            entries_end: first,
            checkpointed: first,
            expired: ExpiredMessages::default(),
            warnings: Vec::new(),
        })
    }

    /// Estimates the disk space that the rest of the log and the queue entries of the written records will take.
    fn remaining_bytes(&self) -> u64 {
        self.log.unallocated_bytes(self.header.end).saturating_add(self.records * UNIT as u64)
    }

    fn write_section(&mut self, section: Section) -> io::Result<()> {
        match section {
            Section::Table(table, bytes) => {
                if table == Table::Topics {
                    self.expired = ExpiredMessages::new(&bytes, SystemTime::now());
                }
                tables::write(&self.store_dir.files, &self.store_dir.path, table, &bytes)
            }
            Section::Log(at, mut bytes) => {
                if at.0 == self.written_end.0.next_multiple_of(self.header.segment) {
                    self.log.skip_to(at);
                }
                self.written_end = at.plus(bytes.len() as u64);
                let latest = self.segment_times.entry(at.0 - at.0 % self.header.segment).or_insert(Unix(0));
                let mut next = 0;
                while let Ok((record, _)) = Record::parse(&bytes[next..]) {
                    next += record.size();
                    self.records += 1;
                    self.expired.add(record.topic, record.stored_at);
                    *latest = record.stored_at.max(*latest);
                    if record.topic == RAFT_TOPIC {
                        self.entries_end = at.plus(next as u64);
                        self.raft_records += 1;
                    }
                }
                self.log.preallocate(self.written_end, 0)?;
                self.log.write(at, &mut bytes, LogPos(0))?;
                if at.0 / FLUSH_BYTES == self.written_end.0 / FLUSH_BYTES { Ok(()) } else { self.log.flush().map(drop) }
            }
            Section::Units(run) => {
                let end = run.from + (run.bytes.len() / UNIT) as u64;
                self.units.write(std::slice::from_ref(&run))?;
                if let Some(marker) =
                    run.bytes.last_chunk().and_then(CqUnit::decode).filter(|_| run.topic == RAFT_TOPIC)
                {
                    self.checkpointed = self.checkpointed.max(marker.end());
                }
                self.ends.push((run.topic, run.queue_id, end));
                Ok(())
            }
            Section::Light(part) => self.light.write(&part),
            Section::Kept(id, bytes) => {
                // Earlier releases export a part without verifying it.
                if !part::is_intact(id, &bytes) {
                    self.warnings.push(format!(
                        "corruption: kept/{id} was corrupt in the exported store, so readers skip its corrupt messages; replace it with a replica's file of the same name"
                    ));
                }
                self.expired.add_part(&bytes, self.header.first);
                let kept = KeptFiles(&self.store_dir.files, &self.store_dir.path);
                kept.mark_used().and_then(|()| kept.put(&[(id, bytes)]))
            }
            Section::End => Ok(()),
        }
    }

    /// Flushes the imported store and writes its checkpoint.
    ///
    /// If Raft entries follow the checkpoint of the source store, builds the queues up to that position and returns the
    /// result. Otherwise returns `None`, and the checkpoint makes the next startup build the queues.
    fn finish(mut self, levels: &DelayLevels, progress: impl FnMut(u64)) -> io::Result<Option<RecoveredStore>> {
        self.log.preallocate(self.header.end, 0)?;
        self.log.flush()?;
        self.units.flush()?;
        let light = self.header.light.then(LightCheckpoint::default);
        let rebuild = |flushed| Checkpoint { flushed, digest: u64::MAX, light, ..Checkpoint::default() };
        let mut checkpoint = rebuild(self.header.end).encode(&[]);
        let mut result = None;
        let tail = (self.entries_end > self.checkpointed)
            .then(|| checkpointed::scan_tail(&self.log, self.checkpointed, self.header.end))
            .transpose()?;
        // A Raft node would truncate the log at a corrupt record after the checkpoint, so such a log gets no tail.
        if let Some(tail) = tail.filter(|tail| tail.entries.end == self.entries_end) {
            let until = rebuild(self.checkpointed);
            let mut recovered = checkpointed::recover_queues(
                &self.log,
                (&mut self.units, &mut self.light),
                until,
                levels.clone(),
                true,
                progress,
            )?;
            recovered.stale.iter().try_for_each(|stale| self.units.clear(stale))?;
            self.units.flush()?;
            checkpoint =
                Checkpoint { flushed: self.header.end, ..recovered.checkpoint }.encode(&recovered.report.corrupt);
            recovered.report.messages += tail.all.messages;
            KeptFiles(&self.store_dir.files, &self.store_dir.path).read_headers(&mut recovered)?;
            result = Some(recovered);
        }
        self.light.flush()?;
        tables::write(&self.store_dir.files, &self.store_dir.path, Table::Losses, LossTable::AFTER_IMPORT)?;
        tables::write(&self.store_dir.files, &self.store_dir.path, Table::Checkpoint, &checkpoint)?;
        self.store_dir.close_cleanly()?;
        Ok(result)
    }
}

#[cfg(test)]
mod tests;
