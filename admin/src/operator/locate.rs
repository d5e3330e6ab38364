//! Finds the messages with a key or an ID, including those that have not reached their topic.

use skylark_core::record::delay::TimerDeadline;
use skylark_core::record::properties::{self, REAL_TOPIC, TIMER_DEL_UNIQKEY, UNIQ_KEY};
use skylark_core::record::{Record, SCHEDULE_TOPIC, TIMER_TOPIC};
use skylark_core::time::Unix;
use skylark_core::wire::body::activity::{Inspection, MessageState};
use skylark_core::wire::codes::Code;
use skylark_core::wire::id::{offset_id, parse_offset_id};
use skylark_core::wire::request::{Group, QueryMessage, QueueRef, Request};

use super::{Broker, Cluster, DLQ_PREFIX, RETRY_PREFIX, Result, is_system_topic, join_all, parse_records};
use crate::CommandError;

const HALF_TOPIC: &str = "RMQ_SYS_TRANS_HALF_TOPIC";
/// The topic of the transactions that stayed open through all checks.
const DISCARDED_TOPIC: &str = "TRANS_CHECK_MAX_TIME_TOPIC";
/// A response with this many records or bytes may have reached a broker's limit.
const FULL_PAGE: (usize, usize) = (32, 4 << 20);
const MAX_PAGES: usize = 8;
const CONCURRENT_TOPICS: usize = 16;

/// One record of a message, without its body. A delayed delivery, a retry and a dead letter each add a copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct MessageCopy {
    /// The store time in Unix ms and the log position order the copies.
    pub stored_at: i64,
    pub position: u64,
    pub broker: String,
    pub topic: String,
    pub queue: i32,
    pub offset: i64,
    pub id: String,
    /// The number of earlier failed deliveries.
    pub attempts: i32,
    /// In their wire format.
    pub properties: String,
}

/// A message that a broker has accepted, but has not delivered to its topic.
#[derive(Clone, Debug)]
pub struct DeferredMessage {
    pub copy: MessageCopy,
    /// `scheduled`, `uncommitted`, `recalled`, `rolledBack`, `discarded` or `unknown`.
    pub state: &'static str,
    pub due_at: Option<i64>,
}

impl MessageCopy {
    pub fn new(broker: &Broker, record: &Record<'_>) -> Self {
        let id = properties::get(record.properties, UNIQ_KEY).map(String::from);
        Self {
            stored_at: record.stored_at.0,
            position: record.position.0,
            broker: broker.name.clone(),
            topic: record.topic.into(),
            queue: record.queue_id,
            offset: record.queue_offset,
            id: id.unwrap_or_else(|| offset_id(&record.store_host, record.position)),
            attempts: record.reconsume_times,
            properties: record.properties.into(),
        }
    }

    pub fn property(&self, name: &str) -> Option<&str> {
        properties::get(&self.properties, name)
    }

    pub(super) fn is_deferred(&self) -> bool {
        [SCHEDULE_TOPIC, TIMER_TOPIC, HALF_TOPIC, DISCARDED_TOPIC].contains(&&*self.topic)
    }

    /// Returns the topic in which consumers get this copy.
    pub fn destination(&self) -> &str {
        self.property(REAL_TOPIC).filter(|_| self.is_deferred()).unwrap_or(&self.topic)
    }

    fn is_recall(&self) -> bool {
        self.topic == TIMER_TOPIC && self.property(TIMER_DEL_UNIQKEY).is_some()
    }
}

impl Cluster {
    /// Returns the message that has a broker's offset message ID.
    pub async fn find_by_offset_id(&self, id: &str) -> Option<MessageCopy> {
        let request = Request::ViewMessage { position: parse_offset_id(id)?.1.0 as i64 };
        // After a failover, the address in the ID is no longer the master's.
        for broker in self.brokers() {
            if let Ok(response) = self.request(broker, &request).await
                && let Ok((record, _)) = Record::parse(&response.body)
                && offset_id(&record.store_host, record.position).eq_ignore_ascii_case(id)
            {
                return Some(MessageCopy::new(broker, &record));
            }
        }
        None
    }

    /// Returns the stored messages with a key or ID, oldest first, and calls `on_topic` after each topic. A search of all
    /// topics also returns the dead letters whose original is gone.
    pub async fn find_stored(&self, key: &str, topic: Option<&str>, on_topic: &dyn Fn()) -> Result<Vec<MessageCopy>> {
        let mut topics = Vec::from_iter(topic.map(String::from));
        if topic.is_none() {
            topics = self.cmd.topic_names(None).await?;
            topics.retain(|topic| topic.starts_with(DLQ_PREFIX) || !is_system_topic(topic, &self.registered));
        }
        let mut found = Vec::new();
        for topics in topics.chunks(CONCURRENT_TOPICS) {
            for (topic, copies) in topics.iter().zip(join_all(topics.iter().map(|topic| self.copies(topic, key))).await)
            {
                found.extend(self.record(&format!("topic {topic}"), copies).into_iter().flatten());
                on_topic();
            }
        }
        let (mut dead, mut found): (Vec<_>, Vec<_>) =
            found.into_iter().partition(|copy| copy.topic.starts_with(DLQ_PREFIX));
        dead.retain(|copy| found.iter().all(|original| original.id != copy.id));
        found.append(&mut dead);
        found.sort();
        Ok(found)
    }

