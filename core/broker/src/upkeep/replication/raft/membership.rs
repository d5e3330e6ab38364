//! Raft membership changes, which the leader makes one at a time.
//!
//! A new member joins as a learner and becomes a voter once it has caught up. A member is added by
//! `skylark admin addMember`, or automatically if it starts without a log and is listed in the leader's `dLegerPeers`.
//! Only `skylark admin removeMember` removes a member.

use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2};
use skylark_core::config::raft::{member_name, parse_member, parse_members};
use skylark_core::ids::Call;
use skylark_core::prelude::*;
use skylark_core::wire::body::RaftMember;
use skylark_core::wire::body::broker_stats::SlaveStatus;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_store::Store;

use super::context::RaftContext;
use crate::state::replication::raft::node::RaftNode;
use crate::state::replication::raft::peers::Peer;
use crate::state::replication::raft::storage::ENTRY_MARKER_BYTES;
use crate::{Broker, HandlerResult};

/// Maximum lag, in entries, at which a node counts as caught up. A learner within this lag is promoted to voter.
const MAX_LAG_ENTRIES: u64 = 64;

impl<S: Store> RaftContext<'_, S> {
    /// Proposes the next automatic membership change, if this node is the leader and a change is due.
    pub(super) fn reconcile_members(&mut self) {
        if self.log.check_capacity(ENTRY_MARKER_BYTES).is_ok()
            && self.node.is_serving()
            && let Some(change) = self.node.next_change(&self.config.raft.members)
        {
            self.node.propose_change(change);
        }
    }
}

impl<S: Store> Broker<S> {
    /// Handles a request to add a member. Responds once the change is committed, after which the new node can be
    /// started.
    pub(crate) fn add_member(&mut self, call: Call, text: &str) -> HandlerResult<S::LogSlice> {
        let node = self.require_leader()?;
        let parsed = parse_members(text);
        let Ok([(id, address)]) = parsed.as_deref() else {
            let text = text.escape_debug();
            return refuse(format!("invalid member [{text}]: expected one ID-HOST:PORT, such as n3-10.0.0.6:40911"));
        };
        let conflicts = |existing: &&RaftMember| existing.id == *id || existing.address == *address;
        if let Some(existing) = node.meta.members.iter().find(conflicts) {
            let name = member_name(existing.id);
            let at = &existing.address;
            return refuse(format!(
                "the Raft group already has member {name} at {at}; choose a different id and address"
            ));
        }
        self.propose_member_change(call, ConfChangeType::AddLearnerNode, *id, address)
    }

    /// Handles a request to remove a member. Responds once the change is committed.
    pub(crate) fn remove_member(&mut self, call: Call, name: &str) -> HandlerResult<S::LogSlice> {
        let node = self.require_leader()?;
        let members = &node.meta.members;
        let Some(id) = parse_member(name).ok().filter(|id| members.iter().any(|member| member.id == *id)) else {
            let names: Vec<String> = members.iter().map(|member| member_name(member.id)).collect();
            return refuse(format!(
                "the Raft group has no member [{}]; its members are {}",
                name.escape_debug(),
                names.join(", ")
            ));
        };
        if id == node.id {
            return refuse(format!(
                "cannot remove {name} because it is the leader; stop it, then send the request to the new leader"
            ));
        }
        if let Some(missing) = node.voter_blocking_removal(id) {
            let missing = member_name(missing);
            return refuse(format!(
                "removing {name} would leave the Raft group without a quorum, because {missing} is unreachable or lagging; wait until {missing} is running and has caught up, or remove {missing} first"
            ));
        }
        self.propose_member_change(call, ConfChangeType::RemoveNode, id, "")
    }

    /// Returns this broker's Raft node. Returns an error response unless this broker is the Raft leader and is ready to
    /// serve clients.
    fn require_leader(&self) -> Result<&RaftNode, Refusal> {
        let Some(node) = &self.replication.raft else {
            return refuse("this broker is not in a Raft group".into());
        };
        if !node.is_serving() {
            let Some(leader) = node.leader().and_then(|id| node.peers.0.get(&id)) else {
                return refuse("the Raft group has no leader; start a majority of its nodes, then retry".into());
            };
            let leader = &leader.client_address;
            return refuse(format!("this broker is not the Raft leader; send the request to the leader [{leader}]"));
        }
        Ok(node)
    }

    /// Proposes a membership change to Raft. The caller's request gets its response once the change is committed.
    fn propose_member_change(
        &mut self,
        call: Call,
        kind: ConfChangeType,
        id: u64,
        address: &str,
    ) -> HandlerResult<S::LogSlice> {
        let busy = |reason: &'static str| Err(Refusal::new(Code::SYSTEM_BUSY, reason));
        let has_capacity = self.log.check_capacity(ENTRY_MARKER_BYTES).is_ok();
        let Some(node) = &mut self.replication.raft else { return Ok(None) };
        if node.pending_change.is_some() || node.raw().is_none_or(|raw| raw.raft.has_pending_conf()) {
            return busy("another membership change is in progress; retry the request");
        }
        if !has_capacity {
            return busy("the log has no space for the membership change; free disk space");
        }
        let change = conf_change(kind, id, address);
        node.pending_change = change.changes.first().map(|change| (call, change.clone()));
        node.propose_change(change);
        self.advance();
        Ok(None)
    }

