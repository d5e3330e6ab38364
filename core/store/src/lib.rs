//! Sans-I/O storage engine: in-memory state that a driver (the embedding I/O layer) persists asynchronously.
//!
//! `CommitLog` is the append-only log, and `ConsumeQueues` maps queue offsets to positions in it. Both live in memory
//! and emit a [`StoreRequest`] for data that must be persisted. The driver executes each request outside the broker's
//! lock and reports one [`StoreCompletion`] for it. A storage backend also implements [`Store`], which provides
//! positional log reads and capacity checks.
//!
//! Invariants:
//! - The broker reads nothing beyond the `visible` position, up to which messages are durable enough to serve to
//!   consumers.
//! - A completion identifies the request that it completes.
//! - After a failed flush, nothing more is written (DUR-5).
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

pub mod archive;
pub mod checkpoint;
pub mod chunks;
pub mod commit_log;
#[cfg(feature = "testing")]
pub mod conformance;
pub mod consume_queue;
pub mod corruption;
pub mod dedup;
pub mod index;
pub mod kept;
pub mod light;
pub mod memory;
pub mod recovery;
mod saved_tables;
pub mod timer;
pub mod trailer;
pub mod trim;

pub use skylark_core::backend::{
    CacheMiss, QueueToTrim, StoreCompletion, StoreError, StoreRequest, StoreRequestKind, Table, UnitRun,
};
use skylark_core::ids::LogPos;
use skylark_core::prelude::*;
use skylark_core::wire::names::has_only_name_chars;

pub use saved_tables::SavedTables;

/// Returns whether `name` is a valid RocketMQ topic name, and therefore safe as a directory name: 1 to 255 characters
/// from `%`, `|`, `_`, `-`, `a-z`, `A-Z` and `0-9` (SEC-3).
pub fn is_valid_topic(name: &str) -> bool {
    (1..=255).contains(&name.len()) && has_only_name_chars(name)
}

/// The synchronous interface of a storage backend: positional log reads and capacity checks.
pub trait Store {
    /// A reference-counted, immutable range of the log. Holding the slice keeps its bytes alive.
    type LogSlice: AsRef<[u8]> + Clone + From<Vec<u8>>;

    /// Returns whether the backend serves [`CacheMiss::Records`]. Others read ahead by log position.
    fn loads_records(&self) -> bool {
        false
    }

    /// Reads `len` bytes at `at`. Completed [`StoreRequest::Write`] requests must cover the whole range.
    fn read(&self, at: LogPos, len: usize) -> ReadResult<Self::LogSlice>;

    /// Returns whether the log can grow to `end`, a position inside one segment.
    fn capacity(&self, end: LogPos) -> Capacity;

    /// Returns the number of contiguous bytes from `at` that can be read without a [`StoreRequest::Load`], up to `max`.
    /// If the result is 0, the caller must load the record that starts at `at`.
    fn verified_len(&self, _at: LogPos, max: usize) -> usize {
        max
    }

    /// Returns the error message that producers receive when storage is full.
    fn full_message(&self) -> &'static str {
        self.shortage().unwrap_or("the disk is full; free up disk space and retry")
    }

    /// Returns whether a browser's quota is used up. Such a store may be unable to save a checkpoint until data is
    /// deleted, and its quota may be smaller than one segment.
    fn is_over_quota(&self) -> bool {
        false
    }

    /// Returns whether a preallocation can skip the padding of a segment.
    fn skips_padding(&self) -> bool {
        false
    }

    /// Returns an error message if the log cannot grow for lack of a resource other than space, such as inodes.
    fn shortage(&self) -> Option<&'static str> {
        None
    }
}

/// The result of a log read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadResult<L> {
    Ready(L),
    /// The data is not in memory. Load it, then retry the read.
    Missing(CacheMiss),
    /// The data failed its checksum, or the backend returned an error. Corrupt data is never served.
    Corrupt,
    /// Retention has deleted the data.
    Trimmed,
}

/// Whether the log has space to grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Capacity {
    /// Space is available.
    Ready,
    /// A [`StoreRequest::Preallocate`] is in flight. The client request stays queued on its connection until space is
    /// available.
    Preallocating,
    /// Storage is full. Sends are rejected, and reads continue (STO-1).
    Full,
    /// Storage has failed and accepts no more writes (DUR-5).
    Failed,
}
