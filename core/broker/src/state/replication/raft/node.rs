//! A broker's Raft node: a wrapper of the `raft` crate's `RawNode`, which runs elections and commits entries.
//!
//! Invariants:
//! - A Raft message is sent only after all state that it depends on is durable (DUR-6).
//! - A node that lost log entries does not vote for a candidate that lacks them.
//! - Election timeouts derive from the broker's seed, so that simulations are reproducible.

use alloc::collections::VecDeque;

use raft::eraftpb::{ConfChangeSingle, ConfChangeV2, Entry, EntryType, Message, MessageType};
use raft::{Config, ProgressState, RawNode, ReadState, SnapshotStatus, StateRole};
use skylark_core::backend::table_writer::Version;
use skylark_core::config::BrokerConfig;
use skylark_core::ids::{Call, LogPos};
use skylark_core::ordered::OrdMap;
use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_core::wire::body::{LogKey, RaftMember, RaftMeta};
use skylark_store::CacheMiss;
use skylark_store::recovery::RecoveryReport;

use skylark_core::wire::body::raft_health::MemberState;

use super::identity::Identity;
use super::peers::{Peer, PeerMessage, Peers};
use super::pending::LeaderState;
use super::storage::is_inherited;
use super::storage::{EntryMeta, RaftStorage, conf_state_of, decode_conf_change};
use super::table_sync::TableSync;
use crate::state::raft_frame::{NodeStatus, RaftEnvelope, RaftPayload, TableMessage};

pub const TICK_MS: u64 = 100;
/// Interval between leader heartbeats, in ticks.
const HEARTBEAT_TICKS: usize = 2;
/// Number of election timeouts for which a node that needs a snapshot lets the other nodes try to elect a leader.
const YIELD_ELECTION_TIMEOUTS: usize = 20;
/// Number of election timeouts for which a learner lets the voters try to elect a leader.
const LEARNER_ELECTION_TIMEOUTS: usize = 10;
/// Maximum number of log bytes in one append message.
const MAX_APPEND_BYTES: u64 = 256 << 10;
/// Maximum number of append messages in flight to one peer.
const MAX_INFLIGHT_APPENDS: usize = 64;

pub const LOST_COMMITS: &str = "the leader lacks messages that this node has committed, and this store may have their only \
    copy; restart the other nodes with their own data directories, and then this one; if those are lost, or this store \
    belongs to another Raft group, keep it, and restart this node with an empty one";

/// The lifecycle state of a Raft node.
pub enum NodeState {
    /// The node is reading its latest Raft entries back from the CommitLog.
    Recovering,
    /// Not yet a member; collecting the status of each peer.
    Bootstrapping(OrdMap<u64, NodeStatus>),
    Running(Box<RawNode<RaftStorage>>),
    /// Copying the leader's CommitLog bytes, because the leader has compacted the entries that this node needs.
    CatchingUp(CatchUp),
    /// Stopped until the broker restarts.
    Halted,
}

/// Progress of a catch-up, in which a node copies CommitLog bytes from a peer instead of receiving Raft entries.
pub struct CatchUp {
    /// Id of the Raft peer from which this node copies the log.
    pub from: u64,
    /// The log position up to which this node must copy the peer's log.
    pub target: LogPos,
    /// The next log position to fetch. Below it, the local log matches the peer's.
    pub next: LogPos,
    pub retry_at: Instant,
    pub last_received_at: Instant,
    /// The Raft group's members as of log position `target`. Empty if the peer did not send them.
    pub members: Vec<RaftMember>,
    /// The term and index of the entry that ends at `target`, if the peer sent `members`.
    pub members_entry: (u64, u64),
}

/// A `Ready` whose entries or hard state are not yet durable. Its messages are sent once they are.
struct UnpersistedReady {
    number: u64,
    log_end: LogPos,
    meta_version: Version,
    messages: Vec<Message>,
}

/// The result of processing one `Ready`.
pub struct ReadyOutcome {
    /// Position up to which the log must be flushed.
    pub flush_to: LogPos,
    /// Whether the membership changed.
    pub members_changed: bool,
    /// The newly committed entries that carry table changes.
    pub changes: Vec<Entry>,
    /// Ids of the bootstrapping peers whose leadership check has just succeeded. In that check, a majority confirms
    /// that this node is still the leader. See [`RaftNode::request_read_index`].
    pub confirmed: Vec<u64>,
}

