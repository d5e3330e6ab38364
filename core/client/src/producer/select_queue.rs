//! Queue selection for sends: round-robin with fault avoidance, or by key.

use alloc::collections::VecDeque;
use alloc::sync::Arc;

use skylark_core::record::java_hash;
use skylark_core::time::Instant;
use skylark_core::wire::body::placement::queue_index;

use crate::message::{MessageQueue, OutgoingMessage, SHARD_BY};
use crate::route_table::CachedRoute;
use crate::vec_map::VecMap;
use crate::{ConsumerId, Event};

/// Time for which a broker is avoided after a failed send, in ms.
const FAILURE_AVOID_MS: u64 = 10_000;
/// Pairs of a minimum send latency and how long a broker with that latency is avoided, both in ms. The values are those
/// of the Java client.
const LATENCY_AVOID_MS: [(u64, u64); 5] =
    [(15_000, 30_000), (5_000, 10_000), (3_000, 6_000), (1_800, 5_000), (550, 2_000)];

/// The brokers that sends avoid, each with the time at which avoidance ends.
#[derive(Debug, Default)]
pub(crate) struct FaultyBrokers(VecMap<Arc<str>, Instant>);

impl FaultyBrokers {
    /// Records a send failure that is likely to persist, so that sends avoid the broker for `FAILURE_AVOID_MS`.
    pub(crate) fn record_failure(&mut self, now: Instant, broker: &Arc<str>) {
        self.0.insert(broker.clone(), now.plus_ms(FAILURE_AVOID_MS));
    }

    /// Records a successful send that took `latency` ms. This normally removes the broker from the faulty list. With
    /// `avoid_slow`, a high latency instead makes later sends avoid the broker for a while.
    pub(crate) fn record_success(&mut self, now: Instant, broker: &Arc<str>, latency: u64, avoid_slow: bool) {
        match LATENCY_AVOID_MS.iter().find(|(min, _)| avoid_slow && latency >= *min) {
            Some((_, duration)) => drop(self.0.insert(broker.clone(), now.plus_ms(*duration))),
            None if self.0.is_empty() => {}
            None => drop(self.0.remove(broker)),
        }
    }

    fn contains(&self, now: Instant, broker: &str) -> bool {
        self.0.get(broker).is_some_and(|until| now < *until)
    }
}

/// Selects the next queue in round-robin order. `last` is the broker of the send's previous attempt. Prefers a broker
/// that is neither faulty nor `last`, then any broker other than `last`, then any queue.
pub(crate) fn select_queue<'q>(
    queues: &'q [MessageQueue],
    cursor: &mut usize,
    last: Option<&str>,
    (now, faulty): (Instant, &FaultyBrokers),
) -> Option<&'q MessageQueue> {
    if queues.is_empty() {
        return None;
    }
    let mut next = || {
        let queue = queues.get(*cursor % queues.len());
        *cursor = (*cursor % queues.len() + 1) % queues.len();
        queue
    };
    for allow_faulty in [false, true] {
        for _ in 0..queues.len() {
            let other = next().filter(|queue| last.is_none_or(|last| *queue.broker != *last));
            if let Some(queue) = other.filter(|queue| allow_faulty || !faulty.contains(now, &queue.broker)) {
                return Some(queue);
            }
        }
    }
    next()
}

/// Returns the hash of the message's sharding key, if it has one.
pub(crate) fn sharding_hash(message: &OutgoingMessage) -> Option<i32> {
    message.properties.get(SHARD_BY).map(|key| java_hash(key))
}

/// Selects the queue for a sharding key's hash. Emits [`Event::Assigned`] if the topic's queues changed since the last
/// send with a sharding key, because keys may then map to different queues.
pub(crate) fn select_by_key(topic: &mut CachedRoute, hash: i32, events: &mut VecDeque<Event>) -> Option<MessageQueue> {
    let queue = by_hash(&topic.keys, hash)?.clone();
    if topic.keyed != topic.keys {
        if !topic.keyed.is_empty() {
            events.push_back(Event::Assigned { consumer: ConsumerId::KEYS, queues: topic.keys.clone() });
        }
        topic.keyed.clone_from(&topic.keys);
    }
    Some(queue)
}

