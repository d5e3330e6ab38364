//! The NameServer, which tracks the topics that each broker serves. Routes are not persisted: brokers re-register
//! periodically, and a broker is removed when it times out or its connection closes. NameServers are independent of
//! each other.
//!
//! Like the broker, the NameServer is a sans-I/O state machine. This file handles connections, timeouts, registration
//! and route requests. The route tables are in `routes`, the KV config in `kv`, the settings in `config`, name
//! conflicts in `names`, former brokers in `departed`, the homes of lite topics in `homes`, the catalog in
//! `catalog`, and admin requests in `admin`.
//!
//! Invariants: a registration lasts no longer than the connection that it arrived on, and a route lists only live
//! brokers.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod admin;
mod catalog;
pub mod config;
mod departed;
mod homes;
mod initial_user;
pub mod kv;
mod names;
pub mod routes;
#[cfg(test)]
mod tests;

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use core::net::SocketAddr;

use skylark_core::auth::{AccessControl, Users};
use skylark_core::backend::table_writer::{TableWriter, not_saved};
use skylark_core::backend::{StoreCompletion, StoreRequestKind};
use skylark_core::catalog::HAS_CATALOG;
use skylark_core::ids::{Call, ConnAddrs, ConnId, RequestId};
use skylark_core::machine::{Admission, Machine, Never, NoSlice};
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now};
use skylark_core::wire::body::{BrokerData, KeyValues, TopicList, placement};
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::{Namesrv, Request};
use skylark_core::wire::response::Response;
use skylark_core::wire::types::RegisterBroker;
use skylark_core::wire::{WireError, encode};

pub use config::NamesrvConfig;
use departed::{Departed, Identity, Reason};
use kv::Kv;
use names::NameConflict;
use routes::{RemovedBroker, RouteOptions, Routes};

/// Delay before the first scan for inactive brokers.
const FIRST_SCAN_MS: u64 = 5_000;
/// Default heartbeat timeout, for brokers that do not specify one in their registration.
const EXPIRY_MS: u64 = 120_000;
/// Limits on the number of brokers and topics (SEC-10).
const MAX_BROKERS: usize = 10_000;
const MAX_TOPICS: usize = 1_000_000;

/// A handler's outcome. `Ok(None)` means that the response is sent later.
type HandlerResult = Result<Option<Reply<NoSlice>>, Refusal>;

/// Liveness state of a registered broker.
#[derive(Debug)]
struct LiveBroker {
    conn: ConnId,
    last_seen_at: Instant,
    expiry_ms: u64,
    identity: Identity,
}

/// The NameServer state machine.
#[derive(Debug)]
pub struct NameServer {
    config: NamesrvConfig,
    routes: Routes,
    live: OrdMap<String, LiveBroker>,
    departed: Departed,
    catalogs: catalog::Catalogs,
    /// Name conflicts, keyed by the address of the rejected broker. Beyond [`MAX_BROKERS`] entries, conflicting
    /// registrations are still rejected but not recorded.
    conflicts: OrdMap<String, NameConflict>,
    /// The time at which each unanswered probe was sent, by connection.
    probes: OrdMap<ConnId, Instant>,
    conn_addrs: OrdMap<ConnId, ConnAddrs>,
    kv: Kv,
    access: Arc<AccessControl>,
    /// Whether the initial user is missing, and no broker has shown yet whether its password still holds.
    awaits_initial_user: bool,
    /// Facts that only the driver knows, which follow the settings in the response to `GET_NAMESRV_CONFIG`.
    driver_info: Vec<(String, String)>,
    table_writer: TableWriter,
    now: Now,
    /// The id of the last request sent to a broker.
    last_request_id: u64,
    started_at: Instant,
    next_scan_at: Instant,
    out: VecDeque<Output<NoSlice>>,
}

fn initial_access(config: &NamesrvConfig, users: Users) -> Arc<AccessControl> {
    let auth = config.auth.clone();
    // Users travel only between servers with inner credentials.
    let awaits_users = HAS_CATALOG && auth.inner.is_some();
    Arc::new(if awaits_users {
        AccessControl::awaiting_users(auth, users)
    } else {
        AccessControl::new(auth, "", users)
    })
}

