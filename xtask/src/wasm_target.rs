//! Runs cargo for wasm32-unknown-unknown.

use crate::project::{Project, make_dir, remove_dir, stdout_of, symlink};
use anyhow::{Context, Result};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

pub(crate) const TARGET: &str = "wasm32-unknown-unknown";

/// File name prefixes of the libraries that a `no_std` crate with `alloc` may link.
const WITHOUT_STD: [&str; 5] =
    ["libcore-", "liballoc-", "libcompiler_builtins-", "librustc_std_workspace_core-", "librustc_std_workspace_alloc-"];

/// Returns a command that runs `cargo subcommand` for wasm32. Its target directory is separate, so that it does not wait for
/// a native build.
pub(crate) fn cargo(project: &Project, subcommand: &str) -> Command {
    let mut command = project.cargo();
    command.args([subcommand, "--target", TARGET]).env("CARGO_TARGET_DIR", project.target.join("wasm-build"));
    // Such flags are meant for native code.
    command.env_remove("RUSTFLAGS").env_remove("CARGO_ENCODED_RUSTFLAGS");
    command
}

/// Returns the directory of the compiler's libraries for wasm32, if the target is installed.
pub(crate) fn libraries() -> Option<PathBuf> {
    stdout_of("rustc", &["--print", "target-libdir", "--target", TARGET]).map(PathBuf::from).filter(|dir| dir.is_dir())
}

/// Creates a sysroot with only `core` and `alloc` for wasm32, so that code that needs std fails to compile.
pub(crate) fn sysroot_without_std(project: &Project) -> Result<PathBuf> {
    let sysroot = project.target.join("no-std-sysroot");
    let links = sysroot.join("lib/rustlib").join(TARGET).join("lib");
    remove_dir(&sysroot)?;
    make_dir(&links)?;
    for entry in fs::read_dir(libraries().context("the wasm32 target is not installed")?)? {
        let entry = entry?;
        if WITHOUT_STD.iter().any(|prefix| entry.file_name().to_string_lossy().starts_with(prefix)) {
            symlink(&entry.path(), &links.join(entry.file_name()))?;
        }
    }
    Ok(sysroot)
}
