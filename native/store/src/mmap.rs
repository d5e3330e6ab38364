//! Read-only memory mapping of a log segment, and the check whether its pages are in memory. This is the only `unsafe`
//! code in the binary.
//!
//! Writes go through the file and are visible in the mapping, because both share the page cache. The mapping is never
//! written to, so a full disk cannot raise `SIGBUS` (STO-1). Two causes of `SIGBUS` remain:
//!
//! - Another process truncates the file. The lock on the store directory guards against this.
//! - An evicted page cannot be read back from disk. To reduce this risk, bytes that are not in the page cache
//!   are first read with a system call (see `Segments::fetch_record`), and slices are written to sockets with a
//!   system call. A system call returns an error instead of raising the signal.
#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::ops::{Deref, Range};
use std::sync::Arc;

use memmap2::{Mmap, MmapOptions};
use nix::libc;

/// A shared, read-only mapping of a whole file. It is unmapped when the last slice is dropped.
#[derive(Debug)]
pub struct MappedFile(Mmap);

impl MappedFile {
    /// Maps the first `len` bytes of `file`, which must be at least that long.
    pub fn new(file: &File, len: usize) -> io::Result<Arc<Self>> {
        // SAFETY: a file mapping is sound as long as the file is not truncated and the bytes that are read do not
        // change. Segments are created at their full length and never shortened, and the lock on the store directory
        // excludes other brokers. Callers take slices only of log bytes whose write has completed, and those bytes no
        // longer change.
        let map = unsafe { MmapOptions::new().len(len).map(file)? };
        // The store reads ahead by itself. The kernel would do that on the thread that touches a page.
        _ = map.advise(memmap2::Advice::Random);
        Ok(Arc::new(Self(map)))
    }

    pub fn size(&self) -> usize {
        self.0.len()
    }

    /// Returns the first position in `range` whose page is not in memory, or `None` if there is none or that is unknown.
    /// `file` is the mapped file.
    #[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "only Linux needs the file"))]
    pub fn first_missing(&self, file: &File, range: Range<usize>) -> Option<usize> {
        let range = range.start..range.end.min(self.size());
        #[cfg(target_os = "linux")]
        if !*filtered::ALLOWS_MINCORE {
            return filtered::first_missing(file, range);
        }
        // SAFETY: `sysconf` has no preconditions.
        let page = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as usize;
        let at = range.start - range.start % page;
        let bytes = self.0.get(at..range.end)?;
        let mut flags = vec![1_u8; bytes.len().div_ceil(page)];
        // SAFETY: the range is mapped, `mincore` does not access it, and `flags` has one byte for each of its pages.
        unsafe { libc::mincore(bytes.as_ptr().cast_mut().cast(), bytes.len(), flags.as_mut_ptr().cast()) };
        flags.iter().position(|flag| flag & 1 == 0).map(|index| range.start.max(at + index * page))
    }
}

/// Works around a seccomp filter that kills the process for `mincore`, as systemd's `@system-service` does.
#[cfg(target_os = "linux")]
mod filtered {
    use std::fs::File;
    use std::io;
    use std::ops::Range;
    use std::os::fd::AsRawFd as _;
    use std::sync::LazyLock;

    use nix::errno::Errno;
    use nix::libc;

    /// A process cannot read its filter, so a child process tries the call.
    pub static ALLOWS_MINCORE: LazyLock<bool> = LazyLock::new(|| {
        let mut status = -1;
        // SAFETY: the child only makes system calls, which is allowed after a fork in a process with threads. An empty
        // range makes `mincore` ignore its pointers.
        unsafe {
            if libc::prctl(libc::PR_GET_SECCOMP) == 0 {
                return true;
            }
            let child = libc::fork();
            if child == 0 {
                // The filter's signal would otherwise write a core dump.
                libc::prctl(libc::PR_SET_DUMPABLE, 0_usize);
                libc::_exit(libc::mincore(std::ptr::null_mut(), 0, std::ptr::null_mut()));
            }
            while child > 0 && libc::waitpid(child, &raw mut status, 0) < 0 && Errno::last() == Errno::EINTR {}
        }
        status == 0
    });

