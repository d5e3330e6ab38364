//! Tests of the client against a small fake cluster on a virtual clock.
//!
//! [`World`] holds one client and its environment. Frames are really encoded and decoded in both directions. The
//! cluster stores messages, offsets and group members, and can be set to refuse requests, stop responding or refuse
//! connections.

mod admin;
mod chaos;
mod consumers;
mod fake_cluster;
mod heartbeats;
mod lanes;
mod lite;
mod namesrv_failover;
mod orderly;
mod rebalance;
mod retry;
mod sends;
mod slow_links;
mod tokens;
mod unreachable;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use core::net::SocketAddr;

use skylark_core::ids::LogPos;
use skylark_core::prelude::*;
use skylark_core::record::NewRecord;
use skylark_core::testing::{self, START, topic_config as config, with_frame};
use skylark_core::time::Unix;
use skylark_core::wire::body::{
    self, BrokerData, ClusterInfo, ConsumeStats, ConsumerIds, KeyValues, QueueData, TopicConfigTable, TopicList,
    TopicRoute, TopicStats,
};
use skylark_core::wire::reply::{GenericResponse, Positions, PullResponse, SendResponse};
use skylark_core::wire::request::{Admin, Claim, Group, PullMessage, QueueRef, SendMessage, pull_flag};

use super::*;

const NAMESRV: &str = "10.0.0.1:9876";

/// A summary of a request that reached the cluster, such as `send T/0`, `pull T/0@5`, `commit T/0=3`, `route T` or
/// `beat`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Logged {
    at: u64,
    address: String,
    summary: String,
}

struct Parked {
    conn: ConnId,
    call: Call,
    key: Key,
    offset: u64,
    until: Instant,
}

/// Identifies a queue by broker address, topic and queue ID.
type Key = (String, String, i32);

#[derive(Default)]
struct Cluster {
    /// The name and master address of each broker.
    brokers: Vec<(String, String)>,
    /// The number of queues on each broker, by topic.
    topics: BTreeMap<String, i32>,
    messages: BTreeMap<Key, Vec<(u64, Vec<u8>)>>,
    next: BTreeMap<Key, u64>,
    min: BTreeMap<Key, u64>,
    /// Committed offsets, by group, topic, broker address and queue.
    offsets: BTreeMap<(String, String, String, i32), i64>,
    members: BTreeMap<String, BTreeSet<String>>,
    /// Addresses of brokers that the other group members have not discovered yet. These brokers report the client under
    /// test as the group's only member.
    undiscovered: BTreeSet<String>,
    /// The consumer connections that brokers report to admin requests, as (broker address, group, client ID).
    connected: BTreeSet<(String, String, String)>,
    /// Response codes for the next sends, by broker address.
    refusals: BTreeMap<String, VecDeque<Code>>,
    /// Addresses that refuse connections.
    dead: BTreeSet<String>,
    /// Addresses whose dials never complete.
    filtered: BTreeSet<String>,
    /// Addresses that accept connections but never respond.
    silent: BTreeSet<String>,
    /// If set, routes list all brokers as slaves.
    has_no_masters: bool,
    /// If set, routes list a replica of each broker.
    has_replicas: bool,
    send_back_code: Option<Code>,
    /// The client that holds each queue's lock, by queue ID.
    locks: BTreeMap<i32, String>,
    refuses_heartbeats: bool,
    /// A consumer group for which the user has no permission.
    forbidden_group: Option<String>,
    /// Error codes with which the next pulls are refused, in order.
    pull_refusals: VecDeque<Code>,
    /// Whether the brokers claim to recognize repeated sends.
    dedups: bool,
    /// The number of upcoming pulls that get `PULL_OFFSET_MOVED` with the offset that they requested.
    resets_in_place: u32,
    accepts_tokens: bool,
    /// The expiry of each connection's token, in ms on the servers' clock.
    token_expiries: BTreeMap<ConnId, u64>,
    /// The time by which the servers' clock is ahead of the client's monotonic clock, in ms.
    slept_ms: u64,
    /// The number of tokens that were refused because they had expired.
    expired_tokens: u32,
    /// The minimum interval between two sends, in ms. A rate quota refuses the others.
    send_interval_ms: u64,
    next_send_at: Instant,
    throttled_sends: u32,
    /// The addresses that have received a pull with the consumer's last message.
    verifiers: BTreeSet<String>,
    parked: Vec<Parked>,
    log: Vec<Logged>,
}

struct World {
    client: Client,
    cluster: Cluster,
    now: Instant,
    /// The time that the client's wall clock has gained on its monotonic clock, in ms.
    wall_jump: i64,
    conns: BTreeMap<ConnId, String>,
    next_conn: u64,
    dials: usize,
    events: VecDeque<Event>,
}

