//! Finds each queue's minimum offset and end offset by searching the valid entries in its ConsumeQueue files.
//!
//! This is normally the first phase of recovery. If recovery rebuilds the queues from the log, it is the last phase.

use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::record::delivery::START_TAG;
use skylark_core::wire::light::is_light;

use super::{QueueInventory, Recovery, Stage, StaleUnits, StoreInventory};
use crate::CacheMiss;
use crate::consume_queue::{CqUnit, PAGE, UNIT, checksums};

/// The state of recovery's search through one queue's files for its minimum offset and its end offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EndSearch {
    /// Index of the queue in `StoreInventory::queues`.
    pub(super) queue: usize,
    /// Whether recovery has just rebuilt the ConsumeQueues from the log. If so, the search covers only queues that have
    /// no messages left in the log, and reads only the entries of their deleted messages.
    pub(super) deleted_only: bool,
    target: SearchFor,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SearchFor {
    /// Searches for the queue's last ConsumeQueue entry whose message is below the checkpoint's log position. The
    /// search goes backward from this queue offset, one page at a time.
    Last(QueueOffset),
    /// Reads the first page of a queue that has lost nothing to retention, which may have a start marker.
    Start(QueueEnd),
    /// A binary search for the oldest ConsumeQueue entry whose message is still in the log. If the search lands on a
    /// placeholder for a missing message, it tests the next real entry, because a placeholder has no log position.
    First { low: QueueOffset, high: QueueOffset, at: QueueOffset, end: QueueEnd },
}

/// The end of a queue according to its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct QueueEnd {
    max: QueueOffset,
    /// Checksum of the last, partly filled page.
    open_crc: u32,
}

fn page_start(to: QueueOffset, start: QueueOffset) -> QueueOffset {
    (to.saturating_sub(1) / PAGE * PAGE).max(start)
}

fn middle(low: QueueOffset, high: QueueOffset) -> QueueOffset {
    low + (high - low) / 2
}

impl EndSearch {
    pub(super) fn next_load(&self, inventory: &StoreInventory) -> CacheMiss {
        let queue = &inventory.queues[self.queue];
        let (from, count) = match self.target {
            SearchFor::Last(to) => {
                let from = page_start(to, queue.units.start);
                (from, (to - from) as usize)
            }
            SearchFor::Start(_) => (0, PAGE as usize),
            SearchFor::First { low, high, at, .. } if at == middle(low, high) => (at, 1),
            SearchFor::First { high, at, .. } => (at, PAGE.min(high - at) as usize),
        };
        CacheMiss::Units { topic: queue.topic.clone(), queue_id: queue.queue_id, from, count, checksum: None }
    }
}

impl Recovery {
    pub(super) fn start_end_search(&mut self, deleted_only: bool) {
        self.written_ends = self.inventory.queues.iter().map(|queue| queue.units.start).collect();
        self.restored.clear();
        self.search_queue(0, deleted_only);
    }

    fn search_queue(&mut self, mut queue: usize, deleted_only: bool) {
        let can_skip = |q: &QueueInventory| {
            let has_messages =
                || self.queues.topic_key(&q.topic).is_some_and(|key| self.queues.next_offset(key, q.queue_id) > 0);
            q.units.is_empty() || deleted_only && has_messages()
        };
        while self.inventory.queues.get(queue).is_some_and(can_skip) {
            queue += 1;
        }
        let Some(inventory) = self.inventory.queues.get(queue) else { return self.finish_end_search(deleted_only) };
        self.stage = Stage::QueueEnds(EndSearch { queue, deleted_only, target: SearchFor::Last(inventory.units.end) });
    }

    fn finish_end_search(&mut self, deleted_only: bool) {
        if deleted_only {
            self.stage = Stage::Finished;
        } else if self.checkpoint.is_some_and(|c| c.digest == self.queues.digest()) {
            self.start_scan();
        } else {
            self.rebuild();
        }
    }

