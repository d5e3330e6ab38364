//! Proposes Raft entries on the leader, and holds responses until their changes are committed.
//!
//! An entry covers all records since the previous entry, and the table changes that the same requests made. A new leader
//! therefore knows the topic of every message, and never finds the retry copy of a popped message without its removal
//! from the in-flight messages. Only changes that exceed [`Broker::max_payload_len`] continue in the next entry.

use alloc::vec::Vec;
use core::mem::take;

use super::change::Change;
use super::entries::ENTRY_MARKER_BYTES;
use super::pending::{LeaderState, Row};
use crate::log::{Watermark, WatermarkSet};
use crate::machine::{PendingAck, not_master};
use crate::{Broker, HandlerResult};
use skylark_core::ids::Call;
use skylark_core::time::Instant;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_store::{Store, Table};

/// Size in bytes at which the payload of an entry takes no more changes.
const FULL_PAYLOAD_BYTES: usize = 256 << 10;
/// Minimum interval in ms between entries that carry only changes for which no client awaits a response.
const PROPOSE_INTERVAL_MS: u64 = 100;

impl<S: Store> Broker<S> {
    /// Returns the leader's state if this broker serves as the leader of a Raft group.
    pub(crate) fn leader_state(&mut self) -> Option<&mut LeaderState> {
        self.replication.raft.as_mut()?.serving.as_deref_mut()
    }

    /// Queues a changed row for the next Raft entry. Does nothing unless this broker is the Raft leader.
    pub(crate) fn replicate_row(&mut self, row: Row) {
        if let Some(leader) = self.leader_state() {
            leader.mark(row);
        }
    }

    /// Returns the size limit for one change. A payload has at most twice this size, and then still fits in a segment.
    pub(crate) fn max_payload_len(&self) -> usize {
        (self.log.max_append_len().saturating_sub(ENTRY_MARKER_BYTES) / 2).min(skylark_core::record::MAX_BODY / 2)
    }

    /// Proposes Raft entries for all log records and table changes since the previous entry. Returns whether it proposed
    /// any.
    pub(crate) fn propose_pending(&mut self) -> bool {
        let mut has_proposed = false;
        while self.propose_entry() {
            has_proposed = true;
            self.append_ready_entries();
            let (proposal, committed) = ((self.log.end(), self.now.mono), self.log.watermark(Watermark::Committed));
            let Some(leader) = self.leader_state() else { break };
            while leader.proposals.pop_front_if(|(end, _)| *end <= committed).is_some() {}
            leader.proposals.push_back(proposal);
            if !leader.has_changes() {
                self.park_commit_waiters();
            }
        }
        has_proposed
    }

    /// Proposes one entry, if one is due and the log has space for its marker.
    fn propose_entry(&mut self) -> bool {
        let (now, len) = (self.now, self.max_payload_len().min(FULL_PAYLOAD_BYTES));
        let Some(node) = self.replication.raft.as_mut().filter(|node| node.can_propose()) else { return false };
        let has_records = node.entries().is_some_and(|entries| entries.end() < self.log.end());
        let is_awaited = has_records || !self.commit_waiters.is_empty();
        let Some(leader) = node.serving.as_deref_mut() else { return false };
        leader.collect(&mut self.tables);
        if let Some(mark) = self.deferred.timer.take_new_mark(now) {
            leader.put(Row::TimerMark(0), Change::TimerMark(mark));
        }
        if !(is_awaited || leader.has_changes() && (leader.propose_at <= now.mono || self.stopping)) {
            return false;
        }
        let (keys, mut is_secret) = (&mut node.meta.keys, false);
        leader.fill_payload(&self.tables, now, len, || {
            if keys.is_empty() {
                keys.push(node.unused_key);
                self.writer.mark_changed(Table::Replica);
            }
            is_secret = true;
            keys[0]
        });
        let has_capacity = self.log.check_capacity(ENTRY_MARKER_BYTES + leader.payload.len()).is_ok();
        let payload = has_capacity.then(|| take(&mut leader.payload));
        leader.propose_at = if leader.has_changes() { now.mono } else { now.mono.plus_ms(PROPOSE_INTERVAL_MS) };
        if is_secret {
            node.share_keys();
        }
        payload.is_some_and(|payload| node.propose(payload))
    }

    /// Proposes the changes that would otherwise wait for [`PROPOSE_INTERVAL_MS`].
    pub(super) fn propose_now(&mut self) {
        let now = self.now.mono;
        if let Some(leader) = self.leader_state() {
            leader.propose_at = now;
        }
        self.propose_pending();
    }

    /// Returns whether this broker is a Raft node that does not serve as the master.
    pub(crate) fn is_raft_follower(&self) -> bool {
        self.replication.raft.as_ref().is_some_and(|node| !node.is_serving())
    }

    /// Defers `reply` until the Raft group has committed all table changes made so far. Returns the reply at once without
    /// Raft, or if the request is one-way.
    ///
    /// The request gets an entry even if it changed nothing. That entry proves that this node is still the leader.
    pub(crate) fn reply_when_committed(&mut self, call: Call, reply: Reply<S::LogSlice>) -> HandlerResult<S::LogSlice> {
        if !self.is_raft_node() || call.oneway {
            return Ok(Some(reply));
        }
        if self.is_raft_follower() {
            return Err(not_master());
        }
        self.commit_waiters.push(PendingAck { call, reply, started_at: self.now.mono });
        Ok(None)
    }

    /// Refuses a request if an earlier entry has been uncommitted for longer than the request could wait for its own.
    pub(crate) fn check_commit_delay(&self) -> Result<(), Refusal> {
        let leader = self.replication.raft.as_ref().and_then(|node| node.serving.as_deref());
        let committed = self.log.watermark(Watermark::Committed);
        let oldest = leader.and_then(|leader| leader.proposals.iter().find(|(end, _)| *end > committed));
        if oldest.is_some_and(|(_, at)| at.plus_ms(self.config.slave_timeout) <= self.now.mono) {
            let reason = "Raft replication is more than slaveTimeout behind; retry the request";
            return Err(Refusal::new(Code::SYSTEM_ERROR, reason));
        }
        Ok(())
    }

    /// Makes the deferred responses wait for the commit of the last entry.
    fn park_commit_waiters(&mut self) {
        for ack in take(&mut self.commit_waiters) {
            let deadline = ack.started_at.plus_ms(self.config.slave_timeout);
            self.log.enqueue_ack(WatermarkSet::WRITTEN.with(Watermark::Committed), self.log.end(), deadline, ack);
        }
    }

    /// Fails the requests whose changes have not been proposed yet and whose deadline is at or before `until`.
    pub(super) fn expire_commit_waiters(&mut self, until: Instant) {
        let timeout = self.config.slave_timeout;
        let count = self.commit_waiters.partition_point(|ack| ack.started_at.plus_ms(timeout) <= until);
        let expired: Vec<_> = self.commit_waiters.drain(..count).collect();
        for PendingAck { call, .. } in expired {
            self.finish(call, Err(not_committed()));
        }
    }
}

/// Returns the refusal for a change whose outcome is unknown.
pub(super) fn not_committed() -> Refusal {
    Refusal::new(Code::SYSTEM_ERROR, "the change was not replicated to a majority of the Raft group; retry the request")
}
