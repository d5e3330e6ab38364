//! The results of the last retention run, on which the admission of sends depends.

use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Unix};

use skylark_store::consume_queue::TopicKey;

use crate::state::source::Source;

/// The results of the last retention run, and the progress of the current one.
#[derive(Debug, Default)]
pub struct LimitState {
    pub run: RunProgress,
    /// The oldest record with a copy that may not be durable, and the end of the newest copy.
    pub copied: Option<(LogPos, LogPos)>,
    /// The position of the oldest held message as of the last retention run, by group.
    pub floors: OrdMap<String, LogPos>,
    pub blocker: Option<Blocker>,
    /// The last run's obstacles, and the position up to which it searched for them.
    pub obstacles: Vec<Obstacle>,
    pub obstacles_end: LogPos,
    /// The name of the latest bridge that an obstacle has paused, by the topic of its send.
    pub paused: OrdMap<String, String>,
    /// Whether the broker refuses producers' sends because of `blocker`.
    pub is_refusing: bool,
    /// The size of the log at startup, which exceeds `maxLogBytes` if that limit was lowered.
    pub initial_size: u64,
    /// The highest offset at which each queue was pulled, from the first send of a bridge on.
    pub read_ends: Option<OrdMap<(TopicKey, u32), QueueOffset>>,
    pub counts: HoldCounts,
    pub backlogs: Backlogs,
    pub resolved: Resolved,
}

impl LimitState {
    /// Creates the state for a log of `size` bytes that starts at `start`.
    pub fn new(start: LogPos, size: u64, max_log_bytes: u64) -> Self {
        // `retention::measure` lowers this position once it knows the disk's size.
        let valid_until = if max_log_bytes > 0 { start.plus(max_log_bytes / 2) } else { LogPos(u64::MAX) };
        Self { initial_size: size, backlogs: Backlogs { valid_until, ..Backlogs::default() }, ..Self::default() }
    }

    /// Returns whether a deferred message keeps retention from freeing space. Transactions may then end above the disk
    /// usage threshold.
    pub fn is_waiting_for_deferred(&self) -> bool {
        self.is_blocked_by_deferred() || self.run.is_waiting
    }

    pub fn is_blocked_by_deferred(&self) -> bool {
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

/// The state of a paused retention run, as far as lower floors depend on it.
#[derive(Debug, Default)]
pub struct RunProgress {
    /// Whether the run waits for a deferred message to be delivered or carried.
    pub is_waiting: bool,
    /// Whether that message cannot be carried.
    pub awaits_delivery: bool,
    /// The run deletes the records below this position, and has yet to count their loss.
    pub uncounted_end: LogPos,
}

/// A consumer group's claim on the messages of a topic that it has not committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// Empty for deferred messages, history, and messages that are owed without a group.
    pub group: String,
    pub topic: String,
    pub is_hold: bool,
    /// Whether the topic's own retention makes the claim. It covers consumed messages too.
    pub is_history: bool,
}

/// The message that keeps retention from freeing needed space.
#[derive(Debug)]
pub struct Blocker {
    /// The start of the first segment that the message keeps.
    pub at: LogPos,
    pub claim: Claim,
    /// The message's queue and offset, or `None` for a deferred message that awaits delivery.
    pub queue: Option<(Source, QueueOffset)>,
    /// Whether the message has been released, so that the next retention run must decide again.
    pub is_released: bool,
    /// Whether the message was in the oldest segment, so that its run freed nothing.
    pub is_at_start: bool,
}

/// A claimed message in the segments that a waiting send needs.
#[derive(Debug)]
pub struct Obstacle {
    pub message: Blocker,
    /// The bridge that copied the message to this broker, or empty.
    pub bridge: String,
}

/// The owed messages or the history of one topic.
#[derive(Debug)]
pub struct TopicBacklog {
    /// The claim on the oldest message.
    pub claim: Claim,
    /// Whether that message is owed in a lite topic.
    pub is_lite: bool,
    pub bytes: u64,
    /// The size from which sends to the topic are refused, if there is one.
    pub limit: Option<u64>,
    /// The store time of the oldest message, if it is known and no retention will delete it.
    pub since: Option<Unix>,
}

impl TopicBacklog {
    pub fn is_full(&self) -> bool {
        self.limit.is_some_and(|limit| self.bytes >= limit)
    }

    pub fn is_nearly_full(&self) -> bool {
        self.limit.is_some_and(|limit| self.bytes >= limit / 10 * 9)
    }
}

/// The latest measurement of the topics' backlogs.
#[derive(Debug, Default)]
pub struct Backlogs {
    /// The backlogs that are old or large, by topic.
    pub listed: OrdMap<String, TopicBacklog>,
    /// The space that all backlogs together can take, if it is known.
    pub capacity: Option<u64>,
    pub measured_at: Option<Instant>,
    /// The end of the log from which a backlog may have reached its limit.
    pub valid_until: LogPos,
    /// Whether the broker has decided if it needs a measurement before its first retention run.
    pub is_started: bool,
    /// Whether the broker has reported that it refuses sends to a topic.
    pub is_reported: bool,
}

/// The dead letters that the resend log lists as resent or dismissed.
#[derive(Debug, Default)]
pub struct Resolved {
    /// The offset of the first entry of the resend log that is not read yet.
    pub next: QueueOffset,
    /// The end of each range by its start, for each group and queue.
    pub ranges: OrdMap<(String, u32), OrdMap<QueueOffset, QueueOffset>>,
}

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
