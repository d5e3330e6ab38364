//! `cargo xtask soak NAME`: runs the long version of a server test, the simulator or the npm package's tests.
//!
//! Each test scales itself up when `SKYLARK_SOAK` is set. Its progress and measurements are printed as they
//! occur.

use crate::project::{Project, seconds};
use crate::test::skips::SkipLog;
use crate::test::suites::{self, OPERATIONS, Run, SERVER_TESTS};
use crate::test::{Build, Builds, Tier, nextest};
use crate::tools::{self, Tool};
use crate::{play, sim};
use anyhow::{Result, bail};
use std::fs;
use std::path::PathBuf;
use std::time::Instant;

/// Name and description of each module in tests/tests that has a soak mode.
const SOAKS: &[(&str, &str)] = &[
    ("kill9", "500 kills during sends, with sync and async flush"),
    ("power", "200 simulated power failures of the store's file system, with sync and async flush (requires root)"),
    (
        "failover",
        "a Raft group under load: 100 leader kills, 10 rolling restarts, 30 network partitions (requires root)",
    ),
    (
        "raft",
        "a Raft group with TLS and users: every kind of message from the Java client, under every kind of fault (requires root)",
    ),
    (
        "bridge",
        "100,000 messages each way through 50 link cuts and 20 kills, with a Raft group and with Apache as the center",
    ),
    (OPERATIONS, "new seeds of an operator's commands and mistakes, with Java, npm and HTTP clients"),
    ("dedup", "a Java producer through 1,000 dropped acknowledgments and 20 leader kills"),
    ("grpc_kills", "30,000 messages to gRPC push consumers, unordered and ordered, through 30 kills"),
    ("slow_link", "a bridge copies 4 MiB each way at 50 kbit/s over every transport (12 minutes)"),
    ("many_queues", "10,000 topics with 8 queues each"),
    ("mqadmin", "every mqadmin command, each in its own process"),
];

/// Name, description and test filter of each soak test that has no short form. Such a test is marked `#[ignore]`.
const IGNORED_SOAKS: &[(&str, &str, &str)] = &[
    (
        "grpc_proxy",
        "the scenarios of the official gRPC clients against Apache RocketMQ 5.5.0 and its proxy",
        "grpc_clients::apache::",
    ),
    ("upgrade", "a cluster under load: a rolling upgrade from 0.2.0, with rollbacks", "failover::upgrade::"),
    (
        "volumes",
        "the Compose file and the Kubernetes manifests on the volumes of 0.2.0 (requires root)",
        "deploy::upgrade::",
    ),
];

/// Name, description and arguments of each simulator soak test.
const SIM_SOAKS: &[(&str, &str, &[&str])] = &[
    ("sim", "5,000 simulator seeds", &["--seeds", "5000", "--from", "1000000"]),
    ("edge", "5,000 simulator seeds with edges and bridges", &["--edge", "--seeds", "5000", "--from", "1000000"]),
    (
        "planted",
        "searches up to 1,000 new seeds for each planted bug",
        &["--planted", "all", "--seeds", "1000", "--from", "2000000"],
    ),
];

/// A soak test that runs some of the Node.js test files.
struct NodeSoak {
    name: &'static str,
    about: &'static str,
    /// Selects the test files that contain one of these strings.
    markers: &'static [&'static str],
    /// The files run once with each of these environment variables.
    runs: &'static [(&'static str, &'static str)],
}

const NODE_SOAKS: &[NodeSoak] = &[
    NodeSoak {
        name: "npm",
        about: "the long forms of the npm package's and the playground's tests",
        markers: &["SKYLARK_SOAK"],
        runs: &[("SKYLARK_SOAK", "1")],
    },
    NodeSoak {
        name: "browsers",
        about: "the npm package's browser tests and the playground's first page, in Firefox and WebKit",
        markers: &["packageStage()", "launchEngine()", "./outbox-support.mjs"],
        runs: &[("SKYLARK_ENGINE", "firefox"), ("SKYLARK_ENGINE", "webkit")],
    },
];

/// Run a soak test. Without a name, list the soak tests.
#[derive(clap::Args)]
#[command(after_help = help())]
pub(crate) struct SoakArgs {
    /// Soak test to run.
    name: Option<String>,
    /// Number of times to run the soak test.
    #[arg(long, default_value_t = 1)]
    repeat: u32,
    /// For `raft` and `random_operations`: how long to inject faults (default: 5).
    #[arg(long)]
    minutes: Option<u32>,
    /// For those two and `bridge`: the seed of the faults and the messages (default: a new seed for each run).
    #[arg(long)]
    seed: Option<u64>,
}

fn help() -> String {
    let simulated = SIM_SOAKS.iter().map(|(name, about, _)| (name, about));
    let rows = SOAKS
        .iter()
        .map(|(name, about)| (name, about))
        .chain(IGNORED_SOAKS.iter().map(|(name, about, _)| (name, about)))
        .chain(simulated)
        .chain(NODE_SOAKS.iter().map(|soak| (&soak.name, &soak.about)));
    let rows = rows.map(|(name, about)| format!("  {name:<18} {about}\n"));
    let rows = rows.fold(String::from("Names:\n"), |text, row| text + &row);
    rows + "\nAny other module in tests/tests can be named too, and runs at its normal length.\n\nExamples:\n  cargo xtask soak kill9\n  cargo xtask soak power --repeat 3\n  cargo xtask soak raft --minutes 20 --seed 7"
}

