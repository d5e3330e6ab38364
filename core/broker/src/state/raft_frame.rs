//! The messages that Raft nodes exchange on the replication port. `wire::ha` frames them.
//!
//! An append message carries raw CommitLog bytes, plus the term and end position of each entry.
//!
//! An envelope starts with the range of protocol versions that its sender speaks, followed by a length-prefixed
//! [`Origin`], the payload's kind and the payload. These rules let the nodes of a group be upgraded one at a time:
//! - A node accepts a peer whose version range overlaps its own.
//! - A node ignores payload kinds and Raft message types that it does not know.
//! - A node ignores extra bytes at the end of the origin, and at the end of a payload that does not end with log bytes.
//!
//! A release that adds a kind or a field raises [`MAX_VERSION`], and relies on the addition only once the peer has
//! announced that version. It raises [`MIN_VERSION`] only to end support for older releases.

use raft::eraftpb::{ConfState, Entry, EntryType, Message, MessageType};

use skylark_core::ids::LogPos;
use skylark_core::prelude::*;
use skylark_core::wire::body::RaftMember;
use skylark_core::wire::ha::encode_raft;

/// The oldest protocol version that this release speaks. Versions 1 and 2 had no version range.
pub const MIN_VERSION: u8 = 6;
/// The newest protocol version that this release speaks.
pub const MAX_VERSION: u8 = 6;
/// Maximum number of log entries or Raft group members that one `RaftEnvelope` may list.
const MAX_ITEMS: usize = 1 << 16;

/// A message between Raft nodes, with the identity of its sender.
#[derive(Clone, Debug, PartialEq)]
pub struct RaftEnvelope<'a> {
    pub origin: Origin<'a>,
    pub payload: RaftPayload<'a>,
}

/// Identifies the sender of an envelope, and lists the settings that all nodes of its Raft group must share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin<'a> {
    /// The sender's node id.
    pub id: u64,
    /// The name of the Raft group.
    pub group: &'a str,
    /// The random ID of the Raft group, or 0 if the sender does not know it yet.
    pub group_id: u64,
    pub broker_name: &'a str,
    /// The sender's log segment size in bytes.
    pub segment_size: u64,
    /// The sender's client-facing address.
    pub address: &'a str,
}

/// The reason that an envelope cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EnvelopeError {
    /// The sender speaks only the protocol versions `min..=max`, and this release speaks none of them.
    Incompatible {
        min: u8,
        max: u8,
    },
    Malformed,
}

/// The content of a [`RaftEnvelope`].
#[derive(Clone, Debug, PartialEq)]
pub enum RaftPayload<'a> {
    /// A message of the Raft protocol.
    Raft {
        /// The Raft message. The records of its entries are sent separately, in the `log` field. Every entry's
        /// `context` is empty, and its `data` is set only for a membership change.
        message: Box<Message>,
        /// The end position in the log of each Raft entry in `message`. For a snapshot, the end of the last entry that
        /// it covers.
        ends: Vec<LogPos>,
        /// The position of the first byte of `log`. For a snapshot, the start of the sender's log.
        at: LogPos,
        /// The commit log bytes of the Raft entries in `message`. If `message` is a snapshot, this is instead an
        /// encoded `RaftMeta` that lists the members of the Raft group.
        log: &'a [u8],
    },
    /// The sender's status. From a node that has no log yet, this also requests the receiver's status.
    Status(NodeStatus),
    /// A request for log data, starting at this position.
    FetchLog(LogPos),
    /// The response to `FetchLog`.
    LogData {
        /// The log position of the data. If this differs from the requested position, the sender has already deleted
        /// the requested data.
        at: LogPos,
        /// The log bytes. If the sender has deleted the requested data, this is an encoded `RaftMeta` instead. It lists
        /// the next offset of each of the sender's empty queues.
        log: &'a [u8],
    },
    /// A request to confirm that the sender's data has arrived. Contains the total number of data bytes sent so far.
    Ping(u64),
    /// The response to `Ping`.
    Pong {
        /// The byte count from the `Ping`.
        received: u64,
        /// Whether the sender could serve clients if it became the leader.
        can_serve: bool,
        /// Whether the sender's disk is too full to replicate, which excludes `can_serve`.
        is_out_of_space: bool,
        /// Whether the sender is running Raft with a complete log, so that it can help to form a quorum.
        is_current: bool,
        /// The end of the sender's committed log.
        committed: LogPos,
    },
    /// The leader's response to a `Ping` from a node that is not a member of the Raft group.
    NotMember {
        /// The term and index of the committed entry as of which the receiver is not a member.
        as_of: (u64, u64),
    },
    /// A payload from a newer release, which the receiver ignores.
    Unknown,
    /// A part of a large envelope. Splitting the envelope lets heartbeats pass between its parts.
    Fragment {
        /// The position of `bytes` in the encoded envelope.
        offset: u64,
        is_last: bool,
        bytes: &'a [u8],
    },
    /// A message about the replicated tables.
    Tables(TableMessage<'a>),
    Retention(RetentionNotice),
    /// An encoded message about kept records. Since protocol version 5.
    Parts(&'a [u8]),
}

/// A node's message to its peers about the start of the log. Since protocol version 4.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetentionNotice {
    /// The start that would relieve the sender's disk, or 0 if the disk has enough space.
    pub wanted: LogPos,
    /// The start of the sender's log, if the sender serves as the leader.
    pub leader_start: Option<LogPos>,
    /// The digest of the sender's kept records, which is 0 for none.
    pub kept: u64,
}

