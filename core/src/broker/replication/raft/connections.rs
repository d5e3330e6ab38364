//! Exchanges frames with the Raft peers: handles incoming frames, sends queued messages, and replaces connections that
//! have gone silent. `transport` holds the flow control state.

use alloc::vec::Vec;
use core::mem::take;

use raft::StateRole;

use super::bootstrap::CATCH_UP_RETRY_MS;
use super::node::NodeState;
use super::peers::{Peer, PeerMessage, Peers};
use super::settings::member_name;
use crate::broker::Broker;
use crate::broker::log::{Log, Watermark};
use crate::ids::{ConnId, LinkId, LogPos};
use crate::machine::{Admission, LinkState};
use crate::output::{Output, ServerEvent};
use crate::store::{CacheMiss, ReadResult, Store};
use crate::time::{Instant, Now};
use crate::wire::body::{EmptyQueue, RaftMeta};
use crate::wire::raft_frame::{Origin, RaftEnvelope, RaftPayload};

/// Interval between the `Ping`s that test each connection, in ms.
const PING_INTERVAL_MS: u64 = 1000;
/// Minimum time without a `Pong` after which a connection is replaced, in ms.
const MIN_CONNECTION_TIMEOUT_MS: u64 = 5000;

impl<S: Store> Broker<S> {
    /// Handles a frame from a Raft peer.
    pub(crate) fn on_peer_frame(&mut self, now: Now, conn: ConnId, frame: &[u8]) -> Admission {
        let RaftEnvelope { origin, payload } = match RaftEnvelope::decode(frame) {
            Ok(envelope) => envelope,
            Err(error) => {
                self.reject_envelope(conn, error);
                return Admission::Accepted;
            }
        };
        let Some(node) = &mut self.replication.raft else {
            self.out.push_back(Output::Close { conn });
            return Admission::Accepted;
        };
        if let Some(reason) = node.find_mismatch(&origin) {
            self.reject_peer(conn, origin.id, &reason);
            return Admission::Accepted;
        }
        if let Some(peer) = node.peers.0.get_mut(&origin.id) {
            if peer.client_address != origin.address {
                peer.client_address = origin.address.into();
            }
            // On a slow link, the peer's `Pong` can wait for a long time behind its log data. As long as that data
            // arrives, a missing `Pong` is therefore no sign of a dead connection.
            if payload.has_log_data() {
                (peer.verified_at, peer.last_contact) = (now.mono, now.mono);
            }
        } else if let (RaftPayload::Ping(_), Some(response)) = (&payload, node.not_member_response()) {
            // This node has no connection of its own to a node that is not a member.
            self.out.push_back(Output::SendFrame { conn, frame: node.encode_frame(response) });
        }
        match payload {
            RaftPayload::Fragment { offset, is_last, bytes } => {
                self.on_fragment(now, conn, &origin, offset, is_last, bytes)
            }
            payload => self.on_payload(now, &origin, payload),
        }
    }

    /// Collects a fragment from a peer. After the last fragment, handles the complete message.
    fn on_fragment(
        &mut self,
        now: Now,
        conn: ConnId,
        origin: &Origin<'_>,
        offset: u64,
        is_last: bool,
        bytes: &[u8],
    ) -> Admission {
        let from = origin.id;
        let Some(node) = &mut self.replication.raft else { return Admission::Accepted };
        // On a slow link, heartbeats queue behind the data that is in transit. The arriving data shows just as well that
        // the leader is alive.
        if let Some(raw) = node.raw_mut().filter(|raw| raw.raft.leader_id == from) {
            raw.raft.election_elapsed = 0;
        }
        // Likewise, a catch-up must not time out or repeat its request while the response is arriving.
        if let NodeState::CatchingUp(catch_up) = &mut node.state
            && catch_up.from == from
        {
            (catch_up.last_received_at, catch_up.retry_at) = (now.mono, now.mono.plus_ms(CATCH_UP_RETRY_MS));
        }
        let Some(peer) = node.peers.0.get_mut(&from) else { return Admission::Accepted };
        if !peer.reassembler.push(conn, offset, bytes) || !is_last {
            return Admission::Accepted;
        }
        let complete = take(&mut peer.reassembler);
        let Ok(envelope) = RaftEnvelope::decode(complete.bytes()) else {
            self.reject_peer(conn, 0, "the peer's fragments do not form a valid message");
            return Admission::Accepted;
        };
        let admission = self.on_payload(now, origin, envelope.payload);
        // If the message would block, the driver submits the last fragment again. Keep the earlier ones for that.
        let peer = self.replication.raft.as_mut().and_then(|node| node.peers.0.get_mut(&from));
        if let Some(peer) = peer.filter(|_| admission == Admission::WouldBlock) {
            peer.reassembler = complete;
        }
        admission
    }