    pub(super) fn on_units_loaded(&mut self, bytes: &[u8]) {
        let Stage::QueueEnds(EndSearch { queue, deleted_only, target }) = self.stage else { return };
        let units = bytes.as_chunks::<UNIT>().0;
        let start = self.inventory.queues[queue].units.start;
        match target {
            SearchFor::Last(to) => {
                let from = page_start(to, start);
                for (index, unit) in units.iter().enumerate().rev() {
                    let offset = from + index as u64;
                    if unit.iter().any(|b| *b != 0) {
                        self.written_ends[queue] = self.written_ends[queue].max(offset + 1);
                    }
                    let Some(unit) = CqUnit::decode(unit).filter(|unit| unit.size > 0) else { continue };
                    if unit.end() <= self.trusted_end {
                        self.last = self.last.max(Some(unit.at));
                        let max = offset + 1;
                        let open_crc = if max.is_multiple_of(PAGE) {
                            0
                        } else {
                            checksums::extend(0, units[..=index].as_flattened())
                        };
                        let untrimmed = start == 0 && self.inventory.log.start == LogPos(0);
                        let end = QueueEnd { max, open_crc };
                        if deleted_only || !untrimmed {
                            self.bisect(queue, deleted_only, if deleted_only { max } else { start }, max, end);
                        } else if from == 0 {
                            self.on_first_page(queue, &units[..=index], end);
                        } else {
                            self.stage =
                                Stage::QueueEnds(EndSearch { queue, deleted_only, target: SearchFor::Start(end) });
                        }
                        return;
                    }
                }
                if from == start {
                    self.search_queue(queue + 1, deleted_only);
                } else {
                    self.stage = Stage::QueueEnds(EndSearch { queue, deleted_only, target: SearchFor::Last(from) });
                }
            }
            SearchFor::Start(end) => self.on_first_page(queue, units, end),
            SearchFor::First { low, high, at, end } => {
                let is_gap = |unit: &[u8; UNIT]| CqUnit::decode(unit) == Some(CqUnit::GAP);
                let gaps = units.iter().take_while(|unit| is_gap(unit)).count();
                let at = at + gaps as u64;
                if gaps > 0 && gaps == units.len() && at < high {
                    self.stage = Stage::QueueEnds(EndSearch {
                        queue,
                        deleted_only,
                        target: SearchFor::First { low, high, at, end },
                    });
                    return;
                }
                let retained = match units.get(gaps) {
                    Some(unit) => CqUnit::decode(unit)
                        .is_some_and(|unit| unit.at >= self.inventory.log.start && unit.tags != START_TAG),
                    None => at == high,
                };
                let (low, high) = if retained { (low, middle(low, high)) } else { (at + 1, high) };
                self.bisect(queue, deleted_only, low, high, end);
            }
        }
    }

    fn on_first_page(&mut self, queue: usize, units: &[[u8; UNIT]], end: QueueEnd) {
        let first = units.iter().filter_map(CqUnit::decode).find(|unit| unit.size > 0);
        self.bisect(queue, false, 0, if first.is_none_or(|unit| unit.tags == START_TAG) { end.max } else { 0 }, end);
    }

    /// Handles a queue whose files are unreadable and whose messages are no longer in the log. The queue resumes after
    /// the highest offset that its files could hold, so that no offset is reused (ORD-1).
    pub(super) fn skip_unreadable_queue(&mut self, queue: usize) {
        let max = self.inventory.queues[queue].units.end.next_multiple_of(PAGE);
        self.bisect(queue, true, max, max, QueueEnd { max, open_crc: 0 });
    }

    /// Continues the binary search for a ConsumeQueue's minimum offset, which lies in `low..=high`. That is the offset
    /// of the queue's oldest message that is still in the log.
    fn bisect(&mut self, queue: usize, deleted_only: bool, low: QueueOffset, high: QueueOffset, end: QueueEnd) {
        if low < high {
            let target = SearchFor::First { low, high, at: middle(low, high), end };
            self.stage = Stage::QueueEnds(EndSearch { queue, deleted_only, target });
            return;
        }
        let inventory = &self.inventory.queues[queue];
        if deleted_only && self.checkpoint.is_none() && is_light(&inventory.topic) {
            // Apache's broker keeps each light queue in ConsumeQueue files. Only its end offset is needed from them.
            // In a store with a Skylark checkpoint, such files belong to an ordinary topic.
            self.light.restore_end(&inventory.topic, end.max, skylark_core::time::Unix(0));
        } else {
            let topic = self.queues.intern(&inventory.topic);
            self.queues.restore(topic, inventory.queue_id, low, end.max, end.open_crc);
            self.restored.insert(queue);
        }
        self.search_queue(queue + 1, deleted_only);
    }

    /// Returns the ranges of entries in the ConsumeQueue files that are stale and must be zeroed.
    ///
    /// Entries after a queue's end offset are stale. If the queue was rebuilt from the log, entries before its minimum
    /// offset are stale too. After a rebuild, it is unknown which entries the files contain, so the ranges extend to
    /// the limits of the files.
    pub(super) fn stale(&self) -> impl Iterator<Item = StaleUnits> {
        self.inventory.queues.iter().enumerate().flat_map(|(index, queue)| {
            let written_end = self.written_ends.get(index).copied().unwrap_or_default();
            let stale_end = if self.rebuild { queue.units.end } else { written_end };
            let topic_key = self.queues.topic_key(&queue.topic);
            let (min, max) = topic_key.map_or((0, 0), |key| {
                (self.queues.first_entry(key, queue.queue_id), self.queues.bounds(key, queue.queue_id).max)
            });
            let start = if self.rebuild && !self.restored.contains(&index) { min } else { 0 };
            let stale = [queue.units.start..start, max.max(queue.units.start)..stale_end];
            let to_stale = |units| StaleUnits { topic: queue.topic.clone(), queue_id: queue.queue_id, units };
            stale.into_iter().filter(|units| !units.is_empty()).map(to_stale)
        })
    }
}
