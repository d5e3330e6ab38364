//! The marker record that closes a Raft log entry.
//!
//! A Raft group uses an ordinary CommitLog. One Raft entry consists of the records that the leader appends in one
//! batch, followed by a marker record. Any tool that reads a broker's store can therefore read this log, and one flush
//! makes both the messages and the Raft entry durable. The ConsumeQueue of [`RAFT_TOPIC`] maps each Raft index to the
//! log position of its marker. See [`index`].

use crate::ids::{LogPos, QueueOffset};
use crate::prelude::*;

/// The topic whose queue 0 holds the entry markers: the records that end each Raft entry in the CommitLog.
pub const RAFT_TOPIC: &str = "rmq_sys_RAFT";

/// Size in bytes of the fixed fields that precede the payload in an encoded `EntryMarker`.
const HEADER_BYTES: usize = 17;

/// The data that a Raft entry carries in addition to messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EntryPayload<'a> {
    #[default]
    None,
    /// A membership change of the Raft group.
    ConfChange(&'a [u8]),
    /// Changes to the replicated tables.
    Metadata(&'a [u8]),
}

impl<'a> EntryPayload<'a> {
    pub const fn bytes(self) -> &'a [u8] {
        match self {
            Self::None => &[],
            Self::ConfChange(bytes) | Self::Metadata(bytes) => bytes,
        }
    }

    /// Returns the byte that encodes the payload kind.
    pub const fn kind(self) -> u8 {
        match self {
            Self::None => 0,
            Self::ConfChange(_) => 1,
            Self::Metadata(_) => 2,
        }
    }

    /// Creates a payload from its kind byte and data. An unknown kind gives `EntryPayload::None`.
    pub const fn from_kind(kind: u8, bytes: &'a [u8]) -> Self {
        match kind {
            1 => Self::ConfChange(bytes),
            2 => Self::Metadata(bytes),
            _ => Self::None,
        }
    }
}

/// The body of an entry marker, the record that ends each Raft entry in the CommitLog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryMarker<'a> {
    /// The term in which the leader created the entry.
    pub term: u64,
    /// The log position of the first record of the Raft entry that this marker ends.
    pub start: LogPos,
    pub payload: EntryPayload<'a>,
}

impl<'a> EntryMarker<'a> {
    /// Encodes the record body.
    pub fn encode(&self) -> Vec<u8> {
        let bytes = self.payload.bytes();
        let mut out = Vec::with_capacity(HEADER_BYTES + bytes.len());
        out.extend_from_slice(&self.term.to_be_bytes());
        out.extend_from_slice(&self.start.0.to_be_bytes());
        out.push(self.payload.kind());
        out.extend_from_slice(bytes);
        out
    }

    /// Decodes a record body. Returns `None` if the body is too short.
    pub fn decode(body: &'a [u8]) -> Option<Self> {
        let (term, rest) = body.split_first_chunk()?;
        let (start, rest) = rest.split_first_chunk()?;
        let (kind, bytes) = rest.split_first()?;
        Some(Self {
            term: u64::from_be_bytes(*term),
            start: LogPos(u64::from_be_bytes(*start)),
            payload: EntryPayload::from_kind(*kind, bytes),
        })
    }

    /// Returns the tag code for the marker's ConsumeQueue entry, which packs the term and the payload kind.
    pub fn tag(&self) -> i64 {
        (self.term << 2) as i64 | i64::from(self.payload.kind())
    }
}

/// Converts the queue offset of an entry marker (the record that ends a Raft entry) to that entry's Raft index. Queue
/// offsets start at 0, and Raft indexes at 1.
pub const fn index(offset: QueueOffset) -> u64 {
    offset + 1
}

/// Returns the term of a Raft entry, and whether the entry has a payload. Both are packed into `tag`, which is stored
/// in the ConsumeQueue in place of a tag hash for the record that ends the Raft entry.
pub const fn decode_tag(tag: i64) -> (u64, bool) {
    (tag as u64 >> 2, tag & 3 != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_marker_round_trips() {
        for payload in [EntryPayload::None, EntryPayload::ConfChange(b""), EntryPayload::Metadata(b"topics")] {
            let marker = EntryMarker { term: 7, start: LogPos(1 << 40), payload };
            let body = marker.encode();
            let has_payload = payload != EntryPayload::None;
            assert_eq!((EntryMarker::decode(&body), decode_tag(marker.tag())), (Some(marker), (7, has_payload)));
            assert_eq!(EntryMarker::decode(&body[..HEADER_BYTES - 1]), None);
        }
    }
}
