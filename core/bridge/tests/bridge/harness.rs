//! Runs bridges next to a [`World`], with a model of the link to the remote cluster.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use skylark_bridge::{Bridge, BridgeConfig, BridgeEvent, Endpoint, Mapping, Side, group_name};
use skylark_core::config::BrokerConfig;
use skylark_core::ids::{Call, ConnAddrs, ConnId};
use skylark_core::machine::{Admission, Machine};
use skylark_core::output::Output;
use skylark_core::record::{Record, properties};
use skylark_core::session::{Incoming, Session};
use skylark_core::testing::{self, START};
use skylark_core::time::{Instant, Now, Unix};
use skylark_core::wire::body::bridge::{BridgeState, BridgedTopic};
use skylark_core::wire::codes::Code;
use skylark_core::wire::names::READER_GROUP;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::{PullMessage, QueueRef, Request, SendMessage};
use skylark_core::wire::types::TopicConfig;
use skylark_test_cluster::{TEST, World, address};

use crate::apache::{Apache, Verdict};

/// The directions of a link.
pub const UP: usize = 0;
pub const DOWN: usize = 1;
const PACKET_BYTES: usize = 1_400;

/// A NameServer and its first broker.
#[derive(Clone, Copy)]
pub struct Site {
    pub namesrv: usize,
    pub broker: usize,
}

/// The link of all bridges to their remote clusters. Its buffers are unlimited, and so hide the progress of an upload.
#[derive(Default)]
pub struct Link {
    pub delay_ms: u64,
    /// The rate of each connection.
    pub bits_per_second: Option<u64>,
    /// Whether dials fail.
    pub is_down: bool,
    /// Whether all data is dropped without an error.
    pub is_silent: bool,
    /// A direction, and the number of bytes after which the link is cut once.
    pub cut_after: Option<(usize, usize)>,
    /// The bytes and writes to and from each server.
    pub traffic: BTreeMap<usize, (usize, usize)>,
    pub dials: Vec<Instant>,
    /// The longest time between two writes to a server, in ms.
    pub longest_pause_ms: u64,
    /// The largest number of bytes that were in flight at once.
    pub peak_bytes: usize,
    queued_bytes: usize,
}

struct Conn {
    bridge: usize,
    side: Side,
    server: usize,
    session: Session,
    /// The bytes that have reached the server's mock and the bridge, and that are not a complete frame yet.
    buffers: [Vec<u8>; 2],
    /// The packets in flight in each direction, with their arrival times.
    packets: [VecDeque<(Instant, Vec<u8>)>; 2],
    written_at: Instant,
    free_at: [Instant; 2],
}

#[derive(Default)]
pub struct Harness {
    pub world: World,
    pub bridges: Vec<Option<Bridge>>,
    pub events: Vec<BridgeEvent>,
    pub link: Link,
    /// The brokers that behave like Apache's.
    pub apache: BTreeMap<usize, Apache>,
    /// The error of the bridges' wall clock, in ms.
    pub clock_error_ms: i64,
    /// Codes that replace those of the next responses to the bridges, where they are not `None`.
    pub forged_codes: VecDeque<Option<Code>>,
    /// The remark of those responses, if it is replaced too.
    pub forged_remark: Option<&'static str>,
    conns: BTreeMap<ConnId, Conn>,
    /// The node on whose behalf the bridges connect.
    host: usize,
}

/// A message in a queue.
#[derive(Clone, Debug)]
pub struct Stored {
    pub body: Vec<u8>,
    pub flag: i32,
    pub sys_flag: i32,
    pub properties: String,
}

impl Stored {
    pub fn property(&self, name: &str) -> Option<&str> {
        properties::get(&self.properties, name)
    }

    /// Returns the number at the start of the body.
    pub fn number(&self) -> usize {
        self.body
            .iter()
            .take_while(|byte| byte.is_ascii_digit())
            .fold(0, |sum, byte| 10 * sum + usize::from(byte - b'0'))
    }
}

