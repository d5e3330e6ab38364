//! Build cache: seeds the target directory of a new clone from an earlier clone, so that only changed sources are
//! compiled.
//!
//! The first full test run in a clone saves its target directory, along with the hash and modification time of each
//! source file. A new clone starts from a copy. Cargo compares modification times, so each unchanged source gets its
//! saved time back, and all other sources are made newer than the build output. Compiled code must therefore not embed
//! the path of its clone; `tidy` checks this.
//!
//! The cache is `skylark/target` in the user's cache directory. It applies only to the same dependencies and compiler,
//! and is safe to delete at any time.

use crate::project::{self, Project, hash_files, hash_text, make_dir, sources, stdout_of};
use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The file next to the cached target directory that stores its [`Fingerprint`].
const FINGERPRINT_FILE: &str = "fingerprint.json";
/// An empty file in the target directory that marks the first run in this Git clone as done. The build cache is
/// restored only if this file is missing.
const RESTORED_MARKER: &str = "cache-restored";
/// An empty file in the target directory that marks this clone as saved.
const SAVED_MARKER: &str = "cache-saved";
/// The subdirectory of a profile directory that has cargo's output. The other entries are hard links to files in it.
const BUILD_DIR: &str = "build";
/// Entries that are not cached: logs, screenshots, test files, and symlink trees that are cheap to recreate.
const EXCLUDED: [&str; 12] = [
    "doc",
    "incremental",
    "no-std-sysroot",
    "screenshots",
    "tmp",
    "vite-5",
    "vite-7",
    "wasm-dev.all",
    "www.new",
    "xtask",
    RESTORED_MARKER,
    SAVED_MARKER,
];
/// Top-level entries that are not cached. `grpc` and `schemathesis` have Python environments, which cannot be moved, and
/// only `fuzz` and `dist` use the others.
const EXCLUDED_AT_TOP: [&str; 8] = [
    "aarch64-apple-darwin",
    "aarch64-unknown-linux-musl",
    "dist",
    "dist.new",
    "fuzz",
    "grpc",
    "schemathesis",
    "x86_64-unknown-linux-musl",
];

/// The inputs from which a cached target directory was built.
#[derive(Serialize, Deserialize)]
struct Fingerprint {
    /// Hash of the dependencies and the compiler version.
    environment: u64,
    /// Content hash and modification time (Unix nanoseconds) of each source file.
    sources: BTreeMap<PathBuf, (u64, u64)>,
}

impl Fingerprint {
    fn current(project: &Project) -> Result<Self> {
        let mut found = BTreeMap::new();
        for path in sources(&project.root)? {
            let modified = fs::metadata(&path)?.modified()?.duration_since(UNIX_EPOCH)?;
            let relative = path.strip_prefix(&project.root)?.to_path_buf();
            found.insert(relative, (hash_files(&[&path])?, u64::try_from(modified.as_nanos())?));
        }
        Ok(Self { environment: environment_hash(project)?, sources: found })
    }
}

/// Hashes everything that determines whether compiled dependencies are reusable: the manifests, the compiler version
/// and `CARGO_HOME`. Restoring a cache with a different hash would only accumulate stale files. The hash also covers
/// this file, because a cache keeps the defects of the code that saved it.
fn environment_hash(project: &Project) -> Result<u64> {
    let is_manifest = |path: &PathBuf| ["Cargo.toml", "Cargo.lock", file!()].iter().any(|name| path.ends_with(name));
    let manifests: Vec<PathBuf> = sources(&project.root)?.into_iter().filter(is_manifest).collect();
    let manifests: Vec<&Path> = manifests.iter().map(PathBuf::as_path).collect();
    let home = std::env::var("CARGO_HOME").unwrap_or_default();
    Ok(hash_files(&manifests)? ^ hash_text(&(stdout_of("rustc", &["-vV"]).unwrap_or_default() + &home)))
}

