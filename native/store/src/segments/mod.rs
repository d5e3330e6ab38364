//! The log segment files in `commitlog/`. A file's name is the position of its first byte, as 20 digits.
//!
//! Each file is created at its full length, because the Java broker rejects a file of any other length. Blocks are
//! preallocated ahead of the end of the log, so a write never fails for lack of space (STO-1). Batches are written with
//! `pwrite`, and reads return zero-copy slices.
//!
//! Invariant: a read never serves an unverified record. Records that this process wrote or scanned during recovery
//! count as verified. Older records are verified on first read, outside the broker's lock.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use skylark_core::ids::LogPos;
use skylark_core::planted::{Bug, planted};
use skylark_core::record::{self, ScanResult};
use skylark_core::time::Unix;
use skylark_store::trailer::{self, TRAILER_LEN};
use skylark_store::{CacheMiss, Capacity, ReadResult};

use super::Shortage;
use super::fs::{self, File, FileSystem, ignore_not_found};

mod fetch;

/// Minimum size of a preallocation, in bytes.
///
/// A preallocation blocks writes to the same file, for up to 0.2 s on a busy disk. The store therefore preallocates
/// more at a time as the log grows, until it allocates each segment whole before the first write. Beyond this minimum,
/// it never takes more than one eighth of the free space at once.
const ALLOC_STEP: u64 = 16 << 20;
/// Preallocation size in bytes if the disk has no space for [`ALLOC_STEP`], or if the store writes zeros. Flushes of the log
/// wait behind the zeros, so a larger step stalls sends. A smaller one costs throughput.
const SMALL_STEP: u64 = 1 << 20;
/// Size of one prefetch into the page cache, in bytes. The store prefetches aligned blocks of this size, and stays two
/// blocks ahead of the write position.
const PREFETCH: u64 = 4 << 20;
/// Minimum size of a write that triggers a prefetch, in bytes. Prefetching makes the kernel cache the file in large
/// folios (groups of pages), and small writes into large folios are slow.
const LARGE_WRITE: usize = 8 << 10;
/// The average size of a flush above which preallocation writes no zeros, in bytes. Such a flush hardly notices a journal
/// commit, and the zeros would take half of the disk's bandwidth.
const LARGE_FLUSH: u64 = 192 << 10;
/// Size of a sequential read, in bytes.
const READ_SIZE: usize = 1 << 20;
/// Maximum size in bytes of a record that is loaded by position alone, without a known length.
const MAX_RECORD_SIZE: usize = 16 << 20;
#[derive(Debug)]
struct Segment<T> {
    file: T,
    dirty: AtomicBool,
}

/// Caches the results of checking old records, which the store does when they are first read. Holds the valid ranges
/// and the positions of corrupt records. Covers only the log below `Segments::verified_from`.
#[derive(Debug, Default)]
struct VerifiedRanges {
    ranges: BTreeMap<u64, u64>,
    corrupt: BTreeSet<u64>,
}

/// The segment files of a log.
#[derive(Debug)]
pub struct Segments<F: FileSystem> {
    fs: F,
    dir: PathBuf,
    size: u64,
    files: RwLock<BTreeMap<u64, Arc<Segment<F::File>>>>,
    /// Whether preallocation writes zeros. Without this, the file system marks the allocated blocks as unwritten, so
    /// flushing the first write to them also needs a journal commit, which costs more than the data itself.
    zero_fill: bool,
    /// The bytes written since the last flush, and their moving average at the recent flushes.
    unflushed_bytes: AtomicU64,
    bytes_per_flush: AtomicU64,
    /// The log position up to which disk blocks are preallocated. Starts at the end of the recovered log.
    allocated: AtomicU64,
    /// A position after which the log has no long padding. Preallocations grow with the distance from it.
    dense_from: AtomicU64,
    full: AtomicBool,
    shortage: Mutex<Option<Shortage>>,
    growing: Mutex<()>,
    flushing: Mutex<()>,
    /// The log position just after the highest byte written so far.
    write_end: Mutex<u64>,
    /// Log data from this position onward needs no verification on read, because recovery scanned it or this process
    /// wrote it. The ranges in `corrupt` are the exception.
    verified_from: u64,
    corrupt: RwLock<Vec<Range<u64>>>,
    verified: Mutex<VerifiedRanges>,
}

