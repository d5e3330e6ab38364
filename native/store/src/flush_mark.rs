//! The file `skylark/flushed`, in which a broker records how far its log is flushed (DEL-6, STO-3).
//!
//! The log alone cannot distinguish a lost or corrupt tail from a write that a power failure interrupted. The store therefore
//! updates this file after each flush, before the broker acknowledges the data. It flushes the file only once per segment,
//! so a power failure can leave an earlier position in the same segment.
//!
//! Invariant: no crash leaves a mark beyond the end of the log.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use skylark_core::ids::LogPos;
use skylark_core::record::FILLER_MAGIC;
use skylark_store::commit_log::FILLER_LEN;
use skylark_store::recovery::RecoveredStore;
use skylark_store::trailer;

use super::fs::{self, File as _, FileSystem, ignore_not_found};
use super::segments::is_disk_full;

pub const NAME: &str = "skylark/flushed";
/// The file holds one flush trailer, which names this position as its own.
const POSITION: LogPos = LogPos(u64::MAX);

#[derive(Debug)]
pub struct FlushMark<F: FileSystem> {
    file: F::File,
    segment: u64,
    writes: Mutex<Writes>,
    /// The position that was last recorded, or the end of the recovered log.
    recorded: Mutex<LogPos>,
}

/// The completed writes, which can arrive in any order.
#[derive(Debug)]
struct Writes {
    contiguous_end: LogPos,
    /// The start and end of each write that follows an incomplete one.
    later: BTreeMap<LogPos, LogPos>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the recorded position, if there is a valid one.
pub fn read<F: FileSystem>(files: &F, dir: &Path) -> io::Result<Option<LogPos>> {
    Ok(ignore_not_found(fs::read(files, &dir.join(NAME)))?.and_then(|bytes| trailer::decode(&bytes, POSITION)))
}

impl<F: FileSystem> FlushMark<F> {
    /// Opens the mark of a log that recovery has flushed, and reports in `recovered` if a Raft node's log ends before the
    /// `saved` mark. Returns `None` if the disk is too full to create the file.
    pub fn open(
        files: &F,
        dir: &Path,
        saved: Option<LogPos>,
        recovered: &mut RecoveredStore,
    ) -> io::Result<Option<Self>> {
        let path = dir.join(NAME);
        let parent = dir.join("skylark");
        let end = recovered.end;
        let lost_end = saved.filter(|saved| recovered.checkpoint.raft && *saved > end);
        recovered.report.has_lost_tail |= lost_end.is_some();
        let file = match files.create_dir(&parent).and_then(|()| files.open(&path, true)) {
            Err(error) if is_disk_full(&error) => return Ok(None),
            result => result?,
        };
        if saved.is_none() {
            files.sync_dir(&parent)?;
            files.sync_dir(dir)?;
        }
        let writes = Mutex::new(Writes { contiguous_end: end, later: BTreeMap::new() });
        let mark = Self { file, segment: recovered.segment, writes, recorded: Mutex::new(end) };
        // The evidence of a loss stays until the node changes its log, by which time it has saved the fact.
        mark.write(lost_end.unwrap_or(end), true)?;
        Ok(Some(mark))
    }

    pub fn on_written(&self, at: LogPos, batch: &[u8]) {
        let end = at.plus(batch.len() as u64);
        let segment_end = LogPos(end.0.next_multiple_of(self.segment));
        let filler = ((segment_end.0 - end.0 + FILLER_LEN) << 32) | u64::from(FILLER_MAGIC);
        let writes = &mut *lock(&self.writes);
        writes.later.insert(at, if batch.ends_with(&filler.to_be_bytes()) { segment_end } else { end });
        while let Some(end) = writes.later.remove(&writes.contiguous_end) {
            writes.contiguous_end = end;
        }
    }

    /// Flushes the log with `flush`, and then raises the mark.
    pub fn flush(&self, flush: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let mut recorded = lock(&self.recorded);
        let end = lock(&self.writes).contiguous_end;
        flush()?;
        if end > *recorded {
            self.write(end, end.0.div_ceil(self.segment) > recorded.0.div_ceil(self.segment))?;
            *recorded = end;
        }
        Ok(())
    }

    /// Durably lowers the mark. Call this before the log is truncated to `to`.
    pub fn truncate(&self, to: LogPos) -> io::Result<()> {
        let mut recorded = lock(&self.recorded);
        *recorded = to.min(*recorded);
        *lock(&self.writes) = Writes { contiguous_end: to, later: BTreeMap::new() };
        self.write(*recorded, true)
    }

    fn write(&self, flushed: LogPos, is_durable: bool) -> io::Result<()> {
        match self.file.write_at(&trailer::encode(POSITION, flushed), 0) {
            Ok(()) if is_durable => self.file.sync_data(),
            // A node must start on a full disk, because only its retention frees space.
            Err(error) if is_disk_full(&error) => Ok(()),
            result => result,
        }
    }
}
