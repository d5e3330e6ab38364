//! Keeps exports and imports from filling a disk to the level at which a broker deletes unexpired messages.
//!
//! That level depends on the broker's settings, so the broker records it in its store. A store without the record has
//! the default level.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

use skylark_core::retention::{DiskSpace, RetentionPolicy};

use super::OsFileSystem;
use super::fs::FileSystem as _;

const FILE: &str = "skylark/disk-limit";
const MIB: u64 = 1 << 20;

/// Returns the disk usage in percent above which a broker deletes unexpired messages or refuses new ones.
pub fn percent(policy: &RetentionPolicy) -> u8 {
    if policy.can_force() { policy.forced.min(policy.warning) } else { policy.warning }
}

/// Records the limit of the broker that uses `store`.
pub fn save(store: &Path, percent: u8) -> io::Result<()> {
    if load(store) == percent {
        return Ok(());
    }
    let path = store.join(FILE);
    let new = store.join(FILE).with_extension("new");
    fs::create_dir_all(store.join("skylark"))?;
    fs::write(&new, format!("{percent}\n"))?;
    fs::rename(new, path)
}

fn load(store: &Path) -> u8 {
    let saved = fs::read_to_string(store.join(FILE)).ok().and_then(|text| text.trim().parse().ok());
    saved.unwrap_or_else(|| percent(&RetentionPolicy::default()))
}

/// Returns whether the disk that holds the log of `store` is above the store's limit.
pub(super) fn is_exceeded(store: &Path) -> bool {
    space(&store.join("commitlog")).is_some_and(|space| space.used_percent() > load(store))
}

/// The limits that apply to the output of one command. The default value has none.
#[derive(Debug, Default)]
pub struct DiskGuard {
    limits: Vec<Limit>,
    /// The largest estimate of the output's size so far, in bytes.
    size: u64,
    /// An upper bound for that estimate, if one is known.
    max_size: Option<u64>,
}

#[derive(Debug)]
struct Limit {
    store: PathBuf,
    /// An existing directory on the disk.
    dir: PathBuf,
    threshold: Threshold,
}

impl DiskGuard {
    /// Protects `store` and the stores around `archive`, if they share a disk with `archive`.
    pub fn for_export(store: &Path, archive: &Path) -> Self {
        Self::new(&existing_parent(archive), Some(store))
    }

    /// Protects the stores that share a disk with `file`.
    pub fn for_file(file: &Path) -> Self {
        Self::new(&existing_parent(file), None)
    }

    /// Protects the stores around `store`. If there is none, the import must not take the disk past the default limit.
    pub fn for_import(store: &Path) -> Self {
        let dir = existing_parent(store);
        let mut guard = Self::new(&dir, None);
        if guard.limits.is_empty() {
            guard.add(store, dir);
            guard.limits.retain(|limit| !limit.threshold.was_exceeded);
        }
        guard
    }

    /// Bounds the estimates by the length of an archive, because the size of its log includes padding that takes no space.
    #[must_use]
    pub fn with_archive_len(self, len: u64) -> Self {
        Self { max_size: Some(len.saturating_mul(2).saturating_add(64 << 20)), ..self }
    }

    /// Finds the stores that contain `dir`, that are directly in it, or that a broker has open.
    fn new(dir: &Path, source: Option<&Path>) -> Self {
        let mut guard = Self::default();
        let children = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
        for store in source.into_iter().chain(dir.ancestors()).map(Path::to_owned).chain(children).chain(open_stores())
        {
            let mut measured = ["commitlog", "consumequeue"].into_iter().map(|name| store.join(name));
            if let Some(shared) = measured.find(|measured| is_same_disk(measured, dir)) {
                guard.add(&store, shared);
            }
        }
        guard
    }

    fn add(&mut self, store: &Path, dir: PathBuf) {
        if let Some(space) = space(&dir) {
            self.limits.push(Limit { store: store.to_owned(), dir, threshold: Threshold::new(load(store), space) });
        }
    }

    /// Fails unless an output of unknown size, which has `len` bytes, can grow by `more`.
    pub fn check_growth(&mut self, len: u64, more: u64) -> Result<(), LimitExceeded> {
        self.size = len + more;
        self.check(more)
    }

    /// Fails unless `remaining` more bytes fit. Call this before each write, because other processes use the disk too.
    pub(super) fn check(&mut self, remaining: u64) -> Result<(), LimitExceeded> {
        let remaining = remaining.min(self.max_size.unwrap_or(u64::MAX));
        self.size = self.size.max(remaining);
        for Limit { store, dir, threshold } in &self.limits {
            let Some(space) = space(dir) else { continue };
            let missing = threshold.missing_bytes(space, remaining, self.size);
            if missing > 0 {
                return Err(LimitExceeded { store: store.clone(), percent: threshold.percent, missing });
            }
        }
        Ok(())
    }
}

