//! The format of a *part*: an immutable file with consecutive records of one topic.
//!
//! ```text
//! length u32 | header | CRC u32   topic, range of store times, index length, and the runs
//! index | CRC u32                 an entry for each record, the record numbers of each run, and the key hashes
//! records                         as they were in the log
//! ```
//!
//! A *run* is a range of consecutive offsets in one queue. Numbers are LEB128, as in the light index. The header and the
//! index follow from the records, so a reader can replace them.

use core::ops::Range;

use skylark_core::backend::MAX_PART_BYTES;
pub use skylark_core::backend::PartId;
use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::record::{self, Record, properties};
use skylark_core::time::Unix;
use skylark_core::wire::light::LiteTopic;

use super::spans::Span;
use crate::chunks::{append_checksum, strip_checksum};
use crate::consume_queue::CqUnit;
use crate::index::keys;
use crate::light::block::{Fields, put_all, put_entries};
use crate::light::{LightEntry, memberships};
use crate::recovery::check::is_torn;

pub(super) const MAX_RECORDS: usize = 4096;

pub fn hash_topic(topic: &str) -> u32 {
    crc32fast::hash(topic.as_bytes())
}

/// Returns the name under which parts list an ordinary queue. A lite topic has the name of its light queue.
pub fn queue_name(topic: &str, queue_id: u32) -> String {
    format!("{topic}:{queue_id}")
}

/// Consecutive offsets of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    pub queue: String,
    pub offsets: Range<QueueOffset>,
    /// Whether the first record created its lite topic.
    pub is_first: bool,
    /// The start of the run in the index's slots. A header does not store it.
    pub slot: u32,
    pub last_at: LogPos,
    pub last_stored: Unix,
}

impl Run {
    /// Returns whether the queue is a lite topic, and not an ordinary queue.
    pub fn is_lite(&self) -> bool {
        !self.queue.contains(':')
    }

    /// Returns the form of the run that memory holds, given the number of its part.
    pub(super) fn span(&self, part: u64) -> Span {
        Span { first: self.offsets.start, count: (self.offsets.end - self.offsets.start) as u32, slot: self.slot, part }
    }

    pub(super) fn read(fields: &mut Fields<'_>, slot: u32, max_count: u32) -> Option<Self> {
        let queue = text(fields)?;
        let first = fields.offset()?;
        let offsets = first..first + fields.number().filter(|count| (1..=max_count.into()).contains(count))?;
        let is_first = fields.number()? == 1;
        let last_at = LogPos(fields.number()?);
        Some(Self { queue, offsets, is_first, slot, last_at, last_stored: time(fields)? })
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        let Range { start, end } = self.offsets;
        put_text(out, &self.queue);
        put_all(out, &[start, end - start, self.is_first.into(), self.last_at.0, self.last_stored.0 as u64]);
    }
}

/// The summary of a part, which a broker reads at startup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Header {
    /// A topic, or `parent/name` for a lite topic that is kept on its own.
    pub topic: String,
    pub oldest: Unix,
    pub newest: Unix,
    /// The bytes of the index. The records follow them.
    pub index: Range<usize>,
    pub runs: Vec<Run>,
    /// Whether the part is known not to match its checksums. This is not stored.
    pub is_corrupt: bool,
}

impl Header {
    /// Returns the length of the header, given the first bytes of a part.
    pub fn encoded_len(start: &[u8]) -> usize {
        start.first_chunk().map_or(0, |len| u32::from_be_bytes(*len).min(MAX_PART_BYTES) as usize + 4)
    }

    pub fn decode(start: &[u8]) -> Option<Self> {
        let len = Self::encoded_len(start);
        let fields = &mut Fields(strip_checksum(start.get(4..len)?)?);
        let topic = text(fields)?;
        let oldest = time(fields)?;
        let newest = time(fields)?;
        let index = len..len + fields.number()?.min(MAX_PART_BYTES.into()) as usize;
        let mut runs = Vec::new();
        let mut slot = 0;
        while !fields.0.is_empty() {
            let run = Run::read(fields, slot, MAX_RECORDS as u32)?;
            slot = slot.saturating_add(run.span(0).count);
            runs.push(run);
        }
        Some(Self { topic, oldest, newest, index, runs, is_corrupt: false })
    }

