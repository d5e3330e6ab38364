//! Histogram of send latency, from the append to the response, over the current and the previous minute.
//!
//! Latencies are rounded up to two significant digits, so that a small number of buckets covers any range of values.

use skylark_core::prelude::*;

/// Label and exclusive upper bound, in ms, of each latency range in Apache's `putMessageDistributeTime` statistic.
const RANGES: [(&str, u64); 13] = [
    ("<=0ms", 1),
    ("0~10ms", 10),
    ("10~50ms", 50),
    ("50~100ms", 100),
    ("100~200ms", 200),
    ("200~500ms", 500),
    ("500ms~1s", 1000),
    ("1~2s", 2000),
    ("2~3s", 3000),
    ("3~4s", 4000),
    ("4~5s", 5000),
    ("5~10s", 10_000),
    ("10s~", u64::MAX),
];

/// A duration in hundredths of a millisecond.
pub type TensOfMicros = u64;

#[derive(Debug, Default)]
pub struct LatencyHistogram {
    /// Counts for the current and the previous minute, indexed by [`bucket_of`].
    minutes: [Vec<u32>; 2],
    max_us: u64,
}

impl LatencyHistogram {
    /// Records `count` latencies of `us` microseconds.
    pub fn add(&mut self, us: u64, count: u32) {
        let counts = &mut self.minutes[0];
        let at = bucket_of(us.div_ceil(10));
        if counts.len() <= at {
            counts.resize(at + 1, 0);
        }
        counts[at] = counts[at].saturating_add(count);
        self.max_us = self.max_us.max(us);
    }

    pub fn rotate_minute(&mut self) {
        self.minutes.swap(0, 1);
        self.minutes[0].clear();
    }

    /// Returns the highest latency since startup, in ms.
    pub fn max_ms(&self) -> u64 {
        self.max_us / 1000
    }

    /// Returns the latency at the given quantile, expressed in thousandths (990 is p99).
    pub fn quantile(&self, per_mille: u64) -> TensOfMicros {
        let total: u64 = self.counts().map(|(_, count)| count).sum();
        let mut seen = 0;
        let rank = (total * per_mille).div_ceil(1000);
        let mut counts = self.counts().skip_while(|(_, count)| {
            seen += count;
            seen < rank
        });
        counts.next().map_or(0, |(duration, _)| duration)
    }

    /// Formats the count of each latency range in the format of Apache's `putMessageDistributeTime` statistic.
    pub fn distribution(&self) -> String {
        let mut from = 0;
        let ranges = RANGES.map(|(name, end)| {
            let end = end.saturating_mul(100);
            let range = self.counts().filter(|(duration, _)| (from..end).contains(duration));
            let count: u64 = range.map(|(_, count)| count).sum();
            from = end;
            format!("[{name}]:{count}")
        });
        ranges.join(" ")
    }

    fn counts(&self) -> impl Iterator<Item = (TensOfMicros, u64)> {
        let [current, previous] = &self.minutes;
        let count = |minute: &Vec<u32>, at| minute.get(at).map_or(0, |count| u64::from(*count));
        (0..current.len().max(previous.len()))
            .map(move |at| (upper_bound(at), count(current, at) + count(previous, at)))
    }
}

/// Returns the bucket index of a duration. Each value below 100 has its own bucket, and each further power of ten has
/// 90 buckets.
fn bucket_of(mut duration: TensOfMicros) -> usize {
    let mut digits = 0;
    while duration >= 100 {
        duration = duration.div_ceil(10);
        digits += 1;
    }
    90 * digits + duration as usize
}

/// Returns the longest duration that falls into a bucket.
fn upper_bound(bucket: usize) -> TensOfMicros {
    let digits = bucket.saturating_sub(10) / 90;
    (bucket - 90 * digits) as u64 * 10_u64.pow(digits as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounding_adds_at_most_ten_percent() {
        for at in (0..100_000).chain([u64::MAX / 100]) {
            let rounded = upper_bound(bucket_of(at));
            assert!((at..=at + at / 10).contains(&rounded), "{at} is rounded to {rounded}");
        }
    }

    #[test]
    fn percentiles_and_ranges_cover_two_minutes() {
        let mut histogram = LatencyHistogram::default();
        assert_eq!((histogram.quantile(990), histogram.max_ms()), (0, 0));
        for _ in 0..98 {
            histogram.add(250, 1);
        }
        histogram.rotate_minute();
        histogram.add(14_000, 1);
        histogram.add(2_000_000, 1);
        assert_eq!([500, 980, 990, 999].map(|per_mille| histogram.quantile(per_mille)), [25, 25, 1400, 200_000]);
        assert_eq!(histogram.max_ms(), 2000);
        let ranges = histogram.distribution();
        assert!(ranges.starts_with("[<=0ms]:98 [0~10ms]:0 [10~50ms]:1 [50~100ms]:0"), "{ranges}");
        assert!(ranges.ends_with("[1~2s]:0 [2~3s]:1 [3~4s]:0 [4~5s]:0 [5~10s]:0 [10s~]:0"), "{ranges}");
        histogram.rotate_minute();
        assert_eq!(histogram.quantile(10), 1400);
        histogram.rotate_minute();
        assert_eq!((histogram.quantile(999), histogram.max_ms()), (0, 2000));
    }
}
