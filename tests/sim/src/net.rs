//! Simulated network: latency, limited bandwidth, split frames, connection resets, one-way and two-way partitions, and
//! half-open connections.
//!
//! As in TCP, the bytes of each direction arrive in order. Bytes sent across a partition are buffered until it heals. A
//! killed process closes its connections. A host that loses power does not, so its peers notice only on their next
//! write or after two idle minutes. [`World::write`] is the entry point.

mod hosts;
mod links;
mod traffic;
mod uplink;

use std::collections::{BTreeMap, VecDeque};

pub use links::LinkFaults;
use skylark_core::ids::{Call, ConnAddrs, ConnId, LinkId};
use skylark_core::session::{Incoming, Session};
use skylark_core::wire::encode;
use skylark_core::wire::reply::Reply;
pub use uplink::ByteCut;

use crate::random::Random;
use crate::world::{Event, World};

/// Idle timeout of a connection, in microseconds.
const IDLE_TIMEOUT_US: u64 = 120_000_000;
/// Timeout of a dial that gets no response, in microseconds.
const DIAL_TIMEOUT_US: u64 = 3_000_000;

/// One end of a connection.
pub struct Socket {
    pub node: usize,
    peer: ConnId,
    /// The node at the other end.
    peer_node: usize,
    is_replication: bool,
    /// Whether the network silently drops everything that this socket sends.
    is_half_open: bool,
    session: Session,
    buffer: Vec<u8>,
    /// The complete frames at the front of `buffer`: total bytes, frame count, and index of the next frame to handle.
    frames: (usize, usize, usize),
    /// Whether the receiving state machine cannot accept the next frame yet (backpressure).
    pub blocked: bool,
    /// Arrival time of the last byte in flight to this socket, in microseconds.
    last_arrival_at: u64,
    /// The bytes in flight to this socket over an uplink.
    in_flight: usize,
    /// Time of the last send or receive on this socket, in microseconds.
    last_active_at: u64,
    /// Writes that are held until a network partition heals. A `None` item closes the sending direction.
    stalled: VecDeque<Option<Vec<u8>>>,
    random: Random,
}

/// One-way partitions, as pairs of node bitmasks. No traffic flows from the first set of nodes to the second.
pub type Partitions = Vec<(u64, u64)>;

pub fn encode_reply<L: AsRef<[u8]>>(call: &Call, reply: &Reply<L>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(512);
    encode::reply(call, reply, &mut bytes);
    for slice in encode::slices(reply) {
        bytes.extend_from_slice(slice.as_ref());
    }
    bytes
}

impl World {
    fn is_partitioned(&self, from: usize, to: usize) -> bool {
        // An interactive (Lab) cluster may have more than 64 nodes. Nodes 64 and above do not fit in a bitmask, so
        // treat them as not in the set.
        let has = |nodes: &u64, node: usize| nodes.checked_shr(node as u32).unwrap_or_default() & 1 == 1;
        self.partitions.iter().any(|(a, b)| has(a, from) && has(b, to)) || self.link_faults.is_partitioned(from, to)
    }

    /// Runs `action`. If the plan combines sends, the frames for each connection then enter the network as one write,
    /// so that a delay, a split or a reset affects them together.
    pub fn combine_writes(&mut self, action: impl FnOnce(&mut Self)) {
        self.combined_writes = (self.plan.cluster.combined == 1).then(BTreeMap::new);
        action(self);
        for (conn, bytes) in self.combined_writes.take().unwrap_or_default() {
            self.write(conn, Some(bytes));
        }
    }