/// A message between Raft nodes about the replicated tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableMessage<'a> {
    /// The sender's log keys, 32 bytes each.
    Keys(&'a [u8]),
    /// Asks the leader to write a snapshot into the log. Contains the index of the sender's last applied entry.
    NeedSnapshot(u64),
    /// An admin request that a follower passes on to the leader, as a frame of the client protocol.
    Forward { id: u64, frame: &'a [u8] },
    /// The response to `Forward`. With code 0, the change takes effect once the log is committed up to `end`.
    Forwarded { id: u64, end: LogPos, code: i32, remark: &'a str },
}

impl<'a> TableMessage<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        let (kind, numbers, rest): (u8, &[u64], &[u8]) = match *self {
            Self::Keys(keys) => (0, &[], keys),
            Self::NeedSnapshot(applied) => (1, &[applied], &[]),
            Self::Forward { id, frame } => (2, &[id], frame),
            Self::Forwarded { id, end, code, remark } => (3, &[id, end.0, code as u64], remark.as_bytes()),
        };
        out.push(kind);
        put_u64s(out, numbers);
        out.extend_from_slice(rest);
    }

    fn decode(r: &mut FrameReader<'a>) -> Option<RaftPayload<'a>> {
        Some(RaftPayload::Tables(match r.byte()? {
            0 => Self::Keys(r.0),
            1 => Self::NeedSnapshot(r.u64()?),
            2 => Self::Forward { id: r.u64()?, frame: r.0 },
            3 => {
                let id = r.u64()?;
                let end = LogPos(r.u64()?);
                let code = r.u64()? as i32;
                Self::Forwarded { id, end, code, remark: core::str::from_utf8(r.0).ok()? }
            }
            _ => return Some(RaftPayload::Unknown),
        }))
    }
}

/// The status that a Raft node reports to its peers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeStatus {
    /// Whether the node has yet to join the Raft group, for example because it started with an empty store. Such a node
    /// is requesting the status of its peers. A member that has lost log entries also sets this to request their status,
    /// but its `members` are not empty.
    pub is_new: bool,
    /// Whether the node's log contains messages, or its store has other data to found the group with.
    pub has_log: bool,
    /// Whether a quorum has confirmed that the node is the leader.
    ///
    /// Confirmation takes a round trip. When a joining node asks for the leader's status, the leader therefore responds
    /// twice: at once with `false`, and with `true` after the confirmation.
    pub is_leader: bool,
    pub term: u64,
    /// The term and index of the node's last entry.
    pub last_entry: (u64, u64),
    /// The random ID of the Raft group, or 0 if the node does not know it yet.
    pub group_id: u64,
    /// The members of the Raft group, as known to the node.
    pub members: Vec<RaftMember>,
}

/// The message types that are sent between nodes. A type's index in this array is its tag on the wire.
const TYPES: [MessageType; 10] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgSnapshot,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgTimeoutNow,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
];

impl RaftPayload<'_> {
    /// Returns whether the payload carries bytes of the sender's log.
    pub fn has_log_data(&self) -> bool {
        match self {
            Self::Raft { message, .. } => !message.entries.is_empty(),
            Self::LogData { .. } | Self::Fragment { .. } => true,
            _ => false,
        }
    }
}

