//! Finds the copies in the destination's queues, and compares them with the source.
//!
//! Each copy names its lane and its source offset. Two copies of one lane that are equally far apart in both queues
//! count as the ends of an unbroken span, so a queue with one source takes a few reads regardless of its length. A queue
//! with several sources is read in full.

use std::ops::Range;

use skylark_bridge::{copied_from, group_name, identity};
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::record::Record;

use super::copy::Lanes;
use super::inventory::{Inventory, QueueId, Queues, count};
use super::pending::Moved;
use super::plan::{Plan, TopicPlan};
use super::report::{MappingRow, Report, Risk};
use super::{Migration, Result};
use crate::terminal::pluralize;

/// The length of a span from which its end is searched instead of read.
const PAGE: i64 = 64;

pub(super) struct TopicIndex<'a> {
    pub topic: &'a TopicPlan,
    /// The source queue of each lane.
    pub lanes: OrdMap<u64, QueueId>,
    /// The destination's queues.
    pub queues: Queues,
    /// The copies in each destination queue, in order.
    pub spans: OrdMap<QueueId, Vec<Span>>,
    /// The number of planned messages that need no copy, because they moved while they were pending.
    moved: u64,
}

/// Consecutive copies of consecutive messages.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub lane: u64,
    /// The offset of the first message in the source's queue, and in the destination's.
    pub source: i64,
    pub destination: i64,
    pub len: i64,
}

impl<'a> TopicIndex<'a> {
    pub(super) async fn read(
        migration: &Migration,
        topic: &'a TopicPlan,
        lanes: &Lanes,
        moved: &Moved,
    ) -> Result<Self> {
        let queues = migration.destination.queues(&topic.destination).await?;
        let mut index = Self { topic, lanes: OrdMap::new(), queues, spans: OrdMap::new(), moved: 0 };
        let mut ends: OrdMap<&QueueId, OrdMap<u64, i64>> = OrdMap::new();
        for lane in lanes.get(&topic.name).into_iter().flatten() {
            let source = (lane.queue.broker.clone(), lane.queue.id);
            if let (Some(destination), Some(planned)) = (&lane.destination, topic.queues.get(&source)) {
                ends.entry(destination).or_default().insert(lane.id, planned.end);
                index.lanes.insert(lane.id, source);
            }
        }
        for (queue, ends) in ends {
            let spans = index.read_queue(&migration.destination, queue, ends).await?;
            index.spans.insert(queue.clone(), spans);
        }
        // A lane changes its queue when the topic's write queues are reduced, which leaves its copies in two queues.
        if index.count_copies().0 < topic.queues.values().map(count).sum() {
            for queue in index.queues.keys() {
                let ends = index.lanes.keys().map(|lane| (*lane, i64::MAX)).collect();
                let spans = index.read_queue(&migration.destination, queue, ends).await?;
                index.spans.insert(queue.clone(), spans);
            }
        }
        for (queue, planned) in topic.queues.iter().filter(|_| !moved.delayed.is_empty()) {
            let spans = index.spans.values().flatten().filter(|span| index.lanes[&span.lane] == *queue);
            let copied: OrdSet<_> = spans.map(|span| (span.source, span.len)).chain([(planned.end, 0)]).collect();
            let mut next = planned.start;
            for (first, len) in copied {
                let scan = migration.source.scan(&topic.name, queue, next..first.min(planned.end), |record| {
                    index.moved += u64::from(moved.is_delayed(identity(&topic.name, record)));
                });
                scan.await?;
                next = next.max(first + len);
            }
        }
        Ok(index)
    }

    /// Reads a destination queue until each lane has reached its source offset in `ends`.
    async fn read_queue(&self, cluster: &Inventory, queue: &QueueId, mut ends: OrdMap<u64, i64>) -> Result<Vec<Span>> {
        let (mut unread, mut spans) = (self.queues.get(queue).cloned().unwrap_or_default(), Vec::<Span>::new());
        ends.retain(|_, end| *end > 0);
        while !unread.is_empty() && !ends.is_empty() {
            let (page, first_changed) =
                (unread.start..unread.end.min(unread.start + PAGE), spans.len().saturating_sub(1));
            unread.start = page.end;
            let scan = cluster.scan(&self.topic.name, queue, page, |record| {
                let Some(copy) = self.span_of(record) else { return };
                match spans.last_mut() {
                    Some(last) if last.is_aligned_with(copy) && last.end() == copy.destination => last.len += 1,
                    _ => spans.push(copy),
                }
            });
            scan.await?;
            if let Some(last) = spans.last_mut().filter(|last| last.len >= PAGE && last.end() == unread.start) {
                unread.start = self.search_end(cluster, queue, *last, unread.clone()).await?;
                last.len = unread.start - last.destination;
            }
            for span in &spans[first_changed..] {
                ends.retain(|lane, end| *lane != span.lane || span.source + span.len < *end);
            }
        }
        Ok(spans)
    }