    /// Writes bytes to a connection. `None` closes the sending direction.
    pub fn write(&mut self, conn: ConnId, bytes: Option<Vec<u8>>) {
        if let (Some(writes), Some(bytes)) = (&mut self.combined_writes, &bytes) {
            self.coverage.hit_if(writes.contains_key(&conn), "frames combined in one write");
            return writes.entry(conn).or_default().extend_from_slice(bytes);
        }
        let Some(socket) = self.sockets.get_mut(&conn) else { return };
        socket.last_active_at = self.time;
        if socket.is_half_open {
            return self.cover("write dropped on a half-open connection");
        }
        let from = socket.node;
        let other = socket.peer;
        let Some(to) = self.sockets.get(&other).map(|peer| peer.node) else {
            // The peer no longer has this connection, so its host responds with a reset.
            let closed = self.time + self.plan.cluster.latency;
            self.push(closed, Event::Closed { to: conn });
            return;
        };
        if self.is_partitioned(from, to) {
            self.cover("bytes delayed by partition");
            self.sockets.entry(conn).and_modify(|socket| socket.stalled.push_back(bytes));
            return;
        }
        if self.is_uplink(from, to) {
            return self.write_uplink((conn, from), (other, to), bytes);
        }
        let config = &self.plan.cluster;
        let time = self.time;
        let Some(socket) = self.sockets.get_mut(&conn) else { return };
        let random = &mut socket.random;
        let max_latency = if time < config.seconds * 1_000_000 { config.latency } else { 200 };
        let mut at = time + random.between(50, max_latency) + self.link_faults.delay(from, to);
        let congested = random.once_in(config.clog);
        let reset = random.once_in(config.reset);
        let split = random.once_in(config.split);
        if congested && time < config.seconds * 1_000_000 {
            at += random.between(1_000_000, 10_000_000);
            self.coverage.hit("link congested");
        }
        let split_at = bytes.as_ref().filter(|_| split).map(|bytes| random.below(bytes.len() as u64) as usize);
        let Some(peer) = self.sockets.get_mut(&other) else { return };
        at = at.max(peer.last_arrival_at);
        let len = bytes.as_ref().map_or(0, Vec::len) as u64;
        let transfer_us = (len * 1_000_000).checked_div(config.bandwidth << 10).unwrap_or_default();
        self.coverage.hit_if(transfer_us > 10_000, "frame delayed by limited bandwidth");
        at += transfer_us;
        peer.last_arrival_at = at;
        match (bytes, split_at) {
            (None, _) => self.push(at, Event::Closed { to: other }),
            (Some(mut bytes), Some(split_at)) if split_at > 0 => {
                self.cover("frame split");
                let rest = bytes.split_off(split_at);
                self.push(at, Event::Bytes { to: other, bytes });
                let later = at + 700;
                if let Some(peer) = self.sockets.get_mut(&other) {
                    peer.last_arrival_at = later;
                }
                self.push(later, Event::Bytes { to: other, bytes: rest });
            }
            (Some(bytes), _) => self.push(at, Event::Bytes { to: other, bytes }),
        }
        if reset && !self.is_healing() {
            self.cover("connection reset");
            let at = self.time + 10;
            self.push(at, Event::Closed { to: conn });
            self.push(at, Event::Closed { to: other });
        }
    }

    /// Returns the connections of `node`, each with the node at its other end.
    pub fn peers(&self, node: usize) -> impl Iterator<Item = (ConnId, usize)> {
        let sockets = self.sockets.iter().filter(move |(_, socket)| socket.node == node);
        sockets.filter_map(|(conn, socket)| Some((*conn, self.sockets.get(&socket.peer)?.node)))
    }

    /// Sends the response to `call`, unless the call is one-way.
    pub fn reply<L: AsRef<[u8]>>(&mut self, call: &Call, reply: &Reply<L>) {
        if !call.oneway {
            self.write(call.conn, Some(encode_reply(call, reply)));
        }
    }

    /// Retries the writes that a partition stalled.
    pub fn resend_stalled(&mut self) {
        let stalled: Vec<ConnId> =
            self.sockets.iter().filter(|(_, e)| !e.stalled.is_empty()).map(|(c, _)| *c).collect();
        for conn in stalled {
            let writes = self.sockets.get_mut(&conn).map(|socket| std::mem::take(&mut socket.stalled));
            writes.into_iter().flatten().for_each(|bytes| self.write(conn, bytes));
        }
    }

