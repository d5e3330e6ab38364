//! The single-file archive format for exporting and importing a store. `skylark store export` and the browser broker
//! share it.
//!
//! ```text
//! header   "SKYSTORE" | version u32 | segment u64 | first u64 | end u64 | CRC u32
//! section  kind u8 | length u32 | payload | CRC u32
//!   1 table    name length u8, name ("config/topics.json"), file content
//!   2 log      position u64, consecutive complete records, optionally followed by a filler (8 bytes)
//!   3 entries  topic length u8, topic, queue u32, first offset u64, ConsumeQueue entries of 20 bytes
//!   4 light    position u64, blocks of a light index without entries (only in even versions)
//!   5 kept     name length u8, name, a part of the kept records (only from version 5)
//!   0 end      no payload
//! ```
//!
//! All integers are big-endian. `first` and `end` are the bounds of the log. Each CRC-32 covers everything from the
//! start of the file except the CRCs, so a missing, duplicated or reordered section is detected like a flipped bit. Log
//! sections are in ascending order, and a log range that no section covers was corrupt in the source store (STO-3).
//!
//! ConsumeQueue entries can be rebuilt from the log. They are required only for a queue whose newest messages retention
//! has deleted: its last entry is the only record of where that queue ends (ORD-1).
//!
//! The light sections serve the same purpose for light queues. Both kinds are either before all log sections or after them.
//!
//! This module does no I/O. [`Writer`] returns the bytes to write, and [`Reader`] accepts input in chunks of any size.
//! [`scan_range`] splits a log into ranges that are valid log sections.

use core::fmt;

use skylark_core::ids::LogPos;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::record::Record;
use skylark_core::wire::body::OffsetTable;

use super::consume_queue::{MAX_QUEUES, UNIT};
use super::kept::PartId;
use super::light::LightWrite;
use super::recovery::check::{Probe, probe};
use super::{Table, UnitRun, is_valid_topic};

/// The archive format version of a store without light queues.
pub const VERSION: u32 = 1;
/// The archive format version of a store that has had a light queue.
const LIGHT_VERSION: u32 = 2;
/// Added to either version if the archive has a catalog or runtime settings.
const CLUSTER_VERSIONS: u32 = 2;
/// Added to any version if the archive has kept records.
const KEPT_VERSIONS: u32 = 4;
/// The queue ID under which the table of deleted topics has the end of the log at a deletion.
pub const DELETION_POSITION_ID: i32 = -1;
/// Recommended size of a log section, in bytes.
pub const SECTION_SIZE: usize = 1 << 20;
/// Maximum size of a section that the reader accepts, in bytes. Larger than the largest record.
const MAX_SECTION_SIZE: usize = 64 << 20;
const MAGIC: [u8; 8] = *b"SKYSTORE";
const HEADER_LEN: usize = 40;

/// The archive header, which describes the exported log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ArchiveHeader {
    /// Size of a log segment, in bytes.
    pub segment: u64,
    /// The first retained log position, which is the start of a segment.
    pub first: LogPos,
    /// The end of the log.
    pub end: LogPos,
    /// Whether the store has had a light queue.
    pub light: bool,
    /// Whether the archive has kept records.
    pub kept: bool,
}

/// A section of an archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Section {
    /// The content of a table file. Only tables for which [`Table::is_archived`] is true may appear.
    Table(Table, Vec<u8>),
    /// Consecutive complete records within one segment.
    Log(LogPos, Vec<u8>),
    /// ConsumeQueue entries.
    Units(UnitRun),
    /// The next part of the light index; see [`super::light::LightQueues::export`].
    Light(LightWrite),
    Kept(PartId, Vec<u8>),
    /// Marks the end of a complete archive.
    End,
}

/// An error in an archive. The `Display` text has no subject, so the caller must put the file name before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ArchiveError {
    /// The file does not start with the archive magic.
    NotAnArchive,
    /// A newer release wrote the archive, in this format version.
    UnsupportedVersion(u32),
    /// The file is corrupt somewhere before this byte offset.
    Corrupt(u64),
    /// The file ends before its end section.
    Truncated,
    /// The checksums match, but the content violates the format.
    Invalid(&'static str),
}

impl fmt::Display for ArchiveError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let remedy = "copy or export it again";
        match self {
            Self::NotAnArchive => write!(f, "is not a store archive; use a file created by `skylark store export`"),
            Self::UnsupportedVersion(version) => {
                write!(
                    f,
                    "was exported by a newer Skylark version (archive format {version}); import it with that version"
                )
            }
            Self::Corrupt(at) => write!(f, "is corrupt (detected at byte {at}); {remedy}"),
            Self::Truncated => write!(f, "is truncated; {remedy}"),
            Self::Invalid(description) => write!(f, "contains {description}; {remedy}"),
        }
    }
}

