//! Decodes V1 and V2 records, either singly ([`Record::parse`]) or while scanning a log ([`scan`]).
//!
//! | bytes | field |
//! |---|---|
//! | 4, 4, 4 | size, magic, body CRC |
//! | 4, 4, 8, 8, 4 | queue id, flag, queue offset, physical offset, sysFlag |
//! | 8, 8 or 20 | born time, born host |
//! | 8, 8 or 20 | store time, store host |
//! | 4, 8 | reconsume times, prepared transaction offset |
//! | 4 + n | body |
//! | 1 + n (V1) or 2 + n (V2) | topic |
//! | 2 + n | properties |
//!
//! All integers are big-endian. Parsing and checksum verification are separate steps, so that readers can skip
//! verification for data that was verified when it was loaded.

use core::fmt;
use core::net::{IpAddr, SocketAddr};

use super::raft_marker::{EntryMarker, RAFT_TOPIC};
use super::{crc, properties, sys_flag};
use crate::ids::LogPos;
use crate::time::Unix;
use crate::wire::decimal::{NINE_DIGITS, eight_digits};
use crate::wire::ha::HAS_REPLICATION;

/// Magic number of a record with a one-byte topic length.
pub const MAGIC_V1: u32 = 0xDAA3_20A7;
/// Magic number of a record with a two-byte topic length.
pub const MAGIC_V2: u32 = 0xDAA3_20AB;
/// Magic number of the filler that pads the end of a segment.
pub const FILLER_MAGIC: u32 = 0xCBD4_3194;
/// Minimum record size in bytes: IPv4 hosts and no body, topic or properties.
pub const MIN_RECORD_BYTES: usize = 91;
/// Size of the whole-record CRC property, which is the last property of a record.
pub(crate) const CRC_PROPERTY_LEN: usize = 20;
/// The byte range, within an encoded record, of the physical offset field.
pub const POSITION: core::ops::Range<usize> = 28..36;
const BODY_CRC: core::ops::Range<usize> = 8..12;
const CRC_NAME: &[u8; 9] = b"__CRC32#\x01";

/// A well-formed record that borrows from its encoded bytes. [`Record::verify`] checks its checksums.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// The complete encoded record.
    pub bytes: &'a [u8],
    /// The body CRC stored in the record.
    pub body_crc: u32,
    pub queue_id: i32,
    /// An application-defined flag.
    pub flag: i32,
    /// The message's offset in its queue.
    pub queue_offset: i64,
    /// The physical offset stored in the record.
    pub position: LogPos,
    /// Bits of [`sys_flag`].
    pub sys_flag: i32,
    /// The time at which the producer created the message.
    pub born_at: Unix,
    /// The producer's address.
    pub born_host: SocketAddr,
    /// The time at which the broker stored the message.
    pub stored_at: Unix,
    /// The broker's address.
    pub store_host: SocketAddr,
    /// The number of failed delivery attempts.
    pub reconsume_times: i32,
    /// The physical offset of the half message that this record commits, or 0.
    pub prepared_offset: i64,
    /// The body as stored, possibly compressed.
    pub body: &'a [u8],
    pub topic: &'a str,
    /// The encoded properties.
    pub properties: &'a str,
}

/// The reason that a record is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordError {
    /// The input ends before the record does.
    Truncated,
    /// The magic number is invalid.
    Magic,
    /// The field lengths do not add up to the record size, or a string is not valid UTF-8.
    Malformed,
    /// The body does not match its CRC.
    BodyCrc,
    /// The record does not match the CRC over all its bytes.
    RecordCrc,
    /// The physical offset stored in the record differs from the record's position in the log. This indicates stale
    /// data from before a truncation.
    Position,
}

impl fmt::Display for RecordError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Truncated => "the record is truncated",
            Self::Magic => "invalid record magic number",
            Self::Malformed => "the record is malformed",
            Self::BodyCrc => "body checksum mismatch",
            Self::RecordCrc => "record checksum mismatch",
            Self::Position => "the record's physical offset does not match its position in the log",
        })
    }
}

impl core::error::Error for RecordError {}

