//! The state of the simulated disk: pages, inodes and directory entries, each in a cached and a durable version.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;

use super::{Faults, Operation, PAGE, SECTOR};
use crate::random::Random;

type Bytes = Box<[u8; PAGE]>;

/// The on-disk version of a cached page.
#[derive(Clone, Debug)]
pub(super) enum OnDisk {
    /// The page on disk is identical to the cached page.
    Same,
    /// The page has not been written to disk yet, so the on-disk version is all zeros.
    Hole,
    /// The on-disk contents, which differ from the cached version.
    Bytes(Bytes),
}

/// A page of a simulated file, with its contents in the page cache and on disk. If `cached` is `None`, the page reads
/// as zeros.
#[derive(Clone, Debug)]
pub(super) struct Page {
    pub(super) cached: Option<Bytes>,
    pub(super) on_disk: OnDisk,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Inode {
    pub(super) dir: bool,
    pub(super) linked: bool,
    pub(super) len: u64,
    pub(super) durable_len: u64,
    pub(super) pages: BTreeMap<u64, Page>,
    pub(super) dirty: BTreeSet<u64>,
    pub(super) modified: i64,
    /// The index of the last flushed page and its contents before that flush. Used to inject stale reads.
    pub(super) stale_page: Option<(u64, Option<Bytes>)>,
}

/// A directory change that is not yet durable.
#[derive(Clone, Debug)]
pub(super) struct DirChange {
    pub(super) dir: String,
    /// The file name that the change removes from the directory, provided that the name still refers to `inode`.
    pub(super) removed: Option<String>,
    /// The file name that the change adds to the directory.
    pub(super) added: Option<String>,
    pub(super) inode: u64,
}

#[derive(Clone, Debug)]
pub(super) struct State {
    pub(super) random: Random,
    pub(super) inodes: BTreeMap<u64, Inode>,
    pub(super) names: BTreeMap<String, u64>,
    pub(super) durable_names: BTreeMap<String, u64>,
    pub(super) changes: Vec<DirChange>,
    pub(super) locks: BTreeSet<String>,
    pub(super) next_inode: u64,
    /// Incremented on each restart. Handles from an earlier incarnation are invalid.
    pub(super) incarnation: u64,
    pub(super) crashed: bool,
    pub(super) crash_at: Option<u64>,
    pub(super) operations: u64,
    pub(super) recorded: Option<Vec<Operation>>,
    pub(super) faults: Faults,
    pub(super) injected_faults: BTreeMap<&'static str, u64>,
    pub(super) capacity: u64,
    pub(super) used: u64,
    pub(super) clock: i64,
}

pub(super) fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(dir, _)| dir)
}

pub(super) fn not_found(path: &str) -> io::Error {
    error(io::ErrorKind::NotFound, "not found", path)
}

pub(super) fn error(kind: io::ErrorKind, description: &str, path: &str) -> io::Error {
    io::Error::new(kind, format!("{description}: {path}"))
}

impl DirChange {
    pub(super) fn apply(self, durable_names: &mut BTreeMap<String, u64>) {
        if let Some(removed) = self.removed.filter(|removed| durable_names.get(removed) == Some(&self.inode)) {
            durable_names.remove(&removed);
        }
        if let Some(added) = self.added {
            durable_names.insert(added, self.inode);
        }
    }
}

impl Page {
    /// Sets the page's content after a crash: the cached version if `keep_cached` is set, and otherwise the on-disk
    /// version. The two are never mixed.
    pub(super) fn resolve(&mut self, keep_cached: bool) {
        match std::mem::replace(&mut self.on_disk, OnDisk::Same) {
            _ if keep_cached => {}
            OnDisk::Same => {}
            OnDisk::Hole => self.cached = None,
            OnDisk::Bytes(bytes) => self.cached = Some(bytes),
        }
    }

    /// Simulates a torn write: each sector randomly keeps the cached or the on-disk version.
    pub(super) fn tear(&mut self, random: &mut Random) {
        let chosen = random.next();
        let on_disk = std::mem::replace(&mut self.on_disk, OnDisk::Same);
        let zeros = [0; PAGE];
        let on_disk: &[u8; PAGE] = match &on_disk {
            OnDisk::Same => return,
            OnDisk::Hole => &zeros,
            OnDisk::Bytes(bytes) => bytes,
        };
        let cached = self.cached.get_or_insert_with(|| Box::new([0; PAGE]));
        for sector in (0..PAGE / SECTOR).filter(|sector| chosen >> sector & 1 == 0) {
            let range = sector * SECTOR..(sector + 1) * SECTOR;
            cached[range.clone()].copy_from_slice(&on_disk[range]);
        }
    }

