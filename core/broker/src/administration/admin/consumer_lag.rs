//! Reports consumer offsets and lag to admin tools, and compares or clones offsets between consumer groups.

use skylark_core::ids::Call;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::prelude::*;
use skylark_core::time::Now;
use skylark_core::wire::body::consume_stats::{
    TimeSpan, encode_all_consume_stats, encode_correction_offsets, encode_time_spans,
};
use skylark_core::wire::body::consumers::{encode_group_subscription, encode_topic_groups};
use skylark_core::wire::body::{ConsumeOffset, ConsumeStats, encode_topics};
use skylark_core::wire::frame::MAX_FRAME;
use skylark_core::wire::reply::Reply;
use skylark_store::consume_queue::OffsetRange;
use skylark_store::{Store, Table};

use super::store_times::StoreTimes;
use crate::state::clients::groups::ConsumerGroup;
use crate::state::statistics::rate;
use crate::state::tables::topics::{self, RETRY};
use crate::{Broker, HandlerResult};

impl<S: Store> Broker<S> {
    /// Returns a consumer group's offsets in the named topics. If no topic is named, covers every topic in which the
    /// group has offsets or waiting retries.
    pub(crate) fn consume_stats(
        &mut self,
        call: Call,
        group: &str,
        topic: Option<&str>,
        topics: Option<&str>,
    ) -> HandlerResult<S::LogSlice> {
        let named = topic.into_iter().chain(topics.unwrap_or_default().split(';')).filter(|name| !name.is_empty());
        let mut names: Vec<String> = named.map(String::from).collect();
        if names.is_empty() {
            names = self.topics_of_group(group);
            names.extend(self.uncommitted_retry_topic(group));
        }
        let group = String::from(group);
        let selected = names.clone();
        self.with_current_bounds(call, &|topic| selected.iter().any(|name| name == topic), move |broker| {
            broker.with_store_times(call, StoreTimes::default(), move |broker, times| {
                let mut all = ConsumeStats::default();
                for name in &names {
                    let part = broker.topic_consume_stats(times, &group, name);
                    all.queues.extend(part.queues);
                    all.consume_tps += part.consume_tps;
                }
                Ok(Some(Reply::Body(all.encode())))
            })
        })
    }

    fn topic_consume_stats(&mut self, times: &mut StoreTimes, group: &str, topic: &str) -> ConsumeStats {
        let Some((key, queues)) = self.read_queues(topic) else { return ConsumeStats::default() };
        let consume_tps = rate(self.statistics.group_get_window(key, group, self.now.wall));
        if let Some(lite) = self.lite_progress(group, topic) {
            // All lite topics share one row, whose offsets are counters.
            let [consumer, pull, broker] = [0, lite.in_flight, lite.lag].map(|ahead| (lite.consumed + ahead) as i64);
            let last_timestamp = lite.oldest.map_or(0, |at| at.0);
            let offsets = ConsumeOffset { broker, consumer, pull, last_timestamp, ..ConsumeOffset::default() };
            return ConsumeStats { queues: [(self.message_queue(topic, 0), offsets)].into(), consume_tps };
        }
        let mut rows = Vec::with_capacity(queues as usize);
        for id in 0..queues {
            // Admin tools compute the in-flight count as pull offset minus consumer offset, and the lag from the
            // consumer offset. A group in pop mode acks out of order, so report offsets whose difference is its
            // in-flight count.
            let (consumer, pull) = if let Some((count, next)) = self.tables.offsets.in_flight_stats(group, topic, id) {
                (next - count, next)
            } else {
                let consumer = self.tables.offsets.get(group, topic, id).unwrap_or(0);
                // When the group's filter skips messages, the committed offset advances but the pull offset does not.
                // Report a pull offset that is at least the committed offset.
                (
                    consumer,
                    self.tables.offsets.pull_offset(group, topic, id).map_or(consumer, |pulled| pulled.max(consumer)),
                )
            };
            let expired = self.expired_end(key, id) as i64;
            let consumer = consumer.max(expired);
            let pull = pull.max(expired);
            let unclaimed = self.tables.offsets.count_unclaimed(&(group.into(), topic.into(), id), i64::MAX);
            let bounds = self.log.queues().bounds(key, id);
            let offsets = ConsumeOffset {
                broker: bounds.max as i64,
                first: Some(bounds.min as i64).filter(|first| *first > consumer),
                consumer,
                pull,
                last_timestamp: self.store_time(times, key, id, (consumer as u64).checked_sub(1)),
                unclaimed: (unclaimed > 0).then_some(unclaimed as i64),
            };
            rows.push((self.message_queue(topic, id), offsets));
        }
        ConsumeStats { queues: rows, consume_tps }
    }

