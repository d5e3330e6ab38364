//! The key index files in `index/`. As in Apache RocketMQ, a file's name is the local time of its first message, as 17
//! digits. Each file is created sparse, at its full length. The file format is defined in `skylark_store::index`.
//!
//! [`KeyIndex::update`] runs outside the broker's lock. The broker may pass it the keys of newly appended messages.
//! Otherwise it reads the keys from the log, up to the last message that consumers can read.
//!
//! The state file `skylark/index` records how much of the log is indexed, and a checksum of the newest index file's
//! entries. After a crash, recovery rolls the newest index file back to its flushed state and indexes the rest of the
//! log again. Missing, corrupt or incompatible files are deleted and rebuilt, because the log is the source of truth
//! (STO-4).
//!
//! Invariants:
//! - Entries are in log order across all files.
//! - The state file is written only after the data that it describes is flushed.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use skylark_core::ids::LogPos;
use skylark_core::time::Unix;
use skylark_store::ReadResult;
use skylark_store::index::{
    EntryChecksum, IndexFile, IndexHeader, IndexKey, IndexLayout, IndexQuery, IndexResult, PendingKeys, RandomAccess,
    SearchEnd, keys,
};

use super::fs::{self, File, FileSystem, ignore_not_found};
use super::segments::{Segments, is_disk_full};

/// Maximum number of log bytes to scan for message keys in one index update.
const MAX_SCAN: u64 = 64 << 20;
/// Read size of a log scan, in bytes.
const READ_SIZE: u64 = 1 << 20;
/// Step size for skipping unreadable data, in bytes.
const SECTOR: u64 = 4096;
/// Number of keys to collect from the log before appending them to a file.
const BATCH: usize = 32 << 10;
/// The state file is written each time this many log bytes have been indexed. This bounds the rescan after a crash.
const SAVE_INTERVAL: u64 = 256 << 20;
/// Indexing pauses while the disk has fewer free bytes than this, because a write that fails partway forces a rollback
/// of the newest index file.
const MIN_FREE: u64 = 64 << 20;
/// Number of digits in a file name.
const DIGITS: usize = 17;

/// The index files of a store.
#[derive(Debug)]
pub struct KeyIndex<F: FileSystem> {
    fs: F,
    root: PathBuf,
    layout: IndexLayout,
    recovery: Option<RecoveryInfo>,
    files: Vec<OpenIndexFile<F::File>>,
    /// All messages below this position are indexed.
    indexed_end: LogPos,
    saved_end: LogPos,
    /// Whether a write to the newest file failed partway.
    torn: bool,
}

/// The results of store recovery that are needed to validate the index files.
#[derive(Clone, Debug)]
pub struct RecoveryInfo {
    /// The bounds of the log.
    pub log: Range<LogPos>,
    /// Whether the last shutdown was clean.
    pub clean: bool,
    /// The index timestamp from the checkpoint: the store time of the last message in the newest index file that is
    /// full and flushed.
    pub flushed: Unix,
}

#[derive(Debug)]
struct OpenIndexFile<T> {
    name: String,
    file: IndexFile<FileAccess<T>>,
}

/// Adapts a [`File`] to the core's [`RandomAccess`] trait.
#[derive(Debug)]
pub(super) struct FileAccess<T>(pub T);

impl<T: File> RandomAccess for FileAccess<T> {
    type Error = io::Error;

    fn read(&self, at: u64, out: &mut [u8]) -> io::Result<()> {
        fs::read_or_zeros(&self.0, out, at)
    }

    fn write(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_at(bytes, at)
    }
}

/// The content of `skylark/index`, which describes the flushed index files.
#[derive(Clone, Debug, PartialEq, Eq)]
struct State {
    indexed_end: LogPos,
    /// The header of the newest index file. `verified` is the checksum of that file's entries.
    header: IndexHeader,
    verified: EntryChecksum,
    /// Name and last message position of each file, oldest first.
    files: Vec<(String, LogPos)>,
}

