//! Tracks how many bytes of the log each topic occupies.
//!
//! The broker counts a new message when consumers can first see it. It keeps separate counts for each span (a group of
//! consecutive log segments). When retention deletes segments, the counts of their span show how much to subtract from
//! each topic.
//!
//! The counts are not persisted. To count the messages from before startup, the broker scans the ConsumeQueues, but
//! only if metrics or a quota need the counts.

use alloc::collections::VecDeque;
use core::ops::Range;

use super::Log;
use skylark_core::config::BrokerConfig;
use skylark_core::ids::{LoadId, LogPos, QueueOffset};
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_store::consume_queue::{ConsumeQueues, CqUnit, PAGE, TopicKey, UNIT};
use skylark_store::kept::Part;
use skylark_store::{CacheMiss, Store, StoreError, StoreRequest};

/// The load id reserved for the scan that reads ConsumeQueue entries to compute topic sizes.
pub const SIZE_SCAN_LOAD: LoadId = LoadId(u64::MAX);
/// Maximum number of ConsumeQueue entries to read at a time when computing topic sizes.
const BATCH: u64 = 64 * PAGE;
/// Pause between two reads of the ConsumeQueue scan that computes topic sizes, in ms. It leaves I/O capacity for
/// consumers.
const SCAN_INTERVAL_MS: u64 = 20;
/// Maximum number of spans in the per-topic size statistics. A span covers consecutive log segments and counts the
/// bytes that each topic has in them.
///
/// At the limit, two adjacent spans are merged. When retention deletes part of a span, its counts shrink
/// proportionally.
const MAX_SPANS: usize = 32;
/// A broker with few topics has more spans, up to this many counts in all, so that the sizes stay exact.
const MAX_COUNTS: usize = if cfg!(test) { 64 } else { 1 << 20 };

#[derive(Debug, Default)]
struct Span {
    log: Range<u64>,
    /// Bytes per topic, indexed by the interned topic id (`TopicKey`).
    bytes: Vec<u64>,
}

impl Span {
    fn add(&mut self, topic: usize, bytes: u64) {
        if self.bytes.len() <= topic {
            self.bytes.resize(topic + 1, 0);
        }
        self.bytes[topic] += bytes;
    }

    fn bytes_of(&self, topic: TopicKey) -> u64 {
        self.bytes.get(topic.0 as usize).copied().unwrap_or(0)
    }
}

/// A range of offsets in one queue.
#[derive(Clone, Debug)]
struct QueueRange {
    topic: TopicKey,
    queue_id: u32,
    range: Range<QueueOffset>,
}

/// The number of log bytes per topic, and the progress of the scan that counts the messages stored before startup.
#[derive(Debug)]
pub struct TopicSizes {
    segment: u64,
    /// The byte counts per range of log segments. The ranges are in log order and do not overlap.
    spans: VecDeque<Span>,
    /// The sum of the spans.
    total: Span,
    /// Offset ranges of the messages that were stored before startup and are not yet included in the topic sizes.
    unscanned: Vec<QueueRange>,
    enabled: bool,
    /// Whether something waits for the scan.
    is_urgent: bool,
    /// Whether the size scan is waiting for a read of ConsumeQueue entries. That scan counts the messages that were
    /// stored before startup.
    loading: bool,
    /// The topic whose ConsumeQueue entries are being read to compute its size, or `None` if that topic was deleted
    /// during the read.
    counting: Option<TopicKey>,
    /// Earliest time to load the next batch of ConsumeQueue entries, while counting the bytes that each topic stored
    /// before startup.
    due: Instant,
}

impl TopicSizes {
    /// Creates the per-topic byte counts for a recovered log. They start empty, and a later scan of the ConsumeQueues
    /// adds the existing messages.
    pub fn new(segment: u64, queues: &ConsumeQueues) -> Self {
        let topics = queues.topics().filter_map(|(name, count)| Some((queues.topic_key(name)?, count)));
        let unscanned = topics.flat_map(|(topic, count)| {
            (0..count).map(move |queue_id| QueueRange { topic, queue_id, range: queues.logged_range(topic, queue_id) })
        });
        let unscanned = unscanned.filter(|queue| !queue.range.is_empty()).collect();
        Self {
            segment,
            spans: VecDeque::new(),
            total: Span::default(),
            unscanned,
            enabled: false,
            is_urgent: false,
            loading: false,
            counting: None,
            due: Instant(0),
        }
    }

    /// Adds a message's size to the count of its topic.
    #[inline]
    pub fn add(&mut self, topic: TopicKey, unit: CqUnit) {
        let at = unit.at.0;
        let span = match self.spans.back_mut() {
            Some(last) if last.log.contains(&at) => last,
            _ => self.span(at),
        };
        span.add(topic.0 as usize, unit.size.into());
        self.total.add(topic.0 as usize, unit.size.into());
    }

