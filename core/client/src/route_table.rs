//! The route cache: the queues and broker addresses of each topic, as reported by NameServers.
//!
//! As in the official clients, an entry never expires: if a NameServer no longer knows a topic, the last known route
//! stays in use. The `route_refresh` module decides when routes are requested.
//!
//! A lite topic that a consumer reads has an entry under the name of its light queue, derived from its parent's route.

use alloc::collections::VecDeque;
use alloc::sync::Arc;

use skylark_core::prelude::*;
use skylark_core::sorted;
use skylark_core::time::{Instant, Unix};
use skylark_core::wire::body::{TopicRoute, placement};
pub(super) use skylark_core::wire::combined::{DEFAULT_QUEUES, DEFAULT_TOPIC};
use skylark_core::wire::light::LiteTopic;

use super::SendId;
use super::error::ClientError;
use super::message::MessageQueue;
use crate::vec_map::{VecMap, VecSet};

/// Time for which a broker keeps its keys after a NameServer has dropped it without reporting it as absent, in ms.
const MISSING_BROKER_MS: u64 = 120_000;

/// The addresses of the master and slaves that share one broker name, keyed by broker ID. ID 0 is the master.
pub(super) type Addresses = VecMap<i64, String>;

#[derive(Debug, Default)]
pub(super) struct CachedRoute {
    /// The writable queues, sorted. Empty until a route is known.
    pub(super) write: Vec<MessageQueue>,
    /// The queues that share the sharding keys, sorted: `write`, and those of brokers that have no master. Empty if they
    /// are unknown.
    pub(super) keys: Vec<MessageQueue>,
    /// When a route last confirmed `keys`.
    keys_confirmed_at: Option<Instant>,
    /// When the last route request ended. This is wall time, which also advances while the host is suspended.
    pub(super) checked_at: Option<Unix>,
    /// A copy of `keys`, taken at the last send with a sharding key. If the queues have changed
    /// since, the same key may now select another queue.
    pub(super) keyed: Vec<MessageQueue>,
    /// The readable queues, sorted.
    pub(super) read: Vec<MessageQueue>,
    pub(super) brokers: VecSet<Arc<str>>,
    /// The brokers that share the topic's deduplication keys.
    pub(super) dedup_brokers: Vec<Arc<str>>,
    /// The broker that holds the topic's lite topics. It stays the same while that broker is missing from the route,
    /// because another broker does not have its messages.
    pub(super) lite_broker: Option<Arc<str>>,
    /// Whether the NameServer has recorded `lite_broker` as the home. Until then, another broker can become the home.
    pub(super) has_home: bool,
    /// Whether this client has sent to a lite topic of the topic, so that `lite_broker` must survive an eviction.
    pub(super) has_lite_sends: bool,
    /// Whether the topic does not exist yet. If so, its queues are derived from the route of the default topic,
    /// `TBW102`.
    pub(super) from_default: bool,
    /// The route of the default topic, while the client checks that this topic still does not exist.
    pub(super) template: Option<Box<placement::Route>>,
    /// Whether a NameServer has responded for this topic at least once.
    pub(super) has_response: bool,
    pub(super) in_flight: bool,
    pub(super) requested_at: Option<Instant>,
    /// Sends that are waiting for the route.
    pub(super) waiting: VecDeque<SendId>,
    pub(super) error: Option<ClientError>,
}

impl CachedRoute {
    /// Restores the `previous` key queues if a new route only omits some of their brokers. Apache's
    /// NameServer, an earlier release, and one that has restarted do not know the queues of a broker that is down.
    pub(super) fn keep_keys(&mut self, now: Instant, previous: Vec<MessageQueue>, found: &placement::Route) {
        let is_listed = |queue: &&MessageQueue| self.brokers.contains(&queue.broker);
        let is_subset = !self.keys.is_empty() && previous.iter().filter(is_listed).eq(&self.keys);
        if placement::unknown_share(&found.route).is_some() {
            self.keys = if is_subset { previous } else { Vec::new() };
        } else if is_subset
            && self.keys_confirmed_at.is_some_and(|at| now.ms_since(at) < MISSING_BROKER_MS)
            && previous.iter().find(|queue| !is_listed(queue)).is_some_and(|it| !found.is_replaced(&it.broker))
        {
            self.keys = previous;
        } else {
            self.keys_confirmed_at = Some(now);
        }
    }

