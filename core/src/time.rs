//! Time types. Core never reads a clock, so drivers pass the time as an argument.
//!
//! [`Instant`] is monotonic, is used for deadlines and never leaves the process. [`Unix`] is wall-clock time, appears
//! in records and requests, and may jump.

use core::ops::{Add, Sub};

/// A point on the driver's monotonic clock, in microseconds since the driver started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(pub u64);

impl Instant {
    /// Returns this instant plus `ms` milliseconds, saturating on overflow.
    #[must_use]
    pub const fn plus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms.saturating_mul(1000)))
    }

    /// Returns the whole milliseconds elapsed since `earlier`, or 0 if `earlier` is later than this instant.
    pub const fn ms_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0) / 1000
    }
}

/// Wall-clock time in milliseconds since the Unix epoch, as used in records and headers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Unix(pub i64);

impl Add<i64> for Unix {
    type Output = Self;
    fn add(self, ms: i64) -> Self {
        Self(self.0.saturating_add(ms))
    }
}

impl Sub for Unix {
    type Output = i64;
    fn sub(self, earlier: Self) -> i64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// The current monotonic and wall-clock time. A driver reads both clocks once per batch of inputs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// Monotonic time, for deadlines.
    pub mono: Instant,
    /// Wall-clock time, for timestamps that are stored or displayed.
    pub wall: Unix,
}

/// Returns the earliest of `deadlines`, if any. The maximum instant counts as no deadline.
#[inline]
pub fn earliest(deadlines: &[Option<Instant>]) -> Option<Instant> {
    let first = deadlines.iter().fold(u64::MAX, |first, at| at.map_or(first, |at| at.0.min(first)));
    (first < u64::MAX).then_some(Instant(first))
}
