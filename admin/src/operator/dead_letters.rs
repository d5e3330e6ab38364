//! Reads dead-letter queues, and records which dead letters have been resent or dismissed.
//!
//! Brokers cannot delete single messages, so a dead letter stays in its queue until retention removes it. Each broker
//! therefore has a resend log: a topic whose messages list the offsets that were resent. An entry is later in the commit
//! log than the dead letters that it lists, and the broker retains it at least as long as them.

use std::ops::Range;

use serde_json::json;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::record::compression::decompress;
use skylark_core::record::failure::{DLQ_CAUSE, DLQ_ERROR, DLQ_TIME};
use skylark_core::record::properties::{self, ORIGIN_MESSAGE_ID, RETRY_TOPIC, UNIQ_KEY};
use skylark_core::record::{MAX_BODY, Record, sys_flag};
use skylark_core::sorted::sort;
use skylark_core::time::Unix;
use skylark_core::wire::id::offset_id;
use skylark_core::wire::names::{RESEND_LOG, TOOLS_GROUP, retried_topic};
use skylark_core::wire::request::{QueueRef, Request, SendMessage};
use skylark_core::wire::types::plain_config;

use super::topic::READ_WRITE;
use super::{Broker, Cluster, DLQ_PREFIX, Result, join_all, parse_records};
use crate::CommandError;

/// The number of dead-letter topics that are read concurrently on one broker.
const CONCURRENT_TOPICS: usize = 8;

/// The property of a log entry whose dead letters were dismissed.
const DISMISSED: &str = "DISMISSED";
/// The maximum number of offset ranges in one log entry.
const RANGES_PER_ENTRY: usize = 1000;

/// One queue of a group's dead-letter topic.
#[derive(Clone, Debug)]
pub struct DeadLetterQueue {
    pub broker: Broker,
    pub group: String,
    pub id: i32,
    /// The offsets of all stored dead letters.
    pub stored: Range<i64>,
    /// The offsets of the dead letters that are neither resent nor dismissed, in ascending order.
    pub pending: Vec<Range<i64>>,
    /// The offsets of those that are dismissed and not resent.
    pub dismissed: Vec<Range<i64>>,
    /// The store time of the newest dead letter in Unix milliseconds, or 0 if the broker does not report it.
    pub last_stored_at: i64,
}

/// The numbers of dead letters in some queues.
#[derive(Clone, Copy, Debug, Default)]
pub struct DeadLetterCount {
    pub total: u64,
    pub pending: u64,
    pub dismissed: u64,
    /// The store time of the newest one in Unix milliseconds, or 0 if it is unknown.
    pub last_stored_at: i64,
}

impl DeadLetterCount {
    pub fn of(queues: &[DeadLetterQueue]) -> Self {
        queues.iter().fold(Self::default(), Self::add)
    }

    pub fn by_group(queues: &[DeadLetterQueue]) -> OrdMap<String, Self> {
        let mut groups = OrdMap::<String, Self>::new();
        for queue in queues {
            let count = groups.entry(queue.group.clone()).or_default();
            *count = count.add(queue);
        }
        groups
    }

    pub fn resent(&self) -> u64 {
        self.total - self.pending - self.dismissed
    }

    fn add(self, queue: &DeadLetterQueue) -> Self {
        Self {
            total: self.total + queue.select(true).count(),
            pending: self.pending + queue.select(false).count(),
            dismissed: self.dismissed + Selection { queue, offsets: queue.dismissed.clone() }.count(),
            last_stored_at: self.last_stored_at.max(queue.last_stored_at),
        }
    }
}

/// Some of the dead letters in one queue.
#[derive(Clone, Debug)]
pub struct Selection<'a> {
    pub queue: &'a DeadLetterQueue,
    /// Ascending, nonempty ranges.
    pub offsets: Vec<Range<i64>>,
}

/// A message in a dead-letter queue.
#[derive(Clone, Copy, Debug)]
pub struct DeadLetter<'a> {
    pub queue: &'a DeadLetterQueue,
    pub record: Record<'a>,
}

