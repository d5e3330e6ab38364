//! Pop consumption: a consumer takes messages from any queue of its topic, and the broker hides them from other
//! consumers for the invisible time.
//!
//! Queues are not assigned to members, so a slow member blocks no others. The client treats each broker of the topic as
//! one queue with the ID [`ANY_QUEUE`]. `pop_outcome` keeps the messages invisible until they are acked or nacked.
//! `dispatch` passes them to the application. A lite group pops in the same way, with the additions in `lite_group`.

use alloc::sync::Arc;

use skylark_core::prelude::*;
use skylark_core::record::{Record, RecordError, properties};
use skylark_core::time::Now;
use skylark_core::wire::codes::Code;
use skylark_core::wire::light::LiteTopic;
use skylark_core::wire::request::{Lite, Pop, QueueRef, Request};
use skylark_core::wire::response::Response;

use super::TopicSubscription;
use super::ack_window::AckWindow;
use super::process_queue::{ANY_QUEUE, Isolation, PopOutcome, Popped, ProcessQueue};
use super::received::Batch;
use super::warnings::Warning;
use crate::config::StartFrom;
use crate::connections::Urgency;
use crate::error::{corrupt_message, no_broker};
use crate::message::{MessageQueue, RETRY_PREFIX, lite_offset};
use crate::timers::Timer;
use crate::{AssignId, Client, ClientError, ConsumerId, ErrorKind, Purpose, refused};

/// Maximum number of unacked messages per broker, and of messages per pop request. The Java client allows 96, but
/// messages that wait in one client are not available to idle members.
pub(super) const MAX_UNACKED: usize = 32;
/// Maximum number of jobs per pop request to a broker with leases.
const MAX_JOBS: usize = 512;
/// The size of the bodies at which a [`Batch`] ends. One running job keeps its whole batch in memory.
const BATCH_BYTES: usize = 64 << 10;
/// Backoff after an empty response, in ms. It prevents a busy loop if the broker does not long poll.
const IDLE_MS: u64 = 100;

impl Client {
    /// Sends a pop request, unless one is in flight, the consumer is paused or backing off, or the prefetch limit is
    /// reached.
    ///
    /// The first pop makes the broker record the group's start offsets. It returns without waiting for messages, and
    /// the queue counts as started once it has completed. Queues that are added later are read from their start.
    pub(super) fn send_pop(&mut self, now: Now, assign: AssignId, max: usize) {
        self.sync_lite(now, assign);
        let Some(assigned) = self.consumers.assigned.get(&assign) else { return };
        let is_first = !assigned.has_started();
        if assigned.in_flight.is_some()
            || assigned.revoked_at.is_some()
            || max == 0 && !is_first
            || self.timers.is_set(&Timer::Queue(assign))
        {
            return;
        }
        // A broker that has crashed can deliver a held message again, so the renewal must first reveal the loss.
        if assigned.popped.iter().any(|popped| popped.is_in_doubt() || popped.must_renew && popped.outcome.is_none()) {
            return;
        }
        let from = if is_first { self.initial_position(now, assign) } else { Some(StartFrom::First) };
        let Some(from_end) = from.map(|from| from == StartFrom::Last) else { return };
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        let Some(group) = self.consumers.groups.get(&assigned.group) else { return };
        let Some(sub) = group.subs.get(&assigned.queue.topic) else { return };
        let capacity = capacity(sub, assigned).min(max.max(1));
        if capacity == 0 || sub.paused && !is_first {
            return;
        }
        let queue = assigned.queue.clone();
        let Some(address) = self.routes.master(&queue.broker).map(ToString::to_string) else {
            return self.on_read_failed(now, assign, &no_broker(&queue));
        };
        let group = &*group.name;
        let topic = &*queue.topic;
        let born_at = Some(now.wall);
        let max = capacity as i32;
        let invisible_ms = assigned.invisible_ms as i64;
        let poll_ms =
            if is_first || assigned.is_failing || assigned.has_backlog { 0 } else { self.config.pull_suspend as i64 };
        let request = if sub.lite.is_none() {
            Request::Pop(Pop::Receive {
                group,
                queue: QueueRef { topic, queue_id: ANY_QUEUE },
                max,
                invisible_ms,
                poll_ms,
                born_at,
                init_mode: Some(i32::from(from_end)),
                exact_end: from_end.then_some(true),
                expression_type: Some(sub.options.expression_type()),
                expression: Some(&sub.options.tags),
                order: sub.options.ordered,
                attempt: None,
                lease_ms: Some(sub.handling.lease.unwrap_or(0) as i64),
            })
        } else if is_first {
            // A lite group starts once the broker has confirmed its subscription.
            return;
        } else {
            let client = &self.config.client_id;
            Request::Lite(Lite::Receive { client, group, topic, max, invisible_ms, poll_ms, born_at, attempt: None })
        };
        let timeout = self.config.pull_timeout;
        let purpose = Purpose::Pop(assign);
        let request_id = self.connections.send_request(
            now.mono,
            &mut self.timers,
            &address,
            &request,
            false,
            timeout,
            Urgency::Background,
            purpose,
        );
        self.consumers.next_popped += 1;
        assigned.in_flight = Some(request_id);
        assigned.last_pop = self.consumers.next_popped;
        assigned.requested = capacity;
        assigned.pulled_at = now.mono;
        assigned.lease = sub.handling.lease;
    }

