//! The subscriptions of a consumer group's members. Members with equivalent ones share a [`Profile`], so a group whose
//! members agree stores them once.

use super::memory_budget::{MemoryDelta, subscription_size};
use super::{CompileFilter, ConsumerGroup};
use crate::state::clients::filter::{Filter, FilterText};
use skylark_core::ids::ConnId;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::wire::names::RETRY_PREFIX;
use skylark_core::wire::types::{ConsumerData, ReadMode, Subscription};

/// Maximum number of profiles in a group that does not broadcast. The broker compares them in pairs.
pub const MAX_PROFILES: usize = 256;

/// A subscription and its filter, which is `None` if it failed to compile when the heartbeat arrived.
pub type Compiled = (Subscription, Option<Filter>);

#[derive(Clone, Debug)]
pub struct Profile {
    /// By topic. Each has the highest version that a member has sent.
    subscriptions: OrdMap<String, Box<Compiled>>,
    pub mode: ReadMode,
    /// Whether the members read assigned queues, as opposed to popping.
    pub pulls: bool,
    /// The connection whose memory budget covers the profile while it is a member.
    pub(super) source: ConnId,
    members: usize,
}

impl Profile {
    pub fn get(&self, topic: &str) -> Option<&Compiled> {
        self.subscriptions.get(topic).map(|compiled| &**compiled)
    }

    pub fn subscriptions(&self) -> impl Iterator<Item = &Subscription> {
        self.subscriptions.values().map(|compiled| &compiled.0)
    }

    /// Returns the subscriptions other than the one to the group's retry topic.
    pub fn own(&self) -> impl Iterator<Item = &Subscription> {
        self.subscriptions().filter(|data| !data.topic.starts_with(RETRY_PREFIX))
    }

    /// Returns whether `other` has all topics of this profile.
    pub fn is_within(&self, other: &Self) -> bool {
        self.own().all(|data| other.get(&data.topic).is_some())
    }

    pub fn overlaps(&self, other: &Self) -> bool {
        self.own().any(|data| other.get(&data.topic).is_some())
    }

    pub(super) fn size(&self) -> usize {
        self.subscriptions().map(subscription_size).sum()
    }

    fn is_equivalent(&self, data: &ConsumerData) -> bool {
        let has = |new: &Subscription| {
            self.get(&new.topic).is_some_and(|(old, _)| FilterText::of(old).is_equivalent(FilterText::of(new)))
        };
        (self.mode, self.pulls, self.subscriptions.len()) == (data.read_mode, pulls(data), data.subscriptions.len())
            && data.subscriptions.iter().all(has)
    }
}

/// Without a mode, a push consumer that pulls is recognized by its subscription to the retry topic.
fn pulls(data: &ConsumerData) -> bool {
    match data.read_mode {
        ReadMode::Unknown => {
            data.consume_type == "CONSUME_ACTIVELY"
                || data.subscriptions.iter().any(|it| it.topic.starts_with(RETRY_PREFIX))
        }
        mode => mode != ReadMode::Pop,
    }
}

impl ConsumerGroup {
    pub fn profiles(&self) -> impl Iterator<Item = &Profile> {
        self.profiles.values()
    }

    /// Returns the profile of the member on a connection.
    pub fn profile_of(&self, conn: ConnId) -> Option<&Profile> {
        self.profiles.get(&self.members.get(&conn)?.profile)
    }

    /// Returns the subscription that applies to a connection's pulls: its own, or else that of any member.
    pub fn filter(&self, conn: ConnId, topic: &str) -> Option<&Compiled> {
        self.profile_of(conn).and_then(|profile| profile.get(topic)).or_else(|| self.newest(topic))
    }

    /// Returns the newest subscription of any member to a topic.
    pub fn subscription(&self, topic: &str) -> Option<&Subscription> {
        self.newest(topic).map(|(data, _)| data)
    }

    /// Returns the newest subscription to each topic of any member, ordered by topic.
    pub fn subscriptions(&self) -> impl Iterator<Item = &Subscription> {
        let mut newest = OrdMap::<&str, &Subscription>::new();
        for data in self.profiles().flat_map(Profile::subscriptions) {
            let known = newest.entry(&data.topic).or_insert(data);
            *known = if known.version <= data.version { data } else { known };
        }
        newest.into_iter().map(|(_, data)| data)
    }

    fn newest(&self, topic: &str) -> Option<&Compiled> {
        self.profiles().filter_map(|profile| profile.get(topic)).max_by_key(|(data, _)| data.version)
    }

    fn find_profile(&self, conn: ConnId, data: &ConsumerData) -> Option<u64> {
        let own = self.members.get(&conn).map(|member| member.profile);
        let mut ids = own.into_iter().chain(self.profiles.keys().copied());
        ids.find(|id| self.profiles.get(id).is_some_and(|profile| profile.is_equivalent(data)))
    }

    /// Returns the ID of the profile for a heartbeat's subscriptions, which it adds if necessary.
    pub(super) fn intern(&mut self, source: ConnId, data: &ConsumerData, compile: &mut CompileFilter<'_>) -> u64 {
        let id =
            self.find_profile(source, data).unwrap_or_else(|| self.profiles.keys().next_back().map_or(1, |id| id + 1));
        let mode = data.read_mode;
        let pulls = pulls(data);
        self.had_pullers |= pulls;
        let new = || Profile { subscriptions: OrdMap::new(), mode, pulls, source, members: 0 };
        let profile = self.profiles.entry(id).or_insert_with(new);
        for new in &data.subscriptions {
            let known = profile.subscriptions.entry(new.topic.clone());
            let (known, _) = &mut **known.or_insert_with(|| Box::new((new.clone(), compile(new))));
            known.version = known.version.max(new.version);
        }
        id
    }

    /// Moves one member between profiles, and removes a profile without members. The ID 0 stands for none.
    pub(super) fn move_member(&mut self, from: u64, to: u64) {
        if let Some(profile) = self.profiles.get_mut(&to) {
            profile.members += 1;
        }
        let Some(profile) = self.profiles.get_mut(&from) else { return };
        profile.members -= 1;
        if profile.members == 0 {
            self.profiles.remove(&from);
            if self.fingerprint.1 == from {
                self.fingerprint = (0, self.profiles.keys().next_back().copied().unwrap_or(0));
            }
        }
    }

    /// Returns whether a heartbeat would add a profile beyond [`MAX_PROFILES`].
    pub(super) fn exceeds_profiles(&self, conn: ConnId, data: &ConsumerData) -> bool {
        self.profiles.len() >= MAX_PROFILES && !self.broadcasting && self.find_profile(conn, data).is_none()
    }

    /// Returns the additional memory that the subscriptions in `data` would need.
    pub(super) fn memory_delta(&self, conn: ConnId, data: &ConsumerData) -> MemoryDelta {
        if self.find_profile(conn, data).is_some() {
            return MemoryDelta::default();
        }
        let new: usize = data.subscriptions.iter().map(subscription_size).sum();
        let replaced = self.profile_of(conn).filter(|profile| profile.members == 1);
        let growth = |old: Option<&Profile>| new.saturating_sub(old.map_or(0, Profile::size));
        MemoryDelta { total: growth(replaced), connection: growth(replaced.filter(|profile| profile.source == conn)) }
    }
}
