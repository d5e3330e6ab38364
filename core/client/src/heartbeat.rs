//! Heartbeats, which register this client's producer groups, consumer groups and subscriptions with brokers.
//!
//! The client increments a version number whenever the heartbeat's content changes, and tracks which version each
//! broker has confirmed. A confirmation is valid until the connection closes.
//!
//! The client asks a broker for a consumer group's member list only after that broker has confirmed the client's
//! membership. An earlier request could overtake the heartbeat, because a broker may process requests in any order.
//!
//! A broker refuses a whole heartbeat if the user lacks permission for one group in it. The client then sends a separate
//! heartbeat for each consumer group and one for its producers, so that the permitted ones keep working.

use alloc::sync::Arc;

use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now};
use skylark_core::wire::codes::{self, Code, Language};
use skylark_core::wire::request::Request;
use skylark_core::wire::response::Response;
use skylark_core::wire::types::{ConsumerData, Heartbeat};

use super::connections::Urgency;
use super::producer::INNER_GROUP;
use super::{Client, ClientError, GroupId, Purpose, refused};
use crate::vec_map::VecMap;

#[derive(Debug, Default)]
struct BrokerHeartbeat {
    /// The version of the last heartbeat that the broker acknowledged. The client increments the version whenever the
    /// heartbeat's content changes.
    confirmed: u64,
    /// The version of the last heartbeat sent to the broker. The version increases whenever the heartbeat's content
    /// changes.
    sent: u64,
    /// Like `sent`, but not reset when the heartbeat fails.
    attempted: u64,
    /// The time at which the broker confirmed the first heartbeat on this connection.
    registered_at: Option<Instant>,
    /// The `min_version` of each consumer group whose separate heartbeat the broker has confirmed. No two groups have
    /// the same `min_version`.
    confirmed_groups: Vec<u64>,
}

#[derive(Debug, Default)]
pub(super) struct HeartbeatState {
    version: u64,
    brokers: VecMap<String, BrokerHeartbeat>,
}

impl HeartbeatState {
    /// Records a change to the heartbeat's content and returns the new version.
    pub(super) fn bump_version(&mut self) -> u64 {
        self.version += 1;
        self.version
    }

    /// Returns `true` if the client sends heartbeats.
    pub(super) const fn is_enabled(&self) -> bool {
        self.version > 0
    }

    /// Makes the client send heartbeats from now on.
    pub(super) fn enable(&mut self) {
        self.version = self.version.max(1);
    }

    /// Returns `true` if the broker has confirmed the subscriptions of the consumer group with this `min_version`.
    pub(super) fn has_confirmed(&self, address: &str, min_version: u64) -> bool {
        let broker = self.brokers.get(address);
        broker.is_some_and(|broker| broker.confirmed >= min_version || broker.confirmed_groups.contains(&min_version))
    }

    /// Returns `true` if the current heartbeat version has never been sent on the connection to the broker.
    pub(super) fn is_outdated(&self, address: &str) -> bool {
        self.brokers.get(address).is_none_or(|broker| broker.attempted < self.version)
    }

    /// Returns how long this client has been registered with the broker, in ms.
    pub(super) fn registered_ms(&self, address: &str, now: Now) -> u64 {
        self.brokers.get(address).and_then(|broker| broker.registered_at).map_or(0, |at| now.mono.ms_since(at))
    }

    /// Returns `true` if the broker has confirmed any heartbeat.
    pub(super) fn is_registered(&self, address: &str) -> bool {
        self.brokers.get(address).is_some_and(|broker| broker.registered_at.is_some())
    }

    /// Clears a broker's state when its connection closes or a new one opens.
    pub(super) fn reset(&mut self, address: &str) {
        self.brokers.remove(address);
    }

    pub(super) fn on_failed(&mut self, address: &str, version: u64) {
        if let Some(broker) = self.brokers.get_mut(address).filter(|broker| broker.sent == version) {
            broker.sent = broker.confirmed;
        }
    }
}

impl Client {
    /// Sends a heartbeat to every known master, and also to slaves if this client has consumers.
    pub(super) fn heartbeat_all(&mut self, now: Now) {
        for address in self.routes.addresses(self.consumers.has_members()).iter() {
            self.send_heartbeat(now, address);
        }
    }

    /// Sends a heartbeat to every known broker that has not yet been sent the current heartbeat version.
    pub(super) fn heartbeat_outdated(&mut self, now: Now) {
        let version = self.heartbeats.version;
        for address in self.routes.addresses(self.consumers.has_members()).iter() {
            if self.heartbeats.brokers.get(address).is_none_or(|broker| broker.sent < version) {
                self.send_heartbeat(now, address);
            }
        }
    }

