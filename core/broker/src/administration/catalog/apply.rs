//! Merges rows into the broker's copy, and changes the other tables to match.
//!
//! Invariant: a row deletes a topic only if an operator deleted it cluster-wide, after its last message on this broker.

use alloc::sync::Arc;

use skylark_core::auth::{AccessControl, Users};
use skylark_core::catalog::Key;
use skylark_core::config::Role;
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_core::wire::body::GroupConfig;
use skylark_core::wire::body::catalog::{CatalogFile, Head, Kind, ReportItem, Row, Text};
use skylark_core::wire::body::placement::is_state_attribute;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::types::TopicConfig;
use skylark_store::{CacheMiss, Store, Table};

use super::context::CatalogContext;
use super::reconcile::Step;
use crate::Broker;
#[cfg(feature = "raft")]
use crate::state::replication::raft::pending::Row as RaftRow;
use crate::state::tables::topics::{DLQ, RETRY};

/// Time after which a deletion keeps a topic whose last messages could not be read, in ms.
const READ_TIMEOUT_MS: u64 = 10_000;

impl<S: Store> Broker<S> {
    /// Loads the saved copy. `is_outdated` means that the file of a table was corrupt.
    pub(crate) fn restore_catalog(&mut self, saved: &CatalogFile, is_outdated: bool) {
        self.tables.merge_catalog(saved);
        self.tables.holder.began_empty = saved.holder.began_empty;
        self.tables.holder.is_stale |= is_outdated && self.tables.catalog.exists();
        self.tables.add_initial_user(&self.config.name);
        if self.supports_catalog() {
            self.prepare_offers();
            // Clients can create topics before the catalog exists, and a restart must not make the store look established.
            let is_new =
                self.catalog.started_empty && !self.tables.catalog.exists() && !self.config.namesrvs.is_empty();
            if is_new && self.tables.holder.began_empty.replace(true).is_none() {
                self.writer.mark_changed(Table::Catalog);
            }
        }
    }

    /// Checks that the copy and a Raft entry have room for `row`.
    pub(super) fn check_row_size(&self, row: &Row) -> Result<(), Refusal> {
        let fits = self.tables.catalog.accepts(row);
        #[cfg(feature = "raft")]
        let fits = fits && (!self.is_raft_node() || row.encode().len() + 1024 <= self.max_payload_len());
        if fits {
            return Ok(());
        }
        let reason = "the catalog holds 256 MiB, and one item at most 4 MiB or half of a Raft group's segment; \
                      delete unused items, or use fewer or shorter policies";
        Err(Refusal::new(Code::INVALID_PARAMETER, reason))
    }

    pub(super) fn merge_catalog_row(&mut self, row: &Arc<Row>) {
        self.merge_row_by(row, self.now.mono.plus_ms(READ_TIMEOUT_MS));
    }

    pub(super) fn retry_deferred_rows(&mut self) {
        for (row, deadline) in core::mem::take(&mut self.catalog.deferred) {
            self.merge_row_by(&row, deadline);
        }
    }

    fn merge_row_by(&mut self, row: &Arc<Row>, deadline: Instant) {
        if !self.tables.catalog.accepts(row) || row.kind == Kind::User && !self.config.shares_users() {
            return;
        }
        if let Err(refusal) = self.check_row_size(row) {
            return self.report_unapplied(row, &refusal.remark);
        }
        let old = self.tables.catalog.get(row.kind, &row.name).cloned();
        let broker = self.config.name.clone();
        let step = Step { broker: &broker, is_slave: self.is_slave(), old: old.as_deref(), new: row };
        if step.deletes_data()
            && let Err(missing) = self.delete_data_of(row)
        {
            if self.now.mono < deadline {
                self.load_ahead(missing);
                return self.catalog.deferred.push((Arc::clone(row), deadline));
            }
            self.report_unapplied(row, "its last messages cannot be read; repeat the deletion");
        }
        if let Some(at) = step.ended_lockout(&self.tables.holder) {
            self.tables.holder.lockouts.remove(at);
            self.catalog_context().mark_catalog_changed(None);
        }
        if !self.confirms_own_setting(row)
            && step.must_apply(&self.tables.holder, &|| self.local().value(row.kind, &row.name))
        {
            self.apply_row(row);
        } else if row.kind == Kind::Topic {
            self.follow_retention(old.as_deref(), row);
        }
        #[cfg(not(target_family = "wasm"))]
        if step.retires_store(&self.tables.holder) {
            self.retire_store();
        }
        // A topic's new broker has no connection to its consumers yet.
        if row.kind == Kind::Topic && old.is_some_and(|old| old.hosts().count() < row.hosts().count()) {
            self.announce_route_change(&row.name);
        }
        self.tables.catalog.merge(row);
        self.catalog_context().mark_catalog_changed(Some((row.kind, row.name.clone())));
    }

