//! Reads the monotonic clock and the wall clock. `skylark-core` never reads a clock itself, so the I/O code reads both
//! clocks once per batch of inputs and passes in the result.

use std::time::{Duration, Instant as StdInstant, SystemTime, UNIX_EPOCH};

use skylark_core::time::{Instant, Now, Unix};

/// A small part of the wall clock's resolution, which is 1 ms.
const WALL_CLOCK_INTERVAL_US: u64 = 32;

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
        Now { mono: self.monotonic(), wall: wall_clock() }
    }

    /// Advances `now`. Reads the wall clock only once per [`WALL_CLOCK_INTERVAL_US`], because a send reads the clocks.
    #[inline]
    pub(crate) fn update(&self, now: &mut Now) {
        let mono = self.monotonic();
        if mono.0 / WALL_CLOCK_INTERVAL_US != now.mono.0 / WALL_CLOCK_INTERVAL_US {
            now.wall = wall_clock();
        }
        now.mono = mono;
    }

    #[inline]
    fn monotonic(&self) -> Instant {
        let elapsed = self.0.elapsed();
        Instant(elapsed.as_secs() * 1_000_000 + u64::from(elapsed.subsec_micros()))
    }

    /// Converts a deadline of the core's monotonic clock to a tokio instant, capped at 24 hours from now.
    pub fn tokio_instant(&self, at: Instant) -> tokio::time::Instant {
        let ahead = Duration::from_micros(at.0).saturating_sub(self.0.elapsed());
        tokio::time::Instant::now() + ahead.min(Duration::from_hours(24))
    }
}

fn wall_clock() -> Unix {
    Unix(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64)
}
