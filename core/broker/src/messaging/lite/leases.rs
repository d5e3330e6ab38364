//! The batch of messages that a lite group has popped from a lite topic and not yet fully acknowledged.
//!
//! A lease blocks its lite topic until all its messages are acknowledged, or all their invisible times have expired.
//! An expired lease keeps only its first message, for the retry count and for a late ack. The next pop replaces it.
//!
//! Only the first unacknowledged message counts a retry. A consumer that works in order has not tried the others, so
//! one bad message does not take the rest of its batch to the dead-letter topic.

use alloc::sync::Arc;

use super::collections::Index;
use super::members::MemberId;
use crate::state::failure::Failure;
use crate::state::tables::offsets::light::Name;
use skylark_core::ids::{ConnId, QueueOffset};
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Unix};

/// A lite topic as one group reads it: the names of the group and of the light queue.
pub type GroupTopic = (Name, Name);

/// A message that is not yet acknowledged.
#[derive(Clone, Copy, Debug)]
pub struct Unacked {
    pub offset: QueueOffset,
    /// The end of the invisible time.
    pub until: Instant,
    /// The number of earlier deliveries that counted as attempts.
    pub retries: i32,
    /// Whether this delivery does not count as an attempt.
    pub is_suspended: bool,
}

/// A popped batch.
#[derive(Debug)]
pub struct LiteLease {
    /// The client that popped the batch, and the connection that it used. `None` once the client has lost the batch.
    pub holder: Option<(MemberId, ConnId)>,
    /// The time of the pop, which every receipt handle of the batch carries.
    pub popped_at: Unix,
    /// In offset order.
    pub messages: Vec<Unacked>,
    /// The offset after the batch.
    pub next: QueueOffset,
    pub is_expired: bool,
    /// The latest failure, which is charged to the first message.
    pub failure: Option<Arc<Failure>>,
}

impl LiteLease {
    /// Returns the offset to commit.
    pub fn committed(&self) -> QueueOffset {
        self.messages.first().map_or(self.next, |message| message.offset)
    }

    /// Returns the retry count for the next delivery of the message at `offset`.
    pub fn next_retries(&self, offset: QueueOffset) -> i32 {
        let first = self.messages.first().filter(|message| message.offset == offset);
        first.map_or(0, |message| message.retries.saturating_add((!message.is_suspended).into()))
    }

    /// Takes the batch from its client. The lite topic stays blocked until `until`, if that is given.
    pub fn release(&mut self, until: Option<Instant>) {
        self.messages.truncate(1);
        self.messages.shrink_to_fit();
        if let Some(first) = self.messages.first_mut() {
            self.next = first.offset + 1;
            first.until = until.unwrap_or(first.until);
        }
        self.holder = None;
        self.is_expired = until.is_none();
    }

    fn deadline(&self) -> Option<Instant> {
        self.messages.iter().map(|message| message.until).max().filter(|_| !self.is_expired)
    }

    fn in_flight(&self) -> usize {
        if self.holder.is_some() { self.messages.len() } else { 0 }
    }
}

/// All leases. There is at most one per committed offset.
#[derive(Debug, Default)]
pub struct Leases {
    table: OrdMap<GroupTopic, LiteLease>,
    deadlines: OrdSet<(Instant, GroupTopic)>,
    by_member: Index<MemberId, GroupTopic>,
    by_conn: Index<ConnId, GroupTopic>,
    /// The number of messages that the clients of each group hold.
    in_flight: OrdMap<Name, usize>,
    total_in_flight: usize,
}

impl Leases {
    pub fn get(&self, key: &GroupTopic) -> Option<&LiteLease> {
        self.table.get(key)
    }

    /// Returns the number of a group's lite topics whose first message waits for a retry.
    pub fn failed(&self, group: &str) -> usize {
        let leases = self.table.range((group.into(), "".into())..).take_while(|(key, _)| *key.0 == *group);
        leases.filter(|(_, lease)| lease.failure.as_ref().is_some_and(|it| it.cause.is_reported())).count()
    }

    pub fn is_blocked(&self, key: &GroupTopic) -> bool {
        self.get(key).is_some_and(|lease| !lease.is_expired)
    }

    /// Stores a lease in place of the previous one. A lease without messages only removes the previous one.
    pub fn put(&mut self, key: GroupTopic, lease: LiteLease) {
        self.take(&key);
        if lease.messages.is_empty() {
            return;
        }
        self.deadlines.extend(lease.deadline().map(|at| (at, key.clone())));
        if let Some((member, conn)) = lease.holder {
            self.by_member.insert(member, key.clone());
            self.by_conn.insert(conn, key.clone());
            *self.in_flight.entry(key.0.clone()).or_default() += lease.in_flight();
            self.total_in_flight += lease.in_flight();
        }
        self.table.insert(key, lease);
    }

    /// Removes and returns a lease.
    pub fn take(&mut self, key: &GroupTopic) -> Option<LiteLease> {
        let lease = self.table.remove(key)?;
        if let Some(at) = lease.deadline() {
            self.deadlines.remove(&(at, key.clone()));
        }
        if let Some((member, conn)) = lease.holder {
            self.by_member.remove(&member, key);
            self.by_conn.remove(&conn, key);
            self.total_in_flight -= lease.in_flight();
            match self.in_flight.get_mut(&key.0) {
                Some(count) if *count > lease.in_flight() => *count -= lease.in_flight(),
                _ => _ = self.in_flight.remove(&key.0),
            }
        }
        Some(lease)
    }

    pub fn remove_group(&mut self, group: &Name) {
        let keys = self.table.range((group.clone(), Name::from(""))..).map(|(key, _)| key);
        let keys: Vec<GroupTopic> = keys.take_while(|key| key.0 == *group).cloned().collect();
        for key in &keys {
            self.take(key);
        }
    }

    pub fn of_member(&self, member: MemberId) -> Vec<GroupTopic> {
        self.by_member.get(&member).cloned().collect()
    }

    pub fn of_conn(&self, conn: ConnId) -> Vec<GroupTopic> {
        self.by_conn.get(&conn).cloned().collect()
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Expires one lease whose time is over, and returns its key.
    pub fn expire_one(&mut self, now: Instant) -> Option<GroupTopic> {
        let (_, key) = self.deadlines.first().filter(|(at, _)| *at <= now)?.clone();
        let mut lease = self.take(&key)?;
        lease.release(None);
        self.put(key.clone(), lease);
        Some(key)
    }

    /// Returns the number of messages that the clients of a group hold.
    pub fn in_flight(&self, group: &str) -> usize {
        self.in_flight.get(group).copied().unwrap_or(0)
    }

    pub fn total_in_flight(&self) -> usize {
        self.total_in_flight
    }

    /// Returns the number of leases that block a lite topic.
    pub fn blocking_count(&self) -> usize {
        self.deadlines.len()
    }
}
