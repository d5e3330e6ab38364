//! `skylark completions`: prints a shell completion script.

use std::io::{ErrorKind, Write as _};

use clap::{Args, CommandFactory as _};
use clap_complete::Shell;
use skylark_tools::terminal::CommandError;

use crate::cli::Cli;

/// Options for `skylark completions`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    source <(skylark completions bash)\n  \
    skylark completions bash > ~/.local/share/bash-completion/completions/skylark\n  \
    skylark completions zsh > ~/.zfunc/_skylark\n  \
    skylark completions fish > ~/.config/fish/completions/skylark.fish\n\n\
    The first example enables completion in the current shell. The others install it for new shells; create the \
    directory first. For zsh, also add `fpath+=(~/.zfunc)` to `~/.zshrc`, before `compinit`.")]
pub(crate) struct Completions {
    /// Shell to generate the script for.
    shell: Shell,
}

impl Completions {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        // The generator panics if a write fails, so it writes to memory.
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut Cli::command(), "skylark", &mut script);
        match std::io::stdout().write_all(&script) {
            Err(error) if error.kind() != ErrorKind::BrokenPipe => {
                Err(CommandError::Failed(format!("cannot write the completion script: {error}")))
            }
            _ => Ok(()),
        }
    }
}
