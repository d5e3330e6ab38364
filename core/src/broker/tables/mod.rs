//! The broker's metadata tables: topics, consumer groups, consumer offsets, request modes, deleted topics, users
//! and edges. Each table is persisted as a whole file.
//!
//! The tables are independent of each other. `persist` decides when to write them.

pub mod change_set;
pub mod deleted;
pub mod edges;
pub mod group_attributes;
pub mod offsets;
pub mod persist;
pub mod recent_topics;
pub mod request_modes;
pub mod subscription_groups;
pub mod topic_attributes;
pub mod topics;

#[cfg(feature = "raft")]
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use deleted::DeletedTopics;
use edges::Edges;
use offsets::ConsumerOffsets;
use request_modes::RequestModes;
use subscription_groups::SubscriptionGroups;
use topics::Topics;

use crate::auth::{AccessControl, Users};
use crate::catalog::{Catalog, HAS_CATALOG};
use crate::store::Table;
use crate::store::timer::TimerCheckpoint;
use crate::wire::WireError;
#[cfg(feature = "raft")]
use crate::wire::body::RaftMeta;
use crate::wire::body::catalog::{CatalogFile, Holder, Kind, Row};
use crate::wire::body::edge::EdgeList;
use crate::wire::body::locks::LockTable;
use crate::wire::body::losses::LossTable;
use crate::wire::body::pop::ModeTable;
use crate::wire::body::settings::SettingTable;
use crate::wire::body::{DelayTable, GroupTable, OffsetTable, TopicConfigTable};

/// The tables of a running broker.
#[derive(Clone, Debug)]
pub struct Tables {
    pub topics: Topics,
    /// Consumer group configuration.
    pub groups: SubscriptionGroups,
    pub offsets: ConsumerOffsets,
    /// The pull or pop mode per consumer group and topic, where an operator has set one.
    pub modes: RequestModes,
    pub deleted: DeletedTopics,
    pub edges: Edges,
    /// Users and their ACL policies.
    pub access: Arc<AccessControl>,
    pub catalog: Catalog,
    pub holder: Holder,
}

impl Tables {
    /// Merges a saved or replicated part of the catalog. A part without a head has only rows.
    pub fn merge_catalog(&mut self, part: &CatalogFile) {
        if !HAS_CATALOG {
            return;
        }
        if !part.head.id.is_empty() {
            if part.head.id != self.catalog.head().id {
                self.catalog = Catalog::default();
            }
            self.catalog.merge_head(&part.head);
            self.holder.clone_from(&part.holder);
        }
        for row in &part.rows {
            self.catalog.merge(row);
        }
    }

    pub fn catalog_file(&self, rows: Vec<Arc<Row>>) -> CatalogFile {
        CatalogFile { head: self.catalog.head().clone(), holder: self.holder.clone(), rows }
    }

    /// Creates the user of `initAuthenticationUser` if it is missing, unless the catalog knows of its deletion.
    pub fn add_initial_user(&mut self, broker: &str) {
        let (catalog, lockouts) = (&self.catalog, &self.holder.lockouts);
        let is_deleted = |name: &str| {
            lockouts.iter().any(|(user, _)| user == name)
                || catalog.get(Kind::User, name).is_some_and(|row| {
                    row.value(broker).is_none() && (row.deleted_at > 0 || row.entry(broker).is_some())
                })
        };
        Arc::make_mut(&mut self.access).add_initial_user(&is_deleted);
    }
}

/// The tables as read from storage at startup.
#[derive(Clone, Debug, Default)]
pub struct SavedTables {
    pub(super) topics: TopicConfigTable,
    pub(super) recent_topics: TopicConfigTable,
    pub(super) groups: GroupTable,
    pub(super) offsets: OffsetTable,
    pub(super) delays: DelayTable,
    pub(super) deleted: OffsetTable,
    pub modes: ModeTable,
    pub(super) timer: Option<TimerCheckpoint>,
    #[cfg(feature = "raft")]
    pub(super) replica: Option<RaftMeta>,
    pub(super) locks: LockTable,
    pub(super) losses: LossTable,
    pub(super) edges: EdgeList,
    pub(super) catalog: CatalogFile,
    pub(super) settings: SettingTable,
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
    #[cfg(feature = "raft")]
    pub fn raft_group(&self) -> Option<&str> {
        self.replica.as_ref().map(|meta| &*meta.group).filter(|group| !group.is_empty())
    }

    /// Returns the ID and address of each member of the store's Raft group. Empty if the store has not joined one.
    #[cfg(feature = "raft")]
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
            Table::DelayOffsets => self.delays = DelayTable::decode(bytes)?,
            Table::DeletedTopics => self.deleted = OffsetTable::decode(bytes)?,
            Table::RequestModes => self.modes = ModeTable::decode(bytes)?,
            Table::TimerCheck => {
                let checkpoint = TimerCheckpoint::decode(bytes);
                self.timer = Some(checkpoint.ok_or(WireError::Malformed { item: "timercheck", at: 0 })?);
            }
            Table::Users => self.users = Users::decode(bytes)?,
            #[cfg(feature = "raft")]
            Table::Replica => self.replica = Some(RaftMeta::decode(bytes)?),
            #[cfg(not(feature = "raft"))]
            Table::Replica => {}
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
