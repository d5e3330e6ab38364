//! `skylark apply`: sets up topics, consumer groups and users from a file.

use std::cell::Cell;
use std::path::PathBuf;

use clap::Args;
use serde_json::json;
use skylark_admin::operator::Definitions;
use skylark_core::text_encoding::decode_text;

use super::scope::{Scope, print_sentence, with_progress};
use crate::random::random_hex;
use crate::terminal::CommandError;

/// Options for `skylark apply`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  skylark apply skylark.json\n\n\
    The command is safe to repeat, and deletes nothing. docs/operate/administration.md describes the file.")]
pub struct Apply {
    /// JSON file with the fields `topics`, `groups` and `users`.
    #[arg(value_parser = crate::args::paths::parser())]
    file: PathBuf,
    #[command(flatten)]
    scope: Scope,
}

impl Apply {
    pub(crate) async fn run(self) -> Result<(), CommandError> {
        let bytes = std::fs::read(&self.file).map_err(|error| {
            CommandError::Usage(format!("cannot read {}: {error}; check the path", self.file.display()))
        })?;
        let definitions = Definitions::parse(&decode_text(&bytes), &|name| std::env::var(name).ok())
            .map_err(|error| CommandError::Usage(error.to_string()))?;
        let cluster = self.scope.discover(&[], None).await?;
        let done = Cell::new(0);
        let status = || format!("Applied {} of {} topics, groups and users", done.get(), definitions.entries());
        let changes = with_progress(cluster.apply(&definitions, &random_hex()?, &done), status).await?;
        self.scope.report(&cluster, json!({ "changes": changes }), || {
            for change in &changes {
                print_sentence(change);
            }
            if changes.is_empty() {
                print_sentence("no changes");
            }
        })
    }
}