    /// Returns the writable queues on one broker.
    pub(super) fn write_queues_on(&self, broker: Option<&Arc<str>>) -> &[MessageQueue] {
        let start = self.write.partition_point(|queue| Some(&queue.broker) < broker);
        let end = self.write.partition_point(|queue| Some(&queue.broker) <= broker);
        self.write.get(start..end).unwrap_or_default()
    }
}

#[derive(Debug, Default)]
pub(super) struct Routes {
    pub(super) topics: VecMap<Arc<str>, CachedRoute>,
    brokers: VecMap<Arc<str>, Addresses>,
}

impl Routes {
    /// Returns the topic name as an `Arc`, reusing the cached one if possible to avoid an allocation per send.
    pub(super) fn name(&self, topic: &str) -> Arc<str> {
        self.topics.get_key_value(topic).map_or_else(|| Arc::from(topic), |(name, _)| name.clone())
    }

    /// Returns the entry for a topic, creating it if necessary.
    pub(super) fn topic(&mut self, name: &str) -> &mut CachedRoute {
        self.topics.get_or_insert_entry(name, || (Arc::from(name), CachedRoute::default())).1
    }

    /// Stores a route. Returns `true` if the readable queues or any broker address changed.
    pub(super) fn update(&mut self, name: &Arc<str>, route: &TopicRoute, from_default: bool) -> bool {
        let mut changed = false;
        let mut brokers = VecSet::default();
        for broker in &route.brokers {
            let key: Arc<str> = Arc::from(broker.name.as_str());
            let addresses: Addresses = broker.addresses.iter().map(|(id, address)| (*id, address.clone())).collect();
            if self.brokers.get(&key) != Some(&addresses) {
                changed = true;
                self.brokers.insert(key.clone(), addresses);
            }
            brokers.insert(key);
        }
        let limit = |n: i32| if from_default { n.min(DEFAULT_QUEUES) } else { n };
        let add = |queues: &mut Vec<MessageQueue>, broker: &str, n: i32| {
            let broker: Arc<str> = Arc::from(broker);
            let capacity = MAX_QUEUES.saturating_sub(queues.len());
            queues.extend((0..n).take(capacity).map(|id| MessageQueue {
                topic: name.clone(),
                broker: broker.clone(),
                id,
            }));
        };
        let mut read = Vec::new();
        let mut write = Vec::new();
        let mut keys = Vec::new();
        for data in &route.queues {
            if data.perm & placement::READ != 0 {
                add(&mut read, &data.broker, limit(data.read_queues));
            }
        }
        for (broker, count) in placement::key_queues(route) {
            add(&mut keys, broker, limit(count));
            if placement::master_of(route, broker).is_some() {
                add(&mut write, broker, limit(count));
            }
        }
        sorted::sort(&mut read);
        read.dedup();
        let previous = self.topic(name).lite_broker.take();
        let listed = placement::lite_broker(route);
        let is_missing = previous.as_deref().is_some_and(|previous| {
            let is_renamed =
                listed.and_then(|listed| self.master(listed)).is_some_and(|at| self.master(previous) == Some(at));
            !is_renamed && route.queues.iter().all(|queues| queues.broker != previous)
        });
        let topic = self.topic(name);
        if from_default {
            read.clear();
        }
        changed |= topic.read != read || topic.brokers != brokers;
        let is_pinned = from_default || is_missing && !topic.from_default;
        topic.lite_broker = previous.filter(|_| is_pinned).or_else(|| listed.map(Arc::from));
        topic.has_home = placement::recorded_home(route) == topic.lite_broker.as_deref();
        topic.dedup_brokers = placement::dedup_brokers(route).map(Arc::from).collect();
        topic.read = read;
        topic.write = write;
        topic.keys = keys;
        topic.brokers = brokers;
        topic.from_default = from_default;
        topic.error = None;
        changed
    }