    /// Verifies a whole part, and returns its header even if it is corrupt. A part with neither a valid header nor a valid
    /// record belongs to no topic.
    pub fn recover(id: PartId, part: &[u8]) -> Self {
        if let Some(header) = Self::decode(part) {
            return Self { is_corrupt: !header.matches(id, part), ..header };
        }
        let rebuilt = rebuild(id, part).and_then(|(_, bytes)| Self::decode(&bytes));
        Self { is_corrupt: true, ..rebuilt.unwrap_or_default() }
    }

    /// Returns whether the index and the records of the part with this header match their checksums.
    fn matches(&self, id: PartId, part: &[u8]) -> bool {
        part.get(self.index.end..).map(crc32fast::hash) == Some(id.checksum)
            && part.get(self.index.clone()).and_then(strip_checksum).is_some()
    }
}

pub(super) fn text(fields: &mut Fields<'_>) -> Option<String> {
    let len = fields.number()? as usize;
    Some(str::from_utf8(fields.0.split_off(..len)?).ok()?.into())
}

pub(super) fn time(fields: &mut Fields<'_>) -> Option<Unix> {
    Some(Unix(fields.number()? as i64))
}

pub(super) fn put_text(out: &mut Vec<u8>, text: &str) {
    put_all(out, &[text.len() as u64]);
    out.extend_from_slice(text.as_bytes());
}

/// The decoded index of a part.
#[derive(Debug, Default)]
pub struct PartIndex {
    pub entries: Vec<LightEntry>,
    /// The offset of each record in the part.
    pub starts: Vec<u32>,
    /// The record numbers of all runs, in the order of the header.
    pub slots: Vec<u32>,
    /// Each key's hash and record number.
    pub keys: Vec<(u32, u32)>,
}

impl PartIndex {
    pub fn decode(bytes: &[u8], first_record: usize) -> Option<Self> {
        let mut fields = Fields(strip_checksum(bytes)?);
        let mut index = Self { entries: fields.entries((LogPos(0), Unix(0)))?, ..Self::default() };
        let mut next = first_record as u32;
        for entry in &index.entries {
            index.starts.push(next);
            next = next.checked_add(entry.unit.size).filter(|end| *end <= MAX_PART_BYTES)?;
        }
        for _ in 0..fields.number()? {
            index.slots.push(fields.number()? as u32);
        }
        while !fields.0.is_empty() {
            index.keys.push((fields.number()? as u32, fields.number()? as u32));
        }
        Some(index)
    }
}

/// Collects the records of a new part.
#[derive(Debug, Default)]
pub struct Builder {
    entries: Vec<LightEntry>,
    /// Each run with its record numbers, and the index of each queue's last run.
    runs: Vec<(Run, Vec<u64>)>,
    last_runs: OrdMap<String, usize>,
    keys: Vec<u8>,
    records: Vec<u8>,
}

impl Builder {
    /// Returns whether the part has reached the size for a log with segments of `segment` bytes.
    pub fn is_full(&self, segment: u64) -> bool {
        self.entries.len() == MAX_RECORDS || self.records.len() as u64 >= (segment / 64).clamp(256 << 10, 4 << 20)
    }

    /// Adds the next record of `topic`.
    pub fn add(&mut self, topic: &str, record: &Record<'_>) {
        if topic == record.topic {
            self.add_offset(queue_name(topic, record.queue_id as u32), record.queue_offset as u64, false, record);
        }
        for place in memberships(record.topic, &[record.properties]) {
            if LiteTopic::from_queue(place.name).is_some_and(|lite| lite.parent == record.topic) {
                self.add_offset(place.name.into(), place.offset, place.is_first, record);
            }
        }
        let mut found = Vec::new();
        keys::push(record, &mut found);
        for key in found {
            put_all(&mut self.keys, &[key.hash.into(), self.entries.len() as u64]);
        }
        let tags = record::tag_code(properties::get(record.properties, properties::TAGS));
        let unit = CqUnit { at: record.position, size: record.size() as u32, tags };
        self.entries.push(LightEntry { unit, stored: record.stored_at });
        self.records.extend_from_slice(record.bytes);
    }

