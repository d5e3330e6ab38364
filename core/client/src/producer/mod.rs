//! Producers: the lifecycle of a send, from the call to its result.
//!
//! Queues are selected round-robin per producer group and topic, from a random start. A failed attempt is retried
//! immediately on a different broker, and other sends avoid the failed one for a while. Once every broker has failed,
//! retries back off. An attempt that may have stored the message *pins* the send to its broker for a while instead,
//! because only that broker can recognize the retry.
//!
//! A send fails when its timeout expires, its retries are exhausted, or a broker returns a non-retryable code. Only
//! attempts that may have stored the message count as retries, because Apache's broker stores each of them.
//! `SERVICE_NOT_AVAILABLE` (disk full, shutting down, or no longer the master) means that nothing was stored. So
//! does a refusal by a rate quota, after which a client with tokens waits for the time that the broker names.

mod batch;
mod combine;
mod complete;
pub mod lane;
mod order;
pub mod receipts;
pub mod select_queue;
pub mod send_result;

use alloc::sync::Arc;
use core::net::{IpAddr, Ipv4Addr};

use skylark_core::ids::RequestId;
use skylark_core::prelude::*;
use skylark_core::record::unique_key::UniqueKeys;
use skylark_core::record::{java_hash, sys_flag};
use skylark_core::time::{Instant, Now, Unix};
use skylark_core::wire::body::placement::{MAX_KEY_ROUTE_AGE_MS, dedup_broker};
use skylark_core::wire::reply::Dedup;
use skylark_core::wire::request::{Attempt, Request, SendMessage};

use super::config::{ClientConfig, SendOptions};
use super::connections::Urgency;
use super::error::{ClientError, ErrorKind};
use super::message::{self, DEDUP, MessageQueue, OutgoingMessage, REPLY, WAIT, check_group, check_message};
use super::request_reply::REPLY_TO_CLIENT;
use super::route_table::{CachedRoute, DEFAULT_QUEUES, DEFAULT_TOPIC};
use super::timers::Timer;
use super::{AssignId, Client, Purpose, Random, SendId};
use crate::vec_map::{DequeMap, VecMap, VecSet};
use combine::{COMBINED, Combiner, MAX_BODY_BYTES};
use lane::LaneStep;
use order::{LiteTarget, Sequences};
use select_queue::{FaultyBrokers, by_hash, select_by_key, select_queue, sharding_hash};

/// The producer group that sends nacked messages to the retry topic.
pub(super) const INNER_GROUP: &str = "CLIENT_INNER_PRODUCER";

/// Minimum backoff once every broker has failed, in ms. Random jitter of up to twice this value is added, so that
/// clients do not all reconnect at once.
const BACKOFF_MS: u64 = 100;

/// Maximum total body size of in-flight internal sends, in bytes. Further internal messages are dropped.
const MAX_INTERNAL_BYTES: usize = 16 << 20;

