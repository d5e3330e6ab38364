//! Learns the number of records that a broker returns for one pull, so that a pipelined range fits in one response.
//!
//! A cache miss also shortens a response, and a cold backlog has many. The limit therefore falls only after a series of
//! short responses, and only to the longest of them.

/// A Skylark broker's default limit.
pub const MAX_PULL_COUNT: u64 = 256;
/// The number of short responses that lowers the limit, unless a longer response is complete in between.
const SHORT_RESPONSES: u32 = 16;
/// The number of complete responses after which the lane tries a higher count.
const PROBE_INTERVAL: u32 = 256;

#[derive(Debug)]
pub struct CountLimit {
    limit: u64,
    /// The length of the current series of short responses, and the highest count in it.
    short_responses: u32,
    longest_short: u64,
    complete_responses: u32,
}

impl Default for CountLimit {
    fn default() -> Self {
        Self::new(MAX_PULL_COUNT)
    }
}

impl CountLimit {
    const fn new(limit: u64) -> Self {
        Self { limit, short_responses: 0, longest_short: 0, complete_responses: 0 }
    }

    pub const fn get(&self) -> u64 {
        self.limit
    }

    /// Records a response that has all `count` requested records.
    pub fn on_complete(&mut self, count: u64) {
        if count > self.longest_short {
            self.short_responses = 0;
            self.longest_short = 0;
        }
        self.complete_responses += 1;
        if self.complete_responses == PROBE_INTERVAL {
            *self = Self::new((2 * self.limit).min(MAX_PULL_COUNT));
        }
    }

    /// Records a response that has only `count` of the requested records, although more would have fit.
    pub fn on_short(&mut self, count: u64) {
        self.short_responses += 1;
        self.longest_short = self.longest_short.max(count);
        if self.short_responses == SHORT_RESPONSES {
            *self = Self::new(self.longest_short.min(MAX_PULL_COUNT));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pulls 1,000 ranges from a broker that ends each response at the offset that `response_end` returns. Returns the
    /// average size of a range.
    fn average_range(response_end: impl Fn(u64) -> u64) -> u64 {
        let mut limit = CountLimit::default();
        let mut offset = 0;
        for _ in 0..1000 {
            let to = offset + limit.get();
            while offset < to {
                let next = response_end(offset).min(to);
                if next == to {
                    limit.on_complete(next - offset);
                } else {
                    limit.on_short(next - offset);
                }
                offset = next;
            }
        }
        offset / 1000
    }

    #[test]
    fn ranges_shrink_to_a_brokers_limit() {
        assert!((32..40).contains(&average_range(|from| from + 32)));
    }

    #[test]
    fn a_cache_miss_at_every_page_does_not_shrink_the_ranges() {
        for page in [204, 1024] {
            assert!(average_range(|from| (from + 1).next_multiple_of(page)) > 150, "pages of {page} entries");
        }
    }
}
