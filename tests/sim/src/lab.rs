//! The Lab: an interactive simulated cluster. The user advances time, injects faults and inspects the state.
//!
//! Commands and responses are text, so the same commands work in a terminal (`cargo xtask sim --lab`), in tests, and in
//! the playground. The same commands produce the same run, regardless of how the time is divided among `advance`
//! commands. [`Lab::command`] is the entry point, `faults` implements manual fault injection, and `state` builds the
//! response.

mod edge;
#[cfg(test)]
mod edge_tests;
#[cfg(target_arch = "wasm32")]
mod exports;
#[cfg(test)]
mod fault_tests;
mod faults;
#[cfg(test)]
mod preset_tests;
mod state;
#[cfg(test)]
mod state_tests;

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::net::LinkFaults;
use crate::plan::{Plan, Step, StepKind};
use crate::trace::Trace;
use crate::world::World;

/// Maximum duration that one command accepts, in ms.
const MAX_DURATION_MS: u64 = 3_600_000;
/// Run length of an interactive cluster, in simulated seconds. It is effectively unlimited, because the user ends the
/// run with the `settle` command.
const UNLIMITED_SECONDS: u64 = 1 << 40;
/// Maximum send rate, in messages per second.
const MAX_RATE: u64 = 10_000;
/// Interval between two samples of the message counts, in microseconds.
const SAMPLE_INTERVAL_US: u64 = 250_000;

/// Usage text: the Lab commands, with examples.
pub const COMMANDS: &str = "begin SEED [SETTING NUMBER]...   begin 7 brokers 1 members 3
advance MS                       advance 1000
rate MESSAGES-PER-SECOND         rate 20
work MS                          work 200: maximum time a consumer takes per message
kill, power, stop, start NODE    kill 1: the node stays down until `start 1`
pause, resume NODE               pause 1
slow, full, heal NODE            slow 1: slows down the node's disk
clock NODE MS                    clock 1 -60000: sets the clock back by a minute
rot, wipe NODE                   rot 1: flips a bit in the log; wipe 1: erases the disk
cut, join NODE [NODE]            cut 1 2: partitions two nodes; cut 1: isolates a node
lag NODE [NODE] MS               lag 1 2 500: adds latency; 0 removes it
offline, online                  with `edges 1`: cuts or restores the link to the center
state
settle
FAULT A B C, as in a plan        kill 1 2000 0";

/// An interactive simulation, controlled by text commands. It has no cluster until the `begin` command creates one.
#[derive(Default)]
pub struct Lab(Option<Cluster>);

struct Cluster {
    world: World,
    /// Total send rate of all producers, in messages per second.
    rate: u64,
    /// Time of the next send, in microseconds.
    next_send_at: u64,
    send_count: u64,
    /// Manual clock adjustment per node, in ms.
    clock_offsets: BTreeMap<usize, i64>,
    /// Samples taken since the last response.
    samples: Vec<Sample>,
    arrivals: edge::Arrivals,
}

/// The cumulative message counts at one simulated time.
struct Sample {
    time_ms: u64,
    acked: u64,
    failed: u64,
    lost: u64,
}

impl Lab {
    /// Executes one command line. Returns the cluster state as JSON, or an error message if the command is invalid.
    pub fn command(&mut self, line: &str) -> Result<String, String> {
        let (command, rest) = line.trim().split_once(' ').unwrap_or((line.trim(), ""));
        if command == "begin" {
            let world = World::new(parse_begin(rest)?, Trace::Buffered(RefCell::default()));
            self.0 = Some(Cluster {
                world,
                rate: 0,
                next_send_at: 0,
                send_count: 0,
                clock_offsets: BTreeMap::new(),
                samples: Vec::new(),
                arrivals: edge::Arrivals::default(),
            });
            return self.command("state");
        }
        let cluster = self.0.as_mut().ok_or("no cluster is running; start one with `begin 1`")?;
        let number = |max: u64, name: &str| {
            let number = rest.trim().parse::<u64>().ok().filter(|number| *number <= max);
            number.ok_or_else(|| format!("invalid value [{rest}]: expected a number of {name} up to {max}"))
        };
        match command {
            "advance" => cluster.advance(number(MAX_DURATION_MS, "ms")?),
            "rate" => {
                cluster.rate = number(MAX_RATE, "messages per second")?;
                cluster.next_send_at = cluster.world.time;
            }
            "work" => cluster.world.plan.cluster.work = number(MAX_DURATION_MS, "ms")?,
            "offline" | "online" if rest.is_empty() => cluster.set_offline(command == "offline")?,
            "settle" => cluster.settle(),
            "state" => {}
            _ => {
                if !cluster.apply_fault(command, rest)? {
                    cluster.apply_plan_step(line)?;
                }
            }
        }
        Ok(cluster.state())
    }
}

