//! Reads kept records by offset, position, time and key, through a cache of indexes and record bytes.

use alloc::collections::VecDeque;
use core::cell::Cell;
use core::ops::{Range, RangeInclusive};

use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::prelude::*;
use skylark_core::time::Unix;

use super::part::{self, Header, PartIndex};
use super::{Kept, KeptLoad, MAX_NESTED, Part, PartId, Purpose, Span};
use crate::consume_queue::CqUnit;
use crate::index::keys;
use crate::light::LightEntry;
use crate::{CacheMiss, ReadResult};

/// The default and maximum size of the cache.
const CACHE_BYTES: usize = if cfg!(target_family = "wasm") { 16 << 20 } else { 64 << 20 };
/// The minimum size of the cache, which holds two reads of a sequential reader.
const MIN_CACHE_BYTES: usize = 2 * READ_BYTES.1;
/// The number of bytes to read at a record, for a random reader and for a sequential one.
const READ_BYTES: (usize, usize) = (16 << 10, 512 << 10);
/// The memory that a part takes in the cache besides its index and records.
const PART_OVERHEAD: usize = 8 << 10;
/// Maximum number of concurrent searches for a position whose progress survives an eviction.
const MAX_SEARCHES: usize = 1024;

#[derive(Debug, Default)]
struct Loaded {
    id: PartId,
    /// `None` if the stored index is corrupt.
    index: Option<Box<PartIndex>>,
    /// Ranges of the part, each with its offset.
    windows: Vec<(usize, Vec<u8>)>,
    bytes: usize,
    /// The cache's number of loads at the last load from this part.
    last_load: u64,
}

/// The loaded parts. The one with the oldest load is evicted first.
#[derive(Debug, Default)]
pub(super) struct PartCache {
    /// Ordered by their first positions, and then by ID.
    parts: Vec<Loaded>,
    load_count: u64,
    /// The part in which a reader has last looked up entries, and so will probably read a record.
    last_indexed: Cell<PartId>,
    bytes: usize,
    /// The size limit, if it is not the default.
    max_bytes: Option<usize>,
    /// Positions that readers look for, each with the last part that did not have it.
    searches: VecDeque<(LogPos, PartId)>,
    /// The key hash and the part of the last load that found the key absent. Its readers resume before the next load ends.
    absent_key: Option<(u32, PartId)>,
}

impl PartCache {
    /// Returns the index at which a part is, or else belongs.
    fn position(&self, id: PartId) -> Result<usize, usize> {
        self.parts.binary_search_by_key(&(id.from, id), |loaded| (loaded.id.from, loaded.id))
    }

    fn get(&self, id: PartId) -> Option<&Loaded> {
        self.parts.get(self.position(id).ok()?)
    }

    /// Returns the parts that may have a record at `at`, the most probable first.
    fn candidates(&self, at: LogPos) -> impl Iterator<Item = &Loaded> {
        let earlier = &self.parts[..self.parts.partition_point(|loaded| loaded.id.from <= at)];
        self.get(self.last_indexed.get()).into_iter().chain(earlier.iter().rev())
    }

    fn take(&mut self, id: PartId) -> Option<Loaded> {
        let loaded = self.parts.remove(self.position(id).ok()?);
        self.bytes -= loaded.bytes;
        Some(loaded)
    }

    pub fn forget(&mut self, id: PartId) {
        self.take(id);
        self.searches.retain(|(at, _)| !(id.from..id.to).contains(at));
    }

    fn put(&mut self, mut loaded: Loaded) {
        let index = loaded.index.as_ref().map_or(0, |index| index.entries.len() * 48 + index.keys.len() * 8);
        loaded.bytes = PART_OVERHEAD + index + loaded.windows.iter().map(|(_, bytes)| bytes.len()).sum::<usize>();
        self.bytes += loaded.bytes;
        while self.bytes > self.max_bytes.unwrap_or(CACHE_BYTES)
            && let Some(oldest) = self.parts.iter().min_by_key(|loaded| loaded.last_load)
        {
            self.take(oldest.id);
        }
        self.load_count += 1;
        loaded.last_load = self.load_count;
        let (Ok(index) | Err(index)) = self.position(loaded.id);
        self.parts.insert(index, loaded);
    }
}

