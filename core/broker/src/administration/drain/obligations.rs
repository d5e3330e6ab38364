//! Counts what a master still has to deliver. The tools add dead letters and edges.
//!
//! Invariant: the counts include records that are not visible yet, so a message that changes queues is never missed.

use crate::Broker;
use crate::state::source::Source;
use crate::state::tables::group_attributes::bound_topic;
use crate::state::tables::topics::{DLQ, RETRY, Topic};
use skylark_core::ids::QueueOffset;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::prelude::*;
use skylark_core::wire::body::drain::{DRAIN_GROUP, GroupPosition, Obligation, ObligationKind as Kind};
use skylark_core::wire::names::{DRAIN_TOPIC, RESEND_LOG, is_system_group};
use skylark_store::Store;

impl<S: Store> Broker<S> {
    pub(super) fn obligations(&mut self, other_readers: &[GroupPosition]) -> Vec<Obligation> {
        self.update_read_ends();
        let (levels, timers) = self.count_deferred();
        let transactions = &self.deferred.transactions;
        let open = transactions.next_op_to_replay().is_none().then(|| {
            let end = transactions.half_topic().map_or(0, |key| self.log.queues().next_offset(key, 0));
            transactions.open_and_gaps(end).0
        });
        let deferred = [
            (Kind::DelayLevels, Some(levels)),
            (Kind::Timers, timers),
            (Kind::InTransit, Some(self.count_in_transit())),
            (Kind::Transactions, open),
        ];
        let mut all = Vec::from(deferred.map(|(kind, count)| Obligation::new(kind, "", "", count)));
        let mut readers: OrdMap<&str, Vec<&str>> = OrdMap::new();
        for reader in other_readers {
            readers.entry(&reader.topic).or_default().push(&reader.group);
        }
        for topic in self.tables.topics.after(None) {
            let name = &*topic.config.name;
            if !self.is_system_topic(name) && !name.starts_with(DLQ) && name != RESEND_LOG {
                self.count_topic(topic, readers.remove(name).unwrap_or_default(), &mut all);
            }
        }
        // Light queues without a parent do not move.
        for group in self.tables.offsets.groups() {
            let backlog = self.tables.offsets.light.backlog(group, "");
            all.extend(backlog.map(|it| Obligation::new(Kind::Backlog, "", group, Some(it.lag))));
        }
        all.retain(|obligation| obligation.count != Some(0));
        all
    }

    fn count_topic(&self, topic: &Topic, other_readers: Vec<&str>, all: &mut Vec<Obligation>) {
        let name = &*topic.config.name;
        let offsets = &self.tables.offsets;
        let mut add = |kind, group: &str, count| {
            let is_ordered = self.clients.locks.has_any(self.now.mono, group);
            all.push(Obligation { is_ordered, ..Obligation::new(kind, name, group, Some(count)) });
        };
        if !self.is_lite_elsewhere(name) {
            add(Kind::LiteTopics, "", self.log.light_count(Some(name)) as u64);
            for group in offsets.groups_of_topic(name) {
                let progress = self.lite_progress(group, name).unwrap_or_default();
                add(Kind::LiteBacklog, group, progress.lag.saturating_sub(progress.in_flight));
                add(Kind::InFlight, group, progress.in_flight);
            }
        }
        let mut groups = OrdSet::from_iter(other_readers);
        groups.extend(offsets.groups_of_topic(name).filter(|group| offsets.queue_offsets(group, name).is_some()));
        groups.extend(self.retry_group_without_offset(name));
        groups.extend(self.holders(name));
        for (group, members) in self.clients.groups.all_consumers() {
            if members.is_broadcasting() {
                groups.remove(group);
            } else if members.subscription(name).is_some() {
                groups.insert(group);
            }
        }
        groups.retain(|it| !is_system_group(it) && self.tables.groups.get(it).and_then(bound_topic) != Some(name));
        let is_retry = name.starts_with(RETRY);
        if groups.is_empty() && !is_retry && !topic.policy.is_lite() && name != "RMQ_SYS_TRACE_TOPIC" {
            add(Kind::Unread, "", self.count_unread(topic));
        }
        for group in groups {
            let mut count = 0;
            let mut in_flight = 0;
            let mut unclaimed = 0;
            for (id, end) in self.queue_ends(topic) {
                let from = self.claimed_from(group, &Source::Queue(topic.key, id)).min(end);
                count += end - from - offsets.acknowledged_in(group, name, id, from as i64..end as i64) as u64;
                in_flight += offsets.in_flight_stats(group, name, id).map_or(0, |(count, _)| count as u64);
                unclaimed += offsets.count_unclaimed(&(group.into(), name.into(), id), i64::MAX);
            }
            let kind = if self.has_hold(group, name) { Kind::Held } else { Kind::Backlog };
            add(if is_retry { Kind::Retries } else { kind }, group, count.saturating_sub(in_flight));
            add(Kind::InFlight, group, in_flight.saturating_sub(unclaimed));
            add(Kind::Unclaimed, group, unclaimed);
        }
    }

    pub(super) fn count_in_transit(&self) -> u64 {
        self.tables.topics.get(DRAIN_TOPIC).map_or(0, |topic| self.count_unread(topic))
    }

    fn count_unread(&self, topic: &Topic) -> u64 {
        self.queue_ends(topic).map(|(id, end)| end.saturating_sub(self.first_unread(topic, id))).sum()
    }

    /// Returns the first offset that no reader has passed and no drain has moved.
    pub(super) fn first_unread(&self, Topic { config, key, .. }: &Topic, id: u32) -> QueueOffset {
        let moved = self.tables.offsets.get(DRAIN_GROUP, &config.name, id).unwrap_or(0) as u64;
        if config.name == DRAIN_TOPIC { moved } else { moved.max(self.claimed_from("", &Source::Queue(*key, id))) }
    }

    /// Returns the ID and the end of each configured queue.
    pub(super) fn queue_ends(&self, Topic { config, key, .. }: &Topic) -> impl Iterator<Item = (u32, QueueOffset)> {
        let count = self.log.queues().queue_count(*key).min(config.read_queues.max(config.write_queues) as u32);
        (0..count).map(|id| (id, self.log.queues().next_offset(*key, id)))
    }
}
