//! Translates the source's consumer offsets, and commits them at the destination.
//!
//! Invariant: an offset only moves forward, and without `--skip-existing` only over copies of messages that its group has
//! consumed at the source. A repeated cutover therefore neither rewinds a consumer nor skips a message that was sent to
//! the destination.

use std::ops::Range;

use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::record::properties::{self, UNIQ_KEY, light_offset};
use skylark_core::wire::codes::Code;
use skylark_core::wire::light::LiteTopic;
use skylark_core::wire::request::{QueueRef, Request};

use super::index::TopicIndex;
use super::inventory::{AllOffsets, Inventory, Offsets, QueueId, count};
use super::plan::Plan;
use super::report::{OffsetRow, Report, Risk};
use super::{Migration, Result, concurrently};
use crate::terminal::pluralize;

/// The number of subscriptions or commits between two checks for a progress message.
const PROGRESS_STEP: usize = 256;

/// An offset to set at the destination.
pub(super) struct Commit<'a> {
    group: &'a str,
    /// The topic, or the light queue of a lite topic.
    topic: &'a str,
    parent: &'a str,
    queue: QueueId,
    offset: i64,
    /// Whether the group would otherwise start at a lower offset.
    is_ahead: bool,
}

/// One group's offsets in one topic or lite topic.
struct Subscription<'a> {
    index: &'a TopicIndex<'a>,
    /// The topic, or the light queue of a lite topic.
    topic: &'a str,
    group: &'a str,
    committed: &'a Offsets,
    skips_existing: bool,
}

/// The result of a cutover for one subscription.
#[derive(Default)]
struct Translation<'a> {
    row: OffsetRow,
    commits: Vec<Commit<'a>>,
    obstacles: Vec<(QueueId, Obstacle)>,
}

/// Consecutive copies in a destination queue, of which the group has consumed those before `consumed_to`.
struct CopyRun {
    offsets: Range<i64>,
    consumed_to: i64,
}

/// Messages that are not copies, and that come before copies that the group has consumed.
#[derive(Debug, PartialEq, Eq)]
struct Obstacle {
    first: i64,
    messages: u64,
    /// The number of those copies.
    consumed: u64,
}

/// Returns the offsets that a cutover must set, and reports what would fail or repeat.
pub(super) async fn translate<'a>(
    migration: &'a Migration,
    plan: &Plan,
    indexes: impl Iterator<Item = &'a TopicIndex<'a>>,
    report: &mut Report<'_>,
) -> Result<Vec<Commit<'a>>> {
    let Migration { source, destination, .. } = migration;
    let indexes: OrdMap<_, _> = indexes.map(|index| (index.topic.name.as_str(), index)).collect();
    let mut subscriptions = Vec::new();
    let mut commits = Vec::new();
    let skips_existing = report.skips_existing();
    for (topic, groups) in &source.offsets {
        if let Some(index) = indexes.get(LiteTopic::from_queue(topic).map_or(topic.as_str(), |lite| lite.parent)) {
            for (group, committed) in groups.iter().filter(|(group, _)| plan.groups.contains_key(*group)) {
                subscriptions.push(Subscription { index, topic, group, committed, skips_existing });
            }
        }
    }
    let current = destination.read_offsets().await?;
    // A topic with many lite topics gets one message for each group.
    let mut obstacles = OrdMap::<_, Vec<_>>::new();
    for (number, batch) in subscriptions.chunks(PROGRESS_STEP).enumerate() {
        let done = number * PROGRESS_STEP;
        let total = subscriptions.len();
        if done > 0 {
            source.print_progress(|| format!("Translating the consumer offsets: {done} of {total} done."));
        }
        let translations = concurrently(batch.iter().map(|it| it.translate(migration, &current))).await?;
        for (&Subscription { index, group, topic, .. }, translation) in batch.iter().zip(translations) {
            if migration.is_cutover {
                let total = report.offsets.entry((group.into(), index.topic.name.clone())).or_default();
                total.source_lag += translation.row.source_lag;
                total.lag += translation.row.lag;
                total.repeated += translation.row.repeated;
            }
            commits.extend(translation.commits);
            for (queue, obstacle) in translation.obstacles {
                obstacles.entry((group, &*index.topic.name)).or_default().push((topic, queue, obstacle));
            }
        }
    }
    for (subscription, obstacles) in obstacles {
        report_obstacles(destination, subscription, &obstacles, report).await?;
    }
    let ahead = report.offsets.iter().filter(|(_, row)| row.lag < row.source_lag).map(|(key, _)| key.clone());
    for (group, topic) in ahead.collect::<Vec<_>>() {
        report.warn(format!(
            "group {group} has less lag in {topic} than at the source; unless it has consumed those messages at the destination, rewind it with `skylark group reset`"
        ));
    }
    if migration.is_cutover {
        check_consumers(destination, &mut commits, report).await?;
    }
    Ok(commits)
}

