//! Counts the messages of an archive that are older than their topic's retention, which the broker deletes once it runs.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use skylark_core::ids::LogPos;
use skylark_core::time::Unix;
use skylark_core::topic_attributes::TopicPolicy;
use skylark_core::wire::body::TopicConfigTable;
use skylark_store::kept::part::{Header, PartIndex};

#[derive(Debug, Default)]
pub struct ExpiredMessages {
    /// For each topic with an age limit, the oldest store time that it retains, and the number of older messages.
    topics: BTreeMap<String, (Unix, u64)>,
}

impl ExpiredMessages {
    /// Takes the retentions from an encoded topic table.
    pub fn new(table: &[u8], now: SystemTime) -> Self {
        let now_ms = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64;
        let topics = TopicConfigTable::decode(table).unwrap_or_default().topics.into_iter().filter_map(|topic| {
            Some((topic.name, (Unix(now_ms.saturating_sub(TopicPolicy::of(&topic.attributes).reserve_ms?)), 0)))
        });
        Self { topics: topics.collect() }
    }

    pub fn add(&mut self, topic: &str, stored: Unix) {
        if let Some((cutoff, count)) = self.topics.get_mut(topic) {
            *count += u64::from(stored < *cutoff);
        }
    }

    /// Adds the records of a part that precede the start of the log.
    pub fn add_part(&mut self, part: &[u8], log_start: LogPos) {
        let Some(header) = Header::decode(part) else { return };
        let index = part.get(header.index).and_then(|bytes| PartIndex::decode(bytes, 0)).unwrap_or_default();
        for entry in index.entries.iter().filter(|entry| entry.unit.at < log_start) {
            self.add(&header.topic, entry.stored);
        }
    }

    pub fn warnings(&self) -> impl Iterator<Item = String> {
        self.topics.iter().filter(|(_, (_, count))| *count > 0).map(|(topic, (_, count))| {
            format!(
                "the retention of topic {topic} has ended for {count} of its messages, so the broker will delete them; to keep them, run this within a minute after it starts: skylark topic update {topic} --retention forever"
            )
        })
    }
}