impl core::error::Error for ArchiveError {}

/// Erases the bodies of deleted messages in the records that an archive is about to get (SEC-4).
#[derive(Debug, Default)]
pub struct Eraser {
    /// The end of the log at the deletion of each topic.
    deleted_at: OrdMap<String, i64>,
}

impl Eraser {
    /// Reads the deletions from the `tables` of the archive.
    pub fn new(tables: &[(Table, Vec<u8>)]) -> Self {
        let file = tables.iter().find(|(table, _)| *table == Table::DeletedTopics);
        let deleted = file.and_then(|(_, bytes)| OffsetTable::decode(bytes).ok()).unwrap_or_default();
        let ends = deleted.entries.into_iter().filter_map(|entry| {
            let (_, end) = entry.queues.into_iter().find(|(id, _)| *id == DELETION_POSITION_ID)?;
            Some((entry.topic, end))
        });
        Self { deleted_at: ends.collect() }
    }

    /// Returns the log section for the `records` at a position. Each record keeps its size and its properties, from which
    /// an import rebuilds the queues.
    pub fn log_section(&self, at: LogPos, mut records: &[u8]) -> Section {
        let was_deleted_after =
            |topic: &str, at: LogPos| self.deleted_at.get(topic).is_some_and(|end| (at.0 as i64) < *end);
        let mut bytes = Vec::with_capacity(records.len());
        while !self.deleted_at.is_empty()
            && let Ok((record, rest)) = Record::parse(records)
        {
            if record.is_deleted(&was_deleted_after) {
                bytes.extend(record.with_erased_body());
            } else {
                bytes.extend_from_slice(record.bytes);
            }
            records = rest;
        }
        bytes.extend_from_slice(records);
        Section::Log(at, bytes)
    }
}

/// Encodes an archive section by section.
#[derive(Debug)]
pub struct Writer(crc32fast::Hasher);

impl Writer {
    /// Starts an archive that will contain `tables`. Returns the writer and the encoded header.
    pub fn new(header: &ArchiveHeader, tables: &[(Table, Vec<u8>)]) -> (Self, Vec<u8>) {
        let mut out = Vec::with_capacity(HEADER_LEN);
        out.extend(MAGIC);
        let has_cluster_state = tables.iter().any(|(table, _)| matches!(table, Table::Catalog | Table::Settings));
        let version = if header.light { LIGHT_VERSION } else { VERSION } + if header.kept { KEPT_VERSIONS } else { 0 };
        out.extend((version + if has_cluster_state { CLUSTER_VERSIONS } else { 0 }).to_be_bytes());
        for word in [header.segment, header.first.0, header.end.0] {
            out.extend(word.to_be_bytes());
        }
        let mut writer = Self(crc32fast::Hasher::new());
        writer.append_checksum(&mut out);
        (writer, out)
    }

    /// Encodes a section. The last section of an archive must be [`Section::End`].
    pub fn section(&mut self, section: &Section) -> Vec<u8> {
        let mut out = alloc::vec![0; 5];
        match section {
            Section::Table(table, bytes) => {
                out[0] = 1;
                put_name(&mut out, table.name());
                out.extend(bytes);
            }
            Section::Log(at, bytes) => {
                out[0] = 2;
                out.extend(at.0.to_be_bytes());
                out.extend(bytes);
            }
            Section::Units(run) => {
                out[0] = 3;
                put_name(&mut out, &run.topic);
                out.extend(run.queue_id.to_be_bytes());
                out.extend(run.from.to_be_bytes());
                out.extend(&run.bytes);
            }
            Section::Light(write) => {
                out[0] = 4;
                out.extend(write.at.to_be_bytes());
                out.extend(&write.bytes);
            }
            Section::Kept(id, bytes) => {
                out[0] = 5;
                put_name(&mut out, &alloc::format!("{id}"));
                out.extend(bytes);
            }
            Section::End => {}
        }
        let length = (out.len() - 5) as u32;
        out[1..5].copy_from_slice(&length.to_be_bytes());
        self.append_checksum(&mut out);
        out
    }

    fn append_checksum(&mut self, out: &mut Vec<u8>) {
        self.0.update(out);
        out.extend(self.0.clone().finalize().to_be_bytes());
    }
}

