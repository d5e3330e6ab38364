//! Validates and locks the store directory, and detects whether the last shutdown was clean.
//!
//! Nothing is modified until these checks pass, so a directory that is in use or has unsupported content stays
//! unchanged (STO-7).

use std::path::{Path, PathBuf};
use std::{fmt, io};

use skylark_store::Table;
use skylark_store::checkpoint::{self, Checkpoint};

use super::fs::{self, DirEntry, File as _, FileSystem, ignore_not_found};
use super::segments::{is_disk_full, parse_base, segment_name};

/// The reason why a store cannot be opened. The `Display` text includes a remedy.
#[derive(Debug)]
pub enum OpenError {
    /// Another process has locked the store.
    InUse {
        dir: PathBuf,
        /// The id of the process that holds the lock, if known.
        pid: Option<u32>,
    },
    /// The path exists but is not a directory.
    NotADirectory(PathBuf),
    /// The directory contains something that this broker cannot use.
    Unsupported {
        path: PathBuf,
        /// The cause and the remedy.
        reason: String,
    },
    /// The store's segment size differs from the configured one.
    SegmentSize {
        dir: PathBuf,
        /// The store's segment size, in bytes.
        actual: u64,
        /// The configured segment size, in bytes.
        configured: u64,
    },
    /// An I/O error.
    Io {
        /// The operation that failed, worded to fit "cannot {action} {path}".
        action: &'static str,
        path: PathBuf,
        error: io::Error,
    },
}

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InUse { dir, pid } => {
                write!(f, "the store in {} is in use by ", dir.display())?;
                match pid {
                    Some(pid) => write!(f, "process {pid}; stop it")?,
                    None => write!(f, "another process; stop it")?,
                }
                write!(f, ", or choose another directory with --dir")
            }
            Self::NotADirectory(path) => {
                write!(f, "{} is not a directory; choose a directory for the store with --dir", path.display())
            }
            Self::Unsupported { path, reason } => write!(f, "{}: {reason}; nothing was changed", path.display()),
            Self::SegmentSize { dir, actual, configured } => write!(
                f,
                "the store in {} has log segments of {actual} bytes, but the configured size is {configured}; omit --segment-size to keep the existing size, or choose another directory with --dir",
                dir.display()
            ),
            Self::Io { action, path, error } if super::Shortage::of(error).is_some() => {
                write!(f, "cannot {action} {}: {error}", path.display())
            }
            Self::Io { action, path, error } => {
                let reason = match error.kind() {
                    io::ErrorKind::PermissionDenied => {
                        "permission denied; give this user write access, or choose another directory with --dir"
                    }
                    io::ErrorKind::ReadOnlyFilesystem => {
                        "the file system is read-only; choose another directory with --dir"
                    }
                    io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                        "the disk is full; free up space, or choose another directory with --dir"
                    }
                    _ => {
                        let remedy = "fix the error, or choose another directory with --dir";
                        return write!(f, "cannot {action} {}: {error}; {remedy}", path.display());
                    }
                };
                write!(f, "cannot {action} {}: {reason}", path.display())
            }
        }
    }
}

impl std::error::Error for OpenError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Io { error, .. } => Some(error),
            _ => None,
        }
    }
}

/// Returns a function that wraps an I/O error in [`OpenError::Io`].
pub fn io<'a>(action: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> OpenError + 'a {
    move |error| OpenError::Io { action, path: path.to_owned(), error }
}

/// Start position and length in bytes of each log segment.
type LogFiles = Vec<(u64, u64)>;

/// A store directory. It stays locked until this value is dropped.
#[derive(Debug)]
pub struct StoreDir<F: FileSystem> {
    pub path: PathBuf,
    /// Whether the last shutdown was clean.
    pub clean: bool,
    /// Whether the directory belongs to a Raft node.
    pub has_raft_state: bool,
    pub files: F,
    _lock: F::Lock,
}

