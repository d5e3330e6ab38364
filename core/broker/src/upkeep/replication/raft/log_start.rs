//! Gives the nodes of a Raft group one log start (DEL-6).
//!
//! The leader decides each deletion, and followers delete what it has deleted. Disk usage is a reason only if a majority
//! of the voters is short of space. The nodes exchange this state outside the log, because a group with full disks can
//! commit no entry. Such a group can elect no leader either, so its nodes then delete what the majority asks for.

use skylark_core::ids::LogPos;
use skylark_core::prelude::*;
use skylark_core::retention::Reason;
use skylark_store::Store;

use super::context::RaftContext;
use crate::Broker;
use crate::state::log::PlannedDeletion;
use crate::state::raft_frame::{RaftPayload, RetentionNotice};

/// Time for which a notice is valid, in ms. A node repeats its notice every second.
const VALID_MS: u64 = 5000;

impl<S: Store> Broker<S> {
    /// Replaces the deletion that this node's own policy asks for with the one that its Raft group allows.
    pub(crate) fn agree_on_deletion(&mut self, own: PlannedDeletion) -> PlannedDeletion {
        let Some(mut raft) = self.raft() else { return own };
        if core::mem::replace(&mut raft.node.wanted_start, own.for_disk) != own.for_disk {
            raft.send_retention_notice();
        }
        let majority = raft.majority_start();
        if raft.node.is_serving() {
            let disk_reason = if majority <= own.for_disk { own.disk_reason } else { Reason::Forced };
            return PlannedDeletion { for_disk: majority, disk_reason, ..own };
        }
        let (for_disk, disk_reason) = match raft.leader_start() {
            Some(start) => (start, Reason::Leader),
            // Without its tables, a node cannot tell which records to keep.
            None if raft.node.needs_snapshot() && !raft.log.kept().is_empty() => (LogPos(0), own.disk_reason),
            None => (majority.min(own.needed_to_append), own.disk_reason),
        };
        PlannedDeletion { for_age: LogPos(0), for_cap: LogPos(0), for_disk, disk_reason, ..own }
    }
}

impl<S: Store> RaftContext<'_, S> {
    /// Sends this node's notice to its peers, unless the group has never needed a deletion.
    pub(super) fn send_retention_notice(&mut self) {
        let start = self.log.start();
        let wanted = if self.node.wanted_start > start { self.node.wanted_start } else { LogPos(0) };
        if start.max(wanted).0 == 0 && self.notices().all(|(_, notice)| notice.wanted.0 == 0) {
            return;
        }
        let notice = RetentionNotice {
            wanted,
            leader_start: self.node.is_serving().then_some(start),
            kept: self.log.kept().digest(),
        };
        let frame = self.node.encode_frame(RaftPayload::Retention(notice));
        for id in self.node.peers.0.keys().copied().collect::<Vec<_>>() {
            self.node.peers.enqueue_control(id, frame.clone());
        }
    }

    pub(super) fn on_retention_notice(&mut self, from: u64, notice: RetentionNotice) {
        let allowed = |raft: &Self| raft.leader_start().unwrap_or_else(|| raft.majority_start());
        let before = allowed(self).max(self.log.start());
        if let Some(peer) = self.node.peers.0.get_mut(&from) {
            peer.retention = Some((notice, self.now.mono));
        }
        self.mirror.is_stale |= notice.leader_start.is_some() && !self.has_parts_of(notice);
        if allowed(self) > before {
            self.log.rerun_retention();
        }
    }

    fn notices(&self) -> impl Iterator<Item = (u64, RetentionNotice)> {
        self.node.peers.0.iter().filter_map(|(id, peer)| {
            peer.retention.filter(|(_, at)| self.now.mono.ms_since(*at) < VALID_MS).map(|(notice, _)| (*id, notice))
        })
    }

    fn has_parts_of(&self, notice: RetentionNotice) -> bool {
        notice.kept == self.log.kept().digest() && self.log.are_parts_synced() && !self.mirror.is_copying()
    }

    /// Returns the start of the leader's log, as far as this node has the leader's kept records.
    fn leader_start(&self) -> Option<LogPos> {
        let start = |notice: RetentionNotice| {
            notice.leader_start.map(|start| if self.has_parts_of(notice) { start } else { self.mirror.start })
        };
        self.notices().filter_map(|(_, notice)| start(notice)).max()
    }

    /// Returns the highest log start that the disks of a majority of the voters ask for.
    fn majority_start(&self) -> LogPos {
        let voters = || self.node.meta.members.iter().filter(|member| !member.is_learner);
        let all =
            self.notices().map(|(id, notice)| (id, notice.wanted)).chain([(self.node.id, self.node.wanted_start)]);
        let mut wanted: Vec<LogPos> =
            all.filter(|(id, _)| voters().any(|voter| voter.id == *id)).map(|(_, wanted)| wanted).collect();
        skylark_core::sorted::sort(&mut wanted);
        wanted.into_iter().nth_back(voters().count() / 2).unwrap_or_default()
    }
}
