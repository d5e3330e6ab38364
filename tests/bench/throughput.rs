//! Measures the throughput of Skylark and of other brokers, in interleaved rounds. The baseline is the null server,
//! which acknowledges requests without processing them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use skylark_tests::{Connection, Options, TempDir, wait_for};

use crate::NullServer;
use crate::load::{self, Sample};
use crate::peers::BenchServer;
use crate::table::{host_description, print_table, spread};
use crate::work::{BODY, SendSpec, Workload};

/// Number of topics in the routes benchmark.
const TOPICS: usize = 10_000;

/// The kind of request that one row of the benchmark report measures.
enum RowKind {
    /// Message sends. The `bool` is `true` if the server flushes each message before it acknowledges it.
    Sends(SendSpec, bool),
    /// Route lookups.
    Routes,
}

/// One row of the results table: a benchmark that runs once against each server in every repetition.
pub(crate) struct Row {
    name: String,
    kind: RowKind,
    /// Number of connections, and requests in flight on each.
    load: (usize, usize),
    /// The throughput goal and stretch goal, as fractions of the rate of the null server (a baseline that responds
    /// without storing messages).
    goals: Option<(f64, f64)>,
}

/// Returns the measurements to run, one per row of the results table. `names` selects the benchmarks, or all of them if
/// it is empty. A row is included only if its name contains `only`.
pub(crate) fn rows(names: &[String], only: &str) -> Vec<Row> {
    let is_selected = |name: &str| names.is_empty() || names.iter().any(|selected| selected == name);
    let mut rows = Vec::new();
    let goals_by_window = [(1, (0.80, 0.90)), (16, (0.45, 0.60)), (64, (0.40, 0.50))];
    let mut add = |name, kind, load, goal| rows.push(Row { name, kind, load, goals: goal });
    if is_selected("send") {
        for (json, body) in [(false, BODY), (true, BODY), (false, 128), (true, 128)] {
            for (window, goal) in goals_by_window {
                let header = if json { "JSON" } else { "binary" };
                let goal = (body == BODY && !json || window == 64).then_some(goal);
                let sends = SendSpec { body, json, batch: 1 };
                add(
                    format!("{body} B, {header} header, {window} in flight"),
                    RowKind::Sends(sends, false),
                    (1, window),
                    goal,
                );
            }
        }
        let sends = SendSpec { body: BODY, json: false, batch: 32 };
        add("batches of 32, 4 in flight".into(), RowKind::Sends(sends, false), (1, 4), None);
    }
    let sends = SendSpec { body: BODY, json: false, batch: 1 };
    if is_selected("connections") {
        add("64 connections, 1 in flight".into(), RowKind::Sends(sends, false), (64, 1), Some((0.40, 0.60)));
    }
    if is_selected("sync") {
        for (window, goal) in [(1, (0.75, 0.90)), (16, (0.60, 0.80)), (64, (0.40, 0.70))] {
            add(format!("sync flush, {window} in flight"), RowKind::Sends(sends, true), (1, window), Some(goal));
        }
    }
    if is_selected("routes") {
        add(format!("routes of {TOPICS} topics, 16 in flight"), RowKind::Routes, (1, 16), None);
    }
    rows.retain(|row| row.name.contains(only));
    rows
}

/// Optional servers to benchmark for comparison. Skylark and the null server, which stores nothing, are always
/// benchmarked.
pub(crate) struct Comparisons {
    /// The path of another Skylark binary to compare against.
    pub(crate) baseline: Option<PathBuf>,
    /// Whether to include Redis, NATS and Apache RocketMQ, if they are installed.
    pub(crate) peers: bool,
}

/// Names of the benchmarks that this module runs.
pub(crate) const NAMES: [&str; 4] = ["send", "connections", "sync", "routes"];

