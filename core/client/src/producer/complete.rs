//! Handles the outcome of a send attempt: retries the send, or reports its result.

use core::mem;

use skylark_core::prelude::*;
use skylark_core::record::sys_flag;
use skylark_core::time::Now;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::reply::Dedup;
use skylark_core::wire::response::Response;

use super::select_queue::FaultyBrokers;
use super::send_result::parse_send_results;
use super::{BACKOFF_MS, PendingSend, SendOrigin};
use crate::error::{ClientError, ErrorKind, is_retryable_code, is_unconfirmed_code};
use crate::message::{SendResult, SendStatus};
use crate::request_reply::is_requester_gone;
use crate::timers::Timer;
use crate::trace::SendTrace;
use crate::{AdminRequest, Client, Event, SendId, refused};

/// Maximum time for which a send waits for the broker that may have its message, in ms.
const MAX_PIN_MS: u64 = 30_000;

fn timeout_error(send: &PendingSend) -> ClientError {
    ClientError::new(
        ErrorKind::Timeout,
        format!(
            "no route for topic '{}' within {} ms; check that the NameServer and a broker are running",
            send.topic, send.timeout
        ),
    )
}

impl Client {
    pub(crate) fn on_send_response(&mut self, now: Now, id: SendId, response: &Response<'_>) {
        let Some(send) = self.producers.sends.get_mut(&id) else { return };
        send.in_flight = None;
        if !response.is_success() {
            self.producers.sequences.mark_delayed(id);
        }
        if send.step.as_ref().is_some_and(|step| step.request().is_some())
            && let Some(queue) = send.queue.clone()
        {
            return self.on_lane_response(now, id, &queue, response);
        }
        match response.code {
            Code::SUCCESS => {}
            code if is_unconfirmed_code(code) => return self.fail_unconfirmed_send(now, id, response),
            Code::QUERY_NOT_FOUND if !send.after.is_empty() => {
                // The former broker of a moved key lacks the message, so the new one may store it.
                send.pinned_until.take_if(|_| send.keys.first() == Some(&send.after));
                send.out_of_turn = send.out_of_turn.saturating_add(1);
                self.producers.wake_next(&mut self.timers, id);
                return self.try_send(now, id);
            }
            // No client waits for this reply any more. An error would make the consumer handle the request again.
            _ if send.is_reply && is_requester_gone(response) => return self.finish_without_offset(now, id),
            code => {
                let broker = send.queue.as_ref().map_or("", |queue| &*queue.broker);
                let reason = format!("broker '{broker}' refused a message for topic '{}'", send.topic);
                let error = refused(&reason, response);
                if code == Code::TOPIC_NOT_EXIST {
                    self.routes.unpin_lite_broker(&send.topic);
                }

                let may_wait = self.tokens.is_some() && !send.has_one_attempt();
                if let Some(delay) = response.quota_delay_ms().filter(|_| may_wait) {
                    self.on_send_throttled(now, id, error, delay);
                } else if is_retryable_code(code) {
                    let is_pause = code == Code::SERVICE_NOT_AVAILABLE || response.reason() == Some(Reason::KeysMoving);
                    self.on_send_failed(now, id, error, !is_pause);
                } else {
                    self.finish_send(now, id, Err(error));
                }
                return;
            }
        }
        let dedup = (send.dedup_hash.is_some() || send.is_chained()).then(|| response.field("dedup")).flatten();
        self.record_success(now, id, dedup.is_some());
        let Some(send) = self.producers.sends.get_mut(&id) else { return };
        send.is_untraced = self.config.trace && response.field("TRACE_ON") == Some("false");
        let mut keys = mem::take(&mut send.keys);
        // The response to a repeated send names the message that the first one stored.
        if let Some(first) = send.dedup_hash.and_then(|_| response.send_receipt().ok())
            && !first.transaction_id.is_empty()
        {
            send.dedup = dedup.map(|outcome| match outcome {
                "3" => Dedup::ContentDiffers,
                // This client's own retry is not the application's duplicate.
                "2" if keys != [first.transaction_id] => Dedup::Duplicate,
                _ => Dedup::New,
            });
            keys = Vec::from([first.transaction_id.into()]);
        }
        let result = parse_send_results(&send.topic, send.queue.as_ref(), keys, response).map(|(results, handle)| {
            send.recall_handle = handle;
            results
        });
        self.finish_send(now, id, result);
    }

    /// Records what a successful send shows about its broker.
    pub(super) fn record_success(&mut self, now: Now, id: SendId, is_deduplicated: bool) {
        let Some(send) = self.producers.sends.get(&id) else { return };
        let Some(queue) = &send.queue else { return };
        if send.is_chained() {
            self.producers.ordering_brokers.insert(queue.broker.clone(), is_deduplicated);
        }
        let latency = now.mono.ms_since(send.sent_at);
        self.producers.faulty.record_success(now.mono, &queue.broker, latency, self.config.avoid_slow);
    }

