//! Encodes a record in one pass, directly into the log's write batch.
//!
//! [`NewRecord::size`] validates the limits and returns the exact size, so that the caller can reserve a log position.
//! [`NewRecord::write`] then writes exactly that many bytes.

use core::net::SocketAddr;

use super::decode::{CRC_PROPERTY_LEN, MAGIC_V1, MAGIC_V2};
use super::properties::SEPARATOR;
use super::{MAX_BODY, MAX_PROPERTIES, MAX_TOPIC, Record, crc, sys_flag};
use crate::ids::{LogPos, QueueOffset};
use crate::prelude::*;
use crate::time::Unix;
use crate::wire::codes::Code;
use crate::wire::reply::Refusal;

/// Maximum number of bytes before the body, reached when both hosts have IPv6 addresses.
const MAX_HEADER_BYTES: usize = 112;

/// A message to encode as a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewRecord<'a> {
    /// The topic, at most [`MAX_TOPIC`] bytes.
    pub topic: &'a str,
    pub queue_id: i32,
    /// The message's offset in its queue.
    pub queue_offset: QueueOffset,
    /// An application-defined flag.
    pub flag: i32,
    /// Bits of [`sys_flag`]. [`NewRecord::write`] sets the address family bits.
    pub sys_flag: i32,
    /// The time at which the producer created the message.
    pub born_at: Unix,
    /// The producer's address as seen by the broker.
    pub born_host: SocketAddr,
    /// The time at which the broker stored the message.
    pub stored_at: Unix,
    /// The broker's address.
    pub store_host: SocketAddr,
    /// The number of failed delivery attempts.
    pub reconsume_times: i32,
    /// The physical offset of the half message that this record commits, or 0.
    pub prepared_offset: i64,
    /// The body, as the producer sent it.
    pub body: &'a [u8],
    /// The encoded properties. The caller must remove any `__CRC32#` property first, with `properties::without`.
    pub properties: &'a str,
    /// Additional encoded properties to append. Each must end with 0x02.
    pub extra: &'a str,
    /// Whether to end the record with a CRC over all its bytes.
    pub crc: bool,
}

impl<'a> NewRecord<'a> {
    /// Creates a copy of a stored message with different properties.
    pub fn from_record(record: &Record<'a>, properties: &'a str) -> Self {
        Self {
            topic: record.topic,
            queue_id: record.queue_id,
            queue_offset: record.queue_offset as QueueOffset,
            flag: record.flag,
            sys_flag: record.sys_flag,
            born_at: record.born_at,
            born_host: record.born_host,
            stored_at: record.stored_at,
            store_host: record.store_host,
            reconsume_times: record.reconsume_times,
            prepared_offset: 0,
            body: record.body,
            properties,
            extra: "",
            crc: true,
        }
    }

    /// Returns an empty record that the broker at `host` writes by itself.
    pub const fn internal(topic: &'a str, host: SocketAddr, now: Unix) -> Self {
        Self {
            topic,
            queue_id: 0,
            queue_offset: 0,
            flag: 0,
            sys_flag: 0,
            born_at: now,
            born_host: host,
            stored_at: now,
            store_host: host,
            reconsume_times: 0,
            prepared_offset: 0,
            body: &[],
            properties: "",
            extra: "",
            crc: true,
        }
    }
}