    /// Returns the span (a range of whole segments, with a byte count per topic) that contains log position `at`.
    /// Creates the span if necessary.
    #[cold]
    fn span(&mut self, at: u64) -> &mut Span {
        if self.spans.len() >= MAX_SPANS.max(MAX_COUNTS / self.total.bytes.len().max(1))
            && !self
                .spans
                .get(self.spans.partition_point(|span| span.log.end <= at))
                .is_some_and(|span| span.log.contains(&at))
        {
            self.merge_shortest();
        }
        let next = self.spans.partition_point(|span| span.log.end <= at);
        if self.spans.get(next).is_none_or(|span| at < span.log.start) {
            let start = at - at % self.segment;
            self.spans.insert(next, Span { log: start..start + self.segment, bytes: Vec::new() });
        }
        &mut self.spans[next]
    }

    /// Merges two adjacent spans (log ranges with per-topic byte counts). Picks the pair with the smallest combined
    /// length, so that spans stay similar in size.
    fn merge_shortest(&mut self) {
        let len = |at: usize| self.spans[at + 1].log.end - self.spans[at].log.start;
        let shortest = (0..self.spans.len() - 1).min_by_key(|at| len(*at)).unwrap_or_default();
        if let Some(next) = self.spans.remove(shortest + 1) {
            let span = &mut self.spans[shortest];
            span.log.end = next.log.end;
            next.bytes.into_iter().enumerate().for_each(|(topic, bytes)| span.add(topic, bytes));
        }
    }

    /// Drops the counts for data outside the retained range `log`.
    pub fn retain(&mut self, log: Range<LogPos>) {
        let log = log.start.0..log.end.0;
        self.spans.retain(|span| span.log.start < log.end && log.start < span.log.end);
        self.total = Span::default();
        for span in &mut self.spans {
            let retained = span.log.start.max(log.start)..span.log.end.min(log.end.next_multiple_of(self.segment));
            let part = u128::from(retained.end - retained.start);
            let total = u128::from(span.log.end - span.log.start);
            if part < total {
                span.bytes.iter_mut().for_each(|bytes| *bytes = (u128::from(*bytes) * part / total) as u64);
                span.log = retained;
            }
            span.bytes.iter().enumerate().for_each(|(topic, bytes)| self.total.add(topic, *bytes));
        }
    }

    /// Returns when to count the next batch of messages that were stored before startup. Returns `None` if counting is
    /// disabled, finished or waiting for a storage read.
    pub fn deadline(&self) -> Option<Instant> {
        (self.enabled && !self.loading && !self.unscanned.is_empty()).then_some(self.due)
    }

    /// Removes the counts of a deleted topic.
    pub fn remove_topic(&mut self, topic: TopicKey) {
        self.spans
            .iter_mut()
            .chain([&mut self.total])
            .filter_map(|span| span.bytes.get_mut(topic.0 as usize))
            .for_each(|bytes| *bytes = 0);
        self.unscanned.retain(|queue| queue.topic != topic);
        self.counting.take_if(|counting| *counting == topic);
    }
}

impl<S: Store, A> Log<S, A> {
    /// Enables per-topic size tracking, which starts by counting the messages that were stored before startup.
    pub fn enable_topic_sizes(&mut self) {
        self.sizes.enabled = true;
    }

    /// Returns the bytes that a topic's messages occupy, or `None` until the messages from before startup are counted.
    pub fn topic_size(&self, topic: TopicKey) -> Option<u64> {
        let counted = self.sizes.unscanned.is_empty() && !self.sizes.loading;
        counted.then(|| self.sizes.total.bytes_of(topic))
    }

    /// Like [`Self::topic_size`], but includes the kept records.
    pub fn stored_bytes(&self, topic: TopicKey) -> Option<u64> {
        Some(self.topic_size(topic)? + self.kept_record_bytes(topic))
    }

    /// Returns the size of a topic's records that have outlived their segments.
    pub fn kept_record_bytes(&self, topic: TopicKey) -> u64 {
        let parts = self.kept().parts_of(self.queues.topic_name(topic)).filter(|part| part.id.from < self.start());
        parts.map(Part::record_bytes).sum()
    }

    /// Returns whether the sizes are still unknown, and makes their scan continue without its pause.
    pub fn is_counting_sizes(&mut self) -> bool {
        self.sizes.enabled = true;
        self.sizes.is_urgent = true;
        self.sizes.due = Instant(0);
        self.topic_size(TopicKey(0)).is_none()
    }