    /// Fails a send that the broker has stored, but has not flushed or replicated as configured (DUR-3). The client does not
    /// retry it, because each attempt would store another copy.
    fn fail_unconfirmed_send(&mut self, now: Now, id: SendId, response: &Response<'_>) {
        let Some(send) = self.producers.sends.get_mut(&id) else { return };
        let broker = send.queue.as_ref().map_or_default(|queue| queue.broker.clone());
        let reason = format!("broker '{broker}' stored a message for topic '{}', but can still lose it", send.topic);
        let remedy = "check the broker's disk and slaves; sending it again may store a duplicate";
        let error =
            ClientError { stored_on: Some((*broker).into()), ..crate::refused_with(&reason, response.code, remedy) };
        let is_half = send.sys_flag & sys_flag::TRANSACTION_PREPARED != 0;
        let rollback = response.send_receipt().ok().filter(|_| is_half).map(|half| AdminRequest::EndTransaction {
            group: send.group.to_string(),
            broker: broker.to_string(),
            offset: half.queue_offset as u64,
            offset_message_id: half.msg_id.to_string(),
            message_id: send.keys.pop().unwrap_or_default(),
            commit: Some(false),
            checked: false,
        });
        self.producers.faulty.record_failure(now.mono, &broker);
        self.producers.overtake(&mut self.timers, id);
        self.finish_send(now, id, Err(error));
        // If this request fails, a transaction check resolves the half message.
        if let Some(Ok(call)) = rollback.map(|request| self.admin(now, request)) {
            self.cancel_admin(call);
        }
    }

    /// Handles a retryable failure of a send attempt. `maybe_stored` is `false` only if the message was certainly not
    /// stored.
    pub(crate) fn on_send_failed(&mut self, now: Now, id: SendId, error: ClientError, maybe_stored: bool) {
        self.producers.sequences.mark_delayed(id);
        let is_in_doubt = maybe_stored && !matches!(error.kind, ErrorKind::Refused(code) if code != Code::SYSTEM_ERROR);
        if maybe_stored && error.kind != ErrorKind::Refused(Code::SYSTEM_BUSY) {
            self.producers.overtake(&mut self.timers, id);
        }
        let keeps_order = self.producers.sends.get(&id).is_some_and(|send| self.producers.keeps_order(send));
        self.producers.wake_next(&mut self.timers, id);
        let Some(send) = self.producers.sends.get_mut(&id) else { return };
        let topic = send.topic.clone();
        let is_broker_fault = |kind| {
            matches!(kind, ErrorKind::Connect | ErrorKind::Timeout | ErrorKind::Refused(Code::SERVICE_NOT_AVAILABLE))
        };
        if let Some(queue) = send.queue.as_ref().filter(|_| is_broker_fault(error.kind)) {
            self.producers.faulty.record_failure(now.mono, &queue.broker);
        }
        // A stalled broker can cost several connections, and giving up would let this send arrive after later ones.
        let is_free = keeps_order && is_broker_fault(error.kind) && send.attempts_left > 1;
        send.in_flight = None;
        send.error = Some(error);
        send.failures += 1;
        send.attempts_left -= u32::from(maybe_stored && !is_free || send.has_one_attempt());
        // Another broker would store a repeated keyed send twice.
        if is_in_doubt && send.hash.is_some() && !keeps_order {
            send.attempts_left = 0;
        }
        // A possible duplicate is better than a failure, so other brokers get the last third of the time, and the last of
        // several retries.
        if send.pinned_until.is_none() {
            let pin_ms = (send.deadline.ms_since(now.mono) / 3 * 2).min(MAX_PIN_MS);
            send.pinned_until = is_in_doubt.then(|| now.mono.plus_ms(pin_ms));
        } else if maybe_stored && send.attempts_left == 1 {
            send.pinned_until = Some(now.mono);
        }
        if send.attempts_left == 0 || now.mono >= send.deadline {
            self.fail_send(now, id);
        } else if send.failures > self.routes.topic(&topic).brokers.iter().len() || self.producers.retry_at > now.mono {
            if self.producers.retry_at <= now.mono {
                self.producers.retry_at =
                    now.mono.plus_ms(BACKOFF_MS + self.random.below(2 * BACKOFF_MS as usize) as u64);
            }
            let latest = send.pinned_until.filter(|until| now.mono < *until).unwrap_or(send.deadline);
            self.timers.set(self.producers.retry_at.min(latest), Timer::Send(id));
        } else {
            self.try_send(now, id);
        }
        self.refresh_route_throttled(now, &topic);
    }

