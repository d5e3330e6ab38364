//! The operator who renames, shrinks or moves the center, as docs/operate/bridge.md#changing-the-center describes.
//!
//! The cluster that a center moves to is its *successor*. It has the three nodes of an edge, and its bridge copies the
//! center's topics. Faults continue during a change, so the operator checks its earlier steps every second and repeats
//! those that a fault has undone.

use std::collections::BTreeSet;

use skylark_core::catalog::is_retirement;
use skylark_core::ids::RequestId;
use skylark_core::wire::body::catalog::Kind;
use skylark_core::wire::body::placement::{REPLACED_BROKERS, format_replaced, merge_replaced};
use skylark_core::wire::request::{Body, CatalogRequest, Namesrv, Request};
use skylark_core::wire::sign;
use skylark_core::wire::types::TopicConfig;

use super::history::{BrokerHistory, Expiry};
use super::oracle::{Comparison, is_dead_letter};
use super::topology::{self, EdgeNode, edge_node};
use crate::node::{self, EPOCH, Machine};
use crate::world::{Event, World};

const SECOND: u64 = 1_000_000;
/// The time within which a broker delivers its delayed messages and saves its topics, in microseconds.
const SETTLE_TIME: u64 = 8 * SECOND;
const READ_ONLY: i32 = 4;
const READ_WRITE: i32 = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// Retires `broker` once its topics have been read-only for `wait` microseconds.
    Shrink { broker: usize, wait: u64 },
    /// Moves the center to its successor, which takes over the NameServers' addresses if `keeps_address` is set.
    Move { keeps_address: bool },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// The topics are read-only on the brokers that leave.
    ReadOnly,
    /// The successor copies the topics, or the retiring broker stops.
    Draining,
    /// The remaining brokers record the replaced names.
    Recording,
    Done,
}

#[derive(Clone, Copy, Debug)]
pub struct CenterChange {
    pub goal: Goal,
    pub phase: Phase,
    /// The time since which the operator has found nothing to repeat, in microseconds.
    stable_since: u64,
    /// The stamp of the replaced names, in Unix ms.
    stamp: u64,
}

impl World {
    /// Restarts all replicas of `broker` under a new name after `down` microseconds.
    pub(super) fn rename_broker(&mut self, broker: usize, down: u64) {
        if self.brokers().contains(&broker) && !self.is_leaving(broker) {
            self.cover("center renamed");
            *self.edges.renames.entry(broker).or_default() += 1;
            self.replicas(broker).into_iter().for_each(|node| self.kill(node, false, down));
        }
    }

    /// Returns the names that `broker` has had. The last one is its current name.
    pub(super) fn names_of(&self, broker: usize) -> Vec<String> {
        let first = node::broker_name(broker);
        let count = self.edges.renames.get(&broker).copied().unwrap_or(0);
        (0..=count).map(|n| if n == 0 { first.clone() } else { format!("{first}-{n}") }).collect()
    }

    /// Starts a change, unless the center has had one or lacks the necessary brokers.
    pub(super) fn start_change(&mut self, goal: Goal) {
        let is_possible = match goal {
            Goal::Shrink { broker, .. } => self.brokers().contains(&broker) && self.brokers().len() > 1,
            Goal::Move { .. } => self.plan.cluster.successor > 0,
        };
        if is_possible && self.edges.change.is_none() {
            let stamp = EPOCH as u64 + self.time / 1000;
            self.edges.change = Some(CenterChange { goal, phase: Phase::ReadOnly, stable_since: self.time, stamp });
            self.continue_change();
        }
    }

    pub fn continue_change(&mut self) {
        let Some(mut change) = self.edges.change else { return };
        if !self.apply_topics(&change) {
            change.stable_since = self.time;
        }
        let stable = self.time - change.stable_since;
        let next = match (change.goal, change.phase) {
            (Goal::Shrink { broker, wait }, Phase::ReadOnly) if stable > wait => {
                self.discard_broker(broker);
                Phase::Draining
            }
            (Goal::Shrink { .. }, Phase::Draining) if self.has_unregistered() => Phase::Recording,
            (Goal::Shrink { broker, .. }, Phase::Recording) if stable > SECOND && self.has_unregistered() => {
                if self.retire_in_catalog(broker) {
                    self.forget_names(broker);
                    self.cover("center shrunk");
                    Phase::Done
                } else {
                    Phase::Recording
                }
            }
            (Goal::Move { .. }, Phase::ReadOnly) if stable > SETTLE_TIME => {
                self.brokers().for_each(|broker| self.forget_names(broker));
                self.push(self.time, Event::Start(self.successor(EdgeNode::Bridge)));
                Phase::Draining
            }
            (Goal::Move { .. }, Phase::Draining) if self.has_drained() => Phase::Recording,
            (Goal::Move { keeps_address }, Phase::Recording) if stable > SECOND && self.has_drained() => {
                self.cut_over(keeps_address);
                Phase::Done
            }
            (_, phase) => phase,
        };
        if next != change.phase {
            self.log(|| format!("the operator continues with {next:?}"));
            change.phase = next;
            change.stable_since = self.time;
        }
        self.edges.change = Some(change);
        if next != Phase::Done || !self.is_healing() {
            self.push(self.time + SECOND, Event::ChangeCenter);
        }
    }