/// Conditions that a dead letter must all meet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeadLetterFilter {
    /// One of its keys, or its ID.
    pub key: Option<String>,
    /// A part of its cause or error, ignoring ASCII case.
    pub reason: Option<String>,
    /// Inclusive bounds of the time at which it became a dead letter, in Unix ms.
    pub since: Option<i64>,
    pub until: Option<i64>,
}

impl DeadLetterFilter {
    fn matches(&self, message: &DeadLetter<'_>) -> bool {
        let text = |name| message.property(name).unwrap_or_default();
        let reason = format!("{}: {}", text(DLQ_CAUSE), text(DLQ_ERROR)).to_ascii_lowercase();
        self.key
            .as_ref()
            .is_none_or(|key| message.id() == *key || text(properties::KEYS).split(' ').any(|own| own == key))
            && self.reason.as_ref().is_none_or(|part| reason.contains(&part.to_ascii_lowercase()))
            && (self.since.unwrap_or(0)..=self.until.unwrap_or(i64::MAX)).contains(&message.dead_lettered_at())
    }
}

/// An entry of the resend log.
struct LogEntry {
    is_dismissal: bool,
    stored_at: i64,
    group: String,
    queue: i32,
    offsets: Vec<(i64, i64)>,
}

impl DeadLetterQueue {
    /// Selects the pending dead letters, or all of them if `include_resent` is set.
    pub fn select(&self, include_resent: bool) -> Selection<'_> {
        Selection {
            queue: self,
            offsets: if include_resent { vec![self.stored.clone()] } else { self.pending.clone() },
        }
    }

    fn topic(&self) -> String {
        format!("{DLQ_PREFIX}{}", self.group)
    }
}

impl Selection<'_> {
    pub fn count(&self) -> u64 {
        self.offsets.iter().map(|range| (range.end - range.start) as u64).sum()
    }

    /// Adds an offset that is higher than all selected offsets.
    pub fn push(&mut self, offset: i64) {
        match self.offsets.last_mut() {
            Some(last) if last.end == offset => last.end += 1,
            _ => self.offsets.push(offset..offset + 1),
        }
    }
}

/// Returns the time in [`DLQ_TIME`] if it is plausible, because a producer can set any property.
pub(super) fn dead_lettered_at(property: Option<&str>, stored_at: i64) -> i64 {
    property.and_then(|time| time.parse().ok()).filter(|time| (1..stored_at).contains(time)).unwrap_or(stored_at)
}

impl DeadLetter<'_> {
    pub fn property(&self, name: &str) -> Option<&str> {
        properties::get(self.record.properties, name)
    }

    /// Returns the ID that the producer assigned, or the broker's ID if there is none.
    pub fn id(&self) -> String {
        self.property(UNIQ_KEY).map_or_else(|| self.offset_id(), ToOwned::to_owned)
    }

    /// Returns the time at which the message became a dead letter, in Unix ms.
    pub fn dead_lettered_at(&self) -> i64 {
        dead_lettered_at(self.property(DLQ_TIME), self.record.stored_at.0)
    }

    fn offset_id(&self) -> String {
        offset_id(&self.record.store_host, self.record.position)
    }

    /// Returns the topic that the producer sent the message to.
    pub fn topic(&self) -> &str {
        original_topic(&self.record)
    }

    pub fn is_resent(&self) -> bool {
        !self.is_pending() && !self.is_dismissed()
    }

    pub fn is_dismissed(&self) -> bool {
        self.queue.dismissed.iter().any(|range| range.contains(&self.record.queue_offset))
    }

    fn is_pending(&self) -> bool {
        self.queue.pending.iter().any(|range| range.contains(&self.record.queue_offset))
    }

    /// Returns the decompressed body, or `None` if it is corrupt.
    pub fn body(&self) -> Option<Vec<u8>> {
        decoded_body(&self.record)
    }
}

/// Returns a record's decompressed body, or `None` if it is corrupt.
pub fn decoded_body(record: &Record<'_>) -> Option<Vec<u8>> {
    let is_compressed = record.sys_flag & sys_flag::COMPRESSED != 0;
    if is_compressed { decompress(record.sys_flag, record.body, MAX_BODY).ok() } else { Some(record.body.to_vec()) }
}

