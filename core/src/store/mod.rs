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
pub mod retention;
pub mod table_writer;
pub mod trailer;

pub mod timer;

use alloc::string::String;
use alloc::vec::Vec;

use crate::ids::{LoadId, LogPos, QueueOffset};
use crate::time::Unix;
use crate::wire::names::is_name_char;
use retention::{DiskUsage, QueueToTrim};

/// Returns whether `name` is a valid RocketMQ topic name, and therefore safe as a directory name: 1 to 255 characters
/// from `%`, `|`, `_`, `-`, `a-z`, `A-Z` and `0-9` (SEC-3).
pub fn is_valid_topic(name: &str) -> bool {
    (1..=255).contains(&name.len()) && name.chars().all(is_name_char)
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

/// Data that is not in memory and can be fetched with [`StoreRequest::Load`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CacheMiss {
    /// A range of the commit log.
    Log {
        at: LogPos,
        /// Length in bytes. If the size of the record at `at` is unknown, pass any value below the minimum record size.
        /// The backend then loads the whole record, if one starts there.
        len: usize,
    },
    /// The positions and sizes of a reader's next records, in log order.
    Records(Vec<(LogPos, usize)>),
    /// A range of ConsumeQueue entries.
    Units {
        topic: String,
        queue_id: u32,
        /// Queue offset of the first entry.
        from: QueueOffset,
        /// Number of entries.
        count: usize,
        /// Expected checksum of the ConsumeQueue entries to load (see `checksums::extend`), if the broker has it in
        /// memory. Not needed for a full page of entries, because the backend stores that checksum itself.
        checksum: Option<u32>,
    },
    /// A key lookup in the message index. The load returns an encoded [`index::IndexResult`].
    Index {
        topic: String,
        key: String,
        /// Earliest store time to match, with one-second precision.
        start: Unix,
        /// Latest store time to match, with one-second precision.
        end: Unix,
        /// Maximum number of positions to return. The newest matches take priority.
        max: usize,
        /// The log position that the index should reach before the lookup. The backend indexes the missing messages
        /// first, but only if the index lags by a small amount.
        catch_up_to: LogPos,
    },
    /// Data from the timer log or timer wheel.
    Timer(timer::TimerLoad),
    /// Data from the light index.
    Light(light::seek::LightLoad),
    /// Bytes of a part of the kept records.
    Kept(kept::KeptLoad),
}

impl CacheMiss {
    /// Returns whether the data is in a part. Finding a record there takes several loads, each of which makes progress.
    pub fn is_kept(&self) -> bool {
        matches!(self, Self::Kept(_))
    }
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

/// The error of a failed storage request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreError {
    /// Storage is out of space. No data was lost, and a retry may succeed.
    Full,
    /// Any other failure, with the backend's error message.
    Failed(String),
}

/// A small metadata file that is replaced atomically. When you add a variant, also add it to [`Table::VARIANTS`], in
/// the same order, and to [`Table::name`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Table {
    /// `config/deletedTopics.json` (Skylark only): the topics that recovery must not recreate from their records in the
    /// log. It is saved before the topic table, so that a crash between the two saves cannot bring a deleted topic
    /// back.
    DeletedTopics,
    /// `config/topics.json`
    Topics,
    /// `config/recentTopics.json` (Skylark only): the changes to a large topic table since its last save.
    RecentTopics,
    /// `config/consumerOffset.json`
    ConsumerOffsets,
    /// `config/subscriptionGroup.json`
    SubscriptionGroups,
    /// `config/delayOffset.json`
    DelayOffsets,
    /// `config/messageRequestMode.json`
    RequestModes,
    /// `config/users.json` (Skylark only): users, their secrets, and ACL policies. A NameServer also uses this table.
    Users,
    /// `config/timercheck`: a [`timer::TimerCheckpoint`], which embeds its own checksum.
    TimerCheck,
    /// `config/replica.json` (Skylark only): the persistent state of a Raft node.
    Replica,
    /// `config/queueLocks.json` (Skylark only): the consumers that hold queue locks.
    QueueLocks,
    /// `config/losses.json` (Skylark only): the lost messages that no operator has acknowledged.
    Losses,
    /// `config/edges.json` (Skylark only): the last report of each edge.
    Edges,
    /// `config/settings.json` (Skylark only): the settings that were changed at runtime.
    Settings,
    /// `config/catalog.json` (Skylark only): a copy of the catalog. It is saved after the tables that it changes.
    Catalog,
    /// `checkpoint`: 4096 bytes that start with Apache RocketMQ's five 64-bit fields. Records the log position up to
    /// which the ConsumeQueue files are valid.
    Checkpoint,
    /// `config/kvConfig.json`, used only by a NameServer.
    KvConfig,
}

