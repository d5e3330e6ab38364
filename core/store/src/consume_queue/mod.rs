//! ConsumeQueues, which map each queue offset of a topic to a position in the log.
//!
//! Each queue is a sequence of 20-byte entries. A message gets its offset when the broker appends it to the log. It
//! gets its entry later, when consumers are allowed to read it. Recent entries are in memory. The store writes them to
//! disk asynchronously and reads older ones back in pages. Recovery can rebuild all of this data from the log, which is
//! the source of truth (STO-4).
//!
//! Each queue tracks four offsets: `min` is the first retained offset, `saved` is the end of the entries on disk, `max`
//! is the end of all entries, and `next` is the next offset to assign.
//!
//! Invariants, for each queue:
//! - `min <= max` and `saved <= max <= next`.
//! - The entries in memory end at `max` and start at or before `saved`, so an entry stays in memory until its write has
//!   completed.
//! - The checksum of the last, partly filled page stays in memory and contributes to the
//!   [`digest`](ConsumeQueues::digest).

pub mod checksums;
mod kept;
pub mod rebuild;

use alloc::collections::VecDeque;
use core::ops::Range;

use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::record::delivery::START_TAG;
use skylark_core::sorted::sort;

use super::index::keys;
use super::kept::{Kept, queue_name};
use super::{CacheMiss, UnitRun};
use crate::QueueToTrim;

/// Size of an encoded entry, in bytes.
pub const UNIT: usize = 20;
/// Number of entries in a page, the granularity of reads and checksums.
pub const PAGE: u64 = 512;
/// Maximum number of cached pages. The page that was loaded first is evicted first.
const MAX_CACHED_PAGES: usize = 256;
/// Number of recent ConsumeQueue entries to keep in memory after they are written to disk, so that consumers near the
/// end of a queue cause no file reads. All queues share this number evenly.
const CACHED_UNITS: usize = 256 << 10;
/// Minimum and maximum number of entries per queue that stay cached in memory after they are written to disk.
const CACHED_PER_QUEUE: (usize, usize) = (32, 4096);

/// Exclusive upper limit for queue ids. Larger ids are treated as invalid.
pub const MAX_QUEUES: u32 = 1 << 16;
/// Maximum number of offsets that may be missing between two consecutive messages of a queue, for example because their
/// records are corrupt. Each missing offset gets a placeholder entry.
pub const MAX_GAP: u64 = 1 << 16;

/// An interned topic name. Keys are assigned sequentially from 0 and never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicKey(pub u32);

/// A ConsumeQueue entry: a message's log position, size and tag hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CqUnit {
    /// Position of the record in the log.
    pub at: LogPos,
    /// Size of the record, in bytes.
    pub size: u32,
    /// Java's `String.hashCode` of the tag, sign-extended; 0 without a tag.
    pub tags: i64,
}

impl CqUnit {
    /// The placeholder for a missing message. Its size is 0 in memory but 0x7fffffff in the file, as in the Java
    /// broker, which treats size 0 as the end of the queue.
    pub const GAP: Self = Self { at: LogPos(0), size: 0, tags: 0 };
    const FILE_GAP: Self = Self { size: i32::MAX as u32, ..Self::GAP };

    /// Returns the position after the record's last byte.
    pub fn end(self) -> LogPos {
        self.at.plus(self.size as u64)
    }

    /// Encodes the entry as 20 big-endian bytes: position, size, tag hash.
    pub fn encode(self) -> [u8; UNIT] {
        if self.size == 0 {
            return Self::FILE_GAP.encode();
        }
        let mut out = [0; UNIT];
        out[..8].copy_from_slice(&self.at.0.to_be_bytes());
        out[8..12].copy_from_slice(&self.size.to_be_bytes());
        out[12..].copy_from_slice(&self.tags.to_be_bytes());
        out
    }

    /// Decodes an entry. Returns `None` if it is invalid or was never written (size 0).
    pub fn decode(bytes: &[u8; UNIT]) -> Option<Self> {
        let (at, rest) = bytes.split_first_chunk::<8>()?;
        let (size, tags) = rest.split_first_chunk::<4>()?;
        let at = i64::from_be_bytes(*at);
        let size = i32::from_be_bytes(*size);
        let unit = Self { at: LogPos(at as u64), size: size as u32, tags: i64::from_be_bytes(*tags.first_chunk()?) };
        match (at, size) {
            (0, i32::MAX) => Some(Self::GAP),
            (0.., 1..) => Some(unit),
            _ => None,
        }
    }
}

