//! A minimal test cluster: state machines connected by in-memory byte pipes, with one virtual clock and no threads.
//! Real sessions split and decode the bytes, and time jumps to the next deadline.
#![allow(clippy::missing_panics_doc, reason = "the kit fails a test by panicking")]

mod requests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{Ipv4Addr, SocketAddr};

use skylark_broker::Broker;
use skylark_client_core::{Client, ClientConfig, Event};
use skylark_core::auth::Principal;
use skylark_core::config::BrokerConfig;
use skylark_core::ids::{Call, ConnAddrs, ConnId, LinkId, LogPos};
use skylark_core::machine::{Admission, Machine};
use skylark_core::output::{Output, Resync, ServerEvent};
use skylark_core::session::{Incoming, Session};
use skylark_core::testing::{START, encode_reply, time_at};
use skylark_core::time::{Instant, Now};
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::Request;
use skylark_namesrv::{NameServer, NamesrvConfig};
use skylark_store::light::LightWrite;
use skylark_store::memory::{ChunkSlice, MemoryStore};
use skylark_store::recovery::{RecoveredStore, Recovery, RecoveryStep, StoreInventory};
use skylark_store::{CacheMiss, ReadResult, SavedTables, Store as _, StoreRequest, Table};

pub use self::requests::complete_request;

/// The state machine that runs on a node.
pub enum Node {
    NameServer(Box<NameServer>),
    Broker(Box<Broker<MemoryStore>>),
    Client(Box<Client>),
}

/// Evaluates an expression for whichever state machine a node runs.
macro_rules! any {
    ($node:expr, $machine:ident => $do:expr) => {
        match $node {
            Node::NameServer($machine) => $do,
            Node::Broker($machine) => $do,
            Node::Client($machine) => $do,
        }
    };
}

/// One end of a connection.
struct Socket {
    node: usize,
    session: Session,
    buffer: Vec<u8>,
    peer: ConnId,
    is_replication: bool,
}

/// All nodes, their connections and the shared clock.
#[derive(Default)]
pub struct World {
    pub now: Now,
    pub nodes: Vec<Option<Node>>,
    addresses: BTreeMap<String, usize>,
    sockets: BTreeMap<ConnId, Socket>,
    in_flight: VecDeque<(ConnId, Vec<u8>)>,
    /// Pending dials: node, link, address, and whether the connection is for replication.
    dials: VecDeque<(usize, LinkId, String, bool)>,
    responses: Vec<(Call, Reply<ChunkSlice>)>,
    last_opaque: i32,
    /// Each request by a broker to truncate or reset its diverged log, with that broker's node index.
    pub resyncs: Vec<(usize, Resync)>,
    next_conn: u64,
    pub events: Vec<(usize, Event)>,
    pub server_events: Vec<ServerEvent>,
    /// A broker whose flushes never complete.
    pub stalled_flush: Option<usize>,
    /// Every request sent between nodes: sender, receiver and request code.
    pub frames: Vec<(usize, usize, i32)>,
    /// The total size of the table files that the brokers have written, in bytes.
    pub table_bytes: usize,
    /// The bandwidth of each replication connection in bytes per ms, or `None` for no limit.
    pub bandwidth: Option<usize>,
    /// The bytes that wait to be transmitted on each connection with limited bandwidth.
    backlogs: BTreeMap<ConnId, VecDeque<u8>>,
    /// The largest number of bytes that has waited on one connection with limited bandwidth.
    pub peak_backlog: usize,
    /// The bytes that the connections with limited bandwidth have carried.
    pub transmitted_bytes: usize,
    /// Connections that silently drop all data.
    black_holes: BTreeSet<ConnId>,
    /// Pairs of dialing node and target between which no new connection can be opened.
    pub blocked: BTreeSet<(usize, usize)>,
    /// The identity of each client whose requests a broker checks against its ACLs.
    pub principals: BTreeMap<usize, Principal>,
    /// The bytes that have arrived on each connection from [`World::connect`].
    pub inboxes: BTreeMap<ConnId, Vec<u8>>,
}

/// The connection on which a test sends requests directly to a broker.
pub const TEST: ConnId = ConnId(u64::MAX);
/// Maximum interval between two transmissions on a connection with limited bandwidth, in ms.
const TRANSMIT_MS: u64 = 10;

pub fn address(n: usize) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::new(10, 0, 0, n as u8 + 1), 10911))
}

