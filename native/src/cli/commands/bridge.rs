//! `skylark bridge`: runs a bridge between two clusters in its own process, or removes one.

use std::net::SocketAddr;
use std::sync::Arc;

use clap::Args;
use futures::future::BoxFuture;
use skylark_bridge::{Endpoint, group_name};
use skylark_core::wire::body::bridge::{BridgeStatus, BridgedTopic};
use skylark_tools::args::cluster::ClusterArgs;
use skylark_tools::bridge_driver::{Access, Dialer, RunningBridge};
use skylark_tools::commands::group;
use skylark_tools::commands::scope::{Scope, check_complete};
use skylark_tools::eprint_line;
use skylark_tools::shutdown::ShutdownSignal;
use skylark_tools::terminal::confirm::Confirmation;
use skylark_tools::terminal::{CommandError, pluralize, print_line};

use crate::cli::serve::{self, connect_address};
use crate::cli::settings::SettingsArgs;
use crate::cli::settings::schema::BridgeSchema;
use crate::server::http::site::Monitored;
use crate::server::listen::Listener;
use crate::server::process_metrics;
use crate::server::traits::Registration;

/// Options for `skylark bridge`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  skylark bridge --bridge-name shop-17 --bridge-to tls://mq.example.org --bridge-out orders\n  \
    skylark bridge --bridge-name move --bridge-to tcp://old-cluster:9876 --bridge-in orders --drain\n  \
    skylark bridge --bridge-name shop-17 --remove\n\n\
    The connection options are for the local cluster, and the settings for the remote one. Put\n\
    secrets in a file, or in SKYLARK_BRIDGE_SECRET_KEY or SKYLARK_BRIDGE_TOKEN. See docs/operate/bridge.md."
)]
pub(crate) struct Bridge {
    /// Exit once every message is copied, except delayed ones that are not due. The exit code is 1 if the bridge is
    /// stopped before that, or could not copy a message.
    #[arg(long)]
    drain: bool,
    /// Serve /metrics, /livez and /readyz on this address; port 0 picks a free port.
    #[arg(long, value_name = "HOST:PORT", value_parser = crate::cli::parse_listen_address)]
    metrics: Option<SocketAddr>,
    /// Allow a non-loopback --metrics address. The metrics have no authentication, and include topic names.
    #[arg(long, requires = "metrics")]
    insecure: bool,
    /// Instead of running the bridge, delete its consumer group and dead letters on the local cluster, so that unsent
    /// messages can expire. Stop the bridge first. Asks for confirmation.
    #[arg(long, conflicts_with_all = ["drain", "metrics"])]
    remove: bool,
    /// With --remove, do not ask for confirmation.
    #[arg(long, short, requires = "remove")]
    yes: bool,
    /// With --remove, show the effect without changing anything.
    #[arg(long, requires = "remove")]
    dry_run: bool,
    /// Print JSON: one line with the metrics address at the start, and one with the status at the end.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    settings: SettingsArgs<BridgeSchema>,
    #[command(flatten)]
    local: ClusterArgs,
}

