//! Applies a topic's `reserve.time` to reads. Messages that are older stay in the log, but the queue's minimum offset
//! moves past them. It does not move past a held message.

use alloc::vec::Vec;

use crate::{Broker, HandlerResult};
use skylark_core::ids::{Call, QueueOffset};
use skylark_core::record::Record;
use skylark_core::wire::body::losses::LossCause;
use skylark_store::consume_queue::{OffsetRange, TopicKey};
use skylark_store::{CacheMiss, Store};

impl<S: Store> Broker<S> {
    /// Returns whether a record is older than its topic's `reserve.time` and not held.
    pub(crate) fn is_past_reserve_time(&self, record: &Record<'_>) -> bool {
        let topics = &self.tables.topics;
        let cutoff = topics.get(record.topic).and_then(|topic| topics.cutoff(topic.key, self.now.wall));
        cutoff.is_some_and(|cutoff| record.stored_at < cutoff) && !self.is_record_held(record)
    }

    /// Returns the offsets of a queue that are served.
    pub(crate) fn served_bounds(&mut self, topic: TopicKey, queue_id: u32) -> Result<OffsetRange, CacheMiss> {
        let bounds = self.log.queues().bounds(topic, queue_id);
        let cutoff = self.tables.topics.cutoff(topic, self.now.wall);
        let Some(cutoff) = cutoff.filter(|_| bounds.min < bounds.max) else { return Ok(bounds) };
        let held = self.held_from(topic, queue_id).unwrap_or(QueueOffset::MAX);
        let search = self.expiry.searches.entry((topic, queue_id)).or_default();
        let min = search.run(bounds, cutoff, &|offset| self.log.stored_at(topic, queue_id, offset))?.min(held);
        let reported = core::mem::replace(&mut search.reported, min);
        self.report_uncommitted(LossCause::Expiry, (topic, queue_id), reported.max(bounds.min)..min);
        Ok(OffsetRange { min, ..bounds })
    }

    /// Returns the bounds for a read at `offset`. If the message at `offset` is served, the minimum may be out of date.
    /// A consumer that keeps up therefore never waits for the old part of the queue to be loaded.
    pub(crate) fn bounds_for_read(
        &mut self,
        topic: TopicKey,
        queue_id: u32,
        offset: i64,
    ) -> Result<OffsetRange, CacheMiss> {
        let known = self.known_bounds(topic, queue_id);
        let Some(cutoff) = self.tables.topics.cutoff(topic, self.now.wall) else { return Ok(known) };
        let offset = offset.max(0) as u64;
        let is_served = offset >= known.max
            || offset > known.min && self.log.stored_at(topic, queue_id, offset)?.is_some_and(|at| at >= cutoff);
        if is_served { Ok(known) } else { self.served_bounds(topic, queue_id) }
    }

    /// Returns the offsets of a queue that are served, as of the last search. Never reads the log.
    pub(crate) fn known_bounds(&self, topic: TopicKey, queue_id: u32) -> OffsetRange {
        let OffsetRange { min, max } = self.log.queues().bounds(topic, queue_id);
        OffsetRange { min: min.max(self.expired_end(topic, queue_id).min(max)), max }
    }

    /// Returns an offset below which all messages of a queue are known to be past `reserve.time`. They do not count as
    /// lag.
    pub(crate) fn expired_end(&self, topic: TopicKey, queue_id: u32) -> QueueOffset {
        let end = self.expiry.expired_end(&self.tables.topics, self.now.wall, (topic, queue_id));
        if end == 0 { 0 } else { self.held_from(topic, queue_id).map_or(end, |held| end.min(held)) }
    }

    /// Brings [`Self::known_bounds`] up to date for a queue. After a cache miss, starts a prefetch and returns `false`.
    pub(crate) fn refresh_bounds(&mut self, topic: TopicKey, queue_id: u32) -> bool {
        self.served_bounds(topic, queue_id).map_err(|missing| self.load_ahead(missing)).is_ok()
    }

    /// Runs `handler` once [`Self::known_bounds`] is up to date for all queues of the topics that `includes` selects.
    pub(crate) fn with_current_bounds(
        &mut self,
        call: Call,
        includes: &dyn Fn(&str) -> bool,
        handler: impl FnOnce(&mut Self) -> HandlerResult<S::LogSlice> + Send + 'static,
    ) -> HandlerResult<S::LogSlice> {
        let queues = self.log.queues();
        let topics = self.tables.topics.with_reserve_time(TopicKey(0)).filter(|key| includes(queues.topic_name(*key)));
        let pending = topics.flat_map(|key| (0..queues.queue_count(key)).map(move |id| (key, id))).collect();
        self.search_pending(call, pending, handler)
    }

    fn search_pending(
        &mut self,
        call: Call,
        mut pending: Vec<(TopicKey, u32)>,
        handler: impl FnOnce(&mut Self) -> HandlerResult<S::LogSlice> + Send + 'static,
    ) -> HandlerResult<S::LogSlice> {
        while let Some((topic, queue_id)) = pending.last().copied() {
            if let Err(missing) = self.served_bounds(topic, queue_id) {
                self.park_load(missing, call, move |broker, _, _| broker.search_pending(call, pending, handler));
                return Ok(None);
            }
            pending.pop();
        }
        handler(self)
    }
}