impl World {
    pub fn new() -> Self {
        Self { now: START, ..Self::default() }
    }

    fn add(&mut self, node: Node) -> usize {
        self.nodes.push(Some(node));
        let id = self.nodes.len() - 1;
        self.addresses.insert(address(id).to_string(), id);
        id
    }

    pub fn namesrv(&mut self) -> usize {
        self.add(Node::NameServer(Box::new(NameServer::new(NamesrvConfig::default(), self.now))))
    }

    /// Restarts a killed NameServer with empty state.
    pub fn restart_namesrv(&mut self, id: usize) {
        self.nodes[id] = Some(Node::NameServer(Box::new(NameServer::new(NamesrvConfig::default(), self.now))));
    }

    pub fn broker(&mut self, namesrvs: &[usize], edit: impl FnOnce(&mut BrokerConfig)) -> usize {
        let id = self.nodes.len();
        let mut config = BrokerConfig {
            name: format!("broker-{id}"),
            host: address(id),
            namesrvs: namesrvs.iter().map(|n| address(*n).to_string()).collect(),
            ..BrokerConfig::default()
        };
        edit(&mut config);
        let recovered = RecoveredStore::empty(config.segment_size.unwrap_or(1 << 30), false);
        let store = MemoryStore::new(1 << 30);
        let broker = Broker::new(config, store, recovered, SavedTables::default(), id as u64, self.now);
        self.add(Node::Broker(Box::new(broker)))
    }

    /// Ends a broker's process, and starts it again from its tables and its log, which must fit in one
    /// segment. Recovery has no checkpoint, so it reads the whole log.
    pub fn restart_broker(&mut self, id: usize) {
        let config = self.as_broker(id).config().clone();
        let mut store = core::mem::replace(self.as_broker(id).store_mut(), MemoryStore::new(0));
        self.kill(id);
        let mut bytes = Vec::new();
        let end = store.size().0;
        while (bytes.len() as u64) < end {
            let at = LogPos(bytes.len() as u64);
            let ReadResult::Ready(slice) = store.read(at, store.verified_len(at, usize::MAX)) else { break };
            bytes.extend_from_slice(&slice);
        }
        let segment = config.segment_size.unwrap_or(1 << 30);
        let log = LogPos(0)..LogPos(end);
        let inventory =
            StoreInventory { segment, log, checkpoint: None, queues: Vec::new(), light: 0..0, clean: false };
        let mut recovery = Recovery::new(inventory).expect("a supported format").with_raft(config.raft.enabled);
        let recovered = loop {
            match recovery.step() {
                RecoveryStep::Load(CacheMiss::Log { at, len }) => {
                    bytes.resize(bytes.len().max(at.0 as usize + len), 0);
                    recovery.handle_loaded(Ok(&bytes[at.0 as usize..][..len]));
                }
                RecoveryStep::Load(other) => panic!("unexpected read: {other:?}"),
                RecoveryStep::Save(runs, _) => {
                    store.execute(StoreRequest::WriteUnits { runs, light: LightWrite::default(), flush: false });
                    recovery.handle_saved();
                }
                RecoveryStep::Finished => break recovery.finish(),
            }
        };
        let mut tables = SavedTables::default();
        for (table, bytes) in Table::ALL.into_iter().filter_map(|table| Some((table, store.table(table)?))) {
            tables.read(table, bytes).expect("a saved table decodes");
        }
        let broker = Broker::new(config, store, recovered, tables, self.now.mono.0, self.now);
        self.nodes[id] = Some(Node::Broker(Box::new(broker)));
    }

    pub fn client(&mut self, namesrvs: &[usize]) -> usize {
        self.client_with(namesrvs, |_| {})
    }

    pub fn client_with(&mut self, namesrvs: &[usize], edit: impl FnOnce(&mut ClientConfig)) -> usize {
        let id = self.nodes.len();
        let names = namesrvs.iter().map(|n| address(*n).to_string()).collect();
        let mut config = ClientConfig::new(names, format!("client-{id}"));
        edit(&mut config);
        let client = Client::new(config, id as u64 * 7919, self.now).expect("the client configuration is valid");
        self.add(Node::Client(Box::new(client)))
    }

    pub fn as_client(&mut self, id: usize) -> &mut Client {
        match &mut self.nodes[id] {
            Some(Node::Client(client)) => client,
            _ => panic!("node {id} is not a client"),
        }
    }

