//! The bridge's state machine: passes each input to its cluster and lane, and then lets every lane continue.

use alloc::collections::VecDeque;
use alloc::sync::Arc;

use skylark_core::ids::{Call, ConnAddrs, ConnId, LinkId, RequestId};
use skylark_core::machine::{Admission, Machine, NoSlice};
use skylark_core::output::Output;
use skylark_core::prelude::*;
use skylark_core::session::{Incoming, Session};
use skylark_core::time::{Instant, Now};
use skylark_core::wire::body::bridge::{BridgeState, BridgeStatus};
use skylark_core::wire::body::edge::EdgeReport;
use skylark_core::wire::request::Request;
use skylark_core::wire::response::Response;

use crate::center_reports::CenterReports;
use crate::cluster::{Cluster, Notice, Owner};
use crate::config::{BridgeConfig, ConfigError, Side, group_name};
use crate::context::Context;
use crate::event::BridgeEvent;
use crate::lane::Lane;
use crate::lane::summary::LaneSummary;
use crate::position::mix;
use crate::received::Received;
use crate::reports::Reports;
use crate::routes::{ALL_BROKERS, TEMPLATE_TOPIC};
use crate::saved::Saved;
use crate::sources::Sources;
use crate::topic::Topic;
use crate::window::{Budget, Usage, Window};

/// The time that a graceful stop waits for acknowledgments and commits, in ms.
const STOP_TIMEOUT_MS: u64 = 3_000;
/// The minimum interval between two events about a topic that only alternates between copying and synced, in ms.
const ANNOUNCE_INTERVAL_MS: u64 = 250;
const SIDES: [Side; 2] = [Side::Local, Side::Remote];

/// Copies topics between two clusters. See the crate's documentation for an overview.
#[derive(Debug)]
pub struct Bridge {
    cx: Context,
    topics: Vec<Topic>,
    /// The lanes of all topics. None is ever removed, so an index identifies a lane.
    lanes: Vec<Lane>,
    /// The index of the lane that gets the next free part of the window.
    next_lane: usize,
    reports: Reports,
    center_reports: CenterReports,
    /// The state and the error of each topic at the last [`BridgeEvent::StatusChanged`].
    announced: Vec<(BridgeState, Option<Arc<str>>)>,
    /// The end of the interval that started with that event.
    announce_at: Instant,
    seed: u64,
    deadline: Option<Instant>,
    stop_at: Option<Instant>,
    is_closed: bool,
}

impl Bridge {
    /// Creates a bridge, which starts to dial at once. `seed` must differ in each run, because it identifies the run
    /// to the brokers.
    pub fn new(config: BridgeConfig, seed: u64, now: Now) -> Result<Self, ConfigError> {
        config.validate()?;
        let group = group_name(&config.name);
        let mut clusters = [
            Cluster::new(Side::Local, &config.local, &group, config.keepalive_ms, mix(seed, 1), now)?,
            Cluster::new(Side::Remote, &config.remote, &group, config.keepalive_ms, mix(seed, 2), now)?,
        ];
        clusters[0].routes.track(ALL_BROKERS);
        clusters[0].routes.track(TEMPLATE_TOPIC);
        let mut topics = Vec::new();
        let mut saved = Saved::new(&config.name, mix(seed, 0));
        for (side, mappings) in SIDES.into_iter().zip([&config.outbound, &config.inbound]) {
            for mapping in mappings {
                clusters[side as usize].routes.track(&mapping.source.topic);
                clusters[side.other() as usize].routes.track(&mapping.destination.topic);
                topics.push(Topic::new(topics.len(), side, mapping, &config, &mut saved));
            }
        }
        let label = |topic: &Topic| if topic.names.side == Side::Remote { &*config.remote_label } else { "" };
        let cx = Context {
            now,
            started_at: now.wall,
            sources: topics.iter().map(label).map(Sources::new).collect(),
            received: topics.iter().map(|_| Received::new(&config.excluded)).collect(),
            dead_letter_topic: ["%DLQ%", &group].concat(),
            group,
            writer: format!("{:016X}", mix(seed, 3)),
            clusters,
            saved,
            windows: [Window::new(config.window_bytes), Window::new(config.window_bytes)],
            pacers: Vec::new(),
            budget: Budget::default(),
            is_stopping: false,
            events: VecDeque::new(),
            scratch: Vec::new(),
            config,
        };
        let mut bridge = Self {
            cx,
            announced: topics.iter().map(|_| (BridgeState::Connecting, None)).collect(),
            topics,
            lanes: Vec::new(),
            announce_at: Instant(0),
            next_lane: 0,
            reports: Reports::default(),
            center_reports: CenterReports::default(),
            seed,
            deadline: None,
            stop_at: None,
            is_closed: false,
        };
        bridge.advance(now);
        Ok(bridge)
    }

