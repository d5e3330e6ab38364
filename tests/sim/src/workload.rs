//! The simulated applications: they send, receive, process, and ack or nack messages.
//!
//! Every message carries its number. The body, tag and keys are derived from that number, so any consumer can verify
//! that the message is intact.

use skylark_client_core::{
    ConsumerId, ErrorKind, Event as ClientEvent, Handling, Message, MessageQueue, OutgoingMessage, RetryPolicy,
    SendOptions, Source, StartFrom, SubscribeOptions,
};
use skylark_core::ids::{Call, ConnId};
use skylark_core::wire::codes::Code;
use skylark_core::wire::names::WORKER_GROUP_PREFIX;
use skylark_core::wire::reply::{Positions, Reply};

use crate::node::{Machine, Role, broker_name, broker_of};
use crate::oracle::{MAX_STALENESS_US, QueuePosition, ReportedPosition};
use crate::plan::SendFlags;
use crate::pop_consumer::{PoppedMessage, retry_topic};
use crate::random::Random;
use crate::transactions::OpenTransaction;
use crate::world::{Event, World};

/// One in this many messages is invalid if it is inside a burst, so that a broker refuses a part of a combined request.
const INVALID_EVERY: u64 = 61;
/// Message tags, selected by message number.
const TAGS: [&str; 3] = ["a", "b", "c"];

/// The brokers' limit for a message body (`maxMessageSize`), in bytes.
pub const MAX_BODY: u64 = 4 << 20;

/// Number of distinct sharding keys.
const KEYS: u64 = 1_000;
/// A plan with a catalog has few messages, and each key must still recur.
const KEYS_WITH_CATALOG: u64 = 7;

/// An action that a simulated application or operator performs later.
pub enum ScheduledAction {
    /// Ack or nack a pulled message.
    Finish { consumer: ConsumerId, queue: MessageQueue, message: Box<Message>, number: u64, nack: NackMode },
    /// Commit or roll back a transaction.
    EndTransaction { conn: ConnId, half: OpenTransaction },
    /// Ack or nack a popped message.
    FinishPopped { popped: Box<PoppedMessage>, number: u64, queue_pos: QueuePosition, nack: bool },
    /// Recall a timer message that Raft group or broker `broker` has stored.
    Recall { broker: usize, number: u64, handle: String },
    /// Send a request to read the values of the admin settings of Raft group `broker`.
    ReadSettings { conn: ConnId, broker: usize, since: u64 },
    /// Read a topic to its end without a group, as an application on the broker's host.
    Read { topic: String },
    /// Restart the process, as an operator would.
    Restart,
}

/// Whether and why a consumer nacks a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NackMode {
    /// The consumer acks the message instead of nacking it.
    No,
    Once,
    /// A poison message, which is nacked on every delivery.
    Always,
    /// The last nack of a poison message, after which the broker dead-letters it.
    Last,
}

/// Number of times that the broker redelivers a poison message (one that consumers always nack) before dead-lettering
/// it.
const POISON_RETRIES: u32 = 2;

/// Topic number of `TBW102`, which exists on every broker from the start. The probe messages at the end of a run are
/// sent to this topic, and no consumer group subscribes to it.
pub const PROBE: u64 = 999;
/// The number by which the simulator identifies `TRANS_CHECK_MAX_TIME_TOPIC`. Brokers move half messages there after
/// too many transaction checks.
pub const DISCARDED: u64 = 998;

/// The number by which the simulator identifies the retry topic of consumer group 0. Group `n` uses `RETRY + n`.
pub const RETRY: u64 = 1_000;

/// The group that has the name of the default group of topic 0, so that it never skips a message of that topic.
pub const DEFAULT_GROUP: usize = 4;
/// The number of deliveries in which a crashing job kills its consumer.
const CRASHES: i32 = 4;

pub fn topic_name(topic: u64) -> String {
    match topic {
        PROBE => "TBW102".into(),
        DISCARDED => "TRANS_CHECK_MAX_TIME_TOPIC".into(),
        RETRY.. => format!("%RETRY%{}", group_name((topic - RETRY) as usize)),
        _ => format!("t{topic}"),
    }
}

