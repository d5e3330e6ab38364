//! Decodes the table files of a store.

use skylark_core::auth::Users;
use skylark_core::catalog::HAS_CATALOG;
use skylark_core::prelude::*;
use skylark_core::wire::WireError;
use skylark_core::wire::body::catalog::CatalogFile;
use skylark_core::wire::body::edge::EdgeList;
use skylark_core::wire::body::locks::LockTable;
use skylark_core::wire::body::losses::LossTable;
use skylark_core::wire::body::pop::ModeTable;
use skylark_core::wire::body::settings::SettingTable;
use skylark_core::wire::body::{DelayTable, GroupTable, OffsetTable, RaftMeta, TopicConfigTable};

use crate::Table;
use crate::timer::TimerCheckpoint;

/// The tables as read from storage at startup.
#[derive(Clone, Debug, Default)]
pub struct SavedTables {
    pub topics: TopicConfigTable,
    pub recent_topics: TopicConfigTable,
    pub groups: GroupTable,
    pub offsets: OffsetTable,
    pub recent_offsets: OffsetTable,
    pub delays: DelayTable,
    pub deleted: OffsetTable,
    pub modes: ModeTable,
    pub timer: Option<TimerCheckpoint>,
    pub replica: Option<RaftMeta>,
    pub locks: LockTable,
    pub losses: LossTable,
    pub edges: EdgeList,
    pub catalog: CatalogFile,
    pub settings: SettingTable,
    /// Users and their ACL policies.
    pub users: Users,
    /// Whether a table file was corrupt, so that its content is outdated or missing.
    pub is_outdated: bool,
}

impl SavedTables {
    /// Returns whether no broker has run on the store.
    pub fn is_new(&self) -> bool {
        self.topics.topics.is_empty()
    }

    pub fn has_catalog(&self) -> bool {
        !self.catalog.rows.is_empty()
    }

    /// Returns the name of the Raft group that the store belongs to, if the store has recorded one.
    pub fn raft_group(&self) -> Option<&str> {
        self.replica.as_ref().map(|meta| &*meta.group).filter(|group| !group.is_empty())
    }

    /// Returns the ID and address of each member of the store's Raft group. Empty if the store has not joined one.
    pub fn raft_members(&self) -> Vec<(u64, String)> {
        self.replica.iter().flat_map(|meta| &meta.members).map(|member| (member.id, member.address.clone())).collect()
    }

    /// Decodes a table file. On error, `self` is unchanged, so the caller can try the previous version of the file.
    pub fn read(&mut self, table: Table, bytes: &[u8]) -> Result<(), WireError> {
        match table {
            Table::Topics => self.topics = TopicConfigTable::decode(bytes)?,
            Table::RecentTopics => self.recent_topics = TopicConfigTable::decode(bytes)?,
            Table::SubscriptionGroups => self.groups = GroupTable::decode(bytes)?,
            Table::ConsumerOffsets => self.offsets = OffsetTable::decode(bytes)?,
            Table::RecentOffsets => self.recent_offsets = OffsetTable::decode(bytes)?,
            Table::DelayOffsets => self.delays = DelayTable::decode(bytes)?,
            Table::DeletedTopics => self.deleted = OffsetTable::decode(bytes)?,
            Table::RequestModes => self.modes = ModeTable::decode(bytes)?,
            Table::TimerCheck => {
                let checkpoint = TimerCheckpoint::decode(bytes);
                self.timer = Some(checkpoint.ok_or(WireError::Malformed { item: "timercheck", at: 0 })?);
            }
            Table::Users => self.users = Users::decode(bytes)?,
            Table::Replica => self.replica = Some(RaftMeta::decode(bytes)?),
            Table::QueueLocks => self.locks = LockTable::decode(bytes)?,
            Table::Losses => self.losses = LossTable::decode(bytes)?,
            Table::Edges => self.edges = EdgeList::decode(bytes)?,
            Table::Settings => self.settings = SettingTable::decode(bytes)?,
            Table::Catalog if HAS_CATALOG => self.catalog = CatalogFile::decode(bytes)?,
            Table::Catalog | Table::Checkpoint | Table::KvConfig => {}
        }
        Ok(())
    }
}