    /// Returns the offsets and lag of all consumer groups, by topic.
    pub(crate) fn all_consume_stats(&mut self, times: &mut StoreTimes, order: bool) -> HandlerResult<S::LogSlice> {
        let groups: Vec<String> = self.tables.offsets.groups().map(String::from).collect();
        let mut list = Vec::new();
        let mut lag = 0;
        let mut in_flight = 0;
        for group in groups {
            let ordered =
                |name: &String| !order || self.tables.topics.get(name).is_some_and(|topic| topic.config.order);
            let names: Vec<String> = self.topics_of_group(&group).into_iter().filter(ordered).collect();
            let stats: Vec<ConsumeStats> =
                names.iter().map(|name| self.topic_consume_stats(times, &group, name)).collect();
            for (_, offsets) in stats.iter().flat_map(|topic_stats| &topic_stats.queues) {
                lag += offsets.broker - offsets.consumer;
                in_flight += offsets.pull - offsets.consumer;
            }
            list.push((group, stats));
        }
        Ok(Some(Reply::Body(encode_all_consume_stats(&self.advertised_address(), &list, (lag, in_flight)))))
    }

    /// Returns four values for each queue: the store times of the oldest message, the newest message and the last
    /// message that `group` consumed, and the age of the oldest unconsumed message.
    pub(crate) fn consume_time_span(
        &mut self,
        times: &mut StoreTimes,
        topic: &str,
        group: &str,
    ) -> HandlerResult<S::LogSlice> {
        let topic_entry = self.existing_topic(topic)?;
        let key = topic_entry.key;
        let queues = topic_entry.config.write_queues as u32;
        let now = self.now.wall.0;
        if let Some(lite) = self.lite_progress(group, topic) {
            let delay = lite.oldest.map_or(0, |at| now - at.0);
            let span = TimeSpan { queue: self.message_queue(topic, 0), delay, ..TimeSpan::default() };
            return Ok(Some(Reply::Body(encode_time_spans(&[span]))));
        }
        let mut rows = Vec::with_capacity(queues as usize);
        for id in 0..queues {
            let OffsetRange { min, max } = self.known_bounds(key, id);
            let next = (self.tables.offsets.get(group, topic, id).unwrap_or(0) as u64).max(self.expired_end(key, id));
            let first = self.store_time(times, key, id, Some(min));
            let last = self.store_time(times, key, id, max.checked_sub(1));
            let consumed = next.checked_sub(1).map_or(first, |at| self.store_time(times, key, id, Some(at)));
            let next_stored_at = self.store_time(times, key, id, Some(next));
            let delay = if next_stored_at > 0 { now - next_stored_at } else { 0 };
            rows.push(TimeSpan { queue: self.message_queue(topic, id), first, last, consumed, delay });
        }
        Ok(Some(Reply::Body(encode_time_spans(&rows))))
    }

    /// Returns the consumer groups that subscribe to a topic or have offsets in it.
    pub(crate) fn topic_groups(&self, topic: &str) -> HandlerResult<S::LogSlice> {
        let subscribed = self.clients.groups.all_consumers().filter(|(_, group)| group.subscription(topic).is_some());
        let bound = self.tables.groups.lite_groups().filter(|(_, parent)| *parent == topic).map(|(name, _)| name);
        let groups: OrdSet<&str> =
            subscribed.map(|(name, _)| name).chain(bound).chain(self.tables.offsets.groups_of_topic(topic)).collect();
        Ok(Some(Reply::Body(encode_topic_groups(groups))))
    }

    /// Returns the topics that a consumer group subscribes to or has offsets in.
    pub(crate) fn group_topics(&self, group: &str) -> HandlerResult<S::LogSlice> {
        let subscribed = self.clients.groups.consumers(group).into_iter().flat_map(ConsumerGroup::subscriptions);
        let topics: OrdSet<&str> =
            subscribed.map(|subscription| &*subscription.topic).chain(self.tables.offsets.topics(group)).collect();
        Ok(Some(Reply::Body(encode_topics(Some(&self.advertised_address()), topics))))
    }

