//! Ordered consumption. The broker locks each queue for one member of the consumer group, which processes the queue's
//! messages one at a time.
//!
//! A nacked message is redelivered locally before the next message. If the consumer limits the retries, the broker
//! moves the message to the dead-letter queue once they are exhausted. Locks expire on the broker after a minute, so the client
//! renews them periodically.

use skylark_core::prelude::*;
use skylark_core::time::Now;
use skylark_core::wire::body::{self, LockRequest};
use skylark_core::wire::request::{Body, Group, Request};
use skylark_core::wire::response::Response;

use super::process_queue::{LOCK_RETRY_MS, Lock};
use crate::connections::Urgency;
use crate::error::ClientError;
use crate::timers::Timer;
use crate::{AssignId, Client, ErrorKind, GroupId, MessageQueue, Purpose, refused};

/// Interval between lock renewals, in ms. Java: `rocketmq.client.rebalance.lockInterval`.
const LOCK_RENEW_MS: u64 = 20_000;

impl Client {
    /// Requests or renews the lock of a queue.
    pub(crate) fn lock(&mut self, now: Now, assign: AssignId) {
        let Some(assigned) = self.consumers.assigned.get(&assign) else { return };
        let Some(group) = self.consumers.groups.get(&assigned.group).map(|group| group.name.clone()) else { return };
        let queue = assigned.queue.clone();
        self.timers.set(now.mono.plus_ms(LOCK_RETRY_MS), Timer::Lock(assign));
        if self.routes.master(&queue.broker).is_none() {
            // Only the master can renew the lock, and its address is unknown. Refresh the route now, because the lock
            // may expire before the next periodic refresh.
            return self.refresh_route_throttled(now, &queue.topic);
        }
        self.send_lock_request(now, &group, &queue, Purpose::Lock(assign));
    }

    /// Releases the lock of a queue, so that the next member need not wait until it expires.
    pub(crate) fn unlock(&mut self, now: Now, group: &str, queue: &MessageQueue) {
        self.send_lock_request(now, group, queue, Purpose::Unlock);
    }

    fn send_lock_request(&mut self, now: Now, group: &str, queue: &MessageQueue, purpose: Purpose) {
        let Some(address) = self.routes.master(&queue.broker).map(ToString::to_string) else { return };
        let topic = queue.topic.to_string();
        let broker = queue.broker.to_string();
        let queues = Vec::from([body::MessageQueue { topic, broker, queue_id: queue.id }]);
        let body = LockRequest { group: group.to_string(), client_id: self.config.client_id.clone(), queues }.encode();
        let queues = Body(&body);
        let group = if matches!(purpose, Purpose::Unlock) { Group::Unlock { queues } } else { Group::Lock { queues } };
        self.send_request(
            now,
            &address,
            &Request::Group(group),
            self.config.request_timeout,
            Urgency::Background,
            purpose,
        );
    }

    pub(crate) fn on_lock_response(&mut self, now: Now, assign: AssignId, response: &Response<'_>) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        let group = assigned.group;
        let queue = assigned.queue.clone();
        let previous_lock = assigned.lock;
        if !response.is_success() {
            let error = refused("cannot lock the queue for ordered consumption", response);
            return self.on_lock_failed(now, assign, &error);
        }
        match body::locked_queues(response.body) {
            Ok(queues) if !queues.is_empty() => {
                assigned.lock = Some(Lock::Held(now.mono));
                assigned.waiting_since = None;
                if core::mem::take(&mut assigned.is_lock_failing) {
                    self.clear_consumer_error(group, &queue.topic);
                }
                self.timers.set(now.mono.plus_ms(LOCK_RENEW_MS), Timer::Lock(assign));
                if previous_lock == Some(Lock::Wanted) {
                    self.find_start(now, assign);
                } else {
                    self.deliver_queued(now, assign);
                }
            }
            Ok(_) => {
                assigned.waiting_since.get_or_insert(now.mono);
                self.lose_lock(now, group, assign);
            }
            Err(cause) => {
                let message = alloc::format!("malformed lock response for {queue}: {cause}");
                self.on_lock_failed(now, assign, &ClientError::new(ErrorKind::Malformed, message));
            }
        }
    }

    /// Handles a lock request that was refused or got no response. Gives up the lock if it is no longer valid.
    pub(crate) fn on_lock_failed(&mut self, now: Now, assign: AssignId, error: &ClientError) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        assigned.is_lock_failing = true;
        let group = assigned.group;
        let topic = assigned.queue.topic.clone();
        if matches!(assigned.lock, Some(lock @ Lock::Held(_)) if !lock.is_valid(now)) {
            self.lose_lock(now, group, assign);
        }
        self.report_consumer_error(group, &topic, error);
    }

    /// Marks a queue's lock as lost and drops the queue's messages, because another member holds the lock or may hold
    /// it.
    fn lose_lock(&mut self, now: Now, group: GroupId, assign: AssignId) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        let has_delivered = assigned.has_delivered();
        let queue = assigned.queue.clone();
        assigned.lock = Some(Lock::Wanted);
        assigned.window = None;
        if let Some(request_id) = assigned.in_flight.take() {
            self.connections.cancel(request_id);
        }
        if has_delivered {
            self.report_lost(group, &queue);
        }
        self.advance_revoke(now, assign);
    }
}
