//! The broker's table files, in formats that Apache's broker also reads: `consumerOffset.json`, `delayOffset.json` and
//! `subscriptionGroup.json`.
//!
//! As in Java, the files have one JSON member per line and unquoted numeric keys. For `topics.json`, see
//! [`super::TopicConfigTable`].

use core::fmt::Write as _;

use super::activity::SavedSubscription;
use super::object::{Value, codecs, encode_object, members, read_sorted, write_nonempty};
use super::try_push;
use crate::prelude::*;
use crate::sorted;
use crate::time::Unix;
use crate::wire::WireError;
use crate::wire::json::{self, Object, Reader};
use crate::wire::types::DataVersion;

/// The consumer offsets, stored in `consumerOffset.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OffsetTable {
    pub version: DataVersion,
    /// One entry for each topic and group.
    pub entries: Vec<GroupOffsets>,
    /// Popped messages that are not yet acknowledged. Only Skylark brokers read this.
    pub in_flight: Vec<SavedInFlight>,
    /// The offsets in light queues. Only Skylark brokers read this.
    pub light: Vec<LightGroupOffsets>,
    /// Only Skylark brokers read this.
    pub subscriptions: Vec<SavedSubscription>,
    /// The offset resets that their groups have not seen yet. Only Skylark brokers read this.
    pub resets: Vec<GroupOffsets>,
}

/// A consumer group's offsets in the light queues whose names start with the same prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LightGroupOffsets {
    /// `%LMQ%$parent$` for lite topics, and `%LMQ%` for other light queues.
    pub prefix: String,
    /// The consumer group.
    pub group: String,
    /// The rest of each queue's name, with the next offset to consume.
    pub offsets: Vec<(String, i64)>,
}

impl LightGroupOffsets {
    fn write(&self, o: &mut Object<'_>) {
        o.put(&format!("{}@{}", self.prefix, self.group), &self.offsets);
    }

    /// The number of offsets may exceed the usual limit for lists. The size of the input still bounds it.
    fn read(key: &str, r: &mut Reader<'_>) -> Result<Self, WireError> {
        let (prefix, group) = key.split_once('@').ok_or(WireError::Malformed { item: "light offset key", at: 0 })?;
        let mut offsets = Vec::new();
        r.object(|r, name| r.i64().map(|offset| offsets.push((name.into_owned(), offset))))?;
        Ok(Self { prefix: prefix.to_owned(), group: group.to_owned(), offsets })
    }
}

/// The messages that a consumer group has popped from one queue and not yet acknowledged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SavedInFlight {
    pub topic: String,
    /// The consumer group.
    pub group: String,
    /// The queue id.
    pub queue: u32,
    /// The next offset to pop.
    pub next: i64,
    /// The `attemptId` of the pop request, by which the broker recognizes a retry of that request. `None` unless the
    /// pop was orderly.
    pub ordered_attempt: Option<String>,
    pub ranges: Vec<InFlightRange>,
}

/// Consecutive messages of a queue that were popped together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InFlightRange {
    /// The first queue offset.
    pub first: i64,
    /// The number of messages.
    pub count: i64,
    /// The time of the pop.
    pub popped_at: Unix,
    /// The end of the invisible time, in Unix milliseconds.
    pub visible_at: i64,
    /// The number of times that orderly pops have delivered these messages before.
    pub redeliveries: i32,
}

impl SavedInFlight {
    fn write(&self, o: &mut Object<'_>) {
        let key = format!("{}@{}@{}", self.topic, self.group, self.queue);
        o.object(&key, |o| {
            o.int("next", self.next);
            o.put("order", &self.ordered_attempt);
            let mut text = String::new();
            for InFlightRange { first, count, popped_at, visible_at, redeliveries } in &self.ranges {
                let _ = write!(text, "{first} {count} {} {visible_at} {redeliveries};", popped_at.0);
            }
            o.str("taken", &text);
        });
    }

    fn read(key: &str, r: &mut Reader<'_>) -> Result<Self, WireError> {
        let malformed = |item| WireError::Malformed { item, at: 0 };
        let mut names = key.split('@');
        let topic = names.next();
        let group = names.next();
        let queue = names.next().and_then(|queue| queue.parse().ok());
        let (Some(topic), Some(group), Some(queue)) = (topic, group, queue) else {
            return Err(malformed("in-flight queue key"));
        };
        let mut saved = Self { topic: topic.to_owned(), group: group.to_owned(), queue, ..Self::default() };
        r.object(|r, key| {
            match &*key {
                "next" => saved.next = r.i64()?,
                "order" => saved.ordered_attempt = Some(r.string()?),
                "taken" => {
                    for range in r.text()?.split_terminator(';') {
                        let mut numbers = range.split(' ').map_while(|number| number.parse::<i64>().ok());
                        let mut number = || numbers.next().ok_or(malformed("in-flight range"));
                        let first = number()?.max(0);
                        let count = number()?;
                        let popped_at = Unix(number()?);
                        let visible_at = number()?;
                        let redeliveries = i32::try_from(number()?).unwrap_or(0);
                        // The size of the input bounds the number of ranges.
                        saved.ranges.push(InFlightRange { first, count, popped_at, visible_at, redeliveries });
                    }
                }
                _ => r.skip()?,
            }
            Ok(())
        })?;
        Ok(saved)
    }
}

