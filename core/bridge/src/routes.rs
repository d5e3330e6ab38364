//! Caches one cluster's routes, and schedules their lookups.
//!
//! A route stays in use while the NameServers are unreachable. The last known master of a broker stays known while the
//! routes omit the broker, because a restarted NameServer knows no brokers at first.

use alloc::sync::Arc;

use skylark_client_core::vec_map::VecMap;
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_core::wire::body::bridge::BridgeState;
use skylark_core::wire::body::placement::Route;
pub use skylark_core::wire::body::placement::{READ, WRITE};
use skylark_core::wire::body::{ClusterInfo, TopicRoute, placement};
use skylark_core::wire::codes::Code;
use skylark_core::wire::response::Response;

use crate::backoff::Backoff;
use crate::cluster::Fault;
use crate::config::Side;

/// The name under which the list of all brokers is cached.
pub const ALL_BROKERS: &str = "";
/// The topic whose route lists the brokers that create topics on the first send.
pub const TEMPLATE_TOPIC: &str = "TBW102";
/// The interval between refreshes of the local routes, in ms.
const LOCAL_REFRESH_MS: u64 = 10_000;
/// A remote refresh takes a new connection, which costs kilobytes. Its interval is the time for which the routes have
/// not changed, within these limits in ms.
const REMOTE_REFRESH_MS: (u64, u64) = (300_000, 4 * 3_600_000);
/// The limits of that interval while messages arrive, because producers may have started to use another broker.
const ACTIVE_REFRESH_MS: (u64, u64) = (30_000, 600_000);

#[derive(Debug)]
pub struct Routes {
    side: Side,
    lookups: VecMap<Arc<str>, Lookup>,
    masters: VecMap<String, Arc<str>>,
    /// The new name of each broker whose log a lane has found under another name.
    renamed: VecMap<String, String>,
    /// The only broker that the cluster can have, which succeeds every other name.
    sole_broker: Option<String>,
    seed: u64,
    /// When a route last changed, and when all routes were last due.
    changed_at: Instant,
    refreshed_at: Instant,
    /// Whether messages have arrived from this cluster since `refreshed_at`.
    pub is_active: bool,
    /// Whether a route has changed since the bridge last cleared this flag.
    pub has_changed: bool,
}

#[derive(Debug)]
struct Lookup {
    /// `None` until a NameServer has responded. The route of a topic that does not exist is empty.
    route: Option<TopicRoute>,
    /// The brokers whose logs an operator has declared gone, each with the time of that declaration.
    replaced: Vec<(String, u64)>,
    /// The number of routes received.
    count: u64,
    fault: Option<Fault>,
    /// When to send the next request, if one is needed.
    due_at: Option<Instant>,
    is_in_flight: bool,
    backoff: Backoff,
}

impl Routes {
    pub fn new(side: Side, seed: u64, now: Instant) -> Self {
        Self {
            side,
            lookups: VecMap::new(),
            masters: VecMap::new(),
            renamed: VecMap::new(),
            sole_broker: None,
            seed,
            changed_at: now,
            refreshed_at: now,
            is_active: false,
            has_changed: false,
        }
    }

    /// Starts to track a topic's route.
    pub fn track(&mut self, topic: &str) {
        let backoff = Backoff::new(self.seed);
        let lookup = Lookup {
            route: None,
            replaced: Vec::new(),
            count: 0,
            fault: None,
            due_at: Some(Instant(0)),
            is_in_flight: false,
            backoff,
        };
        self.lookups.get_or_insert_entry(topic, || (topic.into(), lookup));
    }

    /// Returns a topic's route with its absent brokers, or `None` if no NameServer has responded yet.
    pub fn get(&self, topic: &str) -> Option<&TopicRoute> {
        self.lookups.get(topic)?.route.as_ref()
    }

    /// Returns the reason why the last lookup of a topic failed.
    pub fn fault(&self, topic: &str) -> Option<&Fault> {
        self.lookups.get(topic)?.fault.as_ref()
    }

