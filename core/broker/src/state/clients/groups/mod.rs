//! Tracks connected producers and consumers by group, based on their heartbeats.
//!
//! A member is removed when its connection closes, when it unregisters, or after 120 s without a heartbeat. A group's
//! consumers are notified only when the membership or a subscription changes. Clients raise their subscription
//! version after each rebalance, so notifying on a version change would loop forever.
//!
//! Any user can join any producer group, so code that pushes data to a producer must check that producer's permissions.
//! Consumers are authorized for their group. `memory_budget` limits the memory that this state uses.

mod conflict;
mod memory_budget;
mod producer_clients;
mod profile;
#[cfg(test)]
mod tests;

use alloc::sync::Arc;
use core::ops::Deref;

use conflict::SubscriptionConflict;
use memory_budget::{MemoryBudget, MemoryDelta, member_size};
use producer_clients::ProducerClients;
use profile::MAX_PROFILES;
pub use profile::Profile;

use super::filter::Filter;
use skylark_core::auth::Principal;
use skylark_core::ids::ConnId;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::prelude::*;
use skylark_core::sorted::sort;
use skylark_core::time::Instant;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::types::{Heartbeat, Subscription};

/// Time without a heartbeat after which a member is removed, in milliseconds. Java: `CHANNEL_EXPIRED_TIMEOUT`.
const EXPIRY_MS: u64 = 120_000;
/// Maximum number of members that divide the queues of a consumer group between them.
const MAX_MEMBERS: usize = 4096;
/// The message model in which every consumer of a group reads every queue.
pub const BROADCASTING: &str = "BROADCASTING";

/// A connected client's membership in one group. All groups in a heartbeat share one [`ClientInfo`].
#[derive(Clone, Debug)]
pub struct Member {
    info: Arc<ClientInfo>,
    last_seen: Instant,
    /// The ID of a consumer's [`Profile`], or 0 if its subscriptions are unknown.
    profile: u64,
}

/// The identity that a client reports in its heartbeat.
#[derive(Debug)]
pub struct ClientInfo {
    pub client_id: String,
    /// The client's language, as named in the frame header.
    pub language: String,
    /// The client's version, as an `MQVersion` ordinal.
    pub version: i32,
}

impl Deref for Member {
    type Target = ClientInfo;

    fn deref(&self) -> &ClientInfo {
        &self.info
    }
}

impl Member {
    /// Returns the milliseconds since the member's last heartbeat.
    pub fn idle_ms(&self, now: Instant) -> u64 {
        now.ms_since(self.last_seen)
    }
}

/// A consumer group with connected members.
#[derive(Clone, Debug, Default)]
pub struct ConsumerGroup {
    members: OrdMap<ConnId, Member>,
    profiles: OrdMap<u64, Profile>,
    broadcasting: bool,
    consume_type: String,
    consume_from: String,
    /// The fingerprint (a client-computed hash of the subscriptions) of the last heartbeat that listed subscriptions.
    /// Zero if there was no such heartbeat, or if it used the V1 format, which has no fingerprint. The ID of that
    /// heartbeat's profile follows.
    fingerprint: (i32, u64),
    /// Whether the members that can choose must pop, because they would lose messages if they pulled.
    pub must_pop: bool,
    /// Whether a member has pulled since the group last had no members.
    pub had_pullers: bool,
    pub conflict: Option<SubscriptionConflict>,
    /// The time at which the broker last reported that this group's members have conflicting subscriptions.
    conflict_reported_at: Option<Instant>,
    /// The last time at which a pull returned unfiltered messages because the broker's subscription was outdated.
    pub unfiltered_at: Option<Instant>,
}

impl ConsumerGroup {
    pub fn is_broadcasting(&self) -> bool {
        self.broadcasting
    }

    /// Returns the client id of the member on a connection.
    pub fn client_of(&self, conn: ConnId) -> Option<&str> {
        self.members.get(&conn).map(|member| &*member.client_id)
    }

    /// Returns the consume type, such as `CONSUME_PASSIVELY`, and the start position, such as
    /// `CONSUME_FROM_LAST_OFFSET`.
    pub fn consume_settings(&self) -> (&str, &str) {
        (&self.consume_type, &self.consume_from)
    }

    pub fn member_count(&self) -> usize {
        self.members.len()
    }

    pub fn members(&self) -> impl Iterator<Item = (ConnId, &Member)> {
        self.members.iter().map(|(conn, member)| (*conn, member))
    }

    /// Returns the connection of the member with this client id.
    pub fn conn_of(&self, client_id: &str) -> Option<ConnId> {
        self.members().find(|(_, member)| member.client_id == client_id).map(|(conn, _)| conn)
    }

    /// Returns the members' client ids, sorted and deduplicated.
    pub fn client_ids(&self) -> Vec<String> {
        self.ids_of(&|_| true)
    }

