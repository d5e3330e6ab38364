//! Limits the memory used for client registrations and subscriptions: in total, per connection, and per user or
//! token subject if authentication is enabled. A connection or user that exhausts its share is refused without affecting the others
//! (SEC-8, SEC-10).
//!
//! Invariant: the accounted size is never less than the actual size of the tables.

use alloc::sync::Arc;

use skylark_core::auth::Principal;
use skylark_core::config::limit_reached;
use skylark_core::ids::ConnId;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::types::Subscription;

/// One connection may use 1/16 of the total memory budget.
const CONNECTION_DIVISOR: usize = 16;
/// One user may use 1/4 of the total memory budget.
const USER_DIVISOR: usize = 4;
/// One token subject may use 1/512 of the total memory budget.
const SUBJECT_DIVISOR: usize = 512;
/// All token subjects together may use 1/2 of the total memory budget.
const ALL_SUBJECTS_DIVISOR: usize = 2;

/// Memory overhead of a group member in bytes, including its `ClientInfo` but excluding its strings. The estimate
/// assumes the worst case, in which the member is alone in a chunk with 8 slots.
const MEMBER_OVERHEAD: usize = 640;
/// Memory overhead of a subscription in bytes. The estimate assumes the worst case, in which the subscription is alone
/// in its chunk.
const SUBSCRIPTION_OVERHEAD: usize = 768;
/// Memory overhead of one tag in bytes: a string, a hash and spare capacity.
const TAG_OVERHEAD: usize = 96;

/// The additional memory, in bytes, that the broker needs to store the client state from one heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryDelta {
    /// Bytes added to the combined memory use of all clients.
    pub total: usize,
    /// Bytes added to the usage of the connection that sent the heartbeat.
    pub connection: usize,
}

/// The estimated memory use in bytes: in total, per connection and per user.
#[derive(Debug, Default)]
pub struct MemoryBudget {
    pub total: usize,
    connections: OrdMap<ConnId, (Principal, usize)>,
    users: OrdMap<Arc<str>, usize>,
    subjects: OrdMap<Arc<str>, usize>,
    all_subjects: usize,
}

impl MemoryBudget {
    /// Checks that adding `delta` keeps the total memory use within `max` bytes. Also checks the per-connection and
    /// per-user limits, which are fractions of `max`.
    pub fn check(
        &self,
        (conn, principal): (ConnId, &Principal),
        delta: MemoryDelta,
        max: usize,
    ) -> Result<(), Refusal> {
        if delta == MemoryDelta::default() {
            return Ok(());
        }
        let used = self.connections.get(&conn).map_or(0, |(_, used)| *used) + delta.connection;
        if used > max / CONNECTION_DIVISOR {
            return Err(share_exceeded("this connection", max / CONNECTION_DIVISOR));
        }
        if let Principal::User(name) = principal
            && self.users.get(name).copied().unwrap_or(0) + delta.connection > max / USER_DIVISOR
        {
            return Err(share_exceeded(&format!("the user [{name}]"), max / USER_DIVISOR));
        }
        if let Principal::Token(subject) = principal {
            if self.subjects.get(&subject.name).copied().unwrap_or(0) + delta.connection > max / SUBJECT_DIVISOR {
                return Err(share_exceeded(&format!("the token subject [{}]", subject.name), max / SUBJECT_DIVISOR));
            }
            if self.all_subjects + delta.connection > max / ALL_SUBJECTS_DIVISOR {
                return Err(share_exceeded("the token role", max / ALL_SUBJECTS_DIVISOR));
            }
        }
        if self.total + delta.total > max {
            let remedy = "close unused clients, reduce the number of groups and subscriptions";
            return Err(limit_reached("bytes of client state", max, "maxClientBytes", remedy));
        }
        Ok(())
    }

    /// Adds the memory growth in `delta` to the total usage, and to the usage of a connection and its user.
    pub fn charge(&mut self, conn: ConnId, principal: &Principal, delta: MemoryDelta) {
        self.total += delta.total;
        let (owner, used) = self.connections.entry(conn).or_insert_with(|| (principal.clone(), 0));
        owner.clone_from(principal);
        *used += delta.connection;
        self.charge_user(principal, delta.connection);
    }

    fn charge_user(&mut self, principal: &Principal, bytes: usize) {
        if let Principal::User(name) = principal {
            *self.users.entry(Arc::clone(name)).or_default() += bytes;
        } else if let Principal::Token(subject) = principal {
            *self.subjects.entry(Arc::clone(&subject.name)).or_default() += bytes;
            self.all_subjects += bytes;
        }
    }

    /// Resets the memory counts to zero. The caller must then count every member and subscription again with
    /// [`Self::count`] and [`Self::count_disconnected`].
    pub fn start_recount(&mut self) {
        self.total = 0;
        self.users.clear();
        self.subjects.clear();
        self.all_subjects = 0;
        self.connections.values_mut().for_each(|(_, used)| *used = 0);
    }

    /// Adds `bytes` to three memory counters: the connection's, its authenticated user's, and the total. Call this
    /// after `start_recount` has reset them.
    pub fn count(&mut self, conn: ConnId, bytes: usize) {
        self.total += bytes;
        if let Some((principal, used)) = self.connections.get_mut(&conn) {
            *used += bytes;
            let principal = principal.clone();
            self.charge_user(&principal, bytes);
        }
    }

    /// Adds `bytes` that a disconnected client still uses to its user's memory count and to the total. Called after
    /// `start_recount` has reset the counts.
    pub fn count_disconnected(&mut self, principal: &Principal, bytes: usize) {
        self.total += bytes;
        self.charge_user(principal, bytes);
    }

    /// Finishes the recalculation of client memory use that `start_recount` began. Stops tracking the connections that
    /// use no memory.
    pub fn finish_recount(&mut self) {
        self.connections.retain(|_, (_, used)| *used > 0);
    }
}

fn share_exceeded(subject: &str, share: usize) -> Refusal {
    let remark = format!(
        "{subject} exceeds its share of the broker's memory for groups and subscriptions ({share} bytes); use fewer groups and subscriptions, or raise maxClientBytes"
    );
    Refusal::new(Code::SYSTEM_BUSY, remark)
}

/// Estimates the memory use of a group member in bytes. The group's name counts twice because it is also stored in the
/// index by connection.
pub fn member_size(group: &str, client_id: &str) -> usize {
    MEMBER_OVERHEAD + 2 * group.len() + client_id.len()
}

/// Estimates the memory use of a subscription in bytes. The topic name counts twice because it is also stored as the
/// map key.
pub fn subscription_size(data: &Subscription) -> usize {
    let tags: usize = data.tags.iter().map(|tag| TAG_OVERHEAD + tag.len()).sum();
    SUBSCRIPTION_OVERHEAD + 2 * data.topic.len() + data.expression.len() + data.expression_type.len() + tags
}
