//! The command line: argument parsing, logging setup, and helpers shared by the subcommands. Helpers for the server
//! commands are in `serve`.
//!
//! Errors are printed to stderr with a remedy. The exit code is 2 for a usage error and 1 for any other failure;
//! `status` also uses 3 and 4. Logs go to stderr; only warnings and errors are logged unless `SKYLARK_LOG` sets another
//! level.

mod args;
mod cluster_access;
mod commands;
mod front_door;
mod peers;
#[cfg(test)]
mod reference;
mod reload;
mod restart;
pub(crate) mod serve;
mod settings;
mod token;

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::process::ExitCode;
use std::str::FromStr;

use clap::error::ErrorKind;
use clap::{Parser, Subcommand, ValueEnum};
use nix::sys::stat::Mode;
use skylark_tools::commands::Command as Tool;
use skylark_tools::eprint_line;
use skylark_tools::terminal::{CommandError, check_stdout, escape, hints, output};
use tracing::level_filters::LevelFilter;

const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("SKYLARK_COMMIT"), ")");

/// RocketMQ for the web and the edge: NameServer, broker, producer and consumer in one small binary.
#[derive(Debug, Parser)]
#[command(name = "skylark", version = VERSION, arg_required_else_help = true, max_term_width = 100)]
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
    /// Run a local test cluster, with each server in its own process.
    Cluster(commands::cluster::LocalCluster),
    #[command(flatten)]
    Tool(Tool),
    /// Create a broker's store from a backup, or verify a backup.
    Restore(commands::restore::RestoreCommand),
    /// Check that a host can stop, replace it, recover a Raft group, or change the inner credentials.
    Peers(commands::peers::PeersCommand),
    /// Issue a token (JWT) for an application user, for trials.
    Token(commands::token::Token),
    /// Write secure settings, validate a configuration file, or show the effective settings.
    Config(commands::config::Config),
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

/// Parses the command line and runs the command.
pub fn main() -> ExitCode {
    let cli = parse_args(skylark_tools::commands::admin::expand_output_flag(std::env::args_os()));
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
    if command.is_server() || matches!(command, Command::Tool(Tool::Store(_) | Tool::Backup(_)) | Command::Restore(_)) {
        // Stores and archives are for this account only (SEC-13).
        nix::sys::stat::umask(Mode::S_IRWXG | Mode::S_IRWXO);
    }
    if command.is_server() {
        output::start_writer_thread()?;
        skylark_tools::shutdown::enable_hangup_handling();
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
            Command::Cluster(cluster) => cluster.run().await,
            Command::Tool(tool) => tool.run().await,
            Command::Restore(restore) => Box::pin(restore.run()).await,
            Command::Peers(peers) => peers.run().await,
            Command::Token(token) => token.run(),
            Command::Config(config) => config.run().await,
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
    use skylark_tools::args::cluster::{parse_namesrv_arg, parse_namesrvs};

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
