//! The route tables: clusters, brokers and the queues of each topic. Registration applies Apache RocketMQ's rules in
//! the same order (see docs/internals/apache-notes.md).

use core::cmp::Ordering;

use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::prelude::*;
use skylark_core::wire::body::catalog::{Entry, Row, Text};
use skylark_core::wire::body::placement::{
    REPLACED_BROKERS, WRITE, format_key_queues, format_replaced, key_queues, master_of, merge_replaced,
};
use skylark_core::wire::body::{BrokerData, ClusterInfo, QueueData, TopicRoute};
use skylark_core::wire::codes::Code;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::types::{DataVersion, RegisterBroker, TopicConfig};

use super::departed::Departed;

const READ_WRITE: i32 = 6;

#[derive(Debug)]
struct Broker {
    cluster: String,
    addresses: OrdMap<i64, BrokerAddr>,
    /// Whether a slave with this broker name may act as master (`enableActingMaster`). `None` for brokers older than
    /// 5.x.
    acting_master: Option<bool>,
    zone: String,
    /// Whether a master has registered. Until then, the topics are those of a replica, which may have missed a deletion.
    has_had_master: bool,
    /// The registered permissions of the topics that the broker does not let clients both read and write.
    restricted: OrdMap<String, i32>,
}

#[derive(Clone, Debug)]
struct BrokerAddr {
    address: String,
    ha: String,
    version: DataVersion,
}

/// The result of a registration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegisterResult {
    /// The master's address, if the registering broker is a slave.
    pub master: Option<String>,
    /// The master's HA address, if the registering broker is a slave.
    pub ha: Option<String>,
    /// Whether the registering broker has a lower ID than all brokers that were already registered under its name.
    /// `false` for the first broker of a name.
    pub is_min: bool,
}

/// A broker address that was removed from the route tables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemovedBroker {
    /// The broker's name.
    pub broker: String,
    pub address: String,
    /// Whether a remaining slave may now act as master. True if the removed broker had the lowest ID among the brokers
    /// with its name, and acting-master mode is enabled for them.
    pub was_min: bool,
}

/// The broker with the lowest ID among a master and its slaves, which share one broker name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MinIdBroker {
    pub id: i64,
    pub address: String,
    /// The broker's HA address, which slaves replicate from.
    pub ha: String,
    /// Addresses of the other brokers with the same name.
    pub others: Vec<String>,
}

/// Options for building a route.
#[derive(Clone, Copy, Debug, Default)]
pub struct RouteOptions<'a> {
    /// If set, include only brokers in this zone and brokers without a master.
    pub zone: Option<&'a str>,
    /// Whether a slave may be listed as the master while the master is down.
    pub acting_master: bool,
}

/// The registered brokers and their topics.
#[derive(Debug, Default)]
pub struct Routes {
    brokers: OrdMap<String, Broker>,
    topics: OrdMap<String, OrdMap<String, QueueData>>,
    /// The queues, by topic, of each broker name that has left the routes, until its master registers again.
    absent: OrdMap<String, OrdMap<String, QueueData>>,
    /// The topics that have the type FIFO or the `order` flag, by registered or absent broker.
    ordered: OrdMap<String, OrdSet<String>>,
    /// The registered or absent brokers whose master does not report its lite topics.
    unreporting: OrdSet<String>,
    /// The brokers that have topics according to a catalog. They count as absent for as long as they are down.
    members: OrdSet<String>,
    /// The attribute [`REPLACED_BROKERS`] by broker and topic. An absent broker's values remain, so that its retirement
    /// can pass them on to the other brokers.
    replaced: OrdMap<String, OrdMap<String, String>>,
}