fn conn_addrs() -> ConnAddrs {
    let any: SocketAddr = "127.0.0.1:1".parse().unwrap();
    ConnAddrs { peer: any, local: any }
}

impl World {
    /// Creates a client with seed 1 and a cluster with the given brokers and no topics.
    fn new(brokers: &[&str]) -> Self {
        Self::seeded(brokers, 1)
    }

    fn seeded(brokers: &[&str], seed: u64) -> Self {
        Self::build(brokers, ClientConfig::new([NAMESRV.to_owned()].into(), "me"), seed)
    }

    fn with(brokers: &[&str], config: ClientConfig) -> Self {
        Self::build(brokers, config, 1)
    }

    fn build(brokers: &[&str], config: ClientConfig, seed: u64) -> Self {
        let brokers = (2..).zip(brokers).map(|(i, name)| ((*name).to_owned(), format!("10.0.0.{i}:10911"))).collect();
        let cluster = Cluster { brokers, ..Cluster::default() };
        let client = Client::new(config, seed, START).unwrap();
        let (conns, events) = Default::default();
        Self { client, cluster, now: START.mono, wall_jump: 0, conns, next_conn: 0, dials: 0, events }
    }

    fn topic(mut self, name: &str, queues: i32) -> Self {
        self.cluster.topics.insert(name.to_owned(), queues);
        self
    }

    fn time(&self) -> Now {
        Now { mono: self.now, wall: testing::time_at(self.now).wall + self.wall_jump }
    }

    fn address(&self, broker: &str) -> String {
        self.cluster.brokers.iter().find(|(name, _)| name == broker).unwrap().1.clone()
    }

    /// Processes the client's outputs until there are none, without advancing the clock.
    fn run(&mut self) {
        while self.step() {}
        self.events.extend(core::iter::from_fn(|| self.client.poll_event()));
    }

    /// Handles a request frame and returns the response. Returns `None` if the request is suspended or the server is
    /// set to never respond.
    fn serve(&mut self, conn: ConnId, frame: Vec<u8>) -> Option<(Call, Reply<Vec<u8>>)> {
        let address = self.conns.get(&conn)?.clone();
        let (call, reply) = with_frame(&frame, |frame| {
            let call = frame.call(conn);
            if matches!(Request::decode(&frame), Ok(Request::Pull(PullMessage { last_read: Some(_), .. }))) {
                self.cluster.verifiers.insert(address.clone());
            }
            match (Request::decode(&frame), frame.code()) {
                (_, 36) => (call, Some(self.cluster.send_back(&address, self.now, &frame))),
                (Ok(request), _) => (call, self.cluster.serve(&address, self.now, call, &request)),
                (Err(refusal), _) => panic!("cannot decode the client's request: {refusal:?}"),
            }
        });
        let silent = self.cluster.silent.contains(&address);
        reply.filter(|_| !silent).map(|reply| (call, reply))
    }

    /// Processes one output of the client. Returns `false` if there is none.
    fn step(&mut self) -> bool {
        self.events.extend(core::iter::from_fn(|| self.client.poll_event()));
        let now = self.time();
        let Some(output) = self.client.poll_output() else { return false };
        match output {
            Output::Dial { link, address } => {
                self.dials += 1;
                if self.cluster.dead.contains(&address) {
                    self.client.handle_link_failed(now, link, "connection refused");
                } else if !self.cluster.filtered.contains(&address) {
                    self.next_conn += 1;
                    let conn = ConnId(self.next_conn);
                    self.conns.insert(conn, address);
                    self.client.handle_linked(now, link, conn, conn_addrs());
                }
            }
            Output::SendFrame { conn, frame } => {
                if let Some((call, reply)) = self.serve(conn, frame) {
                    self.respond(conn, &call, &reply);
                }
            }
            Output::Close { conn } => {
                self.conns.remove(&conn);
                self.cluster.parked.retain(|parked| parked.conn != conn);
            }
            Output::Reply { call, .. } => assert!(!call.oneway),
            other => panic!("unexpected client output: {other:?}"),
        }
        true
    }

    fn respond(&mut self, conn: ConnId, call: &Call, reply: &Reply<Vec<u8>>) {
        let now = self.time();
        testing::respond(&mut self.client, now, &Call { conn, ..*call }, reply);
    }

    /// Advances the clock by `ms`, firing every timer on the way.
    fn advance(&mut self, ms: u64) {
        let end = self.now.plus_ms(ms);
        self.run();
        loop {
            let parked = self.cluster.parked.iter().map(|parked| parked.until).min();
            let due = [self.client.poll_timeout(), parked].into_iter().flatten().min();
            let Some(due) = due.filter(|due| *due <= end) else { break };
            self.now = self.now.max(due);
            let now = self.time();
            self.client.handle_timeout(now);
            self.run();
            self.wake(|parked, now| parked.until <= now);
            self.run();
        }
        self.now = end;
    }