    /// Finds the first missing page with a read that does not wait. Unlike `mincore`, that copies the cached bytes, may
    /// start to load the others, and is not supported by every file system.
    pub fn first_missing(file: &File, range: Range<usize>) -> Option<usize> {
        let mut buffer = Vec::<u8>::with_capacity(range.len());
        let target = libc::iovec { iov_base: buffer.as_mut_ptr().cast(), iov_len: range.len() };
        // SAFETY: the call writes at most `iov_len` bytes, for which `buffer` has capacity. It is a raw system call because
        // musl has no wrapper. The kernel ignores the upper half of the offset on 64-bit systems.
        let result = unsafe {
            let fd = libc::c_long::from(file.as_raw_fd());
            let flags = libc::c_long::from(libc::RWF_NOWAIT);
            libc::syscall(libc::SYS_preadv2, fd, &raw const target, 1_usize, range.start, 0_usize, flags)
        };
        match usize::try_from(result) {
            Ok(len) => (len < range.len()).then_some(range.start + len),
            Err(_) => (io::Error::last_os_error().kind() == io::ErrorKind::WouldBlock).then_some(range.start),
        }
    }
}

/// A reference-counted range of a segment.
#[derive(Clone, Debug)]
pub enum FileSlice {
    /// A range of the segment's mapping. Keeps the mapping alive.
    Mapped(Arc<MappedFile>, Range<usize>),
    /// A copy of the bytes, for a kept record or a segment that cannot be mapped.
    Copied(Arc<Vec<u8>>),
}

impl FileSlice {
    /// Returns the slice for `range` of `map`, or `None` if the range is out of bounds.
    pub fn mapped(map: Arc<MappedFile>, range: Range<usize>) -> Option<Self> {
        (range.start <= range.end && range.end <= map.0.len()).then_some(Self::Mapped(map, range))
    }
}

impl From<Vec<u8>> for FileSlice {
    fn from(bytes: Vec<u8>) -> Self {
        Self::Copied(Arc::new(bytes))
    }
}

impl Deref for FileSlice {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        match self {
            Self::Mapped(map, range) => &map.0[range.clone()],
            Self::Copied(bytes) => bytes,
        }
    }
}

impl AsRef<[u8]> for FileSlice {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl PartialEq for FileSlice {
    fn eq(&self, other: &Self) -> bool {
        self[..] == other[..]
    }
}

impl Eq for FileSlice {}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use nix::sys::statfs::{BTRFS_SUPER_MAGIC, EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC, fstatfs};

    use super::*;
    use crate::faulty::TempDir;

    #[test]
    fn both_checks_find_the_end_of_the_cached_pages() {
        const WRITTEN: usize = 2 << 20;
        let dir = TempDir::new();
        let file = File::create_new(dir.0.join("segment")).expect("create the file");
        file.write_all_at(&vec![1; WRITTEN], 0).expect("write");
        file.set_len(4 * WRITTEN as u64).expect("set the length");
        let map = MappedFile::new(&file, 4 * WRITTEN).expect("map the file");
        assert_eq!(map.first_missing(&file, 100..WRITTEN), None);
        assert_eq!(filtered::first_missing(&file, 100..WRITTEN), None);
        assert_eq!(map.first_missing(&file, WRITTEN - 100..WRITTEN + 100), Some(WRITTEN));
        assert_eq!(map.first_missing(&file, WRITTEN + 100..WRITTEN + 200), Some(WRITTEN + 100));
        // A read fills a hole without waiting, so only the end of the file cuts it short for certain.
        let kind = fstatfs(&file).expect("the file system's type").filesystem_type();
        let expected = [EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC, BTRFS_SUPER_MAGIC].contains(&kind).then_some(WRITTEN);
        file.set_len(WRITTEN as u64).expect("set the length");
        assert!(expected.is_none() || filtered::first_missing(&file, WRITTEN - 100..WRITTEN + 100) == expected);
    }
}