    /// Gives every broker the topic settings of the current phase. Returns whether all brokers already had them.
    fn apply_topics(&mut self, change: &CenterChange) -> bool {
        let leaving = self.brokers().filter(|broker| self.is_leaving(*broker));
        let names: Vec<_> = leaving.flat_map(|broker| self.names_of(broker)).map(|name| (name, change.stamp)).collect();
        let replaced = (REPLACED_BROKERS.to_owned(), format_replaced(&names));
        let successor = matches!(change.goal, Goal::Move { .. }).then(|| self.successor(EdgeNode::Broker));
        let mut is_applied = true;
        for broker in self.brokers().chain(successor) {
            if self.nodes[broker].is_retired {
                continue;
            }
            let Some(node) = self.master_node(broker).filter(|node| self.nodes[*node].paused_until <= self.time) else {
                is_applied = false;
                continue;
            };
            let perm = if self.is_leaving(broker) { READ_ONLY } else { READ_WRITE };
            let attributes =
                Vec::from_iter((perm == READ_WRITE && change.phase >= Phase::Recording).then(|| replaced.clone()));
            for name in topology::center_topics(&self.plan.cluster) {
                let known = self.topic_on(node, &name);
                if known.is_some_and(|it| {
                    it.perm & READ_WRITE == perm && attributes.iter().all(|pair| it.attributes.contains(pair))
                }) {
                    continue;
                }
                // A successor gets the old queue counts, so it has to wait for the old broker's topic.
                let model = if Some(broker) == successor { self.master_node(self.brokers().start) } else { Some(node) };
                let model = known.or(model.and_then(|model| self.topic_on(model, &name)));
                is_applied = false;
                if model.is_some() || Some(broker) != successor {
                    let queues = model.map_or(self.plan.cluster.queues as i32, |it| it.write_queues);
                    let config =
                        TopicConfig { attributes: attributes.clone(), ..node::topic_config(name, queues, perm) };
                    self.operate(node, 0, Request::UpdateTopic { config });
                }
            }
        }
        is_applied
    }

    /// Does what `skylark retire` does for each name that a broker has given up.
    pub(super) fn retire_former_names(&mut self) {
        let former = self.brokers().flat_map(|broker| self.names_of(broker).into_iter().rev().skip(1));
        let former: Vec<_> = former.map(|name| (name, EPOCH as u64 + self.time / 1000)).collect();
        let masters: Vec<_> = self.brokers_at(0).into_iter().filter_map(|broker| self.master_node(broker)).collect();
        for topic in topology::center_topics(&self.plan.cluster) {
            for &node in &masters {
                let Some(config) = self.topic_on(node, &topic).cloned() else { continue };
                let mut names = Vec::new();
                merge_replaced(&mut names, &format_replaced(&former));
                for (_, value) in config.attributes.iter().filter(|(name, _)| name == REPLACED_BROKERS) {
                    merge_replaced(&mut names, value);
                }
                let attributes = vec![(REPLACED_BROKERS.into(), format_replaced(&names))];
                self.operate(node, 0, Request::UpdateTopic { config: TopicConfig { attributes, ..config } });
            }
        }
        self.brokers().for_each(|broker| self.forget_names(broker));
    }

    /// Takes the next step of retiring the names of `broker` in the catalog, as `skylark retire` does. Returns whether the
    /// catalog no longer lists them as members.
    fn retire_in_catalog(&mut self, broker: usize) -> bool {
        let remaining = self.brokers().find(|other| *other != broker).and_then(|other| self.master(other));
        let Some((node, master)) = remaining else { return false };
        let mut names = self.names_of(broker);
        names.retain(|name| master.catalog().get(Kind::Broker, name).is_some_and(|row| !is_retirement(row)));
        if !names.is_empty() {
            self.operate(node, 0, Request::Catalog(CatalogRequest::Assign { join: None }));
        }
        for name in &names {
            let request = Request::Namesrv(Namesrv::ForgetBroker { broker: name });
            let frame = sign::request(&request, RequestId(0), false, None);
            self.operate(node, 0, Request::Catalog(CatalogRequest::Change { frame: Body(&frame) }));
        }
        names.is_empty()
    }

    /// Makes the NameServers forget the names of `broker`. They refuse a name that is registered.
    fn forget_names(&mut self, broker: usize) {
        for name in self.names_of(broker) {
            for namesrv in self.center_namesrvs() {
                self.operate(namesrv, 0, Request::Namesrv(Namesrv::ForgetBroker { broker: &name }));
            }
        }
    }

    fn topic_on(&self, node: usize, topic: &str) -> Option<&TopicConfig> {
        let Some(Machine::Broker(broker, _)) = &self.nodes[node].machine else { return None };
        broker.topic_config(topic)
    }

