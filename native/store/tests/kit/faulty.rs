//! Test helpers: a file system with fault injection (full disk, failed flush, process kill), and temporary directories.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::{fs, io};

use skylark_core::retention::DiskSpace;

use super::fs::{DirEntry, File, FileSystem};
use super::os::{OsFile, OsFileSystem};
use super::segments::parse_base;

/// The operating system's file system, with injected faults.
#[derive(Clone, Debug, Default)]
pub struct Faulty {
    os: OsFileSystem,
    pub faults: Arc<Faults>,
    /// Whether names match regardless of case, and keep the case with which they were created, as on macOS.
    ignores_case: bool,
}

impl Faulty {
    pub fn case_insensitive() -> Self {
        Self { ignores_case: true, ..Self::default() }
    }

    fn resolve(&self, path: &Path) -> PathBuf {
        match (path.parent(), path.file_name()) {
            (Some(parent), Some(name)) if self.ignores_case && !path.exists() => {
                let parent = self.resolve(parent);
                let mut entries = fs::read_dir(&parent).into_iter().flatten().flatten();
                let existing = entries.find(|entry| entry.file_name().eq_ignore_ascii_case(name));
                existing.map_or_else(|| parent.join(name), |entry| entry.path())
            }
            _ => path.to_owned(),
        }
    }
}

#[derive(Debug)]
pub struct Faults {
    /// Allocations beyond this log position fail.
    pub capacity: AtomicU64,
    /// Number of bytes that can still be allocated. Deleting a log segment adds its size.
    pub free_bytes: AtomicI64,
    /// If set, the next flush fails.
    pub fail_next_flush: AtomicBool,
    /// If set, a flush of the file system cannot report failed writes, as before Linux 5.8.
    pub lacks_sync_all: AtomicBool,
    /// Number of modifying calls that succeed before all further ones fail, as if the process were killed.
    pub calls_left: AtomicU64,
    /// If set, the disk reports no free space.
    pub full: AtomicBool,
    /// If set, the next write stops halfway with a disk-full error.
    pub tear_next_write: AtomicBool,
    /// The log ranges that were prefetched.
    pub prefetched: Mutex<Vec<Range<u64>>>,
}

