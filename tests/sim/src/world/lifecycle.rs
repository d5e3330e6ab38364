//! Node lifecycle: kills, power failures, graceful shutdowns, disk loss and restarts, and the checks on replicas and
//! recovered stores.

use std::collections::BTreeMap;
use std::path::Path;

use skylark_broker::Broker;
use skylark_core::ids::LogPos;
use skylark_core::output::{Resync, ServerEvent};
use skylark_core::time::Now;
use skylark_core::wire::body::OffsetTable;
use skylark_core::wire::body::losses::LossCause;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::{Positions, Reply};
use skylark_core::wire::request::Request;
use skylark_file_store::resync;
use skylark_namesrv::{NameServer, NamesrvConfig};
use skylark_store::{Capacity, Store};

use super::{Event, World};
use crate::disk::SimFs;
use crate::edge::EdgeNode;
use crate::light;
use crate::node::{self, Machine, Role, STORE};
use crate::workload::ScheduledAction;

/// The time from the end of an invisible time until a consumer has the message again, in microseconds.
const REVIVE_US: u64 = 5_000_000;

impl World {
    /// In a mixed group, a member without a lease can pop. The messages that it loses with its process or its connection stay
    /// invisible for as long as a recovery may take, and only then does the broker revive them.
    pub fn allow_for_lost_pops(&mut self, node: usize) {
        let cluster = &self.plan.cluster;
        // A client needs a few seconds to notice a connection that the last fault has broken.
        let is_caused_by_fault = self.time < cluster.seconds * 1_000_000 + REVIVE_US;
        if cluster.mixed == 2
            && is_caused_by_fault
            && self.nodes[node].role == (Role::Consumer { group: cluster.groups as usize })
        {
            self.stale_until = self.stale_until.max(self.time + REVIVE_US);
        }
    }

    /// Kills a node, with a power failure if `power` is set, and restarts it after `down` microseconds.
    pub fn kill(&mut self, node: usize, power: bool, down: u64) {
        self.nodes[node].flushed = self.max_flushed(node);
        self.observe_broker_exit(node);
        if self.trace.is_buffered()
            && let Some(status) = self.nodes[node].broker_status()
        {
            self.nodes[node].final_status = Some(status);
        }
        if self.nodes[node].machine.take().is_some() {
            self.trace.record_event(self.time, "down", node, power.into());
            self.drop_sockets(node, !power);
        }
        self.allow_for_lost_pops(node);
        let host = &mut self.nodes[node];
        host.incarnation += 1;
        host.timer_at = u64::MAX;
        host.stopping = None;
        host.powered_off = power;
        host.crash_cuts_power = false;
        host.resync = None;
        host.consumers.clear();
        if power {
            let seed = host.random.next();
            host.disk.power_loss(seed);
            host.has_lost_power = true;
            if let Role::Slave { of } = host.role {
                self.oracle.on_slave_power_loss(of);
            }
        } else {
            host.disk.kill();
        }
        self.oracle.on_node_down(node, power);
        let at = self.time + down;
        self.push(at, Event::Start(node));
    }

    pub(super) fn on_stopped(&mut self, node: usize) {
        let host = &mut self.nodes[node];
        let Some(at) = host.stopping.take() else { return };
        if let Some(Machine::Broker(_, store)) = &host.machine {
            let closed = store.close();
            self.coverage.hit(if closed.is_ok() { "broker shut down cleanly" } else { "clean shutdown failed" });
        }
        let resync = self.nodes[node].resync;
        self.kill(node, false, at.saturating_sub(self.time));
        self.nodes[node].resync = resync;
    }

    /// Stops a replica. Before it starts again, the simulator truncates or resets its log as `resync` specifies.
    pub(super) fn restart_with_resync(&mut self, node: usize, resync: Resync) {
        let host = &mut self.nodes[node];
        host.resync = Some(resync);
        host.stopping.get_or_insert(self.time);
        self.with(node, Machine::stop);
    }

