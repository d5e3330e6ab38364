//! The messages that Raft nodes exchange and the state that each node persists.

use protobuf::{Clear, CodedInputStream, CodedOutputStream, Message as Encoded, ProtobufResult, UnknownFields};

/// The type of a log entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EntryType {
    /// Application data.
    #[default]
    EntryNormal,
    /// A membership change that affects a single node.
    EntryConfChange,
    /// A membership change that affects any number of nodes.
    EntryConfChangeV2,
}

/// A Raft log entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    pub entry_type: EntryType,
    /// The term in which the leader created the entry.
    pub term: u64,
    /// The position in the Raft log, starting at 1.
    pub index: u64,
    pub data: Vec<u8>,
    /// Opaque data attached by the proposer.
    pub context: Vec<u8>,
}

impl Entry {
    pub fn get_entry_type(&self) -> EntryType {
        self.entry_type
    }

    pub fn set_entry_type(&mut self, to: EntryType) {
        self.entry_type = to;
    }

    pub fn get_index(&self) -> u64 {
        self.index
    }

    pub fn get_term(&self) -> u64 {
        self.term
    }

    pub fn get_data(&self) -> &[u8] {
        &self.data
    }

    pub fn take_data(&mut self) -> Vec<u8> {
        core::mem::take(&mut self.data)
    }
}

/// The membership of a Raft group. During joint consensus there are two sets of voters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfState {
    pub voters: Vec<u64>,
    /// Nodes that receive the log but do not vote.
    pub learners: Vec<u64>,
    /// The voters of the old configuration during joint consensus.
    pub voters_outgoing: Vec<u64>,
    /// Nodes that become learners when joint consensus ends.
    pub learners_next: Vec<u64>,
    /// Whether the leader leaves joint consensus automatically.
    pub auto_leave: bool,
}

impl ConfState {
    pub fn get_voters(&self) -> &[u64] {
        &self.voters
    }

    pub fn get_learners(&self) -> &[u64] {
        &self.learners
    }

    pub fn get_voters_outgoing(&self) -> &[u64] {
        &self.voters_outgoing
    }

    pub fn get_learners_next(&self) -> &[u64] {
        &self.learners_next
    }

    pub fn set_voters(&mut self, to: Vec<u64>) {
        self.voters = to;
    }

    pub fn set_learners(&mut self, to: Vec<u64>) {
        self.learners = to;
    }

    pub fn set_voters_outgoing(&mut self, to: Vec<u64>) {
        self.voters_outgoing = to;
    }

    pub fn set_learners_next(&mut self, to: Vec<u64>) {
        self.learners_next = to;
    }
}

impl<V: IntoIterator<Item = u64>, L: IntoIterator<Item = u64>> From<(V, L)> for ConfState {
    fn from((voters, learners): (V, L)) -> Self {
        Self { voters: voters.into_iter().collect(), learners: learners.into_iter().collect(), ..Self::default() }
    }
}

/// The state that a node must persist across restarts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    pub term: u64,
    /// The node that received this node's vote in `term`, or 0 for none.
    pub vote: u64,
    /// The index of the last committed entry.
    pub commit: u64,
}

/// The log position and membership at which a snapshot was taken.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotMetadata {
    /// The membership as of `index`.
    pub conf_state: ConfState,
    /// The index of the last entry that the snapshot covers.
    pub index: u64,
    /// The term of the entry at `index`.
    pub term: u64,
}

impl SnapshotMetadata {
    pub fn get_conf_state(&self) -> &ConfState {
        &self.conf_state
    }

    pub fn mut_conf_state(&mut self) -> &mut ConfState {
        &mut self.conf_state
    }

    pub fn set_conf_state(&mut self, to: ConfState) {
        self.conf_state = to;
    }

    pub fn take_conf_state(&mut self) -> ConfState {
        core::mem::take(&mut self.conf_state)
    }
}

/// The state of a log up to a given entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    pub data: Vec<u8>,
    pub metadata: SnapshotMetadata,
}

impl Snapshot {
    /// Returns whether the snapshot covers no entries.
    pub fn is_empty(&self) -> bool {
        self.metadata.index == 0
    }

    pub fn get_metadata(&self) -> &SnapshotMetadata {
        &self.metadata
    }

    pub fn mut_metadata(&mut self) -> &mut SnapshotMetadata {
        &mut self.metadata
    }

    pub fn set_metadata(&mut self, to: SnapshotMetadata) {
        self.metadata = to;
    }