    /// Responds to the suspended pulls for which `predicate` returns `true`.
    fn wake(&mut self, predicate: impl Fn(&Parked, Instant) -> bool) {
        let now = self.now;
        let (awake, parked) =
            core::mem::take(&mut self.cluster.parked).into_iter().partition(|parked| predicate(parked, now));
        self.cluster.parked = parked;
        let awake: Vec<Parked> = awake;
        for Parked { conn, call, key, offset, .. } in awake {
            if self.conns.contains_key(&conn) {
                let reply = self.cluster.read(&key, offset, 32);
                self.respond(conn, &call, &reply);
            }
        }
        self.run();
    }

    /// Stores a message in a queue and wakes the pulls that are suspended on it.
    fn put(&mut self, broker: &str, topic: &str, queue: i32, properties: &str, body: &str) -> u64 {
        self.put_flagged(broker, topic, queue, properties, body.as_bytes(), 0)
    }

    fn put_flagged(&mut self, broker: &str, topic: &str, queue: i32, properties: &str, body: &[u8], flags: i32) -> u64 {
        let key = (self.address(broker), topic.to_owned(), queue);
        let offset = self.cluster.store(&key, properties, body, flags);
        self.wake(|parked, _| parked.key == key);
        offset
    }

    /// Closes all connections to `address` from the server side.
    fn disconnect(&mut self, address: &str) {
        let closed: Vec<ConnId> = self.conns.iter().filter(|(_, at)| *at == address).map(|(conn, _)| *conn).collect();
        for conn in closed {
            self.conns.remove(&conn);
            self.cluster.parked.retain(|parked| parked.conn != conn);
            let now = self.time();
            self.client.handle_closed(now, conn);
        }
        self.run();
    }

    /// Returns the requests that reached `address`, excluding route lookups and heartbeats.
    fn requests_to(&self, address: &str) -> Vec<&str> {
        let all = self.cluster.log.iter().filter(|entry| entry.address == address);
        all.map(|entry| entry.summary.as_str())
            .filter(|summary| !summary.starts_with("route") && *summary != "beat")
            .collect()
    }

    fn count(&self, summary: &str) -> usize {
        self.cluster.log.iter().filter(|entry| entry.summary == summary).count()
    }

    fn sent(&mut self, id: SendId) -> Result<Vec<SendResult>, ClientError> {
        let index = self.events.iter().position(|event| matches!(event, Event::Sent { id: other, .. } if *other == id));
        match self.events.remove(index.expect("the send has completed")) {
            Some(Event::Sent { result, .. }) => result,
            _ => unreachable!(),
        }
    }

    fn is_sent(&self, id: SendId) -> bool {
        self.events.iter().any(|event| matches!(event, Event::Sent { id: other, .. } if *other == id))
    }

    /// Returns the messages delivered since the last call, in order.
    fn delivered(&mut self) -> Vec<Arc<Message>> {
        let events = core::mem::take(&mut self.events).into_iter();
        let (messages, rest): (Vec<Event>, Vec<Event>) =
            events.partition(|event| matches!(event, Event::Messages { .. }));
        self.events = rest.into();
        let messages = messages.into_iter();
        let batches = messages.map(|event| match event {
            Event::Messages { batch, .. } => batch,
            _ => unreachable!(),
        });
        batches.flatten().map(|message| Arc::new(message.to_message())).collect()
    }

    fn ack(&mut self, consumer: ConsumerId, message: &Message) {
        let now = self.time();
        self.client.ack(now, consumer, &message.queue, message.offset);
        self.run();
    }

    fn offset(&self, group: &str, topic: &str, broker: &str, queue: i32) -> Option<i64> {
        self.cluster.offsets.get(&(group.to_owned(), topic.to_owned(), self.address(broker), queue)).copied()
    }
}

fn bodies(messages: &[Arc<Message>]) -> Vec<&str> {
    messages.iter().map(|message| message.text().unwrap()).collect()
}

#[test]
fn invalid_namesrv_addresses_are_rejected() {
    let now = Now::default();
    for (namesrvs, part) in [(&[][..], "no NameServer"), (&["nowhere"][..], "host:port"), (&["h:0"][..], "host:port")] {
        let namesrvs = namesrvs.iter().map(ToString::to_string).collect();
        let error = Client::new(ClientConfig::new(namesrvs, "me"), 1, now).unwrap_err();
        assert_eq!(error.kind, ErrorKind::Usage);
        assert!(error.to_string().contains(part), "{error}");
    }
}
