//! The message key index, in Apache RocketMQ's file format (docs/internals/apache-notes.md). All I/O goes through the
//! [`RandomAccess`] trait.
//!
//! A file has a header, hash slots and entries. A key's hash selects a slot, the slot points to the newest entry that
//! hashed to it, and each entry points to the previous one. Entries are appended in log order. The `keys` module
//! extracts keys from records. The storage backend manages the set of files and tracks how far they are valid.
//!
//! Invariants:
//! - The index is only a hint, and the log is the source of truth (STO-4). Callers must check each record that a lookup
//!   returns.
//! - An entry with `seconds` of 0 or more is as new as all earlier ones, to the second. A message that is older, because
//!   it kept its store time in a transfer, has a negative value: see `encode_early`.
//! - No file content causes a panic or an endless loop (SEC-14).

pub mod keys;
pub mod scan;

pub use skylark_core::backend::{IndexKey, PendingKeys};
use skylark_core::ids::LogPos;
use skylark_core::prelude::*;
use skylark_core::sorted::sort;
use skylark_core::time::Unix;

/// Size of the file header, in bytes.
pub const HEADER_LEN: usize = 40;
const SLOT: usize = 4;
const ENTRY: usize = 20;
/// Hash slots that are at most this many bytes apart in the index file share one read call and one write call.
const MAX_SLOT_GAP: u64 = 4 << 10;
/// Maximum size of one read or write of slots, in bytes.
const MAX_SLOT_IO: u64 = 256 << 10;
/// Number of index entries per write. With a larger buffer, the allocator would request fresh memory from the operating
/// system on every append, which causes page faults.
const WRITE_BATCH: usize = 4 << 10;
/// Maximum number of entries that one lookup visits in a file. This bounds the cost of a key that very many messages
/// share.
const MAX_CHAIN_LEN: usize = 1 << 18;
/// The time by which a message may be older than an earlier one and still count as in order, in ms.
const DISORDER_MS: i64 = 1000;
/// Read size when scanning all entries, in bytes.
const SCAN_BYTES: usize = ENTRY << 14;

/// Positional reads and writes of a file. Unwritten bytes read as zeros.
pub trait RandomAccess {
    type Error;
    /// Fills `out` with the bytes at `at`.
    fn read(&self, at: u64, out: &mut [u8]) -> Result<(), Self::Error>;
    /// Writes all of `bytes` at `at`.
    fn write(&self, at: u64, bytes: &[u8]) -> Result<(), Self::Error>;
}

/// The number of slots and entries in an index file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexLayout {
    /// Number of hash slots. Java: `maxHashSlotNum`.
    pub slots: u32,
    /// Number of entries, including entry 0, which is never used. Java: `maxIndexNum`.
    pub entries: u32,
}

impl IndexLayout {
    /// Apache RocketMQ's default layout, which results in files of 420,000,040 bytes.
    pub const APACHE: Self = Self { slots: 5_000_000, entries: 20_000_000 };

    /// Minimum number of entries in a file for a log of limited size.
    const MIN_ENTRIES: u64 = 100_000;

    /// Returns the layout for a log of at most `bytes`. Retention deletes only whole files, so one file should be much
    /// smaller than the log.
    pub fn for_log(bytes: u64) -> Self {
        Self::with_entries((bytes / 512).clamp(Self::MIN_ENTRIES, Self::APACHE.entries.into()))
    }

    /// Returns the layout of a file of `size` bytes if [`Self::for_log`] can produce it.
    pub fn of_size(size: u64) -> Option<Self> {
        let entries = size.checked_sub(HEADER_LEN as u64)? / (ENTRY + SLOT / 4) as u64;
        let is_in_range = (Self::MIN_ENTRIES..=Self::APACHE.entries.into()).contains(&entries);
        is_in_range.then(|| Self::with_entries(entries)).filter(|layout| layout.size() == size)
    }

    fn with_entries(entries: u64) -> Self {
        let slots = (entries / 4) as u32;
        Self { slots, entries: slots * 4 }
    }

    /// Returns the file size in bytes.
    pub const fn size(self) -> u64 {
        slot(self.slots) + self.entries as u64 * ENTRY as u64
    }

    fn entry_offset(self, number: u32) -> u64 {
        slot(self.slots) + u64::from(number) * ENTRY as u64
    }
}

