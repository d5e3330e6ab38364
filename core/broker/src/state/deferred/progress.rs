//! Records which delay-level and timer messages have been delivered, so that none is delivered twice (DEL-2).
//!
//! Every delivered record names its source (see `record::delivery`). A master, a replica and a recovering broker all
//! derive the same progress from those records. The progress only grows, so applying a fact again or out of order is
//! harmless.

use skylark_core::ids::QueueOffset;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::record::delivery::Delivery;
use skylark_core::record::{SCHEDULE_TOPIC, TIMER_TOPIC};
use skylark_core::time::Unix;
use skylark_core::wire::body::DelayTable;
use skylark_core::wire::types::DataVersion;
use skylark_store::consume_queue::{ConsumeQueues, MAX_GAP};

/// Maximum number of individually tracked timer deliveries. A crash can repeat the deliveries beyond this limit.
const MAX_TIMER_DELIVERIES: usize = 1 << 20;
/// Maximum number of timer marks. There are several after a message was carried forward or the clock was set back.
const MAX_MARKS: usize = 8;

/// The statement that every timer message is finished (delivered, rolled or recalled) if its slot is before `slot` and
/// its offset in the timer topic is below `offset`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimerMark {
    pub slot: i64,
    pub offset: QueueOffset,
}

impl TimerMark {
    /// Returns the mark that follows from carrying the message at `offset` forward.
    pub fn carried(offset: QueueOffset) -> Self {
        Self { slot: i64::MAX, offset: offset + 1 }
    }

    fn covers(self, offset: QueueOffset, slot: i64) -> bool {
        offset < self.offset && slot < self.slot
    }

    fn includes(self, other: Self) -> bool {
        other.offset <= self.offset && other.slot <= self.slot
    }
}

/// The deliveries of delay-level and timer messages that are known to be in the log.
#[derive(Clone, Debug, Default)]
pub struct DeliveryProgress {
    /// The next offset to deliver, by queue of the schedule topic.
    levels: OrdMap<u8, QueueOffset>,
    marks: Vec<TimerMark>,
    /// The slot of each delivered timer message that no mark is known to cover, by offset in the timer topic.
    timers: OrdMap<QueueOffset, i64>,
    version: i64,
    dirty: bool,
}

impl DeliveryProgress {
    /// Restores the progress from its file format.
    pub fn restore(saved: &DelayTable) -> Self {
        let mut progress = Self { version: saved.version.counter, ..Self::default() };
        progress.merge(saved);
        Self { dirty: false, ..progress }
    }

    /// Adds the progress in `table`.
    pub fn merge(&mut self, table: &DelayTable) {
        for (level, next) in &table.levels {
            if let (Ok(index), Ok(next)) = (u8::try_from(level.saturating_sub(1)), u64::try_from(*next)) {
                self.advance_level(index, next);
            }
        }
        for [slot, offset] in &table.timer_marks {
            self.add_mark(TimerMark { slot: *slot, offset: (*offset).max(0) as u64 });
        }
        let offsets = table.timer_ranges.iter().flat_map(|[slot, first, count]| {
            ((*first).max(0)..first.saturating_add(*count)).map(|offset| (offset as u64, *slot))
        });
        for (offset, slot) in offsets.take(MAX_TIMER_DELIVERIES) {
            self.record(Delivery::Timer { offset, slot });
        }
    }

    /// Keeps new messages from the offsets of corrupt records at the end of the holding topics. The log, the saved progress
    /// or the timer checkpoint, which has read up to `timer_cursor`, would mark such a message as finished after a crash.
    pub fn reserve_offsets(&self, queues: &mut ConsumeQueues, timer_cursor: QueueOffset) {
        let timers = self.marks.iter().map(|mark| mark.offset).chain(self.timers.keys().last().map(|last| last + 1));
        let levels = self.levels().map(|(index, next)| (SCHEDULE_TOPIC, index.into(), next));
        for (topic, id, next) in levels.chain([(TIMER_TOPIC, 0, timers.fold(timer_cursor, u64::max))]) {
            let end = queues.topic_key(topic).map_or(0, |key| queues.next_offset(key, id));
            if (end + 1..end + MAX_GAP).contains(&next) {
                let key = queues.intern(topic);
                queues.advance_next_offset(key, id, next);
            }
        }
    }

    /// Drops the progress beyond the end of the holding topics. After a crash or a truncation, new messages reuse those
    /// offsets.
    pub fn clamp(&mut self, queues: &ConsumeQueues) {
        let end = |topic, id| queues.topic_key(topic).map_or(0, |key| queues.next_offset(key, id));
        let timer_end = end(TIMER_TOPIC, 0);
        let levels = self.levels.iter_mut().map(|(index, next)| (next, end(SCHEDULE_TOPIC, (*index).into())));
        for (offset, end) in levels.chain(self.marks.iter_mut().map(|mark| (&mut mark.offset, timer_end))) {
            self.dirty |= *offset > end;
            *offset = end.min(*offset);
        }
        let before = self.timers.len();
        self.timers = self.timers.take_below(&timer_end);
        self.dirty |= self.timers.len() < before;
    }

