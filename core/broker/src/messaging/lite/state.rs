//! The in-memory state of all lite groups.

use super::collections::Fifo;
use super::held_pops::LitePop;
use super::leases::{GroupTopic, Leases};
use super::members::Members;
use crate::state::parked::reads::ParkedReads;
use skylark_core::time::{Instant, earliest};

/// The in-memory state of all lite groups. It is empty on a slave or a Raft follower.
#[derive(Debug, Default)]
pub struct LiteState {
    pub(super) members: Members,
    pub leases: Leases,
    pub(super) pops: ParkedReads<LitePop>,
    /// The lite topics that may have become ready to pop, and have yet to be offered to clients.
    pub(super) unoffered: Fifo<GroupTopic>,
}

impl LiteState {
    /// Returns the earliest time at which a batch expires, a suspended pop times out or a lite topic must be offered.
    pub fn next_deadline(&self) -> Option<Instant> {
        let offer_at = (self.unoffered.len() > 0).then_some(Instant(0));
        earliest(&[offer_at, self.leases.next_deadline(), self.pops.next_deadline()])
    }
}
