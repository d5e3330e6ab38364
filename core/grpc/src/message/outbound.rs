//! Converts a stored record into the message that a consumer or a transaction checker receives.

use alloc::collections::BTreeMap;

use bytes::Bytes;
use md5::{Digest as _, Md5};
use skylark_core::prelude::*;
use skylark_core::record::compression::{self, CompressionError};
use skylark_core::record::delay::TimerDeadline;
use skylark_core::record::{Record, offset_id, properties, sys_flag};
use skylark_core::time::Unix;

use super::{BODY_ERROR, BORN_HOST, PRIORITY, TRACE_CONTEXT, is_reserved};
use crate::proto::{DeadLetterQueue, Digest, DigestType, Encoding, Message, MessageType, Resource, SystemProperties};
use crate::validate::{DLQ_PREFIX, RETRY_PREFIX};

/// Maximum size of a decompressed body. It does not depend on `maxMessageSize`, which limits the compressed size.
pub const MAX_DECOMPRESSED_BYTES: usize = 16 << 20;

/// Converts a record. The caller adds what depends on the delivery, such as the receipt handle.
///
/// A compressed body is decompressed, up to [`MAX_DECOMPRESSED_BYTES`]. If that fails, the message has the stored
/// bytes, the user property `__BODY_ERROR`, and a digest that cannot match. Clients then treat this one message as
/// corrupt instead of failing the whole response.
pub fn from_record(record: &Record<'_>) -> Message {
    let mut system = SystemProperties {
        body_encoding: Encoding::Identity.into(),
        born_timestamp: Some(record.born_at.into()),
        store_timestamp: Some(record.stored_at.into()),
        store_host: record.store_host.to_string(),
        queue_id: record.queue_id,
        queue_offset: Some(record.queue_offset),
        delivery_attempt: Some(record.reconsume_times.max(0).saturating_add(1)),
        ..SystemProperties::default()
    };
    let mut user_properties = BTreeMap::new();
    let mut origin_topic = None;
    let mut is_transactional = false;
    let mut is_delayed = false;
    for (name, value) in record.properties() {
        let time = || value.parse().ok().map(|ms| Unix(ms).into());
        match name {
            properties::UNIQ_KEY => system.message_id = value.into(),
            properties::TAGS => system.tag = Some(value.into()),
            properties::KEYS => system.keys = value.split(' ').filter(|key| !key.is_empty()).map(Into::into).collect(),
            properties::SHARDING_KEY => system.message_group = Some(value.into()),
            properties::LITE_TOPIC => system.lite_topic = Some(value.into()),
            properties::TRAN_MSG => is_transactional = value.eq_ignore_ascii_case("true"),
            properties::RETRY_TOPIC | "DLQ_ORIGIN_TOPIC" => origin_topic = Some(value),
            properties::TIMER_DELIVER_MS => {
                is_delayed = true;
                system.delivery_timestamp = time();
            }
            properties::TIMER_DELAY_SEC | properties::TIMER_DELAY_MS => is_delayed = true,
            // A remoting retry has a delay level that the producer did not set.
            properties::DELAY => is_delayed |= record.reconsume_times == 0 && value.parse().is_ok_and(|n: i32| n > 0),
            PRIORITY => system.priority = value.parse().ok(),
            BORN_HOST => system.born_host = value.into(),
            "BORN_TIMESTAMP" => system.born_timestamp = time().or(system.born_timestamp),
            properties::MULTI_DISPATCH => {}
            _ if is_reserved(name) => {}
            _ => {
                if name == TRACE_CONTEXT {
                    system.trace_context = Some(value.into());
                }
                user_properties.insert(name.into(), value.into());
            }
        }
    }
    if system.message_id.is_empty() {
        system.message_id = offset_id(&record.store_host, record.position);
    }
    if system.born_host.is_empty() {
        system.born_host = record.born_host.ip().to_string();
    }
    if is_delayed && system.delivery_timestamp.is_none() {
        system.delivery_timestamp = TimerDeadline::from_properties(record.properties).map(|due| Unix(due.at).into());
    }
    if record.topic.starts_with(DLQ_PREFIX) {
        let message_id = || system.message_id.clone();
        system.dead_letter_queue =
            origin_topic.map(|topic| DeadLetterQueue { topic: topic.into(), message_id: message_id() });
    }
    system.message_type = message_type(&system, is_transactional, is_delayed).into();
    let (body, checksum) = match plain_body(record) {
        Ok(body) => (body.clone(), md5_hex(&body)),
        Err(reason) => {
            user_properties.insert(BODY_ERROR.into(), reason);
            (Bytes::copy_from_slice(record.body), "0".repeat(32))
        }
    };
    // MD5 is the only digest that all clients format alike.
    system.body_digest = Some(Digest { kind: DigestType::Md5.into(), checksum });
    let topic = origin_topic.filter(|_| record.topic.starts_with(RETRY_PREFIX)).unwrap_or(record.topic);
    Message { topic: Some(Resource::named(topic)), user_properties, system_properties: Some(system), body }
}

/// Classifies a message by the first feature that it has, in the order that Apache's proxy uses.
pub(super) fn message_type(system: &SystemProperties, is_transactional: bool, is_delayed: bool) -> MessageType {
    if is_transactional {
        MessageType::Transaction
    } else if is_delayed {
        MessageType::Delay
    } else if system.message_group.is_some() {
        MessageType::Fifo
    } else if system.priority.is_some() {
        MessageType::Priority
    } else if system.lite_topic.is_some() {
        MessageType::Lite
    } else {
        MessageType::Normal
    }
}

fn plain_body(record: &Record<'_>) -> Result<Bytes, String> {
    if record.sys_flag & sys_flag::COMPRESSED == 0 {
        return Ok(Bytes::copy_from_slice(record.body));
    }
    compression::decompress(record.sys_flag, record.body, MAX_DECOMPRESSED_BYTES).map(Bytes::from).map_err(|error| {
        match error {
            CompressionError::Corrupt | CompressionError::Unsupported => {
                "the body is marked as compressed, but it is corrupt or has an unknown format".into()
            }
            CompressionError::TooLarge => {
                format!("the body decompresses to more than {MAX_DECOMPRESSED_BYTES} bytes; send smaller bodies")
            }
        }
    })
}

/// Returns the MD5 digest in uppercase hexadecimal, which is the form that clients compare.
pub(crate) fn md5_hex(body: &[u8]) -> String {
    format!("{:032X}", u128::from_be_bytes(Md5::digest(body).into()))
}