impl Bridge {
    pub(crate) async fn run(self) -> Result<(), CommandError> {
        let ((), settings) = self.settings.load_with_bridge()?;
        if self.remove {
            let group = group_name(settings.name().map_err(CommandError::Usage)?);
            let scope = Scope { cluster: None, json: self.json, connection: self.local };
            return group::delete(group, Confirmation { yes: self.yes, dry_run: self.dry_run }, scope).await;
        }
        let mut shutdown = ShutdownSignal::install()?;
        let prepared = settings.prepare().map_err(CommandError::Usage)?;
        let listener = self.bind_metrics().await?;
        let summary = prepared.summary();
        let client = self.local.client_config()?;
        let tokens = self.local.auth.tokens();
        let local =
            Endpoint { namesrvs: client.namesrvs, credentials: client.credentials, uses_token: tokens.is_some() };
        let access = Access { dialer: Dialer::local(self.local.tls.connector()?, None), tokens };
        let bridge = prepared.with_drain(self.drain).start(local, access, true)?;

        let metrics = listener.as_ref().map(|listener| connect_address(listener.address()).to_string());
        if let Some(listener) = listener {
            tokio::spawn(listener.serve_monitoring(Box::new(bridge.clone())));
        }
        if self.json {
            serve::print_ready_json(metrics.as_deref().map(|address| ("metrics", address)).as_slice());
        } else {
            let metrics = metrics.map_or_default(|address| format!(" Its metrics are at http://{address}/metrics."));
            skylark_tools::terminal::output::announce(format!(
                "The bridge {summary} is running.{metrics} Press Ctrl-C to stop."
            ));
        }

        let is_drained = tokio::select! {
            () = shutdown.wait() => false,
            () = bridge.caught_up(), if self.drain => true,
        };
        let status = bridge.status();
        let sources = bridge.source_brokers();
        bridge.stop().await;
        let result = self.report(&status, is_drained);
        if is_drained {
            // Nothing tells the bridge of a stopped broker that its NameServers have forgotten.
            eprint_line!(
                "note: the drain read from {}. Drain again if a stopped broker has these topics, or once their delayed \
                 messages are due. To remove the bridge, repeat its name with --remove",
                skylark_tools::terminal::escape::line(&sources.join(", "))
            );
        }
        let scope = Scope { cluster: None, json: false, connection: self.local };
        if is_drained && let Err(error) = record_replaced(&scope, &bridge).await {
            eprint_line!(
                "warning: cannot record the remote brokers in replaced.brokers: {error}. If edges will move to this \
                 cluster, resolve the error and drain again"
            );
        }
        result
    }

    async fn bind_metrics(&self) -> Result<Option<Listener>, CommandError> {
        let Some(address) = self.metrics else { return Ok(None) };
        if !address.ip().to_canonical().is_loopback() && !self.insecure {
            return Err(CommandError::Usage(format!(
                "refusing to serve metrics without authentication on {address}, which is reachable from other hosts; listen \
                 on 127.0.0.1, or pass --insecure on a trusted network"
            )));
        }
        Ok(Some(Listener::bind(address, "--metrics").await?))
    }

    /// Prints the totals of this run, and fails if a drain is incomplete.
    fn report(&self, status: &BridgeStatus, is_drained: bool) -> Result<(), CommandError> {
        let total = |count: fn(&BridgedTopic) -> u64| status.topics.iter().map(count).sum::<u64>();
        let dead_lettered = total(|topic| topic.dead_lettered);
        let lost = total(|topic| topic.lost);
        if self.json {
            print_line(&String::from_utf8_lossy(&status.encode()));
        } else {
            print_line(&format!("Copied {}.", pluralize(total(|topic| topic.copied), "message")));
        }
        let problem = match (dead_lettered, lost) {
            _ if !self.drain => return Ok(()),
            _ if !is_drained => {
                let error = status.topics.iter().find_map(|topic| topic.error.as_ref());
                let cause = error.map_or_default(|error| format!(" ({error})"));
                format!("stopped before every message was copied{cause}; run the same command again to continue")
            }
            (0, 0) => return Ok(()),
            _ => format!(
                "the copy is incomplete: {} went to the dead letters of {}, and the source had deleted {}; see the log",
                pluralize(dead_lettered, "message"),
                group_name(&status.name),
                pluralize(lost, "message")
            ),
        };
        Err(CommandError::Failed(problem))
    }
}

/// Records that the local topics have taken over the remote brokers' messages, for edges that move between the clusters.
async fn record_replaced(scope: &Scope, bridge: &RunningBridge) -> Result<(), CommandError> {
    for (topic, entries) in bridge.brokers_to_replace() {
        let cluster = scope.discover(&[], Some(&topic)).await?;
        cluster.record_replaced(&topic, &entries).await;
        check_complete(&cluster)?;
    }
    Ok(())
}

impl Monitored for RunningBridge {
    fn readiness(&self, _: Registration) -> (String, bool) {
        let state = self.status().topics.iter().map(|topic| topic.state).max().unwrap_or_default();
        (format!("{}\n", if state.is_up() { "ok" } else { state.name() }), state.is_up())
    }

    fn metrics(&self) -> BoxFuture<'_, Arc<str>> {
        let mut text = process_metrics::metrics(self.connections());
        self.status().write_prometheus(&mut text);
        Box::pin(std::future::ready(text.into()))
    }
}
