//! Detects that a node has lost committed entries, for example because its log files were deleted or zeroed.
//!
//! About once a second, a node copies the term and index of its latest committed entry to `replica.json`, as
//! `min_vote_entry`. If the node later restarts with a shorter log, it neither starts an election nor votes for a
//! candidate that lacks that entry. This never blocks a valid leader, because every valid leader has all committed
//! entries. The loss of entries that were committed within the last second goes undetected.

use super::context::RaftContext;
use super::storage::RaftStorage;
use crate::output::{Output, ServerEvent};
use crate::store::table_writer::Version;
use crate::store::{Store, Table};
use crate::time::Instant;
use crate::wire::raft_frame::RaftPayload;

/// Minimum interval between two writes of the commit index to `replica.json`, in ms.
const RECORD_INTERVAL_MS: u64 = 1000;

impl<S: Store> RaftContext<'_, S> {
    /// Schedules a write of the latest committed entry to `replica.json`, if one is due.
    pub(super) fn record_commit(&mut self, now: Instant) {
        let (writer, node) = (&mut *self.writer, &mut *self.node);
        let is_saved = writer.saved_version(Table::Replica) == writer.version(Table::Replica);
        // A node without peers could never get lost entries back, so it must remain able to lead without them.
        if now < node.record_commit_at || !is_saved || node.peers.0.is_empty() {
            return;
        }
        let committed = |entries: &RaftStorage| Some((entries.get(entries.commit_index)?.term, entries.commit_index));
        if let Some(entry) = node.entries().and_then(committed).filter(|entry| *entry > node.meta.min_vote_entry) {
            (node.meta.min_vote_entry, node.record_commit_at) = (entry, now.plus_ms(RECORD_INTERVAL_MS));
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
        let (last, required) = (node.entries().map(RaftStorage::last_term_index), node.meta.min_vote_entry);
        if let Some((_, last)) = last.filter(|last| *last < required) {
            self.out.push_back(Output::Event(ServerEvent::RaftLogIncomplete { last, required: required.1 }));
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