/// A cursor over a record's bytes.
struct Cursor<'a> {
    rest: &'a [u8],
}

impl<'a> Cursor<'a> {
    fn array<const N: usize>(&mut self) -> Result<[u8; N], RecordError> {
        let (bytes, rest) = self.rest.split_first_chunk::<N>().ok_or(RecordError::Malformed)?;
        self.rest = rest;
        Ok(*bytes)
    }

    fn i32(&mut self) -> Result<i32, RecordError> {
        self.array().map(i32::from_be_bytes)
    }

    fn i64(&mut self) -> Result<i64, RecordError> {
        self.array().map(i64::from_be_bytes)
    }

    fn take(&mut self, len: usize) -> Result<&'a [u8], RecordError> {
        let (bytes, rest) = self.rest.split_at_checked(len).ok_or(RecordError::Malformed)?;
        self.rest = rest;
        Ok(bytes)
    }

    fn text(&mut self, len: usize) -> Result<&'a str, RecordError> {
        core::str::from_utf8(self.take(len)?).map_err(|_| RecordError::Malformed)
    }

    fn host(&mut self, v6: bool) -> Result<SocketAddr, RecordError> {
        let ip = if v6 { IpAddr::from(self.array::<16>()?) } else { IpAddr::from(self.array::<4>()?) };
        let port = self.i32()?;
        // Java stores the port as an arbitrary int. An out-of-range value becomes 0.
        Ok(SocketAddr::new(ip, u16::try_from(port).unwrap_or(0)))
    }
}

