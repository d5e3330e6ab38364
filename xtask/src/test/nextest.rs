//! Builds the native tests once, and runs selections of them with cargo-nextest (.config/nextest.toml).
//!
//! One cargo invocation builds all tests, so that they share one feature set. The runs use its saved metadata and do
//! not call cargo, which would wait for every other build in the same directory.

use crate::project::{Project, make_dir};
use anyhow::Result;
use std::fs::File;
use std::process::Command;

/// Selects the packages whose tests run natively. The `sim` and `wasm` suites test the others.
pub(super) const PACKAGES: [&str; 4] =
    ["--workspace", "--exclude=skylark-sim", "--exclude=skylark-wasm", "--exclude=skylark-bindgen"];

pub(crate) fn build(project: &Project) -> Result<()> {
    project.step("build the native tests", || {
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

/// Returns the filterset of the tests whose name contains one of `texts`, or whose package one of them names. Without
/// texts, it selects all tests. nextest rejects a package or binary pattern that matches nothing, so a text is never both.
pub(super) fn filterset(texts: &[String]) -> String {
    let select = |text: &String| {
        let is_package = text == "xtask" || text.starts_with("skylark-");
        if is_package { format!("package({text})") } else { format!("test(~{text})") }
    };
    if texts.is_empty() { "all()".to_owned() } else { texts.iter().map(select).collect::<Vec<_>>().join(" | ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_selects_either_a_package_or_test_names() {
        assert_eq!(filterset(&["skylark-core".into(), "cli::".into()]), "package(skylark-core) | test(~cli::)");
        assert_eq!(filterset(&[]), "all()");
    }
}
