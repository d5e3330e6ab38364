//! Lite consumer groups: pop consumers that receive the messages of a set of lite topics.
//!
//! The `pop` and `pop_outcome` modules fetch and settle the messages. This module keeps each broker's copy of the set
//! current, and orders the messages of each lite topic.
//!
//! Invariant: the application has at most one unsettled message of a lite topic, and gets the next one only after an
//! ack. After any other outcome, the following messages return to the broker, which delivers them again in order.

use skylark_core::prelude::*;
use skylark_core::sorted;
use skylark_core::time::{Instant, Now};
use skylark_core::wire::body::lite::{SubscriptionAction, SubscriptionChange, SubscriptionChanges};
use skylark_core::wire::light::is_light;
use skylark_core::wire::request::{Body, Lite, Request};
use skylark_core::wire::response::Response;

use super::ack_window::AckWindow;
use super::process_queue::{PopOutcome, ProcessQueue};
use crate::connections::Urgency;
use crate::error::ClientError;
use crate::message::{MessageQueue, check_lite};
use crate::timers::Timer;
use crate::{AssignId, Client, ConsumerId, Event, Purpose, refused};

/// Interval at which a broker gets the whole set again, in ms. A broker forgets a set after three minutes.
const SYNC_INTERVAL_MS: u64 = 30_000;
/// Maximum number of lite topics per consumer. It keeps a request with every name in it twice below the broker's limit.
const MAX_LITE_TOPICS: usize = 7_000;

/// The lite topics that a consumer subscribes to.
#[derive(Debug)]
pub(crate) struct LiteSet {
    /// Sorted, and empty for a wildcard group.
    pub(super) names: Vec<String>,
    pub(super) is_wildcard: bool,
}

/// The state of one broker's copy of a [`LiteSet`].
#[derive(Debug, Default)]
pub(crate) struct LiteSync {
    /// The names that the broker has confirmed, sorted. Only the others are taken over in an exclusive group.
    confirmed: Vec<String>,
    /// The names in the request that is in flight.
    in_flight: Option<Vec<String>>,
    due_at: Instant,
    pub(super) is_failing: bool,
}

/// Validates, sorts and deduplicates the names of a consumer's lite topics.
pub(super) fn normalize(mut names: Vec<String>) -> Result<Vec<String>, ClientError> {
    names.iter().try_for_each(|name| check_lite(name))?;
    sorted::sort(&mut names);
    names.dedup();
    if names.len() > MAX_LITE_TOPICS {
        return Err(ClientError::usage("a consumer can subscribe to at most 7,000 lite topics; use a wildcard group"));
    }
    Ok(names)
}

impl Client {
    /// Returns the lite topics of a [`Source::LiteGroup`](crate::Source::LiteGroup) consumer, sorted.
    pub fn lite_topics(&self, consumer: ConsumerId) -> &[String] {
        let sub = self.consumers.find(consumer).and_then(|(group, topic)| self.consumers.sub(group, topic));
        sub.and_then(|sub| sub.lite.as_ref()).map_or(&[], |set| &set.names)
    }

    /// Replaces the lite topics of a [`Source::LiteGroup`](crate::Source::LiteGroup) consumer. A message that
    /// was already delivered must still be acked or nacked.
    ///
    /// # Errors
    /// [`ErrorKind::Usage`](crate::ErrorKind::Usage) if a name is invalid, or if the consumer has another
    /// source.
    pub fn set_lite_topics(&mut self, now: Now, consumer: ConsumerId, names: Vec<String>) -> Result<(), ClientError> {
        let names = normalize(names)?;
        let found = self.consumers.find(consumer).map(|(group, topic)| (group, topic.clone()));
        let sub = found.and_then(|(group, topic)| self.consumers.sub_mut(group, &topic));
        let Some(set) = sub.and_then(|sub| sub.lite.as_mut()).filter(|set| !set.is_wildcard) else {
            return Err(ClientError::usage(
                "only an open consumer that started with a list of lite topics can change it",
            ));
        };
        set.names = names;
        for assign in self.consumers.queues_of(consumer) {
            if let Some(assigned) = self.consumers.assigned.get_mut(&assign) {
                assigned.lite.due_at = now.mono;
            }
            self.sync_lite(now, assign);
        }
        self.process_pending(now);
        Ok(())
    }

    /// Handles a broker's notification that another member of an exclusive group has taken over a lite topic.
    pub(crate) fn on_lite_taken_over(&mut self, now: Now, group: &str, name: &str) {
        for consumer in self.consumers.ids() {
            let joined = self.consumers.find(consumer).and_then(|(id, _)| self.consumers.groups.get(&id));
            let mut names = self.lite_topics(consumer).to_vec();
            if joined.is_some_and(|joined| *joined.name == *group)
                && let Some(index) = names.iter().position(|other| other == name)
            {
                self.events.push_back(Event::LiteUnsubscribed { consumer, name: names.remove(index) });
                // The remaining names are valid.
                let _ = self.set_lite_topics(now, consumer, names);
            }
        }
    }