/// Returns the guard even if the lock is poisoned. This is safe because no lock is held across a call that can panic
/// with the state half updated.
fn unpoison<T>(lock: Result<T, PoisonError<T>>) -> T {
    lock.unwrap_or_else(PoisonError::into_inner)
}

impl<F: FileSystem> Segments<F> {
    /// Opens the segments in `dir` that start at the log positions in `starts`. Each file has `size` bytes and starts
    /// at a multiple of `size`.
    pub fn open(fs: F, dir: PathBuf, size: u64, starts: &[u64], zero_fill: bool) -> io::Result<Self> {
        let mut segments = BTreeMap::new();
        for base in starts {
            let file = fs.open(&dir.join(segment_name(*base)), false)?;
            segments.insert(base / size, Arc::new(Segment::new(file)));
        }
        Ok(Self {
            fs,
            dir,
            size,
            zero_fill,
            files: RwLock::new(segments),
            unflushed_bytes: AtomicU64::new(0),
            bytes_per_flush: AtomicU64::new(0),
            allocated: AtomicU64::new(0),
            dense_from: AtomicU64::new(0),
            full: AtomicBool::new(false),
            shortage: Mutex::new(None),
            growing: Mutex::new(()),
            flushing: Mutex::new(()),
            write_end: Mutex::new(0),
            verified_from: 0,
            corrupt: RwLock::default(),
            verified: Mutex::default(),
        })
    }

    /// Returns the log range that may contain data. It starts at the first segment, and the files hold only zeros after
    /// its end.
    pub fn extent(&self) -> Range<LogPos> {
        let segments = unpoison(self.files.read());
        let first = segments.keys().next().map_or(0, |index| index * self.size);
        let data = |index: &u64, file: &F::File| Some(index * self.size + file.data_range(self.size)?.1);
        let end = segments.iter().rev().find_map(|(index, segment)| data(index, &segment.file)).unwrap_or(first);
        LogPos(first)..LogPos(end)
    }

    /// If the segment that contains `at` is missing, removes the later segments, unless one of them starts with a record.
    /// A preallocated segment could otherwise become the start of the log, as if retention had deleted the rest.
    pub fn remove_unused_after_gap(&mut self, at: LogPos) -> io::Result<()> {
        let segments = unpoison(self.files.get_mut());
        let gap = at.0 / self.size;
        if segments.range(gap..).next().is_none_or(|(index, _)| *index == gap) {
            return Ok(());
        }
        let mut bytes = vec![0; MAX_RECORD_SIZE.min(self.size as usize)];
        for (index, segment) in segments.range(gap..) {
            fs::read_or_zeros(&segment.file, &mut bytes, 0)?;
            if let ScanResult::Record(_) = record::scan(&bytes, LogPos(index * self.size)) {
                return Ok(());
            }
        }
        for index in segments.split_off(&gap).into_keys() {
            self.fs.remove(&self.dir.join(segment_name(index * self.size)))?;
        }
        self.fs.sync_dir(&self.dir)
    }

    /// Applies the result of recovery. The log ends at `end`. Records from `scanned_from` onward count as verified,
    /// except those in the `corrupt` ranges.
    pub fn on_recovered(&mut self, end: LogPos, scanned_from: LogPos, corrupt: Vec<Range<u64>>) {
        self.allocated = AtomicU64::new(end.0);
        self.dense_from = AtomicU64::new(end.0 - end.0 % self.size);
        self.verified_from = scanned_from.0;
        self.corrupt = RwLock::new(corrupt);
    }

    fn segment(&self, at: LogPos) -> Option<Arc<Segment<F::File>>> {
        unpoison(self.files.read()).get(&(at.0 / self.size)).cloned()
    }

    fn file_range(&self, at: LogPos, len: u64) -> Option<Range<u64>> {
        let start = at.0 % self.size;
        let end = start.checked_add(len)?;
        (end <= self.size).then_some(start..end)
    }

    /// Returns the segment size in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Returns the start of the log.
    pub fn first(&self) -> LogPos {
        LogPos(unpoison(self.files.read()).keys().next().map_or(0, |index| index * self.size))
    }

