//! Shares a topic among the pops of one group that have different filters. See docs/internals/workers.md.
//!
//! An unordered pop passes over a message that only another filter wants, and leaves it in the in-flight table as
//! *unclaimed*. If either filter belongs to an ordered consumer, the pop stops at the message instead. A worker leaves
//! every job that it does not match, because the job's worker may start later.
//!
//! Invariant: the group's offset passes a message that a listed filter wants only after a consumer has acknowledged it.

use super::scan::{MAX_FILTER_BYTES, PullBatch, ScanLimits};
use crate::Broker;
use crate::state::clients::filter::{Filter, split_tags};
use crate::state::clients::readers::{Reader, Selector};
use crate::state::parked::pops::HeldPop;
use crate::state::tables::group_attributes::declared_tags;
use crate::state::tables::offsets::in_flight::GroupQueue;
use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::record::Record;
use skylark_core::record::properties::{self, RETRY_TOPIC, TAGS};
use skylark_core::time::Now;
use skylark_core::wire::names::{RETRY_PREFIX, is_default_group, retried_topic};
use skylark_store::consume_queue::TopicKey;
use skylark_store::{CacheMiss, Store};

/// Minimum number of new messages, and maximum number of unclaimed ones, that one scan examines.
const MIN_SCAN: usize = 64;
const MAX_UNCLAIMED_SCAN: usize = 800;
/// The interval at which the broker checks whether a filter still wants an unclaimed message, in ms.
pub(super) const RECHECK_MS: u64 = 60_000;

/// The outcome of a scan for one filter.
pub(super) struct FilteredScan<L> {
    /// The messages that the filter wants.
    pub scanned: PullBatch<L>,
    /// The offsets that the scan has passed over for other filters.
    pub unclaimed: Vec<i64>,
    /// Whether the scan has stopped at a message for another filter.
    pub is_stopped: bool,
}

/// The unclaimed messages below the batch's `next` that a filter wants, and whether more follow.
type Claimed<L> = (PullBatch<L>, bool);

/// The outcome of the check of an unclaimed message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Unclaimed {
    Waits,
    /// It moves to the retry topic, for consumers that cannot take it from its queue, or to save memory.
    Moves,
    /// The consumers that wanted it have not returned.
    IsSkipped,
    /// It is meant for another group.
    IsFilteredOut,
}

