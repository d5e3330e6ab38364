//! Implements the store's [`FileSystem`] and [`File`] traits for the in-memory disk.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, MutexGuard};

use skylark_core::retention::DiskSpace;
use skylark_core::time::Unix;
use skylark_file_store::fs::{DirEntry, File, FileSystem};

use super::image::{DirChange, State, parent};
use super::{PAGE, SimFs};

/// Converts a path to the disk's internal form. `/` and `.` denote the root, whose name is empty.
fn normalize(path: &Path) -> String {
    match path.to_string_lossy().trim_end_matches('/') {
        "." => String::new(),
        path => path.to_owned(),
    }
}

/// A store directory lock, released on drop.
#[derive(Debug)]
pub struct SimLock {
    fs: SimFs,
    path: String,
    incarnation: u64,
}

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut state = self.fs.state();
        if state.incarnation == self.incarnation {
            state.locks.remove(&self.path);
        }
    }
}

impl SimFs {
    fn remove_entry(&self, path: &Path, is_dir: bool) -> io::Result<()> {
        let path = normalize(path);
        let mut state = self.state();
        state.check_alive()?;
        let inode = state.lookup(&path, is_dir)?;
        state.start_operation("remove", |_| path.clone(), 0..0)?;
        state.unlink(&path);
        let dir = parent(&path).to_owned();
        state.changes.push(DirChange { dir, removed: Some(path), added: None, inode });
        state.check_alive()
    }
}

impl FileSystem for SimFs {
    type File = SimFile;
    type Lock = SimLock;

    fn open(&self, path: &Path, create: bool) -> io::Result<SimFile> {
        let path = normalize(path);
        let mut state = self.state();
        state.check_alive()?;
        let inode = match state.lookup(&path, false) {
            Err(error) if create && error.kind() == io::ErrorKind::NotFound => {
                let dir = parent(&path).to_owned();
                if !dir.is_empty() {
                    state.lookup(&dir, true)?;
                }
                let crash = state.start_operation("open", |_| path.clone(), 0..0)?;
                let created = state.create(&path, false);
                if crash {
                    state.check_alive()?;
                }
                created
            }
            other => other?,
        };
        Ok(SimFile { fs: self.clone(), inode, incarnation: state.incarnation })
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        let dir = normalize(dir);
        let mut state = self.state();
        state.check_alive()?;
        let ends = dir.match_indices('/').map(|(at, _)| at).filter(|at| *at > 0).chain([dir.len()]);
        for path in ends.map(|end| &dir[..end]) {
            match state.lookup(path, true) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    state.start_operation("make_dir", |_| path.to_owned(), 0..0)?;
                    state.create(path, true);
                    state.check_alive()?;
                }
                other => drop(other?),
            }
        }
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let dir = normalize(dir);
        let state = self.state();
        state.check_alive()?;
        state.lookup(&dir, true)?;
        let prefix = format!("{dir}/");
        let names = state.names.range(prefix.clone()..).take_while(|(name, _)| name.starts_with(&prefix));
        let direct = names.filter(|(name, _)| !name[prefix.len()..].contains('/'));
        let entry = |(name, number): (&String, &u64)| {
            let inode = &state.inodes[number];
            DirEntry {
                name: name[prefix.len()..].into(),
                len: inode.len,
                is_dir: inode.dir,
                modified: Unix(inode.modified),
            }
        };
        Ok(direct.map(entry).collect())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.remove_entry(path, false)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        if self.list(dir)?.is_empty() {
            self.remove_entry(dir, true)
        } else {
            Err(io::ErrorKind::DirectoryNotEmpty.into())
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let from = normalize(from);
        let to = normalize(to);
        let mut state = self.state();
        state.check_alive()?;
        let inode = state.lookup(&from, false)?;
        state.start_operation("rename", |_| to.clone(), 0..0)?;
        state.names.remove(&from);
        state.unlink(&to);
        state.names.insert(to.clone(), inode);
        state.changes.push(DirChange { dir: parent(&to).into(), removed: Some(from), added: Some(to), inode });
        state.check_alive()
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let dir = normalize(dir);
        let mut state = self.state();
        state.check_alive()?;
        if !dir.is_empty() {
            state.lookup(&dir, true)?;
        }
        if state.start_operation("sync_dir", |_| dir.clone(), 0..0)? {
            return state.check_alive();
        }
        for change in std::mem::take(&mut state.changes) {
            if change.dir == dir {
                change.apply(&mut state.durable_names);
            } else {
                state.changes.push(change);
            }
        }
        Ok(())
    }

    fn sync_all(&self, dir: &Path) -> io::Result<()> {
        let mut guard = self.state();
        let state = &mut *guard;
        if !state.start_operation("sync_all", |_| normalize(dir), 0..0)? {
            if state.inject_fault("flush failed", state.faults.flush) {
                return Err(io::Error::other("simulated I/O error"));
            }
            state.sync_all();
        }
        state.check_alive()
    }

    fn lock(&self, path: &Path) -> io::Result<Option<SimLock>> {
        drop(self.open(path, true)?);
        let mut state = self.state();
        let path = normalize(path);
        let incarnation = state.incarnation;
        Ok(state.locks.insert(path.clone()).then(|| SimLock { fs: self.clone(), path, incarnation }))
    }

    fn space(&self, _: &Path) -> io::Result<DiskSpace> {
        let state = self.state();
        state.check_alive()?;
        let total = state.capacity.min(1 << 50);
        Ok(DiskSpace { total, free: total.saturating_sub(state.used * PAGE as u64) })
    }

    fn pid(&self) -> u32 {
        self.state().incarnation as u32
    }

    fn utc_offset(&self) -> i32 {
        0
    }
}