    pub const fn config(&self) -> &BridgeConfig {
        &self.cx.config
    }

    /// Returns the state, lag and counters of each topic: first the outbound ones, then the inbound ones.
    pub fn status(&self, now: Now) -> BridgeStatus {
        let topics = self.topics.iter().map(|topic| {
            let mut status = topic.status(&self.cx, &self.lanes, now.wall);
            status.error = self.state_of(topic).1.map(ToString::to_string);
            if self.is_closed {
                status.state = BridgeState::Stopped;
            }
            status
        });
        let config = &self.cx.config;
        BridgeStatus { name: config.name.clone(), remote: config.remote_label.clone(), topics: topics.collect() }
    }

    pub fn lanes(&self) -> Vec<LaneSummary> {
        self.lanes.iter().map(Lane::summary).collect()
    }

    /// Returns whether every source queue has been read to its end, and the destinations have all of its messages.
    pub fn is_caught_up(&self) -> bool {
        self.topics.iter().all(|topic| self.state_of(topic).0 == BridgeState::Synced)
    }

    /// Responds to [`BridgeEvent::TokenNeeded`] with a token, or with the reason why there is none.
    pub fn provide_token(&mut self, now: Now, side: Side, token: Result<&str, &str>) {
        self.cx.cluster_mut(side).client.provide_token(now, token);
        self.advance(now);
    }

    /// Returns the brokers of a remote topic, and the replaced brokers that its route lists.
    pub fn remote_brokers(&self, topic: &str) -> (impl Iterator<Item = &str>, &[(alloc::string::String, u64)]) {
        let routes = &self.cx.clusters[Side::Remote as usize].routes;
        let brokers = routes.get(topic).into_iter().flat_map(|route| &route.brokers);
        (brokers.map(|broker| &*broker.name), routes.replaced(topic))
    }

    /// Returns the brokers in the routes of the source topics, with repetitions.
    pub fn source_brokers(&self) -> impl Iterator<Item = &str> {
        let sides = [(Side::Local, &self.config().outbound), (Side::Remote, &self.config().inbound)];
        let routes = sides.into_iter().flat_map(|(side, mappings)| {
            let routes = &self.cx.clusters[side as usize].routes;
            mappings.iter().filter_map(|mapping| routes.get(&mapping.source.topic))
        });
        routes.flat_map(|route| &route.brokers).map(|broker| &*broker.name)
    }

    /// Retries everything now. Call this when the network may have returned.
    pub fn wake(&mut self, now: Now) {
        for cluster in &mut self.cx.clusters {
            cluster.wake(now);
        }
        self.lanes.iter_mut().for_each(Lane::wake);
        self.center_reports.wake(now.mono);
        self.advance(now);
    }

    /// Does all the work that the last input made possible.
    fn advance(&mut self, now: Now) {
        if self.is_closed {
            return;
        }
        self.cx.now = now;
        self.cx.pacers.retain(|pacer| !pacer.has_ended(now.mono));
        self.process_notices();
        loop {
            self.follow_routes();
            if !self.cx.is_stopping {
                let cx = &mut self.cx;
                cx.saved.advance(now, &mut cx.clusters[Side::Local as usize], &cx.dead_letter_topic, &cx.writer);
            }
            self.advance_lanes();
            if !self.cx.is_stopping {
                self.maintain_connections();
            }
            if !self.process_notices() {
                break;
            }
        }
        self.announce_changes();
        if let Some(stop_at) = self.stop_at {
            self.deadline = Some(stop_at);
            if stop_at <= now.mono || !self.lanes.iter().any(Lane::has_unsaved_progress) {
                self.close();
            }
            return;
        }
        let clusters = self.cx.clusters.iter().map(Cluster::deadline);
        let lanes = self.lanes.iter().map(|lane| lane.deadline(now.mono));
        let announce_at = Some(self.announce_at).filter(|at| now.mono < *at);
        let others =
            self.topics.iter().map(|topic| topic.deadline(&self.cx)).chain([Some(self.reports.check_at), announce_at]);
        let pacers = self.cx.pacers.iter().map(|pacer| Some(pacer.next_at).filter(|at| now.mono < *at));
        self.deadline =
            clusters.chain(lanes).chain(pacers).chain(others).chain([self.cx.saved.deadline(now.mono)]).flatten().min();
    }

