//! Benchmarks that compare the broker with a null server and with other brokers, in interleaved rounds.
//!
//! Each round starts a new broker on an empty directory, so that earlier rounds do not affect it. Each result is the
//! median of the rounds, shown with the minimum and maximum. Results are informational and never fail the run, because
//! other load on the host changes them.

#![allow(clippy::cast_precision_loss, reason = "statistics do not need exact integers")]

mod append;
mod bridge;
mod browser;
mod bystander;
mod catalog;
mod catch_up;
mod cold;
mod connections;
mod cutover;
mod dedup;
mod delivery;
mod dledger;
mod fan_out;
mod fleet;
mod front_door;
mod grpc;
mod http;
mod inboxes;
mod jobs;
mod kafka;
mod kept;
mod latency;
mod lite;
mod load;
mod nats;
mod nats_users;
mod null;
mod peers;
mod poller;
mod publisher;
mod raft;
mod replication;
mod restart;
mod subscribers;
mod sustained;
mod table;
mod throughput;
mod topics;
mod work;

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use clap::Parser;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use skylark_tests::{Options, Server, TempDir};

/// Measure the broker's throughput, startup time and memory use. Throughput is compared with a null server that only
/// sends responses.
#[derive(Debug, Parser)]
#[command(after_help = "Example:\n  cargo xtask bench\n  cargo xtask bench --seconds 1 --rounds 1 send")]
struct Args {
    /// Duration of each measurement, in seconds. The inboxes and fleet benchmarks take ten times as long, and NATS gets 15
    /// times as long for each phase of the lite benchmark and for connecting its subscribers. The grpc benchmark warms
    /// up Apache RocketMQ for 20 times as long. The sustained benchmark and the warm case of the cold benchmark take 15
    /// times as long, and the sustained one has a log of as many GiB.
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// Number of interleaved rounds. The median is reported.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Size of the commit log for the restart benchmark, which runs only once.
    #[arg(long, default_value_t = 10.0, value_name = "GIB")]
    log: f64,
    /// Total size of the messages to copy in the catch-up and bridge benchmarks, from 1 to 10,000.
    #[arg(long, default_value_t = 200, value_name = "MB", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    backlog: u32,
    /// Minimum time for which the bridge benchmark observes an idle link.
    #[arg(long, default_value_t = 100, value_name = "SECONDS")]
    idle: u32,
    /// Number of lite topics in the lite benchmark, which also measures a tenth as many.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(10..=100_000_000))]
    lite_topics: u32,
    /// Number of WebSocket subscribers in the inboxes benchmark. The fan-out benchmark has a tenth as many readers.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=16_000))]
    subscribers: u32,
    /// Number of timers in the bystander benchmark. Its other kinds of work are in proportion.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(100..=1_000_000))]
    timers: u32,
    /// Number of messages in the cold benchmark. The kept benchmark sends half as many, and kept-start keeps half and five
    /// times as many. kept-rooms and kept-keys keep as many, and ten times as many. kept-quiet has a topic for every
    /// 2,000 and for every 200.
    #[arg(long, default_value_t = 2_000_000, value_parser = clap::value_parser!(u32).range(1000..=100_000_000))]
    messages: u32,
    /// Duration of the steady benchmark, which runs only once.
    #[arg(long, default_value_t = 600, value_name = "SECONDS")]
    steady: u32,
    /// A second `skylark` binary to compare with in the send, connections, sync, routes, grpc, http, fan-out, cold,
    /// cutover, kept and sustained benchmarks.
    #[arg(long, value_name = "PROGRAM")]
    baseline: Option<PathBuf>,
    /// Also measure Redis, NATS, Centrifugo, Kafka and Apache RocketMQ, if they are installed.
    #[arg(long)]
    peers: bool,
    /// Measure only the rows whose name contains this text, in the benchmarks that measure each row separately.
    #[arg(long, value_name = "TEXT")]
    only: Option<String>,
    /// Benchmarks to run: sustained, send, connections, sync, routes, pull, append, start, restart, browser, raft, catch-up,
    /// lite, inboxes, bridge, fleet, grpc, dedup, front-door, delivery, fan-out, bystander, steady, catalog, jobs, http,
    /// cutover, cold, kept, kept-quiet, kept-start, kept-rooms, kept-keys, and copies, which measures the cost of replication
    /// (default: all).
    names: Vec<String>,
    /// Run as the null server (used internally).
    #[arg(long, hide = true)]
    null_server: bool,
    /// Run as the null server of the fan-out benchmark (used internally).
    #[arg(long, hide = true)]
    null_fan_out: bool,
    /// File that the null server writes and flushes before each acknowledgment.
    #[arg(long, hide = true, requires = "null_server")]
    flushes: Option<PathBuf>,
}