    /// Retries a send after the delay that a rate quota has named, or fails it if its timeout would expire first.
    fn on_send_throttled(&mut self, now: Now, id: SendId, error: ClientError, delay_ms: u64) {
        self.producers.wake_next(&mut self.timers, id);
        let Some(send) = self.producers.sends.get_mut(&id) else { return };
        send.error = Some(error);
        send.failures += 1;
        // Retries are 1 ms apart, so that a burst of refused sends does not return all at once.
        let until = now.mono.plus_ms(delay_ms.min(send.timeout)).max(self.producers.throttled_until.plus_ms(1));
        if until >= send.deadline {
            return self.fail_send(now, id);
        }
        send.throttled_until = Some(until);
        self.producers.throttled_until = until;
        self.timers.set(until, Timer::Send(id));
    }

    /// Completes a one-way send that has been handed to its connection.
    pub(crate) fn on_oneway_sent(&mut self, now: Now, id: SendId) {
        self.finish_without_offset(now, id);
    }

    /// Completes a send successfully, although the broker has not reported where it stored the message.
    fn finish_without_offset(&mut self, now: Now, id: SendId) {
        let Some(send) = self.producers.sends.get(&id) else { return };
        let Some(queue) = send.queue.clone() else { return };
        let result = |key: &String| SendResult {
            status: SendStatus::SendOk,
            message_id: key.clone(),
            offset_message_id: String::new(),
            queue: queue.clone(),
            offset: None,
        };
        let results = send.keys.iter().map(result).collect();
        self.finish_send(now, id, Ok(results));
    }

    /// Cancels the send backoff and stops avoiding faulty brokers.
    pub(crate) fn cancel_send_backoff(&mut self, now: Now) {
        self.producers.retry_at = now.mono;
        self.producers.faulty = FaultyBrokers::default();
        for (id, send) in self.producers.sends.iter().filter(|(_, send)| send.in_flight.is_none() && send.failures > 0)
        {
            let needs_route = self.routes.topics.get(&send.topic).is_some_and(|topic| topic.waiting.contains(id));
            if !needs_route {
                self.timers.set(now.mono, Timer::Send(*id));
            }
        }
    }

    /// Fails a send whose retries or timeout are exhausted.
    pub(super) fn fail_send(&mut self, now: Now, id: SendId) {
        let Some(send) = self.producers.sends.get_mut(&id) else { return };
        let mut error = send.error.take().unwrap_or_else(|| timeout_error(send));
        if send.failures > 1 {
            let doubt = if send.pinned_until.is_some() { ", of which one may have stored the message" } else { "" };
            error.message = format!("after {} attempts{doubt}: {error}", send.failures);
        }
        self.finish_send(now, id, Err(error));
    }

    /// Fails a send whose topic has no usable route, and the sends that wait behind it. Each would otherwise look the route
    /// up again, until the last ones time out.
    pub(crate) fn fail_sequence(&mut self, now: Now, id: SendId, error: &ClientError) {
        let mut next = Some(id);
        while let Some(id) = next {
            next = self.producers.next_waiter(id);
            self.finish_send(now, id, Err(error.clone()));
        }
    }

    pub(crate) fn finish_send(&mut self, now: Now, id: SendId, result: Result<Vec<SendResult>, ClientError>) {
        if result.is_ok() {
            self.producers.overtake(&mut self.timers, id);
        }
        let Some(send) = self.take_send(id) else { return };
        if let Ok(results) = &result
            && !send.is_untraced
        {
            let PendingSend { group, topic, properties, born, .. } = &*send;
            let sent = SendTrace { group, topic, properties, bytes: send.body.len(), born: *born };
            self.trace_sent(now, &sent, results);
        }
        match send.origin {
            SendOrigin::Internal => {}
            SendOrigin::User => {
                self.events.push_back(Event::Sent { id, result, recall_handle: send.recall_handle, dedup: send.dedup });
            }
            SendOrigin::SendBack(assign, offset) => {
                // The nacked message was copied to the retry topic. If the copy's flush or replication timed out, the
                // copy can still be lost, so do not ack the original.
                let stored =
                    result.err().is_none_or(|error| error.kind == ErrorKind::Refused(Code::SLAVE_NOT_AVAILABLE));
                self.on_retry_copy_sent(now, assign, offset, stored);
            }
        }
    }

    pub(super) fn take_send(&mut self, id: SendId) -> Option<Box<PendingSend>> {
        self.producers.wake_next(&mut self.timers, id);
        let send = self.producers.sends.remove(&id)?;
        self.producers.sequences.remove(id, &send);
        if matches!(send.origin, SendOrigin::Internal) {
            self.producers.internal_sends -= 1;
            self.producers.internal_bytes -= send.body.len();
        } else {
            self.producers.bytes -= send.body.len();
        }
        if let Some(request_id) = send.in_flight {
            self.connections.cancel(request_id);
        }
        self.timers.unset(&Timer::Send(id));
        if let Some(topic) = self.routes.topics.get_mut(&send.topic) {
            topic.waiting.retain(|waiting| *waiting != id);
        }
        Some(send)
    }
}