/// Measures `rows` and prints the results.
pub(crate) fn measure(rows: &[Row], comparisons: &Comparisons, rounds: u32, seconds: f64) {
    let mut samples = BTreeMap::<(usize, &str), Vec<Sample>>::new();
    let null = NullServer::start(None);
    // Keep one Apache RocketMQ broker per flush mode running for all rounds, because its JIT needs more than a round to
    // warm up.
    let apache = [false, true].map(|sync_flush| {
        let is_needed = rows.iter().any(|row| matches!(row.kind, RowKind::Sends(_, mode) if mode == sync_flush));
        (comparisons.peers && is_needed).then(|| BenchServer::apache(sync_flush)).flatten()
    });
    let baseline = comparisons.baseline.as_deref().map(|program| ("baseline", Some(program)));
    let mut builds: Vec<(&'static str, Option<&Path>)> = std::iter::once(("Skylark", None)).chain(baseline).collect();
    for round in 1..=rounds {
        // The kernel may still be writing back one build's data while the next is measured. Alternate the order, so
        // that this does not always slow down the same build.
        builds.reverse();
        for (at, Row { name, kind, load, .. }) in rows.iter().enumerate() {
            eprint!("\rround {round} of {rounds}: {name:<50}");
            let mut run = |name, address: &str, pid, mut workload: Workload| {
                samples.entry((at, name)).or_default().push(load::run(address, pid, &mut workload, *load, seconds));
            };
            match kind {
                RowKind::Sends(sends, sync_flush) => {
                    let tmp = TempDir::new();
                    let flushing = sync_flush.then(|| NullServer::start(Some(&tmp.join("flushes"))));
                    let null = flushing.as_ref().unwrap_or(&null);
                    run("null", &null.address, null.pid(), Workload::sends(*sends));
                    let options = if *sync_flush { Options::sync() } else { Options::default() };
                    for (name, program) in &builds {
                        let build = BenchServer::skylark(name, *program, &options);
                        run(name, &build.address, build.pid, Workload::sends(*sends));
                    }
                    let mut compare =
                        |peer: &BenchServer| run(peer.name, &peer.address, peer.pid, peer.workload(*sends));
                    // Redis and NATS have only one header format and no batch request.
                    if comparisons.peers && sends.batch == 1 && !sends.json {
                        // Each server stops before the next one starts, so that they do not compete for the CPU.
                        BenchServer::redis(*sync_flush).iter().for_each(&mut compare);
                        BenchServer::nats(*sync_flush).iter().for_each(&mut compare);
                    }
                    apache[usize::from(*sync_flush)].iter().for_each(compare);
                }
                RowKind::Routes => {
                    let topics: Vec<String> = (0..TOPICS).map(|at| format!("bench-topic-{at}")).collect();
                    run("null", &null.address, null.pid(), Workload::routes(&topics));
                    for (name, program) in &builds {
                        let build = with_topics(name, *program, &topics);
                        run(name, &build.namesrv, build.pid, Workload::routes(&topics));
                    }
                }
            }
        }
    }
    eprintln!();
    report(rows, &samples);
}

/// Starts Skylark, creates `topics`, and waits until the NameServer has their routes.
fn with_topics(name: &'static str, program: Option<&Path>, topics: &[String]) -> BenchServer {
    let peer = BenchServer::skylark(name, program, &Options::default());
    let mut conn = Connection::connect(&peer.address).expect("connect to the broker");
    for chunk in topics.chunks(1000) {
        for topic in chunk {
            conn.start_create_topic(topic, 4).expect("send the create-topic request");
        }
        for _ in chunk {
            assert_eq!(conn.read_response().expect("response").code, 0, "cannot create a topic");
        }
    }
    let mut conn = Connection::connect(&peer.namesrv).expect("connect to the NameServer");
    wait_for("the topics' routes", std::time::Duration::from_mins(1), || {
        topics.last().filter(|topic| conn.has_route(topic)).map(drop)
    });
    peer
}

/// Prints a description of the host and the message rate of each server. Then compares Skylark with the null server,
/// which stores nothing, and with the baseline, which is another Skylark binary.
fn report(rows: &[Row], samples: &BTreeMap<(usize, &str), Vec<Sample>>) {
    const SERVERS: [&str; 6] = ["Skylark", "baseline", "Redis", "NATS", "Apache", "null"];
    let servers: Vec<&str> =
        SERVERS.into_iter().filter(|name| samples.keys().any(|(_, server)| server == name)).collect();
    let rounds = |at, name| samples.get(&(at, name)).into_iter().flatten();
    println!("{}. Medians of the rounds, with the minimum and maximum in parentheses.", host_description());
    let names = || rows.iter().map(|row| row.name.clone());
    let rates = (0..rows.len()).map(|at| {
        servers.iter().map(|name| spread(rounds(at, *name).map(|samples| samples.rate() / 1e3), 1)).collect()
    });
    print_table("thousand messages per second", &servers, names().zip(rates));
    let mut columns = vec!["rate / null server", "goal, stretch goal", "CPU per message, us"];
    if servers.contains(&"baseline") {
        columns.extend(["rate / baseline", "CPU / baseline"]);
    }
    let ratios = (0..rows.len()).map(|at| {
        let ratio = |other, metric: fn(&Sample) -> f64| {
            spread(
                rounds(at, "Skylark").zip(rounds(at, other)).map(|(skylark, other)| metric(skylark) / metric(other)),
                2,
            )
        };
        vec![
            ratio("null", Sample::rate),
            rows[at].goals.map_or_default(|(goal, stretch)| format!("{goal:.2}, {stretch:.2}")),
            spread(rounds(at, "Skylark").map(|samples| samples.cpu_per_message() * 1e6), 2),
            ratio("baseline", Sample::rate),
            ratio("baseline", Sample::cpu_per_message),
        ]
    });
    print_table("Skylark", &columns, names().zip(ratios));
    println!();
}
