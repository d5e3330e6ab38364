//! Validates a producer's message and converts it into the form that the broker stores.

use alloc::collections::BTreeMap;

use bytes::Bytes;
use skylark_broker::view::Limits;
use skylark_core::prelude::*;
use skylark_core::record::compression::{self, CompressionError};
use skylark_core::record::{java_hash, properties};
use skylark_core::time::Unix;

use super::outbound::message_type;
use super::{BORN_HOST, PRIORITY, TRACE_CONTEXT, is_reserved};
use crate::placement::PLACEHOLDER_QUEUE;
use crate::proto::{Encoding, Message, MessageType, SystemProperties};
use crate::{Code, Status, validate};

const MAX_USER_PROPERTIES: usize = 128;
/// Maximum total size of the user properties, the tag, the keys and the trace context.
const MAX_PROPERTY_BYTES: usize = 16 << 10;
const MAX_MESSAGE_GROUP_BYTES: usize = 63;
/// Maximum length of a message id and of the producer's host name.
const MAX_ID_BYTES: usize = 255;
/// Maximum delay before the first check of a transaction.
const MAX_RECOVERY_MS: i64 = 3_600_000;

/// A valid message that is ready to be stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Draft {
    pub topic: String,
    pub id: String,
    pub kind: MessageType,
    /// The hash that selects the queue, for a message with a message group or a lite topic.
    pub shard: Option<i32>,
    pub priority: Option<i32>,
    pub born_at: Unix,
    /// The encoded properties.
    pub properties: String,
    /// The uncompressed body. Remoting consumers cannot read gzip, so a gzip body is not stored as it is.
    pub body: Bytes,
}

impl Draft {
    /// Validates `message` against the broker's `limits` at the time `now`.
    pub fn new(message: Message, limits: &Limits, now: Unix) -> Result<Self, Status> {
        validate::topic(message.topic.as_ref())?;
        let topic = message.topic.unwrap_or_default().name;
        let mut system = message.system_properties.unwrap_or_default();
        // Some clients send an empty string for a field that is not set.
        for text in [&mut system.tag, &mut system.message_group, &mut system.lite_topic, &mut system.trace_context] {
            text.take_if(|text| text.is_empty());
        }
        let is_placeholder = system.message_group.is_some() && system.queue_id >= PLACEHOLDER_QUEUE;
        let unavailable = "the broker of this message group has no master or Raft leader; retry later";
        require(!is_placeholder, Code::HaNotAvailable, unavailable)?;
        let body = plain_body(message.body, system.body_encoding(), limits.max_body)?;
        let is_transactional = system.message_type() == MessageType::Transaction;
        let mut text = String::with_capacity(check_size(&message.user_properties, &system)? + 160);
        write_identity(&mut text, &system)?;
        write_user_properties(&mut text, &message.user_properties)?;
        write_routing(&mut text, &system)?;
        if let Some(context) = &system.trace_context {
            require(is_printable(context), Code::BadRequest, "the trace context has a control character; remove it")?;
            write(&mut text, TRACE_CONTEXT, context);
        }
        if let Some(at) = system.delivery_timestamp {
            let conflict = "a transactional message cannot be delayed; remove its delivery timestamp";
            require(!is_transactional, Code::MessagePropertyConflictWithType, conflict)?;
            write_delivery_time(&mut text, at.into(), limits, now)?;
        }
        if is_transactional {
            write_transaction(&mut text, &topic, &system)?;
        }
        Ok(Self {
            topic,
            kind: message_type(&system, is_transactional, system.delivery_timestamp.is_some()),
            shard: system.message_group.as_deref().or(system.lite_topic.as_deref()).map(java_hash),
            priority: system.priority,
            born_at: system.born_timestamp.map_or(now, Into::into),
            id: system.message_id,
            properties: text,
            body,
        })
    }
}

fn plain_body(body: Bytes, encoding: Encoding, max: usize) -> Result<Bytes, Status> {
    let too_large = || {
        let message = format!("the message body exceeds {max} bytes; send a smaller body or raise maxMessageSize");
        Status::new(Code::MessageBodyTooLarge, message)
    };
    let body = match encoding {
        Encoding::Gzip if !body.is_empty() => match compression::gzip_or_zlib(&body, max) {
            Ok(plain) => plain.into(),
            Err(CompressionError::TooLarge) => return Err(too_large()),
            Err(CompressionError::Corrupt | CompressionError::Unsupported) => {
                let message = "the body encoding is GZIP, but the body is not valid gzip data; send it as IDENTITY";
                return Err(Status::new(Code::MessageCorrupted, message));
            }
        },
        _ => body,
    };
    require(!body.is_empty(), Code::MessageBodyEmpty, "the message body is empty; send at least one byte")?;
    if body.len() > max { Err(too_large()) } else { Ok(body) }
}

