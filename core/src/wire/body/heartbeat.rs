//! The body of a client heartbeat (`HEART_BEAT`), as the Java and Go clients encode it.
//!
//! The decoder ignores `codeSet`, because Go and Java hash tags differently. The broker computes the codes from
//! `tagsSet`.

use super::object::{Value, members, named_value, read_object};
use super::try_push;
use crate::prelude::*;
use crate::wire::WireError;
use crate::wire::json::{self, Object, Reader};
use crate::wire::types::{ConsumerData, Heartbeat, ReadMode, Subscription};

/// Encodes a heartbeat body.
pub fn encode(heartbeat: &Heartbeat) -> Vec<u8> {
    let mut out = Vec::new();
    heartbeat.write(&mut out);
    out
}

/// Maximum size of a heartbeat body in bytes, enough for thousands of subscriptions. Small JSON members take many times
/// their encoded size in memory, so the limit is far below the frame limit (SEC-8).
pub const MAX_HEARTBEAT: usize = 1 << 20;

/// Decodes a heartbeat body. The caller fills in the language and version from the frame header.
pub fn decode(bytes: &[u8]) -> Result<Heartbeat, WireError> {
    if bytes.len() > MAX_HEARTBEAT {
        return Err(WireError::TooLong { item: "heartbeat", max: MAX_HEARTBEAT });
    }
    Heartbeat::read(&mut Reader::new(bytes))
}

members!(Heartbeat, Self::default(), {
    client_id = "clientID",
    consumers = "consumerDataSet",
    fingerprint = "heartbeatFingerprint",
    producers = "producerDataSet" [read = read_producers] [write = write_producers],
    without_sub = "withoutSub",
});

named_value!(ReadMode);

impl Value for ConsumerData {
    fn read(r: &mut Reader<'_>) -> Result<Self, WireError> {
        read_object!(r, Self::default(), {
            from = "consumeFromWhere",
            consume_type = "consumeType" [read = read_consume_type],
            group = "groupName",
            message_model = "messageModel" [read = read_message_model],
            read_mode = "readMode",
            subscriptions = "subscriptionDataSet",
        })
    }

    fn write(&self, out: &mut Vec<u8>) {
        json::object(out, |o| {
            o.str("consumeFromWhere", &self.from);
            o.str("consumeType", &self.consume_type);
            o.str("groupName", &self.group);
            o.str("messageModel", &self.message_model);
            if self.read_mode != ReadMode::Unknown {
                o.put("readMode", &self.read_mode);
            }
            o.put("subscriptionDataSet", &self.subscriptions);
            o.bool("unitMode", false);
        });
    }
}

impl Value for Subscription {
    fn read(r: &mut Reader<'_>) -> Result<Self, WireError> {
        read_object!(r, Self::default(), {
            expression_type = "expressionType",
            expression = "subString",
            version = "subVersion",
            tags = "tagsSet",
            topic = "topic",
        })
    }

    fn write(&self, out: &mut Vec<u8>) {
        json::object(out, |o| {
            o.bool("classFilterMode", false);
            o.list("codeSet", &self.tags, |out, tag| json::int(out, i64::from(crate::wire::id::java_hash(tag))));
            o.str("expressionType", if self.expression_type.is_empty() { "TAG" } else { &self.expression_type });
            o.str("subString", &self.expression);
            o.int("subVersion", self.version);
            o.strings("tagsSet", &self.tags);
            o.str("topic", &self.topic);
        });
    }
}

fn read_producers(r: &mut Reader<'_>) -> Result<Vec<String>, WireError> {
    let mut groups = Vec::new();
    r.list(|r| r.object(|r, key| if key == "groupName" { try_push(&mut groups, r.string()?) } else { r.skip() }))?;
    Ok(groups)
}

fn write_producers(o: &mut Object<'_>, key: &str, groups: &[String]) {
    o.list(key, groups, |out, group| json::object(out, |o| o.str("groupName", group)));
}

fn read_consume_type(r: &mut Reader<'_>) -> Result<String, WireError> {
    read_enum(r, &["CONSUME_ACTIVELY", "CONSUME_PASSIVELY", "CONSUME_POP"])
}

fn read_message_model(r: &mut Reader<'_>) -> Result<String, WireError> {
    read_enum(r, &["BROADCASTING", "CLUSTERING"])
}

/// Reads a Java enum value, given as a name or as an ordinal into `names`.
fn read_enum(r: &mut Reader<'_>, names: &[&str]) -> Result<String, WireError> {
    let text = r.text()?;
    let by_ordinal = text.parse::<usize>().ok().and_then(|n| names.get(n));
    Ok(by_ordinal.map_or_else(|| text.clone().into_owned(), |n| (*n).into()))
}