const MAGIC: &[u8; 8] = b"SKYINDX1";
/// Size in bytes of an encoded `State`, excluding its list of index files.
const STATE_LEN: usize = 68;
const STATE_FILE_LEN: usize = DIGITS + 8;

impl State {
    fn encode(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        out.extend_from_slice(&[0; 4]);
        out.extend_from_slice(&self.indexed_end.0.to_be_bytes());
        out.extend_from_slice(&self.verified.from.to_be_bytes());
        out.extend_from_slice(&self.verified.crc.to_be_bytes());
        out.extend_from_slice(&self.header.encode());
        for (name, last) in &self.files {
            out.extend_from_slice(name.as_bytes());
            out.extend_from_slice(&last.0.to_be_bytes());
        }
        let crc = crc32fast::hash(&out);
        out[8..12].copy_from_slice(&crc.to_be_bytes());
        out
    }

    fn decode(bytes: &[u8], layout: IndexLayout) -> Option<Self> {
        let (fixed, files) = bytes.split_at_checked(STATE_LEN)?;
        let word = |at: usize| fixed[at..].first_chunk().map_or(0, |b| u32::from_be_bytes(*b));
        let long = |bytes: &[u8]| bytes.first_chunk().map_or(0, |b| u64::from_be_bytes(*b));
        let mut crc = crc32fast::Hasher::new();
        for part in [&fixed[..8], &[0; 4], &bytes[12..]] {
            crc.update(part);
        }
        if !fixed.starts_with(MAGIC) || crc.finalize() != word(8) {
            return None;
        }
        let file = |file: &[u8; STATE_FILE_LEN]| {
            Some((str::from_utf8(&file[..DIGITS]).ok()?.to_owned(), LogPos(long(&file[DIGITS..]))))
        };
        Some(Self {
            indexed_end: LogPos(long(&fixed[12..])),
            verified: EntryChecksum { from: word(20), crc: word(24) },
            header: IndexHeader::decode(fixed[28..].first_chunk()?, layout)?,
            files: files.as_chunks().0.iter().map(file).collect::<Option<_>>()?,
        })
    }
}

impl<F: FileSystem> KeyIndex<F> {
    /// Creates the index for the store in `root`. The files are opened on first use.
    pub fn new(fs: F, root: PathBuf, layout: IndexLayout, recovery: RecoveryInfo) -> Self {
        let start = LogPos(0);
        Self {
            fs,
            root,
            layout,
            recovery: Some(recovery),
            files: Vec::new(),
            indexed_end: start,
            saved_end: start,
            torn: false,
        }
    }

    /// Returns the store time of the last message in the second newest index file. All files but the newest are full
    /// and flushed.
    pub fn flushed(&self) -> Unix {
        match (&self.recovery, self.files.len().checked_sub(2)) {
            (Some(recovery), _) => recovery.flushed,
            (None, last) => last.map_or(Unix(0), |last| self.files[last].file.header().end),
        }
    }

    fn dir(&self) -> PathBuf {
        self.root.join("index")
    }

    /// Returns whether background work must leave the files alone. A rollback fills the holes of the newest file, which would
    /// take the space that retention frees.
    fn defers_rollback(&self) -> bool {
        (self.torn || self.recovery.as_ref().is_some_and(|recovery| !recovery.clean))
            && self.fs.space(&self.root).is_ok_and(|space| space.free < MIN_FREE)
    }

    /// Makes the index files consistent. Runs their recovery on the first call, and rolls back the newest file if a
    /// write to it was incomplete.
    fn ensure_valid(&mut self) -> io::Result<()> {
        if let Some(recovery) = self.recovery.clone() {
            self.recover(recovery)?;
            self.recovery = None;
        }
        if self.torn
            && let Some(index_file) = self.files.last_mut()
        {
            let header = *index_file.file.header();
            let verified = index_file.file.verified();
            if !index_file.file.roll_back(header, verified)? {
                self.drop_from(self.files.len() - 1)?;
            }
        }
        self.torn = false;
        Ok(())
    }