/// Appends a length-prefixed name of at most 255 bytes.
fn put_name(out: &mut Vec<u8>, name: &str) {
    out.push(name.len() as u8);
    out.extend(name.as_bytes());
}

/// Decodes an archive incrementally.
///
/// ```text
/// loop { reader.push(next chunk); while let Some(section) = reader.next_section()? { .. } }
/// reader.finish()?
/// ```
///
/// Every returned section is valid and has passed its checksum. The archive as a whole is valid only if
/// [`finish`](Self::finish) succeeds, so do not commit imported data before that.
#[derive(Debug, Default)]
pub struct Reader {
    crc: crc32fast::Hasher,
    bytes: Vec<u8>,
    /// Number of bytes at the start of `bytes` that are already decoded.
    consumed: usize,
    /// File offset of the first byte of `bytes`.
    base_offset: u64,
    header: Option<ArchiveHeader>,
    /// The lowest position at which the next log section may start.
    next_log_pos: LogPos,
    /// The position at which the next light section must start.
    next_light_pos: u64,
    ended: bool,
}

impl Reader {
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends the next chunk of the file. Call [`next_section`](Self::next_section) between pushes to keep the buffer
    /// small.
    pub fn push(&mut self, bytes: &[u8]) {
        self.base_offset += self.consumed as u64;
        self.bytes.drain(..self.consumed);
        self.consumed = 0;
        self.bytes.extend_from_slice(bytes);
    }

    /// Returns the header, once [`next_section`](Self::next_section) has decoded it.
    pub fn header(&self) -> Option<ArchiveHeader> {
        self.header
    }

    /// Returns the next section, or `None` if more input is needed.
    pub fn next_section(&mut self) -> Result<Option<Section>, ArchiveError> {
        let header = match self.header {
            Some(header) => header,
            None => match self.read_header()? {
                Some(header) => *self.header.insert(header),
                None => return Ok(None),
            },
        };
        let bytes = &self.bytes[self.consumed..];
        if self.ended {
            return if bytes.is_empty() { Ok(None) } else { Err(self.corrupt_error()) };
        }
        let Some(length) = bytes.get(1..5).and_then(|b| b.first_chunk()) else { return Ok(None) };
        let length = u32::from_be_bytes(*length) as usize;
        if length > MAX_SECTION_SIZE {
            return Err(self.corrupt_error());
        }
        let Some(content) = self.take_verified(5 + length)? else { return Ok(None) };
        let section = decode_section(header, &mut self.next_log_pos, &self.bytes[content])?;
        if let Section::Light(write) = &section {
            if write.at != self.next_light_pos {
                return Err(ArchiveError::Invalid("out-of-order light index data"));
            }
            self.next_light_pos += write.bytes.len() as u64;
        }
        self.ended = section == Section::End;
        Ok(Some(section))
    }

    /// Checks, at the end of the input, that the archive was complete.
    pub fn finish(&self) -> Result<(), ArchiveError> {
        match self.ended && self.consumed == self.bytes.len() {
            true => Ok(()),
            false if self.header.is_none() && !MAGIC.starts_with(&self.bytes[..self.bytes.len().min(8)]) => {
                Err(ArchiveError::NotAnArchive)
            }
            false => Err(ArchiveError::Truncated),
        }
    }

    fn read_header(&mut self) -> Result<Option<ArchiveHeader>, ArchiveError> {
        let Some((magic, rest)) = self.bytes.split_first_chunk::<8>() else { return Ok(None) };
        if *magic != MAGIC {
            return Err(ArchiveError::NotAnArchive);
        }
        // Check the version first, because a newer format may have a longer header.
        let Some((version, rest)) = rest.split_first_chunk() else { return Ok(None) };
        let version = u32::from_be_bytes(*version);
        if version > LIGHT_VERSION + CLUSTER_VERSIONS + KEPT_VERSIONS {
            return Err(if version < 256 {
                ArchiveError::UnsupportedVersion(version)
            } else {
                ArchiveError::Corrupt(12)
            });
        }
        let word = |index: usize| rest.get(index * 8..)?.first_chunk().map(|b| u64::from_be_bytes(*b));
        let (Some(segment), Some(first), Some(end)) = (word(0), word(1), word(2)) else { return Ok(None) };
        if self.take_verified(HEADER_LEN - 4)?.is_none() {
            return Ok(None);
        }
        let valid_bounds = first <= end && end < 1 << 62 && first.checked_rem(segment) == Some(0);
        if !valid_bounds || version == 0 {
            return Err(ArchiveError::Invalid("invalid log bounds"));
        }
        self.next_log_pos = LogPos(first);
        Ok(Some(ArchiveHeader {
            segment,
            first: LogPos(first),
            end: LogPos(end),
            light: version.is_multiple_of(2),
            kept: version > KEPT_VERSIONS,
        }))
    }

