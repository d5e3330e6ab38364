//! Copies the surviving records of the due segments into parts.

use core::mem;

use super::Run;
use super::merge::Merge;
use super::scan::{Budget, Pause};
use crate::Broker;
use crate::state::source::Source;
use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::prelude::*;
use skylark_core::record::Record;
use skylark_core::time::{Instant, Now};
use skylark_store::corruption::CorruptRange;
use skylark_store::kept::{Builder, Part, PartId, queue_name};
use skylark_store::{Store, StoreError};

/// A smaller part is merged into the next one once that adds half of its size. A quiet topic then needs few files, and
/// its records are copied about ten times at most.
const SMALL_PART_BYTES: u32 = 64 << 10;
/// A merged part covers at most this fraction of its topic's retention, because its oldest record stays until all expire.
const MERGED_AGE_DIVISOR: i64 = 10;
/// The parts of one write, in bytes.
const BATCH_BYTES: u64 = 4 << 20;
/// Time after which a run gives up waiting for a checkpoint, in ms.
const CHECKPOINT_TIMEOUT_MS: u64 = 5000;
/// A completed write continues the run, so this interval only keeps the run marked as waiting.
const WRITE_POLL_MS: u64 = 1000;

/// The progress of a run's copy.
#[derive(Debug, Default)]
pub(super) struct Copier {
    /// The topics to copy, last one first, each with the position to start at.
    topics: Vec<(String, LogPos)>,
    current: (String, LogPos),
    records: Merge,
    builder: Builder,
    batch: Vec<(PartId, Vec<u8>)>,
    batch_bytes: u64,
    written_bytes: u64,
    started_at: Instant,
}

impl Copier {
    fn finish_part(&mut self) {
        if let Some(part) = mem::take(&mut self.builder).finish(&self.current.0) {
            self.batch_bytes += part.0.disk_bytes();
            self.batch.push(part);
        }
    }
}

impl<S: Store> Broker<S> {
    /// Drops the parts that do not survive, and lists the topics to copy.
    pub(super) fn start_copy(&mut self, run: &Run) -> Copier {
        self.replication.mirror.reset();
        for id in self.dropped_parts(run).map(|part| part.id).collect::<Vec<_>>() {
            self.log.remove_part(id);
        }
        let mut topics = Vec::new();
        for (topic, share) in &run.shares {
            let mut parts = self.log.kept().parts_of(topic).rev().peekable();
            let mut from = parts.peek().map_or(share.floor, |last| last.id.to);
            let mut bytes = share.due;
            if from.max(run.old_start) >= run.limit {
                continue;
            }
            let max_age =
                self.retentions_of(topic).current.max_age_ms(self.default_retention_ms()) / MERGED_AGE_DIVISOR;
            // A merge would drop a part's corrupt records, and replace the intact copies of the replicas.
            let can_merge = |part: &Part| {
                part.id.len < SMALL_PART_BYTES
                    && self.now.wall - part.oldest <= max_age
                    && !self.log.kept().corrupt.contains_key(&part.id)
            };
            while let Some(last) = parts.next_if(|last| can_merge(last) && u64::from(last.id.len) <= 2 * bytes) {
                from = from.min(last.id.from);
                bytes += u64::from(last.id.len);
            }
            topics.push((topic.clone(), from));
        }
        Copier { topics, started_at: self.now.mono, ..Copier::default() }
    }

    /// Runs one step of the copy. When it has ended, returns whether the segments may be deleted.
    pub(super) fn continue_copy(&mut self, now: Now, run: &mut Run, copier: &mut Copier) -> Result<bool, Pause> {
        let mut budget = Budget::new();
        loop {
            match self.log.sync_parts() {
                Ok(true) => {}
                Ok(false) => return Err(Pause::For(WRITE_POLL_MS)),
                Err(error) => {
                    if error == StoreError::Full && copier.written_bytes > 0 {
                        self.on_copy_too_large(copier.written_bytes);
                    }
                    return Ok(false);
                }
            }
            let is_topic_done = copier.records.is_done();
            if is_topic_done || copier.builder.is_full(self.log.segment_size()) {
                copier.finish_part();
            }
            if copier.batch_bytes >= BATCH_BYTES || is_topic_done && copier.topics.is_empty() {
                if copier.batch.is_empty() {
                    return Ok(true);
                }
                copier.written_bytes = mem::take(&mut copier.batch_bytes);
                self.log.put_parts(mem::take(&mut copier.batch));
            } else if !is_topic_done {
                self.copy_next(run, copier, &mut budget)?;
            } else {
                // A part must not have a record that a power failure can remove from the log.
                match self.log.prepare_deletion(now, run.limit) {
                    Some(limit) => run.limit = limit,
                    None if now.mono.ms_since(copier.started_at) < CHECKPOINT_TIMEOUT_MS => {
                        return Err(Pause::For(100));
                    }
                    None => return Ok(false),
                }
                budget.spend(1)?;
                copier.current = copier.topics.pop().unwrap_or_default();
                copier.records = Merge::new(self.queues_to_copy(run, &copier.current.0, copier.current.1));
            }
        }
    }

