//! Applies the table changes of committed Raft entries.
//!
//! The tables on disk contain only committed changes, and cover at least the store's checkpoint (see `tables::persist`).
//! A restarted node applies the entries after its checkpoint again.

use crate::Broker;
use crate::state::history::events::EventKind;
use crate::state::replication::raft::change::Change;
use crate::state::tables::Tables;
use skylark_core::auth::AccessControl;
use skylark_core::output::{Output, ServerEvent};
use skylark_core::planted::{Bug, planted};
use skylark_core::time::Now;
use skylark_store::consume_queue::TopicKey;
use skylark_store::{Store, Table};

impl<S: Store> Broker<S> {
    /// Applies the payload of a committed entry from `term`. The error is the kind of a change that it cannot read.
    pub(super) fn apply_payload(&mut self, term: u64, payload: &[u8]) -> Result<(), u8> {
        let Some(node) = &self.replication.raft else { return Ok(()) };
        for change in Change::decode_all(payload, &node.meta.keys)? {
            match change {
                Change::SnapshotStart => self.start_snapshot(term),
                Change::SnapshotEnd => self.finish_snapshot(),
                Change::Setting { key, value, version } => {
                    let changed = self.apply_setting(key, &value, version);
                    self.announce_settings(changed.into_iter().collect());
                }
                Change::Lock { .. } | Change::LocksStart | Change::LocksEnd { .. } => self.apply_lock_change(change),
                Change::DelayLevel(index, next) => self.deferred.progress.advance_level(index, next),
                Change::TimerMark(mark) => {
                    self.deferred.progress.add_mark(mark);
                    if self.is_slave() {
                        self.deferred.resolve_topics(self.log.queues());
                        self.deferred.request_rescan();
                    }
                }
                _ => self.apply_table_change(&change),
            }
        }
        Ok(())
    }

    fn apply_table_change(&mut self, change: &Change) {
        let Some(node) = &mut self.replication.raft else { return };
        match change {
            Change::Deleted(..) => {
                node.has_deletions = true;
                self.writer.mark_changed(Table::DeletedTopics);
            }
            Change::Mode(..) => self.writer.mark_changed(Table::RequestModes),
            Change::Edge(..) => self.writer.mark_changed(Table::Edges),
            Change::Catalog(_) => {
                self.writer.mark_changed(Table::Catalog);
                self.catalog.wake_links();
            }
            Change::User(..) => self.writer.mark_changed(Table::Users),
            _ => {}
        }
        let now = self.now;
        let log = &mut self.log;
        if let Some(leader) = &mut node.serving {
            // The broker's own tables have had this change since the request.
            return apply_to(&mut leader.committed, now, change, |name| log.topic(name));
        }
        match change {
            Change::User(..) if planted(Bug::UsersNotReplicated) => return,
            Change::InFlight(_, update) if !update.removed.is_empty() && planted(Bug::PopAcksNotReplicated) => return,
            _ => {}
        }
        if let Some(snapshot) = node.table_sync.tables_mut() {
            apply_to(snapshot, now, change, |name| log.topic(name));
        }
        self.record_replicated_change(change);
        match change {
            Change::Topic(config) if self.tables.topics.get(&config.name).is_none() => {
                self.out.push_back(Output::Event(ServerEvent::TopicCreated { topic: config.name.clone() }));
            }
            Change::TopicRemoved(name) => self.forget_topic_metrics(name),
            _ => {}
        }
        apply_to(&mut self.tables, now, change, |name| self.log.topic(name));
        match change {
            Change::User(..) => self.enforce_access_control(None),
            Change::LightOffset((group, queue), _) => self.measure_light_lag(group, queue),
            _ => {}
        }
    }

