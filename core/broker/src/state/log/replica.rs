//! Log operations for replicas: appending another broker's bytes unchanged, and truncating a diverged tail.
//!
//! Consumers see a replicated message only once it meets the durability conditions given to [`Log::set_visibility`],
//! such as being committed by Raft. Data that may still be truncated is therefore never in a ConsumeQueue, the index or
//! a checkpoint.

use super::{AppendError, Log, WatermarkSet};
use skylark_core::config::BrokerConfig;
use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::planted::{Bug, planted};
use skylark_core::record::delivery::{Delivery, START_TAG};
use skylark_core::time::Unix;
use skylark_store::commit_log::FILLER_LEN;
use skylark_store::consume_queue::{CqUnit, TopicKey};
use skylark_store::recovery::{Probe, QueueSlot, Undispatched, probe};
use skylark_store::{CacheMiss, ReadResult, Store, StoreError, StoreRequest};

/// The reason why replicated bytes were not appended. Records before the failing one were appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaAppendError {
    /// The bytes are not a record that continues this log: the logs have diverged or have different segment sizes.
    Diverged,
    /// The log cannot accept the record.
    Append(AppendError),
}

/// The log truncation that is requested and the one that is in flight, each as the new end position of the log.
#[derive(Debug, Default)]
pub struct Truncation {
    pub requested: Option<LogPos>,
    in_flight: Option<LogPos>,
}

impl<S: Store, A> Log<S, A> {
    /// Sets the conditions, such as flushed or committed by Raft, that a message must meet before consumers can read
    /// it.
    pub fn set_visibility(&mut self, watermarks: WatermarkSet) {
        self.visibility = watermarks;
    }

    /// Appends `bytes` from another broker's log, which must start at this log's end position. `bytes` holds records
    /// and possibly an end-of-segment filler. Returns the new log end. An incomplete record at the end is not appended,
    /// so the caller must pass it again in full.
    pub fn append_replicated(&mut self, config: &BrokerConfig, bytes: &[u8]) -> Result<LogPos, ReplicaAppendError> {
        self.check_appendable(0).map_err(ReplicaAppendError::Append)?;
        // The broker normally buffers the keys of new messages for the key index, but not those of replicated records.
        // Drop the now incomplete buffer, so that the store reads all keys from the log.
        self.index.clear_keys();
        let mut i = 0;
        while i < bytes.len() {
            let at = self.end();
            let segment = self.commit_log.segment();
            let record = match probe(&bytes[i..], at, segment - at.0 % segment) {
                Probe::Record(record) => record,
                Probe::Filler => {
                    self.commit_log
                        .end_segment(|end| self.store.capacity(end))
                        .map_err(|capacity| self.replica_append_error(0, capacity))?;
                    self.skip_padding(at);
                    break;
                }
                Probe::NeedMore(_) => break,
                Probe::Invalid => return Err(ReplicaAppendError::Diverged),
            };
            let size = record.size();
            let raw = &bytes[i..i + record.size()];
            self.commit_log
                .append(size, |end| self.store.capacity(end), |_, out| out.extend_from_slice(raw))
                .map_err(|capacity| self.replica_append_error(size, capacity))?;
            self.last = Some(at);
            self.dedup.add(record.prepared_offset, at, record.stored_at);
            if let QueueSlot::At(queue_id, offset) = QueueSlot::of(&record) {
                let topic = self.queues.intern(record.topic);
                let unit = CqUnit { at, size: size as u32, tags: record.tag_code(&config.delay_levels) };
                self.entries.push_back(Undispatched { unit, topic, queue_id, offset, stored: record.stored_at });
                if !config.raft.enabled && offset < self.queues.next_offset(topic, queue_id) {
                    self.unindexed.push(at);
                    self.diverged_queues.insert((topic, queue_id));
                }
                self.queues.advance_next_offset(topic, queue_id, offset + 1);
                self.light.reserve(at, record.topic, &[record.properties]);
            }
            if let Some(delivery) = Delivery::of(&record) {
                self.track_delivery(delivery);
            }
            i += size;
        }
        Ok(self.end())
    }

    fn replica_append_error(&mut self, len: usize, capacity: skylark_store::Capacity) -> ReplicaAppendError {
        ReplicaAppendError::Append(self.on_no_capacity(len, capacity))
    }

    /// Requests truncation of the log to `to`, which must be a record boundary. Returns `false`, without truncating, if
    /// consumers can already read data after `to`.
    ///
    /// Until the truncation completes, the log appends no records and adds none to the ConsumeQueues. Pending acks for
    /// the truncated records complete with `AckOutcome::Unknown`. The caller must roll back any other state that refers
    /// to positions after `to`.
    pub fn truncate(&mut self, to: LogPos) -> bool {
        let is_allowed = self.visible() <= to;
        if is_allowed && to < self.end() {
            self.truncation.requested = Some(self.truncation.requested.map_or(to, |before| before.min(to)));
        }
        is_allowed
    }

