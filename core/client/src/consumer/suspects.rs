//! Starts the *suspects*: jobs that were running when their worker crashed. See docs/internals/workers.md.
//!
//! Each further crash halves the number of suspects that run together, until the job that causes the crashes runs alone.
//!
//! Invariants:
//! - A suspect starts only after its broker has confirmed whether it runs alone.
//! - No other job of the consumer starts while the broker has one marked as running alone.

use skylark_core::prelude::*;
use skylark_core::record::failure::ISOLATE_AFTER;
use skylark_core::time::Now;

use super::TopicSubscription;
use super::process_queue::{Isolation, Popped, ProcessQueue};
use super::received::Received;
use super::warnings::Warning;
use crate::{AssignId, Client, ConsumerId, Event};

/// The longest time for which an isolation holds up a consumer that is not a worker, in ms. Its application may be holding
/// messages until it gets more.
const MAX_ISOLATION_MS: u64 = 60_000;

impl TopicSubscription {
    /// Returns whether the broker must know how a job runs, so that it can blame the job for a crash. `is_sole` is whether
    /// the client has no other consumer.
    pub(super) fn is_suspect(&self, job: &Received, is_sole: bool) -> bool {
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

/// Returns the number of suspects that may run together with `job` in `slots`, or 0 if nothing may run beside it.
fn limit(job: &Popped, broker: &ProcessQueue, slots: Option<usize>) -> usize {
    let crashes = job.message.interruptions();
    let limit = slots.filter(|slots| *slots > 1 && broker.counts_starts).unwrap_or(0) >> (crashes - 1).clamp(0, 31);
    if limit == 1 && crashes > ISOLATE_AFTER { 0 } else { limit }
}

/// The undecided jobs of one consumer.
#[derive(Default)]
struct Load {
    /// The number of jobs that have a slot, and of the suspects among them.
    running: usize,
    suspects: usize,
    /// The lowest [`limit`] of those suspects, and the highest isolation.
    limit: Option<usize>,
    highest: Option<(Isolation, AssignId, usize)>,
    /// The number of jobs without a slot, and the first suspect among them.
    waiting: usize,
    next: Option<(AssignId, usize)>,
}

impl Client {
    /// Advances the suspects of a consumer, which has `slots` if it is a worker. Returns the number of slots in use, or
    /// `None` if its other jobs must wait.
    pub(super) fn start_suspects(
        &mut self,
        now: Now,
        consumer: ConsumerId,
        brokers: &[AssignId],
        slots: Option<usize>,
    ) -> Option<usize> {
        loop {
            let load = self.survey(now, consumer, brokers, slots);
            match load.highest {
                Some((Isolation::Claimed, ..)) if load.limit == Some(0) => return None,
                Some((Isolation::Claimed, ..)) if load.waiting == 0 => return Some(load.running),
                Some((Isolation::Claimed, assign, at)) => {
                    if self.consumers.assigned.get(&assign)?.popped.get(at)?.is_delivered {
                        self.set_isolation(now, assign, at, Isolation::Yielding);
                    }
                    return None;
                }
                Some((Isolation::Yielding, ..)) => return None,
                _ => {}
            }
            let Some((assign, at)) = load.next else { return Some(load.running) };
            // A crash ends all workers of this client, so none may run a suspect while another one's runs alone.
            let all = self.consumers.assigned.values().flat_map(|assigned| &assigned.popped);
            let highest = all.filter(|job| job.outcome.is_none() && job.is_suspect()).map(|job| job.isolation).max();
            let broker = self.consumers.assigned.get_mut(&assign)?;
            let job = broker.popped.get(at)?;
            let is_overdue = slots.is_none() && now.mono.ms_since(job.received_at) >= MAX_ISOLATION_MS;
            let limit = limit(job, broker, slots);
            let is_suspect = job.is_suspect();
            let can_claim = load.running == 0 && (is_overdue || !is_suspect || highest <= Some(Isolation::Wanted));
            let has_room = load.suspects < load.limit.map_or(limit, |lowest| lowest.min(limit))
                && Some(load.running) < slots
                && highest <= Some(Isolation::Shared);
            let isolation = if can_claim && (limit == 0 || load.waiting == 1) {
                Isolation::Claimed
            } else if has_room {
                Isolation::Shared
            } else if is_overdue {
                let job = broker.popped.remove(at);
                broker.waiting.push_back(Popped { isolation: Isolation::None, ..job });
                continue;
            } else {
                return (limit > 0).then_some(load.running);
            };
            if is_suspect && slots.is_some() {
                let group = broker.group;
                let topic = broker.queue.topic.clone();
                let text = "runs fewer interrupted jobs at a time, to find one that crashes its process; to avoid this, close the worker before the process exits";
                self.warn(group, &topic, Warning::Suspects, text);
            }
            self.set_isolation(now, assign, at, isolation);
        }
    }

    /// Counts a consumer's jobs, and delivers the suspects whose start their broker has confirmed.
    fn survey(&mut self, now: Now, consumer: ConsumerId, brokers: &[AssignId], slots: Option<usize>) -> Load {
        let mut load = Load::default();
        for assign in brokers {
            let Some(broker) = self.consumers.assigned.get_mut(assign) else { continue };
            load.waiting += broker.waiting.len();
            for at in 0..broker.popped.len() {
                let job = &broker.popped[at];
                match job.isolation {
                    _ if job.outcome.is_some() => {}
                    Isolation::None => load.running += usize::from(job.is_delivered),
                    Isolation::Wanted => {
                        load.waiting += 1;
                        load.next = load.next.or(Some((*assign, at)));
                    }
                    isolation => {
                        let limit = limit(job, broker, slots);
                        load.running += 1;
                        load.suspects += 1;
                        load.limit = Some(load.limit.map_or(limit, |lowest| lowest.min(limit)));
                        load.highest = load.highest.max(Some((isolation, *assign, at)));
                        let job = &mut broker.popped[at];
                        if !(job.is_delivered || job.must_renew || job.is_busy) {
                            job.is_delivered = true;
                            job.received_at = now.mono;
                            let queue = job.message.queue().clone();
                            let batch = Vec::from([job.message.clone()]);
                            self.events.push_back(Event::Messages { consumer, queue, batch });
                        }
                    }
                }
            }
        }
        load
    }

    fn set_isolation(&mut self, now: Now, assign: AssignId, at: usize, isolation: Isolation) {
        if let Some(job) = self.consumers.assigned.get_mut(&assign).and_then(|broker| broker.popped.get_mut(at)) {
            job.isolation = isolation;
            job.must_renew = true;
            self.send_renewals(now, assign);
        }
    }
}
