//! `skylark config`: writes and validates configuration files, and shows and changes the effective settings.

mod hosts;
mod init;
mod issue;
mod renew;
mod set;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde_json::json;
use skylark_core::auth::{AuthConfig, Users};
use skylark_core::config::{BrokerConfig, Role};
use skylark_file_store::{OsFileSystem, read_table};
use skylark_namesrv::NamesrvConfig;
use skylark_tools::args::paths;
use skylark_tools::commands::scope::BrokerScope;
use skylark_tools::eprint_line;
use skylark_tools::terminal::table::Table;
use skylark_tools::terminal::{CommandError, print_line};

pub(super) use self::hosts::HostFiles;
pub(super) use self::issue::{SETTINGS, parse_name, replace_file};
pub(super) use self::renew::Renew;
use crate::cli::cluster_access;
use crate::cli::peers::Peers;
use crate::cli::settings::schema::{AnyBrokerSchema, NamesrvSchema, Schema};
use crate::cli::settings::{Origin, Resolved, SettingsArgs};
use crate::server::replication_port::check_port_conflict;
use crate::startup::users::missing_permissions;
use crate::tls::{Acceptor, Connector};

/// Options for `skylark config`.
#[derive(Debug, Args)]
#[command(
    arg_required_else_help = true,
    after_help = "Examples:\n  skylark config init mq --peers 10.0.0.1,10.0.0.2,10.0.0.3\n  skylark config check broker.conf\n  skylark config show --config broker.conf --flush async"
)]
pub(crate) struct Config {
    #[command(subcommand)]
    command: ConfigCommand,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Write the settings, secrets and certificates for users and TLS. Never overwrites a file.
    #[command(
        after_help = "Examples:\n  skylark config init mq --peers 10.0.0.1,10.0.0.2,10.0.0.3\n  skylark config init mq --names mq.example.org,10.0.0.1"
    )]
    Init(init::Init),
    /// Issue a new certificate with the same CA, names and passwords. Running servers load it without a restart.
    #[command(after_help = "Examples:\n  skylark config renew mq\n  skylark config renew mq --names 10.0.0.4")]
    Renew(Renew),
    /// Validate a configuration file and the TLS files that it names, and report every error.
    #[command(after_help = "Example:\n  skylark config check broker.conf --dir /var/lib/skylark")]
    Check {
        /// Data directory of the server, whose users are checked too. The server may be running.
        #[arg(long, value_name = "DIR", value_parser = paths::parser())]
        dir: Option<PathBuf>,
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
    /// Change settings of all brokers, including those that are down or join later.
    #[command(
        after_help = "Examples:\n  skylark config set autoCreateTopicEnable=false\n  skylark config set fileReservedTime=720 flushDiskType=SYNC_FLUSH"
    )]
    Set(Box<set::Set>),
    /// Show the settings that a broker would start with, before runtime changes, and the source of each value.
    #[command(after_help = "Example:\n  skylark config show --config broker.conf --flush async")]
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
    scope: BrokerScope,
}

impl Config {
    pub(crate) async fn run(self) -> Result<(), CommandError> {
        match self.command {
            ConfigCommand::Init(init) => init.run(),
            ConfigCommand::Renew(renew) => renew.run(),
            ConfigCommand::Check { dir: Some(dir), .. } if !dir.is_dir() => Err(CommandError::Usage(format!(
                "{} does not exist; pass the server's data directory to --dir",
                dir.display()
            ))),
            ConfigCommand::Check { namesrv: false, file, dir } => check::<AnyBrokerSchema>(file, |settings| {
                let configured = Path::new(&settings.config.store_dir).to_owned();
                let users = check_users(&settings.config.auth, dir.as_deref(), Some(&configured));
                settings.warnings.extend(users);
                check_broker(settings)
            }),
            ConfigCommand::Check { namesrv: true, file, dir } => check::<NamesrvSchema>(file, |settings| {
                settings.warnings.extend(check_users(&settings.config.auth, dir.as_deref(), None));
                check_namesrv(settings)
            }),
            ConfigCommand::Describe(describe) => describe.run().await,
            ConfigCommand::Set(set) => set.run().await,
            ConfigCommand::Show(settings) => {
                let mut settings = settings.resolve_with_env()?;
                if let Some(peers) = Peers::load(&settings)? {
                    derive_from(&peers, &mut settings)?.iter().for_each(|warning| eprint_line!("{warning}"));
                }
                show::<AnyBrokerSchema>(&settings)
            }
            ConfigCommand::ShowNamesrv(settings) => show::<NamesrvSchema>(&settings.resolve_with_env()?),
        }
    }
}

