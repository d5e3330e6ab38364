//! Reports why a consumer cannot make progress, and when it has recovered.
//!
//! A failed request is reported at once. A periodic check finds the queues that stall without an error.

use skylark_core::prelude::*;
use skylark_core::time::Now;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reason::Reason;

use super::process_queue::{DeliveryState, Lock, ProcessQueue, RetryPolicy};
use super::warnings::Warning;
use crate::error::{ClientError, ErrorKind};
use crate::timers::Timer;
use crate::{AssignId, Client, Event, GroupId};

/// Interval between checks of the assigned queues, in ms.
pub(super) const WATCH_INTERVAL_MS: u64 = 2_500;
/// Delay before the next check after a failure that the check repairs, in ms.
const WATCH_RETRY_MS: u64 = 500;
/// Time for which a queue must be blocked before it is reported, in ms.
const STALL_MS: u64 = 10_000;
/// Time for which a retried message waits in this client for a consumer of its topic, in ms. It then returns to the
/// broker, so that the retry queue's offset can advance.
const ORPHAN_MS: u64 = 60_000;
/// The policy for such a message. It never moves the message to the dead-letter queue.
const ORPHAN_POLICY: RetryPolicy = RetryPolicy { delay: Some(600_000), retries: Some(u32::MAX) };

impl Client {
    /// Reports an error to the topic's consumer, unless the last reported error was of the same kind. Errors on a retry
    /// topic are not reported.
    pub(crate) fn report_consumer_error(&mut self, id: GroupId, topic: &str, error: &ClientError) {
        let Some(sub) = self.consumers.sub_mut(id, topic) else { return };
        let Some(consumer) = sub.consumer else { return };
        // An expiry is recorded as a kind of its own, so that it hides neither a lost permission nor a provider's failure.
        let is_expiry = error.reason == Some(Reason::TokenEnded);
        let (recorded, kind) = if is_expiry { (ErrorKind::Closed, ErrorKind::Token) } else { (error.kind, error.kind) };
        if sub.last_error.replace(recorded) != Some(recorded) {
            self.events.push_back(Event::ConsumerError { consumer, error: ClientError { kind, ..error.clone() } });
        }
        let needs_operator = [Code::NO_PERMISSION, Code::SUBSCRIPTION_GROUP_NOT_EXIST, Code::SUBSCRIPTION_PARSE_FAILED]
            .map(ErrorKind::Refused);
        if sub.is_worker() && needs_operator.contains(&kind) {
            self.warn(id, topic, Warning::Refused, &format!("gets no jobs: {}", error.message));
        }
    }

    /// Reports a recovery after a successful request, unless one of the consumer's queues is still failing.
    pub(super) fn clear_consumer_error(&mut self, id: GroupId, topic: &str) {
        let sub = self.consumers.groups.get_mut(&id).and_then(|group| group.subs.get_mut(topic));
        let Some(sub) = sub.filter(|sub| sub.last_error.is_some()) else { return };
        let mut queues = sub.assigned.values().filter_map(|assign| self.consumers.assigned.get(assign));
        if !queues.any(|assigned| assigned.is_failing || assigned.is_lock_failing || assigned.lite.is_failing) {
            sub.last_error = None;
            self.events.extend(sub.consumer.map(|consumer| Event::ConsumerRecovered { consumer }));
        }
    }

    /// Runs the periodic work for every assigned queue.
    pub(crate) fn watch_queues(&mut self, now: Now) {
        if !self.consumers.is_empty() {
            self.timers.set(now.mono.plus_ms(WATCH_INTERVAL_MS), Timer::Watch);
        }
        for assign in self.consumers.assigned.keys().copied().collect::<Vec<_>>() {
            self.renew_popped(now, assign);
            self.renew_claim(now, assign);
            self.sync_lite(now, assign);
            self.return_orphans(now, assign);
            self.repeat_send_backs(now, assign);
            self.report_stall(now, assign);
            self.advance_revoke(now, assign);
            // A retry queue's released messages may have waited for a paused consumer that has since left.
            if self.is_reading(assign) {
                self.deliver_queued(now, assign);
            }
        }
    }

