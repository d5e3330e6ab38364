//! The Raft `Ready` loop. The CommitLog is the Raft log, and each Raft entry is a sequence of records in it.
//!
//! After each batch of requests, the leader appends a record called an entry marker (see `metadata`). The
//! marker groups the records since the previous marker into one Raft entry. Followers store the same bytes at the same
//! positions.
//!
//! A node's copy of an entry counts toward the quorum once the node has flushed it. When the entry commits, the broker
//! acknowledges its messages and makes them visible to consumers. A node truncates an uncommitted entry if another
//! leader replaces it.
//!
//! Invariants:
//! - While the log has no space for an entry, the broker passes no tick or message to Raft, because either can make
//!   Raft append an entry.
//! - This node truncates an entry that it has acknowledged only where the leader's log differs from it.

use core::ops::Range;

use raft::eraftpb::{Entry, EntryType, Message, MessageType};

use super::context::RaftContext;
use crate::state::log::{AppendError, ReplicaAppendError, Watermark};
use crate::state::raft_frame::RaftPayload;
use crate::state::replication::raft::node::{LOST_COMMITS, NodeState, ReadyOutcome};
use crate::state::replication::raft::storage::ENTRY_MARKER_BYTES;
use crate::state::replication::raft::storage::{EntryMeta, RaftStorage};
use skylark_core::ids::LogPos;
use skylark_core::machine::Admission;
use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::record::properties::SystemProperties;
use skylark_core::record::raft_marker::{EntryMarker, EntryPayload, RAFT_TOPIC};
use skylark_core::record::{FILLER_MAGIC, NewRecord};
use skylark_store::commit_log::FILLER_LEN;
use skylark_store::{Store, Table};