impl NameServer {
    /// Creates a NameServer with empty tables.
    pub fn new(config: NamesrvConfig, now: Now) -> Self {
        let access = initial_access(&config, Users::default());
        let mut namesrv = Self {
            awaits_initial_user: access.awaited_user().is_some(),
            access,
            driver_info: Vec::new(),
            table_writer: TableWriter::default(),
            now,
            config,
            routes: Routes::default(),
            live: OrdMap::new(),
            departed: Departed::default(),
            catalogs: catalog::Catalogs::default(),
            conflicts: OrdMap::new(),
            probes: OrdMap::new(),
            conn_addrs: OrdMap::new(),
            kv: Kv::default(),
            last_request_id: 0,
            started_at: now.mono,
            next_scan_at: now.mono.plus_ms(FIRST_SCAN_MS),
            out: VecDeque::new(),
        };
        namesrv.publish_access();
        namesrv
    }

    /// Loads the KV config from the contents of `kvConfig.json`. On error, the state is unchanged.
    pub fn restore(&mut self, file: &[u8]) -> Result<(), WireError> {
        self.kv = Kv::decode(file)?;
        Ok(())
    }

    /// Loads the saved users. On error, the state is unchanged.
    pub fn restore_users(&mut self, file: &[u8]) -> Result<(), WireError> {
        self.access = initial_access(&self.config, Users::decode(file)?);
        self.awaits_initial_user = self.access.awaited_user().is_some();
        self.publish_access();
        Ok(())
    }

    /// Returns the number of registered broker names.
    pub fn broker_count(&self) -> usize {
        self.routes.broker_count()
    }

