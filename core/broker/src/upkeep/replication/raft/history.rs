//! Supplies the Raft part of the broker's history: leader changes, peers that fail or return, and the group's status.

use raft::StateRole;

use crate::Broker;
use crate::state::history::events::EventKind;
use crate::state::replication::raft::node::NodeState;
use crate::state::replication::raft::peers::Peer;
use crate::upkeep::replication::status::{ReplicaStatus, ReplicationStatus};
use skylark_core::config::raft::member_name;
use skylark_core::prelude::*;
use skylark_core::wire::body::raft_health::{MemberHealth, MemberState};
use skylark_store::Store;

impl Peer {
    /// Returns whether the peer is running, or `None` until it has responded or failed to. A refused connection reveals
    /// a dead process several seconds before the missing heartbeats do.
    fn is_up(&self) -> Option<bool> {
        if self.dial_error.is_some() { Some(false) } else { self.is_reachable }
    }
}

impl<S: Store> Broker<S> {
    /// Adds the changes of the leader and of the peers' liveness since the previous call to the history.
    pub(super) fn record_raft_changes(&mut self) {
        let (Some(node), history) = (&mut self.replication.raft, &mut self.history) else { return };
        for (id, peer) in &mut node.peers.0 {
            // A peer that starts a moment after this node has not failed.
            let is_up = peer.is_up().filter(|_| peer.is_reachable.is_some());
            let Some(is_up) = is_up.filter(|is_up| *is_up != peer.was_up) else { continue };
            peer.was_up = is_up;
            let kind = if is_up { EventKind::ReplicaUp } else { EventKind::ReplicaDown };
            history.events.push(self.now.wall, kind, &member_name(*id), "");
        }
        let Some(leader) = node.leader() else { return };
        if node.is_current() {
            history.record_sync(self.now.mono);
        }
        let term = node.meta.term;
        if history.leader_term.replace(term) != Some(term) {
            history.events.push(self.now.wall, EventKind::Leader, &member_name(leader), &term.to_string());
        }
    }

    /// Returns this node's view of its Raft group, or `None` if the broker is not in a Raft group.
    pub(crate) fn raft_group_status(&self) -> Option<ReplicationStatus> {
        let node = self.replication.raft.as_ref()?;
        let health = self.raft_health()?;
        let own_name = member_name(node.id);
        let is_candidate =
            node.raw().is_some_and(|raw| matches!(raw.raft.state, StateRole::Candidate | StateRole::PreCandidate));
        let status = |member: MemberHealth| {
            let (id, peer) = node.peers.0.iter().find(|(id, _)| member_name(**id) == member.id).unzip();
            // A new leader does not know how much of the log a peer has until the peer acknowledges an entry.
            let has_acked = id.and_then(|id| node.matched(*id)) > Some(0);
            let is_own = member.id == own_name;
            let is_learner = node.meta.members.iter().any(|m| m.is_learner && member_name(m.id) == member.id);
            let is_leader = health.leader.as_ref() == Some(&member.id);
            let address = peer.map(|peer| &peer.client_address).or(is_own.then_some(&node.address));
            ReplicaStatus {
                address: address.filter(|address| !address.is_empty()).cloned(),
                peer_address: Some(member.address),
                role: match () {
                    () if is_leader => "leader",
                    () if is_learner => "learner",
                    () if is_own && is_candidate => "candidate",
                    () => "follower",
                },
                is_up: match peer {
                    Some(peer) => peer.is_up().or((member.state == MemberState::Leader).then_some(true)),
                    None => is_own.then_some(!matches!(node.state, NodeState::Halted)),
                },
                lag_bytes: member.lag_bytes.filter(|_| has_acked).or((is_own && is_leader).then_some(0)),
                // A peer has sent a frame if and only if its client address is known.
                last_contact_ms: member.last_contact_ms.filter(|_| address.is_some_and(|address| !address.is_empty())),
                id: member.id,
            }
        };
        let members = health.members.into_iter().map(status).collect();
        Some(ReplicationStatus {
            mode: "raft",
            now: self.now.wall,
            node_id: Some(own_name),
            term: Some(health.term),
            leader: health.leader,
            members,
        })
    }
}