    /// Returns a consumer group's subscription to a topic. The subscription is absent if the group is offline or does
    /// not subscribe.
    pub(crate) fn group_subscription(&self, group: &str, topic: &str) -> HandlerResult<S::LogSlice> {
        let subscription = self.clients.groups.consumers(group).and_then(|group| group.subscription(topic));
        Ok(Some(Reply::Body(encode_group_subscription(group, topic, subscription))))
    }

    /// Returns the lowest consumer offset in each queue of `topic`, ignoring the consumer groups in the comma-separated
    /// list `filter`.
    ///
    /// If the offset of `group` is higher than that minimum, the result for the queue is `i64::MAX` instead.
    pub(crate) fn correction_offset(&self, filter: &str, group: &str, topic: &str) -> HandlerResult<S::LogSlice> {
        let mut minimums: OrdMap<u32, i64> = OrdMap::new();
        let is_included = |other: &&str| !filter.split(',').any(|name| name.trim() == *other);
        for other in self.tables.offsets.groups_of_topic(topic).filter(is_included) {
            for (id, offset) in self.tables.offsets.queue_offsets(other, topic).into_iter().flatten() {
                let lowest = minimums.entry(*id).or_insert(*offset);
                *lowest = (*lowest).min(*offset);
            }
        }
        let own = self.tables.offsets.queue_offsets(group, topic);
        let corrected = minimums.iter().map(|(id, offset)| {
            let is_ahead = own.and_then(|own| own.get(id)).is_some_and(|own| own > offset);
            (*id, if is_ahead { i64::MAX } else { *offset })
        });
        Ok(Some(Reply::Body(encode_correction_offsets(corrected))))
    }

    /// Copies one consumer group's offsets to another.
    ///
    /// Also creates the target group and its retry topic, because admin tools find groups by their retry topics.
    /// Apache's broker does not create that topic, so its users see an error that the target group does not exist.
    pub(crate) fn clone_offsets(
        &mut self,
        now: Now,
        call: Call,
        (from, to): (&str, &str),
        topic: Option<&str>,
        offline: bool,
    ) -> HandlerResult<S::LogSlice> {
        let queues = self.tables.groups.get_or_create(&self.config, now.wall, to)?.retry_queues.max(1);
        self.ensure_topic(now, &alloc::format!("{RETRY}{to}"), queues)?;
        let connected = self.clients.groups.consumers(from).filter(|_| !offline);
        let requested =
            self.tables.offsets.topics(from).into_iter().filter(|name| topic.is_none_or(|topic| topic == *name));
        let subscribed =
            requested.filter(|name| connected.is_none_or(|connected| connected.subscription(name).is_some()));
        let names: Vec<String> = subscribed
            .filter(|name| self.tables.topics.get(name).is_some() && !name.starts_with(RETRY))
            .map(String::from)
            .collect();
        self.tables.offsets.count_reset();
        for name in names {
            topics::check_name("topic", &name)?;
            let offsets = self.tables.offsets.queue_offsets(from, &name).cloned().unwrap_or_default();
            for (id, offset) in offsets {
                self.tables.offsets.try_commit(self.config.max_offsets, to, &name, id, offset)?;
            }
            self.clone_lite_offsets(from, to, &name)?;
            self.record_offset_reset(to, &name, false);
        }
        self.wait_for_tables(now, call, &[Table::Topics, Table::ConsumerOffsets], false);
        Ok(None)
    }

    /// Returns all consumer offsets in the format of `consumerOffset.json`. Omits those in light queues if the response
    /// would not fit in a frame, so that a slave still gets the others.
    pub(crate) fn all_offsets(&self) -> HandlerResult<S::LogSlice> {
        let mut table = self.tables.offsets.table(self.now, 0);
        let mut body = table.to_file();
        if body.len() > MAX_FRAME - 1024 {
            table.subscriptions.clear();
            body = table.to_file();
        }
        if body.len() > MAX_FRAME - 1024 && !table.light.is_empty() {
            table.light.clear();
            body = table.to_file();
        }
        Ok(Some(Reply::Body(body)))
    }
}