/// The range of readable offsets in a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OffsetRange {
    /// The first retained offset.
    pub min: QueueOffset,
    /// The offset after the last visible message.
    pub max: QueueOffset,
}

#[derive(Debug, Default)]
struct Queue {
    /// The first offset among the kept records, which precede `min`.
    kept_min: Option<QueueOffset>,
    /// The offset at which the topic was last deleted, or that follows the queue's start marker.
    deleted_end: QueueOffset,
    min: QueueOffset,
    next: QueueOffset,
    saved: QueueOffset,
    recent: VecDeque<CqUnit>,
    recent_from: QueueOffset,
    /// Checksum of the entries in the open (last, partly filled) page.
    open_crc: u32,
    /// Checksum of the entries from the start of the page that contains offset `recent_from`, up to that offset. These
    /// entries are no longer in memory, but the page's checksum must include them.
    cold_crc: u32,
    /// This queue's part of [`ConsumeQueues::digest`], the hash over all queues that the checkpoint stores.
    digest_term: u64,
    /// Whether the queue is listed in [`ConsumeQueues::dirty`].
    is_dirty: bool,
}

impl Queue {
    /// Evicts the oldest `count` entries from memory.
    fn evict(&mut self, count: u64) {
        let to = self.recent_from + count;
        let page = to - to % PAGE;
        let skip = page.saturating_sub(self.recent_from);
        let before = if page > self.recent_from { 0 } else { self.cold_crc };
        let units = self.recent.range(skip as usize..count as usize);
        self.cold_crc = units.fold(before, |crc, unit| checksums::extend_one(crc, &unit.encode()));
        self.recent.drain(..count as usize);
        self.recent_from = to;
    }

    /// Returns the first readable offset. A deleted topic's last messages can become visible after the deletion.
    fn first(&self) -> QueueOffset {
        self.kept_min.map_or(self.min, |kept| kept.min(self.min)).max(self.deleted_end.min(self.max()))
    }

    fn max(&self) -> QueueOffset {
        self.recent_from + self.recent.len() as u64
    }
}

#[derive(Debug)]
struct Topic {
    name: Box<str>,
    name_hash: u64,
    /// The Java `String.hashCode` of the topic name followed by `#`. Index keys have the form `topic#key`, so caching
    /// this value avoids rehashing the topic name for every key. See [`keys::prefix`].
    key_prefix: i32,
    queues: Vec<Queue>,
}

type PageKey = (TopicKey, u32, u64);

/// All ConsumeQueues of a broker.
#[derive(Debug)]
pub struct ConsumeQueues {
    pub kept: Kept,
    names: OrdMap<Box<str>, TopicKey>,
    topics: Vec<Topic>,
    count: usize,
    digest: u64,
    on_disk: bool,
    /// Queues with unsaved entries.
    dirty: Vec<(TopicKey, u32)>,
    unsaved: usize,
    saving: Vec<(TopicKey, u32, QueueOffset)>,
    /// The checksum of each page of ConsumeQueue entries that is full but not yet written to disk.
    full_pages: OrdMap<PageKey, u32>,
    pages: OrdMap<PageKey, Vec<CqUnit>>,
    page_order: VecDeque<PageKey>,
    /// ConsumeQueue entries for corrupt records that were restored from a replica. Reads return them in place of the
    /// `CqUnit::GAP` placeholders. They reach the queue files only when the queues are rebuilt.
    repaired: OrdMap<(TopicKey, u32, QueueOffset), CqUnit>,
}

impl ConsumeQueues {
    /// Creates an empty set of queues. With `on_disk`, entries are written to files and old ones are evicted from
    /// memory. Otherwise all entries stay in memory.
    pub fn new(on_disk: bool) -> Self {
        Self {
            kept: Kept::default(),
            names: OrdMap::new(),
            topics: Vec::new(),
            count: 0,
            digest: 0,
            on_disk,
            dirty: Vec::new(),
            unsaved: 0,
            saving: Vec::new(),
            full_pages: OrdMap::new(),
            pages: OrdMap::new(),
            page_order: VecDeque::new(),
            repaired: OrdMap::new(),
        }
    }