    fn ids_of(&self, is_listed: &dyn Fn(&Member) -> bool) -> Vec<String> {
        let mut ids: Vec<String> =
            self.members.values().filter(|m| is_listed(m)).map(|m| m.client_id.clone()).collect();
        sort(&mut ids);
        ids.dedup();
        ids
    }

    /// Returns whether the connection was a member.
    fn remove(&mut self, conn: ConnId) -> bool {
        self.members.remove(&conn).map(|member| self.move_member(member.profile, 0)).is_some()
    }
}

/// A callback that compiles a subscription's filter.
pub type CompileFilter<'c> = dyn FnMut(&Subscription) -> Option<Filter> + 'c;

/// All producer and consumer groups that have connected members.
#[derive(Debug, Default)]
pub struct ConnectedGroups {
    consumers: OrdMap<String, ConsumerGroup>,
    producers: OrdMap<String, OrdMap<ConnId, Member>>,
    /// The names of the producer and consumer groups that each connection has joined. A group that it has left stays
    /// listed until the next call to [`Self::expire`].
    joined: OrdSet<(ConnId, String)>,
    clients: ProducerClients,
    /// The memory that the members and subscriptions use. Removed members stay counted until the next call to
    /// [`Self::expire`].
    budget: MemoryBudget,
    /// A connection whose client id is the same as in the last heartbeat, if that has not been reported yet.
    duplicate: Option<ConnId>,
    /// Connections on which the broker has refused a consumer group in a heartbeat. The broker logs only the first such
    /// refusal per connection.
    refused: OrdSet<ConnId>,
}

impl ConnectedGroups {
    /// Checks that applying `heartbeat` would not exceed a memory limit: the total of `max` bytes, the per-connection
    /// limit, or the per-user limit.
    pub fn check_capacity(
        &self,
        (conn, principal): (ConnId, &Principal),
        heartbeat: &Heartbeat,
        max: usize,
    ) -> Result<(), Refusal> {
        for data in heartbeat.consumers.iter().filter(|data| data.message_model != BROADCASTING) {
            let is_full =
                |group: &ConsumerGroup| group.members.len() >= MAX_MEMBERS && !group.members.contains_key(&conn);
            if self.consumers.get(&data.group).is_some_and(is_full) {
                let remark = format!(
                    "consumer group [{}] has the maximum of {MAX_MEMBERS} members; run fewer consumers with a higher concurrency",
                    data.group
                );
                return Err(Refusal::new(Code::SYSTEM_BUSY, remark));
            }
        }
        for data in heartbeat.consumers.iter().filter(|_| !heartbeat.without_sub) {
            if self.consumers.get(&data.group).is_some_and(|group| group.exceeds_profiles(conn, data)) {
                let remark = format!(
                    "the members of consumer group [{}] have the maximum of {MAX_PROFILES} different subscriptions; use more groups",
                    data.group
                );
                return Err(Refusal::new(Code::SYSTEM_BUSY, remark));
            }
        }
        self.budget.check((conn, principal), self.memory_delta(conn, heartbeat), max)
    }

    /// Applies a heartbeat. Returns the changed consumer groups, whose members must be notified. Also returns whether
    /// the client must list its subscriptions in its next heartbeat.
    pub fn apply_heartbeat(
        &mut self,
        now: Instant,
        (conn, principal): (ConnId, &Principal),
        heartbeat: &Heartbeat,
        compile: &mut CompileFilter<'_>,
    ) -> (Vec<String>, bool) {
        self.budget.charge(conn, principal, self.memory_delta(conn, heartbeat));
        let mut sub_changed = heartbeat.fingerprint == 0;
        let client_id = heartbeat.client_id.clone();
        let language = heartbeat.language.clone();
        let info = Arc::new(ClientInfo { client_id, language, version: heartbeat.version });
        let member = || Member { info: Arc::clone(&info), last_seen: now, profile: 0 };
        let names = heartbeat.producers.iter().chain(heartbeat.consumers.iter().map(|data| &data.group));
        self.joined.extend(names.map(|name| (conn, name.clone())));
        for group in &heartbeat.producers {
            let old = self.producers.entry(group.clone()).or_default().insert(conn, member());
            let joined = old.as_ref().is_none_or(|old| old.client_id != heartbeat.client_id);
            if let Some(old) = old.filter(|_| joined) {
                self.clients.release_id(&old.client_id, conn);
            }
            let duplicate = self.clients.on_heartbeat(now, &heartbeat.client_id, (conn, principal), joined);
            self.duplicate = self.duplicate.or(duplicate);
        }
        let mut changed = Vec::new();
        for data in &heartbeat.consumers {
            let group = self.consumers.entry(data.group.clone()).or_default();
            group.broadcasting = data.message_model == BROADCASTING;
            group.consume_type.clone_from(&data.consume_type);
            group.consume_from.clone_from(&data.from);
            let same_fingerprint = group.fingerprint.0 == heartbeat.fingerprint;
            sub_changed |= !same_fingerprint && (heartbeat.without_sub || group.subscriptions().next().is_some());
            let old = group.members.get(&conn).map_or(0, |member| member.profile);
            // A V2 heartbeat may omit the subscriptions. A new member then has the latest ones.
            if !heartbeat.without_sub {
                group.fingerprint = (heartbeat.fingerprint, group.intern(conn, data, compile));
            }
            let profile = if heartbeat.without_sub && old != 0 { old } else { group.fingerprint.1 };
            group.move_member(old, profile);
            let replaced = group.members.insert(conn, Member { profile, ..member() });
            let joined = replaced.is_none_or(|old| old.client_id != heartbeat.client_id);
            if (joined || profile != old) && !group.broadcasting {
                changed.push(data.group.clone());
            }
        }
        (changed, sub_changed)
    }