impl<'a> Record<'a> {
    /// Returns the name that Apache RocketMQ's `MessageExt` gives to each field, and the field's length, in order.
    pub fn layout(&self) -> [(&'static str, usize); 20] {
        let host = |address: SocketAddr| if address.is_ipv6() { 20 } else { 8 };
        let is_v2 = self.bytes[4..].starts_with(&MAGIC_V2.to_be_bytes());
        [
            ("storeSize", 4),
            ("magicCode", 4),
            ("bodyCRC", 4),
            ("queueId", 4),
            ("flag", 4),
            ("queueOffset", 8),
            ("commitLogOffset", 8),
            ("sysFlag", 4),
            ("bornTimestamp", 8),
            ("bornHost", host(self.born_host)),
            ("storeTimestamp", 8),
            ("storeHost", host(self.store_host)),
            ("reconsumeTimes", 4),
            ("preparedTransactionOffset", 8),
            ("bodyLength", 4),
            ("body", self.body.len()),
            ("topicLength", 1 + usize::from(is_v2)),
            ("topic", self.topic.len()),
            ("propertiesLength", 2),
            ("properties", self.properties.len()),
        ]
    }

    /// Parses the record at the start of `bytes` without verifying checksums. Returns the record and the remaining
    /// bytes.
    pub fn parse(bytes: &'a [u8]) -> Result<(Self, &'a [u8]), RecordError> {
        let (size, _) = bytes.split_first_chunk::<4>().ok_or(RecordError::Truncated)?;
        let size = u32::from_be_bytes(*size) as usize;
        let magic = bytes.get(4..).and_then(|b| b.first_chunk::<4>()).map(|m| u32::from_be_bytes(*m));
        let v2 = match magic {
            Some(MAGIC_V1) => false,
            Some(MAGIC_V2) => true,
            Some(_) => return Err(RecordError::Magic),
            None => return Err(RecordError::Truncated),
        };
        if size < MIN_RECORD_BYTES {
            return Err(RecordError::Malformed);
        }
        let (bytes, after) = bytes.split_at_checked(size).ok_or(RecordError::Truncated)?;
        let mut c = Cursor { rest: bytes.get(8..).unwrap_or_default() };
        let body_crc = c.i32()? as u32;
        let queue_id = c.i32()?;
        let flag = c.i32()?;
        let queue_offset = c.i64()?;
        let position = c.i64()?;
        let sys_flag = c.i32()?;
        let born_at = Unix(c.i64()?);
        let born_host = c.host(sys_flag & sys_flag::BORN_V6 != 0)?;
        let stored_at = Unix(c.i64()?);
        let store_host = c.host(sys_flag & sys_flag::STORE_V6 != 0)?;
        let reconsume_times = c.i32()?;
        let prepared_offset = c.i64()?;
        // A negative length becomes a huge one, which fails the bounds check.
        let len = c.i32()? as u32 as usize;
        let body = c.take(len)?;
        let len = if v2 { i16::from_be_bytes(c.array()?) } else { i16::from(i8::from_be_bytes(c.array()?)) };
        let topic = c.text(usize::try_from(len).map_err(|_| RecordError::Malformed)?)?;
        let len = i16::from_be_bytes(c.array()?);
        let properties = c.text(usize::try_from(len).map_err(|_| RecordError::Malformed)?)?;
        let position = LogPos(u64::try_from(position).map_err(|_| RecordError::Malformed)?);
        if !c.rest.is_empty() {
            return Err(RecordError::Malformed);
        }
        let record = Self {
            bytes,
            body_crc,
            queue_id,
            flag,
            queue_offset,
            position,
            sys_flag,
            born_at,
            born_host,
            stored_at,
            store_host,
            reconsume_times,
            prepared_offset,
            body,
            topic,
            properties,
        };
        Ok((record, after))
    }

    /// Verifies the whole-record CRC if the record has one, and the body CRC otherwise.
    pub fn verify(&self) -> Result<(), RecordError> {
        if let Some((covered, tail)) = self.bytes.split_last_chunk::<CRC_PROPERTY_LEN>()
            && self.properties.len() >= CRC_PROPERTY_LEN
        {
            // The last property holds a CRC of the whole record, including the body and the body CRC. If that
            // property's name is corrupt, the record appears to have no such CRC. So compare the value even if the name
            // does not match: the correct CRC value under a wrong name means that the record is corrupt.
            let has_name = tail.starts_with(CRC_NAME);
            if has_name || tail[CRC_NAME.len()..CRC_PROPERTY_LEN - 1].iter().all(u8::is_ascii_digit) {
                let expected = crc_property(crc(covered));
                if *tail == expected {
                    return Ok(());
                }
                if has_name || tail[CRC_NAME.len()..] == expected[CRC_NAME.len()..] {
                    return Err(RecordError::RecordCrc);
                }
            }
        }
        if !self.body.is_empty() && self.body_crc != crc(self.body) {
            return Err(RecordError::BodyCrc);
        }
        Ok(())
    }

    /// Returns a copy of the record whose body is all zeros, with matching checksums.
    pub fn with_erased_body(&self) -> alloc::vec::Vec<u8> {
        let mut bytes = self.bytes.to_vec();
        let start = self.body.as_ptr().addr() - self.bytes.as_ptr().addr();
        let body = &mut bytes[start..start + self.body.len()];
        body.fill(0);
        let body_crc = crc(body);
        bytes[BODY_CRC].copy_from_slice(&body_crc.to_be_bytes());
        if let Some((covered, tail)) = bytes.split_last_chunk_mut::<CRC_PROPERTY_LEN>()
            && self.properties.len() >= CRC_PROPERTY_LEN
            && tail.starts_with(CRC_NAME)
        {
            *tail = crc_property(crc(covered));
        }
        bytes
    }

    /// Returns the record size in bytes.
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the tag code for the record's ConsumeQueue entry. This is the due time for a pending delay-level
    /// message, the term and payload kind for a Raft entry marker, and the tag hash otherwise.
    pub fn tag_code(&self, levels: &super::DelayLevels) -> i64 {
        if self.prepared_offset == super::delivery::START_MARKER {
            return super::delivery::START_TAG;
        }
        if HAS_REPLICATION && self.topic == RAFT_TOPIC {
            return EntryMarker::decode(self.body).map_or(0, |marker| marker.tag());
        }
        if self.topic == super::SCHEDULE_TOPIC
            && let Some(level) = properties::get(self.properties, properties::DELAY)
            && let Some(level @ 1..) = level.parse::<usize>().ok()
        {
            return self.stored_at.0.saturating_add(levels.delay(level));
        }
        super::tag_code(properties::get(self.properties, properties::TAGS))
    }

    /// Iterates over the properties in stored order.
    pub fn properties(&self) -> properties::Iter<'a> {
        properties::iter(self.properties)
    }
}

