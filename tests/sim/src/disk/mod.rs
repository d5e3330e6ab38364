//! An in-memory file system that can lose power. Used as the disk of simulated brokers and in crash tests.
//!
//! It implements the native store's `FileSystem` trait, so the store runs on it unmodified. It follows the crash model
//! that the store guarantees to survive:
//!
//! - After a power failure, any combination of the unflushed 4 KiB pages and 512-byte sectors may be on disk. An
//!   intermediate version of a page may also have been written back.
//! - A file's length is durable only after the file is flushed. Creations, renames and deletions are durable only after
//!   the directory is flushed.
//! - A failed flush may drop dirty pages, and marks them all as clean.
//!
//! ```
//! use skylark_sim::disk::SimFs;
//! # use skylark_file_store::fs::{File, FileSystem};
//! # use std::path::Path;
//! let disk = SimFs::new(7);
//! disk.open(Path::new("a"), true)?.write_at(b"not flushed", 0)?;
//! for seed in 0..10 {
//!     let after = disk.snapshot(); // an independent copy
//!     after.power_loss(seed); // unflushed data may or may not survive
//! }
//! // Crash during the n-th operation, then inspect the result:
//! disk.crash_at(Some(disk.operations() + 1));
//! assert!(disk.open(Path::new("b"), true).is_err()); // all later operations fail too
//! disk.power_loss(1);
//! # Ok::<(), std::io::Error>(())
//! ```
//!
//! Invariants: behavior depends only on the seed and the order of calls. Latency is simulated in `world`, not here.

mod files;
mod image;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use skylark_core::time::Unix;

use crate::random::Random;
pub use files::{SimFile, SimLock, SimSlice};
use image::{OnDisk, State, parent};

/// The unit of atomic writes, in bytes.
pub const SECTOR: usize = 512;
/// The unit of page cache write-back, in bytes.
pub const PAGE: usize = 4096;

/// A simulated disk. Clones share the same disk; [`SimFs::snapshot`] creates an independent copy.
#[derive(Clone, Debug)]
pub struct SimFs(Arc<Mutex<State>>);

/// Fault rates. A value `n` makes one in `n` operations of that kind faulty, and 0 disables the fault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    /// A file flush fails. Each dirty page is either written or dropped, and is marked clean in both cases.
    pub flush: u64,
    /// A write fails after writing a random prefix of its data.
    pub write: u64,
    /// One in this many reads fails. 0 disables the fault.
    pub read: u64,
    /// A read returns fewer bytes than requested.
    pub short: u64,
    /// One in this many reads returns data with one flipped bit. 0 disables the fault.
    pub flip: u64,
    /// A read returns stale data: the file's most recently flushed page reads as it did before that flush.
    pub stale: u64,
}

/// A recorded disk operation, used to list crash points.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// One of `write`, `set_len`, `allocate`, `zero`, `sync`, `open` (if it created a file), `make_dir`, `remove`,
    /// `rename`, `sync_dir` and `sync_all`.
    pub kind: &'static str,
    /// Path of the file or directory.
    pub path: String,
    /// The affected byte range, or an empty range if the operation has none.
    pub range: Range<u64>,
}

