//! The broker's metadata tables: topics, consumer groups, consumer offsets, request modes, deleted topics, users
//! and edges. Each table is persisted as a whole file.
//!
//! The tables are independent of each other. `upkeep::persist` decides when to write them.

pub mod change_set;
pub mod deleted;
pub mod drain_state;
pub mod edges;
pub mod group_attributes;
mod holds;
mod lookup;
pub mod offsets;
pub mod recent_topics;
pub mod request_modes;
pub mod subscription_groups;
pub mod topics;

use alloc::sync::Arc;

use skylark_core::auth::AccessControl;
use skylark_core::catalog::{Catalog, HAS_CATALOG};
use skylark_core::prelude::*;
use skylark_core::wire::body::catalog::{CatalogFile, Holder, Kind, Row};

use deleted::DeletedTopics;
use edges::Edges;
use offsets::ConsumerOffsets;
use request_modes::RequestModes;
use subscription_groups::SubscriptionGroups;
use topics::Topics;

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
        let catalog = &self.catalog;
        let lockouts = &self.holder.lockouts;
        let is_deleted = |name: &str| {
            lockouts.iter().any(|(user, _)| user == name)
                || catalog.get(Kind::User, name).is_some_and(|row| {
                    row.value(broker).is_none() && (row.deleted_at > 0 || row.entry(broker).is_some())
                })
        };
        Arc::make_mut(&mut self.access).add_initial_user(&is_deleted);
    }
}
