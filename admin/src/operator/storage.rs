//! Follows a message into storage: its ConsumeQueue entry, its record, the records around it, and its replicas.
//!
//! The neighbors come from the ConsumeQueues of the other topics, so each topic's permissions apply, and Apache's broker
//! can answer too.

use skylark_core::record::Record;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::request::{Admin, QueueRef, Request};

use super::{Broker, Cluster, Result, join_all, parse_records};
use crate::CommandError;

/// The number of neighbors on each side of a message.
const NEIGHBORS: usize = 4;
/// The number of entries in one request of a search.
const WINDOW: i64 = 64;
/// The maximum number of topics that are searched for neighbors.
const MAX_TOPICS: usize = 200;
const CONCURRENT_TOPICS: usize = 8;

/// An entry of a ConsumeQueue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueEntry {
    pub topic: String,
    pub broker: String,
    pub queue_id: i32,
    pub offset: i64,
    /// The record's position in the CommitLog.
    pub position: i64,
    pub size: i64,
    pub tags_code: i64,
}

/// The place of a message in a broker's store.
pub struct MessageStorage {
    pub entry: QueueEntry,
    pub record: Vec<u8>,
    /// The name and the length of each field of the record.
    pub fields: Vec<(&'static str, usize)>,
    /// The nearest records that the user may read, in log order.
    pub neighbors: Vec<QueueEntry>,
    /// The number of topics that were not searched for neighbors.
    pub unsearched_topics: usize,
    /// The address of each registered broker of this name, and whether it serves the same record.
    pub replicas: Vec<(String, Result<bool>)>,
}

impl Cluster {
    /// Returns `None` if the queue has no message at `offset`.
    pub async fn message_storage(
        &self,
        broker: &Broker,
        queue: QueueRef<'_>,
        offset: i64,
    ) -> Result<Option<MessageStorage>> {
        let Some(entry) = self.entries(broker, queue, offset, 1).await?.pop().filter(|entry| entry.offset == offset)
        else {
            return Ok(None);
        };
        let view = Request::ViewMessage { position: entry.position };
        let record = self.request(broker, &view).await?.body;
        let Some(parsed) = parse_records(&record)?.pop() else { return Ok(None) };
        let (neighbors, unsearched_topics) = self.neighbors(broker, &parsed).await;
        let has_record = async |address: &str| match self.cmd.request(address, &view).await {
            Err(error) if error.reason() == Some(Reason::MessageNotFound) => Ok(false),
            response => Ok(response?.body == record),
        };
        let addresses = self.registered.iter().filter(|it| it.name == broker.name).flat_map(|it| &it.addresses);
        let replicas = join_all(addresses.map(async |(_, address)| (address.clone(), has_record(address).await))).await;
        let fields = parsed.layout().into_iter().collect();
        Ok(Some(MessageStorage { entry, record, fields, neighbors, unsearched_topics, replicas }))
    }

    async fn neighbors(&self, broker: &Broker, record: &Record<'_>) -> (Vec<QueueEntry>, usize) {
        let list = self.cmd.topic_names(None);
        let mut topics = self.record("NameServer", list.await).unwrap_or_default();
        topics.retain(|topic| topic != record.topic);
        topics.insert(0, record.topic.into());
        let mut unsearched = topics.len().saturating_sub(MAX_TOPICS);
        topics.truncate(MAX_TOPICS);
        let mut found = Vec::new();
        for topics in topics.chunks(CONCURRENT_TOPICS) {
            let results = join_all(topics.iter().map(|topic| self.entries_near(broker, topic, record))).await;
            for (topic, result) in topics.iter().zip(results) {
                match result {
                    Err(CommandError::Refused(Code::NO_PERMISSION, ..)) => unsearched += 1,
                    result => found.extend(self.record(&format!("topic {topic}"), result).unwrap_or_default()),
                }
            }
        }
        let position = record.position.0 as i64;
        let by_position: skylark_core::ordered::OrdMap<_, _> = found.into_iter().map(|it| (it.position, it)).collect();
        let skipped = by_position.range(..position).count().saturating_sub(NEIGHBORS);
        let near = by_position.range(..position).skip(skipped).chain(by_position.range(position + 1..).take(NEIGHBORS));
        (near.map(|(_, entry)| entry.clone()).collect(), unsearched)
    }

    /// Returns the entries around the position of `record` in each queue of a topic.
    async fn entries_near(&self, broker: &Broker, topic: &str, record: &Record<'_>) -> Result<Vec<QueueEntry>> {
        let search = async |queue_id: i32, min: i64, mut high: i64| -> Result<Vec<QueueEntry>> {
            let queue = QueueRef { topic, queue_id };
            let mut low = min;
            // The store time usually leads to the right entries, unless many messages share it.
            let mut guess =
                if high - low > WINDOW { self.offset_at(broker, queue, record.stored_at.0).await? } else { low };
            while high - low > WINDOW {
                let from = (guess - WINDOW / 2).clamp(low, high - WINDOW);
                let entries = self.entries(broker, queue, from, WINDOW).await?;
                (low, high) = match entries.partition_point(|entry| entry.position < record.position.0 as i64) {
                    before if before == entries.len() => (from + WINDOW, high),
                    0 => (low, from),
                    _ => (from, from + WINDOW),
                };
                guess = low.midpoint(high);
            }
            let margin = NEIGHBORS as i64 + 1;
            self.entries(broker, queue, min.max(low - margin), WINDOW + 2 * margin).await
        };
        let queues = self.topic_queues(broker, topic).await?;
        let searches = queues.iter().filter(|(_, it)| it.min < it.max).map(|(id, it)| search(*id, it.min, it.max));
        Ok(join_all(searches).await.into_iter().collect::<Result<Vec<_>>>()?.concat())
    }

    async fn entries(&self, broker: &Broker, queue: QueueRef<'_>, index: i64, count: i64) -> Result<Vec<QueueEntry>> {
        let QueueRef { topic, queue_id } = queue;
        let request = Admin::Queue { topic, queue_id, index, count: count as i32, group: None };
        let response = self.request(broker, &Request::Admin(request)).await?;
        // Apache's broker sends no body for an offset outside the queue.
        let body = if response.body.is_empty() { serde_json::Value::Null } else { response.json()? };
        let first = index.max(body["minQueueIndex"].as_i64().unwrap_or(0));
        let entries = body["queueData"].as_array().into_iter().flatten().zip(first..).filter_map(|(entry, offset)| {
            let position = entry["physicOffset"].as_i64()?;
            let tags_code = entry["tagsCode"].as_i64()?;
            let size = entry["physicSize"].as_i64().filter(|size| *size > 0)?;
            let broker = broker.name.clone();
            Some(QueueEntry { topic: topic.into(), broker, queue_id, offset, position, size, tags_code })
        });
        Ok(entries.collect())
    }
}