/// An admin request that this follower has forwarded to the leader.
#[derive(Debug)]
pub struct LeaderRequest {
    pub id: u64,
    pub call: Call,
    pub term: u64,
    pub deadline: Instant,
    /// The log position at which the entry with the change ends, once the leader has responded.
    pub end: Option<LogPos>,
}

/// A request to a peer for an intact copy of a corrupt record.
#[derive(Clone, Copy, Debug)]
pub struct RepairRequest {
    /// The number of peers that were asked in this round and have not responded.
    pub unanswered: usize,
    /// The position of the record.
    pub at: LogPos,
    /// The peer that the request was sent to, or 0 while this node waits to retry. A retry starts again with the first
    /// peer.
    pub peer_id: u64,
    pub deadline: Instant,
}

/// The randomized election timeout, and the term and role for which it was chosen.
#[derive(Clone, Copy)]
struct ElectionTimeout {
    term: u64,
    role: StateRole,
    ticks: usize,
}

/// The Raft state of one broker.
pub struct RaftNode {
    pub id: u64,
    /// The address that clients use to reach this broker.
    pub address: String,
    pub identity: Identity,
    pub state: NodeState,
    /// Whether the node has halted because of [`LOST_COMMITS`].
    pub has_lost_commits: bool,
    /// Persistent state, saved in `replica.json`.
    pub meta: RaftMeta,
    /// The version of `replica.json` that last recorded the commit index and changed nothing else.
    pub commit_record_version: Option<Version>,
    /// Earliest time at which the commit index is recorded again.
    pub record_commit_at: Instant,
    pub log_check: LogCheck,
    pub peers: Peers,
    /// Raft entries from the leader that this node has already appended to its commit log. Each stays here until the
    /// `raft` crate returns it in a `Ready`.
    pub staged: VecDeque<EntryMeta>,
    /// The Raft snapshot message that made this node start copying the leader's log. The node passes it to Raft once
    /// the copy is complete and Raft is running again.
    pub deferred_message: Option<Message>,
    /// The log position at which the committed Raft entries end.
    pub committed: LogPos,
    /// The log start that would relieve this node's disk, as of its last retention run.
    pub wanted_start: LogPos,
    /// Whether a committed entry has deleted messages that are still in their queues.
    pub has_deletions: bool,
    pub table_sync: TableSync,
    /// The number of ticks for which this node, which needs a snapshot, has seen a quorum fail to elect a leader.
    pub leaderless_ticks: usize,
    /// Earliest time at which this node asks for a snapshot again.
    pub request_snapshot_at: Instant,
    /// Data that the node needs from storage and has not requested yet.
    pub missing: Vec<CacheMiss>,
    pub forwarded: Vec<LeaderRequest>,
    /// The key that this node introduces if it needs one and knows none.
    pub unused_key: LogKey,
    /// The time from which this node's lock table is complete. See `raft::locks`.
    pub locks_known_at: Instant,
    /// Whether this node has applied the start of a leader's lock table, and every entry since.
    pub is_receiving_locks: bool,
    /// Set while the broker serves as the master.
    pub serving: Option<Box<LeaderState>>,
    pub tick_at: Instant,
    /// When to send the next periodic `Ping` to the peers.
    pub ping_at: Instant,
    /// Minimum election timeout in ticks. Each node picks a timeout between this value and twice this value.
    election_ticks: usize,
    /// Id of the latest peer that started with an empty log and contacted this node. The leader adds that peer as a
    /// learner if it is listed in `dLegerPeers`.
    pub joining_peer: Option<u64>,
    /// Number of read index requests made so far. It gives each request a unique context, because Raft ignores a
    /// request with a duplicate context.
    read_index_count: u64,
    /// The pending membership request and its change.
    pub pending_change: Option<(Call, ConfChangeSingle)>,
    /// Position of a corrupt record in the local log that must be repaired before the log can be sent to a peer.
    pub corrupt_record: Option<LogPos>,
    /// The repair request in flight.
    pub repair_request: Option<RepairRequest>,
    /// Deadline of the leadership transfer that precedes a shutdown.
    pub transfer_deadline: Option<Instant>,
    /// When this leader became unable to serve clients, if it still is.
    pub unfit_since: Option<Instant>,
    /// The group status that this node last logged.
    pub logged_status: Option<LoggedStatus>,
    /// The last Raft error, kept so that a repeated error is reported only once.
    pub last_error: String,
    unpersisted: VecDeque<UnpersistedReady>,
    ready: Option<raft::Ready>,
    election_timeout: ElectionTimeout,
    random: u64,
}