pub fn message<'a>(topic: &'a str, body: &'a [u8], properties: &'a str) -> SendMessage<'a> {
    let send = testing::message(topic, properties, body);
    SendMessage { default_topic_queues: 1, born_at: Unix(1_600_000_000_000), ..send }
}

pub fn config(name: &str, (local, remote): (Site, Site), outbound: &str, inbound: &str) -> BridgeConfig {
    let endpoint = |site: Site| Endpoint::new(vec![address(site.namesrv).to_string()]);
    let [outbound, inbound] =
        [outbound, inbound].map(|text| Mapping::parse_list(text).expect("the mappings are valid"));
    BridgeConfig { outbound, inbound, ..BridgeConfig::new(name, endpoint(local), endpoint(remote)) }
}

pub fn numbers(range: Range<usize>) -> Vec<usize> {
    range.collect()
}

impl Harness {
    pub fn new() -> Self {
        let mut world = World::new();
        world.nodes.push(None);
        Self { world, ..Self::default() }
    }

    /// Returns a harness with an edge and a center, which both have the topic `T` with one queue.
    pub fn with_sites() -> (Self, Site, Site) {
        let mut harness = Self::new();
        let edge = harness.site(|_| {});
        let center = harness.site(|_| {});
        (harness, edge, center)
    }

    /// Starts a NameServer and a broker that has the topic `T` with one queue.
    pub fn site(&mut self, edit: impl FnOnce(&mut BrokerConfig)) -> Site {
        let namesrv = self.world.namesrv();
        let broker = self.world.broker(&[namesrv], edit);
        self.set_topic(broker, "T", 1, 6);
        Site { namesrv, broker }
    }

    /// Replaces a site's broker with an empty one of the same name.
    pub fn wipe(&mut self, site: &mut Site, name: &str) {
        self.world.kill(site.broker);
        site.broker = self.world.broker(&[site.namesrv], |config| config.name = name.into());
        self.set_topic(site.broker, "T", 1, 6);
    }

    pub fn set_topic(&mut self, broker: usize, name: &str, queues: i32, perm: i32) {
        self.update_topic(broker, name, (queues, perm), Vec::new());
    }

    /// Creates a topic with one queue and an attribute.
    pub fn create_topic(&mut self, broker: usize, name: &str, (key, value): (&str, &str)) {
        self.update_topic(broker, name, (1, 6), vec![(key.into(), value.into())]);
    }

    fn update_topic(
        &mut self,
        broker: usize,
        name: &str,
        (queues, perm): (i32, i32),
        attributes: Vec<(String, String)>,
    ) {
        let config = TopicConfig { perm, attributes, ..testing::topic_config(name, queues) };
        assert_eq!(self.world.request(broker, Request::UpdateTopic { config }), Some(Reply::Done));
        self.run(100);
    }

    pub fn start(&mut self, config: BridgeConfig) -> usize {
        let bridge = Bridge::new(config, self.bridges.len() as u64, self.now()).expect("the configuration is valid");
        self.bridges.push(Some(bridge));
        self.bridges.len() - 1
    }

    pub fn kill(&mut self, bridge: usize) {
        self.bridges[bridge] = None;
        self.close_where(|conn| conn.bridge == bridge);
    }

    /// Closes the connections to the remote clusters.
    pub fn cut(&mut self) {
        self.close_where(|conn| conn.side == Side::Remote);
    }

    pub fn remote_connections(&self) -> usize {
        self.conns.values().filter(|conn| conn.side == Side::Remote).count()
    }

    pub fn now(&self) -> Now {
        Now { wall: self.world.now.wall + self.clock_error_ms, ..self.world.now }
    }

    pub fn bridge(&mut self, bridge: usize) -> &mut Bridge {
        self.bridges[bridge].as_mut().expect("the bridge is running")
    }

    /// Returns the status of a bridge's first topic.
    pub fn status(&mut self, bridge: usize) -> BridgedTopic {
        let now = self.now();
        self.bridge(bridge).status(now).topics.remove(0)
    }

