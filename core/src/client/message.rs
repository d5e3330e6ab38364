//! Messages as programs see them: what they hand in, what they get back, what they receive.
//!
//! Deliberately elsewhere: how a message stands in the log (`record`), and when it is sent or delivered.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::net::SocketAddr;
use core::time::Duration;

use super::error::{ClientError, ErrorKind};
use crate::ids::LogPos;
use crate::record::{properties, sys_flag};
use crate::time::Unix;
use crate::wire::names::{BROKER_ONLY, is_name_char};

/// One queue of a topic. Sorts as every member of a group must sort: by topic, broker name, id.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageQueue {
    /// The topic.
    pub topic: Arc<str>,
    /// The name that a master and its slaves share.
    pub broker: Arc<str>,
    /// The queue's number on that broker, from 0.
    pub id: i32,
}

impl MessageQueue {
    /// Returns the text that Java's `MessageQueue.toString()` returns. Consistent hashing uses the hash of this text.
    pub(super) fn java_text(&self) -> String {
        let Self { topic, broker, id } = self;
        format!("MessageQueue [topic={topic}, brokerName={broker}, queueId={id}]")
    }
}

impl fmt::Display for MessageQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.topic, self.broker, self.id)
    }
}

/// A message to send.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OutgoingMessage {
    /// Where to.
    pub topic: String,
    /// The content, at least one byte.
    pub body: Vec<u8>,
    /// What consumers select by.
    pub tag: Option<String>,
    /// What the message can be looked up by; without blanks.
    pub keys: Vec<String>,
    /// Further properties. Reserved names such as `UNIQ_KEY` are refused; `DELAY`, `WAIT` and the like work.
    pub properties: BTreeMap<String, String>,
    /// An integer that travels along.
    pub flag: i32,
}

impl OutgoingMessage {
    /// A message without tag, keys or properties.
    pub fn new(topic: impl Into<String>, body: impl Into<Vec<u8>>) -> Self {
        Self { topic: topic.into(), body: body.into(), ..Self::default() }
    }

    /// Sets the tag.
    #[must_use]
    pub fn tag(mut self, tag: impl Into<String>) -> Self {
        self.tag = Some(tag.into());
        self
    }

    /// Adds a key.
    #[must_use]
    pub fn key(mut self, key: impl Into<String>) -> Self {
        self.keys.push(key.into());
        self
    }

    /// Sets a property.
    #[must_use]
    pub fn property(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.properties.insert(name.into(), value.into());
        self
    }

    /// Chooses the queue by a key: messages with the same key go to the same queue, so that consumers receive them in order. The hash is the
    /// one of Java's clients.
    #[must_use]
    pub fn by(self, key: impl Into<String>) -> Self {
        self.property(BY, key)
    }

    /// The first half of a transaction of this producer group: consumers receive it when the transaction is committed, which
    /// [`AdminRequest::EndTransaction`](super::AdminRequest::EndTransaction) does.
    #[must_use]
    pub fn half(self, group: impl Into<String>) -> Self {
        self.property(HALF, group)
    }

    /// Compresses the body, if that makes it shorter. Consumers receive it as it was.
    #[must_use]
    pub fn compressed(self) -> Self {
        let body = miniz_oxide::deflate::compress_to_vec_zlib(&self.body, 6);
        if body.len() < self.body.len() { Self { body, ..self }.property(ZLIB, "1") } else { self }
    }

    /// Bits of the message's `sysFlag`.
    pub(super) fn sys_flag(&self) -> i32 {
        let flag = |name, bits| if self.properties.contains_key(name) { bits } else { 0 };
        flag(ZLIB, sys_flag::COMPRESSED | sys_flag::ZLIB) | flag(HALF, sys_flag::TRANSACTION_PREPARED)
    }

    /// Consumers get it no sooner than so long after the broker has it, to the millisecond; at most 3 days.
    #[must_use]
    pub fn delay(self, delay: Duration) -> Self {
        self.property("TIMER_DELAY_MS", delay.as_millis().to_string())
    }

    /// Consumers get it no sooner than at this time; at once when that is over.
    #[must_use]
    pub fn deliver_at(self, at: Unix) -> Self {
        self.property("TIMER_DELIVER_MS", at.0.to_string())
    }

    /// Consumers get it when this delay level of the broker's is over: 1 to 18, unless it has others. It goes before a time.
    #[must_use]
    pub fn delay_level(self, level: u8) -> Self {
        self.property(DELAY, level.to_string())
    }
}

/// How a send ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendStatus {
    /// Stored as the broker is configured to store.
    SendOk,
    /// Stored, but not flushed in time.
    FlushDiskTimeout,
    /// Stored, but not copied in time.
    FlushSlaveTimeout,
    /// Stored, but no slave was there to copy to.
    SlaveNotAvailable,
}

