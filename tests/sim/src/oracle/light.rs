//! Checks light queues. This module builds a model of each queue from the requests and acks, and `reads` and `groups`
//! check the responses to readers and consumers against the model.
//!
//! An ack does not include the message's offset in a light queue. The model therefore orders a queue by physical
//! offset, and learns each message's queue offset from the first replica that serves it. All replicas of a broker share
//! one model, which outlives restarts, expiry and topic deletion.

mod groups;
mod reads;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

pub use reads::{LightPull, LightRecord};
use skylark_core::ids::LogPos;
use skylark_core::record::{batch, properties};
use skylark_core::wire::light::LiteTopic;
use skylark_core::wire::request::{Admin, Pop, Request, SendMessage};

use super::{CheckResult, MAX_RECORD_BYTES, Oracle};
use crate::light::{DELETED, EXPIRATION_MINUTES, EXPIRING, QUEUES, parent_of, queue_index};
use crate::node::member;
use crate::plan::{Plan, StepKind};

/// A node, and the broker whose log it stores.
#[derive(Clone, Copy, Debug)]
pub struct Replica {
    pub broker: usize,
    pub node: usize,
}

#[derive(Debug, Default)]
pub(super) struct Light {
    brokers: BTreeMap<usize, LightBroker>,
    /// The messages that a broker has received, by number.
    messages: BTreeMap<u64, LightMessage>,
    /// The requests that await a response, by id.
    pending: BTreeMap<i32, LightRequest>,
    is_auditing: bool,
    /// The times at which all clocks advanced by days.
    day_jumps: Vec<u64>,
}

#[derive(Debug, Default)]
struct LightBroker {
    /// The nodes that store the broker's log.
    replicas: Vec<usize>,
    /// The log positions that were corrupted on one node of a Raft group.
    raft_corrupted: Vec<u64>,
    /// Upper bound on the difference between any two clock readings of the replicas, beyond the time that passed
    /// between them, in microseconds.
    clock_error_us: u64,
    queues: [Queue; QUEUES.len()],
    /// The time at which the broker last received a request to delete the parent topic.
    deletion_received_at: Option<u64>,
    /// The time at which the broker received the last deletion that it confirmed.
    confirmed_deletion_at: Option<u64>,
    /// The lowest position at which recovery has truncated the log.
    lowest_loss: Option<u64>,
    /// The parts of a promoted slave's log that may differ from the log of its last master.
    uncertain: Vec<Range<u64>>,
    /// The slaves that may have a tail that the master has lost, because they have not rejoined it since.
    stale_slaves: BTreeSet<usize>,
}

#[derive(Debug, Default)]
struct Queue {
    /// The messages that were acked or served, by physical offset.
    entries: BTreeMap<u64, Entry>,
    /// The physical offsets of the served messages, by queue offset.
    positions: BTreeMap<u64, u64>,
}

#[derive(Debug)]
struct Entry {
    number: u64,
    /// The queue offset, once a replica has served the message.
    offset: Option<u64>,
    /// The message entered the queue between these two times.
    sent_at: u64,
    known_at: u64,
    acked_at: Option<u64>,
    /// The nodes that have served the message in the final check, as a bitmask.
    audited_on: u64,
    /// Whether a broker has received a lite group's ack for the message.
    is_consumed: bool,
}

#[derive(Debug)]
struct LightMessage {
    broker: usize,
    /// Indexes into [`QUEUES`].
    queues: Vec<usize>,
    received_at: u64,
    is_deferred: bool,
    /// The physical offset in the ack. A deferred message is stored there only until its delivery.
    acked_position: Option<u64>,
}

#[derive(Debug)]
enum LightRequest {
    Send(Vec<u64>),
    Pull { queue: usize, from: u64 },
    Deletion { received_at: u64 },
}

/// A legitimate reason for a message to be missing from its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    Deletion,
    Expiry,
    Retention,
    /// Retention in a queue that is not a lite topic. The broker removes such a queue once it is empty.
    Emptying,
    Corruption,
}

impl Light {
    pub(super) fn have_days_passed_since(&self, time: u64) -> bool {
        self.day_jumps.last().is_some_and(|at| *at >= time)
    }