async fn report_obstacles(
    destination: &Inventory,
    (group, parent): (&str, &str),
    obstacles: &[(&str, QueueId, Obstacle)],
    report: &mut Report<'_>,
) -> Result<()> {
    let Some((topic, queue @ (broker, queue_id), Obstacle { first, .. })) = obstacles.first() else { return Ok(()) };
    let mut id = String::new();
    let scan = destination.scan(topic, queue, *first..first + 1, |record| {
        id = properties::get(record.properties, UNIQ_KEY).map_or_default(|id| format!("{id} "));
    });
    scan.await?;
    let sum = |number: fn(&Obstacle) -> u64| obstacles.iter().map(|(.., obstacle)| number(obstacle)).sum::<u64>();
    let others = format!(
        "{} that this migration did not copy (the first is {id}at offset {first} of {topic}, queue {queue_id} on {broker})",
        pluralize(sum(|it| it.messages), "message")
    );
    if report.skips_existing() {
        report.warn(format!("the cutover moves group {group} past {others}"));
    } else {
        let consumed = pluralize(sum(|it| it.consumed), "consumed message");
        let problem = format!(
            "group {group} would receive {consumed} of {parent} again, after {others}; pass --skip-existing to move the group past both"
        );
        report.cutover_risk(Risk::Existing, problem);
    }
    Ok(())
}

/// Leaves out the commits that a running consumer would overwrite, and fails the cutover if one of them is needed.
async fn check_consumers(
    destination: &Inventory,
    commits: &mut Vec<Commit<'_>>,
    report: &mut Report<'_>,
) -> Result<()> {
    let groups: OrdSet<_> = commits.iter().map(|commit| commit.group).collect();
    let topics = concurrently(groups.iter().map(|group| destination.subscriptions(group))).await?;
    let running: OrdMap<_, _> = groups.into_iter().zip(topics).collect();
    let mut blocked = OrdSet::new();
    commits.retain(|commit| {
        let is_running = running[commit.group].iter().any(|topic| topic == commit.parent);
        blocked.extend((is_running && commit.is_ahead).then_some(commit.group));
        !is_running
    });
    for group in blocked {
        report.error(format!(
            "cannot set the offsets of group {group}: it has consumers at the destination; stop them, and repeat the command"
        ));
    }
    Ok(())
}

