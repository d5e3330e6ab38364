//! Compiles the server for the platforms of a release: static Linux binaries, and a type check for macOS.
//!
//! rustup's musl targets include the C library and `rust-lld` links them, so a C compiler is needed only for ring and
//! mimalloc.

use crate::play;
use crate::project::{Project, stdout_of};
use anyhow::{Context, Result, bail};
use serde_json::Value;
use std::env::consts::{ARCH, OS};
use std::path::{Path, PathBuf};

/// The architectures that get a Linux archive, named as by `uname -m`.
pub(super) const ARCHITECTURES: [&str; 2] = ["x86_64", "aarch64"];
const MACOS_TARGET: &str = "aarch64-apple-darwin";

pub(super) fn linux_target(arch: &str) -> String {
    format!("{arch}-unknown-linux-musl")
}

/// Returns the path of the binary that [`build_linux`] builds for `arch`.
pub(super) fn binary(project: &Project, arch: &str) -> PathBuf {
    project.target.join(linux_target(arch)).join("release/skylark")
}

/// Returns the emulator that runs a binary for `arch`, or `None` if this host can run it.
pub(super) fn emulator(arch: &str) -> Option<String> {
    (arch != ARCH).then(|| format!("qemu-{arch}-static"))
}

fn c_compiler(arch: &str) -> String {
    if arch == ARCH { "musl-gcc".into() } else { format!("{arch}-linux-gnu-gcc") }
}

/// Fails with installation commands if a tool or a Rust target is missing.
pub(super) fn check_tools() -> Result<()> {
    if OS != "linux" {
        bail!("`cargo xtask dist` runs only on Linux; to install Skylark on this host, run `cargo xtask install`");
    }
    let has_target = |target: &str| {
        stdout_of("rustc", &["--print", "target-libdir", "--target", target])
            .is_some_and(|dir| Path::new(&dir).is_dir())
    };
    let commands = install_commands(has_target, |program| stdout_of(program, &["--version"]).is_some());
    if !commands.is_empty() {
        bail!("cross-compilation tools are missing; on Debian or Ubuntu, run:\n  {}", commands.join("\n  "));
    }
    Ok(())
}

/// Returns the commands that install the missing Rust targets and programs.
fn install_commands(has_target: impl Fn(&str) -> bool, has_program: impl Fn(&str) -> bool) -> Vec<String> {
    let targets = ARCHITECTURES.map(linux_target).into_iter().chain([MACOS_TARGET.to_owned()]);
    let targets: Vec<String> = targets.filter(|target| !has_target(target)).collect();
    let mut packages = Vec::new();
    for arch in ARCHITECTURES {
        if !has_program(&c_compiler(arch)) {
            packages.push(match arch {
                _ if arch == ARCH => "musl-tools",
                "aarch64" => "gcc-aarch64-linux-gnu libc6-dev-arm64-cross",
                _ => "gcc-x86-64-linux-gnu libc6-dev-amd64-cross",
            });
        }
        if emulator(arch).is_some_and(|program| !has_program(&program)) {
            packages.push("qemu-user-static");
        }
    }
    let commands = [("rustup target add", targets.join(" ")), ("sudo apt-get install", packages.join(" "))];
    commands
        .iter()
        .filter(|(_, names)| !names.is_empty())
        .map(|(command, names)| format!("{command} {names}"))
        .collect()
}

/// Builds the binaries of all architectures, with the playground that is in target/www.
pub(super) fn build_linux(project: &Project) -> Result<()> {
    let mut cargo = play::cargo_with_page(project);
    cargo.args(["build", "--locked", "--release", "--package", "skylark", "--bin", "skylark"]);
    for arch in ARCHITECTURES {
        let target = linux_target(arch);
        let suffix = target.replace('-', "_");
        cargo.args(["--target", &target]).env(format!("CC_{suffix}"), c_compiler(arch));
        cargo.env(format!("CARGO_TARGET_{}_LINKER", suffix.to_uppercase()), "rust-lld");
    }
    project.step("build the static binaries (about ten minutes the first time)", || project.run(&mut cargo))
}

/// Runs `cargo check` for macOS.
pub(super) fn check_macos(project: &Project) -> Result<()> {
    project.step("check that the server compiles for macOS", || {
        // ring's build script compiles C, which needs Apple's SDK. A type check links nothing, so override the script.
        let skip_ring = format!("target.{MACOS_TARGET}.{}.rustc-link-lib=[]", ring_library(project)?);
        let mut cargo = project.cargo();
        cargo.args(["check", "--quiet", "--locked", "--package", "skylark", "--target", MACOS_TARGET]);
        project.run(cargo.args(["--config", &skip_ring]))
    })
}

/// Returns the `links` name of the ring crate, which changes with its version.
fn ring_library(project: &Project) -> Result<String> {
    let packages = packages(project)?;
    let ring = packages.iter().find(|package| package["name"] == "ring");
    Ok(ring.and_then(|ring| ring["links"].as_str()).context("Cargo.lock has no ring crate")?.to_owned())
}

/// Returns cargo's metadata for every package in the lock file.
pub(super) fn packages(project: &Project) -> Result<Vec<Value>> {
    let json = Project::output(project.cargo().args(["metadata", "--locked", "--all-features", "--format-version=1"]))?;
    let mut metadata: Value = serde_json::from_str(&json).context("cargo metadata")?;
    serde_json::from_value(metadata["packages"].take()).context("cargo metadata")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_missing_tools_are_listed() {
        assert!(install_commands(|_| true, |_| true).is_empty());
        assert_eq!(
            install_commands(|target| target != MACOS_TARGET, |_| true),
            ["rustup target add aarch64-apple-darwin"]
        );
        assert_eq!(
            install_commands(|_| true, |name| !name.starts_with("qemu")),
            ["sudo apt-get install qemu-user-static"]
        );
    }

    #[test]
    #[cfg(target_arch = "x86_64")]
    fn workflow_and_manual_install_every_tool() {
        for command in install_commands(|_| false, |_| false) {
            let names = command.trim_start_matches("rustup target add").trim_start_matches("sudo apt-get install");
            let workflow = include_str!("../../../.github/workflows/ci.yml");
            let manual = include_str!("../../../docs/internals/releasing.md");
            for text in [workflow, manual] {
                assert!(text.contains(names), "{names}");
            }
        }
    }
}
