//! The broker's log: the CommitLog with its ConsumeQueues, key index, checkpoint, retention and pending acks.
//!
//! A [`Watermark`] is the position up to which the log is written, flushed, replicated or committed. Once the required
//! watermarks pass a message, consumers can see it and its send is acknowledged.
//!
//! The broker takes storage requests from [`Log::poll`] and passes their results to the `handle_*` methods. It then
//! collects the newly visible messages from [`Log::next_dispatched`], and the finished acks from [`Log::next_ack`].
//!
//! Invariants:
//! - Every storage result identifies its request.
//! - ConsumeQueues, the index and checkpoints cover only messages that are visible to consumers.
//! - An ack succeeds only after all the watermarks that it waits for have passed its records.
//! - After a failed write or flush, nothing more is acknowledged (DUR-5).

mod cap;
mod corrupt_parts;
#[cfg(feature = "raft")]
pub mod empty_queues;
mod flush;
mod headroom;
mod indexing;
mod kept;
mod light;
mod padding;
mod preallocate;
mod quota;
mod reading;
mod repair;
mod replica;
mod retention;
#[cfg(test)]
mod tests;
mod topic_sizes;
mod watermarks;

use alloc::collections::VecDeque;
use core::ops::Range;

use cap::Cap;
use flush::FlushState;
use indexing::IndexState;
use light::LightWork;
pub use preallocate::AppendError;
use preallocate::Preallocator;
pub use reading::READ_AHEAD_RECORDS;
pub use replica::ReplicaAppendError;
use replica::Truncation;
pub use retention::PlannedDeletion;
use retention::Retention;
pub use topic_sizes::SIZE_SCAN_LOAD;
use topic_sizes::TopicSizes;
use watermarks::AckQueue;
pub use watermarks::{AckOutcome, Watermark, WatermarkSet};

use skylark_core::config::BrokerConfig;
use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::output::ServerEvent;
use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::record::NewRecord;
use skylark_core::record::delivery::Delivery;
use skylark_core::record::properties::SystemProperties;
use skylark_core::time::{Instant, Now, Unix, earliest};
use skylark_core::wire::light::MAX_PER_MESSAGE;
use skylark_store::commit_log::CommitLog;
use skylark_store::consume_queue::{ConsumeQueues, CqUnit, TopicKey};
use skylark_store::corruption::CorruptRange;
use skylark_store::dedup::DedupWindow;
use skylark_store::light::{LightKey, LightQueues};
use skylark_store::recovery::{RecoveredStore, Undispatched};
use skylark_store::trailer::TRAILER_LEN;
use skylark_store::{Store, StoreError, StoreRequest, StoreRequestKind, Table};

/// A message that has just become visible to consumers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dispatched {
    pub topic: TopicKey,
    pub queue_id: u32,
    /// Hash of the message's tag.
    pub tags: i64,
    /// Position of the message's record.
    pub at: LogPos,
    pub stored: Unix,
    /// The message's light queues; see [`Log::light_name`].
    pub light: [Option<LightKey>; MAX_PER_MESSAGE],
}

/// The position of records that were appended together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendResult {
    /// Start of the first record.
    pub at: LogPos,
    /// Position after the last record.
    pub end: LogPos,
    /// Queue offset of the first record.
    pub first: QueueOffset,
}

/// A record to append, the tag code for its ConsumeQueue entry, and its parsed system properties.
pub type AppendItem<'d> = (NewRecord<'d>, i64, &'d SystemProperties<'d>);