/// A row of the results table, with its goal and its stretch goal.
///
/// A result that depends on CPU or disk speed is expressed as a ratio to a reference measurement on the same host, such
/// as the null server's rate.
struct Target {
    name: &'static str,
    unit: &'static str,
    goal: f64,
    stretch: f64,
    higher_is_better: bool,
}

impl Target {
    fn named(name: &str) -> &'static Self {
        TARGETS.iter().find(|target| target.name == name).unwrap_or_else(|| panic!("the report has no row {name:?}"))
    }
}

const fn ratio(name: &'static str, goal: f64, stretch: f64) -> Target {
    Target { name, unit: "of null", goal, stretch, higher_is_better: true }
}

const fn cost(name: &'static str, unit: &'static str, goal: f64, stretch: f64) -> Target {
    Target { name, unit, goal, stretch, higher_is_better: false }
}

const fn rate(name: &'static str, goal: f64, stretch: f64) -> Target {
    Target { name, unit: "msgs/s", goal, stretch, higher_is_better: true }
}

const IDLE_CPU: &str = "CPU use, idle";
const LAB_FRAME_TIME: &str = "Lab with 200 nodes, script time per frame";

const TARGETS: &[Target] = &[
    ratio("pull, 32 messages each", 0.40, 0.70),
    cost("append path without sockets", "times encoding", 5.0, 2.5),
    cost("ready on an empty store", "ms", 100.0, 20.0),
    cost("anonymous memory, idle", "MiB", 16.0, 10.0),
    cost("anonymous memory, after load", "MiB", 64.0, 32.0),
    cost("ready after a clean stop", "s", 0.3, 0.1),
    cost("ready after a kill", "s", 5.0, 2.0),
    cost("all readable after a kill", "s", 30.0, 10.0),
    cost("anonymous memory, large log", "MiB", 64.0, 32.0),
    cost(IDLE_CPU, "% of a core", 5.0, 0.5),
    cost(LAB_FRAME_TIME, "ms", 8.0, 4.0),
    cost("welcome screen, a diagram", "s", 2.0, 1.0),
    cost("welcome screen, a running cluster", "s", 9.0, 6.0),
    cost("editor, the code", "s", 4.0, 2.0),
    cost("editor, a Raft leader on the map", "s", 9.0, 6.0),
    cost("Raft demo, CPU use", "% of a core", 9.0, 5.0),
    cost("Raft demo, disk writes in ten minutes", "MB", 14.0, 7.0),
    Target { unit: "of IndexedDB puts", ..ratio("tab sends one at a time, relaxed", 0.7, 0.9) },
    Target { unit: "of IndexedDB puts", ..ratio("tab sends one at a time, strict", 0.7, 0.9) },
    cost("reopening 10,000 messages in a tab", "s", 0.5, 0.2),
    cost("reopening 100,000 messages in a tab", "times 10,000", 1.5, 1.1),
    rate("broker in a tab, 1,024 in flight, relaxed", 20_000.0, 60_000.0),
    rate("broker in a tab, 1,024 in flight, strict", 5_000.0, 20_000.0),
    Target { unit: "of an echo", ..ratio("npm client in Chromium, send", 0.5, 0.7) },
    Target { unit: "of an echo", ..ratio("npm client in Chromium, receive", 0.5, 0.7) },
    Target { unit: "of an echo", ..ratio("npm client in Node, send", 0.5, 0.7) },
    Target { unit: "of an echo", ..ratio("npm client in Node, receive", 0.5, 0.7) },
    Target { unit: "of standalone", ..ratio("master with an async slave, 64 in flight", 0.90, 0.95) },
    Target { unit: "of standalone with sync flush", ..ratio("Raft group of three, 64 in flight", 0.30, 0.50) },
    Target { unit: "of standalone", ..ratio("master with a sync slave, 64 in flight", 0.30, 0.50) },
];

