//! Validates the record at a log position, for recovery and other log scans.
//!
//! A record must pass all its checksums and contain the position at which it was found. Stale bytes from an earlier end
//! of the log therefore cannot be mistaken for a record, as they can in Apache RocketMQ. Unlike
//! [`skylark_core::record::scan`], this module distinguishes a record that extends past the loaded bytes from one that is
//! actually truncated.

use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::record::decode::MIN_RECORD_BYTES;
use skylark_core::record::{FILLER_MAGIC, MAGIC_V1, MAGIC_V2, Record, sys_flag};

use super::MAX_OFFSET;
use crate::commit_log::FILLER_LEN;
use crate::consume_queue::MAX_QUEUES;
use crate::is_valid_topic;

/// Number of leading bytes that contain a record's size, magic and position.
const PREFIX_LEN: usize = 36;

/// The content of the log at a position.
#[derive(Debug, PartialEq, Eq)]
pub enum Probe<'a> {
    /// A valid record.
    Record(Record<'a>),
    /// The filler that ends a segment. The next record is at the start of the next segment.
    Filler,
    /// The input is too short to tell whether it holds a record. Retry with at least this many bytes.
    NeedMore(usize),
    /// Neither a valid record nor the padding at the end of a segment.
    Invalid,
}

/// A record's place in a ConsumeQueue (queue id and offset), or the reason why it has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueSlot {
    /// The record's queue id and queue offset.
    At(u32, QueueOffset),
    /// The record has no queue offset, because it is a prepared or rolled-back transaction message.
    Unqueued,
    /// The record has an invalid topic, queue id or offset. Also used for a record with the `INNER_BATCH` flag (several
    /// messages in one record), which is not supported.
    Invalid,
}

impl QueueSlot {
    /// Determines the queue id and offset at which `record` belongs, or that it belongs in no queue or is invalid.
    pub fn of(record: &Record<'_>) -> Self {
        let kind = record.sys_flag & sys_flag::TRANSACTION;
        if kind == sys_flag::TRANSACTION_PREPARED || kind == sys_flag::TRANSACTION_ROLLBACK {
            return Self::Unqueued;
        }
        let offset = u64::try_from(record.queue_offset).ok().filter(|offset| *offset < MAX_OFFSET);
        let queue_id = u32::try_from(record.queue_id).ok().filter(|id| *id < MAX_QUEUES);
        let batch = record.sys_flag & sys_flag::INNER_BATCH != 0;
        match (queue_id, offset) {
            (Some(queue_id), Some(offset)) if !batch && is_valid_topic(record.topic) => Self::At(queue_id, offset),
            _ => Self::Invalid,
        }
    }
}

/// Classifies the start of `bytes`, which were read from position `at`. `rest` is the number of bytes from `at` to the
/// end of the segment.
pub fn probe(bytes: &[u8], at: LogPos, rest: u64) -> Probe<'_> {
    match probe_unverified(bytes, at, rest) {
        Probe::Record(record) if record.verify().is_err() || is_torn(record.properties) => Probe::Invalid,
        other => other,
    }
}

/// Like [`probe`], but does not verify the record's checksums.
pub(crate) fn probe_unverified(bytes: &[u8], at: LogPos, rest: u64) -> Probe<'_> {
    let word = |from: usize| bytes.get(from..)?.first_chunk().map(|b| u32::from_be_bytes(*b));
    let (Some(size), Some(magic)) = (word(0), word(4)) else {
        return if rest >= FILLER_LEN { Probe::NeedMore(PREFIX_LEN.min(rest as usize)) } else { Probe::Invalid };
    };
    if magic == FILLER_MAGIC {
        return if u64::from(size) == rest { Probe::Filler } else { Probe::Invalid };
    }
    let possible = (MIN_RECORD_BYTES as u64..=rest.saturating_sub(FILLER_LEN)).contains(&u64::from(size));
    if (magic != MAGIC_V1 && magic != MAGIC_V2) || !possible {
        return Probe::Invalid;
    }
    match bytes.get(28..).and_then(|b| b.first_chunk()) {
        Some(position) if u64::from_be_bytes(*position) != at.0 => return Probe::Invalid,
        Some(_) if bytes.len() >= size as usize => {}
        _ => return Probe::NeedMore(size as usize),
    }
    match Record::parse(bytes) {
        Ok((record, _)) => Probe::Record(record),
        Err(_) => Probe::Invalid,
    }
}

/// Returns the first offset after 0 in `bytes` at which a record could start, or `bytes.len()` if there is none. A
/// record is smaller than 16 MiB, so its size field starts with a zero byte, and the first byte of its magic (0xDA)
/// follows 4 bytes later.
pub(crate) fn next_candidate(bytes: &[u8]) -> usize {
    let next = (1..bytes.len()).find(|i| bytes[*i] == 0 && bytes.get(i + 4).is_none_or(|magic| *magic == 0xDA));
    next.unwrap_or(bytes.len())
}

/// Returns whether a record was only partly written, so that its CRC property is missing. Unwritten bytes are zeros,
/// and valid properties never end in a zero byte.
pub(crate) fn is_torn(properties: &str) -> bool {
    properties.ends_with('\0')
}