/// The broker's message log: the CommitLog with its ConsumeQueues. The caller attaches a value of type `A` to each send
/// that awaits acknowledgment, and gets it back with the outcome.
#[derive(Debug)]
#[allow(clippy::struct_field_names, reason = "CommitLog is the name that RocketMQ uses")]
pub struct Log<S: Store, A> {
    store: S,
    commit_log: CommitLog,
    queues: ConsumeQueues,
    light: LightQueues,
    light_work: LightWork,
    part_writes: kept::PartWrites,
    delayed_loads: Vec<corrupt_parts::DelayedLoad>,
    /// Appended messages, oldest first. Each stays here until consumers can see it and [`Log::next_dispatched`] has
    /// returned it.
    entries: VecDeque<Undispatched>,
    /// Number of messages at the front of `entries` that have been added to their ConsumeQueues.
    dispatched: usize,
    /// The deliveries of deferred messages that [`Log::next_delivery`] has not returned yet, each with the end position
    /// of its record.
    deliveries: VecDeque<(LogPos, Delivery)>,
    /// The durability levels, such as flushed or committed, that a message must reach before consumers can read it.
    visibility: WatermarkSet,
    /// The visible position at the last change of the flush mode, which must not hide a message again.
    min_visible: LogPos,
    last_dispatched_at: Unix,
    /// Start position of the last record.
    last: Option<LogPos>,
    /// The log position up to which the required number of slaves have acknowledged the data
    /// ([`Watermark::Replicated`]).
    replicated: LogPos,
    /// The log position up to which the Raft group has committed the log.
    committed: LogPos,
    acks: AckQueue<A>,
    preallocator: Preallocator,
    /// The latest long padding since startup, which may not be appended yet.
    padding: Range<LogPos>,
    flush: FlushState,
    /// The known corrupt ranges of the log. Every checkpoint records them, so that they are known after a restart.
    corrupt_ranges: Vec<CorruptRange>,
    retention: Retention,
    cap: Cap,
    index: IndexState,
    pub dedup: DedupWindow,
    sizes: TopicSizes,
    truncation: Truncation,
    repairs: repair::Repairs,
    requests: VecDeque<StoreRequest>,
    events: VecDeque<ServerEvent>,
    /// Whether appends wait for a save of the consumer offsets. The saved ones lie beyond the recovered queues, so after
    /// another crash they would skip the new messages.
    pub awaits_offsets: bool,
    /// Replicated records whose queue offset is taken, because their master has lost the earlier record.
    pub unindexed: Vec<LogPos>,
    /// The queues of such records, whose entries differ from the master's.
    pub diverged_queues: skylark_core::ordered::OrdSet<(TopicKey, u32)>,
    failed: bool,
    stopping: bool,
}

impl<S: Store, A> Log<S, A> {
    /// Creates the log from a recovered store.
    pub fn new(config: &BrokerConfig, store: S, recovered: RecoveredStore, now: Now) -> Self {
        let is_deferred = recovered.defers_checkpoint();
        let RecoveredStore {
            segment,
            first,
            end,
            last,
            queues,
            light,
            undispatched,
            deliveries,
            dedup,
            checkpoint,
            lacks_checkpoint,
            report,
            ..
        } = recovered;
        // If the driver has not written recovery's checkpoint, the files cover the log only up to the position where
        // recovery started scanning.
        let checkpointed = if is_deferred { report.scanned_from } else { checkpoint.queues };
        let visibility = WatermarkSet::visible_with(config.flush);
        let sizes = TopicSizes::new(segment, &queues);
        let cap = Cap::new(config.max_log_bytes, queues.kept.disk_bytes());
        Self {
            store,
            commit_log: CommitLog::new(segment, end),
            queues,
            light_work: LightWork::new(&light, now.mono),
            light,
            entries: undispatched.into(),
            dispatched: 0,
            deliveries,
            dedup,
            visibility,
            min_visible: LogPos(0),
            last_dispatched_at: Unix(checkpoint.log_time_ms),
            last,
            replicated: first,
            committed: checkpoint.queues,
            acks: AckQueue::default(),
            preallocator: Preallocator::default(),
            padding: Range::default(),
            flush: FlushState::new(now, checkpoint, checkpointed, lacks_checkpoint, config),
            corrupt_ranges: report.corrupt,
            retention: Retention::new(first, now),
            cap,
            part_writes: kept::PartWrites::default(),
            delayed_loads: Vec::new(),
            index: IndexState::new(now.mono),
            sizes,
            truncation: Truncation::default(),
            repairs: repair::Repairs::default(),
            requests: VecDeque::new(),
            events: VecDeque::new(),
            awaits_offsets: false,
            unindexed: Vec::new(),
            diverged_queues: skylark_core::ordered::OrdSet::new(),
            failed: false,
            stopping: false,
        }
    }

    /// Returns the store, on which the driver executes storage requests.
    pub fn store_mut(&mut self) -> &mut S {
        &mut self.store
    }

    pub fn store(&self) -> &S {
        &self.store
    }

    pub fn queues(&self) -> &ConsumeQueues {
        &self.queues
    }

    #[cfg(any(test, not(target_family = "wasm")))]
    pub fn queues_mut(&mut self) -> &mut ConsumeQueues {
        &mut self.queues
    }

    /// Returns the interned id of a topic name, allocating one on first use.
    pub fn topic(&mut self, name: &str) -> TopicKey {
        self.queues.intern(name)
    }

    /// Raises a queue's minimum offset to `min`.
    pub fn trim(&mut self, topic: TopicKey, queue_id: u32, min: QueueOffset) {
        self.queues.hide(topic, queue_id, min);
    }

    /// Returns the position at which the next record is appended.
    pub fn end(&self) -> LogPos {
        self.commit_log.end()
    }

    /// Returns the segment size in bytes.
    pub fn segment_size(&self) -> u64 {
        self.commit_log.segment()
    }