impl Cluster {
    /// Advances simulated time by `ms`, sending messages at the configured rate.
    fn advance(&mut self, ms: u64) {
        let end = self.world.time + ms * 1000;
        while self.rate > 0 && self.next_send_at <= end && self.world.violation.is_none() {
            self.run_until(self.next_send_at);
            let config = &self.world.plan.cluster;
            let producer = self.send_count % config.producers;
            let topic = self.send_count / config.producers % config.topics;
            self.world.send(producer as usize, 1, topic * 16);
            self.send_count += 1;
            self.next_send_at += 1_000_000 / self.rate;
        }
        self.run_until(end);
    }

    /// Runs the simulation until `end`, in microseconds, and takes a sample at each multiple of the sample interval.
    fn run_until(&mut self, end: u64) {
        let world = &mut self.world;
        while world.violation.is_none() {
            let sample_at = (world.time / SAMPLE_INTERVAL_US + 1) * SAMPLE_INTERVAL_US;
            if sample_at > end {
                return world.run_until(end);
            }
            world.run_until(sample_at);
            let acked = world.stats.acked;
            let failed = world.stats.failed;
            let lost = world.oracle.losses;
            self.samples.push(Sample { time_ms: sample_at / 1000, acked, failed, lost });
        }
    }

    /// Heals all faults, waits for the cluster to recover, and runs the oracle's final check.
    fn settle(&mut self) {
        if self.world.violation.is_some() || self.world.is_healing() {
            return;
        }
        self.world.link_faults = LinkFaults::default();
        for node in 0..self.world.nodes.len() - 1 {
            self.world.resume(node);
            self.start(node);
        }
        let world = &mut self.world;
        // Shorten the scenario's duration so that it ends at the current simulated time.
        world.plan.cluster.seconds = world.time.div_ceil(1_000_000);
        let end = world.plan.cluster.seconds * 1_000_000;
        world.run_until(end);
        world.heal_and_verify(end);
    }

    /// Parses `line` as one simulator action, such as a send or a fault, and applies it immediately.
    fn apply_plan_step(&mut self, line: &str) -> Result<(), String> {
        let step = Plan::parse(&format!("0 {line}")).ok().and_then(|plan| plan.steps.into_iter().next());
        let step = step.filter(|step| match step.kind {
            StepKind::SendLarge | StepKind::SendTimer => !self.world.has_edges(),
            kind => !kind.is_light() && !kind.is_operation() && !kind.is_edge(),
        });
        let step = step.ok_or_else(|| format!("invalid command [{line}]; usage:\n{COMMANDS}"))?;
        validate_step(&self.world, &step)?;
        if !step.kind.is_workload() {
            self.world.oracle.expect_faults();
        }
        self.world.apply_step(&step);
        Ok(())
    }
}

/// Parses the arguments of the `begin` command: a seed and cluster settings. Returns a simulation scenario with no
/// scheduled sends or faults.
fn parse_begin(args: &str) -> Result<Plan, String> {
    let (seed, settings) = args.trim().split_once(' ').unwrap_or((args.trim(), ""));
    let mut plan = Plan::bench(0);
    plan.seed = seed.parse().map_err(|_| format!("invalid seed [{seed}]: expected a number"))?;
    plan.steps.clear();
    if !plan.cluster.apply_settings(settings) {
        let names: Vec<&str> = plan.cluster.settings().into_iter().map(|(name, _)| name).collect();
        return Err(format!(
            "invalid settings [{settings}]: expected NAME NUMBER pairs; valid names are {}",
            names.join(" ")
        ));
    }
    let config = &mut plan.cluster;
    for (number, name, min, max) in [
        (config.namesrvs, "namesrvs", 1, 9),
        (config.brokers, "brokers", 1, 9),
        (config.producers, "producers", 1, 99),
        (config.consumers, "consumers", 0, 99),
        (config.groups, "groups", 1, 9),
        (config.poppers, "poppers", 0, 9),
        (config.slaves, "slaves", 0, 1),
        (config.members, "members", 0, 5),
        (config.topics, "topics", 1, 9),
        (config.queues, "queues", 1, 64),
        (config.segment, "segment", 64, 1 << 20),
    ] {
        if !(min..=max).contains(&number) {
            return Err(format!("{name} is {number}: expected a number from {min} to {max}"));
        }
    }
    if config.members > 0 && config.slaves > 0 {
        return Err(
            "Raft and master-slave replication cannot be combined; set either `slaves` or `members` to 0".into()
        );
    }
    edge::validate(config)?;
    config.seconds = UNLIMITED_SECONDS;
    Ok(plan)
}