    /// Returns the connection of another running client that has the client id of the last heartbeat, once.
    pub fn take_duplicate(&mut self) -> Option<ConnId> {
        self.duplicate.take()
    }

    /// Records that the broker refused a consumer group in a heartbeat on `conn`. Returns `true` the first time for
    /// each connection, so that the refusal is logged only once.
    pub fn is_first_refusal(&mut self, conn: ConnId) -> bool {
        self.refused.insert(conn)
    }

    /// Returns the additional memory that applying a heartbeat would use.
    fn memory_delta(&self, conn: ConnId, heartbeat: &Heartbeat) -> MemoryDelta {
        let new = |members: Option<&OrdMap<ConnId, Member>>, name: &str| {
            let is_member = members.is_some_and(|members| members.contains_key(&conn));
            if is_member { 0 } else { member_size(name, &heartbeat.client_id) }
        };
        let members: usize = heartbeat.producers.iter().map(|name| new(self.producers.get(name), name)).sum();
        let mut delta = MemoryDelta { total: members, connection: members };
        let empty_group = ConsumerGroup::default();
        for data in &heartbeat.consumers {
            let group = self.consumers.get(&data.group).unwrap_or(&empty_group);
            let member = new(Some(&group.members), &data.group);
            let subs = if heartbeat.without_sub { MemoryDelta::default() } else { group.memory_delta(conn, data) };
            delta = MemoryDelta {
                total: delta.total + member + subs.total,
                connection: delta.connection + member + subs.connection,
            };
        }
        delta
    }

    /// Recomputes the memory budget's counts. A subscription is charged to the member that set it. If that member has
    /// left, it is charged to another member of the consumer group.
    fn recount(&mut self) {
        let budget = &mut self.budget;
        budget.start_recount();
        let consumers = self.consumers.iter().map(|(name, group)| (name, &group.members));
        for (name, members) in self.producers.iter().chain(consumers) {
            for (conn, member) in members {
                budget.count(*conn, member_size(name, &member.client_id));
            }
        }
        for group in self.consumers.values() {
            let Some(first) = group.members.keys().next() else { continue };
            for profile in group.profiles() {
                let owner = if group.members.contains_key(&profile.source) { &profile.source } else { first };
                budget.count(*owner, profile.size());
            }
        }
        for (id, client) in self.clients.0.iter().filter(|(_, client)| client.conn.is_none()) {
            budget.count_disconnected(&client.principal, member_size("", id));
        }
        budget.finish_recount();
    }

    /// Makes the broker request a consumer group's full subscriptions in its next response to a V2 heartbeat. Called
    /// when a member has newer subscriptions than the broker. V2 heartbeats omit unchanged subscriptions, so a client
    /// whose update was lost would otherwise never send them again.
    pub fn request_full_heartbeat(&mut self, group: &str) {
        if let Some(group) = self.consumers.get_mut(group) {
            group.fingerprint.0 = 0;
        }
    }

    /// Records that a pull of `group` has returned messages that its subscription may not match.
    pub fn record_unfiltered_pull(&mut self, group: &str, now: Instant) {
        if let Some(group) = self.consumers.get_mut(group) {
            group.unfiltered_at = Some(now);
        }
    }

    /// Removes a connection from the given producer group and consumer group. Returns the consumer group if its
    /// remaining members must be notified of the change.
    pub fn unregister(&mut self, conn: ConnId, producer: Option<&str>, consumer: Option<&str>) -> Vec<String> {
        if let Some(name) = producer {
            self.remove_producer(name, conn);
        }
        consumer.and_then(|name| self.remove_consumer(name, conn)).into_iter().collect()
    }