    /// Erases the disk of a node.
    pub(super) fn wipe(&mut self, node: usize, down: u64) {
        match self.nodes[node].role {
            _ if self.is_leaving(node) || !self.can_lose_store(node) => {}
            Role::Member { of, .. } => self.wipe_member(of, node, down),
            Role::Server if self.plan.cluster.members > 0 => self.wipe_member(node, node, down),
            Role::Server if self.plan.cluster.slaves > 0 => self.replace_master(node, down),
            _ if self.is_edge_broker(node) || self.has_edges() && self.brokers().contains(&node) => {
                self.wipe_with_backup(node, down);
            }
            Role::Server if self.brokers().contains(&node) && !self.oracle.has_trimmed(node) => {
                self.on_store_lost(node);
                self.kill(node, false, down);
                self.nodes[node].disk = SimFs::new(self.nodes[node].random.next());
                self.oracle.on_disk_replaced(node, &OffsetTable::default());
                self.oracle.on_lock_file_lost(node);
            }
            _ => {}
        }
    }

    pub fn members(&self, of: usize) -> Vec<usize> {
        (0..self.plan.cluster.members).map(|id| node::member(&self.plan.cluster, of, id)).collect()
    }

    /// Simulates a master losing its disk and the operator promoting the slave. Unreplicated messages are lost.
    fn replace_master(&mut self, node: usize, down: u64) {
        let slave = node::member(&self.plan.cluster, node, 1);
        let host = &self.nodes[slave];
        let is_replicating = host.machine.is_some() && host.started_at + 10_000_000 < self.time;
        if !is_replicating
            || self.oracle.was_corrupted(node)
            || node::topics(&host.disk, self.plan.cluster.topics).len() < self.plan.cluster.topics as usize
        {
            return;
        }
        self.cover("slave promoted to master");
        self.on_store_lost(node);
        self.kill(node, false, down);
        self.kill(slave, false, down);
        let segments = node::log_segments(&self.nodes[slave].disk);
        let start = segments.keys().find_map(|name| name.parse().ok()).unwrap_or(0);
        self.observe_expiry(node, start, &[]);
        let empty_disk = SimFs::new(self.nodes[slave].random.next());
        self.nodes[node].disk = std::mem::replace(&mut self.nodes[slave].disk, empty_disk);
        self.nodes[node].disk.crash_at(None);
        self.heal_disk(node);
        self.oracle.on_disk_replaced(node, &node::offset_table(&self.nodes[node].disk));
        self.oracle.on_promotion(node, slave);
        self.forget_unsaved_retentions(node);
        self.oracle.on_log_replaced(node, &segments);
        self.oracle.on_trimmed(node, start);
        self.observe_log_start(node, start);
    }

    /// Corrupts one flushed log byte on a random node of a Raft group.
    ///
    /// Does nothing unless every peer has an intact copy of the affected segment and no peer has ever been corrupted.
    /// The node needs such a copy if it later loses its ConsumeQueue files. It then truncates its log at the corrupt
    /// byte and fetches the rest from a peer, so one peer must also have the rest.
    pub(super) fn corrupt_member(&mut self, of: usize, down: u64) {
        let members = self.members(of);
        let random = self.nodes[of].random.next();
        let node = members[(random % members.len() as u64) as usize];
        let random = random >> 8;
        let segment = self.plan.cluster.segment << 10;
        let flushed = self.nodes[node].trailer_offsets.1;
        let own = node::log_segments(&self.nodes[node].disk);
        let at = random % flushed.max(1);
        let name = format!("{:020}", at - at % segment);
        let Some(bytes) = own.get(&name).filter(|bytes| bytes.len() as u64 > at % segment) else { return };
        let is_intact = |other: &usize| {
            let is_corrupt = self.nodes[*other].corrupted;
            let theirs = node::log_segments(&self.nodes[*other].disk);
            !is_corrupt && theirs.get(&name).is_some_and(|theirs| theirs.starts_with(bytes))
        };
        if members.iter().filter(|other| **other != node).all(is_intact) && self.has_complete_peer(of, node) {
            self.kill(node, false, down);
            let path = format!("{STORE}/commitlog/{name}");
            if self.nodes[node].disk.corrupt(&path, at % segment, |byte| byte ^ 0x10) {
                self.cover("Raft node's log corrupted");
                self.nodes[node].corrupted = true;
                self.oracle.on_raft_corrupted(node, at);
            }
        }
    }