    /// Handles a pop whose response is missing or an error. The broker may have leased jobs to this connection all the same.
    pub(crate) fn on_pop_failed(&mut self, now: Now, assign: AssignId, error: &ClientError) {
        self.on_read_failed(now, assign, error);
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        assigned.has_backlog = false;
        let Some(group) = self.consumers.groups.get(&assigned.group).map(|group| group.name.clone()) else { return };
        let has_no_jobs = matches!(error.kind, ErrorKind::Refused(Code::FLOW_CONTROL | Code::POLLING_FULL));
        if assigned.may_hold_leases() && !has_no_jobs {
            let queue = assigned.queue.clone();
            self.end_leases(now, &group, &queue, None);
            self.rebind(now, assign);
            self.send_renewals(now, assign);
        }
    }

    /// Makes the broker drop this connection's pop, and return the jobs that it does not renew.
    pub(super) fn end_leases(&mut self, now: Now, group: &str, queue: &MessageQueue, leaving: Option<ConsumerId>) {
        let address = self.routes.master(&queue.broker).filter(|address| self.connections.is_up(address));
        let Some(address) = address.map(ToString::to_string) else { return };
        let request = Request::Pop(Pop::Receive {
            group,
            queue: QueueRef { topic: &queue.topic, queue_id: ANY_QUEUE },
            max: 0,
            invisible_ms: 0,
            poll_ms: 0,
            born_at: Some(now.wall),
            init_mode: Some(0),
            exact_end: None,
            expression_type: None,
            expression: None,
            order: false,
            attempt: None,
            lease_ms: Some(0),
        });
        match leaving {
            Some(consumer) => self.send_leave_request(now, &address, &request, consumer),
            None => _ = self.send_to_master(now, queue, &request, Purpose::Notify),
        }
    }

    pub(crate) fn on_pop_response(&mut self, now: Now, assign: AssignId, response: &Response<'_>) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        assigned.in_flight = None;
        let group = assigned.group;
        let topic = assigned.queue.topic.clone();
        if response.code == Code::SUBSCRIPTION_NOT_EXIST {
            // The broker has lost a lite group's subscription, so the next attempt sends it again.
            assigned.claimed_on = None;
        }
        if ![Code::SUCCESS, Code::POLLING_TIMEOUT, Code::PULL_NOT_FOUND].contains(&response.code) {
            let error = refused(&format!("cannot pop messages from topic '{topic}'"), response);
            return self.on_pop_failed(now, assign, &error);
        }
        assigned.is_failing = false;
        let has_backlog = response.is_success() && response.field("restNum").is_some_and(|count| count != "0");
        let had_backlog = core::mem::replace(&mut assigned.has_backlog, has_backlog && assigned.lease.is_some());
        let max_retries = response.field("maxRetries").and_then(|count| count.parse::<u64>().ok());
        // Only a broker with leases sends this field.
        assigned.has_leases = response.field("skipped").is_some();
        assigned.counts_starts = max_retries.is_some();
        let is_first = assigned.window.replace(AckWindow::new(0)).is_none();
        if assigned.lease.is_some() && !assigned.has_leases {
            let text = "uses a broker without leases, where a job returns 60 s after its worker dies or blocks, and `retries` does not limit crashes; use a current Skylark broker";
            self.warn(group, &topic, Warning::NoLeases, text);
        }
        self.check_group(group, &topic, max_retries.map(|count| count as u32), response.field("conflict").is_some());
        if is_first {
            self.report_assignment(group, &topic, false);
        } else if !response.is_success() && !had_backlog {
            self.timers.set(now.mono.plus_ms(IDLE_MS), Timer::Queue(assign));
        }
        match if response.is_success() { self.receive_popped(now, assign, response) } else { Ok(()) } {
            Ok(()) => {
                self.clear_consumer_error(group, &topic);
                self.pop(now, assign);
            }
            Err(error) => self.on_pop_failed(now, assign, &error),
        }
    }

