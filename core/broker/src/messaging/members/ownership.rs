//! Divides a group's queues between the members that pull and those that pop, so that each message goes to one of them.
//!
//! A pulling member owns a queue through a claim or a lock. Apache's clients send no claims, so their pulls and commits
//! stand in for them. Pops leave an owned queue alone, and its owner starts after the popped messages.

use crate::Broker;
use crate::state::clients::claims::ClaimKey;
use skylark_core::ids::ConnId;
use skylark_core::prelude::*;
use skylark_core::wire::types::ReadMode;
use skylark_store::Store;
use skylark_store::consume_queue::TopicKey;

/// The time after its last pull or commit for which Apache's client owns a queue, in ms. Its long polls last up to 20 s.
const PULLER_MS: u64 = 25_000;

impl<S: Store> Broker<S> {
    /// Records that a connection pulls or commits a queue.
    pub(crate) fn note_puller(&mut self, conn: ConnId, group: &str, (topic, id): (TopicKey, u32)) {
        let members = self.clients.groups.consumers(group).filter(|members| !members.is_broadcasting());
        if members.and_then(|it| it.profile_of(conn)).is_some_and(|it| it.pulls && it.mode == ReadMode::Unknown) {
            self.clients.pullers.grant((group.into(), topic, id), conn, self.now.mono, self.config.max_locks);
        }
    }

    /// Ends a connection's claim on a queue, and lets pops read the queue.
    pub(crate) fn release_queue(&mut self, conn: ConnId, key: &ClaimKey) {
        self.clients.claims.release(key, conn);
        self.clients.pullers.release(key, conn);
        self.wake_group_pops(&key.0, false);
    }

    /// Returns the member that pulls a queue without a lock.
    pub(crate) fn puller_of(&self, key: &ClaimKey) -> Option<ConnId> {
        let holders =
            [self.clients.claims.holder(key), self.clients.pullers.recent_holder(key, self.now.mono, PULLER_MS)];
        holders.into_iter().flatten().find(|conn| self.is_member(*conn, &key.0))
    }

    /// Returns whether a member pulls a queue.
    pub(crate) fn is_owned(&self, group: &str, (topic, id): (TopicKey, u32)) -> bool {
        self.clients.locks.contains(group, (topic, id)) || self.puller_of(&(group.into(), topic, id)).is_some()
    }

    /// Returns `false` if [`Self::is_owned`] is false for all queues of a group.
    pub(crate) fn may_have_owners(&self, group: &str) -> bool {
        self.clients.groups.consumers(group).is_some_and(|members| members.had_pullers)
            || self.clients.locks.has_any(self.now.mono, group)
    }

    /// Returns whether a connection belongs to a member that pulls.
    pub(crate) fn is_puller(&self, conn: ConnId, group: &str) -> bool {
        self.clients.groups.consumers(group).and_then(|it| it.profile_of(conn)).is_some_and(|profile| profile.pulls)
    }

    pub(crate) fn has_pullers(&self, group: &str) -> bool {
        self.clients.groups.consumers(group).is_some_and(|members| members.profiles().any(|profile| profile.pulls))
    }

    /// Returns whether a consumer holds messages of a queue from an ordered pop, so that no member may start to pull it.
    pub(crate) fn has_ordered_batch(&self, group: &str, topic: &str, id: u32) -> bool {
        self.tables.offsets.has_ordered_batch(self.now.mono, &(String::from(group), topic.into(), id))
    }
}
