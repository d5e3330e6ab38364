//! Time is an argument. Two types that do not mix: [`Instant`] is for deadlines and never leaves the
//! process; [`Unix`] is what records and clients carry, and may jump.

use core::ops::{Add, Sub};

/// A point on the driver's monotonic clock, in microseconds since the driver started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(pub u64);

impl Instant {
    /// This point plus `ms` milliseconds.
    #[must_use]
    pub const fn plus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms.saturating_mul(1000)))
    }

    /// Whole milliseconds from `earlier` to this point; 0 when `earlier` is later.
    pub const fn ms_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0) / 1000
    }
}

/// Wall-clock time in milliseconds since 1970, as records and headers carry it.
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

/// Both clocks, read once by the driver for a batch of inputs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// For deadlines.
    pub mono: Instant,
    /// For what is stored and shown.
    pub wall: Unix,
}

/// The earliest of these deadlines, if there is one. The last possible instant counts as none.
#[inline]
pub(crate) fn earliest(deadlines: &[Option<Instant>]) -> Option<Instant> {
    let first = deadlines.iter().fold(u64::MAX, |first, at| at.map_or(first, |at| at.0.min(first)));
    (first < u64::MAX).then_some(Instant(first))
}
