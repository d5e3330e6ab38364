//! Edge deployments: brokers at the edge that exchange messages with a center through bridges.
//!
//! A *site* is a cluster with its own NameServers. Site 0, the center, is the cluster that every plan has. Each further
//! site is an edge: one NameServer, one broker and one bridge. These nodes exist only if the plan sets `edges`, so other
//! plans run as if this module did not exist.
//!
//! `topology` says what the bridges copy, `history` records what each broker stored, and `oracle` compares the
//! histories. `center` renames, shrinks and moves the center. The link between two sites is in `net::uplink`.

mod center;
mod end;
mod faults;
mod history;
mod oracle;
mod reports;
mod topology;
mod workload;

use std::collections::{BTreeMap, BTreeSet};

use skylark_bridge::{Bridge, BridgeEvent, Side};
use skylark_client_core::SendId;
use skylark_core::config::{BrokerConfig, FlushMode, Hold, WhenLogFull};
use skylark_core::ids::Call;
use skylark_core::machine::Machine as _;
use skylark_core::output::Output;
use skylark_core::time::Now;
use skylark_core::wire::body::bridge::{BridgeState, BridgeStatus};
use skylark_core::wire::codes::Code;
use skylark_core::wire::codes::request::OPEN_LANE;
use skylark_core::wire::names::HOLD_ATTRIBUTE;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::{Lane, Request};
use skylark_store::StoreRequest;
use skylark_store::kept::{KeptWrite, PartId};

use self::center::{CenterChange, Goal, Phase};
use crate::net::ByteCut;
use crate::node::{self, Machine, Role};
use crate::workload::ScheduledAction;
use crate::world::{Event, World};
pub use history::BrokerHistory;
pub use topology::{EdgeNode, STREAMS, edge_node, remote_site};
pub use workload::{APPLICATION, Publication, Style};

/// The state of an edge deployment that is not part of any node.
#[derive(Default)]
pub struct Edges {
    /// The records of each broker, by node id. A master and its slave, or a Raft group, have one history.
    pub histories: BTreeMap<usize, BrokerHistory>,
    /// The numbers of the messages whose send was acknowledged, except for delayed messages.
    pub acked: BTreeSet<u64>,
    /// The pending cut of each edge's uplink.
    pub cuts: BTreeMap<usize, ByteCut>,
    /// The edges whose bridges the operator has removed.
    removed: BTreeSet<usize>,
    /// The messages of each unanswered send of the application, by request id.
    publications: BTreeMap<i32, Vec<u64>>,
    /// The message of each unanswered send of a producer, by node, incarnation and send id.
    sends: BTreeMap<(usize, u64, SendId), u64>,
    /// The number of held messages that each broker's earlier incarnations reported as dropped.
    reported_drops: BTreeMap<usize, u64>,
    change: Option<CenterChange>,
    /// The topics in which the center's move has dead-lettered a message.
    topics_with_gaps: BTreeSet<String>,
    /// The originals of the migrated records, with their brokers, by message number.
    originals: BTreeMap<u64, Vec<(usize, history::Stored)>>,
    /// The number of times that each broker of the center was renamed.
    renames: BTreeMap<usize, u64>,
    /// The edge brokers whose `maxLogBytes` the operator has doubled.
    doubled_caps: BTreeSet<usize>,
    /// The events that the bridge of each edge has logged.
    events: BTreeMap<usize, Vec<BridgeEvent>>,
    /// The number of times that each bridge, by node id, has had to resume a lane by key, for each destination topic.
    key_searches: BTreeMap<(usize, String), usize>,
}

impl World {
    /// Returns whether the simulation has edges.
    pub fn has_edges(&self) -> bool {
        self.plan.cluster.edges > 0
    }

    /// Returns the site of `node`. Producers are at the first edge. Consumers and the successor are at the center.
    pub fn site_of(&self, node: usize) -> usize {
        match self.nodes[node].role {
            Role::Edge { edge, .. } if !self.is_successor(node) => edge + 1,
            Role::Producer if self.has_edges() => 1,
            _ => 0,
        }
    }