    /// Replaces a Raft node's disk with an empty disk. Does nothing unless a peer has all of the node's data, because
    /// even a correct implementation could otherwise lose committed data.
    fn wipe_member(&mut self, of: usize, node: usize, down: u64) {
        if self.has_complete_peer(of, node) {
            self.cover("Raft node lost its disk");
            self.kill(node, false, down);
            self.nodes[node].disk = SimFs::new(self.nodes[node].random.next());
        }
    }

    /// Returns whether another node of Raft group `of` has all the data of `node`. A peer that is being removed does
    /// not count, because it may no longer be in the group. Neither does the last node with data while it has unflushed
    /// entries: the others must wait for those, and a crash could lose them.
    pub(super) fn has_complete_peer(&self, of: usize, node: usize) -> bool {
        let has_all = |other: &usize| {
            let own = node::log_segments(&self.nodes[node].disk);
            let theirs = node::log_segments(&self.nodes[*other].disk);
            let has = |(name, bytes): (&String, &Vec<u8>)| {
                theirs.get(name).is_some_and(|candidate| candidate.starts_with(bytes))
            };
            let stays = *other != node && !self.nodes[*other].removing;
            let peer = &self.nodes[*other];
            let is_last = self
                .members(of)
                .iter()
                .all(|it| [node, *other].contains(it) || !node::has_tables(&self.nodes[*it].disk));
            let is_flushed = peer.broker_status().is_none_or(|status| status.log.end <= status.log.flushed);
            stays && !own.is_empty() && own.iter().all(has) && node::has_tables(&peer.disk) && (is_flushed || !is_last)
        };
        self.members(of).iter().any(has_all)
    }

    /// Returns whether every other node in the Raft group of `node` has synchronized its metadata and is not being
    /// removed.
    pub(super) fn peers_participate(&self, node: usize) -> bool {
        let Role::Member { of, .. } = self.nodes[node].role else { return false };
        let participates = |other: &usize| !self.nodes[*other].removing && node::has_tables(&self.nodes[*other].disk);
        self.members(of).iter().all(|other| *other == node || participates(other))
    }

    /// Simulates an operator who removes `node` from its Raft group, retrying every 5 s until the request succeeds.
    pub(super) fn remove_member(&mut self, node: usize) {
        let Role::Member { of, id } = self.nodes[node].role else { return };
        self.nodes[node].removing = true;
        self.push(self.time + 5_000_000, Event::Remove(node));
        let leader = self.members(of).into_iter().find(|member| self.oracle.is_leader(*member));
        let Some(leader) = leader.filter(|leader| *leader != node) else { return };
        self.operate(leader, node as i32, Request::RemoveMember { member: &format!("n{id}") });
    }

    /// Handles the response to a request to remove `node` from its Raft group. On success, restarts the node with an
    /// empty disk, so that it rejoins.
    pub(super) fn on_remove_response<L>(&mut self, node: usize, reply: &Reply<L>) {
        let is_removed = match reply {
            Reply::Refused(refusal) => refusal.remark.contains("has no member"),
            _ => true,
        };
        if is_removed && std::mem::take(&mut self.nodes[node].removing) {
            self.cover("Raft node removed");
            self.kill(node, false, 1_000_000);
            self.nodes[node].disk = SimFs::new(self.nodes[node].random.next());
        }
    }

    /// Returns the highest log offset that a node has ever flushed.
    fn max_flushed(&self, node: usize) -> u64 {
        let current = match &self.nodes[node].machine {
            Some(Machine::Broker(broker, _)) => broker.status().flushed.0,
            _ => 0,
        };
        self.nodes[node].flushed.max(current)
    }

    /// Checks that a majority of the Raft group has flushed a message that the leader acked.
    fn check_majority(&mut self, node: usize, at: LogPos) {
        let Some(of) = self.logical_broker(node) else { return };
        let members = self.members(of);
        let flushed_count = members.iter().filter(|member| self.max_flushed(**member) > at.0).count();
        if 2 * flushed_count <= members.len() {
            self.record_violation(
                "DUR-3",
                format!("node {node} acked a message at {at:?} that only {flushed_count} of the Raft nodes {members:?} have flushed"),
            );
        }
    }