    /// Handles failed requests and lost connections. Returns whether there were any.
    fn process_notices(&mut self) -> bool {
        let mut has_notices = false;
        for side in SIDES {
            let now = self.cx.now;
            self.cx.cluster_mut(side).process(now, Vec::new());
            while let Some(notice) = self.cx.cluster_mut(side).notices.pop_front() {
                has_notices = true;
                match notice {
                    Notice::Failed { ticket, owner: Owner::Lane(index), fault, retry_at } => {
                        self.lanes[index].on_failure(&mut self.cx, ticket, fault, retry_at);
                    }
                    Notice::Failed { ticket, owner: Owner::Reports, .. } => self.reports.forget(Some(ticket), None),
                    Notice::Failed { ticket, owner: Owner::CenterReports, retry_at, .. } => {
                        self.center_reports.on_failure(&mut self.cx, ticket, retry_at);
                    }
                    Notice::Failed { ticket, owner: Owner::Saved, fault, retry_at } => {
                        self.cx.saved.on_failure(ticket, fault, retry_at);
                    }
                    Notice::Failed { ticket, owner: Owner::Received(index), fault, retry_at } => {
                        self.cx.received[index].on_failure(ticket, fault, retry_at);
                    }
                    Notice::Failed { .. } => {}
                    Notice::Disconnected { address, fault, retry_at } => {
                        if side == Side::Remote {
                            self.center_reports.on_disconnected(&address, retry_at);
                        }
                        if side == Side::Local {
                            self.reports.forget(None, Some(&address));
                            self.cx.saved.on_disconnected(&address);
                            self.cx.received.iter_mut().for_each(Received::reload);
                        } else if !self.cx.config.remote.namesrvs.iter().any(|namesrv| **namesrv == *address) {
                            self.cx.windows.iter_mut().for_each(Window::reset);
                        }
                        for lane in &mut self.lanes {
                            lane.on_disconnected(&mut self.cx, (side, &address), &fault, retry_at);
                        }
                    }
                    Notice::TokenNeeded => self.cx.events.push_back(BridgeEvent::TokenNeeded(side)),
                }
            }
        }
        has_notices
    }

    /// Adds and redirects lanes after a route has changed.
    fn follow_routes(&mut self) {
        let [local, remote] = &mut self.cx.clusters;
        if !(core::mem::take(&mut local.routes.has_changed) | core::mem::take(&mut remote.routes.has_changed)) {
            return;
        }
        let known = self.lanes.len();
        for topic in &mut self.topics {
            topic.add_lanes(&self.cx, &mut self.lanes, self.seed);
            topic.update_sources(&mut self.cx, &self.lanes);
        }
        for index in known..self.lanes.len() {
            for other in 0..index {
                if self.lanes[other].queue == self.lanes[index].queue {
                    self.lanes[other].siblings.push(index);
                    self.lanes[index].siblings.push(other);
                }
            }
        }
        for lane in &mut self.lanes {
            lane.on_routes_changed(&mut self.cx);
        }
        if self.reports.is_unstarted() {
            self.reports.check_at = Instant(0);
        }
    }

