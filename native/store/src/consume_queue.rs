//! The ConsumeQueue files in `consumequeue/<topic>/<queue>/`. A file's name is the byte offset of its first entry, as
//! 20 digits.
//!
//! As in Apache RocketMQ, a file holds 300,000 entries of 20 bytes. The files are sparse, so a queue with one message
//! uses one block. They are opened on demand, and at most [`MAX_OPEN`] stay open. Separate, Skylark-only files hold a
//! 4-byte checksum for each full page of 512 entries, or 0 if the checksum is unknown. All of this data can be rebuilt
//! from the log (STO-4).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use skylark_store::UnitRun;
use skylark_store::consume_queue::{PAGE, UNIT};
use skylark_store::recovery::{QueueInventory, StaleUnits};

use super::fs::{self, File, FileSystem, ignore_not_found};
use super::queue_ends::{self, QueueEnds};
use super::segments::{is_disk_full, parse_base, segment_name};
use super::topic_dirs::TopicDirs;

/// Number of entries in a file.
const PER_FILE: u64 = 300_000;
/// Size of a ConsumeQueue file, in bytes.
pub const FILE_LEN: u64 = PER_FILE * UNIT as u64;
/// Maximum number of open files.
const MAX_OPEN: usize = 256;
/// If more files than this are dirty, the whole file system is flushed in one call.
const SYNC_ALL_THRESHOLD: usize = 64;

/// The ConsumeQueue files of a store.
#[derive(Debug)]
pub struct ConsumeQueueFiles<F: FileSystem> {
    fs: F,
    dir: PathBuf,
    checksum_dir: PathBuf,
    open: BTreeMap<PathBuf, (Arc<F::File>, u64)>,
    clock: u64,
    /// Files written since the last flush.
    dirty: BTreeSet<PathBuf>,
    /// Directories in which a file or subdirectory was created since the last flush.
    dirty_dirs: BTreeSet<PathBuf>,
    /// Whether the previous process crashed. The files that it created may not be durable, so the first flush covers
    /// the whole file system.
    after_crash: bool,
    ends: QueueEnds,
    topic_dirs: TopicDirs,
}

impl<F: FileSystem> ConsumeQueueFiles<F> {
    /// Creates a handle for the queue files under `dir` and the checksum files under `checksum_dir`. Unless `dir` is
    /// empty, call [`Self::inventory`] before any read or write.
    pub fn new(fs: F, dir: PathBuf, checksum_dir: PathBuf) -> Self {
        let open = BTreeMap::new();
        let dirty = BTreeSet::new();
        let dirty_dirs = BTreeSet::new();
        Self {
            fs,
            dir,
            checksum_dir,
            open,
            clock: 0,
            dirty,
            dirty_dirs,
            after_crash: false,
            ends: QueueEnds::new(),
            topic_dirs: TopicDirs::default(),
        }
    }

    /// Sets whether the previous process may have crashed.
    #[must_use]
    pub fn after_crash(self, after_crash: bool) -> Self {
        Self { after_crash, ..self }
    }

    /// Lists the queues that have files or a recorded end. Names that are not valid topics or queue ids are ignored.
    pub fn inventory(&mut self) -> io::Result<Vec<QueueInventory>> {
        let mut queues = BTreeMap::new();
        self.topic_dirs = TopicDirs::load(&self.fs, &self.dir)?;
        for (topic, dir) in self.topic_dirs.all() {
            let topic_dir = self.dir.join(dir);
            for queue in fs::list(&self.fs, &topic_dir)?.into_iter().filter(|entry| entry.is_dir) {
                let Ok(queue_id) = queue.name.parse() else { continue };
                if let Some((start, end)) = self.extent(&topic_dir.join(&queue.name))? {
                    let units = start / UNIT as u64..end.div_ceil(UNIT as u64);
                    queues.insert((topic.clone(), queue_id), units);
                }
            }
        }
        self.ends = queue_ends::load(&self.fs, &self.dir)?;
        for (queue, (last, _)) in &self.ends {
            let units = queues.entry(queue.clone()).or_insert(*last..*last);
            *units = units.start.min(*last)..units.end.max(last + 1);
        }
        Ok(queues.into_iter().map(|((topic, queue_id), units)| QueueInventory { topic, queue_id, units }).collect())
    }