impl Faults {
    fn call(&self) -> io::Result<()> {
        let left = |left: u64| left.checked_sub(1);
        let left = self.calls_left.try_update(Ordering::Relaxed, Ordering::Relaxed, left);
        left.map(drop).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

impl Default for Faults {
    fn default() -> Self {
        let no = || AtomicBool::new(false);
        let capacity = AtomicU64::new(u64::MAX);
        let calls_left = AtomicU64::new(u64::MAX);
        let free_bytes = AtomicI64::new(i64::MAX / 2);
        Self {
            capacity,
            free_bytes,
            fail_next_flush: no(),
            lacks_sync_all: no(),
            calls_left,
            full: no(),
            tear_next_write: no(),
            prefetched: Mutex::default(),
        }
    }
}

#[derive(Debug)]
pub struct FaultyFile {
    file: OsFile,
    base: u64,
    faults: Arc<Faults>,
}

impl FileSystem for Faulty {
    type File = FaultyFile;
    type Lock = <OsFileSystem as FileSystem>::Lock;

    fn open(&self, path: &Path, create: bool) -> io::Result<FaultyFile> {
        if create {
            self.faults.call()?;
        }
        let base = path.file_name().and_then(|name| parse_base(name.to_str()?)).unwrap_or(0);
        Ok(FaultyFile { file: self.os.open(&self.resolve(path), create)?, base, faults: self.faults.clone() })
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.faults.call()?;
        self.os.create_dir(&self.resolve(dir))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.os.list(&self.resolve(dir))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.faults.call()?;
        if path.parent().is_some_and(|dir| dir.ends_with("commitlog")) {
            let len = self.os.open(&self.resolve(path), false)?.size()?;
            self.faults.free_bytes.fetch_add(len as i64, Ordering::Relaxed);
        }
        self.os.remove(&self.resolve(path))
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.os.remove_dir(&self.resolve(dir))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.faults.call()?;
        self.os.rename(&self.resolve(from), &self.resolve(to))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.faults.call()?;
        self.os.sync_dir(&self.resolve(dir))
    }

    fn sync_all(&self, dir: &Path) -> io::Result<()> {
        if self.faults.lacks_sync_all.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::Unsupported.into());
        }
        self.os.sync_all(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Self::Lock>> {
        self.os.lock(path)
    }

    /// Reports the disk as full if [`Faults::full`] is set, and as half full otherwise, regardless of the real disk.
    fn space(&self, _: &Path) -> io::Result<DiskSpace> {
        let total = 1 << 40;
        Ok(DiskSpace { total, free: if self.faults.full.load(Ordering::Relaxed) { 0 } else { total / 2 } })
    }

    fn pid(&self) -> u32 {
        self.os.pid()
    }

    fn utc_offset(&self) -> i32 {
        self.os.utc_offset()
    }
}

impl File for FaultyFile {
    type Slice = <OsFile as File>::Slice;

    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.faults.call()?;
        self.file.set_len(len)
    }

    fn read_at(&self, out: &mut [u8], at: u64) -> io::Result<usize> {
        self.file.read_at(out, at)
    }

    fn write_at(&self, bytes: &[u8], at: u64) -> io::Result<()> {
        self.faults.call()?;
        if self.faults.tear_next_write.swap(false, Ordering::Relaxed) {
            self.file.write_at(&bytes[..bytes.len() / 2], at)?;
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.file.write_at(bytes, at)
    }

    fn prefetch(&self, range: Range<u64>) {
        self.faults
            .prefetched
            .lock()
            .expect("lock is not poisoned")
            .push(self.base + range.start..self.base + range.end);
        self.file.prefetch(range);
    }

    fn sync_data(&self) -> io::Result<()> {
        self.faults.call()?;
        if self.faults.fail_next_flush.swap(false, Ordering::Relaxed) {
            Err(io::ErrorKind::Other.into())
        } else {
            self.file.sync_data()
        }
    }

    fn allocate(&self, at: u64, len: u64) -> io::Result<()> {
        let full = self.base + at + len > self.faults.capacity.load(Ordering::Relaxed)
            || self.faults.free_bytes.load(Ordering::Relaxed) < len as i64;
        if full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.faults.free_bytes.fetch_sub(len as i64, Ordering::Relaxed);
        self.file.allocate(at, len)
    }

    fn zero(&self, at: u64, len: u64) -> io::Result<()> {
        self.file.zero(at, len)
    }

    fn data_range(&self, len: u64) -> Option<(u64, u64)> {
        self.file.data_range(len)
    }

    fn slice(&self, range: Range<u64>) -> io::Result<Self::Slice> {
        self.file.slice(range)
    }
}

/// A temporary directory that is deleted on drop.
pub struct TempDir(pub PathBuf);

impl Default for TempDir {
    fn default() -> Self {
        Self::new()
    }
}

impl TempDir {
    pub fn new() -> Self {
        Self::within(&std::env::temp_dir())
    }

    /// Creates the directory on a RAM disk if there is one, for tests with many small files.
    pub fn in_memory() -> Self {
        let memory = Path::new("/dev/shm");
        Self::within(if memory.is_dir() { memory.to_owned() } else { std::env::temp_dir() }.as_path())
    }

    /// # Panics
    /// If the directory cannot be created.
    pub fn within(parent: &Path) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        // Parallel tests exceed the default limit of 256 open files on macOS.
        _ = rlimit::increase_nofile_limit(u64::MAX);
        let n = COUNT.fetch_add(1, Ordering::Relaxed);
        let dir = parent.join(format!("skylark-store-{}-{n}", std::process::id()));
        fs::create_dir_all(&dir).expect("create temporary directory");
        Self(dir)
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        _ = fs::remove_dir_all(&self.0);
    }
}