/// A consumer group's offsets in one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupOffsets {
    pub topic: String,
    /// The consumer group.
    pub group: String,
    /// Each queue id with its next offset to consume.
    pub queues: Vec<(i32, i64)>,
}

impl GroupOffsets {
    fn write(&self, o: &mut Object<'_>) {
        let key = |out: &mut Vec<u8>| {
            out.push(b'"');
            json::escaped(out, &self.topic);
            out.push(b'@');
            json::escaped(out, &self.group);
            out.push(b'"');
        };
        o.raw_key(key, |out| {
            json::object(out, |o| {
                for (queue, offset) in &self.queues {
                    o.raw_key(|out| json::int(out, (*queue).into()), |out| json::int(out, *offset));
                }
            });
        });
    }

    fn read_all(r: &mut Reader<'_>) -> Result<Vec<Self>, WireError> {
        let mut entries = Vec::new();
        r.object(|r, key| {
            let (topic, group) = key.split_once('@').unwrap_or((&key, ""));
            let mut entry = Self { topic: topic.to_owned(), group: group.to_owned(), queues: Vec::new() };
            r.object(|r, queue| {
                let queue = queue.parse().map_err(|_| WireError::Malformed { item: "queue id", at: 0 })?;
                let offset = r.i64()?;
                try_push(&mut entry.queues, (queue, offset))
            })?;
            try_push(&mut entries, entry)
        })?;
        Ok(entries)
    }
}

impl OffsetTable {
    /// Replaces the state of each (group, topic) pair in `recentOffsets.json`, unless the table is newer. Returns whether
    /// it did.
    pub fn merge(&mut self, recent: Self) -> bool {
        if recent.entries.is_empty() || recent.version.counter <= self.version.counter {
            return false;
        }
        let is_kept =
            |group: &str, topic: &str| !recent.entries.iter().any(|it| it.group == group && it.topic == topic);
        self.entries.retain(|it| is_kept(&it.group, &it.topic));
        self.resets.retain(|it| is_kept(&it.group, &it.topic));
        self.in_flight.retain(|it| is_kept(&it.group, &it.topic));
        self.subscriptions.retain(|it| is_kept(&it.group, &it.topic));
        self.version = recent.version;
        self.entries.extend(recent.entries);
        self.resets.extend(recent.resets);
        self.in_flight.extend(recent.in_flight);
        self.subscriptions.extend(recent.subscriptions);
        true
    }

    /// Like [`Self::merge`], for the contents of the files. Returns `None` if `offsets` stays as it is.
    pub fn merge_files(offsets: &[u8], recent: &[u8]) -> Option<Vec<u8>> {
        let recent = Self::decode(recent).ok()?;
        let mut table = Self::decode(offsets).ok()?;
        table.merge(recent).then(|| table.to_file())
    }

    /// Encodes `consumerOffset.json`.
    pub fn to_file(&self) -> Vec<u8> {
        json::pretty(&encode_object(|o| {
            o.put("dataVersion", &self.version);
            if !self.in_flight.is_empty() {
                o.object("inFlight", |o| self.in_flight.iter().for_each(|saved| saved.write(o)));
            }
            if !self.light.is_empty() {
                o.object("lightOffsets", |o| self.light.iter().for_each(|offsets| offsets.write(o)));
            }
            if !self.subscriptions.is_empty() {
                o.put("subscriptions", &self.subscriptions);
            }
            if !self.resets.is_empty() {
                o.object("resets", |o| self.resets.iter().for_each(|entry| entry.write(o)));
            }
            o.object("offsetTable", |o| self.entries.iter().for_each(|entry| entry.write(o)));
        }))
    }

