//! `cargo xtask test`: installs the missing tools, then runs the suites of one [`Tier`].
//!
//! All builds start at once, and each suite starts when its builds are done and its [`Schedule`] allows it. A failed
//! build fails only the suites that need it. The summary's last line counts the suites: `N passed, N failed`.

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

/// Set up and run all test suites, or only the named ones.
#[derive(clap::Args)]
#[command(
    after_help = "Examples:\n  cargo xtask test --changed\n  cargo xtask test\n  cargo xtask test --release\n  cargo xtask test fmt clippy unit\n  cargo xtask test server --only full_disk --repeat 50"
)]
pub(crate) struct Args {
    /// Suites to run (default: all).
    suites: Vec<String>,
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
    /// Every scenario once, on development builds.
    Default,
    /// Everything, on the shipped artifacts.
    Release,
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
}

pub(crate) fn run(project: &Project, args: &Args) -> Result<()> {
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
    let mut tools: Vec<_> = selected.iter().flat_map(|(suite, _)| suite.tools).copied().collect();
    tools.extend(needed.iter().flat_map(|build| build.tools(tier)));
    tools::ensure(project, &tools)?;
    let is_new = cache::restore(project)?;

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
        for build in needed {
            let builds = &builds;
            // Each suite that needs a failed build reports the error.
            scope.spawn(move || drop(builds.wait_for(build)));
        }
        scope.spawn(|| run_all(Schedule::Background, 2));
        run_all(Schedule::Exclusive, 1);
    });
    // All builds are done, so a run that is stopped later still speeds up the next one.
    if tier != Tier::Changed
        && args.suites.is_empty()
        && let Err(error) = cache::save(project, is_new)
    {
        println!("  cannot save the build cache, so the next clone will build from scratch: {error:#}");
    }
    run_all(Schedule::Shared, 2);

    let outcomes = outcomes.into_inner().unwrap_or_else(PoisonError::into_inner);
    print_times(&builds, &outcomes, start.elapsed());
    let failed = outcomes.iter().filter(|outcome| outcome.duration.is_none()).count();
    let skipped = skip_log.report()?;
    println!("\n{} passed, {failed} failed{skipped}", outcomes.len() - failed);
    if failed > 0 {
        warn_of_full_disk();
        std::process::exit(1);
    }
    Ok(())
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

fn select(project: &Project, args: &Args) -> Result<(Tier, Vec<Selected>)> {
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
    let tier = if args.release { Tier::Release } else { Tier::Default };
    let is_selected = |suite: &&Suite| match &args.suites[..] {
        [] => args.release || !suite.release_only,
        names => names.iter().any(|name| name == suite.name),
    };
    Ok((tier, SUITES.iter().filter(is_selected).map(|suite| (suite, Vec::from_iter(args.only.clone()))).collect()))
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
    Outcome { name: suite.name, duration: result.ok(), tests: log.lines().filter_map(parse_test_time).collect() }
}

/// Returns the last lines of a suite's log, indented and without the passed tests.
fn log_tail(log: &str, path: &Path) -> String {
    const MAX_LINES: usize = 400;
    let lines: Vec<_> = log.lines().filter(|line| parse_test_time(line.trim_start()).is_none()).collect();
    let head = format!("    (the full log is in {})\n", path.display());
    lines[lines.len().saturating_sub(MAX_LINES)..].iter().fold(head, |tail, line| tail + "    " + line + "\n")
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
