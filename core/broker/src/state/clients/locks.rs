//! Queue locks, which give one consumer of a group exclusive access to a queue for orderly consumption (request codes
//! 41 and 42).
//!
//! A lock expires after a minute unless the holder renews it. After an unlock, the last holder is remembered for
//! another minute, so that a consumer that lost the queue cannot commit offsets for it (ORD-4). An offset commit
//! carries no client id, so it is attributed to the consumer whose heartbeats use the same connection.
//!
//! A consumer that has never held a lock is assumed to consume concurrently, for example because the application
//! switched away from orderly consumption. Such a consumer may commit offsets for a queue once the lock holder has left
//! the group, whether or not the holder unlocked the queue.
//!
//! Unlike in Apache RocketMQ, locks survive a restart. A master saves the holders (see `persist_locks`), and a Raft
//! group replicates them (see `replication::raft::locks`).

use skylark_core::backend::table_writer::Version;
use skylark_core::ids::Call;
use skylark_core::ordered::OrdMap;
use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_core::wire::body::MessageQueue;
use skylark_store::consume_queue::TopicKey;

/// Lifetime of a lock in milliseconds. Java: `rocketmq.broker.rebalance.lockMaxLiveTime`.
const LOCK_TTL_MS: u64 = 60_000;
/// Time after which no consumer still relies on a lock that it has not renewed, in ms. Clients trust a lock for 30 s
/// after the response, and the rest allows for a delayed response.
pub const GRACE_PERIOD_MS: u64 = 35_000;
/// Maximum number of previous holders remembered per lock. The oldest holder is evicted first.
const MAX_PREVIOUS_HOLDERS: usize = 8;

#[derive(Debug)]
pub struct Lock {
    pub client: String,
    /// Previous holders, oldest first.
    previous: Vec<String>,
    /// The time at which the lock expires. After an unlock, the time at which this entry is removed from the table.
    pub expires_at: Instant,
    pub held: bool,
    /// The first version of the lock file that names the holder, or `None` if no save is scheduled yet.
    version: Option<Version>,
}

/// The response to a lock request, which lists the queues that `client` holds.
#[derive(Debug)]
pub struct PendingGrant {
    pub call: Call,
    pub group: String,
    pub client: String,
    pub queues: Vec<((TopicKey, u32), MessageQueue)>,
    /// The version of the lock file that names `client` as the holder of all `queues`.
    pub version: Version,
}

/// All queue locks, by consumer group and queue.
#[derive(Debug, Default)]
pub struct QueueLocks {
    table: OrdMap<String, OrdMap<(TopicKey, u32), Lock>>,
    /// Set if this store's previous broker was a replica. Until this time, consumers may rely on locks that the table
    /// does not contain.
    pub incomplete_until: Option<Instant>,
}

impl QueueLocks {
    /// Acquires or renews a lock for `client`. Returns `false` if another client holds it.
    pub fn lock(&mut self, now: Instant, group: &str, queue: (TopicKey, u32), client: &str) -> bool {
        let expires_at = now.plus_ms(LOCK_TTL_MS);
        let locks = match self.table.get_mut(group) {
            Some(locks) => locks,
            None => self.table.entry(group.to_owned()).or_default(),
        };
        let lock = locks.entry(queue).or_insert_with(|| Lock {
            client: client.to_owned(),
            previous: Vec::new(),
            expires_at,
            held: true,
            version: None,
        });
        if lock.client != client {
            if lock.held && now <= lock.expires_at && !planted(Bug::LockForAll) {
                return false;
            }
            lock.previous.retain(|previous| previous != client);
            if lock.previous.len() == MAX_PREVIOUS_HOLDERS {
                lock.previous.remove(0);
            }
            lock.previous.push(core::mem::replace(&mut lock.client, client.to_owned()));
            lock.version = None;
        }
        lock.held = true;
        lock.expires_at = expires_at;
        true
    }

    /// Records a grant or release that the Raft leader made, regardless of who holds the lock locally.
    #[cfg(feature = "raft")]
    pub fn assign(
        &mut self,
        now: Instant,
        group: &str,
        queue: (TopicKey, u32),
        client: &str,
        held: bool,
        remaining_ms: Option<u64>,
    ) {
        if let Some(lock) = self.table.get_mut(group).and_then(|locks| locks.get_mut(&queue)) {
            lock.held = false;
        }
        self.lock(now, group, queue, client);
        if !held {
            self.unlock(now, group, queue, client);
        }
        if let Some((lock, ms)) = self.table.get_mut(group).and_then(|locks| locks.get_mut(&queue)).zip(remaining_ms) {
            lock.expires_at = now.plus_ms(ms.min(LOCK_TTL_MS));
        }
    }