impl Routes {
    /// Applies a broker registration. If `delete_missing` is set, the broker's topics that the registration does not
    /// list are removed.
    pub fn register(&mut self, new: &RegisterBroker, delete_missing: bool) -> Result<RegisterResult, Refusal> {
        for field in [&new.name, &new.cluster, &new.address] {
            if field.is_empty() {
                return Err(Refusal::new(
                    Code::SYSTEM_ERROR,
                    "register broker failed: broker name, cluster and address are required",
                ));
            }
        }
        let existing = self.brokers.get(&new.name).and_then(|b| b.addresses.get(&new.id));
        if existing.is_none() && new.topics.len() == 1 {
            return Err(Refusal::new(
                Code::SYSTEM_ERROR,
                "register broker failed: a broker's first registration with this NameServer must list all of its topics, but this request lists only one",
            ));
        }
        let is_first = existing.is_none();
        let changed = existing.is_none_or(|old| old.version != new.version);
        // A running Skylark master registers all its topics after a deletion. Another node or store may only lack them yet.
        let continues = |old: &BrokerAddr| {
            old.address == new.address
                && old.version.state_version == new.version.state_version
                && old.version.counter < new.version.counter
        };
        let has_only_replicas = self.brokers.get(&new.name).is_some_and(|broker| !broker.has_had_master);
        let delete_missing = delete_missing
            || new.id == 0 && new.is_full == Some(true) && (has_only_replicas || existing.is_some_and(continues));

        let broker = self.brokers.entry(new.name.clone()).or_insert_with(|| Broker {
            cluster: new.cluster.clone(),
            addresses: OrdMap::new(),
            acting_master: None,
            zone: String::new(),
            has_had_master: false,
            restricted: OrdMap::new(),
        });
        broker.has_had_master |= new.id == 0;
        if new.id == 0 {
            if new.is_full == Some(true) {
                broker.restricted.clear();
            }
            for topic in &new.topics {
                if topic.perm & READ_WRITE == READ_WRITE {
                    broker.restricted.remove(&topic.name);
                } else {
                    broker.restricted.insert(topic.name.clone(), topic.perm);
                }
            }
        }
        broker.cluster.clone_from(&new.cluster);
        broker.zone.clone_from(&new.zone);
        broker.acting_master = new.acting_master;
        let is_min = broker.addresses.keys().next().is_some_and(|id| new.id < *id);
        broker.addresses.retain(|id, entry| *id == new.id || entry.address != new.address);
        let entry = BrokerAddr { address: new.address.clone(), ha: new.ha_address.clone(), version: new.version };
        broker.addresses.insert(new.id, entry);

        if new.id == 0 {
            self.absent.remove(&new.name);
            if new.is_full.is_some() {
                self.unreporting.remove(&new.name);
            } else {
                self.unreporting.insert(new.name.clone());
            }
        }
        let has_lowest_id = broker.addresses.keys().next() == Some(&new.id);
        let acting = has_lowest_id && new.id != 0 && broker.acting_master == Some(true);
        if new.id == 0 || has_lowest_id && broker.acting_master.is_some() {
            self.update_replaced(new, delete_missing || new.is_full == Some(true));
            if delete_missing {
                self.ordered.remove(&new.name);
                let names: OrdSet<&str> = new.topics.iter().map(|topic| &*topic.name).collect();
                self.topics.retain(|topic, queues| {
                    if !names.contains(&**topic) {
                        queues.remove(&new.name);
                    }
                    !queues.is_empty()
                });
            }
            for topic in &new.topics {
                self.record_order(&new.name, topic);
                let queues = self.topics.entry(topic.name.clone()).or_default();
                if is_first || changed || !queues.contains_key(&new.name) {
                    let write = if acting { !WRITE } else { !0 };
                    let data = QueueData { perm: topic.perm & write, ..queue_data(&new.name, topic) };
                    queues.insert(new.name.clone(), data);
                }
            }
        }
        let master = self.brokers.get(&new.name).and_then(|b| b.addresses.get(&0)).filter(|_| new.id != 0);
        Ok(RegisterResult { master: master.map(|m| m.address.clone()), ha: master.map(|m| m.ha.clone()), is_min })
    }

    fn record_order(&mut self, broker: &str, topic: &TopicConfig) {
        if topic.order || topic.attributes.iter().any(|(name, value)| name == "message.type" && value == "FIFO") {
            self.ordered.entry(broker.into()).or_default().insert(topic.name.clone());
        } else if let Some(ordered) = self.ordered.get_mut(broker) {
            ordered.remove(&topic.name);
        }
    }

