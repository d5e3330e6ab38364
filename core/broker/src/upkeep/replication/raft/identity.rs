//! Keeps nodes that do not belong to a Raft group out of it: nodes with another group's store, nodes with mismatched
//! settings, and removed members.
//!
//! Each group has a random ID, which every node saves in `replica.json` and sends in every frame. The nodes agree on the
//! ID through Raft. A leader that has no ID proposes one as a membership change that changes no member, and the first
//! such entry to commit decides. A node that missed the entry takes the ID from its leader. A node that founds a group
//! alone needs no agreement and picks the ID at once.
//!
//! Invariants:
//! - A node uses an ID only after it is decided, so a failed election or a crash cannot leave a group with two IDs.
//! - A node never changes its ID, and drops every frame that carries a different one.

use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, MessageType};
use skylark_core::catalog::HAS_CATALOG;
use skylark_core::config::raft::member_name;
use skylark_core::ids::ConnId;
use skylark_core::output::Output;
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_store::{Store, Table};

use super::context::RaftContext;
use crate::Broker;
use crate::state::raft_frame::{EnvelopeError, MAX_VERSION, MIN_VERSION, Origin, RaftPayload};
use crate::state::replication::raft::node::{NodeState, RaftNode};

/// Time for which a node remembers that it rejected a peer, in ms. A rejected peer reconnects about once a second.
const REJECTION_MEMORY_MS: u64 = 10_000;
/// Maximum number of remembered rejections. Further rejections are not logged.
const MAX_REJECTIONS: usize = 64;

const REMOVED: &str = "this node was removed from its Raft group and does not serve clients; stop it, or add it again \
                       with addMember and restart it with an empty store directory";
const MISMATCHED: &str = "this node does not serve clients, because its store or settings do not match those of most \
                          nodes in dLegerPeers; see the rejected Raft connections in the broker's log";

impl RaftNode {
    /// Returns why the sender of a frame cannot be in this node's Raft group, or `None` if it can.
    pub(super) fn find_mismatch(&self, peer: &Origin<'_>) -> Option<String> {
        let own = self.identity.origin(&self.meta, self.id, &self.address);
        let name = || member_name(peer.id);
        if peer.group != own.group {
            let name = name();
            let theirs = peer.group.escape_debug();
            let ours = own.group;
            Some(format!("{name} is in Raft group {theirs}, but this broker is in {ours}; check dLegerGroup"))
        } else if HAS_CATALOG && peer.group_id != 0 && peer.group_id == self.identity.former_id {
            Some(format!("{} still has the store from before a restore; repeat `skylark restore`", name()))
        } else if peer.group_id != own.group_id && peer.group_id != 0 && own.group_id != 0 {
            Some(format!(
                "the store of {} belongs to another Raft group: its group ID is {:016x}, but this broker's is {:016x}; \
                 check dLegerPeers, and restart the node that has the wrong store with its own store directory or an \
                 empty one",
                name(),
                peer.group_id,
                own.group_id
            ))
        } else if peer.broker_name != own.broker_name {
            let name = name();
            let theirs = peer.broker_name.escape_debug();
            let ours = own.broker_name;
            Some(format!("{name} has brokerName={theirs}, but this broker has {ours}; use the same value on all nodes"))
        } else if peer.segment_size != own.segment_size {
            let name = name();
            let theirs = peer.segment_size;
            let ours = own.segment_size;
            Some(format!(
                "{name} has mappedFileSizeCommitLog={theirs}, but this broker has {ours}; restart the node that differs \
                 from the group with the group's value and an empty store directory"
            ))
        } else {
            None
        }
    }

    /// Returns the change that proposes an ID for the group, unless the group has one.
    pub(super) fn group_id_proposal(&self) -> Option<ConfChangeV2> {
        (self.meta.group_id == 0).then(|| ConfChangeV2 {
            // Raft ignores a change of node 0.
            changes: [ConfChangeSingle { change_type: ConfChangeType::AddNode, node_id: 0 }].into(),
            context: self.identity.candidate_id.to_be_bytes().into(),
            ..ConfChangeV2::default()
        })
    }

