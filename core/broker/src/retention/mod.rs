//! Decides where the log may start. The log proposes deletions for age, disk usage and `maxLogBytes`, and this module
//! weighs each one against the claims on the segments.
//!
//! | Claim | Effect |
//! |---|---|
//! | The other nodes of a Raft group | The leader decides, and disk usage counts only on a majority (`raft::log_start`) |
//! | A delayed, timer or half message | It is carried to the end of the log, or else limits the deletion (`pending`) |
//! | A topic's retention | Its records are copied out of the segments, unless space is short and it is among the largest (`plan`, `keep`) |
//! | A hold | Its uncommitted messages are copied too, or else limit the deletion (`holds`) |
//! | Any other group's uncommitted messages | Yield to age and, with `cleanFileForciblyEnable`, to the disk (in a browser, only to its reported usage), to producers and to the bridges of other topics (`bridges`) |
//! | Bridged messages that no one has read | The same, in a topic without a group |
//! | A durable lane | It is renewed first |
//!
//! `scan` finds the claimed messages, `deletion` runs the stages of a run, and `admission` makes a send wait, or refuses
//! it, when the log is full. Claims have no state of their own, so they also apply on replicas and after a restart.
//!
//! Invariants (DUR-9, DUR-11):
//! - A held or deferred message is deleted only with `whenLogFull=dropOldest`, or on a replica whose disk is completely
//!   full.
//! - The broker that decides to delete a claimed message reports the loss.
//! - Nothing that ends a claim is refused at the limit: commits, a holding group's dead letters, and deliveries of
//!   deferred messages.

mod admission;
mod bridges;
mod deletion;
#[cfg(not(target_family = "wasm"))]
mod export;
mod holds;
mod keep;
mod pending;
mod plan;
mod report;
mod scan;
mod shares;

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use self::bridges::Obstacle;
use super::consume::source::Source;
use super::log::PlannedDeletion;
use skylark_core::backend::table_writer::TableVersions;
use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::ordered::OrdMap;
use skylark_core::retention::Reason;
use skylark_core::time::Instant;
use skylark_core::wire::body::losses::Loss;
use skylark_store::CacheMiss;
use skylark_store::consume_queue::TopicKey;

/// The sends that were refused and the held messages that were dropped because the log or the disk was full, since
/// startup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HoldCounts {
    pub refused: u64,
    pub dropped: u64,
    /// The counts by held topic, named as in its hold. The empty name stands for all topics that are not held.
    pub topics: OrdMap<String, TopicCounts>,
}

/// One topic's part of [`HoldCounts`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicCounts {
    pub refused: u64,
    pub dropped: u64,
}

/// A consumer group's claim on the messages of a topic that it has not committed.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Claim {
    /// Empty for deferred messages, and for a topic that no group consumes yet.
    group: String,
    topic: String,
    is_hold: bool,
    /// Whether the topic's own retention makes the claim. It covers consumed messages too, and stops no send.
    is_history: bool,
}

/// The first message of a queue that a group has not committed.
#[derive(Clone, Debug)]
struct Head {
    /// An index into [`Run::claims`].
    claim: usize,
    source: Source,
    offset: QueueOffset,
    /// The end of the messages that the group had popped when their deletion started.
    popped_end: QueueOffset,
}

/// The message that keeps retention from freeing needed space.
#[derive(Debug)]
struct Blocker {
    /// The start of the first segment that the message keeps.
    at: LogPos,
    claim: Claim,
    /// The message's queue and offset, or `None` for a deferred message that awaits delivery.
    queue: Option<(Source, QueueOffset)>,
    /// Whether the message has been released, so that the next retention run must decide again.
    is_released: bool,
    /// Whether the message was in the oldest segment, so that its run freed nothing.
    is_at_start: bool,
}

impl Blocker {
    /// Returns whether the message makes the broker refuse producers too, given `cleanFileForciblyEnable`.
    fn stops_producers(&self, clean_forcibly: bool) -> bool {
        self.claim.is_hold || self.queue.is_none() || !clean_forcibly
    }
}

/// One retention run, from the log's proposal to the report of its losses.
#[derive(Debug)]
struct Run {
    stage: Stage,
    plan: PlannedDeletion,
    /// The start and the end of the log when the run began.
    old_start: LogPos,
    old_end: LogPos,
    /// The new start that the claims found so far allow.
    limit: LogPos,
    /// Every claim below this position yields.
    droppable: LogPos,
    /// Whether this replica has the parts of its master or leader, and makes none itself.
    is_mirrored: bool,
    /// The share of each topic that may keep records.
    shares: OrdMap<String, shares::Share>,
    /// Whether the run deletes parts.
    has_drops: bool,
    /// Whether the run leaves segments that are due to the next one.
    is_partial: bool,
    claims: Vec<Claim>,
    /// The heads whose log position is still unknown.
    heads: Vec<Head>,
    /// The queues of deferred messages that remain to be read, each with the offset to continue at.
    deferred: Vec<((TopicKey, u32), QueueOffset)>,
    /// The time from which the run has waited for a deferred message to be delivered or carried.
    waiting_since: Option<Instant>,
    /// Whether that message cannot be carried.
    awaits_delivery: bool,
    /// The position of the oldest held message that was found so far, by group.
    floors: OrdMap<String, LogPos>,
    /// The message that sets `limit`.
    blocker: Option<Blocker>,
    /// The heads below `plan.for_cap` whose claims do not yield, one for each claim and bridge.
    obstacles: Vec<Obstacle>,
    /// The heads whose claims yield, each with its log position.
    lost_heads: Vec<(LogPos, Head)>,
    /// The number and the latest due time of the deferred messages that yield, by the start of their segment, their topic,
    /// and whether it is held.
    lost_deferred: OrdMap<(LogPos, String, bool), (u64, i64)>,
}