    /// Estimates a topic's bytes in a range of the log, as if they were spread evenly over each span.
    pub fn topic_bytes_in(&self, topic: TopicKey, range: Range<LogPos>) -> u64 {
        let part = |span: &Span| {
            let end = span.log.end.min(self.end().0);
            let overlap = end.min(range.end.0).saturating_sub(span.log.start.max(range.start.0));
            (u128::from(span.bytes_of(topic)) * u128::from(overlap))
                .div_ceil(end.saturating_sub(span.log.start).max(1).into()) as u64
        };
        self.sizes.spans.iter().filter(|span| span.bytes_of(topic) > 0).map(part).sum()
    }

    /// Resets the size of a deleted topic to zero.
    pub fn clear_topic_size(&mut self, topic: TopicKey) {
        self.sizes.remove_topic(topic);
    }

    pub(super) fn poll_sizes(&mut self, now: Instant, config: &BrokerConfig) -> Option<StoreRequest> {
        self.sizes.enabled |= config.max_topic_bytes > 0;
        if self.sizes.deadline().is_none_or(|due| due > now) {
            return None;
        }
        let mut units = Vec::new();
        while let Some(QueueRange { topic, queue_id, range }) = self.sizes.unscanned.last().cloned() {
            let from = range.start.max(self.queues.logged_range(topic, queue_id).start);
            let in_memory_from = self.queues.first_recent(topic, queue_id).min(range.end);
            if from < in_memory_from {
                self.sizes.loading = true;
                self.sizes.counting = Some(topic);
                self.sizes.due = now.plus_ms(if self.sizes.is_urgent { 0 } else { SCAN_INTERVAL_MS });
                let name = self.queues.topic_name(topic).into();
                let count = (in_memory_from - from).min(BATCH);
                if let Some(QueueRange { range, .. }) = self.sizes.unscanned.last_mut() {
                    range.start = from + count;
                }
                let miss = CacheMiss::Units { topic: name, queue_id, from, count: count as usize, checksum: None };
                return Some(StoreRequest::Load { id: SIZE_SCAN_LOAD, miss });
            }
            // The queue's remaining ConsumeQueue entries are in memory, so count them without a disk read.
            units.clear();
            let _ = self.queues.read(topic, queue_id, from, (range.end.saturating_sub(from)) as usize, &mut units);
            self.count_units(topic, &units);
            self.sizes.unscanned.pop();
        }
        None
    }

    /// Adds the message sizes in the loaded ConsumeQueue entries to their topic's total. Skips unreadable entries.
    pub fn on_size_scan_loaded(&mut self, result: Result<Vec<u8>, StoreError>) {
        self.sizes.loading = false;
        let Some(topic) = self.sizes.counting.take() else { return };
        let bytes = result.unwrap_or_default();
        let units: Vec<CqUnit> = bytes.as_chunks::<UNIT>().0.iter().filter_map(CqUnit::decode).collect();
        self.count_units(topic, &units);
    }

    fn count_units(&mut self, topic: TopicKey, units: &[CqUnit]) {
        let log = self.start()..self.end();
        let is_retained = |unit: &&CqUnit| unit.size > 0 && log.contains(&unit.at) && unit.end() <= log.end;
        units.iter().filter(is_retained).for_each(|unit| self.sizes.add(topic, *unit));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEGMENT: u64 = 1000;

    #[test]
    fn topic_sizes_shrink_when_segments_are_deleted() {
        let mut sizes = TopicSizes::new(SEGMENT, &ConsumeQueues::new(false));
        let total = |sizes: &TopicSizes, topic| sizes.spans.iter().map(|span| span.bytes_of(topic)).sum::<u64>();
        let a = TopicKey(0);
        let b = TopicKey(1);
        for n in (0..100).rev().map(|n| n * 100) {
            let topic = if n < 5 * SEGMENT { a } else { b };
            sizes.add(topic, CqUnit { at: LogPos(n), size: 100, tags: 0 });
        }
        assert_eq!((total(&sizes, a), total(&sizes, b)), (5000, 5000));
        sizes.retain(LogPos(2 * SEGMENT)..LogPos(10 * SEGMENT));
        assert_eq!((total(&sizes, a), total(&sizes, b)), (3000, 5000));
        for n in 10..1000 {
            sizes.add(b, CqUnit { at: LogPos(n * SEGMENT), size: 500, tags: 0 });
        }
        assert!(sizes.spans.len() <= MAX_SPANS, "{}", sizes.spans.len());
        assert_eq!((total(&sizes, a), total(&sizes, b)), (3000, 5000 + 990 * 500));
        sizes.retain(LogPos(500 * SEGMENT)..LogPos(1000 * SEGMENT));
        let remaining = total(&sizes, b);
        assert!(
            total(&sizes, a) == 0 && remaining.abs_diff(500 * 500) < 50 * 500,
            "{remaining}: a span is 32 to 64 segments"
        );
        sizes.remove_topic(b);
        assert_eq!(total(&sizes, b), 0);
    }
}
