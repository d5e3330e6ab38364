//! The binary behind `cargo xtask sim`: runs seeds, replays and shrinks failures, and benchmarks the simulator.

use std::collections::BTreeMap;
use std::fs;
use std::panic;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::Parser;
use skylark_core::planted::Bug;
use skylark_sim::coverage::{Coverage, REQUIRED, REQUIRED_WITH_EDGES};
use skylark_sim::lab::{COMMANDS, Lab};
use skylark_sim::plan::Plan;
use skylark_sim::shrink::shrink;
use skylark_sim::{Outcome, run_plan};

/// Uses mimalloc, because the simulator spends about 20% of its time allocating with the system allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const FAMILIES: [&str; 3] = ["storms", "drills", "edge"];
const OPTIONS: [&str; 4] = ["light", "operator", "retentions", "catalog"];

/// Simulate a cluster in virtual time, with faults generated from seeds.
#[derive(Clone, Parser)]
#[command(name = "cargo xtask sim", bin_name = "cargo xtask sim")]
#[command(after_help = "Examples:
  cargo xtask sim --seeds 1000 --from 5000
  cargo xtask sim --edge --seeds 1000
  cargo xtask sim --replay 5017 --trace
  cargo xtask sim --replay 5017 --shrink
  cargo xtask sim --plan tests/sim/traces/failed-flush-then-restart.txt")]
struct Args {
    /// Number of seeds to run.
    #[arg(long, default_value_t = 200, conflicts_with = "one")]
    seeds: u64,
    /// First seed to run.
    #[arg(long, default_value_t = 0, conflicts_with = "one")]
    from: u64,
    /// Simulated minutes per seed, after which all faults are healed.
    #[arg(long, default_value_t = 10, conflicts_with = "plan")]
    minutes: u64,
    /// Simulate Raft groups under repeated leader elections, instead of random cluster configurations.
    #[arg(long)]
    storms: bool,
    /// Simulate one broker or Raft group under repeated, rare combinations of faults.
    #[arg(long, conflicts_with = "storms")]
    drills: bool,
    /// Simulate edge brokers that exchange messages with a center through bridges. A seed lasts at most 100 seconds.
    #[arg(long, conflicts_with_all = ["storms", "drills"])]
    edge: bool,
    /// Add light queues to one in N seeds: 1 for all seeds, and 0 for none [default: 4].
    #[arg(long, value_name = "N", conflicts_with = "edge")]
    light: Option<u64>,
    /// Add an operator to one in N seeds [default: 5].
    #[arg(long, value_name = "N", conflicts_with_all = FAMILIES)]
    operator: Option<u64>,
    /// Give the topics different retentions in one in N seeds [default: 3].
    #[arg(long, value_name = "N", conflicts_with_all = FAMILIES)]
    retentions: Option<u64>,
    /// Give the cluster a catalog in one in N seeds [default: ten in eleven].
    #[arg(long, value_name = "N")]
    catalog: Option<u64>,
    /// Simulate an operator who changes the catalog during faults. Without any of the options above, one seed in seven does.
    #[arg(long, conflicts_with_all = FAMILIES, conflicts_with_all = OPTIONS)]
    changes: bool,
    /// Run `--keep-order` and `skylark drain` during faults. Without any of the options above, one seed in 13 does.
    #[arg(long, conflicts_with_all = ["changes", "plan"], conflicts_with_all = FAMILIES, conflicts_with_all = OPTIONS)]
    commands: bool,
    /// Run only this seed.
    #[arg(long, value_name = "SEED", group = "one")]
    replay: Option<u64>,
    /// Run only the scenario (cluster configuration, sends and faults) saved in this file.
    #[arg(long, value_name = "FILE", group = "one", conflicts_with = "changes", conflicts_with_all = FAMILIES, conflicts_with_all = OPTIONS)]
    plan: Option<PathBuf>,
    /// Print every event. Use with --replay or --plan.
    #[arg(long, requires = "one")]
    trace: bool,
    /// Minimize a failing plan and print it. Use with --replay or --plan.
    #[arg(long, requires = "one")]
    shrink: bool,
    /// Write the plan to this file before it runs. Use with --replay.
    #[arg(long, value_name = "FILE", requires = "replay")]
    save: Option<PathBuf>,
    /// Run every seed twice and check that the outcomes match (SIM-1).
    #[arg(long, conflicts_with = "planted")]
    twice: bool,
    /// Print only `seed hash` for each seed.
    #[arg(long, conflicts_with_all = ["one", "planted"])]
    hashes: bool,
    /// Fail if the runs never reach one of the rare code paths that the simulator must cover (SIM-7).
    #[arg(long, conflicts_with_all = ["one", "planted", "hashes"])]
    marks: bool,
    /// Enable a planted bug (SIM-8) and stop at the first seed that detects it; `all` tries each bug separately. With
    /// --replay or --plan, run that seed or plan with the bug enabled.
    #[arg(long, value_name = "BUG")]
    planted: Option<String>,
    #[arg(long, exclusive = true, help = format!("Read commands from stdin, one per line, and print the cluster state after each:\n{COMMANDS}"))]
    lab: bool,
    /// Benchmark the simulator with three brokers, three clients and 10 messages per simulated second (SIM-9).
    #[arg(long, exclusive = true)]
    bench: bool,
    /// Number of seeds to run in parallel.
    #[arg(long, conflicts_with = "one", default_value_t = std::thread::available_parallelism().map_or(1, |n| n.get() as u64))]
    jobs: u64,
}