fn topic_of(name: &str) -> u64 {
    let number = |text: &str| text.parse().unwrap_or(u64::MAX);
    let name = &*name.replacen(&group_name(DEFAULT_GROUP), &format!("g{DEFAULT_GROUP}"), 1);
    match (name.strip_prefix('t'), name.strip_prefix("%RETRY%g")) {
        (Some(topic), _) => number(topic),
        (_, Some(rest)) => match rest.split_once("_t") {
            Some((group, topic)) => retry_topic(number(group), number(topic)).0,
            None => RETRY + number(rest),
        },
        _ if name == topic_name(DISCARDED) => DISCARDED,
        _ => PROBE,
    }
}

pub fn group_name(group: usize) -> String {
    if group == DEFAULT_GROUP { format!("{WORKER_GROUP_PREFIX}t0") } else { format!("g{group}") }
}

pub fn tag(number: u64) -> &'static str {
    TAGS[(number % 3) as usize]
}

/// Returns whether a message matches the subscription of a consumer group.
pub fn subscribes_to(group: usize, number: u64) -> bool {
    group.is_multiple_of(2) || tag(number) != "c"
}

impl World {
    /// Returns the sharding key of a message.
    fn sharding_key(&self, number: u64) -> u64 {
        number % if self.has_catalog_changes() { KEYS_WITH_CATALOG } else { KEYS }
    }

    /// Returns the body of a message: its number, followed by pseudorandom bytes derived from that number.
    pub fn body(&self, number: u64) -> Vec<u8> {
        let mut random = Random::salted(self.plan.seed, "body", number);
        let len = random.between(8, self.plan.cluster.body.max(8));
        let len = self.large_bodies.get(&number).copied().unwrap_or(len);
        let mut body = Vec::with_capacity(len as usize + 8);
        body.extend_from_slice(&number.to_be_bytes());
        while (body.len() as u64) < len {
            body.extend_from_slice(&random.next().to_le_bytes());
        }
        body.truncate(len as usize);
        body
    }

    /// Converts a message queue and offset to the oracle's representation.
    pub fn queue_position(queue: &MessageQueue, offset: u64) -> QueuePosition {
        QueuePosition { broker: broker_of(&queue.broker), topic: topic_of(&queue.topic), queue: queue.id, offset }
    }

    fn new_message(&mut self, topic: u64, flags: SendFlags) -> (u64, OutgoingMessage) {
        let number = self.next_message;
        self.next_message += 1;
        let body = self.body(number);
        let mut message =
            OutgoingMessage::new(topic_name(topic), body).tag(tag(number)).key(format!("k{}", number / 4));
        if flags.is_delayed() {
            message = message.property("DELAY", format!("{}", 1 + number % 4));
        }
        if self.plan.cluster.ordered == 1 && !flags.is_batch() {
            message = message.by(self.sharding_key(number).to_string());
        }
        (number, message)
    }

    /// Makes the producer with index `node` send `count` messages. `topic_and_flags` is the topic number times 16, plus
    /// the `SendFlags` bits.
    pub fn send(&mut self, node: usize, count: u64, topic_and_flags: u64) {
        let node = self.plan.cluster.namesrvs as usize + self.plan.cluster.brokers as usize + node;
        if self.has_edges() {
            return self.produce(node, count);
        }
        let topic = topic_and_flags / 16;
        let flags = SendFlags(topic_and_flags % 16);
        if flags.is_transactional() {
            return (0..count).for_each(|_| self.send_half(node, topic));
        }
        let ordered = flags.is_ordered().then(|| {
            let random = &mut self.nodes[node].random;
            let broker = self.plan.cluster.namesrvs + random.below(self.plan.cluster.brokers);
            let id = random.below(self.plan.cluster.queues) as i32;
            MessageQueue { topic: topic_name(topic).into(), broker: broker_name(broker as usize).into(), id }
        });
        let options = SendOptions { queue: ordered, oneway: flags.is_oneway(), ..SendOptions::default() };
        if flags.is_batch() {
            let batch: Vec<_> = (0..count).map(|_| self.new_message(topic, SendFlags(0))).collect();
            self.submit_send(node, batch, &options, true);
        } else {
            self.combine_writes(|world| {
                for index in 0..count {
                    let (number, mut message) = world.new_message(topic, flags);
                    // Only an application that also fails messages sends invalid ones, so the Lab's does not.
                    let may_be_invalid = world.plan.cluster.nack > 0 && flags.0 == 0;
                    if may_be_invalid && number % INVALID_EVERY == 0 && (1..count - 1).contains(&index) {
                        message = message.property("TIMER_DELAY_MS", "soon");
                    }
                    world.submit_send(node, vec![(number, message)], &options, false);
                    // Otherwise the client combines the sends.
                    if world.plan.cluster.combined == 1 {
                        world.drain_outputs(node);
                    }
                }
            });
        }
        self.drain_outputs(node);
    }