/// Returns the topic that the producer sent a dead letter to.
pub fn original_topic<'a>(record: &Record<'a>) -> &'a str {
    let topic = properties::get(record.properties, RETRY_TOPIC).unwrap_or(record.topic);
    // Apache's broker names the pop retry topic if the message was retried in pop mode.
    record.topic.strip_prefix(DLQ_PREFIX).and_then(|group| retried_topic(topic, group)).unwrap_or(topic)
}

impl Cluster {
    /// Returns the nonempty dead-letter queues of one group, or of all groups.
    pub async fn dead_letter_queues(&self, group: Option<&str>) -> Vec<DeadLetterQueue> {
        let queues = self.on_each(async |broker| {
            let topics = match group {
                Some(group) => vec![format!("{DLQ_PREFIX}{group}")],
                None => self.cmd.topic_configs(&broker.address).await?.into_iter().map(|config| config.name).collect(),
            };
            self.broker_dead_letter_queues(broker, &topics).await
        });
        queues.await.into_iter().flat_map(|(_, queues)| queues).collect()
    }

    /// Returns the nonempty dead-letter queues among `topics`. Callers that poll take the names from a NameServer, which sends
    /// far less data than the brokers' topic tables.
    pub async fn dead_letter_queues_in(&self, topics: &[String]) -> Vec<DeadLetterQueue> {
        let queues = self.on_each(async |broker| self.broker_dead_letter_queues(broker, topics).await);
        queues.await.into_iter().flat_map(|(_, queues)| queues).collect()
    }

    pub(super) async fn broker_dead_letter_queues(
        &self,
        broker: &Broker,
        topics: &[String],
    ) -> Result<Vec<DeadLetterQueue>> {
        let topics: Vec<_> = topics.iter().filter(|topic| topic.starts_with(DLQ_PREFIX)).collect();
        let mut queues = Vec::new();
        for topics in topics.chunks(CONCURRENT_TOPICS) {
            let stats = join_all(topics.iter().map(|topic| self.topic_queues(broker, topic))).await;
            for (topic, stats) in topics.iter().zip(stats) {
                // Apache RocketMQ 4 keeps the minimum of a queue whose messages have all expired, and reports the time -1.
                let nonempty = stats?.into_iter().filter(|(_, at)| at.min < at.max && at.last_update >= 0);
                queues.extend(nonempty.map(|(id, stats)| DeadLetterQueue {
                    broker: broker.clone(),
                    group: topic[DLQ_PREFIX.len()..].into(),
                    id,
                    stored: stats.min..stats.max,
                    pending: Vec::new(),
                    dismissed: Vec::new(),
                    last_stored_at: stats.last_update,
                }));
            }
        }
        let log = if queues.is_empty() { Vec::new() } else { self.read_resend_log(broker).await? };
        for queue in &mut queues {
            let mut entries: Vec<_> = log.iter().filter(|at| at.group == queue.group && at.queue == queue.id).collect();
            if !entries.is_empty() {
                // On Apache's broker, a recreated topic reuses offsets. Entries older than the queue's first message
                // may refer to the deleted topic.
                let request = Request::EarliestStoreTime(QueueRef { topic: &queue.topic(), queue_id: queue.id });
                let first_stored_at = self.request(broker, &request).await?.number()?;
                entries.retain(|entry| entry.stored_at >= first_stored_at);
            }
            queue.pending = subtract(&queue.stored, entries.iter().flat_map(|entry| entry.offsets.iter().copied()));
            let resent =
                entries.iter().filter(|entry| !entry.is_dismissal).flat_map(|entry| entry.offsets.iter().copied());
            queue.dismissed = subtract(&queue.stored, resent.chain(queue.pending.iter().map(|it| (it.start, it.end))));
        }
        Ok(queues)
    }