    /// Opens the index files, and deletes or rolls back those that cannot be trusted.
    fn recover(&mut self, RecoveryInfo { log, clean, flushed }: RecoveryInfo) -> io::Result<()> {
        self.files.clear();
        let state = ignore_not_found(fs::read(&self.fs, &self.root.join("skylark/index")))?;
        let state = state.and_then(|bytes| State::decode(&bytes, self.layout));
        let newest = state.as_ref().and_then(|state| state.files.last()).map(|(name, _)| name.as_str());
        let mut dir_entries = fs::list(&self.fs, &self.dir())?;
        dir_entries.retain(|entry| !entry.is_dir && is_index_name(&entry.name));
        // A missing index file must be rebuilt if its messages are still in the log. All later files must then be
        // rebuilt too, so that the entries stay in log order.
        let is_missing =
            |(name, last): &&(String, LogPos)| *last >= log.start && !dir_entries.iter().any(|e| e.name == *name);
        let missing =
            state.as_ref().and_then(|state| state.files.iter().find(is_missing)).map(|(name, _)| name.as_str());
        let mut usable = true;
        for entry in dir_entries {
            let path = self.dir().join(&entry.name);
            let open = || Ok::<_, io::Error>(FileAccess(self.fs.open(&path, false)?));
            usable &= entry.len == self.layout.size() && missing.is_none_or(|missing| *entry.name < *missing);
            let opened = if usable {
                let saved = state.as_ref().filter(|_| newest == Some(&*entry.name));
                let file = IndexFile::open(open()?, self.layout, saved.map(|state| (state.header, state.verified)))?;
                // If a crash tore the newest file's header, keep the file. The rollback below restores the header from
                // the state file.
                let torn = file.is_none() && saved.is_some() && !clean;
                if torn { Some(IndexFile::new(open()?, self.layout, None)) } else { file }
            } else {
                None
            };
            usable = opened.is_some();
            match opened {
                Some(file) => self.files.push(OpenIndexFile { name: entry.name, file }),
                None => self.remove(&entry.name)?,
            }
        }
        let newest_saved = self.files.iter().position(|index_file| newest == Some(&*index_file.name));
        match (&state, newest_saved) {
            // There are no index files, because no message scanned so far had a key.
            (Some(state), None) if self.files.is_empty() && state.files.is_empty() => {
                self.indexed_end = state.indexed_end;
            }
            (Some(state), Some(at))
                if clean && at + 1 == self.files.len() && state.header == *self.files[at].file.header() =>
            {
                self.indexed_end = state.indexed_end;
            }
            // The last shutdown was clean, but the index files do not match the saved state. A Java broker must have
            // updated them since, so trust the files.
            _ if clean => self.indexed_end = self.last_indexed(),
            (Some(state), Some(at)) => {
                self.drop_from(at + 1)?;
                if self.files[at].file.roll_back(state.header, state.verified)? {
                    self.indexed_end = state.indexed_end;
                } else {
                    self.drop_from(at)?;
                }
            }
            // The index has no state file. Keep only the index files that the store's checkpoint reports as flushed.
            (None, _) => {
                self.drop_from(
                    self.files.iter().take_while(|index_file| index_file.file.header().end <= flushed).count(),
                )?;
            }
            // The saved index state (`skylark/index`) lists an index file that no longer exists. The older index files
            // are still valid, because they were flushed before that file was created.
            (Some(_), None) => self.indexed_end = self.last_indexed(),
        }
        // The index refers to messages past the end of the log. Those messages are lost and new ones will reuse their
        // positions, so delete the affected files.
        if self.indexed_end > log.end || self.last_indexed() >= log.end {
            self.drop_from(self.files.iter().take_while(|index_file| index_file.file.header().last < log.end).count())?;
            self.indexed_end = self.last_indexed().min(log.end);
        }
        self.saved_end = self.indexed_end;
        Ok(())
    }

    /// Returns the log position of the last indexed message. Indexing resumes at that message and not after it, because
    /// only some of that message's keys may have been indexed.
    fn last_indexed(&self) -> LogPos {
        self.files.last().map_or(LogPos(0), |index_file| index_file.file.header().last)
    }

