//! No-op stubs of the broker's Raft handlers, for builds without the `raft` feature. The implementations are in
//! `replication::raft`.

use crate::state::log::PlannedDeletion;
use crate::{Broker, HandlerResult};
use skylark_core::ids::{Call, ConnId, LinkId, LogPos};
use skylark_core::machine::Admission;
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now};
use skylark_core::wire::body::broker_stats::SlaveStatus;
use skylark_core::wire::body::raft_health::RaftHealth;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_store::Store;
use skylark_store::consume_queue::TopicKey;

#[allow(clippy::unused_self, reason = "the Raft implementations use `self`")]
impl<S: Store> Broker<S> {
    pub(crate) fn init_raft(&mut self) {}

    pub(crate) fn drive_raft(&mut self) {}

    pub(crate) fn propose_pending(&mut self) -> bool {
        false
    }

    pub(crate) fn is_raft_follower(&self) -> bool {
        false
    }

    pub(crate) fn awaits_forwarded(&self, _: ConnId) -> bool {
        false
    }

    pub(crate) fn tick_raft(&mut self, _: Now) {}

    pub(crate) fn raft_deadline(&self) -> Option<Instant> {
        None
    }

    pub(crate) fn on_peer_frame(&mut self, _: Now, _: ConnId, _: &[u8]) -> Admission {
        Admission::Accepted
    }

    pub(crate) fn on_peer_linked(&mut self, _: LinkId, _: ConnId) -> bool {
        false
    }

    pub(crate) fn on_peer_link_failed(&mut self, _: Now, _: LinkId, _: &str) -> bool {
        false
    }

    pub(crate) fn on_peer_closed(&mut self, _: Now, _: ConnId) {}

    pub(crate) fn on_verified_for_peers(&mut self, _: LogPos) {}

    pub(crate) fn raft_health(&self) -> Option<RaftHealth> {
        None
    }

    pub(crate) fn peer_status(&self) -> Vec<SlaveStatus> {
        Vec::new()
    }

    pub(crate) fn transfer_leadership(&mut self, _: Now) -> bool {
        false
    }

    pub(crate) fn is_transferring_leadership(&self) -> bool {
        false
    }

    pub(crate) fn is_raft_node(&self) -> bool {
        false
    }

    pub(crate) fn is_entry_full(&self) -> bool {
        false
    }

    pub(crate) fn raft_exclusion(&self) -> Option<&'static str> {
        None
    }

    pub(crate) fn is_raft_lagging(&self) -> bool {
        false
    }

    pub(crate) fn raft_unready_reason(&self) -> Option<&'static str> {
        None
    }

    pub(crate) fn check_lock_request(&self, _: &str) -> Result<(), Refusal> {
        Ok(())
    }

    pub(crate) fn knows_all_locks(&self) -> bool {
        true
    }

    pub(crate) fn replicate_lock(&mut self, _: &str, _: (TopicKey, u32), _: &str, _: bool) {}

    pub(crate) fn reply_when_committed(&mut self, _: Call, reply: Reply<S::LogSlice>) -> HandlerResult<S::LogSlice> {
        Ok(Some(reply))
    }

    pub(crate) fn check_commit_delay(&self) -> Result<(), Refusal> {
        Ok(())
    }

    pub(crate) fn agree_on_deletion(&mut self, own: PlannedDeletion) -> PlannedDeletion {
        own
    }

    pub(crate) fn raft_term(&self) -> i64 {
        0
    }
}