    /// Returns the destination offset at which a span ends. It usually fills the queue, so the search starts at the end.
    async fn search_end(
        &self,
        cluster: &Inventory,
        queue: &QueueId,
        span: Span,
        mut within: Range<i64>,
    ) -> Result<i64> {
        let mut probe = within.end - 1;
        while !within.is_empty() {
            let (mut copy, next) = (None, probe + 1);
            cluster.scan(&self.topic.name, queue, probe..next, |record| copy = self.span_of(record)).await?;
            within = if copy.is_some_and(|copy| span.is_aligned_with(copy)) {
                next..within.end
            } else {
                within.start..probe
            };
            probe = within.start.midpoint(within.end);
        }
        Ok(within.start)
    }

    /// Returns the span of one destination record, if this migration has copied it.
    pub(super) fn span_of(&self, record: &Record<'_>) -> Option<Span> {
        let (lane, source) = copied_from(record.properties).filter(|(lane, _)| self.lanes.contains_key(lane))?;
        Some(Span { lane, source: source as i64, destination: record.queue_offset, len: 1 })
    }

    /// Reports how many of the planned messages have a copy, and whether the copies are in the planned queues.
    pub(super) fn compare(&self, migration: &Migration, plan: &Plan, report: &mut Report<'_>) {
        let (topic, name) = (self.topic, &self.topic.name);
        let ((found, duplicates), mut has_moved) = (self.count_copies(), false);
        let paired: OrdMap<_, _> = topic.source.keys().zip(topic.destination.keys()).collect();
        for (queue, spans) in &self.spans {
            for span in spans {
                let source = &self.lanes[&span.lane];
                has_moved |= source.1 != queue.1 || paired.get(&source.0) != Some(&&queue.0);
                if source != queue || span.source != span.destination {
                    report.renumbered.insert(name.clone());
                    report.mapping.push(MappingRow {
                        topic: name.clone(),
                        source: source.clone(),
                        destination: queue.clone(),
                        span: *span,
                    });
                }
            }
        }
        let row = report.topics.entry(name.clone()).or_default();
        (row.destination, row.duplicates) = (Some(found), Some(duplicates));
        row.keeps_layout &= !has_moved;
        if let missing @ 1.. = row.source - found {
            let problem = format!(
                "the destination lacks {} of topic {name}, in {}; check `skylark dlq list {}` and the retention of both clusters",
                pluralize(missing, "message"),
                self.incomplete_queues().join(", "),
                group_name(&migration.name)
            );
            report.risk(Risk::Missing, problem);
        }
        if has_moved && topic.keeps_layout() {
            topic.check_order(migration, plan, report);
        }
    }

    fn incomplete_queues(&self) -> Vec<String> {
        let queues = self.topic.queues.iter().filter(|(queue, planned)| {
            let spans = self.spans.values().flatten().filter(|span| self.lanes[&span.lane] == **queue);
            spans.map(|span| count(&span.within(planned))).sum::<u64>() != count(planned)
        });
        queues.map(|((broker, id), _)| format!("queue {id} on {broker}")).collect()
    }

    /// Returns the number of planned messages that have a copy, and the number of their further copies.
    fn count_copies(&self) -> (u64, u64) {
        let mut spans: Vec<_> = self.spans.values().flatten().collect();
        spans.sort_by_key(|span| (span.lane, span.source));
        let (mut distinct, mut total) = (0, 0);
        for spans in spans.chunk_by(|a, b| a.lane == b.lane) {
            let (planned, mut counted_to) = (&self.topic.queues[&self.lanes[&spans[0].lane]], 0);
            for span in spans {
                let copied = span.within(planned);
                distinct += count(&(copied.start.max(counted_to)..copied.end));
                total += count(&copied);
                counted_to = counted_to.max(copied.end);
            }
        }
        (distinct + self.moved, total - distinct)
    }
}

impl Span {
    /// Returns the span's source offsets that are in a range.
    fn within(self, offsets: &Range<i64>) -> Range<i64> {
        self.source.max(offsets.start)..(self.source + self.len).min(offsets.end)
    }

    const fn end(self) -> i64 {
        self.destination + self.len
    }

    const fn is_aligned_with(self, other: Self) -> bool {
        self.lane == other.lane && self.destination - self.source == other.destination - other.source
    }
}
