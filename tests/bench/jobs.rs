//! Compares job queues in Node.js. `tests/browser/bench-jobs.mjs` takes the measurements.

use std::process::{Command, Stdio};

use serde_json::Value;
use skylark_tests::Options;

use crate::Args;
use crate::peers::BenchServer;
use crate::table::{Contender, Figures, contender};

/// The number of jobs for each second of `--seconds`.
const JOBS_PER_SECOND: f64 = 100_000.0;

pub(crate) fn contenders(args: &Args) -> Vec<Contender<'_>> {
    let skylark = || Some(BenchServer::skylark("Skylark", None, &Options::default()));
    let mut all = vec![contender("Skylark", move || measure("Skylark", skylark(), args))];
    if args.peers {
        all.push(contender("BullMQ", || measure("BullMQ", BenchServer::redis(false), args)));
        all.push(contender("JetStream", || measure("JetStream", BenchServer::nats(false), args)));
    }
    all
}

fn measure(system: &str, server: Option<BenchServer>, args: &Args) -> Figures {
    let Some(server) = server else {
        eprintln!("\nskipped: the server for {system} is not installed");
        return Figures::new();
    };
    let address = if system == "Skylark" { &server.namesrv } else { &server.address };
    let count = (args.seconds * JOBS_PER_SECOND).ceil().to_string();
    let mut node = Command::new("node");
    node.args(["bench-jobs.mjs", system, address, &count]).current_dir("browser").stderr(Stdio::inherit());
    let rates: Value = serde_json::from_slice(&node.output().expect("run node").stdout).expect("the rates as JSON");
    ["sends", "jobs"].map(|name| (format!("{name}/s"), rates[name].as_f64().expect("a rate"))).into()
}
