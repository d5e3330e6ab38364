//! The message types that applications use (outgoing messages, send results, received messages and gaps), and
//! their validation.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use core::fmt;
use core::net::SocketAddr;
use core::time::Duration;

use skylark_core::ids::LogPos;
use skylark_core::prelude::*;
use skylark_core::record::{properties, sys_flag};
use skylark_core::time::Unix;
use skylark_core::wire::light::{is_light, is_valid_lite_name};
pub(super) use skylark_core::wire::names::RETRY_PREFIX;
use skylark_core::wire::names::{BROKER_ONLY, has_only_name_chars, is_name_char};

use super::error::{ClientError, ErrorKind};

/// One queue of a topic. Queues are ordered by topic, broker name and ID, which is the order that all members of a
/// consumer group use to rebalance.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageQueue {
    /// The topic name.
    pub topic: Arc<str>,
    /// The broker name, which a master and its slaves share.
    pub broker: Arc<str>,
    /// The queue ID on that broker, starting at 0.
    pub id: i32,
}

impl MessageQueue {
    /// Formats the queue like Java's `MessageQueue.toString()`. Consistent hashing hashes this string.
    pub(super) fn to_java_string(&self) -> String {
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
    /// The destination topic.
    pub topic: String,
    /// The payload. Must not be empty.
    pub body: Vec<u8>,
    /// The tag that consumers can filter on.
    pub tag: Option<String>,
    /// Keys by which the message can be queried. A key must not contain whitespace.
    pub keys: Vec<String>,
    /// User properties. Reserved names such as `UNIQ_KEY` are rejected, but producer settings such as `DELAY` and
    /// `WAIT` are allowed.
    pub properties: BTreeMap<String, String>,
    /// An application-defined integer that is passed to consumers unchanged.
    pub flag: i32,
}

impl OutgoingMessage {
    /// Creates a message with no tag, keys or properties.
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

    /// Sets the level in a priority topic, where workers and pop consumers get higher levels first. The default is 0.
    #[must_use]
    pub fn priority(self, level: u32) -> Self {
        self.property(properties::PRIORITY, level.to_string())
    }

    /// Sets the sharding key, which selects the queue. Messages with the same key go to the same queue, so consumers
    /// receive them in order. The hash function matches the Java client's.
    #[must_use]
    pub fn by(self, key: impl Into<String>) -> Self {
        self.property(SHARD_BY, key)
    }

    /// Sends the message to a lite topic of its topic. `name` has 1 to 64 letters, digits, hyphens and underscores. The
    /// messages of a lite topic are stored in send order, and a sharding key has no effect on them.
    #[must_use]
    pub fn lite(self, name: impl Into<String>) -> Self {
        self.property(properties::LITE_TOPIC, name)
    }

    /// Makes this the half message of a transaction of the given producer group. Consumers receive it only after
    /// [`AdminRequest::EndTransaction`](super::AdminRequest::EndTransaction) commits the transaction.
    #[must_use]
    pub fn half(self, group: impl Into<String>) -> Self {
        self.property(HALF, group)
    }

    /// Compresses the body with zlib if that makes it smaller. Consumers decompress it automatically.
    #[must_use]
    pub fn compressed(self) -> Self {
        let body = miniz_oxide::deflate::compress_to_vec_zlib(&self.body, 6);
        if body.len() < self.body.len() { Self { body, ..self }.property(ZLIB, "1") } else { self }
    }

    /// Returns the message's `sysFlag` bits.
    pub(super) fn sys_flag(&self) -> i32 {
        let flag = |name, bits| if self.properties.contains_key(name) { bits } else { 0 };
        flag(ZLIB, sys_flag::COMPRESSED | sys_flag::ZLIB) | flag(HALF, sys_flag::TRANSACTION_PREPARED)
    }

    /// Delays delivery until `delay` after the broker receives the message. The precision is one millisecond, and the
    /// maximum is 3 days.
    #[must_use]
    pub fn delay(self, delay: Duration) -> Self {
        self.property("TIMER_DELAY_MS", delay.as_millis().to_string())
    }

    /// Delays delivery until the given time. If that time has passed, the message is delivered immediately.
    #[must_use]
    pub fn deliver_at(self, at: Unix) -> Self {
        self.property("TIMER_DELIVER_MS", at.0.to_string())
    }

