//! Translates the source's consumer offsets, and commits them at the destination.
//!
//! Invariant: an offset only moves forward, and only over copies of messages that its group has consumed at the source.
//! A repeated cutover therefore neither rewinds a consumer nor skips a message that was sent to the destination.

use std::ops::Range;

use skylark_core::ordered::OrdMap;
use skylark_core::record::properties::light_offset;
use skylark_core::wire::codes::Code;
use skylark_core::wire::light::LiteTopic;
use skylark_core::wire::request::{QueueRef, Request};

use super::index::TopicIndex;
use super::inventory::{Inventory, Offsets, QueueId, count};
use super::plan::Plan;
use super::report::{OffsetRow, Report};
use super::{Migration, Result, concurrently};
use crate::terminal::CommandError;

/// The number of subscriptions between two progress messages.
const PROGRESS_STEP: usize = 1_000;

/// One group's offsets in one topic or lite topic.
struct Subscription<'a> {
    index: &'a TopicIndex<'a>,
    /// The topic, or the light queue of a lite topic.
    topic: &'a str,
    group: &'a str,
    committed: &'a Offsets,
}

pub(super) async fn carry(
    migration: &Migration,
    plan: &Plan,
    indexes: &[TopicIndex<'_>],
    report: &mut Report<'_>,
) -> Result<()> {
    let indexes: OrdMap<_, _> = indexes.iter().map(|index| (index.topic.name.as_str(), index)).collect();
    let mut subscriptions = Vec::new();
    for (topic, groups) in &migration.source.offsets {
        if let Some(index) = indexes.get(LiteTopic::from_queue(topic).map_or(topic.as_str(), |lite| lite.parent)) {
            let groups = groups.iter().filter(|(group, _)| plan.groups.contains_key(*group));
            subscriptions.extend(groups.map(|(group, committed)| Subscription { index, topic, group, committed }));
        }
    }
    for (number, batch) in subscriptions.chunks(PROGRESS_STEP).enumerate() {
        eprint_line!("Setting the consumer offsets: {} of {} done.", number * PROGRESS_STEP, subscriptions.len());
        let rows = concurrently(batch.iter().map(|subscription| subscription.carry(migration))).await?;
        for (Subscription { index, group, .. }, row) in batch.iter().zip(rows) {
            let total = report.offsets.entry(((*group).into(), index.topic.name.clone())).or_default();
            total.source_lag += row.source_lag;
            total.lag += row.lag;
            total.repeated += row.repeated;
        }
    }
    let ahead = report.offsets.iter().filter(|(_, row)| row.lag < row.source_lag).map(|(key, _)| key.clone());
    for (group, topic) in ahead.collect::<Vec<_>>() {
        report.warn(format!(
            "group {group} has less lag in {topic} than at the source; unless it has consumed those messages at the destination, rewind it with `skylark group reset`"
        ));
    }
    Ok(())
}

impl Subscription<'_> {
    async fn carry(&self, migration: &Migration) -> Result<OffsetRow> {
        let (index, mut row) = (self.index, OffsetRow::default());
        if self.topic != index.topic.name {
            return self.carry_lite(migration).await;
        }
        let committed = |queue: &QueueId| self.committed.get(queue).copied().unwrap_or(0);
        for (queue, stored) in &index.topic.queues {
            row.source_lag += count(&(committed(queue).max(stored.start)..stored.end));
        }
        for (queue, stored) in &index.queues {
            let consumed = index.spans.get(queue).into_iter().flatten().map(|span| {
                let len = (committed(&index.lanes[&span.lane]) - span.source).clamp(0, span.len);
                span.destination..span.destination + len
            });
            self.advance(&migration.destination, queue, stored.clone(), consumed.collect(), &mut row).await?;
        }
        Ok(row)
    }

    /// A copy names its original's offset in the parent topic, so both light queues are read.
    async fn carry_lite(&self, Migration { source, destination, .. }: &Migration) -> Result<OffsetRow> {
        // The first offset in each queue of the parent that the group has not consumed.
        let (mut first_unread, mut row) = (Offsets::new(), OffsetRow::default());
        for (queue, offset) in self.committed {
            let stored = source.bounds(self.topic, queue).await?;
            let scan = source.scan(self.topic, queue, stored.start.max(*offset)..stored.end, |record| {
                first_unread.entry((queue.0.clone(), record.queue_id)).or_insert(record.queue_offset);
                row.source_lag += 1;
            });
            scan.await?;
        }
        for broker in self.index.topic.destination.keys() {
            let (queue, mut consumed) = ((broker.clone(), 0), Vec::<Range<i64>>::new());
            let stored = destination.bounds(self.topic, &queue).await?;
            let scan = destination.scan(self.topic, &queue, stored.clone(), |record| {
                let is_consumed = self.index.span_of(record).is_some_and(|copy| {
                    let parent = &self.index.lanes[&copy.lane];
                    self.committed.contains_key(&(parent.0.clone(), 0))
                        && first_unread.get(parent).is_none_or(|first| copy.source < *first)
                });
                if let Some(offset) = light_offset(record.properties, self.topic).filter(|_| is_consumed) {
                    let (start, end) = (offset as i64, offset as i64 + 1);
                    let start = consumed.pop_if(|last| last.end == start).map_or(start, |last| last.start);
                    consumed.push(start..end);
                }
            });
            scan.await?;
            if !stored.is_empty() {
                self.advance(destination, &queue, stored, consumed, &mut row).await?;
            }
        }
        Ok(row)
    }

    /// Moves the offset in a destination queue to the first message outside the ascending ranges of `consumed`.
    async fn advance(
        &self,
        destination: &Inventory,
        (broker, queue_id): &QueueId,
        stored: Range<i64>,
        consumed: Vec<Range<i64>>,
        row: &mut OffsetRow,
    ) -> Result<()> {
        let (cluster, broker) = (&destination.cluster, destination.broker(broker)?);
        let (group, queue) = (self.group, QueueRef { topic: self.topic, queue_id: *queue_id });
        let query = Request::QueryOffset { group, queue, zero_if_none: false };
        let current = cluster.find(broker, &query, &[Code::QUERY_NOT_FOUND]).await?;
        let current = current.map(|response| response.number()).transpose()?;
        let start = current.unwrap_or(0).max(stored.start);
        let offset =
            consumed.iter().fold(start, |offset, range| if range.contains(&offset) { range.end } else { offset });
        row.lag += count(&(offset..stored.end));
        row.repeated += consumed.iter().filter(|range| range.start > offset).map(count).sum::<u64>();
        if current.is_some() && offset == start {
            return Ok(());
        }
        if !destination.subscriptions(group).await?.contains(&self.index.topic.name) {
            cluster.request(broker, &Request::UpdateOffset { group, queue, offset, last_read: None }).await?;
        } else if offset > start {
            return Err(CommandError::Failed(format!(
                "cannot set the offsets of group {group}: it has consumers at the destination; stop them, and repeat the command"
            )));
        }
        Ok(())
    }
}
