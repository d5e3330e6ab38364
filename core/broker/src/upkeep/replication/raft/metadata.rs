//! Proposes Raft entries on the leader, and holds responses until their changes are committed.
//!
//! An entry covers all records since the previous entry, and the table changes that the same requests made. A new leader
//! therefore knows the topic of every message, and never finds the retry copy of a popped message without its removal
//! from the in-flight messages. Only changes that exceed [`Broker::max_payload_len`] continue in the next entry.

use core::mem::take;

use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Refusal;
use skylark_store::{Store, Table};

use crate::Broker;
use crate::state::log::{Watermark, WatermarkSet};
use crate::state::parked::PendingAck;
use crate::state::replication::raft::change::Change;
use crate::state::replication::raft::pending::Row;
use crate::state::replication::raft::storage::ENTRY_MARKER_BYTES;

/// Size in bytes at which the payload of an entry takes no more changes.
const FULL_PAYLOAD_BYTES: usize = 256 << 10;
/// Minimum interval in ms between entries that carry only changes for which no client awaits a response.
const PROPOSE_INTERVAL_MS: u64 = 100;

impl<S: Store> Broker<S> {
    /// Proposes Raft entries for all log records and table changes since the previous entry. Returns whether it proposed
    /// any.
    pub(crate) fn propose_pending(&mut self) -> bool {
        let mut has_proposed = false;
        while self.propose_entry() {
            has_proposed = true;
            self.append_ready_entries();
            let proposal = (self.log.end(), self.now.mono);
            let committed = self.log.watermark(Watermark::Committed);
            let Some(leader) = self.replication.leader_state() else { break };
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
        let now = self.now;
        let len = self.max_payload_len().min(FULL_PAYLOAD_BYTES);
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
        let keys = &mut node.meta.keys;
        let mut is_secret = false;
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
        if let Some(leader) = self.replication.leader_state() {
            leader.propose_at = now;
        }
        self.propose_pending();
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
