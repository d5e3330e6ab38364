//! Classifies traffic for the Lab's network diagram: messages, replication, route queries, registrations and votes.

use std::collections::BTreeSet;

use raft::eraftpb::{Message, MessageType};
use skylark_broker::raft_frame::{RaftEnvelope, RaftPayload};
use skylark_core::ids::ConnId;
use skylark_core::session::Incoming;
use skylark_core::wire::codes::Code;
use skylark_core::wire::combined;
use skylark_core::wire::ha::ReplicationFrame;
use skylark_core::wire::request::{ProducerRequest, Request};

use super::Socket;
use crate::node::Role;
use crate::world::World;

impl World {
    /// Returns all pairs of connected nodes, with the lower node id first.
    pub fn connected_pairs(&self) -> BTreeSet<(usize, usize)> {
        let pair = |socket: &Socket| {
            let other = self.sockets.get(&socket.peer)?.node;
            Some((socket.node.min(other), socket.node.max(other)))
        };
        self.sockets.values().filter_map(|socket| pair(socket)).collect()
    }

    /// Records a frame that `node` received from the socket `from`.
    pub(super) fn record_traffic(&self, from: ConnId, node: usize, incoming: &Incoming<'_>) {
        if !self.trace.is_buffered() {
            return;
        }
        let Some(from) = self.sockets.get(&from).map(|socket| socket.node) else { return };
        let is_consumer = matches!(self.nodes[node].role, Role::Consumer { .. } | Role::PopConsumer { .. });
        let traffic = match incoming {
            Incoming::Request(_, request) => match request {
                Request::Send(send) if self.bridge_on(from).is_some() => {
                    Some(("bridge", if send.batch { count_records(send.body) } else { 1 }))
                }
                Request::Send(_) => Some(("send", 1)),
                Request::Producer(ProducerRequest::Combined { sends }) => {
                    Some(("send", combined::sends(sends.0).count() as _)).filter(|(_, count)| *count > 0)
                }
                Request::SendBack { .. } => Some(("back", 1)),
                Request::Route { .. } => Some(("route", 1)),
                Request::RegisterBroker(_) => Some(("register", 1)),
                _ => None,
            },
            Incoming::Response(_, response) if is_consumer && response.code == Code::SUCCESS => {
                response.pull_receipt().ok().map(|pulled| ("deliver", count_records(pulled.records)))
            }
            Incoming::Response(_, response) if self.bridge_on(node).is_some() && response.code == Code::SUCCESS => {
                response.pull_receipt().ok().map(|pulled| ("fetch", count_records(pulled.records)))
            }
            Incoming::Replication(ReplicationFrame::LogData { bytes, .. }) => Some(("copy", count_records(bytes))),
            Incoming::Replication(ReplicationFrame::Raft(envelope)) => {
                match RaftEnvelope::decode(envelope).ok().map(|envelope| envelope.payload) {
                    Some(RaftPayload::Raft { log, .. } | RaftPayload::LogData { log, .. }) if !log.is_empty() => {
                        Some(("copy", count_records(log)))
                    }
                    // The records of a fragmented message are not counted, so the message is shown as one record.
                    Some(RaftPayload::Fragment { is_last: true, .. }) => Some(("copy", 1)),
                    Some(RaftPayload::Raft { message, .. }) => {
                        self.record_election_event((from, node), &message);
                        classify_raft_message(&message).map(|kind| (kind, 1))
                    }
                    _ => None,
                }
            }
            _ => None,
        };
        if let Some((kind, count)) = traffic.filter(|(_, count)| *count > 0) {
            self.trace.record_traffic(self.time, (from, node), kind, count);
        }
    }

    /// Records a vote request or a granted vote as a node event. Pre-votes are omitted, because a node without a quorum
    /// repeats them indefinitely.
    fn record_election_event(&self, (from, to): (usize, usize), message: &Message) {
        match message.msg_type {
            MessageType::MsgRequestVote => self.trace.record_event(self.time, "campaigns", from, message.term),
            MessageType::MsgRequestVoteResponse if !message.reject => {
                self.trace.record_event(self.time, "votes", from, to as u64);
            }
            _ => {}
        }
    }
}

/// Returns the kind of traffic for a Raft message that carries no log data, or `None` if the diagram omits it.
fn classify_raft_message(message: &Message) -> Option<&'static str> {
    match message.msg_type {
        MessageType::MsgHeartbeat => Some("heartbeat"),
        MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => Some("vote"),
        MessageType::MsgRequestVoteResponse | MessageType::MsgRequestPreVoteResponse if !message.reject => {
            Some("grant")
        }
        _ => None,
    }
}

/// Counts the length-prefixed records in `bytes`. The last record may be incomplete.
fn count_records(mut bytes: &[u8]) -> u64 {
    let mut count = 0;
    while let Some(size) = bytes.first_chunk().map(|size| u32::from_be_bytes(*size) as usize).filter(|size| *size > 0) {
        count += 1;
        bytes = bytes.get(size..).unwrap_or_default();
    }
    count
}