impl Run {
    fn reason(&self) -> Reason {
        if self.limit > self.old_start || !self.has_drops {
            self.plan.reason(self.limit)
        } else {
            self.plan.reason(self.plan.target().min(self.old_start.plus(1)))
        }
    }
}

/// The step that a retention run has reached.
#[derive(Debug)]
enum Stage {
    /// Deciding which records survive. Holds the queues that remain to be read.
    Planning(Vec<plan::Probe>),
    /// Listing the claims.
    Starting,
    Scanning,
    /// Waiting until the durable lanes that end in the segments are renewed.
    Renewing,
    /// Waiting until the commits, copies and lane markers that released the segments are durable.
    Saving {
        log_end: LogPos,
        tables: TableVersions,
    },
    /// Deleting and writing parts.
    Copying(Box<keep::Copier>),
    /// The log has been told to delete claimed messages. It may have to wait for a checkpoint before it starts.
    Deleting {
        has_started: bool,
    },
    /// Counting the deleted messages.
    Counting(Tally),
}

/// The messages that a run has deleted despite a claim.
#[derive(Debug, Default)]
struct Tally {
    /// By index of the claim.
    losses: OrdMap<usize, Loss>,
    /// The highest count of a hold in each queue, and that hold's claim. A message that several groups hold counts once.
    held: OrdMap<Source, (u64, usize)>,
}

/// The current retention run, and the results of the previous ones.
#[derive(Debug, Default)]
pub struct RetentionState {
    run: Option<Box<Run>>,
    /// Whether the broker was a replica in the latest run, and its Raft term.
    role: (bool, i64),
    /// The time at which the current stage continues even without a storage completion.
    pub deadline: Option<Instant>,
    /// The last load that the current stage requested.
    awaited: Option<CacheMiss>,
    /// An offset in the timer topic below which no message is pending.
    timer_end: QueueOffset,
    /// An offset in the timer topic below which every message is enqueued or is the copy of a due one.
    due_copies_end: QueueOffset,
    /// The oldest record with a copy that may not be durable, and the end of the newest copy.
    copied: Option<(LogPos, LogPos)>,
    /// The log position at which the current pass of carrying messages forward began, and the bytes that it has carried.
    carried: (LogPos, u64),
    /// The position of the oldest held message as of the last retention run, by group.
    floors: OrdMap<String, LogPos>,
    blocker: Option<Blocker>,
    /// The last run's [`Run::obstacles`], and the position up to which it searched for them.
    obstacles: Vec<Obstacle>,
    obstacles_end: LogPos,
    /// The name of the latest bridge that an obstacle has paused, by the topic of its send.
    paused: OrdMap<String, String>,
    /// Whether the broker refuses producers' sends because of `blocker`.
    pub is_refusing: bool,
    /// The size of the log at startup, which exceeds `maxLogBytes` if that limit was lowered.
    initial_size: u64,
    /// The space that was missing for the latest copy. It doubles with each further failure.
    missing_bytes: u64,
    free_at_failure: u64,
    /// The earliest time at which dropped messages are added to the history again.
    next_drop_event: Instant,
    /// The highest offset at which each queue was pulled, from the first send of a bridge on.
    read_ends: Option<OrdMap<(TopicKey, u32), QueueOffset>>,
    counts: HoldCounts,
}

impl RetentionState {
    /// Creates the state for a log of `size` bytes.
    pub fn new(size: u64) -> Self {
        Self { initial_size: size, ..Self::default() }
    }

    /// Returns whether a deferred message keeps retention from freeing space. Transactions may then end above the disk
    /// usage threshold.
    pub fn is_waiting_for_deferred(&self) -> bool {
        self.is_blocked_by_deferred() || self.run.as_ref().is_some_and(|run| run.waiting_since.is_some())
    }

    pub fn is_changing_parts(&self) -> bool {
        self.run.as_ref().is_some_and(|run| !run.is_mirrored)
    }

    fn is_blocked_by_deferred(&self) -> bool {
        self.blocker.as_ref().is_some_and(|blocker| blocker.queue.is_none())
    }

    /// Records that the record at `source` has a copy that ends at `end`. The record stays until the copy is durable.
    pub fn on_copied(&mut self, source: LogPos, end: LogPos, durable: LogPos) {
        let earlier = self.copied.filter(|(_, end)| *end > durable);
        self.copied = Some((earlier.map_or(source, |(oldest, _)| oldest.min(source)), end));
    }

    /// Records a pull at `offset`, which shows the progress of readers that commit no offsets.
    pub fn on_pull(&mut self, source: &Source, offset: QueueOffset) {
        if let (Some(ends), Source::Queue(topic, id)) = (&mut self.read_ends, source) {
            let end = ends.entry((*topic, *id)).or_default();
            *end = offset.max(*end);
        }
    }

    /// Returns the position of a group's oldest held message as of the last retention run.
    pub fn floor(&self, group: &str) -> Option<LogPos> {
        self.floors.get(group).copied()
    }
}