    pub(super) fn new(plan: &Plan) -> Self {
        let cluster = &plan.cluster;
        let mut light = Self::default();
        if !plan.has_light_queues() {
            return light;
        }
        for broker in cluster.namesrvs as usize..(cluster.namesrvs + cluster.brokers) as usize {
            let replicas: Vec<usize> = (0..=cluster.extra_replicas()).map(|id| member(cluster, broker, id)).collect();
            let steps = plan.steps.iter().filter(|step| replicas.contains(&(step.a as usize)));
            let jumps = steps.filter(|step| step.kind == StepKind::Clock).map(|step| step.b.abs_diff(100_000));
            let skew_ms = if cluster.ntp == 1 || replicas.len() == 1 { 100 } else { 20_000 };
            let clock_error_us = (skew_ms + jumps.sum::<u64>()) * 1000;
            light.brokers.insert(broker, LightBroker { replicas, clock_error_us, ..LightBroker::default() });
        }
        light
    }

    fn broker(&mut self, broker: usize) -> &mut LightBroker {
        self.brokers.entry(broker).or_default()
    }

    /// Records the messages of a send, and returns their numbers.
    fn on_send(&mut self, time: u64, broker: usize, send: &SendMessage<'_>) -> Vec<u64> {
        let parts = if send.batch {
            batch::entries(send.body).flatten().map(|entry| (entry.body, entry.properties)).collect()
        } else {
            vec![(send.body, send.properties)]
        };
        let mut numbers = Vec::new();
        for (body, text) in parts {
            let get = |name| properties::get(text, name);
            let lite = get(properties::LITE_TOPIC).map(|name| LiteTopic { parent: send.topic, name }.queue());
            let names = get(properties::MULTI_DISPATCH).into_iter().flat_map(|names| names.split(','));
            let queues = names.chain(lite.as_deref()).filter_map(queue_index).collect();
            let is_deferred = [properties::DELAY, properties::TIMER_DELAY_SEC, "TRAN_MSG"].map(get) != [None; 3];
            let number = body.first_chunk().map_or(0, |number| u64::from_be_bytes(*number));
            self.messages
                .insert(number, LightMessage { broker, queues, received_at: time, is_deferred, acked_position: None });
            numbers.push(number);
        }
        numbers
    }
}

impl Queue {
    /// Returns the entry at `position`, and adds it if it is new. Fails if another message is stored there.
    fn entry(&mut self, position: u64, number: u64, (sent_at, time): (u64, u64)) -> CheckResult<&mut Entry> {
        let new =
            Entry { number, offset: None, sent_at, known_at: time, acked_at: None, audited_on: 0, is_consumed: false };
        let entry = self.entries.entry(position).or_insert(new);
        if entry.number != number {
            return Err(("ORD-1", format!("messages {} and {number} are both stored at {position}", entry.number)));
        }
        Ok(entry)
    }

    /// Returns whether the queue may have been idle for its expiration time after it got the message at `position`.
    fn may_have_expired(&self, time: u64, position: u64, clock_error_us: u64, day_jumps: &[u64]) -> bool {
        let since = self.entries.range(position..).map(|(_, entry)| entry.sent_at);
        let until = self.entries.range(position + 1..).map(|(_, entry)| entry.known_at).chain([time]);
        since.zip(until).any(|(since, until)| {
            until + clock_error_us >= since + EXPIRATION_MINUTES * 60_000_000
                || day_jumps.iter().any(|at| (since..=until).contains(at))
        })
    }
}

impl Oracle {
    pub fn on_days_passed(&mut self, time: u64) {
        self.light.day_jumps.push(time);
    }

    /// Records a request of the light client that a replica of `broker` is about to handle. The request is retried if
    /// the replica applies backpressure.
    pub fn on_light_request(&mut self, time: u64, broker: usize, id: i32, request: &Request<'_>) {
        let pending = match request {
            Request::Send(send) => LightRequest::Send(self.light.on_send(time, broker, send)),
            Request::Pull(pull) => {
                let Some(queue) = queue_index(pull.topic) else { return };
                LightRequest::Pull { queue, from: pull.offset as u64 }
            }
            Request::Pop(Pop::Ack { queue, offset, lite: Some(name), .. }) => {
                let Some(queue) = queue_index(&LiteTopic { parent: queue.topic, name }.queue()) else { return };
                return self.on_light_consumed(broker, queue, *offset as u64);
            }
            Request::Admin(Admin::DeleteTopic { topic }) => {
                self.forget_retentions(broker, &|name, _| name == *topic);
                self.light.broker(broker).deletion_received_at = Some(time);
                LightRequest::Deletion { received_at: time }
            }
            _ => return,
        };
        self.light.pending.insert(id, pending);
    }