    /// Returns the first known corrupt range that ends after `at`. Only ranges that recovery reported are considered.
    /// Returns an empty range at `u64::MAX` if there is none.
    pub fn next_corrupt(&self, at: LogPos) -> Range<u64> {
        let corrupt = unpoison(self.corrupt.read());
        let after = corrupt.iter().filter(|bad| bad.end > at.0).min_by_key(|bad| bad.start);
        after.cloned().unwrap_or(u64::MAX..u64::MAX)
    }

    /// Copies log bytes into `out` without verifying them. Unwritten bytes read as zeros.
    pub fn load(&self, at: LogPos, out: &mut [u8]) -> io::Result<()> {
        let missing = || {
            io::Error::new(
                io::ErrorKind::NotFound,
                format!("log segment {} does not exist", segment_name(at.0 - at.0 % self.size)),
            )
        };
        let segment = self.segment(at).ok_or_else(missing)?;
        fs::read_or_zeros(&segment.file, out, at.0 % self.size)
    }

    /// Returns whether the page cache has all of a range within one segment.
    #[cfg(unix)]
    pub fn is_cached(&self, at: LogPos, len: u64) -> bool {
        self.segment(at)
            .zip(self.file_range(at, len))
            .is_some_and(|(segment, range)| segment.file.cached_len(range) == len)
    }

    /// Lets a range leave the page cache, so that a bulk transfer does not displace what consumers read.
    #[cfg(unix)]
    pub fn evict(&self, range: Range<LogPos>) {
        let indexes = range.start.0 / self.size..range.end.0.div_ceil(self.size);
        for (index, segment) in unpoison(self.files.read()).range(indexes) {
            let base = index * self.size;
            segment.file.evict(range.start.0.saturating_sub(base)..(range.end.0 - base).min(self.size));
        }
    }

    /// Returns `len` log bytes at `at`. Returns a cache miss if the checksums of the records in that range must be
    /// verified first, or if the bytes are not in memory.
    pub fn read(&self, at: LogPos, len: usize) -> ReadResult<<F::File as File>::Slice> {
        let (Some(segment), Some(range)) = (self.segment(at), self.file_range(at, len as u64)) else {
            return self.no_segment(at);
        };
        if at.0 < self.verified_from {
            let verified = unpoison(self.verified.lock());
            if verified.corrupt.contains(&at.0) {
                return ReadResult::Corrupt;
            }
            let preceding = verified.ranges.range(..=at.0).next_back();
            if preceding.is_none_or(|(_, end)| at.0 + len as u64 > *end) {
                return ReadResult::Missing(CacheMiss::Log { at, len });
            }
        } else if unpoison(self.corrupt.read()).iter().any(|bad| bad.start < at.0 + len as u64 && at.0 < bad.end) {
            return ReadResult::Corrupt;
        }
        if segment.file.cached_len(range.clone()) < len as u64 {
            return ReadResult::Missing(CacheMiss::Log { at, len });
        }
        match segment.file.slice(range) {
            Ok(slice) => ReadResult::Ready(slice),
            Err(error) => {
                tracing::error!(%error, position = at.0, "failed to read a log segment");
                ReadResult::Corrupt
            }
        }
    }

    /// Like [`Self::verified_len`], but also stops at the first byte that is not in memory.
    pub fn readable_len(&self, at: LogPos, max: usize) -> usize {
        let from = at.0 % self.size;
        let len = self.verified_len(at, max.min(MAX_RECORD_SIZE));
        self.segment(at).map_or(len, |segment| segment.file.cached_len(from..from + len as u64) as usize)
    }

    /// Returns how many contiguous bytes starting at `at` can be read without checking their record checksums first.
    /// The count is at most `max` and stops at the end of the segment.
    fn verified_len(&self, at: LogPos, max: usize) -> usize {
        let end = (at.0 + max as u64).min(at.0 - at.0 % self.size + self.size);
        let verified = if at.0 < self.verified_from {
            let verified = unpoison(self.verified.lock());
            verified.ranges.range(..=at.0).next_back().map_or(at.0, |(_, end)| *end)
        } else {
            let corrupt = unpoison(self.corrupt.read());
            corrupt.iter().filter(|bad| bad.end > at.0).map(|bad| bad.start).min().unwrap_or(end)
        };
        verified.min(end).saturating_sub(at.0) as usize
    }

