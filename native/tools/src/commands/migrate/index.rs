//! Finds the copies in the destination's queues, and compares them with the source.
//!
//! Each copy names its lane and its source offset. Two copies of one lane that are equally far apart in both queues
//! count as the ends of an unbroken span, so a queue with one source takes a few reads regardless of its length. A queue
//! with several sources is read in full. A run reads only what follows the part that the last run has saved.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use skylark_bridge::{LaneSummary, copied_from, group_name, identity, inbound_lane_id};
use skylark_core::ordered::OrdMap;
use skylark_core::record::Record;

use super::inventory::{Inventory, QueueId, Stamp, Stamps, count};
use super::pending::Moved;
use super::plan::Plan;
use super::report::{MappingRow, Report, Risk};
use super::state::TopicState;
use super::topic::TopicPlan;
use super::{Migration, Result};
use crate::terminal::pluralize;

/// The length of a span from which its end is searched instead of read.
const PAGE: i64 = 64;
/// Maximum number of spans with which a queue is saved.
const MAX_SAVED_SPANS: usize = 1_000;

pub(super) struct TopicIndex<'a> {
    pub topic: &'a TopicPlan,
    saved: Option<&'a TopicState>,
    /// The source queue of each lane.
    pub lanes: OrdMap<u64, QueueId>,
    /// The destination's queues, as far as they are read.
    pub queues: Stamps,
    /// The copies in each destination queue, in order.
    pub spans: OrdMap<QueueId, Vec<Span>>,
    /// In a dry run, the first offset of each source queue whose copy [`Self::project`] has assumed.
    pub projected: OrdMap<QueueId, i64>,
}

/// Consecutive copies of consecutive messages.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Span {
    pub lane: u64,
    /// The offset of the first message in the source's queue, and in the destination's.
    pub source: i64,
    pub destination: i64,
    pub len: i64,
}

/// The copies of one source queue.
#[derive(Default)]
struct Copies<'a> {
    /// The source offsets, sorted by their start.
    offsets: Vec<Range<i64>>,
    /// The end of those offsets, and the queue with the last copy.
    last: Option<(i64, &'a QueueId)>,
}

impl<'a> TopicIndex<'a> {
    /// Reads the destination as it was at the start of the run.
    pub(super) async fn read(migration: &'a Migration, topic: &'a TopicPlan) -> Result<Self> {
        let lane = |queue: &QueueId| (inbound_lane_id(&migration.name, &topic.name, &queue.0, queue.1), queue.clone());
        let lanes = topic.queues.keys().map(lane).collect();
        let saved = migration.saved.topics.get(&topic.name);
        let mut index =
            Self { topic, saved, lanes, queues: OrdMap::new(), spans: OrdMap::new(), projected: OrdMap::new() };
        // Other source queues have other lanes.
        let saved = saved.filter(|saved| saved.read_queues == topic.read_queues());
        for (queue, stamp, spans) in saved.into_iter().flat_map(|saved| &saved.copies) {
            index.queues.insert(queue.clone(), *stamp);
            index.spans.insert(queue.clone(), spans.clone());
        }
        index.update(&migration.destination, topic.existing.clone()).await?;
        Ok(index)
    }

    /// Reads the messages that the destination has stored since the last read.
    pub(super) async fn refresh(&mut self, destination: &Inventory) -> Result<()> {
        self.update(destination, destination.stamps(&self.topic.destination).await?).await
    }

    async fn update(&mut self, destination: &Inventory, stamps: Stamps) -> Result<()> {
        self.spans.retain(|queue, _| stamps.contains_key(queue));
        for (queue, stamp) in &stamps {
            let known = self.queues.get(queue).copied().unwrap_or_default();
            let mut spans = self.spans.remove(queue).unwrap_or_default();
            let mut unread = stamp.offsets();
            if known.is_unchanged(*stamp) || destination.continues(&self.topic.name, queue, known, &unread).await? {
                unread.start = unread.start.max(known.end);
                spans = spans.into_iter().filter_map(|span| span.retained_from(stamp.start)).collect();
            } else {
                spans.clear();
            }
            self.read_queue(destination, queue, unread, &mut spans).await?;
            self.spans.extend((!spans.is_empty()).then(|| (queue.clone(), spans)));
        }
        self.queues = stamps;
        Ok(())
    }

