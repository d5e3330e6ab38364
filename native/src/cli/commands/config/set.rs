//! `skylark config set`: changes the settings of a running cluster.

use clap::Args;
use serde_json::{Value, json};
use skylark_core::config::shared::{RETENTION, prevailing};
use skylark_core::config::{BrokerConfig, SETTINGS};
use skylark_core::settings;
use skylark_tools::commands::scope::{Cluster, Scope, print_notes, print_sentence};
use skylark_tools::terminal::CommandError;

use crate::cli::settings::apache_keys;
use crate::cli::settings::schema::{BrokerSchema, Schema as _};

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
    let key = key.trim();
    let value = value.trim();
    // Apache's brokers have further settings.
    match settings::find(SETTINGS, key) {
        Some(setting) if setting.live => {
            (setting.set)(&mut BrokerConfig::default(), value).map_err(|expected| format!("set it to {expected}"))?;
        }
        None if !apache_keys::contains(BrokerSchema::APACHE_KEYS, key) => {
            let known = settings::nearest(key, SETTINGS.iter().map(|setting| setting.key));
            known.map_or(Ok(()), |known| Err(format!("unknown setting; did you mean {known}?")))?;
        }
        _ => {}
    }
    Ok((key.into(), value.into()))
}

impl Set {
    async fn shortens_retention(&self) -> bool {
        let Some((_, new)) = self.settings.iter().find(|(key, _)| key == RETENTION) else { return false };
        let Ok(cluster) = self.scope.discover(&[], None).await else { return false };
        let settings = cluster.broker_settings().await;
        let current = settings.iter().filter(|setting| setting.key == RETENTION).map(|setting| &*setting.value);
        prevailing(RETENTION, current.chain([&**new])) != Some(new)
    }

    pub(super) async fn run(self) -> Result<(), CommandError> {
        let mut keys = std::collections::BTreeSet::new();
        if let Some((key, _)) = self.settings.iter().find(|(key, _)| !keys.insert(key)) {
            return Err(CommandError::Usage(format!("{key} is given twice, so nothing was changed; pass one value")));
        }
        let cmd = self.scope.invocation()?;
        let is_shortened = self.shortens_retention().await;
        let brokers = cmd.set_broker_settings(&self.settings).await?;
        if is_shortened {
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