    /// Decodes a pop response and queues its messages. Messages that do not match the subscribed tags are acked
    /// immediately. Messages are released if the consumer is paused or has reached its limit on bytes.
    fn receive_popped(&mut self, now: Now, assign: AssignId, response: &Response<'_>) -> Result<(), ClientError> {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return Ok(()) };
        let Some(group) = self.consumers.groups.get(&assigned.group) else { return Ok(()) };
        let Some(sub) = group.subs.get(&assigned.queue.topic) else { return Ok(()) };
        let name = group.name.clone();
        let broker_queue = assigned.queue.clone();
        let retry_counts = response.field("orderCountInfo").unwrap_or_default();
        // An ordered response has one message of each queue, and lists the count of each queue after that of its message.
        let mut retry_counts = retry_counts
            .split(';')
            .filter(|count| !count.contains('%'))
            .map(|count| count.rsplit(' ').next()?.parse().ok());
        let invisible_ms = response.field("invisibleTime").and_then(|ms| ms.parse().ok());
        let held_ms = assigned.lease.filter(|_| assigned.has_leases).or(invisible_ms).unwrap_or(assigned.invisible_ms);
        let is_lite = sub.lite.is_some();
        let mut lite_queues = Vec::new();
        let mut undelivered = Vec::new();
        let mut bytes = buffered_bytes(assigned);
        assigned.largest_popped = 1;
        let mut records = response.body;
        while !records.is_empty() {
            let to_error = |cause| corrupt_message(&broker_queue, 0, cause);
            let (record, rest) = Record::parse(records).map_err(to_error)?;
            let (queue, receipt) = locate(&record, response, &name, &broker_queue, is_lite).map_err(to_error)?;
            let room = if sub.paused { 0 } else { sub.bytes_per_queue().saturating_sub(bytes) };
            let max_body = if room > 0 { self.config.max_decompressed } else { 0 };
            let mut decoded = Batch::from_record(&record, queue.clone(), max_body).map_err(to_error)?;
            records = rest;
            while assigned.has_leases
                && receipt.ends_with(' ')
                && decoded.bodies.len() < room.min(BATCH_BYTES)
                && let Ok((next, rest)) = &Record::parse(records)
                && (next.topic, next.queue_id) == (record.topic, record.queue_id)
            {
                decoded.add_record(next, max_body).map_err(to_error)?;
                records = rest;
            }
            for envelope in &mut decoded.envelopes {
                envelope.topic = broker_queue.topic.clone();
            }
            for mut message in decoded.into_messages() {
                if is_lite || sub.options.ordered {
                    message.reconsume_times = retry_counts.next().flatten().unwrap_or(0);
                }
                self.consumers.next_popped += 1;
                let size = message.size();
                let is_isolated = assigned.has_leases && sub.is_suspect(&message, self.consumers.by_id.len() == 1);
                let popped = Popped {
                    failure: alloc::string::String::new(),
                    serial: self.consumers.next_popped,
                    message,
                    receipt: receipt.clone(),
                    received_at: now.mono,
                    renewed_at: now.mono,
                    expires_at: now.mono.plus_ms(held_ms),
                    is_delivered: false,
                    is_busy: false,
                    outcome: None,
                    must_renew: false,
                    isolation: if is_isolated { Isolation::Wanted } else { Isolation::None },
                };
                if !sub.matches(&popped.message) {
                    undelivered.push((popped, PopOutcome::Ack));
                } else if room == 0 {
                    undelivered.push((popped, PopOutcome::Release(0)));
                } else {
                    bytes += size;
                    assigned.largest_popped = assigned.largest_popped.max(size);
                    if is_lite || is_isolated {
                        assigned.popped.push(popped);
                    } else {
                        assigned.waiting.push_back(popped);
                    }
                }
            }
            if is_lite {
                lite_queues.push(queue);
            }
        }
        self.timers.set_sooner(now.mono.plus_ms(assigned.renew_ms()), Timer::Watch);
        for (popped, outcome) in undelivered {
            self.send_pop_outcome(now, &name, &popped, (outcome, None), Purpose::Notify);
        }
        for queue in lite_queues {
            self.deliver_next_lite(now, assign, &queue);
        }
        Ok(())
    }
}