    /// Returns whether storage has failed, after which nothing more is accepted.
    pub fn has_failed(&self) -> bool {
        self.failed
    }

    /// Appends `records` to the log contiguously and assigns their queue offsets. `len` is their total size in bytes.
    #[cfg_attr(not(target_family = "wasm"), inline(always))]
    pub fn append(
        &mut self,
        (topic, queue_id): (TopicKey, u32),
        records: &mut [AppendItem<'_>],
        len: usize,
    ) -> Result<AppendResult, AppendError> {
        self.check_appendable(len)?;
        let first = self.queues.next_offset(topic, queue_id);
        let mut next = first;
        let prefix = self.queues.key_prefix(topic);
        let store = &self.store;
        let entries = &mut self.entries;
        let index = &mut self.index;
        let light = &mut self.light;
        let dedup = &mut self.dedup;
        let at = self.commit_log.append(
            len,
            |end| store.capacity(end),
            |at, out| {
                let start = out.len();
                for (record, tags, props) in records {
                    let len_before = out.len();
                    let position = at.plus((out.len() - start) as u64);
                    record.queue_offset = next;
                    record.write(position, out);
                    index.on_append(position, prefix, record, props);
                    dedup.add(record.prepared_offset, position, record.stored_at);
                    if props.light {
                        light.reserve(position, record.topic, &[record.properties, record.extra]);
                    }
                    let unit = CqUnit { at: position, size: (out.len() - len_before) as u32, tags: *tags };
                    entries.push_back(Undispatched { unit, topic, queue_id, offset: next, stored: record.stored_at });
                    next += 1;
                }
            },
        );
        let at = at.map_err(|capacity| self.on_no_capacity(len, capacity))?;
        self.queues.assign(topic, queue_id, next - first);
        self.last = self.entries.back().map(|entry| entry.unit.at);
        Ok(AppendResult { at, end: at.plus(len as u64), first })
    }

    /// Returns the start positions of the `count` most recently appended records.
    pub fn last_positions(&self, count: usize) -> impl Iterator<Item = LogPos> {
        self.entries.range(self.entries.len().saturating_sub(count)..).map(|entry| entry.unit.at)
    }

    /// Handles a completed storage request. For a log write, `result` may contain the written buffer, which is reused.
    pub fn handle_stored(
        &mut self,
        now: Now,
        config: &BrokerConfig,
        kind: StoreRequestKind,
        result: Result<Option<Vec<u8>>, StoreError>,
    ) {
        match kind {
            StoreRequestKind::Write(at) => match result {
                Ok(_) if self.failed => {}
                Ok(buffer) => {
                    if self.commit_log.handle_written(at, buffer).is_some() {
                        self.dispatch_visible();
                        // Without space for a flush trailer, only a checkpoint shows recovery how far the log is flushed.
                        if self.segment_size() - self.end().0 % self.segment_size() < TRAILER_LEN as u64 {
                            self.request_checkpoint(now);
                        }
                    }
                }
                Err(error) => self.fail(error),
            },
            StoreRequestKind::Flush => match if planted(Bug::AckAfterFailedFlush) { Ok(None) } else { result } {
                Ok(_) if self.failed => {}
                Ok(_) => {
                    self.commit_log.handle_flushed();
                    self.dispatch_visible();
                    self.on_flushed();
                }
                Err(error) => self.fail(error),
            },
            StoreRequestKind::Preallocate => self.on_preallocated(now, config, &result),
            StoreRequestKind::WriteUnits => self.on_units_saved(now, result.is_ok()),
            StoreRequestKind::Truncate => self.on_truncated(result),
            StoreRequestKind::Repair => self.on_repaired(result),
            StoreRequestKind::UpgradeFormat => self.on_format_upgraded(now.mono, result.is_ok()),
            StoreRequestKind::Kept => self.on_parts_written(result.err()),
            StoreRequestKind::Index => self.on_indexed(now.mono, &result),
            StoreRequestKind::WriteTable(Table::Checkpoint) => self.finish_checkpoint(now, result.is_ok()),
            StoreRequestKind::WriteTable(_) | StoreRequestKind::Timer => {}
        }
    }

    /// Extends the requested flush to cover all writes that have completed so far. The I/O driver may delay a flush to
    /// batch more writes. If so, it calls this method when it starts the flush.
    pub fn handle_flush_started(&mut self) {
        self.commit_log.extend_flush();
    }

    /// Begins the shutdown: everything is flushed and saved as soon as possible.
    pub fn stop(&mut self) {
        self.stopping = true;
    }

    /// Adds appended messages to their ConsumeQueues once they are durable enough for consumers to read.
    fn dispatch_visible(&mut self) {
        let visible = self.truncation.requested.map_or(self.visible(), |truncate_to| self.visible().min(truncate_to));
        while let Some(entry) = self.entries.get(self.dispatched).filter(|entry| entry.unit.end() <= visible) {
            self.queues.push(entry.topic, entry.queue_id, entry.offset, entry.unit);
            self.light.dispatch(entry.unit, entry.stored);
            self.sizes.add(entry.topic, entry.unit);
            self.last_dispatched_at = entry.stored;
            self.dispatched += 1;
        }
    }

    /// Returns the queue and tag code of the next message that has become readable by consumers, in log order.
    pub fn next_dispatched(&mut self) -> Option<Dispatched> {
        self.dispatched = self.dispatched.checked_sub(1)?;
        let Undispatched { unit, topic, queue_id, stored, .. } = self.entries.pop_front()?;
        Some(Dispatched { topic, queue_id, tags: unit.tags, at: unit.at, stored, light: self.light.release(unit.at) })
    }

    /// Records that the most recently appended record is the delivery of a deferred message.
    pub fn track_delivery(&mut self, delivery: Delivery) {
        self.deliveries.push_back((self.end(), delivery));
    }

    /// Returns whether the timer message at `offset` has a delivery that is not yet readable by consumers.
    pub fn is_delivering_timer(&self, offset: QueueOffset) -> bool {
        self.deliveries
            .iter()
            .any(|(_, delivery)| matches!(delivery, Delivery::Timer { offset: at, .. } if *at == offset))
    }

    /// Returns the next delivery of a deferred message whose record has become readable by consumers, in log order.
    pub fn next_delivery(&mut self) -> Option<Delivery> {
        self.deliveries.front().filter(|(end, _)| *end <= self.visible())?;
        self.deliveries.pop_front().map(|(_, delivery)| delivery)
    }

    /// Returns the next event to report to the operator.
    pub fn next_event(&mut self) -> Option<ServerEvent> {
        self.events.pop_front()
    }

    /// Marks the log as failed after the store has reported a permanent failure.
    fn on_store_failed(&mut self) {
        self.fail(StoreError::Failed("a write to the store failed".into()));
    }

    /// Marks the log as failed. The outcome of pending writes is unknown, so none of them is acknowledged (DUR-3).
    fn fail(&mut self, error: StoreError) {
        if !core::mem::replace(&mut self.failed, true) {
            self.truncation = Truncation::default();
            let error = match error {
                StoreError::Full => String::from("no space left"),
                StoreError::Failed(error) => error,
            };
            self.events.push_back(ServerEvent::StoreFailed { reason: error });
        }
    }

    /// Returns the next storage request that is due: writes first, then flushes, then background work.
    pub fn poll(&mut self, now: Now, config: &BrokerConfig) -> Option<StoreRequest> {
        if let Some(request) = self.requests.pop_front().or_else(|| self.poll_light(now.mono)) {
            return Some(request);
        }
        // A truncation waits for all writes, and none of them is visible before it completes.
        if !self.failed
            && (!self.awaits_light_format() || self.is_truncating())
            && let Some(write) = self.commit_log.poll_write()
        {
            return Some(write);
        }
        if self.truncation.requested.is_some() {
            return self.poll_truncate();
        }
        self.poll_flush(now.mono, config)
            .or_else(|| self.poll_preallocate(now.mono, config))
            .or_else(|| self.poll_units(now.mono))
            .or_else(|| self.poll_retention(now.mono))
            .or_else(|| self.poll_index(now.mono))
            .or_else(|| self.poll_sizes(now.mono, config))
    }

    /// Returns the earliest time at which the log has work to do. Work that waits for a completion has no deadline.
    pub fn deadline(&self) -> Option<Instant> {
        let acks = self.acks.deadline(self.failed);
        // While a log truncation is pending, only ack timeouts need a timer. The truncation waits for in-flight storage
        // requests, and all other work waits for the truncation.
        if self.truncation.requested.is_some() {
            return earliest(&[acks, self.light_deadline()]);
        }
        let deadlines = [
            self.preallocation_deadline(),
            self.flush_deadline(),
            acks,
            self.retention_deadline(),
            self.index_deadline(),
            self.sizes.deadline(),
            self.light_deadline(),
        ];
        earliest(&deadlines)
    }

    /// Returns whether no request is in flight and nothing is left to write, flush or save.
    pub fn is_quiescent(&self) -> bool {
        let flushed = self.commit_log.flushed() == self.end();
        self.failed
            || flushed && self.is_saved() && self.retention.is_idle() && !self.is_writing_parts() && self.is_indexed()
    }
}
