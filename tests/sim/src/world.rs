//! The core of the simulator. Holds the event queue, the nodes and their disks, and executes a scenario's sends and
//! faults in virtual time.
//!
//! Events run on one thread, ordered by time and then by creation. All randomness comes from the seed, with one
//! generator per node and connection. Every event is added to a hash, which shows whether two runs were identical
//! (SIM-1).
//!
//! [`World::run`] is the entry point. The network is in `net`, client behavior in `workload`, and the checks in
//! `oracle`.

mod apache_producer;
mod combined;
// The Lab does not include the admin commands.
#[cfg(not(target_arch = "wasm32"))]
mod commands;
mod disks;
mod end;
mod erasure;
mod lifecycle;
mod lost_tail;
mod operator;
mod steps;

use std::collections::BTreeMap;

use skylark_core::ids::{Call, ConnId, LinkId};
use skylark_core::machine::Machine as _;
use skylark_core::output::{Output, Resync};
use skylark_core::session::Incoming;
use skylark_core::time::Now;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::{ProducerRequest, Request};
use skylark_store::{StoreCompletion, StoreRequest};

use crate::catalog::{CatalogRun, FIRST_CHANGE};
use crate::coverage::Coverage;
use crate::disk::Faults;
use crate::edge::{APPLICATION, EdgeNode, Edges};
use crate::light;
use crate::net::{LinkFaults, Partitions, Socket};
use crate::node::{self, Machine, Node, Role};
use crate::oracle::history::FIRST_RETENTION_REQUEST;
use crate::oracle::{ObservedRequest, Oracle};
use crate::plan::Plan;
use crate::random::TraceHash;
use crate::requests::Requests;
use crate::trace::Trace;
use crate::workload::ScheduledAction;
use lost_tail::TailLoss;

/// Deadlines are rounded up to a multiple of this value, as in the native driver. In microseconds.
const TIMER_TICK_US: u64 = 10_000;
/// The connection id used for requests of the simulated operator, as if sent by `skylark admin`.
const OPERATOR: ConnId = ConnId(u64::MAX);

/// A scheduled simulation event.
pub enum Event {
    /// Bytes arrive at a socket.
    Bytes { to: ConnId, bytes: Vec<u8> },
    /// A socket learns that its peer has closed.
    Closed { to: ConnId },
    /// The idle timeout of a connection is checked.
    Idle { conn: ConnId },
    /// A connection attempt succeeds.
    Linked { node: usize, incarnation: u64, link: LinkId, target: usize, is_replication: bool },
    /// A dial fails.
    LinkFailed { node: usize, incarnation: u64, link: LinkId, reason: &'static str },
    /// The simulated disk executes a storage request and reports its result at once.
    Execute { node: usize, incarnation: u64, request: Box<StoreRequest> },
    /// A disk operation that was executed earlier completes.
    Complete { node: usize, incarnation: u64, completion: Box<StoreCompletion> },
    /// A state machine's timer expires.
    Timer { node: usize, incarnation: u64 },
    /// A simulated application or operator performs an action that it scheduled earlier.
    Work { node: usize, incarnation: u64, action: ScheduledAction },
    /// Runs the scripted action, such as a send or a fault, at this index of `Plan::steps`.
    Step(usize),
    /// A node starts.
    Start(usize),
    /// A node's disk has reached the operation at which a crash was scheduled.
    Crash { node: usize, incarnation: u64 },
    /// The partition with this index heals.
    HealPartition(usize),
    /// The operator retries removing this node from its Raft group.
    Remove(usize),
    /// The operator continues a change of the center.
    ChangeCenter,
    /// The operator's command continues.
    #[cfg(not(target_arch = "wasm32"))]
    PollCommand,
    /// The oracle compares the copies of the catalog.
    CompareCatalogs,
    /// The disk faults of this node end.
    HealDisk(usize),
    /// The simulator tries again to destroy the tail of a Raft node's log.
    LoseTail(TailLoss),
}

/// Statistics of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    pub events: u64,
    /// Bytes that all nodes have written to their logs.
    pub bytes: u64,
    /// Peak length of the event queue.
    pub max_queued: u64,
    /// Peak size of a socket's receive buffer, in bytes.
    pub max_buffered: u64,
    /// Messages passed to clients for sending.
    pub sent: u64,
    /// Messages whose ack reached the producer.
    pub acked: u64,
    /// Messages whose send ended with an error, or with a status other than `SEND_OK`.
    pub failed: u64,
    pub delivered: u64,
    /// Poison messages that were dead-lettered.
    pub dead_lettered: u64,
}

