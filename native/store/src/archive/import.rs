//! Creates a store from an archive.
//!
//! An import builds the store in a staging directory next to the target. It runs a broker's recovery there, which verifies
//! every record and builds the queues. Only then is the staging directory renamed to the target, so a corrupt archive leaves
//! no files behind.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use skylark_core::ids::LogPos;
use skylark_core::record::raft_marker::RAFT_TOPIC;
use skylark_core::record::{DelayLevels, Record};
use skylark_core::time::Unix;
use skylark_core::wire::body::losses::LossTable;
use skylark_store::Table;
use skylark_store::archive::{ArchiveError, ArchiveHeader, Reader, Section};
use skylark_store::checkpoint::Checkpoint;
use skylark_store::consume_queue::{CqUnit, UNIT};
use skylark_store::kept::part;
use skylark_store::light::LightCheckpoint;
use skylark_store::recovery::RecoveredStore;

use super::checkpointed::{self, QueueRecovery};
use super::expired::ExpiredMessages;
use super::{FLUSH_BYTES, TransferError, sync_parent_dir, user_names};
use crate::dir::StoreDir;
use crate::disk_limit::DiskGuard;
use crate::kept::KeptFiles;
use crate::light::LightFiles;
use crate::{OsFileSystem, SEGMENT_RANGE, consume_queue, recovery_warnings, segments, tables};

/// The number of bytes before a log section that recovery may still have to read.
const RECOVERY_LAG_BYTES: u64 = 1 << 20;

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
            importer => importer.insert(Importer::new(dir, header, delay_levels.clone())?),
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
    let mut recovered = importer.finish(on_scanned).map_err(TransferError::Store)?;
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
    delay_levels: DelayLevels,
    written_end: LogPos,
    /// Follows the written log. It is `None` if the archive has the ends of the queues after its log.
    queues: Option<QueueRecovery>,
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
    fn new(dir: &Path, header: ArchiveHeader, delay_levels: DelayLevels) -> Result<Self, TransferError> {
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
            delay_levels,
            written_end: first,
            queues: None,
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
        if self.queues.is_some() && matches!(section, Section::Units(_) | Section::Light(_)) {
            return Err(io::Error::other("the archive has queue data both before and after its log; export it again"));
        }
        match section {
            Section::Table(table, bytes) => {
                if table == Table::Topics {
                    self.expired = ExpiredMessages::new(&bytes, SystemTime::now());
                }
                tables::write(&self.store_dir.files, &self.store_dir.path, table, &bytes)
            }
            Section::Log(at, mut bytes) => self.write_log(at, &mut bytes),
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

    /// Writes a log section, and builds the queues up to it if their ends are known.
    fn write_log(&mut self, at: LogPos, bytes: &mut Vec<u8>) -> io::Result<()> {
        let is_first = self.written_end == self.header.first;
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
        self.log.write(at, bytes, LogPos(0))?;
        if is_first && !self.ends.is_empty() {
            let until = if self.checkpointed > self.header.first { self.checkpointed } else { self.header.end };
            self.queues = Some(self.start_queues(until)?);
        }
        if let Some(queues) = &mut self.queues {
            queues.advance(&self.log, (&mut self.units, &mut self.light), self.written_end, |_| ())?;
        }
        // An eviction also starts the writeback of dirty pages, which then overlaps with the next sections.
        let behind = |bytes: u64| LogPos(at.0.saturating_sub(bytes));
        self.log.evict(behind(FLUSH_BYTES)..behind(RECOVERY_LAG_BYTES));
        if at.0 / FLUSH_BYTES == self.written_end.0 / FLUSH_BYTES { Ok(()) } else { self.log.flush() }
    }

    /// Starts building the queues from the log before `until`.
    fn start_queues(&mut self, until: LogPos) -> io::Result<QueueRecovery> {
        let light = self.header.light.then(LightCheckpoint::default);
        let rebuild = Checkpoint { flushed: until, digest: u64::MAX, light, ..Checkpoint::default() };
        QueueRecovery::new(&self.log, (&mut self.units, &mut self.light), rebuild, self.delay_levels.clone(), true)
    }

    /// Completes the queues, flushes the imported store and writes its checkpoint.
    ///
    /// If Raft entries follow the checkpoint of the source store, the queues end at that position.
    fn finish(mut self, progress: impl FnMut(u64)) -> io::Result<RecoveredStore> {
        self.log.preallocate(self.header.end, 0)?;
        self.log.flush()?;
        let tail = (self.entries_end > self.checkpointed)
            .then(|| checkpointed::scan_tail(&self.log, self.checkpointed, self.header.end))
            .transpose()?;
        // A Raft node would truncate the log at a corrupt record after the checkpoint, so such a log gets no tail.
        let tail = tail.filter(|tail| tail.entries.end == self.entries_end);
        let until = if tail.is_some() { self.checkpointed } else { self.header.end };
        let queues = match self.queues.take() {
            Some(queues) if queues.end == until => queues,
            _ => self.start_queues(until)?,
        };
        let mut recovered = queues.finish(&self.log, (&mut self.units, &mut self.light), progress)?;
        recovered.stale.iter().try_for_each(|stale| self.units.clear(stale))?;
        self.units.flush()?;
        self.light.flush()?;
        let checkpoint = Checkpoint { flushed: self.header.end, ..recovered.checkpoint };
        recovered.report.messages += tail.map_or(0, |tail| tail.all.messages);
        let StoreDir { files, path, .. } = &self.store_dir;
        KeptFiles(files, path).read_headers(&mut recovered)?;
        tables::write(files, path, Table::Losses, LossTable::AFTER_IMPORT)?;
        tables::write(files, path, Table::Checkpoint, &checkpoint.encode(&recovered.report.corrupt))?;
        self.store_dir.close_cleanly()?;
        Ok(recovered)
    }
}
