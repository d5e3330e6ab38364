//! Shares a topic among the pops of one group that have different filters. See docs/internals/workers.md.
//!
//! An unordered pop passes over a message that only another filter wants, and leaves it in the in-flight table as
//! *unclaimed*. If either filter belongs to an ordered consumer, the pop stops at the message instead.
//!
//! Invariant: the group's offset passes a message that a listed filter wants only after a consumer has acknowledged it.

use super::scan::{MAX_FILTER_BYTES, PullBatch, ScanLimits};
use crate::Broker;
use crate::clients::filter::Filter;
use crate::clients::readers::{Reader, Selector};
use crate::parked::pops::HeldPop;
use crate::tables::offsets::in_flight::GroupQueue;
use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::record::Record;
use skylark_core::record::properties::{self, RETRY_TOPIC};
use skylark_core::time::Now;
use skylark_core::wire::names::{is_default_group, retried_topic};
use skylark_store::consume_queue::TopicKey;
use skylark_store::{CacheMiss, Store};

/// Minimum number of new messages, and maximum number of unclaimed ones, that one scan examines.
const MIN_SCAN: usize = 64;
const MAX_UNCLAIMED_SCAN: usize = 800;
/// The number of a queue's in-flight messages at which pops stop instead of leaving more unclaimed.
const MAX_UNCLAIMED: usize = 10_000;
/// The interval at which the broker checks whether a filter still wants an unclaimed message, in ms.
pub(super) const RECHECK_MS: u64 = 60_000;

/// The outcome of a scan for one filter.
pub(super) struct Share<L> {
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
    /// It moves to the retry topic, for consumers that cannot take it from its queue.
    Moves,
    IsSkipped,
}

impl<S: Store> Broker<S> {
    /// Returns the selector of a pop that must leave messages to other filters.
    pub(super) fn shared_selector<'p>(&self, pop: &'p HeldPop) -> Option<&'p Selector> {
        let topic = self.log.queues().topic_name(pop.topic);
        let (own, readers) = (pop.selector.as_deref()?, self.clients.readers.get(&pop.group, topic));
        let has_others = readers.iter().any(|reader| reader.selector.id != own.id);
        // The deletion of a group removes its readers, but not its parked pops.
        let is_shared = has_others || is_default_group(&pop.group, topic);
        (is_shared && !own.matches_all() && !planted(Bug::FilterDiscardsJobs)).then_some(own)
    }

    /// Scans a queue from `from` for a pop.
    pub(super) fn scan_share(
        &self,
        pop: &HeldPop,
        (group, name, id): &GroupQueue,
        key: TopicKey,
        from: i64,
        limits: ScanLimits,
    ) -> Result<Share<S::LogSlice>, CacheMiss> {
        let own = self.shared_selector(pop);
        let wide = ScanLimits { messages: limits.messages.max(MIN_SCAN), ..limits };
        let (scan_limits, filter) = if own.is_some() { (wide, &Filter::All) } else { (limits, &pop.filter) };
        let mut scanned = self.scan_queue((key, *id), from as u64, scan_limits, filter)?;
        if pop.retry == Some(key) {
            scanned.slices.retain(|slice| !self.is_foreign_retry(pop.topic, slice.as_ref()));
        }
        let Some(own) = own else { return Ok(Share { scanned, unclaimed: Vec::new(), is_stopped: false }) };
        let held = self.tables.offsets.in_flight_stats(group, name, *id).map_or(0, |(count, _)| count as usize);
        let topic = self.log.queues().topic_name(pop.topic);
        let (readers, keeps_all) = (self.clients.readers.get(&pop.group, topic), is_default_group(&pop.group, topic));
        let (mut unclaimed, mut is_stopped, mut work) = (Vec::new(), false, 0);
        for slice in core::mem::take(&mut scanned.slices) {
            let Ok((record, _)) = Record::parse(slice.as_ref()) else { continue };
            let (offset, is_full) =
                (record.queue_offset, scanned.slices.len() == limits.messages || work >= MAX_FILTER_BYTES);
            if !is_full && own.accepts(record.properties, &mut work) {
                scanned.slices.push(slice);
                continue;
            }
            let other = readers.iter().find(|it| !is_full && it.selector.accepts(record.properties, &mut work));
            let is_wanted = keeps_all || other.is_some();
            let is_ordered = pop.order.is_some() || other.is_some_and(|it| it.is_ordered);
            is_stopped = !is_full && is_wanted && (is_ordered || held + unclaimed.len() >= MAX_UNCLAIMED);
            if is_full || is_stopped {
                scanned.next = offset as u64;
                break;
            }
            unclaimed.extend(is_wanted.then_some(offset));
        }
        Ok(Share { scanned, unclaimed, is_stopped })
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
        let (mut found, mut bytes, mut work) = (PullBatch::empty(end as u64), 0, 0);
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
    pub(super) fn leave_unclaimed(&mut self, now: Now, queue: &GroupQueue, offsets: &[i64], next: i64) {
        if !offsets.is_empty() {
            let until = now.mono.plus_ms(RECHECK_MS);
            self.tables.offsets.record_unclaimed(queue, next, offsets, (now.wall, until));
            self.deferred.wake_at(until);
        }
    }

    /// Decides about an unclaimed message at its check.
    pub(super) fn judge_unclaimed(&mut self, group: &str, record: &Record<'_>) -> Unclaimed {
        let topic = retried_topic(record.topic, group).unwrap_or(record.topic);
        if self.clients.readers.get(group, topic).is_empty() && self.clients.groups.consumers(group).is_some() {
            self.update_readers(group, Some(topic));
        }
        let readers = self.clients.readers.get(group, topic);
        let wants = |reader: &&Reader| reader.selector.accepts(record.properties, &mut 0);
        match readers.iter().find(wants) {
            Some(reader) if reader.is_present() && (reader.is_ordered || self.has_pullers(group)) => Unclaimed::Moves,
            None if !readers.is_empty() && !is_default_group(group, topic) => Unclaimed::IsSkipped,
            _ => Unclaimed::Waits,
        }
    }

    /// Returns the number of a queue's unclaimed messages that every present filter has rejected.
    pub(crate) fn count_unmatched(&self, queue: &GroupQueue) -> u64 {
        let topic = retried_topic(&queue.1, &queue.0).unwrap_or(&queue.1);
        let present = self.clients.readers.get(&queue.0, topic).iter().filter(|reader| reader.is_present());
        self.tables.offsets.count_rejected(queue, present.map(|reader| reader.selector.id))
    }
}