/// An open file.
#[derive(Clone, Debug)]
pub struct SimFile {
    fs: SimFs,
    inode: u64,
    incarnation: u64,
}

impl SimFile {
    fn state(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.fs.state();
        if state.incarnation != self.incarnation {
            return Err(io::Error::other("stale file handle: the process that opened it was killed"));
        }
        state.check_alive()?;
        Ok(state)
    }

    /// Runs an operation that modifies the file. The second argument of `f` is `true` if the disk crashes during this
    /// operation. In that case, this method returns an error regardless of the result of `f`.
    fn modify(
        &self,
        kind: &'static str,
        range: Range<u64>,
        f: impl FnOnce(&mut State, bool) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut state = self.state()?;
        let crash = state.start_operation(kind, |state| state.name_of(self.inode), range)?;
        let result = f(&mut state, crash);
        if crash { state.check_alive() } else { result }
    }
}

/// A copy of a byte range of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SimSlice(Arc<[u8]>);

impl From<Vec<u8>> for SimSlice {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes.into())
    }
}

impl AsRef<[u8]> for SimSlice {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl File for SimFile {
    type Slice = SimSlice;

    fn size(&self) -> io::Result<u64> {
        Ok(self.state()?.inodes.get(&self.inode).map_or(0, |inode| inode.len))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.modify("set_len", 0..len, |state, _| {
            let Some(inode) = state.inodes.get_mut(&self.inode) else { return Ok(()) };
            let before = inode.pages.len() as u64;
            let linked = inode.linked;
            inode.set_len(len);
            state.used -= if linked { before - inode.pages.len() as u64 } else { 0 };
            Ok(())
        })
    }

    fn read_at(&self, out: &mut [u8], at: u64) -> io::Result<usize> {
        let mut guard = self.state()?;
        let state = &mut *guard;
        if state.inject_fault("read failed", state.faults.read) {
            return Err(io::Error::other("simulated read error"));
        }
        let mut len = out.len();
        if len > 1 && state.inject_fault("short read", state.faults.short) {
            len = state.random.between(1, len as u64 - 1) as usize;
        }
        let stale = state.inject_fault("stale page read", state.faults.stale);
        let Some(inode) = state.inodes.get(&self.inode) else { return Ok(0) };
        let read = inode.read(&mut out[..len], at);
        if stale
            && let Some((index, bytes)) = &inode.stale_page
            && let start = index * PAGE as u64
            && (at..at + read as u64).contains(&start)
        {
            let from = (start - at) as usize;
            let chunk_len = PAGE.min(read - from);
            match bytes {
                Some(bytes) => out[from..from + chunk_len].copy_from_slice(&bytes[..chunk_len]),
                None => out[from..from + chunk_len].fill(0),
            }
        }
        if read > 0 && state.inject_fault("bit flipped in a read", state.faults.flip) {
            let bit = state.random.below(read as u64 * 8);
            out[bit as usize / 8] ^= 1 << (bit % 8);
        }
        Ok(read)
    }

    fn write_at(&self, bytes: &[u8], at: u64) -> io::Result<()> {
        self.modify("write", at..at + bytes.len() as u64, |state, crash| {
            let fails = state.inject_fault("write failed", state.faults.write);
            let part = if fails || crash { state.random.below(bytes.len() as u64 + 1) as usize } else { bytes.len() };
            state.write(self.inode, &bytes[..part], at)?;
            if fails { Err(io::Error::other("simulated I/O error")) } else { Ok(()) }
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        self.modify("sync", 0..0, |state, crash| if crash { Ok(()) } else { state.sync(self.inode) })
    }

    fn allocate(&self, at: u64, len: u64) -> io::Result<()> {
        self.modify("allocate", at..at + len, |state, _| {
            (at / PAGE as u64..(at + len).div_ceil(PAGE as u64)).try_for_each(|i| state.page(self.inode, i).map(drop))
        })
    }

    fn zero(&self, at: u64, len: u64) -> io::Result<()> {
        self.modify("zero", at..at + len, |state, _| {
            state.zero(self.inode, at..at + len);
            Ok(())
        })
    }

    fn data_range(&self, len: u64) -> Option<(u64, u64)> {
        let state = self.state().ok()?;
        let pages = &state.inodes.get(&self.inode)?.pages;
        let mut with_data = pages.iter().filter(|(_, page)| page.cached.is_some()).map(|(at, _)| at * PAGE as u64);
        let first = with_data.next()?;
        let last = with_data.next_back().unwrap_or(first);
        Some((first, len.min(last + PAGE as u64)))
    }

    fn slice(&self, range: Range<u64>) -> io::Result<SimSlice> {
        let state = self.state()?;
        let inode = state.inodes.get(&self.inode).filter(|inode| range.end <= inode.len);
        let inode = inode.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?;
        let mut out = vec![0; (range.end - range.start) as usize];
        inode.read(&mut out, range.start);
        Ok(SimSlice(out.into()))
    }
}