    /// Records that a broker acked a send, and stored its messages at `positions`.
    pub fn on_light_ack(&mut self, time: u64, broker: usize, id: i32, positions: &[LogPos]) -> CheckResult {
        let Some(LightRequest::Send(numbers)) = self.light.pending.remove(&id) else { return Ok(()) };
        self.coverage.hit_if(numbers.len() > 1, "batch acked in light queues");
        let Light { brokers, messages, .. } = &mut self.light;
        for (number, position) in numbers.into_iter().zip(positions) {
            let (Some(message), Some(model)) = (messages.get_mut(&number), brokers.get_mut(&broker)) else { continue };
            message.acked_position = Some(position.0);
            for queue in message.queues.iter().filter(|_| !message.is_deferred) {
                model.queues[*queue].entry(position.0, number, (message.received_at, time))?.acked_at = Some(time);
            }
        }
        Ok(())
    }

    /// Records that a request without a result has succeeded.
    pub fn on_light_request_done(&mut self, broker: usize, id: i32) {
        if let Some(LightRequest::Deletion { received_at }) = self.light.pending.remove(&id) {
            self.light.broker(broker).confirmed_deletion_at = Some(received_at);
        }
    }

    /// Returns the queue and the offset that pull `id` asked for.
    pub fn take_light_pull(&mut self, id: i32) -> Option<(usize, u64)> {
        let LightRequest::Pull { queue, from } = self.light.pending.remove(&id)? else { return None };
        Some((queue, from))
    }

    /// Removes the messages that a broker outside a Raft group lost, because the broker may assign their offsets again.
    /// [`Oracle::check_recovery`] decides whether the loss was allowed.
    pub(super) fn on_light_recovery(&mut self, broker: usize, log_end: u64, was_replaced: bool) {
        let may_have_lost_tail = self.may_have_lost_tail(broker);
        let corrupted = self.broker(broker).corrupted.clone();
        let Some(model) = self.light.brokers.get_mut(&broker) else { return };
        if may_have_lost_tail {
            model.lowest_loss = Some(model.lowest_loss.map_or(log_end, |lowest| lowest.min(log_end)));
            model.stale_slaves.extend(&model.replicas[1..]);
        }
        // A promoted slave may still have a tail that its master lost earlier, and may lack a recent deletion.
        let kept_end = model.lowest_loss.filter(|_| was_replaced).unwrap_or(log_end);
        model.uncertain.extend(was_replaced.then_some(kept_end..log_end));
        model.confirmed_deletion_at.take_if(|_| was_replaced);
        let is_kept = |position: u64| position < kept_end && !is_near_corruption(&corrupted, position);
        for queue in &mut model.queues {
            let before = queue.entries.len();
            queue.entries.retain(|position, _| is_kept(*position));
            queue.positions.retain(|_, position| is_kept(*position));
            self.coverage.hit_if(queue.entries.len() < before, "light queue lost its tail");
            self.coverage.hit_if(was_replaced && !queue.entries.is_empty(), "light queue on a promoted slave");
        }
        for message in self.light.messages.values_mut().filter(|message| message.broker == broker) {
            message.acked_position.take_if(|position| !is_kept(*position));
        }
    }

    /// Records that `slave` has compared its log with that of `broker` and has started to replicate.
    pub fn on_light_slave_joined(&mut self, broker: usize, slave: usize) {
        if let Some(model) = self.light.brokers.get_mut(&broker) {
            model.stale_slaves.remove(&slave);
        }
    }

    /// Returns whether no slave that the final check covers can still serve a tail that its master has lost.
    pub fn can_start_light_audit(&self) -> bool {
        self.light.brokers.iter().all(|(broker, model)| model.stale_slaves.is_empty() || self.was_corrupted(*broker))
    }

    /// Records that the log byte at `at` was corrupted on a Raft node.
    pub fn on_raft_corrupted(&mut self, node: usize, at: u64) {
        if let Some(model) = self.light.brokers.values_mut().find(|model| model.replicas.contains(&node)) {
            model.raft_corrupted.push(at);
        }
    }

    /// Returns the corrupt positions in a Raft group whose intact copies retention may have deleted.
    fn unrepairable(&self, broker: usize) -> Vec<u64> {
        let start = self.light_log_start(broker);
        self.light.brokers[&broker].raft_corrupted.iter().copied().filter(|at| *at < start).collect()
    }

    /// Returns whether the message at an offset of a light queue is at an [unrepairable](Self::unrepairable) position.
    fn is_unrepairable(&self, broker: usize, queue: usize, offset: u64) -> bool {
        let position = self.light.brokers[&broker].queues[queue].positions.get(&offset);
        position.is_some_and(|position| is_near_corruption(&self.unrepairable(broker), *position))
    }

    /// Starts the final check. Every replica must then serve every message that it has to retain.
    pub fn start_light_audit(&mut self) {
        self.light.is_auditing = true;
    }

