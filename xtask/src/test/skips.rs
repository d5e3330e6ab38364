//! Collects the tests that skipped themselves, for the summaries of `cargo xtask test` and `soak`.
//!
//! A server test that cannot run on this host appends `NAME: REASON` to the file in `SKYLARK_SKIP_LOG`
//! (tests/src/skip.rs). The test itself fails if `CI=true`.

use crate::project::make_dir;
use anyhow::{Context, Result};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The file that lists the skipped tests of one xtask run. It is deleted on drop.
pub(crate) struct SkipLog(PathBuf);

impl SkipLog {
    /// Creates an empty file in `dir` for recording skipped tests.
    pub(crate) fn create(dir: &Path) -> Result<Self> {
        make_dir(dir)?;
        let path = std::path::absolute(dir.join(format!("skipped-{}.txt", std::process::id())))?;
        fs::write(&path, "").with_context(|| format!("cannot write {}", path.display()))?;
        Ok(Self(path))
    }

    /// Configures `command` so that each test that skips itself records its name and reason in this log file.
    pub(crate) fn attach(&self, command: &mut Command) {
        command.env("SKYLARK_SKIP_LOG", &self.0);
    }

    /// Prints each skipped test with its reason. Returns a suffix for the summary line, which is empty if no test was
    /// skipped.
    pub(crate) fn report(self) -> Result<String> {
        let text = fs::read_to_string(&self.0).with_context(|| format!("cannot read {}", self.0.display()))?;
        let skipped = first_line_per_test(&text);
        if skipped.is_empty() {
            return Ok(String::new());
        }
        println!("\nThese tests could not run on this host, which is a failure when CI=true:");
        for line in &skipped {
            println!("  {line}");
        }
        Ok(format!(", {} {} skipped", skipped.len(), if skipped.len() == 1 { "test" } else { "tests" }))
    }
}

impl Drop for SkipLog {
    fn drop(&mut self) {
        drop(fs::remove_file(&self.0));
    }
}

/// Returns one line for each test, sorted by name. With `--repeat`, the log has a line for every run.
fn first_line_per_test(log: &str) -> Vec<&str> {
    let mut names = BTreeSet::new();
    let mut lines: Vec<&str> = log.lines().filter(|line| names.insert(line.split(": ").next())).collect();
    lines.sort_unstable();
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_test_is_listed_once() {
        let log = "power::b: mount: /tmp/1\npower::a: no root\npower::b: mount: /tmp/2\n";
        assert_eq!(first_line_per_test(log), ["power::a: no root", "power::b: mount: /tmp/1"]);
    }
}