    /// Asserts the state of a bridge's first topic, and a part of its error.
    #[track_caller]
    pub fn assert_error(&mut self, bridge: usize, state: BridgeState, text: &str) {
        let status = self.status(bridge);
        assert!(status.state == state && status.error.as_ref().is_some_and(|error| error.contains(text)), "{status:?}");
    }

    /// Stores a message with the given store time, without running the bridges.
    pub fn store_at(&mut self, broker: usize, wall: Unix, send: SendMessage<'_>) {
        let now = Now { wall, ..self.world.now };
        let call = Call { oneway: true, ..Call::new(TEST, 0) };
        while self.world.as_broker(broker).handle_request(now, call, Request::Send(send)) == Admission::WouldBlock {
            self.world.settle();
        }
    }

    pub fn store(&mut self, broker: usize, send: SendMessage<'_>) {
        self.store_at(broker, self.world.now.wall, send);
    }

    /// Stores numbered messages of `size` bytes in a queue. The number determines the whole record, as in a backup.
    pub fn produce_sized(&mut self, broker: usize, (topic, queue_id): (&str, i32), range: Range<usize>, size: usize) {
        for number in range {
            let mut body = number.to_string().into_bytes();
            body.resize(size.max(body.len()), b'.');
            let send = SendMessage { queue_id, ..message(topic, &body, "") };
            let properties = &format!("UNIQ_KEY\u{1}{topic}-{number}\u{2}");
            self.store_at(broker, START.wall, SendMessage { properties, ..send });
        }
    }

    pub fn produce(&mut self, broker: usize, range: Range<usize>) {
        self.produce_sized(broker, ("T", 0), range, 0);
    }

    /// Returns all messages of a queue, or none if the queue does not exist.
    pub fn read(&mut self, broker: usize, topic: &str, queue_id: i32) -> Vec<Stored> {
        let mut messages = Vec::new();
        let mut offset = 0;
        loop {
            let pull = testing::pull(topic, offset);
            let pull = PullMessage { group: READER_GROUP, queue_id, max: 256, sys_flag: 0, subscription: None, ..pull };
            let Some(Reply::Pulled(pulled)) = self.world.request(broker, Request::Pull(pull)) else { return messages };
            for slice in &pulled.slices {
                let (Record { body, flag, sys_flag, properties, .. }, _) =
                    Record::parse(slice.as_ref()).expect("a record");
                messages.push(Stored { body: body.into(), flag, sys_flag, properties: properties.into() });
            }
            if pulled.next <= offset {
                return messages;
            }
            offset = pulled.next;
        }
    }

    pub fn numbers_in(&mut self, broker: usize, topic: &str, queue_id: i32) -> Vec<usize> {
        self.read(broker, topic, queue_id).iter().map(Stored::number).collect()
    }

    /// Returns the numbers of the messages in queue 0 of topic `T`.
    pub fn numbers(&mut self, broker: usize) -> Vec<usize> {
        self.numbers_in(broker, "T", 0)
    }

    /// Returns the committed offset of the bridge `shop` in queue 0 of topic `T`.
    pub fn committed(&mut self, broker: usize) -> Option<i64> {
        let group = &group_name("shop");
        let queue = QueueRef { topic: "T", queue_id: 0 };
        match self.world.request(broker, Request::QueryOffset { group, queue, zero_if_none: false }) {
            Some(Reply::Offset(offset)) => Some(offset),
            _ => None,
        }
    }

    /// Runs until all bridges have caught up, and returns the time that this took in ms.
    #[track_caller]
    pub fn sync(&mut self, limit_ms: u64) -> u64 {
        let start = self.world.now.mono;
        self.settle();
        while !self.bridges.iter().flatten().all(Bridge::is_caught_up) {
            let statuses = || self.bridges.iter().flatten().map(|bridge| bridge.status(self.now())).collect::<Vec<_>>();
            assert!(self.world.now.mono < start.plus_ms(limit_ms), "the bridges are not in sync: {:#?}", statuses());
            self.step(start.plus_ms(limit_ms));
        }
        self.world.now.mono.ms_since(start)
    }