impl<F: FileSystem> StoreDir<F> {
    /// Locks the directory for writing, creating it if necessary. Returns the directory, the segment size, and the
    /// start position of each segment.
    ///
    /// `configured` is the required segment size, if any. Without it, a new store uses `default`. If `standalone` is
    /// set, a Raft node's directory is rejected.
    pub fn open_locked(
        files: F,
        path: &Path,
        (configured, default): (Option<u64>, u64),
        standalone: bool,
    ) -> Result<(Self, u64, Vec<u64>), OpenError> {
        match ignore_not_found(files.list(path)) {
            Ok(Some(entries)) => reject_unsupported(&files, path, &entries)?,
            Ok(None) => create_durably(&files, path)?,
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => {
                return Err(OpenError::NotADirectory(path.to_owned()));
            }
            Err(error) => return Err(io("read", path)(error)),
        }
        let (store_dir, size, mut segments) = Self::lock(files, path, configured, default)?;
        if standalone && store_dir.has_raft_state {
            return Err(raft_store_error(&path.join(Table::Replica.name())));
        }
        let files = &store_dir.files;
        if standalone {
            remove_raft_backup(files, path)?;
        }
        if let Some((base, _)) = segments.pop_if(|(_, len)| *len == 0) {
            let path = path.join("commitlog").join(segment_name(base));
            files.remove(&path).map_err(io("remove the empty file", &path))?;
        }
        for name in ["commitlog", "consumequeue", "config"] {
            let dir = path.join(name);
            files.create_dir(&dir).map_err(io("create the directory", &dir))?;
        }
        let abort = path.join("abort");
        // The `abort` file marks the store as open. Only its existence matters, so it may stay empty if the disk is
        // full.
        let marked = files.open(&abort, true).and_then(|file| {
            let written = file.set_len(0).and_then(|()| file.write_at(files.pid().to_string().as_bytes(), 0));
            written.or_else(|error| if is_disk_full(&error) { Ok(()) } else { Err(error) })
        });
        marked.map_err(io("write", &abort))?;
        files.sync_dir(path).map_err(io("flush", path))?;
        Ok((store_dir, size, segments.into_iter().map(|(base, _)| base).collect()))
    }

    /// Opens an existing directory without modifying it.
    pub fn open_read_only(files: F, path: &Path) -> Result<(Self, u64, Vec<u64>), OpenError> {
        let entries = files.list(path).map_err(io("read", path))?;
        reject_unsupported(&files, path, &entries)?;
        let (store_dir, size, mut segments) = Self::lock(files, path, None, 1)?;
        segments.retain(|(_, len)| *len > 0);
        Ok((store_dir, size, segments.into_iter().map(|(base, _)| base).collect()))
    }

    fn lock(files: F, path: &Path, configured: Option<u64>, default: u64) -> Result<(Self, u64, LogFiles), OpenError> {
        let lock_path = path.join("lock");
        let abort = path.join("abort");
        // Validate the segments before creating a lock file, so that an unsupported directory stays unchanged. They are
        // validated again once the lock is held.
        list_segments(&files, path, configured, default)?;
        let abort_content = ignore_not_found(fs::read(&files, &abort)).map_err(io("read", &abort))?;
        let Some(lock) = files.lock(&lock_path).map_err(io("lock", &lock_path))? else {
            let pid = abort_content.and_then(|text| std::str::from_utf8(&text).ok()?.trim().parse().ok());
            return Err(OpenError::InUse { dir: path.to_owned(), pid });
        };
        let (size, segments) = list_segments(&files, path, configured, default)?;
        let config = path.join("config");
        let tables = fs::list(&files, &config).map_err(io("read", &config))?;
        let has_raft_state = tables.iter().any(|entry| Path::new(Table::Replica.name()).ends_with(&entry.name));
        Ok((
            Self { clean: abort_content.is_none(), has_raft_state, path: path.to_owned(), files, _lock: lock },
            size,
            segments,
        ))
    }

    /// Records a clean shutdown by removing the `abort` file.
    pub fn close_cleanly(&self) -> io::Result<()> {
        self.files.remove(&self.path.join("abort"))?;
        self.files.sync_dir(&self.path)
    }
}

/// Removes the previous version of `replica.json` from the store of a former Raft node. If the store later joined a Raft
/// group, the node would otherwise load that file and act as a member of its old group.
fn remove_raft_backup<F: FileSystem>(files: &F, dir: &Path) -> Result<(), OpenError> {
    let config = dir.join("config");
    let backup = dir.join(format!("{}.bak", Table::Replica.name()));
    if fs::list(files, &config).map_err(io("read", &config))?.iter().any(|entry| backup.ends_with(&entry.name)) {
        files.remove(&backup).and_then(|()| files.sync_dir(&config)).map_err(io("remove", &backup))?;
    }
    Ok(())
}

/// Durably creates a directory and any missing parents.
fn create_durably<F: FileSystem>(files: &F, path: &Path) -> Result<(), OpenError> {
    let mut parents = Vec::new();
    for dir in path.ancestors().skip(1) {
        let dir = if dir.as_os_str().is_empty() { Path::new(".") } else { dir };
        parents.push(dir);
        if !matches!(files.list(dir), Err(error) if error.kind() == io::ErrorKind::NotFound) {
            break;
        }
    }
    files.create_dir(path).map_err(io("create the directory", path))?;
    parents.iter().try_for_each(|dir| files.sync_dir(dir).map_err(io("flush", dir)))
}