    /// Refreshes the queue's route, because its broker may have a new master, and schedules an early check.
    pub(super) fn watch_soon(&mut self, now: Now, assign: AssignId) {
        self.timers.set_sooner(now.mono.plus_ms(WATCH_RETRY_MS), Timer::Watch);
        if let Some(topic) = self.consumers.assigned.get(&assign).map(|assigned| assigned.queue.topic.clone()) {
            self.refresh_route_throttled(now, &topic);
        }
    }

    fn return_orphans(&mut self, now: Now, assign: AssignId) {
        let Some(assigned) = self.consumers.assigned.get(&assign) else { return };
        let Some(group) = self.consumers.groups.get(&assigned.group) else { return };
        let Some(sub) = group.subs.get(&assigned.queue.topic).filter(|sub| sub.consumer.is_none()) else { return };
        let orphans = assigned.unacked().filter(|unacked| {
            unacked.state == DeliveryState::Queued
                && now.mono.ms_since(unacked.received_at) >= ORPHAN_MS
                && group.consumer_for(sub, &unacked.message).is_none()
        });
        for offset in orphans.map(|unacked| unacked.message.offset).collect::<Vec<_>>() {
            self.send_back(now, assign, offset, ORPHAN_POLICY);
        }
    }

    fn report_stall(&mut self, now: Now, assign: AssignId) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        let Some(sub) = self.consumers.groups.get(&assigned.group).and_then(|at| at.subs.get(&assigned.queue.topic))
        else {
            return;
        };
        // A queue whose messages only wait for their turn with a busy consumer is not blocked.
        let blocker = assigned.window.as_ref().filter(|window| {
            let is_overtaken = sub.exceeds_span(window) && assigned.highest_acked > window.commit_offset();
            is_overtaken
                || sub.is_full(window)
                    && window.iter().all(|at| matches!(at.state, DeliveryState::Backoff | DeliveryState::Unsent(_)))
        });
        assigned.blocked = blocker.map(|window| {
            let offset = window.commit_offset();
            assigned.blocked.filter(|(blocked, _)| *blocked == offset).unwrap_or((offset, now.mono))
        });
        if let Some(description) = describe_stall(now, assigned) {
            if assigned.window.is_some() && assigned.blocked.is_none() && assigned.throttled_since.is_none() {
                assigned.is_lock_failing = true;
            } else {
                assigned.is_failing = true;
            }
            let group = assigned.group;
            let topic = assigned.queue.topic.clone();
            self.report_consumer_error(group, &topic, &ClientError::new(ErrorKind::Stalled, description));
        }
    }
}

fn describe_stall(now: Now, assigned: &ProcessQueue) -> Option<String> {
    let queue = &assigned.queue;
    if let Some((offset, _)) = assigned.blocked.filter(|(_, since)| now.mono.ms_since(*since) >= STALL_MS) {
        return Some(format!(
            "consumption of {queue} has stopped: the message at offset {offset} is not acknowledged; check that its handler finishes and succeeds"
        ));
    }
    if assigned.throttled_since.is_some_and(|since| now.mono.ms_since(since) >= STALL_MS) {
        return Some(format!("consumption of {queue} is behind because of the broker's read quota; raise the quota"));
    }
    if assigned.lock.is_some_and(|lock| lock != Lock::Wanted && !lock.is_valid(now)) {
        return Some(format!(
            "consumption of {queue} is waiting for the renewal of its lock; check that the connection to the broker is fast enough for the messages"
        ));
    }
    assigned.waiting_since.filter(|since| now.mono.ms_since(*since) >= STALL_MS)?;
    Some(format!(
        "waiting for another member to release {queue}: it is still processing a message, or it has stopped and its hold expires within a minute"
    ))
}