    /// Records the ConsumeQueue entry of a repaired message. Reads return it instead of the placeholder (`CqUnit::GAP`)
    /// at that offset.
    pub fn fill_gap(&mut self, key: TopicKey, queue_id: u32, offset: QueueOffset, unit: CqUnit) {
        self.repaired.insert((key, queue_id, offset), unit);
    }

    /// Fills in the ConsumeQueue entries of repaired records. `units` holds consecutive entries, starting at queue
    /// offset `from`. A corrupt record appears there as a `CqUnit::GAP` placeholder.
    fn apply_repairs(&self, key: TopicKey, queue_id: u32, from: QueueOffset, units: &mut [CqUnit]) {
        let range = (key, queue_id, from)..(key, queue_id, from + units.len() as u64);
        for ((_, _, offset), unit) in self.repaired.range(range) {
            let slot = &mut units[(offset - from) as usize];
            if slot.size == 0 {
                *slot = *unit;
            }
        }
    }

    /// Returns the interned id of a topic, assigning one on first use.
    pub fn intern(&mut self, name: &str) -> TopicKey {
        if let Some(key) = self.names.get(name) {
            return *key;
        }
        let key = TopicKey(self.topics.len() as u32);
        self.names.insert(name.into(), key);
        let name_hash = checksums::hash_topic(name);
        let key_prefix = keys::prefix(name);
        self.topics.push(Topic { name: name.into(), name_hash, key_prefix, queues: Vec::new() });
        key
    }

    /// Returns the interned id of a topic name, or `None` if the name has not been interned.
    pub fn topic_key(&self, name: &str) -> Option<TopicKey> {
        self.names.get(name).copied()
    }

    pub fn topic_name(&self, key: TopicKey) -> &str {
        &self.topics[key.0 as usize].name
    }

    /// Returns the Java hash of `"<topic>#"`. The index hashes each message key as `"<topic>#<key>"`, continuing from
    /// this value.
    pub fn key_prefix(&self, key: TopicKey) -> i32 {
        self.topics[key.0 as usize].key_prefix
    }

    /// Returns each topic's name and queue count, ordered by interned id (`TopicKey`).
    pub fn topics(&self) -> impl Iterator<Item = (&str, u32)> {
        self.topics.iter().map(|t| (&*t.name, t.queues.len() as u32))
    }

    fn get(&self, key: TopicKey, queue_id: u32) -> Option<&Queue> {
        self.topics.get(key.0 as usize)?.queues.get(queue_id as usize)
    }

    #[inline]
    fn queue(&mut self, key: TopicKey, queue_id: u32) -> &mut Queue {
        let queues = &mut self.topics[key.0 as usize].queues;
        if queues.len() <= queue_id as usize {
            core::hint::cold_path();
            self.count += queue_id as usize + 1 - queues.len();
            queues.resize_with(queue_id as usize + 1, Queue::default);
        }
        &mut queues[queue_id as usize]
    }

    /// Restores a queue whose entries `min..max` are on disk. `open_crc` is the checksum of its last, partly filled
    /// page.
    pub fn restore(&mut self, key: TopicKey, queue_id: u32, min: QueueOffset, max: QueueOffset, open_crc: u32) {
        let digest_term = self.queue_term(key, queue_id, max, open_crc);
        let queue = self.queue(key, queue_id);
        let is_dirty = queue.is_dirty;
        let new = Queue {
            min,
            next: max,
            saved: max,
            recent_from: max,
            open_crc,
            cold_crc: open_crc,
            digest_term,
            is_dirty,
            ..Queue::default()
        };
        let before = core::mem::replace(queue, new);
        self.digest = self.digest.wrapping_sub(before.digest_term).wrapping_add(digest_term);
    }

    fn queue_term(&self, key: TopicKey, queue_id: u32, max: QueueOffset, open_crc: u32) -> u64 {
        checksums::digest_term(self.topics[key.0 as usize].name_hash, queue_id, max, open_crc)
    }