/// Names of the benchmarks that this module runs. The others have their own modules.
const NAMES: [&str; 6] = ["pull", "append", "start", "restart", "browser", "copies"];

type Contenders = fn(&Args) -> Vec<table::Contender<'_>>;
const COMPARISONS: [(&str, Contenders); 15] = [
    ("sustained", sustained::contenders),
    ("http", http::contenders),
    ("jobs", jobs::contenders),
    ("delivery", delivery::delivery),
    ("fan-out", fan_out::contenders),
    ("fleet", fleet::contenders),
    ("bystander", bystander::contenders),
    ("cutover", cutover::contenders),
    ("cold", cold::contenders),
    ("kept", kept::sends),
    ("kept-quiet", kept::quiet),
    ("kept-start", kept::startup),
    ("kept-rooms", kept::rooms),
    ("kept-keys", kept::keys),
    ("steady", delivery::steady),
];

/// Benchmark results, keyed by the name of their row in the report. Each repetition of a benchmark adds one value.
#[derive(Default)]
struct Results {
    values: BTreeMap<&'static str, Vec<f64>>,
    /// For each reported ratio: the baseline's rates and Skylark's rates, with one value per repetition of the
    /// benchmark.
    rates: BTreeMap<&'static str, (Vec<f64>, Vec<f64>)>,
}

impl Results {
    fn record(&mut self, name: &'static str, value: f64) {
        self.values.entry(name).or_default().push(value);
    }

    fn record_rates(&mut self, name: &'static str, ceiling: f64, skylark: f64) {
        let rates = self.rates.entry(name).or_default();
        rates.0.push(ceiling);
        rates.1.push(skylark);
    }

    /// Records the ratio of Skylark's rate to the baseline rate `ceiling`, and both rates.
    fn compare_rates(&mut self, name: &'static str, ceiling: f64, skylark: f64) {
        self.record(name, skylark / ceiling);
        self.record_rates(name, ceiling, skylark);
    }

    /// Records the ratio of Skylark's CPU cost to the `reference` cost. Both are in CPU seconds per message.
    fn compare_costs(&mut self, name: &'static str, reference: f64, skylark: f64) {
        self.record(name, skylark / reference);
        self.record_rates(name, 1.0 / reference, 1.0 / skylark);
    }
}

fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[sorted.len() / 2]
}

/// Kills all child processes. The panic hook calls this, because release builds abort on panic without running
/// destructors.
fn kill_children() {
    let tasks = std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let children = tasks.filter_map(|task| std::fs::read_to_string(task.path().join("children")).ok());
    for child in children.collect::<String>().split_whitespace().filter_map(|pid| pid.parse().ok()) {
        // Ignore children that have already exited.
        let _ = kill(Pid::from_raw(child), Signal::SIGKILL);
    }
}