    async fn read_resend_log(&self, broker: &Broker) -> Result<Vec<LogEntry>> {
        let mut entries = Vec::new();
        for (queue_id, stats) in self.topic_queues(broker, RESEND_LOG).await? {
            let visit = async |record: Record<'_>| {
                // Ignoring a foreign message can only leave a dead letter pending.
                if let Ok((group, queue, offsets)) = serde_json::from_slice(record.body) {
                    let is_dismissal = properties::get(record.properties, DISMISSED).is_some();
                    entries.push(LogEntry { is_dismissal, stored_at: record.stored_at.0, group, queue, offsets });
                }
                Ok(true)
            };
            self.scan(
                broker,
                QueueRef { topic: RESEND_LOG, queue_id },
                std::slice::from_ref(&(stats.min..stats.max)),
                visit,
            )
            .await?;
        }
        Ok(entries)
    }

    pub(super) async fn create_resend_log(&self, broker: &Broker) -> Result<()> {
        if self.topic_config(broker, RESEND_LOG).await?.is_none() {
            self.change(broker, &Request::UpdateTopic { config: plain_config(RESEND_LOG, 1, READ_WRITE) }).await?;
        }
        Ok(())
    }

    /// Records that the selected dead letters have been resent.
    pub(super) async fn append_to_resend_log(&self, selection: &Selection<'_>) -> Result<()> {
        self.append_entry(selection.queue, &selection.offsets, None).await
    }

    /// Marks dead letters as no longer pending, and returns their number. They stay stored, and can still be resent.
    pub async fn dismiss(&self, selections: &[Selection<'_>]) -> u64 {
        let mut count = 0;
        for &Selection { queue, ref offsets } in selections {
            for offsets in offsets.chunks(RANGES_PER_ENTRY).take_while(|_| !self.has_failed(&queue.broker)) {
                let append = async {
                    self.create_resend_log(&queue.broker).await?;
                    self.append_entry(queue, offsets, Some((DISMISSED, "true"))).await
                };
                if self.record(&queue.broker.name, append.await).is_some() {
                    count += Selection { queue, offsets: offsets.into() }.count();
                }
            }
        }
        count
    }

    /// Returns the part of a selection that matches a filter, and calls `on_read` for each message that it reads.
    pub async fn filter_dead_letters<'a>(
        &self,
        selection: Selection<'a>,
        filter: &DeadLetterFilter,
        on_read: &dyn Fn(),
    ) -> Selection<'a> {
        if *filter == DeadLetterFilter::default() {
            return selection;
        }
        let mut matches = Selection { queue: selection.queue, offsets: Vec::new() };
        let visit = |message: DeadLetter<'_>| {
            on_read();
            if filter.matches(&message) {
                matches.push(message.record.queue_offset);
            }
            true
        };
        self.read_dead_letters(&selection, visit).await;
        matches
    }

    async fn append_entry(
        &self,
        queue: &DeadLetterQueue,
        offsets: &[Range<i64>],
        property: Option<(&str, &str)>,
    ) -> Result<()> {
        let offsets: Vec<_> = offsets.iter().map(|range| (range.start, range.end)).collect();
        let body = json!([queue.group, queue.id, offsets]).to_string();
        let send = SendMessage {
            group: TOOLS_GROUP,
            topic: RESEND_LOG,
            default_topic: "TBW102",
            default_topic_queues: 1,
            queue_id: 0,
            sys_flag: 0,
            born_at: Unix(queue.last_stored_at),
            flag: 0,
            properties: &properties::encode([(properties::WAIT, "true")].into_iter().chain(property)),
            reconsume_times: 0,
            max_reconsume_times: None,
            batch: false,
            attempt: None,
            after: None,
            is_any_queue: false,
            body: body.as_bytes(),
        };
        self.change(&queue.broker, &Request::Send(send)).await
    }

    /// Calls `visit` for each selected dead letter, oldest first, until it returns `false`.
    pub async fn read_dead_letters(&self, selection: &Selection<'_>, mut visit: impl FnMut(DeadLetter<'_>) -> bool) {
        let broker = &selection.queue.broker;
        if !self.has_failed(broker) {
            self.record(&broker.name, self.scan_dead_letters(selection, async |message| Ok(visit(message))).await);
        }
    }

    /// Searches for dead letters by the producer's or the broker's message ID, and calls `on_read` for each message that
    /// it reads. Returns the pending matches and the IDs that matched any dead letter. With `include_resent`, an ID
    /// without a pending match selects its newest resent match.
    pub async fn find_dead_letters<'a>(
        &self,
        queues: &'a [DeadLetterQueue],
        ids: &OrdSet<String>,
        include_resent: bool,
        on_read: impl Fn(),
    ) -> (Vec<Selection<'a>>, OrdSet<String>) {
        let mut matches: OrdMap<String, Vec<_>> = OrdMap::new();
        for (index, queue) in queues.iter().enumerate() {
            let visit = |message: DeadLetter<'_>| {
                on_read();
                let origin = message.property(ORIGIN_MESSAGE_ID).map(ToOwned::to_owned);
                for id in [message.id(), message.offset_id()].into_iter().chain(origin).filter(|id| ids.contains(id)) {
                    let place = (index, message.record.queue_offset);
                    matches.entry(id).or_default().push((!message.is_pending(), message.record.stored_at, place));
                }
                true
            };
            self.read_dead_letters(&queue.select(true), visit).await;
        }
        let mut places = OrdSet::new();
        for found in matches.values() {
            let pending: Vec<_> = found.iter().filter(|(is_resent, ..)| !is_resent).collect();
            let newest = found.iter().max().filter(|_| include_resent && pending.is_empty());
            places.extend(pending.into_iter().chain(newest).map(|(.., place)| *place));
        }
        let mut selections: Vec<_> = queues.iter().map(|queue| Selection { queue, offsets: Vec::new() }).collect();
        for (index, offset) in places {
            selections[index].push(offset);
        }
        (selections, matches.into_keys().collect())
    }

    pub(super) async fn scan_dead_letters(
        &self,
        Selection { queue, offsets }: &Selection<'_>,
        mut visit: impl AsyncFnMut(DeadLetter<'_>) -> Result<bool>,
    ) -> Result<()> {
        let source = QueueRef { topic: &queue.topic(), queue_id: queue.id };
        self.scan(&queue.broker, source, offsets, async |record| visit(DeadLetter { queue, record }).await).await
    }

    /// Calls `visit` for each message in `ranges` until it returns `false`. Skips messages that have expired.
    async fn scan(
        &self,
        broker: &Broker,
        queue: QueueRef<'_>,
        ranges: &[Range<i64>],
        mut visit: impl AsyncFnMut(Record<'_>) -> Result<bool>,
    ) -> Result<()> {
        for range in ranges {
            let mut offset = range.start;
            while offset < range.end {
                let (bytes, next) = self.pull(broker, queue, offset..range.end).await?;
                for record in parse_records(&bytes)? {
                    if range.contains(&record.queue_offset) && !visit(record).await? {
                        return Ok(());
                    }
                }
                if next <= offset {
                    return Err(CommandError::Failed(format!(
                        "cannot read {} from offset {offset}: the queue has changed; repeat the command",
                        queue.topic
                    )));
                }
                offset = next;
            }
        }
        Ok(())
    }
}

/// Returns the parts of `whole` that none of the `(first, end)` ranges covers.
fn subtract(whole: &Range<i64>, ranges: impl Iterator<Item = (i64, i64)>) -> Vec<Range<i64>> {
    let mut ranges: Vec<_> = ranges.filter(|(first, end)| first < end).chain([(whole.end, whole.end)]).collect();
    sort(&mut ranges);
    let mut next = whole.start;
    let mut gaps = Vec::new();
    for (first, end) in ranges {
        gaps.extend(Some(next..first.min(whole.end)).filter(|gap| !gap.is_empty()));
        next = next.max(end);
    }
    gaps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pending_offsets_are_those_that_no_entry_covers() {
        let entries = [(15, 16), (0, 11), (13, 15), (14, 15), (18, 17), (19, 30), (40, 50)];
        assert_eq!(subtract(&(10..20), entries.into_iter()), [11..13, 16..19]);
        assert_eq!(subtract(&(10..20), [(12, 13)].into_iter()), [10..12, 13..20]);
        assert!(subtract(&(10..20), [(10, 20)].into_iter()).is_empty());
    }
}