    /// Makes the producer with index `node` send `count` large messages to topic 0. `size_and_flags` is the body size in
    /// bytes times 16, plus the `SendFlags` bits.
    pub fn send_large(&mut self, node: usize, count: u64, size_and_flags: u64) {
        let size = (size_and_flags / 16).clamp(8, MAX_BODY);
        let flags = size_and_flags % 16;
        let numbers = self.next_message..self.next_message + count;
        self.large_bodies.extend(numbers.clone().map(|number| (number, size)));
        self.send(node, count, flags);
        // A producer without a connection sends no half message, and the next messages get the unused numbers.
        self.large_bodies.retain(|number, _| *number < self.next_message);
        let is_burst = self.plan.cluster.members > 0 && count * size > 16 << 20;
        self.coverage.hit_if(is_burst, "more than 16 MiB sent to a Raft group at once");
    }

    fn submit_send(&mut self, node: usize, batch: Vec<(u64, OutgoingMessage)>, options: &SendOptions, as_batch: bool) {
        let time = self.time;
        let now = self.nodes[node].now(self.time);
        let incarnation = self.nodes[node].incarnation;
        let Some(Machine::Client(client)) = &mut self.nodes[node].machine else { return };
        let topic = topic_of(&batch[0].1.topic);
        let delayed = batch[0].1.properties.contains_key("DELAY").then(|| 1 + batch[0].0 % 4);
        let is_keyed = !as_batch && self.plan.cluster.ordered == 1;
        let (numbers, mut messages): (Vec<u64>, Vec<OutgoingMessage>) = batch.into_iter().unzip();
        let result = if as_batch {
            client.send_batch(now, "P", &messages, options)
        } else {
            client.send(now, "P", messages.pop().unwrap_or_default(), options)
        };
        if let Ok(id) = result {
            self.stats.sent += numbers.len() as u64;
            let ordered = options.queue.as_ref().map(|queue| Self::queue_position(queue, 0));
            let key = (is_keyed && ordered.is_none()).then(|| self.sharding_key(numbers[0]));
            self.record_clocks();
            self.oracle.on_send(time, (node, incarnation, id), numbers, topic, (ordered, key), delayed);
        } else {
            self.stats.failed += numbers.len() as u64;
            self.cover("client rejected a send");
        }
    }

    /// Subscribes a newly started consumer or auditor to its topics.
    pub fn on_client_started(&mut self, node: usize) {
        if self.has_edges() {
            return self.subscribe_at_center(node);
        }
        let now = self.nodes[node].now(self.time);
        let cluster = self.plan.cluster.clone();
        let role = self.nodes[node].role;
        let incarnation = self.nodes[node].incarnation;
        let mut consumers = Vec::new();
        let Some(Machine::Client(client)) = &mut self.nodes[node].machine else { return };
        for topic in (0..cluster.topics).chain((role == Role::Auditor).then_some(DISCARDED)) {
            let (group, tags, broadcast) = match role {
                Role::Consumer { group } => (group_name(group), if group % 2 == 0 { "*" } else { "a || b" }, false),
                Role::Auditor => ("audit".to_owned(), "*", true),
                _ => return,
            };
            let in_last_group = role == Role::Consumer { group: cluster.groups as usize };
            let is_worker = in_last_group && (cluster.mixed == 0 || (node as u64 / 2 + incarnation).is_multiple_of(2));
            let tags = if in_last_group && cluster.mixed == 2 && topic == 0 { ["a", "b || c"][node % 2] } else { tags };
            // A short lease makes pauses and partitions end it. No number of crashes may turn a job into a dead letter.
            let worker = Handling {
                concurrency: cluster.workers as usize,
                retries: Some(u32::MAX),
                lease: Some(20_000),
                has_default_start: false,
            };
            let handling = if is_worker {
                worker
            } else {
                Handling { retries: worker.retries.filter(|_| in_last_group), ..Handling::default() }
            };
            let prefetch = if broadcast { 1_000 } else { cluster.prefetch as usize };
            let options = SubscribeOptions {
                tags: tags.into(),
                from: StartFrom::First,
                prefetch,
                broadcast,
                ordered: cluster.ordered == 1 && !broadcast && !in_last_group,
                ..SubscribeOptions::default()
            };
            match client.subscribe_with(now, (&group, &topic_name(topic)), options, Source::Topic, handling) {
                Ok(consumer) => consumers.push((consumer, topic)),
                Err(error) => return self.record_violation("DEL-1", format!("a subscription was refused: {error}")),
            }
        }
        self.nodes[node].consumers = consumers;
    }