    /// Returns whether every NameServer of the center is running, and lists only the remaining broker.
    fn has_unregistered(&self) -> bool {
        self.center_namesrvs().map(|node| &self.nodes[node]).all(|host| {
            matches!(&host.machine, Some(Machine::NameServer(it)) if it.broker_count() == 1)
                && host.paused_until <= self.time
        })
    }

    /// Returns whether the successor's bridge reports that it is done. That report must be true.
    fn has_drained(&mut self) -> bool {
        let mover = &self.nodes[self.successor(EdgeNode::Bridge)].machine;
        if !matches!(mover, Some(Machine::Bridge(bridge)) if bridge.is_caught_up()) {
            return false;
        }
        self.follow_logs();
        let mut comparison = Comparison::default();
        for hop in topology::hops(&self.plan.cluster, self.plan.cluster.edges as usize) {
            let result = self.compare_hop(&hop, &mut comparison);
            self.record_check(result);
        }
        comparison.missing.is_none()
    }

    /// Stops the old cluster permanently, and points the edges to the successor.
    fn cut_over(&mut self, keeps_address: bool) {
        self.cover("center moved");
        self.brokers().for_each(|broker| self.discard_broker(broker));
        for node in self.center_namesrvs().chain([self.successor(EdgeNode::Bridge)]) {
            self.discard(node);
        }
        // From now on, a migrated copy stands for its original.
        let copies = &self.history(self.successor(EdgeNode::Broker)).records;
        let moved: BTreeSet<_> = copies.iter().map(|it| (it.number, it.topic.clone(), it.via.clone())).collect();
        let refused: BTreeSet<_> = copies.iter().filter(|it| is_dead_letter(&it.topic)).map(|it| it.number).collect();
        for broker in self.brokers() {
            let BrokerHistory { records, lost, .. } = self.history(broker);
            let originals: Vec<_> =
                records.extract_if(.., |it| moved.contains(&(it.number, it.topic.clone(), it.via.clone()))).collect();
            let dead: Vec<_> = records.extract_if(.., |it| refused.contains(&it.number)).collect();
            lost.extend_from_slice(&dead);
            self.edges.topics_with_gaps.extend(dead.into_iter().map(|it| it.topic));
            for record in originals {
                self.edges.originals.entry(record.number).or_default().push((broker, record));
            }
        }
        for edge in (0..self.plan.cluster.edges as usize).filter(|_| !keeps_address) {
            let bridge = edge_node(&self.plan.cluster, edge, EdgeNode::Bridge);
            let down = self.nodes[bridge].random.below(10 * SECOND);
            self.kill(bridge, false, down);
        }
    }

    /// Stops all replicas of `broker` permanently. Like retention, this removes the messages that no edge has read.
    fn discard_broker(&mut self, broker: usize) {
        self.replicas(broker).into_iter().for_each(|node| self.discard(node));
        for record in &mut self.history(broker).records {
            record.expiry.get_or_insert(Expiry::WithoutHold);
        }
        self.follow_logs();
        for edge in 0..self.plan.cluster.edges as usize {
            let mappings = topology::hops(&self.plan.cluster, edge).iter().filter(|hop| !hop.is_outbound).count();
            let history = self.history(edge_node(&self.plan.cluster, edge, EdgeNode::Broker));
            history.predates_retirement = history.source_lists.len() >= mappings;
        }
    }

    fn discard(&mut self, node: usize) {
        self.nodes[node].is_retired = true;
        self.kill(node, false, 0);
    }

    /// Returns whether the operator is removing `broker` from the center, or has done so.
    pub fn is_leaving(&self, broker: usize) -> bool {
        self.edges.change.is_some_and(|change| match change.goal {
            Goal::Shrink { broker: leaving, .. } => leaving == broker,
            Goal::Move { .. } => self.brokers().contains(&broker),
        })
    }

    /// Returns the goal of a move that is complete.
    pub(super) fn completed_move(&self) -> Option<Goal> {
        let change = self.edges.change.filter(|change| change.phase == Phase::Done)?;
        matches!(change.goal, Goal::Move { .. }).then_some(change.goal)
    }

    /// Returns `broker`, or the one that takes its messages now that it is gone.
    pub(super) fn current_broker(&self, broker: usize) -> usize {
        let mut candidates = [broker].into_iter().chain(self.brokers_at(0));
        candidates.find(|it| !self.nodes[*it].is_retired).unwrap_or(broker)
    }

    pub(super) fn successor(&self, part: EdgeNode) -> usize {
        edge_node(&self.plan.cluster, self.plan.cluster.edges as usize, part)
    }

    pub(super) fn center_namesrvs(&self) -> std::ops::Range<usize> {
        0..self.plan.cluster.namesrvs as usize
    }

    fn replicas(&self, broker: usize) -> Vec<usize> {
        (0..=self.plan.cluster.extra_replicas()).map(|id| node::member(&self.plan.cluster, broker, id)).collect()
    }
}
