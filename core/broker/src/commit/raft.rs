//! Queues changes and their responses for the next Raft entry, which `replication::raft` proposes.

use skylark_core::ids::Call;
use skylark_core::prelude::*;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_store::Store;
use skylark_store::consume_queue::TopicKey;

use crate::state::log::Watermark;
use crate::state::parked::PendingAck;
use crate::state::refusals::not_master;
use crate::state::replication::raft::change::Change;
use crate::state::replication::raft::pending::Row;
use crate::state::replication::raft::storage::ENTRY_MARKER_BYTES;
use crate::state::tables::offsets::in_flight::GroupQueue;
use crate::{Broker, HandlerResult};

/// Maximum length in bytes of the client id in a lock request. The limit ensures that a lock change fits in an entry.
const MAX_CLIENT_ID_LEN: usize = 1024;

impl<S: Store> Broker<S> {
    /// Queues a changed row for the next Raft entry. Does nothing unless this broker is the Raft leader.
    pub(crate) fn replicate_row(&mut self, row: Row) {
        if let Some(leader) = self.replication.leader_state() {
            leader.mark(row);
        }
    }

    /// Returns the size limit for one change. A payload has at most twice this size, and then still fits in a segment.
    pub(crate) fn max_payload_len(&self) -> usize {
        (self.log.max_append_len().saturating_sub(ENTRY_MARKER_BYTES) / 2).min(skylark_core::record::MAX_BODY / 2)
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

    /// Refuses a lock request that this Raft node could not replicate. Accepts every request without Raft.
    pub(crate) fn check_lock_request(&self, client: &str) -> Result<(), Refusal> {
        match &self.replication.raft {
            Some(node) if !node.is_serving() => Err(not_master()),
            Some(_) if client.len() > MAX_CLIENT_ID_LEN => {
                let reason = format!("invalid lock request: clientId is longer than {MAX_CLIENT_ID_LEN} bytes");
                Err(Refusal::new(Code::INVALID_PARAMETER, reason))
            }
            _ => Ok(()),
        }
    }

    /// Queues a grant, renewal or release for the next Raft entry. Does nothing without Raft.
    pub(crate) fn replicate_lock(&mut self, group: &str, (topic, queue_id): (TopicKey, u32), client: &str, held: bool) {
        let now = self.now.mono;
        let Some(leader) = self.replication.raft.as_mut().and_then(|node| node.serving.as_mut()) else { return };
        let queue: GroupQueue = (group.into(), self.log.queues().topic_name(topic).into(), queue_id);
        leader.put(Row::Lock(queue.clone()), Change::Lock { queue, client: client.into(), held, remaining_ms: None });
        leader.propose_at = now;
    }
}