    /// Call this before modifying the page. If the page is clean, it keeps a copy of the current contents as the
    /// version that is on the simulated disk.
    pub(super) fn save_on_disk(&mut self) {
        if matches!(self.on_disk, OnDisk::Same) {
            self.on_disk = self.cached.clone().map_or(OnDisk::Hole, OnDisk::Bytes);
        }
    }
}

impl Inode {
    pub(super) fn read(&self, out: &mut [u8], at: u64) -> usize {
        let end = self.len.min(at + out.len() as u64);
        let mut pos = at;
        while pos < end {
            let offset = (pos % PAGE as u64) as usize;
            let to = (pos - at) as usize;
            let chunk_len = (PAGE - offset).min((end - pos) as usize);
            match self.pages.get(&(pos / PAGE as u64)).and_then(|page| page.cached.as_ref()) {
                Some(bytes) => out[to..to + chunk_len].copy_from_slice(&bytes[offset..offset + chunk_len]),
                None => out[to..to + chunk_len].fill(0),
            }
            pos += chunk_len as u64;
        }
        end.saturating_sub(at) as usize
    }

    pub(super) fn set_len(&mut self, len: u64) {
        self.len = len;
        let rest = (len % PAGE as u64) as usize;
        self.pages.retain(|at, _| at * (PAGE as u64) < len);
        self.dirty.retain(|at| at * (PAGE as u64) < len);
        if let Some(bytes) = self.pages.get_mut(&(len / PAGE as u64)).and_then(|page| page.cached.as_mut()) {
            bytes[rest..].fill(0);
        }
    }

    pub(super) fn sync(&mut self) {
        for at in std::mem::take(&mut self.dirty) {
            if let Some(page) = self.pages.get_mut(&at) {
                match std::mem::replace(&mut page.on_disk, OnDisk::Same) {
                    OnDisk::Same => {}
                    OnDisk::Hole => self.stale_page = Some((at, None)),
                    OnDisk::Bytes(bytes) => self.stale_page = Some((at, Some(bytes))),
                }
            }
        }
        self.durable_len = self.len;
    }
}

impl State {
    pub(super) fn restart(&mut self) {
        self.incarnation += 1;
        self.locks.clear();
        self.crashed = false;
        self.crash_at = None;
    }

    pub(super) fn inject_fault(&mut self, kind: &'static str, once_in: u64) -> bool {
        let injected = self.random.once_in(once_in);
        if injected {
            *self.injected_faults.entry(kind).or_default() += 1;
        }
        injected
    }

    pub(super) fn check_alive(&self) -> io::Result<()> {
        if self.crashed { Err(io::Error::other("the simulated disk has crashed")) } else { Ok(()) }
    }

    /// Counts a disk operation, and logs it if recording is enabled. Returns `true` if the simulated disk crashes
    /// during this operation.
    pub(super) fn start_operation(
        &mut self,
        kind: &'static str,
        path: impl FnOnce(&Self) -> String,
        range: Range<u64>,
    ) -> io::Result<bool> {
        self.check_alive()?;
        self.operations += 1;
        if self.recorded.is_some() {
            let operation = Operation { kind, path: path(self), range };
            self.recorded.as_mut().into_iter().for_each(|list| list.push(operation.clone()));
        }
        self.crashed = self.crash_at.is_some_and(|at| at <= self.operations);
        Ok(self.crashed)
    }

    pub(super) fn name_of(&self, inode: u64) -> String {
        let name = self.names.iter().find(|(_, number)| **number == inode);
        name.map_or_else(|| "(removed)".into(), |(name, _)| name.clone())
    }

    pub(super) fn lookup(&self, path: &str, dir: bool) -> io::Result<u64> {
        let number = *self.names.get(path).ok_or_else(|| not_found(path))?;
        match (self.inodes[&number].dir, dir) {
            (true, false) => Err(error(io::ErrorKind::IsADirectory, "is a directory", path)),
            (false, true) => Err(error(io::ErrorKind::NotADirectory, "not a directory", path)),
            _ => Ok(number),
        }
    }

