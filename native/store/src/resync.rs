//! Truncates or resets a slave's log after it has diverged from the master's.
//!
//! The removed segments are kept as a separate store in a new subdirectory: `parted-1` for the first resync, `parted-2`
//! for the second, and so on. An interrupted resync leaves a store that can be opened. The broker then detects the
//! divergence again and repeats the resync.
//!
//! A replica that has only fallen behind its source's retention deletes its segments instead, or they would fill its disk.

use std::io;
use std::path::{Path, PathBuf};

use skylark_core::ids::LogPos;
use skylark_core::output::Resync;

use super::dir::OpenError;
use super::fs::{self, File as _, FileSystem, ignore_not_found};
use super::kept::KeptFiles;
use super::segments::{parse_base, segment_name};
use super::{flush_mark, io_error};

/// Files that are derived from the log and become invalid when it is truncated.
const DERIVED_FILES: [&str; 4] = ["checkpoint", "checkpoint.bak", "skylark/index", "timerwheel"];
/// Directories whose content is derived from the log.
const DERIVED_DIRS: [&str; 2] = ["index", "timerlog"];
/// Directories with the queues. A reset removes them, because their end offsets may count messages that the source has lost.
/// The replica then learns the ends from its source, as a new one does.
const QUEUE_DIRS: [&str; 3] = ["consumequeue", "skylark/sums", super::light::DIR];
/// The file with the log position from which all records were written while the broker was a slave or a Raft node.
const REPLICATED_FROM: &str = "skylark/replicated";
/// Size of the copy buffer, in bytes.
const COPY_BUFFER: usize = 1 << 20;

/// Records whether the records after `end` will come from replication. Call this before a broker uses the store.
pub fn record_role<F: FileSystem>(files: &F, dir: &Path, is_replica: bool, end: LogPos) -> io::Result<()> {
    let path = dir.join(REPLICATED_FROM);
    match replicated_from(files, dir) {
        Some(_) if !is_replica => files.remove(&path).and_then(|()| files.sync_dir(&dir.join("skylark"))),
        from if is_replica && from.is_none_or(|from| end.0 < from) => {
            // A full disk must not prevent the start. Without the file, a resync keeps the segments.
            _ = files
                .create_dir(&dir.join("skylark"))
                .and_then(|()| fs::write(files, &path, format!("{}\n", end.0).as_bytes()));
            Ok(())
        }
        _ => Ok(()),
    }
}

/// Returns the log position from which the store has been a replica's, or `None` if it is a master's.
pub fn replicated_from<F: FileSystem>(files: &F, dir: &Path) -> Option<u64> {
    String::from_utf8(fs::read(files, &dir.join(REPLICATED_FROM)).ok()?).ok()?.strip_suffix('\n')?.parse().ok()
}

/// Truncates or resets the log of the store in `dir`, which must not be open. Returns the `parted-N` directory that
/// holds the removed data, if there was any.
pub fn apply<F: FileSystem>(files: &F, dir: &Path, resync: Resync) -> Result<Option<PathBuf>, OpenError> {
    let lock = files.lock(&dir.join("lock")).map_err(io_error("lock", dir))?;
    let _lock = lock.ok_or_else(|| OpenError::InUse { dir: dir.to_owned(), pid: None })?;
    apply_locked(files, dir, resync).map_err(io_error("resynchronize the log in", dir))
}

