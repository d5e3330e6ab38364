//! The I/O that a state machine requests from its storage backend, and the results.
//!
//! The driver executes each [`StoreRequest`] outside the state machine's lock, and reports one [`StoreCompletion`] for it.
//! `skylark-store` defines the formats of the bytes.

mod payload;
mod table;
pub mod table_writer;

use crate::ids::{LoadId, LogPos, QueueOffset};
use crate::prelude::*;
use crate::retention::DiskUsage;
use crate::time::Unix;
pub use payload::{
    IndexKey, KeptLoad, KeptWrite, LightLoad, LightWrite, MAX_PART_BYTES, PartId, PendingKeys, Purpose, QueueToTrim,
    SLOT, Seek, Target, TimerLoad, TimerWrite,
};
pub use table::Table;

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
    Repair {
        at: LogPos,
        /// The intact record, fetched from a replica.
        bytes: Vec<u8>,
    },
    /// Preallocates log space up to `end`. The backend may round the position up.
    Preallocate {
        /// The end of the latest long padding, which needs no space, or 0.
        from: LogPos,
        end: LogPos,
        /// The bytes of the disk that must stay free for a copy of kept records.
        spare: u64,
    },
    /// Writes entries to the ConsumeQueue files and to the light index.
    WriteUnits {
        /// The entries to write, as one or more ranges of consecutive entries.
        runs: Vec<UnitRun>,
        light: LightWrite,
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
        pending: Option<PendingKeys>,
    },
    /// Durably writes to the timer log and timer wheel.
    Timer {
        write: TimerWrite,
    },
    /// Durably raises the store's format version to one that has light queues, which older releases refuse to open. A
    /// checkpoint that is written later must not lower it again.
    UpgradeFormat,
    Kept(KeptWrite),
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
    /// `ReadResult::Trimmed`. At most one such request is in flight.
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
    Repair,
    Index,
    Timer,
    UpgradeFormat,
    Kept,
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

/// The error of a failed storage request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreError {
    /// Storage is out of space. No data was lost, and a retry may succeed.
    Full,
    /// Any other failure, with the backend's error message.
    Failed(String),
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
    /// A key lookup in the message index. The load returns an encoded `IndexResult`.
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
    Timer(TimerLoad),
    /// Data from the light index.
    Light(LightLoad),
    /// Bytes of a part of the kept records.
    Kept(KeptLoad),
}

impl CacheMiss {
    /// Returns whether the data is in a part. Finding a record there takes several loads, each of which makes progress.
    pub fn is_kept(&self) -> bool {
        matches!(self, Self::Kept(_))
    }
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
