//! Pop consumption: a consumer takes messages from any queue of its topic, and the broker hides them from other
//! consumers for the invisible time.
//!
//! Queues are not assigned to members, so a slow member blocks no others. The client treats each broker of the topic as
//! one queue with the ID [`ANY_QUEUE`]. `pop_outcome` keeps the messages invisible until they are acked or nacked.
//! A lite group pops in the same way, with the additions in `lite_group`.

use alloc::format;
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::ack_window::AckWindow;
use super::process_queue::{ANY_QUEUE, PopOutcome, Popped};
use super::received::Batch;
use crate::client::config::StartFrom;
use crate::client::connections::Urgency;
use crate::client::error::{corrupt_message, no_broker};
use crate::client::message::{MessageQueue, RETRY_PREFIX, lite_offset};
use crate::client::timers::Timer;
use crate::client::{AssignId, Client, ClientError, Event, Purpose, refused};
use crate::record::{Record, RecordError, properties};
use crate::time::Now;
use crate::wire::codes::Code;
use crate::wire::light::LiteTopic;
use crate::wire::request::{Lite, Pop, QueueRef, Request};
use crate::wire::response::Response;

/// Maximum number of unacked messages per broker, and of messages per pop request. The Java client allows 96, but
/// messages that wait in one client are not available to idle members.
const MAX_UNACKED: usize = 32;
/// Backoff after an empty response, in ms. It prevents a busy loop if the broker does not long poll.
const IDLE_MS: u64 = 100;

impl Client {
    /// Sends a pop request, unless one is in flight, the consumer is paused or backing off, or the prefetch limit is
    /// reached.
    ///
    /// The first pop makes the broker record the group's start offsets. It returns without waiting for messages, and
    /// the queue counts as started once it has completed. Queues that are added later are read from their start.
    pub(crate) fn pop(&mut self, now: Now, assign: AssignId) {
        self.sync_lite(now, assign);
        let Some(assigned) = self.consumers.assigned.get(&assign) else { return };
        if assigned.in_flight.is_some() || self.timers.is_set(&Timer::Queue(assign)) {
            return;
        }
        let is_first = !assigned.has_started();
        let from = if is_first { self.initial_position(now, assign) } else { Some(StartFrom::First) };
        let Some(from_end) = from.map(|from| from == StartFrom::Last) else { return };
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        let Some(group) = self.consumers.groups.get(&assigned.group) else { return };
        let Some(sub) = group.subs.get(&assigned.queue.topic) else { return };
        let free_bytes = sub.bytes_per_queue().saturating_sub(total_size(&assigned.popped));
        // Messages that wait for their turn in a lite topic do not count toward `MAX_UNACKED`, so that one lite topic
        // with a backlog does not hold up the others.
        let held = assigned.popped.iter().filter(|popped| popped.is_prefetched());
        let capacity = MAX_UNACKED.saturating_sub(held.clone().filter(|popped| popped.is_delivered).count());
        let capacity = capacity.min(sub.options.prefetch.saturating_sub(held.count()));
        let capacity = capacity.min(free_bytes.div_ceil(assigned.largest_popped));
        if capacity == 0 || sub.paused && !is_first {
            return;
        }
        let queue = assigned.queue.clone();
        let Some(address) = self.routes.master(&queue.broker).map(ToString::to_string) else {
            return self.on_read_failed(now, assign, &no_broker(&queue));
        };
        let (group, topic, born_at) = (&*group.name, &*queue.topic, Some(now.wall));
        let (max, invisible_ms) = (sub.options.batch.min(capacity) as i32, assigned.invisible_ms as i64);
        let poll_ms = if is_first || assigned.is_failing { 0 } else { self.config.pull_suspend as i64 };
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
                order: false,
                attempt: None,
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
        assigned.in_flight = Some(request_id);
    }

    pub(crate) fn on_pop_response(&mut self, now: Now, assign: AssignId, response: &Response<'_>) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        assigned.in_flight = None;
        let (group, topic) = (assigned.group, assigned.queue.topic.clone());
        if response.code == Code::SUBSCRIPTION_NOT_EXIST {
            // The broker has lost a lite group's subscription, so the next attempt sends it again.
            assigned.claimed_on = None;
        }
        if ![Code::SUCCESS, Code::POLLING_TIMEOUT, Code::PULL_NOT_FOUND].contains(&response.code) {
            let error = refused(&format!("cannot pop messages from topic '{topic}'"), response.code, response.remark);
            return self.on_read_failed(now, assign, &error);
        }
        assigned.is_failing = false;
        if assigned.window.replace(AckWindow::new(0)).is_none() {
            self.report_assignment(group, &topic, false);
        } else if !response.is_success() {
            self.timers.set(now.mono.plus_ms(IDLE_MS), Timer::Queue(assign));
        }
        match if response.is_success() { self.deliver_popped(now, assign, response) } else { Ok(()) } {
            Ok(()) => {
                self.clear_consumer_error(group, &topic);
                self.pop(now, assign);
            }
            Err(error) => self.on_read_failed(now, assign, &error),
        }
    }