impl Args {
    fn plan_for_seed(&self, seed: u64) -> Plan {
        let seconds = self.minutes * 60;
        let has = |option: Option<u64>, default| seed.checked_rem(option.unwrap_or(default)) == Some(0);
        let mut plan = match () {
            () if self.edge => Plan::edge(seed, seconds),
            () if self.storms => Plan::storm(seed, seconds),
            () if self.drills => Plan::drill(seed, seconds),
            () if self.changes || self.flags().is_empty() && has(None, 7) => return Plan::catalog(seed, seconds),
            () if self.commands || self.flags().is_empty() && has(None, 13) => return Plan::commands(seed, seconds),
            () => {
                let plan = Plan::new(seed, seconds);
                let plan = if has(self.operator, 5) { plan.with_operator() } else { plan };
                if has(self.retentions, 3) { plan.with_retentions() } else { plan }
            }
        };
        plan.cluster.catalog = u64::from(if self.catalog.is_some() { has(self.catalog, 1) } else { !has(None, 11) });
        if has(self.light, 4) && !self.edge { plan.with_light_queues() } else { plan }
    }

    /// Returns the given flags that select a seed's plan.
    fn flags(&self) -> Vec<String> {
        let families = FAMILIES
            .into_iter()
            .zip([self.storms, self.drills, self.edge])
            .chain([("changes", self.changes), ("commands", self.commands)]);
        let options = OPTIONS.into_iter().zip([self.light, self.operator, self.retentions, self.catalog]);
        let families = families.filter(|(_, is_set)| *is_set).map(|(name, _)| format!("--{name}"));
        families.chain(options.filter_map(|(name, value)| Some(format!("--{name} {}", value?)))).collect()
    }
}