impl Table {
    /// All variants, in declaration order.
    pub const VARIANTS: [Self; 17] = [
        Self::DeletedTopics,
        Self::Topics,
        Self::RecentTopics,
        Self::ConsumerOffsets,
        Self::SubscriptionGroups,
        Self::DelayOffsets,
        Self::RequestModes,
        Self::Users,
        Self::TimerCheck,
        Self::Replica,
        Self::QueueLocks,
        Self::Losses,
        Self::Edges,
        Self::Settings,
        Self::Catalog,
        Self::Checkpoint,
        Self::KvConfig,
    ];
    /// The tables that a broker uses.
    pub const BROKER_TABLES: &'static [Self] = Self::VARIANTS.split_at(Self::KvConfig as usize).0;

    /// Returns whether the table is included in an exported archive. Tables that describe one store's local state, and
    /// tables with secrets (SEC-13), are excluded. An export merges the recent topics into the topic table, and removes the
    /// users from the catalog.
    pub const fn is_archived(self) -> bool {
        !matches!(
            self,
            Self::Checkpoint
                | Self::Users
                | Self::Replica
                | Self::QueueLocks
                | Self::Losses
                | Self::Edges
                | Self::RecentTopics
        )
    }

    /// Returns whether the file contains its own checksum and so needs no separate `.crc` file. This applies to the two
    /// checkpoint files, which the Java broker overwrites in place.
    pub const fn embeds_checksum(self) -> bool {
        matches!(self, Self::Checkpoint | Self::TimerCheck)
    }

    /// Returns the file's path relative to the store directory.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Topics => "config/topics.json",
            Self::RecentTopics => "config/recentTopics.json",
            Self::ConsumerOffsets => "config/consumerOffset.json",
            Self::SubscriptionGroups => "config/subscriptionGroup.json",
            Self::DelayOffsets => "config/delayOffset.json",
            Self::DeletedTopics => "config/deletedTopics.json",
            Self::RequestModes => "config/messageRequestMode.json",
            Self::Users => "config/users.json",
            Self::TimerCheck => "config/timercheck",
            Self::Replica => "config/replica.json",
            Self::QueueLocks => "config/queueLocks.json",
            Self::Losses => "config/losses.json",
            Self::Edges => "config/edges.json",
            Self::Settings => "config/settings.json",
            Self::Catalog => "config/catalog.json",
            Self::Checkpoint => "checkpoint",
            Self::KvConfig => "config/kvConfig.json",
        }
    }
}

// The table writer indexes its slots by variant.
const _: () = {
    let mut at = 0;
    while at < Table::VARIANTS.len() {
        assert!(Table::VARIANTS[at] as usize == at);
        at += 1;
    }
};

/// Identifies a request, so that its completion can be routed to the component that issued it. At most one request of
/// each kind is in flight, except for writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoreRequestKind {
    /// The [`StoreRequest::Write`] at this position.
    Write(LogPos),
    Flush,
    Preallocate,
    WriteUnits,
    /// The [`StoreRequest::WriteTable`] for this table.
    WriteTable(Table),
    Truncate,
    #[cfg(feature = "replication")]
    Repair,
    Index,
    Timer,
    UpgradeFormat,
    Kept,
}

/// An I/O request for the storage backend. Each request gets exactly one [`StoreCompletion`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreRequest {
    /// Writes log bytes at `at`. A write never crosses a segment boundary. Several writes may be in flight.
    Write {
        at: LogPos,
        bytes: Vec<u8>,
        /// The position up to which the log was flushed when the broker issued this request. A persistent backend
        /// stores it right after `bytes`, so that recovery can distinguish a torn write from corruption of flushed
        /// data.
        flushed: LogPos,
    },
    /// Flushes the log. The flush covers every write that had completed when the driver received this request.
    Flush,
    /// Durably truncates the log to `to`. The caller guarantees that no write is in flight and that the checkpoint
    /// covers nothing after `to`. If a crash interrupts the request, the log ends on a record boundary at or after
    /// `to`.
    Truncate {
        /// The current end of the log.
        from: LogPos,
        /// The new end of the log.
        to: LogPos,
    },
    /// Durably overwrites a corrupt record with an intact copy. If the write fails, the completion hands `bytes` back
    /// to the broker.
    #[cfg(feature = "replication")]
    Repair {
        at: LogPos,
        /// The intact record, fetched from a replica.
        bytes: Vec<u8>,
    },
    /// Preallocates log space up to `end`. The backend may round the position up.
    Preallocate {
        end: LogPos,
        /// The bytes of the disk that must stay free for a copy of kept records.
        spare: u64,
    },
    /// Writes entries to the ConsumeQueue files and to the light index.
    WriteUnits {
        /// The entries to write, as one or more ranges of consecutive entries.
        runs: Vec<UnitRun>,
        light: light::LightWrite,
        /// Whether to flush the files after writing.
        flush: bool,
    },
    /// Atomically and durably replaces a table file. Either the old or the new version exists at all times (DUR-6).
    WriteTable {
        table: Table,
        bytes: Vec<u8>,
    },
    /// Adds the messages below log position `end` to the key index.
    ///
    /// The result is `None` if the index reached `end`. If the backlog is large, the backend may stop early and return
    /// the position that it reached, encoded as 8 bytes.
    Index {
        /// The log position to index up to. It is a record boundary, and consumers can already read every message below
        /// it.
        end: LogPos,
        /// The keys of newly appended messages, which the broker has already extracted. If they start at the log
        /// position where the index ends, the backend does not have to read them from the log.
        pending: Option<index::PendingKeys>,
    },
    /// Durably writes to the timer log and timer wheel.
    Timer {
        write: timer::TimerWrite,
    },
    /// Durably raises the store's format version to one that has light queues, which older releases refuse to open. A
    /// checkpoint that is written later must not lower it again.
    UpgradeFormat,
    Kept(kept::KeptWrite),
    /// Loads data after a cache miss.
    Load {
        id: LoadId,
        miss: CacheMiss,
    },
    /// Measures disk usage and the modification times of the log segments.
    MeasureUsage {
        id: LoadId,
    },
    /// Deletes the log segments below `new_start` and the ConsumeQueue files that refer only to those segments, then
    /// finds the new minimum offset of each queue.
    ///
    /// Segments are deleted oldest first, each durably before the next. The request is idempotent, so a retry after a
    /// failure or crash finishes the work. Existing log slices stay valid, and new reads return
    /// [`ReadResult::Trimmed`]. At most one such request is in flight.
    DeleteSegments {
        /// The new start of the log, on a segment boundary.
        new_start: LogPos,
        /// The queues whose minimum offset the backend must recompute. Includes every queue that may lose messages in
        /// this deletion or has lost some in an earlier one.
        queues: Vec<QueueToTrim>,
    },
}