    /// Describes a message that the final check has not found yet.
    pub fn missing_light_message(&self, time: u64) -> Option<String> {
        for (broker, model) in &self.light.brokers {
            // Replication stops at a corrupt record.
            let has_corruption = self.was_corrupted(*broker) || !self.unrepairable(*broker).is_empty();
            let replicas = if has_corruption { &model.replicas[..1] } else { &model.replicas[..] };
            for (index, queue) in model.queues.iter().enumerate() {
                for (position, entry) in &queue.entries {
                    let lacks = |node: usize| entry.audited_on >> node & 1 == 0;
                    if let Some(node) = replicas
                        .iter()
                        .find(|node| lacks(**node) && !self.has_slave_dropped(*broker, **node, *position))
                        && self.loss_cause(time, *broker, index, *position).is_none()
                    {
                        return Some(format!(
                            "node {node} does not serve {entry:?} at {position} in {}",
                            QUEUES[index]
                        ));
                    }
                    if self.awaits_ack(time, *broker, index, *position, entry) {
                        return Some(format!("the group never consumed {entry:?} at {position} in {}", QUEUES[index]));
                    }
                }
            }
        }
        let mut deferred = self.light.messages.iter().filter(|(number, message)| self.is_due(**number, message));
        deferred.find_map(|(number, message)| {
            let queues = &self.light.brokers[&message.broker].queues;
            let lacks = |queue: &&usize| queues[**queue].entries.values().all(|entry| entry.number != *number);
            message.queues.iter().find(lacks).map(|queue| format!("{} lacks {number}: {message:?}", QUEUES[*queue]))
        })
    }

    /// Returns whether a message is deferred, and the final check must find it in its queues.
    fn is_due(&self, number: u64, message: &LightMessage) -> bool {
        let Some(position) = message.acked_position.filter(|_| message.is_deferred) else { return false };
        let model = &self.light.brokers[&message.broker];
        let may_be_removed = |queue: &usize| match parent_of(*queue) {
            Some(EXPIRING) => true,
            Some(DELETED) => model.deletion_received_at >= Some(message.received_at),
            _ => false,
        };
        self.must_be_delivered(number)
            && position >= self.light_log_start(message.broker)
            && !self.was_corrupted(message.broker)
            && !message.queues.iter().any(may_be_removed)
    }

    /// Returns whether `topic` is the parent that the light client deletes, and `broker` has received such a request.
    pub(super) fn was_parent_deleted(&self, broker: usize, topic: &str) -> bool {
        topic == DELETED && self.light.brokers.get(&broker).is_some_and(|model| model.deletion_received_at.is_some())
    }

    /// Returns why the message at `position` may be missing from a queue, or `None` if it must be there. A cause that
    /// removes the whole queue takes precedence.
    fn loss_cause(&self, time: u64, broker: usize, queue: usize, position: u64) -> Option<Cause> {
        let model = &self.light.brokers[&broker];
        let parent = parent_of(queue);
        let queue = &model.queues[queue];
        let sent_at = queue.entries.get(&position)?.sent_at;
        if parent == Some(DELETED) && model.deletion_received_at >= Some(sent_at) {
            Some(Cause::Deletion)
        } else if parent == Some(EXPIRING)
            && queue.may_have_expired(time, position, model.clock_error_us, &self.light.day_jumps)
        {
            Some(Cause::Expiry)
        } else if self.brokers.get(&broker).is_some_and(|broker| is_near_corruption(&broker.corrupted, position)) {
            Some(Cause::Corruption)
        } else {
            let cause = if parent.is_some() { Cause::Retention } else { Cause::Emptying };
            let is_unread = queue.entries.range(position..).all(|(_, entry)| !entry.is_consumed);
            let has_dropped = |node: &usize| self.was_slave_short(broker, *node);
            let is_owed =
                |parent| is_unread && !self.may_delete_owed(broker, parent) && !model.replicas.iter().any(has_dropped);
            let is_kept = parent.is_some_and(|parent| self.must_keep(broker, parent, position) || is_owed(parent));
            (position < self.light_log_start(broker) && !is_kept).then_some(cause)
        }
    }

    /// Returns the position below which retention has deleted, or has started to delete, the log of any replica.
    fn light_log_start(&self, broker: usize) -> u64 {
        let replicas = self.light.brokers[&broker].replicas.iter().filter_map(|node| self.brokers.get(node));
        replicas.map(|replica| replica.log_start.max(replica.pending_log_start)).max().unwrap_or(0)
    }
}

/// Returns whether the record at `position` may contain one of the `corrupted` bytes.
fn is_near_corruption(corrupted: &[u64], position: u64) -> bool {
    corrupted.iter().any(|at| (position..position + MAX_RECORD_BYTES).contains(at))
}