    /// Completes the pending membership request once its change is applied or this node is no longer the leader.
    pub(crate) fn finish_member_change(&mut self) {
        let Some(node) = &mut self.replication.raft else { return };
        let members = &node.meta.members;
        let is_serving = node.is_serving();
        let is_done = |change: &ConfChangeSingle| {
            let is_member = members.iter().any(|member| member.id == change.node_id);
            is_member == (change.change_type != ConfChangeType::RemoveNode)
        };
        let Some((call, change)) = node.pending_change.take_if(|(_, change)| is_done(change) || !is_serving) else {
            return;
        };
        let result = if is_done(&change) {
            Ok(Some(Reply::Done))
        } else {
            refuse("the Raft leader changed; retry the request on the new leader".into())
        };
        self.finish(call, result);
    }

    /// Returns the ID and Raft address of each current member. Empty until this node has joined its group.
    #[must_use]
    pub fn raft_members(&self) -> Vec<(u64, String)> {
        let members = self.replication.raft.iter().flat_map(|node| &node.meta.members);
        members.map(|member| (member.id, member.address.clone())).collect()
    }

    /// Returns the ID of this node's Raft group, or 0 if it has none.
    #[must_use]
    pub fn raft_group_id(&self) -> u64 {
        self.replication.raft.as_ref().map_or(0, |node| node.meta.group_id)
    }

    /// Returns whether this Raft node is the leader, or follows one.
    #[must_use]
    pub fn has_raft_leader(&self) -> bool {
        self.replication.raft.as_ref().is_some_and(|node| node.leader().is_some())
    }

    /// Returns this node's ID if it has the data to continue alone after the loss of its group's majority.
    pub fn check_can_found_group(&self) -> Result<u64, &'static str> {
        let node = self.replication.raft.as_ref().ok_or("this broker is not in a Raft group")?;
        if self.awaits_users() || node.meta.members.iter().all(|member| member.id != node.id) {
            Err("this node has never had all of the group's data; restore a backup with `skylark restore`")
        } else {
            Ok(node.id)
        }
    }

    /// Returns the replication progress of each peer. Empty unless this node is the leader.
    pub(crate) fn peer_status(&self) -> Vec<SlaveStatus> {
        let end = self.log.end();
        let Some(node) = &self.replication.raft else { return Vec::new() };
        let status = |(id, peer): (&u64, &Peer)| {
            let matched = node.entries()?.end_of(node.matched(*id)?).0;
            Some(SlaveStatus {
                address: peer.address.clone(),
                acked_offset: matched as i64,
                next: matched as i64,
                in_sync: peer.is_reachable != Some(false)
                    && (peer.is_current || matched == end.0)
                    && end.0.saturating_sub(matched) < self.log.padded_lag(end, self.config.max_gap),
            })
        };
        node.peers.0.iter().filter_map(status).collect()
    }
}

impl RaftNode {
    /// Checks that a majority of the remaining voters would be available after the node `removed` is removed. Returns
    /// `None` if so, and otherwise one of the unavailable voters.
    fn voter_blocking_removal(&self, removed: u64) -> Option<u64> {
        let raw = self.raw()?;
        let is_available = |id: &u64| {
            let is_caught_up = |matched| matched + MAX_LAG_ENTRIES >= raw.raft.raft_log.last_index();
            *id == self.id
                || self.peers.is_up(*id)
                    && raw.raft.prs().get(*id).is_some_and(|progress| is_caught_up(progress.matched))
        };
        let voters = self.meta.members.iter().filter(|member| !member.is_learner && member.id != removed);
        let (available, missing): (Vec<u64>, Vec<u64>) = voters.map(|member| member.id).partition(is_available);
        missing.first().copied().filter(|_| available.len() <= missing.len())
    }

    fn next_change(&self, configured: &[(u64, String)]) -> Option<ConfChangeV2> {
        let raw = self.raw().filter(|raw| !raw.raft.has_pending_conf())?;
        if let Some(proposal) = self.group_id_proposal() {
            return Some(proposal);
        }
        let members = &self.meta.members;
        let is_member = |id: u64| members.iter().any(|member| member.id == id);
        let is_caught_up = |id: u64| {
            let progress = raw.raft.prs().get(id);
            // Also require at least one replicated entry. Otherwise an empty learner would count as caught up while the
            // log is shorter than `MAX_LAG_ENTRIES`.
            progress.is_some_and(|progress| {
                progress.recent_active
                    && progress.matched > 0
                    && progress.matched + MAX_LAG_ENTRIES >= raw.raft.raft_log.last_index()
            })
        };
        if let Some(ready) = members.iter().find(|member| member.is_learner && is_caught_up(member.id)) {
            return Some(conf_change(ConfChangeType::AddNode, ready.id, &ready.address));
        }
        let (id, address) = configured.iter().find(|(id, _)| !is_member(*id) && self.joining_peer == Some(*id))?;
        Some(conf_change(ConfChangeType::AddLearnerNode, *id, address))
    }
}

fn refuse<T>(reason: String) -> Result<T, Refusal> {
    Err(Refusal::new(Code::SYSTEM_ERROR, reason))
}

fn conf_change(kind: ConfChangeType, id: u64, address: &str) -> ConfChangeV2 {
    let single = ConfChangeSingle { change_type: kind, node_id: id };
    ConfChangeV2 { changes: Vec::from([single]), context: address.as_bytes().into(), ..ConfChangeV2::default() }
}
