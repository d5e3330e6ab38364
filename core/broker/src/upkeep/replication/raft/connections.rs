//! Maintains the connections to the Raft peers: sends queued messages, and replaces connections that have gone silent.
//! `transport` holds the flow control state, and `inbound` handles incoming frames.

use raft::StateRole;

use super::context::RaftContext;
use crate::Broker;
use crate::state::log::{Log, Watermark};
use crate::state::raft_frame::{RaftEnvelope, RaftPayload};
use crate::state::replication::raft::peers::{Peer, PeerMessage, Peers};
use skylark_core::config::raft::member_name;
use skylark_core::ids::{ConnId, LinkId, LogPos};
use skylark_core::machine::LinkState;
use skylark_core::output::{Output, ServerEvent};
use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::record::FILLER_MAGIC;
use skylark_core::time::Now;
use skylark_store::commit_log::FILLER_LEN;
use skylark_store::{CacheMiss, ReadResult, Store};

/// Interval between the `Ping`s that test each connection, in ms.
const PING_INTERVAL_MS: u64 = 1000;
/// Minimum time without a `Pong` after which a connection is replaced, in ms.
const MIN_CONNECTION_TIMEOUT_MS: u64 = 5000;

impl<S: Store> RaftContext<'_, S> {
    /// Records that peer `from` is reachable and has received this node's data up to the byte count `received`.
    pub(super) fn on_pong(&mut self, from: u64, received: u64) {
        let node = &mut *self.node;
        let now = self.now.mono;
        let Some(peer) = node.peers.0.get_mut(&from) else { return };
        peer.verified_at = now;
        peer.last_contact = now;
        if peer.is_reachable.replace(true) == Some(false) {
            self.out.push_back(Output::Event(ServerEvent::RaftPeerReachable { peer: member_name(from) }));
        }
        if !peer.sender.confirm(received) {
            return;
        }
        // A peer that is still receiving a large entry counts as active, so that the leader does not step down.
        let leader = node.raw_mut().filter(|raw| raw.raft.state == StateRole::Leader);
        if let Some(progress) = leader.and_then(|raw| raw.raft.mut_prs().get_mut(from)) {
            progress.recent_active = true;
        }
    }

    /// Pings the peers, closes each connection whose `Ping`s get no response, and reports peers that became unreachable.
    /// TCP can take many minutes to detect a connection whose packets are dropped. Returns `false` if no check is due.
    pub(super) fn check_connections(&mut self) -> bool {
        let timeout_ms = MIN_CONNECTION_TIMEOUT_MS.max(3 * self.config.raft.election_timeout_ms as u64);
        let node = &mut *self.node;
        let now = self.now.mono;
        if node.ping_at > now {
            return false;
        }
        node.ping_at = now.plus_ms(PING_INTERVAL_MS);
        let ids: Vec<u64> = node.peers.0.keys().copied().collect();
        for id in ids {
            let Some(peer) = node.peers.0.get_mut(&id) else { continue };
            if now.ms_since(peer.last_contact) >= timeout_ms && peer.is_reachable.replace(false) != Some(false) {
                peer.committed = None;
                let reason = peer.dial_error.clone().unwrap_or_else(|| "no response".into());
                let address = peer.address.clone();
                let peer = member_name(id);
                self.out.push_back(Output::Event(ServerEvent::RaftPeerUnreachable { peer, address, reason }));
            }
            let LinkState::Up(conn) = peer.state else { continue };
            if now.ms_since(peer.verified_at) >= timeout_ms && !planted(Bug::NoReconnect) {
                self.out.push_back(Output::Close { conn });
                node.report_unreachable(id, now);
            } else {
                let ping = peer.sender.ping();
                node.peers.enqueue_control(id, node.encode_frame(ping));
            }
        }
        node.meta.keeps_records = true;
        self.send_retention_notice();
        self.update_exclusion(now);
        true
    }

    /// Sends each connected peer its control frames, and as much data as flow control allows.
    pub(super) fn send_queued(&mut self) {
        let node = &mut *self.node;
        node.compact(self.log.start());
        let fragment_bytes = self.config.raft.fragment_bytes;
        let source = DataSource {
            log: &*self.log,
            committed: node.committed.min(self.log.watermark(Watermark::Committed)),
            leader_term: node.raw().filter(|_| node.is_leader()).map(|raw| raw.raft.term),
        };
        let origin = node.identity.origin(&node.meta, node.id, &node.address);
        let encode = |payload: RaftPayload<'_>| RaftEnvelope { origin, payload }.encode();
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
                            node.missing.push(CacheMiss::Log { at, len: 0 });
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
    }
}

