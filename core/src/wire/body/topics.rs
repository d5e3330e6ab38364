//! Topic configurations and statistics: a broker's responses to request codes 21, 202 and 351, and `topics.json`.

use super::object::{Value, codecs, encode_object, members, objects, read_sorted};
use super::{read_member, try_push};
use crate::prelude::*;
use crate::sorted;
use crate::wire::WireError;
use crate::wire::json::{self, Object, Reader};
use crate::wire::types::{DataVersion, TopicConfig, plain_config};

/// Identifies a queue. Offset tables use it as their key.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageQueue {
    pub topic: String,
    /// The broker name.
    pub broker: String,
    /// The queue id on that broker.
    pub queue_id: i32,
}

members!(MessageQueue, Self::default(), {
    broker = "brokerName",
    queue_id = "queueId",
    topic = "topic",
});

/// A JSON map whose keys are message queues. The decoder accepts three forms: `{{...}: value}`, `{"{...}": value}` and
/// `[[{...}, value]]`, where `{...}` is a queue.
impl<T: Value> Value for Vec<(MessageQueue, T)> {
    fn read(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let mut table = Vec::new();
        if r.at_list() {
            r.list(|r| {
                let mut queue = None;
                let mut found = None;
                r.list(|r| {
                    if queue.is_none() {
                        queue = Some(MessageQueue::read(r)?);
                    } else if found.is_none() {
                        found = Some(T::read(r)?);
                    } else {
                        r.skip()?;
                    }
                    Ok(())
                })?;
                match (queue, found) {
                    (Some(queue), Some(found)) => try_push(&mut table, (queue, found)),
                    _ => Err(WireError::Malformed { item: "queue-value pair", at: 0 }),
                }
            })?;
        } else {
            r.object(|r, key| {
                let queue = MessageQueue::read(&mut Reader::new(key.as_bytes()))?;
                let found = T::read(r)?;
                try_push(&mut table, (queue, found))
            })?;
        }
        Ok(table)
    }

    fn write(&self, out: &mut Vec<u8>) {
        write_queue_table(out, self);
    }
}

pub(super) fn write_queue_table(out: &mut Vec<u8>, table: &[(MessageQueue, impl Value)]) {
    json::object(out, |o| {
        for (queue, value) in table {
            o.raw_key(|out| queue.write(out), |out| value.write(out));
        }
    });
}

members!(TopicConfig, plain_config("", 16, 6), {
    attributes = "attributes" [read = read_sorted],
    order = "order",
    perm = "perm",
    read_queues = "readQueueNums",
    filter_type = "topicFilterType" [read = read_filter_type],
    name = "topicName",
    sys_flag = "topicSysFlag",
    write_queues = "writeQueueNums",
});

impl TopicConfig {
    /// Encodes the configuration as JSON, as in the response to `GET_TOPIC_CONFIG`.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.write(&mut out);
        out
    }
}

/// Java may encode the enum as its ordinal.
fn read_filter_type(r: &mut Reader<'_>) -> Result<String, WireError> {
    Ok(if matches!(&*r.text()?, "MULTI_TAG" | "1") { "MULTI_TAG" } else { "SINGLE_TAG" }.into())
}

/// Reads a topic configuration. Also returns the fastjson `$ref` path if the attributes are a reference to another
/// topic's attributes.
fn read_topic(r: &mut Reader<'_>) -> Result<(TopicConfig, Option<String>), WireError> {
    let mut config = TopicConfig::read(r)?;
    let reference = config.attributes.iter().rfind(|(key, _)| key == "$ref").map(|(_, path)| path.clone());
    config.attributes.retain(|(key, _)| key != "$ref");
    Ok((config, reference))
}

/// A broker's topic configurations, as used in the response to `GET_ALL_TOPIC_CONFIG`, in registrations and in
/// `topics.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicConfigTable {
    pub version: DataVersion,
    pub topics: Vec<TopicConfig>,
}

impl TopicConfigTable {
    pub(crate) fn write(&self, o: &mut Object<'_>) {
        write_table(&self.version, &self.topics, o);
    }

    pub(crate) fn read_member(&mut self, r: &mut Reader<'_>, key: &str) -> Result<(), WireError> {
        match key {
            "dataVersion" => self.version = DataVersion::read(r)?,
            "topicConfigTable" => {
                let mut refs = Vec::new();
                r.object(|r, name| {
                    let (mut config, path) = read_topic(r)?;
                    config.name = name.into_owned();
                    if let Some(path) = path {
                        refs.push((self.topics.len(), path));
                    }
                    try_push(&mut self.topics, config)
                })?;
                self.resolve_refs(&refs);
            }
            _ => r.skip()?,
        }
        Ok(())
    }