    async fn read_queue(
        &self,
        cluster: &Inventory,
        queue: &QueueId,
        mut unread: Range<i64>,
        spans: &mut Vec<Span>,
    ) -> Result<()> {
        while !unread.is_empty() {
            let page = unread.start..unread.end.min(unread.start + PAGE);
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
        }
        Ok(())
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
            let mut copy = None;
            let next = probe + 1;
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

    /// Returns the topic with only the queues that have changed since the last run or lack a copy, if there are any.
    pub(super) fn changed_part(&self) -> Option<TopicPlan> {
        let topic = self.topic;
        let copies = self.copies();
        let changed = topic.queues.iter().filter(|(queue, planned)| {
            !Range::is_empty(planned)
                && (!self.saved_source(queue).is_unchanged(topic.stamps[*queue])
                    || !copies[*queue].gaps(planned).is_empty())
        });
        let queues: OrdMap<_, _> = changed.map(|(queue, planned)| (queue.clone(), planned.clone())).collect();
        (!queues.is_empty()).then(|| topic.with_queues(queues))
    }

    /// Warns of the messages that came and went between two runs. The bridge does so only after a copy in their queue.
    pub(super) fn check_expired(&self, report: &mut Report<'_>) {
        let copies = self.copies();
        let lost = self.topic.queues.iter().filter(|_| self.saved.is_some()).map(|(queue, planned)| {
            let last = copies[queue].last.map(|(end, _)| end);
            let is_reported = last.is_some() && !planned.is_empty();
            if is_reported { 0 } else { count(&(last.unwrap_or(0).max(self.saved_source(queue).end)..planned.start)) }
        });
        if let lost @ 1.. = lost.sum::<u64>() {
            let lost = pluralize(lost, "message");
            let name = &self.topic.name;
            report.warn(format!("the source deleted {lost} of topic {name} before the copy"));
        }
    }

    /// Describes each source queue like a lane of the bridge, also if the bridge had nothing to copy from it.
    pub(super) fn summaries(&self) -> Vec<LaneSummary> {
        let copies = self.copies();
        let summary = |(id, queue): (&u64, &QueueId)| LaneSummary {
            queue: self.topic.source_queue(queue),
            id: *id,
            destination: Some(copies[queue].last.map_or_else(|| self.topic.target(queue), |(_, to)| to.clone())),
            offset: copies[queue].last.map(|(end, _)| end as u64),
        };
        let mut summaries: Vec<_> = self.lanes.iter().map(summary).collect();
        summaries.sort_by(|a, b| (&a.queue.broker, a.queue.id).cmp(&(&b.queue.broker, b.queue.id)));
        summaries
    }

    /// Adds the copies that a run would make, so that a dry run can check the result. Returns their number.
    pub(super) fn project(&mut self) -> u64 {
        let mut total = 0;
        for LaneSummary { queue, id: lane, destination, offset } in self.summaries() {
            let queue = (queue.broker, queue.id);
            let planned = &self.topic.queues[&queue];
            let source = planned.start.max(offset.unwrap_or(0) as i64).max(self.saved_source(&queue).end);
            let Some(target) = destination.filter(|_| source < planned.end) else { continue };
            let stamp = self.queues.entry(target.clone()).or_default();
            let len = planned.end - source;
            self.spans.entry(target).or_default().push(Span { lane, source, destination: stamp.end, len });
            stamp.end += len;
            total += len as u64;
            self.projected.insert(queue, source);
        }
        total
    }

    /// Returns whether the destination has a message that this migration has not copied.
    pub(super) fn has_other_messages(&self) -> bool {
        let copies: i64 = self.spans.values().flatten().map(|span| span.len).sum();
        (copies as u64) < self.queues.values().map(|stamp| count(&stamp.offsets())).sum()
    }

    /// Checks that each planned message has a copy in the planned queue. Returns the number of those that lack one.
    pub(super) async fn check(
        &self,
        migration: &Migration,
        plan: &Plan,
        moved: &Moved,
        report: &mut Report<'_>,
    ) -> Result<u64> {
        let topic = self.topic;
        let name = &self.topic.name;
        let copies = self.copies();
        let mut missing = 0;
        let mut incomplete = Vec::new();
        for (queue @ (broker, id), planned) in &topic.queues {
            let before = missing;
            for gap in copies[queue].gaps(planned) {
                missing += count(&gap);
                // A message that moved while it was pending needs no copy.
                if !moved.delayed.is_empty() {
                    let scan = migration.source.scan(name, queue, gap, |record| {
                        missing -= u64::from(moved.is_delayed(identity(name, record)));
                    });
                    scan.await?;
                }
            }
            incomplete.extend((missing > before).then(|| format!("queue {id} on {broker}")));
        }
        if missing > 0 {
            let problem = format!(
                "the destination lacks {} of topic {name}, in {}; check `skylark dlq list {}` and the retention of both clusters",
                pluralize(missing, "message"),
                incomplete.join(", "),
                group_name(&migration.name)
            );
            report.risk(Risk::Missing, problem);
        }
        let is_misplaced = |(queue, spans): (&QueueId, &Vec<Span>)| {
            spans.iter().any(|it| topic.target(&self.lanes[&it.lane]) != *queue)
        };
        if topic.keeps_layout() && self.spans.iter().any(is_misplaced) {
            report.topics.entry(name.clone()).or_default().keeps_layout = false;
            topic.check_order("has copies in other queues than their originals", migration, plan, report);
        }
        Ok(missing)
    }

    /// Reports the numbers of copies, and those whose queue or offset differs from the original's.
    pub(super) fn describe(&self, missing: u64, report: &mut Report<'_>) {
        let name = &self.topic.name;
        for (queue, spans) in &self.spans {
            for span in spans {
                let source = &self.lanes[&span.lane];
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
        let copies = self.copies();
        let duplicates = self.topic.queues.iter().map(|(queue, planned)| copies[queue].duplicates(planned)).sum();
        let row = report.topics.entry(name.clone()).or_default();
        row.destination = Some(row.source - missing);
        row.duplicates = Some(duplicates);
    }

    /// Returns what the next run needs, once the planned messages are copied.
    pub(super) fn to_state(&self) -> TopicState {
        let topic = self.topic;
        let sources = topic.stamps.iter().map(|(queue, stamp)| {
            let saved = self.saved_source(queue);
            let unread = Stamp { start: stamp.start, end: stamp.start, stored_at: 0 };
            let is_copied = topic.is_readable(queue);
            (queue.clone(), if is_copied { *stamp } else { std::cmp::max_by_key(unread, saved, |it| it.end) })
        });
        let copies = self.queues.iter().filter(|(_, stamp)| stamp.end > 0).filter_map(|(queue, stamp)| {
            let spans = self.spans.get(queue).map_or(&[][..], Vec::as_slice);
            (spans.len() <= MAX_SAVED_SPANS).then(|| (queue.clone(), *stamp, spans.to_vec()))
        });
        TopicState {
            keeps_layout: topic.keeps_layout(),
            read_queues: topic.read_queues(),
            used_queues: topic.removed.used_queues.clone(),
            sources: sources.filter(|(_, stamp)| stamp.end > 0).collect(),
            copies: copies.collect(),
        }
    }

    fn saved_source(&self, queue: &QueueId) -> Stamp {
        self.saved.map_or_default(|saved| saved.source(queue))
    }

    /// Returns the copies of every source queue.
    fn copies(&self) -> OrdMap<QueueId, Copies<'_>> {
        let mut all: OrdMap<_, _> = self.topic.queues.keys().map(|queue| (queue.clone(), Copies::default())).collect();
        for (queue, spans) in &self.spans {
            for span in spans {
                let Some(copies) = all.get_mut(&self.lanes[&span.lane]) else { continue };
                copies.offsets.push(span.source..span.source + span.len);
                copies.last = copies.last.max(Some((span.source + span.len, queue)));
            }
        }
        all.values_mut().for_each(|copies| copies.offsets.sort_by_key(|offsets| offsets.start));
        all
    }
}

impl Copies<'_> {
    /// Returns the parts of `planned` that have no copy.
    fn gaps(&self, planned: &Range<i64>) -> Vec<Range<i64>> {
        let mut gaps = Vec::new();
        let mut next = planned.start;
        for copied in self.offsets.iter().chain([&(planned.end..planned.end)]) {
            gaps.extend(Some(next..copied.start.min(planned.end)).filter(|gap| !gap.is_empty()));
            next = next.max(copied.end);
        }
        gaps
    }

    /// Returns the number of copies of the messages in `planned`, apart from the first copy of each.
    fn duplicates(&self, planned: &Range<i64>) -> u64 {
        let within = |copied: &Range<i64>| count(&(copied.start.max(planned.start)..copied.end.min(planned.end)));
        let uncopied: u64 = self.gaps(planned).iter().map(count).sum();
        self.offsets.iter().map(within).sum::<u64>() + uncopied - count(planned)
    }
}

impl Span {
    /// Returns the part of the span at and after a destination offset.
    fn retained_from(self, offset: i64) -> Option<Self> {
        let expired = (offset - self.destination).max(0);
        let source = self.source + expired;
        let destination = self.destination + expired;
        let len = self.len - expired;
        (len > 0).then_some(Self { lane: self.lane, source, destination, len })
    }

    pub(super) const fn end(self) -> i64 {
        self.destination + self.len
    }

    const fn is_aligned_with(self, other: Self) -> bool {
        self.lane == other.lane && self.destination - self.source == other.destination - other.source
    }
}
