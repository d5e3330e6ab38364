//! Registration with NameServers.
//!
//! The broker keeps a connection to each NameServer. It sends a full registration at startup and every 30 s, and an
//! incremental one whenever topics change. The links are independent, so an unreachable NameServer does not delay the
//! others.

use skylark_core::ids::{Call, ConnAddrs, ConnId, LinkId};
use skylark_core::machine::LinkState;
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now};
use skylark_core::topic_attributes::set_lite_since;
use skylark_core::wire::body::KeyValues;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::Request;
use skylark_core::wire::types::{DataVersion, RegisterBroker, TopicConfig};
use skylark_store::{Store, Table};

use crate::Broker;
use crate::state::namesrv_links::{NamesrvConn, NamesrvLink, PendingRegistration, TopicWaiter};
use crate::state::statistics::CREATE_LATENCIES;
use crate::state::tables::topics::{READ, WRITE};

/// Interval between full registrations, in ms. Apache: `registerNameServerPeriod`.
const PERIOD_MS: u64 = 30_000;
/// Registration timeout, after which the connection is closed, in ms. Apache: `registerBrokerTimeoutMills`.
const REGISTER_TIMEOUT_MS: u64 = 24_000;
/// Maximum time that a topic change or a shutdown waits for the NameServers, in ms.
const MAX_WAIT_MS: u64 = 3000;

impl<S: Store> Broker<S> {
    pub(crate) fn on_namesrv_linked(&mut self, now: Now, link: LinkId, conn: ConnId, addrs: ConnAddrs) {
        let advertised = match (&self.config.advertise, self.config.host.ip().is_unspecified()) {
            (Some(address), _) => address.clone(),
            (None, false) => self.config.host.to_string(),
            (None, true) => core::net::SocketAddr::new(addrs.local.ip(), self.config.host.port()).to_string(),
        };
        if let Some(namesrv) = self.links.namesrvs.get_mut(link.0 as usize) {
            namesrv.state = LinkState::Up(NamesrvConn { conn, address: advertised });
            namesrv.register_at = now.mono;
        }
        self.poll_register();
    }

    pub(crate) fn on_namesrv_link_failed(&mut self, now: Now, link: LinkId, reason: &str) {
        if let Some(namesrv) = self.links.namesrvs.get_mut(link.0 as usize) {
            namesrv.disconnect(now.mono);
            let event = ServerEvent::RegisterFailed { namesrv: namesrv.name.clone(), reason: reason.into() };
            self.out.push_back(Output::Event(event));
        }
        self.finish_topic_waiters(now);
    }

    /// Sets the `order` flag on each topic that a NameServer lists in its registration response. Other topics keep
    /// their flag, because the list may be incomplete.
    pub(crate) fn mark_ordered_topics(&mut self, now: Now, body: &[u8]) {
        let Some(table) = Some(body).filter(|body| !body.is_empty()).and_then(|body| KeyValues::decode(body).ok())
        else {
            return;
        };
        let listed =
            table.entries.iter().filter_map(|(name, _)| self.tables.topics.get(name)).map(|topic| &topic.config);
        let newly_ordered: Vec<TopicConfig> = listed.filter(|topic| !topic.order).cloned().collect();
        for topic in newly_ordered {
            let key = self.log.topic(&topic.name);
            self.tables.topics.set(now.wall, TopicConfig { order: true, ..topic }, key);
        }
    }

    pub(crate) fn on_namesrv_closed(&mut self, now: Now, conn: ConnId) {
        let closed = self.links.namesrvs.iter_mut().find(|n| n.conn() == Some(conn));
        if let Some(namesrv) = closed {
            if namesrv.registered_version.is_none() && !self.stopping {
                let hint = if self.config.tls_client.is_enabled() {
                    "if it requires client certificates, check tls.client.certPath"
                } else {
                    "if it has tls.server.mode=enforcing, set tls.enable=true on this broker"
                };
                let reason = format!("the NameServer closed the connection without responding; {hint}");
                self.out
                    .push_back(Output::Event(ServerEvent::RegisterFailed { namesrv: namesrv.name.clone(), reason }));
            }
            namesrv.disconnect(now.mono);
            self.finish_topic_waiters(now);
        }
    }

