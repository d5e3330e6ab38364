//! The rules by which the owner derives the next state of a row.
//!
//! Invariant: adopting one broker's report changes the value of no other listed broker, except for a lockout, a shared
//! setting and a topic's retention.

use alloc::sync::Arc;

use super::{Catalog, is_droppable, is_retirement};
use crate::auth::Users;
use crate::config::shared::is_shared;
use crate::ordered::OrdMap;
use crate::prelude::*;
use crate::time::Unix;
use crate::wire::body::catalog::{Entry, Head, Kind, Report, ReportItem, RetentionRole, Row, Text};

/// The number of deleted topics and groups that the catalog remembers at least.
pub(super) const KEPT_TOMBSTONES: usize = 10_000;

/// A row that the owner is changing.
#[derive(Debug)]
pub struct Draft {
    old: Arc<Row>,
    pub definition: Option<Text>,
    /// The value of each listed broker.
    pub values: OrdMap<String, Option<Text>>,
    /// The broker and the number of the report that is being adopted.
    report: Option<(String, i64)>,
    /// Whether brokers must apply the result, even over their own unreported changes.
    is_cluster_wide: bool,
}

impl Draft {
    /// Returns the definition and the value of each listed broker.
    pub fn variants(&mut self) -> impl Iterator<Item = &mut Option<Text>> {
        self.values.values_mut().chain([&mut self.definition])
    }

    /// Gives the definition and every listed broker the same value.
    pub fn set_all(&mut self, value: Option<&Text>) {
        self.variants().for_each(|variant| *variant = value.cloned());
    }
}

impl Catalog {
    /// Starts a cluster-wide change of a row.
    pub fn draft(&self, kind: Kind, name: &str) -> Draft {
        let old = self.get(kind, name).cloned().unwrap_or_else(|| Arc::new(Row::new(kind, name)));
        let values =
            old.entries.iter().map(|entry| (entry.broker.clone(), old.value(&entry.broker).cloned())).collect();
        Draft { definition: old.definition.clone(), old, values, report: None, is_cluster_wide: true }
    }

    /// Returns the change that records a reported item, or `None` if the item is outdated. `default_ms` is the retention of a
    /// topic without its own.
    pub fn adopt(&self, report: &Report, item: &ReportItem, default_ms: i64) -> Option<Draft> {
        let mut draft = Draft { is_cluster_wide: false, ..self.draft(item.kind, &item.name) };
        // Each report repeats a lockout until the broker learns of its adoption.
        let first_report = item.locked_out_at.unwrap_or(report.number);
        if draft.old.entry(&report.broker).is_some_and(|entry| entry.report >= first_report) {
            return None;
        }
        let value = match item.locked_out_at {
            // This owner has yet to receive the user that the broker locked out.
            Some(_) if item.base > draft.old.written_at => return None,
            Some(at) => {
                if item.base == draft.old.written_at {
                    draft.values.insert(report.broker.clone(), item.value.clone());
                }
                // A lockout from before a deletion does not apply to a new user with the same name.
                if at > draft.old.deleted_at {
                    draft.variants().for_each(|user| *user = Users::restrict(user.as_ref(), item.value.as_ref()));
                }
                draft.is_cluster_wide = true;
                draft.values.get(&report.broker).unwrap_or(&draft.definition).clone()
            }
            None if item.base != draft.old.written_at => return None,
            None if item.kind != Kind::Broker && self.brokers().all(|name| name != report.broker) => return None,
            None => item.value.clone(),
        };
        if item.kind == Kind::Broker {
            draft.definition.clone_from(&value);
        }
        // The other members keep a user that one has deleted, but a new broker must not get it.
        if item.kind == Kind::User
            && value.is_none()
            && let Some(user) = draft.definition.take()
        {
            for name in self.brokers() {
                draft.values.entry(name.into()).or_insert_with(|| Some(user.clone()));
            }
        }
        if item.kind == Kind::Setting && is_shared(&item.name) && value.is_some() && draft.definition.is_some() {
            draft.set_all(value.as_ref());
            draft.is_cluster_wide = true;
        }
        let reported = value.as_ref().filter(|_| item.kind == Kind::Topic).and_then(Text::retention);
        let current = draft.definition.as_ref().filter(|_| item.kind == Kind::Topic).and_then(Text::retention);
        draft.values.insert(report.broker.clone(), value);
        if let (Some(role), Some(reported), Some(current)) = (item.retention, reported, current) {
            let retention = match role {
                RetentionRole::Follows => current,
                RetentionRole::Offers => current.union(reported, default_ms),
                RetentionRole::Changes => reported,
            };
            // Skylark 0.2 does not follow, so its entry can have another retention that it has yet to offer.
            let is_affected = |value: &&mut Text| value.retention().is_some_and(|it| it == current || it == reported);
            draft.variants().flatten().filter(is_affected).for_each(|value| value.set_retention(retention));
        }
        draft.report = Some((report.broker.clone(), report.number));
        Some(draft)
    }

