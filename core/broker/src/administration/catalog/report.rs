//! Reports the changes that a broker made itself, and adopts such reports on the owner.
//!
//! These changes come from automatic creation, from tools that address one broker, and from lockouts without the owner.
//! They take effect at once, and the report follows whenever the owner can be reached.

use alloc::sync::Arc;

use skylark_core::catalog::{Draft, PAGE_BYTES, is_retirement};
use skylark_core::config::shared::is_shared;
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::wire::body::catalog::{Kind, Report, ReportItem, Row};
use skylark_core::wire::reply::Refusal;
use skylark_store::{Store, Table};

use super::context::CatalogContext;
use crate::Broker;

impl<S: Store> Broker<S> {
    pub(super) fn report_own_changes(&mut self) {
        if !self.tables.catalog.exists() || self.is_slave() || self.tables.holder.is_joining.is_some() {
            return;
        }
        if core::mem::take(&mut self.tables.holder.is_stale) {
            let rows = self.tables.catalog.all_rows();
            let is_definite = |row: &&Arc<Row>| {
                row.definition.is_some() || row.deleted_at > 0 || row.entry(&self.config.name).is_some()
            };
            for row in rows.filter(is_definite).cloned().collect::<Vec<_>>() {
                self.apply_row(&row);
            }
            self.catalog_context().mark_catalog_changed(None);
        }
        if let Some(save) = self.catalog.report_save {
            let is_durable = match self.replication.committed_tables() {
                Some(committed) => committed.holder.last_report >= self.catalog.report.number,
                None => self.writer.saved_version(Table::Catalog) >= save,
            };
            if !is_durable {
                return;
            }
            self.catalog.report_save = None;
            self.adopt_own_report();
            self.catalog.wake_links();
        }
        self.catalog_context().collect_changed_keys();
        // On a Raft leader, a setting takes effect only once it is committed.
        let local = self.local();
        let is_due = !self.catalog.unchecked.is_empty() && local.is_current_master() && local.is_catalog_committed();
        if is_due && self.catalog_context().compare_changed_keys() {
            self.adopt_own_report();
        }
    }

    pub(super) fn adopt_own_report(&mut self) {
        if self.local().is_catalog_owner() && self.catalog.report_save.is_none() {
            self.adopt_report(&self.catalog.report.clone());
        }
    }

    pub(super) fn adopt_report(&mut self, report: &Report) {
        for item in &report.items {
            if let Some(draft) = self.tables.catalog.adopt(report, item, self.default_retention_ms()) {
                self.write_or_log(draft);
            }
        }
    }

    pub(super) fn set_broker_state(&mut self, broker: &str, state: &str) {
        let mut draft = self.tables.catalog.draft(Kind::Broker, broker);
        draft.set_all(Some(&state.into()));
        self.write_or_log(draft);
    }

    pub(super) fn write_or_log(&mut self, draft: Draft) {
        if let Err(refusal) = self.write_catalog(draft) {
            self.out.push_back(Output::Event(ServerEvent::CatalogFailed { reason: refusal.remark }));
        }
    }

    /// Makes a change as the owner.
    pub(super) fn write_catalog(&mut self, draft: Draft) -> Result<(), Refusal> {
        let row = self.tables.catalog.finish(draft, self.now.wall);
        self.check_row_size(&row)?;
        self.merge_catalog_row(&row);
        if is_retirement(&row) {
            self.tables.catalog.without_broker(&row.name).into_iter().for_each(|draft| self.write_or_log(draft));
        }
        if let Some(head) = self.tables.catalog.pruned_head() {
            self.catalog_context().merge_catalog_head(&head);
        }
        Ok(())
    }
}

impl<S: Store> CatalogContext<'_, S> {
    fn collect_changed_keys(&mut self) {
        let topics = self.tables.topics.version().counter;
        let groups = self.tables.groups.version().counter;
        let [users, settings] = [Table::Users, Table::Settings].map(|table| self.writer.version(table) as i64);
        let counters = [topics, groups, users, settings];
        let before = self.catalog.compared.replace(counters);
        if before == Some(counters) {
            return;
        }
        self.catalog.unchecked.insert((Kind::Broker, self.config.name.clone()));
        // A locked-out user can be missing from both the table and the copy.
        self.catalog.unchecked.extend(self.tables.holder.lockouts.iter().map(|(name, _)| (Kind::User, name.clone())));
        for (at, kind) in [(0, Kind::Topic), (0, Kind::Home), (1, Kind::Group), (2, Kind::User), (3, Kind::Setting)] {
            let names: Vec<String> = match before {
                Some(before) if before[at] == counters[at] => continue,
                Some([topics, ..]) if kind.is_placed() => {
                    self.tables.topics.changed_since(topics).map(|topic| topic.name.clone()).collect()
                }
                _ => {
                    self.tables.catalog.rows(kind).map(|row| row.name.clone()).chain(self.local().names(kind)).collect()
                }
            };
            self.catalog.unchecked.extend(names.into_iter().map(|name| (kind, name)));
        }
    }

    /// Compares the changed items with the copy, and starts a new report unless the current one has all differences.
    /// Returns whether it has.
    fn compare_changed_keys(&mut self) -> bool {
        let mut keys = core::mem::take(&mut self.catalog.differing);
        keys.extend(core::mem::take(&mut self.catalog.unchecked));
        let mut items = Vec::new();
        let mut bytes = 0;
        let mut adopted = 0;
        keys.retain(|(kind, name)| {
            if bytes >= PAGE_BYTES {
                return true;
            }
            if !self.local().needs_report(*kind, name) {
                return false;
            }
            let row = self.tables.catalog.get(*kind, name);
            let value = self.local().value(*kind, name);
            let locked_out_at = self.local().locked_out_at(*kind, name);
            adopted = adopted.max(row.and_then(|row| row.entry(&self.config.name)).map_or(0, |entry| entry.report));
            bytes += 64 + name.len() + value.as_ref().map_or(0, |value| value.0.len());
            let base = row.map_or(0, |row| row.written_at);
            let retention = (*kind == Kind::Topic).then(|| self.local().retention_role(name));
            items.push(ReportItem { kind: *kind, name: name.clone(), base, value, locked_out_at, retention });
            true
        });
        self.catalog.differing = keys;
        let mut reported = self.catalog.report.items.iter();
        if items.is_empty() {
            self.catalog.report = Report::default();
        } else if adopted >= self.catalog.report.number || !items.iter().all(|item| reported.any(|old| old == item)) {
            let number = self.tables.holder.next_report(self.now.wall.0.max(adopted.saturating_add(1)));
            self.tables.holder.record_report(core::mem::replace(&mut self.catalog.has_reported, true));
            self.mark_catalog_changed(None);
            for item in items.iter().filter(|item| item.kind == Kind::Setting && is_shared(&item.name)) {
                let reported = item.value.clone().map(|value| (item.name.clone(), value));
                let is_new = reported.as_ref().is_some_and(|it| !self.catalog.reported_settings.contains(it));
                self.catalog.reported_settings.extend(reported.filter(|_| is_new));
            }
            self.catalog.report = Report { broker: self.config.name.clone(), number, items };
            self.catalog.report_save = Some(self.writer.version(Table::Catalog));
        } else {
            return true;
        }
        false
    }

    pub(super) fn random_id(&self, purpose: &str) -> String {
        // The seed also keys hash tables, so the ID must not reveal it.
        let secret = skylark_core::wire::sign::Secret::new(format!("{}", self.catalog.seed));
        format!("{:016x}", u64::from_be_bytes(secret.derive(purpose, &self.now.wall.0.to_be_bytes())))
    }
}
