//! `cargo xtask test`: runs the suites of one [`Tier`], after it installs the tools that the tier may install.
//!
//! All builds start at once, and each suite starts when its builds are done and its [`Schedule`] allows it. A failed
//! build fails only the suites that need it. The summary's last line counts the suites: `N passed, N failed`.

mod basic;
mod builds;
mod changes;
pub(crate) mod nextest;
pub(crate) mod skips;
pub(crate) mod suites;

pub(crate) use builds::{Build, Builds};

use crate::project::{Project, seconds};
use crate::{cache, tools};
use anyhow::{Result, bail};
use skips::SkipLog;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};
use suites::{Run, SUITES, Schedule, Suite};

/// Run the tests that need only Rust and Node.js, another tier, or the named suites.
#[derive(clap::Args)]
#[command(
    after_help = "Examples:\n  cargo xtask test\n  cargo xtask test --changed\n  cargo xtask test --all\n  cargo xtask test --release\n  cargo xtask test fmt clippy unit\n  cargo xtask test server --only full_disk --repeat 50"
)]
pub(crate) struct TestArgs {
    /// Suites to run in full. `--release --list` describes them.
    suites: Vec<String>,
    /// Also run the lints, the official clients and the tests that need root. As root on Debian, install their tools.
    #[arg(long, conflicts_with_all = ["changed", "release"])]
    all: bool,
    /// Run the part of --all that plain `cargo xtask test` leaves out on a host with Chromium.
    #[arg(long, conflicts_with_all = ["all", "changed", "release"])]
    remaining: bool,
    /// Run only the checks and tests for the files that differ from REV [default: the upstream branch, or else main].
    #[arg(long, value_name = "REV", require_equals = true, conflicts_with_all = ["release", "only"])]
    #[expect(clippy::option_option, reason = "clap's form of a flag with an optional value")]
    changed: Option<Option<String>>,
    /// Test the shipped artifacts, with size limits and complete matrices.
    #[arg(long)]
    release: bool,
    /// List the suites that would run.
    #[arg(long)]
    list: bool,
    /// Run the suites N times, to find flaky tests.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    repeat: u32,
    /// Run only the Rust tests and Node.js test files whose name contains this text. A suite of such tests fails if
    /// none matches. Checks such as fmt ignore the text.
    #[arg(long, value_name = "TEXT", requires = "suites")]
    only: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tier {
    /// The tests that `changes` selects, and few simulator seeds.
    Changed,
    /// The tests that `basic` defines.
    Basic,
    /// A short form of every task, on development builds.
    All,
    /// [`Tier::All`] without the tests of [`Tier::Basic`].
    Remaining,
    /// The suites on the command line, on development builds.
    Named,
    /// Everything, on the shipped artifacts.
    Release,
}

impl Tier {
    /// Returns whether suites include the planted bugs and [`suites::LONG_FILES`].
    fn has_long_tests(self) -> bool {
        matches!(self, Self::Changed | Self::Named | Self::Release)
    }
}

/// A suite to run, and the texts that select its tests. Without any text, all its tests run.
type Selected = (&'static Suite, Vec<String>);

/// The outcome of one run of a suite.
struct Outcome {
    name: &'static str,
    /// The suite's duration, or `None` if it failed.
    duration: Option<Duration>,
    /// The duration in seconds and the name of each test.
    tests: Vec<(f64, String)>,
    /// The first lines of the report on a failed test.
    failure: String,
}

/// Installs the tools of [`Tier::All`].
pub(crate) fn set_up(project: &Project) -> Result<()> {
    let tools: Vec<_> = suites_of(Tier::All).iter().flat_map(|suite| suite.all_tools(Tier::All)).collect();
    tools::ensure(project, &tools)
}

pub(crate) fn run(project: &Project, args: &TestArgs) -> Result<()> {
    let start = Instant::now();
    let (tier, selected) = select(project, args)?;
    if args.list || tier == Tier::Changed {
        for (suite, only) in &selected {
            let about = if only.is_empty() { suite.about.to_owned() } else { format!("only {}", only.join(", ")) };
            println!("{:<12} {about}", suite.name);
        }
    }
    if args.list {
        return Ok(());
    }
    let needed: BTreeSet<Build> = selected.iter().flat_map(|(suite, _)| suite.builds).copied().collect();
    let tools: Vec<_> = selected.iter().flat_map(|(suite, _)| suite.all_tools(tier)).collect();
    if tier == Tier::Basic {
        tools::ensure_without_system_packages(project, &tools)?;
    } else {
        tools::ensure(project, &tools)?;
    }
    warn_of_full_disk();
    cache::restore(project)?;

    let skip_log = SkipLog::create(&project.logs())?;
    let builds = Builds::new(project, tier);
    let outcomes = Mutex::new(Vec::new());
    let run_all = |schedule: Schedule, workers: usize| {
        let queue = Mutex::new(selected.iter().filter(|(suite, _)| suite.schedule == schedule));
        let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
        let work = || {
            while let Some((suite, only)) = next() {
                for _ in 0..args.repeat {
                    let outcome = run_one(project, suite, &Run { builds: &builds, only, skip_log: &skip_log });
                    outcomes.lock().unwrap_or_else(PoisonError::into_inner).push(outcome);
                }
            }
        };
        thread::scope(|scope| (0..workers).for_each(|_| drop(scope.spawn(work))));
    };
    thread::scope(|scope| {
        for &build in &needed {
            let builds = &builds;
            // Each suite that needs a failed build reports the error.
            scope.spawn(move || drop(builds.wait_for(build)));
        }
        scope.spawn(|| run_all(Schedule::Background, 2));
        run_all(Schedule::Exclusive, 1);
        for &build in &needed {
            drop(builds.wait_for(build));
        }
        run_all(Schedule::Shared, 2);
    });
    if matches!(tier, Tier::All | Tier::Remaining | Tier::Release)
        && args.suites.is_empty()
        && let Err(error) = cache::save(project)
    {
        println!("  cannot save the build cache, so the next clone will build from scratch: {error:#}");
    }

    let outcomes = outcomes.into_inner().unwrap_or_else(PoisonError::into_inner);
    print_times(&builds, &outcomes, start.elapsed());
    let failed = outcomes.iter().filter(|outcome| outcome.duration.is_none()).count();
    if args.suites.is_empty() {
        print_omissions(tier);
    }
    for Outcome { name, failure, .. } in outcomes.iter().filter(|outcome| !outcome.failure.is_empty()) {
        println!("\nFirst failure of {name}:\n{failure}");
    }
    let skipped = skip_log.report()?;
    println!("\n{} passed, {failed} failed{skipped}", outcomes.len() - failed);
    if failed > 0 {
        warn_of_full_disk();
        std::process::exit(1);
    }
    Ok(())
}

/// Names the tests that `tier` leaves out, and the commands that run them.
fn print_omissions(tier: Tier) {
    if tier == Tier::Basic {
        if !basic::has_browser() {
            println!("\nThe playground was not tested in a browser. Install Chrome or Firefox, or set CHROMIUM=PATH.");
        }
        println!("\nLeft out, for `cargo xtask test --all`, which needs Linux, root, Java, Go and browsers:");
        for suite in suites_of(Tier::Remaining) {
            let part = if basic::suites().any(|ran| ran.name == suite.name) { "the rest of: " } else { "" };
            println!("  {:<9} {part}{}", suite.name, suite.about);
        }
    }
    if !tier.has_long_tests() {
        let names: Vec<_> = SUITES.iter().filter(|suite| suite.release_only).map(|suite| suite.name).collect();
        println!("\nLeft out, for `cargo xtask test --release`:");
        println!("  the optimized builds and their size limits, and the complete gRPC matrix");
        println!("  the planted bugs, and the simulator seeds that reach every coverage point");
        println!("  the suites {}\n  the browser tests {}", names.join(", "), suites::LONG_FILES.join(", "));
    }
}

/// Names a cause of failures that looks like a fault in the product.
fn warn_of_full_disk() {
    let dir = std::env::temp_dir();
    let table = crate::project::stdout_of("df", &["-P", &dir.to_string_lossy()]).unwrap_or_default();
    let used = table.split_whitespace().find_map(|field| field.strip_suffix('%')?.parse::<u8>().ok());
    if let Some(used @ 75..) = used {
        println!(
            "The disk of {} is {used}% full, which makes brokers delete or refuse messages. Free space, or set TMPDIR.",
            dir.display()
        );
    }
}

fn select(project: &Project, args: &TestArgs) -> Result<(Tier, Vec<Selected>)> {
    if let Some(base) = &args.changed {
        if let Some(name) = args.suites.first() {
            bail!("--changed selects the suites itself; if `{name}` is a revision, write --changed={name}");
        }
        return Ok((Tier::Changed, changes::select(project, base.as_deref())?));
    }
    if let Some(unknown) = args.suites.iter().find(|name| SUITES.iter().all(|suite| suite.name != **name)) {
        let names: Vec<_> = SUITES.iter().map(|suite| suite.name).collect();
        bail!("unknown suite `{unknown}`; the suites are {}", names.join(", "));
    }
    let tier = match args {
        TestArgs { release: true, .. } => Tier::Release,
        TestArgs { all: true, .. } => Tier::All,
        TestArgs { remaining: true, .. } => Tier::Remaining,
        _ if args.suites.is_empty() => Tier::Basic,
        _ => Tier::Named,
    };
    let suites = match &args.suites[..] {
        [] => suites_of(tier),
        names => SUITES.iter().filter(|suite| names.iter().any(|name| name == suite.name)).collect(),
    };
    Ok((tier, suites.into_iter().map(|suite| (suite, Vec::from_iter(args.only.clone()))).collect()))
}

fn suites_of(tier: Tier) -> Vec<&'static Suite> {
    let all = SUITES.iter().filter(|suite| tier == Tier::Release || !suite.release_only);
    match tier {
        Tier::Basic => basic::suites().collect(),
        Tier::Remaining => all.filter(|suite| !basic::COMPLETE_SUITES.contains(&suite.name)).collect(),
        _ => all.collect(),
    }
}

fn run_one(project: &Project, suite: &'static Suite, run: &Run<'_>) -> Outcome {
    let path = project.logs().join(format!("{}.log", suite.name));
    let result = project.logging_to(path.clone()).and_then(|project| {
        suite.builds.iter().try_for_each(|build| run.builds.wait_for(*build))?;
        println!("- {} ...", suite.name);
        let start = Instant::now();
        (suite.run)(&project.with_niceness(if suite.schedule == Schedule::Background { 19 } else { 0 }), run)?;
        Ok(start.elapsed())
    });
    let log = String::from_utf8_lossy(&fs::read(&path).unwrap_or_default()).into_owned();
    match &result {
        Ok(duration) => println!("{:<12} ok      {:>8}", suite.name, seconds(*duration)),
        // Print in one call, so that the output of other suites is not interleaved.
        Err(error) => println!("{:<12} FAILED\n{}{}: {error:#}\n", suite.name, log_tail(&log, &path), suite.name),
    }
    // A suite whose build failed has no log.
    let describe = |error| Some(first_failure(&log)).filter(|text| !text.is_empty()).unwrap_or(format!("  {error:#}"));
    let failure = result.as_ref().err().map_or_default(describe);
    Outcome {
        name: suite.name,
        duration: result.ok(),
        failure,
        tests: log.lines().filter_map(parse_test_time).collect(),
    }
}

/// Returns the last lines of a suite's log, indented and without the passed tests.
fn log_tail(log: &str, path: &Path) -> String {
    const MAX_LINES: usize = 400;
    let has_passed = |line: &str| line.ends_with(" ... ok") || parse_test_time(line.trim_start()).is_some();
    let lines: Vec<_> = log.lines().filter(|line| !has_passed(line)).collect();
    let head = format!("    (the full log is in {})\n", path.display());
    lines[lines.len().saturating_sub(MAX_LINES)..].iter().fold(head, |tail, line| tail + "    " + line + "\n")
}

/// Returns the start of the first failure in a log. The summary repeats it, because CI may show only the last lines.
fn first_failure(log: &str) -> String {
    let report = log.lines().skip_while(|line| !line.contains("failing tests:") && !line.contains("panicked at"));
    // Without the stack frames, the following failures fit too.
    let is_frame = |line: &str| line.trim_start().starts_with("at ");
    let lines =
        report.filter(|line| !line.trim().is_empty() && !is_frame(line)).take(30).map(|line| format!("  {line:.200}"));
    lines.collect::<Vec<_>>().join("\n")
}

/// Returns the seconds and the name of a passed test, from a line of nextest or of Node.js's `spec` reporter.
fn parse_test_time(line: &str) -> Option<(f64, String)> {
    if let Some(rest) = line.trim_start().strip_prefix("PASS [") {
        let (time, rest) = rest.split_once("s]")?;
        return Some((time.trim().parse().ok()?, rest.rsplit(' ').next()?.to_owned()));
    }
    let (name, time) = line.strip_prefix("✔ ")?.strip_suffix("ms)")?.rsplit_once(" (")?;
    Some((time.parse::<f64>().ok()? / 1000.0, name.to_owned()))
}

fn print_times(builds: &Builds, outcomes: &[Outcome], total: Duration) {
    println!("\nBuilds (they overlap with each other and with the suites):");
    for (description, duration) in builds.durations() {
        println!("  {:>9}  {description}", seconds(duration));
    }
    println!("Suites:");
    for Outcome { name, duration, .. } in outcomes {
        println!("  {:>9}  {name}", duration.map_or("FAILED".into(), seconds));
    }
    let tests = outcomes.iter().flat_map(|suite| suite.tests.iter().map(|(time, test)| (*time, suite.name, test)));
    let mut tests: Vec<_> = tests.collect();
    tests.sort_by(|a, b| b.0.total_cmp(&a.0));
    if !tests.is_empty() {
        println!("Slowest tests:");
    }
    for (time, suite, test) in tests.iter().take(10) {
        println!("  {time:>7.1} s  {suite}: {test}");
    }
    println!("Total: {} min {} s", total.as_secs() / 60, total.as_secs() % 60);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn test_times_are_read_from_both_runners() {
        let nextest = "        PASS [  12.500s] ( 3/20) skylark-tests::server kill9::with_sync_flush";
        assert_eq!(parse_test_time(nextest), Some((12.5, "kill9::with_sync_flush".into())));
        assert_eq!(
            parse_test_time("✔ a tab (one of two) opens (250ms)"),
            Some((0.25, "a tab (one of two) opens".into()))
        );
        assert_eq!(parse_test_time("ℹ duration_ms 250"), None);
    }
}
