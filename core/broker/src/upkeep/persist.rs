//! Persists the metadata tables: detects changes, encodes the files, and responds to the requests that wait for a save.
//!
//! Invariant: the store's checkpoint is written only after the tables include what the log below it implies. A restart
//! reads the log from the checkpoint on, and finds the later deliveries and Raft entries there.

use skylark_core::backend::table_writer::not_saved;
use skylark_core::catalog::HAS_CATALOG;
use skylark_core::ids::LogPos;
use skylark_core::output::Output;
use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::time::Now;
use skylark_core::wire::codes::request;
use skylark_core::wire::json;
use skylark_core::wire::reply::Reply;
use skylark_store::{Store, StoreError, StoreRequest, StoreRequestKind, Table};

use crate::Broker;
use crate::state::statistics::CREATE_LATENCIES;
use crate::state::tables::recent_topics::LARGE_TABLE;

/// Minimum interval between two saves of the edges, in ms.
const EDGES_INTERVAL_MS: u64 = 30_000;

/// The average rate at which the catalog and a large group table are saved while no request waits for them.
const BACKGROUND_BYTES_PER_MS: u64 = 4096;

/// The tables that a Raft node derives from its log.
pub const REPLICATED_TABLES: [Table; 11] = [
    Table::DeletedTopics,
    Table::Topics,
    Table::ConsumerOffsets,
    Table::SubscriptionGroups,
    Table::DelayOffsets,
    Table::RequestModes,
    Table::Users,
    Table::Edges,
    Table::Settings,
    Table::Catalog,
    Table::Replica,
];

impl<S: Store> Broker<S> {
    /// Holds back the write of a checkpoint until the tables that it depends on are saved.
    pub(crate) fn hold_checkpoint(&mut self, write: StoreRequest) {
        self.record_deliveries();
        self.sync_table_versions();
        let tables: &[Table] = if self.is_raft_node() { &REPLICATED_TABLES } else { &[Table::DelayOffsets] };
        self.held_checkpoint = Some((self.writer.save_now(tables), write));
    }

    /// Returns the next table write that is due.
    pub(crate) fn poll_tables(&mut self) -> Option<StoreRequest> {
        if !self.log.has_failed() && !self.is_slave() {
            self.commit_transaction_offsets();
        }
        self.sync_table_versions();
        while let Some(table) = self.writer.next_due(self.now.mono, self.stopping) {
            let (content, after, interval_ms) = self.encode_table(table);
            self.writer.submit(self.now.mono, table, after, content, interval_ms);
            let topics = &self.replication.committed_tables().unwrap_or(&self.tables).topics;
            self.recent_topics.on_submitted(table, topics, &mut self.writer);
            self.recent_offsets.on_submitted(table, &self.tables.offsets, &mut self.writer);
        }
        let checkpoint = self.held_checkpoint.take_if(|(versions, _)| self.writer.are_saved(versions));
        let held =
            checkpoint.or_else(|| self.catalog.held_write.take_if(|(versions, _)| self.writer.are_saved(versions)));
        if let Some((_, write)) = held {
            return Some(write);
        }
        match self.writer.poll(self.durable_offset())? {
            write @ StoreRequest::WriteTable { table: Table::Catalog, .. }
                if HAS_CATALOG && !planted(Bug::CatalogSavedFirst) =>
            {
                let is_recent = !core::mem::take(&mut self.catalog.has_removed_topics)
                    && self.saves_recent_topics()
                    && !self.is_raft_node();
                let topics = if is_recent { Table::RecentTopics } else { Table::Topics };
                let tables = [Table::DeletedTopics, topics, Table::SubscriptionGroups, Table::Users, Table::Settings];
                self.catalog.held_write = Some((self.writer.save_now(&tables), write));
                self.poll_tables()
            }
            write => Some(write),
        }
    }