    /// Sends a request directly to a broker. Returns the response if it is available without advancing time.
    pub fn request(&mut self, broker: usize, request: Request<'_>) -> Option<Reply<ChunkSlice>> {
        assert_eq!(self.submit(broker, request), Admission::Accepted);
        self.settle();
        self.response()
    }

    /// Passes a request to a broker without handling the outputs, as a driver does for requests that arrive together.
    pub fn submit(&mut self, broker: usize, request: Request<'_>) -> Admission {
        let now = self.now;
        let code = request.code();
        self.last_opaque += 1;
        let call = Call { code, ..Call::new(TEST, self.last_opaque) };
        self.as_broker(broker).handle_request(now, call, request)
    }

    pub fn as_broker(&mut self, id: usize) -> &mut Broker<MemoryStore> {
        match &mut self.nodes[id] {
            Some(Node::Broker(broker)) => broker,
            _ => panic!("node {id} is not a broker"),
        }
    }

    /// Makes all open replication connections drop their data without closing, as a firewall does after it has lost its
    /// state. New connections work.
    pub fn black_hole_replication(&mut self) {
        self.black_holes.extend(self.sockets.iter().filter(|(_, socket)| socket.is_replication).map(|(conn, _)| *conn));
    }

    /// Transmits the bytes that the connections with limited bandwidth can carry in `ms` milliseconds.
    fn transmit(&mut self, ms: usize) {
        let limit = self.bandwidth.map_or(usize::MAX, |bandwidth| bandwidth * ms);
        for (conn, backlog) in &mut self.backlogs {
            self.peak_backlog = self.peak_backlog.max(backlog.len());
            let len = limit.min(backlog.len());
            self.transmitted_bytes += len;
            self.in_flight.push_back((*conn, backlog.make_contiguous()[..len].to_vec()));
            backlog.drain(..len);
        }
        self.backlogs.retain(|_, backlog| !backlog.is_empty());
    }

    /// Returns the response to the last request, if it has arrived.
    pub fn response(&self) -> Option<Reply<ChunkSlice>> {
        let (call, reply) = self.responses.last()?;
        (call.opaque == self.last_opaque).then(|| reply.clone())
    }

    /// Starts a graceful shutdown. The node stays in the cluster until it is killed.
    pub fn stop(&mut self, id: usize) {
        let now = self.now;
        if let Some(node) = &mut self.nodes[id] {
            any!(node, machine => machine.handle_stop(now));
        }
    }

    /// Kills a node. Its connections close, and dials to its address are refused.
    pub fn kill(&mut self, id: usize) {
        self.nodes[id] = None;
        self.disconnect_node(id);
    }

    /// Closes all connections between `id` and the nodes in `others`, and blocks new ones until `blocked` is cleared.
    pub fn isolate(&mut self, id: usize, others: &[usize]) {
        self.blocked.extend(others.iter().flat_map(|other| [(id, *other), (*other, id)]));
        let is_cut = |socket: &Socket| {
            self.sockets.get(&socket.peer).is_some_and(|peer| self.blocked.contains(&(socket.node, peer.node)))
        };
        let cut: Vec<(ConnId, usize)> = self
            .sockets
            .iter()
            .filter(|(_, socket)| is_cut(socket))
            .map(|(conn, socket)| (*conn, socket.node))
            .collect();
        let now = self.now;
        for (conn, node) in cut {
            self.sockets.remove(&conn);
            if let Some(node) = &mut self.nodes[node] {
                any!(node, machine => machine.handle_closed(now, conn));
            }
        }
    }

    /// Closes all connections of a node.
    pub fn disconnect_node(&mut self, id: usize) {
        let conns: Vec<ConnId> =
            self.sockets.iter().filter(|(_, socket)| socket.node == id).map(|(conn, _)| *conn).collect();
        for conn in conns {
            self.disconnect(conn);
        }
    }

    pub fn disconnect(&mut self, conn: ConnId) {
        let Some(socket) = self.sockets.remove(&conn) else { return };
        if let Some(other) = self.sockets.remove(&socket.peer) {
            let now = self.now;
            if let Some(node) = &mut self.nodes[other.node] {
                any!(node, machine => machine.handle_closed(now, socket.peer));
            }
        }
    }

