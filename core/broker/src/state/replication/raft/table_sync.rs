//! The progress of a node that needs a snapshot of the tables. `snapshot` holds the handlers.

use crate::state::tables::Tables;
use skylark_core::backend::table_writer::TableVersions;
use skylark_core::prelude::*;

/// A node's progress in replacing its tables with a snapshot.
#[derive(Debug, Default)]
pub enum TableSync {
    /// The node has not seen the start of a snapshot, or needs none.
    #[default]
    Idle,
    /// The node is building new tables from a snapshot. The number is the term of the snapshot's entries.
    Receiving(u64, Box<Tables>),
    /// The node has installed the snapshot, and is saving these table versions.
    Saving(TableVersions),
}

impl TableSync {
    /// Returns the tables that are being built from a snapshot.
    pub fn tables_mut(&mut self) -> Option<&mut Tables> {
        if let Self::Receiving(_, tables) = self { Some(tables) } else { None }
    }
}
