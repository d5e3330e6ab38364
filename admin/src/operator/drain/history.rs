//! Moves the history of the topics that have a retention to read-only queues on another broker.
//!
//! Invariants:
//! - The copy starts when the source is sealed and its groups have finished, so they can skip all of it.
//! - Clients see the copy only after the drain is committed, and the source leaves the routes after that.
//! - The last copy in a queue names its original, so the target's log is the only record of the progress.

use skylark_core::ids::LogPos;
use skylark_core::ordered::OrdMap;
use skylark_core::record::properties::{self as p, MOVED_FROM, MOVED_OFFSET};
use skylark_core::record::{NewRecord, Record};
use skylark_core::topic_attributes::TopicPolicy;
use skylark_core::wire::body::drain::{DRAIN_GROUP, DrainAction, DrainStep, GroupPosition, MOVED_QUEUE, ReadCursor};
use skylark_core::wire::body::storage::TopicStorage;
use skylark_core::wire::body::transfer::IncomingQueue;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::request::{Admin, QueueRef, Request};
use skylark_core::wire::types::TopicConfig;

use super::survey::{DrainSurvey, Master};
use super::{Drain, DrainHost};
use crate::operator::retention::has_history;
use crate::operator::{Broker, Cluster, Result, join_all, parse_records};
use crate::{CommandError, pluralize};

/// The offset with which a cursor leaves out a queue.
const PAST_END: u64 = i64::MAX as u64;
const CONCURRENT_TOPICS: usize = 16;

/// The copy of one source queue.
struct QueueCopy {
    /// The source offsets that are left to copy.
    remaining: std::ops::Range<u64>,
    target_id: u32,
    target_end: u64,
}

impl DrainSurvey {
    /// Returns the broker that gets a topic's history. That is the one with a part of it, if there is one.
    pub(super) fn history_target(&self, topic: &str) -> Result<&Master> {
        let source = &self.source.broker.name;
        let has_part = |config: &TopicConfig| IncomingQueue::list(&config.attributes).any(|it| it.source == source);
        let started = self.targets().find(|target| target.topics.get(topic).is_some_and(has_part));
        started.map_or_else(|| self.target(topic), Ok)
    }
}