    /// Returns the last known address of a broker's master.
    pub fn master(&self, broker: &str) -> Option<&Arc<str>> {
        self.masters.get(broker)
    }

    /// Returns the last known master of each broker.
    pub const fn masters(&self) -> &VecMap<String, Arc<str>> {
        &self.masters
    }

    /// Returns the name of the broker that has a replica at an address for which `is_match` holds.
    pub fn name_at(&self, is_match: impl Fn(&str) -> bool) -> Option<&str> {
        let mut brokers = self.lookups.values().flat_map(|lookup| &lookup.route).flat_map(|route| &route.brokers);
        // The routes differ in age, so one of them can still list the former name.
        let is_current = |name: &str| self.masters.contains_key(name);
        brokers.find(|it| is_current(&it.name) && it.addresses.iter().any(|(_, at)| is_match(at))).map(|it| &*it.name)
    }

    /// Returns when the log with this name was last retired or migrated, or 0.
    pub fn replaced_at(&self, topic: &str, broker: &str) -> u64 {
        self.replaced(topic).iter().find(|(name, _)| name == broker).map_or(0, |(_, at)| *at)
    }

    pub fn replaced(&self, topic: &str) -> &[(String, u64)] {
        self.lookups.get(topic).map_or(&[], |lookup| &lookup.replaced)
    }

    pub fn new_name(&self, broker: &str) -> Option<&String> {
        self.renamed.get(broker).or(self.sole_broker.as_ref().filter(|sole| *sole != broker))
    }

    pub fn record_rename(&mut self, old: &str, new: &str) {
        self.has_changed |= self.renamed.insert(old.into(), new.into()).is_none();
    }

    /// Returns the number of routes that have arrived for a topic.
    pub fn count(&self, topic: &str) -> u64 {
        self.lookups.get(topic).map_or(0, |lookup| lookup.count)
    }

    /// Looks a route up again at once.
    pub fn refresh(&mut self, topic: &str) {
        if let Some(lookup) = self.lookups.get_mut(topic).filter(|lookup| !lookup.is_in_flight) {
            lookup.due_at = Some(Instant(0));
        }
    }

    /// Looks a route up again, as soon as its backoff allows.
    pub fn invalidate(&mut self, topic: &str) {
        if let Some(lookup) = self.lookups.get_mut(topic) {
            lookup.invalidate();
        }
    }

    /// Ends all backoffs.
    pub fn wake(&mut self) {
        for lookup in self.lookups.values_mut() {
            lookup.due_at = lookup.due_at.map(|_| Instant(0));
            lookup.backoff.reset();
        }
    }

    /// Returns a topic whose lookup is due, and marks the lookup as in flight.
    pub fn take_due(&mut self, now: Instant) -> Option<Arc<str>> {
        if self.refresh_at() <= now {
            self.refreshed_at = now;
            self.is_active = false;
            self.lookups.values_mut().for_each(Lookup::invalidate);
        }
        let (topic, lookup) = self.lookups.iter_mut().find(|(_, lookup)| lookup.due_at.is_some_and(|at| at <= now))?;
        lookup.due_at = None;
        lookup.is_in_flight = true;
        Some(topic.clone())
    }

    pub fn deadline(&self) -> Instant {
        self.lookups.values().filter_map(|lookup| lookup.due_at).fold(self.refresh_at(), Instant::min)
    }

    /// Returns when to refresh all routes. They are refreshed together, so that they share a connection.
    fn refresh_at(&self) -> Instant {
        let (min, max) = if self.is_active { ACTIVE_REFRESH_MS } else { REMOTE_REFRESH_MS };
        let remote_ms = self.refreshed_at.ms_since(self.changed_at).clamp(min, max);
        self.refreshed_at.plus_ms(if self.side == Side::Local { LOCAL_REFRESH_MS } else { remote_ms })
    }

