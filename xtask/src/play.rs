//! `cargo xtask play`: builds and starts a single-node cluster with the playground, from a fresh clone.
//!
//! The server needs neither Node.js nor wasm, so it starts as soon as it is built. Meanwhile, a second process makes a
//! development build of the playground, and the server serves it once it exists.
//!
//! This module also builds the optimized playground (the npm package, then Vite), and the release binary that embeds
//! it. Like the npm package, target/www holds the [`Quality`] that was built last.

use crate::build_web::{self, Quality};
use crate::project::{Project, copy_file, exec, hash_files, make_dir, remove_dir, sources, stdout_of};
use crate::{cache, native, sim};
use anyhow::{Context, Result, bail};
use std::env::consts::EXE_SUFFIX;
use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// Start a single-node cluster with the playground.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  cargo xtask play\n  cargo xtask play -- --flush async")]
pub(crate) struct PlayArgs {
    /// Store directory.
    #[arg(long, default_value = "./data")]
    dir: PathBuf,
    /// Extra arguments for `skylark up`.
    #[arg(last = true)]
    up: Vec<String>,
}

/// Build the playground into target/www.
#[derive(clap::Args)]
#[command(after_help = "Example: cargo xtask build-page")]
pub(crate) struct PageArgs {
    /// Make the quick development build that `play` serves.
    #[arg(long)]
    dev: bool,
}

pub(crate) fn run(project: &Project, args: &PlayArgs) -> Result<()> {
    if stdout_of("rustc", &["--version"]).is_none() {
        bail!("`rustc` not found; install Rust 1.100 or later from rustup.rs");
    }
    cache::restore(project)?;
    let mut page = spawn_page_build(project)?;
    let built = native::build_binary(project, "skylark");
    if built.is_err() {
        drop(page.kill());
        return built;
    }
    let mut up = project.command(native::binary(project, "skylark"));
    up.arg("up").arg("--dir").arg(&args.dir).arg("--www").arg(www(project));
    for (role, default) in [("namesrv", 9876), ("broker", 10911)] {
        if args.up.iter().any(|arg| arg.trim_start_matches('-').split('=').next() == Some(role)) {
            continue;
        }
        let port = if TcpListener::bind(("127.0.0.1", default)).is_ok() { default } else { 0 };
        if port != default {
            println!("- port {default} is in use; the {role} will listen on another port");
        }
        up.arg(format!("--{role}")).arg(format!("127.0.0.1:{port}"));
    }
    up.args(&args.up);
    if page.try_wait()?.is_none() {
        println!("- starting the cluster; the playground is still building, and its URL opens it when it is ready");
    }
    exec(&mut up)
}

/// Starts the development build of the playground at the lowest priority, so that it fills idle cores without delaying
/// the server. Ctrl-C stops it too, because it is in the same process group.
fn spawn_page_build(project: &Project) -> Result<Child> {
    let xtask = std::env::current_exe().context("cannot find the xtask executable")?;
    let mut command = project.with_niceness(19).command(xtask);
    command.args(["build-page", "--dev"]).stdin(Stdio::null()).spawn().context("cannot start the playground build")
}

pub(crate) fn run_page(project: &Project, args: &PageArgs) -> Result<()> {
    let _lock = lock_page_build(project)?;
    build_page(project, if args.dev { Quality::Development } else { Quality::Release })
        .context("cannot build the playground")
}

/// Waits until no other process builds the playground, as `play` does in the background. Dropping the file unlocks it.
pub(crate) fn lock_page_build(project: &Project) -> Result<File> {
    make_dir(&project.logs())?;
    let file = File::create(project.logs().join("page.lock")).context("cannot create the playground's lock file")?;
    if file.try_lock().is_err() {
        project.step("wait for another build of the playground", || Ok(file.lock()?))?;
    }
    Ok(file)
}

/// Builds the playground into target/www. The Lab's module comes last, because the page loads it only on demand.
pub(crate) fn build_page(project: &Project, quality: Quality) -> Result<()> {
    build_web::build(project, quality, &[])?;
    bundle(project)?;
    project.print(&format!("- the playground is ready in {}", www(project).display()));
    sim::build_wasm(project, quality)?;
    add_lab(project, quality)?;
    project.print("- the playground's Lab is ready");
    Ok(())
}