    /// Delays delivery by one of the broker's delay levels, which are 1 to 18 by default. Takes precedence over
    /// [`Self::delay`] and [`Self::deliver_at`].
    #[must_use]
    pub fn delay_level(self, level: u8) -> Self {
        self.property(DELAY, level.to_string())
    }
}

/// RocketMQ's durability status of a stored message. A [`SendResult`] always has [`Self::SendOk`], because a send with
/// another status fails with that response code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendStatus {
    /// The message was stored with the durability that the broker is configured for.
    SendOk,
    /// The message was stored, but not flushed to disk in time.
    FlushDiskTimeout,
    /// The message was stored, but not replicated in time.
    FlushSlaveTimeout,
    /// The message was stored, but no slave was available to replicate it.
    SlaveNotAvailable,
}

impl SendStatus {
    /// Returns RocketMQ's name for the status, such as `SEND_OK`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::SendOk => "SEND_OK",
            Self::FlushDiskTimeout => "FLUSH_DISK_TIMEOUT",
            Self::FlushSlaveTimeout => "FLUSH_SLAVE_TIMEOUT",
            Self::SlaveNotAvailable => "SLAVE_NOT_AVAILABLE",
        }
    }
}

/// The result of a successful send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendResult {
    /// Always [`SendStatus::SendOk`].
    pub status: SendStatus,
    /// The message ID that this client generated (`UNIQ_KEY`).
    pub message_id: String,
    /// The broker-assigned ID, which encodes the broker's address and the commit log offset. Empty after a one-way
    /// send.
    pub offset_message_id: String,
    /// The queue that stores the message or, after a one-way send, the queue that it was sent to.
    pub queue: MessageQueue,
    /// The queue offset of the message. `None` after a one-way send.
    pub offset: Option<u64>,
}

/// A received message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The topic that the message was originally sent to. For a redelivered message this differs from `queue.topic`,
    /// which is the consumer group's retry topic.
    pub topic: Arc<str>,
    /// The queue that the message was read from.
    pub queue: MessageQueue,
    /// The offset of the message in `queue`.
    pub offset: u64,
    /// The physical offset of the message in the broker's commit log.
    pub position: LogPos,
    /// The producer-assigned ID (`UNIQ_KEY`), or the broker-assigned ID if there is none.
    pub message_id: String,
    /// The broker-assigned ID, which encodes the broker's address and the commit log offset.
    pub offset_message_id: String,
    /// The payload, or an error if it cannot be decompressed.
    pub body: Result<Vec<u8>, BodyError>,
    /// All properties, including `TAGS` and `KEYS`.
    pub properties: Properties,
    /// The application-defined integer that the producer set.
    pub flag: i32,
    /// The time at which the producer created the message.
    pub born: Unix,
    /// The time at which the broker stored the message.
    pub stored: Unix,
    /// The producer's address.
    pub born_host: SocketAddr,
    /// The broker's address.
    pub store_host: SocketAddr,
    /// The number of previous failed deliveries.
    pub reconsume_times: i32,
}

/// The properties of a received message. They are kept in wire format and parsed on demand, because most are never
/// read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Properties(pub(super) String);

impl Properties {
    /// Returns the value of a property.
    pub fn get(&self, name: &str) -> Option<&str> {
        properties::get(&self.0, name)
    }

    /// Iterates over the names and values in wire order. If a name occurs twice, the last value takes effect.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        properties::iter(&self.0)
    }

    /// Returns the wire format: `name 0x01 value 0x02`, repeated. The final 0x02 is optional, and an item with an empty
    /// name or value is ignored.
    pub fn text(&self) -> &str {
        &self.0
    }
}

impl Message {
    /// Returns the message's tag, if it has one.
    pub fn tag(&self) -> Option<&str> {
        self.properties.get(TAGS)
    }

    /// Returns the name of the lite topic that the message was sent to, if any.
    pub fn lite(&self) -> Option<&str> {
        self.properties.get(properties::LITE_TOPIC)
    }

    /// Returns the message's offset in its lite topic. It equals `offset` unless the message was read from the parent
    /// topic.
    pub fn lite_offset(&self) -> Option<u64> {
        lite_offset(self.properties.text())
    }