    /// Starts connecting `node` to the address `to`. `is_replication` selects the replication protocol.
    pub fn dial(&mut self, node: usize, link: LinkId, to: &str, is_replication: bool) {
        let incarnation = self.nodes[node].incarnation;
        let (at, event) = match self.resolve(node, to) {
            Some(target) if self.is_partitioned(node, target) || self.is_partitioned(target, node) => {
                (DIAL_TIMEOUT_US, Event::LinkFailed { node, incarnation, link, reason: "connect timed out after 3 s" })
            }
            Some(target) if self.nodes[target].machine.is_some() => {
                let latency = self.plan.cluster.latency + self.uplink_latency(node, target);
                (2 * latency, Event::Linked { node, incarnation, link, target, is_replication })
            }
            Some(target) if !self.nodes[target].powered_off => {
                (self.plan.cluster.latency, Event::LinkFailed { node, incarnation, link, reason: "connection refused" })
            }
            _ => {
                (DIAL_TIMEOUT_US, Event::LinkFailed { node, incarnation, link, reason: "connect timed out after 3 s" })
            }
        };
        if let Event::LinkFailed { .. } = event {
            self.cover("dial failed");
        }
        self.push(self.time + at, event);
    }

    /// Completes a dial. The dial fails if the target has stopped in the meantime.
    pub fn complete_dial(&mut self, node: usize, link: LinkId, target: usize, is_replication: bool) {
        if self.nodes[target].machine.is_none() {
            self.with(node, |machine, now| machine.link_failed(now, link, "connection refused"));
            return;
        }
        self.conn_count += 1;
        let local = ConnId(2 * self.conn_count);
        let remote = ConnId(2 * self.conn_count + 1);
        for (conn, node, peer, peer_node) in [(local, node, remote, target), (remote, target, local, node)] {
            let session =
                if is_replication { Session::for_replication(conn, conn == remote) } else { Session::new(conn) };
            let socket = Socket {
                node,
                peer,
                peer_node,
                is_replication,
                is_half_open: false,
                session,
                buffer: Vec::new(),
                frames: (0, 0, 0),
                blocked: false,
                last_arrival_at: 0,
                in_flight: 0,
                last_active_at: self.time,
                stalled: VecDeque::new(),
                random: Random::salted(self.plan.seed, "link", conn.0),
            };
            self.sockets.insert(conn, Box::new(socket));
            // A bridge must detect a silent connection without help from its driver.
            if self.bridge_on(node).is_none() {
                self.push(self.time + IDLE_TIMEOUT_US, Event::Idle { conn });
            }
        }
        let a = self.address(node);
        let b = self.address(target);
        self.with(target, |machine, now| machine.connected(now, remote, ConnAddrs::new(a, b)));
        self.with(node, |machine, now| machine.linked(now, link, local, ConnAddrs::new(b, a)));
    }

    /// Closes the connection if its idle timeout has expired, and otherwise reschedules the check.
    pub fn check_idle(&mut self, conn: ConnId) {
        let Some(socket) = self.sockets.get(&conn) else { return };
        let due = socket.last_active_at + IDLE_TIMEOUT_US;
        if due > self.time {
            self.push(due, Event::Idle { conn });
        } else {
            self.cover("idle connection closed");
            self.write(conn, None);
            self.on_closed(conn);
        }
    }

    /// Removes a socket and notifies its node that the connection is closed.
    pub fn on_closed(&mut self, conn: ConnId) {
        if let Some(socket) = self.sockets.remove(&conn) {
            self.allow_for_lost_pops(socket.node);
            self.with(socket.node, |machine, now| machine.closed(now, conn));
        }
    }