impl Loaded {
    /// Returns the bytes of the part that the record at `at` takes.
    fn locate(&self, at: LogPos) -> Option<Range<usize>> {
        let index = self.index.as_ref().filter(|_| (self.id.from..self.id.to).contains(&at))?;
        let number = index.entries.binary_search_by_key(&at, |entry| entry.unit.at).ok()?;
        let start = index.starts[number] as usize;
        Some(start..start + index.entries[number].unit.size as usize)
    }

    fn read(&self, record: Range<usize>) -> Result<&[u8], CacheMiss> {
        let windows = || self.windows.iter().rev().filter(|(start, _)| *start <= record.start);
        windows().find_map(|(start, bytes)| bytes.get(record.start - start..record.end - start)).ok_or_else(|| {
            let is_sequential = windows().any(|(start, bytes)| record.start <= start + bytes.len() + READ_BYTES.0);
            let len = if is_sequential { READ_BYTES.1 } else { READ_BYTES.0 };
            let later = self.windows.iter().map(|(start, _)| *start).filter(|start| *start > record.start);
            let end = later.fold(self.id.len as usize, usize::min).min(record.start + len).max(record.end);
            miss(self.id, record.start..end, Purpose::Records)
        })
    }
}

fn miss(part: PartId, range: Range<usize>, purpose: Purpose) -> CacheMiss {
    CacheMiss::Kept(KeptLoad { part, offset: range.start, len: range.len(), purpose })
}

pub(super) fn rebuild_miss(part: PartId) -> CacheMiss {
    CacheMiss::Kept(KeptLoad::whole(part, Purpose::Rebuild))
}

impl Kept {
    /// Shrinks the cache to `bytes`, but not below 1 MiB. The part that was loaded last stays cached even if it is larger.
    pub fn limit_cache(&mut self, bytes: usize) {
        self.cache.max_bytes = Some(bytes.clamp(MIN_CACHE_BYTES, CACHE_BYTES));
    }

    fn index(&self, part: &Part, purpose: Purpose) -> Result<&PartIndex, CacheMiss> {
        // The records of a small part come with its index, which saves a load.
        let is_whole = part.id.len as usize <= READ_BYTES.0 && purpose == Purpose::Index(None);
        let end = if is_whole { part.index.end.max(part.id.len as usize) } else { part.index.end };
        let loaded = self.cache.get(part.id).ok_or_else(|| miss(part.id, part.index.start..end, purpose))?;
        self.cache.last_indexed.set(part.id);
        loaded.index.as_deref().ok_or_else(|| rebuild_miss(part.id))
    }

