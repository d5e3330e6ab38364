//! Runs selections of the black-box tests with cargo-nextest (.config/nextest.toml), which gives each its own process.
//!
//! The runs use saved metadata and do not call cargo, which would wait for every other build in the same directory.

use crate::native::PACKAGES;
use crate::project::{Project, make_dir};
use anyhow::Result;
use std::fs::File;
use std::process::Command;

/// Builds the tests if necessary, and saves their metadata.
pub(crate) fn build(project: &Project) -> Result<()> {
    project.step("prepare the native tests for nextest", || {
        make_dir(&project.logs())?;
        let mut list = project.cargo();
        list.args(["nextest", "list", "--cargo-quiet", "--list-type=binaries-only", "--message-format=json"]);
        project.run(list.args(PACKAGES).stdout(File::create(project.logs().join("binaries.json"))?))?;
        let mut metadata = project.cargo();
        metadata.args(["metadata", "--quiet", "--format-version=1", "--no-deps"]);
        project.run(metadata.stdout(File::create(project.logs().join("packages.json"))?))
    })
}

/// Returns a command that runs the built tests that match the filterset `filter`.
pub(crate) fn run(project: &Project, filter: &str) -> Command {
    let mut nextest = project.command("cargo-nextest");
    nextest.args(["nextest", "run", "--filterset", filter]);
    nextest.arg("--binaries-metadata").arg(project.logs().join("binaries.json"));
    nextest.arg("--cargo-metadata").arg(project.logs().join("packages.json"));
    nextest
}

/// Returns the filterset of the tests whose name contains one of `texts`. Without texts, it selects all tests.
pub(super) fn filterset(texts: &[String]) -> String {
    let tests: Vec<_> = texts.iter().map(|text| format!("test(~{text})")).collect();
    if tests.is_empty() { "all()".to_owned() } else { tests.join(" | ") }
}