fn main() -> ExitCode {
    let args = Args::parse();
    let result = if args.bench {
        bench(&args)
    } else if args.lab {
        run_lab()
    } else if args.replay.is_some() || args.plan.is_some() {
        plant(args.planted.as_deref()).and_then(|()| run_one(&args))
    } else if let Some(bug) = &args.planted {
        detect_planted_bugs(&args, bug)
    } else {
        run_many(&args)
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn run_lab() -> Result<(), String> {
    let mut lab = Lab::default();
    for line in std::io::stdin().lines() {
        let line = line.map_err(|error| error.to_string())?;
        match lab.command(&line) {
            Ok(state) => println!("{state}"),
            Err(error) => println!("! {}", error.replace('\n', "\n! ")),
        }
    }
    Ok(())
}

/// Returns a run's violation with the command that replays it.
fn report(args: &Args, seed: u64, outcome: &Outcome) -> Result<(), String> {
    let Some(violation) = &outcome.violation else { return Ok(()) };
    let flags = match &args.plan {
        Some(path) => format!("--plan {}", path.display()),
        None => format!("--replay {seed} --minutes {} {}", args.minutes, args.flags().join(" ")),
    };
    Err(format!("{} at {} ms: {}\n  cargo xtask sim {flags}", violation.id, violation.at, violation.description))
}

fn run_one(args: &Args) -> Result<(), String> {
    let plan = match (&args.plan, args.replay) {
        (Some(path), _) => {
            let text = fs::read_to_string(path).map_err(|e| format!("cannot read {}: {e}", path.display()))?;
            Plan::parse(&text).map_err(|error| format!("{}: {error}", path.display()))?
        }
        (None, seed) => args.plan_for_seed(seed.unwrap_or(0)),
    };
    if let Some(path) = &args.save {
        fs::write(path, plan.to_string()).map_err(|e| format!("cannot write {}: {e}", path.display()))?;
    }
    let outcome = run_plan(plan.clone(), args.trace);
    if args.twice && run_plan(plan.clone(), args.trace) != outcome {
        return Err("SIM-1: two runs differ".into());
    }
    if let (Some(violation), true) = (&outcome.violation, args.shrink) {
        panic::set_hook(Box::new(|_| ()));
        let (small, tried) = shrink(&plan, violation.id, |plan, tried| {
            eprintln!("{} steps left after {tried} attempts", plan.steps.len());
        });
        eprintln!("{tried} plans tried");
        println!(
            "# {}: {}\n{small}",
            violation.id,
            run_plan(small.clone(), false).violation.map_or(String::new(), |v| v.description)
        );
    }
    println!("hash {:016x}, {} s, {:?}", outcome.hash, outcome.seconds, outcome.stats);
    if !args.shrink {
        print_coverage(&outcome.coverage);
    }
    report(args, plan.seed, &outcome)
}

fn print_coverage(coverage: &Coverage) {
    for (description, count) in &coverage.0 {
        println!("  {count:>10}  {description}");
    }
}

fn run_many(args: &Args) -> Result<(), String> {
    let started = Instant::now();
    let next = AtomicU64::new(args.from);
    let total = Mutex::new((Coverage::default(), 0_u64, 0_u64, Vec::new(), BTreeMap::new(), Instant::now()));
    std::thread::scope(|scope| {
        for _ in 0..args.jobs {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= args.from + args.seeds {
                        return;
                    }
                    let plan = args.plan_for_seed(seed);
                    let outcome = run_plan(plan.clone(), false);
                    let rerun = args.twice.then(|| run_plan(plan.clone(), false));
                    let mut total = total.lock().expect("the mutex is not poisoned");
                    let (coverage, seeds, seconds, failures, hashes, last_progress_at) = &mut *total;
                    coverage.merge(&outcome.coverage);
                    *seeds += 1;
                    *seconds += outcome.seconds * (1 + u64::from(args.twice));
                    hashes.insert(seed, outcome.hash);
                    if let Err(failure) = report(args, seed, &outcome) {
                        eprintln!("seed {seed}: {failure}");
                        failures.push(seed);
                    } else if rerun.is_some_and(|rerun| rerun != outcome) {
                        eprintln!("seed {seed}: SIM-1: two runs differ\n  cargo xtask sim --replay {seed} --twice");
                        failures.push(seed);
                    }
                    if last_progress_at.elapsed() > Duration::from_secs(5) {
                        *last_progress_at = Instant::now();
                        eprintln!("{seeds} of {} seeds, {} failed", args.seeds, failures.len());
                    }
                }
            });
        }
    });
    let (coverage, seeds, seconds, failures, hashes, _) = total.into_inner().expect("the mutex is not poisoned");
    if args.hashes {
        for (seed, hash) in hashes {
            println!("{seed} {hash:016x}");
        }
        return if failures.is_empty() { Ok(()) } else { Err(format!("{} failed", failures.len())) };
    }
    print_coverage(&coverage);
    let elapsed_ms = started.elapsed().as_millis().max(1) as u64;
    let rate = seeds * 10_000 / elapsed_ms;
    let speed = seconds * 1000 / elapsed_ms / args.jobs;
    println!(
        "{seeds} seeds in {} ms: {}.{} seeds/s, {speed} simulated seconds per second on each of {} threads",
        elapsed_ms,
        rate / 10,
        rate % 10,
        args.jobs
    );
    if !failures.is_empty() {
        return Err(format!("{} of {seeds} seeds failed: {:?}", failures.len(), &failures[..failures.len().min(20)]));
    }
    match coverage.missing(if args.edge { REQUIRED_WITH_EDGES } else { REQUIRED }) {
        missing if args.marks && !missing.is_empty() => {
            Err(format!("SIM-7: coverage points not hit: {}", missing.join("; ")))
        }
        _ => Ok(()),
    }
}