fn main() -> ExitCode {
    let args = Args::parse();
    if args.null_server {
        null::serve(args.flushes.as_deref());
        return ExitCode::SUCCESS;
    }
    if args.null_fan_out {
        return fan_out::serve().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    let all = [
        &throughput::NAMES[..],
        &[raft::NAME, catch_up::NAME, lite::NAME, inboxes::NAME, bridge::NAME, grpc::NAME, dedup::NAME, catalog::NAME],
        &[front_door::NAME],
        &NAMES[..],
        &COMPARISONS.map(|(name, _)| name),
    ]
    .concat();
    if let Some(unknown) = args.names.iter().find(|name| !all.contains(&name.as_str())) {
        eprintln!("unknown benchmark {unknown:?}; available benchmarks: {}", all.join(", "));
        return ExitCode::from(2);
    }
    let report_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report_panic(panic);
        kill_children();
    }));
    let is_selected = |name: &str| args.names.is_empty() || args.names.iter().any(|selected| selected == name);
    let only = args.only.clone().unwrap_or_default();
    let rows = throughput::rows(&args.names, &only);
    let raft_cases = if is_selected(raft::NAME) { raft::cases(&only) } else { Vec::new() };
    let sizes = if is_selected(catch_up::NAME) { catch_up::sizes(&only) } else { Vec::new() };
    let has_rows = throughput::NAMES.into_iter().chain([raft::NAME, catch_up::NAME]).any(is_selected);
    if has_rows && rows.is_empty() && raft_cases.is_empty() && sizes.is_empty() {
        eprintln!("no row name contains {only:?}; pass part of a row name to --only, such as \"64 in flight\"");
        return ExitCode::from(2);
    }
    for (name, contenders) in COMPARISONS.into_iter().filter(|(name, _)| is_selected(name)) {
        table::compare(
            name,
            contenders(&args),
            &only,
            if matches!(name, "steady" | "kept-start" | "kept-rooms" | "kept-keys" | "cutover") {
                1
            } else {
                args.rounds
            },
        );
    }
    let comparisons = throughput::Comparisons { baseline: args.baseline, peers: args.peers };
    if !rows.is_empty() {
        throughput::measure(&rows, &comparisons, args.rounds, args.seconds);
    }
    if !raft_cases.is_empty() {
        raft::measure(&raft_cases, args.peers, args.rounds, args.seconds);
    }
    if is_selected(front_door::NAME) {
        front_door::measure(args.rounds, args.seconds);
    }
    if is_selected(catalog::NAME) {
        catalog::measure(args.rounds);
    }
    if is_selected(dedup::NAME) {
        dedup::measure(args.rounds, args.seconds);
    }
    if !sizes.is_empty() {
        catch_up::measure(&sizes, args.backlog, args.rounds);
    }
    let peer_limit = args.peers.then(|| Duration::from_secs_f64(15.0 * args.seconds));
    if is_selected(lite::NAME) {
        lite::measure(args.lite_topics as usize, peer_limit, args.rounds);
    }
    if is_selected(inboxes::NAME) {
        inboxes::measure(args.subscribers as usize, peer_limit, args.rounds, 10.0 * args.seconds);
    }
    if is_selected(bridge::NAME) {
        bridge::measure(args.backlog, Duration::from_secs(args.idle.into()), args.peers, args.rounds);
    }
    if is_selected(grpc::NAME) {
        grpc::measure(&comparisons, args.rounds, args.seconds);
    }
    if !NAMES.into_iter().any(is_selected) {
        return ExitCode::SUCCESS;
    }
    let mut results = Results::default();
    let null = NullServer::start(None);
    for round in 1..=args.rounds {
        for name in NAMES {
            if is_selected(name) {
                eprint!("\rround {round} of {}: {name:<12}", args.rounds);
                let _ = std::io::stderr().flush();
                match name {
                    "restart" if round == 1 => restart(args.log, &mut results),
                    "restart" => {}
                    _ => measure(name, &null, args.seconds, &mut results),
                }
            }
        }
    }
    eprintln!();
    report(&results);
    ExitCode::SUCCESS
}

fn measure(name: &str, null: &NullServer, seconds: f64, results: &mut Results) {
    match name {
        "pull" => {
            const MESSAGES: usize = 64 << 10;
            let ceiling = load::pull(&null.address, null.pid(), work::PULL_BATCH.into(), seconds);
            let (_dir, server) = start(&Options::default());
            load::fill(&server.broker, 4 * MESSAGES);
            let skylark = load::pull(&server.broker, server.pid(), MESSAGES as i64, seconds);
            results.compare_rates(TARGETS[0].name, ceiling.rate(), skylark.rate());
        }
        "browser" => {
            let Some(measurements) = browser::measure(seconds) else { return };
            results.record(LAB_FRAME_TIME, measurements.lab_frame_ms);
            for (name, value) in measurements.figures {
                results.record(Target::named(&name).name, value);
            }
            for browser::Rate { name, skylark, ceiling } in measurements.rates {
                let target = Target::named(&name);
                results.record(target.name, if target.unit == "msgs/s" { skylark } else { skylark / ceiling });
                results.record_rates(target.name, ceiling, skylark);
            }
        }
        "copies" => {
            for (name, [standalone, replicated]) in [
                ("master with an async slave, 64 in flight", replication::slave(seconds, false)),
                ("master with a sync slave, 64 in flight", replication::slave(seconds, true)),
                ("Raft group of three, 64 in flight", replication::raft_group(seconds)),
            ] {
                results.compare_rates(name, standalone.rate(), replicated.rate());
            }
        }
        "append" => results.compare_costs(TARGETS[1].name, append::encoding(seconds), append::full_path(seconds)),
        _ => {
            let started = Instant::now();
            let (_dir, server) = start(&Options::default());
            // The server prints its ready line after the broker has registered, so this send must succeed.
            load::fill(&server.broker, 1);
            results.record(TARGETS[2].name, started.elapsed().as_secs_f64() * 1e3);
            let idle_seconds = seconds.min(5.0);
            let cpu_before = load::cpu_seconds(server.pid());
            std::thread::sleep(Duration::from_secs_f64(idle_seconds));
            results.record(IDLE_CPU, 100.0 * (load::cpu_seconds(server.pid()) - cpu_before) / idle_seconds);
            results.record(TARGETS[3].name, server.memory("RssAnon") as f64 / f64::from(1 << 20));
            load::send(&server.broker, server.pid(), 64, seconds);
            results.record(TARGETS[4].name, server.memory("RssAnon") as f64 / f64::from(1 << 20));
        }
    }
}