    /// Returns whether `item` is a lockout that no cluster-wide change in this copy has adopted or overtaken.
    pub fn is_pending_lockout(&self, item: &ReportItem) -> bool {
        item.locked_out_at.is_some() && self.get(Kind::User, &item.name).is_some_and(|row| row.written_at == item.base)
    }

    /// Returns the changes that remove a retired broker from the other rows.
    pub fn without_broker(&self, broker: &str) -> Vec<Draft> {
        // The remaining brokers may now agree on a value.
        let is_affected = |row: &&Arc<Row>| row.entry(broker).is_some() || row.overrides().next().is_some();
        let rows = self.all_rows().filter(|row| row.kind != Kind::Broker).filter(is_affected);
        rows.map(|row| Draft { is_cluster_wide: false, ..self.draft(row.kind, &row.name) }).collect()
    }

    /// Returns the row that results from `draft`, with the next version.
    pub fn finish(&self, mut draft: Draft, now: Unix) -> Arc<Row> {
        let old = Arc::clone(&draft.old);
        let kind = draft.old.kind;
        if kind != Kind::Broker {
            draft.values.retain(|broker, _| self.brokers().any(|name| name == broker));
            draft.definition = self.agreed_definition(&draft).cloned();
        }
        let Draft { definition, values, report, is_cluster_wide, .. } = draft;
        let entries = values.into_iter().map(|(broker, value)| {
            let adopted = report.as_ref().filter(|(name, _)| *name == broker).map(|(_, number)| *number);
            let report = adopted.or(old.entry(&broker).map(|entry| entry.report)).unwrap_or(0);
            let inherits = value == definition;
            Entry { broker, report, inherits, value: value.filter(|_| !inherits) }
        });
        let entries = entries.collect();
        let version = self.version().saturating_add(1);
        let mut row = Row { name: old.name.clone(), version, definition, entries, ..*old };
        let at = now.0.max(old.written_at.max(old.deleted_at).saturating_add(1));
        if is_cluster_wide {
            row.written_at = at;
            if kind == Kind::User && is_restriction(&old, &row) {
                row.restricted_at = at;
            }
        }
        if row.is_tombstone() && (is_cluster_wide || kind == Kind::User) || is_retirement(&row) && !is_retirement(&old)
        {
            row.deleted_at = at;
        }
        Arc::new(row)
    }

    /// Returns the value on which all brokers agree, or else the current definition. A command that was sent to each
    /// broker, as Apache's tools do, therefore applies to future brokers too.
    fn agreed_definition<'a>(&self, draft: &'a Draft) -> Option<&'a Text> {
        let current = draft.definition.as_ref();
        if draft.old.kind.is_placed() {
            let hosted = || draft.values.values().flatten();
            return hosted().find(|value| Some(*value) == current).or_else(|| hosted().next());
        }
        // Operators set this to take one broker out of service.
        if draft.old.kind == Kind::Setting && draft.old.name == "brokerPermission" {
            return current;
        }
        let mut values = self.brokers().map(|name| draft.values.get(name).map_or(current, Option::as_ref));
        values.next().filter(|first| values.all(|value| value == *first)).unwrap_or(current)
    }

    /// Returns a head that drops the oldest rows of deleted topics and groups, if there are too many.
    pub fn pruned_head(&self) -> Option<Head> {
        if self.droppable < 2 * KEPT_TOMBSTONES {
            return None;
        }
        let newest_first = self.by_version.iter().rev().filter_map(|(_, kind, name)| self.get(*kind, name));
        let horizon = newest_first.filter(|row| is_droppable(row)).nth(KEPT_TOMBSTONES)?.version;
        Some(Head { horizon, ..self.head.clone() })
    }
}

/// Returns whether the step from `old` to `new` locks out a user or one of its subjects on any broker.
fn is_restriction(old: &Row, new: &Row) -> bool {
    let listed = new.entries.iter().map(|entry| (old.value(&entry.broker), new.value(&entry.broker)));
    let mut steps = listed.chain([(old.definition.as_ref(), new.definition.as_ref())]);
    steps.any(|(before, after)| after.is_some() && Users::restrict(before, after).as_ref() != before)
}
