//! Build script: embeds the playground's files from the directory named by `SKYLARK_WWW`. Embeds nothing if the
//! variable is not set. Also names the commit for `--version`, and refuses to build the server for a 32-bit target.

use std::fmt::Write as _;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

#[path = "src/server/http/mime.rs"]
mod mime;

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-env-changed=SKYLARK_WWW");
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed=src/server/http/mime.rs");
    // The store maps whole log segments, which a 32-bit address space cannot hold.
    if env::var("CARGO_CFG_TARGET_POINTER_WIDTH").is_ok_and(|bits| bits != "64") {
        println!(
            "cargo::error=the Skylark server needs a 64-bit target, because it maps its log into memory; on a \
             Raspberry Pi, install the 64-bit operating system"
        );
        return Ok(());
    }
    println!("cargo::rustc-env=SKYLARK_COMMIT={}", commit().as_deref().unwrap_or("unknown commit"));
    let mut files = Vec::new();
    if let Some(dir) = env::var_os("SKYLARK_WWW").filter(|v| !v.is_empty()) {
        let dir = PathBuf::from(dir);
        println!("cargo::rerun-if-changed={}", dir.display());
        collect(&dir, &mut files)?;
        if !files.iter().any(|file| file.ends_with("index.html")) {
            return Err(io::Error::other(format!(
                "SKYLARK_WWW is set to {}, which has no index.html; run `cargo xtask build-page` first, or unset the variable",
                dir.display()
            )));
        }
        files.sort();
        write_assets(&dir, &files)
    } else {
        write_assets(Path::new(""), &files)
    }
}

/// Returns the commit that is checked out, or `None` if these sources are not in a Git repository.
fn commit() -> Option<String> {
    let git = |args: &[&str]| {
        let output = Command::new("git").args(args).output().ok().filter(|output| output.status.success())?;
        Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    // Every commit and checkout changes one of these. Cargo would take a missing file for a change in each build.
    for name in ["HEAD", "logs/HEAD"] {
        if let Some(path) = git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--short=8", "HEAD"])
}

fn collect(dir: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            collect(&path, files)?;
        } else {
            files.push(path);
        }
    }
    Ok(())
}

/// Copies `files` to `OUT_DIR` and generates the asset table there, so the generated code does not refer to a source
/// directory that may be gone by the next build.
fn write_assets(dir: &Path, files: &[PathBuf]) -> io::Result<()> {
    let target = PathBuf::from(env::var_os("OUT_DIR").ok_or_else(|| io::Error::other("OUT_DIR is not set"))?);
    let mut out = String::from("/// The embedded assets, sorted by path.\nstatic FILES: &[Asset] = &[\n");
    for (index, file) in files.iter().enumerate() {
        println!("cargo::rerun-if-changed={}", file.display());
        fs::copy(file, target.join(format!("file-{index}")))?;
        let relative = file.strip_prefix(dir).unwrap_or(file).to_string_lossy().replace('\\', "/");
        let mut hasher = DefaultHasher::new();
        fs::read(file)?.hash(&mut hasher);
        writeln!(
            out,
            "Asset {{ path: Cow::Borrowed({:?}), content_type: {:?}, etag: Cow::Borrowed({:?}), hashed: {}, bytes: Cow::Borrowed(include_bytes!(\"file-{index}\")) }},",
            format!("/{relative}"),
            mime::content_type(&relative),
            format!("\"{:016x}\"", hasher.finish()),
            relative.starts_with("assets/"),
        )
        .map_err(io::Error::other)?;
    }
    out.push_str("];\n");
    fs::write(target.join("www.rs"), out)
}