    /// Advances time by `ms`, jumping from deadline to deadline.
    pub fn run(&mut self, ms: u64) {
        let end = self.now.mono.plus_ms(ms);
        loop {
            self.settle();
            let next = self.next_deadline().unwrap_or(end).max(Instant(self.now.mono.0 + 1));
            if next > end {
                self.set_time(end);
                return;
            }
            self.jump_to(next);
        }
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        let due = self.nodes.iter().flatten().filter_map(|node| any!(node, machine => machine.poll_timeout()));
        due.chain((!self.backlogs.is_empty()).then(|| self.now.mono.plus_ms(TRANSMIT_MS))).min()
    }

    /// Sets the time, and lets every node handle its timeouts.
    pub fn jump_to(&mut self, mono: Instant) {
        self.set_time(mono);
        let now = self.now;
        for node in self.nodes.iter_mut().flatten() {
            any!(node, machine => machine.handle_timeout(now));
        }
    }

    fn set_time(&mut self, mono: Instant) {
        self.transmit(mono.ms_since(self.now.mono) as usize);
        self.now = time_at(mono);
    }

    /// Handles outputs, delivers bytes and completes dials until no work is left at the current time.
    pub fn settle(&mut self) {
        loop {
            for id in 0..self.nodes.len() {
                self.drain(id);
            }
            if let Some((conn, bytes)) = self.in_flight.pop_front() {
                self.deliver(conn, &bytes);
            } else if let Some((node, link, to, is_replication)) = self.dials.pop_front() {
                self.dial(node, link, &to, is_replication);
            } else {
                return;
            }
        }
    }

    fn drain(&mut self, id: usize) {
        let now = self.now;
        loop {
            match self.nodes[id].as_mut() {
                Some(Node::NameServer(machine)) => match machine.poll_output() {
                    Some(output) => self.handle_output(id, output),
                    None => return,
                },
                Some(Node::Client(machine)) => {
                    if let Some(event) = machine.poll_event() {
                        match event {
                            Event::Stored(receipts) => self.events.extend(receipts.events().map(|event| (id, event))),
                            event => self.events.push((id, event)),
                        }
                    } else if let Some(output) = machine.poll_output() {
                        self.handle_output(id, output);
                    } else {
                        return;
                    }
                }
                Some(Node::Broker(machine)) => match machine.poll_output() {
                    Some(Output::Store(StoreRequest::Flush)) if self.stalled_flush == Some(id) => {}
                    Some(Output::Store(request)) => {
                        if let StoreRequest::WriteTable { bytes, .. } = &request {
                            self.table_bytes += bytes.len();
                        }
                        let completion = machine.store_mut().execute(request);
                        machine.handle_store_completion(now, completion);
                    }
                    Some(Output::Reply { call, reply }) if call.conn == TEST => self.responses.push((call, reply)),
                    Some(output) => self.handle_output(id, output),
                    None => return,
                },
                None => return,
            }
        }
    }

    fn handle_output<L: AsRef<[u8]>>(&mut self, node: usize, output: Output<L>) {
        match output {
            Output::Reply { call, .. } if call.oneway => {}
            Output::Reply { call, reply } => self.in_flight.push_back((call.conn, encode_reply(&call, &reply))),
            Output::SendFrame { conn, .. } if self.black_holes.contains(&conn) => {}
            Output::SendFrame { conn, frame }
                if self.bandwidth.is_some() && self.sockets.get(&conn).is_some_and(|socket| socket.is_replication) =>
            {
                self.backlogs.entry(conn).or_default().extend(&frame);
            }
            Output::SendFrame { conn, frame } => self.in_flight.push_back((conn, frame)),
            Output::Dial { link, address } => self.dials.push_back((node, link, address, false)),
            Output::DialReplication { link, address } => self.dials.push_back((node, link, address, true)),
            Output::Reopen(resync) => self.resyncs.push((node, resync)),
            Output::Close { conn } => self.disconnect(conn),
            Output::Event(event) => self.server_events.push(event),
            Output::Store(request) => panic!("unexpected store request: {request:?}"),
        }
    }

