//! Keeps popped messages invisible while this client holds them, and sends their outcome to the broker.
//!
//! A renewal can replace the message's receipt handle, so an outcome waits for a renewal that is in flight. A renewal or
//! an outcome that fails is repeated until the invisible time ends, which covers a broker restart or an election.

use alloc::sync::Arc;

use skylark_core::prelude::*;
use skylark_core::record::failure::Cause;
use skylark_core::time::{Instant, Now};
use skylark_core::wire::body::pop::{BatchAck, encode_acks};
use skylark_core::wire::codes::Code;
use skylark_core::wire::light::{LiteTopic, is_light};
use skylark_core::wire::request::{Body, Pop, QueueRef, Request};
use skylark_core::wire::response::Response;

use super::TopicSubscription;
use super::process_queue::{ANY_QUEUE, Isolation, PopOutcome, Popped, ProcessQueue, RENEW_MS};
use crate::connections::Urgency;
use crate::error::{ClientError, ErrorKind};
use crate::message::MessageQueue;
use crate::timers::Timer;
use crate::{AssignId, Client, ConsumerId, Event, Purpose};

/// Upper limit of the invisible time, in ms. The time doubles whenever a renewal is too slow, for example behind a large
/// upload on the same connection.
const MAX_INVISIBLE_MS: u64 = 960_000;
/// Delay before the leases of a lost connection are renewed, in ms.
const REBIND_MS: u64 = 100;

impl Client {
    /// Acks popped messages of one queue, in one request if the broker supports that.
    pub(super) fn ack_popped(&mut self, now: Now, consumer: ConsumerId, queue: &MessageQueue, offsets: &[u64]) {
        let Some(assign) = self.popping_from(consumer, queue) else { return };
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        let is_batch = assigned.has_leases && offsets.len() > 1;
        let is_acked = |job: &mut Popped| {
            is_batch
                && job.is_running()
                && !job.is_busy
                && !job.must_renew
                && now.mono < job.expires_at
                && offsets.contains(&job.message.offset)
                && job.message.queue() == queue
        };
        let jobs: Vec<Popped> = assigned.popped.extract_if(.., is_acked).collect();
        let is_complete = jobs.len() == offsets.len();
        self.send_acks(now, assign, jobs);
        for offset in offsets.iter().filter(|_| !is_complete) {
            self.settle_popped(now, consumer, queue, *offset, |_| PopOutcome::Ack);
        }
    }

    fn send_acks(&mut self, now: Now, assign: AssignId, jobs: Vec<Popped>) -> Option<()> {
        let (serial, queue) = jobs.first().map(|job| (job.serial, job.message.queue().clone()))?;
        let (id, topic) = self.consumers.assigned.get(&assign).map(|at| (at.group, at.queue.topic.clone()))?;
        let group = self.consumers.groups.get_mut(&id)?;
        let pace = &mut group.subs.get_mut(&topic)?.pace;
        let runs =
            jobs.chunk_by(|a, b| Arc::ptr_eq(&a.receipt, &b.receipt) && a.message.offset + 1 == b.message.offset);
        let acks = runs.map(|run| BatchAck {
            group: group.name.to_string(),
            topic: topic.to_string(),
            retry: queue.topic != topic,
            queue_id: queue.id,
            popped_at: run[0].receipt.split(' ').nth(1).and_then(|at| at.parse().ok()).unwrap_or(0),
            offsets: run
                .iter()
                .inspect(|job| pace.record(now.mono, job))
                .map(|job| job.message.offset as i64)
                .collect(),
        });
        let body = encode_acks(&acks.collect::<Vec<_>>());
        for job in &jobs {
            self.trace_consumed(now, id, &job.message, job.received_at, true);
        }
        self.consumers.assigned.get_mut(&assign)?.acking.push(jobs);
        if !self.send_to_master(
            now,
            &queue,
            &Request::Pop(Pop::BatchAck { acks: Body(&body) }),
            Purpose::PopAcks(assign, serial),
        ) {
            self.on_pop_acks(now, assign, serial, false);
        }
        self.pop(now, assign);
        Some(())
    }