    /// Lets each lane continue. The lanes take turns at being first, so that none starves when the window is full.
    fn advance_lanes(&mut self) {
        for window in &mut self.cx.windows {
            window.usage = Usage::default();
            window.busy_lanes = 0;
        }
        for lane in &self.lanes {
            let window = &mut self.cx.windows[lane.queue.side as usize];
            window.usage = window.usage + lane.usage();
            window.busy_lanes += usize::from(lane.is_busy());
        }
        let first = self.next_lane;
        let count = self.lanes.len();
        for index in (first..count).chain(0..first) {
            let before = self.lanes[index].usage();
            self.run_lane(index, &mut Lane::advance);
            let after = self.lanes[index].usage();
            if after.sending > before.sending || after.total() > before.total() {
                self.next_lane = (index + 1) % count;
            }
        }
        // The lanes that read one queue share its committed offset, which the first of them maintains.
        for index in 0..count {
            let lane = &self.lanes[index];
            if lane.siblings.first().is_none_or(|sibling| index < *sibling) {
                let offsets = lane.siblings.iter().map(|sibling| self.lanes[*sibling].verified_offset());
                let offset = offsets.fold(lane.verified_offset(), Option::min);
                let is_needed =
                    lane.needs_commits() || lane.siblings.iter().any(|other| self.lanes[*other].needs_commits());
                self.lanes[index].commit(&mut self.cx, offset.filter(|_| is_needed));
            }
        }
    }

    /// Calls a lane with its current budget, and accounts for what the lane then occupies.
    fn run_lane(&mut self, index: usize, run: &mut dyn FnMut(&mut Lane, &mut Context)) {
        let lane = &mut self.lanes[index];
        let cx = &mut self.cx;
        let side = lane.queue.side;
        let before = lane.usage();
        cx.budget = cx.windows[side as usize].budget(&cx.windows[side.other() as usize], before);
        run(lane, cx);
        let window = &mut cx.windows[side as usize];
        window.usage = window.usage - before + lane.usage();
    }

    /// Sends route lookups, reports and keepalives, and closes the connections that are no longer used.
    fn maintain_connections(&mut self) {
        let now = self.cx.now;
        for (index, topic) in self.topics.iter_mut().enumerate() {
            topic.advance(index, &mut self.cx, &self.lanes);
        }
        let needs_keepalive = self.cx.cluster(Side::Remote).idle_address(now.mono).is_some();
        // A draining bridge exits when it is done, which must not look like an outage.
        if (self.reports.check_at <= now.mono || needs_keepalive) && !self.cx.config.drain {
            let report = EdgeReport::new(self.status(now));
            self.center_reports.report(&mut self.cx, &self.lanes, &report);
        }
        if self.reports.check_at <= now.mono {
            let status = self.status(now).encode();
            self.reports.report(&mut self.cx, status);
        }
        for side in SIDES {
            let cluster = self.cx.cluster_mut(side);
            cluster.look_up_routes(now);
            while let Some(address) = cluster.idle_address(now.mono) {
                if self.lanes.iter().any(|lane| lane.uses((side, &address)))
                    || cluster.is_awaited(&address)
                    || side == Side::Remote && self.center_reports.uses(&address)
                {
                    cluster.send_keepalive(now, &address, Owner::Ignored);
                } else {
                    cluster.close_unused(now, &address);
                    self.reports.forget(None, (side == Side::Local).then_some(&*address));
                }
            }
        }
    }

    fn state_of<'a>(&'a self, topic: &'a Topic) -> (BridgeState, Option<&'a Arc<str>>) {
        let (state, error) = topic.state(&self.cx, &self.lanes);
        (state, error.or(self.reports.hold_error().filter(|_| topic.names.side == Side::Local)))
    }

    fn announce_changes(&mut self) {
        let now = self.cx.now.mono;
        let is_due = self.announce_at <= self.cx.now.mono;
        for index in 0..self.topics.len() {
            let (state, error) = self.state_of(&self.topics[index]);
            let announced = &self.announced[index];
            let is_minor = state.is_up() && announced.0.is_up();
            if error != announced.1.as_ref() || state != announced.0 && (is_due || !is_minor) {
                self.announced[index] = (state, error.cloned());
                self.announce_at = now.plus_ms(ANNOUNCE_INTERVAL_MS);
                if self.cx.events.back() != Some(&BridgeEvent::StatusChanged) {
                    self.cx.events.push_back(BridgeEvent::StatusChanged);
                }
            }
        }
    }

    fn close(&mut self) {
        for cluster in &mut self.cx.clusters {
            cluster.client.close(self.cx.now);
            cluster.process(self.cx.now, Vec::new());
        }
        self.is_closed = true;
        self.deadline = None;
        self.cx.events.push_back(BridgeEvent::Closed);
    }

    /// Returns the cluster that a connection belongs to.
    fn cluster_of(&mut self, conn: ConnId) -> Option<&mut Cluster> {
        self.cx.clusters.iter_mut().find(|cluster| cluster.has_conn(conn))
    }
}