    /// Deletes the index files in `self.files[at..]`, so that their messages are indexed again.
    fn drop_from(&mut self, at: usize) -> io::Result<()> {
        while self.files.len() > at {
            if let Some(index_file) = self.files.pop() {
                self.remove(&index_file.name)?;
            }
        }
        self.indexed_end = self.last_indexed();
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        tracing::info!(name, "deleting an index file; its messages will be indexed again");
        ignore_not_found(self.fs.remove(&self.dir().join(name)))?;
        self.fs.sync_dir(&self.dir())
    }

    /// Indexes the messages below log position `end`, and returns the position reached. Reads at most [`MAX_SCAN`]
    /// bytes of the log.
    ///
    /// `pending` holds keys that the broker collected in memory. If they start where the index ends, this method uses
    /// them instead of reading the log.
    pub fn update(&mut self, log: &Segments<F>, end: LogPos, pending: Option<&PendingKeys>) -> io::Result<LogPos> {
        if self.defers_rollback() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.ensure_valid()?;
        self.indexed_end = self.indexed_end.max(log.first());
        if let Some(PendingKeys { keys, .. }) = pending.filter(|pending| pending.from == self.indexed_end)
            && self.partial_keys()? == 0
        {
            self.append(keys)?;
            self.indexed_end = end;
        }
        let stop = end.min(LogPos(self.indexed_end.0 + MAX_SCAN));
        let mut scanned_keys = Vec::with_capacity(1024);
        let mut at = self.indexed_end;
        let mut already_indexed = self.partial_keys()?;
        while at < stop {
            at = scan_keys(log, at, stop, end, &mut scanned_keys)?;
            if already_indexed > 0 {
                let same_message = scanned_keys.iter().take_while(|key| key.at == self.indexed_end).count();
                scanned_keys.drain(..same_message.min(std::mem::take(&mut already_indexed)));
            }
            if scanned_keys.len() >= BATCH || at >= stop {
                self.append(&scanned_keys)?;
                self.indexed_end = at;
                scanned_keys.clear();
            }
        }
        if self.indexed_end.0.saturating_sub(self.saved_end.0) >= SAVE_INTERVAL {
            self.save()?;
        }
        Ok(self.indexed_end)
    }

    /// Returns how many keys of the message at log position `indexed_end` are already in the index. Indexing can stop
    /// partway through a message that has several keys.
    fn partial_keys(&self) -> io::Result<usize> {
        match self.files.iter().rev().find(|index_file| index_file.file.header().count > 1) {
            Some(index_file) if index_file.file.header().last == self.indexed_end => {
                Ok(index_file.file.last_message_keys()? as usize)
            }
            _ => Ok(0),
        }
    }

