//! Keeps popped messages invisible while this client holds them, and sends their outcome to the broker.
//!
//! A renewal replaces the message's receipt handle, so an outcome waits for a renewal that is in flight. If an outcome
//! is lost, the broker redelivers the message after its invisible time.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::process_queue::{ANY_QUEUE, PopOutcome, Popped};
use crate::client::connections::Urgency;
use crate::client::message::MessageQueue;
use crate::client::{AssignId, Client, ConsumerId, GroupId, Purpose};
use crate::time::Now;
use crate::wire::codes::Code;
use crate::wire::request::{Pop, QueueRef, Request};
use crate::wire::response::Response;

/// Time for which a popped message is hidden from other consumers, in ms. Java: `popInvisibleTime`.
pub(super) const INVISIBLE_MS: u64 = 60_000;
/// Age at which the invisible time is renewed, in ms. The remaining time covers a broker restart or an election.
const RENEW_MS: u64 = 15_000;

impl Client {
    /// Records the application's decision about a popped message. `decide` receives the number of earlier failures.
    pub(super) fn settle_popped(
        &mut self,
        now: Now,
        consumer: ConsumerId,
        queue: &MessageQueue,
        offset: u64,
        decide: impl FnOnce(i32) -> PopOutcome,
    ) {
        let Some((group, topic)) = self.consumers.find(consumer) else { return };
        let any_queue = MessageQueue { topic: topic.clone(), broker: queue.broker.clone(), id: ANY_QUEUE };
        let Some(assign) = self.consumers.assignment(consumer, &any_queue) else { return };
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        let is_match = |at: &&mut Popped| at.message.offset == offset && at.message.queue() == queue;
        let Some(popped) = assigned.popped.iter_mut().filter(|at| at.outcome.is_none()).find(is_match) else { return };
        let outcome = *popped.outcome.insert(decide(popped.message.reconsume_times));
        let (serial, message, received_at) = (popped.serial, popped.message.clone(), popped.received_at);
        if outcome != PopOutcome::Release {
            self.trace_consumed(now, group, &message, received_at, outcome == PopOutcome::Ack);
        }
        self.apply_outcome(now, assign, serial);
    }

    /// Sends a message's outcome, if it has one and no request for the message is in flight.
    fn apply_outcome(&mut self, now: Now, assign: AssignId, serial: u64) {
        let Some((group, all, index)) = self.find_popped(assign, serial) else { return };
        let Some(outcome) = all[index].outcome.filter(|_| !all[index].is_busy) else { return };
        if outcome != PopOutcome::DeadLetter {
            let popped = all.swap_remove(index);
            self.send_pop_outcome(now, &group, &popped, outcome);
            return self.pop(now, assign);
        }
        all[index].is_busy = true;
        let message = all[index].message.clone();
        let request = Request::SendBack {
            position: message.position.0 as i64,
            group: &group,
            delay_level: -1,
            origin_id: &message.offset_message_id(),
            origin_topic: &message.topic,
            max_reconsume_times: Some(0),
        };
        if !self.send_to_master(now, message.queue(), &request, Purpose::DeadLetter(assign, serial)) {
            self.on_dead_lettered(now, assign, serial, false);
        }
    }

    /// Acks a popped message once the broker has moved it to the dead-letter queue. If the move failed, the message is
    /// redelivered after its invisible time.
    pub(crate) fn on_dead_lettered(&mut self, now: Now, assign: AssignId, serial: u64, is_moved: bool) {
        let Some((group, all, index)) = self.find_popped(assign, serial) else { return };
        let popped = all.swap_remove(index);
        if is_moved {
            self.send_pop_outcome(now, &group, &popped, PopOutcome::Ack);
        }
        self.pop(now, assign);
    }

