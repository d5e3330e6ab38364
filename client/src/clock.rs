//! Reads the monotonic clock and the wall clock. `skylark-core` never reads a clock itself, so the I/O code reads both
//! clocks once per batch of inputs and passes in the result.

use std::time::{Duration, Instant as StdInstant, SystemTime, UNIX_EPOCH};

use skylark_core::time::{Instant, Now, Unix};

/// Source of [`Now`] values. Monotonic time is counted in microseconds since the clock was created.
#[derive(Clone, Copy, Debug)]
pub struct Clock(StdInstant);

impl Default for Clock {
    fn default() -> Self {
        Self(StdInstant::now())
    }
}

impl Clock {
    /// Reads the monotonic clock and the wall clock.
    pub fn now(&self) -> Now {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Now { mono: Instant(self.0.elapsed().as_micros() as u64), wall: Unix(wall.as_millis() as i64) }
    }

    /// Converts a deadline of the core's monotonic clock to a tokio instant, capped at 24 hours from now.
    pub fn tokio_instant(&self, at: Instant) -> tokio::time::Instant {
        let ahead = Duration::from_micros(at.0).saturating_sub(self.0.elapsed());
        tokio::time::Instant::now() + ahead.min(Duration::from_hours(24))
    }
}
