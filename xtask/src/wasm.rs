//! `cargo xtask wasm ...`: runs cargo with the target and target directory for wasm.

use crate::project::Project;
use crate::tools::{self, Tool};
use crate::wasm_target;
use anyhow::{Context, Result};
use std::env::consts::EXE_SUFFIX;
use std::path::PathBuf;

/// Run a cargo command for wasm32.
#[derive(clap::Args)]
#[command(after_help = "Example: cargo xtask wasm check -p skylark-wasm")]
pub(crate) struct WasmArgs {
    /// A cargo subcommand and its arguments.
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    cargo: Vec<String>,
}

pub(crate) fn run(project: &Project, args: &WasmArgs) -> Result<()> {
    tools::ensure(project, &[Tool::Wasm])?;
    let (subcommand, rest) = args.cargo.split_first().context("specify a cargo command, such as `check`")?;
    project.run(wasm_target::cargo(project, subcommand).args(rest))
}

/// Builds the wasm-bindgen tool at the version in Cargo.lock and returns its path.
pub(crate) fn bindgen(project: &Project) -> Result<PathBuf> {
    project.step("build wasm-bindgen", || {
        project.run(project.cargo().args(["build", "--quiet", "--package", "skylark-bindgen", "--profile", "tool"]))
    })?;
    Ok(project.target.join(format!("tool/skylark-bindgen{EXE_SUFFIX}")))
}
