//! Pulls the messages of an assigned queue.
//!
//! Each queue has at most one request in flight: first the offset query, then one pull at a time. Pulling stops at the
//! subscription's prefetch limits and resumes on an ack.
//!
//! The committed offset is the smallest unacked offset (DEL-4). It is sent every 5 s, with each pull from a master,
//! when the group's membership changes, and when the queue is released. If a response cannot be decoded, the pull is
//! retried, so no message is silently skipped (DEL-1).

use skylark_core::prelude::*;
use skylark_core::time::Now;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::MUST_POP;
use skylark_core::wire::request::{PullMessage, Request, pull_flag};
use skylark_core::wire::response::Response;

use super::TopicSubscription;
use super::ack_window::AckWindow;
use super::process_queue::{ANY_QUEUE, Unacked};
use crate::connections::Urgency;
use crate::error::{ClientError, ErrorKind, no_broker};
use crate::timers::Timer;
use crate::{AssignId, Client, Event, Gap, Purpose, refused};

/// Pulling pauses when the next offset to pull is more than this far ahead of the oldest unacked offset. Apache's
/// `consumeConcurrentlyMaxSpan` differs: it limits the distance between the oldest and the newest unacked message.
const MAX_SPAN: u64 = 2_000;
/// Maximum number of bytes requested per pull.
const PULL_BYTES: i32 = 256 << 10;
/// Backoff after a `FLOW_CONTROL` response, in ms.
const FLOW_CONTROL_MS: u64 = 20;
/// Minimum expected duration of a long poll, in ms. If an empty response arrives sooner and does not advance the
/// offset, the client assumes that the broker is not long polling.
const MIN_LONG_POLL_MS: u64 = 10;
/// Backoff after an empty response from a broker that is not long polling, in ms.
const IDLE_MS: u64 = 100;
/// Minimum duration of a long poll by a consumer without a group, in ms. The poll is such a consumer's only traffic, so
/// it must end before proxies close an idle connection, which many do after 60 s.
const READER_POLL_MS: u64 = 55_000;

impl TopicSubscription {
    /// Returns `true` if a queue has reached a prefetch limit.
    pub(super) fn is_full(&self, window: &AckWindow<Unacked>) -> bool {
        window.len() >= self.options.prefetch || window.bytes() >= self.bytes_per_queue() || self.exceeds_span(window)
    }

    /// Returns `true` if the pull position is too far ahead of the committed offset. The limit bounds the redeliveries
    /// after a crash, so it does not apply to a broadcast consumer, which commits nothing.
    pub(super) fn exceeds_span(&self, window: &AckWindow<Unacked>) -> bool {
        window.span() > MAX_SPAN && !self.options.broadcast
    }
}

impl Client {
    /// Cancels the backoff of every queue, so that pulls are retried immediately.
    pub(crate) fn cancel_pull_backoff(&mut self, now: Now) {
        for assign in self.consumers.assigned.keys() {
            if self.timers.is_set(&Timer::Queue(*assign)) {
                self.timers.set(now.mono, Timer::Queue(*assign));
            }
        }
    }

    /// Resumes pulling from a queue when its timer fires. The timer ends either a backoff, or the wait after a
    /// rebalance that lets the queue's previous owner commit its offset.
    pub(crate) fn on_queue_timer(&mut self, now: Now, assign: AssignId) {
        match self.consumers.assigned.get(&assign) {
            Some(assigned) if assigned.window.is_none() && assigned.in_flight.is_none() => self.find_start(now, assign),
            Some(_) => self.pull_next(now, assign),
            None => {}
        }
    }