    pub fn on_response(&mut self, now: Instant, topic: &str, response: &Response<'_>) {
        let plain = |route| Route { route, ..Route::default() };
        let decoded = match response.code {
            Code::SUCCESS if topic == ALL_BROKERS => ClusterInfo::decode(response.body)
                .map(|info| plain(TopicRoute { brokers: info.brokers, ..TopicRoute::default() })),
            Code::SUCCESS => Route::decode(response.body),
            Code::TOPIC_NOT_EXIST => Ok(plain(placement::decode_remark(response.remark).unwrap_or_default())),
            Code::NO_PERMISSION if topic == TEMPLATE_TOPIC => Ok(Route::default()),
            _ if topic == ALL_BROKERS && self.side == Side::Remote => Ok(Route::default()),
            _ => {
                let request = format!("the {} NameServer refused the route request for topic '{topic}'", self.side);
                let fault = Fault::refused(&request, response, "the bridge needs Pub or Sub on the topic");
                return self.on_failure(now, topic, fault, Instant(0));
            }
        };
        match decoded {
            Ok(found) => {
                if let Some(broker) = found.route.brokers.first().filter(|_| topic != ALL_BROKERS) {
                    self.sole_broker = found.has_sole_broker().then(|| broker.name.clone());
                }
                let replaced = found.replaced_brokers();
                self.store(now, topic, found.route, replaced);
            }
            Err(cause) => {
                let message = format!("the {} NameServer sent an invalid route: {cause}; check its address", self.side);
                self.on_failure(now, topic, Fault::new(BridgeState::Paused, message), Instant(0));
            }
        }
    }

    /// Records a failed lookup, which is repeated no earlier than `retry_at`.
    pub fn on_failure(&mut self, now: Instant, topic: &str, fault: Fault, retry_at: Instant) {
        let Some(lookup) = self.lookups.get_mut(topic) else { return };
        let due_at = lookup.backoff.fail(now, self.side.max_retry_ms()).max(retry_at);
        lookup.due_at = Some(due_at);
        lookup.is_in_flight = false;
        lookup.fault = Some(fault);
    }

    fn store(&mut self, now: Instant, topic: &str, mut route: TopicRoute, replaced: Vec<(String, u64)>) {
        skylark_core::sorted::sort_by(&mut route.brokers, |a, b| a.name.cmp(&b.name));
        skylark_core::sorted::sort_by(&mut route.queues, |a, b| a.broker.cmp(&b.broker));
        for broker in &route.brokers {
            self.renamed.remove(&broker.name);
            // Another name may have had the address of any replica before, and must not reach the same log.
            let count = self.masters.len();
            self.masters
                .retain(|name, known| *name == broker.name || broker.addresses.iter().all(|it| it.1 != **known));
            self.has_changed |= self.masters.len() < count;
            let Some(address) = broker.master() else { continue };
            if self.master(&broker.name).is_none_or(|known| **known != *address) {
                self.masters.insert(broker.name.clone(), address.into());
                self.has_changed = true;
            }
        }
        let Some(lookup) = self.lookups.get_mut(topic) else { return };
        // The backoff also spaces the lookups that failing lanes ask for.
        lookup.backoff.fail(now, self.side.max_retry_ms());
        // Brokers report the replaced logs, so a route without brokers does not retract them.
        let replaced = if route.brokers.is_empty() { lookup.replaced.clone() } else { replaced };
        if lookup.route.as_ref() != Some(&route) || lookup.replaced != replaced {
            self.has_changed = true;
            self.changed_at = now;
        }
        lookup.route = Some(route);
        lookup.is_in_flight = false;
        lookup.fault = None;
        lookup.replaced = replaced;
        lookup.count += 1;
    }
}

impl Lookup {
    fn invalidate(&mut self) {
        if !self.is_in_flight {
            self.due_at.get_or_insert(self.backoff.retry_at);
        }
    }
}
