//! Decides which stored messages are readable. Those of a deleted topic, and those older than their topic's `reserve.time`,
//! stay in the log, but the queue's minimum offset moves past them. Age does not move it past a held message.

use skylark_core::ids::{Call, QueueOffset};
use skylark_core::prelude::*;
use skylark_core::record::Record;
use skylark_core::time::Unix;
use skylark_core::wire::body::losses::LossCause;
use skylark_core::wire::light::LiteTopic;
use skylark_core::wire::names::{BROKER_ONLY, RETRY_PREFIX};
use skylark_store::consume_queue::{CqUnit, OffsetRange, TopicKey};
use skylark_store::light::LightState;
use skylark_store::{CacheMiss, Store};

use crate::state::source::Source;
use crate::{Broker, HandlerResult};

impl<S: Store> Broker<S> {
    /// Returns whether clients may read a record (SEC-4). Every read by position, and every read of a queue that mixes
    /// topics, asks this. The bounds of any other queue exclude the same records.
    pub(crate) fn is_readable(&self, record: &Record<'_>) -> bool {
        !self.is_deleted(record) && !self.is_past_reserve_time(record)
    }

    pub(crate) fn is_deleted(&self, record: &Record<'_>) -> bool {
        let deleted = &self.tables.deleted;
        deleted.len() > 0 && record.is_deleted(&|topic, at| deleted.was_deleted_after(topic, at))
    }

    /// Returns whether a queue can hold retries or deferred messages of a deleted topic, which its bounds do not exclude.
    pub(crate) fn may_mix_deleted_topics(&self, source: &Source) -> bool {
        let is_mixed = |topic: &str| topic.starts_with(RETRY_PREFIX) || BROKER_ONLY.contains(&topic);
        self.tables.deleted.len() > 0 && is_mixed(source.topic_name(self.log.queues()))
    }

    /// Returns whether a record is older than its topic's `reserve.time` and not held.
    fn is_past_reserve_time(&self, record: &Record<'_>) -> bool {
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

    /// Returns the state of a light queue, or `None` if the queue does not exist or has expired.
    pub(crate) fn live_light_state(&self, name: &str) -> Option<LightState> {
        self.log.light_state(name).filter(|state| !self.is_light_expired(name, *state, self.now.wall))
    }

    /// Returns whether a light queue is a lite topic whose newest message is older than `lite.topic.expiration`, and
    /// that has no held message.
    pub(crate) fn is_light_expired(&self, name: &str, state: LightState, now: Unix) -> bool {
        let idle_ms = now.0.saturating_sub(state.last_stored.0);
        // The shortest expiration is a minute, so a queue in active use needs no lookups.
        idle_ms > 60_000
            && LiteTopic::from_queue(name)
                .and_then(|lite| self.tables.topics.get(lite.parent))
                .and_then(|it| Some((it.policy.lite_expiration_ms?, now.0.saturating_sub(it.policy.arrived_at))))
                .is_some_and(|(expiration_ms, since_arrival_ms)| idle_ms.min(since_arrival_ms) > expiration_ms)
            && !self.log.has_invisible_light(name)
            // The newer messages of an incoming lite topic may not have arrived yet.
            && LiteTopic::from_queue(name).is_none_or(|lite| !self.is_lite_elsewhere(lite.parent))
            && self.light_held_from(name).is_none_or(|held| held >= state.max)
    }

    /// Returns whether a light queue without a parent topic has no message left, which ends it. A replica that has skipped
    /// part of the log can have an outdated end for such a queue, and must continue from the floor instead (ORD-1).
    pub(crate) fn is_light_emptied(&self, name: &str) -> bool {
        skylark_core::wire::light::is_dispatch_name(name)
            && self.log.last_light_entry(name).is_some_and(|(at, _)| at < self.log.start())
            && self.log.kept_light_range(name).is_none()
    }

    /// Returns the offset at which a new consumer group starts in a queue. This is the offset of the queue's first
    /// message since the topic was created or recreated.
    ///
    /// Returns `None` if that message has expired or is more than `hot_bytes` from the end of the log. The consumer
    /// then chooses where to start.
    pub(crate) fn initial_offset(&self, topic: TopicKey, queue_id: u32) -> Result<Option<i64>, CacheMiss> {
        let first = self.tables.deleted.first_offset(self.log.queues().topic_name(topic), queue_id);
        let OffsetRange { min, max } = self.known_bounds(topic, queue_id);
        if (min..max).contains(&first) {
            let is_near = |unit: &CqUnit| unit.size > 0 && self.log.end().0 - unit.at.0 <= self.config.hot_bytes;
            let unit = self.log.queues().unit(topic, queue_id, first)?;
            return Ok(unit.as_ref().is_some_and(is_near).then_some(first as i64));
        }
        Ok((min <= first).then_some(first as i64))
    }
}