/// Restores the cache into a new clone, unless that has build output of its own, as after `cargo xtask install`.
pub(crate) fn restore(project: &Project) -> Result<()> {
    let marker = project.target.join(RESTORED_MARKER);
    if marker.exists() {
        return Ok(());
    }
    if let Some((cached, fingerprint)) = find_cache(project)?.filter(|_| !has_build_output(project)) {
        project.step("restore the build cache", || copy_from(project, &cached, &fingerprint))?;
    }
    make_dir(&project.target)?;
    Ok(fs::write(marker, "")?)
}

/// Returns whether the target directory has more than xtask itself. A mix of two builds can have crates that do not link.
fn has_build_output(project: &Project) -> bool {
    ["release", "checked", "wasm-build"].iter().any(|name| project.target.join(name).exists())
}

/// Returns the cache directory and its fingerprint, if they match the current dependencies and compiler.
fn find_cache(project: &Project) -> Result<Option<(PathBuf, Fingerprint)>> {
    let Some(cached) = cached_target() else { return Ok(None) };
    let fingerprint = fs::read(cached.join(FINGERPRINT_FILE))
        .ok()
        .and_then(|bytes| serde_json::from_slice::<Fingerprint>(&bytes).ok());
    let environment = environment_hash(project)?;
    Ok(fingerprint
        .filter(|fingerprint| fingerprint.environment == environment)
        .map(|fingerprint| (cached, fingerprint)))
}

fn copy_from(project: &Project, cached: &Path, fingerprint: &Fingerprint) -> Result<()> {
    let now = SystemTime::now();
    let sources = sources(&project.root)?;
    // Update the modification time of every source file first. If the copy is interrupted, cargo then rebuilds
    // everything instead of using a stale binary.
    for path in &sources {
        set_mtime(path, now)?;
    }
    copy(&cached.join("target"), &project.target, None)
        .context("cannot copy the build cache; free some disk space and retry")?;
    for path in &sources {
        let saved = fingerprint.sources.get(path.strip_prefix(&project.root)?);
        if let Some((_, time)) = saved.filter(|(hash, _)| hash_files(&[path]).is_ok_and(|now| now == *hash)) {
            set_mtime(path, UNIX_EPOCH + Duration::from_nanos(*time))?;
        }
    }
    Ok(())
}

/// Saves the target directory to the build cache.
///
/// A clone saves once, and again only if there is no usable cache, because its target directory keeps growing with use.
pub(crate) fn save(project: &Project) -> Result<()> {
    let marker = project.target.join(SAVED_MARKER);
    let Some(cached) = cached_target().filter(|_| !marker.exists() || matches!(find_cache(project), Ok(None))) else {
        return Ok(());
    };
    project.step("save the build cache", || {
        let new = cached.with_extension("new");
        if new.exists() {
            fs::remove_dir_all(&new)?;
        }
        copy(&project.target, &new.join("target"), Some(&cached.join("target")))?;
        fs::write(new.join(FINGERPRINT_FILE), serde_json::to_vec(&Fingerprint::current(project)?)?)?;
        if cached.exists() {
            fs::remove_dir_all(&cached)?;
        }
        fs::rename(&new, &cached).with_context(|| format!("cannot write {}", cached.display()))?;
        Ok(fs::write(marker, "")?)
    })
}

fn cached_target() -> Option<PathBuf> {
    Some(project::cache_dir().ok()?.join("target"))
}

fn set_mtime(path: &Path, time: SystemTime) -> Result<()> {
    // Windows needs write access to set the time, but some source files are read-only.
    let file = File::options().append(true).open(path).or_else(|_| File::open(path));
    file.and_then(|file| file.set_modified(time))
        .with_context(|| format!("cannot set the modification time of {}", path.display()))
}