    /// Returns why route lookups may miss existing topics, or `None` if the NameServer is ready.
    pub fn unready_reason(&self, now: Now) -> Option<&'static str> {
        // A script may start the first broker only once the NameServer is ready.
        const NEW_CLUSTER_MS: u64 = 10_000;
        let uptime_ms = now.mono.ms_since(self.started_at);
        let is_new_cluster = self.departed.is_empty() && uptime_ms >= NEW_CLUSTER_MS;
        let is_ready = (self.broker_count() > 0 || is_new_cluster) && uptime_ms >= self.config.warm_up_ms;
        (!is_ready).then_some("the NameServer is waiting for brokers to register")
    }

    /// Returns the current settings.
    pub fn config(&self) -> &NamesrvConfig {
        &self.config
    }

    /// Returns the access control state.
    pub fn access(&self) -> &Arc<AccessControl> {
        &self.access
    }

    /// Replaces the facts that only the driver knows, such as the expiry of its certificates.
    pub fn set_driver_info(&mut self, entries: Vec<(String, String)>) {
        self.driver_info = entries;
    }

    fn finish(&mut self, call: Call, result: HandlerResult) {
        if let Some(reply) = result.unwrap_or_else(|refusal| Some(Reply::Refused(refusal))) {
            self.out.push_back(Output::Reply { call, reply });
        }
    }

    fn register(&mut self, now: Now, conn: ConnId, broker: &RegisterBroker) -> HandlerResult {
        // A host that vanished without closing its connection can return under a new name. Its heartbeats would then
        // keep the old name registered forever.
        let is_renamed = |live: &LiveBroker| live.conn != conn && live.identity.name != broker.name;
        if self.live.get(&broker.address).is_some_and(is_renamed) {
            self.remove_brokers(now, Reason::Disconnected, &OrdSet::from([broker.address.clone()]));
        }
        let is_registered = self.live.contains_key(&broker.address);
        self.check_capacity(
            !is_registered && self.live.len() >= MAX_BROKERS,
            broker.topics.iter().map(|topic| &*topic.name),
        )?;
        self.check_name(now.mono, broker)?;
        self.check_not_retired(conn, broker)?;
        let displaced = self.routes.holder(&broker.name, broker.id).filter(|holder| *holder != broker.address);
        let displaced = displaced.map(String::from);
        let outcome = self.routes.register(broker, self.config.delete_unregistered)?;
        self.update_homes(broker);
        let identity = self.update_departed(now, broker, displaced.as_deref());
        let expiry_ms = broker.heartbeat_timeout_ms.and_then(|ms| u64::try_from(ms).ok()).filter(|ms| *ms > 0);
        let live = LiveBroker { conn, last_seen_at: now.mono, expiry_ms: expiry_ms.unwrap_or(EXPIRY_MS), identity };
        self.live.insert(broker.address.clone(), live);
        self.add_initial_user_after_exchange(conn);
        // A broker sends its catalog before it registers.
        self.stop_awaiting_users();
        if !is_registered {
            self.expect_topics(&broker.cluster);
            let name = broker.name.clone();
            let address = broker.address.clone();
            self.out.push_back(Output::Event(ServerEvent::BrokerUp { broker: name, address }));
        }
        if outcome.is_min {
            self.notify_min_id_changed(&broker.name, None);
        }
        let ordered = self.kv.namespace(kv::ORDER).filter(|_| self.config.order_to_brokers);
        let body =
            ordered.map_or_else(Vec::new, |keys| KeyValues { entries: keys.clone().into_iter().collect() }.encode());
        Ok(Some(Reply::Registered { master: outcome.master, ha: outcome.ha, body }))
    }

    /// Updates the departed brokers after a registration, and returns the identity of the registered broker. `displaced`
    /// is the address that had the same name and ID until now.
    fn update_departed(&mut self, now: Now, broker: &RegisterBroker, displaced: Option<&str>) -> Identity {
        if let Some((address, live)) = displaced.and_then(|address| self.live.get_key_value(address)) {
            self.departed.add(now, address, &live.identity, Reason::Expired);
        }
        let returned = self.departed.take(&broker.address);
        let previous = self.live.get(&broker.address).map(|live| &live.identity).or(returned.as_ref());
        let identity = Identity::new(broker, previous);
        self.departed.remove_replaced(&identity, previous.is_none());
        self.routes.prune_absent(&self.departed);
        identity
    }

    /// Records the departure of the broker at `address`. Must be called before the broker is removed from the routes.
    fn record_departure(&mut self, now: Now, address: &str, reason: Reason) {
        let Some(LiveBroker { identity, .. }) = self.live.get(address) else { return };
        if self.routes.holder(&identity.name, identity.id) == Some(address) && !self.is_retired_replica(identity) {
            self.departed.add(now, address, identity, reason);
        } else {
            self.departed.set_reason(address, reason);
        }
    }

    fn unregister(&mut self, now: Now, (cluster, name, id): (&str, &str, i64), address: &str) {
        let removed = self.routes.unregister(cluster, name, address, id);
        if removed.is_none() {
            self.departed.set_reason(address, Reason::Unregistered);
        } else if let Some(live) = self.live.remove(address).filter(|live| !self.is_retired_replica(&live.identity)) {
            self.departed.add(now, address, &live.identity, Reason::Unregistered);
        }
        self.on_brokers_removed(removed);
    }

    /// Rejects a request if it would exceed the broker limit (`brokers_full`) or if adding `topics` would exceed the
    /// topic limit (SEC-10).
    fn check_capacity<'a>(&self, brokers_full: bool, topics: impl Iterator<Item = &'a str>) -> Result<(), Refusal> {
        let new = topics.filter(|topic| !self.routes.has_topic(topic)).count();
        if brokers_full || self.routes.topic_count() + new > MAX_TOPICS {
            let reason = "the NameServer has reached its limit of brokers or topics";
            return Err(Refusal::new(Code::SYSTEM_ERROR, reason));
        }
        Ok(())
    }

    fn route(&self, conn: ConnId, topic: &str, standard_json: bool, zone: Option<&str>) -> HandlerResult {
        let options = RouteOptions { zone, acting_master: self.config.acting_master };
        let mut absent = self.routes.absent_brokers(topic);
        let home = self.home(topic);
        if let Some(home) = home.filter(|home| !self.routes.is_listed(topic, home)) {
            absent.retain(|name| *name != home);
            absent.insert(0, home);
        }
        let Some(mut route) = self.routes.route(topic, options) else {
            let is_warming_up = self.now.mono.ms_since(self.started_at) < self.config.warm_up_ms;
            if self.config.has_peers && is_warming_up && absent.is_empty() {
                return Err(Refusal::new(Code::SYSTEM_BUSY, "the NameServer is starting; retry the request"));
            }
            let topic = topic.escape_debug();
            let mut remark = format!(
                "No topic route info in name server for the topic: {topic}. No registered broker hosts this topic; \
                 start its broker, or create the topic with: skylark topic create {topic}"
            );
            placement::extend_remark(&mut remark, &absent);
            return Err(Refusal::new(Code::TOPIC_NOT_EXIST, remark));
        };
        for broker in &mut route.brokers {
            self.localize(conn, broker);
        }
        if self.config.order_in_routes {
            route.order_conf = self.kv.get(kv::ORDER, topic).map(String::from);
        }
        let key_queues = if zone.is_none() { self.routes.pin_keys(topic, &mut route, &absent) } else { None };
        let mut replaced = self.routes.replaced_brokers(topic);
        if self.config.has_sole_broker {
            replaced += skylark_core::wire::body::placement::SOLE_BROKER;
        }
        let standard = standard_json && zone.is_none();
        Ok(Some(Reply::Body(route.encode_with_placement(standard, &absent, key_queues.as_deref(), home, &replaced))))
    }

    fn cluster_info(&self, conn: ConnId) -> Vec<u8> {
        let mut info = self.routes.cluster_info();
        for broker in &mut info.brokers {
            self.localize(conn, broker);
        }
        info.encode()
    }

    /// Gives the client on `conn` a reachable address for a broker that runs in this process and listens on a wildcard
    /// address, such as `0.0.0.0`. The broker's IP is replaced with the IP that the client used to reach this
    /// NameServer. Other brokers are left unchanged.
    fn localize(&self, conn: ConnId, broker: &mut BrokerData) {
        for (_, address) in &mut broker.addresses {
            self.localize_address(conn, &broker.name, address);
        }
    }

    fn localize_address(&self, conn: ConnId, name: &str, address: &mut String) {
        if self.config.wildcard_brokers.iter().any(|wildcard| wildcard == name)
            && let Some(addrs) = self.conn_addrs.get(&conn)
            && let Ok(advertised) = address.parse::<SocketAddr>()
        {
            *address = SocketAddr::new(addrs.local.ip(), advertised.port()).to_string();
        }
    }

    fn remove_brokers_if(&mut self, now: Now, reason: Reason, is_dead: impl Fn(&LiveBroker) -> bool) {
        let dead = self.live.iter().filter(|(_, live)| is_dead(live)).map(|(address, _)| address.clone()).collect();
        self.remove_brokers(now, reason, &dead);
    }

    /// Removes by address, so that a broker that registered under two broker names is removed from both.
    fn remove_brokers(&mut self, now: Now, reason: Reason, dead: &OrdSet<String>) {
        if !dead.is_empty() {
            for address in dead {
                self.record_departure(now, address, reason);
            }
            self.live.retain(|address, _| !dead.contains(address));
            let removed = self.routes.remove_addresses(dead);
            self.on_brokers_removed(removed);
        }
    }

    fn on_brokers_removed(&mut self, removed: impl IntoIterator<Item = RemovedBroker>) {
        for RemovedBroker { broker, address, was_min } in removed {
            if was_min {
                self.notify_min_id_changed(&broker, Some(&address));
            }
            self.out.push_back(Output::Event(ServerEvent::BrokerDown { broker, address }));
        }
    }

    /// Notifies the master and slaves named `name` that the lowest broker ID among them has changed. If the change was
    /// caused by a removal, `offline` is the address of the removed broker.
    fn notify_min_id_changed(&mut self, name: &str, offline: Option<&str>) {
        let Some(min) = self.routes.min_id_broker(name).filter(|_| self.config.notify_min_id) else { return };
        let request = Request::Namesrv(Namesrv::MinIdChanged {
            id: Some(min.id),
            name: Some(name),
            address: Some(&min.address),
            offline,
            ha: Some(&min.ha),
        });
        let min_address = offline.map(|_| &min.address);
        for conn in min_address
            .into_iter()
            .chain(&min.others)
            .filter_map(|address| self.live.get(address))
            .map(|live| live.conn)
        {
            self.last_request_id += 1;
            let mut frame = Vec::new();
            encode::request(&request, RequestId(self.last_request_id as i32), true, &mut frame);
            self.out.push_back(Output::SendFrame { conn, frame });
        }
    }
}