    fn append(&mut self, mut keys: &[IndexKey]) -> io::Result<()> {
        if !keys.is_empty() && self.fs.space(&self.root).is_ok_and(|space| space.free < MIN_FREE) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        while let Some(first) = keys.first() {
            let Some(index_file) = self.files.last_mut().filter(|index_file| !index_file.file.is_full()) else {
                self.indexed_end = first.at;
                self.roll(first.stored)?;
                continue;
            };
            match index_file.file.append(keys) {
                Ok(appended) => keys = &keys[appended..],
                Err(error) => {
                    self.torn = true;
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// Flushes the current file and starts a new one.
    fn roll(&mut self, stored: Unix) -> io::Result<()> {
        self.sync()?;
        self.fs.create_dir(&self.dir())?;
        let mut name = file_name(stored, self.fs.utc_offset());
        if let Some(index_file) = self.files.last()
            && name <= index_file.name
        {
            name = format!("{:0DIGITS$}", index_file.name.parse::<u64>().unwrap_or(0) + 1);
        }
        let file = self.fs.open(&self.dir().join(&name), true)?;
        file.set_len(0)?;
        file.set_len(self.layout.size())?;
        file.sync_data()?;
        self.fs.sync_dir(&self.dir())?;
        let prev = self.files.last().map(|index_file| *index_file.file.header());
        self.files.push(OpenIndexFile { name, file: IndexFile::new(FileAccess(file), self.layout, prev.as_ref()) });
        self.write_state()
    }

    fn sync(&mut self) -> io::Result<()> {
        let Some(index_file) = self.files.last() else { return Ok(()) };
        let synced = index_file.file.bytes().0.sync_data();
        if synced.is_err() {
            // After a failed flush, the kernel may have dropped dirty pages, and a later flush would not report the
            // loss. Discard this index file (DUR-5).
            self.drop_from(self.files.len() - 1)?;
        }
        synced
    }

    /// Flushes the index and saves its state.
    pub fn save(&mut self) -> io::Result<()> {
        self.ensure_valid()?;
        self.sync()?;
        self.write_state()
    }

    fn write_state(&mut self) -> io::Result<()> {
        let newest = self.files.last();
        let state = State {
            indexed_end: self.indexed_end,
            files: self
                .files
                .iter()
                .map(|index_file| (index_file.name.clone(), index_file.file.header().last))
                .collect(),
            header: newest.map_or(IndexHeader::after(None), |index_file| *index_file.file.header()),
            verified: newest.map_or(EntryChecksum { from: 1, crc: 0 }, |index_file| index_file.file.verified()),
        };
        let dir = self.root.join("skylark");
        self.fs.create_dir(&dir)?;
        let new = dir.join("index.tmp");
        let path = dir.join("index");
        fs::write(&self.fs, &new, &state.encode())?.sync_data()?;
        self.fs.rename(&new, &path)?;
        self.fs.sync_dir(&dir)?;
        self.saved_end = self.indexed_end;
        Ok(())
    }

    /// Returns the positions of the messages that may have `key`. If `can_update` is set and the index lags by at most
    /// [`MAX_SCAN`] bytes, the index is first updated to `log_end`.
    pub fn find(
        &mut self,
        log: &Segments<F>,
        (topic, key): (&str, &str),
        (start, end): (Unix, Unix),
        max: usize,
        (log_end, can_update): (LogPos, bool),
    ) -> io::Result<IndexResult> {
        self.ensure_valid()?;
        if can_update
            && log_end.0.saturating_sub(self.indexed_end.0) <= MAX_SCAN
            && let Err(error) = self.update(log, log_end, None)
            && !is_disk_full(&error)
        {
            tracing::warn!(%error, "failed to update the key index");
            self.ensure_valid()?;
        }
        let query = IndexQuery { hash: keys::hash(topic, key), start, end, max };
        let mut positions = Vec::new();
        for n in (0..self.files.len()).rev() {
            let outcome = self.files[n].file.find(&query, &mut positions).unwrap_or_else(|error| {
                tracing::warn!(%error, name = self.files[n].name, "failed to read an index file");
                SearchEnd::Corrupt
            });
            match outcome {
                SearchEnd::Continue => {}
                SearchEnd::Done => break,
                SearchEnd::Corrupt => self.drop_from(n)?,
            }
        }
        let last = self.files.last().map(|index_file| (index_file.file.header().end, index_file.file.header().last));
        positions.reverse();
        Ok(IndexResult { indexed_end: self.indexed_end.min(log_end), last: last.unwrap_or_default(), positions })
    }

    /// Deletes the files that index only messages below `first`. The newest file is always kept.
    pub fn delete_below(&mut self, first: LogPos) -> io::Result<()> {
        if self.defers_rollback() {
            return Ok(());
        }
        self.ensure_valid()?;
        while self.files.len() > 1 && self.files[0].file.header().last < first {
            ignore_not_found(self.fs.remove(&self.dir().join(&self.files[0].name)))?;
            self.fs.sync_dir(&self.dir())?;
            self.files.remove(0);
        }
        Ok(())
    }
}

/// Reads one chunk of the log at `at`, appends its index keys to `out`, and returns the position of the next read,
/// which is at most `log_end`. `stop` limits the size of the read.
pub(super) fn scan_keys<F: FileSystem>(
    log: &Segments<F>,
    at: LogPos,
    stop: LogPos,
    log_end: LogPos,
    out: &mut Vec<IndexKey>,
) -> io::Result<LogPos> {
    // Retention may have deleted this range in the meantime.
    if at < log.first() {
        return Ok(log.first().min(log_end));
    }
    let corrupt = log.next_corrupt(at);
    if corrupt.start <= at.0 {
        return Ok(LogPos(corrupt.end).min(log_end));
    }
    let limit = log_end.0.min(corrupt.start).min((at.0 / log.size() + 1) * log.size());
    let mut len = READ_SIZE.min(limit - at.0).min((stop.0 - at.0).next_multiple_of(SECTOR));
    let mut copy = Vec::new();
    let mut unreadable = false;
    loop {
        let is_last = unreadable || at.0 + len == limit;
        let mut collect_keys =
            |bytes: &[u8]| keys::scan_records(bytes, at, log.size(), is_last, |record| keys::push(record, out));
        // `log.read` avoids a copy, but only for data that this process has written or has verified during recovery.
        let progress = if let ReadResult::Ready(slice) = log.read(at, len as usize) {
            collect_keys(slice.as_ref())
        } else {
            copy.resize(len as usize, 0);
            match log.load(at, &mut copy) {
                Ok(()) => collect_keys(&copy),
                Err(_) if at < log.first() => return Ok(log.first().min(log_end)),
                Err(_) if unreadable => return Ok(LogPos(at.0 + len)),
                Err(error) => {
                    tracing::warn!(position = at.0, %error, "failed to read the log for indexing");
                    unreadable = true;
                    len = SECTOR.min(limit - at.0);
                    continue;
                }
            }
        };
        if progress.next > at {
            return Ok(progress.next.min(log_end));
        }
        // The record at `at` is longer than this read, so retry with a larger one.
        len = (progress.needed as u64).max(len + 1).min(limit - at.0);
    }
}

/// Verifies the index files of a cleanly closed store without modifying them. Returns a message for each problem.
pub fn check<F: FileSystem>(fs: &F, root: &Path, layout: IndexLayout) -> io::Result<Vec<String>> {
    let mut problems = Vec::new();
    let state = ignore_not_found(fs::read(fs, &root.join("skylark/index")))?;
    let saved = state.as_ref().and_then(|bytes| State::decode(bytes, layout));
    if state.is_some() && saved.is_none() {
        problems.push("skylark/index: checksum mismatch; the broker will ignore this file, which only describes the message key index, so no messages are lost".to_owned());
    }
    for entry in
        fs::list(fs, &root.join("index"))?.into_iter().filter(|entry| !entry.is_dir && is_index_name(&entry.name))
    {
        let file = FileAccess(fs.open(&root.join("index").join(&entry.name), false)?);
        let newest = saved.as_ref().filter(|saved| saved.files.last().is_some_and(|(name, _)| *name == entry.name));
        let file = IndexFile::open(file, layout, newest.map(|saved| (saved.header, saved.verified)))?;
        let is_valid = entry.len == layout.size() && file.map_or(Ok(false), |file| file.is_valid())?;
        if !is_valid {
            problems.push(format!(
                "index/{} is corrupt or has an unsupported size; delete it and the broker will rebuild it",
                entry.name
            ));
        }
    }
    Ok(problems)
}

fn is_index_name(name: &str) -> bool {
    name.len() == DIGITS && name.bytes().all(|b| b.is_ascii_digit())
}

/// Formats a time as `yyyyMMddHHmmssSSS`, as Apache RocketMQ does, in the time zone `offset` minutes ahead of UTC.
pub(super) fn file_name(at: Unix, offset: i32) -> String {
    let ms = at.0.max(0).saturating_add(i64::from(offset) * 60_000).clamp(0, 253_402_300_799_999);
    let time = jiff::civil::date(1970, 1, 1).at(0, 0, 0, 0).saturating_add(jiff::SignedDuration::from_millis(ms));
    time.strftime("%Y%m%d%H%M%S%3f").to_string()
}
