//! Snapshots of the tables, for a node that has skipped entries in a catch-up or has started with an empty store.
//!
//! The node asks the leader, which writes every row of every table into the log. The snapshot is therefore ordered with
//! all other changes, and needs no transfer protocol. The other nodes apply it too, without effect.

use alloc::sync::Arc;

use skylark_core::auth::{AccessControl, Users};
use skylark_core::catalog::Catalog;
use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_core::wire::body::GroupTable;
use skylark_core::wire::body::catalog::Holder;
use skylark_core::wire::body::settings::SettingOverride;
use skylark_store::{Store, Table};

use crate::Broker;
use crate::state::raft_frame::{RaftPayload, TableMessage};
use crate::state::replication::raft::change::Change;
use crate::state::replication::raft::node::RaftNode;
use crate::state::replication::raft::pending::Row;
use crate::state::replication::raft::table_sync::TableSync;
use crate::state::tables::Tables;
use crate::state::tables::deleted::DeletedTopics;
use crate::state::tables::edges::Edges;
use crate::state::tables::offsets::ConsumerOffsets;
use crate::state::tables::request_modes::RequestModes;
use crate::state::tables::subscription_groups::SubscriptionGroups;
use crate::state::tables::topics::Topics;
use crate::upkeep::persist::REPLICATED_TABLES;

/// Interval between a node's requests for a snapshot, in ms.
const REQUEST_INTERVAL_MS: u64 = 1000;

impl RaftNode {
    /// Returns whether electing this node could end an outage. This node and its reachable peers must be a majority, and
    /// one of them must have tables.
    fn could_restore_service(&self) -> bool {
        let reachable = || self.peers.0.values().filter(|peer| peer.is_reachable == Some(true));
        2 * (reachable().count() + 1) > self.peers.0.len() + 1
            && (!self.meta.lacks_tables || reachable().any(|peer| peer.is_current))
    }
}

impl<S: Store> Broker<S> {
    /// On a node that lacks tables, requests a snapshot if one is due, or completes the snapshot once it is saved.
    pub(super) fn sync_tables(&mut self, now: Instant) {
        let Some(node) = self.replication.raft.as_mut().filter(|node| node.needs_snapshot()) else { return };
        match node.leader() {
            Some(leader) if leader == node.id => {}
            Some(leader) if node.peers.0.get(&leader).is_none_or(|peer| peer.is_current) => node.leaderless_ticks = 0,
            // A leader that lacks tables sends no snapshot. It waits for a peer that can take over.
            _ => node.leaderless_ticks += usize::from(node.could_restore_service()),
        }
        match &node.table_sync {
            TableSync::Saving(versions) if self.writer.are_saved(versions) => {
                node.table_sync = TableSync::Idle;
                node.meta.lacks_tables = false;
                node.meta.tables_in_log = true;
                node.meta.tables_outdated = false;
                self.writer.mark_changed(Table::Replica);
            }
            TableSync::Saving(_) => {}
            // A snapshot that started in an earlier term may never end.
            TableSync::Receiving(term, _) if *term == node.meta.term => {}
            _ => {
                let leader = node.leader().filter(|leader| *leader != node.id);
                let Some((leader, entries)) = leader.zip(node.entries()) else { return };
                if node.request_snapshot_at <= now {
                    let request = RaftPayload::Tables(TableMessage::NeedSnapshot(entries.commit_index));
                    node.peers.enqueue_control(leader, node.encode_frame(request));
                    node.request_snapshot_at = now.plus_ms(REQUEST_INTERVAL_MS);
                }
            }
        }
    }

    /// On the leader, queues a snapshot for a node that has applied the entries up to index `applied`. Does nothing if
    /// that node has yet to reach the previous snapshot.
    pub(super) fn write_snapshot(&mut self, applied: u64) {
        let Some(node) = &mut self.replication.raft else { return };
        let next_index = node.entries().map_or(0, |entries| entries.last() + 1);
        let Some(leader) = node.serving.as_deref_mut().filter(|leader| leader.snapshot_index <= applied) else {
            return;
        };
        leader.snapshot_index = next_index;
        leader.propose_at = self.now.mono;
        leader.mark_all(&self.tables);
        // A new node cannot tell that its configuration was edited after a change, so it must not get an ended override.
        let in_force = self.settings.table.settings.iter().filter(|change| change.is_in_force());
        for SettingOverride { key, value, version, .. } in in_force.cloned() {
            leader.put_if_absent(Row::Setting(key.clone()), Change::Setting { key, value, version });
        }
        // A node derives its delivery progress from the records in the log. Records from Apache RocketMQ or from store
        // format 3 name no source, so the snapshot includes the progress too.
        for (index, next) in self.deferred.progress.levels() {
            leader.put(Row::DelayLevel(index), Change::DelayLevel(index, next));
        }
        for (number, mark) in (1..).zip(self.deferred.progress.marks()) {
            leader.put(Row::TimerMark(number), Change::TimerMark(*mark));
        }
    }

    /// Starts building new tables if this node needs the snapshot that begins here.
    pub(super) fn start_snapshot(&mut self, term: u64) {
        let Some(node) = self.replication.raft.as_mut().filter(|node| node.needs_snapshot()) else { return };
        if !matches!(node.table_sync, TableSync::Saving(_)) {
            let tables = Tables {
                topics: Topics::default(),
                groups: SubscriptionGroups::restore(GroupTable::default()),
                offsets: ConsumerOffsets::default(),
                modes: RequestModes::default(),
                deleted: DeletedTopics::default(),
                edges: Edges::default(),
                catalog: Catalog::default(),
                holder: Holder::default(),
                access: Arc::new(AccessControl::with_users(
                    self.config.auth.clone(),
                    &self.config.cluster,
                    Users::default(),
                )),
            };
            node.table_sync = TableSync::Receiving(term, Box::new(tables));
        }
    }

    /// Installs the snapshot that ends here, if this node has applied all of it.
    pub(super) fn finish_snapshot(&mut self) {
        let Some(node) = &mut self.replication.raft else { return };
        if node.is_serving() && !core::mem::replace(&mut node.meta.tables_in_log, true) {
            self.writer.mark_changed(Table::Replica);
        }
        let mut tables = match core::mem::take(&mut node.table_sync) {
            TableSync::Receiving(_, tables) => tables,
            other => return node.table_sync = other,
        };
        tables.add_initial_user(&self.config.name);
        self.history.progress.ignore_all(1);
        if !planted(Bug::LogWithoutTopics) {
            self.install_tables(*tables);
        }
        self.sync_table_versions();
        let versions = self.writer.save_now(&REPLICATED_TABLES);
        if let Some(node) = &mut self.replication.raft {
            node.table_sync = TableSync::Saving(versions);
        }
    }
}