impl core::fmt::Debug for RaftNode {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let state = match &self.state {
            NodeState::Recovering => "Recovering",
            NodeState::Bootstrapping(_) => "Bootstrapping",
            NodeState::Running(_) => "Running",
            NodeState::CatchingUp(_) => "CatchingUp",
            NodeState::Halted => "Halted",
        };
        let mut out = f.debug_struct("RaftNode");
        out.field("id", &self.id).field("state", &state).field("meta", &self.meta).field("leader", &self.leader());
        out.field("newest", &self.entries().map(RaftStorage::last_term_index))
            .field("is_serving", &self.is_serving())
            .finish_non_exhaustive()
    }
}

impl RaftNode {
    /// Creates a node from its configuration and its saved state.
    pub fn new(
        broker: &BrokerConfig,
        saved: Option<RaftMeta>,
        report: &RecoveryReport,
        seed: u64,
        now: Instant,
    ) -> Self {
        let config = &broker.raft;
        let mut unused_key = broker.raft.key_material;
        unused_key.0.iter_mut().zip(seed.to_be_bytes()).for_each(|(byte, seed)| *byte ^= seed);
        let mut meta = saved.unwrap_or_default();
        meta.group.clone_from(&config.group);
        // Configured addresses take precedence over saved ones.
        for member in &mut meta.members {
            let from_config = config.members.iter().find(|(id, _)| *id == member.id);
            member.address = from_config.map_or_else(|| member.address.clone(), |(_, address)| address.clone());
        }
        let election_ticks = config.election_timeout_ms as usize / TICK_MS as usize;
        let mut node = Self {
            id: config.id,
            address: broker.address_for_peers(),
            identity: Identity { former_id: config.former_group_id, ..Identity::new(seed) },
            state: NodeState::Recovering,
            has_lost_commits: false,
            meta,
            commit_record_version: None,
            record_commit_at: now,
            log_check: LogCheck::Pending { has_lost_tail: report.has_lost_tail },
            peers: Peers::default(),
            staged: VecDeque::new(),
            deferred_message: None,
            committed: LogPos(0),
            wanted_start: LogPos(0),
            has_deletions: false,
            table_sync: TableSync::Idle,
            leaderless_ticks: 0,
            request_snapshot_at: now,
            missing: Vec::new(),
            forwarded: Vec::new(),
            unused_key,
            locks_known_at: now,
            is_receiving_locks: false,
            serving: None,
            tick_at: now,
            ping_at: now,
            election_ticks,
            joining_peer: None,
            read_index_count: 0,
            pending_change: None,
            corrupt_record: None,
            repair_request: None,
            transfer_deadline: None,
            unfit_since: None,
            logged_status: None,
            last_error: String::new(),
            unpersisted: VecDeque::new(),
            ready: None,
            election_timeout: ElectionTimeout { term: 0, role: StateRole::Follower, ticks: election_ticks },
            random: seed ^ config.id.wrapping_mul(0x9E37_79B9_7F4A_7C15),
        };
        let configured: Vec<RaftMember> = config.members.iter().map(RaftMember::from).collect();
        node.peers.set(if node.is_new() { &configured } else { &node.meta.members }, config.id, now);
        node
    }

    /// Returns whether this node has never been a member of the Raft group.
    pub fn is_new(&self) -> bool {
        self.meta.members.is_empty()
    }

    /// Returns the `raft` crate's state machine if the node is running.
    pub fn raw(&self) -> Option<&RawNode<RaftStorage>> {
        if let NodeState::Running(raw) = &self.state { Some(raw) } else { None }
    }