/// Checks the limits on properties, and returns their size.
fn check_size(user: &BTreeMap<String, String>, system: &SystemProperties) -> Result<usize, Status> {
    let texts = user.iter().flat_map(|(name, value)| [name, value]).chain(&system.tag).chain(&system.trace_context);
    let separators = system.keys.len().saturating_sub(1);
    let size = texts.chain(&system.keys).map(String::len).sum::<usize>() + separators;
    if user.len() <= MAX_USER_PROPERTIES && size <= MAX_PROPERTY_BYTES {
        return Ok(size);
    }
    let message = format!(
        "the message has {} user properties, and {size} bytes of properties, tag and keys; the limits are \
         {MAX_USER_PROPERTIES} and {MAX_PROPERTY_BYTES}, so move data into the body",
        user.len()
    );
    Err(Status::new(Code::MessagePropertiesTooLarge, message))
}

/// Writes the id, the tag, the keys and the producer's host.
fn write_identity(text: &mut String, system: &SystemProperties) -> Result<(), Status> {
    let id = &system.message_id;
    let is_valid = (1..=MAX_ID_BYTES).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_graphic());
    require(is_valid, Code::IllegalMessageId, "invalid message id; use 1 to 255 visible ASCII characters")?;
    write(text, properties::UNIQ_KEY, id);
    if let Some(tag) = &system.tag {
        let message = "invalid tag; use text that is not blank and has no | and no control characters";
        require(is_text(tag) && !tag.contains('|'), Code::IllegalMessageTag, message)?;
        write(text, properties::TAGS, tag);
    }
    let message = "invalid message key; use text that is not blank and has no control characters";
    require(system.keys.iter().all(|key| is_text(key)), Code::IllegalMessageKey, message)?;
    write(text, properties::KEYS, &system.keys.join(" "));
    let is_valid = system.born_host.len() <= MAX_ID_BYTES && is_printable(&system.born_host);
    require(is_valid, Code::BadRequest, "invalid born host; use at most 255 bytes and no control characters")?;
    write(text, BORN_HOST, &system.born_host);
    Ok(())
}

fn write_user_properties(text: &mut String, user: &BTreeMap<String, String>) -> Result<(), Status> {
    for (name, value) in user {
        let problem = if is_reserved(name) {
            "the name is reserved for the system; choose another name"
        } else if name.is_empty() || !is_printable(name) || !is_printable(value) {
            "the name is empty, or the name or value has a control character; encode such data first"
        } else {
            write(text, name, value);
            continue;
        };
        let message = format!("invalid user property [{}]: {problem}", name.escape_debug());
        return Err(Status::new(Code::IllegalMessagePropertyKey, message));
    }
    Ok(())
}

/// Writes the properties that select the queue.
fn write_routing(text: &mut String, system: &SystemProperties) -> Result<(), Status> {
    if let Some(group) = &system.message_group {
        let message = "invalid message group; use at most 63 bytes that are not blank and have no control characters";
        require(group.len() <= MAX_MESSAGE_GROUP_BYTES && is_text(group), Code::IllegalMessageGroup, message)?;
        write(text, properties::SHARDING_KEY, group);
    }
    if let Some(name) = &system.lite_topic {
        validate::lite_topic(name)?;
        write(text, properties::LITE_TOPIC, name);
    }
    if let Some(priority) = system.priority {
        require(priority >= 0, Code::BadRequest, "the priority is negative; use 0 or more")?;
        write(text, PRIORITY, &priority.to_string());
    }
    Ok(())
}

fn write_delivery_time(text: &mut String, at: Unix, limits: &Limits, now: Unix) -> Result<(), Status> {
    if at - now > limits.max_delay_ms {
        let max = limits.max_delay_ms / 1000;
        let message =
            format!("the delivery time is more than {max} s ahead; choose an earlier time or raise timerMaxDelaySec");
        return Err(Status::new(Code::IllegalDeliveryTime, message));
    }
    write(text, properties::TIMER_DELIVER_MS, &at.0.to_string());
    Ok(())
}

/// Marks a half message. gRPC producers have no group, so they register for checks under the topic's name.
fn write_transaction(text: &mut String, topic: &str, system: &SystemProperties) -> Result<(), Status> {
    write(text, properties::TRAN_MSG, "true");
    write(text, properties::PGROUP, topic);
    if let Some(delay) = system.orphaned_transaction_recovery_duration {
        let message = "invalid transaction recovery duration; use at most 1 hour";
        require((0..=MAX_RECOVERY_MS).contains(&delay.as_ms()), Code::BadRequest, message)?;
        write(text, properties::CHECK_IMMUNITY, &(delay.as_ms() / 1000).to_string());
    }
    Ok(())
}

/// Appends a property. The record format cannot represent an empty value, so such a property is omitted.
fn write(text: &mut String, name: &str, value: &str) {
    if !value.is_empty() {
        text.push_str(name);
        text.push(properties::ASSIGN);
        text.push_str(value);
        text.push(properties::SEPARATOR);
    }
}

/// Returns whether `text` has no control characters, two of which are the separators of encoded properties.
fn is_printable(text: &str) -> bool {
    !text.contains(char::is_control)
}

fn is_text(text: &str) -> bool {
    !text.trim().is_empty() && is_printable(text)
}

fn require(is_valid: bool, code: Code, message: &str) -> Result<(), Status> {
    if is_valid { Ok(()) } else { Err(Status::new(code, message)) }
}
