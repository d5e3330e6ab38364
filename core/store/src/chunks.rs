//! The commit log as a sequence of chunks, with a bounded in-memory cache of their contents.
//!
//! [`super::memory::MemoryStore`] keeps every chunk in memory. A persistent backend applies each
//! [`ChunkEdit`] and loads the chunks that [`Chunks::to_load`] returns. The backend manages its own transactions and
//! keys.
//!
//! Invariants:
//! - Written bytes never change, so a [`ChunkSlice`] needs no copy.
//! - A chunk holds complete writes, so a record never spans chunks.
//! - A chunk is not evicted while a slice or a pending save references it, or by the call that adds it.
//! - A record loaded from storage is served only after it passes validation (STO-2).

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use core::fmt;
use core::ops::{Deref, Range};

use skylark_core::ids::LogPos;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::record::decode::MIN_RECORD_BYTES;
use skylark_core::record::{FILLER_MAGIC, Record, ScanResult, scan};

use super::{CacheMiss, ReadResult};
use crate::commit_log::FILLER_LEN;

/// A write of at least this many bytes becomes its own chunk without a copy. Smaller writes are coalesced up to this
/// size.
const LARGE_WRITE: usize = 16 << 10;
/// Adjacent small chunks are merged when their total size reaches this many bytes.
const MERGE_BYTES: usize = 64 << 10;
/// Number of adjacent small chunks at which the store merges them into one.
const MERGE_COUNT: usize = 32;
/// Number of log bytes to read ahead when loading from storage. The store always loads at least one whole chunk.
const READ_AHEAD: u64 = 256 << 10;

/// A reference-counted range of a chunk. Keeps the chunk alive.
#[derive(Clone)]
pub struct ChunkSlice {
    chunk: Arc<Vec<u8>>,
    range: Range<usize>,
}

impl ChunkSlice {
    pub fn zeros(len: usize) -> Self {
        vec![0; len].into()
    }
}

impl From<Vec<u8>> for ChunkSlice {
    fn from(bytes: Vec<u8>) -> Self {
        Self { range: 0..bytes.len(), chunk: bytes.into() }
    }
}

impl Deref for ChunkSlice {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        &self.chunk[self.range.clone()]
    }
}

impl AsRef<[u8]> for ChunkSlice {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl PartialEq for ChunkSlice {
    fn eq(&self, other: &Self) -> bool {
        self[..] == other[..]
    }
}

impl Eq for ChunkSlice {}

impl fmt::Debug for ChunkSlice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.len())
    }
}

#[derive(Debug)]
struct ChunkSlot {
    /// Length of the chunk. Only an upper bound until the chunk is loaded.
    len: u64,
    bytes: Option<Arc<Vec<u8>>>,
    /// Whether all records in the chunk passed validation. If not, each record is validated when it is read.
    verified: bool,
    /// The unused bytes after the chunk if it ends its segment, or 0. Any other gap is lost data.
    padding: u64,
}

/// The changes that a backend must persist after a write: one chunk is new or has grown, and others may have been
/// merged into it.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ChunkEdit {
    /// Start of the chunk to write.
    pub put: LogPos,
    /// Starts of the chunks to delete.
    pub deleted: Vec<LogPos>,
}

/// All chunks of one log.
#[derive(Debug)]
pub struct Chunks {
    start: LogPos,
    slots: OrdMap<LogPos, ChunkSlot>,
    /// Start positions of the chunks in memory, in eviction order (oldest first). May include chunks that no longer
    /// exist.
    order: VecDeque<LogPos>,
    resident: u64,
    budget: u64,
}

impl Chunks {
    /// Creates an empty log that keeps about `budget` bytes in memory.
    pub fn new(budget: u64) -> Self {
        Self { start: LogPos(0), slots: OrdMap::new(), order: VecDeque::new(), resident: 0, budget }
    }

