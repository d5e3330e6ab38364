//! Executes the steps of a plan: starts the workload's actions and injects the faults.

use super::lost_tail::TailLoss;
use super::{Event, World};
use crate::disk::Faults;
use crate::light;
use crate::node::{Machine, STORE};
use crate::plan::{Step, StepKind};

impl World {
    /// Executes one send or fault of the simulation scenario immediately.
    pub fn apply_step(&mut self, step: &Step) {
        let Step { kind, a, b, c, .. } = *step;
        let node = a as usize;
        let down = b * 1000;
        if !kind.is_workload() {
            self.log(|| format!("{} {a} {b} {c}", kind.name()));
            self.coverage.hit(kind.name());
        }
        match kind {
            #[cfg(not(target_arch = "wasm32"))]
            StepKind::Drain | StepKind::MoveKeys => self.queue_command(step),
            _ if kind.is_edge() => self.apply_edge_step(step),
            _ if kind.is_operation() => self.apply_operation(step),
            StepKind::Send if self.has_catalog_changes() && !self.catalog.is_ready => {}
            StepKind::Send => self.send(node, b, c),
            StepKind::SendLarge => self.send_large(node, b, c),
            StepKind::SendTimer => (0..b).for_each(|_| self.send_timer(node, c)),
            StepKind::Admin => self.administer(node, b),
            StepKind::SendLight | StepKind::DeleteParent if !light::IS_AVAILABLE => {}
            StepKind::SendLight => self.send_light(a, b, c),
            StepKind::DeleteParent => self.delete_parent(a),
            StepKind::Power => {
                let edge_brokers: Vec<usize> =
                    (0..self.nodes.len()).filter(|node| self.is_edge_broker(*node)).collect();
                let brokers = self.brokers().chain(self.replica_nodes()).chain(edge_brokers);
                for node in brokers.filter(|node| a >> node & 1 == 1) {
                    self.kill(node, true, down);
                }
            }
            StepKind::Cut => {
                let others = if c < 2 { !a } else { c / 2 };
                self.partitions.push((a, others));
                let index = self.partitions.len() - 1;
                self.push(self.time + down, Event::HealPartition(index));
                if c % 2 == 1 {
                    self.partitions.push((others, a));
                    self.push(self.time + down, Event::HealPartition(index + 1));
                }
            }
            _ if node >= self.nodes.len() - 1 => {}
            StepKind::Kill => self.kill(node, false, down),
            StepKind::Stop => {
                self.nodes[node].stopping.get_or_insert(self.time + down);
                self.with(node, Machine::stop);
            }
            StepKind::Pause => {
                // The events of an earlier pause must stay ahead of later ones, or a connection would reorder its bytes.
                self.resume(node);
                self.nodes[node].paused_until = self.time + down;
            }
            StepKind::Reset => self.reset_connections(node),
            StepKind::HalfOpen => self.make_half_open(node, c == 1),
            StepKind::Move => self.move_host(node, down),
            StepKind::LoseTail => self.lose_log_tail(TailLoss::new(self.time, node, down, c)),
            // Skip clock jumps on Raft nodes. Each node compares its clock with store timestamps that another node
            // wrote, so their clocks must roughly agree.
            StepKind::Clock if self.plan.cluster.members > 0 && self.logical_broker(node).is_some() => {}
            StepKind::Clock => {
                self.nodes[node].skew += b as i64 - 100_000;
                if b < 100_000 {
                    self.nodes[node].set_back_ms += 100_000 - b as i64;
                    self.oracle.on_clock_set_back(self.time, node);
                }
            }
            StepKind::Midway => {
                let host = &mut self.nodes[node];
                host.disk.crash_at(Some(host.disk.operations() + b));
                host.crash_cuts_power = b % 2 == 1;
            }
            StepKind::Wipe => self.wipe(node, down),
            // Remove only one node at a time. If two of three nodes were removed, the third would form a majority on
            // its own.
            StepKind::Remove if self.nodes[node].removing || !self.peers_participate(node) => {}
            StepKind::Remove => self.remove_member(node),
            // The history of a broker in an edge deployment ends at the first corrupt record.
            StepKind::Rot if self.has_edges() => {}
            _ if !self.brokers().contains(&node)
                && !self.is_edge_broker(node)
                && (kind != StepKind::Full || !self.replica_nodes().contains(&node)) => {}
            StepKind::Rot if self.nodes[node].machine.is_none() => {}
            // The oracle assumes that a corrupt byte destroys only a small record.
            StepKind::Rot if !self.large_bodies.is_empty() => {}
            StepKind::Rot if self.plan.cluster.members > 0 => self.corrupt_member(node, down),
            // Do not corrupt the log if the master acks only after a slave has the message. A slave cannot replicate a
            // corrupt record, so the master would stop acking.
            StepKind::Rot if self.plan.cluster.in_sync > 1 => {}
            StepKind::Rot => {
                self.kill(node, false, down);
                let segment = self.plan.cluster.segment << 10;
                let random = self.nodes[node].random.next();
                if let Some(at) = self.oracle.pick_corruption_offset(node, random) {
                    let path = format!("{STORE}/commitlog/{:020}", at - at % segment);
                    if self.nodes[node].disk.corrupt(&path, at % segment, |byte| byte ^ 0x10) {
                        self.oracle.on_corrupted(node, at);
                    }
                }
            }
            StepKind::LoseQueues if self.oracle.has_trimmed(node) => {}
            StepKind::LoseQueues => {
                self.kill(node, false, down);
                self.nodes[node].disk.erase(&format!("{STORE}/consumequeue"));
            }
            StepKind::Slow | StepKind::Full | StepKind::BadFlush | StepKind::BadWrite | StepKind::Short => {
                let host = &mut self.nodes[node];
                match kind {
                    StepKind::Slow => host.disk_slowdown = c,
                    StepKind::Full => {
                        host.disk.set_capacity(host.disk.used() + (c << 10));
                        self.oracle.on_disk_limited(node);
                    }
                    StepKind::BadFlush => host.disk.set_faults(Faults { flush: c, ..Faults::default() }),
                    StepKind::BadWrite => host.disk.set_faults(Faults { write: c, ..Faults::default() }),
                    _ => host.disk.set_faults(Faults { short: c, ..Faults::default() }),
                }
                self.push(self.time + down, Event::HealDisk(node));
            }
            _ => unreachable!("{kind:?} is a step of a plan with edges"),
        }
    }
}