    /// Decodes `consumerOffset.json`.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let mut table = Self::default();
        Reader::new(bytes).object(|r, key| {
            match &*key {
                "dataVersion" => table.version = DataVersion::read(r)?,
                "inFlight" => r.object(|r, key| {
                    let saved = SavedInFlight::read(&key, r)?;
                    try_push(&mut table.in_flight, saved)
                })?,
                "subscriptions" => table.subscriptions = Vec::read(r)?,
                "lightOffsets" => {
                    r.object(|r, key| LightGroupOffsets::read(&key, r).map(|offsets| table.light.push(offsets)))?;
                }
                "resets" => table.resets = GroupOffsets::read_all(r)?,
                "offsetTable" => table.entries = GroupOffsets::read_all(r)?,
                _ => r.skip()?,
            }
            Ok(())
        })?;
        Ok(table)
    }
}

/// The delivery progress of deferred messages, stored in `delayOffset.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DelayTable {
    pub version: DataVersion,
    /// Each level, starting at 1, with its next offset to deliver.
    pub levels: Vec<(i32, i64)>,
    /// Pairs of a slot time and an offset in the timer topic. Every timer message below both is finished. Only Skylark
    /// brokers read this.
    pub timer_marks: Vec<[i64; 2]>,
    /// Further delivered timer messages, as a slot time, a first offset and a count. Only Skylark brokers read this.
    pub timer_ranges: Vec<[i64; 3]>,
}

/// Writes `rows` as a string in the form `1 2;3 4;`. Writes nothing if there are no rows.
fn write_rows<const N: usize>(o: &mut Object<'_>, key: &str, rows: &[[i64; N]]) {
    let mut text = String::new();
    for (at, number) in rows.as_flattened().iter().enumerate() {
        let _ = write!(text, "{number}{}", if (at + 1) % N == 0 { ';' } else { ' ' });
    }
    write_nonempty(o, key, &text);
}

fn read_rows<const N: usize>(r: &mut Reader<'_>) -> Result<Vec<[i64; N]>, WireError> {
    let numbers: Result<Vec<i64>, _> = r.text()?.split_terminator([' ', ';']).map(str::parse).collect();
    match numbers.as_deref().map(<[i64]>::as_chunks) {
        Ok((rows, [])) => Ok(rows.into()),
        _ => Err(WireError::Malformed { item: "timer progress", at: 0 }),
    }
}

impl DelayTable {
    /// Encodes `delayOffset.json`.
    pub fn to_file(&self) -> Vec<u8> {
        json::pretty(&encode_object(|o| {
            o.put("dataVersion", &self.version);
            o.object("offsetTable", |o| {
                for (level, offset) in &self.levels {
                    o.raw_key(|out| json::int(out, (*level).into()), |out| json::int(out, *offset));
                }
            });
            write_rows(o, "timerDelivered", &self.timer_ranges);
            write_rows(o, "timerFinished", &self.timer_marks);
        }))
    }

    /// Decodes `delayOffset.json`.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let mut table = Self::default();
        Reader::new(bytes).object(|r, key| {
            match &*key {
                "dataVersion" => table.version = DataVersion::read(r)?,
                "offsetTable" => r.object(|r, level| {
                    let level = level.parse().map_err(|_| WireError::Malformed { item: "delay level", at: 0 })?;
                    let offset = r.i64()?;
                    try_push(&mut table.levels, (level, offset))
                })?,
                "timerDelivered" => table.timer_ranges = read_rows(r)?,
                "timerFinished" => table.timer_marks = read_rows(r)?,
                _ => r.skip()?,
            }
            Ok(())
        })?;
        Ok(table)
    }
}

/// The settings of a consumer group. Fields that Skylark does not use are preserved, so that the file round-trips.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "mirrors Apache's file format")]
pub struct GroupConfig {
    /// The group name.
    pub name: String,
    /// Whether the group may consume.
    pub consume_enable: bool,
    /// Whether the group may start consuming at a queue's oldest offset.
    pub from_min_enable: bool,
    /// Whether the group may consume in broadcast mode.
    pub broadcast_enable: bool,
    /// Whether the group consumes in order.
    pub orderly: bool,
    /// The number of queues in the group's retry topic.
    pub retry_queues: i32,
    /// Maximum number of retries before a message is dead-lettered.
    pub retry_max: i32,
    /// The id of the broker to read from.
    pub broker_id: i64,
    /// The id of the broker to read from when the group lags.
    pub slow_broker_id: i64,
    /// Whether members are notified of membership changes.
    pub notify: bool,
    /// Timeout for consuming one message, in minutes.
    pub consume_timeout_minute: i32,
    /// RocketMQ's `groupSysFlag` bits. The value 1 marks a group that uses RocketMQ's "unit mode".
    pub sys_flag: i32,
    /// The retry policy as raw JSON.
    pub retry_policy: String,
    /// The subscriptions that Apache's broker uses to compute lag, as raw JSON. Empty if unset.
    pub subscriptions: String,
    /// Attributes, sorted by name.
    pub attributes: Vec<(String, String)>,
}