/// A violated guarantee.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The guarantee id, such as `DUR-2`.
    pub id: &'static str,
    pub description: String,
    /// Simulated time of the violation, in ms.
    pub at: u64,
}

/// The result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// A hash of all simulated events. Two runs with the same seed must produce the same hash.
    pub hash: u64,
    /// The first violation, if any.
    pub violation: Option<Violation>,
    pub coverage: Coverage,
    pub stats: Stats,
    /// Simulated duration, in seconds.
    pub seconds: u64,
}

/// The complete state of a simulation.
pub struct World {
    pub plan: Plan,
    pub time: u64,
    seq: u64,
    /// Pending events, ordered by time and then by sequence number. The scenario's scheduled sends and faults have the
    /// lowest sequence numbers, so they run first among simultaneous events.
    events: BTreeMap<(u64, u64), Event>,
    pub nodes: Vec<Node>,
    pub sockets: BTreeMap<ConnId, Box<Socket>>,
    pub partitions: Partitions,
    pub link_faults: LinkFaults,
    pub conn_count: u64,
    pub oracle: Oracle,
    pub coverage: Coverage,
    pub stats: Stats,
    pub violation: Option<Violation>,
    pub next_message: u64,
    /// The body size of each large message in bytes, by message number.
    pub large_bodies: BTreeMap<u64, u64>,
    /// The bytes that [`World::combine_writes`] has collected for each connection, while it runs.
    pub combined_writes: Option<BTreeMap<ConnId, Vec<u8>>>,
    /// The ID of the latest combined request on each connection.
    pub combined_requests: BTreeMap<ConnId, i32>,
    pub requests: Requests,
    pub edges: Edges,
    pub catalog: CatalogRun,
    #[cfg(not(target_arch = "wasm32"))]
    commands: commands::Commands,
    /// The time by which the servers have dropped all stale connections and registrations, in microseconds. The
    /// deadline for recovery counts from this time if it is later than the end of the faults.
    pub stale_until: u64,
    hash: TraceHash,
    pub trace: Trace,
}

impl World {
    /// Simulates the scenario in `plan` until it ends or a guarantee is violated. If `trace` is set, prints faults and
    /// node events.
    pub fn run(plan: Plan, trace: bool) -> Outcome {
        let mut world = Self::new(plan, if trace { Trace::Printed } else { Trace::Off });
        let end = world.plan.cluster.seconds * 1_000_000;
        world.run_until(end);
        if world.violation.is_none() {
            world.heal_and_verify(end);
        }
        world.finish()
    }

