//! Read-only memory mapping of a log segment. This is the only `unsafe` code in the binary.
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

    /// Returns the pages of `range` that are not in memory, or none if that is unknown.
    pub fn missing_pages(&self, range: Range<usize>) -> impl Iterator<Item = Range<usize>> + use<> {
        // SAFETY: `sysconf` has no preconditions.
        let page = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as usize;
        let at = range.start - range.start % page;
        let bytes = self.0.get(at..range.end.min(self.size())).unwrap_or_default();
        let mut flags = vec![1_u8; bytes.len().div_ceil(page)];
        // SAFETY: the range is mapped, `mincore` does not access it, and `flags` has one byte for each of its pages.
        unsafe { libc::mincore(bytes.as_ptr().cast_mut().cast(), bytes.len(), flags.as_mut_ptr().cast()) };
        (at..).step_by(page).zip(flags).filter(|(_, flag)| flag & 1 == 0).map(move |(start, _)| start..start + page)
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