impl<S: Store> Broker<S> {
    /// Called when the store has finished loading the log data at `at` and verifying its checksums. Resumes sending to
    /// the Raft peers that were waiting for this data.
    pub(crate) fn on_verified_for_peers(&mut self, at: LogPos) {
        let Some(node) = &mut self.replication.raft else { return };
        let is_missing = self.log.verified_len(at, 1) == 0;
        // A range that retention is deleting is not corrupt, so it needs no repair. The peer will repeat its request.
        let is_corrupt = is_missing && !matches!(self.log.store().read(at, 1), ReadResult::Trimmed);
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
        let (Some(id), Some(mut raft)) = (Peers::id_of_link(link), self.raft()) else { return false };
        if let Some(peer) = raft.node.peers.0.get_mut(&id) {
            peer.state = LinkState::Up(conn);
            peer.verified_at = raft.now.mono;
            peer.dial_error = None;
            raft.node.share_keys();
            raft.log.retry_lost_records();
        } else {
            raft.out.push_back(Output::Close { conn });
        }
        raft.probe_peers();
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
                read_unpadded(self.log, *at, end)?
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
        let bytes = if at < start { self.log.encode_empty_queues() } else { read_chunk(self.log, at, self.committed)? };
        peer.requested_from = None;
        Ok(Some(encode(RaftPayload::LogData { at: at.max(start), log: &bytes })))
    }
}

/// Reads the log range `at..end`. Fails if part of the range must first be loaded from storage and have its checksums
/// verified. The error is the position at which that part starts.
fn read_range<S: Store, A>(log: &Log<S, A>, at: LogPos, end: LogPos) -> Result<Vec<u8>, LogPos> {
    let mut bytes = Vec::with_capacity((end.0 - at.0) as usize);
    let mut next = at;
    while next < end {
        let len = log.verified_len(next, (end.0 - next.0) as usize);
        let Some(ReadResult::Ready(slice)) = (len > 0).then(|| log.read_local(next, len)) else { return Err(next) };
        bytes.extend_from_slice(slice.as_ref());
        next = next.plus(len as u64);
    }
    Ok(bytes)
}

/// Like [`read_range`], but omits the padding after each filler.
fn read_unpadded<S: Store, A>(log: &Log<S, A>, mut at: LogPos, end: LogPos) -> Result<Vec<u8>, LogPos> {
    let mut bytes = Vec::new();
    let mut next = at;
    while log.segment_end(at) < end {
        let header = read_range(log, next, next.plus(FILLER_LEN))?;
        if header.ends_with(&FILLER_MAGIC.to_be_bytes()) {
            bytes.extend(read_range(log, at, next.plus(FILLER_LEN))?);
            at = log.segment_end(at);
            next = at;
        } else {
            let size = header.first_chunk().map_or(0, |size| u32::from_be_bytes(*size));
            next = Some(next.plus(size.into())).filter(|after| next < *after && *after < end).ok_or(next)?;
        }
    }
    let rest = read_range(log, at, end)?;
    Ok(if bytes.is_empty() { rest } else { [bytes, rest].concat() })
}

/// Reads a chunk of the log that starts at `at`, ends at or before `end`, and contains at least one complete record.
fn read_chunk<S: Store, A>(log: &Log<S, A>, at: LogPos, end: LogPos) -> Result<Vec<u8>, LogPos> {
    /// Default chunk size and maximum record size, in bytes.
    const SIZES: (u64, u64) = (1 << 20, 17 << 20);
    let header = read_range(log, at, end.min(at.plus(FILLER_LEN)))?;
    if header.get(4..) == Some(&FILLER_MAGIC.to_be_bytes()) {
        // The peer does not store the padding.
        return Ok(header);
    }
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
