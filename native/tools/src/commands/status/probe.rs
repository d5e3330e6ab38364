//! The timing of the commands that survey a cluster.

use std::time::{Duration, Instant};

use crate::terminal::escape;

/// The time to wait for each response.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Paces the repetitions of a check, up to a time limit.
pub struct Patience {
    started: Instant,
    limit: Duration,
    last_reason: String,
}

impl Patience {
    pub fn new(limit: Duration) -> Self {
        Self { started: Instant::now(), limit, last_reason: String::new() }
    }

    /// Reports `reason` if it is new, and pauses. Returns `false` at once if the limit has passed.
    pub async fn wait(&mut self, reason: &str) -> bool {
        if self.started.elapsed() >= self.limit {
            return false;
        }
        if self.last_reason != reason {
            eprint_line!("Waiting: {}", escape::line(reason));
            reason.clone_into(&mut self.last_reason);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
        true
    }
}
