//! Counts pending timer messages by topic. No counters are maintained: each request scans the timer log.

use super::{SCAN_BYTES, TimerState, TimerWheel};
use skylark_core::ordered::OrdMap;
use skylark_store::timer::{CANCEL, TimerCheckpoint, TimerLoad, TimerLogUnit, UNIT, next_position, slot_for};

/// The state of a timer log scan that counts pending timer messages.
#[derive(Clone, Debug)]
pub struct PendingCount {
    /// The timer log position up to which entries have been counted.
    position: u64,
    /// Number of pending messages per topic, keyed by Java's `String.hashCode` of the topic name.
    pub by_topic: OrdMap<i32, i64>,
}

impl TimerWheel {
    /// Returns the last saved checkpoint.
    pub fn saved_checkpoint(&self) -> TimerCheckpoint {
        self.checkpoint.unwrap_or_default()
    }

    /// Returns the version counter of the timer checkpoint. Each flush of the timer files increments it.
    pub fn version(&self) -> i64 {
        self.version
    }

    /// Returns the number of pending messages in a timer topic that ends at offset `end`.
    pub fn pending(&self, end: u64) -> u64 {
        self.wheel.values().map(|slot| slot.count.max(0) as u64).sum::<u64>() + end.saturating_sub(self.queue)
    }

    /// Starts counting the pending timer messages per topic. Returns `None` while recovery is in progress.
    pub fn start_count(&self) -> Option<PendingCount> {
        let position = self.wheel.values().map(|slot| slot.first).min().unwrap_or(self.end());
        let ready = self.topic.is_none() || matches!(self.state, TimerState::Running);
        ready.then(|| PendingCount { position, by_topic: OrdMap::new() })
    }

    /// Adds the pending timer messages in `bytes`, a part of the timer log, to `count`. Returns the next part to read
    /// from storage, or `None` when the count is complete.
    pub fn count(&self, count: &mut PendingCount, bytes: &[u8]) -> Option<TimerLoad> {
        self.count_units(count, bytes);
        loop {
            let at = next_position(count.position, self.segment, &mut alloc::vec::Vec::new());
            count.position = at;
            if at >= self.end() {
                return None;
            }
            let rest = (self.segment - at % self.segment).min(SCAN_BYTES);
            if at < self.tail_at {
                return Some(TimerLoad::Log { at, len: rest.min(self.tail_at - at) as usize });
            }
            let tail = &self.tail[(at - self.tail_at) as usize..];
            self.count_units(count, &tail[..tail.len().min(rest as usize)]);
        }
    }

    fn count_units(&self, count: &mut PendingCount, bytes: &[u8]) {
        for bytes in bytes.as_chunks::<UNIT>().0 {
            let at = count.position;
            count.position += UNIT as u64;
            let Some(unit) = TimerLogUnit::decode(bytes) else { continue };
            if self.wheel.get(&slot_for(&unit)).is_some_and(|slot| (slot.first..=slot.last).contains(&at)) {
                *count.by_topic.entry(unit.topic_hash).or_default() += if unit.magic & CANCEL == 0 { 1 } else { -1 };
            }
        }
    }
}
