//! Metadata synchronization: a slave copies its master's metadata tables. They hold the topics, subscription groups,
//! consumer offsets, and the delivery progress of delayed and timer messages.
//!
//! After fetching the tables, the slave asks where the master's log ends. It applies the tables only once its own log
//! has reached that position (DEL-9). Consumer offsets therefore never point past the local messages, even if this
//! broker becomes the next master.
//!
//! A slave does not deliver delayed or timer messages itself. It saves the master's delivery progress, together with
//! the later deliveries that it finds in the log.

use core::ops::Range;

use crate::Broker;
use crate::state::deferred::progress::DeliveryProgress;
use crate::state::replication::master_link::{SYNC_INTERVAL_MS, SYNCED_TABLES};
use crate::state::tables::edges::Edges;
use crate::state::tables::request_modes::RequestModes;
use crate::state::tables::subscription_groups::SubscriptionGroups;
use crate::state::tables::topics::{READ, WRITE, plain_config};
use skylark_core::ids::LogPos;
use skylark_core::ordered::OrdSet;
use skylark_core::output::Output;
use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::time::Now;
use skylark_core::wire::WireError;
use skylark_core::wire::body::edge::EdgeList;
use skylark_core::wire::body::pop::ModeTable;
use skylark_core::wire::body::{DelayTable, GroupTable, KeyValues, OffsetTable, TopicConfigTable};
use skylark_core::wire::response::Response;
use skylark_store::timer::TimerCheckpoint;
use skylark_store::{Store, StoreRequest, Table};

/// Reads the start and end of the master's log from the master's response to a runtime info request.
pub fn log_range(response: &Response<'_>) -> Option<Range<LogPos>> {
    let info = KeyValues::decode(response.body).ok().filter(|_| response.is_success())?;
    let offset_of = |name| info.entries.iter().find(|(key, _)| key == name)?.1.parse().ok().map(LogPos);
    Some(offset_of("commitLogMinOffset")?..offset_of("commitLogMaxOffset")?)
}

impl<S: Store> Broker<S> {
    /// Applies the metadata tables that this slave fetched from its master. Does nothing until the local log has caught
    /// up with them, at log position `tables_valid_at`.
    pub(crate) fn apply_master_tables(&mut self, now: Now) {
        let visible = self.log.visible();
        let Some(master) = &mut self.replication.master else { return };
        if master.tables_valid_at.is_none_or(|at| at > visible) {
            return;
        }
        master.tables_valid_at = None;
        self.history.record_sync(now.mono);
        master.synced_pos = master.sync_start_pos;
        master.released_end = master.log_start;
        master.next_sync_at = now.mono.plus_ms(SYNC_INTERVAL_MS);
        master.has_empty_queues |= master.tables.len() == SYNCED_TABLES.len();
        for (table, bytes) in core::mem::take(&mut master.tables) {
            // Keep the local table if the master's is missing or cannot be decoded.
            if !(bytes.is_empty() || table == Table::Topics && planted(Bug::LogWithoutTopics)) {
                let _ = self.apply_master_table(now, table, &bytes);
            }
        }
        self.poll_register();
    }

    fn apply_master_table(&mut self, now: Now, table: Table, bytes: &[u8]) -> Result<(), WireError> {
        match table {
            Table::Topics => self.apply_master_topics(now, TopicConfigTable::decode(bytes)?),
            Table::SubscriptionGroups => self.tables.groups = SubscriptionGroups::restore(GroupTable::decode(bytes)?),
            Table::ConsumerOffsets => self.apply_master_offsets(now, OffsetTable::decode(bytes)?),
            Table::RequestModes => {
                let modes = RequestModes::restore(ModeTable::decode(bytes)?);
                if modes.encode() != self.tables.modes.encode() {
                    self.tables.modes = modes;
                    self.writer.mark_changed(Table::RequestModes);
                }
            }
            Table::Edges => {
                self.tables.edges = Edges::restore(EdgeList::decode(bytes)?);
                self.writer.mark_changed(table);
            }
            Table::DelayOffsets => {
                let mut progress = DeliveryProgress::restore(&DelayTable::decode(bytes)?);
                if let Some(master) = &self.replication.master {
                    progress.merge(&master.recent_deliveries.table(now.wall, 0));
                }
                self.deferred.progress = progress;
                self.writer.mark_changed(table);
            }
            Table::TimerCheck => {
                let check = TimerCheckpoint::decode(bytes).ok_or(WireError::Malformed { item: "timercheck", at: 0 })?;
                self.out
                    .push_back(Output::Store(StoreRequest::WriteTable { table, bytes: check.for_rebuild().encode() }));
            }
            #[cfg(feature = "raft")]
            Table::Replica => self.log.restore_empty_queues(&skylark_core::wire::body::RaftMeta::decode(bytes)?, now),
            _ => {}
        }
        Ok(())
    }

