//! The lag and the consumption of each consumer group, updated one (group, topic) pair at a time.
//!
//! The state has one entry per committed offset, so `maxOffsets` limits it.

use alloc::sync::Arc;

use super::TopList;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;

/// A consumer group's share of a sample.
#[derive(Clone, Debug)]
pub struct GroupSample {
    pub name: Arc<str>,
    pub lag: u64,
    /// Number of messages that the group committed or acknowledged in the interval.
    pub consumed: u64,
}

/// All consumer groups at the end of an interval.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    pub total_lag: u64,
    /// The groups with the highest sum of lag and consumed messages.
    pub top: Box<[GroupSample]>,
    pub is_truncated: bool,
}

/// A consumer group's state in one topic, as last measured.
#[derive(Debug, Default)]
struct Pair {
    lag: u64,
    /// The id of each queue that has a committed offset, in ascending order, and the group's position in it.
    positions: Box<[(u32, u64)]>,
    /// Number of messages counted as consumed so far.
    consumed: u64,
    /// The number of the first interval in which progress counts again after an offset reset.
    counts_from: u64,
}

#[derive(Debug, Default)]
struct GroupProgress {
    lag: u64,
    /// Number of messages consumed in this interval.
    consumed: u64,
    topics: OrdMap<String, Pair>,
}

/// The measured state of all consumer groups.
#[derive(Debug, Default)]
pub struct Progress {
    groups: OrdMap<Arc<str>, GroupProgress>,
    /// The number of the interval in progress.
    interval: u64,
    /// The number of the first interval in which progress counts again after a catch-up.
    counts_from: u64,
    /// The previous interval's summary, if it still applies.
    unchanged: Option<Summary>,
}

impl Progress {
    /// Records a group's lag in a topic. `positions` has the id, the group's position and the minimum offset of each
    /// queue with a committed offset. `delivered` is the number of messages that this broker has delivered to the pair.
    pub fn update(&mut self, group: &str, topic: &str, lag: u64, positions: &[(u32, u64, u64)], delivered: u64) {
        self.unchanged = None;
        let (_, group) = self.groups.get_or_insert_entry(group, || (group.into(), GroupProgress::default()));
        let (_, pair) = group.topics.get_or_insert_entry(topic, || (topic.into(), Pair::default()));
        let mut consumed = 0;
        let mut first_commits = 0;
        for (id, position, min) in positions {
            match pair.positions.binary_search_by_key(id, |(id, _)| *id) {
                Ok(at) => consumed += position.saturating_sub(pair.positions[at].1.max(*min)),
                Err(_) => first_commits += position - min,
            }
        }
        // A group may start anywhere in a queue, so its first commit counts only as far as messages were delivered.
        consumed += first_commits.min(delivered.saturating_sub(pair.consumed + consumed));
        if self.interval >= self.counts_from.max(pair.counts_from) {
            group.consumed += consumed;
            pair.consumed += consumed;
        }
        group.lag = group.lag - pair.lag + lag;
        pair.lag = lag;
        pair.positions = positions.iter().map(|(id, position, _)| (*id, *position)).collect();
    }

    /// Removes the (group, topic) pairs for which `exists` returns `false`.
    pub fn retain(&mut self, exists: &dyn Fn(&str, &str) -> bool) {
        self.unchanged = None;
        self.groups.retain(|name, group| {
            group.topics.retain(|topic, _| exists(name, topic));
            group.lag = group.topics.values().map(|pair| pair.lag).sum();
            !group.topics.is_empty()
        });
    }

    /// Ignores a group's progress in a topic for `intervals` intervals, starting with the one in progress.
    pub fn ignore_pair(&mut self, group: &str, topic: &str, intervals: u64) {
        if let Some(pair) = self.groups.get_mut(group).and_then(|group| group.topics.get_mut(topic)) {
            pair.counts_from = pair.counts_from.max(self.interval + intervals);
        }
    }

    /// Ignores the progress of all groups for `intervals` intervals, starting with the one in progress.
    pub fn ignore_all(&mut self, intervals: u64) {
        self.counts_from = self.counts_from.max(self.interval + intervals);
    }

    pub fn is_ignoring_all(&self) -> bool {
        self.interval < self.counts_from
    }

    /// Returns the summary of the interval in progress, and starts the next one.
    pub fn finish_interval(&mut self) -> Summary {
        self.interval += 1;
        if let Some(summary) = &self.unchanged {
            return summary.clone();
        }
        let mut top = TopList::default();
        let mut total_lag = 0;
        let mut is_idle = true;
        for (name, group) in &mut self.groups {
            let lag = group.lag;
            let consumed = core::mem::take(&mut group.consumed);
            total_lag += lag;
            is_idle &= consumed == 0;
            if lag + consumed > 0 {
                top.offer(lag + consumed, || GroupSample { name: Arc::clone(name), lag, consumed });
            }
        }
        let summary = Summary { total_lag, is_truncated: top.is_truncated, top: top.into_items() };
        self.unchanged = is_idle.then(|| summary.clone());
        summary
    }

    /// Returns whether the next summary needs no pass over the groups, unless one of them is updated.
    #[cfg(test)]
    pub fn is_idle(&self) -> bool {
        self.unchanged.is_some()
    }
}
