//! `cargo xtask audit` and the `deny` suite: check dependencies against deny.toml.
//!
//! cargo-deny checks the licenses, sources and duplicate versions of crates. This module checks the sources of all npm
//! packages and the licenses of those that ship. Only `audit` also checks RustSec's advisories: that needs the network,
//! and its result can change without a commit.

use crate::project::Project;
use crate::tools::{self, Tool};
use anyhow::{Context, Result, bail};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fs;

/// Check dependencies against deny.toml: licenses, sources, duplicate versions and RustSec advisories.
#[derive(clap::Args)]
#[command(after_help = "Example: cargo xtask audit")]
pub(crate) struct AuditArgs {
    /// Use the advisory database that an earlier run downloaded, instead of updating it.
    #[arg(long)]
    offline: bool,
}

/// The part of deny.toml that also applies to npm packages.
#[derive(Deserialize)]
struct DenyConfig {
    licenses: Licenses,
}

#[derive(Deserialize)]
struct Licenses {
    allow: Vec<String>,
}

/// Contents of package-lock.json.
#[derive(Deserialize)]
pub(crate) struct NpmLock {
    pub(crate) packages: BTreeMap<String, NpmPackage>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct NpmPackage {
    pub(crate) version: String,
    pub(crate) license: String,
    /// The package's download URL. Because of a setting in `.npmrc`, npm omits it for packages from the registry.
    resolved: Option<String>,
    /// Whether the entry is a symlink to a workspace package.
    link: bool,
    dev: bool,
    dev_optional: bool,
}

impl NpmPackage {
    /// Returns whether the package may be bundled into the playground.
    pub(crate) fn ships(&self) -> bool {
        !self.link && !self.dev && !self.dev_optional
    }
}

pub(crate) fn run(project: &Project, args: &AuditArgs) -> Result<()> {
    tools::ensure(project, &[Tool::Deny])?;
    check_policy(project)?;
    let mut deny = project.cargo_at("cargo-deny");
    deny.args(["--locked", "check", "advisories"]).args(args.offline.then_some("--disable-fetch"));
    project.run(&mut deny).context(
        "the advisory check failed. For an advisory, update the crate or record the reason to accept it in deny.toml; if \
         the database could not be downloaded from github.com, retry with network access or pass --offline",
    )
}

/// Runs the `deny` suite, which needs no advisory database.
pub(crate) fn check(project: &Project) -> Result<()> {
    check_policy(project)?;
    project.print("RustSec advisories were not checked; run `cargo xtask audit`");
    Ok(())
}

fn check_policy(project: &Project) -> Result<()> {
    let mut deny = project.cargo_at("cargo-deny");
    project.run(deny.args(["--locked", "check", "licenses", "bans", "sources"]))?;
    // The fuzz targets have their own lock file, which goes stale when core's dependencies change.
    let tree = ["tree", "--locked", "--depth=0", "--manifest-path", "tests/fuzz/Cargo.toml"];
    project.run(project.cargo().args(tree)).context("update tests/fuzz/Cargo.lock with `cargo update --workspace`")?;

    let read = |name| fs::read_to_string(project.root.join(name)).with_context(|| format!("cannot read {name}"));
    let config: DenyConfig = toml::from_str(&read("deny.toml")?).context("deny.toml")?;
    let lock: NpmLock = serde_json::from_str(&read("package-lock.json")?).context("package-lock.json")?;
    let violations = npm_violations(&lock, &config.licenses.allow);
    if !violations.is_empty() {
        bail!("package-lock.json has packages that are not allowed:\n  {}", violations.join("\n  "));
    }
    project.print("npm packages ok");
    Ok(())
}

/// Describes each package that is not from the registry, or that ships under a license that is not in `allowed`. The
/// license must match exactly, so an expression such as `MIT OR GPL-3.0` is reported too.
fn npm_violations(lock: &NpmLock, allowed: &[String]) -> Vec<String> {
    let mut violations = Vec::new();
    for (name, package) in lock.packages.iter().filter(|(_, package)| !package.link) {
        if let Some(resolved) = &package.resolved {
            violations.push(format!("{name}: resolved from {resolved} instead of by name from the registry"));
        }
        if package.ships() && !allowed.contains(&package.license) {
            violations.push(format!("{name}: license `{}` is not listed in deny.toml", package.license));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn npm_licenses_and_sources_are_checked() {
        let lock = r#"{"packages": {
            "allowed": {"license": "MIT"},
            "build-tool": {"license": "GPL-3.0", "dev": true},
            "workspace": {"resolved": "www", "link": true},
            "copyleft": {"license": "GPL-3.0"},
            "from-git": {"license": "MIT", "dev": true, "resolved": "git+ssh://example.org/a"},
            "unlicensed": {}
        }}"#;
        let violations = npm_violations(&serde_json::from_str(lock).expect("valid lock file"), &["MIT".into()]);
        let names: Vec<_> = violations.iter().filter_map(|violation| violation.split(':').next()).collect();
        assert_eq!(names, ["copyleft", "from-git", "unlicensed"]);
    }
}