/// The originator of a send, which determines where its result is reported.
#[derive(Clone, Copy, Debug)]
enum SendOrigin {
    User,
    /// A consumer nacked the message at this queue offset, and the client is sending a copy to the retry topic.
    SendBack(AssignId, u64),
    /// An internal message, such as a trace, whose result is ignored.
    Internal,
}

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
struct PendingSend {
    origin: SendOrigin,
    group: Arc<str>,
    topic: Arc<str>,
    body: Vec<u8>,
    properties: String,
    /// The unique ID of each message.
    keys: Vec<String>,
    batch: bool,
    /// Whether Apache's broker would acknowledge the send and ignore a part of it.
    needs_skylark: bool,
    is_reply: bool,
    /// Whether the message can be part of a combined request, unless the send is one-way or a step of a lane.
    is_combinable: bool,
    /// Whether the broker may call this client back, with a reply or a transaction check. The broker finds the client
    /// by its heartbeat, which must therefore precede the message.
    expects_callback: bool,
    flag: i32,
    sys_flag: i32,
    reconsume_times: i32,
    max_reconsume_times: Option<i32>,
    born: Unix,
    fixed_queue: Option<MessageQueue>,
    /// The hash of the sharding key. The queue is selected on each attempt, because the topic's queues may change.
    hash: Option<i32>,
    /// The hash of the deduplication key, which selects the broker unless the send has another reason to choose one.
    dedup_hash: Option<i32>,
    /// Set once an attempt may have stored the message. Until this time, retries go to that attempt's broker.
    pinned_until: Option<Instant>,
    lite: Option<LiteTarget>,
    step: Option<Box<LaneStep>>,
    /// Whether the send waits for other sends of its sequence.
    awaits_turn: bool,
    /// The message ID of the preceding send of the sequence, while that one is unacknowledged.
    after: String,
    /// The number of attempts that were refused because that send was not stored.
    out_of_turn: u8,
    /// The earliest time of the next attempt, if a rate quota has delayed this send or an earlier one to its lite topic.
    throttled_until: Option<Instant>,
    oneway: bool,
    /// Remaining number of attempts. An attempt that certainly did not store the message does not count, unless the
    /// send [is never retried](Self::has_one_attempt).
    attempts_left: u32,
    failures: usize,
    deadline: Instant,
    timeout: u64,
    in_flight: Option<RequestId>,
    /// When the last attempt started.
    sent_at: Instant,
    /// The queue of the current or last attempt.
    queue: Option<MessageQueue>,
    error: Option<ClientError>,
    recall_handle: String,
    dedup: Option<Dedup>,
    /// Whether the broker that stored the message has turned tracing off.
    is_untraced: bool,
}

#[derive(Debug)]
pub(super) struct Producers {
    /// The pending sends. They are boxed because the map shifts entries when a send completes out of order.
    sends: DequeMap<SendId, Box<PendingSend>>,
    /// Total size of the bodies in `sends`, in bytes, excluding internal sends.
    bytes: usize,
    /// The number of internal sends in `sends`. They do not count toward the application's limits.
    internal_sends: usize,
    /// Total size of the bodies of the internal sends, in bytes.
    internal_bytes: usize,
    next: u64,
    groups: VecSet<Arc<str>>,
    /// The round-robin position of each producer group, by topic.
    cursors: VecMap<Arc<str>, Vec<(Arc<str>, usize)>>,
    keys: UniqueKeys,
    /// A buffer for the message ID of a plain send.
    key: Vec<u8>,
    combiner: Combiner,
    sequences: Sequences,
    /// The time at which the retry backoff ends. All sends share it, so that their retries use a single connection
    /// attempt.
    retry_at: Instant,
    /// The time of the latest retry that was scheduled because of a rate quota.
    throttled_until: Instant,
    faulty: FaultyBrokers,
    /// Whether each broker has checked the order of the last send that asked for it.
    ordering_brokers: VecMap<Arc<str>, bool>,
    /// The brokers that are known to be Skylark's.
    skylark_brokers: VecSet<Arc<str>>,
    /// `false` if no send waits for its turn.
    may_have_waiters: bool,
}

impl PendingSend {
    /// Creates a pending send with the client's default timeout and retry count. Returns a `Box`, because the struct is
    /// large.
    fn new(now: Now, config: &ClientConfig, group: Arc<str>, topic: Arc<str>, properties: String) -> Box<Self> {
        Box::new(Self {
            origin: SendOrigin::User,
            group,
            topic,
            body: Vec::new(),
            properties,
            keys: Vec::new(),
            batch: false,
            needs_skylark: false,
            is_reply: false,
            is_combinable: false,
            expects_callback: false,
            flag: 0,
            sys_flag: 0,
            reconsume_times: 0,
            max_reconsume_times: None,
            born: now.wall,
            fixed_queue: None,
            hash: None,
            dedup_hash: None,
            pinned_until: None,
            lite: None,
            step: None,
            awaits_turn: false,
            after: String::new(),
            out_of_turn: 0,
            throttled_until: None,
            oneway: false,
            attempts_left: config.send_retries.saturating_add(1),
            failures: 0,
            deadline: now.mono.plus_ms(config.send_timeout),
            timeout: config.send_timeout,
            in_flight: None,
            sent_at: now.mono,
            queue: None,
            error: None,
            recall_handle: String::new(),
            is_untraced: false,
            dedup: None,
        })
    }