    fn update_replaced(&mut self, broker: &RegisterBroker, is_full: bool) {
        let mut values = self.replaced.remove(&broker.name).filter(|_| !is_full).unwrap_or_default();
        for topic in &broker.topics {
            values.remove(&topic.name);
            if let Some((_, value)) = topic.attributes.iter().find(|(name, _)| name == REPLACED_BROKERS) {
                let mut entries = Vec::new();
                merge_replaced(&mut entries, value);
                values.insert(topic.name.clone(), format_replaced(&entries));
            }
        }
        if !values.is_empty() {
            self.replaced.insert(broker.name.clone(), values);
        }
    }

    /// Returns the merged attribute [`REPLACED_BROKERS`] of a topic.
    pub(super) fn replaced_brokers(&self, topic: &str) -> String {
        let mut entries = Vec::new();
        for value in self.replaced.values().filter_map(|values| values.get(topic)) {
            merge_replaced(&mut entries, value);
        }
        format_replaced(&entries)
    }

    /// Returns the addresses of the Raft nodes that have the name of `new`, but belong to another generation of its group.
    pub fn other_generation<'a>(&'a self, new: &'a RegisterBroker) -> impl Iterator<Item = &'a str> {
        let replicas = self.brokers.get(&new.name).into_iter().flat_map(|broker| broker.addresses.values());
        let differs = |replica: &&BrokerAddr| {
            let generations = replica.version.generation().zip(new.version.generation());
            replica.address != new.address && generations.is_some_and(|(old, new)| old != new)
        };
        replicas.filter(differs).map(|replica| &*replica.address)
    }

    /// Returns whether the replica at `address` has a later term than `new`.
    pub fn is_later(&self, address: &str, new: &RegisterBroker) -> bool {
        let mut replicas = self.brokers.get(&new.name).into_iter().flat_map(|broker| broker.addresses.values());
        replicas.any(|it| it.address == address && it.version.state_version > new.version.state_version)
    }

    /// Rejects a registration if a broker at another address already holds the same broker name and ID.
    ///
    /// The first of these rules that applies picks the winner. They let a newly elected or promoted master replace the
    /// old one.
    /// 1. The broker with the higher state version (its Raft term) wins. A follower that is not alive loses regardless,
    ///    because its replacement may not know the current term yet.
    /// 2. The new broker wins if it is already registered under this name with another ID, as a promoted slave is.
    /// 3. The current holder wins if it is alive. Otherwise the new broker wins.
    pub fn check_holder(&self, new: &RegisterBroker, is_alive: impl Fn(&str) -> bool) -> Result<(), Refusal> {
        let Some(broker) = self.brokers.get(&new.name) else { return Ok(()) };
        let Some(holder) = broker.addresses.get(&new.id).filter(|holder| holder.address != new.address) else {
            return Ok(());
        };
        let is_member = broker.addresses.values().any(|member| member.address == new.address);
        match holder.version.state_version.cmp(&new.version.state_version) {
            Ordering::Greater if new.id == 0 => {
                let reason = format!(
                    "stale Raft leader: {} has a leader of the later term {} at {}; this broker will step down and \
                     register as a follower, unless it belongs to another group that needs its own brokerName",
                    new.name.escape_debug(),
                    holder.version.state_version,
                    holder.address.escape_debug()
                );
                return Err(Refusal::new(Code::SYSTEM_ERROR, reason));
            }
            Ordering::Less => return Ok(()),
            Ordering::Equal if is_member => return Ok(()),
            _ if !is_alive(&holder.address) => return Ok(()),
            _ => {}
        }
        let name = new.name.escape_debug();
        let address = holder.address.escape_debug();
        let cluster = broker.cluster.escape_debug();
        let reason = format!(
            "duplicate broker name: {name} is already registered at {address} in cluster {cluster}; if that broker is \
             gone, a retry succeeds in a few seconds. Otherwise give one of the brokers a different name (--name or \
             brokerName), because names must be unique across clusters"
        );
        Err(Refusal::new(Code::SYSTEM_ERROR, reason).with_reason(Reason::NameTaken))
    }

    /// Returns the address of the broker that is registered with this name and ID.
    pub fn holder(&self, name: &str, id: i64) -> Option<&str> {
        Some(&self.brokers.get(name)?.addresses.get(&id)?.address)
    }

