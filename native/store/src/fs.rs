//! The file system abstraction that the store is written against.
//!
//! `OsFileSystem` is the real implementation, and the simulator has an in-memory one that models power failures. The
//! store code is the same for both and may assume only this crash model:
//!
//! - Written bytes and the file length are durable after [`File::sync_data`].
//! - Creating, renaming or removing a file is durable after [`FileSystem::sync_dir`] on its directory.
//! - Until then, any subset of the changes may be lost, in any order.

use std::fmt::Debug;
use std::io;
use std::ops::Range;
use std::path::Path;

use skylark_core::retention::DiskSpace;
use skylark_core::time::Unix;

/// Size of each write of zeros, in bytes. Kept small because a write blocks other writes to the file, including log
/// appends.
const ZERO_CHUNK: usize = 64 << 10;

/// A file system.
pub trait FileSystem: Clone + Debug + Send + Sync + 'static {
    /// An open file.
    type File: File;
    /// A file lock that is released on drop.
    type Lock: Debug + Send + Sync;

    /// Opens a file for reading and writing. If `create` is set, creates the file if it does not exist.
    fn open(&self, path: &Path, create: bool) -> io::Result<Self::File>;
    /// Creates a directory and any missing parents. Succeeds if the directory exists.
    fn create_dir(&self, dir: &Path) -> io::Result<()>;
    /// Lists a directory, sorted by name and omitting names that are not UTF-8. Fails with `NotFound` if it does not
    /// exist.
    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>>;
    /// Removes a file. Open handles remain readable.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory. Fails unless it is empty.
    fn remove_dir(&self, dir: &Path) -> io::Result<()>;
    /// Renames a file, replacing any file at `to`.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Makes the entries of a directory durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Flushes the whole file system that contains `dir`. Fails with `Unsupported` if the platform has no such call, or
    /// if the call does not report failed writes. The caller must then flush each file.
    fn sync_all(&self, dir: &Path) -> io::Result<()>;
    /// Makes the given files and directories durable together. Returns `false`, without doing so, if the platform has
    /// nothing cheaper than flushing each one.
    fn sync_batch<'a>(&self, _paths: impl Iterator<Item = &'a Path>) -> io::Result<bool> {
        Ok(false)
    }
    /// Takes an exclusive lock on a file, creating it if necessary. Returns `None` if the file is already locked.
    fn lock(&self, path: &Path) -> io::Result<Option<Self::Lock>>;
    /// Returns the size and free space of the disk that contains `dir`. Blocks reserved for other users count toward
    /// neither.
    fn space(&self, dir: &Path) -> io::Result<DiskSpace>;
    /// Returns the id of the current process.
    fn pid(&self) -> u32;
    /// Returns the offset of local time from UTC, in minutes.
    fn utc_offset(&self) -> i32;
    /// Returns the maximum size of one cache of open files that the process's open file limit allows.
    fn max_cached_files(&self) -> usize {
        usize::MAX
    }
}

