//! The [`FileSystem`] implementation for the operating system: positional I/O, preallocation and hole punching, a lock
//! that the Java broker respects, and memory-mapped slices.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions, TryLockError};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::{Arc, Once, OnceLock};
use std::time::UNIX_EPOCH;

use skylark_core::retention::DiskSpace;
use skylark_core::time::Unix;

use super::Shortage;
use super::fs::{DirEntry, File, FileSystem, read_or_zeros, write_zeros};
use super::mmap::{FileSlice, MappedFile};
use super::page_cache::PageCache;

/// Disk space that preallocation leaves free, in bytes. Retention deletes a segment only after a checkpoint covers it, so
/// a log that used the last block could never shrink again.
const RESERVED_BYTES: u64 = 2 << 20;

/// Selects the code for macOS. It uses only portable calls, so that every platform compiles it.
const IS_MACOS: bool = cfg!(target_os = "macos");
/// Size of a read that looks for non-zero bytes.
const SCAN_BYTES: usize = 64 << 10;

/// The host's file system.
#[derive(Clone, Copy, Debug, Default)]
pub struct OsFileSystem {
    /// If set, every modifying call fails, and no write permission is needed.
    pub read_only: bool,
}

/// An open file. It is memory-mapped on the first slice request, so it must have its full length by then.
#[derive(Debug)]
pub struct OsFile {
    file: fs::File,
    map: OnceLock<PageCache>,
    /// Limits the warning about a failed mapping to one per file.
    map_warning: Once,
}

impl OsFile {
    fn mapping(&self) -> io::Result<&PageCache> {
        if let Some(cache) = self.map.get() {
            return Ok(cache);
        }
        let map = MappedFile::new(&self.file, self.size()? as usize)?;
        Ok(self.map.get_or_init(|| PageCache::new(map)))
    }

    /// Reads `range` into a buffer, after mapping the file failed with `error`.
    #[cold]
    fn copy_range(&self, range: Range<u64>, error: &io::Error) -> io::Result<FileSlice> {
        self.map_warning.call_once(|| {
            tracing::warn!(%error, "cannot memory-map a log segment, so reads from it are slower; check the address space limit (ulimit -v) and vm.max_map_count");
        });
        let mut bytes = vec![0; (range.end - range.start) as usize];
        self.file.read_exact_at(&mut bytes, range.start)?;
        Ok(FileSlice::Copied(Arc::new(bytes)))
    }

    /// Returns whether the disk has less than `len` bytes available. Returns `false` if it does not report its size.
    #[allow(clippy::unnecessary_cast, reason = "the field types differ between platforms")]
    fn lacks_space(&self, len: u64) -> bool {
        nix::sys::statvfs::fstatvfs(&self.file).is_ok_and(|stats| {
            stats.blocks() > 0 && (stats.blocks_available() as u64).saturating_mul(stats.fragment_size() as u64) < len
        })
    }