impl<S: Store> Broker<S> {
    /// Returns the selector of a pop that must leave messages to other filters.
    pub(super) fn shared_selector<'p>(&self, pop: &'p HeldPop) -> Option<&'p Selector> {
        let topic = self.log.queues().topic_name(pop.topic);
        let own = pop.selector.as_deref()?;
        let readers = self.clients.readers.get(&pop.group, topic);
        let has_others = readers.iter().any(|reader| reader.selector.id != own.id);
        // The deletion of a group removes its readers, but not its parked pops.
        let is_shared = has_others || keeps_unmatched(pop, topic);
        (is_shared && !own.matches_all() && !planted(Bug::FilterDiscardsJobs)).then_some(own)
    }

    /// Scans a queue from `from` for a pop.
    pub(super) fn scan_share(
        &self,
        pop: &HeldPop,
        (_, _, id): &GroupQueue,
        key: TopicKey,
        from: i64,
        limits: ScanLimits,
    ) -> Result<FilteredScan<S::LogSlice>, CacheMiss> {
        let own = self.shared_selector(pop);
        let wide = ScanLimits { messages: limits.messages.max(MIN_SCAN), ..limits };
        let (scan_limits, filter) = if own.is_some() { (wide, &Filter::All) } else { (limits, &pop.filter) };
        let mut scanned = self.scan_queue((key, *id), from as u64, scan_limits, filter)?;
        if pop.retry == Some(key) {
            scanned.slices.retain(|slice| !self.is_foreign_retry(pop.topic, slice.as_ref()));
        }
        let Some(own) = own else { return Ok(FilteredScan { scanned, unclaimed: Vec::new(), is_stopped: false }) };
        let topic = self.log.queues().topic_name(pop.topic);
        let readers = self.clients.readers.get(&pop.group, topic);
        let keeps_all = keeps_unmatched(pop, topic);
        let declared = declared_tags(self.tables.groups.get(&pop.group));
        let mut unclaimed = Vec::new();
        let mut is_stopped = false;
        let mut work = 0;
        for slice in core::mem::take(&mut scanned.slices) {
            let Ok((record, _)) = Record::parse(slice.as_ref()) else { continue };
            let offset = record.queue_offset;
            let is_full = scanned.slices.len() == limits.messages || work >= MAX_FILTER_BYTES;
            if !is_full && own.accepts(record.properties, &mut work) {
                scanned.slices.push(slice);
                continue;
            }
            let other = readers.iter().find(|it| !is_full && it.selector.accepts(record.properties, &mut work));
            let is_wanted = other.is_some() || keeps_all && declared.is_none_or(|tags| has_tag(&record, tags));
            let is_ordered = pop.order.is_some() || other.is_some_and(|it| it.is_ordered);
            is_stopped = !is_full && is_wanted && is_ordered;
            if is_full || is_stopped {
                scanned.next = offset as u64;
                break;
            }
            unclaimed.extend(is_wanted.then_some(offset));
        }
        Ok(FilteredScan { scanned, unclaimed, is_stopped })
    }

    /// Returns whether a record in the pop retry topic of `topic` belongs to another group, or to a deleted topic of that
    /// name. Earlier releases let (group `a`, topic `b_c`) and (group `a_b`, topic `c`) share `%RETRY%a_b_c`, and a shared
    /// retry topic survives a deletion.
    fn is_foreign_retry(&self, topic: TopicKey, record: &[u8]) -> bool {
        let (topic, Ok((record, _))) = (self.log.queues().topic_name(topic), Record::parse(record)) else {
            return false;
        };
        let is_other =
            |from| from != topic && record.topic.strip_suffix(from).is_some_and(|group| group.ends_with('_'));
        properties::get(record.properties, RETRY_TOPIC).is_some_and(is_other)
            || self.tables.deleted.was_deleted_after(topic, record.position)
    }

    /// Scans the unclaimed messages of a queue that `own` has not rejected yet. Returns `None` if it never had any.
    pub(super) fn scan_unclaimed(
        &self,
        own: &Selector,
        key: TopicKey,
        queue: &GroupQueue,
        limits: ScanLimits,
    ) -> Result<Option<Claimed<S::LogSlice>>, CacheMiss> {
        let Some((offsets, end)) = self.tables.offsets.unclaimed_for(queue, own.id) else { return Ok(None) };
        let mut found = PullBatch::empty(end as u64);
        let mut bytes = 0;
        let mut work = 0;
        for (count, offset) in offsets.enumerate() {
            let is_full = found.slices.len() == limits.messages || bytes >= limits.bytes;
            let one = match self.scan_one((key, queue.2), offset as u64) {
                Err(missing) if count == 0 => return Err(missing),
                Ok(one) if !is_full && count < MAX_UNCLAIMED_SCAN && work < MAX_FILTER_BYTES => one,
                _ => return Ok(Some((PullBatch { next: offset as u64, ..found }, true))),
            };
            let accepts = |slice: &S::LogSlice| {
                Record::parse(slice.as_ref()).is_ok_and(|(record, _)| own.accepts(record.properties, &mut work))
            };
            if let Some(slice) = one.filter(accepts) {
                bytes += slice.as_ref().len();
                found.slices.push(slice);
            }
        }
        Ok(Some((found, false)))
    }

    /// Records the offsets below `next` that a pop has passed over.
    pub(super) fn leave_unclaimed(&mut self, now: Now, pop: &HeldPop, queue: &GroupQueue, offsets: &[i64], next: i64) {
        if offsets.is_empty() {
            return;
        }
        let until = now.mono.plus_ms(RECHECK_MS);
        self.tables.offsets.record_unclaimed(queue, next, offsets, (now.wall, until));
        self.deferred.wake_at(until);
        if pop.is_worker() {
            self.tables.offsets.record_worker(now.wall, &pop.group, self.log.queues().topic_name(pop.topic));
        }
        if self.must_compact(queue) {
            self.tables.offsets.expire_unclaimed(queue);
            self.deferred.wake_at(now.mono);
        }
    }

    /// Returns whether a queue's unclaimed messages must move to the retry topic, where they are consecutive.
    fn must_compact(&self, queue: &GroupQueue) -> bool {
        !queue.1.starts_with(RETRY_PREFIX) && self.tables.offsets.is_fragmented(queue)
    }

    /// Decides about an unclaimed message at its check.
    pub(super) fn judge_unclaimed(&mut self, queue: &GroupQueue, record: &Record<'_>) -> Unclaimed {
        let group = &*queue.0;
        let topic = retried_topic(record.topic, group).unwrap_or(record.topic);
        if self.clients.readers.get(group, topic).is_empty() && self.clients.groups.consumers(group).is_some() {
            self.update_readers(group, Some(topic));
        }
        let readers = self.clients.readers.get(group, topic);
        let is_default = is_default_group(group, topic);
        let is_job = self.tables.offsets.subscriptions.get(group, topic).is_none_or(|row| row.has_workers.is_some());
        // An ordered pop reads no queue that has unclaimed messages.
        let blocks_order =
            !is_default && topic == record.topic && readers.iter().any(|it| it.is_ordered && it.is_present());
        let wants = |reader: &&Reader| reader.selector.accepts(record.properties, &mut 0);
        match (readers.iter().find(wants), declared_tags(self.tables.groups.get(group))) {
            (Some(reader), _) if reader.is_present() && (reader.is_ordered || self.has_pullers(group)) => {
                return Unclaimed::Moves;
            }
            (None, Some(tags)) if !has_tag(record, tags) => return Unclaimed::IsFilteredOut,
            (None, None) if !readers.is_empty() && !is_default => {
                if !is_job {
                    return Unclaimed::IsSkipped;
                } else if self.is_finished_elsewhere(group, topic, record) {
                    return Unclaimed::IsFilteredOut;
                }
            }
            _ => {}
        }
        if blocks_order || self.must_compact(queue) { Unclaimed::Moves } else { Unclaimed::Waits }
    }

    /// Returns whether a group other than `group` has wanted a message of `topic`, and has finished it.
    fn is_finished_elsewhere(&mut self, group: &str, topic: &str, record: &Record<'_>) -> bool {
        let offsets = &self.tables.offsets;
        let queues = self.log.queues();
        let id = record.queue_id as u32;
        let is_copy = topic != record.topic;
        // The queue and the offset of a copy's original are unknown.
        let is_from = |starts: &[i64]| match starts.get(id as usize) {
            _ if is_copy => starts.is_empty(),
            start => start.is_none_or(|start| (0..=record.queue_offset).contains(start)),
        };
        let has_passed_copy = |other: &str, key: TopicKey| {
            (0..queues.queue_count(key)).all(|id| {
                let next = offsets.get(other, topic, id).unwrap_or(0) as u64;
                next >= queues.bounds(key, id).max
                    || queues.unit(key, id, next).is_ok_and(|unit| unit.is_some_and(|unit| unit.at > record.position))
            })
        };
        for other in offsets.groups_of_topic(topic).filter(|other| *other != group) {
            let Some(row) = offsets.subscriptions.get(other, topic).filter(|row| is_from(&row.starts)) else {
                continue;
            };
            let has_passed = if is_copy {
                queues.topic_key(topic).is_some_and(|key| has_passed_copy(other, key))
            } else {
                let passed = offsets.pull_start(other, topic, id).unwrap_or(0);
                let queue = (other.into(), topic.into(), id);
                record.queue_offset < passed && offsets.in_flight_message(&queue, record.queue_offset).is_none()
            };
            if !has_passed || !is_from(&row.filter_from) {
                continue;
            }
            let has_wanted = match &row.filter {
                Some(sql) if row.is_sql => {
                    let filter = self.clients.filters.for_expression(&self.config, "SQL92", sql);
                    matches!(filter, Ok(Filter::Sql(sql)) if sql.matches(record.properties))
                }
                Some(tags) => has_tag(record, tags),
                None => self
                    .clients
                    .readers
                    .get(other, topic)
                    .iter()
                    .any(|it| it.selector.accepts(record.properties, &mut 0)),
            };
            if has_wanted {
                return true;
            }
        }
        false
    }

    /// Returns the number of a queue's unclaimed messages that every present filter has rejected.
    pub(crate) fn count_unmatched(&self, queue: &GroupQueue) -> u64 {
        let topic = retried_topic(&queue.1, &queue.0).unwrap_or(&queue.1);
        let present = self.clients.readers.get(&queue.0, topic).iter().filter(|reader| reader.is_present());
        self.tables.offsets.count_rejected(queue, present.map(|reader| reader.selector.id))
    }
}

/// Returns whether a pop leaves the messages that no known filter of its group wants.
fn keeps_unmatched(pop: &HeldPop, topic: &str) -> bool {
    pop.is_worker() && pop.order.is_none() || is_default_group(&pop.group, topic)
}

/// Returns whether a message matches a tag expression.
fn has_tag(record: &Record<'_>, expression: &str) -> bool {
    let tag = properties::get(record.properties, TAGS);
    expression.trim() == "*" || split_tags(expression).any(|wanted| Some(wanted) == tag)
}