    pub(super) fn create(&mut self, path: &str, dir: bool) -> u64 {
        let number = self.next_inode;
        self.next_inode += 1;
        self.inodes.insert(number, Inode { dir, linked: true, modified: self.clock, ..Inode::default() });
        self.names.insert(path.into(), number);
        let change = DirChange { dir: parent(path).into(), removed: None, added: Some(path.into()), inode: number };
        self.changes.push(change);
        number
    }

    pub(super) fn unlink(&mut self, path: &str) {
        let Some(number) = self.names.remove(path) else { return };
        if let Some(inode) = self.inodes.get_mut(&number) {
            inode.linked = false;
            self.used -= inode.pages.len() as u64;
        }
    }

    /// Returns page `at` of a file, allocating it if necessary.
    pub(super) fn page(&mut self, inode: u64, at: u64) -> io::Result<&mut Page> {
        let full = self.used >= self.capacity / PAGE as u64;
        let inode = self.inodes.get_mut(&inode).ok_or_else(|| not_found("(removed)"))?;
        let linked = inode.linked;
        match inode.pages.entry(at) {
            std::collections::btree_map::Entry::Occupied(found) => Ok(found.into_mut()),
            std::collections::btree_map::Entry::Vacant(_) if full => Err(io::ErrorKind::StorageFull.into()),
            std::collections::btree_map::Entry::Vacant(entry) => {
                self.used += u64::from(linked);
                Ok(entry.insert(Page { cached: None, on_disk: OnDisk::Same }))
            }
        }
    }

    pub(super) fn write(&mut self, inode: u64, bytes: &[u8], at: u64) -> io::Result<()> {
        let mut done = 0;
        while done < bytes.len() {
            let pos = at + done as u64;
            let index = pos / PAGE as u64;
            let offset = (pos % PAGE as u64) as usize;
            let chunk_len = (PAGE - offset).min(bytes.len() - done);
            // One time in eight, simulate that the OS wrote this page to disk just before this write.
            let written_back = self.random.once_in(8);
            let page = self.page(inode, index)?;
            if written_back {
                page.on_disk = OnDisk::Same;
            }
            page.save_on_disk();
            let cached = page.cached.get_or_insert_with(|| Box::new([0; PAGE]));
            cached[offset..offset + chunk_len].copy_from_slice(&bytes[done..done + chunk_len]);
            done += chunk_len;
            if let Some(file) = self.inodes.get_mut(&inode) {
                file.dirty.insert(index);
                file.len = file.len.max(pos + chunk_len as u64);
                file.modified = self.clock;
            }
        }
        Ok(())
    }

    pub(super) fn zero(&mut self, inode: u64, range: Range<u64>) {
        let Some(file) = self.inodes.get_mut(&inode) else { return };
        let size = PAGE as u64;
        let end = range.end.min(file.len);
        for (index, page) in file.pages.range_mut(range.start / size..end.div_ceil(size).max(range.start / size)) {
            let from = range.start.saturating_sub(index * size).min(size) as usize;
            let to = (end - index * size).min(size) as usize;
            if page.cached.is_none() {
                continue;
            }
            page.save_on_disk();
            if from == 0 && to == PAGE {
                page.cached = None;
            } else if let Some(cached) = &mut page.cached {
                cached[from..to].fill(0);
            }
            file.dirty.insert(*index);
        }
    }

    pub(super) fn sync(&mut self, inode: u64) -> io::Result<()> {
        if self.inject_fault("flush failed", self.faults.flush) {
            let random = &mut self.random;
            if let Some(file) = self.inodes.get_mut(&inode) {
                for at in std::mem::take(&mut file.dirty) {
                    if random.once_in(2)
                        && let Some(page) = file.pages.get_mut(&at)
                    {
                        page.on_disk = OnDisk::Same;
                    }
                }
            }
            return Err(io::Error::other("simulated I/O error"));
        }
        self.inodes.get_mut(&inode).into_iter().for_each(Inode::sync);
        Ok(())
    }

    pub(super) fn sync_all(&mut self) {
        self.inodes.values_mut().for_each(Inode::sync);
        for change in std::mem::take(&mut self.changes) {
            change.apply(&mut self.durable_names);
        }
        self.durable_names.clone_from(&self.names);
    }
}
