//! Floor 2, commit: when does a change count?
//!
//! The response to a change waits until the change is saved, or committed by the Raft group. For a topic, it also waits
//! until the NameServers know the change (`registration`).

#[cfg(feature = "raft")]
pub mod raft;
pub mod registration;
pub mod semi_sync;

use skylark_core::backend::table_writer::{Version, not_saved};
use skylark_core::config::Role;
use skylark_core::ids::{Call, LogPos};
use skylark_core::wire::reply::Reply;
use skylark_store::{Store, StoreError, Table};

use crate::state::log::Watermark;
use crate::state::tables::recent_topics::LARGE_TABLE;
use crate::{Broker, HandlerResult};

/// The number of responses that wait for a save of the offset table at which jobs no longer wait.
const MAX_SAVE_WAITERS: usize = 256;

/// A response that waits until `version` of the offset table is saved.
#[derive(Debug)]
pub(crate) struct SaveWaiter<L> {
    version: Version,
    /// Whether the response depends only on a position, which [`Table::RecentOffsets`] can also save.
    is_position: bool,
    call: Call,
    reply: Reply<L>,
    if_unsaved: IfUnsaved,
}

/// The response to a request whose change to the offsets cannot be saved.
#[derive(Clone, Copy, Debug)]
pub(crate) enum IfUnsaved {
    /// The usual one, because consumers must continue on a full disk.
    Reply,
    /// This offset.
    Offset(i64),
    /// An error.
    Refuse,
}

impl IfUnsaved {
    fn apply<L>(self, reply: Reply<L>, error: &StoreError) -> Reply<L> {
        match self {
            Self::Reply => reply,
            Self::Offset(offset) => Reply::Offset(offset),
            Self::Refuse => Reply::Refused(not_saved(error)),
        }
    }
}

impl<S: Store> Broker<S> {
    /// Tells the table writer about changes in the tables that track their own changes.
    pub(crate) fn sync_table_versions(&mut self) {
        let tables = self.replication.committed_tables_mut().unwrap_or(&mut self.tables);
        let topics_version = self.writer.version(Table::Topics);
        self.writer.track_counter(Table::Topics, tables.topics.version().counter);
        self.writer.track_counter(Table::SubscriptionGroups, tables.groups.version().counter);
        if tables.offsets.take_dirty() {
            self.writer.mark_changed(Table::ConsumerOffsets);
        }
        if self.deferred.progress.take_dirty() {
            self.writer.mark_changed(Table::DelayOffsets);
        }
        if self.writer.version(Table::Topics) > topics_version && !self.is_raft_node() {
            if self.saves_recent_topics() {
                self.writer.mark_changed(Table::RecentTopics);
            } else {
                self.writer.save_now(&[Table::Topics]);
            }
        }
    }

    /// Returns whether a created or updated topic is durable once [`Table::RecentTopics`] is saved.
    pub(crate) fn saves_recent_topics(&self) -> bool {
        self.tables.topics.len() >= LARGE_TABLE && self.recent_topics.base.is_some() && !self.is_slave()
    }

    /// Defers the response to a change of `table` until the table is saved or, in a Raft group, until the change is
    /// committed.
    pub(crate) fn reply_when_durable(&mut self, call: Call, table: Table) -> HandlerResult<S::LogSlice> {
        if self.is_raft_node() {
            return self.reply_when_committed(call, Reply::Done);
        }
        self.sync_table_versions();
        if table == Table::SubscriptionGroups {
            self.writer.save_now(&[table]);
        }
        Ok((!self.writer.wait(table, call)).then_some(Reply::Done))
    }

    /// Like `reply_when_committed`, for a response that lets a job start. If the job `is_suspect`, an embedded broker first
    /// saves its delivery, because a crash must count against the job that ends the broker's process.
    pub(crate) fn reply_before_job(
        &mut self,
        call: Call,
        reply: Reply<S::LogSlice>,
        is_suspect: bool,
    ) -> HandlerResult<S::LogSlice> {
        if is_suspect && self.config.is_embedded && self.save_waiters.len() < MAX_SAVE_WAITERS {
            return self.reply_when_offsets_are_durable(call, reply, IfUnsaved::Reply);
        }
        self.reply_when_committed(call, reply)
    }

    /// Saves a group's position in a topic without waiting for the next periodic save of the offsets.
    pub(crate) fn save_position(&mut self, group: &str, topic: &str) {
        if !self.is_raft_node() && !self.is_slave() {
            self.recent_offsets.save(&self.tables.offsets, group, topic, &mut self.writer);
        }
    }