    /// Returns the disk space that the log must leave for a copy: a segment, or the part in which sends are refused anyway.
    pub(crate) fn space_for_copy(&self) -> u64 {
        let is_keeping = self.tables.topics.has_retentions() || !self.log.kept().is_empty();
        // A deferred message releases its segment only with an append.
        let is_needed =
            is_keeping && self.log.size() > self.log.segment_size() && !self.limits.is_waiting_for_deferred();
        self.log.disk_space()[0].filter(|_| is_needed).map_or(0, |disk| self.log.segment_size().min(disk.total / 10))
    }

    /// Forgets a failed copy once the disk has gained the space for it.
    pub(super) fn check_copy_space(&mut self) {
        let bytes = self.retention.missing_bytes;
        let free = self.log.disk_space()[0].map_or(u64::MAX, |disk| disk.free);
        let has_space = !self.log.is_storage_full() && !self.log.store().is_over_quota() && free / 2 >= bytes;
        if has_space || free.saturating_sub(self.retention.free_at_failure) >= bytes {
            self.retention.missing_bytes = 0;
        }
    }

    /// Makes the next run copy less, or delete parts first.
    fn on_copy_too_large(&mut self, bytes: u64) {
        let before = self.retention.missing_bytes;
        self.retention.free_at_failure = self.log.disk_space()[0].map_or(u64::MAX, |disk| disk.free);
        self.retention.missing_bytes = bytes.max(before.saturating_mul(2));
        if before == 0 || self.config.retention.can_force() && before < u64::MAX {
            self.log.rerun_retention();
        }
    }

    fn queues_to_copy(&self, run: &Run, topic: &str, from: LogPos) -> Vec<(Source, QueueOffset)> {
        let queues = self.log.queues();
        let kept = self.log.kept();
        let Some(key) = queues.topic_key(topic) else {
            let start = |source: &Source| kept.offset_before(source.topic_name(queues), from);
            return self.held_queues(topic).into_iter().map(|(source, _)| (source.clone(), start(&source))).collect();
        };
        // A lite topic can span the queues of its parent, and must have no gap.
        let is_owed_only = run.shares.get(topic).is_some_and(|it| it.is_owed_only) && !self.has_lite_topics(topic);
        let start = |id| {
            let source = Source::Queue(key, id);
            let name = queue_name(topic, id);
            // A queue that has kept records must continue them.
            let offset = if is_owed_only && kept.first_from(&name, 0).is_none() {
                *run.owed.offsets.get(&source)?
            } else {
                kept.offset_before(&name, from)
            };
            Some((source, offset))
        };
        (0..queues.queue_count(key)).filter_map(start).collect()
    }

    /// Copies the oldest remaining record of the current topic.
    fn copy_next(&mut self, run: &Run, copier: &mut Copier, budget: &mut Budget) -> Result<(), Pause> {
        let Some((unit, slice)) = self.peek_merged(&mut copier.records, copier.current.1..run.limit, budget)? else {
            return Ok(());
        };
        match slice.as_ref().map(|slice| Record::parse(slice.as_ref())) {
            Some(Ok((record, _))) if record.position == unit.at && record.verify().is_ok() => {
                copier.builder.add(&copier.current.0, &record);
            }
            _ => self.log.record_corruption([CorruptRange { at: unit.at, len: unit.size.into() }].into()),
        }
        copier.records.advance();
        Ok(())
    }
}