    fn allocate_blocks(&self, at: u64, len: u64) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        if self.fallocate_in_steps(at, len)? {
            return Ok(());
        }
        write_zeros(self, at, len)
    }

    /// Allocates blocks. Returns `false` if the file system does not support that.
    ///
    /// An allocation blocks all writes to its file. On tmpfs, it takes time for each page, so it proceeds in short steps.
    #[cfg(target_os = "linux")]
    fn fallocate_in_steps(&self, at: u64, len: u64) -> io::Result<bool> {
        use nix::sys::statfs::{TMPFS_MAGIC, fstatfs};
        const TMPFS_STEP: u64 = 256 << 10;
        let is_tmpfs = fstatfs(&self.file).is_ok_and(|stats| stats.filesystem_type() == TMPFS_MAGIC);
        let step = if is_tmpfs { TMPFS_STEP } else { len.max(1) };
        for done in (0..len).step_by(step as usize) {
            if done > 0 {
                // Without a pause, this thread takes the file's lock again before a waiting writer has woken up.
                std::thread::sleep(std::time::Duration::from_micros(20));
            }
            if !fallocate(&self.file, nix::fcntl::FallocateFlags::FALLOC_FL_KEEP_SIZE, at + done, step.min(len - done))?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Zeros a range without filling its holes, which can be most of a segment.
    fn overwrite_data(&self, at: u64, len: u64) -> io::Result<()> {
        let end = self.data_range(at + len).map_or(0, |(_, end)| end.min(at + len));
        for from in (at..end).step_by(SCAN_BYTES) {
            let len = SCAN_BYTES.min((end - from) as usize);
            if !self.has_only_zeros(from, len) {
                write_zeros(self, from, len as u64)?;
            }
        }
        Ok(())
    }

    /// Like [`Self::seek_data`], for APFS, which can report unflushed data as a hole (<https://bugs.gnu.org/61386>).
    /// Flushes the file first, and returns the whole range if data follows the reported end.
    fn seek_data_checked(&self, len: u64) -> Option<(u64, u64)> {
        let end = nix::unistd::fsync(&self.file).map_or(len, |()| self.seek_data(len).map_or(0, |(_, end)| end));
        let end = if end >= len || self.has_only_zeros(end, SCAN_BYTES) { end } else { len };
        (end > 0).then_some((0, end))
    }

    /// Finds the data range with `SEEK_DATA` and `SEEK_HOLE`. Returns the whole range if they are unavailable.
    fn seek_data(&self, len: u64) -> Option<(u64, u64)> {
        use nix::errno::Errno;
        use nix::unistd::{Whence, lseek};
        let mut found: Option<(u64, u64)> = None;
        let mut at = 0;
        while at < len as i64 {
            match lseek(&self.file, at, Whence::SeekData) {
                Ok(start) => {
                    let end = lseek(&self.file, start, Whence::SeekHole).unwrap_or(len as i64);
                    found = Some((found.map_or(start as u64, |f| f.0), end as u64));
                    at = end.max(start + 1);
                }
                Err(Errno::ENXIO) => return found,
                Err(_) => return Some((0, len)),
            }
        }
        found
    }

    /// Returns `false` if the range is unreadable.
    fn has_only_zeros(&self, at: u64, len: usize) -> bool {
        let mut bytes = vec![0; len];
        read_or_zeros(self, &mut bytes, at).is_ok() && bytes == vec![0; len]
    }
}

impl OsFileSystem {
    fn check_writable(self) -> io::Result<()> {
        if self.read_only { Err(io::ErrorKind::ReadOnlyFilesystem.into()) } else { Ok(()) }
    }
}

impl FileSystem for OsFileSystem {
    type File = OsFile;
    type Lock = Option<fs::File>;

    fn open(&self, path: &Path, create: bool) -> io::Result<OsFile> {
        if create {
            self.check_writable()?;
        }
        let mut options = OpenOptions::new();
        let file = options
            .read(true)
            .write(!self.read_only)
            .create(create)
            .truncate(false)
            .mode(0o600)
            .open(path)
            .map_err(diagnose(path))?;
        Ok(OsFile { file, map: OnceLock::new(), map_warning: Once::new() })
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.check_writable()?;
        fs::create_dir_all(dir).map_err(diagnose(dir))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(dir).map_err(diagnose(dir))? {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            let metadata = match entry.metadata() {
                // The entry was deleted after it was listed.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                other => other?,
            };
            let modified = metadata.modified().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
            let modified = Unix(modified.map_or(0, |since| since.as_millis() as i64));
            entries.push(DirEntry { name, len: metadata.len(), is_dir: metadata.is_dir(), modified });
        }
        entries.sort();
        Ok(entries)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.check_writable()?;
        fs::remove_file(path)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.check_writable()?;
        fs::remove_dir(dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.check_writable()?;
        fs::rename(from, to)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        fs::File::open(dir).map_err(diagnose(dir))?.sync_all()
    }

    fn sync_all(&self, dir: &Path) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        {
            nix::unistd::syncfs(fs::File::open(dir).map_err(diagnose(dir))?)?;
            if nix::sys::utsname::uname().is_ok_and(|name| reports_syncfs_errors(&name.release().to_string_lossy())) {
                return Ok(());
            }
        }
        Err(io::Error::new(io::ErrorKind::Unsupported, format!("{}: no syncfs that reports errors", dir.display())))
    }

    /// On macOS, `fsync` only sends data to the drive. One `F_FULLFSYNC`, which `sync_all` issues, then flushes the
    /// drive's cache for all files.
    fn sync_batch<'a>(&self, paths: impl Iterator<Item = &'a Path>) -> io::Result<bool> {
        if !IS_MACOS {
            return Ok(false);
        }
        let mut devices = BTreeMap::new();
        for path in paths {
            let file = fs::File::open(path).map_err(diagnose(path))?;
            nix::unistd::fsync(&file)?;
            devices.entry(file.metadata()?.dev()).or_insert(file);
        }
        devices.values().try_for_each(fs::File::sync_all).map(|()| true)
    }

    /// The lock excludes other handles in this process and other processes, including a Java broker. In read-only mode, it
    /// is shared instead of exclusive.
    fn lock(&self, path: &Path) -> io::Result<Option<Self::Lock>> {
        let file = match self.open(path, !self.read_only) {
            Err(error) if self.read_only && error.kind() == io::ErrorKind::NotFound => return Ok(Some(None)),
            other => other?.file,
        };
        match try_lock(&file, self.read_only) {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Ok(None),
            Err(TryLockError::Error(error)) => return Err(error),
        }
        if !self.read_only && file.metadata()?.len() == 0 {
            file.write_all_at(b"lock", 0)?;
        }
        Ok(Some(Some(file)))
    }

    #[allow(clippy::unnecessary_cast, reason = "the field types differ between platforms")]
    fn space(&self, dir: &Path) -> io::Result<DiskSpace> {
        let stats = nix::sys::statvfs::statvfs(dir)?;
        let bytes = |blocks| blocks as u64 * stats.fragment_size() as u64;
        let used = bytes(stats.blocks() - stats.blocks_free());
        let free = bytes(stats.blocks_available());
        Ok(DiskSpace { total: used + free, free })
    }

    fn pid(&self) -> u32 {
        std::process::id()
    }

    fn utc_offset(&self) -> i32 {
        jiff::ZonedDateTime::now().offset().seconds() / 60
    }

    fn max_cached_files(&self) -> usize {
        use nix::sys::resource::{Resource::RLIMIT_NOFILE, getrlimit};
        getrlimit(RLIMIT_NOFILE).map_or(usize::MAX, |(limit, _)| (limit / 16) as usize)
    }
}