impl<'a> RaftEnvelope<'a> {
    /// Encodes the envelope as a complete frame.
    pub fn encode(&self) -> Vec<u8> {
        encode_raft(|out| {
            out.extend_from_slice(&[MIN_VERSION, MAX_VERSION]);
            put_origin(out, &self.origin);
            match &self.payload {
                RaftPayload::Raft { message, ends, at, log } => {
                    out.push(0);
                    put_message(out, message, ends, *at);
                    out.extend_from_slice(log);
                }
                RaftPayload::Status(status) => {
                    out.extend_from_slice(&[1, status.is_new.into(), status.has_log.into(), status.is_leader.into()]);
                    put_u64s(
                        out,
                        &[
                            status.term,
                            status.last_entry.0,
                            status.last_entry.1,
                            status.group_id,
                            status.members.len() as u64,
                        ],
                    );
                    for member in &status.members {
                        put_u64s(out, &[member.id]);
                        out.push(member.is_learner.into());
                        put_str(out, &member.address);
                    }
                }
                RaftPayload::FetchLog(at) => {
                    out.push(2);
                    put_u64s(out, &[at.0]);
                }
                RaftPayload::LogData { at, log } => {
                    out.push(3);
                    put_u64s(out, &[at.0]);
                    out.extend_from_slice(log);
                }
                RaftPayload::Ping(sent) => {
                    out.push(4);
                    put_u64s(out, &[*sent]);
                }
                RaftPayload::Pong { received, can_serve, is_out_of_space, is_current, committed } => {
                    let fitness = if *is_out_of_space { 2 } else { (*can_serve).into() };
                    out.extend_from_slice(&[5, fitness, (*is_current).into()]);
                    put_u64s(out, &[*received, committed.0]);
                }
                RaftPayload::Fragment { offset, is_last, bytes } => {
                    out.extend_from_slice(&[6, (*is_last).into()]);
                    put_u64s(out, &[*offset]);
                    out.extend_from_slice(bytes);
                }
                RaftPayload::Tables(message) => {
                    out.push(16);
                    message.encode(out);
                }
                RaftPayload::NotMember { as_of } => {
                    out.push(7);
                    put_u64s(out, &[as_of.0, as_of.1]);
                }
                RaftPayload::Retention(RetentionNotice { wanted, leader_start, kept }) => {
                    out.extend_from_slice(&[8, leader_start.is_some().into()]);
                    put_u64s(out, &[leader_start.map_or(0, |start| start.0), wanted.0, *kept]);
                }
                RaftPayload::Parts(message) => {
                    out.push(9);
                    out.extend_from_slice(message);
                }
                RaftPayload::Unknown => out.push(u8::MAX),
            }
        })
    }

    /// Decodes the content of a frame.
    pub fn decode(content: &'a [u8]) -> Result<Self, EnvelopeError> {
        match *content {
            [version, ..] if version < 3 => Err(EnvelopeError::Incompatible { min: version, max: version }),
            [min, max, ..] if min > MAX_VERSION || max < MIN_VERSION => Err(EnvelopeError::Incompatible { min, max }),
            [_, _, ref rest @ ..] => Self::read(FrameReader(rest)).ok_or(EnvelopeError::Malformed),
            _ => Err(EnvelopeError::Malformed),
        }
    }