    /// Removes a broker that unregistered. Returns `None` if no registration matches.
    pub fn unregister(&mut self, cluster: &str, name: &str, address: &str, id: i64) -> Option<RemovedBroker> {
        let broker = self.brokers.get(name).filter(|b| b.cluster == cluster)?;
        broker.addresses.get(&id).filter(|entry| entry.address == address)?;
        self.remove(&[(name.into(), id)]).pop()
    }

    /// Removes all brokers at `addresses`, in one pass over the tables.
    pub fn remove_addresses(&mut self, addresses: &OrdSet<String>) -> Vec<RemovedBroker> {
        let matching = |(name, broker): (&String, &Broker)| {
            let entries = broker.addresses.iter().filter(|(_, entry)| addresses.contains(&entry.address));
            entries.map(|(id, _)| (name.clone(), *id)).collect::<Vec<_>>()
        };
        let to_remove: Vec<(String, i64)> = self.brokers.iter().flat_map(matching).collect();
        self.remove(&to_remove)
    }

    fn remove(&mut self, brokers: &[(String, i64)]) -> Vec<RemovedBroker> {
        let mut removed = Vec::new();
        let mut removed_names = OrdSet::new();
        let mut masterless = OrdSet::new();
        for (name, id) in brokers {
            let Some(broker) = self.brokers.get_mut(name) else { continue };
            let was_min = broker.addresses.keys().next() == Some(id) && broker.acting_master == Some(true);
            let Some(entry) = broker.addresses.remove(id) else { continue };
            let was_last = broker.addresses.is_empty();
            let acting = broker.acting_master == Some(true);
            removed.push(RemovedBroker { broker: name.clone(), address: entry.address, was_min: was_min && !was_last });
            if was_last {
                self.brokers.remove(name);
                removed_names.insert(name);
            } else if acting && !broker.addresses.contains_key(&0) {
                masterless.insert(name);
            }
        }
        if removed_names.is_empty() && masterless.is_empty() {
            return removed;
        }
        let mut absent_count: usize = self.absent.values().map(OrdMap::len).sum();
        let mut left = Vec::new();
        self.topics.retain(|topic, queues| {
            queues.retain(|name, data| {
                if removed_names.contains(name) && absent_count < super::MAX_TOPICS {
                    left.push((topic.clone(), data.clone()));
                    absent_count += 1;
                }
                if masterless.contains(name) {
                    data.perm &= !WRITE;
                }
                !removed_names.contains(name)
            });
            !queues.is_empty()
        });
        for (topic, queues) in left {
            self.set_absent(&queues.broker.clone(), &topic, Some(queues));
        }
        removed
    }

    /// Records or forgets the queues that `broker` has in `topic`. They count only while the topic's route lacks the
    /// broker, and last until its master registers or it is no longer listed as departed.
    pub fn set_absent(&mut self, broker: &str, topic: &str, queues: Option<QueueData>) {
        // The default topic's route places new topics, which no absent broker has.
        if let Some(queues) = queues.filter(|_| topic != "TBW102") {
            self.absent.entry(broker.into()).or_default().insert(topic.into(), queues);
        } else if let Some(topics) = self.absent.get_mut(broker) {
            topics.remove(topic);
        }
    }

    /// Returns the member `keyQueues` of a route with `absent` brokers, if their queues are known.
    ///
    /// Apache's Java client skips the queues of a broker without a master unless `orderTopicConf` lists them. That also
    /// affects its sends without a key, so only an ordered topic gets the member.
    pub(super) fn pin_keys(&self, topic: &str, route: &mut TopicRoute, absent: &[&str]) -> Option<String> {
        if route.order_conf.is_some() || absent.is_empty() && !route.is_headless() {
            return None;
        }
        let mut whole = TopicRoute { queues: route.queues.clone(), ..TopicRoute::default() };
        for name in absent {
            whole.queues.push(self.absent.get(*name)?.get(topic)?.clone());
        }
        let shares = key_queues(&whole);
        let text = format_key_queues(&shares);
        if shares.len() > 1
            && shares.iter().any(|(name, _)| master_of(route, name).is_none())
            && self.ordered.values().any(|topics| topics.contains(topic))
        {
            route.order_conf = Some(text.clone());
        }
        (!absent.is_empty()).then_some(text)
    }

