//! Remembers when, from where and with which filter each group has read each topic. Diagnoses depend on this, and so
//! does `clients::readers` after a restart.
//!
//! A row of [`READER_GROUP`] states that its topic has had a reader whose offsets the broker does not store.

use super::ConsumerOffsets;
use super::in_flight::GroupQueue;
use crate::state::clients::filter::FilterText;
use crate::state::tables::change_set::ChangeSet;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::time::Unix;
use skylark_core::wire::body::activity::SavedSubscription;
use skylark_core::wire::names::{READER_GROUP, is_system_group};

const MAX_SUBSCRIPTIONS: usize = 20_000;
/// The number of a topic's queues for which a subscription has offsets.
pub const MAX_QUEUES: u32 = 128;
const MAX_FILTER_BYTES: usize = 1024;
/// Maximum total length of the saved filters of a shared subscription.
const MAX_SHARED_BYTES: usize = 4096;
const USE_PRECISION_MS: u64 = 3_600_000;
const UNDECIDED: i64 = -1;

#[derive(Clone, Debug, Default)]
pub struct Subscriptions {
    /// By group and topic.
    table: OrdMap<String, OrdMap<String, SavedSubscription>>,
    count: usize,
    pub changes: ChangeSet<(String, String)>,
}

impl Subscriptions {
    pub fn get(&self, group: &str, topic: &str) -> Option<&SavedSubscription> {
        self.table.get(group)?.get(topic)
    }

    pub fn iter(&self) -> impl Iterator<Item = &SavedSubscription> {
        self.table.values().flat_map(OrdMap::values)
    }

    /// Returns whether a message below a group's committed offset precedes the group's start. A group that has not read
    /// the queue yet starts at its committed offset.
    pub fn is_before_start(&self, (group, topic, id): &GroupQueue, offset: i64) -> bool {
        let start = self.get(group, topic).and_then(|row| row.starts.get(*id as usize));
        start.is_some_and(|start| *start == UNDECIDED || offset < *start)
    }

    /// Removes the subscriptions of one group or of all, to one topic or to all.
    pub(super) fn remove(&mut self, group: Option<&str>, topic: Option<&str>) {
        let mut retain = |topics: &mut OrdMap<String, SavedSubscription>| {
            self.count -= topics.len();
            topics.retain(|name, _| topic.is_some_and(|topic| topic != name));
            self.count += topics.len();
            !topics.is_empty()
        };
        match group {
            None => self.table.retain(|_, topics| retain(topics)),
            Some(READER_GROUP) => {}
            Some(group) => {
                if self.table.get_mut(group).is_some_and(|topics| !retain(topics)) {
                    self.table.remove(group);
                }
            }
        }
    }
}

impl ConsumerOffsets {
    pub fn put_subscription(&mut self, mut row: SavedSubscription) {
        let all = &mut self.subscriptions;
        if all.count >= MAX_SUBSCRIPTIONS && row.group != READER_GROUP && all.get(&row.group, &row.topic).is_none() {
            return;
        }
        for offsets in [&mut row.starts, &mut row.filter_from] {
            while offsets.pop_if(|offset| *offset == 0).is_some() {}
        }
        all.changes.mark(|| (row.group.clone(), row.topic.clone()));
        all.count +=
            usize::from(all.table.entry(row.group.clone()).or_default().insert(row.topic.clone(), row).is_none());
        self.dirty = true;
    }

    /// Returns whether a topic has had a broadcast reader, or a group whose offsets were removed.
    pub fn has_had_reader(&self, topic: &str) -> bool {
        self.subscriptions.get(READER_GROUP, topic).is_some()
    }

    pub fn record_reader(&mut self, topic: &str) {
        if !self.has_had_reader(topic) {
            self.put_subscription(self.subscription_or_new(Unix(0), READER_GROUP, topic));
        }
    }

    /// Remembers that `group` has read its topics, or only one of them, before its offsets there are removed.
    pub(super) fn record_former_reader(&mut self, group: &str, only: Option<&str>) {
        let topics = self.topics(group).into_iter().filter(|topic| only.is_none_or(|only| only == *topic));
        for topic in topics.filter(|_| !is_system_group(group)).map(String::from).collect::<Vec<_>>() {
            self.record_reader(&topic);
        }
    }

    /// Returns a copy of a subscription, or a new one that was last used at `at`.
    pub fn subscription_or_new(&self, at: Unix, group: &str, topic: &str) -> SavedSubscription {
        let new = || SavedSubscription {
            group: group.into(),
            topic: topic.into(),
            used_at: at.0,
            ..SavedSubscription::default()
        };
        self.subscriptions.get(group, topic).cloned().unwrap_or_else(new)
    }