    /// Removes a topic's route, but keeps the broker of the lite topics that this client has sent to.
    pub(super) fn evict(&mut self, name: &Arc<str>) {
        if let Some(old) = self.topics.remove(name).filter(|old| old.has_lite_sends && !old.from_default) {
            let entry = self.topic(name);
            entry.lite_broker = old.lite_broker;
            entry.has_lite_sends = true;
        }
    }

    /// Returns the light queue names of the parent's lite topics that have an entry.
    pub(super) fn lite_topics_of(&self, parent: &str) -> Vec<Arc<str>> {
        let is_child = |name: &&Arc<str>| name.len() > parent.len() && route_topic(name) == parent;
        self.topics.keys().filter(is_child).cloned().collect()
    }

    /// Derives a lite topic's entry from its parent's. Returns `true` if its queue changed.
    pub(super) fn update_lite(&mut self, name: &Arc<str>) -> bool {
        let parent = self.topic(route_topic(name));
        let Some(broker) = parent.lite_broker.clone().filter(|_| !parent.from_default) else { return false };
        let entry = self.topic(name);
        entry.brokers = [broker.clone()].into_iter().collect();
        let read = Vec::from([MessageQueue { topic: name.clone(), broker, id: 0 }]);
        core::mem::replace(&mut entry.read, read) != entry.read
    }

    /// Lets the next route choose the broker for a topic's lite topics, after a broker reported that it lacks the topic.
    pub(super) fn unpin_lite_broker(&mut self, topic: &str) {
        self.topic(route_topic(topic)).lite_broker = None;
    }

    /// Returns the address of a broker's master.
    pub(super) fn master(&self, broker: &str) -> Option<&str> {
        self.brokers.get(broker)?.get(&0).map(String::as_str)
    }

    pub(super) fn is_replicated(&self, broker: &str) -> bool {
        self.brokers.get(broker).is_some_and(|addresses| addresses.len() > 1)
    }

    /// Returns the address of a broker's master, or else of one of its slaves.
    pub(super) fn master_or_any(&self, broker: &str) -> Option<&str> {
        self.brokers.get(broker)?.values().next().map(String::as_str)
    }

    /// Returns the address to pull from, and whether it is the master's. Uses the first of these broker IDs that is in
    /// the route:
    /// 1. `suggested`.
    /// 2. `suggested + 1`, unless `suggested` is the master (0).
    /// 3. The lowest ID.
    pub(super) fn pull_address(&self, broker: &str, suggested: i64) -> Option<(&str, bool)> {
        let addresses = self.brokers.get(broker)?;
        let exact = |id: i64| addresses.get_key_value(&id);
        let (id, address) = exact(suggested)
            .or_else(|| if suggested == 0 { None } else { exact(suggested.saturating_add(1)) })
            .or_else(|| addresses.iter().next())?;
        Some((address.as_str(), *id == 0))
    }

    /// Returns the addresses of all known masters, and also of slaves if `with_slaves` is set.
    pub(super) fn addresses(&self, with_slaves: bool) -> VecSet<String> {
        self.brokers
            .values()
            .flat_map(VecMap::iter)
            .filter(|(id, _)| with_slaves || **id == 0)
            .map(|(_, address)| address.clone())
            .collect()
    }

    /// Returns `true` if a known broker has this address.
    pub(super) fn is_broker(&self, address: &str) -> bool {
        self.brokers.values().any(|addresses| addresses.values().any(|candidate| candidate == address))
    }

    /// Returns the name of the broker at this address.
    pub(super) fn name_of(&self, address: &str) -> Option<Arc<str>> {
        let mut all = self.brokers.iter();
        all.find(|(_, addresses)| addresses.values().any(|candidate| candidate == address))
            .map(|(name, _)| name.clone())
    }

    /// Returns one address for each broker of a topic, preferring the master, sorted by broker name.
    pub(super) fn brokers_of(&self, topic: &str) -> Vec<&str> {
        let names = self.topics.get(topic).map(|topic| &topic.brokers);
        names.into_iter().flat_map(VecSet::iter).filter_map(|name| self.master_or_any(name)).collect()
    }