impl Machine for NameServer {
    type LogSlice = NoSlice;
    type Event = Never;

    fn handle_connected(&mut self, _now: Now, conn: ConnId, addrs: ConnAddrs) {
        self.conn_addrs.insert(conn, addrs);
    }

    /// Removes the brokers that registered over the closed connection.
    fn handle_closed(&mut self, now: Now, conn: ConnId) {
        self.conn_addrs.remove(&conn);
        self.probes.remove(&conn);
        self.catalogs.on_closed(conn);
        self.remove_brokers_if(now, Reason::Disconnected, |live| live.conn == conn);
        self.resume_exchanges();
    }

    /// Responds to KV and user changes once they are persisted, and to all other requests immediately.
    fn handle_request(&mut self, now: Now, call: Call, request: Request<'_>) -> Admission {
        self.now = now;
        let result = match &request {
            Request::RegisterBroker(broker) => self.register(now, call.conn, broker),
            Request::UnregisterBroker { cluster, name, address, id } => {
                self.unregister(now, (cluster, name, *id), address);
                Ok(Some(Reply::Done))
            }
            Request::Route { topic, standard_json, zone } => self.route(call.conn, topic, *standard_json, *zone),
            Request::ClusterInfo => Ok(Some(Reply::Body(self.cluster_info(call.conn)))),
            Request::TopicList if self.config.all_topics => {
                Ok(Some(Reply::Body(TopicList { topics: self.routes.topics().map(String::from).collect() }.encode())))
            }
            Request::TopicList => Err(admin::disabled("enableAllTopicList")),
            Request::Namesrv(request) => self.handle_admin(now, call, request),
            Request::Catalog(request) if HAS_CATALOG => self.handle_catalog_request(call, *request),
            Request::Auth(request) => self.handle_auth(call, request),
            other => Err(Refusal::new(
                Code::REQUEST_CODE_NOT_SUPPORTED,
                format!(" request type {} not supported", other.code()),
            )),
        };
        self.finish(call, result);
        Admission::Accepted
    }

