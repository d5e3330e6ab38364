//! Reads and validates commit log records, from a store directory or from the body of a pull response.
//!
//! Nothing in the input is trusted: the sizes, both checksums and the physical offset must all match.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::Path;

const V1: u32 = 0xDAA3_20A7;
const V2: u32 = 0xDAA3_20AB;
const FILLER: u32 = 0xCBD4_3194;
const CRC_PROPERTY: &str = "__CRC32#";
const CRC_PROPERTY_BYTES: usize = 20;

/// A stored message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub topic: String,
    pub queue: i32,
    /// Offset within the queue, in messages.
    pub offset: i64,
    /// Physical offset in the commit log, in bytes.
    pub position: i64,
    /// Message sys flags; bit 0: the body is compressed.
    pub sys_flag: i32,
    /// Application-defined flag, set by the producer.
    pub flag: i32,
    /// Creation time, in Unix ms.
    pub born: i64,
    /// The producer's address, as the IP in hex, a colon and the port.
    pub born_host: String,
    /// Store time, in Unix ms.
    pub stored: i64,
    /// The broker's address, in the same format as `born_host`.
    pub store_host: String,
    /// Number of redeliveries.
    pub reconsume_times: i32,
    /// Physical offset of the transaction's half message.
    pub prepared: i64,
    /// The body as stored.
    pub body: Vec<u8>,
    /// Properties, including `__CRC32#`.
    pub properties: BTreeMap<String, String>,
}

/// Reads big-endian integers and byte ranges. Returns `None` at the end of the input.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (head, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(head)
    }

    fn i32(&mut self) -> Option<i32> {
        Some(i32::from_be_bytes(self.take(4)?.try_into().ok()?))
    }

    fn i64(&mut self) -> Option<i64> {
        Some(i64::from_be_bytes(self.take(8)?.try_into().ok()?))
    }

    fn host(&mut self, v6: bool) -> Option<String> {
        let address = self.take(if v6 { 16 } else { 4 })?;
        let hex = address.iter().fold(String::new(), |hex, byte| hex + &format!("{byte:02x}"));
        Some(format!("{hex}:{}", self.i32()?))
    }

    fn text(&mut self, length: usize) -> Option<String> {
        String::from_utf8(self.take(length)?.to_vec()).ok()
    }
}

fn ends_with_crc(bytes: &[u8]) -> bool {
    let tail = bytes.get(bytes.len().saturating_sub(CRC_PROPERTY_BYTES)..).unwrap_or_default();
    tail.starts_with(CRC_PROPERTY.as_bytes())
}

fn crc(bytes: &[u8]) -> u32 {
    crc32fast::hash(bytes) & 0x7fff_ffff
}

impl Record {
    /// Parses and validates a record, which must end with a whole-record checksum.
    pub fn parse(bytes: &[u8]) -> Result<Self, String> {
        let record = Self::parse_crc_optional(bytes)?;
        if ends_with_crc(bytes) {
            return Ok(record);
        }
        Err("missing whole-record checksum".to_owned())
    }

    /// Like [`Self::parse`], but the whole-record checksum is optional, because Apache RocketMQ omits it by default.
    pub fn parse_crc_optional(bytes: &[u8]) -> Result<Self, String> {
        let mut reader = Reader(bytes);
        let record = Self::read_fields(&mut reader).ok_or("fields extend past the end of the record")??;
        if !reader.0.is_empty() {
            return Err(format!("{} trailing bytes", reader.0.len()));
        }
        // Verify the checksum property only if it is the last property. In any other position it is stale, because
        // Apache RocketMQ copied it from an earlier record of the same message.
        if !ends_with_crc(bytes) {
            return Ok(record);
        }
        // Read the checksum from the raw bytes. If the separator before the checksum is corrupt, the parsed properties
        // do not include the checksum.
        let tail = &bytes[bytes.len() - CRC_PROPERTY_BYTES + CRC_PROPERTY.len()..];
        let digits = tail.strip_prefix(b"\x01").and_then(|tail| tail.strip_suffix(b"\x02")).unwrap_or_default();
        let digits: String = digits.iter().rev().map(|&digit| char::from(digit)).collect();
        let expected: u64 = digits.parse().map_err(|_| "checksum is not a number")?;
        let actual = crc(&bytes[..bytes.len() - CRC_PROPERTY_BYTES]);
        if expected != u64::from(actual) {
            return Err(format!("checksum mismatch: stored {expected}, computed {actual}"));
        }
        Ok(record)
    }