    /// Returns the messages with a key or ID that have not reached their topic.
    pub async fn find_deferred(&self, key: &str, topic: Option<&str>) -> Vec<DeferredMessage> {
        let mut copies = self.deferred_copies(&[SCHEDULE_TOPIC, TIMER_TOPIC, HALF_TOPIC, DISCARDED_TOPIC], key).await;
        copies.retain(|it| {
            !it.is_recall()
                && !it.destination().starts_with(RETRY_PREFIX)
                && topic.is_none_or(|topic| it.destination() == topic)
        });
        let mut found = Vec::new();
        for copy in &copies {
            if !copies
                .iter()
                .any(|later| later > copy && later.id == copy.id && later.destination() == copy.destination())
            {
                found.extend(
                    self.record(&format!("topic {}", copy.destination()), self.deferred_state(copy).await).flatten(),
                );
            }
        }
        found
    }

    /// Returns `None` if the message has reached its topic.
    async fn deferred_state(&self, copy: &MessageCopy) -> Result<Option<DeferredMessage>> {
        // The searches come second, so that a transaction that commits meanwhile does not look rolled back.
        let Inspection { state, due_at, .. } = self.inspect(copy, None).await?.unwrap_or_default();
        if state != MessageState::Waiting
            && self.copies(copy.destination(), &copy.id).await?.iter().any(|it| it.id == copy.id)
        {
            return Ok(None);
        }
        let is_conclusive = copy.property(UNIQ_KEY).is_some() && self.broker(&copy.broker).is_some();
        let state = match (&*copy.topic, state) {
            (TIMER_TOPIC, _) if self.copies(TIMER_TOPIC, &copy.id).await?.iter().any(MessageCopy::is_recall) => {
                "recalled"
            }
            (DISCARDED_TOPIC, _) => "discarded",
            (HALF_TOPIC, MessageState::Waiting) => "uncommitted",
            (HALF_TOPIC, MessageState::Passed) if is_conclusive => "rolledBack",
            (HALF_TOPIC, _) | (_, MessageState::Passed) => "unknown",
            _ => "scheduled",
        };
        let due_at = due_at.or_else(|| Some(TimerDeadline::from_properties(&copy.properties)?.at));
        Ok(Some(DeferredMessage { copy: copy.clone(), state, due_at }))
    }

    /// Searches topics of the broker's own, which need the Get permission on the cluster.
    pub(super) async fn deferred_copies(&self, topics: &[&str], key: &str) -> Vec<MessageCopy> {
        let mut copies = Vec::new();
        for topic in topics {
            copies.extend(self.record("delayed messages", self.copies(topic, key).await).into_iter().flatten());
        }
        copies
    }

    /// Returns all brokers' records with a key or ID in a topic. Fails only if the user may not read the topic.
    pub(super) async fn copies(&self, topic: &str, key: &str) -> Result<Vec<MessageCopy>> {
        let mut copies = Vec::new();
        for broker in self.brokers() {
            match self.add_copies(broker, topic, key, &mut copies).await {
                Err(denied @ CommandError::Refused(Code::NO_PERMISSION, ..)) => return Err(denied),
                result => self.record(&broker.name, result),
            };
        }
        Ok(copies)
    }

    async fn add_copies(&self, broker: &Broker, topic: &str, key: &str, copies: &mut Vec<MessageCopy>) -> Result<()> {
        let mut query =
            QueryMessage { topic, key, max: 64, start: Unix(0), end: Unix(i64::MAX), unique: false, by_tag: false };
        for _ in 0..MAX_PAGES {
            let absent = [Code::QUERY_NOT_FOUND, Code::TOPIC_NOT_EXIST];
            let Some(response) = self.find(broker, &Request::QueryMessage(query), &absent).await? else {
                return Ok(());
            };
            let records = parse_records(&response.body)?;
            for copy in records.iter().map(|record| MessageCopy::new(broker, record)) {
                query.end = query.end.min(Unix(copy.stored_at));
                // Apache's broker compares only hashes.
                let mut keys = copy.property(properties::KEYS).unwrap_or_default().split(' ');
                if copy.topic == topic && (copy.id == key || keys.any(|own| own == key)) && !copies.contains(&copy) {
                    copies.push(copy);
                }
            }
            if records.len() < FULL_PAGE.0 && (response.body.len() < FULL_PAGE.1 || records.len() == 1) {
                return Ok(());
            }
        }
        let reason = format!("{} may have more matches than one search returns; search by message ID", broker.name);
        self.record::<()>(&format!("topic {topic}"), Err(CommandError::Failed(reason)));
        Ok(())
    }

    /// Asks for the state of a copy in a group, or for that of a deferred copy. Returns `None` if the broker cannot tell.
    pub(super) async fn inspect(&self, copy: &MessageCopy, group: Option<&str>) -> Result<Option<Inspection>> {
        let Some(broker) = self.broker(&copy.broker) else { return Ok(None) };
        let queue = QueueRef { topic: &copy.topic, queue_id: copy.queue };
        let request = Request::Group(Group::Inspect { group, queue, offset: copy.offset });
        let absent = [Code::REQUEST_CODE_NOT_SUPPORTED, Code::NO_MESSAGE, Code::TOPIC_NOT_EXIST];
        Ok(self
            .find(broker, &request, &absent)
            .await?
            .map(|response| Inspection::decode(&response.body))
            .transpose()?)
    }
}