    /// Returns whether `node` is part of the cluster that can replace the center.
    fn is_successor(&self, node: usize) -> bool {
        matches!(self.nodes[node].role, Role::Edge { edge, .. } if edge as u64 == self.plan.cluster.edges)
    }

    /// Returns the edge whose bridge runs on `node`.
    pub fn bridge_on(&self, node: usize) -> Option<usize> {
        match self.nodes.get(node)?.role {
            Role::Edge { edge, part: EdgeNode::Bridge } => Some(edge),
            _ => None,
        }
    }

    pub fn is_edge_broker(&self, node: usize) -> bool {
        matches!(self.nodes[node].role, Role::Edge { part: EdgeNode::Broker, .. })
    }

    /// Returns the brokers of a site. A Raft group is represented by its first node.
    fn brokers_at(&self, site: usize) -> Vec<usize> {
        match site.checked_sub(1) {
            Some(edge) => vec![edge_node(&self.plan.cluster, edge, EdgeNode::Broker)],
            None => self.brokers().chain(self.completed_move().map(|_| self.successor(EdgeNode::Broker))).collect(),
        }
    }

    /// Returns the brokers of all sites and of the successor, except for the retired ones.
    fn all_brokers(&self) -> Vec<usize> {
        let others = (0..self.nodes.len()).filter(|node| self.is_edge_broker(*node));
        self.brokers().chain(others).filter(|broker| !self.nodes[*broker].is_retired).collect()
    }

    /// Returns the running node that accepts the sends to `broker`.
    fn master_node(&self, broker: usize) -> Option<usize> {
        if self.is_raft_group(broker) {
            let running =
                self.members(broker).into_iter().filter_map(|node| Some((node, self.nodes[node].broker_status()?)));
            let leaders = running.filter(|(_, status)| status.log.role == "LEADER");
            return leaders.max_by_key(|(_, status)| status.raft.as_ref().map(|raft| raft.term)).map(|(node, _)| node);
        }
        self.nodes[broker].machine.as_ref().map(|_| broker)
    }

    fn is_raft_group(&self, broker: usize) -> bool {
        self.plan.cluster.members > 0 && !self.is_edge_broker(broker)
    }

    /// Returns the broker whose history includes the log of `node`. A slave has none, because it can lag or diverge.
    fn history_owner(&self, node: usize) -> Option<usize> {
        if self.is_edge_broker(node) { Some(node) } else { self.logical_broker(node).filter(|_| self.has_edges()) }
    }

    /// Applies the edge settings of the plan to the configuration of the broker on `node`.
    pub fn configure_for_edges(&self, node: usize, config: &mut BrokerConfig) {
        let cluster = &self.plan.cluster;
        if cluster.retention > 0 && !self.is_successor(node) {
            config.retention.reserved_hours = Some(cluster.retention as u32);
            config.retention.delete_when = (1 << 24) - 1;
            config.retention.interval = 3_000;
        }
        if cluster.pull_count > 0 {
            config.max_transfer_count = cluster.pull_count as usize;
        }
        config.max_message_size = self.max_message_size(self.site_of(node));
        config.max_log_bytes = self.log_cap(node);
        let Role::Edge { edge, .. } = self.nodes[node].role else {
            config.name = self.names_of(node::broker_of(&config.name)).pop().unwrap_or_default();
            return;
        };
        // Every device keeps the default name, as devices that are installed from one image do.
        let default = BrokerConfig::default();
        config.name = default.name;
        config.role = default.role;
        config.raft = default.raft;
        config.namesrvs = topology::namesrvs(cluster, edge + 1);
        if self.is_successor(node) {
            config.flush = FlushMode::Sync;
            if cluster.successor == 2 {
                config.name = node::broker_name(self.brokers().start);
            }
            return;
        }
        config.flush = if cluster.edge_sync == 1 { FlushMode::Sync } else { FlushMode::Async };
        config.default_topic_queues = self.queue_count(edge + 1);
        config.when_log_full = if cluster.drop_oldest == 1 { WhenLogFull::DropOldest } else { WhenLogFull::Refuse };
        if cluster.standalone == 0 && !self.edges.removed.contains(&edge) {
            let (group, topics) = topology::bridge_config(cluster, edge).hold();
            config.hold = Some(Hold { group, topics });
        }
    }