fn restart(gib: f64, results: &mut Results) {
    let cost = restart::measure(gib);
    results.record(TARGETS[5].name, cost.clean);
    results.record(TARGETS[6].name, cost.killed);
    results.record(TARGETS[7].name, cost.readable);
    results.record(TARGETS[8].name, cost.anonymous as f64 / f64::from(1 << 20));
}

fn start(options: &Options) -> (TempDir, Server) {
    let tmp = TempDir::new();
    let server = Server::start(&tmp, options);
    (tmp, server)
}

/// Prints the results as a Markdown table.
fn report(results: &Results) {
    println!("| benchmark | median | min to max | goal | stretch goal | reached | reference / s | Skylark / s |");
    println!("|---|---|---|---|---|---|---|---|");
    for Target { name, unit, goal, stretch, higher_is_better } in TARGETS {
        let Some(values) = results.values.get(name) else { continue };
        let value = median(values);
        let (min, max) = values.iter().fold((value, value), |(min, max), v| (v.min(min), v.max(max)));
        let reaches = |threshold: f64| if *higher_is_better { value >= threshold } else { value <= threshold };
        let verdict = match (reaches(*goal), reaches(*stretch)) {
            (_, true) => "stretch goal",
            (true, false) => "goal",
            (false, false) => "missed",
        };
        let rate = |values: &Vec<f64>| format!("{:.0}", median(values));
        let rates = results.rates.get(name).map(|(ceiling, skylark)| (rate(ceiling), rate(skylark)));
        let (ceiling, skylark) = rates.unwrap_or_default();
        println!(
            "| {name} | {value:.2} {unit} | {min:.2} to {max:.2} | {goal} | {stretch} | {verdict} | {ceiling} | {skylark} |"
        );
    }
}

/// The baseline server, which acknowledges requests without processing them. Like the broker, it runs in its own
/// process.
struct NullServer {
    child: ChildGuard,
    address: String,
}

impl NullServer {
    /// Starts the baseline server, which acknowledges requests without processing them. If `flushes` is set, the server
    /// writes to that file and flushes it before each acknowledgment.
    fn start(flushes: Option<&Path>) -> Self {
        let flushes = flushes.into_iter().flat_map(|path| [Path::new("--flushes"), path]);
        Self::run(&flushes.chain([Path::new("--null-server")]).collect::<Vec<_>>())
    }

    fn run(args: &[&Path]) -> Self {
        let exe = std::env::current_exe().expect("path of the current executable");
        Self::spawn(Command::new(exe).args(args))
    }

    /// Starts a server that prints its address, and exits when its input closes.
    fn spawn(command: &mut Command) -> Self {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("start the null server");
        let mut address = String::new();
        BufReader::new(child.stdout.take().expect("stdout is piped"))
            .read_line(&mut address)
            .expect("read the null server's address");
        Self { child: ChildGuard(child), address: address.trim().to_owned() }
    }

    fn pid(&self) -> u32 {
        self.child.0.id()
    }
}

/// A child process that is killed on drop.
struct ChildGuard(Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}
