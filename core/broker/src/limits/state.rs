//! The results of the last retention run, on which the admission of sends depends.

use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;

use crate::consume::source::Source;

/// A consumer group's claim on the messages of a topic that it has not committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// Empty for deferred messages, and for a topic that no group consumes yet.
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

impl Blocker {
    /// Returns whether the message makes the broker refuse producers too, given `cleanFileForciblyEnable`.
    pub fn stops_producers(&self, clean_forcibly: bool) -> bool {
        self.claim.is_hold || self.claim.is_history || self.queue.is_none() || !clean_forcibly
    }
}

/// A claimed message in the segments that a waiting send needs.
#[derive(Debug)]
pub struct Obstacle {
    pub message: Blocker,
    /// The bridge that copied the message to this broker, or empty.
    pub bridge: String,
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