    /// Assigns the next `count` offsets of a queue and returns the first.
    pub fn assign(&mut self, key: TopicKey, queue_id: u32, count: u64) -> QueueOffset {
        let queue = self.queue(key, queue_id);
        let first = queue.next;
        queue.next += count;
        first
    }

    /// Raises the queue's next offset to at least `next`. Used when another broker has already assigned the offsets
    /// below `next`.
    pub fn advance_next_offset(&mut self, key: TopicKey, queue_id: u32, next: QueueOffset) {
        let queue = self.queue(key, queue_id);
        queue.next = queue.next.max(next);
    }

    /// Makes an empty queue start at `offset`, instead of at the end offset recovered from the local files. A replica
    /// needs this when its source broker has already deleted all earlier messages of the queue.
    pub fn advance_empty(&mut self, key: TopicKey, queue_id: u32, offset: QueueOffset) {
        let queue = self.queue(key, queue_id);
        if queue.max() < offset && queue.min == queue.max() {
            // The files keep their entries, so the digest and the checksum of their last page stay the same.
            let Queue { is_dirty, kept_min, deleted_end, digest_term, .. } = *queue;
            let crc = if offset / PAGE == queue.max() / PAGE { queue.open_crc } else { 0 };
            *queue = Queue {
                kept_min,
                deleted_end,
                min: offset,
                // A Raft node may have assigned later offsets to records that are not committed yet.
                next: queue.next.max(offset),
                saved: offset,
                recent: VecDeque::new(),
                recent_from: offset,
                open_crc: crc,
                cold_crc: crc,
                digest_term,
                is_dirty,
            };
        }
    }

    /// Returns the topic, id and end offset of each queue whose messages have all been deleted.
    pub fn emptied(&self) -> impl Iterator<Item = (&str, u32, QueueOffset)> {
        let queues =
            self.topics.iter().flat_map(|topic| (0..).zip(&topic.queues).map(move |(id, queue)| (topic, id, queue)));
        let emptied = queues.filter(|(_, _, queue)| queue.max() > 0 && queue.min == queue.max());
        emptied.map(|(topic, id, queue)| (&*topic.name, id, queue.max()))
    }

    /// Takes back `offset`, so that the next message in the queue reuses it. Called when a message is truncated from
    /// the log before consumers could see it.
    pub fn unassign_offset(&mut self, key: TopicKey, queue_id: u32, offset: QueueOffset) {
        let queue = self.queue(key, queue_id);
        queue.next = queue.next.min(offset).max(queue.max());
    }

    /// Returns the highest queue id ever used in the topic, plus one.
    pub fn queue_count(&self, key: TopicKey) -> u32 {
        self.topics.get(key.0 as usize).map_or(0, |topic| topic.queues.len() as u32)
    }

    /// Returns the offset that the next message in this queue will get.
    pub fn next_offset(&self, key: TopicKey, queue_id: u32) -> QueueOffset {
        self.get(key, queue_id).map_or(0, |q| q.next)
    }

    /// Adds a message's entry to its ConsumeQueue, which makes the message visible to consumers. Call this in queue
    /// offset order.
    ///
    /// Returns `false` and ignores the message in two cases:
    /// - The queue already has `offset`, as happens during recovery.
    /// - `offset` is more than `MAX_GAP` past the last entry in memory.
    #[inline]
    pub fn push(&mut self, key: TopicKey, queue_id: u32, offset: QueueOffset, unit: CqUnit) -> bool {
        let is_next = self.queue(key, queue_id).max() == offset || self.skip_to(key, queue_id, offset);
        if is_next {
            self.push_next(key, queue_id, offset, unit);
            if unit.tags == START_TAG {
                core::hint::cold_path();
                self.hide(key, queue_id, offset + 1);
            }
        }
        is_next
    }