/// Checks that a simulator action entered by the user, such as a send or a fault, refers to an existing node, producer
/// and topic.
fn validate_step(world: &World, step: &Step) -> Result<(), String> {
    let config = &world.plan.cluster;
    let nodes = world.nodes.len() as u64 - 1;
    let (name, number, limit) = match step.kind {
        StepKind::Send if step.c / 16 >= config.topics => ("topic", step.c / 16, config.topics),
        kind if kind.is_workload() => ("producer", step.a, config.producers),
        StepKind::Power | StepKind::Cut => return Ok(()),
        _ => ("node", step.a, nodes),
    };
    if number < limit { Ok(()) } else { Err(format!("unknown {name} {number}: expected a number below {limit}")) }
}

#[cfg(test)]
mod tests {
    use super::preset_tests::exec;
    use super::*;
    use crate::run_plan;

    /// Returns the id of the first running node that has `role`.
    fn node_with_role(state: &str, role: &str) -> Option<usize> {
        let before = state.split_once(&format!("\"runs\":true,\"role\":\"{role}\""))?.0;
        before.rsplit_once("\"node\":")?.1.split(',').next()?.parse().ok()
    }

    #[test]
    fn running_in_increments_gives_same_outcome() {
        let plan = Plan::new(3, 100);
        let mut world = World::new(plan.clone(), Trace::Off);
        for end in (1..).map(|increment| increment * 777_777).take_while(|end| *end < 100_000_000) {
            world.run_until(end);
        }
        world.run_until(100_000_000);
        world.heal_and_verify(100_000_000);
        assert_eq!(world.finish(), run_plan(plan, false));
    }

    #[test]
    fn killing_leader_elects_new_leader() {
        let mut lab = Lab::default();
        exec(&mut lab, "begin 7 brokers 1 members 3");
        let state = exec(&mut lab, "advance 20000");
        let leader = node_with_role(&state, "LEADER").expect("a leader is elected");
        exec(&mut lab, "send 0 20 0");
        let state = exec(&mut lab, "advance 5000");
        assert!(state.contains("\"acked\":20"), "{state}");
        let state = exec(&mut lab, &format!("kill {leader} 600000 0"));
        assert!(node_with_role(&state, "LEADER").is_none(), "{state}");
        let state = exec(&mut lab, "advance 20000");
        assert!(node_with_role(&state, "LEADER").is_some_and(|next| next != leader), "{state}");
        let state = exec(&mut lab, "settle");
        assert!(!state.contains("violation"), "{state}");
    }

    #[test]
    fn invalid_commands_are_rejected() {
        let mut lab = Lab::default();
        for (line, part) in [
            ("state", "start one with `begin 1`"),
            ("begin x", "invalid seed"),
            ("begin 1 broker 3", "names are"),
            ("begin 1 brokers 99", "from 1 to 9"),
            ("begin 1 slaves 1 members 3", "set either `slaves` or `members`"),
        ] {
            assert!(lab.command(line).is_err_and(|error| error.contains(part)), "{line}");
        }
        exec(&mut lab, "begin 1");
        for (line, part) in [
            ("advance soon", "expected a number of ms"),
            ("kill 99 1 0", "unknown node 99"),
            ("send 0 1 999", "unknown topic"),
            ("explode", "invalid command"),
            ("send-light 0 1 0", "invalid command"),
        ] {
            assert!(lab.command(line).is_err_and(|error| error.contains(part)), "{line}");
        }
    }
}
