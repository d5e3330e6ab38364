//! `skylark restore`: resolves the settings of the broker to restore.

use clap::Args;
use skylark_tools::backup::restore::Restore;
use skylark_tools::terminal::CommandError;

use crate::cli::settings::SettingsArgs;
use crate::cli::settings::schema::AnyBrokerSchema;

/// Options for `skylark restore`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  skylark restore monday.backup --config /etc/skylark/broker.conf --dir /var/lib/skylark\n  \
    skylark restore monday.backup --dry-run\n\n\
    The command takes the broker's own settings. It uses --dir, --name, messageDelayLevel and the inner credentials."
)]
pub(crate) struct RestoreCommand {
    #[command(flatten)]
    restore: Restore,
    #[command(flatten)]
    settings: SettingsArgs<AnyBrokerSchema>,
}

impl RestoreCommand {
    pub(crate) async fn run(self) -> Result<(), CommandError> {
        let settings = self.settings.resolve_with_env()?;
        let is_named = settings.is_set("brokerName");
        self.restore.run(settings.config, is_named).await
    }
}