    /// Handles a complete message from a peer.
    fn on_payload(&mut self, now: Now, origin: &Origin<'_>, payload: RaftPayload<'_>) -> Admission {
        self.learn_from_leader(origin, &payload);
        let from = origin.id;
        let can_serve = matches!(payload, RaftPayload::Ping(_)) && self.can_serve_clients();
        let Some(node) = &mut self.replication.raft else { return Admission::Accepted };
        match payload {
            RaftPayload::Raft { message, ends, at, log } => return self.step_raft(*message, &ends, at, log),
            RaftPayload::Status(status) => self.on_peer_status(from, status),
            RaftPayload::FetchLog(at) => {
                if let Some(peer) = node.peers.0.get_mut(&from) {
                    (peer.requested_from, peer.loading, peer.snapshot_active_at) = (Some(at), None, now.mono);
                }
            }
            RaftPayload::LogData { at, log } if node.raw().is_some() => self.on_repair_data(from, at, log),
            RaftPayload::LogData { at, log } => return self.on_catch_up_data(now, from, at, log),
            // A halted node does not respond, so that its peers report it as unreachable.
            RaftPayload::Ping(_) if matches!(node.state, NodeState::Halted) => {}
            RaftPayload::Ping(received) => {
                let frame = node.encode_frame(RaftPayload::Pong { received, can_serve, is_current: node.is_current() });
                node.peers.enqueue_control(from, frame);
            }
            RaftPayload::Pong { received, can_serve, is_current } => {
                if let Some(peer) = node.peers.0.get_mut(&from) {
                    (peer.can_serve, peer.is_current) = (can_serve, is_current);
                }
                self.on_pong(now.mono, from, received);
            }
            RaftPayload::NotMember { as_of } => node.on_not_member(as_of),
            RaftPayload::Tables(message) => self.on_table_message(from, message),
            // Fragments do not nest.
            RaftPayload::Fragment { .. } | RaftPayload::Unknown => {}
        }
        Admission::Accepted
    }

    /// Records that peer `from` is reachable and has received this node's data up to the byte count `received`.
    fn on_pong(&mut self, now: Instant, from: u64, received: u64) {
        let Some(node) = &mut self.replication.raft else { return };
        let Some(peer) = node.peers.0.get_mut(&from) else { return };
        (peer.verified_at, peer.last_contact) = (now, now);
        if peer.is_reachable.replace(true) == Some(false) {
            self.out.push_back(Output::Event(ServerEvent::RaftPeerReachable { peer: member_name(from) }));
        }
        if !peer.sender.confirm(received) {
            return;
        }
        peer.snapshot_active_at = now;
        // A peer that is still receiving a large entry counts as active, so that the leader does not step down.
        let leader = node.raw_mut().filter(|raw| raw.raft.state == StateRole::Leader);
        if let Some(progress) = leader.and_then(|raw| raw.raft.mut_prs().get_mut(from)) {
            progress.recent_active = true;
        }
    }

    /// Pings the peers, closes each connection whose `Ping`s get no response, and reports peers that became unreachable.
    /// TCP can take many minutes to detect a connection whose packets are dropped.
    pub(super) fn check_connections(&mut self, now: Instant) {
        let timeout_ms = MIN_CONNECTION_TIMEOUT_MS.max(3 * self.config.raft.election_timeout_ms as u64);
        let Some(node) = self.replication.raft.as_mut().filter(|node| node.ping_at <= now) else { return };
        node.ping_at = now.plus_ms(PING_INTERVAL_MS);
        let ids: Vec<u64> = node.peers.0.keys().copied().collect();
        for id in ids {
            let Some(peer) = node.peers.0.get_mut(&id) else { continue };
            if now.ms_since(peer.last_contact) >= timeout_ms && peer.is_reachable.replace(false) != Some(false) {
                let reason = peer.dial_error.clone().unwrap_or_else(|| "no response".into());
                let (peer, address) = (member_name(id), peer.address.clone());
                self.out.push_back(Output::Event(ServerEvent::RaftPeerUnreachable { peer, address, reason }));
            }
            let LinkState::Up(conn) = peer.state else { continue };
            if now.ms_since(peer.verified_at) >= timeout_ms {
                self.out.push_back(Output::Close { conn });
                node.report_unreachable(id, now);
            } else {
                let ping = peer.sender.ping();
                node.peers.enqueue_control(id, node.encode_frame(ping));
            }
        }
        self.update_exclusion(now);
        self.log_raft_status();
    }