fn apply_locked<F: FileSystem>(files: &F, dir: &Path, resync: Resync) -> io::Result<Option<PathBuf>> {
    let log = dir.join("commitlog");
    let mut segments: Vec<(u64, u64)> =
        fs::list(files, &log)?.iter().filter_map(|entry| Some((parse_base(&entry.name)?, entry.len))).collect();
    segments.sort_unstable();
    let size = segments.first().map_or(super::SEGMENT, |(_, size)| *size);
    let new_end = if let Resync::TruncateAfter(end) = resync { end.0 } else { 0 };
    let removed = segments.split_off(segments.partition_point(|(base, size)| base + size <= new_end));
    let mut quarantine = None;
    let is_copy = removed.first().zip(replicated_from(files, dir)).is_some_and(|((start, _), from)| from <= *start);
    let has_expired = is_copy && matches!(resync, Resync::ResetTo(at) if at.0 > 0);
    for (base, size) in removed.iter().filter(|_| !has_expired) {
        let data = files.open(&log.join(segment_name(*base)), false)?.data_range(*size);
        if quarantine.is_none() && data.is_some_and(|(_, end)| base + end > new_end) {
            quarantine = Some(create_quarantine_dir(files, dir)?);
        }
    }
    // The mark must not outlive the data, or recovery would conclude that the disk has lost that data.
    if fs::list(files, &dir.join("skylark"))?.iter().any(|entry| Path::new(flush_mark::NAME).ends_with(&entry.name)) {
        files.remove(&dir.join(flush_mark::NAME))?;
        files.sync_dir(&dir.join("skylark"))?;
    }
    for name in DERIVED_FILES {
        ignore_not_found(files.remove(&dir.join(name)))?;
    }
    DERIVED_DIRS.iter().try_for_each(|name| clear_dir(files, &dir.join(name)))?;
    files.sync_dir(dir)?;
    if let Some(quarantine) = &quarantine {
        // Save a copy of the tables, because the master's topics, consumer groups and offsets will replace them.
        for entry in fs::list(files, &dir.join("config"))? {
            files.create_dir(&quarantine.join("config"))?;
            let file = files.open(&dir.join("config").join(&entry.name), false)?;
            copy::<F>(&file, &files.open(&quarantine.join("config").join(&entry.name), true)?, entry.len)?;
        }
    }
    // A replica copies its source's kept records before a reset to a later position.
    if resync == Resync::ResetTo(LogPos(0)) {
        let kept = KeptFiles(files, dir);
        let parts = Vec::from_iter(kept.list()?);
        if let Some(quarantine) = quarantine.as_ref().filter(|_| !parts.is_empty()) {
            kept.move_to(&parts, quarantine)?;
        }
        kept.delete(&parts)?;
    }
    // Remove the newest segment first, and make each removal durable before the next step. Otherwise a power failure could
    // leave a hole in the log, or bring back old segments in front of the new one.
    for (base, size) in removed.iter().rev() {
        let path = log.join(segment_name(*base));
        let saved = quarantine.as_ref().map(|quarantine| quarantine.join("commitlog").join(segment_name(*base)));
        if *base < new_end {
            // This segment contains the truncation point, so copy it to the quarantine directory and zero its tail in
            // place.
            let file = files.open(&path, false)?;
            if let Some(saved) = saved {
                copy::<F>(&file, &files.open(&saved, true)?, *size)?;
            }
            file.zero(new_end - base, size - (new_end - base))?;
            file.sync_data()?;
        } else if let Some(saved) = saved {
            files.rename(&path, &saved)?;
        } else {
            files.remove(&path)?;
        }
        if let Some(quarantine) = &quarantine {
            files.sync_dir(&quarantine.join("commitlog"))?;
        }
        files.sync_dir(&log)?;
    }
    if let Resync::ResetTo(at) = resync {
        QUEUE_DIRS.iter().try_for_each(|name| clear_dir(files, &dir.join(name)))?;
        if at.0 > 0 {
            let file = files.open(&log.join(segment_name(at.0)), true)?;
            file.set_len(size)?;
            file.sync_data()?;
        }
    }
    files.sync_dir(&log)?;
    Ok(quarantine)
}

/// Durably removes the content of a directory, if it exists.
fn clear_dir<F: FileSystem>(files: &F, dir: &Path) -> io::Result<()> {
    for entry in fs::list(files, dir)? {
        let path = dir.join(entry.name);
        if entry.is_dir {
            clear_dir(files, &path)?;
            files.remove_dir(&path)?;
        } else {
            files.remove(&path)?;
        }
    }
    ignore_not_found(files.sync_dir(dir)).map(drop)
}

/// Copies a file of `size` bytes, leaving holes where it contains only zeros.
fn copy<F: FileSystem>(from: &F::File, to: &F::File, size: u64) -> io::Result<()> {
    to.set_len(size)?;
    let (mut at, end) = from.data_range(size).unwrap_or_default();
    let mut buffer = vec![0; COPY_BUFFER.min(size as usize)];
    while at < end {
        let len = (end - at).min(buffer.len() as u64) as usize;
        fs::read_or_zeros(from, &mut buffer[..len], at)?;
        if buffer[..len].iter().any(|byte| *byte != 0) {
            to.write_at(&buffer[..len], at)?;
        }
        at += len as u64;
    }
    to.sync_data()
}