    pub fn run(&mut self, ms: u64) {
        let end = self.world.now.mono.plus_ms(ms);
        self.settle();
        while self.world.now.mono < end {
            self.step(end);
        }
    }

    /// Jumps to the next deadline, but not past `end`.
    fn step(&mut self, end: Instant) {
        let now = self.world.now.mono;
        let bridges = || self.bridges.iter().flatten().filter_map(Machine::poll_timeout);
        assert!(bridges().all(|at| now < at), "a bridge's deadline has passed, which would make its driver spin");
        let packets = self.conns.values().flat_map(|conn| &conn.packets).filter_map(|packets| Some(packets.front()?.0));
        let others = self.apache.values().filter_map(Apache::deadline).chain(self.world.next_deadline());
        self.world.jump_to(bridges().chain(packets).chain(others).fold(end, Instant::min).max(Instant(now.0 + 1)));
        let now = self.now();
        for bridge in
            self.bridges.iter_mut().flatten().filter(|bridge| bridge.poll_timeout().is_some_and(|at| at <= now.mono))
        {
            bridge.handle_timeout(now);
        }
        self.settle();
    }

    /// Moves outputs and packets until nothing is left to do at the current time.
    fn settle(&mut self) {
        for _ in 0..100_000 {
            self.world.settle();
            let mut is_active = false;
            for bridge in 0..self.bridges.len() {
                is_active |= self.drain(bridge);
            }
            for (conn, frame) in
                self.apache.values_mut().flat_map(|apache| apache.release(self.world.now.mono)).collect::<Vec<_>>()
            {
                self.world.write(conn, frame);
                is_active = true;
            }
            for id in self.conns.keys().copied().collect::<Vec<_>>() {
                let bytes = self.world.inboxes.get_mut(&id).map_or_default(std::mem::take);
                self.transmit(id, DOWN, bytes);
                is_active |= self.deliver(id, UP) | self.deliver(id, DOWN);
                if !self.world.is_open(id) {
                    is_active |= self.close(id);
                }
            }
            if !is_active {
                return;
            }
        }
        panic!("a bridge retries without a delay");
    }

    fn drain(&mut self, index: usize) -> bool {
        let now = self.now();
        let mut is_active = false;
        while let Some(bridge) = &mut self.bridges[index] {
            self.events.extend(
                std::iter::from_fn(|| bridge.poll_event()).filter(|event| *event != BridgeEvent::StatusChanged),
            );
            match bridge.poll_output() {
                None => break,
                Some(Output::SendFrame { conn, frame }) => self.transmit(conn, UP, frame),
                Some(Output::Close { conn }) => drop(self.remove(conn)),
                Some(Output::Dial { link, address: to }) => {
                    let (side, to) = Side::split(&to).expect("the address names a side");
                    self.link.dials.extend((side == Side::Remote).then_some(now.mono));
                    let is_reachable = side == Side::Local || !self.link.is_down;
                    let Some(id) = is_reachable.then(|| self.world.connect(self.host, to)).flatten() else {
                        bridge.handle_link_failed(now, link, "connection refused");
                        continue;
                    };
                    let server =
                        (0..self.world.nodes.len()).find(|node| address(*node).to_string() == to).expect("a node");
                    let session = Session::new(id);
                    let (buffers, packets) = Default::default();
                    self.conns.insert(
                        id,
                        Conn {
                            bridge: index,
                            side,
                            server,
                            session,
                            buffers,
                            packets,
                            written_at: now.mono,
                            free_at: [now.mono; 2],
                        },
                    );
                    bridge.handle_linked(now, link, id, ConnAddrs::new(address(server), address(self.host)));
                }
                Some(output) => panic!("unexpected output: {output:?}"),
            }
            is_active = true;
        }
        is_active
    }

