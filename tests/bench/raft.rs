//! Compares the send throughput and latency of a Raft group of three with those of a NATS JetStream stream with three
//! replicas and of an Apache RocketMQ DLedger group, in interleaved rounds. The producer connects to the leader.

use skylark_tests::Cluster;

use crate::dledger::DLedgerGroup;
use crate::latency::{self, Percentiles};
use crate::load;
use crate::nats::Nats;
use crate::table::{host_description, print_table, spread};
use crate::work::{BODY, QUEUES, SendSpec, TOPIC, Workload};

/// The name of this benchmark on the command line.
pub(crate) const NAME: &str = "raft";

const SENDS: SendSpec = SendSpec { body: BODY, json: false, batch: 1 };
/// Length of DLedger's JIT warm-up, in seconds. Measurements of less than a second shorten it in proportion.
const DLEDGER_WARM_UP_SECONDS: f64 = 60.0;

/// One measurement that runs against each system in every round.
#[derive(Clone, Copy)]
pub(crate) enum Case {
    /// Throughput with this number of sends in flight.
    Throughput(usize),
    Latency,
}

impl Case {
    fn name(self) -> String {
        match self {
            Self::Throughput(window) => format!("{window} in flight"),
            Self::Latency => format!("latency at {} sends/s", latency::RATE),
        }
    }
}

/// Returns the cases whose name contains `only`.
pub(crate) fn cases(only: &str) -> Vec<Case> {
    let all = [Case::Throughput(1), Case::Throughput(16), Case::Throughput(64), Case::Latency];
    all.into_iter().filter(|case| case.name().contains(only)).collect()
}

enum System {
    Skylark,
    Nats { sync_flush: bool },
    DLedger(DLedgerGroup),
}

impl System {
    /// Runs `cases` once. Returns `None` if the installed version does not support this configuration.
    fn measure(&self, cases: &[Case], seconds: f64) -> Option<Round> {
        let remoting = |count| Workload::numbered_sends(SENDS, count);
        match self {
            Self::Skylark => {
                let group = Cluster::raft(3);
                let leader = group.node(group.leader());
                leader.connect().create_topic(TOPIC, QUEUES as u32);
                group.wait_for_replication();
                Some(Round::measure(&leader.broker, leader.pid(), remoting, cases, seconds))
            }
            Self::Nats { sync_flush } => {
                let nats = Nats::start(3, *sync_flush)?;
                let workload = |count| Workload::numbered_nats(BODY, count);
                Some(Round::measure(&nats.address, nats.pid, workload, cases, seconds))
            }
            Self::DLedger(group) => Some(
                group.with_leader(|leader| Round::measure(&leader.address, leader.pid(), remoting, cases, seconds)),
            ),
        }
    }

    fn flushes_before_ack(&self) -> bool {
        // DLedger 0.3.2 flushes in the background every 10 ms, and RocketMQ's DLedgerCommitLog ignores `flushDiskType`.
        matches!(self, Self::Skylark | Self::Nats { sync_flush: true })
    }
}

/// The results of one system in one round.
#[derive(Default)]
struct Round {
    /// Messages per second, for each throughput case.
    rates: Vec<f64>,
    latency: Option<Percentiles>,
}

impl Round {
    fn measure(address: &str, pid: u32, workload: impl Fn(usize) -> Workload, cases: &[Case], seconds: f64) -> Self {
        let mut round = Self::default();
        for case in cases {
            // Write back earlier data, so that it does not slow down the flushes of this case.
            nix::unistd::sync();
            match *case {
                Case::Throughput(window) => {
                    let sample = load::run(address, pid, &mut workload(QUEUES as usize), (1, window), seconds);
                    round.rates.push(sample.rate());
                }
                Case::Latency => round.latency = Some(latency::measure(address, &workload, seconds)),
            }
        }
        round
    }
}