/// Returns the queue that a popped record came from, and its receipt handle.
fn locate(
    record: &Record<'_>,
    response: &Response<'_>,
    group: &str,
    MessageQueue { topic, broker, .. }: &MessageQueue,
    is_lite: bool,
) -> Result<(MessageQueue, Arc<str>), RecordError> {
    let [pop_time, invisible_time, revive_queue, start_offsets, skipped] =
        ["popTime", "invisibleTime", "reviveQid", "startOffsetInfo", "skipped"]
            .map(|name| response.field(name).unwrap_or_default());
    let id = record.queue_id;
    // Apache's broker attaches a receipt handle (`POP_CK`) to a retried message. For other messages, build the handle from
    // the response's header fields.
    let receipt = if is_lite {
        let offset = lite_offset(record.properties).ok_or(RecordError::Malformed)?;
        format!("{offset} {pop_time} {invisible_time} {revive_queue} 0 {broker} 0 {offset}")
    } else if let Some(handle) = properties::get(record.properties, "POP_CK").filter(|_| skipped.is_empty()) {
        handle.to_string()
    } else {
        let retry = u8::from(record.topic.starts_with(RETRY_PREFIX));
        let start = start_offsets.split(';').find_map(|start| start.strip_prefix(&*format!("{retry} {id} ")));
        format!("{} {pop_time} {invisible_time} {revive_queue} {retry} {broker} {id} ", start.unwrap_or_default())
    };
    let topic = match receipt.split(' ').nth(4) {
        _ if is_lite => {
            let name = properties::get(record.properties, properties::LITE_TOPIC).unwrap_or_default();
            Arc::from(LiteTopic { parent: topic, name }.queue())
        }
        Some("1") => Arc::from(format!("{RETRY_PREFIX}{group}_{topic}")),
        Some("2") => Arc::from(format!("{RETRY_PREFIX}{group}+{topic}")),
        _ => topic.clone(),
    };
    Ok((MessageQueue { topic, broker: broker.clone(), id: if is_lite { 0 } else { id } }, receipt.into()))
}

/// Returns how many messages the next pop from a broker may request.
fn capacity(sub: &TopicSubscription, assigned: &ProcessQueue) -> usize {
    let by_bytes = sub.bytes_per_queue().saturating_sub(buffered_bytes(assigned)).div_ceil(assigned.largest_popped);
    if sub.is_worker() {
        return by_bytes.min(if assigned.has_leases { MAX_JOBS } else { MAX_UNACKED });
    }
    // Messages that wait for their turn in a lite topic do not count toward `MAX_UNACKED`, so that one lite topic with a
    // backlog does not hold up the others.
    let held = assigned.popped.iter().filter(|popped| popped.is_prefetched());
    let capacity = MAX_UNACKED.saturating_sub(held.clone().filter(|popped| popped.is_delivered).count());
    capacity.min(sub.options.prefetch.saturating_sub(held.count())).min(by_bytes).min(sub.options.batch)
}

/// A worker's running jobs do not count, because its concurrency limits them.
fn buffered_bytes(assigned: &ProcessQueue) -> usize {
    let held = assigned.popped.iter().filter(|popped| popped.is_prefetched() && assigned.lease.is_none());
    held.chain(&assigned.waiting).map(|popped| popped.message.size()).sum()
}