    /// Encodes a table for saving. Returns:
    ///
    /// - the file content,
    /// - the position up to which the log must be durable before the file is written,
    /// - the minimum time until the next save, in ms.
    pub(crate) fn encode_table(&self, table: Table) -> (Vec<u8>, LogPos, u64) {
        let tables = self.replication.committed_tables().unwrap_or(&self.tables);
        let version = self.writer.version(table);
        let interval = self.config.offset_interval;
        let immediate = |content| (content, LogPos(0), 0);
        // The log of a Raft node already makes each change durable, so no request waits for these files.
        let config = |content| (content, LogPos(0), if self.is_raft_node() { interval } else { 0 });
        let paced = |content: Vec<u8>| {
            let pause = (content.len() as u64 / BACKGROUND_BYTES_PER_MS).min(interval);
            (content, LogPos(0), if self.is_raft_node() { interval } else { pause })
        };
        match table {
            Table::Topics => {
                let can_wait = self.is_raft_node() || self.saves_recent_topics();
                (tables.topics.table().to_file(), LogPos(0), if can_wait { interval } else { 0 })
            }
            Table::RecentTopics => immediate(self.recent_topics.to_file(&tables.topics)),
            Table::SubscriptionGroups if tables.groups.len() >= LARGE_TABLE => paced(tables.groups.table().to_file()),
            Table::SubscriptionGroups => config(tables.groups.table().to_file()),
            Table::DeletedTopics => config(tables.deleted.to_file(self.now.wall)),
            Table::RequestModes => config(json::pretty(&tables.modes.encode())),
            Table::QueueLocks => immediate(self.lock_table().to_file()),
            Table::Losses => immediate(self.losses.table.encode()),
            Table::Edges => (tables.edges.encode(None), LogPos(0), EDGES_INTERVAL_MS),
            Table::Settings => immediate(self.settings.table.encode()),
            Table::Catalog if HAS_CATALOG => {
                paced(tables.catalog_file(tables.catalog.all_rows().cloned().collect()).encode())
            }
            Table::Users => immediate(tables.access.users().to_file()),
            Table::ConsumerOffsets => {
                let table = tables.offsets.table(self.now, self.recent_offsets.counter(&self.writer));
                (table.to_file(), tables.offsets.required_flush_pos, interval)
            }
            Table::RecentOffsets => (
                self.recent_offsets.to_file(&tables.offsets, self.now, &self.writer),
                tables.offsets.required_flush_pos,
                0,
            ),
            Table::DelayOffsets => {
                (self.deferred.progress.table(self.now.wall, version).to_file(), self.derived_end(), interval)
            }
            #[cfg(feature = "raft")]
            Table::Replica => {
                immediate(self.replication.raft.as_ref().map_or_else(Vec::new, |node| node.meta.to_file()))
            }
            #[cfg(not(feature = "raft"))]
            Table::Replica => immediate(Vec::new()),
            // Other components write these tables.
            Table::TimerCheck | Table::Checkpoint | Table::Catalog | Table::KvConfig => immediate(Vec::new()),
        }
    }

    /// Handles a completed or failed table write and responds to the requests that waited for it.
    pub(crate) fn on_table_written<T>(&mut self, now: Now, table: Table, result: &Result<T, StoreError>) {
        let callers = self.writer.on_saved(now.mono, table, result.is_ok());
        if let Err(error) = result {
            self.log.check_store_failure();
            self.on_checkpoint_blocked(now, table, error);
            if self.catalog.held_write.take_if(|(versions, _)| versions.contains(table)).is_some() {
                self.catalog.has_removed_topics = true;
                self.on_table_written(now, Table::Catalog, result);
            }
        }
        if table == Table::Topics && result.is_ok() {
            self.recent_topics.on_table_saved(&mut self.writer);
        }
        if table == Table::DeletedTopics {
            self.trim_deleted();
            if !self.is_raft_node() {
                self.writer.save_now(&[Table::Topics]);
            }
        }
        if table == Table::ConsumerOffsets && result.is_ok() && core::mem::take(&mut self.log.awaits_offsets) {
            self.deferred.request_rescan();
        }
        if matches!(table, Table::ConsumerOffsets | Table::RecentOffsets) {
            if result.is_ok() {
                self.recent_offsets.on_saved(table, &mut self.writer);
            }
            self.release_save_waiters(result.as_ref().err());
        }
        if table == Table::QueueLocks {
            self.on_locks_written(result.is_ok());
        }
        for call in callers {
            if table == Table::DeletedTopics && result.is_ok() {
                self.wait_for_topic(now, call, false);
                continue;
            }
            let create_codes =
                [request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST];
            if create_codes.contains(&call.code) && result.is_ok() {
                self.statistics.create_latency[1].add(CREATE_LATENCIES, now.mono.ms_since(call.received_at));
            }
            self.finish(call, result.as_ref().map(|_| Some(Reply::Done)).map_err(not_saved));
            // A user who disabled or deleted their own account is disconnected after the response.
            self.close_if_revoked(call.conn);
        }
        self.finish_topic_waiters(now);
    }

    /// Handles the failed save of a table that the held checkpoint may depend on. Retention needs checkpoints to free
    /// disk space, so on a full disk it must not wait for that table.
    fn on_checkpoint_blocked(&mut self, now: Now, table: Table, error: &StoreError) {
        let Some((_, write)) = self.held_checkpoint.take_if(|(versions, _)| versions.contains(table)) else { return };
        if self.is_raft_node() || *error != StoreError::Full {
            self.log.handle_stored(
                now,
                &self.config,
                StoreRequestKind::WriteTable(Table::Checkpoint),
                Err(error.clone()),
            );
        } else {
            // A crash before the next save repeats some deliveries, which is better than a disk that stays full.
            self.out.push_back(Output::Store(write));
        }
    }

    /// Returns whether no table has unsaved changes.
    pub(crate) fn are_tables_saved(&self) -> bool {
        let offsets = &self.replication.committed_tables().unwrap_or(&self.tables).offsets;
        let transactions_saved = self.is_slave() || self.is_raft_node() || self.deferred.transactions.is_saved();
        self.writer.is_clean() && !offsets.is_dirty() && !self.deferred.progress.is_dirty() && transactions_saved
    }

    /// Begins the shutdown: no new messages are accepted, and everything in memory is flushed and saved.
    pub(crate) fn stop(&mut self, now: Now) {
        if !core::mem::replace(&mut self.stopping, true) {
            self.log.stop();
            if !self.is_slave() && !self.is_raft_node() {
                self.deferred.timer.prepare_shutdown(now);
            }
            self.unregister();
        }
    }
}
