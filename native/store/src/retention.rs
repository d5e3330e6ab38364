//! The file operations for retention: measuring disk usage and deleting old data. `skylark_core::retention`
//! decides what to delete.
//!
//! Segments are deleted oldest first, each durably before the next, so a crash leaves no gap. The queue and index files
//! that refer only to deleted segments are deleted afterward. A crash in between leaves unused files until the next
//! retention run. A deleted segment's disk space is freed only when the last slice of its mapping is dropped.

use std::io;
use std::sync::atomic::Ordering;

use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::retention::DiskUsage;
use skylark_store::kept::{Header, KeptLoad, KeptWrite, Purpose};
use skylark_store::trim::first_retained;
use skylark_store::{QueueToTrim, Table};

use super::dir::StoreDir;
use super::fs::{File as _, FileSystem};
use super::segments::is_disk_full;
use super::{Shared, summaries, tables};

/// A file that only occupies space. Retention needs a checkpoint, and a Raft election needs a saved vote, so the store
/// gives this space up if another program fills the disk.
const RESERVE: &str = "skylark/reserve";
const RESERVE_BYTES: u64 = 1 << 20;

/// Runs `write`. If the disk is full, frees the reserve and runs it again.
pub fn with_reserve<F: FileSystem>(shared: &Shared<F>, mut write: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    let StoreDir { files, path, .. } = &shared.store_dir;
    match write() {
        Err(error) if is_disk_full(&error) && files.remove(&path.join(RESERVE)).is_ok() => write(),
        result => result,
    }
}

fn restore_reserve<F: FileSystem>(StoreDir { files, path, .. }: &StoreDir<F>) -> io::Result<()> {
    files.create_dir(&path.join("skylark"))?;
    let file = files.open(&path.join(RESERVE), true)?;
    if file.size()? == 0 {
        file.set_len(RESERVE_BYTES)?;
        file.allocate(0, RESERVE_BYTES).or_else(|_| file.set_len(0))?;
    }
    Ok(())
}

/// Measures disk usage and the modification times of the segments.
pub fn measure<F: FileSystem>(shared: &Shared<F>) -> DiskUsage {
    let space = |dir: &str| {
        let dir = shared.store_dir.path.join(dir);
        shared
            .store_dir
            .files
            .space(&dir)
            .map_err(|error| tracing::warn!(dir = %dir.display(), %error, "failed to measure disk usage"))
            .ok()
    };
    let log = space("commitlog");
    // The reserve must not push a small disk over a threshold, or take the space that retention has freed for the log
    // under a quota. The next measurement retries after an error.
    if !shared.log.is_full() && log.is_some_and(|space| space.free > (space.total / 4).min(64 << 20) + RESERVE_BYTES) {
        _ = restore_reserve(&shared.store_dir);
    }
    DiskUsage {
        modified: shared.log.modified().unwrap_or_default(),
        log,
        queues: space("consumequeue"),
        utc_offset: shared.store_dir.files.utc_offset(),
    }
}

/// Deletes all data below log position `new_start`, and returns the new minimum offset of each queue.
pub fn delete_below<F: FileSystem>(
    shared: &Shared<F>,
    new_start: LogPos,
    queues: &[QueueToTrim],
) -> io::Result<Vec<QueueOffset>> {
    // Take the lock separately for each queue, so that other threads can write entries in between.
    let units = || shared.units.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let mut min_offsets = Vec::with_capacity(queues.len());
    for queue in queues {
        let mut units = units();
        let read = |from, count| units.read(&queue.topic, queue.queue_id, from, count);
        min_offsets.push(first_retained(queue.units.clone(), new_start, read)?);
    }
    shared.log.delete_below(new_start)?;
    shared.timer.lock().unwrap_or_else(std::sync::PoisonError::into_inner).delete_below(new_start)?;
    for (queue, min) in queues.iter().zip(&min_offsets) {
        units().delete_below(&queue.topic, queue.queue_id, *min)?;
    }
    let deleted = queues.iter().zip(&min_offsets).filter(|(queue, _)| queue.is_deleted);
    if let Err(error) = units().free(deleted.map(|(queue, end)| (&*queue.topic, queue.queue_id, *end))) {
        tracing::warn!(%error, "failed to delete the queue files of deleted topics; will retry");
    }
    if let Err(error) = shared.index().delete_below(new_start) {
        tracing::warn!(%error, "failed to delete obsolete index files; will retry");
    }
    shared.summaries().write_due(&shared.kept(), shared.log.first(), shared.log.size());
    Ok(min_offsets)
}

/// Reads from a part. If its file is gone, the broker finds the part corrupt, and may write a replica's copy.
pub fn load_part<F: FileSystem>(shared: &Shared<F>, load: KeptLoad) -> io::Result<Vec<u8>> {
    if let Purpose::Runs(_) = load.purpose {
        return Ok(summaries::load_list(&shared.kept(), load));
    }
    if matches!(load.purpose, Purpose::Verify | Purpose::Rebuild) && !shared.kept().exists(load.part)? {
        shared.lost_parts.lock().unwrap_or_else(std::sync::PoisonError::into_inner).insert(load.part);
    }
    shared.kept().load(load)
}

/// Adds or deletes parts. An earlier release must refuse the store before it has a part (STO-7).
pub fn write_parts<F: FileSystem>(shared: &Shared<F>, write: &KeptWrite) -> io::Result<()> {
    let StoreDir { files, path, .. } = &shared.store_dir;
    let result = with_reserve(shared, || match write {
        KeptWrite::Delete(ids) => shared.kept().delete(ids),
        KeptWrite::Put(parts) => {
            if !shared.has_kept_format.load(Ordering::Acquire) {
                let _guard = shared.tables.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
                let is_first = !shared.kept().is_used()?;
                shared.kept().mark_used()?;
                tables::write(
                    files,
                    path,
                    Table::Checkpoint,
                    &tables::read_checkpoint(files, path)?.unwrap_or_default(),
                )?;
                shared.has_kept_format.store(true, Ordering::Release);
                if is_first {
                    tracing::warn!(
                        "raised the store's format version for its first kept messages; releases without retention per topic can no longer open it"
                    );
                }
            }
            let lost = || shared.lost_parts.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
            shared.kept().put_counting(parts, |id| !lost().remove(&id))
        }
    });
    result.inspect_err(|error| tracing::warn!(%error, "failed to update the kept messages; will retry"))?;
    let mut summaries = shared.summaries();
    match write {
        KeptWrite::Delete(ids) => ids.iter().for_each(|id| summaries.on_part_deleted(&shared.kept(), *id)),
        KeptWrite::Put(parts) => {
            for (id, bytes) in parts {
                summaries.on_part_stored(*id, &Header::decode(bytes).unwrap_or_default());
            }
        }
    }
    Ok(())
}