    /// Decodes a pop response and delivers its messages. Messages that do not match the subscribed tags are acked
    /// immediately. Messages are released if the consumer is paused or has reached its limit on bytes.
    fn deliver_popped(&mut self, now: Now, assign: AssignId, response: &Response<'_>) -> Result<(), ClientError> {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return Ok(()) };
        let Some(group) = self.consumers.groups.get(&assigned.group) else { return Ok(()) };
        let Some(sub) = group.subs.get(&assigned.queue.topic) else { return Ok(()) };
        let (Some(consumer), name) = (sub.consumer, group.name.clone()) else { return Ok(()) };
        let broker_queue = assigned.queue.clone();
        let MessageQueue { topic, broker, .. } = &broker_queue;
        let [pop_time, invisible_time, revive_queue, start_offsets, retry_counts] =
            ["popTime", "invisibleTime", "reviveQid", "startOffsetInfo", "orderCountInfo"]
                .map(|name| response.field(name).unwrap_or_default());
        let mut retry_counts = retry_counts.split(';').map(|count| count.rsplit(' ').next()?.parse().ok());
        let (is_lite, mut lite_queues) = (sub.lite.is_some(), Vec::new());
        let mut undelivered = Vec::new();
        let mut bytes = total_size(&assigned.popped);
        assigned.largest_popped = 1;
        let mut records = response.body;
        while !records.is_empty() {
            let to_error = |cause| corrupt_message(&broker_queue, 0, cause);
            let (record, rest) = Record::parse(records).map_err(to_error)?;
            let (id, offset) = (record.queue_id, record.queue_offset);
            // Apache's broker attaches a receipt handle (`POP_CK`) to a retried message. For other messages, build the
            // handle from the response's header fields.
            let receipt = if is_lite {
                let offset = lite_offset(record.properties).ok_or(RecordError::Malformed).map_err(to_error)?;
                format!("{offset} {pop_time} {invisible_time} {revive_queue} 0 {broker} 0 {offset}")
            } else if let Some(handle) = properties::get(record.properties, "POP_CK") {
                handle.to_string()
            } else {
                let retry = u8::from(record.topic.starts_with(RETRY_PREFIX));
                let start = start_offsets.split(';').find_map(|start| start.strip_prefix(&*format!("{retry} {id} ")));
                let start = start.unwrap_or_default();
                format!("{start} {pop_time} {invisible_time} {revive_queue} {retry} {broker} {id} {offset}")
            };
            let source_topic = match receipt.split(' ').nth(4) {
                _ if is_lite => {
                    let name = properties::get(record.properties, properties::LITE_TOPIC).unwrap_or_default();
                    Arc::from(LiteTopic { parent: topic, name }.queue())
                }
                Some("1") => Arc::from(format!("{RETRY_PREFIX}{name}_{topic}")),
                Some("2") => Arc::from(format!("{RETRY_PREFIX}{name}+{topic}")),
                _ => topic.clone(),
            };
            let queue = MessageQueue { topic: source_topic, broker: broker.clone(), id: if is_lite { 0 } else { id } };
            let is_wanted = !sub.paused && bytes < sub.bytes_per_queue();
            let max_body = if is_wanted { self.config.max_decompressed } else { 0 };
            let mut decoded = Batch::from_record(&record, queue.clone(), max_body).map_err(to_error)?;
            for envelope in &mut decoded.envelopes {
                envelope.topic = topic.clone();
            }
            records = rest;
            let mut batch = Vec::new();
            for mut message in decoded.into_messages() {
                if is_lite {
                    message.reconsume_times = retry_counts.next().flatten().unwrap_or(0);
                }
                self.consumers.next_popped += 1;
                let popped = Popped {
                    failure: alloc::string::String::new(),
                    serial: self.consumers.next_popped,
                    message: message.clone(),
                    receipt: receipt.clone(),
                    received_at: now.mono,
                    renewed_at: now.mono,
                    expires_at: now.mono.plus_ms(invisible_time.parse().unwrap_or(assigned.invisible_ms)),
                    is_delivered: !is_lite,
                    is_busy: false,
                    outcome: None,
                };
                if !sub.matches(&message) {
                    undelivered.push((popped, PopOutcome::Ack));
                } else if is_wanted {
                    bytes += message.size();
                    assigned.largest_popped = assigned.largest_popped.max(message.size());
                    assigned.popped.push(popped);
                    batch.push(message);
                } else {
                    undelivered.push((popped, PopOutcome::Release(0)));
                }
            }
            if is_lite {
                lite_queues.push(queue);
            } else if !batch.is_empty() {
                self.events.push_back(Event::Messages { consumer, queue, batch });
            }
        }
        for (popped, outcome) in undelivered {
            self.send_pop_outcome(now, &name, &popped, outcome, Purpose::Notify);
        }
        for queue in lite_queues {
            self.deliver_next_lite(now, assign, &queue);
        }
        Ok(())
    }
}

fn total_size(popped: &[Popped]) -> usize {
    popped.iter().filter(|popped| popped.is_prefetched()).map(|popped| popped.message.size()).sum()
}
