//! A simulated pop consumer that behaves like the official client: it long-polls every broker, builds receipt handles
//! from the response header, and never retries an ack.
//!
//! The oracle checks popped messages like any other delivery (see [`World::on_popped`]). A message that the consumer
//! loses or nacks must be redelivered.

use std::collections::{BTreeMap, VecDeque};

use skylark_core::ids::{Call, ConnAddrs, ConnId, LinkId, RequestId};
use skylark_core::machine::{self, Machine as _};
use skylark_core::output::Output;
use skylark_core::record::{Record, parse_offset_id, properties};
use skylark_core::time::{Instant, Now};
use skylark_core::wire::encode;
use skylark_core::wire::request::{Pop, QueueRef, Request};
use skylark_core::wire::response::Response;

use crate::node::{Machine, Role, broker_name, member, named_address};
use crate::oracle::{PopAttempt, QueuePosition, ReportedPosition};
use crate::workload::{ScheduledAction, group_name, tag, topic_name};
use crate::world::{Event, World};

/// Invisible time of a popped message, in ms. It exceeds the time that a simulated consumer takes to process a message
/// in any generated scenario.
const INVISIBLE_MS: i64 = 10_000;
/// Delay before a nacked message is redelivered, in ms.
const NACK_DELAY_MS: i64 = 1_000;
/// Long-polling timeout, in ms. The consumer closes a connection if a poll gets no response within three times this
/// timeout.
const POLL_MS: u64 = 5_000;
/// Backoff after a failure, in ms.
const BACKOFF_MS: u64 = 1_000;

/// Returns the simulator's numeric id and the name of the pop retry topic for `group` and `topic`.
pub fn retry_topic(group: u64, topic: u64) -> (u64, String) {
    (1_000 * (2 + topic) + group, format!("%RETRY%{}_{}", group_name(group as usize), topic_name(topic)))
}

pub struct PoppedMessage {
    link: usize,
    /// The topic in the pop request. The message itself may come from the retry topic.
    requested_topic: u64,
    topic: String,
    queue: i32,
    offset: i64,
    receipt: String,
    position: u64,
    attempt: PopAttempt,
    /// The time at which the invisible time ends, by the broker's wall clock in ms.
    expires_at: i64,
    body: Vec<u8>,
    properties: String,
}

/// The connection to a broker.
struct BrokerLink {
    broker: usize,
    /// The nodes that can serve this broker name. Only the leader of a Raft group serves pops, so the consumer tries
    /// the nodes round-robin.
    members: Vec<usize>,
    attempt: usize,
    conn: Option<ConnId>,
    /// Time of the next dial, or `None` while dialing or connected.
    dial_at: Option<Instant>,
}

/// A continuous long poll for one topic on one broker.
struct Poll {
    link: usize,
    topic: u64,
    request_id: Option<RequestId>,
    /// Time of the next request, or the deadline of the request in flight.
    due: Instant,
}

/// One member of the pop consumer group.
pub struct PopConsumer {
    group: usize,
    links: Vec<BrokerLink>,
    polls: Vec<Poll>,
    last_request_id: i32,
    out: VecDeque<Output<Vec<u8>>>,
    popped: VecDeque<PoppedMessage>,
    /// The acks that await a response, each with the time at which its message's invisible time ends.
    pending_acks: BTreeMap<i32, (PopAttempt, i64)>,
    /// The acks that a broker has confirmed and that the oracle has not seen yet.
    confirmed_acks: Vec<(PopAttempt, i64)>,
}

impl PopConsumer {
    pub fn new(group: usize, brokers: impl Iterator<Item = Vec<usize>>, topics: u64, now: Now) -> Self {
        let dial_at = Some(now.mono.plus_ms(BACKOFF_MS));
        let link = |members: Vec<usize>| BrokerLink { broker: members[0], members, attempt: 0, conn: None, dial_at };
        let links: Vec<BrokerLink> = brokers.map(link).collect();
        let poll = |link| (0..topics).map(move |topic| Poll { link, topic, request_id: None, due: now.mono });
        let polls = (0..links.len()).flat_map(poll).collect();
        Self {
            group,
            links,
            polls,
            last_request_id: 0,
            out: VecDeque::new(),
            popped: VecDeque::new(),
            pending_acks: BTreeMap::new(),
            confirmed_acks: Vec::new(),
        }
    }

    /// Acks or nacks a message. The request is dropped if there is no connection.
    pub fn finish(&mut self, popped: &PoppedMessage, nack: bool) {
        let group = group_name(self.group);
        let queue = QueueRef { topic: &popped.topic, queue_id: popped.queue };
        let group = &*group;
        let receipt = &*popped.receipt;
        let offset = popped.offset;
        let request = if nack {
            Pop::ChangeInvisible {
                group,
                queue,
                receipt,
                offset,
                invisible_ms: NACK_DELAY_MS,
                suspend: None,
                lite: None,
                failure: None,
                lease_ms: None,
                alone: None,
                max_retries: None,
            }
        } else {
            Pop::Ack { group, queue, receipt, offset, lite: None }
        };
        if let Some(request_id) = self.send_request(popped.link, request).filter(|_| !nack) {
            self.pending_acks.insert(request_id.0, (popped.attempt, popped.expires_at));
        }
    }

