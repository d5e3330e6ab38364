//! `skylark config`: validates configuration files and shows the effective settings.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde_json::json;
use skylark_core::auth::AuthConfig;
use skylark_core::broker::BrokerConfig;
use skylark_core::namesrv::NamesrvConfig;

use super::scope::{BrokerFilter, Scope, broker_names};
use crate::cli::args::paths;
use crate::cli::settings::SettingsArgs;
use crate::cli::settings::schema::{AnyBrokerSchema, NamesrvSchema, Schema};
use crate::cli::table::Table;
use crate::cli::{CommandError, print_line};
use crate::server::replication_port::check_port_conflict;
use crate::tls::{Acceptor, Connector};

/// Options for `skylark config`.
#[derive(Debug, Args)]
#[command(
    arg_required_else_help = true,
    after_help = "Examples:\n  skylark config check broker.conf\n  skylark config show --config broker.conf --flush sync"
)]
pub(crate) struct Config {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Validate a configuration file and the TLS files that it names, and report every error.
    #[command(after_help = "Example:\n  skylark config check broker.conf")]
    Check {
        /// Validate the file as a NameServer configuration instead of a broker configuration.
        #[arg(long)]
        namesrv: bool,
        /// Configuration file to validate.
        #[arg(value_parser = paths::parser())]
        file: PathBuf,
    },
    /// Show the settings of running brokers, and the source of each value: default, configuration or runtime.
    #[command(
        after_help = "Examples:\n  skylark config describe\n  skylark config describe fileReservedTime --broker 10.0.0.4:10911"
    )]
    Describe(Box<Describe>),
    /// Show the settings that a broker would start with, before runtime changes, and the source of each value.
    #[command(after_help = "Example:\n  skylark config show --config broker.conf --flush sync")]
    Show(SettingsArgs<AnyBrokerSchema>),
    /// Show a NameServer's effective settings and the source of each value.
    #[command(after_help = "Example:\n  skylark config show-namesrv --config namesrv.conf")]
    ShowNamesrv(SettingsArgs<NamesrvSchema>),
}

#[derive(Debug, Args)]
struct Describe {
    /// Show only these settings.
    #[arg(value_name = "KEY")]
    keys: Vec<String>,
    #[command(flatten)]
    brokers: BrokerFilter,
    #[command(flatten)]
    scope: Scope,
}

impl Config {
    pub(crate) async fn run(self) -> Result<(), CommandError> {
        match self.command {
            Command::Check { namesrv: false, file } => check::<AnyBrokerSchema>(file, check_broker),
            Command::Check { namesrv: true, file } => check::<NamesrvSchema>(file, check_namesrv),
            Command::Describe(describe) => describe.run().await,
            Command::Show(settings) => show(&settings),
            Command::ShowNamesrv(settings) => show(&settings),
        }
    }
}

impl Describe {
    async fn run(self) -> Result<(), CommandError> {
        let cluster = self.scope.discover(&self.brokers.names, None).await?;
        let mut settings = cluster.broker_settings().await;
        let is_unknown = |key: &&String| !settings.is_empty() && settings.iter().all(|setting| setting.key != **key);
        if let Some(key) = self.keys.iter().find(is_unknown) {
            return Err(CommandError::Usage(format!(
                "no broker has the setting {key:?}; omit it to list all settings"
            )));
        }
        settings.retain(|setting| self.keys.is_empty() || self.keys.contains(&setting.key));
        let (mut table, mut rows) = (Table::new(&["BROKER", "SETTING", "SOURCE", "VALUE"]), Vec::new());
        for it in &settings {
            table.row([&it.broker, &it.key, &it.source, &it.value].map(Into::into));
            rows.push(json!({ "broker": it.broker, "key": it.key, "value": it.value, "source": it.source }));
        }
        self.scope.report(&cluster, json!({ "settings": rows, "brokers": broker_names(&cluster) }), || {
            table.print();
        })
    }
}

/// Runs the checks that a server runs at startup. `check_server` takes the configuration and a list to add warnings to,
/// and returns errors.
fn check<T: Schema>(
    file: PathBuf,
    check_server: fn(&mut T::Config, &mut Vec<String>) -> Vec<String>,
) -> Result<(), CommandError> {
    let usage = |errors: Vec<String>| CommandError::Usage(errors.join("\nskylark: "));
    let mut resolved = SettingsArgs::<T>::from_file(file).resolve(Vec::new()).map_err(usage)?;
    let mut errors = check_server(&mut resolved.config, &mut resolved.warnings);
    for warning in resolved.warnings {
        print_line(&warning);
    }
    errors.extend(resolved.bridge.check().err());
    if !errors.is_empty() {
        return Err(usage(errors));
    }
    print_line("The configuration is valid.");
    Ok(())
}

