//! `skylark restore`: restores a backup into a running cluster, a directory or a drill, or only verifies it.

mod drill;

use std::path::PathBuf;

use clap::Args;
use skylark_tools::args::cluster::ClusterArgs;
use skylark_tools::args::paths;
use skylark_tools::backup::file::BackupFile;
use skylark_tools::backup::restore::restore;
use skylark_tools::commands::scope::print_sentence;
use skylark_tools::terminal::confirm::Confirmation;
use skylark_tools::terminal::{CommandError, escape};

use crate::cli::settings::SettingsArgs;
use crate::cli::settings::schema::AnyBrokerSchema;

/// Options for `skylark restore`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  skylark restore monday.backup --config mq/server/broker.conf\n  \
    skylark restore monday.backup --config mq/server/broker.conf --drill\n  \
    skylark restore monday.backup --dry-run\n\n\
    By default, the command replaces the stores of the running cluster, and asks for confirmation.")]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct RestoreCommand {
    /// File that `skylark backup` wrote, or `-` for standard input.
    #[arg(value_parser = paths::parser())]
    file: PathBuf,
    /// Settings file with the inner credentials of the backup's time, which decrypt its users. Can be repeated.
    #[arg(long, short, value_name = "FILE", value_parser = paths::parser())]
    config: Vec<PathBuf>,
    /// Restore only this broker.
    #[arg(long, value_name = "BROKER")]
    name: Option<String>,
    /// Create the store in this local data directory, and change no server. With --drill, work in this directory.
    #[arg(long, value_parser = paths::parser())]
    dir: Option<PathBuf>,
    /// Start an isolated copy on this machine, list its topics and groups, and delete it.
    #[arg(long)]
    drill: bool,
    /// Verify the file, and write nothing.
    #[arg(long, conflicts_with_all = ["drill", "force"])]
    dry_run: bool,
    /// Create a local store even if it nearly fills its disk.
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl RestoreCommand {
    pub(crate) async fn run(self) -> Result<(), CommandError> {
        let config = SettingsArgs::<AnyBrokerSchema>::from_files(self.config.clone()).resolve_with_env()?.config;
        let cluster_name = config.cluster.clone();
        let mut file = BackupFile::open(&self.file, config)?;
        let brokers = file.select(self.name.as_deref())?;
        if !self.dry_run && (self.drill || self.dir.is_some()) {
            BackupFile::cancel_on_signal()?;
        }
        match (&self.dir, &brokers[..]) {
            _ if self.dry_run => brokers.iter().try_for_each(|broker| file.verify(broker)),
            _ if self.drill => drill::run(file, &brokers, self.dir.as_deref(), &cluster_name, self.force).await,
            (Some(dir), [broker]) => {
                file.create_store(broker, dir, self.force).await?;
                let replicas = if broker.is_raft { " as a Raft node, and its peers on empty directories" } else { "" };
                print_sentence(&format!("Next, start {} on that directory{replicas}.", broker.name));
                print_sentence("If a NameServer still knows its former store, add --take-over true to that start.");
                Ok(())
            }
            (Some(_), _) => {
                Err(CommandError::Usage(escape::line(&format!("pass --name with one of: {}", file.names()))))
            }
            (None, _) => {
                let confirmation = Confirmation { yes: self.yes, dry_run: false };
                restore(file, brokers, &self.cluster, confirmation).await
            }
        }
    }
}