    /// Checks that an acked message is on the required replicas: a majority of the Raft group, or the slave of a sync
    /// master. Skips a slave that started in the last 10 s, because it may have lost the tail of its log in the
    /// restart.
    pub(super) fn check_replicated<L>(&mut self, node: usize, reply: &Reply<L>) {
        let Reply::Sent(sent) = reply else { return };
        let newest = match &sent.positions {
            Positions::One(at) => Some(*at),
            Positions::Many(many) => many.last().copied(),
        };
        if let Some(at) = newest.filter(|_| self.plan.cluster.members > 0 && sent.code == Code::SUCCESS) {
            return self.check_majority(node, at);
        }
        let cluster = &self.plan.cluster;
        let host = &self.nodes[node];
        let waits_for_slave = cluster.in_sync > 1 || host.in_sync_incarnation == Some(host.incarnation);
        if !waits_for_slave || sent.code != Code::SUCCESS || self.nodes[node].role != Role::Server {
            return;
        }
        let slave = node::member(cluster, node, 1);
        let Some(Machine::Broker(broker, _)) = &self.nodes[slave].machine else { return };
        let end = broker.status().end;
        let is_stable = self.nodes[slave].started_at + 10_000_000 < self.time;
        if let Some(at) = newest.filter(|_| is_stable) {
            self.oracle.on_replicated(node, at.0);
        }
        if is_stable && newest.is_some_and(|at| at >= end) {
            self.record_violation(
                "DUR-3",
                format!("master {node} acked a message at {newest:?}, but its slave's log ends at {end:?}"),
            );
        }
    }

    /// Returns a replica whose log differs from its master's, and a description of the difference. Compares the log
    /// ends and the segments that both have.
    pub(super) fn diverged_log(&self) -> Option<(usize, String)> {
        self.replica_nodes().find_map(|slave| {
            let (Role::Slave { of } | Role::Member { of, .. }) = self.nodes[slave].role else { return None };
            let mut replicas = [of, slave].into_iter().chain(self.members(of));
            if self.oracle.was_corrupted(of) || replicas.any(|node| self.nodes[node].corrupted) {
                // The logs may legitimately differ: replication stops at a corrupt record unless another replica has an
                // intact copy.
                return None;
            }
            let [theirs, own] = [of, slave].map(|node| node::log_segments(&self.nodes[node].disk));
            let last =
                |log: &BTreeMap<String, Vec<u8>>| log.last_key_value().map(|(name, bytes)| (name.clone(), bytes.len()));
            if last(&theirs) != last(&own) {
                return Some((
                    slave,
                    format!("it ends at {:?}, but the master's ends at {:?}", last(&own), last(&theirs)),
                ));
            }
            let differs =
                |(name, bytes): &(&String, &Vec<u8>)| theirs.get(*name).is_some_and(|theirs| theirs != *bytes);
            own.iter().find(differs).map(|(name, _)| (slave, format!("segment {name} does not match")))
        })
    }

    /// Returns a replica whose stored topics or consumer offsets differ from its master's, and a description of the
    /// difference.
    pub(super) fn diverged_tables(&self) -> Option<(usize, String)> {
        self.brokers().find_map(|of| {
            let all: Vec<usize> =
                (0..=self.plan.cluster.extra_replicas()).map(|id| node::member(&self.plan.cluster, of, id)).collect();
            let leader = all.iter().copied().find(|member| self.oracle.is_leader(*member));
            let master = leader.unwrap_or(of);
            if self.oracle.was_corrupted(of) || all.iter().any(|node| self.nodes[*node].corrupted) {
                return None;
            }
            let mut slaves = all.into_iter().filter(|node| *node != master);
            slaves.find_map(|slave| Some((slave, self.table_difference(master, slave)?)))
        })
    }

