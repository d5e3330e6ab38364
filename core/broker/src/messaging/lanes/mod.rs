//! Lanes: named sequences of entries that make sends conditional. [`skylark_core::wire::lane`] describes the protocol.
//!
//! An entry is a record with the property `__LANE_ENTRY`, and a lane is the light queue of those records. The log is
//! therefore the only durable state, on masters and replicas alike. Only the master knows who has a lane open.
//!
//! Invariants:
//! - A lane grows only through the connection that opened it last, or by a marker of the broker, which closes it
//!   (DEL-15).
//! - The response to `Open` describes only entries that are as durable as an acknowledged send.

mod append;
mod open;
mod read;
mod renew;
mod renewal;
mod writers;

use renewal::LaneRenewal;
use writers::Writers;

use skylark_core::time::Instant;

/// The state of lanes that is not in the log.
#[derive(Debug, Default)]
pub struct Lanes {
    writers: Writers,
    renewal: LaneRenewal,
}

impl Lanes {
    pub fn on_closed(&mut self, conn: skylark_core::ids::ConnId) {
        self.writers.on_closed(conn);
    }

    /// Closes all lanes and cancels their renewal, because the log may lose its uncommitted tail.
    #[cfg(feature = "raft")]
    pub fn on_leadership_lost(&mut self) {
        self.writers.close_all();
        self.renewal = LaneRenewal::default();
    }

    /// Returns the time at which background work continues, if any is in progress.
    pub fn deadline(&self) -> Option<Instant> {
        self.renewal.deadline
    }
}