impl<H: DrainHost> Drain<'_, H> {
    pub(super) async fn move_histories(&self, survey: &DrainSurvey) -> Result<()> {
        let source = &survey.source.broker;
        for config in survey.topics().filter(|config| has_history(config)) {
            let topic = &*config.name;
            let queues = self.history_ranges(source, config).await?;
            let ends = queues.iter().filter(|(_, range)| !range.is_empty()).map(|(queue_id, range)| GroupPosition {
                group: DRAIN_GROUP.into(),
                offset: range.end,
                queue_id: *queue_id,
                topic: topic.into(),
            });
            let ends = DrainStep { offsets: ends.collect(), ..DrainStep::new(DrainAction::SetOffsets, "") };
            if ends.offsets.is_empty() {
                continue;
            }
            let target = survey.history_target(topic)?;
            let broker = source.name.clone();
            let since = TopicPolicy::of(&config.attributes).arrived_at;
            let expect = DrainStep {
                attributes: config.attributes.clone(),
                broker,
                offsets: ends.offsets.clone(),
                since,
                ..DrainStep::new(DrainAction::ExpectHistory, topic)
            };
            self.cluster.run_drain_step(&target.broker, &expect).await?;
            let total = queues.iter().map(|(_, range)| range.end.saturating_sub(range.start)).sum();
            let mut copies = self.resume_copies((source, &target.broker), topic, &queues.into_iter().collect()).await?;
            self.check_size_limit((source, target), topic, (count_remaining(&copies), total)).await?;
            self.copy_history((source, &target.broker), topic, &mut copies).await?;
            if self.moves_unread {
                self.cluster.run_drain_step(source, &ends).await?;
            }
        }
        Ok(())
    }

    /// Returns the offsets to copy from each queue, which include the messages that are only recoverable.
    async fn history_ranges(&self, source: &Broker, config: &TopicConfig) -> Result<Vec<(u32, std::ops::Range<u64>)>> {
        let is_recoverable = TopicPolicy::of(&config.attributes).recovery.is_some();
        let mut ranges = Vec::new();
        for (id, served) in self.cluster.topic_queues(source, &config.name).await? {
            let mut start = served.min;
            if is_recoverable && start > 0 {
                let page = self.read_at(source, &config.name, id as u32, 0).await?;
                let first = parse_records(&page)?.into_iter().find(|record| record.queue_id == id);
                start = first.map_or(start, |record| record.queue_offset.min(start));
            }
            ranges.push((id as u32, start as u64..served.max as u64));
        }
        Ok(ranges)
    }

    /// Returns the state of each incoming queue, by the ID of its source queue.
    async fn resume_copies(
        &self,
        (source, target): (&Broker, &Broker),
        topic: &str,
        queues: &OrdMap<u32, std::ops::Range<u64>>,
    ) -> Result<OrdMap<u32, QueueCopy>> {
        let attributes = self.cluster.stored_topic_config(target, topic).await?.map(|it| it.attributes);
        let attributes = attributes.unwrap_or_default();
        let mut copies = OrdMap::new();
        for IncomingQueue { id, source_id, .. } in
            IncomingQueue::list(&attributes).filter(|it| it.source == source.name)
        {
            let Some(mut remaining) = queues.get(&source_id).cloned() else { continue };
            let target_end = self.cluster.queue_end(target, topic, id).await?;
            let page = self.read_at(target, topic, id, target_end.checked_sub(1).unwrap_or(PAST_END)).await?;
            if let Some(last) = parse_records(&page)?.iter().find(|record| record.queue_id as u32 == id)
                && let Some(offset) = p::get(last.properties, MOVED_OFFSET).and_then(|text| text.parse().ok())
                && offset >= remaining.start
            {
                let page = self.read_at(source, topic, source_id, offset).await?;
                let is_original = |it: &Record<'_>| (it.stored_at, it.body) == (last.stored_at, last.body);
                remaining.start = if parse_records(&page)?.first().is_some_and(is_original) {
                    offset + 1
                } else {
                    // The source was restored from a backup after an undo, and has reused the offset.
                    let queue = QueueRef { topic, queue_id: source_id as i32 };
                    self.cluster.offset_at(source, queue, last.stored_at.0 + 1).await? as u64
                };
            }
            copies.insert(source_id, QueueCopy { remaining, target_id: id, target_end });
        }
        if queues.iter().any(|(id, range)| !range.is_empty() && !copies.contains_key(id)) {
            return Err(CommandError::Failed(format!("topic {topic} has changed on {}", target.name)));
        }
        Ok(copies)
    }

    async fn read_at(&self, broker: &Broker, topic: &str, id: u32, offset: u64) -> Result<Vec<u8>> {
        if offset == PAST_END { Ok(Vec::new()) } else { self.read(broker, topic, &cursor([(id, offset)])).await }
    }

    /// Pauses if the topic's size limit would delete the target's own messages, which precede the copies in its log.
    async fn check_size_limit(
        &self,
        (source, target): (&Broker, &Master),
        topic: &str,
        (remaining, total): (u64, u64),
    ) -> Result<()> {
        let limit = target.topics.get(topic).and_then(|config| TopicPolicy::of(&config.attributes).reserve_bytes);
        let (Some(limit), target) = (limit.filter(|_| remaining > 0), &target.broker) else { return Ok(()) };
        if self.cluster.topic_queues(target, topic).await?.iter().all(|(_, queue)| queue.min >= queue.max) {
            return Ok(());
        }
        let size = async |broker: &Broker| {
            let response = self.cluster.request(broker, &Request::Admin(Admin::TopicStorage { topic })).await?;
            let unknown = || CommandError::Failed(format!("{} is still measuring topic {topic}", broker.name));
            TopicStorage::decode(&response.body)?.bytes.ok_or_else(unknown)
        };
        let needed = size(target).await? + size(source).await?.div_ceil(total) * remaining;
        if needed <= limit {
            return Ok(());
        }
        let message = format!(
            "the transfer is paused: topic {topic} would exceed its size limit on {}, which would then delete messages; run `skylark topic update {topic} --retention-size {}M`",
            target.name,
            (needed + needed / 4).div_ceil(1 << 20)
        );
        Err(CommandError::Refused(Code::SERVICE_NOT_AVAILABLE, Some(Reason::TransferPaused), message))
    }

    async fn copy_history(
        &self,
        (source, target): (&Broker, &Broker),
        topic: &str,
        copies: &mut OrdMap<u32, QueueCopy>,
    ) -> Result<()> {
        let mut missing = count_remaining(copies);
        while count_remaining(copies) > 0 {
            let page =
                self.read(source, topic, &cursor(copies.iter().map(|(id, it)| (*id, it.remaining.start)))).await?;
            let mut batch = Vec::new();
            for record in parse_records(&page)? {
                if let Some(copy) = copies.get_mut(&(record.queue_id as u32)) {
                    copy.append(&source.name, &record, &mut batch)?;
                    missing = missing.saturating_sub(1);
                }
            }
            if page.is_empty() {
                break;
            } else if batch.is_empty() {
                return Err(CommandError::Usage(format!(
                    "cannot move the history of topic {topic}: {} has messages in removed queues; raise --read-queues there",
                    source.name
                )));
            }
            self.import(target, None, &batch).await?;
            let left = pluralize(count_remaining(copies), "message");
            self.host.report(&format!("Moving the history of topic {topic} to {}: {left} left", target.name));
        }
        // An older replica that has become the target's master can accept an import without storing it.
        for copy in copies.values() {
            if self.cluster.queue_end(target, topic, copy.target_id).await? < copy.target_end {
                return Err(CommandError::Failed(format!("{} lacks a part of the history of {topic}", target.name)));
            }
        }
        if missing > 0 {
            let count = pluralize(missing, "message");
            let name = &source.name;
            self.cluster
                .cmd
                .note_once(format!("warning: {count} of topic {topic} expired or could not be read on {name}"));
        }
        Ok(())
    }
}