/// Maps a hash to a queue.
pub(super) fn by_hash(queues: &[MessageQueue], hash: i32) -> Option<&MessageQueue> {
    queues.get(queue_index(hash, queues.len() as i32) as usize)
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;
    use alloc::vec::Vec;

    use super::*;

    fn queues(brokers: &[(&str, i32)]) -> Vec<MessageQueue> {
        let all = brokers.iter().flat_map(|(broker, n)| (0..*n).map(move |id| (*broker, id)));
        all.map(|(broker, id)| MessageQueue { topic: "T".into(), broker: broker.into(), id }).collect()
    }

    /// Calls `select_queue` with no broker marked as faulty.
    fn select<'q>(queues: &'q [MessageQueue], cursor: &mut usize, last: Option<&str>) -> Option<&'q MessageQueue> {
        super::select_queue(queues, cursor, last, (Instant(0), &FaultyBrokers::default()))
    }

    #[test]
    fn failed_or_slow_broker_is_avoided_temporarily() {
        let three_brokers = queues(&[("a", 1), ("b", 1), ("c", 1)]);
        let mut faulty = FaultyBrokers::default();
        let a: Arc<str> = "a".into();
        let b: Arc<str> = "b".into();
        let selected = |faulty: &FaultyBrokers, ms, last| {
            let mut cursor = 0;
            let selected = (0..3)
                .map(|_| super::select_queue(&three_brokers, &mut cursor, last, (Instant(0).plus_ms(ms), faulty)));
            selected.flatten().map(|queue| &*queue.broker).collect::<alloc::string::String>()
        };
        faulty.record_failure(Instant(0), &a);
        assert_eq!((selected(&faulty, 9_999, None), selected(&faulty, 10_000, None)), ("bcb".into(), "abc".into()));
        assert_eq!(selected(&faulty, 0, Some("b")), "ccc");
        faulty.record_failure(Instant(0), &b);
        assert_eq!(selected(&faulty, 0, Some("c")), "aba", "a faulty broker is preferred to the one that just failed");
        faulty.record_success(Instant(0), &a, 600, false);
        assert_eq!(selected(&faulty, 0, None), "aca", "a broker is no longer avoided after a successful send");
        for (latency, duration) in
            [(549, 0), (550, 2_000), (1_800, 5_000), (3_000, 6_000), (5_000, 10_000), (15_000, 30_000)]
        {
            let mut faulty = FaultyBrokers::default();
            faulty.record_success(Instant(0), &a, latency, true);
            let is_avoided = |ms| faulty.contains(Instant(0).plus_ms(ms), "a");
            assert!(!is_avoided(duration) && (duration == 0 || is_avoided(duration - 1)), "{latency} ms");
        }
    }

    #[test]
    fn queues_are_selected_round_robin() {
        let queues = queues(&[("a", 2), ("b", 1)]);
        let mut cursor = 1;
        let selected: Vec<_> =
            (0..5).filter_map(|_| select(&queues, &mut cursor, None)).map(ToString::to_string).collect();
        assert_eq!(selected, ["T/a/1", "T/b/0", "T/a/0", "T/a/1", "T/b/0"]);
    }

    #[test]
    fn retry_prefers_a_different_broker() {
        let two_brokers = queues(&[("a", 3), ("b", 1)]);
        assert_eq!(select(&two_brokers, &mut 0, Some("a")).map(ToString::to_string).as_deref(), Some("T/b/0"));
        let single_broker = queues(&[("a", 2)]);
        assert_eq!(select(&single_broker, &mut 1, Some("a")).map(|queue| &*queue.broker), Some("a"));
        assert!(select(&[], &mut 0, None).is_none());
    }

    #[test]
    fn sharding_key_selects_same_queue_as_java() {
        let all = queues(&[("a", 3), ("b", 2)]);
        // Java's `String.hashCode` of these keys is 97, 96354 and -1581185528.
        for (key, queue) in [("a", "T/a/2"), ("abc", "T/b/1"), ("customer-7", "T/b/0")] {
            assert_eq!(by_hash(&all, java_hash(key)).map(ToString::to_string).as_deref(), Some(queue), "{key}");
        }
        assert!(by_hash(&[], 5).is_none());
    }

    #[test]
    fn cursor_wraps_when_queue_count_shrinks() {
        let mut cursor = 7;
        assert_eq!(select(&queues(&[("a", 2)]), &mut cursor, None).map(|queue| queue.id), Some(1));
        assert_eq!(cursor, 0);
    }
}
