//! The state of replication. A master has `slaves`, a slave has a `master_link`, and a Raft node has `raft`. Kept records
//! have their own copy (`mirror`), verification (`scrub`) and repair (`part_repair`).

mod download;
pub mod master_link;
pub mod mirror;
pub mod part_repair;
#[cfg(feature = "raft")]
pub mod raft;
pub mod scrub;
pub mod semi_sync;
pub mod slaves;
pub mod synced_offsets;

use crate::state::replication::master_link::MasterLink;
#[cfg(feature = "raft")]
use crate::state::replication::raft::node::RaftNode;
use crate::state::replication::slaves::Slaves;

use crate::state::tables::Tables;

/// A broker's replication state.
#[derive(Debug)]
pub struct Replication {
    /// The slaves that replicate from this broker.
    pub slaves: Slaves,
    pub semi_sync: crate::state::replication::semi_sync::SemiSync,
    /// The link to the master, if this broker is a slave.
    pub master: Option<MasterLink>,
    pub mirror: mirror::Mirror,
    pub part_repair: part_repair::PartRepair,
    pub scrub: scrub::Scrub,
    /// The Raft node, if Raft is enabled.
    #[cfg(feature = "raft")]
    pub raft: Option<RaftNode>,
}

#[cfg_attr(not(feature = "raft"), expect(clippy::unused_self, reason = "only a Raft leader has such tables"))]
impl Replication {
    /// Returns the committed tables if they can differ from the broker's, which is the case on a Raft leader.
    pub fn committed_tables(&self) -> Option<&Tables> {
        #[cfg(feature = "raft")]
        return Some(&self.raft.as_ref()?.serving.as_ref()?.committed);
        #[cfg(not(feature = "raft"))]
        None
    }

    pub fn committed_tables_mut(&mut self) -> Option<&mut Tables> {
        #[cfg(feature = "raft")]
        return Some(&mut self.raft.as_mut()?.serving.as_mut()?.committed);
        #[cfg(not(feature = "raft"))]
        None
    }
}
