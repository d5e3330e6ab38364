//! Finds or sets up a compiler for wasm32-unknown-unknown.
//!
//! The active compiler is used if it has the target. Otherwise the system's compiler is, for which `wasm_std` builds std
//! once from the sources in Debian's `rustc-web`. `tools` provides one of the two.
//!
//! The module never modifies a usable toolchain. Wasm builds use a separate target directory, because two compilers
//! that share one invalidate each other's output.

use crate::project::{Project, stdout_of};
use crate::tools::{self, Tool};
use crate::wasm_std;
use anyhow::{Context, Result, bail};
use std::env;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) const TARGET: &str = "wasm32-unknown-unknown";
const SYSTEM_RUSTC: &str = "/usr/bin/rustc";
const SYSTEM_CARGO: &str = "/usr/bin/cargo";

/// A cargo and rustc pair that can build for wasm32.
pub(crate) struct WasmToolchain {
    cargo: PathBuf,
    pub(crate) rustc: PathBuf,
    /// The sysroot that contains std for wasm32, or `None` if the compiler's own sysroot does.
    pub(crate) sysroot: Option<PathBuf>,
}

impl WasmToolchain {
    pub(crate) fn find_or_set_up(project: &Project) -> Result<Self> {
        tools::ensure(project, &[Tool::Wasm])?;
        let system = || Self::system(project).with_context(|| format!("no compiler; run `rustup target add {TARGET}`"));
        Self::active_with_target().map_or_else(system, Ok)
    }

    /// Returns whether the active compiler has the target, or the system's compiler has it or the sources of std.
    pub(crate) fn is_available() -> bool {
        let is_usable = |root: &Path| wasm_std::is_installed(root) || root.join(wasm_std::SOURCES).is_dir();
        Self::active_with_target().is_some()
            || stdout_of(SYSTEM_RUSTC, &["--print", "sysroot"]).is_some_and(|root| is_usable(root.as_ref()))
    }

    /// Returns a command that runs `cargo subcommand` with the wasm32 compiler, target and target directory.
    pub(crate) fn cargo(&self, project: &Project, subcommand: &str) -> Command {
        let mut command = self.cargo_for_host(project, &project.target.join("wasm-build"));
        command.args([subcommand, "--target", TARGET]);
        if let Some(sysroot) = &self.sysroot {
            command.env("CARGO_TARGET_WASM32_UNKNOWN_UNKNOWN_RUSTFLAGS", sysroot_flag(sysroot));
        }
        command
    }

    /// Returns a command for this toolchain's cargo, without inherited variables that would select another compiler.
    pub(crate) fn cargo_for_host(&self, project: &Project, target_dir: &Path) -> Command {
        let mut command = project.cargo_at(&self.cargo);
        command.env("RUSTC", &self.rustc).env("CARGO_TARGET_DIR", target_dir);
        for name in ["CARGO", "RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS", "CARGO_BUILD_TARGET", "RUSTC_WORKSPACE_WRAPPER"] {
            command.env_remove(name);
        }
        command
    }

    fn active_with_target() -> Option<Self> {
        let rustc = env::var_os("RUSTC").unwrap_or_else(|| OsString::from("rustc"));
        let sysroot = stdout_of(&rustc, &["--print", "sysroot"])?;
        wasm_std::is_installed(Path::new(&sysroot)).then(|| Self {
            cargo: env::var_os("CARGO").map_or_else(|| PathBuf::from("cargo"), PathBuf::from),
            rustc: PathBuf::from(rustc),
            sysroot: None,
        })
    }

    /// Returns the toolchain in /usr/bin, building std for wasm32 from its sources if necessary.
    fn system(project: &Project) -> Result<Self> {
        let version = stdout_of(SYSTEM_RUSTC, &["--version"]).with_context(|| format!("{SYSTEM_RUSTC} not found"))?;
        let minor = version
            .strip_prefix("rustc 1.")
            .and_then(|rest| rest.split('.').next())
            .and_then(|minor| minor.parse::<u32>().ok());
        if minor < Some(MINIMUM_MINOR) {
            bail!("{SYSTEM_RUSTC} is {version}, but Skylark needs 1.{MINIMUM_MINOR} or later");
        }
        if stdout_of(SYSTEM_CARGO, &["--version"]).is_none() {
            bail!("found {SYSTEM_RUSTC}, but not {SYSTEM_CARGO}");
        }
        let sysroot = stdout_of(SYSTEM_RUSTC, &["--print", "sysroot"])
            .with_context(|| format!("cannot get the sysroot of {SYSTEM_RUSTC}"))?;
        let mut system = Self { cargo: SYSTEM_CARGO.into(), rustc: SYSTEM_RUSTC.into(), sysroot: None };
        if !wasm_std::is_installed(Path::new(&sysroot)) {
            system.sysroot = Some(wasm_std::find_or_build(project, &system, Path::new(&sysroot))?);
        }
        Ok(system)
    }
}

/// The minor version of the workspace's `rust-version`.
const MINIMUM_MINOR: u32 = 95;

/// Returns the `--sysroot` compiler flag, in the form that `RUSTFLAGS` accepts.
pub(crate) fn sysroot_flag(sysroot: &Path) -> OsString {
    let mut flag = OsString::from("--sysroot=");
    flag.push(sysroot);
    flag
}