    /// Defers a response until the last [`Self::save_position`] of a group in a topic has completed or, in a Raft group,
    /// until the changes are committed.
    pub(crate) fn reply_when_position_is_durable(
        &mut self,
        call: Call,
        reply: Reply<S::LogSlice>,
        (group, topic): (&str, &str),
        if_unsaved: IfUnsaved,
    ) -> HandlerResult<S::LogSlice> {
        match self.recent_offsets.unsaved(group, topic).filter(|_| !call.oneway && !self.is_raft_node()) {
            Some(version) => Ok(self.wait_for_save(SaveWaiter { version, is_position: true, call, reply, if_unsaved })),
            None => self.reply_when_committed(call, reply),
        }
    }

    /// Defers a response until the offset table is saved or, in a Raft group, until its changes are committed.
    pub(crate) fn reply_when_offsets_are_durable(
        &mut self,
        call: Call,
        reply: Reply<S::LogSlice>,
        if_unsaved: IfUnsaved,
    ) -> HandlerResult<S::LogSlice> {
        if !self.is_raft_node() {
            self.sync_table_versions();
            let version = self.writer.version(Table::ConsumerOffsets);
            if version > self.writer.saved_version(Table::ConsumerOffsets) {
                self.writer.save_now(&[Table::ConsumerOffsets]);
                return Ok(self.wait_for_save(SaveWaiter { version, is_position: false, call, reply, if_unsaved }));
            }
        }
        self.reply_when_committed(call, reply)
    }

    /// Parks a response, or returns it if the store is over its quota. Such a store may save nothing until its messages
    /// are consumed or skipped.
    fn wait_for_save(&mut self, waiter: SaveWaiter<S::LogSlice>) -> Option<Reply<S::LogSlice>> {
        if !self.log.store().is_over_quota() {
            self.log.request_flush(self.tables.offsets.required_flush_pos);
            self.save_waiters.push(waiter);
            return None;
        }
        Some(if let IfUnsaved::Offset(offset) = waiter.if_unsaved { Reply::Offset(offset) } else { waiter.reply })
    }

    /// Sends the responses that have waited for a write of the offsets. A failed write releases them too.
    pub(crate) fn release_save_waiters(&mut self, error: Option<&StoreError>) {
        let saved = self.writer.saved_version(Table::ConsumerOffsets);
        for waiter in core::mem::take(&mut self.save_waiters) {
            if waiter.version <= saved || waiter.is_position && waiter.version <= self.recent_offsets.saved_version() {
                self.queue_reply(waiter.call, waiter.reply);
            } else if let Some(error) = error {
                self.queue_reply(waiter.call, waiter.if_unsaved.apply(waiter.reply, error));
            } else {
                self.save_waiters.push(waiter);
            }
        }
    }

    /// Returns the log position below which data can no longer be lost or truncated.
    pub(crate) fn durable_offset(&self) -> LogPos {
        let flushed = self.log.watermark(Watermark::Flushed);
        if self.is_raft_node() { flushed.min(self.log.watermark(Watermark::Committed)) } else { flushed }
    }

    /// Returns the end of the log range from which the delivery progress and a follower's timer wheel are derived.
    pub(crate) fn derived_end(&self) -> LogPos {
        if self.is_raft_node() { self.log.visible() } else { self.log.end() }
    }

    /// Returns whether enough slaves are in sync with log position `end`, or `None` if sends do not wait for slaves.
    pub(crate) fn sync_replicas_available(&self, end: LogPos) -> Option<bool> {
        if self.is_semi_sync_master() {
            // `drive_semi_sync` releases the waiting sends if no slave is in sync.
            return (self.replication.semi_sync.is_in_sync || !self.replication.slaves.is_empty()).then_some(true);
        }
        let required = self.config.in_sync_replicas.saturating_sub(1);
        let is_sync = self.config.role == Role::SyncMaster && required > 0 && !self.is_raft_node();
        is_sync.then(|| self.in_sync_slaves(end) >= required)
    }

    /// Returns whether every replica can copy kept records, which Apache's slaves cannot.
    pub(crate) fn replicas_can_keep(&self) -> bool {
        self.is_raft_node() || self.replication.slaves.iter().all(|(_, slave)| slave.copies_parts)
    }

    /// Returns the number of slaves that are in sync with log position `end`.
    pub(crate) fn in_sync_slaves(&self, end: LogPos) -> usize {
        self.replication.slaves.in_sync_count(end, self.log.padded_lag(end, self.config.max_gap))
    }
}