    /// Describes how a replica's tables differ from its master's, if they do.
    fn table_difference(&self, master: usize, slave: usize) -> Option<String> {
        let [theirs, own] = [master, slave].map(|node| &self.nodes[node].disk);
        let topics = node::topics(theirs, self.plan.cluster.topics);
        let replica_topics = node::topics(own, self.plan.cluster.topics);
        if let Some(topic) = topics.into_iter().find(|topic| !replica_topics.contains(topic)) {
            return Some(format!("lacks topic {topic}"));
        }
        let offsets = |disk| node::group_offsets(disk, self.plan.cluster.groups);
        let theirs = offsets(theirs);
        let own = offsets(own);
        (theirs != own).then(|| format!("has consumer offsets {own:?}, but its master has {theirs:?}"))
    }

    /// Handles an event that a server reports.
    pub(super) fn on_server_event(&mut self, node: usize, event: &ServerEvent) {
        self.log(|| format!("node {node}: {event:?}"));
        match event {
            ServerEvent::StoreFailed { .. } => {
                self.cover("store failed");
                self.oracle.on_store_failed(self.time, node);
                // An operator notices the failure and restarts the process.
                let time = self.time;
                let incarnation = self.nodes[node].incarnation;
                let at = time + self.nodes[node].random.between(100_000, 10_000_000);
                self.push(at, Event::Work { node, incarnation, action: ScheduledAction::Restart });
            }
            ServerEvent::Trimmed { start: log_start, .. } => {
                self.cover("retention deleted segments");
                self.oracle.on_trimmed(self.logical_broker(node).unwrap_or(node), log_start.0);
            }
            ServerEvent::MessagesLost(loss) => {
                self.cover("loss reported");
                let broker =
                    if let Role::Slave { of } | Role::Member { of, .. } = self.nodes[node].role { of } else { node };
                if loss.is_history.is_some() && !self.has_edges() {
                    let result = self.oracle.on_history_lost(broker, loss);
                    self.record_check(result);
                } else if loss.cause == LossCause::Promotion.name() && loss.messages == 0 {
                    // This report names no messages, so it excuses no loss.
                } else if loss.cause != LossCause::Store.name() {
                    self.oracle.on_loss_reported(broker, node, loss);
                    if !self.has_edges() {
                        let result = self.oracle.check_loss_was_asked_for(broker, loss);
                        self.record_check(result);
                    }
                } else if self.plan.cluster.members > 1 && !self.is_edge_broker(node) {
                    self.record_violation("CAT-6", format!("node {node} of an intact Raft group {loss}"));
                } else {
                    self.cover("lost store reported");
                }
            }
            ServerEvent::SemiSyncChanged { is_in_sync } => {
                self.nodes[node].in_sync_incarnation = is_in_sync.then_some(self.nodes[node].incarnation);
                if !is_in_sync && self.oracle.is_fault_free() && self.plan.cluster.bandwidth == 0 {
                    self.record_violation("DUR-3", format!("master {node} left its slave behind in a fault-free run"));
                }
            }
            ServerEvent::StoreRefused { reason } => self.record_violation("CAT-6", reason.clone()),
            ServerEvent::CatalogOwner { id, epoch, .. } => {
                self.cover("broker learned the catalog's owner");
                self.on_cluster_id(node, id, *epoch);
            }
            ServerEvent::DiskFull { .. } => self.cover("disk usage blocked sends"),
            // The slave cannot resume replication on its own. Simulate an operator who resets its log, so that it
            // replicates the master's log from the start.
            ServerEvent::ReplicationFailed { needs_operator: true, .. } => {
                self.restart_with_resync(node, Resync::ResetTo(LogPos(0)));
            }
            ServerEvent::Repaired { .. } => self.cover("corrupt record repaired"),
            ServerEvent::SlaveJoined { slave, .. } => {
                self.cover("slave started replicating");
                self.oracle.on_slave_joined(self.time, node);
                if light::IS_AVAILABLE
                    && let Some(slave) = node::from_address(slave)
                {
                    self.oracle.on_light_slave_joined(node, slave);
                }
            }
            ServerEvent::BrokerDown { address, .. } => {
                let broker = node::from_address(address).unwrap_or(usize::MAX);
                self.trace.record_event(self.time, "forgot", node, broker as u64);
                self.cover("NameServer removed a broker");
            }
            ServerEvent::BecameLeader { term } => {
                self.trace.record_event(self.time, "leads", node, *term);
                self.coverage.hit_if(self.time > 30_000_000, "Raft group elected a new leader");
                let group = self.logical_broker(node).unwrap_or(node);
                // The new leader's clock may be behind that of the previous leader.
                self.oracle.on_clock_set_back(self.time, group);
                let result = self.oracle.on_became_leader(self.time, group, node, *term);
                self.record_check(result);
            }
            ServerEvent::BecameFollower { term } => {
                self.trace.record_event(self.time, "follows", node, *term);
                self.oracle.on_became_follower(node);
            }
            // This error is expected while the only peer with an intact copy of a corrupt record is down.
            ServerEvent::RaftError { reason } if reason.contains("no reachable peer") => {}
            // A removed node stays in `dLegerPeers`, so an empty node without a leader waits for it while it is cut off.
            ServerEvent::RaftError { reason } if reason.contains("which is not a member; list only") => {}
            // A node can learn of its removal before the operator gets the response.
            ServerEvent::RaftError { reason } if self.nodes[node].removing && reason.contains("was removed") => {}
            ServerEvent::RaftError { reason } if self.plan.cluster.members > 0 && !reason.contains("store failed") => {
                self.record_violation("ORD-3", format!("Raft node {node} reported an error: {reason}"));
            }
            ServerEvent::RaftLogIncomplete { .. } => self.cover("Raft node detected a lost log tail"),
            ServerEvent::RegisterFailed { .. } => self.cover("broker registration failed"),
            _ => {}
        }
    }