/// Rejects a directory that holds data of an unsupported Apache RocketMQ feature or of a newer Skylark format.
fn reject_unsupported<F: FileSystem>(files: &F, dir: &Path, entries: &[DirEntry]) -> Result<(), OpenError> {
    let unsupported = |path: PathBuf, reason: &str| Err(OpenError::Unsupported { path, reason: reason.to_owned() });
    for (name, reason) in [
        ("batchconsumequeue", "this store has batch queues (queue.type=BatchCQ), which this version cannot read"),
        (
            "consumequeue_ext",
            "this store has extended consume queues (enableConsumeQueueExt), which this version cannot read",
        ),
        (
            "compaction/compactionLog",
            "this store has compacted topics (cleanup.policy=COMPACTION), which this version cannot read",
        ),
    ] {
        let path = dir.join(name);
        if files.list(&path).is_ok_and(|entries| !entries.is_empty()) {
            return unsupported(path, reason);
        }
    }
    if let Ok(bytes) = fs::read(files, &dir.join("checkpoint"))
        && let checkpoint::CheckpointFile::UnsupportedVersion(version) = Checkpoint::decode(&bytes)
    {
        return Err(unsupported_version(dir, version));
    }
    // Recovery would take the log for lost, and clear the queues and the consumer offsets.
    let has_files = |name: &str| {
        files.list(&dir.join(name)).map_or_else(|error| error.kind() != io::ErrorKind::NotFound, |it| !it.is_empty())
    };
    if fs::read(files, &dir.join("config/consumerFilter.json")).is_ok()
        && !has_files("skylark")
        && has_files("consumequeue")
        && !has_files("commitlog")
    {
        return unsupported(
            dir.join("commitlog"),
            "this Apache RocketMQ store has its log in another directory (storePathCommitLog); move all its files here, or make this path a link to that directory",
        );
    }
    let rocks = dir.join("consumequeue/CURRENT");
    if files.open(&rocks, false).is_ok() {
        return unsupported(
            rocks,
            "this store keeps its queues in RocksDB (storeType=defaultRocksDB), which this version cannot read",
        );
    }
    for entry in entries {
        if entry.name.starts_with("dledger-") {
            return unsupported(
                dir.join(&entry.name),
                "this store was written in DLedger mode, which this version cannot read",
            );
        }
    }
    Ok(())
}

/// Returns the error for a store in a newer format.
pub fn unsupported_version(dir: &Path, version: u32) -> OpenError {
    let reason = format!(
        "written by a newer Skylark version (store format {version}); use that version, or choose another directory with --dir"
    );
    OpenError::Unsupported { path: dir.join("checkpoint"), reason }
}

/// Returns the error for a broker without Raft that is started on a Raft node's directory.
fn raft_store_error(file: &Path) -> OpenError {
    let reason = "this store belongs to a Raft node, and the end of its log may be uncommitted; start the broker with its Raft \
                settings (peers, or enableDLegerCommitLog, dLegerPeers and dLegerSelfId), or delete this file to run without Raft";
    OpenError::Unsupported { path: file.to_owned(), reason: reason.into() }
}

/// Validates the log segments, and returns the segment size and each segment's position and length. The last file may
/// be empty if a crash interrupted its creation.
pub(super) fn list_segments<F: FileSystem>(
    files: &F,
    dir: &Path,
    configured: Option<u64>,
    default: u64,
) -> Result<(u64, LogFiles), OpenError> {
    let log = dir.join("commitlog");
    let mut segments = Vec::new();
    for entry in fs::list(files, &log).map_err(io("read", &log))?.into_iter().filter(|entry| !entry.is_dir) {
        let Some(base) = parse_base(&entry.name) else {
            let reason =
                "only log segments, whose names are 20 digits, are allowed in this directory; move this file elsewhere"
                    .to_owned();
            return Err(OpenError::Unsupported { path: log.join(entry.name), reason });
        };
        segments.push((base, entry.len));
    }
    let complete = &segments[..segments.len() - usize::from(segments.last().is_some_and(|(_, len)| *len == 0))];
    let Some((_, size)) = complete.first().copied() else { return Ok((configured.unwrap_or(default), segments)) };
    if let Some((base, len)) = complete.iter().find(|(base, len)| size == 0 || *len != size || base % size != 0) {
        let reason = format!(
            "this log segment ({len} bytes) has the wrong size or start offset: every segment must have the size of the first one ({size} bytes) and start at a multiple of that size; restore the commitlog directory from a backup"
        );
        return Err(OpenError::Unsupported { path: log.join(segment_name(*base)), reason });
    }
    if let Some(configured) = configured.filter(|configured| *configured != size) {
        return Err(OpenError::SegmentSize { dir: dir.to_owned(), actual: size, configured });
    }
    Ok((size, segments))
}
