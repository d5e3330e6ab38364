//! `cargo xtask wasm ...`: runs cargo with the compiler, target, target directory and test runner for wasm.

use crate::project::Project;
use crate::toolchain::WasmToolchain;
use anyhow::{Context, Result};
use std::env::consts::EXE_SUFFIX;
use std::path::PathBuf;
use std::process::Command;

/// Run a cargo command for wasm32. Tests run in headless Chromium.
#[derive(clap::Args)]
#[command(
    after_help = "Examples:\n  cargo xtask wasm check -p skylark-wasm\n  cargo xtask wasm test -p skylark-wasm --tests"
)]
pub(crate) struct Args {
    /// A cargo subcommand and its arguments.
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    cargo: Vec<String>,
}

pub(crate) fn run(project: &Project, args: &Args) -> Result<()> {
    let toolchain = WasmToolchain::find_or_set_up(project)?;
    let (subcommand, rest) = args.cargo.split_first().context("specify a cargo command, such as `check`")?;
    let mut cargo = toolchain.cargo(project, subcommand);
    if subcommand == "test" {
        cargo.env("CARGO_TARGET_WASM32_UNKNOWN_UNKNOWN_RUNNER", runner(project)?);
    }
    project.run(cargo.args(rest))
}

/// Returns a command that runs the tests of `skylark-wasm` in Chromium.
pub(crate) fn tests(project: &Project) -> Result<Command> {
    let mut cargo = WasmToolchain::find_or_set_up(project)?.cargo(project, "test");
    cargo
        .args(["--package", "skylark-wasm", "--all-features", "--tests"])
        .env("CARGO_TARGET_WASM32_UNKNOWN_UNKNOWN_RUNNER", runner(project)?)
        // Timeouts in seconds, long enough for a loaded host.
        .env("WASM_BINDGEN_TEST_TIMEOUT", "120")
        .env("WASM_BINDGEN_TEST_DRIVER_TIMEOUT", "60");
    Ok(cargo)
}

/// Builds the wasm-bindgen tool at the version in Cargo.lock and returns its path.
pub(crate) fn bindgen(project: &Project) -> Result<PathBuf> {
    build_tool(project, "build wasm-bindgen", "skylark-bindgen", &[])
}

/// Builds the wasm-bindgen test runner at the version in Cargo.lock and returns its path.
fn runner(project: &Project) -> Result<PathBuf> {
    build_tool(project, "build the wasm-bindgen test runner", "skylark-wasm-runner", &["--features", "runner"])
}

fn build_tool(project: &Project, description: &str, name: &str, features: &[&str]) -> Result<PathBuf> {
    project.step(description, || {
        let mut cargo = project.cargo();
        cargo.args(["build", "--quiet", "--package", "skylark-bindgen", "--profile", "tool", "--bin", name]);
        project.run(cargo.args(features))
    })?;
    Ok(project.target.join("tool").join(format!("{name}{EXE_SUFFIX}")))
}