/// Returns the file offset of a slot.
const fn slot(slot: u32) -> u64 {
    HEADER_LEN as u64 + slot as u64 * SLOT as u64
}

/// The header of an index file: its first 40 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexHeader {
    /// Store time of the first message. In an empty file, that of the last message in the previous file.
    pub start: Unix,
    /// The latest store time in this file and the earlier ones.
    pub end: Unix,
    /// Log position of the first message. In an empty file, that of the last message in the previous file.
    pub first: LogPos,
    /// Log position of the last message.
    pub last: LogPos,
    /// Number of non-empty hash slots.
    pub used: u32,
    /// Number of the next entry. Entries are numbered from 1.
    pub count: u32,
}

impl IndexHeader {
    /// Returns the header of an empty file that follows the file with header `prev`.
    pub fn after(prev: Option<&Self>) -> Self {
        let (time, at) = prev.map_or((Unix(0), LogPos(0)), |prev| (prev.end, prev.last));
        Self { start: time, end: time, first: at, last: at, used: 0, count: 1 }
    }

    pub fn encode(&self) -> [u8; HEADER_LEN] {
        let mut out = [0; HEADER_LEN];
        out[..8].copy_from_slice(&self.start.0.to_be_bytes());
        out[8..16].copy_from_slice(&self.end.0.to_be_bytes());
        out[16..24].copy_from_slice(&self.first.0.to_be_bytes());
        out[24..32].copy_from_slice(&self.last.0.to_be_bytes());
        out[32..36].copy_from_slice(&self.used.to_be_bytes());
        out[36..].copy_from_slice(&self.count.to_be_bytes());
        out
    }

    /// Decodes a header. Returns `None` if it is invalid for `layout`.
    pub fn decode(bytes: &[u8; HEADER_LEN], layout: IndexLayout) -> Option<Self> {
        let long = |at: usize| bytes[at..].first_chunk().map_or(0, |b| i64::from_be_bytes(*b));
        let word = |at: usize| bytes[at..].first_chunk().map_or(0, |b| u32::from_be_bytes(*b));
        // A new file stores a count of 0, which means that the next entry is number 1.
        let count = word(36).max(1);
        let header = Self {
            start: Unix(long(0)),
            end: Unix(long(8)),
            first: LogPos(u64::try_from(long(16)).ok()?),
            last: LogPos(u64::try_from(long(24)).ok()?),
            used: word(32),
            count,
        };
        (count <= layout.entries && header.used < count && header.first <= header.last).then_some(header)
    }
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    hash: u32,
    at: u64,
    seconds: i32,
    prev: u32,
}

impl Entry {
    fn encode(self, out: &mut Vec<u8>) {
        let mut bytes = [0; ENTRY];
        bytes[..4].copy_from_slice(&self.hash.to_be_bytes());
        bytes[4..12].copy_from_slice(&self.at.to_be_bytes());
        bytes[12..16].copy_from_slice(&self.seconds.to_be_bytes());
        bytes[16..].copy_from_slice(&self.prev.to_be_bytes());
        out.extend_from_slice(&bytes);
    }

    fn decode(b: &[u8; ENTRY]) -> Self {
        Self {
            hash: u32::from_be_bytes([b[0], b[1], b[2], b[3]]),
            at: u64::from_be_bytes([b[4], b[5], b[6], b[7], b[8], b[9], b[10], b[11]]),
            seconds: i32::from_be_bytes([b[12], b[13], b[14], b[15]]),
            prev: u32::from_be_bytes([b[16], b[17], b[18], b[19]]),
        }
    }
}

/// Returns the `seconds` of a message that is out of order: its time in units of 2 s, counted down from -1.
fn encode_early(stored: Unix) -> i32 {
    !((stored.0 / 2000).clamp(0, i32::MAX.into()) as i32)
}

fn decode_early(seconds: i32) -> i64 {
    i64::from(!seconds) * 2000
}

/// A key lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexQuery {
    /// Hash of the key.
    pub hash: u32,
    /// Earliest store time to match.
    pub start: Unix,
    /// Latest store time to match.
    pub end: Unix,
    /// Maximum number of positions to return.
    pub max: usize,
}

