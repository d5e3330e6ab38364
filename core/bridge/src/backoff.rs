//! Retry delays with jitter.

use skylark_core::time::Instant;

use crate::position::mix;

const FIRST_DELAY_MS: u64 = 250;
/// The delay doubles up to this value, in ms, which suits a restart or an election.
const SHORT_OUTAGE_DELAY_MS: u64 = 2_000;
/// In a longer outage, the delay is the outage's duration divided by this number.
const OUTAGE_DIVISOR: u64 = 8;
/// A failure starts a new outage if it comes this long after the retry was due, in ms, plus twice the last delay.
const QUIET_MS: u64 = 10_000;

/// The state of one series of retries.
#[derive(Debug)]
pub struct Backoff {
    seed: u64,
    failures: u32,
    first_failure_at: Instant,
    delay_ms: u64,
    /// The earliest time for the next attempt.
    pub retry_at: Instant,
}

impl Backoff {
    pub const fn new(seed: u64) -> Self {
        Self { seed, failures: 0, first_failure_at: Instant(0), delay_ms: 0, retry_at: Instant(0) }
    }

    /// Records a failure, and returns the time of the next attempt, which is at most `max_ms` away.
    pub fn fail(&mut self, now: Instant, max_ms: u64) -> Instant {
        if self.failures == 0 || now.ms_since(self.retry_at) > QUIET_MS + 2 * self.delay_ms {
            self.failures = 0;
            self.first_failure_at = now;
        }
        let doubled = (FIRST_DELAY_MS << self.failures.min(8)).min(SHORT_OUTAGE_DELAY_MS);
        self.delay_ms = doubled.max(now.ms_since(self.first_failure_at) / OUTAGE_DIVISOR).min(max_ms);
        self.failures = self.failures.saturating_add(1);
        self.retry_at = now.plus_ms(self.jitter(self.delay_ms));
        self.retry_at
    }

    /// Returns a random delay between half of `ms` and `ms`.
    pub fn jitter(&mut self, ms: u64) -> u64 {
        self.seed = mix(self.seed, 1);
        ms - self.seed % (ms / 2 + 1)
    }

    /// Returns the number of failures in the current outage.
    pub const fn failures(&self) -> u32 {
        self.failures
    }

    pub const fn reset(&mut self) {
        self.failures = 0;
        self.retry_at = Instant(0);
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_day_offline_takes_few_attempts_and_a_new_outage_starts_short() {
        let mut backoff = Backoff::new(1);
        let mut now = Instant(0);
        let mut attempts = 0;
        while now < Instant(0).plus_ms(86_400_000) {
            let next = backoff.fail(now, 50_000);
            assert!((125..=50_000).contains(&next.ms_since(now)));
            now = next;
            attempts += 1;
        }
        assert!((2_000..2_500).contains(&attempts), "{attempts}");
        let later = now.plus_ms(120_000);
        assert!(backoff.fail(later, 50_000).ms_since(later) <= FIRST_DELAY_MS);
    }

    #[test]
    fn different_seeds_retry_at_different_times() {
        let times: BTreeSet<_> = (0..20).map(|seed| Backoff::new(seed).fail(Instant(0), 50_000)).collect();
        assert!(times.len() > 15, "{times:?}");
    }
}