    /// Returns the number of queues of a new topic at `site`.
    fn queue_count(&self, site: usize) -> i32 {
        let cluster = &self.plan.cluster;
        (if site > 0 && cluster.edge_queues > 0 { cluster.edge_queues } else { cluster.queues }) as i32
    }

    /// Returns `maxMessageSize` at `site`, in bytes.
    fn max_message_size(&self, site: usize) -> usize {
        let limit = if site == 0 { self.plan.cluster.max_message << 10 } else { 0 };
        if limit > 0 { limit as usize } else { crate::workload::MAX_BODY as usize }
    }

    /// Returns `maxLogBytes` of the broker on `node`.
    fn log_cap(&self, node: usize) -> u64 {
        let cluster = &self.plan.cluster;
        let segments = if self.is_edge_broker(node) { cluster.cap } else { cluster.center_cap };
        let segments = if self.edges.doubled_caps.contains(&node) { 2 * segments } else { segments };
        if self.is_successor(node) { 0 } else { segments * (cluster.segment << 10) }
    }

    /// Returns the NameServers that the client on `node` uses.
    pub fn namesrvs_of(&self, node: usize) -> Vec<String> {
        topology::namesrvs(&self.plan.cluster, self.site_of(node))
    }

    /// Starts the bridge of `edge`. Returns `false` if the operator does not want it to run.
    pub fn start_bridge(&mut self, node: usize, edge: usize, seed: u64, now: Now) -> bool {
        let is_early = self.is_successor(node)
            && !self.edges.change.is_some_and(|it| matches!(it.goal, Goal::Move { .. }) && it.phase > Phase::ReadOnly);
        if !self.edges.removed.contains(&edge) && !is_early {
            let mut config = topology::bridge_config(&self.plan.cluster, edge);
            if self.completed_move() == Some(Goal::Move { keeps_address: false })
                && remote_site(&self.plan.cluster, edge) == 0
            {
                config.remote_label = self.address(self.successor(EdgeNode::NameServer)).to_string();
                config.remote.namesrvs = vec![config.remote_label.clone()];
            }
            let bridge = Bridge::new(config, seed, now);
            self.nodes[node].machine = Some(Machine::Bridge(Box::new(bridge.expect("the configuration is valid"))));
        }
        self.nodes[node].machine.is_some()
    }

    /// Handles one event or output of the bridge on `node`. Returns `false` if there is none.
    pub fn poll_bridge(&mut self, node: usize) -> bool {
        let Some(Machine::Bridge(bridge)) = &mut self.nodes[node].machine else { return false };
        if let Some(event) = bridge.poll_event() {
            self.on_bridge_event(node, &event);
            return true;
        }
        match bridge.poll_output() {
            Some(Output::Dial { link, address }) => {
                let mut address = self.check_side(node, &address).to_owned();
                let is_old = node::from_address(&address).is_some_and(|to| self.center_namesrvs().contains(&to));
                if is_old && self.completed_move().is_some() {
                    address = self.address(self.successor(EdgeNode::NameServer)).to_string();
                }
                self.dial(node, link, &address, false);
            }
            Some(output) => self.handle_output(node, output),
            None => return false,
        }
        true
    }