    /// Formats the state of all Raft nodes for the trace.
    pub(super) fn raft_summary(&self) -> String {
        let lines = self.nodes.iter().enumerate().filter_map(|(at, node)| match &node.machine {
            Some(Machine::Broker(broker, _)) => {
                broker.raft_debug_state().map(|replica| format!("\n  node {at}: {replica:?}"))
            }
            _ => None,
        });
        lines.collect()
    }

    /// Starts a node, unless it is already running.
    pub fn start(&mut self, node: usize) {
        let is_absent = self.nodes[node].is_retired && (!self.is_healing() || self.has_edges());
        if self.nodes[node].machine.is_some() || is_absent || self.violation.is_some() {
            return;
        }
        let seed = self.nodes[node].random.next();
        let host = &mut self.nodes[node];
        host.started_at = self.time;
        host.powered_off = false;
        host.trailer_offsets = (0, 0);
        let now = host.now(self.time);
        let incarnation = host.incarnation;
        let role = host.role;
        if node < self.plan.cluster.namesrvs as usize || matches!(role, Role::Edge { part: EdgeNode::NameServer, .. }) {
            let mut config = NamesrvConfig::default();
            config.auth.inner = self.inner_credentials();
            self.nodes[node].machine = Some(Machine::NameServer(Box::new(NameServer::new(config, now))));
        } else if let Role::Edge { edge, part: EdgeNode::Bridge } = role {
            if !self.start_bridge(node, edge, seed, now) {
                return;
            }
        } else if let Role::Server | Role::Slave { .. } | Role::Member { .. } | Role::Edge { .. } = role {
            return self.start_broker(node, seed, now);
        } else if let Role::PopConsumer { group } = role {
            self.start_pop_consumer(node, group, now);
        } else if light::IS_AVAILABLE && role == Role::LightClient {
            self.start_light_client(node, now);
        } else {
            let client = node::client(&self.plan.cluster, self.namesrvs_of(node), node, incarnation, seed, now);
            self.nodes[node].machine = Some(Machine::Client(Box::new(client)));
            self.on_client_started(node);
        }
        self.trace.record_event(self.time, "up", node, incarnation);
        self.log(|| format!("node {node} started, incarnation {incarnation}"));
        self.drain_outputs(node);
    }