    /// Returns the subject (`sub`) of the token that the message was sent with. Only the broker can set it.
    pub fn subject(&self) -> Option<&str> {
        self.properties.get(properties::SUBJECT)
    }

    /// Returns the message's keys.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.properties.get(KEYS).into_iter().flat_map(|keys| keys.split_ascii_whitespace())
    }

    /// Returns the body as text, or `None` if it cannot be decompressed or is not UTF-8.
    pub fn text(&self) -> Option<&str> {
        self.body.as_ref().ok().and_then(|body| core::str::from_utf8(body).ok())
    }
}

/// Returns a message's offset in its lite topic, given its encoded properties.
pub(super) fn lite_offset(encoded: &str) -> Option<u64> {
    let mut queues = properties::get(encoded, properties::MULTI_DISPATCH)?.split(',');
    let index = queues.position(|queue| queue.starts_with("%LMQ%$"))?;
    let offset: i64 = properties::get(encoded, properties::MULTI_QUEUE_OFFSET)?.split(',').nth(index)?.parse().ok()?;
    u64::try_from(offset).ok()
}

/// The error for a message body that cannot be decompressed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BodyError {
    /// The cause of the error.
    pub why: BodyErrorKind,
    /// The body as the broker stored it.
    pub raw: Vec<u8>,
}

/// The reason a message body cannot be decompressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BodyErrorKind {
    /// The body is compressed with LZ4. The Rust client never returns this, because it decompresses such bodies.
    Lz4,
    /// The body is compressed with ZSTD. The Rust client never returns this either.
    Zstd,
    /// The compression type is not defined by the protocol.
    UnknownCompression,
    /// The body is not valid data of the algorithm that its flags name.
    Corrupt,
    /// The decompressed body exceeds the client's `max_decompressed` limit (SEC-9).
    TooLarge {
        /// The limit, in bytes.
        max: usize,
    },
}

impl fmt::Display for BodyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.why.fmt(f)
    }
}

impl fmt::Display for BodyErrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lz4 => f.write_str("the body uses unsupported LZ4 compression; configure the producer to use ZLIB"),
            Self::Zstd => f.write_str("the body uses unsupported ZSTD compression; configure the producer to use ZLIB"),
            Self::UnknownCompression => f.write_str("the body uses an unknown compression type"),
            Self::Corrupt => f.write_str(
                "cannot decompress the body: the producer flagged it as compressed, but the data is invalid",
            ),
            Self::TooLarge { max } => {
                write!(f, "the decompressed body exceeds {max} bytes; raise the client's max_decompressed to read it")
            }
        }
    }
}

impl core::error::Error for BodyError {}

/// A jump in a consumer's position, because the offset that it requested does not exist.
///
/// If `to` is greater than `from`, the messages in between expired before the consumer read them. If `to` is 0 in a
/// lite topic, the whole lite topic has expired, with any unread messages, and its next message may have any offset.
/// Otherwise the broker has lost the messages before the position, for example in a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Gap {
    /// The queue. For a lite topic, its `topic` is `%LMQ%$parent$name`.
    pub queue: MessageQueue,
    /// The offset that the consumer requested.
    pub from: u64,
    /// The offset at which the consumer continues.
    pub to: u64,
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { queue, from, to } = self;
        let cause = if to > from || *to == 0 && is_light(&queue.topic) { "has expired" } else { "is beyond the end" };
        write!(f, "offset {from} of {queue} {cause}, so messages may have been missed; continuing at offset {to}")
    }
}

