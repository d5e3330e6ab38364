//! The basic tier, which is what `cargo xtask test` runs without arguments.
//!
//! Invariant: its tests need only Rust, a C compiler and Node.js. They run without root, on Linux and macOS, and use the
//! builds of `cargo xtask play`. Each suite here runs a part of the suite with the same name in [`mod@suites`].

use super::Build;
use super::suites::{self, Run, Schedule, Suite, suite};
use crate::project::Project;
use crate::{native, tools};
use anyhow::{Context, Result};
use std::path::PathBuf;

/// The name prefixes of this tier's black-box tests.
pub(super) const SERVER_TESTS: &[&str] = &[
    "admin::",
    "cli_status::",
    "failover::acked_messages_survive_leader_kills",
    "kill9::",
    "lite::",
    "stores::",
    "tokens::",
];
/// The files in tests/browser that use the npm package in Node.js against a real server.
pub(super) const NODE_FILES: &[&str] = &["nameservers", "restarts", "transactions"];
/// The files in tests/browser that this tier runs if it finds Chromium.
pub(super) const CHROMIUM_FILES: &[&str] = &["overview", "tab"];
/// The suites of which this tier runs every test.
pub(super) const COMPLETE_SUITES: &[&str] = &["page", "unit"];

const SUITES: &[Suite] = &[
    suite("page", "type checks and unit tests of the playground", suites::page).needs(&[], &[Build::Console]),
    suite("sim", "a few simulated clusters and edges with faults", simulate).needs(&[], &[Build::DebugSimulator]),
    suites::UNIT,
    suite("server", "real server processes: kills, a Raft failover, tokens and the stores of earlier releases", server)
        .needs(&[], &[Build::Tests])
        .runs(Schedule::Exclusive),
    suite("wasm", "the npm package in Node.js, with its own broker and with a real server", package)
        .needs(&[], &[Build::Tests, Build::Console])
        .runs(Schedule::Exclusive),
    suite("browser", "the playground in the installed browser", browser)
        .needs(&[], &[Build::Tests, Build::Console])
        .runs(Schedule::Shared),
];

/// Returns the suites that can run on this host.
pub(super) fn suites() -> impl Iterator<Item = &'static Suite> {
    SUITES.iter().filter(|suite| suite.name != "browser" || has_browser())
}

pub(super) fn has_browser() -> bool {
    tools::chromium().or_else(tools::firefox).is_some()
}

fn simulate(project: &Project, _: &Run<'_>) -> Result<()> {
    let simulator = native::binary(project, "skylark-sim");
    ["--seeds 12 --minutes 2", "--edge --seeds 4"]
        .iter()
        .try_for_each(|args| project.run(project.command(&simulator).args(args.split(' '))))
}

fn server(project: &Project, run: &Run<'_>) -> Result<()> {
    run.libtest(project, |binary, name| binary.is_black_box() && SERVER_TESTS.iter().any(|it| name.starts_with(it)))
}

fn package(project: &Project, run: &Run<'_>) -> Result<()> {
    let files = [paths(project, NODE_FILES), suites::node_test_files(project, "wasm/npm/test")?].concat();
    project.run(&mut run.node(project, files)?)
}

fn browser(project: &Project, run: &Run<'_>) -> Result<()> {
    if tools::chromium().is_some() {
        return project.run(&mut run.node(project, paths(project, CHROMIUM_FILES))?);
    }
    // The playground's other tests need Playwright, which cannot drive a stock Firefox.
    let mut node = run.node(project, paths(project, &["first-page"]))?;
    project.run(node.env("SKYLARK_ENGINE", "firefox").env("FIREFOX", tools::firefox().context("no browser found")?))
}

fn paths(project: &Project, names: &[&str]) -> Vec<PathBuf> {
    names.iter().map(|name| project.root.join(format!("tests/browser/{name}.test.mjs"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test::Tier;
    use crate::tools::Tool;

    #[test]
    fn the_tier_needs_only_the_tools_of_play() {
        for suite in SUITES {
            assert!(
                suite.all_tools(Tier::Basic).all(|tool| [Tool::Node, Tool::Wasm].contains(&tool)),
                "{}",
                suite.name
            );
        }
    }

    #[test]
    fn every_prefix_names_existing_tests() {
        for prefix in SERVER_TESTS {
            let (module, test) = prefix.split_once("::").expect(prefix);
            let read = |suffix| std::fs::read_to_string(format!("../tests/tests/{module}{suffix}"));
            assert!(read(".rs").or_else(|_| read("/mod.rs")).expect(prefix).contains(test), "{prefix}");
        }
    }
}
