//! Finds Node.js and installs the packages in package-lock.json.
//!
//! Packages are installed only from the lock file, without running their install scripts. They provide `wasm-opt`,
//! `tsc`, `vite` and the browser test driver.

use crate::project::{Project, hash_files};
use crate::tools::{self, Tool};
use anyhow::{Context, Result};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

pub(crate) struct Node {
    root: PathBuf,
}

impl Node {
    /// Finds Node.js and installs the packages in the lock file, unless they are up to date.
    pub(crate) fn set_up(project: &Project) -> Result<Self> {
        tools::ensure(project, &[Tool::Node])?;
        let root = &project.root;
        let manifests = [
            "package.json",
            "package-lock.json",
            ".npmrc",
            "wasm/npm/package.json",
            "www/package.json",
            "tests/browser/package.json",
            "xtask/typedoc/package.json",
        ];
        let manifests: Vec<PathBuf> = manifests.iter().map(|name| root.join(name)).collect();
        let inputs = hash_files(&manifests.iter().map(PathBuf::as_path).collect::<Vec<_>>())?;
        let remedy = "check the network; if a package.json was changed, run `npm install` and commit package-lock.json";
        project.step_if_changed(
            "install npm packages",
            &root.join("node_modules/.package-lock.json"),
            inputs,
            || install(project, root, &["ci"]).context(remedy),
        )?;
        Ok(Self { root: root.clone() })
    }

    /// Returns a command that runs the script `name` of an installed package. It avoids `node_modules/.bin`, which holds
    /// shell scripts on Windows.
    pub(crate) fn tool(&self, project: &Project, package: &str, name: &str) -> Command {
        let mut command = project.command("node");
        command.arg(self.root.join("node_modules").join(package).join("bin").join(name));
        command
    }

    /// Optimizes a wasm module with `wasm-opt`.
    pub(crate) fn optimize(
        &self,
        project: &Project,
        options: &[impl AsRef<OsStr>],
        from: &Path,
        to: &Path,
    ) -> Result<()> {
        project.run(self.tool(project, "binaryen", "wasm-opt").args(options).arg(from).arg("-o").arg(to))
    }
}

/// Runs an npm command that installs exact versions into `dir`.
///
/// npm can wait forever for a stalled download, so each attempt has a timeout. The last attempt refreshes npm's cache,
/// whose metadata may be older than a requested version.
pub(crate) fn install(project: &Project, dir: &Path, args: &[&str]) -> Result<()> {
    let attempt = |cache_mode: &str, minutes: u64| {
        let mut npm = project.command("npm");
        npm.current_dir(dir).args(args).args(["--ignore-scripts", "--no-audit", "--no-fund", cache_mode]);
        project.run_with_timeout(&mut npm, Duration::from_mins(minutes))
    };
    attempt("--prefer-offline", 10).or_else(|error| {
        project.print(&format!("  {error}; retrying"));
        attempt("--prefer-online", 60)
    })
}