    /// Creates the topics that have messages in the local log but are missing from the topic table, so that consumers
    /// can read those messages. This happens if a replica loses its master before it has synchronized a new topic.
    pub(crate) fn recover_unsynced_topics(&mut self, now: Now) {
        let at = self.replication.master.as_ref().map_or(LogPos(0), |master| master.synced_pos);
        let is_unsynced = |name: &str| {
            self.tables.topics.get(name).is_none() && !self.is_system_topic(name) && self.has_message_since(name, at)
        };
        let found = self.log.queues().topics().filter(|(name, _)| is_unsynced(name));
        // The log reveals only the queues that received messages, and the topic may have had more. Create at least the
        // default number of queues.
        let min_queues = self.config.default_topic_queues;
        let found: Vec<_> =
            found.map(|(name, count)| plain_config(name, min_queues.max(count as i32), READ | WRITE)).collect();
        for topic in found {
            self.set_topic(now, topic);
        }
    }

    /// Returns whether `topic` has a message at or after log position `at`.
    fn has_message_since(&self, topic: &str, at: LogPos) -> bool {
        let queues = self.log.queues();
        let Some(key) = queues.topic_key(topic) else { return false };
        (0..queues.queue_count(key)).any(|id| {
            let range = queues.range(key, id);
            let next = queues.next_offset(key, id);
            // Check the queue's last message. If it is in the log but not yet in the ConsumeQueue, assume that it is
            // after `at`. If its ConsumeQueue entry was evicted from memory, assume that it is before `at`.
            let last = || queues.unit(key, id, range.end - 1).ok().flatten();
            range.end < next || !range.is_empty() && last().is_some_and(|unit| unit.at >= at)
        })
    }

    fn apply_master_topics(&mut self, now: Now, table: TopicConfigTable) {
        // The log can have topics that the master deleted before this slave joined. Those that this slave saw before it
        // fetched the table become candidates for deletion.
        let unlisted = self.unlisted_topics().into_iter().filter(|(name, _)| !self.is_system_topic(name)).collect();
        let seen = self.replication.master.as_mut().map(|master| core::mem::replace(&mut master.unlisted, unlisted));
        for (name, count) in seen.into_iter().flatten() {
            if self.tables.topics.get(&name).is_none() {
                let key = self.log.topic(&name);
                self.tables.topics.set(now.wall, plain_config(&name, count, READ | WRITE), key);
            }
        }
        let master_topics: OrdSet<&str> = table.topics.iter().map(|topic| &*topic.name).collect();
        let at = self.replication.master.as_ref().map_or(LogPos(0), |master| master.synced_pos);
        let local = self.tables.topics.iter().map(|topic| &topic.name);
        // Delete the local topics that are missing from the master's topic table. Keep a topic if it has messages after
        // log position `synced_pos`: the master created it after this table was fetched, and the next fetch will
        // include it.
        let deleted = local.filter(|name| {
            !master_topics.contains(&***name) && !self.is_system_topic(name) && !self.has_message_since(name, at)
        });
        let deleted: OrdSet<String> = deleted.cloned().collect();
        for topic in table.topics {
            self.set_topic(now, topic);
        }
        if !deleted.is_empty() {
            self.drop_topics(now, &deleted);
        }
    }
}