    fn send_request(&mut self, link: usize, request: Pop<'_>) -> Option<RequestId> {
        let conn = self.links[link].conn?;
        self.last_request_id += 1;
        let request_id = RequestId(self.last_request_id);
        let mut frame = Vec::new();
        encode::request(&Request::Pop(request), request_id, false, &mut frame);
        self.out.push_back(Output::SendFrame { conn, frame });
        Some(request_id)
    }
}

impl machine::Machine for PopConsumer {
    type LogSlice = Vec<u8>;
    type Event = PoppedMessage;

    /// Ignores all requests.
    fn handle_request(&mut self, _now: Now, _call: Call, _request: Request<'_>) -> machine::Admission {
        machine::Admission::Accepted
    }

    fn handle_linked(&mut self, now: Now, link: LinkId, conn: ConnId, _addrs: ConnAddrs) {
        self.links[link.0 as usize].conn = Some(conn);
        self.handle_timeout(now);
    }

    fn handle_link_failed(&mut self, now: Now, link: LinkId, _reason: &str) {
        let broker_link = &mut self.links[link.0 as usize];
        broker_link.dial_at = Some(now.mono.plus_ms(BACKOFF_MS));
        broker_link.attempt += 1;
    }

    fn handle_closed(&mut self, now: Now, conn: ConnId) {
        let Some(link) = self.links.iter().position(|link| link.conn == Some(conn)) else { return };
        self.links[link].conn = None;
        self.links[link].dial_at = Some(now.mono.plus_ms(BACKOFF_MS));
        self.links[link].attempt += 1;
        for poll in self.polls.iter_mut().filter(|poll| poll.link == link) {
            poll.request_id = None;
            poll.due = now.mono;
        }
    }

    fn handle_response(&mut self, now: Now, conn: ConnId, request_id: RequestId, response: &Response<'_>) {
        self.confirmed_acks.extend(self.pending_acks.remove(&request_id.0).filter(|_| response.is_success()));
        if response.remark.contains("slave") {
            self.out.push_back(Output::Close { conn });
            return self.handle_closed(now, conn);
        }
        let Some(poll) = self.polls.iter_mut().find(|poll| poll.request_id == Some(request_id)) else { return };
        let field = |name| response.field(name).unwrap_or("0");
        // A topic does not exist until its first send, so back off after an error.
        let backoff = if response.field("popTime").is_some() { 0 } else { BACKOFF_MS };
        poll.request_id = None;
        poll.due = now.mono.plus_ms(backoff);
        let link = poll.link;
        let requested_topic = poll.topic;
        let mut rest = response.body;
        let broker = broker_name(self.links[link].broker);
        while let Ok((record, remaining)) = Record::parse(rest) {
            rest = remaining;
            let queue = record.queue_id;
            let offset = record.queue_offset;
            let retry = u8::from(record.topic.starts_with("%RETRY%"));
            let prefix = format!("{offset} {} {} {}", field("popTime"), field("invisibleTime"), field("reviveQid"));
            let origin = properties::get(record.properties, properties::ORIGIN_MESSAGE_ID).and_then(parse_offset_id);
            let attempt = PopAttempt {
                broker: self.links[link].broker,
                origin: origin.map_or(record.position, |(_, position)| position).0,
                retries: record.reconsume_times,
            };
            self.popped.push_back(PoppedMessage {
                link,
                requested_topic,
                topic: record.topic.into(),
                queue,
                offset,
                receipt: format!("{prefix} {retry} {broker} {queue} {offset}"),
                position: record.position.0,
                attempt,
                expires_at: field("popTime").parse::<i64>().unwrap_or_default() + INVISIBLE_MS,
                body: record.body.into(),
                properties: record.properties.into(),
            });
        }
        self.handle_timeout(now);
    }

    fn handle_timeout(&mut self, now: Now) {
        for at in 0..self.polls.len() {
            let Poll { link, topic, request_id, due } = self.polls[at];
            let Some(conn) = self.links[link].conn.filter(|_| due <= now.mono) else { continue };
            if request_id.is_some() {
                self.out.push_back(Output::Close { conn });
                self.handle_closed(now, conn);
                continue;
            }
            let group = group_name(self.group);
            let topic = topic_name(topic);
            let tags = if self.group.is_multiple_of(2) { "*" } else { "a || b" };
            let request = Pop::Receive {
                group: &group,
                queue: QueueRef { topic: &topic, queue_id: -1 },
                max: 32,
                invisible_ms: INVISIBLE_MS,
                poll_ms: POLL_MS as i64,
                born_at: None,
                init_mode: Some(0),
                exact_end: None,
                expression_type: Some("TAG"),
                expression: Some(tags),
                order: false,
                attempt: None,
                lease_ms: None,
            };
            self.polls[at].request_id = self.send_request(link, request);
            self.polls[at].due = now.mono.plus_ms(3 * POLL_MS);
        }
        for (at, link) in self.links.iter_mut().enumerate() {
            if link.dial_at.take_if(|due| *due <= now.mono).is_some() {
                let address = named_address(link.members[link.attempt % link.members.len()]);
                self.out.push_back(Output::Dial { link: LinkId(at as u32), address });
            }
        }
    }