    /// Ends a batch ack. After a failure, the next check acks each message by itself.
    pub(crate) fn on_pop_acks(&mut self, now: Now, assign: AssignId, serial: u64, is_done: bool) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        let Some(at) = assigned.acking.iter().position(|jobs| jobs[0].serial == serial) else { return };
        let jobs = assigned.acking.swap_remove(at);
        if !is_done {
            for job in jobs {
                assigned.popped.push(Popped { outcome: Some(PopOutcome::Ack), ..job });
            }
            self.watch_soon(now, assign);
        }
    }

    /// Returns the assignment through which a consumer pops from the broker of `queue`.
    fn popping_from(&self, consumer: ConsumerId, queue: &MessageQueue) -> Option<AssignId> {
        let (_, topic) = self.consumers.find(consumer)?;
        self.consumers
            .assignment(consumer, &MessageQueue { topic: topic.clone(), broker: queue.broker.clone(), id: ANY_QUEUE })
    }

    /// Records the application's decision about a popped message.
    pub(super) fn settle_popped(
        &mut self,
        now: Now,
        consumer: ConsumerId,
        queue: &MessageQueue,
        offset: u64,
        decide: impl FnOnce(&mut Popped) -> PopOutcome,
    ) {
        let Some(assign) = self.popping_from(consumer, queue) else { return };
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        let group = assigned.group;
        let is_match = |at: &&mut Popped| at.is_delivered && at.message.offset == offset && at.message.queue() == queue;
        let Some(popped) = assigned.popped.iter_mut().filter(|at| at.outcome.is_none()).find(is_match) else { return };
        let outcome = decide(popped);
        popped.outcome = Some(outcome);
        // A blocked event loop finishes its job before any timer reveals the loss.
        if popped.expires_at <= now.mono && !is_light(&queue.topic) {
            self.events.push_back(Event::LeaseLost { consumer, queue: queue.clone(), offset, is_skipped: false });
            popped.expires_at = now.mono.plus_ms(RENEW_MS);
        }
        if let Some(sub) = self.consumers.groups.get_mut(&group).and_then(|at| at.subs.get_mut(&assigned.queue.topic)) {
            sub.pace.record(now.mono, popped);
        }
        let serial = popped.serial;
        let message = popped.message.clone();
        let received_at = popped.received_at;
        if !matches!(outcome, PopOutcome::Release(_)) {
            self.trace_consumed(now, group, &message, received_at, outcome == PopOutcome::Ack);
        }
        self.apply_outcome(now, assign, serial);
        if is_light(&queue.topic) && matches!(outcome, PopOutcome::Retry(_) | PopOutcome::Release(_)) {
            self.release_undecided(now, assign, queue);
        }
        self.deliver_next_lite(now, assign, queue);
        self.pop(now, assign);
    }

    /// Sends a message's outcome, if it has one and no request for the message is in flight.
    pub(super) fn apply_outcome(&mut self, now: Now, assign: AssignId, serial: u64) {
        let Some((group, all, index)) = self.find_popped(assign, serial) else { return };
        let Some(outcome) = all[index].outcome.filter(|_| !all[index].is_busy && !all[index].is_in_doubt()) else {
            return;
        };
        all[index].is_busy = true;
        let popped = all[index].clone();
        let limit =
            self.consumers.sub_at(assign).filter(|sub| sub.is_worker() || sub.is_switched()).and_then(retry_limit);
        if !self.send_pop_outcome(now, &group, &popped, (outcome, limit), Purpose::PopOutcome(assign, serial)) {
            self.on_pop_outcome(now, assign, serial, None);
        }
    }

    /// Handles the response to an outcome, or its absence. A message is acked once it is in the dead-letter queue.
    pub(crate) fn on_pop_outcome(&mut self, now: Now, assign: AssignId, serial: u64, response: Option<&Response<'_>>) {
        let Some((_, all, index)) = self.find_popped(assign, serial) else { return };
        all[index].is_busy = false;
        let queue = all[index].message.queue().clone();
        match response.map(|response| response.code) {
            Some(Code::SUCCESS) if all[index].outcome == Some(PopOutcome::DeadLetter) => {
                all[index].outcome = Some(PopOutcome::Ack);
                self.apply_outcome(now, assign, serial);
            }
            // `NO_MESSAGE` means that the receipt handle is no longer valid, so a repeat cannot succeed.
            Some(Code::SUCCESS | Code::NO_MESSAGE) => {
                if let Some(PopOutcome::Retry(requested)) = all.remove(index).outcome
                    && let Some(granted) = response.and_then(|response| response.field("invisibleTime")?.parse().ok())
                    && let Some(consumer) =
                        self.consumers.sub_at(assign).filter(|sub| sub.is_worker()).and_then(|sub| sub.consumer)
                {
                    self.check_delay(consumer, requested, granted, "raise the broker's timerMaxDelaySec");
                }
                self.pop(now, assign);
            }
            _ => self.watch_soon(now, assign),
        }
        self.deliver_next_lite(now, assign, &queue);
    }

    /// Renews the invisible times that are due, repeats failed outcomes, and gives up the messages that have expired.
    pub(super) fn renew_popped(&mut self, now: Now, assign: AssignId) {
        self.drop_expired(now, assign);
        self.send_renewals(now, assign);
        if self.consumers.sub_at(assign).is_some_and(|sub| sub.lite.is_none()) {
            self.pop(now, assign);
        }
    }

    pub(super) fn send_renewals(&mut self, now: Now, assign: AssignId) {
        let Some(assigned) = self.consumers.assigned.get(&assign).filter(|at| !at.popped.is_empty()) else { return };
        let invisible_ms = assigned.invisible_ms as i64;
        let renew_ms = assigned.renew_ms();
        let lease_ms = assigned.has_leases.then_some(assigned.lease.unwrap_or(0) as i64);
        let max_retries = self.consumers.sub_at(assign).and_then(retry_limit);
        self.timers.set_sooner(now.mono.plus_ms(renew_ms), Timer::Watch);
        for popped in assigned.popped.iter().filter(|popped| !popped.is_busy).cloned().collect::<Vec<_>>() {
            let Popped { serial, message, .. } = &popped;
            if popped.outcome.is_some() && !popped.is_in_doubt() {
                self.apply_outcome(now, assign, *serial);
            } else if (popped.must_renew || now.mono.ms_since(popped.renewed_at) >= renew_ms)
                && let Some((group, all, index)) = self.find_popped(assign, *serial)
            {
                all[index].is_busy = true;
                all[index].must_renew = false;
                all[index].renewed_at = now.mono;
                let (queue, lite) = locate(message.queue());
                let alone = (popped.isolation > Isolation::Wanted).then_some(popped.isolation == Isolation::Claimed);
                let renewal = Pop::ChangeInvisible {
                    group: &group,
                    queue,
                    receipt: &popped.receipt(),
                    offset: message.offset as i64,
                    invisible_ms,
                    suspend: None,
                    failure: Some(Cause::Expired.name()),
                    lease_ms,
                    alone,
                    max_retries: alone.and(max_retries),
                    lite,
                };
                if !self.send_to_master(now, message.queue(), &Request::Pop(renewal), Purpose::Renew(assign, *serial)) {
                    self.on_renewed(now, assign, *serial, None);
                }
            }
        }
    }

    /// Renews the leases that were bound to a lost connection.
    pub(crate) fn rebind_leases(&mut self, now: Now, address: &str) {
        let is_affected = |at: &ProcessQueue| {
            at.may_hold_leases() && self.routes.master(&at.queue.broker).is_none_or(|master| master == address)
        };
        for assign in self
            .consumers
            .assigned
            .keys()
            .copied()
            .filter(|assign| self.consumers.assigned.get(assign).is_some_and(is_affected))
            .collect::<Vec<_>>()
        {
            self.rebind(now, assign);
        }
    }

    /// Returns a broker's unstarted jobs, and renews the running ones at once.
    pub(super) fn rebind(&mut self, now: Now, assign: AssignId) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        assigned.popped.iter_mut().for_each(|job| job.must_renew |= job.outcome.is_none());
        // A server that keeps closing connections must not cause a busy loop.
        self.timers.set_sooner(now.mono.plus_ms(REBIND_MS), Timer::Watch);
        self.return_unstarted(now, assign, true);
    }

    /// Forgets the messages whose invisible time has ended, and reports that the group will receive them again.
    fn drop_expired(&mut self, now: Now, assign: AssignId) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        let expired: Vec<Popped> = assigned.popped.extract_if(.., |popped| popped.expires_at <= now.mono).collect();
        if expired.is_empty() {
            return;
        }
        if assigned.lease.is_some() {
            return expired.iter().for_each(|job| self.lose_job(assign, job));
        }
        let group = assigned.group;
        let queue = assigned.queue.clone();
        if expired.iter().any(|popped| popped.is_busy) {
            assigned.invisible_ms = (assigned.invisible_ms * 2).min(MAX_INVISIBLE_MS);
        }
        assigned.is_failing = true;
        let description = format!(
            "popped messages of topic '{}' will be redelivered: their invisible time could not be renewed; check the connection to broker '{}', and send large messages through a separate client",
            queue.topic, queue.broker
        );
        self.report_consumer_error(group, &queue.topic, &ClientError::new(ErrorKind::Timeout, description));
        // The broker may deliver an expired message again, so the rest of its lite topic must not overtake it.
        for popped in
            expired.iter().filter(|popped| popped.outcome.is_none() || is_light(&popped.message.queue().topic))
        {
            self.lose_popped(now, assign, popped.message.queue());
        }
        self.pop(now, assign);
    }

    /// Handles the response to a renewal, or its absence. A failed renewal is repeated at the next check.
    pub(crate) fn on_renewed(&mut self, now: Now, assign: AssignId, serial: u64, response: Option<&Response<'_>>) {
        let Some((requested_ms, lease)) = self.consumers.assigned.get(&assign).map(|at| (at.invisible_ms, at.lease))
        else {
            return;
        };
        let Some((_, all, index)) = self.find_popped(assign, serial) else { return };
        let popped = &mut all[index];
        popped.is_busy = false;
        let is_claim = popped.isolation > Isolation::Wanted && !popped.is_delivered;
        let is_yielding = popped.isolation == Isolation::Yielding;
        // The response may belong to an earlier renewal.
        if is_yielding && !(popped.must_renew && response.is_some()) {
            popped.isolation = Isolation::Shared;
        }
        match response {
            Some(response) if response.is_success() => {
                popped.receipt = renewed_receipt(popped, response).into();
                let invisible_ms = response.field("invisibleTime").and_then(|ms| ms.parse().ok());
                // For a lite topic, Apache's broker counts the time from the pop.
                let invisible_ms = invisible_ms.unwrap_or(RENEW_MS * 2).min(requested_ms);
                popped.expires_at = now.mono.plus_ms(response.field("lease").and(lease).unwrap_or(invisible_ms));
            }
            Some(response) if response.code == Code::NO_MESSAGE && lease.is_some() => {
                let job = all.remove(index);
                self.lose_job(assign, &job);
                return self.pop(now, assign);
            }
            Some(response) if response.code == Code::NO_MESSAGE && popped.outcome.is_none() => {
                let queue = popped.message.queue().clone();
                self.lose_popped(now, assign, &queue);
                return self.pop(now, assign);
            }
            _ => {
                // Only a lease is bound to a connection. Any other renewal is simply due again.
                popped.must_renew = lease.is_some();
                popped.renewed_at = Instant(0);
                // The other jobs must not wait for an unreachable broker.
                if is_claim {
                    popped.outcome = Some(PopOutcome::Release(0));
                }
                self.watch_soon(now, assign);
            }
        }
        self.apply_outcome(now, assign, serial);
        if (is_claim || is_yielding) && response.is_some() {
            self.send_renewals(now, assign);
            self.pop(now, assign);
        }
    }

    /// Reports that a worker's started job will run again.
    fn lose_job(&mut self, assign: AssignId, job: &Popped) {
        if let Some(consumer) = self.consumers.sub_at(assign).and_then(|sub| sub.consumer).filter(|_| job.is_delivered)
        {
            self.events.push_back(Event::LeaseLost {
                consumer,
                queue: job.message.queue().clone(),
                offset: job.message.offset,
                is_skipped: false,
            });
        }
    }

    /// Gives up the undecided messages of a queue, because the broker no longer hides one of them.
    pub(super) fn lose_popped(&mut self, now: Now, assign: AssignId, queue: &MessageQueue) {
        if let Some(group) = self.consumers.assigned.get(&assign).map(|assigned| assigned.group) {
            self.report_lost(group, queue);
            self.release_undecided(now, assign, queue);
        }
    }

    /// Returns the undecided messages of a queue to the broker.
    pub(super) fn release_undecided(&mut self, now: Now, assign: AssignId, queue: &MessageQueue) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        let mut serials = Vec::new();
        for popped in assigned.popped.iter_mut().filter(|at| at.outcome.is_none() && at.message.queue() == queue) {
            popped.outcome = Some(PopOutcome::Release(0));
            serials.push(popped.serial);
        }
        for serial in serials {
            self.apply_outcome(now, assign, serial);
        }
    }

    /// Sends the outcomes of a released queue's messages. The undecided ones become available to other members.
    pub(super) fn release_popped(
        &mut self,
        now: Now,
        group: &str,
        assigned: &ProcessQueue,
        leaving: Option<ConsumerId>,
    ) {
        // The worker's own pop must not take back the jobs that it returns.
        if assigned.may_hold_leases() {
            self.end_leases(now, group, &assigned.queue, leaving);
        }
        // An outcome that is in flight must not be sent twice.
        for popped in assigned.popped.iter().chain(&assigned.waiting).filter(|popped| popped.is_prefetched()) {
            if leaving.is_none() && popped.outcome.is_none() {
                self.report_lost(assigned.group, popped.message.queue());
            }
            self.send_pop_outcome(
                now,
                group,
                popped,
                (popped.outcome.unwrap_or(PopOutcome::Release(0)), None),
                Purpose::Notify,
            );
        }
    }

    /// Sends an outcome to the master of the message's broker. Returns `false` if the master is unknown.
    pub(super) fn send_pop_outcome(
        &mut self,
        now: Now,
        group: &str,
        popped: &Popped,
        (outcome, max_retries): (PopOutcome, Option<i32>),
        purpose: Purpose,
    ) -> bool {
        let Popped { message, failure, .. } = popped;
        let receipt = &*popped.receipt();
        let (queue, lite) = locate(message.queue());
        let offset = message.offset as i64;
        let origin_id = message.offset_message_id();
        let failure = Some(&**failure).filter(|report| !report.is_empty());
        let change = |invisible_ms, suspend| {
            Request::Pop(Pop::ChangeInvisible {
                group,
                queue,
                receipt,
                offset,
                invisible_ms,
                suspend,
                failure,
                lease_ms: None,
                alone: None,
                max_retries,
                lite,
            })
        };
        let request = match outcome {
            PopOutcome::Ack => Request::Pop(Pop::Ack { group, queue, receipt, offset, lite }),
            PopOutcome::Retry(ms) => change(ms as i64, None),
            PopOutcome::Release(ms) => change(ms as i64, Some(true)),
            PopOutcome::DeadLetter => Request::SendBack {
                position: message.position.0 as i64,
                group,
                delay_level: -1,
                origin_id: &origin_id,
                // A permission on the lite topic is then sufficient.
                origin_topic: if lite.is_some() { &message.queue().topic } else { &message.topic },
                max_reconsume_times: Some(0),
                failure,
            },
        };
        self.send_to_master(now, message.queue(), &request, purpose)
    }

    /// Sends a request to the master of the queue's broker. Returns `false` if the master is unknown.
    pub(super) fn send_to_master(
        &mut self,
        now: Now,
        queue: &MessageQueue,
        request: &Request<'_>,
        purpose: Purpose,
    ) -> bool {
        let Some(address) = self.routes.master(&queue.broker).map(ToString::to_string) else { return false };
        self.send_request(now, &address, request, self.config.request_timeout, Urgency::Background, purpose);
        true
    }

    /// Returns the group's name, the queue's popped messages, and the index of the message with this serial number.
    fn find_popped(&mut self, assign: AssignId, serial: u64) -> Option<(Arc<str>, &mut Vec<Popped>, usize)> {
        let assigned = self.consumers.assigned.get_mut(&assign)?;
        let index = assigned.popped.iter().position(|popped| popped.serial == serial)?;
        Some((self.consumers.groups.get(&assigned.group)?.name.clone(), &mut assigned.popped, index))
    }
}

fn retry_limit(sub: &TopicSubscription) -> Option<i32> {
    sub.handling.retries.map(|retries| retries.min(i32::MAX as u32) as i32)
}

/// Returns the queue and the lite topic by which a request names a message that was popped from `queue`.
fn locate(queue: &MessageQueue) -> (QueueRef<'_>, Option<&str>) {
    let lite = LiteTopic::from_queue(&queue.topic);
    (QueueRef { topic: lite.map_or(&*queue.topic, |lite| lite.parent), queue_id: queue.id }, lite.map(|lite| lite.name))
}

/// Builds the receipt handle that a renewal has made valid. Its first four fields change.
fn renewed_receipt(popped: &Popped, response: &Response<'_>) -> String {
    let [pop_time, invisible_time, revive_queue] =
        ["popTime", "invisibleTime", "reviveQid"].map(|name| response.field(name).unwrap_or_default());
    let rest = popped.receipt.splitn(5, ' ').nth(4).unwrap_or_default();
    format!("{} {pop_time} {invisible_time} {revive_queue} {rest}", popped.message.offset)
}