/// An open file that can be shared between threads.
pub trait File: Debug + Send + Sync + 'static {
    /// A reference-counted range of the file, which keeps its bytes alive. The store requests slices only of ranges
    /// that it has finished writing.
    type Slice: AsRef<[u8]> + From<Vec<u8>> + Clone + Debug + Send + Sync + 'static;

    /// Returns the file length in bytes.
    fn size(&self) -> io::Result<u64>;
    /// Sets the file length. Added bytes read as zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Reads from offset `at` and returns the number of bytes read, which is 0 at the end of the file.
    fn read_at(&self, out: &mut [u8], at: u64) -> io::Result<usize>;
    /// Writes all of `bytes` at `at`.
    fn write_at(&self, bytes: &[u8], at: u64) -> io::Result<()>;
    /// Hints that a range will be written soon. Returns immediately and does not change the file.
    fn prefetch(&self, _range: Range<u64>) {}
    /// Starts reading exactly `range` into memory, and returns immediately.
    fn read_ahead(&self, _range: Range<u64>) {}
    /// Hints that the flushed pages of `range` may leave the page cache.
    fn evict(&self, _range: Range<u64>) {}

    /// Returns the number of bytes at the start of `range` whose slice can be read without waiting for the disk.
    fn cached_len(&self, range: Range<u64>) -> u64 {
        range.end - range.start
    }

    /// Makes a range that was just read count as cached, even if the file system reports otherwise.
    fn on_loaded(&self, _range: Range<u64>) {}

    /// Makes the file's content and length durable.
    fn sync_data(&self) -> io::Result<()>;
    /// Allocates blocks for `len` bytes at `at`, within the file's length, so that later writes there cannot fail for
    /// lack of space. May overwrite the range with zeros. A copy-on-write file system may only check for free space.
    fn allocate(&self, at: u64, len: u64) -> io::Result<()>;
    /// Makes `len` bytes at `at` read as zeros. May free their blocks.
    fn zero(&self, at: u64, len: u64) -> io::Result<()>;
    /// Returns the start and end of the part of the file that may hold non-zero data. Considers only the first `len`
    /// bytes. Returns `None` if they hold no data.
    fn data_range(&self, len: u64) -> Option<(u64, u64)>;
    /// Returns a slice of `range`, which must be within the file.
    fn slice(&self, range: Range<u64>) -> io::Result<Self::Slice>;
}

/// An entry of a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirEntry {
    pub name: String,
    /// File length in bytes.
    pub len: u64,
    pub is_dir: bool,
    /// Time of the last modification.
    pub modified: Unix,
}

/// Converts a `NotFound` error to `Ok(None)`.
pub fn ignore_not_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Lists a directory. Returns an empty list if it does not exist.
pub fn list<F: FileSystem>(files: &F, dir: &Path) -> io::Result<Vec<DirEntry>> {
    Ok(ignore_not_found(files.list(dir))?.unwrap_or_default())
}

/// Reads a whole file.
pub fn read<F: FileSystem>(files: &F, path: &Path) -> io::Result<Vec<u8>> {
    let file = files.open(path, false)?;
    let mut bytes = vec![0; file.size()? as usize];
    read_or_zeros(&file, &mut bytes, 0)?;
    Ok(bytes)
}

/// Creates or overwrites a file with `bytes`, without flushing it.
pub fn write<F: FileSystem>(files: &F, path: &Path, bytes: &[u8]) -> io::Result<F::File> {
    let file = files.open(path, true)?;
    // After a truncation, even of an empty file, ext4 starts a flush when the file is closed.
    if file.size()? > 0 {
        file.set_len(0)?;
    }
    file.write_at(bytes, 0)?;
    Ok(file)
}

/// Fills `out` from offset `from`. Bytes beyond the end of the file read as zeros.
pub fn read_or_zeros(file: &impl File, out: &mut [u8], from: u64) -> io::Result<()> {
    let mut done = 0;
    while done < out.len() {
        match file.read_at(&mut out[done..], from + done as u64) {
            Ok(0) => {
                out[done..].fill(0);
                return Ok(());
            }
            Ok(read) => done += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Writes `len` zero bytes at offset `from`.
pub fn write_zeros(file: &impl File, from: u64, len: u64) -> io::Result<()> {
    let zeros = vec![0; ZERO_CHUNK.min(len as usize)];
    let mut done = 0;
    while done < len {
        let chunk = (len - done).min(ZERO_CHUNK as u64);
        file.write_at(&zeros[..chunk as usize], from + done)?;
        done += chunk;
    }
    Ok(())
}

/// Returns whether any byte in `from..to` is non-zero. Holes are not read.
pub fn has_data(file: &impl File, from: u64, to: u64) -> io::Result<bool> {
    let Some((start, end)) = file.data_range(to) else { return Ok(false) };
    let mut buffer = vec![0; 256 << 10];
    let mut at = from.max(start);
    let end = to.min(end);
    while at < end {
        let len = ((end - at) as usize).min(buffer.len());
        let read = file.read_at(&mut buffer[..len], at)?;
        if read == 0 {
            return Ok(false);
        }
        if buffer[..read].iter().any(|b| *b != 0) {
            return Ok(true);
        }
        at += read as u64;
    }
    Ok(false)
}