    fn read_fields(reader: &mut Reader<'_>) -> Option<Result<Self, String>> {
        let _size = reader.i32()?;
        let magic = reader.i32()? as u32;
        let body_crc = reader.i32()? as u32;
        let queue = reader.i32()?;
        let flag = reader.i32()?;
        let offset = reader.i64()?;
        let position = reader.i64()?;
        let sys_flag = reader.i32()?;
        let born = reader.i64()?;
        let born_host = reader.host(sys_flag & 0x10 != 0)?;
        let stored = reader.i64()?;
        let store_host = reader.host(sys_flag & 0x20 != 0)?;
        let reconsume_times = reader.i32()?;
        let prepared = reader.i64()?;
        let body_length = reader.i32()?;
        let body = reader.take(usize::try_from(body_length).ok()?)?.to_vec();
        let topic_length = match magic {
            V1 => reader.take(1)?[0] as usize,
            V2 => u16::from_be_bytes(reader.take(2)?.try_into().ok()?) as usize,
            other => return Some(Err(format!("invalid magic number {other:#x}"))),
        };
        let topic = reader.text(topic_length)?;
        let properties_length = u16::from_be_bytes(reader.take(2)?.try_into().ok()?) as usize;
        let properties = reader.text(properties_length)?;
        if crc(&body) != body_crc {
            return Some(Err("body checksum mismatch".to_owned()));
        }
        let properties = properties.split('\u{2}').filter_map(|item| item.split_once('\u{1}'));
        let properties = properties.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        Some(Ok(Self {
            topic,
            queue,
            offset,
            position,
            sys_flag,
            flag,
            born,
            born_host,
            stored,
            store_host,
            reconsume_times,
            prepared,
            body,
            properties,
        }))
    }

    /// Returns a property's value, or `""` if it is not set.
    pub fn property(&self, name: &str) -> &str {
        self.properties.get(name).map_or("", String::as_str)
    }
}

/// Parses all records in the body of a pull response. Panics if a record is corrupt (STO-2). With `crc_optional`,
/// records may lack the whole-record checksum.
pub fn parse_records(mut body: &[u8], crc_optional: bool) -> Vec<Record> {
    let parse = if crc_optional { Record::parse_crc_optional } else { Record::parse };
    let mut records = Vec::new();
    while !body.is_empty() {
        let size = body.first_chunk().map_or(0, |size| u32::from_be_bytes(*size) as usize);
        assert!(
            size > 8 && size <= body.len(),
            "invalid record size {size} with {} bytes left in the pull response",
            body.len()
        );
        let (record, rest) = body.split_at(size);
        records.push(parse(record).unwrap_or_else(|error| panic!("the broker served a corrupt record: {error}")));
        body = rest;
    }
    records
}

