//! Builds std for wasm32 from the sources that a Linux distribution ships with its compiler.
//!
//! The result is a separate sysroot in the user's cache directory, with symlinks to the compiler's host libraries and
//! the new wasm32 libraries. The build changes nothing outside that directory and does not need root, and all work
//! trees share the result. The directory name includes a hash of the compiler version, so each compiler gets its own.
//! The sysroot is renamed into place, so an interrupted build never leaves one that looks complete.

use crate::project::{Project, cache_dir, make_dir, stdout_of, symlink};
use crate::toolchain::{TARGET, WasmToolchain};
use anyhow::{Context, Result, bail};
use std::collections::hash_map::DefaultHasher;
use std::fs;
use std::hash::{Hash, Hasher};
use std::path::{Path, PathBuf};

/// The directory of std's sources within a sysroot.
pub(crate) const SOURCES: &str = "lib/rustlib/src/rust/library";

/// File name prefixes of the libraries that a `no_std` crate with `alloc` may link.
const WITHOUT_STD: [&str; 5] =
    ["libcore-", "liballoc-", "libcompiler_builtins-", "librustc_std_workspace_core-", "librustc_std_workspace_alloc-"];

/// Returns whether `sysroot` contains std for wasm32.
pub(crate) fn is_installed(sysroot: &Path) -> bool {
    fs::read_dir(libraries(sysroot)).is_ok_and(|entries| {
        entries.filter_map(Result::ok).any(|entry| entry.file_name().to_string_lossy().starts_with("libstd-"))
    })
}

/// Returns a sysroot with std for wasm32 for `toolchain`, building it from the sources in the sysroot `base` if
/// necessary.
pub(crate) fn find_or_build(project: &Project, toolchain: &WasmToolchain, base: &Path) -> Result<PathBuf> {
    let version = stdout_of(&toolchain.rustc, &["-vV"]).context("cannot get the compiler version")?;
    let mut hasher = DefaultHasher::new();
    (&version, base).hash(&mut hasher);
    let sysroot = cache_dir()?.join(format!("wasm32-std-{:016x}", hasher.finish()));
    if is_installed(&sysroot) {
        return Ok(sysroot);
    }
    let sources = base.join(SOURCES);
    if !sources.join("std").is_dir() {
        bail!(
            "{} has no std for wasm32 and no sources to build it from (apt-get install rust-web-src)",
            base.display()
        );
    }
    project.step("compile std for wasm32 (about a minute, once per compiler)", || {
        let work = sysroot.with_extension(format!("{}.part", std::process::id()));
        let built = build(project, toolchain, &sources, &work.join("build"))?;
        create_sysroot(base, &work.join("sysroot"), &built, |_| true)?;
        // Another process may have finished first, with an equivalent result.
        if fs::rename(work.join("sysroot"), &sysroot).is_err() && !is_installed(&sysroot) {
            bail!("cannot create {}", sysroot.display());
        }
        fs::remove_dir_all(&work).with_context(|| format!("cannot remove {}", work.display()))
    })?;
    Ok(sysroot)
}

/// Creates a sysroot with only `core` and `alloc` for wasm32, so that code that needs std fails to compile.
pub(crate) fn without_std(project: &Project, toolchain: &WasmToolchain) -> Result<PathBuf> {
    let full = match &toolchain.sysroot {
        Some(sysroot) => sysroot.clone(),
        None => {
            stdout_of(&toolchain.rustc, &["--print", "sysroot"]).context("cannot get the compiler's sysroot")?.into()
        }
    };
    let sysroot = project.target.join("no-std-sysroot");
    if sysroot.exists() {
        fs::remove_dir_all(&sysroot).with_context(|| format!("cannot remove {}", sysroot.display()))?;
    }
    create_sysroot(&full, &sysroot, &libraries(&full), |name| {
        WITHOUT_STD.iter().any(|prefix| name.starts_with(prefix))
    })?;
    Ok(sysroot)
}

/// Compiles std by building an empty crate with cargo's `build-std`. Returns the directory that contains the libraries.
fn build(project: &Project, toolchain: &WasmToolchain, sources: &Path, dir: &Path) -> Result<PathBuf> {
    make_dir(&dir.join("src"))?;
    fs::write(dir.join("src/lib.rs"), "#![no_std]\n")?;
    fs::write(
        dir.join("Cargo.toml"),
        "[package]\nname = \"skylark_std_seed\"\nedition = \"2024\"\n\n[workspace]\n\n[profile.release]\ncodegen-units = 1\n",
    )?;
    // Use std's vendored dependencies if the distribution ships them, so that no registry is needed.
    let vendor = sources.join("vendor");
    if vendor.is_dir() {
        make_dir(&dir.join(".cargo"))?;
        let config = format!(
            "[source.crates-io]\nreplace-with = \"beside-std\"\n\n[source.beside-std]\ndirectory = {:?}\n",
            vendor.display().to_string()
        );
        fs::write(dir.join(".cargo/config.toml"), config)?;
    }
    let mut cargo = toolchain.cargo_for_host(project, &dir.join("target"));
    cargo
        .current_dir(dir)
        .env_remove("RUSTUP_TOOLCHAIN")
        .env("RUSTC_BOOTSTRAP", "1")
        // Fat LTO needs bitcode to optimize across std.
        .env("RUSTFLAGS", "-Cembed-bitcode=yes")
        .args(["build", "--quiet", "--release", "--target", TARGET])
        // `cargo test` needs the `test` crate.
        .arg("-Zbuild-std=core,alloc,std,panic_abort,panic_unwind,proc_macro,test");
    project.run(&mut cargo)?;
    Ok(dir.join("target").join(TARGET).join("release/deps"))
}

/// Creates a sysroot at `sysroot`. Symlinks the `lib/rustlib` subdirectories of the sysroot `base`, except the wasm32
/// one. Then copies the wasm32 libraries from `built`, using `include` to filter them by file name.
fn create_sysroot(base: &Path, sysroot: &Path, built: &Path, include: impl Fn(&str) -> bool) -> Result<()> {
    let dest = libraries(sysroot);
    make_dir(&dest)?;
    for entry in fs::read_dir(base.join("lib/rustlib")).with_context(|| format!("cannot list {}", base.display()))? {
        let entry = entry?;
        if entry.file_name() != TARGET && entry.path().is_dir() {
            symlink(&entry.path(), &sysroot.join("lib/rustlib").join(entry.file_name()))?;
        }
    }
    for entry in fs::read_dir(built).with_context(|| format!("cannot list {}", built.display()))? {
        let path = entry?.path();
        // Some compilers store a library's metadata in a separate file.
        let library = path.extension().is_some_and(|extension| extension == "rlib" || extension == "rmeta");
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if library && !name.starts_with("libskylark_") && include(&name) {
            fs::copy(&path, dest.join(&name)).with_context(|| format!("cannot copy {name}"))?;
        }
    }
    Ok(())
}

fn libraries(sysroot: &Path) -> PathBuf {
    sysroot.join("lib/rustlib").join(TARGET).join("lib")
}
