//! The command line: argument parsing, logging setup, and helpers shared by the subcommands. Helpers for the server
//! commands are in `serve`.
//!
//! Errors are printed to stderr with a remedy. The exit code is 2 for a usage error and 1 for any other failure;
//! `status` also uses 3 and 4. Logs go to stderr; only warnings and errors are logged unless `SKYLARK_LOG` sets another
//! level.

mod args;
mod cluster_access;
mod commands;
mod confirm;
mod front_door;
mod hints;
mod lines;
mod peers;
#[cfg(test)]
mod reference;
mod restart;
mod serve;
mod settings;
mod table;
mod token;

use std::ffi::OsString;
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::process::ExitCode;
use std::str::FromStr;
use std::sync::OnceLock;

use clap::error::ErrorKind;
use clap::{Args, Parser, Subcommand, ValueEnum};
use skylark_core::record::MAX_BODY;
use skylark_core::settings::{TlsClient, is_address};
use tracing::level_filters::LevelFilter;

use crate::client::{self, Client, ClientConfig, Connector};
use crate::terminal::{CommandError, escape, output};

/// RocketMQ for the web and the edge: NameServer, broker, producer and consumer in one small binary.
#[derive(Debug, Parser)]
#[command(name = "skylark", version, arg_required_else_help = true, max_term_width = 100)]
#[command(
    after_help = "Get started:         skylark up\nShow consumer lag:   skylark group list\nHelp for a command:  skylark up --help\nVerbose logging:     SKYLARK_LOG=info skylark up"
)]
struct Cli {
    /// Log format: human-readable text, or one JSON object per line.
    #[arg(
        long,
        global = true,
        help_heading = "Logging",
        env = "SKYLARK_LOG_FORMAT",
        value_name = "FORMAT",
        default_value = "text"
    )]
    log_format: LogFormat,
    #[command(subcommand)]
    command: Command,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum LogFormat {
    Text,
    Json,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a NameServer, a broker and the playground (web UI) in one process.
    Up(commands::up::Up),
    /// Run a NameServer and the playground.
    Namesrv(commands::namesrv::Namesrv),
    /// Run a broker.
    Broker(commands::broker::Broker),
    /// Run a WebSocket gateway that connects browsers to a Skylark or Apache RocketMQ cluster.
    Gateway(commands::gateway::Gateway),
    /// Copy topics between a local and a remote cluster, which can each run Skylark or Apache RocketMQ.
    Bridge(commands::bridge::Bridge),
    /// Move topics, consumer groups and offsets from an Apache RocketMQ or Skylark cluster.
    Migrate(commands::migrate::Migrate),
    /// Run a local test cluster, with each server in its own process.
    Cluster(commands::cluster::LocalCluster),
    /// Show the health of a whole cluster.
    Status(commands::status::Status),
    /// Show or manage the catalog, which gives all servers the same topics, groups, users and settings.
    Catalog(commands::catalog::Catalog),
    /// Empty a running broker without losing messages, and retire it.
    Drain(commands::drain::Drain),
    /// Declare that a broker will not return, and abandon its messages.
    Retire(commands::retire::Retire),
    /// Send messages to a topic.
    Produce(commands::produce::Produce),
    /// Consume messages from a topic and print them.
    Consume(commands::consume::Consume),
    /// Find messages by key or message ID.
    Query(commands::query::Query),
    /// Show the state of a message, and what each consumer group has done with it.
    Where(commands::locate::Where),
    /// List, create, describe, update and delete topics.
    Topic(commands::topic::Topic),
    /// Show consumer lag, reset offsets, and delete consumer groups.
    Group(commands::group::Group),
    /// List and resend dead letters.
    Dlq(commands::dlq::Dlq),
    /// Show the edges whose bridges connect to this cluster.
    Edge(commands::edge::Edge),
    /// Manage users and their permissions.
    User(commands::user::User),
    /// Create or update the topics, consumer groups and users that a file defines.
    Apply(commands::apply::Apply),
    /// Issue a token (JWT) for an application user, for trials.
    Token(commands::token::Token),
    /// Run mqadmin commands: show consumer lag, reset offsets, and manage brokers, topics, groups and users.
    #[command(
        subcommand,
        after_help = "Examples:\n  skylark admin clusterList\n  skylark admin consumerProgress -g billing -o json\n  skylark admin deleteTopic -c DefaultCluster -t orders --dry-run\n\n\
        In commands that accept -b and -c, -b selects one broker and -c selects the masters of a cluster.\n\
        With neither flag, the command applies to all masters, unless its help says that -b or -c is required."
    )]
    Admin(commands::admin::Admin),
    /// Write secure settings, validate a configuration file, or show the effective settings.
    Config(commands::config::Config),
    /// Export, import or verify a broker's store.
    Store(commands::store::StoreCommand),
    /// Measure the throughput and latency of a Skylark or Apache RocketMQ cluster.
    Bench(commands::bench::Bench),
    /// Print a shell completion script.
    Completions(commands::completions::Completions),
}