/// Calls `visit` for every record in the commit log of `store`, in order, and returns the count. Panics if a record is
/// corrupt, has the wrong physical offset, or extends past the end of its segment.
pub fn scan_log(store: &Path, mut visit: impl FnMut(Record)) -> usize {
    let dir = store.join("commitlog");
    let entries = std::fs::read_dir(&dir).unwrap_or_else(|error| panic!("cannot read {}: {error}", dir.display()));
    let mut files: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
    files.sort();
    let mut count = 0;
    for path in files {
        let name = path.file_name().and_then(|name| name.to_str()).expect("segment name is UTF-8");
        let first: i64 = name.parse().unwrap_or_else(|_| panic!("{} is not a log segment", path.display()));
        let length = path.metadata().expect("segment metadata").len();
        let mut file = BufReader::with_capacity(1 << 16, File::open(&path).expect("open the segment"));
        let mut at = 0_u64;
        let mut bytes = Vec::new();
        while at + 8 <= length {
            bytes.resize(8, 0);
            file.read_exact(&mut bytes).expect("read the segment");
            let size = u64::from(u32::from_be_bytes(bytes[..4].try_into().expect("four bytes")));
            let magic = u32::from_be_bytes(bytes[4..].try_into().expect("four bytes"));
            if size == 0 || magic == FILLER {
                break;
            }
            let location = || format!("the record at {at} of {}", path.display());
            assert!(at + size <= length && (8..1 << 24).contains(&size), "{} has invalid size {size}", location());
            bytes.resize(size as usize, 0);
            file.read_exact(&mut bytes[8..]).expect("read the segment");
            let record = Record::parse(&bytes).unwrap_or_else(|error| panic!("{} is corrupt: {error}", location()));
            assert_eq!(record.position, first + at as i64, "{} has the wrong physical offset", location());
            visit(record);
            count += 1;
            at += size;
        }
    }
    count
}

/// Returns the used bytes of each commit log segment in `store`, by segment name: the records and the end-of-segment
/// marker.
pub fn read_segments(store: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut segments = BTreeMap::new();
    for entry in std::fs::read_dir(store.join("commitlog")).into_iter().flatten().flatten() {
        let mut bytes = std::fs::read(entry.path()).unwrap_or_default();
        let mut at = 0;
        while let Some(header) = bytes.get(at..at + 8) {
            let word =
                |from: usize| u32::from_be_bytes([header[from], header[from + 1], header[from + 2], header[from + 3]]);
            match (word(0) as usize, word(4)) {
                (0, _) => break,
                (_, FILLER) => {
                    at += 8;
                    break;
                }
                (size, _) => at += size,
            }
        }
        bytes.truncate(at);
        if at > 0 {
            segments.insert(entry.file_name().to_string_lossy().into_owned(), bytes);
        }
    }
    segments
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Vec<u8> {
        let body = b"hello".as_slice();
        let topic = "T";
        let properties = "TAGS\u{1}a\u{2}";
        let mut bytes = Vec::new();
        let size = 91 + body.len() + topic.len() + properties.len() + CRC_PROPERTY_BYTES;
        for word in [size as u32, V1, crc(body), 3, 0] {
            bytes.extend(word.to_be_bytes());
        }
        bytes.extend(7_i64.to_be_bytes());
        bytes.extend(4096_i64.to_be_bytes());
        bytes.extend([0; 48]);
        bytes.extend((body.len() as u32).to_be_bytes());
        bytes.extend(body);
        bytes.push(topic.len() as u8);
        bytes.extend(topic.as_bytes());
        bytes.extend(((properties.len() + CRC_PROPERTY_BYTES) as u16).to_be_bytes());
        bytes.extend(properties.as_bytes());
        let digits: String = crc(&bytes).to_string().chars().rev().collect();
        bytes.extend(format!("__CRC32#\u{1}{digits:0<10}\u{2}").as_bytes());
        assert_eq!(bytes.len(), size);
        bytes
    }

    #[test]
    fn parses_valid_record() {
        let record = Record::parse(&sample()).expect("valid record");
        assert_eq!((record.topic.as_str(), record.queue, record.offset, record.position), ("T", 3, 7, 4096));
        assert_eq!((record.body.as_slice(), record.property("TAGS")), (b"hello".as_slice(), "a"));
    }

    #[test]
    fn detects_any_flipped_bit_after_size_field() {
        let good = sample();
        for at in 4..good.len() {
            for bit in 0..8 {
                let mut bad = good.clone();
                bad[at] ^= 1 << bit;
                assert!(Record::parse(&bad).is_err(), "flipping bit {bit} of byte {at} was not detected");
            }
        }
    }
}