    pub fn new(plan: Plan, trace: Trace) -> Self {
        let cluster = &plan.cluster;
        let mut roles = vec![Role::Server; (cluster.namesrvs + cluster.brokers) as usize];
        roles.extend((0..cluster.producers).map(|_| Role::Producer));
        roles.extend((0..cluster.consumers).map(|n| Role::Consumer { group: (n % cluster.groups.max(1)) as usize }));
        let group = cluster.groups as usize;
        let popper = if cluster.workers > 0 { Role::Consumer { group } } else { Role::PopConsumer { group } };
        roles.extend((0..cluster.poppers).map(|_| popper));
        roles
            .extend((0..cluster.slaves * cluster.brokers).map(|n| Role::Slave { of: (cluster.namesrvs + n) as usize }));
        let others = cluster.members.saturating_sub(1);
        let member = |n| Role::Member { of: (cluster.namesrvs + n / others) as usize, id: n % others + 1 };
        roles.extend((0..others * cluster.brokers).map(member));
        let sites = (cluster.edges + cluster.successor.min(1)) as usize;
        roles.extend((0..sites).flat_map(|edge| EdgeNode::ALL.map(|part| Role::Edge { edge, part })));
        roles.extend(plan.has_light_queues().then_some(Role::LightClient));
        roles.push(Role::Auditor);
        let nodes: Vec<Node> = roles.iter().enumerate().map(|(id, role)| Node::new(&plan, id, *role)).collect();
        let mut world = Self {
            time: 0,
            seq: plan.steps.len() as u64,
            events: BTreeMap::new(),
            nodes,
            sockets: BTreeMap::new(),
            partitions: Partitions::new(),
            link_faults: LinkFaults::default(),
            conn_count: 0,
            oracle: Oracle::new(&plan),
            coverage: Coverage::default(),
            stats: Stats::default(),
            violation: None,
            next_message: 1,
            large_bodies: BTreeMap::new(),
            combined_writes: None,
            combined_requests: BTreeMap::new(),
            requests: Requests::default(),
            edges: Edges::default(),
            catalog: CatalogRun::new(&plan),
            #[cfg(not(target_arch = "wasm32"))]
            commands: commands::Commands::default(),
            stale_until: 0,
            hash: TraceHash::default(),
            trace,
            plan,
        };
        for id in 0..world.nodes.len() - 1 {
            world.push(id as u64 * 1000, Event::Start(id));
        }
        world.schedule_step(0);
        world
    }

    /// Schedules the run's send or fault number `index` (see `Plan::steps`). Only one of them is queued at a time, and
    /// it runs before other events with the same time.
    fn schedule_step(&mut self, index: usize) {
        self.events.extend(self.plan.steps.get(index).map(|s| ((s.at * 1000, index as u64), Event::Step(index))));
    }

    /// Returns whether the simulation has run for its configured duration. After that time, it injects no more faults.
    pub fn is_healing(&self) -> bool {
        self.time >= self.plan.cluster.seconds * 1_000_000
    }

    /// Returns the node ids of the replicas: all slaves, and every node of a Raft group except its first.
    fn replica_nodes(&self) -> std::ops::Range<usize> {
        let cluster = &self.plan.cluster;
        let first = node::member(cluster, cluster.namesrvs as usize, 1);
        first..first + (cluster.extra_replicas() * cluster.brokers) as usize
    }

    /// Returns the broker that the oracle attributes this node's responses to. All nodes of a Raft group count as one
    /// broker.
    pub fn logical_broker(&self, node: usize) -> Option<usize> {
        match self.nodes[node].role {
            Role::Member { of, .. } => Some(of),
            _ => self.brokers().contains(&node).then_some(node),
        }
    }

    /// Returns the node ids of the brokers, excluding slaves. A Raft group is represented by its first node.
    pub fn brokers(&self) -> std::ops::Range<usize> {
        let first = self.plan.cluster.namesrvs as usize;
        first..first + self.plan.cluster.brokers as usize
    }

    /// Records a hit of a coverage point.
    pub fn cover(&mut self, point: &'static str) {
        self.coverage.hit(point);
    }

    /// Records a violation. Only the first violation of a run is retained.
    pub fn record_violation(&mut self, id: &'static str, description: String) {
        let at = self.time / 1000;
        self.log(|| format!("VIOLATION {id}: {description}{}", self.raft_summary()));
        self.violation.get_or_insert(Violation { id, description, at });
    }

    pub fn log(&self, message: impl FnOnce() -> String) {
        self.trace.log(self.time, message);
    }

    /// Returns the trace hash of all events so far.
    pub fn hash(&self) -> u64 {
        self.hash.0
    }

    pub fn push(&mut self, at: u64, event: Event) {
        self.seq += 1;
        self.events.insert((at.max(self.time), self.seq), event);
    }

    /// Runs events until the time `end`, in microseconds, or until the first violation.
    pub fn run_until(&mut self, end: u64) {
        while let Some(next) = self.events.first_entry().filter(|next| next.key().0 <= end) {
            let ((at, _), event) = next.remove_entry();
            self.time = at;
            self.stats.events += 1;
            self.stats.max_queued = self.stats.max_queued.max(self.events.len() as u64);
            self.handle_event(event);
            if self.violation.is_some() {
                return;
            }
        }
        self.time = end;
    }

