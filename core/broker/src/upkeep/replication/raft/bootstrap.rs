//! Raft startup: recovery after a restart, bootstrap without a log, and catch-up of a lagging node.
//!
//! A restarted node recovers its latest entries from the log.
//!
//! A node without a log is either new or has lost its disk. In the second case, it may have helped to commit entries
//! that it no longer has. It therefore first requests the status of its peers, which includes their last entries. Until
//! it has caught up, it votes only for candidates that have those entries.
//!
//! A lagging node may need entries that the leader has already compacted. It then copies the leader's CommitLog bytes
//! instead and compares them with its own log. It truncates a local entry only where the bytes differ.

use alloc::collections::VecDeque;

use raft::eraftpb::{Message, MessageType};

use super::context::RaftContext;
use crate::state::log::{AppendError, Watermark};
use crate::state::raft_frame::{NodeStatus, RaftPayload};
use crate::state::replication::raft::node::{CatchUp, NodeState};
use crate::state::replication::raft::storage::{EntryMeta, RaftStorage};
use crate::state::replication::raft::table_sync::TableSync;
use skylark_core::config::raft::member_name;
use skylark_core::ids::LogPos;
use skylark_core::machine::Admission;
use skylark_core::ordered::OrdMap;
use skylark_core::output::{Output, Resync, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::record::Record;
use skylark_core::record::raft_marker::{EntryMarker, EntryPayload, RAFT_TOPIC, decode_tag, index};
use skylark_core::wire::body::{RaftMember, RaftMeta};
use skylark_store::consume_queue::CqUnit;
use skylark_store::{CacheMiss, ReadResult, Store, Table};

/// Time after which a catch-up request is sent again, in ms.
pub(super) const CATCH_UP_RETRY_MS: u64 = 2000;
/// Time without data after which a catch-up is abandoned, in ms.
const CATCH_UP_TIMEOUT_MS: u64 = 10_000;

/// The Raft entries recovered from the log.
struct RecoveredEntries {
    entries: RaftStorage,
    /// Term and index of the last Raft entry found in the log, even if that entry is corrupt.
    newest: (u64, u64),
}

impl<S: Store> RaftContext<'_, S> {
    /// Recovers the latest Raft entries from the commit log, and starts Raft with them.
    pub(super) fn start_raft(&mut self) {
        let is_recovering = matches!(self.node.state, NodeState::Recovering);
        // The log can be read only after pending truncations and writes have completed.
        if !is_recovering || self.log.is_truncating() || self.log.watermark(Watermark::Written) < self.log.end() {
            return;
        }
        let RecoveredEntries { entries, newest } = match self.recover_entries() {
            Ok(found) => found,
            Err(missing) => return self.node.missing.push(missing),
        };
        self.check_log(newest);
        if !self.close_inherited_log(entries.end(), newest.0) {
            return;
        }
        let writer = &mut *self.writer;
        let node = &mut *self.node;
        let config = &self.config.raft;
        if node.is_new() {
            if config.members.iter().any(|(id, _)| *id != config.id) {
                node.state = NodeState::Bootstrapping(OrdMap::new());
                return;
            }
            // This node is the only member, so it can start the Raft group with the messages that its CommitLog already
            // has.
            node.meta.members = config.members.iter().map(RaftMember::from).collect();
            node.meta.group_id = node.identity.candidate_id;
            writer.mark_changed(Table::Replica);
        }
        if newest > entries.last_term_index() && newest > node.meta.min_vote_entry {
            node.meta.min_vote_entry = newest;
            writer.mark_changed(Table::Replica);
        }
        // A truncation erases the evidence of lost entries, so it must follow the save.
        if writer.saved_version(Table::Replica) < writer.version(Table::Replica) {
            return;
        }
        let end = entries.end();
        if end < self.log.end() {
            if !self.log.truncate(end) {
                self.report_error(
                    "cannot start Raft: the committed part of the local log lacks entries; restart with an empty store directory",
                );
            }
            return;
        }
        node.committed = entries.end_of(entries.commit_index);
        node.start(entries);
        self.report_missing_entries();
    }

    /// Reads the last committed entry and all later entries from the log.
    fn recover_entries(&mut self) -> Result<RecoveredEntries, CacheMiss> {
        let topic = self.log.topic(RAFT_TOPIC);
        let end = self.log.end();
        let dispatched = self.log.queues().range(topic, 0);
        let undispatched: Vec<(u64, CqUnit)> = self.log.undispatched(topic).collect();
        // `anchor` is the last committed Raft entry, or has index 0 if there is none. The recovered entries start right
        // after it.
        let mut anchor = (0, EntryMeta { end, ..EntryMeta::default() });
        let last = match dispatched.end.checked_sub(1).filter(|last| dispatched.contains(last)) {
            Some(last) => self.log.queues().unit(topic, 0, last)?.map(|unit| (last, unit)),
            // After a ConsumeQueue rebuild, the node does not know which Raft entries are committed. If retention has
            // deleted the start of the log, the first remaining entry must be committed, because retention always keeps
            // at least one committed entry.
            None => {
                undispatched.first().copied().filter(|(first, _)| index(*first) > 1 && self.log.start() > LogPos(0))
            }
        };
        if let Some((last, unit)) = last {
            anchor =
                (index(last), EntryMeta { term: decode_tag(unit.tags).0, end: unit.end(), ..EntryMeta::default() });
        }
        // Look for corruption after the last committed entry, and recover only the Raft entries before the first
        // corrupt range. If no entry is committed, start at the first Raft entry, because older data predates the Raft
        // group.
        let entries_start = match undispatched.first() {
            Some((first, unit)) if anchor.0 == 0 => self.first_entry_start(index(*first), unit)?,
            _ => anchor.1.end,
        };
        let corrupt =
            self.log.corrupt_ranges().iter().map(|corrupt| corrupt.at).filter(|at| *at >= entries_start && *at < end);
        let intact_end = corrupt.min().unwrap_or(end);
        let mut list = VecDeque::new();
        let mut newest = (anchor.1.term, anchor.0);
        for (offset, unit) in undispatched {
            let (term, has_content) = decode_tag(unit.tags);
            newest = (term, index(offset));
            let is_next = index(offset) == anchor.0 + list.len() as u64 + 1;
            if !is_next || unit.end() > intact_end {
                continue;
            }
            let is_first = index(offset) == 1;
            let mut meta = EntryMeta { term, end: unit.end(), ..EntryMeta::default() };
            if has_content || is_first {
                let record = match self.log.read_local(unit.at, unit.size as usize) {
                    ReadResult::Ready(record) => record,
                    ReadResult::Missing(missing) => return Err(missing),
                    ReadResult::Corrupt | ReadResult::Trimmed => continue,
                };
                let Some((record, _)) = Record::parse(record.as_ref()).ok() else { continue };
                let Some(marker) = EntryMarker::decode(record.body) else { continue };
                meta.is_conf_change = matches!(marker.payload, EntryPayload::ConfChange(_));
                meta.data = marker.payload.bytes().into();
                if is_first {
                    anchor.1.end = marker.start;
                }
            }
            list.push_back(meta);
        }
        if anchor.0 == 0 && list.is_empty() {
            anchor.1.end = intact_end;
        }
        Ok(RecoveredEntries { entries: RaftStorage::new(anchor, list, self.config.raft.retained_entries), newest })
    }

    /// Returns the log position at which the first Raft entry (index 1) starts. Every Raft entry ends with a marker
    /// record that stores the entry's start position, and `unit` is the ConsumeQueue entry of that marker. Returns 0 if
    /// `index` is not 1 or the marker is corrupt.
    fn first_entry_start(&self, index: u64, unit: &CqUnit) -> Result<LogPos, CacheMiss> {
        match self.log.read_local(unit.at, unit.size as usize) {
            ReadResult::Ready(record) if index == 1 => {
                let marker =
                    Record::parse(record.as_ref()).ok().and_then(|(record, _)| EntryMarker::decode(record.body));
                Ok(marker.map_or(LogPos(0), |marker| marker.start))
            }
            ReadResult::Missing(missing) => Err(missing),
            _ => Ok(LogPos(0)),
        }
    }

    /// Requests the status of all peers while bootstrapping or after a loss of log entries. Requests the next log chunk
    /// while catching up.
    pub(super) fn probe_peers(&mut self) {
        let now = self.now.mono;
        let has_data = self.has_data();
        let node = &mut *self.node;
        let frames = match &mut node.state {
            NodeState::Bootstrapping(_) => {
                let frame = node.encode_frame(RaftPayload::Status(node.status(node.id, has_data, false)));
                node.peers.0.keys().map(|id| (*id, frame.clone())).collect()
            }
            NodeState::Running(_) if node.meta.has_lost_log => {
                let request = NodeStatus { is_new: true, ..node.status(node.id, true, false) };
                let frame = node.encode_frame(RaftPayload::Status(request));
                node.peers.0.keys().map(|id| (*id, frame.clone())).collect()
            }
            NodeState::CatchingUp(catch_up) if catch_up.last_received_at.plus_ms(CATCH_UP_TIMEOUT_MS) <= now => {
                return node.abort_catch_up();
            }
            NodeState::CatchingUp(catch_up) if catch_up.retry_at <= now => {
                catch_up.retry_at = now.plus_ms(CATCH_UP_RETRY_MS);
                let from = catch_up.from;
                let next = catch_up.next;
                Vec::from([(from, node.encode_frame(RaftPayload::FetchLog(next)))])
            }
            _ => return,
        };
        for (to, frame) in frames {
            node.peers.enqueue_control(to, frame);
        }
    }

    /// Handles a status message from a peer. If the peer is bootstrapping, responds with this node's status. If this
    /// node is bootstrapping, completes the bootstrap once enough peers have reported.
    pub(super) fn on_peer_status(&mut self, from: u64, mut status: NodeStatus) {
        let has_data = self.has_data();
        let node = &mut *self.node;
        if status.is_new {
            node.reset_peer_progress(from);
            if matches!(&node.state, NodeState::CatchingUp(catch_up) if catch_up.from == from) {
                // The peer from which this node is catching up has lost its log.
                node.abort_catch_up();
            }
            // Send this node's status to the new peer only after this node has recovered its Raft entries. An earlier
            // status would report an empty log, and the peer could then vote for a candidate that lacks committed
            // entries.
            if !node.is_new() && node.entries().is_some() {
                let frame = node.encode_frame(RaftPayload::Status(node.status(from, has_data, false)));
                node.peers.enqueue_control(from, frame);
                node.request_read_index(from);
                node.joining_peer = (!status.has_log).then_some(from);
            }
        } else if node.matched(from).is_some_and(|matched| status.last_entry.1 < matched) {
            node.reset_peer_progress(from);
            self.out.push_back(Output::Event(ServerEvent::RaftPeerLostEntries { peer: member_name(from) }));
        }
        status.is_new &= status.members.is_empty();
        if node.meta.has_lost_log {
            return self.learn_lost_entries(from, status);
        }
        let (NodeState::Bootstrapping(statuses), config) = (&mut node.state, &self.config.raft) else { return };
        statuses.insert(from, status);
        if has_data {
            return self.bootstrap_group();
        }
        let includes_self = |status: &&NodeStatus| status.members.iter().any(|member| member.id == config.id);
        let leader = statuses.iter().find(|(_, status)| status.is_leader && includes_self(status));
        let others = config.members.iter().filter(|(id, _)| *id != config.id);
        // If one peer runs with another group's store, the confirmed leader shows which ID is the right one.
        let known_id = statuses.values().map(|status| status.group_id).max();
        let group_id = leader.map(|(_, leader)| leader.group_id).filter(|id| *id != 0).or(known_id).unwrap_or(0);
        let is_foreign = |status: &NodeStatus| status.group_id != 0 && status.group_id != group_id;
        let terms = statuses.values().filter(|status| !is_foreign(status)).map(|status| status.term);
        let newest_term = terms.max().unwrap_or(0);
        let meta = if let Some((id, leader)) = leader {
            // This node may have lost its disk, and with it the record of its vote. Assume that it has already voted in
            // the highest term that any peer reports, so that it cannot vote twice.
            RaftMeta {
                group: config.group.clone(),
                group_id: leader.group_id,
                term: newest_term,
                vote: if newest_term == leader.term { *id } else { config.id },
                min_vote_entry: leader.last_entry,
                lacks_tables: true,
                members: leader.members.clone(),
                empty_queues: Vec::new(),
                ..node.meta.clone()
            }
        } else if statuses.values().any(is_foreign) {
            return self.report_error(
                "cannot join the Raft group yet: the stores of the peers belong to different groups; see the peers' logs",
            );
        } else if let Some(unlisted) = statuses
            .values()
            .flat_map(|status| &status.members)
            .find(|member| member.id != config.id && config.members.iter().all(|(id, _)| *id != member.id))
        {
            // A peer reports a member that is not in this node's `dLegerPeers`, so this node has not asked that member
            // for its status. The member may have newer entries or a higher term. Without a confirmed leader, joining
            // is therefore unsafe.
            let reason = alloc::format!(
                "Raft group member {} at {} is not listed in dLegerPeers; add it and restart this broker",
                member_name(unlisted.id),
                unlisted.address
            );
            return self.report_error(&reason);
        } else if statuses
            .values()
            .any(|status| !status.is_new && !includes_self(&status) || status.is_new && status.has_log)
        {
            // Wait in either of two cases. The Raft group exists but has not added this node yet, or a peer with stored
            // messages is about to bootstrap the group.
            return;
        } else if others.clone().all(|(id, _)| statuses.contains_key(id)) {
            let newest = statuses.values().filter(includes_self).max_by_key(|status| status.last_entry);
            let configured = || config.members.iter().map(RaftMember::from).collect();
            let min_vote_entry = statuses.values().map(|status| status.last_entry).max().unwrap_or_default();
            RaftMeta {
                group: config.group.clone(),
                // The node takes the ID from its first leader.
                group_id: 0,
                term: newest_term,
                vote: config.id,
                min_vote_entry,
                lacks_tables: min_vote_entry > (0, 0),
                members: newest.map_or_else(configured, |status| status.members.clone()),
                empty_queues: Vec::new(),
                ..node.meta.clone()
            }
        } else {
            // A removed node usually never responds, so without a leader this node would wait forever.
            let newest = statuses.values().filter(includes_self).max_by_key(|status| status.last_entry);
            let is_obstacle = |id: &u64| {
                newest.is_some_and(|status| status.members.iter().all(|member| member.id != *id))
                    && node.peers.0.get(id).is_some_and(|peer| peer.is_reachable == Some(false))
            };
            if let Some(name) = others.map(|(id, _)| *id).find(is_obstacle).map(member_name) {
                self.report_error(&alloc::format!(
                    "cannot join the Raft group: it has no leader, so this node waits for every node in dLegerPeers, \
                     including {name}, which is not a member; list only the current members and restart this broker"
                ));
            }
            return;
        };
        node.peers.set(&meta.members, config.id, self.now.mono);
        node.meta = meta;
        node.state = NodeState::Recovering;
        self.writer.mark_changed(Table::Replica);
    }

    /// Returns whether this node would lose data by joining a group that another node founds.
    fn has_data(&self) -> bool {
        self.has_log() || self.config.raft.has_standalone_tables
    }

    fn has_log(&self) -> bool {
        self.log.start() < self.log.end()
    }

    /// Creates a Raft group from a standalone broker's store or a restored backup, with this node as the only member.
    /// The configured peers are added to the group later. Reports an error if any of them already has data.
    fn bootstrap_group(&mut self) {
        let has_entries =
            self.log.queues().topic_key(RAFT_TOPIC).is_some_and(|key| self.log.queues().next_offset(key, 0) > 0);
        let node = &mut *self.node;
        let config = &self.config.raft;
        let NodeState::Bootstrapping(statuses) = &node.state else { return };
        // This node may be a member that has lost the record of its votes.
        if has_entries && statuses.values().any(|status| !status.is_new) {
            return self.halt(
                "the store has Raft entries, but config/replica.json is missing and the Raft group already exists; restore that file, \
                 or restart with an empty store directory. To restore a backup, empty the store directories of all other nodes",
            );
        }
        if let Some((other, _)) = statuses.iter().find(|(_, status)| !status.is_new || status.has_log) {
            let reason = alloc::format!(
                "cannot bootstrap the Raft group: this broker and node n{} both have existing data, and their logs are unrelated; restart one of them with an empty store directory",
                other - 1
            );
            return self.report_error(&reason);
        }
        let mut others = config.members.iter().filter(|(id, _)| *id != config.id);
        if others.all(|(id, _)| statuses.contains_key(id)) {
            node.meta.members =
                config.members.iter().filter(|(id, _)| *id == config.id).map(RaftMember::from).collect();
            node.meta.group_id = node.identity.candidate_id;
            node.peers.set(&node.meta.members, config.id, self.now.mono);
            node.state = NodeState::Recovering;
            self.writer.mark_changed(Table::Replica);
        }
    }

    /// Starts copying the leader's CommitLog up to `target`, because this node lacks the log data that `message` refers
    /// to. If `message` is a Raft snapshot, `membership` is its encoded member list.
    pub(super) fn start_catch_up(&mut self, message: Message, target: LogPos, membership: &[u8]) -> Admission {
        let has_log = self.has_log();
        let now = self.now.mono;
        let node = &mut *self.node;
        let Some(entries) = node.entries() else { return Admission::Accepted };
        // Committed data is identical on all nodes, so copying can start at the end of the locally committed entries.
        let next = entries.end_of(entries.commit_index);
        // An interrupted catch-up can leave the first records of an entry, but no complete entry.
        let is_partial_copy = entries.last() == 0 && node.meta.lacks_tables;
        if target < next && (!has_log || is_partial_copy) {
            return self.reset_log_to_zero();
        }
        if target < next {
            self.halt(
                "the local log conflicts with committed data of the Raft group; restart with an empty store directory",
            );
            return Admission::Accepted;
        }
        let from = message.from;
        let snapshot_entry = (message.snapshot.metadata.term, message.snapshot.metadata.index);
        if message.msg_type == MessageType::MsgSnapshot {
            // Copying the leader's log may reset the local log, so this node could lose entries that it has
            // acknowledged. Raise `min_vote_entry`, so that the node does not vote for a candidate that lacks those
            // entries.
            node.meta.min_vote_entry = node.meta.min_vote_entry.max(snapshot_entry);
            node.deferred_message = Some(message);
        }
        // A catch-up copies raw log bytes and does not apply the table changes in them, so this node needs a snapshot.
        node.meta.lacks_tables = true;
        node.table_sync = TableSync::Idle;
        self.writer.mark_changed(Table::Replica);
        let members = RaftMeta::decode(membership).map_or_default(|table| table.members);
        node.state = NodeState::CatchingUp(CatchUp {
            from,
            target,
            next,
            retry_at: now,
            last_received_at: now,
            members,
            members_entry: snapshot_entry,
        });
        self.forget_locks();
        self.probe_peers();
        Admission::Accepted
    }

    /// Reopens a store without Raft entries, with an empty log at position 0. The leader then reports its own log start.
    ///
    /// This is needed if the leader changes while this node is copying its log. The local log starts where the old
    /// leader's log did. The new leader may have retained older segments, and would then send data from before that
    /// start.
    fn reset_log_to_zero(&mut self) -> Admission {
        let writer = &mut *self.writer;
        let node = &mut *self.node;
        if !node.meta.empty_queues.is_empty() {
            node.meta.empty_queues.clear();
            writer.mark_changed(Table::Replica);
        }
        if writer.saved_version(Table::Replica) < writer.version(Table::Replica) {
            return Admission::WouldBlock;
        }
        node.state = NodeState::Halted;
        self.out.push_back(Output::Reopen(Resync::ResetTo(LogPos(0))));
        Admission::Accepted
    }

    /// Handles a chunk of the leader's log during catch-up.
    pub(super) fn on_catch_up_data(&mut self, from: u64, at: LogPos, log: &[u8]) -> Admission {
        let now = self.now;
        let end = self.log.end();
        let segment = self.log.segment_size();
        if self.log.is_truncating() || self.log.watermark(Watermark::Written) < end {
            return Admission::WouldBlock;
        }
        let node = &mut *self.node;
        let NodeState::CatchingUp(catch_up) = &mut node.state else { return Admission::Accepted };
        if catch_up.from != from || at < catch_up.next {
            return Admission::Accepted;
        }
        catch_up.last_received_at = now.mono;
        if self.writer.saved_version(Table::Replica) < self.writer.version(Table::Replica) {
            return Admission::WouldBlock;
        }
        if at > catch_up.next {
            // The leader has deleted the requested range, so reset the local log to start at `at`. In this case `log`
            // contains metadata instead of log bytes: the next offset of each queue whose messages the leader has all
            // deleted.
            let Some(meta) = RaftMeta::decode(log).ok().filter(|_| at.0.is_multiple_of(segment)) else {
                return Admission::Accepted;
            };
            if self.mirror.start < at {
                self.mirror.is_stale = true;
                return Admission::Accepted;
            }
            if node.meta.empty_queues != meta.empty_queues {
                node.meta.empty_queues = meta.empty_queues;
                self.writer.mark_changed(Table::Replica);
            }
            if self.writer.saved_version(Table::Replica) < self.writer.version(Table::Replica) {
                return Admission::WouldBlock;
            }
            node.state = NodeState::Halted;
            self.out.push_back(Output::Reopen(Resync::ResetTo(at)));
            return Admission::Accepted;
        }
        let log = &log[..log.len().min(catch_up.target.0.saturating_sub(at.0) as usize)];
        // Compare the received bytes with the local log where they overlap. If a record differs, then that local record
        // and all later ones came from a different leader and must be truncated.
        let (mut next, differs) = match self.log.compare(at, log) {
            Ok(compared) => compared,
            Err(missing) => {
                self.node.missing.push(missing);
                return Admission::WouldBlock;
            }
        };
        if differs {
            self.log.truncate(next);
        } else if next == end {
            let rest = log.get((end.0 - at.0) as usize..).unwrap_or_default();
            next = self.append_catch_up_data(rest);
            // Otherwise this node would download the same chunk until its next segment is ready.
            if next == at && matches!(self.log.check_capacity(rest.len()), Err(AppendError::Preallocating)) {
                return Admission::WouldBlock;
            }
        }
        let node = &mut *self.node;
        let NodeState::CatchingUp(catch_up) = &mut node.state else { return Admission::Accepted };
        // A full disk would refuse the same chunk again at once.
        if differs || next > at || !self.log.is_storage_full() {
            catch_up.next = next;
            catch_up.retry_at = now.mono;
        }
        if next >= catch_up.target {
            let members = core::mem::take(&mut catch_up.members);
            let members_entry = catch_up.members_entry;
            node.state = NodeState::Recovering;
            if !members.is_empty() {
                node.peers.set(&members, node.id, now.mono);
                node.meta.members = members;
                node.meta.members_entry = members_entry;
                self.writer.mark_changed(Table::Replica);
            }
        }
        // Mark the log as committed only up to the end of the last complete Raft entry. Although the leader sends only
        // committed data, this node must be able to truncate a partial entry if the rest never arrives. Data that
        // predates the Raft group's first entry is marked as committed immediately.
        let topic = self.log.topic(RAFT_TOPIC);
        let entry = self.log.undispatched(topic).map(|(_, unit)| unit.end()).take_while(|end| *end <= next).last();
        let is_before_entries = self.log.queues().next_offset(topic, 0) == 0;
        self.log
            .advance_watermark(Watermark::Committed, entry.or(is_before_entries.then_some(next)).unwrap_or_default());
        self.log.request_flush(next);
        self.probe_peers();
        Admission::Accepted
    }

    /// Appends as many complete records from `log` as there is space for, and returns the new log end.
    fn append_catch_up_data(&mut self, mut log: &[u8]) -> LogPos {
        loop {
            let before = self.log.end();
            // Ignore errors: this node requests any data that it could not append from the peer again.
            let _ = self.log.append_replicated(self.config, log);
            let appended = self.log.end().0 - before.0;
            if appended == 0 {
                return before;
            }
            log = log.get(appended as usize..).unwrap_or_default();
        }
    }
}