// Property names that the client itself reads or writes.
pub(super) const TAGS: &str = "TAGS";
pub(super) const KEYS: &str = "KEYS";
pub(super) const UNIQ_KEY: &str = "UNIQ_KEY";
pub(super) const DELAY: &str = "DELAY";
pub(super) const WAIT: &str = "WAIT";
pub(super) const SHARDING_KEY: &str = "__SHARDINGKEY";
/// Prefix of internal properties that control how this client sends a message. They are never sent to the broker.
const INTERNAL_PREFIX: char = '\u{3}';
/// Internal property: the sharding key, from which the client selects the queue. The client sends it to the broker as
/// [`SHARDING_KEY`]. Setting [`SHARDING_KEY`] directly has no effect on queue selection.
pub(super) const SHARD_BY: &str = "\u{3}by";
/// Internal property: the deduplication key. A forwarded [`properties::DEDUP_KEY`] has no effect.
pub(super) const DEDUP: &str = "\u{3}dedup";
/// Internal property: marks a half message and names its producer group.
pub(super) const HALF: &str = "\u{3}half";
/// Internal property: the body is compressed with zlib.
pub(super) const ZLIB: &str = "\u{3}zlib";
/// Internal property: the message is a reply for the client named in `REPLY_TO_CLIENT`.
pub(super) const REPLY: &str = "\u{3}reply";
pub(super) const RETRY_TOPIC: &str = "RETRY_TOPIC";
pub(super) const ORIGIN_MESSAGE_ID: &str = "ORIGIN_MESSAGE_ID";
pub(super) const RECONSUME_TIME: &str = "RECONSUME_TIME";
pub(super) const MAX_RECONSUME_TIMES: &str = "MAX_RECONSUME_TIMES";
/// The property that tells the broker that a message is a half message.
pub(super) const TRAN_MSG: &str = "TRAN_MSG";
pub(super) const PGROUP: &str = "PGROUP";

/// Maximum length of the encoded properties, in bytes.
const MAX_PROPERTIES: usize = 32_767;

fn check_name(kind: &str, name: &str, max: usize) -> Result<(), ClientError> {
    if name.is_empty() {
        return Err(ClientError::usage(format!("the {kind} is empty; specify a name")));
    }
    if name.len() > max && name.chars().count() > max {
        return Err(ClientError::usage(format!(
            "the {kind} '{name}' is longer than {max} characters; use a shorter name"
        )));
    }
    if !has_only_name_chars(name) {
        let c = name.chars().find(|c| !is_name_char(*c)).unwrap_or_default();
        return Err(ClientError::usage(format!(
            "the {kind} '{name}' contains '{c}'; only letters, digits, '%', '|', '-' and '_' are allowed"
        )));
    }
    Ok(())
}

/// Validates a topic name.
pub(super) fn check_topic(topic: &str) -> Result<(), ClientError> {
    check_name("topic", topic, if topic.starts_with(RETRY_PREFIX) { 255 } else { 127 })
}

/// Validates a producer group or consumer group name.
pub(super) fn check_group(group: &str) -> Result<(), ClientError> {
    check_name("group", group, 120)?;
    if matches!(group, "DEFAULT_PRODUCER" | "DEFAULT_CONSUMER") {
        return Err(ClientError::usage(format!("the group '{group}' is reserved; choose another name")));
    }
    Ok(())
}

/// Validates the name of a lite topic.
pub(super) fn check_lite(name: &str) -> Result<(), ClientError> {
    if is_valid_lite_name(name) {
        return Ok(());
    }
    Err(ClientError::usage(format!("invalid lite topic '{name}': use 1 to 64 letters, digits, '-' and '_'")))
}

/// Validates a message before it is sent.
pub(super) fn check_message(message: &OutgoingMessage, max_size: usize) -> Result<(), ClientError> {
    check_topic(&message.topic)?;
    if BROKER_ONLY.contains(&message.topic.as_str()) {
        return Err(ClientError::usage(format!(
            "the topic '{}' is internal to the broker; send to another topic",
            message.topic
        )));
    }
    message.properties.get(properties::LITE_TOPIC).map_or(Ok(()), |name| check_lite(name))?;
    if message.properties.get(DEDUP).is_some_and(|key| !(1..=properties::MAX_DEDUP_KEY).contains(&key.len())) {
        return Err(ClientError::usage("invalid deduplication key: use 1 to 255 bytes"));
    }
    if message.body.is_empty() {
        return Err(ClientError::usage("the body is empty; a message needs at least one byte"));
    }
    if message.body.len() > max_size {
        return Err(ClientError::new(
            ErrorKind::TooLarge,
            format!(
                "the body is {} bytes, which exceeds the client's limit of {max_size} (maxMessageSize); send a smaller message",
                message.body.len()
            ),
        ));
    }
    for name in message.properties.keys() {
        if name.is_empty() {
            return Err(ClientError::usage("a property name is empty"));
        }
        if skylark_core::record::reserved::is_forbidden_property(name) {
            return Err(ClientError::usage(format!("the property '{name}' is reserved; use another name")));
        }
    }
    let texts = message.properties.iter().flat_map(|(name, value)| [name, value]);
    for text in texts.chain(&message.tag).chain(&message.keys) {
        // Without an early exit, the compiler checks many bytes at once.
        if text.bytes().fold(false, |found, byte| found | matches!(byte, 1 | 2)) {
            return Err(ClientError::usage(format!(
                "'{text}' contains U+0001 or U+0002, which are reserved as property separators"
            )));
        }
    }
    if message.tag.as_ref().is_some_and(|tag| tag.as_bytes().contains(&b'|') && find_tag_separator(tag).is_some()) {
        return Err(ClientError::usage("a message can have only one tag; '||' is valid only in subscriptions"));
    }
    if let Some(key) = message.keys.iter().find(|key| key.is_empty() || key.contains(char::is_whitespace)) {
        return Err(ClientError::usage(format!("invalid key '{key}': a key must not be empty or contain whitespace")));
    }
    Ok(())
}