    /// Sends each connected peer its control frames, and as much data as flow control allows.
    pub(crate) fn send_to_peers(&mut self) {
        let Some(node) = &mut self.replication.raft else { return };
        node.compact(self.log.start());
        let fragment_bytes = self.config.raft.fragment_bytes;
        let source = DataSource {
            log: &self.log,
            committed: node.committed.min(self.log.watermark(Watermark::Committed)),
            leader_term: node.raw().filter(|_| node.is_leader()).map(|raw| raw.raft.term),
        };
        let origin = node.identity.origin(&node.meta, node.id, &node.address);
        let encode = |payload: RaftPayload<'_>| RaftEnvelope { origin, payload }.encode();
        let mut missing = Vec::new();
        for peer in node.peers.0.values_mut() {
            let LinkState::Up(conn) = peer.state else { continue };
            let mut send = |frame| self.out.push_back(Output::SendFrame { conn, frame });
            peer.sender.control.drain(..).for_each(&mut send);
            while peer.sender.has_window(fragment_bytes) {
                let frame = match peer.sender.next_fragment(fragment_bytes, encode) {
                    Some(fragment) => Some(fragment),
                    None => match source.next_frame(peer, encode) {
                        Ok(Some(frame)) => peer.sender.start(frame, fragment_bytes),
                        Ok(None) => break,
                        Err(at) => {
                            peer.loading = Some(at);
                            missing.push(at);
                            break;
                        }
                    },
                };
                frame.into_iter().for_each(&mut send);
                if peer.sender.needs_ping(fragment_bytes) {
                    send(encode(peer.sender.ping()));
                }
            }
        }
        for at in missing {
            self.load(CacheMiss::Log { at, len: 0 });
        }
    }

    /// Called when the store has finished loading the log data at `at` and verifying its checksums. Resumes sending to
    /// the Raft peers that were waiting for this data.
    pub(crate) fn on_verified_for_peers(&mut self, at: LogPos) {
        let Some(node) = &mut self.replication.raft else { return };
        let is_missing = self.log.verified_len(at, 1) == 0;
        // A range that retention is deleting is not corrupt, so it needs no repair. The peer will repeat its request.
        let is_corrupt = is_missing && !matches!(self.log.read(at, 1), ReadResult::Trimmed);
        let mut is_needed = false;
        for peer in node.peers.0.values_mut().filter(|peer| peer.loading == Some(at)) {
            peer.loading = None;
            if is_missing {
                // The log data that this peer needs cannot be read, so drop everything queued for the peer. If the data
                // is corrupt, the code below requests an intact copy from another peer.
                peer.queue.clear();
                peer.requested_from = None;
                is_needed = true;
            }
        }
        if is_needed && is_corrupt {
            node.corrupt_record = Some(at);
            self.request_peer_repair();
        }
    }

    /// Handles a newly established connection. Returns `false` if the link is not a Raft peer link.
    pub(crate) fn on_peer_linked(&mut self, link: LinkId, conn: ConnId) -> bool {
        let (Some(id), Some(node)) = (Peers::id_of_link(link), &mut self.replication.raft) else { return false };
        if let Some(peer) = node.peers.0.get_mut(&id) {
            (peer.state, peer.verified_at, peer.dial_error) = (LinkState::Up(conn), self.now.mono, None);
            node.share_keys();
            self.log.retry_lost_records();
        } else {
            self.out.push_back(Output::Close { conn });
        }
        self.probe_peers();
        true
    }

    /// Handles a failed connection attempt. Returns `false` if the link is not a Raft peer link.
    pub(crate) fn on_peer_link_failed(&mut self, now: Now, link: LinkId, reason: &str) -> bool {
        let (Some(id), Some(node)) = (Peers::id_of_link(link), &mut self.replication.raft) else { return false };
        if let Some(peer) = node.peers.0.get_mut(&id) {
            peer.dial_error = Some(reason.into());
        }
        node.report_unreachable(id, now.mono);
        true
    }

    /// Handles a closed connection. Does nothing unless it was a connection to a Raft peer.
    pub(crate) fn on_peer_closed(&mut self, now: Now, conn: ConnId) {
        let Some(node) = &mut self.replication.raft else { return };
        node.peers.0.values_mut().for_each(|peer| peer.reassembler.on_closed(conn));
        if let Some(id) = node.peers.id_of_conn(conn) {
            node.report_unreachable(id, now.mono);
        }
    }
}

/// The state from which the data frames for the peers are built.
struct DataSource<'a, S: Store, A> {
    log: &'a Log<S, A>,
    /// The end of the log range that a peer may copy during a catch-up or a repair.
    committed: LogPos,
    /// The current term if this node is the leader.
    leader_term: Option<u64>,
}

