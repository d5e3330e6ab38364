//! Decides which popped messages the application gets next, and how many more to pop. See docs/internals/workers.md.
//!
//! Invariants:
//! - A worker has at most `concurrency` undecided jobs, across all brokers.
//! - A job that cannot start within [`MAX_WAIT_MS`] returns to its broker, unless it is a suspect.
//! - An isolated job starts only after its broker has confirmed the isolation.

use alloc::sync::Arc;

use skylark_core::prelude::*;
use skylark_core::record::failure::ISOLATE_AFTER;
use skylark_core::time::{Instant, Now};

use super::TopicSubscription;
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
/// The longest time for which an isolation holds up a consumer that is not a worker, in ms. Its application may be holding
/// messages until it gets more.
const MAX_ISOLATION_MS: u64 = 60_000;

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
            (self.streak, self.last_at) = (MAX_PREFETCH.min(self.current_streak(now) + 1), now);
        }
    }

    fn current_streak(&self, now: Instant) -> usize {
        if now.ms_since(self.last_at) < MAX_WAIT_MS { self.streak } else { 0 }
    }

    fn prefetch(&self, now: Instant, slots: usize) -> usize {
        self.current_streak(now).min(slots.saturating_mul((PREFETCH_MS * 1000 / self.duration.max(1)) as usize))
    }
}

impl TopicSubscription {
    /// Returns whether a job must run alone, so that its broker can blame it for a crash. `is_sole` is whether the
    /// client has no other consumer.
    pub(super) fn must_isolate(&self, job: &Received, is_sole: bool) -> bool {
        let is_last = self.handling.retries.is_some_and(|retries| i64::from(job.reconsume_times) >= retries.into());
        let is_serial = if self.is_worker() {
            self.handling.concurrency == 1
        } else {
            self.options.prefetch == 1 && self.assigned.len() == 1
        };
        let interruptions = job.interruptions();
        interruptions >= ISOLATE_AFTER || is_last && (interruptions > 0 || is_serial && is_sole)
    }
}

impl Client {
    /// Delivers the waiting messages of the consumer that pops from `assign`, and pops more.
    pub(crate) fn pop(&mut self, now: Now, assign: AssignId) {
        let Some(assigned) = self.consumers.assigned.get(&assign).filter(|at| at.queue.id == ANY_QUEUE) else { return };
        let (group, topic) = (assigned.group, Arc::clone(&assigned.queue.topic));
        let Some(sub) = self.consumers.sub(group, &topic) else { return };
        let Some(consumer) = sub.consumer.filter(|_| sub.lite.is_none()) else {
            return self.send_pop(now, assign, usize::MAX);
        };
        let (is_worker, is_paused, prefetch) =
            (sub.is_worker(), sub.paused, sub.pace.prefetch(now.mono, sub.handling.concurrency));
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
        let running = self.queues(brokers).flat_map(|at| &at.popped).filter(|job| job.is_running()).count();
        let mut free = 0;
        if !self.isolate(now, consumer, brokers, running, is_worker) {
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

    fn queues<'a>(&'a self, brokers: &'a [AssignId]) -> impl Iterator<Item = &'a ProcessQueue> {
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

    /// Advances the job that must run alone. Returns whether the consumer's other jobs must wait.
    fn isolate(
        &mut self,
        now: Now,
        consumer: ConsumerId,
        brokers: &[AssignId],
        running: usize,
        is_worker: bool,
    ) -> bool {
        let is_overdue = |job: &Popped| !is_worker && now.mono.ms_since(job.received_at) >= MAX_ISOLATION_MS;
        let find = |isolation| {
            brokers.iter().find_map(|assign| {
                let mut jobs = self.consumers.assigned.get(assign)?.popped.iter().enumerate();
                let (at, job) = jobs.find(|(_, job)| job.isolation == isolation && job.outcome.is_none())?;
                Some((*assign, at, is_overdue(job)))
            })
        };
        let Some((assign, at, is_overdue)) = find(Isolation::Claimed).or_else(|| find(Isolation::Wanted)) else {
            return false;
        };
        if is_overdue && running > 0 {
            for broker in brokers {
                let Some(assigned) = self.consumers.assigned.get_mut(broker) else { continue };
                while let Some(at) =
                    assigned.popped.iter().position(|job| job.isolation == Isolation::Wanted && job.outcome.is_none())
                {
                    assigned.waiting.push_back(Popped { isolation: Isolation::None, ..assigned.popped.remove(at) });
                }
            }
            return false;
        }
        // A crash ends all workers of this client, so their suspects take turns.
        let is_taken = self
            .consumers
            .assigned
            .values()
            .flat_map(|assigned| &assigned.popped)
            .any(|job| job.isolation == Isolation::Claimed && job.outcome.is_none() && job.is_suspect());
        let Some(job) = self.consumers.assigned.get_mut(&assign).and_then(|it| it.popped.get_mut(at)) else {
            return false;
        };
        if job.isolation == Isolation::Wanted {
            if running == 0 && (is_overdue || !(is_taken && job.is_suspect())) {
                (job.isolation, job.must_renew) = (Isolation::Claimed, true);
                self.send_renewals(now, assign);
            }
        } else if !(job.is_delivered || job.must_renew || job.is_busy) {
            (job.is_delivered, job.received_at) = (true, now.mono);
            let (queue, batch) = (job.message.queue().clone(), Vec::from([job.message.clone()]));
            self.events.push_back(Event::Messages { consumer, queue, batch });
        }
        true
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
                (job.is_delivered, job.received_at) = (true, now.mono);
                batch.push(job.message.clone());
                assigned.popped.push(job);
            }
            count -= batch.len();
            self.events.push_back(Event::Messages { consumer, queue: batch[0].queue().clone(), batch });
        }
    }
}