    /// Restores a saved lock. It expires after [`GRACE_PERIOD_MS`] unless `client` renews it.
    pub fn restore(&mut self, now: Instant, group: &str, queue: (TopicKey, u32), client: &str) {
        let expires_at = now.plus_ms(GRACE_PERIOD_MS);
        let lock = Lock { client: client.to_owned(), previous: Vec::new(), expires_at, held: true, version: Some(0) };
        self.table.entry(group.to_owned()).or_default().insert(queue, lock);
    }

    /// Returns the first version of the lock file that names the holder of a queue. If no version does yet, that is
    /// `next`, which the caller must then save.
    pub fn schedule_save(&mut self, group: &str, queue: (TopicKey, u32), next: Version) -> Version {
        let lock = self.table.get_mut(group).and_then(|locks| locks.get_mut(&queue));
        lock.map_or(0, |lock| *lock.version.get_or_insert(next))
    }

    /// Returns whether `client` holds a queue, and version `saved` of the lock file records that.
    pub fn is_saved(&self, group: &str, queue: (TopicKey, u32), client: &str, saved: Version) -> bool {
        let lock = self.table.get(group).and_then(|locks| locks.get(&queue));
        lock.is_some_and(|lock| lock.client == client && lock.version.is_some_and(|version| version <= saved))
    }

    /// Returns the consumer group, queue and holder of each held lock.
    pub fn held(&self) -> impl Iterator<Item = (&str, (TopicKey, u32), &str)> {
        self.entries().filter(|(.., lock)| lock.held).map(|(group, queue, lock)| (group, queue, &*lock.client))
    }

    /// Returns each held or recently released lock, with its consumer group and queue.
    pub fn entries(&self) -> impl Iterator<Item = (&str, (TopicKey, u32), &Lock)> {
        self.table.iter().flat_map(|(group, locks)| locks.iter().map(move |(queue, lock)| (&**group, *queue, lock)))
    }

    /// Returns the client that holds a queue.
    pub fn holder(&self, group: &str, queue: (TopicKey, u32)) -> Option<&str> {
        self.table.get(group)?.get(&queue).filter(|lock| lock.held).map(|lock| &*lock.client)
    }

    /// Returns whether the table has an entry for the queue, for a lock that is held or was recently released.
    pub fn contains(&self, group: &str, queue: (TopicKey, u32)) -> bool {
        self.table.get(group).is_some_and(|locks| locks.contains_key(&queue))
    }

    /// Releases a lock. Returns `false` and changes nothing if `client` does not hold the lock.
    pub fn unlock(&mut self, now: Instant, group: &str, queue: (TopicKey, u32), client: &str) -> bool {
        let lock = self.table.get_mut(group).and_then(|locks| locks.get_mut(&queue));
        let Some(lock) = lock.filter(|lock| lock.client == client && lock.held) else { return false };
        lock.held = false;
        lock.expires_at = now.plus_ms(LOCK_TTL_MS);
        lock.version = None;
        true
    }

    /// Returns whether a consumer group holds any lock, which means that it consumes in order.
    pub fn has_any(&self, now: Instant, group: &str) -> bool {
        self.table.get(group).is_some_and(|locks| locks.values().any(|lock| lock.held && now <= lock.expires_at))
    }

    /// Returns the other client whose lock on `queue` prevents `client` from committing an offset, if any.
    ///
    /// The lock must be held or recently released. It blocks the commit in either of two cases:
    /// - Its owner is still a member of the consumer group.
    /// - `client` is itself an orderly consumer in the group.
    pub fn conflicting_holder(
        &self,
        now: Instant,
        group: &str,
        queue: (TopicKey, u32),
        client: &str,
        is_member: impl Fn(&str) -> bool,
    ) -> Option<&str> {
        let locks = self.table.get(group)?;
        let lock = locks.get(&queue).filter(|lock| lock.client != client && now <= lock.expires_at)?;
        let orderly = |lock: &Lock| lock.client == client || lock.previous.iter().any(|previous| previous == client);
        (is_member(&lock.client) || locks.values().any(orderly)).then_some(&*lock.client)
    }

    /// Removes expired locks. Returns whether that changed the content of the lock file.
    pub fn expire(&mut self, now: Instant) -> bool {
        let mut changed = self.incomplete_until.take_if(|until| *until <= now).is_some();
        self.table.retain(|_, locks| {
            locks.retain(|_, lock| {
                changed |= lock.held && now > lock.expires_at;
                now <= lock.expires_at
            });
            !locks.is_empty()
        });
        changed
    }