    /// Returns the saved filters of a group whose members read a topic with different ones.
    pub fn shared_filters(&self, group: &str, topic: &str) -> &[String] {
        self.subscriptions.get(group, topic).and_then(|row| row.shared.as_deref()).unwrap_or_default()
    }

    pub fn set_shared_filters<'a>(
        &mut self,
        now: Unix,
        (group, topic): (&str, &str),
        filters: impl Iterator<Item = FilterText<'a>>,
    ) {
        let mut bytes = 0;
        let mut shared: Vec<String> = filters.map(|filter| format!("{}:{}", filter.kind(), filter.text)).collect();
        shared.retain(|text| {
            bytes += text.len();
            bytes <= MAX_SHARED_BYTES
        });
        if shared != self.shared_filters(group, topic) {
            let shared = Some(shared).filter(|shared| !shared.is_empty());
            self.put_subscription(SavedSubscription { shared, ..self.subscription_or_new(now, group, topic) });
        }
    }

    /// Records that the unclaimed messages of a group in a topic are jobs.
    pub fn record_worker(&mut self, now: Unix, group: &str, topic: &str) {
        if self.subscriptions.get(group, topic).is_none_or(|row| row.has_workers.is_none()) {
            self.put_subscription(SavedSubscription {
                has_workers: Some(true),
                ..self.subscription_or_new(now, group, topic)
            });
        }
    }

    /// Records that a group reads a topic with a filter, or with several if `filter` is `None`.
    pub fn record_use(&mut self, now: Unix, (group, topic): (&str, &str), filter: Option<FilterText<'_>>) {
        let is_sql = filter.is_some_and(|filter| filter.is_sql);
        let filter = filter.map(|filter| filter.text).filter(|text| text.len() <= MAX_FILTER_BYTES);
        let has_filter = |row: &SavedSubscription| (row.is_sql, row.filter.as_deref()) == (is_sql, filter);
        let is_current = |row: &SavedSubscription| has_filter(row) && row.used_at.abs_diff(now.0) < USE_PRECISION_MS;
        if self.subscriptions.get(group, topic).map_or(self.subscriptions.count >= MAX_SUBSCRIPTIONS, is_current) {
            return;
        }
        let mut row = SavedSubscription { used_at: now.0, ..self.subscription_or_new(now, group, topic) };
        if !has_filter(&row) {
            let from: Vec<_> = (0..MAX_QUEUES).map(|id| self.fetched(group, topic, id)).collect();
            row.is_sql = is_sql;
            row.filter = filter.map(String::from);
            row.filter_from = from;
        }
        self.put_subscription(row);
    }

    /// Returns the offset after the last message that a group is known to have fetched.
    pub fn fetched(&self, group: &str, topic: &str, id: u32) -> i64 {
        let popped = self.in_flight_stats(group, topic, id).map(|(_, next)| next);
        popped.or(self.pull_offset(group, topic, id)).max(self.get(group, topic, id)).unwrap_or(0)
    }

    /// Records that a consumer has found no committed offset, so that its next read is the group's start.
    pub fn expect_start(&mut self, now: Unix, group: &str, topic: &str, id: u32) {
        if id < MAX_QUEUES && self.pull_offset(group, topic, id).is_none() {
            let mut row = self.subscription_or_new(now, group, topic);
            row.starts.resize(row.starts.len().max(id as usize + 1), 0);
            row.starts[id as usize] = UNDECIDED;
            self.put_subscription(row);
        }
    }

    /// Records that a group reads a queue from `offset`.
    pub fn record_start(&mut self, group: &str, topic: &str, id: u32, offset: i64) {
        let moves = |start: &i64| *start == UNDECIDED || *start > offset.max(0);
        let row = self.subscriptions.get(group, topic).filter(|row| row.starts.get(id as usize).is_some_and(moves));
        if let Some(mut row) = row.cloned() {
            row.starts[id as usize] = offset.max(0);
            self.put_subscription(row);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_message_precedes_the_start_before_and_after_the_first_read() {
        let mut offsets = ConsumerOffsets::default();
        let queue: GroupQueue = ("G".into(), "T".into(), 0);
        offsets.commit("G", "T", 0, 5);
        assert!(!offsets.subscriptions.is_before_start(&queue, 4));
        offsets.expect_start(Unix(0), "G", "T", 0);
        assert!(offsets.subscriptions.is_before_start(&queue, 4));
        offsets.record_start("G", "T", 0, 5);
        assert!(offsets.subscriptions.is_before_start(&queue, 4));
        assert!(!offsets.subscriptions.is_before_start(&queue, 5));
    }
}
