//! `skylark peers`: the routine operations on the hosts of a cluster.

mod can_stop;
mod recover;
mod rekey;
mod replace;

use clap::{Args, Subcommand};
use skylark_tools::terminal::CommandError;

/// Options for `skylark peers`.
#[derive(Debug, Args)]
#[command(
    arg_required_else_help = true,
    after_help = "Examples:\n  skylark peers can-stop 10.0.0.2\n  skylark peers replace mq 10.0.0.2 10.0.0.4\n  \
    skylark peers recover broker-a\n  skylark peers rekey mq"
)]
pub(crate) struct PeersCommand {
    #[command(subcommand)]
    command: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Wait until the cluster stays available without a host. Changes nothing, and exits with code 1 if the wait ends first.
    #[command(
        after_help = "Example:\n  skylark peers can-stop 10.0.0.2 && ssh root@10.0.0.2 systemctl restart skylark"
    )]
    CanStop(can_stop::CanStop),
    /// Replace a host by one with a new address, in the Raft group, the certificate and the settings. Safe to repeat.
    #[command(after_help = "Example:\n  skylark peers replace mq 10.0.0.2 10.0.0.4")]
    Replace(replace::Replace),
    /// Continue a Raft group from a surviving node after the permanent loss of its majority. Asks for confirmation.
    #[command(after_help = "Example:\n  skylark peers recover broker-a --dry-run")]
    Recover(recover::Recover),
    /// Change the credentials with which the servers authenticate each other, without a restart. Safe to repeat.
    #[command(after_help = "Example:\n  skylark peers rekey mq")]
    Rekey(rekey::Rekey),
}

impl PeersCommand {
    pub(crate) async fn run(self) -> Result<(), CommandError> {
        match self.command {
            Action::CanStop(command) => command.run().await,
            Action::Replace(command) => command.run().await,
            Action::Recover(command) => command.run().await,
            Action::Rekey(command) => command.run().await,
        }
    }
}
