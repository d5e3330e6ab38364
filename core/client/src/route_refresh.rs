//! Requests topic routes from NameServers and handles the responses.
//!
//! A route is requested when it is first needed, every 30 s while it is in use, and after a failure that a stale route
//! may have caused. The results are cached in the `route_table` module. A reader of a lite topic needs no periodic
//! refresh once its home is recorded, because its pull fails if the master or the home changes.

use alloc::sync::Arc;

use skylark_core::prelude::*;
use skylark_core::time::Now;
use skylark_core::wire::body::placement;
use skylark_core::wire::codes::Code;
use skylark_core::wire::light::is_light;
use skylark_core::wire::request::Request;
use skylark_core::wire::response::Response;

use super::error::{ClientError, ErrorKind, no_namesrv};
use super::message::MessageQueue;
use super::namesrv::Attempt;
use super::producer::no_master;
use super::route_table::{DEFAULT_TOPIC, route_topic};
use super::{Client, Purpose, refused};

impl Client {
    /// Returns a topic's write queues, sorted, including those of brokers that are down. Empty while they are unknown.
    pub fn writable(&self, topic: &str) -> &[MessageQueue] {
        self.routes.topics.get(topic).map_or(&[], |topic| &topic.keys)
    }

    /// Requests a topic's route, unless a request is already in flight.
    pub(super) fn refresh_route(&mut self, now: Now, topic: &str) {
        let topic = route_topic(topic);
        let entry = self.routes.topic(topic);
        if entry.in_flight {
            return;
        }
        entry.in_flight = true;
        entry.requested_at = Some(now.mono);
        self.send_route_request(now, &Arc::from(topic), false, self.first_attempt());
    }

    /// Like [`Self::refresh_route`], but at most once a second. Called after a failure that a stale route may have
    /// caused.
    pub(super) fn refresh_route_throttled(&mut self, now: Now, topic: &str) {
        let last = self.routes.topic(route_topic(topic)).requested_at;
        if last.is_none_or(|last| now.mono.ms_since(last) >= 1_000) {
            self.refresh_route(now, topic);
        }
    }

    /// Requests a cached route again. The response to a request in flight may predate the change.
    pub(super) fn on_route_outdated(&mut self, now: Now, topic: &str) {
        if let Some(entry) = self.routes.topics.get_mut(topic) {
            entry.in_flight = false;
            self.refresh_route(now, topic);
        }
    }

    /// Requests the route of `topic`, or that of the default topic on its behalf if `default` is set.
    fn send_route_request(&mut self, now: Now, topic: &Arc<str>, default: bool, attempt: Attempt) {
        let name = if default { DEFAULT_TOPIC } else { topic };
        let request = Request::Route { topic: name, standard_json: true, zone: None };
        self.request_namesrv(now, attempt, &request, Purpose::Route { topic: topic.clone(), default, attempt });
    }

    pub(super) fn on_route_response(
        &mut self,
        now: Now,
        topic: Arc<str>,
        default: bool,
        attempt: Attempt,
        response: &Response<'_>,
    ) {
        let template = self.routes.topic(&topic).template.take();
        if response.code == Code::SUCCESS {
            match placement::Route::decode(response.body) {
                // The topic's brokers may have registered between the two lookups, and its keys would then move (ORD-6).
                Ok(route) if default => {
                    self.routes.topic(&topic).template = Some(Box::new(route));
                    self.send_route_request(now, &topic, false, attempt);
                }
                Ok(route) => self.on_route_found(now, &topic, &route, false),
                Err(cause) => {
                    let message = format!("malformed route for topic '{topic}' from the NameServer: {cause}");
                    self.on_route_failed(
                        now,
                        topic,
                        default,
                        attempt,
                        &ClientError::new(ErrorKind::Malformed, message),
                    );
                }
            }
            return;
        }
        let entry = self.routes.topic(&topic);
        entry.has_response = true;
        if let Some(broker) = placement::decode_remark(response.remark).as_ref().and_then(placement::lite_broker) {
            if entry.lite_broker.is_none() || entry.from_default {
                entry.lite_broker = Some(Arc::from(broker));
            }
            // The topic exists, so a send must not create it on another broker.
            if entry.from_default {
                entry.write.clear();
            }
            let error = no_master(&topic, Some(broker));
            if entry.write.is_empty() {
                for id in core::mem::take(&mut entry.waiting) {
                    self.on_send_failed(now, id, error.clone(), false);
                }
            }
            return self.on_route_missing(now, &topic, &ClientError { kind: ErrorKind::NoRoute, ..error });
        }
        if response.code == Code::TOPIC_NOT_EXIST && !default && entry.write.is_empty() && !entry.waiting.is_empty() {
            // A send is waiting for a topic that does not exist. Use the route of the default topic (`TBW102`): the
            // brokers in that route create a topic when they receive its first message.
            return match template {
                Some(template) => self.on_route_found(now, &topic, &template, true),
                None => self.send_route_request(now, &topic, true, self.first_attempt()),
            };
        }
        let error = if response.code == Code::TOPIC_NOT_EXIST {
            let auto_create_hint = if default { ", and no broker has autoCreateTopicEnable=true" } else { "" };
            ClientError::new(
                ErrorKind::NoRoute,
                format!(
                    "no registered broker hosts topic '{topic}'{auto_create_hint}; create the topic, or start its broker"
                ),
            )
        } else {
            refused(&format!("the NameServer refused the route request for topic '{topic}'"), response)
        };
        if response.code == Code::SYSTEM_BUSY {
            return self.on_route_failed(now, topic, default, attempt, &error);
        }
        self.on_route_missing(now, &topic, &error);
    }