/// Creates a directory named `parted-N`, with the next unused number `N`, to hold log segments that diverged from the
/// master's log.
fn create_quarantine_dir<F: FileSystem>(files: &F, dir: &Path) -> io::Result<PathBuf> {
    let number = |name: &str| name.strip_prefix("parted-")?.parse::<u64>().ok();
    let last = fs::list(files, dir)?.iter().filter_map(|entry| number(&entry.name)).max();
    let path = dir.join(format!("parted-{}", last.unwrap_or(0) + 1));
    files.create_dir(&path.join("commitlog"))?;
    files.sync_dir(&path)?;
    files.sync_dir(dir)?;
    Ok(path)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::OsFileSystem;
    use crate::faulty::TempDir;

    const SIZE: u64 = 64 << 10;

    /// Creates a store with three non-empty log segments.
    fn store() -> TempDir {
        let dir = TempDir::new();
        fs::create_dir_all(dir.0.join("commitlog")).expect("create directory");
        fs::write(dir.0.join("checkpoint"), b"x").expect("written");
        fs::create_dir(dir.0.join("config")).expect("create directory");
        fs::write(dir.0.join("config/topics.json"), b"{}").expect("written");
        for index in 0..3 {
            let mut bytes = vec![0; SIZE as usize];
            bytes[..1000].fill(index + 1);
            fs::write(dir.0.join("commitlog").join(segment_name(u64::from(index) * SIZE)), bytes).expect("written");
        }
        dir
    }

    fn names(path: &Path) -> Vec<String> {
        let entries = fs::read_dir(path).expect("list directory");
        let mut names: Vec<_> =
            entries.map(|entry| entry.expect("read").file_name().into_string().expect("text")).collect();
        names.sort();
        names
    }

    #[test]
    fn truncate_quarantines_the_tail_and_keeps_the_common_prefix() {
        let dir = store();
        let quarantine = apply(&OsFileSystem::default(), &dir.0, Resync::TruncateAfter(LogPos(SIZE + 500)))
            .expect("truncate log")
            .expect("data was quarantined");
        assert_eq!(names(&dir.0.join("commitlog")), [segment_name(0), segment_name(SIZE)]);
        let truncated = fs::read(dir.0.join("commitlog").join(segment_name(SIZE))).expect("read");
        assert!(
            truncated.len() as u64 == SIZE
                && truncated[..500] == [2; 500]
                && truncated[500..].iter().all(|byte| *byte == 0)
        );
        assert_eq!(fs::read(quarantine.join("config/topics.json")).expect("read"), b"{}");
        assert!(!dir.0.join("checkpoint").exists());
        let saved = fs::read(quarantine.join("commitlog").join(segment_name(SIZE))).expect("read");
        assert!(
            saved[..1000] == [2; 1000]
                && names(&quarantine.join("commitlog")) == [segment_name(SIZE), segment_name(2 * SIZE)]
        );
    }

    #[test]
    fn only_a_log_that_was_copied_and_has_expired_is_deleted() {
        for (case, starts, reset_to, is_deleted) in [
            ("a replica fell behind", &[(true, 0), (true, SIZE)][..], 7 * SIZE, true),
            ("a replica diverged", &[(true, 0)], 0, false),
            ("a promoted slave returns as a slave", &[(true, 0), (false, SIZE), (true, 2 * SIZE)], 7 * SIZE, false),
            ("a former master has copied the log again", &[(true, SIZE), (true, 0)], 7 * SIZE, true),
        ] {
            let dir = store();
            let files = OsFileSystem::default();
            for (is_replica, end) in starts {
                record_role(&files, &dir.0, *is_replica, LogPos(*end)).expect("record the role");
            }
            apply(&files, &dir.0, Resync::ResetTo(LogPos(reset_to))).expect("reset log");
            assert_eq!(dir.0.join("parted-1").exists(), !is_deleted, "{case}");
            assert!(!names(&dir.0.join("commitlog")).contains(&segment_name(SIZE)), "{case}");
        }
    }

    #[test]
    fn reset_forgets_the_ends_of_all_queues() {
        let dir = store();
        for name in QUEUE_DIRS {
            fs::create_dir_all(dir.0.join(name).join("T/0")).expect("create a queue");
            fs::write(dir.0.join(name).join("T/0").join(segment_name(0)), [1]).expect("write an entry");
        }
        apply(&OsFileSystem::default(), &dir.0, Resync::ResetTo(LogPos(7 * SIZE))).expect("reset log");
        assert!(QUEUE_DIRS.iter().all(|name| names(&dir.0.join(name)).is_empty()));
    }

    #[test]
    fn reset_quarantines_the_whole_log_unless_it_is_empty() {
        let dir = store();
        let quarantine = apply(&OsFileSystem::default(), &dir.0, Resync::ResetTo(LogPos(7 * SIZE)))
            .expect("reset log")
            .expect("data was quarantined");
        assert_eq!(names(&dir.0.join("commitlog")), [segment_name(7 * SIZE)]);
        assert_eq!(names(&quarantine.join("commitlog")).len(), 3);
        assert_eq!(
            apply(&OsFileSystem::default(), &dir.0, Resync::ResetTo(LogPos(9 * SIZE))).expect("reset log"),
            None
        );
        assert_eq!(names(&dir.0.join("commitlog")), [segment_name(9 * SIZE)]);
        assert!(quarantine.ends_with("parted-1") && !dir.0.join("parted-2").exists());
    }
}
