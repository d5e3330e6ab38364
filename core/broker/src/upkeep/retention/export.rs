//! Gives a drain retention's view of pending messages, and carries deferred messages to the drain topic.

use crate::Broker;
use crate::state::put::PutError;
use crate::state::source::Source;
use skylark_core::ids::QueueOffset;
use skylark_core::record::properties::{self, TIMER_DEL_UNIQKEY};
use skylark_core::record::{Record, SCHEDULE_TOPIC, TIMER_TOPIC};
use skylark_core::time::Now;
use skylark_core::wire::names::{DRAIN_TOPIC, READER_GROUP};
use skylark_core::wire::reply::Refusal;
use skylark_store::consume_queue::TopicKey;
use skylark_store::{ReadResult, Store};

/// The number of record bytes that one export examines.
const EXPORT_BYTES: usize = 1 << 20;

impl<S: Store> Broker<S> {
    /// Records the positions of the readers that wait for messages.
    pub(crate) fn update_read_ends(&mut self) {
        let is_first = self.limits.read_ends.is_none();
        self.limits.read_ends.get_or_insert_default();
        let pulls = self.parked.pulls.take_selected(None, &|pull| {
            matches!(pull.source, Source::Queue(..)) && (is_first || pull.group == READER_GROUP)
        });
        self.wake_pulls(self.now, pulls);
    }

    /// Returns the numbers of pending delay-level and timer messages. The second is an estimate, which is 0 only if no
    /// timer message is pending.
    pub(crate) fn count_deferred(&mut self) -> (u64, Option<u64>) {
        let mut levels = 0;
        let mut timers = Some(0);
        for queue in self.deferred_queues(SCHEDULE_TOPIC) {
            let visible = self.log.queues().bounds(queue.0, queue.1).max;
            levels += self.log.queues().next_offset(queue.0, queue.1) - self.first_undelivered(queue, 0).min(visible);
        }
        for queue in self.deferred_queues(TIMER_TOPIC) {
            let end = self.log.queues().next_offset(queue.0, queue.1);
            let unchecked = end.saturating_sub(self.first_undelivered(queue, 0));
            let timer = &self.deferred.timer;
            timers = (unchecked == 0 || timer.has_enqueued(0)).then(|| unchecked.min(timer.pending(end).max(1)));
        }
        (levels, timers)
    }

    /// Carries the next delay-level and timer messages to the drain topic.
    pub(crate) fn export_deferred(&mut self, now: Now) -> Result<(), Refusal> {
        let mut bytes = 0;
        for queue in self.deferred_queues(SCHEDULE_TOPIC).chain(self.deferred_queues(TIMER_TOPIC)) {
            while let offset = self.first_undelivered(queue, 0)
                && offset < self.log.queues().bounds(queue.0, queue.1).max
                && bytes < EXPORT_BYTES
            {
                match self.export_message(now, queue, offset) {
                    Ok(size) => bytes += size,
                    Err(PutError::WouldBlock) => break,
                    Err(PutError::Refused(refusal)) => return Err(refusal),
                }
                if Some(queue.0) == self.deferred.timer.topic {
                    self.retention.timer_end = offset + 1;
                } else {
                    self.deferred.levels.advance(queue.1 as usize, offset);
                }
            }
        }
        Ok(())
    }

    /// Carries one message unless it is finished, and returns its size.
    fn export_message(&mut self, now: Now, queue: (TopicKey, u32), offset: QueueOffset) -> Result<usize, PutError> {
        let unit = self.read_cq_unit(queue, offset).map_err(|_| PutError::WouldBlock)?;
        let slice = match (unit.size > 0).then(|| self.log.read(unit.at, unit.size as usize)) {
            Some(ReadResult::Ready(slice)) => Some(slice),
            Some(ReadResult::Missing(missing)) => {
                self.load(missing);
                return Err(PutError::WouldBlock);
            }
            Some(ReadResult::Corrupt) => None,
            Some(ReadResult::Trimmed) | None => return Ok(1),
        };
        let Some(Ok((record, _))) = slice.as_ref().map(|slice| Record::parse(slice.as_ref())) else {
            self.skip_undeliverable(unit.at);
            return Ok(1);
        };
        if record.topic == TIMER_TOPIC {
            let timer = &self.deferred.timer;
            match timer.pending_until(now.wall.0, &record, &self.deferred.progress) {
                // The timer wheel handles a message that is due.
                Some(at) if at <= now.wall.0 || !timer.has_enqueued(offset) => return Err(PutError::WouldBlock),
                // The tool applies the recall requests.
                Some(_) if properties::get(record.properties, TIMER_DEL_UNIQKEY).is_none() => {}
                _ => return Ok(record.size()),
            }
        }
        self.carry(now, &record, unit.tags, DRAIN_TOPIC)?;
        Ok(record.size())
    }

    fn deferred_queues(&self, topic: &str) -> impl Iterator<Item = (TopicKey, u32)> + use<S> {
        let topic = self.log.queues().topic_key(topic).map(|key| (key, self.log.queues().queue_count(key)));
        topic.into_iter().flat_map(|(key, count)| (0..count).map(move |id| (key, id)))
    }
}
