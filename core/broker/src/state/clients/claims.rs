//! Queue claims, which hand a queue from one member of a consumer group to the next without duplicates.
//!
//! A member claims a queue before it reads the group's offset, and releases the queue after its final commit. The next
//! owner's claim is refused in between, so it cannot start at an offset whose messages are still being processed.
//!
//! Unlike a queue lock, a claim is advisory: it ends with its connection, and it is neither persisted nor replicated.
//! A crashed member therefore delays no other member.

use alloc::sync::Arc;

use skylark_core::ids::ConnId;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::time::Instant;
use skylark_store::consume_queue::TopicKey;

/// The time for which a claim cannot be taken over, in ms.
const RENEWED_MS: u64 = 8_000;

/// A consumer group, a topic and a queue ID.
pub type ClaimKey = (Arc<str>, TopicKey, u32);

/// The connection that has claimed each queue.
#[derive(Debug, Default)]
pub struct QueueClaims {
    /// Each with the time of its last claim.
    holders: OrdMap<ClaimKey, (ConnId, Instant)>,
    by_conn: OrdMap<ConnId, OrdSet<ClaimKey>>,
}

impl QueueClaims {
    pub fn holder(&self, key: &ClaimKey) -> Option<ConnId> {
        self.holders.get(key).map(|(conn, _)| *conn)
    }

    /// Returns whether the holder keeps repeating its claim, as a closing consumer does until its timeout.
    pub fn is_renewed(&self, key: &ClaimKey, now: Instant) -> bool {
        self.recent_holder(key, now, RENEWED_MS).is_some()
    }

    /// Returns the holder if its last claim is less than `max_age_ms` old.
    pub fn recent_holder(&self, key: &ClaimKey, now: Instant, max_age_ms: u64) -> Option<ConnId> {
        self.holders.get(key).filter(|(_, at)| now.ms_since(*at) < max_age_ms).map(|(conn, _)| *conn)
    }

    pub fn keys(&self) -> impl Iterator<Item = &ClaimKey> {
        self.holders.keys()
    }

    /// Makes `conn` the holder. Records nothing if that would exceed `max` claims (SEC-10).
    pub fn grant(&mut self, key: ClaimKey, conn: ConnId, now: Instant, max: usize) {
        if let Some((_, at)) = self.holders.get_mut(&key).filter(|(holder, _)| *holder == conn) {
            *at = now;
            return;
        }
        if let Some(previous) = self.holder(&key) {
            self.release(&key, previous);
        }
        if self.holders.len() < max {
            self.holders.insert(key.clone(), (conn, now));
            self.by_conn.entry(conn).or_default().insert(key);
        }
    }

    /// Removes a claim if `conn` holds it.
    pub fn release(&mut self, key: &ClaimKey, conn: ConnId) {
        if self.by_conn.get_mut(&conn).is_some_and(|keys| keys.remove(key)) {
            self.holders.remove(key);
        }
    }

    pub fn on_closed(&mut self, conn: ConnId) {
        for key in self.by_conn.remove(&conn).unwrap_or_default() {
            self.holders.remove(&key);
        }
    }
}