/// The outcome of searching one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SearchEnd {
    /// The search must continue in older index files, which may have more matches.
    Continue,
    /// The search is complete: it found the maximum number of matches, or older files cannot match.
    Done,
    /// The file contains an invalid entry and must be rebuilt.
    Corrupt,
}

/// A running checksum over a file's entries, used to verify them after a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryChecksum {
    /// Position in the index file of the first entry that the checksum covers. Entries are numbered from 1.
    pub from: u32,
    /// CRC-32 of the index entries, starting at entry number `from`.
    pub crc: u32,
}

/// An open index file.
#[derive(Debug)]
pub struct IndexFile<B> {
    bytes: B,
    layout: IndexLayout,
    header: IndexHeader,
    verified: EntryChecksum,
}

impl<B: RandomAccess> IndexFile<B> {
    /// Creates an empty index file that follows the file with header `prev`.
    pub fn new(bytes: B, layout: IndexLayout, prev: Option<&IndexHeader>) -> Self {
        Self { bytes, layout, header: IndexHeader::after(prev), verified: EntryChecksum { from: 1, crc: 0 } }
    }

    /// Opens an existing index file. Returns `None` if its header is invalid.
    ///
    /// `saved` holds the file's header and the checksum of its entries, both as last saved. The checksum is used only
    /// if the file still has that header.
    pub fn open(
        bytes: B,
        layout: IndexLayout,
        saved: Option<(IndexHeader, EntryChecksum)>,
    ) -> Result<Option<Self>, B::Error> {
        let mut header = [0; HEADER_LEN];
        bytes.read(0, &mut header)?;
        Ok(IndexHeader::decode(&header, layout).map(|header| {
            let saved = saved.filter(|(saved, _)| *saved == header);
            let verified = saved.map_or(EntryChecksum { from: header.count, crc: 0 }, |(_, verified)| verified);
            Self { bytes, layout, header, verified }
        }))
    }

    pub fn header(&self) -> &IndexHeader {
        &self.header
    }

    /// Returns the running checksum of the entries.
    pub fn verified(&self) -> EntryChecksum {
        self.verified
    }

    /// Returns the underlying file.
    pub fn bytes(&self) -> &B {
        &self.bytes
    }

    /// Returns whether no more entries fit.
    pub fn is_full(&self) -> bool {
        self.header.count >= self.layout.entries
    }

    /// Appends as many of `keys` as fit, and returns their number. The keys must be in log order. After an error, call
    /// [`IndexFile::roll_back`] before using the file again.
    pub fn append(&mut self, keys: &[IndexKey]) -> Result<usize, B::Error> {
        let keys = &keys[..keys.len().min((self.layout.entries - self.header.count) as usize)];
        let Some(last) = keys.last() else { return Ok(0) };
        // Sort by slot, and keep log order within each slot.
        let slots = self.layout.slots;
        let mut order: Vec<u64> =
            (0..).zip(keys).map(|(n, key): (u64, _)| u64::from(key.hash % slots) << 32 | n).collect();
        order.sort_unstable();
        let mut header = self.header;
        let mut prev = vec![0; keys.len()];
        let mut rest = &order[..];
        let mut slot_bytes = Vec::new();
        while let Some(first) = rest.first().map(|o| o >> 32) {
            let mut end = first;
            let near = |o: &&u64| {
                let slot = **o >> 32;
                let include =
                    (slot - end) * SLOT as u64 <= MAX_SLOT_GAP && (slot - first) * (SLOT as u64) < MAX_SLOT_IO;
                end = if include { slot } else { end };
                include
            };
            let (nearby, others) = rest.split_at(rest.iter().take_while(near).count());
            rest = others;
            slot_bytes.resize((end - first + 1) as usize * SLOT, 0);
            let at = slot(first as u32);
            self.bytes.read(at, &mut slot_bytes)?;
            let words = slot_bytes.as_chunks_mut::<SLOT>().0;
            for o in nearby {
                let slot = (*o >> 32) - first;
                let n = *o as u32;
                let word = &mut words[slot as usize];
                let newest = u32::from_be_bytes(*word);
                // A hash slot holds the number of its newest entry. As in the Java broker, treat the slot as empty if
                // that entry does not exist yet.
                let newest = if newest < header.count + n { newest } else { 0 };
                header.used += u32::from(newest == 0);
                prev[n as usize] = newest;
                *word = (header.count + n).to_be_bytes();
            }
            self.bytes.write(at, &slot_bytes)?;
        }
        let mut entries = slot_bytes;
        let mut crc = crc32fast::Hasher::new_with_initial(self.verified.crc);
        for (keys, prev) in keys.chunks(WRITE_BATCH).zip(prev.chunks(WRITE_BATCH)) {
            entries.clear();
            for (key, prev) in keys.iter().zip(prev) {
                let seconds = match key.stored.0.saturating_sub(header.start.0) / 1000 {
                    _ if key.stored.0 < header.end.0.saturating_sub(DISORDER_MS) => encode_early(key.stored),
                    _ if header.start.0 <= 0 => 0,
                    diff => diff.clamp(0, i64::from(i32::MAX)) as i32,
                };
                // An entry's `seconds` is relative to the file's start time, which the first entry sets here. As in the
                // Java broker, the first entry's own `seconds` is relative to the previous file's end time instead.
                header.end = header.end.max(key.stored);
                if header.count == 1 && entries.is_empty() {
                    header.start = if seconds < 0 { header.end } else { key.stored };
                    header.first = key.at;
                }
                Entry { hash: key.hash, at: key.at.0, seconds, prev: *prev }.encode(&mut entries);
            }
            self.bytes.write(self.layout.entry_offset(header.count), &entries)?;
            crc.update(&entries);
            header.count += keys.len() as u32;
        }
        header.last = last.at;
        self.bytes.write(0, &header.encode())?;
        self.header = header;
        self.verified.crc = crc.finalize();
        Ok(keys.len())
    }