    fn add_offset(&mut self, queue: String, offset: QueueOffset, is_first: bool, record: &Record<'_>) {
        let number = self.entries.len() as u64;
        let last_at = record.position;
        let last_stored = record.stored_at;
        match self.last_runs.get(&queue).map(|index| &mut self.runs[*index]) {
            Some((run, numbers)) if run.offsets.end == offset && !is_first => {
                run.offsets.end = offset.saturating_add(1);
                run.last_at = last_at;
                run.last_stored = last_stored;
                numbers.push(number);
            }
            _ => {
                self.last_runs.insert(queue.clone(), self.runs.len());
                let offsets = offset..offset.saturating_add(1);
                self.runs.push((Run { queue, offsets, is_first, slot: 0, last_at, last_stored }, [number].into()));
            }
        }
    }

    /// Encodes the part, unless it has no record.
    pub fn finish(self, topic: &str) -> Option<(PartId, Vec<u8>)> {
        let from = self.entries.first()?.unit.at;
        let to = self.entries.last()?.unit.end();
        let mut header = Vec::new();
        let mut index = Vec::new();
        put_entries(&mut index, (LogPos(0), Unix(0)), &self.entries);
        put_all(&mut index, &[self.runs.iter().map(|(_, numbers)| numbers.len() as u64).sum()]);
        self.runs.iter().for_each(|(_, numbers)| put_all(&mut index, numbers));
        index.extend_from_slice(&self.keys);
        let index = append_checksum(index);
        let times = || self.entries.iter().map(|entry| entry.stored.0);
        put_text(&mut header, topic);
        put_all(&mut header, &[times().min()? as u64, times().max()? as u64, index.len() as u64]);
        self.runs.iter().for_each(|(run, _)| run.write(&mut header));
        let header = append_checksum(header);
        let part = [&(header.len() as u32).to_be_bytes()[..], &header, &index, &self.records].concat();
        let checksum = crc32fast::hash(&self.records);
        Some((PartId { topic_hash: hash_topic(topic), from, to, len: part.len() as u32, checksum }, part))
    }
}

pub fn is_intact(id: PartId, bytes: &[u8]) -> bool {
    Header::decode(bytes).is_some_and(|header| header.matches(id, bytes))
}

/// Returns the record at the start of `bytes` if it is valid. The end of a truncated part reads as zeros, which can replace
/// a record's checksum together with its other properties.
pub(super) fn valid_record(bytes: &[u8]) -> Option<Record<'_>> {
    let (record, _) = Record::parse(bytes).ok()?;
    (!is_torn(record.properties) && record.verify().is_ok()).then_some(record)
}

/// Returns the part with only its records before the position `end`.
pub fn before(id: PartId, end: LogPos, bytes: Vec<u8>) -> Option<(PartId, Vec<u8>)> {
    if id.to <= end { Some((id, bytes)) } else { rebuild(PartId { to: end, ..id }, &bytes) }
}

/// Builds a part again from its valid records.
pub fn rebuild(id: PartId, mut bytes: &[u8]) -> Option<(PartId, Vec<u8>)> {
    let mut builder = Builder::default();
    let mut topic = None;
    let mut next = id.from;
    while !bytes.is_empty() {
        let Some(record) = valid_record(bytes).filter(|record| (next..id.to).contains(&record.position)) else {
            bytes = &bytes[1..];
            continue;
        };
        let topic: &String =
            topic.get_or_insert_with(|| match properties::get(record.properties, properties::LITE_TOPIC) {
                Some(name) if hash_topic(record.topic) != id.topic_hash => format!("{}/{name}", record.topic),
                _ => record.topic.into(),
            });
        builder.add(topic, &record);
        next = record.position.plus(1);
        bytes = &bytes[record.size()..];
    }
    builder.finish(&topic?)
}
