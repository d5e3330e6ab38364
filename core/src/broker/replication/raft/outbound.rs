//! Builds the messages that a Raft node sends to its peers.

use alloc::boxed::Box;
use alloc::vec::Vec;

use raft::eraftpb::{Message, MessageType};

use super::node::RaftNode;
use super::peers::PeerMessage;
use super::storage::RaftStorage;
use crate::wire::body::RaftMeta;
use crate::wire::raft_frame::{NodeStatus, RaftEnvelope, RaftPayload, TableMessage};

impl RaftNode {
    pub(super) fn send(&mut self, mut messages: Vec<Message>) {
        // Raft emits messages in hash order, so sort them for determinism.
        messages.sort_by_key(|message| message.to);
        for message in messages {
            let to = message.to;
            if let Some(peer) = self.peers.0.get_mut(&to).filter(|_| message.msg_type == MessageType::MsgSnapshot) {
                peer.snapshot_active_at = self.tick_at;
                // A catch-up would cost the peer its tables, and this node could not replace them.
                if self.meta.lacks_tables {
                    continue;
                }
            }
            let Some(entries) = self.entries() else { return };
            let queued = if message.entries.is_empty() {
                let is_snapshot = message.msg_type == MessageType::MsgSnapshot;
                let end = entries.end_of(message.snapshot.metadata.index);
                let ends = if is_snapshot { Vec::from([end]) } else { Vec::new() };
                let at = if message.msg_type == MessageType::MsgAppend { entries.end_of(message.index) } else { end };
                let members = || RaftMeta { members: self.meta.members.clone(), ..RaftMeta::default() };
                let membership = if is_snapshot { members().to_file() } else { Vec::new() };
                // An append without entries must stay behind the earlier appends, or the peer would reject it.
                let is_ordered = is_snapshot || message.msg_type == MessageType::MsgAppend;
                let frame =
                    self.encode_frame(RaftPayload::Raft { message: Box::new(message), ends, at, log: &membership });
                if !is_ordered {
                    self.peers.enqueue_control(to, frame);
                    continue;
                }
                PeerMessage::Encoded(frame)
            } else {
                let ends = message.entries.iter().map(|entry| entries.end_of(entry.index)).collect();
                PeerMessage::Append { at: entries.end_of(message.index), ends, message: Box::new(message) }
            };
            self.peers.enqueue(to, queued);
        }
    }

    /// Returns the index of the last entry that peer `id` has acknowledged, or `None` if this node is not the leader.
    pub fn matched(&self, id: u64) -> Option<u64> {
        Some(self.raw().filter(|_| self.is_leader())?.raft.prs().get(id)?.matched)
    }

    /// Sends this node's log keys to all connected peers, ahead of any queued entry.
    pub fn share_keys(&mut self) {
        let keys: Vec<u8> = self.meta.keys.iter().flat_map(|key| key.0).collect();
        let frame = self.encode_frame(RaftPayload::Tables(TableMessage::Keys(&keys)));
        let ids: Vec<u64> = self.peers.0.keys().copied().filter(|_| !keys.is_empty()).collect();
        for id in ids {
            self.peers.enqueue_control(id, frame.clone());
        }
    }

    /// Encodes `payload` in an envelope from this node.
    pub fn encode_frame(&self, payload: RaftPayload<'_>) -> Vec<u8> {
        RaftEnvelope { origin: self.identity.origin(&self.meta, self.id, &self.address), payload }.encode()
    }

    /// Builds the status that this node reports to peer `peer_id`. Pass `is_leader` as `true` only after a majority has
    /// confirmed that this node is the leader.
    pub fn status(&self, peer_id: u64, has_log: bool, is_leader: bool) -> NodeStatus {
        let mut members = self.meta.members.clone();
        // If the peer's removal is proposed but not yet committed, omit it from the member list. The peer then waits to
        // be added again, instead of rejoining only to be removed. A two-node group still lists the peer, because it
        // needs the peer for a quorum.
        if members.len() > 2 && self.entries().is_some_and(|entries| entries.has_pending_removal(peer_id)) {
            members.retain(|member| member.id != peer_id);
        }
        NodeStatus {
            is_new: self.is_new(),
            has_log,
            is_leader,
            term: self.meta.term,
            last_entry: self.entries().map_or((0, 0), RaftStorage::last_term_index),
            group_id: self.meta.group_id,
            members,
        }
    }
}