impl Command {
    fn is_server(&self) -> bool {
        matches!(
            self,
            Self::Up(_) | Self::Namesrv(_) | Self::Broker(_) | Self::Gateway(_) | Self::Bridge(_) | Self::Cluster(_)
        )
    }
}

/// The NameServer address that servers and clients use by default.
const DEFAULT_NAMESRV: &str = "127.0.0.1:9876";

/// Help heading for the options that specify how to connect to a cluster.
const CONNECTION_HEADING: &str = "Connection";

/// Options shared by all commands that connect to a cluster.
#[derive(Debug, Args)]
struct ClusterArgs {
    /// NameServer addresses, separated by `;`. The port defaults to 9876.
    #[arg(long, short, value_name = "HOST:PORT", default_value = DEFAULT_NAMESRV, env = "NAMESRV_ADDR", value_parser = parse_namesrv_arg, help_heading = CONNECTION_HEADING)]
    namesrv: String,
    #[command(flatten)]
    tls: TlsArgs,
    #[command(flatten)]
    auth: args::credentials::CredentialArgs,
}

impl ClusterArgs {
    /// Returns the client configuration. The client accepts the largest body that any broker can store, so that the
    /// broker's `maxMessageSize` is the effective limit.
    fn client_config(&self) -> Result<ClientConfig, CommandError> {
        let credentials = if self.auth.tokens().is_some() { None } else { self.auth.credentials()? };
        Ok(ClientConfig { credentials, max_message_size: MAX_BODY, ..client::config(&self.namesrv) })
    }

    async fn connect(&self) -> Result<Client, CommandError> {
        self.connect_with(self.client_config()?).await
    }

    async fn connect_with(&self, config: ClientConfig) -> Result<Client, CommandError> {
        Ok(match self.auth.tokens() {
            Some(tokens) => Client::connect_with_token(config, self.tls.connector()?, tokens).await?,
            None => Client::connect_over(config, self.tls.connector()?).await?,
        })
    }
}

/// TLS options for client commands. The environment variables are the same as for a broker's TLS client settings.
#[derive(Debug, Args)]
struct TlsArgs {
    /// Use TLS for all connections.
    #[arg(long, env = "SKYLARK_TLS_ENABLE", global = true, help_heading = CONNECTION_HEADING)]
    tls: bool,
    /// CA certificates (PEM) used to verify servers when --tls is set. Without this option, servers are not verified.
    #[arg(long, value_name = "FILE", env = "SKYLARK_TLS_CLIENT_TRUST_CERT_PATH", value_parser = args::paths::parse_string, global = true, help_heading = CONNECTION_HEADING)]
    tls_ca: Option<String>,
    /// Client certificate (PEM) for mutual TLS.
    #[arg(long, value_name = "FILE", env = "SKYLARK_TLS_CLIENT_CERT_PATH", value_parser = args::paths::parse_string, requires = "tls_key", global = true, help_heading = CONNECTION_HEADING)]
    tls_cert: Option<String>,
    /// Private key (PEM) for --tls-cert.
    #[arg(long, value_name = "FILE", env = "SKYLARK_TLS_CLIENT_KEY_PATH", value_parser = args::paths::parse_string, global = true, help_heading = CONNECTION_HEADING)]
    tls_key: Option<String>,
}