/// A system and its results.
struct Column {
    name: String,
    system: System,
    rounds: Vec<Round>,
}

/// Measures `cases` and prints the results. With `peers`, also measures NATS and DLedger, if they are installed.
pub(crate) fn measure(cases: &[Case], peers: bool, rounds: u32, seconds: f64) {
    let mut systems = vec![("Skylark".to_owned(), System::Skylark)];
    if peers {
        systems.extend(start_peers(seconds));
    }
    let mut columns: Vec<Column> =
        systems.into_iter().map(|(name, system)| Column { name, system, rounds: Vec::new() }).collect();
    for round in 1..=rounds {
        columns.retain_mut(|column| {
            eprint!("\rround {round} of {rounds}: {:<50}", column.name);
            let result = column.system.measure(cases, seconds);
            if result.is_none() {
                eprintln!("\nskipping {}: this version rejects the configuration", column.name);
            }
            result.map(|result| column.rounds.push(result)).is_some()
        });
    }
    eprintln!();
    report(cases, &columns);
}

/// Returns the installed systems to compare with, and their names.
fn start_peers(seconds: f64) -> Vec<(String, System)> {
    let mut peers = Vec::new();
    if let Some(version) = Nats::version() {
        peers.push((format!("NATS {version}"), System::Nats { sync_flush: false }));
        peers.push((format!("NATS {version}, sync always"), System::Nats { sync_flush: true }));
    } else {
        eprintln!("skipping NATS: nats-server is not on the PATH");
    }
    eprintln!("starting and warming up the DLedger group");
    match DLedgerGroup::start(Workload::sends(SENDS), DLEDGER_WARM_UP_SECONDS * seconds.min(1.0)) {
        Some(group) => peers.push(("Apache DLedger".to_owned(), System::DLedger(group))),
        None => eprintln!("skipping DLedger: java or mvn is not on the PATH"),
    }
    peers
}

/// Prints the results of each system, then Skylark's throughput relative to the others. Skylark is the first column.
fn report(cases: &[Case], columns: &[Column]) {
    let row = |name: String, cell: &dyn Fn(&Column) -> String| (name, columns.iter().map(cell).collect::<Vec<_>>());
    let flushes = |column: &Column| if column.system.flushes_before_ack() { "yes" } else { "no" }.to_owned();
    let mut rows = vec![row("flushes before acknowledging".into(), &flushes)];
    let mut ratios = Vec::new();
    for (at, case) in cases.iter().filter(|case| matches!(case, Case::Throughput(_))).enumerate() {
        let rate = |column: &Column| spread(column.rounds.iter().map(|round| round.rates[at] / 1e3), 2);
        rows.push(row(format!("{}, thousand messages/s", case.name()), &rate));
        let ratio = |other: &Column| {
            let rounds = columns[0].rounds.iter().zip(&other.rounds);
            spread(rounds.map(|(skylark, other)| skylark.rates[at] / other.rates[at]), 2)
        };
        ratios.push((case.name(), columns[1..].iter().map(ratio).collect()));
    }
    if cases.iter().any(|case| matches!(case, Case::Latency)) {
        let latency_row = |name: &str, percentile: fn(Percentiles) -> f64| {
            let cell = |column: &Column| spread(column.rounds.iter().filter_map(|r| r.latency.map(percentile)), 2);
            row(format!("{name} {}, ms", Case::Latency.name()), &cell)
        };
        rows.extend([latency_row("p50", |latency| latency.p50), latency_row("p99", |latency| latency.p99)]);
    }
    let names: Vec<&str> = columns.iter().map(|column| column.name.as_str()).collect();
    println!("{}. Medians of the rounds, with the minimum and maximum in parentheses.", host_description());
    print_table("three replicas, 1 KiB messages", &names, rows);
    if columns.len() > 1 && !ratios.is_empty() {
        print_table("Skylark's throughput relative to", &names[1..], ratios);
    }
    println!();
}