    /// Returns the number of lock entries. A released lock still counts until its entry expires.
    pub fn len(&self) -> usize {
        self.table.values().map(OrdMap::len).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUEUE: (TopicKey, u32) = (TopicKey(0), 0);

    #[test]
    fn lock_is_renewed_expires_and_is_released() {
        // This test covers guarantee ORD-4.
        let mut locks = QueueLocks::default();
        let at = |ms| Instant(0).plus_ms(ms);
        assert!(locks.lock(at(0), "G", QUEUE, "a"));
        assert!(!locks.lock(at(60_000), "G", QUEUE, "b"), "one holder at a time");
        assert!(locks.lock(at(60_000), "H", QUEUE, "b"), "groups lock independently");
        assert!(locks.lock(at(60_000), "G", QUEUE, "a"), "renewed");
        assert!(!locks.lock(at(120_000), "G", QUEUE, "b"));
        assert!(locks.lock(at(120_001), "G", QUEUE, "b"), "expired");
        locks.unlock(at(120_002), "G", QUEUE, "a");
        assert!(!locks.lock(at(120_002), "G", QUEUE, "a"), "only the holder can unlock");
        assert!(locks.has_any(at(120_002), "G"));
        locks.unlock(at(120_002), "G", QUEUE, "b");
        assert!(!locks.has_any(at(120_002), "G"));
        assert!(locks.lock(at(120_002), "G", QUEUE, "a"));
        locks.expire(at(180_002));
        assert_eq!(locks.len(), 1, "the lock of group H expired");
    }

    #[test]
    fn previous_holder_cannot_commit() {
        // This test covers guarantee ORD-4.
        let mut locks = QueueLocks::default();
        let at = |ms| Instant(0).plus_ms(ms);
        let other = |locks: &QueueLocks, at, client: &str| {
            locks.conflicting_holder(at, "G", QUEUE, client, |_| true).map(String::from)
        };
        assert_eq!(other(&locks, at(0), "a"), None, "the queue was never locked");
        locks.lock(at(0), "G", QUEUE, "a");
        locks.lock(at(60_001), "G", QUEUE, "b");
        assert_eq!(other(&locks, at(60_002), "a").as_deref(), Some("b"));
        assert_eq!(other(&locks, at(60_002), "b"), None);
        locks.unlock(at(60_003), "G", QUEUE, "b");
        assert_eq!(other(&locks, at(60_004), "b"), None, "the holder may commit after unlocking");
        assert_eq!(other(&locks, at(60_004), "a").as_deref(), Some("b"));
        assert_eq!(other(&locks, at(200_000), "a"), None, "the group no longer consumes in order");
    }

    #[test]
    fn earlier_holder_cannot_commit() {
        // This test covers guarantee ORD-4.
        let mut locks = QueueLocks::default();
        let at = |ms| Instant(0).plus_ms(ms);
        locks.lock(at(0), "G", QUEUE, "a");
        for client in ["b", "c"] {
            locks.lock(at(60_001), "G", QUEUE, client);
            locks.unlock(at(60_001), "G", QUEUE, client);
        }
        assert_eq!(locks.conflicting_holder(at(60_002), "G", QUEUE, "a", |client| client == "a"), Some("c"));
    }

    #[test]
    fn departed_holder_does_not_block_concurrent_consumer() {
        let mut locks = QueueLocks::default();
        let at = |ms| Instant(0).plus_ms(ms);
        locks.lock(at(0), "G", QUEUE, "a");
        locks.unlock(at(1), "G", QUEUE, "a");
        locks.lock(at(2), "G", QUEUE, "b");
        locks.unlock(at(3), "G", QUEUE, "b");
        let other = |client, is_member: bool| locks.conflicting_holder(at(4), "G", QUEUE, client, |_| is_member);
        assert_eq!(other("new", true), Some("b"), "the last holder may still commit");
        assert_eq!(other("new", false), None);
        assert_eq!(other("a", false), Some("b"), "an orderly consumer must lock first");
        // Consumer "c" locks the queue and never unlocks it, as if it had been killed.
        locks.lock(at(4), "G", QUEUE, "c");
        let other = |client, is_member: bool| locks.conflicting_holder(at(5), "G", QUEUE, client, |_| is_member);
        assert_eq!((other("new", true), other("new", false), other("a", false)), (Some("c"), None, Some("c")));
    }
}