    /// Moves the end of a queue forward to `offset`. Returns `false` if `offset` is below the current end, or more than
    /// `MAX_GAP` past the last entry in memory.
    #[cold]
    fn skip_to(&mut self, key: TopicKey, queue_id: u32, offset: QueueOffset) -> bool {
        let queue = self.queue(key, queue_id);
        let max = queue.max();
        if offset < max {
            return false;
        }
        // Offsets are skipped in two cases: older messages were deleted, or a log from another broker has a gap. An
        // empty queue simply starts at `offset`.
        if max == queue.min {
            queue.min = offset;
        }
        if queue.recent.is_empty() {
            queue.recent_from = offset;
            queue.saved = offset;
            if offset / PAGE != max / PAGE {
                queue.open_crc = 0;
            }
            queue.cold_crc = queue.open_crc;
        } else {
            if offset - max > MAX_GAP {
                return false;
            }
            for gap in max..offset {
                self.push_next(key, queue_id, gap, CqUnit::GAP);
            }
        }
        true
    }

    /// Appends an entry at the end of the queue.
    fn push_next(&mut self, key: TopicKey, queue_id: u32, offset: QueueOffset, unit: CqUnit) {
        let topic = &mut self.topics[key.0 as usize];
        let queue = &mut topic.queues[queue_id as usize];
        queue.recent.push_back(unit);
        queue.next = queue.next.max(offset + 1);
        queue.open_crc = checksums::extend_one(queue.open_crc, &unit.encode());
        let full_page_crc = (offset + 1).is_multiple_of(PAGE).then(|| core::mem::take(&mut queue.open_crc));
        let term = checksums::digest_term(topic.name_hash, queue_id, offset + 1, queue.open_crc);
        let before = core::mem::replace(&mut queue.digest_term, term);
        self.digest = self.digest.wrapping_sub(before).wrapping_add(term);
        if self.on_disk {
            if let Some(crc) = full_page_crc {
                self.full_pages.insert((key, queue_id, offset / PAGE), crc);
            }
            self.unsaved += 1;
            if !core::mem::replace(&mut queue.is_dirty, true) {
                self.dirty.push((key, queue_id));
            }
        }
    }

    /// Returns the readable offsets of a queue, or zeros if it was never used.
    pub fn bounds(&self, key: TopicKey, queue_id: u32) -> OffsetRange {
        self.get(key, queue_id).map_or_else(OffsetRange::default, |q| OffsetRange { min: q.first(), max: q.max() })
    }

    /// Reads up to `count` entries into `out`, starting at the queue offset `from`, which must be within the queue's
    /// bounds.
    ///
    /// May return fewer entries than exist, because each call reads from a single source: either the buffer of recent
    /// entries or one cached page. On a cache miss, returns the page to load and leaves `out` unchanged.
    pub fn read(
        &self,
        key: TopicKey,
        queue_id: u32,
        from: QueueOffset,
        count: usize,
        out: &mut Vec<CqUnit>,
    ) -> Result<(), CacheMiss> {
        let Some(queue) = self.get(key, queue_id) else { return Ok(()) };
        let before = out.len();
        let page = from / PAGE;
        // The kept records come first, because retention deletes the queue's files before it raises `min`.
        if queue.kept_min.is_some() && from < queue.recent_from.max(queue.min) {
            match self.kept.entries(&queue_name(self.topic_name(key), queue_id), from)? {
                Some(entries) => {
                    out.extend(entries.take(count.min((queue.max() - from) as usize)).map(|entry| entry.unit));
                    return Ok(());
                }
                None if from < queue.min => {
                    out.push(CqUnit::GAP);
                    return Ok(());
                }
                None => {}
            }
        }
        if from >= queue.recent_from {
            let skip = (from - queue.recent_from) as usize;
            let end = queue.recent.len().min(skip.saturating_add(count));
            out.extend(queue.recent.range(skip.min(end)..end));
        } else if let Some(units) = self.pages.get(&(key, queue_id, page))
            && from - page * PAGE < units.len() as u64
        {
            let skip = (from - page * PAGE) as usize;
            out.extend(units[skip..].iter().take(count));
        } else {
            return Err(CacheMiss::Units {
                topic: self.topic_name(key).into(),
                queue_id,
                from: page * PAGE,
                count: (queue.recent_from - page * PAGE).min(PAGE) as usize,
                checksum: (page == queue.recent_from / PAGE).then_some(queue.cold_crc),
            });
        }
        if !self.repaired.is_empty() {
            self.apply_repairs(key, queue_id, from, &mut out[before..]);
        }
        Ok(())
    }

