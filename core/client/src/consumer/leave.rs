//! Unsubscribing: a consumer waits for its nacks to reach the broker, commits its offsets, releases its queues and leaves
//! its group.

use skylark_core::prelude::*;
use skylark_core::time::Now;
use skylark_core::wire::request::Request;

use super::TopicSubscription;
use super::process_queue::{DeliveryState, ProcessQueue};
use crate::connections::Urgency;
use crate::timers::Timer;
use crate::{Client, ConsumerId, Event, Purpose};

/// Maximum time for which a leaving consumer waits for its acks and nacks, in ms. It is shorter than the timeout of
/// `Client::close`, which must leave time for the commits.
const SETTLE_TIMEOUT_MS: u64 = 4_000;

impl Client {
    /// Stops a consumer: commits its offsets, releases its queues, and leaves the group if it was the group's last
    /// consumer. Its unacked messages are redelivered to the group. [`Event::Unsubscribed`] follows.
    pub fn unsubscribe(&mut self, now: Now, consumer: ConsumerId) {
        self.leave(now, consumer);
        self.process_pending(now);
    }

    pub(crate) fn leave(&mut self, now: Now, consumer: ConsumerId) {
        if self.consumers.find(consumer).is_some() && !self.consumers.settling.contains_key(&consumer) {
            self.set_paused(consumer, true);
            self.consumers.settling.insert(consumer, now.mono.plus_ms(SETTLE_TIMEOUT_MS));
            self.advance_leaves(now);
        }
    }

    /// Removes the unsubscribed consumers whose acks and nacks have reached the broker. An earlier commit would not pass
    /// a nacked message, so the group would receive that message and the acked ones after it twice.
    pub(crate) fn advance_leaves(&mut self, now: Now) {
        if self.consumers.settling.is_empty() {
            return;
        }
        for (consumer, deadline) in self.consumers.settling.iter().map(|(id, at)| (*id, *at)).collect::<Vec<_>>() {
            let is_settling = |assign| self.consumers.assigned.get(&assign).is_some_and(ProcessQueue::is_settling);
            if now.mono < deadline && self.consumers.queues_of(consumer).into_iter().any(is_settling) {
                self.timers.set_sooner(deadline, Timer::Watch);
            } else {
                self.remove_consumer(now, consumer);
            }
        }
    }

    /// Removes an unsubscribed consumer of this group and topic without waiting, so that a new one can replace it.
    pub(super) fn leave_now(&mut self, now: Now, group: &str, topic: &str) {
        let group = self.consumers.groups.values().find(|other| *other.name == *group);
        let consumer = group.and_then(|group| group.subs.get(topic)?.consumer);
        if let Some(consumer) = consumer.filter(|consumer| self.consumers.settling.contains_key(consumer)) {
            self.remove_consumer(now, consumer);
        }
    }

    fn remove_consumer(&mut self, now: Now, consumer: ConsumerId) {
        self.consumers.settling.remove(&consumer);
        self.requeue_retries(consumer);
        self.events.retain(|event| !matches!(event, Event::Messages { consumer: other, .. } if *other == consumer));
        let Some((id, topic)) = self.consumers.by_id.remove(&consumer) else { return };
        self.consumers.leaving.insert(consumer, 1);
        let Some(group) = self.consumers.groups.get_mut(&id) else { return };
        let mut removed: Vec<TopicSubscription> = group.subs.remove(&topic).into_iter().collect();
        let name = group.name.clone();
        let is_member = group.is_member();
        let is_last_consumer = group.consumers().next().is_none();
        if is_last_consumer {
            removed.extend(core::mem::take(&mut group.subs).into_iter().map(|(_, value)| value));
            self.consumers.groups.remove(&id);
            self.timers.unset(&Timer::Rebalance(id));
        }
        for assign in removed.into_iter().flat_map(|sub| sub.assigned.into_iter().map(|(_, value)| value)) {
            self.release_queue(now, assign, &name, Some(consumer));
        }
        if !is_member {
            return self.on_leave_completed(Some(consumer));
        }
        let version = self.heartbeats.bump_version();
        if is_last_consumer {
            self.unregister_consumer(now, consumer, &name);
        } else {
            if let Some(group) = self.consumers.groups.get_mut(&id) {
                group.min_version = version;
            }
            self.heartbeat_outdated(now);
        }
        self.on_leave_completed(Some(consumer));
    }

    /// Takes back the consumer's unacked messages from the retry topic, which the group's other consumers keep reading.
    fn requeue_retries(&mut self, consumer: ConsumerId) {
        let Some(group) = self.consumers.find(consumer).and_then(|(id, _)| self.consumers.groups.get(&id)) else {
            return;
        };
        for sub in group.subs.values().filter(|sub| sub.consumer.is_none()) {
            for assign in sub.assigned.values() {
                let window = self.consumers.assigned.get_mut(assign).and_then(|assigned| assigned.window.as_mut());
                for unacked in window.into_iter().flat_map(super::ack_window::AckWindow::iter_mut) {
                    if unacked.state == DeliveryState::Delivered
                        && group.consumer_for(sub, &unacked.message) == Some(consumer)
                    {
                        unacked.state = DeliveryState::Queued;
                    }
                }
            }
        }
    }

    fn unregister_consumer(&mut self, now: Now, consumer: ConsumerId, group: &str) {
        let client_id = self.config.client_id.clone();
        let addresses = self.connections.connected().filter(|address| self.heartbeats.is_registered(address));
        let addresses: Vec<String> = addresses.map(ToString::to_string).collect();
        for address in &addresses {
            let request =
                Request::UnregisterClient { client_id: &client_id, producer_group: None, consumer_group: Some(group) };
            self.send_leave_request(now, address, &request, consumer);
        }
    }

    /// Sends a request on behalf of a consumer that is unsubscribing. The client emits `Event::Unsubscribed` only after
    /// all such requests have completed.
    pub(crate) fn send_leave_request(&mut self, now: Now, address: &str, request: &Request<'_>, consumer: ConsumerId) {
        if let Some(count) = self.consumers.leaving.get_mut(&consumer) {
            *count += 1;
        }
        let timeout = self.config.request_timeout;
        self.send_request(now, address, request, timeout, Urgency::Background, Purpose::Leave(Some(consumer)));
    }

    /// Handles the response to, or failure of, a request that a consumer sent while unsubscribing. Emits
    /// [`Event::Unsubscribed`] once no such request is pending.
    pub(crate) fn on_leave_completed(&mut self, consumer: Option<ConsumerId>) {
        let Some(consumer) = consumer else { return };
        let Some(count) = self.consumers.leaving.get_mut(&consumer) else { return };
        *count -= 1;
        if *count == 0 {
            self.consumers.leaving.remove(&consumer);
            self.events.push_back(Event::Unsubscribed { consumer });
        }
    }
}
