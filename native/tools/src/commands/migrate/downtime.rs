//! Estimates how long a cutover takes, from the duration of the dry run and the rate of an earlier copy.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use skylark_core::wire::request::Request;

use super::plan::Plan;
use super::{Migration, Result, concurrently};

/// The number of requests with which the cost of one is measured.
const SAMPLES: usize = 64;
/// The factor by which the messages to copy may exceed the measured ones. The start of a copy dominates a small one.
const MAX_EXTRAPOLATION: u64 = 100;
/// The number of records that Apache's broker returns for a pull that reads its disk.
const RECORDS_PER_PULL: u64 = 8;

/// The largest copy of the earlier runs.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct CopyRate {
    messages: u64,
    ms: u64,
}

/// The work of a cutover that its dry run has not done.
pub(super) struct Work {
    pub new_messages: u64,
    pub pending_messages: u64,
    pub offsets: usize,
}

impl CopyRate {
    pub(super) fn record(&mut self, messages: u64, elapsed: Duration) {
        if messages > self.messages {
            *self = Self { messages, ms: elapsed.as_millis() as u64 };
        }
    }

    /// Returns `None` if no comparable copy was measured.
    fn duration_of(self, messages: u64) -> Option<Duration> {
        (messages <= self.messages.saturating_mul(MAX_EXTRAPOLATION))
            .then(|| Duration::from_millis(messages.saturating_mul(self.ms) / self.messages.max(1)))
    }
}

/// `checks` is the duration of the dry run, whose reads the cutover repeats.
pub(super) async fn estimate(
    Migration { source, saved, .. }: &Migration,
    plan: &Plan,
    checks: Duration,
    work: &Work,
) -> Result<Option<Duration>> {
    let started = Instant::now();
    let hosts = plan.topics.iter().flat_map(|topic| &topic.source);
    let samples = hosts.clone().cycle().take(SAMPLES).map(async |(broker, config)| {
        Ok(source.cluster.request(source.broker(broker)?, &Request::TopicStats { topic: &config.name }).await?)
    });
    concurrently(samples).await?;
    // The cutover asks both clusters for each topic's offsets once more. It reads the pending messages one pull at a time.
    let pulls = work.pending_messages.div_ceil(RECORDS_PER_PULL) * super::CONCURRENCY as u64;
    let requests = (2 * hosts.count() + work.offsets) as u64 + pulls;
    let requests = Duration::from_micros((started.elapsed().as_micros() as u64 / SAMPLES as u64) * requests);
    Ok(saved.rate.duration_of(work.new_messages).map(|copy| checks + requests + copy))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_copy_predicts_the_duration_of_comparable_ones() {
        let mut rate = CopyRate::default();
        assert_eq!([0, 1].map(|messages| rate.duration_of(messages)), [Some(Duration::ZERO), None]);
        rate.record(1_000, Duration::from_secs(2));
        rate.record(3, Duration::from_secs(1));
        assert_eq!([5_000, 100_001].map(|messages| rate.duration_of(messages)), [Some(Duration::from_secs(10)), None]);
    }
}