    /// Returns the offset at which the queue's in-memory tail of recent entries starts. Earlier entries must be read
    /// from disk, unless their page is cached.
    pub fn first_recent(&self, key: TopicKey, queue_id: u32) -> QueueOffset {
        self.get(key, queue_id).map_or(0, |queue| queue.recent_from)
    }

    /// Returns the entry at `offset`, or `None` if the offset is out of range.
    pub fn unit(&self, key: TopicKey, queue_id: u32, offset: QueueOffset) -> Result<Option<CqUnit>, CacheMiss> {
        if !self.range(key, queue_id).contains(&offset) {
            return Ok(None);
        }
        let mut out = Vec::with_capacity(1);
        self.read(key, queue_id, offset, 1, &mut out)?;
        Ok(out.pop())
    }

    /// Caches a page of entries that was loaded after a cache miss in [`ConsumeQueues::read`]. Unwritten and invalid
    /// entries become gaps (placeholders for missing messages).
    pub fn on_page_loaded(&mut self, topic: &str, queue_id: u32, from: QueueOffset, bytes: &[u8]) {
        let Some(key) = self.topic_key(topic) else { return };
        let units: Vec<CqUnit> =
            bytes.as_chunks::<UNIT>().0.iter().map(|unit| CqUnit::decode(unit).unwrap_or(CqUnit::GAP)).collect();
        let page = (key, queue_id, from / PAGE);
        if self.pages.insert(page, units).is_none() {
            self.page_order.push_back(page);
        }
        while self.page_order.len() > MAX_CACHED_PAGES {
            if let Some(oldest) = self.page_order.pop_front() {
                self.pages.remove(&oldest);
            }
        }
    }

    /// Returns a hash of every queue's end offset and last, partly filled page. The checkpoint stores this digest, so
    /// that recovery can detect queue files that differ from what was saved.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// Prepares for deleting the log below `log_start`. Returns the queues whose minimum offset may change. Each comes
    /// with the range of offsets to search for its new minimum. [`ConsumeQueues::trim`] applies the result of that
    /// search.
    pub fn plan_trim(&self, log_start: LogPos) -> (Vec<(TopicKey, u32)>, Vec<QueueToTrim>) {
        let mut names = Vec::new();
        let mut plans = Vec::new();
        for (index, topic) in self.topics.iter().enumerate() {
            for (id, queue) in topic.queues.iter().enumerate().filter(|(_, queue)| queue.max() > 0) {
                let is_retained = |unit: &CqUnit| unit.size > 0 && unit.at >= log_start;
                let first = queue.recent.iter().find(|unit| unit.size > 0);
                let units = if queue.min < queue.recent_from && first.is_none_or(is_retained) {
                    queue.min..queue.recent_from
                } else {
                    let deleted = queue.recent.iter().position(is_retained).unwrap_or(queue.recent.len());
                    let first = queue.min.max(queue.recent_from + deleted as u64);
                    first..first
                };
                if units.end > 0 {
                    names.push((TopicKey(index as u32), id as u32));
                    plans.push(QueueToTrim {
                        topic: (&*topic.name).into(),
                        queue_id: id as u32,
                        units,
                        is_deleted: false,
                    });
                }
            }
        }
        (names, plans)
    }

    /// Hides the messages of a deleted topic below `end`, in the log and among the kept records.
    pub fn hide(&mut self, key: TopicKey, queue_id: u32, end: QueueOffset) {
        self.trim(key, queue_id, end);
        self.queue(key, queue_id).deleted_end = end;
    }

    /// Returns the offset of the first entry of a queue that recovery has rebuilt, which may be its start marker.
    pub fn first_entry(&self, key: TopicKey, queue_id: u32) -> QueueOffset {
        self.get(key, queue_id).map_or(0, |queue| queue.deleted_end.checked_sub(1).unwrap_or(queue.min))
    }

    /// Returns the offsets of a queue whose records are in the log's segments.
    pub fn logged_range(&self, key: TopicKey, queue_id: u32) -> Range<QueueOffset> {
        self.get(key, queue_id).map_or(0..0, |queue| queue.min..queue.max())
    }