    /// Restores a log that spans `start..end` from the ascending start positions of its chunks. No chunk is loaded.
    pub fn restore(budget: u64, start: LogPos, keys: &[LogPos], end: LogPos) -> Self {
        let ends = keys.iter().skip(1).copied().chain([end]);
        let slot = |(at, end): (&LogPos, LogPos)| {
            (*at, ChunkSlot { len: end.0.saturating_sub(at.0), bytes: None, verified: false, padding: 0 })
        };
        Self { start, slots: keys.iter().zip(ends).map(slot).collect(), ..Self::new(budget) }
    }

    /// Stores log bytes at `at`. Returns the changes to persist and, if `bytes` was copied, the buffer for reuse.
    pub fn write(&mut self, at: LogPos, mut bytes: Vec<u8>) -> (ChunkEdit, Option<Vec<u8>>) {
        if bytes.len() < LARGE_WRITE
            && let Some((from, last)) = self.slots.range_mut(..at).next_back()
            && from.plus(last.len) == at
            && last.len < LARGE_WRITE as u64
            && let Some(open) = last.bytes.as_mut().and_then(Arc::get_mut)
        {
            open.extend_from_slice(&bytes);
            last.padding = padding_after(open);
            last.len += bytes.len() as u64;
            self.resident += bytes.len() as u64;
            return (ChunkEdit { put: *from, deleted: Vec::new() }, Some(bytes));
        }
        if bytes.capacity() - bytes.len() > bytes.len() / 4 {
            bytes.shrink_to_fit();
        }
        self.insert(at, bytes, true);
        let edit = self.merge_small(at);
        self.evict(edit.put);
        (edit, None)
    }

    fn insert(&mut self, at: LogPos, bytes: Vec<u8>, verified: bool) {
        let len = bytes.len() as u64;
        self.resident += len;
        self.order.push_back(at);
        self.slots
            .insert(at, ChunkSlot { len, padding: padding_after(&bytes), bytes: Some(Arc::new(bytes)), verified });
    }

    /// Merges adjacent small log chunks into one, working backward from the chunk at `last`. Does nothing until there
    /// are `MERGE_COUNT` such chunks or they total `MERGE_BYTES` bytes.
    ///
    /// Small chunks accumulate because a write cannot extend the newest chunk while a reader holds a reference to it.
    fn merge_small(&mut self, last: LogPos) -> ChunkEdit {
        let mut first = last;
        let mut next = None;
        let mut count = 0;
        let mut total = 0;
        for (at, slot) in self.slots.range(..=last).rev() {
            let adjoins = next.is_none_or(|next| at.plus(slot.len) == next);
            if !adjoins || slot.len >= LARGE_WRITE as u64 || slot.bytes.is_none() || !slot.verified {
                break;
            }
            first = *at;
            next = Some(*at);
            count += 1;
            total += slot.len as usize;
        }
        if count < 2 || (count < MERGE_COUNT && total < MERGE_BYTES) {
            return ChunkEdit { put: last, deleted: Vec::new() };
        }
        let mut joined = Vec::with_capacity(total);
        let small: Vec<LogPos> = self.slots.range(first..=last).map(|(at, _)| *at).collect();
        for at in &small {
            let slot = self.slots.remove(at);
            joined.extend_from_slice(&slot.and_then(|slot| slot.bytes).unwrap_or_default());
        }
        self.resident -= joined.len() as u64;
        self.insert(first, joined, true);
        ChunkEdit { put: first, deleted: small.into_iter().skip(1).collect() }
    }

    /// Evicts the oldest log chunks until memory use is within the budget. Skips chunks that are still in use, and
    /// the chunk at `newest`, which the backend has yet to save or to serve.
    fn evict(&mut self, newest: LogPos) {
        for _ in 0..self.order.len() {
            if self.resident <= self.budget {
                return;
            }
            let Some(at) = self.order.pop_front() else { return };
            let Some(slot) = self.slots.get_mut(&at) else { continue };
            if at == newest || slot.bytes.as_ref().is_some_and(|bytes| Arc::strong_count(bytes) > 1) {
                self.order.push_back(at);
            } else if slot.bytes.take().is_some() {
                self.resident -= slot.len;
            }
        }
    }

    /// Returns the bytes of a resident chunk for saving. The chunk is not evicted while the caller holds them.
    pub fn chunk(&self, at: LogPos) -> Option<Arc<Vec<u8>>> {
        self.slots.get(&at)?.bytes.clone()
    }