    fn read(mut r: FrameReader<'a>) -> Option<Self> {
        let origin = r.origin()?;
        let from = origin.id;
        let payload = match r.byte()? {
            0 if usize::from(*r.0.first()?) >= TYPES.len() => RaftPayload::Unknown,
            0 => {
                let (message, ends, at) = r.message()?;
                RaftPayload::Raft { message: Box::new(Message { from, ..message }), ends, at, log: r.0 }
            }
            1 => {
                let is_new = r.byte()? == 1;
                let has_log = r.byte()? == 1;
                let is_leader = r.byte()? == 1;
                let term = r.u64()?;
                let last_entry = (r.u64()?, r.u64()?);
                let group_id = r.u64()?;
                let count = r.count()?;
                let member = |r: &mut FrameReader<'a>| {
                    Some(RaftMember { id: r.u64()?, is_learner: r.byte()? == 1, address: r.text()?.into() })
                };
                let members = (0..count).map(|_| member(&mut r)).collect::<Option<_>>()?;
                RaftPayload::Status(NodeStatus { is_new, has_log, is_leader, term, last_entry, group_id, members })
            }
            2 => RaftPayload::FetchLog(LogPos(r.u64()?)),
            3 => RaftPayload::LogData { at: LogPos(r.u64()?), log: r.0 },
            4 => RaftPayload::Ping(r.u64()?),
            5 => RaftPayload::Pong {
                is_out_of_space: r.0.first() == Some(&2),
                can_serve: r.byte()? == 1,
                is_current: r.byte()? == 1,
                received: r.u64()?,
                committed: LogPos(r.u64().unwrap_or(0)),
            },
            6 => RaftPayload::Fragment { is_last: r.byte()? == 1, offset: r.u64()?, bytes: r.0 },
            7 => RaftPayload::NotMember { as_of: (r.u64()?, r.u64()?) },
            8 => {
                let leader_start = (r.byte()? == 1).then_some(LogPos(r.u64()?));
                RaftPayload::Retention(RetentionNotice {
                    wanted: LogPos(r.u64()?),
                    leader_start,
                    kept: r.u64().unwrap_or(0),
                })
            }
            9 => RaftPayload::Parts(r.0),
            16 => TableMessage::decode(&mut r)?,
            _ => RaftPayload::Unknown,
        };
        Some(Self { origin, payload })
    }
}

/// Writes an origin with a two-byte length.
fn put_origin(out: &mut Vec<u8>, origin: &Origin<'_>) {
    out.extend_from_slice(&[0; 2]);
    let start = out.len();
    put_u64s(out, &[origin.id, origin.group_id, origin.segment_size]);
    for text in [origin.group, origin.broker_name, origin.address] {
        put_str(out, text);
    }
    let len = (out.len() - start) as u16;
    out[start - 2..start].copy_from_slice(&len.to_be_bytes());
}

fn put_u64s(out: &mut Vec<u8>, numbers: &[u64]) {
    out.extend(numbers.iter().flat_map(|number| number.to_be_bytes()));
}

/// Writes a string with a one-byte length. Names and addresses from the settings have at most 255 bytes.
fn put_str(out: &mut Vec<u8>, text: &str) {
    out.push(text.len() as u8);
    out.extend_from_slice(&text.as_bytes()[..usize::from(text.len() as u8)]);
}

fn put_message(out: &mut Vec<u8>, m: &Message, ends: &[LogPos], at: LogPos) {
    let kind = TYPES.iter().position(|kind| *kind == m.msg_type).unwrap_or(TYPES.len());
    out.extend_from_slice(&[kind as u8, m.reject.into(), m.context.len() as u8]);
    out.extend_from_slice(&m.context);
    put_u64s(out, &[m.to, m.term, m.log_term, m.index, m.commit, m.commit_term, m.reject_hint, at.0]);
    let snapshot = &m.snapshot.metadata;
    put_u64s(out, &[snapshot.index, snapshot.term]);
    for part in [&snapshot.conf_state.voters, &snapshot.conf_state.learners] {
        put_u64s(out, &[part.len() as u64]);
        put_u64s(out, part);
    }
    put_u64s(out, &[ends.len() as u64]);
    out.extend(ends.iter().flat_map(|end| end.0.to_be_bytes()));
    for entry in &m.entries {
        put_u64s(out, &[entry.term]);
        out.push((entry.entry_type != EntryType::EntryNormal).into());
        put_u64s(out, &[entry.data.len() as u64]);
        out.extend_from_slice(&entry.data);
    }
}

struct FrameReader<'a>(&'a [u8]);

impl<'a> FrameReader<'a> {
    fn bytes(&mut self, len: usize) -> Option<&'a [u8]> {
        let (bytes, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(bytes)
    }

    fn byte(&mut self) -> Option<u8> {
        self.bytes(1).map(|bytes| bytes[0])
    }

    fn u64(&mut self) -> Option<u64> {
        self.bytes(8)?.first_chunk().map(|bytes| u64::from_be_bytes(*bytes))
    }

    /// Reads an element count. Each element takes at least one byte, so the count cannot exceed the remaining length.
    fn count(&mut self) -> Option<usize> {
        self.u64().map(|count| count as usize).filter(|count| *count <= self.0.len().min(MAX_ITEMS))
    }