    /// Returns the brokers that had `topic` when they left the routes, sorted by name.
    pub fn absent_brokers(&self, topic: &str) -> Vec<&str> {
        let absent =
            self.absent.iter().filter(|(name, topics)| topics.contains_key(topic) && !self.is_listed(topic, name));
        absent.map(|(name, _)| name.as_str()).collect()
    }

    /// Returns whether `broker` is in the route of `topic`.
    pub(super) fn is_listed(&self, topic: &str, broker: &str) -> bool {
        self.topics.get(topic).is_some_and(|queues| queues.contains_key(broker))
    }

    pub(super) fn set_member(&mut self, broker: &str, is_member: bool) {
        if is_member {
            self.members.insert(broker.into());
        } else {
            self.members.remove(broker);
        }
    }

    /// Takes from a topic's row the queues of the brokers that have no registered master.
    pub(super) fn apply_topic(&mut self, row: &Row) {
        for Entry { broker, .. } in &row.entries {
            if self.holder(broker, 0).is_some() {
                continue;
            }
            let config = row.value(broker).and_then(Text::to_topic);
            config.as_ref().inspect(|config| self.record_order(broker, config));
            self.set_absent(broker, &row.name, config.map(|config| queue_data(broker, &config)));
        }
    }

    /// Lists a registered master as absent from a topic that it should have, until its next registration.
    pub(super) fn expect_topic(&mut self, broker: &str, row: &Row) {
        if !self.topics.get(&row.name).is_some_and(|queues| queues.contains_key(broker)) {
            let config = row.value(broker).and_then(Text::to_topic);
            self.set_absent(broker, &row.name, config.map(|config| queue_data(broker, &config)));
        }
    }

    pub(super) fn has_broker(&self, name: &str) -> bool {
        self.brokers.contains_key(name)
    }

    /// Returns the first broker by name that has `topic` and does not report its lite topics.
    pub(super) fn first_unreporting_broker(&self, topic: &str) -> Option<&str> {
        let had_topic = |name: &str| self.absent.get(name).is_some_and(|topics| topics.contains_key(topic));
        self.unreporting.iter().map(String::as_str).find(|name| self.is_listed(topic, name) || had_topic(name))
    }

    /// Forgets the absent brokers that have no registered replica and are no longer listed as departed.
    pub(super) fn prune_absent(&mut self, departed: &Departed) {
        self.absent.retain(|name, _| {
            self.brokers.contains_key(name) || departed.has_name(name) || self.members.contains(name)
        });
        self.replaced.retain(|name, _| self.brokers.contains_key(name) || self.absent.contains_key(name));
        self.ordered.retain(|name, _| self.brokers.contains_key(name) || self.absent.contains_key(name));
        if self.unreporting.len() > self.brokers.len() + self.absent.len() {
            self.unreporting.retain(|name| self.brokers.contains_key(name) || self.absent.contains_key(name));
        }
    }

    /// Returns the route of `topic`, or `None` if no live broker serves it.
    pub fn route(&self, topic: &str, options: RouteOptions<'_>) -> Option<TopicRoute> {
        let queues = self.topics.get(topic)?;
        let mut route = TopicRoute::default();
        for (name, data) in queues {
            let Some(mut broker) = self.broker(name) else { continue };
            let has_master = broker.master().is_some();
            let zone = self.brokers.get(name).map_or("", |broker| &broker.zone);
            if options.zone.is_some_and(|wanted| has_master && wanted != zone) {
                continue;
            }
            if options.acting_master
                && !has_master
                && broker.acting_master
                && data.perm & WRITE == 0
                && !topic.starts_with(SYNC_MEMBER_PREFIX)
                && let Some(smallest) = broker.addresses.first_mut()
            {
                smallest.0 = 0;
            }
            route.brokers.push(broker);
            route.queues.push(data.clone());
        }
        (!route.brokers.is_empty() || options.zone.is_some()).then_some(route)
    }

    fn broker(&self, name: &str) -> Option<BrokerData> {
        let broker = self.brokers.get(name)?;
        Some(BrokerData {
            cluster: broker.cluster.clone(),
            name: name.into(),
            addresses: broker.addresses.iter().map(|(id, entry)| (*id, entry.address.clone())).collect(),
            acting_master: broker.acting_master == Some(true),
        })
    }