    /// Checks that an address that the bridge dials is on the side that it names. Returns the address without the side.
    fn check_side<'a>(&mut self, node: usize, dialed: &'a str) -> &'a str {
        let (side, address) = Side::split(dialed).expect("the address names a side");
        let local = self.site_of(node);
        let site = if side == Side::Local || local == 0 { local } else { remote_site(&self.plan.cluster, local - 1) };
        if node::from_address(address).is_some_and(|target| self.site_of(target) != site) {
            self.record_violation("BRG-4", format!("bridge {node} dials {dialed}, which is not at site {site}"));
        }
        address
    }

    fn on_bridge_event(&mut self, node: usize, event: &BridgeEvent) {
        let Some(status) = self.bridge_status(node).filter(|_| matches!(event, BridgeEvent::StatusChanged)) else {
            self.coverage.hit_if(matches!(event, BridgeEvent::Gap { .. }), "bridge reported a gap");
            if let Some(edge) = self.bridge_on(node) {
                self.edges.events.entry(edge).or_default().push(event.clone());
            }
            return self.log(|| format!("node {node}: {event}"));
        };
        let has_conflict = status.topics.iter().any(|topic| topic.state == BridgeState::Conflict);
        self.coverage.hit_if(has_conflict, "bridge reported a name conflict");
        self.trace.detail(self.time, || {
            let topics = status.topics.iter().map(|topic| {
                format!(
                    "\n    {:?} {}: {:?}, lag {:?}, {:?}",
                    topic.direction, topic.source, topic.state, topic.lag, topic.error
                )
            });
            topics.fold(format!("node {node}: status"), |text, line| text + &line)
        });
    }

    /// Returns the status of the bridge on `node`, if it is running.
    pub fn bridge_status(&self, node: usize) -> Option<BridgeStatus> {
        let Some(Machine::Bridge(bridge)) = &self.nodes[node].machine else { return None };
        Some(bridge.status(self.nodes[node].now(self.time)))
    }

    /// Returns the refusal with which a center without lanes answers a bridge's request, if it refuses the request.
    ///
    /// Apache RocketMQ can also refuse one send of a pipeline and store the next, so such a center refuses one in eight.
    pub fn refuse_without_lanes(&mut self, (from, to): (usize, usize), request: &Request<'_>) -> Option<Refusal> {
        if self.plan.cluster.no_lanes == 0
            || self.bridge_on(from).is_none()
            || self.site_of(to) != 0
            || self.is_successor(to)
        {
            return None;
        }
        match request {
            Request::Lane(lane) => {
                if let Lane::Open { topic, .. } = lane {
                    *self.edges.key_searches.entry((from, (*topic).into())).or_default() += 1;
                }
                self.cover("center has no lanes");
                Some(Refusal::new(Code::REQUEST_CODE_NOT_SUPPORTED, " request type not supported"))
            }
            Request::Send(_) if !self.is_healing() && self.nodes[to].random.once_in(8) => {
                Some(Refusal::new(Code::SYSTEM_BUSY, "the broker is busy"))
            }
            _ => None,
        }
    }

    /// Observes a response of the server on `node`.
    pub fn observe_edge_reply<L>(&mut self, node: usize, call: &Call, reply: &Reply<L>) {
        match reply {
            Reply::Sent(sent) => self.check_cap(node, call.conn == APPLICATION, &sent.positions),
            Reply::Body(body) if call.code == OPEN_LANE => self.check_lane_state(node, body),
            Reply::Refused(refusal) => {
                self.coverage.hit_if(refusal.code == Code::LANE_CONFLICT, "conditional append refused");
                self.coverage.hit_if(refusal.remark.contains("maxLogBytes"), "send refused at the cap");
                if let Some((_, rest)) =
                    refusal.remark.split_once("no consumer has read the oldest messages of topic [")
                {
                    self.cover("bridge waited for a reader");
                    let action = ScheduledAction::Read { topic: rest.split(']').next().unwrap_or_default().into() };
                    self.push(self.time, Event::Work { node, incarnation: self.nodes[node].incarnation, action });
                }
                self.trace
                    .detail(self.time, || format!("node {node} refuses request {}: {}", call.code, refusal.remark));
            }
            _ => {}
        }
    }

    /// Records the contents of the segments that a store request deletes.
    pub fn observe_store_request(&mut self, node: usize, request: &StoreRequest) {
        match request {
            StoreRequest::DeleteSegments { new_start, .. } => self.observe_expiry(node, new_start.0, &[]),
            StoreRequest::Kept(KeptWrite::Delete(parts)) => {
                let start = history::segment_starts(&self.nodes[node].disk).next().unwrap_or(0);
                self.observe_expiry(node, start, parts);
            }
            _ => {}
        }
    }

    /// Records that retention deletes the log of `node` below `start`, or has done so on the slave that replaces it.
    pub fn observe_expiry(&mut self, node: usize, start: u64, deleted_parts: &[PartId]) {
        let Some(broker) = self.history_owner(node) else { return };
        let is_held = self.has_hold(node);
        let disk = self.nodes[node].disk.clone();
        let history = self.history(broker);
        history.follow(&disk, start);
        history.expire(start, is_held, &history::kept_positions(&disk, deleted_parts));
    }

    /// Returns whether the broker on `node` has a hold. A standalone bridge's hold counts once it is on disk.
    fn has_hold(&self, node: usize) -> bool {
        let Role::Edge { edge, .. } = self.nodes[node].role else { return false };
        let is_saved = || {
            let path = format!("{}/{}", node::STORE, skylark_store::Table::SubscriptionGroups.name());
            String::from_utf8_lossy(&self.nodes[node].disk.content(&path).unwrap_or_default()).contains(HOLD_ATTRIBUTE)
        };
        !self.edges.removed.contains(&edge) && (self.plan.cluster.standalone == 0 || is_saved())
    }

    /// Records the log and the counters of the broker on `node` before its process ends.
    pub fn observe_broker_exit(&mut self, node: usize) {
        if let Some(broker) = self.history_owner(node) {
            self.follow_log(broker, node);
            let dropped = self.dropped_since_start(node);
            *self.edges.reported_drops.entry(broker).or_default() += dropped;
        }
    }

    /// Compares the log that recovery produced on `node` with the broker's history. A Raft group loses nothing.
    pub fn observe_recovery(&mut self, node: usize) {
        let Some(broker) = self.history_owner(node).filter(|broker| !self.is_raft_group(*broker)) else { return };
        let disk = self.nodes[node].disk.clone();
        if self.history(broker).reconcile(&disk) {
            self.follow_logs();
            let before = self.oracle.losses;
            let lost = self.count_lost_messages();
            self.oracle.losses = lost.max(before);
            if lost > before {
                self.trace.record_event(self.time, "lost", node, lost - before);
            }
        }
    }

    /// Brings the history of every running broker up to date.
    pub fn follow_logs(&mut self) {
        for broker in self.all_brokers() {
            if let Some(node) = self.master_node(broker) {
                self.follow_log(broker, node);
            }
        }
    }

    fn follow_log(&mut self, broker: usize, node: usize) {
        let Some(status) = self.nodes[node].broker_status() else { return };
        // Raft can still truncate the records that are not visible yet.
        let until = if self.is_raft_group(broker) { status.log.visible.0 } else { u64::MAX };
        let disk = self.nodes[node].disk.clone();
        self.history(broker).follow(&disk, until);
    }

    fn history(&mut self, broker: usize) -> &mut BrokerHistory {
        let segment = self.plan.cluster.segment << 10;
        self.edges.histories.entry(broker).or_insert_with(|| BrokerHistory::new(segment))
    }

    /// Returns the number of held messages that the running broker on `node` reports as dropped.
    fn dropped_since_start(&self, node: usize) -> u64 {
        let Some(Machine::Broker(broker, _)) = &self.nodes[node].machine else { return 0 };
        broker.hold_counts().topics.values().map(|counts| counts.dropped).sum()
    }
}