    /// Returns the response to a `Ping` from a node that is not a member. Only a serving leader responds, because other
    /// nodes may have an outdated member list.
    pub(super) fn not_member_response(&self) -> Option<RaftPayload<'static>> {
        let entries = self.entries().filter(|_| self.is_serving())?;
        Some(RaftPayload::NotMember { as_of: (entries.get(entries.commit_index)?.term, entries.commit_index) })
    }

    /// Handles a leader's report that this node was not a member as of the entry `as_of`. Ignores a report that may
    /// predate the entry that added this node.
    pub(super) fn on_not_member(&mut self, as_of: (u64, u64)) {
        let last = self.entries().map(|entries| entries.last_term_index().max(self.meta.min_vote_entry));
        self.identity.is_removed |= last.is_some_and(|last| last <= as_of);
    }
}

impl<S: Store> RaftContext<'_, S> {
    /// If the frame comes from this node's leader, takes the group's ID from it, connects to it, and notes that this node is a member.
    pub(super) fn learn_from_leader(&mut self, origin: &Origin<'_>, payload: &RaftPayload<'_>) {
        let node = &mut *self.node;
        let is_from_leader = match (&node.state, payload) {
            (NodeState::Running(raw), RaftPayload::Raft { message, .. }) => {
                let kinds = [MessageType::MsgAppend, MessageType::MsgHeartbeat, MessageType::MsgSnapshot];
                kinds.contains(&message.msg_type) && message.term >= raw.raft.term
            }
            (NodeState::CatchingUp(catch_up), _) => catch_up.from == origin.id,
            _ => false,
        };
        if is_from_leader {
            node.identity.is_removed = false;
            // A leader that joined during this node's absence needs a response before it sends the entry that added it.
            if !node.peers.0.contains_key(&origin.id)
                && let Some(leader) = self.config.raft.members.iter().find(|(id, _)| *id == origin.id)
            {
                let members = [&node.meta.members[..], &[leader.into()]].concat();
                node.peers.set(&members, node.id, self.now.mono);
            }
            if node.meta.group_id == 0 && origin.group_id != 0 {
                node.meta.group_id = origin.group_id;
                self.writer.mark_changed(Table::Replica);
            }
        }
    }

    /// Decides whether this node belongs to its group, and logs when it stops belonging.
    pub(super) fn update_exclusion(&mut self, now: Instant) {
        let node = &mut *self.node;
        let configured = &self.config.raft.members;
        let identity = &mut node.identity;
        identity.rejections.retain(|_, (_, at)| now.ms_since(*at) < REJECTION_MEMORY_MS);
        // A peer counts only if the real member with its id is silent. Otherwise, another group that dials this node by
        // mistake could take it out of service.
        let is_mismatched = |id: u64| {
            identity.rejections.values().any(|(rejected, _)| *rejected == id)
                && node.peers.0.get(&id).is_none_or(|peer| peer.is_reachable == Some(false))
        };
        let mismatched = configured.iter().filter(|(id, _)| *id != node.id && is_mismatched(*id)).count();
        let exclusion =
            if identity.is_removed { Some(REMOVED) } else { (mismatched > configured.len() / 2).then_some(MISMATCHED) };
        let previous = core::mem::replace(&mut identity.exclusion, exclusion);
        if let Some(reason) = exclusion.filter(|_| previous != exclusion) {
            self.report_error(reason);
        }
    }
}

impl<S: Store> Broker<S> {
    /// Closes a connection on which an undecodable frame arrived.
    pub(super) fn reject_envelope(&mut self, conn: ConnId, error: EnvelopeError) {
        let reason = match error {
            EnvelopeError::Malformed => "the peer sent a malformed frame".into(),
            EnvelopeError::Incompatible { min, max } => format!(
                "the peer speaks versions {min} to {max} of the Raft protocol, but this broker speaks {MIN_VERSION} to \
                 {MAX_VERSION}; stop all nodes, then start the same Skylark release on each"
            ),
        };
        self.reject_peer(conn, 0, &reason);
    }

    /// Closes a connection from peer `id`, and logs the reason unless the peer was recently rejected for it.
    pub(super) fn reject_peer(&mut self, conn: ConnId, id: u64, reason: &str) {
        self.out.push_back(Output::Close { conn });
        let reason = format!("rejected Raft connection from {}: {reason}", self.peer(conn).ip());
        let Some(mut raft) = self.raft() else { return };
        let rejections = &mut raft.node.identity.rejections;
        let has_capacity = rejections.len() < MAX_REJECTIONS || rejections.contains_key(&reason);
        if has_capacity && rejections.insert(reason.clone(), (id, raft.now.mono)).is_none() {
            raft.report_error(&reason);
        }
    }
}
