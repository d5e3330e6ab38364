//! The files of the light index, in `skylark/light/`. Each file holds one index segment and is named after the index
//! position of its first byte. The directory is created with the first light queue.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use skylark_store::consume_queue::rebuild::walk_log;
use skylark_store::light::block::MAX_BLOCK;
use skylark_store::light::replay::Scan;
use skylark_store::light::seek::{LightLoad, LogScan, Page, Seek, Walk};
use skylark_store::light::{LightCheckpoint, LightWrite, segment_size};

use super::Shared;
use super::fs::{self, File as _, FileSystem, ignore_not_found};
use super::segments::{parse_base, segment_name};

/// The directory of the light index, relative to the store directory.
pub const DIR: &str = "skylark/light";
/// Maximum number of open files.
const MAX_OPEN: usize = 64;

/// The light index of a store.
#[derive(Debug)]
pub struct LightFiles<F: FileSystem> {
    fs: F,
    dir: PathBuf,
    segment: u64,
    open: BTreeMap<u64, F::File>,
    /// The segments that were written since the last flush.
    dirty: BTreeSet<u64>,
    /// The newest segment whose directory entry is known to be durable.
    linked: Option<u64>,
    /// The position below which this process has deleted the index.
    deleted: u64,
}

impl<F: FileSystem> LightFiles<F> {
    /// Creates a handle for the store in `store_dir`, whose log has segments of `log_segment` bytes.
    pub fn new(fs: F, store_dir: &Path, log_segment: u64) -> Self {
        let dir = store_dir.join(DIR);
        let segment = segment_size(log_segment);
        Self { fs, dir, segment, open: BTreeMap::new(), dirty: BTreeSet::new(), linked: None, deleted: 0 }
    }

    /// Returns the position and the length of each file, in order.
    fn list(&self) -> io::Result<Vec<(u64, u64)>> {
        let files = fs::list(&self.fs, &self.dir)?.into_iter().filter(|entry| !entry.is_dir);
        Ok(files
            .filter_map(|entry| Some((parse_base(&entry.name).filter(|base| *base < 1 << 62)?, entry.len)))
            .collect())
    }

    /// Returns the range of index positions that the files cover.
    pub fn extent(&self) -> io::Result<Range<u64>> {
        let files = self.list()?;
        Ok(files.first().zip(files.last()).map_or(0..0, |((first, _), (last, len))| *first..last + len))
    }

    fn file(&mut self, base: u64, create: bool) -> io::Result<&F::File> {
        if !self.open.contains_key(&base) {
            if create {
                self.fs.create_dir(&self.dir)?;
            }
            let file = self.fs.open(&self.dir.join(segment_name(base)), create)?;
            if self.open.len() >= MAX_OPEN.min(self.fs.max_cached_files()) {
                self.open.pop_first();
            }
            self.open.insert(base, file);
        }
        Ok(&self.open[&base])
    }

    /// Splits `len` bytes at `at` into one part per segment: its base, its offset there, and its range in the bytes.
    fn parts(&self, at: u64, len: usize) -> impl Iterator<Item = (u64, u64, Range<usize>)> + use<F> {
        let segment = self.segment;
        let mut done = 0;
        std::iter::from_fn(move || {
            let position = at + done as u64;
            let from = done;
            let offset = position % segment;
            done = len.min(done + (segment - offset) as usize);
            (from < len).then_some((position - offset, offset, from..done))
        })
    }

    /// Applies a write without flushing it. The deletion comes first, because it may free the space for the bytes.
    pub fn write(&mut self, write: &LightWrite) -> io::Result<()> {
        if write.delete_below > 0 {
            self.deleted = write.delete_below;
            for (base, _) in self.list()?.into_iter().filter(|(base, _)| *base < write.delete_below) {
                self.open.remove(&base);
                self.dirty.remove(&base);
                ignore_not_found(self.fs.remove(&self.dir.join(segment_name(base))))?;
            }
        }
        for (base, offset, part) in self.parts(write.at, write.bytes.len()) {
            self.file(base, true)?.write_at(&write.bytes[part], offset)?;
            self.dirty.insert(base);
        }
        Ok(())
    }

    /// Makes all writes since the last flush durable.
    pub fn flush(&mut self) -> io::Result<()> {
        let Some(newest) = self.dirty.last().copied() else { return Ok(()) };
        for base in self.dirty.clone() {
            self.file(base, false)?.sync_data()?;
        }
        if self.linked != Some(newest) {
            self.dir.ancestors().take(3).try_for_each(|dir| self.fs.sync_dir(dir))?;
            self.linked = Some(newest);
        }
        self.dirty.clear();
        Ok(())
    }

    /// Reads `len` bytes at `at`. Bytes that no file holds read as zeros.
    pub fn read(&mut self, at: u64, len: usize) -> io::Result<Vec<u8>> {
        let mut out = vec![0; len];
        for (base, offset, part) in self.parts(at, len) {
            if let Some(file) = ignore_not_found(self.file(base, false))? {
                fs::read_or_zeros(file, &mut out[part], offset)?;
            }
        }
        Ok(out)
    }

    /// Answers a seek from the index. On failure, returns the position of the block that is corrupt or unreadable.
    fn walk(&mut self, seek: &Seek) -> Result<Page, u64> {
        // Retention may have deleted more of the index since the broker issued the seek.
        let seek = Seek { index_start: seek.index_start.max(self.deleted), ..seek.clone() };
        let mut walk = Walk::new(&seek);
        while let Some(at) = walk.next_block() {
            if !self.read(at, MAX_BLOCK).is_ok_and(|bytes| walk.handle_block(&bytes)) {
                return Err(at);
            }
        }
        Ok(walk.finish())
    }

    /// Verifies every block that `checkpoint` covers. Returns a message if one is invalid.
    pub fn check(&mut self, checkpoint: LightCheckpoint) -> Option<String> {
        let mut scan = Scan(checkpoint.start.min(checkpoint.replay_from)..checkpoint.end);
        while let Some((at, len)) = scan.next_read() {
            if let Some(invalid) = scan.handle_read(self.read(at, len).ok().as_deref(), &mut |_, _| ()) {
                let offset = invalid % self.segment;
                return Some(format!(
                    "{DIR}/{} has no valid block at offset {offset}; delete the checkpoint file and the broker will rebuild the light index",
                    segment_name(invalid - offset)
                ));
            }
        }
        None
    }
}

/// Loads light index data. If a seek finds a corrupt block, it reads the entries from the log instead (STO-4).
pub fn load<F: FileSystem>(shared: &Shared<F>, load: &LightLoad) -> io::Result<Vec<u8>> {
    let mut files = shared.light();
    let seek = match load {
        LightLoad::Bytes { at, len } => return files.read(*at, *len),
        LightLoad::Seek(seek) => seek,
    };
    let position = match files.walk(seek) {
        Ok(page) => return Ok(page.encode()),
        Err(position) => position,
    };
    drop(files);
    tracing::warn!(
        queue = seek.name,
        position,
        "the light index is corrupt; reading from the commit log instead, which is slow; restart the broker to rebuild the index"
    );
    let mut scan = LogScan::new(seek);
    let range = seek.log.0.max(shared.log.first())..seek.log.1.plus(1);
    walk_log(shared.log.size(), range, &mut |at, out| shared.log.load(at, out), |record| scan.handle_record(record));
    Ok(scan.finish().encode())
}