    /// Renews the invisible times that are due, and gives up the messages whose invisible time has expired.
    pub(super) fn renew_popped(&mut self, now: Now, assign: AssignId) {
        let Some(assigned) = self.consumers.assigned.get(&assign) else { return };
        let is_due = |popped: &&Popped| !popped.is_busy && now.mono.ms_since(popped.renewed_at) >= RENEW_MS;
        for serial in assigned.popped.iter().filter(is_due).map(|popped| popped.serial).collect::<Vec<_>>() {
            let Some((group, all, index)) = self.find_popped(assign, serial) else { continue };
            let Popped { message, receipt, renewed_at, .. } = &all[index];
            let (message, receipt) = (message.clone(), receipt.clone());
            if now.mono.ms_since(*renewed_at) >= INVISIBLE_MS {
                self.lose_popped(now, assign, message.queue());
                continue;
            }
            let request = Request::Pop(Pop::ChangeInvisible {
                group: &group,
                queue: QueueRef { topic: &message.queue().topic, queue_id: message.queue().id },
                receipt: &receipt,
                offset: message.offset as i64,
                invisible_ms: INVISIBLE_MS as i64,
                suspend: None,
            });
            let is_sent = self.send_to_master(now, message.queue(), &request, Purpose::Renew(assign, serial));
            if let Some((_, all, index)) = self.find_popped(assign, serial) {
                all[index].is_busy = is_sent;
            }
        }
    }

    /// Handles the response to a renewal, or its absence. A failed renewal is repeated at the next check.
    pub(crate) fn on_renewed(&mut self, now: Now, assign: AssignId, serial: u64, response: Option<&Response<'_>>) {
        let Some((_, all, index)) = self.find_popped(assign, serial) else { return };
        let popped = &mut all[index];
        popped.is_busy = false;
        match response {
            Some(response) if response.is_success() => {
                (popped.receipt, popped.renewed_at) = (renewed_receipt(popped, response), now.mono);
            }
            Some(response) if response.code == Code::NO_MESSAGE && popped.outcome.is_none() => {
                let queue = popped.message.queue().clone();
                return self.lose_popped(now, assign, &queue);
            }
            _ => {}
        }
        self.apply_outcome(now, assign, serial);
    }

    /// Gives up the undecided messages of a queue, because the broker no longer hides one of them.
    fn lose_popped(&mut self, now: Now, assign: AssignId, queue: &MessageQueue) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        let mut serials = Vec::new();
        for popped in assigned.popped.iter_mut().filter(|at| at.outcome.is_none() && at.message.queue() == queue) {
            popped.outcome = Some(PopOutcome::Release);
            serials.push(popped.serial);
        }
        let group = assigned.group;
        self.report_lost(group, queue);
        for serial in serials {
            self.apply_outcome(now, assign, serial);
        }
    }

    /// Sends the outcomes of a released queue's messages. The undecided ones become available to other members.
    pub(super) fn release_popped(&mut self, now: Now, group: (GroupId, &str), all: &[Popped], must_report: bool) {
        for popped in all {
            if must_report && popped.outcome.is_none() {
                self.report_lost(group.0, popped.message.queue());
            }
            self.send_pop_outcome(now, group.1, popped, popped.outcome.unwrap_or(PopOutcome::Release));
        }
    }

    pub(super) fn send_pop_outcome(&mut self, now: Now, group: &str, popped: &Popped, outcome: PopOutcome) {
        let source = popped.message.queue();
        let (receipt, offset) = (&*popped.receipt, popped.message.offset as i64);
        let queue = QueueRef { topic: &source.topic, queue_id: source.id };
        let change =
            |invisible_ms, suspend| Pop::ChangeInvisible { group, queue, receipt, offset, invisible_ms, suspend };
        let request = Request::Pop(match outcome {
            PopOutcome::Ack => Pop::Ack { group, queue, receipt, offset },
            PopOutcome::Retry(ms) => change(ms as i64, None),
            PopOutcome::Release => change(0, Some(true)),
            // The move to the dead-letter queue is not confirmed, so the invisible time must expire.
            PopOutcome::DeadLetter => return,
        });
        self.send_to_master(now, source, &request, Purpose::Notify);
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

/// Builds the receipt handle that a renewal has made valid. Its first four fields change.
fn renewed_receipt(popped: &Popped, response: &Response<'_>) -> String {
    let [pop_time, invisible_time, revive_queue] =
        ["popTime", "invisibleTime", "reviveQid"].map(|name| response.field(name).unwrap_or_default());
    let rest = popped.receipt.splitn(5, ' ').nth(4).unwrap_or_default();
    format!("{} {pop_time} {invisible_time} {revive_queue} {rest}", popped.message.offset)
}