    /// Caches the result of a load. If the part was rebuilt or is intact again, returns its new header, which the caller
    /// must insert before it calls this method again.
    pub(crate) fn on_loaded(&mut self, load: KeptLoad, bytes: &[u8]) -> Option<Header> {
        if let Purpose::Runs(queue) = load.purpose {
            self.unfold(load, queue as usize, bytes);
            return None;
        }
        let id = load.part;
        let mut rebuilt = None;
        let part = self.parts.get(&id).filter(|_| !matches!(load.purpose, Purpose::Transfer(_)))?;
        let first_record = part.index.end;
        let mut is_corrupt = false;
        match load.purpose {
            Purpose::Key(hash) if bytes.is_empty() => {
                self.cache.absent_key = Some((hash, id));
                return None;
            }
            Purpose::Verify | Purpose::Rebuild => {
                is_corrupt = !part::is_intact(id, bytes);
                if !is_corrupt && self.corrupt.contains_key(&id) {
                    return Header::decode(bytes);
                }
                if is_corrupt {
                    self.mark_corrupt(id);
                }
                // A rebuild drops the corrupt records from their queues, so it must wait until the repair has failed.
                if load.purpose == Purpose::Verify || is_corrupt && !self.is_skipped(id) {
                    return None;
                }
            }
            _ => {}
        }
        let loaded = match (load.purpose, self.cache.take(id)) {
            (Purpose::Rebuild, _) => {
                let (_, bytes) = part::rebuild(id, bytes).unwrap_or_default();
                let header = Header::decode(&bytes).unwrap_or_default();
                let index =
                    bytes.get(header.index.clone()).and_then(|bytes| PartIndex::decode(bytes, header.index.end));
                rebuilt = Some(Header { is_corrupt, ..header });
                let index = Some(Box::new(index.unwrap_or_default()));
                Loaded { id, index, windows: [(0, bytes)].into(), ..Loaded::default() }
            }
            (Purpose::Records, loaded) => {
                let mut loaded = loaded?;
                loaded.windows.insert(0, (load.offset, bytes.into()));
                loaded
            }
            (_, loaded) => loaded.unwrap_or_else(|| {
                let (index, records) = bytes.split_at(first_record.saturating_sub(load.offset).min(bytes.len()));
                let index = PartIndex::decode(index, first_record).map(Box::new);
                let windows = (!records.is_empty()).then(|| (first_record, records.into())).into_iter().collect();
                Loaded { id, index, windows, ..Loaded::default() }
            }),
        };
        if let Purpose::Index(Some(at)) = load.purpose
            && loaded.index.is_some()
            && loaded.locate(at).is_none()
        {
            self.cache.searches.retain(|(other, _)| *other != at);
            self.cache.searches.push_front((at, id));
            self.cache.searches.truncate(MAX_SEARCHES);
        }
        self.cache.put(loaded);
        rebuilt
    }

    /// Reads the first `len` bytes of the record at `at`.
    #[cold]
    pub fn read<L: From<Vec<u8>>>(&self, at: LogPos, len: usize) -> ReadResult<L> {
        let found = self.cache.candidates(at).find_map(|loaded| Some((loaded.id, loaded.read(loaded.locate(at)?))));
        let Some((id, read)) = found else {
            return self.search(at).map_or(ReadResult::Trimmed, ReadResult::Missing);
        };
        match read {
            Ok(bytes) if part::valid_record(bytes).is_some_and(|record| record.position == at) => {
                bytes.get(..len).map_or(ReadResult::Corrupt, |bytes| ReadResult::Ready(bytes.to_vec().into()))
            }
            Ok(_) if self.is_skipped(id) => ReadResult::Corrupt,
            Ok(_) => ReadResult::Missing(rebuild_miss(id)),
            Err(missing) => ReadResult::Missing(missing),
        }
    }

    /// Returns the load of the next index that may have a record at `at`.
    fn search(&self, at: LogPos) -> Option<CacheMiss> {
        let done = self.cache.searches.iter().find(|(other, _)| *other == at).map_or_default(|(_, id)| *id);
        let mut topic_hash = done.topic_hash;
        loop {
            topic_hash = self.parts.range(PartId { topic_hash, ..PartId::default() }..).next()?.0.topic_hash;
            for part in self.ending_in(topic_hash, LogPos(at.0.saturating_add(1))..LogPos(u64::MAX)).take(MAX_NESTED) {
                if part.id.from <= at
                    && part.id > done
                    && let Err(missing) = self.index(part, Purpose::Index(Some(at)))
                {
                    return Some(missing);
                }
            }
            topic_hash = topic_hash.checked_add(1)?;
        }
    }

    fn entries_of(&self, span: Span, from: QueueOffset) -> Result<impl Iterator<Item = LightEntry>, CacheMiss> {
        let index = self.index(self.part_of(&span), Purpose::Index(None))?;
        let slot = span.slot as usize;
        Ok((slot + (from - span.first) as usize..slot + span.count as usize).map(|slot| {
            let entry = index.slots.get(slot).and_then(|number| index.entries.get(*number as usize));
            entry.copied().unwrap_or(LightEntry { unit: CqUnit::GAP, stored: Unix(0) })
        }))
    }