    /// Returns the broker that may have the message, and until when the send must use it. Returns `None` if the send is
    /// free to choose, or if there is no other broker to choose.
    fn required_broker<'a>(&'a self, topic: &'a CachedRoute, now: Instant) -> Option<(&'a Arc<str>, Instant)> {
        let (broker, until) = match (self.dedup_hash, self.pinned_until) {
            (Some(hash), None) => (dedup_broker(topic.dedup_brokers.iter(), hash)?, self.deadline),
            (Some(_), Some(_)) => (&self.queue.as_ref()?.broker, self.deadline),
            (None, until) => (&self.queue.as_ref()?.broker, until.filter(|until| now < *until)?),
        };
        (topic.write_queues_on(Some(broker)).len() < topic.write.len()).then_some((broker, until))
    }

    /// Returns `None` for a send that is never repeated, and so needs no place in the broker's deduplication window.
    fn attempt(&self) -> Option<Attempt> {
        if self.dedup_hash.is_some() || self.pinned_until.is_some() {
            return Some(Attempt::Repeated);
        }
        (self.attempts_left > 1 || self.is_chained()).then_some(Attempt::First)
    }

    /// Returns whether later sends could overtake a retry (ORD-2).
    fn has_one_attempt(&self) -> bool {
        self.fixed_queue.is_some() || self.hash.is_some() && !self.is_chained()
    }
}

impl Producers {
    pub(super) fn new(config: &ClientConfig, random: &mut Random) -> Self {
        let ip = config.ip.unwrap_or_else(|| IpAddr::V4(Ipv4Addr::from_bits(random.next() as u32)));
        let keys = UniqueKeys::new(ip, config.pid, random.next() as u32, random.next() as u16);
        let sends = DequeMap::default();
        let groups = VecSet::default();
        let cursors = VecMap::new();
        Self {
            sends,
            bytes: 0,
            internal_sends: 0,
            internal_bytes: 0,
            next: 0,
            groups,
            cursors,
            keys,
            key: Vec::new(),
            combiner: Combiner::default(),
            sequences: Sequences::default(),
            retry_at: Instant(0),
            throttled_until: Instant(0),
            faulty: FaultyBrokers::default(),
            ordering_brokers: VecMap::new(),
            skylark_brokers: VecSet::default(),
            may_have_waiters: false,
        }
    }

    fn group(&self, name: &str) -> Arc<str> {
        self.groups.get(name).cloned().unwrap_or_else(|| Arc::from(name))
    }

    /// Marks all topics as unused, so that their routes are refreshed only if another send follows.
    pub(super) fn forget_topics(&mut self) {
        self.cursors.clear();
    }

    pub(super) fn is_idle(&self) -> bool {
        self.sends.is_empty() && self.combiner.plain_sends == 0
    }

    /// Returns whether polling the outputs must close a combined request.
    pub(super) fn has_due_request(&self) -> bool {
        self.combiner.is_due()
    }

    /// Returns the number of pending sends, excluding internal ones.
    pub(super) fn application_sends(&self) -> usize {
        self.sends.len() - self.internal_sends + self.combiner.plain_sends
    }

    pub(super) fn ids(&self) -> Vec<SendId> {
        self.sends.keys().copied().collect()
    }

    pub(super) fn groups(&self) -> Vec<Arc<str>> {
        self.groups.iter().cloned().collect()
    }
}

impl Client {
    /// Registers a producer group with brokers before its first send. Sending also registers the group.
    pub fn register_producer(&mut self, now: Now, group: &str) -> Result<(), ClientError> {
        self.check_open()?;
        check_group(group)?;
        self.add_producer_group(group);
        self.heartbeat_outdated(now);
        self.process_pending(now);
        Ok(())
    }

    /// Connects to brokers before any send, so that this client can receive transaction checks. An earlier producer of
    /// the group may have left transactions unresolved.
    ///
    /// As in the Java client, only the brokers in the default topic's route are contacted. These are the brokers that
    /// create topics automatically.
    pub fn enable_transaction_checks(&mut self, now: Now) {
        self.heartbeats.enable();
        self.refresh_route(now, DEFAULT_TOPIC);
        self.process_pending(now);
    }

