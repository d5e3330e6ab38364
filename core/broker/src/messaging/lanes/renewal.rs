//! The progress of the background work on lanes.

use alloc::collections::VecDeque;
use core::ops::Bound;

use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_store::CacheMiss;
use skylark_store::light::lanes::LaneId;

/// A marker to append.
#[derive(Debug)]
pub struct Marker {
    pub lane: LaneId,
    pub index: QueueOffset,
    pub position: String,
    pub key: String,
    /// The time since the client's last write to the lane, in ms. The record stores it as the difference between its
    /// store time and its born time.
    pub idle_ms: i64,
}

#[derive(Debug, Default)]
pub struct LaneRenewal {
    /// The earliest start of the next scan over all lanes.
    pub scan_at: Instant,
    /// The position of the scan in progress.
    pub cursor: Option<Bound<LaneId>>,
    /// The lanes whose last entry must be read and repeated, each with its end when it became due.
    pub due: VecDeque<(LaneId, QueueOffset)>,
    /// The load that the first lane of `due` waits for.
    pub load: Option<CacheMiss>,
    /// The number of loads that were started for the first lane of `due`.
    pub loads: u32,
    /// The earliest time of the next load for the first lane of `due`.
    pub load_at: Instant,
    /// The markers that wait for space in the log.
    pub ready: VecDeque<Marker>,
    /// The time since which the log has not accepted the first marker of `ready`.
    pub blocked_since: Option<Instant>,
    /// Every durable lane whose last entry is below this position has been put in `due`.
    pub covered: LogPos,
    /// The time at which retention last made lanes due.
    pub forced_at: Option<Instant>,
    /// The time of the next step.
    pub deadline: Option<Instant>,
}

impl LaneRenewal {
    pub fn is_idle(&self) -> bool {
        self.cursor.is_none() && self.due.is_empty() && self.ready.is_empty()
    }
}