/// Bundles the playground with the npm package that is already built, and adds it to that package as the console.
pub(crate) fn bundle(project: &Project) -> Result<()> {
    let www = www(project);
    let package = build_web::package_dir(project);
    let console = package.join("up/console");
    // The output must not count as an input.
    remove_dir(&console)?;
    let inputs = hash_bundle_inputs(&project.root, &package)?;
    project.step_if_changed("bundle the playground (vite)", &www.join("index.html"), inputs, || {
        // Build in a temporary directory and rename it, because a server may be serving the playground.
        let new = www.with_extension("new");
        let mut npm = project.command("npm");
        npm.args(["run", "--silent", "build", "--workspace", "www", "--", "--logLevel", "error", "--emptyOutDir"]);
        project.run(npm.arg("--outDir").arg(&new))?;
        remove_dir(&www)?;
        fs::rename(&new, &www).with_context(|| format!("cannot move the playground into {}", www.display()))
    })?;
    copy_console(&www, &console)
}

/// Hashes the playground's sources, which include the manual. `hash_files` skips Markdown files unless it gets their paths.
fn hash_bundle_inputs(root: &Path, package: &Path) -> Result<u64> {
    let mut paths = sources(root)?;
    paths.retain(|path| {
        path.extension().is_some_and(|it| it == "md")
            && (path.parent() == Some(root) || path.starts_with(root.join("docs")))
    });
    paths.extend([root.join("www"), root.join("package-lock.json"), package.to_path_buf()]);
    hash_files(&paths.iter().map(PathBuf::as_path).collect::<Vec<_>>())
}

/// Copies the playground without its wasm modules. wasm/npm/src/up/site.ts serves the package's own in their place.
fn copy_console(www: &Path, console: &Path) -> Result<()> {
    make_dir(&console.join("assets"))?;
    for file in sources(&www.join("assets"))? {
        let name = file.strip_prefix(www)?;
        if name.extension().is_none_or(|it| it != "wasm") && !name.to_string_lossy().contains(".inline-") {
            copy_file(&file, &console.join(name))?;
        }
    }
    copy_file(&www.join("index.html"), &console.join("index.html"))
}

/// Adds the simulator's module, which is already built, to the playground.
pub(crate) fn add_lab(project: &Project, quality: Quality) -> Result<()> {
    let built = sim::wasm_module(project, quality);
    let served = www(project).join("lab.wasm");
    // Keep an identical file, because a new modification time makes cargo recompile the server that embeds it.
    if fs::read(&built).ok() != fs::read(&served).ok() {
        let new = project.web_target().join("lab.wasm.new");
        copy_file(&built, &new)?;
        fs::rename(new, served).context("cannot add the Lab's module to the playground")?;
    }
    Ok(())
}

/// Builds the release binary and returns its path. To embed the playground, build it first.
pub(crate) fn build_release(project: &Project, embed_page: bool) -> Result<PathBuf> {
    project.step("build skylark (cargo build --release)", || {
        let mut cargo = if embed_page { cargo_with_page(project) } else { project.cargo() };
        project.run(cargo.args(["build", "--quiet", "--release", "--package", "skylark", "--bin", "skylark"]))
    })?;
    Ok(project.target.join("release").join(format!("skylark{EXE_SUFFIX}")))
}

/// Returns a cargo command that embeds target/www in the server. Alternating between this command and plain cargo
/// recompiles the server each time.
pub(crate) fn cargo_with_page(project: &Project) -> Command {
    let mut cargo = project.cargo();
    // The path is relative, so that it is the same in every clone. `native/build.rs` resolves it from its directory.
    cargo.env("SKYLARK_WWW", "../target/www");
    cargo
}

/// Returns the output directory of the playground build.
pub(crate) fn www(project: &Project) -> PathBuf {
    project.web_target().join("www")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edited_manual_page_rebuilds_the_playground() {
        let root = std::env::temp_dir().join(format!("xtask-bundle-{}", std::process::id()));
        make_dir(&root.join("docs/start")).expect("create a directory");
        let hash = || hash_bundle_inputs(&root, &root.join("package")).expect("hash");
        for (name, is_input) in [("docs/start/install.md", true), ("README.md", true), ("docs/image.png", false)] {
            let before = hash();
            fs::write(root.join(name), name).expect("write a file");
            assert_eq!(hash() != before, is_input, "{name}");
        }
        remove_dir(&root).expect("clean up");
    }
}
