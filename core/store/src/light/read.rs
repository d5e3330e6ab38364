//! Reads a light queue from the loaded pages, the pending entries and the blocks that are still in memory.

use alloc::collections::VecDeque;

use skylark_core::ids::QueueOffset;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::time::Unix;

use super::seek::{LightLoad, Page, Seek, Target, Walk};
use super::{LightEntry, LightKey, LightQueues};
use crate::CacheMiss;

/// Maximum number of entries in the cache.
const CACHED_ENTRIES: usize = 256 << 10;
/// The memory that a page takes besides its entries, as a number of entries.
const PAGE_OVERHEAD: usize = 8;

/// A queue, the end offset of one of its pages, and the number of the page's load. Pages with the same end do not replace
/// each other, because a request that needs both would load them in turn forever.
type LightPageKey = (LightKey, QueueOffset, u64);

/// The loaded pages. The page that was loaded first is evicted first.
#[derive(Debug, Default)]
pub struct Cache {
    /// Each page, with the target that it starts at.
    pages: OrdMap<LightPageKey, (Page, Target)>,
    /// The key and weight of each recent load. Its page may have been removed since.
    loads: VecDeque<(LightPageKey, usize)>,
    last_load: u64,
    weight: usize,
}

impl Cache {
    fn insert(&mut self, key: LightKey, target: Target, page: Page) {
        self.last_load += 1;
        let key = (key, page.end(), self.last_load);
        let weight = page.entries.len() + PAGE_OVERHEAD;
        self.weight += weight;
        self.loads.push_back((key, weight));
        self.pages.insert(key, (page, target));
        while self.weight > CACHED_ENTRIES
            && let Some((key, weight)) = self.loads.pop_front()
        {
            self.weight -= weight;
            self.pages.remove(&key);
        }
    }

    /// Drops the pages of a queue.
    fn remove(&mut self, key: LightKey) {
        while let Some((&page, _)) = self.pages.range((key, 0, 0)..=(key, QueueOffset::MAX, u64::MAX)).next() {
            self.pages.remove(&page);
        }
    }

    /// Raises `target.offset` as far as the cached pages allow. Returns the entries from the target on, if they are
    /// cached.
    fn find(&self, key: LightKey, target: &mut Target) -> Option<&[LightEntry]> {
        for (_, (page, loaded)) in self.pages.range((key, target.offset + 1, 0)..=(key, QueueOffset::MAX, u64::MAX)) {
            let skip = super::seek::count_preceding(page.first, &page.entries, *target);
            let covers = loaded.offset <= target.offset && loaded.at <= target.at && loaded.stored <= target.stored;
            if skip > 0 || page.first == target.offset || covers {
                target.offset = target.offset.max(page.first + skip as u64);
                if skip < page.entries.len() {
                    return Some(&page.entries[skip..]);
                }
            }
        }
        None
    }
}

impl LightQueues {
    /// Returns the target for the first retained entry at or after `offset` that was stored at or after `stored`.
    fn target(&self, key: LightKey, offset: QueueOffset, stored: Unix) -> Target {
        let at = self.log_start.max(self.table.parent_of(key).deleted_at);
        Target { offset: offset.max(self.table[key].head.min), at, stored }
    }

    /// Appends at most `max` entries from the target on to `out`, and returns the target's offset. Appends at least one
    /// entry, unless `max` is 0 or the result is the end of the queue.
    fn locate(
        &self,
        key: LightKey,
        mut target: Target,
        max: usize,
        out: &mut Vec<LightEntry>,
    ) -> Result<QueueOffset, CacheMiss> {
        let head = &self.table[key].head;
        if target.offset >= head.max || head.last_at < target.at || head.last_stored < target.stored {
            return Ok(head.max);
        }
        let requested = target;
        if let Some(entries) = self.cache.find(key, &mut target) {
            out.extend(entries.iter().take(max));
            return Ok(target.offset);
        }
        let mut first = head.max;
        let mut pending = Vec::new();
        let mut is_found = false;
        for entry in self.pending_of(key) {
            is_found = super::seek::precedes(first - 1, &entry, target);
            if is_found {
                break;
            }
            first -= 1;
            pending.push(entry);
        }
        if !is_found && first > target.offset && head.blocks > 0 {
            let name = self.name(key).into();
            let log = (head.min_at.max(target.at), head.last_at);
            let seek = Seek { name, target, block: head.last, end: first, index_start: self.index.start, log };
            let mut walk = Walk::new(&seek);
            let tail = &self.index.tail;
            while let Some(block) = walk.next_block() {
                let bytes = block.checked_sub(tail.start).and_then(|skip| tail.bytes.get(skip as usize..));
                if !bytes.is_some_and(|bytes| walk.handle_block(bytes)) && !walk.avoid_block() {
                    // The cached page that raised the offset may be evicted first, so the new one must not depend on it.
                    let end = walk.finish().first;
                    return Err(CacheMiss::Light(LightLoad::Seek(Seek { target: requested, block, end, ..seek })));
                }
            }
            let page = walk.finish();
            if !page.entries.is_empty() {
                out.extend(page.entries.iter().take(max));
                return Ok(page.first);
            }
        }
        out.extend(pending.iter().rev().take(max));
        Ok(first)
    }

