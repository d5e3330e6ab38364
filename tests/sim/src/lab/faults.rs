//! Commands of the Lab, the interactive simulator, that inject and heal faults in nodes, disks, clocks and network
//! links.

use super::Cluster;
use crate::node::{Machine, Role};
use crate::plan::{Step, StepKind};

/// Duration of a fault that lasts until the user heals it, in microseconds.
const INDEFINITE_US: u64 = 1 << 50;
/// Latency multiplier of a slow disk.
const DISK_SLOWDOWN: u64 = 100;
/// Exclusive limit on the size of a manual clock jump, in ms.
const CLOCK_JUMP_LIMIT_MS: i64 = 100_000;
/// Downtime of a broker after the command `rot` (corrupt the log) or `wipe` (erase the disk), in ms.
const DOWNTIME_MS: u64 = 1_000;

impl Cluster {
    /// Runs a command that injects or heals a node fault or a network fault. Returns `false` if `command` is not such a
    /// command or has the wrong number of arguments. The caller then tries to parse the line as a scenario step
    /// (`Step`), which always has three arguments.
    pub(super) fn apply_fault(&mut self, command: &str, rest: &str) -> Result<bool, String> {
        let numbers: Option<Vec<i64>> = rest.split_whitespace().map(|word| word.parse().ok()).collect();
        let Some(numbers) = numbers else { return Ok(false) };
        let is_link = matches!(command, "cut" | "join" | "lag");
        let is_valid = match command {
            "kill" | "power" | "stop" | "start" | "pause" | "resume" | "slow" | "full" | "heal" | "rot" | "wipe" => {
                numbers.len() == 1
            }
            "clock" => numbers.len() == 2,
            "cut" | "join" => matches!(numbers.len(), 1 | 2),
            "lag" => matches!(numbers.len(), 2 | 3),
            _ => false,
        };
        if !is_valid {
            return Ok(false);
        }
        let node_args = if !is_link {
            1
        } else if command == "lag" {
            numbers.len() - 1
        } else {
            numbers.len()
        };
        let nodes = self.world.nodes.len() - 1;
        let parse_node = |number: &i64| {
            let node = usize::try_from(*number).ok().filter(|node| *node < nodes);
            node.ok_or_else(|| format!("unknown node {number}: expected a number below {nodes}"))
        };
        let targets: Vec<usize> = numbers[..node_args].iter().map(parse_node).collect::<Result<_, _>>()?;
        let last = numbers.last().copied().unwrap_or_default();
        self.world.oracle.expect_faults();
        if is_link {
            let others = if targets.len() == 2 {
                vec![targets[1]]
            } else {
                (0..nodes).filter(|other| *other != targets[0]).collect()
            };
            for other in others {
                match command {
                    "lag" => {
                        self.world.set_link_delay(targets[0], other, u64::try_from(last).unwrap_or_default() * 1000);
                    }
                    _ => self.world.set_partitioned(targets[0], other, command == "cut"),
                }
            }
        } else {
            self.apply_node_fault(command, targets[0], last)?;
        }
        Ok(true)
    }

    /// Starts a node. A node that is shutting down restarts as soon as it has stopped.
    pub(super) fn start(&mut self, node: usize) {
        let time = self.world.time;
        self.world.nodes[node].stopping.iter_mut().for_each(|at| *at = time);
        self.world.start(node);
    }

    fn apply_node_fault(&mut self, command: &str, node: usize, jump_ms: i64) -> Result<(), String> {
        let world = &mut self.world;
        let step = |kind, b, c| Step { at: 0, kind, a: node as u64, b, c };
        let is_running = world.nodes[node].machine.is_some();
        let is_broker =
            !matches!(world.nodes[node].role, Role::Producer | Role::Consumer { .. } | Role::PopConsumer { .. })
                && node >= world.plan.cluster.namesrvs as usize
                && (world.site_of(node) == 0 || world.is_edge_broker(node));
        if matches!(command, "slow" | "full" | "heal" | "rot" | "wipe") && !is_broker {
            return Err(format!("node {node} has no disk; choose a broker"));
        }
        match command {
            "kill" | "power" if is_running => world.kill(node, command == "power", INDEFINITE_US),
            "stop" if is_running => {
                world.nodes[node].stopping.get_or_insert(world.time + INDEFINITE_US);
                world.with(node, Machine::stop);
            }
            "start" => self.start(node),
            // The node is already paused, so keep `paused_until` unchanged. `World::resume` uses that time to find the
            // events that the pause delayed.
            "pause" if is_running && world.nodes[node].paused_until > world.time => {}
            "pause" if is_running => world.nodes[node].paused_until = world.time + INDEFINITE_US,
            "resume" => world.resume(node),
            "slow" => world.nodes[node].disk_slowdown = DISK_SLOWDOWN,
            "full" => {
                let disk = &world.nodes[node].disk;
                disk.set_capacity(disk.used());
                world.oracle.on_disk_limited(node);
            }
            "heal" => world.heal_disk(node),
            "clock" => {
                if jump_ms.abs() >= CLOCK_JUMP_LIMIT_MS {
                    return Err(format!("a clock jump must be smaller than {CLOCK_JUMP_LIMIT_MS} ms"));
                }
                if is_broker && world.plan.cluster.members > 0 {
                    return Err("the clocks in a Raft group must stay roughly in sync; choose another node".into());
                }
                world.apply_step(&step(StepKind::Clock, jump_ms.saturating_add(CLOCK_JUMP_LIMIT_MS).unsigned_abs(), 0));
                *self.clock_offsets.entry(node).or_default() += jump_ms;
            }
            "rot" if world.has_edges() => return Err("the Lab does not corrupt logs in a cluster with an edge".into()),
            "rot" | "wipe" => {
                let kind = if command == "rot" { StepKind::Rot } else { StepKind::Wipe };
                let before: u64 = world.nodes.iter().map(|node| node.incarnation).sum();
                world.apply_step(&step(kind, DOWNTIME_MS, 0));
                if before == world.nodes.iter().map(|node| node.incarnation).sum::<u64>() {
                    return Err(match kind {
                        StepKind::Rot => "cannot corrupt the log yet: the data must be flushed and intact on the other replicas; send more messages and retry",
                        _ => "cannot wipe the disk yet: another replica must have the data; let the replica run for ten seconds and retry",
                    }
                    .into());
                }
            }
            _ => return Err(format!("node {node} is not running")),
        }
        Ok(())
    }
}
