//! A broker's role and the marks of its log, as a driver reads them without a request.

use super::config::Role;
use super::log::Mark;
use super::machine::Broker;
use crate::ids::LogPos;
use crate::store::Store;

/// What a broker is and how far its log is, for who watches it from inside its process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    /// What it is to others that have its name: `ASYNC_MASTER`, `SYNC_MASTER`, `SLAVE`, `LEADER` or `FOLLOWER`.
    pub role: &'static str,
    /// Where its log ends.
    pub end: LogPos,
    /// All below survives a loss of power.
    pub flushed: LogPos,
    /// Consumers see all below.
    pub visible: LogPos,
}

impl<S: Store> Broker<S> {
    /// What it is now, and how far its log is.
    pub fn status(&self) -> Status {
        let role = match (self.config.role, self.is_replica()) {
            (Role::Slave, true) => "FOLLOWER",
            (_, true) => "LEADER",
            (Role::Slave, false) => "SLAVE",
            (Role::SyncMaster, false) => "SYNC_MASTER",
            (Role::AsyncMaster, false) => "ASYNC_MASTER",
        };
        Status { role, end: self.log.end(), flushed: self.log.mark(Mark::Flushed), visible: self.log.visible() }
    }
}