    /// Returns whether a truncation is requested or in flight.
    pub fn is_truncating(&self) -> bool {
        self.truncation.requested.is_some()
    }

    /// Returns the offset and ConsumeQueue entry of each message in queue 0 of `topic` that is appended but not yet
    /// visible to consumers.
    pub fn undispatched(&self, topic: TopicKey) -> impl Iterator<Item = (QueueOffset, CqUnit)> {
        let pending = self
            .entries
            .range(self.dispatched..)
            .filter(move |pending| pending.topic == topic && pending.queue_id == 0);
        pending.map(|pending| (pending.offset, pending.unit))
    }

    /// Returns the store time of a message that is appended but not yet visible to consumers.
    pub fn undispatched_stored_at(&self, topic: TopicKey, queue_id: u32, offset: QueueOffset) -> Option<Unix> {
        let mut pending = self.entries.range(self.dispatched..);
        pending
            .find(|entry| (entry.topic, entry.queue_id, entry.offset) == (topic, queue_id, offset))
            .map(|entry| entry.stored)
    }

    /// Compares this log, record by record, with another broker's bytes that start at `at`. Returns the position up to
    /// which the two match, and whether this log has a different record at that position. All local writes must have
    /// completed.
    pub fn compare(&self, at: LogPos, remote: &[u8]) -> Result<(LogPos, bool), CacheMiss> {
        let mut next = at;
        let segment = self.commit_log.segment();
        while next < self.end() {
            let rest = segment - next.0 % segment;
            let remote = remote.get((next.0 - at.0) as usize..).unwrap_or_default();
            let (size, step) = match probe(remote, next, rest) {
                Probe::Record(record) => (record.size(), record.size() as u64),
                Probe::Filler => (FILLER_LEN as usize, rest),
                Probe::NeedMore(_) => break,
                Probe::Invalid => return Ok((next, false)),
            };
            if next.plus(size as u64) > self.end() {
                return Ok((next, true));
            }
            match self.store.read(next, size) {
                ReadResult::Ready(local) if local.as_ref() == &remote[..size] => next = next.plus(step),
                ReadResult::Missing(missing) => return Err(missing),
                _ => return Ok((next, true)),
            }
        }
        Ok((next.min(self.end()), false))
    }

    /// Returns the truncation request once no write or flush is in flight.
    pub(super) fn poll_truncate(&mut self) -> Option<StoreRequest> {
        let is_idle = !self.failed && self.truncation.in_flight.is_none() && self.commit_log.is_idle();
        let to = self.truncation.requested.filter(|_| is_idle)?;
        self.truncation.in_flight = Some(to);
        Some(StoreRequest::Truncate { from: self.end(), to })
    }

    /// Returns whether the filler that ends a segment starts at `at`.
    pub fn is_filler_at(&self, at: LogPos) -> bool {
        let rest = self.segment_size() - at.0 % self.segment_size();
        at < self.end()
            && matches!(
                self.store.read(at, FILLER_LEN as usize),
                ReadResult::Ready(header) if matches!(probe(header.as_ref(), at, rest), Probe::Filler)
            )
    }

    pub(super) fn on_truncated<T>(&mut self, result: Result<T, StoreError>) {
        let Some(to) = self.truncation.in_flight.take() else { return };
        if let Err(error) = result {
            return self.fail(error);
        }
        // If a truncation to an earlier position was requested in the meantime, leave that request pending.
        self.truncation.requested.take_if(|requested| *requested == to);
        debug_assert!(self.start() <= to, "the truncation to {to:?} reaches before the start of the log");
        debug_assert!(
            self.entries.range(..self.dispatched).all(|entry| entry.unit.at < to),
            "the truncation to {to:?} removes a message that consumers can read"
        );
        self.commit_log.on_truncated(to);
        if self.padding.end > to {
            self.padding = LogPos(0)..LogPos(0);
        }
        if !planted(Bug::AckWhatWasCut) {
            self.acks.truncate(to);
        }
        self.last.take_if(|last| *last >= to);
        self.deliveries.retain(|(end, _)| *end <= to);
        // Drop the corrupt ranges in the truncated part, because intact records may later be written there.
        self.corrupt_ranges.retain(|range| range.at < to);
        self.replicated = self.replicated.min(to);
        self.committed = self.committed.min(to);
        let retained = self.entries.partition_point(|entry| entry.unit.at < to);
        for entry in self.entries.split_off(retained).into_iter().rev() {
            let offset = if entry.unit.tags == START_TAG { 0 } else { entry.offset };
            self.queues.unassign_offset(entry.topic, entry.queue_id, offset);
        }
        self.light.truncate(to);
        self.dedup.truncate(to);
        self.index.clear_keys();
        self.dispatch_visible();
    }
}
