//! The *kept records*: those that retention has copied out of a segment before it deleted that segment.
//!
//! They are stored in [parts](part), and keep their log positions and offsets. A part has its own index, so the
//! ConsumeQueues, the light index and the key index cover only the log. Memory holds the runs of each queue, except
//! those that a [summary] lists, and a bounded cache. A storage backend only writes, reads and deletes parts.
//!
//! Invariant: the parts have all records of a queue from its first kept one up to the start of the log. They may overlap
//! each other and the log, after a crash or a change of leader.

mod folded;
pub mod part;
mod queues;
mod read;
mod spans;
pub mod summary;
#[cfg(test)]
mod tests;
pub mod transfer;

use alloc::sync::Arc;
use core::ops::Range;

pub use skylark_core::backend::{KeptLoad, KeptWrite, Purpose};
use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::time::Unix;

use crate::light::block::{Fields, put_all};
pub use part::{Builder, Header, PartId, queue_name};
use queues::{KeptQueue, Queues};
use spans::Span;

/// A stored part.
#[derive(Debug)]
pub struct Part {
    pub id: PartId,
    pub topic: String,
    pub oldest: Unix,
    pub newest: Unix,
    index: Range<usize>,
    /// Identifies the part in its runs.
    number: u64,
}

impl Part {
    pub fn record_bytes(&self) -> u64 {
        u64::from(self.id.len).saturating_sub(self.index.end as u64)
    }
}

/// A part, and the queues in which memory holds its runs.
#[derive(Debug)]
struct NumberedPart {
    part: Arc<Part>,
    /// The number of each run's queue, in LEB128.
    queues: Vec<u8>,
}

impl NumberedPart {
    fn queues(&self) -> impl Iterator<Item = usize> {
        let mut fields = Fields(&self.queues);
        core::iter::from_fn(move || fields.number().map(|number| number as usize))
    }
}

/// The state of a part that does not match its checksums.
#[derive(Debug, Default)]
pub struct Corruption {
    pub is_reported: bool,
    /// Whether readers skip the corrupt records. Until then, they wait for a repair.
    pub is_skipped: bool,
    /// The replicas that were asked for the part in the current round of repairs.
    pub asked: Vec<u64>,
}

/// All parts of a store.
#[derive(Debug, Default)]
pub struct Kept {
    parts: OrdMap<PartId, Arc<Part>>,
    numbered: OrdMap<u64, NumberedPart>,
    /// By the number of their last part.
    summaries: OrdMap<u64, folded::OpenSummary>,
    last_number: u64,
    queues: Queues,
    disk_bytes: u64,
    digest: u64,
    cache: read::PartCache,
    /// The parts that are no longer served, but may still be stored.
    pub garbage: Vec<PartId>,
    /// The served parts that are known to be corrupt.
    pub corrupt: OrdMap<PartId, Corruption>,
}

impl Kept {
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    pub fn contains(&self, id: PartId) -> bool {
        self.parts.contains_key(&id)
    }

    pub fn disk_bytes(&self) -> u64 {
        self.disk_bytes
    }

