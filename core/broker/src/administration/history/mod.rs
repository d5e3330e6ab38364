//! The broker's recent history: an hour of traffic and lag samples, and the latest events.
//!
//! Sampling has no timer. The broker's state changes only with its inputs, so the first input after the end of an
//! interval takes that interval's sample before it is handled. A sample visits only the topics and the (group, topic)
//! pairs that have changed. Replicas sample their replicated state, so a new leader has the history from before its
//! election.
//!
//! Invariants:
//! - Sample times are distinct, ascending multiples of the interval, whatever the wall clock does.
//! - Neither an offset reset nor a replica's catch-up counts as traffic.
//! - The history causes no output and no deadline.

mod report;

use skylark_core::output::ServerEvent;
use skylark_core::prelude::*;
use skylark_core::time::{Now, Unix};
use skylark_core::wire::names::is_system_group;
use skylark_store::Store;
use skylark_store::consume_queue::TopicKey;

use crate::Broker;
use crate::state::history::events::EventKind;
use crate::state::history::{Sample, TopList};
use crate::state::tables::topics::RETRY;

impl<S: Store> Broker<S> {
    /// Sets the current time, and samples the intervals that have ended. Every input starts with this call.
    #[inline]
    pub(crate) fn set_time(&mut self, now: Now) {
        self.now = now;
        if self.history.is_due(now.wall) {
            self.take_samples();
        }
    }

    #[cold]
    fn take_samples(&mut self) {
        while let Some(at) = self.history.next_interval_end(self.now.wall) {
            self.take_sample(at);
        }
    }

    fn take_sample(&mut self, at: Unix) {
        let mut topics = TopList::default();
        let mut added = 0;
        for (key, count) in self.history.take_added() {
            let name = self.log.queues().topic_name(key);
            self.tables.offsets.touch_topic(name);
            if self.is_user_topic(name) && count > 0 {
                added += u64::from(count);
                topics.offer(count.into(), || (key, count));
            }
        }
        self.measure_groups();
        let groups = self.history.progress.finish_interval();
        let sample = Sample {
            at,
            added,
            delivered: self.history.take_delivered(self.statistics.delivered()),
            lag: groups.total_lag,
            is_truncated: topics.is_truncated || groups.is_truncated,
            topics: topics.into_items(),
            groups: groups.top,
        };
        // A slave receives the consumer offsets only after it has caught up with the log, and its lag is wrong until then.
        let has_valid_lag = self.replication.master.is_none() || !self.history.saw_old_message;
        self.history.push(sample, has_valid_lag);
    }

    /// Updates the lag and the consumed count of each (group, topic) pair that has changed.
    fn measure_groups(&mut self) {
        for group in &core::mem::take(&mut self.history.partly_subscribed) {
            if self.clients.groups.consumers(group).is_some() {
                self.history.partly_subscribed.insert(group.clone());
            } else {
                self.tables.offsets.touch_group(group);
            }
        }
        let touched = self.tables.offsets.take_touched();
        let offsets = &self.tables.offsets;
        let mut progress = core::mem::take(&mut self.history.progress);
        if touched.is_none() {
            progress.retain(&|group, topic| {
                offsets.queue_offsets(group, topic).is_some() || offsets.light.backlog(group, topic).is_some()
            });
        }
        let mut partly_subscribed = core::mem::take(&mut self.history.partly_subscribed);
        let mut measure = |group: &str, topic: &str| {
            if let Some(lite) = self.lite_progress(group, topic).filter(|_| !is_system_group(group)) {
                let key = self.tables.topics.get(topic).map_or(TopicKey(0), |topic| topic.key);
                let delivered = self.statistics.group_get_total(key, group).count;
                return progress.update(group, topic, lite.lag, &[(0, lite.consumed, 0)], delivered);
            }
            let Some(committed) = offsets.queue_offsets(group, topic).filter(|_| !is_system_group(group)) else {
                return;
            };
            // The lag is the one that `consume_stats` reports. A queue without a committed offset counts in full.
            let entry = self.tables.topics.get(topic);
            let (key, read_queues) = entry.map_or((TopicKey(0), 0), |topic| (topic.key, topic.config.read_queues));
            let queues = self.log.queues();
            let read_queues = read_queues as u32;
            // Messages past the topic's `reserve.time` are not lag.
            let expired = |id| self.expired_end(key, id);
            let unexpired = |id| queues.bounds(key, id).max.saturating_sub(expired(id));
            let mut lag: u64 = (0..read_queues.min(queues.queue_count(key))).map(unexpired).sum();
            let mut positions = Vec::with_capacity(committed.len());
            for (id, offset) in committed.iter().take_while(|(id, _)| **id < read_queues) {
                let in_flight = offsets.in_flight_stats(group, topic, *id);
                let position = in_flight.map_or(*offset, |(count, next)| next - count).max(0) as u64;
                let bounds = queues.bounds(key, *id);
                lag -= position.min(bounds.max).saturating_sub(expired(*id));
                let min = bounds.min.max(expired(*id));
                // Messages that expire unread are not consumed, so the position starts at the oldest retained one.
                positions.push((*id, position.max(min), min));
            }
            let is_subscribed = self
                .clients
                .groups
                .consumers(group)
                .is_none_or(|connected| topic.starts_with(RETRY) || connected.subscription(topic).is_some());
            if !is_subscribed {
                partly_subscribed.insert(group.into());
            }
            let delivered = self.statistics.group_get_total(key, group).count;
            progress.update(group, topic, if is_subscribed { lag } else { 0 }, &positions, delivered);
        };
        if let Some(touched) = touched {
            for (group, topics) in &touched {
                for topic in topics {
                    measure(group, topic);
                }
            }
        } else {
            for group in offsets.groups() {
                for topic in offsets.topics(group) {
                    measure(group, topic);
                }
            }
        }
        self.history.progress = progress;
        self.history.partly_subscribed = partly_subscribed;
    }

    /// Returns the log's next event for the operator, and adds it to the history if it is about the disk's free space.
    pub(crate) fn next_log_event(&mut self) -> Option<ServerEvent> {
        let event = self.log.next_event()?;
        let kind = match event {
            ServerEvent::DiskFull { .. } => EventKind::DiskFull,
            ServerEvent::DiskRecovered { .. } => EventKind::DiskAvailable,
            _ => return Some(event),
        };
        self.history.events.push(self.now.wall, kind, "", "");
        Some(event)
    }
}
