//! Rate quotas in messages and bytes per second, for sends to a topic and for the sends and pulls of a client
//! connection.
//!
//! A request over quota is refused with a retry delay; it is never queued. One second's allowance can be used in a
//! burst. A request that is larger than the remaining allowance is still accepted, and later requests are refused until
//! the average rate is back within the quota. No state is kept if no quota is set.

use core::borrow::Borrow;

use skylark_core::config::Quota;
use skylark_core::ids::ConnId;
use skylark_core::ordered::OrdMap;
use skylark_core::time::Instant;
use skylark_store::consume_queue::TopicKey;

/// The size of an allowed burst, expressed as milliseconds of traffic at the configured rate.
const BURST_MS: u64 = 1000;

/// The state of one quota: index 0 is for messages, and index 1 is for bytes. Each value is the time at which the
/// configured rate catches up with the usage so far. For example, 500 messages at 100 per second move that time 5 s
/// ahead.
type ThrottleState = [Instant; 2];

/// The topic or connection that a rate limit applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuotaKey {
    /// The quota for messages sent to one topic.
    Topic(TopicKey),
    /// The quota for messages sent on one connection.
    Producer(ConnId),
    /// The quota for pulls and pops on one connection.
    Consumer(ConnId),
}

/// Recent usage of the topics, connections or token subjects that have a quota.
#[derive(Debug)]
pub struct Quotas<K = QuotaKey> {
    usage: OrdMap<K, ThrottleState>,
}

impl<K> Default for Quotas<K> {
    fn default() -> Self {
        Self { usage: OrdMap::new() }
    }
}

impl<K: Ord> Quotas<K> {
    /// Checks the quota for `key`. If it is exceeded, the error is the retry delay in milliseconds.
    pub fn check(&self, now: Instant, key: impl Borrow<K>) -> Result<(), u64> {
        let Some(state) = self.usage.get(key.borrow()) else { return Ok(()) };
        let latest = state[0].max(state[1]);
        if latest <= now.plus_ms(BURST_MS) { Ok(()) } else { Err(latest.ms_since(now.plus_ms(BURST_MS)) + 1) }
    }

    /// Charges messages and bytes to the quota for `key`.
    pub fn charge(&mut self, now: Instant, key: K, quota: Quota, messages: u64, bytes: u64) {
        if quota.is_unlimited() || messages == 0 {
            return;
        }
        let state = self.usage.entry(key).or_insert([now; 2]);
        for (at, rate, amount) in [(0, quota.messages, messages), (1, quota.bytes, bytes)] {
            let micros = amount.saturating_mul(1_000_000).checked_div(rate).unwrap_or(0);
            state[at] = Instant(state[at].max(now).0.saturating_add(micros));
        }
    }

    /// Stops tracking each topic and connection whose past usage no longer counts against its quota. The map holds at
    /// most one entry per quota, so it needs no size limit.
    pub fn expire(&mut self, now: Instant) {
        self.usage.retain(|_, state| state[0].max(state[1]) > now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quota_allows_burst_then_returns_retry_delay() {
        let mut quotas = Quotas::<QuotaKey>::default();
        let at = |ms| Instant(0).plus_ms(ms);
        let key = QuotaKey::Producer(ConnId(1));
        let quota = Quota { messages: 10, bytes: 1000 };
        for _ in 0..11 {
            quotas.check(at(0), key).expect("within the burst allowance");
            quotas.charge(at(0), key, quota, 1, 10);
        }
        assert_eq!(quotas.check(at(0), key), Err(101));
        assert_eq!(quotas.check(at(0), QuotaKey::Consumer(ConnId(1))), Ok(()), "pulls have a separate quota");
        assert_eq!(quotas.check(at(100), key), Ok(()));
        // The byte quota is separate from the message quota. A request that exceeds the allowed burst of bytes is
        // accepted, but later requests must wait.
        quotas.charge(at(100), key, quota, 1, 5000);
        assert_eq!(quotas.check(at(100), key), Err(4011));
        assert_eq!(quotas.check(at(4210), key), Ok(()));
        quotas.expire(at(5210));
        assert!(quotas.usage.is_empty());
        quotas.charge(at(0), key, Quota::default(), 1 << 40, 1 << 40);
        assert!(quotas.usage.is_empty(), "no state is kept without a quota");
    }
}
