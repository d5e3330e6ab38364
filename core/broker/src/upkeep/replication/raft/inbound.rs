//! Checks the frames that arrive from Raft peers, joins their fragments, and routes each message to its handler.

use core::mem::take;

use super::bootstrap::CATCH_UP_RETRY_MS;
use crate::Broker;
use crate::state::raft_frame::{Origin, RaftEnvelope, RaftPayload};
use crate::state::replication::raft::node::NodeState;
use skylark_core::catalog::HAS_CATALOG;
use skylark_core::ids::ConnId;
use skylark_core::machine::Admission;
use skylark_core::output::Output;
use skylark_core::time::Now;
use skylark_core::wire::body::RaftMeta;
use skylark_store::Store;

const RECOVERED_WITHOUT: &str = "`skylark peers recover` has continued the Raft group without this node; keep this store \
                                 if it has messages that you need, and restart the node with an empty directory";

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
        if HAS_CATALOG && RaftMeta::is_successor(node.meta.group_id, origin.group_id, node.id) {
            // Former members could elect a leader among themselves, and acknowledge messages that this group never gets.
            let frame = node.encode_frame(RaftPayload::NotMember { as_of: (0, 0) });
            self.out.push_back(Output::SendFrame { conn, frame });
            return Admission::Accepted;
        }
        if HAS_CATALOG && RaftMeta::is_successor(origin.group_id, node.meta.group_id, origin.id) {
            self.raft().into_iter().for_each(|mut raft| raft.halt(RECOVERED_WITHOUT));
            return Admission::Accepted;
        }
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
                peer.verified_at = now.mono;
                peer.last_contact = now.mono;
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
        let Some(peer) = node.peers.0.get_mut(&from) else { return Admission::Accepted };
        let is_added = peer.reassembler.push(conn, offset, bytes);
        // Likewise, a catch-up must not time out, or repeat its request while the response is arriving. Other messages
        // do not postpone the request, because a list of kept records can arrive every second.
        if let NodeState::CatchingUp(catch_up) = &mut node.state
            && catch_up.from == from
        {
            catch_up.last_received_at = now.mono;
            let partial = RaftEnvelope::decode(peer.reassembler.bytes());
            if partial.is_ok_and(|envelope| matches!(envelope.payload, RaftPayload::LogData { .. })) {
                catch_up.retry_at = now.mono.plus_ms(CATCH_UP_RETRY_MS);
            }
        }
        if !is_added || !is_last {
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
        let from = origin.id;
        let can_serve = matches!(payload, RaftPayload::Ping(_)) && self.can_serve_clients();
        let is_out_of_space = self.log.is_out_of_space();
        let Some(mut raft) = self.raft() else { return Admission::Accepted };
        raft.learn_from_leader(origin, &payload);
        let node = &mut *raft.node;
        match payload {
            RaftPayload::Raft { message, ends, at, log } => return raft.step_raft(*message, &ends, at, log),
            RaftPayload::Status(status) => raft.on_peer_status(from, status),
            RaftPayload::FetchLog(at) => {
                if let Some(peer) = node.peers.0.get_mut(&from) {
                    peer.requested_from = Some(at);
                    peer.loading = None;
                    peer.snapshot_active_at = now.mono;
                }
            }
            RaftPayload::LogData { at, log } if node.raw().is_some() => self.on_repair_data(from, at, log),
            RaftPayload::LogData { at, log } => return raft.on_catch_up_data(from, at, log),
            // A halted node does not respond, so that its peers report it as unreachable.
            RaftPayload::Ping(_) if matches!(node.state, NodeState::Halted) => {}
            RaftPayload::Ping(received) => {
                let is_current = node.is_current();
                let committed = node.committed;
                let frame = node.encode_frame(RaftPayload::Pong {
                    received,
                    can_serve,
                    is_out_of_space,
                    is_current,
                    committed,
                });
                node.peers.enqueue_control(from, frame);
            }
            RaftPayload::Pong { received, can_serve, is_out_of_space, is_current, committed } => {
                if let Some(peer) = node.peers.0.get_mut(&from) {
                    peer.can_serve = can_serve;
                    peer.is_current = is_current;
                    peer.committed = Some(committed);
                    peer.is_out_of_space = is_out_of_space;
                }
                raft.on_pong(from, received);
            }
            RaftPayload::NotMember { as_of } => node.on_not_member(as_of),
            RaftPayload::Tables(message) => self.on_table_message(from, message),
            RaftPayload::Parts(message) => self.on_peer_parts(from, message),
            RaftPayload::Retention(notice) => raft.on_retention_notice(from, notice),
            // Fragments do not nest.
            RaftPayload::Fragment { .. } | RaftPayload::Unknown => {}
        }
        Admission::Accepted
    }
}
