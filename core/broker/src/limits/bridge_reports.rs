//! The latest report of each bridge. Reports are kept only in memory.

use skylark_core::ids::ConnId;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_core::wire::body::bridge::{BridgeState, BridgeStatus};

/// Maximum number of bridges with a report. A report takes at most 430 KB.
pub const MAX_BRIDGES: usize = 32;
/// Time after which a silent bridge counts as stopped, in ms. A bridge reports at least every 10 s.
pub const VALID_MS: u64 = 35_000;

#[derive(Debug)]
pub struct Report {
    pub status: BridgeStatus,
    /// The connection of the report, until it closes.
    pub conn: Option<ConnId>,
    pub received_at: Instant,
    /// Whether the last event about this bridge said that it is up. `None` before the first event.
    pub was_up: Option<bool>,
}

impl Report {
    pub fn is_running(&self, now: Instant) -> bool {
        self.conn.is_some() && now.ms_since(self.received_at) < VALID_MS
    }

    /// Returns the status at `now`. A stopped bridge has no lag, because its last one is outdated.
    pub fn status_at(&self, now: Instant) -> BridgeStatus {
        let mut status = self.status.clone();
        for topic in &mut status.topics {
            if self.is_running(now) {
                topic.age_ms = topic.age_ms.map(|age| age.saturating_add(now.ms_since(self.received_at)));
            } else {
                topic.state = BridgeState::Stopped;
                topic.lag = None;
                topic.age_ms = None;
            }
        }
        status
    }
}

/// The reports, by the bridge's consumer group.
#[derive(Debug, Default)]
pub struct BridgeReports(pub OrdMap<String, Report>);

impl BridgeReports {
    /// Returns whether a report for `group` fits. If necessary, forgets the bridge that stopped first.
    pub fn admit(&mut self, now: Instant, group: &str) -> bool {
        if self.0.len() < MAX_BRIDGES || self.0.contains_key(group) {
            return true;
        }
        let stopped = self.0.iter().filter(|(_, report)| !report.is_running(now));
        let oldest = stopped.min_by_key(|(_, report)| report.received_at).map(|(group, _)| group.clone());
        oldest.is_some_and(|group| self.0.remove(&group).is_some())
    }
}