    fn handle_response(&mut self, _now: Now, conn: ConnId, _: RequestId, _: &Response<'_>) {
        self.on_probe_response(conn);
        self.resume_exchanges();
    }

    fn handle_store_completion(&mut self, now: Now, done: StoreCompletion) {
        self.now = now;
        if let StoreCompletion::Stored { kind: StoreRequestKind::WriteTable(table), result } = done {
            for call in self.table_writer.on_saved(now.mono, table, result.is_ok()) {
                self.finish(call, result.as_ref().map(|_| Some(Reply::Done)).map_err(not_saved));
            }
        }
    }

    /// Removes brokers whose heartbeat has timed out.
    fn handle_timeout(&mut self, now: Now) {
        self.now = now;
        if self.next_scan_at <= now.mono {
            self.next_scan_at = now.mono.plus_ms(self.config.scan_interval);
            self.remove_brokers_if(now, Reason::Expired, |live| now.mono.ms_since(live.last_seen_at) > live.expiry_ms);
            self.departed.expire(now.mono);
            self.routes.prune_absent(&self.departed);
            self.conflicts.retain(|_, conflict| now.mono < conflict.expires_at);
            self.repeat_reports();
            self.add_initial_user_without_exchange();
            if self.unready_reason(now).is_none() {
                self.stop_awaiting_users();
            }
        }
        if HAS_CATALOG {
            self.resume_exchanges();
            self.finish_catalog_waiters();
        }
    }

    fn poll_output(&mut self) -> Option<Output<NoSlice>> {
        self.out.pop_front().or_else(|| self.poll_save().map(Output::Store))
    }

    fn poll_timeout(&self) -> Option<Instant> {
        let save = self.table_writer.deadline(true).filter(|_| self.config.persistent);
        save.into_iter().chain([self.next_scan_at]).chain(self.catalogs.deadline()).min()
    }
}