    /// Appends at most `max` entries from offset `from` on to `out`, starting later if retention has deleted some.
    /// Returns the offset of the first one, or the end of the queue if there is none. Stops early rather than report a
    /// cache miss for a later entry.
    pub fn read(
        &self,
        name: &str,
        from: QueueOffset,
        max: usize,
        out: &mut Vec<LightEntry>,
    ) -> Result<QueueOffset, CacheMiss> {
        let Some(key) = self.find_live(name) else { return Ok(0) };
        let before = out.len();
        let first = self.locate(key, self.target(key, from, Unix(i64::MIN)), max, out)?;
        loop {
            let len = out.len();
            let count = out.len() - before;
            let next = first + count as u64;
            let found =
                (count < max).then(|| self.locate(key, self.target(key, next, Unix(i64::MIN)), max - count, out));
            if found != Some(Ok(next)) || out.len() == len {
                out.truncate(len);
                for ((_, offset), unit) in self.repaired.range((key, first)..(key, next)) {
                    let entry = &mut out[before + (offset - first) as usize];
                    if entry.unit.size == 0 {
                        entry.unit = *unit;
                    }
                }
                return Ok(first);
            }
        }
    }

    /// Returns the first retained offset whose message was stored at or after `at`, or the end of the queue.
    pub fn offset_at(&self, name: &str, at: Unix) -> Result<QueueOffset, CacheMiss> {
        let Some(key) = self.find_live(name) else { return Ok(0) };
        let head = &self.table[key].head;
        let target = self.target(key, 0, at);
        if head.min_at >= target.at && head.min_stored >= at {
            return Ok(head.min);
        }
        self.locate(key, target, 0, &mut Vec::new())
    }

    /// Makes reads return a record that recovery had skipped as corrupt. `text` holds its encoded properties.
    pub fn on_repair(&mut self, unit: crate::consume_queue::CqUnit, topic: &str, text: &str) {
        for super::Membership { name, offset, .. } in super::memberships(topic, &[text]) {
            if let Some(key) = self.find_live(name).filter(|key| self.table[*key].head.min_at < unit.at) {
                self.repaired.insert((key, offset), unit);
            }
        }
    }

    /// Drops the loaded and repaired entries of a queue that is removed or restarted.
    pub(super) fn forget_entries(&mut self, key: LightKey) {
        self.cache.remove(key);
        while let Some((&repaired, _)) = self.repaired.range((key, 0)..=(key, QueueOffset::MAX)).next() {
            self.repaired.remove(&repaired);
        }
    }

    /// Caches the result of a seek. Returns `false` if the backend found the index corrupt.
    #[must_use]
    pub fn on_loaded(&mut self, seek: &Seek, bytes: &[u8]) -> bool {
        let Some(page) = Page::decode(bytes) else { return false };
        let is_intact = !page.is_rebuilt;
        let Some(key) = self.find_live(&seek.name) else { return is_intact };
        let head = &mut self.table[key].head;
        // The queue may have been removed and created again during the load.
        if head.min_at > seek.log.1 {
            return is_intact;
        }
        // Remember where retention has left the queue, so that its minimum offset needs no further load.
        if let Some(first) = page.entries.first()
            && seek.target.offset <= head.min
            && seek.target.stored <= head.min_stored
            && page.first > head.min
        {
            head.min = page.first;
            head.min_at = first.unit.at;
            head.min_stored = first.stored;
        }
        self.cache.insert(key, seek.target, page);
        is_intact
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use skylark_core::ids::LogPos;

    /// A pull at a deleted offset looks for that offset and for the queue's minimum. If retention has deleted all
    /// entries on disk, both loads return the same empty page.
    #[test]
    fn pages_with_the_same_end_answer_both_of_their_targets() {
        let mut cache = Cache::default();
        let key = LightKey(0);
        let by_offset = Target { offset: 5, at: LogPos(100), stored: Unix(i64::MIN) };
        let minimum = Target { offset: 0, at: LogPos(100), stored: Unix(0) };
        for target in [by_offset, minimum] {
            cache.insert(key, target, Page { first: 10, ..Page::default() });
        }
        for mut target in [by_offset, minimum] {
            assert_eq!(cache.find(key, &mut target), None);
            assert_eq!(target.offset, 10);
        }
    }
}