impl StoreRequest {
    /// Returns the kind that identifies this request in its [`StoreCompletion`]. Returns `None` for `Load`,
    /// `MeasureUsage` and `DeleteSegments`, which have dedicated completion variants.
    pub fn kind(&self) -> Option<StoreRequestKind> {
        Some(match *self {
            Self::Write { at, .. } => StoreRequestKind::Write(at),
            Self::Flush => StoreRequestKind::Flush,
            Self::Truncate { .. } => StoreRequestKind::Truncate,
            #[cfg(feature = "replication")]
            Self::Repair { .. } => StoreRequestKind::Repair,
            Self::Preallocate { .. } => StoreRequestKind::Preallocate,
            Self::WriteUnits { .. } => StoreRequestKind::WriteUnits,
            Self::WriteTable { table, .. } => StoreRequestKind::WriteTable(table),
            Self::Index { .. } => StoreRequestKind::Index,
            Self::Timer { .. } => StoreRequestKind::Timer,
            Self::UpgradeFormat => StoreRequestKind::UpgradeFormat,
            Self::Kept(_) => StoreRequestKind::Kept,
            Self::Load { .. } | Self::MeasureUsage { .. } | Self::DeleteSegments { .. } => return None,
        })
    }

    /// Returns the completion that reports this request as failed with `error`.
    pub fn fail_with(&self, error: StoreError) -> StoreCompletion {
        match (self, self.kind()) {
            (_, Some(kind)) => StoreCompletion::Stored { kind, result: Err(error) },
            (Self::Load { id, .. }, _) => StoreCompletion::Loaded { id: *id, result: Err(error) },
            (Self::MeasureUsage { id }, _) => StoreCompletion::Measured { id: *id, usage: DiskUsage::default() },
            _ => StoreCompletion::SegmentsDeleted { result: Err(error) },
        }
    }
}

/// The result of a [`StoreRequest`]. The driver passes it to `handle_store_completion`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreCompletion {
    /// Completes a request that has no completion variant of its own, such as a write or flush. `kind` identifies the
    /// request.
    Stored {
        kind: StoreRequestKind,
        /// On success, optional bytes whose meaning depends on the request:
        ///
        /// - A log write may return its buffer for reuse.
        /// - An index request that stopped early returns the log position that it reached.
        /// - A repair returns the record if it could not write it.
        result: Result<Option<Vec<u8>>, StoreError>,
    },
    /// Completes a [`StoreRequest::Load`].
    Loaded {
        id: LoadId,
        /// The loaded bytes. May be empty for a [`CacheMiss::Log`]: the store keeps the loaded log data, and the caller
        /// gets it by calling `Store::read` again.
        result: Result<Vec<u8>, StoreError>,
    },
    /// Completes a [`StoreRequest::MeasureUsage`].
    Measured { id: LoadId, usage: DiskUsage },
    /// Completes a [`StoreRequest::DeleteSegments`].
    SegmentsDeleted {
        /// The new minimum offset of each queue, in request order. After an error, some segments may already be
        /// deleted.
        result: Result<Vec<QueueOffset>, StoreError>,
    },
}

/// Consecutive entries of one ConsumeQueue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnitRun {
    pub topic: String,
    pub queue_id: u32,
    /// Queue offset of the first entry.
    pub from: QueueOffset,
    /// The encoded entries, 20 bytes each.
    pub bytes: Vec<u8>,
    /// The page number and checksum of each 512-entry page whose last entry is in `bytes`.
    pub checksums: Vec<(u64, u32)>,
}
