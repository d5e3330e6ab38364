//! Redelivery of nacked messages.
//!
//! A nacked message is sent back to its broker, which counts the attempt and moves the message to the group's retry
//! topic after a delay. If the broker refuses, the client sends a copy to the retry topic itself. If the broker is
//! unreachable or does not support send-back, the client redelivers the message locally after the same delay. The
//! committed offset does not pass the message in the meantime, so it is never lost (DEL-1).

use skylark_core::prelude::*;
use skylark_core::record::failure::Cause;
use skylark_core::record::properties;
use skylark_core::time::Now;
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::{QueueRef, Request};
use skylark_core::wire::response::Response;

use super::decode;
use super::process_queue::{DeliveryState, PopOutcome, ProcessQueue, RetryPolicy, Unacked};
use super::received::Received;
use crate::connections::Urgency;
use crate::message::{MessageQueue, ORIGIN_MESSAGE_ID, OutgoingMessage, RECONSUME_TIME, RETRY_PREFIX, RETRY_TOPIC};
use crate::timers::Timer;
use crate::{AssignId, Client, ConsumerId, Purpose};

/// Timeout for a send-back request, in ms.
const SEND_BACK_TIMEOUT_MS: u64 = 5_000;
/// Maximum time for which a message is suspended, in ms: 12 hours.
const MAX_SUSPEND_MS: u64 = 43_200_000;

impl Client {
    /// Reports that a message could not be consumed, so that the broker redelivers it to the consumer group later. If
    /// the broker does not support that, the client redelivers it locally and does not commit past it in the meantime.
    pub fn nack(&mut self, now: Now, consumer: ConsumerId, queue: &MessageQueue, offset: u64) {
        self.nack_with(now, consumer, queue, offset, RetryPolicy::default(), "");
    }

    /// Like [`Self::nack`], but with a custom delay and retry limit, and an error text for the dead letter.
    pub fn nack_with(
        &mut self,
        now: Now,
        consumer: ConsumerId,
        queue: &MessageQueue,
        offset: u64,
        policy: RetryPolicy,
        error: &str,
    ) {
        self.fail_delivery(now, consumer, queue, offset, policy, (Cause::Handler, error));
    }

    /// Moves a message that no retry can help to the dead-letter queue. A broadcast consumer skips it.
    pub fn nack_invalid(&mut self, now: Now, consumer: ConsumerId, queue: &MessageQueue, offset: u64, error: &str) {
        let policy = RetryPolicy { delay: None, retries: Some(0) };
        self.fail_delivery(now, consumer, queue, offset, policy, (Cause::Invalid, error));
    }

    fn fail_delivery(
        &mut self,
        now: Now,
        consumer: ConsumerId,
        queue: &MessageQueue,
        offset: u64,
        policy: RetryPolicy,
        error: (Cause, &str),
    ) {
        let Some(sub) = self.consumers.sub_of(consumer) else { return };
        let is_worker = sub.is_worker();
        let is_ordered = sub.options.ordered;
        let policy = RetryPolicy { retries: policy.retries.or(sub.handling.retries.filter(|_| is_worker)), ..policy };
        if let Some(delay) = policy.delay.filter(|_| !is_worker && !is_ordered) {
            self.check_delay(consumer, delay, policy.delay_ms(1), "use a worker, whose delays are exact");
        }
        if let Some(assign) = self.consumers.assignment(consumer, queue) {
            self.retry(now, assign, offset, policy, error);
        } else {
            self.settle_popped(now, consumer, queue, offset, |popped| {
                popped.failure = report(&popped.message, error);
                let excused = if is_worker { popped.message.interruptions() } else { 0 };
                let times = popped.message.reconsume_times.saturating_sub(excused);
                if is_ordered {
                    policy.ordered_delay_ms(times).map_or(PopOutcome::DeadLetter, PopOutcome::Retry)
                } else if times >= policy.retries() {
                    PopOutcome::DeadLetter
                } else {
                    let exact = policy.delay.filter(|_| is_worker).map(|ms| ms.min(1 << 53));
                    PopOutcome::Retry(exact.unwrap_or_else(|| policy.delay_ms(times.saturating_add(1))))
                }
            });
        }
        self.process_pending(now);
    }