    /// Starts sending a message. The result arrives in an [`Event::Sent`](crate::Event::Sent) or an
    /// [`Event::Stored`](crate::Event::Stored).
    ///
    /// # Errors
    /// Fails immediately if the message is invalid ([`ErrorKind::Usage`], [`ErrorKind::TooLarge`]), too many sends are
    /// in flight ([`ErrorKind::Overloaded`]), or the client is closed.
    pub fn send(
        &mut self,
        now: Now,
        group: &str,
        message: OutgoingMessage,
        options: &SendOptions,
    ) -> Result<SendId, ClientError> {
        check_message(&message, self.config.max_message_size)?;
        self.reconnect_after_freeze(now);
        if let Some(id) = self.send_plain(now, group, &message, options) {
            return Ok(id);
        }
        let send = self.prepare_send(now, group, message, None)?;
        self.start_send(now, send, options)
    }

    /// Takes back the buffer of a frame that the driver has written. A later send then needs no allocation for its frame.
    pub fn recycle_frame(&mut self, frame: Vec<u8>) {
        self.connections.spare_buffers.put(frame);
    }

    /// Encodes a single message that has passed [`check_message`]. `key` replaces the generated message ID.
    fn prepare_send(
        &mut self,
        now: Now,
        group: &str,
        message: OutgoingMessage,
        key: Option<String>,
    ) -> Result<Box<PendingSend>, ClientError> {
        let key = key.unwrap_or_else(|| self.producers.keys.next(now));
        let properties = message::property_string(&message, &key)?;
        let group = self.producers.group(group);
        let topic = self.routes.name(&message.topic);
        let mut send = PendingSend::new(now, &self.config, group, topic, properties);
        send.hash = sharding_hash(&message);
        send.lite = LiteTarget::of(&message);
        send.dedup_hash = message.properties.get(DEDUP).map(|key| java_hash(key));
        send.is_reply = message.properties.contains_key(REPLY);
        send.flag = message.flag;
        send.sys_flag = message.sys_flag();
        send.expects_callback = send.sys_flag & sys_flag::TRANSACTION_PREPARED != 0
            || !send.is_reply && message.properties.contains_key(REPLY_TO_CLIENT);
        send.is_combinable = !send.is_reply
            && !send.expects_callback
            && message.body.len() <= MAX_BODY_BYTES
            && !message.properties.contains_key(WAIT);
        send.body = message.body;
        send.keys.push(key);
        Ok(send)
    }

    /// Cancels a send, so that no event follows. A request that was already sent may still be stored.
    pub fn cancel(&mut self, now: Now, id: SendId) {
        if self.take_send(id).is_none() {
            self.cancel_plain(id);
        }
        self.process_pending(now);
    }

    /// Returns whether a send with a body of `len` bytes would exceed the limits on sends in flight.
    fn is_overloaded(&self, len: usize) -> bool {
        let sends = self.producers.application_sends();
        sends >= self.config.max_sends || sends > 0 && self.producers.bytes + len > self.config.max_send_bytes
    }

    fn start_send(
        &mut self,
        now: Now,
        mut send: Box<PendingSend>,
        options: &SendOptions,
    ) -> Result<SendId, ClientError> {
        self.check_open()?;
        let is_registered = self.producers.groups.contains(&send.group);
        if !is_registered {
            check_group(&send.group)?;
        }
        if let Some(queue) = options.queue.as_ref().filter(|queue| queue.topic != send.topic) {
            return Err(ClientError::usage(format!(
                "queue {queue} belongs to topic '{}', but the message is for '{}'; use a queue of the message's topic",
                queue.topic, send.topic
            )));
        }
        if send.lite.is_some() {
            if options.queue.is_some() {
                return Err(ClientError::usage("a message for a lite topic cannot be sent to a chosen queue"));
            }
            send.hash = None;
        }
        if self.is_overloaded(send.body.len()) {
            let sends = self.producers.application_sends();
            let bytes = self.producers.bytes;
            return Err(ClientError::new(
                ErrorKind::Overloaded,
                format!(
                    "too many sends in flight ({sends} sends, {bytes} bytes); retry later, or raise max_sends or max_send_bytes"
                ),
            ));
        }
        send.fixed_queue.clone_from(&options.queue);
        send.oneway = options.oneway;
        if send.has_one_attempt() || options.oneway {
            send.attempts_left = 1;
        } else if let Some(retries) = options.retries {
            send.attempts_left = retries.saturating_add(1);
        }
        if let Some(timeout) = options.timeout {
            send.deadline = now.mono.plus_ms(timeout);
            send.timeout = timeout;
        }

        if !is_registered {
            send.group = self.add_producer_group(&send.group);
        }
        if send.expects_callback {
            self.heartbeats.enable();
        }
        self.reconnect_after_freeze(now);
        let id = self.enqueue_send(now, send);
        self.process_pending(now);
        Ok(id)
    }

