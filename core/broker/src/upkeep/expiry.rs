//! The periodic sweep, which removes expired light queues and advances the minimum offsets that `reserve.time` sets.
//!
//! Invariant: one step does a bounded amount of work, whatever the number of queues.

use skylark_core::prelude::*;
use skylark_core::time::{Now, Unix};
use skylark_store::Store;
use skylark_store::consume_queue::TopicKey;

use crate::Broker;

/// Minimum interval between the starts of two rounds over the light queues, in ms.
const LIGHT_ROUND_MS: u64 = 60_000;
/// Interval between the steps of a round, in ms.
const STEP_MS: u64 = 5;
/// Number of light queues that one step visits.
const LIGHT_QUEUES_PER_STEP: usize = 1024;
/// Number of ordinary queues that one step visits.
const QUEUES_PER_STEP: usize = 64;

impl<S: Store> Broker<S> {
    /// Starts the rounds that are due and not already in progress.
    pub(crate) fn start_sweep(&mut self, now: Now) {
        let expiry = &mut self.expiry;
        let topics = &self.tables.topics;
        expiry.searches.retain(|(topic, _), _| topics.cutoff(*topic, now.wall).is_some());
        if topics.has_reserve_times() {
            expiry.queue_cursor.get_or_insert((TopicKey(0), 0));
        }
        if expiry.light_round_at <= now.mono && self.log.light_count(None) > 0 {
            expiry.light_round_at = now.mono.plus_ms(LIGHT_ROUND_MS);
            expiry.light_cursor.get_or_insert(0);
        }
        expiry.deadline = Some(now.mono);
    }

    /// Runs the next step of the sweep if it is due.
    pub(crate) fn sweep(&mut self, now: Now) {
        if self.expiry.deadline.is_none_or(|at| at > now.mono) {
            return;
        }
        self.expiry.queue_cursor = self.expiry.queue_cursor.and_then(|cursor| self.sweep_queues(cursor));
        self.expiry.light_cursor = self.expiry.light_cursor.and_then(|cursor| self.sweep_light_queues(cursor));
        let has_more = self.expiry.queue_cursor.is_some() || self.expiry.light_cursor.is_some();
        self.expiry.deadline = has_more.then(|| now.mono.plus_ms(STEP_MS));
    }

    /// Updates the minimum offsets of some queues, starting at the given one. Returns the queue to continue at.
    fn sweep_queues(&mut self, (mut topic, mut id): (TopicKey, u32)) -> Option<(TopicKey, u32)> {
        for _ in 0..QUEUES_PER_STEP {
            let next = self.tables.topics.with_reserve_time(topic).next()?;
            if next != topic {
                topic = next;
                id = 0;
            }
            if id < self.log.queues().queue_count(topic) {
                self.refresh_bounds(topic, id);
                id += 1;
            } else {
                self.tables.offsets.touch_topic(self.log.queues().topic_name(topic));
                topic = TopicKey(topic.0 + 1);
                id = 0;
            }
        }
        Some((topic, id))
    }

    /// Removes the expired queues among some light queues. Returns the cursor to continue at.
    fn sweep_light_queues(&mut self, cursor: usize) -> Option<usize> {
        // A lagging replica may lack the message that keeps a lite topic alive, so it goes by the time in its log.
        let now = if self.is_slave() { self.now.wall.min(self.expiry.log_time) } else { self.now.wall };
        let oldest = (self.log.start().0 > 0).then(|| self.oldest_store_time()).flatten().map_or(Unix(0), Unix);
        let mut expired: Vec<String> = Vec::new();
        let next = self.log.visit_light(cursor, LIGHT_QUEUES_PER_STEP, &mut |name, state| {
            if state.last_stored < oldest && self.is_light_emptied(name) || self.is_light_expired(name, state, now) {
                expired.push(name.into());
            }
        });
        for name in expired {
            self.remove_light_queue(&name);
        }
        next
    }
}