impl SendStatus {
    /// RocketMQ's name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::SendOk => "SEND_OK",
            Self::FlushDiskTimeout => "FLUSH_DISK_TIMEOUT",
            Self::FlushSlaveTimeout => "FLUSH_SLAVE_TIMEOUT",
            Self::SlaveNotAvailable => "SLAVE_NOT_AVAILABLE",
        }
    }
}

/// Where a sent message went.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendResult {
    /// How well it is kept.
    pub status: SendStatus,
    /// The id that this client gave it (`UNIQ_KEY`).
    pub message_id: String,
    /// The broker's id of the stored copy; empty after a one-way send.
    pub offset_message_id: String,
    /// The queue; after a one-way send the one it was sent to.
    pub queue: MessageQueue,
    /// Its offset there; `None` after a one-way send.
    pub offset: Option<u64>,
}

/// A received message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The topic it was first sent to; a redelivered one was read from another (see `queue`).
    pub topic: Arc<str>,
    /// Where it was read.
    pub queue: MessageQueue,
    /// Its offset there.
    pub offset: u64,
    /// Its position in the broker's log.
    pub position: LogPos,
    /// The id its producer gave it (`UNIQ_KEY`), else the broker's.
    pub message_id: String,
    /// The broker's id of the stored copy.
    pub offset_message_id: String,
    /// The content, or why it cannot be read.
    pub body: Result<Vec<u8>, BodyError>,
    /// All properties, `TAGS` and `KEYS` included.
    pub properties: Properties,
    /// The integer that the producer sent along.
    pub flag: i32,
    /// When the producer made it.
    pub born: Unix,
    /// When the broker stored it.
    pub stored: Unix,
    /// Its producer's address.
    pub born_host: SocketAddr,
    /// Its broker's address.
    pub store_host: SocketAddr,
    /// How often it was consumed in vain before.
    pub reconsume_times: i32,
}

/// The properties of a received message, in the text that they came in: most are never looked at.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Properties(pub(super) String);

impl Properties {
    /// The value of a property.
    pub fn get(&self, name: &str) -> Option<&str> {
        properties::get(&self.0, name)
    }

    /// Names and values, in the order of the text. Of two with one name the last counts.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        properties::iter(&self.0)
    }

    /// `name 0x01 value 0x02`, repeated; the last 0x02 may be missing. An item without a name or a value does not count.
    pub fn text(&self) -> &str {
        &self.0
    }
}

impl Message {
    /// The tag.
    pub fn tag(&self) -> Option<&str> {
        self.properties.get(TAGS)
    }

    /// The keys.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.properties.get(KEYS).into_iter().flat_map(|keys| keys.split_ascii_whitespace())
    }

    /// The body as text, where it is readable and UTF-8.
    pub fn text(&self) -> Option<&str> {
        self.body.as_ref().ok().and_then(|body| core::str::from_utf8(body).ok())
    }
}

/// A body that cannot be read. The bytes are as they were stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BodyError {
    /// Why.
    pub why: BodyTrouble,
    /// The body as stored.
    pub raw: Vec<u8>,
}

/// Why a body cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BodyTrouble {
    /// Compressed with LZ4, which this client does not read.
    Lz4,
    /// Compressed with ZSTD, which this client does not read.
    Zstd,
    /// Compressed in a way that the protocol does not know.
    UnknownCompression,
    /// Said to be zlib, and is not.
    Corrupt,
    /// Larger than the client allows after decompression (SEC-9).
    TooLarge {
        /// The bound, in bytes.
        max: usize,
    },
}

impl fmt::Display for BodyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.why.fmt(f)
    }
}

impl fmt::Display for BodyTrouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lz4 => f.write_str(
                "the body is compressed with LZ4, which this client does not read; let the producer use ZLIB",
            ),
            Self::Zstd => f.write_str(
                "the body is compressed with ZSTD, which this client does not read; let the producer use ZLIB",
            ),
            Self::UnknownCompression => f.write_str("the body is compressed in a way that this client does not know"),
            Self::Corrupt => {
                f.write_str("the body is marked as zlib and does not decompress; its producer is at fault")
            }
            Self::TooLarge { max } => {
                write!(
                    f,
                    "the body is larger than {max} bytes after decompression; raise the client's max_decompressed to read it"
                )
            }
        }
    }
}

impl core::error::Error for BodyError {}