impl TlsArgs {
    fn connector(&self) -> Result<Option<Connector>, CommandError> {
        if !self.tls && (self.tls_ca.is_some() || self.tls_cert.is_some()) {
            let flag = if self.tls_ca.is_some() { "--tls-ca" } else { "--tls-cert" };
            tracing::warn!("{flag} has no effect without --tls, so connections are not encrypted");
        }
        let path = |path: &Option<String>| path.clone().unwrap_or_default();
        let (trust, cert, key) = (path(&self.tls_ca), path(&self.tls_cert), path(&self.tls_key));
        Ok(Connector::new(&TlsClient { enable: self.tls, verify: false, trust, cert, key })?)
    }
}

/// Formats a number with a singular or plural noun: `1 broker`, `3 brokers`.
fn pluralize(number: impl TryInto<u64>, noun: &str) -> String {
    match number.try_into().unwrap_or(u64::MAX) {
        1 => format!("1 {noun}"),
        number => format!("{number} {noun}s"),
    }
}

/// The first error in writing to stdout, other than a closed pipe. It makes the command fail when it ends.
static STDOUT_ERROR: OnceLock<std::io::Error> = OnceLock::new();

/// Prints a line to stdout. Returns `false` instead of panicking if that fails, as with `| head` or a full disk.
fn print_line(line: &str) -> bool {
    let Err(error) = writeln!(std::io::stdout(), "{line}") else { return true };
    if error.kind() != std::io::ErrorKind::BrokenPipe {
        STDOUT_ERROR.get_or_init(|| error);
    }
    false
}

fn check_stdout() -> Result<(), CommandError> {
    let failure =
        |error| CommandError::Failed(format!("cannot write to standard output: {error}; the output is incomplete"));
    STDOUT_ERROR.get().map(failure).map_or(Ok(()), Err)
}

/// Validates a non-empty list of NameServer addresses and returns it joined with `;`.
fn parse_namesrv_arg(text: &str) -> Result<String, String> {
    let list = parse_namesrvs(text)?;
    if list.is_empty() {
        return Err(format!("no NameServer address in {text:?}; expected HOST:PORT, such as 127.0.0.1:9876"));
    }
    Ok(list.join(";"))
}

/// Parses the command line and runs the command.
pub fn main() -> ExitCode {
    let cli = parse_args(commands::admin::expand_output_flag(std::env::args_os()));
    let code = match run(cli.command, cli.log_format).and_then(|()| check_stdout()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let style = clap::builder::styling::AnsiColor::Red.on_default().bold();
            let style = if use_stderr_color() { style } else { clap::builder::styling::Style::new() };
            eprint_line!("{style}skylark:{style:#} {}", hints::for_cli(&error.to_string()));
            ExitCode::from(if matches!(error, CommandError::Usage(_)) { 2 } else { 1 })
        }
    };
    output::flush();
    code
}

/// Parses the arguments, or exits with a usage error. Shows the help if the subcommand is missing. clap's
/// `arg_required_else_help` is not enough, because it counts an option set by an environment variable as an argument.
fn parse_args(mut args: Vec<OsString>) -> Cli {
    let error = match Cli::try_parse_from(&args) {
        Ok(cli) => return cli,
        Err(error) => error,
    };
    if error.kind() == ErrorKind::MissingSubcommand {
        args.push("--help".into());
        if let Err(help) = Cli::try_parse_from(args) {
            output::write_stderr(help.to_string().as_bytes());
            std::process::exit(error.exit_code());
        }
    }
    error.exit()
}

/// Raises the open file limit to its hard limit, as the JVM does. Every connection and log segment uses a file
/// descriptor. On macOS, `kern.maxfilesperproc` also caps the limit.
fn raise_open_file_limit() {
    // Ignore a failure: if the process later runs out of file descriptors, the failing operation reports it.
    let _ = rlimit::increase_nofile_limit(u64::MAX);
}

