//! Bootstraps a Raft group on a log that contains the entries of an earlier group, such as a restored backup.
//!
//! The new group keeps the inherited entries, and applies the metadata changes of those after the checkpoint. It must
//! not apply their membership changes, on any node or after any restart. Terms are therefore divided into
//! *generations*: the new group starts at the first term of the next generation, and a node applies a membership change
//! only if the entry belongs to the generation of the node's current term.

use raft::eraftpb::Entry;

use super::context::RaftContext;
use crate::state::log::Watermark;
use skylark_core::ids::LogPos;
use skylark_core::record::raft_marker::RAFT_TOPIC;
use skylark_core::wire::types::GENERATION_TERMS;
use skylark_store::{Store, Table};

impl<S: Store> RaftContext<'_, S> {
    /// Starts the next generation if this node is bootstrapping a group on an inherited log. Returns `false` while Raft
    /// must wait for that. `entries_end` is the end of the recovered entries, and `last_term` is the term of the last
    /// entry in the log.
    ///
    /// The generation starts with an entry marker at the end of the log. Without the marker, Raft would truncate the
    /// messages after the last inherited entry, such as those that a standalone broker has stored. The node saves the
    /// new term only after the marker is flushed, so a crash merely repeats these steps.
    pub(super) fn close_inherited_log(&mut self, entries_end: LogPos, last_term: u64) -> bool {
        let topic = self.log.topic(RAFT_TOPIC);
        let end = self.log.end();
        let node = &mut *self.node;
        let is_first_node = node.meta.term == 0 && node.peers.0.is_empty();
        if !is_first_node || self.log.queues().next_offset(topic, 0) == 0 {
            return true;
        }
        // No leader has the first term of a generation, so only this function writes a marker with such a term.
        let is_closed = last_term.is_multiple_of(GENERATION_TERMS)
            && self.log.undispatched(topic).last().is_some_and(|(_, unit)| unit.end() == end);
        if !is_closed {
            let term = (last_term / GENERATION_TERMS + 1) * GENERATION_TERMS;
            // If the log has no space yet, the next call tries again.
            if let Some(marker) = self.append_entry_marker(&Entry { term, ..Entry::default() }, entries_end) {
                self.log.request_flush(marker.end);
            }
            return false;
        }
        if entries_end < end {
            self.halt(
                "cannot bootstrap the Raft group: the end of the log is corrupt; restore an intact backup, or run this store without Raft",
            );
            return false;
        }
        if self.log.watermark(Watermark::Flushed) < end {
            return false;
        }
        node.meta.term = last_term;
        self.writer.mark_changed(Table::Replica);
        true
    }
}