    /// Appends the positions of the messages whose key hash matches `query` to `found`, newest first. Times have
    /// one-second precision, so messages up to two seconds outside the requested range may be included.
    pub fn find(&self, query: &IndexQuery, found: &mut Vec<LogPos>) -> Result<SearchEnd, B::Error> {
        let IndexHeader { start, end, first, last, count, .. } = self.header;
        if count > 1 && end >= query.start {
            let slot_index = query.hash % self.layout.slots;
            let mut word = [0; SLOT];
            self.bytes.read(slot(slot_index), &mut word)?;
            let mut number = u32::from_be_bytes(word);
            for _ in 0..MAX_CHAIN_LEN {
                if number == 0 || number >= count {
                    break;
                }
                let mut bytes = [0; ENTRY];
                self.bytes.read(self.layout.entry_offset(number), &mut bytes)?;
                let entry = Entry::decode(&bytes);
                let at = LogPos(entry.at);
                let seconds = entry.seconds;
                let invalid = entry.prev >= number || at < first || at > last;
                if invalid || entry.hash % self.layout.slots != slot_index {
                    return Ok(SearchEnd::Corrupt);
                }
                // `seconds` is normally relative to this index file's start time. In the first entry, it is relative to
                // the previous file's end time instead. Ignore it there, because the first entry's time is the start
                // time itself.
                let stored = match seconds {
                    ..0 => decode_early(seconds),
                    _ => start.0.saturating_add(if number == 1 { 0 } else { i64::from(seconds) * 1000 }),
                };
                // The entry's precision and the tolerated disorder each add a second.
                let is_too_old = stored.saturating_add(999 + DISORDER_MS) < query.start.0;
                if is_too_old && seconds >= 0 {
                    break;
                }
                let is_in_range = !is_too_old && stored.saturating_sub(DISORDER_MS) <= query.end.0;
                // Return a message only once, even if it has the same key twice.
                if entry.hash == query.hash && is_in_range && found.last() != Some(&at) {
                    found.push(at);
                    if found.len() >= query.max {
                        return Ok(SearchEnd::Done);
                    }
                }
                number = entry.prev;
            }
        }
        Ok(if count > 1 && start.0.saturating_add(DISORDER_MS) < query.start.0 {
            SearchEnd::Done
        } else {
            SearchEnd::Continue
        })
    }

    /// Returns how many entries in this file belong to the last indexed message. A message has one entry per key.
    pub fn last_message_keys(&self) -> Result<u32, B::Error> {
        let mut bytes = [0; ENTRY];
        for n in 1..self.header.count {
            self.bytes.read(self.layout.entry_offset(self.header.count - n), &mut bytes)?;
            if Entry::decode(&bytes).at != self.header.last.0 {
                return Ok(n - 1);
            }
        }
        Ok(self.header.count - 1)
    }