    /// Consumes the next `len` bytes and the checksum after them. Returns their range in the buffer, or `None` if more
    /// input is needed.
    fn take_verified(&mut self, len: usize) -> Result<Option<core::ops::Range<usize>>, ArchiveError> {
        let range = self.consumed..self.consumed + len;
        let Some(checksum) = self.bytes.get(range.end..).and_then(|b| b.first_chunk()) else { return Ok(None) };
        self.crc.update(&self.bytes[range.clone()]);
        if self.crc.clone().finalize() != u32::from_be_bytes(*checksum) {
            self.consumed = range.end + 4;
            return Err(self.corrupt_error());
        }
        self.consumed = range.end + 4;
        Ok(Some(range))
    }

    fn corrupt_error(&self) -> ArchiveError {
        ArchiveError::Corrupt(self.base_offset + self.consumed as u64)
    }
}

fn decode_section(header: ArchiveHeader, next_log_pos: &mut LogPos, bytes: &[u8]) -> Result<Section, ArchiveError> {
    let content = &bytes[5..];
    let invalid = ArchiveError::Invalid("an invalid section");
    match bytes[0] {
        0 if content.is_empty() => Ok(Section::End),
        1 => {
            let (name, content) = take_name(content).ok_or(invalid)?;
            let table = Table::BROKER_TABLES.iter().find(|table| table.name() == name && table.is_archived());
            Ok(Section::Table(*table.ok_or(ArchiveError::Invalid("an unknown table"))?, content.to_vec()))
        }
        2 => {
            let (at, records) = content.split_first_chunk().ok_or(invalid)?;
            let at = LogPos(u64::from_be_bytes(*at));
            let in_order = at >= *next_log_pos && records.len() as u64 <= header.end.0.saturating_sub(at.0);
            let scanned = scan_range(records, at, header.segment, true);
            if !in_order
                || ![RangeScan::Records(records.len()), RangeScan::SegmentEnd(records.len())].contains(&scanned)
            {
                return Err(ArchiveError::Invalid("corrupt or out-of-order commit log data"));
            }
            *next_log_pos = at.plus(records.len() as u64);
            Ok(Section::Log(at, records.to_vec()))
        }
        3 => {
            let (topic, rest) = take_name(content).ok_or(invalid.clone())?;
            let (queue_id, rest) = rest.split_first_chunk().ok_or(invalid.clone())?;
            let (from, units) = rest.split_first_chunk().ok_or(invalid.clone())?;
            let queue_id = u32::from_be_bytes(*queue_id);
            let from = u64::from_be_bytes(*from);
            if !is_valid_topic(topic)
                || queue_id >= MAX_QUEUES
                || from > super::recovery::MAX_OFFSET
                || units.len() % UNIT != 0
            {
                return Err(invalid);
            }
            Ok(Section::Units(UnitRun {
                topic: String::from(topic),
                queue_id,
                from,
                bytes: units.to_vec(),
                checksums: Vec::new(),
            }))
        }
        4 if header.light => {
            let (at, bytes) = content.split_first_chunk().ok_or(invalid)?;
            Ok(Section::Light(LightWrite { at: u64::from_be_bytes(*at), bytes: bytes.to_vec(), delete_below: 0 }))
        }
        5 if header.kept => {
            let (name, bytes) = take_name(content).ok_or(invalid.clone())?;
            Ok(Section::Kept(
                PartId::parse(name).filter(|id| id.len as usize == bytes.len()).ok_or(invalid)?,
                bytes.to_vec(),
            ))
        }
        _ => Err(invalid),
    }
}

fn take_name(bytes: &[u8]) -> Option<(&str, &[u8])> {
    let (length, rest) = bytes.split_first()?;
    let (name, rest) = rest.split_at_checked(usize::from(*length))?;
    Some((core::str::from_utf8(name).ok()?, rest))
}

/// The result of [`scan_range`]. Each variant holds a length in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RangeScan {
    /// The input starts with valid records, whose total length is this many bytes.
    Records(usize),
    /// The range starts with valid records followed by a filler, the padding record that ends a segment. Holds their
    /// length up to the end of the filler's header. The log continues in the next segment.
    SegmentEnd(usize),
    /// At least this many leading bytes are invalid: no record starts among them.
    Invalid(usize),
    /// The input is too short to classify. Retry with at least this many bytes.
    NeedMore(usize),
}

