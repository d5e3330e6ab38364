//! The unoptimized native build, which `cargo xtask play` and the tests share.
//!
//! Invariant: every command selects the same packages and their development dependencies. Cargo then resolves the same
//! features, and compiles each crate once.

use crate::project::Project;
use anyhow::{Context, Result};
use serde_json::Value;
use std::env::consts::EXE_SUFFIX;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Selects the packages whose tests run natively. The `sim` suite tests the simulator.
pub(crate) const PACKAGES: [&str; 3] = ["--workspace", "--exclude=skylark-bindgen", "--exclude=skylark-sim"];

/// Builds the binary `skylark` or `skylark-sim`.
pub(crate) fn build_binary(project: &Project, name: &str) -> Result<()> {
    let mut cargo = project.cargo();
    cargo.args(["build", "--quiet", "--bin", name]).args(PACKAGES.iter().filter(|flag| !flag.ends_with(name)));
    // Cargo enables the features of development dependencies only if it builds a test or an example.
    project.step(&format!("build {name}"), || project.run(cargo.arg("--example=transaction")))
}

pub(crate) fn binary(project: &Project, name: &str) -> PathBuf {
    project.target.join(format!("debug/{name}{EXE_SUFFIX}"))
}

/// Builds all tests, and the `skylark` binary.
pub(crate) fn build_tests(project: &Project) -> Result<Vec<TestBinary>> {
    project.step("build the native tests", || {
        let mut cargo = project.cargo();
        cargo.args(["test", "--quiet", "--no-run", "--message-format=json-render-diagnostics"]).args(PACKAGES);
        let messages = Project::output(cargo.stderr(Stdio::inherit())).context("see the compiler's errors above")?;
        Ok(messages.lines().filter_map(TestBinary::from_message).collect())
    })
}

/// A compiled test target. Running it directly avoids cargo, which would wait for every other build in its directory.
pub(crate) struct TestBinary {
    pub(crate) package: String,
    target: String,
    executable: PathBuf,
    package_dir: PathBuf,
}

impl TestBinary {
    fn from_message(line: &str) -> Option<Self> {
        let message = serde_json::from_str::<Value>(line).ok().filter(|message| message["profile"]["test"] == true)?;
        // A package ID ends in `DIR#NAME@VERSION`, or in `NAME#VERSION` if the directory has the package's name.
        let (url, fragment) = message["package_id"].as_str()?.rsplit_once('#')?;
        let package = fragment.split_once('@').map_or(url.rsplit('/').next()?, |(name, _)| name);
        Some(Self {
            package: package.to_owned(),
            target: message["target"]["name"].as_str()?.to_owned(),
            executable: message["executable"].as_str()?.into(),
            package_dir: Path::new(message["manifest_path"].as_str()?).parent()?.into(),
        })
    }

    /// Returns whether this binary has the black-box tests of tests/tests.
    pub(crate) fn is_black_box(&self) -> bool {
        self.package == "skylark-tests" && self.target == "server"
    }

    pub(crate) fn test_names(&self, project: &Project) -> Result<Vec<String>> {
        let list = Project::output(self.command(project).arg("--list"))?;
        Ok(list.lines().filter_map(|line| line.strip_suffix(": test")).map(String::from).collect())
    }

    pub(crate) fn command(&self, project: &Project) -> Command {
        let mut command = project.command(&self.executable);
        command.current_dir(&self.package_dir);
        command
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_test_executables_are_read_from_cargo() {
        let package = |id: &str, is_test: bool| {
            let message = serde_json::json!({
                "package_id": id, "profile": {"test": is_test}, "target": {"name": "a"},
                "executable": "/a/target/a", "manifest_path": "/a/Cargo.toml",
            });
            TestBinary::from_message(&message.to_string()).map(|binary| binary.package)
        };
        assert_eq!(package("path+file:///a/core#skylark-core@0.1.0", true).as_deref(), Some("skylark-core"));
        assert_eq!(package("path+file:///a@b/xtask#0.1.0", true).as_deref(), Some("xtask"));
        assert_eq!(package("path+file:///a/xtask#0.1.0", false), None);
    }
}