    /// Rolls the file back to an earlier state, given that state's `header` and entry checksum (`verified`), and
    /// rebuilds the hash slots. Returns `false` if the entries fail verification. The file must then be discarded.
    pub fn roll_back(&mut self, header: IndexHeader, verified: EntryChecksum) -> Result<bool, B::Error> {
        let Some(slots) = self.compute_slots(&header, verified)? else { return Ok(false) };
        for (n, chunk) in (0..).zip(slots.as_flattened().chunks(MAX_SLOT_IO as usize)) {
            self.bytes.write(slot(0) + n * MAX_SLOT_IO, chunk)?;
        }
        self.bytes.write(0, &header.encode())?;
        self.header = header;
        self.verified = verified;
        Ok(true)
    }

    /// Returns whether the index entries match their checksum and the stored hash slots match the entries.
    pub fn is_valid(&self) -> Result<bool, B::Error> {
        let Some(slots) = self.compute_slots(&self.header, self.verified)? else { return Ok(false) };
        let mut stored = vec![0; MAX_SLOT_IO as usize];
        for (n, chunk) in (0..).zip(slots.as_flattened().chunks(MAX_SLOT_IO as usize)) {
            self.bytes.read(slot(0) + n * MAX_SLOT_IO, &mut stored[..chunk.len()])?;
            if stored[..chunk.len()] != *chunk {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Rebuilds the hash slots from the file's entries, up to `header.count`. Returns `None` if the entries do not
    /// match the checksum in `verified`, or if an entry does not link to the previous entry of its slot.
    fn compute_slots(
        &self,
        header: &IndexHeader,
        verified: EntryChecksum,
    ) -> Result<Option<Vec<[u8; SLOT]>>, B::Error> {
        let mut slots = vec![[0; SLOT]; self.layout.slots as usize];
        let mut crc = crc32fast::Hasher::new();
        let mut number = 1;
        let mut used = 0;
        let mut last = 0;
        let mut chunk = Vec::new();
        while number < header.count {
            chunk.resize(SCAN_BYTES.min((header.count - number) as usize * ENTRY), 0);
            self.bytes.read(self.layout.entry_offset(number), &mut chunk)?;
            for bytes in chunk.as_chunks::<ENTRY>().0 {
                let entry = Entry::decode(bytes);
                let newest = &mut slots[(entry.hash % self.layout.slots) as usize];
                if entry.prev != u32::from_be_bytes(*newest) || entry.at < last {
                    return Ok(None);
                }
                used += u32::from(entry.prev == 0);
                last = entry.at;
                *newest = number.to_be_bytes();
                if number >= verified.from {
                    crc.update(bytes);
                }
                number += 1;
            }
        }
        let valid =
            crc.finalize() == verified.crc && used == header.used && (header.count == 1 || last == header.last.0);
        Ok(valid.then_some(slots))
    }
}

/// The result of a [`CacheMiss::Index`](super::CacheMiss::Index) load.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexResult {
    /// All messages below this position are indexed.
    pub indexed_end: LogPos,
    /// Store time and position of the last indexed message.
    pub last: (Unix, LogPos),
    /// Positions of the candidate messages, in ascending order.
    pub positions: Vec<LogPos>,
}

impl IndexResult {
    pub fn encode(&self) -> Vec<u8> {
        let fixed = [self.indexed_end.0, self.last.0.0 as u64, self.last.1.0];
        fixed.into_iter().chain(self.positions.iter().map(|at| at.0)).flat_map(u64::to_be_bytes).collect()
    }

    /// Decodes a result. Missing fields default to zero, and duplicate positions are removed.
    pub fn decode(bytes: &[u8]) -> Self {
        let mut longs = bytes.as_chunks::<8>().0.iter().map(|long| u64::from_be_bytes(*long));
        let mut next = || longs.next().unwrap_or(0);
        let indexed_end = LogPos(next());
        let last = (Unix(next() as i64), LogPos(next()));
        let mut positions: Vec<LogPos> = longs.map(LogPos).collect();
        sort(&mut positions);
        positions.dedup();
        Self { indexed_end, last, positions }
    }
}