    pub(super) fn on_route_failed(
        &mut self,
        now: Now,
        topic: Arc<str>,
        default: bool,
        attempt: Attempt,
        error: &ClientError,
    ) {
        if let Some(next) = self.next_attempt(attempt) {
            self.send_route_request(now, &topic, default, next);
            return;
        }
        self.on_route_missing(now, &topic, &no_namesrv(error));
    }

    fn on_route_found(&mut self, now: Now, topic: &Arc<str>, found: &placement::Route, default: bool) {
        let route = &found.route;
        let sources = self.read_sources();
        let entry = self.routes.topic(topic);
        entry.lite_broker.take_if(|home| found.is_replaced(home));
        let keys = if entry.from_default { Vec::new() } else { core::mem::take(&mut entry.keys) };
        let changed = self.routes.update(topic, route, default);
        let entry = self.routes.topic(topic);
        entry.keep_keys(now.mono, keys, found);
        entry.in_flight = false;
        entry.checked_at = Some(now.wall);
        entry.has_response = true;
        let waiting = core::mem::take(&mut entry.waiting);
        if entry.write.is_empty() && (route.is_headless() || !entry.keys.is_empty()) {
            // Retry the sends, because a new master may be elected soon, as in a Raft group.
            let message =
                format!("no master broker is available for topic '{topic}'; start it, or a majority of its Raft group");
            for id in waiting {
                self.on_send_failed(now, id, ClientError::new(ErrorKind::NoBroker, message.clone()), false);
            }
        } else if entry.write.is_empty() && !waiting.is_empty() {
            let message = format!(
                "topic '{topic}' has no writable queue; check that the topic and its brokers have write permission"
            );
            for id in waiting {
                self.fail_sequence(now, id, &ClientError::new(ErrorKind::NoRoute, message.clone()));
            }
        } else {
            for id in waiting {
                self.try_send(now, id);
            }
        }
        if changed {
            self.probe_replaced(now, sources);
            self.on_route_changed(now, topic);
        }
        for lite in self.routes.lite_topics_of(topic) {
            if self.routes.update_lite(&lite) {
                self.on_route_changed(now, &lite);
            }
        }
    }

    fn on_route_missing(&mut self, now: Now, topic: &Arc<str>, error: &ClientError) {
        let entry = self.routes.topic(topic);
        entry.in_flight = false;
        entry.checked_at = Some(now.wall);
        entry.error = Some(error.clone());
        entry.template = None;
        let usable = !entry.write.is_empty();
        // A broker has had the topic. A NameServer that has restarted lacks it only until that broker registers again.
        let awaits_broker = error.kind == ErrorKind::NoRoute && entry.lite_broker.is_some();
        for id in core::mem::take(&mut entry.waiting) {
            if usable {
                self.try_send(now, id);
            } else if awaits_broker || matches!(error.kind, ErrorKind::NoNameServer | ErrorKind::Token) {
                self.on_send_failed(now, id, error.clone(), false);
            } else {
                self.fail_sequence(now, id, error);
            }
        }
        self.on_topic_unavailable(now, topic, error);
        for lite in self.routes.lite_topics_of(topic) {
            self.on_topic_unavailable(now, &lite, error);
        }
    }

    /// Returns `true` if the topic's route must be refreshed periodically.
    fn needs_refresh(&self, topic: &str) -> bool {
        if is_light(topic) {
            // A reader that has fallen back to a replica must learn about the next master.
            let mut queues = self.routes.topics.get(topic).into_iter().flat_map(|route| &route.read);
            let has_home = self.routes.topics.get(route_topic(topic)).is_some_and(|parent| parent.has_home);
            return queues.any(|queue| !has_home || self.routes.master(&queue.broker).is_none())
                && self.is_consumed(topic);
        }
        self.is_produced(topic) || self.is_consumed(topic) || topic == DEFAULT_TOPIC
    }

    /// Refreshes the route of every topic in use, and evicts the others.
    pub(super) fn refresh_all_routes(&mut self, now: Now) {
        let names: Vec<Arc<str>> = self.routes.topics.keys().cloned().collect();
        for name in names {
            let is_read = || self.is_consumed(&name) || !self.routes.lite_topics_of(&name).is_empty();
            if self.needs_refresh(&name) {
                self.refresh_route(now, &name);
            } else if !is_read()
                && self.routes.topics.get(&name).is_some_and(|topic| !topic.in_flight && topic.waiting.is_empty())
            {
                self.routes.evict(&name);
            }
        }
    }

    /// Closes the connections to brokers that are no longer in any route. A client that uses tokens or reads lite topics
    /// is typically one of many thousands, so it also closes its NameServer connection while no route needs refreshing.
    pub(super) fn close_unused_connections(&mut self, now: Now) {
        self.routes.remove_unused();
        let broker_addresses = self.routes.addresses(true);
        let is_edge_client = self.tokens.is_some() || self.routes.topics.keys().any(|topic| is_light(topic));
        let needs_namesrv = !is_edge_client || self.routes.topics.keys().any(|topic| self.needs_refresh(topic));
        let unused = |address: &&str| {
            let namesrv = needs_namesrv && self.config.namesrvs.iter().any(|namesrv| namesrv == address);
            !namesrv && !broker_addresses.contains(*address) && !self.connections.is_busy(address)
        };
        let stale: Vec<String> = self.connections.connected().filter(unused).map(ToString::to_string).collect();
        for address in stale {
            if self.connections.disconnect(&address).is_some() {
                self.on_connection_lost(now, &address);
            }
        }
    }
}