/// Sets up logging and the tokio runtime, and runs `command`.
///
/// The runtime has at least two worker threads, because a single one reduces send throughput by 4 to 7%.
fn run(command: Command, format: LogFormat) -> Result<(), CommandError> {
    // The log is the only output of `skylark bridge`.
    init_logging(format, if matches!(command, Command::Bridge(_)) { LevelFilter::INFO } else { LevelFilter::WARN })?;
    raise_open_file_limit();
    if command.is_server() {
        output::start_writer_thread()?;
        crate::startup::shutdown::enable_hangup_handling();
    }
    let runtime = || {
        tokio::runtime::Builder::new_multi_thread()
            .worker_threads(std::thread::available_parallelism().map_or(2, usize::from).max(2))
            .max_blocking_threads(16)
            .enable_all()
            .build()
    };
    let command = match command {
        Command::Up(up) => return up.run(runtime),
        Command::Broker(broker) => return broker.run(runtime),
        other => other,
    };
    let runtime = runtime()?;
    let result = runtime.block_on(async {
        match command {
            Command::Namesrv(namesrv) => namesrv.run().await,
            // Handled above, because a broker creates its own runtimes.
            Command::Up(_) | Command::Broker(_) => Ok(()),
            Command::Gateway(gateway) => gateway.run().await,
            Command::Bridge(bridge) => bridge.run().await,
            Command::Migrate(migrate) => Box::pin(migrate.run()).await,
            Command::Catalog(catalog) => catalog.run().await,
            Command::Cluster(cluster) => cluster.run().await,
            Command::Drain(drain) => Box::pin(drain.run()).await,
            Command::Retire(retire) => retire.run().await,
            Command::Status(status) => status.run().await,
            Command::Produce(produce) => produce.run().await,
            Command::Consume(consume) => consume.run().await,
            Command::Query(query) => query.run().await,
            Command::Where(locate) => locate.run().await,
            Command::Topic(topic) => topic.run().await,
            Command::Group(group) => group.run().await,
            Command::Dlq(dlq) => dlq.run().await,
            Command::Edge(edge) => edge.run().await,
            Command::User(user) => user.run().await,
            Command::Apply(apply) => apply.run().await,
            Command::Token(token) => token.run(),
            Command::Admin(admin) => admin.run().await,
            Command::Config(config) => config.run().await,
            Command::Store(store) => store.run().await,
            Command::Bench(bench) => bench.run().await,
            Command::Completions(completions) => completions.run(),
        }
    });
    // A blocking read of stdin cannot be canceled, so do not wait for background tasks.
    runtime.shutdown_background();
    result
}

fn init_logging(format: LogFormat, default: LevelFilter) -> Result<(), CommandError> {
    let level = match std::env::var("SKYLARK_LOG") {
        Ok(value) => LevelFilter::from_str(&value).map_err(|_| {
            CommandError::Usage(format!(
                "invalid SKYLARK_LOG value {value:?}; set it to off, error, warn, info, debug or trace"
            ))
        })?,
        Err(_) => default,
    };
    let log = tracing_subscriber::fmt().with_max_level(level).with_writer(|| output::LogWriter).with_target(false);
    match format {
        LogFormat::Text => log.with_ansi(use_stderr_color()).compact().fmt_fields(escape::log_fields()).init(),
        LogFormat::Json => log.json().flatten_event(true).with_current_span(false).with_span_list(false).init(),
    }
    Ok(())
}

/// Returns whether standard error is a terminal and the user has not set `NO_COLOR`.
fn use_stderr_color() -> bool {
    std::io::IsTerminal::is_terminal(&std::io::stderr())
        && std::env::var_os("NO_COLOR").is_none_or(|set| set.is_empty())
}

/// Parses a listen address, `HOST:PORT`, where HOST is an IP address or a name of this host.
fn parse_listen_address(text: &str) -> Result<SocketAddr, String> {
    if let Ok(address) = text.parse() {
        return Ok(address);
    }
    let message = || format!("invalid address {text:?}; expected HOST:PORT, such as 127.0.0.1:9876");
    let (host, port) = text.rsplit_once(':').ok_or_else(message)?;
    let port: u16 = port.parse().map_err(|_| message())?;
    if host.eq_ignore_ascii_case("localhost") {
        return Ok((Ipv4Addr::LOCALHOST, port).into());
    }
    if host.is_empty() {
        return Err(message());
    }
    (host, port)
        .to_socket_addrs()
        .ok()
        .and_then(|mut resolved| resolved.next())
        .ok_or_else(|| format!("cannot resolve host {host:?}; use an IP address, such as 127.0.0.1:{port}"))
}

