//! The parts of the broker that the Raft protocol works with.
//!
//! Elections, log replication, catch-up and the peer connections are methods of [`RaftContext`]. They cannot reach the
//! tables, the clients or the deferred messages. The handlers that connect Raft with those are methods of [`Broker`].

use alloc::collections::VecDeque;

use crate::Broker;
use crate::state::clients::locks::QueueLocks;
use crate::state::log::Log;
use crate::state::parked::PendingAck;
use crate::state::replication::mirror::Mirror;
use crate::state::replication::raft::node::{NodeState, RaftNode};
use skylark_core::backend::table_writer::TableWriter;
use skylark_core::config::BrokerConfig;
use skylark_core::output::{Output, ServerEvent};
use skylark_core::time::Now;
use skylark_store::Store;

/// Borrows a broker's Raft node together with the state that the node needs.
pub struct RaftContext<'a, S: Store> {
    pub(super) node: &'a mut RaftNode,
    pub(super) log: &'a mut Log<S, PendingAck<S::LogSlice>>,
    /// Saves `replica.json`.
    pub(super) writer: &'a mut TableWriter,
    /// The queue locks, which become unreliable when the node skips entries.
    pub(super) locks: &'a mut QueueLocks,
    pub(super) out: &'a mut VecDeque<Output<S::LogSlice>>,
    pub(super) mirror: &'a mut Mirror,
    pub(super) config: &'a BrokerConfig,
    pub(super) now: Now,
}

impl<S: Store> Broker<S> {
    /// Returns the Raft context, or `None` if this broker is not in a Raft group.
    #[inline]
    pub(in crate::upkeep::replication) fn raft(&mut self) -> Option<RaftContext<'_, S>> {
        Some(RaftContext {
            node: self.replication.raft.as_mut()?,
            log: &mut self.log,
            writer: &mut self.writer,
            locks: &mut self.clients.locks,
            out: &mut self.out,
            mirror: &mut self.replication.mirror,
            config: &self.config,
            now: self.now,
        })
    }
}

impl<S: Store> RaftContext<'_, S> {
    /// Reports a Raft error, unless it repeats the previous one.
    pub fn report_error(&mut self, reason: &str) {
        if self.node.last_error != reason {
            self.node.last_error = reason.into();
            self.out.push_back(Output::Event(ServerEvent::RaftError { reason: reason.into() }));
        }
    }

    /// Stops this node's participation in Raft until the broker restarts.
    pub(super) fn halt(&mut self, reason: &str) {
        if !matches!(self.node.state, NodeState::Halted) {
            self.node.state = NodeState::Halted;
            self.report_error(reason);
        }
    }
}