impl<S: Store, A> DataSource<'_, S, A> {
    /// Returns the next data frame for `peer`, or `None` if nothing can be sent yet. The error is a log position that
    /// must be loaded and verified first.
    fn next_frame(
        &self,
        peer: &mut Peer,
        encode: impl FnOnce(RaftPayload<'_>) -> Vec<u8>,
    ) -> Result<Option<Vec<u8>>, LogPos> {
        if peer.loading.is_some() {
            return Ok(None);
        }
        // Drop appends from a term in which this node is no longer the leader. Another leader may have overwritten the
        // log range that they refer to.
        let is_stale = |queued: &mut PeerMessage| matches!(queued, PeerMessage::Append { message, .. } if Some(message.term) != self.leader_term);
        while peer.queue.pop_front_if(is_stale).is_some() {}
        let log = match peer.queue.front() {
            None => return self.requested_chunk(peer, encode),
            Some(PeerMessage::Encoded(_)) => Vec::new(),
            Some(PeerMessage::Append { at, ends, .. }) => {
                let end = ends.last().copied().unwrap_or(*at);
                if end > self.log.watermark(Watermark::Written) {
                    return Ok(None);
                }
                read_range(self.log, *at, end)?
            }
        };
        Ok(peer.queue.pop_front().map(|queued| match queued {
            PeerMessage::Encoded(frame) => frame,
            PeerMessage::Append { message, ends, at } => encode(RaftPayload::Raft { message, ends, at, log: &log }),
        }))
    }

    /// Returns the response to the peer's pending `FetchLog` request, if committed data is available for it.
    fn requested_chunk(
        &self,
        peer: &mut Peer,
        encode: impl FnOnce(RaftPayload<'_>) -> Vec<u8>,
    ) -> Result<Option<Vec<u8>>, LogPos> {
        let start = self.log.start();
        let Some(at) = peer.requested_from.filter(|at| *at < start.max(self.committed)) else { return Ok(None) };
        let bytes = if at < start { encode_empty_queues(self.log) } else { read_chunk(self.log, at, self.committed)? };
        peer.requested_from = None;
        Ok(Some(encode(RaftPayload::LogData { at: at.max(start), log: &bytes })))
    }
}

/// Reads the log range `at..end`. Fails if part of the range must first be loaded from storage and have its checksums
/// verified. The error is the position at which that part starts.
fn read_range<S: Store, A>(log: &Log<S, A>, at: LogPos, end: LogPos) -> Result<Vec<u8>, LogPos> {
    let (mut bytes, mut next) = (Vec::with_capacity((end.0 - at.0) as usize), at);
    while next < end {
        let len = log.verified_len(next, (end.0 - next.0) as usize);
        let Some(ReadResult::Ready(slice)) = (len > 0).then(|| log.read(next, len)) else { return Err(next) };
        bytes.extend_from_slice(slice.as_ref());
        next = next.plus(len as u64);
    }
    Ok(bytes)
}

/// Encodes the next offsets of the queues that retention has emptied. A node that copies the log needs these offsets,
/// because no record of those queues remains in the log.
fn encode_empty_queues<S: Store, A>(log: &Log<S, A>) -> Vec<u8> {
    let queues = log.queues().emptied();
    let empty_queues = queues.map(|(topic, queue, next)| EmptyQueue { topic: topic.into(), queue, next }).collect();
    RaftMeta { empty_queues, ..RaftMeta::default() }.to_file()
}

/// Reads a chunk of the log that starts at `at`, ends at or before `end`, and contains at least one complete record.
fn read_chunk<S: Store, A>(log: &Log<S, A>, at: LogPos, end: LogPos) -> Result<Vec<u8>, LogPos> {
    /// Default chunk size and maximum record size, in bytes.
    const SIZES: (u64, u64) = (1 << 20, 17 << 20);
    let header = read_range(log, at, LogPos(end.0.min(at.0 + 4)))?;
    let size = header.first_chunk().map_or(0, |size| u64::from(u32::from_be_bytes(*size)));
    let segment = log.segment_size();
    let rest = segment - at.0 % segment;
    let len = size.clamp(SIZES.0, SIZES.1).min(rest).min(end.0 - at.0);
    match read_range(log, at, at.plus(len)) {
        // The log from `next` onward has not been checked for corruption yet. The part before it holds at least one
        // whole record, so send only that part.
        Err(next) if size > 0 && next >= at.plus(size) => read_range(log, at, next),
        result => result,
    }
}
