//! `skylark config set`: changes the settings of a running cluster.

use clap::Args;
use serde_json::{Value, json};
use skylark_core::config::shared::RETENTION;
use skylark_tools::commands::scope::{Cluster, Scope, print_notes, print_sentence};
use skylark_tools::terminal::CommandError;

#[derive(Debug, Args)]
pub(super) struct Set {
    /// Setting and its new value. `skylark config describe` lists the settings.
    #[arg(value_name = "KEY=VALUE", required = true, value_parser = parse_setting)]
    settings: Vec<(String, String)>,
    #[command(flatten)]
    scope: Scope,
}

fn parse_setting(text: &str) -> Result<(String, String), String> {
    let setting = text.split_once('=').filter(|(key, _)| !key.is_empty() && !text.contains(char::is_control));
    let (key, value) = setting.ok_or("expected KEY=VALUE on one line, such as fileReservedTime=720")?;
    Ok((key.trim().into(), value.trim().into()))
}

impl Set {
    pub(super) async fn run(self) -> Result<(), CommandError> {
        let mut keys = std::collections::BTreeSet::new();
        if let Some((key, _)) = self.settings.iter().find(|(key, _)| !keys.insert(key)) {
            return Err(CommandError::Usage(format!("{key} is given twice, so nothing was changed; pass one value")));
        }
        let cmd = self.scope.invocation()?;
        let brokers = cmd.set_broker_settings(&self.settings).await?;
        if self.settings.iter().any(|(key, _)| key == RETENTION) {
            print_notes(vec![format!(
                "note: a shorter {RETENTION} deletes nothing for a day; to end that day, run: skylark admin deleteExpiredCommitLog"
            )]);
        }
        let settings: Value = self.settings.iter().cloned().collect();
        self.scope.report(
            &Cluster::with_brokers(cmd, Vec::new()),
            json!({ "settings": settings, "brokers": brokers }),
            || {
                for (key, value) in &self.settings {
                    print_sentence(&format!("Set {key} to {value} on {}.", brokers.join(", ")));
                }
            },
        )
    }
}
