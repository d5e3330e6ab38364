//! Whether a `SEMI_SYNC_MASTER` waits for a slave. `commit::semi_sync` decides that.

use skylark_core::ids::LogPos;
use skylark_core::time::Instant;

#[derive(Debug, Default)]
pub struct SemiSync {
    /// Whether sends wait for a slave.
    pub is_in_sync: bool,
    /// The log position that a slave must confirm, and the time by which it must do so to stay or become in sync.
    pub target: Option<(LogPos, Instant)>,
}

impl SemiSync {
    pub fn deadline(&self) -> Option<Instant> {
        self.target.filter(|_| self.is_in_sync).map(|(_, deadline)| deadline)
    }
}
