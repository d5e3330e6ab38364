//! Keeps a node that has lost log entries from electing a leader that lacks them (DEL-6).
//!
//! A node has lost entries if its store reports a lost tail, or if its log ends before `min_vote_entry`, to which the
//! node copies its latest committed entry about once a second. Neither tells which entries the node has acknowledged.
//! Like an empty node, it therefore votes only after it has learned the last entry of a confirmed leader, or of every
//! other node. It still knows its term and its vote, so it can follow a leader in the meantime.

use super::context::RaftContext;
use crate::state::raft_frame::{NodeStatus, RaftPayload};
use crate::state::replication::raft::node::LogCheck;
use crate::state::replication::raft::storage::RaftStorage;
use skylark_core::backend::table_writer::Version;
use skylark_core::ordered::OrdMap;
use skylark_core::output::{Output, ServerEvent};
use skylark_core::time::Instant;
use skylark_store::{Store, Table};

/// Minimum interval between two writes of the commit index to `replica.json`, in ms.
const RECORD_INTERVAL_MS: u64 = 1000;
/// The same in a browser. The log and `replica.json` share one transactional database there, whose header records the
/// end of the log, so recovery reports a lost tail as corrupt.
const BROWSER_RECORD_INTERVAL_MS: u64 = 30_000;

impl<S: Store> RaftContext<'_, S> {
    /// Checks for lost entries. `newest` is the term and index of the last entry in the recovered log.
    pub(super) fn check_log(&mut self, newest: (u64, u64)) {
        let node = &mut *self.node;
        let LogCheck::Pending { has_lost_tail } = node.log_check else { return };
        node.log_check = LogCheck::Done(OrdMap::new());
        // A node that is joining or catching up has a minimum entry that it has never stored.
        let lacks_entries = newest < node.meta.min_vote_entry && !node.meta.lacks_tables;
        let end = self.log.end();
        let is_end_corrupt =
            self.log.corrupt_ranges().last().is_some_and(|corrupt| corrupt.end() == end) && self.log.visible() < end;
        if (has_lost_tail || lacks_entries || is_end_corrupt) && !node.is_new() && !node.peers.0.is_empty() {
            node.meta.has_lost_log = true;
            self.writer.mark_changed(Table::Replica);
        }
    }

    /// Collects the status of a peer. Lets this node vote again once the responses cover every entry that it may have
    /// helped to commit.
    pub(super) fn learn_lost_entries(&mut self, from: u64, status: NodeStatus) {
        let node = &mut *self.node;
        let LogCheck::Done(statuses) = &mut node.log_check else { return };
        let from_leader = status.is_leader.then_some(status.last_entry);
        statuses.insert(from, status);
        let Some(newest) = statuses.values().max_by_key(|status| status.last_entry) else { return };
        // The lost entries may have added members that this node does not know. It must ask them too.
        let members = [&node.meta.members[..], &newest.members].concat();
        node.peers.set(&members, node.id, self.now.mono);
        let from_all = node.peers.0.keys().all(|id| statuses.contains_key(id)).then_some(newest.last_entry);
        if let Some(entry) = from_leader.or(from_all) {
            node.meta.min_vote_entry = entry.max(node.meta.min_vote_entry);
            node.meta.has_lost_log = false;
            self.writer.mark_changed(Table::Replica);
        }
    }

    /// Schedules a write of the latest committed entry to `replica.json`, if one is due.
    pub(super) fn record_commit(&mut self, now: Instant) {
        let writer = &mut *self.writer;
        let node = &mut *self.node;
        let is_saved = writer.saved_version(Table::Replica) == writer.version(Table::Replica);
        // A node without peers could never get lost entries back, so it must remain able to lead without them.
        if now < node.record_commit_at || !is_saved || node.peers.0.is_empty() {
            return;
        }
        let committed = |entries: &RaftStorage| Some((entries.get(entries.commit_index)?.term, entries.commit_index));
        if let Some(entry) = node.entries().and_then(committed).filter(|entry| *entry > node.meta.min_vote_entry) {
            let interval = if self.config.in_browser { BROWSER_RECORD_INTERVAL_MS } else { RECORD_INTERVAL_MS };
            node.meta.min_vote_entry = entry;
            node.record_commit_at = now.plus_ms(interval);
            writer.mark_changed(Table::Replica);
            node.commit_record_version = Some(writer.version(Table::Replica));
        }
    }

    /// Returns the version of `replica.json` that must be saved before Raft messages are sent or entries count as
    /// committed. A version that only records the commit index is left out, so that sends never wait for that write.
    pub(super) fn required_meta_version(&self) -> Version {
        let version = self.writer.version(Table::Replica);
        version - Version::from(self.node.commit_record_version == Some(version))
    }

    /// Reports to the operator if the recovered log lacks entries that the Raft group is known to have had.
    pub(super) fn report_missing_entries(&mut self) {
        let node = &*self.node;
        let last = node.entries().map(RaftStorage::last_term_index);
        let required = node.meta.min_vote_entry;
        if let Some((_, last)) = last.filter(|last| *last < required || node.meta.has_lost_log) {
            self.out
                .push_back(Output::Event(ServerEvent::RaftLogIncomplete { last, required: required.1.max(last + 1) }));
        }
    }

    /// Sends this node's status to the leader `to` if its heartbeat carries a commit index beyond the local log. The
    /// leader then assumes that this node has entries which it has lost, and would otherwise never send them again.
    pub(super) fn correct_leader_progress(&mut self, to: u64, commit: u64) {
        let node = &mut *self.node;
        if node.entries().is_some_and(|entries| entries.last() < commit) {
            let status = node.status(to, true, false);
            node.peers.enqueue_control(to, node.encode_frame(RaftPayload::Status(status)));
        }
    }
}