    /// Dials NameServers, sends the registrations that are due, and closes connections whose registration timed out.
    pub(crate) fn poll_register(&mut self) {
        let now = self.now.mono;
        let version = self.tables.topics.version();
        // A retired or excluded broker disconnects, which removes it from the routes.
        let is_excluded = self.exclusion().is_some() || self.is_out_of_service();
        for at in 0..self.links.namesrvs.len() {
            let namesrv = &mut self.links.namesrvs[at];
            // The other group may be a copy that someone stops, so the broker keeps asking.
            let is_excluded = is_excluded && !namesrv.is_superseded;
            if (is_excluded || namesrv.pending.is_some_and(|pending| pending.deadline <= now))
                && let LinkState::Up(NamesrvConn { conn, .. }) = namesrv.state
            {
                namesrv.disconnect(now);
                self.out.push_back(Output::Close { conn });
            }
            let can_register = !self.stopping && !self.awaits_catalog(at);
            let namesrv = &mut self.links.namesrvs[at];
            match &namesrv.state {
                LinkState::Down(when) if *when <= now && is_excluded => namesrv.disconnect(now),
                LinkState::Down(when) if *when <= now && !self.stopping => {
                    namesrv.state = LinkState::Dialing;
                    self.out.push_back(Output::Dial { link: LinkId(at as u32), address: namesrv.name.clone() });
                }
                LinkState::Up(NamesrvConn { conn, address }) if namesrv.pending.is_none() && can_register => {
                    let full = namesrv.register_at <= now || namesrv.registered_version.is_none();
                    if !full && namesrv.registered_version == Some(version.counter) {
                        continue;
                    }
                    let conn = *conn;
                    let address = address.clone();
                    let since = namesrv.registered_version.filter(|_| !full);
                    if full {
                        namesrv.register_at = now.plus_ms(PERIOD_MS);
                    }
                    let request = Request::RegisterBroker(self.registration(address, since));
                    let request_id = self.send_request(conn, &request);
                    let deadline = now.plus_ms(REGISTER_TIMEOUT_MS);
                    self.links.namesrvs[at].pending =
                        Some(PendingRegistration { request_id, version: version.counter, deadline });
                }
                _ => {}
            }
        }
    }

    fn registration(&self, address: String, changed_since: Option<i64>) -> RegisterBroker {
        let mut topics: Vec<TopicConfig> = match changed_since {
            Some(version) => self.tables.topics.changed_since(version).cloned().collect(),
            None => self.tables.topics.iter().cloned().collect(),
        };
        // Remove the topic permissions that `brokerPermission` denies, so that clients do not send such reads or writes
        // to this broker.
        let denied = !self.config.permission & (READ | WRITE);
        for topic in &mut topics {
            topic.perm &= !denied;
            if self.is_sealed_for(&topic.name) {
                topic.perm &= !WRITE;
            }
            // An earlier release recorded no time. A slave may just not have copied it yet.
            if !self.is_slave() && self.log.light_count(Some(&topic.name)) > 0 {
                set_lite_since(&mut topic.attributes, 0);
            }
        }
        let version = self.tables.topics.version();
        RegisterBroker {
            cluster: self.config.cluster.clone(),
            name: self.config.name.clone(),
            ha_address: match (address.rsplit_once(':'), self.config.ha_port) {
                (Some((host, _)), port @ 1..) => format!("{host}:{port}"),
                _ => address.clone(),
            },
            address,
            id: self.config.id,
            heartbeat_timeout_ms: None,
            // A slave sends this field so that NameServers accept its topics while its master is down. For that purpose
            // the field only has to be present, so `false` is enough.
            acting_master: self.is_slave().then_some(false),
            zone: String::new(),
            // A NameServer ignores the permissions in a registration whose version it already has.
            version: DataVersion {
                state_version: self.raft_term(),
                timestamp: version.timestamp + i64::from(denied),
                ..version
            },
            topics,
            is_full: Some(changed_since.is_none()),
        }
    }

    /// Returns whether at least one NameServer has accepted this broker's registration.
    pub fn is_registered(&self) -> bool {
        self.links.namesrvs.iter().any(|namesrv| namesrv.registered_version.is_some())
    }

    /// Unregisters from every connected NameServer.
    pub(crate) fn unregister(&mut self) {
        for at in 0..self.links.namesrvs.len() {
            let LinkState::Up(NamesrvConn { conn, address }) = &self.links.namesrvs[at].state else { continue };
            let conn = *conn;
            let address = address.clone();
            let cluster = self.config.cluster.clone();
            let name = self.config.name.clone();
            let id = self.config.id;
            let request = Request::UnregisterBroker { cluster: &cluster, name: &name, address: &address, id };
            let request_id = self.send_request(conn, &request);
            let deadline = self.now.mono.plus_ms(MAX_WAIT_MS);
            self.links.namesrvs[at].pending = Some(PendingRegistration { request_id, version: 0, deadline });
        }
    }

    /// Returns whether every unregister request has completed or timed out.
    pub(crate) fn is_unregistered(&self) -> bool {
        let is_pending = |n: &NamesrvLink| n.pending.is_some_and(|pending| pending.deadline > self.now.mono);
        !self.links.namesrvs.iter().any(|n| n.conn().is_some() && is_pending(n))
    }

