//! Summarizes the health of a Raft group as one node sees it, for `haStatus`, metrics, the readiness check and the log.

use skylark_core::config::raft::member_name;
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::wire::body::RaftMember;
use skylark_core::wire::body::raft_health::{MemberHealth, MemberState, RaftHealth};
use skylark_store::Store;

use crate::Broker;
use crate::state::replication::raft::node::LoggedStatus;
use crate::state::replication::raft::node::{NodeState, RaftNode};

impl RaftNode {
    /// Returns whether this node runs Raft with a complete log, so that it can help to form a quorum.
    pub(super) fn is_current(&self) -> bool {
        self.raw().is_some() && !self.is_lagging()
    }

    fn state_of(&self, member: &RaftMember, is_behind: bool) -> MemberState {
        let (is_reachable, is_current) = match self.peers.0.get(&member.id) {
            // On a slow link, the leader's first response to a ping waits behind its log data.
            Some(peer) => (peer.is_reachable.unwrap_or(self.leader() == Some(member.id)), peer.is_current),
            None => (!matches!(self.state, NodeState::Halted), self.is_current()),
        };
        match () {
            () if !is_reachable => MemberState::Unreachable,
            () if self.leader() == Some(member.id) => MemberState::Leader,
            () if member.is_learner => MemberState::Learner,
            () if is_current && !is_behind => MemberState::Follower,
            () => MemberState::Recovering,
        }
    }
}

impl<S: Store> Broker<S> {
    /// Returns this node's view of its Raft group, or `None` if the broker is not in a Raft group.
    pub fn raft_health(&self) -> Option<RaftHealth> {
        let node = self.replication.raft.as_ref()?;
        let configured: Vec<RaftMember> = self.config.raft.members.iter().map(RaftMember::from).collect();
        let members = if node.is_new() { &configured } else { &node.meta.members };
        let health = |member: &RaftMember| {
            let peer = node.peers.0.get(&member.id);
            let acked = peer.and(node.matched(member.id)).zip(node.entries());
            let lag_bytes = acked.map(|(index, entries)| self.log.end().0.saturating_sub(entries.end_of(index).0));
            MemberHealth {
                id: member_name(member.id),
                address: member.address.clone(),
                state: node.state_of(
                    member,
                    match peer {
                        Some(peer) => peer.is_out_of_space || lag_bytes >= Some(self.max_raft_lag()),
                        None => self.log.is_out_of_space() || self.trails_leader(node),
                    },
                ),
                last_contact_ms: peer.map(|peer| self.now.mono.ms_since(peer.last_contact)),
                lag_bytes,
                is_learner: member.is_learner,
            }
        };
        let quorum = members.iter().filter(|member| !member.is_learner).count() / 2 + 1;
        let members: Vec<MemberHealth> = members.iter().map(health).collect();
        let is_available = |member: &&MemberHealth| matches!(member.state, MemberState::Leader | MemberState::Follower);
        Some(RaftHealth {
            term: node.meta.term,
            leader: node.leader().map(member_name),
            tolerated_failures: members.iter().filter(is_available).count().saturating_sub(quorum) as u64,
            members,
        })
    }

    /// Logs the group's health if the leader or the state of a member has changed. Waits until each peer has either
    /// responded or timed out.
    pub(super) fn log_raft_status(&mut self) {
        let (Some(health), Some(node)) = (self.raft_health(), &mut self.replication.raft) else { return };
        let status = Some(LoggedStatus {
            leader: health.leader.clone().map(|leader| (leader, health.term)),
            states: health.members.iter().map(|member| (member.id.clone(), member.state)).collect(),
        });
        if node.logged_status == status || node.peers.0.values().any(|peer| peer.is_reachable.is_none()) {
            return;
        }
        node.logged_status = status;
        self.out.push_back(Output::Event(ServerEvent::RaftStatus {
            is_degraded: health.members.iter().any(|member| member.state == MemberState::Unreachable),
            members: health.members.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "),
            leader: health.leader,
            term: health.term,
            tolerated_failures: health.tolerated_failures,
        }));
    }
}