    /// Sets the broker's own value of an item to the one in `row`.
    pub(super) fn apply_row(&mut self, row: &Row) {
        let name = &*row.name;
        let current = self.local().value(row.kind, &row.name);
        let mut value = row.value(&self.config.name).cloned();
        if self.local().locked_out_at(row.kind, name).is_some() {
            value = Users::restrict(value.as_ref(), current.as_ref());
        }
        // Setting the same value again still overrides an edited file, and a Raft entry may be about to change it.
        if !self.local().is_cataloged(row.kind, name) || value == current && row.kind != Kind::Setting {
            return;
        }
        // `delete_data_of` decides on a cluster-wide deletion that the copy does not have yet.
        let is_new_deletion = row.deleted_at > self.tables.catalog.get(row.kind, name).map_or(0, |old| old.deleted_at);
        let result = match (row.kind, value) {
            (Kind::User, value) => return self.put_user(name, value.as_ref()),
            (Kind::Setting, Some(value)) => self.change_settings(format!("{name}={}", value.0).as_bytes()),
            // A slave copies topics and groups from its master, in step with the log.
            _ if self.is_slave() => Ok(()),
            (Kind::Topic, Some(value)) => {
                self.parse_topic(name, &value).map(|topic| self.set_requested_topic(self.now, topic))
            }
            (Kind::Group, Some(value)) => parse_group(name, &value)
                .and_then(|group| self.tables.groups.set(&self.config, self.now.wall, group))
                .map(|()| self.sync_lite_groups([name])),
            (Kind::Group, None) if !is_new_deletion => {
                self.delete_group(self.now, name, false);
                Ok(())
            }
            _ => Ok(()),
        };
        if let Err(refusal) = result {
            self.report_unapplied(row, &refusal.remark);
        }
    }

    /// Applies a lockout that another broker has reported, without waiting for the owner.
    pub(super) fn follow_lockout(&mut self, item: &ReportItem) {
        let own = self.local().value(Kind::User, &item.name);
        let after = Users::restrict(own.as_ref(), item.value.as_ref());
        if after != own && self.tables.catalog.is_pending_lockout(item) {
            self.put_user(&item.name, after.as_ref());
        }
    }

    fn report_unapplied(&mut self, row: &Row, cause: &str) {
        let reason = format!("cannot apply the change of {} {}: {cause}", row.kind.name(), row.name.escape_debug());
        self.out.push_back(Output::Event(ServerEvent::CatalogFailed { reason }));
    }

    /// Replaces or removes a user. [`Self::enforce_catalog_users`] must follow.
    pub(super) fn put_user(&mut self, name: &str, value: Option<&Text>) {
        AccessControl::copy_user(&mut self.tables.access, name, &Users::from_value(value));
        let before = self.writer.version(Table::Users) as i64;
        self.writer.mark_changed(Table::Users);
        // Only this user needs a comparison with the copy, unless others have changed too.
        if let Some([_, _, users, _]) = &mut self.catalog.compared
            && *users == before
            && self.config.role != Role::Slave
        {
            *users = self.writer.version(Table::Users) as i64;
            self.catalog.unchecked.insert((Kind::User, name.into()));
        }
        self.catalog.has_new_users = true;
        #[cfg(feature = "raft")]
        self.replicate_row(RaftRow::User(name.into()));
    }