    /// Raises a queue's minimum offset to `min` and returns the number of offsets removed. A removed entry that is not
    /// yet on disk stays in memory until it is written.
    pub fn trim(&mut self, key: TopicKey, queue_id: u32, min: QueueOffset) -> u64 {
        self.repaired.retain(|(topic, id, offset), _| (*topic, *id) != (key, queue_id) || *offset >= min);
        let on_disk = self.on_disk;
        let queue = self.queue(key, queue_id);
        let first = queue.first();
        queue.min = queue.min.max(min.min(queue.max()));
        let evict_end = if on_disk { queue.min.min(queue.saved) } else { queue.min };
        let drop = evict_end.saturating_sub(queue.recent_from);
        queue.evict(drop);
        queue.recent.shrink_to(2 * queue.recent.len().max(CACHED_PER_QUEUE.0));
        queue.first() - first
    }

    /// Returns [`ConsumeQueues::bounds`] as a range.
    pub fn range(&self, key: TopicKey, queue_id: u32) -> Range<QueueOffset> {
        let OffsetRange { min, max } = self.bounds(key, queue_id);
        min..max
    }

    /// Returns the number of entries that wait to be saved.
    pub fn unsaved(&self) -> usize {
        self.unsaved
    }

    /// Starts a save and returns all unsaved entries. Returns nothing while an earlier save is in flight.
    pub fn poll_save(&mut self) -> Vec<UnitRun> {
        if !self.saving.is_empty() {
            return Vec::new();
        }
        let mut runs = Vec::with_capacity(self.dirty.len());
        let mut dirty = core::mem::take(&mut self.dirty);
        sort(&mut dirty);
        for (key, queue_id) in dirty {
            let queue = self.queue(key, queue_id);
            queue.is_dirty = false;
            let skip = queue.saved.saturating_sub(queue.recent_from) as usize;
            let mut bytes = Vec::with_capacity((queue.recent.len() - skip) * UNIT);
            for unit in queue.recent.range(skip..) {
                bytes.extend_from_slice(&unit.encode());
            }
            let from = queue.saved;
            let end = queue.max();
            let topic = self.topic_name(key).into();
            let full = self.full_pages.range((key, queue_id, 0)..(key, queue_id, end / PAGE));
            let checksums = full.map(|((_, _, page), crc)| (*page, *crc)).collect();
            runs.push(UnitRun { topic, queue_id, from, bytes, checksums });
            self.saving.push((key, queue_id, end));
        }
        self.unsaved = 0;
        runs
    }

    /// Handles a completed save, and evicts old saved entries from memory.
    pub fn on_saved(&mut self) {
        let keep = (CACHED_UNITS / self.count.max(1)).clamp(CACHED_PER_QUEUE.0, CACHED_PER_QUEUE.1);
        for (key, queue_id, end) in core::mem::take(&mut self.saving) {
            let queue = self.queue(key, queue_id);
            queue.saved = end;
            let written = (end - queue.recent_from) as usize;
            let drop = written.min(queue.recent.len().saturating_sub(keep));
            queue.evict(drop as u64);
            if queue.recent.capacity() > 4 * keep.max(queue.recent.len()) {
                queue.recent.shrink_to(2 * keep);
            }
            // The cached copy of the last saved page may lack the newest entries, so drop it.
            self.pages.remove(&(key, queue_id, (end.saturating_sub(1)) / PAGE));
        }
        self.full_pages.retain(|(key, queue_id, page), _| {
            self.topics[key.0 as usize].queues.get(*queue_id as usize).is_none_or(|queue| queue.saved / PAGE <= *page)
        });
        let pages = &self.pages;
        self.page_order.retain(|page| pages.contains_key(page));
    }

    /// Handles a failed save. The entries stay in memory for the next save.
    pub fn on_save_failed(&mut self) {
        for (key, queue_id, end) in core::mem::take(&mut self.saving) {
            let queue = self.queue(key, queue_id);
            let unsaved = (end - queue.saved) as usize;
            if !core::mem::replace(&mut queue.is_dirty, true) {
                self.dirty.push((key, queue_id));
            }
            self.unsaved += unsaved;
        }
    }
}

#[cfg(test)]
mod tests;