    fn text(&mut self) -> Option<&'a str> {
        let len = self.byte()?.into();
        core::str::from_utf8(self.bytes(len)?).ok()
    }

    fn origin(&mut self) -> Option<Origin<'a>> {
        let len = u16::from_be_bytes([self.byte()?, self.byte()?]);
        let mut r = FrameReader(self.bytes(len.into())?);
        let id = r.u64()?;
        let group_id = r.u64()?;
        let segment_size = r.u64()?;
        Some(Origin { id, group_id, segment_size, group: r.text()?, broker_name: r.text()?, address: r.text()? })
    }

    fn message(&mut self) -> Option<(Message, Vec<LogPos>, LogPos)> {
        let msg_type = *TYPES.get(usize::from(self.byte()?))?;
        let reject = self.byte()? == 1;
        let len = self.byte()?.into();
        let context = self.bytes(len)?.into();
        let mut message = Message { msg_type, reject, context, ..Message::default() };
        let m = &mut message;
        for field in [
            &mut m.to,
            &mut m.term,
            &mut m.log_term,
            &mut m.index,
            &mut m.commit,
            &mut m.commit_term,
            &mut m.reject_hint,
        ] {
            *field = self.u64()?;
        }
        let at = LogPos(self.u64()?);
        let snapshot = &mut m.snapshot.metadata;
        snapshot.index = self.u64()?;
        snapshot.term = self.u64()?;
        let mut members = || {
            let count = self.count()?;
            (0..count).map(|_| self.u64()).collect::<Option<Vec<u64>>>()
        };
        snapshot.conf_state = ConfState { voters: members()?, learners: members()?, ..ConfState::default() };
        let count = self.count()?;
        let ends: Vec<LogPos> = (0..count).map(|_| self.u64().map(LogPos)).collect::<Option<_>>()?;
        let entries = if msg_type == MessageType::MsgAppend { ends.len() } else { 0 };
        for number in 1..=entries as u64 {
            let term = self.u64()?;
            let is_conf_change = self.byte()? == 1;
            let len = self.u64()? as usize;
            let entry_type = if is_conf_change { EntryType::EntryConfChangeV2 } else { EntryType::EntryNormal };
            let index = m.index.checked_add(number)?;
            let data = self.bytes(len)?.into();
            m.entries.push(Entry { entry_type, term, index, data, context: Vec::new() });
        }
        Some((message, ends, at))
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use skylark_core::wire::ha::{RAFT_HEADER_BYTES, ReplicationDecoder, ReplicationFrame};

    const ORIGIN: Origin<'static> =
        Origin { id: 1, group: "g", group_id: 77, broker_name: "b", segment_size: 1 << 30, address: "10.0.0.1:10911" };

    fn samples() -> Vec<RaftPayload<'static>> {
        let entry = |index, data: &[u8]| Entry {
            entry_type: if data.is_empty() { EntryType::EntryNormal } else { EntryType::EntryConfChangeV2 },
            term: 7,
            index,
            data: data.into(),
            context: Vec::new(),
        };
        let mut append = Message { from: 1, to: 2, term: 8, log_term: 7, index: 40, commit: 39, ..Message::default() };
        append.msg_type = MessageType::MsgAppend;
        append.entries = vec![entry(41, b""), entry(42, b"who")];
        let mut snapshot =
            Message { msg_type: MessageType::MsgSnapshot, from: 1, to: 3, term: 8, ..Message::default() };
        snapshot.snapshot.metadata.index = 30;
        snapshot.snapshot.metadata.term = 6;
        snapshot.snapshot.metadata.conf_state = (vec![1, 2, 3], vec![4]).into();
        let vote = Message {
            msg_type: MessageType::MsgRequestVote,
            from: 1,
            context: b"CampaignTransfer".into(),
            reject: true,
            reject_hint: 9,
            commit_term: 3,
            ..Message::default()
        };
        let member = RaftMember { id: 2, is_learner: true, address: "10.0.0.2:40911".into() };
        vec![
            RaftPayload::Raft {
                message: Box::new(append),
                ends: vec![LogPos(900), LogPos(950)],
                at: LogPos(800),
                log: b"both",
            },
            RaftPayload::Raft { message: Box::new(snapshot), ends: vec![LogPos(700)], at: LogPos(0), log: b"" },
            RaftPayload::Raft { message: Box::new(vote), ends: vec![], at: LogPos(0), log: b"" },
            RaftPayload::Status(NodeStatus {
                is_new: true,
                has_log: true,
                is_leader: false,
                term: 3,
                last_entry: (2, 17),
                group_id: 9,
                members: vec![member],
            }),
            RaftPayload::FetchLog(LogPos(1 << 40)),
            RaftPayload::LogData { at: LogPos(5), log: b"log" },
            RaftPayload::Ping(1 << 33),
            RaftPayload::Pong {
                received: 7,
                can_serve: false,
                is_out_of_space: true,
                is_current: false,
                committed: LogPos(9),
            },
            RaftPayload::Retention(RetentionNotice { wanted: LogPos(8), leader_start: Some(LogPos(4)), kept: 3 }),
            RaftPayload::Parts(b"list"),
            RaftPayload::NotMember { as_of: (3, 90) },
            RaftPayload::Tables(TableMessage::Keys(&[7; 32])),
            RaftPayload::Tables(TableMessage::NeedSnapshot(9)),
            RaftPayload::Tables(TableMessage::Forward { id: 4, frame: b"frame" }),
            RaftPayload::Tables(TableMessage::Forwarded { id: 4, end: LogPos(8), code: -1, remark: "refused" }),
            RaftPayload::Fragment { offset: 9, is_last: true, bytes: b"part" },
        ]
    }

    #[test]
    fn envelopes_round_trip_and_truncated_ones_fail() {
        for payload in samples() {
            let envelope = RaftEnvelope { origin: ORIGIN, payload };
            let sent = envelope.encode();
            let mut decoder = ReplicationDecoder::new(true);
            assert_eq!((decoder.split(&sent), decoder.len()), (Ok(sent.len()), 1));
            let Some(ReplicationFrame::Raft(content)) = decoder.get(0, &sent) else { panic!("expected a Raft frame") };
            assert_eq!(RaftEnvelope::decode(content).as_ref(), Ok(&envelope));
            let log = match &envelope.payload {
                RaftPayload::Raft { log, .. } | RaftPayload::LogData { log, .. } => log.len(),
                RaftPayload::Fragment { bytes, .. }
                | RaftPayload::Parts(bytes)
                | RaftPayload::Tables(TableMessage::Keys(bytes) | TableMessage::Forward { frame: bytes, .. }) => {
                    bytes.len()
                }
                RaftPayload::Tables(TableMessage::Forwarded { remark, .. }) => remark.len(),
                RaftPayload::Pong { .. } | RaftPayload::Retention(_) => size_of::<u64>(),
                _ => 0,
            };
            for len in 0..content.len() - log {
                assert_eq!(RaftEnvelope::decode(&content[..len]), Err(EnvelopeError::Malformed), "{len} bytes");
            }
        }
    }

    fn ping() -> (RaftEnvelope<'static>, Vec<u8>) {
        let envelope = RaftEnvelope { origin: ORIGIN, payload: RaftPayload::Ping(5) };
        let content = envelope.encode().split_off(RAFT_HEADER_BYTES);
        (envelope, content)
    }

    #[test]
    fn additions_of_a_newer_release_are_ignored() {
        let (envelope, mut content) = ping();
        content[1] = MAX_VERSION + 1;
        // Add one field to the origin and one to the payload.
        let kind_at = 4 + usize::from(content[3]) + 1;
        content[3] += 1;
        content.insert(kind_at - 1, 42);
        content.push(42);
        assert_eq!(RaftEnvelope::decode(&content), Ok(envelope));
        let unknown = Ok(RaftEnvelope { origin: ORIGIN, payload: RaftPayload::Unknown });
        content[kind_at] = 200;
        assert_eq!(RaftEnvelope::decode(&content), unknown, "an unknown payload kind");
        content[kind_at..kind_at + 2].copy_from_slice(&[0, 200]);
        assert_eq!(RaftEnvelope::decode(&content), unknown, "an unknown Raft message type");
    }

    #[test]
    fn disjoint_version_ranges_are_incompatible() {
        let (_, mut content) = ping();
        for (start, min, max) in
            [([1, 0], 1, 1), ([2, 0], 2, 2), ([3, 5], 3, 5), ([MAX_VERSION + 1, 9], MAX_VERSION + 1, 9)]
        {
            content[..2].copy_from_slice(&start);
            assert_eq!(RaftEnvelope::decode(&content), Err(EnvelopeError::Incompatible { min, max }));
        }
    }
}