    /// Sends a copy of a nacked message to the consumer group's retry topic.
    pub(super) fn send_to_retry(
        &mut self,
        now: Now,
        origin: (AssignId, u64),
        message: &OutgoingMessage,
        reconsume_times: i32,
        max_reconsume_times: i32,
    ) -> Result<(), ClientError> {
        let key = self.producers.keys.next(now);
        let properties = message::property_string(message, &key)?;
        let topic = Arc::from(message.topic.as_str());
        let mut send = PendingSend::new(now, &self.config, Arc::from(INNER_GROUP), topic, properties);
        send.origin = SendOrigin::SendBack(origin.0, origin.1);
        send.body.clone_from(&message.body);
        send.keys.push(key);
        send.flag = message.flag;
        send.reconsume_times = reconsume_times;
        send.max_reconsume_times = Some(max_reconsume_times);
        self.enqueue_send(now, send);
        Ok(())
    }

    /// Sends a message that the client itself generated, such as trace data, and ignores the result. Such sends have
    /// their own limit, so that they neither wait for the application's sends nor displace them.
    pub(super) fn send_internal(&mut self, now: Now, group: &str, message: OutgoingMessage) {
        if self.producers.internal_bytes + message.body.len() > MAX_INTERNAL_BYTES {
            return;
        }
        let key = self.producers.keys.next(now);
        let Ok(properties) = message::property_string(&message, &key) else { return };
        let group = self.add_producer_group(group);
        let topic = self.routes.name(&message.topic);
        let mut send = PendingSend::new(now, &self.config, group, topic, properties);
        send.origin = SendOrigin::Internal;
        send.body = message.body;
        send.keys.push(key);
        self.enqueue_send(now, send);
    }

    fn enqueue_send(&mut self, now: Now, send: Box<PendingSend>) -> SendId {
        self.producers.next += 1;
        let id = SendId(self.producers.next);
        if matches!(send.origin, SendOrigin::Internal) {
            self.producers.internal_sends += 1;
            self.producers.internal_bytes += send.body.len();
        } else {
            self.producers.bytes += send.body.len();
        }
        self.producers.sequences.insert(id, &send);
        self.producers.sends.insert(id, send);
        self.try_send(now, id);
        if self.producers.sends.get(&id).is_some_and(|send| send.in_flight.is_none()) {
            self.producers.sequences.mark_delayed(id);
        }
        id
    }

    fn add_producer_group(&mut self, group: &str) -> Arc<str> {
        if let Some(existing) = self.producers.groups.get(group) {
            return existing.clone();
        }
        let group: Arc<str> = Arc::from(group);
        self.producers.groups.insert(group.clone());
        // A broker needs to know a producer only to call it back, so a client with tokens saves the heartbeats.
        if self.tokens.is_none() || self.heartbeats.is_enabled() {
            self.heartbeats.bump_version();
        }
        group
    }

    /// Returns `true` if a producer has sent to this topic, so its route must be kept fresh.
    pub(super) fn is_produced(&self, topic: &str) -> bool {
        self.producers.cursors.contains_key(topic)
    }

