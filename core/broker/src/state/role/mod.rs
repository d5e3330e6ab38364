//! The broker's role among its replicas.

#[cfg(feature = "raft")]
pub mod raft;

use skylark_core::config::Role;
use skylark_store::Store;

use skylark_core::ids::LogPos;

use crate::Broker;
use crate::state::log::Watermark;

/// A snapshot of a broker's role and log positions, for in-process monitoring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    /// One of `SEMI_SYNC_MASTER`, `ASYNC_MASTER`, `SYNC_MASTER`, `SLAVE`, `LEADER` or `FOLLOWER`.
    pub role: &'static str,
    /// End of the log.
    pub end: LogPos,
    /// Position below which the log survives a power failure.
    pub flushed: LogPos,
    /// Position below which messages are visible to consumers.
    pub visible: LogPos,
}

impl<S: Store> Broker<S> {
    /// Returns whether this broker is a slave or Raft follower, which appends only replicated data.
    pub(crate) fn is_slave(&self) -> bool {
        self.config.role == Role::Slave
    }

    /// Returns why this broker must neither register with NameServers nor serve messages, or `None` if it may.
    pub(crate) fn exclusion(&self) -> Option<&'static str> {
        let refusal = "this broker's store must not serve under its name; see its log";
        let replaced = "a recovered or restored Raft group has replaced this one; stop this node";
        self.catalog
            .is_store_refused
            .then_some(refusal)
            .or_else(|| self.raft_exclusion())
            .or_else(|| self.is_superseded().then_some(replaced))
    }

    /// Returns whether a NameServer routes to the successor of this node's Raft group. The former members could otherwise
    /// acknowledge messages through their own NameServers.
    pub(crate) fn is_superseded(&self) -> bool {
        skylark_core::catalog::HAS_CATALOG && self.links.namesrvs.iter().any(|link| link.is_superseded)
    }

    /// Returns the broker's current role and log positions.
    pub fn status(&self) -> Status {
        let role = match (self.config.role, self.is_raft_node()) {
            (Role::Slave, true) => "FOLLOWER",
            (_, true) => "LEADER",
            (Role::Slave, false) => "SLAVE",
            (Role::SyncMaster, false) => "SYNC_MASTER",
            (Role::SemiSyncMaster, false) => "SEMI_SYNC_MASTER",
            (Role::AsyncMaster, false) => "ASYNC_MASTER",
        };
        Status {
            role,
            end: self.log.end(),
            flushed: self.log.watermark(Watermark::Flushed),
            visible: self.log.visible(),
        }
    }
}