    /// Removes the files of empty queues, each given by its topic, id and end offset. Skips a queue whose files do not
    /// end at that offset.
    pub fn free<'a>(&mut self, queues: impl Iterator<Item = (&'a str, u32, u64)>) -> io::Result<()> {
        let mut freed = Vec::new();
        for (topic, id, end) in queues {
            if end == 0 || self.topic_dirs.get(topic).is_none() {
                continue;
            }
            let from = (end - 1) / PAGE * PAGE;
            let bytes = self.read(topic, id, from, (end + 1 - from) as usize)?;
            if let Some(last) = bytes.strip_suffix(&[0; UNIT]).and_then(queue_ends::summarize) {
                freed.push(((topic.to_owned(), id), (end - 1, last)));
            }
        }
        if freed.is_empty() {
            return Ok(());
        }
        self.ends.extend(freed.iter().cloned());
        queue_ends::save(&self.fs, &self.dir, &self.ends)?;
        for ((topic, id), _) in freed {
            let dir = self.queue_path(&self.dir, &topic, id)?;
            for (base, _) in self.list_files(&dir)? {
                self.remove(&dir.join(segment_name(base)))?;
            }
            self.remove(&self.queue_path(&self.checksum_dir, &topic, id)?)?;
            // A topic's directories are not empty before its last queue is freed.
            let topic_dir = self.topic_dirs.resolve(&self.fs, &self.dir, &topic)?;
            self.remove_empty_dir(&dir);
            if self.remove_empty_dir(&self.dir.join(&topic_dir)) {
                self.topic_dirs.on_removed(&topic);
            }
            self.remove_empty_dir(&self.checksum_dir.join(&topic_dir));
        }
        Ok(())
    }

    /// Returns whether `dir` was removed.
    fn remove_empty_dir(&mut self, dir: &Path) -> bool {
        let is_removed = self.fs.remove_dir(dir).is_ok();
        if is_removed {
            self.dirty_dirs.remove(dir);
        }
        is_removed
    }

    fn remove(&mut self, path: &Path) -> io::Result<()> {
        self.open.remove(path);
        self.dirty.remove(path);
        ignore_not_found(self.fs.remove(path)).map(drop)
    }

    /// Writes entries and their page checksums.
    pub fn write(&mut self, runs: &[UnitRun]) -> io::Result<()> {
        for run in runs {
            self.topic_dirs.create(&self.fs, &self.dir, &run.topic)?;
            let mut bytes = &run.bytes[..];
            let mut from = run.from;
            while !bytes.is_empty() {
                let len = bytes.len().min((PER_FILE - from % PER_FILE) as usize * UNIT);
                let path = self.path(&run.topic, run.queue_id, from)?;
                self.file(&path)?.write_at(&bytes[..len], from % PER_FILE * UNIT as u64)?;
                self.dirty.insert(path);
                bytes = &bytes[len..];
                from += (len / UNIT) as u64;
            }
            // Write the checksums of consecutive pages in one call.
            for pages in run.checksums.chunk_by(|a, b| a.0 + 1 == b.0) {
                let path = self.queue_path(&self.checksum_dir, &run.topic, run.queue_id)?;
                let bytes: Vec<u8> = pages.iter().flat_map(|(_, checksum)| checksum.to_be_bytes()).collect();
                self.file(&path)?.write_at(&bytes, pages[0].0 * 4)?;
                self.dirty.insert(path);
            }
        }
        Ok(())
    }

    /// Returns the stored checksum of a full page, or `None` if none is stored.
    pub fn page_checksum(&mut self, topic: &str, queue_id: u32, page: u64) -> io::Result<Option<u32>> {
        let mut checksum = [0; 4];
        if let Some(file) = self.existing_file(&self.queue_path(&self.checksum_dir, topic, queue_id)?)? {
            fs::read_or_zeros(&*file, &mut checksum, page * 4)?;
        }
        Ok(Some(u32::from_be_bytes(checksum)).filter(|checksum| *checksum != 0))
    }

    /// Reads `count` entries. Unwritten entries read as zeros.
    pub fn read(&mut self, topic: &str, queue_id: u32, from: u64, count: usize) -> io::Result<Vec<u8>> {
        let mut out = vec![0; count * UNIT];
        let mut done = 0;
        let mut next = from;
        while done < out.len() {
            let len = (out.len() - done).min((PER_FILE - next % PER_FILE) as usize * UNIT);
            let path = self.path(topic, queue_id, next)?;
            if let Some(file) = self.existing_file(&path)? {
                fs::read_or_zeros(&*file, &mut out[done..done + len], next % PER_FILE * UNIT as u64)?;
            }
            done += len;
            next += (len / UNIT) as u64;
        }
        if let Some((last, unit)) = self.ends.get(&(topic.to_owned(), queue_id))
            && let Some(slot) = last.checked_sub(from).and_then(|at| out.as_chunks_mut().0.get_mut(at as usize))
            && *slot == [0; UNIT]
        {
            *slot = unit.encode();
        }
        Ok(out)
    }

    /// Overwrites the ConsumeQueue entries in `stale` with zeros. The log has no records for these entries.
    pub fn clear(&mut self, stale: &StaleUnits) -> io::Result<()> {
        let queue = (stale.topic.clone(), stale.queue_id);
        if self.ends.get(&queue).is_some_and(|(last, _)| stale.units.contains(last)) {
            self.ends.remove(&queue);
            // A store must open on a full disk. A stale end only causes another rebuild.
            queue_ends::save(&self.fs, &self.dir, &self.ends)
                .or_else(|error| if is_disk_full(&error) { Ok(()) } else { Err(error) })?;
        }
        let mut next = stale.units.start;
        while next < stale.units.end {
            let stop = stale.units.end.min((next / PER_FILE + 1) * PER_FILE);
            let path = self.path(&stale.topic, stale.queue_id, next)?;
            if let Some(file) = self.existing_file(&path)? {
                let from = next % PER_FILE * UNIT as u64;
                let to = (stop - next / PER_FILE * PER_FILE) * UNIT as u64;
                if fs::has_data(&*file, from, to).unwrap_or(true) {
                    file.zero(from, to - from)?;
                    self.dirty.insert(path);
                }
            }
            next = stop;
        }
        Ok(())
    }

    /// Makes all writes since the last flush durable.
    pub fn flush(&mut self) -> io::Result<()> {
        let sync_all = core::mem::take(&mut self.after_crash) || self.dirty.len() > SYNC_ALL_THRESHOLD;
        let is_durable = sync_all && self.fs.sync_all(&self.dir).is_ok()
            || self.fs.sync_batch(self.dirty.iter().chain(&self.dirty_dirs).map(PathBuf::as_path))?;
        if !is_durable {
            let dirty: Vec<_> = self.dirty.iter().cloned().collect();
            dirty.iter().try_for_each(|path| self.file(path)?.sync_data())?;
            self.dirty_dirs.iter().try_for_each(|dir| self.fs.sync_dir(dir))?;
        }
        self.dirty.clear();
        self.dirty_dirs.clear();
        Ok(())
    }

    /// Deletes the files that hold only entries below offset `min`. The whole page that contains `min` is kept, because
    /// the page checksum covers all of its entries. The newest file is kept, because the Java broker reads the queue's
    /// end offset from it.
    pub fn delete_below(&mut self, topic: &str, queue_id: u32, min: u64) -> io::Result<()> {
        let first_retained = min / PAGE * PAGE / PER_FILE * FILE_LEN;
        let newest = self.path(topic, queue_id, min)?;
        let Some(dir) = newest.parent().filter(|_| first_retained > 0) else { return Ok(()) };
        let mut files = self.list_files(dir)?;
        files.pop();
        files.retain(|(base, _)| *base < first_retained);
        for (base, _) in &files {
            self.remove(&dir.join(segment_name(*base)))?;
        }
        if files.is_empty() { Ok(()) } else { self.fs.sync_dir(dir) }
    }

    /// Returns the path for a queue under `dir`, which is the queue directory or the checksum directory.
    fn queue_path(&self, dir: &Path, topic: &str, queue_id: u32) -> io::Result<PathBuf> {
        Ok(dir.join(self.topic_dirs.resolve(&self.fs, &self.dir, topic)?).join(queue_id.to_string()))
    }

    fn path(&self, topic: &str, queue_id: u32, unit: u64) -> io::Result<PathBuf> {
        Ok(self.queue_path(&self.dir, topic, queue_id)?.join(segment_name(unit / PER_FILE * FILE_LEN)))
    }

    /// Opens a file, or returns `None` if it does not exist.
    fn existing_file(&mut self, path: &Path) -> io::Result<Option<Arc<F::File>>> {
        if let Some(file) = self.cached_file(path) {
            return Ok(Some(file));
        }
        let Some(file) = ignore_not_found(self.fs.open(path, false))? else { return Ok(None) };
        // A crash can leave an empty file, and a write gives a file its length only if it is not cached.
        Ok((file.size()? > 0).then(|| self.cache(path, file)))
    }

    /// Opens a file, creating it if necessary.
    fn file(&mut self, path: &Path) -> io::Result<Arc<F::File>> {
        if let Some(file) = self.cached_file(path) {
            return Ok(file);
        }
        let file = if let Some(file) = ignore_not_found(self.fs.open(path, true))? {
            file
        } else {
            path.parent().map_or(Ok(()), |dir| self.fs.create_dir(dir))?;
            // `create_dir` may also have created missing ancestors. Mark the three levels above the file's directory as
            // dirty, so that the next flush makes the new directories durable.
            self.dirty_dirs.extend(path.ancestors().skip(2).take(3).map(Path::to_owned));
            self.fs.open(path, true)?
        };
        if file.size()? == 0 {
            if path.starts_with(&self.dir) {
                file.set_len(FILE_LEN)?;
            }
            self.dirty_dirs.extend(path.parent().map(Path::to_owned));
        }
        Ok(self.cache(path, file))
    }

    fn cached_file(&mut self, path: &Path) -> Option<Arc<F::File>> {
        self.clock += 1;
        let (file, used) = self.open.get_mut(path)?;
        *used = self.clock;
        Some(file.clone())
    }

    /// Caches an open file, evicting the least recently used one if necessary.
    fn cache(&mut self, path: &Path, file: F::File) -> Arc<F::File> {
        if self.open.len() >= MAX_OPEN.min(self.fs.max_cached_files())
            && let Some(oldest) = self.open.iter().min_by_key(|(_, (_, used))| *used).map(|(path, _)| path.clone())
        {
            self.open.remove(&oldest);
        }
        let file = Arc::new(file);
        self.open.insert(path.to_owned(), (file.clone(), self.clock));
        file
    }

    /// Returns the starting byte offset and the length of each file of a queue, in order. The list is empty if the
    /// directory does not exist.
    fn list_files(&self, queue_dir: &Path) -> io::Result<Vec<(u64, u64)>> {
        let files = fs::list(&self.fs, queue_dir)?.into_iter().filter(|entry| !entry.is_dir);
        Ok(files
            .filter_map(|entry| Some((parse_base(&entry.name).filter(|base| base % FILE_LEN == 0)?, entry.len)))
            .collect())
    }

    /// Returns the byte range, across all files of a queue, that may hold entries.
    fn extent(&self, queue_dir: &Path) -> io::Result<Option<(u64, u64)>> {
        let files = self.list_files(queue_dir)?;
        if let Some((base, len)) = files.iter().find(|(_, len)| *len != 0 && *len != FILE_LEN) {
            let message = format!(
                "{} has {len} bytes, but Skylark supports only consume queue files of {FILE_LEN} bytes (Apache RocketMQ's default mappedFileSizeConsumeQueue); move the consumequeue directory out of the store, and the broker will rebuild it from the log",
                queue_dir.join(segment_name(*base)).display()
            );
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        let data = |(base, len): (u64, u64)| -> io::Result<Option<(u64, u64)>> {
            let data = self.fs.open(&queue_dir.join(segment_name(base)), false)?.data_range(len);
            Ok(data.map(|(start, end)| (base + start, base + end)))
        };
        for (index, first) in files.iter().enumerate() {
            let Some((start, mut end)) = data(*first)? else { continue };
            for last in files[index + 1..].iter().rev() {
                if let Some((_, last)) = data(*last)? {
                    end = last;
                    break;
                }
            }
            return Ok(Some((start, end)));
        }
        Ok(None)
    }
}