    /// Sends the next pull, unless a request is in flight, the queue is paused or backing off, or a prefetch limit is
    /// reached.
    pub(crate) fn pull_next(&mut self, now: Now, assign: AssignId) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        if assigned.queue.id == ANY_QUEUE {
            return self.pop(now, assign);
        }
        // A further partial response would overtake the records that are not decoded yet.
        if let Some(request_id) = assigned.in_flight.take_if(|_| assigned.undecoded.is_some()) {
            self.connections.cancel(request_id);
        }
        let Some(window) = &assigned.window else { return };
        let Some(group) = self.consumers.groups.get(&assigned.group) else { return };
        let Some(sub) = group.subs.get(&assigned.queue.topic) else { return };
        let is_waiting = assigned.in_flight.is_some() || assigned.revoked_at.is_some();
        if is_waiting || group.is_paused(sub) || sub.is_full(window) || self.timers.is_set(&Timer::Queue(assign)) {
            return;
        }
        if let Some((records, next)) = assigned.undecoded.take() {
            return match self.deliver(now, assign, &records, next) {
                Ok(()) => self.pull_next(now, assign),
                Err(error) => self.on_read_failed(now, assign, &error),
            };
        }
        let queue = assigned.queue.clone();
        let source = self.routes.pull_address(&queue.broker, assigned.suggested);
        let Some((address, master)) = source.map(|(address, master)| (address.to_string(), master)) else {
            self.on_read_failed(now, assign, &no_broker(&queue));
            return;
        };
        if assigned.source != address {
            assigned.source.clone_from(&address);
            assigned.is_served = false;
        }
        let commit_offset = window.commit_offset();
        let should_commit = master && commit_offset > 0 && !assigned.skips_commits;
        // After an error, ask for an immediate response, so that the recovery is reported without delay.
        let is_recovering = assigned.is_failing || assigned.throttled_since.is_some();
        let suspend = if is_recovering || assigned.needs_previous() { 0 } else { pull_flag::SUSPEND };
        let is_reader = !group.is_member();
        let subscription = if is_reader { pull_flag::SUBSCRIPTION | pull_flag::FOLLOW } else { 0 };
        let is_long = is_reader && suspend != 0;
        let extra_ms = if is_long { READER_POLL_MS.saturating_sub(self.config.pull_suspend) } else { 0 };
        let request = Request::Pull(PullMessage {
            group: &group.name,
            topic: &queue.topic,
            queue_id: queue.id,
            offset: window.position() as i64,
            max: sub.options.batch.min(sub.options.prefetch - window.len()) as i32,
            max_bytes: Some(PULL_BYTES),
            sys_flag: suspend | subscription | if should_commit { pull_flag::COMMIT } else { 0 },
            commit_offset: if should_commit { commit_offset as i64 } else { 0 },
            suspend_ms: (self.config.pull_suspend + extra_ms) as i64,
            subscription: is_reader.then_some(&sub.options.tags),
            sub_version: sub.version,
            last_read: assigned.last_read(now),
            expression_type: Some(sub.options.expression_type()),
            lite: None,
        });
        assigned.is_on_slave = !master;
        assigned.pulled_at = now.mono;
        let request_id = self.connections.send_request(
            now.mono,
            &mut self.timers,
            &address,
            &request,
            false,
            self.config.pull_timeout.saturating_add(extra_ms),
            Urgency::Background,
            Purpose::Pull(assign),
        );
        assigned.in_flight = Some(request_id);
    }

    pub(crate) fn on_pull_response(&mut self, now: Now, assign: AssignId, response: &Response<'_>) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        assigned.in_flight = assigned.in_flight.filter(|_| response.is_partial());
        let queue = assigned.queue.clone();
        let is_immediate = now.mono.ms_since(assigned.pulled_at) < MIN_LONG_POLL_MS;
        let needed_previous = assigned.needs_previous();
        let result = match response.code {
            Code::PULL_RETRY_IMMEDIATELY if response.remark == MUST_POP => {
                let group = assigned.group;
                self.timers.set(now.mono.plus_ms(self.config.pull_error_delay), Timer::Queue(assign));
                return self.switch_to_pop(now, group);
            }
            Code::SUCCESS | Code::PULL_NOT_FOUND | Code::PULL_RETRY_IMMEDIATELY | Code::PULL_OFFSET_MOVED => {
                match response.pull_receipt() {
                    Ok(result) => result,
                    Err(cause) => {
                        let description = format!("malformed pull response for {queue}: {cause}");
                        self.on_read_failed(now, assign, &ClientError::new(ErrorKind::Malformed, description));
                        return;
                    }
                }
            }
            Code::FLOW_CONTROL => {
                let delay_ms = response.quota_delay_ms();
                assigned.throttled_since = assigned.throttled_since.or(delay_ms.map(|_| now.mono));
                let delay_ms = delay_ms.unwrap_or(0).min(self.config.pull_error_delay).max(FLOW_CONTROL_MS);
                self.timers.set(now.mono.plus_ms(delay_ms), Timer::Queue(assign));
                return;
            }
            code => {
                if matches!(code, Code::SUBSCRIPTION_NOT_EXIST | Code::SUBSCRIPTION_NOT_LATEST) {
                    // The broker missed or lost this client's heartbeat. Send another, and report an error only if that
                    // does not help.
                    let is_repeat = core::mem::replace(&mut assigned.unregistered, true);
                    let source = self.routes.pull_address(&queue.broker, assigned.suggested);
                    if let Some(address) = source.map(|(address, _)| address.to_string()) {
                        self.send_heartbeat(now, &address);
                    }
                    if !is_repeat {
                        self.timers.set(now.mono.plus_ms(self.config.pull_error_delay), Timer::Queue(assign));
                        return;
                    }
                }
                if code == Code::TOPIC_NOT_EXIST {
                    self.routes.unpin_lite_broker(&queue.topic);
                }
                let description = format!("cannot pull messages from {queue}");
                self.on_read_failed(now, assign, &refused(&description, response));
                return;
            }
        };
        assigned.suggested = result.suggested_broker;
        assigned.unregistered = false;
        assigned.throttled_since = assigned.throttled_since.filter(|_| result.next < result.max);
        assigned.is_failing &= assigned.throttled_since.is_some();
        let Some(window) = &mut assigned.window else { return };
        let previous_position = window.position();
        let next = result.next.max(0) as u64;
        let group = assigned.group;
        // An operator has moved the group past a message that this consumer has fetched, which may block it.
        let skips = response.remark == "OFFSET_RESET"
            && window.commit_offset() < next
            && (next <= previous_position || assigned.lock.is_some());
        let moved_in_place = response.code == Code::PULL_OFFSET_MOVED && next == previous_position && !skips;
        let is_repeat = core::mem::replace(&mut assigned.moved_in_place, moved_in_place);
        // A replica responds like this if it serves no reads, or if only its master may have the position.
        let is_redirect = response.code == Code::PULL_RETRY_IMMEDIATELY && next <= previous_position;
        let seeks_first = assigned.seeks_first;
        assigned.seeks_first &= is_redirect;
        if !is_redirect {
            assigned.served_at = now.mono;
            assigned.is_served = true;
            assigned.requested_at = assigned.pulled_at;
        }
        match response.code {
            Code::SUCCESS => {
                if let Err(error) = self.deliver(now, assign, result.records, next) {
                    self.on_read_failed(now, assign, &error);
                    return;
                }
            }
            // A broker announces an offset reset once, even to a client that started at the new offset. A repeat is an
            // error, and its backoff prevents a busy loop.
            Code::PULL_OFFSET_MOVED if moved_in_place && !is_repeat => {}
            Code::PULL_OFFSET_MOVED if moved_in_place => {
                let description = format!(
                    "invalid pull response for {queue}: the broker reported that offset {next} is out of range, but told the client to continue from that same offset"
                );
                self.on_read_failed(now, assign, &ClientError::new(ErrorKind::Malformed, description));
                return;
            }
            Code::PULL_OFFSET_MOVED => {
                let mut to = next;
                if next > previous_position && !skips {
                    window.advance(next);
                } else {
                    // The broker truncated the queue at `next`, so discard the delivered messages from that offset
                    // onward. Earlier messages are still valid; pull the unacked ones again.
                    to = if skips { next } else { next.min(window.commit_offset()) };
                    *window = AckWindow::new(to);
                    assigned.highest_acked = 0;
                    assigned.is_served = false;
                    self.report_lost(group, &queue);
                }
                if !seeks_first && response.remark != "OFFSET_RESET" {
                    let gap = Gap { queue: queue.clone(), from: previous_position, to };
                    for consumer in self.receivers(group, &queue) {
                        self.events.push_back(Event::Gap { consumer, gap: gap.clone() });
                    }
                }
                self.commit_and_pull(now, assign);
            }
            _ => {
                window.advance(next);
                let switches_to_master = assigned.is_on_slave
                    && matches!(self.routes.pull_address(&queue.broker, assigned.suggested), Some((_, true)));
                let has_progress = if is_redirect { switches_to_master } else { needed_previous };
                if is_immediate && next <= previous_position && !has_progress {
                    self.timers.set(now.mono.plus_ms(IDLE_MS), Timer::Queue(assign));
                }
                if is_redirect {
                    self.refresh_route_throttled(now, &queue.topic);
                }
            }
        }
        let window = self.consumers.assigned.get_mut(&assign).and_then(|assigned| assigned.window.as_mut());
        if let Some((window, stored)) = window.filter(|window| window.position() == next).zip(result.previous) {
            window.last_read = Some((result.next - 1, stored));
        }
        self.clear_consumer_error(group, &queue.topic);
        self.pull_next(now, assign);
    }

    /// Handles a failed read: reports the error, refreshes the route and retries after a backoff.
    pub(crate) fn on_read_failed(&mut self, now: Now, assign: AssignId, error: &ClientError) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        if let Some(request_id) = assigned.in_flight.take() {
            self.connections.cancel(request_id);
        }
        assigned.is_failing = true;
        let group = assigned.group;
        let topic = assigned.queue.topic.clone();
        self.timers.set(now.mono.plus_ms(self.config.pull_error_delay), Timer::Queue(assign));
        self.report_consumer_error(group, &topic, error);
        self.refresh_route_throttled(now, &topic);
    }
}
