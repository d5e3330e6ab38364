//! Summarizes the health of a Raft group as one node sees it, for `haStatus`, metrics, the readiness check and the log.

use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::node::{NodeState, RaftNode};
use crate::Broker;
use skylark_core::config::raft::member_name;
use skylark_core::ids::LogPos;
use skylark_core::output::{Output, ServerEvent};
use skylark_core::wire::body::RaftMember;
use skylark_core::wire::body::raft_health::{MemberHealth, MemberState, RaftHealth};
use skylark_store::Store;

/// A follower that is this far behind would stall the group's sends if the quorum came to depend on it.
const MAX_LAG_BYTES: u64 = 16 << 20;

/// The parts of a group's health whose change is logged.
#[derive(Debug, PartialEq, Eq)]
pub struct LoggedStatus {
    /// The leader and its term.
    leader: Option<(String, u64)>,
    states: Vec<(String, MemberState)>,
}

impl RaftNode {
    /// Returns whether this node runs Raft with a complete log, so that it can help to form a quorum.
    pub(super) fn is_current(&self) -> bool {
        self.raw().is_some() && !self.is_lagging()
    }

    fn state_of(&self, member: &RaftMember, is_far_behind: bool) -> MemberState {
        let (is_reachable, is_current) = match self.peers.0.get(&member.id) {
            // On a slow link, the leader's first response to a ping waits behind its log data.
            Some(peer) => (peer.is_reachable.unwrap_or(self.leader() == Some(member.id)), peer.is_current),
            None => (!matches!(self.state, NodeState::Halted), self.is_current()),
        };
        match () {
            () if !is_reachable => MemberState::Unreachable,
            () if self.leader() == Some(member.id) => MemberState::Leader,
            () if member.is_learner => MemberState::Learner,
            () if is_current && !is_far_behind => MemberState::Follower,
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
                    if peer.is_some() { lag_bytes >= Some(self.max_raft_lag()) } else { self.trails_leader(node) },
                ),
                last_contact_ms: peer.map(|peer| self.now.mono.ms_since(peer.last_contact)),
                lag_bytes,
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

    fn max_raft_lag(&self) -> u64 {
        self.config.max_gap.min(MAX_LAG_BYTES)
    }

    /// Returns whether this node follows a leader and is not known to be close to its commit position.
    fn trails_leader(&self, node: &RaftNode) -> bool {
        let is_close = |committed: LogPos| committed.0.saturating_sub(node.committed.0) < self.max_raft_lag();
        node.leader().and_then(|id| node.peers.0.get(&id)).is_some_and(|leader| !leader.committed.is_some_and(is_close))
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

    /// Returns why this Raft node is not ready for clients, or `None` if it is ready or not in a Raft group.
    pub(crate) fn raft_unready_reason(&self) -> Option<&'static str> {
        let node = self.replication.raft.as_ref()?;
        match node.state {
            _ if self.raft_exclusion().is_some() => self.raft_exclusion(),
            NodeState::Halted => Some("this node has stopped participating in its Raft group; see the broker's log"),
            NodeState::Bootstrapping(_) => Some("this node is waiting for its peers in order to join the Raft group"),
            NodeState::CatchingUp(_) => Some("this node is catching up with the Raft leader"),
            _ if node.meta.has_lost_log => Some(
                "this node has lost part of its log, and waits for a Raft leader or for all other nodes; start them",
            ),
            _ if node.leader().is_none() => Some("this node knows of no Raft leader"),
            _ if node.is_leader() && node.meta.lacks_tables => {
                Some("this node is waiting for a peer that has the tables")
            }
            _ if node.is_lagging() && !node.is_leader() || self.trails_leader(node) => {
                Some("this node is catching up with the Raft leader")
            }
            _ => None,
        }
    }
}