/// Parses NameServer addresses separated by `;` or `,`. An address without a port gets the default port.
fn parse_namesrvs(text: &str) -> Result<Vec<String>, String> {
    let items = text.split([';', ',']).map(str::trim).filter(|item| !item.is_empty());
    let address = |item: &str| {
        let message = || format!("invalid address {item:?}; expected HOST:PORT, such as 127.0.0.1:9876");
        let is_host = !item.bytes().all(|byte| byte.is_ascii_digit()) && (!item.contains(':') || item.ends_with(']'));
        let address = if is_host { format!("{item}:9876") } else { item.to_owned() };
        is_address(&address).then_some(address).ok_or_else(message)
    };
    items.map(address).collect()
}

/// Parses and normalizes a web origin, such as `http://host:port` or `https://host`.
fn parse_origin(text: &str) -> Result<String, String> {
    let name = text.strip_prefix("http://").or_else(|| text.strip_prefix("https://"));
    let name = name.map(|name| name.trim_end_matches('/'));
    let is_host_char = |b: u8| b.is_ascii_alphanumeric() || b".-:[]".contains(&b);
    match name {
        Some(name) if !name.is_empty() && name.bytes().all(is_host_char) => {
            Ok(text.trim_end_matches('/').to_ascii_lowercase())
        }
        _ => Err(format!(
            "invalid origin {text:?}; expected a scheme, a host and an optional port, such as https://mq.example.org"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn cli_is_valid_and_every_command_has_an_example() {
        let cli = Cli::command();
        cli.clone().debug_assert();
        for command in cli.get_subcommands() {
            let help = command.clone().render_long_help().to_string();
            assert!(help.contains("Example"), "{}:\n{help}", command.get_name());
        }
    }

    #[test]
    fn client_accepts_the_largest_message_that_a_broker_can() {
        let Command::Produce(produce) = Cli::parse_from(["skylark", "produce", "orders"]).command else {
            panic!("not the produce command")
        };
        assert_eq!(produce.cluster.client_config().expect("valid arguments").max_message_size, 15 << 20);
    }

    #[test]
    fn help_mentions_consumer_lag() {
        for args in [&["skylark", "--help"][..], &["skylark", "admin", "--help"]] {
            let help = Cli::try_parse_from(args).expect_err("help is reported as an error").to_string();
            assert!(help.contains("consumer lag"), "{help}");
        }
    }

    #[test]
    fn server_help_fits_two_screens() {
        for command in ["up", "broker", "namesrv"] {
            let help = Cli::try_parse_from(["skylark", command, "--help"]).expect_err("help").to_string();
            assert!(help.lines().count() <= 64 && help.contains("docs/reference/configuration.md"), "{help}");
        }
        Cli::try_parse_from(["skylark", "broker", "--d-leger-peers", "n0-a:1"]).expect("an unlisted flag works");
        let typo = Cli::try_parse_from(["skylark", "up", "--max-mesage-size", "1M"]).expect_err("unknown flag");
        assert!(typo.to_string().contains("--max-message-size"), "{typo}");
    }

    #[test]
    fn parse_errors_show_the_expected_format() {
        assert_eq!(parse_listen_address("localhost:9876"), Ok(([127, 0, 0, 1], 9876).into()));
        for bad in ["9876", ":9876", "127.0.0.1", "127.0.0.1:x", "127.0.0.1:99999"] {
            assert!(parse_listen_address(bad).expect_err(bad).contains("HOST:PORT"), "{bad}");
        }
        for bad in ["9876", ":9876", "a b", "127.0.0.1:x", "127.0.0.1:99999"] {
            assert!(parse_namesrvs(bad).expect_err(bad).contains("HOST:PORT"), "{bad}");
        }
        assert_eq!(parse_namesrv_arg("localhost,[::1]"), Ok("localhost:9876;[::1]:9876".into()));
        assert_eq!(parse_namesrvs("a:1;b:2"), Ok(vec!["a:1".into(), "b:2".into()]));
        assert_eq!(parse_origin("https://MQ.example.org/"), Ok("https://mq.example.org".into()));
        assert!(
            parse_origin("mq.example.org").is_err()
                && parse_origin("null").is_err()
                && parse_origin("https://a/b").is_err()
        );
    }
}
