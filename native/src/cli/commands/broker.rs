//! `skylark broker`: runs a broker that registers with external NameServers.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use futures::FutureExt as _;
use skylark_core::output::Resync;
use tokio::runtime::Runtime;
use tracing::warn;

use crate::cli::serve::{self, ServeArgs, connect_address};
use crate::cli::settings::SettingsArgs;
use crate::cli::settings::schema::BrokerSchema;
use crate::cli::token::load_token;
use crate::cli::{CommandError, front_door};
use crate::server::http::HttpRouter;
use crate::server::http::assets::Assets;
use crate::server::listen::Listener;
use crate::server::replication_port;
use crate::server::reserved_port::ReservedPort;
use crate::startup::shutdown::ShutdownSignal;
use crate::startup::{self, RunningBroker};
use crate::store::{OsFileSystem, resync};
use crate::tls::{Acceptor, Connector};

/// Maximum wait for the old Tokio runtime to shut down when the broker restarts in-process to truncate or reset its
/// log.
const RESTART_TIMEOUT: Duration = Duration::from_secs(30);

/// Options for `skylark broker`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Example:\n  skylark broker --namesrv \"10.0.0.1:9876;10.0.0.2:9876\" --listen 10.0.0.3:10911 --insecure\n\n\
    The playground reaches this broker through the NameServer. Unless both listen on loopback, start the\n\
    NameServer with --allow and this broker's IP address or network."
)]
pub(crate) struct Broker {
    /// Address to listen on; port 0 picks a free port [default: 127.0.0.1:10911].
    #[arg(long, value_name = "HOST:PORT", value_parser = crate::cli::parse_listen_address)]
    listen: Option<SocketAddr>,
    /// Serve the front door's console from this directory instead of the embedded files.
    #[arg(long, env = "SKYLARK_WWW", value_name = "DIR", value_parser = crate::cli::args::paths::parser(), hide = true)]
    www: Option<PathBuf>,
    #[command(flatten)]
    server: ServeArgs,
    #[command(flatten)]
    settings: SettingsArgs<BrokerSchema>,
}

/// State that is carried over when the broker restarts within the same process.
#[derive(Debug, Default)]
struct RestartState {
    /// The bound listen address and replication port, which a restart reuses. `None` before the first start.
    ports: Option<(SocketAddr, u16)>,
    front_door: Option<SocketAddr>,
    /// Keeps the kernel from giving a port that it picked to another socket during a restart.
    reserved: Vec<ReservedPort>,
    /// The log truncation or reset to apply before the broker restarts.
    resync: Option<Resync>,
}

impl Broker {
    /// Runs the broker until it receives a shutdown signal. If a replica must resync its log, this method stops the
    /// broker and its runtime, truncates or resets the log, and starts the broker again.
    pub(crate) fn run(self, runtime: impl Fn() -> std::io::Result<Runtime>) -> Result<(), CommandError> {
        let mut restart = RestartState::default();
        loop {
            let runtime = runtime()?;
            let result = runtime.block_on(self.clone().serve(&mut restart));
            if restart.resync.is_none() || result.is_err() {
                runtime.shutdown_background();
                return result;
            }
            runtime.shutdown_timeout(RESTART_TIMEOUT);
        }
    }

    async fn serve(mut self, restart: &mut RestartState) -> Result<(), CommandError> {
        let mut shutdown = ShutdownSignal::install()?.or_stdin_eof(self.server.attached)?;
        self.settings.set_listen_address(self.listen, "--listen");
        let mut config = self.settings.load()?;
        config.validate().map_err(|message| CommandError::Usage(message.into()))?;
        if let Some((address, replication)) = restart.ports {
            (config.listen_ip, config.listen_port, config.ha_port) = (address.ip(), address.port(), replication);
        }
        let listen = SocketAddr::new(config.listen_ip, config.listen_port);
        self.server.check_exposure(&[listen], &config.auth, &config.tls)?;
        front_door::check(&config).map_err(CommandError::Usage)?;
        let tls = Acceptor::start(&config.tls)?;
        let mut listener = Listener::bind_broker(listen, config.vip_port, "--listen").await?.with_tls(tls.clone());
        restart.reserved.extend(listener.take_reserved());
        let (listener, mut replication) = replication_port::bind(&mut config, listener).await?;
        restart.reserved.extend(replication.iter_mut().flat_map(Listener::take_reserved));
        config.front_door_listen = restart.front_door.or(config.front_door_listen);
        let mut door = front_door::bind(&config, &self.server, tls).await?;
        restart.front_door = door.as_ref().map(Listener::address);
        restart.reserved.extend(door.iter_mut().flat_map(Listener::take_reserved));
        let connector = Connector::new(&config.tls_client)?;
        let (address, summary) = (listener.address(), serve::summary(&config));
        if let Some(resync) = restart.resync.take()
            && let Some(quarantine_dir) = resync::apply(&OsFileSystem::default(), Path::new(&config.store_dir), resync)?
        {
            warn!(kept = %quarantine_dir.display(), "this slave's commit log diverged from the master's; the diverged segments were moved to a backup directory in the store");
        }
        let opened = startup::open_store(&config, &mut shutdown).await?;
        let acl = startup::initial_acl(&config.auth, opened.users())?;
        let rotate_token = self.server.new_token && restart.ports.is_none();
        let token = load_token(Some(Path::new(&config.store_dir)), rotate_token)?;
        let router = HttpRouter::new(false, token.clone(), vec![], &self.server.origin);
        let router = router.with_consoles(&config.namesrvs);
        let router = Arc::new(router.with_advertised(config.advertise.as_deref()).with_acl(&acl));
        let ports = (address, config.ha_port);
        let running = RunningBroker::start(config, opened, listener, replication, router, connector)?;
        let assets = self.www.map_or(Assets::Embedded, Assets::Dir);
        let door = door.map(|door| front_door::start(door, &running, &token, &self.server, assets));
        let address = connect_address(address).to_string();
        if restart.ports.replace(ports).is_some() {
            // This is a restart, so the startup message has already been printed.
        } else if self.server.json {
            let door = door.as_deref().map(|door| ("frontDoor", door));
            serve::print_ready_json(&[&[("broker", &*address)], door.as_slice()].concat());
        } else {
            let door = door.map(|door| format!(", and its front door on {door}")).unwrap_or_default();
            crate::cli::output::announce(format!(
                "The broker is listening on {address} ({summary}){door}. Press Ctrl-C to stop."
            ));
        }
        tokio::select! {
            () = shutdown.wait() => {}
            resync = running.resync_requested() => restart.resync = Some(resync),
        }
        let stopped = running.stop().await;
        if shutdown.wait().now_or_never().is_some() {
            restart.resync = None;
        }
        stopped
    }
}
