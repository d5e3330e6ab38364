//! The state of a Raft node: the `node` itself, the index of its entries (`storage`), its `peers`, and the table `change`s
//! that are `pending` on the leader.

pub mod change;
pub mod identity;
pub mod keys;
pub mod node;
pub mod peers;
pub mod pending;
pub mod storage;
pub mod table_sync;
pub mod transport;

use skylark_core::backend::table_writer::TableWriter;
use skylark_store::Table;

use super::Replication;
use pending::LeaderState;

impl Replication {
    /// Returns the leader's state if this broker serves as the leader of a Raft group.
    pub fn leader_state(&mut self) -> Option<&mut LeaderState> {
        self.raft.as_mut()?.serving.as_deref_mut()
    }

    /// Makes this node replace its tables with a snapshot, because a table file was corrupt. The node lets its peers win
    /// an election first. It does not wait for them indefinitely, because their files may be corrupt too.
    pub fn distrust_tables(&mut self, writer: &mut TableWriter) {
        if let Some(node) = self.raft.as_mut().filter(|node| !node.peers.0.is_empty()) {
            node.meta.tables_outdated = true;
            writer.mark_changed(Table::Replica);
        }
    }
}