    /// Returns a hash of the set of parts, which is 0 for none.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    pub fn parts(&self) -> impl Iterator<Item = &Part> {
        self.parts.values().map(|part| &**part)
    }

    pub fn part(&self, id: PartId) -> Option<&Part> {
        self.parts.get(&id).map(|part| &**part)
    }

    /// Returns the part after `id`, or the first one after the last.
    pub fn next_part(&self, id: PartId) -> Option<PartId> {
        let later = self.parts.range(id..).map(|(next, _)| *next).find(|next| *next > id);
        later.or_else(|| self.parts.keys().next().copied())
    }

    /// Records that a part is corrupt, unless it is no longer served.
    pub fn mark_corrupt(&mut self, id: PartId) {
        if self.contains(id) {
            self.corrupt.entry(id).or_default();
        }
    }

    /// Returns whether readers skip the corrupt records of a part.
    fn is_skipped(&self, id: PartId) -> bool {
        self.corrupt.get(&id).is_some_and(|corruption| corruption.is_skipped)
    }

    pub fn part_count(&self) -> usize {
        self.parts.len()
    }

    /// Returns the parts of a topic, oldest first.
    pub fn parts_of<'a>(&'a self, topic: &'a str) -> impl DoubleEndedIterator<Item = &'a Part> {
        self.ending_in(part::hash_topic(topic), LogPos(0)..LogPos(u64::MAX)).filter(move |part| part.topic == topic)
    }

    /// Returns the parts of a topic that overlap a range of the log.
    pub fn parts_in<'a>(&'a self, topic: &'a str, range: Range<LogPos>) -> impl Iterator<Item = &'a Part> {
        self.parts_of(topic).filter(move |part| part.id.to > range.start && part.id.from < range.end)
    }

    /// Returns the disk space of [`Self::parts_in`].
    pub fn bytes_in(&self, topic: &str, range: Range<LogPos>) -> u64 {
        // Half of retention's calls start at the end of all positions, and need no search.
        if range.start == LogPos(u64::MAX) {
            return 0;
        }
        self.parts_in(topic, range).map(|part| part.id.disk_bytes()).sum()
    }

    /// # Panics
    /// Unless the totals and the runs of each queue match the parts.
    pub fn assert_invariants(&self) {
        assert_eq!(self.disk_bytes, self.parts.keys().map(|id| id.disk_bytes()).sum::<u64>());
        assert_eq!(self.digest, self.parts.keys().fold(0, |sum: u64, id| sum.wrapping_add(digest_term(*id))));
        let spans = || self.queues.slots.iter().flat_map(|queue| queue.spans.after(0));
        assert_eq!(spans().count(), self.numbered.values().flat_map(NumberedPart::queues).count());
        assert!(spans().all(|span| self.contains(self.part_of(&span).id)), "a run has outlived its part");
        assert!(self.queues.slots.iter().all(|queue| queue.spans.after(0).is_sorted_by_key(|span| span.end())));
        assert!(self.garbage.iter().all(|id| !self.contains(*id)), "a part that is served awaits its deletion");
        assert!(self.corrupt.keys().all(|id| self.contains(*id)));
    }

    fn ending_in(&self, topic_hash: u32, range: Range<LogPos>) -> impl DoubleEndedIterator<Item = &Part> {
        let bound = |to| PartId { topic_hash, to, ..PartId::default() };
        self.parts.range(bound(range.start)..bound(range.end.max(range.start))).map(|(_, part)| &**part)
    }

    /// Adds a part, or replaces the header of a served one. Returns the ordinary queues whose runs have changed.
    pub(super) fn insert(&mut self, id: PartId, header: &Header) -> Vec<Box<str>> {
        let older = self.ending_in(id.topic_hash, id.from..LogPos(id.to.0.saturating_add(1)));
        let is_new = !self.contains(id);
        let covered = older.filter(|old| is_new && old.id.from >= id.from && old.topic == header.topic);
        let covered: Vec<PartId> = covered.map(|old| old.id).chain([id]).collect();
        let corruption = self.corrupt.remove(&id);
        let mut changed: Vec<_> = covered.into_iter().flat_map(|old| self.remove(old)).collect();
        self.garbage.retain(|old| *old != id);
        if header.is_corrupt {
            self.corrupt.insert(id, corruption.unwrap_or_default());
        }
        self.last_number += 1;
        let number = self.last_number;
        let mut queues = Vec::new();
        for run in &header.runs {
            let queue = self.queues.intern(&run.queue);
            put_all(&mut queues, &[queue as u64]);
            let queue = &mut self.queues.slots[queue];
            queue.spans.insert(run.span(number));
            if run.is_first {
                queue.base = queue.base.max(run.offsets.start);
            }
            changed.extend(queue.is_ordinary().then(|| queue.name.clone()));
        }
        let topic = header.topic.clone();
        let index = header.index.clone();
        queues.shrink_to_fit();
        let part = Arc::new(Part { id, topic, oldest: header.oldest, newest: header.newest, index, number });
        self.disk_bytes += id.disk_bytes();
        self.digest = self.digest.wrapping_add(digest_term(id));
        self.numbered.insert(number, NumberedPart { part: part.clone(), queues });
        self.parts.insert(id, part);
        changed
    }

    /// Removes a part. Returns its ordinary queues.
    pub(super) fn remove(&mut self, id: PartId) -> Vec<Box<str>> {
        let mut changed = Vec::new();
        let Some(part) = self.parts.remove(&id) else { return changed };
        for number in self.numbered.remove(&part.number).iter().flat_map(NumberedPart::queues) {
            let queue = &mut self.queues.slots[number];
            changed.extend(queue.is_ordinary().then(|| queue.name.clone()));
            queue.spans.remove(part.number);
            self.queues.free_if_empty(number);
        }
        self.release_summary(part.number);
        self.disk_bytes -= id.disk_bytes();
        self.digest = self.digest.wrapping_sub(digest_term(id));
        self.cache.forget(id);
        self.corrupt.remove(&id);
        self.garbage.push(id);
        changed
    }

    fn part_of(&self, span: &Span) -> &Part {
        &self.numbered[&span.part].part
    }

    /// Returns the run that has the first kept offset of a queue at or after `offset`, apart from folded runs.
    fn span_from(&self, queue: &str, offset: QueueOffset) -> Option<Span> {
        let mut later = self.queues.get(queue)?.spans.after(offset);
        let next = later.next()?;
        if next.first <= offset {
            return Some(next);
        }
        // A longer run can contain shorter ones.
        let near = later.take_while(|span| span.end() <= next.first + part::MAX_RECORDS as u64).take(MAX_NESTED);
        Some(near.fold(next, |best, span| if span.first < best.first { span } else { best }))
    }

    /// Returns the first kept offset of a queue at or after `offset`. For a lite topic, the result is only a lower bound until
    /// [`Self::entries`] has succeeded for it.
    pub fn first_from(&self, queue: &str, offset: QueueOffset) -> Option<QueueOffset> {
        let first = self.span_from(queue, offset).map(|span| span.first.max(offset));
        first.into_iter().chain(self.first_folded_from(queue, offset)).min()
    }

    /// Returns the offset at which the parts show that a lite topic was last created, or 0. Records before it belong to
    /// an expired lite topic of the same name.
    pub fn base(&self, queue: &str) -> QueueOffset {
        self.queues.get(queue).map_or(0, |queue| queue.base)
    }

    fn ordinary_queues(&self) -> impl Iterator<Item = &KeptQueue> {
        self.queues.slots.iter().filter(|queue| queue.is_ordinary())
    }

    /// Returns the number of messages of ordinary queues in the parts before the position `start`.
    pub fn count_messages(&self, start: LogPos) -> u64 {
        let spans = self.ordinary_queues().flat_map(|queue| queue.spans.after(0));
        spans.filter(|span| self.part_of(span).id.to <= start).map(|span| u64::from(span.count)).sum()
    }

    /// Returns the offsets of ordinary queues that are missing between two parts before the position `start`.
    pub fn gaps(&self, start: LogPos) -> impl Iterator<Item = (&str, Range<QueueOffset>)> {
        self.ordinary_queues().flat_map(move |KeptQueue { name, spans, .. }| {
            let pairs = spans.after(0).zip(spans.after(0).skip(1));
            let pairs = pairs.filter(move |(_, next)| self.part_of(next).id.from < start);
            pairs.map(|(span, next)| (&**name, span.end()..next.first)).filter(|(_, gap)| !gap.is_empty())
        })
    }

    /// Returns an offset of a queue below which all records are before the position `at`.
    pub fn offset_before(&self, queue: &str, at: LogPos) -> QueueOffset {
        let last = self.queues.get(queue).and_then(|queue| queue.spans.rfind(|span| self.part_of(span).id.to <= at));
        last.map_or(0, |span| span.end()).max(self.folded_end_before(queue, at))
    }
}

/// Maximum number of parts that one part can contain. Small parts merge as they double, so there are far fewer.
pub const MAX_NESTED: usize = 64;

fn digest_term(id: PartId) -> u64 {
    id.numbers()
        .into_iter()
        .fold(1, |hash: u64, number| (hash ^ number).wrapping_mul(0x9E37_79B9_7F4A_7C15).rotate_left(29))
}
