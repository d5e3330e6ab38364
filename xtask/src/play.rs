//! `cargo xtask play`: builds and starts a single-node cluster with the playground, from a fresh clone.
//!
//! The server needs neither Node.js nor wasm, so it starts as soon as it is built. Meanwhile, a second process makes a
//! development build of the playground (`dev_page`), and the server serves it once it exists.
//!
//! This module also builds the optimized playground (the npm package, then Vite) into target/www, and the release binary
//! that embeds it. Steps with unchanged inputs are skipped.

use crate::node::Node;
use crate::project::{Project, copy_file, exec, hash_files, remove_dir, stdout_of};
use crate::{build_web, cache, dev_page, sim};
use anyhow::{Context, Result, bail};
use std::env::consts::EXE_SUFFIX;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// Start a single-node cluster with the playground.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  cargo xtask play\n  cargo xtask play -- --flush sync")]
pub(crate) struct Args {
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
    /// Make the quick development build that `play` serves, in target/dev-page/www.
    #[arg(long)]
    dev: bool,
}

pub(crate) fn run(project: &Project, args: &Args) -> Result<()> {
    if stdout_of("rustc", &["--version"]).is_none() {
        bail!("`rustc` not found; install Rust 1.95 or later from rustup.rs");
    }
    cache::restore(project)?;
    let mut page = spawn_page_build(project)?;
    let built = project.step("build skylark (about two minutes the first time)", || {
        project.run(project.cargo().args(["build", "--quiet", "--package", "skylark", "--bin", "skylark"]))
    });
    if built.is_err() {
        drop(page.kill());
        return built;
    }
    let mut up = project.command(project.target.join("debug").join(format!("skylark{EXE_SUFFIX}")));
    up.arg("up").arg("--dir").arg(&args.dir).arg("--www").arg(dev_page::www(project));
    for (role, default) in [("namesrv", 9876), ("broker", 10911)] {
        if args.up.iter().any(|arg| arg.trim_start_matches('-').split('=').next() == Some(role)) {
            continue;
        }
        let port = free_port(default)?;
        if port != default {
            println!("- port {default} is in use; the {role} will listen on port {port}");
        }
        up.arg(format!("--{role}")).arg(format!("127.0.0.1:{port}"));
    }
    up.args(&args.up);
    if page.try_wait()?.is_none() {
        println!("- starting the cluster; the playground is still building, and its URL opens it when it is ready");
    }
    exec(&mut up)
}

/// Starts the development build of the playground. It runs at a lower priority if `nice` is available, so that it fills
/// idle cores without delaying the server. Ctrl-C stops it too, because it is in the same process group.
fn spawn_page_build(project: &Project) -> Result<Child> {
    let xtask = std::env::current_exe().context("cannot find the xtask executable")?;
    let spawn = |command: &mut Command| command.args(["build-page", "--dev"]).stdin(Stdio::null()).spawn();
    spawn(project.command("nice").arg(&xtask))
        .or_else(|_| spawn(&mut project.command(&xtask)))
        .context("cannot start the playground build")
}

pub(crate) fn run_page(project: &Project, args: &PageArgs) -> Result<()> {
    if args.dev {
        return dev_page::build(project).context("cannot build the playground; the server runs without it");
    }
    build_page(project).context("cannot build the playground")?;
    println!("- the playground is ready in {}", www(project).display());
    Ok(())
}

/// Builds the playground into target/www.
pub(crate) fn build_page(project: &Project) -> Result<()> {
    let package = build_web::build(project)?;
    Node::set_up(project)?;
    let inputs = hash_files(&[&project.root.join("www"), &package, &project.root.join("package-lock.json")])?;
    project.step_if_changed("build the playground (vite)", &www(project).join("index.html"), inputs, || {
        run_vite(project, &[], &www(project))
    })?;
    // The playground loads the simulator only when the Lab is opened, so that it does not delay the page load.
    let (built, served) = (sim::build_wasm(project)?, www(project).join("lab.wasm"));
    // Keep an identical file, because a new modification time makes cargo recompile the server that embeds it.
    if hash_files(&[&built])? != hash_files(&[&served])? {
        copy_file(&built, &served)?;
    }
    Ok(())
}

/// Bundles the playground into `out_dir`, passing `options` to Vite.
pub(crate) fn run_vite(project: &Project, options: &[&str], out_dir: &Path) -> Result<()> {
    // Build in a temporary directory and rename it, because a server may be serving `out_dir`.
    let new = out_dir.with_extension("new");
    let mut npm = project.command("npm");
    npm.args(["run", "--silent", "build", "--workspace", "www", "--"]).args(options);
    project.run(npm.args(["--emptyOutDir", "--outDir"]).arg(&new))?;
    remove_dir(out_dir)?;
    fs::rename(&new, out_dir).with_context(|| format!("cannot move the playground into {}", out_dir.display()))
}

/// Builds the release binary and returns its path. The playground is embedded if it has been built.
pub(crate) fn build_release(project: &Project) -> Result<PathBuf> {
    project.step("build skylark (cargo build --release)", || {
        project.run(cargo(project).args(["build", "--quiet", "--release", "--package", "skylark", "--bin", "skylark"]))
    })?;
    Ok(project.target.join("release").join(format!("skylark{EXE_SUFFIX}")))
}

/// Returns a cargo command for release builds that embeds the playground if it has been built. Alternating between this
/// command and plain cargo recompiles the server each time.
pub(crate) fn cargo(project: &Project) -> Command {
    let mut cargo = project.cargo();
    if www(project).join("index.html").exists() {
        // Use a relative path, so that the value is the same in every clone of the repository. `native/build.rs`
        // resolves it from its package directory.
        cargo.env("SKYLARK_WWW", "../target/www");
    }
    cargo
}

/// Returns the output directory of the playground build.
pub(crate) fn www(project: &Project) -> PathBuf {
    project.web_target().join("www")
}

/// Returns `preferred` if that port is free on loopback, or else another free port.
fn free_port(preferred: u16) -> Result<u16> {
    let listener = TcpListener::bind(("127.0.0.1", preferred)).or_else(|_| TcpListener::bind(("127.0.0.1", 0)))?;
    Ok(listener.local_addr()?.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn used_port_is_replaced_by_free_port() {
        let used = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let used = used.local_addr().map(|address| (address.port(), used)).expect("local address");
        assert_ne!(free_port(used.0).expect("another port"), used.0);
    }
}