/// The disk usage that the output of a command must not reach.
#[derive(Clone, Copy, Debug)]
pub struct Threshold {
    percent: u8,
    /// Whether the disk was above the threshold before the command started.
    was_exceeded: bool,
}

impl Threshold {
    pub fn new(percent: u8, at_start: DiskSpace) -> Self {
        Self { percent, was_exceeded: at_start.used_percent() > percent }
    }

    /// Returns how many bytes must be freed to write the `remaining` bytes of an output of `size` bytes.
    pub fn missing_bytes(self, DiskSpace { total, free }: DiskSpace, remaining: u64, size: u64) -> u64 {
        // Small stores must remain usable on a developer's machine whose disk is full of other files.
        if self.was_exceeded && size <= total / 1000 {
            return 0;
        }
        let min_free = total / 100 * u64::from(100_u8.saturating_sub(self.percent));
        // A broker's next preallocation takes up to the size of its log, or an eighth of the free space.
        let headroom = size.min(min_free / 7);
        remaining.saturating_add(min_free + headroom).saturating_sub(free)
    }
}

/// Returns the stores whose lock file is open. Only Linux lists them, and only to root and the process's user.
fn open_stores() -> BTreeSet<PathBuf> {
    let mut stores = BTreeSet::new();
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let descriptors = fs::read_dir(process.path().join("fd")).into_iter().flatten().flatten();
        let locks = descriptors.filter_map(|fd| fs::read_link(fd.path()).ok()).filter(|path| path.ends_with("lock"));
        stores.extend(locks.filter_map(|lock| lock.parent().map(Path::to_owned)));
    }
    stores
}

/// Returns the closest existing directory above `path`, without symbolic links.
fn existing_parent(path: &Path) -> PathBuf {
    let path = fs::canonicalize(path).or_else(|_| std::path::absolute(path)).unwrap_or_default();
    path.ancestors().skip(1).find_map(|dir| fs::canonicalize(dir).ok()).unwrap_or_default()
}

/// Returns whether two directories take their space from one pool. Btrfs subvolumes, ZFS datasets and APFS volumes have
/// their own device numbers, but report the free space of their pool.
fn is_same_disk(a: &Path, b: &Path) -> bool {
    let (Ok(first), Ok(second)) = (fs::metadata(a), fs::metadata(b)) else { return false };
    first.dev() == second.dev()
        || space(a).zip(space(b)).is_some_and(|(a, b)| a.free > 0 && a.free.abs_diff(b.free) < MIB)
}

/// Returns `None` if the disk does not report its size, in which case a broker applies no limit either.
fn space(dir: &Path) -> Option<DiskSpace> {
    OsFileSystem::default().space(dir).ok().filter(|space| space.total > 0)
}

/// The output of a command does not fit below the limit of a store.
#[derive(Debug)]
pub struct LimitExceeded {
    store: PathBuf,
    percent: u8,
    missing: u64,
}

impl std::error::Error for LimitExceeded {}

impl fmt::Display for LimitExceeded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "not enough disk space: the disk of {} would be close to or above {}% full, where its broker deletes unexpired \
             messages or refuses new ones (diskSpaceCleanForciblyRatio, diskSpaceWarningLevelRatio); write to another \
             disk, or free {} MiB. If no broker is running on this disk, pass --force (without --online) and free \
             the space afterward",
            self.store.display(),
            self.percent,
            self.missing.div_ceil(MIB)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faulty::TempDir;

    #[test]
    fn output_must_leave_room_for_preallocation() {
        let disk = DiskSpace { total: 1000, free: 500 };
        let missing = |percent, size| Threshold::new(percent, disk).missing_bytes(disk, size, size);
        assert_eq!([missing(85, 329), missing(85, 350), missing(60, 50), missing(60, 51)], [0, 21, 0, 2]);
        assert_eq!([missing(40, 1), missing(40, 2)], [0, 104]);
    }

    #[test]
    fn recorded_limit_applies_inside_and_next_to_a_store() {
        let dir = TempDir::new();
        let store = dir.0.join("store");
        fs::create_dir_all(store.join("commitlog")).expect("create the directory");
        save(&store, 40).expect("save");
        for mut guard in [
            DiskGuard::for_export(&store, &dir.0.join("backup")),
            DiskGuard::for_import(&dir.0.join("new/copy")),
            DiskGuard::for_import(&store.join("copy")),
        ] {
            assert_eq!(guard.check(u64::MAX).expect_err("too large").percent, 40);
        }
    }
}