    /// Returns the result of reading a position that has no segment file.
    fn no_segment<L>(&self, at: LogPos) -> ReadResult<L> {
        let segments = unpoison(self.files.read());
        if segments.keys().next().is_some_and(|first| at.0 < first * self.size) {
            ReadResult::Trimmed
        } else {
            ReadResult::Corrupt
        }
    }

    /// Returns the start position and modification time of each segment.
    pub fn modified(&self) -> io::Result<Vec<(LogPos, Unix)>> {
        let segments = unpoison(self.files.read());
        let is_segment = |base: &u64| base.is_multiple_of(self.size) && segments.contains_key(&(base / self.size));
        let parse = |entry: fs::DirEntry| Some((LogPos(parse_base(&entry.name).filter(is_segment)?), entry.modified));
        Ok(fs::list(&self.fs, &self.dir)?.into_iter().filter_map(parse).collect())
    }

    /// Deletes the segments below `new_start`, oldest first and each durably before the next. The newest segment is
    /// always kept.
    pub fn delete_below(&self, new_start: LogPos) -> io::Result<()> {
        loop {
            let index = {
                let segments = unpoison(self.files.read());
                match segments.keys().next() {
                    Some(index) if (index + 1) * self.size <= new_start.0 && segments.len() > 1 => *index,
                    _ => return Ok(()),
                }
            };
            ignore_not_found(self.fs.remove(&self.dir.join(segment_name(index * self.size))))?;
            self.fs.sync_dir(&self.dir)?;
            // From here on, reads of this segment return `Trimmed`. Slices that readers already hold stay valid.
            let segment = unpoison(self.files.write()).remove(&index);
            // Closing the file frees its blocks, which is slow, so it must not happen under the lock.
            drop(segment);
        }
    }

    /// Closes the segments that end at or below `position`, without deleting them.
    #[cfg(unix)]
    pub fn close_below(&self, position: LogPos) {
        unpoison(self.files.write()).retain(|index, _| *index >= position.0 / self.size);
    }

    /// Returns the disk space that preallocation up to `end` still needs, in whole steps.
    #[cfg(unix)]
    pub fn unallocated_bytes(&self, end: LogPos) -> u64 {
        let bytes = end.0.saturating_sub(self.allocated.load(Ordering::Acquire));
        bytes.checked_next_multiple_of(ALLOC_STEP.min(self.size)).unwrap_or(u64::MAX)
    }

    /// Returns whether preallocation fills the new log space with zeros and flushes them.
    pub fn writes_zeros(&self) -> bool {
        self.zero_fill
    }

    /// Returns whether the log can grow to `end`.
    pub fn capacity(&self, end: LogPos) -> Capacity {
        if end.0 <= self.allocated.load(Ordering::Acquire) {
            Capacity::Ready
        } else if self.is_full() {
            Capacity::Full
        } else {
            Capacity::Preallocating
        }
    }

    /// Returns whether the last preallocation failed.
    pub fn is_full(&self) -> bool {
        self.full.load(Ordering::Acquire)
    }

    /// Returns the shortage that made the last preallocation fail.
    pub fn shortage(&self) -> Option<Shortage> {
        *unpoison(self.shortage.lock())
    }

    /// Makes preallocation continue at `from`, because the log is padded up to there.
    pub fn skip_to(&self, from: LogPos) {
        let _growing = unpoison(self.growing.lock());
        self.allocated.fetch_max(from.0, Ordering::AcqRel);
        self.dense_from.fetch_max(from.0, Ordering::AcqRel);
    }

    /// Preallocates disk blocks at least up to log position `end`, and leaves `keep_free` bytes of the disk.
    pub fn preallocate(&self, end: LogPos, keep_free: u64) -> io::Result<()> {
        self.allocate(end, self.zero_fill && !self.has_large_flushes(), keep_free)
    }

    fn has_large_flushes(&self) -> bool {
        self.bytes_per_flush.load(Ordering::Relaxed) >= LARGE_FLUSH
    }

    /// Like [`Segments::preallocate`], but skips zero-filling to keep startup fast.
    pub fn preallocate_first(&self, end: LogPos) -> io::Result<()> {
        self.allocate(end, false, 0)
    }