    fn start_broker(&mut self, node: usize, seed: u64, now: Now) {
        let disk = self.nodes[node].disk.clone();
        let pending_resync = self.nodes[node].resync.take();
        if let Some(resync) = pending_resync {
            // Truncate or reset the log, as the broker requested. If a fault interrupts this, the broker finds the
            // divergence when it next compares its log with the master's, and asks again.
            let changed = resync::apply(&disk, Path::new(STORE), resync);
            self.coverage.hit_if(matches!(changed, Ok(Some(_))), "diverged segments quarantined");
        }
        match node::open(&self.plan.cluster, self.nodes[node].role, &disk) {
            Ok((store, tables)) => {
                self.trace.record_event(self.time, "up", node, self.nodes[node].incarnation);
                let report = &store.recovered.report;
                self.log(|| format!("node {node} opened its store at {:?}: {report:?}", store.recovered.end));
                let host = &mut self.nodes[node];
                host.has_lost_power = false;
                if report.has_lost_tail && !host.has_lost_log && !host.corrupted {
                    self.record_violation("STO-3", format!("node {node} mistakes a crash for a loss of flushed data"));
                }
                self.coverage.hit_if(report.torn, "torn tail truncated");
                self.coverage.hit_if(!report.corrupt.is_empty(), "corruption reported");
                self.coverage.hit_if(report.rebuilt, "queues rebuilt");
                self.coverage
                    .hit_if(!report.clean && !report.rebuilt && report.messages > 0, "log tail replayed in recovery");
                self.coverage.hit_if(report.clean && store.recovered.end.0 > 0, "store opened after clean shutdown");
                self.coverage.hit_if(!store.recovered.stale.is_empty(), "stale ConsumeQueue entries cleared");
                self.coverage.hit_if(store.recovered.end.0 > store.recovered.segment, "log has multiple segments");
                self.coverage.hit_if(
                    store.log.capacity(store.recovered.end.plus(1)) != Capacity::Ready,
                    "store opened on a full disk",
                );
                // Tell the oracle where the log now starts. The broker may have deleted segments and died before it
                // reported the deletion.
                if pending_resync.is_none() && self.plan.cluster.members > 0 {
                    let logical_broker = self.logical_broker(node).unwrap_or(node);
                    self.oracle.on_trimmed(logical_broker, store.recovered.first.0);
                }
                let role = self.nodes[node].role;
                if self.has_edges() {
                    self.observe_recovery(node);
                } else if role == Role::Server && self.plan.cluster.members == 0 {
                    let before = self.oracle.losses;
                    let result = self.oracle.check_recovery(self.time, node, &store.recovered);
                    let lost = self.oracle.losses - before;
                    if lost > 0 {
                        self.trace.record_event(self.time, "lost", node, lost);
                    }
                    self.record_check(result);
                }
                self.coverage.hit_if(self.plan.cluster.wildcard == 1, "broker bound to the wildcard address");
                let mut config = node::broker_config(&self.plan.cluster, node, role, self.address(node));
                if self.plan.has_light_queues() {
                    light::configure(&mut config);
                }
                if self.has_edges() {
                    self.configure_for_edges(node, &mut config);
                }
                if self.has_catalog_changes() {
                    self.configure_catalog(node, &mut config);
                } else if self.plan.cluster.catalog == 1 {
                    config.follows_catalog = true;
                    config.creates_catalog =
                        self.has_preferred_owner() && self.logical_broker(node) == Some(self.brokers().start);
                }
                let broker = Broker::new(config, store.log, store.recovered, tables, seed, now);
                self.nodes[node].machine = Some(Machine::Broker(Box::new(broker), store.backend));
                self.drain_outputs(node);
            }
            Err(reason) if disk.has_crashed() => {
                self.cover("killed during recovery");
                self.log(|| format!("node {node}: {reason}"));
                let power = self.nodes[node].crash_cuts_power;
                self.kill(node, power, 1_000_000);
            }
            Err(reason) => {
                self.log(|| format!("node {node} cannot open its store: {reason}"));
                // The open may have failed during a flush, and a failed flush can lose unflushed data. Tell the oracle
                // to allow for that loss.
                self.oracle.on_store_failed(self.time, node);
                if disk.injected_faults().is_empty() && !self.is_healing() {
                    self.cover("store failed to open");
                }
                // Events at the very end of the plan still run before the disks are healed.
                if self.time > self.plan.cluster.seconds * 1_000_000 {
                    return self.record_violation("STO-6", format!("broker {node} cannot open its store: {reason}"));
                }
                self.kill(node, false, 2_000_000);
            }
        }
    }
}