    pub fn run_action(&mut self, node: usize, action: ScheduledAction) {
        match action {
            ScheduledAction::Finish { consumer, queue, message, number, nack } => {
                let offset = message.offset;
                if let Role::Consumer { group } = self.nodes[node].role {
                    let is_redelivered = matches!(nack, NackMode::Once | NackMode::Always);
                    self.oracle.on_consumed(group, number, Self::queue_position(&queue, offset), is_redelivered);
                }
                self.stats.dead_lettered += u64::from(nack == NackMode::Last);
                let policy = RetryPolicy { delay: Some(1_000), retries: Some(POISON_RETRIES) };
                self.with(node, |machine, now| {
                    if let Machine::Client(client) = machine
                        && !client.is_replaced(consumer, &queue, &message)
                    {
                        match nack {
                            NackMode::No => client.ack(now, consumer, &queue, offset),
                            NackMode::Once => client.nack(now, consumer, &queue, offset),
                            NackMode::Always | NackMode::Last => {
                                client.nack_with(now, consumer, &queue, offset, policy, "");
                            }
                        }
                    }
                });
            }
            ScheduledAction::EndTransaction { conn, half } => self.end_transaction(conn, half),
            ScheduledAction::FinishPopped { popped, number, queue_pos, nack } => {
                if let Role::PopConsumer { group } = self.nodes[node].role {
                    self.oracle.on_consumed(group, number, queue_pos, nack);
                }
                self.with(node, |machine, _| {
                    if let Machine::PopConsumer(consumer) = machine {
                        consumer.finish(&popped, nack);
                    }
                });
            }
            ScheduledAction::Recall { broker, number, handle } => self.recall(node, broker, number, &handle),
            ScheduledAction::ReadSettings { conn, broker, since } => self.read_settings(conn, broker, since),
            ScheduledAction::Read { topic } => self.read_to_end(node, &topic),
            ScheduledAction::Restart => {
                self.cover("process restarted by operator");
                self.kill(node, false, 100_000);
            }
        }
    }

    /// Handles an event that a client reports to its application.
    pub fn on_client_event(&mut self, node: usize, event: ClientEvent) {
        if let ClientEvent::Stored(receipts) = &event {
            return receipts.events().for_each(|event| self.on_client_event(node, event));
        }
        self.trace.detail(self.time, || format!("node {node}: {event:?}"));
        if self.has_edges() {
            return self.on_edge_client_event(node, event);
        }
        match event {
            ClientEvent::Sent { id, result, .. } => {
                let key = (node, self.nodes[node].incarnation, id);
                let Some(numbers) = self.oracle.take_send(&key) else { return };
                let fault_free = self.oracle.is_fault_free();
                match result {
                    Ok(results) => {
                        for (number, result) in numbers.into_iter().zip(results) {
                            let queue_pos = result.offset.map(|offset| Self::queue_position(&result.queue, offset));
                            if let Some(queue_pos) = queue_pos {
                                self.stats.acked += 1;
                                self.nodes[node].messages += 1;
                                let position =
                                    result.offset_message_id.get(16..32).map(|hex| u64::from_str_radix(hex, 16));
                                let Some(Ok(position)) = position else {
                                    return self.record_violation(
                                        "ORD-1",
                                        format!("an ack has no physical offset: {result:?}"),
                                    );
                                };
                                let reported = ReportedPosition { queue_pos, position, key: result.message_id };
                                let check = self.oracle.on_ack_received(self.time, node, number, reported);
                                self.record_check(check);
                            } else {
                                self.oracle.on_send_unknown(number);
                            }
                        }
                    }
                    Err(error) => {
                        let refused = matches!(error.kind, ErrorKind::Refused(code) if code == Code::MESSAGE_ILLEGAL);
                        // A broker creates a topic only when it receives the first send for it. Until then, a send to a
                        // specific queue on that broker may fail with no route, even in a run without faults.
                        let has_no_route = matches!(error.kind, ErrorKind::NoBroker | ErrorKind::NoRoute);
                        let is_flush_late = error.kind == ErrorKind::Refused(Code::FLUSH_DISK_TIMEOUT);
                        self.coverage.hit_if(is_flush_late, "flush timed out");
                        // A `SYNC_MASTER` fails sends until its slave has connected.
                        let awaits_slave = error.kind == ErrorKind::Refused(Code::SLAVE_NOT_AVAILABLE);
                        if fault_free && !refused && !has_no_route && !awaits_slave {
                            self.record_violation("DEL-2", format!("a send failed in a fault-free run: {error}"));
                        }
                        self.stats.failed += numbers.len() as u64;
                        self.cover(if refused { "send refused" } else { "send outcome unknown" });
                        for number in numbers {
                            if refused {
                                self.oracle.on_send_refused(number);
                            } else {
                                self.oracle.on_send_unknown(number);
                            }
                        }
                    }
                }
            }
            ClientEvent::Messages { consumer, queue, batch } => {
                for message in batch {
                    self.on_delivered(node, consumer, &queue, message.to_message());
                }
            }
            ClientEvent::Assigned { queues, .. } => {
                if let Role::Consumer { group } = self.nodes[node].role {
                    self.oracle.on_rebalance(self.time, group);
                }
                self.coverage.hit_if(self.time > 60_000_000 && !queues.is_empty(), "queues reassigned");
            }
            ClientEvent::LeaseLost { .. } => self.cover("worker lost a lease"),
            ClientEvent::ConsumerError { .. } => self.cover("consumer reported an error"),
            _ => {}
        }
    }