    /// Sends the consumer's set of lite topics to the queue's broker, if that is due or if the broker has a new master
    /// or a new connection.
    pub(super) fn sync_lite(&mut self, now: Now, assign: AssignId) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        let Some(group) = self.consumers.groups.get(&assigned.group) else { return };
        let Some(set) = group.subs.get(&assigned.queue.topic).and_then(|sub| sub.lite.as_ref()) else { return };
        let Some(address) = self.routes.master(&assigned.queue.broker).map(ToString::to_string) else { return };
        let is_current = now.mono < assigned.lite.due_at && assigned.claimed_on.as_ref() == Some(&address);
        if is_current || assigned.lite.in_flight.is_some() {
            return;
        }
        let added = set.names.iter().filter(|name| assigned.lite.confirmed.binary_search(name).is_err());
        let added: Vec<String> = added.cloned().collect();
        let client = &self.config.client_id;
        let change = |action, names| change(action, client, &group.name, &assigned.queue, names);
        let mut changes = Vec::new();
        if !added.is_empty() {
            changes.push(change(SubscriptionAction::Add, added));
        }
        let wildcard = set.is_wildcard.then_some(true);
        changes.push(SubscriptionChange { wildcard, ..change(SubscriptionAction::Replace, set.names.clone()) });
        assigned.lite.in_flight = Some(set.names.clone());
        assigned.lite.due_at = now.mono.plus_ms(SYNC_INTERVAL_MS);
        assigned.claimed_on = Some(address.clone());
        let request = Request::Lite(Lite::Subscribe { changes: Body(&SubscriptionChanges { changes }.encode()) });
        let timeout = self.config.request_timeout;
        self.send_request(now, &address, &request, timeout, Urgency::Background, Purpose::SyncLite(assign));
    }

    /// Handles the response to [`Self::sync_lite`], or its absence. The first success starts the queue.
    pub(crate) fn on_lite_synced(&mut self, now: Now, assign: AssignId, response: Result<&Response<'_>, ClientError>) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        let group = assigned.group;
        let topic = assigned.queue.topic.clone();
        let sent = assigned.lite.in_flight.take().unwrap_or_default();
        let error = match response {
            Ok(response) if response.is_success() => None,
            Ok(response) => Some(refused(&format!("cannot subscribe to lite topics of '{topic}'"), response)),
            Err(error) => Some(error),
        };
        assigned.lite.is_failing = error.is_some();
        if let Some(error) = error {
            assigned.lite.due_at = now.mono.plus_ms(self.config.pull_error_delay);
            self.timers.set_sooner(assigned.lite.due_at, Timer::Watch);
            self.report_consumer_error(group, &topic, &error);
            return self.refresh_route_throttled(now, &topic);
        }
        assigned.lite.confirmed = sent;
        assigned.window = Some(AckWindow::new(0));
        self.clear_consumer_error(group, &topic);
        self.report_assignment(group, &topic, false);
        self.sync_lite(now, assign);
        self.pop(now, assign);
    }

    /// Gives up the lite messages that came over a lost connection, because the broker now delivers them again.
    pub(crate) fn lose_lite_messages(&mut self, now: Now, address: &str) {
        let mut lost = Vec::new();
        for (assign, assigned) in self.consumers.assigned.iter() {
            for popped in assigned.popped.iter().filter(|popped| popped.is_delivered && popped.outcome.is_none()) {
                let queue = popped.message.queue();
                if is_light(&queue.topic) && self.routes.master(&queue.broker).is_none_or(|master| master == address) {
                    lost.push((*assign, queue.clone()));
                }
            }
        }
        for (assign, queue) in lost {
            self.lose_popped(now, assign, &queue);
        }
    }

    /// Removes the subscriptions of a leaving consumer from a broker, so that other members get its lite topics at once.
    pub(super) fn clear_lite(&mut self, now: Now, assigned: &ProcessQueue, group: &str, consumer: ConsumerId) {
        let Some(address) = assigned.claimed_on.as_ref().filter(|_| assigned.skips_commits) else { return };
        let clear = change(SubscriptionAction::Clear, &self.config.client_id, group, &assigned.queue, Vec::new());
        let body = SubscriptionChanges { changes: Vec::from([clear]) }.encode();
        self.send_leave_request(now, address, &Request::Lite(Lite::Subscribe { changes: Body(&body) }), consumer);
    }

    /// Delivers the next message of a lite topic if all earlier ones are acked. Returns it to the broker instead if the
    /// consumer is no longer subscribed to the lite topic.
    pub(super) fn deliver_next_lite(&mut self, now: Now, assign: AssignId, queue: &MessageQueue) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        let sub = self.consumers.groups.get(&assigned.group).and_then(|group| group.subs.get(&assigned.queue.topic));
        let Some((Some(consumer), Some(set))) = sub.map(|sub| (sub.consumer, &sub.lite)) else { return };
        let mut unacked = assigned.popped.iter_mut().filter(|popped| popped.outcome != Some(PopOutcome::Ack));
        let Some(next) = unacked.find(|popped| popped.message.queue() == queue) else { return };
        if next.is_delivered || next.outcome.is_some() {
            return;
        }
        let name = next.message.lite().unwrap_or_default();
        if set.is_wildcard || set.names.binary_search_by(|other| other.as_str().cmp(name)).is_ok() {
            next.is_delivered = true;
            let batch = Vec::from([next.message.clone()]);
            self.events.push_back(Event::Messages { consumer, queue: queue.clone(), batch });
        } else {
            self.release_undecided(now, assign, queue);
        }
    }
}

fn change(
    action: SubscriptionAction,
    client: &str,
    group: &str,
    queue: &MessageQueue,
    lite_topics: Vec<String>,
) -> SubscriptionChange {
    let client = client.to_string();
    let group = group.to_string();
    let topic = queue.topic.to_string();
    SubscriptionChange { action, client, group, lite_topics, start: None, topic, wildcard: None }
}