/// Property names that the client itself reads or writes.
pub(super) const TAGS: &str = "TAGS";
pub(super) const KEYS: &str = "KEYS";
pub(super) const UNIQ_KEY: &str = "UNIQ_KEY";
pub(super) const DELAY: &str = "DELAY";
pub(super) const WAIT: &str = "WAIT";
pub(super) const SHARDING_KEY: &str = "__SHARDINGKEY";
/// Names of properties that tell this client how to send the message begin with it. They are not sent.
const INSTRUCTION: char = '\u{3}';
/// The key that chooses the queue. It is sent as [`SHARDING_KEY`], which a program may also set itself without wanting the client to choose.
pub(super) const BY: &str = "\u{3}by";
/// The message is the first half of a transaction of this producer group: consumers do not see it before the transaction is committed.
pub(super) const HALF: &str = "\u{3}half";
/// The body is compressed with zlib.
pub(super) const ZLIB: &str = "\u{3}zlib";
/// The message is the answer to a request, for the client that `REPLY_TO_CLIENT` names.
pub(super) const REPLY: &str = "\u{3}reply";
pub(super) const RETRY_TOPIC: &str = "RETRY_TOPIC";
pub(super) const ORIGIN_MESSAGE_ID: &str = "ORIGIN_MESSAGE_ID";
pub(super) const RECONSUME_TIME: &str = "RECONSUME_TIME";
pub(super) const MAX_RECONSUME_TIMES: &str = "MAX_RECONSUME_TIMES";
pub(super) const RETRY_PREFIX: &str = "%RETRY%";
/// Marks the first half of a transaction for brokers.
pub(super) const TRAN_MSG: &str = "TRAN_MSG";
pub(super) const PGROUP: &str = "PGROUP";

/// Names that mean something to brokers and that a producer may set.
const SETTABLE: [&str; 8] =
    [DELAY, WAIT, "TIMER_DELAY_SEC", "TIMER_DELAY_MS", "TIMER_DELIVER_MS", SHARDING_KEY, "BUYER_ID", "INSTANCE_ID"];

/// Names that brokers and clients keep for themselves, or that have a field of their own.
const RESERVED: [&str; 31] = [
    TAGS,
    KEYS,
    UNIQ_KEY,
    RETRY_TOPIC,
    ORIGIN_MESSAGE_ID,
    RECONSUME_TIME,
    MAX_RECONSUME_TIMES,
    TRAN_MSG,
    PGROUP,
    "CHECK_IMMUNITY_TIME_IN_SECONDS",
    "__transactionId__",
    "TRAN_PREPARED_QUEUE_OFFSET",
    "TRANSACTION_CHECK_TIMES",
    "REAL_TOPIC",
    "REAL_QID",
    "MIN_OFFSET",
    "MAX_OFFSET",
    "CONSUME_START_TIME",
    "MSG_REGION",
    "TRACE_ON",
    "CLUSTER",
    "MSG_TYPE",
    "POP_CK",
    "POP_CK_OFFSET",
    "1ST_POP_TIME",
    "INNER_NUM",
    "INNER_BASE",
    "INNER_MULTI_DISPATCH",
    "INNER_MULTI_QUEUE_OFFSET",
    "__CRC32#",
    "TIMER_OUT_MS",
];

/// Longest property string, bytes.
const MAX_PROPERTIES: usize = 32_767;

fn check_name(what: &str, name: &str, max: usize) -> Result<(), ClientError> {
    if name.is_empty() {
        return Err(ClientError::usage(format!("the {what} is empty; give it a name")));
    }
    if name.len() > max && name.chars().count() > max {
        return Err(ClientError::usage(format!(
            "the {what} is longer than {max} characters: '{name}'; choose a shorter one"
        )));
    }
    if let Some(c) = name.chars().find(|c| !is_name_char(*c)) {
        return Err(ClientError::usage(format!(
            "the {what} '{name}' contains '{c}'; only letters, digits, '%', '|', '-' and '_' are allowed"
        )));
    }
    Ok(())
}

/// A topic's name may be used.
pub(super) fn check_topic(topic: &str) -> Result<(), ClientError> {
    check_name("topic", topic, if topic.starts_with(RETRY_PREFIX) { 255 } else { 127 })
}

/// A group's name may be used.
pub(super) fn check_group(group: &str) -> Result<(), ClientError> {
    check_name("group", group, 120)?;
    if matches!(group, "DEFAULT_PRODUCER" | "DEFAULT_CONSUMER") {
        return Err(ClientError::usage(format!("the group '{group}' is reserved; choose another name")));
    }
    Ok(())
}

