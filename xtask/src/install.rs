//! `cargo xtask install`: builds the optimized playground, then runs `cargo install` with the playground embedded.

use crate::build_web::Quality;
use crate::play;
use crate::project::Project;
use anyhow::{Context, Result};
use std::path::{self, PathBuf};
use std::process::Command;

/// Install the `skylark` binary with the playground built in.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  cargo xtask install\n  cargo xtask install --root ~/.local")]
pub(crate) struct Args {
    /// Install the binary as DIR/bin/skylark [default: as for `cargo install`, usually ~/.cargo].
    #[arg(long, value_name = "DIR")]
    root: Option<PathBuf>,
    /// Replace a `skylark` binary that cargo did not install from this package.
    #[arg(long, short)]
    force: bool,
}

pub(crate) fn run(project: &Project, args: &Args) -> Result<()> {
    play::build_page(project, Quality::Release).context(
        "cannot build the playground (to install the server without it, run `cargo install --path native --locked`)",
    )?;
    project.step("build and install skylark (cargo install)", || project.run(&mut cargo_install(project, args)?))
}

fn cargo_install(project: &Project, args: &Args) -> Result<Command> {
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
        let args = Args { root: Some("out".into()), force: false };
        let command = cargo_install(&Project::at("/elsewhere".as_ref()), &args).expect("a command");
        let expected = std::env::current_dir().expect("the current directory").join("out");
        assert_eq!(command.get_args().last(), Some(expected.as_os_str()));
    }
}
