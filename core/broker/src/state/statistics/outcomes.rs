//! Counts each consumer group's deliveries and failed deliveries, in total and by topic, and keeps its latest errors.

use alloc::collections::VecDeque;

use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::wire::body::activity::{DeliveryError, GroupActivity, TopicActivity};
use skylark_store::consume_queue::TopicKey;

/// Maximum number of groups, and of topics and errors in all groups (SEC-10).
const MAX_GROUPS: usize = 20_000;
const MAX_TOPICS: usize = 60_000;
const MAX_ERRORS: usize = 4096;
const ERRORS_PER_GROUP: usize = 3;
/// The number of 10 s intervals that count as recent.
const RECENT_INTERVALS: u64 = 4;
/// In a quiet group, older intervals count too until they have this many deliveries or failures.
const MIN_DELIVERIES: u64 = 12;
const MIN_FAILURES: u64 = 3;
/// The number of intervals for which failures count although the group has no consumer or no waiting retry.
const SETTLED_INTERVALS: u64 = 6;
/// The number of intervals for which the attempts of one message count.
const ATTEMPT_INTERVALS: u64 = 60;

#[derive(Debug, Default)]
pub struct Outcomes {
    groups: OrdMap<String, GroupOutcomes>,
    topics: usize,
    errors: usize,
    interval: u64,
}

#[derive(Debug, Default)]
struct GroupOutcomes {
    all: OutcomeWindow,
    topics: OrdMap<TopicKey, OutcomeWindow>,
    failures: u64,
    errors: Vec<DeliveryError>,
}

#[derive(Debug, Default)]
struct OutcomeWindow {
    /// The latest intervals with a delivery or a failure, newest first.
    intervals: VecDeque<Interval>,
    /// The highest recent number of one message's failures, and its interval.
    attempts: (u64, u64),
}

#[derive(Debug, Default)]
struct Interval {
    number: u64,
    deliveries: u64,
    failures: u64,
}

impl OutcomeWindow {
    fn add(&mut self, number: u64, deliveries: u64, failures: u64) {
        if self.intervals.front().is_none_or(|latest| latest.number != number) {
            self.intervals.truncate(SETTLED_INTERVALS as usize);
            self.intervals.push_front(Interval { number, ..Interval::default() });
        }
        self.intervals[0].deliveries += deliveries;
        self.intervals[0].failures += failures;
    }

    /// Returns the recent deliveries and failures, as of the interval `now`.
    fn recent(&self, now: u64, activity: &GroupActivity) -> (u64, u64) {
        let mut deliveries = 0;
        let mut failures = 0;
        for interval in &self.intervals {
            let age = now - interval.number;
            if age >= RECENT_INTERVALS && (deliveries >= MIN_DELIVERIES || failures >= MIN_FAILURES)
                || age >= SETTLED_INTERVALS && (activity.retrying == Some(0) || activity.consumers == 0)
            {
                break;
            }
            deliveries += interval.deliveries;
            failures += interval.failures;
        }
        // A consumer that retries by itself fails more often than the broker delivers.
        (deliveries.max(failures), failures)
    }

    fn attempts(&self, now: u64) -> u64 {
        if now - self.attempts.1 < ATTEMPT_INTERVALS { self.attempts.0 } else { 0 }
    }
}

impl Outcomes {
    pub fn next_interval(&mut self) {
        self.interval += 1;
    }

    pub fn record(&mut self, name: &str, topic: Option<TopicKey>, deliveries: u64, error: Option<DeliveryError>) {
        if !self.groups.contains_key(name) && self.groups.len() < MAX_GROUPS {
            self.groups.insert(name.into(), GroupOutcomes::default());
        }
        let Some(group) = self.groups.get_mut(name) else { return };
        let failures = error.is_some().into();
        group.all.add(self.interval, deliveries, failures);
        if let Some(topic) = topic.filter(|topic| self.topics < MAX_TOPICS || group.topics.contains_key(topic)) {
            let window = group.topics.entry(topic).or_default();
            self.topics += usize::from(window.intervals.is_empty());
            window.add(self.interval, deliveries, failures);
        }
        let Some(error) = error else { return };
        group.failures += 1;
        self.errors -= group.errors.len();
        group.errors.retain(|old| (&old.cause, &old.text) != (&error.cause, &error.text));
        group.errors.insert(0, error);
        group.errors.truncate(ERRORS_PER_GROUP.min(MAX_ERRORS - self.errors));
        self.errors += group.errors.len();
    }

    pub fn record_attempts(&mut self, group: &str, topic: TopicKey, attempts: u64) {
        let window = self.groups.get_mut(group).and_then(|group| group.topics.get_mut(&topic));
        if let Some(window) = window.filter(|window| attempts >= window.attempts(self.interval)) {
            window.attempts = (attempts, self.interval);
        }
    }

    pub fn remove(&mut self, group: &str) {
        if let Some(group) = self.groups.remove(group) {
            self.errors -= group.errors.len();
            self.topics -= group.topics.len();
        }
    }

    /// Adds the counts and errors to an activity that has its numbers of consumers and waiting retries.
    pub fn describe(&self, activity: &mut GroupActivity) {
        let group = self.groups.get(&activity.group);
        activity.failures = Some(group.map_or(0, |group| group.failures));
        let Some(group) = group else { return };
        activity.errors.clone_from(&group.errors);
        (activity.recent_deliveries, activity.recent_failures) = group.all.recent(self.interval, activity);
    }

    /// Adds the counts of one of the topics of `activity`.
    pub fn describe_topic(&self, activity: &GroupActivity, key: TopicKey, topic: &mut TopicActivity) {
        if let Some(window) = self.groups.get(&activity.group).and_then(|group| group.topics.get(&key)) {
            (topic.recent_deliveries, topic.recent_failures) = window.recent(self.interval, activity);
            topic.attempts = window.attempts(self.interval);
        }
    }
}
