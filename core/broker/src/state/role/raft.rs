//! The broker's role in its Raft group.

use skylark_core::ids::{ConnId, LogPos};
use skylark_store::Store;

use crate::Broker;
use crate::state::replication::raft::node::{LOST_COMMITS, NodeState, RaftNode};

/// A follower that is this far behind would stall the group's sends if the quorum came to depend on it.
const MAX_LAG_BYTES: u64 = 16 << 20;
/// Size in bytes at which the Raft entry being built takes no more messages. The last message may exceed this size.
const FULL_ENTRY_BYTES: u64 = 1 << 20;

pub const NO_LEADER: &str = "this node knows of no Raft leader";

impl<S: Store> Broker<S> {
    pub(crate) fn max_raft_lag(&self) -> u64 {
        self.config.max_gap.min(MAX_LAG_BYTES)
    }

    /// Returns whether this node follows a leader and is not known to be close to its commit position.
    pub(crate) fn trails_leader(&self, node: &RaftNode) -> bool {
        let is_close = |committed: LogPos| committed.0.saturating_sub(node.committed.0) < self.max_raft_lag();
        node.leader().and_then(|id| node.peers.0.get(&id)).is_some_and(|leader| !leader.committed.is_some_and(is_close))
    }

    /// Returns why this Raft node is not ready for clients, or `None` if it is ready or not in a Raft group.
    pub(crate) fn raft_unready_reason(&self) -> Option<&'static str> {
        let node = self.replication.raft.as_ref()?;
        match node.state {
            _ if self.raft_exclusion().is_some() => self.raft_exclusion(),
            NodeState::Halted if node.has_lost_commits => Some(LOST_COMMITS),
            NodeState::Halted => Some("this node has stopped participating in its Raft group; see the broker's log"),
            NodeState::Bootstrapping(_) => Some("this node is waiting for its peers in order to join the Raft group"),
            NodeState::CatchingUp(_) => Some("this node is catching up with the Raft leader"),
            _ if node.meta.has_lost_log => Some(
                "this node has lost part of its log, and waits for a Raft leader or for all other nodes; start them",
            ),
            _ if node.leader().is_none() => Some(NO_LEADER),
            _ if node.is_leader() && node.meta.lacks_tables => {
                Some("this node is waiting for a peer that has the tables")
            }
            _ if node.is_lagging() && !node.is_leader() || self.trails_leader(node) => {
                Some("this node is catching up with the Raft leader")
            }
            _ => None,
        }
    }

    /// Returns whether this broker is a Raft node whose log or tables are incomplete.
    pub(crate) fn is_raft_lagging(&self) -> bool {
        self.replication.raft.as_ref().is_some_and(|node| node.raw().is_none() || node.is_lagging())
    }

    /// Returns whether this broker is a Raft node that does not serve as the master.
    pub(crate) fn is_raft_follower(&self) -> bool {
        self.replication.raft.as_ref().is_some_and(|node| !node.is_serving())
    }

    /// Returns whether the records that are not yet part of a Raft entry already fill one. Further messages must then
    /// wait until [`Broker::propose_pending`] has ended that entry.
    #[inline]
    pub(crate) fn is_entry_full(&self) -> bool {
        let entries = self.replication.raft.as_ref().and_then(RaftNode::entries);
        entries.is_some_and(|entries| self.log.end() >= entries.end().plus(FULL_ENTRY_BYTES))
    }

    /// Returns why this node must neither register with NameServers nor serve messages, or `None` if it may.
    pub(crate) fn raft_exclusion(&self) -> Option<&'static str> {
        self.replication.raft.as_ref()?.identity.exclusion
    }

    /// Returns whether a forwarded request from `conn` is waiting for its response.
    pub(crate) fn awaits_forwarded(&self, conn: ConnId) -> bool {
        self.replication.raft.iter().flat_map(|node| &node.forwarded).any(|request| request.call.conn == conn)
    }

    /// Returns whether the lock table contains every lock that a consumer may still rely on. Always `true` without Raft.
    pub(crate) fn knows_all_locks(&self) -> bool {
        self.replication.raft.as_ref().is_none_or(|node| node.locks_known_at <= self.now.mono)
    }

    /// Returns whether a leadership transfer is in progress. Writes must wait until it ends.
    pub(crate) fn is_transferring_leadership(&self) -> bool {
        self.replication.raft.as_ref().is_some_and(|node| node.transfer_deadline.is_some())
    }

    /// Returns whether this broker belongs to a Raft group.
    pub(crate) fn is_raft_node(&self) -> bool {
        self.replication.raft.is_some()
    }

    /// Returns the Raft term, or 0 without Raft. NameServers use it to distinguish a new master from a stale one.
    pub(crate) fn raft_term(&self) -> i64 {
        self.replication.raft.as_ref().map_or(0, |node| node.meta.term as i64)
    }
}