    /// Resolves `$ref` paths. If two topics share their attributes, Java writes them once and refers to them by path.
    fn resolve_refs(&mut self, refs: &[(usize, String)]) {
        const TABLE: &[u8] = b"topicConfigTable";
        for (index, path) in refs {
            let path: String = path.chars().filter(|c| *c != '\\').collect();
            let at = path.as_bytes().windows(TABLE.len()).position(|part| part == TABLE);
            let Some(rest) = at.and_then(|at| path.get(at + TABLE.len()..)) else { continue };
            let name = rest.strip_suffix(".attributes").unwrap_or(rest);
            let name = name.trim_start_matches(['.', '[']).trim_end_matches(']').trim_matches(['"', '\'']);
            let attributes = self.topics.iter().take(*index).find(|t| t.name == name).map(|t| t.attributes.clone());
            if let (Some(attributes), Some(topic)) = (attributes, self.topics.get_mut(*index)) {
                topic.attributes = attributes;
            }
        }
    }

    /// Encodes the response to `GET_ALL_TOPIC_CONFIG`.
    pub fn encode(&self) -> Vec<u8> {
        encode_object(|o| {
            self.write(o);
            o.object("topicQueueMappingDetailMap", |_| {});
        })
    }

    /// Applies the rows of `recentTopics.json`, unless the table is newer. Returns whether it did.
    pub fn merge(&mut self, recent: Self) -> bool {
        let is_newer = !recent.topics.is_empty() && recent.version.counter > self.version.counter;
        if is_newer {
            self.version = recent.version;
            let names: crate::ordered::OrdSet<&str> = recent.topics.iter().map(|topic| &*topic.name).collect();
            self.topics.retain(|topic| !names.contains(&*topic.name));
            self.topics.extend(recent.topics);
        }
        is_newer
    }

    /// Like [`Self::merge`], for the contents of the files. Returns `None` if `topics` stays as it is.
    pub fn merge_files(topics: &[u8], recent: &[u8]) -> Option<Vec<u8>> {
        let recent = Self::decode(recent).ok()?;
        let mut table = Self::decode(topics).ok()?;
        table.merge(recent).then(|| table.to_file())
    }

    /// Encodes `topics.json`.
    pub fn to_file(&self) -> Vec<u8> {
        json::pretty(&encode_object(|o| self.write(o)))
    }

    /// Decodes `topics.json` or the response to `GET_ALL_TOPIC_CONFIG`.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let mut table = Self::default();
        Reader::new(bytes).object(|r, key| table.read_member(r, &key))?;
        Ok(table)
    }
}

/// Decodes the body of `UPDATE_AND_CREATE_TOPIC_LIST`: `{"topicConfigList":[..]}`. Strips the `+` or `-` prefix from
/// attribute names. An attribute with a `-` prefix gets an empty value, which marks it for removal.
pub fn topic_configs(bytes: &[u8]) -> Result<Vec<TopicConfig>, WireError> {
    read_member(bytes, "topicConfigList", |r| {
        let mut configs = Vec::new();
        r.list(|r| {
            let (mut config, _) = read_topic(r)?;
            for (name, value) in &mut config.attributes {
                if name.starts_with('-') {
                    value.clear();
                }
                *name = name.trim_start_matches(['+', '-']).to_owned();
            }
            sorted::sort(&mut config.attributes);
            try_push(&mut configs, config)
        })?;
        Ok(configs)
    })
}

pub(super) fn write_table(version: &DataVersion, topics: &[TopicConfig], o: &mut Object<'_>) {
    o.put("dataVersion", version);
    o.object("topicConfigTable", |o| {
        for topic in topics {
            o.put(&topic.name, topic);
        }
    });
}

objects! {
    /// The offset range of one queue.
    #[derive(Copy)]
    QueueStats {
        /// The store time of the last message in Unix milliseconds, or 0 if there is none.
        last_update: i64 = "lastUpdateTimestamp",
        /// The next write offset.
        max: i64 = "maxOffset",
        /// The oldest retained offset.
        min: i64 = "minOffset",
    }
}

/// A topic's queues on one broker: the response to `GET_TOPIC_STATS_INFO`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TopicStats {
    /// One entry for each queue.
    pub queues: Vec<(MessageQueue, QueueStats)>,
    /// Messages stored per second.
    pub put_tps: f64,
}

members!(TopicStats, Self::default(), {
    queues = "offsetTable",
    put_tps = "topicPutTps",
});
codecs!(TopicStats);