impl<S: Store> RaftContext<'_, S> {
    /// Handles one Raft `Ready`. Returns the newly committed entries with table changes, or `None` if there was no `Ready` or
    /// the node halted.
    pub(super) fn handle_ready(&mut self) -> Option<Vec<Entry>> {
        self.node.on_persisted(self.log.watermark(Watermark::Flushed), self.writer.saved_version(Table::Replica));
        let (entries, changed) = self.node.ready()?;
        if changed {
            self.writer.mark_changed(Table::Replica);
        }
        for entry in entries {
            let staged = self.node.staged.pop_front();
            let Some(meta) = staged.or_else(|| self.append_entry_marker(&entry, self.node.entries()?.end())) else {
                self.halt("failed to append a Raft entry to the local log");
                return None;
            };
            self.node.push(meta);
        }
        let meta_version = self.required_meta_version();
        let node = &mut *self.node;
        let ReadyOutcome { flush_to, members_changed, changes, confirmed } = node.advance(meta_version, changed);
        // Each peer in `confirmed` was waiting for a quorum to confirm this node as leader, and the quorum has now done
        // so. Respond to these peers only if this node is still the leader.
        let is_leader = node.is_leader();
        for peer_id in confirmed.into_iter().filter(|_| is_leader) {
            let frame = node.encode_frame(RaftPayload::Status(node.status(peer_id, true, true)));
            node.peers.enqueue_control(peer_id, frame);
        }
        if members_changed {
            self.writer.mark_changed(Table::Replica);
        }
        self.log.request_flush(flush_to);
        Some(changes)
    }

    /// Appends a marker record to the commit log to mark the end of the Raft entry `entry`, which begins at `start`.
    /// Returns `None` if the append fails.
    pub(super) fn append_entry_marker(&mut self, entry: &Entry, start: LogPos) -> Option<EntryMeta> {
        let payload = match entry.entry_type {
            EntryType::EntryNormal if entry.data.is_empty() => EntryPayload::None,
            EntryType::EntryNormal => EntryPayload::Metadata(&entry.data),
            _ => EntryPayload::ConfChange(&entry.data),
        };
        let marker = EntryMarker { term: entry.term, start, payload };
        let body = marker.encode();
        let host = self.config.host;
        let now = self.now.wall;
        let record = NewRecord { body: &body, ..NewRecord::internal(RAFT_TOPIC, host, now) };
        let topic = self.log.topic(RAFT_TOPIC);
        let len = record.size().ok()?;
        let appended =
            self.log.append((topic, 0), &mut [(record, marker.tag(), &SystemProperties::parse(""))], len).ok()?;
        Some(EntryMeta::new(entry, appended.end))
    }

    /// Truncates any records that follow the last complete Raft entry in the log, unless this node is the leader. Those
    /// records belong to no entry, so they were never committed.
    pub(super) fn truncate_uncommitted_tail(&mut self) {
        if self.node.is_leader() {
            return;
        }
        self.node.staged.clear();
        if let Some(end) = self.node.entries().map(RaftStorage::end)
            && end < self.log.end()
        {
            self.log.truncate(end);
        }
    }

    /// Advances the log's committed position to match Raft, which makes the newly committed messages visible to consumers.
    pub(super) fn advance_commit(&mut self) {
        let node = &mut *self.node;
        let is_planted = planted(Bug::AckBeforeMajority) && node.is_serving();
        let committed = if is_planted { self.log.watermark(Watermark::Flushed) } else { node.committed };
        if committed > self.log.watermark(Watermark::Committed) {
            self.log.advance_watermark(Watermark::Committed, committed);
        }
    }

    /// Appends the entries of a Raft message to the local log, then passes the message to Raft. `log` holds the entries
    /// as commit log bytes, starting at log position `at`. `ends` holds the end position of each entry.
    pub(super) fn step_raft(&mut self, message: Message, ends: &[LogPos], at: LogPos, log: &[u8]) -> Admission {
        let node = &mut *self.node;
        // Raft may append an entry of its own while it handles the message. Each entry ends with a marker record in the
        // commit log, so first make sure that the log has space for one.
        match self.log.check_capacity(ENTRY_MARKER_BYTES) {
            Ok(()) => {}
            Err(AppendError::Preallocating) => return Admission::WouldBlock,
            Err(_) => return Admission::Accepted,
        }
        let Some(raw) = node.raw() else {
            return if matches!(node.state, NodeState::Recovering) {
                Admission::WouldBlock
            } else {
                Admission::Accepted
            };
        };
        let entries = raw.store();
        let is_current = message.term >= raw.raft.term;
        match message.msg_type {
            MessageType::MsgHeartbeat if is_current => self.correct_leader_progress(message.from, message.commit),
            MessageType::MsgSnapshot if is_current => {
                let snapshot = &message.snapshot.metadata;
                let has_entry = entries.get(snapshot.index).is_some_and(|meta| meta.term == snapshot.term);
                if !has_entry && snapshot.index > entries.commit_index {
                    return self.start_catch_up(message, ends.first().copied().unwrap_or_default(), log);
                }
            }
            // A catch-up can bring entries from a later term than this node's own.
            MessageType::MsgAppend
                if is_current
                    && message.term >= node.meta.min_vote_entry.0
                    && contradicts_commit(entries, &message, at, ends) =>
            {
                self.node.has_lost_commits = true;
                self.halt(LOST_COMMITS);
                return Admission::Accepted;
            }
            MessageType::MsgAppend if is_current && message.index >= raw.raft.raft_log.committed => {
                let previous = entries.get(message.index).filter(|meta| meta.term == message.log_term);
                let is_new = |entry: &&Entry| entries.get(entry.index).is_none_or(|meta| meta.term != entry.term);
                let start = previous.map(|meta| meta.end);
                if let Some((start, first)) = start.zip(message.entries.iter().find(is_new)) {
                    if start != at {
                        return self.start_catch_up(message, at, &[]);
                    }
                    let first_new = (first.index - message.index - 1) as usize;
                    let from = entries.end_of(first.index - 1);
                    if first.index <= entries.last() {
                        // The conflicting local entry came from another leader and was never committed.
                        return self.truncate_conflicting_entries(from);
                    }
                    match self.append_leader_entries(from, at, *ends.last().unwrap_or(&at), log) {
                        Ok(()) => {}
                        Err(admission) => return admission,
                    }
                    let new = message.entries[first_new..].iter().zip(&ends[first_new..]);
                    let staged = new.map(|(entry, end)| EntryMeta::new(entry, *end)).collect();
                    self.node.staged = staged;
                }
            }
            _ => {}
        }
        self.node.step(message);
        Admission::Accepted
    }

    /// Truncates the log at `from` to remove Raft entries that conflict with the leader's. The node then reloads its
    /// remaining entries from the log. Halts Raft if the truncation would remove committed data.
    fn truncate_conflicting_entries(&mut self, from: LogPos) -> Admission {
        if !self.log.truncate(from) {
            self.halt(
                "the local log conflicts with committed data of the Raft group; restart with an empty store directory",
            );
            return Admission::Accepted;
        }
        self.node.state = NodeState::Recovering;
        Admission::WouldBlock
    }

    /// Appends the leader's log range `from..to`. The bytes in `log` start at position `at`.
    fn append_leader_entries(&mut self, from: LogPos, at: LogPos, to: LogPos, log: &[u8]) -> Result<(), Admission> {
        if self.log.end() != from {
            self.log.truncate(from);
            return Err(Admission::WouldBlock);
        }
        let segment = self.log.segment_size();
        let pieces = || split_by_segment(at..to, log, segment);
        // A truncation would undo the preallocation beyond a long padding, so wait for that before the first append.
        for ((start, piece), (next, rest)) in pieces().zip(pieces().skip(1)).filter(|(_, (next, _))| *next > from) {
            let end = start.plus(piece.len() as u64);
            if end < next {
                let filler = LogPos(end.0.saturating_sub(FILLER_LEN));
                self.log.check_capacity_after_filler(filler, rest.len()).map_err(|error| match error {
                    AppendError::Preallocating => Admission::WouldBlock,
                    _ => Admission::Accepted,
                })?;
                break;
            }
        }
        while self.log.end() < to {
            let end = self.log.end();
            let piece = pieces().take_while(|(start, _)| *start <= end).last();
            let rest = piece.and_then(|(start, piece)| piece.get((end.0 - start.0) as usize..)).unwrap_or_default();
            let admission = match self.log.append_replicated(self.config, rest) {
                _ if self.log.end() > end => continue,
                Err(ReplicaAppendError::Append(AppendError::Preallocating)) => Admission::WouldBlock,
                Ok(_) | Err(ReplicaAppendError::Diverged | ReplicaAppendError::Append(AppendError::TooLong(_))) => {
                    self.report_error("cannot append the leader's data to the local log: the data is invalid, or the two logs have diverged");
                    Admission::Accepted
                }
                Err(_) => Admission::Accepted,
            };
            self.log.truncate(from);
            return Err(admission);
        }
        Ok(())
    }
}