    /// Applies the users from a batch of rows to the connections, except `caller`.
    pub(super) fn enforce_catalog_users(&mut self, caller: Option<skylark_core::ids::ConnId>) {
        if core::mem::take(&mut self.catalog.has_new_users) {
            self.enforce_access_control(caller);
        }
    }

    /// Validates the value of a topic, and adds the attributes that record this broker's state.
    pub(super) fn parse_topic(&self, name: &str, value: &Text) -> Result<TopicConfig, Refusal> {
        let mut config = value.to_topic().filter(|config| config.name == name).ok_or_else(invalid_value)?;
        for (key, old) in self.tables.topics.get(name).iter().flat_map(|topic| &topic.config.attributes) {
            if !is_state_attribute(key, old) && config.attributes.iter().all(|(kept, _)| kept != key) {
                config.attributes.push((key.clone(), String::new()));
            }
        }
        self.tables.topics.validate_update(&self.config, config)
    }

    /// Deletes a topic or a group that an operator deleted while this broker was down.
    fn delete_data_of(&mut self, row: &Row) -> Result<(), CacheMiss> {
        let name = &*row.name;
        let topics: Vec<String> = match row.kind {
            _ if !self.local().is_cataloged(row.kind, name) => return Ok(()),
            Kind::Topic => self.with_retry_topics(name).into_iter().collect(),
            Kind::Group => [format!("{RETRY}{name}"), format!("{DLQ}{name}")].into(),
            _ => return Ok(()),
        };
        for key in topics.iter().filter_map(|topic| Some(self.tables.topics.get(topic)?.key)) {
            let queues = self.log.queues();
            for id in 0..queues.queue_count(key) {
                let range = queues.range(key, id);
                let last = if range.is_empty() { None } else { self.log.stored_at(key, id, range.end - 1)? };
                if range.end < queues.next_offset(key, id) || last.is_some_and(|at| at.0 > row.deleted_at) {
                    self.report_unapplied(row, "it has received messages since its deletion; delete it again");
                    return Ok(());
                }
            }
        }
        if row.kind == Kind::Group {
            self.delete_group(self.now, name, true);
        }
        self.drop_topics(self.now, &topics.into_iter().collect());
        Ok(())
    }
}

impl<S: Store> CatalogContext<'_, S> {
    pub(super) fn merge_catalog_head(&mut self, head: &Head) {
        let before = self.tables.catalog.head().clone();
        if !self.tables.catalog.merge_head(head) {
            return;
        }
        if before.id.is_empty() {
            self.tables.holder.name.clone_from(&self.config.name);
            self.catalog.compared = None;
        }
        self.mark_catalog_changed(None);
        let Head { id, epoch, owner, .. } = self.tables.catalog.head().clone();
        if owner != before.owner {
            self.out.push_back(Output::Event(ServerEvent::CatalogOwner { id, epoch, owner }));
        }
    }

    /// Schedules the saving, replication and distribution of a row, or else of the head and the holder.
    pub(super) fn mark_catalog_changed(&mut self, key: Option<Key>) {
        self.tables.holder.is_stale |= self.is_slave;
        self.writer.mark_changed(Table::Catalog);
        self.catalog.wake_links();
        #[cfg(feature = "raft")]
        if let Some(leader) = self.replication.leader_state() {
            leader.mark(RaftRow::Catalog(key.clone()));
            leader.propose_at = Instant(0);
        }
        if !self.is_slave {
            self.catalog.unchecked.extend(key);
        }
    }
}

pub(super) fn parse_group(name: &str, value: &Text) -> Result<GroupConfig, Refusal> {
    let group = GroupConfig::decode(value.0.as_bytes()).ok().filter(|group| group.name == name);
    let group = group.ok_or_else(invalid_value)?;
    crate::state::tables::subscription_groups::check_config(&group).map(|()| group)
}

pub(super) fn invalid_value() -> Refusal {
    Refusal::new(Code::INVALID_PARAMETER, "the catalog cannot hold this item; check its kind, name and value")
}
