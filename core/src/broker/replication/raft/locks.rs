//! Replicates queue locks, so that a failover never gives an ordered queue to a second consumer (ORD-4).
//!
//! The leader writes every grant, renewal and release to the Raft log, and confirms a grant only once it is committed.
//! A follower applies these changes to its own lock table, where each lock expires no earlier than on the leader.
//!
//! A node that has restarted, or has skipped entries in a catch-up, does not know the earlier grants. If it becomes the
//! leader within [`GRACE_PERIOD_MS`], it grants no lock on a queue for which it has seen no change.

use alloc::format;

use super::change::Change;
use super::context::RaftContext;
use super::pending::Row;
use crate::broker::Broker;
use crate::broker::clients::locks::{GRACE_PERIOD_MS, QueueLocks};
use crate::broker::machine::not_master;
use crate::broker::tables::offsets::in_flight::GroupQueue;
use crate::planted::{Bug, planted};
use crate::store::Store;
use crate::store::consume_queue::TopicKey;
use crate::wire::codes::Code;
use crate::wire::reply::Refusal;

/// Maximum length in bytes of the client id in a lock request. The limit ensures that a lock change fits in an entry.
const MAX_CLIENT_ID_LEN: usize = 1024;

impl<S: Store> RaftContext<'_, S> {
    /// Clears the lock table and starts the grace period, because this node may have missed lock changes.
    pub(super) fn forget_locks(&mut self) {
        *self.locks = QueueLocks::default();
        self.node.locks_known_at = self.now.mono.plus_ms(GRACE_PERIOD_MS);
    }
}

impl<S: Store> Broker<S> {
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

    /// Returns whether the lock table contains every lock that a consumer may still rely on. Always `true` without Raft.
    pub(crate) fn knows_all_locks(&self) -> bool {
        self.replication.raft.as_ref().is_none_or(|node| node.locks_known_at <= self.now.mono)
    }

    /// Queues a grant, renewal or release for the next Raft entry. Does nothing without Raft.
    pub(crate) fn replicate_lock(&mut self, group: &str, (topic, queue_id): (TopicKey, u32), client: &str, held: bool) {
        let now = self.now.mono;
        let Some(leader) = self.replication.raft.as_mut().and_then(|node| node.serving.as_mut()) else { return };
        let queue: GroupQueue = (group.into(), self.log.queues().topic_name(topic).into(), queue_id);
        leader.put(Row::Lock(queue.clone()), Change::Lock { queue, client: client.into(), held });
        leader.propose_at = now;
    }

    /// Applies a committed lock change on a follower.
    pub(super) fn apply_lock(&mut self, (group, topic, queue_id): &GroupQueue, client: &str, held: bool) {
        if self.is_raft_follower() && !planted(Bug::LocksNotReplicated) {
            let queue = (self.log.topic(topic), *queue_id);
            self.clients.locks.assign(self.now.mono, group, queue, client, held);
        }
    }
}
