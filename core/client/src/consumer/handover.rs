//! Hands a queue from one member of a consumer group to the next, without processing a message twice.
//!
//! When a rebalance revokes a queue, its owner stops delivering, waits for the messages that the application has
//! started, commits, and releases the queue. The next owner waits for that release: in an ordered queue through the
//! broker's lock, and otherwise through a claim. Apache's broker ignores claims, so there the next owner of an
//! unordered queue starts immediately and may repeat the messages in progress.
//!
//! An ordered queue is retained for as long as its message takes. An unordered queue is retained for at most
//! [`HANDOVER_TIMEOUT_MS`], because a duplicate harms it less than an unbounded delay. A closing consumer has a
//! timeout of its own, and repeats its claim until then.

use skylark_core::prelude::*;
use skylark_core::time::Now;
use skylark_core::wire::request::{Claim, QueueRef, Request};

use super::TopicSubscription;
use super::process_queue::{ANY_QUEUE, Lock, ProcessQueue};
use crate::connections::Urgency;
use crate::message::MessageQueue;
use crate::timers::Timer;
use crate::{AssignId, Client, ConsumerId, Event, GroupId, Purpose};

/// Maximum time for which a revoked unordered queue waits for its delivered messages, in ms.
const HANDOVER_TIMEOUT_MS: u64 = 30_000;
/// Time after which the next owner assumes that the previous owner is stuck, and takes the queue over, in ms.
const TAKE_OVER_MS: u64 = HANDOVER_TIMEOUT_MS + 10_000;
/// Time for which a waiting member lets the previous owner renew its claim after a restart or failover, in ms.
const RECLAIM_GRACE_MS: u64 = 5_000;
/// Minimum and maximum delay before a refused claim is repeated, in ms.
const CLAIM_RETRY_MS: (u64, u64) = (20, 500);

