//! Records deleted topics. For each queue, it stores the offset below which messages count as deleted.
//!
//! A deleted topic's messages stay in the log until retention removes them. Recovery rebuilds queues from the log, so
//! without this table it would restore those messages. If the topic is recreated, its queues continue from the recorded
//! offsets, because an offset is never reused (ORD-1).
//!
//! The broker keeps a topic's entry while the log has data from before the deletion. It also keeps the entry while a
//! queue of the recreated topic still has its first message. `initial_offset` needs the entry to start new consumer
//! groups at that message.
//!
//! The file has the format of `consumerOffset.json`, with an empty group name. Queue id -1 holds the end position of
//! the log at the time of deletion.

use core::ops::Range;

use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::prelude::*;
use skylark_core::time::Unix;
use skylark_core::wire::body::OffsetTable;
use skylark_core::wire::body::tables::GroupOffsets;
use skylark_core::wire::types::DataVersion;
use skylark_store::consume_queue::ConsumeQueues;

/// Maximum number of deleted topics that are tracked.
pub const MAX_DELETED: usize = 100_000;
/// A reserved key in `MinOffsets`. Its value is not a queue offset but the end position of the log when the topic was
/// deleted.
const LOG_END: i32 = skylark_store::archive::DELETION_POSITION_ID;

/// The first offset that is not deleted, by queue id.
type MinOffsets = OrdMap<i32, i64>;

/// The deleted topics by name. For each queue, stores the offset below which messages count as deleted.
#[derive(Clone, Debug, Default)]
pub struct DeletedTopics(OrdMap<String, MinOffsets>);

impl DeletedTopics {
    /// Loads the saved table of deleted topics, and removes the deleted messages from `queues`. Returns the table and a
    /// flag. The flag is `true` if loading changed the table, so that the caller must save it again.
    ///
    /// `log` is the range of the log. `exists` holds the names of the current topics.
    pub fn restore(
        saved: OffsetTable,
        queues: &mut ConsumeQueues,
        log: Range<LogPos>,
        exists: &OrdSet<&str>,
    ) -> (Self, bool) {
        let mut topics = OrdMap::new();
        let mut changed = false;
        for entry in saved.entries {
            let mut min_offsets: MinOffsets = entry.queues.into_iter().collect();
            if is_obsolete(queues, log.start, &entry.topic, exists.contains(&*entry.topic), &min_offsets) {
                continue;
            }
            // The offsets below `min` belong to the deleted topic. After a power failure, the queue may end before
            // `min`, and new messages then reuse the lost offsets. Lower `min` so that they do not count as deleted.
            // The same applies to the log position of the deletion.
            let key = queues.topic_key(&entry.topic);
            for (id, min) in min_offsets.range_mut(LOG_END..) {
                let queue_end = || key.map_or(0, |key| queues.next_offset(key, *id as u32));
                let end = if *id == LOG_END { log.end.0 } else { queue_end() } as i64;
                if *min > end {
                    *min = end;
                    changed = true;
                }
            }
            for (id, min) in queue_minimums(&min_offsets) {
                if let Some(key) = key {
                    queues.hide(key, id, min);
                }
            }
            topics.insert(entry.topic, min_offsets);
        }
        (Self(topics), changed)
    }

    /// Removes the entries that a log which begins at `start` no longer needs. Returns whether there were any.
    pub fn prune(&mut self, queues: &ConsumeQueues, start: LogPos, exists: impl Fn(&str) -> bool) -> bool {
        let len = self.0.len();
        self.0.retain(|topic, min_offsets| !is_obsolete(queues, start, topic, exists(topic), min_offsets));
        self.0.len() < len
    }

    /// Records a topic's deletion. `end` is the end of the commit log. `next` yields the end offset of each of the
    /// topic's queues, in queue id order.
    pub fn add(&mut self, topic: &str, end: LogPos, next: impl Iterator<Item = QueueOffset>) {
        let mut min_offsets = MinOffsets::from([(LOG_END, end.0 as i64)]);
        min_offsets.extend((0..).zip(next.map(|next| next as i64)));
        self.0.insert(topic.into(), min_offsets);
    }

