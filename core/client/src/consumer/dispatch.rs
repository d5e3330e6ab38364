//! Decides which popped messages the application gets next, and how many more to pop. See docs/internals/workers.md.
//!
//! Invariants:
//! - A worker has at most `concurrency` undecided jobs, across all brokers.
//! - A job that cannot start within [`MAX_WAIT_MS`] returns to its broker, unless it is a suspect.
//! - `suspects` starts the jobs that may have crashed a worker.

use alloc::sync::Arc;

use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now};

use super::process_queue::{ANY_QUEUE, Isolation, PopOutcome, Popped, ProcessQueue};
use super::received::Received;
use crate::timers::Timer;
use crate::{AssignId, Client, ConsumerId, Event};

/// The time after which a job that has no free slot returns to its broker, in ms.
const MAX_WAIT_MS: u64 = 500;
/// A worker prefetches at most as many jobs as it can run in this time, in ms. A short job takes under half as long.
const PREFETCH_MS: u64 = 50;
const MAX_PREFETCH: usize = 1024;
/// The time for which the pop from a broker with a backlog keeps the other brokers from filling its slots, in ms.
const RESERVATION_MS: u64 = 1_000;

/// The speed of a worker's recent jobs.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The moving average of their duration, in µs.
    duration: u64,
    /// The number of short jobs since the last pause, which makes the prefetch grow gradually.
    streak: usize,
    last_at: Instant,
}

impl Pace {
    pub(super) fn record(&mut self, now: Instant, job: &Popped) {
        let duration = now.0.saturating_sub(job.received_at.0).min(PREFETCH_MS * 1000);
        self.duration = (7 * self.duration + duration) / 8;
        if job.isolation == Isolation::None && duration < PREFETCH_MS * 500 {
            self.streak = MAX_PREFETCH.min(self.current_streak(now) + 1);
            self.last_at = now;
        }
    }

    fn current_streak(&self, now: Instant) -> usize {
        if now.ms_since(self.last_at) < MAX_WAIT_MS { self.streak } else { 0 }
    }

    fn prefetch(&self, now: Instant, slots: usize) -> usize {
        self.current_streak(now).min(slots.saturating_mul((PREFETCH_MS * 1000 / self.duration.max(1)) as usize))
    }
}

impl Client {
    /// Delivers the waiting messages of the consumer that pops from `assign`, and pops more.
    pub(crate) fn pop(&mut self, now: Now, assign: AssignId) {
        let Some(assigned) = self.consumers.assigned.get(&assign).filter(|at| at.queue.id == ANY_QUEUE) else { return };
        let group = assigned.group;
        let topic = Arc::clone(&assigned.queue.topic);
        let Some(sub) = self.consumers.sub(group, &topic) else { return };
        let Some(consumer) = sub.consumer.filter(|_| sub.lite.is_none()) else {
            return self.send_pop(now, assign, usize::MAX);
        };
        let is_worker = sub.is_worker();
        let is_paused = sub.paused;
        let prefetch = sub.pace.prefetch(now.mono, sub.handling.concurrency);
        let slots = if is_worker { sub.handling.concurrency } else { usize::MAX / 2 };
        let mut brokers: Vec<AssignId> = sub.assigned.values().copied().collect();
        // The broker that was asked last comes last.
        let last = (0..brokers.len()).max_by_key(|at| self.queues(&brokers[*at..=*at]).next().map(|at| at.last_pop));
        let turn = last.map_or(0, |last| last + 1);
        brokers.extend_from_within(..turn);
        let brokers = &brokers[turn..];
        for broker in brokers {
            self.return_unstarted(now, *broker, is_paused);
        }
        let mut free = 0;
        if let Some(running) = self.start_suspects(now, consumer, brokers, is_worker.then_some(slots)) {
            let waiting: usize = self.queues(brokers).map(|at| at.waiting.len()).sum();
            self.deliver_waiting(now, consumer, brokers, slots.saturating_sub(running).min(waiting));
            let prefetch = if self.queues(brokers).any(|at| at.has_leases) { prefetch } else { 0 };
            free = (slots + prefetch).saturating_sub(running + waiting);
        }
        if let Some(oldest) = self.queues(brokers).filter_map(|at| Some(at.waiting.front()?.renewed_at)).min() {
            self.timers.set_sooner(oldest.plus_ms(MAX_WAIT_MS), Timer::Watch);
        }
        for broker in brokers {
            let is_prompt = |at: &&ProcessQueue| at.has_backlog && now.mono.ms_since(at.pulled_at) < RESERVATION_MS;
            let reserved: usize =
                self.queues(brokers).filter(is_prompt).filter(|at| at.in_flight.is_some()).map(|at| at.requested).sum();
            // An idle broker always gets a long poll, or a backlog elsewhere would starve it.
            let is_idle = self.consumers.assigned.get(broker).is_some_and(|at| !at.has_backlog);
            self.send_pop(now, *broker, if is_idle { free } else { free.saturating_sub(reserved) });
        }
    }

    pub(super) fn queues<'a>(&'a self, brokers: &'a [AssignId]) -> impl Iterator<Item = &'a ProcessQueue> {
        brokers.iter().filter_map(|assign| self.consumers.assigned.get(assign))
    }

    /// Returns to the broker the jobs that have waited too long, or `all` that have not started.
    pub(super) fn return_unstarted(&mut self, now: Now, assign: AssignId, all: bool) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        let is_due = |job: &Popped| all || now.mono.ms_since(job.received_at) >= MAX_WAIT_MS;
        while let Some(job) = assigned.waiting.pop_front_if(|job| is_due(job)) {
            assigned.popped.push(job);
        }
        let mut serials = Vec::new();
        for job in assigned.popped.iter_mut().filter(|job| !job.is_delivered && job.outcome.is_none()) {
            // A suspect would only stall the next worker.
            let must_stay = job.isolation == Isolation::Claimed || job.is_suspect();
            if all || is_due(job) && !must_stay {
                job.outcome = Some(PopOutcome::Release(0));
                serials.push(job.serial);
            }
        }
        assigned.has_backlog |= !serials.is_empty() && assigned.in_flight.is_none();
        for serial in serials {
            self.apply_outcome(now, assign, serial);
        }
    }

    /// Delivers `count` waiting messages, oldest first.
    fn deliver_waiting(&mut self, now: Now, consumer: ConsumerId, brokers: &[AssignId], mut count: usize) {
        while count > 0 {
            let age = |assign: &AssignId| Some((self.consumers.assigned.get(assign)?.waiting.front()?.serial, *assign));
            let oldest = brokers.iter().filter_map(age).min();
            let Some(assigned) = oldest.and_then(|(_, assign)| self.consumers.assigned.get_mut(&assign)) else {
                return;
            };
            let mut batch: Vec<Received> = Vec::new();
            while batch.len() < count
                && let Some(mut job) =
                    assigned.waiting.pop_front_if(|job| batch.last().is_none_or(|last| last.shares_batch(&job.message)))
            {
                job.is_delivered = true;
                job.received_at = now.mono;
                batch.push(job.message.clone());
                assigned.popped.push(job);
            }
            count -= batch.len();
            self.events.push_back(Event::Messages { consumer, queue: batch[0].queue().clone(), batch });
        }
    }
}