    pub fn record_clocks(&mut self) {
        let time = self.time;
        self.oracle.set_clocks(self.nodes[self.brokers()].iter().map(|broker| broker.wall(time).0));
    }

    fn on_delivered(&mut self, node: usize, consumer: ConsumerId, queue: &MessageQueue, message: Message) {
        self.stats.delivered += 1;
        self.nodes[node].messages += 1;
        let number = message.body.as_ref().ok().and_then(|body| body.first_chunk()).map(|b| u64::from_be_bytes(*b));
        let number = number.filter(|number| *number < self.next_message);
        let intact = number.is_some_and(|number| {
            message.body.as_deref() == Ok(&self.body(number)[..])
                && message.tag() == Some(tag(number))
                && message.keys().eq([format!("k{}", number / 4).as_str()])
        });
        let (Some(number), true) = (number, intact) else {
            let at = message.position;
            let offset = message.offset;
            return self.record_violation(
                "DEL-3",
                format!("{queue} offset {offset}, physical offset {at:?}: message differs from what was sent"),
            );
        };
        self.coverage
            .hit_if(self.large_bodies.get(&number) == Some(&MAX_BODY), "message of the maximum size delivered");
        let reported = ReportedPosition {
            queue_pos: Self::queue_position(queue, message.offset),
            position: message.position.0,
            key: message.message_id.clone(),
        };
        let Role::Consumer { group } = self.nodes[node].role else {
            let incarnation = self.nodes[node].incarnation;
            let queue = queue.clone();
            let action =
                ScheduledAction::Finish { consumer, queue, message: Box::new(message), number, nack: NackMode::No };
            self.push(self.time + 1000, Event::Work { node, incarnation, action });
            self.coverage.hit_if(reported.queue_pos.topic == DISCARDED, "half message discarded");
            let check = self.oracle.on_audit_read(self.time, number, reported);
            return self.record_check(check);
        };
        self.record_clocks();
        let member = (node, self.nodes[node].incarnation);
        let other = self.oracle.conflicting_owner(self.time, group, member, reported.queue_pos);
        let is_running = |(other, incarnation): &(usize, u64)| {
            self.is_alive(*other, *incarnation) && self.nodes[*other].stopping.is_none()
        };
        if let Some((other, _)) = other.filter(is_running) {
            let description =
                format!("nodes {other} and {node} of group {group} both hold unacked messages of {queue}");
            return self.record_violation("ORD-4", description);
        }
        match self.oracle.on_delivery(self.time, group, number, &reported) {
            Ok(first) => {
                let cluster = &self.plan.cluster;
                let healing = self.is_healing();
                let is_crash = group == cluster.groups as usize && number.checked_rem(cluster.crashes) == Some(0);
                // A pull consumer does not count its crashes.
                if is_crash
                    && !healing
                    && message.reconsume_times < CRASHES
                    && self.oracle.deliveries(group, number) < 8
                {
                    self.cover("job killed its consumer");
                    let incarnation = self.nodes[node].incarnation;
                    let action = ScheduledAction::Restart;
                    return self.push(self.time + 1000, Event::Work { node, incarnation, action });
                }
                self.coverage.hit_if(cluster.mixed == 2 && group == DEFAULT_GROUP, "members with different filters");
                let random = &mut self.nodes[node].random;
                let work = if healing { 1 } else { random.between(0, cluster.work) };
                let nack = first && !healing && random.once_in(cluster.nack);
                self.coverage.hit_if(!first, "message redelivered");
                self.coverage.hit_if(nack, "message nacked");
                self.coverage.hit_if(
                    message.properties.get("INTERRUPTIONS").is_some_and(|count| count != "0"),
                    "interrupted job redelivered",
                );
                let is_last = message.reconsume_times >= POISON_RETRIES as i32;
                let nack = match (number.checked_rem(cluster.poison).filter(|_| group < cluster.groups as usize), nack)
                {
                    (Some(0), _) if is_last => NackMode::Last,
                    (Some(0), _) => NackMode::Always,
                    (_, true) => NackMode::Once,
                    _ => NackMode::No,
                };
                let incarnation = self.nodes[node].incarnation;
                let queue = queue.clone();
                let action = ScheduledAction::Finish { consumer, queue, message: Box::new(message), number, nack };
                self.push(self.time + work * 1000, Event::Work { node, incarnation, action });
            }
            Err((id, description)) => self.record_violation(id, description),
        }
    }

