//! `cargo xtask install`: builds the optimized playground, then runs `cargo install` with the playground embedded.

use crate::build_web::Quality;
use crate::play;
use crate::project::Project;
use anyhow::{Context, Result};
use std::path::{self, PathBuf};
use std::process::{Child, Command, Stdio};

/// Install the `skylark` binary with the playground built in.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  cargo xtask install\n  cargo xtask install --root ~/.local")]
pub(crate) struct InstallArgs {
    /// Install the binary as DIR/bin/skylark [default: as for `cargo install`, usually ~/.cargo].
    #[arg(long, value_name = "DIR")]
    root: Option<PathBuf>,
    /// Replace a `skylark` binary that cargo did not install from this package.
    #[arg(long, short)]
    force: bool,
}

pub(crate) fn run(project: &Project, args: &InstallArgs) -> Result<()> {
    let mut dependencies = spawn_dependency_build(project)?;
    let page = play::build_page(project, Quality::Release);
    if page.is_err() {
        drop(dependencies.kill());
    }
    page.context(
        "cannot build the playground (to install the server without it, run `cargo install --path native --locked`)",
    )?;
    project.step("compile the server's dependencies", || Ok(dependencies.wait()?))?;
    project.step("build and install skylark (cargo install)", || project.run(&mut cargo_install(project, args)?))
}

/// Compiles the server's dependencies at the lowest priority, because most of the playground's build uses only one core.
///
/// Cargo cannot build only the dependencies of a package. This build names a playground that does not exist, so the
/// server's build script fails, and `--keep-going` compiles everything else. `cargo install` reports any other error.
fn spawn_dependency_build(project: &Project) -> Result<Child> {
    let mut cargo = project.with_niceness(19).cargo();
    cargo.args(["build", "--locked", "--release", "--keep-going", "--package", "skylark", "--bin", "skylark"]);
    cargo.env("SKYLARK_WWW", "../target/no-playground").stdin(Stdio::null()).stderr(Stdio::null());
    cargo.spawn().context("cannot run cargo")
}

fn cargo_install(project: &Project, args: &InstallArgs) -> Result<Command> {
    let mut cargo = play::cargo_with_page(project);
    cargo.args(["install", "--locked", "--path", "native"]).args(args.force.then_some("--force"));
    if let Some(root) = &args.root {
        // The command runs in the work tree, but a relative path refers to the user's directory.
        cargo.arg("--root").arg(path::absolute(root).context("--root")?);
    }
    Ok(cargo)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relative_root_refers_to_the_current_directory() {
        let args = InstallArgs { root: Some("out".into()), force: false };
        let command = cargo_install(&Project::at("/elsewhere".as_ref()), &args).expect("a command");
        let expected = std::env::current_dir().expect("the current directory").join("out");
        assert_eq!(command.get_args().last(), Some(expected.as_os_str()));
    }
}