    /// Returns all clusters and brokers, sorted by name.
    pub fn cluster_info(&self) -> ClusterInfo {
        let mut clusters: OrdMap<&str, Vec<String>> = OrdMap::new();
        for (name, broker) in &self.brokers {
            clusters.entry(&broker.cluster).or_default().push(name.clone());
        }
        ClusterInfo {
            brokers: self.brokers.keys().filter_map(|name| self.broker(name)).collect(),
            clusters: clusters.into_iter().map(|(cluster, names)| (cluster.into(), names)).collect(),
        }
    }

    /// Returns the addresses of the brokers named `name`. The list is empty if the name is unknown.
    pub fn members(&self, cluster: &str, name: &str) -> BrokerData {
        let none = || BrokerData { cluster: cluster.into(), name: name.into(), ..BrokerData::default() };
        self.broker(name).unwrap_or_else(none)
    }

    /// Returns the broker with the lowest id under `name`.
    pub fn min_id_broker(&self, name: &str) -> Option<MinIdBroker> {
        let (id, first) = self.brokers.get(name)?.addresses.first_key_value()?;
        let others = self.brokers[name].addresses.values().skip(1).map(|entry| entry.address.clone()).collect();
        Some(MinIdBroker { id: *id, address: first.address.clone(), ha: first.ha.clone(), others })
    }

    /// Returns the data version of a broker's topic table.
    pub fn version(&self, cluster: &str, name: &str, address: &str) -> Option<DataVersion> {
        let broker = self.brokers.get(name).filter(|broker| broker.cluster == cluster)?;
        broker.addresses.values().find(|entry| entry.address == address).map(|entry| entry.version)
    }

    /// Removes or restores the write permission of every topic on `broker`, and returns the number of topics. No route gets a
    /// permission that the broker itself denies.
    pub fn set_writable(&mut self, broker: &str, is_writable: bool) -> usize {
        let restricted = |topic: &str| self.brokers.get(broker)?.restricted.get(topic).copied();
        let mut count = 0;
        for (topic, queues) in &mut self.topics {
            if let Some(data) = queues.get_mut(broker) {
                data.perm = if is_writable { restricted(topic).unwrap_or(READ_WRITE) } else { data.perm & !WRITE };
                count += 1;
            }
        }
        count
    }

    /// Removes a topic from all brokers, or only from the absent ones and those in `cluster`.
    pub fn delete_topic(&mut self, topic: &str, cluster: Option<&str>) {
        for topics in self.absent.values_mut() {
            topics.remove(topic);
        }
        let is_kept = |name: &str| cluster.is_some_and(|c| self.brokers.get(name).is_some_and(|b| b.cluster != c));
        for (_, values) in self.replaced.iter_mut().filter(|(name, _)| !is_kept(name)) {
            values.remove(topic);
        }
        for (_, topics) in self.ordered.iter_mut().filter(|(name, _)| !is_kept(name)) {
            topics.remove(topic);
        }
        let Some(queues) = self.topics.get_mut(topic) else { return };
        queues.retain(|name, _| is_kept(name));
        if queues.is_empty() {
            self.topics.remove(topic);
        }
    }

    /// Adds queues to a topic's route. Like Apache RocketMQ, does nothing unless all the named brokers are registered.
    pub fn register_topic(&mut self, topic: &str, queues: Vec<QueueData>) {
        if !queues.is_empty() && queues.iter().all(|data| self.brokers.contains_key(&data.broker)) {
            let by_broker = self.topics.entry(topic.into()).or_default();
            by_broker.extend(queues.into_iter().map(|data| (data.broker.clone(), data)));
        }
    }

    /// Returns the topics on the brokers in `cluster`.
    pub fn topics_of(&self, cluster: &str) -> impl Iterator<Item = &str> {
        let in_cluster = move |name: &String| self.brokers.get(name).is_some_and(|broker| broker.cluster == cluster);
        self.topics.iter().filter(move |(_, queues)| queues.keys().any(in_cluster)).map(|(topic, _)| topic.as_str())
    }

    /// Returns the topics for which `topicSysFlag & mask == flags`.
    pub fn topics_with(&self, mask: i32, flags: i32) -> impl Iterator<Item = &str> {
        let has_flags = move |queues: &OrdMap<_, QueueData>| {
            queues.values().next().is_some_and(|data| data.sys_flag & mask == flags)
        };
        self.topics.iter().filter(move |(_, queues)| has_flags(queues)).map(|(topic, _)| topic.as_str())
    }

