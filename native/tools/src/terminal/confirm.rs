//! Confirmation of destructive commands.
//!
//! Invariant: a destructive command runs only with `--yes`, or after the user has typed the name of its target.

use std::io::{BufRead as _, IsTerminal as _};

use clap::Args;

use super::{CommandError, escape};

/// Options shared by all destructive commands.
#[derive(Clone, Copy, Debug, Args)]
pub struct Confirmation {
    /// Do not ask for confirmation.
    #[arg(long, short)]
    pub yes: bool,
    /// Show the effect without changing anything.
    #[arg(long)]
    pub dry_run: bool,
}

impl Confirmation {
    /// Shows `effect`, a complete sentence, and asks the user to confirm it by typing `name`. Does nothing if `--yes` or
    /// `--dry-run` was passed.
    pub fn ask(self, effect: &str, name: &str) -> Result<(), CommandError> {
        if self.yes || self.dry_run {
            return Ok(());
        }
        let effect = escape::line(effect);
        if !can_ask() {
            return Err(CommandError::Usage(format!(
                "{effect} Nothing was changed; pass --yes to confirm, or --dry-run to preview it"
            )));
        }
        super::output::write_stderr(format!("{effect}\nType {} to confirm: ", escape::line(name)).as_bytes());
        let mut line = String::new();
        std::io::stdin().lock().read_line(&mut line)?;
        if line.trim() == name {
            return Ok(());
        }
        Err(CommandError::Usage("aborted: the name you typed did not match; nothing was changed".into()))
    }
}

/// Returns whether a user can answer a question.
pub fn can_ask() -> bool {
    std::io::stdin().is_terminal()
}