/// A message may be sent.
pub(super) fn check_message(message: &OutgoingMessage, max_size: usize) -> Result<(), ClientError> {
    check_topic(&message.topic)?;
    if BROKER_ONLY.contains(&message.topic.as_str()) {
        return Err(ClientError::usage(format!("the topic '{}' is the broker's own; send to another", message.topic)));
    }
    if message.body.is_empty() {
        return Err(ClientError::usage("the body is empty; RocketMQ messages have at least one byte"));
    }
    if message.body.len() > max_size {
        return Err(ClientError::new(
            ErrorKind::TooLarge,
            format!(
                "the body has {} bytes and at most {max_size} are allowed (maxMessageSize); send less",
                message.body.len()
            ),
        ));
    }
    for name in message.properties.keys() {
        if name.is_empty() {
            return Err(ClientError::usage("a property has an empty name; give it one"));
        }
        if RESERVED.contains(&name.as_str()) && !SETTABLE.contains(&name.as_str()) {
            return Err(ClientError::usage(format!("the property '{name}' is reserved; use another name")));
        }
    }
    let texts = message.properties.iter().flat_map(|(name, value)| [name, value]);
    for text in texts.chain(&message.tag).chain(&message.keys) {
        if text.contains(['\u{1}', '\u{2}']) {
            return Err(ClientError::usage(format!(
                "'{text}' contains U+0001 or U+0002, which separate properties; remove it"
            )));
        }
    }
    if message.tag.as_ref().is_some_and(|tag| between_tags(tag).is_some()) {
        return Err(ClientError::usage("a message has one tag; '||' belongs to subscriptions"));
    }
    if let Some(key) = message.keys.iter().find(|key| key.is_empty() || key.contains(char::is_whitespace)) {
        return Err(ClientError::usage(format!(
            "the key '{key}' is empty or contains a blank, which separates keys; remove it"
        )));
    }
    Ok(())
}

/// The property string of a message, its id included.
pub(super) fn property_string(message: &OutgoingMessage, unique_key: &str) -> Result<String, ClientError> {
    let mut out = String::with_capacity(unique_key.len() + 64);
    let mut put = |name: &str, value: &str| {
        if !value.is_empty() {
            out.push_str(name);
            out.push('\u{1}');
            out.push_str(value);
            out.push('\u{2}');
        }
    };
    put(UNIQ_KEY, unique_key);
    put(WAIT, message.properties.get(WAIT).map_or("true", String::as_str));
    if let Some(tag) = &message.tag {
        put(TAGS, tag);
    }
    let mut keys = String::new();
    for key in &message.keys {
        keys.extend((!keys.is_empty()).then_some(' '));
        keys += key;
    }
    put(KEYS, &keys);
    let by = message.properties.get(BY);
    let is_own = |name: &str| name == WAIT || name.starts_with(INSTRUCTION) || name == SHARDING_KEY && by.is_some();
    for (name, value) in message.properties.iter().filter(|(name, _)| !is_own(name)) {
        put(name, value);
    }
    if let Some(by) = by {
        put(SHARDING_KEY, by);
    }
    if let Some(group) = message.properties.get(HALF) {
        put(TRAN_MSG, "true");
        put(PGROUP, group);
    }
    if message.properties.contains_key(REPLY) {
        put("MSG_TYPE", "reply");
    }
    if out.len() > MAX_PROPERTIES {
        return Err(ClientError::new(
            ErrorKind::TooLarge,
            format!(
                "tag, keys and properties take {} bytes and at most {MAX_PROPERTIES} are allowed; shorten them",
                out.len()
            ),
        ));
    }
    Ok(out)
}

/// Tags of an expression; empty means all.
pub(super) fn parse_tags(expression: &str) -> Vec<String> {
    if expression.trim() == "*" {
        return Vec::new();
    }
    let mut tags: Vec<String> = Vec::new();
    let mut rest = expression;
    while !rest.is_empty() {
        let end = between_tags(rest);
        let tag = rest.get(..end.unwrap_or(rest.len())).unwrap_or_default().trim();
        if !tag.is_empty() && !tags.iter().any(|known| known == tag) {
            tags.push(tag.to_string());
        }
        rest = end.and_then(|end| rest.get(end + 2..)).unwrap_or_default();
    }
    tags
}

/// The first `||`. A search for a text by the standard library takes 2 KB in a page.
fn between_tags(text: &str) -> Option<usize> {
    text.as_bytes().windows(2).position(|two| two == b"||")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queues_sort_and_print_as_in_java() {
        let queue = |topic: &str, broker: &str, id| MessageQueue { topic: topic.into(), broker: broker.into(), id };
        let text = "MessageQueue [topic=OrderTopic, brokerName=broker-a, queueId=0]";
        assert_eq!(queue("OrderTopic", "broker-a", 0).java_text(), text);
        let sorted = [queue("A", "z", 9), queue("B", "a", 2), queue("B", "a", 10), queue("B", "b", 0)];
        assert!(sorted.is_sorted());
    }
}
