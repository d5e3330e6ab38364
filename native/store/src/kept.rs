//! The files of the [kept records](skylark_store::kept), in `kept/`. Each holds one part, and is named after its ID.
//! A [key filter](super::key_filter) may follow the part.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use skylark_store::checkpoint::with_kept_format;
use skylark_store::kept::{Header, KeptLoad, PartId, Purpose, part};
use skylark_store::recovery::RecoveredStore;

use super::OpenError;
use super::fs::{self, File, FileSystem, ignore_not_found};
use super::key_filter::KeyFilter;
use super::summaries::Summaries;

pub const DIR: &str = "kept";
/// A file that makes every checkpoint have the format of a store with parts. Its length is a lower bound on their number,
/// because a length changes atomically, and also on a full disk.
const MARKER: &str = "kept/used";
const REMEDY: &str = "restore the files from a replica or a backup, or start a replica with an empty store directory. To continue without those messages, make kept/used an empty file";
const TEMPORARY: &str = "tmp";
/// A write of more parts flushes the file system instead of each file.
const MAX_FILE_FLUSHES: usize = 32;
/// The size of the first read of a header.
const HEADER_BYTES: usize = 4096;

/// The parts of the store in a directory.
#[derive(Debug)]
pub struct KeptFiles<'a, F>(pub &'a F, pub &'a Path);

