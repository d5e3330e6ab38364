//! Reads what a store knows of its Raft group without opening or changing the store, and records its node's ID.

use std::path::Path;

use skylark_file_store::{self as store, OsFileSystem, resync};
use skylark_store::{SavedTables, Table};
use skylark_tools::terminal::CommandError;

use crate::server::member_query::Members;

/// The file with the Raft node ID of the store, in decimal. `n0` is 1.
const ID_FILE: &str = "skylark/node";

#[derive(Debug, Default)]
pub(super) struct StoredNode {
    /// Empty until the store has joined a group.
    pub(super) members: Members,
    pub(super) group: Option<String>,
    /// `None` if the store has not joined a group, or only `skylark broker` has run it.
    pub(super) id: Option<u64>,
    /// Whether the store has a standalone broker's data, and has not joined a group.
    pub(super) has_data: bool,
}

impl StoredNode {
    pub(super) fn read(dir: &Path) -> Result<Self, CommandError> {
        let files = OsFileSystem { read_only: true };
        let mut tables = SavedTables::default();
        let mut read = |table| store::read_table(&files, dir, table, |bytes| tables.read(table, bytes).is_ok());
        [Table::Replica, Table::Topics, Table::Catalog].into_iter().try_for_each(|table| read(table).map(drop))?;
        let members = tables.raft_members();
        let id = std::fs::read_to_string(dir.join(ID_FILE)).ok().and_then(|text| text.trim().parse().ok());
        // A node that was stopped before it joined its group has saved the system topics too.
        let is_used = tables.has_catalog() || !tables.is_new() && resync::replicated_from(&files, dir).is_none();
        Ok(Self {
            group: tables.raft_group().map(Into::into),
            id: id.filter(|_| !members.is_empty()),
            has_data: is_used && members.is_empty(),
            members,
        })
    }

    /// Records `id` in the store in `dir`, which must be open.
    pub(super) fn save_id(&self, dir: &Path, id: u64) {
        let files = OsFileSystem::default();
        let text = format!("{id}\n");
        // A full disk must not prevent the start. Without the file, the host's address determines the ID.
        if self.id != Some(id) {
            _ = std::fs::create_dir_all(dir.join("skylark"))
                .and_then(|()| store::fs::write(&files, &dir.join(ID_FILE), text.as_bytes()));
        }
    }
}