    /// Records a delivery.
    pub fn record(&mut self, delivery: Delivery) {
        match delivery {
            Delivery::Level { index, offset } => self.advance_level(index, offset + 1),
            Delivery::Carried { offset } => self.add_mark(TimerMark::carried(offset)),
            Delivery::Timer { offset, slot } if self.is_timer_finished(offset, slot) => {}
            Delivery::Timer { offset, slot } => {
                if self.timers.len() == MAX_TIMER_DELIVERIES {
                    self.timers.pop_first();
                }
                self.timers.insert(offset, slot);
                self.dirty = true;
            }
        }
    }

    /// Records that all messages below `next` in one queue of the schedule topic are finished.
    pub fn advance_level(&mut self, index: u8, next: QueueOffset) {
        if next > self.next_in_level(index) {
            self.levels.insert(index, next);
            self.dirty = true;
        }
    }

    /// Returns the next offset to deliver in one queue of the schedule topic.
    pub fn next_in_level(&self, index: u8) -> QueueOffset {
        self.levels.get(&index).copied().unwrap_or(0)
    }

    /// Returns the queues of the schedule topic that have had a delivery, each with its next offset to deliver.
    pub fn levels(&self) -> impl Iterator<Item = (u8, QueueOffset)> {
        self.levels.iter().map(|(index, next)| (*index, *next)).filter(|(_, next)| *next > 0)
    }

    /// Adds a timer mark, and stops tracking the individual deliveries that it covers.
    pub fn add_mark(&mut self, mark: TimerMark) {
        if mark.offset == 0 || self.marks.iter().any(|known| known.includes(mark)) {
            return;
        }
        // Marks can arrive with every Raft entry, so scan the deliveries only when the slot changes.
        if self.marks.iter().all(|known| known.slot != mark.slot) {
            self.timers.retain(|offset, slot| !mark.covers(*offset, *slot));
        }
        self.marks.retain(|known| !mark.includes(*known));
        if self.marks.len() == MAX_MARKS {
            self.marks.remove(usize::from(self.marks[0].slot == i64::MAX));
        }
        self.marks.push(mark);
        self.dirty = true;
    }

    #[cfg(any(test, feature = "raft"))]
    pub fn marks(&self) -> &[TimerMark] {
        &self.marks
    }

    /// Returns whether the timer message at `offset`, which waits in `slot`, needs no further delivery.
    pub fn is_timer_finished(&self, offset: QueueOffset, slot: i64) -> bool {
        self.marks.iter().any(|mark| mark.covers(offset, slot)) || self.timers.contains_key(&offset)
    }

    /// Returns and clears the flag that says whether the progress has changed.
    pub fn take_dirty(&mut self) -> bool {
        core::mem::take(&mut self.dirty)
    }

    pub fn is_dirty(&self) -> bool {
        self.dirty
    }

    /// Returns the progress in its file format. `changes` is the number of changes since startup, and is added to the
    /// restored version counter.
    pub fn table(&self, now: Unix, changes: u64) -> DelayTable {
        let mut timer_ranges: Vec<[i64; 3]> = Vec::new();
        for (offset, slot) in self.timers.iter().map(|(offset, slot)| (*offset as i64, *slot)) {
            match timer_ranges.last_mut() {
                Some([last_slot, first, count]) if *last_slot == slot && *first + *count == offset => *count += 1,
                _ => timer_ranges.push([slot, offset, 1]),
            }
        }
        DelayTable {
            version: DataVersion { state_version: 0, timestamp: now.0, counter: self.version + changes as i64 },
            levels: self.levels().map(|(index, next)| (i32::from(index) + 1, next as i64)).collect(),
            timer_marks: self.marks.iter().map(|mark| [mark.slot, mark.offset as i64]).collect(),
            timer_ranges,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mark_replaces_the_deliveries_that_it_covers() {
        let mut progress = DeliveryProgress::default();
        for (offset, slot) in [(3, 1000), (4, 2000), (5, 2000), (9, 1000)] {
            progress.record(Delivery::Timer { offset, slot });
        }
        progress.record(Delivery::Level { index: 2, offset: 6 });
        progress.add_mark(TimerMark { slot: 2000, offset: 8 });
        let table = DelayTable::decode(&progress.table(Unix(0), 0).to_file()).expect("the file is valid");
        assert_eq!((&table.levels[..], &table.timer_marks[..]), (&[(3, 7)][..], &[[2000, 8]][..]));
        assert_eq!(table.timer_ranges, [[2000, 4, 2], [1000, 9, 1]]);
        let restored = DeliveryProgress::restore(&table);
        let finished = [(3, 1000), (5, 2000), (6, 2000), (8, 1000), (9, 1000)]
            .map(|(offset, slot)| restored.is_timer_finished(offset, slot));
        assert_eq!(finished, [true, true, false, false, true]);
    }

    #[test]
    fn mark_from_a_slower_clock_takes_nothing_back() {
        let mut progress = DeliveryProgress::default();
        progress.add_mark(TimerMark { slot: 9000, offset: 5 });
        progress.add_mark(TimerMark { slot: 4000, offset: 7 });
        assert!(progress.is_timer_finished(4, 8000) && progress.is_timer_finished(6, 3000));
        assert!(!progress.is_timer_finished(6, 8000));
        progress.add_mark(TimerMark { slot: 9000, offset: 7 });
        assert_eq!(progress.marks().len(), 1);
    }
}