/// Encodes a message's properties in wire format, including its unique ID.
pub(super) fn property_string(message: &OutgoingMessage, unique_key: &str) -> Result<String, ClientError> {
    let mut out = String::with_capacity(unique_key.len() + 64);
    write_properties(message, unique_key, &mut out).map(|()| out)
}

/// Like [`property_string`], but writes to `out`, which must be empty.
pub(super) fn write_properties(
    message: &OutgoingMessage,
    unique_key: &str,
    out: &mut String,
) -> Result<(), ClientError> {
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
    let sharding_key = message.properties.get(SHARD_BY);
    let is_handled = |name: &str| {
        matches!(name, WAIT | properties::DEDUP_KEY)
            || name.starts_with(INTERNAL_PREFIX)
            || name == SHARDING_KEY && sharding_key.is_some()
    };
    for (name, value) in message.properties.iter().filter(|(name, _)| !is_handled(name)) {
        put(name, value);
    }
    if let Some(sharding_key) = sharding_key {
        put(SHARDING_KEY, sharding_key);
    }
    put(properties::DEDUP_KEY, message.properties.get(DEDUP).map_or("", String::as_str));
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
                "the tag, keys and properties total {} bytes, which exceeds the limit of {MAX_PROPERTIES}; shorten them",
                out.len()
            ),
        ));
    }
    Ok(())
}

/// Parses a tag expression into its distinct tags. An empty result matches all messages.
pub(super) fn parse_tags(expression: &str) -> Vec<String> {
    if expression.trim() == "*" {
        return Vec::new();
    }
    let mut tags: Vec<String> = Vec::new();
    let mut rest = expression;
    while !rest.is_empty() {
        let end = find_tag_separator(rest);
        let tag = rest.get(..end.unwrap_or(rest.len())).unwrap_or_default().trim();
        if !tag.is_empty() && !tags.iter().any(|existing| existing == tag) {
            tags.push(tag.to_string());
        }
        rest = end.and_then(|end| rest.get(end + 2..)).unwrap_or_default();
    }
    tags
}

/// Returns the position of the first `||`. The standard library's substring search would add 2 KB to the wasm client.
fn find_tag_separator(text: &str) -> Option<usize> {
    text.as_bytes().windows(2).position(|pair| pair == b"||")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queues_sort_and_print_as_in_java() {
        let queue = |topic: &str, broker: &str, id| MessageQueue { topic: topic.into(), broker: broker.into(), id };
        let text = "MessageQueue [topic=OrderTopic, brokerName=broker-a, queueId=0]";
        assert_eq!(queue("OrderTopic", "broker-a", 0).to_java_string(), text);
        let sorted = [queue("A", "z", 9), queue("B", "a", 2), queue("B", "a", 10), queue("B", "b", 0)];
        assert!(sorted.is_sorted());
    }

    #[test]
    fn gap_to_zero_is_an_expiry_only_in_a_lite_topic() {
        for (topic, to, cause) in [("%LMQ%$T$a", 0, "has expired"), ("%LMQ%$T$a", 2, "beyond"), ("T", 0, "beyond")] {
            let gap = Gap { queue: MessageQueue { topic: topic.into(), broker: "a".into(), id: 0 }, from: 5, to };
            assert!(gap.to_string().contains(cause), "{gap}");
        }
    }
}