/// Copies a target directory, preserving modification times. An unchanged file is linked from the `previous` copy instead.
fn copy(from: &Path, to: &Path, previous: Option<&Path>) -> Result<()> {
    fs::create_dir_all(to)?;
    let is_profile_dir = from.join(".cargo-lock").exists();
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let name = entry.file_name();
        let source = entry.path();
        let target = to.join(entry.file_name());
        let name = name.to_string_lossy();
        let is_excluded = EXCLUDED.contains(&&*name) || from.ends_with("target") && EXCLUDED_AT_TOP.contains(&&*name);
        if is_excluded || is_profile_dir && name != BUILD_DIR {
            continue;
        }
        let previous = previous.map(|dir| dir.join(entry.file_name()));
        if entry.file_type()?.is_dir() {
            copy(&source, &target, previous.as_deref())?;
            continue;
        }
        #[cfg(unix)]
        if entry.file_type()?.is_symlink() {
            if !target.is_symlink() && !target.exists() {
                std::os::unix::fs::symlink(fs::read_link(&source)?, &target)?;
            }
            continue;
        }
        let stamp = |path: &Path| fs::metadata(path).and_then(|it| Ok((it.len(), it.modified()?))).ok();
        if previous
            .is_some_and(|previous| stamp(&previous) == stamp(&source) && fs::hard_link(previous, &target).is_ok())
        {
            continue;
        }
        // Replace the file atomically, because it may be the running executable.
        let new = target.with_extension("new");
        fs::copy(&source, &new)?;
        set_mtime(&new, entry.metadata()?.modified()?)?;
        fs::rename(&new, &target)?;
    }
    // Build scripts may depend on the modification time of a directory.
    set_mtime(to, fs::metadata(from)?.modified()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unchanged_sources_count_as_fresh() {
        let dir = std::env::temp_dir().join(format!("xtask-cache-{}", std::process::id()));
        let cached = dir.join("cached");
        let clone = dir.join("clone");
        let write = |path: PathBuf, text: &str| {
            fs::create_dir_all(path.parent().expect("parent directory")).expect("create directory");
            fs::write(path, text).expect("write file");
        };
        let time = |path: PathBuf| fs::metadata(path).and_then(|file| file.modified()).expect("modification time");
        write(cached.join("same.rs"), "same");
        write(cached.join("other.rs"), "before");
        let fingerprint = Fingerprint::current(&Project::at(&cached)).expect("sources");
        for name in ["debug/.cargo-lock", "debug/build/a.rlib", "debug/a", "debug/incremental/a", "java/a"] {
            write(cached.join("target").join(name), "compiled");
        }
        for name in ["dist/a", "java/dist/a", "grpc/python/a"] {
            write(cached.join("target").join(name), "built");
        }
        #[cfg(unix)]
        std::os::unix::fs::symlink("dist", cached.join("target/java/link")).expect("create a link");
        let compiled = time(cached.join("target/debug/build/a.rlib"));
        write(clone.join("same.rs"), "same");
        write(clone.join("other.rs"), "after");
        write(clone.join("new.rs"), "new");
        copy_from(&Project::at(&clone), &cached, &fingerprint).expect("restore cache");
        assert!(!has_build_output(&Project::at(&clone)));
        write(clone.join("target/release/skylark"), "installed");
        assert!(has_build_output(&Project::at(&clone)));

        assert_eq!(time(clone.join("target/debug/build/a.rlib")), compiled);
        assert_eq!(time(clone.join("target/java")), time(cached.join("target/java")));
        assert_eq!(time(clone.join("same.rs")), time(cached.join("same.rs")));
        assert!(time(clone.join("other.rs")) > compiled && time(clone.join("new.rs")) > compiled);
        let exists = |name: &str| clone.join("target").join(name).exists();
        assert!(exists("debug/build/a.rlib") && exists("java/a"));
        assert!(!exists("debug/a") && !exists("debug/incremental"), "cargo recreates these cheaply");
        assert!(!exists("dist") && !exists("grpc") && exists("java/dist/a"));
        assert!(cfg!(not(unix)) || exists("java/link/a"), "a link to a directory does not fail the copy");
        fs::remove_dir_all(dir).expect("clean up");
    }
}