    /// Closes a socket. The peer sees the close after the bytes already sent.
    pub fn close(&mut self, conn: ConnId) {
        self.write(conn, None);
        if let Some(socket) = self.sockets.remove(&conn) {
            self.allow_for_lost_pops(socket.node);
        }
    }

    /// Removes the sockets of a node that went down. If `notify_peers` is false, as after a power failure, the peers do
    /// not see the connections close.
    pub fn drop_sockets(&mut self, node: usize, notify_peers: bool) {
        let lost: Vec<ConnId> =
            self.sockets.iter().filter(|(_, socket)| socket.node == node).map(|(conn, _)| *conn).collect();
        for conn in lost {
            if notify_peers {
                self.write(conn, None);
            }
            self.sockets.remove(&conn);
        }
    }

    /// Resets all connections of `node`.
    pub fn reset_connections(&mut self, node: usize) {
        let affected: Vec<_> =
            self.sockets.iter().filter(|(_, e)| e.node == node).map(|(conn, e)| (*conn, e.peer)).collect();
        for (conn, other) in affected {
            self.on_closed(conn);
            self.on_closed(other);
        }
    }

    /// Handles bytes that arrive on a connection.
    pub fn on_bytes(&mut self, conn: ConnId, bytes: &[u8]) {
        let Some(socket) = self.sockets.get_mut(&conn) else { return };
        socket.last_active_at = self.time;
        socket.buffer.extend_from_slice(bytes);
        if self.has_edges() {
            self.report_transfer(conn, bytes.len());
        }
        self.process_frames(conn);
    }

    /// Passes complete frames to the node's state machine until it applies backpressure.
    pub fn process_frames(&mut self, conn: ConnId) {
        let Some(mut socket) = self.sockets.remove(&conn) else { return };
        let mut is_retry = std::mem::take(&mut socket.blocked);
        let mut refused = Vec::new();
        loop {
            if socket.frames.2 == socket.frames.1 {
                socket.buffer.drain(..socket.frames.0);
                match socket.session.split(&mut socket.buffer) {
                    Ok(used) => socket.frames = (used, socket.session.len(), 0),
                    Err(error) => self.record_violation("DEL-3", format!("a peer sent a malformed frame: {error:?}")),
                }
                if socket.frames.1 == 0 {
                    socket.frames.0 = 0;
                    break;
                }
            }
            let Some(incoming) = socket.session.get(socket.frames.2, &socket.buffer[..socket.frames.0]) else { break };
            let node = socket.node;
            if !std::mem::take(&mut is_retry) {
                self.record_traffic(socket.peer, node, &incoming);
            }
            if let Incoming::Refused(call, refusal) = incoming {
                refused.push((call, refusal));
            } else if let Incoming::Request(call, request) = &incoming
                && let Some(refusal) = self.refuse_without_lanes((socket.peer_node, node), request)
            {
                refused.push((*call, refusal));
            } else if !self.intercept_transaction((node, socket.peer_node), conn, &incoming)
                && !self.intercept_response(node, conn, &incoming)
                && !self.handle_incoming(node, conn, incoming)
            {
                socket.blocked = true;
                self.coverage.hit("request blocked by backpressure");
                break;
            }
            socket.frames.2 += 1;
        }
        self.stats.max_buffered = self.stats.max_buffered.max(socket.buffer.len() as u64);
        let node = socket.node;
        self.sockets.insert(conn, socket);
        for (call, refusal) in refused {
            self.reply::<Vec<u8>>(&call, &Reply::Refused(refusal));
        }
        self.drain_outputs(node);
    }

    /// Retries the frames that the state machine of `node` rejected with backpressure. Called after each disk
    /// operation.
    pub fn retry_blocked(&mut self, node: usize) {
        if self.sockets.values().any(|socket| socket.blocked) {
            let blocked =
                self.sockets.iter().filter(|(_, socket)| socket.blocked && socket.node == node).map(|(conn, _)| *conn);
            for conn in blocked.collect::<Vec<_>>() {
                self.process_frames(conn);
            }
        }
    }
}
