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
        project.step_if_changed(
            "install npm packages",
            &root.join("node_modules/.package-lock.json"),
            inputs,
            || {
                project.run(project.command("npm").args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"])).context(
                "`npm ci` failed; if a package.json was changed, run `npm install` once and commit package-lock.json",
            )
            },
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

    /// Optimizes a wasm module with `wasm-opt`. Retries once on failure, because Node 20 occasionally crashes (SIGSEGV)
    /// while running it.
    pub(crate) fn optimize(
        &self,
        project: &Project,
        options: &[impl AsRef<OsStr>],
        from: &Path,
        to: &Path,
    ) -> Result<()> {
        let attempt =
            || project.run(self.tool(project, "binaryen", "wasm-opt").args(options).arg(from).arg("-o").arg(to));
        attempt().or_else(|error| {
            project.print(&format!("  {error}; retrying"));
            attempt()
        })
    }
}
