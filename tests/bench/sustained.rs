//! Measures the steady state with each system's own client: `skylark bench`, or Kafka's Java producer and consumer.
//!
//! A cluster starts at its first measurement, fills its log, and then serves all rounds. Retention therefore deletes
//! throughout, and Kafka's JVMs stay warm.

use std::cell::LazyCell;
use std::path::PathBuf;
use std::process::Command;
use std::rc::Rc;

use serde_json::Value;
use skylark_tests::{Cluster, Connection, binary, wait_for};

use crate::Args;
use crate::kafka::Kafka;
use crate::peers::{START_TIMEOUT, is_java_installed};
use crate::table::{Contender, Figures, contender};
use crate::work::{QUEUES, TOPIC};

/// The size of each node's log, for each second of `--seconds`.
const LOG_BYTES_PER_SECOND: f64 = (1 << 30) as f64;
/// The durations of a measurement and of its client's warm-up, for each second of `--seconds`.
const SECONDS: (f64, f64) = (15.0, 4.0);

#[derive(Clone, Copy)]
struct Shape {
    name: &'static str,
    size: u32,
    in_flight: u32,
    /// Sends per second, or `None` for as many as possible.
    rate: Option<u32>,
    /// The `linger.ms` with which Kafka does best.
    linger_ms: u32,
}

const SHAPES: [Shape; 4] = [
    Shape { name: "1 KiB, 64 in flight", size: 1024, in_flight: 64, rate: None, linger_ms: 0 },
    Shape { name: "1 KiB, 4,096 in flight", size: 1024, in_flight: 4096, rate: None, linger_ms: 2 },
    Shape { name: "128 B, 4,096 in flight", size: 128, in_flight: 4096, rate: None, linger_ms: 1 },
    Shape { name: "1 KiB, 50,000/s", size: 1024, in_flight: 4096, rate: Some(50_000), linger_ms: 1 },
];

enum System {
    Skylark(Box<Cluster>, PathBuf),
    Kafka(Kafka),
}

pub(crate) fn contenders(args: &Args) -> Vec<Contender<'_>> {
    let mut all = Vec::new();
    for (replicas, topology) in [(1, "one node"), (3, "three replicas")] {
        let mut names = vec!["Skylark"];
        names.extend(args.baseline.as_ref().map(|_| "baseline"));
        names.extend((args.peers && is_java_installed()).then_some("Kafka"));
        let mut systems = Vec::new();
        for (flushes, mode) in [(true, "flush"), (false, "no flush")] {
            // A Raft group always flushes.
            for name in names.iter().copied().filter(|name| flushes || replicas == 1 || *name == "Kafka") {
                let system = LazyCell::new(move || System::start(name, replicas, flushes, args));
                systems.push((format!("{name}, {mode}"), Rc::new(system)));
            }
        }
        for (consumers, readers) in [(0, "no consumer"), (1, "one consumer")] {
            for shape in SHAPES {
                for (name, system) in &systems {
                    let name = format!("{topology}, {readers}, {}, {name}", shape.name);
                    let system = Rc::clone(system);
                    all.push(contender(name, move || system.measure(shape, consumers, args.seconds)));
                }
            }
        }
    }
    all
}

impl System {
    fn start(name: &str, replicas: usize, flushes: bool, args: &Args) -> Self {
        let max_bytes = (args.seconds * LOG_BYTES_PER_SECOND) as u64;
        let system = if name == "Kafka" {
            Self::Kafka(Kafka::start(replicas, TOPIC, QUEUES as u64, max_bytes, flushes))
        } else {
            let program = args.baseline.clone().filter(|_| name == "baseline").unwrap_or_else(binary);
            let flush = if flushes { "SYNC_FLUSH" } else { "ASYNC_FLUSH" };
            let builder = Cluster::builder()
                .settings(&format!("maxLogBytes={max_bytes}\nflushDiskType={flush}\n"))
                .namesrv_program(&program);
            let mut cluster = if replicas == 1 { builder.masters(1) } else { builder.raft(replicas) }.start_namesrv();
            (0..replicas).for_each(|id| cluster.start_with(id, &program));
            let leader = cluster.node(if replicas == 1 { 0 } else { cluster.leader() });
            leader.connect().create_topic(TOPIC, QUEUES as u32);
            let mut namesrv = Connection::connect(&cluster.namesrv.namesrv).expect("connect to the NameServer");
            wait_for("the topic's route", START_TIMEOUT, || namesrv.has_route(TOPIC).then_some(()));
            Self::Skylark(cluster.into(), program)
        };
        let shape = SHAPES[1];
        let mut stored = 0.0;
        while stored < 1.5 * max_bytes as f64 {
            let seconds = (SECONDS.0 * args.seconds / 3.0).ceil();
            let rate = system.run(shape, 0, (seconds, 0.0))["send"]["messagesPerSecond"].as_f64().expect("a rate");
            stored += rate * seconds * f64::from(shape.size);
        }
        system
    }

    /// Runs the system's client for the given durations of the measurement and the warm-up, and returns its report.
    fn run(&self, shape: Shape, consumers: u32, (duration, warm_up): (f64, f64)) -> Value {
        let mut command = match self {
            Self::Skylark(cluster, program) => {
                let mut command = Command::new(program);
                command.args(["bench", "--json", "-n", &cluster.namesrv.namesrv]);
                command
            }
            Self::Kafka(kafka) => {
                let mut command = kafka.bench();
                command.args(["--linger", &shape.linger_ms.to_string()]);
                command
            }
        };
        let Shape { size, in_flight, .. } = shape;
        let options = format!(
            "--topic {TOPIC} --size {size} --in-flight {in_flight} --consumers {consumers} --duration {duration}s --warm-up {warm_up}s"
        );
        command.args(options.split(' ')).args(shape.rate.iter().flat_map(|rate| ["--rate".into(), rate.to_string()]));
        let output = command.output().expect("run the client");
        assert!(output.status.success(), "the client failed: {}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice(&output.stdout).expect("a report in JSON")
    }

    fn measure(&self, shape: Shape, consumers: u32, seconds: f64) -> Figures {
        let report = self.run(shape, consumers, ((SECONDS.0 * seconds).ceil(), (SECONDS.1 * seconds).ceil()));
        let mut figures = Figures::new();
        for (key, name) in [("send", "send"), ("endToEnd", "end to end")] {
            let Some(rate) = report[key]["messagesPerSecond"].as_f64() else { continue };
            figures.push((format!("{name}, thousand/s"), rate / 1e3));
            for (percentile, label) in [("p50", "p50"), ("p99", "p99"), ("p999", "p99.9")] {
                figures.extend(
                    report[key]["latencyMs"][percentile].as_f64().map(|ms| (format!("{name} {label}, ms"), ms)),
                );
            }
        }
        figures
    }
}