/// Takes an open file description lock on the first byte. Unlike `flock`, it conflicts with the Java broker's lock.
#[cfg(target_os = "linux")]
fn try_lock(file: &fs::File, is_shared: bool) -> Result<(), TryLockError> {
    use nix::errno::Errno;
    use nix::fcntl::{FcntlArg, fcntl};
    use nix::libc;
    let kind = if is_shared { libc::F_RDLCK } else { libc::F_WRLCK };
    let range = libc::flock {
        l_type: kind as libc::c_short,
        l_whence: libc::SEEK_SET as libc::c_short,
        l_start: 0,
        l_len: 1,
        l_pid: 0,
    };
    match fcntl(file, FcntlArg::F_OFD_SETLK(&range)) {
        Ok(_) => Ok(()),
        Err(Errno::EAGAIN | Errno::EACCES) => Err(TryLockError::WouldBlock),
        Err(error) => Err(TryLockError::Error(error.into())),
    }
}

/// Calls `flock`. On macOS and the BSDs, that lock conflicts with the Java broker's `fcntl` lock.
#[cfg(not(target_os = "linux"))]
fn try_lock(file: &fs::File, is_shared: bool) -> Result<(), TryLockError> {
    if is_shared { file.try_lock_shared() } else { file.try_lock() }
}

/// Returns a function that attaches the [`Shortage`], if any, to an error from opening or creating `path`.
fn diagnose(path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| {
        // A file system that allocates inodes on demand reports a total of 0, or runs out of them when it is full.
        let lacks_inodes = || {
            let stats = path.ancestors().find_map(|path| nix::sys::statvfs::statvfs(path).ok());
            stats.is_some_and(|stats| {
                stats.files() > 0 && stats.files_available() == 0 && stats.blocks_available() > stats.blocks() / 100
            })
        };
        let shortage = match error.raw_os_error() {
            Some(nix::libc::EMFILE) => Shortage::ProcessDescriptors,
            Some(nix::libc::ENFILE) => Shortage::SystemDescriptors,
            Some(nix::libc::ENOSPC) if lacks_inodes() => Shortage::Inodes,
            _ => return error,
        };
        io::Error::new(error.kind(), shortage)
    }
}

impl File for OsFile {
    type Slice = FileSlice;