impl Machine for Bridge {
    type LogSlice = NoSlice;
    type Event = BridgeEvent;

    fn incoming<'a>(session: &'a Session, index: usize, input: &'a [u8]) -> Option<Incoming<'a>> {
        session.get_for_client(index, input)
    }

    fn handle_linked(&mut self, now: Now, link: LinkId, conn: ConnId, addrs: ConnAddrs) {
        let cluster = &mut self.cx.clusters[link.0 as usize % 2];
        cluster.on_linked(now, link, conn, addrs);
        cluster.process(now, Vec::new());
        self.advance(now);
    }

    fn handle_link_failed(&mut self, now: Now, link: LinkId, reason: &str) {
        self.cx.clusters[link.0 as usize % 2].on_link_failed(now, link, reason);
        self.advance(now);
    }

    fn handle_closed(&mut self, now: Now, conn: ConnId) {
        if let Some(cluster) = self.cluster_of(conn) {
            cluster.on_closed(now, conn);
            self.advance(now);
        }
    }

    fn handle_transfer(&mut self, now: Now, conn: ConnId) {
        if let Some(cluster) = self.cluster_of(conn) {
            cluster.client.handle_transfer(now, conn);
        }
    }

    fn handle_request(&mut self, now: Now, call: Call, request: Request<'_>) -> Admission {
        if let Some(cluster) = self.cluster_of(call.conn) {
            // A client never applies backpressure.
            let _ = cluster.client.handle_request(now, call, request);
            self.advance(now);
        }
        Admission::Accepted
    }

    fn handle_response(&mut self, now: Now, conn: ConnId, id: RequestId, response: &Response<'_>) {
        self.cx.now = now;
        match self.cluster_of(conn).and_then(|cluster| cluster.on_response(now, conn, id, response)) {
            Some((ticket, Owner::Lane(index))) => {
                self.run_lane(index, &mut |lane, cx| lane.on_response(cx, ticket, response));
            }
            Some((ticket, Owner::Topic(index))) => {
                self.topics[index].on_response(&mut self.cx, &self.lanes, ticket, response);
            }
            Some((ticket, Owner::Received(index))) => self.cx.received[index].on_response(now.mono, ticket, response),
            Some((ticket, Owner::Saved)) => {
                if let Some((key, text)) = self.cx.saved.on_response(now.mono, ticket, response)
                    && let Some(topic) = self.topics.iter_mut().find(|topic| topic.names.sources_key == Some(key))
                {
                    self.cx.sources[topic.names.index].restore(&text);
                    topic.update_sources(&mut self.cx, &self.lanes);
                }
            }
            Some((ticket, Owner::Reports)) => self.reports.on_response(&mut self.cx, ticket, response),
            Some((ticket, Owner::CenterReports)) => {
                self.center_reports.on_response(&mut self.cx, ticket, response.code);
            }
            _ => {}
        }
        self.advance(now);
    }

    fn handle_timeout(&mut self, now: Now) {
        for cluster in &mut self.cx.clusters {
            cluster.client.handle_timeout(now);
        }
        self.advance(now);
    }

    fn handle_stop(&mut self, now: Now) {
        self.stop_at.get_or_insert(now.mono.plus_ms(STOP_TIMEOUT_MS));
        self.cx.is_stopping = true;
        self.advance(now);
    }

    fn is_stopped(&self) -> bool {
        self.is_closed
    }

    fn poll_output(&mut self) -> Option<Output<NoSlice>> {
        self.cx.clusters.iter_mut().find_map(|cluster| cluster.outputs.pop_front())
    }

    fn poll_event(&mut self) -> Option<BridgeEvent> {
        self.cx.events.pop_front()
    }

    fn poll_timeout(&self) -> Option<Instant> {
        self.deadline
    }
}