    /// Passes a broker's response to the oracle, which checks it for guarantee violations.
    pub fn check_reply<L>(&mut self, from: usize, call: &Call, reply: &Reply<L>) {
        if let (Role::Slave { of }, Reply::Pulled(pulled)) = (self.nodes[from].role, reply)
            && !pulled.slices.is_empty()
        {
            self.oracle.on_slave_served(self.time, of);
        }
        let Some(node) = self.logical_broker(from) else { return };
        let check = self.oracle.check_lock_response(self.time, node, call, reply);
        self.record_check(check);
        let check = match reply {
            Reply::Sent(sent) if sent.code == Code::SUCCESS => {
                let at: Vec<u64> = match &sent.positions {
                    Positions::One(at) => vec![at.0],
                    Positions::Many(many) => many.iter().map(|at| at.0).collect(),
                };
                self.oracle.on_ack_sent(
                    self.time,
                    (node, from),
                    &at,
                    &String::from_utf8_lossy(sent.unique_key.as_bytes()),
                )
            }
            // Check the queue's end offset in a Raft node's pull response. Skip the check if the node was paused until
            // recently, because it may not know about a new leader yet.
            Reply::Pulled(pulled)
                if self.plan.cluster.members > 0 && self.nodes[from].paused_until + MAX_STALENESS_US < self.time =>
            {
                self.oracle.check_leader_max_offset(self.time, (node, from), call, pulled.max)
            }
            // The remaining checks do not apply to Raft nodes, whose queue bounds and consumer offsets may lag the
            // leader's.
            _ if self.plan.cluster.members > 0 => Ok(()),
            Reply::Pulled(pulled) => self.oracle.check_queue_bounds(node, call, pulled.min, pulled.max),
            Reply::Offset(offset) => self.oracle.check_offset(node, call, Some(*offset)),
            Reply::Refused(refusal) if refusal.code == Code::QUERY_NOT_FOUND => {
                self.oracle.check_offset(node, call, None)
            }
            Reply::Refused(_) => {
                self.oracle.on_request_refused(node, call);
                Ok(())
            }
            _ => Ok(()),
        };
        self.record_check(check);
    }

    /// Sends a probe message to every broker to test that it accepts sends, and starts the auditor, which reads back
    /// every topic. Called after all faults are healed.
    pub fn probe(&mut self) {
        let first = self.plan.cluster.namesrvs + self.plan.cluster.brokers;
        let brokers = self.brokers();
        for broker in brokers {
            let queue = MessageQueue { topic: topic_name(PROBE).into(), broker: broker_name(broker).into(), id: 0 };
            let options = SendOptions { queue: Some(queue), ..SendOptions::default() };
            let message = self.new_message(PROBE, SendFlags(0));
            self.oracle.on_probe(message.0, broker);
            self.submit_send(first as usize, vec![message], &options, false);
            self.drain_outputs(first as usize);
        }
        if self.oracle.has_unverified_settings() {
            self.administer(0, 0);
        }
        let auditor = self.nodes.len() - 1;
        if self.nodes[auditor].machine.is_none() {
            self.push(self.time, Event::Start(auditor));
        }
    }
}