    /// Returns the start of the last chunk that starts at or before `at`.
    pub fn key_of(&self, at: LogPos) -> Option<LogPos> {
        self.slots.range(..=at).next_back().map(|(at, _)| *at)
    }

    /// Returns the start of the first chunk after `at`.
    pub fn next_key(&self, at: LogPos) -> Option<LogPos> {
        self.slots.range(at.plus(1)..).next().map(|(at, _)| *at)
    }

    /// Reads `len` bytes at `at`.
    pub fn read(&self, at: LogPos, len: usize) -> ReadResult<ChunkSlice> {
        if at < self.start {
            return ReadResult::Trimmed;
        }
        let Some((from, slot)) = self.slots.range(..=at).next_back() else { return ReadResult::Corrupt };
        let start = (at.0 - from.0) as usize;
        let Some(end) = start.checked_add(len).filter(|end| *end as u64 <= slot.len) else {
            // A master sends its slaves the unused end of a segment too. In a file, that space holds zeros.
            let is_unused = (1..=self.gap_len(at)).contains(&len);
            return if is_unused { ReadResult::Ready(ChunkSlice::zeros(len)) } else { ReadResult::Corrupt };
        };
        let Some(chunk) = &slot.bytes else { return ReadResult::Missing(CacheMiss::Log { at, len }) };
        if !slot.verified && !is_record(&chunk[start..], at, len) {
            return ReadResult::Corrupt;
        }
        ReadResult::Ready(ChunkSlice { chunk: chunk.clone(), range: start..end })
    }

    /// Returns the number of bytes from `at` to the next segment if `at` follows a filler, and otherwise 0. They are not stored.
    fn gap_len(&self, at: LogPos) -> usize {
        let previous = self.slots.range(..=at).next_back().filter(|(from, slot)| from.plus(slot.len) <= at);
        let end = previous.map_or(at, |(from, slot)| from.plus(slot.len + slot.padding));
        self.next_key(at).map_or(end, |next| next.min(end)).0.saturating_sub(at.0) as usize
    }

    /// Returns the number of bytes from `at` to the end of its chunk or gap, or 0 if that chunk is not in memory.
    pub fn resident_len(&self, at: LogPos) -> usize {
        let slot = self.slots.range(..=at).next_back().filter(|(_, slot)| slot.bytes.is_some());
        slot.map_or(0, |(from, slot)| (from.0 + slot.len).saturating_sub(at.0) as usize).max(self.gap_len(at))
    }

    /// Returns the consecutive chunks to load for a read of `len` bytes at `at`, including read-ahead. The result holds
    /// the start positions of the first and the last chunk. Returns `None` if the range is already in memory.
    pub fn to_load(&self, at: LogPos, len: usize) -> Option<(LogPos, LogPos)> {
        let from = self.key_of(at)?;
        let read_ahead_end = at.plus((len as u64).max(READ_AHEAD));
        let mut candidates = self.slots.range(from..read_ahead_end).skip_while(|(_, slot)| slot.bytes.is_some());
        let first = *candidates.next()?.0;
        let last = candidates.take_while(|(_, slot)| slot.bytes.is_none()).last().map_or(first, |(at, _)| *at);
        (first < at.plus(len.max(1) as u64)).then_some((first, last))
    }

    /// Inserts a chunk that the backend loaded. Ignores a chunk that is unknown or already in memory.
    pub fn on_loaded(&mut self, at: LogPos, mut bytes: Vec<u8>) {
        let Some(slot) = self.slots.get(&at).filter(|slot| slot.bytes.is_none()) else { return };
        // The log may have been truncated during the load.
        bytes.truncate(slot.len as usize);
        let verified = is_valid_chunk(&bytes, at);
        self.insert(at, bytes, verified);
        self.evict(at);
    }

