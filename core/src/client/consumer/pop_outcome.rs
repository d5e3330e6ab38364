//! Keeps popped messages invisible while this client holds them, and sends their outcome to the broker.
//!
//! A renewal replaces the message's receipt handle, so an outcome waits for a renewal that is in flight. A renewal or
//! an outcome that fails is repeated until the invisible time ends, which covers a broker restart or an election.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::process_queue::{ANY_QUEUE, PopOutcome, Popped};
use crate::client::connections::Urgency;
use crate::client::error::{ClientError, ErrorKind};
use crate::client::message::MessageQueue;
use crate::client::{AssignId, Client, ConsumerId, GroupId, Purpose};
use crate::record::failure::Cause;
use crate::time::Now;
use crate::wire::codes::Code;
use crate::wire::light::{LiteTopic, is_light};
use crate::wire::request::{Pop, QueueRef, Request};
use crate::wire::response::Response;

/// Upper limit of the invisible time, in ms. The time doubles whenever a renewal is too slow, for example behind a large
/// upload on the same connection.
const MAX_INVISIBLE_MS: u64 = 960_000;
/// Age at which the invisible time is renewed, in ms. The remaining time covers a broker restart or an election.
const RENEW_MS: u64 = 15_000;

impl Client {
    /// Records the application's decision about a popped message.
    pub(super) fn settle_popped(
        &mut self,
        now: Now,
        consumer: ConsumerId,
        queue: &MessageQueue,
        offset: u64,
        decide: impl FnOnce(&mut Popped) -> PopOutcome,
    ) {
        let Some((group, topic)) = self.consumers.find(consumer) else { return };
        let any_queue = MessageQueue { topic: topic.clone(), broker: queue.broker.clone(), id: ANY_QUEUE };
        let Some(assign) = self.consumers.assignment(consumer, &any_queue) else { return };
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        let is_match = |at: &&mut Popped| at.is_delivered && at.message.offset == offset && at.message.queue() == queue;
        let Some(popped) = assigned.popped.iter_mut().filter(|at| at.outcome.is_none()).find(is_match) else { return };
        let outcome = decide(popped);
        popped.outcome = Some(outcome);
        let (serial, message, received_at) = (popped.serial, popped.message.clone(), popped.received_at);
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
    fn apply_outcome(&mut self, now: Now, assign: AssignId, serial: u64) {
        let Some((group, all, index)) = self.find_popped(assign, serial) else { return };
        let Some(outcome) = all[index].outcome.filter(|_| !all[index].is_busy) else { return };
        all[index].is_busy = true;
        let popped = all[index].clone();
        if !self.send_pop_outcome(now, &group, &popped, outcome, Purpose::PopOutcome(assign, serial)) {
            self.on_pop_outcome(now, assign, serial, None);
        }
    }

    /// Handles the response to an outcome, or its absence. A message is acked once it is in the dead-letter queue.
    pub(crate) fn on_pop_outcome(&mut self, now: Now, assign: AssignId, serial: u64, code: Option<Code>) {
        let Some((_, all, index)) = self.find_popped(assign, serial) else { return };
        all[index].is_busy = false;
        let queue = all[index].message.queue().clone();
        match code {
            Some(Code::SUCCESS) if all[index].outcome == Some(PopOutcome::DeadLetter) => {
                all[index].outcome = Some(PopOutcome::Ack);
                self.apply_outcome(now, assign, serial);
            }
            // `NO_MESSAGE` means that the receipt handle is no longer valid, so a repeat cannot succeed.
            Some(Code::SUCCESS | Code::NO_MESSAGE) => {
                all.remove(index);
                self.pop(now, assign);
            }
            _ => self.watch_soon(now, assign),
        }
        self.deliver_next_lite(now, assign, &queue);
    }

    /// Renews the invisible times that are due, repeats failed outcomes, and gives up the messages that have expired.
    pub(super) fn renew_popped(&mut self, now: Now, assign: AssignId) {
        self.drop_expired(now, assign);
        let Some(assigned) = self.consumers.assigned.get(&assign) else { return };
        let invisible_ms = assigned.invisible_ms as i64;
        for popped in assigned.popped.iter().filter(|popped| !popped.is_busy).cloned().collect::<Vec<_>>() {
            let Popped { serial, message, receipt, .. } = &popped;
            if popped.outcome.is_some() {
                self.apply_outcome(now, assign, *serial);
            } else if now.mono.ms_since(popped.renewed_at) >= RENEW_MS
                && let Some((group, all, index)) = self.find_popped(assign, *serial)
            {
                all[index].is_busy = true;
                let (queue, lite) = locate(message.queue());
                let offset = message.offset as i64;
                let renewal = Pop::ChangeInvisible {
                    group: &group,
                    queue,
                    receipt,
                    offset,
                    invisible_ms,
                    suspend: None,
                    failure: Some(Cause::Expired.name()),
                    lite,
                };
                if !self.send_to_master(now, message.queue(), &Request::Pop(renewal), Purpose::Renew(assign, *serial)) {
                    self.on_renewed(now, assign, *serial, None);
                }
            }
        }
    }

    /// Forgets the messages whose invisible time has ended, and reports that the group will receive them again.
    fn drop_expired(&mut self, now: Now, assign: AssignId) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        let expired: Vec<Popped> = assigned.popped.extract_if(.., |popped| popped.expires_at <= now.mono).collect();
        if expired.is_empty() {
            return;
        }
        let (group, queue) = (assigned.group, assigned.queue.clone());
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
        let requested_ms = self.consumers.assigned.get(&assign).map_or(0, |assigned| assigned.invisible_ms);
        let Some((_, all, index)) = self.find_popped(assign, serial) else { return };
        let popped = &mut all[index];
        popped.is_busy = false;
        match response {
            Some(response) if response.is_success() => {
                (popped.receipt, popped.renewed_at) = (renewed_receipt(popped, response), now.mono);
                let invisible_ms = response.field("invisibleTime").and_then(|ms| ms.parse().ok());
                // For a lite topic, Apache's broker counts the time from the pop.
                popped.expires_at = now.mono.plus_ms(invisible_ms.unwrap_or(RENEW_MS * 2).min(requested_ms));
            }
            Some(response) if response.code == Code::NO_MESSAGE && popped.outcome.is_none() => {
                let queue = popped.message.queue().clone();
                self.lose_popped(now, assign, &queue);
                return self.pop(now, assign);
            }
            _ => self.watch_soon(now, assign),
        }
        self.apply_outcome(now, assign, serial);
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
    pub(super) fn release_popped(&mut self, now: Now, group: (GroupId, &str), all: &[Popped], must_report: bool) {
        // An outcome that is in flight must not be sent twice.
        for popped in all.iter().filter(|popped| popped.is_prefetched()) {
            if must_report && popped.outcome.is_none() {
                self.report_lost(group.0, popped.message.queue());
            }
            self.send_pop_outcome(
                now,
                group.1,
                popped,
                popped.outcome.unwrap_or(PopOutcome::Release(0)),
                Purpose::Notify,
            );
        }
    }

    /// Sends an outcome to the master of the message's broker. Returns `false` if the master is unknown.
    pub(super) fn send_pop_outcome(
        &mut self,
        now: Now,
        group: &str,
        Popped { message, receipt, failure, .. }: &Popped,
        outcome: PopOutcome,
        purpose: Purpose,
    ) -> bool {
        let (queue, lite) = locate(message.queue());
        let (offset, origin_id) = (message.offset as i64, message.offset_message_id());
        let failure = Some(&**failure).filter(|report| !report.is_empty());
        let change = |invisible_ms, suspend| {
            Request::Pop(Pop::ChangeInvisible { group, queue, receipt, offset, invisible_ms, suspend, failure, lite })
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
    fn send_to_master(&mut self, now: Now, queue: &MessageQueue, request: &Request<'_>, purpose: Purpose) -> bool {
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