/// Enables the planted bug with this name, or none if `name` is `None`.
#[cfg(feature = "planted")]
fn plant(name: Option<&str>) -> Result<(), String> {
    let bug = Bug::ALL.iter().copied().find(|bug| Some(bug.name()) == name);
    skylark_core::planted::choose(bug);
    if bug.is_some() || name.is_none() {
        Ok(())
    } else {
        Err(format!("unknown planted bug '{}'", name.unwrap_or_default()))
    }
}

#[cfg(feature = "planted")]
fn detect_planted_bugs(args: &Args, name: &str) -> Result<(), String> {
    panic::set_hook(Box::new(|_| ()));
    let bugs: Vec<Bug> = Bug::ALL.iter().copied().filter(|bug| name == "all" || name == bug.name()).collect();
    if bugs.is_empty() {
        let names: Vec<_> = Bug::ALL.iter().map(|bug| bug.name()).collect();
        return Err(format!("unknown planted bug '{name}'; valid names are: {}", names.join(", ")));
    }
    // The default simulation scenarios do not expose every planted bug. For `all`, also try the scenarios that
    // `--drills` and `--storms` generate. Only the bugs in light queues or the catalog need those workloads, and
    // only those in bridges, lanes and holds need edges.
    let requested = (args.storms, args.drills);
    let kinds = if name == "all" { vec![requested, (false, true), (true, false)] } else { vec![requested] };
    let mut undetected = Vec::new();
    for bug in bugs {
        let light = args.light.or(Some(bug.name().starts_with("Light").into()));
        let changes = args.changes || bug.name().starts_with("Catalog");
        let edge = args.edge || ["Bridge", "Lane", "Hold"].iter().any(|prefix| bug.name().starts_with(prefix));
        let found = kinds.iter().take(if edge || changes { 1 } else { kinds.len() }).find_map(|(storms, drills)| {
            find_detecting_seed(
                &Args {
                    storms: *storms,
                    drills: *drills,
                    edge,
                    light,
                    changes,
                    catalog: args.catalog.or(Some(0)),
                    operator: args.operator.or(Some(0)),
                    retentions: args.retentions.or(Some(0)),
                    ..args.clone()
                },
                bug,
            )
        });
        println!("{:<20} {}", bug.name(), found.as_deref().unwrap_or("not found"));
        undetected.extend(found.is_none().then(|| bug.name()));
    }
    if undetected.is_empty() {
        Ok(())
    } else {
        Err(format!("SIM-8: {} seeds did not detect: {}", args.seeds, undetected.join(", ")))
    }
}