    /// Returns all topic names, sorted.
    pub fn topics(&self) -> impl Iterator<Item = &str> {
        self.topics.keys().map(String::as_str)
    }

    /// Returns the number of registered broker names.
    pub fn broker_count(&self) -> usize {
        self.brokers.len()
    }

    pub fn has_topic(&self, name: &str) -> bool {
        self.topics.contains_key(name)
    }

    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }
}

fn queue_data(broker: &str, topic: &TopicConfig) -> QueueData {
    let TopicConfig { read_queues, write_queues, perm, sys_flag, .. } = *topic;
    QueueData { broker: broker.into(), read_queues, write_queues, perm, sys_flag }
}

/// Prefix of the system topics that brokers with the same name use to synchronize membership.
const SYNC_MEMBER_PREFIX: &str = "rmq_sys_SYNC_BROKER_MEMBER_";

#[cfg(test)]
mod tests {
    use super::*;
    use skylark_core::wire::types::TopicConfig;

    fn topic(name: &str) -> TopicConfig {
        skylark_core::wire::types::plain_config(name, 4, 6)
    }

    fn broker(id: i64, counter: i64, topics: &[&str]) -> RegisterBroker {
        RegisterBroker {
            cluster: "C".into(),
            name: "b".into(),
            address: alloc::format!("10.0.0.{id}:10911"),
            id,
            ha_address: alloc::format!("10.0.0.{id}:10912"),
            heartbeat_timeout_ms: None,
            is_full: None,
            acting_master: None,
            zone: String::new(),
            version: DataVersion { state_version: 0, timestamp: 1, counter },
            topics: topics.iter().map(|name| topic(name)).collect(),
        }
    }

    #[test]
    fn route_lasts_until_last_address_is_removed() {
        let mut routes = Routes::default();
        routes.register(&broker(0, 1, &["T", "U"]), false).expect("master");
        let slave = routes.register(&broker(1, 1, &["T", "U"]), false).expect("slave");
        assert_eq!(slave.master.as_deref(), Some("10.0.0.0:10911"));
        let route = routes.route("T", RouteOptions::default()).expect("route");
        assert_eq!(route.brokers[0].addresses.len(), 2);
        assert!(routes.unregister("C", "b", "10.0.0.0:10911", 0).is_some());
        assert!(routes.route("T", RouteOptions::default()).is_some(), "readable through the slave");
        assert_eq!(routes.remove_addresses(&OrdSet::from(["10.0.0.1:10911".into()])).len(), 1);
        assert!(routes.route("T", RouteOptions::default()).is_none());
        assert_eq!((routes.broker_count(), routes.topic_count()), (0, 0));
    }

    #[test]
    fn first_master_removes_the_topics_that_only_a_replica_has() {
        let full =
            |id, topics| RegisterBroker { is_full: Some(true), acting_master: Some(false), ..broker(id, 1, topics) };
        let mut routes = Routes::default();
        routes.register(&full(1, &["T", "U", "deleted"]), false).expect("slave");
        routes.register(&full(0, &["T", "U"]), false).expect("master");
        assert_eq!(routes.topics().collect::<Vec<_>>(), ["T", "U"]);
        routes.unregister("C", "b", "10.0.0.0:10911", 0);
        routes.register(&full(0, &["T", "V"]), false).expect("a master with another store");
        assert_eq!(routes.topics().collect::<Vec<_>>(), ["T", "U", "V"]);
    }

    #[test]
    fn restored_write_permission_leaves_a_read_only_topic_alone() {
        let mut master = broker(0, 1, &["T", "U"]);
        master.topics[1].perm = 4;
        let mut routes = Routes::default();
        routes.register(&master, false).expect("master");
        assert_eq!([false, true].map(|is_writable| routes.set_writable("b", is_writable)), [2, 2]);
        let perm = |topic| routes.route(topic, RouteOptions::default()).map(|route| route.queues[0].perm);
        assert_eq!(["T", "U"].map(perm), [Some(6), Some(4)]);
    }

