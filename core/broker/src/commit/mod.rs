//! Holds back the response to a change until the change is saved or committed.

#[cfg(feature = "raft")]
pub mod raft;

use skylark_core::config::Role;
use skylark_core::ids::{Call, LogPos};
use skylark_core::wire::reply::Reply;
use skylark_store::{Store, Table};

use crate::log::Watermark;
use crate::tables::recent_topics::LARGE_TABLE;
use crate::{Broker, HandlerResult};

/// The number of responses that wait for a save of the offset table at which jobs no longer wait.
const MAX_SAVE_WAITERS: usize = 256;

/// A response that waits until `version` of the offset table is saved.
#[derive(Debug)]
pub(crate) struct SaveWaiter<L> {
    version: skylark_core::backend::table_writer::Version,
    call: Call,
    reply: Reply<L>,
    /// The offset to respond with instead if the write fails.
    fallback: Option<i64>,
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
            return self.reply_when_offsets_are_durable(call, reply, None);
        }
        self.reply_when_committed(call, reply)
    }

    /// Defers a response until the offset table is saved or, in a Raft group, until its changes are committed. If the table
    /// cannot be saved, responds with the offset `fallback`, if there is one.
    pub(crate) fn reply_when_offsets_are_durable(
        &mut self,
        call: Call,
        reply: Reply<S::LogSlice>,
        fallback: Option<i64>,
    ) -> HandlerResult<S::LogSlice> {
        if !self.is_raft_node() {
            self.sync_table_versions();
            let version = self.writer.version(Table::ConsumerOffsets);
            if version > self.writer.saved_version(Table::ConsumerOffsets) {
                // A store over its quota may save nothing until its messages are consumed.
                if self.log.store().is_over_quota() {
                    return Ok(Some(fallback.map_or(reply, Reply::Offset)));
                }
                self.writer.save_now(&[Table::ConsumerOffsets]);
                self.save_waiters.push(SaveWaiter { version, call, reply, fallback });
                return Ok(None);
            }
        }
        self.reply_when_committed(call, reply)
    }

    /// Sends the responses that have waited for a write of the offset table. A failed write releases them too.
    pub(crate) fn release_saved_jobs(&mut self, succeeded: bool) {
        let saved = self.writer.saved_version(Table::ConsumerOffsets);
        for waiter in core::mem::take(&mut self.save_waiters) {
            if waiter.version <= saved {
                self.queue_reply(waiter.call, waiter.reply);
            } else if succeeded {
                self.save_waiters.push(waiter);
            } else {
                self.queue_reply(waiter.call, waiter.fallback.map_or(waiter.reply, Reply::Offset));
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
        let required = self.config.in_sync_replicas.saturating_sub(1);
        let is_sync = self.config.role == Role::SyncMaster && required > 0 && !self.is_raft_node();
        is_sync.then(|| self.in_sync_slaves(end) >= required)
    }

    /// Returns whether every replica can copy kept records.
    pub(crate) fn replicas_can_keep(&self) -> bool {
        #[cfg(feature = "raft")]
        if let Some(node) = &self.replication.raft {
            return node.can_keep();
        }
        self.replication.slaves.iter().all(|(_, slave)| slave.copies_parts)
    }

    /// Returns the number of slaves that are in sync with log position `end`.
    pub(crate) fn in_sync_slaves(&self, end: LogPos) -> usize {
        self.replication.slaves.in_sync_count(end, self.log.padded_lag(end, self.config.max_gap))
    }
}
