//! The `raft::Storage` implementation. It holds the term and end position of each entry; the message bytes stay in the
//! CommitLog.
//!
//! Only recent entries are held in memory. A peer that needs older entries copies the CommitLog bytes up to a committed
//! entry, and Raft treats that copy as a snapshot.

use alloc::collections::VecDeque;

use raft::eraftpb::{ConfChangeType, ConfChangeV2, ConfState, Entry, EntryType, Snapshot};
use raft::{GetEntriesContext, RaftState, Result, Storage, StorageError};

use skylark_core::ids::LogPos;
use skylark_core::prelude::*;
use skylark_core::wire::ha::MAX_RAFT_BYTES;
use skylark_core::wire::types::GENERATION_TERMS;

/// Maximum size in bytes of a committed entry that is sent in an append message.
const MAX_ENTRY_BYTES: u64 = MAX_RAFT_BYTES as u64 / 2;

/// The in-memory metadata of one Raft entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EntryMeta {
    pub term: u64,
    /// Log position at which the entry ends.
    pub end: LogPos,
    /// Whether the entry is a membership change.
    pub is_conf_change: bool,
    /// The entry's encoded payload: either a membership change, or changes to the tables.
    pub data: Vec<u8>,
}

impl EntryMeta {
    /// Creates the metadata for a Raft entry that ends at log position `end`.
    pub fn new(entry: &Entry, end: LogPos) -> Self {
        Self {
            term: entry.term,
            end,
            is_conf_change: entry.entry_type != EntryType::EntryNormal,
            data: entry.data.clone(),
        }
    }
}

/// The most recent Raft entries of the log.
#[derive(Debug, Default)]
pub struct RaftStorage {
    /// Index and metadata of the Raft entry just before the first one in `list`. Index 0 is not a real entry: it stands
    /// for any log data written before the first Raft entry.
    anchor: (u64, EntryMeta),
    list: VecDeque<EntryMeta>,
    /// Number of committed entries to retain in memory.
    retained: u64,
    /// Index of the last committed entry.
    pub commit_index: u64,
    /// The initial hard state and the current membership.
    pub state: RaftState,
}

impl RaftStorage {
    /// Creates the storage. `anchor` is the index and metadata of a committed entry, and `list` holds the entries after
    /// it.
    pub fn new(anchor: (u64, EntryMeta), list: VecDeque<EntryMeta>, retained: usize) -> Self {
        Self { commit_index: anchor.0, anchor, list, retained: retained as u64, state: RaftState::default() }
    }

    /// Returns the index of the last entry.
    pub fn last(&self) -> u64 {
        self.anchor.0 + self.list.len() as u64
    }

    /// Returns the entry at `index` if it is in memory.
    pub fn get(&self, index: u64) -> Option<&EntryMeta> {
        match index.checked_sub(self.anchor.0)? {
            0 => Some(&self.anchor.1),
            nth => self.list.get(nth as usize - 1),
        }
    }

    /// Returns the end position of the entry at `index`. If that entry is not in memory, uses the nearest entry that
    /// is.
    pub fn end_of(&self, index: u64) -> LogPos {
        self.get(index.clamp(self.anchor.0, self.last())).map_or(LogPos(0), |meta| meta.end)
    }

    /// Returns the end position of the last entry.
    pub fn end(&self) -> LogPos {
        self.end_of(u64::MAX)
    }

    /// Returns the term and index of the last entry, by which Raft compares logs.
    pub fn last_term_index(&self) -> (u64, u64) {
        (self.get(self.last()).map_or(0, |meta| meta.term), self.last())
    }

    /// Returns whether an uncommitted entry removes node `id` from the group, and no later one adds it again.
    pub fn has_pending_removal(&self, id: u64) -> bool {
        let uncommitted = self.list.iter().skip((self.commit_index - self.anchor.0) as usize);
        let changes =
            uncommitted.filter(|meta| meta.is_conf_change).flat_map(|meta| decode_conf_change(&meta.data).changes);
        let last = changes.rev().find(|change| change.node_id == id);
        last.is_some_and(|change| change.change_type == ConfChangeType::RemoveNode)
    }

    pub fn push(&mut self, meta: EntryMeta) {
        self.list.push_back(meta);
    }

    /// Advances the commit index to `index`.
    pub fn commit_to(&mut self, index: u64) {
        self.commit_index = self.commit_index.max(index);
    }

    /// Drops the oldest committed entries from memory, keeping at most `self.retained` of them. Also drops the
    /// committed entries that begin before `start`, the first position still in the commit log.
    pub fn compact(&mut self, start: LogPos) {
        while self.commit_index > self.anchor.0
            && (self.commit_index - self.anchor.0 > self.retained || self.anchor.1.end < start)
        {
            let Some(meta) = self.list.pop_front() else { return };
            self.anchor = (self.anchor.0 + 1, meta);
        }
    }
}