    /// Returns whether this incarnation of `node` is still running.
    pub fn is_alive(&self, node: usize, incarnation: u64) -> bool {
        self.nodes[node].incarnation == incarnation && self.nodes[node].machine.is_some()
    }

    /// Returns the node that handles `event`, so that the event can be delayed while that node is paused. Returns
    /// `None` for events that a pause does not affect.
    fn node_of(&self, event: &Event) -> Option<usize> {
        match event {
            Event::Bytes { to: conn, .. } | Event::Closed { to: conn } => {
                self.sockets.get(conn).map(|socket| socket.node)
            }
            Event::Linked { node, .. }
            | Event::LinkFailed { node, .. }
            | Event::Execute { node, .. }
            | Event::Complete { node, .. }
            | Event::Timer { node, .. }
            | Event::Work { node, .. } => Some(*node),
            _ => None,
        }
    }

    /// Resumes a paused node and reschedules the events that it missed.
    pub fn resume(&mut self, node: usize) {
        let until = std::mem::replace(&mut self.nodes[node].paused_until, self.time);
        if until > self.time {
            let waiting = self.events.range((until, 0)..=(until, u64::MAX));
            let delayed: Vec<_> =
                waiting.filter(|(_, event)| self.node_of(event) == Some(node)).map(|(at, _)| *at).collect();
            for at in delayed {
                if let Some(event) = self.events.remove(&at) {
                    self.push(self.time, event);
                }
            }
        }
    }

    fn handle_event(&mut self, event: Event) {
        let node = self.node_of(&event);
        if let Some(paused) = node.map(|node| self.nodes[node].paused_until).filter(|until| *until > self.time) {
            return self.push(paused, event);
        }
        self.hash.write_u64(self.time);
        self.hash.write_u64(node.map_or(u64::MAX, |node| node as u64));
        match event {
            Event::Bytes { to, bytes } => {
                self.hash.write_bytes(&bytes);
                self.on_bytes(to, &bytes);
            }
            Event::Closed { to } => self.on_closed(to),
            Event::Idle { conn } => self.check_idle(conn),
            Event::Linked { node, incarnation, link, target, is_replication } if self.is_alive(node, incarnation) => {
                self.complete_dial(node, link, target, is_replication);
            }
            Event::LinkFailed { node, incarnation, link, reason } if self.is_alive(node, incarnation) => {
                self.with(node, |machine, now| machine.link_failed(now, link, reason));
            }
            Event::Execute { node, incarnation, request } if self.is_alive(node, incarnation) => {
                if let Some(completion) = self.execute(node, *request) {
                    self.complete_store_request(node, completion);
                }
            }
            Event::Complete { node, incarnation, completion } if self.is_alive(node, incarnation) => {
                self.complete_store_request(node, *completion);
            }
            Event::Timer { node, incarnation }
                if self.is_alive(node, incarnation) && self.nodes[node].timer_at <= self.time =>
            {
                self.nodes[node].timer_at = u64::MAX;
                self.with(node, |machine, now| {
                    if machine.deadline().is_some_and(|at| at <= now.mono) {
                        machine.timeout(now);
                    }
                });
            }
            Event::Work { node, incarnation, action } if self.is_alive(node, incarnation) => {
                self.run_action(node, action);
            }
            Event::Step(index) => {
                self.schedule_step(index + 1);
                let step = self.plan.steps[index].clone();
                self.apply_step(&step);
            }
            Event::Start(node) => self.start(node),
            Event::Crash { node, incarnation } if self.is_alive(node, incarnation) => {
                self.cover("killed during a disk operation");
                let power = self.nodes[node].crash_cuts_power;
                self.kill(node, power, 1_000_000);
            }
            Event::HealPartition(index) => {
                self.partitions[index] = (0, 0);
                self.resend_stalled();
            }
            Event::Remove(node) if self.nodes[node].removing => self.remove_member(node),
            Event::ChangeCenter => self.continue_change(),
            #[cfg(not(target_arch = "wasm32"))]
            Event::PollCommand => self.poll_command(),
            Event::CompareCatalogs if self.has_catalog_changes() => self.compare_catalogs(),
            Event::HealDisk(node) => self.heal_disk(node),
            Event::LoseTail(loss) if !self.is_healing() => self.lose_log_tail(loss),
            _ => {}
        }
    }