impl QueueCopy {
    /// Appends the copy of the source's next record to `batch`.
    fn append(&mut self, source: &str, record: &Record<'_>, batch: &mut Vec<u8>) -> Result<()> {
        let text = p::without(record.properties, &[p::CRC32, p::LANE_ENTRY, MOVED_FROM, MOVED_OFFSET]);
        let extra = p::encode([(MOVED_FROM, source), (MOVED_OFFSET, &record.queue_offset.to_string())]);
        let queue_id = self.target_id as i32;
        let queue_offset = self.target_end;
        let copy = NewRecord { queue_id, queue_offset, extra: &extra, ..NewRecord::from_record(record, &text) };
        copy.size().map_err(|_| {
            CommandError::Usage(format!(
                "cannot move offset {} of topic {}, queue {}: its properties are too long; `skylark retire` abandons the rest of the history",
                record.queue_offset, record.topic, record.queue_id
            ))
        })?;
        copy.write(LogPos(0), batch);
        self.remaining.start = record.queue_offset as u64 + 1;
        self.target_end += 1;
        Ok(())
    }
}

impl Cluster {
    /// Makes the history that has moved from the broker `source` readable.
    pub(crate) async fn adopt_histories(&self, source: &str) -> Result<()> {
        for broker in self.brokers().into_iter().filter(|broker| broker.name != source) {
            let mut topics = self.cmd.topic_configs(&broker.address).await?;
            topics.retain(|topic| IncomingQueue::list(&topic.attributes).any(|queue| queue.source == source));
            for topics in topics.chunks(CONCURRENT_TOPICS) {
                // The offsets must be durable before the queues are readable. Concurrent steps share one save.
                for action in [DrainAction::SkipHistory, DrainAction::AdoptHistory] {
                    let steps = topics.iter().map(async |topic| {
                        let step = DrainStep { broker: source.into(), ..DrainStep::new(action, &topic.name) };
                        self.run_drain_step(broker, &step).await
                    });
                    join_all(steps).await.into_iter().try_for_each(|result| result.map(drop))?;
                }
            }
        }
        Ok(())
    }

    /// Returns the end of a queue that may be beyond its topic's queues.
    async fn queue_end(&self, broker: &Broker, topic: &str, id: u32) -> Result<u64> {
        let request = Request::MaxOffset(QueueRef { topic, queue_id: id as i32 });
        let response = self.find(broker, &request, &[Code::INVALID_PARAMETER]).await?;
        Ok(response.map_or(Ok(0), |response| response.number())? as u64)
    }
}

fn count_remaining(copies: &OrdMap<u32, QueueCopy>) -> u64 {
    copies.values().map(|copy| copy.remaining.end.saturating_sub(copy.remaining.start)).sum()
}

/// Returns a cursor that reads only some queues, each from an offset.
fn cursor(starts: impl IntoIterator<Item = (u32, u64)>) -> ReadCursor {
    let mut offsets = vec![PAST_END; MOVED_QUEUE as usize + 1];
    for (id, offset) in starts {
        offsets.resize(offsets.len().max(id as usize + 1), PAST_END);
        offsets[id as usize] = offset;
    }
    ReadCursor { offsets, is_unread_only: false }
}