    pub fn take_metadata(&mut self) -> SnapshotMetadata {
        core::mem::take(&mut self.metadata)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MessageType {
    #[default]
    MsgHup,
    MsgBeat,
    MsgPropose,
    MsgAppend,
    MsgAppendResponse,
    MsgRequestVote,
    MsgRequestVoteResponse,
    MsgSnapshot,
    MsgHeartbeat,
    MsgHeartbeatResponse,
    MsgUnreachable,
    MsgSnapStatus,
    MsgCheckQuorum,
    MsgTransferLeader,
    MsgTimeoutNow,
    MsgReadIndex,
    MsgReadIndexResp,
    MsgRequestPreVote,
    MsgRequestPreVoteResponse,
}

/// A message from one Raft node to another. The meaning of each field depends on the message type.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    pub msg_type: MessageType,
    pub to: u64,
    pub from: u64,
    pub term: u64,
    pub log_term: u64,
    pub index: u64,
    pub entries: Vec<Entry>,
    pub commit: u64,
    pub commit_term: u64,
    pub snapshot: Snapshot,
    pub request_snapshot: u64,
    pub reject: bool,
    pub reject_hint: u64,
    pub context: Vec<u8>,
    pub deprecated_priority: u64,
    pub priority: i64,
}

impl Message {
    pub fn get_msg_type(&self) -> MessageType {
        self.msg_type
    }

    pub fn set_msg_type(&mut self, to: MessageType) {
        self.msg_type = to;
    }

    pub fn get_index(&self) -> u64 {
        self.index
    }

    pub fn set_index(&mut self, to: u64) {
        self.index = to;
    }

    pub fn set_commit(&mut self, to: u64) {
        self.commit = to;
    }

    pub fn set_entries(&mut self, to: Vec<Entry>) {
        self.entries = to;
    }

    pub fn mut_entries(&mut self) -> &mut Vec<Entry> {
        &mut self.entries
    }

    pub fn take_entries(&mut self) -> Vec<Entry> {
        core::mem::take(&mut self.entries)
    }

    pub fn get_snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    pub fn set_snapshot(&mut self, to: Snapshot) {
        self.snapshot = to;
    }

    pub fn take_snapshot(&mut self) -> Snapshot {
        core::mem::take(&mut self.snapshot)
    }

    pub fn take_context(&mut self) -> Vec<u8> {
        core::mem::take(&mut self.context)
    }
}

/// Implements the subset of `protobuf::Message` that `raft` uses, given functions that compute the encoded size, encode
/// and decode.
macro_rules! encoded {
    ($type:ty { $size:expr, $write:expr, $read:expr }) => {
        impl Clear for $type {
            fn clear(&mut self) {
                *self = Self::default();
            }
        }

        #[allow(clippy::unimplemented, reason = "`raft` uses neither reflection nor unknown fields")]
        impl Encoded for $type {
            fn compute_size(&self) -> u32 {
                let size: fn(&Self) -> usize = $size;
                size(self) as u32
            }

            fn get_cached_size(&self) -> u32 {
                self.compute_size()
            }

            fn write_to_with_cached_sizes(&self, out: &mut CodedOutputStream<'_>) -> ProtobufResult<()> {
                let write: fn(&Self) -> Vec<u8> = $write;
                out.write_raw_bytes(&write(self))
            }

            fn merge_from(&mut self, from: &mut CodedInputStream<'_>) -> ProtobufResult<()> {
                let read: fn(&[u8]) -> Option<Self> = $read;
                let mut bytes = Vec::new();
                while !from.eof()? {
                    bytes.push(from.read_raw_byte()?);
                }
                let wrong = || protobuf::ProtobufError::WireError(protobuf::error::WireError::Other);
                *self = read(&bytes).ok_or_else(wrong)?;
                Ok(())
            }

            fn is_initialized(&self) -> bool {
                true
            }

            fn new() -> Self {
                Self::default()
            }

            fn as_any(&self) -> &dyn core::any::Any {
                self
            }

            fn descriptor(&self) -> &'static protobuf::reflect::MessageDescriptor {
                unreachable!("`raft` does not use protobuf reflection")
            }

            fn get_unknown_fields(&self) -> &UnknownFields {
                unreachable!("`raft` does not use protobuf reflection")
            }

            fn mut_unknown_fields(&mut self) -> &mut UnknownFields {
                unreachable!("`raft` does not use protobuf reflection")
            }

            fn default_instance() -> &'static Self {
                unreachable!("`raft` does not use protobuf reflection")
            }
        }
    };
}

pub(crate) use encoded;

// Encoding and decoding are stubs, because the `raft` crate needs only the size of an entry. Skylark replicates entries
// as CommitLog records instead.
encoded!(Entry { |entry| 24 + entry.data.len() + entry.context.len(), |_| Vec::new(), |_| None });