    /// Adds a change that a follower is about to apply to the history. A snapshot repeats rows, which are not changes.
    fn record_replicated_change(&mut self, change: &Change) {
        let tables = &self.tables;
        match change {
            Change::Topic(config) => {
                let old = tables.topics.get(&config.name).map(|topic| &topic.config);
                if old != Some(config) {
                    self.record_topic_change(&config.name, old.is_none());
                }
            }
            Change::TopicRemoved(name) if tables.topics.get(name).is_some() => {
                self.record_change(EventKind::TopicDeleted, name, "");
            }
            Change::GroupRemoved(name) if tables.groups.get(name).is_some() => {
                self.record_change(EventKind::GroupDeleted, name, "");
            }
            Change::Offset((group, topic, id), offset, true)
                if !tables.offsets.has_pending_reset(group, topic, *id)
                    || tables.offsets.get(group, topic, *id) != Some(*offset) =>
            {
                self.record_offset_reset(group, topic, false);
            }
            _ => {}
        }
    }

    /// Replaces the broker's tables with committed ones, after a snapshot or the loss of the leadership.
    pub(super) fn install_tables(&mut self, mut tables: Tables) {
        tables.topics.supersede(self.now.wall, self.tables.topics.version());
        tables.offsets.touch_all();
        let old = core::mem::replace(&mut self.tables, tables);
        for topic in old.topics.iter() {
            if self.tables.topics.get(&topic.name).is_none() {
                self.forget_topic_metrics(&topic.name);
            }
        }
        for table in [Table::SubscriptionGroups, Table::ConsumerOffsets, Table::RequestModes, Table::DeletedTopics] {
            self.writer.mark_changed(table);
        }
        if old.edges.rows != self.tables.edges.rows {
            self.writer.mark_changed(Table::Edges);
        }
        if self.tables.catalog.exists() {
            self.writer.mark_changed(Table::Catalog);
        }
        if old.access != self.tables.access {
            self.writer.mark_changed(Table::Users);
            self.enforce_access_control(None);
        }
        self.reload_lite_groups();
        self.register_now();
    }
}

/// Applies a change to `tables`. `intern` returns the interned id of a topic name.
fn apply_to(tables: &mut Tables, now: Now, change: &Change, intern: impl FnOnce(&str) -> TopicKey) {
    match change {
        Change::Topic(config) => _ = tables.topics.set(now.wall, config.clone(), intern(&config.name)),
        Change::TopicRemoved(name) => {
            tables.topics.remove(now.wall, name);
            tables.offsets.remove_topic(name);
        }
        Change::Deleted(topic, queues) => tables.deleted.merge(topic, queues),
        Change::Group(config) => tables.groups.put(now.wall, config.clone()),
        Change::GroupRemoved(name) => tables.groups.remove(now.wall, name),
        Change::GroupOffsetsRemoved(name) => tables.offsets.remove_group(name),
        Change::Subscription(row) => tables.offsets.put_subscription((**row).clone()),
        Change::SubscriptionRemoved(group, topic) => tables.offsets.remove_subscription(group, topic),
        Change::Forbidden(pair, mask) => tables.groups.put_forbidden(now.wall, pair.clone(), *mask),
        // The leader has enforced the same size limit.
        Change::Mode((topic, group), mode) => _ = tables.modes.set(topic.clone(), group.clone(), *mode),
        Change::Offset(queue, offset, is_reset) => tables.offsets.apply_offset(queue, *offset, *is_reset),
        Change::LightOffset((group, queue), Some(offset)) => tables.offsets.commit_light(group, queue, *offset),
        Change::LightOffset((group, queue), None) => tables.offsets.remove_light(group, queue),
        Change::InFlight(queue, update) => tables.offsets.apply_in_flight(now, queue, update),
        Change::User(name, source) => AccessControl::copy_user(&mut tables.access, name, source),
        Change::Catalog(part) => tables.merge_catalog(part),
        Change::Edge(id, Some(edge)) => _ = tables.edges.rows.insert(id.clone(), (**edge).clone()),
        Change::Edge(id, None) => _ = tables.edges.rows.remove(id),
        _ => {}
    }
}