const DEFAULT_POLICY: &str = r#"{"type":"CUSTOMIZED"}"#;

impl GroupConfig {
    /// Creates the default settings for a group.
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            consume_enable: true,
            from_min_enable: true,
            broadcast_enable: true,
            orderly: false,
            retry_queues: 1,
            retry_max: 16,
            broker_id: 0,
            slow_broker_id: 1,
            notify: true,
            consume_timeout_minute: 15,
            sys_flag: 0,
            retry_policy: DEFAULT_POLICY.to_owned(),
            subscriptions: String::new(),
            attributes: Vec::new(),
        }
    }
}

members!(GroupConfig, Self::new(""), {
    attributes = "attributes" [read = read_sorted],
    broker_id = "brokerId",
    broadcast_enable = "consumeBroadcastEnable",
    consume_enable = "consumeEnable",
    from_min_enable = "consumeFromMinEnable",
    orderly = "consumeMessageOrderly",
    consume_timeout_minute = "consumeTimeoutMinute",
    name = "groupName",
    retry_policy = "groupRetryPolicy" [read = read_policy] [write = write_raw],
    sys_flag = "groupSysFlag",
    notify = "notifyConsumerIdsChangedEnable",
    retry_max = "retryMaxTimes",
    retry_queues = "retryQueueNums",
    subscriptions = "subscriptionDataSet" [read = read_subscriptions] [write = write_raw],
    slow_broker_id = "whichBrokerWhenConsumeSlowly",
});
codecs!(GroupConfig);

fn read_policy(r: &mut Reader<'_>) -> Result<String, WireError> {
    if r.at_object() { r.raw().map(compact) } else { r.skip().map(|()| DEFAULT_POLICY.into()) }
}

fn read_subscriptions(r: &mut Reader<'_>) -> Result<String, WireError> {
    if r.at_list() { r.raw().map(compact) } else { r.skip().map(|()| String::new()) }
}

fn write_raw(o: &mut Object<'_>, key: &str, json: &str) {
    if !json.is_empty() {
        o.with(key, |out| out.extend_from_slice(json.as_bytes()));
    }
}

/// The consumer group settings, stored in `subscriptionGroup.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupTable {
    pub version: DataVersion,
    pub groups: Vec<GroupConfig>,
    /// Per-topic restrictions, each as a group name, a topic and a bit mask of the operations that the group may not
    /// perform on it.
    pub forbidden: Vec<(String, String, i32)>,
}

impl GroupTable {
    /// Encodes `subscriptionGroup.json`.
    pub fn to_file(&self) -> Vec<u8> {
        json::pretty(&self.encode())
    }

    /// Encodes the response to `GET_ALL_SUBSCRIPTIONGROUP_CONFIG`.
    pub fn encode(&self) -> Vec<u8> {
        encode_object(|o| {
            o.put("dataVersion", &self.version);
            o.object("forbiddenTable", |o| {
                for group in self.forbidden.chunk_by(|a, b| a.0 == b.0) {
                    o.object(&group[0].0, |o| {
                        for (_, topic, mask) in group {
                            o.int(topic, *mask);
                        }
                    });
                }
            });
            o.object("subscriptionGroupTable", |o| {
                for group in &self.groups {
                    o.put(&group.name, group);
                }
            });
        })
    }

    /// Decodes `subscriptionGroup.json` or the response to `GET_ALL_SUBSCRIPTIONGROUP_CONFIG`.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let mut table = Self::default();
        Reader::new(bytes).object(|r, key| {
            match &*key {
                "dataVersion" => table.version = DataVersion::read(r)?,
                "forbiddenTable" => r.object(|r, group| {
                    r.object(|r, topic| {
                        let mask = r.i32()?;
                        try_push(&mut table.forbidden, (group.clone().into_owned(), topic.into_owned(), mask))
                    })
                })?,
                "subscriptionGroupTable" => r.object(|r, name| {
                    let mut config = GroupConfig::read(r)?;
                    config.name = name.into_owned();
                    try_push(&mut table.groups, config)
                })?,
                _ => r.skip()?,
            }
            Ok(())
        })?;
        sorted::sort(&mut table.forbidden);
        Ok(table)
    }
}

/// Removes the whitespace outside strings from JSON text.
fn compact(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut chars = text.chars();
    let mut quoted = false;
    while let Some(c) = chars.next() {
        if quoted && c == '\\' {
            out.push(c);
            out.extend(chars.next());
            continue;
        }
        quoted ^= c == '"';
        if quoted || !c.is_whitespace() {
            out.push(c);
        }
    }
    out
}