    pub fn raw_mut(&mut self) -> Option<&mut RawNode<RaftStorage>> {
        if let NodeState::Running(raw) = &mut self.state { Some(raw) } else { None }
    }

    /// Discards old Raft entries from memory. Also drops unsent append messages whose data begins before `start`, the
    /// first log position that retention has kept.
    pub fn compact(&mut self, start: LogPos) {
        if let Some(raw) = self.raw_mut() {
            raw.mut_store().compact(start);
        }
        let is_deleted = |queued: &PeerMessage| matches!(queued, PeerMessage::Append { at, .. } if *at < start);
        self.peers.0.values_mut().for_each(|peer| peer.queue.retain(|queued| !is_deleted(queued)));
    }

    /// Stops copying the log from a peer. The node recovers its Raft state from the data received so far, and can then
    /// vote again.
    pub fn abort_catch_up(&mut self) {
        self.state = NodeState::Recovering;
        self.deferred_message = None;
    }

    pub fn entries(&self) -> Option<&RaftStorage> {
        self.raw().map(RawNode::store)
    }

    /// Returns the id of the current leader, if known.
    pub fn leader(&self) -> Option<u64> {
        self.raw().map(|raw| raw.raft.leader_id).filter(|id| *id != raft::INVALID_ID)
    }

    /// Returns whether the broker serves as the master.
    pub fn is_serving(&self) -> bool {
        self.serving.is_some()
    }