impl SimFs {
    /// Creates an empty disk with unlimited capacity.
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            random: Random::salted(seed, "disk", 0),
            inodes: BTreeMap::new(),
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            changes: Vec::new(),
            locks: BTreeSet::new(),
            next_inode: 1,
            incarnation: 0,
            crashed: false,
            crash_at: None,
            operations: 0,
            recorded: None,
            faults: Faults::default(),
            injected_faults: BTreeMap::new(),
            capacity: u64::MAX,
            used: 0,
            clock: 0,
        })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns an independent copy with the same durable and volatile contents and the same random state.
    #[must_use]
    pub fn snapshot(&self) -> Self {
        Self(Arc::new(Mutex::new(self.state().clone())))
    }

    /// Returns the number of operations so far, excluding reads. Each one is a possible point for [`SimFs::crash_at`].
    pub fn operations(&self) -> u64 {
        self.state().operations
    }

    /// Returns the operations recorded since the previous call. The first call starts the recording.
    pub fn take_operations(&self) -> Vec<Operation> {
        self.state().recorded.replace(Vec::new()).unwrap_or_default()
    }

    /// Crashes the disk during the operation with this number, counted from 1 (see [`SimFs::operations`]). That
    /// operation and all later ones fail until [`SimFs::kill`] or [`SimFs::power_loss`] is called.
    pub fn crash_at(&self, operation: Option<u64>) {
        self.state().crash_at = operation;
    }

    /// Returns whether the crash point set with [`SimFs::crash_at`] was reached.
    pub fn has_crashed(&self) -> bool {
        self.state().crashed
    }

    /// Sets the fault rates for subsequent operations.
    pub fn set_faults(&self, faults: Faults) {
        self.state().faults = faults;
    }

    /// Returns the number of injected faults of each kind.
    pub fn injected_faults(&self) -> BTreeMap<&'static str, u64> {
        self.state().injected_faults.clone()
    }

    /// Sets the capacity in bytes. Written and allocated pages count toward it. Existing data is never dropped.
    pub fn set_capacity(&self, bytes: u64) {
        self.state().capacity = bytes;
    }

    /// Returns the capacity in bytes, or [`u64::MAX`] if it is unlimited.
    pub fn capacity(&self) -> u64 {
        self.state().capacity
    }

    /// Returns the number of bytes in use.
    pub fn used(&self) -> u64 {
        self.state().used * PAGE as u64
    }

    /// Sets the modification time that subsequent changes get.
    pub fn set_clock(&self, wall: Unix) {
        self.state().clock = wall.0;
    }

    /// Simulates a process kill. Open handles and locks become invalid, but written data survives in the page cache.
    /// The exception is a page whose flush failed, which may revert to its on-disk contents.
    pub fn kill(&self) {
        let mut guard = self.state();
        let state = &mut *guard;
        let mut linked: BTreeSet<u64> = state.names.values().chain(state.durable_names.values()).copied().collect();
        // A later power failure can keep a file's unflushed creation and lose its removal.
        linked.extend(state.changes.iter().map(|change| change.inode));
        state.inodes.retain(|number, _| linked.contains(number));
        for inode in state.inodes.values_mut() {
            let dirty = &inode.dirty;
            for (_, page) in inode.pages.iter_mut().filter(|(at, _)| !dirty.contains(at)) {
                if !matches!(page.on_disk, OnDisk::Same) && state.random.once_in(2) {
                    page.resolve(false);
                }
            }
        }
        state.restart();
    }

    /// Simulates a power failure and reboot. `seed` determines which unflushed changes survive.
    pub fn power_loss(&self, seed: u64) {
        let mut guard = self.state();
        let state = &mut *guard;
        let mut random = Random::salted(seed, "power", state.operations);
        let in_order = random.once_in(2).then(|| random.below(state.changes.len() as u64 + 1) as usize);
        let bias = random.between(1, 7);
        for (index, change) in std::mem::take(&mut state.changes).into_iter().enumerate() {
            if in_order.map_or_else(|| random.below(8) < bias, |max| index < max) {
                change.apply(&mut state.durable_names);
            }
        }
        let mut reachable: BTreeMap<String, u64> = BTreeMap::new();
        // A directory sorts before its contents.
        for (name, inode) in &state.durable_names {
            let dir = parent(name);
            if dir.is_empty() || reachable.contains_key(dir) {
                reachable.insert(name.clone(), *inode);
            }
        }
        let linked: BTreeSet<u64> = reachable.values().copied().collect();
        state.inodes.retain(|number, _| linked.contains(number));
        for inode in state.inodes.values_mut().filter(|inode| !inode.dir) {
            inode.linked = true;
            let dirty = std::mem::take(&mut inode.dirty);
            for (at, page) in &mut inode.pages {
                let mix = dirty.contains(at) && random.once_in(2);
                if mix {
                    page.tear(&mut random);
                } else {
                    page.resolve(dirty.contains(at) && random.below(8) < bias);
                }
            }
            if random.below(8) >= bias {
                inode.set_len(inode.durable_len);
            }
            inode.durable_len = inode.len;
        }
        state.names.clone_from(&reachable);
        state.durable_names = reachable;
        state.used = state.inodes.values().map(|inode| inode.pages.len() as u64).sum();
        state.restart();
    }

    /// Returns the path and length of every file, sorted by path.
    pub fn files(&self) -> Vec<(String, u64)> {
        let state = self.state();
        let files = state.names.iter().map(|(name, number)| (name, &state.inodes[number]));
        files.filter(|(_, inode)| !inode.dir).map(|(name, inode)| (name.clone(), inode.len)).collect()
    }

    /// Returns the contents of a file without injecting faults, or `None` if the file does not exist.
    pub fn content(&self, path: &str) -> Option<Vec<u8>> {
        let state = self.state();
        let inode = state.inodes.get(state.names.get(path)?)?;
        let mut out = vec![0; inode.len as usize];
        inode.read(&mut out, 0);
        Some(out)
    }

    /// Durably modifies the byte at offset `at`, bypassing the file system. Has no effect in a sparse region. Returns
    /// whether the byte changed.
    pub fn corrupt(&self, path: &str, at: u64, change: impl Fn(u8) -> u8) -> bool {
        let mut state = self.state();
        let Some(number) = state.names.get(path).copied() else { return false };
        let Some(page) = state.inodes.get_mut(&number).and_then(|inode| inode.pages.get_mut(&(at / PAGE as u64)))
        else {
            return false;
        };
        let offset = (at % PAGE as u64) as usize;
        let mut changed = false;
        if let OnDisk::Bytes(bytes) = &mut page.on_disk {
            bytes[offset] = change(bytes[offset]);
        }
        if let Some(bytes) = &mut page.cached {
            let new = change(bytes[offset]);
            changed = new != bytes[offset];
            bytes[offset] = new;
        }
        changed
    }

    /// Durably zeroes a range of a file, bypassing the file system. Also flushes the rest of the file.
    pub fn zero(&self, path: &str, range: Range<u64>) {
        let mut state = self.state();
        let Some(number) = state.names.get(path).copied() else { return };
        state.zero(number, range);
        state.inodes.get_mut(&number).into_iter().for_each(image::Inode::sync);
    }

    /// Deletes a file or directory tree directly in the simulated disk's state. The deletion is durable at once, and no
    /// faults are injected.
    pub fn erase(&self, path: &str) {
        let mut guard = self.state();
        let state = &mut *guard;
        let is_under_path =
            |name: &str| name == path || name.strip_prefix(path).is_some_and(|rest| rest.starts_with('/'));
        let removed: Vec<String> = state.names.keys().filter(|name| is_under_path(name)).cloned().collect();
        for name in removed {
            state.unlink(&name);
        }
        state.durable_names.retain(|name, _| !is_under_path(name));
        state.changes.retain(|change| !change.added.as_deref().is_some_and(is_under_path));
    }

    /// Flushes all data. The simulated disk does not count this as an I/O operation.
    pub fn make_durable(&self) {
        self.state().sync_all();
    }
}