/// Returns a description of the first seed that detects `bug`, with the violation that it causes.
#[cfg(feature = "planted")]
fn find_detecting_seed(args: &Args, bug: Bug) -> Option<String> {
    let mut from = args.from;
    loop {
        skylark_core::planted::choose(Some(bug));
        let seed = first_failing(args, from);
        let violation = seed.and_then(|seed| run_plan(args.plan_for_seed(seed), false).violation);
        skylark_core::planted::choose(None);
        let (seed, violation) = seed.zip(violation)?;
        // If the seed also fails without the planted bug, its failure does not show that the bug was detected.
        if run_plan(args.plan_for_seed(seed), false).violation.is_none() {
            let kinds = [(args.edge, "edge"), (args.storms, "storm"), (args.drills, "drill")];
            let kind = kinds.into_iter().find_map(|(is_set, kind)| is_set.then_some(kind)).unwrap_or("seed");
            return Some(format!("{kind} {seed}: {}: {}", violation.id, violation.description));
        }
        from = seed + 1;
    }
}

/// Returns the first failing seed at or after `from`, within the range that `args` selects.
#[cfg(feature = "planted")]
fn first_failing(args: &Args, from: u64) -> Option<u64> {
    let next = AtomicU64::new(from);
    let found = AtomicU64::new(u64::MAX);
    std::thread::scope(|scope| {
        for _ in 0..args.jobs {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= args.from + args.seeds || found.load(Ordering::Relaxed) < seed {
                        return;
                    }
                    if run_plan(args.plan_for_seed(seed), false).violation.is_some() {
                        found.fetch_min(seed, Ordering::Relaxed);
                    }
                }
            });
        }
    });
    Some(found.into_inner()).filter(|seed| *seed != u64::MAX)
}

#[cfg(not(feature = "planted"))]
fn plant(name: Option<&str>) -> Result<(), String> {
    name.map_or(Ok(()), |_| planted_feature_missing())
}

#[cfg(not(feature = "planted"))]
fn detect_planted_bugs(_: &Args, _: &str) -> Result<(), String> {
    planted_feature_missing()
}

#[cfg(not(feature = "planted"))]
fn planted_feature_missing() -> Result<(), String> {
    Err(format!("this build excludes the {} planted bugs; rebuild with --features planted", Bug::ALL.len()))
}

/// Target speed for a small cluster, in simulated seconds per CPU second (SIM-9).
const TARGET_SPEED: u64 = 1000;

/// Returns the CPU time of this process in ms, or `None` if `/proc` is unavailable. Fields 14 and 15 of
/// `/proc/self/stat` are the user and system time, in ticks of 10 ms.
fn cpu_ms() -> Option<u64> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    Some((fields.get(11)?.parse::<u64>().ok()? + fields.get(12)?.parse::<u64>().ok()?) * 10)
}

fn bench(args: &Args) -> Result<(), String> {
    let started = Instant::now();
    let plan = Plan::bench(3600);
    let cpu_time = || cpu_ms().unwrap_or_else(|| started.elapsed().as_millis() as u64);
    let mut speeds = [0; 5];
    for speed in &mut speeds {
        let before = cpu_time();
        let outcome = run_plan(plan.clone(), false);
        report(args, plan.seed, &outcome)?;
        *speed = outcome.seconds * 1000 / (cpu_time() - before).max(1);
    }
    speeds.sort_unstable();
    let speed = speeds[2];
    println!("{speed} simulated seconds per CPU second (target: {TARGET_SPEED}), median of {speeds:?}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Args, clap::Error> {
        Args::try_parse_from(["sim"].into_iter().chain(line.split(' ')))
    }

    #[test]
    fn a_flag_takes_effect_or_is_refused() {
        for line in [
            "--storms --retentions 1",
            "--edge --light 1",
            "--changes --operator 1",
            "--plan x --edge",
            "--shrink",
            "--plan x --minutes 1",
            "--replay 1 --seeds 2",
            "--replay 1 --marks",
            "--lab --edge",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
        for line in ["--replay 1 --minutes 5 --twice", "--plan x", "--lab", "--bench"] {
            assert!(parse(line).is_ok(), "{line}");
        }
        let plan = parse("--catalog 1 --light 1").expect("valid flags").plan_for_seed(77);
        assert!(plan.cluster.catalog == 1 && plan.has_light_queues());
        for family in ["--storms", "--drills", "--edge"] {
            assert_eq!(parse(family).expect("a valid flag").plan_for_seed(1).cluster.catalog, 1);
        }
    }
}