    #[test]
    fn first_registration_is_full_and_later_ones_are_incremental() {
        let mut routes = Routes::default();
        assert!(routes.register(&broker(0, 1, &["T"]), false).is_err());
        routes.register(&broker(0, 1, &["T", "U"]), false).expect("full");
        routes.register(&broker(0, 2, &["V"]), false).expect("incremental");
        assert_eq!(routes.topics().collect::<Vec<_>>(), ["T", "U", "V"]);
    }

    #[test]
    fn slave_acts_as_master_when_master_is_down() {
        let acting = |id| RegisterBroker { acting_master: Some(true), ..broker(id, 1, &["T", "U"]) };
        let options = RouteOptions { acting_master: true, ..RouteOptions::default() };
        let mut routes = Routes::default();
        for id in [2, 0, 1] {
            routes.register(&acting(id), false).expect("register");
        }
        assert_eq!(routes.route("T", options).map(|route| route.queues[0].perm), Some(6));
        let removed = routes.unregister("C", "b", "10.0.0.0:10911", 0).expect("unregister");
        assert!(removed.was_min);
        assert_eq!(routes.min_id_broker("b").map(|min| (min.id, min.others)), Some((1, vec!["10.0.0.2:10911".into()])));
        let route = routes.route("T", options).expect("route through a slave");
        assert_eq!((route.queues[0].perm, route.brokers[0].master()), (4, Some("10.0.0.1:10911")));
        assert!(routes.route("T", RouteOptions::default()).is_some_and(|route| route.brokers[0].master().is_none()));
    }

    #[test]
    fn zone_route_has_local_and_masterless_brokers() {
        let mut routes = Routes::default();
        let in_zone = |name: &str, zone: &str, id| {
            let address = alloc::format!("10.0.0.{name}:{id}");
            RegisterBroker { name: name.into(), zone: zone.into(), address, ..broker(id, 1, &["T", "U"]) }
        };
        for new in [in_zone("1", "z", 0), in_zone("2", "y", 0), in_zone("3", "y", 1)] {
            routes.register(&RegisterBroker { acting_master: Some(false), ..new }, false).expect("register");
        }
        let visible = |zone| {
            let route =
                routes.route("T", RouteOptions { zone, ..RouteOptions::default() }).expect("a route, possibly empty");
            assert_eq!(route.queues.len(), route.brokers.len());
            route.brokers.into_iter().map(|broker| broker.name).collect::<Vec<_>>()
        };
        assert_eq!(visible(None), ["1", "2", "3"]);
        assert_eq!(visible(Some("z")), ["1", "3"]);
        assert_eq!(visible(Some("y")), ["2", "3"]);
    }

    #[test]
    fn topics_are_deleted_by_name_cluster_or_registration() {
        let mut routes = Routes::default();
        routes.register(&broker(0, 1, &["T", "U"]), false).expect("full");
        let other = RegisterBroker {
            cluster: "D".into(),
            name: "d".into(),
            address: "h:1".into(),
            ..broker(0, 1, &["T", "U"])
        };
        routes.register(&other, false).expect("full");
        routes.delete_topic("T", Some("C"));
        assert_eq!(routes.topics_of("C").collect::<Vec<_>>(), ["U"]);
        assert_eq!(routes.topics_of("D").collect::<Vec<_>>(), ["T", "U"]);
        routes.delete_topic("T", None);
        assert!(!routes.has_topic("T"));
        routes.register(&broker(0, 2, &["V", "W"]), true).expect("full");
        assert_eq!(routes.topics_of("C").collect::<Vec<_>>(), ["V", "W"]);
        assert!(routes.topics_of("D").eq(["U"]));
        let queue = |broker: &str, sys_flag| QueueData { broker: broker.into(), sys_flag, ..QueueData::default() };
        routes.register_topic("X", vec![queue("b", 3), queue("unknown", 3)]);
        assert!(!routes.has_topic("X"), "one of the brokers is not registered");
        routes.register_topic("X", vec![queue("b", 3)]);
        assert!(routes.topics_with(1, 1).eq(["X"]) && routes.topics_with(3, 2).next().is_none());
        assert_eq!((routes.set_writable("b", false), routes.set_writable("unknown", true)), (3, 0));
        assert_eq!(routes.route("V", RouteOptions::default()).map(|route| route.queues[0].perm), Some(4));
    }
}
