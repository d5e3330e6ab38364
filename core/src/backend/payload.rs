//! The parts of a [`StoreRequest`](super::StoreRequest) that address the ConsumeQueues, the key index, the timer files,
//! the light index and the kept records.

use core::fmt;
use core::ops::Range;

use crate::ids::{LogPos, QueueOffset};
use crate::prelude::*;
use crate::time::Unix;

/// A queue whose minimum offset must be updated after retention deletes log segments. The storage backend finds the new
/// minimum in the queue's stored entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueToTrim {
    pub topic: String,
    pub queue_id: u32,
    /// The offsets among which to search for the queue's new minimum offset. If no message in the range is retained,
    /// the result is `units.end`. An empty range means that the broker already knows the result.
    pub units: Range<QueueOffset>,
    /// Whether the queue's topic is deleted and none of its records remain, so that only the queue's end is needed.
    pub is_deleted: bool,
}

/// One key of a message, ready to be indexed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexKey {
    /// The hash of `topic#key`, from `keys::hash`.
    pub hash: u32,
    /// Log position of the message.
    pub at: LogPos,
    /// Store time of the message.
    pub stored: Unix,
}

/// Index keys that the broker collected in memory and passes along with a `StoreRequest::Index`. They cover all
/// messages from log position `from` up to that request's `end`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingKeys {
    pub from: LogPos,
    /// The keys, in log order.
    pub keys: Vec<IndexKey>,
}

/// Size of a wheel slot, in bytes.
pub const SLOT: usize = 32;

/// A request to load data from the timer files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TimerLoad {
    /// The range of positions that the timer log files cover, as an `Extent`.
    Extent,
    /// A range of the timer log. Unwritten and deleted bytes read as zeros.
    Log {
        at: u64,
        /// Length in bytes.
        len: usize,
    },
    /// A range of timer wheel slots. Unwritten slots read as zeros.
    Wheel {
        /// Index of the first slot.
        from: u32,
        /// Number of slots.
        count: u32,
    },
}

/// An update to the timer files. The backend writes and flushes the timer log first, and then the wheel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TimerWrite {
    /// Whether to first truncate the timer log to `at`, zeroing everything after it.
    pub truncate: bool,
    /// Whether to clear all slots before writing `slots`.
    pub clear_wheel: bool,
    /// Timer log position at which to write `log`.
    pub at: u64,
    /// Bytes to write to the timer log. They may extend into new files.
    pub log: Vec<u8>,
    /// Index and encoded content of each slot to write.
    pub slots: Vec<(u32, [u8; SLOT])>,
}

/// A change to the stored light index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LightWrite {
    /// The index position at which to write `bytes`, over any earlier content.
    pub at: u64,
    pub bytes: Vec<u8>,
    /// The backend deletes the index below this position, which is the start of an index segment. 0 deletes nothing.
    pub delete_below: u64,
}

/// Data of the light index that is not in memory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LightLoad {
    /// `len` bytes at the index position `at`. Bytes that are not stored read as zeros.
    Bytes { at: u64, len: usize },
    /// Entries of one queue. The load returns an encoded `Page`.
    Seek(Seek),
}

/// A search for the entries of a queue from a target on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Seek {
    pub name: String,
    pub target: Target,
    /// Index position of the newest block to search.
    pub block: u64,
    /// The offset after the last entry of that block.
    pub end: QueueOffset,
    /// The blocks below this index position hold only deleted entries, and must not be read.
    pub index_start: u64,
    /// The log positions of the first and the last record that can match.
    pub log: (LogPos, LogPos),
}

/// Selects the first entry that reaches all three bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    pub offset: QueueOffset,
    pub at: LogPos,
    pub stored: Unix,
}

/// A durable change to the stored parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeptWrite {
    /// Raises the store's format version, and adds or replaces each part atomically.
    Put(Vec<(PartId, Vec<u8>)>),
    /// Deletes the parts that exist. Those of one topic must go in the given order.
    Delete(Vec<PartId>),
}

/// A read of `len` bytes at `offset` in a part. Bytes that are not stored read as zeros.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeptLoad {
    pub part: PartId,
    pub offset: usize,
    pub len: usize,
    pub purpose: Purpose,
}

impl KeptLoad {
    pub fn whole(part: PartId, purpose: Purpose) -> Self {
        Self { part, offset: 0, len: part.len as usize, purpose }
    }

    /// Returns the result of the load, given the whole part.
    pub fn slice(self, part: &[u8]) -> Vec<u8> {
        let rest = part.get(self.offset..).unwrap_or_default();
        let mut bytes = rest[..self.len.min(rest.len())].to_vec();
        bytes.resize(self.len, 0);
        bytes
    }
}

/// Tells the broker what to do with the bytes of a [`KeptLoad`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// The index, and the position that the reader looks for if it does not know its topic.
    Index(Option<LogPos>),
    Records,
    /// The index, for a search for the key with this hash. A backend that knows that the part lacks the key may return no
    /// bytes instead.
    Key(u32),
    /// The whole part, because a reader found its index or a record corrupt.
    Rebuild,
    /// The whole part, only to compare it with its checksums.
    Verify,
    /// Bytes for a slave, or for the Raft peer with this ID.
    Transfer(Option<u64>),
    /// A block of the summary that has this ID, for the queue with this number. The block states its own length. If it is
    /// unreadable, the backend returns no bytes.
    Runs(u32),
}

/// An upper bound on the size of a part, which may end with a record of the maximum size.
pub const MAX_PART_BYTES: u32 = 48 << 20;

/// Identifies a part by its content, on every replica. The parts of a topic sort in log order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartId {
    pub topic_hash: u32,
    /// The end of the last record.
    pub to: LogPos,
    /// The position of the first record.
    pub from: LogPos,
    pub len: u32,
    pub checksum: u32,
}

impl PartId {
    /// Parses the name that `Display` writes.
    pub fn parse(name: &str) -> Option<Self> {
        let mut fields = name.split('-').map(|field| u64::from_str_radix(field, 16).ok());
        Self::from_numbers(&mut || fields.next()?).filter(|id| format!("{id}") == name)
    }

    pub fn from_numbers(next: &mut dyn FnMut() -> Option<u64>) -> Option<Self> {
        let id = Self {
            topic_hash: next()? as u32,
            from: LogPos(next()?),
            to: LogPos(next()?),
            len: next()? as u32,
            checksum: next()? as u32,
        };
        (id.from < id.to && (1..=MAX_PART_BYTES).contains(&id.len)).then_some(id)
    }

    pub fn numbers(self) -> [u64; 5] {
        [self.topic_hash.into(), self.from.0, self.to.0, self.len.into(), self.checksum.into()]
    }

    /// Returns the space that the part takes in a file system.
    pub fn disk_bytes(self) -> u64 {
        u64::from(self.len).next_multiple_of(4096)
    }
}

impl fmt::Display for PartId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [topic, from, to, len, checksum] = self.numbers();
        write!(f, "{topic:08x}-{from:016x}-{to:016x}-{len:x}-{checksum:08x}")
    }
}