    /// Makes one send attempt: selects a queue and sends the request, or waits for the topic's route.
    pub(super) fn try_send(&mut self, now: Now, id: SendId) {
        // An attempt in flight has its own deadline, which a slow transfer extends.
        let Some(send) = self.producers.sends.get_mut(&id).filter(|send| send.in_flight.is_none()) else { return };
        if now.mono >= send.deadline {
            self.fail_send(now, id);
            return;
        }
        if let Some(until) = send.throttled_until.filter(|until| now.mono < *until) {
            return self.timers.set(until, Timer::Send(id));
        }
        let deadline = send.deadline;
        if self.producers.wait_for_turn(id) {
            return self.timers.set(deadline, Timer::Send(id));
        }
        let Some(send) = self.producers.sends.get_mut(&id) else { return };
        let topic = self.routes.topic(&send.topic);
        // Create the round-robin cursor even if this send does not use it, because `is_produced` treats a topic as in
        // use only if it has a cursor.
        // A selection has its own cursor, because an ordinary send can follow it and would then skip every other queue.
        let is_select = matches!(send.step.as_deref(), Some(LaneStep::Select));
        let group = if is_select { &Arc::from("") } else { &send.group };
        let cursors = self.producers.cursors.get_or_insert_entry(&*send.topic, || (send.topic.clone(), Vec::new())).1;
        let at = cursors.iter().position(|(name, _)| name == group).unwrap_or_else(|| {
            cursors.push((group.clone(), self.random.below(u32::MAX as usize)));
            cursors.len() - 1
        });
        let cursor = &mut cursors[at].1;
        let mut attempt_deadline = deadline;
        let queue = if let Some(queue) = &send.fixed_queue {
            Some(queue.clone())
        } else if let Some(lite) = &send.lite {
            topic.has_lite_sends = true;
            by_hash(topic.write_queues_on(topic.lite_broker.as_ref()), lite.hash).cloned()
        } else if let Some(hash) = send.hash {
            let is_recent = topic.checked_at.is_some_and(|at| now.wall.0 - at.0 < MAX_KEY_ROUTE_AGE_MS);
            let queue = select_by_key(topic, hash, &mut self.events);
            let broker = queue.as_ref().map(|queue| &queue.broker);
            let is_down = topic.write_queues_on(broker).is_empty();
            // Only the broker that may have the message can recognize its retry.
            let has_moved = broker.is_some() && broker != send.queue.as_ref().map(|queue| &queue.broker);
            let pinned_until = send.pinned_until.filter(|_| has_moved);
            if let Some(until) = pinned_until {
                // A send that names itself as its predecessor is acknowledged if it is stored, and is otherwise refused.
                let Some(key) = send.keys.first().filter(|_| now.mono < until) else { return self.fail_send(now, id) };
                send.after.clone_from(key);
            } else if is_down && !topic.write.is_empty() {
                // The broker may have returned, so the first attempt waits for one more route.
                let error = no_master(&send.topic, broker.map(|name| &**name));
                if send.error.replace(error.clone()).is_some() {
                    return self.on_send_failed(now, id, error, false);
                }
            }
            if pinned_until.is_some() { send.queue.clone() } else { queue.filter(|_| is_recent && !is_down) }
        } else if let Some((broker, until)) = send.required_broker(topic, now.mono) {
            let Some(queue) = by_hash(topic.write_queues_on(Some(broker)), send.dedup_hash.unwrap_or(id.0 as i32))
            else {
                let error = no_master(&send.topic, Some(broker));
                return self.on_send_failed(now, id, error, false);
            };
            attempt_deadline = until;
            Some(queue.clone())
        } else {
            let last = send.queue.as_ref().map(|queue| &*queue.broker);
            select_queue(&topic.write, cursor, last, (now.mono, &self.producers.faulty)).cloned()
        };
        let address = queue.as_ref().and_then(|queue| self.routes.master(&queue.broker));
        let is_append = matches!(send.step.as_deref(), Some(LaneStep::Append { .. }));
        if is_append && !address.is_some_and(|address| self.connections.is_up(address)) {
            return self.on_send_failed(now, id, lane::closed(), false);
        }
        let (Some(queue), Some(address)) = (queue, address) else { return self.wait_for_route(now, id) };
        if is_select {
            return self.finish_select(id, queue);
        }
        if send.needs_skylark && !self.producers.skylark_brokers.contains(&queue.broker) {
            let address = address.to_string();
            return self.identify_broker(now, id, queue, &address);
        }
        let registered_address;
        let (send, address) = if send.expects_callback && self.heartbeats.is_outdated(address) {
            registered_address = address.to_string();
            self.send_heartbeat(now, &registered_address);
            let Some(send) = self.producers.sends.get_mut(&id) else { return };
            (send, registered_address.as_str())
        } else {
            (send, address)
        };
        let request = SendMessage {
            group: &send.group,
            topic: &send.topic,
            default_topic: DEFAULT_TOPIC,
            default_topic_queues: DEFAULT_QUEUES,
            queue_id: queue.id,
            sys_flag: send.sys_flag,
            born_at: send.born,
            flag: send.flag,
            properties: &send.properties,
            reconsume_times: send.reconsume_times,
            max_reconsume_times: send.max_reconsume_times,
            batch: send.batch,
            attempt: send.attempt(),
            after: send.is_chained().then_some(&send.after),
            is_any_queue: send.fixed_queue.is_none() && send.hash.is_none() && send.lite.is_none(),
            body: &send.body,
        };
        let is_combinable = send.is_combinable && !send.oneway && send.step.is_none();
        let request_id = if let Some(conn) = self.connections.combining(address).filter(|_| is_combinable) {
            let combined = self.producers.combiner.request_for(
                now.mono,
                (address, conn),
                attempt_deadline,
                &mut self.connections.spare_buffers,
            );
            combined.push(id, (&send.group, &queue), &request, None);
            COMBINED
        } else {
            self.producers.combiner.submit(&mut self.connections, &mut self.timers);
            let request = if send.is_reply { Request::SendReply(request) } else { Request::Send(request) };
            let request = send.step.as_deref().and_then(LaneStep::request).map_or(request, Request::Lane);
            // Round up, because an attempt that timed out just before the send's deadline would be repeated.
            let timeout = (attempt_deadline.0 - now.mono.0).div_ceil(1_000);
            self.connections.send_request(
                now.mono,
                &mut self.timers,
                address,
                &request,
                send.oneway,
                timeout,
                Urgency::Now,
                Purpose::Send(id),
            )
        };
        send.in_flight = Some(request_id);
        send.sent_at = now.mono;
        send.queue = Some(queue);
        self.producers.wake_next(&mut self.timers, id);
    }