    /// Clears all disk faults of a node.
    pub fn heal_disk(&mut self, node: usize) {
        self.nodes[node].disk_slowdown = 1;
        self.nodes[node].disk.set_faults(Faults::default());
        self.nodes[node].disk.set_capacity(u64::MAX);
    }

    /// Calls `f` on the node's state machine, then handles the resulting outputs.
    pub fn with(&mut self, node: usize, f: impl FnOnce(&mut Machine, Now)) {
        let now = self.nodes[node].now(self.time);
        if let Some(machine) = self.nodes[node].machine.as_mut() {
            f(machine, now);
            self.drain_outputs(node);
        }
    }

    /// Handles all pending outputs of the node's state machine and schedules its next timer.
    pub fn drain_outputs(&mut self, node: usize) {
        // The simulated disk has just hit an injected crash, and the node is about to be killed. Ignore the node's
        // outputs, because they may be based on reads that failed.
        if self.nodes[node].disk.has_crashed() {
            return;
        }
        loop {
            match self.nodes[node].machine.as_mut() {
                Some(Machine::NameServer(current)) => match current.poll_output() {
                    Some(output) => self.handle_output(node, output),
                    None => break,
                },
                Some(Machine::Client(current)) => {
                    if let Some(event) = current.poll_event() {
                        self.on_client_event(node, event);
                    } else if let Some(output) = current.poll_output() {
                        self.handle_output(node, output);
                    } else {
                        break;
                    }
                }
                Some(Machine::PopConsumer(_)) => {
                    if !self.poll_pop_consumer(node) {
                        break;
                    }
                }
                Some(Machine::LightClient(_)) => {
                    if !(light::IS_AVAILABLE && self.poll_light_client(node)) {
                        break;
                    }
                }
                Some(Machine::Bridge(_)) => {
                    if !self.poll_bridge(node) {
                        break;
                    }
                }
                Some(Machine::Broker(current, _)) => match current.poll_output() {
                    Some(Output::Store(request)) => self.submit_store_request(node, request),
                    Some(output) => self.handle_output(node, output),
                    None => break,
                },
                None => return,
            }
        }
        if self.nodes[node].stopping.is_some() && self.nodes[node].machine.as_ref().is_some_and(Machine::is_stopped) {
            return self.on_stopped(node);
        }
        let current = &mut self.nodes[node];
        let deadline = current.machine.as_ref().and_then(Machine::deadline);
        if let Some(at) =
            deadline.map(|at| (at.0.div_ceil(TIMER_TICK_US) * TIMER_TICK_US + current.started_at).max(self.time + 1))
            && at < current.timer_at
        {
            current.timer_at = at;
            let incarnation = current.incarnation;
            self.push(at, Event::Timer { node, incarnation });
        }
    }

