//! Pacing and latency statistics, shared by `skylark bench` and `cargo xtask bench`.
//!
//! At a fixed rate, requests follow a [`Schedule`] that does not depend on the responses, and each latency runs from
//! the scheduled time. A server that stalls is therefore charged for every request that was due during the stall, which
//! avoids coordinated omission.

use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

/// The times at which the requests of a fixed-rate load are due. Requests are numbered from 0.
#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    pub start: Instant,
    /// Requests per second.
    pub rate: NonZeroU32,
}

impl Schedule {
    pub fn due(&self, request: u64) -> Instant {
        self.start + Duration::from_secs(request) / self.rate.get()
    }

    /// Returns the number of requests that are due before `elapsed` has passed since the start.
    pub fn requests_in(&self, elapsed: Duration) -> u64 {
        (elapsed.as_nanos() * u128::from(self.rate.get())).div_ceil(1_000_000_000) as u64
    }

    /// Blocks the thread until `request` is due. Tokio's timers are not an alternative, because they round up to a
    /// millisecond, which is more than a typical latency.
    pub fn sleep_until_due(&self, request: u64) {
        std::thread::sleep(self.due(request).saturating_duration_since(Instant::now()));
    }
}

/// A latency distribution of constant size, accurate to 0.1%. Latencies above one day count as one day.
#[derive(Clone, Debug)]
pub struct Latencies {
    nanoseconds: Histogram<u64>,
}

impl Default for Latencies {
    fn default() -> Self {
        let max = Duration::from_hours(24).as_nanos() as u64;
        Self { nanoseconds: Histogram::new_with_max(max, 3).expect("valid histogram bounds") }
    }
}

impl Latencies {
    pub fn record(&mut self, latency: Duration) {
        self.nanoseconds.saturating_record(u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX));
    }

    pub fn count(&self) -> u64 {
        self.nanoseconds.len()
    }

    /// Returns the lowest latency that `percent` percent of the recorded latencies do not exceed, in ms.
    pub fn percentile_ms(&self, percent: f64) -> f64 {
        Duration::from_nanos(self.nanoseconds.value_at_percentile(percent)).as_secs_f64() * 1e3
    }

    pub fn clear(&mut self) {
        self.nanoseconds.reset();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schedule_does_not_drift() {
        let schedule = Schedule { start: Instant::now(), rate: NonZeroU32::new(3).expect("not zero") };
        assert_eq!(schedule.due(0), schedule.start);
        assert_eq!(schedule.due(3_000_000) - schedule.start, Duration::from_secs(1_000_000));
        assert_eq!([0, 1, 1000, 1001].map(|ms| schedule.requests_in(Duration::from_millis(ms))), [0, 1, 3, 4]);
    }

    #[test]
    fn percentiles_match_the_nearest_rank() {
        let mut latencies = Latencies::default();
        (1..=1000).for_each(|step| latencies.record(Duration::from_micros(step * 10)));
        for (percent, expected) in [(50.0, 5.0), (99.0, 9.9), (100.0, 10.0)] {
            let actual = latencies.percentile_ms(percent);
            assert!((actual / expected - 1.0).abs() <= 0.001, "p{percent} is {actual}");
        }
        latencies.record(Duration::MAX);
        assert_eq!(latencies.count(), 1001);
    }
}