    fn allocate(&self, end: LogPos, zero_fill: bool, keep_free: u64) -> io::Result<()> {
        let _growing = unpoison(self.growing.lock());
        let result = self.grow(end.0, zero_fill, keep_free);
        *unpoison(self.shortage.lock()) = result.as_ref().err().and_then(Shortage::of);
        self.full.store(result.is_err(), Ordering::Release);
        result
    }

    /// Allocates blocks up to log position `end`, creating segment files as needed.
    ///
    /// Do not move zero-filling to the thread that handles sends: that reduced send throughput by 28% in benchmarks.
    fn grow(&self, end: u64, zero_fill: bool, keep_free: u64) -> io::Result<()> {
        loop {
            let from = self.allocated.load(Ordering::Acquire);
            if from >= end {
                return Ok(());
            }
            let segment = self.segment_or_new(from)?;
            let start = from % self.size;
            let step = |size: u64| ((start / size + 1) * size).min(self.size) - start;
            let short = step(SMALL_STEP);
            let long = if self.zero_fill {
                // A small step also bounds the space that small flushes later find without zeros.
                if !zero_fill && self.has_large_flushes() { step(ALLOC_STEP) } else { short }
            } else {
                let spare = self.fs.space(&self.dir).map_or(0, |space| space.free / 8);
                let dense = from.saturating_sub(self.first().0.max(self.dense_from.load(Ordering::Acquire)));
                let scaled = dense.min(spare) / ALLOC_STEP * ALLOC_STEP;
                scaled.clamp(step(ALLOC_STEP), self.size - start)
            };
            // Allocating disk blocks stalls writes to the file. An allocation that overlaps a large flush lasts as long
            // as that flush, so take the flush lock to prevent the overlap. The lock costs little. While the allocation
            // waits for it, sends use the remaining preallocated space. While the allocation holds it, a flush waits
            // only briefly.
            let flush_guard = (start > 0 && !self.zero_fill).then(|| unpoison(self.flushing.lock()));
            let allocate = |len: u64| {
                if keep_free > 0 && self.fs.space(&self.dir).is_ok_and(|space| space.free < keep_free + len) {
                    return Err(io::ErrorKind::StorageFull.into());
                }
                segment.file.allocate(start, len)
            };
            let len = match allocate(long) {
                Err(error) if is_disk_full(&error) && short < long => {
                    allocate(short)?;
                    short
                }
                other => other.map(|()| long)?,
            };
            drop(flush_guard);
            segment.dirty.store(true, Ordering::Release);
            // Write the zeros through a separate file handle. The kernel reports a writeback error once per handle, so
            // flushing them through the log's handle could consume an error that the log's own flush must report
            // (DUR-5).
            if zero_fill {
                let file = self.fs.open(&self.dir.join(segment_name(from - start)), false)?;
                fs::write_zeros(&file, start, len)?;
                file.sync_data()?;
            }
            self.allocated.store(from + len, Ordering::Release);
        }
    }

    fn segment_or_new(&self, at: u64) -> io::Result<Arc<Segment<F::File>>> {
        if let Some(segment) = self.segment(LogPos(at)) {
            return Ok(segment);
        }
        let base = at - at % self.size;
        let file = self.fs.open(&self.dir.join(segment_name(base)), true)?;
        file.set_len(self.size)?;
        file.sync_data()?;
        if !planted(Bug::SegmentWithoutName) {
            self.fs.sync_dir(&self.dir)?;
        }
        let segment = Arc::new(Segment::new(file));
        unpoison(self.files.write()).insert(base / self.size, segment.clone());
        Ok(segment)
    }