    /// Returns the values that are recorded for `topic`, by queue id. Id -1 holds the log position of the deletion.
    #[cfg(feature = "raft")]
    pub fn get(&self, topic: &str) -> impl Iterator<Item = (i32, i64)> {
        self.0.get(topic).into_iter().flatten().map(|(id, min)| (*id, *min))
    }

    /// Returns the names of the deleted topics.
    #[cfg(feature = "raft")]
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Adds values that [`Self::get`] returned on another broker. A later deletion has higher values, so the higher value
    /// wins.
    #[cfg(feature = "raft")]
    pub fn merge(&mut self, topic: &str, values: &[(i32, i64)]) {
        let known = self.0.entry(topic.into()).or_default();
        for (id, value) in values {
            known.entry(*id).and_modify(|known| *known = (*known).max(*value)).or_insert(*value);
        }
    }

    pub fn contains(&self, topic: &str) -> bool {
        self.0.contains_key(topic)
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the topic, queue id and minimum offset of every queue of every deleted topic.
    pub fn queues(&self) -> impl Iterator<Item = (&str, u32, QueueOffset)> {
        self.0
            .iter()
            .flat_map(|(topic, min_offsets)| queue_minimums(min_offsets).map(|(id, min)| (topic.as_str(), id, min)))
    }

    /// Returns each deleted topic with the end of the log at its deletion.
    pub fn positions(&self) -> impl Iterator<Item = (&str, LogPos)> {
        self.0
            .iter()
            .filter_map(|(topic, values)| Some((&**topic, LogPos(u64::try_from(*values.get(&LOG_END)?).ok()?))))
    }

    /// Returns the offset at which a queue starts after its topic was deleted and recreated. Returns 0 if no deletion
    /// is recorded.
    pub fn first_offset(&self, topic: &str, queue_id: u32) -> QueueOffset {
        let first = self.0.get(topic).and_then(|min_offsets| min_offsets.get(&(queue_id as i32)));
        first.map_or(0, |first| *first as u64)
    }

    /// Returns whether the topic was deleted after the record at `at` was written.
    pub fn was_deleted_after(&self, topic: &str, at: LogPos) -> bool {
        let end = self.0.get(topic).and_then(|min_offsets| min_offsets.get(&LOG_END));
        end.is_some_and(|end| (at.0 as i64) < *end)
    }

    /// Encodes the table for storage.
    pub fn to_file(&self, now: Unix) -> Vec<u8> {
        let version = DataVersion { state_version: 0, timestamp: now.0, counter: self.0.len() as i64 };
        let entries = self.0.iter().map(|(topic, min_offsets)| {
            let queues = min_offsets.iter().map(|(id, min)| (*id, *min)).collect();
            GroupOffsets { topic: topic.clone(), group: String::new(), queues }
        });
        OffsetTable { version, entries: entries.collect(), ..OffsetTable::default() }.to_file()
    }
}

fn queue_minimums(min_offsets: &MinOffsets) -> impl Iterator<Item = (u32, QueueOffset)> {
    min_offsets.iter().filter_map(|(id, min)| Some((u32::try_from(*id).ok()?, u64::try_from(*min).ok()?)))
}

fn is_obsolete(queues: &ConsumeQueues, start: LogPos, topic: &str, exists: bool, min_offsets: &MinOffsets) -> bool {
    min_offsets.get(&LOG_END).is_some_and(|end| *end <= start.0 as i64)
        && !(exists && has_first_message(queues, topic, min_offsets))
}

/// Returns whether any queue of a deleted and recreated topic still starts at or before its offset in `min_offsets`.
/// That offset belongs to the queue's first message after the deletion. Ignores queues that had no messages before the
/// deletion.
fn has_first_message(queues: &ConsumeQueues, topic: &str, min_offsets: &MinOffsets) -> bool {
    let Some(key) = queues.topic_key(topic) else { return false };
    queue_minimums(min_offsets).any(|(id, min)| min > 0 && queues.bounds(key, id).min <= min)
}