    fn size(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn read_at(&self, out: &mut [u8], at: u64) -> io::Result<usize> {
        self.file.read_at(out, at)
    }

    fn write_at(&self, bytes: &[u8], at: u64) -> io::Result<()> {
        if let Some(cache) = self.map.get() {
            cache.mark_cached(at as usize..at as usize + bytes.len());
        }
        self.file.write_all_at(bytes, at)
    }

    #[cfg(target_os = "linux")]
    fn read_ahead(&self, range: Range<u64>) {
        use nix::fcntl::{PosixFadviseAdvice::POSIX_FADV_WILLNEED, posix_fadvise};
        _ = posix_fadvise(&self.file, range.start as i64, (range.end - range.start) as i64, POSIX_FADV_WILLNEED);
    }

    fn evict(&self, range: Range<u64>) {
        evict(&self.file, range);
    }

    fn cached_len(&self, range: Range<u64>) -> u64 {
        let range = range.start as usize..range.end as usize;
        self.mapping().map_or(range.len(), |cache| cache.cached_len(&self.file, range)) as u64
    }

    fn on_loaded(&self, range: Range<u64>) {
        if let Some(cache) = self.map.get() {
            cache.mark_cached(range.start as usize..range.end as usize);
        }
    }

    #[cfg(target_os = "linux")]
    fn prefetch(&self, range: Range<u64>) {
        super::prefetch::request(&self.file, range);
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    /// Leaves `RESERVED_BYTES` of the disk free.
    fn allocate(&self, at: u64, len: u64) -> io::Result<()> {
        if !self.lacks_space(len + RESERVED_BYTES) {
            // APFS is copy-on-write, so zeros reserve nothing for later writes. Only the store's small reserve file,
            // which exists to be deleted, needs real blocks.
            return if IS_MACOS && len > RESERVED_BYTES { Ok(()) } else { self.allocate_blocks(at, len) };
        }
        // A range that was allocated before a restart needs no space. Try a small one, and undo it if the file grew.
        if len <= RESERVED_BYTES && !IS_MACOS {
            let blocks = self.file.metadata()?.blocks();
            let result = self.allocate_blocks(at, len);
            if self.file.metadata()?.blocks() <= blocks {
                return result;
            }
            self.zero(at, len)?;
        }
        Err(io::ErrorKind::StorageFull.into())
    }

    fn zero(&self, at: u64, len: u64) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        {
            use nix::fcntl::FallocateFlags;
            let flags = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
            if fallocate(&self.file, flags, at, len)? {
                return Ok(());
            }
        }
        self.overwrite_data(at, len)
    }

    fn data_range(&self, len: u64) -> Option<(u64, u64)> {
        if IS_MACOS { self.seek_data_checked(len) } else { self.seek_data(len) }
    }

    fn slice(&self, range: Range<u64>) -> io::Result<FileSlice> {
        let map = match self.mapping() {
            Ok(cache) => &cache.map,
            // The data is intact, but the caller would treat an error as corruption and skip the records (DEL-1).
            // The next call tries to map the file again.
            Err(error) => return self.copy_range(range, &error),
        };
        let range = range.start as usize..range.end as usize;
        FileSlice::mapped(map.clone(), range).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }
}

/// Returns whether `syncfs` reports failed writes on this release of Linux. It does since 5.8.
#[cfg(target_os = "linux")]
fn reports_syncfs_errors(release: &str) -> bool {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(|number| number.parse::<u32>().unwrap_or(0));
    (numbers.next(), numbers.next()) >= (Some(5), Some(8))
}

/// Calls `fallocate`. Returns `false` if the file system does not support it.
#[cfg(target_os = "linux")]
fn fallocate(file: &fs::File, flags: nix::fcntl::FallocateFlags, at: u64, len: u64) -> io::Result<bool> {
    use nix::errno::Errno;
    loop {
        match nix::fcntl::fallocate(file, flags, at as i64, len as i64) {
            Ok(()) => return Ok(true),
            Err(Errno::EINTR) => {}
            Err(Errno::EOPNOTSUPP | Errno::ENOSYS) => return Ok(false),
            Err(error) => return Err(error.into()),
        }
    }
}

/// Hints that the flushed pages of `range` may leave the page cache. Only Linux has such a hint.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
pub fn evict(file: &fs::File, range: Range<u64>) {
    #[cfg(target_os = "linux")]
    if !range.is_empty() {
        use nix::fcntl::{PosixFadviseAdvice::POSIX_FADV_DONTNEED, posix_fadvise};
        _ = posix_fadvise(file, range.start as i64, (range.end - range.start) as i64, POSIX_FADV_DONTNEED);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faulty::TempDir;

    #[test]
    #[cfg(target_os = "linux")]
    fn syncfs_is_trusted_only_from_linux_5_8() {
        let releases = ["", "4.18.0-553.el8", "5.4.0-150-generic", "5.8-rc1", "5.15.0", "6.1.0"];
        assert_eq!(releases.map(reports_syncfs_errors), [false, false, false, true, true, true]);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn allocation_on_tmpfs_covers_exactly_its_range() {
        const LEN: u64 = (1 << 20) + 8192;
        let dir = TempDir::within(Path::new("/dev/shm"));
        let file = OsFileSystem::default().open(&dir.0.join("segment"), true).expect("create the file");
        file.set_len(4 * LEN).expect("set the length");
        file.allocate(4096, LEN).expect("allocate");
        assert_eq!(file.file.metadata().expect("metadata").blocks() * 512, LEN);
    }

    #[test]
    fn zeroing_without_hole_punching_keeps_a_file_sparse() {
        const LEN: u64 = 256 << 20;
        let dir = TempDir::new();
        let file = OsFileSystem::default().open(&dir.0.join("segment"), true).expect("create the file");
        file.set_len(LEN).expect("set the length");
        file.write_at(&vec![7; 200_000], 0).expect("write");
        assert!(matches!(file.seek_data_checked(LEN), Some((0, 200_000..))));
        file.overwrite_data(5, LEN - 5).expect("zero");
        assert!(!file.has_only_zeros(4, 1) && file.has_only_zeros(5, 200_000));
        assert!(file.file.metadata().expect("metadata").blocks() * 512 < LEN / 2);
    }
}
