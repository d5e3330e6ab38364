//! The client's timers, ordered by deadline. All in-flight requests share one timer.
//!
//! Canceling or rescheduling a timer leaves a stale entry in the heap. Stale entries are removed when they reach the
//! top or outnumber the live entries.
//!
//! Invariant: the top of the heap is always a live timer.

use alloc::collections::BinaryHeap;
use core::cmp::Reverse;

use skylark_core::ids::LinkId;
use skylark_core::time::Instant;

use super::{AssignId, GroupId, SendId};
use crate::vec_map::VecMap;

/// A timer. Timers with the same deadline fire in the order of these variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    /// The earliest timeout among the in-flight requests. The timer may still fire after that request has completed.
    Requests,
    /// The next call to the token provider, or the timeout of the current call.
    Token,
    /// The timeout of a connection attempt.
    Dial(LinkId),
    /// The next retry of a send, or its timeout.
    Send(SendId),
    /// The periodic route refresh.
    Routes,
    /// The next lookup of routes that consumers still lack.
    MissingRoutes,
    /// The periodic heartbeat.
    Heartbeat,
    /// The periodic check that replicated brokers still respond.
    Probe,
    /// The next rebalance of a consumer group.
    Rebalance(GroupId),
    /// The periodic offset commit.
    Commit,
    /// The time at which to resume pulling from an assigned queue. The client waits during a backoff, and also after a
    /// rebalance, so that the queue's previous owner can commit its offset.
    Queue(AssignId),
    /// The next attempt to acquire or renew the broker's lock on a queue, for orderly consumption.
    Lock(AssignId),
    /// The local redelivery of the nacked message at this offset.
    Redeliver(AssignId, u64),
    /// The periodic check of the unacked messages, which renews invisible times and reports stalled queues.
    Watch,
    /// The next flush of buffered traces.
    Trace,
    /// The timeout of a graceful shutdown.
    Close,
}

pub(super) const PROBE_INTERVAL_MS: u64 = 5_000;
/// The heap is rebuilt when stale entries outnumber live timers by more than this number.
const STALE_SLACK: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Timers {
    heap: BinaryHeap<Reverse<(Instant, Timer)>>,
    deadlines: VecMap<Timer, Instant>,
}

impl Timers {
    /// Schedules `timer` for `at`, replacing any previous deadline.
    pub(super) fn set(&mut self, at: Instant, timer: Timer) {
        if self.deadlines.insert(timer, at) != Some(at) {
            self.heap.push(Reverse((at, timer)));
            self.prune(&timer);
        }
    }

    /// Schedules `timer` for `at`, unless it already has an earlier deadline.
    pub(super) fn set_sooner(&mut self, at: Instant, timer: Timer) {
        if self.deadlines.get(&timer).is_none_or(|set| at < *set) {
            self.set(at, timer);
        }
    }

    /// Cancels `timer`.
    pub(super) fn unset(&mut self, timer: &Timer) {
        if self.deadlines.remove(timer).is_some() {
            self.prune(timer);
        }
    }

    /// Removes stale entries from the heap after the timer `changed` was rescheduled or canceled. No other timer
    /// changed, so the top entry can be stale only if it belongs to `changed`.
    fn prune(&mut self, changed: &Timer) {
        let at = &self.deadlines;
        if self.heap.peek().is_some_and(|Reverse((_, top))| top == changed) {
            let stale = |(set, timer): &(Instant, Timer)| at.get(timer) != Some(set);
            while self.heap.peek().is_some_and(|Reverse(entry)| stale(entry)) {
                self.heap.pop();
            }
        }
        if self.heap.len() > 2 * at.len() + STALE_SLACK {
            self.heap = at.iter().map(|(timer, at)| Reverse((*at, *timer))).collect();
        }
    }

    /// Returns `true` if `timer` is scheduled.
    pub(super) fn is_set(&self, timer: &Timer) -> bool {
        self.deadlines.contains_key(timer)
    }

    /// Returns the earliest deadline.
    pub(super) fn next(&self) -> Option<Instant> {
        self.heap.peek().map(|Reverse((at, _))| *at)
    }

    /// Removes and returns the earliest timer if it is due.
    pub(super) fn pop(&mut self, now: Instant) -> Option<Timer> {
        let Reverse((at, timer)) = *self.heap.peek()?;
        if at > now {
            return None;
        }
        self.unset(&timer);
        Some(timer)
    }

    pub(super) fn clear(&mut self) {
        self.heap.clear();
        self.deadlines.clear();
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn timers_fire_in_deadline_order(
            steps in proptest::collection::vec((0_u8..4, 0_u64..20, 0_u64..50), 0..400),
        ) {
            let mut timers = Timers::default();
            let mut model = BTreeMap::new();
            let mut max_len = 0;
            for (step, number, at) in steps {
                let timer = Timer::Send(SendId(number));
                let first = |model: &BTreeMap<Timer, Instant>| model.iter().map(|(timer, at)| (*at, *timer)).min();
                match step {
                    0 | 1 => {
                        timers.set(Instant(at), timer);
                        model.insert(timer, Instant(at));
                    }
                    2 => {
                        timers.unset(&timer);
                        model.remove(&timer);
                    }
                    _ => {
                        let due = first(&model).filter(|(due, _)| due.0 <= at).map(|(_, timer)| timer);
                        prop_assert_eq!(timers.pop(Instant(at)), due);
                        due.map(|timer| model.remove(&timer));
                    }
                }
                prop_assert_eq!(timers.next(), first(&model).map(|(at, _)| at));
                prop_assert_eq!(timers.is_set(&timer), model.contains_key(&timer));
                max_len = max_len.max(timers.heap.len());
            }
            prop_assert!(max_len <= 2 * 20 + STALE_SLACK + 1, "SEC-10: {max_len} entries");
        }
    }
}