fn check_broker(config: &mut BrokerConfig, warnings: &mut Vec<String>) -> Vec<String> {
    if config.raft.enabled && config.raft.members.len() == 2 {
        let warning = "dLegerPeers lists two nodes, and a Raft group of two stops accepting messages if either node fails; use three nodes to tolerate one failure";
        warnings.push(warning.into());
    }
    let tls_errors = [Acceptor::start(&config.tls).err(), Connector::new(&config.tls_client).err()];
    let tls_errors = tls_errors.into_iter().flatten().map(|error| error.to_string());
    let port_error = check_port_conflict(config).err().map(|error| error.0);
    let errors = config.validate().err().map(str::to_owned).into_iter().chain(port_error);
    errors.chain(tls_errors).chain(check_auth(&config.auth)).collect()
}

fn check_namesrv(config: &mut NamesrvConfig, _warnings: &mut Vec<String>) -> Vec<String> {
    Acceptor::start(&config.tls).err().iter().map(ToString::to_string).chain(check_auth(&config.auth)).collect()
}

fn check_auth(auth: &AuthConfig) -> impl Iterator<Item = String> {
    // Whether any user exists depends on the server's store, which this command does not open, so assume that there is
    // one user.
    [auth.check(1).err(), crate::jwt::Verifier::new(&auth.tokens).err()].into_iter().flatten()
}

fn show<T: Schema>(settings: &SettingsArgs<T>) -> Result<(), CommandError> {
    let resolved = settings.resolve_with_env()?;
    let rows = T::SETTINGS.iter().map(|row| (row.key, (row.get)(&resolved.config)));
    let rows = rows.chain(T::BRIDGE.iter().map(|row| (row.key, (row.get)(&resolved.bridge))));
    let rows: Vec<_> = rows.zip(&resolved.origins).collect();
    let width = |len_of: fn(&(&str, String)) -> usize| rows.iter().map(|(row, _)| len_of(row)).max().unwrap_or(0);
    let (keys, values) = (width(|(key, _)| key.len()), width(|(_, value)| value.len()).min(40));
    for ((key, value), origin) in &rows {
        if !print_line(&format!("{key:keys$}  {value:values$}  {origin}")) {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::store::faulty::TempDir;

    const RAFT: &str = "enableDLegerCommitLog=true\ndLegerPeers=n0-127.0.0.1:1;n1-127.0.0.1:2";

    fn check_text(namesrv: bool, text: &str) -> Result<(), CommandError> {
        let dir = TempDir::new();
        let file = dir.0.join("server.conf");
        std::fs::write(&file, text).expect("writes the file");
        Config { command: Command::Check { namesrv, file } }.run().now_or_never().expect("the check does not wait")
    }

    #[test]
    fn check_rejects_what_a_server_rejects() {
        let dir = TempDir::new();
        std::fs::write(dir.0.join("server.pem"), "").expect("writes the file");
        let cert_only = format!("tls.server.certPath={}/server.pem", dir.0.display());
        for (namesrv, text, part) in [
            (false, "brokerRole=SLAVE", "requires a brokerId"),
            (false, "enableDLegerCommitLog=true", "requires dLegerPeers"),
            (false, &format!("{RAFT}\ndLegerSelfId=n7"), "dLegerSelfId to name one of them"),
            (false, &format!("{RAFT}\ndLegerSelfId=n1\nlistenPort=2"), "dLegerPeers and listenPort both use port 2"),
            (false, "haSlaves=10.0.0.1\nhaListenPort=10911", "haListenPort and listenPort both use port 10911"),
            (false, &cert_only, "must be set together"),
            (true, &cert_only, "must be set together"),
            (false, "brokerName=orders a", "invalid value [orders a]"),
            (false, "maxMessageSize=8Mbit", "to 15728640, such as 65536 or 8M"),
        ] {
            let error = check_text(namesrv, text).expect_err(text);
            assert!(matches!(&error, CommandError::Usage(message) if message.contains(part)), "{text}: {error}");
        }
        check_text(false, "brokerRole=SLAVE\nbrokerId=1").expect("a valid slave");
        check_text(false, &format!("{RAFT}\ndLegerSelfId=n1")).expect("a valid Raft node");
    }

    #[test]
    fn check_warns_about_a_raft_group_of_two() {
        for (nodes, expected) in [(2, 1), (3, 0)] {
            let (mut config, mut warnings) = (BrokerConfig::default(), Vec::new());
            (config.raft.enabled, config.raft.id) = (true, 1);
            config.raft.members = (1..=nodes).map(|id| (id, format!("127.0.0.1:{id}"))).collect();
            assert_eq!(check_broker(&mut config, &mut warnings), [""; 0]);
            assert_eq!(warnings.len(), expected, "{warnings:?}");
        }
    }
}