    /// Redelivers a message after `delay_ms` without counting a retry. In a lite group or an ordered queue, the following
    /// messages of its lite topic or queue wait as well.
    pub fn suspend(&mut self, now: Now, consumer: ConsumerId, queue: &MessageQueue, offset: u64, delay_ms: u64) {
        self.check_delay(consumer, delay_ms, MAX_SUSPEND_MS, "suspend the message again when it returns");
        let delay_ms = delay_ms.min(MAX_SUSPEND_MS);
        if let Some(assign) = self.consumers.assignment(consumer, queue) {
            let unacked = self.consumers.assigned.get_mut(&assign).and_then(|assigned| assigned.unacked_mut(offset));
            if let Some(unacked) = unacked.filter(|unacked| unacked.state == DeliveryState::Delivered) {
                // The redelivery adds 1.
                unacked.message.reconsume_times = unacked.message.reconsume_times.saturating_sub(1);
                self.redeliver_after(now, assign, offset, delay_ms);
            }
        } else {
            self.settle_popped(now, consumer, queue, offset, |_| PopOutcome::Release(delay_ms));
        }
        self.process_pending(now);
    }

    fn retry(&mut self, now: Now, assign: AssignId, offset: u64, policy: RetryPolicy, error: (Cause, &str)) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        let group = assigned.group;
        let in_order = assigned.lock.is_some();
        let is_broadcast = assigned.skips_commits;
        let Some(unacked) = assigned.unacked_mut(offset).filter(|at| at.state == DeliveryState::Delivered) else {
            return;
        };
        unacked.state = DeliveryState::SendingBack(policy);
        unacked.failure = report(&unacked.message, error);
        let message = unacked.message.clone();
        let received_at = unacked.received_at;
        let failure = unacked.failure.clone();
        self.trace_consumed(now, group, &message, received_at, false);
        let delay = policy.ordered_delay_ms(message.reconsume_times).filter(|_| in_order);
        if delay.is_some() || is_broadcast {
            self.report_failure(now, assign, offset, delay.unwrap_or(0), &failure);
        }
        match delay {
            Some(delay) => self.redeliver_after(now, assign, offset, delay),
            // A broadcast group has no dead-letter queue, so the consumer skips the message.
            None if is_broadcast && message.reconsume_times >= policy.retries() => {
                self.apply_acks(now, assign, &[offset]);
            }
            None if is_broadcast => self.schedule_redelivery(now, assign, offset),
            None => self.send_back(now, assign, offset, policy),
        }
    }

    /// Tells the broker about a failure that it would otherwise not see.
    fn report_failure(&mut self, now: Now, assign: AssignId, offset: u64, delay_ms: u64, failure: &str) {
        let Some(ProcessQueue { queue, group, .. }) = self.consumers.assigned.get(&assign) else { return };
        let group = self.consumers.groups.get(group).filter(|group| group.is_member());
        let (Some(group), Some(address)) = (group, self.routes.master(&queue.broker)) else { return };
        let queue = QueueRef { topic: &queue.topic, queue_id: queue.id };
        let request = Request::ReportFailure {
            group: &group.name,
            queue,
            offset: offset as i64,
            delay_ms: delay_ms as i64,
            failure,
        };
        let timers = &mut self.timers;
        let timeout = self.config.request_timeout;
        self.connections.send_request(
            now.mono,
            timers,
            address,
            &request,
            true,
            timeout,
            Urgency::Background,
            Purpose::Notify,
        );
    }

    /// Asks the broker to redeliver a message later.
    pub(super) fn send_back(&mut self, now: Now, assign: AssignId, offset: u64, policy: RetryPolicy) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        let Some(group) = self.consumers.groups.get(&assigned.group).map(|group| group.name.clone()) else { return };
        let in_order = assigned.lock.is_some();
        let master = self.routes.master(&assigned.queue.broker);
        let Some(unacked) = assigned.unacked_mut(offset) else { return };
        unacked.state = DeliveryState::SendingBack(policy);
        let message = unacked.message.clone();
        let failure = unacked.failure.clone();
        let Some(address) = master.map(ToString::to_string) else {
            return self.on_send_back_failed(now, assign, offset);
        };
        let request = Request::SendBack {
            position: message.position.0 as i64,
            group: &group,
            // For an ordered queue, this point is reached only when the retries are exhausted. A negative level moves
            // the message to the dead-letter queue immediately, which unblocks the queue.
            delay_level: if in_order { -1 } else { policy.level() },
            origin_id: &message.offset_message_id(),
            origin_topic: &message.topic,
            max_reconsume_times: Some(policy.retries()),
            failure: Some(&failure),
        };
        self.send_request(
            now,
            &address,
            &request,
            SEND_BACK_TIMEOUT_MS,
            Urgency::Background,
            Purpose::SendBack(assign, offset),
        );
    }

    pub(crate) fn on_send_back_response(&mut self, now: Now, assign: AssignId, offset: u64, response: &Response<'_>) {
        match response.code {
            // `FLUSH_SLAVE_TIMEOUT` means that the master has stored the message but a slave has not yet.
            Code::SUCCESS | Code::FLUSH_SLAVE_TIMEOUT => {
                self.on_retry_copy_sent(now, assign, offset, true);
                self.find_retry_topic(now, assign);
            }
            Code::SERVICE_NOT_AVAILABLE => self.on_send_back_failed(now, assign, offset),
            Code::REQUEST_CODE_NOT_SUPPORTED => self.schedule_redelivery(now, assign, offset),
            _ => self.send_retry_copy(now, assign, offset),
        }
    }

    /// Requests the route of the group's retry topic if it is unknown, because a send-back may have just created the
    /// topic.
    fn find_retry_topic(&mut self, now: Now, assign: AssignId) {
        let group = self.consumers.assigned.get(&assign).and_then(|a| self.consumers.groups.get(&a.group));
        let Some(retry) = group.map(|group| format!("{RETRY_PREFIX}{}", group.name)) else { return };
        if self.routes.topic(&retry).read.is_empty() {
            self.refresh_route_throttled(now, &retry);
        }
    }

    /// Sends a copy of a message to the group's retry topic, after the broker refused the send-back.
    fn send_retry_copy(&mut self, now: Now, assign: AssignId, offset: u64) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        let group = assigned.group;
        let Some(Unacked { message, state: DeliveryState::SendingBack(policy), .. }) = assigned.unacked_mut(offset)
        else {
            return;
        };
        let message = message.clone();
        let policy = *policy;
        let Some(group) = self.consumers.groups.get(&group).map(|group| group.name.clone()) else { return };
        let times = message.reconsume_times.saturating_add(1);
        // If the body could not be decompressed, redeliver the message locally. A copy sent to the retry topic would
        // still have the compressed body, but not the flags that mark it as compressed.
        if message.body_error.is_some() {
            return self.schedule_redelivery(now, assign, offset);
        }
        let mut copy = OutgoingMessage::new(format!("{RETRY_PREFIX}{group}"), message.body());
        copy.flag = message.flag;
        let user_properties =
            properties::iter(message.properties()).filter(|(name, _)| !decode::is_system_property(name));
        // Use `extend`, because collecting into a `BTreeMap` sorts, which adds 4 KB to the wasm client.
        copy.properties.extend(user_properties.map(|(name, value)| (name.to_string(), value.to_string())));
        let origin =
            message.property(ORIGIN_MESSAGE_ID).map_or_else(|| message.offset_message_id(), ToString::to_string);
        let retry_properties = [
            (RETRY_TOPIC, message.topic.to_string()),
            (ORIGIN_MESSAGE_ID, origin),
            (RECONSUME_TIME, times.to_string()),
            ("MAX_RECONSUME_TIMES", policy.retries().to_string()),
            ("DELAY", policy.level_of(times).to_string()),
        ];
        copy.properties.extend(retry_properties.map(|(name, value)| (name.to_string(), value)));
        if self.send_to_retry(now, (assign, offset), &copy, times, policy.retries()).is_err() {
            self.schedule_redelivery(now, assign, offset);
        }
    }

    /// Acks a nacked message if its copy was stored in the retry topic, and otherwise schedules a local redelivery.
    pub(crate) fn on_retry_copy_sent(&mut self, now: Now, assign: AssignId, offset: u64, stored: bool) {
        // After a truncation, the offset can belong to another message.
        let unacked = self.consumers.assigned.get_mut(&assign).and_then(|assigned| assigned.unacked_mut(offset));
        if stored && matches!(unacked, Some(Unacked { state: DeliveryState::SendingBack(_), .. })) {
            self.apply_acks(now, assign, &[offset]);
        } else {
            self.schedule_redelivery(now, assign, offset);
        }
    }

    /// Keeps a message whose send-back got no response. Its local delay can be hours, during which the queue's offset could
    /// not advance, so [`Self::repeat_send_backs`] passes it to the broker once that is reachable.
    pub(crate) fn on_send_back_failed(&mut self, now: Now, assign: AssignId, offset: u64) {
        let Some(unacked) = self.consumers.assigned.get_mut(&assign).and_then(|at| at.unacked_mut(offset)) else {
            return;
        };
        let DeliveryState::SendingBack(policy) = unacked.state else { return };
        unacked.state = DeliveryState::Unsent(policy);
        unacked.message.detach();
        let delay_ms = policy.delay_ms(unacked.message.reconsume_times.saturating_add(1));
        self.timers.set_sooner(now.mono.plus_ms(delay_ms), Timer::Redeliver(assign, offset));
        self.advance_revoke(now, assign);
    }

    pub(super) fn repeat_send_backs(&mut self, now: Now, assign: AssignId) {
        let unacked = self.consumers.assigned.get(&assign).into_iter().flat_map(ProcessQueue::unacked);
        let unsent = unacked.filter_map(|unacked| match unacked.state {
            DeliveryState::Unsent(policy) => Some((unacked.message.offset, policy)),
            _ => None,
        });
        for (offset, policy) in unsent.collect::<Vec<_>>() {
            self.send_back(now, assign, offset, policy);
            self.watch_soon(now, assign);
        }
    }

    /// Schedules a local redelivery of a message that could not be sent back.
    pub(crate) fn schedule_redelivery(&mut self, now: Now, assign: AssignId, offset: u64) {
        let unacked = self.consumers.assigned.get_mut(&assign).and_then(|assigned| assigned.unacked_mut(offset));
        if let Some(Unacked { message, state: DeliveryState::SendingBack(policy), .. }) = unacked {
            let delay = policy.delay_ms(message.reconsume_times.saturating_add(1));
            self.redeliver_after(now, assign, offset, delay);
        }
    }

    fn redeliver_after(&mut self, now: Now, assign: AssignId, offset: u64, delay_ms: u64) {
        if let Some(unacked) = self.consumers.assigned.get_mut(&assign).and_then(|at| at.unacked_mut(offset)) {
            unacked.state = DeliveryState::Backoff;
            unacked.message.detach();
            self.timers.set(now.mono.plus_ms(delay_ms), Timer::Redeliver(assign, offset));
            self.advance_revoke(now, assign);
        }
    }

    pub(crate) fn redeliver(&mut self, now: Now, assign: AssignId, offset: u64) {
        let unacked = self.consumers.assigned.get_mut(&assign).and_then(|assigned| assigned.unacked_mut(offset));
        // The timer may date from before the client lost the queue and read the message again.
        if let Some(unacked) =
            unacked.filter(|unacked| matches!(unacked.state, DeliveryState::Backoff | DeliveryState::Unsent(_)))
        {
            unacked.state = DeliveryState::Queued;
            unacked.message.reconsume_times = unacked.message.reconsume_times.saturating_add(1);
            self.deliver_queued(now, assign);
        }
    }
}

/// Returns the `failure` field for a nacked message.
fn report(message: &Received, (cause, error): (Cause, &str)) -> String {
    if message.body_error.is_some() { Cause::Invalid } else { cause }.report(error)
}