impl Client {
    /// Starts handing over a queue that a rebalance gave to another member. Returns `true` if the queue can be released
    /// now. Otherwise, [`Self::advance_revoke`] releases it later.
    pub(super) fn revoke(&mut self, now: Now, assign: AssignId) -> bool {
        let is_switched = self.consumers.sub_at(assign).is_some_and(TopicSubscription::is_switched);
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return true };
        if assigned.revoked_at.is_none() && (!assigned.skips_commits || is_switched) {
            assigned.revoked_at = Some(now.mono);
            let group = assigned.group;
            let queue = assigned.queue.clone();
            let unpolled = self.drop_events(group, &queue);
            self.requeue(assign, &unpolled);
            if self.consumers.assigned.get(&assign).is_some_and(ProcessQueue::has_delivered) {
                for consumer in self.receivers(group, &queue) {
                    self.events.push_back(Event::Revoking { consumer, queue: queue.clone() });
                }
            }
        }
        self.consumers.assigned.get(&assign).is_none_or(|assigned| self.can_release(now, assigned))
    }

    /// Cancels the handover of a queue that has been assigned to this client again.
    pub(super) fn cancel_revoke(&mut self, now: Now, assign: AssignId) {
        if self.consumers.assigned.get_mut(&assign).is_some_and(|assigned| assigned.revoked_at.take().is_some()) {
            self.deliver_queued(now, assign);
            self.pull_next(now, assign);
        }
    }

    /// Releases a revoked queue if it no longer waits for a message.
    pub(super) fn advance_revoke(&mut self, now: Now, assign: AssignId) {
        let Some(assigned) = self.consumers.assigned.get(&assign) else { return };
        if assigned.revoked_at.is_some() && self.can_release(now, assigned) {
            let group = assigned.group;
            let queue = assigned.queue.clone();
            self.remove_queue(now, group, &queue);
            self.report_assignment(group, &queue.topic, true);
            // A change between pulling and popping waits for this release.
            let pops = self.consumers.groups.get(&group).is_some_and(|group| now.mono < group.pops_until);
            if pops != (queue.id == ANY_QUEUE) {
                self.rebalance_soon(now, group);
            }
        }
    }

    /// Removes a queue from its subscription and releases it.
    pub(super) fn remove_queue(&mut self, now: Now, id: GroupId, queue: &MessageQueue) {
        let Some(group) = self.consumers.groups.get_mut(&id) else { return };
        let Some(sub) = group.subs.get_mut(&queue.topic) else { return };
        let Some(assign) = sub.assigned.remove(queue) else { return };
        sub.unreported = true;
        let name = group.name.clone();
        self.release_queue(now, assign, &name, None);
        self.clear_consumer_error(id, &queue.topic);
    }

    /// Releases a queue after a rebalance or because its consumer is leaving: commits its offset, drops its unacked
    /// messages, and releases its lock or claim.
    pub(super) fn release_queue(&mut self, now: Now, assign: AssignId, group_name: &str, leaving: Option<ConsumerId>) {
        let Some(assigned) = self.consumers.assigned.remove(&assign) else { return };
        self.timers.unset(&Timer::Queue(assign));
        if let Some(request_id) = assigned.in_flight {
            self.connections.cancel(request_id);
        }
        if leaving.is_none() && assigned.has_delivered() {
            self.report_lost(assigned.group, &assigned.queue);
        }
        self.commit_final(now, &assigned, group_name, leaving);
        if assigned.uses_claim() {
            self.send_claim(now, group_name, &assigned.queue, Claim::Release);
        } else if assigned.lock.is_some() {
            self.timers.unset(&Timer::Lock(assign));
            self.unlock(now, group_name, &assigned.queue);
        }
        self.release_popped(now, group_name, &assigned, leaving);
        if let Some(consumer) = leaving {
            self.clear_lite(now, &assigned, group_name, consumer);
        }
    }

    /// Tells the application that this client no longer holds the queue's delivered messages.
    pub(super) fn report_lost(&mut self, group: GroupId, queue: &MessageQueue) {
        self.drop_events(group, queue);
        for consumer in self.receivers(group, queue) {
            self.events.push_back(Event::QueueLost { consumer, queue: queue.clone() });
        }
    }

    /// Returns the consumer of the queue's topic, or all of the group's consumers for a retry topic.
    pub(super) fn receivers(&self, group: GroupId, queue: &MessageQueue) -> Vec<ConsumerId> {
        let Some(group) = self.consumers.groups.get(&group) else { return Vec::new() };
        match group.subs.get(&queue.topic).and_then(|sub| sub.consumer) {
            Some(consumer) => Vec::from([consumer]),
            None => group.consumers().collect(),
        }
    }

    /// Drops the queue's messages that the application has not polled yet, and returns their offsets.
    pub(super) fn drop_events(&mut self, group: GroupId, queue: &MessageQueue) -> Vec<u64> {
        let mut offsets = Vec::new();
        self.events.retain(|event| match event {
            Event::Messages { consumer, queue: other, batch }
                if other == queue && self.consumers.find(*consumer).is_some_and(|(other, _)| other == group) =>
            {
                offsets.extend(batch.iter().map(|message| message.offset));
                false
            }
            _ => true,
        });
        offsets
    }

    /// Delays the claim of a member that was waiting for a queue when its broker lost all claims. Returns `true` if the
    /// claim is delayed.
    pub(super) fn defer_claim(&mut self, now: Now, assign: AssignId) -> bool {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign).filter(|at| at.uses_claim()) else {
            return false;
        };
        let address = self.routes.master_or_any(&assigned.queue.broker);
        let Some(address) = address.filter(|address| assigned.claimed_on.as_deref() != Some(address)) else {
            return false;
        };
        let is_waiting = assigned.waiting_since.is_some_and(|since| now.mono.ms_since(since) < TAKE_OVER_MS);
        if is_waiting && !self.connections.is_up(address) {
            self.connections.open(now.mono, &mut self.timers, address);
            self.timers.set(now.mono.plus_ms(CLAIM_RETRY_MS.1), Timer::Queue(assign));
            self.watch_soon(now, assign);
            return true;
        }
        assigned.claimed_on = Some(address.to_string());
        if is_waiting {
            self.timers.set(now.mono.plus_ms(RECLAIM_GRACE_MS), Timer::Queue(assign));
        }
        is_waiting
    }

    /// Claims a queue again after its broker has restarted or has a new master.
    pub(super) fn renew_claim(&mut self, now: Now, assign: AssignId) {
        let is_retained =
            self.consumers.assigned.get(&assign).is_some_and(|at| at.revoked_at.is_some() && self.is_closing(at));
        let assigned = self.consumers.assigned.get_mut(&assign);
        let Some(assigned) = assigned.filter(|at| at.uses_claim() && at.window.is_some()) else { return };
        let Some(group) = self.consumers.groups.get(&assigned.group).map(|group| group.name.clone()) else { return };
        match self.routes.master_or_any(&assigned.queue.broker) {
            Some(address) if assigned.claimed_on.as_deref() == Some(address) && !is_retained => {
                // A follower serves the queue only until the election ends.
                let expects_new_master = self.routes.master(&assigned.queue.broker).is_none();
                if expects_new_master && assigned.has_delivered() {
                    self.watch_soon(now, assign);
                }
            }
            Some(address) if self.connections.is_up(address) => {
                assigned.claimed_on = Some(address.to_string());
                let queue = assigned.queue.clone();
                self.send_claim(now, &group, &queue, Claim::Acquire);
                self.watch_soon(now, assign);
            }
            address if assigned.has_delivered() => {
                if let Some(address) = address {
                    self.connections.open(now.mono, &mut self.timers, address);
                }
                self.watch_soon(now, assign);
            }
            _ => {}
        }
    }

    /// Returns the claim to send with the query for a queue's start offset, if the queue uses claims.
    pub(super) fn next_claim(&self, now: Now, assign: AssignId) -> Option<Claim> {
        let assigned = self.consumers.assigned.get(&assign).filter(|assigned| assigned.uses_claim())?;
        let is_overdue = assigned.waiting_since.is_some_and(|since| now.mono.ms_since(since) >= TAKE_OVER_MS);
        Some(if is_overdue { Claim::TakeOver } else { Claim::Acquire })
    }

    /// Handles a claim that was refused because the previous owner has not released the queue.
    pub(super) fn wait_for_claim(&mut self, now: Now, assign: AssignId) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        let waited = now.mono.ms_since(*assigned.waiting_since.get_or_insert(now.mono));
        let delay = (waited / 4).clamp(CLAIM_RETRY_MS.0, CLAIM_RETRY_MS.1);
        self.timers.set(now.mono.plus_ms(delay), Timer::Queue(assign));
        let group = assigned.group;
        let topic = assigned.queue.topic.clone();
        self.report_assignment(group, &topic, false);
    }

    /// Sends a claim as a one-way request. A claim ends with its connection, so a release needs no new connection.
    fn send_claim(&mut self, now: Now, group: &str, queue: &MessageQueue, claim: Claim) {
        let address = self.routes.master_or_any(&queue.broker).filter(|address| self.connections.is_up(address));
        let Some(address) = address.map(ToString::to_string) else { return };
        let request = Request::ClaimQueue { group, queue: QueueRef { topic: &queue.topic, queue_id: queue.id }, claim };
        let timeout = self.config.request_timeout;
        let urgency = Urgency::Background;
        let timers = &mut self.timers;
        self.connections.send_request(now.mono, timers, &address, &request, true, timeout, urgency, Purpose::Notify);
    }

    /// Returns whether a consumer of the queue is closing.
    fn is_closing(&self, assigned: &ProcessQueue) -> bool {
        let Some(group) = self.consumers.groups.get(&assigned.group) else { return false };
        let own = group.subs.get(&assigned.queue.topic).filter(|sub| sub.consumer.is_some());
        own.map_or_else(|| group.subs.values().any(|sub| sub.is_closing), |sub| sub.is_closing)
    }

    /// Returns `true` if a revoked queue has no message in progress, or may wait no longer.
    fn can_release(&self, now: Now, assigned: &ProcessQueue) -> bool {
        let is_settled = assigned.popped.is_empty() && assigned.acking.is_empty();
        if let Some(at) = assigned.revoked_at.filter(|_| assigned.queue.id == ANY_QUEUE) {
            let is_ordered =
                self.consumers.sub(assigned.group, &assigned.queue.topic).is_some_and(|it| it.options.ordered);
            return is_settled && assigned.in_flight.is_none()
                || !is_ordered && now.mono.ms_since(at) >= HANDOVER_TIMEOUT_MS;
        }
        // A broker that has left the route is usually restarting, and still hides its popped messages.
        if assigned.has_leases {
            return is_settled;
        }
        let may_wait = match assigned.lock {
            Some(lock) => lock != Lock::Wanted,
            None => assigned
                .revoked_at
                .is_some_and(|at| now.mono.ms_since(at) < HANDOVER_TIMEOUT_MS || self.is_closing(assigned)),
        };
        !may_wait || !assigned.has_delivered() && !assigned.is_settling()
    }
}