    /// Removes brokers that are no longer in any topic's route.
    pub(super) fn remove_unused(&mut self) {
        let used: VecSet<Arc<str>> = self.topics.values().flat_map(|topic| topic.brokers.iter().cloned()).collect();
        self.brokers.retain(|name, _| used.contains(name));
    }
}

/// Returns the topic whose route serves `topic`: the parent for a lite topic's light queue, and otherwise `topic`.
pub(super) fn route_topic(topic: &str) -> &str {
    LiteTopic::from_queue(topic).map_or(topic, |lite| lite.parent)
}

/// Maximum number of queues accepted per topic, so that a route cannot exhaust memory (SEC-10).
const MAX_QUEUES: usize = 65_536;

#[cfg(test)]
mod tests {

    use super::*;
    use skylark_core::wire::body::{BrokerData, QueueData};

    fn broker(name: &str, addresses: &[(i64, &str)]) -> BrokerData {
        let addresses = addresses.iter().map(|(id, address)| (*id, (*address).to_string())).collect();
        BrokerData { cluster: "c".to_string(), name: name.to_string(), addresses, acting_master: false }
    }

    fn queues(broker: &str, read: i32, write: i32, perm: i32) -> QueueData {
        QueueData { broker: broker.to_string(), read_queues: read, write_queues: write, perm, sys_flag: 0 }
    }

    fn names(queues: &[MessageQueue]) -> Vec<String> {
        queues.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn queues_are_filtered_by_permission_and_master_and_sorted() {
        let mut routes = Routes::default();
        let route = TopicRoute {
            brokers: [broker("b", &[(0, "b:1")]), broker("a", &[(0, "a:1"), (1, "a:2")]), broker("s", &[(1, "s:2")])]
                .into(),
            queues: [queues("b", 1, 2, 6), queues("a", 2, 1, 4), queues("s", 1, 1, 6)].into(),
            order_conf: None,
        };
        assert!(routes.update(&Arc::from("T"), &route, false));
        assert!(!routes.update(&Arc::from("T"), &route, false), "an identical route is not a change");
        let topic = &routes.topics["T"];
        assert_eq!(names(&topic.write), ["T/b/0", "T/b/1"], "a is read-only, s has no master");
        assert_eq!(names(&topic.keys), ["T/b/0", "T/b/1", "T/s/0"]);
        assert_eq!(names(&topic.read), ["T/a/0", "T/a/1", "T/b/0", "T/s/0"]);
        assert_eq!(routes.brokers_of("T"), ["a:1", "b:1", "s:2"]);
        assert_eq!(routes.pull_address("a", 1), Some(("a:2", false)));
        assert_eq!(
            routes.pull_address("s", 0),
            Some(("s:2", false)),
            "falls back to any address if there is no master"
        );
        assert_eq!((routes.master("s"), routes.is_broker("s:2"), routes.is_broker("x")), (None, true, false));
        assert_eq!((routes.addresses(false).iter().len(), routes.addresses(true).iter().len()), (2, 4));
    }

    #[test]
    fn ordered_topic_uses_configured_queues() {
        let mut routes = Routes::default();
        let route = TopicRoute {
            brokers: [broker("a", &[(0, "a:1")])].into(),
            queues: [queues("a", 8, 8, 6)].into(),
            order_conf: Some("a:2;b:1".to_string()),
        };
        routes.update(&Arc::from("T"), &route, false);
        assert_eq!(names(&routes.topics["T"].keys), ["T/a/0", "T/a/1", "T/b/0"]);
        assert_eq!(names(&routes.topics["T"].write), ["T/a/0", "T/a/1"]);
    }

    #[test]
    fn oversized_route_is_truncated() {
        let mut routes = Routes::default();
        let route = TopicRoute {
            brokers: [broker("a", &[(0, "a:1")])].into(),
            queues: (0..20).map(|_| queues("a", i32::MAX, i32::MAX, 6)).collect(),
            order_conf: None,
        };
        routes.update(&Arc::from("T"), &route, false);
        assert_eq!(routes.topics["T"].read.len(), MAX_QUEUES, "SEC-10");
    }
}