    /// Delays the response to a topic change until the broker has registered the change with every connected
    /// NameServer, and has saved it or committed it to the Raft log.
    pub(crate) fn wait_for_topic(&mut self, now: Now, call: Call, is_upsert: bool) {
        self.sync_table_versions();
        let table = if is_upsert && self.saves_recent_topics() { Table::RecentTopics } else { Table::Topics };
        // An unchanged topic may still await the save of the whole table.
        if table == Table::RecentTopics && !self.is_raft_node() {
            self.writer.mark_changed(table);
        }
        self.wait_for_tables(now, call, &[table], is_upsert);
    }

    /// Like [`Self::wait_for_topic`], for a change that is durable once `tables` are saved.
    pub(crate) fn wait_for_tables(&mut self, now: Now, call: Call, tables: &[Table], is_upsert: bool) {
        self.sync_table_versions();
        let saves = self.writer.save_now(if self.is_raft_node() { &[] } else { tables });
        let version = self.tables.topics.version().counter;
        let deadline = now.mono.plus_ms(MAX_WAIT_MS);
        self.links.waiters.push_back(TopicWaiter { call, saves, topics_version: version, deadline, is_upsert });
        self.finish_topic_waiters(now);
        self.poll_register();
    }

    pub(crate) fn finish_topic_waiters(&mut self, now: Now) {
        self.notify_outdated_routes();
        let min_registered = self.min_registered_version();
        while let Some(waiter) = self.links.waiters.front() {
            let saved = self.writer.are_saved(&waiter.saves);
            let registered = min_registered.is_none_or(|min_registered| waiter.topics_version <= min_registered);
            if !(saved && registered || waiter.deadline <= now.mono) {
                break;
            }
            let Some(waiter) = self.links.waiters.pop_front() else { break };
            if waiter.is_upsert && saved {
                let remaining_ms = waiter.deadline.ms_since(now.mono);
                self.statistics.create_latency[0].add(CREATE_LATENCIES, MAX_WAIT_MS - remaining_ms);
            }
            let reason = "timed out saving the topic change to disk: the change is in effect, but a restart may undo it; see the broker's log";
            let response = if saved {
                self.reply_when_committed(waiter.call, Reply::Done)
            } else {
                Err(Refusal::new(Code::SYSTEM_ERROR, reason))
            };
            self.finish(waiter.call, response);
        }
    }

    /// Makes the consumers of `topic` refresh its route once the NameServers have this broker's current topics.
    pub(crate) fn announce_route_change(&mut self, topic: &str) {
        self.links.outdated_routes.insert(topic.into(), self.tables.topics.version().counter);
    }

    pub(crate) fn notify_outdated_routes(&mut self) {
        for (topic, version) in core::mem::take(&mut self.links.outdated_routes) {
            if self.min_registered_version().is_some_and(|registered| registered < version) {
                self.links.outdated_routes.insert(topic, version);
                continue;
            }
            let groups = self.clients.groups.all_consumers().filter(|(_, group)| group.subscription(&topic).is_some());
            let members =
                groups.flat_map(|(name, group)| group.members().map(move |(conn, _)| (String::from(name), conn)));
            for (group, conn) in members.collect::<Vec<_>>() {
                self.send_oneway(conn, &Request::NotifyConsumerIds { group: &group, topic: Some(&topic) });
            }
        }
    }

    /// Returns the version of the topic table that all connected NameServers have.
    fn min_registered_version(&self) -> Option<i64> {
        let linked = self.links.namesrvs.iter().filter(|namesrv| namesrv.conn().is_some());
        linked.map(|namesrv| namesrv.registered_version.unwrap_or(-1)).min()
    }

    pub(crate) fn register_deadline(&self) -> Option<Instant> {
        let deadlines = self.links.namesrvs.iter().enumerate().filter_map(|(at, n)| match (&n.state, n.pending) {
            (_, Some(pending)) => Some(pending.deadline),
            (LinkState::Down(at), None) => (!self.stopping).then_some(*at),
            (LinkState::Up(_), None) => (!self.stopping && !self.awaits_catalog(at)).then_some(n.register_at),
            (LinkState::Dialing, None) => None,
        });
        deadlines.chain(self.links.waiters.front().map(|waiter| waiter.deadline)).min()
    }

    /// Returns whether the registration with a NameServer must wait. A returning broker first applies what it has missed,
    /// and a new NameServer first learns of the brokers that are down.
    pub(crate) fn awaits_catalog(&self, namesrv: usize) -> bool {
        let link = &self.links.namesrvs[namesrv];
        self.supports_catalog()
            && self.tables.catalog.exists()
            && link.registered_version.is_none()
            && !self.catalog.is_settled_on(namesrv, link.conn())
    }
}