impl Storage for RaftStorage {
    fn initial_state(&self) -> Result<RaftState> {
        Ok(self.state.clone())
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_bytes: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> Result<Vec<Entry>> {
        if low <= self.anchor.0 {
            return Err(StorageError::Compacted.into());
        }
        // An `Entry` holds almost no data, because its messages stay in the CommitLog. Apply `max_bytes` to the
        // entries' size in the CommitLog instead.
        let max_bytes = max_bytes.into().filter(|max_bytes| *max_bytes != raft::NO_LIMIT);
        let start = self.end_of(low - 1);
        let mut entries = Vec::new();
        // The first entry of a restored group can contain any amount of data. A peer copies it in a catch-up instead.
        if max_bytes.is_some() && low <= self.commit_index && self.end_of(low).0 - start.0 > MAX_ENTRY_BYTES {
            return Err(StorageError::Compacted.into());
        }
        for index in low..high {
            let meta = self.get(index).ok_or(StorageError::Unavailable)?;
            if !entries.is_empty() && max_bytes.is_some_and(|max_bytes| meta.end.0 - start.0 > max_bytes) {
                break;
            }
            let entry_type = if meta.is_conf_change { EntryType::EntryConfChangeV2 } else { EntryType::EntryNormal };
            entries.push(Entry { entry_type, term: meta.term, index, data: meta.data.clone(), context: Vec::new() });
        }
        Ok(entries)
    }

    fn term(&self, index: u64) -> Result<u64> {
        let error = if index < self.anchor.0 { StorageError::Compacted } else { StorageError::Unavailable };
        Ok(self.get(index).ok_or(error)?.term)
    }

    fn first_index(&self) -> Result<u64> {
        Ok(self.anchor.0 + 1)
    }

    fn last_index(&self) -> Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, _: u64, _: u64) -> Result<Snapshot> {
        let mut snapshot = Snapshot::default();
        let meta = self.get(self.commit_index).ok_or(StorageError::SnapshotTemporarilyUnavailable)?;
        if self.commit_index == 0 {
            return Err(StorageError::SnapshotTemporarilyUnavailable.into());
        }
        snapshot.metadata.index = self.commit_index;
        snapshot.metadata.term = meta.term;
        snapshot.metadata.conf_state = self.state.conf_state.clone();
        Ok(snapshot)
    }
}

/// Decodes the membership change in an entry's data.
pub fn decode_conf_change(data: &[u8]) -> ConfChangeV2 {
    ConfChangeV2::decode(data).unwrap_or_default()
}

/// Converts a member list into Raft's sets of voters and learners.
pub fn conf_state_of(members: &[skylark_core::wire::body::RaftMember]) -> ConfState {
    let ids = |is_learner| members.iter().filter(move |member| member.is_learner == is_learner).map(|member| member.id);
    (ids(false), ids(true)).into()
}

/// Log space reserved for an entry marker (the record that ends a Raft entry), in bytes, excluding the metadata changes
/// that the marker carries.
pub const ENTRY_MARKER_BYTES: usize = 1024;

/// Returns whether a node in `term` inherited `entry` from an earlier Raft group.
pub fn is_inherited(entry: &Entry, term: u64) -> bool {
    entry.term / GENERATION_TERMS < term / GENERATION_TERMS
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::ConfChangeSingle;

    use super::*;

    fn log(count: u64) -> RaftStorage {
        let meta = |n| EntryMeta { term: 1 + n / 50, end: LogPos(10 * n), ..EntryMeta::default() };
        RaftStorage::new((0, EntryMeta::default()), (1..=count).map(meta).collect(), 100)
    }

    #[test]
    fn removal_is_pending_until_committed() {
        let change = |kind, id| {
            let single = ConfChangeSingle { change_type: kind, node_id: id };
            let change = ConfChangeV2 { changes: Vec::from([single]), ..ConfChangeV2::default() };
            EntryMeta { is_conf_change: true, data: change.encode(), ..EntryMeta::default() }
        };
        let mut log = log(10);
        log.push(change(ConfChangeType::AddLearnerNode, 2));
        log.push(change(ConfChangeType::RemoveNode, 3));
        assert_eq!([1, 2, 3].map(|id| log.has_pending_removal(id)), [false, false, true]);
        log.commit_to(12);
        assert!(!log.has_pending_removal(3));
    }

    #[test]
    fn oversized_entry_is_applied_but_not_sent_in_an_append() {
        let mut log = log(10);
        log.push(EntryMeta { term: 1, end: LogPos(1 << 30), ..EntryMeta::default() });
        log.commit_to(11);
        let entries = |max_bytes| log.entries(11, 12, max_bytes, GetEntriesContext::empty(false)).map(|all| all.len());
        assert_eq!((entries(raft::NO_LIMIT), entries(1 << 20)), (Ok(1), Err(StorageError::Compacted.into())));
    }

    #[test]
    fn old_committed_entries_are_compacted_into_a_snapshot() {
        let mut log = log(250);
        log.commit_to(90);
        log.compact(LogPos(0));
        assert_eq!((log.first_index(), log.last_index()), (Ok(1), Ok(250)));
        log.commit_to(220);
        log.compact(LogPos(0));
        assert_eq!((log.first_index(), log.last_index(), log.term(120)), (Ok(121), Ok(250), Ok(3)));
        let context = || GetEntriesContext::empty(false);
        assert_eq!(log.entries(120, 130, None, context()), Err(StorageError::Compacted.into()));
        assert_eq!(log.snapshot(0, 2).expect("a snapshot is available").metadata.index, 220);
        let sent = log.entries(121, 251, 95, context()).expect("the entries are in memory");
        assert_eq!((sent.len(), sent[0].index, sent[0].term), (9, 121, 3), "the entries fit in 95 bytes of the log");
        assert_eq!(
            log.entries(121, 251, 1, context()).expect("the entries are in memory").len(),
            1,
            "at least one entry is returned"
        );
        assert_eq!((log.last_term_index(), log.end()), ((6, 250), LogPos(2500)));
        // Retention deleted the log up to the middle of entry 130.
        log.compact(LogPos(1295));
        assert_eq!((log.first_index(), log.last_index()), (Ok(131), Ok(250)));
    }
}