    /// Returns the entries of a queue from offset `from` to the end of a part, or `None` if no part has that offset.
    pub fn entries<'a>(
        &'a self,
        queue: &str,
        from: QueueOffset,
    ) -> Result<Option<impl Iterator<Item = LightEntry> + use<'a>>, CacheMiss> {
        match self.span_from(queue, from).filter(|span| span.first <= from) {
            Some(span) => self.entries_of(span, from).map(Some),
            None => self.require_unfolded(queue, (from, from.saturating_add(1)), Unix(i64::MIN)).map(|()| None),
        }
    }

    /// Returns the first kept offset from `from` on whose message was stored at or after `at`.
    pub fn offset_at(&self, queue: &str, mut from: QueueOffset, at: Unix) -> Result<Option<QueueOffset>, CacheMiss> {
        loop {
            let span = self.span_from(queue, from);
            self.require_unfolded(queue, (from, span.map_or(QueueOffset::MAX, |span| span.first)), at)?;
            let Some(span) = span else { return Ok(None) };
            from = from.max(span.first);
            let part = self.part_of(&span);
            if part.oldest >= at {
                return Ok(Some(from));
            }
            if part.newest >= at
                && let Some(skip) = self.entries_of(span, from)?.position(|entry| entry.stored >= at)
            {
                return Ok(Some(from + skip as u64));
            }
            from = span.end();
        }
    }

    /// Returns the position of the newest record of `topic` that is before `before` and may have `key`. Lowers `before`
    /// as it proceeds, so that the search continues after a cache miss.
    pub fn find_key(
        &self,
        (topic, key): (&str, &str),
        stored: &RangeInclusive<Unix>,
        before: &mut LogPos,
    ) -> Result<Option<LogPos>, CacheMiss> {
        let hash = keys::hash(topic, key);
        let topic_hash = part::hash_topic(topic);
        let last = self.ending_in(topic_hash, *before..LogPos(u64::MAX)).take(MAX_NESTED).last();
        let parts = self.ending_in(topic_hash, LogPos(0)..last.map_or(*before, |part| part.id.to.plus(1)));
        for part in parts.rev().filter(|part| part.topic == topic) {
            let is_in_range = part.id.from < *before && part.oldest <= *stored.end() && part.newest >= *stored.start();
            if is_in_range && self.cache.absent_key != Some((hash, part.id)) {
                let index = self.index(part, Purpose::Key(hash))?;
                let numbers = index.keys.iter().rev().filter(|(other, _)| *other == hash);
                let mut entries = numbers.filter_map(|(_, number)| index.entries.get(*number as usize));
                if let Some(entry) = entries.find(|entry| entry.unit.at < *before && stored.contains(&entry.stored)) {
                    return Ok(Some(entry.unit.at));
                }
            }
            *before = part.id.from.min(*before);
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_stays_within_its_limit() {
        for (limit, expected) in [(0, MIN_CACHE_BYTES), (4 << 20, 4 << 20), (usize::MAX, CACHE_BYTES)] {
            let mut kept = Kept::default();
            kept.limit_cache(limit);
            for _ in 0..2 * CACHE_BYTES / READ_BYTES.1 {
                let windows = [(0, alloc::vec![0; READ_BYTES.1 - PART_OVERHEAD])].into();
                kept.cache.put(Loaded { windows, ..Loaded::default() });
            }
            assert_eq!(kept.cache.bytes, expected);
        }
    }

    #[test]
    fn part_with_the_oldest_load_is_evicted_first() {
        let mut kept = Kept::default();
        kept.limit_cache(MIN_CACHE_BYTES);
        for from in [20, 10, 30] {
            let id = PartId { from: LogPos(from), ..PartId::default() };
            let windows = [(0, alloc::vec![0; READ_BYTES.1 - PART_OVERHEAD])].into();
            kept.cache.put(Loaded { id, windows, ..Loaded::default() });
        }
        let starts = |at| kept.cache.candidates(LogPos(at)).map(|loaded| loaded.id.from.0).collect::<Vec<_>>();
        assert_eq!(starts(30), [30, 10]);
        assert_eq!(starts(29), [10]);
    }
}
