//! `skylark broker`: runs a broker that registers with external NameServers.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use skylark_core::config::BrokerConfig;
use skylark_core::wire::sign::Credentials;
use skylark_tools::shutdown::ShutdownSignal;
use skylark_tools::terminal::CommandError;
use tokio::runtime::Runtime;

use crate::cli::front_door;
use crate::cli::peers::Peers;
use crate::cli::reload::follow_credentials;
use crate::cli::restart::Restart;
use crate::cli::serve::{self, ServeArgs, connect_address};
use crate::cli::settings::SettingsArgs;
use crate::cli::settings::schema::BrokerSchema;
use crate::cli::token::load_token;
use crate::server::http::HttpRouter;
use crate::server::http::assets::Assets;
use crate::server::listen::Listener;
use crate::server::replication_port;
use crate::server::reserved_port::ReservedPort;
use crate::startup::{self, RunningBroker};
use crate::tls::Connector;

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
    #[arg(long, env = "SKYLARK_WWW", value_name = "DIR", value_parser = skylark_tools::args::paths::parser(), hide = true)]
    www: Option<PathBuf>,
    #[command(flatten)]
    server: ServeArgs,
    #[command(flatten)]
    settings: SettingsArgs<BrokerSchema>,
}

/// The addresses that the broker reuses when it restarts within the same process.
#[derive(Debug, Default)]
pub(super) struct Bound {
    /// The listen address and replication port. `None` before the first start.
    ports: Option<(SocketAddr, u16)>,
    front_door: Option<SocketAddr>,
    /// Keeps the kernel from giving a port that it picked to another socket during a restart.
    reserved: Vec<ReservedPort>,
}

impl Broker {
    /// Runs the broker until it receives a shutdown signal.
    pub(crate) fn run(self, runtime: impl Fn() -> std::io::Result<Runtime>) -> Result<(), CommandError> {
        let mut bound = Bound::default();
        Restart::run(runtime, async |restart| self.clone().serve(restart, &mut bound).await)
    }

    async fn serve(mut self, restart: &mut Restart, bound: &mut Bound) -> Result<(), CommandError> {
        let shutdown = ShutdownSignal::install()?.or_stdin_eof(self.server.attached)?;
        self.settings.set_listen_address(self.listen, "--listen");
        let config = self.settings.load()?;
        restart.change_store(&config.store_dir)?;
        let reload = self.settings.reloader();
        let process = BrokerProcess { server: self.server, www: self.www, peers: None, shutdown };
        process.serve(config, move || reload()?.auth.inner, restart, bound).await
    }
}

/// A process that runs a broker and no NameServer.
pub(super) struct BrokerProcess {
    pub(super) server: ServeArgs,
    pub(super) www: Option<PathBuf>,
    /// Set if the settings derive from `peers`.
    pub(super) peers: Option<Peers>,
    pub(super) shutdown: ShutdownSignal,
}

impl BrokerProcess {
    /// `read_credentials` returns the inner credentials that the settings have now.
    pub(super) async fn serve(
        mut self,
        mut config: BrokerConfig,
        read_credentials: impl Fn() -> Option<Credentials> + Clone + Send + 'static,
        restart: &mut Restart,
        bound: &mut Bound,
    ) -> Result<(), CommandError> {
        config.validate().map_err(|message| CommandError::Usage(message.into()))?;
        if let Some((address, replication)) = bound.ports {
            config.listen_ip = address.ip();
            config.listen_port = address.port();
            config.ha_port = replication;
        }
        let listen = SocketAddr::new(config.listen_ip, config.listen_port);
        self.server.check_exposure(&[listen], &config.auth, &config.tls)?;
        front_door::check(&config).map_err(CommandError::Usage)?;
        let tls = self.server.broker_tls(&config)?;
        let mut listener = Listener::bind_broker(listen, config.vip_port, "--listen").await?.with_tls(tls.clone());
        bound.reserved.extend(listener.take_reserved());
        let (listener, mut replication) = replication_port::bind(&mut config, listener).await?;
        bound.reserved.extend(replication.iter_mut().flat_map(Listener::take_reserved));
        config.front_door_listen = bound.front_door.or(config.front_door_listen);
        let mut door = front_door::bind(&config, &self.server, tls).await?;
        bound.front_door = door.as_ref().map(Listener::address);
        bound.reserved.extend(door.iter_mut().flat_map(Listener::take_reserved));
        let connector = Connector::new(&config.tls_client)?;
        let address = listener.address();
        restart.resync_store(&config.store_dir)?;
        let opened = startup::open_store(&config, &mut self.shutdown).await?;
        self.peers.inspect(|peers| peers.save_id(&config));
        let inner = config.auth.inner.clone();
        let acl = startup::initial_acl(&config.auth, opened.users())?;
        let rotate_token = self.server.new_token && !restart.has_run;
        let token = load_token(Some(Path::new(&config.store_dir)), rotate_token, config.auth.authentication)?;
        let router = HttpRouter::new(false, token.clone(), vec![], &self.server.origin);
        let router = router.with_consoles(&config.namesrvs);
        let router = Arc::new(router.with_advertised(config.advertise.as_deref()).with_acl(&acl));
        bound.ports = Some((address, config.ha_port));
        let running = RunningBroker::start(config, opened, listener, replication, router, connector)?;
        tokio::spawn(follow_credentials(inner, read_credentials, acl, running.credentials_setter()));
        let summary = running.summary.clone();
        let assets = self.www.map_or(Assets::Embedded, Assets::Dir);
        let door = door.map(|door| front_door::start(door, &running, &token, &self.server, assets));
        let address = connect_address(address).to_string();
        if restart.has_run {
            // This is a restart, so the startup message has already been printed.
        } else if self.server.json {
            let door = door.as_deref().map(|door| ("frontDoor", door));
            serve::print_ready_json(&[&[("broker", &*address)], door.as_slice()].concat());
        } else {
            let door = door.map_or_default(|door| format!(", and its front door on {door}"));
            skylark_tools::terminal::output::announce(format!(
                "The broker is listening on {address} ({summary}){door}. Press Ctrl-C to stop."
            ));
        }
        restart.serve_until_stopped(&running, &mut self.shutdown, async {}).await
    }
}
