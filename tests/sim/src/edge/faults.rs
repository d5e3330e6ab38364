//! The steps of a plan that exist only with edges.

use skylark_core::wire::request::{Group, Request};

use super::center::Goal;
use super::topology::{self, EdgeNode, edge_node, remote_site};
use super::workload::Publication;
use crate::disk::SimFs;
use crate::net::ByteCut;
use crate::plan::{Step, StepKind};
use crate::world::{Event, World};

const HOUR_MS: i64 = 3_600_000;

impl World {
    /// Executes a step for which [`StepKind::is_edge`] holds. Ignores it if its target does not exist.
    pub fn apply_edge_step(&mut self, step: &Step) {
        let Step { kind, a, b, c, .. } = *step;
        let target = a as usize;
        let down = b * 1000;
        let limit = if kind.targets_edge() { self.plan.cluster.edges as usize } else { self.nodes.len() };
        if !self.has_edges() || target >= limit {
            return;
        }
        match kind {
            StepKind::Offline => {
                let (bridge, remote) = self.uplink_nodes(target);
                let remote = remote.into_iter().fold(0, |mask, node| mask | 1 << node);
                for partition in [(1 << bridge, remote), (remote, 1 << bridge)] {
                    self.push(self.time + down, Event::HealPartition(self.partitions.len()));
                    self.partitions.push(partition);
                }
            }
            StepKind::Sever => _ = self.edges.cuts.insert(target, ByteCut::new(b, c)),
            StepKind::Outage => {
                for part in EdgeNode::ALL {
                    self.kill(edge_node(&self.plan.cluster, target, part), c == 1, down);
                }
            }
            StepKind::RemoveBridge => self.remove_bridge(target),
            StepKind::Rename => self.rename_broker(target, down),
            StepKind::Shrink => self.start_change(Goal::Shrink { broker: target, wait: down }),
            StepKind::MoveCenter => self.start_change(Goal::Move { keeps_address: c == 1 }),
            StepKind::Age => self.nodes.iter_mut().for_each(|node| node.skew += b as i64 * HOUR_MS),
            StepKind::WrongClock => {
                for part in EdgeNode::ALL {
                    let node = edge_node(&self.plan.cluster, target, part);
                    let shift = b as i64 * HOUR_MS;
                    self.nodes[node].skew += if c == 1 { -shift } else { shift };
                }
            }
            StepKind::Publish if self.all_brokers().contains(&self.current_broker(target)) => {
                self.publish(self.current_broker(target), b, Publication::decode(c));
            }
            _ => {}
        }
    }

    /// Returns the bridge of `edge`, and the nodes of the site that it connects to.
    pub fn uplink_nodes(&self, edge: usize) -> (usize, Vec<usize>) {
        let site = remote_site(&self.plan.cluster, edge);
        let remote =
            (0..self.nodes.len() - 1).filter(|node| self.site_of(*node) == site && self.bridge_on(*node).is_none());
        (edge_node(&self.plan.cluster, edge, EdgeNode::Bridge), remote.collect())
    }

    /// Restarts a broker that has no replicas with an empty disk, and discards its backup.
    pub fn wipe_with_backup(&mut self, node: usize, down: u64) {
        self.cover("broker lost its disk");
        self.nodes[node].backup = None;
        let disk = SimFs::new(self.nodes[node].random.next());
        self.replace_disk(node, disk, down);
    }

    pub fn replace_disk(&mut self, node: usize, disk: SimFs, down: u64) {
        self.kill(node, false, down);
        self.nodes[node].disk = disk;
        self.nodes[node].disk.crash_at(None);
        self.heal_disk(node);
    }

    /// Removes a bridge as an operator would: deletes the group of a standalone bridge, and restarts the broker of an
    /// embedded bridge without it.
    fn remove_bridge(&mut self, edge: usize) {
        let [_, broker, bridge] = EdgeNode::ALL.map(|part| edge_node(&self.plan.cluster, edge, part));
        self.edges.removed.insert(edge);
        self.kill(bridge, false, 0);
        if self.plan.cluster.standalone == 1 {
            let (group, _) = topology::bridge_config(&self.plan.cluster, edge).hold();
            self.request_locally(broker, 0, Request::Group(Group::Delete { group: &group, clean_offset: true }));
        } else {
            self.kill(broker, false, 1_000_000);
        }
    }
}