impl NewRecord<'_> {
    fn is_v2(&self) -> bool {
        self.topic.len() > 127
    }

    fn crc_len(&self) -> usize {
        if self.crc { CRC_PROPERTY_LEN } else { 0 }
    }

    /// Returns whether a 0x02 must be inserted between `properties` and the properties that follow.
    fn needs_separator(&self) -> bool {
        !self.properties.is_empty() && !self.properties.ends_with(SEPARATOR) && self.extra.len() + self.crc_len() > 0
    }

    fn properties_len(&self) -> usize {
        self.properties.len() + usize::from(self.needs_separator()) + self.extra.len() + self.crc_len()
    }

    /// Returns the encoded size in bytes, or an error if the body, topic or properties exceed their limits.
    #[cfg_attr(not(target_family = "wasm"), inline(always))]
    pub fn size(&self) -> Result<usize, Refusal> {
        let refuse = |remark| Err(Refusal::new(Code::MESSAGE_ILLEGAL, remark));
        if self.body.len() > MAX_BODY {
            return refuse(format!(
                "message body is too large: {} bytes, limit {MAX_BODY}; split it into smaller messages",
                self.body.len()
            ));
        }
        if self.topic.is_empty() || self.topic.len() > MAX_TOPIC {
            return refuse(format!("invalid topic name length: {} bytes, expected 1 to {MAX_TOPIC}", self.topic.len()));
        }
        let properties = self.properties_len();
        if properties > MAX_PROPERTIES {
            return refuse(format!(
                "message properties are too large: {properties} bytes including those added by the broker, limit {MAX_PROPERTIES}; send fewer or shorter properties"
            ));
        }
        Ok(self.len())
    }

    fn len(&self) -> usize {
        let hosts = host_len(&self.born_host) + host_len(&self.store_host);
        let topic = if self.is_v2() { 2 } else { 1 } + self.topic.len();
        68 + hosts + 4 + self.body.len() + topic + 2 + self.properties_len()
    }

    /// Appends the record to `out`, with `at` as its log position. The caller must first validate it with
    /// [`size`](Self::size).
    #[cfg_attr(not(target_family = "wasm"), inline(always))]
    pub fn write(&self, at: LogPos, out: &mut Vec<u8>) {
        let start = out.len();
        let mut flags = self.sys_flag & !(sys_flag::BORN_V6 | sys_flag::STORE_V6);
        flags |= if self.born_host.is_ipv6() { sys_flag::BORN_V6 } else { 0 };
        flags |= if self.store_host.is_ipv6() { sys_flag::STORE_V6 } else { 0 };
        // Grow `out` once and write the header fields in place, which avoids a capacity check per field.
        out.extend_from_slice(&[0; MAX_HEADER_BYTES]);
        let mut header = HeaderWriter(&mut out[start..start + MAX_HEADER_BYTES]);
        header.put((self.len() as u32).to_be_bytes());
        header.put(if self.is_v2() { MAGIC_V2 } else { MAGIC_V1 }.to_be_bytes());
        header.put(crc(self.body).to_be_bytes());
        header.put(self.queue_id.to_be_bytes());
        header.put(self.flag.to_be_bytes());
        header.put(self.queue_offset.to_be_bytes());
        header.put(at.0.to_be_bytes());
        header.put(flags.to_be_bytes());
        header.put(self.born_at.0.to_be_bytes());
        header.host(&self.born_host);
        header.put(self.stored_at.0.to_be_bytes());
        header.host(&self.store_host);
        header.put(self.reconsume_times.to_be_bytes());
        header.put(self.prepared_offset.to_be_bytes());
        header.put((self.body.len() as u32).to_be_bytes());
        let unused = header.0.len();
        out.truncate(start + MAX_HEADER_BYTES - unused);
        out.extend_from_slice(self.body);
        if self.is_v2() {
            out.extend_from_slice(&(self.topic.len() as u16).to_be_bytes());
        } else {
            out.push(self.topic.len() as u8);
        }
        out.extend_from_slice(self.topic.as_bytes());
        out.extend_from_slice(&(self.properties_len() as u16).to_be_bytes());
        out.extend_from_slice(self.properties.as_bytes());
        if self.needs_separator() {
            out.push(SEPARATOR as u8);
        }
        out.extend_from_slice(self.extra.as_bytes());
        if self.crc {
            let checksum = crc(out.get(start..).unwrap_or_default());
            out.extend_from_slice(&super::decode::crc_property(checksum));
        }
    }
}

fn host_len(host: &SocketAddr) -> usize {
    if host.is_ipv4() { 8 } else { 20 }
}

/// A cursor over the unwritten part of a record header.
struct HeaderWriter<'a>(&'a mut [u8]);

impl HeaderWriter<'_> {
    #[inline]
    fn put<const N: usize>(&mut self, bytes: [u8; N]) {
        let (field, rest) = core::mem::take(&mut self.0).split_at_mut(N);
        field.copy_from_slice(&bytes);
        self.0 = rest;
    }

    #[inline]
    fn host(&mut self, host: &SocketAddr) {
        match host {
            SocketAddr::V4(host) => self.put(host.ip().octets()),
            SocketAddr::V6(host) => self.put(host.ip().octets()),
        }
        self.put(u32::from(host.port()).to_be_bytes());
    }
}