    fn transmit(&mut self, id: ConnId, direction: usize, bytes: Vec<u8>) {
        let now = self.world.now.mono;
        let link = &mut self.link;
        let Some(conn) = self.conns.get_mut(&id).filter(|_| !bytes.is_empty()) else { return };
        if conn.side == Side::Local {
            return conn.packets[direction].push_back((now, bytes));
        }
        let traffic = link.traffic.entry(conn.server).or_default();
        *traffic = (traffic.0 + bytes.len(), traffic.1 + 1);
        if direction == UP {
            link.longest_pause_ms =
                link.longest_pause_ms.max(now.ms_since(std::mem::replace(&mut conn.written_at, now)));
        }
        for packet in
            bytes.chunks(link.bits_per_second.map_or(usize::MAX, |_| PACKET_BYTES)).filter(|_| !link.is_silent)
        {
            let duration_us = link.bits_per_second.map_or(0, |rate| packet.len() as u64 * 8_000_000 / rate);
            conn.free_at[direction] = Instant(conn.free_at[direction].max(now).0 + duration_us);
            conn.packets[direction].push_back((conn.free_at[direction].plus_ms(link.delay_ms), packet.to_vec()));
            link.queued_bytes += packet.len();
        }
        link.peak_bytes = link.peak_bytes.max(link.queued_bytes);
    }

    /// Delivers the next packet of a connection if it is due. Returns whether it was.
    fn deliver(&mut self, id: ConnId, direction: usize) -> bool {
        let now = self.now();
        let Some(conn) = self.conns.get_mut(&id) else { return false };
        let Some((_, mut packet)) = conn.packets[direction].pop_front_if(|(at, _)| *at <= now.mono) else {
            return false;
        };
        let mut is_cut = false;
        if conn.side == Side::Remote {
            self.link.queued_bytes -= packet.len();
            if let Some((_, left)) = self.link.cut_after.as_mut().filter(|(cut, _)| *cut == direction) {
                is_cut = *left <= packet.len();
                packet.truncate(*left);
                *left -= packet.len();
            }
        }
        let buffer = &mut conn.buffers[direction];
        buffer.append(&mut packet);
        if let (DOWN, Some(bridge)) = (direction, &mut self.bridges[conn.bridge]) {
            let used = conn.session.split(buffer).expect("the frames are well-formed");
            bridge.handle_transfer(now, id);
            for index in 0..conn.session.len() {
                let Some(Incoming::Response(request, mut response)) = Bridge::incoming(&conn.session, index, buffer)
                else {
                    continue;
                };
                if let Some(code) = self.forged_codes.pop_front().flatten() {
                    response.code = code;
                    response.remark = self.forged_remark.unwrap_or(response.remark);
                }
                bridge.handle_response(now, id, request, &response);
            }
            buffer.drain(..used);
        } else if let Some(apache) = self.apache.get_mut(&conn.server) {
            for verdict in apache.receive(now.mono, id, buffer) {
                match verdict {
                    Verdict::Forward(frame) => self.world.write(id, frame),
                    Verdict::Respond(frame) => self.transmit(id, DOWN, frame),
                    Verdict::Hold => {}
                }
            }
        } else {
            self.world.write(id, std::mem::take(buffer));
        }
        if is_cut {
            self.link.cut_after = None;
            self.world.settle();
            self.cut();
        }
        true
    }

    fn close_where(&mut self, is_closed: impl Fn(&Conn) -> bool) {
        for id in self.conns.iter().filter(|(_, conn)| is_closed(conn)).map(|(id, _)| *id).collect::<Vec<_>>() {
            self.close(id);
        }
    }

    /// Closes a connection and tells its bridge. Returns whether the connection was open.
    fn close(&mut self, id: ConnId) -> bool {
        let now = self.now();
        let Some(conn) = self.remove(id) else { return false };
        if let Some(bridge) = &mut self.bridges[conn.bridge] {
            bridge.handle_closed(now, id);
        }
        true
    }

    fn remove(&mut self, id: ConnId) -> Option<Conn> {
        self.world.disconnect(id);
        self.world.inboxes.remove(&id);
        let conn = self.conns.remove(&id)?;
        if conn.side == Side::Remote {
            self.link.queued_bytes -= conn.packets.iter().flatten().map(|(_, packet)| packet.len()).sum::<usize>();
        }
        Some(conn)
    }
}
