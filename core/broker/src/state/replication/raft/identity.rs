//! The identity of a Raft node and of its group, and the member list.

use super::node::RaftNode;
use crate::state::raft_frame::Origin;
use raft::eraftpb::ConfChangeV2;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_core::wire::body::RaftMember;
use skylark_core::wire::body::RaftMeta;

/// The state with which a node decides who belongs to its Raft group.
#[derive(Debug, Default)]
pub struct Identity {
    pub broker_name: String,
    pub segment_size: u64,
    /// The ID that this node proposes if its group has none. Never 0.
    pub candidate_id: u64,
    /// The group that a restore has taken this node out of, or 0.
    pub former_id: u64,
    /// The recent reasons for rejecting a connection, each with the peer's id (0 if unknown) and its latest time.
    pub rejections: OrdMap<String, (u64, Instant)>,
    /// Whether a leader has reported that this node is not a member, and no leader has contacted the node since.
    pub is_removed: bool,
    /// Why this node must not serve clients, if it does not belong to its group.
    pub exclusion: Option<&'static str>,
}

impl Identity {
    pub fn new(seed: u64) -> Self {
        // Scramble the seed, because the ID is public and the broker derives other values from the seed.
        Self { candidate_id: (seed ^ (seed >> 31)).wrapping_mul(0xBF58_476D_1CE4_E5B9).max(1), ..Self::default() }
    }

    /// Returns the origin of the frames that node `id` sends.
    pub fn origin<'a>(&'a self, meta: &'a RaftMeta, id: u64, address: &'a str) -> Origin<'a> {
        let broker_name = &*self.broker_name;
        let segment_size = self.segment_size;
        Origin { id, group: &meta.group, group_id: meta.group_id, broker_name, segment_size, address }
    }
}

impl RaftNode {
    /// Rebuilds the member list from Raft's current configuration. `changes` are the membership changes that were just
    /// applied, and supply the addresses of new members. Returns `false` if `changes` is empty or the node is not
    /// running.
    pub fn apply_member_changes(&mut self, changes: &[ConfChangeV2]) -> bool {
        let Some(state) = self.entries().map(|entries| entries.state.conf_state.clone()) else { return false };
        if changes.is_empty() {
            return false;
        }
        self.apply_group_id(changes);
        let address = |id: u64| {
            let proposed = changes.iter().rev().find(|change| change.changes.iter().any(|single| single.node_id == id));
            let proposed =
                proposed.and_then(|change| core::str::from_utf8(&change.context).ok()).filter(|text| !text.is_empty());
            let existing = self.meta.members.iter().find(|member| member.id == id).map(|member| &*member.address);
            proposed.or(existing).unwrap_or_default().into()
        };
        let to_members = |ids: &[u64], is_learner| -> Vec<RaftMember> {
            ids.iter().map(|id| RaftMember { id: *id, is_learner, address: address(*id) }).collect()
        };
        let mut members = to_members(&state.voters, false);
        members.extend(to_members(&state.learners, true));
        skylark_core::sorted::sort_by(&mut members, |a, b| a.id.cmp(&b.id));
        self.peers.set(&members, self.id, self.tick_at);
        self.meta.members = members;
        self.joining_peer = None;
        true
    }

    /// Takes the group's ID from the first of the committed `changes` that proposes one, unless the node has an ID.
    pub fn apply_group_id(&mut self, changes: &[ConfChangeV2]) {
        let mut proposals = changes.iter().filter(|change| change.changes.iter().any(|single| single.node_id == 0));
        let id = proposals.find_map(|change| change.context.first_chunk());
        if let Some(id) = id.filter(|_| self.meta.group_id == 0) {
            self.meta.group_id = u64::from_be_bytes(*id);
        }
    }
}
