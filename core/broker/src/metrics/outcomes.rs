//! Counts each consumer group's deliveries and failed deliveries, and keeps its latest errors.

use alloc::collections::VecDeque;

use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::wire::body::activity::{DeliveryError, GroupActivity};

/// Maximum number of groups, and of errors in all groups (SEC-10).
const MAX_GROUPS: usize = 20_000;
const MAX_ERRORS: usize = 4096;
const ERRORS_PER_GROUP: usize = 3;
/// The number of 10 s intervals that count as recent.
const RECENT_INTERVALS: u64 = 4;
/// In a quiet group, older intervals count too until they have this many deliveries or failures.
const MIN_DELIVERIES: u64 = 12;
const MIN_FAILURES: u64 = 3;
/// The number of intervals for which failures count although the group has no consumer or no waiting retry.
const SETTLED_INTERVALS: u64 = 6;

#[derive(Debug, Default)]
pub struct Outcomes {
    groups: OrdMap<String, Group>,
    errors: usize,
    interval: u64,
}

#[derive(Debug, Default)]
struct Group {
    /// The latest intervals with a delivery or a failure, newest first.
    intervals: VecDeque<Interval>,
    failures: u64,
    errors: Vec<DeliveryError>,
}

#[derive(Debug, Default)]
struct Interval {
    number: u64,
    deliveries: u64,
    failures: u64,
}

impl Outcomes {
    pub fn next_interval(&mut self) {
        self.interval += 1;
    }

    pub fn record(&mut self, name: &str, deliveries: u64, error: Option<DeliveryError>) {
        if !self.groups.contains_key(name) && self.groups.len() < MAX_GROUPS {
            self.groups.insert(name.into(), Group::default());
        }
        let Some(group) = self.groups.get_mut(name) else { return };
        if group.intervals.front().is_none_or(|latest| latest.number != self.interval) {
            group.intervals.truncate(SETTLED_INTERVALS as usize);
            group.intervals.push_front(Interval { number: self.interval, ..Interval::default() });
        }
        group.intervals[0].deliveries += deliveries;
        let Some(error) = error else { return };
        group.intervals[0].failures += 1;
        group.failures += 1;
        self.errors -= group.errors.len();
        group.errors.retain(|old| (&old.cause, &old.text) != (&error.cause, &error.text));
        group.errors.insert(0, error);
        group.errors.truncate(ERRORS_PER_GROUP.min(MAX_ERRORS - self.errors));
        self.errors += group.errors.len();
    }

    pub fn remove(&mut self, group: &str) {
        self.errors -= self.groups.remove(group).map_or(0, |group| group.errors.len());
    }

    /// Adds the counts and errors to an activity that has its numbers of consumers and waiting retries.
    pub fn describe(&self, activity: &mut GroupActivity) {
        let group = self.groups.get(&activity.group);
        activity.failures = Some(group.map_or(0, |group| group.failures));
        let Some(group) = group else { return };
        activity.errors.clone_from(&group.errors);
        let (mut deliveries, mut failures) = (0, 0);
        for interval in &group.intervals {
            let age = self.interval - interval.number;
            if age >= RECENT_INTERVALS && (deliveries >= MIN_DELIVERIES || failures >= MIN_FAILURES)
                || age >= SETTLED_INTERVALS && (activity.retrying == Some(0) || activity.consumers == 0)
            {
                break;
            }
            (deliveries, failures) = (deliveries + interval.deliveries, failures + interval.failures);
        }
        // A consumer that retries by itself fails more often than the broker delivers.
        (activity.recent_deliveries, activity.recent_failures) = (deliveries.max(failures), failures);
    }
}
