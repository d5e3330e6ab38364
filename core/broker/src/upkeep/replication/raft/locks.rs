//! Replicates queue locks, so that a failover never gives an ordered queue to a second consumer (ORD-4).
//!
//! The leader writes every grant, renewal and release to the Raft log, and confirms a grant only once it is committed.
//! A follower applies these changes to its own lock table, where each lock expires no earlier than on the leader.
//!
//! A node that has restarted, or has skipped entries in a catch-up, does not know the earlier grants. If it becomes the
//! leader within [`GRACE_PERIOD_MS`], it grants no lock on a queue for which it has seen no change. Before a leadership
//! transfer, the leader therefore writes its whole lock table to the log, which ends that period.

use skylark_core::planted::{Bug, planted};
use skylark_store::Store;

use super::context::RaftContext;
use crate::Broker;
use crate::state::clients::locks::{GRACE_PERIOD_MS, QueueLocks};
use crate::state::replication::raft::change::Change;
use crate::state::replication::raft::pending::Row;
use crate::state::tables::offsets::in_flight::GroupQueue;

impl<S: Store> RaftContext<'_, S> {
    /// Clears the lock table and starts the grace period, because this node may have missed lock changes.
    pub(super) fn forget_locks(&mut self) {
        *self.locks = QueueLocks::default();
        self.node.is_receiving_locks = false;
        self.node.locks_known_at = self.now.mono.plus_ms(GRACE_PERIOD_MS);
    }
}

impl<S: Store> Broker<S> {
    /// Ends the grace period after a restart. The caller knows that no consumer has outlived the previous run.
    pub fn skip_lock_grace_period(&mut self) {
        if let Some(node) = &mut self.replication.raft {
            node.locks_known_at = self.now.mono;
        }
    }

    /// Proposes the whole lock table, so that the next leader needs no grace period even if it has just restarted.
    pub(super) fn propose_all_locks(&mut self) {
        let now = self.now.mono;
        let Some(node) = self.replication.raft.as_mut().filter(|node| !node.peers.0.is_empty()) else { return };
        let Some(leader) = &mut node.serving else { return };
        leader.put(Row::LocksStart, Change::LocksStart);
        for (group, (topic, queue_id), lock) in self.clients.locks.entries() {
            let queue: GroupQueue = (group.into(), self.log.queues().topic_name(topic).into(), queue_id);
            let client = lock.client.clone();
            let remaining_ms = Some(lock.expires_at.ms_since(now));
            leader.put(Row::Lock(queue.clone()), Change::Lock { queue, client, held: lock.held, remaining_ms });
        }
        leader.put(Row::LocksEnd, Change::LocksEnd { incomplete_ms: node.locks_known_at.ms_since(now) });
        self.propose_now();
    }

    /// Applies a committed change of the lock table on a follower.
    pub(super) fn apply_lock_change(&mut self, change: Change) {
        let now = self.now.mono;
        let Some(node) = self.replication.raft.as_mut().filter(|node| !node.is_serving()) else { return };
        match change {
            Change::Lock { queue: (group, topic, id), client, held, remaining_ms }
                if !planted(Bug::LocksNotReplicated) =>
            {
                self.clients.locks.assign(now, &group, (self.log.topic(&topic), id), &client, held, remaining_ms);
            }
            Change::LocksStart => node.is_receiving_locks = true,
            Change::LocksEnd { incomplete_ms } if node.is_receiving_locks => {
                node.is_receiving_locks = false;
                node.locks_known_at = node.locks_known_at.min(now.plus_ms(incomplete_ms.min(GRACE_PERIOD_MS)));
            }
            _ => {}
        }
    }
}