pub(crate) fn run(project: &Project, args: &SoakArgs) -> Result<()> {
    let Some(name) = &args.name else {
        println!("{}", help());
        return Ok(());
    };
    let is_timed = name == "raft" || name == OPERATIONS;
    if !is_timed && args.minutes.is_some() {
        bail!("`soak {name}` does not accept --minutes; use --repeat for a longer run");
    }
    if !is_timed && name != "bridge" && args.seed.is_some() {
        bail!("`soak {name}` does not accept --seed");
    }
    if let Some((_, _, simulate)) = SIM_SOAKS.iter().find(|(simulated, ..)| simulated == name) {
        return sim::simulate(project, simulate);
    }
    if let Some(soak) = NODE_SOAKS.iter().find(|soak| soak.name == name) {
        return run_node_soak(project, soak, args.repeat);
    }
    let filter = IGNORED_SOAKS.iter().find(|(ignored, ..)| ignored == name).map(|(.., filter)| *filter);
    let module = project.root.join("tests/tests").join(name);
    if filter.is_none() && !module.is_dir() && !module.with_extension("rs").exists() {
        bail!("unknown soak test `{name}`; run `cargo xtask soak` to list the names");
    }
    let tests = format!("{SERVER_TESTS} & test(/^{}/)", filter.map_or_else(|| format!("{name}::"), str::to_owned));
    tools::ensure(project, &[Tool::Nextest])?;
    nextest::build(project)?;
    let skylark = if name == OPERATIONS {
        tools::ensure(project, &[Tool::Node, Tool::Wasm, Tool::Java])?;
        // This server has all assertions, and a seed that failed in CI needs no other build.
        let builds = Builds::new(project, Tier::Named);
        [Build::Package, Build::Server].into_iter().try_for_each(|build| builds.wait_for(build))?;
        builds.server()
    } else {
        play::build_release(project, false)?
    };
    let started = Instant::now();
    let skip_log = SkipLog::create(&project.logs())?;
    let outcome = (1..=args.repeat).try_for_each(|round| {
        project.step(&format!("soak {name} ({round} of {})", args.repeat), || {
            let mut tests = nextest::run(project, &tests);
            skip_log.attach(&mut tests);
            tests.env("SKYLARK_BIN", &skylark).args(filter.map(|_| "--run-ignored=only"));
            tests.envs(args.minutes.map(|minutes| ("SKYLARK_SOAK_MINUTES", minutes.to_string())));
            tests.envs(args.seed.map(|seed| ("SKYLARK_SOAK_SEED", seed.to_string())));
            project.run(tests.env("SKYLARK_SOAK", "1").args(["--profile=soak", "--no-capture"]))
        })
    });
    let skipped = skip_log.report()?;
    outcome?;
    println!("soak {name}: no failures in {}{skipped}", seconds(started.elapsed()));
    Ok(())
}

fn run_node_soak(project: &Project, soak: &NodeSoak, repeat: u32) -> Result<()> {
    let files = marked_test_files(project, soak.markers)?;
    let skip_log = SkipLog::create(&project.logs())?;
    tools::ensure(project, &[Tool::Node, Tool::Wasm, Tool::Chromium, Tool::OtherBrowsers, Tool::Java])?;
    let builds = Builds::new(project, Tier::Release);
    builds.wait_for(Build::Server)?;
    let run = Run { builds: &builds, only: &[], skip_log: &skip_log };
    let started = Instant::now();
    for round in 1..=repeat {
        // Finish the round after a failure, so that a failure in one browser does not hide the results of the other.
        let mut outcome = Ok(());
        for (variable, value) in soak.runs {
            let step = format!("soak {} with {variable}={value} ({round} of {repeat})", soak.name);
            let run = || project.run(run.node(project, files.clone())?.env(variable, value));
            outcome = outcome.and(project.step(&step, run));
        }
        outcome?;
    }
    println!("soak {}: no failures in {}", soak.name, seconds(started.elapsed()));
    Ok(())
}

/// Returns the Node.js test files that contain one of `markers`.
fn marked_test_files(project: &Project, markers: &[&str]) -> Result<Vec<PathBuf>> {
    let mut marked = Vec::new();
    for dir in ["wasm/npm/test", "tests/browser"] {
        for path in suites::node_test_files(project, dir)? {
            let text = fs::read_to_string(&path)?;
            if markers.iter().any(|marker| text.contains(marker)) {
                marked.push(path);
            }
        }
    }
    Ok(marked)
}

#[cfg(test)]
mod tests {
    use super::{IGNORED_SOAKS, SOAKS};
    use std::path::Path;

    #[test]
    fn every_soak_has_a_test_with_soak_mode() {
        let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/tests");
        for (name, _) in SOAKS {
            let text = std::fs::read_to_string(tests.join(name).with_extension("rs")).expect(name);
            assert!(text.contains("soak()"), "{name} has no soak mode");
        }
        for (name, _, filter) in IGNORED_SOAKS {
            let path = tests.join(filter.trim_end_matches(':').replace("::", "/")).with_extension("rs");
            let text = std::fs::read_to_string(path).expect(name);
            assert!(text.contains("#[ignore"), "{name} has no ignored test");
        }
    }
}