/// Reads the queue offset from an encoded record. Returns 0 if `bytes` is too short.
pub fn queue_offset(bytes: &[u8]) -> i64 {
    bytes.get(20..).and_then(|rest| rest.first_chunk()).map_or(0, |offset| i64::from_be_bytes(*offset))
}

/// Returns whether the response to a pull at offset 0 starts with bytes of another message. Apache RocketMQ 4 returns the
/// start of its oldest segment in place of the deleted record at position 0.
pub fn is_stray(bytes: &[u8], topic: &str, queue_id: i32) -> bool {
    let position = bytes.get(28..).and_then(|rest| rest.first_chunk()).map_or(0, |at| u64::from_be_bytes(*at));
    position > 0
        && position.is_multiple_of(1024)
        && !crate::wire::light::is_light(topic)
        && !Record::parse(bytes).is_ok_and(|(it, _)| (it.topic, it.queue_id, it.queue_offset) == (topic, queue_id, 0))
}

/// Returns whether the record header in `bytes` matches `at`, `queue_id` and `queue_offset`, and whether its size field
/// equals `bytes.len()`.
///
/// Used to check that a ConsumeQueue entry points to the right record. The record's checksums must already be verified.
pub fn header_matches(bytes: &[u8], at: LogPos, queue_id: u32, queue_offset: u64) -> bool {
    bytes.len() >= MIN_RECORD_BYTES
        && bytes[..4] == (bytes.len() as u32).to_be_bytes()
        && bytes[12..16] == queue_id.to_be_bytes()
        && bytes[20..28] == queue_offset.to_be_bytes()
        && bytes[28..36] == at.0.to_be_bytes()
}

/// Encodes the whole-record CRC property as ten decimal digits, least significant first.
pub(crate) fn crc_property(checksum: u32) -> [u8; CRC_PROPERTY_LEN] {
    let mut out = *b"__CRC32#\x010000000000\x02";
    let digits = &mut out[CRC_NAME.len()..];
    let high = (checksum / NINE_DIGITS) as u8;
    digits[..8].copy_from_slice(&eight_digits(checksum % NINE_DIGITS).to_be_bytes());
    digits[8] += high % 10;
    digits[9] += high / 10;
    out
}

/// The content found at a log position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanResult<'a> {
    /// A valid record.
    Record(Record<'a>),
    /// The filler at the end of a segment, with its length in bytes including its header.
    Filler(usize),
    /// Unwritten space: zeros or the end of the input.
    Empty,
    /// Data that is not a valid record.
    Corrupt(RecordError),
}

/// Reads the item at the start of `bytes`, which begin at log position `at` and extend to the end of the segment or of
/// the available data.
///
/// Checks the record's structure, checksums and stored position. A record or filler that extends beyond `bytes` is
/// reported as corrupt.
pub fn scan(bytes: &[u8], at: LogPos) -> ScanResult<'_> {
    let Some(header) = bytes.first_chunk::<8>() else {
        return if bytes.iter().all(|b| *b == 0) {
            ScanResult::Empty
        } else {
            ScanResult::Corrupt(RecordError::Truncated)
        };
    };
    if *header == [0; 8] {
        return ScanResult::Empty;
    }
    let word = |from: usize| u32::from_be_bytes([header[from], header[from + 1], header[from + 2], header[from + 3]]);
    if word(4) == FILLER_MAGIC {
        return match word(0) as usize {
            len if len >= 8 && len <= bytes.len() => ScanResult::Filler(len),
            _ => ScanResult::Corrupt(RecordError::Malformed),
        };
    }
    match Record::parse(bytes) {
        Err(error) => ScanResult::Corrupt(error),
        Ok((record, _)) if record.position != at => ScanResult::Corrupt(RecordError::Position),
        Ok((record, _)) => match record.verify() {
            Ok(()) => ScanResult::Record(record),
            Err(error) => ScanResult::Corrupt(error),
        },
    }
}