    pub fn handle_output<L: AsRef<[u8]>>(&mut self, node: usize, output: Output<L>) {
        match output {
            #[cfg(not(target_arch = "wasm32"))]
            Output::Reply { call, reply } if call.conn == OPERATOR && call.opaque < 0 => {
                self.on_command_response(call.opaque, &reply);
            }
            Output::Reply { call, reply } if call.conn == OPERATOR && call.opaque >= FIRST_RETENTION_REQUEST => {
                if !matches!(reply, Reply::Refused(_)) {
                    self.oracle.on_retention_acked(self.logical_broker(node).unwrap_or(node), call.opaque);
                }
            }
            Output::Reply { call, reply } => {
                if self.has_catalog_changes() && call.conn == OPERATOR && call.opaque >= FIRST_CHANGE {
                    return self.on_change_response(call.opaque, &reply);
                }
                if call.conn == OPERATOR {
                    return self.on_remove_response(call.opaque as usize, &reply);
                }
                if let Reply::Combined(combined) = &reply {
                    self.check_combined_reply::<L>(node, &call, combined);
                    return self.reply(&call, &reply);
                }
                self.observe_reply(node, &call, &reply);
                if call.conn == APPLICATION {
                    return self.on_application_response(call.opaque, &reply);
                }
                self.check_replicated(node, &reply);
                if light::IS_AVAILABLE && !self.has_edges() {
                    self.check_light_reply(node, &call, &reply);
                }
                self.reply(&call, &reply);
            }
            Output::SendFrame { conn, frame } => self.write(conn, Some(frame)),
            Output::Dial { link, address } => self.dial(node, link, &address, false),
            Output::DialReplication { link, address } => self.dial(node, link, &address, true),
            Output::Reopen(resync) => {
                self.log(|| format!("node {node} resyncs its log: {resync:?}"));
                self.cover("replica log diverged");
                self.coverage.hit_if(self.plan.cluster.members > 0, "Raft node resynced its log");
                if let (Resync::TruncateAfter(_), Role::Slave { of }) = (resync, self.nodes[node].role)
                    && !self.oracle.may_have_lost_tail(of)
                    && !self.has_edges()
                {
                    self.record_violation(
                        "ORD-3",
                        format!("slave {node} truncates its log, but master {of} lost no data"),
                    );
                }
                self.restart_with_resync(node, resync);
            }
            Output::Close { conn } => self.close(conn),
            Output::Event(event) => self.on_server_event(node, &event),
            Output::Store(_) => unreachable!("only brokers have disks"),
        }
    }

    /// Passes a decoded frame to the node's state machine. Returns `false` if the state machine applies backpressure.
    pub fn handle_incoming(&mut self, node: usize, conn: ConnId, incoming: Incoming<'_>) -> bool {
        let now = self.nodes[node].now(self.time);
        match incoming {
            Incoming::Request(call, request) => {
                let mut body = Vec::new();
                let request = self.imitate_apache_producer(node, request, &mut body);
                if let Request::Producer(ProducerRequest::Combined { sends }) = request {
                    self.observe_combined_request(node, &call, sends.0);
                }
                if self.has_catalog_changes() && matches!(request, Request::Route { .. }) {
                    self.observe_route_request(node);
                }
                if self.has_edges() {
                    self.check_commit(node, &request);
                } else if light::IS_AVAILABLE {
                    self.observe_light_request(node, &call, &request);
                }
                let broker = self.logical_broker(node).filter(|_| !self.has_edges());
                let tracked = broker.and_then(|_| self.oracle.classify_request(&request));
                let observed = broker.and_then(|_| ObservedRequest::of(&request));
                let accepted =
                    self.nodes[node].machine.as_mut().is_none_or(|machine| machine.request(now, call, request));
                if accepted && let Some(tracked) = tracked {
                    let result = self.oracle.on_request(self.time, broker.unwrap_or(node), &call, tracked);
                    self.record_check(result);
                }
                if accepted && let Some(observed) = observed {
                    self.oracle.on_observed_request(self.time, broker.unwrap_or(node), &call, observed);
                }
                accepted
            }
            Incoming::Response(id, response) => {
                if let Some(machine) = self.nodes[node].machine.as_mut() {
                    machine.response(now, conn, id, &response);
                }
                true
            }
            Incoming::Replication(frame) => {
                self.nodes[node].machine.as_mut().is_none_or(|machine| machine.replication(now, conn, frame))
            }
            Incoming::Refused(..) => true,
        }
    }

    /// Passes a response to the checks of the cluster's kind.
    pub fn observe_reply<L>(&mut self, node: usize, call: &Call, reply: &Reply<L>) {
        if self.has_edges() {
            self.observe_edge_reply(node, call, reply);
        } else {
            self.check_reply(node, call, reply);
        }
    }

    /// Records the violation if an oracle check failed.
    pub fn record_check(&mut self, result: Result<(), (&'static str, String)>) {
        if let Err((id, description)) = result {
            self.record_violation(id, description);
        }
    }
}