/// Determines whether `bytes` starts with valid records, the end of a segment, or invalid data. `at` is the log
/// position of `bytes`. `last` means that no more bytes follow in this segment.
pub fn scan_range(bytes: &[u8], at: LogPos, segment: u64, last: bool) -> RangeScan {
    let rest = segment - at.0 % segment;
    let mut i = 0;
    while i < bytes.len() {
        match probe(&bytes[i..], at.plus(i as u64), rest.saturating_sub(i as u64)) {
            Probe::Record(record) => i += record.size(),
            Probe::Filler if bytes.len() - i >= 8 => return RangeScan::SegmentEnd(i + 8),
            Probe::NeedMore(need) if i == 0 && !last => return RangeScan::NeedMore(need),
            Probe::Filler | Probe::NeedMore(_) | Probe::Invalid => break,
        }
    }
    if i > 0 || bytes.is_empty() {
        return RangeScan::Records(i);
    }
    // Skip to the next possible record start. A record is smaller than 16 MiB, so its size field starts with a zero
    // byte, and the first byte of its magic (0xDA) follows 4 bytes later.
    let next = (1..bytes.len()).find(|i| bytes[*i] == 0 && bytes.get(i + 4).is_none_or(|magic| *magic == 0xDA));
    RangeScan::Invalid(next.unwrap_or(bytes.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conformance::sample;
    use skylark_core::record::FILLER_MAGIC;

    const HEADER: ArchiveHeader =
        ArchiveHeader { kept: false, segment: 64 << 10, first: LogPos(128 << 10), end: LogPos(1 << 20), light: false };

    fn sections() -> Vec<Section> {
        let first = sample(HEADER.first, "T", 0, 5, b"hello");
        let mut log = sample(HEADER.first.plus(first.len() as u64), "T", 0, 6, b"");
        let at = HEADER.first.plus((first.len() + log.len()) as u64);
        log = [first, log].concat();
        let rest = (HEADER.segment - at.0 % HEADER.segment) as u32;
        log.extend(rest.to_be_bytes());
        log.extend(FILLER_MAGIC.to_be_bytes());
        let next = LogPos(HEADER.first.0 + HEADER.segment);
        vec![
            Section::Table(Table::Topics, b"{}".to_vec()),
            Section::Log(HEADER.first, log),
            Section::Log(next, sample(next, "T", 0, 7, &[1; 3000])),
            Section::Units(UnitRun {
                topic: "T".into(),
                queue_id: 3,
                from: 9,
                bytes: vec![1; 2 * UNIT],
                checksums: vec![],
            }),
            Section::End,
        ]
    }

    fn file(sections: &[Section]) -> Vec<u8> {
        let (mut writer, mut file) = Writer::new(&HEADER, &[]);
        for section in sections {
            file.extend(writer.section(section));
        }
        file
    }

    fn read(file: &[u8], chunk: usize) -> Result<Vec<Section>, ArchiveError> {
        let mut reader = Reader::new();
        let mut sections = Vec::new();
        for chunk in file.chunks(chunk) {
            reader.push(chunk);
            while let Some(section) = reader.next_section()? {
                sections.push(section);
            }
        }
        reader.finish()?;
        assert_eq!(reader.header(), Some(HEADER));
        Ok(sections)
    }

    #[test]
    fn eraser_blanks_only_the_messages_before_a_deletion() {
        let mut log = Vec::new();
        let mut deleted_at = 0;
        for topic in ["T", "U", "T"] {
            deleted_at = log.len();
            log.extend(sample(LogPos(log.len() as u64), topic, 0, 0, b"secret"));
        }
        let table = format!(r#"{{"offsetTable":{{"T@":{{"{DELETION_POSITION_ID}":{deleted_at}}}}}}}"#);
        let eraser = Eraser::new(&[(Table::DeletedTopics, table.into_bytes())]);
        let Section::Log(_, erased) = eraser.log_section(LogPos(0), &log) else { panic!("another section") };
        let mut rest = &erased[..];
        for expected in [&[0; 6], b"secret", b"secret"] {
            let (record, next) = Record::parse(rest).expect("a record");
            assert!(record.body == expected && record.verify().is_ok());
            rest = next;
        }
        assert_eq!(erased.len(), log.len());
    }

    #[test]
    fn round_trips_with_any_chunk_size() {
        let file = file(&sections());
        for chunk in [1, 7, 39, 1000, 1 << 20] {
            assert_eq!(read(&file, chunk), Ok(sections()));
        }
    }

    #[test]
    fn truncated_or_corrupt_archive_is_rejected() {
        // This test covers guarantee STO-2.
        let file = file(&sections());
        for len in 0..file.len() {
            assert_eq!(read(&file[..len], 512), Err(ArchiveError::Truncated), "{len}");
        }
        for at in 0..file.len() {
            let mut bad = file.clone();
            bad[at] ^= 0x04;
            assert!(read(&bad, 512).is_err(), "byte {at}");
        }
        assert!(matches!(read(&[&file[..], b"x"].concat(), 512), Err(ArchiveError::Corrupt(_))));
        assert_eq!(read(b"PK", 512), Err(ArchiveError::NotAnArchive));
    }

    #[test]
    fn missing_duplicate_or_reordered_sections_are_rejected() {
        let (mut writer, mut file) = Writer::new(&HEADER, &[]);
        let parts: Vec<_> = sections().iter().map(|section| writer.section(section)).collect();
        for order in [&[0, 2, 3, 4][..], &[0, 0, 1, 2, 3, 4], &[1, 0, 2, 3, 4]] {
            file.truncate(HEADER_LEN);
            file.extend(order.iter().flat_map(|index| &parts[*index]));
            assert!(matches!(read(&file, 4096), Err(ArchiveError::Corrupt(_))), "{order:?}");
        }
    }

    #[test]
    fn invalid_content_with_valid_checksums_is_rejected() {
        // This test covers guarantee SEC-14.
        let run = |topic: &str, from| UnitRun {
            topic: topic.into(),
            queue_id: 0,
            from,
            bytes: vec![0; UNIT],
            checksums: vec![],
        };
        let record = sample(HEADER.first, "T", 0, 5, b"hello");
        for bad in [
            Section::Table(Table::Checkpoint, vec![]),
            Section::Log(LogPos(0), sample(LogPos(0), "T", 0, 5, b"below first")),
            Section::Log(HEADER.end, sample(HEADER.end, "T", 0, 5, b"above end")),
            Section::Log(HEADER.first.plus(1), record.clone()),
            Section::Log(HEADER.first, record[..record.len() - 1].to_vec()),
            Section::Units(run("../x", 0)),
            Section::Units(run("T", u64::MAX)),
            Section::Units(UnitRun { queue_id: u32::MAX, ..run("T", 0) }),
            Section::Units(UnitRun { bytes: vec![0; UNIT - 1], ..run("T", 0) }),
        ] {
            assert!(
                matches!(read(&file(&[bad.clone(), Section::End]), 4096), Err(ArchiveError::Invalid(_))),
                "{bad:?}"
            );
        }
        let twice = [Section::Log(HEADER.first, record.clone()), Section::Log(HEADER.first, record), Section::End];
        assert!(matches!(read(&file(&twice), 4096), Err(ArchiveError::Invalid(_))));
        for header in [
            ArchiveHeader { segment: 0, ..HEADER },
            ArchiveHeader { first: LogPos(5), ..HEADER },
            ArchiveHeader { end: LogPos(0), ..HEADER },
        ] {
            let mut reader = Reader::new();
            reader.push(&Writer::new(&header, &[]).1);
            assert!(matches!(reader.next_section(), Err(ArchiveError::Invalid(_))), "{header:?}");
        }
    }

    #[test]
    fn format_version_rises_only_with_new_content() {
        for (light, table, version) in [
            (false, Table::Topics, 1),
            (true, Table::Topics, 2),
            (false, Table::Catalog, 3),
            (true, Table::Settings, 4),
        ] {
            let header = ArchiveHeader { light, ..HEADER };
            let mut reader = Reader::default();
            let (_, bytes) = Writer::new(&header, &[(table, Vec::new())]);
            reader.push(&bytes);
            assert_eq!((bytes[11], reader.next_section(), reader.header()), (version, Ok(None), Some(header)));
        }
    }

    #[test]
    fn newer_format_version_is_reported() {
        // This test covers guarantee STO-7.
        let mut file = file(&sections());
        file[11] = 9;
        assert_eq!(read(&file, 4096), Err(ArchiveError::UnsupportedVersion(9)));
        file[9] ^= 4;
        assert_eq!(read(&file, 4096), Err(ArchiveError::Corrupt(12)));
    }
}