    /// Sends a heartbeat to one broker, connecting first if necessary.
    pub(super) fn send_heartbeat(&mut self, now: Now, address: &str) {
        if !self.heartbeats.is_enabled() || self.closing.is_some() {
            return;
        }
        if !self.connections.is_up(address) {
            // The heartbeat is sent as soon as the connection opens.
            self.connections.open(now.mono, &mut self.timers, address);
            return;
        }
        let version = self.heartbeats.version;
        let broker = self.heartbeats.brokers.get_or_insert_with(address.to_string(), BrokerHeartbeat::default);
        broker.sent = version;
        broker.attempted = version;
        let purpose = Purpose::Heartbeat { address: address.to_string(), version };
        self.send_heartbeat_with(now, address, self.consumers.describe(), purpose);
    }

    /// Sends a heartbeat that lists all producer groups and the given consumer groups.
    fn send_heartbeat_with(&mut self, now: Now, address: &str, consumers: Vec<ConsumerData>, purpose: Purpose) {
        let mut producers = self.producers.groups().iter().map(ToString::to_string).collect::<Vec<_>>();
        producers.push(INNER_GROUP.to_string());
        let heartbeat = Heartbeat {
            client_id: self.config.client_id.clone(),
            producers,
            consumers,
            fingerprint: 0,
            without_sub: false,
            language: Language::RUST.name().to_string(),
            version: codes::VERSION,
        };
        let timeout = self.config.request_timeout;
        self.send_request(now, address, &Request::Heartbeat(heartbeat), timeout, Urgency::Background, purpose);
    }

    pub(super) fn on_heartbeat_response(&mut self, now: Now, address: &str, version: u64, response: &Response<'_>) {
        if !response.is_success() {
            self.heartbeats.on_failed(address, version);
            if response.code == Code::NO_PERMISSION && self.consumers.has_members() && self.closing.is_none() {
                self.send_separate_heartbeats(now, address);
            } else {
                self.on_heartbeat_refused(address, &heartbeat_error(address, response));
            }
            return;
        }
        let Some(broker) = self.heartbeats.brokers.get_mut(address) else { return };
        let previous_version = broker.confirmed;
        broker.registered_at.get_or_insert(now.mono);
        broker.confirmed = broker.confirmed.max(version);
        if previous_version < version {
            self.on_heartbeat_confirmed(now, previous_version, version);
        }
    }

    /// Sends one heartbeat without consumer groups, and one for each consumer group.
    fn send_separate_heartbeats(&mut self, now: Now, address: &str) {
        let groups: Vec<(GroupId, u64)> =
            self.consumers.groups.iter().map(|(id, group)| (*id, group.min_version)).collect();
        if let Some(broker) = self.heartbeats.brokers.get_mut(address) {
            broker.confirmed_groups.retain(|confirmed| groups.iter().any(|(_, version)| version == confirmed));
        }
        let purpose = |group| Purpose::GroupHeartbeat { address: address.to_string(), group };
        self.send_heartbeat_with(now, address, Vec::new(), purpose(None));
        for data in self.consumers.describe() {
            let has_name = |id| self.consumers.groups.get(id).is_some_and(|group| *group.name == *data.group);
            let group = groups.iter().find(|(id, _)| has_name(id)).copied();
            self.send_heartbeat_with(now, address, [data].into(), purpose(group));
        }
    }

    /// Handles the response to a separate heartbeat. `group` is the consumer group in it, with its `min_version`.
    pub(super) fn on_group_heartbeat_response(
        &mut self,
        now: Now,
        address: &str,
        group: Option<(GroupId, u64)>,
        response: &Response<'_>,
    ) {
        let Some(broker) = self.heartbeats.brokers.get_mut(address) else { return };
        if response.is_success() {
            broker.registered_at.get_or_insert(now.mono);
        }
        let Some((id, min_version)) = group else { return };
        if broker.confirmed >= min_version || broker.confirmed_groups.contains(&min_version) {
            return;
        }
        if response.is_success() {
            broker.confirmed_groups.push(min_version);
            return self.rebalance_soon(now, id);
        }
        let topics = self.consumers.groups.get(&id).into_iter().flat_map(|group| group.subs.keys());
        let hosted: Vec<Arc<str>> =
            topics.filter(|topic| self.routes.brokers_of(topic).contains(&address)).cloned().collect();
        for topic in hosted {
            self.report_consumer_error(id, &topic, &heartbeat_error(address, response));
        }
    }
}

fn heartbeat_error(address: &str, response: &Response<'_>) -> ClientError {
    refused(&format!("the broker at {address} refused the heartbeat"), response)
}