    /// Drops the chunks that end at or before `new_start`. Returns their start positions, so that the backend can
    /// delete them.
    pub fn trim(&mut self, new_start: LogPos) -> Vec<LogPos> {
        let deleted: Vec<LogPos> =
            self.slots.iter().filter(|(at, s)| at.plus(s.len) <= new_start).map(|(at, _)| *at).collect();
        for at in &deleted {
            let slot = self.slots.remove(at);
            self.resident -= slot.and_then(|slot| slot.bytes).map_or(0, |bytes| bytes.len() as u64);
        }
        self.order.retain(|at| self.slots.contains_key(at));
        self.start = self.start.max(new_start);
        deleted
    }

    /// Truncates the log to `to`. Returns the chunk that was shortened, if any, and the chunks to delete.
    pub fn truncate(&mut self, to: LogPos) -> (Option<LogPos>, Vec<LogPos>) {
        let deleted: Vec<LogPos> = self.slots.range(to..).map(|(at, _)| *at).collect();
        for at in &deleted {
            let slot = self.slots.remove(at);
            self.resident -= slot.and_then(|slot| slot.bytes).map_or(0, |bytes| bytes.len() as u64);
        }
        self.order.retain(|at| self.slots.contains_key(at));
        let Some((at, last)) = self.slots.iter_mut().next_back().filter(|(at, last)| at.plus(last.len) > to) else {
            return (None, deleted);
        };
        last.len = to.0 - at.0;
        last.padding = 0;
        // The backend must shorten the stored copy of a chunk that is not in memory.
        let shorter = last.bytes.as_mut().map(|bytes| {
            let prefix = bytes[..last.len as usize].to_vec();
            self.resident -= (bytes.len() - prefix.len()) as u64;
            *bytes = Arc::new(prefix);
            *at
        });
        (shorter, deleted)
    }

    /// Returns the first retained position.
    pub fn start(&self) -> LogPos {
        self.start
    }

    /// Returns the end of the last chunk.
    pub fn end(&self) -> LogPos {
        self.slots.last_key_value().map_or(self.start, |(at, slot)| at.plus(slot.len))
    }

    /// Returns the start position and bytes of each chunk in memory, newest first.
    pub fn newest_first(&self) -> impl Iterator<Item = (LogPos, &[u8])> {
        self.slots.iter().rev().filter_map(|(at, slot)| Some((*at, &slot.bytes.as_ref()?[..])))
    }

    /// Returns the start of each chunk.
    pub fn keys(&self) -> impl Iterator<Item = LogPos> {
        self.slots.keys().copied()
    }

    /// Returns the total size in bytes and the number of chunks.
    pub fn size(&self) -> (u64, usize) {
        (self.slots.values().map(|slot| slot.len).sum(), self.slots.len())
    }

    /// Returns the number of bytes in memory.
    pub fn resident(&self) -> u64 {
        self.resident
    }
}

/// Returns the padding that the filler at the end of `bytes` announces, or 0 if they end with none.
fn padding_after(bytes: &[u8]) -> u64 {
    let size = bytes.strip_suffix(&FILLER_MAGIC.to_be_bytes()).and_then(<[u8]>::last_chunk);
    size.map_or(0, |size| u64::from(u32::from_be_bytes(*size)).saturating_sub(FILLER_LEN))
}

/// Returns whether `bytes` consists of consecutive valid records, optionally followed by a filler.
fn is_valid_chunk(bytes: &[u8], at: LogPos) -> bool {
    let mut i = 0;
    while i < bytes.len() {
        let rest = &bytes[i..];
        match scan(rest, at.plus(i as u64)) {
            ScanResult::Record(record) => i += record.size(),
            // The only valid data other than a record is the padding at the end of a segment. A chunk stores only the
            // 8-byte header of that padding.
            _ => return rest.len() as u64 == FILLER_LEN && rest[4..] == FILLER_MAGIC.to_be_bytes(),
        }
    }
    true
}

/// Returns whether `bytes` starts with a valid record of `len` bytes. If `len` is below the minimum record size, the
/// size is not checked.
fn is_record(bytes: &[u8], at: LogPos, len: usize) -> bool {
    matches!(Record::parse(bytes), Ok((record, _))
        if record.position == at && record.verify().is_ok() && (len < MIN_RECORD_BYTES || record.size() == len))
}