    /// Removes all members on a closed connection. Returns the groups to notify. The work grows neither with the number
    /// of other groups nor with the number of members.
    pub fn on_closed(&mut self, conn: ConnId) -> Vec<String> {
        self.refused.remove(&conn);
        let mut changed = Vec::new();
        while let Some(key) = self.joined.range((conn, String::new())..).next().filter(|key| key.0 == conn).cloned() {
            self.joined.remove(&key);
            if let Some(member) = self.take_producer(&key.1, conn) {
                self.clients.leave(&member.client_id, conn);
            }
            changed.extend(self.remove_consumer(&key.1, conn));
        }
        changed
    }

    /// Removes the members whose heartbeat timed out. Returns the groups to notify.
    pub fn expire(&mut self, now: Instant) -> Vec<String> {
        let is_expired = |member: &Member| member.idle_ms(now) > EXPIRY_MS;
        let mut expired = Vec::new();
        for (name, members) in &self.producers {
            let conns = members.iter().filter(|(_, member)| is_expired(member));
            expired.extend(conns.map(|(conn, _)| (name.clone(), *conn)));
        }
        for (name, conn) in expired {
            self.remove_producer(&name, conn);
        }
        let changed = self.drop_consumers(is_expired);
        self.joined.retain(|(conn, name)| {
            let consumers = self.consumers.get(name).map(|group| &group.members);
            consumers.into_iter().chain(self.producers.get(name)).any(|members| members.contains_key(conn))
        });
        self.clients.0.retain(|_, client| !client.is_expired(now));
        self.recount();
        changed
    }

    pub fn consumers(&self, group: &str) -> Option<&ConsumerGroup> {
        self.consumers.get(group)
    }

    pub fn consumers_mut(&mut self, group: &str) -> Option<&mut ConsumerGroup> {
        self.consumers.get_mut(group)
    }

    pub fn all_consumers(&self) -> impl Iterator<Item = (&str, &ConsumerGroup)> {
        self.consumers.iter().map(|(name, group)| (name.as_str(), group))
    }

    /// Returns all producer groups with their connected members.
    pub fn all_producers(&self) -> impl Iterator<Item = (&str, &OrdMap<ConnId, Member>)> {
        self.producers.iter().map(|(name, members)| (name.as_str(), members))
    }

    /// Returns the connections of a group's producers, rotated by `n` for round-robin selection.
    pub fn producers(&self, group: &str, n: usize) -> impl Iterator<Item = ConnId> {
        let members = self.producers.get(group);
        members
            .into_iter()
            .flat_map(move |members| members.keys().cycle().skip(n % members.len()).take(members.len()))
            .copied()
    }

    /// Returns the connection of the producer client with this id.
    pub fn client(&self, client_id: &str) -> Option<ConnId> {
        self.clients.0.get(client_id)?.conn
    }

    /// Returns the numbers of connected consumers and producers. A client counts once for each of its groups.
    pub fn counts(&self) -> (usize, usize) {
        (self.consumers.values().map(|g| g.members.len()).sum(), self.producers.values().map(OrdMap::len).sum())
    }

    /// Removes the selected members of each consumer group. Returns the groups to notify.
    fn drop_consumers(&mut self, is_selected: impl Fn(&Member) -> bool) -> Vec<String> {
        let mut changed = Vec::new();
        self.consumers.retain(|name, group| {
            let conns: Vec<ConnId> = group.members().filter(|(_, it)| is_selected(it)).map(|(conn, _)| conn).collect();
            for conn in &conns {
                group.remove(*conn);
            }
            if !(conns.is_empty() || group.members.is_empty() || group.broadcasting) {
                changed.push(name.clone());
            }
            !group.members.is_empty()
        });
        changed
    }

    fn take_producer(&mut self, name: &str, conn: ConnId) -> Option<Member> {
        let members = self.producers.get_mut(name)?;
        let removed = members.remove(&conn);
        if members.is_empty() {
            self.producers.remove(name);
        }
        removed
    }

    fn remove_producer(&mut self, name: &str, conn: ConnId) {
        let Some(removed) = self.take_producer(name, conn) else { return };
        if self.consumers.get(name).is_none_or(|group| !group.members.contains_key(&conn)) {
            self.joined.remove(&(conn, name.into()));
        }
        let joined = self.joined.range((conn, String::new())..).take_while(|(other, _)| *other == conn);
        let mut others = joined.filter_map(|(_, name)| self.producers.get(name)?.get(&conn));
        let is_last = !others.any(|member| member.client_id == removed.client_id);
        drop(others);
        if is_last {
            self.clients.leave(&removed.client_id, conn);
        }
    }

    fn remove_consumer(&mut self, name: &str, conn: ConnId) -> Option<String> {
        let group = self.consumers.get_mut(name)?;
        group.remove(conn).then_some(())?;
        if group.members.is_empty() {
            self.consumers.remove(name);
            return None;
        }
        (!group.broadcasting).then(|| name.into())
    }
}