    fn dial(&mut self, node: usize, link: LinkId, to: &str, is_replication: bool) {
        let target = self
            .addresses
            .get(to)
            .copied()
            .filter(|id| self.nodes[*id].is_some() && !self.blocked.contains(&(node, *id)));
        let now = self.now;
        let Some(target) = target else {
            if let Some(node) = &mut self.nodes[node] {
                any!(node, machine => machine.handle_link_failed(now, link, "connection refused"));
            }
            return;
        };
        let dialer_conn = ConnId(self.next_conn);
        let acceptor_conn = ConnId(self.next_conn + 1);
        self.next_conn += 2;
        let session =
            |conn, accepted| if is_replication { Session::for_replication(conn, accepted) } else { Session::new(conn) };
        let dialer_session = session(dialer_conn, false);
        let acceptor_session = session(acceptor_conn, true);
        self.sockets.insert(
            dialer_conn,
            Socket { node, session: dialer_session, buffer: Vec::new(), peer: acceptor_conn, is_replication },
        );
        self.sockets.insert(
            acceptor_conn,
            Socket { node: target, session: acceptor_session, buffer: Vec::new(), peer: dialer_conn, is_replication },
        );
        let addrs = ConnAddrs { peer: address(node), local: address(target) };
        if let Some(node) = &mut self.nodes[target] {
            any!(node, machine => machine.handle_connected(now, acceptor_conn, addrs));
        }
        let addrs = ConnAddrs { peer: address(target), local: address(node) };
        if let Some(node) = &mut self.nodes[node] {
            any!(node, machine => machine.handle_linked(now, link, dialer_conn, addrs));
        }
    }

    /// Delivers bytes that were written on `conn` to the node at the other end.
    fn deliver(&mut self, conn: ConnId, bytes: &[u8]) {
        let Some(from) = self.sockets.get(&conn).map(|socket| (socket.node, socket.peer)) else { return };
        if let Some(inbox) = self.inboxes.get_mut(&from.1) {
            return inbox.extend_from_slice(bytes);
        }
        let Some(mut socket) = self.sockets.remove(&from.1) else { return };
        socket.buffer.extend_from_slice(bytes);
        let used = socket.session.split(&mut socket.buffer).expect("the frames are well-formed");
        let now = self.now;
        for at in 0..socket.session.len() {
            let incoming = socket.session.get(at, &socket.buffer).expect("the frame index is in range");
            if let Incoming::Request(_, request) = &incoming {
                self.frames.push((from.0, socket.node, request.code()));
            }
            let Some(node) = &mut self.nodes[socket.node] else { continue };
            match incoming {
                Incoming::Request(_, Request::Unknown { code }) => panic!("unknown request code {code}"),
                Incoming::Request(call, request) => {
                    if let (Node::Broker(broker), Some(principal)) = (&mut *node, self.principals.get(&from.0)) {
                        broker.handle_authenticated(call.conn, principal);
                        if let Err(refusal) = broker.access().permit(principal, address(from.0).ip(), &request) {
                            panic!("the ACLs refuse request {}: {refusal:?}", call.code);
                        }
                    }
                    assert_eq!(any!(node, machine => machine.handle_request(now, call, request)), Admission::Accepted);
                }
                Incoming::Response(request_id, response) => {
                    any!(node, machine => machine.handle_response(now, from.1, request_id, &response));
                }
                Incoming::Refused(_, refusal) => panic!("a node sent an invalid request: {refusal:?}"),
                Incoming::Replication(frame) => {
                    let mut admission = any!(node, machine => machine.handle_replication(now, from.1, frame));
                    for _ in 0..9 {
                        if admission == Admission::WouldBlock {
                            self.drain(socket.node);
                            let Some(node) = &mut self.nodes[socket.node] else { break };
                            admission = any!(node, machine => machine.handle_replication(now, from.1, frame));
                        }
                    }
                    assert_eq!(admission, Admission::Accepted, "backpressure ends once the store requests complete");
                }
            }
        }
        socket.buffer.drain(..used);
        self.sockets.insert(from.1, socket);
    }
}

/// Connections for a state machine that runs outside the world.
impl World {
    /// Opens a connection to `to` on behalf of the node `from`. Its incoming bytes collect in `inboxes`.
    pub fn connect(&mut self, from: usize, to: &str) -> Option<ConnId> {
        let conn = ConnId(self.next_conn);
        self.dial(from, LinkId(0), to, false);
        self.is_open(conn).then(|| self.inboxes.insert(conn, Vec::new())).map(|_| conn)
    }

    pub fn write(&mut self, conn: ConnId, bytes: Vec<u8>) {
        self.in_flight.push_back((conn, bytes));
    }

    pub fn is_open(&self, conn: ConnId) -> bool {
        self.sockets.contains_key(&conn)
    }
}