    fn wait_for_route(&mut self, now: Now, id: SendId) {
        let Some(send) = self.producers.sends.get_mut(&id) else { return };
        self.timers.set(send.deadline, Timer::Send(id));
        let topic = send.topic.clone();
        let entry = self.routes.topic(&topic);
        // The route is known, but the requested queue's broker has no master. Fail now, because waiting would fetch the
        // same route again and again.
        if let Some(queue) = &send.fixed_queue
            && entry.has_response
            && !entry.write.is_empty()
        {
            let reason = format!(
                "broker '{}' has no master available for topic '{topic}'; use a queue on another broker",
                queue.broker
            );
            self.refresh_route_throttled(now, &topic);
            return self.finish_send(now, id, Err(ClientError::new(ErrorKind::NoBroker, reason)));
        }
        if let Some(broker) = entry.lite_broker.as_ref().filter(|_| send.lite.is_some() && !entry.write.is_empty()) {
            let error = order::unavailable(&topic, broker);
            return self.on_send_failed(now, id, error, false);
        }
        entry.waiting.push_back(id);
        self.refresh_route(now, &topic);
    }
}

/// Returns the error for a request that only one broker can serve. `broker` is `None` if its name is unknown.
pub(super) fn no_master(topic: &str, broker: Option<&str>) -> ClientError {
    let broker = broker.map_or_else(|| "a broker".into(), |name| format!("broker '{name}'"));
    let reason = format!(
        "{broker} of topic '{topic}' has no writable master, and no other broker can take its place; retry later, or run `skylark retire` if it will not return"
    );
    ClientError::new(ErrorKind::NoBroker, reason)
}