impl<F: FileSystem> KeptFiles<'_, F> {
    pub fn dir(&self) -> PathBuf {
        self.1.join(DIR)
    }

    fn path(&self, id: PartId) -> PathBuf {
        self.dir().join(id.to_string())
    }

    /// Returns whether the store has ever had a part.
    pub fn is_used(&self) -> io::Result<bool> {
        Ok(self.marker()?.is_some())
    }

    /// Fails if the store has lost parts. Its replicas would otherwise take that for retention, and delete them too.
    pub fn check_present(&self, checkpoint: Option<&[u8]>) -> Result<(), OpenError> {
        let reason =
            if checkpoint.is_some_and(|bytes| with_kept_format(bytes) == bytes) && !self.is_used().unwrap_or(true) {
                Some(format!("the directory of kept messages is missing or incomplete; {REMEDY}"))
            } else {
                self.describe_missing().map_err(super::io_error("list the kept messages in", self.1))?
            };
        reason.map_or(Ok(()), |reason| Err(OpenError::Unsupported { path: self.dir(), reason }))
    }

    fn describe_missing(&self) -> io::Result<Option<String>> {
        let Some(marker) = self.marker()? else { return Ok(None) };
        let expected = marker.size()?;
        let found = self.list()?.len() as u64;
        Ok((found < expected)
            .then(|| format!("the store has only {found} of its {expected} files of kept messages; {REMEDY}")))
    }

    fn marker(&self) -> io::Result<Option<F::File>> {
        ignore_not_found(self.0.open(&self.1.join(MARKER), false))
    }

    /// Changes the number of parts that the next start requires.
    fn update_count(&self, update: impl FnOnce(u64) -> u64) -> io::Result<()> {
        let Some(marker) = self.marker()? else { return Ok(()) };
        marker.set_len(update(marker.size()?))?;
        marker.sync_data()
    }

    pub fn mark_used(&self) -> io::Result<()> {
        self.0.create_dir(&self.dir())?;
        self.0.open(&self.1.join(MARKER), true)?;
        self.0.sync_dir(&self.dir())?;
        self.0.sync_dir(self.1)
    }

    pub fn list(&self) -> io::Result<BTreeSet<PartId>> {
        Ok(fs::list(self.0, &self.dir())?.iter().filter_map(|entry| PartId::parse(&entry.name)).collect())
    }

    /// Adds the stored parts to `recovered`, and removes incomplete ones.
    pub fn restore(&self, recovered: &mut RecoveredStore) -> io::Result<Summaries> {
        if !self.is_used()? && self.list()?.is_empty() {
            return Ok(Summaries::default());
        }
        for entry in fs::list(self.0, &self.dir())?.iter().filter(|entry| entry.name.ends_with(TEMPORARY)) {
            self.0.remove(&self.dir().join(&entry.name))?;
        }
        // The previous process may have died before it flushed the directory.
        self.0.sync_dir(&self.dir())?;
        let count = self.list()?.len() as u64;
        self.update_count(|_| count)?;
        Summaries::restore(self, recovered)
    }

    /// Adds the stored parts to `recovered`. Uses no summary, and changes no file.
    pub fn read_headers(&self, recovered: &mut RecoveredStore) -> io::Result<()> {
        let files = fs::list(self.0, &self.dir())?;
        let lens: BTreeMap<_, _> =
            files.iter().filter_map(|file| Some((PartId::parse(&file.name)?, file.len))).collect();
        for (id, len) in lens {
            recovered.restore_part(id, &self.recover_header(id, len)?);
        }
        Ok(())
    }

    /// Reads the header of a part, or returns `None` if it is corrupt.
    pub fn read_header(&self, id: PartId) -> io::Result<Option<Header>> {
        let mut start = self.read_range(id, 0, HEADER_BYTES)?;
        if Header::encoded_len(&start) > start.len() {
            start = self.read_range(id, 0, Header::encoded_len(&start))?;
        }
        Ok(Header::decode(&start))
    }

    /// Returns the header of a part whose file has `len` bytes. Derives it from the records if the file is corrupt.
    pub fn recover_header(&self, id: PartId, len: u64) -> io::Result<Header> {
        match self.read_header(id)? {
            Some(header) if len >= id.len.into() => Ok(header),
            _ => Ok(Header::recover(id, &self.read(id)?)),
        }
    }

    /// Adds the stored parts to `recovered`, and returns a message for each corrupt or missing one.
    pub fn check(&self, recovered: &mut RecoveredStore) -> io::Result<Vec<String>> {
        self.read_headers(recovered)?;
        let corrupt =
            self.list()?.into_iter().filter(|id| !self.read(*id).is_ok_and(|bytes| part::is_intact(*id, &bytes)));
        let remedy = "the broker serves its valid records, and any replica has a copy with the same name";
        let corrupt = corrupt.map(|id| format!("kept/{id} is corrupt; {remedy}"));
        Ok(corrupt.chain(self.describe_missing()?).chain(describe_gaps(recovered)).collect())
    }

    fn read_range(&self, id: PartId, offset: usize, len: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; len.min(id.len as usize)];
        fs::read_or_zeros(&self.0.open(&self.path(id), false)?, &mut bytes, offset as u64)?;
        Ok(bytes)
    }

    pub fn read(&self, id: PartId) -> io::Result<Vec<u8>> {
        self.read_range(id, 0, usize::MAX)
    }

    pub fn load(&self, load: KeptLoad) -> io::Result<Vec<u8>> {
        let file = ignore_not_found(self.0.open(&self.path(load.part), false))?;
        let Some(file) = file else { return Ok(vec![0; load.len]) };
        let read = || {
            let mut bytes = vec![0; load.len];
            fs::read_or_zeros(&file, &mut bytes, load.offset as u64).map(|()| bytes)
        };
        let (Purpose::Key(hash), Some(filter)) = (load.purpose, KeyFilter::new(load.part, load.len)) else {
            return read();
        };
        match filter.may_contain(&file, hash) {
            Some(true) => read(),
            Some(false) => Ok(Vec::new()),
            // The filter is corrupt, or an earlier release wrote the file. If the write fails, the next search repeats it.
            None => read().inspect(|index| _ = filter.write(&file, index)),
        }
    }

    pub fn exists(&self, id: PartId) -> io::Result<bool> {
        Ok(ignore_not_found(self.0.open(&self.path(id), false))?.is_some())
    }

    #[cfg(unix)]
    pub fn put(&self, parts: &[(PartId, Vec<u8>)]) -> io::Result<()> {
        self.put_counting(parts, |_| true)
    }

    /// Writes parts. A new file raises the number that the next start requires only if `is_uncounted` accepts it.
    pub fn put_counting(&self, parts: &[(PartId, Vec<u8>)], is_uncounted: impl Fn(PartId) -> bool) -> io::Result<()> {
        let temporary = |id: &PartId| self.path(*id).with_extension(TEMPORARY);
        let write = || {
            let flushes_each = parts.len() <= MAX_FILE_FLUSHES;
            for (id, bytes) in parts {
                let file = fs::write(self.0, &temporary(id), bytes)?;
                let index = Header::decode(bytes).and_then(|header| bytes.get(header.index)).unwrap_or_default();
                KeyFilter::new(*id, index.len()).map_or(Ok(()), |filter| filter.write(&file, index))?;
                if flushes_each {
                    file.sync_data()?;
                }
            }
            match if flushes_each { Ok(()) } else { self.0.sync_all(&self.dir()) } {
                Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                    parts.iter().try_for_each(|(id, _)| self.0.open(&temporary(id), false)?.sync_data())?;
                }
                result => result?,
            }
            let mut added = 0;
            for (id, _) in parts {
                added += u64::from(!self.exists(*id)? && is_uncounted(*id));
                self.0.rename(&temporary(id), &self.path(*id))?;
            }
            self.0.sync_dir(&self.dir())?;
            self.update_count(|count| count + added)
        };
        write().inspect_err(|_| {
            for (id, _) in parts {
                _ = self.0.remove(&temporary(id));
            }
        })
    }

    /// Moves parts to the store in `dir`.
    pub fn move_to(&self, ids: &[PartId], dir: &Path) -> io::Result<()> {
        let target = KeptFiles(self.0, dir);
        target.mark_used()?;
        self.update_count(|count| count.saturating_sub(ids.len() as u64))?;
        ids.iter().try_for_each(|id| self.0.rename(&self.path(*id), &target.path(*id)))?;
        self.0.sync_dir(&target.dir())
    }

    /// Deletes parts. A crash leaves no gap among those of a topic.
    pub fn delete(&self, ids: &[PartId]) -> io::Result<()> {
        self.update_count(|count| count.saturating_sub(ids.len() as u64))?;
        let mut rest = ids.to_vec();
        while !rest.is_empty() {
            let mut topics = BTreeSet::new();
            for id in rest.extract_if(.., |id| topics.insert(id.topic_hash)) {
                ignore_not_found(self.0.remove(&self.path(id)))?;
            }
            ignore_not_found(self.0.sync_dir(&self.dir()))?;
        }
        Ok(())
    }
}

/// Returns a message for each of the first gaps among the kept messages.
pub fn describe_gaps(recovered: &RecoveredStore) -> impl Iterator<Item = String> {
    recovered.queues.kept.gaps(recovered.first).take(10).map(|(queue, gap)| {
        let first = gap.start;
        let last = gap.end - 1;
        let remedy = "restore the files from a replica or a backup";
        format!("corruption: kept/ lacks the offsets {first}-{last} of queue {queue}, which readers skip; {remedy}")
    })
}