/// Copies `len` bytes at `at` out of `chunks`, given as start position and bytes. Gaps between chunks read as zeros.
pub fn copy_range<'a>(at: LogPos, len: usize, chunks: impl IntoIterator<Item = (LogPos, &'a [u8])>) -> Vec<u8> {
    let mut out = vec![0; len];
    for (from, bytes) in chunks {
        let skip = at.0.saturating_sub(from.0) as usize;
        let into = from.0.saturating_sub(at.0) as usize;
        if let (Some(bytes), Some(out)) = (bytes.get(skip..), out.get_mut(into..)) {
            let len = bytes.len().min(out.len());
            out[..len].copy_from_slice(&bytes[..len]);
        }
    }
    out
}

/// The header of a store that persists the log as chunks, such as in IndexedDB. Every storage transaction rewrites the
/// header, so it always matches the stored chunks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreHeader {
    /// A random id, generated when the store is created. A log position is valid only in the store with this id
    /// (STO-8).
    pub incarnation: u64,
    /// Incremented each time the store is opened for writing. A writer that finds a different epoch in storage has been
    /// replaced by a newer writer and must stop.
    pub epoch: u64,
    /// Size of a log segment in bytes, fixed when the store is created.
    pub segment: u64,
    /// The first retained log position.
    pub start: LogPos,
    /// The end of the stored log. All log bytes below this position are durable (STO-3).
    pub end: LogPos,
    /// Whether the store has had a light queue.
    pub light: bool,
    /// Whether the store has had kept records.
    pub kept: bool,
}

impl StoreHeader {
    /// The format version of a store without light queues.
    pub const VERSION: u32 = 1;
    /// The format version of a store that has had a light queue.
    const LIGHT_VERSION: u32 = 2;
    /// Added to either version if the store has had kept records.
    const KEPT_VERSIONS: u32 = 2;
    const MAX_VERSION: u32 = Self::LIGHT_VERSION + Self::KEPT_VERSIONS;

    /// Encodes the header with its checksum.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(48);
        let version = if self.light { Self::LIGHT_VERSION } else { Self::VERSION };
        out.extend_from_slice(&(version + if self.kept { Self::KEPT_VERSIONS } else { 0 }).to_be_bytes());
        for long in [self.incarnation, self.epoch, self.segment, self.start.0, self.end.0] {
            out.extend_from_slice(&long.to_be_bytes());
        }
        append_checksum(out)
    }

    /// Decodes a header. Returns `Err(Some(version))` for a newer format, which must not be modified (STO-7), and
    /// `Err(None)` for corrupt data.
    pub fn decode(bytes: &[u8]) -> Result<Self, Option<u32>> {
        let (version, longs) = strip_checksum(bytes).and_then(<[u8]>::split_first_chunk).ok_or(None)?;
        let version = u32::from_be_bytes(*version);
        match (version, longs.as_chunks().0) {
            (Self::VERSION..=Self::MAX_VERSION, [incarnation, epoch, segment, start, end]) => {
                let long = |bytes: &[u8; 8]| u64::from_be_bytes(*bytes);
                Ok(Self {
                    incarnation: long(incarnation),
                    epoch: long(epoch),
                    segment: long(segment),
                    start: LogPos(long(start)),
                    end: LogPos(long(end)),
                    light: version.is_multiple_of(2),
                    kept: version > Self::LIGHT_VERSION,
                })
            }
            _ => Err((version > Self::MAX_VERSION).then_some(version)),
        }
    }
}

/// Appends the CRC-32 of `bytes` (STO-2).
pub fn append_checksum(mut bytes: Vec<u8>) -> Vec<u8> {
    let crc = crc32fast::hash(&bytes);
    bytes.extend_from_slice(&crc.to_be_bytes());
    bytes
}

/// Verifies and removes the trailing CRC-32. Returns `None` on a mismatch.
pub fn strip_checksum(bytes: &[u8]) -> Option<&[u8]> {
    let (bytes, crc) = bytes.split_last_chunk()?;
    (crc32fast::hash(bytes) == u32::from_be_bytes(*crc)).then_some(bytes)
}

#[cfg(test)]
mod tests;