    fn poll_timeout(&self) -> Option<Instant> {
        let polls = self.polls.iter().filter(|poll| self.links[poll.link].conn.is_some()).map(|poll| poll.due);
        self.links.iter().filter_map(|link| link.dial_at).chain(polls).min()
    }

    fn poll_output(&mut self) -> Option<Output<Vec<u8>>> {
        self.out.pop_front()
    }

    fn poll_event(&mut self) -> Option<PoppedMessage> {
        self.popped.pop_front()
    }
}

impl World {
    pub fn start_pop_consumer(&mut self, node: usize, group: usize, now: Now) {
        let cluster = &self.plan.cluster;
        let replicas = |broker| (0..cluster.members.max(1)).map(|id| member(cluster, broker, id)).collect();
        let consumer = PopConsumer::new(group, self.brokers().map(replicas), cluster.topics, now);
        self.nodes[node].machine = Some(Machine::PopConsumer(Box::new(consumer)));
    }

    /// Handles one event or output of a pop consumer. Returns `false` if there is none.
    pub fn poll_pop_consumer(&mut self, node: usize) -> bool {
        let Some(Machine::PopConsumer(consumer)) = &mut self.nodes[node].machine else { return false };
        if let Some((attempt, expires_at)) = consumer.confirmed_acks.pop() {
            self.on_pop_ack_confirmed(attempt, expires_at);
        } else if let Some(popped) = consumer.poll_event() {
            self.on_popped(node, popped);
        } else if let Some(output) = consumer.poll_output() {
            self.handle_output(node, output);
        } else {
            return false;
        }
        true
    }

    /// Passes a confirmed ack to the oracle, unless the message's invisible time has ended by the clock of any Raft
    /// node. A broker also confirms an ack that arrives too late, but that ack has no effect.
    fn on_pop_ack_confirmed(&mut self, attempt: PopAttempt, expires_at: i64) {
        let is_in_time = |member: &usize| self.nodes[*member].wall(self.time).0 < expires_at;
        if self.members(attempt.broker).iter().all(is_in_time) {
            let result = self.oracle.on_pop_acked(attempt);
            self.record_check(result);
        }
    }

    /// Checks a popped message and schedules its ack or nack.
    fn on_popped(&mut self, node: usize, popped: PoppedMessage) {
        let Role::PopConsumer { group } = self.nodes[node].role else { return };
        self.stats.delivered += 1;
        let broker = self.brokers().start + popped.link;
        let get = |name| properties::get(&popped.properties, name);
        let number = popped.body.first_chunk().map(|prefix| u64::from_be_bytes(*prefix));
        let number = number.filter(|number| {
            *number < self.next_message
                && popped.body == self.body(*number)
                && get(properties::TAGS) == Some(tag(*number))
                && get(properties::KEYS) == Some(&format!("k{}", number / 4))
        });
        let retry = retry_topic(group as u64, popped.requested_topic);
        let topic = if popped.topic == retry.1 { retry.0 } else { popped.requested_topic };
        let queue_pos = QueuePosition { broker, topic, queue: popped.queue, offset: popped.offset as u64 };
        let topic_matches = popped.topic == retry.1 || popped.topic == topic_name(popped.requested_topic);
        let Some(number) = number.filter(|_| topic_matches) else {
            return self.record_violation(
                "DEL-3",
                format!("{queue_pos:?}, physical offset {}: message differs from what was sent", popped.position),
            );
        };
        self.log(|| format!("node {node}: popped message {number} at {queue_pos:?}"));
        let key = get(properties::UNIQ_KEY).unwrap_or_default().into();
        let result = self.oracle.on_popped(number, popped.attempt, popped.position);
        self.record_check(result);
        self.record_clocks();
        match self.oracle.on_delivery(
            self.time,
            group,
            number,
            &ReportedPosition { queue_pos, position: popped.position, key },
        ) {
            Ok(first) => {
                let cluster = &self.plan.cluster;
                let healing = self.is_healing();
                let random = &mut self.nodes[node].random;
                let work = if healing { 1 } else { random.between(0, cluster.work) };
                let nack = first && !healing && random.once_in(cluster.nack);
                self.coverage.hit_if(!first, "popped message redelivered");
                let incarnation = self.nodes[node].incarnation;
                let action = ScheduledAction::FinishPopped { popped: Box::new(popped), number, queue_pos, nack };
                self.push(self.time + work * 1000, Event::Work { node, incarnation, action });
            }
            Err((id, description)) => self.record_violation(id, description),
        }
    }
}