pub(super) async fn commit(destination: &Inventory, commits: &[Commit<'_>]) -> Result<()> {
    for (number, batch) in commits.chunks(PROGRESS_STEP).enumerate() {
        let done = number * PROGRESS_STEP;
        let total = commits.len();
        if done > 0 {
            destination.print_progress(|| format!("Setting the consumer offsets: {done} of {total} done."));
        }
        let requests = batch.iter().map(async |Commit { group, topic, queue: (broker, queue_id), offset, .. }| {
            let queue = QueueRef { topic, queue_id: *queue_id };
            let request = Request::UpdateOffset { group, queue, offset: *offset, last_read: None };
            Ok(destination.cluster.request(destination.broker(broker)?, &request).await?)
        });
        concurrently(requests).await?;
    }
    Ok(())
}

impl<'a> Subscription<'a> {
    async fn translate(&self, migration: &Migration, current: &AllOffsets) -> Result<Translation<'a>> {
        let index = self.index;
        let mut translation = Translation::default();
        if self.topic != index.topic.name {
            return self.translate_lite(migration).await;
        }
        let committed = |queue: &QueueId| self.committed.get(queue).copied().unwrap_or(0);
        for (queue, stored) in &index.topic.queues {
            translation.row.source_lag += count(&(committed(queue).max(stored.start)..stored.end));
        }
        let current = current.get(self.topic).and_then(|groups| groups.get(self.group));
        for (queue, stamp) in &index.queues {
            let runs = index.spans.get(queue).into_iter().flatten().map(|span| {
                let consumed = (committed(&index.lanes[&span.lane]) - span.source).clamp(0, span.len);
                CopyRun { offsets: span.destination..span.end(), consumed_to: span.destination + consumed }
            });
            let current = current.and_then(|offsets| offsets.get(queue)).copied();
            self.advance(queue, current, stamp.offsets(), &runs.collect::<Vec<_>>(), &mut translation);
        }
        Ok(translation)
    }

    /// A copy names its original's offset in the parent topic, so both light queues are read.
    async fn translate_lite(&self, Migration { source, destination, .. }: &Migration) -> Result<Translation<'a>> {
        let index = self.index;
        let mut translation = Translation::default();
        // The first offset in each queue of the parent that the group has not consumed.
        let mut first_unread = Offsets::new();
        // In a dry run, the numbers of consumed and of all messages that each destination broker has yet to get.
        let mut uncopied = OrdMap::<String, (i64, i64)>::new();
        let needs_consumed = !index.projected.is_empty() && index.has_other_messages();
        for (queue, offset) in self.committed {
            let stored = source.bounds(self.topic, queue).await?;
            let first = if needs_consumed { stored.start } else { stored.start.max(*offset) };
            let scan = source.scan(self.topic, queue, first..stored.end, |record| {
                let parent = (queue.0.clone(), record.queue_id);
                let is_consumed = light_offset(record.properties, self.topic).is_some_and(|at| (at as i64) < *offset);
                if index.projected.get(&parent).is_some_and(|first| record.queue_offset >= *first) {
                    let (consumed, all) = uncopied.entry(index.topic.target(&parent).0).or_default();
                    *consumed += i64::from(is_consumed);
                    *all += 1;
                }
                if !is_consumed {
                    first_unread.entry(parent).or_insert(record.queue_offset);
                    translation.row.source_lag += 1;
                }
            });
            scan.await?;
        }
        for broker in index.topic.destination.keys() {
            let queue = (broker.clone(), 0);
            let mut runs = Vec::<CopyRun>::new();
            let mut stored = destination.bounds(self.topic, &queue).await?;
            let scan = destination.scan(self.topic, &queue, stored.clone(), |record| {
                let Some((copy, offset)) = index.span_of(record).zip(light_offset(record.properties, self.topic))
                else {
                    return;
                };
                let parent = &index.lanes[&copy.lane];
                let offset = offset as i64;
                let is_consumed = self.committed.contains_key(&(parent.0.clone(), 0))
                    && first_unread.get(parent).is_none_or(|first| copy.source < *first);
                match runs.last_mut().filter(|last| last.offsets.end == offset) {
                    Some(last) if !is_consumed => last.offsets.end += 1,
                    Some(last) if last.consumed_to == offset => {
                        last.offsets.end = offset + 1;
                        last.consumed_to = offset + 1;
                    }
                    _ => {
                        runs.push(CopyRun {
                            offsets: offset..offset + 1,
                            consumed_to: offset + i64::from(is_consumed),
                        });
                    }
                }
            });
            scan.await?;
            let mut current = None;
            if !stored.is_empty() {
                let light_queue = QueueRef { topic: self.topic, queue_id: 0 };
                let query = Request::QueryOffset { group: self.group, queue: light_queue, zero_if_none: false };
                let response = destination.cluster.find(destination.broker(broker)?, &query, &[Code::QUERY_NOT_FOUND]);
                current = response.await?.map(|response| response.number()).transpose()?;
            }
            if let Some((consumed, all)) = uncopied.get(broker) {
                runs.push(CopyRun { offsets: stored.end..stored.end + all, consumed_to: stored.end + consumed });
                stored.end += all;
            }
            if !stored.is_empty() {
                self.advance(&queue, current, stored, &runs, &mut translation);
            }
        }
        Ok(translation)
    }

    /// Moves the offset in a destination queue from `current` to the first message that the group should receive.
    fn advance(
        &self,
        queue: &QueueId,
        current: Option<i64>,
        stored: Range<i64>,
        runs: &[CopyRun],
        translation: &mut Translation<'a>,
    ) {
        let start = current.unwrap_or(0).max(stored.start);
        let (end, obstacle) = skip_consumed(start, runs);
        let offset = obstacle.as_ref().filter(|_| !self.skips_existing).map_or(end, |obstacle| obstacle.first);
        translation.obstacles.extend(obstacle.map(|obstacle| (queue.clone(), obstacle)));
        translation.row.lag += count(&(offset..stored.end));
        translation.row.repeated +=
            runs.iter().map(|run| count(&(run.offsets.start.max(offset)..run.consumed_to))).sum::<u64>();
        if current.is_none() || offset > start {
            let group = self.group;
            let topic = self.topic;
            let parent = &*self.index.topic.name;
            let commit = Commit { group, topic, parent, queue: queue.clone(), offset, is_ahead: offset > start };
            translation.commits.push(commit);
        }
    }
}

/// Returns the offset after the consumed copies that precede the first unconsumed one, and the other messages among them.
fn skip_consumed(start: i64, runs: &[CopyRun]) -> (i64, Option<Obstacle>) {
    let mut offset = start;
    let mut obstacle = None;
    for CopyRun { offsets, consumed_to } in runs.iter().filter(|run| run.offsets.end > start) {
        let consumed = offsets.start.max(offset)..*consumed_to;
        if consumed.is_empty() {
            break;
        }
        if offset < consumed.start {
            obstacle.get_or_insert(Obstacle { first: offset, messages: 0, consumed: 0 });
        }
        if let Some(obstacle) = &mut obstacle {
            obstacle.messages += count(&(offset..consumed.start));
            obstacle.consumed += count(&consumed);
        }
        offset = consumed.end;
        if offset < offsets.end {
            break;
        }
    }
    (offset, obstacle)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_other_messages_before_consumed_copies_are_obstacles() {
        let skip = |start, consumed_to: [i64; 3]| {
            let runs = [0..10, 11..20, 22..30].into_iter().zip(consumed_to);
            skip_consumed(
                start,
                &runs.map(|(offsets, consumed_to)| CopyRun { offsets, consumed_to }).collect::<Vec<_>>(),
            )
        };
        assert_eq!(skip(0, [10, 11, 22]), (10, None));
        assert_eq!(skip(0, [5, 20, 22]), (5, None));
        assert_eq!(skip(15, [10, 12, 22]), (15, None));
        assert_eq!(skip(11, [10, 20, 22]), (20, None));
        assert_eq!(skip(0, [10, 20, 25]), (25, Some(Obstacle { first: 10, messages: 3, consumed: 12 })));
    }
}
