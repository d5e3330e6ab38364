//! `cargo xtask bench`: the benchmarks, which are a program of the tests crate (tests/src/bin/bench).
//!
//! What is measured, against what, and what the figures must be is decided there; here it is built as people
//! get it and given the server program.

use std::path::PathBuf;

use crate::project::Project;
use crate::{play, sim};
use anyhow::Result;

/// Measure the broker beside a server that only answers, and beside others.
#[derive(clap::Args)]
#[command(
    after_help = "Examples:\n  cargo xtask bench\n  cargo xtask bench --seconds 1 --only '64 in flight' send\n  cargo xtask bench --peers --baseline /tmp/old/skylark send sync"
)]
pub(crate) struct Args {
    /// Length of one measurement, seconds.
    #[arg(long)]
    seconds: Option<u32>,
    /// Number of interleaved rounds, of which the median counts.
    #[arg(long)]
    rounds: Option<u32>,
    /// Size of the log that is filled for measuring starts, GiB.
    #[arg(long)]
    log: Option<f64>,
    /// Another build of Skylark, measured in the same rounds.
    #[arg(long, value_name = "PROGRAM")]
    baseline: Option<PathBuf>,
    /// Measure Redis, NATS and Apache's broker too, where they are installed.
    #[arg(long)]
    peers: bool,
    /// Of send, connections, sync and routes, measure only the rows whose name contains this text.
    #[arg(long, value_name = "TEXT")]
    only: Option<String>,
    /// Benchmarks to run; without names, all.
    names: Vec<String>,
}

pub(crate) fn run(project: &Project, args: &Args) -> Result<()> {
    let program = play::release(project)?;
    let mut cargo = play::cargo(project);
    cargo.args(["run", "--quiet", "--release", "--package", "skylark-tests", "--bin", "bench", "--"]);
    cargo.env("SKYLARK_BIN", program).current_dir(project.root.join("tests"));
    for (flag, value) in [("--seconds", args.seconds), ("--rounds", args.rounds)] {
        if let Some(value) = value {
            cargo.arg(flag).arg(value.to_string());
        }
    }
    if let Some(log) = args.log {
        cargo.arg("--log").arg(log.to_string());
    }
    if let Some(program) = &args.baseline {
        cargo.arg("--baseline").arg(std::path::absolute(program)?);
    }
    cargo.args(args.only.iter().flat_map(|text| ["--only", text]));
    cargo.args(args.peers.then_some("--peers"));
    let measured = project.run(cargo.args(&args.names));
    if !args.names.is_empty() {
        return measured;
    }
    // The simulator is a program of its own, and told also when the others missed something.
    let simulated = sim::simulate(project, &["--bench"]);
    measured.and(simulated)
}