    /// Returns the next number of a sequence that derives from the broker's seed.
    pub fn next_random(&mut self) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        self.random
    }

    pub fn is_leader(&self) -> bool {
        self.raw().is_some_and(|raw| raw.raft.state == StateRole::Leader)
    }

    /// Starts the Raft state machine with the recovered entries.
    pub fn start(&mut self, mut entries: RaftStorage) {
        let state = &mut entries.state;
        state.hard_state.term = self.meta.term;
        state.hard_state.vote = self.meta.vote;
        state.hard_state.commit = entries.commit_index;
        state.conf_state = conf_state_of(&self.meta.members);
        let config = Config {
            id: self.id,
            election_tick: self.election_ticks,
            heartbeat_tick: HEARTBEAT_TICKS,
            applied: entries.commit_index,
            max_size_per_msg: MAX_APPEND_BYTES,
            max_inflight_msgs: MAX_INFLIGHT_APPENDS,
            check_quorum: !planted(Bug::StaleLeader),
            pre_vote: true,
            ..Config::default()
        };
        self.unpersisted.clear();
        self.staged.clear();
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        match RawNode::new(&config, entries, &logger) {
            Ok(raw) => self.state = NodeState::Running(Box::new(raw)),
            Err(_) => self.state = NodeState::Halted,
        }
        if let Some(message) = self.deferred_message.take() {
            self.step(message);
        }
    }

    pub fn election_timeout_ticks(&self) -> usize {
        self.election_timeout.ticks
    }

    /// Advances the Raft clock by one tick.
    pub fn tick(&mut self) {
        let may_campaign = self.may_campaign();
        let min_ticks = self.election_ticks;
        let Some((term, role)) = self.raw().map(|raw| (raw.raft.term, raw.raft.state)) else { return };
        if (self.election_timeout.term, self.election_timeout.role) != (term, role) {
            let ticks = min_ticks + (self.next_random() >> 33) as usize % min_ticks;
            self.election_timeout = ElectionTimeout { term, role, ticks };
        }
        let timeout = self.election_timeout;
        let Some(raw) = self.raw_mut() else { return };
        let raft = &mut raw.raft;
        let defer_election = !may_campaign && raft.state != StateRole::Leader;
        // Override the timeout that the `raft` crate picks on each term or role change, because its choice is random
        // and would make simulations irreproducible.
        raft.set_randomized_election_timeout(if defer_election { 2 * min_ticks - 1 } else { timeout.ticks });
        // If the node must not start an election, stop its election timer at `min_ticks`. At that value, Raft lets the
        // node vote for other candidates, but the node's own election timeout has not expired.
        if !defer_election || raft.election_elapsed < min_ticks {
            raw.tick();
        } else {
            // Raft forgets a silent leader only when it starts an election.
            raft.leader_id = raft::INVALID_ID;
        }
        if may_campaign {
            self.campaign_as_learner();
        }
        self.retry_stalled_snapshots();
    }

    /// Starts an election if this node is a learner and the voters have failed to elect a leader. A voter that has lost
    /// its disk votes only for the longest log, which may be a learner's.
    ///
    /// The learner's own vote does not count, so it needs a majority of the voters like any other candidate.
    fn campaign_as_learner(&mut self) {
        let id = self.id;
        let ticks = LEARNER_ELECTION_TIMEOUTS * self.election_ticks;
        let Some(raw) = self.raw_mut().filter(|raw| raw.raft.election_elapsed >= ticks) else { return };
        let members = &raw.store().state.conf_state;
        // The `raft` crate assumes that the leader of a group with one voter is that voter.
        if members.learners.contains(&id) && members.voters.len() > 1 {
            raw.raft.election_elapsed = 0;
            let _ = raw.campaign();
        }
    }

    /// Reports stalled snapshot transfers to Raft as failed, so that Raft retries them. Raft sends nothing else to a
    /// peer until its snapshot has finished or failed.
    fn retry_stalled_snapshots(&mut self) {
        let Some(raw) = self.raw().filter(|raw| raw.raft.state == StateRole::Leader) else { return };
        let in_snapshot = raw.raft.prs().iter().filter(|(_, progress)| progress.state == ProgressState::Snapshot);
        let stalled: Vec<u64> =
            in_snapshot.map(|(id, _)| *id).filter(|id| self.peers.is_snapshot_stalled(*id, self.tick_at)).collect();
        for id in stalled {
            if let Some(raw) = self.raw_mut() {
                raw.report_snapshot(id, SnapshotStatus::Failure);
            }
        }
    }

    pub fn needs_snapshot(&self) -> bool {
        self.meta.lacks_tables || self.meta.tables_outdated
    }

    /// Returns whether this node is still catching up: it lacks log entries that it once had, or has not synchronized
    /// its metadata tables.
    pub fn is_lagging(&self) -> bool {
        self.meta.lacks_tables || !self.may_campaign()
    }

    /// Returns whether this node may start an election. A node that needs a snapshot does so only after its peers have
    /// failed to elect a leader, because it may have the longest log.
    fn may_campaign(&self) -> bool {
        (!self.needs_snapshot() || self.leaderless_ticks >= YIELD_ELECTION_TIMEOUTS * self.election_ticks)
            && !self.meta.has_lost_log
            && self.entries().is_none_or(|entries| entries.last_term_index() >= self.meta.min_vote_entry)
    }

    /// Passes a message to Raft, unless acting on it could lose committed entries. For example, a node that has lost
    /// entries drops the vote requests of candidates that also lack them.
    pub fn step(&mut self, mut message: Message) {
        let may_vote = !self.meta.has_lost_log && (message.log_term, message.index) >= self.meta.min_vote_entry;
        let is_lagging = self.is_lagging();
        let Some(raw) = self.raw_mut() else { return };
        let last = raw.raft.raft_log.last_index();
        match message.msg_type {
            // A node that lost log entries rejects candidates that lack those entries, and does not become leader.
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote
                if !may_vote && !planted(Bug::EmptyMemberVotes) =>
            {
                return;
            }
            MessageType::MsgRequestVote if planted(Bug::VoteTwice) => {
                raw.raft.vote = raft::INVALID_ID;
                raw.raft.leader_id = raft::INVALID_ID;
            }
            MessageType::MsgTimeoutNow if is_lagging => return,
            // This node may have lost entries that the leader assumes it still has. Cap the commit index at the last
            // local entry.
            MessageType::MsgHeartbeat => message.commit = message.commit.min(last),
            // A follower cannot acknowledge an entry beyond this leader's last one (DEL-8).
            MessageType::MsgAppendResponse if !message.reject && message.index > last => return,
            _ => {}
        }
        // Raft returns an error for stale messages, which can be ignored.
        let _ = raw.step(message);
    }

    /// Returns whether this node is the leader and is not transferring leadership.
    pub fn can_propose(&self) -> bool {
        self.raw().is_some_and(|raw| raw.raft.state == StateRole::Leader && raw.raft.lead_transferee.is_none())
    }

    /// Proposes a Raft entry for the newly appended records. The entry also carries `payload`, the encoded table changes.
    /// Returns `false` if Raft drops the proposal.
    pub fn propose(&mut self, payload: Vec<u8>) -> bool {
        self.raw_mut().is_some_and(|raw| raw.propose(Vec::new(), payload).is_ok())
    }

    /// Proposes a membership change.
    pub fn propose_change(&mut self, change: ConfChangeV2) {
        if let Some(raw) = self.raw_mut() {
            // Ignore a dropped proposal. `reconcile_members` proposes an automatic membership change again on a later
            // call.
            let _ = raw.propose_conf_change(Vec::new(), change);
        }
    }

    /// Takes the next `Ready` and returns its entries and whether the term or vote changed. [`RaftNode::advance`] must
    /// follow.
    pub fn ready(&mut self) -> Option<(Vec<Entry>, bool)> {
        let raw = self.raw_mut().filter(|raw| raw.has_ready())?;
        let mut ready = raw.ready();
        let entries = ready.take_entries();
        let state = ready.hs().map(|state| (state.term, state.vote));
        self.ready = Some(ready);
        let changed = state.is_some_and(|state| state != (self.meta.term, self.meta.vote));
        if let Some((term, vote)) = state {
            self.meta.term = term;
            self.meta.vote = vote;
        }
        Some((entries, changed))
    }

    /// Records an entry that was appended to the log.
    pub fn push(&mut self, meta: EntryMeta) {
        if let Some(raw) = self.raw_mut() {
            raw.mut_store().push(meta);
        }
    }

    /// Finishes processing the `raft` crate's current `Ready`, after the broker has appended its entries to the log.
    /// Outgoing Raft messages that depend on the term or vote wait until both are durable, that is, until version
    /// `meta_version` of `replica.json` is saved. `meta_changed` tells whether this `Ready` changed either.
    pub fn advance(&mut self, meta_version: Version, meta_changed: bool) -> ReadyOutcome {
        let empty =
            || ReadyOutcome { flush_to: LogPos(0), members_changed: false, changes: Vec::new(), confirmed: Vec::new() };
        let Some(mut ready) = self.ready.take() else { return empty() };
        let immediate = ready.take_messages();
        let peer_id = |state: &ReadState| state.request_ctx.last_chunk().map(|peer_id| u64::from_be_bytes(*peer_id));
        let confirmed = ready.take_read_states().iter().filter_map(peer_id).collect();
        // A heartbeat response acknowledges no entry, so it depends only on the term.
        let is_term_saved = !meta_changed && self.unpersisted.is_empty();
        let (heartbeats, messages): (Vec<_>, Vec<_>) = ready
            .take_persisted_messages()
            .into_iter()
            .partition(|message| message.msg_type == MessageType::MsgHeartbeatResponse && is_term_saved);
        let number = ready.number();
        let committed = ready.take_committed_entries();
        let NodeState::Running(raw) = &mut self.state else { return empty() };
        raw.advance_append_async(ready);
        let mut changes = Vec::new();
        let own = committed.iter().filter(|entry| !is_inherited(entry, self.meta.term));
        for entry in own.filter(|entry| entry.entry_type != EntryType::EntryNormal) {
            if (entry.term, entry.index) <= self.meta.members_entry {
                continue;
            }
            self.meta.members_entry = (entry.term, entry.index);
            let change = decode_conf_change(&entry.data);
            // Raft rejects a change that has no effect, which is harmless.
            if let Ok(mut state) = raw.apply_conf_change(&change) {
                // Snapshots carry these lists, and Raft's hash order depends on the platform (SIM-1).
                skylark_core::sorted::sort(&mut state.voters);
                skylark_core::sorted::sort(&mut state.learners);
                raw.mut_store().state.conf_state = state;
                changes.push(change);
            }
        }
        // The `raft` crate leaves a leader in office after its own removal, and then panics on its next durable entry.
        if raw.raft.state == StateRole::Leader && raw.raft.prs().get(raw.raft.id).is_none() {
            raw.raft.become_follower(raw.raft.term, ::raft::INVALID_ID);
        }
        raw.advance_apply();
        if let Some(last) = committed.last() {
            raw.mut_store().commit_to(last.index);
            self.committed = raw.store().end_of(last.index);
        }
        let with_data =
            committed.into_iter().filter(|entry| entry.entry_type == EntryType::EntryNormal && !entry.data.is_empty());
        let metadata_changes = with_data.collect();
        let log_end = raw.store().end();
        self.unpersisted.push_back(UnpersistedReady { number, log_end, meta_version, messages });
        self.send(immediate);
        self.send(heartbeats);
        ReadyOutcome {
            flush_to: log_end,
            members_changed: self.apply_member_changes(&changes),
            changes: metadata_changes,
            confirmed,
        }
    }

    /// Tells Raft which `Ready`s are now durable, and sends the Raft messages that were waiting for them. `flushed` is
    /// the flushed log position, and `saved` is the version of the Raft state file on disk.
    pub fn on_persisted(&mut self, flushed: LogPos, saved: Version) {
        let is_durable = |next: &mut UnpersistedReady| {
            (next.log_end <= flushed || planted(Bug::ReportBeforeFlush))
                && (next.meta_version <= saved || planted(Bug::VoteNotSaved))
        };
        while let Some(next) = self.unpersisted.pop_front_if(is_durable) {
            if let Some(raw) = self.raw_mut() {
                raw.on_persist_ready(next.number);
            }
            self.send(next.messages);
        }
    }

    /// Asks a majority to confirm that this node is still the leader (Raft's ReadIndex). The result appears in
    /// [`ReadyOutcome::confirmed`].
    ///
    /// The bootstrapping peer `peer_id` needs this confirmation. It may have voted for a newer leader and then lost its
    /// disk, and with it the vote. If this node is partitioned, it does not know about that leader either.
    pub fn request_read_index(&mut self, peer_id: u64) {
        let context = [self.read_index_count + 1, peer_id].map(u64::to_be_bytes).concat();
        if self.is_leader()
            && let Some(raw) = self.raw_mut()
        {
            raw.read_index(context);
            self.read_index_count += 1;
        }
    }

    /// Marks a peer as unreachable. Messages sent to it may be lost.
    pub fn report_unreachable(&mut self, id: u64, now: Instant) {
        self.peers.disconnect(id, now);
        if let Some(raw) = self.raw_mut() {
            raw.report_unreachable(id);
            raw.report_snapshot(id, SnapshotStatus::Failure);
        }
    }

    /// Resets the replication progress of a peer that lost its log.
    pub fn reset_peer_progress(&mut self, id: u64) {
        if let Some(progress) = self.raw_mut().and_then(|raw| raw.raft.mut_prs().get_mut(id)) {
            progress.matched = 0;
            progress.snapshot_failure();
            progress.become_probe();
        }
    }

    /// Transfers leadership to the most up-to-date active voter for which `is_eligible` returns `true`. Returns `false`
    /// if there is none.
    pub fn transfer_leadership(&mut self, is_eligible: impl Fn(&Peer) -> bool) -> bool {
        let eligible: Vec<u64> = self.peers.0.iter().filter(|(_, peer)| is_eligible(peer)).map(|(id, _)| *id).collect();
        let Some(raw) = self.raw_mut().filter(|raw| raw.raft.state == StateRole::Leader) else { return false };
        let voters = &raw.store().state.conf_state.voters;
        let others = voters.iter().filter(|id| eligible.contains(id));
        let candidates = others.filter_map(|id| {
            raw.raft.prs().get(*id).filter(|entry| entry.recent_active).map(|entry| (entry.matched, *id))
        });
        let Some((_, next)) = candidates.max() else { return false };
        raw.transfer_leader(next);
        true
    }

    fn send(&mut self, mut messages: Vec<Message>) {
        // Raft emits messages in hash order, so sort them for determinism.
        skylark_core::sorted::stable_sort_by_key(&mut messages, |message| message.to);
        for message in messages {
            let to = message.to;
            if let Some(peer) = self.peers.0.get_mut(&to).filter(|_| message.msg_type == MessageType::MsgSnapshot) {
                peer.snapshot_active_at = self.tick_at;
                // A catch-up would cost the peer its tables, and this node could not replace them.
                if self.meta.lacks_tables {
                    continue;
                }
            }
            let Some(entries) = self.entries() else { return };
            let queued = if message.entries.is_empty() {
                let is_snapshot = message.msg_type == MessageType::MsgSnapshot;
                let end = entries.end_of(message.snapshot.metadata.index);
                let ends = if is_snapshot { Vec::from([end]) } else { Vec::new() };
                let at = if message.msg_type == MessageType::MsgAppend { entries.end_of(message.index) } else { end };
                let members = || RaftMeta { members: self.meta.members.clone(), ..RaftMeta::default() };
                let membership = if is_snapshot { members().to_file() } else { Vec::new() };
                // An append without entries must stay behind the earlier appends, or the peer would reject it.
                let is_ordered = is_snapshot || message.msg_type == MessageType::MsgAppend;
                let frame =
                    self.encode_frame(RaftPayload::Raft { message: Box::new(message), ends, at, log: &membership });
                if !is_ordered {
                    self.peers.enqueue_control(to, frame);
                    continue;
                }
                PeerMessage::Encoded(frame)
            } else {
                let ends = message.entries.iter().map(|entry| entries.end_of(entry.index)).collect();
                PeerMessage::Append { at: entries.end_of(message.index), ends, message: Box::new(message) }
            };
            self.peers.enqueue(to, queued);
        }
    }

    /// Returns the index of the last entry that peer `id` has acknowledged, or `None` if this node is not the leader.
    pub fn matched(&self, id: u64) -> Option<u64> {
        Some(self.raw().filter(|_| self.is_leader())?.raft.prs().get(id)?.matched)
    }

    /// Sends this node's log keys to all connected peers, ahead of any queued entry.
    pub fn share_keys(&mut self) {
        let keys: Vec<u8> = self.meta.keys.iter().flat_map(|key| key.0).collect();
        let frame = self.encode_frame(RaftPayload::Tables(TableMessage::Keys(&keys)));
        let ids: Vec<u64> = self.peers.0.keys().copied().filter(|_| !keys.is_empty()).collect();
        for id in ids {
            self.peers.enqueue_control(id, frame.clone());
        }
    }

    /// Encodes `payload` in an envelope from this node.
    pub fn encode_frame(&self, payload: RaftPayload<'_>) -> Vec<u8> {
        RaftEnvelope { origin: self.identity.origin(&self.meta, self.id, &self.address), payload }.encode()
    }

    /// Builds the status that this node reports to peer `peer_id`. Pass `is_leader` as `true` only after a majority has
    /// confirmed that this node is the leader.
    pub fn status(&self, peer_id: u64, has_log: bool, is_leader: bool) -> NodeStatus {
        let mut members = self.meta.members.clone();
        // If the peer's removal is proposed but not yet committed, omit it from the member list. The peer then waits to
        // be added again, instead of rejoining only to be removed. A two-node group still lists the peer, because it
        // needs the peer for a quorum.
        if members.len() > 2 && self.entries().is_some_and(|entries| entries.has_pending_removal(peer_id)) {
            members.retain(|member| member.id != peer_id);
        }
        NodeStatus {
            is_new: self.is_new(),
            has_log,
            is_leader,
            term: self.meta.term,
            last_entry: self.entries().map_or((0, 0), RaftStorage::last_term_index),
            group_id: self.meta.group_id,
            members,
        }
    }
}

/// The parts of a group's health whose change is logged.
#[derive(Debug, PartialEq, Eq)]
pub struct LoggedStatus {
    /// The leader and its term.
    pub leader: Option<(String, u64)>,
    pub states: Vec<(String, MemberState)>,
}

/// The check for lost entries, which runs once after each restart.
pub enum LogCheck {
    Pending {
        has_lost_tail: bool,
    },
    /// Holds the status of each peer that has responded, while the node does not know what it has lost.
    Done(OrdMap<u64, NodeStatus>),
}
