//! The body of a broker registration (`REGISTER_BROKER`): either JSON or a zlib stream of length-prefixed chunks.
//!
//! The format is detected from the first byte, because 5.x brokers send `compressed=false` in the header in both cases.
//! The decompressed size is limited (SEC-9).

use super::object::{Value, encode_object, read_sorted};
use super::topics::write_table;
use super::{TopicConfigTable, try_push};
use crate::prelude::*;
use crate::wire::WireError;
use crate::wire::json::Reader;
use crate::wire::types::{DataVersion, RegisterBroker, TopicConfig};

/// Maximum decompressed size of a registration, in bytes.
pub const MAX_INFLATED: usize = 16 << 20;

/// Encodes a registration body as JSON.
pub fn encode(broker: &RegisterBroker) -> Vec<u8> {
    encode_object(|o| {
        o.list("filterServerList", [(); 0], |_, ()| {});
        o.object("topicConfigSerializeWrapper", |o| write_table(&broker.version, &broker.topics, o));
    })
}

/// Decodes the body of a broker registration, which is either JSON or compressed.
///
/// Some broker versions append static topic mappings to a compressed body. Pass `true` for `mappings` in that case, so
/// that the decoder skips them.
pub fn decode(bytes: &[u8], mappings: bool) -> Result<TopicConfigTable, WireError> {
    if bytes.is_empty() {
        return Ok(TopicConfigTable::default());
    }
    if bytes.iter().find(|b| !b.is_ascii_whitespace()) != Some(&b'{') {
        let inflated = miniz_oxide::inflate::decompress_to_vec_zlib_with_limit(bytes, MAX_INFLATED).map_err(|_| {
            WireError::Malformed {
                item: "broker registration body (neither JSON nor valid zlib data within the size limit)",
                at: 0,
            }
        })?;
        return decode_inflated(&inflated, mappings);
    }
    let mut table = TopicConfigTable::default();
    Reader::new(bytes).object(|r, key| match &*key {
        "topicConfigSerializeWrapper" => r.object(|r, key| table.read_member(r, &key)),
        // Old RocketMQ versions (`MQVersion` ordinal below 37) send the topic table's fields at the top level, without
        // `topicConfigSerializeWrapper`.
        _ => table.read_member(r, &key),
    })?;
    Ok(table)
}

struct LengthPrefixedReader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> LengthPrefixedReader<'a> {
    fn count(&mut self) -> Result<usize, WireError> {
        let rest = self.bytes.get(self.at..).unwrap_or_default();
        let Some(prefix) = rest.first_chunk::<4>() else { return Err(self.malformed()) };
        self.at += 4;
        Ok(u32::from_be_bytes(*prefix) as usize)
    }

    fn chunk(&mut self) -> Result<&'a [u8], WireError> {
        let len = self.count()?;
        let rest = self.bytes.get(self.at..).unwrap_or_default();
        let Some(chunk) = rest.get(..len) else { return Err(self.malformed()) };
        self.at += len;
        Ok(chunk)
    }

    fn malformed(&self) -> WireError {
        WireError::Malformed { item: "decompressed registration", at: self.at }
    }
}

fn decode_inflated(bytes: &[u8], mappings: bool) -> Result<TopicConfigTable, WireError> {
    let mut reader = LengthPrefixedReader { bytes, at: 0 };
    let version = DataVersion::read(&mut Reader::new(reader.chunk()?))?;
    let mut topics = Vec::new();
    for _ in 0..reader.count()? {
        let chunk = reader.chunk()?;
        let topic = core::str::from_utf8(chunk).ok().and_then(parse_topic).ok_or_else(|| reader.malformed())?;
        try_push(&mut topics, topic)?;
    }
    reader.chunk()?; // Skip the list of filter servers.
    if mappings && reader.at < bytes.len() {
        for _ in 0..reader.count()? {
            reader.chunk()?;
        }
    }
    Ok(TopicConfigTable { version, topics })
}

/// Parses the space-separated form `name read write perm filterType attributes`. Version 4.9 brokers omit the
/// attributes.
fn parse_topic(text: &str) -> Option<TopicConfig> {
    let mut tokens = text.splitn(6, ' ');
    let mut next = || tokens.next();
    let name = next()?.to_owned();
    let read_queues = next()?.parse().ok()?;
    let write_queues = next()?.parse().ok()?;
    let perm = next()?.parse().ok()?;
    let filter_type = next()?.to_owned();
    let attributes = next().map_or(Ok(Vec::new()), |json| read_sorted(&mut Reader::new(json.as_bytes()))).ok()?;
    Some(TopicConfig { name, read_queues, write_queues, perm, sys_flag: 0, order: false, filter_type, attributes })
}
