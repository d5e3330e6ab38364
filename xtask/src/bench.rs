//! `cargo xtask bench`: builds and runs the benchmarks in tests/bench.
//!
//! The benchmark binary defines the workloads, baselines and thresholds. This module builds it in release mode and
//! passes it the path of the `skylark` binary.

use std::path::PathBuf;

use crate::build_web::Quality;
use crate::project::Project;
use crate::{play, sim};
use anyhow::Result;

/// Benchmark the broker against a no-op server and, optionally, other brokers.
#[derive(clap::Args)]
#[command(
    after_help = "Examples:\n  cargo xtask bench\n  cargo xtask bench --seconds 1 --only '64 in flight' send\n  cargo xtask bench --peers --baseline /tmp/old/skylark send sync\n  cargo xtask bench --peers --rounds 3 raft catch-up\n  cargo xtask bench --peers --rounds 3 lite inboxes bridge\n  cargo xtask bench --peers --seconds 5 grpc"
)]
pub(crate) struct BenchArgs {
    /// Duration of each measurement, in seconds.
    #[arg(long)]
    seconds: Option<u32>,
    /// Number of interleaved rounds. The median is reported.
    #[arg(long)]
    rounds: Option<u32>,
    /// Size of the commit log for the restart benchmark, in GiB.
    #[arg(long)]
    log: Option<f64>,
    /// Total size of the messages to copy in the catch-up and bridge benchmarks, from 1 to 10,000.
    #[arg(long, value_name = "MB")]
    backlog: Option<u32>,
    /// Minimum time for which the bridge benchmark observes an idle link.
    #[arg(long, value_name = "SECONDS")]
    idle: Option<u32>,
    /// Number of lite topics in the lite benchmark, which also measures a tenth as many.
    #[arg(long)]
    lite_topics: Option<u32>,
    /// Number of WebSocket subscribers in the inboxes benchmark. The fan-out benchmark has a tenth as many readers.
    #[arg(long)]
    subscribers: Option<u32>,
    /// Number of timers in the bystander benchmark.
    #[arg(long)]
    timers: Option<u32>,
    /// Number of messages in the cold benchmark. The kept benchmark sends half as many, and kept-start keeps half and five
    /// times as many. kept-rooms and kept-keys keep as many, and ten times as many. kept-quiet has a topic for every
    /// 2,000 and for every 200.
    #[arg(long)]
    messages: Option<u32>,
    /// Duration of the steady benchmark.
    #[arg(long, value_name = "SECONDS")]
    steady: Option<u32>,
    /// Another `skylark` binary to benchmark alongside this build, for comparison.
    #[arg(long, value_name = "PROGRAM")]
    baseline: Option<PathBuf>,
    /// Also measure Redis, NATS, Centrifugo, Kafka and Apache RocketMQ, if they are installed.
    #[arg(long)]
    peers: bool,
    /// Measure only the rows whose name contains this text, in the benchmarks that measure each row separately.
    #[arg(long, value_name = "TEXT")]
    only: Option<String>,
    /// Benchmarks to run (default: all).
    names: Vec<String>,
}

pub(crate) fn run(project: &Project, args: &BenchArgs) -> Result<()> {
    let needs_page =
        args.names.is_empty() || args.names.iter().any(|name| ["browser", "http", "jobs"].contains(&name.as_str()));
    if needs_page {
        play::build_page(project, Quality::Release)?;
    }
    let binary = play::build_release(project, needs_page)?;
    let mut cargo = if needs_page { play::cargo_with_page(project) } else { project.cargo() };
    cargo.args(["run", "--quiet", "--release", "--package", "skylark-tests", "--bin", "bench", "--"]);
    cargo.env("SKYLARK_BIN", binary).env("SKYLARK_UNCONFINED", "1").current_dir(project.root.join("tests"));
    for (flag, value) in [
        ("--seconds", args.seconds),
        ("--rounds", args.rounds),
        ("--backlog", args.backlog),
        ("--idle", args.idle),
        ("--lite-topics", args.lite_topics),
        ("--subscribers", args.subscribers),
        ("--timers", args.timers),
        ("--messages", args.messages),
        ("--steady", args.steady),
    ] {
        if let Some(value) = value {
            cargo.arg(flag).arg(value.to_string());
        }
    }
    if let Some(log) = args.log {
        cargo.arg("--log").arg(log.to_string());
    }
    if let Some(binary) = &args.baseline {
        cargo.arg("--baseline").arg(std::path::absolute(binary)?);
    }
    cargo.args(args.only.iter().flat_map(|text| ["--only", text]));
    cargo.args(args.peers.then_some("--peers"));
    let bench_result = project.run(cargo.args(&args.names));
    if !args.names.is_empty() {
        return bench_result;
    }
    // The simulator has its own benchmark, which runs even if another benchmark missed its threshold.
    let sim_result = sim::simulate(project, &["--bench"]);
    bench_result.and(sim_result)
}
