//! Decides where the log may start. The log proposes deletions for age, disk usage and `maxLogBytes`, and this module
//! weighs each one against the claims on the segments.
//!
//! | Claim | Effect |
//! |---|---|
//! | The other nodes of a Raft group | The leader decides, and disk usage counts only on a majority (`replication::raft::log_start`) |
//! | A delayed, timer or half message | It is carried to the end of the log, or else limits the deletion (`pending`) |
//! | A topic's retention | Its records are copied out of the segments, unless they yield to a shortage of space (`plan`, `space`, `keep`) |
//! | An owed message (`limits::owed`) | It is copied too, or else limits the deletion (`owed`, `space`, `scan`) |
//! | A durable lane | It is renewed first |
//!
//! A message is *owed* while a group has not finished it, or while its topic has had neither a group nor a broadcast reader.
//! So are unresolved dead letters, and the messages of a lite topic without a group. A *hold* keeps a group's messages despite
//! any retention. *History* is what a topic's own retention keeps beyond `fileReservedTime`. A *lane* records how far a bridge
//! or an outbox has appended. A *part* is a file of records that were copied out of deleted segments. A topic's *floor* is the
//! position from which its records survive.
//!
//! The log measures the disk every `cleanResourceInterval`, and at once when space runs out. Its proposal is a
//! [`PlannedDeletion`]. Above `diskMaxUsedSpaceRatio`, it proposes its expired segments for deletion. Above
//! `diskSpaceCleanForciblyRatio`, it proposes the oldest ones whatever their age. A run then goes through these steps, which
//! `deletion` drives:
//! 1. `owed` finds the oldest owed message of each topic, and `plan` adds what each topic's retention keeps.
//! 2. `space` decides which of the other records yield. Its header states their order.
//! 3. `scan` stops the deletion at the first owed message that is not copied, unless a setting lets that message go.
//! 4. `keep` copies the surviving records, and the log deletes the oldest segments.
//! 5. If too little is free, `limits::admission` refuses sends until a consumer or an operator releases messages.
//!
//! Before that, `measure` sizes each topic's backlog, so that sends to a topic that would fill the store are refused first.
//! `erasure` makes the segments of a quiet broker due. Claims follow from the saved tables, so they also apply on replicas
//! and after a restart.
//!
//! Invariants (DUR-8, DUR-9, DUR-11):
//! - An owed message is deleted only if its topic's retention or a setting asks for that.
//! - History (DUR-13), a held message or a deferred one is deleted early only with `whenLogFull=dropOldest`.
//! - A master's slave may delete history if it is short of space, and anything if its disk is completely full. The master
//!   still has those messages, and a promotion reports their loss.
//! - A run that precedes the need for space (`state::log::headroom`) overrides no group's claim.
//! - The broker that decides to delete a claimed message reports the loss.
//! - Nothing that ends a claim is refused at the limit: commits, a holding group's dead letters, and deliveries of
//!   deferred messages.

mod context;
mod deletion;
mod erasure;
#[cfg(not(target_family = "wasm"))]
mod export;
mod history;
mod keep;
mod measure;
mod merge;
mod owed;
mod pending;
mod plan;
mod report;
mod resolved;
mod scan;
mod shares;
mod space;

use skylark_core::backend::table_writer::TableVersions;
use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::retention::Reason;
use skylark_core::time::Instant;
use skylark_core::wire::body::losses::Loss;
use skylark_store::CacheMiss;
use skylark_store::consume_queue::TopicKey;

use crate::limits::state::{Blocker, Claim, Obstacle, RunProgress};
use crate::state::log::PlannedDeletion;
use crate::state::source::Source;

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
    /// Whether the run looks for the oldest owed message of every topic, and measures the backlogs.
    is_measuring: bool,
    /// Whether the run ends after that measurement. The log has not proposed such a run.
    is_dry: bool,
    owed: owed::Owed,
    /// The position below which each topic with a retention of its own has expired.
    expired: OrdMap<String, LogPos>,
    /// The topic table's count of changed retentions when the run began.
    retention_changes: u64,
    /// The effect of the run on history.
    history: space::HistoryEffect,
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
    fn progress(&self) -> RunProgress {
        let uncounted_end = match self.stage {
            Stage::Copying(_) | Stage::Deleting { has_started: false } if !self.has_drops => LogPos(0),
            Stage::Copying(_) | Stage::Deleting { has_started: false } => self.limit.min(self.old_start),
            Stage::Deleting { .. } | Stage::Counting(_) => self.limit,
            _ => LogPos(0),
        };
        RunProgress { is_waiting: self.waiting_since.is_some(), awaits_delivery: self.awaits_delivery, uncounted_end }
    }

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
    /// Reading the new entries of the resend log.
    Resolving,
    /// Deciding which records survive. Holds the queues that remain to be read for the topics' retentions.
    Planning(Vec<(TopicKey, u32)>),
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

/// The current retention run, and what the next one continues from. `limits::state` has the results.
#[derive(Debug, Default)]
pub struct RetentionState {
    run: Option<Box<Run>>,
    erasure: erasure::Erasure,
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
    /// The log position at which the current pass of carrying messages forward began, and the bytes that it has carried.
    carried: (LogPos, u64),
    /// The space that was missing for the latest copy. It doubles with each further failure.
    missing_bytes: u64,
    free_at_failure: u64,
    /// The earliest time at which dropped messages are added to the history again.
    next_drop_event: Instant,
}

impl RetentionState {
    pub fn is_changing_parts(&self) -> bool {
        self.run.as_ref().is_some_and(|run| !run.is_mirrored)
    }
}