    /// Writes a batch of records, which must be within the preallocated part of one segment.
    ///
    /// If the batch is the last in the log so far, also writes a flush trailer after it. The trailer is a small marker
    /// that tells recovery that the log is durable up to `flushed`. It is temporarily appended to `bytes`.
    ///
    /// This uses `pwrite`. Writing through a memory mapping would raise send throughput by 2 to 14%, but a disk error
    /// would then kill the process with SIGBUS.
    pub fn write(&self, at: LogPos, bytes: &mut Vec<u8>, flushed: LogPos) -> io::Result<()> {
        let outside = || {
            io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("cannot write to the log at offset {}: no segment file is allocated there", at.0),
            )
        };
        let (Some(segment), Some(range)) = (self.segment(at), self.file_range(at, bytes.len() as u64)) else {
            return Err(outside());
        };
        let len = bytes.len();
        let end = at.plus(bytes.len() as u64);
        let after = end.0 + TRAILER_LEN as u64;
        // This write may be followed by a trailer that records the flushed position. Another thread may write the next
        // batch at that same position. Hold the lock until this write completes, so that the trailer cannot overwrite
        // that batch.
        let write_end =
            Some(unpoison(self.write_end.lock())).filter(|write_end| **write_end < end.0).map(|mut write_end| {
                *write_end = end.0;
                write_end
            });
        if write_end.is_some()
            && after <= self.allocated.load(Ordering::Acquire)
            && range.end + TRAILER_LEN as u64 <= self.size
        {
            bytes.extend_from_slice(&trailer::encode(end, flushed));
        }
        let written = segment.file.write_at(bytes, range.start);
        drop(write_end);
        bytes.truncate(len);
        segment.dirty.store(true, Ordering::Release);
        self.unflushed_bytes.fetch_add(len as u64, Ordering::Relaxed);
        // Ask the kernel to cache the part of the file that later writes will reach. This is unnecessary if `zero_fill`
        // is set, because preallocation then wrote zeros to those pages, which cached them.
        if !self.zero_fill && len >= LARGE_WRITE && range.start / PREFETCH != range.end / PREFETCH {
            let from = (range.end / PREFETCH + 2) * PREFETCH;
            let allocated = self.allocated.load(Ordering::Acquire).saturating_sub(at.0 - range.start).min(self.size);
            if from + PREFETCH <= allocated {
                segment.file.prefetch(from..from + PREFETCH);
            }
        }
        written
    }

    /// Makes durable all writes that completed before this call.
    pub fn flush(&self) -> io::Result<()> {
        let _flushing = unpoison(self.flushing.lock());
        let bytes = self.unflushed_bytes.swap(0, Ordering::Relaxed);
        let average = self.bytes_per_flush.load(Ordering::Relaxed);
        self.bytes_per_flush.store(average - average / 16 + bytes / 16, Ordering::Relaxed);
        let dirty: Vec<_> = {
            let segments = unpoison(self.files.read());
            segments.values().filter(|s| s.dirty.swap(false, Ordering::AcqRel)).cloned().collect()
        };
        let max = if planted(Bug::FlushOneSegment) { 1 } else { usize::MAX };
        dirty.iter().take(max).try_for_each(|segment| segment.file.sync_data())
    }

    /// Reads the flush trailer at `end` and returns the flushed log position that it records. Returns `None` if there
    /// is no valid trailer.
    pub fn trailer(&self, end: LogPos) -> Option<LogPos> {
        let mut bytes = [0; TRAILER_LEN];
        self.load(end, &mut bytes).ok()?;
        trailer::decode(&bytes, end)
    }

    /// Durably writes a flush trailer at `end`. Returns the position after it, or `end` if the segment or the disk has no
    /// space for it.
    pub fn write_trailer(&self, end: LogPos, flushed: LogPos) -> io::Result<LogPos> {
        let offset = end.0 % self.size;
        let len = TRAILER_LEN as u64;
        let Some(segment) = self.segment(end).filter(|_| offset + len <= self.size) else { return Ok(end) };
        match segment.file.write_at(&trailer::encode(end, flushed), offset) {
            Ok(()) => segment.file.sync_data().map(|()| end.plus(len)),
            Err(error) if is_disk_full(&error) => Ok(end),
            Err(error) => Err(error),
        }
    }

    /// Reads `range` and writes it back, so that the next flush covers it. After a failed flush, the page cache may
    /// hold pages that are marked clean but are not on disk, and no later flush would otherwise write them (DUR-5).
    pub fn rewrite(&self, range: Range<LogPos>) -> io::Result<()> {
        let mut at = range.start;
        while at < range.end {
            let len = (range.end.0 - at.0).min(self.size - at.0 % self.size).min(READ_SIZE as u64);
            let mut bytes = vec![0; len as usize];
            // Skip unreadable ranges, which recovery reports as corrupt.
            let has_data = self.load(at, &mut bytes).is_ok() && bytes.iter().any(|b| *b != 0);
            if let Some(segment) = self.segment(at).filter(|_| has_data) {
                segment.file.write_at(&bytes, at.0 % self.size)?;
            }
            at = at.plus(len);
        }
        Ok(())
    }

    /// Flushes the segments from position `from` onward, which a previous process may have left unflushed.
    pub fn flush_from(&self, from: LogPos) -> io::Result<()> {
        let segments = unpoison(self.files.read());
        segments.range(from.0 / self.size..).try_for_each(|(_, segment)| segment.file.sync_data())?;
        self.fs.sync_dir(&self.dir)
    }

    /// Durably truncates the log from its current end `from` to `to`.
    ///
    /// First erases the flush trailer at `from`, the marker that records how far the log was flushed. If the trailer
    /// survived a crash, recovery would expect flushed records in the zeroed range and report that range as corrupt.
    pub fn truncate(&self, from: LogPos, to: LogPos) -> io::Result<()> {
        let mut write_end = unpoison(self.write_end.lock());
        self.zero(from..LogPos(u64::MAX))?;
        self.zero(to..from)?;
        *write_end = to.0;
        // Zeroing the truncated range may have freed its disk blocks, so the space after `to` must be preallocated
        // again.
        self.allocated.store(to.0, Ordering::Release);
        // Forget any known corruption in the truncated range, because new messages will overwrite it.
        unpoison(self.corrupt.write()).retain(|bad| bad.start < to.0);
        unpoison(self.verified.lock()).corrupt.retain(|at| *at < to.0);
        Ok(())
    }

    /// Durably overwrites a corrupt record with an intact copy, which is served from then on. Returns `false` if the
    /// write fails.
    pub fn repair(&self, at: LogPos, record: &[u8]) -> io::Result<bool> {
        let segment = self.segment(at);
        let Some(segment) = segment.filter(|candidate| candidate.file.write_at(record, at.0 % self.size).is_ok())
        else {
            return Ok(false);
        };
        segment.file.sync_data()?;
        unpoison(self.verified.lock()).corrupt.remove(&at.0);
        let mut corrupt = unpoison(self.corrupt.write());
        let end = at.0 + record.len() as u64;
        if let Some(bad) = corrupt.iter_mut().find(|bad| bad.contains(&at.0)) {
            let after = end..std::mem::replace(&mut bad.end, at.0);
            corrupt.push(after);
        }
        corrupt.retain(|bad| !bad.is_empty());
        Ok(true)
    }

    /// Zeros the log from `range.start` to the end of the last segment; `range.end` is ignored. Returns whether any
    /// byte was non-zero.
    pub fn zero(&self, range: Range<LogPos>) -> io::Result<bool> {
        let segments = unpoison(self.files.read());
        let mut had_data = false;
        // Zero the newest segment first, so that a crash leaves no hole in the log.
        for (index, segment) in segments.range(range.start.0 / self.size..).rev() {
            let base = index * self.size;
            let from = range.start.0.saturating_sub(base);
            if fs::has_data(&segment.file, from, self.size)? {
                had_data = true;
                segment.file.zero(from, self.size - from)?;
                segment.file.sync_data()?;
            }
        }
        Ok(had_data)
    }
}

impl<T> Segment<T> {
    fn new(file: T) -> Self {
        Self { file, dirty: AtomicBool::new(false) }
    }
}

/// Returns the name of the file that starts at position `base`: 20 decimal digits.
pub fn segment_name(base: u64) -> String {
    format!("{base:020}")
}

/// Parses a file name into the position of the file's first byte.
pub fn parse_base(name: &str) -> Option<u64> {
    (name.len() == 20 && name.bytes().all(|b| b.is_ascii_digit())).then(|| name.parse().ok())?
}

/// Returns whether `error` means that the disk is out of space.
pub fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge)
}

#[cfg(test)]
mod tests {
    use super::super::faulty::{Faulty, TempDir};
    use super::*;

    #[test]
    fn zeros_are_written_at_the_pace_of_the_log() {
        let dir = TempDir::new();
        let log = Segments::open(Faulty::default(), dir.0.clone(), 64 << 20, &[], true).expect("open");
        for end in (1..20).map(|n| LogPos(n * 100_000)) {
            log.preallocate(end, 0).expect("preallocate");
            assert_eq!(
                [end, end.plus(SMALL_STEP)].map(|at| log.capacity(at)),
                [Capacity::Ready, Capacity::Preallocating]
            );
        }
    }
}