/// Splits the bytes of the log range `range` into those of each segment, with their positions. They may lack the padding.
fn split_by_segment(range: Range<LogPos>, mut bytes: &[u8], segment: u64) -> impl Iterator<Item = (LogPos, &[u8])> {
    let mut at = range.start;
    let is_padded = range.start.plus(bytes.len() as u64) >= range.end;
    core::iter::from_fn(move || {
        let rest = segment - at.0 % segment;
        let len = if is_padded || at.plus(rest) >= range.end { rest as usize } else { len_with_filler(bytes) };
        let piece = bytes.split_off(..len.min(bytes.len())).filter(|piece| !piece.is_empty())?;
        let start = at;
        at = at.plus(rest);
        Some((start, piece))
    })
}

/// Returns the length of the records at the start of `bytes` and of the filler after them.
fn len_with_filler(bytes: &[u8]) -> usize {
    let mut len = 0_usize;
    while let Some((size, rest)) = bytes.get(len..).and_then(<[u8]>::split_first_chunk)
        && !rest.starts_with(&FILLER_MAGIC.to_be_bytes())
    {
        len = len.saturating_add((u32::from_be_bytes(*size) as usize).max(1));
    }
    len.saturating_add(FILLER_LEN as usize)
}

/// Returns whether an append gives a committed entry another term or end position than the local log does.
fn contradicts_commit(entries: &RaftStorage, message: &Message, at: LogPos, ends: &[LogPos]) -> bool {
    // A leader that has just compacted the entries no longer knows their positions.
    let has_positions = ends.first().is_some_and(|end| *end > at);
    let sent = message.entries.iter().zip(ends).map(|(entry, end)| (entry.index, entry.term, *end));
    sent.chain([(message.index, message.log_term, at)]).any(|(index, term, end)| {
        (1..=entries.commit_index).contains(&index)
            && term != 0
            && entries.get(index).is_some_and(|meta| meta.term != term || has_positions && meta.end != end)
    })
}