impl Describe {
    async fn run(self) -> Result<(), CommandError> {
        let cluster = self.scope.discover(&self.scope.brokers, None).await?;
        cluster.warn_absent().await;
        let mut settings = cluster.broker_settings().await;
        let is_unknown = |key: &&String| !settings.is_empty() && settings.iter().all(|setting| setting.key != **key);
        if let Some(key) = self.keys.iter().find(is_unknown) {
            return Err(CommandError::Usage(format!(
                "no broker has the setting {key:?}; omit it to list all settings"
            )));
        }
        settings.retain(|setting| self.keys.is_empty() || self.keys.contains(&setting.key));
        let mut table = Table::new(&["BROKER", "SETTING", "SOURCE", "VALUE"]);
        let mut rows = Vec::new();
        for it in &settings {
            table.row([&it.broker, &it.key, &it.source, &it.value].map(Into::into));
            rows.push(json!({ "broker": it.broker, "key": it.key, "value": it.value, "source": it.source }));
        }
        self.scope.report(&cluster, json!({ "settings": rows, "brokers": cluster.broker_names() }), || {
            table.print();
        })
    }
}

/// Runs the checks that a server runs at startup. `check_server` adds warnings to the settings, and returns errors.
fn check<T: Schema>(
    file: PathBuf,
    check_server: impl FnOnce(&mut Resolved<T::Config>) -> Vec<String>,
) -> Result<(), CommandError> {
    let usage = |errors: Vec<String>| CommandError::Usage(errors.join("\nskylark: "));
    let mut resolved = SettingsArgs::<T>::from_file(file).resolve(Vec::new()).map_err(usage)?;
    let mut errors = check_server(&mut resolved);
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

/// Derives the settings that follow from `peers`. If this host is not one of them, omits the settings that depend on the host,
/// and returns a warning.
fn derive_from(peers: &Peers, settings: &mut Resolved<BrokerConfig>) -> Result<Option<String>, CommandError> {
    peers.configure_group(settings)?;
    Ok(peers
        .configure_host(settings, None)
        .err()
        .map(|error| format!("`skylark up` cannot start on this host: {error}")))
}

fn check_broker(settings: &mut Resolved<BrokerConfig>) -> Vec<String> {
    match Peers::parse(settings).and_then(|peers| peers.map(|peers| derive_from(&peers, settings)).transpose()) {
        Err(error) => return vec![error.to_string()],
        Ok(Some(Some(warning))) => {
            settings.warnings.push(warning);
            // The remaining checks are the same for every host.
            settings.config.raft.id = 1;
        }
        Ok(_) => {}
    }
    let has_namesrvs = *settings.origin("namesrvAddr") != Origin::Default;
    let Resolved { config, warnings, .. } = settings;
    if config.raft.enabled && config.raft.members.len() == 2 {
        let setting = if config.peers.is_empty() { "dLegerPeers" } else { "peers" };
        warnings.push(format!("{setting} lists two nodes, and a Raft group of two stops accepting messages if either node fails; use three nodes to tolerate one failure"));
    }
    // A single `skylark up` needs none of these settings, and reaches its own NameServer in any case.
    let has_replicas = config.raft.enabled || config.role == Role::Slave || !config.slaves.is_empty();
    if has_namesrvs || has_replicas || config.auth.inner.is_some() {
        let problems = cluster_access::problems(config).into_iter();
        warnings.extend(problems.map(|problem| format!("this server would be unable to reach its cluster: {problem}")));
    }
    if config.authenticates_replicas() && !config.raft.enabled {
        warnings.extend(config.slaves.iter().map(|slave| {
            format!(
                "slave {slave} is refused unless it presents credentials; upgrade it before this broker and give it \
                 innerClientAuthenticationCredentials, or for Apache's slaves set haAllowUnauthenticated=true"
            )
        }));
    }
    let tls_errors = [Acceptor::start(&config.tls).err(), Connector::new(&config.tls_client).err()];
    let tls_errors = tls_errors.into_iter().flatten().map(|error| error.to_string());
    let port_error = check_port_conflict(config).err().map(|error| error.0);
    let errors = config.validate().err().map(str::to_owned).into_iter().chain(port_error);
    errors.chain(tls_errors).chain(check_auth(&config.auth)).collect()
}

fn check_namesrv(Resolved { config, warnings, .. }: &mut Resolved<NamesrvConfig>) -> Vec<String> {
    if config.auth.authentication && config.auth.inner.is_none() {
        let warning = "brokers would be unable to register, unless they sign in as a super user: authentication is enabled; set the same innerClientAuthenticationCredentials on all servers";
        warnings.push(warning.into());
    }
    Acceptor::start(&config.tls).err().iter().map(ToString::to_string).chain(check_auth(&config.auth)).collect()
}

/// Returns a warning for each user in the data directory whose requests the server would refuse. `dir` overrides the
/// `configured` directory.
fn check_users(auth: &AuthConfig, dir: Option<&Path>, configured: Option<&Path>) -> Vec<String> {
    let mut users = None;
    if let Some(dir) = dir.or(configured) {
        let accept = |bytes: &[u8]| Users::decode(bytes).map(|found| users = Some(found)).is_ok();
        if let Err(error) = read_table(&OsFileSystem { read_only: true }, dir, skylark_store::Table::Users, accept) {
            return vec![format!("the users were not checked: {error}")];
        }
    }
    match (users, dir) {
        (Some(users), _) => missing_permissions(auth, &users).collect(),
        (None, _) if !auth.authentication => Vec::new(),
        (None, Some(dir)) => vec![format!("{} has no users yet, so none were checked", dir.display())],
        (None, None) => vec!["To check the permissions of an existing server's users too, pass --dir.".into()],
    }
}

fn check_auth(auth: &AuthConfig) -> impl Iterator<Item = String> {
    // Whether any user exists depends on the server's store, which this command does not open, so assume that there is
    // one user.
    [auth.check(1).err(), crate::jwt::Verifier::new(&auth.tokens).err()].into_iter().flatten()
}

fn show<T: Schema>(resolved: &Resolved<T::Config>) -> Result<(), CommandError> {
    let rows = T::SETTINGS.iter().map(|row| (row.key, (row.get)(&resolved.config)));
    let rows = rows.chain(T::BRIDGE.iter().map(|row| (row.key, (row.get)(&resolved.bridge))));
    let rows: Vec<_> = rows.zip(&resolved.origins).collect();
    let width = |len_of: fn(&(&str, String)) -> usize| rows.iter().map(|(row, _)| len_of(row)).max().unwrap_or(0);
    let keys = width(|(key, _)| key.len());
    let values = width(|(_, value)| value.len()).min(40);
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
    use skylark_file_store::faulty::TempDir;

    const RAFT: &str = "enableDLegerCommitLog=true\ndLegerPeers=n0-127.0.0.1:1;n1-127.0.0.1:2";

    fn check_text(namesrv: bool, text: &str) -> Result<(), CommandError> {
        let dir = TempDir::new();
        let file = dir.0.join("server.conf");
        std::fs::write(&file, text).expect("writes the file");
        Config { command: ConfigCommand::Check { namesrv, file, dir: None } }
            .run()
            .now_or_never()
            .expect("the check does not wait")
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
            (false, "peers=a:10911,b,c", "peers lists a:10911, but the broker uses that port"),
            (false, "peers=a,b,a", "a is listed twice"),
            (false, &format!("{RAFT}\ndLegerSelfId=n1\nauthenticationEnabled=true"), "haAllowUnauthenticated=true"),
            (true, "authenticationEnabled=true\ntokenRole=web\ntokenJwks=https://a.test/", "set tokenIssuer"),
            (false, "brokerName=orders a", "invalid value [orders a]"),
            (false, "maxMessageSize=8Mbit", "to 15728640, such as 65536 or 8M"),
        ] {
            let error = check_text(namesrv, text).expect_err(text);
            assert!(matches!(&error, CommandError::Usage(message) if message.contains(part)), "{text}: {error}");
        }
        check_text(false, "brokerRole=SLAVE\nbrokerId=1").expect("a valid slave");
        check_text(false, &format!("{RAFT}\ndLegerSelfId=n1")).expect("a valid Raft node");
    }

    #[tokio::test]
    async fn check_warns_about_a_cluster_that_cannot_work() {
        const USERS: &str =
            "authenticationEnabled=true\ninitAuthenticationUser={\"username\":\"admin\",\"password\":\"12345678\"}";
        const THREE: &str = "peers=127.0.0.1,127.0.0.2,127.0.0.3\nbrokerIP1=127.0.0.2";
        for (text, expected) in [
            (&*format!("{RAFT}\ndLegerSelfId=n1"), Some("dLegerPeers lists two nodes")),
            ("peers=127.0.0.1,127.0.0.2\nbrokerIP1=127.0.0.2", Some("peers lists two nodes")),
            ("namesrvAddr=a:1\ntls.server.mode=enforcing", Some("TLS is enforced; set tls.enable=true")),
            (&format!("namesrvAddr=a:1\n{USERS}"), Some("set the same innerClientAuthenticationCredentials")),
            (&format!("{THREE}\ntls.server.mode=enforcing\ntls.enable=false"), Some("set tls.enable=true")),
            (&format!("{THREE}\ntls.server.mode=disabled\ntls.enable=true"), Some("tls.server.mode is disabled")),
            ("peers=127.0.0.1,127.0.0.2,127.0.0.3\nbrokerIP1=127.0.0.4", Some("127.0.0.4, is not in peers")),
            (&format!("{THREE}\nnamesrvAddr=a:1"), Some("namesrvAddr has no effect")),
            (&format!("{THREE}\ntls.server.mode=enforcing"), Some("tls.client.authServer=false")),
            (&format!("{THREE}\ntls.server.mode=enforcing\ntls.client.authServer=false"), None),
            (&format!("tls.server.mode=enforcing\n{USERS}"), None),
        ] {
            let dir = TempDir::new();
            std::fs::write(dir.0.join("broker.conf"), text).expect("writes the file");
            let settings = SettingsArgs::<AnyBrokerSchema>::from_file(dir.0.join("broker.conf"));
            let mut settings = settings.resolve(Vec::new()).expect(text);
            assert_eq!(check_broker(&mut settings), [""; 0], "{text}");
            let matches: Vec<_> =
                settings.warnings.iter().map(|it| it.contains(expected.unwrap_or_default())).collect();
            assert_eq!(matches, Vec::from_iter(expected.map(|_| true)), "{text}: {:?}", settings.warnings);
        }
    }
}
