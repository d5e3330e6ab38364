//! Tracks the delivery of delay-level messages. Each level is a queue of [`SCHEDULE_TOPIC`] that is ordered by due
//! time, so only its head needs checking.

use core::ops::Range;

use super::progress::DeliveryProgress;
use skylark_core::ids::QueueOffset;
use skylark_core::ordered::OrdMap;
use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::record::SCHEDULE_TOPIC;
use skylark_core::time::{Instant, Now};
use skylark_core::wire::names::RETRY_PREFIX;
use skylark_store::consume_queue::{ConsumeQueues, TopicKey};

/// The delivery progress of one delay level.
#[derive(Debug, Default)]
struct Level {
    /// The queue offset of the next message to deliver.
    next: QueueOffset,
    /// The offset of this level's first undelivered message, and the latest time to deliver it, on the monotonic clock.
    /// This deadline keeps the message from being delayed further if the wall clock is set back.
    head: Option<(QueueOffset, Instant)>,
    /// The offsets that `retries` covers. The count starts over unless they begin at `next`.
    counted: Range<QueueOffset>,
    /// The number of waiting messages, by retry topic.
    retries: OrdMap<String, u64>,
}

impl Level {
    fn first_uncounted(&self) -> QueueOffset {
        if self.counted.start == self.next { self.counted.end } else { self.next }
    }
}

/// The master's position in each delay level. It includes deliveries that are not durable yet.
#[derive(Debug, Default)]
pub struct DelayProgress {
    topic: Option<TopicKey>,
    levels: Vec<Level>,
}

impl DelayProgress {
    /// Starts each delay level after its known deliveries, clamped to the offset range of that level's queue.
    /// Tracks `count` levels, or more if the schedule topic has more than `count` queues.
    pub fn new(count: usize, queues: &ConsumeQueues, progress: &DeliveryProgress) -> Self {
        let topic = queues.topic_key(SCHEDULE_TOPIC);
        let used = topic.map_or(0, |topic| queues.queue_count(topic) as usize);
        let level = |index: usize| {
            let next = u8::try_from(index).map_or(0, |index| progress.next_in_level(index));
            let range = topic.map_or(0..0, |key| queues.range(key, index as u32));
            let next = if planted(Bug::LostDelay) { range.end } else { next };
            Level { next: next.clamp(range.start, range.end), ..Level::default() }
        };
        Self { topic, levels: (0..count.max(used)).map(level).collect() }
    }

    /// Looks up and caches the interned id of [`SCHEDULE_TOPIC`], which may have just been created.
    pub fn resolve_topic(&mut self, queues: &ConsumeQueues) {
        self.topic = self.topic.or_else(|| queues.topic_key(SCHEDULE_TOPIC));
    }

    /// Returns the interned id of [`SCHEDULE_TOPIC`], if the topic exists.
    pub fn topic(&self) -> Option<TopicKey> {
        self.topic
    }

    /// Returns the number of levels.
    pub fn len(&self) -> usize {
        self.levels.len()
    }

    /// Returns the offset of a level's next undelivered message, if there is one.
    pub fn next_offset(&mut self, index: usize, queues: &ConsumeQueues) -> Option<QueueOffset> {
        let range = queues.range(self.topic?, index as u32);
        let level = self.levels.get_mut(index)?;
        level.next = level.next.max(range.start);
        (level.next < range.end).then_some(level.next)
    }

    /// Returns the number of a level's undelivered messages, given the offsets of its queue.
    pub fn pending(&self, index: usize, offsets: &Range<QueueOffset>) -> u64 {
        self.levels.get(index).map_or(0, |level| offsets.end.saturating_sub(level.next.max(offsets.start)))
    }

    /// Returns when to deliver the next message of the delay level at `index`, or `None` if that message is due now.
    ///
    /// `due` is the message's due time in Unix milliseconds. Even if the clock is set back, the message waits no longer
    /// than the level's `delay` (DEL-5).
    pub fn wait_deadline(&mut self, now: Now, index: usize, due: i64, delay: i64) -> Option<Instant> {
        let level = self.levels.get_mut(index)?;
        let latest = match level.head {
            Some((head, latest)) if head == level.next => latest,
            _ => now.mono.plus_ms(delay as u64),
        };
        level.head = Some((level.next, latest));
        let wait = due.saturating_sub(now.wall.0 + if planted(Bug::EarlyDelay) { 2000 } else { 0 });
        (wait > 0 && latest > now.mono).then(|| latest.min(now.mono.plus_ms(wait as u64)))
    }

    /// Returns the level and the offset of a waiting message that [`Self::count`] has not seen.
    pub fn next_uncounted(&self, queues: &ConsumeQueues) -> Option<(usize, QueueOffset)> {
        let topic = self.topic?;
        let mut offsets = self.levels.iter().map(Level::first_uncounted).enumerate();
        offsets.find(|(index, offset)| *offset < queues.range(topic, *index as u32).end)
    }

    /// Counts the waiting message at `offset`, if all earlier ones are counted.
    pub fn count(&mut self, index: usize, offset: QueueOffset, destination: &str) {
        let Some(level) = self.levels.get_mut(index).filter(|level| level.first_uncounted() == offset) else { return };
        if offset == level.next {
            level.retries.clear();
        }
        level.counted = level.next..offset + 1;
        if destination.starts_with(RETRY_PREFIX) {
            *level.retries.entry(destination.into()).or_default() += 1;
        }
    }

    /// Removes a message that is being delivered from the count. Repeating the call has no effect.
    pub fn uncount(&mut self, index: usize, offset: QueueOffset, destination: &str) {
        let Some(level) = self.levels.get_mut(index).filter(|it| it.counted.start == offset && !it.counted.is_empty())
        else {
            return;
        };
        level.counted.start += 1;
        match level.retries.get_mut(destination) {
            Some(count @ 2..) => *count -= 1,
            _ => _ = level.retries.remove(destination),
        }
    }

    /// Returns the number of messages that wait to enter a retry topic, or `None` until all are counted.
    pub fn retries(&self, topic: &str, queues: &ConsumeQueues) -> Option<u64> {
        let counted = self.levels.iter().filter(|level| level.counted.start == level.next);
        self.next_uncounted(queues).is_none().then(|| counted.filter_map(|level| level.retries.get(topic)).sum())
    }

    /// Moves the delivery offset of the delay level at `index` past the message at `offset`.
    pub fn advance(&mut self, index: usize, offset: QueueOffset) {
        if let Some(level) = self.levels.get_mut(index) {
            level.next = offset + 1;
        }
    }
}
